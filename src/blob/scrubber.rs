//! The scrubber. It periodically verifies every extent on this node, and checks that the node has
//! the bytes for all its extent rows.
//!
//! # Failure handling
//! - *A chunk that is never read becomes corrupt.* The scrubber detects it and queues a repair
//!   before the other replicas are also corrupted.
//! - *Bytes disappear silently*, for example because a file is lost or an index is restored from
//!   elsewhere. The scrubber finds the row without its bytes and queues a fetch.
//! - *The node restarts often, or an error aborts a round.* The round's cursor is durable, so the
//!   round resumes from it.
//! - *The scrubber deletes the remnant of an interrupted upload while the node fetches the same
//!   extent.* The fetch starts when the extent's row arrives from another node. The scrubber checks
//!   for fetched data atomically with the deletion, so the fetched data is never deleted.
//! - *The node stores terabytes.* The round is spread evenly over the interval.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use quorate_base::env::{NextStep, Step, Worker, log, metrics};
use quorate_base::types::ExtentId;
use quorate_cluster::tables::ReplicationError;
use quorate_store::{Batch, Disks, Family, KeyRange, MetaStore, StoreError, StoredExtent, Visit};

use super::context::BlobContext;
use super::erasure::FragmentRebuilder;
use super::extent::LOCAL_SLOT;
use super::fetch_queue::FetchEntry;
use super::registrar::ExtentRegistrar;

static SCRUBBED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter("quorate_scrubbed_bytes_total", "Bytes of extents that the scrubber verified.")
});

static CORRUPT: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_scrub_damaged_total",
        "Number of corrupt extents that the scrubber found.",
    )
});

static ROUNDS: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_scrub_rounds_total",
        "Number of completed scrub rounds. A round verifies every extent on the node once.",
    )
});

/// The key of the round's cursor in [`Family::Local`].
const CURSOR_KEY: &[u8] = b"scrub_cursor";

/// Number of extents or rows read per page.
const PAGE_SIZE: usize = 128;

/// Minimum pause. The pauses for small extents are accumulated until they reach it.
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
        let clock = self.context.clock();
        let started = clock.monotonic();
        let scrubbed = self.scrub_round(interval).await;
        if let Err(error) = &scrubbed {
            log::error!(%error, "scrub round failed");
            return NextStep::after(RETRY_DELAY.min(interval)).with_error_of(&scrubbed);
        }
        ROUNDS.inc();
        let spent = clock.monotonic().since(started);
        NextStep::after(interval.saturating_sub(spent).max(PAUSE_MIN))
    }

    async fn scrub_round(&self, interval: Duration) -> Result<(), ReplicationError> {
        let unreadable = self.scrub_rows().await?;
        let rows = self.context.coordinator.replica().rows().clone();
        let cursor = rows.get(Family::Local, CURSOR_KEY)?;
        let mut after = cursor
            .and_then(|bytes| Some(ExtentId::from_bytes(bytes.as_ref().try_into().ok()?)))
            .map(|extent| (extent, LOCAL_SLOT));
        let clock = self.context.clock();
        let mut pending_pause = Duration::ZERO;
        loop {
            let page = self.context.segments.held(after, PAGE_SIZE).await?;
            let Some(last) = page.last().map(|stored| (stored.extent, stored.fragment)) else {
                break;
            };
            let total = self.context.segments.figures().live_bytes.max(1);
            for stored in page {
                let bytes = self.scrub_extent(stored, &unreadable).await?;
                let share = u128::from(bytes) * interval.as_millis() / u128::from(total);
                pending_pause += Duration::from_millis(u64::try_from(share).unwrap_or(0));
                if pending_pause >= PAUSE_MIN {
                    clock.sleep(std::mem::take(&mut pending_pause).min(interval)).await;
                }
            }
            self.save_cursor(Some(last.0)).await?;
            after = Some(last);
        }
        self.save_cursor(None).await
    }

    async fn save_cursor(&self, at: Option<ExtentId>) -> Result<(), ReplicationError> {
        let mut batch = Batch::new();
        match at {
            Some(extent) => {
                batch.put(Family::Local, CURSOR_KEY, Bytes::copy_from_slice(extent.as_bytes()));
            }
            None => batch.delete(Family::Local, CURSOR_KEY),
        }
        Ok(self.context.coordinator.replica().rows().commit(batch).await?)
    }

    /// Verifies one extent and returns its size in bytes. `unreadable` holds the unreadable extents
    /// that have a row.
    async fn scrub_extent(
        &self,
        stored: StoredExtent,
        unreadable: &BTreeSet<ExtentId>,
    ) -> Result<u64, ReplicationError> {
        let (extent, fragment) = (stored.extent, stored.fragment);
        match self.context.segments.verify(extent, fragment).await {
            Ok(None) => return Ok(0),
            Ok(Some(verified)) if verified.damaged.is_empty() => {
                SCRUBBED.inc_by(verified.verified_bytes);
                self.check_registration(extent).await?;
                return Ok(verified.verified_bytes);
            }
            // The disk is offline, and disk recovery already fetches all its extents.
            Err(_) if self.context.segments.is_out(extent, fragment) => return Ok(0),
            Ok(Some(_)) | Err(StoreError::Damaged { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        if self.context.sealed_record(extent)?.is_none() && !unreadable.contains(&extent) {
            // This is an interrupted upload in a corrupt part of a segment, and it was never
            // registered. It is retained if a concurrent fetch has just sealed it.
            self.context.segments.forget_unsealed(extent, fragment).await?;
            return Ok(0);
        }
        CORRUPT.inc();
        log::warn!(%extent, "scrubber found a corrupt extent");
        self.registrar.report_corrupt(extent);
        Ok(stored.length.unwrap_or_default())
    }

    /// Registers an extent that Quorate's first release wrote. Such an extent has no row until it
    /// is scrubbed. For an erasure-coded extent, also checks that no other replica has the same
    /// fragment.
    async fn check_registration(&self, extent: ExtentId) -> Result<(), ReplicationError> {
        let Some(record) = self.context.sealed_record(extent)? else { return Ok(()) };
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
    async fn scrub_rows(&self) -> Result<BTreeSet<ExtentId>, ReplicationError> {
        let mut suspects = BTreeSet::new();
        let mut from = Some(Vec::new());
        let clock = self.context.clock();
        while let Some(start) = from {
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
            from = next;
            clock.sleep(self.context.pause_after(0, 1).max(Duration::from_millis(5))).await;
        }
        Ok(suspects)
    }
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
