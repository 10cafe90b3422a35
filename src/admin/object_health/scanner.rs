//! The background scan of this node's index shards, its schedule, and the forwarding of loss
//! records.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::FutureExt;
use prometheus::{IntGauge, IntGaugeVec};

use quorate_base::env::{Monotonic, NextStep, Step, Worker, log, metrics};
use quorate_base::ring::{Layout, LayoutVersion, Partition, ShardSegment};
use quorate_base::types::NodeId;
use quorate_catalog::{InspectError, ShardCursor};
use quorate_cluster::membership::facts;
use quorate_cluster::tables::{ReplicaSet, ReplicationError};
use quorate_registry::{BucketRecord, LossRecords, ShardId};

use super::monitor::{Evidence, ObjectMonitor, SCAN_WAIT};
use super::range_tally::RangeTally;
use super::tally::{ShardTally, Tally};

static OBJECTS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    metrics::gauges(
        "quorate_objects_at_risk",
        "Number of object versions without full redundancy in the index shards that this node \
         scans. The state label is degraded, unreadable or lost. Sum over all nodes for the \
         cluster total.",
        &["state"],
    )
});

static LOST_SHARDS: LazyLock<IntGauge> = LazyLock::new(|| {
    metrics::gauge(
        "quorate_lost_shards",
        "Number of index shards that lost all their replicas and whose loss has not been \
         acknowledged.",
    )
});

/// The gossip key whose value is non-empty while a node fails to fetch extents that objects refer
/// to.
const UNFETCHABLE_FACT: &str = "unfetchable";

/// Interval at which the scanner checks whether a scan is due. It is also the shortest pause
/// between unrequested scans.
const TICK: Duration = Duration::from_secs(5);

/// After a scan that found problems, the scanner pauses for this many times the scan's duration.
const PAUSE_FACTOR: u32 = 4;

/// Minimum pause after a clean scan of a stable cluster. The pause is also at least
/// [`ROUTINE_PAUSE_FACTOR`] times the scan's duration.
const ROUTINE_PAUSE: Duration = Duration::from_secs(600);
const ROUTINE_PAUSE_FACTOR: u32 = 100;

/// Time for which a scan runs at full speed. After that, the scan sleeps for as long as it works.
const UNTHROTTLED_TIME: Duration = SCAN_WAIT;

/// Interval at which unchanged loss records are forwarded again, in case the receiver was rebuilt.
const FORWARD_INTERVAL: Duration = Duration::from_secs(60);

/// The cluster state that the scanner watches. A change means that data may have been lost or
/// restored. The state rarely changes, and each change starts a scan immediately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Conditions {
    /// The layout version that started the last plan, and whether that plan is still running.
    plan: (Option<LayoutVersion>, bool),
    /// For each node: its id, its boot count, and three flags (serving, being rebuilt, failing to
    /// fetch referenced extents).
    nodes: Vec<(NodeId, u32, [bool; 3])>,
    /// The ranges that this node scans.
    ranges: Vec<ShardSegment>,
}

struct FinishedScan {
    conditions: Conditions,
    ended: Monotonic,
    duration: Duration,
}

/// The results of this node's scans. They are valid only while the set of members that are down
/// equals `down`.
pub(super) struct ScanState {
    down: BTreeSet<NodeId>,
    /// Incremented whenever `down` changes, which aborts the running scan.
    generation: u64,
    result: RangeTally,
    finished: Option<FinishedScan>,
    /// The start time and the partial counts of the scan in progress.
    running: Option<(Monotonic, RangeTally)>,
    requests: u64,
    evidence: Evidence,
}

impl Default for ScanState {
    fn default() -> Self {
        Self {
            down: BTreeSet::new(),
            generation: 0,
            result: RangeTally::unknown(),
            finished: None,
            running: None,
            requests: 0,
            evidence: Evidence::None,
        }
    }
}

impl ScanState {
    fn set_down(&mut self, down: &BTreeSet<NodeId>) {
        if self.down != *down {
            self.result = self.tally().only_lost();
            (self.finished, self.running) = (None, None);
            self.down.clone_from(down);
            self.generation += 1;
        }
    }

    /// Registers a request. Returns its sequence number, and whether scans take too long for the
    /// request to wait for one.
    pub(super) fn request(
        &mut self,
        down: &BTreeSet<NodeId>,
        evidence: Evidence,
        now: Monotonic,
    ) -> (u64, bool) {
        self.set_down(down);
        self.requests += 1;
        if evidence == Evidence::BytesMissing {
            self.evidence = evidence;
        }
        let running = self.running.as_ref().map(|(started, _)| now.since(*started));
        let finished = self.finished.as_ref().map(|scan| scan.duration);
        (self.requests, running.max(finished).is_some_and(|duration| duration > SCAN_WAIT))
    }

    /// Returns the last result. Where the scan in progress has reached a higher count, that count
    /// is used.
    pub(super) fn tally(&self) -> RangeTally {
        let mut tally = self.result.clone();
        if let Some((_, running)) = &self.running {
            tally.raise_to(running);
        }
        tally
    }

    /// Returns whether a scan should start. After a scan that found problems, the pause is at least
    /// `min_pause`.
    fn is_due(&self, conditions: &Conditions, min_pause: Duration, now: Monotonic) -> bool {
        let Some(last) = self.finished.as_ref().filter(|it| it.conditions == *conditions) else {
            return true;
        };
        let is_stable =
            self.down.is_empty() && self.result.is_clean() && self.evidence == Evidence::None;
        let pause = match is_stable {
            true => ROUTINE_PAUSE.max(last.duration.saturating_mul(ROUTINE_PAUSE_FACTOR)),
            false => min_pause.max(last.duration.saturating_mul(PAUSE_FACTOR)),
        };
        now.since(last.ended) >= pause
    }
}

/// The state of the worker.
struct Scanner {
    monitor: Arc<ObjectMonitor>,
    /// Whether [`UNFETCHABLE_FACT`] is set.
    has_unfetchable: bool,
    /// The loss records that were last forwarded, with their receiver and the time of sending.
    forwarded: Option<(LossRecords, NodeId, Monotonic)>,
}

impl Scanner {
    async fn step(&mut self) -> NextStep {
        let next = NextStep::called(&self.monitor.wake).within(TICK);
        let request = self.monitor.state.lock().requests;
        let Ok(layout) = self.monitor.catalog.coordinator().layout() else { return next };
        self.publish_unfetchable();
        let min_pause = if request > *self.monitor.served.borrow() { Duration::ZERO } else { TICK };
        if !self.monitor.scan_if_due(&layout, min_pause).await {
            return NextStep::now();
        }
        self.monitor.served.send_replace(request);
        next.with_error_of(&self.forward_losses(&layout).await)
    }

    fn publish_unfetchable(&mut self) {
        let has_unfetchable = self.monitor.catalog.blobs().unfetchable_extents() > 0;
        if std::mem::replace(&mut self.has_unfetchable, has_unfetchable) != has_unfetchable {
            let value = if has_unfetchable { "yes" } else { "" };
            self.monitor.gossip.publish(UNFETCHABLE_FACT, value.to_owned());
        }
    }

    /// Forwards the loss records to the next member that is up, so that they eventually reach every
    /// member.
    async fn forward_losses(&mut self, layout: &Layout) -> Result<(), ReplicationError> {
        let monitor = &self.monitor;
        let registry = monitor.catalog.registry();
        let losses = registry.losses()?;
        let pending = losses.unacknowledged().filter(|(it, _)| !registry.is_deleted(it.bucket));
        LOST_SHARDS.set(i64::try_from(pending.count()).unwrap_or(i64::MAX));
        if losses.is_empty() {
            return Ok(());
        }
        let peers = monitor.live_peers(layout);
        let following = peers.iter().filter(|peer| **peer > monitor.local_node()).min();
        let Some(&receiver) = following.or(peers.iter().min()) else { return Ok(()) };
        let now = monitor.clock().monotonic();
        let is_current = self.forwarded.as_ref().is_some_and(|(sent, to, at)| {
            *sent == losses && *to == receiver && now.since(*at) < FORWARD_INTERVAL
        });
        if !is_current && monitor.send_losses(receiver, losses.clone()).await {
            self.forwarded = Some((losses, receiver, now));
        }
        Ok(())
    }
}

impl ObjectMonitor {
    /// Returns the worker that scans this node's index shards.
    #[must_use]
    pub fn worker(self: &Arc<Self>) -> Worker {
        let step: Step<Scanner> = |scanner| scanner.step().map(Some).boxed();
        let scanner =
            Scanner { monitor: Arc::clone(self), has_unfetchable: false, forwarded: None };
        Worker::new("object health", NextStep::called(&self.wake).within(TICK), scanner, step)
    }

    /// Returns whether this node scans the index rows in `partition`.
    fn is_scanner(&self, layout: &Layout, partition: Partition, down: &BTreeSet<NodeId>) -> bool {
        let nodes = ReplicaSet::of(layout, partition);
        let members = layout.members().iter().map(|member| &member.node);
        let scanner = nodes.all().iter().chain(members).find(|node| !down.contains(node));
        scanner == Some(&self.local_node())
    }

    fn conditions(&self, layout: &Layout, down: &BTreeSet<NodeId>) -> Conditions {
        let nodes = self.gossip.peers().into_iter().map(|peer| {
            let is_set = |name: &str| peer.facts.get(name).is_some_and(|value| !value.is_empty());
            (peer.node, peer.boot, [facts::ZONE, facts::REBUILDING, UNFETCHABLE_FACT].map(is_set))
        });
        let rebalance = layout.course();
        let plan =
            (rebalance.history.last().map(|commit| commit.version), rebalance.goal.is_some());
        let shards = layout.splits().shards.iter();
        let ranges = shards.flat_map(|shard| layout.segments_of_shard(&shard.routing));
        let ranges = ranges.filter(|range| self.is_scanner(layout, range.partition, down));
        Conditions { plan, nodes: nodes.collect(), ranges: ranges.collect() }
    }

    /// Runs a scan if one is due. Returns false if it was aborted because a node went down or
    /// returned.
    async fn scan_if_due(&self, layout: &Layout, min_pause: Duration) -> bool {
        if self.catalog.registry().unready().is_some() {
            return true;
        }
        let down = self.down_members(layout);
        let conditions = self.conditions(layout, &down);
        let started = self.clock().monotonic();
        let generation = {
            let mut state = self.state.lock();
            state.set_down(&down);
            if !state.is_due(&conditions, min_pause, started) {
                return true;
            }
            // The last result stays visible during the scan, but it no longer describes every
            // object.
            let is_outdated = state.finished.as_ref().is_some_and(|it| it.conditions != conditions);
            state.result.base.is_partial |= is_outdated;
            (state.running, state.evidence) =
                (Some((started, RangeTally::default())), Evidence::None);
            state.generation
        };
        for bucket in self.catalog.registry().buckets() {
            let mut segments = Vec::new();
            for (shard, routing) in ShardId::all_of(&bucket) {
                segments
                    .extend(layout.segments_of_shard(&routing).into_iter().map(|it| (shard, it)));
            }
            segments.retain(|(_, segment)| self.is_scanner(layout, segment.partition, &down));
            for (shard, segment) in segments {
                if !self.scan_segment(&bucket, (shard, &segment), generation).await {
                    return false;
                }
            }
        }
        let ended = self.clock().monotonic();
        let finished = FinishedScan { conditions, ended, duration: ended.since(started) };
        self.finish_scan(finished, generation)
    }

    fn finish_scan(&self, finished: FinishedScan, generation: u64) -> bool {
        let mut state = self.state.lock();
        let running = state.running.take().filter(|_| state.generation == generation);
        let Some((_, tally)) = running else { return false };
        let total = tally.total();
        if total.lost() > state.result.total().lost() {
            log::error!(
                objects = total.lost(),
                "found objects whose data is lost; run 'quorate object list --lost'"
            );
        }
        (state.result, state.finished) = (tally, Some(finished));
        export(&total);
        true
    }

    /// Adds one segment of a shard to the running scan. Returns false if the scan was aborted.
    async fn scan_segment(
        &self,
        bucket: &BucketRecord,
        (shard, segment): (ShardId, &ShardSegment),
        generation: u64,
    ) -> bool {
        let mut cursor = Some(ShardCursor::default());
        let (mut unreadable, mut is_counted) = (0, true);
        while let Some(position) = cursor.take() {
            let page_started = self.clock().monotonic();
            let page = self.catalog.inspect_segment(bucket, segment, &position).await;
            let layout = self.catalog.coordinator().layout();
            let down = layout.map(|layout| self.down_members(&layout)).unwrap_or_default();
            let scan_started = {
                let mut state = self.state.lock();
                state.set_down(&down);
                let is_current = state.generation == generation;
                let Some((started, tally)) = state.running.as_mut().filter(|_| is_current) else {
                    return false;
                };
                is_counted &= page.is_ok();
                match page {
                    Ok(page) => {
                        let counts = tally.base.add_page(&page);
                        tally.add(shard, segment, counts);
                        unreadable += counts.affected();
                        cursor = page.next;
                    }
                    Err(InspectError::NoReplica) => {
                        tally.add(
                            shard,
                            segment,
                            ShardTally { is_offline: true, ..<_>::default() },
                        );
                        tally.base.is_partial = true;
                    }
                    Err(InspectError::Read(error)) => {
                        log::debug!(bucket = %bucket.name, %error, "shard scan failed");
                        tally.base.is_partial = true;
                    }
                }
                *started
            };
            self.throttle(scan_started, page_started).await;
        }
        // The count of a split shard is known only after the results of all nodes are gathered.
        if is_counted && segment.is_whole_shard() {
            self.lower_acknowledged(shard, unreadable).await;
        }
        true
    }

    /// Throttles a long scan and exports its partial counts. The pause is longer while client
    /// requests are waiting.
    async fn throttle(&self, scan_started: Monotonic, page_started: Monotonic) {
        let now = self.clock().monotonic();
        if now.since(scan_started) > UNTHROTTLED_TIME {
            let tally = self.state.lock().tally().total();
            export(&tally);
            let busy = u64::from(self.catalog.coordinator().replica().pause_millis());
            self.clock().sleep(now.since(page_started) + Duration::from_millis(busy)).await;
        }
    }

    /// Lowers the acknowledged count after lost objects were restored or deleted, so that a later
    /// loss is reported again.
    pub(super) async fn lower_acknowledged(&self, shard: ShardId, unreadable: u64) {
        let registry = self.catalog.registry();
        if registry.losses().is_ok_and(|losses| losses.acknowledged_objects(shard) > unreadable) {
            let lower =
                |losses: &mut LossRecords| losses.set_acknowledged_objects(shard, unreadable);
            if let Err(error) = registry.update_losses(lower).await {
                log::warn!(%error, "failed to update the loss records");
            }
        }
    }
}

fn export(tally: &Tally) {
    let counts =
        [("degraded", tally.degraded), ("unreadable", tally.unreadable()), ("lost", tally.lost())];
    for (state, count) in counts {
        OBJECTS.with_label_values(&[state]).set(i64::try_from(count).unwrap_or(i64::MAX));
    }
}
