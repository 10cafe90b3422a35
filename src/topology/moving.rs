//! The rebalance driver. One member at a time computes and proposes the steps toward the target
//! layout.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;

use crate::env::{NextStep, Step, Worker};
use crate::ring::Layout;
use crate::seats::{Around, Told, advance_keeping};
use crate::types::NodeId;

use super::decide::TopologyError;
use super::seating::is_under_way;
use super::service::Topology;

/// The polling interval of the driving member during a rebalance.
const AGAIN: Duration = Duration::from_millis(200);

/// The polling interval of all other members during a rebalance.
const WATCHING: Duration = Duration::from_secs(1);

const IDLE: Duration = Duration::from_secs(10);

impl Topology {
    pub(super) fn mover(&self) -> Worker {
        let step: Step<Self> = |topology| topology.step_on().map(Some).boxed();
        Worker::new("moves", NextStep::now(), self.clone(), step)
    }

    async fn step_on(&self) -> NextStep {
        let next = NextStep::called(&self.news[3]);
        let Ok(layout) = self.coordinator.layout() else { return next.within(IDLE) };
        self.note_step(&layout);
        if !is_under_way(&layout) {
            let followed = self.follow_untold(&layout).await;
            return next.within(IDLE).telling(&followed);
        }
        if self.first_decider(&layout) != Some(self.me()) {
            return next.within(WATCHING);
        }
        let stepped = self.step(&layout).await;
        match &stepped {
            Ok(true) | Err(TopologyError::Overtaken) => NextStep::after(AGAIN / 4),
            Ok(false) => NextStep::after(AGAIN),
            Err(error) => {
                tracing::debug!(%error, "failed to decide the next layout; will retry");
                NextStep::after(WATCHING).telling(&stepped)
            }
        }
    }

    /// Returns the member that drives the rebalance: the first metadata voter that is up and has a
    /// writable disk.
    fn first_decider(&self, layout: &Layout) -> Option<NodeId> {
        let mut deciders = layout.deciders().nodes.into_iter();
        deciders.find(|node| self.is_up(*node) && self.takes_writes(*node))
    }

    /// Proposes the next step. Returns false if no step is possible now.
    async fn step(&self, layout: &Layout) -> Result<bool, TopologyError> {
        let answers = self.ask_members(layout).await;
        let length_min = self.list_length_min(layout, &answers);
        let told = answers.into_iter().filter_map(|(node, answer)| Some((node, answer.told?)));
        let told: BTreeMap<NodeId, Told> = told.collect();
        let (copies, word) = (self.copies(), self.word());
        let around = Around { told: &told, copies: &copies, word };
        let Some(next) = advance_keeping(layout, &around, length_min) else { return Ok(false) };
        self.succeed(layout, next).await?;
        Ok(true)
    }

    /// Generates the random nonce that distinguishes layouts with the same version number. It is
    /// never zero, because zero marks a first layout.
    pub(super) fn word(&self) -> u32 {
        let drawn = self.coordinator.site().entropy.next_u64();
        u32::try_from(drawn >> 32).unwrap_or(u32::MAX).max(1)
    }
}
