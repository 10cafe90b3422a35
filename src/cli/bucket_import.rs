//! The `quorate bucket import` command, which moves a bucket in from another S3 endpoint while
//! clients use it.

use std::time::Duration;

use anyhow::Context as _;
use clap::Subcommand;

use quorate_admin::admin_api::{
    BucketImportReport, CancelImportRequest, FinishImportQuery, StartImportReport,
    StartImportRequest, endpoints,
};
use quorate_base::env::{Clock, OsClock};
use quorate_base::types::{ByteCount, counted, format_seconds};
use quorate_macros::boxed;
use quorate_sync::bucket_import::migration::LossKind;
use quorate_sync::bucket_import::{CancelReport, ImportPhase, ImportStatus, PassCounts};

use super::OutputFormat;
use super::bucket::parse_byte_limit;
use super::client::AdminClient;
use super::migrate::SkipFailed;
use super::report::{Exit, Report};
use super::table::{Table, format_time};

/// Interval at which a waiting command asks for the status.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `quorate bucket import`.
#[derive(clap::Args, Debug)]
#[command(subcommand_negates_reqs = true)]
pub(super) struct ImportArgs {
    #[command(subcommand)]
    command: Option<ImportCommand>,
    /// Name of the bucket, which is created if it does not exist
    #[arg(required = true)]
    name: Option<String>,
    /// S3 target to import from, as added with 'quorate target add --bucket'
    #[arg(long, required = true, value_name = "TARGET")]
    from: Option<String>,
    /// Access key ID of the credential whose account will own a new bucket [default: the account
    /// that has the target's access key, or the only account]
    #[arg(long, value_name = "KEYID")]
    owner: Option<String>,
    /// Limit the background copy to this many bytes per second, such as 50MiB [default: none]
    #[arg(long, value_name = "BYTES", value_parser = parse_byte_limit)]
    bandwidth: Option<u64>,
    /// Keep using the origin after everything is copied, until 'quorate bucket import finish'
    #[arg(long)]
    manual_finish: bool,
    /// Import although an earlier import from this target has ended, which restores deleted objects
    #[arg(long)]
    again: bool,
    /// Import although the target's access key may not read object locks, which are then lost
    #[arg(long)]
    skip_unsupported: bool,
}

#[derive(Subcommand, Debug)]
enum ImportCommand {
    /// Show the progress of one import, or list all imports
    Status {
        /// Bucket name [default: all buckets]
        name: Option<String>,
    },
    /// Wait until an import has ended, is ready to finish, or needs attention
    Wait {
        /// Bucket name
        name: String,
        /// Give up after this time, such as 10m [default: no limit]
        #[arg(long, value_name = "DURATION", value_parser = crate::value_parsers::seconds::<u64>)]
        timeout: Option<u64>,
    },
    /// Compare the bucket with its origin now, and end the import if nothing is missing
    Finish {
        /// Bucket name
        name: String,
        /// Stop waiting after this time; the comparison continues [default: no limit]
        #[arg(long, value_name = "DURATION", value_parser = crate::value_parsers::seconds::<u64>)]
        timeout: Option<u64>,
        #[command(flatten)]
        skip: SkipFailed,
    },
    /// End an import early; objects that were not copied disappear from the bucket
    Cancel {
        /// Bucket name
        name: String,
        /// End the import even if objects have not been copied
        #[arg(long)]
        force: bool,
    },
}

/// Runs `quorate bucket import`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    args: ImportArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let ImportArgs {
        command,
        name,
        from,
        owner,
        bandwidth,
        manual_finish,
        again,
        skip_unsupported,
    } = args;
    let Some(command) = command else {
        let (name, from) = name.zip(from).context("specify a bucket and --from TARGET")?;
        let request =
            StartImportRequest { from, owner, bandwidth, manual_finish, again, skip_unsupported };
        let report = admin.call(endpoints::START_IMPORT, [&name], &request).await?;
        return Report::formatted(output, &report, render_start);
    };
    anyhow::ensure!(
        name.is_none()
            && from.is_none()
            && owner.is_none()
            && bandwidth.is_none()
            && !(manual_finish || again || skip_unsupported),
        "a subcommand takes no options of a new import; to import a bucket that has the name of a \
         subcommand, run: quorate bucket import --from TARGET -- NAME"
    );
    match command {
        ImportCommand::Status { name: None } => {
            let all = admin.get(endpoints::LIST_IMPORTS).await?;
            Report::formatted(output, &all, |all| render_list(all))
        }
        ImportCommand::Status { name: Some(name) } => Report::formatted(
            output,
            &admin.call(endpoints::GET_IMPORT, [&name], &()).await?,
            render,
        ),
        ImportCommand::Wait { name, timeout } => wait(admin, &name, timeout, output).await,
        ImportCommand::Finish { name, timeout, skip } => {
            let accept = Some(LossKind::names(&skip.kinds()?)).filter(|it| !it.is_empty());
            admin.call(endpoints::FINISH_IMPORT, [&name], &FinishImportQuery { accept }).await?;
            wait(admin, &name, timeout, output).await
        }
        ImportCommand::Cancel { name, force } => {
            let request = CancelImportRequest { force };
            let report = admin.call(endpoints::CANCEL_IMPORT, [&name], &request).await?;
            let exit = if report.cancelled { Exit::Ok } else { Exit::Failed };
            Ok(Report::formatted(output, &report, |it| render_cancel(&name, it))?.exit(exit))
        }
    }
}

async fn wait(
    admin: &AdminClient,
    name: &str,
    timeout: Option<u64>,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let clock = OsClock::new();
    let deadline = timeout.map(|seconds| clock.monotonic() + Duration::from_secs(seconds));
    loop {
        let report = admin.call(endpoints::GET_IMPORT, [name], &()).await?;
        let status = &report.status;
        let exit = match status.state {
            ImportPhase::Finished | ImportPhase::Ready => Exit::Ok,
            ImportPhase::Cancelled => Exit::Failed,
            _ if status.obstacle().is_some() => Exit::Warn,
            _ if deadline.is_some_and(|deadline| clock.monotonic() >= deadline) => Exit::Warn,
            _ => {
                clock.sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        return Ok(Report::formatted(output, &report, render)?.exit(exit));
    }
}

fn amount(objects: u64, bytes: u64) -> String {
    format!("{} in {}", ByteCount(bytes), counted(objects, "object"))
}

fn progress(status: &ImportStatus) -> String {
    let Some((objects, bytes)) = status.total_objects.zip(status.total_bytes) else {
        return if status.state.has_ended() { "-" } else { "counting" }.to_owned();
    };
    let time = status.remaining_seconds.map(|it| format!(", about {} left", format_seconds(it)));
    format!(
        "{} of {}{}",
        ByteCount(status.done_bytes),
        amount(objects, bytes),
        time.unwrap_or_default()
    )
}

fn render_start(report: &StartImportReport) -> String {
    let ImportStatus { bucket, target, .. } = &report.status;
    let mut text = match (report.created, &report.owner) {
        (true, Some(owner)) => format!("Created bucket {bucket}, which belongs to {owner}.\n"),
        (true, None) => format!("Created bucket {bucket}.\n"),
        (false, _) => String::new(),
    };
    text += &format!(
        "Importing {bucket} from {target}. Switch all clients to this cluster now, and stop \
         writing to the origin.\n"
    );
    text.extend(report.warnings.iter().map(|warning| format!("Warning: {warning}.\n")));
    if report.owner.is_none() {
        text += &format!(
            "The bucket has no owner. To give it one, run: quorate key grant KEYID {bucket} --owner\n"
        );
    }
    text + &format!("Next: quorate bucket import wait {bucket}\n")
}

fn render_list(all: &[BucketImportReport]) -> String {
    if all.is_empty() {
        return "There are no imports.\nNext: quorate bucket import NAME --from TARGET\n"
            .to_owned();
    }
    let mut table = Table::new(&["Bucket", "Origin", "State", ">Progress", "Started", "Problem"]);
    for BucketImportReport { status, .. } in all {
        table.row([
            status.bucket.clone(),
            status.target.clone(),
            status.state.name().to_owned(),
            progress(status),
            format_time(status.started_unix_ms),
            status.obstacle().unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    table.render()
}

fn render_pass(pass: &PassCounts) -> String {
    let PassCounts { copied, failed, newer_in_origin, .. } = pass;
    let examined = amount(pass.objects, pass.bytes);
    format!(
        "{examined} examined, {copied} copied, {failed} failed, {newer_in_origin} newer in the origin"
    )
}

fn render(BucketImportReport { status, warnings }: &BucketImportReport) -> String {
    let ImportStatus { bucket, target, state, .. } = status;
    let lines = [
        ("State", Some(state.name().to_owned())),
        ("Started", Some(format_time(status.started_unix_ms))),
        ("Ended", status.ended_unix_ms.map(format_time)),
        ("Bandwidth", status.options.bandwidth.map(|rate| format!("{}/s", ByteCount(rate)))),
        ("Progress", (!state.has_ended()).then(|| progress(status))),
        ("Copied", Some(amount(status.copied_objects, status.copied_bytes) + " in the background")),
        ("This pass", (!state.has_ended()).then(|| render_pass(&status.current_pass))),
        ("Last pass", status.last_pass.as_ref().map(render_pass)),
        ("Problem", status.obstacle()),
    ];
    let mut text = format!("Import of {bucket} from {target}\n");
    text.extend(
        lines.into_iter().filter_map(|(name, value)| Some(format!("  {name:<10} {}\n", value?))),
    );
    let problems = &status.last_pass.as_ref().unwrap_or(&status.current_pass).problems;
    text.extend(problems.iter().map(|it| format!("  {}: {}\n", it.key, it.reason)));
    text.extend(warnings.iter().map(|warning| format!("Warning: {warning}.\n")));
    text + &match state {
        ImportPhase::Finished => "The bucket no longer uses its origin.\n".to_owned(),
        ImportPhase::Cancelled => {
            "Objects that were not copied are only in the origin.\n".to_owned()
        }
        ImportPhase::Ready => format!("Next: quorate bucket import finish {bucket}\n"),
        _ if !warnings.is_empty() && status.obstacle().is_some() && problems.is_empty() => {
            format!("Next: quorate bucket import finish {bucket}\n")
        }
        _ if status.obstacle().is_some() => {
            format!(
                "Next: resolve the problem, or accept it with --skip-failed, and run: quorate bucket import finish {bucket}\n"
            )
        }
        _ => format!("Next: quorate bucket import wait {bucket}\n"),
    }
}

fn render_cancel(name: &str, report: &CancelReport) -> String {
    let CancelReport { cancelled, loss } = report;
    let (bound, lost) =
        (if loss.complete { "" } else { "at least " }, amount(loss.objects, loss.bytes));
    let mut text = match cancelled {
        true => {
            format!("Cancelled the import of {name}, which left {bound}{lost} in the origin.\n")
        }
        false => format!(
            "The import of {name} was not cancelled, because the bucket would lose {bound}{lost}.\n"
        ),
    };
    text.extend(loss.keys.iter().map(|key| format!("  {key}\n")));
    if !loss.complete {
        let cause = loss.error.as_deref().unwrap_or("it has too many objects");
        text += &format!("The origin was not examined completely: {cause}.\n");
    }
    if !cancelled {
        text += &format!(
            "A later import would also restore the objects that clients have deleted.\n\
             Next: quorate bucket import wait {name}, or quorate bucket import cancel {name} --force\n"
        );
    }
    text
}
