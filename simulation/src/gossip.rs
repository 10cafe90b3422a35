//! Simulated gossip: spreads heartbeats and key-value facts between nodes in a seeded order.
//!
//! State also spreads indirectly. As with Scuttlebutt, two partitioned nodes consider each other
//! alive while a third node can reach both.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::env::{Clock, Entropy, Monotonic, Tasks};
use quorate::membership::{Gossip, Liveness, PeerState};
use quorate::types::NodeId;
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
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Every datagram whose heartbeat is a multiple of this number is delivered again after
/// `TWICE_AFTER`.
const TWICE_EVERY: u64 = 7;
const TWICE_AFTER: Duration = Duration::from_millis(900);

/// The state that one node publishes about itself.
#[derive(Clone, Debug)]
struct Rumour {
    boot: u32,
    heartbeat: u64,
    revision: u64,
    address: SocketAddr,
    /// Shared between clones, because forwarding gossip is most of the work in an idle cluster.
    facts: Arc<BTreeMap<String, String>>,
}

struct Entry {
    rumour: Rumour,
    heard: Monotonic,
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
pub struct GossipField {
    network: Arc<SimNetwork>,
    members: Mutex<BTreeMap<NodeId, Arc<SimGossip>>>,
}

impl GossipField {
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
}

impl SimGossip {
    /// Joins the gossip network and spawns a gossip loop, which runs until `tasks` is stopped.
    #[must_use]
    pub fn join(
        field: &Arc<GossipField>,
        member: Member,
        clock: SimClock,
        tasks: &SimTasks,
        entropy: Arc<dyn Entropy>,
    ) -> Arc<Self> {
        let rumour = Rumour {
            boot: member.boot,
            heartbeat: 1,
            revision: 1,
            address: member.address,
            facts: Arc::default(),
        };
        let own = Entry { rumour, heard: clock.monotonic(), liveness: Liveness::Up };
        let view = View {
            entries: BTreeMap::from([(member.node, own)]),
            changes: 0,
            watchers: Vec::new(),
        };
        let gossip = Arc::new(Self { member, clock, view: Mutex::new(view) });
        let replaced = field.members.lock().insert(member.node, Arc::clone(&gossip));
        drop(replaced);
        let rounds = Arc::clone(&gossip).rounds(Arc::clone(field), entropy);
        tasks.spawn("gossip", Box::pin(rounds)).detach();
        gossip
    }

    async fn rounds(self: Arc<Self>, field: Arc<GossipField>, entropy: Arc<dyn Entropy>) {
        loop {
            let rumours = self.beat(&field);
            for target in self.targets(&field, &*entropy) {
                let delivery =
                    deliver(Arc::clone(&field), self.member.node, target, rumours.clone());
                field.network.couriers().spawn("gossip", Box::pin(delivery)).detach();
            }
            let jitter = Duration::from_millis(entropy.below(50));
            self.clock.sleep(INTERVAL + jitter).await;
        }
    }

    /// Increments this node's heartbeat, marks silent peers as down, and returns the state of all
    /// known nodes.
    fn beat(&self, field: &GossipField) -> BTreeMap<NodeId, Rumour> {
        let now = self.clock.monotonic();
        let mut view = self.view.lock();
        let mut fallen = 0;
        for (node, entry) in &mut view.entries {
            if *node == self.member.node {
                entry.rumour.heartbeat += 1;
                entry.heard = now;
            } else if entry.liveness == Liveness::Up && now.since(entry.heard) > SILENCE_MAX {
                entry.liveness = Liveness::Down;
                fallen += 1;
                self.note(field, *node, "down");
            }
        }
        for _ in 0..fallen {
            view.changed();
        }
        view.entries.iter().map(|(node, entry)| (*node, entry.rumour.clone())).collect()
    }

    fn targets(&self, field: &GossipField, entropy: &dyn Entropy) -> Vec<NodeId> {
        let mut others: Vec<NodeId> =
            field.network.addresses().into_iter().map(|(node, _)| node).collect();
        others.retain(|node| *node != self.member.node);
        let mut chosen = Vec::new();
        while chosen.len() < FANOUT && !others.is_empty() {
            let place = usize::try_from(entropy.below(others.len() as u64)).unwrap_or_default();
            chosen.push(others.swap_remove(place));
        }
        chosen
    }

    fn merge(&self, field: &GossipField, rumours: BTreeMap<NodeId, Rumour>) {
        let now = self.clock.monotonic();
        let mut view = self.view.lock();
        for (node, rumour) in rumours {
            if node == self.member.node {
                continue;
            }
            match take_in(view.entries.get_mut(&node), &rumour, now) {
                News::None => continue,
                News::Revision => {}
                News::Arrival => {
                    view.entries.insert(node, Entry { rumour, heard: now, liveness: Liveness::Up });
                    self.note(field, node, "up");
                }
                News::Return => self.note(field, node, "up"),
            }
            view.changed();
        }
    }

    fn note(&self, field: &GossipField, about: NodeId, outcome: &'static str) {
        field.network.trace().record(Event {
            from: about,
            to: self.member.node,
            kind: "liveness",
            number: 0,
            digest: Digest::NONE,
            outcome,
        });
    }
}

enum News {
    None,
    /// A node that was considered up has published new facts.
    Revision,
    /// The node, or this boot of the node, was previously unknown.
    Arrival,
    /// A node that was considered down is up again.
    Return,
}

fn take_in(known: Option<&mut Entry>, rumour: &Rumour, now: Monotonic) -> News {
    let Some(known) = known.filter(|known| known.rumour.boot >= rumour.boot) else {
        return News::Arrival;
    };
    if known.rumour.boot > rumour.boot || known.rumour.heartbeat >= rumour.heartbeat {
        return News::None;
    }
    let revised = rumour.revision > known.rumour.revision;
    known.rumour = rumour.clone();
    known.heard = now;
    if known.liveness == Liveness::Down {
        known.liveness = Liveness::Up;
        News::Return
    } else if revised {
        News::Revision
    } else {
        News::None
    }
}

async fn deliver(
    field: Arc<GossipField>,
    from: NodeId,
    to: NodeId,
    rumours: BTreeMap<NodeId, Rumour>,
) {
    let number = rumours.get(&from).map_or(0, |own| own.heartbeat);
    let bytes = 128 * rumours.len();
    if !field.network.datagram(from, to, bytes).await {
        return;
    }
    if let Some(member) = field.member(to) {
        let kind = "gossip";
        let event = Event { from, to, kind, number, digest: Digest::NONE, outcome: "arrived" };
        field.network.trace().record(event);
        // A datagram may be duplicated, and the duplicate arrives long after newer datagrams.
        let twice = number.is_multiple_of(TWICE_EVERY).then(|| rumours.clone());
        member.merge(&field, rumours);
        if let Some(rumours) = twice {
            field.network.time().sleep(TWICE_AFTER).await;
            if let Some(member) = field.member(to) {
                member.merge(&field, rumours);
            }
        }
    }
}

impl Gossip for SimGossip {
    fn publish(&self, fact: &str, value: String) {
        let mut view = self.view.lock();
        if let Some(own) = view.entries.get_mut(&self.member.node) {
            Arc::make_mut(&mut own.rumour.facts).insert(fact.to_owned(), value);
            own.rumour.revision += 1;
            // Peers compare states by heartbeat, so the heartbeat must increase with every
            // revision.
            own.rumour.heartbeat += 1;
        }
        view.changed();
    }

    fn peers(&self) -> Vec<PeerState> {
        let view = self.view.lock();
        let state = |(node, entry): (&NodeId, &Entry)| PeerState {
            node: *node,
            boot: entry.rumour.boot,
            peer_address: entry.rumour.address,
            liveness: entry.liveness,
            facts: BTreeMap::clone(&entry.rumour.facts),
        };
        view.entries.iter().map(state).collect()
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
