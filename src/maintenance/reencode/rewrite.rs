//! The rewrite of one body. It copies the extents that do not match their storage class, and then
//! updates the record to reference the copies.

use std::time::Duration;

use futures_util::StreamExt;

use crate::handles::Reencoding;
use crate::pack::PackMember;
use quorate_base::env::{deadline_in, probe};
use quorate_base::types::ByteCount;
use quorate_blob::{BlobWriteParams, ExtentRef};
use quorate_catalog::CatalogError;
use quorate_catalog::index::Mismatch;
use quorate_catalog::operations::BodySwap;
use quorate_catalog::stored::{BodyLocation, UploadKind, UploadRow};
use quorate_cluster::tables::{Level, Outcome};
use quorate_registry::settings::StorageAmount;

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
    /// The bytes copied in the batch. The object count is the number of finished bodies.
    pub(super) amount: StorageAmount,
    /// Whether the body has more extents that can be rewritten immediately.
    pub(super) has_more: bool,
}

impl Reencoding<'_> {
    /// Rewrites one batch of the extents of `listed`. Skips a body that a client has replaced or
    /// deleted.
    pub(super) async fn rewrite_body(
        self,
        shard: Shard<'_>,
        listed: &ScannedBody,
        permit: RewritePermit,
    ) -> Result<RewriteResult, CatalogError> {
        // Take the start time before storing any data, because replicas use it to reject records
        // whose extents may have been garbage collected.
        let started_at = self.catalog.coordinator().context().start_time();
        let body = self.reread(shard, listed).await?.filter(|body| {
            !matches!(body.location, BodyLocation::Inline { .. })
                && !matches!(body.holder, BodyRecord::Completion)
        });
        let Some(body) = body else { return Ok(RewriteResult::default()) };
        if let (&BodyLocation::Packed(packed), &BodyRecord::Object(version)) =
            (&body.location, &body.holder)
        {
            let member =
                PackMember { key: body.key, version, class: body.class, body: body.location };
            let amount = Box::pin(self.rewrite_pack(shard, (packed.pack, member), permit)).await?;
            return Ok(RewriteResult { amount, has_more: false });
        }
        // Do not use fallback nodes, because every replica must hold the copy before the original
        // is released.
        let params = BlobWriteParams {
            level: Level::Strict,
            medium: shard.policy.medium(body.class).unwrap_or_default(),
            ..self.catalog.extent_write_params(shard.bucket, &body.key, started_at)
        };
        let copied = match body.location {
            BodyLocation::Attached(extent) => Some(Box::pin(self.detach(extent, &params)).await?),
            _ => Box::pin(self.copy_manifest(shard, (&body, &params), permit)).await?,
        };
        let (rewritten, location) = match copied {
            Some(copied) => copied,
            None => {
                let mut extents = self.catalog.extents_of(shard.bucket, &body.location).await?;
                let rewritten =
                    self.copy_batch(shard, (&body, &params), &mut extents, permit).await?;
                if rewritten.amount.bytes == 0 {
                    return Ok(rewritten);
                }
                (rewritten, self.catalog.body_location(params, extents).await?)
            }
        };
        probe::crash_point("body re-encoded, record not changed");
        let (bucket, before) = (shard.bucket, body.location.clone());
        let swap = BodySwap { before, after: location, started_at, level: shard.level };
        let is_swapped = match &body.holder {
            BodyRecord::Completion => false,
            BodyRecord::Part(row) => {
                self.catalog.revise_body(bucket, row, body_of_part, swap).await?
            }
            BodyRecord::Object(id) => {
                self.catalog.swap_object_body(bucket, (&body.key, *id), swap).await?
            }
        };
        if !is_swapped {
            return Ok(RewriteResult::default());
        }
        probe::sometimes("a body is re-encoded");
        Ok(rewritten)
    }

    /// Copies an attached body into an extent that has replicas of its own.
    async fn detach(
        self,
        extent: ExtentRef,
        params: &BlobWriteParams,
    ) -> Result<(RewriteResult, BodyLocation), CatalogError> {
        let (routing, mut data) = (params.object.routing.clone(), Vec::new());
        let mut pieces = self.catalog.blobs().reader().read_attached(
            extent,
            routing,
            params.n,
            0..extent.length,
        );
        while let Some(piece) = pieces.next().await {
            data.extend_from_slice(&piece?);
        }
        let copy = self.catalog.blobs().put_small(params.clone(), data.into()).await?;
        self.catalog.await_all_shares(copy, params.n).await?;
        let amount = StorageAmount { bytes: copy.length, objects: 1 };
        Ok((RewriteResult { amount, has_more: false }, BodyLocation::Extents(vec![copy])))
    }

    /// Replaces mismatching `extents` with copies until the batch time is up. It fails only if it
    /// copied nothing, so that one unreadable extent does not block the others.
    async fn copy_batch(
        self,
        shard: Shard<'_>,
        (body, params): (&ScannedBody, &BlobWriteParams),
        extents: &mut [ExtentRef],
        permit: RewritePermit,
    ) -> Result<RewriteResult, CatalogError> {
        let clock = &*self.catalog.coordinator().context().clock;
        let deadline = deadline_in(clock, BATCH_MAX);
        let (count, mut copied, mut failure) = (extents.len(), 0, None);
        for extent in extents {
            let form = body.form_of(extent, count);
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
        self,
        params: BlobWriteParams,
        extent: ExtentRef,
        mismatch: Mismatch,
    ) -> Result<ExtentRef, CatalogError> {
        let clock = &self.catalog.coordinator().context().clock;
        let started = clock.monotonic();
        let copy = self.catalog.copy_extent(params.clone(), extent).await?;
        // The writer may have fallen back to replication. A replicated copy is an improvement only
        // if the original extent is at risk.
        if copy.code != params.code && mismatch < Mismatch::ZoneUnsafe {
            self.catalog.blobs().discard(vec![copy], &params);
            let reason = "too few nodes accepted the fragments".to_owned();
            return Err(CatalogError::Unavailable { outcome: Outcome::None, reason });
        }
        let took = clock.monotonic().since(started);
        clock
            .sleep(self.catalog.blobs().fetcher().pause_after_copy(ByteCount(copy.length), took))
            .await;
        Ok(copy)
    }
}

const fn body_of_part(row: &mut UploadRow) -> Option<&mut BodyLocation> {
    match &mut row.kind {
        UploadKind::Part { body, .. } => Some(body),
        UploadKind::Upload { .. } | UploadKind::Tombstone => None,
    }
}
