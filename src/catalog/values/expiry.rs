//! The expiry index, and the worker that deletes the expired keys that no request touches.
//!
//! The write hook derives the index from each local row, in the row's own batch. The index only
//! schedules work: the worker reads each key like a client, and that read deletes an expired key.
//!
//! # Failure cases
//! - *The first replica of a key is down, or has missed the write.* The other replicas handle the key
//!   once it is overdue.
//! - *A deletion fails.* The entry remains, and the next full pass retries it.
//! - *A row moves to other nodes, or its bucket is deleted.* The worker removes the stale entry.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use prometheus::IntCounter;

use crate::error::CatalogError;
use crate::service::Catalog;
use quorate_base::env::{NextStep, Step, UnixMillis, Worker, log, metrics};
use quorate_base::types::Key;
use quorate_cluster::tables::{Change, ReadDetail, ReplicationError, RowKey, TableId};
use quorate_registry::bucket_of;
use quorate_store::{Batch, Family, KeyRange, Visit};

use super::state::KeyRecord;
use super::value::ATTRIBUTES_FORMAT;

pub(super) static EXPIRED_KEYS: LazyLock<IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "quorate_kv_expired_keys_total",
        "Expired keys that this node replaced with a tombstone, for a request or in the background.",
    )
});

/// The key prefix of the index in [`Family::Local`].
const PREFIX: &[u8] = b"kv-expiry/";
/// The pause after the worker has handled all entries that are due.
const PAUSE: Duration = Duration::from_secs(1);
/// The interval between passes over the whole index, in milliseconds. Other steps continue where the
/// last one ended, because a seek over deleted entries is slow.
const FULL_PASS_MILLIS: u64 = 30_000;
/// The time after the expiry at which every replica handles a key, in milliseconds.
const OVERDUE_MILLIS: u64 = 30_000;
/// The number of entries that one step handles.
const PAGE_ENTRIES: usize = 256;
/// The number of keys that are deleted concurrently.
const CONCURRENT_KEYS: usize = 16;

/// Returns the index key of a row, or `None` if no value of the row expires.
fn index_key(row: &RowKey, record: &[u8]) -> Option<Vec<u8>> {
    if u16::from_le_bytes(*record.first_chunk()?) < ATTRIBUTES_FORMAT {
        return None;
    }
    let record = KeyRecord::decode(row.table, record).ok()?;
    let delay = if let KeyRecord::Siblings(row) = &record { row.removal_delay_millis() } else { 0 };
    let expires = UnixMillis(record.next_expiry()?.0.saturating_add(delay));
    Some([&position(expires)[..], &[row.table.number()], &row.routing, &row.sort].concat())
}

/// Returns the first index key for an expiry time.
fn position(time: UnixMillis) -> Vec<u8> {
    [PREFIX, &time.0.to_be_bytes()].concat()
}

fn parse_index_key(key: &[u8]) -> Option<(UnixMillis, RowKey)> {
    let (time, rest) = key.strip_prefix(PREFIX)?.split_first_chunk::<8>()?;
    let (table, rest) = rest.split_first()?;
    let row = RowKey::parse(TableId::from_number(*table)?, &Bytes::copy_from_slice(rest))?;
    Some((UnixMillis(u64::from_be_bytes(*time)), row))
}

/// Adds the index updates for a change of a key-value row to `batch`.
pub(crate) fn index_expiry(change: &Change<'_>, batch: &mut Batch) {
    let before = change.before.and_then(|record| index_key(change.row, record));
    let after = index_key(change.row, change.after);
    if let Some(before) = before.filter(|before| Some(before) != after.as_ref()) {
        batch.delete(Family::Local, before);
    }
    if let Some(after) = after {
        batch.put(Family::Local, after, Bytes::new());
    }
}

/// The state of the worker between its steps.
struct Reclaimer {
    catalog: Catalog,
    /// The index key at which the next step starts.
    cursor: Vec<u8>,
    /// The time at which the last pass over the whole index started.
    full_pass: UnixMillis,
}

impl Catalog {
    /// Returns the worker that deletes expired keys of the key-value API.
    #[must_use]
    pub fn expiry_worker(&self) -> Worker {
        let step: Step<Reclaimer> = |reclaimer| {
            async move {
                let result = reclaimer.step().await;
                if let Err(error) = &result {
                    log::debug!(%error, "failed to delete expired keys");
                }

                let pause = if let Ok(true) = result {
                    reclaimer.catalog.pause_for_clients()
                } else {
                    PAUSE
                };
                Some(NextStep::after(pause).with_error_of(&result))
            }
            .boxed()
        };
        let state =
            Reclaimer { catalog: self.clone(), cursor: PREFIX.to_vec(), full_pass: UnixMillis(0) };
        Worker::new("kv-expiry", NextStep::after(PAUSE), state, step)
            .counting("keys", || EXPIRED_KEYS.get())
    }
}

impl Reclaimer {
    /// Handles one page of the entries that are due. Returns whether more entries are due.
    async fn step(&mut self) -> Result<bool, CatalogError> {
        let Ok(now) = self.catalog.coordinator.context().time().confirmed() else {
            return Ok(false);
        };
        let now = now.get();
        let end = position(now);
        let range =
            KeyRange { start: self.cursor.clone().min(end.clone()), end: Some(end.clone()) };
        let page = self.catalog.coordinator.replica().rows().scan_with(move |meta| {
            let mut keys = Vec::new();
            meta.scan(Family::Local, &range, &mut |key, _| {
                keys.push(key.to_vec());
                if keys.len() < PAGE_ENTRIES { Visit::Next } else { Visit::Stop }
            })?;
            Ok(keys)
        });
        let keys: Vec<Vec<u8>> = page.await.map_err(ReplicationError::from)?;
        let has_more = keys.len() == PAGE_ENTRIES;
        self.cursor = match keys.last() {
            Some(last) if has_more => [&last[..], &[0]].concat(),
            _ if now.0.abs_diff(self.full_pass.0) < FULL_PASS_MILLIS => end,
            _ => {
                self.full_pass = now;
                PREFIX.to_vec()
            }
        };
        let catalog = &self.catalog;
        let reclaimed = stream::iter(keys).map(|key| reclaim(catalog, key, now).boxed());
        let results: Vec<_> = reclaimed.buffer_unordered(CONCURRENT_KEYS).collect().await;
        results.into_iter().collect::<Result<(), _>>().map(|()| has_more)
    }
}

/// Deletes the expired values of the row that an index entry names.
async fn reclaim(catalog: &Catalog, entry: Vec<u8>, now: UnixMillis) -> Result<(), CatalogError> {
    let Some((expires, row)) = parse_index_key(&entry) else { return Ok(()) };
    let (layout, replica) = (catalog.coordinator.layout()?, catalog.coordinator.replica());
    let is_overdue = now.0.saturating_sub(expires.0) >= OVERDUE_MILLIS;
    let bucket = bucket_of(&row.routing).and_then(|id| catalog.registry.bucket_by_id(id));
    let local = replica.fetch(&row, row.partition(&layout), ReadDetail::Record).await?;
    let is_current = local.record.and_then(|it| index_key(&row, &it)).as_ref() == Some(&entry);
    if !is_current || (bucket.is_none() && is_overdue && catalog.registry.unready().is_none()) {
        let mut batch = Batch::new();
        batch.delete(Family::Local, entry);
        return Ok(replica.rows().commit(batch).await.map_err(ReplicationError::from)?);
    }
    let (Some(bucket), Ok(key)) = (bucket, Key::new(row.sort.clone())) else { return Ok(()) };
    // A copy receives the deletion from the home.
    if !bucket.settings.is_home() {
        return Ok(());
    }
    let segment = layout.segment_of_key(&row.routing, &row.sort);
    let first = catalog.live_replicas(&layout, &bucket, &segment).first().copied();
    if first != Some(catalog.coordinator.context().node) && !is_overdue {
        return Ok(());
    }
    match row.table {
        TableId::Registers => catalog.kv().read_register((&bucket, &key)).await.map(drop),
        _ => catalog.kv().remove_expired_siblings((&bucket, &key)).await,
    }
}
