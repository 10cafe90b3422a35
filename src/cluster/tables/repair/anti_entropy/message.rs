//! Wire messages of the anti-entropy service.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, ByteBuf};

use crate::tables::replica::message::{HandoffRow, QuorumStatus};
use crate::tables::replica::purge_watermarks::PurgeWatermarks;
use crate::tables::replica::table::TableId;
use crate::tables::replica::votes::promise_transfer::PromisePage;
use quorate_base::causality::HybridTime;
use quorate_base::merkle::Root;
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;
use quorate_network::net::ServiceId;

use super::verification::Verification;

/// The service ID for anti-entropy requests.
pub const REPAIR_SERVICE: ServiceId = ServiceId(9);

/// The identifier of one Merkle tree within a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TreeId {
    #[serde(rename = "t")]
    pub(crate) table: TableId,
    /// The replication factor of the tree's rows.
    #[serde(rename = "n")]
    pub(crate) n: u8,
}

/// The root hash of a Merkle tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TreeRoot {
    #[serde(rename = "t")]
    pub(crate) tree: TreeId,
    #[serde(rename = "r")]
    pub(crate) root: Root,
}

/// A partition whose digest the sender wants to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DigestQuery {
    #[serde(rename = "p")]
    pub(crate) partition: Partition,
    /// The partition's epoch in the sender's layout.
    #[serde(rename = "e")]
    pub(crate) epoch: u64,
    /// The lowest replication factor of the rows that both nodes replicate.
    #[serde(rename = "n")]
    pub(crate) min_factor: u8,
}

/// An anti-entropy request. It always refers to one partition in the sender's layout.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RepairRequest {
    #[serde(rename = "l")]
    pub(crate) layout: u64,
    #[serde(rename = "p")]
    pub(crate) partition: Partition,
    /// The sender's purge watermark. Any older record that the sender still holds has survived its
    /// purge.
    #[serde(rename = "f")]
    pub(crate) watermark: PurgeWatermarks,
    /// Whether the sender's replica counts toward quorums.
    #[serde(rename = "s")]
    pub(crate) quorum_status: QuorumStatus,
    #[serde(rename = "a")]
    pub(crate) operation: RepairOperation,
}

/// The operation that a request asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RepairOperation {
    /// Returns the trees whose roots differ from these. Empty trees are omitted from `roots`.
    Compare {
        roots: Vec<TreeRoot>,
        /// The exchange ID, which is unique among the sender's exchanges.
        exchange: HybridTime,
    },
    /// Returns the leaves of a tree.
    Leaves { tree: TreeId },
    /// Returns the row digests in these leaves, starting at the key `from`.
    Keys { tree: TreeId, leaves: ByteBuf, from: Bytes },
    /// Returns the journal entries in these leaves as [`RepairReply::Keys`], starting at the
    /// position `from`.
    Journal { tree: TreeId, leaves: ByteBuf, from: Bytes },
    /// Returns the digests of these rows, and the sums of these leaves without those rows.
    Sample { tree: TreeId, leaves: ByteBuf, keys: Vec<Bytes> },
    /// Returns the records of these rows, as many as fit in one response.
    Records { tree: TreeId, keys: Vec<Bytes> },
    /// Merges these records. The attachment holds their inline bytes.
    Push { rows: Vec<HandoffRow> },
    /// Erases these rows because the sender has purged them. A row counts as purged if the sender
    /// lacks it and its timestamp is at or below the sender's purge watermark.
    #[serde(rename = "Outlived")]
    ErasePurged { tree: TreeId, rows: Vec<(Bytes, ByteArray<16>)> },
    /// Recomputes this tree, because its leaves differ from the sender's although its rows do not.
    Recount { tree: TreeId },
    /// Ends the exchange. `complete` is true if each side now has everything that the other had.
    Finish { complete: bool, exchange: HybridTime },
    /// Runs an exchange with `peer` and reports the result.
    #[serde(rename = "Meet")]
    ExchangeWith { peer: NodeId },
    /// Stores this verification.
    #[serde(rename = "Proven")]
    RecordVerification {
        #[serde(rename = "proof")]
        verification: Verification,
    },
    /// Durably raises the fence against client writes, and returns the time of the oldest hint.
    Fence { fence: HybridTime },
    /// Raises the purge watermarks and erases the tombstones at or below them.
    Purge { purge: PurgeWatermarks },
    /// Announces that the sender has restarted, so the partitions shared with it should be repaired
    /// soon.
    #[serde(rename = "Returned")]
    Restarted,
    /// Requests an early repair round, because the partition's replicas may have diverged.
    #[serde(rename = "Hurry")]
    Expedite,
    /// Returns the node's report on all partitions.
    Inventory,
    /// Applies an operator command.
    Control { command: OperatorCommand },
    /// Returns the Paxos promises in the partition, starting at the key `from`. The sender is a
    /// joining replica.
    Promises { from: Bytes },
    /// Returns the digests of these partitions, without the writes from the Unix second `cutoff` on.
    Digests { cutoff: u64, queries: Vec<DigestQuery> },
}

/// An operator command for a node's anti-entropy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperatorCommand {
    /// Repair one partition, or all partitions, now.
    Start {
        /// The partition to repair, or `None` for all partitions.
        partition: Option<Partition>,
        /// The time at which the command was issued.
        since: HybridTime,
    },
    /// Stop starting repair rounds.
    Pause,
    /// Resume repair rounds.
    Resume,
    /// Report the status without changing anything.
    Tell,
}

/// The result of an exchange, for the node that drives the repair round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExchangeReport {
    /// Whether each side now has everything that the other had at the start.
    pub(crate) complete: bool,
    /// The number of rows whose data is missing on the initiator.
    #[serde(rename = "missing_here")]
    pub(crate) missing_local: u64,
    /// The number of rows whose data is missing on the responder.
    #[serde(rename = "missing_there")]
    pub(crate) missing_remote: u64,
    /// The number of rows that the initiator received.
    pub(crate) pulled: u64,
    /// The number of rows that the initiator sent.
    pub(crate) pushed: u64,
    /// The number of rows erased on either side because the other side had purged them.
    pub(crate) erased: u64,
    /// Whether both sides had the same purge watermarks at the start. Only the initiator uses this.
    #[serde(skip)]
    pub(crate) had_equal_watermarks: bool,
}

/// The result of a complete exchange with another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExchangeSummary {
    /// Whether the other replica counts toward quorums.
    pub standing: QuorumStatus,
    /// The number of rows received from the other replica.
    pub pulled: u64,
}

/// The response to an anti-entropy request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RepairReply {
    /// The trees that differ. `missing` is the number of rows in the partition whose data is
    /// missing on the responder.
    Compared {
        #[serde(rename = "floor")]
        watermark: PurgeWatermarks,
        missing: u64,
        differing: Vec<TreeId>,
        /// Always true. The previous release searches the journals only if it is.
        #[serde(default, rename = "j")]
        has_journal: bool,
        /// Whether the responder waits for no purge, apart from tombstones.
        #[serde(default, rename = "q", skip_serializing_if = "Option::is_none")]
        is_settled: Option<bool>,
        #[serde(rename = "standing")]
        quorum_status: QuorumStatus,
    },
    /// The sums of the leaves without the requested rows. The attachment holds the row digests.
    Sample { remainders: ByteBuf },
    /// The attachment holds the leaves.
    Leaves,
    /// The attachment holds the row digests, and `next` is the start of the next page. If
    /// `unflagged` is set, a disk has failed, and rows not yet flagged as missing may also lack
    /// their data.
    Keys {
        next: Option<Bytes>,
        unflagged: bool,
        /// The responder's purge watermark for the table.
        purged: HybridTime,
    },
    /// The records for the first `examined` keys, with their inline bytes in the attachment. Rows
    /// that no longer exist are omitted. Corrupt rows are omitted too, and `corrupt` counts them.
    Records {
        rows: Vec<HandoffRow>,
        #[serde(rename = "looked")]
        examined: u32,
        #[serde(rename = "damaged")]
        corrupt: u32,
    },
    /// Whether each row is now durable, and how long the sender should pause.
    Pushed { durable: Vec<bool>, pause_millis: u32 },
    /// The number of rows erased.
    Erased { rows: u64 },
    /// The exchange has ended. `missing` is the number of rows whose data is missing on the
    /// responder.
    Finished { missing: u64 },
    /// The result of the requested exchange with a third node.
    #[serde(rename = "Met")]
    ExchangeSummary { report: ExchangeReport },
    /// The fence is in place. `oldest` is the start time of the oldest hinted write on the
    /// responder.
    Fenced { oldest: Option<HybridTime> },
    /// The request succeeded.
    Done,
    /// The responder's report (see [`super::inventory`]).
    Inventory {
        #[serde(rename = "known")]
        report: super::inventory::NodeReport,
    },
    /// A page of promises, and whether the responder's replica counts toward quorums.
    Promises {
        #[serde(rename = "told")]
        page: PromisePage,
        #[serde(rename = "standing")]
        quorum_status: QuorumStatus,
    },
    /// The digest for each query. If one is absent, the responder will start that comparison itself.
    Digests { sums: Vec<Option<ByteArray<16>>> },
    /// The responder is rebuilding the partition.
    Rebuilding,
    /// The responder uses a different layout.
    StaleLayout { version: u64 },
    /// The request was rejected.
    Refused { reason: String },
}
