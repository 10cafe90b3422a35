//! Response types for cluster status, the ring, key locations and hints.

use serde::{Deserialize, Serialize};

use quorate_base::types::{ByteCount, ClusterId, NodeId, Zone};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::Level;
use quorate_topology::PlanProgress;

use super::object_health::ObjectCounts;
use super::repair::Redundancy;

/// The health code reported when too few disks accept writes. The cluster still serves reads and
/// deletes in this state.
pub const READ_ONLY: &str = "PARTITION_READ_ONLY";

/// The severity of a health finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HealthLevel {
    /// No action is needed.
    #[serde(rename = "HEALTH_OK")]
    Ok,
    /// All requests are served, but an operator should investigate soon.
    #[serde(rename = "HEALTH_WARN")]
    Warn,
    /// Some data cannot be read or written.
    #[serde(rename = "HEALTH_CRITICAL")]
    Critical,
}

impl HealthLevel {
    /// Returns the name that starts the health line, such as `HEALTH_OK`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "HEALTH_OK",
            Self::Warn => "HEALTH_WARN",
            Self::Critical => "HEALTH_CRITICAL",
        }
    }
}

/// One problem found by the health checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// A stable health code, such as `NODE_DOWN`.
    pub code: String,
    /// The severity.
    pub level: HealthLevel,
    /// A description of the problem and the affected nodes.
    pub summary: String,
    /// The recommended action or command.
    pub next: String,
}

/// A summary of the cluster's health, with the findings behind it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The highest severity among the findings.
    pub level: HealthLevel,
    /// A one-line summary without the severity, including the number of nodes that are up and the
    /// layout version.
    pub summary: String,
    /// The findings, most severe first; empty if the cluster is healthy.
    pub findings: Vec<Finding>,
}

/// The partitions that lack a quorum for one class of operations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumShortfall {
    /// The partition numbers, in ascending order.
    pub partitions: Vec<u32>,
    /// The names of the replicas that cannot take part in the quorum.
    pub waits_for: Vec<String>,
}

/// The partitions without a quorum, grouped as in the metric `quorate_partitions_without_quorum`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WithoutQuorum {
    /// The partitions that have too few replicas up.
    pub all: QuorumShortfall,
    /// The partitions that have too few replicas with a writable disk. This set includes `all`.
    pub writes: QuorumShortfall,
    /// The partitions that have too few writable replicas that can vote in Paxos rounds. This set
    /// includes `writes`.
    pub strong: QuorumShortfall,
}

/// The status of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node name.
    pub name: String,
    /// The node ID.
    pub node_id: NodeId,
    /// The node's zone (failure domain).
    pub zone: Zone,
    /// The address at which peers reach the node.
    pub address: String,
    /// The node's capacity; 0 for a gateway.
    pub capacity: ByteCount,
    /// The amount of data that the node stores; `null` if the node did not report it.
    pub used: Option<ByteCount>,
    /// The node's free disk space; `null` if the node did not report it.
    pub free: Option<ByteCount>,
    /// Whether the responding node considers this node up or down.
    pub liveness: Liveness,
    /// The node's share of the ring, from 0 to 1; `null` before the cluster is initialized.
    pub owns: Option<f64>,
    /// The version of the node's layout; 0 if the node has no layout.
    pub layout_version: u64,
    /// The Quorate version that the node runs.
    pub software_version: String,
    /// The time since the node started, in seconds; `null` if the node did not report it.
    pub uptime_seconds: Option<u64>,
    /// The offset of the node's wall clock from the responding node's clock, in milliseconds. A
    /// positive value means that the node is ahead.
    pub clock_offset_ms: Option<i64>,
    /// The progress of a rebuild from an empty data directory; `null` if the node is not
    /// rebuilding.
    #[serde(default)]
    pub rebuilding: Option<RebuildProgress>,
    /// Whether the node votes in Paxos rounds. A node that lost its data directory temporarily
    /// cannot vote.
    #[serde(default = "default_true")]
    pub votes: bool,
    /// The state of the node's disk.
    #[serde(default)]
    pub disk: DiskState,
    /// The node's membership state.
    #[serde(default)]
    pub member: MemberState,
}

/// The membership state of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// The node is a member. Before the cluster is initialized, every node that is up has this
    /// state.
    #[default]
    Member,
    /// The node is a member that is being removed.
    Leaving,
    /// The node is not a member and is waiting to be added.
    Waiting,
    /// The node was removed and can be powered off.
    Removed,
}

impl MemberState {
    /// Returns whether the node is still a member, even if it is leaving.
    #[must_use]
    pub const fn is_member(self) -> bool {
        matches!(self, Self::Member | Self::Leaving)
    }
}

const fn default_true() -> bool {
    true
}

/// The ability of a node's disk to accept writes. Reads are served in every state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskState {
    /// The disk accepts writes.
    #[default]
    Ok,
    /// The disk accepts writes, but less than 10% of it is free.
    NearFull,
    /// Only the space reserved for deletions is free. Requests that add data are rejected.
    Full,
    /// A write or sync failed. The disk accepts no writes until the node restarts.
    Stopped,
}

impl DiskState {
    /// Every state.
    pub const ALL: [Self; 4] = [Self::Ok, Self::NearFull, Self::Full, Self::Stopped];

    /// Returns the name of the state as it appears in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::NearFull => "nearfull",
            Self::Full => "full",
            Self::Stopped => "stopped",
        }
    }

    /// Returns whether clients can add data to the disk.
    #[must_use]
    pub const fn takes_writes(self) -> bool {
        matches!(self, Self::Ok | Self::NearFull)
    }
}

/// The rebuild progress of a node that lost its data directory. Until a partition is restored, the
/// node does not count towards that partition's quorums.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebuildProgress {
    /// The number of partitions that have been restored.
    pub done: u32,
    /// The number of partitions that the node replicates.
    pub total: u32,
}

/// The response to `GET /v1/status`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The cluster's health.
    pub health: Health,
    /// The cluster ID; `null` before the cluster is initialized.
    pub cluster_id: Option<ClusterId>,
    /// The current layout version; 0 before the cluster is initialized.
    pub layout_version: u64,
    /// The number of partitions in the ring; 0 before the cluster is initialized.
    pub partitions: u32,
    /// The consistency level of buckets that are created without one.
    pub default_level: Level,
    /// The verification status of the replicas; `null` before the cluster is initialized.
    #[serde(default)]
    pub redundancy: Option<Redundancy>,
    /// The number of object versions in each availability state; `null` before the cluster is
    /// initialized.
    #[serde(default)]
    pub objects: Option<ObjectCounts>,
    /// The partitions that lack a quorum, and the nodes that they are waiting for.
    #[serde(default)]
    pub without_quorum: WithoutQuorum,
    /// The progress of the current membership change; `null` if no change is in progress.
    #[serde(default)]
    pub plan: Option<PlanProgress>,
    /// The ID of the responding node.
    pub answered_by: NodeId,
    /// All nodes, sorted by zone and name.
    pub nodes: Vec<NodeStatus>,
    /// The recommended next command; `null` if there is none.
    pub next: Option<String>,
}

impl ClusterStatus {
    /// Returns whether the cluster serves clients. A cluster with full disks counts as serving,
    /// because it still accepts reads and the deletes that free space.
    #[must_use]
    pub fn is_served(&self) -> bool {
        let findings = self.health.findings.iter();
        let mut critical = findings.filter(|it| it.level == HealthLevel::Critical).peekable();
        let is_read_only =
            critical.peek().is_some() && critical.all(|finding| finding.code == READ_ONLY);
        (is_read_only || self.health.level != HealthLevel::Critical) && self.layout_version > 0
    }

    /// Returns the finding, if any, that reports lost or under-replicated objects. A removed node's
    /// disks should not be erased while there is such a finding.
    #[must_use]
    pub fn data_at_risk(&self) -> Option<&Finding> {
        let is_about_data = |it: &&Finding| {
            matches!(&*it.code, "DATA_LOST" | "WRITES_POSSIBLY_LOST")
                || it.code.starts_with("OBJECTS_")
        };
        self.health.findings.iter().find(is_about_data)
    }

    /// Returns the number of nodes that are up.
    #[must_use]
    pub fn nodes_up(&self) -> usize {
        self.nodes.iter().filter(|node| node.liveness == Liveness::Up).count()
    }
}

/// One node's share of the ring.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RingNode {
    /// The node name.
    pub name: String,
    /// The node ID.
    pub node_id: NodeId,
    /// The node's zone (failure domain).
    pub zone: Zone,
    /// The node's capacity.
    pub capacity: ByteCount,
    /// The number of partitions that the node replicates at replication factor `n`.
    pub partitions: u32,
    /// The node's actual share of all partition replicas, from 0 to 1.
    pub owns: f64,
    /// The node's ideal share in proportion to its capacity, from 0 to 1.
    pub fair: f64,
    /// The number of other nodes that share a partition with this node and can therefore help to
    /// rebuild it.
    pub scatter_width: u32,
}

/// The response to `GET /v1/ring`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RingReport {
    /// The version of the layout that this report describes.
    pub layout_version: u64,
    /// The number of partitions in the ring.
    pub partitions: u32,
    /// The replication factor that this report assumes.
    pub n: u8,
    /// The highest ratio of `owns` to `fair` among all nodes. A value of 1 means that the ring is
    /// perfectly balanced.
    pub balance: f64,
    /// The number of partitions whose replicas span as many zones as possible.
    pub zone_spread: u32,
    /// All nodes except gateways, sorted by zone and name.
    pub nodes: Vec<RingNode>,
}

/// A node's role in the preference list of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The node is a replica: one of the first `n` nodes in the preference list.
    Owner,
    /// The node is later in the preference list, and accepts writes for a replica that is down.
    Fallback,
}

/// The data that a node stores for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicaContent {
    /// The node stores a live object.
    Object,
    /// The node stores a tombstone.
    Deleted,
    /// The node stores no record.
    Nothing,
    /// The node did not respond.
    Unknown,
}

/// One replica or fallback node of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The node name.
    pub name: String,
    /// The node ID.
    pub node_id: NodeId,
    /// The node's zone (failure domain).
    pub zone: Zone,
    /// The node's role for this key.
    pub role: Role,
    /// Whether the responding node considers this node up or down.
    pub liveness: Liveness,
    /// The data that the node stores for the key.
    pub holding: ReplicaContent,
    /// The hybrid logical clock (HLC) timestamp of the stored record, as a string that sorts by
    /// time.
    pub stamp: Option<String>,
}

/// The response to `GET /v1/locate`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The bucket name.
    pub bucket: String,
    /// The object key.
    pub key: String,
    /// The key's position on the ring, in hexadecimal.
    pub token: String,
    /// The partition that contains the token.
    pub partition: u32,
    /// The version of the layout that was used for the lookup.
    pub layout_version: u64,
    /// The replicas followed by the fallback nodes, in preference order.
    pub replicas: Vec<Replica>,
}

/// The hints that one node stores for one replica that was unreachable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredHints {
    /// The node that stores the hints.
    pub kept_by: String,
    /// The replica that the hints will be delivered to.
    pub kept_for: String,
    /// Whether the responding node considers that replica up or down.
    pub liveness: Liveness,
    /// The number of hinted rows.
    pub rows: u64,
    /// The total size of the hinted rows, excluding extents.
    pub bytes: ByteCount,
    /// The age of the oldest deliverable hint in seconds, measured from the start of its write.
    pub oldest_seconds: Option<u64>,
    /// The number of hinted rows that are corrupt and cannot be read.
    pub damaged: u64,
}

/// The response to `GET /v1/hints`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintsReport {
    /// The stored hints, with one entry for each pair of storing node and target replica.
    pub hints: Vec<StoredHints>,
    /// The nodes that did not report their hints.
    pub unheard: Vec<String>,
}
