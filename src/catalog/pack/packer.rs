//! The packer, a background worker. Each step scans one page of local rows or writes one pack.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::error::CatalogError;
use crate::messages::{CatalogReply, CatalogRequest};
use crate::pack_state::{PackSettings, PackingStatus};
use crate::service::Catalog;
use quorate_base::env::{Monotonic, NextStep, Step, Worker, log};
use quorate_base::types::{BucketId, Code};
use quorate_cluster::membership::facts;
use quorate_cluster::tables::Repair;
use quorate_registry::settings::StorageClass;
use quorate_registry::{BucketRecord, call_peer};

use super::metrics::{PACKED_BYTES, PACKING_FAILURES, PENDING_BYTES, register};
use super::scan::{BucketScan, PlannedPack};

/// The bounds of the pause between two rounds over all buckets, which is a quarter of the age at
/// which objects are packed.
const ROUND_PAUSE_MIN: Duration = Duration::from_secs(1);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(600);
/// The interval at which a bucket without small bodies is scanned, in case a write went unnoticed.
const IDLE_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The limit on scanning: reading rows takes at most `1 / SCAN_TIME_DIVISOR` of the time.
const SCAN_TIME_DIVISOR: u32 = 10;
/// The longest pause after a page, so that one stalled read does not suspend the worker.
const PAGE_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The number of failed packs after which a scan only counts.
const FAILURES_PER_SCAN: u32 = 3;
/// The number of consecutive failed scans after which packing counts as stalled.
const FAILED_SCANS_STALLED: u32 = 3;

/// The result of the last scan of a bucket.
struct LastScan {
    codes: BTreeMap<StorageClass, Code>,
    /// The time until which only a write makes another scan necessary.
    idle_until: Monotonic,
    /// The number of consecutive scans in which a pack failed.
    failed_scans: u32,
}

struct Packer {
    catalog: Catalog,
    repair: Arc<Repair>,
    settings: PackSettings,
    /// The scans that remain in this round. The first one is in progress.
    round: VecDeque<BucketScan>,
    last_scans: BTreeMap<BucketId, LastScan>,
    /// The value of [`facts::PACKING_STALLED`] that was published last.
    published: Option<String>,
}

impl Catalog {
    /// Returns the worker that packs small objects. Pausing `repair` also pauses packing.
    pub(crate) fn packer(&self, settings: PackSettings, repair: &Arc<Repair>) -> Worker {
        register();
        let state = Packer {
            catalog: self.clone(),
            repair: Arc::clone(repair),
            settings,
            round: VecDeque::new(),
            last_scans: BTreeMap::new(),
            published: None,
        };
        let step: Step<Packer> = |packer| packer.step().map(Some).boxed();
        Worker::new("packer", NextStep::after(ROUND_PAUSE_MIN), state, step)
            .counting("bytes", || PACKED_BYTES.get())
    }

    /// Returns the packing status of `bucket`, according to the nodes that respond.
    pub async fn packing_status(&self, bucket: &BucketRecord) -> PackingStatus {
        let mut status = self.packing.status_of(bucket.id);
        let Ok(layout) = self.coordinator.layout() else { return status };
        let (me, request) =
            (self.coordinator.context().node, CatalogRequest::Packing { bucket: bucket.id });
        let members = layout.members().iter().map(|member| member.node);
        let peers = members.filter(|node| *node != me && self.appears_up(*node));
        let queries: Vec<_> =
            peers.map(|node| call_peer(&self.coordinator, node, &request)).collect();
        for reply in join_all(queries).await {
            if let Ok(CatalogReply::Packing { status: remote }) = reply {
                status.absorb(remote);
            }
        }
        status
    }
}

impl Packer {
    fn now(&self) -> Monotonic {
        self.catalog.coordinator.context().clock.monotonic()
    }

    async fn step(&mut self) -> NextStep {
        let round_pause = (self.settings.age / 4).clamp(ROUND_PAUSE_MIN, ROUND_PAUSE_MAX);
        if self.round.is_empty() {
            self.begin_round();
        }
        let Some(mut scan) = self.round.pop_front() else { return NextStep::after(round_pause) };
        let mut pause = Duration::from_millis(1);
        let result =
            match (self.catalog.registry.bucket_by_id(scan.bucket), scan.planned.pop_front()) {
                (None, _) => return NextStep::after(pause),
                (Some(bucket), Some(pack)) => Box::pin(self.write(&bucket, &mut scan, pack)).await,
                (Some(bucket), None) => {
                    let started = self.now();
                    let read = self.catalog.scan_page(&mut scan, &bucket, &self.settings).await;
                    pause +=
                        (self.now().since(started) * (SCAN_TIME_DIVISOR - 1)).min(PAGE_PAUSE_MAX);
                    read
                }
            };
        if let Err(error) = &result {
            log::warn!(bucket = %scan.bucket, %error, "packing failed and will be retried");
            PACKING_FAILURES.inc();
            scan.failures += 1;
            scan.status.wait_reason = Some(error.to_string());
        }
        match scan.cursor.is_some() || !scan.planned.is_empty() {
            true => self.round.push_front(scan),
            false => self.end_scan(scan),
        }
        if self.round.is_empty() {
            self.report();
            pause += round_pause;
        }
        let busy = u64::from(self.catalog.coordinator.replica().pause_millis());
        NextStep::after(pause + Duration::from_millis(busy)).with_error_of(&result)
    }

    /// Queues a scan of each bucket that may have work.
    fn begin_round(&mut self) {
        let Ok(layout) = self.catalog.coordinator.layout() else { return };
        let (now, state) = (self.now(), &self.catalog.packing);
        let written = std::mem::take(&mut *state.written.lock());
        let (mut before, mut is_standard_coded) = (std::mem::take(&mut self.last_scans), false);
        for bucket in self.catalog.registry.buckets() {
            let codes = self.catalog.pack_codes(&layout, &bucket);
            if codes.is_empty() {
                continue;
            }
            is_standard_coded |= codes.contains_key(&StorageClass::Standard);
            let last = before.remove(&bucket.id);
            let is_idle = last.as_ref().is_some_and(|it| it.codes == codes && now < it.idle_until);
            if !is_idle || written.contains(&bucket.id) {
                self.round.push_back(BucketScan::new(bucket.id, codes));
            }
            self.last_scans.extend(last.map(|last| (bucket.id, last)));
        }
        state.is_standard_coded.store(is_standard_coded, Ordering::Relaxed);
        state.status.lock().retain(|bucket, _| self.last_scans.contains_key(bucket));
        self.report();
    }

    /// Writes a planned pack, unless the bucket or the cluster no longer permits it.
    async fn write(
        &self,
        bucket: &BucketRecord,
        scan: &mut BucketScan,
        PlannedPack { shard, code, members }: PlannedPack,
    ) -> Result<(), CatalogError> {
        let (catalog, layout) = (&self.catalog, self.catalog.coordinator.layout()?);
        if scan.failures >= FAILURES_PER_SCAN || catalog.pack_codes(&layout, bucket) != scan.codes {
            return Ok(());
        }
        let obstacle = catalog.packing_obstacle(&self.repair).await;
        if let Some(reason) = obstacle.or_else(|| catalog.missing_nodes(&layout, code)) {
            scan.status.wait_reason = Some(reason);
            return Ok(());
        }
        let moved = catalog.pack_bodies(bucket, (&shard, code), &members).await?;
        scan.status.packed += moved;
        scan.status.pending = scan.status.pending - moved;
        Ok(())
    }

    fn end_scan(&mut self, scan: BucketScan) {
        let BucketScan { bucket, codes, status, has_small_bodies, failures, .. } = scan;
        let failed_before = self.last_scans.get(&bucket).map_or(0, |last| last.failed_scans);
        let failed_scans = if failures > 0 { failed_before.saturating_add(1) } else { 0 };
        let idle = if has_small_bodies || failures > 0 { Duration::ZERO } else { IDLE_INTERVAL };
        let idle_until = self.now() + idle;
        self.last_scans.insert(bucket, LastScan { codes, idle_until, failed_scans });
        self.catalog.packing.status.lock().insert(bucket, status);
    }

    /// Updates the metrics and the gossip fact behind the health warning.
    fn report(&mut self) {
        let all = self.catalog.packing.status.lock();
        let pending: u64 = all.values().map(|status| status.pending.bytes).sum();
        drop(all);
        PENDING_BYTES.set(i64::try_from(pending).unwrap_or(i64::MAX));
        let stalled =
            self.last_scans.iter().find(|(_, it)| it.failed_scans >= FAILED_SCANS_STALLED);
        let bucket = stalled.and_then(|(bucket, _)| self.catalog.registry.bucket_by_id(*bucket));
        let value = bucket.map(|bucket| bucket.name.to_string()).unwrap_or_default();
        if self.published.as_ref() != Some(&value) {
            self.catalog.classes.publish(facts::PACKING_STALLED, value.clone());
            self.published = Some(value);
        }
    }
}
