//! Model-based tests of sibling sets. They run thousands of random histories of one key and compare
//! the implementation with a model. The model uses explicit sets of writes, as in the definition of
//! causal histories (Schwarz and Mattern, 1994).
//!
//! In a history, replicas accept writes, exchange records, lose records, and restart with or
//! without their data. Messages are delayed or duplicated, and clients write with the context that
//! they last read. For each replica, the model stores the full set of known writes and the subset
//! that is not superseded. The model uses no compression, so it cannot share a bug with the version
//! vectors.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{ActorEpochs, Dot, Siblings, VersionVector};
use crate::types::NodeId;

/// Hash of the key under test.
const KEY: u64 = 42;
const REPLICAS: usize = 4;
const CLIENTS: usize = 3;

type Write = u32;

/// One step of a history. A step that refers to a missing message has no effect.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A client writes with its context.
    Put { client: usize, replica: usize },
    /// A client writes without a context.
    BlindPut { replica: usize },
    /// A client reads two replicas, merges them and stores the context.
    Read { client: usize, replica: usize, other: usize },
    /// One replica's record is merged into another's.
    Exchange { from: usize, to: usize },
    /// A snapshot of a record is sent, for example as a message, hint or backup.
    Send { from: usize },
    /// A snapshot is delivered, possibly as a duplicate.
    Deliver { message: usize, to: usize },
    /// A running node removes its record.
    Remove { replica: usize },
    /// A node restarts with its record.
    Restart { replica: usize },
    /// A node restarts without its record.
    RestartEmpty { replica: usize },
}

fn steps() -> impl Strategy<Value = Step> {
    let (client, replica) = (|| 0..CLIENTS, || 0..REPLICAS);
    prop_oneof![
        4 => (client(), replica()).prop_map(|(client, replica)| Step::Put { client, replica }),
        3 => replica().prop_map(|replica| Step::BlindPut { replica }),
        3 => (client(), replica(), replica())
            .prop_map(|(client, replica, other)| Step::Read { client, replica, other }),
        4 => (replica(), replica()).prop_map(|(from, to)| Step::Exchange { from, to }),
        2 => replica().prop_map(|from| Step::Send { from }),
        2 => (0..8usize, replica()).prop_map(|(message, to)| Step::Deliver { message, to }),
        1 => replica().prop_map(|replica| Step::Remove { replica }),
        1 => replica().prop_map(|replica| Step::Restart { replica }),
        1 => replica().prop_map(|replica| Step::RestartEmpty { replica }),
    ]
}

/// A replica's sibling set and the corresponding model state.
#[derive(Clone, Debug, Default)]
struct ReplicaRecord {
    siblings: Siblings<Write>,
    known: BTreeSet<Write>,
    live: BTreeSet<Write>,
}

impl ReplicaRecord {
    fn write(&mut self, context: &Context, dot: Dot, write: Write) {
        self.siblings.write(&context.seen, dot, write);
        self.live.retain(|live| !context.known.contains(live));
        self.known.extend(&context.known);
        self.known.insert(write);
        self.live.insert(write);
    }

    fn merge(&mut self, other: Self) {
        self.siblings = std::mem::take(&mut self.siblings).merge(other.siblings);
        let is_live = |write: &Write| {
            let here = self.live.contains(write) || !self.known.contains(write);
            let there = other.live.contains(write) || !other.known.contains(write);
            here && there
        };
        let all: BTreeSet<Write> = self.live.union(&other.live).copied().collect();
        self.live = all.into_iter().filter(is_live).collect();
        self.known.extend(other.known);
    }
}

/// A client's version vector and the corresponding model state.
#[derive(Clone, Debug, Default)]
struct Context {
    seen: VersionVector,
    known: BTreeSet<Write>,
}

/// A node and its record of the key, if it has one.
struct Node {
    id: NodeId,
    boot: u32,
    epochs: ActorEpochs,
    record: Option<ReplicaRecord>,
}

/// Whether a node starts a new actor epoch when it loses its record. Correctness requires that it
/// does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnRecordLoss {
    StartNewEpoch,
    ReuseActor,
}

struct World {
    nodes: Vec<Node>,
    clients: Vec<Context>,
    messages: Vec<ReplicaRecord>,
    dots: BTreeMap<Dot, Write>,
    on_loss: OnRecordLoss,
}

impl World {
    fn new(on_loss: OnRecordLoss) -> Self {
        let node = |number: usize| {
            let id = NodeId::from_bytes([number as u8; 16]);
            Node { id, boot: 1, epochs: ActorEpochs::new(id, 1), record: None }
        };
        Self {
            nodes: (0..REPLICAS).map(node).collect(),
            clients: vec![Context::default(); CLIENTS],
            messages: Vec::new(),
            dots: BTreeMap::new(),
            on_loss,
        }
    }

    fn apply(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Put { client, replica } => {
                let context = self.clients[client].clone();
                let record = self.put(replica, &context)?;
                // If siblings remain, the client has not seen them and receives no context.
                if record.siblings.len() == 1 {
                    self.clients[client] =
                        Context { seen: record.siblings.seen().clone(), known: record.known };
                }
            }
            Step::BlindPut { replica } => {
                self.put(replica, &Context::default())?;
            }
            Step::Read { client, replica, other } => {
                let mut record = self.nodes[replica].record.clone().unwrap_or_default();
                record.merge(self.nodes[other].record.clone().unwrap_or_default());
                self.clients[client] =
                    Context { seen: record.siblings.seen().clone(), known: record.known };
            }
            Step::Exchange { from, to } => {
                if let Some(record) = self.nodes[from].record.clone() {
                    self.nodes[to].record.get_or_insert_default().merge(record);
                }
            }
            Step::Send { from } => self.messages.extend(self.nodes[from].record.clone()),
            Step::Deliver { message, to } => {
                if let Some(record) = self.messages.get(message).cloned() {
                    self.nodes[to].record.get_or_insert_default().merge(record);
                }
            }
            Step::Remove { replica } => {
                let node = &mut self.nodes[replica];
                node.record = None;
                if self.on_loss == OnRecordLoss::StartNewEpoch {
                    node.epochs.forget(KEY);
                }
            }
            Step::Restart { replica } | Step::RestartEmpty { replica } => {
                let node = &mut self.nodes[replica];
                node.boot += 1;
                node.epochs = ActorEpochs::new(node.id, node.boot);
                if matches!(step, Step::RestartEmpty { .. }) {
                    node.record = None;
                }
            }
        }
        self.check()
    }

    /// Assigns a dot from the replica's local record and applies the write, as a replica does under
    /// the key lock.
    fn put(&mut self, replica: usize, context: &Context) -> Result<ReplicaRecord, String> {
        let write = self.dots.len() as Write;
        let node = &mut self.nodes[replica];
        let seen = node.record.as_ref().map(|record| record.siblings.seen());
        let actor = node.epochs.actor(KEY, seen);
        let counter = seen.map_or(0, |seen| seen.counter(actor)) + 1;
        let dot = Dot { actor, counter };
        if let Some(earlier) = self.dots.insert(dot, write) {
            return Err(format!("{dot:?} was assigned to both write {earlier} and write {write}"));
        }
        let record = node.record.get_or_insert_default();
        record.write(context, dot, write);
        Ok(record.clone())
    }

    fn check(&self) -> Result<(), String> {
        let records = self.nodes.iter().filter_map(|node| node.record.as_ref());
        for record in records.chain(&self.messages) {
            self.check_record(record)?;
        }
        Ok(())
    }

    fn check_record(&self, record: &ReplicaRecord) -> Result<(), String> {
        let values: BTreeSet<Write> = record.siblings.iter().map(|(_, write)| *write).collect();
        if values != record.live {
            return Err(format!("live values are {values:?}, expected {:?}", record.live));
        }
        for (dot, write) in &self.dots {
            let (covered, known) =
                (record.siblings.seen().contains(*dot), record.known.contains(write));
            if covered != known {
                return Err(format!("{dot:?}: covered {covered}, known {known}"));
            }
        }
        Ok(())
    }

    /// Merges every replica into every other one, in a different order for each.
    fn converge(&mut self) -> Result<(), String> {
        for round in 0..REPLICAS {
            for to in 0..REPLICAS {
                self.apply(Step::Exchange { from: (to + round) % REPLICAS, to })?;
            }
        }
        for message in 0..self.messages.len() {
            for to in 0..REPLICAS {
                self.apply(Step::Deliver { message, to })?;
            }
        }
        let first = self.nodes[0].record.as_ref().map(|record| &record.siblings);
        let same = |node: &Node| node.record.as_ref().map(|record| &record.siblings) == first;
        if self.nodes.iter().all(same) { Ok(()) } else { Err("replicas did not converge".into()) }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn siblings_match_causal_history_model(steps in prop::collection::vec(steps(), 1..80)) {
        let mut world = World::new(OnRecordLoss::StartNewEpoch);
        for step in steps {
            if let Err(fault) = world.apply(step) {
                prop_assert!(false, "{step:?}: {fault}");
            }
        }
        prop_assert_eq!(world.converge(), Ok(()));
    }
}

/// Second form of Riak's kv679: a record is removed, an older version of it returns, and the node
/// continues from the older counter.
const KV679_HISTORY: [Step; 7] = [
    Step::BlindPut { replica: 0 },
    Step::Send { from: 0 },
    Step::BlindPut { replica: 0 },
    Step::Exchange { from: 0, to: 1 },
    Step::Remove { replica: 0 },
    Step::Deliver { message: 0, to: 0 },
    Step::BlindPut { replica: 0 },
];

#[test]
fn dot_is_not_reused_after_record_loss() {
    let mut world = World::new(OnRecordLoss::StartNewEpoch);
    for step in KV679_HISTORY {
        world.apply(step).unwrap();
    }
    world.converge().unwrap();

    let live = world.nodes[1].record.as_ref().unwrap().siblings.len();
    assert_eq!(live, 3, "the write after the loss must be a sibling of the two earlier writes");
}

#[test]
fn model_detects_reused_dot() {
    let mut world = World::new(OnRecordLoss::ReuseActor);

    let result: Result<(), String> =
        KV679_HISTORY.into_iter().try_for_each(|step| world.apply(step));

    assert!(result.unwrap_err().contains("both write 1 and write 2"));
}
