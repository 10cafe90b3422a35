//! The backend of the compression setting of buckets.

use crate::admin_api::{ApiResult, CompressionReport, SetCompressionRequest};
use quorate_access::audit;
use quorate_registry::{BucketRecord, CompressionMode};

use super::control::AdminBackend;

impl AdminBackend {
    pub(super) async fn compression_report(&self, name: &str) -> ApiResult<CompressionReport> {
        let bucket = self.bucket_record(name)?;
        let counts = self.node.catalog.counts_of(&bucket).await;
        let mode = self.node.registry.compression_of(&bucket.name);
        Ok(CompressionReport {
            mode,
            inactive_because: self.compression_obstacle(&bucket, mode),
            logical_bytes: (counts.usage.objects - counts.values).bytes,
            saved_bytes: counts.saved.bytes,
            compressed_objects: counts.saved.objects,
            complete: counts.is_complete,
        })
    }

    pub(super) async fn change_compression(
        &self,
        name: &str,
        SetCompressionRequest { mode }: SetCompressionRequest,
    ) -> ApiResult<CompressionReport> {
        audit::object(name, "");
        let bucket = self.bucket_record(name)?;
        let changed = self.node.registry.set_compression(&bucket.name, mode).await;
        changed.map_err(|error| self.registry_error(error))?;
        self.compression_report(name).await
    }

    fn compression_obstacle(&self, bucket: &BucketRecord, mode: CompressionMode) -> Option<String> {
        let encrypts = bucket.settings.encryption.is_some() || self.node.registry.encrypts_all();
        let reason = "all new objects are encrypted, and only the mode 'all' compresses those";
        (mode == CompressionMode::On && encrypts).then(|| reason.to_owned())
    }
}
