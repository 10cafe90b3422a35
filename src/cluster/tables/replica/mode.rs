//! The replication mode of a row, which is either Paxos or last-write-wins. A bucket's consistency
//! level can change, and members learn of the change at different times. Each such change starts a
//! new bucket epoch.
//!
//! # Failure handling
//! - *A last-write-wins write is in flight when its bucket becomes strong.* Replicas that have
//!   promised or accepted a ballot in the new bucket epoch reject the write, because the Paxos
//!   round with that ballot would not see the write.
//! - *A bucket stops being strong while clocks are skewed.* The bucket's new last-write-wins writes
//!   have a later bucket epoch than all of its Paxos rounds (see `catalog`), so these writes win
//!   regardless of their timestamps.
//! - *A value decided by Paxos reaches a replica after the bucket has stopped being strong.* The
//!   value is merged like any other write, because Paxos no longer resolves rows in that bucket.
//! - *A member has not learned that a bucket became strong.* The member treats a value from a later
//!   bucket epoch as a Paxos accept, so it breaks no promise.
//! - *A strong bucket was changed, and one replica holds a write from before the change.* A later
//!   round in the old epoch would find that write and rewrite it as the current value. Replicas
//!   that know of the change therefore reject rounds from earlier epochs, and a read retries in the
//!   new epoch.

use bytes::Bytes;

use quorate_base::env::mutation::has_bug;
use quorate_base::env::probe;
use quorate_store::Family;

use super::error::ReplicationError;
use super::hooks::{RowWrite, WritePurpose};
use super::local::Replica;
use super::row_format::record_in;
use super::row_key::RowKey;
use super::table::{RecordInfo, TableId};
use super::votes::acceptor::votes_key;

/// The protocol that decides the rows under a routing key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationMode {
    /// This node does not know the mode, so Paxos may apply.
    Unknown,
    /// Paxos applies, in this bucket epoch or a later one.
    Rounds(u32),
    /// Last-write-wins has applied since this bucket epoch. A later epoch may exist that this node
    /// has not learned of.
    Stamps(u32),
    /// No protocol applies, because the bucket was deleted.
    Nobody,
}

impl ReplicationMode {
    /// Returns whether a value decided by Paxos in bucket epoch `era` must go through the acceptor.
    /// If not, the value is merged like any other write, because last-write-wins writes ignore
    /// promises.
    #[must_use]
    pub const fn requires_acceptor_for(self, era: u32) -> bool {
        match self {
            Self::Unknown | Self::Rounds(_) => true,
            Self::Stamps(since) => era > since,
            Self::Nobody => false,
        }
    }
}

/// Converts a bucket epoch to the 32-bit form used in ballots and versions.
#[must_use]
pub fn era_of(epoch: u64) -> u32 {
    u32::try_from(epoch).unwrap_or(u32::MAX)
}

/// Returns whether this is a last-write-wins client write to a table that also supports Paxos.
const fn is_last_write_wins(write: &RowWrite<'_>) -> bool {
    write.row.table.has_rounds() && write.purpose.begun().is_some()
}

impl Replica {
    /// Returns the replication mode of the rows under a routing key, as far as this node knows.
    pub(in crate::tables) fn replication_mode(
        &self,
        table: TableId,
        routing: &[u8],
    ) -> ReplicationMode {
        if !table.has_rounds() {
            return ReplicationMode::Stamps(u32::MAX);
        }
        let mut modes = self.guards.iter().map(|guard| guard.regime(table, routing));
        modes.find(|mode| *mode != ReplicationMode::Unknown).unwrap_or(ReplicationMode::Unknown)
    }

    /// Returns whether the bucket of these rows is permanently deleted, so that the rows will never
    /// be read or written again.
    pub(in crate::tables) fn is_bucket_deleted(&self, table: TableId, routing: &[u8]) -> bool {
        let mut guards = self.guards.iter();
        // The routing key of an extent does not identify a bucket.
        table != TableId::Extents
            && guards.any(|guard| guard.regime(table, routing) == ReplicationMode::Nobody)
    }

    /// Returns the current bucket epoch if it is later than `requested`, the epoch of a client's
    /// Paxos round.
    pub(in crate::tables) fn newer_bucket_epoch(
        &self,
        row: &RowKey,
        purpose: WritePurpose,
        requested: u32,
    ) -> Option<u32> {
        if !matches!(purpose, WritePurpose::Round { .. }) || has_bug("ignore-epochs") {
            return None;
        }
        match self.replication_mode(row.table, &row.routing) {
            ReplicationMode::Rounds(era) if era > requested => Some(era),
            _ => None,
        }
    }

    /// Prefetches the acceptor state, so that [`Replica::check_bucket_epoch`] does not read from
    /// disk under the row lock.
    pub(in crate::tables) async fn prefetch_votes(
        &self,
        write: &RowWrite<'_>,
        key: &Bytes,
    ) -> Result<(), ReplicationError> {
        if is_last_write_wins(write) {
            self.rows.fetch(Family::Votes, &votes_key(write.row.table, key)).await?;
        }
        Ok(())
    }

    /// Rejects a last-write-wins client write if this replica has promised or accepted a ballot in
    /// a later bucket epoch. The bucket has then become strong, and a round in progress might not
    /// see the write.
    pub(in crate::tables) fn check_bucket_epoch(
        &self,
        write: &RowWrite<'_>,
        info: &RecordInfo,
        key: &Bytes,
        value: Option<&[u8]>,
    ) -> Result<(), ReplicationError> {
        let Some(epoch) = info.bucket_epoch.filter(|_| is_last_write_wins(write)) else {
            return Ok(());
        };
        let paxos_epoch = self.latest_paxos_epoch(write.row, key, value.map(record_in))?;
        if paxos_epoch <= Some(era_of(epoch)) {
            return Ok(());
        }
        probe::sometimes("a last-write-wins write meets a ballot from a later bucket epoch");
        Err(ReplicationError::StaleBucket)
    }
}
