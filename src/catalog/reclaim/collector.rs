//! The collector, a background worker that processes the garbage collection (GC) queue and frees
//! unreferenced extents.
//!
//! # Failure cases
//! - *A reader has just read the replaced object record.* No extent is freed before the read grace
//!   period ends. That period is at least twice the longest time that a request can go without
//!   progress.
//! - *The write that replaced the object record is not the current one.* The collector reads the
//!   record again from the replicas, without fallback nodes, and requires a quorum to hold it.
//!   Every extent that the record references is retained.
//! - *An unacknowledged write on an unreachable replica references the extent, and wins when that
//!   replica returns.* While a replica is down, no extent of its keys is freed, for up to
//!   [`AWAY_GRACES`] grace periods. A write that is assigned a new version above a newer write
//!   needs a majority of the replicas for its acknowledgement, so a quorum read sees it.
//! - *A part's extents now belong to the completed object.* The collector checks all rows of the
//!   key: the object record, the uploads that are being completed, and the parts.
//! - *A completion was interrupted, and the client does not retry it.* Its extents are retained,
//!   and the collector eventually finishes the completion.
//! - *A manifest cannot be read.* Its references are unknown, so nothing is freed.
//! - *This node crashes during a pass.* Unprocessed entries remain in the queue, and freeing an
//!   extent is idempotent.
//! - *All replicas have queued the same work.* A replica waits longer the later it is in the
//!   preference list, and removes the entries of extents that are already freed.
//! - *The object became a noncurrent version.* The version's row is read after the object record.
//! - *The bucket was deleted.* Its rows do not count as references.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::blob::{ExtentRef, ExtentRow, ExtentState, ObjectName, extent_row};
use crate::catalog::error::CatalogError;
use crate::catalog::objects::load_manifest;
use crate::catalog::rows::VersionName;
use crate::catalog::service::Copies;
use crate::causality::HybridTime;
use crate::codec::{decode_format, encode_format};
use crate::directory::settings::lifecycle::DAY;
use crate::env::{Monotonic, NextStep, Step, Worker, metrics, probe};
use crate::membership::Liveness;
use crate::replication::{Level, ReadDetail, ReplicaPlan, ReplicationError, RowKey};
use crate::ring::{Partition, Reassignment};
use crate::store::{Batch, Family, KeyRange, RowUpdate, Visit};
use crate::types::ExtentId;

use super::handle::GarbageCollector;
use super::unref::{Holding, Namers, UnrefName, UnrefRow, Unreferenced, upload_id};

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
const TIGHT_PERCENT: u64 = 90;

/// How long the minimum grace period stays in effect after free space was last low. Without this
/// delay, freeing the first extents of a bulk deletion would make the remaining ones wait for the
/// full grace period.
const TIGHT_HOLD: Duration = Duration::from_secs(600);

/// The number of grace periods for which a replica may be down before the other replicas proceed
/// without it.
const AWAY_GRACES: u32 = 24;

/// The stagger between replicas. Each replica waits `grace / STEPS_PER_GRACE` longer than the
/// previous one in the preference list.
const STEPS_PER_GRACE: u32 = 60;

/// The number of keys processed concurrently.
const AT_ONCE: usize = 16;

/// The longest pause after each key, per concurrent task. With a longer pause, busy clients could
/// overwrite data faster than the collector frees it.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The limit on scanning: the search for due entries takes at most `1 / PARTS_LOOKING` of the time.
const PARTS_LOOKING: u32 = 10;

/// The number of queue entries read per page.
const PAGE: usize = 1024;

/// Timing settings for garbage collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CollectionSettings {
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

impl Default for CollectionSettings {
    fn default() -> Self {
        Self {
            read_grace: Duration::from_secs(3600),
            read_grace_min: Duration::from_secs(60),
            uploads_kept: Duration::from_secs(7 * 24 * 3600),
            lifecycle_day: DAY,
        }
    }
}

/// The delays before queue entries become due.
#[derive(Clone, Copy)]
struct Waits {
    /// The delay for extents and for the parts of closed uploads.
    grace: Duration,
    /// The full read grace period, regardless of free space.
    whole: Duration,
    /// The delay for unfinished completions. It only needs to outlast the request that started the
    /// completion.
    completing: Duration,
    /// The delay for the records of closed uploads.
    kept: Duration,
    /// The longest pause after a key. It is zero when free space is low.
    pause: Duration,
}

/// The state of the collector between passes.
struct Collection {
    settings: CollectionSettings,
    /// The delays for the next pass, or `None` before the first pause.
    waits: Option<Waits>,
    /// The time that the last pass spent finding due entries.
    looked: Duration,
    /// The last time at which free space was low.
    tight_at: Option<Monotonic>,
}

/// The due queue entries of one key.
struct Due {
    object: ObjectName,
    n: usize,
    /// The consistency level of the reference check, which determines whether all replicas must
    /// respond.
    level: Level,
    /// Whether an earlier replica in the preference list has had time to process the entries.
    is_late: bool,
    rows: Vec<(Bytes, UnrefRow, [u8; 16])>,
}

/// An extent that is freed if it turns out to be unreferenced.
#[derive(Clone, Copy, Debug)]
pub(in crate::catalog) struct Candidate {
    pub(in crate::catalog) extent: ExtentRef,
    pub(in crate::catalog) holding: Holding,
}

impl GarbageCollector {
    /// Returns the worker that frees unreferenced extents.
    pub(in crate::catalog) fn collector(&self, settings: CollectionSettings) -> Worker {
        let step: Step<(Self, Collection)> =
            |(gc, collection)| gc.collect_next(collection).map(Some).boxed();
        let collection =
            Collection { settings, waits: None, looked: Duration::ZERO, tight_at: None };
        Worker::new("collector", NextStep::now(), (self.clone(), collection), step)
            .counting("extents", || FREED.get())
    }

    async fn collect_next(&self, collection: &mut Collection) -> NextStep {
        let mut collected = Ok(());
        if let Some(waits) = collection.waits
            && self.catalog.coordinator.layout().is_ok()
        {
            collected = self.collect_once(waits).await.map(|time| collection.looked = time);
        }
        if let Err(error) = &collected {
            tracing::warn!(%error, "garbage collection pass failed");
        }
        let settings = collection.settings;
        let now = self.catalog.coordinator.site().clock.monotonic();
        if self.is_tight().await {
            collection.tight_at = Some(now);
        }
        let is_tight = collection.tight_at.is_some_and(|at| now.since(at) < TIGHT_HOLD);
        let grace = if is_tight { settings.read_grace_min } else { settings.read_grace };
        collection.waits = Some(Waits {
            grace,
            whole: settings.read_grace,
            completing: settings.read_grace_min.min(grace),
            kept: settings.uploads_kept,
            pause: if is_tight { Duration::ZERO } else { PAUSE_MAX },
        });
        // Run often enough that the pause adds little to the grace period.
        let most = grace / 10;
        let pause = most.clamp(Duration::from_millis(500), Duration::from_secs(30));
        let looked = collection.looked * (PARTS_LOOKING - 1);
        NextStep::after(pause.max(most.min(looked))).telling(&collected)
    }

    async fn is_tight(&self) -> bool {
        self.catalog.blobs.segments().is_reclaim_urgent()
            || self.catalog.blobs.used_percent().await.is_ok_and(|used| used >= TIGHT_PERCENT)
    }

    /// Makes one pass over the queue. Returns the time spent finding due entries.
    async fn collect_once(&self, waits: Waits) -> Result<Duration, CatalogError> {
        let clock = &self.catalog.coordinator.site().clock;
        let mut from = Some(Vec::new());
        let (mut pending, mut looked) = (0, Duration::ZERO);
        while let Some(start) = from {
            let begun = clock.monotonic();
            let (rows, next) = self.noted(start).await?;
            pending += rows.len();
            let due = self.due(rows, waits)?;
            looked += clock.monotonic().since(begun);
            let mut due = due.into_iter();
            let mut under_way = FuturesUnordered::new();
            loop {
                while under_way.len() < AT_ONCE
                    && let Some(due) = due.next()
                {
                    under_way.push(Box::pin(self.work_off_gently(due, waits.pause)));
                }
                if under_way.next().await.is_none() {
                    break;
                }
            }
            from = next;
        }
        PENDING.set(i64::try_from(pending).unwrap_or(i64::MAX));
        Ok(looked)
    }

    /// Processes the due entries of one key, then pauses to limit the impact on clients. Entries
    /// that fail remain in the queue.
    async fn work_off_gently(&self, due: Due, pause_max: Duration) {
        if let Err(error) = Box::pin(self.work_off(&due)).await {
            tracing::debug!(%error, "garbage collection of a key failed and will be retried");
        }
        let pause = u64::from(self.catalog.coordinator.replica().pause_millis());
        self.catalog
            .coordinator
            .site()
            .clock
            .sleep(Duration::from_millis(pause).min(pause_max))
            .await;
    }

    /// Reads one page of the queue. A page ends at a key boundary unless it has reached 16 times
    /// the page size.
    async fn noted(
        &self,
        start: Vec<u8>,
    ) -> Result<(Vec<(UnrefName, Bytes)>, Option<Vec<u8>>), CatalogError> {
        let rows = self.catalog.coordinator.replica().rows();
        let page = rows.scan_with(move |meta| {
            let mut rows: Vec<(UnrefName, Bytes)> = Vec::new();
            let mut next = None;
            meta.scan(Family::Unrefs, &KeyRange { start, end: None }, &mut |key, value| {
                let Some(name) = UnrefName::parse(key) else {
                    tracing::error!("skipped a garbage collection entry with an invalid key");
                    return Visit::Next;
                };
                let another = rows.last().is_none_or(|(last, _)| last.object != name.object);
                if rows.len() >= PAGE && (another || rows.len() >= 16 * PAGE) {
                    next = Some(key.to_vec());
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
        rows: Vec<(UnrefName, Bytes)>,
        Waits { grace, whole, completing, kept, .. }: Waits,
    ) -> Result<Vec<Due>, CatalogError> {
        // Use the time checked against peers. A fast local clock could free extents that
        // unreachable replicas have referenced since.
        let now = self.catalog.coordinator.site().time_of_day().0;
        let layout = self.catalog.coordinator.layout()?;
        let mut due: Vec<Due> = Vec::new();
        for (name, value) in rows {
            let Ok(row) = decode_format::<UnrefRow>(&value) else {
                tracing::error!("skipped a corrupt garbage collection entry");
                continue;
            };
            let wait = match row.what {
                Unreferenced::Upload => kept,
                Unreferenced::Completing => completing,
                Unreferenced::Parts | Unreferenced::Extent { .. } | Unreferenced::Version => grace,
            };
            let age = Duration::from_millis(now.saturating_sub(row.since.millis()));
            // Return early, because most entries wait for an hour and are visited in every pass
            // until then.
            if age < wait {
                continue;
            }
            let n = usize::from(row.n).max(1);
            let partition = layout.partition_of(&name.object.routing);
            let plan = ReplicaPlan::for_partition(&layout, partition, n, Level::Strict)?;
            let (place, mut away) = self.place_among(&plan);
            // A joining replica, or a former replica that has not finished its handoff, may hold an
            // object record that the current replicas lack.
            away |= !layout.shift(partition).is_none_or(Reassignment::is_over);
            // An orphan may be a manifest that another node has queued as such. That node must free
            // the listed extents first, so a non-replica waits for the full grace period.
            let is_owner = plan.is_owner(self.catalog.coordinator.site().node);
            let wait = if is_owner { wait } else { wait.max(whole) };
            let wait = wait + grace / STEPS_PER_GRACE * place;
            let patient = age < grace * AWAY_GRACES;
            if age < wait || (away && patient) {
                continue;
            }
            let level = if patient { Level::All } else { Level::Strict };
            let entry = (name.key(), row, name.id);
            match due.last_mut() {
                Some(last) if last.object == name.object && last.level == level => {
                    last.rows.push(entry);
                }
                _ => due.push(Due {
                    object: name.object,
                    n,
                    level,
                    is_late: place > 0,
                    rows: vec![entry],
                }),
            }
        }
        Ok(due)
    }

    /// Returns the number of live replicas that precede this node, and whether any replica is down.
    fn place_among(&self, plan: &ReplicaPlan) -> (u32, bool) {
        let me = self.catalog.coordinator.site().node;
        let peers = self.catalog.coordinator.peers();
        let up = |node: &&_| **node == me || peers.liveness(**node) == Liveness::Up;
        let living: Vec<_> = plan.owners.iter().filter(up).collect();
        let place = living.iter().position(|node| **node == me).unwrap_or(living.len());
        (u32::try_from(place).unwrap_or(u32::MAX), living.len() < plan.owners.len())
    }

    async fn work_off(&self, due: &Due) -> Result<(), CatalogError> {
        let mut candidates = Vec::new();
        for (key, row, id) in &due.rows {
            match row.what {
                Unreferenced::Extent { length, holding, code } => {
                    let extent = ExtentRef { id: ExtentId::from_bytes(*id), length, code };
                    let candidate = Candidate { extent, holding };
                    if self.is_gone(due, &candidate).await? {
                        self.strike_off(key, row).await?;
                    } else {
                        candidates.push((key, row, candidate));
                    }
                }
                Unreferenced::Completing => {
                    Box::pin(self.finish_completion(&due.object, due.n, upload_id(*id))).await?;
                    self.strike_off(key, row).await?;
                }
                Unreferenced::Parts => {
                    self.take_back_parts(&due.object, due.n, upload_id(*id)).await?;
                    self.note_instead(key, row, Unreferenced::Upload).await?;
                }
                Unreferenced::Upload => {
                    self.take_back_upload(&due.object, due.n, upload_id(*id)).await?;
                    self.strike_off(key, row).await?;
                }
                Unreferenced::Version => {
                    self.forget_version(&due.object, VersionName::from_bytes(*id)).await?;
                    self.strike_off(key, row).await?;
                }
            }
        }
        if candidates.is_empty() {
            return Ok(());
        }
        let anybody = Namers::Since(HybridTime::default());
        let namers = candidates.iter().map(|(_, row, _)| row.namers.unwrap_or(anybody));
        let copies = Copies { n: due.n, level: due.level };
        let Some(claims) = self.claims_of(&due.object, copies, namers).await? else {
            return Ok(());
        };
        let mut named = claims.direct;
        let unclear = |candidate: &Candidate| {
            candidate.holding == Holding::Manifest || !named.contains(&candidate.extent.id)
        };
        if candidates.iter().any(|(_, _, candidate)| unclear(candidate)) {
            for list in &claims.manifests {
                let extents = load_manifest(&self.catalog.blobs, list, due.n).await?;
                named.extend(extents.iter().map(|extent| extent.id));
            }
        }
        self.free_lists(due, &candidates, &named).await?;
        for (key, row, candidate) in candidates {
            if !named.contains(&candidate.extent.id) {
                self.free(&due.object, due.n, &candidate).await?;
            }
            self.strike_off(key, row).await?;
        }
        Ok(())
    }

    /// Frees the extents listed in unreferenced manifests. This must happen before the manifests
    /// are freed, or the list would be lost.
    async fn free_lists(
        &self,
        due: &Due,
        candidates: &[(&Bytes, &UnrefRow, Candidate)],
        named: &BTreeSet<ExtentId>,
    ) -> Result<(), CatalogError> {
        // A manifest fits in one extent: even a 5 TB object has only 80,000 entries.
        let lists: Vec<ExtentRef> = candidates
            .iter()
            .filter(|(_, _, candidate)| candidate.holding == Holding::Manifest)
            .map(|(_, _, candidate)| candidate.extent)
            .filter(|extent| !named.contains(&extent.id))
            .collect();
        for list in lists {
            let extents = load_manifest(&self.catalog.blobs, &[list], due.n).await?;
            for extent in extents.into_iter().filter(|extent| !named.contains(&extent.id)) {
                let candidate = Candidate { extent, holding: Holding::Own };
                if !self.is_gone(due, &candidate).await? {
                    self.free(&due.object, due.n, &candidate).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether an extent is already freed. Checks the local row, or queries the extent's
    /// replicas if there is no local row and another node may have freed the extent.
    async fn is_gone(&self, due: &Due, candidate: &Candidate) -> Result<bool, CatalogError> {
        let row = row_of(&due.object, candidate);
        let partition = row.partition(&*self.catalog.coordinator.layout()?);
        let held = self
            .catalog
            .coordinator
            .replica()
            .fetch(&row, partition, ReadDetail::Record)
            .await?
            .record;
        let record = match held {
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
    async fn free(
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
        tracing::debug!(extent = %candidate.extent.id, "freed an unreferenced extent");
        Ok(())
    }

    async fn strike_off(&self, key: &Bytes, seen: &UnrefRow) -> Result<(), CatalogError> {
        self.change_note(key, seen, None).await
    }

    async fn note_instead(
        &self,
        key: &Bytes,
        seen: &UnrefRow,
        what: Unreferenced,
    ) -> Result<(), CatalogError> {
        self.change_note(key, seen, Some(UnrefRow { what, ..*seen })).await
    }

    /// Replaces or removes a queue entry, unless the entry has changed since it was read.
    async fn change_note(
        &self,
        key: &Bytes,
        seen: &UnrefRow,
        next: Option<UnrefRow>,
    ) -> Result<(), CatalogError> {
        let next = next.map(|row| encode_format(&row)).transpose()?;
        let rows = self.catalog.coordinator.replica().rows();
        let changed = rows.update(Family::Unrefs, key.clone(), |value| {
            let mut batch = Batch::new();
            let same = value.is_some_and(|value| {
                decode_format::<UnrefRow>(value).is_ok_and(|row| row == *seen)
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
    pub(in crate::catalog) fn partition_of(
        &self,
        object: &ObjectName,
    ) -> Result<Partition, CatalogError> {
        Ok(self.catalog.coordinator.layout()?.partition_of(&object.routing))
    }
}

/// Returns the row key of an extent that `object` referenced.
fn row_of(object: &ObjectName, candidate: &Candidate) -> RowKey {
    let id = candidate.extent.id;
    match candidate.holding {
        Holding::Attached => extent_row(object.routing.clone(), id),
        Holding::Own | Holding::Manifest => extent_row(Bytes::copy_from_slice(id.as_bytes()), id),
    }
}
