//! A node's links to its peers: the transport and gossip. The nodes of one server use memory among
//! themselves, and share an endpoint and gossip for other servers.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use quorate_base::env::TaskHandle;
use quorate_cluster::membership::{ChitchatGossip, Gossip, GossipConfig, Identity};
use quorate_network::net::{
    QuicConfig, QuicLimits, QuicTransport, Transport, TransportEnvironment, refuse_requests,
};
use quorate_store::{max_peer_connections, raise_descriptor_limit};

use super::addresses::resolve_addresses;
use super::discovery::{Contact, Discovery};
use super::peer_readiness::PeerReadiness;
use super::siblings::{Attachment, Siblings};
use crate::config::{Config, HostPort};
use crate::ports::listeners::http_limits;
use crate::process::secrets::Secrets;
use crate::start::{Node, NodeEnvironment, StoredState};
use crate::startup::directory_check::{previous_address, record_address, reject_clone};

/// The transport and gossip of one node. Dropping this value detaches the node from its server,
/// drops its handler and frees its ports, even if the two public fields are still in use.
pub struct PeerLinks {
    /// The transport to all peers.
    pub transport: Arc<dyn Transport>,
    /// The gossip with all peers.
    pub gossip: Arc<dyn Gossip>,
    attachment: Option<Attachment>,
    /// The peer port, which a simulated node lacks.
    port: Option<PeerPort>,
}

struct PeerPort {
    transport: Arc<QuicTransport>,
    /// The reason why gossip terminated.
    ended: watch::Receiver<Option<String>>,
    contact: Contact,
    /// The entries of `cluster.peers` that may lead to other servers.
    seeds: Vec<HostPort>,
    /// The task that follows the server's address, and the reason why it stopped the node.
    follower: Option<(TaskHandle, watch::Receiver<Option<String>>)>,
}

impl PeerLinks {
    pub(super) fn of_sibling(attachment: Attachment) -> Self {
        Self {
            transport: Arc::clone(&attachment.transport) as Arc<dyn Transport>,
            gossip: Arc::clone(&attachment.gossip) as Arc<dyn Gossip>,
            attachment: Some(attachment),
            port: None,
        }
    }

    /// Binds the peer port and starts gossip. A separate node has no `siblings`.
    pub(crate) async fn open(
        config: &Config,
        secrets: &Secrets,
        stored_state: &StoredState,
        siblings: Option<&Siblings>,
        gossip_interval: Duration,
    ) -> anyhow::Result<Self> {
        let previous = previous_address(&*stored_state.environment.meta);
        let (advertise, resolved) = resolve_addresses(config, previous).await?;
        // The server itself holds the previous address of its first disk.
        let is_held = |it: SocketAddr| it == advertise && siblings.is_some_and(|all| all.holds(it));
        if let Some(previous) = previous.filter(|it| !is_held(*it)) {
            reject_clone(config, secrets, stored_state, previous).await?;
        }
        let Identity { node, boot, .. } = stored_state.identity;
        let (listen, limits) = (config.peer.listen, peer_limits(config));
        let port = QuicConfig { listen, identity: secrets.identity(node)?, limits };
        let (cluster_id, interval) = (secrets.gossip_name(), gossip_interval);
        let mut gossip =
            GossipConfig { cluster_id, node, boot, advertise, seeds: Vec::new(), interval };
        let Some(siblings) = siblings else {
            let (seeds, known) = (config.cluster.peers.clone(), stored_state.membership.book.all());
            let addresses = resolved.into_iter().chain(known.into_iter().map(|it| it.address));
            gossip.seeds = gossip_seeds(&seeds, addresses);
            return Self::open_separate(stored_state, (port, gossip), seeds, previous).await;
        };
        let foreign = siblings.foreign_peers(config, stored_state, advertise, resolved);
        gossip.seeds = gossip_seeds(&foreign.hosts, foreign.addresses.into_iter());
        let transport = siblings.open_port(
            advertise.ip(),
            secrets,
            &port,
            transport_environment(stored_state),
        )?;
        record_address(stored_state, previous, advertise).await;
        let gossip = siblings.host_gossip(&gossip, &transport)?;
        let remote = (Arc::clone(&transport) as _, Arc::clone(&gossip) as _);
        let attachment = siblings.join(stored_state, advertise, remote, limits);
        let follower = Some(siblings.follow_host(stored_state, advertise, &transport, &gossip));
        let (ended, contact) = (gossip.ended(), Arc::new(move |address| gossip.contact(address)));
        let port = Some(PeerPort { transport, ended, contact, seeds: foreign.hosts, follower });
        Ok(Self { port, ..Self::of_sibling(attachment) })
    }

    async fn open_separate(
        stored_state: &StoredState,
        (port, gossip): (QuicConfig, GossipConfig),
        seeds: Vec<HostPort>,
        previous: Option<SocketAddr>,
    ) -> anyhow::Result<Self> {
        let TransportEnvironment { clock, entropy, tasks, metadata } =
            transport_environment(stored_state);
        let transport =
            QuicTransport::bind(port, Arc::clone(&clock), entropy, Arc::clone(&tasks), metadata)?;
        record_address(stored_state, previous, gossip.advertise).await;
        let gossip = ChitchatGossip::start(Arc::clone(&transport), gossip, clock, tasks).await?;
        let (ended, own) = (gossip.ended(), Arc::clone(&gossip));
        let contact = Arc::new(move |address| own.contact(address));
        Ok(Self {
            transport: Arc::clone(&transport) as Arc<dyn Transport>,
            gossip,
            attachment: None,
            port: Some(PeerPort { transport, ended, contact, seeds, follower: None }),
        })
    }

    /// Waits until the node can no longer take part in gossip, and returns the reason.
    pub(crate) async fn ended(&self) -> String {
        let Some(port) = &self.port else { return pending().await };
        let cloned = port.follower.as_ref().map(|(_, reason)| reason.clone());
        tokio::select! {
            biased;
            reason = await_reason(Some(port.ended.clone())) => reason,
            reason = await_reason(cloned) => reason,
        }
    }

    /// Starts the search for missing members, and returns the readiness state that it maintains.
    pub(crate) fn discover(&self, config: &Config, node: &Arc<Node>) -> Arc<PeerReadiness> {
        let seeds = self.port.as_ref().map(|port| port.seeds.clone()).unwrap_or_default();
        let contact = self.port.as_ref().map(|port| Arc::clone(&port.contact));
        Discovery::start(config, node, seeds, contact)
    }

    /// Rejects all requests of peers and siblings, which then see the node as down. The node's own
    /// calls still work, so that it can finish the requests of its clients.
    pub fn stop_serving(&self) {
        match &self.attachment {
            Some(attachment) => attachment.transport.stop_serving(),
            None => refuse_requests(&*self.transport),
        }
        self.gossip.withdraw();
    }

    /// Returns whether the node is still handling the call of a sibling.
    pub(crate) fn has_sibling_calls(&self) -> bool {
        self.attachment.as_ref().is_some_and(|attachment| attachment.transport.has_calls())
    }

    /// Closes all connections, and waits up to `timeout` for the peers to be notified.
    pub(crate) async fn close(&self, timeout: Duration) {
        self.attachment.iter().for_each(Attachment::detach);
        if let Some(port) = &self.port {
            port.transport.close(timeout).await;
        }
    }
}

async fn await_reason(reason: Option<watch::Receiver<Option<String>>>) -> String {
    let found = match reason {
        Some(mut reason) => reason.wait_for(Option::is_some).await.ok().and_then(|it| it.clone()),
        None => None,
    };
    match found {
        Some(reason) => reason,
        None => pending().await,
    }
}

/// Returns the seeds of gossip. They include the host names, because all peers may restart with new
/// addresses that are not in DNS yet. `addresses` includes the peers seen in earlier runs, so that
/// the node finds the cluster even if the configured peers are down.
fn gossip_seeds(hosts: &[HostPort], addresses: impl Iterator<Item = SocketAddr>) -> Vec<String> {
    let mut seeds: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    seeds.extend(addresses.map(|address| address.to_string()));
    seeds.sort_unstable();
    seeds.dedup();
    seeds
}

fn transport_environment(stored_state: &StoredState) -> TransportEnvironment {
    let NodeEnvironment { clock, entropy, tasks, .. } = stored_state.environment.clone();
    TransportEnvironment { clock, entropy, tasks, metadata: Arc::clone(&stored_state.context) as _ }
}

fn peer_limits(config: &Config) -> QuicLimits {
    let limits = QuicLimits { pipes: bulk_connection_limit(config), ..QuicLimits::default() };
    // A peer with the same request limit must not be rejected in the middle of an operation.
    let calls = http_limits(config).requests_max.saturating_mul(2);
    QuicLimits { calls_per_peer: limits.calls_per_peer.max(calls), ..limits }
}

/// Returns the maximum number of bulk TCP connections with peers.
pub(crate) fn bulk_connection_limit(config: &Config) -> usize {
    if config.allows_bulk_tcp() { max_peer_connections(raise_descriptor_limit()) } else { 0 }
}
