//! Usage counts of the local replicas of a bucket.
//!
//! The counts come from the totals of the [job index](crate::jobs). Rows are read only for the parts
//! of open uploads, and while the totals are being built. Those counts can be slow, so results are
//! cached, and counting takes at most `1 / COUNT_TIME_DIVISOR` of the time.
//!
//! A node counts a scan range only if it is a caught-up replica of all its keys, both before and
//! after the count. Otherwise a range that is moving to or from the node would appear nearly empty.
//!
//! If a gateway crashed while replacing a version, that version may be stored both in the object
//! record and in its own row. It is then counted twice until the key is written again.

pub(crate) mod bucket_metrics;
pub(crate) mod contents;
pub(crate) mod known_damage;
pub(crate) mod quota_ledger;
pub(crate) mod quotas;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use quorate_base::codec::decode_format;
use quorate_base::env::{Monotonic, deadline_in, log, timeout_at};
use quorate_base::ring::{Layout, ScanRange};
use quorate_base::types::UploadId;
use quorate_cluster::tables::{Coordinator, ReplicaSet, ReplicationError, TableId};
use quorate_registry::settings::{OpenUploads, StorageAmount, Usage};

use crate::error::CatalogError;
use crate::jobs::{RowForm, RowKind};
use crate::model::row_keys::parse_upload_or_part_key;
use crate::rows::{UploadKind, UploadRow, UploadState};
use crate::service::Catalog;

/// The limit on the time spent counting. A count that took time `t` is reused for at least
/// `t * COUNT_TIME_DIVISOR`.
const COUNT_TIME_DIVISOR: u32 = 20;
/// The value that replaces [`COUNT_TIME_DIVISOR`] when a write is about to be rejected for
/// exceeding a quota.
const COUNT_TIME_DIVISOR_AT_QUOTA: u32 = 2;

/// How long an unused count stays in the cache.
const CACHE_LIFETIME: Duration = Duration::from_secs(3600);

/// How long a request waits for counts before it returns the previous ones. It is shorter than the
/// timeout of the request.
const COUNT_WAIT_MAX: Duration = Duration::from_secs(8);
/// The number of ranges that may each use the share of the time that [`COUNT_TIME_DIVISOR`] allows.
/// A node with more ranges counts each of them less often.
const RANGES_AT_FULL_RATE: usize = 4;

/// The keys of an index shard that are counted together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct CountedKeys {
    routing: Bytes,
    start: Bytes,
    end: Option<Bytes>,
    /// The replication factor of the bucket.
    n: u8,
}

impl CountedKeys {
    pub(super) fn of(scan_range: ScanRange, n: u8) -> Self {
        let ScanRange { routing, start, end, .. } = scan_range;
        Self { routing, start, end, n }
    }

    /// Returns the keys of a whole shard. A request for them lacks the replication factor.
    pub(super) const fn of_shard(routing: Bytes) -> Self {
        Self { routing, start: Bytes::new(), end: None, n: u8::MAX }
    }

    pub(super) fn is_whole_shard(&self) -> bool {
        self.start.is_empty() && self.end.is_none()
    }

    pub(super) fn routing(&self) -> Bytes {
        self.routing.clone()
    }

    /// Returns a name that differs for all different bounds. A boundary contains no zero byte.
    pub(super) fn name(&self) -> Bytes {
        let end = self.end.as_deref().unwrap_or_default();
        [&self.routing[..], &self.start[..], &[0], end].concat().into()
    }

    fn scan_range(&self, layout: &Layout) -> ScanRange {
        let first = layout.scan_range_of_key(&self.routing, &self.start);
        ScanRange { start: self.start.clone(), end: self.end.clone(), ..first }
    }

    /// Returns whether this node is a caught-up replica of all the keys. They may span several
    /// ranges if the gateway has not seen a split yet.
    fn are_local(&self, coordinator: &Coordinator) -> bool {
        let Ok(layout) = coordinator.layout() else { return false };
        let mut from = Some(self.start.clone());
        while let Some(key) = from {
            let ScanRange { partition, end, .. } = layout.scan_range_of_key(&self.routing, &key);
            let replica_set = ReplicaSet::of(&layout, partition);
            if !replica_set.is_owner(coordinator.context().node, usize::from(self.n))
                || coordinator.is_rebuilding(partition)
            {
                return false;
            }
            from = end.filter(|next| self.end.as_ref().is_none_or(|end| next < end));
        }
        true
    }
}

/// A node's response to a request for one count.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum CountResult {
    Counted(ShardUsage),
    /// The first count has not finished, or it has failed.
    Unknown,
    /// The node lacks some of the rows, so another replica must count them.
    NotLocal,
}

impl CountResult {
    pub(super) const fn counted(self) -> Option<ShardUsage> {
        match self {
            Self::Counted(usage) => Some(usage),
            Self::Unknown | Self::NotLocal => None,
        }
    }
}

/// The usage of one scan range and the age of the count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShardUsage {
    pub(super) amount: StorageAmount,
    #[serde(default)]
    pub(super) open_uploads: OpenUploads,
    /// The part of `amount` that belongs to the key-value API.
    #[serde(default)]
    pub(super) values: StorageAmount,
    /// The size of the object versions of each storage class.
    #[serde(default)]
    pub(super) class_bytes: [u64; 8],
    /// The compressed versions, and the part of their size that is not stored.
    #[serde(default)]
    pub(super) saved: StorageAmount,
    /// The age of the count when the request arrived, or zero if the count started later. The
    /// gateway adds its writes of that period to the count, so a greater age counts them twice.
    pub(super) age_millis: u64,
}

impl ShardUsage {
    pub(super) const fn usage(self) -> Usage {
        Usage { objects: self.amount, open_uploads: self.open_uploads }
    }
}

/// A cached count of one scan range.
#[derive(Clone, Copy)]
struct CachedCount {
    usage: ShardUsage,
    started_at: Monotonic,
    duration: Duration,
}

/// The cache entry of one scan range.
#[derive(Default)]
struct CountSlot {
    /// The lock that a task holds while it counts the scan range.
    counting: tokio::sync::Mutex<()>,
    last: Mutex<Option<CachedCount>>,
    /// The last count of the open uploads, and the totals of the upload rows at that time.
    uploads: Mutex<Option<(StorageAmount, OpenUploads)>>,
}

/// The cached counts by scan range.
#[derive(Default)]
pub(super) struct UsageCache {
    slots: Mutex<BTreeMap<CountedKeys, Arc<CountSlot>>>,
    pruned_at: Mutex<Option<Monotonic>>,
}

impl UsageCache {
    fn of(&self, keys: &CountedKeys, now: Monotonic) -> Arc<CountSlot> {
        let (mut all, mut pruned_at) = (self.slots.lock(), self.pruned_at.lock());
        if pruned_at.is_none_or(|at| now.since(at) >= CACHE_LIFETIME) {
            *pruned_at = Some(now);
            let is_recent = |count: CachedCount| now.since(count.started_at) < CACHE_LIFETIME;
            all.retain(|_, slot| {
                Arc::strong_count(slot) > 1 || slot.last.lock().is_some_and(is_recent)
            });
        }
        Arc::clone(all.entry(keys.clone()).or_default())
    }
}

/// Counts the open uploads of one scan range. It relies on upload rows sorting before all part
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
    /// Returns the local usage of each scan range, from counts that are not much older than
    /// `age_max`. If counting takes too long, the previous counts are returned. Counting then
    /// continues, so that a later request finds the result.
    pub(super) async fn count_local(
        &self,
        catalog: &Catalog,
        scan_ranges: Vec<CountedKeys>,
        age_max: Duration,
    ) -> Vec<CountResult> {
        let coordinator = &catalog.coordinator;
        let clock = &*coordinator.context().clock;
        let received_at = clock.monotonic();
        let with_slot = |keys| (self.of(&keys, received_at), keys);
        let slots: Vec<(Arc<CountSlot>, CountedKeys)> =
            scan_ranges.into_iter().map(with_slot).collect();
        let (sender, receiver) = oneshot::channel();
        let (task_slots, task_catalog) = (slots.clone(), catalog.clone());
        let count = async move {
            let divisor = time_divisor(task_slots.iter().map(|(_, keys)| keys), age_max);
            for (slot, keys) in task_slots {
                if let Err(error) = slot.refresh(&task_catalog, &keys, (age_max, divisor)).await {
                    log::warn!(%error, "failed to count the objects of an index shard");
                }
            }
            // The send fails if the request has stopped waiting.
            sender.send(()).ok();
        };
        coordinator.context().tasks.spawn("count objects", count.boxed()).detach();
        timeout_at(clock, deadline_in(clock, COUNT_WAIT_MAX), receiver).await;
        let result = |(slot, keys): &(Arc<CountSlot>, CountedKeys)| {
            if !keys.are_local(coordinator) {
                return CountResult::NotLocal;
            }
            let Some(count) = *slot.last.lock() else { return CountResult::Unknown };
            let age = received_at.since(count.started_at).as_millis();
            let age_millis = u64::try_from(age).unwrap_or(u64::MAX);
            CountResult::Counted(ShardUsage { age_millis, ..count.usage })
        };
        slots.iter().map(result).collect()
    }
}

/// Returns the factor by which the reuse of each count must exceed the count's duration.
fn time_divisor<'a>(scan_ranges: impl Iterator<Item = &'a CountedKeys>, age_max: Duration) -> u32 {
    // An `age_max` of zero means that a write is about to be rejected, which justifies more
    // frequent counts.
    let divisor = if age_max.is_zero() { COUNT_TIME_DIVISOR_AT_QUOTA } else { COUNT_TIME_DIVISOR };
    let ranges = scan_ranges.filter(|keys| !keys.is_whole_shard()).count();
    let sharing = ranges.div_ceil(RANGES_AT_FULL_RATE).max(1);
    divisor.saturating_mul(u32::try_from(sharing).unwrap_or(u32::MAX))
}

impl CountSlot {
    /// Counts the scan range, unless the last count is recent enough.
    async fn refresh(
        &self,
        catalog: &Catalog,
        keys: &CountedKeys,
        (age_max, divisor): (Duration, u32),
    ) -> Result<(), CatalogError> {
        let coordinator = &catalog.coordinator;
        let clock = &coordinator.context().clock;
        let _guard = self.counting.lock().await;
        let started_at = clock.monotonic();
        let is_fresh = |count: CachedCount| {
            started_at.since(count.started_at)
                <= age_max.max(count.duration.saturating_mul(divisor))
        };
        if self.last.lock().is_some_and(is_fresh) || !keys.are_local(coordinator) {
            return Ok(());
        }
        let scan_range = keys.scan_range(&*coordinator.layout()?);
        let usage = count_scan_range(catalog, &scan_range, self).await?;
        if keys.are_local(coordinator) {
            let duration = clock.monotonic().since(started_at);
            *self.last.lock() = Some(CachedCount { usage, started_at, duration });
        }
        Ok(())
    }
}

/// Returns the usage of this node's rows in a scan range.
async fn count_scan_range(
    catalog: &Catalog,
    scan_range: &ScanRange,
    slot: &CountSlot,
) -> Result<ShardUsage, CatalogError> {
    let (mut totals, mut usage) = (catalog.totals_of(scan_range).await?, ShardUsage::default());
    let is_upload = |form: RowForm| matches!(form.kind, RowKind::OpenUpload | RowKind::Part);
    let (upload_rows, last) = (totals.of(is_upload), *slot.uploads.lock());
    if let Some((_, uploads)) = last.filter(|(rows, _)| *rows == upload_rows) {
        usage.open_uploads = uploads;
    } else if totals.of(|form| form.kind == RowKind::OpenUpload).objects > 0 {
        let uploads = catalog.coordinator.replica().fold_scan_range(
            TableId::Uploads,
            scan_range,
            UploadCounter::visit,
        );
        usage.open_uploads = uploads.await.map_err(ReplicationError::from)?.total;
        // An upload that completes meanwhile must be counted twice instead of being missed.
        totals = catalog.totals_of(scan_range).await?;
        *slot.uploads.lock() =
            (totals.of(is_upload) == upload_rows).then_some((upload_rows, usage.open_uploads));
    }
    usage.values = totals.of(|form| form.kind == RowKind::Value);
    usage.amount = usage.values + totals.of(|form| form.kind.is_version());
    usage.saved = totals.of(|form| form.kind == RowKind::Saved);
    usage.amount += StorageAmount { objects: 0, ..usage.saved };
    let is_logical = |kind: RowKind| kind.is_version() || kind == RowKind::Saved;
    for (class, bytes) in usage.class_bytes.iter_mut().enumerate() {
        *bytes = totals.of(|form| is_logical(form.kind) && form.class as usize == class).bytes;
    }
    Ok(usage)
}
