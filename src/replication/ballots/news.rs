//! Tracking of registry synchronization, which tells whether this node may have missed a bucket
//! change.
//!
//! # Failure handling
//! - *A member was down during a bucket change and now acts as both gateway and replica.* If it
//!   skipped the prepare phase, it would store a write locally even though all other replicas
//!   reject it. Repair would later spread that write over their data. Such a member therefore runs
//!   the prepare phase first. Replicas that know of the change reject the `Prepare`, and nothing is
//!   stored.
//! - *A member is partitioned and has not noticed yet, or only the member that made the change
//!   could not reach it.* The member trusts its last synchronization for a limited time
//!   ([`still_trusting`]). A change that has not reached every member waits that long before it is
//!   acknowledged. Any write that the member stored in the meantime is therefore concurrent with
//!   the change and not after it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::Coordinator;
use crate::consensus::tolerated_failures;
use crate::env::Monotonic;
use crate::types::NodeId;

/// The interval between registry synchronizations. Each synchronization is with the next peer in
/// turn.
const COMPARED_EVERY: Duration = Duration::from_secs(2);

/// Returns the longest time for which a member that missed a bucket change may still consider its
/// registry current. `owners` is the bucket's replication factor. A change may miss as many members
/// as a majority of the replicas can tolerate.
#[must_use]
pub fn still_trusting(owners: usize) -> Duration {
    let turns = u32::try_from(tolerated_failures(owners)).unwrap_or(u32::MAX).saturating_add(1);
    COMPARED_EVERY.saturating_mul(turns)
}

/// The peers with which this node has synchronized its registry since it started.
#[derive(Default)]
pub(super) struct News {
    /// The start time of the last synchronization with each peer.
    compared: Mutex<BTreeMap<NodeId, Monotonic>>,
}

impl News {
    fn note(&self, peer: NodeId, begun: Monotonic) {
        self.compared.lock().insert(peer, begun);
    }

    /// Returns whether this node is certain to know every change to a bucket with replication
    /// factor `owners`. A change may miss a minority of that many members, and this node may be in
    /// that minority.
    pub(super) fn are_known(&self, owners: usize, now: Monotonic) -> bool {
        let (missed, age_max) = (tolerated_failures(owners), still_trusting(owners));
        let compared = self.compared.lock();
        compared.values().filter(|begun| now.since(**begun) <= age_max).count() >= missed
    }
}

impl Coordinator {
    /// Records that this node's registry includes everything that `peer` held at `begun`, the start
    /// of a synchronization.
    pub fn note_compared(&self, peer: NodeId, begun: Monotonic) {
        self.rounds.news.note(peer, begun);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::News;
    use crate::env::Monotonic;
    use crate::types::NodeId;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn who_was_started_or_cut_off_knows_of_no_change_before_it_has_asked_others() {
        let (news, peer) = (News::default(), |name| NodeId::from_bytes([name; 16]));
        assert!(!news.are_known(3, at(0)));

        news.note(peer(2), at(10));

        assert!(news.are_known(3, at(13)));
        assert!(!news.are_known(3, at(15)), "the node may have been partitioned since");
        // With five replicas, both this node and that peer may have missed the change.
        assert!(!news.are_known(5, at(13)));
        news.note(peer(3), at(12));
        assert!(news.are_known(5, at(13)));
    }

    #[test]
    fn a_change_that_must_reach_all_owners_is_never_missed() {
        assert!(News::default().are_known(1, at(0)));
        assert!(News::default().are_known(2, at(0)));
    }
}
