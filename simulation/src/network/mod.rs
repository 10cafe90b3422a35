//! Simulated network: connections between nodes, with injected faults.
//!
//! The model covers only what an application can observe over QUIC: latency, packet loss,
//! partitions and resets. Packet loss appears as latency. A partition appears as silence, followed
//! by a lost connection. The model never duplicates or corrupts data, and never reorders data
//! within a stream.
//!
//! # Invariants
//! 1. A request that arrives was sent once and is handled at most once.
//! 2. `Unreachable` is returned only if nothing was written to a connection.
//! 3. Each random choice depends only on the seed, the two nodes, and the number of earlier choices
//!    on that link. Removing one fault therefore does not shift the timing of the others.
//! 4. Data that a crashed node had not yet sent never reaches a peer. Data that was already in
//!    flight does.

mod bulk;
mod connection;
mod host;
mod link;
mod transport;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::env::Tasks;
use quorate_base::types::NodeId;
use quorate_cluster::tables::REPLICA_SERVICE;
use quorate_network::net::ServiceId;

use crate::clock::{SimClock, WorldTime};
use crate::entropy::{Seed, fnv1a};
use crate::tasks::SimTasks;
use crate::trace::Trace;

use connection::Connection;
use host::Host;
use link::Link;

pub use link::LinkQuality;
pub use transport::SimTransport;

/// The configuration of the simulated network.
#[derive(Clone, Copy, Debug)]
pub struct NetworkOptions {
    /// The initial quality of every link.
    pub quality: LinkQuality,
    /// The time without traffic after which a connection is lost.
    pub idle_timeout: Duration,
    /// The time without a handshake response after which a peer is unreachable.
    pub dial_timeout: Duration,
    /// The interval between keep-alives on an idle connection. A restarted peer resets the
    /// connection within this time.
    pub keep_alive: Duration,
    /// The delay before the first retransmission. It doubles for each later retransmission, up to
    /// one second.
    pub retransmit: Duration,
}

impl Default for NetworkOptions {
    /// Returns the default limits of the production transport.
    fn default() -> Self {
        Self {
            quality: LinkQuality::default(),
            idle_timeout: Duration::from_secs(5),
            dial_timeout: Duration::from_millis(1_500),
            keep_alive: Duration::from_secs(1),
            retransmit: Duration::from_millis(50),
        }
    }
}

#[derive(Default)]
struct State {
    hosts: BTreeMap<NodeId, Host>,
    addresses: BTreeMap<SocketAddr, NodeId>,
    links: BTreeMap<(NodeId, NodeId), Link>,
    /// Connections by (dialer, listener). Each dialing direction has its own connection.
    connections: BTreeMap<(NodeId, NodeId), Arc<Connection>>,
    /// The number of replica requests per 1,000 that are dropped, by destination node.
    drop_permille: BTreeMap<NodeId, u16>,
    /// The service whose requests are all dropped.
    blocked_service: Option<ServiceId>,
}

/// The network of one simulated world.
pub struct SimNetwork {
    time: WorldTime,
    seed: Seed,
    options: NetworkOptions,
    trace: Arc<Trace>,
    /// The tasks that deliver in-flight messages. They belong to no node.
    delivery_tasks: SimTasks,
    state: Mutex<State>,
}

impl SimNetwork {
    /// Creates a network without nodes.
    #[must_use]
    pub fn new(
        time: WorldTime,
        seed: Seed,
        options: NetworkOptions,
        trace: Arc<Trace>,
    ) -> Arc<Self> {
        let delivery_tasks = SimTasks::new(seed.of("couriers"), Duration::ZERO);
        Arc::new(Self { time, seed, options, trace, delivery_tasks, state: Mutex::default() })
    }

    /// Assigns an address to a machine. The machine is off until [`SimNetwork::boot`].
    pub fn place(&self, node: NodeId, address: SocketAddr) {
        let mut state = self.state.lock();
        state.addresses.insert(address, node);
        state.hosts.insert(node, Host::new(address));
    }

    /// Returns the address of every machine, in node order.
    #[must_use]
    pub fn addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        let state = self.state.lock();
        state.hosts.iter().map(|(node, host)| (*node, host.address)).collect()
    }

    /// Boots a node and returns its transport. A running node is crashed first.
    pub fn boot(
        self: &Arc<Self>,
        node: NodeId,
        clock: &SimClock,
        tasks: &SimTasks,
    ) -> Arc<SimTransport> {
        self.crash(node);
        self.reset_stale_connections(node);
        let boot = {
            let mut state = self.state.lock();
            state.hosts.get_mut(&node).map(|host| host.boot(clock.clone(), tasks.clone()))
        };
        Arc::new(SimTransport::new(Arc::clone(self), node, boot.unwrap_or_default(), clock.clone()))
    }

    /// Resets the connections to earlier boots of `node` when its peers send their next keep-alive.
    fn reset_stale_connections(self: &Arc<Self>, node: NodeId) {
        let stale = self.connections_of(node);
        let network = Arc::clone(self);
        let keep_alive = async move {
            network.time.sleep(network.options.keep_alive).await;
            for connection in stale {
                let (one, other) = (connection.dialer.node, connection.listener.node);
                if !network.is_cut(one, other) && !network.is_cut(other, one) {
                    connection.close("the peer was restarted");
                }
            }
        };
        self.delivery_tasks.spawn("keep alive", Box::pin(keep_alive)).detach();
    }

    /// Crashes a node without notifying its peers. Its tasks stop, and peers lose their connections
    /// after the idle timeout.
    pub fn crash(self: &Arc<Self>, node: NodeId) {
        if self.take_down(node) {
            let connections = self.connections_of(node);
            let network = Arc::clone(self);
            let wait = async move {
                network.time.sleep(network.options.idle_timeout).await;
                for connection in connections {
                    connection.close("the peer fell silent");
                }
            };
            self.delivery_tasks.spawn("idle timeout", Box::pin(wait)).detach();
        }
    }

    /// Stops a node gracefully, so that its peers immediately see its connections close.
    pub fn stop(&self, node: NodeId) {
        if self.take_down(node) {
            for connection in self.connections_of(node) {
                connection.close("the peer closed the connection");
            }
        }
    }

    fn take_down(&self, node: NodeId) -> bool {
        let running = self.state.lock().hosts.get_mut(&node).and_then(|host| host.running.take());
        // The node is dropped outside the lock, because destructors of the handler's state may
        // access the network.
        if let Some(running) = &running {
            running.tasks.stop_all();
        }
        running.is_some()
    }

    fn connections_of(&self, node: NodeId) -> Vec<Arc<Connection>> {
        // The connections stay registered. A peer that has not noticed the crash keeps using its
        // connection until the connection closes. Those requests have unknown outcomes.
        let state = self.state.lock();
        let mut connections: Vec<_> = state.connections.values().map(Arc::clone).collect();
        connections.retain(|each| each.dialer.node == node || each.listener.node == node);
        connections
    }

    /// Returns whether a message from `one` currently reaches `other` and the response can return.
    fn is_reachable(&self, one: NodeId, other: NodeId) -> bool {
        self.boot_of(other).is_some() && !self.is_cut(one, other) && !self.is_cut(other, one)
    }

    /// Drops all traffic from `from` to `to` until the link is healed. If the partition outlasts
    /// the idle timeout, the connections between the two nodes are lost.
    pub fn cut(self: &Arc<Self>, from: NodeId, to: NodeId) {
        let cuts = self.with_link(from, to, |link| {
            link.cut = true;
            link.cuts += 1;
            link.cuts
        });
        let network = Arc::clone(self);
        let watch = async move {
            network.time.sleep(network.options.idle_timeout).await;
            let same = network.with_link(from, to, |link| link.cut && link.cuts == cuts);
            if same {
                network.close_between(from, to, "nothing passed within the idle timeout");
            }
        };
        self.delivery_tasks.spawn("idle timeout", Box::pin(watch)).detach();
    }

    /// Restores traffic from `from` to `to`.
    pub fn heal(&self, from: NodeId, to: NodeId) {
        self.with_link(from, to, |link| link.cut = false);
    }

    /// Sets the latency, loss and throughput of the link from `from` to `to`.
    pub fn set_quality(&self, from: NodeId, to: NodeId, quality: LinkQuality) {
        self.with_link(from, to, |link| link.quality = quality);
    }

    /// Returns the initial link quality.
    #[must_use]
    pub fn usual_quality(&self) -> LinkQuality {
        self.options.quality
    }

    /// Drops `permille` in 1,000 of the replica requests sent to `node`.
    pub fn set_deaf(&self, node: NodeId, permille: u16) {
        self.state.lock().drop_permille.insert(node, permille);
    }

    /// Drops all requests to `service`, and no longer those to the previously blocked service.
    pub fn block_service(&self, service: Option<ServiceId>) {
        self.state.lock().blocked_service = service;
    }

    /// Returns whether a request is dropped.
    fn should_drop(&self, node: NodeId, service: ServiceId, sample: u64) -> bool {
        let state = self.state.lock();
        let permille = state.drop_permille.get(&node).copied().unwrap_or_default();
        state.blocked_service == Some(service)
            || service == REPLICA_SERVICE && self.seed.of("deaf").with(sample).happens(permille)
    }

    /// Resets the connections between two nodes immediately. Both nodes see them as lost.
    pub fn reset(&self, one: NodeId, other: NodeId) {
        self.close_between(one, other, "the connection was reset");
    }

    fn close_between(&self, one: NodeId, other: NodeId, reason: &'static str) {
        let closed = {
            let mut state = self.state.lock();
            let out = state.connections.remove(&(one, other));
            let back = state.connections.remove(&(other, one));
            [out, back]
        };
        for connection in closed.into_iter().flatten() {
            connection.close(reason);
        }
    }

    /// Samples the delay and loss for a message of `bytes` bytes from `from` to `to`.
    fn sample(&self, from: NodeId, to: NodeId, bytes: usize) -> link::Transmission {
        let now = self.time.elapsed();
        self.with_link(from, to, |link| link.sample(now, bytes))
    }

    fn with_link<T>(&self, from: NodeId, to: NodeId, change: impl FnOnce(&mut Link) -> T) -> T {
        let mut state = self.state.lock();
        let link = state.links.entry((from, to)).or_insert_with(|| {
            let seed = self.seed.with(fnv1a(from.as_bytes())).with(fnv1a(to.as_bytes()));
            Link::new(seed, self.options.quality)
        });
        change(link)
    }

    /// Sends one connectionless datagram and returns whether it arrived.
    pub(crate) async fn datagram(&self, from: NodeId, to: NodeId, bytes: usize) -> bool {
        let transmission = self.sample(from, to, bytes);
        self.time.sleep(transmission.delay).await;
        !transmission.lost && !self.is_cut(from, to) && self.boot_of(to).is_some()
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.with_link(from, to, |link| link.cut)
    }

    /// Returns the boot number of `node`, or `None` if it is not running.
    fn boot_of(&self, node: NodeId) -> Option<u64> {
        let state = self.state.lock();
        let host = state.hosts.get(&node)?;
        host.running.as_ref().map(|running| running.boot)
    }

    /// Returns the scheduler for message delivery tasks.
    pub(crate) fn delivery_tasks(&self) -> &SimTasks {
        &self.delivery_tasks
    }

    /// Returns the shared simulated time.
    pub(crate) fn time(&self) -> WorldTime {
        self.time
    }

    /// Returns the trace in which the network records events.
    #[must_use]
    pub fn trace(&self) -> &Arc<Trace> {
        &self.trace
    }
}
