//! Tracking of partitions whose replicas may have diverged, for example because hints arrived or a
//! replica missed a write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::{Clock, Monotonic};
use quorate_base::ring::Partition;

/// The longest time for which further marks postpone the repair of a partition.
const POSTPONEMENT_MAX: Duration = Duration::from_secs(15);

/// The set of diverged partitions. Request handlers add to it, and this node's anti-entropy drains
/// it.
pub(crate) struct DivergedPartitions {
    clock: Arc<dyn Clock>,
    /// The times at which each partition was first and last marked. The partition count bounds the
    /// size of the map.
    marked_at: Mutex<BTreeMap<Partition, (Monotonic, Monotonic)>>,
}

impl DivergedPartitions {
    /// Creates an empty set.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { clock, marked_at: Mutex::default() })
    }

    /// Marks the replicas of `partition` as possibly diverged.
    pub(crate) fn mark(&self, partition: Partition) {
        let now = self.clock.monotonic();
        self.marked_at.lock().entry(partition).or_insert((now, now)).1 = now;
    }

    /// Removes and returns the partitions that have not been marked for `quiet`. While a backlog is
    /// still arriving, anti-entropy would find only writes that are already in flight. A slow
    /// replica may never stop missing writes, so the wait is limited.
    pub(crate) fn take_quiet(&self, quiet: Duration) -> Vec<Partition> {
        let now = self.clock.monotonic();
        let mut marked_at = self.marked_at.lock();
        let ready: Vec<Partition> = marked_at
            .iter()
            .filter(|(_, (first, last))| {
                now.since(*last) >= quiet || now.since(*first) >= POSTPONEMENT_MAX
            })
            .map(|(partition, _)| *partition)
            .collect();
        for partition in &ready {
            marked_at.remove(partition);
        }
        ready
    }
}
