//! Tracking of registry synchronization, which tells whether this node may have missed a bucket
//! change. The registry stores buckets, credentials and settings on every member.
//!
//! # Failure handling
//! - *A member was down during a bucket change and now acts as both gateway and replica.* If it
//!   skipped the prepare phase, it would store a write locally even though all other replicas
//!   reject it. Repair would later spread that write over their data. Such a member therefore runs
//!   the prepare phase first. Replicas that know of the change reject the `Prepare`, and nothing is
//!   stored.
//! - *A member is partitioned and has not noticed yet, or only the member that made the change
//!   could not reach it.* The member trusts its last synchronization for a limited time
//!   ([`max_registry_staleness`]). A change that has not reached every member waits that long
//!   before it is acknowledged. Any write that the member stored in the meantime is therefore
//!   concurrent with the change and not after it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::Coordinator;
use crate::consensus::tolerated_failures;
use crate::env::Monotonic;
use crate::types::NodeId;

/// The interval between registry synchronizations. Each synchronization is with the next peer in
/// turn.
const SYNC_INTERVAL: Duration = Duration::from_secs(2);

/// Returns how long a member may still consider its registry current after it has missed a bucket
/// change. `replicas` is the bucket's replication factor. A change may fail to reach up to
/// [`tolerated_failures`] members.
#[must_use]
pub fn max_registry_staleness(replicas: usize) -> Duration {
    let turns = u32::try_from(tolerated_failures(replicas)).unwrap_or(u32::MAX).saturating_add(1);
    SYNC_INTERVAL.saturating_mul(turns)
}

/// The peers with which this node has synchronized its registry since it started.
#[derive(Default)]
pub(super) struct RegistrySync {
    /// The start time of the last synchronization with each peer.
    last_synced: Mutex<BTreeMap<NodeId, Monotonic>>,
}

impl RegistrySync {
    fn record(&self, peer: NodeId, started: Monotonic) {
        self.last_synced.lock().insert(peer, started);
    }

    /// Returns whether this node is certain to know every change to a bucket with replication
    /// factor `replicas`. A change may fail to reach up to [`tolerated_failures`] members,
    /// including this node, so this node must have synchronized with that many peers recently.
    pub(super) fn is_current(&self, replicas: usize, now: Monotonic) -> bool {
        let (missed, age_max) = (tolerated_failures(replicas), max_registry_staleness(replicas));
        let last_synced = self.last_synced.lock();
        last_synced.values().filter(|started| now.since(**started) <= age_max).count() >= missed
    }
}

impl Coordinator {
    /// Records that this node's registry includes everything that `peer` held at `started`, the
    /// start of a synchronization.
    pub fn note_compared(&self, peer: NodeId, started: Monotonic) {
        self.paxos_state.registry_sync.record(peer, started);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::RegistrySync;
    use crate::env::Monotonic;
    use crate::types::NodeId;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn registry_is_stale_until_enough_peers_were_synced_recently() {
        let (sync, peer) = (RegistrySync::default(), |name| NodeId::from_bytes([name; 16]));
        assert!(!sync.is_current(3, at(0)));

        sync.record(peer(2), at(10));

        assert!(sync.is_current(3, at(13)));
        assert!(!sync.is_current(3, at(15)), "the node may have been partitioned since");
        // With five replicas, both this node and that peer may have missed the change.
        assert!(!sync.is_current(5, at(13)));
        sync.record(peer(3), at(12));
        assert!(sync.is_current(5, at(13)));
    }

    #[test]
    fn change_that_must_reach_all_replicas_is_never_missed() {
        assert!(RegistrySync::default().is_current(1, at(0)));
        assert!(RegistrySync::default().is_current(2, at(0)));
    }
}
