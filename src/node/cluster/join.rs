//! A node's links to its peers: the transport and gossip. The nodes of one server use memory among
//! themselves, and their peer ports only for other servers.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use quorate_base::env::TaskHandle;
use quorate_cluster::membership::{ChitchatGossip, Gossip, GossipConfig};
use quorate_network::net::{
    PortClaim, QuicConfig, QuicLimits, QuicTransport, Transport, refuse_requests,
};
use quorate_store::{max_peer_connections, raise_descriptor_limit};

use super::addresses::resolve_addresses;
use super::discovery::Discovery;
use super::peer_readiness::PeerReadiness;
use super::siblings::{Attachment, Siblings};
use crate::config::{Config, HostPort};
use crate::ports::listeners::http_limits;
use crate::process::secrets::Secrets;
use crate::start::{Node, StoredState};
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
    gossip: Arc<ChitchatGossip>,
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
        let environment = &stored_state.seams;
        let previous = previous_address(&*environment.meta);
        if let Some(previous) = previous {
            reject_clone(config, secrets, stored_state, previous).await?;
        }
        let transport = bind(config, secrets, stored_state, siblings)?;
        let (advertise, resolved) = resolve_addresses(config, previous).await?;
        record_address(stored_state, previous, advertise).await;
        let mut seeds = config.cluster.peers.clone();
        let mut gossip_config = GossipConfig {
            cluster_id: secrets.gossip_name(),
            node: stored_state.identity.node,
            boot: stored_state.identity.boot,
            advertise,
            seeds: Vec::new(),
            interval: gossip_interval,
        };
        let (clock, tasks) = (Arc::clone(&environment.clock), Arc::clone(&environment.tasks));
        let Some(siblings) = siblings else {
            let known = stored_state.memory.book.all().into_iter().map(|known| known.address);
            gossip_config.seeds = gossip_seeds(&seeds, resolved.into_iter().chain(known));
            let gossip =
                ChitchatGossip::start(Arc::clone(&transport), gossip_config, clock, tasks).await?;
            return Ok(Self {
                transport: Arc::clone(&transport) as Arc<dyn Transport>,
                gossip: Arc::clone(&gossip) as Arc<dyn Gossip>,
                attachment: None,
                port: Some(PeerPort { transport, gossip, seeds, follower: None }),
            });
        };
        let foreign = siblings.foreign_peers(config, stored_state, advertise, resolved);
        seeds = foreign.hosts;
        gossip_config.seeds = gossip_seeds(&seeds, foreign.addresses.into_iter());
        let gossip = ChitchatGossip::start_dormant(
            siblings.hub(),
            Arc::clone(&transport),
            gossip_config,
            clock,
            &*tasks,
        )?;
        let remote = (Arc::clone(&transport) as _, Arc::clone(&gossip) as _);
        let attachment = siblings.join(stored_state, advertise, remote, peer_limits(config));
        attachment.transport.share_gossip_inbox(&transport);
        let follower = Some(siblings.follow_host(stored_state, advertise, &transport, &gossip));
        let port = Some(PeerPort { transport, gossip, seeds, follower });
        Ok(Self { port, ..Self::of_sibling(attachment) })
    }

    /// Waits until the node can no longer take part in gossip, and returns the reason.
    pub(crate) async fn ended(&self) -> String {
        let Some(port) = &self.port else { return pending().await };
        let cloned = port.follower.as_ref().map(|(_, reason)| reason.clone());
        tokio::select! {
            biased;
            reason = await_reason(Some(port.gossip.ended())) => reason,
            reason = await_reason(cloned) => reason,
        }
    }

    /// Starts the search for missing members, and returns the readiness state that it maintains.
    pub(crate) fn discover(&self, config: &Config, node: &Arc<Node>) -> Arc<PeerReadiness> {
        let seeds = self.port.as_ref().map(|port| port.seeds.clone()).unwrap_or_default();
        let gossip = self.port.as_ref().map(|port| Arc::clone(&port.gossip));
        Discovery::start(config, node, seeds, gossip)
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

fn bind(
    config: &Config,
    secrets: &Secrets,
    stored_state: &StoredState,
    siblings: Option<&Siblings>,
) -> anyhow::Result<Arc<QuicTransport>> {
    let (environment, listen) = (&stored_state.seams, config.peer.listen);
    let identity = secrets.identity(stored_state.identity.node)?;
    let transport = QuicTransport::bind_with(
        siblings.map_or(PortClaim::Exclusive, |siblings| siblings.claim_on(listen.port())),
        QuicConfig { listen, identity, limits: peer_limits(config) },
        Arc::clone(&environment.clock),
        Arc::clone(&environment.entropy),
        Arc::clone(&environment.tasks),
        Arc::clone(&stored_state.site) as _,
    )?;
    if let Some(siblings) = siblings {
        siblings.note_bound(listen.port());
    }
    Ok(transport)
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
