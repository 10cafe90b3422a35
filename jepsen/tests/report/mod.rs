//! Tests that reports represent any history correctly and that exports match the formats of other
//! checkers.

mod export;
mod inspect;
mod page;
mod text;

use quorate_jepsen::checker::suite::{self, Guarantee, Requirements, Workload};
use quorate_jepsen::history::Entry;
use quorate_jepsen::report::Report;

/// Builds the report of a register history.
fn report(title: &str, entries: &[Entry]) -> Report {
    let demands = Requirements::usual(Workload::Register, Guarantee::Regular);
    let verdicts = suite::check(entries, &demands).unwrap();
    Report::of(title, entries, verdicts).unwrap()
}

/// Returns a history with a short network partition. During the partition, one side serves a call,
/// the other side fails a call, and one call is indeterminate. After the partition, the history has
/// a fault without effect and a stale read.
fn partition_history() -> Vec<Entry> {
    let text = r#"
        1 write k 1 node=1
        1 ok
        +1000 nemesis halves {"phase":"begin","links":[[1,2],[2,1],[1,3],[3,1]]}
        2 write k 2 node=1
        +99 2 fail error=503
        3 write k 3 node=2
        +9 3 ok
        4 write k 4 node=3
        +499 4 info error=timeout
        +100 nemesis halves {"phase":"end","took_effect":true,"effect":{"packets":7}}
        +1000 nemesis pause {"phase":"begin","nodes":[2]} node=2
        nemesis pause {"phase":"end","took_effect":false,"effect":{"stopped":0}} node=2
        5 read k node=1
        +199 5 ok 1
    "#;
    crate::script::history(text)
}

/// Returns the duration of the report's time axis in seconds.
fn series_seconds(report: &Report) -> f64 {
    let nanos = report.series.begin_of(report.series.steps());
    std::time::Duration::from_nanos(nanos).as_secs_f64()
}
