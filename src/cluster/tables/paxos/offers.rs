//! The driver's part of an [`Offer`], with which a write that depends on the current value takes
//! one round trip (rule 15).
//!
//! An offer costs two peer requests and four commits, instead of four and six. It still waits for
//! two consecutive fsyncs. Its ballot is fresh and no state outlives the round, so purges, repair
//! and replica changes need no further rules. No offer is made for a contended key or the registry,
//! or while a peer is unreachable, rejects writes or cannot vote.
//!
//! # Failure handling
//! - *The condition fails on the local value, or the local replica does not promise.* The peers
//!   receive the same `Prepare`, and the round continues as an ordinary one.
//! - *The local replica is stale.* Both peers decline, so no replica has stored the value. An
//!   ordinary round follows without a pause.
//! - *One peer is stale.* It receives an ordinary `Accept` once the other peer has accepted.
//!   If the other peer is silent, the offer times out early.
//! - *The local disk is slow, or the peers do not respond.* This node makes no offers for a while.
//!   An ordinary round does not wait for the local disk, and its `Prepare` fails without effect.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::votes::message::PaxosRequest;
use crate::tables::replica::votes::value::Value;
use quorate_base::consensus::rules::ProductionRules;
use quorate_base::consensus::{AcceptorRequest, Offer, Outcome, Step};
use quorate_base::env::{PerNode, deadline_in, metrics, probe, timeout_at};
use quorate_base::types::NodeId;

use super::driver::ProposerDriver;
use super::operation::OperationKind;
use super::response::{VoteResponse, VoteResult};

static OFFERS: PerNode<prometheus::IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_strong_offers_total",
        "Number of conditional, versioned or subscribed writes that were sent to the other \
         replicas without a separate prepare phase. The outcome label is hit (decided in that \
         round) or miss.",
        &["outcome"],
    )
});

/// The number of replicas for which the two peers are a majority, and so is this node with either.
const REPLICAS: usize = 3;
/// The time for which a node makes no offers after its disk was slow or its peers were silent.
const SUSPENSION: Duration = Duration::from_secs(3);

/// Whether a client's operation has made its offer. It makes at most one, even if it is repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OfferUse {
    Unused,
    Used,
}

/// An offer that is the driver's current request.
pub(super) struct SentOffer {
    offer: Offer,
    record: Bytes,
    inline: Bytes,
}

impl ProposerDriver {
    /// Returns whether an offer is possible and likely to succeed. Safety does not depend on this.
    pub(super) fn should_offer(&self) -> bool {
        let (coordinator, replicas) = (&self.coordinator, &self.plan.owners);
        let (me, peers) = (coordinator.context.node, &coordinator.peers);
        let is_ready = |&peer: &NodeId| !coordinator.is_silent(peer) && !peers.is_restarting(peer);
        let has_passed = |until| until <= coordinator.context.clock.monotonic();
        matches!(self.operation.wanted, OperationKind::Change(_))
            && self.offer_use == OfferUse::Unused
            && self.row.table.is_index()
            && replicas.len() == REPLICAS
            && replicas.contains(&me)
            && replicas.iter().filter(|replica| **replica != me).all(is_ready)
            && coordinator.paxos_state.can_all_vote(replicas)
            && !coordinator.is_contended(&self.row)
            && coordinator.paxos_state.offers_resume.read().is_none_or(has_passed)
    }

    /// Sends `prepare` to the local replica. Then sends the peers an offer if the local response
    /// allows one, and `prepare` otherwise.
    pub(super) async fn start_with_offer(
        &mut self,
        prepare: &AcceptorRequest<Value>,
    ) -> Result<Step<Value>, ReplicationError> {
        let (me, clock) =
            (self.coordinator.context.node, Arc::clone(&self.coordinator.context.clock));
        let (mut body, mut inline) = self.begin_request(prepare)?;
        self.responses.push(self.vote_of(me, body.clone(), Bytes::new()));
        let until = deadline_in(&*clock, self.coordinator.timeouts.hedge);
        let local = timeout_at(&*clock, until, self.responses.next()).await.flatten();
        let mut step = Step::Wait;
        match local {
            Some(response) => step = self.handle_response(response),
            None => self.suspend_offers(),
        }
        if let Some((offer, accept)) = self.proposer.offer() {
            (body, inline) = self.begin_request(&accept)?;
            let record = body.record().clone();
            body = PaxosRequest::Offer { record: record.clone(), base: offer.base() };
            self.offer = Some(Box::new(SentOffer { offer, record, inline: inline.clone() }));
            self.offer_use = OfferUse::Used;
        }
        for &peer in self.plan.owners.iter().filter(|replica| **replica != me) {
            self.responses.push(self.vote_of(peer, body.clone(), inline.clone()));
        }
        Ok(step)
    }

    /// Passes a response to the current offer, and sends the accepts that it releases.
    pub(super) fn advance_offer(&mut self, response: &VoteResponse) {
        let Some(mut sent) = self.offer.take() else { return };
        match &response.result {
            VoteResult::Answer(answer, _) => sent.offer.record_response(&**answer),
            VoteResult::Declined => {
                probe::sometimes("a replica declines an offer");
                sent.offer.record_decline(response.from);
            }
            VoteResult::NotDelivered(_) | VoteResult::OtherEpoch(_) | VoteResult::Unknown(_) => {}
        }
        for replica in sent.offer.release(&ProductionRules) {
            let accept = PaxosRequest::Accept { record: sent.record.clone(), next: None };
            let mut vote = self.vote_of(replica, accept, sent.inline.clone());
            // The other peer's response may end the operation before this vote is polled. The vote
            // must start now, or the next operation would find the local replica stale.
            if let Some(response) = (&mut vote).now_or_never() {
                vote = std::future::ready(response).boxed();
            }
            self.responses.push(vote);
        }
        self.offer = Some(sent);
    }

    pub(super) fn suspend_offers(&self) {
        let until = deadline_in(&*self.coordinator.context.clock, SUSPENSION);
        *self.coordinator.paxos_state.offers_resume.write() = Some(until);
    }

    /// Counts an operation that began with an offer and ended with `outcome`.
    pub(super) fn count_offer(&self, outcome: &Outcome<Value>) {
        let is_hit = self.offer.is_some() && matches!(outcome, Outcome::Applied);
        if is_hit {
            probe::sometimes("an offer decides a write");
        }
        OFFERS.with_label_values(&[if is_hit { "hit" } else { "miss" }]).inc();
    }
}
