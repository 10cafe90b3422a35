//! The `quorate replication` commands, which show, verify and restart bucket replication.

use std::fmt::Write as _;
use std::time::Duration;

use clap::Subcommand;

use quorate_admin::admin_api::endpoints;
use quorate_base::types::{ExponentialBackoff, counted, format_seconds};
use quorate_macros::boxed;
use quorate_sync::bucket_replication::{
    ReplicaComparison, ReplicaMismatch, ReplicaVerification, ReplicationCondition, ReplicationMode,
    ReplicationReport, ReplicationState, ResyncRequest, VerifyReplicasRequest,
};

use super::OutputFormat;
use super::client::AdminClient;
use super::placement_output::data_check;
use super::report::{Exit, Report};
use super::table::{Table, or_dash};

/// The first and the longest interval at which `verify` polls for its result.
const POLL_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(50), Duration::from_secs(2));

#[derive(Subcommand, Debug)]
pub(super) enum ReplicationCommand {
    /// Show the backlog, lag, last error and backfill progress of each replicated bucket
    Status {
        /// Bucket to show [default: all buckets]
        bucket: Option<String>,
    },
    /// Compare a bucket with its destinations (exit code 1 if they differ, 3 if only pending changes
    /// differ)
    Verify {
        /// Bucket to verify
        bucket: String,
        /// Compare with only this target [default: all targets of the bucket]
        #[arg(long, value_name = "NAME")]
        target: Option<String>,
        /// Queue the objects that are missing or different at a destination, and heal unreadable data on
        /// both sides; replaces differing unversioned objects there, even with older ones
        #[arg(long)]
        repair: bool,
        /// Read all data on both sides against its checksums, working at most half of the time
        #[arg(long)]
        deep: bool,
    },
    /// Queue every object that a bucket's rules select, including objects older than the rules
    Resync {
        /// Bucket to resync
        bucket: String,
        /// Resync only this target [default: all targets of the bucket]
        #[arg(long, value_name = "NAME")]
        target: Option<String>,
    },
}

/// Runs a `quorate replication` command.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: ReplicationCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    match command {
        ReplicationCommand::Status { bucket } => {
            let report: ReplicationReport = match &bucket {
                Some(bucket) => admin.call(endpoints::BUCKET_REPLICATION, [bucket], &()).await?,
                None => admin.get(endpoints::REPLICATION).await?,
            };
            Report::formatted(output, &report, render_status)
        }
        ReplicationCommand::Verify { bucket, target, repair, deep } => {
            let request = VerifyReplicasRequest { target, repair, deep };
            let report = verify(admin, &bucket, &request).await?;
            let has_failed = |it: &ReplicaComparison| it.error.is_some() || it.differing > 0;
            let exit = match report.in_sync {
                true => Exit::Ok,
                false if report.targets.iter().any(has_failed) => Exit::Failed,
                false => Exit::Warn,
            };
            Ok(Report::formatted(output, &report, render_verification)?.exit(exit))
        }
        ReplicationCommand::Resync { bucket, target } => {
            let request = ResyncRequest { target };
            let report = admin.call(endpoints::RESYNC_REPLICATION, [&bucket], &request).await?;
            Report::formatted(output, &report, |_| {
                format!(
                    "Started a resync of {bucket}.\nNext: quorate replication status {bucket}\n"
                )
            })
        }
    }
}

/// Starts a verification or joins the running one, and waits for its result.
#[boxed]
pub(super) async fn verify(
    admin: &AdminClient,
    bucket: &str,
    request: &VerifyReplicasRequest,
) -> anyhow::Result<ReplicaVerification> {
    let mut report = admin.call(endpoints::VERIFY_REPLICATION, [bucket], request).await?;
    let (clock, mut pause) = (&admin.environment.clock, POLL_BACKOFF.first());
    while report.running {
        clock.sleep(pause).await;
        pause = POLL_BACKOFF.after(pause);
        report = admin.call(endpoints::REPLICATION_VERIFICATION, [bucket], &()).await?;
    }
    Ok(report)
}

const fn mode_name(mode: ReplicationMode) -> &'static str {
    match mode {
        ReplicationMode::Exact => "exact",
        ReplicationMode::Plain => "plain",
    }
}

fn describe_state(state: &ReplicationState) -> String {
    let name = match state.condition {
        ReplicationCondition::CaughtUp => "caught up",
        ReplicationCondition::Replicating => "replicating",
        ReplicationCondition::Backfilling => "backfilling",
        ReplicationCondition::Disabled => "disabled",
        ReplicationCondition::Failing => "failing",
        ReplicationCondition::Incomplete => "incomplete",
        ReplicationCondition::Differs => "differs",
        ReplicationCondition::ObjectsOnly => "objects only",
        ReplicationCondition::Damaged => "damaged",
        ReplicationCondition::Unknown | ReplicationCondition::Other => "unknown",
    };
    match &state.backfill {
        Some(backfill) => {
            format!("{name}: {} scanned, {} queued", backfill.scanned, backfill.queued)
        }
        None => name.to_owned(),
    }
}

fn render_status(report: &ReplicationReport) -> String {
    if report.replications.is_empty() {
        return "No replication is configured.\nNext: add a target with 'quorate target add', and \
                name its ARN in PutBucketReplication\n"
            .to_owned();
    }
    let mut table = Table::new(&["Bucket", "Target", "Mode", ">Pending", ">Lag", "State"]);
    let mut notes = String::new();
    for state in &report.replications {
        table.row([
            state.bucket.clone(),
            state.target.clone(),
            or_dash(state.mode.map(mode_name)),
            state.pending.to_string(),
            format_seconds(state.lag_seconds),
            describe_state(state),
        ]);
        if let Some(error) = &state.last_error {
            let is_failing = state.condition == ReplicationCondition::Failing;
            let retry = if is_failing { " failed and will retry" } else { "" };
            let _ = writeln!(notes, "{} to {}{retry}: {error}", state.bucket, state.target);
        }
        if let Some(cause) = &state.erasable {
            let (bucket, target) = (&state.bucket, &state.target);
            let _ = writeln!(
                notes,
                "An attacker could erase the replica of {bucket} at {target}: {cause}"
            );
        }
    }
    if report.unresponsive_nodes > 0 {
        let nodes = counted(report.unresponsive_nodes, "node");
        let _ = writeln!(notes, "{nodes} did not respond, so the backlogs may be larger.");
    }
    table.render() + &notes
}

pub(super) fn render_verification(report: &ReplicaVerification) -> String {
    report.targets.iter().map(|it| render_comparison(&report.bucket, it)).collect()
}

fn render_comparison(bucket: &str, comparison: &ReplicaComparison) -> String {
    let ReplicaComparison { target, differing, pending, retained, queued, .. } = comparison;
    let unit = if comparison.mode == Some(ReplicationMode::Exact) { "version" } else { "object" };
    let verdict = match &comparison.error {
        Some(note) if comparison.objects_only => {
            format!("{} among the objects, but {note}", counted(*differing, "difference"))
        }
        Some(error) => format!("the comparison failed: {error}"),
        None if *differing > 0 => counted(*differing, "difference"),
        None if *pending > 0 => "only pending changes differ".to_owned(),
        None => "in sync".to_owned(),
    };
    let mut text = format!(
        "{bucket} to {target}: {verdict}\nCompared {} at the source with {} at the destination.\n",
        counted(comparison.source_objects, unit),
        comparison.destination_objects
    );
    let mut table = Table::new(&["Difference", "Key", "Version"]);
    for difference in &comparison.differences {
        let kind = match difference.kind {
            ReplicaMismatch::Missing => "missing",
            ReplicaMismatch::Extra => "extra",
            ReplicaMismatch::Different => "different",
        };
        let key = difference.key.clone();
        table.row([kind.to_owned(), key, or_dash(difference.version_id.as_ref())]);
    }
    if !comparison.differences.is_empty() {
        text += &table.render();
    }
    if comparison.mode == Some(ReplicationMode::Exact)
        && (comparison.error.is_none() || comparison.objects_only)
    {
        text += &data_check(comparison.data.as_ref(), ["the source", "the destination"]);
    }
    let damaged = comparison.data.as_ref().map_or(0, |it| it.damaged);
    let unlisted = differing.saturating_sub(comparison.differences.len() as u64 + damaged);
    for (count, note) in [
        (unlisted, "Not listed"),
        (*pending, "Still pending"),
        (*retained, "Only at the destination, because deletions are not replicated"),
        (*queued, "Queued for replication"),
    ] {
        if count > 0 {
            let _ = writeln!(text, "{note}: {}.", counted(count, unit));
        }
    }
    let is_repairable = comparison.differences.iter().any(|it| it.kind != ReplicaMismatch::Extra);
    if (is_repairable || damaged > 0) && !comparison.repair {
        let _ = writeln!(text, "Next: quorate replication verify {bucket} --repair");
    }
    text
}
