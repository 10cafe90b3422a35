//! The background scan, which copies the objects that no client has asked for and ends the import.
//!
//! One live member scans each bucket. It makes passes over the origin's listing, and copies every
//! key that is still vacant. A pass after the first that finds nothing to do is the comparison that
//! ends the import.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use quorate_network::client::s3::RemoteError;
use tokio::sync::Semaphore;

use quorate_base::env::{Monotonic, NextStep, Step, TaskHandle, Worker, log};
use quorate_base::types::{BucketId, ExponentialBackoff, Key, NodeId};
use quorate_catalog::{ImportState, MIGRATION_TARGET, OriginObject, import_of, is_migrating};
use quorate_cluster::membership::Liveness;
use quorate_registry::BucketRecord;
use quorate_registry::settings::SubscriptionId;

use super::error::ImportError;
use super::importer::{CopyOutcome, Importer};
use super::metrics;
use super::migration::{Migration, Stage};
use super::progress::{DOCUMENT_PREFIX, ImportPhase, PassCounts, Progress};

/// Interval at which a node checks which buckets it must scan.
const ASSIGNMENT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of objects that the scans of one node copy concurrently.
pub(super) const CONCURRENT_COPIES: usize = 16;
/// Number of objects, and their size in bytes, at which a batch of copies ends before its page does.
/// The number of copied objects advances only between batches.
pub(super) const BATCH_OBJECTS: usize = 128;
pub(super) const BATCH_BYTES: u64 = 1 << 30;
/// Time at the bandwidth limit above which the listed size of an object is confirmed first.
const UNCONFIRMED_COST_MAX: Duration = Duration::from_secs(60);
/// Minimum interval at which a scan stores its position.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// Delay after the origin or the bucket could not be listed.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Number of consecutive failed attempts after which the error is reported.
const FAILURES_REPORTED: u32 = 2;
/// Delay before a comparison that follows one which could not end the import. It doubles with each
/// such comparison.
const PASS_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(5), Duration::from_secs(600));

/// The state of the worker that starts and stops this node's scans.
struct Scheduler {
    importer: Weak<Importer>,
    /// The scans by bucket, subscription and generation of the progress.
    scans: BTreeMap<(BucketId, SubscriptionId, u64), TaskHandle>,
    permits: Arc<Semaphore>,
    /// The task that completes a migration.
    removal: Option<TaskHandle>,
}

impl Importer {
    /// Returns the worker that runs the background scans for which this node is responsible.
    #[must_use]
    pub fn worker(&self) -> Worker {
        let (importer, permits) = (Weak::clone(&self.this), Semaphore::new(CONCURRENT_COPIES));
        let scheduler = Scheduler {
            importer,
            scans: BTreeMap::new(),
            permits: Arc::new(permits),
            removal: None,
        };
        let step: Step<Scheduler> = |scheduler| scheduler.step().boxed();
        Worker::new("imports", NextStep::after(ASSIGNMENT_INTERVAL), scheduler, step)
            .counting("bytes", || metrics::COPIED_BYTES.get())
    }

    /// Returns whether this node is the first live member in an order that depends on `bucket`. The
    /// `preferred` nodes come before all others.
    fn is_responsible(&self, bucket: BucketId, preferred: &[NodeId]) -> bool {
        let coordinator = self.catalog.coordinator();
        let (Ok(layout), local) = (coordinator.layout(), coordinator.context().node) else {
            return false;
        };
        let is_up =
            |node: &NodeId| *node == local || coordinator.peers().liveness(*node) == Liveness::Up;
        let distance = |node: &NodeId| {
            let bits =
                u128::from_be_bytes(*node.as_bytes()) ^ u128::from_be_bytes(*bucket.as_bytes());
            (!preferred.contains(node), bits)
        };
        layout.members().iter().map(|member| member.node).filter(is_up).min_by_key(distance)
            == Some(local)
    }

    /// Returns whether this node does the work that concerns a migration as a whole.
    #[must_use]
    pub fn leads_migration(&self) -> bool {
        let migration = self.migration().ok().flatten();
        self.is_responsible(
            BucketId::from_bytes([0; 16]),
            migration.as_ref().map_or(&[], |it| &it.readers),
        )
    }
}

impl Scheduler {
    async fn step(&mut self) -> Option<NextStep> {
        let importer = self.importer.upgrade()?;
        let registry = importer.registry();
        let mut buckets = registry.subscribed_buckets();
        buckets.retain(|bucket| import_of(bucket).is_some());
        let next = NextStep::after(ASSIGNMENT_INTERVAL);
        let migration =
            importer.migration().ok().flatten().filter(|it| it.stage != Stage::Finished);
        self.follow_migration(&importer, migration.as_deref());
        let next =
            if buckets.is_empty() && migration.is_none() { next.unless_idle() } else { next };
        let is_stalled = |bucket: &&Arc<BucketRecord>| {
            importer.status(bucket).and_then(|it| it.obstacle()).is_some()
        };
        metrics::RUNNING.set(i64::try_from(buckets.len()).unwrap_or(i64::MAX));
        metrics::STALLED
            .set(i64::try_from(buckets.iter().filter(is_stalled).count()).unwrap_or(i64::MAX));
        buckets.retain(|bucket| {
            let readers = migration
                .as_ref()
                .filter(|_| is_migrating(bucket))
                .map_or(&[][..], |it| &it.readers);
            registry.unready().is_none() && importer.is_responsible(bucket.id, readers)
        });
        let mut previous = std::mem::take(&mut self.scans);
        for bucket in buckets {
            let Some(import) = import_of(&bucket) else { continue };
            let progress = importer.progress(bucket.id).as_deref().cloned().unwrap_or_default();
            let id = (bucket.id, import.id, progress.generation);
            let task = previous.remove(&id).unwrap_or_else(|| self.spawn(&importer, id, progress));
            self.scans.insert(id, task);
        }
        drop(previous);
        let removed = Box::pin(remove_obsolete_progress(&importer)).await;
        Some(next.with_error_of(&removed))
    }

    /// Publishes the progress of an unfinished migration, and completes one that the operator has finished.
    fn follow_migration(&mut self, importer: &Arc<Importer>, migration: Option<&Migration>) {
        let status = migration.and_then(|_| importer.migration_status().ok()?);
        let (bytes, seconds) =
            status.map_or((0, None), |it| (it.remaining_bytes, it.remaining_seconds));
        metrics::REMAINING_BYTES.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        metrics::REMAINING_SECONDS.set(i64::try_from(seconds.unwrap_or(0)).unwrap_or(i64::MAX));
        if !(migration.is_some_and(|it| it.stage == Stage::Removing) && importer.leads_migration())
        {
            self.removal = None;
        } else if self.removal.is_none() {
            let tasks = &importer.catalog.coordinator().context().tasks;
            self.removal = Some(
                tasks.spawn("migration end", Arc::clone(importer).complete_migration().boxed()),
            );
        }
    }

    fn spawn(
        &self,
        importer: &Arc<Importer>,
        (bucket, import, _): (BucketId, SubscriptionId, u64),
        progress: Progress,
    ) -> TaskHandle {
        let now = importer.clock().monotonic();
        let scan = Scan {
            importer: Arc::clone(importer),
            permits: Arc::clone(&self.permits),
            bucket,
            import,
            // Requests add to these keys, so only the stored progress has all of them.
            progress: Progress { unlisted: BTreeMap::new(), ..progress },
            last_checkpoint: now,
            paced_until: Mutex::new(now),
            pass_delay: PASS_BACKOFF.first(),
        };
        importer.catalog.coordinator().context().tasks.spawn("import scan", scan.run().boxed())
    }
}

/// Deletes the progress of buckets that have been deleted.
async fn remove_obsolete_progress(importer: &Importer) -> Result<(), ImportError> {
    let registry = importer.registry();
    for name in registry.document_names(DOCUMENT_PREFIX) {
        let bucket = name.strip_prefix(DOCUMENT_PREFIX).and_then(|id| id.parse().ok());
        if bucket.is_some_and(|id| registry.is_deleted(id) && importer.is_responsible(id, &[])) {
            registry.remove_document(&name).await?;
        }
    }
    Ok(())
}

/// The scan of one import.
pub(super) struct Scan {
    pub(super) importer: Arc<Importer>,
    pub(super) permits: Arc<Semaphore>,
    bucket: BucketId,
    import: SubscriptionId,
    pub(super) progress: Progress,
    last_checkpoint: Monotonic,
    /// The time at which the bandwidth limit has paid for all copies that were started.
    paced_until: Mutex<Monotonic>,
    pass_delay: Duration,
}

impl Scan {
    /// Runs until the import has ended. The scheduler cancels the scan if it moves to another node.
    async fn run(mut self) {
        let mut failures = 0;
        while let Some(bucket) = self.importer.registry().bucket_by_id(self.bucket)
            && bucket.settings.subscriptions.get(self.import).is_some()
        {
            let Err(error) = Box::pin(self.advance(&bucket)).await else {
                failures = 0;
                continue;
            };
            failures += 1;
            if failures == FAILURES_REPORTED {
                log::warn!(bucket = %bucket.name, %error, "import scan failed and will be retried");
            }
            let error = Some(error.to_string());
            if failures >= FAILURES_REPORTED && self.progress.error != error {
                let reported = std::mem::replace(&mut self.progress.error, error);
                if self.checkpoint().await.is_err() {
                    self.progress.error = reported;
                }
            }
            self.importer.clock().sleep(RETRY_DELAY).await;
        }
    }

    /// Processes one page, or ends the import.
    async fn advance(&mut self, bucket: &BucketRecord) -> Result<(), ImportError> {
        if self.progress.outcome.is_some() {
            return self.end_import(bucket).await;
        }
        let is_migrated = is_migrating(bucket);
        if is_migrated {
            self.count_source(bucket).await?;
        }
        let is_first_page = self.progress.cursor.token().is_none();
        if is_first_page {
            // An older release stores a key instead of a cursor, and may have skipped earlier keys.
            self.progress.rewind();
            let is_remote = !is_migrated || self.importer.origin_of_migration(bucket)?.is_some();
            if self.progress.passes > 0 && !self.progress.hides_keys && is_remote {
                self.progress.hides_keys = self.importer.origin_of(bucket)?.hides_keys().await?;
            }
        }
        let page = match self.importer.examine_page(bucket, &self.progress).await {
            // The token may have expired, so only a new pass can succeed.
            Err(ImportError::Origin(
                error @ (RemoteError::Malformed(_) | RemoteError::Rejected { status: 400, .. }),
            )) if !is_first_page => {
                let Progress { current, after, verification, .. } = &mut self.progress;
                verification.abort_pass();
                current.fail(after.as_bytes(), &format!("cannot list the following keys: {error}"));
                return self.end_pass(bucket).await;
            }
            page => page?,
        };
        let was_unsorted = self.progress.is_unsorted;
        self.progress.is_unsorted |= page.is_unsorted;
        if self.progress.error.take().is_some() || self.progress.is_unsorted != was_unsorted {
            self.checkpoint().await?;
        }
        self.importer.release_settled(bucket, &page).await?;
        self.progress.current = match is_migrated {
            true => self.settle_migrated(bucket, page.objects).await?,
            false => self.settle(bucket, page.objects).await?,
        };
        let Some(next) = page.next else {
            if is_migrated {
                // The keys of this page are counted, so a failure must repeat the whole pass.
                let found = self.find_leftovers(bucket).await;
                found.inspect_err(|_| drop(self.progress.rewind()))?;
            }
            return self.end_pass(bucket).await;
        };
        (self.progress.cursor, self.progress.after) = (next, page.last_key);
        self.checkpoint_if_due().await
    }

    /// Copies the missing objects of a page, and returns the findings of the pass including that page.
    /// They are stored only together with the cursor, because an interrupted page is examined again.
    async fn settle(
        &mut self,
        bucket: &BucketRecord,
        objects: Vec<(Bytes, OriginObject, ImportState)>,
    ) -> Result<PassCounts, ImportError> {
        let (mut pass, count) = (self.progress.current.clone(), objects.len());
        let (mut missing, mut missing_bytes) = (Vec::new(), 0_u64);
        for (index, (key, object, state)) in objects.into_iter().enumerate() {
            (pass.objects, pass.bytes) = (pass.objects + 1, pass.bytes.saturating_add(object.size));
            match state {
                ImportState::Settled => {}
                ImportState::Missing => {
                    missing_bytes = missing_bytes.saturating_add(object.size);
                    missing.push((key, object.size));
                }
                ImportState::NewerInOrigin => {
                    pass.newer_in_origin += 1;
                    pass.describe(&key, "the origin has a newer object than the bucket");
                }
            }
            let is_large = missing.len() >= CONCURRENT_COPIES && missing_bytes >= BATCH_BYTES;
            if is_large || missing.len() >= BATCH_OBJECTS || index + 1 == count {
                self.checkpoint_if_due().await?;
                for (key, size, result) in self.copy_all(bucket, std::mem::take(&mut missing)).await
                {
                    self.count(&mut pass, (&key, size), result);
                }
                missing_bytes = 0;
            }
        }
        Ok(pass)
    }

    async fn copy_all(
        &self,
        bucket: &BucketRecord,
        missing: Vec<(Bytes, u64)>,
    ) -> Vec<(Bytes, u64, Result<CopyOutcome, ImportError>)> {
        let copy = |(key, size): (Bytes, u64)| {
            async move { (key.clone(), size, self.copy(bucket, key, size).await) }.boxed()
        };
        let copies: Vec<_> = missing.into_iter().map(copy).collect();
        stream::iter(copies).buffer_unordered(CONCURRENT_COPIES).collect().await
    }

    async fn copy(
        &self,
        bucket: &BucketRecord,
        key: Bytes,
        size: u64,
    ) -> Result<CopyOutcome, ImportError> {
        let key = Key::new(key).map_err(|error| ImportError::Invalid(error.to_string()))?;
        if let Some(rate) = self.progress.options.bandwidth.filter(|rate| *rate > 0) {
            self.pace(Box::pin(self.cost_of(bucket, (&key, size), rate)).await).await;
        }
        let _permit = self.permits.acquire().await;
        self.importer.copy_object(bucket, &key, Some(size)).await
    }

    /// Waits until the bandwidth limit has paid for a copy that takes `cost`.
    pub(super) async fn pace(&self, cost: Duration) {
        let clock = self.importer.clock();
        let start = {
            let mut paced_until = self.paced_until.lock();
            *paced_until = paced_until.max(clock.monotonic()) + cost;
            *paced_until
        };
        clock.sleep_until(start).await;
    }

    /// Returns the time that an object takes at `rate` bytes per second. The scan waits for that time
    /// before the copy, so a wrong size in the listing could delay it indefinitely.
    async fn cost_of(
        &self,
        bucket: &BucketRecord,
        (key, listed_size): (&Key, u64),
        rate: u64,
    ) -> Duration {
        let cost = |size: u64| Duration::from_micros(size.saturating_mul(1_000_000) / rate);
        if cost(listed_size) <= UNCONFIRMED_COST_MAX {
            return cost(listed_size);
        }
        let head = async { self.importer.origin_of(bucket)?.head(bucket, key).await };
        // After an error, the listed size keeps the copy within the limit.
        cost(head.await.map_or(listed_size, |object| object.map_or(0, |object| object.size)))
    }

    fn count(
        &mut self,
        pass: &mut PassCounts,
        (key, size): (&[u8], u64),
        result: Result<CopyOutcome, ImportError>,
    ) {
        let progress = &mut self.progress;
        let reason = match result {
            Ok(CopyOutcome::Superseded) => return,
            Ok(CopyOutcome::Copied) => {
                pass.copied += 1;
                progress.copied_objects += 1;
                progress.copied_bytes = progress.copied_bytes.saturating_add(size);
                return;
            }
            Ok(CopyOutcome::Absent) => {
                "the origin listed or served the key but has no such object; \
                                        if that persists, upload or delete the key in this bucket"
                    .to_owned()
            }
            Err(error) => error.to_string(),
        };
        pass.fail(key, &reason);
    }

    async fn end_pass(&mut self, bucket: &BucketRecord) -> Result<(), ImportError> {
        let progress = &mut self.progress;
        let pass = progress.rewind();
        let (has_copied, is_first) =
            (pass.copied > 0 && pass.unresolved() == 0, progress.passes == 0);
        progress.verification.end_pass(&pass);
        (progress.passes, progress.last) = (progress.passes + 1, Some(pass));
        progress.last_used_cursor = true;
        if progress.is_clean() && !progress.options.manual_finish && !progress.needs_confirmation()
        {
            progress.outcome = Some((ImportPhase::Finished, self.importer.clock().wall()));
            return Ok(());
        }
        self.checkpoint().await?;
        // A migration can wait for weeks. The operator's next command replaces this scan.
        let importer = &self.importer;
        let ready = async {
            while self.progress.target == MIGRATION_TARGET
                && importer.progress(self.bucket).is_some_and(|it| it.is_clean())
            {
                importer.clock().sleep(PASS_BACKOFF.first()).await;
            }
        };
        if let Either::Right((error, _)) =
            select(ready.boxed(), importer.await_outage(bucket).boxed()).await
        {
            return Err(error);
        }
        if !is_first && !has_copied {
            self.importer.clock().sleep(self.pass_delay).await;
            self.pass_delay = PASS_BACKOFF.after(self.pass_delay);
        }
        Ok(())
    }

    async fn end_import(&mut self, bucket: &BucketRecord) -> Result<(), ImportError> {
        // The checkpoint fails if the operator has given another command in the meantime.
        self.checkpoint().await?;
        match self.progress.outcome {
            Some(_) => self.importer.unsubscribe(bucket).await,
            None => Ok(()),
        }
    }

    pub(super) async fn checkpoint_if_due(&mut self) -> Result<(), ImportError> {
        if self.importer.clock().monotonic().since(self.last_checkpoint) >= CHECKPOINT_INTERVAL {
            self.checkpoint().await?;
        }
        Ok(())
    }

    /// Stores the progress, unless the operator has changed the import since this scan started.
    pub(super) async fn checkpoint(&mut self) -> Result<(), ImportError> {
        let now = self.importer.clock().monotonic();
        self.progress
            .verification
            .add_time(now.since(std::mem::replace(&mut self.last_checkpoint, now)));
        let own = &self.progress;
        let store = |stored: &mut Progress| {
            if stored.generation != own.generation {
                return Err(ImportError::Conflict("the operator changed the import".to_owned()));
            }
            // Another node's scan may already have decided the outcome. A key that a client has read
            // since the last page needs another pass.
            let unlisted = std::mem::take(&mut stored.unlisted);
            let Progress { outcome, has_served_unlisted, .. } = *stored;
            *stored = Progress { unlisted, has_served_unlisted, ..own.clone() };
            let may_end = stored.unlisted.is_empty() && !stored.needs_confirmation();
            stored.outcome = outcome.or_else(|| own.outcome.filter(|_| may_end));
            Ok((stored.outcome, has_served_unlisted))
        };
        (self.progress.outcome, self.progress.has_served_unlisted) =
            self.importer.change_progress(self.bucket, store).await?;
        Ok(())
    }
}
