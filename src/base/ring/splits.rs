//! Splits: the subdivision of the initial partitions by ring doublings and by shard ranges.
//!
//! Every row is stored under its *home*, the partition that its routing key hashes to on the
//! initial ring. A split divides a partition between two stored keys, so it never rewrites a row.
//! - A *doubling* halves every ring partition by the next bit of the routing key. Routing keys
//!   start with a random ID, so the halves have about the same size.
//! - A *range* holds the rows of one index shard between two object keys. It has its own preference
//!   list and its own number of replicas. Extents always stay in ring partitions.
//!
//! A partition number has the home in its low 16 bits, and a serial number in its high 16 bits. The
//! lower half of a doubled partition keeps its number, and ranges have serial numbers from 4,096.
//!
//! # Invariants
//! 1. The ranges of a split shard cover all object keys without overlap.
//! 2. A range boundary contains no zero byte. Sort keys that escape zero bytes therefore compare
//!    with a boundary exactly as their object keys do, and all rows of one object key lie in one
//!    range.
//! 3. A partition number contains its home, and the number of a range is never reused.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::LayoutError;
use super::member::Member;
use super::preference::{LIST_LENGTH_MAX, PreferenceList};
use super::shared::{SharedInterval, leading_bits};
use super::token::{Partition, PartitionCount, Token};
use crate::types::NodeId;

/// The maximum number of ranges in a cluster, which bounds the size of a layout.
pub const RANGES_MAX: usize = 32_768;

/// The maximum number of ring doublings. The halves of one home are numbered below
/// [`FIRST_RANGE_SERIAL`].
const DOUBLINGS_MAX: u8 = 12;

/// The serial number of the first range in each home.
pub(super) const FIRST_RANGE_SERIAL: u16 = 1 << DOUBLINGS_MAX;

/// The maximum length of a range boundary in bytes, which is the maximum length of a key.
const BOUNDARY_BYTES_MAX: usize = 1_024;

/// The splits of a layout. The default value means that no partition was ever split.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Splits {
    /// The number of times that the ring has doubled.
    #[serde(rename = "d")]
    pub doublings: u8,
    /// The split shards, sorted by routing key.
    #[serde(rename = "s")]
    pub shards: Vec<SplitShard>,
    /// The serial number of the last range that was created in each home.
    #[serde(rename = "i")]
    pub last_serials: BTreeMap<Partition, u16>,
    /// The number of layouts that changed the bounds of a partition.
    #[serde(rename = "c")]
    pub changes: u64,
    /// Whether a range was created or widened since the ranges were last placed.
    #[serde(rename = "p")]
    pub needs_placement: bool,
}

/// An index shard that is stored in ranges instead of in its ring partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitShard {
    /// The shard's routing key.
    #[serde(rename = "k")]
    pub routing: Bytes,
    /// The number of replicas that each range gets if the cluster has enough storage nodes.
    #[serde(rename = "w")]
    pub wanted_replicas: u8,
    /// The ranges in key order. The first range starts at the empty key.
    #[serde(rename = "r")]
    pub ranges: Vec<ShardRange>,
}

/// One range of a split shard. It ends where the next range starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRange {
    /// The range's partition number.
    #[serde(rename = "p")]
    pub partition: Partition,
    /// The first object key of the range.
    #[serde(rename = "s")]
    pub start: Bytes,
    /// The replicas, followed by the fallback nodes.
    #[serde(rename = "n")]
    pub nodes: Vec<NodeId>,
    /// The number of replicas. It applies to all rows, regardless of their replication factor.
    #[serde(rename = "r")]
    pub replicas: u8,
}

/// The object keys of an index shard that one partition stores.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScanRange {
    /// The range, or the ring partition if the shard is not split.
    pub partition: Partition,
    /// The shard's routing key.
    pub routing: Bytes,
    /// The first object key.
    pub start: Bytes,
    /// The first object key after the scan range, or `None` for the shard's last scan range.
    pub end: Option<Bytes>,
}

impl ScanRange {
    /// Returns whether the scan range contains all keys of its shard.
    #[must_use]
    pub fn is_whole_shard(&self) -> bool {
        self.start.is_empty() && self.end.is_none()
    }

    /// Returns whether the scan range contains an object key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start <= key && self.end.as_ref().is_none_or(|end| key < &end[..])
    }
}

impl ShardRange {
    /// Returns the range's preference list.
    #[must_use]
    pub fn preference_list(&self) -> PreferenceList {
        PreferenceList::new(self.nodes.iter().copied()).with_replicas(self.replicas)
    }

    /// Returns the range's replicas.
    #[must_use]
    pub fn replica_nodes(&self) -> &[NodeId] {
        &self.nodes[..usize::from(self.replicas).min(self.nodes.len())]
    }

    /// Returns whether both ranges have the same replicas, in any order.
    #[must_use]
    pub fn has_same_replicas(&self, other: &Self) -> bool {
        self.replicas == other.replicas
            && self.replica_nodes().iter().all(|node| other.replica_nodes().contains(node))
    }

    fn validate(&self, members: &[Member]) -> Result<(), LayoutError> {
        // A new range inherits the reserved slots of its parent, so a node may lack capacity.
        let is_member =
            |node: &NodeId| members.binary_search_by_key(node, |member| member.node).is_ok();
        let is_repeated = |(index, node)| self.nodes[..index].contains(node);
        if self.nodes.len() > LIST_LENGTH_MAX
            || !(1..=self.nodes.len()).contains(&usize::from(self.replicas))
            || !self.nodes.iter().all(is_member)
            || self.nodes.iter().enumerate().any(is_repeated)
        {
            return Err(LayoutError::Unsound("a range has an invalid preference list"));
        }
        Ok(())
    }
}

impl SplitShard {
    /// Returns the index of the range that contains an object key.
    pub(super) fn index_of(&self, key: &[u8]) -> usize {
        self.ranges.partition_point(|range| range.start <= key).saturating_sub(1)
    }

    pub(super) fn scan_range(&self, index: usize) -> Option<ScanRange> {
        let ShardRange { partition, start, .. } = self.ranges.get(index)?;
        let end = self.ranges.get(index + 1).map(|next| next.start.clone());
        let (partition, routing, start) = (*partition, self.routing.clone(), start.clone());
        Some(ScanRange { partition, routing, start, end })
    }

    fn validate(&self, initial: PartitionCount, members: &[Member]) -> Result<(), LayoutError> {
        let Some((first, others)) = self.ranges.split_first() else {
            return Err(LayoutError::Unsound("a split shard has no ranges"));
        };
        if !first.start.is_empty()
            || !others.iter().all(|range| is_valid_boundary(&range.start))
            || !self.ranges.is_sorted_by(|one, next| one.start < next.start)
        {
            return Err(LayoutError::Unsound("a split shard has invalid range boundaries"));
        }
        let home = match SharedInterval::of_shard(self).filter(|_| others.is_empty()) {
            Some(interval) => interval.home,
            None => initial.partition_of(Token::of(&self.routing)),
        };
        let has_valid_number =
            |range: &ShardRange| range.partition.home() == home && range.partition.is_range();
        if self.wanted_replicas == 0 || !self.ranges.iter().all(has_valid_number) {
            return Err(LayoutError::Unsound("a range has an invalid number or replica count"));
        }
        self.ranges.iter().try_for_each(|range| range.validate(members))
    }
}

/// Returns whether a range may start at `key` (invariant 2).
#[must_use]
pub fn is_valid_boundary(key: &[u8]) -> bool {
    (1..=BOUNDARY_BYTES_MAX).contains(&key.len()) && !key.contains(&0)
}

/// The position of each range in [`Splits::shards`], as the index of its shard and its own index.
pub(super) type RangeIndex = BTreeMap<Partition, (usize, usize)>;

impl Splits {
    /// Returns whether no partition was ever split.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the split shard with this routing key.
    #[must_use]
    pub fn shard(&self, routing: &[u8]) -> Option<&SplitShard> {
        self.shards.get(self.position(routing).ok()?)
    }

    /// Returns the index of a split shard, or the index at which it would be inserted.
    ///
    /// # Errors
    /// Returns the insertion index if the shard is not split.
    pub fn position(&self, routing: &[u8]) -> Result<usize, usize> {
        self.shards.binary_search_by(|shard| shard.routing[..].cmp(routing))
    }

    /// Iterates over the ranges of all shards.
    pub fn ranges(&self) -> impl Iterator<Item = &ShardRange> {
        self.shards.iter().flat_map(|shard| &shard.ranges)
    }

    /// Allocates the number of a new range in `home`, or returns `None` if the numbers of that home
    /// are exhausted.
    pub fn allocate_range(&mut self, home: Partition) -> Option<Partition> {
        let last = self.last_serials.get(&home);
        let serial = last.map_or(Some(FIRST_RANGE_SERIAL), |last| last.checked_add(1))?;
        let partition = Some(Partition::in_home(home, serial)).filter(|it| it.is_range())?;
        self.last_serials.insert(home, serial);
        Some(partition)
    }

    /// Returns the number of ring partitions.
    ///
    /// # Errors
    /// Returns [`LayoutError::PartitionCount`] if the ring has doubled too often.
    pub fn ring_size(&self, initial: PartitionCount) -> Result<PartitionCount, LayoutError> {
        match self.doublings <= DOUBLINGS_MAX {
            true => PartitionCount::new(initial.get() << self.doublings),
            false => Err(LayoutError::TooManyDoublings { limit: DOUBLINGS_MAX }),
        }
    }

    /// Returns the ring partition of a routing key whose home is `home`. The serial number holds
    /// the first bits of the key in reverse order, so the lower half keeps its number at a
    /// doubling.
    pub(super) fn ring_partition(&self, home: Partition, routing: &[u8]) -> Partition {
        let bits = leading_bits(routing).reverse_bits();
        Partition::in_home(home, bits & ((1 << self.doublings) - 1))
    }

    /// Returns the first routing key of a ring partition, and the first routing key after it.
    pub(super) fn ring_bounds(&self, partition: Partition) -> (Vec<u8>, Option<Vec<u8>>) {
        let start = partition.serial().reverse_bits();
        let end = u16::try_from(u32::from(start) + (1 << (16 - self.doublings))).ok();
        let start = if start == 0 { Vec::new() } else { start.to_be_bytes().to_vec() };
        (start, end.map(|end| end.to_be_bytes().to_vec()))
    }

    /// Validates the splits and indexes the ranges.
    pub(super) fn validate(
        &self,
        initial: PartitionCount,
        members: &[Member],
    ) -> Result<RangeIndex, LayoutError> {
        if !self.shards.is_sorted_by(|one, next| one.routing < next.routing) {
            return Err(LayoutError::Unsound("its split shards are not sorted"));
        }
        let mut index = RangeIndex::new();
        for (shard_index, shard) in self.shards.iter().enumerate() {
            shard.validate(initial, members)?;
            for (range_index, ShardRange { partition, .. }) in shard.ranges.iter().enumerate() {
                let last = self.last_serials.get(&partition.home()).copied();
                let is_allocated = Some(partition.serial()) <= last;
                if !is_allocated || index.insert(*partition, (shard_index, range_index)).is_some() {
                    return Err(LayoutError::Unsound("a range number is not unique"));
                }
            }
        }
        Ok(index)
    }
}
