//! The `quorate backup status` and `quorate backup stop` commands, which need no access to the backup.

use std::fmt::Write as _;

use quorate_admin::admin_api::endpoints;
use quorate_base::types::counted;
use quorate_macros::boxed;
use quorate_sync::backup::{BackupState, BackupStatus};

use crate::OutputFormat;
use crate::client::AdminClient;
use crate::report::{Exit, Report};
use crate::table::{Table, format_time, or_dash};

fn render(status: &BackupStatus) -> String {
    let Some(destination) = &status.destination else {
        return "This cluster has no backup.\nNext: quorate backup setup --help\n".to_owned();
    };
    let scope = if status.chosen.is_some() { "chosen" } else { "all present and future" };
    let mut table = Table::new(&["Bucket", "Copy", "Restores", "State"]);
    for it in &status.buckets {
        let state = match it.state {
            BackupState::Complete => "complete",
            BackupState::Copying => "copying",
            BackupState::Failing => "failing",
            BackupState::Other => "unknown",
        };
        let restores = if it.is_exact { "all versions" } else { "current objects" };
        table.row([it.bucket.clone(), or_dash(it.copy.as_ref()), restores.into(), state.into()]);
    }
    let mut text = format!("Backup of {scope} buckets at {destination}\n{}", table.render());
    for (bucket, problem) in
        status.buckets.iter().filter_map(|it| Some((&it.bucket, it.problem.as_ref()?)))
    {
        let _ = writeln!(text, "{bucket}: {problem}");
    }
    let time = |time: Option<u64>| time.map_or_else(|| "never".to_owned(), format_time);
    let _ = writeln!(text, "Settings saved: {}", time(status.settings_unix_ms));
    text.extend(status.settings_problem.iter().map(|it| format!("Settings: {it}\n")));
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
        && status.buckets.iter().all(|it| it.state == BackupState::Complete)
        && status.last_test.iter().all(|it| it.failure.is_none());
    Ok(Report::formatted(output, &status, render)?.exit(if is_sound {
        Exit::Ok
    } else {
        Exit::Warn
    }))
}

#[boxed]
pub(super) async fn stop(admin: &AdminClient, output: OutputFormat) -> anyhow::Result<Report> {
    admin.get(endpoints::STOP_BACKUP).await?;
    let status = admin.get(endpoints::GET_BACKUP).await?;
    Report::formatted(output, &status, |_| {
        "The backup receives no more changes, and keeps its data. 'quorate backup setup' resumes it.\n".to_owned()
    })
}
