//! Resumable transfer of large objects. The chunks of an object are the parts of a *staging upload*,
//! so quotas, key rotation and garbage collection treat them like any other parts.
//!
//! The ID of a staging upload consists of a zero timestamp, a digest of the object's identity, and a
//! random suffix. The digest lets a later attempt find the upload. The timestamp tells garbage
//! collection that a version of any age may reference the parts.

use std::time::Duration;

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_format, encode_message};
use quorate_base::types::{Key, UploadId};
use quorate_catalog::operations::{CHUNKS_MAX, StagedBody};
use quorate_catalog::stored::{UploadRow, parse_upload_key, uploads_of_key};
use quorate_catalog::{BodySource, CatalogError, NewObject, UploadSummary};
use quorate_cluster::tables::{ScanEntry, ScanQuery, ScanVisibility, TableId};
use quorate_macros::boxed;
use quorate_registry::routing_of;

use super::change::{ReplicaChange, ReplicaError};
use super::data::ReceivedBody;
use super::receiver::ReplicaReceiver;

/// The number of bytes at the start of an upload ID that hold its timestamp.
const TIME_BYTES: usize = 6;

/// The number of bytes at the start of a staging upload's ID that are not random.
const PREFIX_BYTES: usize = 13;

/// The age at which another transfer of the same key aborts a staging upload.
const ABANDONED_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);

/// The number of rows requested per scan.
const PAGE_ROWS: usize = 256;

/// The progress of a transfer in chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedReplica {
    /// The staging upload.
    pub upload: UploadId,
    /// The numbers of the chunks that are already stored.
    pub chunks: Vec<u16>,
}

/// Returns whether an upload holds the chunks of a replica. Clients may list and abort such an
/// upload, but must not add parts to it or complete it.
pub fn is_staging_upload(upload: UploadId) -> bool {
    upload.as_bytes().starts_with(&[0; TIME_BYTES])
}

/// Returns the start of the IDs of all uploads that stage the same data in equal chunks.
pub(super) fn id_prefix(
    identity: &impl Serialize,
    chunk_bytes: u64,
) -> Result<Vec<u8>, CatalogError> {
    let identity = digest(&SHA256, &encode_message(&(identity, chunk_bytes))?);
    Ok([&[0; TIME_BYTES], &identity.as_ref()[..PREFIX_BYTES - TIME_BYTES]].concat())
}

impl ReplicaReceiver<'_> {
    /// Finds or creates the staging upload for an object.
    ///
    /// # Errors
    /// Returns an error if the change is rejected or too few replicas respond.
    #[boxed]
    pub async fn stage(
        &self,
        change: ReplicaChange,
        chunk_bytes: u64,
    ) -> Result<StagedReplica, ReplicaError> {
        let change = self.admitted(change)?.change;
        let object = change.object().ok_or(ReplicaError::Invalid("a deletion has no data"))?;
        let (key, prefix) = (&change.key, id_prefix(&change.data_identity(), chunk_bytes)?);
        if let Some(staged) = self.resume_staged(key, &prefix).await? {
            return Ok(staged);
        }
        let (class, encryption) = (Some(self.class_for(object)), self.encryption_for(key, object));
        let object = NewObject { class, encryption: encryption.await?, ..NewObject::default() };
        let upload =
            self.catalog.uploads().open_staging((self.bucket, key), &prefix, object).await?;
        Ok(StagedReplica { upload, chunks: Vec::new() })
    }

    /// Returns the progress of the open upload whose ID starts with `prefix`, if there is one.
    pub(super) async fn resume_staged(
        &self,
        key: &Key,
        prefix: &[u8],
    ) -> Result<Option<StagedReplica>, ReplicaError> {
        let Some(upload) = Box::pin(self.find_staged(key, prefix)).await? else { return Ok(None) };
        let uploads = self.catalog.uploads();
        let parts = uploads.scan_parts(self.bucket, key, upload, 0, CHUNKS_MAX.into()).await?;
        let chunks = parts.iter().map(|part| part.summary.number).collect();
        Ok(Some(StagedReplica { upload, chunks }))
    }

    /// Returns the open upload whose ID starts with `wanted`, and aborts abandoned staging uploads.
    async fn find_staged(
        &self,
        key: &Key,
        wanted: &[u8],
    ) -> Result<Option<UploadId>, ReplicaError> {
        let [uploads, _] = uploads_of_key(key.as_bytes());
        let prefix: Bytes = [&uploads[..], &[0; TIME_BYTES]].concat().into();
        let now = self.catalog.coordinator().context().confirmed_time().get();
        let mut from = Some(prefix.clone());
        while let Some(start) = from {
            let query = ScanQuery {
                table: TableId::Uploads,
                slices: vec![routing_of(self.bucket, key)],
                prefix: prefix.clone(),
                delimiter: None,
                from: start,
                max: PAGE_ROWS,
                n: usize::from(self.bucket.n),
                level: self.bucket.level,
                shown: ScanVisibility::Ordinary,
            };
            let page = self.catalog.coordinator().scan(&query).await.map_err(CatalogError::from)?;
            for entry in page.entries {
                let Some(UploadSummary { upload, initiated, .. }) = open_upload(&entry)? else {
                    continue;
                };
                if upload.as_bytes().starts_with(wanted) {
                    return Ok(Some(upload));
                }
                if Duration::from_millis(now.0.saturating_sub(initiated.0)) > ABANDONED_AFTER {
                    self.discard_staged(key, upload).await?;
                }
            }
            from = page.next;
        }
        Ok(None)
    }

    fn check_staging(&self, key: &Key, upload: UploadId) -> Result<(), ReplicaError> {
        self.sender.check_key(key)?;
        match is_staging_upload(upload) {
            true => Ok(()),
            false => Err(ReplicaError::Invalid("its upload belongs to a client")),
        }
    }

    /// Stores one chunk.
    ///
    /// # Errors
    /// Returns the errors of storing a part.
    #[boxed]
    pub async fn put_chunk(
        &self,
        key: &Key,
        (upload, number): (UploadId, u16),
        body: &mut dyn BodySource,
    ) -> Result<(), ReplicaError> {
        self.check_staging(key, upload)?;
        if !(1..=CHUNKS_MAX).contains(&number) {
            return Err(ReplicaError::Invalid("it has too many chunks"));
        }
        self.catalog.uploads().put_part(self.bucket, key, upload, number, body).await?;
        Ok(())
    }

    /// Aborts a staging upload. Garbage collection retains the chunks that a replica references.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed]
    pub async fn discard_staged(&self, key: &Key, upload: UploadId) -> Result<(), ReplicaError> {
        self.check_staging(key, upload)?;
        match self.catalog.uploads().abort(self.bucket, key, upload).await {
            Ok(_) | Err(CatalogError::NoSuchUpload) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Builds a body from the chunks of a staging upload, without copying data.
    pub(super) async fn assemble_chunks(
        &self,
        key: &Key,
        identity: &(impl Serialize + Sync),
        length: u64,
        upload: UploadId,
        started_at: HybridTime,
    ) -> Result<ReceivedBody, ReplicaError> {
        let (catalog, bucket) = (&self.catalog, self.bucket);
        self.check_staging(key, upload)?;
        let parts = catalog.uploads().scan_parts(bucket, key, upload, 0, CHUNKS_MAX.into()).await?;
        let sizes: Vec<u64> = parts.iter().map(|part| part.summary.size).collect();
        let prefix = id_prefix(identity, sizes.first().copied().unwrap_or_default())?;
        let is_complete = upload.as_bytes().starts_with(&prefix)
            && parts.iter().zip(1..).all(|(part, number)| part.summary.number == number)
            && sizes.iter().sum::<u64>() == length;
        if !is_complete {
            // The sender starts again with a new upload.
            self.discard_staged(key, upload).await?;
            return Err(CatalogError::NoSuchUpload.into());
        }
        let StagedBody { location, class, encryption, compression } =
            catalog.uploads().join_chunks((bucket, key), upload, &parts, started_at).await?;
        Ok(ReceivedBody { location, inline: Bytes::new(), class, encryption, compression })
    }
}

fn open_upload(entry: &ScanEntry) -> Result<Option<UploadSummary>, CatalogError> {
    let ScanEntry::Row { sort, record } = entry else { return Ok(None) };
    let row = decode_format::<UploadRow>(record)?;
    Ok(parse_upload_key(sort).and_then(|(key, upload)| row.summary(&key, upload)))
}
