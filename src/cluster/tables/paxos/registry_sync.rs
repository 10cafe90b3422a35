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
//! - *Many members missed a change, and synchronize only with each other.* Such a change has
//!   reached a majority of the metadata voters. A member therefore also needs a recent
//!   synchronization with enough voters to intersect every majority ([`VOTER_SYNC_AGE_MAX`]).

use std::time::Duration;

use parking_lot::Mutex;

use super::Coordinator;
use quorate_base::consensus::tolerated_failures;
use quorate_base::env::Monotonic;
use quorate_base::types::{NodeId, SortedMap};

/// The interval between registry synchronizations. Each synchronization is with the next peer in
/// turn.
const SYNC_INTERVAL: Duration = Duration::from_secs(2);

/// The time for which a synchronization with a metadata voter counts. A member needs a majority of
/// the voters, and synchronizes with at least a seventh of them in each interval.
pub const VOTER_SYNC_AGE_MAX: Duration = SYNC_INTERVAL.saturating_mul(5);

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
    last_synced: Mutex<SortedMap<NodeId, Monotonic>>,
    /// The metadata voters other than this node, and the number of them that this node needs.
    voters: Mutex<(Vec<NodeId>, usize)>,
}

impl RegistrySync {
    fn record(&self, peer: NodeId, started: Monotonic) {
        self.last_synced.lock().insert(peer, started);
    }

    fn set_voters(&self, voters: &[NodeId], me: NodeId) {
        let others: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != me).collect();
        let needed = tolerated_failures(voters.len()) + usize::from(!voters.contains(&me));
        *self.voters.lock() = (others, needed);
    }

    /// Returns whether this node is certain to know every change to a bucket with replication
    /// factor `replicas`. A change may fail to reach up to [`tolerated_failures`] members,
    /// including this node, so this node must have synchronized with that many peers recently. A
    /// change that misses more members reaches a majority of the metadata voters instead.
    pub(super) fn is_current(&self, replicas: usize, now: Monotonic) -> bool {
        let (missed, age_max) = (tolerated_failures(replicas), max_registry_staleness(replicas));
        let last_synced = self.last_synced.lock();
        let peers = last_synced.values().filter(|started| now.since(**started) <= age_max);
        let (voters, needed) = &*self.voters.lock();
        let voters = voters.iter().filter_map(|voter| last_synced.get(voter));
        let voters = voters.filter(|started| now.since(**started) <= VOTER_SYNC_AGE_MAX);
        let has_voters = voters.count() >= *needed;
        // If no replica may miss a change, no replica stores a write from before that change.
        missed == 0 || (peers.count() >= missed && has_voters)
    }
}

impl Coordinator {
    /// Records that this node's registry includes everything that `peer` held at `started`, the
    /// start of a synchronization.
    pub fn note_compared(&self, peer: NodeId, started: Monotonic) {
        self.paxos_state.registry_sync.record(peer, started);
    }

    /// Sets the metadata voters with which this node must synchronize its registry. The caller must
    /// set them before it records the first synchronization.
    pub fn set_registry_voters(&self, voters: &[NodeId]) {
        self.paxos_state.registry_sync.set_voters(voters, self.context.node);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::RegistrySync;
    use quorate_base::env::Monotonic;
    use quorate_base::types::NodeId;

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
    fn registry_is_stale_until_the_synced_voters_intersect_every_majority() {
        let (sync, peer) = (RegistrySync::default(), |name| NodeId::from_bytes([name; 16]));
        let voters = [1, 2, 3, 4, 5].map(peer);
        sync.set_voters(&voters, peer(9));
        for name in [1, 2, 8] {
            sync.record(peer(name), at(10));
        }
        assert!(!sync.is_current(3, at(11)), "voters 3, 4 and 5 may have a change");

        sync.set_voters(&voters, peer(3));
        assert!(sync.is_current(3, at(11)), "this node is the third voter");

        sync.record(peer(8), at(20));
        assert!(!sync.is_current(3, at(21)));
    }

    #[test]
    fn change_that_must_reach_all_replicas_is_never_missed() {
        assert!(RegistrySync::default().is_current(1, at(0)));
        assert!(RegistrySync::default().is_current(2, at(0)));
    }
}
