//! The status of each local partition: whether it counts toward quorums, whether this node may vote
//! on it, and its fence and purge watermark. Code that reads or changes the local replica checks
//! the status here.
//!
//! Each part is stored and updated by its own type: [`RebuildTracker`], [`VoterState`] and
//! [`Watermarks`].

use std::sync::Arc;

use quorate_macros::boxed;

use crate::membership::{DataDirectoryState, LayoutHolder};
use quorate_base::causality::HybridTime;
use quorate_base::consensus::{PartitionVoteState, VoteMemory};
use quorate_base::env::mutation::has_bug;
use quorate_base::ring::{Epoch, Partition};
use quorate_store::{KeyRange, Rows};

use super::catch_up::{CatchUpState, METADATA_PARTITION};
use super::error::ReplicationError;
use super::hooks::{Guard, IncomingWrite, Verdict};
use super::inheritance::StaleLeaves;
use super::key_intervals::vote_ranges;
use super::message::QuorumStatus;
use super::node_context::NodeContext;
use super::rebuild::RebuildTracker;
use super::row_key::RowKey;
use super::table::TableId;
use super::votes::voter_state::VoterState;
use super::watermarks::Watermarks;

/// The status of this node's replica of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    /// Whether the replica counts toward quorums and verification.
    pub counts: QuorumStatus,
    /// The context for Paxos votes: the voter configuration, whether past votes are intact, the
    /// fence and the purge watermark.
    pub ground: PartitionVoteState,
}

/// The status of all local partitions.
pub struct LocalStatus {
    /// The fences and purge watermarks.
    pub watermarks: Watermarks,
    /// The voter configuration in which this node votes.
    pub voter_state: VoterState,
    /// The rebuild progress after a loss of the data directory.
    pub rebuilt: RebuildTracker,
    /// The replica assignments for which this node has caught up.
    pub catch_up: CatchUpState,
    pub(in crate::tables) stale_leaves: StaleLeaves,
    layout: Arc<LayoutHolder>,
}

impl LocalStatus {
    /// Loads the stored status. A node that starts on a wiped data directory counts toward no
    /// quorum, cannot vote, and rejects requests that started before it rejoined.
    ///
    /// # Errors
    /// Returns an error if the status cannot be read or stored.
    #[boxed]
    pub async fn open(
        rows: &Rows,
        context: &Arc<NodeContext>,
        directory: DataDirectoryState,
        layout: &Arc<LayoutHolder>,
    ) -> Result<Arc<Self>, ReplicationError> {
        let catch_up = CatchUpState::open(rows.clone(), context.node, Arc::clone(layout))?;
        let watermarks = Watermarks::open(rows.clone(), Arc::clone(context))?;
        let rebuilt = RebuildTracker::open(rows.clone(), directory)?;
        let memory = match directory {
            DataDirectoryState::Whole => VoteMemory::Whole,
            DataDirectoryState::Rebuilding => {
                watermarks.record_rejoin().await?;
                VoteMemory::Lost
            }
        };
        let voter_state = VoterState::open(rows.clone(), memory).await?;
        // Two cases need no check for a rolled-back data directory. A node on its first start has
        // no votes to forget, and a wiped node cannot vote.
        if context.boot > 1 && directory == DataDirectoryState::Whole {
            voter_state.doubt();
        }
        let stale_leaves = StaleLeaves::open(rows.clone())?;
        let (holder, layout) = (layout, Arc::clone(layout));
        let status =
            Arc::new(Self { watermarks, voter_state, rebuilt, catch_up, stale_leaves, layout });
        holder.prepare_with(Arc::<Self>::downgrade(&status));
        Ok(status)
    }

    /// Returns the partition that stores `row` now, given any partition with the same home. A split
    /// may overtake any write, so the caller must hold the row lock. Otherwise the write could be
    /// judged by the wrong watermark or added to the wrong Merkle leaves.
    pub(in crate::tables) fn partition_now(&self, row: &RowKey, near: Partition) -> Partition {
        self.layout.inspect(|layout| row.partition_near(layout, near)).unwrap_or(near)
    }

    /// Returns the keys of a partition's acceptor state, starting at the stored key `from`.
    pub(super) fn vote_ranges(&self, partition: Partition, from: &[u8]) -> Vec<KeyRange> {
        self.layout.inspect(|layout| vote_ranges(layout, partition, from)).unwrap_or_default()
    }

    /// Returns the status of the local replica of a partition.
    #[must_use]
    pub fn of(&self, partition: Partition) -> PartitionStatus {
        let is_joining = self.catch_up.joining(partition).is_some() && !has_bug("newcomer-counts");
        let is_caught_up = self.rebuilt.has(partition) && !is_joining;
        let counts = match is_caught_up || has_bug("count-rebuilding") {
            true => QuorumStatus::Counted,
            false => QuorumStatus::Rebuilding,
        };
        let (electorate, memory) = self.voter_state.vote();
        let memory = if is_joining { VoteMemory::Lost } else { memory };
        let watermark = self.watermarks.of(partition);
        let vote_state = PartitionVoteState {
            electorate,
            memory,
            fence: watermark.fence,
            purged: watermark.purged,
        };
        PartitionStatus { counts, ground: vote_state }
    }

    /// Returns the context for Paxos votes on rows of `table` in a partition.
    pub(super) fn vote_state(&self, table: TableId, partition: Partition) -> PartitionVoteState {
        let scope = if table.is_full_copy() { METADATA_PARTITION } else { partition };
        let vote_state = self.of(scope).ground;
        match table.is_full_copy() {
            // Fully replicated tables are never purged, so no fence or watermark applies.
            true => {
                PartitionVoteState { fence: HybridTime(0), purged: HybridTime(0), ..vote_state }
            }
            false => vote_state,
        }
    }
}

impl LocalStatus {
    /// Rejects a request that was sent in a different partition epoch. The caller must hold the row
    /// lock, so that a joining replica receives every write admitted in the previous epoch.
    pub(super) fn check_epoch(
        &self,
        table: TableId,
        partition: Partition,
        requested: Option<Epoch>,
    ) -> Result<(), ReplicationError> {
        let scope = if table.is_full_copy() { METADATA_PARTITION } else { partition };
        let is_served = requested.is_none_or(|requested| self.catch_up.serves(scope, requested));
        if is_served { Ok(()) } else { Err(ReplicationError::Moved) }
    }
}

impl Guard for LocalStatus {
    fn judge(&self, incoming: &IncomingWrite<'_>) -> Result<Verdict, ReplicationError> {
        self.watermarks.judge(incoming)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{LocalStatus, PartitionStatus};
    use crate::membership::{DataDirectoryState, LayoutHolder};
    use crate::tables::replica::message::QuorumStatus;
    use crate::tables::replica::node_context::NodeContext;
    use crate::tables::replica::table::TableId;
    use quorate_base::causality::HybridTime;
    use quorate_base::consensus::{PartitionVoteState, VoteMemory, VoterConfigNumber};
    use quorate_base::env::{Clock, OsClock, OsEntropy, TokioTasks};
    use quorate_base::ring::Partition;
    use quorate_base::types::NodeId;
    use quorate_store::{Batch, CommitLimits, Family, MetaOptions, RocksMeta, Rows};

    fn rows_of(directory: &tempfile::TempDir) -> (Rows, Arc<NodeContext>) {
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let tasks = Arc::new(TokioTasks::current());
        let rows = Rows::start(Arc::new(meta), tasks.clone(), CommitLimits::default());
        let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
        let environment = (clock, Arc::new(OsEntropy::new()) as _, tasks as _);
        (rows, NodeContext::new(NodeId::from_bytes([1; 16]), 1, HybridTime::default(), environment))
    }

    fn layout(rows: &Rows) -> Arc<LayoutHolder> {
        LayoutHolder::open(Arc::clone(rows.meta())).unwrap()
    }

    #[tokio::test]
    async fn watermark_does_not_apply_to_fully_replicated_tables() {
        let directory = tempfile::tempdir().unwrap();
        let (rows, context) = rows_of(&directory);
        let status = LocalStatus::open(&rows, &context, DataDirectoryState::Whole, &layout(&rows))
            .await
            .unwrap();
        let watermark = HybridTime::from_millis(9);

        status.watermarks.raise_purged(Partition(0), watermark).await.unwrap();

        assert_eq!(status.vote_state(TableId::Objects, Partition(0)).purged, watermark);
        assert_eq!(status.vote_state(TableId::Buckets, Partition(0)).purged, HybridTime(0));
    }

    #[tokio::test]
    async fn wiped_node_counts_for_rebuilt_partitions_but_cannot_vote() {
        let directory = tempfile::tempdir().unwrap();
        let (rows, context) = rows_of(&directory);
        let status =
            LocalStatus::open(&rows, &context, DataDirectoryState::Rebuilding, &layout(&rows))
                .await
                .unwrap();
        status.rebuilt.note(Partition(3)).await.unwrap();
        drop(status);

        let status =
            LocalStatus::open(&rows, &context, DataDirectoryState::Rebuilding, &layout(&rows))
                .await
                .unwrap();

        let (restored, missing) = (status.of(Partition(3)), status.of(Partition(4)));
        assert_eq!(restored.counts, QuorumStatus::Counted);
        assert_eq!(missing.counts, QuorumStatus::Rebuilding);
        assert_eq!(
            (restored.ground.memory, missing.ground.memory),
            (VoteMemory::Lost, VoteMemory::Lost)
        );
    }

    /// Uses rows in the format of release 0.1.
    #[tokio::test]
    async fn status_stored_by_earlier_releases_is_readable() {
        let directory = tempfile::tempdir().unwrap();
        let (rows, context) = rows_of(&directory);
        let mut batch = Batch::new();
        batch.put(
            Family::Local,
            &b"electorate"[..],
            &b"\x01\0\x83\xa1k\x08\xa1v\x07\xa1m\xa4Lost"[..],
        );
        batch.put(Family::Local, &b"rebuilt|\0\0\0\x03"[..], &b""[..]);
        let watermark = b"\x01\0\x82\xa1f\xce\0\x09\0\0\xa1p\xce\0\x05\0\0";
        batch.put(Family::Local, &b"floor|\0\0\0\x03"[..], &watermark[..]);
        rows.commit(batch).await.unwrap();

        let status =
            LocalStatus::open(&rows, &context, DataDirectoryState::Rebuilding, &layout(&rows))
                .await
                .unwrap();

        let (fence, purged) = (HybridTime::from_millis(9), HybridTime::from_millis(5));
        let (electorate, memory) = (VoterConfigNumber(7), VoteMemory::Lost);
        let vote_state = PartitionVoteState { electorate, memory, fence, purged };
        let counts = QuorumStatus::Counted;
        assert_eq!(status.of(Partition(3)), PartitionStatus { counts, ground: vote_state });
        assert_eq!(status.voter_state.known(), VoterConfigNumber(8));
    }
}
