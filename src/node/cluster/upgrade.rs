//! The feature revision that this node announces.
//!
//! Every new format waits until all members announce its revision. A node therefore holds an upgrade
//! by announcing the revision of the previous release, and one such member holds the whole cluster.
//!
//! # Invariants
//! 1. A held node never announces the new revision, not even while it starts.
//! 2. A node lowers its revision only while a live member announces that lower revision. A hold that
//!    comes after the new formats have started therefore has no effect, and promises no rollback.
//! 3. Once a node sees that the new formats have started, earlier releases refuse its data directory.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use prometheus::IntGauge;

use quorate_admin::backend::published::SUPPORTED_FACT;
use quorate_base::env::{NextStep, PerNode, Step, Worker, log, metrics};
use quorate_base::types::invariant;
use quorate_cluster::membership::Liveness;
use quorate_cluster::membership::facts::{self, CURRENT_REVISION, PREVIOUS_REVISION};
use quorate_registry::UpgradeHold;
use quorate_store::{Batch, Family};

use crate::start::Node;

/// The key of the local row with the revision that this node last announced.
const REVISION_KEY: &[u8] = b"revision";
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The lowest and the highest revision that this release announces.
const REVISIONS: (u32, u32) = (PREVIOUS_REVISION, CURRENT_REVISION);

static HELD: PerNode<IntGauge> = PerNode::new(|| {
    let help =
        "Whether a hold keeps this node at the formats of the previous release (1) or not (0).";
    metrics::gauge("quorate_upgrade_held", help)
});

/// This node's part in an upgrade.
#[derive(Default)]
pub(crate) struct LocalRevision {
    /// Whether the node was started with `QUORATE_UPGRADE_HOLD`.
    pub(crate) is_hold_requested: bool,
    announced: AtomicU32,
}

impl LocalRevision {
    pub(crate) fn announced(&self) -> u32 {
        self.announced.load(Ordering::Acquire)
    }

    /// Returns the revision that follows `own`, between those of the `previous` and the `current`
    /// release. `lowest_live` returns the lowest revision of a live member.
    fn next(
        &self,
        (previous, current): (u32, u32),
        own: u32,
        hold: UpgradeHold,
        lowest_live: impl FnOnce() -> u32,
    ) -> u32 {
        let is_requested = self.is_hold_requested && hold.finalized < current;
        let limit = if is_requested { hold.finalized } else { hold.limit.unwrap_or(current) };
        let limit = limit.clamp(previous, current);
        if own <= limit { limit } else { lowest_live().clamp(limit, own) }
    }
}

impl Node {
    /// Chooses the revision that this node announces when it starts.
    pub(crate) fn choose_first_revision(&self) -> u32 {
        let is_new = self.membership.holder().current().is_none();
        let own = self.stored_revision().or(is_new.then_some(CURRENT_REVISION)).unwrap_or(0);
        // A later release may have announced its revision without starting its formats.
        let own = own.clamp(PREVIOUS_REVISION, CURRENT_REVISION);
        let hold = self.registry().upgrade_hold();
        let revision = hold.map_or(own, |hold| self.revision.next(REVISIONS, own, hold, || own));
        self.revision.announced.store(revision, Ordering::Release);
        self.membership.gossip().publish(SUPPORTED_FACT, CURRENT_REVISION.to_string());
        revision
    }

    fn stored_revision(&self) -> Option<u32> {
        let stored = self.environment().meta.get(Family::Local, REVISION_KEY).ok()??;
        Some(u32::from_le_bytes(stored[..].try_into().ok()?))
    }

    fn lowest_live_revision(&self) -> u32 {
        let Some(layout) = self.membership.holder().current() else { return CURRENT_REVISION };
        let me = self.coordinator.context().node;
        let mut peers = self.peers();
        peers.retain(|it| {
            it.node != me && it.liveness == Liveness::Up && layout.member(it.node).is_some()
        });
        // A member announces the previous revision until it has started.
        peers.retain(|it| it.facts.contains_key(facts::ZONE));
        peers.iter().map(|it| facts::revision(&it.facts)).min().unwrap_or(CURRENT_REVISION)
    }

    /// Returns the worker that applies a hold or its end to this node.
    pub(crate) fn upgrade_worker(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, Option<u32>)> = |(node, stored)| {
            async move {
                let node = node.upgrade()?;
                let result = node.follow_hold(stored).await;
                Some(node.idleness().rest(NextStep::after(STEP_INTERVAL)).with_error_of(&result))
            }
            .boxed()
        };
        Worker::new(
            "upgrade",
            NextStep::now(),
            (Arc::downgrade(self), self.stored_revision()),
            step,
        )
    }

    async fn follow_hold(&self, stored: &mut Option<u32>) -> anyhow::Result<()> {
        let (own, hold) = (self.revision.announced(), self.registry().upgrade_hold()?);
        let revision = self.revision.next(REVISIONS, own, hold, || self.lowest_live_revision());
        invariant!(revision <= CURRENT_REVISION, "revision {revision} is not supported");
        if *stored != Some(revision) {
            let mut batch = Batch::new();
            batch.put(Family::Local, REVISION_KEY, revision.to_le_bytes().to_vec());
            self.coordinator.replica().rows().commit(batch).await?;
            *stored = Some(revision);
        }
        if revision != own {
            self.revision.announced.store(revision, Ordering::Release);
            self.membership.gossip().publish(facts::REVISION, revision.to_string());
            log::info!(revision, "changed the announced feature revision");
        }
        HELD.set((revision < CURRENT_REVISION).into());
        // The hold must outlive the variable, and reach the nodes and sites that do not have it.
        if revision < hold.limit.unwrap_or(CURRENT_REVISION).min(CURRENT_REVISION) {
            self.registry().hold_upgrade(revision).await?;
        }
        if revision == CURRENT_REVISION
            && matches!(self.coordinator.member_below(revision), Ok(None))
        {
            self.membership.bar_earlier_releases().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{LocalRevision, UpgradeHold};

    const OLD: u32 = 20;
    const NEW: u32 = 22;

    #[test]
    fn a_hold_applies_only_until_the_new_formats_have_started() {
        // The variable, the limit, the finalized, own and lowest live revisions, and the result.
        for case @ (is_hold_requested, limit, finalized, own, live, expected) in [
            (false, None, 0, OLD, OLD, NEW),
            (true, None, 0, OLD, NEW, OLD),
            (false, Some(OLD), 0, OLD, NEW, OLD),
            (true, Some(NEW), 0, OLD, OLD, OLD),
            // A node joins a held cluster.
            (false, Some(OLD), 0, NEW, OLD, OLD),
            (true, None, 0, NEW, 0, OLD),
            // The hold comes too late.
            (true, None, 0, NEW, NEW, NEW),
            (false, Some(OLD), 0, NEW, NEW, NEW),
            // The variable is still set after the finalization.
            (true, None, NEW, OLD, OLD, NEW),
            (false, Some(NEW + 1), 0, NEW, NEW, NEW),
            // An older release has stored the hold.
            (false, Some(OLD - 3), 0, OLD, OLD, OLD),
        ] {
            let local = LocalRevision { is_hold_requested, ..LocalRevision::default() };
            assert_eq!(
                local.next((OLD, NEW), own, UpgradeHold { limit, finalized }, || live),
                expected,
                "{case:?}"
            );
        }
    }
}
