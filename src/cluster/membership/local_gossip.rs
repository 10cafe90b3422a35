//! Gossip between the nodes of one server, which see each other's facts and liveness in memory and
//! at once. Each node merges that view with an inner [`Gossip`] for the other servers.
//!
//! # Failure handling
//! - *A sibling stops.* It is down with its last facts, and is forgotten as late as a remote node.
//! - *A sibling restarts.* The new start begins without facts, and the old one no longer changes it.
//! - *A disk moves to another server.* Once its node is up there, it is no longer a sibling.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, pending, select};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use quorate_base::env::{Clock, Monotonic, TaskHandle, Tasks};
use quorate_base::types::NodeId;
use quorate_network::net::LocalNetwork;

use super::chitchat_gossip::GossipConfig;
use super::facts::VALUE_BYTES_MAX;
use super::gossip::{Gossip, Liveness, PeerState};

struct Entry {
    state: PeerState,
    /// The signal of the attached node that a sibling has detached. It also identifies the start of
    /// the node, and is `None` once that start has detached itself.
    attachment: Option<Arc<Notify>>,
}

#[derive(Default)]
struct State {
    nodes: BTreeMap<NodeId, Entry>,
    /// One channel for each watcher, because Tokio wakes the receivers of one channel in random
    /// order, which the simulation cannot repeat.
    watchers: Vec<(NodeId, watch::Sender<u64>)>,
}

impl State {
    fn notify(&mut self, is_affected: impl Fn(NodeId) -> bool) {
        self.watchers.retain(|(_, watcher)| !watcher.is_closed());
        for (_, watcher) in self.watchers.iter().filter(|(node, _)| is_affected(*node)) {
            watcher.send_modify(|count| *count += 1);
        }
    }

    /// Removes a node, unless it is attached or has started again since `boot`.
    fn forget(&mut self, node: NodeId, boot: u32) {
        if self.nodes.get(&node).is_some_and(|it| it.attachment.is_none() && it.state.boot <= boot)
        {
            self.nodes.remove(&node);
            self.notify(|_| true);
        }
    }
}

/// The shared gossip state of one server. Clones refer to the same state.
#[derive(Clone, Default)]
pub struct GossipHub {
    network: LocalNetwork,
    state: Arc<Mutex<State>>,
    has_other_servers: watch::Sender<bool>,
}

impl GossipHub {
    /// Returns the network that connects the same nodes.
    #[must_use]
    pub const fn network(&self) -> &LocalNetwork {
        &self.network
    }

    /// Replaces the host in the addresses of all nodes.
    pub fn move_to(&self, host: IpAddr) {
        self.network.move_to(host);
        let mut state = self.state.lock();
        for Entry { state, .. } in state.nodes.values_mut() {
            state.peer_address = SocketAddr::new(host, state.peer_address.port());
        }
        state.notify(|_| true);
    }

    /// Records that another server exists, so that this server gossips over the network from now on.
    pub fn note_other_server(&self) {
        self.has_other_servers.send_replace(true);
    }

    /// Returns whether any node has known of another server.
    #[must_use]
    pub fn has_other_servers(&self) -> bool {
        *self.has_other_servers.borrow()
    }

    pub(super) async fn await_other_server(&self) {
        // The wait cannot fail, because this value holds the sender.
        drop(self.has_other_servers.subscribe().wait_for(|exists| *exists).await);
    }

    /// Returns the current address of each node, by its ID and boot counter.
    pub(super) fn addresses(&self) -> BTreeMap<(NodeId, u32), SocketAddr> {
        let state = self.state.lock();
        let nodes = state.nodes.values().map(|entry| &entry.state);
        nodes.map(|it| ((it.node, it.boot), it.peer_address)).collect()
    }

    /// Forgets the absent siblings that `remote` shows to be running on another server.
    fn release_moved_nodes(&self, remote: &dyn Gossip) {
        let absent = self.network.absent_nodes();
        if absent.is_empty() {
            return;
        }
        for peer in remote.peers() {
            let mut state = self.state.lock();
            let has_moved = absent.contains(&peer.node)
                && peer.liveness == Liveness::Up
                && !self.network.has_address(peer.peer_address)
                && state.nodes.get(&peer.node).is_none_or(|known| known.state.boot < peer.boot);
            if has_moved {
                self.network.forget(peer.node);
                state.forget(peer.node, peer.boot);
            }
        }
    }

    /// Forgets the siblings that detached long ago, and returns the time of the next expiry.
    /// `expiries` has the time for each detached node and boot, on the clock of `now`.
    fn expire(
        &self,
        expiries: &mut BTreeMap<(NodeId, u32), Monotonic>,
        now: Monotonic,
    ) -> Option<Monotonic> {
        let mut state = self.state.lock();
        for Entry { state, .. } in state.nodes.values().filter(|it| it.attachment.is_none()) {
            expiries.entry((state.node, state.boot)).or_insert(now + GossipConfig::FORGOTTEN_AFTER);
        }
        for ((node, boot), _) in expiries.extract_if(.., |_, expiry| *expiry <= now) {
            state.forget(node, boot);
        }
        expiries.values().min().copied()
    }
}

/// The gossip of a node that shares its process with other nodes.
pub struct LocalGossip {
    hub: GossipHub,
    node: NodeId,
    attachment: Arc<Notify>,
    remote: Arc<dyn Gossip>,
    task: Mutex<Option<TaskHandle>>,
}

impl LocalGossip {
    /// Shows a node to its siblings as up, in place of any earlier start.
    #[must_use]
    pub fn attach(
        hub: &GossipHub,
        (node, boot, peer_address): (NodeId, u32, SocketAddr),
        remote: Arc<dyn Gossip>,
        clock: Arc<dyn Clock>,
        tasks: &dyn Tasks,
    ) -> Arc<Self> {
        let attachment = Arc::new(Notify::new());
        let own =
            PeerState { node, boot, peer_address, liveness: Liveness::Up, facts: <_>::default() };
        let mut state = hub.state.lock();
        state.nodes.insert(node, Entry { state: own, attachment: Some(Arc::clone(&attachment)) });
        state.notify(|_| true);
        drop(state);
        let sources = (Arc::clone(&remote), Arc::clone(&attachment));
        let task = tasks.spawn("local gossip", Box::pin(follow(hub.clone(), node, sources, clock)));
        Arc::new(Self { hub: hub.clone(), node, attachment, remote, task: Mutex::new(Some(task)) })
    }

    /// Withdraws the node permanently, and ends its task.
    pub fn detach(&self) {
        self.withdraw();
        self.change_own(|entry| entry.attachment.take().is_some());
        let state = self.hub.state.lock();
        state.nodes.values().flat_map(|it| &it.attachment).for_each(|it| it.notify_one());
        drop(state);
        let task = self.task.lock().take();
        drop(task);
    }

    /// Applies `change`, which returns whether it had an effect, while this start is attached.
    fn change_own(&self, change: impl FnOnce(&mut Entry) -> bool) {
        let mut state = self.hub.state.lock();
        let is_own = |it: &Arc<Notify>| Arc::ptr_eq(it, &self.attachment);
        let entry = state.nodes.get_mut(&self.node);
        if entry.filter(|it| it.attachment.as_ref().is_some_and(is_own)).is_some_and(change) {
            state.notify(|_| true);
        }
    }
}

impl Gossip for LocalGossip {
    fn publish(&self, fact: &str, value: String) {
        self.change_own(|Entry { state, .. }| {
            let is_new = value.len() <= VALUE_BYTES_MAX && state.facts.get(fact) != Some(&value);
            if is_new {
                state.facts.insert(fact.to_owned(), value.clone());
            }
            is_new
        });
        self.remote.publish(fact, value);
    }

    fn peers(&self) -> Vec<PeerState> {
        let mut peers: BTreeMap<_, _> =
            self.remote.peers().into_iter().map(|peer| (peer.node, peer)).collect();
        let state = self.hub.state.lock();
        peers.extend(state.nodes.iter().map(|(node, entry)| (*node, entry.state.clone())));
        drop(state);
        // A node that has withdrawn still coordinates its last requests.
        peers.entry(self.node).and_modify(|own| own.liveness = Liveness::Up);
        peers.into_values().collect()
    }

    fn duplicate(&self) -> Option<SocketAddr> {
        self.remote.duplicate()
    }

    fn round_interval(&self) -> Duration {
        self.remote.round_interval()
    }

    fn withdraw(&self) {
        self.change_own(|Entry { state, .. }| {
            std::mem::replace(&mut state.liveness, Liveness::Down) == Liveness::Up
        });
        self.remote.withdraw();
    }

    fn changes(&self) -> watch::Receiver<u64> {
        let (watcher, changes) = watch::channel(0);
        let mut state = self.hub.state.lock();
        state.watchers.retain(|(_, watcher)| !watcher.is_closed());
        state.watchers.push((self.node, watcher));
        changes
    }
}

/// Passes the changes of `remote` on to the watchers of `node`, and forgets former siblings.
async fn follow(
    hub: GossipHub,
    node: NodeId,
    (remote, detached): (Arc<dyn Gossip>, Arc<Notify>),
    clock: Arc<dyn Clock>,
) {
    let (mut changes, mut expiries) = (remote.changes(), BTreeMap::new());
    loop {
        hub.release_moved_nodes(&*remote);
        hub.state.lock().notify(|watcher| watcher == node);
        let expiry = match hub.expire(&mut expiries, clock.monotonic()) {
            Some(time) => clock.sleep_until(time),
            None => Box::pin(pending()),
        };
        let (changed, detached) = (pin!(changes.changed()), pin!(detached.notified()));
        if let Either::Left((Err(_), _)) = select(changed, select(detached, expiry)).await {
            return;
        }
    }
}
