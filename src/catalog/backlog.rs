//! State that the re-encoding job shares with the rest of the node: which forms of extents were written lately, and
//! how much work is left in each index shard. None of it is stored, because a restarted node counts again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::directory::bucket_of;
use crate::directory::settings::{Amount, StorageClass};
use crate::ring::LayoutVersion;
use crate::types::{BucketId, Code};

use super::encoding_policy::{ExtentForm, Mismatch};
use super::rows::{BodyPlace, LiveObject};

/// Something that a record written to this node refers to. A shard has a few hundred distinct values at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Written {
    /// An extent of an object.
    Extent(StorageClass, ExtentForm),
    /// A manifest, whose extents are unknown until it is read.
    Manifest(StorageClass),
    /// An erasure-coded extent of a part. Only the record of the upload has the class.
    Part(Code),
}

/// The objects of one shard that differ from their class, by their most urgent mismatch.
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

    /// The objects that the job will re-encode.
    pub(super) fn pending(&self) -> Amount {
        self.of(Mismatch::Outdated) + self.of(Mismatch::ZoneUnsafe) + self.of(Mismatch::TooWide)
    }

    /// The number of objects that would not survive the loss of a zone.
    pub(super) fn zone_unsafe(&self) -> u64 {
        (self.of(Mismatch::ZoneUnsafe) + self.of(Mismatch::UnsafeAsConfigured)).objects
    }
}

/// What the job knows about one index shard.
#[derive(Clone, Debug, Default)]
pub(super) struct ShardStatus {
    /// `None` until the shard has been counted under the current policy.
    pub(super) census: Option<Census>,
    /// The plan, by the layout version that began it, for which the shard is known to hold nothing too wide.
    pub(super) cleared_for: Option<LayoutVersion>,
    /// Why its work is postponed or has failed.
    pub(super) wait: Option<String>,
}

/// The shared state of one node.
#[derive(Default)]
pub(super) struct Backlog {
    /// By index shard, since the job last took them.
    pub(super) written: Mutex<BTreeMap<Bytes, BTreeSet<Written>>>,
    /// The shards that this node is responsible for.
    pub(super) shards: Mutex<BTreeMap<Bytes, ShardStatus>>,
    /// What was re-encoded since the node started.
    pub(super) done: Mutex<Amount>,
}

impl Backlog {
    /// Notes an object that was written to `shard`. Small objects, which are never erasure-coded, take no lock.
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

    /// Notes a part that was written to `shard`.
    pub(super) fn note_part(&self, shard: &Bytes, body: &BodyPlace) {
        if let BodyPlace::Extents(extents) = body {
            self.note(shard, extents.iter().filter_map(|extent| extent.code).map(Written::Part));
        }
    }

    fn note(&self, shard: &Bytes, written: impl IntoIterator<Item = Written>) {
        // A copy, because the routing key may be a slice of a large message.
        self.written.lock().entry(Bytes::copy_from_slice(shard)).or_default().extend(written);
    }

    /// The sum over the shards of `bucket`, or over all shards.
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
