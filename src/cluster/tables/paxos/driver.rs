//! The I/O driver for a Paxos proposer. It sends the proposer's requests to the replicas of a row,
//! passes their responses back, and backs off between attempts. All protocol decisions are left to
//! the proposer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::StreamExt;

use crate::tables::quorum::CallRoute;
use crate::tables::quorum::catch_up_watch::CatchUpWatch;
use crate::tables::quorum::level::Level;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::quorum::response_times::RequestKind;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::{ReplicaReply, ReplicaRequest, WireRowKey};
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::{Schema, TableId};
use crate::tables::replica::votes::message::{Objection, PaxosRequest};
use crate::tables::replica::votes::value::Value;
use quorate_base::causality::HybridTime;
use quorate_base::consensus::rules::ProductionRules;
use quorate_base::consensus::{
    AcceptorRejection, AcceptorRequest, AcceptorResponse, Backoff, Ballot, Outcome, Proposer,
    RejectionReason, Request, RetryMode, Step, VoterConfigNumber,
};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{FutureSet, Monotonic, PerNode, deadline_in, log, metrics, probe};
use quorate_base::types::{FailureCause, NodeId, ReplicaFailures, invariant};

use super::Coordinator;
use super::offers::{OfferUse, SentOffer};
use super::operation::{ChangeAdapter, OperationKind, PaxosOperation};
use super::resolve::Voters;
use super::response::{VoteResponse, VoteResult, classify_failure, decode_response};
use super::turns::Turn;

pub(super) static OPERATIONS: PerNode<prometheus::IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_strong_operations_total",
        "Number of operations run through Paxos. The outcome label is done, mismatch (condition \
         failed), none (no effect) or unknown.",
        &["outcome"],
    )
});
static ROUND_RETRIES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_strong_rounds_again_total",
        "Number of Paxos rounds retried because of a higher ballot or too few responses.",
    )
});

/// The ratio of the request timeout to the timeout of one Paxos phase.
const PHASE_TIMEOUT_DIVISOR: u32 = 4;

/// The state of one Paxos operation in progress.
pub(super) struct ProposerDriver {
    pub(super) coordinator: Coordinator,
    pub(super) schema: Arc<dyn Schema>,
    pub(super) plan: ReplicaPlan,
    pub(super) row: RowKey,
    pub(super) operation: PaxosOperation,
    pub(super) proposer: Proposer<Value, ChangeAdapter, ProductionRules>,
    pub(super) responses: FutureSet<BoxFuture<'static, VoteResponse>>,
    /// The sequence number of the current request. Transport failures count only for the current
    /// request.
    pub(super) request_number: u32,
    /// The time of the last ballot used, or of the highest ballot that caused a rejection.
    pub(super) last_ballot_time: HybridTime,
    /// The deadline of the current request.
    pub(super) until: Monotonic,
    /// Whether the current request is a `Prepare`.
    pub(super) is_preparing: bool,
    /// The ballot of the last `Accept` sent.
    pub(super) sent: Option<Ballot>,
    /// The record that this operation itself produced. A later value may include this operation's
    /// effect, but that value belongs to another operation and must not be returned to this client.
    pub(super) own_record: Option<Bytes>,
    pub(super) accepted: BTreeSet<NodeId>,
    /// The replicas whose latest response was a promise, an acceptance or a preemption, with the
    /// sequence number of its request.
    pub(super) voting: BTreeMap<NodeId, u32>,
    /// The ballot of the last `Accept` that was sent without a prepare phase.
    pub(super) blind_ballot: Option<Ballot>,
    /// The number of times that the replicas were asked again about an unclear outcome.
    pub(super) inquiries: u32,
    /// The replicas that have rejected the current request because of a reassignment.
    pub(super) watch: CatchUpWatch,
    /// The number of rounds that ended early because such a replica had caught up.
    pub(super) restarts: u32,
    /// Whether the operation has continued on a new replica set.
    pub(super) was_reassigned: bool,
    /// The latest bucket epoch that a replica has reported to be `strong`.
    pub(super) strong_era: u32,
    /// The number of rounds that have tried to withdraw the write.
    pub(super) withdrawal_rounds: u32,
    /// The last replica that rejected a request outside the protocol, and its reason, such as a
    /// full disk. A bucket change takes precedence over other reasons.
    pub(super) objection: Option<(NodeId, Objection)>,
    /// The replicas that rejected the current request for such a reason.
    pub(super) objectors: BTreeSet<NodeId>,
    /// The causes of those rejections.
    pub(super) objections: ReplicaFailures,
    /// The reasons that other replicas did not respond.
    pub(super) reasons: ReplicaFailures,
    /// The highest voter configuration reported by a replica, if it is newer than this operation's.
    pub(super) newer_config: Option<VoterConfigNumber>,
    /// The other gateway whose ballot preempted the current attempt, if any.
    pub(super) rival: Option<NodeId>,
    /// Whether a replica has rejected any attempt in favor of a higher ballot.
    pub(super) was_preempted: bool,
    /// The current request, if it is an offer.
    pub(super) offer: Option<Box<SentOffer>>,
    pub(super) offer_use: OfferUse,
}

impl ProposerDriver {
    /// Returns a future that sends a Paxos request to one replica.
    pub(super) fn vote_of(
        &self,
        to: NodeId,
        ask: PaxosRequest,
        inline: Bytes,
    ) -> BoxFuture<'static, VoteResponse> {
        let (coordinator, schema) = (self.coordinator.clone(), Arc::clone(&self.schema));
        let (request, row) = (self.request_number, WireRowKey::of(&self.row));
        let (layout, n, begun) =
            (self.plan.replica_set.epoch().0, self.plan.n, self.operation.begun);
        let (electorate, route) = (self.proposer.voter_config().number(), self.route());
        let vote = ReplicaRequest::Vote { layout, electorate, row, n, begun, ask };
        async move {
            let timer = coordinator.time_request(to, RequestKind::Write);
            let reply = coordinator.call_replica_by(route, to, &vote, inline).await;
            let reply = timer.stop(reply, |it| matches!(it, Ok((ReplicaReply::Voted { .. }, _))));
            let mut unobserved = None;
            let result = match reply {
                Ok((ReplicaReply::Voted { answer, unobserved: ballot }, inline)) => {
                    unobserved = ballot;
                    decode_response(&*schema, *answer, inline).unwrap_or_else(|error| {
                        VoteResult::Unknown(FailureCause::Failed(error.to_string()))
                    })
                }
                Ok((stale @ ReplicaReply::StaleLayout { .. }, _)) => {
                    VoteResult::OtherEpoch(FailureCause::Rejected(stale.reason()))
                }
                Ok((other, _)) => VoteResult::NotDelivered(FailureCause::Rejected(other.reason())),
                Err(error) => classify_failure(error),
            };
            VoteResponse { from: to, request, result, unobserved }
        }
        .boxed()
    }

    /// Runs rounds until the outcome is known or the deadline leaves no time to learn it.
    pub(super) async fn run(
        &mut self,
        deadline: Monotonic,
        turn: &mut Option<Turn>,
    ) -> Result<Outcome<Value>, ReplicationError> {
        let mut backoff = Backoff::default();
        let mut step = self.start_attempt(self.last_ballot_time, RetryMode::AsNew);
        if let Step::Send(prepare) = &step
            && self.should_offer()
        {
            step = self.start_with_offer(prepare).await?;
        }
        loop {
            step = match step {
                Step::Wait => self.await_response(deadline).await,
                Step::Send(proposal) => {
                    self.send(&proposal)?;
                    Step::Wait
                }
                Step::Settled => self.start_attempt(self.last_ballot_time, RetryMode::Prepared),
                // An offer that failed without a race needs no backoff.
                Step::Again { opening, .. } if self.offer.is_some() && !self.was_preempted => {
                    match opening {
                        RetryMode::AsNew => self.sent = None,
                        RetryMode::Prepared => self.suspend_offers(),
                    }
                    self.start_attempt(self.last_ballot_time, opening)
                }
                Step::Again { opening: retry_mode, .. } if self.is_retry_futile(retry_mode) => {
                    self.withdraw(retry_mode).unwrap_or_else(|| Step::Done(self.give_up()))
                }
                // A write that took effect only after the change may have escaped the new settings.
                Step::Done(Outcome::Applied) if self.is_withdrawn() => return Ok(Outcome::Unknown),
                Step::Again { above, opening: retry_mode } => {
                    ROUND_RETRIES.inc();
                    let context = &self.coordinator.context;
                    let pause = backoff.pause(context.entropy.next_u64());
                    let until = pause.map(|pause| deadline_in(&*context.clock, pause));
                    match until.filter(|until| *until < deadline) {
                        None => Step::Done(self.give_up()),
                        Some(until) => match self.back_off(until, turn).await {
                            Some(step) => step,
                            None => {
                                let retry_mode = self.follow_replica_set()?.unwrap_or(retry_mode);
                                self.start_attempt(above.max(self.last_ballot_time), retry_mode)
                            }
                        },
                    }
                }
                Step::Done(Outcome::Unknown) if self.may_inquire_again(deadline) => {
                    // A write of another gateway can resolve the outcome (R12).
                    *turn = None;
                    Box::pin(self.inquire_again()).await
                }
                Step::Done(Outcome::Unknown) if self.may_follow_voters(deadline) => {
                    Box::pin(self.follow_voters()).await
                }
                Step::Done(outcome) => return Ok(outcome),
            };
        }
    }

    /// Returns whether a new voter configuration has interrupted the operation, and time remains.
    fn may_follow_voters(&self, deadline: Monotonic) -> bool {
        self.newer_config > Some(self.proposer.voter_config().number())
            && !self.is_declined()
            && self.coordinator.context.clock.monotonic() < deadline
    }

    /// Continues in the newer voter configuration, which may decide the outcome (R10).
    async fn follow_voters(&mut self) -> Step<Value> {
        let Some(number) = self.newer_config.take() else { return Step::Done(Outcome::Unknown) };
        if self.coordinator.replica.voter_state().follow(number).await.is_err() {
            return Step::Done(Outcome::Unknown);
        }
        let retry_mode = self.continue_with(self.plan.clone());
        self.start_attempt(self.last_ballot_time, retry_mode)
    }

    /// Switches to the row's current replica set if it has changed since the operation started.
    fn follow_replica_set(&mut self) -> Result<Option<RetryMode>, ReplicationError> {
        let (layout, n) = (&self.coordinator.layout, self.operation.n);
        let plan = ReplicaPlan::for_row(layout, &self.row, n, Level::Strong)?;
        if plan.replica_set.epoch() == self.plan.replica_set.epoch() {
            return Ok(None);
        }
        probe::sometimes("a Paxos operation continues on a new replica set");
        self.was_reassigned = true;
        Ok(Some(self.continue_with(plan)))
    }

    /// Switches to the replicas of `plan` and to this node's current voter configuration.
    fn continue_with(&mut self, plan: ReplicaPlan) -> RetryMode {
        let voter_config = self.coordinator.voter_config(&plan, &self.row, Voters::All);
        // Responses from the previous voters no longer count.
        self.responses = FutureSet::new();
        self.request_number += 1;
        (self.plan, self.accepted) = (plan, BTreeSet::new());
        self.voting.clear();
        self.proposer.go_on(Arc::new(voter_config))
    }

    /// Returns whether a retry would be rejected for the same reason. If one replica has accepted
    /// the value, a retry may still succeed, because the other replicas accept such a value even
    /// when they are low on space.
    fn is_retry_futile(&self, retry_mode: RetryMode) -> bool {
        self.is_bucket_stale() || (retry_mode == RetryMode::AsNew && self.is_declined())
    }

    pub(super) fn is_bucket_stale(&self) -> bool {
        matches!(self.objection, Some((_, Objection::StaleBucket)))
    }

    /// Returns whether the bucket was changed or deleted, or the objecting replicas prevent a
    /// majority.
    pub(super) fn is_declined(&self) -> bool {
        self.is_bucket_stale() || !self.proposer.voter_config().can_do_without(&self.objectors)
    }

    fn give_up(&mut self) -> Outcome<Value> {
        match self.proposer.give_up() {
            Outcome::Unknown if has_bug("unknown-is-failed") => Outcome::NotBegun,
            outcome => outcome,
        }
    }

    /// Starts an attempt with a new ballot. An unconditional write skips the prepare phase, unless
    /// this node may have missed a bucket change or a replica is unlikely to vote.
    pub(super) fn start_attempt(
        &mut self,
        above: HybridTime,
        retry_mode: RetryMode,
    ) -> Step<Value> {
        let now = self.coordinator.context.now();
        let ballot = self.coordinator.paxos_state.ballot_generator.lock().generate(
            self.operation.era,
            now,
            above,
        );
        self.last_ballot_time = ballot.time;
        match (&self.operation.wanted, retry_mode) {
            (OperationKind::Write(..), RetryMode::AsNew)
                if self.is_registry_current()
                    && self.can_all_vote()
                    && !self.risks_unclear_race() =>
            {
                self.blind_ballot = Some(ballot);
                self.proposer.write_blind(ballot)
            }
            _ => self.proposer.prepare(ballot),
        }
    }

    fn can_all_vote(&self) -> bool {
        // A blind write to the surviving half of a server would fail, and yet be read.
        self.coordinator.paxos_state.can_all_vote(&self.plan.owners)
            && self.coordinator.surviving_half(self.row.table, &self.plan).is_none()
    }

    fn is_registry_current(&self) -> bool {
        let now = self.coordinator.context.clock.monotonic();
        self.coordinator.paxos_state.registry_sync.is_current(self.plan.owners.len(), now)
    }

    /// Sends a request to each replica at most once (R1).
    fn send(&mut self, proposal: &AcceptorRequest<Value>) -> Result<(), ReplicationError> {
        invariant!(!self.plan.level.is_sloppy(), "a Paxos round uses a sloppy quorum");
        let (body, inline) = self.begin_request(proposal)?;
        for &replica in &self.plan.owners {
            self.responses.push(match self.skip_if_down(replica) {
                Some(skipped) => std::future::ready(skipped).boxed(),
                None => self.vote_of(replica, body.clone(), inline.clone()),
            });
        }
        Ok(())
    }

    /// Makes `proposal` the current request, and returns its wire form and attachment.
    pub(super) fn begin_request(
        &mut self,
        proposal: &AcceptorRequest<Value>,
    ) -> Result<(PaxosRequest, Bytes), ReplicationError> {
        let clock = &*self.coordinator.context.clock;
        self.until = deadline_in(clock, self.coordinator.timeouts.answer / PHASE_TIMEOUT_DIVISOR);
        self.request_number += 1;
        self.objectors.clear();
        self.watch = CatchUpWatch::default();
        self.offer = None;
        self.is_preparing = matches!(proposal.request, Request::Prepare { .. });
        Ok(match &proposal.request {
            Request::Prepare { ballot, inquiry } => {
                (PaxosRequest::Prepare { ballot: *ballot, inquiry: inquiry.clone() }, Bytes::new())
            }
            Request::Accept { ballot, cell } => {
                let value = cell.content.clone().map_or_else(|| self.absent_value(), Ok)?;
                self.check_epoch(ballot.era, &value)?;
                let record = value.with_ballot(&*self.schema, *ballot, &cell.lineage)?;
                self.sent = Some(*ballot);
                if cell.lineage.writer() == Some(self.proposer.operation()) {
                    self.own_record = Some(record.clone());
                }
                self.accepted.clear();
                (PaxosRequest::Accept { record, next: None }, value.inline)
            }
        })
    }

    /// Returns the route of the current request. A promise contains the accepted value, and a layout
    /// can exceed the frame size. Such a `Prepare` is then repeated in bulk, and the replica rejects
    /// the duplicate. Retries therefore start in bulk. The first attempt does not, so that small
    /// layouts do not depend on the bulk connections.
    fn route(&self) -> CallRoute {
        let may_be_large = self.row.table == TableId::Layouts && self.is_preparing;
        if may_be_large && self.request_number > 1 { CallRoute::Bulk } else { CallRoute::BySize }
    }

    fn has_all_voters(&self) -> bool {
        let voters = self.proposer.voter_config().members();
        self.plan
            .replica_set
            .owners(self.operation.n)
            .iter()
            .all(|replica| voters.contains(replica))
    }

    pub(super) const fn is_rewrite(&self) -> bool {
        matches!(self.operation.wanted, OperationKind::Renewed)
    }

    /// Handles responses until the proposer has a next step or the current request times out.
    /// Returns [`Step::Wait`] if a response has shortened the timeout.
    async fn await_response(&mut self, deadline: Monotonic) -> Step<Value> {
        // A join waits for a rewrite with other voters, so that rewrite must not wait for a hung one.
        if self.is_preparing && self.is_rewrite() && self.has_all_voters() {
            return Box::pin(self.await_all_responses(deadline)).await;
        }
        let until = self.until;
        let mut timeout = self.coordinator.context.clock.sleep_until(until.min(deadline));
        loop {
            let next = select(self.responses.next(), &mut timeout);
            let response = match self.watch.interrupt(next).await {
                Some(Either::Left((Some(response), _))) => response,
                Some(_) => break,
                None => return self.restart_after_catch_up(),
            };
            if self.is_tied(&response) {
                return self.start_attempt(self.last_ballot_time, RetryMode::Prepared);
            }
            self.watch_if_behind(&response);
            match self.handle_response(response) {
                Step::Wait if self.until == until => {}
                step => return step,
            }
        }
        self.proposer.time_out()
    }

    /// Waits for all responses, then passes the latest value to the proposer first, followed by the
    /// others from oldest to newest. Any majority is valid, and this order picks a majority that
    /// exposes any disagreement, so that the round overwrites the differing values.
    async fn await_all_responses(&mut self, deadline: Monotonic) -> Step<Value> {
        let clock = Arc::clone(&self.coordinator.context.clock);
        let until = self.until.min(deadline);
        let mut responses = Vec::new();
        while let Either::Left((Some(response), _)) =
            select(self.responses.next(), clock.sleep_until(until)).await
        {
            responses.push(response);
        }
        responses.sort_by_key(VoteResponse::accepted_ballot);
        let latest = responses.pop();
        let mut step = Step::Wait;
        for response in latest.into_iter().chain(responses) {
            let next = self.handle_response(response);
            if step == Step::Wait {
                step = next;
            }
        }
        if step == Step::Wait { self.proposer.time_out() } else { step }
    }

    /// Waits before the next attempt: for a turn if another gateway competes for the row, and
    /// otherwise until `until`. A late response may still complete the operation during the wait.
    async fn back_off(&mut self, until: Monotonic, turn: &mut Option<Turn>) -> Option<Step<Value>> {
        let pause = self.coordinator.context.clock.sleep_until(until);
        let rival = self.rival.take().filter(|_| self.row.table.is_index());
        if let Some(rival) = rival {
            self.coordinator.report_contention(&self.row, rival, self.silent_replicas().collect());
        }
        let acquire = (rival.is_some() && turn.is_none())
            .then(|| self.coordinator.acquire_turn(&self.row, self.operation.n));
        let mut wait = Box::pin(async move {
            if let Some(acquire) = acquire {
                *turn = acquire.await;
            }
            pause.await;
        });
        loop {
            match select(self.responses.next(), &mut wait).await {
                Either::Left((Some(response), _)) => {
                    if let step @ Step::Done(_) = self.handle_response(response) {
                        return Some(step);
                    }
                }
                Either::Left((None, _)) => break,
                Either::Right(_) => return None,
            }
        }
        wait.await;
        None
    }

    pub(super) fn handle_response(&mut self, response: VoteResponse) -> Step<Value> {
        self.advance_offer(&response);
        self.shorten_timeout(&response);
        self.report_unobserved(&response);
        let VoteResponse { from, request, result: reply, .. } = response;
        let is_current = request == self.request_number;
        self.voting.remove(&from);
        match reply {
            VoteResult::Answer(answer, objection) => {
                let answer = *answer;
                match &answer {
                    AcceptorResponse::Refused(AcceptorRejection {
                        why: RejectionReason::Abstains,
                        ..
                    }) if objection.is_none() => {
                        self.coordinator.paxos_state.record_abstention(from);
                    }
                    AcceptorResponse::Promised { .. } | AcceptorResponse::Accepted { .. } => {
                        self.coordinator.paxos_state.record_vote(from);
                        self.voting.insert(from, request);
                    }
                    _ => {}
                }
                if let AcceptorResponse::Accepted { ballot, .. } = &answer
                    && self.sent == Some(*ballot)
                {
                    self.accepted.insert(from);
                }
                if let AcceptorResponse::Refused(rejection) = &answer {
                    log::debug!(owner = %from, ?rejection, "replica rejected a Paxos request");
                    self.last_ballot_time = self.last_ballot_time.max(rejection.why.above());
                }
                if let AcceptorResponse::Refused(AcceptorRejection {
                    why: RejectionReason::Overtaken { seen },
                    ..
                }) = &answer
                {
                    self.observe_bucket_epoch((from, request), *seen);
                    self.was_preempted = true;
                    self.voting.insert(from, request);
                    if seen.node != self.coordinator.context.node && seen.era == self.operation.era
                    {
                        self.rival = Some(seen.node);
                    }
                }
                if let AcceptorResponse::Refused(AcceptorRejection {
                    why: RejectionReason::OtherElectorate { number },
                    ..
                }) = &answer
                    && *number > self.proposer.voter_config().number()
                {
                    let reason = "the replica votes in a newer voter configuration".to_owned();
                    self.reasons.push(from, FailureCause::Rejected(reason));
                    self.newer_config = self.newer_config.max(Some(*number));
                }
                if let Some(objection) = objection {
                    self.record_objection((from, request), objection);
                }
                self.proposer.handle(from, answer)
            }
            VoteResult::Declined if is_current => self.proposer.unsent(from),
            VoteResult::Declined => Step::Wait,
            VoteResult::NotDelivered(reason) | VoteResult::OtherEpoch(reason) => {
                self.reasons.push(from, reason);
                if is_current { self.proposer.unsent(from) } else { Step::Wait }
            }
            VoteResult::Unknown(reason) => {
                self.reasons.push(from, reason);
                if is_current { self.proposer.silent(from) } else { Step::Wait }
            }
        }
    }

    /// Records the reason that a replica rejected a request.
    pub(super) fn record_objection(
        &mut self,
        (from, request): (NodeId, u32),
        objection: Objection,
    ) {
        self.objections.push(from, objection.clone().into());
        if request == self.request_number {
            self.objectors.insert(from);
        }
        if !self.is_bucket_stale() {
            self.objection = Some((from, objection));
        }
    }
}
