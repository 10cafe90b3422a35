//! Partition lookup in a layout with [splits](super::splits): which partition stores a key, and
//! which keys a partition stores.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::layout::Layout;
use super::shared::{SharedInterval, SharedPool};
use super::splits::{ScanRange, ShardRange, Splits};
use super::token::{Partition, Token};
use crate::types::SortSmall;

/// The keys that a partition stores within its home.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionBounds {
    /// A ring partition or a shared range, which stores an interval of routing keys.
    Ring {
        /// The first routing key.
        start: Vec<u8>,
        /// The first routing key after the partition, or `None` at the end of the home.
        end: Option<Vec<u8>>,
        /// The split shards in the interval, in order. Only their extents belong to the partition.
        split_shards: Vec<Bytes>,
    },
    /// A range of an index shard.
    Range(ScanRange),
}

/// A partition whose keys belonged to another partition in an earlier layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descent {
    /// The partition in the later layout.
    pub partition: Partition,
    /// The partition that stored all of its keys in the earlier layout.
    pub parent: Partition,
}

/// The changes of partition bounds between two layouts, which need not be consecutive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BoundsChanges {
    /// The partitions that only the later layout has.
    pub created: Vec<Descent>,
    /// All partitions of either layout whose bounds differ.
    pub changed: BTreeSet<Partition>,
}

impl Layout {
    /// Returns the splits.
    #[must_use]
    pub const fn splits(&self) -> &Splits {
        &self.rebalance().splits
    }

    /// Iterates over the ring partitions in the order of [`LayoutDraft::lists`](super::LayoutDraft).
    pub fn ring_partitions(&self) -> impl Iterator<Item = Partition> + use<> {
        let (initial, halves) = (self.partitions(), 1_u16 << self.splits().doublings);
        (0..halves).flat_map(move |serial| {
            initial.iter().map(move |home| Partition::in_home(home, serial))
        })
    }

    /// Iterates over all partitions in ascending order: the ring partitions and then the ranges.
    pub fn all_partitions(&self) -> impl Iterator<Item = Partition> + '_ {
        self.ring_partitions().chain(self.range_index().keys().copied())
    }

    /// Returns the number of ranges.
    #[must_use]
    pub fn range_count(&self) -> usize {
        self.range_index().len()
    }

    /// Returns the number of ring partitions and ranges.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.ring_size().get() as usize + self.range_count()
    }

    /// Returns whether the layout has this partition.
    #[must_use]
    pub fn has_partition(&self, partition: Partition) -> bool {
        self.ring_index(partition).is_some() || self.range(partition).is_some()
    }

    /// Returns the position of a ring partition in [`Layout::ring_partitions`].
    #[must_use]
    pub fn ring_index(&self, partition: Partition) -> Option<usize> {
        let (home, initial) = (partition.home().0, self.partitions().get());
        let index = u32::from(partition.serial()).checked_mul(initial)?.checked_add(home)?;
        (home < initial && index < self.ring_size().get()).then_some(index as usize)
    }

    /// Returns the range with this partition number.
    #[must_use]
    pub fn range(&self, partition: Partition) -> Option<&ShardRange> {
        let (shard, range) = *self.range_index().get(&partition)?;
        self.splits().shards.get(shard)?.ranges.get(range)
    }

    /// Returns the ring partition of a routing key. It stores the extents with that routing key.
    /// For the other rows of an index shard, use [`Layout::partition_of_key`].
    #[must_use]
    pub fn partition_of(&self, routing_key: &[u8]) -> Partition {
        self.ring_partition_in(self.home_of(routing_key), routing_key)
    }

    /// Returns the partition that stores the rows of an object key in an index shard.
    #[must_use]
    pub fn partition_of_key(&self, routing: &[u8], key: &[u8]) -> Partition {
        self.range_of_key(routing, key).unwrap_or_else(|| self.partition_of(routing))
    }

    /// Returns the partition under whose number the rows of a routing key are stored.
    #[must_use]
    pub fn home_of(&self, routing_key: &[u8]) -> Partition {
        self.partitions().partition_of(Token::of(routing_key))
    }

    /// Returns the ring partition of a routing key whose home is already known.
    #[must_use]
    pub fn ring_partition_in(&self, home: Partition, routing_key: &[u8]) -> Partition {
        self.splits().ring_partition(home, routing_key)
    }

    /// Returns the range of an object key, or `None` if its shard is in a ring partition.
    #[must_use]
    pub fn range_of_key(&self, routing: &[u8], key: &[u8]) -> Option<Partition> {
        let shard = self.ranges_of_shard(routing)?;
        Some(shard.ranges.get(shard.index_of(key))?.partition)
    }

    /// Returns the scan range of an index shard that contains an object key.
    #[must_use]
    pub fn scan_range_of_key(&self, routing: &Bytes, key: &[u8]) -> ScanRange {
        let shard = self.splits().shard(routing);
        shard.and_then(|shard| shard.scan_range(shard.index_of(key))).unwrap_or_else(|| ScanRange {
            partition: self.partition_of_key(routing, key),
            routing: routing.clone(),
            start: Bytes::new(),
            end: None,
        })
    }

    /// Returns the scan ranges of an index shard in key order. A shard that is not split has one.
    #[must_use]
    pub fn scan_ranges_of_shard(&self, routing: &Bytes) -> Vec<ScanRange> {
        match self.splits().shard(routing) {
            Some(shard) => (0..shard.ranges.len()).filter_map(|it| shard.scan_range(it)).collect(),
            None => vec![self.scan_range_of_key(routing, b"")],
        }
    }

    /// Returns the partitions that store the rows of an index shard, apart from its extents.
    #[must_use]
    pub fn partitions_of_shard(&self, routing: &[u8]) -> Vec<Partition> {
        match self.ranges_of_shard(routing) {
            Some(shard) => shard.ranges.iter().map(|range| range.partition).collect(),
            None => vec![self.partition_of(routing)],
        }
    }

    /// Returns the keys that a partition stores, or `None` if the layout has no such partition.
    #[must_use]
    pub fn bounds(&self, partition: Partition) -> Option<PartitionBounds> {
        let splits = self.splits();
        let Some(&(shard, range)) = self.range_index().get(&partition) else {
            self.ring_index(partition)?;
            let (start, end) = splits.ring_bounds(partition);
            return Some(self.interval_bounds(partition.home(), start, end));
        };
        let shard = splits.shards.get(shard)?;
        let Some(SharedInterval { home, start, end, .. }) = SharedInterval::of_shard(shard) else {
            return shard.scan_range(range).map(PartitionBounds::Range);
        };
        let start = if start == 0 { Vec::new() } else { start.to_be_bytes().to_vec() };
        Some(self.interval_bounds(home, start, Some(end.to_be_bytes().to_vec())))
    }

    /// Works like [`Layout::bounds`] for the rows of index shards, which a ring partition leaves to
    /// its shared ranges. A shared compact pool is listed by its ID prefix, like one split shard.
    #[must_use]
    pub fn index_bounds(&self, partition: Partition) -> Option<PartitionBounds> {
        if self.ring_index(partition).is_none() || self.splits().shared().is_empty() {
            return self.bounds(partition);
        }
        let (mut start, end) = self.splits().ring_bounds(partition);
        let mut shared =
            SharedPool::all().filter(|pool| self.splits().is_shared(partition, *pool)).peekable();
        if let Some(general) = shared.next_if_eq(&SharedPool::GENERAL) {
            start = general.bits().end.to_be_bytes().to_vec();
        }
        if end.as_ref().is_some_and(|end| *end <= start) {
            return None;
        }
        let mut bounds = self.interval_bounds(partition.home(), start, end);
        if let PartitionBounds::Ring { split_shards, .. } = &mut bounds {
            for prefix in shared.map(|pool| pool.bits().start.to_be_bytes()) {
                split_shards.retain(|routing| !routing.starts_with(&prefix));
                split_shards.push(Bytes::copy_from_slice(&prefix));
            }
            split_shards.sort_small();
        }
        Some(bounds)
    }

    fn interval_bounds(
        &self,
        home: Partition,
        start: Vec<u8>,
        end: Option<Vec<u8>>,
    ) -> PartitionBounds {
        let shards = self.splits().shards.iter().filter(|shard| {
            shard.ranges.first().is_some_and(|first| first.partition.home() == home)
                && SharedInterval::of_shard(shard).is_none()
                && start[..] <= shard.routing[..]
                && end.as_ref().is_none_or(|end| shard.routing[..] < end[..])
        });
        let split_shards = shards.map(|shard| shard.routing.clone()).collect();
        PartitionBounds::Ring { start, end, split_shards }
    }

    /// Returns how the bounds of partitions have changed since the layout `earlier`.
    #[must_use]
    pub fn bounds_changes_since(&self, earlier: &Self) -> BoundsChanges {
        let mut changes = BoundsChanges::default();
        if self.splits().changes == earlier.splits().changes {
            return changes;
        }
        let earlier_halves = 1_u16 << earlier.splits().doublings;
        for partition in self.ring_partitions().filter(|it| !earlier.has_partition(*it)) {
            let parent = Partition::in_home(partition.home(), partition.serial() % earlier_halves);
            changes.created.push(Descent { partition, parent });
        }
        for shard in &self.splits().shards {
            for range in shard.ranges.iter().filter(|it| !earlier.has_partition(it.partition)) {
                let parent = match SharedInterval::of_shard(shard) {
                    Some(it) => earlier.ring_partition_in(it.home, &it.start.to_be_bytes()),
                    None => earlier.partition_of_key(&shard.routing, &range.start),
                };
                changes.created.push(Descent { partition: range.partition, parent });
            }
        }
        changes.changed.extend(changes.created.iter().flat_map(|it| [it.partition, it.parent]));
        for shard in &earlier.splits().shards {
            for range in shard.ranges.iter().filter(|it| !self.has_partition(it.partition)) {
                changes
                    .changed
                    .extend([range.partition, self.partition_of_key(&shard.routing, b"")]);
            }
        }
        changes
    }
}
