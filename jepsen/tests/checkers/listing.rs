use quorate_jepsen::checker::Finding;
use quorate_jepsen::checker::call::{Call, calls};
use quorate_jepsen::checker::listing::check;
use quorate_jepsen::checker::regular::StalePolicy;
use quorate_jepsen::history::Entry;
use serde_json::json;

use super::model::{self, Load, ModelConfig, Rng};
use super::mutation::{self, Mutation};
use crate::script::history;

fn finding(text: &str) -> Finding {
    check(&history(text), StalePolicy::Violation).unwrap().finding
}

#[test]
fn a_list_shows_what_was_put_before_it_began() {
    let text = "1 write a/1 1\n1 ok\n1 write b/1 2\n1 ok\n2 list a/\n2 ok ";

    assert_eq!(finding(&format!("{text} [\"a/1\"]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} []")), Finding::Violated);
    assert_eq!(finding(&format!("{text} [\"a/1\",\"b/1\"]")), Finding::Violated);
}

#[test]
fn a_key_is_shown_once_and_in_order() {
    let text = "1 write a 1\n1 ok\n1 write b 2\n1 ok\n2 list\n2 ok ";

    assert_eq!(finding(&format!("{text} [\"a\",\"b\"]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} [\"a\",\"b\",\"b\"]")), Finding::Violated);
    assert_eq!(finding(&format!("{text} [\"b\",\"a\"]")), Finding::Violated);
}

#[test]
fn concurrently_deleted_key_is_optional() {
    let text = "1 write a 1\n1 ok\n2 list\n1 delete a\n1 ok\n2 ok ";

    assert_eq!(finding(&format!("{text} [\"a\"]")), Finding::Holds);
    assert_eq!(finding(&format!("{text} []")), Finding::Holds);
}

#[test]
fn a_deleted_key_does_not_show_and_one_that_was_put_again_does() {
    let text = "1 write a 1\n1 ok\n1 delete a\n1 ok\n";

    assert_eq!(finding(&format!("{text} 2 list\n2 ok [\"a\"]")), Finding::Violated);
    assert_eq!(finding(&format!("{text} 2 list\n2 ok []")), Finding::Holds);
    let again = format!("{text} 1 write a 2\n1 ok\n");
    assert_eq!(finding(&format!("{again} 2 list\n2 ok []")), Finding::Violated);
}

#[test]
fn indeterminate_put_or_delete_makes_a_key_optional() {
    let put = "1 write a 1\n1 info\n2 delete a\n2 ok\n3 list\n3 ok ";
    let delete = "1 delete a\n1 info\n2 write a 1\n2 ok\n3 list\n3 ok ";

    for text in [put, delete] {
        assert_eq!(finding(&format!("{text} [\"a\"]")), Finding::Holds);
        assert_eq!(finding(&format!("{text} []")), Finding::Holds);
    }
}

#[test]
fn unwritten_key_is_a_violation_at_every_level() {
    for text in ["2 list\n2 ok [\"a\"]", "1 write a 1\n1 fail\n2 list\n2 ok [\"a\"]"] {
        assert_eq!(check(&history(text), StalePolicy::Counted).unwrap().finding, Finding::Violated);
    }
}

#[test]
fn at_sloppy_levels_a_list_may_lag() {
    let text = "1 write a 1\n1 ok\n2 list\n2 ok []";

    let verdict = check(&history(text), StalePolicy::Counted).unwrap();

    assert_eq!(verdict.finding, Finding::Holds);
    assert!(verdict.figures.contains(&("stale".to_owned(), "1".to_owned())));
}

#[test]
fn histories_of_majorities_list_what_was_put() {
    for seed in 0..300 {
        let entries = model::history(&ModelConfig::majorities(Load::List), seed);

        let verdict = check(&entries, StalePolicy::Violation).unwrap();

        assert_eq!(verdict.finding, Finding::Holds, "seed {seed}: {verdict:#?}");
    }
}

fn lists<'a>(calls: &[Call<'a>]) -> Vec<Call<'a>> {
    calls.iter().filter(|call| call.f() == "list" && call.is_ok()).copied().collect()
}

fn listed_keys(list: &Call<'_>) -> Vec<String> {
    serde_json::from_value(list.value().clone()).unwrap()
}

fn changed_list(
    entries: &[Entry],
    rng: &mut Rng,
    change: impl Fn(&mut Vec<String>),
) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let mut lists = lists(&calls);
    lists.retain(|list| !listed_keys(list).is_empty());
    let list = rng.pick(&lists)?;
    let mut names = listed_keys(list);
    change(&mut names);
    Some(mutation::with_value_at(entries, mutation::end_line(list), json!(names)))
}

fn duplicated(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    changed_list(entries, rng, |names| names.insert(0, names[0].clone()))
}

fn invented(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    changed_list(entries, rng, |names| names.push("kz".to_owned()))
}

/// Removes a key from a listing although no delete can explain its absence.
fn hidden(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let mut candidates = Vec::new();
    for list in lists(&calls) {
        for name in listed_keys(&list) {
            let of_key = |call: &&Call<'_>| call.key() == Some(name.as_str());
            let put = |call: &Call<'_>| call.f() == "write" && call.is_ok() && call.precedes(&list);
            let undone = |put: &Call<'_>| {
                calls
                    .iter()
                    .filter(of_key)
                    .any(|call| call.f() == "delete" && call.may_be() && !call.precedes(put))
            };
            if calls.iter().filter(of_key).any(|call| put(call) && !undone(call)) {
                let rest: Vec<String> =
                    listed_keys(&list).into_iter().filter(|other| *other != name).collect();
                candidates.push((mutation::end_line(&list), rest));
            }
        }
    }
    let (line, rest) = rng.pick(&candidates)?;
    Some(mutation::with_value_at(entries, *line, json!(rest)))
}

/// Adds a definitely deleted key to a listing.
fn resurrected(entries: &[Entry], rng: &mut Rng) -> Option<Vec<Entry>> {
    let calls = calls(entries).unwrap();
    let mut candidates = Vec::new();
    for list in lists(&calls) {
        for delete in calls.iter().filter(|call| call.f() == "delete" && call.is_ok()) {
            let before = |put: &Call<'_>| put.precedes(delete) || put.begins() > list.ends();
            let mut puts = calls
                .iter()
                .filter(|call| call.f() == "write" && call.key() == delete.key() && call.may_be());
            if delete.precedes(&list) && puts.all(before) {
                let mut names = listed_keys(&list);
                names.push(delete.key()?.to_owned());
                names.sort();
                candidates.push((mutation::end_line(&list), names));
            }
        }
    }
    let (line, names) = rng.pick(&candidates)?;
    Some(mutation::with_value_at(entries, *line, json!(names)))
}

#[test]
fn every_doubled_invented_hidden_and_resurrected_key_is_found() {
    let shape = ModelConfig { keys: 12, ..ModelConfig::majorities(Load::List) };
    for (name, mutate) in [
        ("doubled", duplicated as Mutation),
        ("invented", invented),
        ("hidden", hidden),
        ("resurrected", resurrected),
    ] {
        mutation::assert_found(name, &shape, mutate, |entries| {
            check(entries, StalePolicy::Violation).unwrap().finding
        });
    }
}
