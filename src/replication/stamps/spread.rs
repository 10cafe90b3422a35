//! Write fan-out with sloppy quorums (Dynamo §4.6). A payload, either a versioned record or a small
//! object body, is sent concurrently to all replicas of a partition and to their fallback nodes
//! until a quorum has it.
//!
//! # Failure handling
//! - *A replica is known to be down.* It is skipped, and the next live node in the preference list
//!   immediately receives the write as a hint.
//! - *A replica rejects the write or is unreachable.* The next fallback node receives the write as
//!   soon as the failure is known.
//! - *A replica does not respond.* A fallback node receives the write after a timeout. If the
//!   replica responds after all, the hint is delivered redundantly.
//! - *A fallback node fails.* The next fallback node is tried, until none is left.
//! - *A replica fails after the quorum is reached.* The fan-out continues in the background,
//!   including fallback nodes, so a replica that missed an acknowledged write gets a hint.
//! - *The gateway crashes before the fan-out ends.* Anti-entropy repairs the replica.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Semaphore;

use crate::env::{Monotonic, deadline_in};
use crate::membership::Liveness;
use crate::replication::copy::error::Outcome;
use crate::types::NodeId;

use super::Stamps;
use super::plan::ReplicaPlan;
use super::tally::{Decision, WriteAnswer, WriteTally};

/// The data that a fan-out sends to the replicas.
pub trait Cargo: Send + Sync + 'static {
    /// Additional information in a node's response.
    type Remark: Debug + Send + 'static;

    /// Whether to wait for all responses after the quorum has become unreachable. They may show
    /// that no node has the write.
    const HEARS_ALL: bool;

    /// Sends the payload to `node`. If `instead_of` is set, `node` is a fallback and stores the
    /// payload as a hint for that replica.
    fn bring(
        &self,
        node: NodeId,
        instead_of: Option<NodeId>,
    ) -> BoxFuture<'static, Answered<Self::Remark>>;

    /// Returns whether a fallback node should be tried after a node failed with this remark.
    fn may_go_elsewhere(_remark: &Self::Remark) -> bool {
        true
    }
}

/// One node's response to a write.
#[derive(Debug)]
pub struct Answered<R> {
    /// The responding node.
    pub node: NodeId,
    /// Whether the node stored the write.
    pub answer: WriteAnswer,
    /// Additional information from the node.
    pub remark: Option<R>,
}

/// A local write that was started before the fan-out.
pub(super) struct OwnPart<R> {
    /// The pending result.
    pub(super) answer: BoxFuture<'static, Answered<R>>,
    /// The replica for which this node stores a hint, if this node is a fallback.
    pub(super) instead_of: Option<NodeId>,
}

/// The details of a write that did not reach its quorum.
#[derive(Debug)]
pub struct Refused<R> {
    /// Whether any node may have stored the write.
    pub outcome: Outcome,
    /// All responses received.
    pub answers: Vec<Answered<R>>,
}

/// A fan-out in progress.
pub struct Spreading<C: Cargo> {
    stamps: Stamps,
    plan: ReplicaPlan,
    cargo: C,
    awaited: FuturesUnordered<BoxFuture<'static, Answered<C::Remark>>>,
    tally: WriteTally,
    /// The unused live fallback nodes, in preference order.
    spare: VecDeque<NodeId>,
    /// The time at which unresponsive replicas are assigned a fallback node.
    impatient_at: Option<Monotonic>,
    answers: Vec<Answered<C::Remark>>,
}

impl<C: Cargo> Spreading<C> {
    /// Starts a fan-out to all replicas. A replica that does not respond within `silent` is
    /// assigned a fallback node.
    pub fn begin(stamps: &Stamps, plan: &ReplicaPlan, cargo: C, silent: Duration) -> Self {
        Self::begin_beside(stamps, plan, cargo, silent, None)
    }

    /// Starts a fan-out like [`Spreading::begin`], with a local write that may already be in
    /// progress.
    pub(super) fn begin_beside(
        stamps: &Stamps,
        plan: &ReplicaPlan,
        cargo: C,
        silent: Duration,
        own: Option<OwnPart<C::Remark>>,
    ) -> Self {
        let (me, has_begun) = (stamps.site.node, own.is_some());
        let is_up = |node: &NodeId| *node == me || stamps.peers.liveness(*node) == Liveness::Up;
        let is_free = |node: &NodeId| !has_begun || *node != me;
        let spare = plan.fallbacks.iter().copied().filter(|node| is_free(node) && is_up(node));
        let spare: VecDeque<NodeId> = spare.collect();
        let mut spreading = Self {
            stamps: stamps.clone(),
            plan: plan.clone(),
            cargo,
            awaited: FuturesUnordered::new(),
            tally: WriteTally::new(&plan.owners, plan.writes()),
            impatient_at: (!spare.is_empty()).then(|| deadline_in(&*stamps.site.clock, silent)),
            spare,
            answers: Vec::new(),
        };
        if let Some(OwnPart { answer, instead_of }) = own {
            spreading.awaited.push(answer);
            instead_of.into_iter().for_each(|owner| spreading.tally.stand_in(owner, me));
        }
        for owner in plan.owners.iter().copied().filter(is_free) {
            if is_up(&owner) || !spreading.replace(owner) {
                spreading.awaited.push(spreading.cargo.bring(owner, None));
            }
        }
        spreading
    }

    /// Requires a majority of the replicas from now on, and stops counting fallback nodes.
    pub(super) fn demand_owners(&mut self) {
        self.spare.clear();
        self.tally.demand_owners();
    }

    /// Assigns the next fallback node to the replica `owner`, unless it already has one. Returns
    /// false if it has none and none is left.
    fn replace(&mut self, owner: NodeId) -> bool {
        if self.tally.has_stand_in(owner) {
            return true;
        }
        let Some(node) = self.spare.pop_front() else { return false };
        self.tally.stand_in(owner, node);
        self.awaited.push(self.cargo.bring(node, Some(owner)));
        true
    }

    /// Waits for the quorum. Returns false if the quorum cannot be reached.
    pub async fn reached(&mut self) -> bool {
        loop {
            match self.tally.decision() {
                Decision::Reached => return true,
                Decision::Impossible if !C::HEARS_ALL && self.spare.is_empty() => return false,
                Decision::Pending | Decision::Impossible => {
                    if !self.step().await {
                        return false;
                    }
                }
            }
        }
    }

    /// Handles one response, or assigns fallback nodes when the timeout expires. Returns false when
    /// no response is outstanding.
    async fn step(&mut self) -> bool {
        let answered = match self.impatient_at {
            None => self.awaited.next().await,
            Some(moment) => {
                let clock = Arc::clone(&self.stamps.site.clock);
                match select(self.awaited.next(), clock.sleep_until(moment)).await {
                    Either::Left((answered, _)) => answered,
                    Either::Right(((), _)) => {
                        self.impatient_at = None;
                        for owner in self.tally.unfilled() {
                            self.replace(owner);
                        }
                        return true;
                    }
                }
            }
        };
        let Some(answered) = answered else { return false };
        let Answered { node, answer, remark } = &answered;
        self.tally.record(*node, *answer);
        if *answer != WriteAnswer::Durable && remark.as_ref().is_none_or(C::may_go_elsewhere) {
            for owner in self.tally.lost_by(*node) {
                self.replace(owner);
            }
        }
        self.answers.push(answered);
        true
    }

    /// Returns the responses received so far.
    pub(super) fn answers(&self) -> &[Answered<C::Remark>] {
        &self.answers
    }

    /// Returns whether a replica is down, has failed, or was replaced by a fallback node.
    pub(super) fn is_degraded(&self) -> bool {
        let me = self.stamps.site.node;
        let is_away =
            |owner: &NodeId| *owner != me && self.stamps.peers.liveness(*owner) == Liveness::Down;
        !self.tally.complete_so_far() || self.plan.owners.iter().any(is_away)
    }

    /// Continues the fan-out in the background. Each request has a deadline, and the payload stays
    /// in memory until all have finished. If `places` has no free permit, abandons the remaining
    /// requests to anti-entropy and returns false.
    pub fn go_on_behind(mut self, places: &Arc<Semaphore>) -> bool {
        if self.awaited.is_empty() {
            // A replica may have rejected the write before the quorum was reached.
            self.note_missed();
            return true;
        }
        let Ok(place) = Arc::clone(places).try_acquire_owned() else {
            self.note_missed();
            return false;
        };
        let tasks = Arc::clone(&self.stamps.site.tasks);
        let late = async move {
            while self.step().await {}
            self.note_missed();
            for missed in self.answers.iter().filter(|told| told.answer != WriteAnswer::Durable) {
                tracing::debug!(?missed, "a node missed a write");
            }
            drop(place);
        };
        tasks.spawn("late write answers", late.boxed()).detach();
        true
    }

    fn note_missed(&self) {
        self.stamps.note_missed(self.plan.partition, &self.tally.unfilled());
    }

    /// Abandons a write that cannot reach its quorum.
    #[must_use]
    pub fn refused(self) -> Refused<C::Remark> {
        let outcome = self.tally.outcome();
        if outcome == Outcome::Unknown {
            // A replica may have stored the write.
            self.note_missed();
        }
        Refused { outcome, answers: self.answers }
    }
}
