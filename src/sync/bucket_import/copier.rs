//! The answers to clients about keys that are still in the source, and the copy of a key's versions.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::{
    HistoryPage, ImportPlace, MANAGED_ALIAS, OriginEntry, OriginObject, OriginPage, OriginQuery,
    OriginVersion, VersionId, VersionRead, import_of, is_migrating, key_name_of_id,
};
use quorate_cluster::tables::ReadDetail;
use quorate_macros::boxed;
use quorate_network::client::s3::KMS_KEY_METADATA;
use quorate_registry::{BucketRecord, RegistryError};

use super::body::Transfer;
use super::directory::{Caller, DirectoryOpener};
use super::importer::{AWAITED_BYTES_MAX, BACKGROUND_COPIES_MAX, CopyOutcome, running_import};
use super::listing::common_prefix;
use super::migration::{LossKind, SourceSpec};
use super::remote::{intact, malformed};
use super::resume::Download;
use super::source::{Access, Data, History, Scope, Source, SourceBucket, SourceVersion};
use super::{ImportError, Importer};

/// The number of versions up to which a read waits for the copy of its key.
const AWAITED_VERSIONS_MAX: usize = 8;

/// A read starts a copy only if the spare space holds this many of them.
const READ_SHARES: u64 = BACKGROUND_COPIES_MAX as u64;

/// The opened source of this node.
#[derive(Default)]
pub(super) struct SourceCache {
    opener: Mutex<Option<(DirectoryOpener, Caller)>>,
    opened: Mutex<Option<(SourceSpec, Source)>>,
}

/// Returns the start of the bucket's import.
pub(super) fn started(bucket: &BucketRecord) -> UnixMillis {
    import_of(bucket).map_or(UnixMillis(0), |import| import.created)
}

impl Importer {
    /// Lets this node migrate from directories.
    pub fn open_directories_with(&self, opener: DirectoryOpener) {
        *self.sources.opener.lock() = Some((opener, Caller::new(Arc::clone(self.tasks()))));
    }

    pub(super) fn opener(&self) -> Result<(DirectoryOpener, Caller), ImportError> {
        let opener = self.sources.opener.lock().clone();
        opener.ok_or_else(|| ImportError::Invalid("this node cannot read directories".to_owned()))
    }

    #[boxed]
    pub(super) async fn source(&self) -> Result<Source, ImportError> {
        let migration = self.existing_migration()?;
        let cached = self
            .sources
            .opened
            .lock()
            .as_ref()
            .filter(|it| it.0 == migration.source)
            .map(|it| it.1.clone());
        let source = match (cached, &migration.source) {
            (Some(source), _) => return Ok(source.with_regions(&migration.regions)),
            (None, SourceSpec::Server(target)) => {
                Source::server(target, &self.connector, self.clock())?
            }
            (None, SourceSpec::Directory(spec)) => {
                let ((DirectoryOpener { open, .. }, caller), spec) = (self.opener()?, spec.clone());
                Source(Access::Directory(caller.call(move || open(&spec)).await?, caller))
            }
        };
        *self.sources.opened.lock() = Some((migration.source.clone(), source.clone()));
        Ok(source.with_regions(&migration.regions))
    }

    pub(super) fn close_source(&self) {
        *self.sources.opened.lock() = None;
    }

    pub(super) async fn source_bucket(
        &self,
        bucket: &BucketRecord,
    ) -> Result<SourceBucket, ImportError> {
        if !is_migrating(bucket) {
            let origin = self.connect_for(bucket, &running_import(bucket)?.target)?;
            return Ok(SourceBucket::Unversioned(origin));
        }
        let is_versioned =
            self.progress(bucket.id).ok_or_else(unknown_progress)?.verification.is_versioned;
        let scope = if is_versioned { Scope::Versions } else { Scope::Objects };
        Ok(self.source().await?.bucket(bucket.name.as_str(), scope))
    }

    /// Returns whether the bucket's source is a directory or has versions. A plain import can read
    /// any other source.
    pub(super) async fn has_history(&self, bucket: &BucketRecord) -> Result<bool, ImportError> {
        Ok(is_migrating(bucket)
            && (self.is_exhausted(bucket)
                || !matches!(self.source_bucket(bucket).await?, SourceBucket::Unversioned(_))))
    }

    /// Returns whether clients need not consult a directory, because all its keys are copied.
    fn is_exhausted(&self, bucket: &BucketRecord) -> bool {
        self.progress(bucket.id).is_some_and(|it| it.verification.has_copied_all)
            && self.existing_migration().is_ok_and(|it| it.source.kind().is_some())
    }

    async fn history_for_client(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<History, ImportError> {
        match self.is_exhausted(bucket) {
            true => Ok(History::default()),
            false => self.source_bucket(bucket).await?.history(key).await,
        }
    }

    /// Returns whether a client's request for a vacant key must copy anything.
    pub(super) fn may_need_copy(&self, bucket: &BucketRecord) -> bool {
        !(is_migrating(bucket) && self.is_exhausted(bucket))
    }

    /// Looks up a version for a client, and starts the copy of its key.
    #[boxed]
    pub(super) async fn read_version(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        requested: Option<VersionId>,
        want: ReadDetail,
    ) -> Result<VersionRead, ImportError> {
        let history = self.history_for_client(bucket, key).await?;
        let mut versions = history.versions.iter().zip(history.names(started(bucket)));
        let Some((version, name)) = versions.find(|it| requested.is_none_or(|id| it.1.has_id(id)))
        else {
            return Ok(VersionRead::Absent);
        };
        let Some((_, data)) = &version.object else { return Ok(VersionRead::Marker(name)) };
        let size = history.size();
        if history.is_hidden {
            self.keep_served(bucket, key, size).await?;
        }
        // A read must not use the space that the scan leaves for writes.
        let has_room =
            self.check_space(bucket, size).await.is_ok_and(|spare| spare / READ_SHARES > size);
        if size > AWAITED_BYTES_MAX || history.versions.len() > AWAITED_VERSIONS_MAX {
            // The scan copies the key if this node is too busy now.
            let start = || self.start_copy(bucket, (key, Some(size)), BACKGROUND_COPIES_MAX);
            drop((has_room && want == ReadDetail::RecordAndBytes).then(start));
        } else if has_room && self.copy_object(bucket, key, Some(size)).await.is_ok() {
            return Ok(VersionRead::Copied);
        }
        // The version stays readable although a full disk or another version prevents the copy.
        let Some(object) = data.describe(bucket, key).await? else {
            return Ok(VersionRead::Absent);
        };
        let object = self.servable(bucket, object).await?;
        let (catalog, bucket, key) = (self.catalog.clone(), bucket.clone(), key.clone());
        let download = Download {
            catalog,
            bucket,
            key,
            id: name.id(),
            object: object.clone(),
            data: data.clone(),
        };
        let reader = download.into_reader();
        Ok(VersionRead::Object(name, Box::new(object), Some(reader)))
    }

    /// Returns the current object with the attributes of a listing, which decide whether it exists.
    pub(super) async fn describe_current(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<OriginObject>, ImportError> {
        Ok(self
            .history_for_client(bucket, key)
            .await?
            .versions
            .first()
            .and_then(SourceVersion::listed))
    }

    /// Lists the current objects of a bucket that has a history.
    #[boxed]
    pub(super) async fn list_current(
        &self,
        bucket: &BucketRecord,
        query: &OriginQuery,
    ) -> Result<OriginPage, ImportError> {
        if self.is_exhausted(bucket) {
            return Ok(OriginPage::default());
        }
        let page = match self.source_bucket(bucket).await? {
            SourceBucket::Versioned(origin) => return origin.list(query).await,
            source => source.list(query, Scope::Objects).await?,
        };
        let entry = |(position, history): (Bytes, Option<History>)| OriginEntry {
            position,
            object: history.and_then(|it| it.versions.first()?.listed()),
        };
        Ok(OriginPage { entries: page.entries.into_iter().map(entry).collect(), end: page.end })
    }

    /// Works like [`quorate_catalog::Origin::list_histories`] for a bucket that has a history.
    #[boxed]
    pub(super) async fn list_all_versions(
        &self,
        bucket: &BucketRecord,
        query: &OriginQuery,
        marker: Option<VersionId>,
    ) -> Result<HistoryPage, ImportError> {
        let mut listed = HistoryPage::default();
        if self.is_exhausted(bucket) {
            return Ok(listed);
        }
        let source = self.source_bucket(bucket).await?;
        let mut page = source.list(query, Scope::Versions).await?;
        let is_selected =
            query.after.starts_with(&query.prefix) && common_prefix(&query.after, query).is_none();
        if let Some(key) =
            Key::new(query.after.clone()).ok().filter(|_| marker.is_some() && is_selected)
        {
            page.entries.insert(0, (query.after.clone(), Some(source.history(&key).await?)));
        }
        for (position, history) in page.entries {
            let object =
                history.as_ref().map(|_| OriginObject::listed(0, String::new(), UnixMillis(0)));
            listed.page.entries.push(OriginEntry { position: position.clone(), object });
            let Some(history) = history else { continue };
            let names = history.names(started(bucket));
            let start = marker.filter(|_| position == query.after).map(|id| {
                let named =
                    names.iter().find(|it| it.has_id(id)).map(|it| VersionId::Named(it.name));
                named.unwrap_or(id)
            });
            let follows = |it: &OriginVersion| !matches!(start, Some(VersionId::Named(name)) if it.name >= name);
            let versions =
                names.into_iter().zip(history.versions.iter().map(SourceVersion::listed));
            listed.histories.insert(position, versions.filter(|it| follows(&it.0)).collect());
        }
        listed.page.end = page.end;
        Ok(listed)
    }

    /// Copies all versions of a key, oldest first.
    #[boxed]
    pub(super) async fn copy_key(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        transfer: &Arc<Transfer>,
    ) -> Result<CopyOutcome, ImportError> {
        let history = match self.source_bucket(bucket).await? {
            // The download describes the only version.
            SourceBucket::Unversioned(origin) => {
                let data = Data::Remote(Box::new(origin));
                return self
                    .copy_data((bucket, key), (&data, None), ImportPlace::Only, transfer)
                    .await;
            }
            source => source.history(key).await?,
        };
        let names = history.names(started(bucket));
        let mut outcome = CopyOutcome::Absent;
        for (index, (version, name)) in history.versions.iter().zip(&names).enumerate().rev() {
            let noncurrent_null =
                names.iter().skip(1).find(|it| index == 0 && it.is_null).map(|it| it.name);
            let own_place = match index {
                0 => ImportPlace::Current { version: *name, noncurrent_null },
                _ if self.catalog.has_imported((bucket, key), *name).await? => continue,
                _ => ImportPlace::Noncurrent(*name),
            };
            let is_only = names.len() == 1 && name.is_null && version.object.is_some();
            if !is_only && !bucket.is_versioned() {
                return Err(ImportError::Invalid(
                    "the key has versions, but the bucket is not versioned".to_owned(),
                ));
            }
            let place = if is_only { ImportPlace::Only } else { own_place };
            let copied = match &version.object {
                None => self.store_marker((bucket, key), place).await,
                Some((_, data)) => {
                    self.copy_data((bucket, key), (data, Some(version.modified)), place, transfer)
                        .await
                }
            };
            let copied = copied.and_then(|outcome| match outcome {
                CopyOutcome::Absent => Err(malformed("a listed version does not exist")),
                _ => Ok(outcome),
            });
            outcome = match copied {
                Err(error) if is_only || !self.accepts((bucket, key), error.loss()) => {
                    return Err(error.in_version(&version.id));
                }
                Err(_) if index > 0 => continue,
                // A delete marker keeps an older version from passing for the lost one.
                Err(_) => self.store_marker((bucket, key), place).await?,
                Ok(outcome) => outcome,
            };
            if outcome == CopyOutcome::Superseded {
                break;
            }
        }
        Ok(outcome)
    }

    /// Returns whether the operator has accepted this loss for the key.
    fn accepts(&self, (bucket, key): (&BucketRecord, &Key), loss: Option<LossKind>) -> bool {
        self.progress(bucket.id).is_some_and(|it| it.verification.accepts(key.as_bytes(), loss))
    }

    async fn store_marker(
        &self,
        at: (&BucketRecord, &Key),
        place: ImportPlace,
    ) -> Result<CopyOutcome, ImportError> {
        let is_stored = self.migrator().store_imported(at, place, None).await?;
        Ok(if is_stored { CopyOutcome::Copied } else { CopyOutcome::Superseded })
    }

    /// Copies one object. `modified` replaces the date in its headers.
    #[boxed]
    async fn copy_data(
        &self,
        at: (&BucketRecord, &Key),
        (data, modified): (&Data, Option<UnixMillis>),
        place: ImportPlace,
        transfer: &Arc<Transfer>,
    ) -> Result<CopyOutcome, ImportError> {
        let copy = async || {
            let Some((mut object, mut body)) = data.download(at, Arc::clone(self.clock())).await?
            else {
                return Ok(CopyOutcome::Absent);
            };
            object.defects.retain(|_| !self.accepts(at, Some(LossKind::Attributes)));
            object.modified = modified.unwrap_or(object.modified);
            body.transfer = Arc::clone(transfer);
            self.store(at, place, intact(object)?, body).await
        };
        *transfer.other_etag.lock() = None;
        let first = copy().await;
        let has_other_etag = transfer.other_etag.lock().is_some();
        if has_other_etag { copy().await } else { first }
    }

    /// Creates the key that an object's encryption names. An object whose key cannot have that name
    /// gets the default key of SSE-KMS instead.
    #[boxed]
    pub(super) async fn provide_key(&self, object: &mut OriginObject) -> Result<(), ImportError> {
        let Some((_, id)) = object.headers.iter_mut().find(|it| it.0 == KMS_KEY_METADATA) else {
            return Ok(());
        };
        if key_name_of_id(id).is_none() {
            MANAGED_ALIAS.clone_into(id);
        }
        let missing = key_name_of_id(id).filter(|it| self.registry().newest_key(it).is_none());
        let Some(name) = missing else { return Ok(()) };
        match self.registry().create_key(&name).await {
            Ok(_) | Err(RegistryError::CredentialExists) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Prepares an uncopied object for a client, who must meet the same restrictions as with its copy.
    pub(super) async fn servable(
        &self,
        bucket: &BucketRecord,
        object: OriginObject,
    ) -> Result<OriginObject, ImportError> {
        let mut object = intact(object)?;
        if is_migrating(bucket) {
            self.provide_key(&mut object).await?;
        }
        Ok(object)
    }

    /// Works like [`super::migration::Directory::check_space`] for any source.
    #[boxed]
    pub(super) async fn check_space(
        &self,
        bucket: &BucketRecord,
        bytes: u64,
    ) -> Result<u64, ImportError> {
        match self.source_bucket(bucket).await? {
            SourceBucket::Directory { directory, caller, .. } => {
                caller.call(move || directory.check_space(bytes)).await
            }
            _ => Ok(u64::MAX),
        }
    }
}

fn unknown_progress() -> ImportError {
    ImportError::Unavailable("this node has not received the state of the migration yet".to_owned())
}
