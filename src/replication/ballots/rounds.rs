//! State shared by all Paxos operations on a node: the ballot generator, a cache of ballots that
//! are ahead of the local clock, and the locks that serialize operations on a row.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::causality::HybridTime;
use crate::consensus::BallotGenerator;
use crate::replication::copy::table::RowKey;
use crate::types::NodeId;

use super::news::News;

/// The number of row lock stripes. Rows that share a stripe wait for each other, which is harmless.
const PLACES: usize = 4_096;

/// The maximum number of rows remembered as having a ballot ahead of the local clock.
const AHEAD_MAX: usize = 4_096;

/// State shared by all Paxos operations on a node.
pub(in crate::replication) struct Rounds {
    pub(super) mint: Mutex<BallotGenerator>,
    /// The highest ballot time seen for each row that is ahead of the local clock. A write with a
    /// lower ballot is rejected, and the acceptor's history may be too short to prove that the
    /// write never took effect.
    ahead: Mutex<BTreeMap<RowKey, HybridTime>>,
    places: Vec<Arc<tokio::sync::Mutex<()>>>,
    /// Tracks whether this node may have missed a bucket change.
    pub(super) news: News,
    /// The nodes that abstained in their last response because they are being rebuilt. Safety does
    /// not depend on this set (see [`Rounds::all_vote`]).
    voteless: Mutex<BTreeSet<NodeId>>,
}

impl Rounds {
    /// Creates the state for incarnation `boot` of a node. The boot count must already be on stable
    /// storage.
    pub(in crate::replication) fn new(node: NodeId, boot: u32) -> Arc<Self> {
        let places = std::iter::repeat_with(Arc::default).take(PLACES).collect();
        let (mint, ahead) = (Mutex::new(BallotGenerator::new(node, boot)), Mutex::default());
        Arc::new(Self { mint, ahead, places, news: News::default(), voteless: Mutex::default() })
    }

    /// Records that a node abstained.
    pub(super) fn note_voteless(&self, node: NodeId) {
        self.voteless.lock().insert(node);
    }

    /// Records that a node voted.
    pub(super) fn note_vote(&self, node: NodeId) {
        self.voteless.lock().remove(&node);
    }

    /// Returns whether all of `owners` voted in their last response. If a replica cannot vote, two
    /// racing blind writes may each reach one of the other replicas first, and no third vote can
    /// determine which write took effect.
    pub(super) fn all_vote(&self, owners: &[NodeId]) -> bool {
        let voteless = self.voteless.lock();
        voteless.is_empty() || !owners.iter().any(|owner| voteless.contains(owner))
    }

    /// Returns the time that the next ballot for a row must exceed, as far as this node knows.
    pub(super) fn latest(&self, row: &RowKey) -> HybridTime {
        self.ahead.lock().get(row).copied().unwrap_or_default()
    }

    /// Records the highest ballot time seen for a row at time `now`.
    pub(super) fn note_latest(&self, row: &RowKey, latest: HybridTime, now: HybridTime) {
        let mut ahead = self.ahead.lock();
        if latest <= now {
            ahead.remove(row);
            return;
        }
        if ahead.len() >= AHEAD_MAX {
            ahead.retain(|_, latest| *latest > now);
        }
        if ahead.len() < AHEAD_MAX {
            ahead.insert(row.clone(), latest);
        }
    }

    /// Returns the lock that serializes operations on a row.
    pub(super) fn place(&self, row: &RowKey) -> Arc<tokio::sync::Mutex<()>> {
        let key = [&row.routing[..], &row.sort[..]].concat();
        // Reading from a slice cannot fail.
        let hash = murmur3::murmur3_32(&mut &key[..], 0).unwrap_or_default();
        let place = usize::try_from(hash).unwrap_or_default() % PLACES;
        self.places.get(place).map(Arc::clone).unwrap_or_default()
    }
}
