//! A simulated operator that changes the cluster's layout through the admin API of any reachable
//! node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::join_all;
use quorate_admin::admin_api::PartitionMap;
use quorate_base::env::{Clock, Monotonic, OsClock};
use quorate_topology::{
    DangerPolicy, HealingReport, LayoutInfo, PlanReport, StageRequest, StagedChange, Transfers,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::{Mutex, MutexGuard};

use crate::client::Client;
use crate::node_location::{NodeLocation, PARTITIONS};

/// Timeout for a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for a request that changes the layout.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(8);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An admin API client for a set of nodes.
pub struct Operator {
    query_client: Client,
    change_client: Client,
    locations: Vec<NodeLocation>,
    clock: Arc<OsClock>,
    staging: Mutex<()>,
}

/// Returns the name of node `number`.
#[must_use]
pub fn node_name(number: usize) -> String {
    format!("n{number}")
}

/// Returns the sorted node numbers of the members that are not leaving.
#[must_use]
pub fn remaining_members(layout: &LayoutInfo) -> Vec<usize> {
    numbers(layout, |leaves| !leaves)
}

/// Returns the sorted node numbers of all members.
#[must_use]
pub fn all_members(layout: &LayoutInfo) -> Vec<usize> {
    numbers(layout, |_| true)
}

fn numbers(layout: &LayoutInfo, include: impl Fn(bool) -> bool) -> Vec<usize> {
    let members = layout.members.iter().filter(|member| include(member.leaves));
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
    pub fn new(locations: Vec<NodeLocation>, clock: Arc<OsClock>) -> anyhow::Result<Arc<Self>> {
        let query_client = Client::administrator(Arc::clone(&clock), QUERY_TIMEOUT)?;
        let change_client = Client::administrator(Arc::clone(&clock), CHANGE_TIMEOUT)?;
        Ok(Arc::new(Self {
            query_client,
            change_client,
            locations,
            clock,
            staging: Mutex::new(()),
        }))
    }

    /// Returns the number of machines, including spares.
    #[must_use]
    pub fn machines(&self) -> usize {
        self.locations.len()
    }

    async fn query<T: DeserializeOwned>(&self, node: usize, path: &str) -> Result<T, String> {
        let location = self.locations.get(node.wrapping_sub(1)).ok_or("the node does not exist")?;
        self.query_client.order(location.admin, path, None).await
    }

    async fn post<T: DeserializeOwned>(
        &self,
        node: usize,
        path: &str,
        body: &Value,
    ) -> Result<T, String> {
        let location = self.locations.get(node.wrapping_sub(1)).ok_or("the node does not exist")?;
        self.change_client.order(location.admin, path, Some(body)).await
    }

    /// Returns the layout of every node that responds, newest first.
    pub async fn layouts(&self) -> Vec<(usize, LayoutInfo)> {
        let queries = (1..=self.machines())
            .map(|node| async move { Some((node, self.query(node, "/v1/layout").await.ok()?)) });
        let mut layouts: Vec<(usize, LayoutInfo)> =
            join_all(queries).await.into_iter().flatten().collect();
        layouts.sort_by_key(|(_, layout)| std::cmp::Reverse(layout.version));
        layouts
    }

    /// Returns the newest layout that any node reports.
    pub async fn layout(&self) -> Option<LayoutInfo> {
        self.layouts().await.into_iter().next().map(|(_, layout)| layout)
    }

    /// Returns the node numbers of the members that are marked out in the newest layout.
    pub async fn out_members(&self) -> Vec<usize> {
        let Some((node, _)) = self.layouts().await.into_iter().next() else { return Vec::new() };
        let report = self.query::<HealingReport>(node, "/v1/nodes").await;
        let members = report.into_iter().flat_map(|report| report.members);
        let out = members.filter(|member| member.out_since_unix_ms.is_some());
        out.filter_map(|member| member.name.strip_prefix('n')?.parse().ok()).collect()
    }

    /// Waits until every member that was marked out has been taken back in. It first lifts the
    /// holds that earlier operations left behind: staged changes, and the maintenance periods that
    /// follow a cancellation.
    ///
    /// # Errors
    /// Returns an error if a member is still out, or a plan is still running, after `timeout`.
    pub async fn await_all_in(&self, timeout: Duration) -> anyhow::Result<()> {
        let began = self.clock.monotonic();
        loop {
            let layout = self.await_end(timeout).await?;
            let out = self.out_members().await;
            let Some(&member) = out.first() else { return self.await_end(timeout).await.map(drop) };
            if self.clock.monotonic().since(began) > timeout {
                let report = self.query::<HealingReport>(member, "/v1/nodes").await;
                bail!("members {out:?} were not taken back in within {timeout:?}: {report:?}");
            }
            // A failed request is repeated in the next iteration.
            if !layout.staged.is_empty() {
                drop(self.post::<Value>(member, "/v1/layout/clear", &json!({})).await);
            }
            let path = format!("/v1/nodes/{}/maintenance", node_name(member));
            drop(self.post::<Value>(member, &path, &json!({ "seconds": 0 })).await);
            self.clock.sleep(POLL_INTERVAL * 4).await;
        }
    }

    /// Returns the largest number of ranges that any node reports.
    pub async fn range_count(&self) -> Option<usize> {
        let queries = (1..=self.machines())
            .map(|node| self.query::<PartitionMap>(node, "/v1/ring/partitions"));
        join_all(queries).await.into_iter().flatten().map(|map| map.ranges.len()).max()
    }

    /// Waits for the exclusive right to stage and commit. The cluster has one set of staged changes,
    /// so a task could otherwise commit the unchecked changes of another task.
    pub async fn reserve_staging(&self) -> MutexGuard<'_, ()> {
        self.staging.lock().await
    }

    /// Doubles the ring unless it has already doubled. Tries the members in turn until one accepts
    /// the plan.
    ///
    /// # Errors
    /// Returns the reason for the last failure if the ring has not doubled by `deadline`.
    pub async fn double_ring(&self, deadline: Monotonic) -> Result<(), String> {
        let mut reason = "no member is available".to_owned();
        let mut turn = 0;
        loop {
            let mut layouts = self.layouts().await;
            // A commit can take effect although its request failed.
            if layouts.iter().any(|(_, layout)| layout.partitions > PARTITIONS) {
                return Ok(());
            }
            if self.clock.monotonic() >= deadline {
                return Err(reason);
            }
            layouts.retain(|(node, layout)| remaining_members(layout).contains(node));
            turn += 1;
            if let Some((node, _)) = layouts.get(turn % layouts.len().max(1)) {
                match self.commit_doubling(*node).await {
                    Ok(layout) if layout.partitions > PARTITIONS => return Ok(()),
                    Ok(_) => "the committed plan did not double the ring".clone_into(&mut reason),
                    Err(error) => reason = error,
                }
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    async fn commit_doubling(&self, node: usize) -> Result<LayoutInfo, String> {
        let _staging = self.reserve_staging().await;
        self.clear_staged(node).await?;
        self.post::<LayoutInfo>(node, "/v1/layout/stage/double-partitions", &json!({})).await?;
        self.commit(node, DangerPolicy::Refused).await
    }

    async fn clear_staged(&self, node: usize) -> Result<(), String> {
        let current: LayoutInfo = self.query(node, "/v1/layout").await?;
        if !current.staged.is_empty() {
            self.post::<LayoutInfo>(node, "/v1/layout/clear", &json!({})).await?;
        }
        Ok(())
    }

    /// Replaces the staged changes with `changes` and returns the resulting plan.
    ///
    /// # Errors
    /// Returns the error message of the failed request.
    pub async fn stage(
        &self,
        node: usize,
        changes: Vec<StagedChange>,
    ) -> Result<PlanReport, String> {
        self.clear_staged(node).await?;
        let changes = json!(StageRequest { wishes: changes });
        self.post::<LayoutInfo>(node, "/v1/layout/stage", &changes).await?;
        self.query(node, "/v1/layout/plan").await
    }

    /// Commits the staged changes.
    ///
    /// # Errors
    /// Returns the error message of the failed request.
    pub async fn commit(&self, node: usize, dangers: DangerPolicy) -> Result<LayoutInfo, String> {
        let force = dangers != DangerPolicy::Refused;
        self.post(node, "/v1/layout/commit", &json!({ "force": force })).await
    }

    /// Cancels the plan in progress.
    ///
    /// # Errors
    /// Returns the error message of the failed request.
    pub async fn cancel(&self, node: usize) -> Result<LayoutInfo, String> {
        self.post(node, "/v1/layout/cancel", &json!({})).await
    }

    /// Waits until every member reports that the last plan has completed, and returns the final
    /// layout.
    ///
    /// # Errors
    /// Returns an error with the pending transfers if the plan does not complete within `timeout`.
    pub async fn await_end(&self, timeout: Duration) -> anyhow::Result<LayoutInfo> {
        let began = self.clock.monotonic();
        loop {
            let layouts = self.layouts().await;
            let (_, last) = layouts.first().context("no node returned its layout")?;
            let agrees = |member: &usize| {
                layouts
                    .iter()
                    .any(|(node, layout)| node == member && layout.version == last.version)
            };
            if !last.is_moving && all_members(last).iter().all(agrees) {
                return Ok(last.clone());
            }
            if self.clock.monotonic().since(began) > timeout {
                bail!(
                    "the plan did not complete within {timeout:?}: {}",
                    self.describe_pending(&layouts).await
                );
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Describes the layout versions and transfers that a plan is waiting for.
    async fn describe_pending(&self, layouts: &[(usize, LayoutInfo)]) -> String {
        let versions: Vec<String> =
            layouts.iter().map(|(node, layout)| format!("n{node} {}", layout.version)).collect();
        let Some((node, _)) = layouts.first() else { return String::new() };
        let transfers = self.query::<Transfers>(*node, "/v1/transfers").await;
        format!("layout versions {}; {transfers:?}", versions.join(", "))
    }
}
