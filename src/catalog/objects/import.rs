//! Object operations in a bucket that is being imported: storing a copy of the origin's object, and
//! listing both sides as one bucket.
//!
//! # Invariants
//! 1. A copy is stored only if the key is vacant inside the Paxos round, so it never replaces a
//!    client's write or deletion.
//! 2. A copy is stored only in a bucket epoch that has the import's subscription. The end of an
//!    import releases its deletions and starts a new epoch, which rejects the copies in flight.

use std::sync::Arc;

use bytes::Bytes;

use crate::body::BodySource;
use crate::changes::write_context::WriteContext;
use crate::error::CatalogError;
use crate::model::condition::WriteCondition;
use crate::object_record::RecordUpdate;
use crate::origin::history::{ImportPlace, OriginVersion};
use crate::origin::listing::{EMPTY_PAGES_MAX, earlier_end};
use crate::origin::{OriginObject, OriginQuery, import_of, is_vacant};
use crate::rows::{ObjectRow, StoredObject, VersionContents, VersionRow};
use crate::service::Catalog;
use crate::versions::{VersionUpdate, version_row};
use quorate_base::causality::HybridTime;
use quorate_base::codec::object_checksum::{Checksum, split_by_compatibility};
use quorate_base::compression::Compression;
use quorate_base::types::{Key, SortSmall};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{ChangeSource, StorageAmount};

use super::bodies::SmallBodies;
use super::list::{ListEntry, ListObjects, ListPage};

impl ListEntry {
    fn position(&self) -> &[u8] {
        match self {
            Self::Object(record) => record.key.as_bytes(),
            Self::CommonPrefix(prefix) => prefix,
        }
    }
}

impl Catalog {
    /// Stores a copy of the origin's object with its ETag and date. Returns `false`, and changes
    /// nothing, if the key is not vacant or the import has ended. In a versioned bucket, the copy
    /// at [`ImportPlace::Only`] is the `null` version. A delete marker has no `contents`.
    ///
    /// If the object has parts, `body` must end after each part, and continue with the next part
    /// after each verification.
    ///
    /// # Errors
    /// Returns the errors of [`Catalog::put_object`].
    #[boxed]
    pub async fn store_imported(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        place: ImportPlace,
        contents: Option<(OriginObject, &mut dyn BodySource)>,
    ) -> Result<bool, CatalogError> {
        let Some((object, body)) = contents else {
            let (marker, started_at) = (RecordUpdate::default(), self.coordinator.context().now());
            return Box::pin(self.commit_imported((bucket, key), place, marker, started_at)).await;
        };
        let reservation = self.reserve_quota(bucket, StorageAmount::one(object.size)).await?;
        let encryption = Box::pin(self.import_encryption(bucket, key, &object)).await?;
        let started_at = self.coordinator.context().now();
        let mut metadata = object.into_stored(bucket.settings.class);
        metadata.encryption.clone_from(&encryption);
        let stored = self.store_imported_body((bucket, key), &mut metadata, body, started_at);
        let inline = Box::pin(stored).await?;
        if let (Some(stored), Some(original)) = (&mut metadata.encryption, encryption) {
            Box::pin(self.follow_rotation(bucket, key, stored, *original)).await;
        }
        let new = RecordUpdate { object: Some(metadata), inline, ..RecordUpdate::default() };
        let commit = self.commit_imported((bucket, key), place, new, started_at);
        let is_stored = Box::pin(commit).await?;
        if is_stored {
            reservation.done();
        }
        Ok(is_stored)
    }

    /// Stores the data, completes `metadata` with its location, and returns the inline data.
    async fn store_imported_body(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        metadata: &mut StoredObject,
        body: &mut dyn BodySource,
        started_at: HybridTime,
    ) -> Result<Bytes, CatalogError> {
        let params = self.extent_write_params_for_class(metadata.class, bucket, key, started_at)?;
        let encryption = metadata.encryption.take();
        if metadata.parts.is_empty() {
            let stored =
                self.store_body(bucket, params, body, encryption, SmallBodies::Store).await?;
            (metadata.body, metadata.encryption) = (stored.body_location, stored.encryption);
            metadata.compression = stored.compression;
            adopt_checksums(metadata, stored.checksums);
            return Ok(stored.inline);
        }
        let (mut extents, mut salts, mut checksums) = (Vec::new(), Vec::new(), Vec::new());
        let mut bodies = Vec::new();
        for _ in 0..metadata.parts.len() {
            let part = self.stream_part(bucket, params.clone(), body, encryption.clone()).await?;
            extents.extend(self.extents_of(bucket, &part.body_location).await?);
            salts.extend(part.encryption.and_then(|encryption| encryption.salt()));
            checksums = part.checksums;
            bodies.push((part.size, part.compression));
        }
        metadata.compression = Compression::of_bodies(bodies.iter().map(|(size, it)| (*size, it)));
        adopt_checksums(metadata, checksums);
        metadata.body = self.body_location(params, extents).await?;
        metadata.encryption = encryption.map(|encryption| Box::new(encryption.with_salts(salts)));
        Ok(Bytes::new())
    }

    pub(crate) async fn commit_imported(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        place: ImportPlace,
        mut new: RecordUpdate,
        started_at: HybridTime,
    ) -> Result<bool, CatalogError> {
        let Some(import) = import_of(bucket) else { return Ok(false) };
        if let ImportPlace::Current { version, .. } = place {
            (new.version_state, new.written) = (place.version_state(), Some(version.written()));
        }
        let new = Arc::new(new);
        self.check_master_key_exists(new.object.as_ref().and_then(|it| it.encryption.as_deref()))?;
        let source = ChangeSource::Import(import.target.clone());
        let (catalog, import) = (self.with_context(WriteContext::of(source)), import.id);
        let record = Arc::clone(&new);
        let update = Arc::new(move |current: Option<&ObjectRow>, _: &Bytes| {
            match is_vacant(current, import) {
                true => Ok(RecordUpdate::clone(&record)),
                false => Err(CatalogError::ConditionFailed),
            }
        });
        let (mut bucket, deadline) = (bucket.clone(), self.retry_deadline());
        loop {
            let is_running = import_of(&bucket).is_some_and(|it| it.id == import);
            if !is_running {
                return Ok(false);
            }
            let result = match place {
                ImportPlace::Noncurrent(version) => {
                    Box::pin(self.store_imported_row((&bucket, key), version, &new, started_at))
                        .await
                }
                _ => catalog
                    .update_object_row(&bucket, key, update.clone(), started_at)
                    .await
                    .map(drop),
            };
            match result {
                Ok(()) => return Ok(true),
                Err(CatalogError::ConditionFailed) => return Ok(false),
                Err(CatalogError::BucketChanging)
                    if self.coordinator.context().clock.monotonic() < deadline =>
                {
                    bucket = self.registry.refresh_bucket(&bucket).await?;
                }
                Err(error) => return Err(error.after_deadline().without_condition()),
            }
        }
    }

    /// Stores a noncurrent version unless its row exists. A client can delete the version only once
    /// the key is not vacant, so that tombstone is later than `started_at` and rejects this write.
    async fn store_imported_row(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        version: OriginVersion,
        RecordUpdate { object, inline, .. }: &RecordUpdate,
        started_at: HybridTime,
    ) -> Result<(), CatalogError> {
        self.origin_if_vacant(bucket, key).await?.ok_or(CatalogError::ConditionFailed)?;
        let (object, inline, source) =
            (object.clone(), inline.clone(), VersionRow::received_source());
        let (is_null, written, tail) = (version.is_null, version.written(), version.name.tail());
        let stored =
            Some(VersionContents { object, is_null, written, inline, arrival: None, tail });
        let update = move |row: Option<&VersionRow>| match row {
            // The `null` version of an origin that has changed can have the name of an earlier one.
            Some(VersionRow { stored: Some(it), .. }) if is_null && it.written < written => {
                Ok(VersionUpdate { source, stored: stored.clone() })
            }
            Some(row) if row.source >= source => Err(CatalogError::Superseded),
            _ => Ok(VersionUpdate { source, stored: stored.clone() }),
        };
        let row = version_row(bucket, key, version.name);
        match self.update_version_row(bucket, &row, started_at, update).await {
            Err(CatalogError::Superseded) => Ok(()),
            result => result,
        }
    }

    /// Returns whether an interrupted copy has already stored a noncurrent version.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed]
    pub async fn has_imported(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        version: OriginVersion,
    ) -> Result<bool, CatalogError> {
        let stored = self.read_version_row(bucket, &version_row(bucket, key, version.name)).await?;
        Ok(stored.is_some_and(|it| it.written == version.written()))
    }

    /// Returns whether a version has a row of its own, which a deletion leaves until it is purged.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed]
    pub async fn remembers_version(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        version: OriginVersion,
    ) -> Result<bool, CatalogError> {
        let row = version_row(bucket, key, version.name);
        Ok(self.read_row_of_version(bucket, &row).await?.is_some())
    }

    /// Prepares a conditional write of a key that the import has not copied yet.
    pub(super) async fn prepare_condition(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        condition: &WriteCondition,
    ) -> Result<(), CatalogError> {
        let Some(origin) = self.origin_if_vacant(bucket, key).await? else { return Ok(()) };
        if *condition != WriteCondition::Absent {
            return origin.copy(bucket, key).await;
        }
        // The existence of the object decides this condition, so its data is not needed.
        origin.describe(bucket, key).await?.map_or(Ok(()), |_| Err(CatalogError::ConditionFailed))
    }

    /// Lists one page of the bucket's own keys and of the vacant keys that the origin has.
    pub(super) async fn list_with_origin(
        &self,
        bucket: &BucketRecord,
        request: &ListObjects,
    ) -> Result<ListPage, CatalogError> {
        let mut request = request.clone();
        let mut skipped = 0;
        loop {
            let ListObjects { prefix, delimiter, after, max } = request.clone();
            // After a run of deleted keys, small pages would need too many requests.
            let query = OriginQuery { prefix, delimiter, after, max: max.max(skipped * 500) };
            let listed = self.origin()?.list(bucket, &query).await?;
            let origin = self.unimported_entries(bucket, &query, listed).await?;
            let mut page = self.list_own_objects(bucket, &request, None).await?;
            page.entries.extend(origin.entries.iter().filter_map(|entry| match entry.object {
                Some(_) => entry.to_record(bucket).map(ListEntry::Object),
                None => Some(ListEntry::CommonPrefix(entry.position.clone())),
            }));
            // The sort is stable, so the bucket's own entry wins.
            page.entries.sort_small_by(|one, other| one.position().cmp(other.position()));
            page.entries.dedup_by(|later, first| later.position() == first.position());
            page.next = earlier_end(page.next, origin.end);
            if let Some(end) = &page.next {
                page.entries.retain(|entry| entry.position() <= &end[..]);
            }
            if page.entries.len() > max {
                page.entries.truncate(max);
                page.next = page.entries.last().map(|it| Bytes::copy_from_slice(it.position()));
            }
            match &page.next {
                Some(end) if page.entries.is_empty() && skipped < EMPTY_PAGES_MAX => {
                    (request.after, skipped) = (end.clone(), skipped + 1);
                }
                _ => return Ok(page),
            }
        }
    }
}

/// Stores the checksums of the whole object that the end of its body has confirmed, unless the
/// origin's description already had some.
pub(crate) fn adopt_checksums(metadata: &mut StoredObject, confirmed: Vec<Checksum>) {
    if metadata.all_checksums().is_empty() {
        (metadata.checksums, metadata.later_checksums) = split_by_compatibility(confirmed);
    }
}
