//! Mutations that inject one anomaly into a valid history. Each mutation produces a provable
//! violation, or returns `None` if it does not apply to the history.

use quorate_jepsen::checker::Finding;
use quorate_jepsen::checker::call::{Call, calls};
use quorate_jepsen::history::{Entry, Kind};
use serde_json::{Value, json};

use super::model::{self, ModelConfig, Rng};

pub(crate) type Mutation = fn(&[Entry], &mut Rng) -> Option<Vec<Entry>>;

/// Asserts that `finding` reports a violation for every model history that `mutate` changes.
pub(crate) fn assert_found(
    name: &str,
    config: &ModelConfig,
    mutate: Mutation,
    finding: impl Fn(&[Entry]) -> Finding,
) {
    let mut applied = 0;
    for seed in 0..200 {
        let entries = model::history(config, seed);
        let Some(mutated) = mutate(&entries, &mut Rng::new(seed ^ 0xabcd)) else { continue };
        applied += 1;
        assert_ne!(mutated, entries, "{name}, seed {seed}: nothing was changed");
        assert_eq!(finding(&mutated), Finding::Violated, "{name}, seed {seed} was not found");
    }
    assert!(applied >= 50, "{name}: the mutation applied to only {applied} of 200 histories");
}

/// Returns the history with the value of one line replaced.
pub(crate) fn with_value_at(entries: &[Entry], line: u64, value: Value) -> Vec<Entry> {
    let mut changed = entries.to_vec();
    let entry = changed.iter_mut().find(|entry| entry.index == line).unwrap();
    entry.value = value;
    changed
}

pub(crate) fn end_line(call: &Call<'_>) -> u64 {
    call.end.unwrap().index
}

pub(crate) fn reads<'a>(calls: &[Call<'a>]) -> Vec<Call<'a>> {
    calls.iter().filter(|call| call.f() == "read" && call.is_ok()).copied().collect()
}

fn writes<'a>(calls: &[Call<'a>], key: Option<&str>) -> Vec<Call<'a>> {
    let fits = |call: &&Call<'_>| call.f() == "write" && call.is_ok() && call.key() == key;
    calls.iter().filter(fits).copied().collect()
}

/// Makes a read return a write that was overwritten before the read began.
pub(crate) fn stale_read(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let mut candidates = Vec::new();
    for read in reads(&calls) {
        let writes = writes(&calls, read.key());
        for old in &writes {
            if writes.iter().any(|new| old.precedes(new) && new.precedes(&read)) {
                candidates.push((end_line(&read), old.begin.value.clone()));
            }
        }
    }
    let (line, value) = rng.pick(&candidates)?.clone();
    Some(with_value_at(entries, line, value))
}

/// Makes all reads of an acknowledged write return the previous value.
pub(crate) fn lost_write(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let reads = reads(&calls);
    let mut candidates = Vec::new();
    for key in reads.iter().map(Call::key) {
        let writes = writes(&calls, key);
        for lost in &writes {
            let saw = |read: &&Call<'_>| *read.value() == lost.begin.value;
            let before = writes.iter().rev().find(|old| old.precedes(lost));
            let read_later = reads.iter().filter(saw).any(|read| lost.precedes(read));
            if let Some(before) = before.filter(|_| read_later) {
                candidates.push((lost.begin.value.clone(), before.begin.value.clone()));
            }
        }
    }
    let (lost, before) = rng.pick(&candidates)?.clone();
    let mut changed = entries.to_vec();
    let saw =
        |entry: &&mut Entry| entry.f == "read" && entry.kind == Kind::Ok && entry.value == lost;
    changed.iter_mut().filter(saw).for_each(|entry| entry.value = before.clone());
    Some(changed)
}

pub(crate) fn invented_content(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let line = rng.pick(&reads(&calls)).map(end_line)?;
    Some(with_value_at(entries, line, json!(1_000_000)))
}

pub(crate) fn visible_failed_write(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let mut candidates = Vec::new();
    for failed in calls.iter().filter(|call| call.f() == "write" && !call.may_be()) {
        for read in reads(&calls).iter().filter(|read| read.key() == failed.key()) {
            candidates.push((end_line(read), failed.begin.value.clone()));
        }
    }
    let (line, value) = rng.pick(&candidates)?.clone();
    Some(with_value_at(entries, line, value))
}

/// Makes a read return a write that is older than the result of an earlier read.
pub(crate) fn inversion(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let reads = reads(&calls);
    let mut candidates = Vec::new();
    for first in &reads {
        let writes = writes(&calls, first.key());
        let Some(new) = writes.iter().find(|new| new.begin.value == *first.value()) else {
            continue;
        };
        let Some(old) = writes.iter().rev().find(|old| old.precedes(new)) else { continue };
        for second in reads.iter().filter(|second| second.key() == first.key()) {
            if first.precedes(second) {
                candidates.push((end_line(second), old.begin.value.clone()));
            }
        }
    }
    let (line, value) = rng.pick(&candidates)?.clone();
    Some(with_value_at(entries, line, value))
}

/// Makes a successful compare-and-swap expect a value that was already overwritten.
pub(crate) fn impossible_cas(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let mut candidates = Vec::new();
    for cas in calls.iter().filter(|call| call.f() == "cas" && call.is_ok()) {
        let writes = writes(&calls, cas.key());
        for old in &writes {
            if writes.iter().any(|new| old.precedes(new) && new.precedes(cas)) {
                let value = json!([old.begin.value, cas.begin.value[1]]);
                candidates.push((cas.begins(), end_line(cas), value));
            }
        }
    }
    let (begins, ends, value) = rng.pick(&candidates)?.clone();
    Some(with_value_at(&with_value_at(entries, begins, value.clone()), ends, value))
}
