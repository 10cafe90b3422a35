//! The rewrite of one body. It copies the extents that do not match their storage class, and then
//! updates the record to reference the copies.

use std::time::Duration;

use crate::blob::{BlobWriteParams, ExtentRef};
use crate::catalog::encoding_policy::{ExtentForm, Mismatch};
use crate::catalog::error::CatalogError;
use crate::catalog::objects::{VersionTarget, extent_write_params};
use crate::catalog::row_keys::object_row;
use crate::catalog::rows::{BodyLocation, ObjectRow, StoredObject, UploadKind, UploadRow};
use crate::catalog::service::Catalog;
use crate::causality::HybridTime;
use crate::env::{deadline_in, probe};
use crate::registry::settings::StorageAmount;
use crate::replication::{Level, Outcome, ReadDetail, Record, RowKey};
use crate::types::ByteCount;

use super::scan::{BodyRecord, ScannedBody, Shard};

/// How long extents are copied before the record is updated. It bounds the work that a crash
/// wastes.
const BATCH_MAX: Duration = Duration::from_secs(10);

/// The rewrites that the current cluster state permits.
#[derive(Clone, Copy, Debug)]
pub(super) struct RewritePermit {
    /// The least urgent mismatch that may be rewritten.
    pub(super) min_urgency: Mismatch,
    /// The maximum number of fragments for which enough nodes are up.
    pub(super) width: usize,
}

/// The result of one batch.
#[derive(Debug, Default)]
pub(super) struct RewriteResult {
    /// The bytes copied in the batch. The object count is one if the body is finished.
    pub(super) amount: StorageAmount,
    /// Whether the body has more extents that can be rewritten immediately.
    pub(super) has_more: bool,
}

impl Catalog {
    /// Rewrites one batch of the extents of `listed`. Skips a body that a client has replaced or
    /// deleted.
    pub(super) async fn rewrite_body(
        &self,
        shard: Shard<'_>,
        listed: &ScannedBody,
        permit: RewritePermit,
    ) -> Result<RewriteResult, CatalogError> {
        // Take the start time before storing any data, because replicas use it to reject records
        // whose extents may have been garbage collected.
        let started_at = self.coordinator.site().start_time();
        let body = self.reread(shard, listed).await?.filter(|body| {
            matches!(body.location, BodyLocation::Extents(_) | BodyLocation::Manifest(_))
                && !matches!(body.holder, BodyRecord::Completion)
        });
        let Some(body) = body else { return Ok(RewriteResult::default()) };
        // Do not use fallback nodes, because every replica must hold the copy before the original
        // is released.
        let params = BlobWriteParams {
            level: Level::Strict,
            ..extent_write_params(shard.bucket, &body.key, started_at)
        };
        let copied = Box::pin(self.copy_manifest(shard, (&body, &params), permit)).await?;
        let (rewritten, location) = match copied {
            Some(copied) => copied,
            None => {
                let mut extents = self.extents_of(shard.bucket, &body.location).await?;
                let rewritten =
                    self.copy_batch(shard, (&body, &params), &mut extents, permit).await?;
                if rewritten.amount.bytes == 0 {
                    return Ok(rewritten);
                }
                (rewritten, self.body_location(params, extents).await?)
            }
        };
        probe::crash_point("body re-encoded, record not changed");
        match self.replace_body(shard, &body, location, started_at).await {
            Ok(()) => {
                probe::sometimes("a body is re-encoded");
                Ok(rewritten)
            }
            Err(
                CatalogError::ConditionFailed
                | CatalogError::NoSuchKey
                | CatalogError::NoSuchVersion
                | CatalogError::DeleteMarker { .. },
            ) => Ok(RewriteResult::default()),
            Err(error) => Err(error),
        }
    }

    /// Replaces mismatching `extents` with copies until the batch time is up. It fails only if it
    /// copied nothing, so that one unreadable extent does not block the others.
    async fn copy_batch(
        &self,
        shard: Shard<'_>,
        (body, params): (&ScannedBody, &BlobWriteParams),
        extents: &mut [ExtentRef],
        permit: RewritePermit,
    ) -> Result<RewriteResult, CatalogError> {
        let clock = &*self.coordinator.site().clock;
        let deadline = deadline_in(clock, BATCH_MAX);
        let (count, mut copied, mut failure) = (extents.len(), 0, None);
        for extent in extents {
            let form = ExtentForm::in_body(extent, count);
            let mismatch = shard.policy.classify(body.class, form);
            let Some(mismatch) = mismatch.filter(|it| *it >= permit.min_urgency) else { continue };
            if copied > 0 && clock.monotonic() >= deadline {
                let amount = StorageAmount { bytes: copied, objects: 0 };
                return Ok(RewriteResult { amount, has_more: true });
            }
            let code = shard.policy.destination(body.class, form);
            let code = code.filter(|code| code.fragments() <= permit.width);
            match self
                .copy_paced(BlobWriteParams { code, ..params.clone() }, *extent, mismatch)
                .await
            {
                Ok(copy) => {
                    copied += copy.length;
                    *extent = copy;
                }
                Err(error) if self.is_unrecoverable(shard.bucket, *extent).await? => {
                    failure = Some(error);
                }
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        match failure {
            Some(error) if copied == 0 => Err(error),
            failure => {
                let objects = u64::from(failure.is_none() && copied > 0);
                Ok(RewriteResult {
                    amount: StorageAmount { bytes: copied, objects },
                    has_more: false,
                })
            }
        }
    }

    /// Copies one extent, then pauses to leave disk and network capacity for clients.
    pub(super) async fn copy_paced(
        &self,
        params: BlobWriteParams,
        extent: ExtentRef,
        mismatch: Mismatch,
    ) -> Result<ExtentRef, CatalogError> {
        let clock = &self.coordinator.site().clock;
        let started = clock.monotonic();
        let copy = self.copy_extent(params.clone(), extent).await?;
        // The writer may have fallen back to replication. A replicated copy is an improvement only
        // if the original extent is at risk.
        if copy.code != params.code && mismatch < Mismatch::ZoneUnsafe {
            self.blobs.discard(vec![copy], &params);
            let reason = "too few nodes accepted the fragments".to_owned();
            return Err(CatalogError::Unavailable { outcome: Outcome::None, reason });
        }
        let took = clock.monotonic().since(started);
        clock.sleep(self.blobs.fetcher().pause_after_copy(ByteCount(copy.length), took)).await;
        Ok(copy)
    }

    /// Updates the record of `body` to reference `location`. Returns
    /// [`CatalogError::ConditionFailed`] if the record references a different body.
    async fn replace_body(
        &self,
        shard: Shard<'_>,
        body: &ScannedBody,
        location: BodyLocation,
        started_at: HybridTime,
    ) -> Result<(), CatalogError> {
        let (bucket, key, before) = (shard.bucket, &body.key, body.location.clone());
        match &body.holder {
            BodyRecord::Completion => Err(CatalogError::ConditionFailed),
            BodyRecord::Part(row) => {
                self.revise_body(shard, row, body_of_part, (before, location), started_at).await
            }
            BodyRecord::Object(id) if bucket.level == Level::Strong => {
                let change = move |object: &StoredObject| match object.body == before {
                    true => Ok(StoredObject { body: location.clone(), ..object.clone() }),
                    false => Err(CatalogError::ConditionFailed),
                };
                let version = bucket.is_versioned().then_some(*id);
                self.update_body_reference(
                    VersionTarget { bucket, key, version },
                    change,
                    started_at,
                )
                .await
            }
            BodyRecord::Object(_) => {
                let row = object_row(bucket, key);
                self.revise_body(shard, &row, body_of_object, (before, location), started_at).await
            }
        }
    }

    /// Replaces the body `before` with `after` in a last-write-wins record.
    async fn revise_body<R: Record>(
        &self,
        shard: Shard<'_>,
        row: &RowKey,
        body_of: fn(&mut R) -> Option<&mut BodyLocation>,
        (before, after): (BodyLocation, BodyLocation),
        started_at: HybridTime,
    ) -> Result<(), CatalogError> {
        let read = self.read::<R>(row, shard.replication(), ReadDetail::Record).await?;
        let mut record = read.row.ok_or(CatalogError::ConditionFailed)?;
        let body = body_of(&mut record).filter(|body| **body == before);
        *body.ok_or(CatalogError::ConditionFailed)? = after;
        Ok(self.coordinator.revise(row, shard.replication().n, record, started_at).await?)
    }
}

fn body_of_object(row: &mut ObjectRow) -> Option<&mut BodyLocation> {
    row.object.as_mut().map(|object| &mut object.body)
}

const fn body_of_part(row: &mut UploadRow) -> Option<&mut BodyLocation> {
    match &mut row.kind {
        UploadKind::Part { body, .. } => Some(body),
        UploadKind::Upload { .. } | UploadKind::Tombstone => None,
    }
}
