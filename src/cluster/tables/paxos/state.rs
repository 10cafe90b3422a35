//! State shared by all Paxos operations on a node: the ballot generator, a cache of ballots that
//! are ahead of the local clock, and the locks that serialize operations on a row.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use crate::tables::replica::row_key::RowKey;
use quorate_base::causality::HybridTime;
use quorate_base::consensus::BallotGenerator;
use quorate_base::env::Monotonic;
use quorate_base::types::NodeId;

use super::batch::BatchQueues;
use super::registry_sync::RegistrySync;
use super::turns::TurnState;

/// The number of row lock stripes. Rows that share a stripe wait for each other, which is harmless.
const LOCK_STRIPES: usize = 4_096;

/// The maximum number of rows remembered as having a ballot ahead of the local clock.
const FUTURE_BALLOTS_MAX: usize = 4_096;

/// State shared by all Paxos operations on a node.
pub(in crate::tables) struct PaxosState {
    pub(super) ballot_generator: Mutex<BallotGenerator>,
    /// The highest ballot time seen for each row, if that time is ahead of the local clock. A write
    /// with a lower ballot is rejected, and the acceptor's history may be too short to prove that
    /// the write never took effect.
    future_ballots: Mutex<BTreeMap<RowKey, HybridTime>>,
    row_locks: Vec<Arc<tokio::sync::Mutex<()>>>,
    /// Tracks whether this node may have missed a bucket change.
    pub(super) registry_sync: RegistrySync,
    /// The nodes that abstained in their last response because they are being rebuilt. Safety does
    /// not depend on this set (see [`PaxosState::can_all_vote`]).
    abstainers: RwLock<BTreeSet<NodeId>>,
    /// The time until which this node makes no offers.
    pub(super) offers_resume: RwLock<Option<Monotonic>>,
    pub(super) turns: TurnState,
    pub(super) batches: BatchQueues,
}

impl PaxosState {
    /// Creates the state for incarnation `boot` of a node. The boot count must already be on stable
    /// storage.
    pub(in crate::tables) fn new(node: NodeId, boot: u32) -> Arc<Self> {
        let row_locks = std::iter::repeat_with(Arc::default).take(LOCK_STRIPES).collect();
        let (ballot_generator, future_ballots) =
            (Mutex::new(BallotGenerator::new(node, boot)), Mutex::default());
        Arc::new(Self {
            ballot_generator,
            future_ballots,
            row_locks,
            registry_sync: RegistrySync::default(),
            abstainers: RwLock::default(),
            offers_resume: RwLock::default(),
            turns: TurnState::default(),
            batches: BatchQueues::default(),
        })
    }

    /// Records that a node abstained.
    pub(super) fn record_abstention(&self, node: NodeId) {
        self.abstainers.write().insert(node);
    }

    /// Records that a node voted.
    pub(super) fn record_vote(&self, node: NodeId) {
        if !self.can_all_vote(&[node]) {
            self.abstainers.write().remove(&node);
        }
    }

    /// Returns whether all of `replicas` voted in their last response. This matters for blind
    /// writes, which skip the prepare phase. If one replica cannot vote, two racing blind writes
    /// may each reach a different voting replica first. No third vote can then determine which
    /// write took effect.
    pub(super) fn can_all_vote(&self, replicas: &[NodeId]) -> bool {
        let abstainers = self.abstainers.read();
        abstainers.is_empty() || !replicas.iter().any(|replica| abstainers.contains(replica))
    }

    /// Returns the time that the next ballot for a row must exceed, as far as this node knows.
    pub(super) fn latest(&self, row: &RowKey) -> HybridTime {
        self.future_ballots.lock().get(row).copied().unwrap_or_default()
    }

    /// Records the highest ballot time seen for a row at time `now`.
    pub(super) fn record_latest(&self, row: &RowKey, latest: HybridTime, now: HybridTime) {
        let mut future_ballots = self.future_ballots.lock();
        if latest <= now {
            future_ballots.remove(row);
            return;
        }
        if future_ballots.len() >= FUTURE_BALLOTS_MAX {
            future_ballots.retain(|_, latest| *latest > now);
        }
        if future_ballots.len() < FUTURE_BALLOTS_MAX {
            future_ballots.insert(row.clone(), latest);
        }
    }

    /// Returns the lock that serializes operations on a row.
    pub(super) fn row_lock(&self, row: &RowKey) -> Arc<tokio::sync::Mutex<()>> {
        // Reading from a slice cannot fail.
        let hash_of =
            |mut part: &[u8], seed| murmur3::murmur3_32(&mut part, seed).unwrap_or_default();
        let hash = hash_of(&row.sort, hash_of(&row.routing, 0));
        let stripe = usize::try_from(hash).unwrap_or_default() % LOCK_STRIPES;
        self.row_locks.get(stripe).map(Arc::clone).unwrap_or_default()
    }
}
