//! Witness minimization. It reduces a non-linearizable history to a small counterexample that a
//! person can read.
//!
//! Each step only weakens the history: a linearization of the full history would also linearize the
//! reduced history. A non-linearizable reduced history therefore proves that the full history is
//! not linearizable.

use std::collections::BTreeSet;

use super::register::{Action, Content};
use super::search::{Operation, SearchOutcome, search};

/// Work limit for all searches of one minimization, in operations examined.
const WORK_MAX: usize = 20_000_000;

/// Operations paired with their indexes in the original history.
pub type Witness = Vec<(usize, Operation)>;
type Fails<'f> = dyn FnMut(&[(usize, Operation)]) -> bool + 'f;

/// Returns a non-linearizable subset of `operations`, which must not be linearizable up to `line`.
/// Operations appear as they were known at that line. A `Swap` becomes a `Write` if its comparison
/// is not needed.
#[must_use]
pub fn minimize(operations: &[Operation], line: u64, states_max: usize) -> Witness {
    let mut witness: Witness = operations
        .iter()
        .enumerate()
        .filter_map(|(index, operation)| Some((index, operation.known_at(line)?)))
        .collect();
    let mut work = 0;
    let mut fails = |witness: &[(usize, Operation)]| {
        if work > WORK_MAX {
            return false;
        }
        let operations: Vec<Operation> = witness.iter().map(|(_, operation)| *operation).collect();
        let result = search(&operations, states_max);
        work += operations.len() + 10 * result.states;
        result.found == SearchOutcome::None
    };
    loop {
        let before = witness.clone();
        remove_chunks(&mut witness, &mut fails);
        relax_swaps(&mut witness, &mut fails);
        if witness == before {
            return witness;
        }
    }
}

/// Removes as many operations as possible, in chunks of decreasing size.
fn remove_chunks(witness: &mut Witness, fails: &mut Fails<'_>) {
    let mut size = witness.len().div_ceil(2).max(1);
    loop {
        let mut from = 0;
        while from < witness.len() {
            let to = (from + size).min(witness.len());
            let rest = without(witness, from..to);
            if rest.len() < witness.len() && fails(&rest) {
                *witness = rest;
            } else {
                from = to;
            }
        }
        if size == 1 {
            return;
        }
        size = size.div_ceil(2);
    }
}

/// Returns `witness` without the removable operations in `range`. An observation is always
/// removable. A write is removable if no remaining operation observed it and no remaining
/// precondition result could depend on it.
fn without(witness: &Witness, range: std::ops::Range<usize>) -> Witness {
    let observes = |operation: &Operation| operation.action.written().is_none();
    let stays =
        |index: usize, operation: &Operation| !(range.contains(&index) && observes(operation));
    let rest: Vec<(usize, &(usize, Operation))> =
        witness.iter().enumerate().filter(|(index, (_, one))| stays(*index, one)).collect();
    let is_conditional = |one: &&(usize, &(usize, Operation))| {
        matches!(one.1.1.action, Action::Unlike(_) | Action::Remove(_))
    };
    let conditions = rest.iter().any(|one| is_conditional(&one));
    let seen: BTreeSet<Content> =
        rest.iter().filter_map(|(_, (_, one))| one.action.seen()).collect();
    let needed = |operation: &Operation| {
        conditions || operation.action.written().is_none_or(|written| seen.contains(&written))
    };
    rest.into_iter()
        .filter(|(index, (_, one))| {
            !range.contains(index) || matches!(one.action, Action::Swap(..)) || needed(one)
        })
        .map(|(_, entry)| *entry)
        .collect()
}

/// Replaces swaps with plain writes where the violation persists, so that the witness needs fewer
/// writes.
fn relax_swaps(witness: &mut Witness, fails: &mut Fails<'_>) {
    for index in 0..witness.len() {
        let Action::Swap(_, new) = witness[index].1.action else {
            continue;
        };
        let original = witness[index].1.action;
        witness[index].1.action = Action::Write(new);
        if !fails(witness) {
            witness[index].1.action = original;
        }
    }
}
