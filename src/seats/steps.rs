//! The rebalance planner, which moves a cluster toward its target layout one layout version at a
//! time.
//!
//! Each step changes at most one replica per partition. The step must satisfy the rules of
//! [`Seats`] for every replication factor in use, because an existing replica at replication factor
//! 5 may be a joining replica at replication factor 3.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::consensus::majority;
use crate::ring::{
    Epoch, LIST_LENGTH_MAX, Layout, LayoutAssignment, LayoutDraft, LayoutVersion, Member,
    Partition, Reassignment, VoterSet,
};
use crate::types::{DiskId, NodeId};

use super::record::{Place, Progress, Seat, Seats};

/// One step reassigns at most one in this many partitions, because in-flight requests to a
/// reassigned partition must restart.
const GIVEN_AT_ONCE: usize = 16;

/// The desired number of metadata voters, if the cluster has enough members.
const DECIDERS_WANTED: usize = 7;

/// A node's rebalance progress, as of the layout version in the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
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
pub struct Around<'a> {
    /// The progress reported by each member. A member without an entry is treated as down.
    pub told: &'a BTreeMap<NodeId, Told>,
    /// The replication factors in use.
    pub copies: &'a BTreeSet<usize>,
    /// The random nonce of the next layout version.
    pub word: u32,
}

impl Seats {
    /// Returns the assignments of a partition at replication factor `n`.
    #[must_use]
    pub fn of(layout: &Layout, partition: Partition, n: usize) -> Self {
        let list = layout.preference_list(partition);
        Self::among(list.owners(n), layout.shift(partition), n)
    }

    /// Returns the assignments of the metadata voters.
    #[must_use]
    pub fn of_deciders(circle: &VoterSet) -> Self {
        Self::among(&circle.nodes, Some(&circle.shift), circle.nodes.len().max(LIST_LENGTH_MAX))
    }

    fn among(owners: &[NodeId], shift: Option<&Reassignment>, n: usize) -> Self {
        let Some(shift) = shift else { return Self::first(owners) };
        let seat = |node: NodeId, since| Seat { node, disk: None, since };
        let before = shift.before.iter().take(n);
        Self {
            epoch: shift.epoch,
            owners: owners.iter().map(|node| seat(*node, shift.since(*node))).collect(),
            before: before.map(|tenure| seat(tenure.node, tenure.since)).collect(),
            leaving: shift.leaving.clone(),
        }
    }
}

/// Computes the next layout on the way to the target of `layout`, or returns `None` if no step is
/// possible now.
#[must_use]
pub fn advance(layout: &Layout, around: &Around<'_>) -> Option<LayoutDraft> {
    advance_keeping(layout, around, 0)
}

/// Like [`advance`], but never shortens a preference list below `length_min` nodes.
#[must_use]
pub fn advance_keeping(
    layout: &Layout,
    around: &Around<'_>,
    length_min: usize,
) -> Option<LayoutDraft> {
    let mut way = Way { length_min, ..Way::from(layout, around) };
    for partition in layout.partitions().iter() {
        way.pass(partition);
    }
    way.pass_deciders();
    way.end_if_there();
    way.has_changed.then_some(way.next)
}

/// Returns the preference list that is one step closer to `goal`, or `None` if the lists are equal.
/// A step changes either one replica or only the fallback nodes.
fn toward(list: &[NodeId], goal: &[NodeId], most: usize) -> Option<Vec<NodeId>> {
    let mut next = list.to_vec();
    let wrong = (0..goal.len().min(most)).find(|&slot| list.get(slot) != Some(&goal[slot]));
    if let Some(slot) = wrong {
        let wanted = goal[slot];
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
    if goal.len() < list.len().min(most) {
        next.truncate(list.len().min(most) - 1);
        return Some(next);
    }
    (list != goal).then(|| goal.to_vec())
}

/// Returns the list without the replica `useless`. A replica of the target layout takes its
/// position, if one is still missing.
fn without(list: &[NodeId], useless: NodeId, goal: &[NodeId], most: usize) -> Vec<NodeId> {
    let (owners, behind) = list.split_at(list.len().min(most));
    let successor = goal.iter().take(most).find(|node| !owners.contains(node)).copied();
    let place = |node: &NodeId| if *node == useless { successor } else { Some(*node) };
    let is_wanted = |node: &&NodeId| Some(**node) != successor && goal.contains(node);
    owners.iter().filter_map(place).chain(behind.iter().filter(is_wanted).copied()).collect()
}

/// A builder for the next layout.
struct Way<'a> {
    layout: &'a Layout,
    around: &'a Around<'a>,
    epoch: Epoch,
    most: usize,
    /// The length below which no preference list is shortened.
    length_min: usize,
    /// Abandoned members that are still down.
    lost: BTreeSet<NodeId>,
    next: LayoutDraft,
    has_changed: bool,
    given: usize,
}

/// A proposed replica set for one replication factor.
struct Step {
    places: Vec<Place>,
    /// The node that gains rows in this step, if any.
    newcomer: Option<NodeId>,
}

impl<'a> Way<'a> {
    fn from(layout: &'a Layout, around: &'a Around<'a>) -> Self {
        let version = LayoutVersion(layout.version().0.saturating_add(1));
        let mut next = layout.successor();
        next.course.word = around.word;
        let lost = layout.course().lost.iter().filter(|node| !around.told.contains_key(node));
        Self {
            layout,
            around,
            epoch: Epoch::of(version, around.word),
            most: around.copies.last().copied().unwrap_or(1),
            length_min: 0,
            lost: lost.copied().collect(),
            next,
            has_changed: false,
            given: 0,
        }
    }

    fn given_at_once(&self) -> usize {
        self.next.lists.len().div_ceil(GIVEN_AT_ONCE)
    }

    fn nodes_that(&self, did: impl Fn(&Told) -> bool) -> BTreeSet<NodeId> {
        let told = self.around.told.iter().filter(|(_, told)| did(told));
        told.map(|(node, _)| *node).collect()
    }

    fn progress(&self, partition: Partition) -> Progress {
        Progress {
            counting: self.nodes_that(|told| told.counting.contains(&partition)),
            settled: self.nodes_that(|told| told.settled.contains(&partition)),
        }
    }

    /// Advances one partition by at most one step.
    fn pass(&mut self, partition: Partition) {
        let is_calm = self.layout.shift(partition).is_none_or(Reassignment::is_over);
        if !is_calm {
            self.end_change(partition);
        }
        let Some(goal) = self.layout.course().goal.as_deref() else { return };
        let list = self.layout.preference_list(partition);
        let wanted = goal.preference_list(partition);
        if list.all() == wanted.all() {
            return;
        }
        // Remove the replicas that hold no usable data first: abandoned nodes and unfinished joins.
        let owners = list.all().iter().take(self.most).copied();
        let lost = owners.filter(|node| self.lost.contains(node));
        let useless = self.waiting(partition).chain(lost).find(|node| !wanted.all().contains(node));
        let fewer = useless.map(|node| without(list.all(), node, wanted.all(), self.most));
        let nearer = toward(list.all(), wanted.all(), self.most);
        let owned = |list: &[NodeId]| list[..list.len().min(self.most)].to_vec();
        let length_min = self.length_min.min(list.all().len());
        for next in fewer.into_iter().chain(nearer).filter(|next| next.len() >= length_min) {
            if owned(&next) == owned(list.all()) {
                // Only fallback nodes change, so no new epoch is needed.
                return self.set_list(partition, next);
            }
            if self.given < self.given_at_once() && self.may_change(partition, &next) {
                return self.change(partition, next);
            }
        }
    }

    /// Returns the joining replicas that do not count yet.
    fn waiting(&self, partition: Partition) -> impl Iterator<Item = NodeId> {
        let counting = self.progress(partition).counting;
        let seats = Seats::of(self.layout, partition, self.most);
        let newcomers: Vec<NodeId> = seats.newcomers().map(|seat| seat.node).collect();
        newcomers.into_iter().filter(move |node| !counting.contains(node))
    }

    /// Records the finished parts of a partition's current reassignment.
    fn end_change(&mut self, partition: Partition) {
        let is_over = self.is_over(partition);
        let emptied = self.nodes_that(|told| told.emptied.contains(&partition));
        let lost = &self.lost;
        let Some(shift) = self.next.course.shifts.get_mut(&partition) else { return };
        let before = shift.clone();
        shift.leaving.retain(|node| !emptied.contains(node) && !lost.contains(node));
        if is_over {
            shift.before.clear();
        }
        self.has_changed |= *shift != before;
    }

    fn is_over(&self, partition: Partition) -> bool {
        let progress = self.progress(partition);
        let is_over = |n: &usize| Seats::of(self.layout, partition, *n).is_over(&progress);
        self.around.copies.iter().all(is_over)
    }

    /// Translates the preference list `next` into a proposal for replication factor `n`.
    fn step(&self, partition: Partition, next: &[NodeId], n: usize) -> Step {
        let list = self.layout.preference_list(partition);
        let place_in = |list: &[NodeId], node| list.iter().position(|other| *other == node);
        let has_gained = |node: &NodeId| {
            let owned = self.around.copies.iter().filter(|copies| {
                let is_owner = |list| place_in(list, *node).is_some_and(|place| place < **copies);
                is_owner(next) && !is_owner(list.all())
            });
            owned.count() > 0
        };
        let place = |node: &NodeId| match has_gained(node) {
            true => Place::Given { node: *node, disk: DiskId::from_bytes([0; 16]) },
            false => Place::Kept(*node),
        };
        Step {
            places: next.iter().take(n).map(place).collect(),
            newcomer: next.iter().copied().find(has_gained),
        }
    }

    /// Returns whether the rules allow the change to `next` now, for every replication factor.
    fn may_change(&self, partition: Partition, next: &[NodeId]) -> bool {
        let progress = self.progress(partition);
        let has_learned = |node: &NodeId| {
            self.around.told.get(node).is_some_and(|told| told.learned.contains(&partition))
        };
        self.around.copies.iter().all(|&n| {
            let Step { places, newcomer } = self.step(partition, next, n);
            let seats = Seats::of(self.layout, partition, n);
            let is_same = places.len() == seats.owners.len()
                && places
                    .iter()
                    .zip(&seats.owners)
                    .all(|(place, seat)| *place == Place::Kept(seat.node));
            newcomer.iter().all(has_learned)
                && (is_same || seats.next(&places, &progress, self.epoch).is_ok())
        })
    }

    fn change(&mut self, partition: Partition, next: Vec<NodeId>) {
        let list = self.layout.preference_list(partition);
        let (list, most) = (list.all(), self.most);
        let newcomer = self.step(partition, &next, most).newcomer;
        let former = self.next.course.shifts.get(&partition).cloned().unwrap_or_default();
        let since =
            |node: NodeId| if newcomer == Some(node) { self.epoch } else { former.since(node) };
        let tenure = |node: &NodeId| LayoutAssignment { node: *node, since: since(*node) };
        let before = list.iter().take(most);
        let before =
            before.map(|node| LayoutAssignment { node: *node, since: former.since(*node) });
        let has_lost = |node: &NodeId| {
            self.around.copies.iter().any(|&n| {
                let owns = |list: &[NodeId]| list.iter().take(n).any(|owner| owner == node);
                owns(list) && !owns(&next)
            })
        };
        let lost = &self.lost;
        let mut leaving = former.leaving.clone();
        leaving.extend(list.iter().copied().filter(|node| has_lost(node) && !lost.contains(node)));
        leaving.retain(|node| Some(*node) != newcomer);
        let shift = Reassignment {
            epoch: self.epoch,
            tenures: next
                .iter()
                .take(most)
                .map(tenure)
                .filter(|tenure| tenure.since != Epoch::FIRST)
                .collect(),
            before: before.collect(),
            leaving,
        };
        self.next.course.shifts.insert(partition, shift);
        self.set_list(partition, next);
        self.given += 1;
    }

    fn set_list(&mut self, partition: Partition, next: Vec<NodeId>) {
        if let Some(list) = self.next.lists.get_mut(partition.as_u32() as usize) {
            *list = next;
            self.has_changed = true;
        }
    }

    /// Advances the metadata voter set by at most one step, replacing voters that are leaving the
    /// cluster.
    fn pass_deciders(&mut self) {
        let circle = self.layout.deciders();
        let seats = Seats::of_deciders(&circle);
        let deciding = self.nodes_that(|told| told.decides);
        let progress = Progress { counting: deciding.clone(), settled: deciding };
        let mut next = circle.clone();
        if !next.shift.before.is_empty() && seats.is_over(&progress) {
            next.shift.before.clear();
        }
        if let Some(nodes) = self.next_deciders(&circle.nodes) {
            let place = |node: &NodeId| match circle.nodes.contains(node) {
                true => Place::Kept(*node),
                false => Place::Given { node: *node, disk: DiskId::from_bytes([0; 16]) },
            };
            let places: Vec<Place> = nodes.iter().map(place).collect();
            if let Ok(changed) = seats.next(&places, &progress, self.epoch) {
                let tenure = |seat: &Seat| LayoutAssignment { node: seat.node, since: seat.since };
                let later = |tenure: &LayoutAssignment| tenure.since != Epoch::FIRST;
                next.nodes = nodes;
                next.shift = Reassignment {
                    epoch: self.epoch,
                    tenures: changed.owners.iter().map(tenure).filter(later).collect(),
                    before: changed.before.iter().map(tenure).collect(),
                    leaving: BTreeSet::new(),
                };
            }
        }
        if next != circle {
            self.next.course.deciders = Some(next);
            self.has_changed = true;
        }
    }

    /// Returns the next voter set, or `None` if it should not change now. At most one voter leaves
    /// per step. The set grows to an odd size where possible, because an even size tolerates no
    /// additional failure.
    fn next_deciders(&self, now: &[NodeId]) -> Option<Vec<NodeId>> {
        let goal = self.layout.course().goal.as_deref()?;
        let members = goal.members().iter().map(|member| member.node);
        let mut new = members.clone().filter(|node| {
            // Do not add a member that is down, because the change would have to wait for it.
            !now.contains(node) && self.around.told.contains_key(node)
        });
        let mut next = now.to_vec();
        let stays = |node: &NodeId| goal.member(*node).is_some();
        let is_up = |node: &NodeId| self.around.told.contains_key(node);
        // Abandoned voters leave first, starting with one that was still joining. If a running
        // voter left before them, the remaining voters might lack a majority, and no further step
        // could be decided.
        let is_unseated = |node: &NodeId| {
            let seats = Seats::of_deciders(&self.layout.deciders());
            seats.newcomers().any(|seat| seat.node == *node)
        };
        let order = |(_, node): &(usize, &NodeId)| {
            let is_lost = self.lost.contains(node);
            (!(is_lost && is_unseated(node)), !is_lost)
        };
        let leaving = now.iter().enumerate().filter(|(_, node)| !stays(node));
        if let Some((at, _)) = leaving.min_by_key(order) {
            match new.next() {
                Some(other) => next[at] = other,
                None if now.iter().any(stays) => drop(next.remove(at)),
                // No voter of the target layout would remain to decide the next step.
                None => return None,
            }
            let running = next.iter().filter(|node| is_up(node)).count();
            return (running >= majority(next.len())).then_some(next);
        }
        let wanted = members.count().min(DECIDERS_WANTED);
        let wanted = if wanted.is_multiple_of(2) { wanted - 1 } else { wanted };
        let more = if now.len().is_multiple_of(2) { 1 } else { 2 };
        if now.len() >= wanted {
            return None;
        }
        next.extend(new.take(more));
        (next.len() == now.len() + more).then_some(next)
    }

    /// Completes the plan once all partitions and voters match the target layout, and all leaving
    /// members are drained.
    fn end_if_there(&mut self) {
        let Some(goal) = self.layout.course().goal.as_deref() else { return };
        if self.has_changed || self.next_deciders(&self.layout.deciders().nodes).is_some() {
            return;
        }
        let is_there = |partition| {
            let list = self.layout.preference_list(partition);
            list.all() == goal.preference_list(partition).all()
                && self.layout.shift(partition).is_none_or(Reassignment::is_over)
        };
        let stays = |member: &Member| goal.member(member.node).is_some();
        let deciders = self.layout.deciders();
        let lost = &self.lost;
        let is_free = |member: &Member| {
            let told = self.around.told.get(&member.node);
            lost.contains(&member.node) || told.is_some_and(|told| told.is_idle)
        };
        let mut going = self.layout.members().iter().filter(|member| !stays(member));
        if self.layout.partitions().iter().all(is_there)
            && deciders.shift.before.is_empty()
            && deciders.nodes.iter().all(|node| goal.member(*node).is_some())
            && going.all(is_free)
        {
            self.next.members = goal.members().to_vec();
            self.next.course.goal = None;
            self.next.course.lost = BTreeSet::new();
            self.next.course.origin = Vec::new();
            self.has_changed = true;
        }
    }
}
