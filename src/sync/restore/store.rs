//! The write of one archived item into a bucket, and its comparison with what the bucket has.

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};

use quorate_base::codec::decode_message;
use quorate_base::codec::object_checksum::split_by_compatibility;
use quorate_base::types::Key;
use quorate_catalog::operations::{RecordUpdate, SmallBodies};
use quorate_catalog::stored::StoredObject;
use quorate_catalog::{
    BodyError, BodyMd5, BodySource, Catalog, CatalogError, Encryption, ImportPlace, NewEncryption,
    Position, RestoredPlace, VerifiedBody, WriteContext,
};
use quorate_delivery::{SourceEncryption, SourceObject};
use quorate_macros::boxed;
use quorate_registry::settings::ChangeSource;
use quorate_registry::{BucketRecord, KeyName};
use quorate_values::{EntryRestore, SavedEntry, Values as _};

use crate::archive::live::{self, Live};
use crate::archive::{ArchiveError, Facts, Item, Provider};

use super::job::{Job, RestoreMode};

pub(super) type Data = BoxStream<'static, Result<Bytes, ArchiveError>>;

/// The data of an item, which the provider has already verified.
struct ArchivedBody {
    data: Data,
    length: u64,
    /// The error that ended the data. The catalog would not pass its kind on.
    failure: Option<ArchiveError>,
}

#[boxed]
impl BodySource for ArchivedBody {
    fn length(&self) -> Option<u64> {
        Some(self.length)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        self.data
            .try_next()
            .await
            .map_err(|error| BodyError::Broken { reason: self.failure.insert(error).to_string() })
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        // The object keeps its ETag and checksums.
        Ok(VerifiedBody { md5: BodyMd5::Known([0; 16]), checksums: Vec::new() })
    }
}

/// The bucket that a job fills.
pub(super) struct Destination<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) provider: &'a Provider,
    pub(super) bucket: &'a BucketRecord,
    pub(super) mode: RestoreMode,
    /// The generation of the job.
    pub(super) generation: u64,
}

impl Destination<'_> {
    /// Fails if a command has cancelled or replaced the job, since a batch can take long.
    fn check_job(&self) -> Result<(), ArchiveError> {
        let job = Job::of(self.catalog.registry(), self.bucket.name.as_str());
        let own = job.filter(|it| it.generation == self.generation);
        own.map(drop).ok_or_else(|| ArchiveError::Other("the restore was cancelled".to_owned()))
    }

    async fn encryption(
        &self,
        key: &Key,
        object: &SourceObject,
    ) -> Result<Option<Box<Encryption>>, CatalogError> {
        let (requested, attributes) = match &object.encryption {
            SourceEncryption::Plain if !self.catalog.registry().encrypts_all() => return Ok(None),
            SourceEncryption::Customer(_) => return Ok(None),
            SourceEncryption::Plain | SourceEncryption::Cluster => {
                (NewEncryption::Cluster, <_>::default())
            }
            SourceEncryption::Named(name, attributes) => {
                let name = Some(name.clone()).filter(|it| *it != KeyName::default_key());
                (NewEncryption::Named(name), attributes.clone())
            }
        };
        let encryption = self.catalog.new_encryption(self.bucket, key, &requested).await?;
        Ok(Some(Box::new(encryption.with_kms_attributes(attributes)?)))
    }

    /// Stores the data of an object, and returns its record.
    #[boxed]
    async fn store_object(
        &self,
        key: &Key,
        object: &SourceObject,
        data: Data,
    ) -> Result<RecordUpdate, ArchiveError> {
        let (catalog, bucket) = (self.catalog, self.bucket);
        // The comparison reports a class for which the cluster has too few nodes.
        let class = [object.class, bucket.settings.class]
            .into_iter()
            .find(|it| catalog.code_of(*it, bucket).is_ok());
        let (class, original) = (class.unwrap_or_default(), self.encryption(key, object).await?);
        let params = catalog.extent_write_params_for_class(
            class,
            bucket,
            key,
            catalog.coordinator().context().now(),
        )?;
        let mut body = ArchivedBody { data, length: object.data_length(), failure: None };
        let stored = Box::pin(catalog.store_body(
            bucket,
            params,
            &mut body,
            original.clone(),
            SmallBodies::Store,
        ))
        .await;
        let mut stored = stored.map_err(|error| body.failure.take().unwrap_or(error.into()))?;
        if let (Some(encryption), Some(original)) = (&mut stored.encryption, original) {
            Box::pin(catalog.follow_rotation(bucket, key, encryption, *original)).await;
            encryption.sizes = Vec::from_iter((!object.parts.is_empty()).then_some(stored.size));
        }
        let object = object.clone();
        if let SourceEncryption::Customer(encryption) = object.encryption {
            stored.encryption = Some(encryption);
        }
        let (checksums, later_checksums) = split_by_compatibility(object.checksums);
        let object = Some(StoredObject {
            size: object.size,
            etag: object.etag,
            headers: object.headers,
            checksums,
            later_checksums,
            parts: object.parts,
            body: stored.body_location,
            upload: None,
            lock: if bucket.lock.is_some() { object.lock } else { <_>::default() },
            settings: object.settings,
            data_write: None,
            imported: None,
            class,
            encryption: stored.encryption,
            stamps: None,
            compression: stored.compression,
        });
        Ok(RecordUpdate { object, inline: stored.inline, ..RecordUpdate::default() })
    }

    /// Writes an item. `place` is that of a version in a new bucket.
    #[boxed]
    pub(super) async fn write(
        &self,
        key: &Key,
        (facts, place): (&Facts, ImportPlace),
        data: Data,
    ) -> Result<(), ArchiveError> {
        let overwrites = self.mode == RestoreMode::Overwrite;
        let Some(version) = facts.version() else {
            let encoded = data.try_collect::<Vec<_>>().await?.concat();
            let saved: SavedEntry = decode_message(&encoded).map_err(|_| ArchiveError::Format)?;
            let how = if self.mode == RestoreMode::New {
                EntryRestore::Former
            } else {
                EntryRestore::New { overwrites }
            };
            self.check_job()?;
            return Ok(self.catalog.kv().restore_entry((self.bucket, key), saved, how).await?);
        };
        let started_at = self.catalog.coordinator().context().now();
        let mut new = match &version.object {
            Some(object) => self.store_object(key, object, data).await?,
            None => RecordUpdate::default(),
        };
        // In an existing bucket, lifecycle rules would expire an object with an old date at once.
        if self.mode == RestoreMode::New {
            new.object.iter_mut().for_each(|it| it.settings.written = Some(version.modified));
        }
        let (place, source) = match self.mode {
            RestoreMode::New => {
                (RestoredPlace::Former(place), ChangeSource::Import("(restore)".to_owned()))
            }
            _ => (RestoredPlace::New { overwrites }, ChangeSource::Client),
        };
        self.check_job()?;
        let catalog = self.catalog.with_context(WriteContext::of(source));
        Ok(catalog.commit_restored((self.bucket, key), place, new, started_at).await?)
    }

    /// Deletes the current object or the entry at `position`.
    #[boxed]
    pub(super) async fn delete(&self, position: &Position) -> Result<(), ArchiveError> {
        self.check_job()?;
        match position {
            Position::Version(key, _) => {
                self.catalog.delete_object(self.bucket, key, <_>::default()).await?;
            }
            Position::Entry(key) => {
                let how = EntryRestore::New { overwrites: true };
                self.catalog
                    .kv()
                    .restore_entry((self.bucket, key), SavedEntry::default(), how)
                    .await?;
            }
        }
        Ok(())
    }

    async fn read(&self, position: &Position) -> Result<Option<Live>, CatalogError> {
        match position {
            Position::Version(key, _) if self.mode != RestoreMode::New => {
                let current = live::read_version(self.catalog, (self.bucket, key), None).await?;
                Ok(current.filter(|it| it.facts.version().is_some_and(|it| it.object.is_some())))
            }
            _ => live::read(self.catalog, &self.provider.key, self.bucket, position).await,
        }
    }

    /// Returns the first attribute in which `found` is not what a restore of `wanted` yields.
    fn differing(&self, wanted: &Facts, found: &Facts) -> Option<&'static str> {
        let is_exact = self.mode == RestoreMode::New;
        let (wanted, found) = match (wanted, found) {
            (Facts::Version(wanted), Facts::Version(found)) => (wanted, found),
            (Facts::Entry { content, .. }, Facts::Entry { content: other, .. })
                if content == other =>
            {
                return (is_exact && !wanted.is_same(found)).then_some("entity tag");
            }
            _ => return Some("value"),
        };
        if is_exact && (wanted.is_null, wanted.modified) != (found.is_null, found.modified) {
            return Some("date");
        }
        let (Some(ours), Some(theirs)) = (&found.object, &wanted.object) else {
            return (found.object != wanted.object).then_some("kind");
        };
        let is_encrypted_anyway = theirs.encryption == SourceEncryption::Plain
            && ours.encryption == SourceEncryption::Cluster;
        // In place, a later write may have added to the lock, and nothing can take that away.
        let now = self.catalog.coordinator().context().clock.wall();
        let keeps_lock = theirs.lock.is_kept_by(&ours.lock, now);
        let attributes = [
            (
                (ours.size, &ours.etag, &ours.parts) == (theirs.size, &theirs.etag, &theirs.parts),
                "ETag",
            ),
            ((&ours.headers, &ours.checksums) == (&theirs.headers, &theirs.checksums), "metadata"),
            (ours.settings == theirs.settings, "owner, ACL or tags"),
            (ours.lock == theirs.lock || !is_exact && keeps_lock, "lock"),
            (ours.encryption == theirs.encryption || is_encrypted_anyway, "encryption"),
            (ours.class == theirs.class, "storage class"),
        ];
        attributes.into_iter().find(|it| !it.0).map(|it| it.1)
    }

    /// Describes how the bucket differs from `wanted` at `position`, if it does.
    #[boxed]
    pub(super) async fn compare(
        &self,
        position: &Position,
        wanted: Option<&Item>,
    ) -> Result<Option<String>, ArchiveError> {
        let (found, now) = (self.read(position).await?, self.catalog.kv().now());
        let has_expired = |facts: &Facts| matches!(facts, Facts::Entry { expires: Some(time), .. } if *time <= now);
        let (found, wanted) = match (
            found.filter(|it| !has_expired(&it.facts)),
            wanted.filter(|it| !has_expired(&it.facts)),
        ) {
            (Some(found), Some(wanted)) => (found, wanted),
            (None, None) => return Ok(None),
            (None, Some(_)) => return Ok(Some("is missing".to_owned())),
            (Some(_), None) => return Ok(Some("is not in the backup".to_owned())),
        };
        if let Some(attribute) = self.differing(&wanted.facts, &found.facts) {
            return Ok(Some(format!("differs in its {attribute}")));
        }
        let mut pieces = found.open(self.catalog, self.bucket, 0).await?;
        for blob in wanted.body.iter().filter(|_| wanted.facts.version().is_some()) {
            let piece = match pieces.take(blob.size as usize).await {
                // The bucket may have lost this data long ago, so a wait could last forever.
                Err(error @ CatalogError::BytesUnavailable { .. })
                    if self.mode != RestoreMode::New =>
                {
                    return Ok(Some(format!("cannot be read: {error}")));
                }
                piece => piece?,
            };
            if self.provider.compute(piece.len(), move |key| key.mac(&piece)).await? != blob.mac {
                return Ok(Some("differs in its data".to_owned()));
            }
        }
        Ok(None)
    }
}

/// Returns the data of an item that was read together with others.
pub(super) fn prefetched(data: Result<Bytes, ArchiveError>) -> Data {
    futures_util::stream::iter([data]).boxed()
}
