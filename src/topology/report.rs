//! Operator-facing reports on members, plans and rebalance progress.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::ring::{Layout, MemberChange, Partition, Reassignment};
use quorate_base::types::{ByteCount, NodeId, ReencodingProgress, SortSmall, Zone};
use quorate_cluster::membership::{Liveness, PeerState, facts};
use quorate_cluster::tables::ReplicaSet;
use quorate_macros::boxed;

use super::catch_up::is_rebalancing;
use super::doubling::staged_doubling;
use super::service::{MemberProgress, RebalanceState, Topology};

/// The maximum number of per-partition wait reasons that a node reports.
const WAIT_REASONS_MAX: usize = 8;

/// The remaining time is estimated only after `1 / ESTIMATE_DIVISOR` of a plan's partitions have
/// moved.
const ESTIMATE_DIVISOR: u64 = 10;

/// The active layout, with staged changes and plan history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LayoutInfo {
    /// The layout version.
    pub version: u64,
    /// The number of ring partitions, which excludes ranges.
    pub partitions: u32,
    /// All members, sorted by name.
    pub members: Vec<MemberInfo>,
    /// Whether a rebalance is in progress.
    pub is_moving: bool,
    /// The number of partitions that have not finished moving.
    pub partitions_left: u32,
    /// Changes that are staged but not committed.
    pub staged: Vec<StagedInfo>,
    /// The most recent plans, oldest first.
    pub history: Vec<CommitInfo>,
}

/// One member of the active layout.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The node name.
    pub name: String,
    /// The node ID.
    pub node_id: NodeId,
    /// The node's zone.
    pub zone: Zone,
    /// The node's capacity, which is zero for a gateway.
    pub capacity: ByteCount,
    /// The number of partitions that the node stores at replication factor 3.
    pub partitions: u32,
    /// Whether the node is a metadata voter, which votes on layouts, buckets and credentials.
    pub decides: bool,
    /// Whether the running plan removes the node.
    pub leaves: bool,
}

/// One staged change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedInfo {
    /// A human-readable description of the change.
    pub what: String,
}

/// A committed plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitInfo {
    /// The layout version that started the plan.
    pub version: u64,
    /// The commit time, in milliseconds since the Unix epoch.
    pub at_unix_ms: u64,
    /// Descriptions of the plan's changes.
    pub what: Vec<String>,
}

/// A preview of a commit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanReport {
    /// The staged changes.
    pub staged: Vec<StagedInfo>,
    /// All nodes, including leaving ones, sorted by name.
    pub members: Vec<MemberPlan>,
    /// The number of partition replicas that move.
    pub moved: u32,
    /// A lower bound on `moved` for any balanced layout of the same members.
    pub minimum: u32,
    /// The estimated bytes to move, or `None` if a member does not report its disk usage.
    pub bytes: Option<ByteCount>,
    /// The minimum duration under client load, in seconds. It is the largest amount of data that
    /// any node gains, divided by the fetch rate of the reporting node.
    #[serde(default)]
    pub least_seconds: Option<u64>,
    /// Warnings that do not block the commit.
    pub warnings: Vec<String>,
    /// Risks that block the commit unless it is forced.
    pub dangers: Vec<String>,
}

/// The effect of a plan on one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberPlan {
    /// The node name.
    pub name: String,
    /// The node ID.
    pub node_id: NodeId,
    /// The node's zone after the plan.
    pub zone: Zone,
    /// The node's capacity after the plan.
    pub capacity: ByteCount,
    /// The number of partitions that the node stores now, at replication factor 3.
    pub before: u32,
    /// The number of partitions that the node stores after the plan, at replication factor 3.
    pub after: u32,
    /// Whether the plan adds the node.
    pub joins: bool,
    /// Whether the plan removes the node.
    pub leaves: bool,
}

/// The progress of the running plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanProgress {
    /// Descriptions of the plan's changes.
    pub what: Vec<String>,
    /// The time since the commit, in seconds.
    pub elapsed_seconds: u64,
    /// The number of partitions that the plan moves.
    pub partitions: u32,
    /// The number of those partitions that have finished moving.
    pub done: u32,
    /// The estimated remaining time in seconds. It is `null` if too few partitions have moved for
    /// an estimate, or if the plan is stalled.
    pub left_seconds: Option<u64>,
    /// The reason why the plan is stalled, or `null` while it makes progress.
    #[serde(default)]
    pub stalled: Option<String>,
}

/// The cluster-wide status of data transfers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Transfers {
    /// The layout version.
    pub version: u64,
    /// Whether a rebalance is in progress.
    pub is_moving: bool,
    /// The progress of the running plan, if there is one.
    pub progress: Option<PlanProgress>,
    /// The number of partitions that have not finished moving.
    pub partitions_left: u32,
    /// The total number of partitions, including ranges.
    pub partitions: u32,
    /// The progress of each member, sorted by name, followed by removed nodes that are still
    /// running.
    pub nodes: Vec<NodeTransfer>,
    /// Members that did not respond, excluding members that are abandoned or marked out.
    pub silent: Vec<String>,
}

/// The transfer progress of a named node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeTransfer {
    /// The node name.
    pub name: String,
    /// The progress that the node reported.
    #[serde(flatten)]
    pub transfer: TransferProgress,
}

/// The transfer progress that a node reports for itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TransferProgress {
    /// The number of partitions that the node will gain.
    pub to_copy: u32,
    /// The number of those partitions that are copied, apart from the most recent writes.
    pub copied: u32,
    /// The number of assigned partitions whose local replica has not caught up yet.
    pub joining: u32,
    /// The number of partitions that the node has left and is still handing off.
    pub to_hand_on: u32,
    /// The number of extents whose bytes the node has yet to fetch.
    pub extents_missing: u64,
    /// The bytes fetched since the node started.
    pub bytes_fetched: u64,
    /// Whether repair is paused on the node, which also stops transfers to it.
    pub is_paused: bool,
    /// The reasons why some of the node's partitions are waiting.
    pub waits: Vec<String>,
    /// Whether the node is no longer a member and can be shut down permanently.
    pub safe_to_power_off: bool,
    /// The reason why the disks of a removed node should not be erased yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_disks: Option<String>,
    /// The node's re-encoding progress, or `null` if its release does not re-encode objects.
    #[serde(default)]
    pub reencoding: Option<ReencodingProgress>,
}

impl Topology {
    pub(super) fn name(&self, node: NodeId) -> String {
        self.coordinator.peers().name_of(node)
    }

    pub(super) fn local_transfer(
        &self,
        layout: &Layout,
        state: &RebalanceState,
        replication_factors: &BTreeSet<usize>,
    ) -> TransferProgress {
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let me = self.me();
        let assignments = &self.coordinator.replica().local_status().catch_up;
        let is_replica = |partition| {
            let replica_set = ReplicaSet::of(layout, partition);
            replication_factors.iter().any(|n| replica_set.is_owner(me, *n))
        };
        let reassignments = layout.rebalance().reassignments.keys();
        let joining = reassignments
            .filter(|it| is_replica(**it) && assignments.joining(**it).is_some())
            .count();
        let to_hand_off =
            self.partitions_to_hand_off(layout).into_iter().filter(|(partition, epoch)| {
                !state.handoffs.get(partition).is_some_and(|cleared| cleared.is_done(*epoch))
            });
        let fetches = self.blobs.fetcher().stats();
        let waits = state.wait_reasons.iter().take(WAIT_REASONS_MAX);
        TransferProgress {
            to_copy: count(self.partitions_to_precopy(layout).count()),
            copied: count(state.precopied.len()),
            joining: count(joining),
            to_hand_on: count(to_hand_off.count()),
            extents_missing: fetches.missing,
            bytes_fetched: fetches.bytes,
            is_paused: self.repair.progress().paused,
            waits: waits
                .map(|(partition, reason)| format!("partition {partition}: {reason}"))
                .collect(),
            reencoding: self.own_reencoding(layout),
            safe_to_power_off: layout.member(me).is_none(),
            keep_disks: None,
        }
    }

    /// Returns a human-readable description of a change.
    pub(super) fn describe(&self, layout: &Layout, change: &MemberChange) -> String {
        match change {
            MemberChange::Remove(node) => format!("remove {}", self.name(*node)),
            MemberChange::Put(member) => {
                let verb = if layout.member(member.node).is_some() { "set" } else { "add" };
                let capacity = ByteCount(u64::from(member.capacity.0) << 30);
                format!("{verb} {} (zone {}, {capacity})", self.name(member.node), member.zone)
            }
        }
    }

    /// Returns the partitions whose replicas differ from the target layout, or whose reassignment
    /// is unfinished.
    fn unfinished_partitions(&self, layout: &Layout) -> BTreeSet<Partition> {
        let target = layout.rebalance().goal.as_deref().unwrap_or(layout);
        let max_replication_factor = self.replication_factors().last().copied().unwrap_or(1);
        let is_unfinished = |partition: &Partition| {
            let replicas =
                |layout| ReplicaSet::of(layout, *partition).owners(max_replication_factor).to_vec();
            replicas(layout) != replicas(target)
                || layout
                    .reassignment(*partition)
                    .is_some_and(|it| layout.rebalance().waits_for(it))
        };
        layout.all_partitions().filter(is_unfinished).collect()
    }

    /// Returns the number of partitions that have not finished moving.
    #[must_use]
    pub fn partitions_left(&self, layout: &Layout) -> u32 {
        u32::try_from(self.unfinished_partitions(layout).len()).unwrap_or(u32::MAX)
    }

    /// Returns the progress of the running plan, if there is one.
    #[must_use]
    pub fn progress(&self, layout: &Layout) -> Option<PlanProgress> {
        let rebalance = layout.rebalance();
        let commit = rebalance.history.last().filter(|_| is_rebalancing(layout))?;
        let remaining = self.unfinished_partitions(layout);
        // The version that starts a plan moves nothing, although a doubling starts epochs in it.
        let is_of_plan =
            |reassignment: &Reassignment| reassignment.epoch.version() > commit.version;
        let changed =
            rebalance.reassignments.iter().filter(|(_, reassignment)| is_of_plan(reassignment));
        let done = changed.filter(|(partition, _)| !remaining.contains(partition)).count() as u64;
        let now = self.coordinator.context().clock.wall().0;
        let (elapsed, remaining) = (now.saturating_sub(commit.at) / 1_000, remaining.len() as u64);
        let stalled = self.stall_reason(layout, Duration::from_secs(elapsed), done);
        let has_rate = stalled.is_none()
            && done > 0
            && done >= (done + remaining) / ESTIMATE_DIVISOR
            && !self.awaits_reencoding();
        let count = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        Some(PlanProgress {
            what: commit.what.clone(),
            elapsed_seconds: elapsed,
            partitions: count(done + remaining),
            done: count(done),
            left_seconds: has_rate.then(|| elapsed.saturating_mul(remaining) / done),
            stalled,
        })
    }

    /// Describes the layout, its staged changes and its plan history.
    #[must_use]
    pub fn info(&self, layout: &Layout) -> LayoutInfo {
        let (rebalance, voters) = (layout.rebalance(), layout.voters().nodes);
        let report = layout.report();
        let members = report.nodes.iter().map(|node| MemberInfo {
            name: self.name(node.node),
            node_id: node.node,
            zone: node.zone.clone(),
            capacity: ByteCount(u64::from(node.capacity.0) << 30),
            partitions: u32::try_from(node.partitions).unwrap_or(u32::MAX),
            decides: voters.contains(&node.node),
            leaves: rebalance
                .goal
                .as_ref()
                .is_some_and(|target| target.member(node.node).is_none()),
        });
        let mut members: Vec<MemberInfo> = members.collect();
        members.sort_small_by(|a, b| a.name.cmp(&b.name));
        LayoutInfo {
            version: layout.version().0,
            partitions: layout.ring_size().get(),
            members,
            is_moving: is_rebalancing(layout),
            partitions_left: self.partitions_left(layout),
            staged: self.staged(layout),
            history: rebalance
                .history
                .iter()
                .map(|commit| CommitInfo {
                    version: commit.version.0,
                    at_unix_ms: commit.at,
                    what: commit.what.clone(),
                })
                .collect(),
        }
    }

    pub(super) fn staged(&self, layout: &Layout) -> Vec<StagedInfo> {
        let staged = layout.rebalance().staged.iter();
        let changes = staged.map(|change| self.describe(layout, change));
        staged_doubling(layout).into_iter().chain(changes).map(|what| StagedInfo { what }).collect()
    }

    /// Returns this node's transfer progress.
    #[must_use]
    pub fn own_progress(&self, layout: &Layout) -> TransferProgress {
        self.local_progress(layout).1
    }

    /// Collects the transfer progress of all members, and of removed nodes that are still running.
    #[boxed]
    pub async fn transfers(&self, layout: &Layout) -> Transfers {
        let mut responses = self.query_members(layout).await;
        let (mut nodes, mut silent) = (Vec::new(), Vec::new());
        for member in layout.members() {
            match responses.remove(&member.node) {
                Some(response) => nodes.push(NodeTransfer {
                    name: self.name(member.node),
                    transfer: response.transfer,
                }),
                None if layout.rebalance().lost.contains(&member.node) => {}
                None if layout.rebalance().is_out(member.node) => {}
                None => silent.push(self.name(member.node)),
            }
        }
        nodes.sort_small_by(|a, b| a.name.cmp(&b.name));
        silent.sort_small();
        let peers = self.membership.gossip().peers().into_iter();
        let removed = peers.filter(|peer| is_removed(layout, peer)).map(|peer| peer.node);
        for (node, MemberProgress { transfer, .. }) in self.query_nodes(layout, removed).await {
            nodes.push(NodeTransfer { name: self.name(node), transfer });
        }
        Transfers {
            version: layout.version().0,
            is_moving: is_rebalancing(layout),
            progress: self.progress(layout),
            partitions_left: self.partitions_left(layout),
            partitions: u32::try_from(layout.partition_count()).unwrap_or(u32::MAX),
            nodes,
            silent,
        }
    }
}

/// Returns whether a live node has been removed from this layout's cluster.
#[must_use]
pub fn is_removed(layout: &Layout, peer: &PeerState) -> bool {
    let fact = |name: &str| peer.facts.get(name).map_or("", String::as_str);
    peer.liveness == Liveness::Up
        && layout.member(peer.node).is_none()
        && fact(facts::CLUSTER) == layout.cluster().to_string()
        && !matches!(fact(facts::LAYOUT), "" | "0")
}
