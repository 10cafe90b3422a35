//! In-memory state that the re-encoding job shares with the rest of the node: the forms of recently
//! written extents, and the remaining work in each index shard. A restarted node rebuilds it by
//! counting again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::directory::bucket_of;
use crate::directory::settings::{Amount, StorageClass};
use crate::ring::LayoutVersion;
use crate::types::{BucketId, Code};

use super::encoding_policy::{ExtentForm, Mismatch};
use super::rows::{BodyPlace, LiveObject};

/// The form of a body that a locally written record references. A shard has at most a few hundred
/// distinct values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Written {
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
pub(super) struct Census(pub(super) BTreeMap<Mismatch, Amount>);

impl Census {
    pub(super) fn of(&self, mismatch: Mismatch) -> Amount {
        self.0.get(&mismatch).copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, mismatch: Mismatch, amount: Amount) {
        *self.0.entry(mismatch).or_default() += amount;
    }

    pub(super) fn subtract(&mut self, mismatch: Mismatch, done: Amount) {
        let left = self.0.entry(mismatch).or_default();
        left.objects = left.objects.saturating_sub(done.objects);
        left.bytes = left.bytes.saturating_sub(done.bytes);
    }

    /// Returns the amount that the job will re-encode.
    pub(super) fn pending(&self) -> Amount {
        self.of(Mismatch::Outdated) + self.of(Mismatch::ZoneUnsafe) + self.of(Mismatch::TooWide)
    }

    /// Returns the number of objects that would not survive the loss of a zone.
    pub(super) fn zone_unsafe(&self) -> u64 {
        (self.of(Mismatch::ZoneUnsafe) + self.of(Mismatch::UnsafeAsConfigured)).objects
    }
}

/// The re-encoding status of one index shard.
#[derive(Clone, Debug, Default)]
pub(super) struct ShardStatus {
    /// The mismatch counts, or `None` until the shard has been counted under the current policy.
    pub(super) census: Option<Census>,
    /// The plan for which the shard is known to hold no extent that is too wide, identified by its
    /// first layout version.
    pub(super) cleared_for: Option<LayoutVersion>,
    /// The reason why the shard's work is postponed or has failed.
    pub(super) wait: Option<String>,
}

/// The shared re-encoding state of one node.
#[derive(Default)]
pub(super) struct Backlog {
    /// The forms written to each index shard since the job last collected them.
    pub(super) written: Mutex<BTreeMap<Bytes, BTreeSet<Written>>>,
    /// The shards that this node is responsible for.
    pub(super) shards: Mutex<BTreeMap<Bytes, ShardStatus>>,
    /// The amount re-encoded since the node started.
    pub(super) done: Mutex<Amount>,
}

impl Backlog {
    /// Records an object that was written to `shard`. Small objects are never erasure-coded, so
    /// they skip the lock.
    pub(super) fn note_object(&self, shard: &Bytes, object: &LiveObject) {
        match &object.body {
            BodyPlace::Inline { .. } | BodyPlace::Attached(_) => {}
            BodyPlace::Manifest(_) => self.note(shard, [Written::Manifest(object.class)]),
            BodyPlace::Extents(extents) => {
                let forms = extents.iter().map(ExtentForm::of);
                self.note(shard, forms.map(|form| Written::Extent(object.class, form)));
            }
        }
    }

    /// Records a part that was written to `shard`.
    pub(super) fn note_part(&self, shard: &Bytes, body: &BodyPlace) {
        if let BodyPlace::Extents(extents) = body {
            self.note(shard, extents.iter().filter_map(|extent| extent.code).map(Written::Part));
        }
    }

    fn note(&self, shard: &Bytes, written: impl IntoIterator<Item = Written>) {
        // Copy the routing key, because it may be a slice of a large message.
        self.written.lock().entry(Bytes::copy_from_slice(shard)).or_default().extend(written);
    }

    /// Returns the total over the shards of `bucket`, or over all shards if `bucket` is `None`.
    pub(super) fn census(&self, bucket: Option<BucketId>) -> Census {
        let mut sum = Census::default();
        for (shard, status) in self.shards.lock().iter() {
            if bucket.is_none() || bucket_of(shard) == bucket {
                let counted = status.census.iter().flat_map(|census| &census.0);
                counted.for_each(|(mismatch, amount)| sum.add(*mismatch, *amount));
            }
        }
        sum
    }
}
