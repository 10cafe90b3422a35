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

use super::endpoint::{Class, QuicLimits};
use super::hub::Hub;
use super::link::Link;
use super::silence::Silence;
use super::stream::code;
use crate::env::{Monotonic, is_bulk, timeout_at};
use crate::types::NodeId;

/// Initial backoff after a failed dial. It doubles, with jitter, up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Maximum number of superseded connections per peer and class. When two nodes dial each other at
/// the same time, each has one extra connection and retains both.
const OLD_LINKS_MAX: usize = 2;
/// Memory budget for concurrent large requests from one peer, in KiB.
const REQUEST_KIB_MAX: usize = 64 << 10;

/// Budget for this node's medium-sized messages and short transfers on the control connection, in
/// bytes. They consume its flow control windows, so any excess uses the bulk connection.
const MIDDLING_BYTES_MAX: usize = 2 << 20;

/// A dial in progress, shared by all callers that need the connection.
type Dialing = Shared<BoxFuture<'static, Result<Arc<Link>, String>>>;

/// State of one peer.
pub(super) struct Peer {
    pub(super) node: NodeId,
    address: Mutex<Option<SocketAddr>>,
    /// Whether an address was ever registered for the peer. A peer that only dialled in is removed
    /// when it disconnects.
    is_named: AtomicBool,
    routes: [Arc<Route>; 2],
    /// Permits for concurrent requests from this peer.
    pub(super) calls: Arc<Semaphore>,
    /// Permits for concurrent bulk transfers from this peer.
    pub(super) bulk: Arc<Semaphore>,
    /// Memory budget for large requests from this peer, with one permit per KiB.
    pub(super) request_kib: Arc<Semaphore>,
    middling: Arc<Semaphore>,
    /// Detector for an unresponsive peer.
    pub(super) silence: Silence,
    /// Number of times that a bulk TCP connection showed the peer to be alive.
    heard_by_pipes: AtomicU64,
}

impl Peer {
    pub(super) fn new(node: NodeId, limits: &QuicLimits) -> Self {
        Self {
            node,
            address: Mutex::new(None),
            is_named: AtomicBool::new(false),
            routes: Class::ALL.map(|class| Arc::new(Route::new(class))),
            calls: Arc::new(Semaphore::new(limits.calls_per_peer)),
            bulk: Arc::new(Semaphore::new(limits.bulk_per_peer)),
            request_kib: Arc::new(Semaphore::new(REQUEST_KIB_MAX)),
            middling: Arc::new(Semaphore::new(MIDDLING_BYTES_MAX)),
            silence: Silence::default(),
            heard_by_pipes: AtomicU64::new(0),
        }
    }

    pub(super) fn route(&self, class: Class) -> &Arc<Route> {
        &self.routes[class.index()]
    }

    /// Reserves `bytes` on the control connection. Returns `None` if that size counts as bulk or
    /// the budget is exhausted.
    pub(super) fn room_beside_small(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).ok().filter(|it| !is_bulk(Some(u64::from(*it))))?;
        Arc::clone(&self.middling).try_acquire_many_owned(bytes).ok()
    }

    pub(super) fn address(&self) -> Option<SocketAddr> {
        *self.address.lock()
    }

    /// Records that the peer sent data over TCP, or accepted data after the sender had blocked.
    pub(super) fn note_heard(&self) {
        self.heard_by_pipes.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn heard_by_pipes(&self) -> u64 {
        self.heard_by_pipes.load(Ordering::Relaxed)
    }

    /// Returns the number of packets received on open connections, plus the TCP activity count.
    pub(super) fn packets_heard(&self) -> u64 {
        let links = self.routes.iter().filter_map(|route| route.live());
        let packets: u64 = links.map(|link| link.connection.stats().udp_rx.datagrams).sum();
        packets + self.heard_by_pipes()
    }

    /// Marks the peer as registered, so that its entry outlives its connections.
    pub(super) fn name(&self) {
        self.is_named.store(true, Ordering::Relaxed);
    }

    /// Returns whether the entry can be removed: the peer is not registered and has no open
    /// connection.
    pub(super) fn is_stranger(&self) -> bool {
        let is_gone = self.routes.iter().all(|route| route.live().is_none());
        is_gone && !self.is_named.load(Ordering::Relaxed)
    }

    /// Drops all connections.
    pub(super) fn disconnect(&self) {
        self.routes.iter().for_each(|route| route.disconnect());
    }

    /// Records the peer's address. A changed address resets the dial backoff.
    pub(super) fn learn(&self, address: SocketAddr) {
        let before = self.address.lock().replace(address);
        if before != Some(address) {
            self.routes.iter().for_each(|route| route.forget_failures());
        }
    }
}

/// Connections of one class to a peer, or to an address whose node id is unknown.
pub(super) struct Route {
    class: Class,
    state: Mutex<RouteState>,
}

#[derive(Default)]
struct RouteState {
    link: Option<Arc<Link>>,
    /// Superseded connections. Their in-flight requests continue.
    old: VecDeque<Arc<Link>>,
    dialing: Option<Dialing>,
    failures: u32,
    retry_at: Option<Monotonic>,
    reason: String,
}

/// Outcome of a request for a connection.
enum Step {
    Ready(Arc<Link>),
    Wait(Dialing),
    Fail(String),
}

impl Route {
    pub(super) fn new(class: Class) -> Self {
        Self { class, state: Mutex::new(RouteState::default()) }
    }

    /// Returns the newest connection, if it is open.
    pub(super) fn live(&self) -> Option<Arc<Link>> {
        self.state.lock().link.as_ref().filter(|link| link.is_alive()).cloned()
    }

    /// Returns an open connection, dialling `target` if necessary. During the backoff after a
    /// failed dial, it immediately returns the error of that dial.
    pub(super) async fn link(
        self: &Arc<Self>,
        hub: &Arc<Hub>,
        target: Target,
        deadline: Monotonic,
    ) -> Result<Arc<Link>, String> {
        match self.step(hub, target) {
            Step::Ready(link) => Ok(link),
            Step::Fail(reason) => Err(reason),
            Step::Wait(dialing) => timeout_at(&*hub.clock, deadline, dialing)
                .await
                .unwrap_or_else(|| Err("timed out waiting for a connection".to_owned())),
        }
    }

    /// Starts a dial without waiting for it, unless the route is connected, dialling or backing
    /// off.
    pub(super) fn nudge(self: &Arc<Self>, hub: &Arc<Hub>, target: Target) {
        drop(self.step(hub, target));
    }

    /// Makes `link` the connection for new requests.
    pub(super) fn install(&self, link: Arc<Link>) {
        let mut state = self.state.lock();
        state.failures = 0;
        state.retry_at = None;
        let before = state.link.replace(link);
        state.old.extend(before);
        state.old.retain(|old| old.is_alive());
        while state.old.len() > OLD_LINKS_MAX {
            if let Some(oldest) = state.old.pop_front() {
                oldest.connection.close(code::CLOSED, b"newer connections took over");
            }
        }
    }

    /// Drops closed connections.
    pub(super) fn sweep(&self) {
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

    fn forget_failures(&self) {
        let mut state = self.state.lock();
        state.failures = 0;
        state.retry_at = None;
    }

    fn step(self: &Arc<Self>, hub: &Arc<Hub>, target: Target) -> Step {
        let mut state = self.state.lock();
        if let Some(link) = state.link.as_ref().filter(|link| link.is_alive()) {
            return Step::Ready(Arc::clone(link));
        }
        if let Some(dialing) = &state.dialing {
            return Step::Wait(dialing.clone());
        }
        if state.retry_at.is_some_and(|moment| hub.clock.monotonic() < moment) {
            return Step::Fail(state.reason.clone());
        }
        let dialing = self.dial(hub, target);
        state.dialing = Some(dialing.clone());
        Step::Wait(dialing)
    }

    /// Starts the shared dial in a separate task, so that a caller with a short deadline cannot
    /// cancel it for other callers.
    fn dial(self: &Arc<Self>, hub: &Arc<Hub>, target: Target) -> Dialing {
        let (sender, receiver) = oneshot::channel();
        let (route, dialler) = (Arc::clone(self), Arc::clone(hub));
        let task = async move {
            let result = dialler.dial(target, route.class).await;
            route.dialled(&dialler, &result);
            drop(sender.send(result));
        };
        hub.tasks.spawn("peer dial", Box::pin(task)).detach();
        let stopped = || Err("this node is shutting down".to_owned());
        receiver.map(move |result| result.unwrap_or_else(|_| stopped())).boxed().shared()
    }

    fn dialled(&self, hub: &Hub, result: &Result<Arc<Link>, String>) {
        let mut state = self.state.lock();
        state.dialing = None;
        match result {
            Ok(link) => {
                state.failures = 0;
                state.retry_at = None;
                state.link.get_or_insert_with(|| Arc::clone(link));
            }
            Err(reason) => {
                let doubled = PAUSE_MIN * 2u32.pow(state.failures.min(10));
                let pause = doubled.min(PAUSE_MAX);
                let jitter = hub.entropy.below(50);
                state.failures = state.failures.saturating_add(1);
                state.retry_at =
                    Some(hub.clock.monotonic() + pause.mul_f64(0.5 + jitter as f64 / 100.0));
                state.reason.clone_from(reason);
            }
        }
    }
}

/// Destination of a dial.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    /// A specific node, whose certificate must contain this id.
    Node(NodeId, SocketAddr),
    /// Any node of the cluster that listens on this address.
    Anyone(SocketAddr),
}

impl Target {
    pub(super) const fn address(self) -> SocketAddr {
        match self {
            Self::Node(_, address) | Self::Anyone(address) => address,
        }
    }
}
