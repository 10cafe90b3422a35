//! Health findings about the backup of the cluster.

use quorate_base::env::UnixMillis;
use quorate_base::types::counted;
use quorate_sync::backup::BackupStatus;
use quorate_sync::restore::RestoreState;

use crate::admin_api::Finding;

use super::codes::HealthCode;

/// The time without a successful test that causes a warning, in days. It allows a monthly test.
const UNTESTED_DAYS: u64 = 35;
const DAY_MILLIS: u64 = 86_400_000;
const TEST: &str = "quorate backup test --backup FILE --passphrase-file FILE";

fn age_of_pass(status: &BackupStatus, now: UnixMillis) -> String {
    let Some(time) = status.last_pass_unix_ms else { return "has never passed a test".to_owned() };
    let age = match now.0.saturating_sub(time) / 60_000 {
        minutes @ ..120 => counted(minutes, "minute"),
        minutes @ ..2_880 => counted(minutes / 60, "hour"),
        minutes => counted(minutes / 1_440, "day"),
    };
    format!("last passed a test {age} ago")
}

pub(in crate::backend) fn findings(status: &BackupStatus, now: UnixMillis) -> Vec<Finding> {
    let mut findings = Vec::new();
    let settings = status.settings_problem.iter().map(|it| format!("the settings: {it}"));
    let buckets = status
        .buckets
        .iter()
        .filter(|it| it.problem != status.settings_problem)
        .filter_map(|it| Some(format!("bucket {}: {}", it.bucket, it.problem.as_ref()?)));
    let restores = status.restores.iter().filter_map(|it| {
        let interrupted =
            (it.state == RestoreState::Preparing).then_some("its command has not started it");
        Some(format!(
            "the restore of bucket {}: {}",
            it.bucket,
            it.problem.as_deref().or(interrupted)?
        ))
    });
    let gaps: Vec<String> = settings.chain(buckets).chain(restores).collect();
    if let Some(first) = gaps.first() {
        let summary = format!(
            "the backup has {}, starting with {first}",
            counted(gaps.len() as u64, "problem")
        );
        findings.push(HealthCode::BackupIncomplete.finding(summary, "quorate backup status"));
    }
    let proven = status.last_pass_unix_ms.unwrap_or(status.created_unix_ms);
    let age = age_of_pass(status, now);
    if let Some(failure) = status.last_test.as_ref().and_then(|it| it.failure.as_ref()) {
        let summary = format!("the backup failed its last test, and {age}: {failure}");
        findings.push(HealthCode::BackupTestFailed.finding(summary, TEST));
    } else if status.destination.is_some()
        && now.0.saturating_sub(proven) > UNTESTED_DAYS * DAY_MILLIS
    {
        findings.push(HealthCode::BackupUntested.finding(format!("the backup {age}"), TEST));
    }
    findings
}

/// Returns the notice with the age of the last successful test, if the cluster has a backup.
pub(in crate::backend) fn notice(status: &BackupStatus, now: UnixMillis) -> Option<Finding> {
    let mut summary =
        format!("the backup at {} {}", status.destination.as_ref()?, age_of_pass(status, now));
    summary.extend(
        status.erasable.iter().map(|it| format!("; this cluster's key can erase it, because {it}")),
    );
    Some(HealthCode::BackupTestAge.finding(summary, "quorate backup status"))
}

#[cfg(test)]
mod tests {
    use super::{BackupStatus, DAY_MILLIS, UnixMillis, findings, notice};

    #[test]
    fn a_backup_needs_a_recent_test() {
        let (destination, day) = (Some("https://b".to_owned()), |it| UnixMillis(it * DAY_MILLIS));
        let new = BackupStatus { destination, ..BackupStatus::default() };
        let tested = BackupStatus { last_pass_unix_ms: Some(day(10).0), ..new.clone() };
        let codes = |status, now| {
            findings(status, day(now)).into_iter().map(|it| it.code).collect::<Vec<_>>()
        };

        assert!(codes(&new, 35).is_empty() && codes(&tested, 45).is_empty());
        assert_eq!([codes(&new, 36), codes(&tested, 46)], [["BACKUP_UNTESTED"]; 2]);
        assert!(notice(&tested, day(13)).unwrap().summary.ends_with("3 days ago"));
        assert!(findings(&BackupStatus::default(), day(99)).is_empty());
    }
}
