//! The extent registrar. It creates the replicated rows for extents sealed on this node, and queues
//! repairs for extents that turn out to be missing or corrupt.
//!
//! A seal (an extent's commit record in the segment log) makes the bytes durable and acknowledges
//! the write. The replicated row records that the extent *should* exist. Each replica derives that
//! row from its own seal, so registration needs no messages. The batch that creates the row also
//! marks the extent as registered (`fetch_queue.rs`).
//!
//! # Failure handling
//! - *The node crashes between the seal and the row.* Each unregistered extent has a row in
//!   [`Family::Fresh`](quorate_store::Family), which is derived from the seal, so registration
//!   resumes after the restart.
//! - *The row already exists*, because anti-entropy delivered it before the bytes arrived or
//!   because the extent was deleted. The row is re-evaluated, which either clears its missing flag
//!   or deletes the bytes.
//! - *This node is a fallback node.* The seal names the intended replica, and the row is written as
//!   a hinted row. If there are too many hints, registration waits; the bytes are already durable.
//!   If the wait is so long that the partition's fence rejects the hint as too old, the extent is
//!   handed off to its replica immediately.
//! - *The row was purged.* An extent that arrives this late belongs to a write that failed long ago
//!   or to a deleted object. The registrar sets the extent aside, and garbage collection deletes it
//!   once nothing refers to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;

use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::{
    Backlog, BacklogReport, Monotonic, NextStep, PerNode, Step, Worker, log, metrics, probe,
};
use quorate_base::ring::Partition;
use quorate_base::types::{ExtentId, NodeId};
use quorate_cluster::tables::{
    Outcome, ReadDetail, ReplicationError, RowKey, RowWrite, WritePurpose,
};
use quorate_macros::boxed;
use quorate_store::{Batch, Family, StoreError, UnregisteredExtent};

use super::context::BlobContext;
use super::extent::{ExtentRecord, LOCAL_SLOT, extent_of, extent_row};
use super::extent_row::{ExtentRow, ExtentState};
use super::fetch_queue::{is_gone, record_key};
use super::handoff::ExtentHandoff;

static REGISTERED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_extents_registered_total",
        "Number of sealed extents that were registered in the replicated extent table.",
    )
});

static CORRUPT: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_extents_damaged_total",
        "Number of times that this node found a damaged extent and queued its repair.",
    )
});

/// Number of extents registered concurrently, so that they share commits.
const BATCH_SIZE: usize = 512;

/// The time without catching up after which the backlog is late.
const TOLERATED_AGE: Duration = Duration::from_secs(5);

/// Delay that lets more extents accumulate, so that their rows share a commit.
const BATCH_DELAY: Duration = Duration::from_millis(200);

/// Delay before a failed registration is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Number of failed extents at which a pass is aborted.
const FAILED_MAX: usize = 4096;

/// Maximum number of extents set aside because their rows were purged. Further extents stay
/// unregistered until garbage collection makes room.
const PURGED_MAX: usize = 10_000;

/// Number of unregistered extents at which a purge is postponed until the worker has caught up.
const BACKLOG_MAX: usize = 2 * PURGED_MAX;

/// Maximum number of concurrent row checks. A read triggers a check when it does not find an extent
/// locally.
const ROW_CHECKS_MAX: usize = 64;

/// The registrar's in-memory state. Losing it does not affect correctness.
#[derive(Default)]
struct RegistrarState {
    /// Extents whose rows were purged before their bytes were registered here.
    purged: Mutex<BTreeMap<ExtentId, ExtentRecord>>,
    /// Extents whose rows are being checked.
    row_checks: Mutex<BTreeSet<ExtentId>>,
    /// The time since which the registrar has not caught up.
    behind_since: Mutex<Option<Monotonic>>,
}

/// The outcome of registering one extent.
enum Registration {
    /// The extent has a row, or its bytes were deleted.
    Done,
    /// The extent's row was purged.
    RowPurged,
}

/// The component that keeps this node's extent rows consistent with the bytes on its disks. Cloning
/// is cheap.
#[derive(Clone)]
pub struct ExtentRegistrar {
    context: Arc<BlobContext>,
    state: Arc<RegistrarState>,
}

impl ExtentRegistrar {
    pub(super) fn new(context: &Arc<BlobContext>) -> Self {
        Self { context: Arc::clone(context), state: Arc::default() }
    }

    /// Returns the worker that registers sealed extents.
    pub(super) fn worker(&self) -> Worker {
        let step: Step<Self> = |registrar| registrar.register_local_extents().map(Some).boxed();
        Worker::new("extent registrar", self.when_sealed(), self.clone(), step)
            .counting("extents", || REGISTERED.get())
    }

    fn when_sealed(&self) -> NextStep {
        NextStep::called(&self.context.segments.freshened()).gathering(BATCH_DELAY)
    }

    async fn register_local_extents(&self) -> NextStep {
        let registered = self.register_pages(BATCH_SIZE).await;
        match &registered {
            Ok(0) => self.when_sealed(),
            Ok(_) => NextStep::after(BATCH_DELAY),
            Err(error) => {
                log::debug!(%error, "extent registration failed; will retry");
                NextStep::after(RETRY_DELAY).with_error_of(&registered)
            }
        }
    }

    /// Registers all unregistered extents. A failure for one extent does not stop the others.
    ///
    /// # Errors
    /// Returns the first registration error. The failed extents are retried later.
    pub async fn register_pending(&self) -> Result<(), ReplicationError> {
        self.register_pages(1).await.map(drop)
    }

    /// Registers extents until a page has fewer than `page_min`, and returns the size of that page.
    #[boxed]
    async fn register_pages(&self, page_min: usize) -> Result<usize, ReplicationError> {
        let (mut failed, mut first_error) = (BTreeSet::new(), None);
        loop {
            let skipped = self.state.purged.lock().len() + failed.len();
            let mut fresh = self.context.segments.fresh(BATCH_SIZE + skipped).await?;
            {
                let purged = self.state.purged.lock();
                fresh.retain(|fresh| {
                    !purged.contains_key(&fresh.extent) && !failed.contains(&fresh.extent)
                });
            }
            let page = fresh.len();
            for (extent, error) in self.register_page(fresh).await {
                failed.insert(extent);
                first_error.get_or_insert(error);
            }
            self.report_backlog(page, failed.len());
            if page < page_min || failed.len() >= FAILED_MAX {
                return first_error.map_or(Ok(page), Err);
            }
            if page >= BATCH_SIZE {
                let pause =
                    self.context.coordinator.replica().pacer().pause_for(Backlog::Registration);
                self.context.clock().sleep(pause).await;
            }
        }
    }

    /// Reports the backlog after a page of `page` extents, in a pass with `failed` failures so far.
    fn report_backlog(&self, page: usize, failed: usize) {
        let (now, is_full) = (self.context.clock().monotonic(), page >= BATCH_SIZE);
        let handled = page + self.state.purged.lock().len();
        let waiting = self.context.segments.unregistered_count().saturating_sub(handled);
        let mut behind_since = self.state.behind_since.lock();
        *behind_since = (is_full || failed > 0).then(|| behind_since.unwrap_or(now));
        let report = BacklogReport {
            size: waiting.max(failed) as u64,
            age: behind_since.map_or(Duration::ZERO, |since| now.since(since)),
            tolerated_age: TOLERATED_AGE,
            is_saturated: is_full && failed == 0,
        };
        self.context.coordinator.replica().pacer().report(Backlog::Registration, report);
    }

    /// Registers extents concurrently, so that they share commits. Returns the failures.
    async fn register_page(
        &self,
        page: Vec<UnregisteredExtent>,
    ) -> Vec<(ExtentId, ReplicationError)> {
        let mut in_flight: FuturesUnordered<_> =
            page.into_iter().map(|fresh| self.register_with_id(fresh)).collect();
        let mut failures = Vec::new();
        while let Some((extent, result)) = in_flight.next().await {
            failures.extend(result.err().map(|error| (extent, error)));
        }
        failures
    }

    /// Registers the extents of `partition` whose writes began by `until`. Unlike
    /// [`ExtentRegistrar::register_pending`], it does not depend on newer writes or other partitions.
    pub(super) async fn register_until(
        &self,
        partition: Partition,
        until: HybridTime,
    ) -> Result<(), ReplicationError> {
        let (layout, mut pending) =
            (self.context.coordinator.layout()?, self.context.segments.fresh(BACKLOG_MAX).await?);
        if pending.len() >= BACKLOG_MAX {
            return Err(ReplicationError::Busy(format!("{BACKLOG_MAX} extents are waiting")));
        }
        pending.retain(|fresh| {
            let is_due = decode_format::<ExtentRecord>(&fresh.record).is_ok_and(|record| {
                record.begun <= until
                    && extent_row(record.routing.into(), fresh.extent).partition(&layout)
                        == partition
            });
            is_due && !self.state.purged.lock().contains_key(&fresh.extent)
        });
        for page in pending.chunks(BATCH_SIZE) {
            if let Some((_, error)) = self.register_page(page.to_vec()).await.pop() {
                return Err(error);
            }
        }
        Ok(())
    }

    async fn register_with_id(
        &self,
        fresh: UnregisteredExtent,
    ) -> (ExtentId, Result<(), ReplicationError>) {
        (fresh.extent, self.register_one(fresh).await)
    }

    async fn register_one(&self, fresh: UnregisteredExtent) -> Result<(), ReplicationError> {
        let UnregisteredExtent { extent, fragment, record } = fresh;
        let mut batch = Batch::new();
        match decode_format::<ExtentRecord>(&record) {
            Ok(sealed) if fragment == LOCAL_SLOT => match self.register(extent, &sealed).await? {
                Registration::Done => {
                    REGISTERED.inc();
                    return Ok(());
                }
                Registration::RowPurged => {
                    let mut purged = self.state.purged.lock();
                    if purged.len() >= PURGED_MAX {
                        // The extent stays unregistered until garbage collection has removed some
                        // of the extents that were set aside.
                        let reason = format!(
                            "{PURGED_MAX} extents are already waiting for garbage collection"
                        );
                        return Err(ReplicationError::Busy(reason));
                    }
                    purged.insert(extent, sealed);
                    return Ok(());
                }
            },
            Ok(_) => {
                log::error!(%extent, fragment, "found a sealed extent with an unknown fragment number")
            }
            Err(error) => {
                log::error!(%extent, %error, "found a sealed extent with a corrupt record")
            }
        }
        self.context.segments.registered(extent, fragment, &mut batch);
        Ok(self.context.coordinator.replica().rows().commit(batch).await?)
    }

    /// Creates the row of a locally sealed extent, or re-evaluates the row if it exists.
    async fn register(
        &self,
        extent: ExtentId,
        record: &ExtentRecord,
    ) -> Result<Registration, ReplicationError> {
        let row = extent_row(record.routing.clone().into(), extent);
        let partition = row.partition(&*self.context.coordinator.layout()?);
        let replica = self.context.coordinator.replica();
        let had_row = replica.fetch(&row, partition, ReadDetail::Record).await?.record.is_some();
        if !had_row || record.hinted_for.is_some() {
            let outcome = self.write_row(&row, partition, record).await?;
            if let Some(outcome) = outcome {
                return Ok(outcome);
            }
        }
        probe::crash_point("row of a sealed extent written");
        if !had_row && !self.is_unregistered(extent).await? {
            return Ok(Registration::Done);
        }
        replica.refresh(&row, partition).await?;
        // A purge deletes no bytes, so a seal that follows the tombstone must stay unregistered.
        let mut has_row = had_row;
        let mark_if_live = |current: Option<&[u8]>| {
            let mut batch = Batch::new();
            has_row |= current.is_some();
            if current.is_some_and(|current| !is_gone(current)) {
                self.context.segments.registered(extent, LOCAL_SLOT, &mut batch);
            }
            batch
        };
        replica.write_derived(&row, partition, mark_if_live).await?;
        Ok(if has_row { Registration::Done } else { Registration::RowPurged })
    }

    async fn is_unregistered(&self, extent: ExtentId) -> Result<bool, StoreError> {
        let rows = self.context.coordinator.replica().rows();
        Ok(rows.fetch(Family::Fresh, &record_key(extent).into()).await?.is_some())
    }

    /// Writes the row locally. Returns `Some` if the extent was handed off to its replica instead.
    async fn write_row(
        &self,
        row: &RowKey,
        partition: Partition,
        record: &ExtentRecord,
    ) -> Result<Option<Registration>, ReplicationError> {
        let live = encode_format(&ExtentRow::live(record))
            .map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        let purpose = match record.hinted_for {
            Some(replica) => WritePurpose::Hinted { owner: replica, begun: record.begun },
            // The bytes were already acknowledged, so the row is written as a repair, which
            // bypasses the fence.
            None => WritePurpose::Repair,
        };
        let (live, n, inline) = (Bytes::from(live), record.owners(), Bytes::new());
        let write =
            RowWrite { row, partition, n, purpose, record: &live, inline: &inline, epoch: None };
        match (self.context.coordinator.replica().write(write).await, record.hinted_for) {
            (Err(ReplicationError::TooLate(_)), Some(replica)) => {
                self.hand_off(replica, row, n, live).await?;
                Ok(Some(Registration::Done))
            }
            (written, _) => written.map(|_| None),
        }
    }

    /// Sends an extent to its replica immediately, and deletes the local copy. This is used when it
    /// is too late to store a hint.
    async fn hand_off(
        &self,
        replica: NodeId,
        row: &RowKey,
        n: u8,
        live: Bytes,
    ) -> Result<(), ReplicationError> {
        let pushed = self.push_extent(replica, row, &live).await;
        pushed.map_err(|reason| ReplicationError::Unavailable {
            answered: 0,
            needed: 1,
            outcome: Outcome::Unknown,
            reason,
        })?;
        self.context.coordinator.replicate(replica, row, n, live).await?;
        let mut batch = Batch::new();
        if let Some(extent) = extent_of(row) {
            self.context.hook.delete_local_extent(extent, &mut batch);
        }
        Ok(self.context.coordinator.replica().rows().commit(batch).await?)
    }

    /// Registers a locally sealed extent that has no row, such as an extent written by the first
    /// release.
    pub(super) async fn register_sealed(&self, extent: ExtentId) -> Result<(), ReplicationError> {
        let Some(record) = self.context.sealed_record(extent).await? else { return Ok(()) };
        self.register(extent, &record).await.map(drop)
    }

    /// Returns the local extents whose rows were purged. The caller deletes each one once it is
    /// unreferenced.
    #[must_use]
    pub fn purged_extents(&self) -> BTreeMap<ExtentId, ExtentRecord> {
        self.state.purged.lock().clone()
    }

    /// Deletes the bytes of an unreferenced extent whose row was purged.
    ///
    /// # Errors
    /// Returns an error if local storage fails.
    #[boxed]
    pub async fn delete_purged(&self, extent: ExtentId) -> Result<(), ReplicationError> {
        let mut batch = Batch::new();
        self.context.hook.delete_local_extent(extent, &mut batch);
        self.context.coordinator.replica().rows().commit(batch).await?;
        self.state.purged.lock().remove(&extent);
        Ok(())
    }

    /// Sends an extent to `replica`, and queues its repair if a local chunk turns out to be
    /// corrupt.
    pub(super) async fn push_extent(
        &self,
        replica: NodeId,
        row: &RowKey,
        record: &[u8],
    ) -> Result<(), String> {
        let on_read_error = |extent: ExtentId, chunk: u32, error: &StoreError| {
            self.report_read_error(extent, chunk, error)
        };
        ExtentHandoff::new(&self.context, &on_read_error).push_extent(replica, row, record).await
    }

    /// Reports that a read did not find an extent locally. If the extent has a live row on this
    /// node, a fetch is queued in the background.
    pub(super) fn report_missing(&self, extent: ExtentId, routing: &Bytes) {
        {
            let mut row_checks = self.state.row_checks.lock();
            let can_check = !routing.is_empty() && row_checks.len() < ROW_CHECKS_MAX;
            if !can_check || !row_checks.insert(extent) {
                return;
            }
        }
        let (registrar, routing) = (self.clone(), routing.clone());
        let work = async move {
            if let Err(error) = registrar.queue_if_missing(extent, routing).await {
                log::warn!(%extent, %error, "failed to queue a missing extent for repair");
            }
            registrar.state.row_checks.lock().remove(&extent);
        };
        self.context.coordinator.context().tasks.spawn("missing extent", work.boxed()).detach();
    }

    /// Queues a fetch for a missing extent that has a live row and is not yet queued.
    pub(super) async fn queue_if_missing(
        &self,
        extent: ExtentId,
        routing: Bytes,
    ) -> Result<(), ReplicationError> {
        let row = extent_row(routing.clone(), extent);
        let partition = row.partition(&*self.context.coordinator.layout()?);
        let replica = self.context.coordinator.replica();
        let Some(record) = replica.fetch(&row, partition, ReadDetail::Record).await?.record else {
            return Ok(());
        };
        let live = decode_format::<ExtentRow>(&record)?.state == ExtentState::Live;
        let queued = replica.rows().fetch(Family::Fetches, &row.stored(partition)).await?.is_some();
        if live && !queued { replica.refresh(&row, partition).await } else { Ok(()) }
    }

    /// Reports that a local chunk could not be read, and queues the extent for repair if the chunk
    /// is corrupt.
    pub(super) fn report_read_error(&self, extent: ExtentId, chunk: u32, error: &StoreError) {
        log::warn!(%extent, chunk, %error, "failed to read a chunk");
        if matches!(error, StoreError::Damaged { .. }) {
            self.report_corrupt(extent);
        }
    }

    /// Marks an extent with a corrupt local chunk as suspect, and queues its repair in the
    /// background.
    pub(super) fn report_corrupt(&self, extent: ExtentId) {
        if self.context.hook.is_suspect(extent) {
            return;
        }
        // Further reports of the extent must not start further tasks.
        self.context.hook.mark_suspect(extent);
        let registrar = self.clone();
        let work = async move {
            let Err(error) = registrar.queue_corrupt(extent).await else { return };
            log::warn!(%extent, %error, "failed to queue a corrupt extent for repair; will retry");
            registrar.context.hook.clear_suspect(extent);
            let segments = &registrar.context.segments;
            if let Err(error) = segments.suspect_segments_of(extent, LOCAL_SLOT).await {
                log::error!(%extent, %error, "failed to find the segments of a corrupt extent");
            }
        };
        self.context.coordinator.context().tasks.spawn("doubted extent", Box::pin(work)).detach();
    }

    /// Durably queues the repair of a damaged extent. Every detection of such damage ends here.
    pub(super) async fn queue_corrupt(&self, extent: ExtentId) -> Result<(), ReplicationError> {
        let hook = &self.context.hook;
        if !hook.mark_suspect(extent) && !hook.is_suspect(extent) {
            return Err(ReplicationError::Busy("too many extents await repair".to_owned()));
        }
        let Some(record) = self.context.sealed_record(extent).await? else {
            hook.clear_suspect(extent);
            return Ok(());
        };
        self.recheck_row(extent, record.routing.into()).await.inspect(|()| CORRUPT.inc())
    }

    /// Re-evaluates whether the bytes of a local extent row are present. Creates the row first if
    /// the extent is sealed but has no row.
    pub(super) async fn recheck_row(
        &self,
        extent: ExtentId,
        routing: Bytes,
    ) -> Result<(), ReplicationError> {
        let row = extent_row(routing, extent);
        let partition = row.partition(&*self.context.coordinator.layout()?);
        let replica = self.context.coordinator.replica();
        if replica.fetch(&row, partition, ReadDetail::Record).await?.record.is_none() {
            self.register_sealed(extent).await?;
        }
        replica.refresh(&row, partition).await
    }
}
