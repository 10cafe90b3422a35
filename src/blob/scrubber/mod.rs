//! The scrubber. It periodically verifies every extent on this node, and checks that the node has
//! the bytes for all its extent rows.
//!
//! A round consists of concurrent *passes*, each with its own durable cursor. One pass for each disk
//! reads the segments in file order. Two further passes read the extent rows and the chunk index.
//!
//! # Failure handling
//! - *A chunk that is never read becomes corrupt.* The scrubber detects it and queues a repair
//!   before the other replicas are also corrupted.
//! - *Bytes disappear silently*, for example because a file is lost or an index is restored from
//!   elsewhere. The scrubber finds the row without its bytes and queues a fetch.
//! - *The node restarts often, or an error aborts a round.* Each pass resumes from its cursor, and
//!   first completes its pause.
//! - *The scrubber deletes the remnant of an interrupted upload while the node fetches the same
//!   extent.* The fetch starts when the extent's row arrives from another node. The scrubber checks
//!   for fetched data atomically with the deletion, so the fetched data is never deleted.
//! - *The node stores terabytes.* The round is spread evenly over the interval, and the time
//!   spent on reading counts toward the pauses.
//! - *The cluster has no clients.* Steps wait for the maintenance window and catch up there. If the
//!   window is too short for that, each step runs one day late.

mod pass;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use quorate_base::env::{Idleness, NextStep, PerNode, Step, Worker, log, metrics};
use quorate_base::types::{DiskId, ExtentId};
use quorate_cluster::tables::ReplicationError;
use quorate_store::{
    Disks, Family, KeyRange, MetaStore, SegmentLog, StoreError, StoredExtent, Visit,
};

use super::context::BlobContext;
use super::erasure::FragmentRebuilder;
use super::extent::LOCAL_SLOT;
use super::fetch_queue::FetchEntry;
use super::registrar::ExtentRegistrar;
use pass::Pass;

static SCRUBBED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_scrubbed_bytes_total", "Bytes of extents that the scrubber verified.")
});

static CORRUPT: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_scrub_damaged_total",
        "Number of corrupt extents that the scrubber found.",
    )
});

static ROUNDS: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_scrub_rounds_total",
        "Number of completed scrub rounds. A round verifies every extent on the node once.",
    )
});

/// The percentage of the interval over which a round is spread. The rest absorbs delays.
const PLANNED_PERCENT: u32 = 90;

/// Number of segments that are scrubbed together after damage required a scan of the index. Damage
/// tends to affect neighbouring files, which then share one scan.
const DAMAGED_BATCH_SEGMENTS: usize = 32;

/// Number of extents whose registration is checked concurrently.
const CONCURRENT_CHECKS: usize = 8;

/// The number of pages that is assumed for a table whose size is small or unknown.
const PAGES_MIN: u32 = 50;

/// Number of extents or rows read per page.
const PAGE_SIZE: usize = 128;

/// Minimum pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Delay before an aborted round resumes.
const RETRY_DELAY: Duration = Duration::from_secs(600);

/// The worker state for periodically verifying every extent on this node.
pub(super) struct Scrubber {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    rebuilder: FragmentRebuilder,
}

impl Scrubber {
    pub(super) fn new(
        context: &Arc<BlobContext>,
        registrar: &ExtentRegistrar,
        rebuilder: &FragmentRebuilder,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            registrar: registrar.clone(),
            rebuilder: rebuilder.clone(),
        }
    }

    /// Returns the worker, which completes one round per `interval`.
    pub(super) fn worker(self, interval: Duration) -> Worker {
        let step: Step<(Self, Duration)> =
            |(scrubber, interval)| scrubber.scrub_next(*interval).map(Some).boxed();
        Worker::new("scrubber", NextStep::now(), (self, interval), step)
            .counting("bytes", || SCRUBBED.get())
    }

    async fn scrub_next(&self, interval: Duration) -> NextStep {
        let scrubbed = self.scrub_round(interval).await;
        match &scrubbed {
            Ok(pause) => {
                ROUNDS.inc();
                NextStep::after(PAUSE_MIN.max(*pause))
            }
            Err(error) => {
                log::error!(%error, "scrub round failed");
                NextStep::after(RETRY_DELAY.min(interval)).with_error_of(&scrubbed)
            }
        }
    }

    /// Runs or resumes a round, and returns the time until the next round is due.
    async fn scrub_round(&self, interval: Duration) -> Result<Duration, ReplicationError> {
        let round = Pass::begin_round(&self.context, interval).await?;
        let disks: Vec<DiskId> =
            self.context.segments.logs().iter().map(SegmentLog::disk).collect();
        let mut passes = vec![self.scrub_tables(&round, interval).boxed()];
        for disk in disks {
            passes.push(self.scrub_disk(disk, interval).boxed());
        }
        join_all(passes).await.into_iter().collect::<Result<(), _>>()?;
        round.end_round().await
    }

    /// Returns the log of a disk that is in use. A log that is retained prevents the disk's release.
    fn log_of(&self, disk: DiskId) -> Option<SegmentLog> {
        self.context.segments.logs().into_iter().find(|log| log.disk() == disk)
    }

    /// Verifies the segments that a disk had when the round began. The cursor holds the numbers of
    /// the last verified segment and of the final segment.
    async fn scrub_disk(&self, disk: DiskId, interval: Duration) -> Result<(), ReplicationError> {
        let mut pass = Pass::resume(&self.context, disk.as_bytes(), interval)?;
        let Some(cursor) = pass.next().await else { return Ok(()) };
        let verified = cursor.first_chunk().copied().map_or(0, u32::from_be_bytes);
        let last = cursor.last_chunk().copied().map_or(u32::MAX, u32::from_be_bytes);
        let all = self.log_of(disk).map(|log| log.segment_numbers(&(0..=last))).unwrap_or_default();
        let share = planned(interval) / u32::try_from(all.len().max(1)).unwrap_or(u32::MAX);
        let (mut remaining, mut batch_size) =
            (&all[all.partition_point(|it| *it <= verified)..], 1);
        while !remaining.is_empty() {
            let (batch, rest) = remaining.split_at(remaining.len().min(batch_size));
            let Some(log) = self.log_of(disk) else { break };
            let report = log.scrub(batch.to_vec()).await;
            drop(log);
            batch_size = 1;
            match report {
                Ok(report) => {
                    SCRUBBED.inc_by(report.verified_bytes);
                    if report.used_index {
                        batch_size = DAMAGED_BATCH_SEGMENTS;
                    }
                    self.verify_suspects(report.suspects).await?;
                }
                // The pass over the index repairs the row, and the other segments must not wait.
                Err(error @ StoreError::Damaged { .. }) => {
                    log::error!(%error, %disk, ?batch, "failed to scrub segments");
                }
                Err(error) => return Err(error.into()),
            }
            let (Some(verified), Some(last)) = (batch.last(), rest.last()) else { break };
            let cursor = [verified.to_be_bytes(), last.to_be_bytes()].concat();
            pass.advance(Some(cursor), share * u32::try_from(batch.len()).unwrap_or(1)).await?;
            pass.next().await;
            remaining = rest;
        }
        pass.advance(None, Duration::ZERO).await
    }

    async fn verify_suspects(
        &self,
        suspects: BTreeSet<(ExtentId, u8)>,
    ) -> Result<(), ReplicationError> {
        for (extent, fragment) in suspects {
            if self.is_corrupt(extent, fragment).await? {
                self.report_corrupt(extent);
            }
        }
        Ok(())
    }

    /// Checks the extent rows, and then the chunk index.
    async fn scrub_tables(
        &self,
        round: &Pass<'_>,
        interval: Duration,
    ) -> Result<(), ReplicationError> {
        let unreadable = self.scrub_rows(round, interval).await?;
        let mut pass = Pass::resume(&self.context, b"index", interval)?;
        while let Some(cursor) = pass.next().await {
            let after = cursor.first_chunk().map(|id| (ExtentId::from_bytes(*id), LOCAL_SLOT));
            let page = self.context.segments.held(after, PAGE_SIZE).await?;
            for extents in page.chunks(CONCURRENT_CHECKS) {
                let checks: Vec<_> =
                    extents.iter().map(|it| self.check_entry(*it, &unreadable)).collect();
                join_all(checks).await.into_iter().collect::<Result<(), _>>()?;
            }
            let next = page.get(PAGE_SIZE - 1).map(|last| last.extent.as_bytes().to_vec());
            pass.advance(next, self.page_share(Family::Chunks, round, interval)).await?;
        }
        Ok(())
    }

    /// Returns the time for one page of a table. The table's size is only an estimate, so the pass
    /// speeds up toward the end of the round.
    fn page_share(&self, family: Family, round: &Pass<'_>, interval: Duration) -> Duration {
        let tables = self.context.coordinator.replica().rows().meta().figures().rows_estimated;
        let rows = tables.iter().find(|(name, _)| *name == family.name()).map_or(0, |it| it.1);
        let pages = u32::try_from(rows / PAGE_SIZE as u64).unwrap_or(u32::MAX).max(PAGES_MIN);
        (planned(interval) / 2 / pages).min(round.time_left() / PAGES_MIN)
    }

    /// Checks one entry of the chunk index. `unreadable` holds the unreadable extents that have a
    /// row. Those that were found before a restart are suspect instead.
    async fn check_entry(
        &self,
        stored: StoredExtent,
        unreadable: &BTreeSet<ExtentId>,
    ) -> Result<(), ReplicationError> {
        let StoredExtent { extent, fragment, length } = stored;
        if self.context.segments.is_out(extent, fragment) {
            return Ok(());
        }
        let is_suspect = self.context.hook.is_suspect(extent);
        if length.is_some() {
            return if is_suspect { Ok(()) } else { self.check_registration(extent).await };
        }
        if self.context.sealed_record(extent).await?.is_none()
            && !unreadable.contains(&extent)
            && !is_suspect
        {
            // This is an interrupted upload in a corrupt part of a segment, and it was never
            // registered. It is retained if a concurrent fetch has just sealed it.
            self.context.segments.forget_unsealed(extent, fragment).await?;
        } else if self.is_corrupt(extent, fragment).await? {
            self.report_corrupt(extent);
        }
        Ok(())
    }

    async fn is_corrupt(&self, extent: ExtentId, fragment: u8) -> Result<bool, StoreError> {
        match self.context.segments.verify(extent, fragment).await {
            Ok(verified) => Ok(verified.is_some_and(|verified| !verified.damaged.is_empty())),
            // The disk is offline, and disk recovery already fetches all its extents.
            Err(_) if self.context.segments.is_out(extent, fragment) => Ok(false),
            Err(StoreError::Damaged { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    fn report_corrupt(&self, extent: ExtentId) {
        CORRUPT.inc();
        log::warn!(%extent, "scrubber found a corrupt extent");
        self.registrar.report_corrupt(extent);
    }

    /// Registers an extent that Quorate's first release wrote. Such an extent has no row until it
    /// is scrubbed. For an erasure-coded extent, also checks that no other replica has the same
    /// fragment.
    async fn check_registration(&self, extent: ExtentId) -> Result<(), ReplicationError> {
        let Some(record) = self.context.sealed_record(extent).await? else { return Ok(()) };
        if record.coded.is_some() {
            self.rebuilder.check_for_duplicate(extent).await;
        }
        if record.origin.is_some() {
            return Ok(());
        }
        self.registrar.register_sealed(extent).await
    }

    /// Queues fetches for rows whose bytes are missing. Returns the missing extents whose index
    /// entry is unreadable.
    async fn scrub_rows(
        &self,
        round: &Pass<'_>,
        interval: Duration,
    ) -> Result<BTreeSet<ExtentId>, ReplicationError> {
        let mut suspects = BTreeSet::new();
        let mut pass = Pass::resume(&self.context, b"rows", interval)?;
        while let Some(start) = pass.next().await {
            let segments = self.context.segments.clone();
            let rows = self.context.coordinator.replica().rows();
            let page =
                rows.scan_with(move |meta| rows_without_bytes(meta, &segments, start)).await?;
            let (lost, next) = page;
            for row in lost {
                suspects.extend(
                    self.context
                        .segments
                        .find(row.extent, LOCAL_SLOT)
                        .is_err()
                        .then_some(row.extent),
                );
                self.registrar.queue_if_missing(row.extent, row.row.routing).await?;
            }
            pass.advance(next, self.page_share(Family::ExtentRows, round, interval)).await?;
        }
        Ok(suspects)
    }
}

fn planned(interval: Duration) -> Duration {
    let in_time = interval.saturating_sub(Idleness::postponement_max(interval));
    (interval / 100 * PLANNED_PERCENT).min(in_time)
}

/// Returns the rows in one page whose extents are missing locally, and the key at which the next
/// page starts.
fn rows_without_bytes(
    meta: &dyn MetaStore,
    segments: &Disks,
    start: Vec<u8>,
) -> Result<(Vec<FetchEntry>, Option<Vec<u8>>), StoreError> {
    let mut rows = Vec::new();
    let mut next = None;
    meta.scan(Family::ExtentRows, &KeyRange { start, end: None }, &mut |key, _| {
        if rows.len() >= PAGE_SIZE {
            next = Some(key.to_vec());
            return Visit::Stop;
        }
        rows.extend(FetchEntry::parse(key));
        Visit::Next
    })?;
    rows.retain(|row| match segments.find(row.extent, LOCAL_SLOT) {
        Err(StoreError::Damaged { .. }) => !segments.is_out(row.extent, LOCAL_SLOT),
        found => matches!(found, Ok(None)),
    });
    Ok((rows, next))
}
