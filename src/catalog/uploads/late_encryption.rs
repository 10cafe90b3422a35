//! Late encryption of multipart uploads. An upload that was created without encryption switches to
//! SSE-S3 when a client sends a part after encryption became the default, or copies one from an
//! encrypted object. CreateMultipartUpload does not identify the source of such a copy.
//!
//! # Invariants
//! 1. Data from an encrypted object is never stored as a plaintext part.
//! 2. All parts of a completed object are encrypted under one object key, or none is encrypted.
//!
//! # Failure cases
//! - *Several gateways encrypt the upload concurrently.* Each derives the object key from the
//!   upload's seed and the cluster's default key, so all of them write the same key. The write
//!   removes the seed.
//! - *The default key is rotated between two such writes.* The derived keys differ, and one write
//!   wins. Each part records the generation of its key, and a completion rejects a part that uses
//!   the losing key.
//! - *The upload also has plaintext parts.* The completion encrypts them first. Each part is
//!   committed separately, so a retry continues where an interrupted completion stopped.
//! - *A completion reads the upload as unencrypted but finds an encrypted part.* It encrypts the
//!   upload again and asks the client to retry.

use bytes::Bytes;
use futures_util::StreamExt as _;

use crate::body::{BodyError, BodyMd5, BodySource, VerifiedBody};
use crate::error::CatalogError;
use crate::model::records::{LateKey, NewObject, PartSummary, UploadSummary};
use crate::model::row_keys::upload_row;
use crate::object_record::PutReceipt;
use crate::objects::ByteStream;
use crate::rows::{UploadKind, UploadState};
use quorate_base::cipher::Salt;
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::Outcome;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::handle::Uploads;
use super::parts::{CompletedPart, NewPart, StoredPart};

fn retry_error(upload: UploadId) -> CatalogError {
    let reason = format!(
        "upload {upload} is being encrypted because one of its parts needs encryption; retry the request"
    );
    CatalogError::Unavailable { outcome: Outcome::None, reason }
}

impl<'a> Uploads<'a> {
    /// Stores a client's part, which is encrypted if new objects are. The uploads that stage a replica or
    /// an import instead keep the form of their source.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::put_part`].
    pub async fn put_client_part(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        part: NewPart,
        body: &mut dyn BodySource,
    ) -> Result<PutReceipt, CatalogError> {
        match bucket.settings.encryption.is_some() || self.catalog.registry.encrypts_all() {
            true => self.put_encrypted_part(bucket, key, upload, part, body).await,
            false => self.put_part(bucket, key, upload, part, body).await,
        }
    }

    /// Stores a part that must be encrypted, and encrypts the upload first if necessary.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::put_part`].
    #[boxed('a)]
    pub async fn put_encrypted_part(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        part: NewPart,
        body: &mut dyn BodySource,
    ) -> Result<PutReceipt, CatalogError> {
        let mut open = self.get(bucket, key, upload).await?;
        // If the request has a customer-provided key, it is rejected below, so the upload must not
        // be changed.
        if open.object.encryption.is_none() && part.clients_key.is_none() {
            open = Box::pin(self.encrypt_upload(bucket, open)).await?;
        }
        self.add_part(bucket, open, part, body).await
    }

    /// Gives an unencrypted upload a key, and returns the encrypted upload.
    async fn encrypt_upload(
        &self,
        bucket: &BucketRecord,
        UploadSummary { key, upload, initiated, object }: UploadSummary,
    ) -> Result<UploadSummary, CatalogError> {
        let seed = match object.late_key {
            Some(LateKey::Seed(seed)) => seed,
            // An older release created the upload.
            _ => Salt::new(*upload.as_bytes()),
        };
        let master_key = self.catalog.registry.default_key().await?;
        let encryption =
            Some(Box::new(self.catalog.derive_encryption(bucket, &key, &master_key, seed)?));
        let late_key = Some(LateKey::Derived(master_key.generation));
        let object = NewObject { encryption, late_key, ..object };
        let kind = UploadKind::Upload { initiated, object, state: UploadState::Open };
        let (row, started_at) =
            (upload_row(bucket, &key, upload), self.catalog.coordinator.context().now());
        let (written, _) = self.write_upload(bucket, &row, kind, started_at).await?;
        let open = written.summary(&key, upload).ok_or(CatalogError::NoSuchUpload)?;
        if open.object.encryption.is_some() { Ok(open) } else { Err(retry_error(upload)) }
    }

    /// Checks that all encrypted parts use the key in `object`, which is the upload as the
    /// completion read it.
    pub(super) async fn check_part_keys(
        &self,
        bucket: &BucketRecord,
        (key, upload): (&Key, UploadId),
        object: &NewObject,
        parts: &[StoredPart],
    ) -> Result<(), CatalogError> {
        if object.encryption.is_none() && parts.iter().any(|part| part.salt.is_some()) {
            let open = self.get(bucket, key, upload).await?;
            if open.object.encryption.is_none() {
                Box::pin(self.encrypt_upload(bucket, open)).await?;
            }
            return Err(retry_error(upload));
        }
        // A part that an older node stored has no generation.
        let has_other_key = |part: &&StoredPart| {
            part.late_generation.is_some() && part.late_generation != object.late_generation()
        };
        match parts.iter().find(has_other_key) {
            Some(part) => Err(CatalogError::InvalidPart { part: part.summary.number }),
            None => Ok(()),
        }
    }

    /// Encrypts the listed parts that were stored before the upload became encrypted. ETags and
    /// checksums do not change.
    pub(super) async fn encrypt_plaintext_parts(
        &self,
        bucket: &BucketRecord,
        mut open: UploadSummary,
        listed: &[CompletedPart],
    ) -> Result<(), CatalogError> {
        self.catalog.open_key(bucket, &open.key, &mut open.object.encryption, None).await?;
        let scanned = self.scan_all_parts(bucket, &open.key, open.upload).await?;
        let stored = self.find_parts(bucket, (&open.key, open.upload), scanned, listed).await?;
        for StoredPart { summary, body, salt, compression, .. } in stored.into_values() {
            let is_listed =
                |part: &CompletedPart| part.number == summary.number && part.etag == summary.etag;
            if salt.is_some() || !listed.iter().any(is_listed) {
                continue;
            }
            let data = self.catalog.stored_data(bucket, &open.key, body, compression);
            let bytes = match summary.size {
                0 => futures_util::stream::empty().boxed(),
                size => data.read(None, size, 0..size),
            };
            let number = summary.number;
            let mut body = PlaintextPart { bytes, summary, bytes_read: 0, failure: None };
            let stored = self.store_part(bucket, &open, &mut body).await;
            let stored = stored.map_err(|error| body.failure.take().unwrap_or(error))?;
            self.commit_part(bucket, &open, number, stored).await?;
        }
        Ok(())
    }
}

/// A stored plaintext part, read as the body of its encrypted replacement.
struct PlaintextPart {
    bytes: ByteStream,
    summary: PartSummary,
    bytes_read: u64,
    /// The cause of a failed read. It is returned instead of a body error, because the client's
    /// request was not at fault.
    failure: Option<CatalogError>,
}

impl PlaintextPart {
    fn fail(&mut self, error: CatalogError) -> BodyError {
        let reason = error.to_string();
        self.failure = Some(error);
        BodyError::Broken { reason }
    }
}

#[boxed]
impl BodySource for PlaintextPart {
    fn length(&self) -> Option<u64> {
        Some(self.summary.size)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let piece = self.bytes.next().await.transpose().map_err(|error| self.fail(error))?;
        self.bytes_read += piece.as_ref().map_or(0, |piece| piece.len() as u64);
        Ok(piece)
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        // Every chunk was verified as it was read, and the ETag of a plaintext part is its MD5.
        let md5 = hex::decode(&self.summary.etag).ok().and_then(|md5| md5.try_into().ok());
        let Some(md5) = md5.filter(|_| self.bytes_read == self.summary.size) else {
            let reason = format!("part {} does not match its record", self.summary.number);
            return Err(self.fail(CatalogError::Internal { reason }));
        };
        Ok(VerifiedBody { md5: BodyMd5::Known(md5), checksums: self.summary.checksums.clone() })
    }
}
