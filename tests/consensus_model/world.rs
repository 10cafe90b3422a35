//! The Paxos model's state and transitions. It runs the production acceptors and proposers, and
//! delivers their messages in every possible order.
//!
//! A lost message is modelled as one that is never delivered. A crashed coordinator is modelled as
//! one whose remaining messages are never delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_base::causality::HybridTime;
use quorate_base::consensus::rules::OperationKind;
use quorate_base::consensus::{
    AcceptHistory, Accepted, Acceptor, AcceptorRequest, AcceptorResponse, Ballot, Effect, Intent,
    ObservedValue, Offer, Outcome, PartitionVoteState, Proposer, RegisterValue, Request, RetryMode,
    Step, VoteMemory, VoterConfig, VoterConfigNumber, labelled, majority,
};
use quorate_base::types::OperationId;
use stateright::{Model, Property};

use crate::history::{Event, ObservedResult, RegisterOperation, is_linearizable};
use crate::plan::{
    ALL_NODES, Content, Edit, FaultyRules, Mutation, Op, Plan, Start, TimeoutMode, node, number,
};

/// The fence that the faulty fence-based rebuild raises.
const REBUILT_FENCE: HybridTime = HybridTime(1);

/// The storage nodes.
const NODES: [u8; 3] = [1, 2, 3];

/// The name of the safety property that every plan must satisfy.
pub(crate) const SAFETY_PROPERTY: &str = "no safety violation";

type Coordinator = Proposer<Content, Edit, FaultyRules>;

/// A message in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Message {
    /// A request to an acceptor. `from` is the operation whose coordinator sent it, or `None` for
    /// anti-entropy.
    Request { to: u8, from: Option<usize>, request_message: AcceptorRequest<Content> },
    /// An accept that is valid only on a node that holds the value at `base`.
    Offer { to: u8, from: usize, base: Option<Ballot>, accept: AcceptorRequest<Content> },
    /// A fast read of a node's accepted value.
    Read { to: u8, from: usize },
    /// A response to an operation's coordinator.
    Response { to: usize, from: u8, response: AcceptorResponse<Content> },
}

/// One storage node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) vote_state: PartitionVoteState,
    pub(crate) acceptor: Acceptor<Content>,
    /// A bit mask of the replaced versions that the node stores.
    rows: u8,
    /// The state on disk, if it differs from the state in memory. Only planted faults cause a
    /// difference.
    disk: Option<Acceptor<Content>>,
    /// Responses that wait for an fsync.
    deferred_responses: Vec<(usize, AcceptorResponse<Content>)>,
}

/// The progress of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::large_enum_variant, reason = "a box would slow down the cloning of states")]
enum Stage {
    Waiting,
    Running {
        coordinator: Coordinator,
        read_responses: FastReadResponses,
        attempts: u8,
        ballot_time: u64,
        pause: Option<Pause>,
    },
    Finished {
        outcome: Outcome<Content>,
        attempts: u8,
    },
}

/// The responses to a fast read, or `None` for any other operation.
type FastReadResponses = Option<BTreeMap<u8, Option<Accepted<Content>>>>;

/// The reason why a coordinator is waiting to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Pause {
    Disagreement,
    Retry { above: u64, opening: RetryMode },
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Client {
    /// A bit mask of the operations that completed before this one began.
    after: u16,
    stage: Stage,
    /// The offer of the current attempt, and its accept.
    offer: Option<Box<(Offer, AcceptorRequest<Content>)>>,
}

impl Client {
    fn result(&self) -> Option<&Outcome<Content>> {
        match &self.stage {
            Stage::Finished { outcome, .. } => Some(outcome),
            _ => None,
        }
    }
}

/// A safety violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Violation {
    NotLinearizable,
    TwoValuesOfOneBallot,
    BrokenChain,
    BallotDecreased,
    VersionLost,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ModelState {
    pub(crate) nodes: Vec<Node>,
    clients: Vec<Client>,
    messages: BTreeSet<Arc<Message>>,
    /// The operation whose new messages are delivered next. Delivering them first reduces the state
    /// space. No behaviour is lost, because the coordinator's last step could equally have happened
    /// just before one of those deliveries.
    next_operation: Option<usize>,
    /// The number of nodes that have received anything. The untouched nodes are symmetric, so only
    /// the first of them is explored.
    touched: u8,
    replays: u8,
    /// Whether node 1 has shown the first operation's blind write to another operation.
    observed: bool,
    verified: bool,
    wiped: bool,
    /// The number of the latest decided voter configuration.
    decided: u64,
    /// The values that the wiped node has copied from each replica.
    copied: BTreeMap<u8, Option<Accepted<Content>>>,
    pub(crate) violation: Option<Violation>,
}

/// Whether a response is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseDelivery {
    Lost,
    Delivered,
}

/// A state transition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Begin {
        op: usize,
        time: u64,
        config_number: u64,
    },
    Retry {
        op: usize,
        time: u64,
    },
    Stop {
        op: usize,
    },
    TimeOut {
        op: usize,
    },
    /// Delivers a message. Its response is delivered in the same step, unless it is lost or the
    /// plan delays responses.
    Deliver {
        message: Arc<Message>,
        response: ResponseDelivery,
    },
    Replay {
        from: u8,
        to: u8,
    },
    Sync(u8),
    Crash(u8),
    Fence(u8),
    Verify,
    Purge(u8),
    Decide,
    Learn(u8),
    Copy(u8),
    Wipe,
    Rebuild,
}

impl Plan {
    fn voter_config(number: u64) -> VoterConfig {
        VoterConfig::new(VoterConfigNumber(number), NODES.map(node).into())
    }

    fn ballot(&self, op: usize, attempts: u8, time: u64) -> Ballot {
        let twice = self.has_fault(Mutation::BallotComesTwice);
        let name = if twice { 0x10 } else { 0x10 + op as u8 };
        let (time, serial) = (HybridTime(time), 1 + u64::from(attempts));
        let era = self.ops[op].era + u32::from(self.ops[op].withdraws && attempts > 0);
        Ballot { era, time, node: node(name), boot: 1, serial }
    }

    fn operation_id(&self, op: usize) -> OperationId {
        let is_mislabelled = self.has_fault(Mutation::OverwrittenByChange);
        let kind = if is_mislabelled { OperationKind::Write } else { self.ops[op].intent.kind() };
        labelled(OperationId::from_bytes([op as u8 + 1; 16]), kind, self.ops[op].era)
    }

    /// Records that a node showed its value to an operation.
    fn observe(&self, state: &mut ModelState, op: usize, name: u8) {
        let held = state.nodes[0].acceptor.accepted().map(|it| it.ballot);
        state.observed |= self.watched
            && held.is_some_and(|it| it == self.ballot(0, 0, it.time.0))
            && (name == 1 && op != 0)
            && matches!(state.clients[0].stage, Stage::Running { .. })
            && !self.has_fault(Mutation::ObserverOverlooked);
    }

    fn begin(&self, state: &mut ModelState, op: usize, time: u64, config_number: u64) {
        let plan = self.ops[op];
        let id = self.operation_id(op);
        let voters = Arc::new(Self::voter_config(config_number));
        let mut coordinator = Proposer::new(self.rules(), id, plan.intent, voters);
        let ballot = self.ballot(op, 0, time);
        let (step, read_responses) = match plan.start {
            Start::Read => (Step::Wait, Some(BTreeMap::new())),
            Start::Blind => (coordinator.write_blind(ballot), None),
            Start::Full | Start::Offer(_) => (coordinator.prepare(ballot), None),
        };
        if read_responses.is_some() {
            let request_message = NODES.into_iter().filter(|name| self.reaches(op, *name));
            let request_message =
                request_message.map(|to| Arc::new(Message::Read { to, from: op }));
            state.messages.extend(request_message);
        }
        state.clients[op].after = state.finished();
        let stage = Stage::Running {
            coordinator,
            read_responses,
            attempts: 1,
            ballot_time: time,
            pause: None,
        };
        state.clients[op].stage = stage;
        match (plan.start, step) {
            (Start::Offer(local), Step::Send(prepare)) => self.offer(state, op, local, prepare),
            (_, step) => {
                state.next_operation = Some(op);
                self.execute_step(state, op, step);
            }
        }
    }

    /// Runs `prepare` on the coordinator's node. Then sends the other nodes an offer, or `prepare`
    /// if no offer is possible.
    fn offer(
        &self,
        state: &mut ModelState,
        op: usize,
        local: u8,
        prepare: AcceptorRequest<Content>,
    ) {
        let before = state.nodes.clone();
        if let Some(response) = self.handle_request(state, local, Some(op), prepare.clone()) {
            self.deliver_response(state, op, local, response);
        }
        if self.has_fault(Mutation::OfferWithoutPromise) {
            state.nodes = before;
        }
        let Stage::Running { coordinator, .. } = &mut state.clients[op].stage else { return };
        let offer = coordinator.offer();
        for to in NODES.into_iter().filter(|name| *name != local && self.reaches(op, *name)) {
            state.messages.insert(Arc::new(match offer.clone() {
                Some((offer, accept)) => {
                    Message::Offer { to, from: op, base: offer.base(), accept }
                }
                None => Message::Request { to, from: Some(op), request_message: prepare.clone() },
            }));
        }
        state.clients[op].offer = offer.map(Box::new);
    }

    /// Updates an operation's offer, and sends the accepts that the offer releases.
    fn advance_offer(&self, state: &mut ModelState, op: usize, update: impl FnOnce(&mut Offer)) {
        let Some((offer, accept)) = state.clients[op].offer.as_deref_mut() else { return };
        update(offer);
        for voter in offer.release(&self.rules()) {
            let (to, request_message) = (voter.as_bytes()[0], accept.clone());
            state.messages.insert(Arc::new(Message::Request {
                to,
                from: Some(op),
                request_message,
            }));
        }
    }

    /// Handles the response of a node that declined an operation's offer.
    fn decline(&self, state: &mut ModelState, op: usize, from: u8) {
        self.advance_offer(state, op, |offer| offer.record_decline(node(from)));
        if let Client { stage: Stage::Running { coordinator, .. }, offer: Some(_), .. } =
            &mut state.clients[op]
        {
            let step = coordinator.unsent(node(from));
            self.execute_step(state, op, step);
        }
    }

    /// Returns whether an operation's requests can reach a node.
    fn reaches(&self, op: usize, name: u8) -> bool {
        self.ops[op].reach & (1 << (name - 1)) != 0
    }

    fn retry(&self, state: &mut ModelState, op: usize, time: u64) {
        let withdraws = self.ops[op].withdraws;
        let blindly = self.ops[op].start == Start::Blind && !withdraws;
        state.clients[op].offer = None;
        let Stage::Running { coordinator, read_responses, attempts, ballot_time, pause } =
            &mut state.clients[op].stage
        else {
            return;
        };
        let ballot = self.ballot(op, *attempts, time);
        let again = matches!(pause, Some(Pause::Retry { opening: RetryMode::AsNew, .. }));
        (*read_responses, *attempts, *ballot_time, *pause) = (None, *attempts + 1, time, None);
        if withdraws {
            coordinator.withdraw();
        }
        let step = match again && blindly {
            true => coordinator.write_blind(ballot),
            false => coordinator.prepare(ballot),
        };
        state.next_operation = Some(op);
        self.execute_step(state, op, step);
    }

    /// Handles one node's response to a fast read. The read may return a value that a majority
    /// holds, and otherwise falls back to a Paxos round (rule 5).
    fn read(&self, state: &mut ModelState, op: usize, from: u8) {
        self.observe(state, op, from);
        let replica = &state.nodes[usize::from(from - 1)];
        let Stage::Running { read_responses: Some(held), attempts, pause, .. } =
            &mut state.clients[op].stage
        else {
            return;
        };
        if replica.vote_state.memory == VoteMemory::Lost {
            return;
        }
        held.insert(from, replica.acceptor.current_value(&replica.vote_state).cloned());
        let quorum = majority(NODES.len());
        let needed = if self.has_fault(Mutation::FastReadOfTheGreatest) { 1 } else { quorum };
        let ballot = |held: &Option<Accepted<Content>>| held.as_ref().map(|held| held.ballot);
        let agrees = |one: &&Option<Accepted<Content>>| {
            held.values().filter(|other| ballot(other) == ballot(one)).count() >= needed
        };
        match held.values().find(agrees) {
            Some(read) => {
                let cell = read.as_ref().map_or(RegisterValue::NOTHING, |read| read.cell.clone());
                let outcome = Outcome::Read(ObservedValue { ballot: ballot(read), cell });
                state.clients[op].stage = Stage::Finished { outcome, attempts: *attempts };
            }
            None if held.len() >= quorum => *pause = Some(Pause::Disagreement),
            None => {}
        }
    }

    /// Acts as the driver and executes the proposer's next step.
    fn execute_step(&self, state: &mut ModelState, op: usize, step: Step<Content>) {
        let Stage::Running { pause, attempts, .. } = &mut state.clients[op].stage else {
            return;
        };
        match step {
            Step::Wait => {}
            Step::Settled => *pause = Some(Pause::Disagreement),
            Step::Again { above, opening } => {
                *pause = Some(Pause::Retry { above: above.0, opening });
            }
            Step::Send(request_message) => {
                for name in NODES.into_iter().filter(|name| self.reaches(op, *name)) {
                    let request_message = request_message.clone();
                    let request = Message::Request { to: name, from: Some(op), request_message };
                    state.messages.insert(Arc::new(request));
                }
            }
            Step::Done(outcome) => {
                state.clients[op].stage = Stage::Finished { outcome, attempts: *attempts };
            }
        }
    }

    fn deliver(&self, state: &mut ModelState, message: &Arc<Message>, delivery: ResponseDelivery) {
        if !self.duplicates {
            state.messages.remove(message);
        }
        match &**message {
            Message::Response { to, from, response } => {
                self.deliver_response(state, *to, *from, response.clone())
            }
            Message::Offer { to, from, base, accept } => {
                let Node { acceptor, vote_state, .. } = &state.nodes[usize::from(to - 1)];
                if acceptor.admits_offer(&self.rules(), vote_state, ballot_of(accept), *base) {
                    let request_message = accept.clone();
                    let accept = Message::Request { to: *to, from: Some(*from), request_message };
                    self.deliver(state, &Arc::new(accept), delivery);
                } else if delivery == ResponseDelivery::Delivered {
                    // A decline is evidence only because the offer is sent once (R1).
                    state.messages.remove(message);
                    self.decline(state, *from, *to);
                }
            }
            Message::Read { to, from } => {
                state.touched = state.touched.max(*to);
                self.read(state, *from, *to);
            }
            Message::Request { to, from, request_message } => {
                state.touched = state.touched.max(*to);
                let Some(response) =
                    self.handle_request(state, *to, *from, request_message.clone())
                else {
                    return;
                };
                if let (Some(op), ResponseDelivery::Lost) = (*from, delivery)
                    && self.has_fault(Mutation::SilenceTakenForUnsent)
                    && let Stage::Running { coordinator, .. } = &mut state.clients[op].stage
                {
                    let step = coordinator.unsent(node(*to));
                    return self.execute_step(state, op, step);
                }
                let Some(from) = from.filter(|_| delivery == ResponseDelivery::Delivered) else {
                    return;
                };
                match self.delayed {
                    true => {
                        let response = Message::Response { to: from, from: *to, response };
                        state.messages.insert(Arc::new(response));
                    }
                    false => self.deliver_response(state, from, *to, response),
                }
            }
        }
    }

    fn deliver_response(
        &self,
        state: &mut ModelState,
        op: usize,
        from: u8,
        response: AcceptorResponse<Content>,
    ) {
        self.advance_offer(state, op, |offer| offer.record_response(&response));
        if let Stage::Running { coordinator, .. } = &mut state.clients[op].stage {
            let is_promise = matches!(response, AcceptorResponse::Promised { .. });
            if self.watched && (op, from) == (0, 1) && is_promise && !state.observed {
                coordinator.record_unobserved(node(from));
            }
            let step = coordinator.handle(node(from), response);
            self.execute_step(state, op, step);
        }
    }

    /// Runs a request on one node. Returns the response, or `None` if it must wait for an fsync.
    fn handle_request(
        &self,
        state: &mut ModelState,
        to: u8,
        from: Option<usize>,
        request_message: AcceptorRequest<Content>,
    ) -> Option<AcceptorResponse<Content>> {
        if let (Some(op), Request::Prepare { .. }) = (from, &request_message.request) {
            self.observe(state, op, to);
        }
        let rules = self.rules();
        let replica = &mut state.nodes[usize::from(to - 1)];
        // A node that is behind learns the decided voter configuration before it responds (rule
        // 12).
        replica.vote_state.electorate =
            replica.vote_state.electorate.max(request_message.electorate);
        let lost = match &request_message.request {
            Request::Prepare { .. } => self.has_fault(Mutation::PromiseNotStored),
            Request::Accept { .. } => self.has_fault(Mutation::AcceptNotStored),
        };
        let exposes_unsynced = self.has_fault(Mutation::ReadShowsWhatIsNotStored);
        let before = replica.acceptor.clone();
        let forced = from.is_none() && self.has_fault(Mutation::ReplayIgnoresPromise);
        let effect = match forced {
            true => self.force(replica, request_message),
            false => replica.acceptor.handle(&rules, &replica.vote_state, request_message),
        };
        let stores = matches!(effect, Effect::StoreThenAnswer(_));
        let response = effect.into_answer();
        let now = (replica.acceptor.promised(), replica.acceptor.accepted().map(|at| at.ballot));
        let was = (before.promised(), before.accepted().map(|at| at.ballot));
        let held = |acceptor: &Acceptor<Content>| {
            acceptor.accepted().map(|at| (at.cell.lineage.writer(), at.cell.content))
        };
        // The same version at another ballot is not a new version (R7).
        if self.versioned
            && let (Some((old, Some(content))), Some((new, _))) =
                (held(&before), held(&replica.acceptor))
            && old != new
        {
            replica.rows |= 1 << content.0;
        }
        if now.0 < was.0 || now.1 < was.1 || Some(now.0) < now.1 {
            state.violation.get_or_insert(Violation::BallotDecreased);
        }
        if stores && (lost || exposes_unsynced) {
            replica.disk.get_or_insert(before);
        } else if stores {
            replica.disk = None;
        }
        match (from, stores && exposes_unsynced) {
            (Some(from), true) => {
                replica.deferred_responses.push((from, response));
                None
            }
            _ => Some(response),
        }
    }

    /// Applies an action that is not part of a client operation.
    fn apply_background_action(&self, state: &mut ModelState, action: &Action) -> Option<()> {
        let at = |name: u8| usize::from(name - 1);
        match *action {
            Action::Sync(name) => {
                state.nodes[at(name)].disk = None;
                for (op, response) in std::mem::take(&mut state.nodes[at(name)].deferred_responses)
                {
                    self.deliver_response(state, op, name, response);
                }
            }
            Action::Crash(name) => {
                state.nodes[at(name)].deferred_responses.clear();
                let disk = state.nodes[at(name)].disk.take()?;
                state.nodes[at(name)].acceptor = disk;
            }
            Action::Fence(name) => {
                state.nodes[at(name)].vote_state.fence = HybridTime(self.watermark?);
                state.touched = state.touched.max(name);
            }
            Action::Verify => state.verified = true,
            Action::Purge(name) => self.purge(state, name, self.watermark?),
            Action::Decide => state.decided += 1,
            Action::Learn(name) if self.has_fault(Mutation::RebuiltByFence) => {
                state.nodes[at(name)].vote_state.fence = REBUILT_FENCE;
            }
            Action::Learn(name) => {
                state.nodes[at(name)].vote_state.electorate = VoterConfigNumber(state.decided);
            }
            Action::Wipe => {
                state.wiped = true;
                let voting = self.has_fault(Mutation::WipedVotes);
                let memory = if voting { VoteMemory::Whole } else { VoteMemory::Lost };
                let vote_state = PartitionVoteState { memory, ..self.initial_vote_state() };
                let acceptor = Acceptor::default();
                state.nodes[0] = Node {
                    vote_state,
                    acceptor,
                    rows: 0,
                    disk: None,
                    deferred_responses: Vec::new(),
                };
            }
            Action::Rebuild => self.rebuild(state),
            Action::Copy(name) => {
                let node = &state.nodes[at(name)];
                let current = node.acceptor.current_value(&node.vote_state).cloned();
                state.copied.insert(name, current);
            }
            Action::Begin { .. }
            | Action::Retry { .. }
            | Action::Stop { .. }
            | Action::TimeOut { .. }
            | Action::Deliver { .. }
            | Action::Replay { .. } => return None,
        }
        Some(())
    }

    /// Models faulty anti-entropy that copies a value despite a later promise.
    fn force(
        &self,
        replica: &mut Node,
        request_message: AcceptorRequest<Content>,
    ) -> Effect<Content> {
        let Request::Accept { ballot, .. } = &request_message.request else {
            return replica.acceptor.handle(&self.rules(), &replica.vote_state, request_message);
        };
        if replica.acceptor.accepted().is_some_and(|at| at.ballot >= *ballot) {
            return replica.acceptor.handle(&self.rules(), &replica.vote_state, request_message);
        }
        let rules = self.rules().with(Mutation::AcceptIgnoresPromise);
        replica.acceptor.handle(&rules, &replica.vote_state, request_message)
    }

    fn purge(&self, state: &mut ModelState, name: u8, watermark: u64) {
        state.touched = state.touched.max(name);
        let alone = self.has_fault(Mutation::FloorRaisedAlone);
        let node = &mut state.nodes[usize::from(name - 1)];
        let watermark = HybridTime(watermark);
        if alone {
            node.vote_state.fence = node.vote_state.fence.max(watermark);
        }
        node.vote_state.purged = watermark;
        if node.acceptor.current_value(&node.vote_state).is_none() {
            node.acceptor.lose();
            if node.acceptor.promised().time <= watermark {
                node.acceptor = Acceptor::default();
            }
        }
    }

    fn may_purge(&self, state: &ModelState) -> bool {
        state.verified
            || self.has_fault(Mutation::FloorRaisedAlone)
            || self.has_fault(Mutation::PurgeWithoutProof) && state.all_fenced()
    }

    fn may_verify(&self, state: &ModelState, watermark: u64) -> bool {
        let fenced = state.all_fenced() || self.has_fault(Mutation::ProofBeforeFence);
        let held = |node: &Node| node.acceptor.accepted().map(|at| at.ballot);
        let old = state.nodes.iter().filter_map(held).find(|at| at.time.0 <= watermark);
        let has_vote_state =
            state.nodes.iter().all(|node| node.vote_state.memory == VoteMemory::Whole);
        !state.verified
            && has_vote_state
            && fenced
            && state.nodes.iter().all(|node| old.is_none() || held(node) == old)
    }

    /// Returns whether a new voter configuration may be decided for the wiped node.
    fn may_decide(&self, state: &ModelState) -> bool {
        state.wiped && state.decided == 1 && !self.has_fault(Mutation::RebuiltByFence)
    }

    /// Merges the copied values into the wiped node and restores its vote.
    fn rebuild(&self, state: &mut ModelState) {
        let copied = std::mem::take(&mut state.copied).into_values().flatten();
        let held = copied.max_by_key(|held| held.ballot);
        let theirs = held.as_ref().map(|held| held.ballot);
        let number = VoterConfigNumber(state.decided);
        state.nodes[0].vote_state.electorate = state.nodes[0].vote_state.electorate.max(number);
        if let Some(Accepted { ballot, cell }) = held {
            let request = Request::Accept { ballot, cell };
            let config_number = state.nodes[0].vote_state.electorate;
            self.handle_request(
                state,
                1,
                None,
                AcceptorRequest { electorate: config_number, request },
            );
        }
        if !self.has_fault(Mutation::RebuiltWithoutFloor) {
            self.copy_watermarks(state, theirs);
        }
        state.nodes[0].vote_state.memory = VoteMemory::Whole;
        if self.has_fault(Mutation::RebuiltByFence) {
            state.nodes[0].vote_state.fence = REBUILT_FENCE;
        }
    }

    /// Copies the other nodes' fence and purge watermark to the wiped node, and erases the wiped
    /// node's value if the others have purged that value (rule 11).
    fn copy_watermarks(&self, state: &mut ModelState, theirs: Option<Ballot>) {
        let of = |index: usize| state.nodes[index].vote_state;
        let fence = of(1).fence.max(of(2).fence);
        let purged = of(1).purged.max(of(2).purged);
        let own = &mut state.nodes[0];
        own.vote_state = PartitionVoteState { fence, purged, ..own.vote_state };
        let old = own.acceptor.accepted().is_some_and(|held| held.ballot.time <= purged);
        if old && theirs.is_none() {
            own.acceptor = Acceptor::default();
        }
    }

    fn initial_vote_state(&self) -> PartitionVoteState {
        let none = HybridTime(0);
        let (voter_config, memory) = (VoterConfigNumber(1), VoteMemory::Whole);
        PartitionVoteState { electorate: voter_config, memory, fence: none, purged: none }
    }

    /// Returns the initial acceptors. In a legacy plan, the first two hold an acknowledged
    /// last-write-wins write with a timestamp in the future.
    fn acceptors(&self) -> Vec<Acceptor<Content>> {
        if !self.legacy {
            return vec![Acceptor::default(); NODES.len()];
        }
        let ballot_at = |time| Ballot { time: HybridTime(time), node: node(0x20), ..Ballot::NONE };
        let written = [(9, 1), (9, 1), (1, 7)];
        let held = |(time, content)| {
            let cell = RegisterValue { content: Some(Content(content)), ..RegisterValue::NOTHING };
            let accepted = Accepted { ballot: ballot_at(time), cell };
            Acceptor::from_parts(Ballot::NONE, Some(accepted), AcceptHistory::default())
        };
        written.map(held).to_vec()
    }

    fn wipe_actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        if !self.wiped {
            return;
        }
        if !state.wiped {
            let finished = |op: usize| matches!(state.clients[op].stage, Stage::Finished { .. });
            if self.wiped_after.is_none_or(finished) {
                actions.push(Action::Wipe);
            }
            return;
        }
        let fences = self.has_fault(Mutation::RebuiltByFence);
        for name in [2, 3] {
            let replica = &state.nodes[usize::from(name - 1)];
            let behind = replica.vote_state.electorate.0 < state.decided;
            if behind && !fences || fences && replica.vote_state.fence < REBUILT_FENCE {
                actions.push(Action::Learn(name));
            } else if state.nodes[0].vote_state.memory == VoteMemory::Lost
                && !state.copied.contains_key(&name)
                && (state.decided == 2 || fences)
            {
                actions.push(Action::Copy(name));
            }
            if behind
                && self.has_fault(Mutation::RebuiltTooSoon)
                && !state.copied.contains_key(&name)
            {
                actions.push(Action::Copy(name));
            }
        }
        let needed = if self.has_fault(Mutation::RebuiltFromOne) { 1 } else { 2 };
        let lost = state.nodes[0].vote_state.memory == VoteMemory::Lost;
        if lost && state.copied.len() >= needed {
            actions.push(Action::Rebuild);
        }
    }

    fn op_actions(&self, state: &ModelState, op: usize, actions: &mut Vec<Action>) {
        let (client, plan) = (&state.clients[op], self.ops[op]);
        match &client.stage {
            Stage::Waiting => {
                let ready = plan.after.is_none_or(|earlier| {
                    matches!(state.clients[earlier].stage, Stage::Finished { .. })
                });
                for config_number in (1..=state.decided).filter(|_| ready) {
                    let timed = !matches!(plan.start, Start::Read);
                    let times = if timed { plan.times.0..=plan.times.1 } else { 0..=0 };
                    actions.extend(times.map(|time| Action::Begin { op, time, config_number }));
                }
            }
            Stage::Running { attempts, ballot_time, pause, .. } => {
                let above = match pause {
                    None => {
                        if plan.timeout_mode == TimeoutMode::AnyTime && *attempts < plan.tries {
                            actions.push(Action::TimeOut { op });
                        }
                        return;
                    }
                    Some(Pause::Disagreement) => 0,
                    Some(Pause::Retry { above, .. }) => *above,
                };
                let min_time = above.max(*ballot_time) + 1;
                let may_retry = *attempts < plan.tries
                    || (plan.tries > 0 && matches!(pause, Some(Pause::Disagreement)));
                let times = min_time..=self.time_max;
                actions.extend(times.filter(|_| may_retry).map(|time| Action::Retry { op, time }));
                if plan.register_operation() != RegisterOperation::Read {
                    actions.push(Action::Stop { op });
                }
            }
            Stage::Finished { .. } => {}
        }
    }

    /// Adds an action for every deliverable message, optionally limited to one operation.
    fn deliveries(&self, state: &ModelState, only: Option<usize>, actions: &mut Vec<Action>) {
        for message in &state.messages {
            let wanted = match &**message {
                Message::Request { to, from, .. } => {
                    (only.is_none() || *from == only) && self.may_touch(state, *to)
                }
                Message::Read { to, from } | Message::Offer { to, from, .. } => {
                    (only.is_none() || Some(*from) == only) && self.may_touch(state, *to)
                }
                Message::Response { .. } => only.is_none(),
            };
            if !wanted {
                continue;
            }
            let deliver = |response| Action::Deliver { message: Arc::clone(message), response };
            actions.push(deliver(ResponseDelivery::Delivered));
            if !self.delayed && self.loses(message) {
                actions.push(deliver(ResponseDelivery::Lost));
            }
        }
    }

    /// Returns whether the loss of this request's response is explored. A lost promise is
    /// equivalent to a promise that is made later, so by default only responses to accepts are
    /// lost.
    fn loses(&self, message: &Message) -> bool {
        let accepts = |request_message: &AcceptorRequest<Content>| {
            matches!(request_message.request, Request::Accept { .. })
        };
        match message {
            Message::Request { request_message, from: Some(_), .. } => {
                self.lossy || accepts(request_message)
            }
            Message::Offer { .. } => true,
            _ => false,
        }
    }

    /// Applies the symmetry reduction: of several equivalent nodes, only the first may be touched
    /// next.
    fn may_touch(&self, state: &ModelState, name: u8) -> bool {
        let treats_nodes_alike =
            |op: &Op| op.reach == ALL_NODES && !matches!(op.start, Start::Offer(_));
        let is_symmetric = !self.wiped && !self.legacy && self.ops.iter().all(treats_nodes_alike);
        !is_symmetric || name <= state.touched + 1
    }

    fn background_actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        for name in NODES {
            let node = &state.nodes[usize::from(name - 1)];
            if !self.may_touch(state, name) {
                continue;
            }
            if node.disk.is_some() {
                actions.extend([Action::Sync(name), Action::Crash(name)]);
            }
            if let Some(watermark) = self.watermark {
                if node.vote_state.fence.0 < watermark
                    && !self.has_fault(Mutation::FloorRaisedAlone)
                {
                    actions.push(Action::Fence(name));
                }
                let has_vote_state = node.vote_state.memory == VoteMemory::Whole;
                if node.vote_state.purged.0 < watermark && has_vote_state && self.may_purge(state) {
                    actions.push(Action::Purge(name));
                }
            }
        }
        if self.watermark.is_some_and(|watermark| self.may_verify(state, watermark)) {
            actions.push(Action::Verify);
        }
        if self.may_decide(state) {
            actions.push(Action::Decide);
        }
        self.wipe_actions(state, actions);
    }

    fn replay_actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        let held =
            |name: u8| state.nodes[usize::from(name - 1)].acceptor.accepted().map(|at| at.ballot);
        for (from, to) in NODES.into_iter().flat_map(|from| NODES.map(|to| (from, to))) {
            if state.replays > 0 && held(from) > held(to) {
                actions.push(Action::Replay { from, to });
            }
        }
    }

    fn replay(&self, state: &mut ModelState, from: u8, to: u8) {
        state.replays -= 1;
        let node = &state.nodes[usize::from(from - 1)];
        if let Some(held) = node.acceptor.accepted() {
            let (ballot, cell) = (held.ballot, held.cell.clone());
            let request = Request::Accept { ballot, cell };
            let request_message =
                AcceptorRequest { electorate: node.vote_state.electorate, request };
            state.messages.insert(Arc::new(Message::Request { to, from: None, request_message }));
        }
    }

    /// Drops messages that can no longer affect the state.
    fn drop_irrelevant_messages(&self, state: &mut ModelState) {
        let (nodes, clients) = (&state.nodes, &state.clients);
        let rules = self.rules();
        let finished = |op: usize| matches!(clients[op].stage, Stage::Finished { .. });
        let reads =
            |op: usize| matches!(clients[op].stage, Stage::Running { read_responses: Some(_), .. });
        state.messages.retain(|message| match &**message {
            Message::Response { to, .. } => !finished(*to),
            Message::Read { from, .. } => reads(*from),
            Message::Offer { to, from, accept, .. } => {
                let promised = nodes[usize::from(*to - 1)].acceptor.promised();
                !finished(*from) || self.wiped || promised <= ballot_of(accept)
            }
            Message::Request { to, from, request_message } => {
                let replica = &nodes[usize::from(*to - 1)];
                if request_message.electorate > replica.vote_state.electorate
                    || !from.is_none_or(finished)
                    || self.has_fault(Mutation::FenceForgotten)
                    || self.has_fault(Mutation::ReplayIgnoresPromise)
                    || replica.disk.is_some()
                    || self.wiped && !state.wiped && *to == 1
                {
                    return true;
                }
                let mut after = replica.acceptor.clone();
                after.handle(&rules, &replica.vote_state, request_message.clone());
                after != replica.acceptor
            }
        });
    }
}

const fn ballot_of(request_message: &AcceptorRequest<Content>) -> Ballot {
    match request_message.request {
        Request::Prepare { ballot, .. } | Request::Accept { ballot, .. } => ballot,
    }
}

impl ModelState {
    fn all_fenced(&self) -> bool {
        let least = self.nodes.iter().map(|node| node.vote_state.fence).min();
        least.is_some_and(|fence| fence > HybridTime(0))
    }

    /// Returns a bit mask of the operations that finished with a definite outcome.
    fn finished(&self) -> u16 {
        let certain = |client: &Client| matches!(&client.stage, Stage::Finished { outcome, .. } if *outcome != Outcome::Unknown);
        let clients = self.clients.iter().enumerate().filter(|(_, client)| certain(client));
        clients.fold(0, |mask, (op, _)| mask | 1 << op)
    }

    /// Checks that the returned results are linearizable together with a new read from any
    /// majority.
    fn check_linearizability(&mut self, plan: &Plan) {
        let result = |client: &Client| match &client.stage {
            Stage::Waiting => ObservedResult::NoEffect,
            Stage::Running { .. } => ObservedResult::Unknown,
            Stage::Finished { outcome, .. } => match outcome {
                Outcome::Applied => ObservedResult::Applied,
                Outcome::Mismatch(seen) | Outcome::Read(seen) => {
                    ObservedResult::Saw(number(seen.cell.content))
                }
                Outcome::Unknown => ObservedResult::Unknown,
                Outcome::NotBegun => ObservedResult::NoEffect,
            },
        };
        let events = plan.ops.iter().zip(&self.clients).map(|(op, client)| {
            let result = match (result(client), op.intent) {
                (ObservedResult::Unknown, Intent::Read | Intent::Renew) => ObservedResult::NoEffect,
                (result, _) => result,
            };
            Event { operation: op.register_operation(), result, after: client.after }
        });
        let mut history: Vec<Event> = events.collect();
        let reads = self.possible_reads();
        let after = self.finished();
        let is_ok = reads.into_iter().all(|saw| {
            history.push(Event {
                operation: RegisterOperation::Read,
                result: ObservedResult::Saw(saw),
                after,
            });
            let is_ok = is_linearizable(&history);
            history.pop();
            is_ok
        });
        if !is_ok {
            self.violation.get_or_insert(Violation::NotLinearizable);
        }
    }

    /// Returns the values that a new Paxos round could read now, across all majorities.
    fn possible_reads(&self) -> BTreeSet<u8> {
        let mut found = BTreeSet::new();
        for absent in 0..self.nodes.len() {
            let voters = self.nodes.iter().enumerate().filter(|(at, _)| *at != absent);
            let voters: Vec<&Node> = voters.map(|(_, node)| node).collect();
            if voters.iter().all(|node| node.vote_state.memory == VoteMemory::Whole) {
                let held = voters.into_iter().filter_map(|node| node.acceptor.accepted());
                let greatest = held.max_by_key(|at| at.ballot);
                found.insert(number(greatest.and_then(|at| at.cell.content)));
            }
        }
        found
    }

    /// Checks P2 and P3 on the acceptors' current values and histories.
    fn check_chain(&mut self) {
        let mut accepted: Vec<(Ballot, u8, &quorate_base::consensus::Lineage)> = Vec::new();
        let mut has_conflict = false;
        for node in &self.nodes {
            let now = node.acceptor.accepted().map(|at| (at.ballot, &at.cell.lineage));
            for (ballot, lineage) in node.acceptor.trail().ballots().chain(now) {
                match accepted.iter_mut().find(|(known, ..)| *known == ballot) {
                    Some((_, count, known)) => {
                        *count += 1;
                        has_conflict |= *known != lineage;
                    }
                    None => accepted.push((ballot, 1, lineage)),
                }
            }
        }
        let held: Vec<_> = self.nodes.iter().filter_map(|node| node.acceptor.accepted()).collect();
        has_conflict |= held.iter().enumerate().any(|(index, one)| {
            held[..index].iter().any(|other| one.ballot == other.ballot && one.cell != other.cell)
        });
        let all = accepted.clone();
        accepted.retain(|(_, count, _)| *count >= 2);
        accepted.sort_by_key(|(ballot, ..)| *ballot);
        let follows = |pair: &[(Ballot, u8, &quorate_base::consensus::Lineage)]| {
            let (before, after) = (pair[0].2.operations(), pair[1].2.operations());
            let extends =
                after.split_last().is_some_and(|(_, rest)| rest == before || rest.is_empty());
            // A round may build on an intervening blind write that only a minority has accepted.
            let extends_blind_write = all.iter().any(|(ballot, _, lineage)| {
                let is_between = pair[0].0 < *ballot && *ballot < pair[1].0;
                is_between && after.len() == 2 && lineage.operations() == &after[..1]
            });
            before == after || extends || extends_blind_write
        };
        let chain = accepted.windows(2).all(follows);
        if has_conflict {
            self.violation.get_or_insert(Violation::TwoValuesOfOneBallot);
        } else if !chain {
            self.violation.get_or_insert(Violation::BrokenChain);
        }
    }

    /// Checks R7: every ancestor of a chosen version is on a majority, either as the current value
    /// or as a row, but never as both on one node.
    fn check_versions(&mut self, plan: &Plan) {
        let current = |node: &Node| node.acceptor.accepted().and_then(|at| at.cell.content);
        let holds = |node: &Node, content: u8| {
            number(current(node)) == content || node.rows & 1 << content != 0
        };
        let twice = |node: &Node| current(node).is_some_and(|now| node.rows & 1 << now.0 != 0);
        let mut lost = self.nodes.iter().any(twice);
        for node in &self.nodes {
            let Some(accepted) = node.acceptor.accepted() else { continue };
            let same = |other: &&Node| {
                other.acceptor.accepted().is_some_and(|at| at.ballot == accepted.ballot)
            };
            if self.nodes.iter().filter(same).count() < 2 {
                continue;
            }
            for (op, planned) in plan.ops.iter().enumerate() {
                let id = plan.operation_id(op);
                if let RegisterOperation::Write(content) = planned.register_operation()
                    && accepted.cell.lineage.contains(id)
                {
                    lost |= self.nodes.iter().filter(|node| holds(node, content)).count() < 2;
                }
            }
        }
        if lost {
            self.violation.get_or_insert(Violation::VersionLost);
        }
    }

    /// Returns an operation's final outcome and its number of attempts.
    pub(crate) fn result(&self, op: usize) -> Option<(&Outcome<Content>, u8)> {
        match &self.clients[op].stage {
            Stage::Finished { outcome, attempts, .. } => Some((outcome, *attempts)),
            _ => None,
        }
    }
}

impl Model for Plan {
    type State = ModelState;
    type Action = Action;

    fn init_states(&self) -> Vec<ModelState> {
        let node = |acceptor| {
            let held = Vec::new();
            Node {
                vote_state: self.initial_vote_state(),
                acceptor,
                rows: 0,
                disk: None,
                deferred_responses: held,
            }
        };
        let waiting = Client { after: 0, stage: Stage::Waiting, offer: None };
        let mut clients = vec![waiting; self.ops.len()];
        if self.legacy {
            clients[0].stage = Stage::Finished { outcome: Outcome::Applied, attempts: 0 };
        }
        vec![ModelState {
            nodes: self.acceptors().into_iter().map(node).collect(),
            clients,
            messages: BTreeSet::new(),
            next_operation: None,
            touched: 0,
            replays: self.replays,
            observed: false,
            verified: false,
            wiped: false,
            decided: 1,
            copied: BTreeMap::new(),
            violation: None,
        }]
    }

    fn actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        if state.violation.is_some() {
            return;
        }
        if let Some(op) = state.next_operation {
            self.op_actions(state, op, actions);
            self.deliveries(state, Some(op), actions);
            return;
        }
        for op in 0..self.ops.len() {
            self.op_actions(state, op, actions);
        }
        self.deliveries(state, None, actions);
        self.background_actions(state, actions);
        self.replay_actions(state, actions);
    }

    fn next_state(&self, before: &ModelState, action: Action) -> Option<ModelState> {
        let mut state = before.clone();
        match action {
            Action::Begin { op, time, config_number } => {
                self.begin(&mut state, op, time, config_number)
            }
            Action::Retry { op, time } => self.retry(&mut state, op, time),
            Action::Stop { op } | Action::TimeOut { op } => {
                let stops = matches!(action, Action::Stop { .. });
                let Stage::Running { coordinator, .. } = &mut state.clients[op].stage else {
                    return None;
                };
                state.next_operation = (!stops).then_some(op);
                let step = match stops {
                    true => Step::Done(coordinator.give_up()),
                    false => coordinator.time_out(),
                };
                // An unknown outcome is equivalent to no response, unless another operation waits
                // for this one.
                let result = Step::Done(Outcome::Unknown);
                if step == result && !self.ops.iter().any(|other| other.after == Some(op)) {
                    return None;
                }
                self.execute_step(&mut state, op, step);
            }
            Action::Deliver { message, response } => {
                state.next_operation = None;
                self.deliver(&mut state, &message, response);
                let lost = response == ResponseDelivery::Lost && state.nodes == before.nodes;
                let idle = state.nodes == before.nodes && state.clients == before.clients;
                if lost || idle && state.messages.len() <= before.messages.len() {
                    return None;
                }
            }
            Action::Replay { from, to } => self.replay(&mut state, from, to),
            background => self.apply_background_action(&mut state, &background)?,
        }
        self.drop_irrelevant_messages(&mut state);
        let accepted = |state: &ModelState| -> Vec<_> {
            state.nodes.iter().map(|n| n.acceptor.accepted().map(|at| at.ballot)).collect()
        };
        let result = |state: &ModelState| -> Vec<_> {
            state.clients.iter().map(|client| client.result().cloned()).collect()
        };
        let written = accepted(before) != accepted(&state);
        let voter = |state: &ModelState| state.nodes[0].vote_state.memory;
        if written || result(before) != result(&state) || voter(before) != voter(&state) {
            state.check_linearizability(self);
        }
        if written && self.watermark.is_none() && !self.wiped {
            state.check_chain();
        }
        if self.versioned {
            state.check_versions(self);
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![Property::always(SAFETY_PROPERTY, |_, state: &ModelState| {
            state.violation.is_none()
        })];
        all.extend(self.sometimes.iter().map(|(name, seen)| Property::sometimes(name, *seen)));
        all
    }
}
