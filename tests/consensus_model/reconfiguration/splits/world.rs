//! The split model's state and transitions. Nodes, keys, layouts and partitions are identified by
//! index, so that a state is small and cheap to copy.
//!
//! These reductions keep the search small:
//! - A node adopts only layouts that start an epoch. The other layouts only record progress.
//! - A round fences all nodes in one step. Earlier fences would only reject more writes.
//! - An exchange, a handoff and a recomputation of leaves each take one step.

use std::collections::BTreeSet;

use quorate_base::consensus::majority;
use quorate_base::reconfiguration::{
    PurgeAgreement, ReplicaAssignments, ReplicaProgress, has_merged_enough, may_drop_replica,
    may_purge_tombstones, replica_counts,
};
use quorate_base::ring::{BoundsChanges, Epoch, Layout, Partition};
use quorate_base::types::NodeId;
use stateright::{Model, Property};

use crate::plan::node;
use crate::world::SAFETY_PROPERTY;

use super::plan::{Fault, LOWER, NODES, Plan, Step, UPPER, Value, assignments};

/// The name of the property that every plan must reach in some state.
pub(super) const COMPLETED_PROPERTY: &str = "all steps, the write and the purge have finished";

const KEYS: [usize; 2] = [LOWER, UPPER];

/// The maximum number of partitions in a plan: the ring partition and two ranges.
const PARTITIONS_MAX: usize = 3;

/// The index of the node that rebuilds, if the plan has one.
const REBUILDING: usize = 1;

/// A violation of a checked property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    /// A quorum reports that a key is absent although no client deleted it.
    Lost,
    /// A quorum returns a value that an acknowledged write has replaced or deleted.
    Outdated,
    /// A replica does not count toward quorums, and is neither joining nor rebuilding.
    NeverCounts,
    /// A node holds a row although the layout lists it neither as a replica nor as a former one.
    Stranded,
}

/// One partition in one layout.
#[derive(Clone, Debug)]
struct Scope {
    /// The index of the partition's state in [`Node::partitions`].
    partition: usize,
    /// The keys within the partition's bounds.
    keys: Vec<usize>,
    assignments: ReplicaAssignments,
    replicas: Vec<usize>,
    /// The epoch in which each node's assignment began, or `None` if the node is not a replica.
    since: [Option<Epoch>; NODES],
}

/// One node's state for one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct PartitionState {
    is_fenced: bool,
    is_purged: bool,
    caught_up_for: Option<Epoch>,
    is_rebuilt: bool,
    /// A bit mask of the nodes that a joining or rebuilding replica has merged in this epoch.
    merged: u8,
    /// The Merkle leaf of each key, which is the sum of the hashes that writes have added.
    leaves: [i8; 2],
    are_leaves_stale: bool,
}

/// One storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Node {
    /// The active layout.
    layout: usize,
    rows: [Value; 2],
    partitions: [PartitionState; PARTITIONS_MAX],
    /// Whether the node has lost its disk, so that only its rebuilt partitions count.
    is_rebuilding: bool,
    /// Whether all partitions of the active layout were rebuilt at some point. The node does not
    /// rebuild any partition afterwards.
    has_finished_rebuild: bool,
    /// Whether the node has already copied the state for its next layout. Only a fault separates
    /// the copy from the activation.
    has_inherited: bool,
}

/// The progress of the client's write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Write {
    Pending,
    /// One replica has responded to a gateway with this layout.
    Stored {
        layout: usize,
        by: usize,
    },
    Acknowledged,
}

/// The progress of the repair round for the partition of the upper key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Round {
    Idle,
    /// All nodes are fenced. `pairs` has a bit for each pair of replicas that has exchanged rows.
    Verifying {
        layout: usize,
        pairs: u16,
    },
    /// Each replica may now purge at any time, even after its epoch has changed.
    Purging {
        layout: usize,
    },
}

/// A state of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ModelState {
    /// The latest decided layout.
    decided: usize,
    nodes: [Node; NODES],
    write: Write,
    round: Round,
}

/// A state transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The metadata voters decide the next step.
    Decide,
    /// A node copies the state for its next layout, but does not activate that layout yet.
    Inherit { at: usize },
    /// A node activates a decided layout.
    Activate { at: usize, layout: usize },
    /// A node recomputes its stale Merkle leaves.
    RecomputeLeaves { at: usize },
    /// The client's write arrives from a gateway that has this layout.
    Write { at: usize, layout: usize },
    /// A delayed copy of the client write that stored the initial value arrives.
    LateWrite { at: usize },
    /// A read repair or a hint delivers the initial value.
    LateRepair { at: usize },
    /// Two nodes exchange the partition that stores `key` in this layout.
    Exchange { initiator: usize, peer: usize, layout: usize, key: usize },
    /// A former replica hands off the partition of `key` and drops its rows.
    HandOff { at: usize, key: usize },
    /// A repair round starts and fences all nodes.
    Fence,
    /// A replica raises its purge watermark and erases its tombstones.
    Purge { at: usize },
}

/// A plan, together with everything that the production code derives from its layouts.
#[derive(Clone)]
pub(super) struct SplitModel {
    plan: Plan,
    /// The partition of each key in each layout.
    scopes: Vec<[Scope; 2]>,
    /// The numbers of all partitions.
    numbers: Vec<Partition>,
    /// The changes of bounds from each layout to each later one.
    changes: Vec<Vec<BoundsChanges>>,
    /// The layouts that nodes and gateways adopt.
    adoptable: Vec<usize>,
}

fn id(index: usize) -> NodeId {
    node(index as u8 + 1)
}

fn ids(indexes: impl Iterator<Item = usize>) -> BTreeSet<NodeId> {
    indexes.map(id).collect()
}

/// Returns the hash of a row. No hash is the difference of two others.
const fn hash(value: Value) -> i8 {
    match value {
        Value::Absent => 0,
        Value::Old => 1,
        Value::New | Value::Deleted => 3,
    }
}

impl SplitModel {
    pub(super) fn new(plan: Plan) -> Self {
        let layouts = plan.layouts();
        let numbers: BTreeSet<Partition> =
            layouts.iter().flat_map(Layout::all_partitions).collect();
        let numbers = Vec::from_iter(numbers);
        let scope = |layout: &Layout, key: usize| {
            let number = plan.partition(layout, key);
            let assignments = assignments(layout, number);
            let since: [_; NODES] =
                std::array::from_fn(|at| assignments.assignment(id(at)).map(|it| it.since));
            Scope {
                partition: numbers.binary_search(&number).unwrap(),
                keys: KEYS.into_iter().filter(|it| plan.partition(layout, *it) == number).collect(),
                assignments,
                replicas: (0..NODES).filter(|at| since[*at].is_some()).collect(),
                since,
            }
        };
        let scopes = layouts.iter().map(|layout| KEYS.map(|key| scope(layout, key))).collect();
        let changes_since = |earlier: &Layout| {
            let later = layouts.iter().filter(|layout| layout.version() > earlier.version());
            later.map(|layout| layout.bounds_changes_since(earlier)).collect()
        };
        let starts_epoch = |layout: &usize| {
            *layout == 0 || !matches!(plan.steps[layout - 1], Step::CaughtUp | Step::HandedOff)
        };
        let changes = layouts.iter().map(changes_since).collect();
        let adoptable = (0..layouts.len()).filter(starts_epoch).collect();
        Self { plan, scopes, numbers, changes, adoptable }
    }

    fn index_of(&self, number: Partition) -> usize {
        self.numbers.binary_search(&number).unwrap()
    }

    /// Returns the partition that stores `key` in the node's active layout.
    fn scope(&self, node: &Node, key: usize) -> &Scope {
        &self.scopes[node.layout][key]
    }

    /// Returns whether a node accepts a request for `scope`, which carries that scope's epoch.
    fn serves(&self, node: &Node, scope: &Scope) -> bool {
        let own = self.scope(node, scope.keys[0]);
        own.partition == scope.partition && own.assignments.epoch == scope.assignments.epoch
    }

    /// Returns whether node `at` serves `scope` and counts toward its quorums.
    fn counts(&self, state: &ModelState, at: usize, scope: &Scope) -> bool {
        let node = &state.nodes[at];
        let local = &node.partitions[scope.partition];
        let is_caught_up =
            |since: Epoch| since == Epoch::FIRST || replica_counts(since, local.caught_up_for);
        self.serves(node, scope)
            && scope.since[at].is_some_and(is_caught_up)
            && (local.is_rebuilt || !node.is_rebuilding)
    }

    fn counting(&self, state: &ModelState, scope: &Scope) -> BTreeSet<NodeId> {
        ids((0..NODES).filter(|at| self.counts(state, *at, scope)))
    }

    fn decide(&self, state: &mut ModelState) -> Option<()> {
        let scope = &self.scopes[state.decided][UPPER];
        let is_allowed = match self.plan.steps.get(state.decided)? {
            // `SplitBuilder` has already checked that the layout lists no joining replica.
            Step::LeaveRing | Step::Split | Step::Double | Step::Move => true,
            Step::CaughtUp => {
                let counting = self.counting(state, scope);
                scope.assignments.is_over(&ReplicaProgress { counting, settled: BTreeSet::new() })
                    || self.plan.has_fault(Fault::SplitWhileJoining)
            }
            Step::HandedOff => {
                let is_empty = |node: &Node| {
                    let local = &node.partitions[scope.partition];
                    let is_trusted =
                        !local.are_leaves_stale || self.plan.has_fault(Fault::HandoffOnStaleLeaves);
                    self.serves(node, scope) && is_trusted && local.leaves == [0; 2]
                };
                let is_leaving = |at: &usize| scope.assignments.leaving.contains(&id(*at));
                (0..NODES).filter(is_leaving).all(|at| is_empty(&state.nodes[at]))
            }
        };
        state.decided += 1;
        is_allowed.then_some(())
    }

    /// Copies the state of each parent to the partitions that `layout` creates.
    fn inherit(&self, node: &mut Node, layout: usize) {
        let has_fault = |fault| self.plan.has_fault(fault);
        let from = if has_fault(Fault::ParentFromSkippedLayout) { layout - 1 } else { node.layout };
        for descent in &self.changes[from][layout - from - 1].created {
            let parent = node.partitions[self.index_of(descent.parent)];
            node.partitions[self.index_of(descent.partition)] = PartitionState {
                is_fenced: parent.is_fenced && !has_fault(Fault::FenceNotInherited),
                is_purged: parent.is_purged && !has_fault(Fault::WatermarkNotInherited),
                caught_up_for: parent
                    .caught_up_for
                    .filter(|_| !has_fault(Fault::CatchUpNotInherited)),
                is_rebuilt: parent.is_rebuilt && !has_fault(Fault::RebuildMarkNotInherited)
                    || node.is_rebuilding && has_fault(Fault::RebuildSkipped),
                ..PartitionState::default()
            };
        }
    }

    fn activate(&self, node: &mut Node, layout: usize) {
        if !std::mem::take(&mut node.has_inherited) {
            self.inherit(node, layout);
        }
        for number in &self.changes[node.layout][layout - node.layout - 1].changed {
            node.partitions[self.index_of(*number)].are_leaves_stale = true;
        }
        for key in KEYS {
            if !self.serves(node, &self.scopes[layout][key]) {
                node.partitions[self.scope(node, key).partition].merged = 0;
            }
        }
        node.layout = layout;
    }

    fn recompute_leaves(&self, node: &mut Node) {
        let (scopes, rows) = (&self.scopes[node.layout], node.rows);
        let partitions = node.partitions.iter_mut().enumerate();
        for (partition, local) in partitions.filter(|(_, local)| local.are_leaves_stale) {
            let leaf = |key: usize| (scopes[key].partition == partition).then(|| hash(rows[key]));
            local.leaves = KEYS.map(|key| leaf(key).unwrap_or(0));
            local.are_leaves_stale = false;
        }
    }

    /// Replaces a row, and updates the leaves of the partition that stores the row now.
    fn store(&self, node: &mut Node, key: usize, value: Value) {
        let leaf = &mut node.partitions[self.scope(node, key).partition].leaves[key];
        *leaf += hash(value) - hash(node.rows[key]);
        node.rows[key] = value;
    }

    /// Returns the partition state that judges a write to `key` under the row lock.
    fn judge(&self, node: &Node, key: usize) -> PartitionState {
        let layout = if self.plan.has_fault(Fault::WriteJudgedByParent) { 0 } else { node.layout };
        node.partitions[self.scopes[layout][key].partition]
    }

    /// Merges a row from a sender that has no purge watermark.
    fn repair(&self, node: &mut Node, key: usize, value: Value) {
        if node.rows[key] != Value::Absent || !self.judge(node, key).is_purged {
            self.store(node, key, value.max(node.rows[key]));
        }
    }

    /// Erases a row if it is still in the partition of `scope`.
    fn erase(&self, node: &mut Node, scope: &Scope, key: usize) {
        if self.scope(node, key).partition == scope.partition
            || self.plan.has_fault(Fault::EraseAfterSplit)
        {
            self.store(node, key, Value::Absent);
        }
    }

    fn purge(&self, node: &mut Node, scope: &Scope) {
        let local = &mut node.partitions[scope.partition];
        (local.is_fenced, local.is_purged) = (true, true);
        for &key in &scope.keys {
            if node.rows[key] == Value::Deleted {
                self.erase(node, scope, key);
            }
        }
    }

    /// Stores a client's write to the upper key, unless the fence rejects it.
    fn store_client_write(&self, node: &mut Node, value: Value) -> Option<()> {
        let is_fenced = self.judge(node, UPPER).is_fenced;
        (!is_fenced).then(|| self.store(node, UPPER, value.max(node.rows[UPPER])))
    }

    fn write(&self, state: &mut ModelState, at: usize, layout: usize) -> Option<()> {
        self.store_client_write(&mut state.nodes[at], self.plan.write?)?;
        if self.counts(state, at, &self.scopes[layout][UPPER]) {
            state.write = match state.write {
                Write::Acknowledged => Write::Acknowledged,
                Write::Stored { layout: first, by } if first == layout && by != at => {
                    Write::Acknowledged
                }
                Write::Pending | Write::Stored { .. } => Write::Stored { layout, by: at },
            };
        }
        Some(())
    }

    /// Transfers one row of an exchange from `source` to `node`.
    fn transfer(&self, node: &mut Node, source: &Node, scope: &Scope, key: usize) {
        let has_purged = |node: &Node| node.partitions[scope.partition].is_purged;
        match source.rows[key] {
            Value::Absent if has_purged(source) && !has_purged(node) => {
                self.erase(node, scope, key)
            }
            value if has_purged(source) => self.store(node, key, value.max(node.rows[key])),
            value => self.repair(node, key, value),
        }
    }

    /// Runs an exchange between an initiator and a peer. Only current replicas receive rows.
    fn exchange(&self, state: &mut ModelState, pair: [usize; 2], scope: &Scope) -> Option<()> {
        let before = pair.map(|at| state.nodes[at]);
        let [own, remote] = before.map(|node| node.partitions[scope.partition]);
        let is_in_epoch = self.serves(&before[1], scope)
            && (self.serves(&before[0], scope)
                || self.plan.has_fault(Fault::InitiatorIgnoresSplit));
        let is_stale = (own.are_leaves_stale || remote.are_leaves_stale)
            && !self.plan.has_fault(Fault::ExchangeOnStaleLeaves);
        if !is_in_epoch || is_stale {
            return None;
        }
        let differing = || scope.keys.iter().filter(|_| own.leaves != remote.leaves);
        for (at, source) in [(pair[0], &before[1]), (pair[1], &before[0])] {
            if scope.since[at].is_none() {
                continue;
            }
            let node = &mut state.nodes[at];
            differing().for_each(|key| self.transfer(node, source, scope, *key));
            if source.partitions[scope.partition].is_purged {
                self.purge(node, scope);
            }
        }
        self.record_merge(state, pair, scope);
        self.record_verified_pair(state, pair, scope);
        Some(())
    }

    /// Records that a joining or rebuilding initiator has merged the peer.
    fn record_merge(&self, state: &mut ModelState, [at, peer]: [usize; 2], scope: &Scope) {
        if self.counts(state, at, scope) || !self.serves(&state.nodes[at], scope) {
            return;
        }
        let node = &mut state.nodes[at];
        let local = &mut node.partitions[scope.partition];
        local.merged |= 1 << peer;
        let merged = ids((0..NODES).filter(|source| local.merged & 1 << *source != 0));
        if node.is_rebuilding && merged.len() + 1 == scope.replicas.len() {
            (local.is_rebuilt, local.merged) = (true, 0);
            let is_rebuilt = |scope: &Scope| node.partitions[scope.partition].is_rebuilt;
            node.has_finished_rebuild = self.scopes[node.layout].iter().all(is_rebuilt);
        } else if has_merged_enough(&scope.assignments, &merged, None) {
            (local.caught_up_for, local.merged) = (scope.since[at], 0);
        }
    }

    fn record_verified_pair(
        &self,
        state: &mut ModelState,
        [one, other]: [usize; 2],
        scope: &Scope,
    ) {
        let Round::Verifying { layout, pairs } = state.round else { return };
        let round = &self.scopes[layout][UPPER];
        if (round.partition, round.assignments.epoch) != (scope.partition, scope.assignments.epoch)
        {
            return;
        }
        let (pairs, replicas) =
            (pairs | 1 << (one.min(other) * NODES + one.max(other)), &scope.replicas);
        state.round = match pairs.count_ones() as usize == replicas.len() * (replicas.len() - 1) / 2
        {
            true => Round::Purging { layout },
            false => Round::Verifying { layout, pairs },
        };
    }

    /// Starts a round in the latest layout. The rule for purging depends only on that layout and on
    /// the replicas that count, so it is evaluated here.
    fn fence(&self, state: &mut ModelState) -> Option<()> {
        let scope = &self.scopes[state.decided][UPPER];
        let agreement =
            PurgeAgreement { epoch: scope.assignments.epoch, owners: self.counting(state, scope) };
        if !may_purge_tombstones(&scope.assignments, &agreement) {
            return None;
        }
        for node in state.nodes.iter_mut().filter(|node| self.serves(node, scope)) {
            node.partitions[scope.partition].is_fenced = true;
        }
        state.round = Round::Verifying { layout: state.nodes[scope.replicas[0]].layout, pairs: 0 };
        Some(())
    }

    fn hand_off(&self, state: &mut ModelState, at: usize, key: usize) -> Option<()> {
        let source = state.nodes[at];
        let scope = self.scope(&source, key);
        let counting = self.counting(state, scope);
        if source.partitions[scope.partition].are_leaves_stale
            || !may_drop_replica(&scope.assignments, id(at), &counting, &counting)
        {
            return None;
        }
        for &key in &scope.keys {
            for &replica in &scope.replicas {
                self.repair(&mut state.nodes[replica], key, source.rows[key]);
            }
        }
        let ignores_bounds = self.plan.has_fault(Fault::HandoffIgnoresBounds);
        for key in KEYS.into_iter().filter(|key| ignores_bounds || scope.keys.contains(key)) {
            self.store(&mut state.nodes[at], key, Value::Absent);
        }
        Some(())
    }

    fn apply(&self, state: &mut ModelState, action: Action) -> Option<()> {
        match action {
            Action::Decide => self.decide(state)?,
            Action::Inherit { at } => {
                let node = &mut state.nodes[at];
                self.inherit(node, node.layout + 1);
                node.has_inherited = true;
            }
            Action::Activate { at, layout } => self.activate(&mut state.nodes[at], layout),
            Action::RecomputeLeaves { at } => self.recompute_leaves(&mut state.nodes[at]),
            Action::Write { at, layout } => self.write(state, at, layout)?,
            Action::LateWrite { at } => {
                self.store_client_write(&mut state.nodes[at], Value::Old)?
            }
            Action::LateRepair { at } => self.repair(&mut state.nodes[at], UPPER, Value::Old),
            Action::Exchange { initiator, peer, layout, key } => {
                self.exchange(state, [initiator, peer], &self.scopes[layout][key])?;
            }
            Action::HandOff { at, key } => self.hand_off(state, at, key)?,
            Action::Fence => self.fence(state)?,
            Action::Purge { at } => {
                let Round::Purging { layout } = state.round else { return None };
                self.purge(&mut state.nodes[at], &self.scopes[layout][UPPER]);
            }
        }
        Some(())
    }

    fn node_actions(&self, state: &ModelState, at: usize, actions: &mut Vec<Action>) {
        let node = &state.nodes[at];
        // The node that joins has nothing to do in a plan without a move.
        if !self.scopes.iter().any(|scopes| scopes[UPPER].since[at].is_some()) {
            return;
        }
        for &layout in self.adoptable.iter().filter(|layout| **layout <= state.decided) {
            let scope = &self.scopes[layout][UPPER];
            if layout > node.layout {
                actions.push(Action::Activate { at, layout });
            } else if scope.since[at].is_some() && self.serves(node, scope) {
                actions.push(Action::Write { at, layout });
            }
        }
        if node.layout < state.decided && self.plan.has_fault(Fault::WatermarkRisesAfterCopy) {
            actions.push(Action::Inherit { at });
        }
        if node.partitions.iter().any(|local| local.are_leaves_stale) {
            actions.push(Action::RecomputeLeaves { at });
        }
        if node.rows[UPPER] == Value::Absent && self.scope(node, UPPER).since[at].is_some() {
            actions.extend([Action::LateWrite { at }, Action::LateRepair { at }]);
        }
        for key in KEYS.into_iter().filter(|key| self.scope(node, *key).keys[0] == *key) {
            let scope = self.scope(node, key);
            if scope.since[at].is_some() {
                self.exchange_actions(state, at, (node.layout, key), actions);
            } else if scope.keys.iter().any(|key| node.rows[*key] != Value::Absent) {
                actions.push(Action::HandOff { at, key });
            }
        }
        match state.round {
            Round::Verifying { layout, .. } if layout < node.layout => {
                self.exchange_actions(state, at, (layout, UPPER), actions);
            }
            Round::Purging { layout } if self.scopes[layout][UPPER].since[at].is_some() => {
                actions.push(Action::Purge { at });
            }
            _ => {}
        }
    }

    /// Adds the exchanges with the other replicas. A joining replica also merges previous replicas.
    fn exchange_actions(
        &self,
        state: &ModelState,
        initiator: usize,
        (layout, key): (usize, usize),
        actions: &mut Vec<Action>,
    ) {
        let scope = &self.scopes[layout][key];
        let is_joining = !self.counts(state, initiator, scope);
        let was_replica = |at: usize| scope.assignments.before.iter().any(|it| it.node == id(at));
        let is_peer = |at: &usize| scope.since[*at].is_some() || is_joining && was_replica(*at);
        if scope.since[initiator].is_some() {
            let peers = (0..NODES).filter(|at| *at != initiator).filter(is_peer);
            actions.extend(peers.map(|peer| Action::Exchange { initiator, peer, layout, key }));
        }
    }

    /// Returns the first violated property of a state.
    pub(super) fn violation(&self, state: &ModelState) -> Option<Violation> {
        let layouts = self.adoptable.iter().filter(|layout| **layout <= state.decided);
        let mut scopes = layouts.flat_map(|layout| &self.scopes[*layout]);
        let of_node = |at| KEYS.into_iter().find_map(|key| self.replica_violation(state, at, key));
        scopes
            .find_map(|scope| self.read_violation(state, scope))
            .or_else(|| (0..NODES).find_map(of_node))
    }

    /// Checks what every quorum of `scope` returns to a gateway that reads or lists its keys.
    fn read_violation(&self, state: &ModelState, scope: &Scope) -> Option<Violation> {
        let ignores_bounds = self.plan.has_fault(Fault::ScanIgnoresBounds);
        let counting = (0..NODES).filter(|at| self.counts(state, *at, scope));
        let counting = counting.fold(0_u8, |mask, at| mask | 1 << at);
        let size = majority(scope.replicas.len()) as u32;
        let is_quorum = |set: &u8| set & counting == *set && set.count_ones() == size;
        let read = |quorum: u8, key: usize| {
            let nodes = (0..NODES).filter(|at| quorum & 1 << *at != 0).map(|at| &state.nodes[at]);
            let returns_key =
                |node: &&Node| ignores_bounds || self.scope(node, key).partition == scope.partition;
            nodes.filter(returns_key).map(|node| node.rows[key]).max().unwrap_or(Value::Absent)
        };
        let check = |quorum: u8, key: usize| {
            let written = self.plan.write.filter(|_| key == UPPER);
            let is_acknowledged = written.is_some() && state.write == Write::Acknowledged;
            let is_deleted = is_acknowledged && written == Some(Value::Deleted);
            match read(quorum, key) {
                Value::Absent if scope.keys.contains(&key) && !is_deleted => Some(Violation::Lost),
                Value::Old if is_acknowledged => Some(Violation::Outdated),
                _ => None,
            }
        };
        let mut quorums = (0..=counting).filter(is_quorum);
        quorums.find_map(|quorum| KEYS.into_iter().find_map(|key| check(quorum, key)))
    }

    fn replica_violation(&self, state: &ModelState, at: usize, key: usize) -> Option<Violation> {
        let (node, scope) = (&state.nodes[at], &self.scopes[state.decided][key]);
        if scope.since[at].is_none() {
            let is_leaving = scope.assignments.leaving.contains(&id(at));
            return (!is_leaving && node.rows[key] != Value::Absent).then_some(Violation::Stranded);
        }
        let is_joining = || scope.assignments.newcomers().any(|it| it.node == id(at));
        let is_rebuilding = node.is_rebuilding && !node.has_finished_rebuild;
        let is_stuck = self.serves(node, scope) && !self.counts(state, at, scope);
        (is_stuck && !is_joining() && !is_rebuilding).then_some(Violation::NeverCounts)
    }

    fn is_complete(&self, state: &ModelState) -> bool {
        let is_done = |scope: &Scope, at: usize| {
            let has_purged = state.nodes[at].partitions[scope.partition].is_purged;
            self.counts(state, at, scope)
                && (has_purged || !self.plan.purges || scope.keys == [LOWER])
        };
        let scopes = &self.scopes[state.decided];
        state.decided == self.plan.steps.len()
            && (self.plan.write.is_none() || state.write == Write::Acknowledged)
            && scopes.iter().all(|scope| scope.replicas.iter().all(|at| is_done(scope, *at)))
    }
}

impl Model for SplitModel {
    type State = ModelState;
    type Action = Action;

    fn init_states(&self) -> Vec<ModelState> {
        let node = |at: usize| {
            let mut node = Node {
                layout: 0,
                rows: [Value::Absent; 2],
                partitions: [PartitionState::default(); PARTITIONS_MAX],
                is_rebuilding: self.plan.rebuilds && at == REBUILDING,
                has_finished_rebuild: false,
                has_inherited: false,
            };
            let has_rows = self.scopes[0][UPPER].since[at].is_some() && !node.is_rebuilding;
            let is_missed = |key: usize| at == 0 && self.plan.missed == Some(key);
            for key in KEYS.into_iter().filter(|key| has_rows && !is_missed(*key)) {
                self.store(&mut node, key, Value::Old);
            }
            node
        };
        let nodes = std::array::from_fn(node);
        vec![ModelState { decided: 0, nodes, write: Write::Pending, round: Round::Idle }]
    }

    fn actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        actions.push(Action::Decide);
        (0..NODES).for_each(|at| self.node_actions(state, at, actions));
        let latest = &self.scopes[state.decided][UPPER];
        let may_start = match state.round {
            Round::Idle => self.plan.write.is_none() || state.write == Write::Acknowledged,
            // A round that a split or a move has interrupted starts again.
            Round::Verifying { layout, .. } => {
                self.scopes[layout][UPPER].assignments.epoch != latest.assignments.epoch
            }
            Round::Purging { .. } => false,
        };
        if self.plan.purges && may_start {
            actions.push(Action::Fence);
        }
    }

    fn next_state(&self, before: &ModelState, action: Action) -> Option<ModelState> {
        let mut state = *before;
        self.apply(&mut state, action)?;
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let is_safe = |model: &Self, state: &ModelState| model.violation(state).is_none();
        let mut properties = vec![Property::always(SAFETY_PROPERTY, is_safe)];
        // With a single property, the search for a fault ends at the first violation.
        if self.plan.fault.is_none() {
            properties.push(Property::sometimes(COMPLETED_PROPERTY, Self::is_complete));
        }
        properties
    }
}
