//! The `quorate workers` command, which lists a node's background workers.

use serde::Serialize;

use quorate_admin::admin_api::{BacklogInfo, WorkerActivity, WorkerInfo, WorkersReport, endpoints};
use quorate_base::types::{ByteCount, counted, format_seconds};
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, or_dash};

/// The output of the command.
#[derive(Serialize)]
struct Overview {
    #[serde(flatten)]
    workers: WorkersReport,
    backlogs: Vec<BacklogInfo>,
}

/// Runs `quorate workers`.
#[boxed]
pub(super) async fn run(admin: &AdminClient, output: OutputFormat) -> anyhow::Result<Report> {
    let workers = admin.get(endpoints::WORKERS).await?;
    let backlogs = admin.get(endpoints::BACKLOGS).await?.backlogs;
    Report::formatted(output, &Overview { workers, backlogs }, |it| {
        render(&it.workers) + &render_backlogs(&it.backlogs)
    })
}

fn render_backlogs(backlogs: &[BacklogInfo]) -> String {
    let mut table = Table::new(&["Backlog", ">Size", ">Due for", ">Write delay", "Growing"]);
    let span = |millis: u64| or_dash((millis > 0).then(|| format_millis(millis)));
    for backlog in backlogs {
        let size = match (backlog.unit.as_str(), backlog.size) {
            ("bytes", size) => ByteCount(size).to_string(),
            (_, size) => size.to_string(),
        };
        let growing = if backlog.is_growing { "yes" } else { "no" }.to_owned();
        let (age, delay) = (span(backlog.age_ms), span(backlog.write_delay_ms));
        table.row([backlog.name.clone(), size, age, delay, growing]);
    }
    format!("\n{}", table.render())
}

pub(super) fn render(report: &WorkersReport) -> String {
    let mut table =
        Table::new(&["Worker", "State", ">Last step", ">Duration", ">Processed", ">Total"]);
    for worker in &report.workers {
        let last = worker.last.as_ref();
        table.row([
            worker.name.clone(),
            describe_state(worker),
            or_dash(last.map(|last| format!("{} ago", format_millis(last.ago_ms)))),
            or_dash(last.map(|last| format_millis(last.took_ms))),
            or_dash(last.and_then(|last| format_count(worker, last.count))),
            or_dash(format_count(worker, worker.total)),
        ]);
    }
    let failures = report.workers.iter().filter_map(|worker| {
        let error = worker.error.as_ref()?;
        Some(format!("{} failed and will retry: {error}\n", worker.name))
    });
    format!(
        "Background workers on {}\n{}{}",
        report.node,
        table.render(),
        failures.collect::<String>()
    )
}

fn describe_state(worker: &WorkerInfo) -> String {
    let next = worker.next_in_ms.map(format_millis);
    match (worker.activity, next, worker.is_called) {
        (WorkerActivity::Done, ..) => "done".to_owned(),
        (WorkerActivity::Working, ..) => {
            format!("running for {}", format_millis(worker.working_ms.unwrap_or_default()))
        }
        (WorkerActivity::Waiting, Some(next), false) => format!("idle, next in {next}"),
        (WorkerActivity::Waiting, Some(next), true) => format!("idle, next within {next}"),
        (WorkerActivity::Waiting, None, _) => "idle, waiting for work".to_owned(),
    }
}

/// Formats `count` with the worker's unit. Returns `None` if the worker has no counter.
fn format_count(worker: &WorkerInfo, count: u64) -> Option<String> {
    let unit = worker.counts.as_deref()?;
    Some(match unit {
        "bytes" => ByteCount(count).to_string(),
        _ => counted(count, unit.trim_end_matches('s')),
    })
}

/// Formats a duration in milliseconds if it is under a second, and in larger units otherwise.
fn format_millis(millis: u64) -> String {
    if millis < 1_000 { format!("{millis} ms") } else { format_seconds(millis / 1_000) }
}
