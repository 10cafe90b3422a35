//! The Paxos model's state and transitions. It runs the production acceptors and proposers, and
//! delivers their messages in every possible order.
//!
//! A lost message is modelled as one that is never delivered. A crashed coordinator is modelled as
//! one whose remaining messages are never delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate::causality::HybridTime;
use quorate::consensus::{
    AcceptHistory, Accepted, Acceptor, AcceptorRequest, AcceptorResponse, Ballot, Effect, Intent,
    ObservedValue, Outcome, PartitionVoteState, Proposer, RegisterValue, Request, RetryMode, Step,
    VoteMemory, VoterConfig, VoterConfigNumber, majority,
};
use quorate::types::OperationId;
use stateright::{Model, Property};

use crate::history::{Does, Event, Told, is_linearizable};
use crate::plan::{Bent, Content, EVERYWHERE, Edit, Mutation, Patience, Plan, Start, node, number};

/// The fence that the faulty fence-based rebuild raises.
const REBUILT_FENCE: HybridTime = HybridTime(1);

/// The storage nodes.
const NODES: [u8; 3] = [1, 2, 3];

/// The name of the safety property that every plan must satisfy.
pub(crate) const NOTHING_BROKEN: &str = "no safety violation";

type Coordinator = Proposer<Content, Edit, Bent>;

/// A message in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Message {
    /// A request to an acceptor, from an operation's coordinator, or from anti-entropy if `from` is
    /// `None`.
    Request { to: u8, from: Option<usize>, asked: AcceptorRequest<Content> },
    /// A fast read of a node's accepted value.
    Read { to: u8, from: usize },
    /// A response to an operation's coordinator.
    Answer { to: usize, from: u8, answer: AcceptorResponse<Content> },
}

/// One storage node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) ground: PartitionVoteState,
    pub(crate) acceptor: Acceptor<Content>,
    /// A bit mask of the replaced versions that the node stores.
    rows: u8,
    /// The state on disk, if it differs from the state in memory. Only planted faults cause a
    /// difference.
    disk: Option<Acceptor<Content>>,
    /// Responses that wait for an fsync.
    held: Vec<(usize, AcceptorResponse<Content>)>,
}

/// The progress of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Waiting,
    Running { coordinator: Coordinator, held: Held, tries: u8, drawn: u64, pause: Option<Pause> },
    Over { outcome: Outcome<Content>, tries: u8 },
}

/// The responses to a fast read, or `None` for any other operation.
type Held = Option<BTreeMap<u8, Option<Accepted<Content>>>>;

/// The reason why a coordinator is waiting to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Pause {
    Mixed,
    Again { above: u64, opening: RetryMode },
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Client {
    /// A bit mask of the operations that completed before this one began.
    after: u16,
    stage: Stage,
}

impl Client {
    fn told(&self) -> Option<&Outcome<Content>> {
        match &self.stage {
            Stage::Over { outcome, .. } => Some(outcome),
            _ => None,
        }
    }
}

/// A safety violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Breach {
    NotLinearizable,
    TwoValuesOfOneBallot,
    NoChain,
    WentBack,
    VersionLost,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    pub(crate) nodes: Vec<Node>,
    clients: Vec<Client>,
    messages: BTreeSet<Arc<Message>>,
    /// The operation whose new messages are delivered next. This reduces the state space, because
    /// the coordinator's last step could equally have happened just before one of those deliveries.
    urgent: Option<usize>,
    /// The number of nodes that have received anything. The untouched nodes are symmetric, so only
    /// the first of them is explored.
    touched: u8,
    replays: u8,
    proven: bool,
    wiped: bool,
    /// The number of the latest decided voter configuration.
    decided: u64,
    /// The values that the wiped node has copied from each replica.
    copied: BTreeMap<u8, Option<Accepted<Content>>>,
    pub(crate) breach: Option<Breach>,
}

/// Whether a response is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Lost,
    Heard,
}

/// A state transition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Begin {
        op: usize,
        time: u64,
        electorate: u64,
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
        answer: Fate,
    },
    Replay {
        from: u8,
        to: u8,
    },
    Sync(u8),
    Crash(u8),
    Fence(u8),
    Prove,
    Purge(u8),
    Decide,
    Learn(u8),
    Copy(u8),
    Wipe,
    Rebuild,
}

impl Plan {
    fn electorate(number: u64) -> VoterConfig {
        VoterConfig::new(VoterConfigNumber(number), NODES.map(node).into())
    }

    fn ballot(&self, op: usize, tries: u8, time: u64) -> Ballot {
        let twice = self.broken(Mutation::BallotComesTwice);
        let name = if twice { 0x10 } else { 0x10 + op as u8 };
        let (time, serial) = (HybridTime(time), 1 + u64::from(tries));
        Ballot { era: 1, time, node: node(name), boot: 1, serial }
    }

    fn begin(&self, world: &mut World, op: usize, time: u64, electorate: u64) {
        let plan = self.ops[op];
        let id = OperationId::from_bytes([op as u8 + 1; 16]);
        let electors = Arc::new(Self::electorate(electorate));
        let mut coordinator = Proposer::new(self.rules(), id, plan.intent, electors);
        let ballot = self.ballot(op, 0, time);
        let (step, held) = match plan.start {
            Start::Read => (Step::Wait, Some(BTreeMap::new())),
            Start::Blind => (coordinator.write_blind(ballot), None),
            Start::Full => (coordinator.prepare(ballot), None),
        };
        if held.is_some() {
            let asked = NODES.into_iter().filter(|name| self.reaches(op, *name));
            let asked = asked.map(|to| Arc::new(Message::Read { to, from: op }));
            world.messages.extend(asked);
        }
        world.clients[op].after = world.over();
        let stage = Stage::Running { coordinator, held, tries: 1, drawn: time, pause: None };
        world.clients[op].stage = stage;
        world.urgent = Some(op);
        self.follow(world, op, step);
    }

    /// Returns whether an operation's requests can reach a node.
    fn reaches(&self, op: usize, name: u8) -> bool {
        self.ops[op].reach & (1 << (name - 1)) != 0
    }

    fn retry(&self, world: &mut World, op: usize, time: u64) {
        let blindly = self.ops[op].start == Start::Blind;
        let Stage::Running { coordinator, held, tries, drawn, pause } =
            &mut world.clients[op].stage
        else {
            return;
        };
        let ballot = self.ballot(op, *tries, time);
        let again = matches!(pause, Some(Pause::Again { opening: RetryMode::AsNew, .. }));
        (*held, *tries, *drawn, *pause) = (None, *tries + 1, time, None);
        let step = match again && blindly {
            true => coordinator.write_blind(ballot),
            false => coordinator.prepare(ballot),
        };
        world.urgent = Some(op);
        self.follow(world, op, step);
    }

    /// Handles one node's response to a fast read. The read may return a value that a majority
    /// holds, and otherwise falls back to a Paxos round (rule 5).
    fn read(&self, world: &mut World, op: usize, from: u8) {
        let place = &world.nodes[usize::from(from - 1)];
        let Stage::Running { held: Some(held), tries, pause, .. } = &mut world.clients[op].stage
        else {
            return;
        };
        if place.ground.memory == VoteMemory::Lost {
            return;
        }
        held.insert(from, place.acceptor.standing(&place.ground).cloned());
        let most = majority(NODES.len());
        let needed = if self.broken(Mutation::FastReadOfTheGreatest) { 1 } else { most };
        let ballot = |held: &Option<Accepted<Content>>| held.as_ref().map(|held| held.ballot);
        let alike = |one: &&Option<Accepted<Content>>| {
            held.values().filter(|other| ballot(other) == ballot(one)).count() >= needed
        };
        match held.values().find(alike) {
            Some(read) => {
                let cell = read.as_ref().map_or(RegisterValue::NOTHING, |read| read.cell.clone());
                let outcome = Outcome::Read(ObservedValue { ballot: ballot(read), cell });
                world.clients[op].stage = Stage::Over { outcome, tries: *tries };
            }
            None if held.len() >= most => *pause = Some(Pause::Mixed),
            None => {}
        }
    }

    /// Acts as the driver and executes the proposer's next step.
    fn follow(&self, world: &mut World, op: usize, step: Step<Content>) {
        let Stage::Running { pause, tries, .. } = &mut world.clients[op].stage else {
            return;
        };
        match step {
            Step::Wait => {}
            Step::Settled => *pause = Some(Pause::Mixed),
            Step::Again { above, opening } => {
                *pause = Some(Pause::Again { above: above.0, opening });
            }
            Step::Send(asked) => {
                for name in NODES.into_iter().filter(|name| self.reaches(op, *name)) {
                    let asked = asked.clone();
                    let request = Message::Request { to: name, from: Some(op), asked };
                    world.messages.insert(Arc::new(request));
                }
            }
            Step::Done(outcome) => {
                world.clients[op].stage = Stage::Over { outcome, tries: *tries };
            }
        }
    }

    fn deliver(&self, world: &mut World, message: &Arc<Message>, fate: Fate) {
        if !self.duplicates {
            world.messages.remove(message);
        }
        match &**message {
            Message::Answer { to, from, answer } => self.hear(world, *to, *from, answer.clone()),
            Message::Read { to, from } => {
                world.touched = world.touched.max(*to);
                self.read(world, *from, *to);
            }
            Message::Request { to, from, asked } => {
                world.touched = world.touched.max(*to);
                let Some(answer) = self.ask(world, *to, *from, asked.clone()) else { return };
                if let (Some(op), Fate::Lost) = (*from, fate)
                    && self.broken(Mutation::SilenceTakenForUnsent)
                    && let Stage::Running { coordinator, .. } = &mut world.clients[op].stage
                {
                    let step = coordinator.unsent(node(*to));
                    return self.follow(world, op, step);
                }
                let Some(from) = from.filter(|_| fate == Fate::Heard) else { return };
                match self.delayed {
                    true => {
                        let answer = Message::Answer { to: from, from: *to, answer };
                        world.messages.insert(Arc::new(answer));
                    }
                    false => self.hear(world, from, *to, answer),
                }
            }
        }
    }

    fn hear(&self, world: &mut World, op: usize, from: u8, answer: AcceptorResponse<Content>) {
        if let Stage::Running { coordinator, .. } = &mut world.clients[op].stage {
            let step = coordinator.handle(node(from), answer);
            self.follow(world, op, step);
        }
    }

    /// Runs a request on one node. Returns the response, or `None` if it must wait for an fsync.
    fn ask(
        &self,
        world: &mut World,
        to: u8,
        from: Option<usize>,
        asked: AcceptorRequest<Content>,
    ) -> Option<AcceptorResponse<Content>> {
        let rules = self.rules();
        let place = &mut world.nodes[usize::from(to - 1)];
        // A node that is behind learns the decided voter configuration before it responds (rule
        // 12).
        place.ground.electorate = place.ground.electorate.max(asked.electorate);
        let lost = match &asked.request {
            Request::Prepare { .. } => self.broken(Mutation::PromiseNotStored),
            Request::Accept { .. } => self.broken(Mutation::AcceptNotStored),
        };
        let shown = self.broken(Mutation::ReadShowsWhatIsNotStored);
        let before = place.acceptor.clone();
        let forced = from.is_none() && self.broken(Mutation::ReplayIgnoresPromise);
        let effect = match forced {
            true => self.force(place, asked),
            false => place.acceptor.handle(&rules, &place.ground, asked),
        };
        let stores = matches!(effect, Effect::StoreThenAnswer(_));
        let answer = effect.into_answer();
        let now = (place.acceptor.promised(), place.acceptor.accepted().map(|at| at.ballot));
        let was = (before.promised(), before.accepted().map(|at| at.ballot));
        let held = |acceptor: &Acceptor<Content>| {
            acceptor.accepted().map(|at| (at.cell.lineage.writer(), at.cell.content))
        };
        // The same version at another ballot is not a new version (R7).
        if self.versioned
            && let (Some((old, Some(content))), Some((new, _))) =
                (held(&before), held(&place.acceptor))
            && old != new
        {
            place.rows |= 1 << content.0;
        }
        if now.0 < was.0 || now.1 < was.1 || Some(now.0) < now.1 {
            world.breach.get_or_insert(Breach::WentBack);
        }
        if stores && (lost || shown) {
            place.disk.get_or_insert(before);
        } else if stores {
            place.disk = None;
        }
        match (from, stores && shown) {
            (Some(from), true) => {
                place.held.push((from, answer));
                None
            }
            _ => Some(answer),
        }
    }

    /// Applies an action that is not part of a client operation.
    fn tend(&self, world: &mut World, action: &Action) -> Option<()> {
        let at = |name: u8| usize::from(name - 1);
        match *action {
            Action::Sync(name) => {
                world.nodes[at(name)].disk = None;
                for (op, answer) in std::mem::take(&mut world.nodes[at(name)].held) {
                    self.hear(world, op, name, answer);
                }
            }
            Action::Crash(name) => {
                world.nodes[at(name)].held.clear();
                let disk = world.nodes[at(name)].disk.take()?;
                world.nodes[at(name)].acceptor = disk;
            }
            Action::Fence(name) => {
                world.nodes[at(name)].ground.fence = HybridTime(self.floor?);
                world.touched = world.touched.max(name);
            }
            Action::Prove => world.proven = true,
            Action::Purge(name) => self.purge(world, name, self.floor?),
            Action::Decide => world.decided += 1,
            Action::Learn(name) if self.broken(Mutation::RebuiltByFence) => {
                world.nodes[at(name)].ground.fence = REBUILT_FENCE;
            }
            Action::Learn(name) => {
                world.nodes[at(name)].ground.electorate = VoterConfigNumber(world.decided);
            }
            Action::Wipe => {
                world.wiped = true;
                let voting = self.broken(Mutation::WipedVotes);
                let memory = if voting { VoteMemory::Whole } else { VoteMemory::Lost };
                let ground = PartitionVoteState { memory, ..self.ground() };
                let acceptor = Acceptor::default();
                world.nodes[0] = Node { ground, acceptor, rows: 0, disk: None, held: Vec::new() };
            }
            Action::Rebuild => self.rebuild(world),
            Action::Copy(name) => {
                let node = &world.nodes[at(name)];
                let standing = node.acceptor.standing(&node.ground).cloned();
                world.copied.insert(name, standing);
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
    fn force(&self, place: &mut Node, asked: AcceptorRequest<Content>) -> Effect<Content> {
        let Request::Accept { ballot, .. } = &asked.request else {
            return place.acceptor.handle(&self.rules(), &place.ground, asked);
        };
        if place.acceptor.accepted().is_some_and(|at| at.ballot >= *ballot) {
            return place.acceptor.handle(&self.rules(), &place.ground, asked);
        }
        let rules = self.rules().with(Mutation::AcceptIgnoresPromise);
        place.acceptor.handle(&rules, &place.ground, asked)
    }

    fn purge(&self, world: &mut World, name: u8, floor: u64) {
        world.touched = world.touched.max(name);
        let alone = self.broken(Mutation::FloorRaisedAlone);
        let node = &mut world.nodes[usize::from(name - 1)];
        let floor = HybridTime(floor);
        if alone {
            node.ground.fence = node.ground.fence.max(floor);
        }
        node.ground.purged = floor;
        if node.acceptor.standing(&node.ground).is_none() {
            node.acceptor.lose();
            if node.acceptor.promised().time <= floor {
                node.acceptor = Acceptor::default();
            }
        }
    }

    fn may_purge(&self, world: &World) -> bool {
        world.proven
            || self.broken(Mutation::FloorRaisedAlone)
            || self.broken(Mutation::PurgeWithoutProof) && world.all_fenced()
    }

    fn may_prove(&self, world: &World, floor: u64) -> bool {
        let fenced = world.all_fenced() || self.broken(Mutation::ProofBeforeFence);
        let held = |node: &Node| node.acceptor.accepted().map(|at| at.ballot);
        let old = world.nodes.iter().filter_map(held).find(|at| at.time.0 <= floor);
        let whole = world.nodes.iter().all(|node| node.ground.memory == VoteMemory::Whole);
        !world.proven
            && whole
            && fenced
            && world.nodes.iter().all(|node| old.is_none() || held(node) == old)
    }

    /// Returns whether a new voter configuration may be decided for the wiped node.
    fn may_decide(&self, world: &World) -> bool {
        world.wiped && world.decided == 1 && !self.broken(Mutation::RebuiltByFence)
    }

    /// Merges the copied values into the wiped node and restores its vote.
    fn rebuild(&self, world: &mut World) {
        let copied = std::mem::take(&mut world.copied).into_values().flatten();
        let held = copied.max_by_key(|held| held.ballot);
        let theirs = held.as_ref().map(|held| held.ballot);
        let number = VoterConfigNumber(world.decided);
        world.nodes[0].ground.electorate = world.nodes[0].ground.electorate.max(number);
        if let Some(Accepted { ballot, cell }) = held {
            let request = Request::Accept { ballot, cell };
            let electorate = world.nodes[0].ground.electorate;
            self.ask(world, 1, None, AcceptorRequest { electorate, request });
        }
        if !self.broken(Mutation::RebuiltWithoutFloor) {
            self.take_floor(world, theirs);
        }
        world.nodes[0].ground.memory = VoteMemory::Whole;
        if self.broken(Mutation::RebuiltByFence) {
            world.nodes[0].ground.fence = REBUILT_FENCE;
        }
    }

    /// Copies the other nodes' fence and purge watermark to the wiped node, and erases its value if
    /// they have purged it (rule 11).
    fn take_floor(&self, world: &mut World, theirs: Option<Ballot>) {
        let of = |place: usize| world.nodes[place].ground;
        let fence = of(1).fence.max(of(2).fence);
        let purged = of(1).purged.max(of(2).purged);
        let own = &mut world.nodes[0];
        own.ground = PartitionVoteState { fence, purged, ..own.ground };
        let old = own.acceptor.accepted().is_some_and(|held| held.ballot.time <= purged);
        if old && theirs.is_none() {
            own.acceptor = Acceptor::default();
        }
    }

    fn ground(&self) -> PartitionVoteState {
        let none = HybridTime(0);
        let (electorate, memory) = (VoterConfigNumber(1), VoteMemory::Whole);
        PartitionVoteState { electorate, memory, fence: none, purged: none }
    }

    /// Returns the initial acceptors. In a legacy plan, the first two hold an acknowledged
    /// last-write-wins write with a timestamp in the future.
    fn acceptors(&self) -> Vec<Acceptor<Content>> {
        if !self.legacy {
            return vec![Acceptor::default(); NODES.len()];
        }
        let stamp = |time| Ballot { time: HybridTime(time), node: node(0x20), ..Ballot::NONE };
        let written = [(9, 1), (9, 1), (1, 7)];
        let held = |(time, content)| {
            let cell = RegisterValue { content: Some(Content(content)), ..RegisterValue::NOTHING };
            let accepted = Accepted { ballot: stamp(time), cell };
            Acceptor::from_parts(Ballot::NONE, Some(accepted), AcceptHistory::default())
        };
        written.map(held).to_vec()
    }

    fn wipe_actions(&self, world: &World, actions: &mut Vec<Action>) {
        if !self.wiped {
            return;
        }
        if !world.wiped {
            let over = |op: usize| matches!(world.clients[op].stage, Stage::Over { .. });
            if self.wiped_after.is_none_or(over) {
                actions.push(Action::Wipe);
            }
            return;
        }
        let fences = self.broken(Mutation::RebuiltByFence);
        for name in [2, 3] {
            let place = &world.nodes[usize::from(name - 1)];
            let behind = place.ground.electorate.0 < world.decided;
            if behind && !fences || fences && place.ground.fence < REBUILT_FENCE {
                actions.push(Action::Learn(name));
            } else if world.nodes[0].ground.memory == VoteMemory::Lost
                && !world.copied.contains_key(&name)
                && (world.decided == 2 || fences)
            {
                actions.push(Action::Copy(name));
            }
            if behind && self.broken(Mutation::RebuiltTooSoon) && !world.copied.contains_key(&name)
            {
                actions.push(Action::Copy(name));
            }
        }
        let needed = if self.broken(Mutation::RebuiltFromOne) { 1 } else { 2 };
        let lost = world.nodes[0].ground.memory == VoteMemory::Lost;
        if lost && world.copied.len() >= needed {
            actions.push(Action::Rebuild);
        }
    }

    fn op_actions(&self, world: &World, op: usize, actions: &mut Vec<Action>) {
        let (client, plan) = (&world.clients[op], self.ops[op]);
        match &client.stage {
            Stage::Waiting => {
                let ready = plan.after.is_none_or(|earlier| {
                    matches!(world.clients[earlier].stage, Stage::Over { .. })
                });
                for electorate in (1..=world.decided).filter(|_| ready) {
                    let timed = !matches!(plan.start, Start::Read);
                    let times = if timed { plan.times.0..=plan.times.1 } else { 0..=0 };
                    actions.extend(times.map(|time| Action::Begin { op, time, electorate }));
                }
            }
            Stage::Running { tries, drawn, pause, .. } => {
                let above = match pause {
                    None => {
                        if plan.patience == Patience::Short && *tries < plan.tries {
                            actions.push(Action::TimeOut { op });
                        }
                        return;
                    }
                    Some(Pause::Mixed) => 0,
                    Some(Pause::Again { above, .. }) => *above,
                };
                let least = above.max(*drawn) + 1;
                let may = *tries < plan.tries || matches!(pause, Some(Pause::Mixed));
                let times = least..=self.time_max;
                actions.extend(times.filter(|_| may).map(|time| Action::Retry { op, time }));
                if plan.does() != Does::Read {
                    actions.push(Action::Stop { op });
                }
            }
            Stage::Over { .. } => {}
        }
    }

    /// Adds an action for every deliverable message, optionally limited to one operation.
    fn deliveries(&self, world: &World, only: Option<usize>, actions: &mut Vec<Action>) {
        for message in &world.messages {
            let wanted = match &**message {
                Message::Request { to, from, .. } => {
                    (only.is_none() || *from == only) && self.may_touch(world, *to)
                }
                Message::Read { to, from } => {
                    (only.is_none() || Some(*from) == only) && self.may_touch(world, *to)
                }
                Message::Answer { .. } => only.is_none(),
            };
            if !wanted {
                continue;
            }
            let deliver = |answer| Action::Deliver { message: Arc::clone(message), answer };
            actions.push(deliver(Fate::Heard));
            if !self.delayed && self.loses(message) {
                actions.push(deliver(Fate::Lost));
            }
        }
    }

    /// Returns whether the loss of this request's response is explored. A lost promise is
    /// equivalent to a promise that is made later, so by default only responses to accepts are
    /// lost.
    fn loses(&self, message: &Message) -> bool {
        let accepts =
            |asked: &AcceptorRequest<Content>| matches!(asked.request, Request::Accept { .. });
        match message {
            Message::Request { asked, from: Some(_), .. } => self.lossy || accepts(asked),
            _ => false,
        }
    }

    /// Applies the symmetry reduction: of several equivalent nodes, only the first may be touched
    /// next.
    fn may_touch(&self, world: &World, name: u8) -> bool {
        let alike = !self.wiped && !self.legacy && self.ops.iter().all(|op| op.reach == EVERYWHERE);
        !alike || name <= world.touched + 1
    }

    fn upkeep_actions(&self, world: &World, actions: &mut Vec<Action>) {
        for name in NODES {
            let node = &world.nodes[usize::from(name - 1)];
            if !self.may_touch(world, name) {
                continue;
            }
            if node.disk.is_some() {
                actions.extend([Action::Sync(name), Action::Crash(name)]);
            }
            if let Some(floor) = self.floor {
                if node.ground.fence.0 < floor && !self.broken(Mutation::FloorRaisedAlone) {
                    actions.push(Action::Fence(name));
                }
                let whole = node.ground.memory == VoteMemory::Whole;
                if node.ground.purged.0 < floor && whole && self.may_purge(world) {
                    actions.push(Action::Purge(name));
                }
            }
        }
        if self.floor.is_some_and(|floor| self.may_prove(world, floor)) {
            actions.push(Action::Prove);
        }
        if self.may_decide(world) {
            actions.push(Action::Decide);
        }
        self.wipe_actions(world, actions);
    }

    fn replay_actions(&self, world: &World, actions: &mut Vec<Action>) {
        let held =
            |name: u8| world.nodes[usize::from(name - 1)].acceptor.accepted().map(|at| at.ballot);
        for (from, to) in NODES.into_iter().flat_map(|from| NODES.map(|to| (from, to))) {
            if world.replays > 0 && held(from) > held(to) {
                actions.push(Action::Replay { from, to });
            }
        }
    }

    fn replay(&self, world: &mut World, from: u8, to: u8) {
        world.replays -= 1;
        let node = &world.nodes[usize::from(from - 1)];
        if let Some(held) = node.acceptor.accepted() {
            let (ballot, cell) = (held.ballot, held.cell.clone());
            let request = Request::Accept { ballot, cell };
            let asked = AcceptorRequest { electorate: node.ground.electorate, request };
            world.messages.insert(Arc::new(Message::Request { to, from: None, asked }));
        }
    }

    /// Drops messages that can no longer affect the state.
    fn tidy(&self, world: &mut World) {
        let (nodes, clients) = (&world.nodes, &world.clients);
        let rules = self.rules();
        let over = |op: usize| matches!(clients[op].stage, Stage::Over { .. });
        let reads = |op: usize| matches!(clients[op].stage, Stage::Running { held: Some(_), .. });
        world.messages.retain(|message| match &**message {
            Message::Answer { to, .. } => !over(*to),
            Message::Read { from, .. } => reads(*from),
            Message::Request { to, from, asked } => {
                let place = &nodes[usize::from(*to - 1)];
                if asked.electorate > place.ground.electorate
                    || !from.is_none_or(over)
                    || self.broken(Mutation::FenceForgotten)
                    || self.broken(Mutation::ReplayIgnoresPromise)
                    || place.disk.is_some()
                    || self.wiped && !world.wiped && *to == 1
                {
                    return true;
                }
                let mut after = place.acceptor.clone();
                after.handle(&rules, &place.ground, asked.clone());
                after != place.acceptor
            }
        });
    }
}

impl World {
    fn all_fenced(&self) -> bool {
        let least = self.nodes.iter().map(|node| node.ground.fence).min();
        least.is_some_and(|fence| fence > HybridTime(0))
    }

    /// Returns a bit mask of the operations that finished with a definite outcome.
    fn over(&self) -> u16 {
        let certain = |client: &Client| matches!(&client.stage, Stage::Over { outcome, .. } if *outcome != Outcome::Unknown);
        let clients = self.clients.iter().enumerate().filter(|(_, client)| certain(client));
        clients.fold(0, |mask, (op, _)| mask | 1 << op)
    }

    /// Checks that the returned results are linearizable together with a new read from any
    /// majority.
    fn judge(&mut self, plan: &Plan) {
        let told = |client: &Client| match &client.stage {
            Stage::Waiting => Told::Nothing,
            Stage::Running { .. } => Told::Open,
            Stage::Over { outcome, .. } => match outcome {
                Outcome::Applied => Told::Applied,
                Outcome::Mismatch(seen) | Outcome::Read(seen) => {
                    Told::Saw(number(seen.cell.content))
                }
                Outcome::Unknown => Told::Open,
                Outcome::NotBegun => Told::Nothing,
            },
        };
        let events = plan.ops.iter().zip(&self.clients).map(|(op, client)| {
            let told = match (told(client), op.intent) {
                (Told::Open, Intent::Read | Intent::Renew) => Told::Nothing,
                (told, _) => told,
            };
            Event { does: op.does(), told, after: client.after }
        });
        let mut history: Vec<Event> = events.collect();
        let reads = self.hidden_reads();
        let after = self.over();
        let fine = reads.into_iter().all(|saw| {
            history.push(Event { does: Does::Read, told: Told::Saw(saw), after });
            let fine = is_linearizable(&history);
            history.pop();
            fine
        });
        if !fine {
            self.breach.get_or_insert(Breach::NotLinearizable);
        }
    }

    /// Returns the values that a new Paxos round could read now, across all majorities.
    fn hidden_reads(&self) -> BTreeSet<u8> {
        let mut found = BTreeSet::new();
        for absent in 0..self.nodes.len() {
            let voters = self.nodes.iter().enumerate().filter(|(at, _)| *at != absent);
            let voters: Vec<&Node> = voters.map(|(_, node)| node).collect();
            if voters.iter().all(|node| node.ground.memory == VoteMemory::Whole) {
                let held = voters.into_iter().filter_map(|node| node.acceptor.accepted());
                let greatest = held.max_by_key(|at| at.ballot);
                found.insert(number(greatest.and_then(|at| at.cell.content)));
            }
        }
        found
    }

    /// Checks P2 and P3 on the acceptors' current values and histories.
    fn judge_chain(&mut self) {
        let mut accepted: Vec<(Ballot, u8, &quorate::consensus::Lineage)> = Vec::new();
        let mut two = false;
        for node in &self.nodes {
            let now = node.acceptor.accepted().map(|at| (at.ballot, &at.cell.lineage));
            for (ballot, lineage) in node.acceptor.trail().ballots().chain(now) {
                match accepted.iter_mut().find(|(known, ..)| *known == ballot) {
                    Some((_, count, known)) => {
                        *count += 1;
                        two |= *known != lineage;
                    }
                    None => accepted.push((ballot, 1, lineage)),
                }
            }
        }
        let held: Vec<_> = self.nodes.iter().filter_map(|node| node.acceptor.accepted()).collect();
        two |= held.iter().enumerate().any(|(place, one)| {
            held[..place].iter().any(|other| one.ballot == other.ballot && one.cell != other.cell)
        });
        accepted.retain(|(_, count, _)| *count >= 2);
        accepted.sort_by_key(|(ballot, ..)| *ballot);
        let follows = |pair: &[(Ballot, u8, &quorate::consensus::Lineage)]| {
            let (before, after) = (pair[0].2.operations(), pair[1].2.operations());
            let made =
                after.split_last().is_some_and(|(_, rest)| rest == before || rest.is_empty());
            before == after || made
        };
        let chain = accepted.windows(2).all(follows);
        if two {
            self.breach.get_or_insert(Breach::TwoValuesOfOneBallot);
        } else if !chain {
            self.breach.get_or_insert(Breach::NoChain);
        }
    }

    /// Checks R7: every ancestor of a chosen version is on a majority, either as the current value
    /// or as a row, but never as both on one node.
    fn judge_versions(&mut self, plan: &Plan) {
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
                let id = OperationId::from_bytes([op as u8 + 1; 16]);
                if let Does::Write(content) = planned.does()
                    && accepted.cell.lineage.contains(id)
                {
                    lost |= self.nodes.iter().filter(|node| holds(node, content)).count() < 2;
                }
            }
        }
        if lost {
            self.breach.get_or_insert(Breach::VersionLost);
        }
    }

    /// Returns an operation's final outcome and its number of attempts.
    pub(crate) fn told(&self, op: usize) -> Option<(&Outcome<Content>, u8)> {
        match &self.clients[op].stage {
            Stage::Over { outcome, tries, .. } => Some((outcome, *tries)),
            _ => None,
        }
    }
}

impl Model for Plan {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let node = |acceptor| {
            let held = Vec::new();
            Node { ground: self.ground(), acceptor, rows: 0, disk: None, held }
        };
        let waiting = Client { after: 0, stage: Stage::Waiting };
        let mut clients = vec![waiting; self.ops.len()];
        if self.legacy {
            clients[0].stage = Stage::Over { outcome: Outcome::Applied, tries: 0 };
        }
        vec![World {
            nodes: self.acceptors().into_iter().map(node).collect(),
            clients,
            messages: BTreeSet::new(),
            urgent: None,
            touched: 0,
            replays: self.replays,
            proven: false,
            wiped: false,
            decided: 1,
            copied: BTreeMap::new(),
            breach: None,
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.breach.is_some() {
            return;
        }
        if let Some(op) = world.urgent {
            self.op_actions(world, op, actions);
            self.deliveries(world, Some(op), actions);
            return;
        }
        for op in 0..self.ops.len() {
            self.op_actions(world, op, actions);
        }
        self.deliveries(world, None, actions);
        self.upkeep_actions(world, actions);
        self.replay_actions(world, actions);
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        match action {
            Action::Begin { op, time, electorate } => self.begin(&mut world, op, time, electorate),
            Action::Retry { op, time } => self.retry(&mut world, op, time),
            Action::Stop { op } | Action::TimeOut { op } => {
                let stops = matches!(action, Action::Stop { .. });
                let Stage::Running { coordinator, .. } = &mut world.clients[op].stage else {
                    return None;
                };
                world.urgent = (!stops).then_some(op);
                let step = match stops {
                    true => Step::Done(coordinator.give_up()),
                    false => coordinator.time_out(),
                };
                // An unknown outcome is equivalent to no response, unless another operation waits
                // for this one.
                let told = Step::Done(Outcome::Unknown);
                if step == told && !self.ops.iter().any(|other| other.after == Some(op)) {
                    return None;
                }
                self.follow(&mut world, op, step);
            }
            Action::Deliver { message, answer } => {
                world.urgent = None;
                self.deliver(&mut world, &message, answer);
                let lost = answer == Fate::Lost && world.nodes == before.nodes;
                let idle = world.nodes == before.nodes && world.clients == before.clients;
                if lost || idle && world.messages.len() <= before.messages.len() {
                    return None;
                }
            }
            Action::Replay { from, to } => self.replay(&mut world, from, to),
            upkeep => self.tend(&mut world, &upkeep)?,
        }
        self.tidy(&mut world);
        let accepted = |world: &World| -> Vec<_> {
            world.nodes.iter().map(|n| n.acceptor.accepted().map(|at| at.ballot)).collect()
        };
        let told = |world: &World| -> Vec<_> {
            world.clients.iter().map(|client| client.told().cloned()).collect()
        };
        let written = accepted(before) != accepted(&world);
        let voter = |world: &World| world.nodes[0].ground.memory;
        if written || told(before) != told(&world) || voter(before) != voter(&world) {
            world.judge(self);
        }
        if written && self.floor.is_none() && !self.wiped {
            world.judge_chain();
        }
        if self.versioned {
            world.judge_versions(self);
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all =
            vec![Property::always(NOTHING_BROKEN, |_, world: &World| world.breach.is_none())];
        all.extend(self.sometimes.iter().map(|(name, seen)| Property::sometimes(name, *seen)));
        all
    }
}
