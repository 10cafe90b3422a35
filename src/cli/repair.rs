//! The `quorate repair` command, which controls anti-entropy repair and shows which partitions are
//! verified in sync.

use std::io::Write;
use std::time::Duration;

use clap::{Args, Subcommand};

use quorate_admin::admin_api::{
    RepairAction, RepairNode, RepairReport, RepairRequest, RepairRun, endpoints,
};
use quorate_base::env::{Clock, Monotonic, OsClock};
use quorate_base::types::{ByteCount, counted, format_seconds, parse_duration};
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::progress::{Milestone, Progress, progress_bar};
use super::report::{Exit, Report};
use super::table::{Table, or_dash};

/// Time without progress after which `--wait` gives up, if every partition has been compared. Any
/// partition that is still unverified at that point has a replica that is down or has lost data.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Time without progress after which `--wait` gives up if some partitions have not been compared
/// and the nodes are idle. Nodes retry a failed attempt within two minutes.
const IDLE_STALL_TIMEOUT: Duration = Duration::from_secs(180);

/// Time without progress after which `--wait` gives up while nodes are working. One partition may
/// have a lot of data to exchange.
const BUSY_STALL_TIMEOUT: Duration = Duration::from_secs(1_800);

#[derive(Subcommand, Debug)]
pub(super) enum RepairCommand {
    /// Compare the replicas of all partitions now and repair any differences; also resumes a paused
    /// repair
    Start(StartArgs),
    /// Show repair progress and how many partitions are verified in sync
    Status,
    /// Pause repair on all nodes that are up, so that they start no new rounds
    Pause,
    /// Resume a paused repair
    Resume,
}

#[derive(Args, Debug)]
pub(super) struct StartArgs {
    /// Repair only this partition [default: all partitions]
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u32>,
    /// Show progress and wait until all partitions are verified in sync (exit code 3 if some cannot
    /// be verified)
    #[arg(long, conflicts_with = "partition")]
    wait: bool,
    /// Maximum time to wait, such as 10m [default: until repair finishes or stops making progress]
    #[arg(long, requires = "wait", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

/// Runs `quorate repair`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: RepairCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let build_request = |action, partition| RepairRequest { action, partition };
    let request = match &command {
        RepairCommand::Status => {
            let report = admin.get(endpoints::REPAIR_STATUS).await?;
            return Report::formatted(output, &report, render);
        }
        RepairCommand::Start(args) => build_request(RepairAction::Start, args.partition),
        RepairCommand::Pause => build_request(RepairAction::Pause, None),
        RepairCommand::Resume => build_request(RepairAction::Resume, None),
    };
    let report = admin.call(endpoints::REPAIR, [], &request).await?;
    match &command {
        RepairCommand::Start(args) if args.wait => {
            let report = wait(admin, report, args.timeout).await?;
            let exit = match describe_unverified(&report) {
                None => Exit::Ok,
                Some(message) => {
                    drop(writeln!(std::io::stderr(), "{message}"));
                    Exit::Warn
                }
            };
            Ok(Report::formatted(output, &report, render)?.exit(exit))
        }
        RepairCommand::Pause | RepairCommand::Resume => {
            Report::formatted(output, &report, |report| render_with_run(report, None))
        }
        _ => Report::formatted(output, &report, render),
    }
}

async fn wait(
    admin: &AdminClient,
    mut report: RepairReport,
    timeout: Option<Duration>,
) -> anyhow::Result<RepairReport> {
    let clock = OsClock::new();
    let mut detector = StallDetector::new(clock.monotonic(), timeout);
    let mut progress = Progress::new();
    loop {
        if let Some(run) = &report.run {
            let partitions = report.redundancy.partitions;
            progress.report(&progress_line(run, partitions), Milestone::new(run.done, partitions));
        }
        if detector.should_stop(&report, clock.monotonic()) {
            return Ok(report);
        }
        clock.sleep(Duration::from_secs(1)).await;
        report = admin.get(endpoints::REPAIR_STATUS).await?;
    }
}

/// Tracker that decides when to stop waiting for a repair run.
struct StallDetector {
    deadline: Option<Monotonic>,
    /// Latest progress counters: the verified partitions, the partitions that were compared without
    /// all of their replicas, and the rows with missing data.
    counters: (u32, u32, u64),
    /// Time of the last progress.
    last_progress: Monotonic,
    /// Last time at which any node was working.
    last_active: Monotonic,
}

impl StallDetector {
    fn new(now: Monotonic, timeout: Option<Duration>) -> Self {
        Self {
            deadline: timeout.map(|timeout| now + timeout),
            counters: (0, 0, 0),
            last_progress: now,
            last_active: now,
        }
    }

    fn should_stop(&mut self, report: &RepairReport, now: Monotonic) -> bool {
        let (done, short) = report.run.as_ref().map_or((0, 0), |run| (run.done, run.short));
        let counters = (done, short, report.redundancy.rows_missing);
        if std::mem::replace(&mut self.counters, counters) != counters {
            self.last_progress = now;
        }
        let all = report.redundancy.partitions;
        if report.nodes.iter().any(|node| node.building || node.rounds_under_way > 0) {
            self.last_active = now;
        }
        // The first build of a node's Merkle trees can take a long time and changes no counter. A
        // running build therefore counts as progress.
        if report.nodes.iter().any(|node| node.building) {
            self.last_progress = now;
        }
        let is_idle = now.since(self.last_active) >= IDLE_STALL_TIMEOUT;
        let stall_timeout = match () {
            () if done.saturating_add(short) >= all => STALL_TIMEOUT,
            () if is_idle => IDLE_STALL_TIMEOUT,
            () => BUSY_STALL_TIMEOUT,
        };
        done >= all
            || report.nodes.iter().any(|node| node.paused)
            || now.since(self.last_progress) >= stall_timeout
            || self.deadline.is_some_and(|deadline| now >= deadline)
    }
}

/// Explains which partitions a run failed to verify and why. Returns `None` if the run verified all
/// of them.
fn describe_unverified(report: &RepairReport) -> Option<String> {
    let all = report.redundancy.partitions;
    let (done, short) = report.run.as_ref().map_or((0, 0), |run| (run.done, run.short));
    if done >= all {
        return None;
    }
    let mut text = format!("NOT verified: {} of {all} partitions", all - done);
    let not_compared = all.saturating_sub(done.saturating_add(short));
    if not_compared > 0 {
        text.push_str(&format!("; not compared yet: {not_compared}"));
    }
    if report.redundancy.rows_missing > 0 {
        text.push_str(&format!("; rows with missing data: {}", report.redundancy.rows_missing));
    }
    let paused = report.nodes.iter().filter(|node| node.paused);
    let paused: Vec<&str> = paused.map(|node| node.name.as_str()).collect();
    if !paused.is_empty() {
        text.push_str(&format!("; repair was paused on {}", paused.join(", ")));
    }
    let unresponsive = report.silent.join(", ");
    text.push_str(&match (unresponsive.is_empty(), paused.is_empty()) {
        (false, _) => {
            format!("; no response from {unresponsive}\nNext: start {unresponsive} and run this command again")
        }
        (true, false) => "\nNext: run this command again to resume repair".to_owned(),
        (true, true) => "\nNext: quorate repair status".to_owned(),
    });
    Some(text)
}

pub(super) fn render(report: &RepairReport) -> String {
    render_with_run(report, report.run.as_ref())
}

/// Renders a report with the progress of `run`. That progress counts only the verifications since
/// the last `repair start`, so it can differ from the number of partitions that are in sync.
fn render_with_run(report: &RepairReport, run: Option<&RepairRun>) -> String {
    let redundancy = &report.redundancy;
    let paused = report.nodes.iter().filter(|node| node.paused).count();
    let state = match paused {
        0 => "running".to_owned(),
        _ => format!("paused on {paused} of {}", counted(report.nodes.len() as u64, "node")),
    };
    let oldest =
        redundancy.oldest_proof_seconds.map(|seconds| format!("{} old", format_seconds(seconds)));
    let mut text = format!(
        "Repair {state} · interval {} · {}/{} partitions verified in sync · oldest verification \
         {}\n",
        format_seconds(report.interval_seconds),
        redundancy.proven,
        redundancy.partitions,
        or_dash(oldest)
    );
    if let Some(run) = run {
        text.push_str("Since 'repair start': ");
        text.push_str(&progress_line(run, redundancy.partitions));
        text.push('\n');
    }
    if redundancy.rows_missing > 0 {
        text.push_str(&format!("Rows with missing data: {}\n", redundancy.rows_missing));
    }
    text.push('\n');
    text.push_str(&nodes(&report.nodes));
    for node in &report.silent {
        text.push_str(&format!("{node} did not respond\n"));
    }
    let blocked = report
        .nodes
        .iter()
        .find_map(|node| node.purge_blocked.as_ref().map(|reason| (&node.name, reason)));
    if let Some((node, reason)) = blocked {
        text.push_str(&format!("\nTombstone purging is blocked: {reason} (reported by {node})\n"));
    }
    if !report.unproven.is_empty() {
        text.push_str(&format!(
            "\nPartitions not verified in sync:\n{}",
            render_unverified(report)
        ));
    }
    text
}

/// Renders a run's progress bar, rate and estimated remaining time.
fn progress_line(run: &RepairRun, partitions: u32) -> String {
    let mut line = progress_bar(run.done, partitions);
    if run.done >= partitions {
        return line;
    }
    if run.short > 0 {
        line.push_str(&format!(" · {} compared with replicas missing", run.short));
    }
    if run.elapsed_seconds > 0 {
        let rate = f64::from(run.done) / run.elapsed_seconds as f64;
        line.push_str(&format!(" · {rate:.1}/s"));
    }
    if let Some(left) = run.left_seconds {
        line.push_str(&format!(" · {} left", format_seconds(left)));
    }
    line
}

fn nodes(nodes: &[RepairNode]) -> String {
    let mut table = Table::new(&[
        "Node",
        "State",
        ">Rounds",
        ">Pulled",
        ">Pushed",
        ">Purged",
        ">Corrected",
        ">Sent",
    ]);
    for node in nodes {
        let state = match (node.building, node.paused) {
            (true, _) => "building trees",
            (_, true) => "paused",
            _ => "running",
        };
        table.row([
            node.name.clone(),
            state.to_owned(),
            node.rounds_under_way.to_string(),
            node.rows_pulled.to_string(),
            node.rows_pushed.to_string(),
            node.tombstones_purged.to_string(),
            node.leaves_corrected.to_string(),
            ByteCount(node.bytes_sent).to_string(),
        ]);
    }
    table.render()
}

fn render_unverified(report: &RepairReport) -> String {
    const MAX_ROWS: usize = 10;
    let mut table =
        Table::new(&[">Partition", ">Replicas", ">Last fully verified", ">Rows missing data"]);
    for partition in report.unproven.iter().take(MAX_ROWS) {
        table.row([
            partition.partition.to_string(),
            format!("{}/{}", partition.copies, partition.wanted),
            partition
                .full_proof_seconds
                .map_or_else(|| "never".to_owned(), |s| format_seconds(s) + " ago"),
            partition.rows_missing.to_string(),
        ]);
    }
    let mut text = table.render();
    let all = report.redundancy.partitions.saturating_sub(report.redundancy.proven);
    if all as usize > MAX_ROWS {
        text.push_str(&format!("and {} more\n", all as usize - MAX_ROWS));
    }
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{
        BUSY_STALL_TIMEOUT, IDLE_STALL_TIMEOUT, STALL_TIMEOUT, StallDetector, describe_unverified,
        progress_line, render,
    };
    use quorate_admin::admin_api::{
        Redundancy, RepairNode, RepairReport, RepairRun, UnverifiedPartition,
    };
    use quorate_base::env::Monotonic;
    use quorate_base::types::NodeId;

    fn report() -> RepairReport {
        RepairReport {
            redundancy: Redundancy {
                partitions: 256,
                proven: 255,
                never_proven: 1,
                rows_missing: 2,
                oldest_proof_seconds: None,
                fresh_seconds: 1800,
                short: 0,
            },
            interval_seconds: 600,
            run: Some(run(128)),
            nodes: vec![RepairNode {
                name: "n1".to_owned(),
                node_id: NodeId::from_bytes([1; 16]),
                paused: true,
                building: false,
                rounds_under_way: 1,
                rows_pulled: 7,
                rows_pushed: 8,
                tombstones_purged: 9,
                leaves_corrected: 0,
                bytes_sent: 2048,
                purge_blocked: Some("node 01020304 is down".to_owned()),
            }],
            silent: vec!["n2".to_owned()],
            unproven: vec![UnverifiedPartition {
                partition: 17,
                copies: 2,
                wanted: 3,
                full_proof_seconds: None,
                rows_missing: 2,
            }],
        }
    }

    fn run(done: u32) -> RepairRun {
        let left = Some(12);
        RepairRun { started_unix_ms: 0, elapsed_seconds: 12, done, short: 0, left_seconds: left }
    }

    fn report_with_progress(done: u32, short: u32) -> RepairReport {
        let mut report = report();
        report.run = Some(RepairRun { short, ..run(done) });
        report.nodes[0].paused = false;
        report
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn progress_shows_a_bar_a_rate_and_the_time_left() {
        let line = progress_line(&run(128), 256);

        assert_eq!(
            line,
            "[###############...............]  50%  128/256 partitions · 10.7/s · 12s left"
        );
        assert!(progress_line(&run(256), 256).ends_with("100%  256/256 partitions"));
        let line = progress_line(&RepairRun { short: 128, ..run(128) }, 256);
        assert!(line.contains("128/256 partitions · 128 compared with replicas missing"), "{line}");
    }

    #[test]
    fn incomplete_run_reports_unverified_partitions_and_unresponsive_nodes() {
        let message = describe_unverified(&report_with_progress(85, 100)).unwrap();

        for expected in ["171 of 256", "not compared yet: 71", "missing data: 2", "start n2"] {
            assert!(message.contains(expected), "'{expected}' is missing in: {message}");
        }
        assert_eq!(describe_unverified(&report_with_progress(256, 0)), None);
    }

    #[test]
    fn wait_ends_when_progress_stops() {
        let stall_seconds = STALL_TIMEOUT.as_secs();
        let mut detector = StallDetector::new(at(0), None);

        assert!(!detector.should_stop(&report_with_progress(85, 0), at(1)));
        assert!(
            !detector.should_stop(&report_with_progress(85, 0), at(1_000)),
            "the other partitions are still being compared"
        );
        assert!(!detector.should_stop(&report_with_progress(85, 171), at(1_001)));
        assert!(
            !detector.should_stop(&report_with_progress(90, 166), at(1_002)),
            "a replica came back"
        );
        assert!(detector.should_stop(&report_with_progress(90, 166), at(1_002 + stall_seconds)));
        assert!(detector.should_stop(&report_with_progress(256, 0), at(1_003 + stall_seconds)));
        let mut with_timeout = StallDetector::new(at(0), Some(Duration::from_secs(5)));
        assert!(
            !with_timeout.should_stop(&report_with_progress(0, 0), at(4))
                && with_timeout.should_stop(&report_with_progress(0, 0), at(5))
        );
    }

    #[test]
    fn wait_ends_if_a_partition_is_never_compared() {
        let mut idle = report_with_progress(85, 0);
        idle.nodes[0].rounds_under_way = 0;
        let mut detector = StallDetector::new(at(0), None);

        assert!(!detector.should_stop(&idle, at(1)));
        assert!(
            !detector.should_stop(&idle, at(121)),
            "a failed attempt is retried after two minutes"
        );
        assert!(detector.should_stop(&idle, at(1 + IDLE_STALL_TIMEOUT.as_secs())));
        let mut detector = StallDetector::new(at(0), None);
        assert!(!detector.should_stop(&report_with_progress(85, 0), at(1)));
        assert!(
            detector
                .should_stop(&report_with_progress(85, 0), at(1 + BUSY_STALL_TIMEOUT.as_secs()))
        );
    }

    #[test]
    fn wait_ends_when_repair_is_paused() {
        let mut paused = report();
        paused.silent.clear();

        assert!(StallDetector::new(at(0), None).should_stop(&paused, at(1)));
        let message = describe_unverified(&paused).unwrap();
        assert!(
            message.contains("paused on n1") && message.contains("run this command again"),
            "{message}"
        );
    }

    #[test]
    fn status_explains_unverified_partitions() {
        let output = render(&report());

        for expected in [
            "paused on 1 of 1 node ",
            "255/256 partitions verified in sync",
            "Rows with missing data: 2",
            "n2 did not respond",
            "Tombstone purging is blocked: node 01020304 is down (reported by n1)",
            "17       2/3                never",
        ] {
            assert!(output.contains(expected), "'{expected}' is missing in:\n{output}");
        }
    }
}
