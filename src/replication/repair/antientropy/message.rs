//! Wire messages of the anti-entropy service.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, ByteBuf};

use crate::causality::HybridTime;
use crate::merkle::Root;
use crate::net::ServiceId;
use crate::replication::copy::message::{HandedRow, ReplicaStanding};
use crate::replication::copy::table::TableId;
use crate::replication::copy::votes::told::ToldVotes;
use crate::ring::Partition;
use crate::types::NodeId;

use super::proof::Proof;

/// The service ID for anti-entropy requests.
pub const REPAIR_SERVICE: ServiceId = ServiceId(9);

/// The identifier of one Merkle tree within a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TreeName {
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
    pub(crate) tree: TreeName,
    #[serde(rename = "r")]
    pub(crate) root: Root,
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
    #[serde(rename = "f", default)]
    pub(crate) floor: HybridTime,
    /// Whether the sender's replica counts toward quorums.
    #[serde(rename = "s", default = "counted")]
    pub(crate) standing: ReplicaStanding,
    #[serde(rename = "a")]
    pub(crate) ask: Ask,
}

/// Returns the default for senders that omit their quorum status.
const fn counted() -> ReplicaStanding {
    ReplicaStanding::Counted
}

/// The operation that a request asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// Returns the trees whose roots differ from these. Empty trees are omitted from `roots`.
    Compare {
        roots: Vec<TreeRoot>,
        /// The exchange ID, which is unique among the sender's exchanges.
        #[serde(default)]
        exchange: HybridTime,
    },
    /// Returns the leaves of a tree.
    Leaves { tree: TreeName },
    /// Returns the row digests in these leaves, starting at the key `from`.
    Keys { tree: TreeName, leaves: ByteBuf, from: Bytes },
    /// Returns the records of these rows, as many as fit in one response.
    Records { tree: TreeName, keys: Vec<Bytes> },
    /// Merges these records. The attachment holds their inline bytes.
    Push { rows: Vec<HandedRow> },
    /// Erases these rows, which the sender has purged: it lacks them, and they are at or below its
    /// watermark.
    Outlived { tree: TreeName, rows: Vec<(Bytes, ByteArray<16>)> },
    /// Recomputes this tree, because its leaves differ from the sender's although its rows do not.
    Recount { tree: TreeName },
    /// Ends the exchange. `complete` is true if each side now has everything that the other had.
    Finish {
        complete: bool,
        #[serde(default)]
        exchange: HybridTime,
    },
    /// Runs an exchange with `peer` and reports the result.
    Meet { peer: NodeId },
    /// Stores this verification.
    Proven { proof: Proof },
    /// Durably raises the fence against client writes, and returns the time of the oldest hint.
    Fence { fence: HybridTime },
    /// Raises the purge watermark to this time and erases the tombstones at or below it.
    Purge { purge: HybridTime },
    /// Announces that the sender has restarted, so the partitions shared with it should be repaired
    /// soon.
    Returned,
    /// Requests an early repair round, because the partition's replicas may have diverged.
    Hurry,
    /// Returns the node's report on all partitions.
    Inventory,
    /// Applies an operator command.
    Control { command: Command },
    /// Returns the Paxos promises in the partition, starting at the key `from`. The sender is a
    /// joining replica.
    Promises { from: Bytes },
}

/// An operator command for a node's anti-entropy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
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
pub(crate) struct PairReport {
    /// Whether each side now has everything that the other had at the start.
    pub(crate) complete: bool,
    /// The number of rows whose data is missing on the initiator.
    pub(crate) missing_here: u64,
    /// The number of rows whose data is missing on the responder.
    pub(crate) missing_there: u64,
    /// The number of rows that the initiator received.
    pub(crate) pulled: u64,
    /// The number of rows that the initiator sent.
    pub(crate) pushed: u64,
    /// The number of rows erased on either side because the other side had purged them.
    pub(crate) erased: u64,
}

/// The result of a complete exchange with another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Met {
    /// Whether the other replica counts toward quorums.
    pub standing: ReplicaStanding,
    /// The number of rows received from the other replica.
    pub pulled: u64,
}

/// The response to an anti-entropy request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RepairReply {
    /// The trees that differ. `missing` is the number of rows in the partition whose data is
    /// missing on the responder.
    Compared {
        floor: HybridTime,
        missing: u64,
        differing: Vec<TreeName>,
        #[serde(default = "counted")]
        standing: ReplicaStanding,
    },
    /// The attachment holds the leaves.
    Leaves,
    /// The attachment holds the row digests, and `next` is the start of the next page. If
    /// `unflagged` is set, a disk has failed, and rows not yet flagged as missing may also lack
    /// their data.
    Keys {
        next: Option<Bytes>,
        #[serde(default)]
        unflagged: bool,
    },
    /// The records for the first `looked` keys, with their inline bytes in the attachment. Rows
    /// that no longer exist are omitted. Corrupt rows are omitted too, and `damaged` counts them.
    Records { rows: Vec<HandedRow>, looked: u32, damaged: u32 },
    /// Whether each row is now durable, and how long the sender should pause.
    Pushed { durable: Vec<bool>, pause_millis: u32 },
    /// The number of rows erased.
    Erased { rows: u64 },
    /// The exchange has ended. `missing` is the number of rows whose data is missing on the
    /// responder.
    Finished { missing: u64 },
    /// The result of the requested exchange with a third node.
    Met { report: PairReport },
    /// The fence is in place. `oldest` is the start time of the oldest hinted write on the
    /// responder.
    Fenced { oldest: Option<HybridTime> },
    /// The request succeeded.
    Done,
    /// The responder's report (see [`super::inventory`]).
    Inventory { known: super::inventory::Known },
    /// A page of promises, and whether the responder's replica counts toward quorums.
    Promises { told: ToldVotes, standing: ReplicaStanding },
    /// The responder is rebuilding the partition.
    Rebuilding,
    /// The responder uses a different layout.
    StaleLayout { version: u64 },
    /// The request was rejected.
    Refused { reason: String },
}
