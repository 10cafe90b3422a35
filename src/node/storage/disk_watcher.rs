//! The disk watcher, which determines whether this node accepts writes and publishes the result
//! through gossip and metrics.
//!
//! A node accepts writes as long as its metadata disk and at least one data disk are writable.
//! `disks.rs` reports on individual disks.
//!
//! # Failure handling
//! - *A write or fsync failed.* The disk acknowledges no further writes until the node restarts.
//!   The node becomes unready, and `quorate status` on every node shows the reason.
//! - *The disk fills up.* `quorate status` warns when less than 10% is free, and again when client
//!   writes are rejected.
//! - *The file system does not report its free space.* The state then depends only on failed
//!   writes.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use prometheus::IntGauge;

use quorate_admin::admin_api::DiskState;
use quorate_admin::backend::published::{FULL_DIRECTORY, published_disk_state};
use quorate_base::env::metrics::gauge;
use quorate_base::env::{NextStep, PerNode, Step, Worker, log};
use quorate_cluster::membership::{Liveness, PeerState, facts};
use quorate_store::{DiskSpace, StoreError};

use super::full_disk_detector::{FullDiskDetector, Usage};
use crate::start::Node;
use crate::workers::IDLE_REFRESH_INTERVAL;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum length in bytes of a directory path in a gossip value.
const DIRECTORY_BYTES_MAX: usize = 200;

/// A disk is nearly full when its free space is below `total / NEARLY_FULL_DIVISOR`. Garbage
/// collection speeds up at the same threshold.
const NEARLY_FULL_DIVISOR: u64 = 10;

static STOPPED: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_disk_stopped",
        "1 if a write or fsync failed and this node rejects writes until it is restarted, \
         otherwise 0.",
    )
});

/// Classifies the disk. `space_check` is the result of the free-space check that a client write
/// would get.
fn classify(
    stopped: Option<&StoreError>,
    space_check: Result<(), StoreError>,
    space: Option<DiskSpace>,
) -> DiskState {
    match (stopped, space_check, space) {
        (Some(_), ..) => DiskState::Stopped,
        (None, Err(StoreError::Full { .. }), _) => DiskState::Full,
        (None, _, Some(space)) if space.free < space.total / NEARLY_FULL_DIVISOR => {
            DiskState::NearFull
        }
        (None, ..) => DiskState::Ok,
    }
}

impl Node {
    /// Returns the worker that checks the disks periodically and publishes their state.
    pub(crate) fn disk_watcher(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, Option<DiskState>, FullDiskDetector)> =
            |(node, previous, detector)| {
                async move {
                    let node = node.upgrade()?;
                    let state = node.check_disk(detector);
                    if previous.replace(state) != Some(state) {
                        node.membership.gossip().publish(facts::DISK, state.name().to_owned());
                        record_state_change(state);
                    }
                    // Every node needs the number of full nodes. An object's space is reclaimed by
                    // the replicas of its metadata, and the full node may not be one of those
                    // replicas.
                    let is_full = |peer: &PeerState| {
                        peer.liveness == Liveness::Up
                            && published_disk_state(peer) == DiskState::Full
                    };
                    let full_nodes = node.peers().into_iter().filter(is_full).count();
                    let was_urgent = node.blobs.segments().is_reclaim_urgent();
                    node.blobs.segments().set_full_nodes(full_nodes);
                    if was_urgent != (full_nodes > 0) {
                        node.coordinator.context().activity().note();
                    }
                    Some(
                        node.idleness()
                            .rest_for(NextStep::after(CHECK_INTERVAL), IDLE_REFRESH_INTERVAL),
                    )
                }
                .boxed()
            };
        Worker::new(
            "disk",
            NextStep::now(),
            (Arc::downgrade(self), None, FullDiskDetector::default()),
            step,
        )
    }

    /// Returns the directory in which a client write recently failed for lack of space, unless
    /// space has been freed since.
    fn recently_full(&self, detector: &mut FullDiskDetector) -> Option<PathBuf> {
        let segments = self.blobs.segments();
        let DiskSpace { free, total } = segments.space().ok()?;
        let stats = segments.stats();
        let reclaimable = stats.bytes.saturating_sub(stats.live_bytes);
        let usage =
            Usage { occupied: total.saturating_sub(free).saturating_sub(reclaimable), total };
        let now = self.environment().clock.monotonic();
        detector.observe(segments.take_rejection(), usage, now).map(Path::to_owned)
    }

    fn check_disk(&self, detector: &mut FullDiskDetector) -> DiskState {
        let segments = self.blobs.segments();
        segments.refresh_space();
        self.refresh_disk_state();
        self.admin().publish_slow_disks();
        self.admin().publish_offline_disks();
        let space_check = segments.check_room_for_rows(0);
        let space_check = space_check.and_then(|()| segments.check_headroom(0));
        let rejected = self.recently_full(detector);
        let space_check =
            space_check.and(rejected.map_or(Ok(()), |path| Err(StoreError::Full { path })));
        let directory = match &space_check {
            Err(StoreError::Full { path }) => Some(path.display().to_string()),
            _ => None,
        };
        let directory = directory.filter(|it| it.len() <= DIRECTORY_BYTES_MAX);
        self.membership.gossip().publish(FULL_DIRECTORY, directory.unwrap_or_default());
        // Compare the metadata disk with the total of all data disks, and use the fuller of the
        // two.
        let spaces = [segments.metadata_space()].into_iter().chain(segments.space());
        let fullest =
            spaces.min_by_key(|space| space.free.saturating_mul(100) / space.total.max(1));
        classify(self.admin().stopped_disk().as_ref(), space_check, fullest)
    }
}

fn record_state_change(state: DiskState) {
    STOPPED.set(i64::from(state == DiskState::Stopped));
    match state {
        // The code that rejects client writes already logs a full disk.
        DiskState::Ok | DiskState::Full => {}
        DiskState::NearFull => log::warn!("free disk space fell below 10%"),
        DiskState::Stopped => {
            log::error!("disk stopped; this node rejects writes until it is restarted")
        }
    }
}

#[cfg(test)]
mod tests {

    use super::{classify, published_disk_state};
    use quorate_admin::admin_api::DiskState;
    use quorate_base::types::NodeId;
    use quorate_cluster::membership::{Liveness, PeerState};
    use quorate_store::{DiskSpace, StoreError};

    #[test]
    fn failed_disk_is_stopped_regardless_of_free_space() {
        let space = |free| Some(DiskSpace { free, total: 1 << 40 });
        let full = || Err(StoreError::Full { path: "data".into() });

        assert_eq!(
            classify(Some(&StoreError::Stopping), Ok(()), space(1 << 39)),
            DiskState::Stopped
        );
        assert_eq!(classify(Some(&StoreError::Stopping), full(), None), DiskState::Stopped);
        assert_eq!(classify(None, Ok(()), space(1 << 39)), DiskState::Ok);
        assert_eq!(classify(None, Ok(()), space(1 << 36)), DiskState::NearFull);
        assert_eq!(classify(None, full(), space(1 << 20)), DiskState::Full);
        assert_eq!(classify(None, Err(StoreError::Stopping), None), DiskState::Ok);
    }

    #[test]
    fn peer_disk_state_is_read_from_gossip() {
        let peer = |facts| PeerState {
            node: NodeId::from_bytes([1; 16]),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness: Liveness::Up,
            facts,
        };

        for state in DiskState::ALL {
            let facts = <_>::from_iter([("disk".to_owned(), state.name().to_owned())]);
            assert_eq!(published_disk_state(&peer(facts)), state);
            assert_eq!(serde_json::to_value(state).unwrap(), state.name());
        }
        // A peer publishes no state if it runs an older release or has not checked its disk yet.
        assert_eq!(published_disk_state(&peer(<_>::default())), DiskState::Ok);
    }
}
