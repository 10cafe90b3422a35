//! The indexer, a background worker that builds the job index for existing rows and later verifies
//! it. It also counts new ranges, so that every replica has their totals before they are needed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use prometheus::{IntCounter, IntGauge};
use serde::{Deserialize, Serialize};

use crate::error::CatalogError;
use crate::service::Catalog;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{Format, decode_format, decode_message, encode_message};
use quorate_base::env::{NextStep, PerNode, Step, Worker, log, metrics};
use quorate_base::ring::{Layout, LayoutVersion, ScanRange};
use quorate_base::types::{BucketId, ByteCount, SortSmall};
use quorate_blob::ExtentRow;
use quorate_cluster::tables::{LocalRow, NodeContext, ReplicaSet, ReplicationError, TableId};
use quorate_registry::shards;
use quorate_store::{Batch, Family, KeyRange, MetaStore, StoreError, Visit};

use super::cursor::{ROWS_READ, RowCursor};
use super::entries::{BODIES, CHECKED_EXTENTS, OPEN_UPLOADS, row_of_entry};
use super::index::JobIndex;
use super::pace::Pace;

static COMPLETE: PerNode<IntGauge> = PerNode::new(|| {
    let help = "Whether the job index covers all rows of this node (1) or is being built (0).";
    metrics::gauge("quorate_job_index_complete", help)
});
static INDEXED: PerNode<IntCounter> = PerNode::new(|| {
    let help = "Rows that were visited to build or verify the job index.";
    metrics::counter("quorate_job_index_rows_total", help)
});

/// The key of the [`IndexState`] in [`Family::Local`].
const STATE: &[u8] = b"jobs/state";
/// The tables whose rows have entries. A stored cursor indexes this list.
const TABLES: [TableId; 4] =
    [TableId::Uploads, TableId::Objects, TableId::Versions, TableId::Extents];
/// The time between two verifications, in milliseconds.
const VERIFICATION_MILLIS: u64 = 30 * 24 * 3_600_000;
/// The pause while the indexer has no work.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(10);
const BUCKETS_PER_STEP: usize = 32;
const CONCURRENT_ROWS: usize = 128;

/// The position of a pass that builds or verifies the index.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Position {
    /// The removal of the entries that have lost their rows while the index was not maintained.
    Stale {
        from: Bytes,
    },
    Entries(RowCursor),
    Totals {
        after: Option<BucketId>,
    },
}

/// The stored state of the index.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct IndexState {
    /// The boot counter of the last run that maintained the index.
    boot: u32,
    /// The boot counter since which the index has been maintained without a gap.
    pub(super) generation: u32,
    /// The value of `store.attached_max`, on which the forms depend.
    small_max: u64,
    is_complete: bool,
    /// The time at which the last pass began, in milliseconds since the Unix epoch.
    pass_started: u64,
    position: Option<Position>,
    /// The position of a pass over the uploads alone. A release that does not maintain
    /// [`OPEN_UPLOADS`] drops this field when it starts, so the pass follows each upgrade.
    #[serde(default = "first_upload_position")]
    upload_position: Option<Position>,
}

fn first_upload_position() -> Option<Position> {
    Some(Position::Stale { from: Bytes::from_static(OPEN_UPLOADS) })
}

impl IndexState {
    pub(super) fn rebuilding(context: &NodeContext, small_max: ByteCount) -> Self {
        Self {
            boot: context.boot,
            generation: context.boot,
            small_max: small_max.0,
            is_complete: false,
            pass_started: context.clock.wall().0,
            position: Some(Position::Stale { from: Bytes::from_static(BODIES) }),
            upload_position: None,
        }
    }

    /// Returns the time at which the indexer has work.
    fn due(&self) -> u64 {
        let is_running = self.position.is_some() || self.upload_position.is_some();
        if is_running { 0 } else { self.pass_started.saturating_add(VERIFICATION_MILLIS) }
    }

    /// Returns the stored state instead of this one if the previous run maintained the index.
    pub(super) fn or_stored(self, meta: &dyn MetaStore) -> Result<Self, StoreError> {
        if let Some(stored) = meta.get(Family::Local, STATE)? {
            let is_current = |it: &Self| {
                it.boot.saturating_add(1) == self.boot && it.small_max == self.small_max
            };
            let stored = decode_message::<Self>(&stored).ok().filter(is_current);
            return Ok(Self { boot: self.boot, ..stored.unwrap_or(self) });
        }
        let (mut has_rows, all) = (false, KeyRange { start: Vec::new(), end: None });
        for table in TableId::SHARDED {
            meta.scan(table.family(), &all, &mut |_, _| {
                has_rows = true;
                Visit::Stop
            })?;
        }
        Ok(if has_rows { self } else { Self { is_complete: true, position: None, ..self } })
    }
}

impl JobIndex {
    /// Returns whether the index covers all local rows.
    pub fn is_complete(&self) -> bool {
        self.state.lock().is_complete
    }

    /// Returns the key prefix of the open uploads, if the index lists all of them.
    pub(crate) fn open_uploads(&self) -> Option<&'static [u8]> {
        let state = self.state.lock();
        (state.is_complete && state.upload_position.is_none()).then_some(OPEN_UPLOADS)
    }

    /// Returns a value that changes with each rebuild and each verification.
    pub fn pass_id(&self) -> (u32, u64) {
        let state = self.state.lock();
        (state.generation, state.pass_started)
    }
}

/// The watermark up to which earlier releases have searched each partition for orphans.
#[derive(Serialize, Deserialize)]
struct OrphanProgress {
    #[serde(rename = "p")]
    partitions: Vec<(u32, HybridTime)>,
}

impl Format for OrphanProgress {
    const NAME: &'static str = "orphan scan progress";
    const NUMBER: u16 = 1;
}

struct Indexer {
    orphans_seen: BTreeMap<u32, HybridTime>,
    catalog: Catalog,
    /// Whether the state has been stored in this run.
    is_stored: bool,
    /// The last layout whose local ranges were counted, and those ranges.
    counted: (Option<LayoutVersion>, BTreeSet<ScanRange>),
}

impl Catalog {
    /// Returns the worker that builds and verifies the job index.
    #[must_use]
    pub fn indexer(&self) -> Worker {
        ROWS_READ.with_label_values(&["scan"]).inc_by(0);
        let step: Step<Indexer> = |indexer| {
            async move {
                let pause = indexer.step().await;
                COMPLETE.set(indexer.catalog.jobs.is_complete().into());
                let next = NextStep::after(*pause.as_ref().unwrap_or(&RETRY_DELAY));
                let due = indexer.catalog.jobs.state.lock().due();
                let rest = indexer.catalog.time_until(due).max(indexer.until_verification());
                Some(next.unless_idle_for(rest).with_error_of(&pause))
            }
            .boxed()
        };
        let progress = self.coordinator.replica().rows().get(Family::Local, b"orphans_seen");
        let progress =
            progress.ok().flatten().and_then(|it| decode_format::<OrphanProgress>(&it).ok());
        let orphans_seen = progress.into_iter().flat_map(|it| it.partitions).collect();
        let indexer = Indexer {
            orphans_seen,
            catalog: self.clone(),
            is_stored: false,
            counted: <_>::default(),
        };
        Worker::new("job index", NextStep::now(), indexer, step).counting("rows", || INDEXED.get())
    }
}

impl Indexer {
    /// Returns the time for which a mere verification must wait, so that the disks can rest.
    fn until_verification(&self) -> Duration {
        let idleness = self.catalog.coordinator.context().idleness();
        self.catalog.jobs.open_uploads().map_or(Duration::ZERO, |_| idleness.until_maintenance())
    }

    /// Advances the pass by one page, and returns the pause before the next step.
    async fn step(&mut self) -> Result<Duration, CatalogError> {
        let mut state = self.catalog.jobs.state.lock().clone();
        if !self.is_stored {
            self.store(state.clone()).await?;
        }
        let Ok(layout) = self.catalog.coordinator.layout() else { return Ok(IDLE_PAUSE) };
        self.count_new_ranges(&layout).await?;
        if let Some(position) = state.upload_position.take() {
            state.upload_position = Box::pin(self.index_uploads(position)).await?;
            return self.store(state).await.map(|()| Duration::from_millis(1));
        }
        if !self.until_verification().is_zero() {
            return Ok(IDLE_PAUSE);
        }
        let pace = if state.is_complete { Pace::TENTH } else { Pace::HALF };
        let now = self.catalog.coordinator.context().time_of_day().0;
        state.position = match state.position.take() {
            None if now.abs_diff(state.pass_started) < VERIFICATION_MILLIS => {
                return Ok(IDLE_PAUSE);
            }
            None => {
                self.catalog.drop_deleted_totals().await?;
                state.pass_started = now;
                Some(Position::Entries(RowCursor::default()))
            }
            Some(Position::Stale { from }) => {
                Some(self.remove_stale(&from, CHECKED_EXTENTS, pace).await?)
            }
            Some(Position::Entries(cursor)) => Some(self.index_page(&TABLES, &cursor, pace).await?),
            Some(_) if self.catalog.registry.unready().is_some() => return Ok(IDLE_PAUSE),
            Some(Position::Totals { after }) => self.count_buckets(&layout, after, pace).await?,
        };
        if state.position.is_none() && !std::mem::replace(&mut state.is_complete, true) {
            log::info!("built the job index");
        }
        self.store(state).await.map(|()| Duration::from_millis(1))
    }

    /// Advances the pass over the uploads by one page.
    async fn index_uploads(&self, position: Position) -> Result<Option<Position>, CatalogError> {
        Ok(match position {
            Position::Stale { from } => {
                Some(self.remove_stale(&from, OPEN_UPLOADS, Pace::HALF).await?)
            }
            Position::Entries(cursor) => {
                Some(self.index_page(&[TableId::Uploads], &cursor, Pace::HALF).await?)
            }
            Position::Totals { .. } => None,
        })
    }

    async fn store(&mut self, state: IndexState) -> Result<(), CatalogError> {
        let mut batch = Batch::new();
        batch.put(Family::Local, STATE, encode_message(&state)?);
        self.catalog.commit_for_jobs(batch).await?;
        *self.catalog.jobs.state.lock() = state;
        self.is_stored = true;
        Ok(())
    }

    async fn count_new_ranges(&mut self, layout: &Layout) -> Result<(), CatalogError> {
        // After a failure, the first reader of a range counts it.
        if self.counted.0.replace(layout.version()) == Some(layout.version()) {
            return Ok(());
        }
        let (me, mut local) = (self.catalog.coordinator.context().node, BTreeSet::new());
        for shard in layout.splits().shards.iter().filter(|shard| shard.ranges.len() > 1) {
            local.extend(layout.scan_ranges_of_shard(&shard.routing));
        }
        local.retain(|range| ReplicaSet::of(layout, range.partition).is_owner(me, usize::MAX));
        for range in &local - &self.counted.1 {
            let started = self.catalog.monotonic();
            self.catalog.totals_of(&range).await?;
            self.catalog.rest(Pace::HALF, started).await;
        }
        self.counted.1 = local;
        Ok(())
    }

    async fn remove_stale(
        &self,
        from: &[u8],
        last_prefix: &[u8],
        pace: Pace,
    ) -> Result<Position, CatalogError> {
        let (catalog, started) = (&self.catalog, self.catalog.monotonic());
        let range = KeyRange { start: from.to_vec(), ..KeyRange::prefix(last_prefix) };
        let page = catalog.index_entries(range, CONCURRENT_ROWS).await?;
        let rows: Vec<_> =
            page.iter().filter_map(|(key, _)| Some((row_of_entry(key)?, key))).collect();
        let checks: Vec<_> =
            rows.iter().map(|(row, key)| catalog.indexed_record(row, key)).collect();
        join_all(checks).await.into_iter().try_for_each(|checked| checked.map(drop))?;
        catalog.rest(pace, started).await;
        Ok(match page.get(CONCURRENT_ROWS - 1) {
            Some((last, _)) => Position::Stale { from: [&last[..], &[0]].concat().into() },
            None => Position::Entries(RowCursor::default()),
        })
    }

    /// Returns whether the orphan scan of an earlier release has checked the extent with this record.
    fn was_checked(&self, record: &[u8]) -> Option<bool> {
        let (extent, layout) =
            (decode_format::<ExtentRow>(record).ok()?, self.catalog.coordinator.layout().ok()?);
        let object = extent.object?;
        let partition = layout.partition_of_key(&object.routing, &object.sort);
        Some(extent.begun <= *self.orphans_seen.get(&partition.as_u32())?)
    }

    async fn index_page(
        &self,
        tables: &[TableId],
        cursor: &RowCursor,
        pace: Pace,
    ) -> Result<Position, CatalogError> {
        let started = self.catalog.monotonic();
        let (rows, next) = self.catalog.local_rows_at(tables, &[], cursor).await?;
        for rows in rows.chunks(CONCURRENT_ROWS) {
            let writes: Vec<_> = rows.iter().map(|row| self.index_row(row)).collect();
            join_all(writes).await.into_iter().collect::<Result<(), _>>()?;
        }
        INDEXED.inc_by(rows.len() as u64);
        self.catalog.rest(pace, started).await;
        Ok(next.map_or(Position::Totals { after: None }, Position::Entries))
    }

    /// Adds the entries that a row lacks.
    async fn index_row(&self, LocalRow { row, record, .. }: &LocalRow) -> Result<(), CatalogError> {
        let (rows, mut is_indexed) = (self.catalog.coordinator.replica().rows(), true);
        for entry in self.catalog.jobs.derive(row, Some(record)).entries {
            let (key, value) = match entry.successor {
                // An extent is checked only once, whereas a manifest is read again.
                Some(checked) if row.table == TableId::Extents => (checked, Bytes::new()),
                _ => (entry.key, entry.value),
            };
            is_indexed &= rows.fetch(Family::Local, &key).await.map_err(ReplicationError::from)?
                == Some(value);
        }
        if is_indexed {
            return Ok(());
        }
        let is_checked = row.table == TableId::Extents && self.was_checked(record) == Some(true);
        self.catalog
            .edit_entries(row, &|entries, batch| {
                for entry in entries {
                    match entry.successor.clone().filter(|_| is_checked) {
                        Some(checked) => batch.put(Family::Local, checked, Bytes::new()),
                        None => batch.put(Family::Local, entry.key.clone(), entry.value.clone()),
                    }
                }
            })
            .await
    }

    async fn count_buckets(
        &self,
        layout: &Layout,
        after: Option<BucketId>,
        pace: Pace,
    ) -> Result<Option<Position>, CatalogError> {
        let (catalog, mut buckets) = (&self.catalog, self.catalog.registry.buckets());
        buckets.retain(|bucket| Some(bucket.id) > after);
        buckets.sort_small_by_key(|bucket| bucket.id);
        buckets.truncate(BUCKETS_PER_STEP);
        let mut cells = Vec::new();
        for shard in buckets.iter().flat_map(|bucket| shards(bucket)) {
            let whole = ScanRange { end: None, ..layout.scan_range_of_key(&shard, b"") };
            cells.extend(catalog.jobs.cells.within(&whole));
        }
        for cell in cells {
            let started = catalog.monotonic();
            match catalog.jobs.is_complete() {
                true => catalog.verify_cell(&cell).await?,
                // The stamps let a restarted node skip the cells that it has counted.
                false => drop(catalog.totals_of(&cell).await?),
            }
            catalog.rest(pace, started).await;
        }
        Ok(buckets.last().map(|last| Position::Totals { after: Some(last.id) }))
    }
}
