//! The `quorate bucket restore` command, which returns a versioned bucket to an earlier state.
//!
//! The command is an S3 client. It lists the versions once for the plan, and again to apply it.
//!
//! # Invariants
//! 1. A restore only adds versions and delete markers.
//! 2. The bucket holds all progress, so repeating an interrupted command completes it.
//! 3. Memory use does not depend on the number of keys or versions.

mod history;
pub(super) mod point_in_time;
mod summary;
mod writes;

use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use futures_util::{StreamExt, stream};
use http::Method;

use quorate_base::env::{Clock, OsClock};
use quorate_base::types::{ByteCount, ExponentialBackoff};
use quorate_macros::boxed;
use quorate_network::client::TransportError;
use quorate_network::client::s3::{RemoteError, S3Client, S3Request};

use super::node::confirm;
use super::report::{Exit, Report};
use super::signing::SigningArgs;
use super::table::format_time;
use super::{OutputFormat, value_parsers};
use history::History;
use summary::{Action, Summary};
use writes::VersionCopy;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const BACKOFF: ExponentialBackoff = ExponentialBackoff::uncapped(Duration::from_millis(200));
const RETRIES_MAX: u32 = 6;
const PART_BYTES_MAX: u64 = 5 << 30;

#[derive(Args, Debug)]
pub(super) struct RestoreArgs {
    /// Bucket name
    name: String,
    /// Time to return to, such as 90m, "2 hours ago", 14:05, "yesterday 18:00" or
    /// 2026-03-01T14:05:00Z; a time without an offset is local
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to: String,
    /// Restore only keys that start with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also add delete markers to the keys that have no version from that time
    #[arg(long)]
    delete: bool,
    /// Also restore the versions that a backup has retained although they were deleted before that
    /// time, such as undone overwrites
    #[arg(long)]
    include_deleted: bool,
    /// Skip the confirmation of a --delete that hides most objects; a script needs this flag only
    /// if the whole bucket was empty at that time
    #[arg(short, long)]
    yes: bool,
    /// Number of keys to restore at once
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u8).range(1..))]
    concurrency: u8,
    /// Copy larger objects in parts of this size, from 5MiB to 5GiB
    #[arg(long, value_name = "BYTES", default_value = "5GiB")]
    part_size: ByteCount,
    /// URL of the S3 API of any node
    #[arg(long, env = "AWS_ENDPOINT_URL", value_parser = value_parsers::text, value_name = "URL")]
    #[arg(default_value = "http://127.0.0.1:9000")]
    endpoint: String,
    #[command(flatten)]
    signing: SigningArgs,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Plan,
    Apply,
}

struct Restore<'a> {
    args: &'a RestoreArgs,
    client: S3Client,
    clock: Arc<dyn Clock>,
    /// The last second whose writes are restored, in Unix time.
    time: u64,
}

/// Runs `quorate bucket restore`.
#[boxed]
pub(super) async fn run(args: &RestoreArgs, output: OutputFormat) -> anyhow::Result<Report> {
    let summary = execute(args).await?;
    let exit = match summary.failed {
        0 if summary.has_found_nothing() => Exit::Warn,
        0 => Exit::Ok,
        _ => Exit::Failed,
    };
    Ok(Report::formatted(output, &summary, Summary::render)?.exit(exit))
}

#[boxed]
async fn execute(args: &RestoreArgs) -> anyhow::Result<Summary> {
    ensure!(
        (5 << 20..=PART_BYTES_MAX).contains(&args.part_size.0),
        "--part-size must be from 5MiB to 5GiB"
    );
    let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
    let time = point_in_time::parse_now(&args.to)?;
    let client = args.signing.s3_client(&args.endpoint, &args.name, &clock)?;
    let (restore, to) = (Restore { args, client, clock, time }, format_time(time * 1_000));

    show(&format!("Comparing bucket {} with its state at {to}.", args.name));
    let plan = restore.scan(Pass::Plan).await;
    let mut summary =
        plan.with_context(|| format!("cannot restore bucket {} at {}", args.name, args.endpoint))?;
    if !args.dry_run {
        let resume = format!("repeat the command with --to '{to}'");
        show(&format!("Plan for {}\nTo resume after an interruption, {resume}.", summary.counts()));
        if let Some(danger) = summary.danger().filter(|_| !args.yes)
            && (is_interactive() || restore.was_bucket_empty(&summary).await?)
        {
            ensure!(
                std::io::stdin().is_terminal(),
                "{danger}, which needs confirmation; nothing was changed\n\
                 Next: check that {to} is the intended time, and repeat the command with --yes"
            );
            show(&format!("Warning: {danger}. Check that {to} is the intended time."));
            ensure!(confirm()?, "aborted; nothing was changed");
        }
        let result = restore.scan(Pass::Apply).await;
        summary =
            result.with_context(|| format!("the restore stopped (to resume it, {resume})"))?;
    }
    summary.to = to;
    Ok(summary)
}

fn show(progress: &str) {
    drop(writeln!(std::io::stderr(), "{progress}"));
}

fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

impl Restore<'_> {
    /// Returns whether the whole bucket is known to have no object from the time to restore. That
    /// indicates a mistyped time, whereas a prefix with only newer keys is common.
    async fn was_bucket_empty(&self, plan: &Summary) -> Result<bool, RemoteError> {
        if plan.past_objects > 0 || self.args.prefix.is_empty() {
            return Ok(plan.past_objects == 0);
        }
        let mut after = None;
        loop {
            let page = match self.retry(|| self.client.list_versions("", after.as_ref())).await {
                // The caller's rights may be limited to the prefix.
                Err(error) if error.status() == Some(403) => return Ok(false),
                result => result?,
            };
            if page.versions.iter().any(|it| it.object.last_modified.0 / 1_000 <= self.time) {
                return Ok(false);
            }
            after = page.next;
            if after.is_none() {
                return Ok(true);
            }
        }
    }

    async fn scan(&self, pass: Pass) -> anyhow::Result<Summary> {
        let (mut summary, mut histories, mut after) = (Summary::default(), Vec::new(), None);
        summary.dry_run = pass == Pass::Plan;
        let mut shown = self.clock.monotonic();
        loop {
            self.require_versioning().await?;
            let (page, deletions) =
                self.retry(|| self.client.list_history(&self.args.prefix, after.as_ref())).await?;
            for version in page.versions.into_iter().zip(deletions) {
                history::add(&mut histories, version, self.time, self.args);
            }
            after = page.next;
            // The versions of the last key may continue on the next page.
            let complete = histories.len().saturating_sub(usize::from(after.is_some()));
            summary.past_objects +=
                histories.iter().take(complete).filter_map(History::source).count() as u64;
            let work = histories.drain(..complete).map(|history| self.settle(history, pass));
            let mut results = stream::iter(work).buffered(self.args.concurrency.into());
            while let Some(result) = results.next().await {
                let (key, action) = result?;
                summary.add(key, action);
                if self.clock.monotonic().since(shown) >= PROGRESS_INTERVAL {
                    show(&format!("So far, {}", summary.counts()));
                    shown = self.clock.monotonic();
                }
            }
            if after.is_none() {
                return Ok(summary);
            }
        }
    }

    async fn require_versioning(&self) -> anyhow::Result<()> {
        let request = || S3Request::bucket(Method::GET).query("versioning", "");
        let (_, versioning) =
            self.retry(|| self.client.document(request(), "VersioningConfiguration")).await?;
        let status = versioning
            .text_of("Status")
            .context("versioning was never enabled, so it has no earlier versions")?;
        ensure!(
            status == "Enabled",
            "versioning is suspended, so a write could replace a version; enable it first"
        );
        Ok(())
    }

    /// Repeats a request while the cluster is overloaded or unavailable.
    async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, RemoteError>
    where
        F: Future<Output = Result<T, RemoteError>>,
    {
        for retries in 0..RETRIES_MAX {
            match Box::pin(attempt()).await {
                Err(error) if error.status() == Some(503) => {
                    self.clock.sleep(BACKOFF.delay(retries)).await
                }
                result => return result,
            }
        }
        Box::pin(attempt()).await
    }

    /// Handles one key. Fails only if the endpoint is unreachable, because other keys may succeed.
    async fn settle(&self, history: History, pass: Pass) -> Result<(String, Action), RemoteError> {
        let action = match self.retry(|| self.restore_key(&history, pass)).await {
            Ok(action) => action,
            Err(error @ RemoteError::Transport(TransportError::Unreached(_))) => return Err(error),
            Err(error) if matches!(error.code(), "PreconditionFailed" | "NoSuchKey") => {
                Action::Fail { reason: "the key changed during the restore".to_owned() }
            }
            Err(error) => Action::Fail { reason: error.to_string() },
        };
        Ok((history.current.object.key, action))
    }

    async fn restore_key(&self, history: &History, pass: Pass) -> Result<Action, RemoteError> {
        let (client, current) = (&self.client, &history.current);
        let Some(source) = history.source() else {
            return match pass {
                _ if current.is_delete_marker => Ok(Action::Unchanged),
                _ if !self.args.delete => Ok(Action::Keep),
                Pass::Plan => Ok(Action::Delete),
                Pass::Apply => {
                    writes::add_delete_marker(client, current).await.map(|()| Action::Delete)
                }
            };
        };
        if source == current || writes::is_restored(client, history, source).await? {
            return Ok(Action::Unchanged);
        }
        let version_id = source.version_id.clone();
        let Some(headers) = writes::head(client, source).await? else {
            let reason = format!("version {version_id} uses SSE-C; copy it with its key");
            return Ok(Action::Fail { reason });
        };
        if pass == Pass::Apply {
            let copy = VersionCopy { client, source, current, part_size: self.args.part_size.0 };
            Box::pin(copy.run(&headers)).await?;
        }
        Ok(Action::Restore { version_id, bytes: source.object.size })
    }
}
