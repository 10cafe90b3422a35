//! The per-key linearizability checker (Herlihy and Wing, 1990). It searches for a total order of
//! the calls that respects real-time order. In that order, each call must observe the result of the
//! previous calls. The level `strong` guarantees linearizability, but `strict` does not.

use super::call::{Call, by_key};
use super::register::{self, Action, describe};
use super::search::{Operation, SearchOutcome, first_violation, search};
use super::witness::minimize;
use super::{Verdict, Violation};
use crate::history::Entry;

/// Maximum number of search states per key. Each state uses about 30 bytes.
const STATES_MAX: usize = 4_000_000;

/// Maximum number of states that one search may visit while a counterexample (witness) is
/// minimized.
const WITNESS_STATES_MAX: usize = 100_000;

/// Checks that each key is a linearizable register.
///
/// # Errors
/// Returns an error if the history is not a valid register history.
pub fn check(entries: &[Entry]) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("linearizable register");
    let calls = super::call::calls(entries)?;
    let keys = by_key(&calls, &register::FUNCTIONS);
    let (mut operations, mut indeterminate, mut states) = (0, 0, 0);
    for (key, calls) in &keys {
        let (relevant_calls, steps) = operations_of(calls)?;
        operations += steps.len();
        indeterminate += steps.iter().filter(|step| !step.is_certain()).count();
        let result = search(&steps, STATES_MAX);
        states += result.states;
        match result.found {
            SearchOutcome::Order => {}
            SearchOutcome::Unknown => {
                verdict.doubt(format!(
                    "{key}: the search reached its state limit with {} calls",
                    steps.len()
                ));
            }
            SearchOutcome::None => {
                let line = first_violation(&steps, STATES_MAX);
                let witness = minimize(&steps, line, WITNESS_STATES_MAX);
                let witness_calls: Vec<Call<'_>> =
                    witness.iter().map(|(index, _)| relevant_calls[*index]).collect();
                let message = explain(&witness_calls, line);
                verdict.violate(Violation::of(Some(key), message, &witness_calls));
            }
        }
    }
    if operations == 0 {
        verdict.doubt("the history has no register operations");
    }
    verdict.figure("keys", keys.len());
    verdict.figure("calls", operations);
    verdict.figure("indeterminate", indeterminate);
    verdict.figure("states", states);
    Ok(verdict)
}

/// Returns the calls that constrain the register, together with their search operations.
///
/// # Errors
/// Returns an error if a value is not a valid register value.
pub fn operations_of<'a>(calls: &[Call<'a>]) -> anyhow::Result<(Vec<Call<'a>>, Vec<Operation>)> {
    let mut relevant_calls = Vec::new();
    let mut operations = Vec::new();
    for call in calls {
        if let Some(action) = register::action(call)? {
            // A failed precondition is an observation made before the response, like a read.
            relevant_calls.push(*call);
            operations.push(Operation { begins: call.begins(), ends: call.ends(), action });
        }
    }
    Ok((relevant_calls, operations))
}

fn explain(witness_calls: &[Call<'_>], line: u64) -> String {
    let last = witness_calls.iter().find(|call| call.ends() == line);
    let action = last.and_then(|call| register::action(call).ok().flatten());
    let completion = match action {
        Some(Action::Read(seen)) => format!("a read that returned {}", describe(seen)),
        Some(Action::Swap(old, _)) => format!("a cas that replaced {}", describe(old)),
        Some(Action::Unlike(old)) => format!("a cas that did not find {}", describe(old)),
        Some(Action::Remove(old)) => {
            format!("a conditional delete of {} or of an absent key", describe(old))
        }
        Some(Action::Write(new)) => format!("the write of {}", describe(new)),
        None => "a completion".to_owned(),
    };
    format!(
        "the history stops being linearizable at line {line}, {completion} (calls in the witness: {})",
        witness_calls.len()
    )
}
