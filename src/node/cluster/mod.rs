//! The node as a member of its cluster: peer discovery, RPCs, quorums, rebuilds and upgrades.

pub(crate) mod addresses;
pub(crate) mod discovery;
pub(crate) mod gossip_events;
pub(crate) mod join;
pub(crate) mod older_peers;
pub(crate) mod peer_ports;
pub(crate) mod peer_readiness;
pub(crate) mod peers;
pub(crate) mod quorum;
pub(crate) mod rebuild;
pub(crate) mod rpc_dispatcher;
pub(crate) mod siblings;
pub(crate) mod upgrade;
