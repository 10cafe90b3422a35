//! The write of one extent: it selects the replicas, streams chunks or fragments to them in
//! parallel, and waits until enough replicas have sealed (durably committed) the extent. The stream
//! to one node is called a lane.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::mpsc;

use quorate_base::codec::{Crc32c, encode_format};
use quorate_base::env::{Monotonic, deadline_in, timeout_at};
use quorate_base::types::{Code, ExtentId, FailureCause, Medium, NodeId};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{Level, ReplicaPlan, ReplicationError};
use quorate_network::net::SILENCE_POLL_INTERVAL;

use super::context::BlobContext;
use super::erasure::{StripeEncoder, Stripes, fragment_write_quorum, zone_safe_fragment_count};
use super::error::BlobError;
use super::extent::{BlobWriteParams, ExtentRecord, ExtentRef};
use super::lane::{LANE_CHUNKS, Lane, LaneError, Piece, quorum_error};
use super::wire::STALL_MAX;

/// Maximum number of extent ids generated in search of an id whose replicas are all up.
const ID_ATTEMPTS_MAX: usize = 16;

/// How long to wait for the last fragment if the extent needs it to survive the loss of a zone.
const LAST_FRAGMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The write of one extent to its replicas.
pub(super) struct ExtentWrite {
    pub(super) context: Arc<BlobContext>,
    pub(super) id: ExtentId,
    plan: ReplicaPlan,
    /// Number of seals required for the extent to count as written.
    needed: usize,
    /// Number of seals required for an erasure-coded extent to stay erasure-coded. With fewer
    /// seals, it is rewritten as a replicated extent. The value is at least `needed`.
    wanted: usize,
    /// The stripe encoder, or `None` if the extent is replicated.
    encoder: Option<StripeEncoder>,
    pub(super) length: u64,
    chunks: u32,
    lanes: Vec<Lane>,
    errors: Vec<(NodeId, FailureCause)>,
    /// All pieces sent so far, for replay to a fallback node. The field is `None` once the pieces
    /// exceed the capacity of a lane.
    replay: Option<Vec<Piece>>,
    /// Live fallback nodes that can take over a lane, in order of preference.
    fallbacks: VecDeque<NodeId>,
    /// Whether the seal has been sent and no background task is tracking the remaining lanes yet.
    is_sealing: bool,
}

impl Drop for ExtentWrite {
    /// Schedules repair for an extent that is abandoned while sealing. Only some replicas may have
    /// sealed it, and their rows stay live until garbage collection identifies the extent as an
    /// orphan.
    fn drop(&mut self) {
        if self.is_sealing {
            self.context.coordinator.record_missed(self.plan.partition, &self.plan.owners);
        }
    }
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
            // Fragments never go to fallback nodes, because a missing fragment can be rebuilt.
            let placement =
                Placement::new(context, code.fragments(), Level::Strict, params.medium)?;
            let zone_load = context.coordinator.layout()?.zone_load(placement.plan.partition, code);
            let quorums = (
                fragment_write_quorum(code, params.level),
                zone_safe_fragment_count(code, params, zone_load),
            );
            let is_enough = placement.plan.owners.len() == code.fragments()
                && code.fragments() - placement.down >= quorums.1;
            Ok::<_, BlobError>(is_enough.then_some((
                placement,
                quorums,
                Some(StripeEncoder::new(code)),
            )))
        });
        let (Placement { id, plan, .. }, (needed, wanted), encoder) =
            match coded.transpose()?.flatten() {
                Some(coded) => coded,
                None => {
                    let placement = Placement::new(context, params.n, params.level, params.medium)?;
                    let needed = placement.plan.writes();
                    (placement, (needed, needed), None)
                }
            };
        let fallbacks = context.live_nodes(&plan.fallbacks).into();
        let replay = plan.level.is_sloppy().then(Vec::new);
        let mut write = Self {
            context: Arc::clone(context),
            id,
            plan,
            needed,
            wanted,
            encoder,
            length: 0,
            chunks: 0,
            lanes: Vec::new(),
            errors: Vec::new(),
            replay,
            fallbacks,
            is_sealing: false,
        };
        write.open_lanes();
        Ok(write)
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

    fn open_lanes(&mut self) {
        let replicas = self.plan.owners.clone();
        let alive = replicas.iter().filter(|&&replica| !is_down(&self.context, replica)).count();
        for (position, replica) in replicas.into_iter().enumerate() {
            if !is_down(&self.context, replica) {
                self.lanes.push(self.lane_to(position, replica));
            } else if let Some(lane) = self.substitute(replica) {
                self.lanes.push(lane);
            } else if alive >= self.needed {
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
            // One queue slot is reserved for the seal.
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
        let mut seals = BTreeMap::new();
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
        self.is_sealing = true;
        self.send_all(&seal).await
    }

    /// Queues each lane's piece, if it has one. A failed or stalled lane is replaced by a fallback
    /// node if possible. Otherwise it is abandoned, provided that enough lanes remain.
    async fn send_all(
        &mut self,
        piece: &(dyn Fn(&Lane) -> Option<Piece> + Sync),
    ) -> Result<(), BlobError> {
        let clock = Arc::clone(&self.context.coordinator.context().clock);
        let mut healthy = Vec::with_capacity(self.lanes.len());
        let mut waiting: VecDeque<Lane> = std::mem::take(&mut self.lanes).into();
        let mut deadline = None;
        while let Some(mut lane) = waiting.pop_front() {
            let Some(piece) = piece(&lane) else {
                healthy.push(lane);
                continue;
            };
            let queued = match lane.queue.try_send(piece) {
                Ok(()) => true,
                Err(mpsc::error::TrySendError::Closed(_)) => false,
                Err(mpsc::error::TrySendError::Full(piece)) => {
                    let until = *deadline.get_or_insert_with(|| deadline_in(&*clock, STALL_MAX));
                    let others = healthy.len() + waiting.len();
                    self.wait_for(&lane, piece, until, others).await
                }
            };
            if queued {
                healthy.push(lane);
                continue;
            }
            self.errors.push((lane.node, lane.failure().into()));
            waiting.extend(self.substitute(lane.replica()));
        }
        self.lanes = healthy;
        if self.lanes.len() < self.needed {
            return Err(quorum_error(
                &self.context,
                &self.plan,
                self.needed,
                std::mem::take(&mut self.errors),
            ));
        }
        Ok(())
    }

    /// Waits for capacity in a lane's queue, and returns whether the piece was queued. `others` is
    /// the number of other lanes. If those lanes form a quorum, the call does not wait for an
    /// unresponsive node.
    async fn wait_for(&self, lane: &Lane, piece: Piece, until: Monotonic, others: usize) -> bool {
        let clock = &*self.context.coordinator.context().clock;
        let transport = self.context.coordinator.transport();
        let can_spare = others >= self.needed;
        let mut sending = std::pin::pin!(lane.queue.send(piece));
        while !(can_spare && transport.is_silent(lane.node)) {
            let pause = until.min(deadline_in(clock, SILENCE_POLL_INTERVAL));
            match timeout_at(clock, pause, &mut sending).await {
                Some(sent) => return sent.is_ok(),
                None if pause == until => return false,
                None => {}
            }
        }
        false
    }

    fn current_replicas(&self) -> Result<Vec<NodeId>, BlobError> {
        let n = usize::from(self.plan.n);
        Ok(self.context.plan_at(self.id.as_bytes(), n, self.plan.level)?.owners)
    }

    /// Waits until enough nodes have sealed the extent. The remaining lanes continue in the
    /// background.
    pub(super) async fn wait_for_seals(mut self) -> Result<WrittenExtent, BlobError> {
        let mut outcomes: FuturesUnordered<BoxFuture<'static, LaneOutcome>> =
            std::mem::take(&mut self.lanes).into_iter().map(lane_outcome).collect();
        let mut missed = self.plan.owners.clone();
        let clock = Arc::clone(&self.context.coordinator.context().clock);
        let (mut seal_count, mut until) = (0, None);
        while seal_count < self.wanted {
            let next = match until {
                Some(until) => timeout_at(&*clock, until, outcomes.next()).await.flatten(),
                None => outcomes.next().await,
            };
            let Some((replica, outcome)) = next else { break };
            match outcome {
                // A node that has left the partition may have finished its handoff without this
                // extent.
                Ok(()) if !self.current_replicas()?.contains(&replica) => {
                    let reason = "the node is no longer a replica of this extent".to_owned();
                    self.errors.push((replica, FailureCause::Failed(reason)));
                }
                Ok(()) => {
                    seal_count += 1;
                    missed.retain(|missed| *missed != replica);
                }
                Err(error) => self.errors.push(error),
            }
            if seal_count >= self.needed && seal_count < self.wanted {
                until.get_or_insert_with(|| deadline_in(&*clock, LAST_FRAGMENT_TIMEOUT));
            }
        }
        if seal_count < self.needed {
            return Err(quorum_error(
                &self.context,
                &self.plan,
                self.needed,
                std::mem::take(&mut self.errors),
            ));
        }
        let written =
            WrittenExtent { extent: self.extent(), is_complete: seal_count >= self.wanted };
        self.finish_in_background(outcomes, missed);
        Ok(written)
    }

    /// Collects the results of the remaining lanes in the background, and schedules repair for the
    /// replicas that missed the extent. Each lane owns its chunks, uses bounded memory and ends
    /// without further input.
    fn finish_in_background(
        mut self,
        mut outcomes: FuturesUnordered<BoxFuture<'static, LaneOutcome>>,
        mut missed: Vec<NodeId>,
    ) {
        self.is_sealing = false;
        let (context, partition) = (Arc::clone(&self.context), self.plan.partition);
        if outcomes.is_empty() {
            context.coordinator.record_missed(partition, &missed);
            return;
        }
        let tasks = Arc::clone(&context.coordinator.context().tasks);
        let rest = async move {
            while let Some((replica, outcome)) = outcomes.next().await {
                if outcome.is_ok() {
                    missed.retain(|missed| *missed != replica);
                }
            }
            context.coordinator.record_missed(partition, &missed);
        };
        tasks.spawn("late extent lanes", rest.boxed()).detach();
    }
}

/// An extent that is durable on enough nodes to be read.
pub(super) struct WrittenExtent {
    pub(super) extent: ExtentRef,
    /// Whether enough nodes sealed the extent for it to stay in its current form.
    pub(super) is_complete: bool,
}

/// A new extent id and its replicas.
pub(super) struct Placement {
    pub(super) id: ExtentId,
    pub(super) plan: ReplicaPlan,
    /// Number of replicas that appear to be down or restarting.
    down: usize,
}

impl Placement {
    /// Generates an id whose `n` replicas all appear to be up or, failing that, the id with the
    /// fewest replicas down.
    pub(super) fn new(
        context: &BlobContext,
        n: usize,
        level: Level,
        medium: Medium,
    ) -> Result<Self, BlobError> {
        let entropy = &context.coordinator.context().entropy;
        let mut best: Option<Self> = None;
        for _ in 0..ID_ATTEMPTS_MAX {
            let id = medium.extent_id(entropy.next_id());
            let plan = context.plan_at(id.as_bytes(), n, level)?;
            // An erasure-coded write cannot continue if several of its nodes stop.
            let is_absent =
                |node| is_down(context, node) || context.coordinator.peers().is_restarting(node);
            let down = plan.owners.iter().filter(|node| is_absent(**node)).count();
            if best.as_ref().is_none_or(|best| down < best.down) {
                best = Some(Self { id, plan, down });
            }
            if down == 0 {
                break;
            }
        }
        best.ok_or_else(|| BlobError::Full("no replica set could be selected".into()))
    }
}

/// The result of a lane, with the replica that the lane wrote to or substituted for. An error
/// includes the node that failed, which may be a fallback node.
type LaneOutcome = (NodeId, Result<(), (NodeId, FailureCause)>);

/// Returns a future for the result of a lane after all its pieces have been queued.
fn lane_outcome(lane: Lane) -> BoxFuture<'static, LaneOutcome> {
    async move {
        let replica = lane.replica();
        let ended = || Err(LaneError::Failed("the transfer ended without a result".into()));
        let result = lane.outcome.await.unwrap_or_else(|_| ended());
        (replica, result.map_err(|error| (lane.node, error.into())))
    }
    .boxed()
}

fn is_down(context: &BlobContext, replica: NodeId) -> bool {
    replica != context.local_node()
        && context.coordinator.peers().liveness(replica) == Liveness::Down
}
