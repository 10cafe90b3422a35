//! The `quorate workers` command, which lists a node's background workers.

use crate::admin::{WorkerActivity, WorkerInfo, WorkersReport};
use crate::types::ByteCount;

use super::Output;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, age, or_dash};

/// Runs `quorate workers`.
pub(super) async fn run(admin: &AdminClient, output: Output) -> anyhow::Result<Report> {
    let report: WorkersReport = admin.get("/v1/workers").await?;
    Report::of(output, &report, render)
}

/// Renders the report as text.
pub(super) fn render(report: &WorkersReport) -> String {
    let mut table =
        Table::new(&["Worker", "State", ">Last step", ">Duration", ">Processed", ">Total"]);
    for worker in &report.workers {
        let last = worker.last.as_ref();
        table.row([
            worker.name.clone(),
            now(worker),
            or_dash(last.map(|last| format!("{} ago", span(last.ago_ms)))),
            or_dash(last.map(|last| span(last.took_ms))),
            or_dash(last.and_then(|last| amount(worker, last.count))),
            or_dash(amount(worker, worker.total)),
        ]);
    }
    let broken = report.workers.iter().filter_map(|worker| {
        let error = worker.error.as_ref()?;
        Some(format!("{} failed and will retry: {error}\n", worker.name))
    });
    format!(
        "Background workers on {}\n{}{}",
        report.node,
        table.render(),
        broken.collect::<String>()
    )
}

fn now(worker: &WorkerInfo) -> String {
    let next = worker.next_in_ms.map(span);
    match (worker.activity, next, worker.is_called) {
        (WorkerActivity::Done, ..) => "done".to_owned(),
        (WorkerActivity::Working, ..) => {
            format!("running for {}", span(worker.working_ms.unwrap_or_default()))
        }
        (WorkerActivity::Waiting, Some(next), false) => format!("idle, next in {next}"),
        (WorkerActivity::Waiting, Some(next), true) => format!("idle, next within {next}"),
        (WorkerActivity::Waiting, None, _) => "idle, waiting for work".to_owned(),
    }
}

/// Formats `count` with the worker's unit. Returns `None` if the worker has no counter.
fn amount(worker: &WorkerInfo, count: u64) -> Option<String> {
    let counts = worker.counts.as_deref()?;
    Some(match counts {
        "bytes" => ByteCount(count).to_string(),
        _ => format!("{count} {counts}"),
    })
}

/// Formats a duration in milliseconds if it is under a second, and in larger units otherwise.
fn span(millis: u64) -> String {
    if millis < 1_000 { format!("{millis} ms") } else { age(millis / 1_000) }
}
