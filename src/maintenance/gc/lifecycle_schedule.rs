//! The lifecycle worker and its schedule, which lists this node's keys by the time of their next
//! action.
//!
//! Each pass schedules the keys that the write hook has recorded as changed, and then applies the
//! rules to the keys that are due. All keys of a bucket are read only after its rules have changed,
//! and when the job index is rebuilt or verified. Every replica keeps the schedule, and only this
//! worker writes it. A key stays due until an action changes one of its rows.
//!
//! The schedule identifies keys by a *name*, which is their shard followed by their
//! [stem](key_stem).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::handles::GarbageCollector;
use quorate_base::codec::{encode_message, murmur128};
use quorate_base::env::{Backlog, BacklogReport, Monotonic, NextStep, Step, Worker, log};
use quorate_base::ring::{Layout, ScanRange};
use quorate_base::types::BucketId;
use quorate_catalog::index::{
    CHANGED_KEYS, DueKeys, IndexCursor, RULES, RowCursor, SHARD_BYTES, Schedule, WatchedRules,
    key_stem,
};
use quorate_catalog::{Assignment, CatalogError, Pace};
use quorate_cluster::tables::{ReplicationError, TableId};
use quorate_registry::settings::lifecycle::common_prefix;
use quorate_registry::{BucketRecord, bucket_of};
use quorate_store::NEVER;
use quorate_store::{Batch, Family, KeyRange};

use super::lifecycle::Obstacles;
use super::lifecycle_keys::{DueTimes, due_times};

/// The schedule, keyed by time and name.
const DUE: &[u8] = b"jobs/due/";
/// The time of each name in the schedule.
const SCHEDULED: &[u8] = b"jobs/scheduled/";
const TIME_BYTES: usize = 8;
/// The tables that have a row for every key to which a rule can apply.
const TABLES: [TableId; 2] = [TableId::Uploads, TableId::Objects];
/// A prefix that no UTF-8 key has. With it, the default for uploads adds no work to a PUT.
const NO_KEYS: &[u8] = &[0xff];
/// The number of passes per day, and the shortest pause between passes.
const PASSES_PER_DAY: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The time for which a pass schedules existing keys before it attends to the keys that are due.
const SCHEDULING_TIME_MAX: Duration = Duration::from_secs(3_600);
/// The interval at which the keys that become due between two passes are counted.
const COUNT_INTERVAL: Duration = Duration::from_secs(60);
const PACE: Pace = Pace::of(Backlog::Lifecycle);

/// The buckets that have rules.
type Buckets = BTreeMap<BucketId, Arc<BucketRecord>>;

/// Returns the name in an entry of the schedule.
fn name_in(entry: &Bytes) -> Bytes {
    entry.slice(entry.len().min(DUE.len() + TIME_BYTES)..)
}

/// Returns the bucket of `keys` if this node applies the rules to them.
fn own_bucket(buckets: &Buckets, assignment: &Assignment, keys: &ScanRange) -> Option<BucketId> {
    let bucket = buckets.get(&bucket_of(&keys.routing)?)?;
    assignment.is_responsible(keys.partition, bucket.n).then_some(bucket.id)
}

/// Returns whether this node applies the rules to an entry of the schedule.
fn is_own(buckets: &Buckets, assignment: &Assignment, entry: &Bytes) -> bool {
    let keys = keys_named(assignment.layout(), &name_in(entry));
    keys.is_some_and(|keys| own_bucket(buckets, assignment, &keys).is_some())
}

/// Returns the keys that a name stands for.
fn keys_named(layout: &Layout, name: &Bytes) -> Option<ScanRange> {
    let (shard, stem) = name.split_at_checked(SHARD_BYTES)?;
    Some(ScanRange {
        partition: layout.partition_of_key(shard, stem),
        routing: name.slice(..SHARD_BYTES),
        start: name.slice(SHARD_BYTES..),
        end: Some([stem, &[1]].concat().into()),
    })
}

/// Adds the move of a name from its stored time to `due` to `batch`.
fn move_name(name: &[u8], stored: Option<Bytes>, due: u64, batch: &mut Batch) {
    let time = (due < NEVER).then(|| Bytes::copy_from_slice(&due.to_be_bytes()));
    if stored == time {
        return;
    }
    if let Some(stored) = stored {
        batch.delete(Family::Local, [DUE, &stored, name].concat());
    }
    match time {
        Some(time) => {
            batch.put(Family::Local, [DUE, &time, name].concat(), Bytes::new());
            batch.put(Family::Local, [SCHEDULED, name].concat(), time);
        }
        None => batch.delete(Family::Local, [SCHEDULED, name].concat()),
    }
}

struct LifecycleWorker {
    gc: GarbageCollector,
    day: Duration,
    /// The buckets with rules, as of the start of the pass.
    buckets: Arc<Buckets>,
    due: DueKeys,
    /// The time at which existing keys were last scheduled. A new rule can make a key due in the
    /// distant past, but the worker is not late for that.
    scheduled_at: Monotonic,
    /// The start of the pass that is running.
    pass_started: Option<Monotonic>,
    next_pass: Monotonic,
    /// The node's activity at the start of the last pass, and a lower bound of the scheduled times.
    activity: u64,
    first_due: AtomicU64,
}

impl GarbageCollector {
    /// Returns the worker that applies lifecycle rules. `day` is the length of a day in those rules.
    pub(crate) fn lifecycle_worker(&self, day: Duration) -> Worker {
        let step: Step<LifecycleWorker> = |worker| worker.step().map(Some).boxed();
        // Run the first pass early, so that a node that restarts frequently still applies the rules.
        let first = (day / PASSES_PER_DAY / PASSES_PER_DAY).max(PAUSE_MIN);
        let worker = LifecycleWorker {
            gc: self.clone(),
            day,
            buckets: Arc::default(),
            due: DueKeys::new(DUE, DUE),
            scheduled_at: self.catalog.monotonic(),
            pass_started: None,
            next_pass: self.catalog.monotonic(),
            activity: 0,
            first_due: AtomicU64::new(0),
        };
        Worker::new("lifecycle", NextStep::after(first), worker, step)
    }
}

impl LifecycleWorker {
    async fn step(&mut self) -> NextStep {
        let (started, mut result) = (self.gc.catalog.monotonic(), Ok(()));
        let activity = Arc::clone(self.gc.catalog.coordinator().context().activity());
        if self.next_pass <= started {
            (self.pass_started, self.activity) = (Some(started), activity.count());
            result = Box::pin(self.run_pass()).await;
            (self.pass_started, self.due) = (None, DueKeys::new(DUE, DUE));
            if let Err(error) = &result {
                log::warn!(%error, "lifecycle pass failed and will be retried");
            }
            if result.is_err() || self.unscheduled().is_empty() {
                self.next_pass = started + self.day / PASSES_PER_DAY;
            }
        }
        self.report_backlog().await;
        let pause = self.next_pass.since(self.gc.catalog.monotonic());
        let rest = self.gc.catalog.time_until(*self.first_due.get_mut());
        // Only a pass schedules the keys and rules that have changed.
        let rest = if activity.count() == self.activity { rest } else { rest.min(pause) };
        // A count would clear the error of a failed pass from the status of the worker.
        let pause = if result.is_ok() { pause.min(COUNT_INTERVAL) } else { pause };
        NextStep::after(pause.max(PAUSE_MIN)).unless_idle_for(rest).with_error_of(&result)
    }

    /// Counts the keys that have become due since the last call, and reports the backlog.
    async fn report_backlog(&mut self) {
        let (catalog, buckets) = (&self.gc.catalog, &self.buckets);
        let now = catalog.coordinator().context().confirmed_time().get().0;
        if !buckets.is_empty()
            && let Ok(assignment) = catalog.assignment()
        {
            let is_own = |entry: &Bytes| is_own(buckets, &assignment, entry);
            if let Err(error) = self.due.count_until(catalog, now, &is_own).await {
                log::debug!(%error, "failed to count the keys that are due");
            }
        }
        let since = |time| catalog.monotonic().since(time);
        // The changed keys that a pass must schedule have been due since its start.
        let pass_age = self.pass_started.map(since).unwrap_or_default();
        let report = BacklogReport {
            size: self.due.size,
            age: self.due.age(now).min(since(self.scheduled_at)).max(pass_age),
            tolerated_age: (self.day / PASSES_PER_DAY).max(PAUSE_MIN) * 2,
            is_saturated: false,
        };
        catalog.report_due_keys(Schedule::Rules, report);
    }

    async fn run_pass(&mut self) -> Result<(), CatalogError> {
        let mut buckets = self.gc.catalog.registry().buckets();
        buckets.retain(|it| self.gc.catalog.has_lifecycle_rules(it));
        self.buckets = Arc::new(buckets.into_iter().map(|bucket| (bucket.id, bucket)).collect());
        self.watch_rules().await?;
        let (deadline, mut result) = (self.gc.catalog.monotonic() + SCHEDULING_TIME_MAX, Ok(()));
        for (bucket, rules) in self.unscheduled() {
            result = result.and(self.schedule_existing(bucket, rules, deadline).await);
            self.scheduled_at = self.gc.catalog.monotonic();
        }
        result = result.and(self.schedule_changed().await);
        result.and(Box::pin(self.apply_due()).await)
    }

    fn unscheduled(&self) -> BTreeMap<BucketId, WatchedRules> {
        let mut all = self.gc.catalog.job_index().rules.read().clone();
        all.retain(|_, rules| rules.unscheduled.is_some());
        all
    }

    /// Makes the write hook record the changes to which the current rules can apply.
    async fn watch_rules(&self) -> Result<(), CatalogError> {
        let jobs = self.gc.catalog.job_index();
        let default_expiry = self.gc.catalog.default_upload_expiry();
        let mut watched = jobs.rules.read().clone();
        for bucket in self.buckets.values() {
            let (rules, small) = (&bucket.settings.lifecycle, bucket.settings.small_objects);
            let mut inputs = Vec::new();
            inputs.extend_from_slice(&encode_message(&(rules, small, self.day, jobs.pass_id()))?);
            inputs.extend(default_expiry.iter().flat_map(|age| age.as_millis().to_be_bytes()));
            let fingerprint = Bytes::copy_from_slice(&murmur128(&inputs).to_be_bytes());
            if watched.remove(&bucket.id).is_none_or(|it| it.fingerprint != fingerprint) {
                let prefix = Bytes::copy_from_slice(match rules.iter().any(|rule| rule.enabled) {
                    true => key_stem(TableId::Objects, common_prefix(rules).as_bytes()),
                    false => NO_KEYS,
                });
                let has_all_uploads = default_expiry.is_some();
                let unscheduled = Some(RowCursor::default());
                self.store_rules(
                    bucket.id,
                    WatchedRules { fingerprint, prefix, has_all_uploads, unscheduled },
                )
                .await?;
            }
        }
        for bucket in watched.into_keys() {
            self.forget_bucket(bucket).await?;
        }
        Ok(())
    }

    async fn store_rules(&self, bucket: BucketId, rules: WatchedRules) -> Result<(), CatalogError> {
        let mut batch = Batch::new();
        batch.put(Family::Local, [RULES, bucket.as_bytes()].concat(), encode_message(&rules)?);
        self.gc.catalog.commit_for_jobs(batch).await?;
        self.gc.catalog.job_index().rules.write().insert(bucket, rules);
        Ok(())
    }

    /// Removes the schedule of a bucket that no longer has rules.
    async fn forget_bucket(&self, bucket: BucketId) -> Result<(), CatalogError> {
        // If the same rules return after a crash, they must not match the partial schedule.
        self.store_rules(bucket, WatchedRules::default()).await?;
        let (catalog, prefix) = (&self.gc.catalog, [SCHEDULED, bucket.as_bytes()].concat());
        let mut cursor = IndexCursor::new(KeyRange::prefix(prefix), Pace::HALF);
        while let Some(page) = cursor.next_page(catalog).await? {
            let mut batch = Batch::new();
            for (key, time) in page {
                move_name(&key[SCHEDULED.len()..], Some(time), NEVER, &mut batch);
            }
            catalog.commit_for_jobs(batch).await?;
        }
        catalog.job_index().rules.write().remove(&bucket);
        let mut batch = Batch::new();
        batch.delete(Family::Local, [RULES, bucket.as_bytes()].concat());
        catalog.commit_for_jobs(batch).await
    }

    async fn schedule_existing(
        &self,
        bucket: BucketId,
        mut rules: WatchedRules,
        deadline: Monotonic,
    ) -> Result<(), CatalogError> {
        let catalog = &self.gc.catalog;
        // A write that the hook did not record must be visible to the scan.
        catalog.await_announced().await;
        let tables: &'static [TableId] =
            if rules.prefix == NO_KEYS { &[TableId::Uploads] } else { &TABLES };
        while let Some(cursor) = rules.unscheduled.take() {
            let started = catalog.monotonic();
            let (rows, next) = catalog.local_rows_at(tables, bucket.as_bytes(), &cursor).await?;
            let mut names = BTreeSet::new();
            for row in
                rows.iter().map(|it| &it.row).filter(|row| catalog.job_index().has_rules_for(row))
            {
                names.insert([&row.routing[..], key_stem(row.table, &row.sort)].concat().into());
            }
            self.schedule(names, Batch::new()).await?;
            rules.unscheduled = next;
            self.store_rules(bucket, rules.clone()).await?;
            catalog.rest(Pace::HALF, started).await;
            if started >= deadline {
                break;
            }
        }
        Ok(())
    }

    async fn schedule_changed(&mut self) -> Result<(), CatalogError> {
        let mut cursor = IndexCursor::new(KeyRange::prefix(CHANGED_KEYS), PACE);
        while let Some(page) = cursor.next_page(&self.gc.catalog).await? {
            let (mut names, mut batch) = (BTreeSet::new(), Batch::new());
            for (key, _) in page {
                let name = key.get(CHANGED_KEYS.len()..key.len().saturating_sub(1 + TIME_BYTES));
                names.extend(name.map(Bytes::copy_from_slice));
                batch.delete(Family::Local, key);
            }
            self.schedule(names, batch).await?;
            self.report_backlog().await;
        }
        Ok(())
    }

    /// Stores the due times of `names` together with `batch`, and returns those times.
    async fn schedule(
        &self,
        names: BTreeSet<Bytes>,
        mut batch: Batch,
    ) -> Result<Vec<(ScanRange, DueTimes)>, CatalogError> {
        let (catalog, buckets, day) = (&self.gc.catalog, Arc::clone(&self.buckets), self.day);
        let layout = catalog.coordinator().layout()?;
        let default_expiry = catalog.default_upload_expiry();
        let evaluated = catalog.coordinator().replica().rows().scan_with(move |meta| {
            let mut all = Vec::new();
            for name in names {
                let Some(keys) = keys_named(&layout, &name) else { continue };
                let bucket = bucket_of(&name).and_then(|id| buckets.get(&id));
                let due = bucket
                    .map_or(DueTimes::NONE, |it| due_times(meta, it, &keys, day, default_expiry));
                let stored = meta.get(Family::Local, &[SCHEDULED, &name].concat())?;
                move_name(&name, stored, due.first(), &mut batch);
                all.push((keys, due));
            }
            Ok((all, batch))
        });
        let (all, batch) = evaluated.await.map_err(ReplicationError::from)?;
        let first = all.iter().map(|(_, due)| due.first()).min().unwrap_or(NEVER);
        self.first_due.fetch_min(first, Ordering::Relaxed);
        catalog.commit_for_jobs(batch).await.map(|()| all)
    }

    /// Applies the rules to the due keys for which this node is responsible.
    async fn apply_due(&mut self) -> Result<(), CatalogError> {
        self.due = DueKeys::new(DUE, DUE);
        self.report_backlog().await;
        let (catalog, mut obstacles) = (&self.gc.catalog.clone(), Obstacles::default());
        let has_work = self.due.size > 0;
        let now = catalog.coordinator().context().confirmed_time().get().0;
        let end = [DUE, &now.saturating_add(1).to_be_bytes()].concat();
        let mut cursor = IndexCursor::new(KeyRange { start: DUE.to_vec(), end: Some(end) }, PACE);
        while let Some(page) = cursor.next_page(catalog).await? {
            let (assignment, mut names) = (catalog.assignment()?, BTreeSet::new());
            for (entry, _) in &page {
                let overdue = now.saturating_sub(self.due.time_of(entry).unwrap_or(0));
                if is_own(&self.buckets, &assignment, entry) {
                    self.due.remove(entry);
                } else if Duration::from_millis(overdue) < self.day {
                    // Another node's action removes the entry, unless the entry is obsolete.
                    continue;
                }
                names.insert(name_in(entry));
            }
            let scheduled = self.schedule(names, Batch::new()).await?;
            let mut by_bucket: BTreeMap<BucketId, [Vec<ScanRange>; 2]> = BTreeMap::new();
            for (keys, due) in scheduled {
                let Some(bucket) = own_bucket(&self.buckets, &assignment, &keys) else { continue };
                let [versions, uploads] = by_bucket.entry(bucket).or_default();
                versions.extend((due.versions <= now).then(|| keys.clone()));
                uploads.extend((due.uploads <= now).then_some(keys));
            }
            for (bucket, keys) in by_bucket {
                Box::pin(self.gc.apply_rules(bucket, keys, self.day, &mut obstacles)).await;
            }
            self.report_backlog().await;
        }
        if has_work {
            // Only the keys that the actions have not changed may remain in the backlog.
            catalog.await_announced().await;
            self.schedule_changed().await?;
        }
        if *self.first_due.get_mut() <= now {
            self.first_due = catalog.first_due(DUE).await?.into();
        }
        Ok(())
    }
}
