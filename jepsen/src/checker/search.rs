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
//! 2. The same applies to a write of an unobserved value if no remaining operation observes the
//!    current value.
//! 3. A value is not overwritten while a remaining operation must observe it and no remaining
//!    operation can write it again.
//! 4. An indeterminate write is chosen only directly before an operation that observes it, or that
//!    observes a change from the previous value.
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
        let may_be = self.begins < line && self.action.written().is_some();
        may_be.then_some(Self { ends: u64::MAX, ..*self })
    }
}

/// The outcome of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// A linearization exists.
    Order,
    /// No linearization exists.
    None,
    /// The search reached its state limit.
    Unknown,
}

/// The result of a finished search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Searched {
    /// The outcome.
    pub found: Found,
    /// The number of states visited.
    pub states: usize,
}

/// Searches for a linearization of `operations`, visiting at most `states_max` states.
#[must_use]
pub fn search(operations: &[Operation], states_max: usize) -> Searched {
    let operations = alike(relevant(operations));
    let mut search = Search::new(&operations);
    let found = loop {
        if search.open == 0 {
            break Found::Order;
        }
        if search.entered.len() >= states_max {
            break Found::Unknown;
        }
        if !search.advance() {
            break Found::None;
        }
    };
    Searched { found, states: search.entered.len() }
}

/// Returns the index of the first completion at which the history stops being linearizable.
/// `operations` must not be linearizable.
#[must_use]
pub fn first_without(operations: &[Operation], states_max: usize) -> u64 {
    let mut answers: Vec<u64> =
        operations.iter().filter(|one| one.is_certain()).map(|one| one.ends).collect();
    answers.sort_unstable();
    let has_order = |line: u64| {
        let known: Vec<Operation> =
            operations.iter().filter_map(|one| one.known_at(line)).collect();
        search(&known, states_max).found != Found::None
    };
    let first = answers.partition_point(|line| has_order(*line));
    answers.get(first).or(answers.last()).copied().unwrap_or(0)
}

/// Removes indeterminate writes of values that were never observed. If there is a failed
/// compare-and-swap or a conditional delete, all writes are retained, because an unobserved write
/// may explain its result.
fn relevant(operations: &[Operation]) -> Vec<Operation> {
    let mut kept = operations.to_vec();
    if kept.iter().any(|one| matches!(one.action, Action::Unlike(_) | Action::Remove(_))) {
        return kept;
    }
    loop {
        let seen: BTreeSet<Content> = kept.iter().filter_map(|one| one.action.seen()).collect();
        let before = kept.len();
        kept.retain(|one| {
            one.is_certain() || one.action.written().is_none_or(|written| seen.contains(&written))
        });
        if kept.len() == before {
            return kept;
        }
    }
}

/// The placeholder for all values that no operation refers to.
const NOBODYS: Content = Some(u64::MAX);

/// Replaces every value that no operation refers to with one placeholder.
fn alike(mut operations: Vec<Operation>) -> Vec<Operation> {
    let mut asked: BTreeSet<Content> =
        operations.iter().filter_map(|one| one.action.asks_for()).collect();
    if operations.iter().any(|one| matches!(one.action, Action::Remove(_))) {
        asked.insert(None);
    }
    for operation in &mut operations {
        match &mut operation.action {
            Action::Write(new) | Action::Swap(_, new) if !asked.contains(new) => *new = NOBODYS,
            _ => {}
        }
    }
    operations
}

/// A node in the linked list of invocations and completions.
#[derive(Clone, Copy)]
struct Line {
    operation: usize,
    is_answer: bool,
    next: usize,
    previous: usize,
}

/// Whether the search tries alternatives to a choice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Manner {
    Free,
    /// No alternative is needed, because any linearization can be rearranged to include this
    /// choice.
    Forced,
}

struct Choice {
    operation: usize,
    manner: Manner,
    before: Content,
    demand_before: Demand,
}

/// The constraint that the last choice places on the next choice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Demand {
    Nothing,
    /// The next operation must observe the value, because the write was chosen only for that
    /// purpose.
    Sight,
}

/// Counts of the unchosen operations that refer to one value.
#[derive(Clone, Copy, Default)]
struct Left {
    /// Operations that must observe the value.
    see: usize,
    /// Operations that may observe the value.
    may_see: usize,
    /// Operations that write or may write the value.
    put: usize,
}

struct Search<'a> {
    operations: &'a [Operation],
    /// A circular linked list whose sentinel is at index 0.
    lines: Vec<Line>,
    /// The positions of each operation's invocation and completion in `lines`. The completion of an
    /// indeterminate operation is 0.
    places: Vec<(usize, usize)>,
    /// For each indeterminate operation, the equivalent operation that must be chosen first.
    earlier: Vec<Option<usize>>,
    is_chosen: Vec<bool>,
    left: BTreeMap<Content, Left>,
    /// `open` counts the unchosen definite operations. `unlike` counts the unchosen failed
    /// compare-and-swaps and conditional deletes.
    open: usize,
    unlike: usize,
    /// The next list position to examine, and the kind of choice to look for.
    cursor: usize,
    looking: Manner,
    content: Content,
    demand: Demand,
    share: u128,
    chosen: Vec<Choice>,
    entered: BTreeSet<u128>,
}

impl<'a> Search<'a> {
    fn new(operations: &'a [Operation]) -> Self {
        let (lines, places) = list(operations);
        let mut search = Self {
            operations,
            cursor: lines[0].next,
            lines,
            places,
            earlier: earlier(operations),
            is_chosen: vec![false; operations.len()],
            left: BTreeMap::new(),
            open: 0,
            unlike: 0,
            looking: Manner::Forced,
            content: None,
            demand: Demand::Nothing,
            share: 0,
            chosen: Vec::new(),
            entered: BTreeSet::new(),
        };
        for operation in 0..operations.len() {
            search.count(operation, Counted::Left);
        }
        search
    }

    /// Examines one list node and either chooses its operation, skips it, or backtracks. Returns
    /// `false` if the search is exhausted.
    fn advance(&mut self) -> bool {
        let line = self.lines[self.cursor];
        if self.cursor == 0 || line.is_answer {
            if self.looking == Manner::Free {
                return self.take_back();
            }
            self.looking = Manner::Free;
            self.cursor = self.lines[0].next;
            return true;
        }
        match self.after(line.operation) {
            Some(after) => self.choose(line.operation, after),
            None => self.cursor = line.next,
        }
        true
    }

    /// Returns the register value after `operation`, or `None` if the operation cannot be chosen in
    /// the current pass.
    fn after(&mut self, operation: usize) -> Option<Content> {
        let action = self.operations[operation].action;
        if self.is_forced(operation) != (self.looking == Manner::Forced) {
            return None;
        }
        let after = action.apply(self.content)?;
        if self.looking == Manner::Forced {
            return Some(after);
        }
        let waits = self.earlier[operation].is_some_and(|earlier| !self.is_chosen[earlier]);
        let may_see = action.seen().is_some() || matches!(action, Action::Remove(_));
        let unseen = self.demand == Demand::Sight && !may_see;
        if waits || unseen || self.is_needed(operation, after) {
            return None;
        }
        let state = self.state_with(operation, after);
        self.entered.insert(state).then_some(after)
    }

    /// Returns whether choosing this operation as soon as it is legal loses no solution.
    fn is_forced(&self, operation: usize) -> bool {
        match self.operations[operation].action {
            Action::Read(_) | Action::Unlike(_) => true,
            Action::Write(new) => {
                let here = self.left.get(&self.content).copied().unwrap_or_default();
                new == NOBODYS
                    && self.operations[operation].is_certain()
                    && self.unlike == 0
                    && here.see + here.may_see == 0
            }
            Action::Swap(..) | Action::Remove(_) => false,
        }
    }

    /// Returns whether `operation` would overwrite a value that another operation must observe and
    /// that cannot be written again.
    fn is_needed(&self, operation: usize, after: Content) -> bool {
        let here = self.left.get(&self.content).copied().unwrap_or_default();
        let sees_it = self.operations[operation].is_certain()
            && self.operations[operation].action.seen().is_some();
        after != self.content && here.put == 0 && here.see > usize::from(sees_it)
    }

    fn demanded_by(&self, operation: usize) -> Demand {
        let operation = &self.operations[operation];
        let changes = operation.action.written().is_some();
        if changes && !operation.is_certain() { Demand::Sight } else { Demand::Nothing }
    }

    fn state_with(&self, operation: usize, content: Content) -> u128 {
        let content = content.map_or(0, |number| number.wrapping_add(1) | 1 << 63);
        let demand = u64::from(self.demanded_by(operation) == Demand::Sight) << 62;
        self.share ^ share_of(operation) ^ spread(content ^ demand ^ 0x25a5_a5a5_a5a5_a5a5)
    }

    fn choose(&mut self, operation: usize, after: Content) {
        self.chosen.push(Choice {
            operation,
            manner: self.looking,
            before: self.content,
            demand_before: self.demand,
        });
        self.content = after;
        self.demand = self.demanded_by(operation);
        self.share ^= share_of(operation);
        self.is_chosen[operation] = true;
        self.count(operation, Counted::Chosen);
        let (begin, end) = self.places[operation];
        self.lift(begin);
        if end != 0 {
            self.lift(end);
        }
        self.looking = Manner::Forced;
        self.cursor = self.lines[0].next;
    }

    fn take_back(&mut self) -> bool {
        while let Some(choice) = self.chosen.pop() {
            let operation = choice.operation;
            self.content = choice.before;
            self.demand = choice.demand_before;
            self.share ^= share_of(operation);
            self.is_chosen[operation] = false;
            self.count(operation, Counted::Left);
            let (begin, end) = self.places[operation];
            if end != 0 {
                self.restore(end);
            }
            self.restore(begin);
            if choice.manner == Manner::Free {
                self.cursor = self.lines[begin].next;
                return true;
            }
        }
        false
    }

    fn count(&mut self, operation: usize, as_what: Counted) {
        let Operation { action, .. } = self.operations[operation];
        let certain = self.operations[operation].is_certain();
        let add = |count: &mut usize| match as_what {
            Counted::Left => *count += 1,
            Counted::Chosen => *count -= 1,
        };
        if certain {
            add(&mut self.open);
        }
        if let Action::Unlike(_) | Action::Remove(_) = action {
            add(&mut self.unlike);
        }
        if let Some(seen) = action.seen() {
            let left = self.left.entry(seen).or_default();
            add(if certain { &mut left.see } else { &mut left.may_see });
        }
        if let Some(new) = action.written() {
            add(&mut self.left.entry(new).or_default().put);
        }
    }

    fn lift(&mut self, place: usize) {
        let Line { next, previous, .. } = self.lines[place];
        self.lines[previous].next = next;
        self.lines[next].previous = previous;
    }

    fn restore(&mut self, place: usize) {
        let Line { next, previous, .. } = self.lines[place];
        self.lines[previous].next = place;
        self.lines[next].previous = place;
    }
}

#[derive(Clone, Copy)]
enum Counted {
    Left,
    Chosen,
}

/// Builds the circular list of invocations and completions, and returns it with the positions of
/// each operation.
fn list(operations: &[Operation]) -> (Vec<Line>, Vec<(usize, usize)>) {
    let mut told: Vec<(u64, usize, bool)> = Vec::new();
    for (number, operation) in operations.iter().enumerate() {
        told.push((operation.begins, number, false));
        if operation.is_certain() {
            told.push((operation.ends, number, true));
        }
    }
    told.sort_unstable();
    let count = told.len();
    let mut lines = vec![Line { operation: 0, is_answer: false, next: 0, previous: count }];
    let mut places = vec![(0, 0); operations.len()];
    for (place, (_, operation, is_answer)) in told.into_iter().enumerate() {
        let next = if place + 1 == count { 0 } else { place + 2 };
        lines.push(Line { operation, is_answer, next, previous: place });
        lines[place].next = place + 1;
        let (begin, end) = &mut places[operation];
        *(if is_answer { end } else { begin }) = place + 1;
    }
    (lines, places)
}

/// Returns, for each indeterminate operation, the most recent earlier indeterminate operation with
/// the same action.
fn earlier(operations: &[Operation]) -> Vec<Option<usize>> {
    let mut order: Vec<usize> =
        (0..operations.len()).filter(|place| !operations[*place].is_certain()).collect();
    order.sort_by_key(|place| operations[*place].begins);
    let mut last: BTreeMap<Action, usize> = BTreeMap::new();
    let mut earlier = vec![None; operations.len()];
    for place in order {
        earlier[place] = last.insert(operations[place].action, place);
    }
    earlier
}

fn share_of(operation: usize) -> u128 {
    spread(operation as u64)
}

fn spread(number: u64) -> u128 {
    let high = mix(number ^ 0x6a09_e667_f3bc_c908);
    (u128::from(high) << 64) | u128::from(mix(high ^ number.rotate_left(32)))
}
