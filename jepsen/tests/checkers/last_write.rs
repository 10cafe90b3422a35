use std::time::Duration;

use quorate_jepsen::checker::Finding;
use quorate_jepsen::checker::call::calls;
use quorate_jepsen::checker::last_write::check;
use quorate_jepsen::history::{Entry, FINAL_READS};
use serde_json::{Value, json};

use super::model::{self, Load, ModelConfig, Rng};
use super::mutation;
use crate::script::history;

const SKEW: Duration = Duration::from_millis(10);
const MARK: &str = "nemesis final-reads {\"phase\":\"begin\"}\n";

fn finding(text: &str) -> Finding {
    check(&history(text), SKEW).unwrap().finding
}

#[test]
fn in_the_end_every_node_returns_the_last_write() {
    let writes = "1 write k 1\n1 ok\n+50 1 write k 2\n1 ok\n";
    let reads = |one: u64, other: u64| {
        format!("{writes}{MARK} 3 read k node=1\n3 ok {one}\n3 read k node=2\n3 ok {other}")
    };

    assert_eq!(finding(&reads(2, 2)), Finding::Holds);
    assert_eq!(finding(&reads(1, 1)), Finding::Violated);
    assert_eq!(finding(&reads(2, 1)), Finding::Violated);
}

#[test]
fn either_write_may_win_within_the_clock_skew() {
    let text = "1 write k 1\n1 ok\n1 write k 2\n1 ok\n3 read k\n3 ok 1";

    assert_eq!(finding(text), Finding::Holds);
    assert_eq!(check(&history(text), Duration::ZERO).unwrap().finding, Finding::Violated);
}

#[test]
fn greatest_recorded_timestamp_wins() {
    let writes = "1 write k 1\n1 ok ts=90.0-a\n+50 1 write k 2\n1 ok ts=9.7-b\n";

    assert_eq!(finding(&format!("{writes} 3 read k\n3 ok 1")), Finding::Holds);
    assert_eq!(finding(&format!("{writes} 3 read k\n3 ok 2")), Finding::Violated);
}

#[test]
fn reads_before_the_end_may_lag() {
    let text = "1 write k 1\n1 ok\n+50 1 write k 2\n1 ok\n3 read k\n3 ok 1\n";

    assert_eq!(finding(&format!("{text}{MARK} 3 read k\n3 ok 2")), Finding::Holds);
}

#[test]
fn final_value_may_change_to_an_indeterminate_write_but_not_back() {
    let text = format!(
        "2 write k 9\n2 info\n1 write k 1\n1 ok\n{MARK} 3 read k\n3 ok 1\n3 read k\n3 ok 9\n"
    );

    assert_eq!(finding(&text), Finding::Holds);
    assert_eq!(finding(&format!("{text} 3 read k\n3 ok 1")), Finding::Violated);
}

#[test]
fn deleted_and_unwritten_keys_are_absent() {
    let text = "1 write k 1\n1 ok\n+50 1 delete k\n1 ok\n3 read k\n3 ok ";

    assert_eq!(finding(&format!("{text} null")), Finding::Holds);
    assert_eq!(finding(&format!("{text} 1")), Finding::Violated);
    assert_eq!(finding("1 write k 1\n1 fail\n3 read k\n3 ok null"), Finding::Holds);
    assert_eq!(finding("1 write k 1\n1 fail\n3 read k\n3 ok 1"), Finding::Violated);
}

#[test]
fn key_without_a_final_read_is_inconclusive() {
    assert_eq!(finding("3 read k\n3 ok null\n1 write k 1\n1 ok"), Finding::Unknown);
}

#[test]
fn histories_of_single_replicas_converge() {
    for seed in 0..300 {
        let entries = model::history(&ModelConfig::sloppy(Load::Register), seed);

        let verdict = check(&entries, Duration::ZERO).unwrap();

        assert_eq!(verdict.finding, Finding::Holds, "seed {seed}: {verdict:#?}");
    }
}

/// Picks a key. Returns the key, the history lines of its final reads, and the value that those
/// reads returned.
fn finals(entries: &[Entry], rng: &mut Rng) -> Option<(Option<String>, Vec<u64>, Value)> {
    let mark = entries.iter().find(|entry| entry.f == FINAL_READS)?.index;
    let calls = calls(entries).unwrap();
    let reads = mutation::reads(&calls);
    let finals: Vec<_> = reads.iter().filter(|read| read.begins() > mark).collect();
    let key = rng.pick(&finals)?.key();
    let same: Vec<_> = finals.iter().filter(|read| read.key() == key).collect();
    let lines = same.iter().map(|read| mutation::end_line(read)).collect();
    Some((key.map(str::to_owned), lines, same[0].value().clone()))
}

/// Makes all final reads of a key return a write that was overwritten by a much later write.
fn overwritten(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let (key, lines, _) = finals(entries, rng)?;
    let calls = calls(entries).unwrap();
    let writes: Vec<_> = calls
        .iter()
        .filter(|call| call.f() == "write" && call.is_ok() && call.key() == key.as_deref())
        .collect();
    let by_far = |old: &&&quorate_jepsen::checker::call::Call<'_>| {
        let ended = old.end.unwrap().time + u64::try_from(SKEW.as_nanos()).unwrap();
        writes.iter().any(|new| new.begin.time > ended)
    };
    let old: Vec<_> = writes.iter().filter(by_far).collect();
    let value = rng.pick(&old)?.begin.value.clone();
    let changed =
        |entries: Vec<Entry>, line: &u64| mutation::with_value_at(&entries, *line, value.clone());
    Some(lines.iter().fold(entries.to_vec(), changed))
}

/// Makes one node disagree with the other nodes by returning a different acknowledged write.
fn diverged(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let (key, lines, seen) = finals(entries, rng)?;
    let calls = calls(entries).unwrap();
    let other: Vec<_> = calls
        .iter()
        .filter(|call| call.f() == "write" && call.is_ok() && call.key() == key.as_deref())
        .filter(|call| call.begin.value != seen)
        .collect();
    let value = rng.pick(&other)?.begin.value.clone();
    Some(mutation::with_value_at(entries, *rng.pick(&lines)?, value))
}

fn invented(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let (_, lines, _) = finals(entries, rng)?;
    Some(mutation::with_value_at(entries, *rng.pick(&lines)?, json!(1_000_000)))
}

#[test]
fn overwritten_diverged_and_unwritten_final_values_are_found() {
    for (name, mutate) in [
        ("an overwritten write wins", overwritten as mutation::Mutation),
        ("replicas diverged", diverged),
        ("invented content", invented),
    ] {
        mutation::assert_found(name, &ModelConfig::sloppy(Load::Register), mutate, |entries| {
            check(entries, SKEW).unwrap().finding
        });
    }
}
