//! Assembly of a multipart object. It validates the parts that the client lists and builds the
//! object's metadata from them, without copying data.

use std::collections::BTreeMap;

use crate::encryption::{Encryption, MasterKeyRef};
use crate::error::CatalogError;
use crate::model::condition::WriteCondition;
use crate::model::records::{NewObject, PartMetadata, PartSummary, UploadSummary};
use crate::rows::{BodyLocation, StoredObject};
use quorate_base::cipher::{Salt, WrappingKey};
use quorate_base::codec::object_checksum::{Checksum, split_by_compatibility};
use quorate_base::types::Key;
use quorate_blob::ExtentRef;
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageAmount;

use super::handle::Uploads;
use super::lookup::ScannedParts;
use super::object_checksum::{ExpectedChecksum, object_checksum};
use super::parts::{CompletedPart, StoredPart, joined_compression};
use quorate_base::codec::multipart_checksum::multipart_etag;

/// The minimum size of every part except the last (S3 user guide, multipart limits).
const PART_BYTES_MIN: u64 = 5 * 1024 * 1024;

/// The maximum number of parts for which per-part checksums are stored.
const PARTS_WITH_CHECKSUMS_MAX: usize = 64;

/// A client's request to complete an upload.
#[derive(Clone, Debug, Default)]
pub struct CompletionRequest {
    /// The parts of the object, in ascending order.
    pub parts: Vec<CompletedPart>,
    /// The expected checksum of the complete object.
    pub checksum: Option<ExpectedChecksum>,
    /// The precondition on the key's current object.
    pub condition: WriteCondition,
    /// The customer-provided key (SSE-C), if the request has one.
    pub clients_key: Option<WrappingKey>,
}

impl From<Vec<CompletedPart>> for CompletionRequest {
    fn from(parts: Vec<CompletedPart>) -> Self {
        Self { parts, ..Self::default() }
    }
}

impl Uploads<'_> {
    /// Validates the listed parts against the stored parts. Returns the object's metadata and its
    /// extents, which the caller must still place in the body.
    pub(super) async fn assemble(
        &self,
        bucket: &BucketRecord,
        summary: &UploadSummary,
        scanned: ScannedParts,
        request: &CompletionRequest,
        declared_size: Option<u64>,
    ) -> Result<(StoredObject, Vec<ExtentRef>), CatalogError> {
        let (key, upload, object) = (&summary.key, summary.upload, &summary.object);
        let listed = &request.parts[..];
        if listed.windows(2).any(|pair| pair[0].number >= pair[1].number) {
            return Err(CatalogError::InvalidPartOrder);
        }
        let stored = self.find_parts(bucket, (key, upload), scanned, listed).await?;
        let chosen = choose_parts(stored, listed)?;
        let size: u64 = chosen.iter().map(|part| part.summary.size).sum();
        if let Some(declared) = declared_size.filter(|declared| *declared != size) {
            let reason = format!(
                "The provided 'x-amz-mp-object-size' header value {declared} does not match what \
                 was computed: {size}"
            );
            return Err(CatalogError::Refused { reason });
        }
        self.check_customer_key(bucket, key, object, request).await?;
        self.check_part_keys(bucket, (key, upload), object, &chosen).await?;
        let etag = multipart_etag(chosen.iter().map(|part| part.summary.etag.as_str()))
            .map_err(|error| CatalogError::Internal { reason: error.to_string() })?;
        let mut parts: Vec<PartMetadata> =
            chosen.iter().map(|part| part_metadata(&part.summary)).collect();
        let checksum = object_checksum(object.begun_with(), request.checksum.as_ref(), &parts)?;
        let (checksums, later_checksums) = split_by_compatibility(checksum.into_iter().collect());
        if parts.len() > PARTS_WITH_CHECKSUMS_MAX {
            let strip_checksums = |part: &mut PartMetadata| {
                *part = PartMetadata::new(part.number, part.size, Vec::new())
            };
            parts.iter_mut().for_each(strip_checksums);
        }
        let encryption = match &object.encryption {
            Some(encryption) => Some(Box::new(encryption.with_salts(salts_of(&chosen)?))),
            None => None,
        };
        let mut extents = Vec::new();
        for part in &chosen {
            extents.extend(self.catalog.extents_of(bucket, &part.body).await?);
        }
        let metadata = StoredObject {
            size,
            etag,
            headers: object.headers.clone(),
            checksums,
            later_checksums,
            parts,
            body: BodyLocation::Extents(Vec::new()),
            upload: Some(upload),
            lock: object.lock,
            settings: object.settings.clone(),
            data_write: None,
            imported: None,
            class: object.class.unwrap_or_default(),
            encryption,
            stamps: None,
            compression: joined_compression(&chosen),
        };
        // The data already counts towards quotas as parts of an open upload, so only the object is
        // added.
        self.catalog.reserve_quota(bucket, StorageAmount::one(0)).await?.done();
        Ok((metadata, extents))
    }

    /// Checks the customer key if the request has one. The key is required only if the upload was
    /// created with a checksum algorithm (S3 API reference, "CompleteMultipartUpload").
    async fn check_customer_key(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        object: &NewObject,
        request: &CompletionRequest,
    ) -> Result<(), CatalogError> {
        let is_sse_c = |it: &Encryption| it.kept_by == MasterKeyRef::Client;
        let is_key_required =
            object.encryption.as_deref().is_some_and(is_sse_c) && object.begun_with().is_some();
        if request.clients_key.is_none() && !is_key_required {
            return self.catalog.check_master_key_exists(object.encryption.as_deref());
        }
        let mut encryption = object.encryption.clone();
        self.catalog.open_key(bucket, key, &mut encryption, request.clients_key.as_ref()).await
    }
}

/// Checks that a retried completion lists the same parts as the completed object.
pub(super) fn check_same_parts(
    metadata: &StoredObject,
    listed: &[CompletedPart],
) -> Result<(), CatalogError> {
    if listed.len() != metadata.parts.len() {
        return Err(CatalogError::InvalidPart {
            part: listed.last().map_or(0, |part| part.number),
        });
    }
    let other =
        listed.iter().zip(&metadata.parts).find(|(listed, part)| listed.number != part.number);
    other.map_or(Ok(()), |(listed, _)| Err(CatalogError::InvalidPart { part: listed.number }))
}

fn salts_of(parts: &[StoredPart]) -> Result<Vec<Salt>, CatalogError> {
    let salt = |part: &StoredPart| {
        part.salt.ok_or(CatalogError::InvalidPart { part: part.summary.number })
    };
    parts.iter().map(salt).collect()
}

fn part_metadata(part: &PartSummary) -> PartMetadata {
    PartMetadata::new(part.number, part.size, part.checksums.clone())
}

/// Returns the stored parts that a completion lists, in the listed order.
fn choose_parts(
    mut stored: BTreeMap<u16, StoredPart>,
    listed: &[CompletedPart],
) -> Result<Vec<StoredPart>, CatalogError> {
    let mut chosen = Vec::with_capacity(listed.len());
    for (position, CompletedPart { number, etag, checksums }) in listed.iter().enumerate() {
        let part = stored.remove(number).ok_or(CatalogError::InvalidPart { part: *number })?;
        let matches = part.summary.etag == *etag
            && checksums.iter().all(|wanted| {
                let same = |found: &&Checksum| found.algorithm == wanted.algorithm;
                part.summary
                    .checksums
                    .iter()
                    .find(same)
                    .is_some_and(|found| found.value == wanted.value)
            });
        if !matches {
            return Err(CatalogError::InvalidPart { part: *number });
        }
        if position + 1 < listed.len() && part.summary.size < PART_BYTES_MIN {
            return Err(CatalogError::PartTooSmall { part: *number, size: part.summary.size });
        }
        chosen.push(part);
    }
    if chosen.is_empty() {
        return Err(CatalogError::InvalidPart { part: 0 });
    }
    Ok(chosen)
}
