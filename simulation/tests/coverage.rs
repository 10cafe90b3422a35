//! Checks that the simulator's lists of probes, crash points and planted bugs match the production
//! sources. Coverage reports are meaningless if the lists are out of date.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate_simulation::bugs;
use quorate_simulation::coverage::{MARKS, POINTS};
use quorate_simulation::mutations::{Detector, LIBRARY};

/// Returns the string arguments of all `<call>("…")` calls in the production sources.
fn literals(call: &str) -> Vec<String> {
    let mut found = Vec::new();
    visit_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../src"), &mut |text| {
        for rest in text.split(&format!("{call}(\"")).skip(1) {
            found.push(rest.split('"').next().unwrap().to_owned());
        }
    });
    found
}

fn visit_sources(directory: &Path, visit: &mut dyn FnMut(&str)) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            visit_sources(&path, visit);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            visit(&fs::read_to_string(path).unwrap());
        }
    }
}

fn assert_lists(call: &str, listed: &[&str]) {
    let found = literals(&format!("probe::{call}"));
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
fn crash_point_list_matches_the_sources() {
    assert_lists("crash_point", POINTS);
}

#[test]
fn coverage_probe_list_matches_the_sources() {
    assert_lists("sometimes", MARKS);
}

#[test]
fn every_planted_bug_is_listed_once() {
    let mut listed: Vec<&str> = bugs::ALL.iter().map(|bug| bug.name).collect();
    listed.sort_unstable();
    // The documentation of `has_bug` uses a placeholder.
    let found: BTreeSet<String> =
        literals("has_bug").into_iter().filter(|it| it != "name").collect();

    assert_eq!(listed, Vec::from_iter(found));
}

#[test]
fn every_test_named_in_the_mutation_table_exists() {
    for entry in bugs::ALL {
        let Detector::Test(test) = entry.detector else { continue };
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let roots = match test.target {
            LIBRARY => fs::read_dir(package.join("../src"))
                .unwrap()
                .map(|entry| entry.unwrap().path())
                .collect(),
            _ => vec![package.join("tests")],
        };
        let path = test.path().replace("::", "/");
        let (module, name) = path.rsplit_once('/').unwrap();
        // A `tests` module is either a file of its own or inline in its parent's file.
        let parent = module.trim_end_matches("/tests");
        let files = [format!("{module}.rs"), format!("{module}/mod.rs"), format!("{parent}.rs")];
        let candidates = roots.iter().flat_map(|root| files.iter().map(|file| root.join(file)));
        let text: String = candidates.flat_map(fs::read_to_string).collect();

        assert!(text.contains(&format!("fn {name}()")), "{name} is not in {module}");
    }
}
