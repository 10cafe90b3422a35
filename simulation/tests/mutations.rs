//! Tests how the `mutations` subcommand selects planted bugs.

use std::process::{Command, Output};

fn run_without_time(always: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate-simulation"))
        .args(["mutations", "--within", "0", "--always", always])
        .output()
        .unwrap()
}

#[test]
fn only_required_bugs_are_checked_after_the_time_limit() {
    let output = run_without_time("skip-row-sync");

    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}");
    assert!(text.starts_with("skip-row-sync ") && text.contains("\n1 of "), "{text}");
}

#[test]
fn unknown_required_bug_is_refused() {
    let output = run_without_time("no-such-bug");

    assert!(!output.status.success());
    assert!(String::from_utf8(output.stderr).unwrap().contains("named \"no-such-bug\""));
}
