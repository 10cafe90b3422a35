//! The count of the objects that survive fewer disks than their sole server promises (I21).
//!
//! Each node counts its own shards, and gossips `DISKS:OBJECTS`. A count is valid only for the number
//! of disks that it names, and the total is unknown until every working disk has such a count (I14).

use quorate_base::reconfiguration::Reencoder;
use quorate_base::ring::DEFAULT_REPLICATION_FACTOR;
use quorate_registry::settings::StorageClass;

use crate::Catalog;
use crate::classes::encoding_policy::Mismatch;

/// The gossip key of a node's count.
pub(super) const UNDERPROTECTED: &str = "underprotected";

#[doc(hidden)]
impl Catalog {
    /// Returns the value of [`UNDERPROTECTED`], given that the shards were assigned for `disks`.
    pub(super) fn underprotected_fact(&self, disks: usize) -> String {
        let is_counted = self.jobs.is_complete()
            && self.backlog.shards.lock().values().all(|shard| shard.census.is_some());
        let objects = self.backlog.census(None).of(Mismatch::Underprotected).objects;
        if is_counted { format!("{disks}:{objects}") } else { String::new() }
    }

    /// Returns the number of objects that lack the promised protection, or `None` if it is unknown.
    #[must_use]
    pub fn underprotected_objects(&self) -> Option<u64> {
        let disks = Some(self.promised_disks()).filter(|disks| *disks > 0)?;
        let (layout, prefix) = (self.coordinator.layout().ok()?, format!("{disks}:"));
        let peers = self.classes.peers().into_iter();
        peers
            .filter(|peer| {
                layout.member(peer.node).is_some() && self.coordinator.is_live(peer.node)
            })
            .map(|peer| peer.facts.get(UNDERPROTECTED)?.strip_prefix(&prefix)?.parse::<u64>().ok())
            .try_fold(0_u64, |sum, count| Some(sum.saturating_add(count?)))
    }

    /// Returns the storage classes whose codes survive fewer than `disks`.
    #[must_use]
    pub fn weaker_classes(&self, disks: usize) -> Vec<StorageClass> {
        let Ok(layout) = self.coordinator.layout() else { return Vec::new() };
        let (agreement, placements) =
            (self.classes.agreement(&layout), self.classes.placements(&layout));
        let code = |class| agreement.code(class, &placements.target, DEFAULT_REPLICATION_FACTOR);
        StorageClass::ALL
            .into_iter()
            .filter(|class| code(*class).is_some_and(|it| it.parity() < disks))
            .collect()
    }
}
