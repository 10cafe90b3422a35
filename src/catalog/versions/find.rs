//! Lookup of object versions. It starts from the object record, which identifies the current
//! version.

use std::time::Duration;

use bytes::Bytes;

use crate::changes::delivery_state::DeliveryState;
use crate::error::CatalogError;
use crate::model::records::ObjectRecord;
use crate::model::row_keys::{object_name, object_row};
use crate::origin::history::{OriginVersion, VersionRead};
use crate::origin::{OriginObject, OriginRead, OriginReader, import_of, is_vacant};
use crate::rows::{
    ObjectRow, StoredObject, VersionContents, VersionId, VersionLocation, VersionName, VersionState,
};
use crate::service::{Catalog, ReplicationParams};
use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, UploadId, boxed_future};
use quorate_cluster::tables::{ReadDetail, ServiceLevel};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::cursor::VersionCursor;
use super::rows::version_row;

/// The maximum number of lookups when the current version keeps being deleted concurrently.
const LOOKUPS_MAX: usize = 16;

/// The assumed limit on how far ahead a node's clock was when the node created an upload or stored
/// one of its parts.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3600);

/// Returns a lower bound on the time of any version completed from `upload`, derived from the
/// timestamp in the upload ID.
pub(crate) fn earliest_version_time(upload: UploadId) -> HybridTime {
    let [a, b, c, d, e, f, ..] = *upload.as_bytes();
    let millis = u64::from_be_bytes([0, 0, a, b, c, d, e, f]);
    minus_clock_skew(HybridTime::from_millis(millis))
}

/// Returns the earliest time that another node's clock may have shown when one node's clock showed
/// `time`.
pub fn minus_clock_skew(time: HybridTime) -> HybridTime {
    let skew = u64::try_from(CLOCK_SKEW_MAX.as_millis()).unwrap_or(u64::MAX);
    HybridTime::from_millis(time.millis().saturating_sub(skew))
}

/// The result of a version lookup.
pub struct FoundVersion {
    /// The object, or `None` for a deletion.
    pub object: StoredObject,
    /// The inline data, if it was requested.
    pub inline: Bytes,
    pub(crate) served: ServiceLevel,
    pub(crate) delivery: DeliveryState,
    /// The source of the data, if the object is still in the origin of an import.
    pub(crate) origin: Option<OriginReader>,
    written: HybridTime,
    id: Option<VersionId>,
}

impl FoundVersion {
    /// Returns the version's metadata for the frontends.
    pub(crate) fn to_record(&self, key: &Key) -> ObjectRecord {
        let modified = UnixMillis(self.written.millis());
        ObjectRecord { version: self.id, ..self.object.to_record(key, modified) }
    }
}

impl Catalog {
    /// Finds the given version, or the current version.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchKey`], [`CatalogError::NoSuchVersion`] or
    /// [`CatalogError::DeleteMarker`].
    pub async fn find_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        requested: Option<VersionId>,
        want: ReadDetail,
    ) -> Result<FoundVersion, CatalogError> {
        let row = object_row(bucket, key);
        let not_found = || {
            if requested.is_some() { CatalogError::NoSuchVersion } else { CatalogError::NoSuchKey }
        };
        let (mut import, mut resolved) = (import_of(bucket), requested);
        for _ in 0..LOOKUPS_MAX {
            let read =
                boxed_future(|| self.read::<ObjectRow>(&row, ReplicationParams::of(bucket), want))
                    .await?;
            if import.take().is_some_and(|import| is_vacant(read.row.as_ref(), import.id)) {
                let seen = (read.row.map_or(0, |row| row.bucket_epoch), read.served);
                match boxed_future(|| self.find_in_origin((bucket, key), (requested, want), seen))
                    .await?
                {
                    Some(found) => return Ok(found),
                    None => continue,
                }
            }
            if let Some(id) = resolved.filter(|id| id.is_unresolved()) {
                resolved = Some(self.resolve_foreign((bucket, key), id).await?);
            }
            let current = read.row.ok_or_else(not_found)?;
            let version_state = VersionState::of(&current).ok_or_else(not_found)?;
            if self.needs_fence(bucket, &current)
                && boxed_future(|| self.fence_record(bucket, &row)).await.is_ok()
            {
                continue;
            }
            let name = resolved.map_or(Some(version_state.name), |id| version_state.resolve(id));
            let name = name.ok_or_else(not_found)?;
            let is_current = name == version_state.name;
            let stored = if is_current && version_state.location == VersionLocation::ObjectRecord {
                VersionContents::of(&current, &version_state, read.inline)
            } else {
                let row = version_row(bucket, key, name);
                let stored = boxed_future(|| self.read_version_row(bucket, &row)).await?;
                match stored.filter(|stored| version_state.is_valid_row(name, stored)) {
                    Some(stored) => stored,
                    // The version was deleted, but the object record still points to it. Finish the
                    // deletion before any client observes it.
                    None if is_current => {
                        boxed_future(|| self.finish_current_deletion(bucket, key)).await?;
                        continue;
                    }
                    None => return Err(not_found()),
                }
            };
            let VersionContents { object, is_null, written, inline, tail, .. } = stored;
            if requested.is_some_and(|id| id.is_alias_for(tail)) {
                return Err(not_found());
            }
            let id = if is_null { VersionId::Null } else { VersionId::Named(name) };
            let Some(object) = object else {
                let modified = UnixMillis(written.millis());
                return Err(CatalogError::DeleteMarker { version: id, modified, asked: requested });
            };
            let id = bucket.is_versioned().then_some(id);
            let delivery = DeliveryState {
                outbox: current.outbox,
                bucket_epoch: current.bucket_epoch,
                is_current,
                is_replica: object.is_replica(),
            };
            let (served, origin) = (read.served, None);
            return Ok(FoundVersion { object, inline, served, delivery, origin, written, id });
        }
        let reason = "the key's current version was deleted repeatedly during the read".to_owned();
        Err(CatalogError::SlowDown { reason })
    }

    /// Looks up a key whose row was vacant and had the bucket epoch `row_epoch`. After `None`, the row
    /// must be read again: the key may have been copied, and even removed from the origin since.
    #[boxed]
    async fn find_in_origin(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        (asked, want): (Option<VersionId>, ReadDetail),
        (row_epoch, served): (u64, ServiceLevel),
    ) -> Result<Option<FoundVersion>, CatalogError> {
        if !self.is_import_running(bucket, row_epoch).await? {
            return Ok(None);
        }
        let origin = self.origin()?;
        let only = |it: OriginObject, reader| {
            VersionRead::Object(OriginVersion::only(it.modified), Box::new(it), reader)
        };
        let read = match (origin.open_version((bucket, key), asked, want).await?, want) {
            (Some(read), _) => read,
            _ if asked.is_some_and(|id| id != VersionId::Null) => VersionRead::Absent,
            (None, ReadDetail::RecordAndBytes) => match origin.open(bucket, key).await? {
                OriginRead::Absent | OriginRead::Copied => VersionRead::Absent,
                OriginRead::Remote(object, reader) => only(object, Some(reader)),
            },
            _ => {
                origin.describe(bucket, key).await?.map_or(VersionRead::Absent, |it| only(it, None))
            }
        };
        match read {
            VersionRead::Absent | VersionRead::Copied => Ok(None),
            VersionRead::Marker(it) | VersionRead::Object(it, ..)
                if asked.is_some_and(|id| id.is_alias_for(it.name.tail())) =>
            {
                Err(CatalogError::NoSuchVersion)
            }
            VersionRead::Marker(it) => {
                Err(CatalogError::DeleteMarker { version: it.id(), modified: it.modified, asked })
            }
            VersionRead::Object(version, object, origin) => {
                // Responses name the encryption that the copy will have. This key encrypts nothing.
                let encryption = match object.is_encrypted {
                    true => Box::pin(self.import_encryption(bucket, key, &object)).await,
                    false => Ok(None),
                };
                // Without its KMS key, an object would be open to anonymous readers.
                let encryption = match object.kms_key_id() {
                    Some(_) => encryption?,
                    None => encryption.unwrap_or(None),
                };
                let object = object.into_stored(bucket.settings.class);
                Ok(Some(FoundVersion {
                    written: version.written(),
                    object: StoredObject { encryption, ..object },
                    inline: Bytes::new(),
                    served,
                    delivery: DeliveryState::default(),
                    origin,
                    id: bucket.is_versioned().then_some(version.id()),
                }))
            }
        }
    }

    /// Returns the ID of the version that has the foreign ID `id`, or else `id` itself.
    #[boxed]
    pub(super) async fn resolve_foreign(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        id: VersionId,
    ) -> Result<VersionId, CatalogError> {
        // A version is in its own row before it leaves the object record, so the record goes first.
        let state = self.read_object_row(bucket, key).await?.row.and_then(|it| it.version_state);
        let Some(VersionState { mut name, .. }) = state else { return Ok(id) };
        let object = object_name(&object_row(bucket, key));
        let mut rows = VersionCursor::of_key(&object, ReplicationParams::of(bucket));
        while !id.selects(name) {
            let Some(next) = rows.next_of(&self.coordinator, &object.sort).await? else {
                return Ok(id);
            };
            name = next.0;
        }
        Ok(VersionId::Named(name))
    }

    /// Returns the ID of the version that has the same upload and parts as `completed`. Returns
    /// `None` if there is no such version or the bucket is unversioned.
    pub(crate) async fn version_of_completion(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        completed: &StoredObject,
    ) -> Result<Option<VersionId>, CatalogError> {
        if !bucket.is_versioned() {
            return Ok(None);
        }
        let current = self.read_object_row(bucket, key).await?.row;
        let version_state = current.as_ref().and_then(VersionState::of);
        let (Some(current), Some(version_state)) = (current, version_state) else {
            return Ok(None);
        };
        if current.object.is_some_and(|object| object.is_same_completion(completed)) {
            return Ok(Some(version_state.id()));
        }
        let name = self.version_row_of_completion(bucket, key, completed, &version_state).await?;
        let id = |name| match version_state.null() == Some(name) {
            true => VersionId::Null,
            false => VersionId::Named(name),
        };
        Ok(name.map(id))
    }

    /// Returns the name of the version row that has the same upload and parts as `completed`, if
    /// any.
    pub(super) async fn version_row_of_completion(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        completed: &StoredObject,
        version_state: &VersionState,
    ) -> Result<Option<VersionName>, CatalogError> {
        let Some(upload) = completed.upload else { return Ok(None) };
        let is_match = |stored: VersionContents| {
            stored.object.is_some_and(|object| object.is_same_completion(completed))
        };
        let object = object_name(&object_row(bucket, key));
        let mut rows = VersionCursor::of_key(&object, ReplicationParams::of(bucket));
        let oldest = earliest_version_time(upload).0;
        while let Some((name, row)) = rows.next_of(&self.coordinator, &object.sort).await? {
            if name.not_before() < oldest {
                break;
            }
            if row
                .stored
                .filter(|stored| version_state.is_valid_row(name, stored))
                .is_some_and(is_match)
            {
                return Ok(Some(name));
            }
        }
        // The object written before versioning was enabled sorts as the oldest version, regardless
        // of its age.
        if version_state.null() == Some(VersionName::FIRST) {
            let first = version_row(bucket, key, VersionName::FIRST);
            let exists = self.read_version_row(bucket, &first).await?.is_some_and(is_match);
            return Ok(exists.then_some(VersionName::FIRST));
        }
        Ok(None)
    }
}
