//! Usage counts of the local replicas of a bucket, computed on demand by scanning rows.
//!
//! Every count starts from scratch, so it stays correct after crashes, repairs and partition moves.
//! Counting many objects is slow, so results are cached, and counting takes at most
//! `1 / COUNT_TIME_DIVISOR` of the time.
//!
//! If a gateway crashed while replacing a version, that version may be stored both in the object
//! record and in its own row. It is then counted twice until the key is written again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::codec::decode_format;
use crate::env::Monotonic;
use crate::registry::settings::{OpenUploads, StorageAmount, Usage};
use crate::replication::{Coordinator, Record, ReplicationError, TableId};
use crate::types::UploadId;

use super::error::CatalogError;
use super::row_keys::parse_upload_or_part_key;
use super::rows::{ObjectRow, UploadKind, UploadRow, UploadState, VersionRow};

/// The limit on the time spent counting. A count that took time `t` is reused for at least
/// `t * COUNT_TIME_DIVISOR`.
const COUNT_TIME_DIVISOR: u32 = 20;
/// The value that replaces [`COUNT_TIME_DIVISOR`] when a write is about to be rejected for
/// exceeding a quota.
const COUNT_TIME_DIVISOR_AT_QUOTA: u32 = 2;

/// How long an unused count stays in the cache.
const CACHE_LIFETIME: Duration = Duration::from_secs(3600);

/// The usage of one index shard and the age of the count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShardUsage {
    pub(super) amount: StorageAmount,
    /// Older nodes do not count uploads.
    #[serde(default)]
    pub(super) open_uploads: OpenUploads,
    pub(super) age_millis: u64,
}

impl ShardUsage {
    pub(super) const fn usage(self) -> Usage {
        Usage { objects: self.amount, open_uploads: self.open_uploads }
    }
}

/// A cached count of one index shard.
#[derive(Clone, Copy)]
struct CachedCount {
    usage: Usage,
    started_at: Monotonic,
    duration: Duration,
}

/// The cached counts by index shard. A task holds a shard's lock while it counts that shard.
#[derive(Default)]
pub(super) struct UsageCache(Mutex<BTreeMap<Bytes, Arc<tokio::sync::Mutex<Option<CachedCount>>>>>);

impl UsageCache {
    fn of(&self, shard: &Bytes, now: Monotonic) -> Arc<tokio::sync::Mutex<Option<CachedCount>>> {
        let mut all = self.0.lock();
        if !all.contains_key(shard) {
            all.retain(|_, count| {
                let Ok(count) = count.try_lock() else { return true };
                count.is_some_and(|count| now.since(count.started_at) < CACHE_LIFETIME)
            });
        }
        Arc::clone(all.entry(shard.clone()).or_default())
    }
}

/// Returns the usage of an object record. A version that has its own row is counted with that row.
fn usage_of_object_row(record: &[u8]) -> StorageAmount {
    let row = decode_format::<ObjectRow>(record).ok().filter(Record::brings_bytes);
    row.and_then(|row| row.object).map(|object| StorageAmount::one(object.size)).unwrap_or_default()
}

fn usage_of_version_row(record: &[u8]) -> StorageAmount {
    let version = decode_format::<VersionRow>(record).ok().and_then(|row| row.stored);
    let object = version.and_then(|version| version.object);
    object.map(|object| StorageAmount::one(object.size)).unwrap_or_default()
}

/// Counts the open uploads of one index shard. It relies on upload rows sorting before all part
/// rows.
#[derive(Default)]
struct UploadCounter {
    open: BTreeSet<UploadId>,
    total: OpenUploads,
}

impl UploadCounter {
    fn visit(&mut self, sort: &[u8], record: &[u8]) {
        let Some((_, upload)) = parse_upload_or_part_key(sort) else { return };
        let Ok(row) = decode_format::<UploadRow>(record) else { return };
        match row.kind {
            UploadKind::Upload {
                state: UploadState::Open | UploadState::Completing { .. },
                ..
            } => {
                self.open.insert(upload);
                self.total.uploads += 1;
            }
            // The part rows of a closed upload remain until garbage collection, but no longer
            // count.
            UploadKind::Part { size, .. } if self.open.contains(&upload) => {
                self.total.parts += 1;
                self.total.bytes = self.total.bytes.saturating_add(size);
            }
            UploadKind::Upload { .. } | UploadKind::Part { .. } | UploadKind::Tombstone => {}
        }
    }
}

impl UsageCache {
    /// Returns the local usage of each index shard, from counts that are not much older than
    /// `age_max`. Counting continues if the caller is cancelled, so that a retry finds the result.
    pub(super) async fn count_local(
        self: &Arc<Self>,
        coordinator: &Coordinator,
        shards: Vec<Bytes>,
        age_max: Duration,
    ) -> Result<Vec<ShardUsage>, CatalogError> {
        let (sender, receiver) = oneshot::channel();
        let (counts, task_coordinator) = (Arc::clone(self), coordinator.clone());
        let count = async move {
            let mut counted = Vec::with_capacity(shards.len());
            for shard in shards {
                counted.push(counts.count_shard(&task_coordinator, &shard, age_max).await);
            }
            drop(sender.send(counted.into_iter().collect()));
        };
        coordinator.site().tasks.spawn("count objects", count.boxed()).detach();
        let stopping =
            || CatalogError::Internal { reason: "this node is shutting down".to_owned() };
        receiver.await.unwrap_or_else(|_| Err(stopping()))
    }

    async fn count_shard(
        &self,
        coordinator: &Coordinator,
        shard: &Bytes,
        age_max: Duration,
    ) -> Result<ShardUsage, CatalogError> {
        let clock = Arc::clone(&coordinator.site().clock);
        let cached = self.of(shard, clock.monotonic());
        let mut cached = cached.lock().await;
        let started_at = clock.monotonic();
        // An `age_max` of zero means that a write is about to be rejected, which justifies more
        // frequent counts.
        let divisor =
            if age_max.is_zero() { COUNT_TIME_DIVISOR_AT_QUOTA } else { COUNT_TIME_DIVISOR };
        let is_fresh = |count: &CachedCount| {
            started_at.since(count.started_at)
                <= age_max.max(count.duration.saturating_mul(divisor))
        };
        let count = match cached.filter(is_fresh) {
            Some(count) => count,
            None => {
                let usage = Self::count_rows(coordinator, shard).await?;
                let duration = clock.monotonic().since(started_at);
                *cached.insert(CachedCount { usage, started_at, duration })
            }
        };
        let age = clock.monotonic().since(count.started_at).as_millis();
        let age_millis = u64::try_from(age).unwrap_or(u64::MAX);
        let Usage { objects, open_uploads } = count.usage;
        Ok(ShardUsage { amount: objects, open_uploads, age_millis })
    }

    async fn count_rows(coordinator: &Coordinator, shard: &Bytes) -> Result<Usage, CatalogError> {
        let partition = coordinator.layout()?.partition_of(shard);
        let replica = coordinator.replica();
        // Count uploads first, so that an upload that completes during the count is counted twice
        // instead of being missed.
        let slice = (partition, shard.clone());
        let uploads = replica.fold_slice_rows(TableId::Uploads, slice, UploadCounter::visit).await;
        let open_uploads = uploads.map_err(ReplicationError::from)?.total;
        let mut all = StorageAmount::default();
        for (table, count) in [
            (TableId::Objects, usage_of_object_row as fn(&[u8]) -> StorageAmount),
            (TableId::Versions, usage_of_version_row),
        ] {
            let add = move |sum: &mut StorageAmount, record: &[u8]| *sum += count(record);
            let counted = replica.fold_slice(table, (partition, shard.clone()), add).await;
            all += counted.map_err(ReplicationError::from)?;
        }
        Ok(Usage { objects: all, open_uploads })
    }
}
