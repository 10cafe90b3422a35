//! The text that the `quorate migrate` commands print.

use quorate_admin::admin_api::MigrationPlan;
use quorate_base::types::{ByteCount, counted, format_seconds};
use quorate_migration::{CheckReport, SpaceEstimate};
use quorate_sync::bucket_import::migration::{
    DirectoryKind, Leftovers, LossKind, MigratedBucket, MigrationState, MigrationStatus,
    UNREADABLE, UNRECORDED,
};

use crate::table::Table;
use crate::terminal::escape;

fn lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| escape(&line) + "\n").collect()
}

fn findings(plan: &MigrationPlan) -> String {
    lines(
        plan.not_kept
            .iter()
            .map(|it| format!("Cannot keep {it}"))
            .chain(plan.notes.iter().cloned()),
    )
}

fn leftovers(Leftovers { files, bytes, paths }: &Leftovers) -> Vec<String> {
    let summary = (*files > 0).then(|| {
        let files = counted(*files, "file");
        format!(
            "No version accounts for {files} ({}), which a takeover never removes:",
            ByteCount(*bytes)
        )
    });
    let more = (*files > paths.len() as u64).then(|| "  ...".to_owned());
    summary.into_iter().chain(paths.iter().map(|it| format!("  {it}"))).chain(more).collect()
}

/// Describes the files that the finish of a takeover removes.
pub(super) fn removal(status: &MigrationStatus) -> String {
    let mut table = Table::new(&["BUCKET", "KEYS", "SIZE", "MINIO'S FILES"]);
    let is_removed = |it: &MigratedBucket| it.state == MigrationState::Ready && !it.has_skipped;
    for it in &status.buckets {
        let fate = if is_removed(it) { "removed" } else { "kept" }.to_owned();
        table.row([
            it.name.clone(),
            it.done_keys.to_string(),
            ByteCount(it.done_bytes).to_string(),
            fate,
        ]);
    }
    let lost = status.not_kept.iter().map(|it| format!("Left out {it}"));
    let summary = format!(
        "The finish removes these files from {}, and MinIO's settings and identities unless a bucket \
         is kept. You then cannot return to MinIO.",
        status.source
    );
    format!(
        "{}\n{}",
        table.render(),
        lines(lost.chain(leftovers(&status.leftovers)).chain([summary]))
    )
}

fn contents(plan: &MigrationPlan) -> String {
    format!(
        "{} and {} users, groups, policies and service accounts",
        counted(plan.buckets.len() as u64, "bucket"),
        plan.identities
    )
}

fn space(
    SpaceEstimate { needed_bytes: needed, available_bytes, capacity_bytes }: SpaceEstimate,
) -> String {
    let verdict = match needed {
        _ if needed <= available_bytes => "Both copies fit.",
        _ if needed <= capacity_bytes => {
            "It needs --free-old-files, after which you cannot return to MinIO."
        }
        _ => "Even --free-old-files is not enough; migrate to other disks.",
    };
    format!(
        "A takeover needs about {}, and the drives can spare {}. {verdict}",
        ByteCount(needed),
        ByteCount(available_bytes)
    )
}

pub(super) fn check(report: &CheckReport) -> String {
    let CheckReport { plan, buckets, space: estimate, .. } = report;
    let mut table = Table::new(&["BUCKET", "KEYS", "VERSIONS", "SIZE", "UNREADABLE"]);
    let mut details = Vec::new();
    for it in buckets {
        let (name, unnamed) = (&it.name, it.unreadable - it.problems.len() as u64);
        table.row([
            name.clone(),
            it.keys.to_string(),
            it.versions.to_string(),
            ByteCount(it.bytes).to_string(),
            it.unreadable.to_string(),
        ]);
        details.extend(
            it.problems.iter().map(|it| format!("Cannot read {name}/{}: {}", it.key, it.reason)),
        );
        details
            .extend((unnamed > 0).then(|| {
                format!("Cannot read {} in {name}.", counted(unnamed, "further version"))
            }));
        details.extend(it.dropped.iter().map(|(kind, count)| {
            format!("Cannot keep {kind} for {} in {name}.", counted(*count, "version"))
        }));
        details.extend(leftovers(&it.leftovers));
    }
    details.extend(leftovers(&report.leftovers));
    let summary =
        [format!("The source has {}.", contents(plan))].into_iter().chain(estimate.map(space));
    format!("{}\n{}{}{}", table.render(), lines(details), findings(plan), lines(summary))
}

pub(super) fn start(plan: &MigrationPlan, accepted: &[LossKind]) -> String {
    findings(plan)
        + &match plan.started {
            true => format!(
                "Added {}.\nNext: point all clients here now, and run: quorate migrate status --wait\n",
                contents(plan)
            ),
            false => format!(
                "Nothing was started.\nNext: correct this at the source, or accept it with --skip-unsupported={}\n",
                LossKind::names(&[accepted, &plan.unaccepted].concat())
            ),
        }
}

pub(super) fn summary(status: &MigrationStatus) -> String {
    let mut text = format!("The migration from {} is {}", status.source, status.state.name());
    let is_counted = status.buckets.iter().all(|it| it.total_keys.is_some());
    let is_comparing = status.state == MigrationState::Comparing && status.remaining_bytes > 0;
    if is_counted && (status.state == MigrationState::Copying || is_comparing) {
        text += &format!(": {} remain", ByteCount(status.remaining_bytes));
        text.extend(
            status
                .remaining_seconds
                .map(|it| format!(", which will take about {}", format_seconds(it))),
        );
    }
    text + "."
}

fn row(bucket: &MigratedBucket) -> [String; 6] {
    let counting = || "counting".to_owned();
    [
        bucket.name.clone(),
        bucket.state.name(),
        bucket.total_keys.map_or_else(counting, |total| format!("{} of {total}", bucket.done_keys)),
        bucket.total_bytes.map_or_else(counting, |total| {
            format!("{} of {}", ByteCount(bucket.done_bytes), ByteCount(total))
        }),
        bucket.verified_versions.to_string(),
        bucket.failed_keys.to_string(),
    ]
}

/// Describes what the acceptance of these `kinds` of losses does to a blocked migration.
pub(super) fn acceptance(status: &MigrationStatus, kinds: &[LossKind]) -> String {
    let (mut lines, mut buckets) = (status.changed.clone(), &status.buckets[..]);
    let mut heading = format!("Giving up the {} among these differences:", LossKind::names(kinds));
    if status.accepts_settings_first(kinds) {
        (heading, buckets) = ("Accepting that MinIO has changed:".to_owned(), &[]);
    }
    for MigratedBucket { name, problems, failed_keys, error, .. } in buckets {
        lines.extend(error.iter().map(|error| format!("{name}: {error}")));
        lines.extend(problems.iter().map(|it| format!("{name}/{}: {}", it.key, it.reason)));
        let more = failed_keys.saturating_sub(problems.len() as u64);
        lines.extend((more > 0).then(|| format!("{name}: {}", counted(more, "further key"))));
    }
    lines.iter().fold(heading + "\n", |text, it| text + "  " + &escape(it) + "\n")
}

/// Returns the consequences of the migration's state, and the next step.
fn advice(status: &MigrationStatus) -> Vec<String> {
    let is_taken_over = status.kind.is_some_and(DirectoryKind::is_taken_over);
    let texts: &[&str] = match (status.state, status.kind) {
        (MigrationState::Finished, _) if !status.incomplete_buckets.is_empty() => {
            return vec![format!(
                "The source keeps the data of these buckets, because some of it was given up: {}",
                status.incomplete_buckets.join(", ")
            )];
        }
        (MigrationState::Finished, _) if is_taken_over => &[
            "The files of MinIO's objects are removed. The server no longer needs --take-over.",
            "Keep MINIO_KMS_SECRET_KEY, if it is set. Unless you gave the cluster another secret, nothing can be decrypted without it.",
        ],
        (MigrationState::Finished, _) if !status.not_kept.is_empty() => {
            &["Keep the source while you need what was left out."]
        }
        (MigrationState::Finished, _) => &["The source is no longer needed."],
        (MigrationState::Preparing, _) if !is_taken_over => {
            &["Next: if no command is starting it, run: quorate migrate start"]
        }
        (MigrationState::Blocked, _) if status.changed == [UNRECORDED] => &[
            "Version 0.4.0 began this migration, and neither recorded nor checked the source's settings.",
            "Next: repeat here any changes that were made there, and run: quorate migrate compare --skip-failed=changes",
        ],
        (MigrationState::Blocked, _) if status.changed == [UNREADABLE] => &[
            "The log has the cause. Quorate may still give access that another server has withdrawn on these drives.",
            "Next: remove the cause and restart, or keep Quorate's present access with: quorate migrate compare --skip-failed=changes",
        ],
        (MigrationState::Blocked, Some(kind)) if !status.changed.is_empty() && is_taken_over => &[
            "The S3 port is closed, because Quorate may still give access that MinIO has withdrawn.",
            "Next: run 'quorate migrate compare --skip-failed=changes'. It gives these buckets and identities MinIO's state, even if you changed or deleted them here, and disables those that MinIO lacks. It gives up no object.",
            match kind {
                DirectoryKind::Freed => {
                    "Never delete .quorate, which has the only copy of the freed objects."
                }
                _ => {
                    "Or, to start over and lose all writes to Quorate, delete .quorate on every drive."
                }
            },
        ],
        (MigrationState::Blocked, _) if !status.changed.is_empty() => &[
            "Next: repeat these changes here, and run: quorate migrate compare --skip-failed=changes",
        ],
        (MigrationState::Blocked, _) if status.buckets.iter().any(|it| it.error.is_some()) => {
            &["The migration continues by itself once the cause is removed."]
        }
        (MigrationState::Blocked, _) if status.buckets.iter().any(|it| it.failed_keys > 0) => &[
            "Next: remove the causes, and run: quorate migrate compare",
            "To accept the losses instead, add --skip-failed=KINDS, with attributes, versions or changes.",
        ],
        (MigrationState::Ready, Some(DirectoryKind::TakenOver)) => &[
            "MinIO's files are unchanged. 'quorate migrate changes' lists what a return to MinIO would lose.",
            "Next: to remove MinIO's files, run: quorate migrate finish",
        ],
        (MigrationState::Ready, _) => &["Next: quorate migrate finish"],
        _ => &[],
    };
    let adoption = "Identities that were created here since the start, and that MinIO has too, count as its copies.";
    let adopts = is_taken_over && status.changed.iter().any(|it| it == UNRECORDED);
    adopts.then_some(&adoption).into_iter().chain(texts).map(|text| (*text).to_owned()).collect()
}

pub(super) fn status(status: &MigrationStatus) -> String {
    let mut table =
        Table::new(&["BUCKET", "STATE", "KEYS", "SIZE", "VERIFIED VERSIONS", "FAILED KEYS"]);
    let mut details: Vec<String> =
        status.not_kept.iter().map(|it| format!("Left out {it}")).collect();
    for bucket in &status.buckets {
        let name = &bucket.name;
        table.row(row(bucket));
        details.extend(bucket.error.iter().map(|error| format!("{name}: {error}")));
        details
            .extend(bucket.problems.iter().map(|it| format!("{name}/{}: {}", it.key, it.reason)));
    }
    let superseded = status.buckets.iter().map(|it| it.superseded_versions).sum::<u64>();
    details.extend((superseded > 0).then(|| {
        format!(
            "Clients or lifecycle rules had already deleted or replaced {}.",
            counted(superseded, "version")
        )
    }));
    details.extend(
        status.changed.iter().map(|it| format!("The source has changed {it} since the start.")),
    );
    details.extend(leftovers(&status.leftovers));
    details.extend(status.error.iter().map(|error| format!("The migration cannot end: {error}")));
    details.push(summary(status));
    format!("{}\n{}", table.render(), lines(details.into_iter().chain(advice(status))))
}
