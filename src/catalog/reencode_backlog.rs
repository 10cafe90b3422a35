//! In-memory state that the re-encoding job shares with the rest of the node: the forms of recently
//! written extents, and the remaining work in each index shard. A *form* is either replication or a
//! specific erasure code. A restarted node rebuilds this state by counting again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use quorate_base::ring::{LayoutVersion, ShardSegment};
use quorate_base::types::{BucketId, ByteCount, Code, Medium};
use quorate_registry::bucket_of;
use quorate_registry::settings::{StorageAmount, StorageClass};

use super::encoding_policy::{ExtentForm, Mismatch};
use super::rows::{BodyLocation, StoredObject};

/// The form of a body that a locally written record references. A shard has at most a few hundred
/// distinct values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WrittenForm {
    /// An extent of an object.
    Extent(StorageClass, ExtentForm),
    /// A manifest, whose extents are unknown until it is read.
    Manifest(StorageClass),
    /// An erasure-coded extent of a part. Its storage class is stored only in the upload's record.
    Part(Code),
}

/// The counts of one shard's objects that do not match their storage class, grouped by their most
/// urgent mismatch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MismatchCounts(pub(super) BTreeMap<Mismatch, StorageAmount>);

impl MismatchCounts {
    pub(super) fn of(&self, mismatch: Mismatch) -> StorageAmount {
        self.0.get(&mismatch).copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, mismatch: Mismatch, amount: StorageAmount) {
        *self.0.entry(mismatch).or_default() += amount;
    }

    pub(super) fn subtract(&mut self, mismatch: Mismatch, done: StorageAmount) {
        let left = self.0.entry(mismatch).or_default();
        left.objects = left.objects.saturating_sub(done.objects);
        left.bytes = left.bytes.saturating_sub(done.bytes);
    }

    /// Returns the amount that the job will re-encode.
    pub(super) fn pending(&self) -> StorageAmount {
        self.of(Mismatch::Outdated) + self.of(Mismatch::ZoneUnsafe) + self.of(Mismatch::TooWide)
    }

    /// Returns the number of objects that would not survive the loss of a zone.
    pub(super) fn zone_unsafe(&self) -> u64 {
        (self.of(Mismatch::ZoneUnsafe) + self.of(Mismatch::UnsafeAsConfigured)).objects
    }
}

/// The re-encoding status of one segment of an index shard.
#[derive(Clone, Debug, Default)]
pub(super) struct ShardStatus {
    /// The mismatch counts, or `None` until the shard has been counted under the current policy.
    pub(super) census: Option<MismatchCounts>,
    /// The first layout version of the plan that this shard no longer blocks. None of the shard's
    /// extents is too wide for that plan.
    pub(super) cleared_for: Option<LayoutVersion>,
    /// The reason why the shard's work is postponed or has failed.
    pub(super) wait_reason: Option<String>,
}

/// The shared re-encoding state of one node.
#[derive(Default)]
pub(super) struct ReencodeBacklog {
    /// The value of `store.attached_max`. It is unset until the catalog exists, because the write
    /// hook is created first.
    pub(super) small_body_max: OnceLock<ByteCount>,
    /// Whether storage classes select media, so that even a small body can differ from its class.
    pub(super) has_media: AtomicBool,
    /// The forms written to each index shard since the job last collected them.
    pub(super) written: Mutex<BTreeMap<Bytes, BTreeSet<WrittenForm>>>,
    /// The segments that this node is responsible for.
    pub(super) shards: Mutex<BTreeMap<ShardSegment, ShardStatus>>,
    /// The amount re-encoded since the node started.
    pub(super) done: Mutex<StorageAmount>,
}

impl ReencodeBacklog {
    /// Records an object that was written to `shard`. Small objects are never erasure-coded, so
    /// they skip the lock unless classes select media.
    pub(super) fn record_object(&self, shard: &Bytes, object: &StoredObject) {
        if self.has_media.load(Ordering::Relaxed)
            && let BodyLocation::Extents(extents) | BodyLocation::Manifest(extents) = &object.body
        {
            let forms = extents.iter().map(|extent| ExtentForm::small(Medium::of(extent.id)));
            self.record(shard, forms.map(|form| WrittenForm::Extent(object.class, form)));
        }
        if self.small_body_max.get().is_some_and(|max| object.has_small_body(*max)) {
            return;
        }
        match &object.body {
            BodyLocation::Inline { .. } | BodyLocation::Attached(_) => {}
            BodyLocation::Manifest(_) => self.record(shard, [WrittenForm::Manifest(object.class)]),
            BodyLocation::Packed(packed) => {
                let form = ExtentForm::of(&packed.pack);
                self.record(shard, [WrittenForm::Extent(object.class, form)]);
            }
            BodyLocation::Extents(extents) => {
                let forms = extents.iter().map(|it| ExtentForm::in_body(it, extents.len()));
                self.record(shard, forms.map(|form| WrittenForm::Extent(object.class, form)));
            }
        }
    }

    /// Records a part that was written to `shard`.
    pub(super) fn record_part(&self, shard: &Bytes, body: &BodyLocation) {
        if let BodyLocation::Extents(extents) = body {
            self.record(
                shard,
                extents.iter().filter_map(|extent| extent.code).map(WrittenForm::Part),
            );
        }
    }

    fn record(&self, shard: &Bytes, written: impl IntoIterator<Item = WrittenForm>) {
        // Copy the routing key, because it may be a slice of a large message.
        self.written.lock().entry(Bytes::copy_from_slice(shard)).or_default().extend(written);
    }

    /// Returns the total over the shards of `bucket`, or over all shards if `bucket` is `None`.
    pub(super) fn census(&self, bucket: Option<BucketId>) -> MismatchCounts {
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
