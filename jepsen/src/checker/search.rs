//! The linearization search for one register. It implements the algorithm of Wing and Gong
//! ("Testing and verifying concurrent objects", 1993) with the memoization of Lowe ("Testing for
//! linearizability", 2017).
//!
//! Each step chooses one of the operations that were invoked before the earliest pending
//! completion. If the search reaches the completion of an operation that it has not chosen, it
//! backtracks. A state consists of the set of chosen operations and the register value, and the
//! search visits each state only once. States are stored as 128-bit hashes, so a collision is less
//! likely than a hardware error.
//!
//! Five pruning rules shorten the search without losing any solution:
//! 1. A read-only operation is chosen as soon as possible, and no alternative is tried.
//! 2. A write of a value that is never observed is also chosen as soon as possible, provided that
//!    no remaining operation observes the current value.
//! 3. A value is not overwritten while a remaining operation must observe it and no remaining
//!    operation can write it again.
//! 4. An indeterminate write is chosen only if the next operation observes the written value, or
//!    observes that the previous value has changed.
//! 5. Equivalent indeterminate writes are chosen in invocation order. All values that no operation
//!    refers to are equivalent.

use std::collections::{BTreeMap, BTreeSet};

use super::register::{Action, Content};
use crate::content::mix;

/// An operation on one register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The index of the invocation.
    pub begins: u64,
    /// The index of the completion, or `u64::MAX` if the operation is indeterminate.
    pub ends: u64,
    /// The effect or observation of the operation.
    pub action: Action,
}

impl Operation {
    /// Returns whether the operation definitely took effect.
    #[must_use]
    pub const fn is_certain(&self) -> bool {
        self.ends != u64::MAX
    }

    /// Returns the operation as it appears in the history truncated at `line`, or `None` if it
    /// imposes no constraint there.
    #[must_use]
    pub fn known_at(&self, line: u64) -> Option<Self> {
        if self.ends <= line {
            return Some(*self);
        }
        let may_take_effect = self.begins < line && self.action.written().is_some();
        may_take_effect.then_some(Self { ends: u64::MAX, ..*self })
    }
}

/// The outcome of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchOutcome {
    /// A linearization exists.
    Order,
    /// No linearization exists.
    None,
    /// The search reached its state limit.
    Unknown,
}

/// The result of a finished search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SearchResult {
    /// The outcome.
    pub found: SearchOutcome,
    /// The number of states visited.
    pub states: usize,
}

/// Searches for a linearization of `operations`, visiting at most `states_max` states.
#[must_use]
pub fn search(operations: &[Operation], states_max: usize) -> SearchResult {
    let operations = merge_unobserved(relevant(operations));
    let mut search = Search::new(&operations);
    let found = loop {
        if search.unchosen_definite == 0 {
            break SearchOutcome::Order;
        }
        if search.visited.len() >= states_max {
            break SearchOutcome::Unknown;
        }
        if !search.advance() {
            break SearchOutcome::None;
        }
    };
    SearchResult { found, states: search.visited.len() }
}

/// Returns the index of the first completion at which the history stops being linearizable.
/// `operations` must not be linearizable.
#[must_use]
pub fn first_violation(operations: &[Operation], states_max: usize) -> u64 {
    let mut completions: Vec<u64> =
        operations.iter().filter(|one| one.is_certain()).map(|one| one.ends).collect();
    completions.sort_unstable();
    let has_order = |line: u64| {
        let known: Vec<Operation> =
            operations.iter().filter_map(|one| one.known_at(line)).collect();
        search(&known, states_max).found != SearchOutcome::None
    };
    let first = completions.partition_point(|line| has_order(*line));
    completions.get(first).or(completions.last()).copied().unwrap_or(0)
}

/// Removes indeterminate writes of values that were never observed. If there is a failed
/// compare-and-swap or a conditional delete, all writes are retained, because an unobserved write
/// may explain its result.
fn relevant(operations: &[Operation]) -> Vec<Operation> {
    let mut retained = operations.to_vec();
    if retained.iter().any(|one| matches!(one.action, Action::Unlike(_) | Action::Remove(_))) {
        return retained;
    }
    loop {
        let seen: BTreeSet<Content> = retained.iter().filter_map(|one| one.action.seen()).collect();
        let before = retained.len();
        retained.retain(|one| {
            one.is_certain() || one.action.written().is_none_or(|written| seen.contains(&written))
        });
        if retained.len() == before {
            return retained;
        }
    }
}

/// The placeholder for all values that no operation refers to.
const UNOBSERVED: Content = Some(u64::MAX);

/// Replaces every value that no operation refers to with one placeholder.
fn merge_unobserved(mut operations: Vec<Operation>) -> Vec<Operation> {
    let mut referenced: BTreeSet<Content> =
        operations.iter().filter_map(|one| one.action.asks_for()).collect();
    if operations.iter().any(|one| matches!(one.action, Action::Remove(_))) {
        referenced.insert(None);
    }
    for operation in &mut operations {
        match &mut operation.action {
            Action::Write(new) | Action::Swap(_, new) if !referenced.contains(new) => {
                *new = UNOBSERVED
            }
            _ => {}
        }
    }
    operations
}

/// A node in the linked list of invocations and completions.
#[derive(Clone, Copy)]
struct ListNode {
    operation: usize,
    is_completion: bool,
    next: usize,
    previous: usize,
}

/// Whether the search tries alternatives to a choice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChoiceKind {
    Free,
    /// No alternative is needed, because any linearization can be rearranged to include this
    /// choice.
    Forced,
}

struct Choice {
    operation: usize,
    kind: ChoiceKind,
    before: Content,
    constraint_before: Constraint,
}

/// The constraint that the last choice places on the next choice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Constraint {
    Nothing,
    /// The next operation must observe the value, because the write was chosen only for that
    /// purpose.
    MustObserve,
}

/// Counts of the unchosen operations that refer to one value.
#[derive(Clone, Copy, Default)]
struct Remaining {
    /// Operations that must observe the value.
    must_observe: usize,
    /// Operations that may observe the value.
    may_observe: usize,
    /// Operations that write or may write the value.
    may_write: usize,
}

struct Search<'a> {
    operations: &'a [Operation],
    /// A circular linked list whose sentinel is at index 0.
    entries: Vec<ListNode>,
    /// The positions of each operation's invocation and completion in `lines`. The completion of an
    /// indeterminate operation is 0.
    positions: Vec<(usize, usize)>,
    /// For each indeterminate operation, the equivalent operation that must be chosen first.
    earlier: Vec<Option<usize>>,
    is_chosen: Vec<bool>,
    remaining: BTreeMap<Content, Remaining>,
    /// The number of unchosen operations that definitely took effect.
    unchosen_definite: usize,
    /// The number of unchosen failed compare-and-swaps and conditional deletes.
    mismatches: usize,
    /// The next list position to examine, and the kind of choice to look for.
    cursor: usize,
    pass: ChoiceKind,
    content: Content,
    constraint: Constraint,
    hash: u128,
    chosen: Vec<Choice>,
    visited: BTreeSet<u128>,
}

impl<'a> Search<'a> {
    fn new(operations: &'a [Operation]) -> Self {
        let (entries, positions) = list(operations);
        let mut search = Self {
            operations,
            cursor: entries[0].next,
            entries,
            positions,
            earlier: earlier(operations),
            is_chosen: vec![false; operations.len()],
            remaining: BTreeMap::new(),
            unchosen_definite: 0,
            mismatches: 0,
            pass: ChoiceKind::Forced,
            content: None,
            constraint: Constraint::Nothing,
            hash: 0,
            chosen: Vec::new(),
            visited: BTreeSet::new(),
        };
        for operation in 0..operations.len() {
            search.count(operation, ChoiceState::Remaining);
        }
        search
    }

    /// Examines one list node and either chooses its operation, skips it, or backtracks. Returns
    /// `false` if the search is exhausted.
    fn advance(&mut self) -> bool {
        let entry = self.entries[self.cursor];
        if self.cursor == 0 || entry.is_completion {
            if self.pass == ChoiceKind::Free {
                return self.backtrack();
            }
            self.pass = ChoiceKind::Free;
            self.cursor = self.entries[0].next;
            return true;
        }
        match self.after(entry.operation) {
            Some(after) => self.choose(entry.operation, after),
            None => self.cursor = entry.next,
        }
        true
    }

    /// Returns the register value after `operation`, or `None` if the operation cannot be chosen in
    /// the current pass.
    fn after(&mut self, operation: usize) -> Option<Content> {
        let action = self.operations[operation].action;
        if self.is_forced(operation) != (self.pass == ChoiceKind::Forced) {
            return None;
        }
        let after = action.apply(self.content)?;
        if self.pass == ChoiceKind::Forced {
            return Some(after);
        }
        let waits = self.earlier[operation].is_some_and(|earlier| !self.is_chosen[earlier]);
        let may_observe = action.seen().is_some() || matches!(action, Action::Remove(_));
        let unseen = self.constraint == Constraint::MustObserve && !may_observe;
        if waits || unseen || self.overwrites_needed_value(operation, after) {
            return None;
        }
        let state = self.state_with(operation, after);
        self.visited.insert(state).then_some(after)
    }

    /// Returns whether the search can choose this operation as soon as it is legal, without losing
    /// a solution.
    fn is_forced(&self, operation: usize) -> bool {
        match self.operations[operation].action {
            Action::Read(_) | Action::Unlike(_) => true,
            Action::Write(new) => {
                let current = self.remaining.get(&self.content).copied().unwrap_or_default();
                new == UNOBSERVED
                    && self.operations[operation].is_certain()
                    && self.mismatches == 0
                    && current.must_observe + current.may_observe == 0
            }
            Action::Swap(..) | Action::Remove(_) => false,
        }
    }

    /// Returns whether `operation` would overwrite a value that is still needed. A value is needed
    /// if another operation must observe it and no operation can write it again.
    fn overwrites_needed_value(&self, operation: usize, after: Content) -> bool {
        let current = self.remaining.get(&self.content).copied().unwrap_or_default();
        let observes_current = self.operations[operation].is_certain()
            && self.operations[operation].action.seen().is_some();
        after != self.content
            && current.may_write == 0
            && current.must_observe > usize::from(observes_current)
    }

    fn constraint_after(&self, operation: usize) -> Constraint {
        let operation = &self.operations[operation];
        let changes = operation.action.written().is_some();
        if changes && !operation.is_certain() {
            Constraint::MustObserve
        } else {
            Constraint::Nothing
        }
    }

    fn state_with(&self, operation: usize, content: Content) -> u128 {
        let content = content.map_or(0, |number| number.wrapping_add(1) | 1 << 63);
        let constraint =
            u64::from(self.constraint_after(operation) == Constraint::MustObserve) << 62;
        self.hash
            ^ operation_hash(operation)
            ^ hash128(content ^ constraint ^ 0x25a5_a5a5_a5a5_a5a5)
    }

    fn choose(&mut self, operation: usize, after: Content) {
        self.chosen.push(Choice {
            operation,
            kind: self.pass,
            before: self.content,
            constraint_before: self.constraint,
        });
        self.content = after;
        self.constraint = self.constraint_after(operation);
        self.hash ^= operation_hash(operation);
        self.is_chosen[operation] = true;
        self.count(operation, ChoiceState::Chosen);
        let (begin, end) = self.positions[operation];
        self.unlink(begin);
        if end != 0 {
            self.unlink(end);
        }
        self.pass = ChoiceKind::Forced;
        self.cursor = self.entries[0].next;
    }

    fn backtrack(&mut self) -> bool {
        while let Some(choice) = self.chosen.pop() {
            let operation = choice.operation;
            self.content = choice.before;
            self.constraint = choice.constraint_before;
            self.hash ^= operation_hash(operation);
            self.is_chosen[operation] = false;
            self.count(operation, ChoiceState::Remaining);
            let (begin, end) = self.positions[operation];
            if end != 0 {
                self.relink(end);
            }
            self.relink(begin);
            if choice.kind == ChoiceKind::Free {
                self.cursor = self.entries[begin].next;
                return true;
            }
        }
        false
    }

    fn count(&mut self, operation: usize, state: ChoiceState) {
        let Operation { action, .. } = self.operations[operation];
        let certain = self.operations[operation].is_certain();
        let add = |count: &mut usize| match state {
            ChoiceState::Remaining => *count += 1,
            ChoiceState::Chosen => *count -= 1,
        };
        if certain {
            add(&mut self.unchosen_definite);
        }
        if let Action::Unlike(_) | Action::Remove(_) = action {
            add(&mut self.mismatches);
        }
        if let Some(seen) = action.seen() {
            let remaining = self.remaining.entry(seen).or_default();
            add(if certain { &mut remaining.must_observe } else { &mut remaining.may_observe });
        }
        if let Some(new) = action.written() {
            add(&mut self.remaining.entry(new).or_default().may_write);
        }
    }

    fn unlink(&mut self, index: usize) {
        let ListNode { next, previous, .. } = self.entries[index];
        self.entries[previous].next = next;
        self.entries[next].previous = previous;
    }

    fn relink(&mut self, index: usize) {
        let ListNode { next, previous, .. } = self.entries[index];
        self.entries[previous].next = index;
        self.entries[next].previous = index;
    }
}

#[derive(Clone, Copy)]
enum ChoiceState {
    Remaining,
    Chosen,
}

/// Builds the circular list of invocations and completions, and returns it with the positions of
/// each operation.
fn list(operations: &[Operation]) -> (Vec<ListNode>, Vec<(usize, usize)>) {
    let mut events: Vec<(u64, usize, bool)> = Vec::new();
    for (number, operation) in operations.iter().enumerate() {
        events.push((operation.begins, number, false));
        if operation.is_certain() {
            events.push((operation.ends, number, true));
        }
    }
    events.sort_unstable();
    let count = events.len();
    let mut entries =
        vec![ListNode { operation: 0, is_completion: false, next: 0, previous: count }];
    let mut positions = vec![(0, 0); operations.len()];
    for (index, (_, operation, is_completion)) in events.into_iter().enumerate() {
        let next = if index + 1 == count { 0 } else { index + 2 };
        entries.push(ListNode { operation, is_completion, next, previous: index });
        entries[index].next = index + 1;
        let (begin, end) = &mut positions[operation];
        *(if is_completion { end } else { begin }) = index + 1;
    }
    (entries, positions)
}

/// Returns, for each indeterminate operation, the most recent earlier indeterminate operation with
/// the same action.
fn earlier(operations: &[Operation]) -> Vec<Option<usize>> {
    let mut order: Vec<usize> =
        (0..operations.len()).filter(|index| !operations[*index].is_certain()).collect();
    order.sort_by_key(|index| operations[*index].begins);
    let mut last: BTreeMap<Action, usize> = BTreeMap::new();
    let mut earlier = vec![None; operations.len()];
    for index in order {
        earlier[index] = last.insert(operations[index].action, index);
    }
    earlier
}

fn operation_hash(operation: usize) -> u128 {
    hash128(operation as u64)
}

fn hash128(number: u64) -> u128 {
    let high = mix(number ^ 0x6a09_e667_f3bc_c908);
    (u128::from(high) << 64) | u128::from(mix(high ^ number.rotate_left(32)))
}
