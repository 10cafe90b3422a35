//! The operation history and its linearizability checker.
//!
//! Each key is modeled as two registers that change together, and both must be linearizable. The
//! *record* register gets a new value from every PUT and every header update. The *body* register
//! is unchanged by header updates. Preconditions apply to the body register because ETags identify
//! bodies.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use quorate::types::Key;
use quorate_jepsen::checker::register::{Action, Content};
use quorate_jepsen::checker::search::{Found, Operation, first_without, search};
use quorate_jepsen::checker::witness::shorten;

use crate::coverage::Counts;

/// The maximum number of states that the linearizability search may visit for one key.
const STATES_MAX: usize = 1_000_000;

/// The maximum number of states for each search that shortens a counterexample.
const WITNESS_STATES_MAX: usize = 20_000;

/// The maximum number of counterexample lines in a violation message.
const SHOWN_MAX: usize = 20;

/// The actions of one operation on the two registers of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Views {
    /// The action on the record register.
    pub(super) heads: Option<Action>,
    /// The action on the body register.
    pub(super) bodies: Option<Action>,
}

impl Views {
    /// No action on either register.
    pub(super) const NOTHING: Self = Self { heads: None, bodies: None };

    /// Applies the same action to both registers.
    pub(super) const fn both(action: Action) -> Self {
        Self { heads: Some(action), bodies: Some(action) }
    }

    /// Creates the action for a key-value entry, which has only a body register.
    pub(super) const fn of_value(action: Action) -> Self {
        Self { heads: None, bodies: Some(action) }
    }

    fn of(&self, register: Register) -> Option<Action> {
        match register {
            Register::Heads => self.heads,
            Register::Bodies => self.bodies,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Register {
    Heads,
    Bodies,
}

/// The actions that an operation implies, depending on its outcome.
#[derive(Clone, Copy, Debug)]
pub(super) struct Meaning {
    /// The actions if the operation succeeds.
    pub(super) done: Views,
    /// The actions if the precondition fails.
    pub(super) missed: Views,
}

impl Meaning {
    /// Creates the semantics of an operation without a precondition.
    pub(super) const fn plain(done: Views) -> Self {
        Self { done, missed: Views::NOTHING }
    }
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The operation succeeded.
    Done,
    /// The precondition failed.
    Missed,
    /// The object did not exist.
    Absent,
    /// The operation definitely had no effect and observed nothing.
    Never,
    /// The operation may have taken effect, or may take effect later.
    Unknown,
}

impl Ending {
    /// Returns the label for counters and the trace.
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Missed => "condition not met",
            Self::Absent => "nothing there",
            Self::Never => "not done",
            Self::Unknown => "unknown",
        }
    }
}

/// The handle of a started operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CallId(usize);

struct Call {
    key: Key,
    begins: u64,
    /// The completion time, or `u64::MAX` while the operation may still take effect.
    ends: u64,
    meaning: Meaning,
    /// The actions that the operation performed or may have performed.
    views: Views,
    about: String,
    told: String,
}

impl Call {
    fn operation(&self, register: Register) -> Option<Operation> {
        let action = self.views.of(register)?;
        // A read that never returned a result does not constrain the history.
        let says = self.ends != u64::MAX || action.written().is_some();
        says.then_some(Operation { begins: self.begins, ends: self.ends, action })
    }
}

/// The body that a PUT stores.
#[derive(Clone, Copy, Debug)]
struct Body {
    number: u64,
    length: usize,
}

/// The history of all client operations.
#[derive(Default)]
pub(super) struct History {
    lines: u64,
    numbers: u64,
    calls: Vec<Call>,
    bodies: BTreeMap<String, Body>,
    /// The number of operations by outcome.
    pub(super) operations: Counts,
    /// The invariant violations.
    pub(super) violations: Vec<String>,
}

impl History {
    /// Advances the logical clock and returns its new value.
    pub(super) fn line(&mut self) -> u64 {
        self.lines += 1;
        self.lines
    }

    /// Returns a new unique value number.
    pub(super) fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Records the ETag and length of the body that PUT `number` stores.
    pub(super) fn body(&mut self, etag: String, number: u64, length: usize) {
        self.bodies.insert(etag, Body { number, length });
    }

    /// Returns the number and length of the body with this ETag.
    pub(super) fn body_of(&self, etag: &str) -> Option<(u64, usize)> {
        self.bodies.get(etag).map(|body| (body.number, body.length))
    }

    /// Records the start of an operation, which may take effect from now on.
    pub(super) fn begin(&mut self, key: &Key, about: String, meaning: Meaning) -> CallId {
        let begins = self.line();
        self.calls.push(Call {
            key: key.clone(),
            begins,
            ends: u64::MAX,
            meaning,
            views: meaning.done,
            about,
            told: "no response".to_owned(),
        });
        CallId(self.calls.len() - 1)
    }

    /// Sets the success actions of an operation once its response is known.
    pub(super) fn means(&mut self, call: CallId, done: Views) {
        self.calls[call.0].meaning.done = done;
    }

    /// Records the outcome of an operation.
    pub(super) fn end(&mut self, call: CallId, ending: Ending, told: String) {
        let line = self.line();
        let call = &mut self.calls[call.0];
        call.told = told;
        call.views = match ending {
            Ending::Done => call.meaning.done,
            Ending::Missed => call.meaning.missed,
            Ending::Absent => Views::both(Action::Read(None)),
            Ending::Never => Views::NOTHING,
            Ending::Unknown => return,
        };
        call.ends = line;
    }

    /// Records a violation for one key.
    pub(super) fn violate(&mut self, key: &Key, what: &str) {
        self.violations.push(format!("key '{key}': {what}"));
    }

    /// Returns all keys in the history, in order.
    pub(super) fn keys(&self) -> Vec<Key> {
        let keys: BTreeSet<&Key> = self.calls.iter().map(|call| &call.key).collect();
        keys.into_iter().cloned().collect()
    }

    /// Checks that a listing shows the last write that was acknowledged before the listing started,
    /// or a newer write.
    pub(super) fn check_listed(&mut self, key: &Key, seen: Content, (from, to): (u64, u64)) {
        let wrote = |call: &Call| call.views.heads.and_then(Action::written);
        let calls: Vec<&Call> = self.calls.iter().filter(|call| call.key == *key).collect();
        let superseded = |ends: u64| {
            let newer =
                |call: &&&Call| wrote(call).is_some() && call.begins > ends && call.ends < from;
            calls.iter().find(newer).map(|call| call.describe())
        };
        // A header update with an unknown base may have found an existing object, which does not
        // affect this check.
        let sources = calls.iter().filter(|call| wrote(call) == Some(seen) && call.begins < to);
        let mut ends: Vec<u64> = sources.map(|call| call.ends).collect();
        if seen.is_none() {
            ends.push(0);
        }
        let newer: Vec<Option<String>> = ends.into_iter().map(superseded).collect();
        if newer.iter().any(Option::is_none) {
            return;
        }
        let newer = newer.into_iter().flatten().next_back();
        let newer = newer.unwrap_or_else(|| "no operation wrote that value".to_owned());
        self.violate(
            key,
            &format!("I2: a listing from logical time {from} to {to} shows {seen:?}; {newer}"),
        );
    }

    /// Checks that the history of each key is linearizable.
    pub(super) fn check_order(&mut self) {
        self.check_order_within(STATES_MAX);
    }

    fn check_order_within(&mut self, states_max: usize) {
        for key in self.keys() {
            for register in [Register::Heads, Register::Bodies] {
                let (found, word) = self.explain(&key, register, states_max);
                *self.operations.entry(word).or_default() += 1;
                if let Some(what) = found {
                    self.violate(&key, &what);
                }
            }
        }
    }

    /// Checks one register. Returns the violation, if any, and a label for the counters.
    fn explain(
        &self,
        key: &Key,
        register: Register,
        states_max: usize,
    ) -> (Option<String>, &'static str) {
        let of_key = self.calls.iter().filter(|call| call.key == *key);
        let (calls, operations): (Vec<&Call>, Vec<Operation>) =
            of_key.filter_map(|call| Some((call, call.operation(register)?))).unzip();
        match search(&operations, states_max).found {
            Found::Order => return (None, "linearizable"),
            // An inconclusive search fails the run.
            Found::Unknown => {
                let count = operations.len();
                let what = format!(
                    "I2: linearizability of {count} operations on the {register:?} register is \
                     not decided after {states_max} states; raise the limit or shorten the run"
                );
                return (Some(what), "linearizability not decided");
            }
            Found::None => {}
        }
        let line = first_without(&operations, states_max);
        let kept = shorten(&operations, line, WITNESS_STATES_MAX);
        let mut what = format!(
            "I2: the history of the {register:?} register is not linearizable up to logical \
                 time {line}"
        );
        // Failed preconditions prevent the removal of any write from the counterexample, so only
        // its last operations are shown.
        for (place, operation) in kept.iter().skip(kept.len().saturating_sub(SHOWN_MAX)) {
            let (call, action) = (calls[*place].describe(), operation.action);
            let _infallible = write!(what, "\n      {action:?}: {call}");
        }
        (Some(what), "not linearizable")
    }

    /// Formats the operations of a key.
    pub(super) fn describe(&self, key: &Key) -> String {
        let calls = self.calls.iter().filter(|call| call.key == *key);
        calls.map(|call| format!("      {}\n", call.describe())).collect()
    }
}

impl Call {
    fn describe(&self) -> String {
        let ends = if self.ends == u64::MAX { "...".to_owned() } else { self.ends.to_string() };
        format!("{}..{ends} {}: {}", self.begins, self.about, self.told)
    }
}

#[cfg(test)]
mod tests {
    use quorate::types::Key;
    use quorate_jepsen::checker::register::Action;

    use super::{Ending, History, Meaning, Views};

    fn key() -> Key {
        Key::new("k").unwrap()
    }

    fn call(history: &mut History, done: Views, ending: Ending) {
        let id = history.begin(&key(), String::new(), Meaning { done, missed: done });
        history.end(id, ending, String::new());
    }

    fn put(number: u64) -> Views {
        Views::both(Action::Write(Some(number)))
    }

    #[test]
    fn a_change_of_headers_that_brings_an_old_body_back_is_found() {
        let mut history = History::default();
        call(&mut history, put(1), Ending::Done);
        call(&mut history, put(2), Ending::Done);
        let change =
            Views { heads: Some(Action::Write(Some(3))), bodies: Some(Action::Read(Some(1))) };
        call(&mut history, change, Ending::Done);

        history.check_order();

        assert_eq!(history.violations.len(), 1, "{:?}", history.violations);
        assert!(history.violations[0].contains("Bodies"), "{:?}", history.violations);
    }

    #[test]
    fn a_write_of_unknown_outcome_may_show_at_any_time_and_one_that_never_was_may_not() {
        for (ending, violations) in [(Ending::Unknown, 0), (Ending::Never, 2)] {
            let mut history = History::default();
            call(&mut history, put(1), ending);
            call(&mut history, put(2), Ending::Done);
            call(&mut history, Views::both(Action::Read(Some(2))), Ending::Done);
            call(&mut history, Views::both(Action::Read(Some(1))), Ending::Done);

            history.check_order();

            assert_eq!(history.violations.len(), violations, "{:?}", history.violations);
        }
    }

    #[test]
    fn a_search_that_comes_to_no_end_is_no_success() {
        let mut history = History::default();
        call(&mut history, put(1), Ending::Done);

        history.check_order_within(0);

        assert_eq!(history.violations.len(), 2, "{:?}", history.violations);
        assert!(history.violations[0].contains("not decided"), "{:?}", history.violations);
    }

    #[test]
    fn a_listing_may_not_lack_what_was_acknowledged_before_it_began() {
        let mut history = History::default();
        call(&mut history, put(1), Ending::Done);
        call(&mut history, put(2), Ending::Done);
        let from = history.line();
        let to = history.line();

        history.check_listed(&key(), Some(2), (from, to));
        assert_eq!(history.violations.len(), 0, "{:?}", history.violations);
        history.check_listed(&key(), Some(1), (from, to));
        history.check_listed(&key(), None, (from, to));
        assert_eq!(history.violations.len(), 2, "{:?}", history.violations);
    }
}
