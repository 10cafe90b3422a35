//! The replacement of an unreadable body with the data of the same version in another cluster.
//!
//! # Invariants
//! 1. A cluster replaces only a body that it has just failed to read itself.
//! 2. Only the location of the data, its compression and its salts change. The version keeps its ID,
//!    date, locks and data key, and no subscriber learns about the replacement.
//! 3. The replacement is a compare-and-swap on the location, so it never overrides another write.
//!
//! # Failure cases
//! - *A transfer is interrupted.* Its extents are collected as orphans, and its chunks are reused.
//! - *The other cluster sends wrong data.* Unless that cluster is a site, the data of a locked
//!   version must match the ETag. Data that the ETag does not confirm never replaces data that may
//!   return.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;

use crate::handles::ChangeDelivery;
use quorate_base::causality::HybridTime;
use quorate_base::cipher::encrypt_body;
use quorate_base::codec::object_checksum::{ChecksumAlgorithm, ChecksumHasher};
use quorate_base::codec::{Md5, encode_message};
use quorate_base::env::UnixMillis;
use quorate_blob::Availability;
use quorate_catalog::operations::{SmallBodies, VersionTarget};
use quorate_catalog::stored::{BodyLocation, StoredObject, object_row};
use quorate_catalog::{
    BodySource, CatalogError, Encryption, MasterKeyRef, NewObject, ObjectLock, ObjectReader,
    ObjectRecord, VersionId,
};
use quorate_cluster::tables::ReadDetail;
use quorate_macros::boxed;
use quorate_registry::settings::StorageClass;

use super::admission::ReplicaSender;
use super::change::ReplicaError;
use super::data::{ReceivedBody, ReplicaData};
use super::data_check::{DamagedBody, DataPage, DataQuery, LocalBody, customer_encryption};
use super::receiver::ReplicaReceiver;
use super::staging::{StagedReplica, id_prefix};

/// The number of bytes that one request fetches.
pub const FETCHED_BYTES: u64 = 2 << 20;
/// The size of the largest object whose MD5 can be computed within one request, in bytes.
const DIGESTED_BYTES_MAX: u64 = 1 << 30;
const WRONG_DATA: ReplicaError = ReplicaError::Invalid("its data differs from the damaged version");

/// A function that rejects an object that the sender must not read.
pub type ReadCheck<'a> = &'a (dyn Fn(&ObjectRecord) -> Result<(), ReplicaError> + Send + Sync);

/// Returns the encryption of an object whose data key this cluster can unwrap.
pub(super) fn own_encryption(object: &StoredObject) -> Option<Box<Encryption>> {
    object.encryption.clone().filter(|_| customer_encryption(object).is_none())
}

/// Returns `object` with a new body, which was encrypted with the same data key.
fn with_new_body(object: &StoredObject, new: &ReceivedBody) -> StoredObject {
    let (body, compression) = (new.location.clone(), new.compression.clone());
    let mut healed = StoredObject { body, compression, ..object.clone() };
    if let (Some(encryption), Some(new)) = (&mut healed.encryption, &new.encryption) {
        (encryption.salts, encryption.sizes) = (new.salts.clone(), new.sizes.clone());
    }
    healed
}

/// Returns the identity of the staging upload. Its chunks suit only the data key of this body.
fn staging_identity(body: &LocalBody) -> Result<Vec<u8>, CatalogError> {
    Ok(encode_message(&body.object.body)?)
}

/// Returns whether the ETag can be computed from the plaintext.
fn has_md5_etag(object: &StoredObject) -> bool {
    let shows_md5 = |it: &Encryption| {
        matches!(it.kept_by, MasterKeyRef::Cluster { .. }) && it.original_key().is_none()
    };
    object.encryption.as_deref().is_none_or(shows_md5)
        && object.etag.contains('-') != object.parts.is_empty()
        && object.size <= DIGESTED_BYTES_MAX
}

async fn md5_etag(reader: &ObjectReader) -> Result<String, CatalogError> {
    let (parts, mut digests, mut start) = (&reader.head.parts, Vec::new(), 0);
    let mut sizes: Vec<u64> = parts.iter().map(|part| part.size).collect();
    sizes.extend(parts.is_empty().then_some(reader.head.size));
    for size in sizes {
        let mut hasher = ChecksumHasher::new(ChecksumAlgorithm::Md5);
        let mut pieces = reader.read(start..start + size);
        while let Some(piece) = pieces.try_next().await? {
            hasher.update(&piece);
        }
        digests.extend(hasher.finish());
        start += size;
    }
    Ok(match parts.len() {
        0 => hex::encode(digests),
        count => format!("{}-{count}", hex::encode(Md5::of(&digests))),
    })
}

impl ReplicaReceiver<'_> {
    /// Searches for damaged bodies on behalf of the sender.
    ///
    /// # Errors
    /// Returns an error if the scope is not allowed or too few replicas respond.
    pub async fn serve_data_check(&self, query: &DataQuery) -> Result<DataPage, ReplicaError> {
        self.check_scope(&query.scope)?;
        Ok(self.catalog.exact_replication().find_damaged_bodies(self.bucket, query).await?)
    }

    /// Returns up to [`FETCHED_BYTES`] of the data that another cluster has lost. Returns `None` if
    /// this cluster does not have the version, or has lost its data permanently.
    ///
    /// # Errors
    /// Returns the error of `may_read`, or an error if the data cannot be read at present.
    #[boxed]
    pub async fn serve_body_piece(
        &self,
        wanted: &DamagedBody,
        offset: u64,
        may_read: ReadCheck<'_>,
    ) -> Result<Option<Bytes>, ReplicaError> {
        let (catalog, bucket) = (&self.catalog, self.bucket);
        let found = catalog
            .exact_replication()
            .find_local_body(bucket, wanted, ReadDetail::RecordAndBytes)
            .await?;
        let Some((body, inline)) = found else { return Ok(None) };
        let mut head = body.object.to_record(&body.key, UnixMillis(0));
        head.version = bucket.is_versioned().then_some(body.version);
        (head.size, head.encryption) = (wanted.length, own_encryption(&body.object));
        may_read(&head)?;
        let reader = self.open_body(head, body.object.clone(), inline).await?;
        let pieces = reader.read(offset..offset.saturating_add(FETCHED_BYTES));
        // The index alone proves no loss, because most bodies of a corrupt pack are readable.
        let error = match pieces.try_collect::<Vec<Bytes>>().await {
            Ok(pieces) => return Ok(Some(pieces.concat().into())),
            Err(error) => error,
        };
        match catalog.exact_replication().indexed_state(bucket, &body).await? {
            Availability::Lost => Ok(None),
            _ => Err(error.into()),
        }
    }

    async fn open_body(
        &self,
        mut head: ObjectRecord,
        object: StoredObject,
        inline: Bytes,
    ) -> Result<ObjectReader, CatalogError> {
        self.catalog.open_key(self.bucket, &head.key, &mut head.encryption, None).await?;
        self.catalog.reader_of(self.bucket, head, object, inline)
    }

    async fn body_to_heal(&self, damaged: &DamagedBody) -> Result<Option<LocalBody>, ReplicaError> {
        self.sender.check_key(&damaged.key)?;
        Ok(Box::pin(self.catalog.exact_replication().confirm_damage(self.bucket, damaged)).await?)
    }

    /// Returns the class of a body, unless the cluster has become too small for it.
    fn class_to_heal(&self, body: &LocalBody) -> StorageClass {
        let class = body.object.class;
        self.catalog.code_of(class, self.bucket).map(|_| class).unwrap_or_default()
    }

    /// Finds or creates the staging upload for a large body. Returns `None` if it is not damaged.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed]
    pub async fn stage_healing(
        &self,
        damaged: &DamagedBody,
        chunk_bytes: u64,
    ) -> Result<Option<StagedReplica>, ReplicaError> {
        let Some(body) = self.body_to_heal(damaged).await? else { return Ok(None) };
        // Without the data key, no chunk could be stored.
        self.catalog
            .open_key(self.bucket, &body.key, &mut own_encryption(&body.object), None)
            .await?;
        let prefix = id_prefix(&staging_identity(&body)?, chunk_bytes)?;
        if let Some(staged) = self.resume_staged(&body.key, &prefix).await? {
            return Ok(Some(staged));
        }
        let encryption = own_encryption(&body.object)
            .map(|it| Box::new(Encryption { sizes: Vec::new(), ..it.with_salts(Vec::new()) }));
        let class = Some(self.class_to_heal(&body));
        let object = NewObject { class, encryption, ..NewObject::default() };
        let uploads = self.catalog.uploads();
        let upload = uploads.open_staging((self.bucket, &body.key), &prefix, object).await?;
        Ok(Some(StagedReplica { upload, chunks: Vec::new() }))
    }

    /// Replaces a body with `data`. It does nothing if the version is gone or readable.
    ///
    /// # Errors
    /// Returns an error if the data is rejected or too few replicas respond.
    #[boxed]
    pub async fn heal_body(
        &self,
        damaged: &DamagedBody,
        data: ReplicaData<'_>,
    ) -> Result<(), ReplicaError> {
        let staged = data.staging_upload();
        let result = match self.body_to_heal(damaged).await? {
            Some(body) => Box::pin(self.replace_damaged(&body, damaged.length, data)).await,
            None => Ok(()),
        };
        let is_final = matches!(result, Ok(()) | Err(ReplicaError::Invalid(_)));
        if let Some(upload) = staged.filter(|_| is_final) {
            self.discard_staged(&damaged.key, upload).await?;
        }
        result
    }

    /// Replaces the body that the caller has just failed to read for `head`, unless the version has other
    /// data by now.
    ///
    /// # Errors
    /// Returns an error if the data is rejected or too few replicas respond.
    #[boxed]
    pub async fn restore_body(
        &self,
        head: &ObjectRecord,
        data: &mut dyn BodySource,
    ) -> Result<(), ReplicaError> {
        let version = (&head.key, head.version.unwrap_or(VersionId::Null));
        let found =
            self.catalog.exact_replication().local_body(self.bucket, version, ReadDetail::Record);
        match found.await? {
            Some((body, _)) if (&body.object.etag, body.object.size) == (&head.etag, head.size) => {
                Box::pin(self.replace_damaged(&body, head.size, ReplicaData::Attached(data))).await
            }
            _ => Ok(()),
        }
    }

    async fn replace_damaged(
        &self,
        body: &LocalBody,
        length: u64,
        data: ReplicaData<'_>,
    ) -> Result<(), ReplicaError> {
        let (catalog, bucket, key) = (&self.catalog, self.bucket, &body.key);
        let (started_at, staged) = (catalog.coordinator().context().now(), data.staging_upload());
        let new = match (data, &body.object.body) {
            (ReplicaData::Attached(source), BodyLocation::Inline { .. }) => {
                return Box::pin(self.heal_inline(body, source)).await;
            }
            (ReplicaData::Withheld, _) | (_, BodyLocation::Inline { .. }) => {
                return Err(WRONG_DATA);
            }
            (ReplicaData::Attached(source), _) => {
                Box::pin(self.store_as_extents(body, source, started_at)).await?
            }
            (ReplicaData::Staged(upload), _) => {
                let identity = staging_identity(body)?;
                Box::pin(self.assemble_chunks(key, &identity, length, upload, started_at)).await?
            }
        };
        if customer_encryption(&body.object).is_some() {
            new.require_ciphertext()?;
        }
        let healed = with_new_body(&body.object, &new);
        Box::pin(self.check_client_data(body, healed, Bytes::new())).await?;
        if let Some(upload) = staged {
            // The chunks of an upload that was aborted during the check may have been freed.
            Box::pin(catalog.uploads().get(bucket, key, upload)).await?;
        }
        let before = body.object.body.clone();
        let change = move |object: &StoredObject| match object.body == before {
            true => Ok(with_new_body(object, &new)),
            false => Err(CatalogError::ConditionFailed),
        };
        let version = bucket.is_versioned().then_some(body.version);
        let target = VersionTarget { bucket, key, version };
        match Box::pin(catalog.update_body_reference(target, Arc::new(change), started_at)).await {
            Ok(()) | Err(CatalogError::NoSuchKey | CatalogError::NoSuchVersion) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn store_as_extents(
        &self,
        body: &LocalBody,
        source: &mut dyn BodySource,
        started_at: HybridTime,
    ) -> Result<ReceivedBody, CatalogError> {
        let (catalog, bucket, class) = (&self.catalog, self.bucket, self.class_to_heal(body));
        let params = catalog.extent_write_params_for_class(class, bucket, &body.key, started_at)?;
        let mut encryption = own_encryption(&body.object);
        catalog.open_key(bucket, &body.key, &mut encryption, None).await?;
        let stored =
            catalog.store_body(bucket, params.clone(), source, encryption, SmallBodies::Store);
        let mut stored = Box::pin(stored).await?;
        if let Some(encryption) = &mut stored.encryption {
            let has_parts = !body.object.parts.is_empty();
            encryption.sizes = Vec::from_iter(has_parts.then_some(stored.size));
        }
        // A swap cannot add inline data to a record.
        if matches!(stored.body_location, BodyLocation::Inline { .. }) {
            let extent = Box::pin(catalog.blobs().put_small(params, stored.inline)).await?;
            stored.body_location = BodyLocation::Extents(vec![extent]);
        }
        let (location, encryption) = (stored.body_location, stored.encryption);
        let compression = stored.compression;
        Ok(ReceivedBody { location, inline: Bytes::new(), class, encryption, compression })
    }

    /// Restores the very bytes that the record describes, because a replica with corrupt inline data
    /// cannot vote on a new record. Other bytes never leave this node, so no nonce is reused.
    async fn heal_inline(
        &self,
        body: &LocalBody,
        source: &mut dyn BodySource,
    ) -> Result<(), ReplicaError> {
        let (bucket, object) = (self.bucket, &body.object);
        let inline = self.rebuild_inline(body, source).await?;
        if !matches!(object.body, BodyLocation::Inline { crc, .. } if crc.matches(&inline)) {
            return Err(WRONG_DATA);
        }
        Box::pin(self.check_client_data(body, object.clone(), inline.clone())).await?;
        let row = body.own_row.clone().unwrap_or_else(|| object_row(bucket, &body.key));
        let coordinator = self.catalog.coordinator();
        let restored = coordinator.refill_inline(&row, bucket.n.into(), inline).await;
        Ok(restored.map_err(CatalogError::from)?)
    }

    async fn rebuild_inline(
        &self,
        LocalBody { key, object, .. }: &LocalBody,
        source: &mut dyn BodySource,
    ) -> Result<Bytes, CatalogError> {
        let mut data = Vec::new();
        while let Some(piece) = source.next().await? {
            data.extend_from_slice(&piece);
        }
        source.verify()?;
        let (mut data, mut encryption) = (Bytes::from(data), own_encryption(object));
        self.catalog.open_key(self.bucket, key, &mut encryption, None).await?;
        let Some(encryption) = encryption else { return Ok(data) };
        let (secret, parts) =
            encryption.bodies(encryption.body_sizes(object.size, &object.parts))?;
        let mut stored = Vec::new();
        for part in parts {
            let size = usize::try_from(part.size).unwrap_or(usize::MAX).min(data.len());
            stored.extend_from_slice(&encrypt_body(&secret, part.salt, &data.split_to(size))?);
        }
        Ok(stored.into())
    }

    /// Checks that an S3 client does not use the damage to change a locked version, or any version
    /// whose data may return.
    async fn check_client_data(
        &self,
        body: &LocalBody,
        healed: StoredObject,
        inline: Bytes,
    ) -> Result<(), ReplicaError> {
        if matches!(self.sender, ReplicaSender::Site(_)) {
            return Ok(());
        }
        if has_md5_etag(&healed) {
            let head = healed.to_record(&body.key, UnixMillis(0));
            let reader = self.open_body(head, healed.clone(), inline).await?;
            if md5_etag(&reader).await? == healed.etag {
                return Ok(());
            }
            // The ETag of an appended or imported object may only look like an MD5.
            if healed.lock != ObjectLock::default() {
                return Err(WRONG_DATA);
            }
        }
        let is_final = self.catalog.assignment().is_ok_and(|it| it.down().is_empty())
            || self.catalog.exact_replication().indexed_state(self.bucket, body).await?
                == Availability::Lost;
        is_final.then_some(()).ok_or(ReplicaError::Unready(
            "a node that is down may have the data of the version; start or remove that node",
        ))
    }
}
