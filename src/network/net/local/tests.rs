//! Tests of the transport between siblings.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::yield_now;

use quorate_base::env::{Clock, Monotonic, NodeSlot, OsClock, TaskScope, TokioTasks, deadline_in};
use quorate_base::types::NodeId;

use super::pipe::WINDOW_BYTES;
use super::sibling::WAITING_BYTES_MAX;
use super::{LocalNetwork, LocalNode, LocalTransport};
use crate::net::{
    BulkStream, FrameMetadata, Handler, HandlerError, Message, PIECE_BYTES_MAX, PeerError,
    QuicLimits, RequestContext, ServiceId, Transport,
};

pub(super) const ECHO: ServiceId = ServiceId(1);
/// Waits for `Probe::release`, and then echoes.
pub(super) const WAIT: ServiceId = ServiceId(2);
const PANIC: ServiceId = ServiceId(3);
/// Sends one piece if it is a stream, and then rejects the request.
pub(super) const REFUSE: ServiceId = ServiceId(4);
const OVERSIZED: ServiceId = ServiceId(5);
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
const LIMIT: usize = 200;

pub(super) fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn address(number: u8) -> SocketAddr {
    ([127, 0, 0, 1], u16::from(number)).into()
}

pub(super) fn data(length: usize) -> Bytes {
    vec![7; length].into()
}

fn with_attachment(attachment: Bytes) -> Message {
    Message { body: Bytes::from_static(b"body"), attachment }
}

/// A node's handler, frame metadata and transport to other servers, which record their use.
#[derive(Default)]
pub(super) struct Probe {
    number: u8,
    pub(super) release: Notify,
    pub(super) completed: Mutex<Vec<(RequestContext, NodeSlot)>>,
    pub(super) observed: Mutex<Vec<(NodeId, u64, u64)>>,
    pub(super) dials: AtomicUsize,
}

impl Probe {
    fn dial(&self, peer: NodeId) -> PeerError {
        self.dials.fetch_add(1, Ordering::Relaxed);
        PeerError::TimedOut { peer }
    }
}

impl FrameMetadata for Probe {
    fn outgoing(&self) -> (u64, u64) {
        (u64::from(self.number), u64::from(self.number) * 10)
    }

    fn incoming(&self, peer: NodeId, layout_version: u64, hybrid_time: u64) {
        self.observed.lock().push((peer, layout_version, hybrid_time));
    }
}

#[async_trait]
impl Handler for Probe {
    async fn call(
        &self,
        context: RequestContext,
        service: ServiceId,
        request: Message,
    ) -> Result<Message, HandlerError> {
        match service {
            WAIT => self.release.notified().await,
            PANIC => panic!("planted"),
            REFUSE => return Err(HandlerError::Refused("no".to_owned())),
            OVERSIZED => return Ok(with_attachment(data(4 << 20))),
            _ => {}
        }
        self.completed.lock().push((context, NodeSlot::current()));
        Ok(request)
    }

    async fn bulk(
        &self,
        context: RequestContext,
        service: ServiceId,
        header: Bytes,
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let failed = |error: PeerError| HandlerError::Failed(error.to_string());
        match service {
            WAIT => pending().await,
            PANIC => panic!("planted"),
            REFUSE => {
                stream.sender.send(header).await.map_err(failed)?;
                return Err(HandlerError::Refused("no".to_owned()));
            }
            _ => {}
        }
        while let Some(piece) = stream.receiver.next().await.map_err(failed)? {
            stream.sender.send(piece).await.map_err(failed)?;
        }
        self.completed.lock().push((context, NodeSlot::current()));
        stream.sender.finish().await.map_err(failed)
    }
}

#[async_trait]
impl Transport for Probe {
    async fn call(
        &self,
        peer: NodeId,
        _: ServiceId,
        _: Message,
        _: Monotonic,
    ) -> Result<Message, PeerError> {
        Err(self.dial(peer))
    }

    async fn open(
        &self,
        peer: NodeId,
        _: ServiceId,
        _: Bytes,
        _: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        Err(self.dial(peer))
    }

    async fn identify(&self, _: SocketAddr, _: Monotonic) -> Result<NodeId, PeerError> {
        Err(self.dial(id(0)))
    }

    fn learn(&self, _: NodeId, _: SocketAddr) {}

    fn round_trip(&self, _: NodeId) -> Option<Duration> {
        None
    }

    fn is_silent(&self, _: NodeId) -> bool {
        false
    }

    fn serve(&self, _: Arc<dyn Handler>) {}
}

pub(super) struct Node {
    pub(super) transport: Arc<LocalTransport>,
    pub(super) probe: Arc<Probe>,
    clock: Arc<OsClock>,
    pub(super) scope: Arc<TaskScope>,
}

impl Node {
    pub(super) fn start(network: &LocalNetwork, number: u8) -> Self {
        let probe = Arc::new(Probe { number, ..Probe::default() });
        let clock = Arc::new(OsClock::new());
        let scope = TaskScope::new(Arc::new(TokioTasks::current()), NodeSlot(number.into()));
        let node = LocalNode {
            id: id(number),
            clock: clock.clone(),
            tasks: scope.clone(),
            metadata: probe.clone(),
            limits: QuicLimits {
                calls_per_peer: LIMIT,
                bulk_per_peer: LIMIT,
                ..QuicLimits::default()
            },
        };
        let transport = LocalTransport::attach(network, node, address(number), probe.clone());
        transport.serve(probe.clone());
        Self { transport, probe, clock, scope }
    }

    pub(super) fn deadline(&self) -> Monotonic {
        deadline_in(&*self.clock, TIMEOUT)
    }

    pub(super) async fn call(
        &self,
        to: u8,
        service: ServiceId,
        data: Bytes,
    ) -> Result<Message, PeerError> {
        self.transport.call(id(to), service, with_attachment(data), self.deadline()).await
    }

    pub(super) async fn ping(&self, to: u8, service: ServiceId) -> Result<Message, PeerError> {
        self.call(to, service, Bytes::new()).await
    }

    pub(super) async fn open(&self, to: u8, service: ServiceId) -> Result<BulkStream, PeerError> {
        self.transport.open(id(to), service, data(3), self.deadline()).await
    }
}

fn pair() -> (Node, Node) {
    let network = LocalNetwork::default();
    (Node::start(&network, 1), Node::start(&network, 2))
}

#[tokio::test(start_paused = true)]
async fn call_runs_on_the_callee_with_its_clock_and_exchanges_metadata() {
    let network = LocalNetwork::default();
    let caller = Node::start(&network, 1);
    caller.clock.sleep(TIMEOUT * 100).await;
    let callee = Node::start(&network, 2);

    caller.ping(2, ECHO).await.unwrap();

    let (context, slot) = callee.probe.completed.lock()[0];
    assert_eq!((context.peer, context.deadline, slot), (id(1), Monotonic(TIMEOUT), NodeSlot(2)));
    assert_eq!(*callee.probe.observed.lock(), [(id(1), 1, 10)]);
    assert_eq!(*caller.probe.observed.lock(), [(id(2), 2, 20)]);
}

#[tokio::test(start_paused = true)]
async fn large_data_is_not_copied_and_a_small_slice_does_not_retain_its_buffer() {
    let ((caller, _callee), buffer) = (pair(), data(1 << 20));

    let large = caller.call(2, ECHO, buffer.clone()).await.unwrap().attachment;
    assert_eq!(large.as_ptr(), buffer.as_ptr());
    drop(large);
    let small = caller.call(2, ECHO, buffer.slice(..100)).await.unwrap().attachment;

    assert_eq!(small, data(100));
    assert!(buffer.is_unique());
}

#[tokio::test(start_paused = true)]
async fn handler_continues_after_its_caller_has_timed_out() {
    let (caller, callee) = pair();

    assert!(matches!(caller.ping(2, WAIT).await, Err(PeerError::TimedOut { .. })));
    callee.probe.release.notify_one();
    yield_now().await;

    assert_eq!(callee.probe.completed.lock().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn errors_tell_whether_the_request_may_have_taken_effect() {
    let (caller, callee) = pair();

    assert!(matches!(caller.ping(2, REFUSE).await, Err(PeerError::Refused { .. })));
    assert!(matches!(caller.ping(2, PANIC).await, Err(PeerError::Failed { .. })));
    assert!(matches!(caller.ping(2, OVERSIZED).await, Err(PeerError::Failed { .. })));
    let oversized = caller.call(2, ECHO, data(4 << 20)).await;
    assert!(matches!(oversized, Err(PeerError::Unreachable { .. })));
    let (cancelled, ()) = tokio::join!(caller.ping(2, WAIT), async {
        yield_now().await;
        callee.scope.cancel();
    });
    assert!(matches!(cancelled, Err(PeerError::Lost { .. })));
}

#[tokio::test(start_paused = true)]
async fn only_nodes_of_other_servers_are_dialled() {
    let network = LocalNetwork::default();
    let (caller, callee) = (Node::start(&network, 1), Node::start(&network, 2));
    network.expect_node(id(3));
    network.expect_address(address(3));
    let identify = |number| caller.transport.identify(address(number), caller.deadline());
    assert_eq!(identify(2).await.unwrap(), id(2));

    callee.transport.detach();

    for absent in [2, 3] {
        assert!(matches!(caller.ping(absent, ECHO).await, Err(PeerError::Unreachable { .. })));
        assert!(matches!(caller.open(absent, ECHO).await, Err(PeerError::Unreachable { .. })));
        assert!(identify(absent).await.is_err() && caller.transport.is_silent(id(absent)));
    }
    assert_eq!(caller.probe.dials.load(Ordering::Relaxed), 0);
    assert!(caller.ping(4, ECHO).await.is_err() && identify(4).await.is_err());
    assert_eq!(caller.probe.dials.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn stopped_node_still_calls_and_does_not_detach_its_successor() {
    let network = LocalNetwork::default();
    let (other, stopped) = (Node::start(&network, 1), Node::start(&network, 2));

    stopped.transport.stop_serving();
    stopped.transport.serve(stopped.probe.clone());
    assert!(other.ping(2, ECHO).await.is_err() && stopped.ping(1, ECHO).await.is_ok());
    let _successor = Node::start(&network, 2);
    stopped.transport.detach();

    assert!(other.ping(2, ECHO).await.is_ok() && stopped.ping(1, ECHO).await.is_err());
    // The test and the frame metadata remain, but not the handler and the remote transport.
    assert_eq!(Arc::strong_count(&stopped.probe), 2);
}

#[tokio::test(start_paused = true)]
async fn stopped_node_reports_and_completes_the_calls_that_it_has_accepted() {
    let (caller, callee) = pair();

    let (response, ()) = tokio::join!(caller.ping(2, WAIT), async {
        yield_now().await;
        callee.transport.stop_serving();
        assert!(callee.transport.has_calls());
        callee.probe.release.notify_one();
    });

    assert!(response.is_ok() && !callee.transport.has_calls());
}

#[tokio::test(start_paused = true)]
async fn hung_callee_retains_a_bounded_number_of_requests_and_bytes() {
    let ((caller, callee), large) = (pair(), data((2 << 20) - 4));
    let abandon = |data: &Bytes| caller.call(2, WAIT, data.clone()).now_or_never().is_none();

    let admitted = (0..LIMIT).take_while(|_| abandon(&large)).count();
    assert_eq!(admitted, WAITING_BYTES_MAX / (2 << 20));
    let small = (0..LIMIT).take_while(|_| abandon(&Bytes::new())).count();
    assert_eq!(admitted + small, LIMIT);
    assert!(matches!(caller.ping(2, ECHO).await, Err(PeerError::Refused { .. })));

    caller.clock.sleep(TIMEOUT).await;
    callee.probe.release.notify_waiters();
    caller.clock.sleep(TIMEOUT).await;
    assert!(caller.call(2, ECHO, large.clone()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn stream_passes_pieces_in_order_without_copying() {
    let ((caller, callee), chunk) = (pair(), data(256 << 10));
    let mut stream = caller.open(2, ECHO).await.unwrap();

    stream.sender.send_both(data(9), chunk.clone()).await.unwrap();
    stream.sender.finish().await.unwrap();

    assert_eq!(stream.receiver.next().await.unwrap(), Some(data(9)));
    assert_eq!(stream.receiver.next().await.unwrap().unwrap().as_ptr(), chunk.as_ptr());
    assert_eq!(stream.receiver.next().await.unwrap(), None);
    assert_eq!(*callee.probe.observed.lock(), [(id(1), 1, 10)]);
}

#[tokio::test(start_paused = true)]
async fn unfinished_stream_never_looks_complete() {
    let (caller, callee) = pair();

    let BulkStream { sender, mut receiver } = caller.open(2, ECHO).await.unwrap();
    drop(sender);
    assert!(matches!(receiver.next().await, Err(PeerError::Failed { .. })));
    assert!(callee.probe.completed.lock().is_empty());

    let mut refused = caller.open(2, REFUSE).await.unwrap();
    assert_eq!(refused.receiver.next().await.unwrap(), Some(data(3)));
    assert!(matches!(refused.receiver.next().await, Err(PeerError::Refused { .. })));
    assert!(refused.sender.send(data(1)).await.is_err());

    let mut panicked = caller.open(2, PANIC).await.unwrap();
    assert!(matches!(panicked.receiver.next().await, Err(PeerError::Lost { .. })));

    let mut oversized = caller.open(2, ECHO).await.unwrap();
    assert!(oversized.sender.send(data(PIECE_BYTES_MAX + 1)).await.is_err());
    assert!(oversized.sender.finish().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn hung_reader_stops_its_sender_and_retains_a_bounded_number_of_bytes() {
    let (caller, _callee) = pair();
    let pieces: Vec<Bytes> = (0..LIMIT).map(|_| data(WINDOW_BYTES)).collect();

    for piece in &pieces {
        let mut stream = caller.open(2, WAIT).await.unwrap();
        stream.sender.send(piece.clone()).await.unwrap();
        assert!(stream.sender.send(data(1)).now_or_never().is_none());
        stream.sender.finish().await.unwrap();
    }

    let retained = pieces.iter().filter(|piece| !piece.is_unique()).count();
    assert_eq!(retained, WAITING_BYTES_MAX / (WINDOW_BYTES + size_of::<Bytes>()));
    assert!(matches!(caller.open(2, ECHO).await, Err(PeerError::Refused { .. })));
}
