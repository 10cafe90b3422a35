//! Wire messages of the replica service.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::consensus::{Ballot, VoterConfigNumber};
use quorate_base::ring::Epoch;
use quorate_base::types::NodeId;
use quorate_network::net::ServiceId;

use super::hint_ledger::HintStats;
use super::hooks::WritePurpose;
use super::row_key::RowKey;
use super::table::TableId;
use super::version::Version;
use super::votes::message::{PaxosRequest, PaxosResponse, VoterConfigRequest};

/// The service ID for requests to a replica.
pub const REPLICA_SERVICE: ServiceId = ServiceId(2);

/// The wire form of a row key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct WireRowKey {
    #[serde(rename = "t")]
    pub(crate) table: TableId,
    #[serde(rename = "r")]
    pub(crate) routing: Bytes,
    #[serde(rename = "s")]
    pub(crate) sort: Bytes,
}

impl WireRowKey {
    /// Converts `row` to its wire form.
    pub(crate) fn of(row: &RowKey) -> Self {
        Self { table: row.table, routing: row.routing.clone(), sort: row.sort.clone() }
    }

    /// Converts the wire form back to a row key.
    pub(crate) fn key(self) -> RowKey {
        RowKey { table: self.table, routing: self.routing, sort: self.sort }
    }
}

/// A complete row in a handoff batch. The inline bytes of all rows are concatenated in the
/// attachment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HandoffRow {
    #[serde(rename = "k")]
    pub(crate) row: WireRowKey,
    #[serde(rename = "n")]
    pub(crate) n: u8,
    #[serde(rename = "v")]
    pub(crate) record: Bytes,
    #[serde(rename = "i")]
    pub(crate) inline_length: u32,
}

/// The amount of data that a read returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadDetail {
    /// Only the digest of the record.
    Digest,
    /// The record.
    Record,
    /// The record and its inline bytes.
    RecordAndBytes,
}

/// The rows that a scan returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanVisibility {
    /// Only visible rows.
    #[default]
    Ordinary,
    /// Visible and hidden rows.
    All,
}

/// A request to one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ReplicaRequest {
    /// Merges a record. The attachment holds the inline bytes.
    Write { layout: u64, row: WireRowKey, n: u8, purpose: WritePurpose, record: Bytes },
    /// Merges a batch of previously written records.
    Take { layout: u64, rows: Vec<HandoffRow> },
    /// Reads a row.
    Read { layout: u64, row: WireRowKey, want: ReadDetail },
    /// Requests a Paxos vote on a row. The attachment holds the inline bytes.
    Vote {
        layout: u64,
        electorate: VoterConfigNumber,
        row: WireRowKey,
        n: u8,
        begun: HybridTime,
        ask: PaxosRequest,
    },
    /// Queries or updates the voter configuration.
    Electorate { ask: VoterConfigRequest },
    /// Requests statistics on the hints stored for other replicas.
    #[serde(rename = "Kept")]
    HintStats,
    /// Scans several ranges.
    Scan { layout: u64, scan: ScanRequest },
    /// Reads a row and its inline bytes, even from a replica that does not count toward quorums.
    /// The sender uses the result to repair its own corrupt copy.
    Rescue { layout: u64, row: WireRowKey },
    /// Replaces corrupt inline bytes with the attachment, if the row holds `record`, which is empty
    /// for a record that embeds its bytes.
    Refill { layout: u64, row: WireRowKey, record: Bytes },
    /// Applies one action to rows of one table.
    Batch { rows: Vec<BatchRow>, action: BatchAction },
    /// Assigns a version to a record without storing it.
    Reserve(Box<ReserveRequest>),
    /// Gives up a reserved version that was sent to no replica.
    Release { row: WireRowKey, ticket: Ticket },
}

/// The random number by which a gateway identifies a reserved version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ticket(pub(crate) u64);

/// The write for which a gateway needs a version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ReserveRequest {
    pub(crate) epoch: u64,
    pub(crate) row: WireRowKey,
    pub(crate) n: u8,
    pub(crate) begun: HybridTime,
    pub(crate) record: Bytes,
    /// A version that the write must supersede.
    pub(crate) above: Option<Version>,
    pub(crate) ticket: Ticket,
}

/// One row of a [`ReplicaRequest::Batch`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BatchRow {
    /// The epoch of the row's partition.
    #[serde(rename = "e")]
    pub(crate) epoch: u64,
    #[serde(rename = "k")]
    pub(crate) row: WireRowKey,
    pub(crate) n: u8,
    /// The record to write, which is empty in a read.
    #[serde(rename = "v")]
    pub(crate) record: Bytes,
}

/// The action of a [`ReplicaRequest::Batch`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum BatchAction {
    /// Reads the records.
    Read,
    /// Treats the sort keys as prefixes, and looks for rows that are not tombstones.
    ProbePrefixes,
    /// Assigns a version to each record, merges it, and returns it.
    AssignVersions { begun: HybridTime },
    /// Merges records that have a version.
    Merge { begun: HybridTime },
}

/// The result of a [`BatchAction`] for one row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum BatchResult {
    Absent,
    /// A row has the prefix, or the merged record is durable.
    Present,
    Record(Bytes),
}

impl BatchResult {
    pub(crate) fn into_record(self) -> Option<Bytes> {
        match self {
            Self::Record(record) => Some(record),
            Self::Absent | Self::Present => None,
        }
    }
}

/// A replica's response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ReplicaReply {
    /// The record was merged and is durable. `newer` is the version of the stored record if that
    /// record is newer.
    Written {
        newer: Option<Box<Version>>,
        #[serde(rename = "standing")]
        quorum_status: QuorumStatus,
        /// Whether the merge added nothing to the record. It is reported only for uploads.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        exact: bool,
    },
    /// Whether each row is now durable, and how long the sender should pause before the next batch.
    Taken { durable: Vec<bool>, pause_millis: u32 },
    /// The record, if it exists. The attachment holds the inline bytes.
    Row { record: Option<Bytes> },
    /// The result for each row of a batch, or `None` if the row failed.
    Batch { results: Vec<Option<BatchResult>> },
    /// The digest of the record, if it exists.
    Digest { digest: Option<serde_bytes::ByteArray<16>> },
    /// Scan results, which are encoded in the attachment.
    Rows,
    /// A Paxos vote. The attachment holds the inline bytes.
    Voted {
        answer: Box<PaxosResponse>,
        /// The operation's first ballot, if the replica replaced its value unobserved (R13).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unobserved: Option<Box<Ballot>>,
    },
    /// The highest voter configuration number that this node knew before the request.
    Electorate { known: VoterConfigNumber },
    /// Hint statistics for each target replica.
    #[serde(rename = "Kept")]
    HintStats { owners: Vec<(NodeId, HintStats)> },
    /// The replica is being rebuilt, so its data is not authoritative yet.
    Rebuilding,
    /// The replica is overloaded. Nothing was changed.
    Busy { reason: String },
    /// The clock of the replica or of the sender is wrong. Nothing was changed.
    ClockSkew { reason: String },
    /// The replica uses a different layout.
    StaleLayout { version: u64 },
    /// The bucket is being deleted or was changed.
    StaleBucket,
    /// The replica is out of disk space.
    Full { reason: String },
    /// The row or its inline bytes are corrupt on this replica. The sender should use another
    /// replica.
    Damaged { reason: String },
    /// The request was rejected before anything was changed.
    Refused { reason: String },
    /// The record with its reserved version.
    Reserved { record: Bytes },
    /// The reservation has ended.
    Released,
    /// No replica would assign a version to this record.
    Rejected { reason: String },
    /// The write began before this replica's fence.
    TooLate { reason: String },
}

impl ReplicaReply {
    /// Describes why this response is not the expected one.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Busy { reason }
            | Self::ClockSkew { reason }
            | Self::Full { reason }
            | Self::Damaged { reason }
            | Self::Refused { reason }
            | Self::Rejected { reason }
            | Self::TooLate { reason } => reason.clone(),
            Self::Rebuilding => "the replica is joining or being rebuilt".to_owned(),
            Self::StaleLayout { version } => {
                format!("the replica uses layout version {}", Epoch(*version).version().0)
            }
            other => format!("unexpected response {other:?}"),
        }
    }
}

/// Whether a replica counts toward quorums.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuorumStatus {
    /// The replica counts toward quorums.
    Counted,
    /// The replica is being rebuilt. It accepts writes but does not count toward any quorum.
    Rebuilding,
}

/// A request to scan ranges of one table on one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ScanRequest {
    pub(crate) table: TableId,
    /// Whether to return only the rows that the table's write hook selects. Such a scan has no
    /// delimiter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) indexed: bool,
    /// The ranges to scan. Each range is within one routing key.
    pub(crate) slices: Vec<SliceRequest>,
    /// The prefix that all returned sort keys must have.
    pub(crate) prefix: Bytes,
    /// The delimiter that groups sort keys into common prefixes, as in an S3 listing.
    pub(crate) delimiter: Option<Bytes>,
    /// Whether to return records or only digests.
    pub(crate) want: ReadDetail,
    #[serde(default)]
    #[serde(rename = "shown")]
    pub(crate) visibility: ScanVisibility,
}

/// One range of a scan.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SliceRequest {
    pub(crate) routing: Bytes,
    /// The first sort key of the range.
    pub(crate) from: Bytes,
    /// The maximum number of rows and common prefixes to return.
    pub(crate) limit: u32,
    /// Whether the sender accepts tombstone runs. If so, tombstones do not count toward `limit`,
    /// and tombstones after the first `limit` items are summarized as runs.
    #[serde(default)]
    #[serde(rename = "takes_runs")]
    pub(crate) accepts_runs: bool,
}
