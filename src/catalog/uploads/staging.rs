//! Staging uploads, whose parts are the chunks of an object that the cluster copies itself. Such an
//! upload is never completed. Its owner references the parts from a record, and then aborts it.

use crate::encryption::Encryption;
use crate::error::CatalogError;
use crate::model::records::NewObject;
use crate::model::row_keys::upload_row;
use crate::rows::{BodyLocation, UploadKind, UploadState};
use quorate_base::causality::HybridTime;
use quorate_base::compression::Compression;
use quorate_base::types::{Key, UploadId};
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageClass;

use super::handle::Uploads;
use super::parts::{StoredPart, joined_compression};

/// The maximum number of chunks of one object.
pub const CHUNKS_MAX: u16 = 10_000;

/// The joined chunks of a staging upload.
pub struct StagedBody {
    /// The location of the data.
    pub location: BodyLocation,
    /// The storage class.
    pub class: StorageClass,
    /// The encryption of the data.
    pub encryption: Option<Box<Encryption>>,
    /// The compression of the data.
    pub compression: Compression,
}

impl Uploads<'_> {
    /// Creates a staging upload whose ID starts with `prefix`.
    pub async fn open_staging(
        self,
        (bucket, key): (&BucketRecord, &Key),
        prefix: &[u8],
        object: NewObject,
    ) -> Result<UploadId, CatalogError> {
        let context = self.catalog.coordinator.context();
        let mut id = context.entropy.next_id();
        id[..prefix.len()].copy_from_slice(prefix);
        let upload = UploadId::from_bytes(id);
        let (initiated, state) = (context.clock.wall(), UploadState::Open);
        let (row, kind) =
            (upload_row(bucket, key, upload), UploadKind::Upload { initiated, object, state });
        Box::pin(self.write_upload(bucket, &row, kind, context.now())).await?;
        Ok(upload)
    }

    /// Builds a body from `parts`, without copying data.
    pub async fn join_chunks(
        self,
        (bucket, key): (&BucketRecord, &Key),
        upload: UploadId,
        parts: &[StoredPart],
        started_at: HybridTime,
    ) -> Result<StagedBody, CatalogError> {
        let mut extents = Vec::new();
        for part in parts {
            extents.extend(self.catalog.extents_of(bucket, &part.body).await?);
        }
        let params = self.catalog.extent_write_params(bucket, key, started_at);
        let location = Box::pin(self.catalog.body_location(params, extents)).await?;
        // The upload is read last. If it is still open, its parts outlive the write that follows by
        // at least the read grace period.
        let NewObject { class, encryption, .. } = self.get(bucket, key, upload).await?.object;
        let encryption = encryption.map(|encryption| {
            let mut stored = encryption.with_salts(parts.iter().filter_map(|it| it.salt).collect());
            stored.sizes = parts.iter().map(|part| part.summary.size).collect();
            Box::new(stored)
        });
        let compression = joined_compression(parts);
        Ok(StagedBody { location, class: class.unwrap_or_default(), encryption, compression })
    }
}
