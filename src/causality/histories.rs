//! Model-based tests of sibling sets. They compare the implementation with explicit sets of writes,
//! as in the definition of causal histories (Schwarz and Mattern, 1994), over thousands of random
//! histories of one key.
//!
//! In a history, replicas accept writes, exchange records, lose records, and restart with or
//! without their data. Messages are delayed or duplicated, and clients write with the context that
//! they last read. For each replica, the model stores the full set of known writes and the subset
//! that is not superseded. The model uses no compression, so it cannot share a bug with the version
//! vectors.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{Dot, Siblings, Stints, VersionVector};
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
    PutBlindly { replica: usize },
    /// A client reads two replicas, merges them and stores the context.
    Read { client: usize, replica: usize, other: usize },
    /// One replica's record is merged into another's.
    Exchange { from: usize, to: usize },
    /// A snapshot of a record is sent, for example as a message, hint or backup.
    Send { from: usize },
    /// A snapshot is delivered, possibly as a duplicate.
    Arrive { message: usize, to: usize },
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
        3 => replica().prop_map(|replica| Step::PutBlindly { replica }),
        3 => (client(), replica(), replica())
            .prop_map(|(client, replica, other)| Step::Read { client, replica, other }),
        4 => (replica(), replica()).prop_map(|(from, to)| Step::Exchange { from, to }),
        2 => replica().prop_map(|from| Step::Send { from }),
        2 => (0..8usize, replica()).prop_map(|(message, to)| Step::Arrive { message, to }),
        1 => replica().prop_map(|replica| Step::Remove { replica }),
        1 => replica().prop_map(|replica| Step::Restart { replica }),
        1 => replica().prop_map(|replica| Step::RestartEmpty { replica }),
    ]
}

/// A replica's sibling set and the corresponding model state.
#[derive(Clone, Debug, Default)]
struct Copy {
    siblings: Siblings<Write>,
    known: BTreeSet<Write>,
    standing: BTreeSet<Write>,
}

impl Copy {
    fn write(&mut self, context: &Context, dot: Dot, write: Write) {
        self.siblings.write(&context.seen, dot, write);
        self.standing.retain(|standing| !context.known.contains(standing));
        self.known.extend(&context.known);
        self.known.insert(write);
        self.standing.insert(write);
    }

    fn merge(&mut self, other: Self) {
        self.siblings = std::mem::take(&mut self.siblings).merge(other.siblings);
        let stands = |write: &Write| {
            let here = self.standing.contains(write) || !self.known.contains(write);
            let there = other.standing.contains(write) || !other.known.contains(write);
            here && there
        };
        let all: BTreeSet<Write> = self.standing.union(&other.standing).copied().collect();
        self.standing = all.into_iter().filter(stands).collect();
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
    stints: Stints,
    copy: Option<Copy>,
}

/// Whether a node starts a new actor epoch when it loses its record, which correctness requires.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Losing {
    EndsTheStint,
    IsNotNoticed,
}

struct World {
    nodes: Vec<Node>,
    clients: Vec<Context>,
    messages: Vec<Copy>,
    dots: BTreeMap<Dot, Write>,
    losing: Losing,
}

impl World {
    fn new(losing: Losing) -> Self {
        let node = |number: usize| {
            let id = NodeId::from_bytes([number as u8; 16]);
            Node { id, boot: 1, stints: Stints::new(id, 1), copy: None }
        };
        Self {
            nodes: (0..REPLICAS).map(node).collect(),
            clients: vec![Context::default(); CLIENTS],
            messages: Vec::new(),
            dots: BTreeMap::new(),
            losing,
        }
    }

    fn take(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Put { client, replica } => {
                let context = self.clients[client].clone();
                let copy = self.put(replica, &context)?;
                // If siblings remain, the client has not seen them and receives no context.
                if copy.siblings.len() == 1 {
                    self.clients[client] =
                        Context { seen: copy.siblings.seen().clone(), known: copy.known };
                }
            }
            Step::PutBlindly { replica } => {
                self.put(replica, &Context::default())?;
            }
            Step::Read { client, replica, other } => {
                let mut copy = self.nodes[replica].copy.clone().unwrap_or_default();
                copy.merge(self.nodes[other].copy.clone().unwrap_or_default());
                self.clients[client] =
                    Context { seen: copy.siblings.seen().clone(), known: copy.known };
            }
            Step::Exchange { from, to } => {
                if let Some(copy) = self.nodes[from].copy.clone() {
                    self.nodes[to].copy.get_or_insert_default().merge(copy);
                }
            }
            Step::Send { from } => self.messages.extend(self.nodes[from].copy.clone()),
            Step::Arrive { message, to } => {
                if let Some(copy) = self.messages.get(message).cloned() {
                    self.nodes[to].copy.get_or_insert_default().merge(copy);
                }
            }
            Step::Remove { replica } => {
                let node = &mut self.nodes[replica];
                node.copy = None;
                if self.losing == Losing::EndsTheStint {
                    node.stints.forget(KEY);
                }
            }
            Step::Restart { replica } | Step::RestartEmpty { replica } => {
                let node = &mut self.nodes[replica];
                node.boot += 1;
                node.stints = Stints::new(node.id, node.boot);
                if matches!(step, Step::RestartEmpty { .. }) {
                    node.copy = None;
                }
            }
        }
        self.check()
    }

    /// Assigns a dot from the replica's local record and applies the write, as a replica does under
    /// the key lock.
    fn put(&mut self, replica: usize, context: &Context) -> Result<Copy, String> {
        let write = self.dots.len() as Write;
        let node = &mut self.nodes[replica];
        let seen = node.copy.as_ref().map(|copy| copy.siblings.seen());
        let actor = node.stints.actor(KEY, seen);
        let counter = seen.map_or(0, |seen| seen.counter(actor)) + 1;
        let dot = Dot { actor, counter };
        if let Some(earlier) = self.dots.insert(dot, write) {
            return Err(format!("{dot:?} was assigned to both write {earlier} and write {write}"));
        }
        let copy = node.copy.get_or_insert_default();
        copy.write(context, dot, write);
        Ok(copy.clone())
    }

    fn check(&self) -> Result<(), String> {
        let copies = self.nodes.iter().filter_map(|node| node.copy.as_ref());
        for copy in copies.chain(&self.messages) {
            self.check_copy(copy)?;
        }
        Ok(())
    }

    fn check_copy(&self, copy: &Copy) -> Result<(), String> {
        let values: BTreeSet<Write> = copy.siblings.iter().map(|(_, write)| *write).collect();
        if values != copy.standing {
            return Err(format!("live values are {values:?}, expected {:?}", copy.standing));
        }
        for (dot, write) in &self.dots {
            let (covered, known) =
                (copy.siblings.seen().contains(*dot), copy.known.contains(write));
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
                self.take(Step::Exchange { from: (to + round) % REPLICAS, to })?;
            }
        }
        for message in 0..self.messages.len() {
            for to in 0..REPLICAS {
                self.take(Step::Arrive { message, to })?;
            }
        }
        let first = self.nodes[0].copy.as_ref().map(|copy| &copy.siblings);
        let same = |node: &Node| node.copy.as_ref().map(|copy| &copy.siblings) == first;
        if self.nodes.iter().all(same) { Ok(()) } else { Err("replicas did not converge".into()) }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn siblings_are_what_the_causal_histories_say(steps in prop::collection::vec(steps(), 1..80)) {
        let mut world = World::new(Losing::EndsTheStint);
        for step in steps {
            if let Err(fault) = world.take(step) {
                prop_assert!(false, "{step:?}: {fault}");
            }
        }
        prop_assert_eq!(world.converge(), Ok(()));
    }
}

/// Second form of Riak's kv679: a record is removed, an older version of it returns, and the node
/// continues from the older counter.
const LOST_AND_BACK: [Step; 7] = [
    Step::PutBlindly { replica: 0 },
    Step::Send { from: 0 },
    Step::PutBlindly { replica: 0 },
    Step::Exchange { from: 0, to: 1 },
    Step::Remove { replica: 0 },
    Step::Arrive { message: 0, to: 0 },
    Step::PutBlindly { replica: 0 },
];

#[test]
fn a_replica_that_lost_its_record_never_mints_a_dot_that_an_old_vector_covers() {
    let mut world = World::new(Losing::EndsTheStint);
    for step in LOST_AND_BACK {
        world.take(step).unwrap();
    }
    world.converge().unwrap();

    let standing = world.nodes[1].copy.as_ref().unwrap().siblings.len();
    assert_eq!(standing, 3, "the write after the loss must be a sibling of the two earlier writes");
}

#[test]
fn the_model_notices_a_dot_that_is_minted_twice() {
    let mut world = World::new(Losing::IsNotNoticed);

    let ended: Result<(), String> = LOST_AND_BACK.into_iter().try_for_each(|step| world.take(step));

    assert!(ended.unwrap_err().contains("both write 1 and write 2"));
}
