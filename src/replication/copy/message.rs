//! What a replica is asked, and what it answers.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;
use crate::consensus::ElectorateNumber;
use crate::net::ServiceId;
use crate::ring::Epoch;
use crate::types::NodeId;

use super::companion::Purpose;
use super::hint_ledger::HintFigures;
use super::table::{RowKey, TableId};
use super::version::Version;
use super::votes::message::{ElectorateAsk, VoteAnswer, VoteAsk};

/// Requests to a replica.
pub const REPLICA_SERVICE: ServiceId = ServiceId(2);

/// A row, as requests name it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RowName {
    #[serde(rename = "t")]
    pub(crate) table: TableId,
    #[serde(rename = "r")]
    pub(crate) routing: Bytes,
    #[serde(rename = "s")]
    pub(crate) sort: Bytes,
}

impl RowName {
    /// The name of `row`.
    pub(crate) fn of(row: &RowKey) -> Self {
        Self { table: row.table, routing: row.routing.clone(), sort: row.sort.clone() }
    }

    /// The row that it names.
    pub(crate) fn key(self) -> RowKey {
        RowKey { table: self.table, routing: self.routing, sort: self.sort }
    }
}

/// A row that is handed over whole; its inline bytes lie in the attachment, one after the other.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HandedRow {
    #[serde(rename = "k")]
    pub(crate) row: RowName,
    #[serde(rename = "n")]
    pub(crate) n: u8,
    #[serde(rename = "v")]
    pub(crate) record: Bytes,
    #[serde(rename = "i")]
    pub(crate) inline_length: u32,
}

/// How much of a record a read asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Want {
    /// Its digest.
    Digest,
    /// The record.
    Record,
    /// The record and the bytes beside it.
    RecordAndBytes,
}

/// Which rows a scan shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shown {
    /// Those that are there to be seen.
    #[default]
    Ordinary,
    /// Those too that ordinary scans pass by.
    All,
}

/// A request to one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ReplicaRequest {
    /// Merge this record; inline bytes ride as the attachment.
    Write { layout: u64, row: RowName, n: u8, purpose: Purpose, record: Bytes },
    /// Merge these records, which were written before.
    Take { layout: u64, rows: Vec<HandedRow> },
    /// Tell what is held.
    Read { layout: u64, row: RowName, want: Want },
    /// Vote in a round on a row; inline bytes ride as the attachment.
    Vote {
        layout: u64,
        electorate: ElectorateNumber,
        row: RowName,
        n: u8,
        begun: HybridTime,
        ask: VoteAsk,
    },
    /// Take note of electorates.
    Electorate { ask: ElectorateAsk },
    /// Tell how much is kept for owners that were away.
    Kept,
    /// Tell what is held of several ranges.
    Scan { layout: u64, scan: ScanRequest },
    /// Tell what is held, bytes included, though this replica may count for no quorum: the sender's
    /// own bytes rotted.
    Rescue { layout: u64, row: RowName },
}

/// A replica's answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ReplicaReply {
    /// The record is durable, merged with what was there; if what was there is newer, its
    /// version.
    Written { newer: Option<Box<Version>>, standing: ReplicaStanding },
    /// For each of the rows, whether it is durable here; and how long the sender should pause
    /// before it hands over more.
    Taken { durable: Vec<bool>, pause_millis: u32 },
    /// The record, if there is one; inline bytes ride as the attachment.
    Row { record: Option<Bytes> },
    /// The record's digest, if there is a record.
    Digest { digest: Option<serde_bytes::ByteArray<16>> },
    /// Rows; their encoded form rides as the attachment.
    Rows,
    /// The vote; inline bytes ride as the attachment.
    Voted { answer: Box<VoteAnswer> },
    /// The highest number of an electorate that this node knew.
    Electorate { known: ElectorateNumber },
    /// How much is kept for whom.
    Kept { owners: Vec<(NodeId, HintFigures)> },
    /// This replica is being rebuilt: what it holds says nothing yet.
    Rebuilding,
    /// Too much is under way here; nothing was done.
    Busy { reason: String },
    /// This node's clock, or the sender's, is wrong; nothing was done.
    ClockSkew { reason: String },
    /// Another layout is in force here.
    StaleLayout { version: u64 },
    /// The bucket is being deleted or was changed.
    StaleBucket,
    /// No room.
    Full { reason: String },
    /// The row or its bytes are damaged here: use another copy.
    Damaged { reason: String },
    /// Refused before anything was done.
    Refused { reason: String },
}

impl ReplicaReply {
    /// Why this is not what was asked for.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Busy { reason }
            | Self::ClockSkew { reason }
            | Self::Full { reason }
            | Self::Damaged { reason }
            | Self::Refused { reason } => reason.clone(),
            Self::Rebuilding => "it is joining or being rebuilt".to_owned(),
            Self::StaleLayout { version } => {
                format!("it uses layout v{}", Epoch(*version).version().0)
            }
            other => format!("unexpected answer {other:?}"),
        }
    }
}

/// Whether a replica counts for quorums.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaStanding {
    /// It does.
    Counted,
    /// It is being rebuilt: it takes writes and counts for none.
    Rebuilding,
}

/// Ranges of one table to be scanned on one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ScanRequest {
    pub(crate) table: TableId,
    /// The ranges, each within one routing key.
    pub(crate) slices: Vec<SliceRequest>,
    /// Only sort keys that begin so.
    pub(crate) prefix: Bytes,
    /// Groups sort keys that share what comes before this after the prefix.
    pub(crate) delimiter: Option<Bytes>,
    /// Whether rows come whole or as digests.
    pub(crate) want: Want,
    #[serde(default)]
    pub(crate) shown: Shown,
}

/// One range of a scan.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SliceRequest {
    pub(crate) routing: Bytes,
    /// The first sort key of interest.
    pub(crate) from: Bytes,
    /// At most so many rows and prefixes.
    pub(crate) limit: u32,
    /// Whether tombstones are not to count, and those behind `limit` entries are to be told as runs.
    #[serde(default)]
    pub(crate) takes_runs: bool,
}
