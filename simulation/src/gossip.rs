//! Simulated gossip: spreads heartbeats and key-value facts between nodes in a seeded order.
//!
//! State also spreads indirectly. As with Scuttlebutt, two partitioned nodes consider each other
//! alive while a third node can reach both.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::env::{Clock, Entropy, Monotonic, Tasks};
use quorate_base::types::NodeId;
use quorate_cluster::membership::{Gossip, Liveness, PeerFacts, PeerState};
use tokio::sync::watch;

use crate::clock::SimClock;
use crate::network::SimNetwork;
use crate::tasks::SimTasks;
use crate::trace::{Digest, Event};

/// The interval between gossip rounds. Each round adds up to 25% of jitter.
const INTERVAL: Duration = Duration::from_millis(200);

/// The number of peers that a node contacts in each round.
const FANOUT: usize = 3;

/// The time without a new heartbeat after which a node is considered down.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(2);

/// Every datagram whose heartbeat is a multiple of this number is delivered again after
/// `DUPLICATE_DELAY`.
const DUPLICATE_EVERY: u64 = 7;
const DUPLICATE_DELAY: Duration = Duration::from_millis(900);

/// The state that one node publishes about itself.
#[derive(Clone, Debug)]
struct NodeState {
    boot: u32,
    heartbeat: u64,
    revision: u64,
    address: SocketAddr,
    facts: PeerFacts,
}

struct Entry {
    state: NodeState,
    last_heard: Monotonic,
    liveness: Liveness,
}

struct View {
    entries: BTreeMap<NodeId, Entry>,
    changes: u64,
    watchers: Vec<watch::Sender<u64>>,
}

impl View {
    fn changed(&mut self) {
        self.changes += 1;
        let changes = self.changes;
        self.watchers.retain(|watcher| watcher.send(changes).is_ok());
    }
}

/// The gossip instances of all nodes in a world. Only the latest boot of each node is included.
pub struct GossipNetwork {
    network: Arc<SimNetwork>,
    members: Mutex<BTreeMap<NodeId, Arc<SimGossip>>>,
}

impl GossipNetwork {
    /// Creates a gossip network without nodes.
    #[must_use]
    pub fn new(network: Arc<SimNetwork>) -> Arc<Self> {
        Arc::new(Self { network, members: Mutex::default() })
    }

    /// Removes all nodes.
    pub(crate) fn clear(&self) {
        let members = std::mem::take(&mut *self.members.lock());
        drop(members);
    }

    fn member(&self, node: NodeId) -> Option<Arc<SimGossip>> {
        self.members.lock().get(&node).cloned()
    }
}

/// The identity of a gossip participant.
#[derive(Clone, Copy, Debug)]
pub struct Member {
    /// The node ID.
    pub node: NodeId,
    /// The boot number of the node.
    pub boot: u32,
    /// The peer address of the node.
    pub address: SocketAddr,
}

/// The gossip instance of one boot of a node.
pub struct SimGossip {
    member: Member,
    clock: SimClock,
    view: Mutex<View>,
    is_withdrawn: AtomicBool,
}

impl SimGossip {
    /// Joins the gossip network and spawns a gossip loop, which runs until `tasks` is stopped.
    #[must_use]
    pub fn join(
        gossip_network: &Arc<GossipNetwork>,
        member: Member,
        clock: SimClock,
        tasks: &SimTasks,
        entropy: Arc<dyn Entropy>,
    ) -> Arc<Self> {
        let state = NodeState {
            boot: member.boot,
            heartbeat: 1,
            revision: 1,
            address: member.address,
            facts: PeerFacts::default(),
        };
        let own = Entry { state, last_heard: clock.monotonic(), liveness: Liveness::Up };
        let view = View {
            entries: BTreeMap::from([(member.node, own)]),
            changes: 0,
            watchers: Vec::new(),
        };
        let (view, is_withdrawn) = (Mutex::new(view), AtomicBool::new(false));
        let gossip = Arc::new(Self { member, clock, view, is_withdrawn });
        let replaced = gossip_network.members.lock().insert(member.node, Arc::clone(&gossip));
        drop(replaced);
        let rounds = Arc::clone(&gossip).rounds(Arc::clone(gossip_network), entropy);
        tasks.spawn("gossip", Box::pin(rounds)).detach();
        gossip
    }

    async fn rounds(
        self: Arc<Self>,
        gossip_network: Arc<GossipNetwork>,
        entropy: Arc<dyn Entropy>,
    ) {
        while !self.is_withdrawn.load(Ordering::Relaxed) {
            let states = self.tick(&gossip_network);
            for target in self.targets(&gossip_network, &*entropy) {
                let delivery =
                    deliver(Arc::clone(&gossip_network), self.member.node, target, states.clone());
                gossip_network
                    .network
                    .delivery_tasks()
                    .spawn("gossip", Box::pin(delivery))
                    .detach();
            }
            let jitter = Duration::from_millis(entropy.below(50));
            self.clock.sleep(INTERVAL + jitter).await;
        }
    }

    /// Increments this node's heartbeat, marks silent peers as down, and returns the state of all
    /// known nodes.
    fn tick(&self, gossip_network: &GossipNetwork) -> BTreeMap<NodeId, NodeState> {
        let now = self.clock.monotonic();
        let mut view = self.view.lock();
        let mut newly_down = 0;
        for (node, entry) in &mut view.entries {
            if *node == self.member.node {
                entry.state.heartbeat += 1;
                entry.last_heard = now;
            } else if entry.liveness == Liveness::Up
                && now.since(entry.last_heard) > FAILURE_TIMEOUT
            {
                entry.liveness = Liveness::Down;
                newly_down += 1;
                self.trace_liveness(gossip_network, *node, "down");
            }
        }
        for _ in 0..newly_down {
            view.changed();
        }
        view.entries.iter().map(|(node, entry)| (*node, entry.state.clone())).collect()
    }

    fn targets(&self, gossip_network: &GossipNetwork, entropy: &dyn Entropy) -> Vec<NodeId> {
        let mut others: Vec<NodeId> =
            gossip_network.network.addresses().into_iter().map(|(node, _)| node).collect();
        others.retain(|node| *node != self.member.node);
        let mut chosen = Vec::new();
        while chosen.len() < FANOUT && !others.is_empty() {
            let index = usize::try_from(entropy.below(others.len() as u64)).unwrap_or_default();
            chosen.push(others.swap_remove(index));
        }
        chosen
    }

    fn merge(&self, gossip_network: &GossipNetwork, states: BTreeMap<NodeId, NodeState>) {
        let now = self.clock.monotonic();
        let mut view = self.view.lock();
        for (node, state) in states {
            if node == self.member.node {
                continue;
            }
            match merge_state(view.entries.get_mut(&node), &state, now) {
                MergeOutcome::None => continue,
                MergeOutcome::Revision => {}
                MergeOutcome::Arrival => {
                    view.entries
                        .insert(node, Entry { state, last_heard: now, liveness: Liveness::Up });
                    self.trace_liveness(gossip_network, node, "up");
                }
                MergeOutcome::Recovery => self.trace_liveness(gossip_network, node, "up"),
            }
            view.changed();
        }
    }

    fn trace_liveness(&self, gossip_network: &GossipNetwork, about: NodeId, outcome: &'static str) {
        gossip_network.network.trace().record(Event {
            from: about,
            to: self.member.node,
            kind: "liveness",
            number: 0,
            digest: Digest::NONE,
            outcome,
        });
    }
}

enum MergeOutcome {
    None,
    /// A node that was considered up has published new facts.
    Revision,
    /// The node, or this boot of the node, was previously unknown.
    Arrival,
    /// A node that was considered down is up again.
    Recovery,
}

fn merge_state(known: Option<&mut Entry>, state: &NodeState, now: Monotonic) -> MergeOutcome {
    let Some(known) = known.filter(|known| known.state.boot >= state.boot) else {
        return MergeOutcome::Arrival;
    };
    if known.state.boot > state.boot || known.state.heartbeat >= state.heartbeat {
        return MergeOutcome::None;
    }
    let revised = state.revision > known.state.revision;
    known.state = state.clone();
    known.last_heard = now;
    if known.liveness == Liveness::Down {
        known.liveness = Liveness::Up;
        MergeOutcome::Recovery
    } else if revised {
        MergeOutcome::Revision
    } else {
        MergeOutcome::None
    }
}

async fn deliver(
    gossip_network: Arc<GossipNetwork>,
    from: NodeId,
    to: NodeId,
    states: BTreeMap<NodeId, NodeState>,
) {
    let number = states.get(&from).map_or(0, |own| own.heartbeat);
    let bytes = 128 * states.len();
    if !gossip_network.network.datagram(from, to, bytes).await {
        return;
    }
    if let Some(member) = gossip_network.member(to) {
        let kind = "gossip";
        let event = Event { from, to, kind, number, digest: Digest::NONE, outcome: "arrived" };
        gossip_network.network.trace().record(event);
        // A datagram may be duplicated, and the duplicate arrives long after newer datagrams.
        let duplicate = number.is_multiple_of(DUPLICATE_EVERY).then(|| states.clone());
        member.merge(&gossip_network, states);
        if let Some(states) = duplicate {
            gossip_network.network.time().sleep(DUPLICATE_DELAY).await;
            if let Some(member) = gossip_network.member(to) {
                member.merge(&gossip_network, states);
            }
        }
    }
}

impl Gossip for SimGossip {
    fn publish(&self, fact: &str, value: String) {
        let limit = quorate_cluster::membership::facts::VALUE_BYTES_MAX;
        assert!(value.len() <= limit, "real gossip would drop the fact {fact}: {value}");
        if self.is_withdrawn.load(Ordering::Relaxed) {
            return;
        }
        let mut view = self.view.lock();
        if let Some(own) = view.entries.get_mut(&self.member.node) {
            own.state.facts.insert(fact.to_owned(), value);
            own.state.revision += 1;
            // Peers compare states by heartbeat, so the heartbeat must increase with every
            // revision.
            own.state.heartbeat += 1;
        }
        view.changed();
    }

    fn peers(&self) -> Vec<PeerState> {
        let view = self.view.lock();
        let state = |(node, entry): (&NodeId, &Entry)| PeerState {
            node: *node,
            boot: entry.state.boot,
            peer_address: entry.state.address,
            liveness: entry.liveness,
            facts: entry.state.facts.clone(),
        };
        view.entries.iter().map(state).collect()
    }

    fn withdraw(&self) {
        self.is_withdrawn.store(true, Ordering::Relaxed);
    }

    fn changes(&self) -> watch::Receiver<u64> {
        // Each caller gets its own channel because Tokio wakes the receivers of one watch channel
        // in random order.
        let mut view = self.view.lock();
        let (sender, receiver) = watch::channel(view.changes);
        view.watchers.push(sender);
        receiver
    }
}
