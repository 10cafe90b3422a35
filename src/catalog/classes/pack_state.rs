//! The settings of packing, and the in-memory state that the packer shares with the rest of the node.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_base::env::Monotonic;
use quorate_base::types::{BucketId, ByteCount};
use quorate_registry::settings::StorageAmount;

/// Settings for packing small objects into erasure-coded extents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackSettings {
    /// Whether the node packs and repacks. Packs are read and freed in either case.
    pub enabled: bool,
    /// The age at which an object is packed. The default is 1 hour.
    pub age: Duration,
    /// The size at which a pack is full. The default is 32 MiB.
    pub size: ByteCount,
    /// The share of live data, in percent, below which a pack is repacked. The default is 85.
    pub repack_below: u32,
    /// The time within which deleted data leaves the disks, however much live data surrounds it.
    /// Zero disables this rule. The default is 30 days.
    pub repack_after: Duration,
}

impl Default for PackSettings {
    fn default() -> Self {
        Self {
            enabled: true,
            age: Duration::from_secs(3600),
            size: ByteCount::mib(32),
            repack_below: 85,
            repack_after: Duration::from_secs(30 * 24 * 3600),
        }
    }
}

/// The packing status of a bucket.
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
    pub fn absorb(&mut self, other: Self) {
        self.packed += other.packed;
        self.pending += other.pending;
        self.wait_reason = self.wait_reason.take().or(other.wait_reason);
    }
}

/// The shared packing state of one node.
#[derive(Default)]
pub struct PackState {
    /// The reason why each bucket waits for this node, or `None` if the node does not pack.
    pub wait_reasons: Mutex<Option<BTreeMap<BucketId, String>>>,
    /// The lock that a task holds while it buffers bodies, so that a node buffers at most one pack.
    pub buffer: tokio::sync::Mutex<()>,
    /// The total time spent on storing copies. The slowest node of each copy determines that time,
    /// or `repair.fetch_rate` does.
    pub storing_time: Mutex<Duration>,
    /// The time of the last lifecycle transition, which can add to the backlog without any client.
    pub last_transition: Mutex<Option<Monotonic>>,
}
