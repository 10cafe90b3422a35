//! The rebalance planner, which moves a cluster toward its target layout one layout version at a
//! time.
//!
//! Each step changes at most one replica per partition. The step must satisfy the rules of
//! [`ReplicaAssignments`] for every replication factor in use, because an existing replica at
//! replication factor 5 may be a joining replica at replication factor 3.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::consensus::majority;
use crate::ring::{
    Epoch, LIST_LENGTH_MAX, Layout, LayoutAssignment, LayoutDraft, LayoutVersion, Member,
    Partition, Reassignment, VoterSet,
};
use crate::types::{DiskId, NodeId};

use super::assignments::{ProposedReplica, ReplicaAssignment, ReplicaAssignments, ReplicaProgress};
use super::rules::SourceRule;
use super::voters::VoterCandidates;

/// The divisor that limits the share of partitions that one step reassigns. The share is small
/// because in-flight requests to a reassigned partition must restart.
const REASSIGNMENT_DIVISOR: usize = 16;

/// The number of leading replicas that must be up before two of them swap places. The replica that
/// moves up joins again, so it needs the other two as sources.
const SWAP_SOURCES: usize = 3;

/// A node's rebalance progress, as of the layout version in the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// Partitions that the node will gain and has already copied, apart from the most recent
    /// writes.
    #[serde(rename = "l")]
    pub learned: BTreeSet<Partition>,
    /// Partitions under reassignment in which the node's replica is not waiting to join.
    #[serde(rename = "c")]
    pub counting: BTreeSet<Partition>,
    /// Partitions under reassignment for which the node holds all earlier decisions.
    #[serde(rename = "s")]
    pub settled: BTreeSet<Partition>,
    /// Partitions that the node has left and completely handed off.
    #[serde(rename = "e")]
    pub emptied: BTreeSet<Partition>,
    /// Whether the node is a metadata voter that has caught up.
    #[serde(rename = "d")]
    pub decides: bool,
    /// Whether the node has no hints or non-owned rows left. This matters only for nodes that are
    /// leaving.
    #[serde(rename = "i")]
    pub is_idle: bool,
}

/// The inputs of one rebalance step.
#[derive(Clone, Copy, Debug)]
pub struct StepInput<'a> {
    /// The progress reported by each member. A member without an entry is treated as down.
    pub told: &'a BTreeMap<NodeId, MoveProgress>,
    /// The replication factors in use.
    pub copies: &'a BTreeSet<usize>,
    /// The random nonce of the next layout version.
    pub nonce: u32,
}

impl ReplicaAssignments {
    /// Returns the assignments of a partition at replication factor `n`.
    #[must_use]
    pub fn of(layout: &Layout, partition: Partition, n: usize) -> Self {
        let list = layout.preference_list(partition);
        // All previous replicas of a range count, even if the range had more replicas then.
        let previous = list.fixed_replicas().map_or(n, |_| LIST_LENGTH_MAX);
        Self::from_replicas(list.owners(n), layout.reassignment(partition), previous)
    }

    /// Returns the assignments of the metadata voters.
    #[must_use]
    pub fn of_voters(voters: &VoterSet) -> Self {
        Self::from_replicas(
            &voters.nodes,
            Some(&voters.shift),
            voters.nodes.len().max(LIST_LENGTH_MAX),
        )
    }

    fn from_replicas(replicas: &[NodeId], reassignment: Option<&Reassignment>, n: usize) -> Self {
        let Some(reassignment) = reassignment else { return Self::first(replicas) };
        let slot = |node: NodeId, since| ReplicaAssignment { node, disk: None, since };
        let before = reassignment.before.iter().take(n);
        Self {
            epoch: reassignment.epoch,
            owners: replicas.iter().map(|node| slot(*node, reassignment.since(*node))).collect(),
            before: before.map(|assignment| slot(assignment.node, assignment.since)).collect(),
            leaving: reassignment.leaving.clone(),
        }
    }
}

/// Computes the next layout on the way to the target of `layout`, or returns `None` if no step is
/// possible now.
#[must_use]
pub fn advance(layout: &Layout, input: &StepInput<'_>) -> Option<LayoutDraft> {
    advance_with_min_length(layout, input, 0)
}

/// Like [`advance`], but never shortens a preference list below `length_min` nodes.
#[must_use]
pub fn advance_with_min_length(
    layout: &Layout,
    input: &StepInput<'_>,
    length_min: usize,
) -> Option<LayoutDraft> {
    advance_within(layout, input, StepLimits { length_min, ..StepLimits::default() })
}

/// Lower bounds for a rebalance step, which follow from the buckets and the members' releases.
#[derive(Clone, Debug, Default)]
pub struct StepLimits {
    /// The length below which no preference list is shortened.
    pub length_min: usize,
    /// The number of metadata voters whose failure tolerance is not given up for that of a zone.
    pub voters_min: usize,
    /// The sources that a joining replica can do without.
    pub sources: SourceRule,
}

/// Like [`advance`], but respects `limits`.
#[must_use]
pub fn advance_within(
    layout: &Layout,
    input: &StepInput<'_>,
    limits: StepLimits,
) -> Option<LayoutDraft> {
    let mut builder = NextLayoutBuilder { limits, ..NextLayoutBuilder::from(layout, input) };
    for partition in layout.ring_partitions() {
        builder.advance_partition(partition);
    }
    builder.advance_ranges();
    builder.advance_voters();
    builder.finish_if_complete();
    builder.has_changed.then_some(builder.next)
}

/// Returns the preference list that is one step closer to `target`, or `None` if the lists are
/// equal. A step changes either one replica or only the fallback nodes.
fn step_toward(
    list: &[NodeId],
    target: &[NodeId],
    max_replication_factor: usize,
) -> Option<Vec<NodeId>> {
    let mut next = list.to_vec();
    let wrong = (0..target.len().min(max_replication_factor))
        .find(|&slot| list.get(slot) != Some(&target[slot]));
    if let Some(slot) = wrong {
        let wanted = target[slot];
        if let Some(at) = list.iter().position(|node| *node == wanted) {
            next.swap(slot, at);
        } else if slot == next.len() {
            next.push(wanted);
        } else {
            // The replaced node stays on as a fallback node until the list reaches its target.
            let former = std::mem::replace(&mut next[slot], wanted);
            next.push(former);
            next.truncate(LIST_LENGTH_MAX);
        }
        return Some(next);
    }
    if target.len() < list.len().min(max_replication_factor) {
        next.truncate(list.len().min(max_replication_factor) - 1);
        return Some(next);
    }
    (list != target).then(|| target.to_vec())
}

/// Returns the list without the replica `removed`. A replica of the target layout takes its
/// position, if one is still missing.
fn remove_replica(
    list: &[NodeId],
    removed: NodeId,
    target: &[NodeId],
    max_replication_factor: usize,
) -> Vec<NodeId> {
    let (replicas, fallbacks) = list.split_at(list.len().min(max_replication_factor));
    let successor =
        target.iter().take(max_replication_factor).find(|node| !replicas.contains(node)).copied();
    let place = |node: &NodeId| if *node == removed { successor } else { Some(*node) };
    let is_wanted = |node: &&NodeId| Some(**node) != successor && target.contains(node);
    replicas.iter().filter_map(place).chain(fallbacks.iter().filter(is_wanted).copied()).collect()
}

/// Returns the list in which `absent`, one of the leading replicas, has swapped places with a later
/// node that leads the target. This is the only possible first step if no new node can replace it.
fn demote(list: &[NodeId], absent: NodeId, target: &[NodeId]) -> Option<Vec<NodeId>> {
    let slot = list.iter().take(SWAP_SOURCES).position(|node| *node == absent)?;
    let leads_target = |at: &usize| target.iter().take(SWAP_SOURCES).any(|node| *node == list[*at]);
    let mut next = list.to_vec();
    next.swap(slot, (SWAP_SOURCES..list.len()).find(leads_target)?);
    Some(next)
}

pub(super) struct NextLayoutBuilder<'a> {
    pub(super) layout: &'a Layout,
    pub(super) input: &'a StepInput<'a>,
    pub(super) epoch: Epoch,
    max_replication_factor: usize,
    limits: StepLimits,
    /// Abandoned members that are still down.
    pub(super) lost: BTreeSet<NodeId>,
    /// Members that are abandoned or marked out, and are still down.
    absent: BTreeSet<NodeId>,
    pub(super) next: LayoutDraft,
    pub(super) has_changed: bool,
    pub(super) reassigned: usize,
}

/// A proposed replica set for one replication factor.
struct ReplicaProposal {
    proposed_replicas: Vec<ProposedReplica>,
    /// The node that gains rows in this step, if any.
    joining: Option<NodeId>,
}

impl<'a> NextLayoutBuilder<'a> {
    fn from(layout: &'a Layout, input: &'a StepInput<'a>) -> Self {
        let version = LayoutVersion(layout.version().0.saturating_add(1));
        let mut next = layout.successor();
        next.rebalance.nonce = input.nonce;
        let is_down = |node: &NodeId| !input.told.contains_key(node);
        let lost: BTreeSet<NodeId> =
            layout.rebalance().lost.iter().copied().filter(is_down).collect();
        let out = layout.rebalance().healing.out.keys().copied().filter(is_down);
        let absent: BTreeSet<NodeId> = out.chain(lost.iter().copied()).collect();
        Self {
            layout,
            input,
            epoch: Epoch::of(version, input.nonce),
            max_replication_factor: input.copies.last().copied().unwrap_or(1),
            limits: StepLimits::default(),
            lost,
            absent,
            next,
            has_changed: false,
            reassigned: 0,
        }
    }

    pub(super) fn reassignments_per_step(&self) -> usize {
        self.layout.partition_count().div_ceil(REASSIGNMENT_DIVISOR)
    }

    fn nodes_where(&self, predicate: impl Fn(&MoveProgress) -> bool) -> BTreeSet<NodeId> {
        let matching = self.input.told.iter().filter(|(_, matching)| predicate(matching));
        matching.map(|(node, _)| *node).collect()
    }

    pub(super) fn progress(&self, partition: Partition) -> ReplicaProgress {
        ReplicaProgress {
            counting: self.nodes_where(|report| report.counting.contains(&partition)),
            settled: self.nodes_where(|report| report.settled.contains(&partition)),
        }
    }

    /// Advances one partition by at most one step.
    fn advance_partition(&mut self, partition: Partition) {
        let is_stable = self.layout.reassignment(partition).is_none_or(Reassignment::is_over);
        if !is_stable {
            self.record_progress(partition);
        }
        let Some(target) = self.layout.rebalance().goal.as_deref() else { return };
        let list = self.layout.preference_list(partition);
        let wanted = target.preference_list(partition);
        if list.all() == wanted.all() {
            return;
        }
        // Remove the replicas that hold no usable data first: absent nodes and unfinished joins.
        let replicas = list.all().iter().take(self.max_replication_factor).copied();
        let lost = replicas.filter(|node| self.absent.contains(node));
        let removed =
            self.pending_joins(partition).chain(lost).find(|node| !wanted.all().contains(node));
        let after_removal = removed.map(|node| {
            remove_replica(list.all(), node, wanted.all(), self.max_replication_factor)
        });
        let after_step = step_toward(list.all(), wanted.all(), self.max_replication_factor);
        let replicas_of =
            |list: &[NodeId]| list[..list.len().min(self.max_replication_factor)].to_vec();
        let length_min = self.limits.length_min.min(list.all().len());
        // A member with a reserved slot is not removed, but must make way too.
        let leading = list.owners(SWAP_SOURCES).iter().copied().find(|it| self.absent.contains(it));
        let after_demotion = removed
            .or(leading)
            .filter(|_| self.input.copies.first() < Some(&SWAP_SOURCES))
            .and_then(|node| demote(list.all(), node, wanted.all()));
        let candidates = after_removal.into_iter().chain(after_step).chain(after_demotion);
        for next in candidates.filter(|next| next.len() >= length_min) {
            if replicas_of(&next) == replicas_of(list.all()) {
                // Only fallback nodes change, so no new epoch is needed.
                return self.set_list(partition, next);
            }
            if self.reassigned < self.reassignments_per_step() && self.may_change(partition, &next)
            {
                return self.change(partition, next);
            }
        }
    }

    /// Returns the joining replicas that do not count yet.
    pub(super) fn pending_joins(&self, partition: Partition) -> impl Iterator<Item = NodeId> {
        let counting = self.progress(partition).counting;
        let assignments =
            ReplicaAssignments::of(self.layout, partition, self.max_replication_factor);
        let joining_nodes: Vec<NodeId> = assignments.newcomers().map(|slot| slot.node).collect();
        joining_nodes.into_iter().filter(move |node| !counting.contains(node))
    }

    /// Records the finished parts of a partition's current reassignment.
    pub(super) fn record_progress(&mut self, partition: Partition) {
        let is_over = self.is_over(partition);
        let emptied = self.nodes_where(|report| report.emptied.contains(&partition));
        let lost = &self.lost;
        let Some(reassignment) = self.next.rebalance.reassignments.get_mut(&partition) else {
            return;
        };
        let before = reassignment.clone();
        reassignment.leaving.retain(|node| !emptied.contains(node) && !lost.contains(node));
        if is_over {
            reassignment.before.clear();
        }
        self.has_changed |= *reassignment != before;
    }

    fn is_over(&self, partition: Partition) -> bool {
        let progress = self.progress(partition);
        let is_over =
            |n: &usize| ReplicaAssignments::of(self.layout, partition, *n).is_over(&progress);
        self.input.copies.iter().all(is_over)
    }

    /// Translates the preference list `next` into a proposal for replication factor `n`.
    fn propose(&self, partition: Partition, next: &[NodeId], n: usize) -> ReplicaProposal {
        let list = self.layout.preference_list(partition);
        let place_in = |list: &[NodeId], node| list.iter().position(|other| *other == node);
        let has_gained = |node: &NodeId| {
            let owned = self.input.copies.iter().filter(|copies| {
                let is_owner = |list| place_in(list, *node).is_some_and(|place| place < **copies);
                is_owner(next) && !is_owner(list.all())
            });
            owned.count() > 0
        };
        let place = |node: &NodeId| match has_gained(node) {
            true => ProposedReplica::Given { node: *node, disk: DiskId::from_bytes([0; 16]) },
            false => ProposedReplica::Kept(*node),
        };
        ReplicaProposal {
            proposed_replicas: next.iter().take(n).map(place).collect(),
            joining: next.iter().copied().find(has_gained),
        }
    }

    /// Returns whether the rules allow the change to `next` now, for every replication factor.
    fn may_change(&self, partition: Partition, next: &[NodeId]) -> bool {
        let mut progress = self.progress(partition);
        if self.is_allowed(partition, next, &progress) {
            return true;
        }
        // If the replica set shrinks, no node can replace an abandoned joining replica, and other
        // replicas must move up before it can leave. It responds to no request, so it is equivalent
        // to a replica that failed just after it had caught up.
        let [current, wanted] = [self.layout, self.layout.target()]
            .map(|it| it.preference_list(partition).owners(self.max_replication_factor).len());
        progress.counting.extend(&self.lost);
        wanted < current && self.is_allowed(partition, next, &progress)
    }

    fn is_allowed(
        &self,
        partition: Partition,
        next: &[NodeId],
        progress: &ReplicaProgress,
    ) -> bool {
        let has_learned = |node: &NodeId| {
            self.input.told.get(node).is_some_and(|report| report.learned.contains(&partition))
        };
        self.input.copies.iter().all(|&n| {
            let ReplicaProposal { proposed_replicas, joining } = self.propose(partition, next, n);
            let assignments = ReplicaAssignments::of(self.layout, partition, n);
            let is_same = proposed_replicas.len() == assignments.owners.len()
                && proposed_replicas
                    .iter()
                    .zip(&assignments.owners)
                    .all(|(place, slot)| *place == ProposedReplica::Kept(slot.node));
            joining.iter().all(has_learned)
                && (is_same
                    || assignments
                        .next(&proposed_replicas, progress, self.epoch)
                        .is_ok_and(|next| self.can_rejoin(&next) || self.is_spared(partition, n)))
        })
    }

    /// Returns false if a replica moves up in the list, and would then need the data of a member
    /// that is out. Such a replica could never count again.
    fn can_rejoin(&self, next: &ReplicaAssignments) -> bool {
        let mut sources: BTreeSet<NodeId> = next.before.iter().map(|it| it.node).collect();
        let moves_up = next.newcomers().any(|it| sources.remove(&it.node));
        let out = &self.absent - &self.lost;
        !moves_up || sources.is_disjoint(&out) || next.is_enough(&(&sources - &out))
    }

    /// Returns whether a join needs no majority at factor `n`, although members are absent.
    fn is_spared(&self, partition: Partition, n: usize) -> bool {
        let (list, rule) = (self.layout.preference_list(partition), &self.limits.sources);
        let absent = list.all().iter().filter(|it| self.absent.contains(it)).count();
        rule.factors.contains(&n)
            && !rule.factors_for(partition, absent, list.all().len()).contains(&n)
    }

    fn change(&mut self, partition: Partition, next: Vec<NodeId>) {
        let list = self.layout.preference_list(partition);
        let (list, max_replication_factor) = (list.all(), self.max_replication_factor);
        let joining = self.propose(partition, &next, max_replication_factor).joining;
        let former = self.next.rebalance.reassignments.get(&partition).cloned().unwrap_or_default();
        let since =
            |node: NodeId| if joining == Some(node) { self.epoch } else { former.since(node) };
        let assignment = |node: &NodeId| LayoutAssignment { node: *node, since: since(*node) };
        let before = list.iter().take(max_replication_factor);
        let before =
            before.map(|node| LayoutAssignment { node: *node, since: former.since(*node) });
        let has_lost = |node: &NodeId| {
            self.input.copies.iter().any(|&n| {
                let owns = |list: &[NodeId]| list.iter().take(n).any(|owner| owner == node);
                owns(list) && !owns(&next)
            })
        };
        let lost = &self.lost;
        let mut leaving = former.leaving.clone();
        leaving.extend(list.iter().copied().filter(|node| has_lost(node) && !lost.contains(node)));
        leaving.retain(|node| Some(*node) != joining);
        let reassignment = Reassignment {
            epoch: self.epoch,
            assignments: next
                .iter()
                .take(max_replication_factor)
                .map(assignment)
                .filter(|assignment| assignment.since != Epoch::FIRST)
                .collect(),
            before: before.collect(),
            leaving,
        };
        self.next.rebalance.reassignments.insert(partition, reassignment);
        self.set_list(partition, next);
        self.reassigned += 1;
    }

    fn set_list(&mut self, partition: Partition, next: Vec<NodeId>) {
        let index = self.layout.ring_index(partition);
        if let Some(list) = index.and_then(|index| self.next.lists.get_mut(index)) {
            *list = next;
            self.has_changed = true;
        }
    }

    /// Advances the metadata voter set by at most one step. Voters that are leaving the cluster or
    /// are marked out are replaced first.
    fn advance_voters(&mut self) {
        let voters = self.layout.voters();
        let assignments = ReplicaAssignments::of_voters(&voters);
        let caught_up = self.nodes_where(|report| report.decides);
        let progress = ReplicaProgress { counting: caught_up.clone(), settled: caught_up };
        let mut next = voters.clone();
        if !next.shift.before.is_empty() && assignments.is_over(&progress) {
            next.shift.before.clear();
        }
        if let Some(nodes) = self.next_voters(&voters.nodes) {
            let place = |node: &NodeId| match voters.nodes.contains(node) {
                true => ProposedReplica::Kept(*node),
                false => ProposedReplica::Given { node: *node, disk: DiskId::from_bytes([0; 16]) },
            };
            let proposed_replicas: Vec<ProposedReplica> = nodes.iter().map(place).collect();
            if let Ok(changed) = assignments.next(&proposed_replicas, &progress, self.epoch) {
                let assignment = |slot: &ReplicaAssignment| LayoutAssignment {
                    node: slot.node,
                    since: slot.since,
                };
                let later = |assignment: &LayoutAssignment| assignment.since != Epoch::FIRST;
                next.nodes = nodes;
                next.shift = Reassignment {
                    epoch: self.epoch,
                    assignments: changed.owners.iter().map(assignment).filter(later).collect(),
                    before: changed.before.iter().map(assignment).collect(),
                    leaving: BTreeSet::new(),
                };
            }
        }
        if next != voters {
            self.next.rebalance.voters = Some(next);
            self.has_changed = true;
        }
    }

    /// Returns the next voter set, or `None` if it should not change now. At most one voter leaves
    /// per step.
    fn next_voters(&self, current: &[NodeId]) -> Option<Vec<NodeId>> {
        self.layout.rebalance().goal.as_ref()?;
        let candidates = VoterCandidates::of(self.layout, self.limits.voters_min);
        let stays = |node: &NodeId| candidates.contains(*node);
        let is_up = |node: NodeId| self.input.told.contains_key(&node);
        // Absent voters leave first, starting with one that was still joining. If a running
        // voter left before them, the remaining voters might lack a majority, and no further step
        // could be decided.
        let is_joining = |node: &NodeId| {
            let assignments = ReplicaAssignments::of_voters(&self.layout.voters());
            assignments.newcomers().any(|slot| slot.node == *node)
        };
        let order = |(_, node): &(usize, &NodeId)| {
            let is_lost = self.absent.contains(node);
            (!(is_lost && is_joining(node)), !is_lost)
        };
        let leaving = current.iter().enumerate().filter(|(_, node)| !stays(node));
        let Some((at, _)) = leaving.min_by_key(order) else {
            return candidates.step(current, is_up);
        };
        let mut next = current.to_vec();
        match candidates.best_addition(current, is_up) {
            Some(other) => next[at] = other,
            None if current.iter().any(stays) => drop(next.remove(at)),
            // No voter of the target layout would remain to decide the next step.
            None => return None,
        }
        let running = next.iter().filter(|node| is_up(**node)).count();
        (running >= majority(next.len())).then_some(next)
    }

    /// Completes the plan once all partitions and voters match the target layout, and all leaving
    /// members are drained.
    fn finish_if_complete(&mut self) {
        let Some(target) = self.layout.rebalance().goal.as_deref() else { return };
        if self.has_changed || self.next_voters(&self.layout.voters().nodes).is_some() {
            return;
        }
        let is_at_target = |partition| {
            self.layout.preference_list(partition) == target.preference_list(partition)
                && self
                    .layout
                    .reassignment(partition)
                    .is_none_or(|it| !self.layout.rebalance().waits_for(it))
        };
        let stays = |member: &Member| target.member(member.node).is_some();
        let voters = self.layout.voters();
        let lost = &self.lost;
        let is_drained = |member: &Member| {
            let report = self.input.told.get(&member.node);
            lost.contains(&member.node) || report.is_some_and(|report| report.is_idle)
        };
        let mut leaving_members = self.layout.members().iter().filter(|member| !stays(member));
        if self.layout.all_partitions().all(is_at_target)
            && voters.shift.before.is_empty()
            && voters.nodes.iter().all(|node| target.member(*node).is_some())
            && leaving_members.all(is_drained)
        {
            self.next.members = target.members().to_vec();
            self.next.rebalance.goal = None;
            self.next.rebalance.lost = BTreeSet::new();
            self.next.rebalance.origin = Vec::new();
            self.next.rebalance.automatic = false;
            self.next.rebalance.healing.origin_out.clear();
            self.has_changed = true;
        }
    }
}
