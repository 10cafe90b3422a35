//! Write fan-out with sloppy quorums (Dynamo §4.6). A payload is either a versioned record or a
//! small object body. It is sent concurrently to all replicas of a partition, and to their fallback
//! nodes, until a quorum has it.
//!
//! # Failure handling
//! - *A replica is known to be down.* It is skipped, and the next live node in the preference list
//!   immediately receives the write as a hint.
//! - *A replica rejects the write or is unreachable.* The next fallback node receives the write as
//!   soon as the failure is known.
//! - *A replica does not respond.* A fallback node receives the write after a timeout. If the
//!   replica responds after all, the hint is delivered redundantly.
//! - *A replica does not respond, and another one has caught up since its rejection.* The fan-out
//!   fails early, so that the write is retried.
//! - *A fallback node fails.* The next fallback node is tried, until none is left.
//! - *A replica fails after the quorum is reached.* The fan-out continues in the background and
//!   still uses fallback nodes, so a replica that missed an acknowledged write gets a hint.
//! - *The gateway crashes before the fan-out ends.* Anti-entropy repairs the replica.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::StreamExt;
use tokio::sync::Semaphore;

use crate::membership::Liveness;
use crate::tables::replica::error::Outcome;
use quorate_base::env::{FutureSet, Monotonic, deadline_in, log};
use quorate_base::types::NodeId;

use super::QuorumCoordinator;
use super::catch_up_watch::CatchUpWatch;
use super::plan::ReplicaPlan;
use super::tally::{WriteAnswer, WriteDecision, WriteTally};

/// The data that a fan-out sends to the replicas.
pub trait Payload: Send + Sync + 'static {
    /// Additional information in a node's response.
    type Remark: Debug + Send + 'static;

    /// Whether to wait for all responses after the quorum has become unreachable. The remaining
    /// responses may show that no node has the write.
    const HEARS_ALL: bool;

    /// Sends the payload to `node`. If `instead_of` is set, `node` is a fallback and stores the
    /// payload as a hint for that replica.
    fn bring(
        &self,
        node: NodeId,
        instead_of: Option<NodeId>,
    ) -> BoxFuture<'static, WriteResponse<Self::Remark>>;

    /// Returns whether a fallback node should be tried after a node failed with this remark.
    fn may_go_elsewhere(_remark: &Self::Remark) -> bool {
        true
    }

    /// Returns a future that completes once a retry would not get the same rejection as `response`.
    fn catch_up_after(
        &self,
        _response: &WriteResponse<Self::Remark>,
    ) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

/// One node's response to a write.
#[derive(Debug)]
pub struct WriteResponse<R> {
    /// The responding node.
    pub node: NodeId,
    /// Whether the node stored the write.
    pub answer: WriteAnswer,
    /// Additional information from the node.
    pub remark: Option<R>,
}

/// A local write that was started before the fan-out.
pub(super) struct LocalWrite<R> {
    /// The pending result.
    pub(super) answer: BoxFuture<'static, WriteResponse<R>>,
    /// The replica for which this node stores a hint, if this node is a fallback.
    pub(super) instead_of: Option<NodeId>,
}

/// The details of a write that did not reach its quorum.
#[derive(Debug)]
pub struct QuorumFailure<R> {
    /// Whether any node may have stored the write.
    pub outcome: Outcome,
    /// All responses received.
    pub answers: Vec<WriteResponse<R>>,
}

/// A fan-out in progress.
pub struct Fanout<C: Payload> {
    coordinator: QuorumCoordinator,
    plan: ReplicaPlan,
    payload: C,
    pending: FutureSet<BoxFuture<'static, WriteResponse<C::Remark>>>,
    tally: WriteTally,
    /// The unused live fallback nodes, in preference order.
    fallbacks: VecDeque<NodeId>,
    /// The time at which unresponsive replicas are assigned a fallback node.
    fallback_deadline: Option<Monotonic>,
    responses: Vec<WriteResponse<C::Remark>>,
}

impl<C: Payload> Fanout<C> {
    /// Starts a fan-out to all replicas. A replica that does not respond within `fallback_delay`, or
    /// within the measured write timeout if that is longer, is assigned a fallback node.
    pub fn begin(
        coordinator: &QuorumCoordinator,
        plan: &ReplicaPlan,
        payload: C,
        fallback_delay: Duration,
    ) -> Self {
        Self::begin_with_local(coordinator, plan, payload, fallback_delay, None)
    }

    /// Starts a fan-out like [`Fanout::begin`], with a local write that may already be in
    /// progress.
    pub(super) fn begin_with_local(
        coordinator: &QuorumCoordinator,
        plan: &ReplicaPlan,
        payload: C,
        fallback_delay: Duration,
        local: Option<LocalWrite<C::Remark>>,
    ) -> Self {
        let (me, has_local) = (coordinator.context.node, local.is_some());
        let is_up =
            |node: &NodeId| *node == me || coordinator.peers.liveness(*node) == Liveness::Up;
        let is_free = |node: &NodeId| !has_local || *node != me;
        let fallbacks = plan.fallbacks.iter().copied().filter(|node| is_free(node) && is_up(node));
        let fallbacks: VecDeque<NodeId> = fallbacks.collect();
        let mut fanout = Self {
            coordinator: coordinator.clone(),
            plan: plan.clone(),
            payload,
            pending: FutureSet::new(),
            tally: WriteTally::new(&plan.owners, plan.writes()),
            fallback_deadline: (!fallbacks.is_empty()).then(|| {
                let delay = fallback_delay.max(coordinator.write_timeout(&plan.owners));
                deadline_in(&*coordinator.context.clock, delay)
            }),
            fallbacks,
            responses: Vec::new(),
        };
        if let Some(LocalWrite { answer, instead_of }) = local {
            fanout.pending.push(answer);
            instead_of.into_iter().for_each(|replica| fanout.tally.stand_in(replica, me));
        }
        for replica in plan.owners.iter().copied().filter(is_free) {
            if is_up(&replica) || !fanout.assign_fallback(replica) {
                fanout.pending.push(fanout.payload.bring(replica, None));
            }
        }
        fanout
    }

    /// Requires a majority of the replicas from now on, and stops counting fallback nodes.
    pub(super) fn require_replica_majority(&mut self) {
        self.fallbacks.clear();
        self.tally.demand_owners();
    }

    /// Assigns the next fallback node to `replica`, unless it already has one. Returns false if the
    /// replica needs a fallback node and none is left.
    fn assign_fallback(&mut self, replica: NodeId) -> bool {
        if self.tally.has_stand_in(replica) {
            return true;
        }
        let Some(node) = self.fallbacks.pop_front() else { return false };
        self.tally.stand_in(replica, node);
        self.pending.push(self.payload.bring(node, Some(replica)));
        true
    }

    /// Waits for the quorum. Returns false if the quorum cannot be reached, or if a retry reaches it
    /// sooner.
    pub async fn reached(&mut self) -> bool {
        let mut watch = CatchUpWatch::default();
        loop {
            match self.tally.decision() {
                WriteDecision::Reached => return true,
                WriteDecision::Impossible if !C::HEARS_ALL && self.fallbacks.is_empty() => {
                    return false;
                }
                WriteDecision::Pending | WriteDecision::Impossible => {
                    let seen = self.responses.len();
                    if watch.interrupt(pin!(self.step())).await != Some(true) {
                        return false;
                    }
                    let response = self.responses.get(seen);
                    if let Some(it) = response.and_then(|it| self.payload.catch_up_after(it)) {
                        watch.add(it);
                    }
                }
            }
        }
    }

    /// Waits until the nodes that have stored the payload are enough. Returns false if they never are.
    pub async fn until(&mut self, is_enough: &(dyn Fn(&[NodeId]) -> bool + Sync)) -> bool {
        loop {
            let stored = self.responses.iter().filter(|it| it.answer == WriteAnswer::Durable);
            if is_enough(&stored.map(|it| it.node).collect::<Vec<_>>()) {
                return true;
            } else if !self.step().await {
                return false;
            }
        }
    }

    /// Handles one response, or assigns fallback nodes when the timeout expires. Returns false when
    /// no response is outstanding.
    async fn step(&mut self) -> bool {
        let response = match self.fallback_deadline {
            None => self.pending.next().await,
            Some(moment) => {
                let clock = Arc::clone(&self.coordinator.context.clock);
                match select(self.pending.next(), clock.sleep_until(moment)).await {
                    Either::Left((response, _)) => response,
                    Either::Right(((), _)) => {
                        self.fallback_deadline = None;
                        for replica in self.tally.unfilled() {
                            self.assign_fallback(replica);
                        }
                        return true;
                    }
                }
            }
        };
        let Some(response) = response else { return false };
        let WriteResponse { node, answer, remark } = &response;
        self.tally.record(*node, *answer);
        if *answer != WriteAnswer::Durable && remark.as_ref().is_none_or(C::may_go_elsewhere) {
            for replica in self.tally.lost_by(*node) {
                self.assign_fallback(replica);
            }
        }
        self.responses.push(response);
        true
    }

    /// Returns the replicas that have not stored the payload, and were assigned a fallback node.
    pub fn replaced(&self) -> impl Iterator<Item = NodeId> {
        let has_stored = |node| {
            self.responses.iter().any(|it| it.node == node && it.answer == WriteAnswer::Durable)
        };
        self.plan
            .owners
            .iter()
            .copied()
            .filter(move |node| self.tally.has_stand_in(*node) && !has_stored(*node))
    }

    /// Returns the responses received so far.
    pub(super) fn responses(&self) -> &[WriteResponse<C::Remark>] {
        &self.responses
    }

    /// Returns whether a replica is down, has failed, or was replaced by a fallback node.
    pub(super) fn is_degraded(&self) -> bool {
        let me = self.coordinator.context.node;
        let is_down = |replica: &NodeId| {
            *replica != me && self.coordinator.peers.liveness(*replica) == Liveness::Down
        };
        !self.tally.complete_so_far() || self.plan.owners.iter().any(is_down)
    }

    /// Continues the fan-out in the background. Each request has a deadline, and the payload stays
    /// in memory until all have finished. If `permits` has no free permit, abandons the remaining
    /// requests to anti-entropy and returns false.
    pub fn continue_in_background(mut self, permits: &Arc<Semaphore>) -> bool {
        if self.pending.is_empty() {
            return true;
        }
        let Ok(permit) = Arc::clone(permits).try_acquire_owned() else {
            return false;
        };
        let tasks = Arc::clone(&self.coordinator.context.tasks);
        let late = async move {
            while self.step().await {}
            for missed in
                self.responses.iter().filter(|response| response.answer != WriteAnswer::Durable)
            {
                log::debug!(?missed, "a node missed a write");
            }
            drop(permit);
        };
        tasks.spawn("late write answers", late.boxed()).detach();
        true
    }

    /// Abandons a write that cannot reach its quorum.
    #[must_use]
    pub fn refused(self) -> QuorumFailure<C::Remark> {
        QuorumFailure { outcome: self.tally.outcome(), answers: self.responses }
    }
}
