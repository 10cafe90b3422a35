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
    ClusterSecret, FrameMetadata, LocalNode, LocalTransport, Message, PeerError, PeerIdentity,
    PortClaim, QuicConfig, QuicLimits, QuicTransport, ServerEndpoint, ServiceId, Transport,
    TransportEnvironment,
};

use super::{
    ChitchatGossip, Gossip, GossipConfig, GossipHub, HostedGossip, Liveness, LocalGossip,
    PeerState, ServerGossip,
};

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

fn scope(number: u8) -> Arc<TaskScope> {
    TaskScope::new(Arc::new(TokioTasks::current()), NodeSlot(300 + u16::from(number)))
}

fn port_config(number: u8) -> QuicConfig {
    let secret = ClusterSecret::parse(&"5e".repeat(32)).unwrap();
    let identity = PeerIdentity::derive(&secret, id(number)).unwrap();
    QuicConfig { listen: ([127, 0, 0, 1], 0).into(), identity, limits: QuicLimits::default() }
}

fn gossip_config(number: u8, advertise: SocketAddr, seeds: &[SocketAddr]) -> GossipConfig {
    let (cluster_id, seeds) = ("test".into(), seeds.iter().map(ToString::to_string).collect());
    GossipConfig { cluster_id, node: id(number), boot: 1, advertise, seeds, interval: ROUND }
}

/// Starts a separate node.
async fn separate_node(number: u8, seed: SocketAddr) -> Arc<ChitchatGossip> {
    let (clock, tasks) = (Arc::new(OsClock::new()), scope(number));
    let (entropy, metadata) = (Arc::new(OsEntropy::new()), Arc::new(NoMetadata));
    let bound =
        QuicTransport::bind(port_config(number), clock.clone(), entropy, tasks.clone(), metadata);
    let quic = bound.unwrap();
    let config = gossip_config(number, quic.local_address().unwrap(), &[seed]);
    ChitchatGossip::start(quic, config, clock, tasks).await.unwrap()
}

/// A server whose metrics are in a slot of its own.
struct Server {
    hub: GossipHub,
    endpoint: Arc<ServerEndpoint>,
    gossip: ServerGossip,
    scope: Arc<TaskScope>,
}

struct Node {
    quic: Arc<QuicTransport>,
    transport: Arc<LocalTransport>,
    hosted: Arc<HostedGossip>,
    gossip: Arc<LocalGossip>,
}

impl Server {
    fn start(number: u8) -> Self {
        let (hub, scope, clock) = (GossipHub::default(), scope(number), Arc::new(OsClock::new()));
        let (server, entropy) = ((hub.network(), 2), Arc::new(OsEntropy::new()));
        let (claim, config) = (PortClaim::First, port_config(number));
        let bound =
            ServerEndpoint::bind(server, claim, config, clock.clone(), entropy, scope.clone());
        let endpoint = bound.unwrap();
        let address = endpoint.local_address().unwrap();
        let config = gossip_config(number, address, &[]);
        let gossip = ServerGossip::start(&hub, (&endpoint, address.port()), config, clock, &*scope);
        Self { hub, endpoint, gossip, scope }
    }

    fn node(&self, number: u8, seeds: &[SocketAddr]) -> Node {
        let (clock, tasks) = (Arc::new(OsClock::new()), self.scope.clone());
        let (entropy, metadata) = (Arc::new(OsEntropy::new()), Arc::new(NoMetadata));
        let environment = TransportEnvironment {
            clock: clock.clone(),
            entropy,
            tasks: tasks.clone(),
            metadata: metadata.clone(),
        };
        let quic = self.endpoint.open_port(PortClaim::First, &port_config(number), environment);
        let (quic, limits) = (quic.unwrap(), QuicLimits::default());
        let address = quic.local_address().unwrap();
        let hosted = self.gossip.host(&gossip_config(number, address, seeds), &*quic);
        let local = LocalNode { id: id(number), clock: clock.clone(), tasks, metadata, limits };
        let transport = LocalTransport::attach(self.hub.network(), local, address, quic.clone());
        let member = (id(number), 1, address);
        let gossip = LocalGossip::attach(&self.hub, member, hosted.clone(), clock, &*self.scope);
        Node { quic, transport, hosted, gossip }
    }

    /// Returns whether this server has run chitchat or used a socket.
    fn has_gossiped(&self) -> bool {
        let page = self.scope.slot().enter(metrics::exposition);
        page.contains("quorate_gossip_lives") || page.contains("quorate_peer_")
    }
}

fn is_up(peer: &PeerState) -> bool {
    peer.liveness == Liveness::Up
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
async fn sole_server_is_silent_until_a_separate_node_contacts_it_and_then_sees_each_of_its_nodes() {
    let server = Server::start(10);
    let [one, two] = [1, 2].map(|number| server.node(number, &[]));
    two.gossip.publish("name", "two".to_owned());
    OsClock::new().sleep(ROUND * 4).await;
    assert!(!server.has_gossiped());

    let other = separate_node(3, two.quic.local_address().unwrap()).await;

    await_state(&*other, 2, |peer| peer.facts.contains_key("name") && is_up(&peer)).await;
    await_state(&*other, 1, |peer| is_up(&peer)).await;
    await_state(&*two.gossip, 3, |peer| is_up(&peer)).await;
    assert!(server.has_gossiped());
    assert_eq!((one.quic.round_trip(id(2)), two.quic.round_trip(id(1))), (None, None));
    assert!(scope(3).slot().enter(metrics::exposition).contains("quorate_gossip_lives 3\n"));

    let moved: SocketAddr = ([127, 0, 0, 2], one.quic.local_address().unwrap().port()).into();
    one.hosted.advertise(moved);
    await_state(&*other, 1, |peer| peer.peer_address == moved).await;
    two.gossip.publish("name", "last".to_owned());
    two.gossip.withdraw();
    await_state(&*other, 2, |peer| !is_up(&peer) && peer.facts["name"] == "last").await;
    await_state(&*other, 1, |peer| is_up(&peer)).await;
    assert_eq!(*two.hosted.ended().borrow(), None);
}

#[tokio::test]
async fn servers_find_each_other_by_the_seeds_of_any_node_and_then_need_no_node_ports() {
    let (near, far) = (Server::start(40), Server::start(50));
    let [three, four] = [51, 52].map(|number| far.node(number, &[]));
    let [one, two] = [near.node(41, &[]), near.node(42, &[three.quic.local_address().unwrap()])];
    near.hub.note_other_server();

    await_state(&*one.gossip, 52, |peer| is_up(&peer)).await;
    await_state(&*four.gossip, 42, |peer| is_up(&peer)).await;
    for node in [&one, &two, &three, &four] {
        node.quic.close(ROUND).await;
    }
    two.gossip.publish("name", "two".to_owned());

    await_state(&*four.gossip, 42, |peer| peer.facts.contains_key("name") && is_up(&peer)).await;
    let deadline = deadline_in(&OsClock::new(), Duration::from_secs(120));
    let refusal = four.transport.call(id(42), ServiceId(1), Message::default(), deadline).await;
    assert!(matches!(refusal, Err(PeerError::Refused { .. })), "{refusal:?}");
}
