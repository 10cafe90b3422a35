//! What operators are told of members, plans and moves.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::membership::{Liveness, PeerState, facts};
use crate::replication::Keepers;
use crate::ring::{Layout, MemberChange, Partition, Shift};
use crate::types::{ByteCount, NodeId, ReencodingProgress, Zone};

use super::seating::is_under_way;
use super::service::{Answer, Topology, Way};

/// Reasons that a node names one by one.
const WAITS_MAX: usize = 8;

/// Which part of a plan must be done before its rate says how long the rest takes.
const RATED: u64 = 10;

/// The layout in force, and what is planned.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LayoutInfo {
    /// Its version.
    pub version: u64,
    /// Partitions of the ring.
    pub partitions: u32,
    /// All members, by name.
    pub members: Vec<MemberInfo>,
    /// Whether a plan is being carried out.
    pub is_moving: bool,
    /// Partitions whose owners are not those of the plan yet.
    pub partitions_left: u32,
    /// What is staged and not committed.
    pub staged: Vec<StagedInfo>,
    /// The last plans, the latest last.
    pub history: Vec<CommitInfo>,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The operator's name for it.
    pub name: String,
    /// Its id.
    pub node_id: NodeId,
    /// Its zone.
    pub zone: Zone,
    /// What it contributes; zero for a gateway.
    pub capacity: ByteCount,
    /// Partitions of which it holds a copy, at three copies.
    pub partitions: u32,
    /// Whether it decides with others about members, buckets and credentials.
    pub decides: bool,
    /// Whether it is to leave.
    pub leaves: bool,
}

/// One staged change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedInfo {
    /// As people read it.
    pub what: String,
}

/// A plan that was committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitInfo {
    /// The version of the layout that began it.
    pub version: u64,
    /// When.
    pub at_unix_ms: u64,
    /// What it changed.
    pub what: Vec<String>,
}

/// What a commit would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanReport {
    /// What is staged.
    pub staged: Vec<StagedInfo>,
    /// All nodes, those that leave too, by name.
    pub members: Vec<MemberPlan>,
    /// Copies of partitions that move, and the fewest that could.
    pub moved: u32,
    /// See `moved`.
    pub minimum: u32,
    /// Bytes that move, as far as nodes tell what they hold.
    pub bytes: Option<ByteCount>,
    /// How long the node that gets most of them takes at least while the cluster has clients, if it may fetch as fast as
    /// the one that was asked.
    #[serde(default)]
    pub least_seconds: Option<u64>,
    /// What is worth knowing.
    pub warnings: Vec<String>,
    /// What is not done unless it is said to be meant.
    pub dangers: Vec<String>,
}

/// What becomes of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberPlan {
    /// Its name.
    pub name: String,
    /// Its id.
    pub node_id: NodeId,
    /// Its zone afterwards.
    pub zone: Zone,
    /// What it contributes afterwards.
    pub capacity: ByteCount,
    /// Partitions that it holds now, at three copies.
    pub before: u32,
    /// The same afterwards.
    pub after: u32,
    /// Whether it is no member before.
    pub joins: bool,
    /// Whether it is none afterwards.
    pub leaves: bool,
}

/// How far the plan is that is being carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanProgress {
    /// What it changes.
    pub what: Vec<String>,
    /// For how long it has been carried out.
    pub elapsed_seconds: u64,
    /// Partitions that it changes.
    pub partitions: u32,
    /// Of these, those whose owners are there, and have everything.
    pub done: u32,
    /// How long the rest takes at the same rate; `null` as long as too little is done to say, or the plan is stalled.
    pub left_seconds: Option<u64>,
    /// The reason why the plan makes no progress; `null` while it does.
    #[serde(default)]
    pub stalled: Option<String>,
}

/// All moves that are under way.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Transfers {
    /// The version of the layout.
    pub version: u64,
    /// Whether a plan is being carried out.
    pub is_moving: bool,
    /// How far it is.
    pub progress: Option<PlanProgress>,
    /// Partitions whose owners are not those of the plan yet.
    pub partitions_left: u32,
    /// Partitions of the ring.
    pub partitions: u32,
    /// How far each node is, by name. Those that were removed and still run come last.
    pub nodes: Vec<NodeTransfer>,
    /// Members that did not respond, apart from those that the plan has given up.
    pub silent: Vec<String>,
}

/// How far one node is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeTransfer {
    /// Its name.
    pub name: String,
    /// The rest.
    #[serde(flatten)]
    pub transfer: OwnTransfer,
}

/// How far a node is, as it tells itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OwnTransfer {
    /// Partitions that it is to own.
    pub to_copy: u32,
    /// Of these, those that it has but for the last writes.
    pub copied: u32,
    /// Partitions whose seat it has, and where its copy does not count yet.
    pub joining: u32,
    /// Partitions that it left, and whose rows it still hands on.
    pub to_hand_on: u32,
    /// Extents whose bytes are on their way to it.
    pub extents_missing: u64,
    /// Bytes that were fetched since it was started.
    pub bytes_fetched: u64,
    /// Whether it was told to pause repair, which copies: nothing moves to it meanwhile.
    pub is_paused: bool,
    /// What some of its partitions wait for.
    pub waits: Vec<String>,
    /// Whether it can be switched off for good: it is no member any more.
    pub safe_to_power_off: bool,
    /// Why the disks of a removed node should not be erased yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_disks: Option<String>,
    /// Its re-encoding work; `null` if its release does not re-encode objects.
    #[serde(default)]
    pub reencoding: Option<ReencodingProgress>,
}

impl Topology {
    pub(super) fn name(&self, node: NodeId) -> String {
        let names = self.coordinator.peers().names();
        names.get(&node).cloned().unwrap_or_else(|| node.short())
    }

    pub(super) fn own_transfer(
        &self,
        layout: &Layout,
        way: &Way,
        copies: &BTreeSet<usize>,
    ) -> OwnTransfer {
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let me = self.me();
        let tenures = &self.coordinator.replica().standings().tenures;
        let owned = |partition| {
            let keepers = Keepers::of(layout, partition);
            copies.iter().any(|n| keepers.is_owner(me, *n))
        };
        let shifts = layout.course().shifts.keys();
        let joining = shifts.filter(|it| owned(**it) && tenures.joining(**it).is_some()).count();
        let to_hand_on = self.to_leave(layout).into_iter().filter(|(partition, epoch)| {
            !way.cleared.get(partition).is_some_and(|cleared| cleared.is_done(*epoch))
        });
        let fetches = self.blobs.fetches();
        let waits = way.waits.iter().take(WAITS_MAX);
        OwnTransfer {
            to_copy: count(self.to_learn(layout).count()),
            copied: count(way.learned.len()),
            joining: count(joining),
            to_hand_on: count(to_hand_on.count()),
            extents_missing: fetches.missing,
            bytes_fetched: fetches.bytes,
            is_paused: self.repair.progress().paused,
            waits: waits
                .map(|(partition, what)| format!("partition {partition}: {what}"))
                .collect(),
            reencoding: self.own_reencoding(layout),
            safe_to_power_off: layout.member(me).is_none(),
            keep_disks: None,
        }
    }

    /// A change as people read it.
    pub(super) fn describe(&self, layout: &Layout, change: &MemberChange) -> String {
        match change {
            MemberChange::Remove(node) => format!("remove {}", self.name(*node)),
            MemberChange::Put(member) => {
                let what = if layout.member(member.node).is_some() { "set" } else { "add" };
                let capacity = ByteCount(u64::from(member.capacity.0) << 30);
                format!("{what} {} (zone {}, {capacity})", self.name(member.node), member.zone)
            }
        }
    }

    /// Partitions whose owners are not those of the plan yet, or do not have everything.
    fn left(&self, layout: &Layout) -> BTreeSet<Partition> {
        let goal = layout.course().goal.as_deref().unwrap_or(layout);
        let most = self.copies().last().copied().unwrap_or(1);
        let is_left = |partition: &Partition| {
            let owners = |layout| Keepers::of(layout, *partition).owners(most).to_vec();
            owners(layout) != owners(goal)
                || layout.shift(*partition).is_some_and(|shift| !shift.is_over())
        };
        layout.partitions().iter().filter(is_left).collect()
    }

    /// How many partitions have other owners than those of the plan, or owners that lack something.
    #[must_use]
    pub fn partitions_left(&self, layout: &Layout) -> u32 {
        u32::try_from(self.left(layout).len()).unwrap_or(u32::MAX)
    }

    /// How far the plan is that is being carried out, if there is one.
    #[must_use]
    pub fn progress(&self, layout: &Layout) -> Option<PlanProgress> {
        let course = layout.course();
        let commit = course.history.last().filter(|_| is_under_way(layout))?;
        let left = self.left(layout);
        let is_of_plan = |shift: &Shift| shift.epoch.version() >= commit.version;
        let changed = course.shifts.iter().filter(|(_, shift)| is_of_plan(shift));
        let done = changed.filter(|(partition, _)| !left.contains(partition)).count() as u64;
        let now = self.coordinator.site().clock.wall().0;
        let (elapsed, left) = (now.saturating_sub(commit.at) / 1_000, left.len() as u64);
        let stalled = self.stall(layout, Duration::from_secs(elapsed), done);
        let has_rate = stalled.is_none()
            && done > 0
            && done >= (done + left) / RATED
            && !self.awaits_reencoding();
        let count = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        Some(PlanProgress {
            what: commit.what.clone(),
            elapsed_seconds: elapsed,
            partitions: count(done + left),
            done: count(done),
            left_seconds: has_rate.then(|| elapsed.saturating_mul(left) / done),
            stalled,
        })
    }

    /// The layout in force, and what is planned.
    #[must_use]
    pub fn info(&self, layout: &Layout) -> LayoutInfo {
        let (course, deciders) = (layout.course(), layout.deciders().nodes);
        let report = layout.report();
        let members = report.nodes.iter().map(|node| MemberInfo {
            name: self.name(node.node),
            node_id: node.node,
            zone: node.zone.clone(),
            capacity: ByteCount(u64::from(node.capacity.0) << 30),
            partitions: u32::try_from(node.partitions).unwrap_or(u32::MAX),
            decides: deciders.contains(&node.node),
            leaves: course.goal.as_ref().is_some_and(|goal| goal.member(node.node).is_none()),
        });
        let mut members: Vec<MemberInfo> = members.collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        LayoutInfo {
            version: layout.version().0,
            partitions: layout.partitions().get(),
            members,
            is_moving: is_under_way(layout),
            partitions_left: self.partitions_left(layout),
            staged: self.staged(layout),
            history: course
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
        let staged = layout.course().staged.iter();
        staged.map(|change| StagedInfo { what: self.describe(layout, change) }).collect()
    }

    /// How far this node is.
    #[must_use]
    pub fn own_progress(&self, layout: &Layout) -> OwnTransfer {
        self.tell(layout).1
    }

    /// All moves that are under way.
    pub async fn transfers(&self, layout: &Layout) -> Transfers {
        let mut answers = self.ask_members(layout).await;
        let (mut nodes, mut silent) = (Vec::new(), Vec::new());
        for member in layout.members() {
            match answers.remove(&member.node) {
                Some(answer) => nodes
                    .push(NodeTransfer { name: self.name(member.node), transfer: answer.transfer }),
                None if layout.course().lost.contains(&member.node) => {}
                None => silent.push(self.name(member.node)),
            }
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        silent.sort();
        let peers = self.membership.gossip().peers().into_iter();
        let removed = peers.filter(|peer| is_removed(layout, peer)).map(|peer| peer.node);
        for (node, Answer { transfer, .. }) in self.ask_all(layout, removed).await {
            nodes.push(NodeTransfer { name: self.name(node), transfer });
        }
        Transfers {
            version: layout.version().0,
            is_moving: is_under_way(layout),
            progress: self.progress(layout),
            partitions_left: self.partitions_left(layout),
            partitions: layout.partitions().get(),
            nodes,
            silent,
        }
    }
}

/// Whether a node that is up was a member of this layout's cluster, and is none any more.
#[must_use]
pub fn is_removed(layout: &Layout, peer: &PeerState) -> bool {
    let fact = |name: &str| peer.facts.get(name).map_or("", String::as_str);
    peer.liveness == Liveness::Up
        && layout.member(peer.node).is_none()
        && fact(facts::CLUSTER) == layout.cluster().to_string()
        && !matches!(fact(facts::LAYOUT), "" | "0")
}
