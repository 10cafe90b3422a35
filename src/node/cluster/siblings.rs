//! The state that the nodes of one server share in order to reach each other, and the rules that
//! tell those siblings from the nodes of other servers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use quorate_base::env::{TaskHandle, deadline_in, log};
use quorate_cluster::membership::{
    Gossip, GossipConfig, GossipHub, HostedGossip, LocalGossip, clone_message,
};
use quorate_macros::boxed;
use quorate_network::net::{
    LocalNode, LocalTransport, QuicConfig, QuicLimits, QuicTransport, Transport,
    TransportEnvironment,
};

use super::addresses::is_local_address;
use super::join::PeerLinks;
use super::peer_ports::{EndpointPlan, PeerPorts};
use crate::config::{Config, HostPort};
use crate::process::secrets::Secrets;
use crate::start::StoredState;

/// The time for which a node that has moved looks for its original at its previous address.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a stopping server waits for its peers to be notified.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// The nodes of one server. Clones refer to the same server.
#[derive(Clone, Default)]
pub struct Siblings {
    hub: GossipHub,
    /// The host of the server, if it has changed since the start.
    host: watch::Sender<Option<IpAddr>>,
    /// The advertised port of each of the server's nodes, by name.
    names: Arc<Mutex<BTreeMap<String, u16>>>,
    peer_ports: Arc<Mutex<PeerPorts>>,
}

/// The seeds of a node that are not its siblings.
pub(super) struct ForeignPeers {
    pub(super) hosts: Vec<HostPort>,
    pub(super) addresses: Vec<SocketAddr>,
}

/// A node's place among its siblings, which it leaves when this value is dropped.
pub(super) struct Attachment {
    pub(super) transport: Arc<LocalTransport>,
    pub(super) gossip: Arc<LocalGossip>,
}

impl Attachment {
    pub(super) fn detach(&self) {
        self.transport.detach();
        self.gossip.detach();
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.detach();
    }
}

impl Siblings {
    /// Sets the name and the advertised peer port of every node of the server, whether it runs or
    /// not. Call this before a node starts.
    pub fn expect_nodes(&self, nodes: Vec<(String, u16)>) {
        *self.names.lock() = nodes.into_iter().collect();
    }

    /// Makes all nodes advertise the IP address `host`, without restarting them.
    pub fn advertise_host(&self, host: String) {
        let Ok(ip) = host.parse() else {
            log::warn!(host, "ignored a new host that is not an IP address");
            return;
        };
        self.host.send_modify(|host| {
            *host = Some(ip);
            self.hub.move_to(ip);
        });
    }

    /// Describes the server's endpoint. Call this before a node with a peer port starts.
    pub fn expect_endpoint(&self, plan: EndpointPlan) {
        self.peer_ports.lock().plan = Some(plan);
    }

    /// Tells the other servers that this one stops.
    #[boxed]
    pub async fn close(&self) {
        let endpoint = self.peer_ports.lock().release();
        if let Some(endpoint) = endpoint {
            endpoint.close(CLOSE_TIMEOUT).await;
        }
    }

    /// Adds a node without a peer port, which reaches other servers through `remote` and `gossip`.
    #[must_use]
    pub fn attach(
        &self,
        stored_state: &StoredState,
        address: SocketAddr,
        remote: Arc<dyn Transport>,
        gossip: Arc<dyn Gossip>,
    ) -> PeerLinks {
        let limits = QuicLimits::default();
        PeerLinks::of_sibling(self.join(stored_state, address, (remote, gossip), limits))
    }

    /// Returns whether `address` is on this machine, and has the port of the server's endpoint.
    pub(super) fn holds(&self, address: SocketAddr) -> bool {
        self.peer_ports.lock().is_first(address.port()) && is_local_address(address.ip())
    }

    /// Opens the own transport of a node that advertises `host`.
    pub(super) fn open_port(
        &self,
        host: IpAddr,
        secrets: &Secrets,
        config: &QuicConfig,
        environment: TransportEnvironment,
    ) -> anyhow::Result<Arc<QuicTransport>> {
        let server = (self.hub.network(), self.names.lock().len());
        self.peer_ports.lock().open(server, host, secrets, config, environment)
    }

    /// Adds a node whose port is open to the gossip with other servers.
    pub(super) fn host_gossip(
        &self,
        config: &GossipConfig,
        transport: &QuicTransport,
    ) -> anyhow::Result<Arc<HostedGossip>> {
        self.peer_ports.lock().host_gossip(&self.hub, config, transport)
    }

    pub(super) fn join(
        &self,
        stored_state: &StoredState,
        address: SocketAddr,
        (transport, gossip): (Arc<dyn Transport>, Arc<dyn Gossip>),
        limits: QuicLimits,
    ) -> Attachment {
        let (environment, identity) = (&stored_state.environment, &stored_state.identity);
        let (clock, tasks) = (Arc::clone(&environment.clock), Arc::clone(&environment.tasks));
        // Only the name identifies a sibling, because the server's address may have changed.
        for known in stored_state.membership.book.all() {
            if self.names.lock().contains_key(&known.name) {
                self.hub.network().expect_node(known.node);
            }
        }
        // The borrow keeps the server from moving until the node has attached.
        let host = self.host.borrow();
        let address = at_host(address, *host);
        let metadata = Arc::clone(&stored_state.context) as _;
        let node =
            LocalNode { id: identity.node, clock: Arc::clone(&clock), tasks, metadata, limits };
        // A node that gossip shows as up must be reachable, so the transport comes first.
        let transport = LocalTransport::attach(self.hub.network(), node, address, transport);
        let member = (identity.node, identity.boot, address);
        let gossip = LocalGossip::attach(&self.hub, member, gossip, clock, &*environment.tasks);
        Attachment { transport, gossip }
    }

    /// Registers the addresses of the siblings, and returns a node's other seeds. `resolved`
    /// has the addresses of `cluster.peers`. A foreign seed or member wakes the server's gossip.
    pub(super) fn foreign_peers(
        &self,
        config: &Config,
        stored_state: &StoredState,
        advertise: SocketAddr,
        resolved: Vec<SocketAddr>,
    ) -> ForeignPeers {
        let (network, nodes) = (self.hub.network(), self.names.lock().clone());
        let ports: BTreeSet<u16> = nodes.values().copied().chain([advertise.port()]).collect();
        let host = self.host.borrow();
        for port in &ports {
            network.expect_address(at_host(SocketAddr::new(advertise.ip(), *port), *host));
        }
        drop(host);
        let own_host = config.peer.advertise.as_ref().map(|own| &own.host);
        let mut hosts = config.cluster.peers.clone();
        hosts.retain(|seed| Some(&seed.host) != own_host || !ports.contains(&seed.port));
        let mut addresses = resolved;
        addresses.retain(|seed| seed.ip() != advertise.ip() || !ports.contains(&seed.port()));
        let mut has_other_servers = !hosts.is_empty();
        let layout = stored_state.holder.current();
        for known in stored_state.membership.book.all() {
            if !nodes.contains_key(&known.name) {
                has_other_servers |=
                    layout.as_ref().is_none_or(|it| it.member(known.node).is_some());
                addresses.push(known.address);
            }
        }
        if has_other_servers {
            self.hub.note_other_server();
        }
        ForeignPeers { hosts, addresses }
    }

    /// Spawns the task that tells other servers each new address of a node. It ends with a reason if
    /// the node still responds at its previous address, because this machine is then a live clone.
    pub(super) fn follow_host(
        &self,
        stored_state: &StoredState,
        mut address: SocketAddr,
        transport: &Arc<QuicTransport>,
        gossip: &Arc<HostedGossip>,
    ) -> (TaskHandle, watch::Receiver<Option<String>>) {
        let (node, clock) =
            (stored_state.identity.node, Arc::clone(&stored_state.environment.clock));
        let (hub, transport, gossip) =
            (self.hub.clone(), Arc::clone(transport), Arc::clone(gossip));
        let (mut hosts, (report, reason)) = (self.host.subscribe(), watch::channel(None));
        if hosts.borrow().is_some() {
            hosts.mark_changed();
        }
        let follow = async move {
            while hosts.changed().await.is_ok() {
                let moved = at_host(address, *hosts.borrow_and_update());
                // Other servers would take a loopback address for their own.
                if moved.ip().is_loopback() {
                    continue;
                }
                let previous = std::mem::replace(&mut address, moved);
                let deadline = deadline_in(&*clock, SEARCH_TIMEOUT);
                if hub.has_other_servers()
                    && !is_local_address(previous.ip())
                    && transport.identify(previous, deadline).await.is_ok_and(|it| it == node)
                {
                    report.send_replace(Some(clone_message(previous)));
                    return;
                }
                gossip.advertise(moved);
            }
        };
        (stored_state.environment.tasks.spawn("server address", Box::pin(follow)), reason)
    }
}

fn at_host(address: SocketAddr, host: Option<IpAddr>) -> SocketAddr {
    host.map_or(address, |host| SocketAddr::new(host, address.port()))
}
