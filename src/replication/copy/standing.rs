//! The status of each local partition: whether it counts toward quorums, whether this node may vote
//! on it, and its fence and purge watermark. Code that reads or changes the local replica checks
//! the status here.
//!
//! Each part is stored and updated by its own type: [`Rebuilt`], [`Electorates`] and [`Floors`].

use std::sync::Arc;

use crate::causality::HybridTime;
use crate::consensus::{PartitionVoteState, VoteMemory};
use crate::env::mutation::{Mutation, is_planted};
use crate::membership::{Folder, LayoutHolder};
use crate::ring::{Epoch, Partition};
use crate::store::Rows;

use super::companion::{Guard, Incoming, Verdict};
use super::error::ReplicationError;
use super::floors::Floors;
use super::message::ReplicaStanding;
use super::rebuilt::Rebuilt;
use super::site::Site;
use super::table::TableId;
use super::tenures::{EVERYBODY, Tenures};
use super::votes::electorates::Electorates;

/// The status of this node's replica of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnStanding {
    /// Whether the replica counts toward quorums and verification.
    pub counts: ReplicaStanding,
    /// The context for Paxos votes: the voter configuration, whether past votes are intact, the
    /// fence and the purge watermark.
    pub ground: PartitionVoteState,
}

/// The status of all local partitions.
pub struct OwnStandings {
    /// The fences and purge watermarks.
    pub floors: Floors,
    /// The voter configuration in which this node votes.
    pub electorates: Electorates,
    /// The rebuild progress after a loss of the data directory.
    pub rebuilt: Rebuilt,
    /// The replica assignments for which this node has caught up.
    pub tenures: Tenures,
}

impl OwnStandings {
    /// Loads the stored status. A node that starts on a wiped data directory counts toward no
    /// quorum, cannot vote, and rejects requests that started before it rejoined.
    ///
    /// # Errors
    /// Returns an error if the status cannot be read or stored.
    pub async fn open(
        rows: &Rows,
        site: &Arc<Site>,
        folder: Folder,
        layout: &Arc<LayoutHolder>,
    ) -> Result<Arc<Self>, ReplicationError> {
        let tenures = Tenures::open(rows.clone(), site.node, Arc::clone(layout))?;
        let floors = Floors::open(rows.clone(), Arc::clone(site))?;
        let rebuilt = Rebuilt::open(rows.clone(), folder)?;
        let memory = match folder {
            Folder::Whole => VoteMemory::Whole,
            Folder::Rebuilding => {
                floors.begin_anew().await?;
                VoteMemory::Lost
            }
        };
        let electorates = Electorates::open(rows.clone(), memory).await?;
        // The check for a rolled-back data directory is unnecessary on a first start, which has no
        // votes to forget, and on a wiped node, which cannot vote.
        if site.boot > 1 && folder == Folder::Whole {
            electorates.doubt();
        }
        Ok(Arc::new(Self { floors, electorates, rebuilt, tenures }))
    }

    /// Returns the status of the local replica of a partition.
    #[must_use]
    pub fn of(&self, partition: Partition) -> OwnStanding {
        let is_joining =
            self.tenures.joining(partition).is_some() && !is_planted(Mutation::NewcomerCounts);
        let is_whole = self.rebuilt.has(partition) && !is_joining;
        let counts = match is_whole || is_planted(Mutation::CountRebuilding) {
            true => ReplicaStanding::Counted,
            false => ReplicaStanding::Rebuilding,
        };
        let (electorate, memory) = self.electorates.vote();
        let memory = if is_joining { VoteMemory::Lost } else { memory };
        let floor = self.floors.of(partition);
        let ground =
            PartitionVoteState { electorate, memory, fence: floor.fence, purged: floor.purged };
        OwnStanding { counts, ground }
    }

    /// Returns the context for Paxos votes on rows of `table` in a partition.
    pub(super) fn ground(&self, table: TableId, partition: Partition) -> PartitionVoteState {
        let home = if table.is_full_copy() { EVERYBODY } else { partition };
        let ground = self.of(home).ground;
        match table.is_full_copy() {
            // Fully replicated tables are never purged, so no fence or watermark applies.
            true => PartitionVoteState { fence: HybridTime(0), purged: HybridTime(0), ..ground },
            false => ground,
        }
    }
}

impl OwnStandings {
    /// Rejects a request that was sent in a different partition epoch. The caller must hold the row
    /// lock, so that a joining replica receives every write admitted in the previous epoch.
    pub(super) fn check_epoch(
        &self,
        table: TableId,
        partition: Partition,
        asked: Option<Epoch>,
    ) -> Result<(), ReplicationError> {
        let home = if table.is_full_copy() { EVERYBODY } else { partition };
        let is_served = asked.is_none_or(|asked| self.tenures.serves(home, asked));
        if is_served { Ok(()) } else { Err(ReplicationError::Moved) }
    }
}

impl Guard for OwnStandings {
    fn judge(&self, incoming: &Incoming<'_>) -> Result<Verdict, ReplicationError> {
        self.floors.judge(incoming)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{OwnStanding, OwnStandings};
    use crate::causality::HybridTime;
    use crate::consensus::{PartitionVoteState, VoteMemory, VoterConfigNumber};
    use crate::env::{Clock, OsClock, OsEntropy, TokioTasks};
    use crate::membership::{Folder, LayoutHolder};
    use crate::replication::copy::message::ReplicaStanding;
    use crate::replication::copy::site::Site;
    use crate::replication::copy::table::TableId;
    use crate::ring::Partition;
    use crate::store::{Batch, CommitLimits, Family, MetaOptions, RocksMeta, Rows};
    use crate::types::NodeId;

    fn rows_of(folder: &tempfile::TempDir) -> (Rows, Arc<Site>) {
        let meta = RocksMeta::open(folder.path(), MetaOptions::default()).unwrap();
        let tasks = Arc::new(TokioTasks::current());
        let rows = Rows::start(Arc::new(meta), tasks.clone(), CommitLimits::default());
        let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
        let seams = (clock, Arc::new(OsEntropy::new()) as _, tasks as _);
        (rows, Site::new(NodeId::from_bytes([1; 16]), 1, HybridTime::default(), seams))
    }

    fn layout(rows: &Rows) -> Arc<LayoutHolder> {
        LayoutHolder::open(Arc::clone(rows.meta())).unwrap()
    }

    #[tokio::test]
    async fn a_floor_is_not_about_tables_that_every_member_keeps() {
        let folder = tempfile::tempdir().unwrap();
        let (rows, site) = rows_of(&folder);
        let standings =
            OwnStandings::open(&rows, &site, Folder::Whole, &layout(&rows)).await.unwrap();
        let floor = HybridTime::from_millis(9);

        standings.floors.raise_purged(Partition(0), floor).await.unwrap();

        assert_eq!(standings.ground(TableId::Objects, Partition(0)).purged, floor);
        assert_eq!(standings.ground(TableId::Buckets, Partition(0)).purged, HybridTime(0));
    }

    #[tokio::test]
    async fn an_emptied_node_counts_where_it_was_rebuilt_and_votes_nowhere() {
        let folder = tempfile::tempdir().unwrap();
        let (rows, site) = rows_of(&folder);
        let standings =
            OwnStandings::open(&rows, &site, Folder::Rebuilding, &layout(&rows)).await.unwrap();
        standings.rebuilt.note(Partition(3)).await.unwrap();
        drop(standings);

        let standings =
            OwnStandings::open(&rows, &site, Folder::Rebuilding, &layout(&rows)).await.unwrap();

        let (back, missing) = (standings.of(Partition(3)), standings.of(Partition(4)));
        assert_eq!(back.counts, ReplicaStanding::Counted);
        assert_eq!(missing.counts, ReplicaStanding::Rebuilding);
        assert_eq!(
            (back.ground.memory, missing.ground.memory),
            (VoteMemory::Lost, VoteMemory::Lost)
        );
    }

    /// Uses rows in the format of release 0.1.
    #[tokio::test]
    async fn what_earlier_releases_stored_is_read_as_it_is() {
        let folder = tempfile::tempdir().unwrap();
        let (rows, site) = rows_of(&folder);
        let mut batch = Batch::new();
        batch.put(
            Family::Local,
            &b"electorate"[..],
            &b"\x01\0\x83\xa1k\x08\xa1v\x07\xa1m\xa4Lost"[..],
        );
        batch.put(Family::Local, &b"rebuilt|\0\0\0\x03"[..], &b""[..]);
        let floor = b"\x01\0\x82\xa1f\xce\0\x09\0\0\xa1p\xce\0\x05\0\0";
        batch.put(Family::Local, &b"floor|\0\0\0\x03"[..], &floor[..]);
        rows.commit(batch).await.unwrap();

        let standings =
            OwnStandings::open(&rows, &site, Folder::Rebuilding, &layout(&rows)).await.unwrap();

        let (fence, purged) = (HybridTime::from_millis(9), HybridTime::from_millis(5));
        let (electorate, memory) = (VoterConfigNumber(7), VoteMemory::Lost);
        let ground = PartitionVoteState { electorate, memory, fence, purged };
        let counts = ReplicaStanding::Counted;
        assert_eq!(standings.of(Partition(3)), OwnStanding { counts, ground });
        assert_eq!(standings.electorates.known(), VoterConfigNumber(8));
    }
}
