//! The collector: frees bytes that nothing names any more.
//!
//! # What can go wrong, and what answers it
//! - *A reader has just read the head that was replaced.* Nothing is freed before the read grace
//!   is over, which is at least twice the longest that a request goes without progress.
//! - *The write that replaced the head is not what stands.* The head is read anew, from the owners
//!   themselves, and must stand at a quorum of them; whatever it names stays.
//! - *A write that was not acknowledged names the bytes, on an owner that is away, and wins when
//!   it is back.* As long as an owner is away nothing of its keys is freed, for
//!   [`AWAY_GRACES`] graces; a write that is minted again above a newer one is acknowledged by
//!   a majority of the owners only, so that a read of a quorum sees it.
//! - *A part's bytes belong to the object that was made of it.* All rows of the key are asked:
//!   the head, the uploads that are being completed, the parts.
//! - *A completion was broken off, and nobody repeats it.* It keeps its bytes: it is done at last.
//! - *A list of extents cannot be read.* Then nobody knows what it names: nothing is freed.
//! - *This node dies in the middle.* What it did not come to is still noted; what is freed twice
//!   is freed once.
//! - *All owners do the same work.* Each has noted it; the later in the list, the longer it waits,
//!   and what it finds gone it strikes off.
//! - *The object became a version that is not current.* Its row is asked after the head.
//! - *A bucket was deleted.* Its rows name nothing.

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
use crate::env::{Monotonic, Next, Step, Worker, metrics, probe};
use crate::membership::Liveness;
use crate::replication::{Level, ReplicaPlan, ReplicationError, RowKey, Want};
use crate::ring::{Partition, Shift};
use crate::store::{Batch, Decided, Family, KeyRange, Visit};
use crate::types::ExtentId;

use super::handle::GarbageCollector;
use super::unref::{Holding, Namers, UnrefName, UnrefRow, Unreferenced, upload_id};

static PENDING: std::sync::LazyLock<prometheus::IntGauge> = std::sync::LazyLock::new(|| {
    metrics::gauge("quorate_unrefs", "Extents and uploads that this node is to look at and free.")
});

static FREED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter("quorate_extents_freed_total", "Extents that nothing named and were freed.")
});

static FREED_BYTES: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter("quorate_freed_bytes_total", "Bytes of extents that were freed, one copy.")
});

/// The use of the disk, in percent, from which the read grace is as short as it may be.
const TIGHT_PERCENT: u64 = 90;

/// The grace stays short for this long after a disk was last tight. Otherwise the first bytes that are freed would
/// make the rest of the same bulk deletion wait for the full grace.
const TIGHT_HOLD: Duration = Duration::from_secs(600);

/// How many graces an owner may be away before the others decide without it.
const AWAY_GRACES: u32 = 24;

/// The later owners of a list wait for a fraction of the grace more, each.
const STEPS_PER_GRACE: u32 = 60;

/// Keys worked on at once.
const AT_ONCE: usize = 16;

/// The longest pause after a key, each of those at once for itself. Longer ones would let bytes be forgotten
/// slower than busy clients replace them.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// At most one of so many parts of the time goes into looking for what is due.
const PARTS_LOOKING: u32 = 10;

/// Rows looked at in one go, and rows of one key.
const PAGE: usize = 1024;

/// When to free what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CollectionSettings {
    /// How long bytes are kept that lost their name. Default 1 h.
    pub read_grace: Duration,
    /// The same when the disk is nearly full: twice the longest that a request may take.
    pub read_grace_min: Duration,
    /// How long a closed upload is remembered. Default 7 days.
    pub uploads_kept: Duration,
    /// The length of a day in lifecycle rules: shorter in tests.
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

/// How long what is noted waits.
#[derive(Clone, Copy)]
struct Waits {
    /// Bytes, and the parts of closed uploads.
    grace: Duration,
    /// The same where there is room.
    whole: Duration,
    /// Completions that were begun: no longer than that whoever began one may still go on.
    completing: Duration,
    /// Closed uploads.
    kept: Duration,
    /// The longest pause after a key: none if the room is needed now.
    pause: Duration,
}

/// Where the collector stands.
struct Collection {
    settings: CollectionSettings,
    /// How long what is noted waits in the next round, from the first pause on.
    waits: Option<Waits>,
    /// How long the last round took to find what is due.
    looked: Duration,
    /// When a disk was last tight.
    tight_at: Option<Monotonic>,
}

/// The notes of one key that are due.
struct Due {
    object: ObjectName,
    n: usize,
    /// Whether an owner that is away is waited for.
    level: Level,
    /// Whether an earlier owner of the list has had the time to do the work.
    is_late: bool,
    rows: Vec<(Bytes, UnrefRow, [u8; 16])>,
}

/// An extent that is perhaps to be freed.
#[derive(Clone, Copy, Debug)]
pub(in crate::catalog) struct Candidate {
    pub(in crate::catalog) extent: ExtentRef,
    pub(in crate::catalog) holding: Holding,
}

impl GarbageCollector {
    /// Frees what nothing names any more.
    pub(in crate::catalog) fn collector(&self, settings: CollectionSettings) -> Worker {
        let step: Step<(Self, Collection)> =
            |(gc, collection)| gc.collect_next(collection).map(Some).boxed();
        let collection =
            Collection { settings, waits: None, looked: Duration::ZERO, tight_at: None };
        Worker::new("collector", Next::now(), (self.clone(), collection), step)
            .counting("extents", || FREED.get())
    }

    async fn collect_next(&self, collection: &mut Collection) -> Next {
        let mut collected = Ok(());
        if let Some(waits) = collection.waits
            && self.catalog.coordinator.layout().is_ok()
        {
            collected = self.collect_once(waits).await.map(|time| collection.looked = time);
        }
        if let Err(error) = &collected {
            tracing::warn!(%error, "the collector's round broke off");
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
        // Often enough that the pause adds little to the grace.
        let most = grace / 10;
        let pause = most.clamp(Duration::from_millis(500), Duration::from_secs(30));
        let looked = collection.looked * (PARTS_LOOKING - 1);
        Next::after(pause.max(most.min(looked))).telling(&collected)
    }

    async fn is_tight(&self) -> bool {
        self.catalog.blobs.segments().is_reclaim_urgent()
            || self.catalog.blobs.used_percent().await.is_ok_and(|used| used >= TIGHT_PERCENT)
    }

    /// Goes once through all that is noted. Returns how long it took to find what is due.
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

    /// Works off what is due of one key, and pauses so that clients do not feel the next. What cannot be done now
    /// stays noted.
    async fn work_off_gently(&self, due: Due, pause_max: Duration) {
        if let Err(error) = Box::pin(self.work_off(&due)).await {
            tracing::debug!(%error, "unnamed bytes wait to be freed");
        }
        let pause = u64::from(self.catalog.coordinator.replica().pause_millis());
        self.catalog
            .coordinator
            .site()
            .clock
            .sleep(Duration::from_millis(pause).min(pause_max))
            .await;
    }

    /// A page of what is noted, whole keys only unless one has more than a page.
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
                    tracing::error!("a note of unnamed bytes cannot be read: it is left out");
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

    /// Those of these notes that are due, by key.
    fn due(
        &self,
        rows: Vec<(UnrefName, Bytes)>,
        Waits { grace, whole, completing, kept, .. }: Waits,
    ) -> Result<Vec<Due>, CatalogError> {
        // By a clock that is ahead, bytes would go that owners who are away may have named since.
        let now = self.catalog.coordinator.site().time_of_day().0;
        let layout = self.catalog.coordinator.layout()?;
        let mut due: Vec<Due> = Vec::new();
        for (name, value) in rows {
            let Ok(row) = decode_format::<UnrefRow>(&value) else {
                tracing::error!("a note of unnamed bytes is damaged: it is left out");
                continue;
            };
            let wait = match row.what {
                Unreferenced::Upload => kept,
                Unreferenced::Completing => completing,
                Unreferenced::Parts | Unreferenced::Extent { .. } | Unreferenced::Version => grace,
            };
            let age = Duration::from_millis(now.saturating_sub(row.since.millis()));
            // Most wait for an hour, and are met in every round until then.
            if age < wait {
                continue;
            }
            let n = usize::from(row.n).max(1);
            let partition = layout.partition_of(&name.object.routing);
            let plan = ReplicaPlan::for_partition(&layout, partition, n, Level::Strict)?;
            let (place, mut away) = self.place_among(&plan);
            // Who takes a seat, or has left and not handed on all, may know of a head that the owners do not.
            away |= !layout.shift(partition).is_none_or(Shift::is_over);
            // An orphan that another's note is about may be a list: whoever knows that frees first what it names.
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

    /// How many living owners come before this node, and whether any owner is away.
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

    /// Frees what a list names that is itself to be freed: first, or nobody would know of it.
    async fn free_lists(
        &self,
        due: &Due,
        candidates: &[(&Bytes, &UnrefRow, Candidate)],
        named: &BTreeSet<ExtentId>,
    ) -> Result<(), CatalogError> {
        // A list fits in one extent: that of an object of 5 TB has 80,000 entries.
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

    /// Whether an extent is gone already: by this node's own row, or by the owners' if somebody
    /// else was to free it.
    async fn is_gone(&self, due: &Due, candidate: &Candidate) -> Result<bool, CatalogError> {
        let row = row_of(&due.object, candidate);
        let partition = row.partition(&*self.catalog.coordinator.layout()?);
        let held =
            self.catalog.coordinator.replica().fetch(&row, partition, Want::Record).await?.record;
        let record = match held {
            Some(record) => Some(record),
            None if due.is_late => {
                let n = candidate.extent.owners(due.n);
                self.catalog.coordinator.read(&row, n, Level::Strict, Want::Record).await?.record
            }
            None => None,
        };
        let row = record.map(|record| decode_format::<ExtentRow>(&record)).transpose()?;
        Ok(row.is_some_and(|row| row.state == ExtentState::Gone))
    }

    /// Frees an extent, and counts it.
    async fn free(
        &self,
        object: &ObjectName,
        n: usize,
        candidate: &Candidate,
    ) -> Result<(), CatalogError> {
        self.catalog.blobs.free(&row_of(object, candidate), candidate.extent, (object, n)).await?;
        FREED.inc();
        probe::sometimes("an extent is freed");
        probe::crash_point("extent freed, note not struck off");
        FREED_BYTES.inc_by(candidate.extent.length);
        tracing::debug!(extent = %candidate.extent.id, "nothing names an extent: it is freed");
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

    /// Replaces a note by another, or by none, if it was not made anew meanwhile.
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
            Ok::<_, CatalogError>(Decided { batch, outcome: () })
        });
        changed.await.map_err(ReplicationError::from)?
    }

    /// The partition of an object's rows.
    pub(in crate::catalog) fn partition_of(
        &self,
        object: &ObjectName,
    ) -> Result<Partition, CatalogError> {
        Ok(self.catalog.coordinator.layout()?.partition_of(&object.routing))
    }
}

/// The row of an extent that `object` named.
fn row_of(object: &ObjectName, candidate: &Candidate) -> RowKey {
    let id = candidate.extent.id;
    match candidate.holding {
        Holding::Attached => extent_row(object.routing.clone(), id),
        Holding::Own | Holding::Manifest => extent_row(Bytes::copy_from_slice(id.as_bytes()), id),
    }
}
