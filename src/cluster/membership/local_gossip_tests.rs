//! Tests of the gossip between siblings, alone and beside chitchat on the loopback interface.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use quorate_base::env::{
    Clock, NodeSlot, OsClock, OsEntropy, TaskScope, TokioTasks, deadline_in, metrics, timeout_at,
};
use quorate_base::types::NodeId;
use quorate_network::net::{
    ClusterSecret, FrameMetadata, LocalNode, LocalTransport, PeerIdentity, QuicConfig, QuicLimits,
    QuicTransport, Transport,
};

use super::{ChitchatGossip, Gossip, GossipConfig, GossipHub, Liveness, LocalGossip, PeerState};

const ROUND: Duration = Duration::from_millis(50);

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn state_of(gossip: &dyn Gossip, number: u8) -> Option<PeerState> {
    gossip.peers().into_iter().find(|peer| peer.node == id(number))
}

/// An inner gossip whose view the test sets.
#[derive(Default)]
struct Scripted(Mutex<Vec<PeerState>>, watch::Sender<u64>);

impl Gossip for Scripted {
    fn publish(&self, _: &str, _: String) {}

    fn peers(&self) -> Vec<PeerState> {
        self.0.lock().clone()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.1.subscribe()
    }
}

fn attach(hub: &GossipHub, number: u8, boot: u32, remote: Arc<Scripted>) -> Arc<LocalGossip> {
    let member = (id(number), boot, ([127, 0, 0, 1], u16::from(number)).into());
    LocalGossip::attach(hub, member, remote, Arc::new(OsClock::new()), &TokioTasks::current())
}

#[tokio::test]
async fn siblings_see_each_change_at_once_and_no_repeated_fact() {
    let hub = GossipHub::default();
    let [one, two] = [1, 2].map(|number| attach(&hub, number, 1, Arc::default()));
    let mut changes = one.changes();

    two.publish("disk", "ok".to_owned());
    assert!(changes.borrow_and_update().has_changed());
    two.publish("disk", "ok".to_owned());
    assert!(!changes.borrow_and_update().has_changed());
    two.withdraw();

    assert!(changes.borrow_and_update().has_changed());
    let seen = state_of(&*one, 2).unwrap();
    assert_eq!((seen.liveness, &*seen.facts["disk"]), (Liveness::Down, "ok"));
    assert_eq!(state_of(&*two, 2).unwrap().liveness, Liveness::Up);
}

#[tokio::test(start_paused = true)]
async fn restart_replaces_a_sibling_and_only_a_detached_one_is_forgotten() {
    let hub = GossipHub::default();
    let [one, old, gone] = [1, 2, 3].map(|number| attach(&hub, number, 1, Arc::default()));
    old.publish("disk", "failed".to_owned());
    let _new = attach(&hub, 2, 2, Arc::default());

    old.publish("late", String::new());
    old.detach();
    gone.detach();
    OsClock::new().sleep(GossipConfig::FORGOTTEN_AFTER / 2).await;
    assert_eq!(state_of(&*one, 3).unwrap().liveness, Liveness::Down);
    OsClock::new().sleep(GossipConfig::FORGOTTEN_AFTER).await;

    let seen = state_of(&*one, 2).unwrap();
    assert_eq!((seen.boot, seen.liveness, seen.facts.len()), (2, Liveness::Up, 0));
    assert_eq!(state_of(&*one, 3), None);
}

#[tokio::test(start_paused = true)]
async fn only_a_later_start_on_another_server_overrides_a_detached_sibling() {
    let (hub, remote) = (GossipHub::default(), Arc::<Scripted>::default());
    let one = attach(&hub, 1, 1, Arc::clone(&remote));
    attach(&hub, 2, 5, Arc::default()).detach();
    hub.network().expect_node(id(2));
    let (peer_address, liveness) = (([127, 0, 0, 2], 2).into(), Liveness::Up);

    for (boot, expected) in [(5, Liveness::Down), (6, Liveness::Up)] {
        let elsewhere = PeerState { boot, peer_address, liveness, ..state_of(&*one, 2).unwrap() };
        let changes = one.changes();
        *remote.0.lock() = vec![elsewhere];
        remote.1.send_modify(|count| *count += 1);
        OsClock::new().sleep(ROUND).await;

        assert!(changes.has_changed().unwrap());
        assert_eq!(state_of(&*one, 2).unwrap().liveness, expected);
        assert_eq!(hub.network().has_node(id(2)), expected == Liveness::Down);
    }
}

struct NoMetadata;

impl FrameMetadata for NoMetadata {
    fn outgoing(&self) -> (u64, u64) {
        (0, 0)
    }

    fn incoming(&self, _: NodeId, _: u64, _: u64) {}
}

/// A node with a peer port, whose metrics are in a slot of its own.
struct Node {
    quic: Arc<QuicTransport>,
    chitchat: Arc<ChitchatGossip>,
    gossip: Arc<dyn Gossip>,
    scope: Arc<TaskScope>,
}

impl Node {
    /// Starts a node of the server `hub`, or a separate node like one of an earlier release.
    async fn start(number: u8, hub: Option<&GossipHub>, seeds: &[SocketAddr]) -> Self {
        let (clock, limits) = (Arc::new(OsClock::new()), QuicLimits::default());
        let scope =
            TaskScope::new(Arc::new(TokioTasks::current()), NodeSlot(300 + u16::from(number)));
        let secret = ClusterSecret::parse(&"5e".repeat(32)).unwrap();
        let identity = PeerIdentity::derive(&secret, id(number)).unwrap();
        let config = QuicConfig { listen: ([127, 0, 0, 1], 0).into(), identity, limits };
        let (entropy, metadata) = (Arc::new(OsEntropy::new()), Arc::new(NoMetadata));
        let quic = QuicTransport::bind(config, clock.clone(), entropy, scope.clone(), metadata);
        let quic = quic.unwrap();
        let (node, advertise) = (id(number), quic.local_address().unwrap());
        let (cluster_id, seeds) = ("test".into(), seeds.iter().map(ToString::to_string).collect());
        let config = GossipConfig { cluster_id, node, boot: 1, advertise, seeds, interval: ROUND };
        let Some(hub) = hub else {
            let started = ChitchatGossip::start(quic.clone(), config, clock, scope.clone());
            let chitchat = started.await.unwrap();
            return Self { quic, gossip: chitchat.clone(), chitchat, scope };
        };
        let started =
            ChitchatGossip::start_dormant(hub, quic.clone(), config, clock.clone(), &*scope);
        let (chitchat, metadata) = (started.unwrap(), Arc::new(NoMetadata));
        let local =
            LocalNode { id: node, clock: clock.clone(), tasks: scope.clone(), metadata, limits };
        LocalTransport::attach(hub.network(), local, advertise, quic.clone())
            .share_gossip_inbox(&quic);
        let gossip =
            LocalGossip::attach(hub, (node, 1, advertise), chitchat.clone(), clock, &*scope);
        Self { quic, chitchat, gossip, scope }
    }

    /// Returns whether this node has run chitchat or used its socket.
    fn has_gossiped(&self) -> bool {
        let page = self.scope.slot().enter(metrics::exposition);
        page.contains("quorate_gossip_lives") || page.contains("quorate_peer_")
    }
}

async fn await_state(gossip: &dyn Gossip, number: u8, condition: impl Fn(PeerState) -> bool) {
    let (clock, mut changes) = (OsClock::new(), gossip.changes());
    let waiting = async {
        while !state_of(gossip, number).is_some_and(&condition) {
            changes.changed().await.unwrap();
        }
    };
    let deadline = deadline_in(&clock, Duration::from_secs(120));
    assert!(timeout_at(&clock, deadline, waiting).await.is_some(), "{:?}", gossip.peers());
}

#[tokio::test]
async fn sole_server_is_silent_until_another_node_contacts_it() {
    let hub = GossipHub::default();
    let one = Node::start(1, Some(&hub), &[]).await;
    let two = Node::start(2, Some(&hub), &[]).await;
    two.gossip.publish("name", "two".to_owned());
    OsClock::new().sleep(ROUND * 4).await;
    assert!(!one.has_gossiped() && !two.has_gossiped());

    let other = Node::start(3, None, &[one.quic.local_address().unwrap()]).await;

    let is_up = |peer: PeerState| peer.liveness == Liveness::Up;
    await_state(&*other.gossip, 2, |peer| peer.facts.contains_key("name") && is_up(peer)).await;
    await_state(&*two.gossip, 3, is_up).await;
    assert!(one.has_gossiped() && two.has_gossiped());
    assert_eq!((one.quic.round_trip(id(2)), two.quic.round_trip(id(1))), (None, None));

    let moved: SocketAddr = ([127, 0, 0, 2], one.quic.local_address().unwrap().port()).into();
    one.chitchat.advertise(moved);
    await_state(&*other.gossip, 1, |peer| peer.peer_address == moved).await;
    two.gossip.withdraw();
    await_state(&*other.gossip, 2, |peer| !is_up(peer)).await;
    assert_eq!(*two.chitchat.ended().borrow(), None);
}
