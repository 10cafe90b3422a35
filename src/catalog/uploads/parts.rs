//! Creation of multipart uploads and storage of their parts.
//!
//! An upload moves from open to completing to completed, or from open to aborted. A merge never
//! moves the state backwards. A completion records its intent before it creates the object. Any
//! request can therefore finish an interrupted completion, and a retry gets the same response.
//!
//! # Failure cases
//! - *An abort races with a completion.* Either the completion creates no object, or the abort does
//!   not report success. See [`transition`](super::transition).
//! - *The completion is conditional.* The upload records that an attempt is in progress, and the
//!   abort waits until the attempt succeeds or fails. If neither happens, for example after a
//!   crash, the outcome is unknown.
//! - *The bucket uses a sloppy quorum.* An abort and a completion may miss each other's intent. An
//!   abort may be acknowledged on one side of a network partition while the object is created on
//!   the other. The object is retained, because a completion takes precedence over an abort.

use bytes::Bytes;

use crate::body::BodySource;
use crate::encryption::Encryption;
use crate::error::CatalogError;
use crate::model::locks::ObjectLock;
use crate::model::records::{
    LateKey, NewObject, ObjectRecord, ObjectSettings, PartSummary, UploadSummary,
};
use crate::model::row_keys::{part_row, upload_row};
use crate::object_record::PutReceipt;
use crate::objects::StoredBody;
use crate::rows::{BodyLocation, UploadKind, UploadRow, UploadState};
use crate::site_access::check_client_write;
use crate::usage::quota_ledger::QuotaReservation;
use quorate_base::causality::HybridTime;
use quorate_base::cipher::{Salt, WrappingKey};
use quorate_base::codec::decode_format;
use quorate_base::codec::object_checksum::{Checksum, split_by_compatibility};
use quorate_base::compression::Compression;
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{RowKey, ServiceLevel, VersionOrder};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageAmount;

use super::handle::Uploads;

/// A part as listed in a completion request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletedPart {
    /// The part number.
    pub number: u16,
    /// The ETag, without quotes.
    pub etag: String,
    /// The checksums that the client sent, if any.
    pub checksums: Vec<Checksum>,
}

/// The parameters of a part to store.
#[derive(Clone, Debug)]
pub struct NewPart {
    /// The part number.
    pub number: u16,
    /// The customer-provided key (SSE-C), if the upload was created with one.
    pub clients_key: Option<WrappingKey>,
}

impl From<u16> for NewPart {
    fn from(number: u16) -> Self {
        Self { number, clients_key: None }
    }
}

/// A stored part.
pub struct StoredPart {
    /// The attributes that clients see.
    pub summary: PartSummary,
    /// The location of the data.
    pub body: BodyLocation,
    /// The salt of the part's encryption.
    pub salt: Option<Salt>,
    pub(crate) late_generation: Option<u32>,
    pub(super) compression: Compression,
    /// The position among the writes of this part number.
    pub order: VersionOrder,
}

/// Returns the compressed lengths of an object that consists of `parts`.
pub(super) fn joined_compression(parts: &[StoredPart]) -> Compression {
    Compression::of_bodies(parts.iter().map(|part| (part.summary.size, &part.compression)))
}

/// A part whose data is stored but whose row is not yet written.
pub(super) struct UncommittedPart {
    body: StoredBody,
    /// The start time, taken before the first byte was stored.
    started_at: HybridTime,
}

impl<'a> Uploads<'a> {
    /// Creates a multipart upload.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if too few replicas respond, or
    /// [`CatalogError::Class`] if the cluster has too few nodes for the object's storage class.
    #[boxed('a)]
    pub async fn create(
        self,
        bucket: &BucketRecord,
        key: Key,
        object: NewObject,
    ) -> Result<(UploadId, ServiceLevel), CatalogError> {
        check_client_write(bucket)?;
        let context = self.catalog.coordinator.context();
        let initiated = context.clock.wall();
        // The ID starts with a timestamp in milliseconds, so that the uploads of a key sort by
        // creation time. The time errs early, because no version
        // completed from the upload may appear older than the ID.
        let mut id = context.entropy.next_id();
        id[..6].copy_from_slice(&context.time_of_day().0.to_be_bytes()[2..]);
        let upload = UploadId::from_bytes(id);
        let class = object.class.unwrap_or(bucket.settings.class);
        // Reject an unusable storage class before the client sends any part.
        self.catalog.code_of(class, bucket)?;
        let seed = || LateKey::Seed(Salt::new(context.entropy.next_id()));
        let late_key = object.encryption.is_none().then(seed);
        let object = NewObject { class: Some(class), late_key, ..object.into_stored() };
        let kind = UploadKind::Upload { initiated, object, state: UploadState::Open };
        let row = upload_row(bucket, &key, upload);
        let (_, served) = self.write_upload(bucket, &row, kind, context.now()).await?;
        Ok((upload, served))
    }

    /// Writes the row of an upload or a part. `started_at` is the start time of the request.
    pub(crate) async fn write_upload(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        kind: UploadKind,
        started_at: HybridTime,
    ) -> Result<(UploadRow, ServiceLevel), CatalogError> {
        let build = |bucket: &BucketRecord| UploadRow::new(bucket, kind.clone());
        let receipt =
            self.catalog.write_current(bucket, row, build, &Bytes::new(), started_at).await?;
        Ok((decode_format(&receipt.record)?, receipt.served))
    }

    /// Returns an open upload and the properties that it was created with.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchUpload`] if the upload is not open.
    pub async fn get(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<UploadSummary, CatalogError> {
        let (row, _) = self.read_upload(bucket, key, upload).await?;
        row.summary(key, upload).ok_or(CatalogError::NoSuchUpload)
    }

    /// Returns an upload as it was created. Unlike [`Self::get`], it also finds a completed upload,
    /// because a completion may be retried.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchUpload`] if the upload does not exist or was aborted.
    #[boxed('a)]
    pub async fn get_as_created(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<UploadSummary, CatalogError> {
        match self.read_upload(bucket, key, upload).await?.0.kind {
            UploadKind::Upload { initiated, object, state } if state != UploadState::Aborted => {
                Ok(UploadSummary { key: key.clone(), upload, initiated, object })
            }
            _ => Err(CatalogError::NoSuchUpload),
        }
    }

    /// Works like [`Self::get_as_created`], but also finds an aborted upload.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchUpload`] if the upload does not exist.
    #[boxed('a)]
    pub async fn get_in_any_state(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<UploadSummary, CatalogError> {
        match self.read_upload(bucket, key, upload).await?.0.kind {
            UploadKind::Upload { initiated, object, .. } => {
                Ok(UploadSummary { key: key.clone(), upload, initiated, object })
            }
            _ => Err(CatalogError::NoSuchUpload),
        }
    }

    /// Stores a part, replacing any part with the same number.
    ///
    /// # Errors
    /// - [`CatalogError::NoSuchUpload`] if the upload is not open.
    /// - [`CatalogError::Body`] if the body is rejected.
    /// - [`CatalogError::Encryption`] if the customer-provided key does not match the upload's key.
    /// - [`CatalogError::QuotaExceeded`] if the part would exceed a quota.
    pub async fn put_part(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        part: impl Into<NewPart> + Send,
        body: &mut dyn BodySource,
    ) -> Result<PutReceipt, CatalogError> {
        let open = self.get(bucket, key, upload).await?;
        self.add_part(bucket, open, part.into(), body).await
    }

    /// Checks the quotas and stores a part of an upload that the caller has just read.
    #[boxed]
    pub(super) async fn add_part(
        &self,
        bucket: &BucketRecord,
        mut open: UploadSummary,
        NewPart { number, clients_key }: NewPart,
        body: &mut dyn BodySource,
    ) -> Result<PutReceipt, CatalogError> {
        self.catalog
            .open_key(bucket, &open.key, &mut open.object.encryption, clients_key.as_ref())
            .await?;
        let declared_length = body.length();
        let amount = |bytes| StorageAmount { bytes, objects: 0 };
        let reservation =
            self.catalog.reserve_quota(bucket, amount(declared_length.unwrap_or(0))).await?;
        let stored = self.store_part(bucket, &open, body).await?;
        let size_reservation = match declared_length {
            Some(_) => None,
            None => Some(self.catalog.reserve_quota(bucket, amount(stored.body.size)).await?),
        };
        let receipt = self.commit_part(bucket, &open, number, stored).await?;
        size_reservation.into_iter().chain([reservation]).for_each(QuotaReservation::done);
        Ok(receipt)
    }

    /// Stores the data of a part. If the upload is encrypted, its key must already be unwrapped.
    pub(super) async fn store_part(
        &self,
        bucket: &BucketRecord,
        open: &UploadSummary,
        body: &mut dyn BodySource,
    ) -> Result<UncommittedPart, CatalogError> {
        let clock = &*self.catalog.coordinator.context().clock;
        let _body_permit = self.catalog.bodies.acquire(clock, None).await?;
        // Another node may timestamp the version, which must not appear older than its parts.
        self.catalog.coordinator.context().check_clock()?;
        let started_at = self.catalog.coordinator.context().start_time();
        // Parts of any size are stored as standalone extents, so that a completion only has to
        // reference them.
        let class = open.object.class.unwrap_or_default();
        let params =
            self.catalog.extent_write_params_for_class(class, bucket, &open.key, started_at)?;
        let encryption = open.object.encryption.clone();
        let body = self.catalog.stream_part(bucket, params, body, encryption).await?;
        Ok(UncommittedPart { body, started_at })
    }

    /// Commits stored data as the part with the given number by writing the part's row.
    pub(super) async fn commit_part(
        &self,
        bucket: &BucketRecord,
        open: &UploadSummary,
        part: u16,
        UncommittedPart { body: stored, started_at }: UncommittedPart,
    ) -> Result<PutReceipt, CatalogError> {
        let (key, upload) = (&open.key, open.upload);
        let (checksums, later_checksums) = split_by_compatibility(stored.checksums);
        let kind = UploadKind::Part {
            size: stored.size,
            etag: stored.etag,
            checksums,
            later_checksums,
            body: stored.body_location,
            salt: stored.encryption.as_deref().and_then(Encryption::salt),
            late_generation: open.object.late_generation(),
            compression: stored.compression,
        };
        let row = part_row(bucket, key, upload, part);
        let (record, served) = self.write_upload(bucket, &row, kind, started_at).await?;
        // Fail if the upload was closed in the meantime, because the part then belongs to no
        // upload.
        self.get(bucket, key, upload).await.map_err(CatalogError::after_durable_step)?;
        let summary = record.part(part).ok_or(CatalogError::NoSuchUpload)?;
        let metadata = ObjectRecord {
            key: key.clone(),
            version: None,
            size: summary.size,
            modified: summary.modified,
            etag: summary.etag,
            headers: Vec::new(),
            checksums: summary.checksums,
            parts: Vec::new(),
            lock: ObjectLock::default(),
            settings: ObjectSettings::default(),
            class: open.object.class.unwrap_or_default(),
            encryption: stored.encryption,
        };
        Ok(PutReceipt { head: metadata, served })
    }
}
