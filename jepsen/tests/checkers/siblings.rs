use quorate_jepsen::checker::Finding;
use quorate_jepsen::checker::call::{Call, calls, numbers};
use quorate_jepsen::checker::siblings::check;
use quorate_jepsen::history::{Entry, FINAL_READS, Kind};
use serde_json::json;

use super::model::{self, Load, ModelConfig, Rng};
use super::mutation::{self, Mutation};
use crate::script::history;

fn finding(text: &str) -> Finding {
    check(&history(text), 16).unwrap().finding
}

const TWO: &str = "1 write k 1\n1 ok\n2 write k 2\n2 ok\n";

#[test]
fn uncovered_values_are_siblings() {
    assert_eq!(finding(&format!("{TWO} 3 read k\n3 ok [1,2]")), Finding::Holds);
    assert_eq!(finding(&format!("{TWO} 3 read k\n3 ok [2]")), Finding::Violated);
}

#[test]
fn a_write_replaces_what_its_context_covers_and_nothing_else() {
    let text = "1 write k 1\n1 ok\n3 read k\n3 ok [1] context=a\n2 write k 2\n2 ok\n\
                3 write k 3 context=a\n3 ok\n4 read k\n4 ok ";

    assert_eq!(finding(&format!("{text} [2,3]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} [3]")), Finding::Violated);
    assert_eq!(finding(&format!("{text} [1,2,3]")), Finding::Violated);
    assert_eq!(finding(&format!("{text} [1,2]")), Finding::Violated);
}

#[test]
fn the_context_of_a_write_covers_its_value() {
    let text = "1 write k 1\n1 ok context=w\n1 write k 2 context=w\n1 ok\n4 read k\n4 ok ";

    assert_eq!(finding(&format!("{text} 2")), Finding::Holds);
    assert_eq!(finding(&format!("{text} [1,2]")), Finding::Violated);
}

#[test]
fn an_unknown_write_has_replaced_what_it_covers_if_it_shows() {
    let text = "1 write k 1\n1 ok\n3 read k\n3 ok [1] context=a\n3 write k 3 context=a\n3 info\n\
                4 read k\n4 ok ";

    assert_eq!(finding(&format!("{text} [1]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} [3]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} []")), Finding::Violated);
    assert_eq!(finding(&format!("{text} [1,3]")), Finding::Violated);
}

#[test]
fn replaced_indeterminate_write_took_effect() {
    let text = "1 write k 1\n1 ok\n3 read k\n3 ok [1] context=a\n3 write k 3 context=a\n3 info\n\
                4 read k\n4 ok [3] context=b\n4 write k 4 context=b\n4 ok\n5 read k\n5 ok ";

    assert_eq!(finding(&format!("{text} [4]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} [3]")), Finding::Violated);
    assert_eq!(finding(&format!("{text} []")), Finding::Violated);
}

#[test]
fn an_unknown_delete_may_have_taken_what_it_covers() {
    let text = "1 write k 1\n1 ok\n3 read k\n3 ok [1] context=a\n2 write k 2\n2 ok\n\
                3 delete k context=a\n3 info\n4 read k\n4 ok ";

    assert_eq!(finding(&format!("{text} [2]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} [1,2]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} [1]")), Finding::Violated);
}

#[test]
fn blind_delete_cannot_remove_later_writes() {
    let text = "1 write k 1\n2 delete k\n1 ok\n2 ok\n3 write k 3\n3 ok\n4 read k\n4 ok ";

    assert_eq!(finding(&format!("{text} [3]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} [1,3]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} [1]")), Finding::Violated);
}

#[test]
fn a_delete_with_a_context_leaves_what_it_did_not_cover() {
    let text = "1 write k 1\n1 ok\n3 read k\n3 ok [1] context=a\n2 write k 2\n2 ok\n\
                3 delete k context=a\n3 ok\n4 read k\n4 ok ";

    assert_eq!(finding(&format!("{text} [2]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} null")), Finding::Violated);
}

#[test]
fn early_stale_read_is_a_violation_only_at_strict_levels() {
    let mark = "nemesis final-reads {\"phase\":\"begin\"}\n5 read k\n5 ok [1]";
    let text = |level: &str| {
        format!("1 write k 1 mode={level}\n1 ok\n3 read k mode={level}\n3 ok []\n{mark}")
    };

    assert_eq!(finding(&text("eventual")), Finding::Holds);
    assert_eq!(finding(&text("strict")), Finding::Violated);
}

#[test]
fn in_the_end_all_nodes_return_the_same_values() {
    let text = "1 write k 1\n1 ok\n2 delete k\n3 read k\n3 ok [1]\n2 ok\n";
    let mark = "nemesis final-reads {\"phase\":\"begin\"}\n";
    let reads = |one: &str, other: &str| {
        format!("{text}{mark}5 read k node=1\n5 ok {one}\n5 read k node=2\n5 ok {other}")
    };

    assert_eq!(finding(&reads("[]", "[]")), Finding::Holds);
    assert_eq!(finding(&reads("[1]", "[1]")), Finding::Holds);
    assert_eq!(finding(&reads("[1]", "[]")), Finding::Violated);
}

#[test]
fn more_values_than_are_allowed_are_a_violation() {
    let many: String = (1..=17).map(|n| format!("1 write k {n}\n1 ok\n")).collect();
    let all: Vec<u64> = (1..=17).collect();
    let text = format!("{many} 2 read k\n2 ok {}", json!(all));

    assert_eq!(finding(&text), Finding::Violated);
    assert_eq!(check(&history(&text), 17).unwrap().finding, Finding::Holds);
}

#[test]
fn model_histories_have_no_lost_or_resurrected_values() {
    for shape in [ModelConfig::sloppy(Load::Siblings), ModelConfig::majorities(Load::Siblings)] {
        for seed in 0..200 {
            let entries = model::history(&shape, seed);

            let verdict = check(&entries, 100).unwrap();

            assert_eq!(verdict.finding, Finding::Holds, "seed {seed}: {verdict:#?}");
        }
    }
}

struct CallIndex<'a> {
    calls: Vec<Call<'a>>,
    finals: Vec<Call<'a>>,
}

impl<'a> CallIndex<'a> {
    fn of(entries: &'a [Entry]) -> Self {
        let mark = entries.iter().find(|entry| entry.f == FINAL_READS).unwrap().index;
        let calls = calls(entries).unwrap();
        let finals =
            mutation::reads(&calls).into_iter().filter(|read| read.begins() > mark).collect();
        Self { calls, finals }
    }

    /// Returns each replaced value with the acknowledged write that replaced it. That write used
    /// the causal context of a read that returned the value.
    fn covered(&self) -> Vec<(u64, Call<'a>)> {
        let mut covered = Vec::new();
        for write in self.calls.iter().filter(|call| call.is_ok()) {
            let Some(context) = &write.begin.context else { continue };
            let read = self.calls.iter().find(|call| {
                call.f() == "read"
                    && call.end.is_some_and(|end| end.context.as_ref() == Some(context))
            });
            let values = read.map(|read| numbers(read.value()).unwrap()).unwrap_or_default();
            covered.extend(values.into_iter().map(|value| (value, *write)));
        }
        covered
    }
}

/// Removes one value from all final reads.
fn lost(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let index = CallIndex::of(entries);
    let acknowledged = |value: &u64| {
        index
            .calls
            .iter()
            .any(|call| call.f() == "write" && call.is_ok() && call.begin.value == json!(value))
    };
    let uncovered = |value: &u64| {
        let key = index.calls.iter().find(|call| call.begin.value == json!(value)).unwrap().key();
        // No blind delete or indeterminate operation may explain the loss.
        !index.calls.iter().any(|call| {
            call.key() == key
                && (call.outcome() == Kind::Info
                    || call.f() == "delete" && call.begin.context.is_none())
        })
    };
    let mut final_values = Vec::new();
    for read in &index.finals {
        final_values.extend(numbers(read.value()).unwrap());
    }
    final_values.retain(|value| acknowledged(value) && uncovered(value));
    let value = *rng.pick(&final_values)?;
    let mut changed = entries.to_vec();
    for read in &index.finals {
        let entry = &mut changed[usize::try_from(mutation::end_line(read)).unwrap()];
        entry.value = numbers(&entry.value).unwrap().into_iter().filter(|n| *n != value).collect();
    }
    Some(changed)
}

fn with_value(entries: &[Entry], read: &Call<'_>, value: u64) -> Vec<Entry> {
    let mut values = numbers(read.value()).unwrap();
    values.push(value);
    mutation::with_value_at(entries, mutation::end_line(read), json!(values))
}

/// Adds a replaced value to a final read.
fn resurrected(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let index = CallIndex::of(entries);
    let covered = index.covered();
    let (value, write) = rng.pick(&covered)?;
    let finals: Vec<_> = index.finals.iter().filter(|read| read.key() == write.key()).collect();
    Some(with_value(entries, rng.pick(&finals)?, *value))
}

/// Makes a read return a value together with the value that replaced it.
fn with_successor(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let index = CallIndex::of(entries);
    let mut found = Vec::new();
    for (value, write) in index.covered().into_iter().filter(|(_, write)| write.f() == "write") {
        for read in mutation::reads(&index.calls) {
            let shown = numbers(read.value()).unwrap();
            if read.key() == write.key() && shown.contains(&write.begin.value.as_u64().unwrap()) {
                found.push((read, value));
            }
        }
    }
    let (read, value) = *rng.pick(&found)?;
    Some(with_value(entries, &read, value))
}

fn invented(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let reads = mutation::reads(&calls);
    Some(with_value(entries, rng.pick(&reads)?, 1_000_000))
}

#[test]
fn every_lost_resurrected_and_invented_value_is_found() {
    let shape =
        ModelConfig { unknown: 1, keys: 4, calls: 60, ..ModelConfig::sloppy(Load::Siblings) };
    for (name, mutate) in [
        ("lost", lost as Mutation),
        ("resurrected", resurrected),
        ("sibling of its successor", with_successor),
        ("invented", invented),
    ] {
        mutation::assert_found(name, &shape, mutate, |entries| {
            check(entries, 100).unwrap().finding
        });
    }
}
