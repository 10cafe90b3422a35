//! Extension points for higher layers. A guard can reject a write, and a write hook can add to its
//! batch.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::causality::{HybridTime, Stamp};
use quorate_base::ring::{Epoch, Partition};
use quorate_base::types::NodeId;
use quorate_store::{Batch, Family};

use super::error::ReplicationError;
use super::mode::ReplicationMode;
use super::row_key::RowKey;
use super::table::TableId;

/// The reason that a record is sent to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WritePurpose {
    /// A client write on the quorum path.
    Client {
        /// The start time of the request, on the gateway's HLC.
        begun: HybridTime,
    },
    /// A client write on the Paxos path.
    Round {
        /// The start time of the request.
        begun: HybridTime,
    },
    /// A client write that this node stores on behalf of an unreachable replica (Dynamo §4.6).
    Hinted {
        /// The replica that the write is intended for.
        owner: NodeId,
        /// The start time of the request.
        begun: HybridTime,
    },
    /// An earlier write that arrives through read repair or hinted handoff.
    Repair,
    /// An earlier write that arrives from another replica through anti-entropy.
    Exchange {
        /// The sender's purge watermark. Any older record that the sender still holds has survived
        /// its purge.
        floor: HybridTime,
    },
}

impl WritePurpose {
    /// Returns the start time of the request if this is a client write.
    #[must_use]
    pub const fn begun(self) -> Option<HybridTime> {
        match self {
            Self::Client { begun } | Self::Round { begun } | Self::Hinted { begun, .. } => {
                Some(begun)
            }
            Self::Repair | Self::Exchange { .. } => None,
        }
    }
}

/// A record to be written to a replica.
#[derive(Clone, Copy, Debug)]
pub struct RowWrite<'a> {
    /// The key of the row.
    pub row: &'a RowKey,
    /// The partition of the row.
    pub partition: Partition,
    /// The replication factor.
    pub n: u8,
    /// The reason for the write.
    pub purpose: WritePurpose,
    /// The encoded record.
    pub record: &'a Bytes,
    /// The inline bytes stored with the record.
    pub inline: &'a Bytes,
    /// The partition epoch that the sender used, if the write is valid only for that replica set.
    pub epoch: Option<Epoch>,
}

/// A change to a row, computed under the row lock. All records are encoded.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The key of the row.
    pub row: &'a RowKey,
    /// The partition of the row.
    pub partition: Partition,
    /// The replication factor.
    pub n: u8,
    /// The record stored before the change.
    pub before: Option<&'a [u8]>,
    /// The incoming record.
    pub incoming: &'a [u8],
    /// The record stored after the change.
    pub after: &'a [u8],
}

/// Whether the data that a row refers to is stored on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataPresence {
    /// All of the data is present, or the row has none.
    All,
    /// Some of the data is missing.
    Missing,
}

/// A write hook, which adds to the batch of every change to a table's rows.
pub trait WriteHook: Send + Sync {
    /// Adds the writes that belong to `change` to `batch`. They become durable atomically with the
    /// change.
    ///
    /// # Errors
    /// An error rejects the change, and nothing is written.
    fn accompany(
        &self,
        change: &Change<'_>,
        batch: &mut Batch,
    ) -> Result<DataPresence, ReplicationError>;

    /// Returns the local rows that [`WriteHook::accompany`] reads for the record `incoming`, or for a
    /// refresh if there is none. They are loaded into the cache before the row is locked.
    fn rows_to_prefetch(
        &self,
        _row: &RowKey,
        _stored_key: &Bytes,
        _incoming: Option<&[u8]>,
    ) -> Vec<(Family, Bytes)> {
        Vec::new()
    }

    /// Adds the writes that belong to the removal of a row that held `record`, such as a delivered
    /// hinted row or a purged tombstone.
    fn discard(&self, _row: &RowKey, _record: &[u8], _batch: &mut Batch) {}

    /// Returns whether an indexed scan of `table` returns a row with this record.
    fn is_indexed(&self, _table: TableId, _record: &[u8]) -> bool {
        true
    }

    /// Returns the prefix under which the node-local family lists the routing and sort keys of all
    /// those rows, or `None` while that index is incomplete.
    fn index_prefix(&self, _table: TableId) -> Option<&'static [u8]> {
        None
    }
}

/// The description of an incoming write that a [`Guard`] checks.
#[derive(Clone, Copy, Debug)]
pub struct IncomingWrite<'a> {
    /// The key of the row.
    pub row: &'a RowKey,
    /// The partition of the row.
    pub partition: Partition,
    /// The reason for the write.
    pub purpose: WritePurpose,
    /// The HLC timestamp of the write. It is `None` if this node is about to assign a version above
    /// the stored one.
    pub stamp: Option<Stamp>,
    /// The bucket epoch at the time of the write, if the row belongs to a bucket.
    pub bucket_epoch: Option<u64>,
    /// The size of the record and its inline bytes, in bytes.
    pub bytes: u64,
    /// Whether this node already stores a record or tombstone for the row.
    pub held: bool,
    /// Whether a Paxos round is rewriting an existing value.
    pub is_rewritten: bool,
    /// Whether the write carries client data, as opposed to only changing the state of a key.
    pub brings_bytes: bool,
}

/// A guard's decision on an incoming record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Merge the record.
    Take,
    /// Merge the record, but drop siblings that are timestamped at or below this time and are
    /// absent from the local row. Those siblings were superseded and have since been purged.
    TakeAbove(HybridTime),
    /// Acknowledge the record without storing it, because it was superseded and has since been
    /// purged.
    Outlived,
}

/// A check that can reject a record before it is merged. It runs under the row lock.
pub trait Guard: Send + Sync {
    /// Checks one incoming record.
    ///
    /// # Errors
    /// An error rejects the record, and nothing is written.
    fn judge(&self, incoming: &IncomingWrite<'_>) -> Result<Verdict, ReplicationError>;

    /// Returns the replication mode of the rows under a routing key, as far as this guard knows.
    fn regime(&self, _table: TableId, _routing: &[u8]) -> ReplicationMode {
        ReplicationMode::Unknown
    }
}
