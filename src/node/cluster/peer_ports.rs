//! The peer ports of a server: its endpoint and gossip, which start with its first node and outlive
//! all nodes, and the own port of each node.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use anyhow::Context;

use quorate_base::codec::murmur128;
use quorate_base::env::{Clock, NodeSlot, Tasks};
use quorate_base::types::NodeId;
use quorate_cluster::membership::{GossipConfig, GossipHub, HostedGossip, ServerGossip};
use quorate_network::net::{
    LocalNetwork, PortClaim, QuicConfig, QuicTransport, ServerEndpoint, TransportEnvironment,
};

use crate::process::secrets::Secrets;

/// The settings of a server's endpoint that no node has.
pub struct EndpointPlan {
    /// The ID in the labels of the server's disks.
    pub server_id: String,
    /// The first peer port, on which the endpoint listens.
    pub listen_port: u16,
    /// That port as other servers dial it.
    pub advertised_port: u16,
    /// Whether a killed process of this server may still hold the peer ports.
    pub has_dead_predecessor: bool,
    /// The clock of the server.
    pub clock: Arc<dyn Clock>,
    /// The spawner for work that outlives the nodes.
    pub tasks: Arc<dyn Tasks>,
}

#[derive(Default)]
pub(super) struct PeerPorts {
    pub(super) plan: Option<EndpointPlan>,
    endpoint: Option<Arc<ServerEndpoint>>,
    gossip: Option<ServerGossip>,
    /// The ports that this process has bound. A stopped node may release its socket late.
    bound: BTreeSet<u16>,
}

impl PeerPorts {
    pub(super) fn is_first(&self, advertised_port: u16) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.advertised_port == advertised_port)
    }

    /// Opens the own transport of a node of `server`, and the endpoint if it is not open yet. The
    /// endpoint's ID survives a restart, but a clone at another `host` must not take over its traffic.
    pub(super) fn open(
        &mut self,
        server: (&LocalNetwork, usize),
        host: IpAddr,
        secrets: &Secrets,
        config: &QuicConfig,
        environment: TransportEnvironment,
    ) -> anyhow::Result<Arc<QuicTransport>> {
        let plan = self.plan.as_ref().context("the server has no endpoint")?;
        let claim_on = |port| match plan.has_dead_predecessor || self.bound.contains(&port) {
            true => PortClaim::Successor,
            false => PortClaim::First,
        };
        let endpoint = match &mut self.endpoint {
            Some(open) => open,
            closed => {
                let name = format!("{} {host} {}", plan.server_id, plan.advertised_port);
                let id = NodeId::from_bytes(murmur128(name.as_bytes()).to_le_bytes());
                let mut own = QuicConfig { identity: secrets.identity(id)?, ..config.clone() };
                own.listen.set_port(plan.listen_port);
                let (claim, clock) = (claim_on(plan.listen_port), Arc::clone(&plan.clock));
                let (entropy, tasks) =
                    (environment.entropy.fork("endpoint"), Arc::clone(&plan.tasks));
                let bind = || ServerEndpoint::bind(server, claim, own, clock, entropy, tasks);
                closed.insert(NodeSlot::PROCESS.enter(bind)?)
            }
        };
        let transport = endpoint.open_port(claim_on(config.listen.port()), config, environment)?;
        self.bound.insert(config.listen.port());
        Ok(transport)
    }

    pub(super) fn host_gossip(
        &mut self,
        hub: &GossipHub,
        config: &GossipConfig,
        transport: &QuicTransport,
    ) -> anyhow::Result<Arc<HostedGossip>> {
        let open = self.plan.as_ref().zip(self.endpoint.as_ref());
        let (plan, endpoint) = open.context("the server is stopping")?;
        self.gossip.take_if(|gossip| gossip.has_ended());
        let start = || {
            let endpoint = (endpoint, plan.advertised_port);
            ServerGossip::start(
                hub,
                endpoint,
                config.clone(),
                Arc::clone(&plan.clock),
                &*plan.tasks,
            )
        };
        Ok(self.gossip.get_or_insert_with(start).host(config, transport))
    }

    /// Stops gossip for good, and returns the endpoint.
    pub(super) fn release(&mut self) -> Option<Arc<ServerEndpoint>> {
        std::mem::take(self).endpoint
    }
}
