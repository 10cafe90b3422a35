//! The result of `quorate backup restore`, its text and its exit code.

use std::fmt::Write as _;

use serde::Serialize;

use quorate_base::types::{ByteCount, counted};
use quorate_sync::restore::{Expiry, RestoreState, RestoreStatus};

use crate::report::Exit;
use crate::table::format_time;
use crate::terminal::{escape, escape_lines};

use super::copy_restore::Job;

#[derive(Default, Serialize)]
pub(super) struct Summary {
    pub(super) to: String,
    pub(super) dry_run: bool,
    pub(super) in_place: bool,
    /// The time of the restored settings; `None` if only a bucket is restored.
    pub(super) settings_from: Option<String>,
    pub(super) buckets: Vec<Job>,
    /// The buckets from the archive.
    pub(super) archived: Vec<RestoreStatus>,
    /// The buckets and entries of the registry of which the backup has nothing from that time.
    pub(super) without_backup: Vec<String>,
    /// The buckets whose copies were not known to be complete at that time.
    pub(super) incomplete: Vec<String>,
    /// The time of the source's last report, if that was long before the time to restore.
    pub(super) silent_since: Option<String>,
    /// The other reasons why the result may differ from the state at that time.
    pub(super) doubts: Vec<String>,
    /// The keys that were revoked later, and stay unusable.
    pub(super) withheld: Vec<String>,
    /// The policies, identities and buckets that were restricted later, and stay so.
    pub(super) narrowed: Vec<String>,
    /// The errors of the buckets that were not restored.
    pub(super) failed: Vec<String>,
}

impl Summary {
    pub(super) fn exit(&self) -> Exit {
        let warnings = [&self.without_backup, &self.incomplete, &self.doubts, &self.narrowed];
        let is_exact = warnings.iter().all(|it| it.is_empty())
            && self.archived.iter().all(|it| it.differences == 0);
        match is_exact && self.silent_since.is_none() {
            _ if !self.failed.is_empty() => Exit::Failed,
            true => Exit::Ok,
            false => Exit::Warn,
        }
    }
}

pub(super) fn render_jobs(summary: &Summary, verb: &str) -> String {
    let (Summary { to, .. }, mut text) = (summary, String::new());
    if let Some(time) = &summary.settings_from {
        let _ = writeln!(text, "{verb} the settings, identities and keys of {time}.");
    }
    for Job { bucket, state, survey, .. } in &summary.buckets {
        let (versions, bytes) = (counted(survey.versions, "version"), ByteCount(survey.bytes));
        let _ = writeln!(
            text,
            "{verb} {} at {to} as bucket {bucket}, from a copy without owners, ACLs and expiries: {versions}, {bytes}.",
            state.from
        );
    }
    for it in &summary.archived {
        let (time, items) = (format_time(it.saved_unix_ms), counted(it.items, "item"));
        let bound = if it.state == RestoreState::Finished { "" } else { "up to " };
        let _ = writeln!(
            text,
            "{verb} {}, saved at {time}, as bucket {}: {bound}{items}.",
            it.from, it.bucket
        );
        if it.differences > 0 {
            let _ = writeln!(
                text,
                "Warning: {} has {} from the backup:",
                it.bucket,
                counted(it.differences, "difference")
            );
            text.extend(it.examples.iter().map(|it| format!("  {}\n", escape(it))));
        }
    }
    let withheld = Vec::from_iter(summary.withheld.iter().chain(&summary.narrowed));
    text.extend(withheld.iter().map(|it| format!("Withheld: {}\n", escape(it))));
    if !withheld.is_empty() {
        text += "A restore into new buckets with --undo-revocations withholds nothing.\n";
    }
    text.extend(summary.doubts.iter().map(|it| format!("Warning: {}.\n", escape(it))));
    text.extend(summary.failed.iter().map(|it| format!("FAILED {}\n", escape(it))));
    if let Some(time) = &summary.silent_since {
        let _ = writeln!(
            text,
            "Warning: the source stopped reporting after {time}, so later changes may be missing."
        );
    }
    for name in &summary.without_backup {
        let _ = writeln!(text, "Warning: {name} has no backup from that time.");
    }
    for name in &summary.incomplete {
        let _ = writeln!(
            text,
            "Warning: {name} may lack data, because its copy was incomplete or lagged then."
        );
    }
    text
}

pub(super) fn render(summary: &Summary) -> String {
    let (to, verb) = (&summary.to, if summary.dry_run { "Would restore" } else { "Restored" });
    let mut text = render_jobs(summary, verb);
    text += match summary.in_place {
        true => {
            "In place, only current objects and entries return, with new dates and version IDs.\n"
        }
        false => {
            "Unfinished uploads are not restored, and clients must read key-value contexts again.\n"
        }
    };
    let copies = summary.buckets.iter().map(|it| (&it.bucket, &it.state.expiry));
    for (bucket, expiry) in copies.chain(summary.archived.iter().map(|it| (&it.bucket, &it.expiry)))
    {
        let Some(Expiry { current, noncurrent, bytes, examples }) = expiry else {
            continue;
        };
        let _ = writeln!(
            text,
            "The paused lifecycle rules of {} would remove {} and {} ({}) at once{}{}.\n\
             Next: to enable them, repeat the command with --to '{to}' --resume-lifecycle",
            bucket,
            counted(*current, "current object"),
            counted(*noncurrent, "noncurrent version"),
            ByteCount(*bytes),
            if examples.is_empty() { "" } else { ", starting with " },
            examples.join(", "),
        );
    }
    text += &match (summary.dry_run, &summary.settings_from) {
        (true, _) => format!("Next: repeat the command with --to '{to}' and without --dry-run\n"),
        (false, Some(_)) => {
            "Next: unless this is a drill, replace exposed keys, and run 'quorate backup setup --replace'\n"
                .to_owned()
        }
        (false, None) => String::new(),
    };
    escape_lines(&text).to_string()
}
