//! The packer, a background worker. Each round visits the segments whose unpacked bodies have changed
//! or come of age. Each step reads one page of the job index or writes one pack.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::error::CatalogError;
use crate::jobs::{Follower, FormWatch, Pace, RowKind, stripe_bytes};
use crate::messages::{CatalogReply, CatalogRequest};
use crate::pack_state::{PackSettings, PackingStatus};
use crate::service::Catalog;
use quorate_base::env::{NextStep, Step, Worker, log};
use quorate_base::ring::ShardSegment;
use quorate_base::types::{BucketId, Code};
use quorate_cluster::membership::facts;
use quorate_cluster::tables::{Repair, TableId};
use quorate_registry::{BucketRecord, bucket_of, call_peer, shards};

use super::members::PackMember;
use super::metrics::{PACKED_BYTES, PACKING_FAILURES, PENDING_BYTES, register};
use super::scan::{PackCodes, SegmentScan, qualifies};

/// The bounds of the pause between two rounds, which is a quarter of the age at which objects are
/// packed.
const ROUND_PAUSE_MIN: Duration = Duration::from_secs(1);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(600);
/// The number of failed packs after which a scan ends.
const FAILURES_PER_SCAN: u32 = 3;
/// The number of consecutive failed scans after which packing counts as stalled.
const FAILED_SCANS_STALLED: u32 = 3;

/// The result of the last scan of a segment. The default value is due at once.
#[derive(Default)]
struct LastScan {
    codes: Arc<PackCodes>,
    /// The time until which only a write makes another scan necessary.
    due: u64,
    pending_bytes: u64,
    wait_reason: Option<String>,
    /// The number of consecutive scans in which a pack failed.
    failed_scans: u32,
}

struct Packer {
    catalog: Catalog,
    repair: Arc<Repair>,
    settings: PackSettings,
    watch: FormWatch<PackCodes>,
    /// The segments of this node that may have unpacked bodies.
    segments: BTreeMap<ShardSegment, LastScan>,
    /// The segments that remain in this round, apart from the one in `scan`.
    round: VecDeque<ShardSegment>,
    scan: Option<SegmentScan>,
    /// The value of [`facts::PACKING_STALLED`] that was published last.
    published: Option<String>,
}

impl Catalog {
    /// Returns the worker that packs small objects. Pausing `repair` also pauses packing.
    pub(crate) fn packer(&self, settings: PackSettings, repair: &Arc<Repair>) -> Worker {
        register();
        *self.packing.wait_reasons.lock() = Some(BTreeMap::new());
        let state = Packer {
            catalog: self.clone(),
            repair: Arc::clone(repair),
            settings,
            watch: FormWatch::new(Follower::Packer, qualifies),
            segments: BTreeMap::new(),
            round: VecDeque::new(),
            scan: None,
            published: None,
        };
        let step: Step<Packer> = |packer| packer.step().map(Some).boxed();
        Worker::new("packer", NextStep::after(ROUND_PAUSE_MIN), state, step)
            .counting("bytes", || PACKED_BYTES.get())
    }

    /// Returns the packing status of `bucket`, according to the nodes that respond.
    pub async fn packing_status(&self, bucket: &BucketRecord) -> PackingStatus {
        let mut status = self.local_packing_status(bucket.id).await.unwrap_or_default();
        let Ok(layout) = self.coordinator.layout() else { return status };
        let (me, request) =
            (self.coordinator.context().node, CatalogRequest::Packing { bucket: bucket.id });
        let members = layout.members().iter().map(|member| member.node);
        let peers = members.filter(|node| *node != me && self.coordinator.is_live(*node));
        let queries: Vec<_> =
            peers.map(|node| call_peer(&self.coordinator, node, &request)).collect();
        for reply in join_all(queries).await {
            if let Ok(CatalogReply::Packing { status: remote }) = reply {
                status.absorb(remote);
            }
        }
        status
    }

    /// Returns the status of the segments of a bucket that this node packs.
    pub(crate) async fn local_packing_status(
        &self,
        bucket: BucketId,
    ) -> Result<PackingStatus, CatalogError> {
        let reason = self.packing.wait_reasons.lock().as_ref().map(|all| all.get(&bucket).cloned());
        let (Some(wait_reason), Some(bucket)) = (reason, self.registry.bucket_by_id(bucket)) else {
            return Ok(PackingStatus::default());
        };
        let assignment = self.assignment()?;
        let codes = self.pack_codes(assignment.layout(), &bucket);
        let mut status = PackingStatus { wait_reason, ..PackingStatus::default() };
        for shard in shards(&bucket) {
            for segment in assignment.own_segments(&shard, bucket.n) {
                let totals = self.totals_of(&segment).await?;
                status.packed += totals.of(|form| form.kind == RowKind::Packed);
                status.pending += totals.of(|form| qualifies(&codes, form));
            }
        }
        Ok(status)
    }
}

impl Packer {
    async fn step(&mut self) -> NextStep {
        let (started, mut pace) = (self.catalog.monotonic(), Pace::TENTH);
        let result = if let Some(mut scan) = self.scan.take() {
            let result = match scan.planned.pop_front() {
                Some(pack) => {
                    // The write of a pack paces itself.
                    pace = Pace::FULL;
                    Box::pin(self.write(&mut scan, pack)).await
                }
                None => self.catalog.scan_page(&mut scan, &self.settings).await,
            };
            self.continue_scan(scan, result)
        } else if let Some(segment) = self.round.pop_front() {
            self.begin_scan(segment).await
        } else {
            pace = Pace::FULL;
            self.begin_round().await
        };
        let mut pause = Duration::from_millis(1) + self.catalog.pause_after(pace, started);
        if self.scan.is_none() && self.round.is_empty() {
            self.report();
            pause += (self.settings.age / 4).clamp(ROUND_PAUSE_MIN, ROUND_PAUSE_MAX);
        }
        NextStep::after(pause).with_error_of(&result)
    }

    /// Queues each segment that may have work.
    async fn begin_round(&mut self) -> Result<(), CatalogError> {
        let catalog = &self.catalog;
        let Ok(assignment) = catalog.assignment() else { return Ok(()) };
        self.watch
            .configure(catalog, &assignment, |it| catalog.pack_codes(assignment.layout(), it));
        let changes = self.watch.refresh(catalog).await?;
        let mut before = if changes.is_reassigned {
            std::mem::take(&mut self.segments)
        } else {
            BTreeMap::new()
        };
        // A split or a widening replaces the segments of a shard, which must not hide its failures.
        let mut failures: BTreeMap<Bytes, u32> = BTreeMap::new();
        for (segment, last) in before.iter().filter(|(_, last)| last.failed_scans > 0) {
            let count = failures.entry(segment.routing.clone()).or_default();
            *count = last.failed_scans.max(*count);
        }
        for shard in self.watch.affected(&changes) {
            let work = self.watch.work_of(catalog, &shard);
            let Some(work) = work.filter(|work| !work.forms.is_empty()) else { continue };
            for segment in assignment.own_segments(&shard, work.bucket.n) {
                let failed_scans = failures.get(&shard).copied().unwrap_or(0);
                let known = before
                    .remove(&segment)
                    .unwrap_or_else(|| LastScan { failed_scans, ..LastScan::default() });
                let last = self.segments.entry(segment).or_insert(known);
                if last.codes != work.policy || changes.shards.contains(&shard) {
                    last.due = 0;
                }
            }
        }
        let now = catalog.coordinator.context().time_of_day().0;
        let due = self.segments.iter().filter(|(_, last)| last.due <= now);
        self.round.extend(due.map(|(segment, _)| segment.clone()));
        Ok(())
    }

    /// Starts the scan of a segment if its totals show that a pack can be written.
    async fn begin_scan(&mut self, segment: ShardSegment) -> Result<(), CatalogError> {
        let Some(work) = self.watch.work_of(&self.catalog, &segment.routing) else { return Ok(()) };
        let (totals, codes) = (self.catalog.totals_of(&segment).await?, Arc::clone(&work.policy));
        let mut scan = SegmentScan::new(segment, work);
        scan.pending_bytes = totals.of(|form| qualifies(&codes, form)).bytes;
        let fills_stripe = |code: &Code| {
            let pending =
                totals.of(|it| codes.get(&it.class) == Some(code) && it.is_packable(*code));
            pending.bytes >= stripe_bytes(*code)
        };
        let narrowest =
            codes.values().copied().filter(fills_stripe).min_by_key(|it| it.fragments());
        if let Some(code) = narrowest {
            scan.wait_reason = self.obstacle(code).await?;
            scan.cursor = scan.wait_reason.is_none().then(|| (TableId::Objects, Bytes::new()));
        }
        self.continue_scan(scan, Ok(()))
    }

    async fn obstacle(&self, code: Code) -> Result<Option<String>, CatalogError> {
        let layout = self.catalog.coordinator.layout()?;
        let obstacle = self.catalog.packing_obstacle(&self.repair).await;
        Ok(obstacle.or_else(|| self.catalog.missing_nodes(&layout, code)))
    }

    /// Writes a planned pack, unless the bucket or the cluster no longer permits it.
    async fn write(
        &self,
        scan: &mut SegmentScan,
        (code, members): (Code, Vec<PackMember>),
    ) -> Result<(), CatalogError> {
        let (catalog, assignment) = (&self.catalog, self.catalog.assignment()?);
        let bucket = catalog.registry.bucket_by_id(scan.work.bucket.id).filter(|bucket| {
            catalog.pack_codes(assignment.layout(), bucket) == *scan.work.policy
                && assignment.is_responsible(scan.segment.partition, bucket.n)
        });
        let Some(bucket) = bucket.filter(|_| scan.failures < FAILURES_PER_SCAN) else {
            scan.postpone();
            return Ok(());
        };
        if let Some(reason) = self.obstacle(code).await? {
            scan.wait_reason = Some(reason);
            return Ok(());
        }
        let moved = catalog.pack_bodies(&bucket, (&scan.segment.routing, code), &members).await?;
        scan.pending_bytes = scan.pending_bytes.saturating_sub(moved.bytes);
        if moved.objects < members.len() as u64 {
            scan.due = 0;
        }
        Ok(())
    }

    /// Records the `result` of a step and returns it. Ends the scan if no work remains.
    fn continue_scan(
        &mut self,
        mut scan: SegmentScan,
        result: Result<(), CatalogError>,
    ) -> Result<(), CatalogError> {
        if let Err(error) = &result {
            log::warn!(bucket = %scan.work.bucket.id, %error, "packing failed and will be retried");
            PACKING_FAILURES.inc();
            scan.failures += 1;
            scan.wait_reason = Some(error.to_string());
        }
        if scan.cursor.is_some() || !scan.planned.is_empty() {
            self.scan = Some(scan);
            return result;
        }
        let last = self.segments.entry(scan.segment).or_default();
        *last = LastScan {
            codes: scan.work.policy,
            due: if scan.wait_reason.is_some() { 0 } else { scan.due },
            pending_bytes: scan.pending_bytes,
            wait_reason: scan.wait_reason,
            failed_scans: if scan.failures > 0 { last.failed_scans.saturating_add(1) } else { 0 },
        };
        result
    }

    /// Updates the status, the metrics and the gossip fact behind the health warning.
    fn report(&mut self) {
        let (mut pending, mut reasons, mut stalled) = (0_u64, BTreeMap::new(), None);
        for (segment, last) in &self.segments {
            pending = pending.saturating_add(last.pending_bytes);
            let Some(reason) = &last.wait_reason else { continue };
            let bucket = bucket_of(&segment.routing);
            reasons.extend(bucket.map(|bucket| (bucket, reason.clone())));
            stalled = stalled.or(bucket.filter(|_| last.failed_scans >= FAILED_SCANS_STALLED));
        }
        *self.catalog.packing.wait_reasons.lock() = Some(reasons);
        PENDING_BYTES.set(i64::try_from(pending).unwrap_or(i64::MAX));
        let bucket = stalled.and_then(|bucket| self.catalog.registry.bucket_by_id(bucket));
        let value = bucket.map(|bucket| bucket.name.to_string()).unwrap_or_default();
        if self.published.as_ref() != Some(&value) {
            self.catalog.classes.publish(facts::PACKING_STALLED, value.clone());
            self.published = Some(value);
        }
    }
}
