//! The `quorate migrate` commands, which move a whole installation here.

mod losses;
mod output;
mod source;
mod take_over;

use std::io::{IsTerminal as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Subcommand;
use parking_lot::Mutex;

use quorate_admin::admin_api::{
    ChangesQuery, CompareMigrationRequest, FinishMigrationRequest, StartMigrationRequest, endpoints,
};
use quorate_base::env::{Clock as _, OsClock, TokioTasks};
use quorate_base::types::{ByteCount, counted};
use quorate_macros::boxed;
use quorate_migration::{check, source_of};
use quorate_sync::bucket_import::migration::{
    BucketSurvey, DirectoryKind, MigrationState, MigrationStatus, SurveyDepth,
};

use super::bucket::parse_byte_limit;
use super::client::AdminClient;
use super::node::confirm;
use super::report::{Exit, Report};
use super::terminal::{escape, escape_json};
use super::{GlobalArgs, OutputFormat};
use source::{SourceArgs, minio_variables};

pub(super) use losses::SkipFailed;
pub(super) use take_over::TakeOverArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The time for one request. A start creates every bucket.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Subcommand, Debug)]
pub(super) enum MigrateCommand {
    /// Read a source without changing it, and list what cannot be kept; this needs no cluster
    ///
    /// The exit code is 3 if it lists anything, or if the drives are too full.
    Check {
        #[command(flatten)]
        source: SourceArgs,
        /// Read only metadata, which does not reveal bit rot
        #[arg(long)]
        quick: bool,
    },
    /// Create the buckets and identities of a source, and start to copy its objects
    ///
    /// Without a source, the command adds new buckets to the current migration, and sets its bandwidth.
    Start {
        #[command(flatten)]
        source: SourceArgs,
        /// Access key ID of the credential whose account receives everything [default: the root
        /// credential]
        #[arg(long, value_name = "KEYID")]
        owner: Option<String>,
        /// Limit the background copy of each bucket to this many bytes per second [default: none]
        #[arg(long, value_name = "BYTES", value_parser = parse_byte_limit)]
        bandwidth: Option<u64>,
        /// Accept these kinds of losses: settings (if none is named), access, buckets, hidden-keys or
        /// entries
        #[arg(long, value_name = "KINDS", num_args = 0..=1, require_equals = true, default_missing_value = "settings")]
        skip_unsupported: Vec<String>,
    },
    /// Show the progress and the remaining time (exit code 3 if the migration is blocked)
    Status {
        /// Wait until the migration is ready to finish, or blocked
        #[arg(long)]
        wait: bool,
    },
    /// List the later writes that a return to the source would lose
    Changes,
    /// Compare both sides now, and wait for the result (exit code 3 if they differ)
    Compare {
        #[command(flatten)]
        skip: SkipFailed,
    },
    /// Compare both sides, and end the migration if they are equal; a takeover removes MinIO's files
    Finish(FinishArgs),
}

#[derive(clap::Args, Debug)]
pub(super) struct FinishArgs {
    /// Finish although the source has buckets that were not migrated, whose files are kept
    #[arg(long)]
    force: bool,
    /// Remove the files of a takeover without asking
    #[arg(long, short)]
    yes: bool,
}

/// Writes a line of progress to stderr, at most once in each interval.
struct Progress(OsClock, Mutex<quorate_base::env::Monotonic>);

impl Progress {
    fn new() -> Self {
        let clock = OsClock::new();
        let now = clock.monotonic();
        Self(clock, Mutex::new(now))
    }

    fn show(&self, line: &str) {
        let (now, mut shown) = (self.0.monotonic(), self.1.lock());
        if now.since(*shown) >= PROGRESS_INTERVAL {
            *shown = now;
            drop(writeln!(std::io::stderr(), "{}", escape(line)));
        }
    }
}

/// Runs `quorate migrate`.
#[boxed]
pub(super) async fn run(global: &GlobalArgs, command: MigrateCommand) -> anyhow::Result<Report> {
    let (admin, output) =
        (|| global.admin().map(|it| it.with_timeout(REQUEST_TIMEOUT)), global.output);
    let status = match command {
        MigrateCommand::Check { source, quick } => {
            return run_check(
                &source,
                if quick { SurveyDepth::Metadata } else { SurveyDepth::Data },
                output,
            )
            .await;
        }
        MigrateCommand::Start { source, owner, bandwidth, skip_unsupported } => {
            let accept = losses::planned(&skip_unsupported)?;
            let mut request =
                StartMigrationRequest { owner, bandwidth, accept, ..source.request()? };
            if !request.directories.is_empty() {
                request.variables = minio_variables()?.for_take_over()?.for_other_cluster();
            }
            let plan = admin()?.call(endpoints::START_MIGRATION, [], &request).await?;
            let exit = if plan.started { Exit::Ok } else { Exit::Failed };
            return Ok(Report::formatted(output, &plan, |it| output::start(it, &request.accept))?
                .exit(exit));
        }
        MigrateCommand::Changes => return changes(&admin()?, output).await,
        MigrateCommand::Status { wait: false } => status(&admin()?).await?,
        MigrateCommand::Status { wait: true } => settled(&admin()?).await?,
        MigrateCommand::Compare { skip } => {
            compare(&admin()?, CompareMigrationRequest { accept: skip.kinds()?, ..<_>::default() })
                .await?
        }
        MigrateCommand::Finish(args) => finish(&admin()?, args).await?,
    };
    let is_blocked = status.state == MigrationState::Blocked || status.error.is_some();
    Ok(Report::formatted(output, &status, output::status)?.exit(if is_blocked {
        Exit::Warn
    } else {
        Exit::Ok
    }))
}

async fn run_check(
    source: &SourceArgs,
    depth: SurveyDepth,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let request = source.request()?;
    let spec = source_of(&request)?.context("name the URL or the directories of the source")?;
    let environment = minio_variables()?.for_take_over()?;
    let progress = Progress::new();
    let show = |it: &BucketSurvey| {
        progress.show(&format!(
            "Reading {}: {}, {}",
            it.name,
            counted(it.versions, "version"),
            ByteCount(it.bytes)
        ));
    };
    let report = check(
        spec,
        (&environment, &request.buckets, depth),
        (Arc::new(OsClock::new()), Arc::new(TokioTasks::current())),
        &show,
    )
    .await?;
    let is_clean = report.plan.not_kept.is_empty()
        && report
            .buckets
            .iter()
            .all(|it| it.unreadable == 0 && it.dropped.is_empty() && it.leftovers.files == 0)
        && report.leftovers.files == 0
        && report.space.is_none_or(|it| it.needed_bytes <= it.available_bytes);
    Ok(Report::formatted(output, &report, output::check)?.exit(if is_clean {
        Exit::Ok
    } else {
        Exit::Warn
    }))
}

async fn status(admin: &AdminClient) -> anyhow::Result<MigrationStatus> {
    let latest = admin.get(endpoints::GET_MIGRATION).await?;
    latest.migration.context("no migration has been started\nNext: quorate migrate check SOURCE")
}

/// Waits until the migration needs the operator or has finished.
#[boxed]
async fn settled(admin: &AdminClient) -> anyhow::Result<MigrationStatus> {
    use MigrationState::{Comparing, Copying, Finishing};

    let progress = Progress::new();
    loop {
        let status = status(admin).await?;
        // The operator must see everything that --skip-failed would give up.
        let is_incomplete = status.buckets.iter().any(|it| it.state == Comparing)
            && status.buckets.iter().all(|it| it.error.is_none());
        let is_busy = is_incomplete || matches!(status.state, Copying | Comparing | Finishing);
        if !is_busy || status.error.is_some() {
            return Ok(status);
        }
        progress.show(&output::summary(&status));
        progress.0.sleep(POLL_INTERVAL).await;
    }
}

/// Changed settings keep clients out of a takeover, so their acceptance must not wait for a slow scan.
async fn settled_unless_closed(
    admin: &AdminClient,
    status: MigrationStatus,
    request: &CompareMigrationRequest,
) -> anyhow::Result<MigrationStatus> {
    if status.accepts_settings_first(&request.accept) { Ok(status) } else { settled(admin).await }
}

async fn compare(
    admin: &AdminClient,
    request: CompareMigrationRequest,
) -> anyhow::Result<MigrationStatus> {
    let before = settled_unless_closed(admin, status(admin).await?, &request).await?;
    if !request.accept.is_empty() && before.state == MigrationState::Blocked {
        drop(writeln!(std::io::stderr(), "{}", output::acceptance(&before, &request.accept)));
    }
    let after = admin.call(endpoints::COMPARE_MIGRATION, [], &request).await?;
    settled_unless_closed(admin, after, &request).await
}

async fn finish(
    admin: &AdminClient,
    FinishArgs { force, yes }: FinishArgs,
) -> anyhow::Result<MigrationStatus> {
    let compared = compare(admin, CompareMigrationRequest::default()).await?;
    match compared.state {
        MigrationState::Ready => {
            if compared.kind.is_some_and(DirectoryKind::is_taken_over) {
                drop(write!(std::io::stderr(), "{}", output::removal(&compared)));
                ensure!(
                    yes || std::io::stdin().is_terminal(),
                    "this command removes files and needs confirmation, but stdin is not a terminal\n\
                     Next: repeat the command with --yes"
                );
                ensure!(yes || confirm()?, "aborted; nothing was changed");
            }
            admin.call(endpoints::FINISH_MIGRATION, [], &FinishMigrationRequest { force }).await?
        }
        MigrationState::Preparing => {
            bail!("the migration has not started completely\nNext: quorate migrate start")
        }
        _ => return Ok(compared),
    };
    settled(admin).await
}

/// Streams one line for each write.
#[boxed]
async fn changes(admin: &AdminClient, output: OutputFormat) -> anyhow::Result<Report> {
    let (migrated, mut count) = (status(admin).await?.buckets, 0_u64);
    for bucket in migrated.iter().filter(|it| it.state != MigrationState::Cancelled) {
        let mut query = Some(ChangesQuery::default());
        while let Some(current) = &query {
            let page =
                admin.call_verbatim(endpoints::MIGRATION_CHANGES, [&bucket.name], current).await?;
            for change in &page.changes {
                let mut fields = serde_json::to_value(change)?;
                fields["bucket"] = bucket.name.as_str().into();
                let line = match output {
                    OutputFormat::Json => escape_json(&fields.to_string()),
                    OutputFormat::Table => escape(&format!(
                        "{:<8}  {:<36}  {}/{}",
                        fields["kind"].as_str().unwrap_or_default(),
                        change.version_id,
                        bucket.name,
                        change.key
                    )),
                };
                if writeln!(std::io::stdout(), "{line}").is_err() {
                    return Ok(Report::text(""));
                }
            }
            count += page.changes.len() as u64;
            query = page.next.map(|cursor| ChangesQuery { cursor: Some(cursor) });
        }
    }
    let all = admin.get(endpoints::LIST_BUCKETS).await?.into_iter().map(|it| it.bucket.name);
    let new: Vec<String> = all.filter(|name| migrated.iter().all(|it| it.name != *name)).collect();
    let buckets =
        if new.is_empty() { String::new() } else { format!(", the buckets {}", new.join(", ")) };
    let summary = format!(
        "A return to the source loses {}{buckets}, and all later changes of settings and identities.",
        counted(count, "write")
    );
    drop(writeln!(std::io::stderr(), "{summary}"));
    Ok(Report::text(""))
}
