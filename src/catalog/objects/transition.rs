//! Transition of an object to another storage class. The data is rewritten with the replication or
//! erasure code of the new class, and on its medium. The record is then updated to reference the new
//! data. The ETag, dates, versions, locks and tags do not change.
//!
//! Data is copied in its stored form, so encrypted objects need no key. Extents move in batches,
//! each with its own record update, so finished work is not repeated however large the object is.
//!
//! # Failure cases
//! - *The object is overwritten or deleted concurrently.* The update requires the record to
//!   reference exactly the body that was read. Otherwise the new extents are collected as orphans,
//!   like those of a failed PUT.
//! - *This node crashes during a batch.* The new extents are collected as orphans, and the next
//!   scan continues after the last committed batch.
//! - *A client is reading the object.* The old extents are retained for the read grace period, as
//!   after an overwrite.
//! - *A replica has not yet stored its share (a full copy or one fragment) of a new extent.* The
//!   record references the old extent until all replicas have their shares.
//! - *Too many nodes are down to write the erasure code.* The object stays in its class until the
//!   next scan.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;

use crate::error::CatalogError;
use crate::object_record::RecordUpdate;
use crate::rows::{BodyLocation, ObjectRow, StoredObject, VersionId};
use crate::service::Catalog;
use crate::versions::{ListedVersion, UpdateObjectFn};
use quorate_base::causality::HybridTime;
use quorate_base::env::{Backlog, UnixMillis, deadline_in, probe};
use quorate_base::types::{Code, ExponentialBackoff, Key, Medium};
use quorate_blob::{BlobWriteParams, CHUNK_BYTES, ExtentRef, Share};
use quorate_cluster::tables::{Outcome, ReadDetail};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageClass;

/// How long extents are copied before the record is updated. Replicas reject writes that started
/// too long ago.
const BATCH_TIME_MAX: Duration = Duration::from_secs(60);

/// The timeout and the polling intervals for waiting until every node of a new extent has stored its
/// share, which is a full replica or one fragment. The last share normally takes one more fsync.
const SHARE_TIMEOUT: Duration = Duration::from_secs(30);
const SHARE_POLLS: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(5), Duration::from_millis(250));

/// The object version whose body is replaced.
#[derive(Clone, Copy)]
pub struct VersionTarget<'a> {
    /// The bucket.
    pub bucket: &'a BucketRecord,
    /// The object's key.
    pub key: &'a Key,
    /// The version, or `None` for the current one.
    pub version: Option<VersionId>,
}

/// Returns the erasure code of the copy of one of a body's `count` extents, in a class that uses
/// `code`. A body that is shorter than one stripe does not become erasure-coded.
fn code_of_copy(extent: &ExtentRef, count: usize, code: Option<Code>) -> Option<Code> {
    let is_long = |code: Code| extent.length.div_ceil(CHUNK_BYTES as u64) >= code.data() as u64;
    code.filter(|code| count > 1 || is_long(*code) || extent.code == Some(*code))
}

/// Returns whether one of a body's `count` extents lacks the code or the medium of `params`.
fn needs_rewrite(extent: &ExtentRef, count: usize, params: &BlobWriteParams) -> bool {
    let can_have_code = code_of_copy(extent, count, params.code) == params.code;
    Medium::of(extent.id) != params.medium || (can_have_code && extent.code != params.code)
}

fn unavailable_error(reason: &str) -> CatalogError {
    let reason = format!("the object cannot be stored in the form of its class yet: {reason}");
    CatalogError::Unavailable { outcome: Outcome::None, reason }
}

impl Catalog {
    /// Moves a version to another storage class, provided that it has not changed since it was
    /// listed.
    ///
    /// # Errors
    /// - [`CatalogError::ConditionFailed`] if the version was overwritten.
    /// - [`CatalogError::Class`] if the cluster has too few nodes for the class.
    /// - An unavailability error if the data cannot currently be read or written in the new form.
    /// - The errors of [`Catalog::head_object`].
    #[boxed]
    pub async fn move_to_class(
        &self,
        bucket: &BucketRecord,
        listed: &ListedVersion,
        class: StorageClass,
    ) -> Result<(), CatalogError> {
        let key = &listed.head.key;
        let version = bucket.is_versioned().then_some(listed.id);
        let target = VersionTarget { bucket, key, version };
        loop {
            let found = self.find_version(bucket, key, target.version, ReadDetail::Record).await?;
            if found.object.class == class {
                return Ok(());
            }
            // The lifecycle rule was evaluated against the listed version.
            let record = found.to_record(key);
            if (record.modified, &record.etag) != (listed.head.modified, &listed.head.etag) {
                return Err(CatalogError::ConditionFailed);
            }
            // Take the start time before storing any data, because replicas use it to reject
            // records whose data may have been garbage collected.
            let started_at = self.coordinator.context().start_time();
            let mut params = self.extent_write_params_for_class(class, bucket, key, started_at)?;
            if found.object.has_small_body(self.limits.attached_max) {
                // Only the packer erasure-codes small bodies, so they change only their medium here.
                params.code = None;
            }
            let mut extents = match &found.object.body {
                // The packer and the re-encoder move these bodies after the class has changed.
                BodyLocation::Attached(_) | BodyLocation::Packed(_) => Vec::new(),
                body => self.extents_of(bucket, body).await?,
            };
            let moved = self.rewrite_batch(&params, &mut extents).await?;
            let is_last = !extents.iter().any(|it| needs_rewrite(it, extents.len(), &params));
            let body = match moved {
                true => self.body_location(params, extents).await?,
                false => found.object.body.clone(),
            };
            probe::crash_point("data stored in a new class, record not updated");
            let before = found.object.body;
            let change = move |object: &StoredObject| {
                if object.body != before {
                    return Err(CatalogError::ConditionFailed);
                }
                let class = if is_last { class } else { object.class };
                Ok(StoredObject { body: body.clone(), class, ..object.clone() })
            };
            self.update_body_reference(target, Arc::new(change), started_at).await?;
            if is_last {
                probe::sometimes("an object moves to another storage class");
                return Ok(());
            }
        }
    }

    /// Rewrites the extents that differ from `params` until the batch time is up. Returns whether
    /// any extent was rewritten.
    async fn rewrite_batch(
        &self,
        params: &BlobWriteParams,
        extents: &mut [ExtentRef],
    ) -> Result<bool, CatalogError> {
        let clock = Arc::clone(&self.coordinator.context().clock);
        let deadline = deadline_in(&*clock, BATCH_TIME_MAX);
        let (count, mut moved) = (extents.len(), false);
        for extent in extents {
            if !needs_rewrite(extent, count, params) {
                continue;
            }
            if moved {
                if clock.monotonic() >= deadline {
                    break;
                }
                clock.sleep(self.pacer().pause_for(Backlog::Lifecycle)).await;
            }
            let code = code_of_copy(extent, count, params.code);
            let copy =
                self.copy_extent(BlobWriteParams { code, ..params.clone() }, *extent).await?;
            if copy.code != code {
                self.blobs.discard(vec![copy], params);
                return Err(unavailable_error("too many of the required nodes are down"));
            }
            *extent = copy;
            moved = true;
        }
        Ok(moved)
    }

    /// Copies one extent, and waits until every node that stores the new extent has its share. The
    /// copy is replicated if the code in `params` cannot currently be written.
    #[boxed]
    pub async fn copy_extent(
        &self,
        params: BlobWriteParams,
        extent: ExtentRef,
    ) -> Result<ExtentRef, CatalogError> {
        let params = self.with_registered_code(params).await;
        let n = params.n;
        let mut writer = self.blobs.writer(params.clone()).coding_short_extents();
        let mut old = self.blobs.reader().read(&[extent], n, 0..extent.length);
        while let Some(piece) = old.next().await {
            writer.push(piece?).await?;
        }
        let new = match writer.finish().await?[..] {
            [new] if new.length == extent.length => new,
            _ => {
                return Err(unavailable_error(
                    "the copy was split into extents of different sizes",
                ));
            }
        };
        let stored = self.await_all_shares(new, n).await;
        if stored.is_err() {
            self.blobs.discard(vec![new], &params);
        }
        stored.map(|()| new)
    }

    /// Waits until every node of `extent` has its share, except nodes that the operator has
    /// declared lost.
    #[boxed]
    pub async fn await_all_shares(&self, extent: ExtentRef, n: usize) -> Result<(), CatalogError> {
        let clock = &self.coordinator.context().clock;
        let deadline = deadline_in(&**clock, SHARE_TIMEOUT);
        let routing = Bytes::copy_from_slice(extent.id.as_bytes());
        let mut polls = 0;
        loop {
            let shares = self.blobs.prober().shares(extent, &routing, n).await?;
            let layout = self.coordinator.layout()?;
            let is_stored = |share: &Share| matches!(share, Share::Copy | Share::Fragment(_));
            let lost = &layout.rebalance().lost;
            if shares.iter().all(|(node, share)| is_stored(share) || lost.contains(node)) {
                return Ok(());
            }
            if clock.monotonic() >= deadline {
                return Err(unavailable_error("a replica has not yet stored its share"));
            }
            clock.sleep(SHARE_POLLS.delay(polls)).await;
            polls += 1;
        }
    }

    /// Updates the body that a version references. Apart from the storage class, nothing that
    /// clients can see changes.
    #[boxed]
    pub async fn update_body_reference(
        &self,
        VersionTarget { bucket, key, version }: VersionTarget<'_>,
        change: Arc<UpdateObjectFn>,
        started_at: HybridTime,
    ) -> Result<(), CatalogError> {
        if bucket.is_versioned() {
            return self.change_version(bucket, key, version, change, started_at).await.map(drop);
        }
        let update = move |current: Option<&ObjectRow>, inline: &Bytes| {
            let row = current.ok_or(CatalogError::NoSuchKey)?;
            let mut object = change(row.object.as_ref().ok_or(CatalogError::NoSuchKey)?)?;
            object.settings.written.get_or_insert(UnixMillis(row.written().millis()));
            object.data_write = Some(row.original_write());
            Ok(RecordUpdate::of_metadata(object, inline))
        };
        self.update_in_place(bucket, key, Arc::new(update), started_at).await.map(drop)
    }
}
