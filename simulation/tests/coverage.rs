//! Checks that the simulator's lists of probes, crash points and planted bugs match the production
//! sources. Coverage reports are meaningless if the lists are out of date.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate::env::mutation::Mutation;
use quorate_simulation::coverage::{MARKS, POINTS};
use quorate_simulation::mutations::{Finder, TABLE, TestName};

/// Returns the string arguments of all `probe::<call>("…")` calls in the production sources.
fn literals(call: &str) -> Vec<String> {
    let mut found = Vec::new();
    read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../src"), &mut |text| {
        for rest in text.split(&format!("probe::{call}(\"")).skip(1) {
            found.push(rest.split('"').next().unwrap().to_owned());
        }
    });
    found
}

fn read(folder: &Path, look: &mut dyn FnMut(&str)) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            read(&path, look);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            look(&fs::read_to_string(path).unwrap());
        }
    }
}

fn assert_lists(call: &str, listed: &[&str]) {
    let found = literals(call);
    let distinct: BTreeSet<&str> = found.iter().map(String::as_str).collect();

    assert_eq!(
        found.len(),
        distinct.len(),
        "each name must be used at only one call site: {found:?}"
    );
    assert_eq!(distinct, listed.iter().copied().collect::<BTreeSet<_>>(), "{call}");
    assert!(listed.is_sorted(), "{call}");
}

#[test]
fn every_crash_point_of_the_product_is_one_that_machines_die_at() {
    assert_lists("crash_point", POINTS);
}

#[test]
fn every_mark_of_the_product_is_counted() {
    assert_lists("sometimes", MARKS);
}

#[test]
fn every_bug_that_can_be_planted_is_in_the_table_once() {
    let mut in_table: Vec<Mutation> = TABLE.iter().map(|entry| entry.mutation).collect();
    in_table.sort_unstable();

    assert_eq!(in_table, Mutation::ALL, "each planted bug must be listed exactly once");
}

#[test]
fn every_test_that_finds_a_bug_is_where_the_table_says() {
    for entry in TABLE {
        let Finder::Test(TestName { target, name }) = entry.finder else { continue };
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let main = format!("tests/{target}/main.rs");
        let (file, name) = match name.split_once("::") {
            Some((module, name)) => (format!("tests/{target}/{module}.rs"), name),
            None if package.join(&main).exists() => (main, name),
            None => (format!("tests/{target}.rs"), name),
        };
        let text = fs::read_to_string(package.join(&file)).unwrap_or_default();

        assert!(text.contains(&format!("fn {name}()")), "{name} is not in {file}");
    }
}
