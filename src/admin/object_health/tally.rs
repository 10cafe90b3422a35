//! Object counts by availability, and the rules for merging partial counts. This module performs no
//! I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use quorate_base::ring::Partition;
use quorate_blob::Availability;
use quorate_catalog::InspectedPage;
use quorate_registry::ShardId;

/// Counts of the objects and entries in one index shard that clients cannot read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardTally {
    /// Number of unreadable object versions whose data may still exist on nodes or disks that are
    /// down.
    pub unreadable: u64,
    /// Number of object versions whose data is lost.
    pub lost: u64,
    /// Number of key-value entries without a read quorum.
    pub unreadable_entries: u64,
    /// Whether every replica of the shard, or of one of its ranges, is down, so that some objects
    /// and entries cannot be counted.
    pub is_offline: bool,
}

impl ShardTally {
    /// Adds the counts of other keys of the same shard.
    pub(super) const fn add(&mut self, other: Self) {
        self.unreadable = self.unreadable.saturating_add(other.unreadable);
        self.lost = self.lost.saturating_add(other.lost);
        self.unreadable_entries = self.unreadable_entries.saturating_add(other.unreadable_entries);
        self.is_offline |= other.is_offline;
    }

    /// Merges the counts of another scan of the same keys.
    pub(super) fn raise_to(&mut self, other: Self) {
        // An object that one scan found unreadable and the other found lost must be counted only
        // once.
        let affected = self.affected().max(other.affected());
        self.lost = self.lost.max(other.lost);
        self.unreadable = affected - self.lost;
        self.unreadable_entries = self.unreadable_entries.max(other.unreadable_entries);
        self.is_offline |= other.is_offline;
    }

    /// Returns the number of object versions that are unreadable or lost.
    pub(super) const fn affected(self) -> u64 {
        self.unreadable.saturating_add(self.lost)
    }

    /// Returns only the lost objects, or `None` if there are none.
    pub(super) fn only_lost(self) -> Option<Self> {
        (self.lost > 0).then(|| Self { lost: self.lost, ..Self::default() })
    }
}

/// Counts over a set of index shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    /// Number of object versions that were examined.
    pub examined: u64,
    /// Number of object versions that are readable with reduced redundancy.
    pub degraded: u64,
    /// The shards that contain unreadable or lost objects, or unreadable entries.
    pub shards: BTreeMap<ShardId, ShardTally>,
    /// Partitions in which referenced data would be missing even if every node were up.
    pub incomplete_partitions: BTreeSet<Partition>,
    /// Whether some shards were not scanned completely.
    pub is_partial: bool,
}

impl Tally {
    /// Returns an empty tally that is marked as incomplete.
    #[must_use]
    pub fn unknown() -> Self {
        Self { is_partial: true, ..Self::default() }
    }

    /// Returns the number of object versions that are unreadable but not known to be lost.
    #[must_use]
    pub fn unreadable(&self) -> u64 {
        self.shards.values().map(|shard| shard.unreadable).fold(0, u64::saturating_add)
    }

    /// Returns the number of object versions whose data is lost.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.shards.values().map(|shard| shard.lost).fold(0, u64::saturating_add)
    }

    /// Returns the number of key-value entries without a read quorum.
    #[must_use]
    pub fn unreadable_entries(&self) -> u64 {
        self.shards.values().map(|shard| shard.unreadable_entries).fold(0, u64::saturating_add)
    }

    /// Returns whether every object was examined and has full redundancy.
    pub(super) fn is_clean(&self) -> bool {
        self.degraded == 0 && self.shards.is_empty() && !self.is_partial
    }

    /// Adds the totals of a page. Returns its unreadable and lost objects, which the caller assigns
    /// to a shard or range.
    pub(super) fn add_page(&mut self, page: &InspectedPage) -> ShardTally {
        self.examined += page.examined;
        self.incomplete_partitions.extend(&page.incomplete_partitions);
        let mut counts = ShardTally::default();
        for object in &page.at_risk {
            match object.health.availability {
                Availability::Complete => {}
                Availability::Degraded => self.degraded += 1,
                Availability::Unreadable => counts.unreadable += 1,
                Availability::Lost => counts.lost += 1,
            }
        }
        counts
    }

    /// Adds another node's tally. Two nodes that disagree about which members are down may both
    /// have scanned the same shard.
    pub(super) fn add_node(&mut self, other: &Self) {
        self.examined = self.examined.saturating_add(other.examined);
        self.degraded = self.degraded.saturating_add(other.degraded);
        self.is_partial |= other.is_partial;
        self.merge_details(other);
    }

    /// Raises each count to the value that an unfinished scan of the same shards has reached.
    pub(super) fn raise_to(&mut self, running: &Self) {
        self.examined = self.examined.max(running.examined);
        self.degraded = self.degraded.max(running.degraded);
        self.merge_details(running);
    }

    fn merge_details(&mut self, other: &Self) {
        self.incomplete_partitions.extend(&other.incomplete_partitions);
        for (shard, theirs) in &other.shards {
            self.shards.entry(*shard).or_default().raise_to(*theirs);
        }
    }

    /// Returns only the lost objects, which is the part of the tally that stays valid after nodes
    /// go down or return.
    pub(super) fn only_lost(&self) -> Self {
        let shards = self.shards.iter().filter_map(|(id, it)| Some((*id, it.only_lost()?)));
        Self { shards: shards.collect(), ..Self::unknown() }
    }
}

#[cfg(test)]
mod tests {
    use super::{ShardTally, Tally};
    use quorate_base::types::BucketId;
    use quorate_registry::ShardId;

    fn tally(index: u16, unreadable: u64, lost: u64) -> Tally {
        let shard = ShardId { bucket: BucketId::from_bytes([1; 16]), index };
        let counts = ShardTally { unreadable, lost, ..ShardTally::default() };
        Tally { degraded: 2, shards: [(shard, counts)].into(), ..Tally::default() }
    }

    #[test]
    fn a_shard_that_two_nodes_scanned_counts_once() {
        let mut total = tally(0, 5, 0);

        total.add_node(&tally(0, 1, 4));
        total.add_node(&tally(1, 3, 0));

        assert_eq!((total.unreadable(), total.lost()), (4, 4));
    }

    #[test]
    fn only_lost_counts_survive_a_liveness_change() {
        let remaining = tally(0, 5, 3).only_lost();

        assert_eq!((remaining.degraded, remaining.unreadable(), remaining.lost()), (0, 0, 3));
        assert!(remaining.is_partial);
    }
}
