//! The write of one extent: it selects the replicas, streams chunks or fragments to them in
//! parallel, and waits until enough replicas have sealed (durably committed) the extent. The stream
//! to one node is called a lane.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::select_all;
use tokio::sync::mpsc;

use quorate_base::codec::{Crc32c, encode_format};
use quorate_base::consensus::majority;
use quorate_base::env::{PerNode, metrics};
use quorate_base::types::{Code, ExtentId, FailureCause, NodeId, SortSmall, SortedMap, invariant};
use quorate_cluster::tables::{Level, ReplicaPlan, ReplicationError};

use super::context::BlobContext;
use super::erasure::{StripeEncoder, Stripes, fragment_write_quorum, zone_safe_fragment_count};
use super::error::BlobError;
use super::extent::{BlobWriteParams, ExtentRecord, ExtentRef};
use super::lane::{LANE_CHUNKS, Lane, LaneError, Piece, quorum_error};
use super::patience::{patiently, wait_once};
use super::placement::{Placement, doubtful_nodes, is_in_one_domain};
use super::reserve_lane::ReserveLane;
use super::stragglers::CHUNK_TIME_MAX;
use super::wire::STALL_MAX;

/// The delay that a spare lane may cause, in measured write timeouts, and its upper limit.
const GRACE_TIMEOUTS: u32 = 5;
const GRACE_MAX: Duration = Duration::from_secs(3);

/// The factor by which that delay grows if the extent must be rewritten without the lane.
const REWRITE_GRACE_FACTOR: u32 = 4;

/// The interval at which a blocked write checks whether the other lanes have run out of data.
const LANE_POLL_INTERVAL: Duration = Duration::from_millis(10);

static LEFT_BEHIND: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_slow_replica_writes_total",
        "Number of times that the write of an extent continued without a slow replica.",
    )
});

/// The numbers of lanes that a write depends on.
#[derive(Clone, Copy)]
struct LaneCounts {
    /// The number below which the write fails. For an erasure-coded extent, it is the number of
    /// fragments from which the extent can be read back.
    needed: usize,
    /// The write quorum of the consistency level.
    quorum: usize,
    /// The number below which the extent is rewritten as a new replicated extent before the client
    /// gets a response. It is at least `quorum`.
    wanted: usize,
    /// The number of fastest lanes that set the pace.
    pacing: usize,
}

/// The write of one extent to its replicas.
pub(super) struct ExtentWrite {
    pub(super) context: Arc<BlobContext>,
    pub(super) id: ExtentId,
    plan: ReplicaPlan,
    counts: LaneCounts,
    /// The stripe encoder, or `None` if the extent is replicated.
    encoder: Option<StripeEncoder>,
    pub(super) length: u64,
    chunks: u32,
    lanes: Vec<Lane>,
    reserve: Option<Box<ReserveLane>>,
    errors: Vec<(NodeId, FailureCause)>,
    /// All pieces sent so far, for replay to a fallback node. The field is `None` once the pieces
    /// exceed the capacity of a lane.
    replay: Option<Vec<Piece>>,
    /// Live fallback nodes that can take over a lane, in order of preference.
    fallbacks: VecDeque<NodeId>,
    needs_two_domains: bool,
}

impl ExtentWrite {
    /// Opens a lane to each replica of a new extent. If too few nodes are available for `code`, the
    /// extent is replicated instead.
    pub(super) fn open(
        context: &Arc<BlobContext>,
        params: &BlobWriteParams,
        code: Option<Code>,
    ) -> Result<Self, BlobError> {
        let coded = code.filter(|code| context.fits_target(*code)).map(|code| {
            let placement = Placement::new(context, params, Some(code))?;
            let zone_load =
                context.coordinator.request_layout()?.zone_load(placement.plan.partition, code);
            let wanted = zone_safe_fragment_count(code, params, zone_load)
                .max(placement.protective_fragments(context, params, code));
            let is_enough = placement.plan.owners.len() == code.fragments()
                && placement.usable(context, params) >= wanted;
            let quorum = fragment_write_quorum(code, params.level);
            let pacing = code.fragments() - usize::from(params.level != Level::All);
            let counts = LaneCounts { needed: code.data(), quorum, wanted, pacing };
            Ok::<_, BlobError>(is_enough.then_some((
                placement,
                counts,
                Some(StripeEncoder::new(code)),
            )))
        });
        let (Placement { id, plan }, counts, encoder) = match coded.transpose()?.flatten() {
            Some(coded) => coded,
            None => {
                let placement = Placement::new(context, params, None)?;
                let quorum = placement.plan.writes();
                let pacing = quorum.max(majority(placement.plan.owners.len()));
                let placement = placement.protected(context, params)?;
                let wanted = placement.plan.writes();
                // One replica is enough as the source of a rewrite.
                let needed = if params.awaits_protection() { 1 } else { quorum };
                (placement, LaneCounts { needed, quorum, wanted, pacing }, None)
            }
        };
        invariant!(counts.needed <= counts.quorum, "an extent needs more lanes than its quorum");
        let replay = plan.level.is_sloppy().then(Vec::new);
        let is_protected = replay.is_some() && params.awaits_protection();
        let doubtful =
            if is_protected { doubtful_nodes(context, params, &plan) } else { Vec::new() };
        let mut fallbacks = context.live_nodes(&plan.fallbacks);
        fallbacks.sort_small_by_key(|it| doubtful.contains(it));
        let mut write = Self {
            context: Arc::clone(context),
            id,
            plan,
            counts,
            encoder,
            length: 0,
            chunks: 0,
            lanes: Vec::new(),
            reserve: None,
            errors: Vec::new(),
            replay,
            fallbacks: fallbacks.into(),
            needs_two_domains: params.needs_two_domains(),
        };
        write.open_lanes(&doubtful);
        Ok(write)
    }

    /// Makes the write wait for the slow lanes that it wants, because rewrites have not avoided them.
    pub(super) fn wait_for_slow_lanes(&mut self) {
        self.counts.pacing = self.counts.pacing.max(self.counts.wanted);
    }

    /// Returns the reference to this extent that an object record stores.
    pub(super) fn extent(&self) -> ExtentRef {
        let code = self.encoder.as_ref().map(|encoder| encoder.code);
        ExtentRef { id: self.id, length: self.length, code }
    }

    fn lane_to(&self, position: usize, replica: NodeId) -> Lane {
        let fragment = self.encoder.as_ref().and_then(|_| u8::try_from(position + 1).ok());
        Lane::open(&self.context, self.id, replica, None, fragment.unwrap_or(0))
    }

    fn open_lanes(&mut self, doubtful: &[NodeId]) {
        let replicas = self.plan.owners.clone();
        let alive =
            replicas.iter().filter(|&&replica| self.context.coordinator.is_live(replica)).count();
        for (position, replica) in replicas.into_iter().enumerate() {
            let has_better = doubtful.contains(&replica)
                && self.fallbacks.front().is_some_and(|it| !doubtful.contains(it));
            if self.context.coordinator.is_live(replica) && !has_better {
                self.lanes.push(self.lane_to(position, replica));
            } else if let Some(lane) = self.substitute(replica) {
                self.lanes.push(lane);
            } else if alive >= self.counts.quorum {
                self.errors.push((replica, FailureCause::Down));
            } else {
                self.lanes.push(self.lane_to(position, replica));
            }
        }
    }

    /// Opens a lane to a fallback node for `replica`, and replays all pieces sent so far.
    fn substitute(&mut self, replica: NodeId) -> Option<Lane> {
        let replay = self.replay.as_ref()?;
        let node = self.fallbacks.pop_front()?;
        let lane = Lane::open(&self.context, self.id, node, Some(replica), 0);
        for piece in replay {
            // The queue has capacity, because the replay buffer is never larger than a lane.
            lane.queue.try_send(piece.clone()).ok()?;
        }
        Some(lane)
    }

    pub(super) async fn send_chunk(&mut self, chunk: Bytes) -> Result<(), BlobError> {
        let crc = Crc32c::of(&chunk);
        let number = self.chunks;
        self.chunks += 1;
        self.length += chunk.len() as u64;
        if let Some(encoder) = &mut self.encoder {
            let piece = encoder.push_chunk(crc, chunk);
            let is_full = encoder.is_full();
            self.send_fragments(vec![piece]).await?;
            return if is_full { self.end_stripe().await } else { Ok(()) };
        }
        let piece = Piece::Chunk { number, crc, payload: chunk };
        self.send_all(&|_| Some(piece.clone())).await?;
        match &mut self.replay {
            // One queue slot is left for the piece on which a lane fails.
            Some(replay) if replay.len() + 1 < LANE_CHUNKS => replay.push(piece),
            replay => *replay = None,
        }
        Ok(())
    }

    async fn end_stripe(&mut self) -> Result<(), BlobError> {
        let Some(encoder) = &mut self.encoder else { return Ok(()) };
        let parity = encoder.end_stripe()?;
        self.send_fragments(parity).await
    }

    /// Sends each piece to the node that stores its fragment.
    async fn send_fragments(&mut self, pieces: Vec<(u8, Piece)>) -> Result<(), BlobError> {
        let piece_for = move |lane: &Lane| {
            let piece = pieces.iter().find(|(fragment, _)| *fragment == lane.fragment);
            piece.map(|(_, piece)| piece.clone())
        };
        self.send_all(&piece_for).await
    }

    pub(super) async fn send_seal(&mut self, params: &BlobWriteParams) -> Result<(), BlobError> {
        self.end_stripe().await?;
        let coded = self.encoder.as_ref().map(StripeEncoder::parameters);
        let record = self.context.record(self.length, self.id.as_bytes(), params);
        let record = ExtentRecord { coded, ..record };
        let mut seals = SortedMap::new();
        let mut add = |hinted_for, fragment, chunks| {
            let record = ExtentRecord { hinted_for, fragment, ..record.clone() };
            let record = encode_format(&record);
            let record = record.map_err(|error| ReplicationError::Damaged(error.to_string()))?;
            let seal = Piece::Seal { chunks, record: record.into() };
            seals.insert((hinted_for, fragment), seal);
            Ok::<_, BlobError>(())
        };
        if let Some(encoder) = &self.encoder {
            let stripes = Stripes::new(encoder.code, self.length);
            stripes.fragments().try_for_each(|it| add(None, it, stripes.chunks(it)))?;
        } else {
            let hint_targets = self.plan.owners.iter().copied().map(Some).chain([None]);
            hint_targets.into_iter().try_for_each(|hinted_for| add(hinted_for, 0, self.chunks))?;
        }
        let seal = move |lane: &Lane| seals.get(&(lane.hinted_for, lane.fragment)).cloned();
        self.send_all(&seal).await
    }

    /// Queues each lane's piece, if it has one. A failed or stalled lane is replaced by a fallback
    /// node if possible. Otherwise it is abandoned, provided that enough lanes remain.
    async fn send_all(
        &mut self,
        piece: &(dyn Fn(&Lane) -> Option<Piece> + Sync),
    ) -> Result<(), BlobError> {
        let mut healthy = Vec::with_capacity(self.lanes.len());
        let mut waiting: VecDeque<Lane> = std::mem::take(&mut self.lanes).into();
        let mut patience = STALL_MAX;
        while let Some(mut lane) = waiting.pop_front() {
            let Some(piece) = piece(&lane) else {
                healthy.push(lane);
                continue;
            };
            let queued = match lane.try_send(piece) {
                Ok(()) => true,
                Err(mpsc::error::TrySendError::Closed(_)) => false,
                Err(mpsc::error::TrySendError::Full(piece)) => {
                    let others: Vec<&Lane> = healthy.iter().chain(&waiting).collect();
                    self.wait_for(&mut lane, piece, &mut patience, &others).await
                }
            };
            if queued {
                healthy.push(lane);
                continue;
            }
            self.record_failure(lane.node, lane.failure().into());
            if let Some(substitute) = self.substitute(lane.replica()) {
                waiting.push_back(substitute);
            } else if self.encoder.is_none() && healthy.len() + waiting.len() >= self.counts.needed
            {
                self.reserve.get_or_insert_with(|| Box::new(ReserveLane::new(lane)));
            }
        }
        self.reserve =
            self.reserve.take().and_then(|it| it.retain(&self.context, piece)).map(Box::new);
        if healthy.len() < self.counts.needed {
            healthy.extend(self.resume_reserve().await);
        }
        self.lanes = healthy;
        self.require_enough(self.lanes.len())
    }

    async fn resume_reserve(&mut self) -> Option<Lane> {
        let reserve = self.reserve.take()?;
        let lane = Box::pin(reserve.resume(&self.context)).await?;
        self.errors.retain(|(node, _)| *node != lane.node);
        Some(lane)
    }

    fn record_failure(&mut self, node: NodeId, cause: FailureCause) {
        if self.encoder.is_some() || self.counts.wanted > self.counts.needed {
            // The extent may be rewritten before the failure detector has noticed anything.
            self.context.stragglers.avoid(node, self.context.clock().monotonic());
        }
        self.errors.push((node, cause));
    }

    /// Fails the write if `remaining` lanes are too few. Replicas need more space than fragments, so
    /// a rewrite does not help if disks are full.
    fn require_enough(&mut self, remaining: usize) -> Result<(), BlobError> {
        let is_full = self.errors.iter().any(|it| matches!(it.1, FailureCause::DiskFull(_)));
        let needed = if is_full { self.counts.quorum } else { self.counts.needed };
        if remaining >= needed {
            return Ok(());
        }
        Err(quorum_error(&self.context, &self.plan, needed, std::mem::take(&mut self.errors)))
    }

    /// Returns the delay that a lane may cause before the write continues with `others` lanes.
    fn grace(&self, others: usize) -> Duration {
        let factor = if others < self.counts.wanted { REWRITE_GRACE_FACTOR } else { 1 };
        let timeout = self.context.coordinator.transfer_timeout(&self.plan.owners);
        GRACE_MAX.min(timeout * GRACE_TIMEOUTS * factor)
    }

    fn leave_behind(&self, node: NodeId) {
        LEFT_BEHIND.inc();
        self.context.stragglers.record_slow(node, self.context.clock().monotonic());
        self.context.coordinator.record_slow_transfer(node);
    }

    /// Waits for capacity in a lane's queue, and returns whether the piece was queued. The wait
    /// counts against the lane only while enough of the `others` have run out of data.
    ///
    /// All lanes of one piece share `patience`, so that several hung nodes cause only one stall.
    async fn wait_for(
        &self,
        lane: &mut Lane,
        piece: Piece,
        patience: &mut Duration,
        others: &[&Lane],
    ) -> bool {
        let BlobContext { coordinator, stragglers, .. } = &*self.context;
        let (clock, node) = (&*coordinator.context().clock, lane.node);
        let count = |test: fn(&Lane) -> bool| {
            others.iter().filter(|other| !other.queue.is_closed() && test(other)).count()
        };
        let is_known = stragglers.is_slow(node, clock.monotonic());
        let grace = if is_known { CHUNK_TIME_MAX } else { self.grace(others.len()) };
        let mut sending = std::pin::pin!(lane.queue.send(piece));
        while count(|_| true) < self.counts.needed || !coordinator.transport().is_silent(node) {
            let (start, taken) = (clock.monotonic(), stragglers.chunks_taken(node));
            let pause = LANE_POLL_INTERVAL.min(*patience);
            let (sent, waited) = wait_once(clock, pause, &mut sending).await;
            let taken = stragglers.chunks_taken(node).wrapping_sub(taken);
            // A node that takes the chunks of other writes is busy. Failing or rewriting this extent
            // would only add to its load.
            let is_worth_waiting = taken > 0 && others.len() < self.counts.wanted;
            *patience = if is_worth_waiting { STALL_MAX } else { patience.saturating_sub(waited) };
            let is_too_slow = count(|other| other.queued() == 0) >= self.counts.pacing
                && lane.delay.add((start, start + waited), taken) > grace;
            match sent {
                Some(sent) => return sent.is_ok(),
                None if is_too_slow => {
                    self.leave_behind(node);
                    return false;
                }
                None if patience.is_zero() => return false,
                None => {}
            }
        }
        false
    }

    fn current_replicas(&self) -> Result<Vec<NodeId>, BlobError> {
        let n = usize::from(self.plan.n);
        Ok(self.context.plan_at(self.id.as_bytes(), n, self.plan.level)?.owners)
    }

    fn is_protected_by(&self, sealed: &[NodeId]) -> bool {
        sealed.len() >= self.counts.wanted
            && !(self.needs_two_domains && is_in_one_domain(&self.context, &self.plan, sealed))
    }

    /// Waits until enough nodes have sealed the extent. The remaining lanes continue in the
    /// background.
    pub(super) async fn wait_for_seals(mut self) -> Result<WrittenExtent, BlobError> {
        let mut lanes = std::mem::take(&mut self.lanes);
        let clock = Arc::clone(&self.context.coordinator.context().clock);
        let (mut sealed, mut patience) = (Vec::new(), None);
        while !self.is_protected_by(&sealed) {
            if sealed.len() + lanes.len() < self.counts.needed {
                lanes.extend(self.resume_reserve().await);
            }
            let next = match patience {
                Some(patience) => {
                    patiently(&*clock, patience, next_outcome(&mut lanes)).await.flatten()
                }
                None => next_outcome(&mut lanes).await,
            };
            let Some((replica, outcome)) = next else { break };
            match outcome {
                // A node that has left the partition may have finished its handoff without this
                // extent.
                Ok(_) if !self.current_replicas()?.contains(&replica) => {
                    let reason = "the node is no longer a replica of this extent".to_owned();
                    self.errors.push((replica, FailureCause::Failed(reason)));
                }
                Ok(node) => sealed.push(node),
                Err((node, cause)) => self.record_failure(node, cause),
            }
            if (self.counts.needed..self.counts.wanted).contains(&sealed.len()) {
                let is_last = sealed.len() >= self.counts.pacing;
                patience = Some(if is_last { self.grace(sealed.len()) } else { STALL_MAX });
            }
        }
        self.require_enough(sealed.len())?;
        let is_complete = self.is_protected_by(&sealed);
        if !is_complete {
            lanes.iter().for_each(|lane| self.leave_behind(lane.node));
        }
        let shortfall = (!is_complete).then(|| {
            let late = lanes
                .iter()
                .map(|it| (it.node, FailureCause::Failed("the transfer was too slow".into())));
            let errors = self.errors.drain(..).chain(late).collect();
            quorum_error(&self.context, &self.plan, self.counts.wanted, errors)
        });
        let written = WrittenExtent { extent: self.extent(), shortfall };
        self.finish_in_background(lanes);
        Ok(written)
    }

    /// Lets the remaining lanes finish in the background. A lane is cancelled if this node already
    /// holds too many late chunks.
    fn finish_in_background(&self, mut lanes: Vec<Lane>) {
        lanes.retain_mut(|lane| {
            lane.late_permits = self.context.stragglers.admit_late(lane.node, lane.queued());
            lane.late_permits.is_some()
        });
        if !lanes.is_empty() {
            let rest = async move { while next_outcome(&mut lanes).await.is_some() {} };
            let tasks = &self.context.coordinator.context().tasks;
            tasks.spawn("late extent lanes", rest.boxed()).detach();
        }
    }
}

/// An extent that is durable on enough nodes to be read.
pub(super) struct WrittenExtent {
    pub(super) extent: ExtentRef,
    /// The reason why too few nodes sealed the extent for it to stay in its current form, if they did.
    pub(super) shortfall: Option<BlobError>,
}

/// The result of a lane, with the replica that the lane wrote to or substituted for. The result
/// names the lane's own node, which may be a fallback node.
type LaneOutcome = (NodeId, Result<NodeId, (NodeId, FailureCause)>);

/// Waits until one of `lanes` ends, and removes it. Returns `None` if there are no lanes.
async fn next_outcome(lanes: &mut Vec<Lane>) -> Option<LaneOutcome> {
    if lanes.is_empty() {
        return None;
    }
    let outcomes: Vec<_> = lanes.iter_mut().map(|lane| &mut lane.outcome).collect();
    let (result, index, _) = select_all(outcomes).await;
    let lane = lanes.remove(index);
    let ended = |_| Err(LaneError::Failed("the transfer ended without a result".into()));
    let result = result.unwrap_or_else(ended).map_err(|error| (lane.node, error.into()));
    Some((lane.replica(), result.map(|()| lane.node)))
}
