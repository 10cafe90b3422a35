//! Health findings about the imports of buckets.

use crate::admin_api::Finding;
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
        findings.collect()
    }
}
