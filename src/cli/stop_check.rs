//! The `quorate node ok-to-stop` command, which checks whether members may stop now.

use std::io::Write;
use std::time::Duration;

use clap::{ArgGroup, Args};

use quorate_admin::admin_api::{AdminError, ErrorKind, StopReport, StopRequest, endpoints};
use quorate_base::env::{Clock, OsClock};
use quorate_base::types::parse_duration;
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::node::parse_member_name;
use super::report::{Exit, Report};
use super::terminal::escape;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("members").required(true)))]
pub(super) struct StopCheckArgs {
    /// Names or IDs of the members or servers that would stop together
    #[arg(value_name = "NAME", value_parser = parse_member_name, group = "members")]
    nodes: Vec<String>,
    /// Check all members of this zone
    #[arg(long, group = "members")]
    zone: Option<String>,
    /// Check the node or server that this command connects to
    #[arg(long = "self", group = "members")]
    is_self: bool,
    /// Accept an outage of this bucket (repeatable)
    #[arg(long = "ignore-bucket", value_name = "BUCKET")]
    ignored_buckets: Vec<String>,
    /// Repeat the check for as long as waiting can remove an obstacle
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time, such as 10m [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "wait")]
    timeout: Option<Duration>,
}

/// Runs `quorate node ok-to-stop`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    args: StopCheckArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    // A request without members refers to the node that receives it.
    let StopCheckArgs { nodes, zone, is_self: _, ignored_buckets, wait, timeout } = args;
    let request = StopRequest { nodes, zone, ignored_buckets };
    let clock = OsClock::new();
    let (started, mut shown) = (clock.monotonic(), String::new());
    loop {
        let result = admin.call(endpoints::OK_TO_STOP, [], &request).await;
        let may_wait = wait && timeout.is_none_or(|limit| clock.monotonic().since(started) < limit);
        let Some(reason) = reason_to_wait(&result).filter(|_| may_wait) else {
            let report = result?;
            let exit = if report.is_ok { Exit::Ok } else { Exit::Warn };
            return Ok(Report::formatted(output, &report, render)?.exit(exit));
        };
        let line = format!("Waiting: {reason}");
        if line != shown {
            drop(writeln!(std::io::stderr(), "{}", escape(&line)));
            shown = line;
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

/// Returns the first obstacle or the error, if time can remove it.
fn reason_to_wait(result: &anyhow::Result<StopReport>) -> Option<String> {
    match result {
        Ok(report) => {
            let awaited = report.obstacles.iter().find(|it| !it.is_permanent)?;
            Some(format!("{} ({})", awaited.summary, awaited.next))
        }
        Err(error) => {
            let rejection = error.downcast_ref::<AdminError>();
            rejection.is_none_or(|it| it.code == ErrorKind::Unavailable).then(|| error.to_string())
        }
    }
}

fn render(report: &StopReport) -> String {
    let verdict = if report.is_ok { "OK" } else { "NOT OK" };
    let mut text = format!("{verdict} to stop {}\n", report.nodes.join(", "));
    for it in &report.obstacles {
        text.push_str(&format!("  {}: {}\n    Fix: {}\n", it.code, it.summary, it.next));
    }
    text
}
