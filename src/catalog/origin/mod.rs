//! The origin of a bucket that is being imported, as the catalog sees it. `quorate_sync::bucket_import`
//! implements the access to the origin, and describes the design.
//!
//! A key is *vacant* if it has no object, no delete marker, and no deletion that the import's
//! subscription retains. The origin determines the state of a vacant key, and of no other key.
//!
//! # Invariants
//! 1. A key that is not vacant stays so until the import ends.
//! 2. An operation that depends on a key's current object first copies that object, if the key is
//!    vacant. Its Paxos round therefore needs no knowledge of the origin.

mod encryption;
pub(crate) mod history;
pub(crate) mod listing;

use std::ops::Range;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;

use crate::LegalHold;
use quorate_base::codec::murmur128;
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_macros::boxed;
use quorate_network::client::s3::KMS_KEY_METADATA;
use quorate_registry::settings::{Purpose, StorageClass, Subscription, SubscriptionId, Tags};
use quorate_registry::{BucketRecord, RetentionMode};

use crate::error::CatalogError;
use crate::model::locks::ObjectLock;
use crate::model::records::{ObjectSettings, PartMetadata};
use crate::rows::{BodyLocation, ObjectRow, StoredObject, VersionId};
use crate::service::Catalog;
use history::{HistoryPage, VersionRead};
use quorate_base::codec::object_checksum::{Checksum, split_by_compatibility};
use quorate_cluster::tables::ReadDetail;

/// The description of an object in the origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OriginObject {
    /// The size, in bytes.
    pub size: u64,
    /// The ETag without quotes.
    pub etag: String,
    /// The last modification time.
    pub modified: UnixMillis,
    /// The [stored headers](crate::NewObject::headers), and those of an object lock.
    pub headers: Vec<(String, String)>,
    /// The tags.
    pub tags: Tags,
    /// The checksums of the whole object.
    pub checksums: Vec<Checksum>,
    /// The sizes of the parts in bytes. The list is empty if there is one part or they are unknown.
    pub parts: Vec<u64>,
    /// Whether the origin stores the object encrypted.
    pub is_encrypted: bool,
    /// The reasons why some attributes are missing here.
    pub defects: Vec<String>,
}

/// Returns a digest of the attributes of an object. It is stored, so it must never change.
#[must_use]
pub fn attribute_digest(headers: &[(String, String)], tags: &Tags, lock: ObjectLock) -> u32 {
    let hash = |parts: [&str; 3]| murmur128(parts.join("\0").as_bytes()) as u32;
    let retention = lock.retention.map(|it| {
        let mode = if it.mode == RetentionMode::Compliance { "c" } else { "g" };
        hash(["r", mode, &(it.until.0 / 1_000).to_string()])
    });
    let hold = (lock.hold == Some(LegalHold::On)).then_some(1);
    let headers = headers.iter().filter(|it| is_stored(&it.0)).map(|it| hash(["h", &it.0, &it.1]));
    let tags = tags.iter().map(|(name, value)| hash(["t", name, value]));
    headers.chain(tags).chain(retention).chain(hold).fold(0, u32::wrapping_add)
}

fn is_stored(header: &str) -> bool {
    !header.starts_with("x-amz-object-lock-") && header != KMS_KEY_METADATA
}

impl OriginObject {
    /// Returns an object with only the attributes that listings report.
    #[must_use]
    pub fn listed(size: u64, etag: String, modified: UnixMillis) -> Self {
        let (headers, tags, checksums, parts, defects, is_encrypted) = <_>::default();
        Self { size, etag, modified, headers, tags, checksums, parts, is_encrypted, defects }
    }

    /// Returns the digest of the headers, the tags and the lock.
    #[must_use]
    pub fn attributes(&self) -> u32 {
        let lock = ObjectLock::of_headers(&self.headers).unwrap_or_default();
        attribute_digest(&self.headers, &self.tags, lock)
    }

    /// Returns the metadata in its stored form, without data.
    pub(super) fn into_stored(mut self, class: StorageClass) -> StoredObject {
        let lock = ObjectLock::of_headers(&self.headers).unwrap_or_default();
        let imported = Some(self.attributes());
        self.headers.retain(|(name, _)| is_stored(name));
        let (checksums, later_checksums) = split_by_compatibility(self.checksums);
        let part = |(number, size)| PartMetadata::new(number, size, Vec::new());
        let written = Some(self.modified);
        StoredObject {
            size: self.size,
            etag: self.etag,
            headers: self.headers,
            checksums,
            later_checksums,
            parts: (1..=u16::MAX).zip(self.parts).map(part).collect(),
            body: BodyLocation::Extents(Vec::new()),
            upload: None,
            lock,
            settings: ObjectSettings { tags: self.tags, written, ..ObjectSettings::default() },
            data_write: None,
            imported,
            stamps: None,
            compression: <_>::default(),
            class,
            encryption: None,
        }
    }
}

/// A function that streams a non-empty range of an object from the origin.
pub type OriginReader =
    Arc<dyn Fn(Range<u64>) -> BoxStream<'static, Result<Bytes, CatalogError>> + Send + Sync>;

/// The result of opening an object in the origin.
pub enum OriginRead {
    /// The origin does not have the key.
    Absent,
    /// The key is no longer vacant, or the import has ended.
    Copied,
    /// The object must be read from the origin.
    Remote(OriginObject, OriginReader),
}

/// A request for a page of the origin's keys.
#[derive(Clone, Debug, Default)]
pub struct OriginQuery {
    /// The prefix that listed keys must have.
    pub prefix: Bytes,
    /// The delimiter that groups keys into common prefixes.
    pub delimiter: Option<Bytes>,
    /// The key or common prefix after which the listing starts.
    pub after: Bytes,
    /// The preferred number of entries.
    pub max: usize,
}

/// A key or a common prefix in the origin.
#[derive(Clone, Debug)]
pub struct OriginEntry {
    /// The key or the common prefix.
    pub position: Bytes,
    /// The object, or `None` for a common prefix.
    pub object: Option<OriginObject>,
}

/// A page of the origin's keys.
#[derive(Clone, Debug, Default)]
pub struct OriginPage {
    /// The entries, in ascending order.
    pub entries: Vec<OriginEntry>,
    /// The position up to which the page is complete, or `None` on the last page.
    pub end: Option<Bytes>,
}

/// Access to the origins of all imports. An origin that cannot be reached is always an error, and
/// never an absent key.
#[async_trait]
pub trait Origin: Send + Sync + 'static {
    /// Returns the metadata of an object, or `None` if the origin does not have the key.
    async fn describe(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<OriginObject>, CatalogError>;

    /// Prepares an object for reading. It does not wait for the copy of a large object.
    async fn open(&self, bucket: &BucketRecord, key: &Key) -> Result<OriginRead, CatalogError>;

    /// Copies an object into the bucket, if the origin has the key.
    async fn copy(&self, bucket: &BucketRecord, key: &Key) -> Result<(), CatalogError>;

    /// Lists one page. A page that is not the last one has at least one entry.
    async fn list(
        &self,
        bucket: &BucketRecord,
        query: &OriginQuery,
    ) -> Result<OriginPage, CatalogError>;

    /// Looks up a version, or the current one. Returns `None` if the origin has no history.
    async fn open_version(
        &self,
        _key: (&BucketRecord, &Key),
        _version: Option<VersionId>,
        _want: ReadDetail,
    ) -> Result<Option<VersionRead>, CatalogError> {
        Ok(None)
    }

    /// Works like [`Origin::list`] for all versions. With a `marker`, the page also has the versions
    /// of the key `query.after` that follow it.
    async fn list_histories(
        &self,
        bucket: &BucketRecord,
        query: &OriginQuery,
        _marker: Option<VersionId>,
    ) -> Result<HistoryPage, CatalogError> {
        Ok(HistoryPage { page: self.list(bucket, query).await?, ..HistoryPage::default() })
    }
}

/// Returns the subscription of the bucket's import, if one is running.
#[must_use]
pub fn import_of(bucket: &BucketRecord) -> Option<&Subscription> {
    bucket.settings.subscriptions.of(Purpose::Import).next()
}

/// Returns whether the origin of `import` determines the state of the key with this row.
pub(super) fn is_vacant(row: Option<&ObjectRow>, import: SubscriptionId) -> bool {
    row.is_none_or(|row| {
        let is_deleted = row.outbox.as_ref().is_some_and(|it| it.pending(import).next().is_some());
        row.object.is_none() && row.version_state.is_none() && !is_deleted
    })
}

impl Catalog {
    /// Sets the access to the origins of imports. Only the first call has an effect.
    pub fn rely_on_origin(&self, origin: Weak<dyn Origin>) {
        self.origin.get_or_init(|| origin);
    }

    pub(super) fn origin(&self) -> Result<Arc<dyn Origin>, CatalogError> {
        self.origin.get().and_then(Weak::upgrade).ok_or_else(|| CatalogError::BytesUnavailable {
            reason: "the bucket is being imported, and this node cannot reach its origin".into(),
        })
    }

    /// Returns whether the import of `bucket` is still running. Call this after reading rows, with
    /// the newest bucket epoch among them. The end of an import releases its deletions, so a row
    /// that was read afterwards may only appear vacant.
    pub(super) async fn is_import_running(
        &self,
        bucket: &BucketRecord,
        row_epoch: u64,
    ) -> Result<bool, CatalogError> {
        let import = |bucket: &BucketRecord| import_of(bucket).map(|it| it.id);
        let current = self.registry.bucket_by_id(bucket.id).ok_or(CatalogError::NoSuchBucket)?;
        let current = match row_epoch > current.epoch {
            true => import(&self.registry.refresh_bucket(&current).await?),
            false => import(&current),
        };
        Ok(current.is_some() && current == import(bucket))
    }

    /// Returns the origin if it determines the state of `key`.
    #[boxed]
    pub async fn origin_if_vacant(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<Arc<dyn Origin>>, CatalogError> {
        let Some(import) = import_of(bucket) else { return Ok(None) };
        let row = self.read_object_row(bucket, key).await?.row;
        let epoch = row.as_ref().map_or(0, |row| row.bucket_epoch);
        match is_vacant(row.as_ref(), import.id) && self.is_import_running(bucket, epoch).await? {
            true => self.origin().map(Some),
            false => Ok(None),
        }
    }

    /// Returns the time of the latest write or deletion that the record of `key` has seen.
    #[boxed]
    pub async fn last_change(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<UnixMillis>, CatalogError> {
        let row = self.read_object_row(bucket, key).await?.row;
        Ok(row.map(|row| UnixMillis(row.written().millis())))
    }

    /// Copies `key` from the origin if the bucket is being imported and the key is vacant.
    ///
    /// # Errors
    /// Returns an unavailability error if the object could not be copied.
    #[boxed]
    pub async fn fetch_from_origin(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<(), CatalogError> {
        if import_of(bucket).is_none() {
            return Ok(());
        }
        match self.origin_if_vacant(bucket, key).await? {
            Some(origin) => origin.copy(bucket, key).await,
            None => Ok(()),
        }
    }
}
