//! The search for a running original of a data directory that starts at a new address.
//!
//! Peers send a node's requests over its newest connection, so a clone would take over the traffic
//! of its original. The search therefore runs before startup, under a temporary node ID.

use std::net::SocketAddr;

use futures_util::future::{join, join_all};

use quorate_base::env::Monotonic;
use quorate_base::types::NodeId;
use quorate_macros::boxed;
use quorate_network::net::Transport;

use super::bootstrap::{Membership, MembershipReply, MembershipRequest, call_member};
use super::gossip::Liveness;

/// Returns the error message for a clone whose original runs at `address`.
#[must_use]
pub fn clone_message(address: SocketAddr) -> String {
    format!(
        "this data directory is a copy of a node that is already running at {address}: to add a \
         node, empty the directory and choose another node.name; to move the node, stop it first \
         and then copy its directory again"
    )
}

/// Returns the address at which `node` responds to this process or to one of `peers`. `previous` is
/// the address at which its data directory last ran.
#[boxed]
pub async fn find_original(
    transport: &dyn Transport,
    (node, previous): (NodeId, SocketAddr),
    peers: Vec<SocketAddr>,
    deadline: Monotonic,
) -> Option<SocketAddr> {
    let ask = |address: SocketAddr| async move {
        let peer = transport.identify(address, deadline).await.ok()?;
        match call_member(transport, peer, &MembershipRequest::Locate { node }, deadline).await {
            Ok(MembershipReply::Located { address }) => address,
            _ => None,
        }
    };
    let (direct, reported) =
        join(transport.identify(previous, deadline), join_all(peers.into_iter().map(ask))).await;
    let direct = direct.is_ok_and(|found| found == node).then_some(previous);
    direct.or(reported.into_iter().flatten().next())
}

impl Membership {
    /// Returns the address of `node` if it responds now. Gossip alone is not enough, because a node
    /// that has just stopped still appears up.
    pub(super) async fn locate(&self, node: NodeId) -> Option<SocketAddr> {
        let mut peers = self.env.gossip.peers().into_iter();
        let peer = peers.find(|peer| peer.node == node && peer.liveness == Liveness::Up)?;
        self.exchange_commits(node).await.then_some(peer.peer_address)
    }
}
