//! The first step of a completion, which reads the upload, its parts and the key's current write in
//! one round trip, and then records the intent.
//!
//! The order of the three reads does not matter, because all of them precede the write of the intent.
//! That write, or the read after it, reveals every request that closed the upload earlier.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, ready, select, try_join};

use crate::error::CatalogError;
use crate::model::records::UploadSummary;
use crate::model::row_keys::upload_row;
use crate::rows::{StoredObject, UploadKind, UploadState};
use quorate_base::causality::HybridTime;
use quorate_base::env::{Monotonic, probe};
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{ServiceLevel, VersionOrder};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::assembly::CompletionRequest;
use super::handle::Uploads;
use super::lookup::ScannedParts;
use super::transition::ObservedUpload;

/// The maximum number of attempts to assemble the parts. An attempt is repeated if it took so long
/// that the parts' extents could have been garbage collected.
const ASSEMBLY_ATTEMPTS_MAX: usize = 3;

/// The stored state from which an intent is built.
pub(super) struct IntentInputs {
    parts: ScannedParts,
    base: Option<VersionOrder>,
    read_at: Monotonic,
    /// The start time, taken before a manifest is stored.
    started_at: HybridTime,
}

type PendingInputs = BoxFuture<'static, Result<IntentInputs, CatalogError>>;

/// A completion that has read its upload and written nothing, so that the caller can authorize it.
pub struct PreparedCompletion {
    /// The upload as it was created.
    pub summary: UploadSummary,
    /// The size that the client has declared for the object, in bytes.
    pub declared_size: Option<u64>,
    pub(super) state: UploadState,
    /// The number of conditional attempts that the upload has recorded.
    pub(super) attempt_count: usize,
    pub(super) served: ServiceLevel,
    /// The other reads, which may still be in progress.
    pub(super) inputs: PendingInputs,
}

impl<'a> Uploads<'a> {
    /// Starts the reads of a completion, and returns as soon as the upload is known.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchUpload`] if the upload does not exist or was aborted.
    #[boxed('a)]
    pub async fn prepare_completion(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<PreparedCompletion, CatalogError> {
        let read = Box::pin(self.read_upload(bucket, key, upload));
        let (read, inputs) = match select(read, self.read_inputs(bucket, key, upload)).await {
            Either::Left(both) => both,
            Either::Right((inputs, read)) => (read.await, ready(inputs).boxed()),
        };
        let (row, served) = read?;
        match row.kind {
            UploadKind::Upload { initiated, object, state } if state != UploadState::Aborted => {
                Ok(PreparedCompletion {
                    summary: UploadSummary { key: key.clone(), upload, initiated, object },
                    declared_size: None,
                    state,
                    attempt_count: row.conditional.len(),
                    served,
                    inputs,
                })
            }
            _ => Err(CatalogError::NoSuchUpload),
        }
    }

    /// Returns a future that reads the parts and the base once it is polled.
    pub(super) fn read_inputs(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> PendingInputs {
        let (catalog, bucket, key) = (self.catalog.clone(), bucket.clone(), key.clone());
        Box::pin(async move {
            let (uploads, context) = (catalog.uploads(), catalog.coordinator.context());
            let (read_at, started_at) = (context.clock.monotonic(), context.start_time());
            let parts = uploads.scan_all_parts(&bucket, &key, upload);
            let current = Box::pin(uploads.current_record_at_quorum(&bucket, &key));
            let (parts, current) = try_join(parts, current).await?;
            Ok(IntentInputs { parts, base: current.map(|it| it.order), read_at, started_at })
        })
    }

    /// Records the intended object in the upload's row.
    pub(super) async fn record_intent(
        &self,
        bucket: &BucketRecord,
        prepared: PreparedCompletion,
        request: &CompletionRequest,
    ) -> Result<ObservedUpload, CatalogError> {
        let PreparedCompletion { summary, declared_size, mut inputs, .. } = prepared;
        let (key, upload) = (&summary.key, summary.upload);
        // The minimum read grace period is several times this timeout, so the parts' extents still
        // exist if an attempt finishes within the timeout.
        let timeout = self.catalog.coordinator.timeouts().answer;
        for _ in 0..ASSEMBLY_ATTEMPTS_MAX {
            let IntentInputs { parts, base, read_at, started_at } = inputs.await?;
            let (object, extents) =
                self.assemble(bucket, &summary, parts, request, declared_size).await?;
            let params = self.catalog.extent_write_params(bucket, key, started_at);
            let body = self.catalog.body_location(params, extents).await?;
            if self.catalog.coordinator.context().clock.monotonic().since(read_at) > timeout {
                inputs = self.read_inputs(bucket, key, upload);
                continue;
            }
            let metadata = Box::new(StoredObject { body, ..object });
            let state = UploadState::Completing { metadata, base, aborted: false };
            let (row, initiated) = (upload_row(bucket, key, upload), summary.initiated);
            let kind = UploadKind::Upload { initiated, object: summary.object, state };
            let written = self.write_transition(bucket, &row, kind, started_at).await?;
            probe::crash_point("completion recorded, object not created");
            return Ok(written);
        }
        Err(CatalogError::SlowDown { reason: "assembling the parts timed out".to_owned() })
    }
}
