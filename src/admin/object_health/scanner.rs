//! The object health worker. It watches the cluster, decides when to count this node's objects,
//! and forwards the loss records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use prometheus::{IntGauge, IntGaugeVec};
use serde::{Deserialize, Serialize};

use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::{Monotonic, NextStep, PerNode, Step, Worker, deadline_in, log, metrics};
use quorate_base::ring::{Layout, LayoutVersion, ScanRange};
use quorate_base::types::NodeId;
use quorate_catalog::{Assignment, KnownDamage};
use quorate_cluster::membership::{Liveness, PeerState, facts};
use quorate_cluster::tables::ReplicationError;
use quorate_registry::{LossRecords, ShardId, bucket_of};
use quorate_store::{Batch, Family};

use super::count::{Count, Searched};
use super::missing::REPORTED_MAX;
use super::monitor::{Evidence, ObjectMonitor, SCAN_WAIT};
use super::range_tally::RangeTally;
use super::search_duty::{DUTY_FACT, SearchDuties};
use super::sloppy::{PAGE_PAUSE, SloppyWrites};
use super::tally::Tally;
use super::verification::{Verification, VerificationCursor};

static OBJECTS: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_objects_at_risk",
        "Number of object versions without full redundancy in the index shards that this node \
         scans. The state label is degraded, unreadable or lost. Sum over all nodes for the \
         cluster total.",
        &["state"],
    )
});

static LOST_SHARDS: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_lost_shards",
        "Number of index shards that lost all their replicas and whose loss has not been \
         acknowledged.",
    )
});

static SUSPECT_SHARDS: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_possible_loss_shards",
        "Number of index shards that may have lost writes, until that is acknowledged.",
    )
});

/// The gossip key of the [`KnownDamage`] that a node has counted, as JSON.
const DAMAGE_FACT: &str = "damaged_buckets";

/// The key of the [`DurableState`] in [`Family::Local`].
const STATE_KEY: &[u8] = b"health/state";

/// Interval at which the scanner checks whether a scan is due. It is also the shortest pause
/// between unrequested scans.
const TICK: Duration = Duration::from_secs(5);

/// The pause after a count that found problems, as a multiple of the count's duration.
const PAUSE_FACTOR: u32 = 4;

/// The pause after work that found nothing, as a multiple of its duration.
const ROUTINE_PAUSE_FACTOR: u32 = 100;

/// The longest pause between two reads of the fetch queue.
const QUEUE_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Interval at which unchanged loss records are forwarded again, in case the receiver was rebuilt.
const FORWARD_INTERVAL: Duration = Duration::from_secs(60);

/// The cluster state on which the result of a search depends.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Causes {
    /// The layout version that started the last plan, and whether that plan is still running.
    plan: (Option<LayoutVersion>, bool),
    /// For each node: its id, its boot count, and three flags (serving, being rebuilt, failing to
    /// fetch referenced extents).
    nodes: Vec<(NodeId, u32, [bool; 3])>,
    down: BTreeSet<NodeId>,
    /// The members that are down or have a backlog of fetches.
    pub(super) impaired: BTreeSet<NodeId>,
}

/// The cluster state that the scanner watches. Each change starts a count immediately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Conditions {
    pub(super) causes: Arc<Causes>,
    layout: Option<LayoutVersion>,
    /// Whether data may be lost, so that every scan range must be searched.
    pub(super) is_search_owed: bool,
}

/// The state that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DurableState {
    pub(super) duties: SearchDuties,
    verification: VerificationCursor,
}

impl Format for DurableState {
    const NAME: &'static str = "object health state";
    const NUMBER: u16 = 1;
}

fn is_set(peer: &PeerState, fact: &str) -> bool {
    peer.facts.get(fact).is_some_and(|value| !value.is_empty())
}

/// The reason to count although the conditions are unchanged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Prompt {
    Tick,
    Request,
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

    /// Returns the tally of the running count, unless that count was aborted.
    pub(super) fn running_tally(
        &mut self,
        down: &BTreeSet<NodeId>,
        generation: u64,
    ) -> Option<&mut RangeTally> {
        self.set_down(down);
        self.running.as_mut().filter(|_| self.generation == generation).map(|(_, tally)| tally)
    }

    /// Shows `found` until the running count ends.
    pub(super) fn raise_result(&mut self, found: &RangeTally) {
        self.result.raise_to(found);
    }

    /// Returns whether the last count found no problem, and nothing has cast doubt on it.
    fn is_stable(&self, conditions: &Conditions) -> bool {
        self.finished.as_ref().is_some_and(|it| it.conditions == *conditions)
            && conditions.causes.impaired.is_empty()
            && self.result.is_clean()
            && self.evidence == Evidence::None
    }

    /// Returns whether a count should start. `suspects` is the number of objects and scan ranges
    /// that are reported to lack data.
    fn is_due(
        &self,
        conditions: &Conditions,
        prompt: Prompt,
        suspects: usize,
        now: Monotonic,
    ) -> bool {
        let Some(last) = self.finished.as_ref().filter(|it| it.conditions == *conditions) else {
            return true;
        };
        let pause = match (prompt, self.is_stable(conditions) && suspects == 0) {
            (Prompt::Tick, true) => return false,
            (Prompt::Request, true) => last.duration.saturating_mul(ROUTINE_PAUSE_FACTOR),
            (Prompt::Tick, false) => TICK.max(last.duration.saturating_mul(PAUSE_FACTOR)),
            (Prompt::Request, false) => last.duration.saturating_mul(PAUSE_FACTOR),
        };
        now.since(last.ended) >= pause
    }
}

/// The state of the worker.
pub(super) struct Scanner {
    pub(super) monitor: Arc<ObjectMonitor>,
    pub(super) conditions: Conditions,
    pub(super) durable: DurableState,
    /// The value of `durable` on disk.
    stored: DurableState,
    /// The scan ranges that need no further search under the current [`Causes`].
    pub(super) searched: BTreeMap<ScanRange, Searched>,
    /// The scan ranges that every count searches until their data is complete.
    pub(super) suspects: BTreeSet<ScanRange>,
    verification: Verification,
    sloppy: SloppyWrites,
    /// The earliest time at which the fetch queue is read again.
    next_tick: Monotonic,
    /// The node's activity before the last read of the fetch queue, if no data was missing.
    complete_at: Option<u64>,
    /// The gossip facts that were last published.
    published: BTreeMap<&'static str, String>,
    peer_damage: KnownDamage,
    /// The number of lost objects in the last complete count.
    lost: u64,
    /// The loss records that were last forwarded, with their receiver and the time of sending.
    forwarded: Option<(LossRecords, NodeId, Monotonic)>,
}

impl Scanner {
    async fn step(&mut self) -> NextStep {
        let next = NextStep::called(&self.monitor.wake).within(TICK);
        let request = self.monitor.state.lock().requests;
        let Ok(assignment) = self.monitor.catalog.assignment() else { return next };
        let is_tick = self.is_tick_due();
        self.observe(&assignment).await;
        let prompt =
            if request > *self.monitor.served.borrow() { Prompt::Request } else { Prompt::Tick };
        let is_ready = self.monitor.catalog.registry().unready().is_none();
        if is_ready && Box::pin(self.count_if_due(&assignment, prompt)).await.is_none() {
            return NextStep::now();
        }
        self.share_damage();
        self.monitor.served.send_replace(request);
        if is_ready && is_tick {
            Box::pin(self.verify(&assignment)).await;
        }
        let has_more = is_ready && Box::pin(self.sloppy.step(&self.monitor.catalog)).await;
        let stored = self.store_state().await;
        let forwarded = self.forward_losses(assignment.layout()).await;
        let next = if has_more {
            next.within(PAGE_PAUSE)
        } else if is_ready && matches!(forwarded, Ok(true)) && self.is_settled() {
            let due = self.durable.verification.until_due(self.monitor.clock().wall());
            next.unless_idle_for(due.max(self.monitor.idleness().until_window()))
        } else {
            next
        };
        next.with_error_of(&forwarded.and(stored))
    }

    /// Returns whether every check has passed since the node's last activity.
    fn is_settled(&self) -> bool {
        let monitor = &self.monitor;
        let is_stable = monitor.state.lock().is_stable(&self.conditions);
        is_stable
            && [self.complete_at, self.sloppy.clean_at] == [Some(monitor.activity().count()); 2]
            && self.suspects.is_empty()
            && monitor.missing.lock().objects(monitor.clock().monotonic()).is_empty()
    }

    pub(super) fn is_tick_due(&self) -> bool {
        self.monitor.clock().monotonic() >= self.next_tick
    }

    fn publish(&mut self, fact: &'static str, value: &str) {
        let published = self.published.entry(fact).or_default();
        if published != value {
            value.clone_into(published);
            self.monitor.gossip.publish(fact, value.to_owned());
        }
    }

    /// Publishes the unreadable versions that this node has counted, and adds those of its peers.
    pub(super) fn share_damage(&mut self) {
        let (monitor, mut damage) = (Arc::clone(&self.monitor), KnownDamage::default());
        let total = monitor.state.lock().tally().total();
        total.shards.iter().for_each(|(shard, it)| damage.record(shard.bucket, it.affected()));
        let own = serde_json::to_string(&damage).ok().filter(|_| damage != KnownDamage::default());
        self.publish(DAMAGE_FACT, &own.unwrap_or_default());
        damage.merge(self.peer_damage.clone());
        monitor.catalog.set_known_damage(damage);
    }

    /// Sums the damage of the live peers. Other nodes have taken over the shards of the others.
    fn observe_damage(&mut self, peers: &[PeerState]) {
        let local = self.monitor.local_node();
        let live = peers.iter().filter(|it| it.node != local && it.liveness == Liveness::Up);
        self.peer_damage = KnownDamage::default();
        for fact in live.filter_map(|peer| peer.facts.get(DAMAGE_FACT)) {
            self.peer_damage.merge(serde_json::from_slice(fact.as_bytes()).unwrap_or_default());
        }
    }

    /// Reports the data that this node lacks, and updates the conditions.
    pub(super) async fn observe(&mut self, assignment: &Assignment) {
        let (monitor, layout) = (Arc::clone(&self.monitor), assignment.layout());
        if self.is_tick_due() {
            Box::pin(self.report_queue(assignment)).await;
        } else if !self.has_recovered(layout) {
            self.publish(facts::HAS_ALL_EXTENTS, "");
            self.complete_at = None;
        }
        let has_unfetchable = monitor.catalog.blobs().unfetchable_extents() > 0;
        self.publish(facts::UNFETCHABLE, if has_unfetchable { "yes" } else { "" });
        let (mut peers, rebalance) = (monitor.gossip.peers(), layout.rebalance());
        self.observe_damage(&peers);
        // A returned member stores fragments in its reserved slots even while it is out.
        let stores = |node| {
            !rebalance.is_out(node)
                || (!assignment.down().contains(&node) && layout.has_reserved_slot(node))
        };
        peers.retain(|peer| layout.member(peer.node).is_some() && stores(peer.node));
        self.durable.duties.observe(monitor.local_node(), layout, &peers);
        if let Err(error) = self.store_state().await {
            log::debug!(%error, "failed to store the state of object health");
        }
        let down = assignment.down().clone();
        // The data that a plan moves is still on its former replicas.
        let is_only_moving = rebalance.goal.is_some() && down.is_empty();
        let behind =
            peers.iter().filter(|peer| is_set(peer, facts::FETCH_BACKLOG) && !is_only_moving);
        let flags = [facts::ZONE, facts::REBUILDING, facts::UNFETCHABLE];
        let causes = Arc::new(Causes {
            plan: (rebalance.history.last().map(|commit| commit.version), rebalance.goal.is_some()),
            nodes: peers
                .iter()
                .map(|it| (it.node, it.boot, flags.map(|fact| is_set(it, fact))))
                .collect(),
            impaired: behind.map(|peer| peer.node).chain(down.iter().copied()).collect(),
            down,
        });
        if causes != self.conditions.causes {
            self.searched.clear();
            self.sloppy.expedite();
        }
        let is_search_owed = self.durable.duties.is_search_owed()
            || peers.iter().any(|peer| is_set(peer, facts::UNFETCHABLE));
        self.conditions = Conditions { causes, layout: Some(layout.version()), is_search_owed };
    }

    /// Returns false while a disk of a server may lack rows, and with them their extents.
    fn has_recovered(&self, layout: &Layout) -> bool {
        let repair = self.monitor.catalog.registry().repair();
        !layout.is_of_servers() || repair.is_some_and(|repair| repair.has_recovered())
    }

    async fn report_queue(&mut self, assignment: &Assignment) {
        let monitor = Arc::clone(&self.monitor);
        let (started, activity) = (monitor.clock().monotonic(), monitor.activity().count());
        let had_recovered = self.has_recovered(assignment.layout());
        let queued = monitor.catalog.blobs().prober().queued_objects(REPORTED_MAX).await;
        let (mut objects, is_complete) = queued.unwrap_or_else(|error| {
            log::debug!(%error, "failed to read the fetch queue");
            (BTreeSet::new(), false)
        });
        // An empty queue is slow to read until its deleted entries are compacted.
        let factor = if objects.is_empty() { ROUTINE_PAUSE_FACTOR } else { 1 };
        let pause = monitor.clock().monotonic().since(started).saturating_mul(factor);
        self.next_tick = deadline_in(monitor.clock(), pause.clamp(TICK, QUEUE_PAUSE_MAX));
        self.publish(facts::FETCH_BACKLOG, if is_complete { "" } else { "yes" });
        // The disk may have hung during the read.
        let has_rows = had_recovered && self.has_recovered(assignment.layout());
        let is_complete = is_complete && has_rows;
        let has_all = is_complete && objects.is_empty() && assignment.layout().is_of_servers();
        let blobs = monitor.catalog.blobs();
        let is_damaged = blobs.corrupt_extents() > 0 || blobs.unfetchable_extents() > 0;
        let cause = if is_damaged { facts::AFTER_DAMAGE } else { "yes" };
        self.publish(facts::FETCHING, if objects.is_empty() { "" } else { cause });
        self.publish(facts::HAS_ALL_EXTENTS, if has_all { "yes" } else { "" });
        objects.extend(self.sloppy.unreadable());
        objects.extend(monitor.catalog.corrupt_objects().take(REPORTED_MAX));
        self.complete_at = (is_complete && objects.is_empty()).then_some(activity);
        monitor.report_missing(assignment, objects).await;
    }

    /// Publishes this node's search duty, and stores the durable state if it has changed.
    async fn store_state(&mut self) -> Result<(), ReplicationError> {
        let duty = serde_json::to_string(&self.durable.duties.own).unwrap_or_default();
        self.publish(DUTY_FACT, &duty);
        if self.durable != self.stored {
            let encoded = encode_format(&self.durable)
                .map_err(|error| ReplicationError::Damaged(error.to_string()))?;
            let mut batch = Batch::new();
            batch.put(Family::Local, STATE_KEY, encoded);
            self.monitor.catalog.coordinator().replica().rows().commit(batch).await?;
            self.stored.clone_from(&self.durable);
        }
        Ok(())
    }

    /// Advances the verification, unless the disks rest or known problems would only be found again.
    async fn verify(&mut self, assignment: &Assignment) {
        if self.monitor.idleness().do_disks_rest() || !self.monitor.state.lock().result.is_clean() {
            return;
        }
        let cursor = &mut self.durable.verification;
        match self.verification.step(&self.monitor.catalog, assignment, cursor).await {
            Ok(suspects) => self.suspects.extend(suspects),
            Err(error) => log::debug!(%error, "failed to list the shards to verify"),
        }
    }

    /// Replaces each suspect scan range with the scan ranges that now contain its keys on this
    /// node.
    fn update_suspects(&mut self, assignment: &Assignment) {
        let registry = self.monitor.catalog.registry();
        for old in std::mem::take(&mut self.suspects) {
            let exists = bucket_of(&old.routing).is_some_and(|id| !registry.is_deleted(id));
            let is_part = |it: &ScanRange| {
                exists
                    && it.start >= old.start
                    && old.end.as_ref().is_none_or(|end| it.start < *end)
            };
            self.suspects
                .extend(assignment.led_scan_ranges(&old.routing).into_iter().filter(is_part));
        }
    }

    /// Runs a count if one is due. Returns `None` if it was aborted because a node went down or
    /// returned.
    async fn count_if_due(&mut self, assignment: &Arc<Assignment>, prompt: Prompt) -> Option<()> {
        self.update_suspects(assignment);
        let (monitor, conditions) = (Arc::clone(&self.monitor), self.conditions.clone());
        let started = monitor.clock().monotonic();
        let reported = monitor.missing.lock().objects(started);
        let (generation, evidence) = {
            let mut state = monitor.state.lock();
            state.set_down(assignment.down());
            if !state.is_due(&conditions, prompt, reported.len() + self.suspects.len(), started) {
                return Some(());
            }
            // The last result stays visible during the count, but it no longer describes every object.
            let is_outdated = state.finished.as_ref().is_some_and(|it| it.conditions != conditions);
            state.result.base.is_partial |= is_outdated;
            state.running = Some((started, RangeTally::default()));
            (state.generation, std::mem::replace(&mut state.evidence, Evidence::None))
        };
        let mut count = Count {
            missing: Box::pin(monitor.examine_missing(assignment, reported)).await,
            assignment: Arc::clone(assignment),
            started,
            generation,
            evidence,
            is_requested: prompt == Prompt::Request,
            is_unresolved: false,
        };
        Box::pin(self.count_all(&mut count)).await?;
        let mut state = monitor.state.lock();
        let (_, tally) = state.running.take().filter(|_| state.generation == generation)?;
        let is_rebuilding =
            conditions.causes.nodes.iter().any(|(_, _, [_, rebuilds, _])| *rebuilds);
        if conditions.is_search_owed
            && conditions == self.conditions
            && !count.is_unresolved
            && !is_rebuilding
        {
            self.durable.duties.own.owes_search = false;
        }
        let (total, ended) = (tally.total(), monitor.clock().monotonic());
        if total.lost() > std::mem::replace(&mut self.lost, total.lost()) {
            log::error!(
                objects = total.lost(),
                "found objects whose data is lost; run 'quorate object list --lost'"
            );
        }
        state.result = tally;
        state.finished = Some(FinishedScan { conditions, ended, duration: ended.since(started) });
        export(&total);
        Some(())
    }

    /// Forwards the loss records to the next member that is up, so that they eventually reach every
    /// member. Returns false if the receiver may still need them.
    async fn forward_losses(&mut self, layout: &Layout) -> Result<bool, ReplicationError> {
        let monitor = &self.monitor;
        let registry = monitor.catalog.registry();
        let losses = registry.losses()?;
        let pending = losses.unacknowledged().filter(|(it, _)| !registry.is_deleted(it.bucket));
        LOST_SHARDS.set(i64::try_from(pending.count()).unwrap_or(i64::MAX));
        let suspects = losses.suspected().filter(|(it, _)| !registry.is_deleted(it.bucket)).count();
        SUSPECT_SHARDS.set(i64::try_from(suspects).unwrap_or(i64::MAX));
        if losses.is_empty() {
            return Ok(true);
        }
        let peers = monitor.live_peers(layout);
        let following = peers.iter().filter(|peer| **peer > monitor.local_node()).min();
        let Some(&receiver) = following.or(peers.iter().min()) else { return Ok(true) };
        let now = monitor.clock().monotonic();
        let is_current = self.forwarded.as_ref().is_some_and(|(sent, to, at)| {
            *sent == losses && *to == receiver && now.since(*at) < FORWARD_INTERVAL
        });
        let is_sent = !is_current && monitor.send_losses(receiver, losses.clone()).await;
        if is_sent {
            self.forwarded = Some((losses, receiver, now));
        }
        Ok(is_sent)
    }
}

impl ObjectMonitor {
    /// Returns the worker that scans this node's index shards.
    #[must_use]
    pub fn worker(self: &Arc<Self>) -> Worker {
        let step: Step<Scanner> = |scanner| scanner.step().map(Some).boxed();
        let stored = self.catalog.coordinator().replica().rows().get(Family::Local, STATE_KEY);
        let stored: DurableState =
            stored.ok().flatten().and_then(|it| decode_format(&it).ok()).unwrap_or_default();
        let (conditions, searched, suspects, verification, published) = <_>::default();
        let scanner = Scanner {
            monitor: Arc::clone(self),
            conditions,
            durable: stored.clone(),
            stored,
            searched,
            suspects,
            verification,
            sloppy: SloppyWrites::default(),
            next_tick: self.clock().monotonic(),
            complete_at: None,
            published,
            peer_damage: KnownDamage::default(),
            lost: 0,
            forwarded: None,
        };
        Worker::new("object health", NextStep::called(&self.wake).within(TICK), scanner, step)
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

pub(super) fn export(tally: &Tally) {
    let counts =
        [("degraded", tally.degraded), ("unreadable", tally.unreadable()), ("lost", tally.lost())];
    for (state, count) in counts {
        OBJECTS.with_label_values(&[state]).set(i64::try_from(count).unwrap_or(i64::MAX));
    }
}
