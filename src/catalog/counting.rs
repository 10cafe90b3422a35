//! Usage counts of the local replicas of a bucket, computed on demand by scanning rows.
//!
//! Every count starts from scratch, so it stays correct after crashes, repairs and partition moves.
//! Counting many objects is slow, so results are cached, and counting takes at most
//! `1 / PARTS_COUNTING` of the time.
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
use crate::directory::settings::{Amount, OpenUploads, Usage};
use crate::env::Monotonic;
use crate::replication::{Coordinator, Record, ReplicationError, TableId};
use crate::types::UploadId;

use super::error::CatalogError;
use super::keys::upload_part_of;
use super::rows::{ObjectRow, UploadKind, UploadRow, UploadState, VersionRow};

/// The limit on counting: a cached count is reused for at least this multiple of the time that it
/// took.
const PARTS_COUNTING: u32 = 20;
/// The corresponding multiple when a write is about to be rejected for a quota.
const PARTS_COUNTING_TO_REFUSE: u32 = 2;

/// How long an unused count stays in the cache.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// The usage of one index shard and the age of the count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counted {
    pub(super) amount: Amount,
    /// Older nodes do not count uploads.
    #[serde(default)]
    pub(super) open_uploads: OpenUploads,
    pub(super) age_millis: u64,
}

impl Counted {
    pub(super) const fn usage(self) -> Usage {
        Usage { objects: self.amount, open_uploads: self.open_uploads }
    }
}

/// A cached count of one index shard.
#[derive(Clone, Copy)]
struct Count {
    usage: Usage,
    begun: Monotonic,
    took: Duration,
}

/// The cached counts by index shard. A task holds a shard's lock while it counts that shard.
#[derive(Default)]
pub(super) struct Counts(Mutex<BTreeMap<Bytes, Arc<tokio::sync::Mutex<Option<Count>>>>>);

impl Counts {
    fn of(&self, shard: &Bytes, now: Monotonic) -> Arc<tokio::sync::Mutex<Option<Count>>> {
        let mut all = self.0.lock();
        if !all.contains_key(shard) {
            all.retain(|_, count| {
                let Ok(count) = count.try_lock() else { return true };
                count.is_some_and(|count| now.since(count.begun) < FORGOTTEN_AFTER)
            });
        }
        Arc::clone(all.entry(shard.clone()).or_default())
    }
}

/// Returns the usage of an object record. A version that has its own row is counted with that row.
fn in_head(record: &[u8]) -> Amount {
    let row = decode_format::<ObjectRow>(record).ok().filter(Record::brings_bytes);
    row.and_then(|row| row.object).map(|object| Amount::one(object.size)).unwrap_or_default()
}

fn in_version(record: &[u8]) -> Amount {
    let kept = decode_format::<VersionRow>(record).ok().and_then(|row| row.kept);
    let object = kept.and_then(|kept| kept.object);
    object.map(|object| Amount::one(object.size)).unwrap_or_default()
}

/// Counts the open uploads of one index shard. It relies on upload rows sorting before all part rows.
#[derive(Default)]
struct UploadCounter {
    open: BTreeSet<UploadId>,
    total: OpenUploads,
}

impl UploadCounter {
    fn visit(&mut self, sort: &[u8], record: &[u8]) {
        let Some((_, upload)) = upload_part_of(sort) else { return };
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
            UploadKind::Upload { .. } | UploadKind::Part { .. } | UploadKind::Gone => {}
        }
    }
}

impl Counts {
    /// Returns the local usage of each index shard, from counts that are not much older than
    /// `age_max`. Counting continues if the caller is cancelled, so that a retry finds the result.
    pub(super) async fn count_here(
        self: &Arc<Self>,
        coordinator: &Coordinator,
        shards: Vec<Bytes>,
        age_max: Duration,
    ) -> Result<Vec<Counted>, CatalogError> {
        let (tell, told) = oneshot::channel();
        let (counts, task_coordinator) = (Arc::clone(self), coordinator.clone());
        let count = async move {
            let mut counted = Vec::with_capacity(shards.len());
            for shard in shards {
                counted.push(counts.count_shard(&task_coordinator, &shard, age_max).await);
            }
            drop(tell.send(counted.into_iter().collect()));
        };
        coordinator.site().tasks.spawn("count objects", count.boxed()).detach();
        let stopping =
            || CatalogError::Internal { reason: "this node is shutting down".to_owned() };
        told.await.unwrap_or_else(|_| Err(stopping()))
    }

    async fn count_shard(
        &self,
        coordinator: &Coordinator,
        shard: &Bytes,
        age_max: Duration,
    ) -> Result<Counted, CatalogError> {
        let clock = Arc::clone(&coordinator.site().clock);
        let known = self.of(shard, clock.monotonic());
        let mut known = known.lock().await;
        let begun = clock.monotonic();
        // An `age_max` of zero means that a write is about to be rejected, which justifies more
        // frequent counts.
        let parts = if age_max.is_zero() { PARTS_COUNTING_TO_REFUSE } else { PARTS_COUNTING };
        let is_fresh = |count: &Count| {
            begun.since(count.begun) <= age_max.max(count.took.saturating_mul(parts))
        };
        let count = match known.filter(is_fresh) {
            Some(count) => count,
            None => {
                let usage = Self::count_rows(coordinator, shard).await?;
                let took = clock.monotonic().since(begun);
                *known.insert(Count { usage, begun, took })
            }
        };
        let age = clock.monotonic().since(count.begun).as_millis();
        let age_millis = u64::try_from(age).unwrap_or(u64::MAX);
        let Usage { objects, open_uploads } = count.usage;
        Ok(Counted { amount: objects, open_uploads, age_millis })
    }

    async fn count_rows(coordinator: &Coordinator, shard: &Bytes) -> Result<Usage, CatalogError> {
        let partition = coordinator.layout()?.partition_of(shard);
        let replica = coordinator.replica();
        // Count uploads first, so that an upload that completes during the count is counted twice
        // instead of being missed.
        let slice = (partition, shard.clone());
        let uploads = replica.fold_slice_rows(TableId::Uploads, slice, UploadCounter::visit).await;
        let open_uploads = uploads.map_err(ReplicationError::from)?.total;
        let mut all = Amount::default();
        for (table, count) in
            [(TableId::Objects, in_head as fn(&[u8]) -> Amount), (TableId::Versions, in_version)]
        {
            let add = move |sum: &mut Amount, record: &[u8]| *sum += count(record);
            let counted = replica.fold_slice(table, (partition, shard.clone()), add).await;
            all += counted.map_err(ReplicationError::from)?;
        }
        Ok(Usage { objects: all, open_uploads })
    }
}
