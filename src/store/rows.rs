//! The row interface used by replicas. It provides durable reads, and atomic updates with group
//! commit.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::Either;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use quorate_macros::boxed;

use super::commit_history::CommitHistory;
use super::committer::{CommitLimits, CommitWait, Committer, ObservedRow};
use super::descriptors::thread_share;
use super::driver;
use super::error::StoreError;
use super::meta::{Batch, Cached, Family, KeyRange, MetaStore};
use super::read_batches::ReadBatches;
use super::scan_cache::ScanCache;
use quorate_base::env::timeline::{self, Resource};
use quorate_base::env::{TaskHandle, Tasks, blocking};

/// One node's rows. Clones share one committer, which stops when the last clone is dropped.
#[derive(Clone)]
pub struct Rows {
    inner: Arc<Inner>,
}

struct Inner {
    committer: Arc<Committer>,
    tasks: Arc<dyn Tasks>,
    /// The permits for reads on blocking threads.
    reads: Arc<Semaphore>,
    batches: ReadBatches,
    _task: TaskHandle,
}

/// Maximum number of concurrent reads on blocking threads. Each holds its thread while the disk hangs.
const CONCURRENT_READS_MAX: usize = 256;

/// The key of a dummy row that is written only to take a position in the commit queue.
const BARRIER_KEY: &[u8] = b"barrier";

/// A change counter for one column family. It covers writes to the family and updates that depended
/// on its rows, and is valid until the node restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FamilyVersion(u64);

/// The result of an update's decision function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowUpdate<T> {
    /// The rows to write. The batch is empty if the newest value needs no change.
    pub batch: Batch,
    /// The value that the update returns once the batch is durable.
    pub outcome: T,
}

impl Rows {
    /// Starts the committer for `meta`.
    #[must_use]
    pub fn start(meta: Arc<dyn MetaStore>, tasks: Arc<dyn Tasks>, limits: CommitLimits) -> Self {
        let committer = Arc::new(Committer::new(meta, limits));
        let task = driver::start("row committer", &committer, Arc::clone(&tasks));
        let reads = Arc::new(Semaphore::new(thread_share(CONCURRENT_READS_MAX)));
        let batches = ReadBatches::default();
        Self { inner: Arc::new(Inner { committer, tasks, reads, batches, _task: task }) }
    }

    /// Records all further commits in `history`.
    pub fn number_commits(&self, history: Arc<CommitHistory>) {
        self.inner.committer.history.get_or_init(|| history);
    }

    /// Returns the durable value of a row. This may block on disk I/O, so do not use it on the
    /// request path.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the row is corrupt.
    pub fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.meta().get(family, key)
    }

    /// Behaves like [`Rows::get`], but moves to a blocking thread if the row must be read from
    /// disk. A slow disk read would otherwise stall every request on the async thread.
    ///
    /// # Errors
    /// Returns the errors of [`Rows::get`], or [`StoreError::Stopping`].
    pub async fn fetch(&self, family: Family, key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        match self.meta().get_cached(family, key)? {
            Cached::Known(value) => Ok(value),
            Cached::Unknown => self.read_from_disk(family, key).await,
        }
    }

    async fn read_from_disk(
        &self,
        family: Family,
        key: &Bytes,
    ) -> Result<Option<Bytes>, StoreError> {
        let key = key.clone();
        self.read_with(move |meta| meta.get(family, &key)).await
    }

    /// Behaves like [`Rows::scan_with`] for `work` that only looks up a few rows. Such work may share
    /// a blocking thread with other lookups.
    pub fn read_with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn MetaStore) -> Result<T, StoreError> + Send + 'static,
    ) -> impl Future<Output = Result<T, StoreError>> {
        match self.meta().has_fast_reads() {
            true => Either::Left(Box::pin(self.read_in_batch(work))),
            false => Either::Right(self.scan_with(work)),
        }
    }

    async fn read_in_batch<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn MetaStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (meta, (sender, receiver)) = (Arc::clone(self.meta()), oneshot::channel());
        let _wait = timeline::wait(Resource::MetadataRead);
        let permit = Arc::clone(&self.inner.reads).acquire_owned().await;
        let read = move || {
            let _permit = permit;
            // The send fails only if the caller has stopped waiting.
            drop(sender.send(work(&*meta)));
        };
        self.inner.batches.submit(&self.inner.tasks, Box::new(read)).await;
        receiver.await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Returns the newest value of a row, which may be pending. Call this only inside an update of
    /// another row, and only if every writer of this row holds the lock of that other row. The
    /// returned value is durable once that update is durable.
    ///
    /// # Errors
    /// Returns the same errors as [`Rows::get`].
    pub fn newest(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.inner.committer.newest(family, key)?.value)
    }

    /// Returns whether a row's newest value is `value`, durable and in memory, under the conditions of [`Rows::newest`].
    #[must_use]
    pub fn is_cached_as(&self, family: Family, key: &[u8], value: &Bytes) -> bool {
        let cached = self.inner.committer.newest_cached(family, key);
        matches!(cached, Ok(Some(row)) if row.pending.is_none() && row.value.as_ref() == Some(value))
    }

    /// Returns the error that has stopped all commits until the node restarts, or `None` if commits
    /// are running.
    #[must_use]
    pub fn stopped(&self) -> Option<StoreError> {
        self.inner.committer.stopped()
    }

    /// Stops all commits as after a failed sync, without blocking.
    pub fn stop(&self, error: StoreError) {
        self.inner.committer.stop(error);
    }

    /// Returns the number of queued updates that are not yet durable.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.inner.committer.waiting()
    }

    /// Returns a number for the oldest update that is not yet durable, which a hung disk never changes.
    #[must_use]
    pub fn oldest_pending(&self) -> Option<u64> {
        self.inner.committer.oldest_pending()
    }

    /// Runs `work`, which may be a long scan, on a blocking thread. It sees only durable rows.
    ///
    /// # Errors
    /// Returns the error of `work`, or [`StoreError::Stopping`].
    pub async fn scan_with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn MetaStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let meta = Arc::clone(self.meta());
        let _wait = timeline::wait(Resource::MetadataRead);
        let permit = match Arc::clone(&self.inner.reads).try_acquire_owned() {
            Ok(permit) => Ok(permit),
            Err(_taken) => Box::pin(Arc::clone(&self.inner.reads).acquire_owned()).await,
        };
        let work = move || {
            let _permit = permit;
            work(&*meta)
        };
        blocking(&self.inner.tasks, work).await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Returns a handle to the scan cache for a scan of `range`. The scan must start after this
    /// call. Use it only for column families that are written exclusively through [`Rows`].
    #[must_use]
    pub fn notes_for(&self, family: Family, range: &KeyRange) -> impl ScanCache + use<'_> {
        self.inner.committer.scan_cache_for(family, range)
    }

    /// Performs an atomic read-modify-write. It passes the newest value of a row (pending or
    /// durable) to `decide` and queues the resulting batch. It returns once that batch is durable.
    /// If the batch is empty, it returns once the value that it read is durable.
    ///
    /// Updates of the same `(family, key)` never run `decide` concurrently. The batch may also
    /// change other rows, but those rows are protected only if all their writers lock this key. An
    /// update that is cancelled while it waits may still become durable.
    ///
    /// # Errors
    /// The outer error is [`StoreError::Full`] (this update and those queued behind it failed, but
    /// later ones may succeed) or [`StoreError::Stopped`] (all later updates fail). The inner error
    /// comes from `decide`, and means that nothing was written.
    pub async fn update<T, E>(
        &self,
        family: Family,
        key: Bytes,
        decide: impl FnOnce(Option<&[u8]>) -> Result<RowUpdate<T>, E>,
    ) -> Result<Result<T, E>, StoreError> {
        self.update_pair((family, key), None, |value, _| decide(value)).await
    }

    /// Behaves like [`Rows::update`], and also passes the newest value of the row `second` to
    /// `decide`. That row must meet the conditions of [`Rows::newest`].
    ///
    /// # Errors
    /// Returns the errors of [`Rows::update`].
    pub async fn update_pair<T, E>(
        &self,
        (family, key): (Family, Bytes),
        second: Option<(Family, &Bytes)>,
        decide: impl FnOnce(Option<&[u8]>, Option<Bytes>) -> Result<RowUpdate<T>, E>,
    ) -> Result<Result<T, E>, StoreError> {
        let committer = &self.inner.committer;
        let mut is_fetched = false;
        let (outcome, wait): (Result<T, E>, CommitWait) = loop {
            let permit = committer.queue_capacity().await?;
            if let Some(_key) = committer.try_lock_key(&key) {
                let read = |family: Family, key: &[u8]| match is_fetched {
                    true => committer.newest(family, key).map(Some),
                    false => committer.newest_cached(family, key),
                };
                let observed = read(family, &key)?;
                let second = match second {
                    Some((family, key)) => read(family, key)?.map(|row| row.value),
                    None => Some(None),
                };
                if let (Some(observed), Some(second)) = (observed, second) {
                    let decided = decide(observed.value.as_deref(), second);
                    break self.queue(decided, &observed, permit)?;
                }
            }
            drop(permit);
            self.load_into_cache(family, &key, second).await?;
            is_fetched = true;
        };
        wait.done().await?;
        Ok(outcome)
    }

    /// Loads the rows of an update into the cache. The caller holds neither the key lock nor a queue
    /// permit, because the disk may be slow.
    #[boxed]
    async fn load_into_cache(
        &self,
        family: Family,
        key: &Bytes,
        second: Option<(Family, &Bytes)>,
    ) -> Result<(), StoreError> {
        let (key, second) = (key.clone(), second.map(|(family, key)| (family, key.clone())));
        let committer = Arc::clone(&self.inner.committer);
        let loaded = self.scan_with(move |meta| {
            committer.wait_for_key_lock(&key);
            meta.get(family, &key)?;
            second.map_or(Ok(None), |(family, key)| meta.get(family, &key))
        });
        loaded.await.map(drop)
    }

    /// Queues the batch that was computed from `observed`, and returns the commit to wait for. The
    /// caller holds the key lock.
    fn queue<T, E>(
        &self,
        decided: Result<RowUpdate<T>, E>,
        observed: &ObservedRow,
        permit: OwnedSemaphorePermit,
    ) -> Result<(Result<T, E>, CommitWait), StoreError> {
        let committer = &self.inner.committer;
        match decided {
            Ok(RowUpdate { batch, outcome }) if !batch.is_empty() => {
                Ok((Ok(outcome), committer.enqueue(batch, Some(observed), permit)?))
            }
            decided => Ok((decided.map(|decided| decided.outcome), committer.watch(observed)?)),
        }
    }

    /// Returns the change counter of `family`, or `None` while a change to it is pending. Rows read
    /// after this call remain valid for as long as the counter is unchanged.
    #[must_use]
    pub fn edition(&self, family: Family) -> Option<FamilyVersion> {
        self.inner.committer.last_durable_batch(family).map(FamilyVersion)
    }

    /// Returns the number of failed group commits. A failure also discards every update that
    /// depended on the failed rows.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.inner.committer.failures()
    }

    /// Writes `batch` without reading existing values, and returns once it is durable.
    ///
    /// # Errors
    /// Returns the outer errors of [`Rows::update`].
    pub async fn commit(&self, batch: Batch) -> Result<(), StoreError> {
        if batch.is_empty() {
            return Ok(());
        }
        let permit = self.inner.committer.queue_capacity().await?;
        self.inner.committer.enqueue(batch, None, permit)?.done().await
    }

    /// Waits until every update decided before this call is durable, and is therefore visible to
    /// scans.
    ///
    /// # Errors
    /// Returns the outer errors of [`Rows::update`].
    #[boxed]
    pub async fn barrier(&self) -> Result<(), StoreError> {
        self.inner.committer.wait_for_key_locks();
        let mut batch = Batch::new();
        batch.put(Family::Local, BARRIER_KEY, Bytes::new());
        self.commit(batch).await
    }

    /// Returns the underlying metadata store, which contains no pending rows.
    #[must_use]
    pub fn meta(&self) -> &Arc<dyn MetaStore> {
        self.inner.committer.meta()
    }
}
