//! Integration tests of the peer transport over loopback, with the real clock, tasks and sockets.
//! They cover the guarantees to callers and the handling of faulty or malicious peers.
#![expect(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_base::env::{
    Clock, Monotonic, OsClock, OsEntropy, TaskHandle, Tasks, TokioTasks, deadline_in, timeout_at,
};
use quorate_base::types::{ByteCount, NodeId};
use quorate_cluster::membership::{ChitchatGossip, Gossip, GossipConfig, Liveness};
use quorate_macros::boxed;
use quorate_network::net::{
    BulkStream, ClusterSecret, FrameMetadata, Handler, HandlerError, LargeCallServer, Message,
    PeerError, PeerIdentity, QuicConfig, QuicLimits, QuicTransport, RequestContext, ServiceId,
    Transport, call_large, inline_response,
};
use tokio::runtime::Runtime;

const SECRET: &str = "a secret that every node of the test knows";
/// The longest wait for an expected gossip state, which allows for a busy machine.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(20);
const ECHO: ServiceId = ServiceId(1);
const SLEEP: ServiceId = ServiceId(2);
const REFUSE: ServiceId = ServiceId(3);
const FAIL: ServiceId = ServiceId(4);
const LARGE: ServiceId = ServiceId(5);
const BREAK: ServiceId = ServiceId(6);
const LONG: ServiceId = ServiceId(7);

/// Task spawner that records the names of bulk tasks.
struct RecordingTasks {
    tasks: TokioTasks,
    bulk: Mutex<BTreeSet<&'static str>>,
}

impl Tasks for RecordingTasks {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        self.tasks.spawn(name, task)
    }

    fn spawn_bulk(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        self.bulk.lock().insert(name);
        self.tasks.spawn(name, task)
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.tasks.run_blocking(work);
    }
}

/// Frame metadata that counts incoming frames.
#[derive(Default)]
struct CountingMetadata {
    frames_received: AtomicU64,
}

impl FrameMetadata for CountingMetadata {
    fn outgoing(&self) -> (u64, u64) {
        (7, 42)
    }

    fn incoming(&self, _peer: NodeId, layout_version: u64, hybrid_time: u64) {
        assert_eq!((layout_version, hybrid_time), (7, 42));
        self.frames_received.fetch_add(1, Ordering::Relaxed);
    }
}

struct TestHandler {
    clock: Arc<dyn Clock>,
    long_calls: LargeCallServer,
}

/// Returns a response that exceeds the frame size limit.
fn large_response(request: Message) -> Message {
    Message { body: request.body, attachment: pattern(5 << 20, request.attachment.len()) }
}

#[boxed]
impl Handler for TestHandler {
    async fn call(
        &self,
        context: RequestContext,
        service: ServiceId,
        request: Message,
    ) -> Result<Message, HandlerError> {
        match service {
            ECHO => Ok(request),
            SLEEP => {
                assert!(context.deadline > self.clock.monotonic());
                self.clock.sleep(Duration::from_secs(600)).await;
                Ok(request)
            }
            LARGE => Ok(Message { body: request.body, attachment: vec![9; 3 << 20].into() }),
            LONG => Ok(inline_response(large_response(request))),
            FAIL => Err(HandlerError::Failed("the disk is full".to_owned())),
            _ => Err(HandlerError::Refused("not here".to_owned())),
        }
    }

    async fn bulk(
        &self,
        context: RequestContext,
        service: ServiceId,
        header: Bytes,
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        if service == LONG {
            let received = self.long_calls.take_in(&*self.clock, context, &header, stream).await;
            let (request, caller) = received?;
            return caller.answer(large_response(request)).await;
        }
        if service == SLEEP {
            self.clock.sleep(Duration::from_secs(600)).await;
        }
        let failed = |error: PeerError| HandlerError::Failed(error.to_string());
        stream.sender.send(header).await.map_err(failed)?;
        while let Some(piece) = stream.receiver.next().await.map_err(failed)? {
            if service == BREAK {
                return Ok(());
            }
            if service == FAIL {
                return Err(HandlerError::Failed("the disk is full".to_owned()));
            }
            stream.sender.send(piece).await.map_err(failed)?;
        }
        stream.sender.finish().await.map_err(failed)
    }
}

/// A node with its own runtime. Dropping it simulates SIGKILL: peers are not notified.
struct TestNode {
    id: NodeId,
    transport: Arc<QuicTransport>,
    metadata: Arc<CountingMetadata>,
    tasks: Arc<RecordingTasks>,
    clock: Arc<dyn Clock>,
    address: SocketAddr,
    gossip: Option<Arc<ChitchatGossip>>,
    runtime: Option<Runtime>,
}

fn loopback(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

impl TestNode {
    fn start(number: u8, secret: &str, port: u16) -> Self {
        Self::start_on(loopback(port), number, secret)
    }

    fn start_on(listen: SocketAddr, number: u8, secret: &str) -> Self {
        let id = NodeId::from_bytes([number; 16]);
        let secret = ClusterSecret::parse(secret).unwrap();
        let identity = PeerIdentity::derive(&secret, id).unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let _inside = runtime.enter();
        let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
        let metadata = Arc::new(CountingMetadata::default());
        let tasks =
            Arc::new(RecordingTasks { tasks: TokioTasks::current(), bulk: Mutex::default() });
        let limits = QuicLimits { bulk_per_peer: 4, calls_per_peer: 64, ..QuicLimits::default() };
        let transport = QuicTransport::bind(
            QuicConfig { listen, identity, limits },
            Arc::clone(&clock),
            Arc::new(OsEntropy::new()),
            Arc::clone(&tasks) as Arc<dyn Tasks>,
            Arc::clone(&metadata) as Arc<dyn FrameMetadata>,
        )
        .unwrap();
        let long_calls = LargeCallServer::default();
        transport.serve(Arc::new(TestHandler { clock: Arc::clone(&clock), long_calls }));
        let address = loopback(transport.local_address().unwrap().port());
        drop(_inside);
        Self {
            id,
            transport,
            metadata,
            tasks,
            clock,
            address,
            gossip: None,
            runtime: Some(runtime),
        }
    }

    fn pair() -> (Self, Self) {
        let (first, second) = (Self::start(1, SECRET, 0), Self::start(2, SECRET, 0));
        first.transport.learn(second.id, second.address);
        (first, second)
    }

    fn deadline(&self) -> Monotonic {
        deadline_in(&*self.clock, Duration::from_secs(10))
    }

    fn within(&self, millis: u64) -> Monotonic {
        deadline_in(&*self.clock, Duration::from_millis(millis))
    }

    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.as_ref().expect("the node is running").block_on(future)
    }

    fn call(&self, to: &Self, service: ServiceId, request: Message) -> Result<Message, PeerError> {
        self.run(self.transport.call(to.id, service, request, self.deadline()))
    }

    fn join(&mut self, boot: u32, seeds: Vec<SocketAddr>) {
        self.gossip = Some(self.start_gossip(self, boot, seeds));
    }

    /// Starts this node's gossip, with chitchat's own task on the runtime of `host`.
    fn start_gossip(&self, host: &Self, boot: u32, seeds: Vec<SocketAddr>) -> Arc<ChitchatGossip> {
        let config = GossipConfig {
            cluster_id: "test".to_owned(),
            node: self.id,
            boot,
            advertise: self.address,
            seeds: seeds.iter().map(ToString::to_string).collect(),
            interval: Duration::from_millis(250),
        };
        let tasks = Arc::new(self.run(async { TokioTasks::current() }));
        let clock = Arc::clone(&self.clock);
        host.run(ChitchatGossip::start(Arc::clone(&self.transport), config, clock, tasks)).unwrap()
    }

    /// Waits until the gossip state satisfies `condition`. Returns false if `limit` expires first.
    fn wait_for_gossip(
        &self,
        limit: Duration,
        condition: impl Fn(&BTreeMap<NodeId, Liveness>) -> bool,
    ) -> bool {
        let gossip = self.gossip.as_ref().expect("gossip has been started");
        let mut changes = gossip.changes();
        let deadline = deadline_in(&*self.clock, limit);
        let waiting = async {
            loop {
                let peers = gossip.peers().into_iter().map(|peer| (peer.node, peer.liveness));
                if condition(&peers.collect()) {
                    return;
                }
                changes.changed().await.unwrap();
            }
        };
        self.run(timeout_at(&*self.clock, deadline, waiting)).is_some()
    }

    fn kill(mut self) -> u16 {
        self.gossip.take();
        let port = self.address.port();
        self.runtime.take().expect("the node is running").shutdown_timeout(Duration::from_secs(2));
        port
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn pattern(length: usize, seed: usize) -> Bytes {
    (0..length).map(|at| ((at * 31 + seed * 17 + (at >> 8)) & 0xff) as u8).collect()
}

#[test]
fn call_carries_attachment_and_frame_metadata() {
    let (first, second) = TestNode::pair();
    for length in [0, 1, 5_000, 20 << 10, 40 << 10, 300 << 10, (4 << 20) - 6] {
        let request =
            Message { body: Bytes::from_static(b"body-1"), attachment: pattern(length, 3) };

        let response = first.call(&second, ECHO, request.clone()).unwrap();

        assert_eq!(response, request);
    }
    assert!(first.metadata.frames_received.load(Ordering::Relaxed) >= 7);
    assert!(second.metadata.frames_received.load(Ordering::Relaxed) >= 7);
    assert!(first.run(async { first.transport.round_trip(second.id) }).is_some());
}

#[test]
fn small_request_can_have_large_response() {
    let (first, second) = TestNode::pair();

    let response = first.call(&second, LARGE, b"x".to_vec().into()).unwrap();

    assert_eq!(response.attachment.len(), 3 << 20);
}

#[test]
fn handler_error_reaches_caller() {
    let (first, second) = TestNode::pair();

    let refused = first.call(&second, REFUSE, Message::default()).unwrap_err();
    let failed = first.call(&second, FAIL, Message::default()).unwrap_err();

    assert!(matches!(&refused, PeerError::Refused { reason, .. } if reason == "not here"));
    assert!(refused.certainly_not_done());
    assert!(matches!(&failed, PeerError::Failed { reason, .. } if reason == "the disk is full"));
}

#[test]
fn calls_beyond_limit_are_rejected_as_busy() {
    let (first, second) = TestNode::pair();
    let deadline = first.within(1_500);

    let results = first.run(async {
        let call = || first.transport.call(second.id, SLEEP, Message::default(), deadline);
        futures_util::future::join_all((0..80).map(|_| call())).await
    });

    let busy = |result: &Result<_, _>| matches!(result, Err(PeerError::Refused { reason, .. }) if reason == "busy");
    let late = |result: &Result<_, _>| matches!(result, Err(PeerError::TimedOut { .. }));
    assert_eq!(results.iter().filter(|result| busy(result)).count(), 16);
    assert_eq!(results.iter().filter(|result| late(result)).count(), 64);
}

#[test]
fn a_caller_stops_waiting_at_its_deadline() {
    let (first, second) = TestNode::pair();
    first.call(&second, ECHO, Message::default()).unwrap();
    let before = first.clock.monotonic();

    let calling = first.transport.call(second.id, SLEEP, Message::default(), first.within(200));
    let error = first.run(calling).unwrap_err();

    let elapsed = first.clock.monotonic().since(before);
    assert!(matches!(error, PeerError::TimedOut { .. }), "{error}");
    assert!(
        elapsed >= Duration::from_millis(190) && elapsed < Duration::from_secs(1),
        "{elapsed:?}"
    );
}

#[test]
fn oversized_request_is_rejected_before_sending() {
    let (first, second) = TestNode::pair();
    let request = Message { body: Bytes::new(), attachment: vec![0; (4 << 20) + 1].into() };

    let error = first.call(&second, ECHO, request).unwrap_err();

    assert!(matches!(error, PeerError::Unreachable { .. }), "{error}");
}

#[test]
fn large_call_exceeds_frame_limit() {
    let (first, second) = TestNode::pair();
    for length in [0, 5 << 20] {
        let (body, attachment) = (Bytes::from_static(b"body"), pattern(length, 3));
        let request = Message { body, attachment };
        let (transport, clock, to) = (&*first.transport, &*first.clock, (second.id, LONG));

        let calling = call_large(transport, clock, to, request.clone(), first.deadline());

        assert_eq!(first.run(calling).unwrap(), large_response(request), "{length}");
    }
}

#[test]
fn unreachable_peer_fails_fast_during_backoff() {
    let first = TestNode::start(1, SECRET, 0);
    let silent = UdpSocket::bind(loopback(0)).unwrap();
    let absent = NodeId::from_bytes([9; 16]);
    let call =
        || first.run(first.transport.call(absent, ECHO, Message::default(), first.deadline()));

    let unknown = call().unwrap_err();
    first.transport.learn(absent, silent.local_addr().unwrap());
    let before = first.clock.monotonic();
    let dialled = call().unwrap_err();
    let dial = first.clock.monotonic().since(before);
    let again = call().unwrap_err();
    let pause = first.clock.monotonic().since(before) - dial;

    for error in [unknown, dialled, again] {
        assert!(matches!(error, PeerError::Unreachable { .. }), "{error}");
    }
    assert!(dial < Duration::from_secs(3), "{dial:?}");
    // A second dial would take as long as the first.
    assert!(pause < dial / 4, "{pause:?}, the dial took {dial:?}");
}

#[test]
fn a_node_does_not_call_itself() {
    let first = TestNode::start(1, SECRET, 0);

    let error = first.call(&first, ECHO, Message::default()).unwrap_err();

    assert!(error.to_string().contains("itself"), "{error}");
}

#[test]
fn bind_error_contains_address() {
    let first = TestNode::start(1, SECRET, 0);
    let secret = ClusterSecret::parse(SECRET).unwrap();
    let identity = PeerIdentity::derive(&secret, NodeId::from_bytes([2; 16])).unwrap();
    let config = QuicConfig { listen: first.address, identity, limits: QuicLimits::default() };

    let result = first.run(async {
        let tasks = Arc::new(TokioTasks::current());
        let metadata = Arc::new(CountingMetadata::default());
        let clock = Arc::clone(&first.clock);
        QuicTransport::bind(config, clock, Arc::new(OsEntropy::new()), tasks, metadata)
    });

    let error = result.err().expect("the port is in use");
    assert!(error.to_string().contains(&first.address.to_string()), "{error}");
}

#[test]
fn only_large_requests_use_bulk_runtime() {
    let (first, second) = TestNode::pair();
    let call = |length| {
        let request = Message { body: Bytes::new(), attachment: pattern(length, 1) };
        first.call(&second, ECHO, request).unwrap();
        [&first, &second].map(|node| node.tasks.bulk.lock().clone())
    };

    for length in [0, 100 << 10] {
        assert_eq!(call(length), [BTreeSet::new(), BTreeSet::new()]);
    }
    let [calling, called] = call(300 << 10);
    assert!(calling.contains("quic driver"), "{calling:?}");
    assert!(called.is_superset(&["quic driver", "peer request"].into()), "{called:?}");
}

#[test]
fn short_transfers_use_control_connection_within_budget() {
    let (first, second) = TestNode::pair();
    let open = || {
        let bytes = ByteCount::kib(256);
        first.run(first.transport.open_for(bytes, second.id, ECHO, "x".into(), first.deadline()))
    };

    let mut stream = open().unwrap();
    assert_eq!(first.run(stream.receiver.next()).unwrap(), Some("x".into()));
    drop(stream);
    let _eight = [(); 8].map(|()| open().unwrap());
    assert_eq!(*first.tasks.bulk.lock(), BTreeSet::new());

    let _ninth = open().unwrap();
    assert!(first.tasks.bulk.lock().contains("quic driver"));
}

/// Starts a UDP relay to `node` for a single client and returns its address. The relay delays each
/// packet by `delay`.
fn delayed_relay(node: &TestNode, delay: Duration) -> SocketAddr {
    let socket = Arc::new(node.run(tokio::net::UdpSocket::bind(loopback(0))).unwrap());
    let (address, behind) = (socket.local_addr().unwrap(), node.address);
    let (clock, tasks) = (Arc::clone(&node.clock), Arc::clone(&node.tasks));
    let relay = async move {
        let (mut other, mut buffer) = (behind, vec![0; 1 << 16]);
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            other = if from == behind { other } else { from };
            let to = if from == behind { other } else { behind };
            let (socket, packet) = (Arc::clone(&socket), buffer[..length].to_vec());
            let pause = clock.sleep(delay);
            let late = async move {
                pause.await;
                drop(socket.send_to(&packet, to).await);
            };
            tasks.spawn("packet", Box::pin(late)).detach();
        }
    };
    node.tasks.spawn("relay", Box::pin(relay)).detach();
    address
}

/// Returns how many full MiB `first` can send on a transfer that `second` does not read. The
/// first `expected` sends get more time, so that a busy machine does not look like a full window.
fn mebibytes_in_flight(first: &TestNode, second: &TestNode, expected: usize) -> usize {
    first.run(async {
        let opening = first.transport.open(second.id, SLEEP, Bytes::new(), first.deadline());
        let (mut stream, piece, mut sent) = (opening.await.unwrap(), pattern(1 << 20, 1), 0);
        let deadline = |sent| if sent < expected { first.deadline() } else { first.within(300) };
        while let Some(taken) =
            timeout_at(&*first.clock, deadline(sent), stream.sender.send(piece.clone())).await
        {
            taken.unwrap();
            sent += 1;
        }
        sent
    })
}

#[test]
fn near_peer_window_is_two_mebibytes() {
    let (first, second) = TestNode::pair();
    let is_known_to_be_near = |_| {
        first.call(&second, ECHO, Message::default()).unwrap();
        first.transport.round_trip(second.id).unwrap() < Duration::from_millis(2)
    };
    // On a busy machine, the first RTT samples may be high.
    let _ever = (0..1_000).any(is_known_to_be_near);

    assert_eq!(mebibytes_in_flight(&first, &second, 1), 1);
}

#[test]
fn far_peer_window_is_eight_mebibytes_in_both_directions() {
    for is_dialled_by_sender in [true, false] {
        let (first, second) = (TestNode::start(1, SECRET, 0), TestNode::start(2, SECRET, 0));
        first.transport.learn(second.id, delayed_relay(&second, Duration::from_millis(5)));
        let large = Message { body: Bytes::new(), attachment: pattern(300 << 10, 1) };
        first.call(&second, ECHO, large).unwrap();

        let (from, to) = if is_dialled_by_sender { (&first, &second) } else { (&second, &first) };

        assert_eq!(mebibytes_in_flight(from, to, 7), 7);
    }
}

#[test]
fn bulk_data_round_trips() {
    let (first, second) = TestNode::pair();
    let pieces = 64;
    let header = Bytes::from_static(b"header");

    let received = first.run(async {
        let opening = first.transport.open(second.id, ECHO, header.clone(), first.deadline());
        let BulkStream { mut sender, mut receiver } = opening.await.unwrap();
        let sending = async {
            for number in 0..pieces {
                sender.send(pattern(1 << 20, number)).await.unwrap();
            }
            sender.finish().await.unwrap();
        };
        let receiving = async {
            assert_eq!(receiver.next().await.unwrap(), Some(header.clone()));
            let mut count = 0;
            while let Some(piece) = receiver.next().await.unwrap() {
                assert_eq!(piece, pattern(1 << 20, count));
                count += 1;
            }
            count
        };
        futures_util::future::join(sending, receiving).await.1
    });

    assert_eq!(received, pieces);
}

#[test]
fn a_handlers_failure_ends_a_transfer_with_its_reason() {
    let (first, second) = TestNode::pair();

    let error = first.run(async {
        let opening = first.transport.open(second.id, FAIL, Bytes::new(), first.deadline());
        let mut stream = opening.await.unwrap();
        stream.sender.send(pattern(100, 1)).await.unwrap();
        stream.receiver.next().await.unwrap();
        stream.receiver.next().await.unwrap_err()
    });

    assert!(matches!(&error, PeerError::Failed { reason, .. } if reason == "the disk is full"));
}

#[test]
fn dropped_transfer_is_reported_as_aborted() {
    let (first, second) = TestNode::pair();

    let error = first.run(async {
        let opening = first.transport.open(second.id, BREAK, Bytes::new(), first.deadline());
        let mut stream = opening.await.unwrap();
        stream.sender.send(pattern(100, 1)).await.unwrap();
        loop {
            match stream.receiver.next().await {
                Ok(Some(_)) => {}
                Ok(None) => panic!("an aborted transfer was reported as finished"),
                Err(error) => break error,
            }
        }
    });

    assert!(matches!(error, PeerError::Lost { .. }), "{error}");
}

#[test]
fn a_sender_dropped_midway_is_an_error_at_the_receiver() {
    let (first, second) = TestNode::pair();

    let error = first.run(async {
        let opening = first.transport.open(second.id, ECHO, Bytes::new(), first.deadline());
        let BulkStream { mut sender, mut receiver } = opening.await.unwrap();
        receiver.next().await.unwrap();
        sender.send(pattern(100, 1)).await.unwrap();
        assert_eq!(receiver.next().await.unwrap(), Some(pattern(100, 1)));
        drop(sender);
        // The handler receives the abort as an error and returns it.
        receiver.next().await.unwrap_err()
    });

    assert!(
        matches!(&error, PeerError::Failed { reason, .. } if reason.contains("aborted")),
        "{error}"
    );
}

#[test]
fn excess_transfers_are_rejected_without_blocking_control() {
    let (first, second) = TestNode::pair();

    first.run(async {
        let mut stuck = Vec::new();
        for _ in 0..4 {
            let opening = first.transport.open(second.id, ECHO, Bytes::new(), first.deadline());
            let mut stream = opening.await.unwrap();
            stream.receiver.next().await.unwrap();
            // The echo is never read, so both windows fill and the transfer stalls.
            let deadline = first.within(500);
            let filling = async { while stream.sender.send(pattern(1 << 20, 1)).await.is_ok() {} };
            assert!(timeout_at(&*first.clock, deadline, filling).await.is_none());
            stuck.push(stream);
        }
        let opening = first.transport.open(second.id, ECHO, Bytes::new(), first.deadline());
        let refused = opening.await.unwrap().receiver.next().await.unwrap_err();
        let calling = first.transport.call(second.id, ECHO, Message::default(), first.deadline());

        assert!(matches!(refused, PeerError::Refused { .. }), "{refused}");
        calling.await.unwrap();
    });
}

#[test]
fn a_peer_that_restarts_on_its_port_is_found_again() {
    let (first, second) = TestNode::pair();
    first.call(&second, ECHO, Message::default()).unwrap();

    let port = second.kill();
    let second = TestNode::start(2, SECRET, port);
    let before = first.clock.monotonic();
    // The first call uses the connection from before the restart and may fail.
    let calling = first.transport.call(second.id, ECHO, Message::default(), first.within(2_000));
    drop(first.run(calling));
    let again = first.call(&second, ECHO, b"again".to_vec().into());

    assert_eq!(again.unwrap().body, b"again"[..]);
    let elapsed = first.clock.monotonic().since(before);
    assert!(elapsed < Duration::from_secs(3), "the call waited for the idle timeout: {elapsed:?}");
}

#[test]
fn in_flight_request_is_lost_on_peer_restart() {
    let (first, second) = TestNode::pair();
    first.call(&second, ECHO, Message::default()).unwrap();
    let transport = Arc::clone(&first.transport);
    let (peer, deadline) = (second.id, first.deadline());
    let handle = first.runtime.as_ref().unwrap().handle().clone();
    let waiting = std::thread::Builder::new()
        .spawn(move || handle.block_on(transport.call(peer, SLEEP, Message::default(), deadline)));
    first.run(first.clock.sleep(Duration::from_millis(200)));

    let port = second.kill();
    let _second = TestNode::start(2, SECRET, port);
    let error = waiting.unwrap().join().unwrap().unwrap_err();

    assert!(matches!(error, PeerError::Lost { .. }), "{error}");
    assert!(!error.certainly_not_done());
}

#[test]
fn secret_mismatch_is_rejected_in_both_directions() {
    let first = TestNode::start(1, SECRET, 0);
    let other = TestNode::start(2, "a secret of quite another cluster", 0);
    for (caller, callee) in [(&first, &other), (&other, &first)] {
        caller.transport.learn(callee.id, callee.address);

        let error = caller.call(callee, ECHO, Message::default()).unwrap_err();

        assert!(error.certainly_not_done());
        assert!(error.to_string().contains("same cluster secret"), "{error}");
    }
}

#[test]
fn a_node_is_known_by_its_certificate_and_not_by_its_address() {
    let (first, second) = TestNode::pair();
    let third = NodeId::from_bytes([3; 16]);
    first.transport.learn(third, second.address);

    let error = first
        .run(first.transport.call(third, ECHO, Message::default(), first.deadline()))
        .unwrap_err();
    let node = first.run(first.transport.identify(second.address, first.deadline())).unwrap();

    assert!(error.to_string().contains("a different node"), "{error}");
    assert_eq!(node, second.id);
}

#[test]
fn large_request_reaches_peer_with_unreachable_advertised_address() {
    let (first, second) = (TestNode::start(1, SECRET, 0), TestNode::start(2, SECRET, 0));
    second.transport.learn(first.id, first.address);
    second.call(&first, ECHO, Message::default()).unwrap();
    let silent = UdpSocket::bind(loopback(0)).unwrap();
    first.transport.learn(second.id, silent.local_addr().unwrap());
    let request = Message { body: Bytes::new(), attachment: pattern(300 << 10, 3) };

    let response = first.call(&second, ECHO, request.clone()).unwrap();

    assert_eq!(response, request);
}

#[test]
fn random_bytes_at_the_port_change_nothing() {
    let (first, second) = TestNode::pair();
    let socket = UdpSocket::bind(loopback(0)).unwrap();
    for length in (1..1_400).step_by(3) {
        let noise = pattern(length, length);
        socket.send_to(&noise, second.address).unwrap();
        // Also send the noise with a QUIC version 1 long header, so that it is parsed further.
        let mut shaped = noise.to_vec();
        shaped[0] |= 0xc0;
        if length > 5 {
            shaped[1..5].copy_from_slice(&[0, 0, 0, 1]);
        }
        socket.send_to(&shaped, second.address).unwrap();
    }

    assert!(first.call(&second, ECHO, Message::default()).is_ok());
}

#[test]
fn simultaneous_dials_succeed() {
    let (first, second) = TestNode::pair();
    second.transport.learn(first.id, first.address);
    let forth = first.transport.call(second.id, ECHO, Message::default(), first.deadline());
    let back = second.transport.call(first.id, ECHO, Message::default(), second.deadline());

    let (forth, back) = first.run(futures_util::future::join(forth, back));

    assert!(forth.is_ok() && back.is_ok());
    for _ in 0..10 {
        first.call(&second, ECHO, Message::default()).unwrap();
        second.call(&first, ECHO, Message::default()).unwrap();
    }
}

#[test]
fn gossip_propagates_values_crashes_and_restarts() {
    let mut nodes: Vec<_> = (1..=3).map(|number| TestNode::start(number, SECRET, 0)).collect();
    let seeds: Vec<_> = nodes.iter().map(|node| node.address).collect();
    for node in &mut nodes {
        node.join(1, seeds.clone());
    }
    let limit = GOSSIP_TIMEOUT;
    let all_up = |peers: &BTreeMap<_, _>| {
        peers.len() == 3 && peers.values().all(|liveness| *liveness == Liveness::Up)
    };
    for node in &nodes {
        assert!(node.wait_for_gossip(limit, all_up), "not all nodes were discovered");
    }
    // Gossip has passed the peers' addresses to the transport.
    nodes[0].call(&nodes[2], ECHO, Message::default()).unwrap();
    nodes[0].gossip.as_ref().unwrap().publish("zone", "z1".to_owned());
    let zone_of =
        |node: &TestNode| node.gossip.as_ref().unwrap().peers()[0].facts.get("zone").cloned();
    let fact = nodes[1].wait_for_gossip(limit, |_| zone_of(&nodes[1]).is_some());
    assert!(fact, "the published value did not arrive");

    let dead = nodes[2].id;
    let port = nodes.pop().unwrap().kill();

    let noticed = |peers: &BTreeMap<_, _>| peers.get(&dead) == Some(&Liveness::Down);
    assert!(
        nodes[0].wait_for_gossip(limit, noticed) && nodes[1].wait_for_gossip(limit, noticed),
        "the crash was not detected"
    );

    let mut back = TestNode::start(3, SECRET, port);
    back.join(2, seeds);
    assert!(
        nodes[0].wait_for_gossip(limit, all_up) && back.wait_for_gossip(limit, all_up),
        "the restart was not detected"
    );
    let boots = nodes[0].gossip.as_ref().unwrap().peers().into_iter().map(|peer| peer.boot);
    assert_eq!(boots.collect::<Vec<_>>(), [1, 1, 2]);
}

#[test]
fn original_node_stays_up_after_clone_stops() {
    let mut nodes: Vec<_> = (1..=2).map(|number| TestNode::start(number, SECRET, 0)).collect();
    let seeds: Vec<_> = nodes.iter().map(|node| node.address).collect();
    for node in &mut nodes {
        node.join(1, seeds.clone());
    }
    let shown = || {
        let peers = nodes[0].gossip.as_ref().unwrap().peers();
        peers.get(1).map(|peer| (peer.boot, peer.liveness))
    };
    let shows =
        |boot| nodes[0].wait_for_gossip(GOSSIP_TIMEOUT, |_| shown() == Some((boot, Liveness::Up)));
    assert!(shows(1));

    let mut copy = TestNode::start(2, SECRET, 0);
    copy.join(2, seeds.clone());
    assert!(shows(2), "the clone was not discovered");
    copy.kill();

    assert!(shows(1), "the original node was confused with its clone");
}

#[test]
fn dual_stack_node_communicates_with_ipv4_peer() {
    let everywhere = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    for listen in [loopback(0), everywhere] {
        let mut first = TestNode::start_on(everywhere, 1, SECRET);
        let mut second = TestNode::start_on(listen, 2, SECRET);
        // Only the first node has a seed, so it must find its connection by the seed's IPv4
        // address.
        second.join(1, Vec::new());
        first.join(1, vec![second.address]);

        let both_up = |peers: &BTreeMap<_, _>| {
            peers.len() == 2 && peers.values().all(|liveness| *liveness == Liveness::Up)
        };
        let limit = GOSSIP_TIMEOUT;
        assert!(
            first.wait_for_gossip(limit, both_up),
            "the first node did not discover the node on {listen}"
        );
        assert!(
            second.wait_for_gossip(limit, both_up),
            "the node on {listen} did not discover the first node"
        );
        first.call(&second, ECHO, Message::default()).unwrap();
        second.call(&first, ECHO, Message::default()).unwrap();
    }
}

/// Builds a gossip message in chitchat's wire format that lists the given number of incarnations of
/// another node.
fn gossip_of(incarnations: u16) -> Bytes {
    let mut bytes = [45_139_u16.to_le_bytes(), [0, 0], incarnations.to_le_bytes()].concat();
    for incarnation in 0..incarnations {
        let name = NodeId::from_bytes([9; 16]).to_string();
        bytes.extend((name.len() as u16).to_le_bytes());
        bytes.extend(name.as_bytes());
        bytes.extend(u64::from(incarnation).to_le_bytes());
        bytes.extend([4, 127, 0, 0, 1, 1, 0]);
        bytes.extend([1_u64, 0, 0].iter().flat_map(|version| version.to_le_bytes()));
    }
    let cluster = "test";
    bytes.extend((cluster.len() as u16).to_le_bytes());
    bytes.extend(cluster.as_bytes());
    bytes.into()
}

#[test]
fn gossip_termination_is_reported() {
    let (node, host) = (TestNode::start(1, SECRET, 0), TestNode::start(2, SECRET, 0));
    let gossip = node.start_gossip(&host, 1, Vec::new());
    let (ended, deadline) = (gossip.ended(), deadline_in(&*node.clock, GOSSIP_TIMEOUT));
    assert!(ended.borrow().is_none());

    host.kill();

    while ended.borrow().is_none() {
        assert!(node.clock.monotonic() < deadline, "the termination was not reported");
        node.run(node.clock.sleep(Duration::from_millis(10)));
    }
}

#[test]
fn restart_loop_does_not_terminate_gossip() {
    let (mut node, peer) = (TestNode::start(1, SECRET, 0), TestNode::start(2, SECRET, 0));
    node.join(1, Vec::new());
    peer.transport.learn(node.id, node.address);
    peer.call(&node, ECHO, Message::default()).unwrap();
    let mut ended = node.gossip.as_ref().unwrap().ended();
    let mut send_until = |incarnations: u16, limit: Duration| {
        let deadline = deadline_in(&*node.clock, limit);
        while ended.borrow().is_none() && node.clock.monotonic() < deadline {
            peer.transport.send_gossip(node.address, gossip_of(incarnations));
            node.run(node.clock.sleep(Duration::from_millis(100)));
        }
        ended.borrow_and_update().clone()
    };

    assert_eq!(send_until(600, Duration::from_secs(1)), None);
    assert_eq!(send_until(895, Duration::from_secs(3)), None);
    let looping = NodeId::from_bytes([9; 16]);
    assert!(node.wait_for_gossip(GOSSIP_TIMEOUT, |peers| peers.contains_key(&looping)));
}

#[test]
fn one_second_pause_does_not_mark_node_down() {
    let mut nodes: Vec<_> = (1..=2).map(|number| TestNode::start(number, SECRET, 0)).collect();
    let seeds: Vec<_> = nodes.iter().map(|node| node.address).collect();
    for node in &mut nodes {
        node.join(1, seeds.clone());
    }
    let up = |peers: &BTreeMap<_, _>| peers.values().filter(|it| **it == Liveness::Up).count() == 2;
    assert!(nodes.iter().all(|node| node.wait_for_gossip(GOSSIP_TIMEOUT, up)));

    // Blocking the only worker thread pauses the entire node.
    let tasks = nodes[1].run(async { TokioTasks::current() });
    let (started, pausing) = std::sync::mpsc::channel();
    let pause = async move {
        started.send(()).unwrap();
        // Block the thread by waiting on a channel that never receives a message.
        let (_sender, never) = std::sync::mpsc::channel::<()>();
        never.recv_timeout(Duration::from_secs(1)).unwrap_err();
    };
    tasks.spawn("pause", Box::pin(pause)).detach();
    pausing.recv().unwrap();

    let down = |peers: &BTreeMap<_, _>| peers.values().any(|it| *it == Liveness::Down);
    assert!(
        !nodes[0].wait_for_gossip(Duration::from_millis(2_500), down),
        "the paused node was marked as down"
    );
}

/// Returns the user and system CPU time of this process.
fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let ticks: u64 = stat
        .rsplit(')')
        .next()
        .unwrap()
        .split_whitespace()
        .skip(11)
        .take(2)
        .map(|ticks| ticks.parse::<u64>().unwrap())
        .sum();
    Duration::from_millis(ticks * 10)
}

/// Benchmarks calls and bulk transfers with both nodes in one process. Run it with `cargo test
/// --release --workspace --test peers -- --ignored --nocapture`.
#[test]
#[ignore = "benchmark"]
fn measure_calls_and_bulk() {
    let (first, second) = TestNode::pair();
    first.call(&second, ECHO, Message::default()).unwrap();
    first.run(first.clock.sleep(Duration::from_millis(1_000)));
    for (length, callers) in [(256, 1), (256, 64), (4_096, 64)] {
        let rounds = 60_000 / if callers == 1 { 6 } else { 1 } / callers;
        let (wall, cpu) = (first.clock.monotonic(), cpu_time());
        first.run(async {
            let request = Message { body: pattern(length, 1), attachment: Bytes::new() };
            let caller = || async {
                for _ in 0..rounds {
                    let calling =
                        first.transport.call(second.id, ECHO, request.clone(), first.deadline());
                    calling.await.unwrap();
                }
            };
            futures_util::future::join_all((0..callers).map(|_| caller())).await;
        });
        let calls = (rounds * callers) as f64;
        let wall = first.clock.monotonic().since(wall).as_secs_f64();
        let cpu = (cpu_time() - cpu).as_secs_f64();
        println!(
            "{length} B, concurrency {callers}: {:.0} calls/s, {:.1} us CPU per call",
            calls / wall,
            cpu / calls * 1e6
        );
    }
    measure_bulk(&first, &second);
}

#[test]
#[ignore = "benchmark"]
fn measure_discovery_and_crash_detection() {
    for _ in 0..5 {
        let mut nodes: Vec<_> = (1..=3).map(|number| TestNode::start(number, SECRET, 0)).collect();
        let seeds: Vec<_> = nodes.iter().map(|node| node.address).collect();
        let clock = Arc::clone(&nodes[0].clock);
        let started = clock.monotonic();
        for node in &mut nodes {
            node.join(1, seeds.clone());
        }
        let limit = Duration::from_secs(10);
        let up = |peers: &BTreeMap<_, _>| {
            peers.values().filter(|liveness| **liveness == Liveness::Up).count() == 3
        };
        assert!(nodes.iter().all(|node| node.wait_for_gossip(limit, up)));
        let met = clock.monotonic().since(started);
        // Give the failure detector time to collect samples.
        nodes[0].run(clock.sleep(Duration::from_secs(2)));
        nodes.pop().unwrap().kill();
        let died = clock.monotonic();
        assert!(nodes.iter().all(|node| node.wait_for_gossip(limit, |peers| !up(peers))));
        println!(
            "discovery took {met:?}, crash detection took {:?}",
            clock.monotonic().since(died)
        );
    }
}

fn measure_bulk(first: &TestNode, second: &TestNode) {
    let pieces = 1_024;
    let piece = pattern(1 << 20, 1);
    let (wall, cpu) = (first.clock.monotonic(), cpu_time());
    first.run(async {
        let opening = first.transport.open(second.id, ECHO, Bytes::new(), first.deadline());
        let BulkStream { mut sender, mut receiver } = opening.await.unwrap();
        let sending = async {
            for _ in 0..pieces {
                sender.send(piece.clone()).await.unwrap();
            }
            sender.finish().await.unwrap();
        };
        let receiving = async { while receiver.next().await.unwrap().is_some() {} };
        futures_util::future::join(sending, receiving).await;
    });
    let wall = first.clock.monotonic().since(wall).as_secs_f64();
    let cpu = (cpu_time() - cpu).as_secs_f64();
    let gib = 2.0 * pieces as f64 / 1024.0;
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let peak = status.lines().find(|line| line.starts_with("VmHWM")).unwrap_or_default();
    println!("peak memory of both nodes: {peak}");
    println!("bulk: {:.2} GiB/s, {:.2} s CPU per GiB", gib / wall, cpu / gib);
}
