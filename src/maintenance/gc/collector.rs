//! The collector, a background worker that processes the garbage collection (GC) queue and frees
//! unreferenced extents.
//!
//! # Failure cases
//! - *A reader has just read the replaced object record.* No extent is freed before the read grace
//!   period ends. That period is at least twice the longest time that a request can go without
//!   progress.
//! - *The write that replaced the object record is not the key's current write.* The collector
//!   reads the record again from the replicas, without fallback nodes, and requires a quorum to
//!   hold it. Every extent that the record references is retained.
//! - *An unreachable replica holds an unacknowledged write that references the extent.* That write
//!   may win when the replica returns. While a replica is down, the collector therefore frees no
//!   extent of that replica's keys, for up to [`REPLICA_DOWN_GRACE_PERIODS`] grace periods. A write
//!   can also be reissued with a higher version, so that it supersedes a newer write. A reissued
//!   write is acknowledged only after a majority of the replicas has it, so a quorum read sees it.
//! - *A part's extents now belong to the completed object.* The collector checks all rows of the
//!   key: the object record, the uploads that are being completed, and the parts.
//! - *A completion was interrupted, and the client does not retry it.* Its extents are retained,
//!   and the collector eventually finishes the completion.
//! - *A manifest cannot be read.* Its references are unknown, so nothing is freed.
//! - *This node crashes during a pass.* Unprocessed entries remain in the queue, and freeing an
//!   extent is idempotent.
//! - *All replicas have queued the same work.* The first live replica decides, and the others take
//!   over only if an entry remains for much longer.
//! - *The object became a noncurrent version.* The version's row is read after the object record.
//! - *The bucket was deleted.* Its rows do not count as references.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::handles::GarbageCollector;
use quorate_base::codec::decode_format;
use quorate_base::env::{
    Backlog, BacklogReport, Monotonic, NextStep, PerNode, Step, Worker, log, metrics,
};
use quorate_base::ring::{Partition, Reassignment};
use quorate_base::types::ExtentId;
use quorate_blob::{ExtentRef, ObjectName};
use quorate_catalog::CatalogError;
use quorate_catalog::index::{ExtentRole, GcEntry, GcEntryKey, GcEntryKind};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{Level, ReplicaPlan, ReplicationError};
use quorate_registry::settings::lifecycle::DAY;
use quorate_store::{Family, KeyRange, Visit};

use super::delays::GcDelays;
use super::queued_manifests::{QueuedManifest, QueuedManifests};
use super::sweep::FREED;

static PENDING: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_unrefs",
        "Entries in this node's garbage collection queue (extents, uploads and versions).",
    )
});

/// The disk usage, in percent, at which the collector switches to the minimum read grace period.
const LOW_SPACE_USED_PERCENT: u64 = 90;

/// How long the minimum grace period stays in effect after free space was last low. Without this
/// delay, freeing the first extents of a bulk deletion would make the remaining ones wait for the
/// full grace period.
const LOW_SPACE_HOLD: Duration = Duration::from_secs(600);

/// The number of grace periods for which a replica may be down before the other replicas proceed
/// without it.
const REPLICA_DOWN_GRACE_PERIODS: u32 = 24;

/// The number of due entries that are processed together.
pub(super) const BATCH_ENTRIES: usize = 512;

/// The delay beyond two intervals at which due entries are late.
const LATENESS_MARGIN: Duration = Duration::from_secs(3);

/// The limit on scanning: the search for due entries takes at most `1 / SCAN_TIME_DIVISOR` of the
/// time.
const SCAN_TIME_DIVISOR: u32 = 10;

/// The number of queue entries read per page.
const PAGE_ROWS: usize = 256;

/// Timing settings for garbage collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GcSettings {
    /// How long an extent is retained after its last reference is dropped. The default is 1 hour.
    pub read_grace: Duration,
    /// The read grace period when a disk is nearly full: twice the longest time that a request may
    /// take. The default is 60 seconds.
    pub read_grace_min: Duration,
    /// How long the record of a completed or aborted upload is retained. The default is 7 days.
    pub uploads_kept: Duration,
    /// The length of a day in lifecycle rules. Tests shorten it.
    pub lifecycle_day: Duration,
}

impl Default for GcSettings {
    fn default() -> Self {
        Self {
            read_grace: Duration::from_secs(3600),
            read_grace_min: Duration::from_secs(60),
            uploads_kept: Duration::from_secs(7 * 24 * 3600),
            lifecycle_day: DAY,
        }
    }
}

/// The state of the collector between passes.
struct CollectorState {
    settings: GcSettings,
    /// The delays for the next pass, or `None` before the first pause.
    delays: Option<GcDelays>,
    /// The planned time from the start of one pass to the start of the next.
    interval: Duration,
    /// The state of the backlog at the end of the last pass.
    report: BacklogReport,
    /// The last time at which free space was low.
    low_space_at: Option<Monotonic>,
}

/// The progress of one pass over the queue.
struct Pass {
    delays: GcDelays,
    started: Monotonic,
    /// The time spent finding due entries.
    scan_time: Duration,
    /// The longest time for which an entry that this pass leaves in the queue has been due.
    oldest_left: Duration,
    report: BacklogReport,
}

/// A due queue entry.
pub(super) struct DueEntry {
    pub(super) key: Bytes,
    pub(super) row: GcEntry,
    /// The ID of the extent, upload or version.
    pub(super) id: [u8; 16],
    /// The time for which the entry has been due on this node.
    overdue: Duration,
}

impl DueEntry {
    /// Returns the extent that the entry names, if it names one.
    pub(super) fn extent(&self) -> Option<Candidate> {
        let GcEntryKind::Extent { length, role, code } = self.row.kind else { return None };
        Some(Candidate {
            extent: ExtentRef { id: ExtentId::from_bytes(self.id), length, code },
            role,
        })
    }
}

/// The due queue entries of one key.
pub(super) struct DueEntries {
    pub(super) object: ObjectName,
    pub(super) n: usize,
    /// The consistency level of the reference check, which determines whether all replicas must
    /// respond.
    pub(super) level: Level,
    /// Whether an earlier replica in the preference list has had time to process the entries.
    pub(super) is_late: bool,
    pub(super) rows: Vec<DueEntry>,
    /// The manifests of the key that were queued after all of `rows`, oldest first.
    pub(super) later_manifests: Vec<QueuedManifest>,
}

impl DueEntries {
    pub(super) fn extents(&self) -> impl Iterator<Item = Candidate> {
        self.rows.iter().filter_map(DueEntry::extent)
    }

    pub(super) fn manifests(&self) -> impl Iterator<Item = ExtentRef> {
        self.extents().filter(|it| it.role == ExtentRole::Manifest).map(|it| it.extent)
    }
}

/// Returns the longest time for which one of the entries has been due.
fn oldest(due: &[DueEntries]) -> Duration {
    due.iter().flat_map(|key| &key.rows).map(|it| it.overdue).max().unwrap_or_default()
}

/// An extent that is freed if it turns out to be unreferenced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) extent: ExtentRef,
    pub(crate) role: ExtentRole,
}

impl GarbageCollector {
    /// Returns the worker that frees unreferenced extents.
    pub(crate) fn collector_worker(&self, settings: GcSettings) -> Worker {
        let step: Step<(Self, CollectorState)> =
            |(gc, state)| gc.collect_next(state).map(Some).boxed();
        let state = CollectorState {
            settings,
            delays: None,
            interval: Duration::ZERO,
            report: BacklogReport::default(),
            low_space_at: None,
        };
        Worker::new("collector", NextStep::now(), (self.clone(), state), step)
            .counting("extents", || FREED.get())
    }

    async fn collect_next(&self, state: &mut CollectorState) -> NextStep {
        let (mut collected, mut scan_time) = (Ok(()), Duration::ZERO);
        let started = self.catalog.monotonic();
        if let Some(delays) = state.delays
            && self.catalog.coordinator().layout().is_ok()
        {
            let tolerated_age = state.interval * 2 + LATENESS_MARGIN;
            let report = BacklogReport { tolerated_age, ..state.report };
            let mut pass = Pass { delays, started, scan_time, oldest_left: Duration::ZERO, report };
            collected = self.collect_once(&mut pass).await;
            // The entries that became due behind a long pass have waited for as long as it took.
            let overrun =
                Some(self.catalog.monotonic().since(started)).filter(|it| *it > state.interval);
            pass.report.age = pass.oldest_left.max(overrun.unwrap_or_default());
            pass.report.is_saturated &= overrun.is_some_and(|took| took > tolerated_age);
            (state.report, scan_time) = (pass.report, pass.scan_time);
        }
        self.report_backlog(state.report);
        if let Err(error) = &collected {
            log::warn!(%error, "garbage collection pass failed");
        }
        let settings = state.settings;
        let is_low_on_space = self.was_low_on_space(&mut state.low_space_at).await;
        let grace = if is_low_on_space { settings.read_grace_min } else { settings.read_grace };
        if state.delays.is_some_and(|delays| delays.grace != grace) {
            self.catalog.job_index().garbage.invalidate();
        }
        state.delays = Some(GcDelays {
            grace,
            full_grace: settings.read_grace,
            completing: settings.read_grace_min.min(grace),
            upload_retention: settings.uploads_kept,
            is_urgent: is_low_on_space,
        });
        // Run often enough that the pause adds little to the grace period.
        let pause_limit = grace / 10;
        let pause = pause_limit.clamp(Duration::from_millis(500), Duration::from_secs(30));
        state.interval = pause.max(pause_limit.min(scan_time * SCAN_TIME_DIVISOR));
        let rest = state.interval.saturating_sub(self.catalog.monotonic().since(started));
        // A queue that takes long to search or that keeps failing must not keep a core busy.
        let rest = if state.report.is_saturated { rest } else { rest.max(state.interval / 4) };
        // Free space is watched during a grace period, because a shortage ends that period early.
        let due = self.catalog.time_until(self.catalog.job_index().garbage.first_due());
        let idle = due.saturating_sub(settings.read_grace);
        NextStep::after(rest).unless_idle_for(idle).with_error_of(&collected)
    }

    fn report_backlog(&self, report: BacklogReport) {
        let size = self.catalog.job_index().garbage.gauge();
        PENDING.set(size);
        let report = BacklogReport { size: size.unsigned_abs(), ..report };
        self.catalog.pacer().report(Backlog::Garbage, report);
    }

    /// Returns whether free space is low or recently was. `low_space_at` is the last time at which
    /// the caller found it low.
    pub(super) async fn was_low_on_space(&self, low_space_at: &mut Option<Monotonic>) -> bool {
        let now = self.catalog.coordinator().context().clock.monotonic();
        if self.is_low_on_space().await {
            *low_space_at = Some(now);
        }
        low_space_at.is_some_and(|at| now.since(at) < LOW_SPACE_HOLD)
    }

    async fn is_low_on_space(&self) -> bool {
        self.catalog.blobs().segments().is_reclaim_urgent()
            || self
                .catalog
                .blobs()
                .used_percent()
                .await
                .is_ok_and(|used| used >= LOW_SPACE_USED_PERCENT)
    }

    /// Visits the pages that have changed or are due. Only a few entries of a page may be due, so a
    /// batch spans pages.
    async fn collect_once(&self, pass: &mut Pass) -> Result<(), CatalogError> {
        let agenda = &self.catalog.job_index().garbage;
        if agenda.collect_changes() {
            self.catalog.await_announced().await;
        }
        let now = || self.catalog.coordinator().context().confirmed_time().get().0;
        let (mut from, mut batch) = (Vec::new(), Vec::new());
        while let Some(page) = agenda.next_due(from, now()) {
            let started_at = self.catalog.monotonic();
            let (rows, next) = self.read_queue_page(page.clone()).await?;
            agenda.record_page(&page.start, next.as_deref(), pass.delays.summarize(&rows));
            batch.extend(self.due(rows, pass)?);
            pass.scan_time += self.catalog.monotonic().since(started_at);
            if batch.iter().map(|it| it.rows.len()).sum::<usize>() >= BATCH_ENTRIES {
                self.collect_batch(std::mem::take(&mut batch), pass).await;
                if !pass.delays.is_urgent {
                    let pause = self.catalog.pacer().pause_for(Backlog::Garbage);
                    self.catalog.coordinator().context().clock.sleep(pause).await;
                }
            }
            from = [page.start, vec![0]].concat();
        }
        if !batch.is_empty() {
            self.collect_batch(batch, pass).await;
        }
        Ok(())
    }

    /// Processes one batch, and reports the backlog.
    async fn collect_batch(&self, batch: Vec<DueEntries>, pass: &mut Pass) {
        let (keys, report) = (batch.len(), &mut pass.report);
        let is_full = batch.iter().map(|it| it.rows.len()).sum::<usize>() >= BATCH_ENTRIES;
        report.age = report.age.max(oldest(&batch));
        let swept = Box::pin(self.sweep(batch)).await;
        pass.oldest_left = pass.oldest_left.max(oldest(&swept.unfinished));
        let is_long = self.catalog.monotonic().since(pass.started) > report.tolerated_age;
        let is_progressing = swept.unfinished.len() <= keys / 2 && !swept.is_delayed_by_peer;
        report.is_saturated = is_progressing && (report.is_saturated || (is_full && is_long));
        self.report_backlog(*report);
    }

    /// Reads one page of the queue. A page ends at a key boundary unless it has reached 64 times
    /// the page size.
    async fn read_queue_page(
        &self,
        range: KeyRange,
    ) -> Result<(Vec<(GcEntryKey, Bytes)>, Option<Vec<u8>>), CatalogError> {
        let rows = self.catalog.coordinator().replica().rows();
        let page = rows.scan_with(move |meta| {
            let mut rows: Vec<(GcEntryKey, Bytes)> = Vec::new();
            let mut next = None;

            meta.scan(Family::Unrefs, &range, &mut |key, value| {
                let Some(name) = GcEntryKey::parse(key) else {
                    log::error!("skipped a garbage collection entry with an invalid key");
                    return Visit::Next;
                };
                let is_next_key = rows.last().is_none_or(|(last, _)| last.object != name.object);
                if rows.len() >= PAGE_ROWS && (is_next_key || rows.len() >= 64 * PAGE_ROWS) {
                    // The boundary is retained, so it must precede all later entries of the key.
                    let id_bytes = usize::from(is_next_key) * name.id.len();
                    next = Some(key[..key.len() - id_bytes].to_vec());
                    return Visit::Stop;
                }
                rows.push((name, Bytes::copy_from_slice(value)));
                Visit::Next
            })?;
            Ok((rows, next))
        });
        Ok(page.await.map_err(ReplicationError::from)?)
    }

    /// Returns the entries that are due, grouped by key.
    fn due(
        &self,
        rows: Vec<(GcEntryKey, Bytes)>,
        pass: &mut Pass,
    ) -> Result<Vec<DueEntries>, CatalogError> {
        let delays @ GcDelays { grace, full_grace, .. } = pass.delays;
        let now = self.catalog.coordinator().context().confirmed_time().get().0;
        let layout = self.catalog.coordinator().layout()?;
        let (mut due, mut manifests) = (Vec::<DueEntries>::new(), QueuedManifests::default());
        for (name, value) in rows {
            let Ok(row) = decode_format::<GcEntry>(&value) else {
                log::error!("skipped a corrupt garbage collection entry");
                continue;
            };
            manifests.record(&name, &row);
            let wait = delays.of(&row);
            let age = Duration::from_millis(now.saturating_sub(row.since.millis()));

            if age < wait {
                continue;
            }
            let n = usize::from(row.n).max(1);
            let partition = layout.partition_of_key(&name.object.routing, &name.object.sort);
            let plan = ReplicaPlan::for_partition(&layout, partition, n, Level::Strict)?;
            let (rank, mut is_replica_down) = self.rank_among_replicas(&plan);
            // A joining replica, or a former replica that has not finished its handoff, may hold an
            // object record that the current replicas lack.
            is_replica_down |= !layout.reassignment(partition).is_none_or(Reassignment::is_over);
            // An extent that this node queued as an orphan may be a manifest. A replica of the
            // object must first free the extents that the manifest lists, so a non-replica waits
            // for the full grace period.
            let is_replica = plan.is_owner(self.catalog.coordinator().context().node);
            let wait = if is_replica { wait } else { wait.max(full_grace) };
            // An unfinished completion must not wait for a share of the much longer grace period.
            let stagger = delays.stagger(rank).min(wait * rank);
            let Some(overdue) = age.checked_sub(wait + stagger) else { continue };
            let needs_all_replicas = age < grace * REPLICA_DOWN_GRACE_PERIODS;
            if is_replica_down && needs_all_replicas {
                pass.oldest_left = pass.oldest_left.max(overdue);
                continue;
            }
            let level = if needs_all_replicas { Level::All } else { Level::Strict };
            let entry = DueEntry { key: name.key(), row, id: name.id, overdue };
            match due.last_mut() {
                Some(last) if last.object == name.object && last.level == level => {
                    last.rows.push(entry);
                }
                _ => due.push(DueEntries {
                    object: name.object,
                    n,
                    level,
                    is_late: rank > 0,
                    rows: vec![entry],
                    later_manifests: Vec::new(),
                }),
            }
        }
        manifests.assign(&mut due);
        Ok(due)
    }

    /// Returns the number of live replicas that precede this node, and whether any replica is down.
    fn rank_among_replicas(&self, plan: &ReplicaPlan) -> (u32, bool) {
        let me = self.catalog.coordinator().context().node;
        let peers = self.catalog.coordinator().peers();
        let up = |node: &&_| **node == me || peers.liveness(**node) == Liveness::Up;
        let live_replicas: Vec<_> = plan.owners.iter().filter(up).collect();
        let rank =
            live_replicas.iter().position(|node| **node == me).unwrap_or(live_replicas.len());
        (u32::try_from(rank).unwrap_or(u32::MAX), live_replicas.len() < plan.owners.len())
    }

    /// Returns the partition that stores an object's rows.
    pub(crate) fn partition_of(&self, object: &ObjectName) -> Result<Partition, CatalogError> {
        Ok(self.catalog.coordinator().layout()?.partition_of_key(&object.routing, &object.sort))
    }
}
