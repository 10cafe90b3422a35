//! The `quorate backup` commands that need no access to the backup: `status`, `stop` and `cancel`.

use std::fmt::Write as _;

use anyhow::bail;

use quorate_admin::admin_api::endpoints;
use quorate_base::types::counted;
use quorate_macros::boxed;
use quorate_sync::backup::{BackupState, BackupStatus};

use crate::OutputFormat;
use crate::client::AdminClient;
use crate::report::{Exit, Report};
use crate::table::{Table, format_time, or_dash};

use super::archive::{PATIENCE, PENDING, POLL_INTERVAL, save};
use super::archive_restore::describe_progress;

pub(super) fn describe_exposure(cause: &str) -> String {
    format!("Warning: this cluster's key can erase the archive and its history, because {cause}.\n")
}

fn render(status: &BackupStatus) -> String {
    let restores =
        status.restores.iter().map(|it| format!("Restore of {}\n", describe_progress(it)));
    restores.collect::<String>() + &render_backup(status)
}

fn render_backup(status: &BackupStatus) -> String {
    let Some(destination) = &status.destination else {
        return "This cluster has no backup.\nNext: quorate backup setup --help\n".to_owned();
    };
    let scope = if status.chosen.is_some() { "chosen" } else { "all present and future" };
    let mut table = Table::new(&["Bucket", "Copy", "Kind", "State", ">Pending"]);
    for it in &status.buckets {
        let state = match it.state {
            BackupState::Complete => "complete",
            BackupState::Following => "following",
            BackupState::Copying => "copying",
            BackupState::Failing => "failing",
            BackupState::Other => "unknown",
        };
        let kind = if it.is_exact { "archive, exact" } else { "archive" };
        table.row([
            it.bucket.clone(),
            or_dash(it.copy.as_ref()),
            kind.into(),
            state.into(),
            it.pending.to_string(),
        ]);
    }
    let mut text = format!("Backup of {scope} buckets at {destination}\n{}", table.render());
    for (bucket, problem) in status
        .buckets
        .iter()
        .filter(|it| it.problem != status.settings_problem)
        .filter_map(|it| Some((&it.bucket, it.problem.as_ref()?)))
    {
        let _ = writeln!(text, "{bucket}: {problem}");
    }
    let time = |time: Option<u64>| time.map_or_else(|| "never".to_owned(), format_time);
    let _ = writeln!(text, "Last saved: {}", time(status.saved_unix_ms));
    text.extend(status.erasable.as_deref().map(describe_exposure));
    text.extend(status.settings_problem.iter().map(|it| format!("Problem: {it}\n")));
    let _ = writeln!(text, "Test passed: {}", time(status.last_pass_unix_ms));
    if let Some(test) = &status.last_test {
        let result =
            test.failure.clone().unwrap_or_else(|| format!("read {}", counted(test.items, "item")));
        let _ = writeln!(text, "Last test, {}: {result}", format_time(test.finished_unix_ms));
    }
    text
}

#[boxed]
pub(super) async fn run(admin: &AdminClient, output: OutputFormat) -> anyhow::Result<Report> {
    let status = admin.get(endpoints::GET_BACKUP).await?;
    let is_sound = status.destination.is_some()
        && status.settings_problem.is_none()
        && status.buckets.iter().all(|it| it.state.without_following() == BackupState::Complete)
        && status.last_test.iter().all(|it| it.failure.is_none());
    Ok(Report::formatted(output, &status, render)?.exit(if is_sound {
        Exit::Ok
    } else {
        Exit::Warn
    }))
}

#[boxed]
pub(super) async fn cancel(
    admin: &AdminClient,
    bucket: &str,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    admin.call(endpoints::CANCEL_RESTORE, [bucket], &()).await?;
    let restores = admin.get(endpoints::LIST_RESTORES).await?;
    Report::formatted(output, &restores, |_| {
        format!("The restore has ended. Bucket {bucket} keeps what it has.\n")
    })
}

/// Fails unless the backup gets everything that was written before the call.
#[boxed]
async fn save_everything(admin: &AdminClient) -> anyhow::Result<()> {
    if admin.get(endpoints::GET_BACKUP).await?.destination.is_none() {
        return Ok(());
    }
    let (clock, (mut status, is_saved)) =
        (&admin.environment.clock, save(admin, PENDING, Some(PATIENCE)).await?);
    let (started, mut copies) =
        (clock.monotonic(), Vec::from_iter(status.buckets.iter().map(|it| it.bucket.clone())));
    loop {
        copies.retain(|name| {
            status
                .buckets
                .iter()
                .any(|it| it.bucket == *name && it.is_exact && it.state != BackupState::Complete)
        });
        if copies.is_empty() || !is_saved || clock.monotonic().since(started) >= PATIENCE {
            break;
        }
        clock.sleep(POLL_INTERVAL).await;
        status = admin.get(endpoints::GET_BACKUP).await?;
    }
    let problem = status.buckets.iter().find_map(|it| it.problem.as_deref());
    if !is_saved || !copies.is_empty() || problem.is_some() {
        let pending = status.buckets.iter().map(|it| it.pending).sum::<u64>();
        bail!(
            "the backup was not stopped, because it {}: {}; wait, or give them up with --force",
            match pending {
                0 => "may lack changes".to_owned(),
                _ => format!("lacks {}", counted(pending, "pending change")),
            },
            problem.or(status.settings_problem.as_deref()).unwrap_or("it is still copying")
        );
    }
    Ok(())
}

#[derive(clap::Args, Debug)]
pub(crate) struct StopArgs {
    /// Stop even if changes cannot be saved
    #[arg(long)]
    force: bool,
}

#[boxed]
pub(super) async fn stop(
    admin: &AdminClient,
    args: &StopArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    if !args.force {
        save_everything(admin).await?;
    }
    admin.get(endpoints::STOP_BACKUP).await?;
    let status = admin.get(endpoints::GET_BACKUP).await?;
    Report::formatted(output, &status, |_| {
        "The backup receives no more changes, and keeps its data. 'quorate backup setup' resumes it.\n".to_owned()
    })
}
