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
//! - *All replicas have queued the same work.* Each replica waits longer than the previous one in
//!   the preference list. It then removes the entries of extents that another replica has already
//!   freed.
//! - *The object became a noncurrent version.* The version's row is read after the object record.
//! - *The bucket was deleted.* Its rows do not count as references.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::error::CatalogError;
use crate::objects::load_manifest;
use crate::rows::VersionName;
use crate::service::ReplicationParams;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::mutation::{Mutation, is_planted};
use quorate_base::env::{Monotonic, NextStep, Step, Worker, log, metrics, probe};
use quorate_base::ring::{Partition, Reassignment};
use quorate_base::types::ExtentId;
use quorate_blob::{ExtentRef, ExtentRow, ExtentState, ObjectName, extent_row};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{Level, ReadDetail, ReplicaPlan, ReplicationError, RowKey};
use quorate_registry::settings::lifecycle::DAY;
use quorate_store::{Batch, Family, KeyRange, RowUpdate, Visit};

use super::delays::GcDelays;
use super::handle::GarbageCollector;
use super::queue::{ExtentRole, GcEntry, GcEntryKey, GcEntryKind, Referrers, upload_id};
use super::queued_manifests::{QueuedManifest, QueuedManifests};

static PENDING: std::sync::LazyLock<prometheus::IntGauge> = std::sync::LazyLock::new(|| {
    metrics::gauge(
        "quorate_unrefs",
        "Entries in this node's garbage collection queue (extents, uploads and versions).",
    )
});

static FREED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter("quorate_extents_freed_total", "Unreferenced extents that this node freed.")
});

static FREED_BYTES: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_freed_bytes_total",
        "Bytes of the extents that this node freed, counting each extent once regardless of its \
         replicas.",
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

/// The stagger between replicas. Each replica waits `grace / STEPS_PER_GRACE` longer than the
/// previous one in the preference list.
const STEPS_PER_GRACE: u32 = 60;

/// The number of keys processed concurrently.
const CONCURRENT_KEYS: usize = 16;

/// The longest pause after each key, per concurrent task. With a longer pause, busy clients could
/// overwrite data faster than the collector frees it.
const PAUSE_MAX: Duration = Duration::from_millis(50);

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
    /// The time that the last pass spent finding due entries.
    scan_time: Duration,
    /// The last time at which free space was low.
    low_space_at: Option<Monotonic>,
}

/// The due queue entries of one key.
pub(super) struct DueEntries {
    pub(super) object: ObjectName,
    pub(super) n: usize,
    /// The consistency level of the reference check, which determines whether all replicas must
    /// respond.
    level: Level,
    /// Whether an earlier replica in the preference list has had time to process the entries.
    is_late: bool,
    pub(super) rows: Vec<(Bytes, GcEntry, [u8; 16])>,
    /// The manifests of the key that were queued after all of `rows`, oldest first.
    pub(super) later_manifests: Vec<QueuedManifest>,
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
            scan_time: Duration::ZERO,
            low_space_at: None,
        };
        Worker::new("collector", NextStep::now(), (self.clone(), state), step)
            .counting("extents", || FREED.get())
    }

    async fn collect_next(&self, state: &mut CollectorState) -> NextStep {
        let mut collected = Ok(());
        if let Some(delays) = state.delays
            && self.catalog.coordinator.layout().is_ok()
        {
            collected = self.collect_once(delays).await.map(|time| state.scan_time = time);
        }
        if let Err(error) = &collected {
            log::warn!(%error, "garbage collection pass failed");
        }
        let settings = state.settings;
        let is_low_on_space = self.was_low_on_space(&mut state.low_space_at).await;
        let grace = if is_low_on_space { settings.read_grace_min } else { settings.read_grace };
        if state.delays.is_some_and(|delays| delays.grace != grace) {
            self.catalog.jobs.garbage.invalidate();
        }
        state.delays = Some(GcDelays {
            grace,
            full_grace: settings.read_grace,
            completing: settings.read_grace_min.min(grace),
            upload_retention: settings.uploads_kept,
            pause: if is_low_on_space { Duration::ZERO } else { PAUSE_MAX },
        });
        // Run often enough that the pause adds little to the grace period.
        let pause_limit = grace / 10;
        let pause = pause_limit.clamp(Duration::from_millis(500), Duration::from_secs(30));
        let scan_time = state.scan_time * (SCAN_TIME_DIVISOR - 1);
        NextStep::after(pause.max(pause_limit.min(scan_time))).with_error_of(&collected)
    }

    /// Returns whether free space is low or recently was. `low_space_at` is the last time at which
    /// the caller found it low.
    pub(super) async fn was_low_on_space(&self, low_space_at: &mut Option<Monotonic>) -> bool {
        let now = self.catalog.coordinator.context().clock.monotonic();
        if self.is_low_on_space().await {
            *low_space_at = Some(now);
        }
        low_space_at.is_some_and(|at| now.since(at) < LOW_SPACE_HOLD)
    }

    async fn is_low_on_space(&self) -> bool {
        self.catalog.blobs.segments().is_reclaim_urgent()
            || self
                .catalog
                .blobs
                .used_percent()
                .await
                .is_ok_and(|used| used >= LOW_SPACE_USED_PERCENT)
    }

    /// Visits the pages that have changed or are due. Returns the time spent finding due entries.
    async fn collect_once(&self, delays: GcDelays) -> Result<Duration, CatalogError> {
        let clock = &self.catalog.coordinator.context().clock;
        let agenda = &self.catalog.jobs.garbage;
        if agenda.collect_changes() {
            self.catalog.await_announced().await;
        }
        let now = || self.catalog.coordinator.context().confirmed_time().get().0;
        let (mut from, mut scan_time) = (Vec::new(), Duration::ZERO);
        while let Some(page) = agenda.next_due(from, now()) {
            let started_at = clock.monotonic();
            let (rows, next) = self.read_queue_page(page.clone()).await?;
            agenda.record_page(&page.start, next.as_deref(), delays.summarize(&rows));
            let due = self.due(rows, delays)?;
            scan_time += clock.monotonic().since(started_at);
            let mut due = due.into_iter();
            let mut in_flight = FuturesUnordered::new();
            loop {
                while in_flight.len() < CONCURRENT_KEYS
                    && let Some(due) = due.next()
                {
                    in_flight.push(Box::pin(self.process_key_throttled(due, delays.pause)));
                }
                if in_flight.next().await.is_none() {
                    break;
                }
            }
            from = [page.start, vec![0]].concat();
        }
        PENDING.set(agenda.gauge());
        Ok(scan_time)
    }

    /// Processes the due entries of one key, then pauses to limit the impact on clients. Entries
    /// that fail remain in the queue.
    async fn process_key_throttled(&self, due: DueEntries, pause_max: Duration) {
        if let Err(error) = Box::pin(self.process_key(&due)).await {
            log::debug!(%error, "garbage collection of a key failed and will be retried");
        }
        let pause = self.catalog.pause_for_clients().min(pause_max);
        self.catalog.coordinator.context().clock.sleep(pause).await;
    }

    /// Reads one page of the queue. A page ends at a key boundary unless it has reached 64 times
    /// the page size.
    async fn read_queue_page(
        &self,
        range: KeyRange,
    ) -> Result<(Vec<(GcEntryKey, Bytes)>, Option<Vec<u8>>), CatalogError> {
        let rows = self.catalog.coordinator.replica().rows();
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
        delays @ GcDelays { grace, full_grace, .. }: GcDelays,
    ) -> Result<Vec<DueEntries>, CatalogError> {
        let now = self.catalog.coordinator.context().confirmed_time().get().0;
        let layout = self.catalog.coordinator.layout()?;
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
            is_replica_down |= !layout.shift(partition).is_none_or(Reassignment::is_over);
            // An extent that this node queued as an orphan may be a manifest. A replica of the
            // object must first free the extents that the manifest lists, so a non-replica waits
            // for the full grace period.
            let is_replica = plan.is_owner(self.catalog.coordinator.context().node);
            let wait = if is_replica { wait } else { wait.max(full_grace) };
            let wait = wait + grace / STEPS_PER_GRACE * rank;
            let needs_all_replicas = age < grace * REPLICA_DOWN_GRACE_PERIODS;
            if age < wait || (is_replica_down && needs_all_replicas) {
                continue;
            }
            let level = if needs_all_replicas { Level::All } else { Level::Strict };
            let entry = (name.key(), row, name.id);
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
        let me = self.catalog.coordinator.context().node;
        let peers = self.catalog.coordinator.peers();
        let up = |node: &&_| **node == me || peers.liveness(**node) == Liveness::Up;
        let live_replicas: Vec<_> = plan.owners.iter().filter(up).collect();
        let rank =
            live_replicas.iter().position(|node| **node == me).unwrap_or(live_replicas.len());
        (u32::try_from(rank).unwrap_or(u32::MAX), live_replicas.len() < plan.owners.len())
    }

    async fn process_key(&self, due: &DueEntries) -> Result<(), CatalogError> {
        let mut candidates = Vec::new();
        for (key, row, id) in &due.rows {
            match row.kind {
                GcEntryKind::Extent { length, role, code } => {
                    let extent = ExtentRef { id: ExtentId::from_bytes(*id), length, code };
                    let candidate = Candidate { extent, role };
                    if self.is_freed(due, &candidate).await? {
                        self.remove_entry(key, row).await?;
                    } else {
                        candidates.push((key, row, candidate));
                    }
                }
                GcEntryKind::Completing => {
                    Box::pin(self.finish_completion(&due.object, due.n, upload_id(*id))).await?;
                    self.remove_entry(key, row).await?;
                }
                GcEntryKind::Parts => {
                    self.delete_parts(&due.object, due.n, upload_id(*id)).await?;
                    self.replace_entry(key, row, GcEntryKind::Upload).await?;
                }
                GcEntryKind::Upload => {
                    self.delete_upload(&due.object, due.n, upload_id(*id)).await?;
                    self.remove_entry(key, row).await?;
                }
                GcEntryKind::Version => {
                    self.delete_null_version(&due.object, VersionName::from_bytes(*id)).await?;
                    self.remove_entry(key, row).await?;
                }
            }
        }
        if candidates.is_empty() {
            return Ok(());
        }
        let any_version = Referrers::Since(HybridTime::default());
        let referrers = candidates.iter().map(|(_, row, _)| row.referrers.unwrap_or(any_version));
        let params = ReplicationParams { n: due.n, level: due.level };
        let Some(references) = self.references_of_key(&due.object, params, referrers).await? else {
            return Ok(());
        };
        let mut referenced = references.direct;
        let needs_manifests = |candidate: &Candidate| {
            candidate.role == ExtentRole::Manifest || !referenced.contains(&candidate.extent.id)
        };
        if candidates.iter().any(|(_, _, candidate)| needs_manifests(candidate))
            && !is_planted(Mutation::FreeSharedExtents)
        {
            for manifest in &references.manifests {
                let extents = load_manifest(&self.catalog.blobs, manifest, due.n).await?;
                referenced.extend(extents.iter().map(|extent| extent.id));
            }
        }
        referenced.extend(self.extents_of_later_manifests(due).await?);
        self.free_manifest_contents(due, &candidates, &referenced).await?;
        for (key, row, candidate) in candidates {
            if !referenced.contains(&candidate.extent.id) {
                self.free(&due.object, due.n, &candidate).await?;
            }
            self.remove_entry(key, row).await?;
        }
        Ok(())
    }

    /// Frees the extents listed in unreferenced manifests. This must happen before the manifests
    /// are freed, or the list would be lost.
    async fn free_manifest_contents(
        &self,
        due: &DueEntries,
        candidates: &[(&Bytes, &GcEntry, Candidate)],
        referenced: &BTreeSet<ExtentId>,
    ) -> Result<(), CatalogError> {
        // A manifest fits in one extent: even a 5 TB object has only 80,000 entries.
        let manifests: Vec<ExtentRef> = candidates
            .iter()
            .filter(|(_, _, candidate)| candidate.role == ExtentRole::Manifest)
            .map(|(_, _, candidate)| candidate.extent)
            .filter(|extent| !referenced.contains(&extent.id))
            .collect();
        for manifest in manifests {
            let extents = load_manifest(&self.catalog.blobs, &[manifest], due.n).await?;
            for extent in extents.into_iter().filter(|extent| !referenced.contains(&extent.id)) {
                let candidate = Candidate { extent, role: ExtentRole::Standalone };
                if !self.is_freed(due, &candidate).await? {
                    self.free(&due.object, due.n, &candidate).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether an extent is already freed. Checks the local row, or queries the extent's
    /// replicas if there is no local row and another node may have freed the extent.
    pub(super) async fn is_freed(
        &self,
        due: &DueEntries,
        candidate: &Candidate,
    ) -> Result<bool, CatalogError> {
        let row = row_of(&due.object, candidate);
        let partition = row.partition(&*self.catalog.coordinator.layout()?);
        let local_record = self
            .catalog
            .coordinator
            .replica()
            .fetch(&row, partition, ReadDetail::Record)
            .await?
            .record;
        let record = match local_record {
            Some(record) => Some(record),
            None if due.is_late => {
                let n = candidate.extent.owners(due.n);
                self.catalog
                    .coordinator
                    .read(&row, n, Level::Strict, ReadDetail::Record)
                    .await?
                    .record
            }
            None => None,
        };
        let row = record.map(|record| decode_format::<ExtentRow>(&record)).transpose()?;
        Ok(row.is_some_and(|row| row.state == ExtentState::Gone))
    }

    /// Frees an extent and updates the metrics.
    pub(super) async fn free(
        &self,
        object: &ObjectName,
        n: usize,
        candidate: &Candidate,
    ) -> Result<(), CatalogError> {
        self.catalog.blobs.free(&row_of(object, candidate), candidate.extent, (object, n)).await?;
        FREED.inc();
        probe::sometimes("an extent is freed");
        probe::crash_point("extent freed, queue entry not removed");
        FREED_BYTES.inc_by(candidate.extent.length);
        log::debug!(extent = %candidate.extent.id, "freed an unreferenced extent");
        Ok(())
    }

    async fn remove_entry(&self, key: &Bytes, expected: &GcEntry) -> Result<(), CatalogError> {
        self.update_entry(key, expected, None).await
    }

    async fn replace_entry(
        &self,
        key: &Bytes,
        expected: &GcEntry,
        kind: GcEntryKind,
    ) -> Result<(), CatalogError> {
        self.update_entry(key, expected, Some(GcEntry { kind, ..*expected })).await
    }

    /// Replaces or removes a queue entry, unless the entry has changed since it was read.
    async fn update_entry(
        &self,
        key: &Bytes,
        expected: &GcEntry,
        next: Option<GcEntry>,
    ) -> Result<(), CatalogError> {
        let next = next.map(|row| encode_format(&row)).transpose()?;
        let rows = self.catalog.coordinator.replica().rows();
        let changed = rows.update(Family::Unrefs, key.clone(), |value| {
            let mut batch = Batch::new();
            let same = value.is_some_and(|value| {
                decode_format::<GcEntry>(value).is_ok_and(|row| row == *expected)
            });
            match next {
                Some(next) if same => batch.put(Family::Unrefs, key.clone(), next),
                None if same => batch.delete(Family::Unrefs, key.clone()),
                Some(_) | None => {}
            }
            Ok::<_, CatalogError>(RowUpdate { batch, outcome: () })
        });
        changed.await.map_err(ReplicationError::from)?
    }

    /// Returns the partition that stores an object's rows.
    pub(crate) fn partition_of(&self, object: &ObjectName) -> Result<Partition, CatalogError> {
        Ok(self.catalog.coordinator.layout()?.partition_of_key(&object.routing, &object.sort))
    }
}

/// Returns the row key of an extent that `object` referenced.
fn row_of(object: &ObjectName, candidate: &Candidate) -> RowKey {
    let id = candidate.extent.id;
    match candidate.role {
        ExtentRole::Attached => extent_row(object.routing.clone(), id),
        ExtentRole::Standalone | ExtentRole::Manifest | ExtentRole::Pack(_) => {
            extent_row(Bytes::copy_from_slice(id.as_bytes()), id)
        }
    }
}
