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

use super::greeting::{PipeNumber, name_of};
use super::port::dial;
use super::record::Records;
use crate::env::Monotonic;
use crate::net::endpoint::Class;
use crate::net::figures;
use crate::net::link::Link;
use crate::net::purpose::is_far;

/// Maximum number of outbound TCP connections per QUIC connection. Together they buffer about as
/// much unread data as the QUIC connection can.
const OUTWARD_MAX: usize = 64;
/// Maximum number of inbound TCP connections. It is higher because connections that the dialler has
/// closed may still be read.
const INWARD_MAX: usize = OUTWARD_MAX * 2;
/// Idle time after which the dialler closes a connection.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// Idle time after which the acceptor closes a connection. It is longer because a stream may
/// already be redirected to the connection while its reader is slow.
const INWARD_IDLE_MAX: Duration = Duration::from_secs(90);
/// Interval between checks for expired idle connections.
const SWEEP_EVERY: Duration = Duration::from_secs(5);
/// Initial backoff after a failed dial. It doubles up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Number of consecutive failed dials that triggers a warning. Fewer failures are normal while a
/// node starts or stops.
const FAILURES_TOLD: u32 = 4;

/// One endpoint of a bulk TCP connection.
pub(super) struct Pipe {
    pub(super) socket: TcpStream,
    pub(super) number: PipeNumber,
    pub(super) records: Records,
    _place: Place,
    _counted: figures::Counted,
}

/// Permits that a TCP connection holds against the per-node and per-QUIC-connection limits.
pub(super) struct Place {
    _of_node: OwnedSemaphorePermit,
    _of_connection: OwnedSemaphorePermit,
}

impl Pipe {
    pub(super) fn new(
        socket: TcpStream,
        number: PipeNumber,
        records: Records,
        place: Place,
    ) -> Self {
        Self { socket, number, records, _place: place, _counted: figures::Counted::pipe() }
    }
}

struct Idle {
    pipe: Pipe,
    since: Monotonic,
}

impl Idle {
    /// Returns whether the connection has been idle for less than `idle_max` and the peer has not
    /// closed it.
    fn is_of_use(&self, now: Monotonic, idle_max: Duration) -> bool {
        let ready = self.pipe.socket.ready(Interest::READABLE).now_or_never();
        let is_closed = ready.is_some_and(|ready| ready.map_or(true, Ready::is_read_closed));
        now.since(self.since) < idle_max && !is_closed
    }
}

/// Pool of the TCP connections that belong to one QUIC connection.
pub(in crate::net) struct Pipes {
    outward_room: Arc<Semaphore>,
    inward_room: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Idle outbound connections, used in LIFO order so that surplus connections expire.
    outward: Vec<Idle>,
    inward: BTreeMap<PipeNumber, Idle>,
    last_number: PipeNumber,
    is_dialling: bool,
    failures: u32,
    retry_at: Option<Monotonic>,
}

impl Pipes {
    pub(in crate::net) fn new() -> Self {
        Self {
            outward_room: Arc::new(Semaphore::new(OUTWARD_MAX)),
            inward_room: Arc::new(Semaphore::new(INWARD_MAX)),
            state: Mutex::default(),
        }
    }

    /// Takes an idle connection to the peer of `link`. If there is none, it may start a dial for
    /// later callers.
    pub(super) fn take_outward(link: &Arc<Link>) -> Option<Pipe> {
        let (pipes, now) = (&link.pipes, link.hub.clock.monotonic());
        let mut state = pipes.state.lock();
        while let Some(idle) = state.outward.pop() {
            if idle.is_of_use(now, IDLE_MAX) {
                return Some(idle.pipe);
            }
        }
        if state.is_dialling || state.retry_at.is_some_and(|moment| now < moment) {
            return None;
        }
        let place = Place {
            _of_node: Arc::clone(&link.hub.port.descriptors).try_acquire_owned().ok()?,
            _of_connection: Arc::clone(&pipes.outward_room).try_acquire_owned().ok()?,
        };
        state.is_dialling = true;
        state.last_number = PipeNumber(state.last_number.0.wrapping_add(1));
        let task = dial_one(Arc::clone(link), state.last_number, place);
        drop(state);
        link.hub.tasks.spawn("pipe dial", Box::pin(task)).detach();
        None
    }

    /// Returns an outbound connection to the pool after the peer has read all data.
    pub(super) fn keep_outward(&self, pipe: Pipe, now: Monotonic) {
        if !pipe.records.is_worn() {
            self.state.lock().outward.push(Idle { pipe, since: now });
        }
    }

    /// Acquires the permits for one more inbound connection.
    pub(super) fn place_inward(&self, of_node: OwnedSemaphorePermit) -> Option<Place> {
        let of_connection = Arc::clone(&self.inward_room).try_acquire_owned().ok()?;
        Some(Place { _of_node: of_node, _of_connection: of_connection })
    }

    /// Sends `proof` and registers an inbound connection. Both happen under the lock, because the
    /// peer may redirect a stream as soon as it reads the proof.
    pub(super) fn admit(&self, pipe: Pipe, proof: &[u8], now: Monotonic) -> io::Result<()> {
        let mut state = self.state.lock();
        if pipe.socket.try_write(proof)? < proof.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        state.inward.insert(pipe.number, Idle { pipe, since: now });
        Ok(())
    }

    /// Takes the idle inbound connection with the given id.
    pub(super) fn take_inward(&self, number: PipeNumber) -> Option<Pipe> {
        self.state.lock().inward.remove(&number).map(|idle| idle.pipe)
    }

    /// Returns an inbound connection to the pool after its stream was read completely.
    pub(super) fn keep_inward(&self, pipe: Pipe, now: Monotonic) {
        self.state.lock().inward.insert(pipe.number, Idle { pipe, since: now });
    }

    /// Closes the connections that have expired or that the peer has closed.
    pub(super) fn sweep(&self, now: Monotonic) {
        let mut state = self.state.lock();
        state.outward.retain(|idle| idle.is_of_use(now, IDLE_MAX));
        state.inward.retain(|_, idle| idle.is_of_use(now, INWARD_IDLE_MAX));
    }

    /// Closes all idle outbound connections.
    pub(super) fn close_outward(&self) {
        self.state.lock().outward.clear();
    }

    /// Stops using TCP to a peer that no longer acknowledges it, until a new dial succeeds.
    pub(super) fn suspend(link: &Link) {
        figures::pipe_fell_back();
        link.pipes.close_outward();
        if link.hub.fallback_warnings.due(link.hub.clock.monotonic()) {
            tracing::warn!(peer = %link.node(), "peer stopped responding over TCP, and transfers resumed over QUIC; check the \
                 firewall rules for its peer port");
        }
    }

    /// Returns the ids of the idle outbound and inbound connections, in that order.
    #[cfg(test)]
    pub(super) fn idle(&self) -> [Vec<PipeNumber>; 2] {
        let state = self.state.lock();
        let outward = state.outward.iter().map(|idle| idle.pipe.number);
        [outward.collect(), state.inward.keys().copied().collect()]
    }

    /// Returns the number of consecutive failed dials, or `None` while a dial is in progress.
    #[cfg(test)]
    pub(super) fn failures(&self) -> Option<u32> {
        let state = self.state.lock();
        (!state.is_dialling).then_some(state.failures)
    }
}

async fn dial_one(link: Arc<Link>, number: PipeNumber, place: Place) {
    // Also use the RTT of the control connection, because on a busy node every RTT sample of the
    // bulk connection may be inflated.
    let control = link.peer.route(Class::Control).live();
    let round_trip = control.map_or(Duration::MAX, |control| control.connection.min_rtt());
    // Skip TCP for far peers. Each TCP connection would have to probe the bandwidth separately, and
    // its window would be too small.
    let dialled = match is_far(round_trip.min(link.connection.min_rtt())) {
        true => None,
        false => Some(dial(&link, number, place).await),
    };
    let now = link.hub.clock.monotonic();
    let mut state = link.pipes.state.lock();
    state.is_dialling = false;
    match dialled {
        None => state.retry_at = Some(now + PAUSE_MIN),
        Some(Ok(pipe)) => {
            figures::pipe_dialled("ok");
            state.failures = 0;
            state.outward.push(Idle { pipe, since: now });
        }
        Some(Err(error)) => {
            figures::pipe_dialled("failed");
            let pause = PAUSE_MIN * 2_u32.pow(state.failures.min(10));
            state.retry_at = Some(now + pause.min(PAUSE_MAX));
            state.failures = state.failures.saturating_add(1);
            if state.failures == FAILURES_TOLD {
                tracing::warn!(peer = %link.node(), %error, "failed to open a bulk TCP connection; bulk data to this peer will use QUIC, \
                     which needs more CPU; allow TCP traffic to its peer port, unless it runs an \
                     older release or has peer.tcp = false");
            }
        }
    }
}

/// Registers `link` for inbound TCP connections and expires idle ones until the QUIC connection
/// closes.
pub(in crate::net) async fn tend(link: Arc<Link>) {
    let Ok(name) = name_of(&link.connection) else { return };
    let (clock, links) = (&link.hub.clock, &link.hub.port.links);
    links.lock().insert(name, Arc::downgrade(&link));
    let sweeping = async {
        loop {
            clock.sleep(SWEEP_EVERY).await;
            link.pipes.sweep(clock.monotonic());
        }
    };
    select(std::pin::pin!(link.connection.closed()), std::pin::pin!(sweeping)).await;
    links.lock().remove(&name);
    *link.pipes.state.lock() = State::default();
}
