//! The I/O driver for a Paxos proposer. It sends the proposer's requests to the replicas of a row,
//! passes their responses back, and backs off between attempts. All protocol decisions are left to
//! the proposer.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::Coordinator;
use crate::causality::HybridTime;
use crate::codec::FormatError;
use crate::consensus::rules::{ProductionRules, Rules};
use crate::consensus::{
    AcceptorRejection, AcceptorRequest, AcceptorResponse, Backoff, Ballot, Outcome, Proposer,
    RejectionReason, Request, RetryMode, Step, VoterConfig, VoterConfigNumber,
};
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{Monotonic, deadline_in, metrics, probe, timeout_at};
use crate::membership::Liveness;
use crate::replication::copy::error::{Outcome as Certainty, ReplicationError};
use crate::replication::copy::message::{ReplicaReply, ReplicaRequest, RowName};
use crate::replication::copy::table::{RowKey, Schema};
use crate::replication::stamps::level::{Level, Served};
use crate::replication::stamps::plan::ReplicaPlan;
use crate::types::{FailureCause, NodeId, OperationId, ReplicaFailures};

use super::hearing::{Heard, Told, answer_of, failed};
use super::operation::{Intention, Question, Resolution, Resolved, Wanted, held};
use crate::replication::copy::votes::message::{Objection, VoteAsk};
use crate::replication::copy::votes::value::Value;

static ROUNDS: LazyLock<prometheus::IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "quorate_strong_operations_total",
        "Number of operations run through Paxos. The outcome label is done, mismatch (condition \
         failed), none (no effect) or unknown.",
        &["outcome"],
    )
});
static AGAIN: LazyLock<prometheus::IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "quorate_strong_rounds_again_total",
        "Number of Paxos rounds retried because of a higher ballot or too few responses.",
    )
});

/// The request timeout divided by this number is the timeout of one Paxos phase.
const TRIES_PER_REQUEST: u32 = 4;

/// The protocol's safety rules, with a hook for a planted bug.
struct Kept;

impl Rules for Kept {
    fn may_tell_mismatch(&self, electorate: &VoterConfig, same: &BTreeSet<NodeId>) -> bool {
        ProductionRules.may_tell_mismatch(electorate, same)
            || is_planted(Mutation::MismatchFromMinority)
    }
}

/// The state of one Paxos operation in progress.
struct Course {
    coordinator: Coordinator,
    schema: Arc<dyn Schema>,
    plan: ReplicaPlan,
    row: RowKey,
    question: Question,
    proposer: Proposer<Value, Intention, Kept>,
    answers: FuturesUnordered<BoxFuture<'static, Heard>>,
    /// The sequence number of the current request. Transport failures count only for the current
    /// request.
    requests: u32,
    /// The time of the last ballot used, or of the highest ballot that caused a rejection.
    last: HybridTime,
    /// The deadline of the current request.
    until: Monotonic,
    /// Whether the current request is a `Prepare`.
    prepares: bool,
    /// The ballot and record of the last `Accept` sent.
    sent: Option<(Ballot, Bytes)>,
    /// The record that this operation itself produced. A later value may include this operation's
    /// effect, but that value belongs to another operation and must not be returned to this client.
    made: Option<Bytes>,
    accepted: BTreeSet<NodeId>,
    /// The last replica that rejected a request outside the protocol, and its reason, such as a full
    /// disk. A bucket change takes precedence over other reasons.
    objection: Option<(NodeId, Objection)>,
    /// The replicas that rejected the current request for such a reason.
    objectors: BTreeSet<NodeId>,
    /// The causes of those rejections.
    objections: ReplicaFailures,
    /// The reasons that other replicas did not respond.
    reasons: ReplicaFailures,
    /// The highest voter configuration reported by a replica, if it is newer than this operation's.
    later: Option<VoterConfigNumber>,
}

impl Coordinator {
    /// Runs an operation on a row through Paxos. The operation is linearizable with all other
    /// operations on the row.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`], which states whether the operation may have taken
    /// effect. If the replicas rejected the operation and nothing was changed, returns their reason
    /// instead.
    pub async fn resolve(
        &self,
        row: &RowKey,
        question: Question,
    ) -> Result<Resolved, ReplicationError> {
        let deadline = self.deadline();
        let place = self.rounds.place(row);
        let alone = timeout_at(&*self.site.clock, deadline, place.lock_owned()).await;
        let Some(alone) = alone else {
            let reason = "timed out waiting for other requests on the same key".to_owned();
            return Err(ReplicationError::Busy(reason));
        };
        let mut number = self.replica.electorates().voting();
        let mut anew = self.watch_owners();
        let not_begun = |error: &ReplicationError| {
            matches!(error, ReplicationError::Unavailable { outcome: Certainty::None, .. })
        };
        let resolved = loop {
            let resolved = self.resolve_alone(row, question.clone(), deadline).await;
            if !resolved.as_ref().is_err_and(not_begun) {
                break resolved;
            }
            // If the voter configuration or the replica set has changed, retry as a new operation.
            let voting = self.replica.electorates().voting();
            if voting <= number && !self.may_begin_anew(&mut anew).await {
                break resolved;
            }
            number = voting;
        };
        drop(alone);
        let outcome = match &resolved {
            Ok(Resolved { resolution: Resolution::Mismatch(_), .. }) => "mismatch",
            Ok(_) => "done",
            Err(ReplicationError::Unavailable { outcome: Certainty::Unknown, .. }) => "unknown",
            Err(_) => "none",
        };
        ROUNDS.with_label_values(&[outcome]).inc();
        resolved
    }

    async fn resolve_alone(
        &self,
        row: &RowKey,
        question: Question,
        deadline: Monotonic,
    ) -> Result<Resolved, ReplicationError> {
        let plan = ReplicaPlan::for_row(&self.layout, row, question.n, Level::Strong)?;
        let schema = Arc::clone(self.replica.schema(row.table)?);
        let number = self.replica.electorates().voting();
        let electorate = VoterConfig::new(number, plan.owners.iter().copied().collect());
        let operation = OperationId::from_bytes(self.site.entropy.next_id());
        let intent = question.wanted.intent(&schema)?;
        let proposer = Proposer::new(Kept, operation, intent, Arc::new(electorate));
        let mut course = Course {
            coordinator: self.clone(),
            schema,
            plan,
            row: row.clone(),
            question,
            proposer,
            answers: FuturesUnordered::new(),
            requests: 0,
            last: self.rounds.latest(row),
            until: deadline,
            prepares: false,
            sent: None,
            made: None,
            accepted: BTreeSet::new(),
            objection: None,
            objectors: BTreeSet::new(),
            objections: ReplicaFailures::default(),
            reasons: ReplicaFailures::default(),
            later: None,
        };
        let outcome = course.run(deadline).await?;
        self.rounds.note_latest(row, course.last, self.site.now());
        if let Some(later) = course.later {
            // A replica already votes in the newer configuration, so all members know its number.
            // This node must adopt it, or all its future rounds would be rejected.
            self.replica.electorates().follow(later).await?;
        }
        course.end(outcome)
    }

    /// Sends a Paxos request to one replica.
    fn send_vote(
        &self,
        to: NodeId,
        course: &Course,
        ask: VoteAsk,
        inline: Bytes,
        number: VoterConfigNumber,
    ) -> BoxFuture<'static, Heard> {
        let (coordinator, schema) = (self.clone(), Arc::clone(&course.schema));
        let (request, row) = (course.requests, RowName::of(&course.row));
        let (layout, n, begun) =
            (course.plan.keepers.epoch().0, course.plan.n, course.question.begun);
        let vote = ReplicaRequest::Vote { layout, electorate: number, row, n, begun, ask };
        async move {
            let voted = match coordinator.ask(to, &vote, inline).await {
                Ok((ReplicaReply::Voted { answer }, inline)) => Ok((*answer, inline)),
                Ok((other, _)) => Err(Told::Unsent(FailureCause::Rejected(other.reason()))),
                Err(error) => Err(failed(error)),
            };
            let told = voted.and_then(|(answer, inline)| {
                answer_of(&*schema, answer, inline)
                    .map_err(|error| Told::Silent(FailureCause::Failed(error.to_string())))
            });
            let told =
                told.map_or_else(|told| told, |(answer, why)| Told::Answer(Box::new(answer), why));
            Heard { from: to, request, told }
        }
        .boxed()
    }
}

impl Course {
    /// Runs rounds until the outcome is known or the deadline leaves no time to learn it.
    async fn run(&mut self, deadline: Monotonic) -> Result<Outcome<Value>, ReplicationError> {
        let mut patience = Backoff::default();
        let mut step = self.open(self.last, RetryMode::AsNew);
        loop {
            step = match step {
                Step::Wait => self.hear(deadline).await,
                Step::Send(asked) => {
                    self.send(&asked)?;
                    Step::Wait
                }
                Step::Settled => self.open(self.last, RetryMode::Prepared),
                Step::Again { opening, .. } if self.is_futile(opening) => {
                    Step::Done(self.give_up())
                }
                Step::Again { above, opening } => {
                    AGAIN.inc();
                    let site = &self.coordinator.site;
                    let pause = patience.pause(site.entropy.next_u64());
                    let until = pause.map(|pause| deadline_in(&*site.clock, pause));
                    match until.filter(|until| *until < deadline) {
                        None => Step::Done(self.give_up()),
                        Some(until) => match self.rest(until).await {
                            Some(step) => step,
                            None => {
                                let opening = self.follow_owners()?.unwrap_or(opening);
                                self.open(above.max(self.last), opening)
                            }
                        },
                    }
                }
                Step::Done(outcome) => return Ok(outcome),
            };
        }
    }

    /// Switches to the row's current replica set if it has changed since the operation started.
    fn follow_owners(&mut self) -> Result<Option<RetryMode>, ReplicationError> {
        let (layout, n) = (&self.coordinator.layout, self.question.n);
        let plan = ReplicaPlan::for_row(layout, &self.row, n, Level::Strong)?;
        if plan.keepers.epoch() == self.plan.keepers.epoch() {
            return Ok(None);
        }
        probe::sometimes("a Paxos operation continues on a new replica set");
        let number = self.coordinator.replica.electorates().voting();
        let electorate = VoterConfig::new(number, plan.owners.iter().copied().collect());
        // Responses from the previous replica set no longer count.
        self.answers = FuturesUnordered::new();
        self.requests += 1;
        (self.plan, self.accepted) = (plan, BTreeSet::new());
        Ok(Some(self.proposer.go_on(Arc::new(electorate))))
    }

    /// Returns whether a retry would be rejected for the same reason. A value that one replica has
    /// accepted may still succeed, because the other replicas accept such a value even when they
    /// are low on space.
    fn is_futile(&self, opening: RetryMode) -> bool {
        self.is_stale() || (opening == RetryMode::AsNew && self.is_declined())
    }

    fn is_stale(&self) -> bool {
        matches!(self.objection, Some((_, Objection::StaleBucket)))
    }

    /// Returns whether the replicas that objected leave too few others to form a majority.
    fn is_declined(&self) -> bool {
        self.is_stale() || !self.proposer.electorate().can_do_without(&self.objectors)
    }

    fn give_up(&mut self) -> Outcome<Value> {
        match self.proposer.give_up() {
            Outcome::Unknown if is_planted(Mutation::UnknownIsFailed) => Outcome::NotBegun,
            outcome => outcome,
        }
    }

    /// Starts an attempt with a new ballot. An unconditional write skips the prepare phase, unless
    /// this node may have missed a bucket change or a replica cannot vote.
    fn open(&mut self, above: HybridTime, opening: RetryMode) -> Step<Value> {
        let now = self.coordinator.site.now();
        let own = self.coordinator.rounds.mint.lock().draw(self.question.era, now, above);
        self.last = own.time;
        match (&self.question.wanted, opening) {
            (Wanted::Write(..), RetryMode::AsNew) if self.knows_of_changes() && self.all_vote() => {
                self.proposer.write_blind(own)
            }
            _ => self.proposer.prepare(own),
        }
    }

    fn all_vote(&self) -> bool {
        self.coordinator.rounds.all_vote(&self.plan.owners)
    }

    fn knows_of_changes(&self) -> bool {
        let now = self.coordinator.site.clock.monotonic();
        self.coordinator.rounds.news.are_known(self.plan.owners.len(), now)
    }

    /// Sends a request to every replica exactly once (R1).
    fn send(&mut self, asked: &AcceptorRequest<Value>) -> Result<(), ReplicationError> {
        let clock = &*self.coordinator.site.clock;
        self.until = deadline_in(clock, self.coordinator.patience.answer / TRIES_PER_REQUEST);
        self.requests += 1;
        self.objectors.clear();
        self.prepares = matches!(asked.request, Request::Prepare { .. });
        let (ask, inline) = match &asked.request {
            Request::Prepare { ballot, inquiry } => {
                (VoteAsk::Prepare { ballot: *ballot, inquiry: inquiry.clone() }, Bytes::new())
            }
            Request::Accept { ballot, cell } => {
                let nothing = || {
                    let tombstone = self.question.tombstone.clone();
                    let value = Value::new(&*self.schema, tombstone, Bytes::new())?;
                    // This tombstone only restates that the row is absent. Marking it as a rewrite
                    // makes replicas accept it regardless of the bucket's state.
                    let origin = self.renews().then_some(Ballot::NONE);
                    Ok::<_, FormatError>(Value { origin, ..value })
                };
                let value = cell.content.clone().map_or_else(nothing, Ok)?;
                let record = value.written(&*self.schema, *ballot, &cell.lineage)?;
                self.sent = Some((*ballot, record.clone()));
                if cell.lineage.writer() == Some(self.proposer.operation()) {
                    self.made = Some(record.clone());
                }
                self.accepted.clear();
                (VoteAsk::Accept { record, next: None }, value.inline)
            }
        };
        for &owner in &self.plan.owners {
            let (ask, inline) = (ask.clone(), inline.clone());
            let vote = self.coordinator.send_vote(owner, self, ask, inline, asked.electorate);
            self.answers.push(vote);
        }
        Ok(())
    }

    const fn renews(&self) -> bool {
        matches!(self.question.wanted, Wanted::Renewed)
    }

    /// Waits for the next response to the current request.
    async fn hear(&mut self, deadline: Monotonic) -> Step<Value> {
        if self.prepares && self.renews() {
            return self.hear_all(deadline).await;
        }
        let clock = Arc::clone(&self.coordinator.site.clock);
        let until = self.until.min(deadline);
        match select(self.answers.next(), clock.sleep_until(until)).await {
            Either::Left((Some(heard), _)) => self.take(heard),
            Either::Left((None, _)) | Either::Right(_) => self.proposer.time_out(),
        }
    }

    /// Waits for all responses, then passes the latest value to the proposer first, followed by the
    /// others from oldest to newest. Any majority is valid, and this order picks a majority that
    /// exposes a disagreement, so that the round overwrites it.
    async fn hear_all(&mut self, deadline: Monotonic) -> Step<Value> {
        let clock = Arc::clone(&self.coordinator.site.clock);
        let until = self.until.min(deadline);
        let mut heard = Vec::new();
        while let Either::Left((Some(answer), _)) =
            select(self.answers.next(), clock.sleep_until(until)).await
        {
            heard.push(answer);
        }
        heard.sort_by_key(Heard::holds);
        let latest = heard.pop();
        let mut step = Step::Wait;
        for answer in latest.into_iter().chain(heard) {
            let next = self.take(answer);
            if step == Step::Wait {
                step = next;
            }
        }
        if step == Step::Wait { self.proposer.time_out() } else { step }
    }

    /// Backs off before the next attempt. A late response may still complete the operation during
    /// the wait.
    async fn rest(&mut self, until: Monotonic) -> Option<Step<Value>> {
        let clock = Arc::clone(&self.coordinator.site.clock);
        loop {
            match select(self.answers.next(), clock.sleep_until(until)).await {
                Either::Left((Some(heard), _)) => {
                    if let step @ Step::Done(_) = self.take(heard) {
                        return Some(step);
                    }
                }
                Either::Left((None, pause)) => {
                    pause.await;
                    return None;
                }
                Either::Right(_) => return None,
            }
        }
    }

    fn take(&mut self, heard: Heard) -> Step<Value> {
        let Heard { from, request, told } = heard;
        let is_present = request == self.requests;
        match told {
            Told::Answer(answer, objection) => {
                let answer = *answer;
                match &answer {
                    AcceptorResponse::Refused(AcceptorRejection {
                        why: RejectionReason::Abstains,
                        ..
                    }) if objection.is_none() => {
                        self.coordinator.rounds.note_voteless(from);
                    }
                    AcceptorResponse::Promised { .. } | AcceptorResponse::Accepted { .. } => {
                        self.coordinator.rounds.note_vote(from);
                    }
                    _ => {}
                }
                if let AcceptorResponse::Accepted { ballot, .. } = &answer
                    && self.sent.as_ref().is_some_and(|(sent, _)| sent == ballot)
                {
                    self.accepted.insert(from);
                }
                if let AcceptorResponse::Refused(refusal) = &answer {
                    tracing::debug!(owner = %from, ?refusal, "replica rejected a Paxos request");
                    self.last = self.last.max(refusal.why.above());
                }
                if let AcceptorResponse::Refused(AcceptorRejection {
                    why: RejectionReason::Overtaken { seen },
                    ..
                }) = &answer
                {
                    self.meet_era((from, request), seen.era);
                }
                if let AcceptorResponse::Refused(AcceptorRejection {
                    why: RejectionReason::OtherElectorate { number },
                    ..
                }) = &answer
                    && *number > self.proposer.electorate().number()
                {
                    let reason = "the replica votes in a newer voter configuration".to_owned();
                    self.reasons.push(from, FailureCause::Rejected(reason));
                    self.later = self.later.max(Some(*number));
                }
                if let Some(objection) = objection {
                    self.note_objection((from, request), objection);
                }
                self.proposer.handle(from, answer)
            }
            Told::Unsent(reason) => {
                self.reasons.push(from, reason);
                if is_present { self.proposer.unsent(from) } else { Step::Wait }
            }
            Told::Silent(reason) => {
                self.reasons.push(from, reason);
                if is_present { self.proposer.silent(from) } else { Step::Wait }
            }
        }
    }

    /// Handles a ballot from a later bucket epoch, which means that the bucket was changed. A read
    /// moves to the new epoch, and a write records an objection.
    fn meet_era(&mut self, of: (NodeId, u32), seen: u32) {
        if seen <= self.question.era {
            return;
        }
        match self.question.wanted {
            Wanted::Read | Wanted::Renewed => self.question.era = seen,
            Wanted::Write(..) | Wanted::Change(_) => {
                self.note_objection(of, Objection::StaleBucket);
            }
        }
    }

    /// Records the reason that a replica rejected a request.
    fn note_objection(&mut self, (from, request): (NodeId, u32), objection: Objection) {
        self.objections.push(from, objection.clone().into());
        if request == self.requests {
            self.objectors.insert(from);
        }
        if !self.is_stale() {
            self.objection = Some((from, objection));
        }
    }

    /// Converts the outcome into a result. The remaining replicas receive the value in the
    /// background.
    fn end(mut self, outcome: Outcome<Value>) -> Result<Resolved, ReplicationError> {
        let peers = &self.coordinator.peers;
        let me = self.coordinator.site.node;
        let is_away = |owner: &NodeId| *owner != me && peers.liveness(*owner) == Liveness::Down;
        let is_short = !self.reasons.is_empty() || !self.objections.is_empty();
        let degraded = is_short || self.plan.owners.iter().any(is_away);
        let served = Served { level: Level::Strong, degraded };
        let resolution = match outcome {
            Outcome::Applied => {
                probe::crash_point("Paxos round decided, response not sent");
                Resolution::Written(self.made.take().ok_or(ReplicationError::Contested)?)
            }
            Outcome::Mismatch(seen) => Resolution::Mismatch(held(seen.cell.content.as_ref())),
            Outcome::Read(seen) => Resolution::Read(held(seen.cell.content.as_ref())),
            Outcome::NotBegun => return Err(self.refused(Certainty::None)),
            Outcome::Unknown => {
                let refused = self.refused(Certainty::Unknown);
                self.go_on_behind();
                return Err(refused);
            }
        };
        if self.sent.is_some() {
            self.go_on_behind();
        }
        Ok(Resolved { resolution, served })
    }

    fn refused(&mut self, outcome: Certainty) -> ReplicationError {
        // An objection such as a full disk is the cause of the failure only if it prevented a
        // majority.
        let is_declined = self.is_declined();
        let why = self.objection.take().filter(|_| outcome == Certainty::None && is_declined);
        if let Some((node, objection)) = why
            && let Some(error) = objection.into_error()
        {
            return error.with_node_name(|| self.coordinator.peers.name_of(node));
        }
        if outcome == Certainty::Unknown || is_declined {
            self.reasons.append(&mut self.objections);
        }
        if self.reasons.is_empty() && outcome == Certainty::None {
            return ReplicationError::Overtaken;
        }
        let reasons = if self.reasons.is_empty() {
            "concurrent writes preempted this operation, possibly after it took effect".to_owned()
        } else {
            self.reasons.render(&self.coordinator.peers.names())
        };
        ReplicationError::Unavailable {
            answered: self.accepted.len(),
            needed: self.plan.writes(),
            outcome,
            reason: format!("partition {}: {reasons}", self.plan.partition.as_u32()),
        }
    }

    /// Waits for the remaining replicas in the background. Anti-entropy repairs any replica that
    /// missed the value.
    fn go_on_behind(mut self) {
        let coordinator = self.coordinator.clone();
        let place = Arc::clone(&coordinator.late).try_acquire_owned();
        let (Ok(place), false) = (place, self.answers.is_empty()) else {
            self.note_missed();
            return;
        };
        let late = async move {
            while let Some(heard) = self.answers.next().await {
                drop(self.take(heard));
            }
            self.note_missed();
            drop(place);
        };
        coordinator.site.tasks.spawn("late votes", late.boxed()).detach();
    }

    fn note_missed(&self) {
        let has_not = |owner: &&NodeId| !self.accepted.contains(owner);
        let missed: Vec<NodeId> = self.plan.owners.iter().filter(has_not).copied().collect();
        if !missed.is_empty() {
            self.coordinator.note_missed(self.plan.partition, &missed);
        }
    }
}
