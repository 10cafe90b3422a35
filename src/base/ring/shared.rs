//! Shared ranges, which give any number of small buckets more metadata replicas.
//!
//! A *shared range* takes over the index shards of one ring partition, including the shards of
//! future buckets. It is stored as a [`SplitShard`] with one range, whose routing key is too short
//! to belong to a bucket and encodes the interval of routing keys that the range covers.
//!
//! # Invariants
//!
//! 1. A shard that has ranges of its own belongs to no shared range.
//! 2. All rows of a shared range have the replication factor [`SHARED_FACTOR`], because the range
//!    starts on the replicas of those rows. The ID of any other bucket starts with
//!    [`UNSHARED_PREFIX`], or its shards got their own ranges first.

use bytes::Bytes;

use super::layout::Layout;
use super::splits::{SplitShard, Splits};
use super::token::Partition;

/// The replication factor of the rows in shared ranges.
pub const SHARED_FACTOR: u8 = 3;
/// The first byte of the routing keys that never belong to a shared range.
pub const UNSHARED_PREFIX: u8 = 0xff;
const UNSHARED_START: u16 = u16::from_be_bytes([UNSHARED_PREFIX, 0]);
/// The start of the routing key under which a shared range is stored.
const KEY_PREFIX: &[u8] = b"\xffshared|";

/// Returns the first two bytes of a routing key.
pub(super) fn leading_bits(routing: &[u8]) -> u16 {
    let byte = |index: usize| routing.get(index).copied().unwrap_or(0);
    u16::from_be_bytes([byte(0), byte(1)])
}

/// The routing keys of one home whose first two bytes are in `start..end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SharedInterval {
    pub(super) home: Partition,
    pub(super) start: u16,
    pub(super) end: u16,
}

impl SharedInterval {
    /// Returns the part of a ring partition that can be shared, if there is one.
    pub(crate) fn of_ring(splits: &Splits, ring: Partition) -> Option<Self> {
        let (start, end) = splits.ring_bounds(ring);
        let end = end.map_or(UNSHARED_START, |end| leading_bits(&end).min(UNSHARED_START));
        Some(Self { home: ring.home(), start: leading_bits(&start), end })
            .filter(|it| it.start < end)
    }

    /// Returns the interval of a shared range, or `None` for an ordinary shard.
    pub(super) fn of_shard(shard: &SplitShard) -> Option<Self> {
        let ([home, start, end], []) = shard.routing.strip_prefix(KEY_PREFIX)?.as_chunks::<2>()
        else {
            return None;
        };
        let [home, start, end] = [*home, *start, *end].map(u16::from_be_bytes);
        Some(Self { home: Partition(home.into()), start, end })
    }

    /// Returns the routing key under which the shared range is stored.
    pub(crate) fn key(self) -> Bytes {
        let fields = [self.home.0 as u16, self.start, self.end].map(u16::to_be_bytes);
        [KEY_PREFIX, fields.as_flattened()].concat().into()
    }
}

impl Splits {
    /// Returns the split shards whose routing keys start with `prefix`, such as a bucket ID.
    #[doc(hidden)]
    #[must_use]
    pub fn shards_with_prefix(&self, prefix: &[u8]) -> &[SplitShard] {
        let later =
            &self.shards[self.shards.partition_point(|shard| shard.routing[..] < *prefix)..];
        &later[..later.partition_point(|shard| shard.routing.starts_with(prefix))]
    }

    /// Returns the entries of all shared ranges.
    #[doc(hidden)]
    #[must_use]
    pub fn shared(&self) -> &[SplitShard] {
        self.shards_with_prefix(KEY_PREFIX)
    }

    /// Returns the shared range that covers the routing keys of `home` with these leading bits.
    pub(super) fn shared_at(&self, home: Partition, bits: u16) -> Option<&SplitShard> {
        let (shared, last) = (self.shared(), SharedInterval { home, start: bits, end: u16::MAX });
        let after = shared.partition_point(|shard| SharedInterval::of_shard(shard) <= Some(last));
        let covers = |it: SharedInterval| it.home == home && bits < it.end;
        shared[..after].last().filter(|shard| SharedInterval::of_shard(shard).is_some_and(covers))
    }
}

impl Layout {
    /// Returns the ranges that store an index shard, which are its own or a shared one. Returns
    /// `None` if the shard is in its ring partition.
    #[doc(hidden)]
    #[must_use]
    pub fn ranges_of_shard(&self, routing: &[u8]) -> Option<&SplitShard> {
        let splits = self.splits();
        splits.shard(routing).or_else(|| {
            // Most clusters have no shared range, and need not hash the key.
            splits.shared().first()?;
            splits.shared_at(self.home_of(routing), leading_bits(routing))
        })
    }

    /// Returns the partition that stores an index shard unless the shard has its own ranges.
    pub(crate) fn partition_without_ranges(&self, routing: &[u8]) -> Partition {
        let ring = self.partition_of(routing);
        let shared = self.splits().shared_at(ring.home(), leading_bits(routing));
        shared.and_then(|shared| shared.ranges.first()).map_or(ring, |range| range.partition)
    }

    /// Iterates over the ring partitions that can have a shared range but have none.
    #[doc(hidden)]
    pub fn unshared_partitions(&self) -> impl Iterator<Item = Partition> + '_ {
        self.ring_partitions().filter(|ring| {
            let interval = SharedInterval::of_ring(self.splits(), *ring);
            interval.is_some_and(|it| self.splits().shared_at(it.home, it.start).is_none())
        })
    }
}
