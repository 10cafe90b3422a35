//! The reconfiguration model's state and transitions. It runs the production acceptors and
//! proposers, and keeps each replica's state in a `ReplicaState`.
//!
//! A rejected or lost request is not a transition unless the plan enables rejections. A node learns
//! an epoch from the first request that carries it, because learning it earlier would only cause
//! more rejections.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_base::causality::HybridTime;
use quorate_base::consensus::{
    Accepted, Acceptor, AcceptorRequest, AcceptorResponse, Ballot, Intent, Lineage, ObservedValue,
    Offer, Outcome, PartitionVoteState, Proposer, RegisterValue, Request, RetryMode, Step,
    VoteMemory, VoterConfig, labelled, majority,
};
use quorate_base::reconfiguration::{
    PurgeAgreement, ReplicaAssignments, ReplicaProgress, ReplicaState, ReplicaStatus, Vote,
};
use quorate_base::types::{NodeId, OperationId};
use stateright::{Model, Property};

use crate::history::{Event, ObservedResult, RegisterOperation, is_linearizable};
use crate::plan::{Content, Edit, Start, node, number};
use crate::world::SAFETY_PROPERTY;

use super::plan::{
    Absence, BackgroundTransfers, Fault, ModelRules, PROPOSER_NONCES, Plan, WIPED, disk,
    epoch_after, forced, second_join,
};

/// The name of the property that every plan must reach in some state.
pub(crate) const COMPLETED_PROPERTY: &str = "all replicas of the last epoch count";

/// The initial value of the key.
const INITIAL_VALUE: u8 = 1;

type Coordinator = Proposer<Content, Edit, ModelRules>;

/// One storage node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    replica: ReplicaState,
    acceptor: Acceptor<Content>,
    fence: HybridTime,
    purged: HybridTime,
    /// A bit mask of the replicas that have merged this node's data since it lost its assignment.
    merged_by: u8,
}

impl Node {
    fn accepted(&self) -> Option<Ballot> {
        self.acceptor.accepted().map(|held| held.ballot)
    }

    fn vote(&self) -> Vote {
        Vote { accepted: self.accepted(), promised: self.acceptor.promised() }
    }
}

/// The progress of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Waiting,
    Running(Coordinator),
    Finished(Outcome<Content>),
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Client {
    /// A bit mask of the operations that completed before this one began.
    after: u16,
    /// The coordinator's epoch, as an index into [`ModelState::assignments`].
    epoch: usize,
    stage: Stage,
    attempts: u8,
    /// The requests that are still in flight.
    sent: Vec<InFlightRequest>,
}

/// An in-flight request of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct InFlightRequest {
    request_message: AcceptorRequest<Content>,
    /// The request's epoch, as an index into [`ModelState::assignments`].
    epoch: usize,
    /// A bit mask of the nodes that have not received the request yet.
    pending: u8,
    /// The offer, if the request is valid only on a node that holds its base.
    offer: Option<Offer>,
}

/// A snapshot of a source replica that has not been merged yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingMerge {
    pair: Pair,
    epoch: usize,
    source: Arc<Node>,
}

/// A violation of a checked property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Violation {
    /// The results returned to clients are not linearizable.
    NotLinearizable,
    /// A former replica was dropped although its value is not on a majority.
    Dropped,
    /// Too few replicas count towards a quorum, and too few sources remain for the others to catch
    /// up.
    Stuck,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ModelState {
    nodes: Vec<Arc<Node>>,
    clients: Vec<Arc<Client>>,
    /// The decided assignments in order, followed by the competing proposal if there is one.
    assignments: Vec<Arc<ReplicaAssignments>>,
    /// The number of decided entries in `assignments`.
    decided: usize,
    /// The node whose disk was wiped.
    wiped: Option<u8>,
    /// The index of the epoch in which all replicas were verified in sync.
    agreed: Option<usize>,
    renewals: u8,
    /// The merge that is in flight.
    pending_merge: Option<PendingMerge>,
    pub(crate) violation: Option<Violation>,
}

/// The destination and the source of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pair {
    to: usize,
    from: usize,
}

/// A state transition. Nodes and epochs are identified by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The next assignments are decided.
    Decide,
    /// A coordinator starts an operation in the given epoch.
    Begin { op: usize, epoch: usize },
    /// A coordinator completes a read in the given epoch without a Paxos round.
    FastRead { op: usize, epoch: usize },
    /// A coordinator learns the next epoch and continues with its replicas.
    FollowEpoch { op: usize },
    /// An operation's request arrives.
    Deliver { op: usize, sent: usize, to: usize },
    /// A source sends a snapshot of its state to a replica in the given epoch.
    SendSnapshot { pair: Pair, epoch: usize },
    /// The replica merges the snapshot.
    Merge,
    /// Anti-entropy or a handoff copies a value.
    CopyValue(Pair),
    /// A node loses its disk.
    Wipe(usize),
    /// A former replica drops its data.
    Drop(usize),
    /// A replica raises its fence.
    Fence(usize),
    /// All replicas of the given epoch are verified in sync.
    Agree { epoch: usize },
    /// A replica purges tombstones.
    Purge(usize),
}

fn bit(index: usize) -> u8 {
    1 << index
}

fn node_index(of: NodeId) -> usize {
    usize::from(of.as_bytes()[0]) - 1
}

fn set_bits(mask: u8) -> impl Iterator<Item = usize> {
    (0..8).filter(move |index| mask & bit(*index) != 0)
}

impl Plan {
    /// Returns whether a replica counts towards a quorum under `assignments`, which its node has
    /// adopted or will adopt.
    fn counts_in(&self, at: &Node, assignments: &ReplicaAssignments) -> bool {
        let has_merged_any =
            || at.replica.serves(assignments.epoch) && !at.replica.merged().is_empty();
        match at.replica.worth_in(assignments) {
            ReplicaStatus::Counts => true,
            ReplicaStatus::Spare => false,
            ReplicaStatus::Joins => match self.fault {
                Some(Fault::NewcomerCounts) => true,
                Some(Fault::TenureOverlooked) => self.is_initial_replica(at),
                Some(Fault::MergeFromOne) => has_merged_any(),
                _ => false,
            },
        }
    }

    fn counts(&self, at: &Node) -> bool {
        self.counts_in(at, at.replica.assignments())
    }

    /// Returns whether the node was a replica in the first epoch and still has that disk.
    fn is_initial_replica(&self, at: &Node) -> bool {
        self.replicas[0].iter().any(|name| disk(*name) == at.replica.disk())
    }

    fn vote_state(&self, at: &Node) -> PartitionVoteState {
        let memory = if self.counts(at) { VoteMemory::Whole } else { VoteMemory::Lost };
        let electorate = at.replica.assignments().number();
        PartitionVoteState { electorate, memory, fence: at.fence, purged: at.purged }
    }

    fn decide(&self, state: &mut ModelState) -> Option<()> {
        let (at, now) = (state.decided, &state.assignments[state.decided - 1]);
        let replicas = self.replicas.get(at)?;
        let mut progress = ReplicaProgress::default();
        let serves = |at: &&Arc<Node>| at.replica.serves(now.epoch);
        for at in state.nodes.iter().filter(serves) {
            let id = at.replica.node();
            if self.counts(at) {
                progress.counting.insert(id);
            }
            if at.replica.is_settled() {
                progress.settled.insert(id);
            }
        }
        let all = || now.owners.iter().map(|assignment| assignment.node).collect();
        match self.fault {
            Some(Fault::ChangeUnproven) => progress.settled = all(),
            Some(Fault::ChangeWhileJoining) => progress.counting = all(),
            _ => {}
        }
        let wiped = |name: &&u8| *name & WIPED != 0;
        if let Some(name) = replicas.iter().find(wiped)
            && state.wiped != Some(name & !WIPED)
        {
            return None;
        }
        let mut next = match self.has_fault(Fault::SeveralLeave) {
            true => forced(now, self.replicas.last()?),
            false => {
                let proposed = self.proposed_replicas(replicas, now);
                now.next(&proposed, &progress, epoch_after(now, PROPOSER_NONCES[0])).ok()?
            }
        };
        match self.absence {
            Some(Absence::SecondJoin) if at == 2 => next = second_join(now),
            Some(Absence::WrittenOff) => next.leaving.clear(),
            _ => {}
        }
        if self.has_fault(Fault::PreviousReplicasTruncated) {
            next.before.truncate(next.owners.len());
        }
        let rival = self.rival.as_ref().filter(|_| at + 1 == self.replicas.len());
        let rival = rival.and_then(|replicas| {
            now.next(
                &self.proposed_replicas(replicas, now),
                &progress,
                epoch_after(now, PROPOSER_NONCES[1]),
            )
            .ok()
        });
        state.assignments.push(Arc::new(next));
        state.decided += 1;
        if let Some(rival) = rival.filter(|_| self.has_fault(Fault::SeatFromAVote)) {
            state.assignments.push(Arc::new(rival));
        }
        Some(())
    }

    fn voter_config(&self, assignments: &ReplicaAssignments) -> Arc<VoterConfig> {
        let config = assignments.voter_config();
        Arc::new(if self.failed_for_reads == 0 { config.without_half_reads() } else { config })
    }

    fn begin(&self, state: &mut ModelState, op: usize, epoch: usize) {
        let planned = self.operations[op].op;
        let id = labelled(OperationId::from_bytes([op as u8 + 2; 16]), planned.intent.kind(), 1);
        let mut assignments = (*state.assignments[epoch]).clone();
        if self.has_fault(Fault::BucketFactorUsed) {
            assignments.owners.truncate(self.replicas[0].len());
        }
        let is_read = planned.register_operation() == RegisterOperation::Read;
        if is_read || self.has_fault(Fault::WriteByHalf) {
            let failed = if is_read { self.failed_for_reads } else { !self.failed_for_reads };
            let spare = assignments.spare_reader(|node| failed & bit(node_index(node)) != 0);
            assignments.owners.retain(|it| Some(it.node) != spare);
        }
        let electorate = self.voter_config(&assignments);
        let mut coordinator = Proposer::new(self.rules(), id, planned.intent, electorate);
        let step = start_attempt(&mut coordinator, planned.start, ballot(op, planned.times.0));
        let after = state.finished();
        let stage = Stage::Running(coordinator);
        let client = Client { after, epoch, stage, attempts: 1, sent: Vec::new() };
        state.clients[op] = Arc::new(client);
        self.execute_step(state, op, step);
    }

    /// Completes a read if a majority holds the same value (rule 5). Unlike a prepare, such a read
    /// leaves no promise that would block a write in flight.
    fn fast_read(&self, state: &mut ModelState, op: usize, epoch: usize) -> Option<()> {
        let assignments = Arc::clone(&state.assignments[epoch]);
        let reach = self.operations[op].op.reach & !self.dead;
        let replicas = assignments.owners.iter().map(|assignment| node_index(assignment.node));
        let mut values = Vec::new();
        for index in replicas.filter(|index| reach & bit(*index) != 0) {
            let at = Arc::make_mut(&mut state.nodes[index]);
            follow(at, &assignments);
            if at.replica.serves(assignments.epoch) && self.counts(at) {
                let vote_state = self.vote_state(at);
                values.push(at.acceptor.current_value(&vote_state).cloned());
            }
        }
        let is_on_majority = |value: &&Option<Accepted<Content>>| {
            values.iter().filter(|other| other == value).count()
                >= majority(assignments.owners.len())
        };
        let seen = match values.iter().find(is_on_majority)? {
            Some(held) => ObservedValue { ballot: Some(held.ballot), cell: held.cell.clone() },
            None => ObservedValue { ballot: None, cell: RegisterValue::NOTHING },
        };
        let (after, stage) = (state.finished(), Stage::Finished(Outcome::Read(seen)));
        state.clients[op] = Arc::new(Client { after, epoch, stage, attempts: 1, sent: Vec::new() });
        Some(())
    }

    /// Acts as the driver and executes the proposer's next step.
    fn execute_step(&self, state: &mut ModelState, op: usize, step: Step<Content>) {
        let planned = self.operations[op].op;
        let assignments = Arc::clone(&state.assignments[state.clients[op].epoch]);
        let client = Arc::make_mut(&mut state.clients[op]);
        match step {
            Step::Send(request_message) => {
                let replicas =
                    assignments.owners.iter().map(|assignment| bit(node_index(assignment.node)));
                let reach = planned.reach & !self.dead;
                let pending = replicas.fold(0, |mask, replica| mask | replica) & reach;
                client.sent.push(InFlightRequest {
                    request_message,
                    epoch: client.epoch,
                    pending,
                    offer: None,
                });
            }
            Step::Done(outcome) => client.stage = Stage::Finished(outcome),
            Step::Wait => {}
            Step::Settled | Step::Again { .. } => {
                let Stage::Running(coordinator) = &mut client.stage else { return };
                if client.attempts == planned.tries {
                    let outcome = coordinator.give_up();
                    client.stage = Stage::Finished(outcome);
                    return;
                }
                client.attempts += 1;
                let (above, start) = match step {
                    Step::Again { above, opening: RetryMode::AsNew } => (above.0, planned.start),
                    Step::Again { above, .. } => (above.0, Start::Full),
                    _ => (0, Start::Full),
                };
                let time = above.max(planned.times.1).max(last_ballot_time(&client.sent)) + 1;
                let step = start_attempt(coordinator, start, ballot(op, time));
                self.execute_step(state, op, step);
            }
        }
    }

    fn follow_epoch(&self, state: &mut ModelState, op: usize) -> Option<()> {
        let planned = self.operations[op].op;
        let client = Arc::make_mut(&mut state.clients[op]);
        client.epoch += 1;
        let electorate = self.voter_config(&state.assignments[client.epoch]);
        let Stage::Running(coordinator) = &mut client.stage else { return None };
        coordinator.go_on(electorate);
        // Use a ballot above all of the operation's earlier ballots.
        let step = coordinator.prepare(ballot(op, planned.times.1 + 10 * client.epoch as u64));
        self.execute_step(state, op, step);
        Some(())
    }

    fn deliver(&self, state: &mut ModelState, op: usize, sent: usize, to: usize) -> Option<()> {
        let client = Arc::make_mut(&mut state.clients[op]);
        client.sent[sent].pending &= !bit(to);
        let InFlightRequest { request_message, epoch, offer, .. } = client.sent[sent].clone();
        let is_current_epoch = epoch == client.epoch;
        let assignments = Arc::clone(&state.assignments[epoch]);
        let before = Arc::clone(&state.nodes[to]);
        let at = Arc::make_mut(&mut state.nodes[to]);
        follow(at, &assignments);
        let mut vote_state = self.vote_state(at);
        if !at.replica.serves(assignments.epoch) {
            match self.fault {
                Some(Fault::OldEpochServed) => {
                    let electorate = request_message.electorate;
                    vote_state =
                        PartitionVoteState { electorate, memory: VoteMemory::Whole, ..vote_state };
                }
                // The acceptor rejects the request itself, because the configuration numbers
                // differ.
                _ if self.delivers_rejections => {}
                _ => return None,
            }
        }
        if let (Some(offer), Request::Accept { ballot, .. }) = (&offer, &request_message.request)
            && !at.acceptor.admits_offer(&self.rules(), &vote_state, *ballot, offer.base())
        {
            return None;
        }
        // A joining replica stores the value but abstains from voting.
        let response =
            at.acceptor.handle(&self.rules(), &vote_state, request_message).into_answer();
        let rejected = matches!(response, AcceptorResponse::Refused(_));
        if rejected && !self.delivers_rejections {
            return (at.acceptor != before.acceptor).then_some(());
        }
        let client = Arc::make_mut(&mut state.clients[op]);
        if let Stage::Running(coordinator) = &mut client.stage
            && is_current_epoch
        {
            let request = &mut client.sent[sent];
            if let Some(mut offer) = offer.filter(|_| !rejected) {
                // The other peer now receives the value whether or not it declines the offer.
                offer.record_response(&response);
                let released = offer.release(&self.rules()).into_iter().map(node_index);
                request.pending |= released.map(bit).sum::<u8>();
                request.offer = None;
            }
            let step = coordinator.handle(node(to as u8 + 1), response);
            if self.operations[op].op.start == Start::Offer(to as u8 + 1)
                && let Some((offer, accept)) = coordinator.offer()
            {
                (request.request_message, request.offer) = (accept, Some(offer));
            }
            self.execute_step(state, op, step);
        }
        Some(())
    }

    /// Takes a snapshot of a replica of the previous epoch, to be merged later. The snapshot
    /// includes any value that the replica accepted in the current epoch.
    fn send_snapshot(&self, state: &mut ModelState, pair: Pair, epoch: usize) -> Option<()> {
        let assignments = Arc::clone(&state.assignments[epoch]);
        let mut source = (*state.nodes[pair.from]).clone();
        follow(&mut source, &assignments);
        let counted = source.replica.counted_before()
            || self.has_fault(Fault::MergeFromNewcomer)
                && assignments
                    .before
                    .iter()
                    .any(|assignment| node_index(assignment.node) == pair.from);
        if !source.replica.serves(assignments.epoch) || !counted {
            return None;
        }
        let source = Arc::new(source);
        if !self.has_fault(Fault::MergeBeforeFollow) {
            state.nodes[pair.from] = Arc::clone(&source);
        }
        state.pending_merge = Some(PendingMerge { pair, epoch, source });
        match self.slow {
            true => Some(()),
            false => self.merge(state),
        }
    }

    /// Merges the pending snapshot into its destination.
    fn merge(&self, state: &mut ModelState) -> Option<()> {
        let PendingMerge { pair, epoch, source } = state.pending_merge.take()?;
        let (assignments, to) = (Arc::clone(&state.assignments[epoch]), pair.to);
        let at = Arc::make_mut(&mut state.nodes[to]);
        follow(at, &assignments);
        let known = at.replica.merged().contains(&source.replica.node());
        if !at.replica.serves(assignments.epoch)
            || at.replica.worth() == ReplicaStatus::Spare
            || known
        {
            return self.slow.then_some(());
        }
        if self.has_fault(Fault::SecondJoinStartsEmpty)
            && epoch == 2
            && at.replica.merged().is_empty()
        {
            at.acceptor = Acceptor::default();
        }
        let voted = self.counts(at);
        let agree =
            voted || self.has_fault(Fault::MergeOverPromise) || at.vote().agrees(source.vote());
        if !agree || !self.exchange(at, &source) {
            // A replica that misses every rewrite would cause them without end.
            if self.misses_rewrites & bit(pair.from) != 0 && state.renewals > 0 {
                return None;
            }
            let previous = assignments.previous_voters(at.replica.node()).filter(|_| !voted);
            if let Some(voters) = previous.filter(|_| self.joiner_rewrites) {
                at.replica.restart_merges();
                return self.renew_among(state, epoch, voters);
            }
            return self.renew(state, epoch);
        }
        let at = Arc::make_mut(&mut state.nodes[to]);
        let skips_promise = self.has_fault(Fault::PromisesLeftBehind) && !voted
            || self.has_fault(Fault::PromisesUnproven) && voted;
        if !skips_promise {
            let request = Request::Prepare { ballot: source.acceptor.promised(), inquiry: None };
            let request_message = AcceptorRequest { electorate: assignments.number(), request };
            let vote_state =
                PartitionVoteState { memory: VoteMemory::Whole, ..self.vote_state(at) };
            at.acceptor.handle(&self.rules(), &vote_state, request_message);
        }
        at.replica.merge(source.replica.node());
        Some(())
    }

    /// Models an anti-entropy exchange, which transfers the source's purge watermark. It also
    /// transfers the source's value, unless the destination has purged that value. Returns false if
    /// a promise rejects the value.
    fn exchange(&self, at: &mut Node, source: &Node) -> bool {
        let old =
            |held: Option<Ballot>, watermark: HybridTime| held.is_some_and(|b| b.time <= watermark);
        if source.purged > at.purged && !self.has_fault(Fault::FloorLeftBehind) {
            at.fence = at.fence.max(source.fence);
            at.purged = source.purged;
            if old(at.accepted(), at.purged) && source.accepted().is_none() {
                at.acceptor = Acceptor::default();
            }
        }
        let is_already_purged = source.purged < at.purged && old(source.accepted(), at.purged);
        let Some(held) = source.acceptor.accepted() else { return true };
        if is_already_purged || source.accepted() <= at.accepted() {
            return true;
        }
        let request = Request::Accept { ballot: held.ballot, cell: held.cell.clone() };
        let electorate = at.replica.assignments().number();
        let (vote_state, rules) = (self.vote_state(at), self.rules());
        at.acceptor.handle(&rules, &vote_state, AcceptorRequest { electorate, request });
        at.accepted() == source.accepted()
    }

    /// Runs a Paxos round that leaves the value unchanged. The round resolves a difference between
    /// replicas when a promise blocks the merge.
    fn renew(&self, state: &mut ModelState, epoch: usize) -> Option<()> {
        let assignments = &state.assignments[epoch];
        let mut voters = assignments.voter_config().members().clone();
        voters.retain(|node| Some(*node) != assignments.spare_voter());
        self.renew_among(state, epoch, voters)
    }

    fn renew_among(
        &self,
        state: &mut ModelState,
        epoch: usize,
        mut voters: BTreeSet<NodeId>,
    ) -> Option<()> {
        let assignments = Arc::clone(&state.assignments[epoch]);
        let leaving: BTreeSet<NodeId> = &voters - assignments.voter_config().members();
        let receivers = if leaving.is_empty() { &assignments.owners } else { &assignments.before };
        state.renewals += 1;
        let own = ballot(9, 20 + u64::from(state.renewals));
        let id = OperationId::from_bytes([0xff; 16]);
        if self.has_fault(Fault::RewriteByOneVoter) {
            voters = voters.into_iter().take(1).collect();
        }
        let electorate = Arc::new(VoterConfig::new(assignments.number(), voters));
        let mut coordinator: Coordinator =
            Proposer::new(self.rules(), id, Intent::Renew, electorate);
        let mut step = coordinator.prepare(own);
        while let Step::Send(request_message) = step {
            step = Step::Wait;
            for assignment in receivers {
                let to = node_index(assignment.node);
                let at = Arc::make_mut(&mut state.nodes[to]);
                follow(at, &assignments);
                if (self.dead | self.misses_rewrites) & bit(to) != 0
                    || !at.replica.serves(assignments.epoch)
                {
                    continue;
                }
                let mut vote_state = self.vote_state(at);
                if leaving.contains(&assignment.node) && at.replica.counted_before() {
                    vote_state.memory = VoteMemory::Whole;
                }
                let response = at
                    .acceptor
                    .handle(&self.rules(), &vote_state, request_message.clone())
                    .into_answer();
                match coordinator.handle(assignment.node, response) {
                    Step::Wait => {}
                    next => step = next,
                }
            }
        }
        matches!(step, Step::Done { .. }).then_some(())
    }

    fn copy_value(&self, state: &mut ModelState, pair: Pair) -> Option<()> {
        let Pair { to, from } = pair;
        let assignments = Arc::clone(&state.assignments[state.decided - 1]);
        let source = Arc::make_mut(&mut state.nodes[from]);
        follow(source, &assignments);
        let source = source.clone();
        let at = Arc::make_mut(&mut state.nodes[to]);
        follow(at, &assignments);
        // No replica breaks a promise, whether or not it votes.
        if source.accepted() < Some(at.acceptor.promised()) && source.accepted() > at.accepted() {
            return None;
        }
        if self.exchange(at, &source) && source.replica.worth() == ReplicaStatus::Spare {
            Arc::make_mut(&mut state.nodes[from]).merged_by |= bit(to);
        }
        Some(())
    }

    fn drop_former_replica(&self, state: &mut ModelState, name: usize) -> Option<()> {
        let assignments = Arc::clone(&state.assignments[state.decided - 1]);
        let mut former_replica = (*state.nodes[name]).clone();
        follow(&mut former_replica, &assignments);
        let counts = |at: &&Arc<Node>| at.replica.serves(assignments.epoch) && self.counts(at);
        let counting = state.nodes.iter().filter(counts).map(|at| at.replica.node()).collect();
        let merged_by =
            set_bits(former_replica.merged_by).map(|index| node(index as u8 + 1)).collect();
        let may = former_replica.replica.may_drop(&counting, &merged_by)
            || former_replica.replica.worth() == ReplicaStatus::Spare
                && self.has_fault(Fault::DropBeforeProof);
        if !may {
            return None;
        }
        let held = former_replica.accepted();
        let has = |at: &&Arc<Node>| {
            assignments.assignment(at.replica.node()).is_some() && at.accepted() >= held
        };
        if state.nodes.iter().filter(has).count() < majority(assignments.owners.len()) {
            state.violation = Some(Violation::Dropped);
        }
        let left = Arc::new(assignments.without_copy_of(former_replica.replica.node()));
        let replica = ReplicaState::empty(
            former_replica.replica.node(),
            former_replica.replica.disk(),
            (*left).clone(),
        );
        state.nodes[name] = Arc::new(empty_node(replica));
        let last = state.decided - 1;
        state.assignments[last] = left;
        Some(())
    }

    /// Verifies that all replicas of an epoch have raised their fences and hold the same value up
    /// to the watermark.
    fn agree(&self, state: &mut ModelState, epoch: usize, watermark: HybridTime) -> Option<()> {
        let assignments = &state.assignments[epoch];
        let mut values = BTreeSet::new();
        for replica in
            assignments.owners.iter().map(|assignment| &state.nodes[node_index(assignment.node)])
        {
            let takes_part = replica.replica.serves(assignments.epoch) && self.counts(replica);
            if replica.fence < watermark || !takes_part {
                return None;
            }
            values.insert(replica.accepted().filter(|held| held.time <= watermark));
        }
        state.agreed = Some(epoch);
        (values.len() == 1).then_some(())
    }

    fn purge(&self, state: &mut ModelState, name: usize, watermark: HybridTime) -> Option<()> {
        let assignments = Arc::clone(&state.assignments[state.agreed?]);
        let at = Arc::make_mut(&mut state.nodes[name]);
        at.replica.follow(&assignments);
        let replicas = assignments.owners.iter().map(|assignment| assignment.node).collect();
        let may =
            at.replica.may_purge(&PurgeAgreement { epoch: assignments.epoch, owners: replicas })
                || self.has_fault(Fault::PurgeWhileMoving)
                    && assignments.assignment(at.replica.node()).is_some();
        if at.purged >= watermark || !may {
            return None;
        }
        at.purged = watermark;
        let (promised, held, trail) = at.acceptor.clone().into_parts();
        if held.is_some_and(|held| is_purged(&held, watermark)) {
            // The fence subsumes any promise below it.
            let promised = if promised.time <= watermark { Ballot::NONE } else { promised };
            at.acceptor = Acceptor::from_parts(promised, None, trail);
        }
        Some(())
    }

    fn apply_action(&self, state: &mut ModelState, action: Action) -> Option<()> {
        match action {
            Action::Decide => self.decide(state),
            Action::Begin { op, epoch } => {
                self.begin(state, op, epoch);
                Some(())
            }
            Action::FastRead { op, epoch } => self.fast_read(state, op, epoch),
            Action::FollowEpoch { op } => self.follow_epoch(state, op),
            Action::Deliver { op, sent, to } => self.deliver(state, op, sent, to),
            Action::SendSnapshot { pair, epoch } => self.send_snapshot(state, pair, epoch),
            Action::Merge => self.merge(state),
            Action::CopyValue(pair) => self.copy_value(state, pair),
            Action::Wipe(name) => {
                let assignments = (*state.assignments[state.decided - 1]).clone();
                let id = node(name as u8 + 1);
                let again = self.has_fault(Fault::EmptiedJoinsAgain);
                let disk = disk((name as u8 + 1) | if again { 0 } else { WIPED });
                state.nodes[name] =
                    Arc::new(empty_node(ReplicaState::empty(id, disk, assignments)));
                state.wiped = Some(name as u8 + 1);
                Some(())
            }
            Action::Drop(name) => self.drop_former_replica(state, name),
            Action::Fence(name) => {
                let watermark = HybridTime(self.watermark?);
                Arc::make_mut(&mut state.nodes[name]).fence = watermark;
                Some(())
            }
            Action::Agree { epoch } => self.agree(state, epoch, HybridTime(self.watermark?)),
            Action::Purge(name) => self.purge(state, name, HybridTime(self.watermark?)),
        }
    }

    fn op_actions(&self, state: &ModelState, op: usize, actions: &mut Vec<Action>) {
        let (client, planned) = (&state.clients[op], &self.operations[op]);
        if matches!(client.stage, Stage::Waiting) {
            let finished =
                |earlier: usize| matches!(state.clients[earlier].stage, Stage::Finished(_));
            if planned.op.after.is_none_or(finished) {
                let epochs = planned.epochs.0..=planned.epochs.1.min(state.assignments.len() - 1);
                actions.extend(epochs.map(|epoch| match planned.op.start {
                    Start::Read => Action::FastRead { op, epoch },
                    _ => Action::Begin { op, epoch },
                }));
            }
        }
        let is_running = matches!(client.stage, Stage::Running(_));
        if is_running && planned.follows_epochs && client.epoch + 1 < state.decided {
            actions.push(Action::FollowEpoch { op });
        }
        for (sent, request) in client.sent.iter().enumerate() {
            actions.extend(set_bits(request.pending).map(|to| Action::Deliver { op, sent, to }));
        }
    }

    /// Adds every useful merge of the last two epochs as an action.
    fn merge_actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        let first = state.decided.saturating_sub(2).max(1);
        for (epoch, assignments) in state.assignments.iter().enumerate().skip(first) {
            let waited_for =
                self.settles && epoch + 1 == state.decided && self.replicas.len() > state.decided;
            let learns = |to: &usize| {
                let at = &state.nodes[*to];
                let is_joining =
                    assignments.newcomers().any(|assignment| node_index(assignment.node) == *to);
                let settled = at.replica.serves(assignments.epoch) && at.replica.is_settled();
                waited_for && !settled || is_joining && !self.counts_in(at, assignments)
            };
            let alive = |at: &usize| self.dead & bit(*at) == 0;
            let replicas = assignments
                .owners
                .iter()
                .map(|assignment| node_index(assignment.node))
                .filter(alive);
            for to in replicas.filter(learns) {
                let before = assignments
                    .before
                    .iter()
                    .map(|assignment| node_index(assignment.node))
                    .filter(alive);
                let pairs = before.filter(|from| *from != to).map(|from| Pair { to, from });
                actions.extend(pairs.map(|pair| Action::SendSnapshot { pair, epoch }));
            }
        }
    }

    fn transfer_actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        let assignments = &state.assignments[state.decided - 1];
        for (from, source) in state.nodes.iter().enumerate() {
            let is_unassigned = assignments.assignment(source.replica.node()).is_none();
            if self.transfers == BackgroundTransfers::Nothing
                || self.transfers == BackgroundTransfers::Handoffs && !is_unassigned
            {
                continue;
            }
            for to in assignments.owners.iter().map(|assignment| node_index(assignment.node)) {
                let is_newer = source.accepted() > state.nodes[to].accepted();
                if from != to
                    && (is_newer || is_unassigned && self.drops && source.merged_by & bit(to) == 0)
                {
                    actions.push(Action::CopyValue(Pair { to, from }));
                }
            }
        }
    }

    /// Drops requests that can no longer affect the state.
    fn drop_irrelevant_requests(&self, state: &mut ModelState) {
        for op in 0..state.clients.len() {
            let client = Arc::clone(&state.clients[op]);
            let awaits_rejection =
                self.delivers_rejections && !matches!(client.stage, Stage::Finished(_));
            let mut sent = client.sent.clone();
            for request in &mut sent {
                let useless =
                    |to: &usize| !awaits_rejection && self.is_useless(state, &client, request, *to);
                let gone =
                    set_bits(request.pending).filter(useless).fold(0, |mask, to| mask | bit(to));
                request.pending &= !gone;
            }
            sent.retain(|request| request.pending != 0);
            if sent != client.sent {
                Arc::make_mut(&mut state.clients[op]).sent = sent;
            }
        }
    }

    fn is_useless(
        &self,
        state: &ModelState,
        client: &Client,
        sent: &InFlightRequest,
        to: usize,
    ) -> bool {
        let (assignments, at) = (&state.assignments[sent.epoch], &state.nodes[to]);
        let finished = matches!(client.stage, Stage::Finished(_));
        let late = at.replica.assignments().epoch > assignments.epoch;
        let votes = at.replica.serves(assignments.epoch) && self.counts(at);
        let behind = match &sent.request_message.request {
            Request::Prepare { ballot, .. } => {
                finished || votes && *ballot <= at.acceptor.promised()
            }
            Request::Accept { ballot, .. } => {
                let held = Some(*ballot) == at.accepted();
                // A duplicate accept is acknowledged again (R5).
                let is_newer = Some(*ballot) > at.accepted();
                let late = votes && *ballot < at.acceptor.promised();
                if held { finished } else { !is_newer || late }
            }
        };
        late && !self.has_fault(Fault::OldEpochServed) || behind
    }
}

/// Starts an attempt.
fn start_attempt(coordinator: &mut Coordinator, start: Start, ballot: Ballot) -> Step<Content> {
    match start {
        Start::Blind => coordinator.write_blind(ballot),
        _ => coordinator.prepare(ballot),
    }
}

/// Returns the ballot time of the latest request in `sent`. The request whose response ends an attempt
/// is still listed, because requests are dropped only after the transition.
fn last_ballot_time(sent: &[InFlightRequest]) -> u64 {
    sent.last().map_or(0, |last| match &last.request_message.request {
        Request::Prepare { ballot, .. } | Request::Accept { ballot, .. } => ballot.time.0,
    })
}

/// Makes a node adopt the assignments if they are later than its own.
fn follow(at: &mut Node, assignments: &ReplicaAssignments) {
    let before = at.replica.assignments().epoch;
    at.replica.follow(assignments);
    if at.replica.assignments().epoch != before {
        at.merged_by = 0;
    }
}

fn is_purged(held: &Accepted<Content>, watermark: HybridTime) -> bool {
    held.ballot.time <= watermark && held.cell.is_deleted()
}

fn empty_node(replica: ReplicaState) -> Node {
    let none = HybridTime(0);
    Node { replica, acceptor: Acceptor::default(), fence: none, purged: none, merged_by: 0 }
}

fn ballot(op: usize, time: u64) -> Ballot {
    Ballot { era: 1, time: HybridTime(time), node: node(0x10 + op as u8), boot: 1, serial: 1 }
}

impl ModelState {
    /// Returns a bit mask of the operations with a definite outcome. Bit 0 stands for the initial
    /// write.
    fn finished(&self) -> u16 {
        let certain = |client: &Client| match &client.stage {
            Stage::Finished(outcome) => !matches!(outcome, Outcome::Unknown),
            _ => false,
        };
        let clients = self.clients.iter().enumerate().filter(|(_, client)| certain(client));
        clients.fold(1, |mask, (op, _)| mask | 2 << op)
    }

    /// Checks that the returned results are linearizable together with a new read from any majority
    /// of any epoch.
    fn check_linearizability(&mut self, plan: &Plan) {
        let first = Event {
            operation: RegisterOperation::Write(INITIAL_VALUE),
            result: ObservedResult::Applied,
            after: 0,
        };
        let events = plan.operations.iter().zip(&self.clients).map(|(planned, client)| {
            let result = match &client.stage {
                Stage::Finished(Outcome::Applied) => ObservedResult::Applied,
                Stage::Finished(Outcome::Mismatch(seen) | Outcome::Read(seen)) => {
                    ObservedResult::Saw(number(seen.cell.content))
                }
                Stage::Waiting | Stage::Finished(Outcome::NotBegun) => ObservedResult::NoEffect,
                _ if planned.op.register_operation() == RegisterOperation::Read => {
                    ObservedResult::NoEffect
                }
                _ => ObservedResult::Unknown,
            };
            Event { operation: planned.op.register_operation(), result, after: client.after }
        });
        let mut history: Vec<Event> = std::iter::once(first).chain(events).collect();
        let after = self.finished();
        let is_ok = self.possible_reads(plan).into_iter().all(|saw| {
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
            self.violation = Some(Violation::NotLinearizable);
        }
    }

    /// Returns the values that a new Paxos round could read now, across all majorities of all
    /// epochs.
    fn possible_reads(&self, plan: &Plan) -> BTreeSet<u8> {
        let mut found = BTreeSet::new();
        for assignments in &self.assignments {
            let mut voters = Vec::new();
            for assignment in &assignments.owners {
                let at = &self.nodes[node_index(assignment.node)];
                if at.replica.assignments().epoch <= assignments.epoch
                    && plan.counts_in(at, assignments)
                {
                    voters.push(at.acceptor.accepted().filter(|held| !is_purged(held, at.purged)));
                }
            }
            let enough = majority(assignments.owners.len()) as u32;
            for set in (0_u8..1 << voters.len()).filter(|set| set.count_ones() == enough) {
                let held = set_bits(set).filter_map(|at| voters[at]);
                let greatest = held.max_by_key(|held| held.ballot);
                found.insert(number(greatest.and_then(|held| held.cell.content)));
            }
        }
        found
    }

    /// Returns whether a majority of the latest epoch's replicas could count if all live nodes
    /// adopted that epoch now.
    fn can_make_progress(&self, plan: &Plan) -> bool {
        let assignments = &self.assignments[self.decided - 1];
        let alive = |at: &&Arc<Node>| plan.dead & bit(node_index(at.replica.node())) == 0;
        let mut sources = BTreeSet::new();
        for at in self.nodes.iter().filter(alive) {
            let mut replica = at.replica.clone();
            replica.follow(assignments);
            if replica.serves(assignments.epoch) && replica.counted_before() {
                sources.insert(replica.node());
            }
        }
        let counts = |at: &&Arc<Node>| {
            let is_joining =
                assignments.newcomers().any(|assignment| assignment.node == at.replica.node());
            plan.counts_in(at, assignments) || is_joining && assignments.is_enough(&sources)
        };
        let able = self.nodes.iter().filter(alive).filter(counts).count();
        able >= majority(assignments.owners.len())
    }

    fn is_complete(&self, plan: &Plan) -> bool {
        let assignments = &self.assignments[self.decided - 1];
        self.decided == plan.replicas.len()
            && assignments.newcomers().all(|assignment| {
                plan.counts_in(&self.nodes[node_index(assignment.node)], assignments)
            })
    }
}

impl Model for Plan {
    type State = ModelState;
    type Action = Action;

    fn init_states(&self) -> Vec<ModelState> {
        let names: Vec<NodeId> = self.replicas[0].iter().map(|name| node(*name)).collect();
        let assignments = ReplicaAssignments::first(&names);
        let stage = Stage::Waiting;
        let waiting = Client { after: 0, epoch: 0, stage, attempts: 0, sent: Vec::new() };
        let state = |held: &u8| {
            let node = |name: u8| {
                let (id, disk) = (node(name), disk(name));
                let replica = match assignments.assignment(id) {
                    Some(_) => ReplicaState::founding(id, disk, assignments.clone()),
                    None => ReplicaState::empty(id, disk, assignments.clone()),
                };
                let mut at = empty_node(replica);
                if held & bit(usize::from(name) - 1) != 0 {
                    let ballot = ballot(8, 1);
                    let lineage = Lineage::of_blind(OperationId::from_bytes([1; 16]), ballot);
                    let cell = RegisterValue { content: Some(Content(INITIAL_VALUE)), lineage };
                    let request = Request::Accept { ballot, cell };
                    let request_message =
                        AcceptorRequest { electorate: assignments.number(), request };
                    at.acceptor.handle(&self.rules(), &self.vote_state(&at), request_message);
                }
                Arc::new(at)
            };
            ModelState {
                nodes: (1..=self.nodes()).map(node).collect(),
                clients: self.operations.iter().map(|_| Arc::new(waiting.clone())).collect(),
                assignments: vec![Arc::new(assignments.clone())],
                decided: 1,
                wiped: None,
                agreed: None,
                renewals: 0,
                pending_merge: None,
                violation: None,
            }
        };
        self.initial_holders.iter().map(state).collect()
    }

    fn actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        if state.violation.is_some() {
            return;
        }
        if state.decided < self.replicas.len() {
            actions.push(Action::Decide);
            let wiped = self.replicas[state.decided].iter().find(|name| **name & WIPED != 0);
            if let Some(name) = wiped.filter(|_| state.wiped.is_none()) {
                actions.push(Action::Wipe(usize::from(name & !WIPED) - 1));
            }
        }
        for op in 0..self.operations.len() {
            self.op_actions(state, op, actions);
        }
        match &state.pending_merge {
            Some(_) => actions.push(Action::Merge),
            None => self.merge_actions(state, actions),
        }
        self.transfer_actions(state, actions);
        if self.drops {
            let assignments = &state.assignments[state.decided - 1];
            actions.extend(assignments.leaving.iter().map(|node| Action::Drop(node_index(*node))));
        }
        if let Some(watermark) = self.watermark.map(HybridTime) {
            for (name, at) in state.nodes.iter().enumerate() {
                if at.fence < watermark && self.counts(at) {
                    actions.push(Action::Fence(name));
                }
                if state.agreed.is_some() && at.purged < watermark {
                    actions.push(Action::Purge(name));
                }
            }
            if state.agreed.is_none() {
                actions.extend((0..state.decided).map(|epoch| Action::Agree { epoch }));
            }
        }
    }

    fn next_state(&self, before: &ModelState, action: Action) -> Option<ModelState> {
        let mut state = before.clone();
        self.apply_action(&mut state, action)?;
        self.drop_irrelevant_requests(&mut state);
        if state == *before {
            return None;
        }
        if matches!(action, Action::Decide | Action::Wipe(_)) && !state.can_make_progress(self) {
            state.violation = Some(Violation::Stuck);
        }
        if state.violation.is_none() && !self.sloppy {
            state.check_linearizability(self);
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFETY_PROPERTY, |_, state: &ModelState| state.violation.is_none()),
            Property::sometimes(COMPLETED_PROPERTY, |plan: &Self, state: &ModelState| {
                state.is_complete(plan)
            }),
        ]
    }
}
