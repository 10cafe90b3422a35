//! Tests with two nodes on loopback and a fault-injecting relay on their bulk TCP connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};

use quorate_macros::boxed;

use super::writer::STALL_TIMEOUT;
use super::{accept, listen};
use crate::net::connection::PeerConnection;
use crate::net::endpoint::ConnectionClass;
use crate::net::protocol_violation_tests::node_with_limits;
use crate::net::stream::code;
use crate::net::{
    BulkStream, Handler, HandlerError, Message, PeerError, QuicLimits, QuicTransport,
    RequestContext, ServiceId, Transport,
};
use quorate_base::env::{Monotonic, deadline_in, timeout_at};

const SERVICE: ServiceId = ServiceId(1);
const CHUNK: usize = 256 << 10;
const LOOPBACK: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

/// Handler that echoes calls and passes transfers to the test.
struct EchoHandler(mpsc::Sender<BulkStream>);

#[boxed]
impl Handler for EchoHandler {
    async fn call(
        &self,
        _: RequestContext,
        _: ServiceId,
        request: Message,
    ) -> Result<Message, HandlerError> {
        Ok(request)
    }

    async fn bulk(
        &self,
        _: RequestContext,
        _: ServiceId,
        _: Bytes,
        stream: BulkStream,
    ) -> Result<(), HandlerError> {
        self.0.send(stream).await.map_err(|_| HandlerError::Failed("the test has ended".into()))
    }
}

/// Fault that the relay applies to the next bytes from the dialler.
#[derive(Clone, Copy, Default)]
enum RelayFault {
    #[default]
    Pass,
    FlipOneBit,
    /// Drops all data and does not forward a close.
    DropAll,
    /// Forwards only reads that fit in one small packet.
    DropLarge,
    Close,
}

#[derive(Default)]
struct Relay {
    fault: RelayFault,
    seen: Vec<u8>,
    /// Resets every open connection when notified.
    hang_up: Arc<Notify>,
    connections: usize,
}

struct Pair {
    sender: Arc<QuicTransport>,
    receiver: Arc<QuicTransport>,
    served: mpsc::Receiver<BulkStream>,
    relay: Arc<Mutex<Relay>>,
    /// Address of the receiver's TCP listener.
    port: SocketAddr,
}

fn node(number: u8) -> Arc<QuicTransport> {
    node_with_limits(number, QuicLimits { pipes: 100, ..QuicLimits::default() })
}

async fn relay_one(mut from: TcpStream, to: SocketAddr, relay: Arc<Mutex<Relay>>) {
    let mut to = TcpStream::connect(to).await.unwrap();
    let hang_up = Arc::clone(&relay.lock().hang_up);
    relay.lock().connections += 1;
    let ((mut from_read, mut from_write), (mut to_read, mut to_write)) = (from.split(), to.split());
    let forward = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from_read.read(&mut buffer).await {
            let fault = relay.lock().fault;
            relay.lock().seen.extend_from_slice(&buffer[..length]);
            match fault {
                RelayFault::FlipOneBit if length > 1_000 => {
                    buffer[length / 2] ^= 1;
                    relay.lock().fault = RelayFault::Pass;
                }
                RelayFault::DropAll => continue,
                RelayFault::DropLarge if length > 1_000 => continue,
                RelayFault::Close => return,
                RelayFault::Pass | RelayFault::FlipOneBit | RelayFault::DropLarge => {}
            }
            if to_write.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = forward => (),
        _ = tokio::io::copy(&mut to_read, &mut from_write) => (),
        () = hang_up.notified() => SockRef::from(from_write.as_ref()).set_linger(Some(Duration::ZERO)).unwrap(),
    }
    relay.lock().connections -= 1;
    let fault = relay.lock().fault;
    match fault {
        RelayFault::DropAll => std::future::pending().await,
        RelayFault::Close => {}
        _ => SockRef::from(&to).set_linger(Some(Duration::ZERO)).unwrap(),
    }
}

fn pattern(length: usize, seed: usize) -> Bytes {
    (0..length).map(|at| ((at * 31 + seed * 17 + (at >> 8)) & 0xff) as u8).collect()
}

impl Pair {
    /// Creates a pair with QUIC connections but no TCP connection.
    async fn new(fault: RelayFault) -> Self {
        let (sender, receiver) = (node(1), node(2));
        let (serving, served) = mpsc::channel(1);
        receiver.serve(Arc::new(EchoHandler(serving)));
        sender.learn(receiver.manager.node, receiver.local_address().unwrap());
        // Use a new port, because the TCP port with the UDP port's number may be in use.
        let listener = listen(LOOPBACK).unwrap();
        let (port, tasks) = (listener.local_addr().unwrap(), Arc::clone(&receiver.manager.tasks));
        tasks.spawn("accept", accept(Arc::clone(&receiver.manager), listener).boxed()).detach();
        let relay = Arc::new(Mutex::new(Relay { fault, ..Relay::default() }));
        let mut pair = Self { sender, receiver, served, relay: Arc::clone(&relay), port };
        pair.open().await;
        let relay_listener = TcpListener::bind(LOOPBACK).await.unwrap();
        pair.sender.learn(pair.receiver.manager.node, relay_listener.local_addr().unwrap());
        let relaying = async move {
            while let Ok((from, _)) = relay_listener.accept().await {
                tasks.spawn("relay", relay_one(from, port, Arc::clone(&relay)).boxed()).detach();
            }
        };
        pair.sender.manager.tasks.spawn("relay", relaying.boxed()).detach();
        pair
    }

    /// Creates a pair whose sender has an idle TCP connection.
    async fn with_tcp() -> Self {
        let mut pair = Self::new(RelayFault::Pass).await;
        pair.transfer_until(|link| !link.tcp_pool.idle()[0].is_empty()).await;
        pair
    }

    /// Like `with_tcp`, but bypasses the relay, which adds its own buffering.
    async fn with_direct_tcp() -> Self {
        let mut pair = Self::new(RelayFault::Pass).await;
        pair.sender.learn(pair.receiver.manager.node, pair.port);
        pair.transfer_until(|link| !link.tcp_pool.idle()[0].is_empty()).await;
        pair
    }

    fn deadline(&self) -> Monotonic {
        deadline_in(&*self.sender.manager.clock, Duration::from_secs(30))
    }

    async fn with_timeout<T>(&self, future: impl Future<Output = T>) -> T {
        timeout_at(&*self.sender.manager.clock, self.deadline(), future)
            .await
            .expect("the operation timed out")
    }

    /// Returns the sender's and the receiver's end of the QUIC bulk connection.
    fn links(&self) -> [Arc<PeerConnection>; 2] {
        let link = |of: &QuicTransport, to: &QuicTransport| {
            of.manager
                .find_peer(to.manager.node)
                .unwrap()
                .route(ConnectionClass::Bulk)
                .live()
                .unwrap()
        };
        [link(&self.sender, &self.receiver), link(&self.receiver, &self.sender)]
    }

    /// Opens a transfer and returns both ends.
    async fn open(&mut self) -> (BulkStream, BulkStream) {
        let opened =
            self.sender.open(self.receiver.manager.node, SERVICE, Bytes::new(), self.deadline());
        (opened.await.unwrap(), self.served.recv().await.unwrap())
    }

    /// Opens a transfer, sends one chunk, and returns both ends.
    async fn start_transfer(&mut self) -> (BulkStream, BulkStream) {
        let (mut from, mut to) = self.open().await;
        let (sent, received) = join(from.sender.send(pattern(CHUNK, 0)), to.receiver.next()).await;
        assert_eq!((sent.unwrap(), received.unwrap()), ((), Some(pattern(CHUNK, 0))));
        (from, to)
    }

    /// Sends pieces of the given lengths to a reader that cancels every call that would block.
    async fn transfer(&mut self, lengths: &[usize]) {
        let (mut from, mut to) = self.open().await;
        let pieces: Vec<Bytes> = lengths.iter().map(|length| pattern(*length, *length)).collect();
        let sending = async {
            for piece in &pieces {
                from.sender.send(piece.clone()).await.unwrap();
            }
            from.sender.finish().await.unwrap();
        };
        let receiving = async {
            let mut received = Vec::new();
            loop {
                match to.receiver.next().now_or_never().transpose().unwrap() {
                    Some(Some(piece)) => received.push(piece),
                    Some(None) => return received,
                    None => tokio::task::yield_now().await,
                }
            }
        };
        assert!(self.with_timeout(join(sending, receiving)).await.1 == pieces);
    }

    /// Repeats transfers until the condition holds. It waits for any dial to complete after each
    /// transfer.
    async fn transfer_until(&mut self, condition: impl Fn(&PeerConnection) -> bool) {
        let until = self.deadline();
        while !condition(&self.links()[0]) {
            assert!(
                self.sender.manager.clock.monotonic() < until,
                "timed out waiting for the condition"
            );
            self.transfer(&[CHUNK]).await;
            self.until(|| self.links()[0].tcp_pool.failures().is_some()).await;
        }
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        let waiting = async {
            while !condition() {
                self.sender.manager.clock.sleep(Duration::from_millis(1)).await;
            }
        };
        self.with_timeout(waiting).await;
    }

    async fn await_idle_tcp(&self) {
        self.until(|| !self.links()[0].tcp_pool.idle()[0].is_empty()).await;
    }

    fn relayed(&self) -> usize {
        self.relay.lock().seen.len()
    }

    /// Sends pieces until a send fails, and returns the error.
    async fn flood(&self, from: &mut BulkStream) -> PeerError {
        let flooding = async {
            loop {
                if let Err(error) = from.sender.send(pattern(CHUNK, 0)).await {
                    return error;
                }
            }
        };
        self.with_timeout(flooding).await
    }
}

#[tokio::test]
async fn connection_is_reused_and_data_is_encrypted() {
    let mut pair = Pair::with_tcp().await;
    let idle_ids = pair.links()[0].tcp_pool.idle()[0].clone();
    let lengths = [9, CHUNK, 0, 1, 4_096, 4_097, CHUNK + 1, 1 << 20, CHUNK - 1, 3];

    for _ in 0..3 {
        let before = pair.relayed();
        pair.transfer(&lengths).await;
        pair.await_idle_tcp().await;

        assert!(pair.relayed() - before > lengths[1..].iter().sum());
    }
    assert_eq!(
        pair.links().map(|link| link.tcp_pool.idle()),
        [[idle_ids.clone(), vec![]], [vec![], idle_ids]]
    );
    assert!(memchr::memmem::find(&pair.relay.lock().seen, &pattern(CHUNK, CHUNK)[..16]).is_none());
}

#[tokio::test]
async fn only_large_writes_use_tcp() {
    let mut pair = Pair::with_tcp().await;
    let (idle_ids, before) = (pair.links()[0].tcp_pool.idle()[0].clone(), pair.relayed());
    pair.transfer(&[100 << 10]).await;
    assert_eq!(pair.relayed(), before);

    let request = Message { body: pattern(90, 1), attachment: pattern(1 << 20, 2) };
    let response =
        pair.sender.call(pair.receiver.manager.node, SERVICE, request.clone(), pair.deadline());

    assert!(response.await.unwrap() == request);
    assert!(pair.links()[1].peer.tcp_activity() > 0, "TCP data must count as peer activity");
    assert!(pair.relayed() - before > 1 << 20);
    pair.await_idle_tcp().await;
    assert_eq!(pair.links()[0].tcp_pool.idle()[0], idle_ids);
}

#[tokio::test]
async fn group_of_calls_uses_tcp_once_and_frees_its_connection() {
    let pair = Pair::with_tcp().await;
    let (server, before, payload) =
        (pair.receiver.manager.node, pair.relayed(), pattern(1 << 20, 2));
    pair.sender.manager.peer(server).accepts_repeats.store(true, Ordering::Relaxed);
    let requests =
        [1, 2, 3].map(|seed| Message { body: pattern(90, seed), attachment: payload.clone() });

    let call = |request| pair.sender.call_server(server, SERVICE, request, pair.deadline());
    let responses = join_all(requests.clone().map(call)).await;

    assert!(responses.into_iter().map(Result::unwrap).eq(requests));
    assert_eq!((pair.relayed() - before) / payload.len(), 1);
    pair.await_idle_tcp().await;
}

#[tokio::test]
async fn flipped_bit_fails_only_its_transfer() {
    let mut pair = Pair::with_tcp().await;
    let (mut from, mut to) = pair.start_transfer().await;
    pair.relay.lock().fault = RelayFault::FlipOneBit;

    let (_, received) = join(pair.flood(&mut from), pair.with_timeout(to.receiver.next())).await;

    assert!(received.unwrap_err().to_string().contains("record authentication failed"));
    assert!(to.receiver.next().await.is_err(), "no data may follow a corrupt record");
    pair.transfer(&[CHUNK; 3]).await;
}

#[tokio::test]
async fn transfer_finishes_over_quic_after_tcp_close() {
    let mut pair = Pair::with_tcp().await;
    let (mut from, mut to) = pair.start_transfer().await;
    pair.relay.lock().fault = RelayFault::Close;

    from.sender.finish().await.unwrap();

    assert_eq!(pair.with_timeout(to.receiver.next()).await.unwrap(), None);
}

/// Returns a transfer that delivered one chunk over TCP before its connection was reset.
async fn reset_midway() -> (Pair, BulkStream, BulkStream) {
    let mut pair = Pair::with_tcp().await;
    let (from, to) = pair.start_transfer().await;
    let hang_up = Arc::clone(&pair.relay.lock().hang_up);
    hang_up.notify_waiters();
    pair.until(|| pair.relay.lock().connections == 0).await;
    (pair, from, to)
}

#[tokio::test]
async fn transfer_resumes_over_quic_after_tcp_reset() {
    let (pair, mut from, mut to) = reset_midway().await;

    for (seed, length) in [CHUNK, 5, 1 << 20].into_iter().enumerate() {
        let both = join(from.sender.send(pattern(length, seed)), to.receiver.next());
        let (sent, received) = pair.with_timeout(both).await;
        assert!((sent.unwrap(), received.unwrap()) == ((), Some(pattern(length, seed))));
    }
    from.sender.finish().await.unwrap();

    assert_eq!(pair.with_timeout(to.receiver.next()).await.unwrap(), None);
}

#[tokio::test]
async fn a_sender_that_is_dropped_after_it_resumed_over_quic_aborts_its_transfer() {
    let (pair, mut from, mut to) = reset_midway().await;
    let both = join(from.sender.send(pattern(CHUNK, 1)), to.receiver.next());
    assert!(pair.with_timeout(both).await.1.unwrap().is_some());

    drop(from);

    assert!(matches!(pair.with_timeout(to.receiver.next()).await, Err(PeerError::Lost { .. })));
}

#[tokio::test]
async fn bytes_that_a_proxy_acknowledged_and_lost_fail_the_transfer_instead_of_leaving_a_gap() {
    let mut pair = Pair::with_tcp().await;
    let (mut from, mut to) = pair.start_transfer().await;
    pair.relay.lock().fault = RelayFault::DropAll;
    // This exceeds the socket buffers, so the relay must acknowledge the first chunks.
    for seed in 0..40 {
        pair.with_timeout(from.sender.send(pattern(CHUNK, seed))).await.unwrap();
    }

    pair.relay.lock().fault = RelayFault::Close;
    from.sender.finish().await.unwrap();

    assert!(matches!(pair.with_timeout(to.receiver.next()).await, Err(PeerError::Lost { .. })));
}

#[tokio::test]
async fn dropped_sender_aborts_transfer_while_tcp_is_blocked() {
    let mut pair = Pair::with_tcp().await;
    let (BulkStream { sender, mut receiver }, mut to) = pair.start_transfer().await;
    let link = Arc::clone(&pair.links()[0]);
    pair.relay.lock().fault = RelayFault::DropAll;

    drop(sender);

    assert!(matches!(pair.with_timeout(to.receiver.next()).await, Err(PeerError::Lost { .. })));
    to.sender.send("why".into()).await.unwrap();
    assert_eq!(receiver.next().await.unwrap(), Some("why".into()));
    assert!(link.tcp_pool.idle()[0].is_empty());
}

#[tokio::test]
async fn dropped_receiver_stops_sender_and_closes_tcp() {
    let mut pair = Pair::with_tcp().await;
    let (mut from, to) = pair.start_transfer().await;

    drop(to);

    assert!(matches!(pair.flood(&mut from).await, PeerError::Lost { .. }));
    assert_eq!(pair.links().map(|link| link.tcp_pool.idle().concat()), [[], []]);
}

#[tokio::test]
async fn rejection_reaches_redirected_sender() {
    let mut pair = Pair::with_direct_tcp().await;
    let permits = Arc::clone(&pair.links()[1].peer.bulk);
    let _all = permits.acquire_many(512).await.unwrap();

    let opened =
        pair.sender.open(pair.receiver.manager.node, SERVICE, Bytes::new(), pair.deadline());
    let error = pair.flood(&mut opened.await.unwrap()).await;

    assert!(matches!(error, PeerError::Refused { .. }), "{error}");
    assert!(pair.served.try_recv().is_err());
    // The unread TCP connection must be closed.
    let [_, link] = pair.links();
    let started = link.manager.clock.monotonic();
    pair.until(|| {
        link.tcp_pool.sweep(started);
        link.tcp_pool.idle()[1].is_empty()
    })
    .await;
}

#[tokio::test]
async fn quic_close_wakes_tcp_reader() {
    let mut pair = Pair::with_tcp().await;
    let (mut from, mut to) = pair.start_transfer().await;
    pair.relay.lock().fault = RelayFault::DropAll;
    let [link, _] = pair.links();

    let closing = async { link.connection.close(code::CLOSED, b"") };
    let (received, ()) = join(pair.with_timeout(to.receiver.next()), closing).await;

    assert!(received.is_err());
    assert!(from.sender.send(pattern(CHUNK, 0)).await.is_err());
}

#[tokio::test]
async fn quic_is_used_when_tcp_is_blocked_or_drops_large_packets() {
    for fault in [RelayFault::Close, RelayFault::DropLarge] {
        let mut pair = Pair::new(fault).await;

        pair.transfer_until(|link| link.tcp_pool.failures() > Some(0)).await;
        pair.transfer(&[1 << 20; 4]).await;

        assert_eq!(pair.links().map(|link| link.tcp_pool.idle().concat()), [[], []]);
    }
}

#[tokio::test]
async fn replayed_or_invalid_handshake_is_rejected() {
    let pair = Pair::with_tcp().await;
    let greeting = pair.relay.lock().seen.clone();
    let request = b"GET / HTTP/1.1\r\nHost: quorate\r\n\r\n";

    for (input, response_bytes_max) in
        [(&greeting[..], 16), (request, 0), (&greeting[..30], 0), (b"", 0)]
    {
        let (mut socket, mut response) = (TcpStream::connect(pair.port).await.unwrap(), Vec::new());
        drop(socket.write_all(input).await);
        drop(pair.with_timeout(socket.read_to_end(&mut response)).await);

        assert!(response.len() <= response_bytes_max, "the client must not receive a proof");
    }
}

#[tokio::test]
async fn dialler_closes_idle_connection_first() {
    let pair = Pair::with_tcp().await;
    let idle_after = |seconds| {
        pair.links().map(|link| {
            link.tcp_pool.sweep(link.manager.clock.monotonic() + Duration::from_secs(seconds));
            link.tcp_pool.idle().concat().len()
        })
    };

    assert_eq!([0, 20, 90].map(idle_after), [[1, 1], [0, 1], [0, 0]]);
}

/// Returns a pair with a transfer on a blocked TCP connection, and an idle TCP connection that is
/// also blocked.
async fn stalled() -> (Pair, BulkStream, BulkStream) {
    let mut pair = Pair::with_tcp().await;
    let (mut from, to) = pair.start_transfer().await;
    pair.transfer_until(|link| !link.tcp_pool.idle()[0].is_empty()).await;
    pair.relay.lock().fault = RelayFault::DropAll;
    from.sender.send(pattern(CHUNK, 0)).await.unwrap();
    (pair, from, to)
}

#[tokio::test]
async fn dropping_stalled_transfer_closes_idle_connections() {
    let (mut pair, from, _to) = stalled().await;

    pair.sender.manager.clock.sleep(STALL_TIMEOUT).await;
    drop(from);

    pair.transfer(&[CHUNK; 4]).await;
}

#[tokio::test]
async fn lost_final_record_closes_idle_connections() {
    let (mut pair, mut from, _to) = stalled().await;

    from.sender.finish().await.unwrap();
    pair.sender.manager.clock.sleep(STALL_TIMEOUT + Duration::from_secs(2)).await;

    pair.transfer(&[CHUNK; 4]).await;
}

#[tokio::test]
async fn server_dials_own_connection_to_send() {
    let mut pair = Pair::with_tcp().await;
    let listener = listen(LOOPBACK).unwrap();
    pair.receiver.learn(pair.sender.manager.node, listener.local_addr().unwrap());
    let accepting = accept(Arc::clone(&pair.sender.manager), listener);
    let _accepting = pair.sender.manager.tasks.spawn("accept", accepting.boxed());
    let ([_, link], (mut from, mut to)) = (pair.links(), pair.open().await);
    let mut one_more = async || {
        let (sent, received) = join(to.sender.send(pattern(CHUNK, 3)), from.receiver.next()).await;
        assert!((sent.unwrap(), received.unwrap()) == ((), Some(pattern(CHUNK, 3))));
        pair.until(|| link.tcp_pool.failures().is_some()).await;
    };

    pair.with_timeout(async {
        while link.tcp_pool.idle()[0].is_empty() {
            one_more().await;
        }
    })
    .await;
    one_more().await;
    assert!(link.tcp_pool.idle()[0].is_empty(), "the connection must be in use");
    to.sender.finish().await.unwrap();

    assert_eq!(from.receiver.next().await.unwrap(), None);
    pair.until(|| link.tcp_pool.idle()[0].len() == 1).await;
}

#[tokio::test]
async fn stalled_reader_blocks_sender_and_records_no_activity() {
    let mut pair = Pair::with_direct_tcp().await;
    let (mut from, _to) = pair.open().await;
    let (clock, mut sent) = (&*pair.sender.manager.clock, 0);

    let deadline = || deadline_in(clock, Duration::from_millis(300));
    while let Some(taken) = timeout_at(clock, deadline(), from.sender.send(pattern(CHUNK, 0))).await
    {
        taken.unwrap();
        sent += CHUNK;
    }

    assert!(sent < 2 << 20, "{sent}");
    assert_eq!(pair.links()[0].peer.tcp_activity(), 0);
}

#[tokio::test]
async fn a_call_on_its_own_stream_ends_without_stop_sending_frames() {
    let pair = Pair::new(RelayFault::Pass).await;
    let link = &pair.links()[0];
    let stops = || {
        let stats = link.connection.stats();
        stats.frame_tx.stop_sending + stats.frame_rx.stop_sending
    };

    for seed in 0..40 {
        let request = Message { body: pattern(100, seed), attachment: Bytes::new() };
        let response = link.call_on_stream(SERVICE, request.clone(), pair.deadline()).await;
        assert_eq!(response.unwrap(), request);
    }

    // `Pair::new` aborts one transfer, and its frames may be retransmitted.
    assert!(stops() < 20, "{} frames", stops());
}
