//! Tests of the endpoint that the nodes of a server share, over the loopback interface.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, join, join_all, join3, select};

use quorate_base::env::{
    Clock, Monotonic, NodeSlot, OsClock, OsEntropy, TokioTasks, deadline_in, timeout_at,
};

use super::tests::{ECHO, Node, Probe, REFUSE, TIMEOUT, WAIT, data, id};
use super::{GossipPath, LocalNetwork, RemoteNode, ServerEndpoint};
use crate::net::call_group::GROUP_CALLS_MAX;
use crate::net::connection::PeerConnection;
use crate::net::endpoint::STREAMS_PER_NODE_MAX;
use crate::net::stream::code;
use crate::net::{
    ClusterSecret, Message, PIECE_BYTES_MAX, PeerError, PeerIdentity, PortClaim, QuicConfig,
    QuicLimits, QuicTransport, ServiceId, Transport, TransportEnvironment,
};

const DISKS: u8 = 4;
const REPLICAS: [u8; 3] = [21, 22, 23];
/// Sizes for a lane, for a stream of the control connection, and for one of the bulk connection.
const PAYLOAD_SIZES: [usize; 3] = [16 << 10, 100 << 10, 300 << 10];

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
    network: LocalNetwork,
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
        Self { number, endpoint: endpoint.unwrap(), network, nodes }
    }

    fn address(&self) -> SocketAddr {
        self.endpoint.local_address().unwrap()
    }

    fn remote_nodes(&self) -> Vec<RemoteNode> {
        let (server, address) = (id(self.number), self.address());
        let node =
            |node| RemoteNode { node, is_up: true, server, address, shares_attachments: true };
        (1..=DISKS).map(|disk| node(id(self.number + disk))).collect()
    }

    fn learn(&self, other: &Self) {
        self.endpoint.set_routes(&other.remote_nodes());
    }

    fn links(&self) -> Vec<Arc<PeerConnection>> {
        self.network.endpoint().unwrap().manager.connections(&|_| true)
    }

    /// Sends `payload` with a body of its own from the first node, and checks the echo.
    fn put(
        &self,
        to: u8,
        service: ServiceId,
        payload: &Bytes,
    ) -> BoxFuture<'_, Result<(), PeerError>> {
        let (caller, body) = (&self.nodes[0], vec![to].into());
        let request = Message { body, attachment: payload.clone() };
        let call = caller.transport.call(id(to), service, request.clone(), caller.deadline());
        call.map(move |response| response.map(|it| assert!(it == request))).boxed()
    }

    /// Returns how often a payload of `size` bytes for all replicas leaves this server.
    async fn copies_sent(&self, size: usize) -> usize {
        // Handshakes and MTU probes are small beside this many payloads.
        const ROUNDS: usize = 16;
        let sent = || self.links().iter().map(|it| it.connection.stats().udp_tx.bytes).sum::<u64>();
        let (before, payload) = (sent(), data(size));
        for _ in 0..ROUNDS {
            let results = join_all(REPLICAS.map(|to| self.put(to, ECHO, &payload))).await;
            assert!(results.iter().all(Result::is_ok), "{results:?}");
        }
        (sent() - before) as usize / (ROUNDS * size)
    }

    async fn until_replicas_have_calls(&self) {
        until(|| self.nodes[..REPLICAS.len()].iter().all(|it| it.transport.has_calls())).await;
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

#[tokio::test]
async fn payload_for_three_replicas_crosses_the_network_once() {
    let (one, two) = connected_servers().await;

    for size in PAYLOAD_SIZES {
        assert_eq!(one.copies_sent(size).await, 1, "{size} bytes");
    }
    let served = two.nodes.iter().map(|node| node.probe.completed.lock().len());
    assert_eq!(served.collect::<Vec<_>>(), [48, 48, 48, 0]);
}

#[tokio::test]
async fn server_of_the_previous_release_gets_every_payload_separately() {
    let (one, two) = connected_servers().await;
    let mut nodes = two.remote_nodes();
    nodes[..3].iter_mut().for_each(|node| node.shares_attachments = false);
    nodes[3].is_up = false;

    one.endpoint.set_routes(&nodes);

    for size in PAYLOAD_SIZES {
        assert!(one.copies_sent(size).await >= 3, "{size} bytes");
    }
}

#[tokio::test]
async fn interleaved_payloads_and_more_calls_than_a_group_holds_are_delivered() {
    let (one, _two) = connected_servers().await;

    for size in PAYLOAD_SIZES {
        let payloads = [1, 2].map(|byte| Bytes::from(vec![byte; size]));
        let put = |number: usize| one.put(REPLICAS[number % 3], ECHO, &payloads[number / 2 % 2]);
        let results = join_all((0..2 * GROUP_CALLS_MAX + 4).map(put).collect::<Vec<_>>()).await;

        assert!(results.iter().all(Result::is_ok), "{results:?}");
    }
}

#[tokio::test]
async fn hung_replica_delays_no_other_and_each_has_its_own_deadline() {
    for payload in PAYLOAD_SIZES.map(data) {
        let (one, two) = connected_servers().await;
        let (caller, request) =
            (&one.nodes[0], Message { body: data(1), attachment: payload.clone() });
        let soon = Monotonic(caller.deadline().0 - TIMEOUT + Duration::from_millis(100));
        let (slow, healthy) = (one.put(21, WAIT, &payload), one.put(22, ECHO, &payload));
        let hung = caller.transport.call(id(23), WAIT, request, soon);

        let Either::Right(((healthy, hung), slow)) = select(slow, join(healthy, hung)).await else {
            panic!("the call to the slow replica ended first");
        };
        two.nodes[0].probe.release.notify_one();

        assert!(matches!(hung, Err(PeerError::TimedOut { peer }) if peer == id(23)), "{hung:?}");
        healthy.unwrap();
        slow.await.unwrap();
    }
}

#[tokio::test]
async fn cancelled_call_ends_no_other_and_the_last_one_frees_the_stream() {
    for payload in PAYLOAD_SIZES.map(data) {
        let (one, two) = connected_servers().await;
        let mut calls = [24, 21, 22, 23].map(|to| one.put(to, WAIT, &payload));
        assert!(join_all(&mut calls).now_or_never().is_none());
        let [before_sending, mut sender, mut kept, mut last] = calls;

        drop(before_sending);
        let waiting = join3(&mut sender, &mut kept, &mut last);
        select(waiting, pin!(two.until_replicas_have_calls())).await;
        drop(sender);
        two.nodes[1].probe.release.notify_one();

        kept.await.unwrap();
        drop(last);
        until(|| one.links().iter().all(|link| Arc::strong_count(&link.transfers) == 1)).await;
    }
}

#[tokio::test]
async fn each_replica_of_a_payload_has_its_own_outcome() {
    let (one, two) = connected_servers().await;
    two.nodes[0].transport.detach();

    for payload in PAYLOAD_SIZES.map(data) {
        let put = |to, service| one.put(to, service, &payload);
        let (absent, refused, served) = join3(put(21, ECHO), put(22, REFUSE), put(23, ECHO)).await;

        assert!(matches!(absent, Err(PeerError::Unreachable { peer, .. }) if peer == id(21)));
        assert!(matches!(refused, Err(PeerError::Refused { peer, .. }) if peer == id(22)));
        served.unwrap();
    }
}

#[tokio::test]
async fn exhausted_budget_refuses_a_whole_group_and_a_closed_connection_loses_it() {
    let ((one, two), payload) = (connected_servers().await, data(100 << 10));
    let put_all = |service| join_all(REPLICAS.map(|to| one.put(to, service, &payload)));
    let peer = two.network.endpoint().unwrap().manager.peer(id(one.number));
    let budget = peer.request_kib.try_acquire_many(peer.request_kib.available_permits() as u32);
    let close = async {
        two.until_replicas_have_calls().await;
        one.links().iter().for_each(|link| link.connection.close(code::CLOSED, b""));
    };

    let refused = put_all(ECHO).await;
    drop(budget);
    let (lost, ()) = join(put_all(WAIT), close).await;

    assert!(refused.iter().all(|it| matches!(it, Err(PeerError::Refused { .. }))), "{refused:?}");
    assert!(lost.iter().all(|it| matches!(it, Err(PeerError::Lost { .. }))), "{lost:?}");
}
