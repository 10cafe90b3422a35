//! The evidence that a replica has made up for its last outage (I14).
//!
//! An empty fetch queue proves nothing before repair has delivered the rows that name the extents.
//! One verification of each partition with all working replicas settles that until the next outage.

use std::collections::BTreeSet;

use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;

use super::service::Repair;
use super::verification::Verification;
use crate::tables::replica::replica_set::ReplicaSet;

/// The partitions that were verified after this node's last outage.
#[derive(Default)]
pub(super) struct Recovery {
    /// The last time at which the running node found its own disk failed.
    failed_at: HybridTime,
    /// Whether the other replicas have not yet been asked for the repair that this failure needs.
    is_unannounced: bool,
    verified: BTreeSet<Partition>,
}

impl Repair {
    /// Returns whether this node's disk has failed, in which case all earlier evidence is void.
    fn observe_own_failure(&self) -> bool {
        let has_failed = self.coordinator.has_failed(self.me());
        if has_failed {
            let (failed_at, verified) = (self.present(), BTreeSet::new());
            *self.recovery.lock() = Recovery { failed_at, is_unannounced: true, verified };
        }
        has_failed
    }

    /// Returns true once after this node's disk has failed and works again.
    pub(super) fn take_own_return(&self) -> bool {
        !self.observe_own_failure() && std::mem::take(&mut self.recovery.lock().is_unannounced)
    }

    /// Returns whether this node has every row that the working replicas stored during its outages.
    #[must_use]
    pub fn has_recovered(&self) -> bool {
        let Ok(layout) = self.coordinator.layout() else { return false };
        if self.observe_own_failure() {
            return false;
        }
        let own = ReplicaSet::partitions_of(&layout, self.me(), self.max_replication_factor());
        let (started_at, mut recovery) = (self.started_at(), self.recovery.lock());
        if self.is_in_future(recovery.failed_at) {
            recovery.failed_at = self.present();
        }
        let since = recovery.failed_at.max(started_at);
        let is_evidence = |it: &Verification| {
            let mut omitted = it.owners.difference(&it.copies);
            it.at >= since && omitted.all(|node| self.coordinator.has_failed(*node))
        };
        let mut has_recovered = true;
        for partition in own {
            let is_verified = self.verifications.inspect(partition, |state| {
                state.is_some_and(|it| it.full >= Some(since) || is_evidence(&it.last))
            });
            recovery.verified.extend(is_verified.then_some(partition));
            has_recovered &= recovery.verified.contains(&partition);
        }
        has_recovered
    }
}
