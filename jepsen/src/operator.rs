//! A simulated operator that changes the cluster membership through the admin API of any reachable
//! node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::join_all;
use quorate::env::{Clock, OsClock};
use quorate::topology::{
    DangerPolicy, LayoutInfo, PlanReport, StageRequest, StagedChange, Transfers,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::client::Client;
use crate::place::Place;

/// Timeout for a query.
const LOOK_MAX: Duration = Duration::from_secs(2);

/// Timeout for a request that changes the layout.
const ORDER_MAX: Duration = Duration::from_secs(8);

const AGAIN: Duration = Duration::from_millis(500);

/// An admin API client for a set of nodes.
pub struct Operator {
    looks: Client,
    orders: Client,
    places: Vec<Place>,
    clock: Arc<OsClock>,
}

/// Returns the name of node `number`.
#[must_use]
pub fn name_of(number: usize) -> String {
    format!("n{number}")
}

/// Returns the sorted node numbers of the members that are not leaving.
#[must_use]
pub fn who_stays(layout: &LayoutInfo) -> Vec<usize> {
    numbers(layout, |leaves| !leaves)
}

/// Returns the sorted node numbers of all members.
#[must_use]
pub fn who_is_member(layout: &LayoutInfo) -> Vec<usize> {
    numbers(layout, |_| true)
}

fn numbers(layout: &LayoutInfo, is_meant: impl Fn(bool) -> bool) -> Vec<usize> {
    let members = layout.members.iter().filter(|member| is_meant(member.leaves));
    let numbers = members.filter_map(|member| member.name.strip_prefix('n')?.parse().ok());
    let mut numbers: Vec<usize> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

impl Operator {
    /// Creates an operator for these nodes.
    ///
    /// # Errors
    /// Returns an error if the HTTP client cannot be created.
    pub fn new(places: Vec<Place>, clock: Arc<OsClock>) -> anyhow::Result<Arc<Self>> {
        let looks = Client::administrator(Arc::clone(&clock), LOOK_MAX)?;
        let orders = Client::administrator(Arc::clone(&clock), ORDER_MAX)?;
        Ok(Arc::new(Self { looks, orders, places, clock }))
    }

    /// Returns the number of machines, including spares.
    #[must_use]
    pub fn machines(&self) -> usize {
        self.places.len()
    }

    async fn look<T: DeserializeOwned>(&self, node: usize, path: &str) -> Result<T, String> {
        let place = self.places.get(node.wrapping_sub(1)).ok_or("the node does not exist")?;
        self.looks.order(place.admin, path, None).await
    }

    async fn order<T: DeserializeOwned>(
        &self,
        node: usize,
        path: &str,
        body: &Value,
    ) -> Result<T, String> {
        let place = self.places.get(node.wrapping_sub(1)).ok_or("the node does not exist")?;
        self.orders.order(place.admin, path, Some(body)).await
    }

    /// Returns the layout of every node that responds, newest first.
    pub async fn layouts(&self) -> Vec<(usize, LayoutInfo)> {
        let asked = (1..=self.machines())
            .map(|node| async move { Some((node, self.look(node, "/v1/layout").await.ok()?)) });
        let mut told: Vec<(usize, LayoutInfo)> =
            join_all(asked).await.into_iter().flatten().collect();
        told.sort_by_key(|(_, layout)| std::cmp::Reverse(layout.version));
        told
    }

    /// Returns the newest layout that any node reports.
    pub async fn layout(&self) -> Option<LayoutInfo> {
        self.layouts().await.into_iter().next().map(|(_, layout)| layout)
    }

    /// Replaces the staged changes with `wishes` and returns the resulting plan.
    ///
    /// # Errors
    /// Returns the error message of the failed request.
    pub async fn stage(
        &self,
        node: usize,
        wishes: Vec<StagedChange>,
    ) -> Result<PlanReport, String> {
        let standing: LayoutInfo = self.look(node, "/v1/layout").await?;
        if !standing.staged.is_empty() {
            self.order::<LayoutInfo>(node, "/v1/layout/clear", &json!({})).await?;
        }
        let wishes = json!(StageRequest { wishes });
        self.order::<LayoutInfo>(node, "/v1/layout/stage", &wishes).await?;
        self.look(node, "/v1/layout/plan").await
    }

    /// Commits the staged changes.
    ///
    /// # Errors
    /// Returns the error message of the failed request.
    pub async fn commit(&self, node: usize, dangers: DangerPolicy) -> Result<LayoutInfo, String> {
        let force = dangers != DangerPolicy::Refused;
        self.order(node, "/v1/layout/commit", &json!({ "force": force })).await
    }

    /// Cancels the plan in progress.
    ///
    /// # Errors
    /// Returns the error message of the failed request.
    pub async fn cancel(&self, node: usize) -> Result<LayoutInfo, String> {
        self.order(node, "/v1/layout/cancel", &json!({})).await
    }

    /// Waits until every member reports that the last plan has completed, and returns the final
    /// layout.
    ///
    /// # Errors
    /// Returns an error with the pending transfers if the plan does not complete within `patience`.
    pub async fn await_end(&self, patience: Duration) -> anyhow::Result<LayoutInfo> {
        let began = self.clock.monotonic();
        loop {
            let told = self.layouts().await;
            let (_, last) = told.first().context("no node returned its layout")?;
            let agrees = |member: &usize| {
                told.iter().any(|(node, layout)| node == member && layout.version == last.version)
            };
            if !last.is_moving && who_is_member(last).iter().all(agrees) {
                return Ok(last.clone());
            }
            if self.clock.monotonic().since(began) > patience {
                bail!("the plan did not complete within {patience:?}: {}", self.waits(&told).await);
            }
            self.clock.sleep(AGAIN).await;
        }
    }

    /// Describes the layout versions and transfers that a plan is waiting for.
    async fn waits(&self, told: &[(usize, LayoutInfo)]) -> String {
        let versions: Vec<String> =
            told.iter().map(|(node, layout)| format!("n{node} {}", layout.version)).collect();
        let Some((node, _)) = told.first() else { return String::new() };
        let transfers = self.look::<Transfers>(*node, "/v1/transfers").await;
        format!("layout versions {}; {transfers:?}", versions.join(", "))
    }
}
