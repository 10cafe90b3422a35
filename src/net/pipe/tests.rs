//! Tests with two nodes on loopback and a fault-injecting relay on their bulk TCP connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};

use super::outlet::STALLED_AFTER;
use super::{accept, listen};
use crate::env::{Monotonic, deadline_in, timeout_at};
use crate::net::endpoint::Class;
use crate::net::hostile_test::node_within;
use crate::net::link::Link;
use crate::net::stream::code;
use crate::net::{
    BulkStream, Handler, HandlerError, Message, PeerError, QuicLimits, QuicTransport,
    RequestContext, ServiceId, Transport,
};

const SERVICE: ServiceId = ServiceId(1);
const CHUNK: usize = 256 << 10;
const LOOPBACK: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

/// Handler that echoes calls and passes transfers to the test.
struct Serving(mpsc::Sender<BulkStream>);

#[async_trait]
impl Handler for Serving {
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
enum Deed {
    #[default]
    Pass,
    FlipOneBit,
    /// Drops all data and does not forward a close.
    Swallow,
    /// Forwards only reads that fit in one small packet.
    LoseLarge,
    Close,
}

#[derive(Default)]
struct Relay {
    deed: Deed,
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
    node_within(number, QuicLimits { pipes: 100, ..QuicLimits::default() })
}

async fn relay_one(mut from: TcpStream, to: SocketAddr, relay: Arc<Mutex<Relay>>) {
    let mut to = TcpStream::connect(to).await.unwrap();
    let hang_up = Arc::clone(&relay.lock().hang_up);
    relay.lock().connections += 1;
    let ((mut from_read, mut from_write), (mut to_read, mut to_write)) = (from.split(), to.split());
    let forth = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from_read.read(&mut buffer).await {
            let deed = relay.lock().deed;
            relay.lock().seen.extend_from_slice(&buffer[..length]);
            match deed {
                Deed::FlipOneBit if length > 1_000 => {
                    buffer[length / 2] ^= 1;
                    relay.lock().deed = Deed::Pass;
                }
                Deed::Swallow => continue,
                Deed::LoseLarge if length > 1_000 => continue,
                Deed::Close => return,
                Deed::Pass | Deed::FlipOneBit | Deed::LoseLarge => {}
            }
            if to_write.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = forth => (),
        _ = tokio::io::copy(&mut to_read, &mut from_write) => (),
        () = hang_up.notified() => SockRef::from(from_write.as_ref()).set_linger(Some(Duration::ZERO)).unwrap(),
    }
    relay.lock().connections -= 1;
    let deed = relay.lock().deed;
    match deed {
        Deed::Swallow => std::future::pending().await,
        Deed::Close => {}
        _ => SockRef::from(&to).set_linger(Some(Duration::ZERO)).unwrap(),
    }
}

fn pattern(length: usize, seed: usize) -> Bytes {
    (0..length).map(|at| ((at * 31 + seed * 17 + (at >> 8)) & 0xff) as u8).collect()
}

impl Pair {
    /// Creates a pair with QUIC connections but no TCP connection.
    async fn new(deed: Deed) -> Self {
        let (sender, receiver) = (node(1), node(2));
        let (serving, served) = mpsc::channel(1);
        receiver.serve(Arc::new(Serving(serving)));
        sender.learn(receiver.hub.node, receiver.local_address().unwrap());
        // Use a new port, because the TCP port with the UDP port's number may be in use.
        let listener = listen(LOOPBACK).unwrap();
        let (port, tasks) = (listener.local_addr().unwrap(), Arc::clone(&receiver.hub.tasks));
        tasks.spawn("accept", accept(Arc::clone(&receiver.hub), listener).boxed()).detach();
        let relay = Arc::new(Mutex::new(Relay { deed, ..Relay::default() }));
        let mut pair = Self { sender, receiver, served, relay: Arc::clone(&relay), port };
        pair.open().await;
        let before = TcpListener::bind(LOOPBACK).await.unwrap();
        pair.sender.learn(pair.receiver.hub.node, before.local_addr().unwrap());
        let relaying = async move {
            while let Ok((from, _)) = before.accept().await {
                tasks.spawn("relay", relay_one(from, port, Arc::clone(&relay)).boxed()).detach();
            }
        };
        pair.sender.hub.tasks.spawn("relay", relaying.boxed()).detach();
        pair
    }

    /// Creates a pair whose sender has an idle TCP connection.
    async fn piped() -> Self {
        let mut pair = Self::new(Deed::Pass).await;
        pair.transfer_until(|link| !link.pipes.idle()[0].is_empty()).await;
        pair
    }

    /// Like `piped`, but bypasses the relay, which adds its own buffering.
    async fn piped_directly() -> Self {
        let mut pair = Self::new(Deed::Pass).await;
        pair.sender.learn(pair.receiver.hub.node, pair.port);
        pair.transfer_until(|link| !link.pipes.idle()[0].is_empty()).await;
        pair
    }

    fn soon(&self) -> Monotonic {
        deadline_in(&*self.sender.hub.clock, Duration::from_secs(30))
    }

    async fn in_time<T>(&self, future: impl Future<Output = T>) -> T {
        timeout_at(&*self.sender.hub.clock, self.soon(), future)
            .await
            .expect("the operation timed out")
    }

    /// Returns the sender's and the receiver's end of the QUIC bulk connection.
    fn links(&self) -> [Arc<Link>; 2] {
        let link = |of: &QuicTransport, to: &QuicTransport| {
            of.hub.known(to.hub.node).unwrap().route(Class::Bulk).live().unwrap()
        };
        [link(&self.sender, &self.receiver), link(&self.receiver, &self.sender)]
    }

    /// Opens a transfer and returns both ends.
    async fn open(&mut self) -> (BulkStream, BulkStream) {
        let opened = self.sender.open(self.receiver.hub.node, SERVICE, Bytes::new(), self.soon());
        (opened.await.unwrap(), self.served.recv().await.unwrap())
    }

    /// Opens a transfer, sends one chunk, and returns both ends.
    async fn under_way(&mut self) -> (BulkStream, BulkStream) {
        let (mut from, mut to) = self.open().await;
        let (sent, got) = join(from.sender.send(pattern(CHUNK, 0)), to.receiver.next()).await;
        assert_eq!((sent.unwrap(), got.unwrap()), ((), Some(pattern(CHUNK, 0))));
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
            let mut got = Vec::new();
            loop {
                match to.receiver.next().now_or_never().transpose().unwrap() {
                    Some(Some(piece)) => got.push(piece),
                    Some(None) => return got,
                    None => tokio::task::yield_now().await,
                }
            }
        };
        assert!(self.in_time(join(sending, receiving)).await.1 == pieces);
    }

    /// Repeats transfers until the condition holds. It waits for any dial to complete after each
    /// transfer.
    async fn transfer_until(&mut self, is_so: impl Fn(&Link) -> bool) {
        let until = self.soon();
        while !is_so(&self.links()[0]) {
            assert!(
                self.sender.hub.clock.monotonic() < until,
                "timed out waiting for the condition"
            );
            self.transfer(&[CHUNK]).await;
            self.until(|| self.links()[0].pipes.failures().is_some()).await;
        }
    }

    async fn until(&self, is_so: impl Fn() -> bool) {
        let waiting = async {
            while !is_so() {
                self.sender.hub.clock.sleep(Duration::from_millis(1)).await;
            }
        };
        self.in_time(waiting).await;
    }

    async fn await_idle_pipe(&self) {
        self.until(|| !self.links()[0].pipes.idle()[0].is_empty()).await;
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
        self.in_time(flooding).await
    }
}

#[tokio::test]
async fn pieces_of_any_length_pass_through_one_pipe_again_and_again_and_cannot_be_read_there() {
    let mut pair = Pair::piped().await;
    let pipes = pair.links()[0].pipes.idle()[0].clone();
    let lengths = [9, CHUNK, 0, 1, 4_096, 4_097, CHUNK + 1, 1 << 20, CHUNK - 1, 3];

    for _ in 0..3 {
        let before = pair.relayed();
        pair.transfer(&lengths).await;
        pair.await_idle_pipe().await;

        assert!(pair.relayed() - before > lengths[1..].iter().sum());
    }
    assert_eq!(
        pair.links().map(|link| link.pipes.idle()),
        [[pipes.clone(), vec![]], [vec![], pipes]]
    );
    assert!(memchr::memmem::find(&pair.relay.lock().seen, &pattern(CHUNK, CHUNK)[..16]).is_none());
}

#[tokio::test]
async fn a_large_call_takes_a_pipe_and_gives_it_back_and_a_small_transfer_takes_none() {
    let mut pair = Pair::piped().await;
    let (pipes, before) = (pair.links()[0].pipes.idle()[0].clone(), pair.relayed());
    pair.transfer(&[100 << 10]).await;
    assert_eq!(pair.relayed(), before);

    let request = Message { body: pattern(90, 1), attachment: pattern(1 << 20, 2) };
    let answer = pair.sender.call(pair.receiver.hub.node, SERVICE, request.clone(), pair.soon());

    assert!(answer.await.unwrap() == request);
    assert!(pair.links()[1].peer.heard_by_pipes() > 0, "TCP data must count as peer activity");
    assert!(pair.relayed() - before > 1 << 20);
    pair.await_idle_pipe().await;
    assert_eq!(pair.links()[0].pipes.idle()[0], pipes);
}

#[tokio::test]
async fn a_changed_bit_breaks_its_transfer_and_no_other() {
    let mut pair = Pair::piped().await;
    let (mut from, mut to) = pair.under_way().await;
    pair.relay.lock().deed = Deed::FlipOneBit;

    let (_, got) = join(pair.flood(&mut from), pair.in_time(to.receiver.next())).await;

    assert!(got.unwrap_err().to_string().contains("record authentication failed"));
    assert!(to.receiver.next().await.is_err(), "no data may follow a corrupt record");
    pair.transfer(&[CHUNK; 3]).await;
}

#[tokio::test]
async fn a_transfer_whose_pipe_is_closed_before_its_last_record_ends_over_quic() {
    let mut pair = Pair::piped().await;
    let (mut from, mut to) = pair.under_way().await;
    pair.relay.lock().deed = Deed::Close;

    from.sender.finish().await.unwrap();

    assert_eq!(pair.in_time(to.receiver.next()).await.unwrap(), None);
}

/// Returns a transfer that delivered one chunk over TCP before its connection was reset.
async fn reset_midway() -> (Pair, BulkStream, BulkStream) {
    let mut pair = Pair::piped().await;
    let (from, to) = pair.under_way().await;
    let hang_up = Arc::clone(&pair.relay.lock().hang_up);
    hang_up.notify_waiters();
    pair.until(|| pair.relay.lock().connections == 0).await;
    (pair, from, to)
}

#[tokio::test]
async fn a_transfer_whose_pipe_is_reset_delivers_the_rest_over_quic() {
    let (pair, mut from, mut to) = reset_midway().await;

    for (seed, length) in [CHUNK, 5, 1 << 20].into_iter().enumerate() {
        let both = join(from.sender.send(pattern(length, seed)), to.receiver.next());
        let (sent, got) = pair.in_time(both).await;
        assert!((sent.unwrap(), got.unwrap()) == ((), Some(pattern(length, seed))));
    }
    from.sender.finish().await.unwrap();

    assert_eq!(pair.in_time(to.receiver.next()).await.unwrap(), None);
}

#[tokio::test]
async fn a_sender_that_is_dropped_after_it_resumed_over_quic_aborts_its_transfer() {
    let (pair, mut from, mut to) = reset_midway().await;
    let both = join(from.sender.send(pattern(CHUNK, 1)), to.receiver.next());
    assert!(pair.in_time(both).await.1.unwrap().is_some());

    drop(from);

    assert!(matches!(pair.in_time(to.receiver.next()).await, Err(PeerError::Lost { .. })));
}

#[tokio::test]
async fn bytes_that_a_proxy_acknowledged_and_lost_fail_the_transfer_instead_of_leaving_a_gap() {
    let mut pair = Pair::piped().await;
    let (mut from, mut to) = pair.under_way().await;
    pair.relay.lock().deed = Deed::Swallow;
    // This exceeds the socket buffers, so the relay must acknowledge the first chunks.
    for seed in 0..40 {
        pair.in_time(from.sender.send(pattern(CHUNK, seed))).await.unwrap();
    }

    pair.relay.lock().deed = Deed::Close;
    from.sender.finish().await.unwrap();

    assert!(matches!(pair.in_time(to.receiver.next()).await, Err(PeerError::Lost { .. })));
}

#[tokio::test]
async fn a_sender_that_is_dropped_breaks_its_direction_off_though_nothing_passes_the_pipe() {
    let mut pair = Pair::piped().await;
    let (BulkStream { sender, mut receiver }, mut to) = pair.under_way().await;
    let link = Arc::clone(&pair.links()[0]);
    pair.relay.lock().deed = Deed::Swallow;

    drop(sender);

    assert!(matches!(pair.in_time(to.receiver.next()).await, Err(PeerError::Lost { .. })));
    to.sender.send("why".into()).await.unwrap();
    assert_eq!(receiver.next().await.unwrap(), Some("why".into()));
    assert!(link.pipes.idle()[0].is_empty());
}

#[tokio::test]
async fn a_receiver_that_is_dropped_stops_its_sender_and_the_pipe_is_not_used_again() {
    let mut pair = Pair::piped().await;
    let (mut from, to) = pair.under_way().await;

    drop(to);

    assert!(matches!(pair.flood(&mut from).await, PeerError::Lost { .. }));
    assert_eq!(pair.links().map(|link| link.pipes.idle().concat()), [[], []]);
}

#[tokio::test]
async fn a_refusal_reaches_a_sender_that_took_a_pipe() {
    let mut pair = Pair::piped_directly().await;
    let places = Arc::clone(&pair.links()[1].peer.bulk);
    let _all = places.acquire_many(512).await.unwrap();

    let opened = pair.sender.open(pair.receiver.hub.node, SERVICE, Bytes::new(), pair.soon());
    let error = pair.flood(&mut opened.await.unwrap()).await;

    assert!(matches!(error, PeerError::Refused { .. }), "{error}");
    assert!(pair.served.try_recv().is_err());
    // The unread TCP connection must be closed.
    let [_, link] = pair.links();
    let began = link.hub.clock.monotonic();
    pair.until(|| {
        link.pipes.sweep(began);
        link.pipes.idle()[1].is_empty()
    })
    .await;
}

#[tokio::test]
async fn the_end_of_the_connection_wakes_who_waits_at_a_pipe() {
    let mut pair = Pair::piped().await;
    let (mut from, mut to) = pair.under_way().await;
    pair.relay.lock().deed = Deed::Swallow;
    let [link, _] = pair.links();

    let closing = async { link.connection.close(code::CLOSED, b"") };
    let (got, ()) = join(pair.in_time(to.receiver.next()), closing).await;

    assert!(got.is_err());
    assert!(from.sender.send(pattern(CHUNK, 0)).await.is_err());
}

#[tokio::test]
async fn where_tcp_does_not_get_through_or_only_its_small_packets_all_goes_by_quic() {
    for deed in [Deed::Close, Deed::LoseLarge] {
        let mut pair = Pair::new(deed).await;

        pair.transfer_until(|link| link.pipes.failures() > Some(0)).await;
        pair.transfer(&[1 << 20; 4]).await;

        assert_eq!(pair.links().map(|link| link.pipes.idle().concat()), [[], []]);
    }
}

#[tokio::test]
async fn who_replays_a_greeting_or_sends_anything_else_gets_no_pipe() {
    let pair = Pair::piped().await;
    let greeting = pair.relay.lock().seen.clone();
    let request = b"GET / HTTP/1.1\r\nHost: quorate\r\n\r\n";

    for (said, answered) in [(&greeting[..], 16), (request, 0), (&greeting[..30], 0), (b"", 0)] {
        let (mut socket, mut answer) = (TcpStream::connect(pair.port).await.unwrap(), Vec::new());
        drop(socket.write_all(said).await);
        drop(pair.in_time(socket.read_to_end(&mut answer)).await);

        assert!(answer.len() <= answered, "the client must not receive a proof");
    }
}

#[tokio::test]
async fn an_idle_pipe_is_closed_by_its_dialler_first() {
    let pair = Pair::piped().await;
    let idle_after = |seconds| {
        pair.links().map(|link| {
            link.pipes.sweep(link.hub.clock.monotonic() + Duration::from_secs(seconds));
            link.pipes.idle().concat().len()
        })
    };

    assert_eq!([0, 20, 90].map(idle_after), [[1, 1], [0, 1], [0, 0]]);
}

/// Returns a pair with a transfer on a blocked TCP connection, and an idle TCP connection that is
/// also blocked.
async fn stalled() -> (Pair, BulkStream, BulkStream) {
    let mut pair = Pair::piped().await;
    let (mut from, to) = pair.under_way().await;
    pair.transfer_until(|link| !link.pipes.idle()[0].is_empty()).await;
    pair.relay.lock().deed = Deed::Swallow;
    from.sender.send(pattern(CHUNK, 0)).await.unwrap();
    (pair, from, to)
}

#[tokio::test]
async fn a_pipe_that_is_given_up_after_a_stall_takes_the_idle_ones_with_it() {
    let (mut pair, from, _to) = stalled().await;

    pair.sender.hub.clock.sleep(STALLED_AFTER).await;
    drop(from);

    pair.transfer(&[CHUNK; 4]).await;
}

#[tokio::test]
async fn a_pipe_whose_end_does_not_arrive_takes_the_idle_ones_with_it() {
    let (mut pair, mut from, _to) = stalled().await;

    from.sender.finish().await.unwrap();
    pair.sender.hub.clock.sleep(STALLED_AFTER + Duration::from_secs(2)).await;

    pair.transfer(&[CHUNK; 4]).await;
}

#[tokio::test]
async fn who_was_called_sends_through_a_pipe_of_its_own() {
    let mut pair = Pair::piped().await;
    let listener = listen(LOOPBACK).unwrap();
    pair.receiver.learn(pair.sender.hub.node, listener.local_addr().unwrap());
    let accepting = accept(Arc::clone(&pair.sender.hub), listener);
    let _accepting = pair.sender.hub.tasks.spawn("accept", accepting.boxed());
    let ([_, link], (mut from, mut to)) = (pair.links(), pair.open().await);
    let mut one_more = async || {
        let (sent, got) = join(to.sender.send(pattern(CHUNK, 3)), from.receiver.next()).await;
        assert!((sent.unwrap(), got.unwrap()) == ((), Some(pattern(CHUNK, 3))));
        pair.until(|| link.pipes.failures().is_some()).await;
    };

    pair.in_time(async {
        while link.pipes.idle()[0].is_empty() {
            one_more().await;
        }
    })
    .await;
    one_more().await;
    assert!(link.pipes.idle()[0].is_empty(), "the connection must be in use");
    to.sender.finish().await.unwrap();

    assert_eq!(from.receiver.next().await.unwrap(), None);
    pair.until(|| link.pipes.idle()[0].len() == 1).await;
}

#[tokio::test]
async fn a_reader_that_reads_nothing_holds_its_sender_back_and_shows_no_life_by_the_pipe() {
    let mut pair = Pair::piped_directly().await;
    let (mut from, _to) = pair.open().await;
    let (clock, mut sent) = (&*pair.sender.hub.clock, 0);

    let soon = || deadline_in(clock, Duration::from_millis(300));
    while let Some(taken) = timeout_at(clock, soon(), from.sender.send(pattern(CHUNK, 0))).await {
        taken.unwrap();
        sent += CHUNK;
    }

    assert!(sent < 2 << 20, "{sent}");
    assert_eq!(pair.links()[0].peer.heard_by_pipes(), 0);
}
