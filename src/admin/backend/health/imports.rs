//! Health findings about the imports of buckets.

use quorate_base::types::counted;
use quorate_sync::bucket_import::migration::Stage;

use crate::admin_api::{Finding, HealthLevel};
use crate::backend::LocalNode;

use super::codes::HealthCode;

impl dyn LocalNode {
    /// Returns a finding for each import that cannot finish.
    pub(crate) fn import_findings(&self) -> Vec<Finding> {
        let importer = self.importer().filter(|_| self.registry.has_subscriptions());
        let statuses = importer.map(|importer| importer.statuses()).unwrap_or_default();
        let findings = statuses.iter().filter_map(|status| {
            let (bucket, target, obstacle) = (&status.bucket, &status.target, status.obstacle()?);
            Some(match target == quorate_catalog::MIGRATION_TARGET {
                true => HealthCode::ImportStalled.finding(
                    format!("the migration of bucket {bucket} cannot finish: {obstacle}"),
                    "quorate migrate status".to_owned(),
                ),
                false => HealthCode::ImportStalled.finding(
                    format!(
                        "the import of bucket {bucket} from {target} cannot finish: {obstacle}"
                    ),
                    format!("quorate bucket import status {bucket}"),
                ),
            })
        });
        findings.chain(self.migration_finding()).chain(self.uncopied_finding()).collect()
    }

    /// Returns a finding if a migration as a whole is held up, which keeps clients out of a takeover.
    fn migration_finding(&self) -> Option<Finding> {
        let migration = self.importer()?.migration().ok()??;
        let is_closed = self.awaits_take_over();
        let cause = match (migration.stage, migration.changed.first()) {
            (Stage::Preparing, _) if is_closed => "it has not created all buckets".to_owned(),
            (Stage::Running, Some(first)) => format!("the source has changed {first}"),
            _ => return None,
        };
        let (level, effect) = match is_closed {
            true => (HealthLevel::Critical, "the takeover serves no clients"),
            false => (HealthLevel::Warn, "the migration cannot finish"),
        };
        let summary = format!("{effect}, because {cause}");
        Some(HealthCode::ImportStalled.conditional_finding(
            level,
            summary,
            "quorate migrate status",
        ))
    }

    /// Returns a finding if the objects that a takeover has not copied yet have lost drives.
    fn uncopied_finding(&self) -> Option<Finding> {
        let importer = self.importer()?;
        let losses = importer.migration().ok()??.drive_losses;
        if losses == <_>::default() {
            return None;
        }
        let buckets = self.registry.subscribed_buckets();
        let margins =
            buckets.iter().filter_map(|it| Some((importer.uncopied_margin(it, 0)?, &it.name)));
        let (margin, bucket) = margins.min()?;
        let (code, state) = match margin {
            ..0 => (HealthCode::ObjectsUnreadable, "may be unreadable".to_owned()),
            _ => (
                HealthCode::ObjectsDegraded,
                format!("survive the loss of {}", counted(margin.unsigned_abs(), "more disk")),
            ),
        };
        Some(code.finding(
            format!(
                "some drives lack MinIO's files, so the uncopied objects of bucket {bucket} {state}"
            ),
            "mount the drives, or copy without a bandwidth limit: quorate migrate start".to_owned(),
        ))
    }
}
