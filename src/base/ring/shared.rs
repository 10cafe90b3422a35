//! Shared ranges, which give any number of small buckets more metadata replicas.
//!
//! The first bytes of a bucket ID select a *pool*. A *shared range* takes over the index shards that
//! one pool has in one ring partition, including the shards of future buckets. It is stored as a
//! [`SplitShard`] with one range, whose routing key is too short to belong to a bucket and encodes
//! the interval of routing keys that the range covers.
//!
//! That key consists of `0xff`, `shared|`, one byte for the pool, and three big-endian `u16`
//! values: the home, and the start and end of the ID prefixes. Pool 0 has the replication factor 3
//! and all IDs that do not start with `0xff`. Any other pool n is *compact*: it has the factor n
//! and the IDs that start with `0xff` and n, so a doubling does not divide it.
//!
//! A range that listed its buckets instead would change the layout for every bucket, and would have
//! to merge partitions with different purge watermarks.
//!
//! # Invariants
//!
//! 1. A shard that has ranges of its own belongs to no shared range.
//! 2. All rows of a shared range have the replication factor of its pool, because the range starts
//!    on the replicas of those rows. A new bucket gets an ID in a pool with its factor. Any other
//!    bucket gets its own ranges first.

use std::ops::Range;

use bytes::Bytes;

use super::layout::Layout;
use super::preference::LIST_LENGTH_MAX;
use super::splits::{RANGES_MAX, SplitShard, Splits};
use super::token::{Partition, PartitionCount};

/// The replication factor of the general pool.
const GENERAL_FACTOR: u8 = 3;
/// The first byte of the bucket IDs that are not in the general pool.
const COMPACT_PREFIX: u8 = 0xff;
/// The start of the routing key under which a shared range is stored.
const KEY_PREFIX: &[u8] = b"\xffshared|";

/// Returns the first two bytes of a routing key.
pub(super) fn leading_bits(routing: &[u8]) -> u16 {
    let byte = |index: usize| routing.get(index).copied().unwrap_or(0);
    u16::from_be_bytes([byte(0), byte(1)])
}

/// An interval of bucket IDs whose shared ranges are created and widened together.
///
/// Apart from the general pool, each replication factor `n` has a *compact* pool, whose IDs start
/// with `0xff` and `n`. No doubling divides a compact pool, so it needs one range for each home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedPool(u8);

impl SharedPool {
    /// The pool of all IDs that do not start with `0xff`, which has the replication factor 3.
    pub const GENERAL: Self = Self(0);

    /// Iterates over all pools in the order of their IDs.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..=LIST_LENGTH_MAX as u8).map(Self)
    }

    /// Returns the pool of a bucket ID or a routing key, if it is in one.
    #[must_use]
    pub fn of(routing: &[u8]) -> Option<Self> {
        match leading_bits(routing).to_be_bytes() {
            [COMPACT_PREFIX, n] => {
                (1..=LIST_LENGTH_MAX).contains(&usize::from(n)).then_some(Self(n))
            }
            _ => Some(Self::GENERAL),
        }
    }

    /// Returns the pool for a new bucket with replication factor `n`. The general pool is preferred,
    /// because its shards spread over all parts of a doubled ring.
    #[must_use]
    pub fn for_new_bucket(layout: Option<&Layout>, n: u8) -> Self {
        match n == GENERAL_FACTOR && !layout.is_some_and(Layout::needs_compact_pool) {
            true => Self::GENERAL,
            false => Self(n),
        }
    }

    /// Turns random bytes into a bucket ID in this pool.
    #[must_use]
    pub fn bucket_id(self, mut random: [u8; 16]) -> [u8; 16] {
        match self {
            Self::GENERAL => random[0] %= COMPACT_PREFIX,
            Self(n) => random[..2].copy_from_slice(&[COMPACT_PREFIX, n]),
        }
        random
    }

    /// Returns the replication factor of the rows in the pool's shared ranges.
    #[must_use]
    pub const fn factor(self) -> u8 {
        match self {
            Self::GENERAL => GENERAL_FACTOR,
            Self(n) => n,
        }
    }

    /// Returns the first two bytes of the pool's IDs.
    pub(super) const fn bits(self) -> Range<u16> {
        let compact = u16::from_be_bytes([COMPACT_PREFIX, self.0]);
        match self {
            Self::GENERAL => 0..compact,
            Self(_) => compact..compact.saturating_add(1),
        }
    }
}

/// The routing keys of one home whose first two bytes are in `start..end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SharedInterval {
    pool: SharedPool,
    pub(super) home: Partition,
    pub(super) start: u16,
    pub(super) end: u16,
}

impl SharedInterval {
    /// Returns the part of a ring partition that belongs to `pool`, if there is one.
    pub(crate) fn of_ring(splits: &Splits, ring: Partition, pool: SharedPool) -> Option<Self> {
        let ((start, end), bits) = (splits.ring_bounds(ring), pool.bits());
        let start = leading_bits(&start).max(bits.start);
        let end = end.map_or(bits.end, |end| leading_bits(&end).min(bits.end));
        (start < end).then_some(Self { pool, home: ring.home(), start, end })
    }

    /// Returns the interval of a shared range, or `None` for an ordinary shard.
    pub(super) fn of_shard(shard: &SplitShard) -> Option<Self> {
        let (pool, fields) = shard.routing.strip_prefix(KEY_PREFIX)?.split_first()?;
        let ([home, start, end], []) = fields.as_chunks::<2>() else {
            return None;
        };
        let [home, start, end] = [*home, *start, *end].map(u16::from_be_bytes);
        Some(Self { pool: SharedPool(*pool), home: Partition(home.into()), start, end })
    }

    /// Returns the routing key under which the shared range is stored.
    pub(crate) fn key(self) -> Bytes {
        Bytes::copy_from_slice(&self.key_bytes())
    }

    /// Returns the bytes of [`Self::key`], which sort like the intervals.
    fn key_bytes(self) -> [u8; KEY_PREFIX.len() + 7] {
        let fields = [self.home.0 as u16, self.start, self.end].map(u16::to_be_bytes);
        let mut key = [self.pool.0; KEY_PREFIX.len() + 7];
        key[..KEY_PREFIX.len()].copy_from_slice(KEY_PREFIX);
        key[KEY_PREFIX.len() + 1..].copy_from_slice(fields.as_flattened());
        key
    }
}

impl Splits {
    /// Returns the split shards whose routing keys start with `prefix`, such as a bucket ID.
    #[must_use]
    pub fn shards_with_prefix(&self, prefix: &[u8]) -> &[SplitShard] {
        let later =
            &self.shards[self.shards.partition_point(|shard| shard.routing[..] < *prefix)..];
        &later[..later.partition_point(|shard| shard.routing.starts_with(prefix))]
    }

    /// Returns the entries of all shared ranges.
    #[must_use]
    pub fn shared(&self) -> &[SplitShard] {
        self.shards_with_prefix(KEY_PREFIX)
    }

    /// Returns the entries of the shared ranges of one pool.
    #[must_use]
    pub fn shared_in(&self, pool: SharedPool) -> &[SplitShard] {
        let mut prefix = [pool.0; KEY_PREFIX.len() + 1];
        prefix[..KEY_PREFIX.len()].copy_from_slice(KEY_PREFIX);
        self.shards_with_prefix(&prefix)
    }

    /// Returns whether a shared range stores the part of a ring partition that belongs to `pool`.
    pub(super) fn is_shared(&self, ring: Partition, pool: SharedPool) -> bool {
        let interval = SharedInterval::of_ring(self, ring, pool);
        interval.is_some_and(|it| self.shared_at(it.home, it.start).is_some())
    }

    /// Returns the shared range that covers the routing keys of `home` with these leading bits.
    pub(super) fn shared_at(&self, home: Partition, bits: u16) -> Option<&SplitShard> {
        let pool = SharedPool::of(&bits.to_be_bytes())?;
        let last = SharedInterval { pool, home, start: bits, end: u16::MAX }.key_bytes();
        let after = self.shards.partition_point(|shard| shard.routing[..] <= last[..]);
        let covers = |it: SharedInterval| (it.pool, it.home) == (pool, home) && bits < it.end;
        let shard = self.shards[..after].last();
        shard.filter(|shard| SharedInterval::of_shard(shard).is_some_and(covers))
    }
}

impl Layout {
    /// Returns the ranges that store an index shard, which are its own or a shared one. Returns
    /// `None` if the shard is in its ring partition.
    #[must_use]
    pub fn ranges_of_shard(&self, routing: &[u8]) -> Option<&SplitShard> {
        let splits = self.splits();
        splits.shard(routing).or_else(|| {
            // Most clusters have no shared range, which would sort near the end, and need not hash the key.
            splits.shards.last().filter(|it| it.routing[..] > *KEY_PREFIX)?;
            splits.shared_at(self.home_of(routing), leading_bits(routing))
        })
    }

    /// Returns the partition that stores an index shard unless the shard has its own ranges.
    pub(crate) fn partition_without_ranges(&self, routing: &[u8]) -> Partition {
        let ring = self.partition_of(routing);
        let shared = self.splits().shared_at(ring.home(), leading_bits(routing));
        shared.and_then(|shared| shared.ranges.first()).map_or(ring, |range| range.partition)
    }

    /// Iterates over the ring partitions that can have a shared range for `pool` but have none.
    pub fn unshared_partitions(&self, pool: SharedPool) -> impl Iterator<Item = Partition> + '_ {
        self.ring_partitions().filter(move |ring| {
            let interval = SharedInterval::of_ring(self.splits(), *ring, pool);
            interval.is_some_and(|it| self.splits().shared_at(it.home, it.start).is_none())
        })
    }

    /// Iterates over the pools that have all their shared ranges.
    pub fn complete_pools(&self) -> impl Iterator<Item = SharedPool> + '_ {
        SharedPool::all().filter(|pool| {
            !self.splits().shared_in(*pool).is_empty()
                && self.unshared_partitions(*pool).next().is_none()
        })
    }

    /// Returns whether the cluster widens buckets, and its ring has doubled so often that only a
    /// compact pool can still be shared. With few homes, that pool would crowd onto few nodes.
    fn needs_compact_pool(&self) -> bool {
        let (splits, limit) = (self.splits(), RANGES_MAX as u32);
        self.ring_size().get() >= limit
            && (PartitionCount::DEFAULT.get()..limit).contains(&self.partitions().get())
            && splits.shared_in(SharedPool::GENERAL).is_empty()
            && splits.shards.iter().any(|shard| shard.wanted_replicas > GENERAL_FACTOR)
    }
}
