//! In-memory state that the re-encoding job shares with the rest of the node: the codes of recently
//! written extents, and the remaining work in each index shard. A restarted node rebuilds this state
//! from the job index.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use parking_lot::Mutex;

use quorate_base::ring::{LayoutVersion, ScanRange};
use quorate_base::types::{BucketId, Code, SortedMap, SortedSet};
use quorate_registry::bucket_of;
use quorate_registry::settings::StorageAmount;

use super::encoding_policy::Mismatch;
use crate::rows::BodyLocation;

/// The counts of one shard's objects that do not match their storage class, grouped by their most
/// urgent mismatch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MismatchCounts(pub SortedMap<Mismatch, StorageAmount>);

impl MismatchCounts {
    /// Returns the amount that has `mismatch`.
    pub fn of(&self, mismatch: Mismatch) -> StorageAmount {
        self.0.get(&mismatch).copied().unwrap_or_default()
    }

    /// Adds an amount to the count of `mismatch`.
    pub fn add(&mut self, mismatch: Mismatch, amount: StorageAmount) {
        *self.0.entry(mismatch).or_default() += amount;
    }

    /// Removes a rewritten amount from the count of `mismatch`.
    pub fn subtract(&mut self, mismatch: Mismatch, done: StorageAmount) {
        let left = self.0.entry(mismatch).or_default();
        left.objects = left.objects.saturating_sub(done.objects);
        left.bytes = left.bytes.saturating_sub(done.bytes);
    }

    /// Returns the amount that the job will re-encode.
    pub fn pending(&self) -> StorageAmount {
        self.of(Mismatch::Outdated)
            + self.of(Mismatch::Underprotected)
            + self.of(Mismatch::ZoneUnsafe)
            + self.of(Mismatch::TooWide)
    }

    /// Returns the number of objects that would not survive the loss of a zone.
    pub fn zone_unsafe(&self) -> u64 {
        (self.of(Mismatch::ZoneUnsafe) + self.of(Mismatch::UnsafeAsConfigured)).objects
    }
}

/// The re-encoding status of one scan range of an index shard.
#[derive(Clone, Debug, Default)]
pub struct ShardStatus {
    /// The mismatch counts, or `None` until the shard has been counted under the current policy.
    pub census: Option<MismatchCounts>,
    /// The first layout version of the plan that this shard no longer blocks. None of the shard's
    /// extents is too wide for that plan.
    pub cleared_for: Option<LayoutVersion>,
    /// The reason why the shard's work is postponed or has failed.
    pub wait_reason: Option<String>,
}

/// The shared re-encoding state of one node.
#[derive(Default)]
pub struct ReencodeBacklog {
    /// The codes written to each index shard since the job last collected them.
    pub written: Mutex<BTreeMap<Bytes, SortedSet<Code>>>,
    /// The scan ranges that this node is responsible for.
    pub shards: Mutex<BTreeMap<ScanRange, ShardStatus>>,
    /// The amount re-encoded since the node started.
    pub done: Mutex<StorageAmount>,
    /// Whether the job index is known to list no manifest as unreadable.
    pub has_no_unreadable: AtomicBool,
}

impl ReencodeBacklog {
    /// Records a body that was written to `shard`, so that a shrinking plan cannot miss its codes.
    pub(crate) fn record_body(&self, shard: &Bytes, body: &BodyLocation) {
        let extents = match body {
            BodyLocation::Inline { .. } | BodyLocation::Attached(_) => return,
            BodyLocation::Packed(packed) => std::slice::from_ref(&packed.pack),
            BodyLocation::Extents(extents) | BodyLocation::Manifest(extents) => &extents[..],
        };
        for code in extents.iter().filter_map(|extent| extent.code) {
            // Copy the routing key, because it may be a slice of a large message.
            self.written.lock().entry(Bytes::copy_from_slice(shard)).or_default().insert(code);
        }
    }

    /// Returns the total over the shards of `bucket`, or over all shards if `bucket` is `None`.
    pub fn census(&self, bucket: Option<BucketId>) -> MismatchCounts {
        let mut sum = MismatchCounts::default();
        for (shard, status) in self.shards.lock().iter() {
            if bucket.is_none() || bucket_of(&shard.routing) == bucket {
                let counted = status.census.iter().flat_map(|census| &census.0);
                counted.for_each(|(mismatch, amount)| sum.add(*mismatch, *amount));
            }
        }
        sum
    }
}
