//! The gossip interface, which provides each peer's published facts and liveness.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use tokio::sync::watch;

use quorate_base::types::NodeId;

use super::older_peers::OlderPeer;

/// The failure detector's view of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Liveness {
    /// The peer sent a heartbeat recently.
    Up,
    /// The peer has been silent for longer than the failure detector allows.
    Down,
}

/// The gossip state of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerState {
    /// The node ID.
    pub node: NodeId,
    /// The node's boot counter. A higher value supersedes a lower one.
    pub boot: u32,
    /// The address at which peers reach the node.
    pub peer_address: SocketAddr,
    /// Whether the node appears to be up.
    pub liveness: Liveness,
    /// Small key-value pairs that the node publishes, such as its zone, software version, layout
    /// version and disk health.
    pub facts: PeerFacts,
}

/// A node's facts. Clones share them until one is changed, because every reader gets all peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerFacts(Arc<BTreeMap<String, String>>);

impl Deref for PeerFacts {
    type Target = BTreeMap<String, String>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for PeerFacts {
    fn deref_mut(&mut self) -> &mut Self::Target {
        Arc::make_mut(&mut self.0)
    }
}

impl FromIterator<(String, String)> for PeerFacts {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(facts: I) -> Self {
        Self(Arc::new(facts.into_iter().collect()))
    }
}

/// A gossip service. Production uses `chitchat` over QUIC, and the simulation uses a deterministic
/// test double.
pub trait Gossip: Send + Sync + 'static {
    /// Publishes a fact about this node. Facts must be small (see `facts::VALUE_BYTES_MAX`) and
    /// should rarely change.
    fn publish(&self, fact: &str, value: String);

    /// Returns all known nodes, including this one, sorted by ID.
    fn peers(&self) -> Vec<PeerState>;

    /// Returns the running peers that [`Gossip::peers`] reports as down because of their release.
    fn refused(&self) -> Vec<OlderPeer> {
        Vec::new()
    }

    /// Returns the address of another live process that has this node's ID.
    fn duplicate(&self) -> Option<SocketAddr> {
        None
    }

    /// Returns the time between gossip rounds, to which failure detection is proportional.
    fn round_interval(&self) -> std::time::Duration {
        super::chitchat_gossip::GossipConfig::INTERVAL
    }

    /// Stops the heartbeats permanently, so that peers see this node as down. It keeps its view.
    fn withdraw(&self) {}

    /// Returns a counter that increments whenever a node appears, disappears or changes a fact.
    fn changes(&self) -> watch::Receiver<u64>;
}
