//! The parts of the admin backend that adding a site and importing an export need from the node.

use std::net::SocketAddr;

use crate::backend::LocalNode;
use quorate_network::net::ClusterSecret;
use quorate_registry::SecretBox;

/// The derivation label of the key that encrypts stored credentials and encryption keys.
pub const STORED_SECRETS: &str = "stored secrets";
/// The gossip fact with the listen address of a node's S3 port.
const S3_LISTEN: &str = "s3_listen";
/// The maximum number of nodes that serve as the default endpoints of a site.
const DEFAULT_ENDPOINTS_MAX: usize = 8;

impl dyn LocalNode {
    /// Tells the other members the address on which this node serves S3 over HTTP.
    pub fn publish_s3_address(&self, listen: SocketAddr) {
        self.membership.gossip().publish(S3_LISTEN, listen.to_string());
    }

    /// Returns the URLs of the S3 ports of some members. A port that listens on all interfaces gets
    /// the address at which peers reach its node.
    pub(super) fn s3_endpoints(&self) -> Vec<String> {
        let Ok(layout) = self.coordinator.layout() else { return Vec::new() };
        let peers = self.membership.gossip().peers().into_iter();
        let urls = peers.filter(|peer| layout.member(peer.node).is_some()).filter_map(|peer| {
            let mut address: SocketAddr = peer.facts.get(S3_LISTEN)?.parse().ok()?;
            if address.ip().is_unspecified() {
                address.set_ip(peer.peer_address.ip());
            }
            Some(format!("http://{address}"))
        });
        urls.take(DEFAULT_ENDPOINTS_MAX).collect()
    }
}

/// Returns the cipher for stored secrets that a cluster with this `cluster.secret` uses.
pub fn cipher_of_secret(cluster_secret: &str) -> Option<SecretBox> {
    SecretBox::new(&ClusterSecret::parse(cluster_secret).ok()?.derive(STORED_SECRETS)).ok()
}
