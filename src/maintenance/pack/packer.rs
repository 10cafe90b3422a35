//! The packer, a background worker. Each round visits the scan ranges whose unpacked bodies have
//! changed or come of age. Each step reads one page of the job index or writes one pack.
//!
//! A round is due one interval after the start of the previous round. The age of the backlog counts
//! from that time, so bodies that are too few for a pack never make the backlog late.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::handles::{Maintenance, Packs};
use crate::messages::{JobReply, JobRequest};
use quorate_base::env::{Backlog, BacklogReport, Monotonic, NextStep, Step, Worker, log};
use quorate_base::ring::ScanRange;
use quorate_base::types::{BucketId, Code};
use quorate_catalog::index::{Follower, FormWatch, RowKind, stripe_bytes};
use quorate_catalog::{Catalog, CatalogError, Pace, PackSettings, PackingStatus};
use quorate_cluster::membership::facts;
use quorate_cluster::tables::{Repair, TableId};
use quorate_macros::boxed;
use quorate_registry::settings::StorageAmount;
use quorate_registry::{BucketRecord, bucket_of, call_peer, shards};
use quorate_store::NEVER;

use super::members::PackMember;
use super::metrics::{PACKED_BYTES, PACKING_FAILURES, PENDING_BYTES, register};
use super::scan::{PackCodes, RangeScan, qualifies};

/// The bounds of the interval between two rounds, which is a quarter of the age at which objects are
/// packed.
const ROUND_INTERVAL_MIN: Duration = Duration::from_secs(1);
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The intervals at which the backlog is counted during a round and between rounds.
const BUSY_COUNT_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// The time that a round may take, if the interval between rounds is shorter.
const TOLERATED_AGE_MIN: Duration = Duration::from_secs(10);
/// The time after a lifecycle transition for which clients are not blamed for the backlog.
const TRANSITION_EFFECT: Duration = Duration::from_secs(60);
/// The number of failed packs after which a scan ends.
const FAILURES_PER_SCAN: u32 = 3;
/// The number of consecutive failed scans after which packing counts as stalled.
const FAILED_SCANS_STALLED: u32 = 3;

/// The result of the last scan of a scan range. The default value is due at once.
#[derive(Default)]
struct LastScan {
    codes: Arc<PackCodes>,
    /// The time until which only a write makes another scan necessary.
    due: u64,
    pending: StorageAmount,
    wait_reason: Option<String>,
    /// The number of consecutive scans in which a pack failed.
    failed_scans: u32,
}

struct Packer {
    catalog: Catalog,
    repair: Arc<Repair>,
    settings: PackSettings,
    watch: FormWatch<PackCodes>,
    /// The scan ranges of this node that may have unpacked bodies.
    scan_ranges: BTreeMap<ScanRange, LastScan>,
    /// The scan ranges that remain in this round, apart from the one in `scan`.
    round: VecDeque<ScanRange>,
    scan: Option<RangeScan>,
    /// The scan ranges whose totals may be changing: those of this round, or those just written to.
    changing: Vec<ScanRange>,
    next_count: Monotonic,
    next_round: Monotonic,
    /// The time at which the first round was due that has not finished its work.
    due_since: Option<Monotonic>,
    /// Whether the last step left no work, so that a skipped round does not make the backlog late.
    may_rest: bool,
    /// Whether the last pack was written, and mostly waited for the quorums that clients also need.
    lacks_only_time: bool,
    /// The value of [`facts::PACKING_STALLED`] that was published last.
    published: Option<String>,
}

impl<'a> Packs<'a> {
    /// Returns the worker that packs small objects. Pausing `repair` also pauses packing.
    pub(crate) fn packer(self, settings: PackSettings, repair: &Arc<Repair>) -> Worker {
        register();
        *self.catalog.pack_state().wait_reasons.lock() = Some(BTreeMap::new());
        let state = Packer {
            catalog: self.catalog.clone(),
            repair: Arc::clone(repair),
            settings,
            watch: FormWatch::new(Follower::Packer, qualifies),
            scan_ranges: BTreeMap::new(),
            round: VecDeque::new(),
            scan: None,
            changing: Vec::new(),
            next_count: self.catalog.monotonic(),
            next_round: self.catalog.monotonic(),
            due_since: None,
            may_rest: false,
            lacks_only_time: false,
            published: None,
        };
        let step: Step<Packer> = |packer| packer.step().map(Some).boxed();
        Worker::new("packer", NextStep::after(ROUND_INTERVAL_MIN), state, step)
            .counting("bytes", || PACKED_BYTES.get())
    }

    /// Returns the packing status of `bucket`, according to the nodes that respond.
    #[boxed('a)]
    pub async fn packing_status(self, bucket: &BucketRecord) -> PackingStatus {
        let mut status = self.local_packing_status(bucket.id).await.unwrap_or_default();
        let Ok(layout) = self.catalog.coordinator().layout() else { return status };
        let (me, request) =
            (self.catalog.coordinator().context().node, JobRequest::Packing { bucket: bucket.id });
        let members = layout.members().iter().map(|member| member.node);
        let peers = members.filter(|node| *node != me && self.catalog.coordinator().is_live(*node));
        let queries: Vec<_> =
            peers.map(|node| call_peer(self.catalog.coordinator(), node, &request)).collect();
        for reply in join_all(queries).await {
            if let Ok(JobReply::Packing { status: remote }) = reply {
                status.absorb(remote);
            }
        }
        status
    }

    /// Returns the status of the scan ranges of a bucket that this node packs.
    pub(crate) async fn local_packing_status(
        self,
        bucket: BucketId,
    ) -> Result<PackingStatus, CatalogError> {
        let reason = self
            .catalog
            .pack_state()
            .wait_reasons
            .lock()
            .as_ref()
            .map(|all| all.get(&bucket).cloned());
        let (Some(wait_reason), Some(bucket)) =
            (reason, self.catalog.registry().bucket_by_id(bucket))
        else {
            return Ok(PackingStatus::default());
        };
        let assignment = self.catalog.assignment()?;
        let codes = self.pack_codes(assignment.layout(), &bucket);
        let mut status = PackingStatus { wait_reason, ..PackingStatus::default() };
        for shard in shards(&bucket) {
            for scan_range in assignment.own_scan_ranges(&shard, bucket.n) {
                let totals = self.catalog.totals_of(&scan_range).await?;
                status.packed += totals.of(|form| form.kind == RowKind::Packed);
                status.pending += totals.of(|form| qualifies(&codes, form));
            }
        }
        Ok(status)
    }
}

impl Packer {
    fn interval(&self) -> Duration {
        (self.settings.age / 4).clamp(ROUND_INTERVAL_MIN, ROUND_INTERVAL_MAX)
    }

    async fn step(&mut self) -> NextStep {
        let started = self.catalog.monotonic();
        // The pause after a pack also covers the few short reads that led to the pack.
        let (mut has_worked, mut due) = (false, 0);
        let mut result = if let Some(mut scan) = self.scan.take() {
            let pack = scan.planned.pop_front();
            has_worked = pack.is_some() || scan.cursor.as_ref().is_some_and(|it| !it.1.is_empty());
            let result = match pack {
                Some(pack) => Box::pin(self.write(&mut scan, pack)).await,
                None => self.catalog.packs().scan_page(&mut scan, &self.settings).await,
            };
            self.continue_scan(scan, result)
        } else if let Some(scan_range) = self.round.pop_front() {
            self.begin_scan(scan_range).await
        } else {
            let result = self.collect_changes().await;
            self.begin_round_if_due();
            due = self.scan_ranges.values().map(|last| last.due).min().unwrap_or(NEVER);
            result
        };
        let is_idle = self.scan.is_none() && self.round.is_empty();
        if is_idle {
            self.end_round();
        }
        if is_idle || self.next_count <= self.catalog.monotonic() {
            result = result.and(self.count_pending().await);
            self.report_backlog();
        }
        let mut pause = Duration::from_millis(1);
        if is_idle {
            self.changing.clear();
            pause += self.next_round.since(self.catalog.monotonic()).min(IDLE_COUNT_INTERVAL);
        } else if has_worked {
            pause += self.catalog.pause_after(Pace::of(Backlog::Packing), started);
        }
        let rest = self.catalog.time_until(if is_idle { due } else { 0 });
        self.may_rest = !rest.is_zero();
        NextStep::after(pause).unless_idle_for(rest).with_error_of(&result)
    }

    /// Makes each scan range due that may have new work.
    async fn collect_changes(&mut self) -> Result<(), CatalogError> {
        let catalog = &self.catalog;
        let Ok(assignment) = catalog.assignment() else { return Ok(()) };
        self.watch.configure(catalog, &assignment, |it| {
            catalog.packs().pack_codes(assignment.layout(), it)
        });
        let changes = self.watch.refresh(catalog).await?;
        let mut before = if changes.is_reassigned {
            std::mem::take(&mut self.scan_ranges)
        } else {
            BTreeMap::new()
        };
        // A split or a widening replaces the scan ranges of a shard, which must not hide its
        // failures.
        let mut failures: BTreeMap<Bytes, u32> = BTreeMap::new();
        for (scan_range, last) in before.iter().filter(|(_, last)| last.failed_scans > 0) {
            let count = failures.entry(scan_range.routing.clone()).or_default();
            *count = last.failed_scans.max(*count);
        }
        for shard in self.watch.affected(&changes) {
            let work = self.watch.work_of(catalog, &shard);
            let Some(work) = work.filter(|work| !work.forms.is_empty()) else { continue };
            for scan_range in assignment.own_scan_ranges(&shard, work.bucket.n) {
                let failed_scans = failures.get(&shard).copied().unwrap_or(0);
                let known = before
                    .remove(&scan_range)
                    .unwrap_or_else(|| LastScan { failed_scans, ..LastScan::default() });
                let last = self.scan_ranges.entry(scan_range.clone()).or_insert(known);
                if last.codes != work.policy || changes.shards.contains(&shard) {
                    last.due = 0;
                    self.changing.push(scan_range);
                }
            }
        }
        Ok(())
    }

    fn begin_round_if_due(&mut self) {
        let started = self.catalog.monotonic();
        if started < self.next_round {
            return;
        }
        self.due_since.get_or_insert(if self.may_rest { started } else { self.next_round });
        self.next_round = started + self.interval();
        self.next_count = started + BUSY_COUNT_INTERVAL;
        let now = self.catalog.coordinator().context().time_of_day().0;
        let due = self.scan_ranges.iter().filter(|(_, last)| last.due <= now);
        self.changing = due.map(|(scan_range, _)| scan_range.clone()).collect();
        self.round = self.changing.clone().into();
    }

    /// Starts the scan of a scan range if its totals show that a pack can be written.
    async fn begin_scan(&mut self, scan_range: ScanRange) -> Result<(), CatalogError> {
        let Some(work) = self.watch.work_of(&self.catalog, &scan_range.routing) else {
            return Ok(());
        };
        let (totals, codes) =
            (self.catalog.totals_of(&scan_range).await?, Arc::clone(&work.policy));
        let mut scan = RangeScan::new(scan_range, work);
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
        let layout = self.catalog.coordinator().layout()?;
        let obstacle = self.catalog.packs().packing_obstacle(&self.repair).await;
        Ok(obstacle.or_else(|| self.catalog.packs().missing_nodes(&layout, code)))
    }

    /// Writes a planned pack, unless the bucket or the cluster no longer permits it.
    async fn write(
        &mut self,
        scan: &mut RangeScan,
        (code, members): (Code, Vec<PackMember>),
    ) -> Result<(), CatalogError> {
        self.lacks_only_time = false;
        let (catalog, assignment) = (&self.catalog, self.catalog.assignment()?);
        let bucket = catalog.registry().bucket_by_id(scan.work.bucket.id).filter(|bucket| {
            catalog.packs().pack_codes(assignment.layout(), bucket) == *scan.work.policy
                && assignment.is_responsible(scan.scan_range.partition, bucket.n)
        });
        let Some(bucket) = bucket.filter(|_| scan.failures < FAILURES_PER_SCAN) else {
            scan.postpone();
            return Ok(());
        };
        if let Some(reason) = self.obstacle(code).await? {
            scan.wait_reason = Some(reason);
            return Ok(());
        }
        let (started, storing_before) =
            (catalog.monotonic(), *catalog.pack_state().storing_time.lock());
        let moved = catalog
            .packs()
            .pack_bodies(&bucket, (&scan.scan_range.routing, code), &members)
            .await?;
        let storing = catalog.pack_state().storing_time.lock().saturating_sub(storing_before);
        let is_held_up =
            storing * 2 > catalog.monotonic().since(started) || !assignment.down().is_empty();
        self.lacks_only_time = moved.objects > 0 && !is_held_up;
        if moved.objects < members.len() as u64 {
            scan.due = 0;
        }
        Ok(())
    }

    /// Records the `result` of a step and returns it. Ends the scan if no work remains.
    fn continue_scan(
        &mut self,
        mut scan: RangeScan,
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
        let last = self.scan_ranges.entry(scan.scan_range).or_default();
        *last = LastScan {
            codes: scan.work.policy,
            due: if scan.wait_reason.is_some() { 0 } else { scan.due },
            pending: last.pending,
            wait_reason: scan.wait_reason,
            failed_scans: if scan.failures > 0 { last.failed_scans.saturating_add(1) } else { 0 },
        };
        result
    }

    /// Reads the totals of the changing scan ranges. This takes at most a tenth of a long round.
    async fn count_pending(&mut self) -> Result<(), CatalogError> {
        let started = self.catalog.monotonic();
        for scan_range in &self.changing {
            let work = self.watch.work_of(&self.catalog, &scan_range.routing);
            let (Some(work), Some(last)) = (work, self.scan_ranges.get_mut(scan_range)) else {
                continue;
            };
            let totals = self.catalog.totals_of(scan_range).await?;
            last.pending = totals.of(|form| qualifies(&work.policy, form));
        }
        let took = self.catalog.monotonic().since(started);
        self.next_count = started + BUSY_COUNT_INTERVAL.max(took * 10);
        Ok(())
    }

    fn report_backlog(&self) {
        let now = self.catalog.monotonic();
        let pending: StorageAmount = self.scan_ranges.values().map(|last| last.pending).sum();
        PENDING_BYTES.set(i64::try_from(pending.bytes).unwrap_or(i64::MAX));
        let last_transition = *self.catalog.pack_state().last_transition.lock();
        let report = BacklogReport {
            size: pending.objects,
            age: now.since(self.due_since.unwrap_or(self.next_round)),
            tolerated_age: self.interval().max(TOLERATED_AGE_MIN),
            is_saturated: self.lacks_only_time
                && self.scan_ranges.values().all(|last| last.wait_reason.is_none())
                && last_transition.is_none_or(|at| now.since(at) >= TRANSITION_EFFECT),
        };
        self.catalog.pacer().report(Backlog::Packing, report);
    }

    /// Updates the status and the gossip fact behind the health warning.
    fn end_round(&mut self) {
        let (mut reasons, mut stalled) = (BTreeMap::new(), None);
        for (scan_range, last) in &self.scan_ranges {
            let Some(reason) = &last.wait_reason else { continue };
            let bucket = bucket_of(&scan_range.routing);
            reasons.extend(bucket.map(|bucket| (bucket, reason.clone())));
            stalled = stalled.or(bucket.filter(|_| last.failed_scans >= FAILED_SCANS_STALLED));
        }
        self.due_since.take_if(|_| reasons.is_empty());
        *self.catalog.pack_state().wait_reasons.lock() = Some(reasons);
        let bucket = stalled.and_then(|bucket| self.catalog.registry().bucket_by_id(bucket));
        let value = bucket.map(|bucket| bucket.name.to_string()).unwrap_or_default();
        if self.published.as_ref() != Some(&value) {
            self.catalog.classes().publish(facts::PACKING_STALLED, value.clone());
            self.published = Some(value);
        }
    }
}
