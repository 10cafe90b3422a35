//! The import of a large object through a staging upload.
//!
//! Replicas reject a write that began before the last tombstone purge, so one write cannot last
//! longer than `repair.purge_lag`. Each chunk is therefore a write of its own, which ends after a
//! time instead of a size. The record may start later than the copy, because an import retains all
//! deletions.
//!
//! # Failure cases
//! - *The copy fails.* It aborts its upload, and the next copy starts from the first byte.
//! - *The node crashes.* The end of the import aborts the upload.

use std::time::Duration;

use bytes::Bytes;

use crate::body::{BodyError, BodyMd5, BodySource, VerifiedBody};
use crate::error::CatalogError;
use crate::model::records::NewObject;
use crate::object_record::RecordUpdate;
use crate::objects::adopt_checksums;
use crate::origin::history::ImportPlace;
use crate::origin::{OriginObject, import_of};
use quorate_base::codec::object_checksum::Checksum;
use quorate_base::env::{Clock, Monotonic, deadline_in, log};
use quorate_base::types::{Key, UploadId};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageAmount;

use super::handle::Uploads;
use super::list::ListUploads;
use super::staging::CHUNKS_MAX;

/// The start of the upload IDs: the zero timestamp of every staging upload, and a tag.
const ID_PREFIX: &[u8] = b"\0\0\0\0\0\0impt";
/// The duration of the first chunk.
const CHUNK_TIME: Duration = Duration::from_secs(10);
/// The increase of the duration with each chunk. The last possible chunk takes 17 minutes, and ends
/// after 59 days.
const CHUNK_TIME_STEP: Duration = Duration::from_millis(100);
/// The number of uploads that are listed at once.
const PAGE_UPLOADS: usize = 1000;

/// Returns whether an upload holds the chunks of an imported object.
pub fn is_import_upload(upload: UploadId) -> bool {
    upload.as_bytes().starts_with(ID_PREFIX)
}

/// A body that regroups the parts of the origin's object into chunks. It ends after each chunk.
struct Chunks<'a> {
    origin: &'a mut dyn BodySource,
    clock: &'a dyn Clock,
    /// The end of the current chunk.
    deadline: Monotonic,
    /// Whether the current chunk has any data.
    has_data: bool,
    bytes_left: u64,
    /// The number of the origin's parts that have not been verified.
    parts_left: usize,
    /// The checksums that the latest verification has confirmed.
    checksums: Vec<Checksum>,
}

#[boxed]
impl BodySource for Chunks<'_> {
    fn length(&self) -> Option<u64> {
        None
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let is_due = self.clock.monotonic() >= self.deadline;
        if is_due && self.has_data && self.bytes_left > 0 {
            return Ok(None);
        }
        while self.parts_left > 0 {
            if let Some(piece) = self.origin.next().await? {
                self.has_data = true;
                self.bytes_left = self.bytes_left.saturating_sub(piece.len() as u64);
                return Ok(Some(piece));
            }
            self.checksums = self.origin.verify()?.checksums;
            self.parts_left -= 1;
        }
        Ok(None)
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        // The object keeps the origin's ETag, so a chunk needs no digest.
        Ok(VerifiedBody { md5: BodyMd5::Known([0; 16]), checksums: Vec::new() })
    }
}

impl<'a> Uploads<'a> {
    /// Works like [`Catalog::store_imported`](crate::Catalog::store_imported), without its time limit.
    ///
    /// # Errors
    /// Returns the errors of storing a part or a record.
    #[boxed('a)]
    pub async fn import_in_chunks(
        self,
        (bucket, key): (&BucketRecord, &Key),
        place: ImportPlace,
        object: OriginObject,
        body: &mut dyn BodySource,
    ) -> Result<bool, CatalogError> {
        // Each chunk reserves its own quota, but a copy that cannot fit should not start.
        drop(self.catalog.reserve_quota(bucket, StorageAmount::one(object.size)).await?);
        let encryption = Box::pin(self.catalog.import_encryption(bucket, key, &object)).await?;
        let staged =
            NewObject { class: Some(bucket.settings.class), encryption, ..NewObject::default() };
        let upload = self.open_staging((bucket, key), ID_PREFIX, staged).await?;
        let result = Box::pin(self.copy_chunks((bucket, key), (upload, place), object, body)).await;
        if let Err(error) = self.abort(bucket, key, upload).await {
            log::debug!(bucket = %bucket.name, %error, "failed to abort the upload of an import");
        }
        result
    }

    async fn copy_chunks(
        self,
        (bucket, key): (&BucketRecord, &Key),
        (upload, place): (UploadId, ImportPlace),
        object: OriginObject,
        origin: &mut dyn BodySource,
    ) -> Result<bool, CatalogError> {
        let (catalog, context) = (self.catalog, self.catalog.coordinator.context());
        let Some(import) = import_of(bucket) else { return Ok(false) };
        let mut chunks = Chunks {
            origin,
            clock: &*context.clock,
            deadline: context.clock.monotonic(),
            has_data: false,
            bytes_left: object.size,
            parts_left: object.parts.len().max(1),
            checksums: Vec::new(),
        };
        for number in 1..=CHUNKS_MAX {
            let current = catalog.registry.bucket_by_id(bucket.id);
            let running = current.filter(|it| it.settings.subscriptions.get(import.id).is_some());
            let Some(current) = running else { return Ok(false) };
            self.store_next_chunk((&*current, key), upload, number, &mut chunks).await?;
            if chunks.parts_left == 0 {
                break;
            }
        }
        let started_at = context.now();
        let parts = Box::pin(self.scan_parts(bucket, key, upload, 0, CHUNKS_MAX.into())).await?;
        if parts.iter().map(|part| part.summary.size).sum::<u64>() != object.size {
            let reason = "some chunks of the copy are missing".to_owned();
            return Err(BodyError::Broken { reason }.into());
        }
        let reservation = catalog.reserve_quota(bucket, StorageAmount::one(0)).await?;
        let staged = Box::pin(self.join_chunks((bucket, key), upload, &parts, started_at)).await?;
        let mut metadata = object.into_stored(staged.class);
        (metadata.body, metadata.encryption) = (staged.location, staged.encryption);
        metadata.compression = staged.compression;
        adopt_checksums(&mut metadata, chunks.checksums);
        let new = RecordUpdate { object: Some(metadata), ..RecordUpdate::default() };
        let is_stored =
            Box::pin(catalog.commit_imported((bucket, key), place, new, started_at)).await?;
        if is_stored {
            reservation.done();
        }
        Ok(is_stored)
    }

    async fn store_next_chunk(
        self,
        (bucket, key): (&BucketRecord, &Key),
        upload: UploadId,
        number: u16,
        chunks: &mut Chunks<'_>,
    ) -> Result<(), CatalogError> {
        let duration = CHUNK_TIME + CHUNK_TIME_STEP * u32::from(number);
        (chunks.deadline, chunks.has_data) = (deadline_in(chunks.clock, duration), false);
        loop {
            let stored = Box::pin(self.put_part(bucket, key, upload, number, &mut *chunks)).await;
            // A short overload must not discard the earlier chunks.
            let may_retry = !chunks.has_data && chunks.clock.monotonic() < chunks.deadline;
            if !(may_retry && matches!(stored, Err(CatalogError::SlowDown { .. }))) {
                return stored.map(drop);
            }
            self.catalog.back_off().await;
        }
    }

    /// Aborts the uploads that interrupted copies have left in a bucket.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn abort_import_uploads(self, bucket: &BucketRecord) -> Result<(), CatalogError> {
        let mut request = ListUploads { max: PAGE_UPLOADS, ..ListUploads::default() };
        loop {
            let mut page = self.list(bucket, &request).await?;
            page.uploads.retain(|it| is_import_upload(it.upload));
            for open in &page.uploads {
                self.abort(bucket, &open.key, open.upload).await?;
            }
            let Some(next) = page.next else { return Ok(()) };
            (request.after_key, request.after_upload) = next;
        }
    }
}
