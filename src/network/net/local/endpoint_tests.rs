//! Tests of the endpoint that the nodes of a server share, over the loopback interface.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;

use quorate_base::env::{Clock, NodeSlot, OsClock, OsEntropy, TokioTasks, deadline_in, timeout_at};

use super::tests::{ECHO, Node, Probe, REFUSE, TIMEOUT, WAIT, data, id};
use super::{GossipPath, LocalNetwork, RemoteNode, ServerEndpoint};
use crate::net::endpoint::STREAMS_PER_NODE_MAX;
use crate::net::{
    ClusterSecret, Message, PIECE_BYTES_MAX, PeerError, PeerIdentity, PortClaim, QuicConfig,
    QuicLimits, QuicTransport, Transport, TransportEnvironment,
};

const DISKS: u8 = 4;

fn config(number: u8, listen: SocketAddr) -> QuicConfig {
    let secret = ClusterSecret::parse(&"5e".repeat(32)).unwrap();
    let identity = PeerIdentity::derive(&secret, id(number)).unwrap();
    QuicConfig { listen, identity, limits: QuicLimits::default() }
}

fn any_port() -> SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

fn environment() -> TransportEnvironment {
    TransportEnvironment {
        clock: Arc::new(OsClock::new()),
        entropy: Arc::new(OsEntropy::new()),
        tasks: Arc::new(TokioTasks::current()),
        metadata: Arc::<Probe>::default(),
    }
}

async fn until(mut condition: impl FnMut() -> bool) {
    let clock = OsClock::new();
    let polling = async {
        while !condition() {
            clock.sleep(Duration::from_millis(5)).await;
        }
    };
    timeout_at(&clock, deadline_in(&clock, Duration::from_secs(120)), polling).await.unwrap();
}

/// A server whose endpoint has the ID `number`, and whose nodes have the following IDs.
struct Server {
    number: u8,
    endpoint: Arc<ServerEndpoint>,
    nodes: Vec<Node>,
}

impl Server {
    fn start(number: u8) -> Self {
        let (network, config) = (LocalNetwork::default(), config(number, any_port()));
        let TransportEnvironment { clock, entropy, tasks, .. } = environment();
        let server = (&network, DISKS.into());
        let endpoint =
            ServerEndpoint::bind(server, PortClaim::First, config, clock, entropy, tasks);
        let nodes = (1..=DISKS).map(|disk| Node::start(&network, number + disk)).collect();
        Self { number, endpoint: endpoint.unwrap(), nodes }
    }

    fn address(&self) -> SocketAddr {
        self.endpoint.local_address().unwrap()
    }

    fn learn(&self, other: &Self) {
        let (server, address) = (id(other.number), other.address());
        let node =
            |disk| RemoteNode { node: id(other.number + disk), is_up: true, server, address };
        self.endpoint.set_routes(&(1..=DISKS).map(node).collect::<Vec<_>>());
    }

    async fn connect(&self, other: &Self) {
        self.learn(other);
        until(|| {
            self.endpoint.send_gossip(&GossipPath::Server(id(other.number)), Bytes::new());
            self.endpoint.is_connected(id(other.number))
        })
        .await;
    }

    /// Opens the own transport of the node `number` at `listen`, with an echoing handler.
    fn open_port(&self, number: u8, listen: SocketAddr) -> Arc<QuicTransport> {
        let port =
            self.endpoint.open_port(PortClaim::First, &config(number, listen), environment());
        port.inspect(|port| port.serve(Arc::<Probe>::default())).unwrap()
    }
}

async fn connected_servers() -> (Server, Server) {
    let (one, two) = (Server::start(10), Server::start(20));
    two.learn(&one);
    one.connect(&two).await;
    (one, two)
}

async fn ping(from: &QuicTransport, to: u8) -> Result<Message, PeerError> {
    from.call(id(to), ECHO, vec![1].into(), deadline_in(&*from.manager.clock, TIMEOUT)).await
}

#[tokio::test]
async fn all_nodes_reach_each_other_through_their_servers_once_those_are_connected() {
    let (one, two) = (Server::start(10), Server::start(20));
    one.learn(&two);
    assert!(one.nodes[0].ping(21, ECHO).await.is_err());
    assert_eq!(one.nodes[0].probe.dials.swap(0, Ordering::Relaxed), 1);
    one.connect(&two).await;

    for (from, caller) in (11..).zip(&one.nodes) {
        for (to, callee) in (21..).zip(&two.nodes) {
            let response = caller.call(to, ECHO, data(100 << 10)).await.unwrap();
            let mut stream = caller.open(to, ECHO).await.unwrap();
            stream.sender.send(data(9)).await.unwrap();

            assert_eq!((&response.body[..], response.attachment), (&b"body"[..], data(100 << 10)));
            assert_eq!(stream.receiver.next().await.unwrap(), Some(data(9)));
            let (context, slot) = *callee.probe.completed.lock().last().unwrap();
            assert_eq!((context.peer, slot), (id(from), NodeSlot(to.into())));
            assert!(context.deadline <= callee.deadline());
            let metadata = |node: u8| (id(node), u64::from(node), u64::from(node) * 10);
            assert_eq!(callee.probe.observed.lock().last(), Some(&metadata(from)));
            assert_eq!(caller.probe.observed.lock().last(), Some(&metadata(to)));
        }
        assert_eq!(caller.probe.dials.load(Ordering::Relaxed), 0);
    }
    let refused = one.nodes[0].ping(22, REFUSE).await;
    assert!(
        matches!(refused, Err(PeerError::Refused { peer, reason }) if peer == id(22) && reason == "no")
    );
}

#[tokio::test]
async fn end_of_a_node_fails_only_its_own_requests() {
    let (one, two) = connected_servers().await;
    let (caller, [failing, healthy, ..]) = (&one.nodes[0], &two.nodes[..]) else { unreachable!() };
    let mut stream = caller.open(21, WAIT).await.unwrap();
    let fail = async {
        until(|| failing.transport.has_calls() && healthy.transport.has_calls()).await;
        until(|| failing.probe.observed.lock().len() == 2).await;
        failing.transport.detach();
        failing.scope.cancel();
        healthy.probe.release.notify_one();
    };

    let ((lost, served), ()) = join(join(caller.ping(21, WAIT), caller.ping(22, WAIT)), fail).await;

    assert!(matches!(lost, Err(PeerError::Lost { .. })), "{lost:?}");
    assert!(served.is_ok(), "{served:?}");
    assert!(matches!(stream.receiver.next().await, Err(PeerError::Lost { .. })));
    assert!(matches!(caller.ping(21, ECHO).await, Err(PeerError::Unreachable { .. })));
    let is_connected = [21, 22].map(|node| caller.transport.round_trip(id(node)).is_some());
    assert_eq!(is_connected, [false, true]);
}

#[tokio::test]
async fn hung_node_exhausts_neither_the_streams_nor_the_window_of_its_server() {
    let (one, two) = connected_servers().await;
    let (caller, mut held) = (&one.nodes[0], Vec::new());
    for _ in 0..STREAMS_PER_NODE_MAX {
        held.push(caller.open(21, WAIT).await.unwrap());
    }
    until(|| two.nodes[0].probe.observed.lock().len() == held.len()).await;
    // This is more than the window of a connection between two nodes.
    let piece = data(PIECE_BYTES_MAX);
    for stream in &mut held[..70] {
        stream.sender.send(piece.clone()).await.unwrap();
    }

    let refused = caller.open(21, WAIT).await.unwrap().receiver.next().await;
    let mut stream = caller.open(22, ECHO).await.unwrap();
    stream.sender.send(piece.clone()).await.unwrap();

    assert!(matches!(refused, Err(PeerError::Refused { .. })), "{refused:?}");
    assert_eq!(stream.receiver.next().await.unwrap(), Some(piece));
}

#[tokio::test]
async fn first_port_serves_its_node_while_that_runs_and_the_server_at_all_times() {
    let (one, two) = connected_servers().await;
    let separate = Server::start(30).open_port(31, any_port());
    let identify = async || {
        let deadline = deadline_in(&*separate.manager.clock, TIMEOUT);
        separate.identify(two.address(), deadline).await.unwrap()
    };
    separate.learn(id(21), two.address());
    let guest = two.open_port(21, two.address());
    assert!(ping(&separate, 21).await.is_ok());
    assert_eq!(identify().await, id(21));

    drop(guest);
    until(|| separate.round_trip(id(21)).is_none()).await;

    assert!(matches!(ping(&separate, 21).await, Err(PeerError::Unreachable { .. })));
    assert_eq!(identify().await, id(20));
    assert!(matches!(ping(&separate, 20).await, Err(PeerError::Refused { .. })));
    assert!(one.nodes[0].ping(22, ECHO).await.is_ok());
    let restarted = two.open_port(21, two.address());
    restarted.learn(id(31), separate.local_address().unwrap());
    assert!(ping(&restarted, 31).await.is_ok());
}

#[tokio::test]
async fn only_unused_connections_to_connected_servers_are_closed() {
    let (one, two) = connected_servers().await;
    let own = one.open_port(11, any_port());
    let peers = [21, 22, 31].map(|number| two.open_port(number, any_port()));
    for peer in &peers {
        own.learn(peer.manager.node, peer.local_address().unwrap());
    }
    for number in [21, 22, 31] {
        ping(&own, number).await.unwrap();
    }
    let (small, deadline) = (quorate_base::types::ByteCount(1), one.nodes[0].deadline());
    let _transfer = own.open_for(small, id(22), WAIT, Bytes::new(), deadline).await.unwrap();

    for _ in 0..3 {
        one.endpoint.close_unused_connections();
        OsClock::new().sleep(Duration::from_millis(20)).await;
    }
    until(|| {
        one.endpoint.close_unused_connections();
        own.round_trip(id(21)).is_none()
    })
    .await;

    assert!([22, 31].iter().all(|number| own.round_trip(id(*number)).is_some()));
}
