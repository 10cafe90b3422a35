//! The startup of the importer, and the health findings about imports.

use quorate_admin::admin_api::Finding;
use quorate_sync::bucket_import::Importer;

use crate::admin::health::codes::HealthCode;
use crate::start::Node;

impl Node {
    /// Creates the importer and starts its scans. Call this before the listeners open.
    pub(crate) fn start_importer(&self) {
        let importer =
            self.importer.get_or_init(|| Importer::new(self.catalog.clone(), self.connector()));
        self.workers.start([importer.worker()]);
    }

    /// Returns a finding for each import that cannot finish.
    pub(crate) fn import_findings(&self) -> Vec<Finding> {
        let importer = self.importer.get().filter(|_| self.registry().has_subscriptions());
        let statuses = importer.map(|importer| importer.statuses()).unwrap_or_default();
        let findings = statuses.iter().filter_map(|status| {
            let (bucket, target, obstacle) = (&status.bucket, &status.target, status.obstacle()?);
            Some(HealthCode::ImportStalled.finding(
                format!("the import of bucket {bucket} from {target} cannot finish: {obstacle}"),
                format!("quorate bucket import status {bucket}"),
            ))
        });
        findings.collect()
    }
}
