//! The worker that deletes the expired keys that no request touches.
//!
//! The write hook derives the index from each local row, in the row's own batch. The index only
//! schedules work: the worker reads each key like a client, and that read deletes an expired key.
//!
//! # Failure cases
//! - *The first replica of a key has missed the write.* The other replicas take over in turn once the
//!   key is overdue.
//! - *A deletion fails.* The entry remains, and the next full pass retries it.
//! - *A row moves to other nodes, or its bucket is deleted.* The worker removes the stale entry.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use prometheus::IntCounter;

use super::handle::{KvStore, Values};
use quorate_base::env::{
    Backlog, BacklogReport, NextStep, PerNode, Step, UnixMillis, Worker, log, metrics,
};
use quorate_base::types::Key;
use quorate_catalog::index::{
    DueKeys, EXPIRY_PREFIX, Schedule, expiry_key, expiry_position, parse_expiry_key,
};
use quorate_catalog::{Assignment, Catalog, CatalogError, Pace};
use quorate_cluster::tables::{ReadDetail, ReplicationError, TableId};
use quorate_registry::bucket_of;
use quorate_store::{Batch, Family, KeyRange, Visit};

pub(crate) static EXPIRED_KEYS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_kv_expired_keys_total",
        "Expired keys that this node replaced with a tombstone, for a request or in the background.",
    )
});

/// The pause after the worker has handled all entries that are due.
const PAUSE: Duration = Duration::from_secs(1);
/// The interval between passes over the whole index, in milliseconds. Other steps continue where the
/// last one ended, because a seek over deleted entries is slow.
const FULL_PASS_MILLIS: u64 = 30_000;
/// The time for which each replica leaves an expired key to the previous one, in milliseconds.
const OVERDUE_MILLIS: u64 = 30_000;
/// The age at which the worker stops pausing for clients, well before another replica takes over.
const TOLERATED_AGE: Duration = Duration::from_secs(10);
/// The number of entries that one step handles.
const PAGE_ENTRIES: usize = 1_024;
/// The number of keys that are deleted concurrently.
const CONCURRENT_KEYS: usize = 64;

/// The state of the worker between its steps.
struct Reclaimer {
    catalog: Catalog,
    /// The index key at which the next step starts.
    cursor: Vec<u8>,
    /// The time at which the last pass over the whole index started.
    full_pass: UnixMillis,
    /// The due keys from the cursor on, if they did not fit the last page.
    remaining: Option<DueKeys>,
    /// The keys before the cursor whose deletion failed.
    failed: DueKeys,
    /// The time of the first entry, if the last step has found that no entry is due.
    first_due: u64,
}

impl KvStore<'_> {
    /// Returns the worker that deletes expired keys of the key-value API.
    #[must_use]
    pub fn expiry_worker(self) -> Worker {
        let step: Step<Reclaimer> = |reclaimer| {
            async move {
                let started = reclaimer.catalog.monotonic();
                let result = reclaimer.step().await;
                reclaimer.report_backlog();
                if let Err(error) = &result {
                    log::debug!(%error, "failed to delete expired keys");
                }

                let pause = if let Ok(true) = result {
                    reclaimer.catalog.pause_after(Pace::of(Backlog::Lifecycle), started)
                } else {
                    PAUSE
                };
                let rest = reclaimer.catalog.time_until(std::mem::take(&mut reclaimer.first_due));
                Some(NextStep::after(pause).unless_idle_for(rest).with_error_of(&result))
            }
            .boxed()
        };
        let state = Reclaimer {
            catalog: self.catalog.clone(),
            cursor: EXPIRY_PREFIX.to_vec(),
            full_pass: UnixMillis(0),
            remaining: None,
            failed: DueKeys::new(EXPIRY_PREFIX, EXPIRY_PREFIX),
            first_due: 0,
        };
        Worker::new("kv-expiry", NextStep::after(PAUSE), state, step)
            .counting("keys", || EXPIRED_KEYS.get())
    }
}

impl Reclaimer {
    /// Handles one page of the entries that are due. Returns whether more entries are due.
    async fn step(&mut self) -> Result<bool, CatalogError> {
        let Ok(now) = self.catalog.coordinator().context().time().confirmed() else {
            return Ok(false);
        };
        let now = now.get();
        let end = expiry_position(now);
        let range =
            KeyRange { start: self.cursor.clone().min(end.clone()), end: Some(end.clone()) };
        let page = self.catalog.coordinator().replica().rows().scan_with(move |meta| {
            let mut keys = Vec::new();
            meta.scan(Family::Local, &range, &mut |key, _| {
                keys.push(key.to_vec());
                if keys.len() < PAGE_ENTRIES { Visit::Next } else { Visit::Stop }
            })?;
            Ok(keys)
        });
        let keys: Vec<Vec<u8>> = page.await.map_err(ReplicationError::from)?;
        if self.cursor == EXPIRY_PREFIX {
            self.failed = DueKeys::new(EXPIRY_PREFIX, EXPIRY_PREFIX);
            if keys.is_empty() {
                self.first_due = self.catalog.first_due(EXPIRY_PREFIX).await?;
            }
        }
        let has_more = keys.len() == PAGE_ENTRIES;
        self.cursor = match keys.last() {
            Some(last) if has_more => [&last[..], &[0]].concat(),
            _ if now.0.abs_diff(self.full_pass.0) < FULL_PASS_MILLIS => end,
            _ => {
                self.full_pass = now;
                EXPIRY_PREFIX.to_vec()
            }
        };
        self.remaining.take_if(|_| !has_more);
        if keys.is_empty() {
            return Ok(false);
        }
        self.reclaim_page(keys, now).await.map(|()| has_more)
    }

    /// Handles the entries of a page for which it is this node's turn, and counts those that follow.
    async fn reclaim_page(
        &mut self,
        mut entries: Vec<Vec<u8>>,
        now: UnixMillis,
    ) -> Result<(), CatalogError> {
        let (catalog, assignment) = (&self.catalog, self.catalog.assignment()?);
        let has_more = entries.len() == PAGE_ENTRIES;
        entries.retain(|entry| has_turn(catalog, &assignment, entry, now));
        let reclaimed = stream::iter(entries.clone()).map(|key| reclaim(catalog, key, now).boxed());
        let results: Vec<_> = reclaimed.buffered(CONCURRENT_KEYS).collect().await;
        for (entry, result) in entries.iter().zip(&results) {
            self.remaining.iter_mut().for_each(|remaining| remaining.remove(entry));
            if result.is_err() {
                self.failed.add(entry);
            }
        }
        if has_more {
            let remaining =
                self.remaining.get_or_insert_with(|| DueKeys::new(EXPIRY_PREFIX, &self.cursor));
            let is_own = |entry: &Bytes| has_turn(catalog, &assignment, entry, now);
            remaining.count_until(catalog, now.0, &is_own).await?;
        }
        results.into_iter().collect()
    }

    fn report_backlog(&self) {
        let now = self.catalog.coordinator().context().confirmed_time().get().0;
        let parts = || self.remaining.iter().chain([&self.failed]);
        let report = BacklogReport {
            size: parts().map(|keys| keys.size).sum(),
            age: parts().map(|keys| keys.age(now)).max().unwrap_or_default(),
            tolerated_age: TOLERATED_AGE,
            is_saturated: false,
        };
        self.catalog.report_due_keys(Schedule::Values, report);
    }
}

/// Returns whether the live replicas before this node have had their time to handle an index entry.
fn has_turn(catalog: &Catalog, assignment: &Assignment, entry: &[u8], now: UnixMillis) -> bool {
    let Some((expires, row)) = parse_expiry_key(entry) else { return false };
    let bucket = bucket_of(&row.routing).and_then(|id| catalog.registry().bucket_by_id(id));
    let rank = bucket.map_or(0, |it| assignment.rank(row.partition(assignment.layout()), it.n));
    now.0.saturating_sub(expires.0) >= OVERDUE_MILLIS * u64::from(rank)
}

/// Deletes the expired values of the row that an index entry names.
async fn reclaim(catalog: &Catalog, entry: Vec<u8>, now: UnixMillis) -> Result<(), CatalogError> {
    let Some((expires, row)) = parse_expiry_key(&entry) else { return Ok(()) };
    let (layout, replica) = (catalog.coordinator().layout()?, catalog.coordinator().replica());
    let is_overdue = now.0.saturating_sub(expires.0) >= OVERDUE_MILLIS;
    let bucket = bucket_of(&row.routing).and_then(|id| catalog.registry().bucket_by_id(id));
    let local = replica.fetch(&row, row.partition(&layout), ReadDetail::Record).await?;
    let is_current = local.record.and_then(|it| expiry_key(&row, &it)).as_ref() == Some(&entry);
    if !is_current || (bucket.is_none() && is_overdue && catalog.registry().unready().is_none()) {
        let mut batch = Batch::new();
        batch.delete(Family::Local, entry);
        return Ok(replica.rows().commit(batch).await.map_err(ReplicationError::from)?);
    }
    let (Some(bucket), Ok(key)) = (bucket, Key::new(row.sort.clone())) else { return Ok(()) };
    // A copy receives the deletion from the home.
    if !bucket.settings.is_home() {
        return Ok(());
    }
    match row.table {
        TableId::Registers => catalog.kv().read_register((&bucket, &key)).await.map(drop),
        _ => catalog.kv().remove_expired_siblings((&bucket, &key)).await,
    }
}
