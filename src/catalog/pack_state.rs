//! The settings of packing, and the in-memory state that the packer shares with the rest of the
//! node. A restarted node rebuilds this state by scanning again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_base::types::{BucketId, ByteCount};
use quorate_registry::settings::StorageAmount;

use super::rows::{BodyLocation, StoredObject};

/// Settings for packing small objects into erasure-coded extents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackSettings {
    /// Whether the node packs and repacks. Packs are read and freed in either case.
    pub enabled: bool,
    /// The age at which an object is packed. The default is 1 hour.
    pub age: Duration,
    /// The size at which a pack is full. The default is 32 MiB.
    pub size: ByteCount,
    /// The share of live data, in percent, below which a pack is repacked. The default is 70.
    pub repack_below: u32,
    /// The time after a deletion at which its pack is repacked, however much live data remains.
    /// Zero disables this rule. The default is 30 days.
    pub repack_after: Duration,
}

impl Default for PackSettings {
    fn default() -> Self {
        Self {
            enabled: true,
            age: Duration::from_secs(3600),
            size: ByteCount::mib(32),
            repack_below: 70,
            repack_after: Duration::from_secs(30 * 24 * 3600),
        }
    }
}

/// The packing status of a bucket, as of the last scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackingStatus {
    /// The object versions that are stored in packs.
    pub packed: StorageAmount,
    /// The object versions that qualify for packing but are not packed yet.
    pub pending: StorageAmount,
    /// The reason why packing is postponed or has failed; `null` if nothing prevents it.
    pub wait_reason: Option<String>,
}

impl PackingStatus {
    /// Adds the status of another node or bucket.
    pub(super) fn absorb(&mut self, other: Self) {
        self.packed += other.packed;
        self.pending += other.pending;
        self.wait_reason = self.wait_reason.take().or(other.wait_reason);
    }
}

/// The shared packing state of one node.
#[derive(Default)]
pub(super) struct PackState {
    /// Whether the `STANDARD` class is erasure-coded. While it is not, PUTs of that class skip the
    /// lock of `written`.
    pub(super) is_standard_coded: AtomicBool,
    /// The buckets that received a body which may qualify for packing since the packer last looked.
    pub(super) written: Mutex<BTreeSet<BucketId>>,
    /// The status of the rows that this node is responsible for.
    pub(super) status: Mutex<BTreeMap<BucketId, PackingStatus>>,
    /// The lock that a task holds while it buffers bodies, so that a node buffers at most one pack.
    pub(super) buffer: tokio::sync::Mutex<()>,
}

impl PackState {
    /// Records that `object` was written to `bucket`.
    pub(super) fn record_object(&self, bucket: BucketId, object: &StoredObject) {
        let may_be_coded =
            !object.class.is_standard() || self.is_standard_coded.load(Ordering::Relaxed);
        if may_be_coded && !matches!(object.body, BodyLocation::Inline { .. }) {
            self.written.lock().insert(bucket);
        }
    }

    /// Returns this node's share of a bucket's status.
    pub(super) fn status_of(&self, bucket: BucketId) -> PackingStatus {
        self.status.lock().get(&bucket).cloned().unwrap_or_default()
    }
}
