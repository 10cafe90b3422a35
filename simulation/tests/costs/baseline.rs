//! The comparison of measured request costs with a table in a text file.
//!
//! The file is read when the test runs, so a new baseline needs no build.

use std::path::Path;

use quorate_simulation::{io_counters, work_counters};

/// The name of each count, the percentage by which it may grow, and its allowance for background
/// work. Allocations need a margin too, because the optimizer removes some of them.
const COLUMNS: [(&str, u64, u64); 8] = [
    ("rows_read", 10, 20),
    ("rows_written", 10, 10),
    ("syncs", 10, 10),
    ("messages", 10, 12),
    ("bytes_sent", 10, 1_000),
    ("spawns", 5, 20),
    ("blocking", 10, 20),
    ("allocations", 5, 0),
];

/// The counts of one measurement, in the order of [`COLUMNS`].
pub(crate) type Counts = [u64; COLUMNS.len()];

/// Returns what all nodes spend while `work` runs.
pub(crate) async fn measure(work: impl Future) -> Counts {
    let _before = (io_counters::take(), work_counters::take());
    Box::pin(work).await;
    let (io, work) = (io_counters::take(), work_counters::take());
    [
        io.rows_read,
        io.rows_written,
        io.syncs,
        io.messages,
        io.bytes_sent,
        work.spawns,
        work.blocking_jobs,
        work.allocations,
    ]
}

/// Returns the table in the format of a baseline file.
fn render(measured: &[(&str, Counts)]) -> String {
    let line =
        |name: &str, cells: [String; COLUMNS.len()]| format!("{name:<30}{}\n", cells.concat());
    let mut table = line("#", COLUMNS.map(|(name, ..)| format!("{name:>13}")));
    for (request, counts) in measured {
        table += &line(&format!("{request}:"), counts.map(|count| format!("{count:>13}")));
    }
    table
}

fn baseline_of(table: &str, request: &str) -> Option<Counts> {
    let cells = table.lines().find_map(|line| line.strip_prefix(request)?.strip_prefix(':'))?;
    let counts: Option<Vec<u64>> = cells.split_whitespace().map(|it| it.parse().ok()).collect();
    counts?.try_into().ok()
}

/// Describes each count that exceeds its limit.
fn regressions(table: &str, measured: &[(&str, Counts)]) -> Vec<String> {
    let mut found = Vec::new();
    for (request, counts) in measured {
        let Some(baseline) = baseline_of(table, request) else {
            found.push(format!("{request}: the baseline is missing or malformed"));
            continue;
        };
        for (index, (name, percent, allowance)) in COLUMNS.into_iter().enumerate() {
            let (before, now) = (baseline[index], counts[index]);
            if now > before + before * percent / 100 + allowance {
                found.push(format!("{request}: {name} grew from {before} to {now}"));
            }
        }
    }
    found
}

/// Prints the measured table, and compares it with `file`, which is relative to this crate.
#[track_caller]
pub(crate) fn assert_within(file: &str, measured: &[(&str, Counts)]) {
    println!("\n{}", render(measured));
    let directory = std::env::var("CARGO_MANIFEST_DIR");
    let path = Path::new(directory.as_deref().unwrap_or(env!("CARGO_MANIFEST_DIR"))).join(file);
    let found = regressions(&std::fs::read_to_string(&path).unwrap(), measured);
    assert!(
        found.is_empty(),
        "{}\nIf the growth is intended, copy the printed table to {}.",
        found.join("\n"),
        path.display()
    );
}

/// Runs the calling test's `body` in a new process. Tests in one process share buffer pools, metrics
/// and MD5 lanes, so each would change the allocations of the others.
#[track_caller]
pub(crate) fn in_own_process(test: &str, body: impl FnOnce()) {
    const MARKER: &str = "QUORATE_ISOLATED_TEST";
    if std::env::var_os(MARKER).is_some() {
        return body();
    }
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    let output = command.args([test, "--exact", "--nocapture"]).env(MARKER, "1").output().unwrap();
    let [text, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    // The child's own test summary must not appear among the results of this process.
    let table: Vec<_> = text
        .lines()
        .skip_while(|it| !it.starts_with('#'))
        .take_while(|it| !it.is_empty())
        .collect();
    println!("\n{}", table.join("\n"));
    assert!(output.status.success(), "{errors}");
    assert!(!table.is_empty(), "no test named {test} has measured anything");
}

#[test]
fn growth_and_missing_baselines_are_reported() {
    let table = render(&[("get all", [9_000; 8]), ("get", [1_000; 8])]);
    let counts = [0, 1_000, 1_110, 1_000, 1_000, 1_100, 1_000, 1_051];

    assert_eq!(
        regressions(&table, &[("get", counts), ("put", counts)]),
        [
            "get: spawns grew from 1000 to 1100",
            "get: allocations grew from 1000 to 1051",
            "put: the baseline is missing or malformed",
        ]
    );
}
