//! Tests of the health code table, and the generator of its reference page.

use std::fs;
use std::path::Path;

use super::codes::{HealthCode, Severity};

const INTRODUCTION: &str = "\
# Health codes

`make reference` generates this page from `src/admin/backend/health/codes.rs`. Do not edit it by hand.

`quorate status` reports each problem as a finding with a code, a summary and a suggested next step. The codes are
stable, so scripts can match on `health.findings[].code` in the output of `quorate status -o json`. The next step in a
finding takes the current state of the cluster into account, so prefer it to the general action on this page.

The cluster's health is the severity of its worst finding:

- `HEALTH_OK`: there are no findings.
- `HEALTH_WARN`: data can be read and written, but something needs attention.
- `HEALTH_CRITICAL`: some data cannot be read or written.

A notice affects neither the health nor the exit code, and is listed in `storage.notices`.

| Code | Severity | Meaning | Action |
|---|---|---|---|
";

#[test]
fn health_code_reference_is_up_to_date() {
    let mut page = INTRODUCTION.to_owned();
    for code in HealthCode::ALL {
        let severity = match code.severity() {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
            Severity::Conditional => "warning or critical",
        };
        let (meaning, action) = code.documentation();
        page += &format!("| `{}` | {severity} | {meaning} | {action} |\n", code.name());
    }

    quorate_reference::assert_up_to_date("docs/reference/health-codes.md", &page);
}

#[test]
fn names_are_unique_and_sorted() {
    for pair in HealthCode::ALL.windows(2) {
        assert!(pair[0].name() < pair[1].name(), "{pair:?}");
    }
}

/// The fields of `Finding` are public, so the compiler cannot reject a struct literal.
#[test]
fn only_the_code_table_constructs_findings() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths = vec![root.join("backend"), root.join("../node")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if !path.ends_with("codes.rs") && !path.ends_with("codes_tests.rs") {
            let source = fs::read_to_string(&path).unwrap().replace("-> Finding {", "");
            assert!(!source.contains("Finding {"), "{}: use HealthCode::finding", path.display());
        }
    }
}
