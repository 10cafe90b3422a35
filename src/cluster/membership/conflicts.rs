//! Detection of nodes that share a name or an advertised address.
//!
//! The usual cause is a copied configuration file. Such a cluster works until one of the two nodes
//! loses its disk. The peers then cannot determine which node the empty data directory belongs to.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::bootstrap::name_of;
use super::gossip::PeerState;

/// A name or address conflict between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeConflict {
    /// Both nodes have the same name.
    #[error("two nodes are named {name}, at {first} and at {second}")]
    Names {
        /// The shared name.
        name: String,
        /// The address of the first node.
        first: SocketAddr,
        /// The address of the second node.
        second: SocketAddr,
    },
    /// Both nodes advertise the same address.
    #[error("nodes {first} and {second} both advertise the address {address}")]
    Addresses {
        /// The name of the first node.
        first: String,
        /// The name of the second node.
        second: String,
        /// The shared address.
        address: SocketAddr,
    },
    /// Both nodes have the same name and advertise the same address.
    #[error("two nodes are named {name} and advertise the address {address}")]
    Both {
        /// The shared name.
        name: String,
        /// The shared address.
        address: SocketAddr,
    },
}

impl NodeConflict {
    /// Returns instructions for resolving the conflict.
    #[must_use]
    pub const fn advice(&self) -> &'static str {
        match self {
            Self::Names { .. } => "change node.name on one of the nodes and restart it",
            Self::Addresses { .. } => {
                "set peer.advertise on each node to the address at which its peers reach it, and \
                 restart the node"
            }
            Self::Both { .. } => {
                "find the node with the copied configuration, give it a unique node.name and \
                 peer.advertise, and restart it"
            }
        }
    }
}

/// Returns the first name or address conflict among `nodes`.
#[must_use]
pub fn find_node_conflict(nodes: &[PeerState]) -> Option<NodeConflict> {
    let (mut names, mut addresses) = (BTreeMap::new(), BTreeMap::new());
    for node in nodes {
        let (name, address) = (name_of(node), node.peer_address);
        let same_name = names.insert(name.clone(), address);
        let same_address = addresses.insert(address, name.clone());
        let found = match (same_name, same_address) {
            (None, None) => continue,
            (Some(other), _) if other == address => NodeConflict::Both { name, address },
            (Some(first), _) => NodeConflict::Names { name, first, second: address },
            (None, Some(first)) => NodeConflict::Addresses { first, second: name, address },
        };
        return Some(found);
    }
    None
}

#[cfg(test)]
mod tests {

    use super::find_node_conflict;
    use crate::membership::{Liveness, PeerState, facts};
    use quorate_base::types::NodeId;

    #[test]
    fn conflict_message_names_the_nodes_and_the_setting_to_change() {
        let message = |nodes: &[(&str, u8)]| {
            let node = |(id, (name, host)): (u8, &(&str, u8))| PeerState {
                node: NodeId::from_bytes([id; 16]),
                boot: 1,
                peer_address: ([10, 0, 0, *host], 9002).into(),
                liveness: Liveness::Up,
                facts: <_>::from_iter([(facts::NAME.to_owned(), (*name).to_owned())]),
            };
            let nodes: Vec<PeerState> = (1..).zip(nodes).map(node).collect();
            find_node_conflict(&nodes)
                .map(|it| format!("{it}: {}", it.advice()))
                .unwrap_or_default()
        };

        assert_eq!(message(&[("n1", 1), ("n2", 2), ("n3", 3)]), "");
        let names = message(&[("n1", 1), ("n2", 2), ("n1", 3)]);
        assert!(names.starts_with("two nodes are named n1, at 10.0.0.1:9002 and at 10.0.0.3:9002"));
        assert!(names.contains("node.name"));
        let addresses = message(&[("n1", 1), ("n2", 1)]);
        assert!(addresses.starts_with("nodes n1 and n2 both advertise the address 10.0.0.1:9002"));
        assert!(addresses.contains("peer.advertise"));
        let both = message(&[("n3", 3), ("n1", 1), ("n1", 1)]);
        assert!(both.contains("node.name and peer.advertise"), "{both}");
    }
}
