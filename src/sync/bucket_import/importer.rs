//! The importer, which serves the catalog's requests for the origins of imports and copies objects.
//!
//! Each copy runs in its own task, which all requests for the key on this node share. A client that
//! times out and retries therefore does not start the copy again.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use http::{HeaderMap, HeaderValue, header};
use parking_lot::Mutex;
use quorate_macros::boxed;
use tokio::sync::oneshot;

use quorate_base::env::{Clock, Tasks, is_bulk, log};
use quorate_base::types::{BucketId, Key};
use quorate_catalog::{
    Catalog, CatalogError, HistoryPage, ImportPlace, MIGRATION_TARGET, Origin, OriginObject,
    OriginPage, OriginQuery, OriginRead, VersionId, VersionRead, WriteContext, import_of,
    is_migrating,
};
use quorate_cluster::tables::ReadDetail;
use quorate_network::client::outbound::Connector;
use quorate_registry::settings::{ChangeSource, Subscription, SubscriptionId};
use quorate_registry::{BucketRecord, Registry, Target};

use super::body::{OriginBody, Transfer};
use super::copier::SourceCache;
use super::error::ImportError;
use super::metrics;
use super::remote::{RemoteOrigin, importer_agent};
use crate::target_clients::S3Clients;

/// Size up to which a read waits for the object's copy, in bytes. A GET streams a larger object from
/// the origin while it is copied in the background.
pub(super) const AWAITED_BYTES_MAX: u64 = 4 << 20;
/// Size up to which an object is stored in one write, in bytes. At the lowest rate that an origin
/// may have, that write takes 18 minutes.
const SINGLE_WRITE_BYTES_MAX: u64 = 4 << 20;
/// Maximum number of concurrent copies on one node.
const COPIES_MAX: usize = 128;
/// Number of concurrent copies at which a read no longer starts a copy in the background.
pub(super) const BACKGROUND_COPIES_MAX: usize = 24;

/// The result of a copy that did not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyOutcome {
    Copied,
    /// The key was no longer vacant, or the import had ended.
    Superseded,
    /// The origin does not have the key.
    Absent,
}

/// The bucket, the import and the key of a copy.
type CopyId = (BucketId, Option<SubscriptionId>, Key);
type CopyResult = Result<CopyOutcome, ImportError>;
type SharedCopy = Shared<BoxFuture<'static, CopyResult>>;

/// A node's component for imports.
pub struct Importer {
    pub(super) catalog: Catalog,
    clients: S3Clients,
    pub(super) connector: Arc<dyn Connector>,
    pub(super) sources: SourceCache,
    pub(super) this: Weak<Self>,
    copies: Mutex<BTreeMap<CopyId, (SharedCopy, Arc<Transfer>)>>,
}

impl Importer {
    /// Creates the importer and connects `catalog` to it. The caller must keep the importer, and
    /// start [`Importer::worker`].
    #[must_use]
    pub fn new(catalog: Catalog, connector: Arc<dyn Connector>) -> Arc<Self> {
        Arc::new_cyclic(|this: &Weak<Self>| {
            catalog.rely_on_origin(Weak::<Self>::clone(this));
            let clients = S3Clients::new(Arc::clone(&connector));
            let (this, sources, copies) =
                (Weak::clone(this), SourceCache::default(), Mutex::default());
            Self { catalog, clients, connector, sources, this, copies }
        })
    }

    pub(super) fn registry(&self) -> &Registry {
        self.catalog.registry()
    }

    pub(super) fn clock(&self) -> &Arc<dyn Clock> {
        &self.catalog.coordinator().context().clock
    }

    pub(super) fn tasks(&self) -> &Arc<dyn Tasks> {
        &self.catalog.coordinator().context().tasks
    }

    /// Returns the target with this name.
    pub(super) fn target(&self, name: &str) -> Result<Arc<Target>, ImportError> {
        self.registry().target(name).ok_or_else(|| {
            let reason = format!("the target '{name}' does not exist; see 'quorate target list'");
            ImportError::Invalid(reason)
        })
    }

    /// Returns a client for the bucket that `target` names.
    pub(super) fn connect(&self, target: &Target) -> Result<RemoteOrigin, ImportError> {
        let client = self.clients.of(target, self.registry(), self.clock());
        client.map(RemoteOrigin).map_err(|error| {
            ImportError::Invalid(format!("cannot import from '{}': {error}", target.name))
        })
    }

    /// Returns a client that imports from the target `name` into `bucket`.
    pub(super) fn connect_for(
        &self,
        bucket: &BucketRecord,
        name: &str,
    ) -> Result<RemoteOrigin, ImportError> {
        let target = self.target(name)?;
        if !target.allows(bucket) {
            let reason = format!("the target '{name}' does not allow the bucket '{}'", bucket.name);
            return Err(ImportError::Invalid(reason));
        }
        let agent = HeaderValue::from_str(&importer_agent(bucket.id)).ok();
        let headers: HeaderMap =
            agent.map(|agent| (header::USER_AGENT, agent)).into_iter().collect();
        Ok(RemoteOrigin(self.connect(&target)?.0.with_headers(headers)))
    }

    /// Returns the origin of the import that `bucket` has.
    pub(super) async fn origin_of(
        &self,
        bucket: &BucketRecord,
    ) -> Result<RemoteOrigin, ImportError> {
        let origin = self.source_bucket(bucket).await?.remote().cloned();
        origin.ok_or_else(|| ImportError::Invalid("the source is not a server".to_owned()))
    }

    /// Returns the number of bytes that the running copies into `bucket` have received.
    pub(super) fn received_bytes(&self, bucket: BucketId) -> u64 {
        let copies = self.copies.lock();
        let running = copies.iter().filter(|(id, _)| id.0 == bucket);
        running.map(|(_, (_, transfer))| transfer.received.load(Ordering::Relaxed)).sum()
    }

    /// Returns whether the import that `bucket` has is still running, as far as this node knows.
    pub(super) fn is_running(&self, bucket: &BucketRecord) -> bool {
        let current = self.registry().bucket_by_id(bucket.id).zip(import_of(bucket));
        current
            .is_some_and(|(bucket, import)| bucket.settings.subscriptions.get(import.id).is_some())
    }

    /// Starts to copy `key`, or joins its running copy. Returns an error if `copies_max` copies of
    /// other keys are running.
    pub(super) fn start_copy(
        &self,
        bucket: &BucketRecord,
        (key, size): (&Key, Option<u64>),
        copies_max: usize,
    ) -> Result<SharedCopy, ImportError> {
        let busy = || ImportError::Unavailable("this node is copying too many objects".to_owned());
        let id = (bucket.id, import_of(bucket).map(|import| import.id), key.clone());
        let (sender, receiver) = oneshot::channel();
        let stopped = |_| Err(ImportError::Unavailable("this node is shutting down".to_owned()));
        let copy = receiver.map(move |result| result.unwrap_or_else(stopped)).boxed().shared();
        let importer = self.this.upgrade().ok_or_else(busy)?;
        let transfer = Arc::<Transfer>::default();
        {
            let mut copies = self.copies.lock();
            if let Some((running, _)) = copies.get(&id) {
                return Ok(running.clone());
            }
            if copies.len() >= copies_max.min(COPIES_MAX) {
                return Err(busy());
            }
            copies.insert(id.clone(), (copy.clone(), Arc::clone(&transfer)));
        }
        let bucket = bucket.clone();
        let task = async move {
            let result = importer.copy_key((&bucket, &id.2), &transfer).await;
            importer.copies.lock().remove(&id);
            let label = match &result {
                Ok(CopyOutcome::Copied) => "copied",
                Ok(CopyOutcome::Superseded) => "superseded",
                Ok(CopyOutcome::Absent) => "absent",
                Err(_) => "failed",
            };
            metrics::COPIES.with_label_values(&[label]).inc();
            drop(sender.send(result));
        };
        let tasks = self.tasks();
        match is_bulk(size) {
            true => tasks.spawn_bulk("import copy", task.boxed()).detach(),
            false => tasks.spawn("import copy", task.boxed()).detach(),
        }
        Ok(copy)
    }

    /// Copies `key`, and waits for the result.
    pub(super) async fn copy_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        size: Option<u64>,
    ) -> CopyResult {
        self.start_copy(bucket, (key, size), COPIES_MAX)?.await
    }

    /// Returns the catalog for the writes of a migration, which no quota limits.
    pub(super) fn migrator(&self) -> Catalog {
        self.catalog
            .with_context(WriteContext::of(ChangeSource::Import(MIGRATION_TARGET.to_owned())))
    }

    /// Stores one object.
    #[boxed]
    pub(super) async fn store(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        place: ImportPlace,
        mut object: OriginObject,
        mut body: OriginBody,
    ) -> CopyResult {
        let (size, migrator) = (object.size, is_migrating(bucket).then(|| self.migrator()));
        if migrator.is_some() {
            self.provide_key(&mut object).await?;
        }
        let catalog = migrator.as_ref().unwrap_or(&self.catalog);
        let is_stored = match size > SINGLE_WRITE_BYTES_MAX {
            true => {
                catalog.uploads().import_in_chunks((bucket, key), place, object, &mut body).await?
            }
            false => {
                catalog.store_imported((bucket, key), place, Some((object, &mut body))).await?
            }
        };
        metrics::COPIED_BYTES.inc_by(if is_stored { size } else { 0 });
        Ok(if is_stored { CopyOutcome::Copied } else { CopyOutcome::Superseded })
    }

    async fn open_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<OriginRead, ImportError> {
        let origin = self.origin_of(bucket).await?;
        let Some(head) = origin.head(key).await? else { return Ok(OriginRead::Absent) };
        if head.size > AWAITED_BYTES_MAX {
            // The scan copies the object if this node is too busy now.
            drop(self.start_copy(bucket, (key, Some(head.size)), BACKGROUND_COPIES_MAX));
        } else {
            match self.copy_object(bucket, key, Some(head.size)).await {
                Ok(CopyOutcome::Absent) => return Ok(OriginRead::Absent),
                Ok(CopyOutcome::Copied | CopyOutcome::Superseded) => return Ok(OriginRead::Copied),
                // The object stays readable although a quota or a full disk prevents its copy.
                Err(ImportError::Unavailable(_)) => {}
                Err(error) => {
                    return self.keep_served(bucket, key, head.size).await.and(Err(error));
                }
            }
        }
        self.keep_served(bucket, key, head.size).await?;
        let object = self.servable(bucket, origin.complete(bucket, key, &head).await?).await?;
        let (key, described) = (key.clone(), object.clone());
        let reader = move |range| origin.clone().read(key.clone(), &described, range);
        Ok(OriginRead::Remote(object, Arc::new(reader)))
    }

    async fn describe_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<OriginObject>, ImportError> {
        if self.has_history(bucket).await? {
            return self.describe_current(bucket, key).await;
        }
        let described = self.origin_of(bucket).await?.describe(bucket, key).await?;
        let Some(object) = described else { return Ok(None) };
        // A small object must be copied anyway, and a listing can cost the origin more than that copy.
        let is_copied = object.size <= AWAITED_BYTES_MAX
            && self.copy_object(bucket, key, Some(object.size)).await == Ok(CopyOutcome::Copied);
        if !is_copied {
            self.keep_served(bucket, key, object.size).await?;
        }
        self.servable(bucket, object).await.map(Some)
    }

    async fn list_page(
        &self,
        bucket: &BucketRecord,
        query: &OriginQuery,
    ) -> Result<OriginPage, ImportError> {
        if self.has_history(bucket).await? {
            return self.list_current(bucket, query).await;
        }
        let (origin, progress) =
            (self.origin_of(bucket).await?, self.progress(bucket.id).unwrap_or_default());
        if !progress.is_unsorted {
            origin.list(query).await
        } else if progress.has_copied_all() {
            Ok(OriginPage::default())
        } else {
            origin.list_unsorted(query).await
        }
    }
}

/// Returns the subscription of the bucket's import.
pub(super) fn running_import(bucket: &BucketRecord) -> Result<&Subscription, ImportError> {
    import_of(bucket).ok_or_else(|| {
        ImportError::Conflict(format!("the bucket '{}' is not being imported", bucket.name))
    })
}

/// Counts a client's request to the origin, and converts its error.
fn for_client<T>(bucket: &BucketRecord, result: Result<T, ImportError>) -> Result<T, CatalogError> {
    let label = if result.is_ok() { "ok" } else { "failed" };
    metrics::CLIENT_REQUESTS.with_label_values(&[label]).inc();
    result.map_err(|error| {
        log::debug!(bucket = %bucket.name, %error, "request to the origin of an import failed");
        error.into()
    })
}

#[boxed]
impl Origin for Importer {
    async fn describe(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<OriginObject>, CatalogError> {
        for_client(bucket, self.describe_object(bucket, key).await)
    }

    async fn open(&self, bucket: &BucketRecord, key: &Key) -> Result<OriginRead, CatalogError> {
        for_client(bucket, self.open_object(bucket, key).await)
    }

    async fn copy(&self, bucket: &BucketRecord, key: &Key) -> Result<(), CatalogError> {
        if !self.may_need_copy(bucket) {
            return Ok(());
        }
        for_client(bucket, self.copy_object(bucket, key, None).await.map(drop))
    }

    async fn list(
        &self,
        bucket: &BucketRecord,
        query: &OriginQuery,
    ) -> Result<OriginPage, CatalogError> {
        for_client(bucket, self.list_page(bucket, query).await)
    }

    async fn open_version(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        version: Option<VersionId>,
        want: ReadDetail,
    ) -> Result<Option<VersionRead>, CatalogError> {
        if !self.has_history(bucket).await? {
            return Ok(None);
        }
        for_client(bucket, self.read_version((bucket, key), version, want).await.map(Some))
    }

    async fn list_histories(
        &self,
        bucket: &BucketRecord,
        query: &OriginQuery,
        marker: Option<VersionId>,
    ) -> Result<HistoryPage, CatalogError> {
        if !self.has_history(bucket).await? {
            return Ok(HistoryPage { page: self.list(bucket, query).await?, ..<_>::default() });
        }
        for_client(bucket, self.list_all_versions(bucket, query, marker).await)
    }
}
