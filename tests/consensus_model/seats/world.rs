//! The reconfiguration model's state and transitions. It runs the production acceptors and
//! proposers, and keeps each replica's state in a `ReplicaState`.
//!
//! A rejected or lost request is not a transition unless the plan enables rejections. A node learns
//! an epoch from the first request that carries it, because learning it earlier would only cause
//! more rejections.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::causality::HybridTime;
use quorate::consensus::{
    Accepted, Acceptor, AcceptorRequest, AcceptorResponse, Ballot, Intent, Lineage, Outcome,
    PartitionVoteState, Proposer, RegisterValue, Request, RetryMode, Step, VoteMemory, majority,
};
use quorate::seats::{
    PurgeAgreement, ReplicaAssignments, ReplicaProgress, ReplicaState, ReplicaStatus, Vote,
};
use quorate::types::{NodeId, OperationId};
use stateright::{Model, Property};

use crate::history::{Does, Event, Told, is_linearizable};
use crate::plan::{Content, Edit, Start, node, number};
use crate::world::NOTHING_BROKEN;

use super::plan::{ANEW, Brings, Fault, MOVERS, Plan, Terse, disk, epoch_after, forced};

/// The name of the property that every plan must reach in some state.
pub(crate) const ARRIVED: &str = "all replicas of the last epoch count";

/// The initial value of the key.
const FIRST: u8 = 1;

type Coordinator = Proposer<Content, Edit, Terse>;

/// One storage node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    holding: ReplicaState,
    acceptor: Acceptor<Content>,
    fence: HybridTime,
    purged: HybridTime,
    /// A bit mask of the replicas that have merged this node's data since it lost its assignment.
    handed: u8,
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
    Over(Outcome<Content>),
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Client {
    /// A bit mask of the operations that completed before this one began.
    after: u16,
    /// The coordinator's epoch, as an index into [`World::seats`].
    epoch: usize,
    stage: Stage,
    tries: u8,
    /// The requests that are still in flight.
    sent: Vec<Sent>,
}

/// An in-flight request of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Sent {
    asked: AcceptorRequest<Content>,
    /// The request's epoch, as an index into [`World::seats`].
    epoch: usize,
    /// A bit mask of the nodes that have not received the request yet.
    pending: u8,
}

/// A snapshot of a source replica that has not been merged yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Tale {
    pair: Pair,
    epoch: usize,
    source: Arc<Node>,
}

/// A violation of a checked property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Breach {
    /// The results returned to clients are not linearizable.
    NotLinearizable,
    /// A former replica was dropped although its value is not on a majority.
    Dropped,
    /// Too few replicas count, and too few sources remain for the others to catch up.
    Stuck,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    nodes: Vec<Arc<Node>>,
    clients: Vec<Arc<Client>>,
    /// The decided assignments in order, followed by the competing proposal if there is one.
    seats: Vec<Arc<ReplicaAssignments>>,
    /// The number of decided entries in `seats`.
    decided: usize,
    /// The node whose disk was wiped.
    emptied: Option<u8>,
    /// The index of the epoch in which all replicas were verified in sync.
    agreed: Option<usize>,
    renewals: u8,
    /// The merge that is in flight.
    tale: Option<Tale>,
    pub(crate) breach: Option<Breach>,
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
    /// A coordinator learns the next epoch and continues with its replicas.
    GoOn { op: usize },
    /// An operation's request arrives.
    Deliver { op: usize, sent: usize, to: usize },
    /// A source sends a snapshot of its state to a replica in the given epoch.
    Tell { pair: Pair, epoch: usize },
    /// The replica merges the snapshot.
    Merge,
    /// Anti-entropy or a handoff copies a value.
    Bring(Pair),
    /// A node loses its disk.
    Empty(usize),
    /// A former replica drops its data.
    Drop(usize),
    /// A replica raises its fence.
    Fence(usize),
    /// All replicas of the given epoch are verified in sync.
    Agree { epoch: usize },
    /// A replica purges tombstones.
    Purge(usize),
}

fn bit(place: usize) -> u8 {
    1 << place
}

fn place(of: NodeId) -> usize {
    usize::from(of.as_bytes()[0]) - 1
}

fn each(mask: u8) -> impl Iterator<Item = usize> {
    (0..8).filter(move |place| mask & bit(*place) != 0)
}

impl Plan {
    /// Returns whether a replica counts under assignments that its node has adopted or will adopt.
    fn counts_in(&self, at: &Node, seats: &ReplicaAssignments) -> bool {
        let told = || at.holding.serves(seats.epoch) && !at.holding.merged().is_empty();
        match at.holding.worth_in(seats) {
            ReplicaStatus::Counts => true,
            ReplicaStatus::Spare => false,
            ReplicaStatus::Joins => match self.fault {
                Some(Fault::NewcomerCounts) => true,
                Some(Fault::TenureOverlooked) => self.founded(at),
                Some(Fault::MergeFromOne) => told(),
                _ => false,
            },
        }
    }

    fn counts(&self, at: &Node) -> bool {
        self.counts_in(at, at.holding.seats())
    }

    /// Returns whether the node was a replica in the first epoch and still has that disk.
    fn founded(&self, at: &Node) -> bool {
        self.owners[0].iter().any(|name| disk(*name) == at.holding.disk())
    }

    fn ground(&self, at: &Node) -> PartitionVoteState {
        let memory = if self.counts(at) { VoteMemory::Whole } else { VoteMemory::Lost };
        let electorate = at.holding.seats().number();
        PartitionVoteState { electorate, memory, fence: at.fence, purged: at.purged }
    }

    fn decide(&self, world: &mut World) -> Option<()> {
        let (at, now) = (world.decided, &world.seats[world.decided - 1]);
        let owners = self.owners.get(at)?;
        let mut progress = ReplicaProgress::default();
        let serves = |at: &&Arc<Node>| at.holding.serves(now.epoch);
        for at in world.nodes.iter().filter(serves) {
            let id = at.holding.node();
            if self.counts(at) {
                progress.counting.insert(id);
            }
            if at.holding.is_settled() {
                progress.settled.insert(id);
            }
        }
        let all = || now.owners.iter().map(|seat| seat.node).collect();
        match self.fault {
            Some(Fault::ChangeUnproven) => progress.settled = all(),
            Some(Fault::ChangeWhileJoining) => progress.counting = all(),
            _ => {}
        }
        let emptied = |name: &&u8| *name & ANEW != 0;
        if let Some(name) = owners.iter().find(emptied)
            && world.emptied != Some(name & !ANEW)
        {
            return None;
        }
        let next = match self.broken(Fault::SeveralLeave) {
            true => forced(now, self.owners.last()?),
            false => {
                let places = self.places(owners, now);
                now.next(&places, &progress, epoch_after(now, MOVERS[0])).ok()?
            }
        };
        let rival = self.rival.as_ref().filter(|_| at + 1 == self.owners.len());
        let rival = rival.and_then(|owners| {
            now.next(&self.places(owners, now), &progress, epoch_after(now, MOVERS[1])).ok()
        });
        world.seats.push(Arc::new(next));
        world.decided += 1;
        if let Some(rival) = rival.filter(|_| self.broken(Fault::SeatFromAVote)) {
            world.seats.push(Arc::new(rival));
        }
        Some(())
    }

    fn begin(&self, world: &mut World, op: usize, epoch: usize) {
        let planned = self.acts[op].op;
        let id = OperationId::from_bytes([op as u8 + 2; 16]);
        let electorate = Arc::new(world.seats[epoch].electorate());
        let mut coordinator = Proposer::new(self.rules(), id, planned.intent, electorate);
        let step = open(&mut coordinator, planned.start, ballot(op, planned.times.0));
        let after = world.over();
        let stage = Stage::Running(coordinator);
        let client = Client { after, epoch, stage, tries: 1, sent: Vec::new() };
        world.clients[op] = Arc::new(client);
        self.obey(world, op, step);
    }

    /// Acts as the driver and executes the proposer's next step.
    fn obey(&self, world: &mut World, op: usize, step: Step<Content>) {
        let planned = self.acts[op].op;
        let seats = Arc::clone(&world.seats[world.clients[op].epoch]);
        let client = Arc::make_mut(&mut world.clients[op]);
        match step {
            Step::Send(asked) => {
                let owners = seats.owners.iter().map(|seat| bit(place(seat.node)));
                let reach = planned.reach & !self.dead;
                let pending = owners.fold(0, |mask, owner| mask | owner) & reach;
                client.sent.push(Sent { asked, epoch: client.epoch, pending });
            }
            Step::Done(outcome) => client.stage = Stage::Over(outcome),
            Step::Wait => {}
            Step::Settled | Step::Again { .. } => {
                let Stage::Running(coordinator) = &mut client.stage else { return };
                if client.tries == planned.tries {
                    let outcome = coordinator.give_up();
                    client.stage = Stage::Over(outcome);
                    return;
                }
                client.tries += 1;
                let (above, start) = match step {
                    Step::Again { above, opening: RetryMode::AsNew } => (above.0, planned.start),
                    Step::Again { above, .. } => (above.0, Start::Full),
                    _ => (0, Start::Full),
                };
                let time = above.max(planned.times.1) + 1;
                let step = open(coordinator, start, ballot(op, time));
                self.obey(world, op, step);
            }
        }
    }

    fn go_on(&self, world: &mut World, op: usize) -> Option<()> {
        let planned = self.acts[op].op;
        let client = Arc::make_mut(&mut world.clients[op]);
        client.epoch += 1;
        let electorate = Arc::new(world.seats[client.epoch].electorate());
        let Stage::Running(coordinator) = &mut client.stage else { return None };
        coordinator.go_on(electorate);
        // Use a ballot above all of the operation's earlier ballots.
        let step = coordinator.prepare(ballot(op, planned.times.1 + 10 * client.epoch as u64));
        self.obey(world, op, step);
        Some(())
    }

    fn deliver(&self, world: &mut World, op: usize, sent: usize, to: usize) -> Option<()> {
        let client = Arc::make_mut(&mut world.clients[op]);
        client.sent[sent].pending &= !bit(to);
        let Sent { asked, epoch, .. } = client.sent[sent].clone();
        let is_heard = epoch == client.epoch;
        let seats = Arc::clone(&world.seats[epoch]);
        let before = Arc::clone(&world.nodes[to]);
        let at = Arc::make_mut(&mut world.nodes[to]);
        follow(at, &seats);
        let mut ground = self.ground(at);
        if !at.holding.serves(seats.epoch) {
            match self.fault {
                Some(Fault::OldEpochServed) => {
                    let electorate = asked.electorate;
                    ground = PartitionVoteState { electorate, memory: VoteMemory::Whole, ..ground };
                }
                // The acceptor rejects the request itself, because the configuration numbers
                // differ.
                _ if self.refusals => {}
                _ => return None,
            }
        }
        // A joining replica stores the value but abstains from voting.
        let answer = at.acceptor.handle(&self.rules(), &ground, asked).into_answer();
        let refused = matches!(answer, AcceptorResponse::Refused(_));
        if refused && !self.refusals {
            return (at.acceptor != before.acceptor).then_some(());
        }
        let client = Arc::make_mut(&mut world.clients[op]);
        if let Stage::Running(coordinator) = &mut client.stage
            && is_heard
        {
            let step = coordinator.handle(node(to as u8 + 1), answer);
            self.obey(world, op, step);
        }
        Some(())
    }

    /// Takes a snapshot of a previous replica for a merge, including the values that it accepted in
    /// this epoch.
    fn tell(&self, world: &mut World, pair: Pair, epoch: usize) -> Option<()> {
        let seats = Arc::clone(&world.seats[epoch]);
        let mut source = (*world.nodes[pair.from]).clone();
        follow(&mut source, &seats);
        let counted = source.holding.counted_before()
            || self.broken(Fault::MergeFromNewcomer)
                && seats.before.iter().any(|seat| place(seat.node) == pair.from);
        if !source.holding.serves(seats.epoch) || !counted {
            return None;
        }
        let source = Arc::new(source);
        if !self.broken(Fault::MergeBeforeFollow) {
            world.nodes[pair.from] = Arc::clone(&source);
        }
        world.tale = Some(Tale { pair, epoch, source });
        match self.slow {
            true => Some(()),
            false => self.merge(world),
        }
    }

    /// Merges the pending snapshot into its destination.
    fn merge(&self, world: &mut World) -> Option<()> {
        let Tale { pair, epoch, source } = world.tale.take()?;
        let (seats, to) = (Arc::clone(&world.seats[epoch]), pair.to);
        let at = Arc::make_mut(&mut world.nodes[to]);
        follow(at, &seats);
        let known = at.holding.merged().contains(&source.holding.node());
        if !at.holding.serves(seats.epoch) || at.holding.worth() == ReplicaStatus::Spare || known {
            return self.slow.then_some(());
        }
        let voted = self.counts(at);
        let agree =
            voted || self.broken(Fault::MergeOverPromise) || at.vote().agrees(source.vote());
        if !agree || !self.take(at, &source) {
            return self.renew(world, epoch);
        }
        let at = Arc::make_mut(&mut world.nodes[to]);
        let silent = self.broken(Fault::PromisesLeftBehind) && !voted
            || self.broken(Fault::PromisesUnproven) && voted;
        if !silent {
            let request = Request::Prepare { ballot: source.acceptor.promised(), inquiry: None };
            let asked = AcceptorRequest { electorate: seats.number(), request };
            let ground = PartitionVoteState { memory: VoteMemory::Whole, ..self.ground(at) };
            at.acceptor.handle(&self.rules(), &ground, asked);
        }
        at.holding.merge(source.holding.node());
        Some(())
    }

    /// Models an anti-entropy exchange, which transfers the source's purge watermark, and its value
    /// unless the destination has purged it. Returns false if a promise rejects the value.
    fn take(&self, at: &mut Node, source: &Node) -> bool {
        let old = |held: Option<Ballot>, floor: HybridTime| held.is_some_and(|b| b.time <= floor);
        if source.purged > at.purged && !self.broken(Fault::FloorLeftBehind) {
            at.fence = at.fence.max(source.fence);
            at.purged = source.purged;
            if old(at.accepted(), at.purged) && source.accepted().is_none() {
                at.acceptor = Acceptor::default();
            }
        }
        let outlived = source.purged < at.purged && old(source.accepted(), at.purged);
        let Some(held) = source.acceptor.accepted() else { return true };
        if outlived || source.accepted() <= at.accepted() {
            return true;
        }
        let request = Request::Accept { ballot: held.ballot, cell: held.cell.clone() };
        let electorate = at.holding.seats().number();
        let (ground, rules) = (self.ground(at), self.rules());
        at.acceptor.handle(&rules, &ground, AcceptorRequest { electorate, request });
        at.accepted() == source.accepted()
    }

    /// Runs an identity round to resolve a difference that a promise prevents from being merged.
    fn renew(&self, world: &mut World, epoch: usize) -> Option<()> {
        let seats = Arc::clone(&world.seats[epoch]);
        world.renewals += 1;
        let own = ballot(9, 20 + u64::from(world.renewals));
        let id = OperationId::from_bytes([0xff; 16]);
        let electorate = Arc::new(seats.electorate());
        let mut coordinator: Coordinator =
            Proposer::new(self.rules(), id, Intent::Renew, electorate);
        let mut step = coordinator.prepare(own);
        while let Step::Send(asked) = step {
            step = Step::Wait;
            for seat in &seats.owners {
                let to = place(seat.node);
                let at = Arc::make_mut(&mut world.nodes[to]);
                follow(at, &seats);
                if self.dead & bit(to) != 0 || !at.holding.serves(seats.epoch) {
                    continue;
                }
                let ground = self.ground(at);
                let answer =
                    at.acceptor.handle(&self.rules(), &ground, asked.clone()).into_answer();
                match coordinator.handle(seat.node, answer) {
                    Step::Wait => {}
                    next => step = next,
                }
            }
        }
        matches!(step, Step::Done { .. }).then_some(())
    }

    fn bring(&self, world: &mut World, pair: Pair) -> Option<()> {
        let Pair { to, from } = pair;
        let seats = Arc::clone(&world.seats[world.decided - 1]);
        let source = Arc::make_mut(&mut world.nodes[from]);
        follow(source, &seats);
        let source = source.clone();
        let at = Arc::make_mut(&mut world.nodes[to]);
        follow(at, &seats);
        // No replica breaks a promise, whether or not it votes.
        if source.accepted() < Some(at.acceptor.promised()) && source.accepted() > at.accepted() {
            return None;
        }
        if self.take(at, &source) && source.holding.worth() == ReplicaStatus::Spare {
            Arc::make_mut(&mut world.nodes[from]).handed |= bit(to);
        }
        Some(())
    }

    fn drop_copy(&self, world: &mut World, name: usize) -> Option<()> {
        let seats = Arc::clone(&world.seats[world.decided - 1]);
        let mut leaver = (*world.nodes[name]).clone();
        follow(&mut leaver, &seats);
        let counts = |at: &&Arc<Node>| at.holding.serves(seats.epoch) && self.counts(at);
        let counting = world.nodes.iter().filter(counts).map(|at| at.holding.node()).collect();
        let merged_by = each(leaver.handed).map(|place| node(place as u8 + 1)).collect();
        let may = leaver.holding.may_drop(&counting, &merged_by)
            || leaver.holding.worth() == ReplicaStatus::Spare
                && self.broken(Fault::DropBeforeProof);
        if !may {
            return None;
        }
        let held = leaver.accepted();
        let has =
            |at: &&Arc<Node>| seats.seat(at.holding.node()).is_some() && at.accepted() >= held;
        if world.nodes.iter().filter(has).count() < majority(seats.owners.len()) {
            world.breach = Some(Breach::Dropped);
        }
        let left = Arc::new(seats.without_copy_of(leaver.holding.node()));
        let holding =
            ReplicaState::empty(leaver.holding.node(), leaver.holding.disk(), (*left).clone());
        world.nodes[name] = Arc::new(fresh(holding));
        let last = world.decided - 1;
        world.seats[last] = left;
        Some(())
    }

    /// Verifies that all replicas of an epoch have raised their fences and hold the same value up
    /// to the watermark.
    fn agree(&self, world: &mut World, epoch: usize, floor: HybridTime) -> Option<()> {
        let seats = &world.seats[epoch];
        let mut told = BTreeSet::new();
        for owner in seats.owners.iter().map(|seat| &world.nodes[place(seat.node)]) {
            let takes_part = owner.holding.serves(seats.epoch) && self.counts(owner);
            if owner.fence < floor || !takes_part {
                return None;
            }
            told.insert(owner.accepted().filter(|held| held.time <= floor));
        }
        world.agreed = Some(epoch);
        (told.len() == 1).then_some(())
    }

    fn purge(&self, world: &mut World, name: usize, floor: HybridTime) -> Option<()> {
        let seats = Arc::clone(&world.seats[world.agreed?]);
        let at = Arc::make_mut(&mut world.nodes[name]);
        at.holding.follow(&seats);
        let owners = seats.owners.iter().map(|seat| seat.node).collect();
        let may = at.holding.may_purge(&PurgeAgreement { epoch: seats.epoch, owners })
            || self.broken(Fault::PurgeWhileMoving) && seats.seat(at.holding.node()).is_some();
        if at.purged >= floor || !may {
            return None;
        }
        at.purged = floor;
        let (promised, held, trail) = at.acceptor.clone().into_parts();
        if held.is_some_and(|held| is_purged(&held, floor)) {
            // The fence subsumes any promise below it.
            let promised = if promised.time <= floor { Ballot::NONE } else { promised };
            at.acceptor = Acceptor::from_parts(promised, None, trail);
        }
        Some(())
    }

    fn act(&self, world: &mut World, action: Action) -> Option<()> {
        match action {
            Action::Decide => self.decide(world),
            Action::Begin { op, epoch } => {
                self.begin(world, op, epoch);
                Some(())
            }
            Action::GoOn { op } => self.go_on(world, op),
            Action::Deliver { op, sent, to } => self.deliver(world, op, sent, to),
            Action::Tell { pair, epoch } => self.tell(world, pair, epoch),
            Action::Merge => self.merge(world),
            Action::Bring(pair) => self.bring(world, pair),
            Action::Empty(name) => {
                let seats = (*world.seats[world.decided - 1]).clone();
                let id = node(name as u8 + 1);
                let again = self.broken(Fault::EmptiedJoinsAgain);
                let disk = disk((name as u8 + 1) | if again { 0 } else { ANEW });
                world.nodes[name] = Arc::new(fresh(ReplicaState::empty(id, disk, seats)));
                world.emptied = Some(name as u8 + 1);
                Some(())
            }
            Action::Drop(name) => self.drop_copy(world, name),
            Action::Fence(name) => {
                let floor = HybridTime(self.floor?);
                Arc::make_mut(&mut world.nodes[name]).fence = floor;
                Some(())
            }
            Action::Agree { epoch } => self.agree(world, epoch, HybridTime(self.floor?)),
            Action::Purge(name) => self.purge(world, name, HybridTime(self.floor?)),
        }
    }

    fn op_actions(&self, world: &World, op: usize, actions: &mut Vec<Action>) {
        let (client, act) = (&world.clients[op], &self.acts[op]);
        if matches!(client.stage, Stage::Waiting) {
            let over = |earlier: usize| matches!(world.clients[earlier].stage, Stage::Over(_));
            if act.op.after.is_none_or(over) {
                let epochs = act.epochs.0..=act.epochs.1.min(world.seats.len() - 1);
                actions.extend(epochs.map(|epoch| Action::Begin { op, epoch }));
            }
        }
        let is_running = matches!(client.stage, Stage::Running(_));
        if is_running && act.goes_on && client.epoch + 1 < world.decided {
            actions.push(Action::GoOn { op });
        }
        for (sent, request) in client.sent.iter().enumerate() {
            actions.extend(each(request.pending).map(|to| Action::Deliver { op, sent, to }));
        }
    }

    /// Adds every useful merge of the last two epochs as an action.
    fn merges(&self, world: &World, actions: &mut Vec<Action>) {
        let first = world.decided.saturating_sub(2).max(1);
        for (epoch, seats) in world.seats.iter().enumerate().skip(first) {
            let waited_for =
                self.settles && epoch + 1 == world.decided && self.owners.len() > world.decided;
            let learns = |to: &usize| {
                let at = &world.nodes[*to];
                let given = seats.newcomers().any(|seat| place(seat.node) == *to);
                let settled = at.holding.serves(seats.epoch) && at.holding.is_settled();
                waited_for && !settled || given && !self.counts_in(at, seats)
            };
            let alive = |at: &usize| self.dead & bit(*at) == 0;
            let owners = seats.owners.iter().map(|seat| place(seat.node)).filter(alive);
            for to in owners.filter(learns) {
                let before = seats.before.iter().map(|seat| place(seat.node)).filter(alive);
                let pairs = before.filter(|from| *from != to).map(|from| Pair { to, from });
                actions.extend(pairs.map(|pair| Action::Tell { pair, epoch }));
            }
        }
    }

    fn brings(&self, world: &World, actions: &mut Vec<Action>) {
        let seats = &world.seats[world.decided - 1];
        for (from, source) in world.nodes.iter().enumerate() {
            let spare = seats.seat(source.holding.node()).is_none();
            if self.brings == Brings::Nothing || self.brings == Brings::Handovers && !spare {
                continue;
            }
            for to in seats.owners.iter().map(|seat| place(seat.node)) {
                let news = source.accepted() > world.nodes[to].accepted();
                if from != to && (news || spare && self.drops && source.handed & bit(to) == 0) {
                    actions.push(Action::Bring(Pair { to, from }));
                }
            }
        }
    }

    /// Drops requests that can no longer affect the state.
    fn tidy(&self, world: &mut World) {
        for op in 0..world.clients.len() {
            let client = Arc::clone(&world.clients[op]);
            let heard = self.refusals && !matches!(client.stage, Stage::Over(_));
            let mut sent = client.sent.clone();
            for request in &mut sent {
                let useless = |to: &usize| !heard && self.is_useless(world, &client, request, *to);
                let gone = each(request.pending).filter(useless).fold(0, |mask, to| mask | bit(to));
                request.pending &= !gone;
            }
            sent.retain(|request| request.pending != 0);
            if sent != client.sent {
                Arc::make_mut(&mut world.clients[op]).sent = sent;
            }
        }
    }

    fn is_useless(&self, world: &World, client: &Client, sent: &Sent, to: usize) -> bool {
        let (seats, at) = (&world.seats[sent.epoch], &world.nodes[to]);
        let over = matches!(client.stage, Stage::Over(_));
        let late = at.holding.seats().epoch > seats.epoch;
        let votes = at.holding.serves(seats.epoch) && self.counts(at);
        let behind = match &sent.asked.request {
            Request::Prepare { ballot, .. } => over || votes && *ballot <= at.acceptor.promised(),
            Request::Accept { ballot, .. } => {
                let held = Some(*ballot) == at.accepted();
                // A duplicate accept is acknowledged again (R5).
                let news = Some(*ballot) > at.accepted();
                let late = votes && *ballot < at.acceptor.promised();
                if held { over } else { !news || late }
            }
        };
        late && !self.broken(Fault::OldEpochServed) || behind
    }
}

/// Starts an attempt.
fn open(coordinator: &mut Coordinator, start: Start, ballot: Ballot) -> Step<Content> {
    match start {
        Start::Blind => coordinator.write_blind(ballot),
        _ => coordinator.prepare(ballot),
    }
}

/// Makes a node adopt the assignments if they are later than its own.
fn follow(at: &mut Node, seats: &ReplicaAssignments) {
    let before = at.holding.seats().epoch;
    at.holding.follow(seats);
    if at.holding.seats().epoch != before {
        at.handed = 0;
    }
}

fn is_purged(held: &Accepted<Content>, floor: HybridTime) -> bool {
    held.ballot.time <= floor && held.cell.is_deleted()
}

fn fresh(holding: ReplicaState) -> Node {
    let none = HybridTime(0);
    Node { holding, acceptor: Acceptor::default(), fence: none, purged: none, handed: 0 }
}

fn ballot(op: usize, time: u64) -> Ballot {
    Ballot { era: 1, time: HybridTime(time), node: node(0x10 + op as u8), boot: 1, serial: 1 }
}

impl World {
    /// Returns a bit mask of the operations with a definite outcome. Bit 0 stands for the initial
    /// write.
    fn over(&self) -> u16 {
        let certain = |client: &Client| match &client.stage {
            Stage::Over(outcome) => !matches!(outcome, Outcome::Unknown),
            _ => false,
        };
        let clients = self.clients.iter().enumerate().filter(|(_, client)| certain(client));
        clients.fold(1, |mask, (op, _)| mask | 2 << op)
    }

    /// Checks that the returned results are linearizable together with a new read from any majority
    /// of any epoch.
    fn judge(&mut self, plan: &Plan) {
        let first = Event { does: Does::Write(FIRST), told: Told::Applied, after: 0 };
        let events = plan.acts.iter().zip(&self.clients).map(|(act, client)| {
            let told = match &client.stage {
                Stage::Over(Outcome::Applied) => Told::Applied,
                Stage::Over(Outcome::Mismatch(seen) | Outcome::Read(seen)) => {
                    Told::Saw(number(seen.cell.content))
                }
                Stage::Waiting | Stage::Over(Outcome::NotBegun) => Told::Nothing,
                _ if act.op.does() == Does::Read => Told::Nothing,
                _ => Told::Open,
            };
            Event { does: act.op.does(), told, after: client.after }
        });
        let mut history: Vec<Event> = std::iter::once(first).chain(events).collect();
        let after = self.over();
        let fine = self.hidden_reads(plan).into_iter().all(|saw| {
            history.push(Event { does: Does::Read, told: Told::Saw(saw), after });
            let fine = is_linearizable(&history);
            history.pop();
            fine
        });
        if !fine {
            self.breach = Some(Breach::NotLinearizable);
        }
    }

    /// Returns the values that a new Paxos round could read now, across all majorities of all
    /// epochs.
    fn hidden_reads(&self, plan: &Plan) -> BTreeSet<u8> {
        let mut found = BTreeSet::new();
        for seats in &self.seats {
            let mut voters = Vec::new();
            for seat in &seats.owners {
                let at = &self.nodes[place(seat.node)];
                if at.holding.seats().epoch <= seats.epoch && plan.counts_in(at, seats) {
                    voters.push(at.acceptor.accepted().filter(|held| !is_purged(held, at.purged)));
                }
            }
            let enough = majority(seats.owners.len()) as u32;
            for set in (0_u8..1 << voters.len()).filter(|set| set.count_ones() == enough) {
                let held = each(set).filter_map(|at| voters[at]);
                let greatest = held.max_by_key(|held| held.ballot);
                found.insert(number(greatest.and_then(|held| held.cell.content)));
            }
        }
        found
    }

    /// Returns whether a majority of the latest epoch's replicas could count if all live nodes
    /// adopted that epoch now.
    fn goes_on(&self, plan: &Plan) -> bool {
        let seats = &self.seats[self.decided - 1];
        let alive = |at: &&Arc<Node>| plan.dead & bit(place(at.holding.node())) == 0;
        let mut tell = BTreeSet::new();
        for at in self.nodes.iter().filter(alive) {
            let mut holding = at.holding.clone();
            holding.follow(seats);
            if holding.serves(seats.epoch) && holding.counted_before() {
                tell.insert(holding.node());
            }
        }
        let counts = |at: &&Arc<Node>| {
            let given = seats.newcomers().any(|seat| seat.node == at.holding.node());
            plan.counts_in(at, seats) || given && seats.is_enough(&tell)
        };
        let able = self.nodes.iter().filter(alive).filter(counts).count();
        able >= majority(seats.owners.len())
    }

    fn has_arrived(&self, plan: &Plan) -> bool {
        let seats = &self.seats[self.decided - 1];
        self.decided == plan.owners.len()
            && seats.newcomers().all(|seat| plan.counts_in(&self.nodes[place(seat.node)], seats))
    }
}

impl Model for Plan {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let names: Vec<NodeId> = self.owners[0].iter().map(|name| node(*name)).collect();
        let seats = ReplicaAssignments::first(&names);
        let stage = Stage::Waiting;
        let waiting = Client { after: 0, epoch: 0, stage, tries: 0, sent: Vec::new() };
        let world = |held: &u8| {
            let node = |name: u8| {
                let (id, disk) = (node(name), disk(name));
                let holding = match seats.seat(id) {
                    Some(_) => ReplicaState::founding(id, disk, seats.clone()),
                    None => ReplicaState::empty(id, disk, seats.clone()),
                };
                let mut at = fresh(holding);
                if held & bit(usize::from(name) - 1) != 0 {
                    let ballot = ballot(8, 1);
                    let lineage = Lineage::of_blind(OperationId::from_bytes([1; 16]), ballot);
                    let cell = RegisterValue { content: Some(Content(FIRST)), lineage };
                    let request = Request::Accept { ballot, cell };
                    let asked = AcceptorRequest { electorate: seats.number(), request };
                    at.acceptor.handle(&self.rules(), &self.ground(&at), asked);
                }
                Arc::new(at)
            };
            World {
                nodes: (1..=self.nodes()).map(node).collect(),
                clients: self.acts.iter().map(|_| Arc::new(waiting.clone())).collect(),
                seats: vec![Arc::new(seats.clone())],
                decided: 1,
                emptied: None,
                agreed: None,
                renewals: 0,
                tale: None,
                breach: None,
            }
        };
        self.held.iter().map(world).collect()
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.breach.is_some() {
            return;
        }
        if world.decided < self.owners.len() {
            actions.push(Action::Decide);
            let anew = self.owners[world.decided].iter().find(|name| **name & ANEW != 0);
            if let Some(name) = anew.filter(|_| world.emptied.is_none()) {
                actions.push(Action::Empty(usize::from(name & !ANEW) - 1));
            }
        }
        for op in 0..self.acts.len() {
            self.op_actions(world, op, actions);
        }
        match &world.tale {
            Some(_) => actions.push(Action::Merge),
            None => self.merges(world, actions),
        }
        self.brings(world, actions);
        if self.drops {
            let seats = &world.seats[world.decided - 1];
            actions.extend(seats.leaving.iter().map(|node| Action::Drop(place(*node))));
        }
        if let Some(floor) = self.floor.map(HybridTime) {
            for (name, at) in world.nodes.iter().enumerate() {
                if at.fence < floor && self.counts(at) {
                    actions.push(Action::Fence(name));
                }
                if world.agreed.is_some() && at.purged < floor {
                    actions.push(Action::Purge(name));
                }
            }
            if world.agreed.is_none() {
                actions.extend((0..world.decided).map(|epoch| Action::Agree { epoch }));
            }
        }
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        self.act(&mut world, action)?;
        self.tidy(&mut world);
        if world == *before {
            return None;
        }
        if matches!(action, Action::Decide | Action::Empty(_)) && !world.goes_on(self) {
            world.breach = Some(Breach::Stuck);
        }
        if world.breach.is_none() && !self.sloppy {
            world.judge(self);
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NOTHING_BROKEN, |_, world: &World| world.breach.is_none()),
            Property::sometimes(ARRIVED, |plan: &Self, world: &World| world.has_arrived(plan)),
        ]
    }
}
