use quorate_jepsen::checker::linearizable::{check, operations_of};
use quorate_jepsen::checker::register::Action;
use quorate_jepsen::checker::search::{Operation, SearchOutcome, first_violation, search};
use quorate_jepsen::checker::witness::minimize;
use quorate_jepsen::checker::{Finding, call};
use quorate_jepsen::history::Entry;

use super::brute_force::is_linearizable;
use super::model::{self, Load, ModelConfig, Rng};
use super::mutation;
use crate::script::history;

fn finding(text: &str) -> Finding {
    check(&history(text)).unwrap().finding
}

#[test]
fn two_writes_at_once_may_be_read_in_either_order_and_not_in_both() {
    let writes = "1 write k 1\n2 write k 2\n1 ok\n2 ok\n";

    assert_eq!(finding(&format!("{writes} 3 read k\n3 ok 1")), Finding::Holds);
    assert_eq!(finding(&format!("{writes} 3 read k\n3 ok 2")), Finding::Holds);
    let both = format!("{writes} 3 read k\n3 ok 1\n3 read k\n3 ok 2\n3 read k\n3 ok 1");
    assert_eq!(finding(&both), Finding::Violated);
}

#[test]
fn observed_in_flight_write_stays_visible() {
    let seen = "1 write k 1\n2 read k\n2 ok 1\n3 read k\n";

    assert_eq!(finding(&format!("{seen} 3 ok 1\n1 ok")), Finding::Holds);
    assert_eq!(finding(&format!("{seen} 3 ok null\n1 ok")), Finding::Violated);
}

#[test]
fn an_unknown_write_may_take_effect_at_any_later_time_and_only_once() {
    let text = "1 write k 1\n1 info\n2 write k 2\n2 ok\n3 read k\n3 ok 2\n3 read k\n3 ok 1\n";

    assert_eq!(finding(text), Finding::Holds);
    assert_eq!(finding(&format!("{text} 3 read k\n3 ok 2")), Finding::Violated);
}

#[test]
fn failed_write_is_never_visible() {
    assert_eq!(finding("1 write k 1\n1 fail\n2 read k\n2 ok 1"), Finding::Violated);
}

#[test]
fn failed_precondition_is_an_observation_but_a_rejection_is_not() {
    let text = "1 write k 1\n1 ok\n2 cas k [1,2]\n";

    assert_eq!(finding(&format!("{text} 2 fail error=condition")), Finding::Violated);
    assert_eq!(finding(&format!("{text} 2 fail error=refused")), Finding::Holds);
}

#[test]
fn an_unread_unknown_write_may_be_why_a_condition_was_missed() {
    let text = "1 write k 1\n1 ok\n9 write k 9\n9 info\n2 cas k [1,2]\n2 fail error=condition";

    assert_eq!(finding(text), Finding::Holds);
}

#[test]
fn of_two_swaps_of_one_content_one_must_fail() {
    let text = "1 write k 1\n1 ok\n2 cas k [1,2]\n3 cas k [1,3]\n2 ok\n";

    assert_eq!(finding(&format!("{text} 3 ok")), Finding::Violated);
    assert_eq!(finding(&format!("{text} 3 fail error=condition")), Finding::Holds);
}

#[test]
fn conditional_delete_matches_its_value_or_an_absent_key() {
    let text = "1 write k 1\n1 ok\n2 cas k [1,null]\n3 cas k [1,null]\n2 ok\n3 ok\n";

    assert_eq!(finding(&format!("{text} 4 read k\n4 ok null")), Finding::Holds);
    assert_eq!(finding(&format!("{text} 4 read k\n4 ok 1")), Finding::Violated);
    let newer = "1 write k 1\n1 ok\n1 write k 2\n1 ok\n2 cas k [1,null]\n2 ok";
    assert_eq!(finding(newer), Finding::Violated);
    let with_contexts = text.replace("null]", "null] context=a");
    assert_eq!(
        finding(&with_contexts),
        Finding::Violated,
        "only one of the two deletes can have matched"
    );
}

#[test]
fn keys_are_independent_registers() {
    let text = "1 write a 1\n1 ok\n1 write b 2\n1 ok\n2 read a\n2 ok 1\n2 read b\n2 ok null";
    let verdict = check(&history(text)).unwrap();

    assert_eq!(verdict.finding, Finding::Violated);
    assert_eq!(verdict.violations.len(), 1);
    assert_eq!(verdict.violations[0].key.as_deref(), Some("b"));
}

#[test]
fn stale_read_has_a_three_call_witness() {
    let mut text = String::new();
    for number in 1..=40 {
        text += &format!("1 write k {number}\n1 ok\n2 read k\n2 ok {number}\n");
    }
    text += "3 read k\n3 ok 7\n4 write k 41\n4 ok\n";

    let verdict = check(&history(&text)).unwrap();

    let witness = &verdict.violations[0].witness;
    let entries_seen: Vec<(&str, &str)> =
        witness.iter().map(|entry| (entry.process.as_str(), entry.f.as_str())).collect();
    assert_eq!(entries_seen.len(), 6, "{witness:?}");
    assert_eq!(entries_seen[4..], [("3", "read"), ("3", "read")]);
    assert!(verdict.violations[0].what.contains("a read that returned write 7"), "{verdict:?}");
}

#[test]
fn empty_history_is_inconclusive() {
    assert_eq!(check(&[]).unwrap().finding, Finding::Unknown);
}

#[test]
fn malformed_history_is_rejected() {
    let twice = "1 read k\n1 ok null";
    let entries = history(twice);
    let lines = |picked: &[usize]| -> Vec<Entry> {
        picked.iter().map(|index| entries[*index].clone()).collect()
    };

    assert!(check(&lines(&[1])).unwrap_err().to_string().contains("without an invocation"));
    assert!(check(&lines(&[0, 0])).unwrap_err().to_string().contains("still pending"));
    assert!(check(&history("1 read k\n1 ok [1]")).is_err());
}

/// Generates a few random operations. The small value range yields both linearizable and
/// non-linearizable histories.
fn random_operations(rng: &mut Rng) -> Vec<Operation> {
    let count = 2 + rng.below(6);
    let mut lines: Vec<u64> = (0..2 * count as u64).collect();
    for index in (1..lines.len()).rev() {
        lines.swap(index, rng.below(index + 1));
    }
    let contents = [None, Some(1), Some(2), Some(3)];
    let mut operations: Vec<Operation> = lines
        .chunks(2)
        .map(|pair| {
            let mut content = || contents[rng.below(contents.len())];
            let (one, other) = (content(), content());
            let action = match rng.below(12) {
                0..4 => Action::Read(one),
                4..7 => Action::Write(one),
                7..9 => Action::Swap(one, other),
                9 => Action::Unlike(one),
                _ => Action::Remove(one),
            };
            let certain = action.written().is_none() || !rng.chance(20);
            let ends = if certain { pair[0].max(pair[1]) } else { u64::MAX };
            Operation { begins: pair[0].min(pair[1]), ends, action }
        })
        .collect();
    // Short operations constrain the order more than operations of random length.
    if rng.chance(50) {
        let mut line = 0;
        for operation in &mut operations {
            operation.begins = line;
            line += 2 + 2 * rng.below(6) as u64;
            // Completions have odd line numbers and invocations have even ones, so they never share
            // a line.
            let ends = operation.begins + 1 + 2 * rng.below(12) as u64;
            operation.ends = if operation.is_certain() { ends } else { u64::MAX };
        }
    }
    operations.sort_by_key(|operation| operation.begins);
    operations
}

#[test]
fn search_agrees_with_brute_force() {
    let (mut explained, mut not) = (0, 0);
    for seed in 0..8_000 {
        let operations = random_operations(&mut Rng::new(seed));

        let searched = search(&operations, 1_000_000).found;

        let expected = is_linearizable(&operations);
        assert_eq!(searched == SearchOutcome::Order, expected, "seed {seed}: {operations:?}");
        *(if expected { &mut explained } else { &mut not }) += 1;
    }
    assert!(explained > 1_500 && not > 1_500, "{explained} {not}");
}

#[test]
fn first_non_linearizable_completion_is_identified() {
    let mut checked = 0;
    for seed in 0..4_000 {
        let operations = random_operations(&mut Rng::new(seed));
        if search(&operations, 1_000_000).found != SearchOutcome::None {
            continue;
        }

        let line = first_violation(&operations, 1_000_000);

        let until = |line: u64| -> Vec<Operation> {
            operations.iter().filter_map(|one| one.known_at(line)).collect()
        };
        assert!(is_linearizable(&until(line - 1)), "seed {seed}: {operations:?}");
        assert!(!is_linearizable(&until(line)), "seed {seed}: {operations:?}");
        checked += 1;
    }
    assert!(checked > 1_000);
}

#[test]
fn witness_is_non_linearizable_and_minimal() {
    let mut lengths = 0;
    for seed in 0..4_000 {
        let operations = random_operations(&mut Rng::new(seed));
        if search(&operations, 1_000_000).found != SearchOutcome::None {
            continue;
        }

        let line = first_violation(&operations, 1_000_000);
        let witness = minimize(&operations, line, 1_000_000);

        let witness: Vec<Operation> = witness.into_iter().map(|(_, operation)| operation).collect();
        assert!(!is_linearizable(&witness), "seed {seed}: {witness:?} of {operations:?}");
        for index in (0..witness.len()).filter(|index| witness[*index].action.written().is_none()) {
            let mut fewer = witness.clone();
            fewer.remove(index);
            assert!(is_linearizable(&fewer), "seed {seed}: {witness:?}");
        }
        lengths += operations.len() - witness.len();
    }
    assert!(lengths > 1_000, "too few operations were removed: {lengths}");
}

#[test]
fn single_replica_histories_are_linearizable() {
    for load in [Load::Register, Load::Cas] {
        for seed in 0..150 {
            let entries = model::history(&ModelConfig::atomic(load), seed);

            let verdict = check(&entries).unwrap();

            assert_eq!(verdict.finding, Finding::Holds, "seed {seed}: {verdict:#?}");
        }
    }
}

#[test]
fn every_stale_lost_and_invented_read_is_found() {
    for (name, mutate) in [
        ("stale read", mutation::stale_read as mutation::Mutation),
        ("lost write", mutation::lost_write),
        ("invented content", mutation::invented_content),
        ("visible failed write", mutation::visible_failed_write),
        ("read inversion", mutation::inversion),
        ("impossible cas", mutation::impossible_cas),
    ] {
        let load = if name == "impossible cas" { Load::Cas } else { Load::Register };
        mutation::assert_found(name, &ModelConfig::atomic(load), mutate, |entries| {
            check(entries).unwrap().finding
        });
    }
}

#[test]
fn quorums_without_paxos_are_not_linearizable() {
    let shape = ModelConfig { keys: 1, calls: 300, ..ModelConfig::majorities(Load::Register) };
    let violated =
        |seed: &u64| check(&model::history(&shape, *seed)).unwrap().finding == Finding::Violated;
    let violated = (0..100).filter(violated).count();

    assert!(violated > 50, "{violated}");
}

#[test]
fn search_states_grow_linearly_with_calls() {
    for (keys, clients) in [(500, 20), (10, 20)] {
        let shape = ModelConfig { keys, clients, calls: 50_000, ..ModelConfig::atomic(Load::Cas) };
        let entries = model::history(&shape, 1);
        let calls = call::calls(&entries).unwrap();
        let (mut operations, mut states) = (0, 0);
        for calls in
            call::by_key(&calls, &quorate_jepsen::checker::register::FUNCTIONS).into_values()
        {
            let (_, steps) = operations_of(&calls).unwrap();
            operations += steps.len();
            let searched = search(&steps, 5_000_000);
            assert_eq!(searched.found, SearchOutcome::Order);
            states += searched.states;
        }

        assert!(operations > 45_000, "{operations}");
        assert!(states < 20 * operations, "{states} states for {operations} calls");
    }
}

#[test]
fn search_over_the_state_limit_is_inconclusive() {
    let entries =
        model::history(&ModelConfig { keys: 1, ..ModelConfig::atomic(Load::Register) }, 1);
    let calls = call::calls(&entries).unwrap();
    let (_, operations) = operations_of(&calls).unwrap();

    assert_eq!(search(&operations, 5).found, SearchOutcome::Unknown);
    assert_eq!(search(&operations, 5_000).found, SearchOutcome::Order);
}
