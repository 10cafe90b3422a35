//! Per-peer state: the address, the connections and the dial backoff.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::call_group::RecentGroups;
use super::connection::PeerConnection;
use super::connection_manager::ConnectionManager;
use super::endpoint::{ConnectionClass, Owner, QuicLimits};
use super::silence::SilenceDetector;
use super::stream::code;
use super::transport::LinkStats;
use quorate_base::env::{Monotonic, is_bulk, timeout_at};
use quorate_base::types::{ExponentialBackoff, NodeId};

/// Delays after consecutive failed dials, before jitter is applied.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Maximum number of superseded connections per peer and class. When two nodes dial each other at
/// the same time, each has one extra connection and retains both.
const OLD_CONNECTIONS_MAX: usize = 2;
/// Memory budget for concurrent large requests from one peer, in KiB.
const REQUEST_KIB_MAX: usize = 64 << 10;

/// Budget for this node's medium-sized messages and short transfers on the control connection, in
/// bytes. These messages and transfers consume that connection's flow control windows, so traffic
/// beyond the budget uses the bulk connection.
const CONTROL_BUDGET_BYTES: usize = 2 << 20;

/// A dial in progress, shared by all callers that need the connection.
type SharedDial = Shared<BoxFuture<'static, Result<Arc<PeerConnection>, String>>>;

/// State of one peer.
pub(super) struct Peer {
    pub(super) node: NodeId,
    address: Mutex<Option<SocketAddr>>,
    /// Whether an address was ever registered for the peer. A peer that is known only from its
    /// incoming connections is removed when it disconnects.
    is_registered: AtomicBool,
    routes: [Arc<Route>; 2],
    /// Permits for concurrent requests from this peer.
    pub(super) calls: Arc<Semaphore>,
    /// Permits for concurrent bulk transfers from this peer.
    pub(super) bulk: Arc<Semaphore>,
    /// Memory budget for large requests from this peer, with one permit per KiB.
    pub(super) request_kib: Arc<Semaphore>,
    control_budget: Arc<Semaphore>,
    /// Whether the peer may be sent repeats (`shared_attachment.rs`).
    pub(super) accepts_repeats: AtomicBool,
    pub(super) groups: RecentGroups,
    /// Detector for an unresponsive peer.
    pub(super) silence: SilenceDetector,
    /// Number of times that a bulk TCP connection showed the peer to be alive.
    tcp_activity: AtomicU64,
    /// Number of connection attempts from the peer's address.
    inbound_attempts: AtomicU64,
    /// The time of the last probe of a server's TCP port, and whether the port was blocked.
    pub(super) tcp_probe: tokio::sync::Mutex<Option<(Monotonic, bool)>>,
}

impl Peer {
    pub(super) fn new(node: NodeId, limits: &QuicLimits, owner: Owner) -> Self {
        let nodes = owner.nodes() as usize;
        Self {
            node,
            address: Mutex::new(None),
            is_registered: AtomicBool::new(false),
            routes: ConnectionClass::ALL.map(|class| Arc::new(Route::new(class))),
            calls: Arc::new(Semaphore::new(limits.calls_per_peer)),
            bulk: Arc::new(Semaphore::new(limits.bulk_per_peer)),
            // Each node of a server admits twice the budget of a peer.
            request_kib: Arc::new(Semaphore::new(REQUEST_KIB_MAX * (2 * nodes - 1))),
            control_budget: Arc::new(Semaphore::new(CONTROL_BUDGET_BYTES * nodes)),
            accepts_repeats: AtomicBool::new(false),
            groups: RecentGroups::default(),
            silence: SilenceDetector::default(),
            tcp_activity: AtomicU64::new(0),
            inbound_attempts: AtomicU64::new(0),
            tcp_probe: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn route(&self, class: ConnectionClass) -> &Arc<Route> {
        &self.routes[class.index()]
    }

    /// Reserves `bytes` on the control connection. Returns `None` if the size is large enough to
    /// count as bulk traffic, or if the budget is exhausted.
    pub(super) fn reserve_control_budget(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).ok().filter(|it| !is_bulk(Some(u64::from(*it))))?;
        Arc::clone(&self.control_budget).try_acquire_many_owned(bytes).ok()
    }

    pub(super) fn accepts_repeats(&self) -> bool {
        self.accepts_repeats.load(Ordering::Relaxed)
    }

    pub(super) fn address(&self) -> Option<SocketAddr> {
        *self.address.lock()
    }

    /// Records that the peer sent data over TCP, or accepted more data after this node's write had
    /// blocked.
    pub(super) fn record_tcp_activity(&self) {
        self.tcp_activity.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn tcp_activity(&self) -> u64 {
        self.tcp_activity.load(Ordering::Relaxed)
    }

    /// Returns the number of packets received on open connections, plus the TCP activity count.
    pub(super) fn packets_received(&self) -> u64 {
        let links = self.routes.iter().filter_map(|route| route.live());
        let packets: u64 = links.map(|link| link.connection.stats().udp_rx.datagrams).sum();
        packets + self.tcp_activity()
    }

    pub(super) fn record_inbound_attempt(&self) {
        self.inbound_attempts.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the counters of the control connection. Bulk transfers cause losses even on a healthy
    /// link, because congestion control raises their rate until packets are dropped.
    pub(super) fn link_stats(&self) -> LinkStats {
        let link = self.route(ConnectionClass::Control).live();
        let path = link.map(|link| link.connection.stats().path).unwrap_or_default();
        LinkStats {
            round_trip: path.rtt,
            packets_sent: path.sent_packets,
            packets_lost: path.lost_packets,
            inbound_attempts: self.inbound_attempts.load(Ordering::Relaxed),
        }
    }

    /// Marks the peer as registered, so that its entry outlives its connections.
    pub(super) fn mark_registered(&self) {
        self.is_registered.store(true, Ordering::Relaxed);
    }

    /// Returns whether the entry can be removed: the peer is not registered and has no open
    /// connection.
    pub(super) fn is_removable(&self) -> bool {
        let is_gone = self.routes.iter().all(|route| route.live().is_none());
        is_gone && !self.is_registered.load(Ordering::Relaxed)
    }

    /// Returns the connections of all classes, including the superseded ones.
    pub(super) fn connections(&self) -> Vec<Arc<PeerConnection>> {
        let of_route = |route: &Arc<Route>| {
            let state = route.state.lock();
            state.link.iter().chain(&state.old).cloned().collect::<Vec<_>>()
        };
        self.routes.iter().flat_map(of_route).collect()
    }

    /// Drops all connections.
    pub(super) fn disconnect(&self) {
        self.routes.iter().for_each(|route| route.disconnect());
    }

    /// Records the peer's address. A changed address resets the dial backoff.
    pub(super) fn set_address(&self, address: SocketAddr) {
        let before = self.address.lock().replace(address);
        if before != Some(address) {
            self.routes.iter().for_each(|route| route.reset_backoff());
        }
    }
}

/// Connections of one class to a peer, or to an address whose node id is unknown.
pub(super) struct Route {
    class: ConnectionClass,
    state: Mutex<RouteState>,
}

#[derive(Default)]
struct RouteState {
    link: Option<Arc<PeerConnection>>,
    /// Superseded connections. Their in-flight requests continue.
    old: VecDeque<Arc<PeerConnection>>,
    dialing: Option<SharedDial>,
    failures: u32,
    retry_at: Option<Monotonic>,
    reason: String,
}

/// Outcome of a request for a connection.
enum ConnectStep {
    Ready(Arc<PeerConnection>),
    Wait(SharedDial),
    Fail(String),
}

impl Route {
    pub(super) fn new(class: ConnectionClass) -> Self {
        Self { class, state: Mutex::new(RouteState::default()) }
    }

    /// Returns the newest connection, if it is open.
    pub(super) fn live(&self) -> Option<Arc<PeerConnection>> {
        self.newest().filter(|link| link.is_alive())
    }

    /// Returns the newest connection, unless it is known to be closed.
    pub(super) fn newest(&self) -> Option<Arc<PeerConnection>> {
        self.state.lock().link.as_ref().filter(|link| !link.is_seen_closed()).cloned()
    }

    /// Returns an open connection, dialling `target` if necessary. During the backoff after a
    /// failed dial, it immediately returns the error of that dial.
    pub(super) async fn link(
        self: &Arc<Self>,
        manager: &Arc<ConnectionManager>,
        target: DialTarget,
        deadline: Monotonic,
    ) -> Result<Arc<PeerConnection>, String> {
        match self.step(manager, target) {
            ConnectStep::Ready(link) => Ok(link),
            ConnectStep::Fail(reason) => Err(reason),
            ConnectStep::Wait(dialing) => timeout_at(&*manager.clock, deadline, dialing)
                .await
                .unwrap_or_else(|| Err("timed out waiting for a connection".to_owned())),
        }
    }

    /// Starts a dial without waiting for it, unless the route is connected, dialling or backing
    /// off.
    pub(super) fn start_dial(
        self: &Arc<Self>,
        manager: &Arc<ConnectionManager>,
        target: DialTarget,
    ) {
        drop(self.step(manager, target));
    }

    /// Makes `link` the connection for new requests.
    pub(super) fn install(&self, link: Arc<PeerConnection>) {
        let mut state = self.state.lock();
        state.failures = 0;
        state.retry_at = None;
        let before = state.link.replace(link);
        state.old.extend(before);
        state.old.retain(|old| old.is_alive());
        while state.old.len() > OLD_CONNECTIONS_MAX {
            if let Some(oldest) = state.old.pop_front() {
                oldest.connection.close(code::CLOSED, b"newer connections took over");
            }
        }
    }

    /// Drops closed connections.
    pub(super) fn remove_closed(&self) {
        let mut state = self.state.lock();
        state.link.take_if(|link| !link.is_alive());
        state.old.retain(|old| old.is_alive());
    }

    /// Drops all connections.
    pub(super) fn disconnect(&self) {
        let state = std::mem::take(&mut *self.state.lock());
        // Drop the state after releasing the lock, because dropping the last reference to a
        // connection can drop its route.
        drop(state);
    }

    fn reset_backoff(&self) {
        let mut state = self.state.lock();
        state.failures = 0;
        state.retry_at = None;
    }

    fn step(self: &Arc<Self>, manager: &Arc<ConnectionManager>, target: DialTarget) -> ConnectStep {
        let mut state = self.state.lock();
        if let Some(link) = state.link.as_ref().filter(|link| link.is_alive()) {
            return ConnectStep::Ready(Arc::clone(link));
        }
        if let Some(dialing) = &state.dialing {
            return ConnectStep::Wait(dialing.clone());
        }
        if state.retry_at.is_some_and(|retry_at| manager.clock.monotonic() < retry_at) {
            return ConnectStep::Fail(state.reason.clone());
        }
        let dialing = self.dial(manager, target);
        state.dialing = Some(dialing.clone());
        ConnectStep::Wait(dialing)
    }

    /// Starts the shared dial in a separate task, so that a caller with a short deadline cannot
    /// cancel it for other callers.
    fn dial(self: &Arc<Self>, manager: &Arc<ConnectionManager>, target: DialTarget) -> SharedDial {
        let (sender, receiver) = oneshot::channel();
        let (route, dialler) = (Arc::clone(self), Arc::clone(manager));
        let task = async move {
            let result = dialler.dial(target, route.class).await;
            route.record_dial_result(&dialler, &result);
            drop(sender.send(result));
        };
        manager.tasks.spawn("peer dial", Box::pin(task)).detach();
        let stopped = || Err("this node is shutting down".to_owned());
        receiver.map(move |result| result.unwrap_or_else(|_| stopped())).boxed().shared()
    }

    fn record_dial_result(
        &self,
        manager: &ConnectionManager,
        result: &Result<Arc<PeerConnection>, String>,
    ) {
        let mut state = self.state.lock();
        state.dialing = None;
        match result {
            Ok(link) => {
                state.failures = 0;
                state.retry_at = None;
                state.link.get_or_insert_with(|| Arc::clone(link));
            }
            Err(reason) => {
                let backoff = BACKOFF.delay(state.failures);
                let jitter = manager.entropy.below(50);
                state.failures = state.failures.saturating_add(1);
                state.retry_at =
                    Some(manager.clock.monotonic() + backoff.mul_f64(0.5 + jitter as f64 / 100.0));
                state.reason.clone_from(reason);
            }
        }
    }
}

/// Destination of a dial.
#[derive(Clone, Copy, Debug)]
pub(super) enum DialTarget {
    /// A specific node, whose certificate must contain this id.
    Node(NodeId, SocketAddr),
    /// Any node of the cluster that listens on this address.
    AnyNode(SocketAddr),
}

impl DialTarget {
    pub(super) const fn address(self) -> SocketAddr {
        match self {
            Self::Node(_, address) | Self::AnyNode(address) => address,
        }
    }
}
