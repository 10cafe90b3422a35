//! A simulated connection between specific boots of two nodes, including its handshake and
//! retransmissions.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, Shared, select};
use parking_lot::Mutex;
use quorate_base::types::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::SimNetwork;
use super::host::RunningNode;

/// The size of a packet without payload.
const PACKET_BYTES: usize = 64;

/// The size of the receive window at each end. All transfers on the connection share this window.
/// As on a real connection, about 30 stalled transfers fill the window and block the others.
const RECEIVE_WINDOW_BYTES: usize = 16 << 20;

/// The maximum delay between retransmissions.
const RETRANSMIT_MAX: Duration = Duration::from_secs(1);

/// The direction of traffic on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// From the dialer to the listener.
    Forward,
    /// From the listener to the dialer.
    Reverse,
}

impl Direction {
    pub(super) const fn reversed(self) -> Self {
        match self {
            Self::Forward => Self::Reverse,
            Self::Reverse => Self::Forward,
        }
    }
}

/// One endpoint of a connection: a node and its boot number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub(super) node: NodeId,
    pub(super) boot: u64,
}

pub(super) struct Connection {
    pub(super) dialer: Endpoint,
    pub(super) listener: Endpoint,
    pub(super) round_trip: Duration,
    /// The receive windows of the listener and the dialer, in bytes.
    windows: [Arc<Semaphore>; 2],
    close: Mutex<Option<oneshot::Sender<&'static str>>>,
    // A watch channel is not used because Tokio wakes its receivers in random order.
    closed: Shared<oneshot::Receiver<&'static str>>,
}

impl Connection {
    fn new(dialer: Endpoint, listener: Endpoint, round_trip: Duration) -> Self {
        let (close, closed) = oneshot::channel();
        let close = Mutex::new(Some(close));
        let windows = [(); 2].map(|()| Arc::new(Semaphore::new(RECEIVE_WINDOW_BYTES)));
        Self { dialer, listener, round_trip, windows, close, closed: closed.shared() }
    }

    /// Closes the connection. Later calls have no effect.
    pub(super) fn close(&self, reason: &'static str) {
        let close = self.close.lock().take();
        if let Some(close) = close {
            // The send cannot fail because this connection owns the receiver.
            let _ = close.send(reason);
        }
    }

    /// Waits until the connection closes and returns the reason.
    pub(super) async fn closed(&self) -> &'static str {
        self.closed.clone().await.unwrap_or("the network is gone")
    }

    pub(super) fn is_closed(&self) -> bool {
        self.close.lock().is_none()
    }

    /// Reserves `bytes` in the receive window for this direction, and waits if the window is full.
    /// The reservation lasts until the bytes are read. Returns `None` if the connection closes
    /// first.
    pub(super) async fn reserve_window(
        &self,
        direction: Direction,
        bytes: usize,
    ) -> Option<OwnedSemaphorePermit> {
        let [at_listener, at_dialer] = &self.windows;
        let window = if direction == Direction::Forward { at_listener } else { at_dialer };
        let bytes = u32::try_from(bytes).ok()?;
        let acquire = std::pin::pin!(Arc::clone(window).acquire_many_owned(bytes));
        let ended = std::pin::pin!(self.closed());
        match select(acquire, ended).await {
            Either::Left((permit, _)) => permit.ok(),
            Either::Right(_) => None,
        }
    }

    /// Returns the direction of traffic that `end` sends.
    pub(super) fn direction_from(&self, end: Endpoint) -> Direction {
        if self.dialer == end { Direction::Forward } else { Direction::Reverse }
    }

    /// Returns the sender and receiver for a direction.
    pub(super) const fn ends(&self, direction: Direction) -> (Endpoint, Endpoint) {
        match direction {
            Direction::Forward => (self.dialer, self.listener),
            Direction::Reverse => (self.listener, self.dialer),
        }
    }
}

/// The error for a message that was not delivered and never will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NotDelivered;

impl SimNetwork {
    /// Connects to `address` and checks that the node listening there is `to`.
    pub(super) async fn dial(
        &self,
        from: Endpoint,
        to: NodeId,
        address: SocketAddr,
    ) -> Result<Arc<Connection>, String> {
        let connection = self.handshake(from, address).await?;
        if connection.listener.node != to {
            return Err(format!("node {} answers at {address}", connection.listener.node));
        }
        Ok(connection)
    }

    /// Returns an open connection between this boot of a node and `to`, regardless of which side
    /// dialed.
    pub(super) fn open_connection(&self, from: Endpoint, to: NodeId) -> Option<Arc<Connection>> {
        let state = self.state.lock();
        let dialled = state.connections.get(&(from.node, to)).filter(|each| each.dialer == from);
        let dialled = dialled.filter(|each| !each.is_closed());
        let accepted = state.connections.get(&(to, from.node)).filter(|each| each.listener == from);
        dialled.or(accepted.filter(|each| !each.is_closed())).map(Arc::clone)
    }

    /// Connects to the node that listens at `address`. The handshake takes one round trip, so both
    /// directions must work.
    pub(super) async fn handshake(
        &self,
        from: Endpoint,
        address: SocketAddr,
    ) -> Result<Arc<Connection>, String> {
        let Some(to) = self.state.lock().addresses.get(&address).copied() else {
            self.time.sleep(self.options.dial_timeout).await;
            return Err(format!("no node is listening at {address}"));
        };
        let started = self.time.elapsed();
        let mut pause = self.options.retransmit;
        loop {
            let out = self.sample(from.node, to, PACKET_BYTES);
            let back = self.sample(to, from.node, PACKET_BYTES);
            let round_trip = out.delay + back.delay;
            self.time.sleep(round_trip).await;
            self.with_link(from.node, to, |it| it.handshakes += u64::from(!out.lost && !it.cut));
            let delivered = !out.lost && !back.lost;
            let delivered = delivered && !self.is_cut(from.node, to) && !self.is_cut(to, from.node);
            if self.boot_of(from.node) != Some(from.boot) {
                return Err("this node has stopped".to_owned());
            }
            if let Some(boot) = self.boot_of(to).filter(|_| delivered) {
                let connection = Connection::new(from, Endpoint { node: to, boot }, round_trip);
                let connection = Arc::new(connection);
                let ends = (from.node, to);
                self.state.lock().connections.insert(ends, Arc::clone(&connection));
                return Ok(connection);
            }
            if self.time.elapsed() - started >= self.options.dial_timeout {
                return Err(format!("no handshake with {address} in time"));
            }
            self.time.sleep(pause).await;
            pause = (pause * 2).min(RETRANSMIT_MAX);
        }
    }

    /// Transmits `bytes` in one direction, and retransmits until they arrive or the connection
    /// closes.
    pub(super) async fn transmit(
        &self,
        connection: &Connection,
        direction: Direction,
        bytes: usize,
    ) -> Result<(), NotDelivered> {
        crate::io_counters::count(|counters| {
            counters.messages += 1;
            counters.bytes_sent += bytes as u64;
        });
        crate::costs::count(|cost| {
            cost.messages += 1;
            cost.bytes_sent += bytes as u64;
        });
        let (from, to) = connection.ends(direction);
        let mut pause = self.options.retransmit;
        loop {
            // A crashed sender does not retransmit, but packets that it already sent are still
            // delivered.
            if connection.is_closed() || self.boot_of(from.node) != Some(from.boot) {
                return Err(NotDelivered);
            }
            let transmission = self.sample(from.node, to.node, PACKET_BYTES + bytes);
            self.time.sleep(transmission.delay).await;
            if !transmission.lost && !self.is_cut(from.node, to.node) {
                match self.boot_of(to.node) {
                    Some(boot) if boot == to.boot && !connection.is_closed() => return Ok(()),
                    Some(boot) if boot != to.boot => return self.reset_stale(connection).await,
                    _ => {}
                }
            }
            self.time.sleep(pause).await;
            pause = (pause * 2).min(RETRANSMIT_MAX);
        }
    }

    /// Resets the connection because a packet reached a later boot of its destination.
    async fn reset_stale(&self, connection: &Connection) -> Result<(), NotDelivered> {
        self.time.sleep(connection.round_trip / 2).await;
        connection.close("the peer was restarted");
        Err(NotDelivered)
    }

    /// Returns the node at this endpoint, if the same boot is still running.
    pub(super) fn running(&self, end: Endpoint) -> Option<RunningNode> {
        let state = self.state.lock();
        let running = state.hosts.get(&end.node)?.running.as_ref()?;
        (running.boot == end.boot).then(|| running.clone())
    }

    /// Returns the layout version and HLC timestamp that the node at this endpoint puts in a frame
    /// header.
    pub(super) fn outgoing_frame_metadata(&self, end: Endpoint) -> Option<(u64, u64)> {
        Some(self.running(end)?.frame_metadata?.outgoing())
    }

    /// Passes a frame header to the node at this endpoint.
    pub(super) fn deliver_frame_metadata(
        &self,
        end: Endpoint,
        peer: NodeId,
        metadata: Option<(u64, u64)>,
    ) {
        let reader = self.running(end).and_then(|running| running.frame_metadata);
        if let (Some(reader), Some((layout_version, hybrid_time))) = (reader, metadata) {
            reader.incoming(peer, layout_version, hybrid_time);
        }
    }
}
