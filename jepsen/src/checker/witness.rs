//! Witness minimization. It reduces a non-linearizable history to a small counterexample that a
//! person can read.
//!
//! Each step only weakens the history: a linearization of the full history would also linearize the
//! reduced history. A non-linearizable reduced history therefore proves that the full history is
//! not linearizable.

use std::collections::BTreeSet;

use super::register::{Action, Content};
use super::search::{Found, Operation, search};

/// Work limit for all searches of one minimization, in operations examined.
const LOOKED_AT_MAX: usize = 20_000_000;

/// Operations paired with their indexes in the original history.
pub type Kept = Vec<(usize, Operation)>;
type Fails<'f> = dyn FnMut(&[(usize, Operation)]) -> bool + 'f;

/// Returns a non-linearizable subset of `operations`, which must not be linearizable up to `line`.
/// Operations appear as they were known at that line. A `Swap` becomes a `Write` if its comparison
/// is not needed.
#[must_use]
pub fn shorten(operations: &[Operation], line: u64, states_max: usize) -> Kept {
    let mut kept: Kept = operations
        .iter()
        .enumerate()
        .filter_map(|(place, operation)| Some((place, operation.known_at(line)?)))
        .collect();
    let mut looked_at = 0;
    let mut fails = |kept: &[(usize, Operation)]| {
        if looked_at > LOOKED_AT_MAX {
            return false;
        }
        let operations: Vec<Operation> = kept.iter().map(|(_, operation)| *operation).collect();
        let searched = search(&operations, states_max);
        looked_at += operations.len() + 10 * searched.states;
        searched.found == Found::None
    };
    loop {
        let before = kept.clone();
        drop_parts(&mut kept, &mut fails);
        relax_swaps(&mut kept, &mut fails);
        if kept == before {
            return kept;
        }
    }
}

/// Removes as many operations as possible, in chunks of decreasing size.
fn drop_parts(kept: &mut Kept, fails: &mut Fails<'_>) {
    let mut size = kept.len().div_ceil(2).max(1);
    loop {
        let mut from = 0;
        while from < kept.len() {
            let to = (from + size).min(kept.len());
            let rest = without(kept, from..to);
            if rest.len() < kept.len() && fails(&rest) {
                *kept = rest;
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

/// Returns `kept` without the removable operations in `range`. An observation is always removable.
/// A write is removable if no remaining operation observed it and no remaining precondition result
/// could depend on it.
fn without(kept: &Kept, range: std::ops::Range<usize>) -> Kept {
    let observes = |operation: &Operation| operation.action.written().is_none();
    let stays =
        |place: usize, operation: &Operation| !(range.contains(&place) && observes(operation));
    let rest: Vec<(usize, &(usize, Operation))> =
        kept.iter().enumerate().filter(|(place, (_, one))| stays(*place, one)).collect();
    let unlike = |one: &&(usize, &(usize, Operation))| {
        matches!(one.1.1.action, Action::Unlike(_) | Action::Remove(_))
    };
    let conditions = rest.iter().any(|one| unlike(&one));
    let seen: BTreeSet<Content> =
        rest.iter().filter_map(|(_, (_, one))| one.action.seen()).collect();
    let needed = |operation: &Operation| {
        conditions || operation.action.written().is_none_or(|written| seen.contains(&written))
    };
    rest.into_iter()
        .filter(|(place, (_, one))| {
            !range.contains(place) || matches!(one.action, Action::Swap(..)) || needed(one)
        })
        .map(|(_, kept)| *kept)
        .collect()
}

/// Replaces swaps with plain writes where the violation persists, so that the witness needs fewer
/// writes.
fn relax_swaps(kept: &mut Kept, fails: &mut Fails<'_>) {
    for place in 0..kept.len() {
        let Action::Swap(_, new) = kept[place].1.action else {
            continue;
        };
        let strict = kept[place].1.action;
        kept[place].1.action = Action::Write(new);
        if !fails(kept) {
            kept[place].1.action = strict;
        }
    }
}
