//! Pool of the idle TCP connections that belong to one QUIC connection. It dials new connections on
//! demand.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select;
use parking_lot::Mutex;
use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::handshake::{TcpConnectionId, session_id_of};
use super::record::RecordCipher;
use super::socket::dial;
use crate::net::connection::PeerConnection;
use crate::net::endpoint::ConnectionClass;
use crate::net::metrics;
use crate::net::purpose::is_far;
use quorate_base::env::{Monotonic, SocketPoller, log};
use quorate_base::types::ExponentialBackoff;

/// Maximum number of outbound TCP connections per QUIC connection. Together they buffer about as
/// much unread data as the QUIC connection can.
const OUTBOUND_MAX: usize = 64;
/// Maximum number of inbound TCP connections per QUIC connection. The limit is higher than the
/// outbound limit, because the acceptor may still be reading connections that the dialler has
/// closed.
const INBOUND_MAX: usize = OUTBOUND_MAX * 2;
/// Idle time after which the dialler closes a connection.
const OUTBOUND_IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Idle time after which the acceptor closes a connection. It is longer than the dialler's timeout,
/// because the connection may only appear idle: the dialler may have redirected a stream to it, and
/// a slow reader may not have reached the redirect marker yet.
const INBOUND_IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// Interval between checks for expired idle connections.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Delays after consecutive failed dials.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// Number of consecutive failed dials that triggers a warning. Fewer failures are normal while a
/// node starts or stops.
const WARN_AFTER_FAILURES: u32 = 4;

/// One endpoint of a bulk TCP connection.
pub(super) struct BulkTcpConnection {
    pub(super) socket: TcpStream,
    pub(super) id: TcpConnectionId,
    pub(super) cipher: RecordCipher,
    poller: SocketPoller,
    _permits: ConnectionPermits,
    _open_guard: metrics::OpenConnectionGuard,
}

/// Permits that a TCP connection holds against the per-node and per-QUIC-connection limits.
pub(super) struct ConnectionPermits {
    _node_permit: OwnedSemaphorePermit,
    _pool_permit: OwnedSemaphorePermit,
}

impl BulkTcpConnection {
    pub(super) fn new(
        socket: TcpStream,
        id: TcpConnectionId,
        cipher: RecordCipher,
        permits: ConnectionPermits,
    ) -> Self {
        Self {
            socket,
            id,
            cipher,
            poller: SocketPoller::Main,
            _permits: permits,
            _open_guard: metrics::OpenConnectionGuard::tcp(),
        }
    }

    /// Makes the runtime of the calling task poll the socket. Closes the connection if that fails.
    pub(super) fn polled_here(mut self) -> Option<Self> {
        self.socket = self.poller.move_here(self.socket).ok()?;
        Some(self)
    }
}

struct IdleConnection {
    connection: BulkTcpConnection,
    since: Monotonic,
}

impl IdleConnection {
    /// Returns whether the connection has been idle for less than `idle_max` and the peer has not
    /// closed it.
    fn is_usable(&self, now: Monotonic, idle_max: Duration) -> bool {
        let ready = self.connection.socket.ready(Interest::READABLE).now_or_never();
        let is_closed = ready.is_some_and(|ready| ready.map_or(true, Ready::is_read_closed));
        now.since(self.since) < idle_max && !is_closed
    }
}

/// Pool of the TCP connections that belong to one QUIC connection.
pub(in crate::net) struct BulkTcpPool {
    outbound_permits: Arc<Semaphore>,
    inbound_permits: Arc<Semaphore>,
    state: Mutex<PoolState>,
}

#[derive(Default)]
struct PoolState {
    /// Idle outbound connections, used in LIFO order so that surplus connections expire.
    outbound: Vec<IdleConnection>,
    inbound: BTreeMap<TcpConnectionId, IdleConnection>,
    last_id: TcpConnectionId,
    is_dialling: bool,
    failures: u32,
    retry_at: Option<Monotonic>,
}

impl BulkTcpPool {
    /// Creates the pool of a connection that this many `nodes` share.
    pub(in crate::net) fn new(nodes: usize) -> Self {
        Self {
            outbound_permits: Arc::new(Semaphore::new(OUTBOUND_MAX * nodes)),
            inbound_permits: Arc::new(Semaphore::new(INBOUND_MAX * nodes)),
            state: Mutex::default(),
        }
    }

    /// Takes an idle connection to the peer of `link`. If there is none, it may start a dial for
    /// later callers.
    pub(super) fn take_outbound(link: &Arc<PeerConnection>) -> Option<BulkTcpConnection> {
        let (pool, now) = (&link.tcp_pool, link.manager.clock.monotonic());
        let mut state = pool.state.lock();
        while let Some(idle) = state.outbound.pop() {
            if idle.is_usable(now, OUTBOUND_IDLE_TIMEOUT) {
                return Some(idle.connection);
            }
        }
        if state.is_dialling || state.retry_at.is_some_and(|retry_at| now < retry_at) {
            return None;
        }
        let permits = ConnectionPermits {
            _node_permit: Arc::clone(&link.manager.tcp.descriptors).try_acquire_owned().ok()?,
            _pool_permit: Arc::clone(&pool.outbound_permits).try_acquire_owned().ok()?,
        };
        state.is_dialling = true;
        state.last_id = TcpConnectionId(state.last_id.0.wrapping_add(1));
        let task = dial_one(Arc::clone(link), state.last_id, permits);
        drop(state);
        link.manager.tasks.spawn("pipe dial", Box::pin(task)).detach();
        None
    }

    /// Returns an outbound connection to the pool after the peer has read all data.
    pub(super) fn put_outbound(&self, connection: BulkTcpConnection, now: Monotonic) {
        if !connection.cipher.is_key_retired() {
            self.state.lock().outbound.push(IdleConnection { connection, since: now });
        }
    }

    /// Acquires the permits for one more inbound connection.
    pub(super) fn acquire_inbound_permits(
        &self,
        node_permit: OwnedSemaphorePermit,
    ) -> Option<ConnectionPermits> {
        let pool_permit = Arc::clone(&self.inbound_permits).try_acquire_owned().ok()?;
        Some(ConnectionPermits { _node_permit: node_permit, _pool_permit: pool_permit })
    }

    /// Sends `proof` and registers an inbound connection. Both happen under the lock, because the
    /// peer may redirect a stream as soon as it reads the proof.
    pub(super) fn admit(
        &self,
        connection: BulkTcpConnection,
        proof: &[u8],
        now: Monotonic,
    ) -> io::Result<()> {
        let mut state = self.state.lock();
        if connection.socket.try_write(proof)? < proof.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        state.inbound.insert(connection.id, IdleConnection { connection, since: now });
        Ok(())
    }

    /// Takes the idle inbound connection with the given id.
    pub(super) fn take_inbound(&self, id: TcpConnectionId) -> Option<BulkTcpConnection> {
        self.state.lock().inbound.remove(&id).map(|idle| idle.connection)
    }

    /// Returns an inbound connection to the pool after its stream was read completely.
    pub(super) fn put_inbound(&self, connection: BulkTcpConnection, now: Monotonic) {
        self.state.lock().inbound.insert(connection.id, IdleConnection { connection, since: now });
    }

    /// Closes the connections that have expired or that the peer has closed.
    pub(super) fn sweep(&self, now: Monotonic) {
        let mut state = self.state.lock();
        state.outbound.retain(|idle| idle.is_usable(now, OUTBOUND_IDLE_TIMEOUT));
        state.inbound.retain(|_, idle| idle.is_usable(now, INBOUND_IDLE_TIMEOUT));
    }

    /// Closes all idle outbound connections.
    pub(super) fn close_outbound(&self) {
        self.state.lock().outbound.clear();
    }

    /// Stops using TCP for a peer that no longer acknowledges TCP segments. TCP is used again after
    /// a new dial succeeds.
    pub(super) fn suspend(link: &PeerConnection) {
        metrics::record_tcp_fallback();
        link.tcp_pool.close_outbound();
        if link.manager.fallback_warnings.should_log(link.manager.clock.monotonic()) {
            log::warn!(peer = %link.node(), "peer stopped responding over TCP, and transfers resumed over QUIC; check the \
                 firewall rules for its peer port");
        }
    }

    /// Returns the ids of the idle outbound and inbound connections, in that order.
    #[cfg(test)]
    pub(super) fn idle(&self) -> [Vec<TcpConnectionId>; 2] {
        let state = self.state.lock();
        let outbound = state.outbound.iter().map(|idle| idle.connection.id);
        [outbound.collect(), state.inbound.keys().copied().collect()]
    }

    /// Returns the number of consecutive failed dials, or `None` while a dial is in progress.
    #[cfg(test)]
    pub(super) fn failures(&self) -> Option<u32> {
        let state = self.state.lock();
        (!state.is_dialling).then_some(state.failures)
    }
}

async fn dial_one(link: Arc<PeerConnection>, id: TcpConnectionId, permits: ConnectionPermits) {
    // Also use the RTT of the control connection, because on a busy node every RTT sample of the
    // bulk connection may be inflated.
    let control = link.peer.route(ConnectionClass::Control).live();
    let round_trip = control.map_or(Duration::MAX, |control| control.connection.min_rtt());
    // Skip TCP for far (high-latency) peers. Each TCP connection would have to probe the bandwidth
    // separately, and its window would be too small.
    let dialled = match is_far(round_trip.min(link.connection.min_rtt())) {
        true => None,
        false => Some(dial(&link, id, permits).await),
    };
    let now = link.manager.clock.monotonic();
    let mut state = link.tcp_pool.state.lock();
    state.is_dialling = false;
    match dialled {
        None => state.retry_at = Some(now + BACKOFF.first()),
        Some(Ok(connection)) => {
            metrics::record_tcp_dial("ok");
            state.failures = 0;
            state.outbound.push(IdleConnection { connection, since: now });
        }
        Some(Err(error)) => {
            metrics::record_tcp_dial("failed");
            state.retry_at = Some(now + BACKOFF.delay(state.failures));
            state.failures = state.failures.saturating_add(1);
            if state.failures == WARN_AFTER_FAILURES {
                log::warn!(peer = %link.node(), %error, "failed to open a bulk TCP connection; bulk data to this peer will use QUIC, \
                     which needs more CPU; allow TCP traffic to its peer port, unless it has \
                     peer.tcp = false");
            }
        }
    }
}

/// Registers `link` for inbound TCP connections and expires idle ones until the QUIC connection
/// closes.
pub(in crate::net) async fn maintain_pool(link: Arc<PeerConnection>) {
    let Ok(session_id) = session_id_of(&link.connection) else { return };
    let (clock, links) = (&link.manager.clock, &link.manager.tcp.links);
    links.lock().insert(session_id, Arc::downgrade(&link));
    let sweeping = async {
        loop {
            clock.sleep(SWEEP_INTERVAL).await;
            link.tcp_pool.sweep(clock.monotonic());
        }
    };
    select(std::pin::pin!(link.connection.closed()), std::pin::pin!(sweeping)).await;
    links.lock().remove(&session_id);
    *link.tcp_pool.state.lock() = PoolState::default();
}
