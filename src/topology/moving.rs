//! The steps towards the layout that was committed: one member makes them for all.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;

use crate::env::{Next, Step, Worker};
use crate::ring::Layout;
use crate::seats::{Around, Told, advance_keeping};
use crate::types::NodeId;

use super::decide::TopologyError;
use super::seating::is_under_way;
use super::service::Topology;

/// Between two looks while something is on its way.
const AGAIN: Duration = Duration::from_millis(200);

/// The same of members that leave it to another.
const WATCHING: Duration = Duration::from_secs(1);

const IDLE: Duration = Duration::from_secs(10);

impl Topology {
    pub(super) fn mover(&self) -> Worker {
        let step: Step<Self> = |topology| topology.step_on().map(Some).boxed();
        Worker::new("moves", Next::now(), self.clone(), step)
    }

    async fn step_on(&self) -> Next {
        let next = Next::called(&self.news[3]);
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
            Ok(true) | Err(TopologyError::Overtaken) => Next::after(AGAIN / 4),
            Ok(false) => Next::after(AGAIN),
            Err(error) => {
                tracing::debug!(%error, "the next layout is not decided yet");
                Next::after(WATCHING).telling(&stepped)
            }
        }
    }

    /// The member that steps: the first of those who decide that is up and can keep what is decided.
    fn first_decider(&self, layout: &Layout) -> Option<NodeId> {
        let mut deciders = layout.deciders().nodes.into_iter();
        deciders.find(|node| self.is_up(*node) && self.takes_writes(*node))
    }

    /// Makes the next step, if there is one.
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

    /// Tells a version from another one of the same number. Never zero, which is that of first layouts.
    pub(super) fn word(&self) -> u32 {
        let drawn = self.coordinator.site().entropy.next_u64();
        u32::try_from(drawn >> 32).unwrap_or(u32::MAX).max(1)
    }
}
