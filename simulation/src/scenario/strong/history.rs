//! The operation history and its linearizability checker.
//!
//! Each key is modeled as two registers that change together, and both must be linearizable. The
//! *record* register gets a new value from every PUT and every header update. The *body* register
//! is unchanged by header updates. Preconditions apply to the body register because ETags identify
//! bodies.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use quorate_base::types::Key;
use quorate_jepsen::checker::register::{Action, Content};
use quorate_jepsen::checker::search::{Operation, SearchOutcome, first_violation, search};
use quorate_jepsen::checker::witness::minimize;

use crate::coverage::Counts;

/// The maximum number of states that the linearizability search may visit for one key.
const STATES_MAX: usize = 1_000_000;

/// The maximum number of states that one search may visit while a counterexample is being
/// shortened.
const WITNESS_STATES_MAX: usize = 20_000;

/// The maximum number of counterexample lines in a violation message.
const WITNESS_LINES_MAX: usize = 20;

/// The actions of one operation on the two registers of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RegisterActions {
    /// The action on the record register.
    pub(super) records: Option<Action>,
    /// The action on the body register.
    pub(super) bodies: Option<Action>,
}

impl RegisterActions {
    /// No action on either register.
    pub(super) const NOTHING: Self = Self { records: None, bodies: None };

    /// Applies the same action to both registers.
    pub(super) const fn both(action: Action) -> Self {
        Self { records: Some(action), bodies: Some(action) }
    }

    /// Creates the action for a key-value entry, which has only a body register.
    pub(super) const fn of_value(action: Action) -> Self {
        Self { records: None, bodies: Some(action) }
    }

    fn of(&self, register: Register) -> Option<Action> {
        match register {
            Register::Records => self.records,
            Register::Bodies => self.bodies,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Register {
    Records,
    Bodies,
}

/// The actions that an operation implies, depending on its outcome.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallSemantics {
    /// The actions if the operation succeeds.
    pub(super) done: RegisterActions,
    /// The actions if the precondition fails.
    pub(super) precondition_failed: RegisterActions,
}

impl CallSemantics {
    /// Creates the semantics of an operation without a precondition.
    pub(super) const fn plain(done: RegisterActions) -> Self {
        Self { done, precondition_failed: RegisterActions::NOTHING }
    }
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallOutcome {
    /// The operation succeeded.
    Done,
    /// The precondition failed.
    PreconditionFailed,
    /// The object did not exist.
    Absent,
    /// The operation definitely had no effect and observed nothing.
    Failed,
    /// The operation may have taken effect, or may take effect later.
    Unknown,
}

impl CallOutcome {
    /// Returns the label for counters and the trace.
    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::PreconditionFailed => "condition not met",
            Self::Absent => "nothing there",
            Self::Failed => "not done",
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
    semantics: CallSemantics,
    /// The actions that the operation performed or may have performed.
    actions: RegisterActions,
    description: String,
    response: String,
}

impl Call {
    fn operation(&self, register: Register) -> Option<Operation> {
        let action = self.actions.of(register)?;
        // A read that never returned a result does not constrain the history.
        let is_relevant = self.ends != u64::MAX || action.written().is_some();
        is_relevant.then_some(Operation { begins: self.begins, ends: self.ends, action })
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
    clock: u64,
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
    pub(super) fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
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
    pub(super) fn begin(
        &mut self,
        key: &Key,
        description: String,
        semantics: CallSemantics,
    ) -> CallId {
        let begins = self.tick();
        self.calls.push(Call {
            key: key.clone(),
            begins,
            ends: u64::MAX,
            semantics,
            actions: semantics.done,
            description,
            response: "no response".to_owned(),
        });
        CallId(self.calls.len() - 1)
    }

    /// Sets the success actions of an operation once its response is known.
    pub(super) fn set_success_actions(&mut self, call: CallId, done: RegisterActions) {
        self.calls[call.0].semantics.done = done;
    }

    /// Records the outcome of an operation.
    pub(super) fn end(&mut self, call: CallId, outcome: CallOutcome, response: String) {
        let tick = self.tick();
        let call = &mut self.calls[call.0];
        call.response = response;
        call.actions = match outcome {
            CallOutcome::Done => call.semantics.done,
            CallOutcome::PreconditionFailed => call.semantics.precondition_failed,
            CallOutcome::Absent => RegisterActions::both(Action::Read(None)),
            CallOutcome::Failed => RegisterActions::NOTHING,
            CallOutcome::Unknown => return,
        };
        call.ends = tick;
    }

    /// Records a violation for one key.
    pub(super) fn record_violation(&mut self, key: &Key, violation: &str) {
        self.violations.push(format!("key '{key}': {violation}"));
    }

    /// Returns all keys in the history, in order.
    pub(super) fn keys(&self) -> Vec<Key> {
        let keys: BTreeSet<&Key> = self.calls.iter().map(|call| &call.key).collect();
        keys.into_iter().cloned().collect()
    }

    /// Checks that a listing shows the last write that was acknowledged before the listing started,
    /// or a newer write.
    pub(super) fn check_listed(&mut self, key: &Key, seen: Content, (from, to): (u64, u64)) {
        let wrote = |call: &Call| call.actions.records.and_then(Action::written);
        let calls: Vec<&Call> = self.calls.iter().filter(|call| call.key == *key).collect();
        let superseded = |ends: u64| {
            let newer =
                |call: &&&Call| wrote(call).is_some() && call.begins > ends && call.ends < from;
            calls.iter().find(newer).map(|call| call.describe())
        };
        // Any write of the listed value can explain the result, provided that the write started
        // before the listing ended. For a header update with an unknown outcome, it does not matter
        // here whether the update found an object.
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
        self.record_violation(
            key,
            &format!("I2: a listing from logical time {from} to {to} shows {seen:?}; {newer}"),
        );
    }

    /// Checks that the history of each key is linearizable.
    pub(super) fn check_linearizable(&mut self) {
        self.check_linearizable_within(STATES_MAX);
    }

    fn check_linearizable_within(&mut self, states_max: usize) {
        for key in self.keys() {
            for register in [Register::Records, Register::Bodies] {
                let (found, label) = self.check_register(&key, register, states_max);
                *self.operations.entry(label).or_default() += 1;
                if let Some(violation) = found {
                    self.record_violation(&key, &violation);
                }
            }
        }
    }

    /// Checks one register. Returns the violation, if any, and a label for the counters.
    fn check_register(
        &self,
        key: &Key,
        register: Register,
        states_max: usize,
    ) -> (Option<String>, &'static str) {
        let of_key = self.calls.iter().filter(|call| call.key == *key);
        let (calls, operations): (Vec<&Call>, Vec<Operation>) =
            of_key.filter_map(|call| Some((call, call.operation(register)?))).unzip();
        match search(&operations, states_max).found {
            SearchOutcome::Order => return (None, "linearizable"),
            // An inconclusive search fails the run.
            SearchOutcome::Unknown => {
                let count = operations.len();
                let violation = format!(
                    "I2: linearizability of {count} operations on the {register:?} register is \
                     not decided after {states_max} states; raise the limit or shorten the run"
                );
                return (Some(violation), "linearizability not decided");
            }
            SearchOutcome::None => {}
        }
        let tick = first_violation(&operations, states_max);
        let witness = minimize(&operations, tick, WITNESS_STATES_MAX);
        let mut violation = format!(
            "I2: the history of the {register:?} register is not linearizable up to logical \
                 time {tick}"
        );
        // If the history has failed preconditions, minimization cannot remove any write and the
        // counterexample stays long. Only its last operations are shown.
        for (index, operation) in
            witness.iter().skip(witness.len().saturating_sub(WITNESS_LINES_MAX))
        {
            let (call, action) = (calls[*index].describe(), operation.action);
            let _infallible = write!(violation, "\n      {action:?}: {call}");
        }
        (Some(violation), "not linearizable")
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
        format!("{}..{ends} {}: {}", self.begins, self.description, self.response)
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::types::Key;
    use quorate_jepsen::checker::register::Action;

    use super::{CallOutcome, CallSemantics, History, RegisterActions};

    fn key() -> Key {
        Key::new("k").unwrap()
    }

    fn call(history: &mut History, done: RegisterActions, outcome: CallOutcome) {
        let id =
            history.begin(&key(), String::new(), CallSemantics { done, precondition_failed: done });
        history.end(id, outcome, String::new());
    }

    fn put(number: u64) -> RegisterActions {
        RegisterActions::both(Action::Write(Some(number)))
    }

    #[test]
    fn detects_header_update_that_restores_an_old_body() {
        let mut history = History::default();
        call(&mut history, put(1), CallOutcome::Done);
        call(&mut history, put(2), CallOutcome::Done);
        let change = RegisterActions {
            records: Some(Action::Write(Some(3))),
            bodies: Some(Action::Read(Some(1))),
        };
        call(&mut history, change, CallOutcome::Done);

        history.check_linearizable();

        assert_eq!(history.violations.len(), 1, "{:?}", history.violations);
        assert!(history.violations[0].contains("Bodies"), "{:?}", history.violations);
    }

    #[test]
    fn uncertain_write_may_appear_later_but_failed_write_may_not() {
        for (outcome, violations) in [(CallOutcome::Unknown, 0), (CallOutcome::Failed, 2)] {
            let mut history = History::default();
            call(&mut history, put(1), outcome);
            call(&mut history, put(2), CallOutcome::Done);
            call(&mut history, RegisterActions::both(Action::Read(Some(2))), CallOutcome::Done);
            call(&mut history, RegisterActions::both(Action::Read(Some(1))), CallOutcome::Done);

            history.check_linearizable();

            assert_eq!(history.violations.len(), violations, "{:?}", history.violations);
        }
    }

    #[test]
    fn inconclusive_search_is_a_violation() {
        let mut history = History::default();
        call(&mut history, put(1), CallOutcome::Done);

        history.check_linearizable_within(0);

        assert_eq!(history.violations.len(), 2, "{:?}", history.violations);
        assert!(history.violations[0].contains("not decided"), "{:?}", history.violations);
    }

    #[test]
    fn listing_must_include_previously_acknowledged_writes() {
        let mut history = History::default();
        call(&mut history, put(1), CallOutcome::Done);
        call(&mut history, put(2), CallOutcome::Done);
        let from = history.tick();
        let to = history.tick();

        history.check_listed(&key(), Some(2), (from, to));
        assert_eq!(history.violations.len(), 0, "{:?}", history.violations);
        history.check_listed(&key(), Some(1), (from, to));
        history.check_listed(&key(), None, (from, to));
        assert_eq!(history.violations.len(), 2, "{:?}", history.violations);
    }
}
