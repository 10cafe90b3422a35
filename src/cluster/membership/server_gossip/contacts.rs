//! The choice of the parties with which a server gossips in a round. chitchat chooses among the
//! addresses of all nodes, of which many lead to the same server. This module performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use quorate_base::types::NodeId;
use quorate_network::net::RemoteNode;

use crate::membership::facts;
use crate::membership::features::Feature;
use crate::membership::gossip::{Liveness, PeerState};
use crate::membership::gossip_view::down_first;

/// Returns the value of [`facts::ENDPOINT`]. The host is always that of the node.
pub(super) fn endpoint_fact(server: NodeId, port: u16) -> String {
    format!("{server}:{port}")
}

/// Returns the route to `peer`, if its server has an endpoint.
pub(super) fn remote_node(peer: &PeerState) -> Option<RemoteNode> {
    let (server, port) = peer.facts.get(facts::ENDPOINT)?.split_once(':')?;
    let mut address = peer.peer_address;
    address.set_port(port.parse().ok()?);
    let is_up = peer.liveness == Liveness::Up;
    let shares_attachments = facts::revision(&peer.facts) >= Feature::SharedAttachments.revision();
    Some(RemoteNode {
        node: peer.node,
        is_up,
        server: server.parse().ok()?,
        address,
        shares_attachments,
    })
}

/// A party that runs one chitchat instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Party {
    Server(NodeId),
    /// A separate node or an unknown party.
    Node(SocketAddr),
}

/// The other parties of the cluster.
#[derive(Default)]
pub(super) struct Contacts {
    by_address: BTreeMap<SocketAddr, Party>,
    /// The parties with a live node, each with the address of one such node.
    live: BTreeMap<Party, SocketAddr>,
}

/// The parties that the current round has contacted.
#[derive(Default)]
pub(super) struct Round {
    contacted: BTreeSet<Party>,
    /// The last party that stood in for a repeated choice, in any round.
    last_substitute: Option<Party>,
}

impl Round {
    pub(super) fn end(&mut self) {
        self.contacted.clear();
    }
}

impl Contacts {
    /// Groups `peers`, which exclude the nodes of the server `own`.
    pub(super) fn of(peers: &[PeerState], own: NodeId) -> Self {
        let mut contacts = Self::default();
        for peer in down_first(peers) {
            // The endpoint cannot dial a party that claims its own ID.
            let remote = remote_node(peer).filter(|it| it.server != own);
            let party =
                remote.map_or(Party::Node(peer.peer_address), |it| Party::Server(it.server));
            contacts.by_address.extend(remote.map(|it| (it.address, party)));
            contacts.by_address.insert(peer.peer_address, party);
            if peer.liveness == Liveness::Up {
                contacts.live.insert(party, peer.peer_address);
            }
        }
        contacts
    }

    pub(super) fn has_live_party(&self) -> bool {
        !self.live.is_empty()
    }

    /// Returns the party to contact in place of `choice`, which is `None` for an own address, and the
    /// address of one of its nodes. No party is returned twice in a round.
    pub(super) fn choose(
        &self,
        choice: Option<SocketAddr>,
        round: &mut Round,
    ) -> Option<(Party, SocketAddr)> {
        let chosen =
            choice.map(|it| (self.by_address.get(&it).copied().unwrap_or(Party::Node(it)), it));
        let found = chosen.filter(|(party, _)| !round.contacted.contains(party)).or_else(|| {
            let left = || self.live.iter().filter(|(party, _)| !round.contacted.contains(party));
            let next = left().find(|(party, _)| Some(**party) > round.last_substitute);
            let (party, address) = next.or_else(|| left().next())?;
            round.last_substitute = Some(*party);
            Some((*party, *address))
        })?;
        round.contacted.insert(found.0);
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn address(host: u8, port: u16) -> SocketAddr {
        ([10, 0, 0, host], port).into()
    }

    fn peer(host: u8, port: u16, server: Option<u8>) -> PeerState {
        let fact = server.map(|it| (facts::ENDPOINT.to_owned(), endpoint_fact(id(it), 1)));
        PeerState {
            node: id(host * 10 + port as u8),
            boot: 1,
            peer_address: address(host, port),
            liveness: Liveness::Up,
            facts: fact.into_iter().collect(),
        }
    }

    #[test]
    fn round_contacts_each_party_once_and_replaces_own_and_repeated_choices() {
        let peers =
            [peer(2, 2, Some(2)), peer(2, 3, Some(2)), peer(3, 1, Some(3)), peer(4, 1, None)];
        let (contacts, mut round) = (Contacts::of(&peers, id(1)), Round::default());
        let mut choose = |choice| contacts.choose(choice, &mut round).map(|(party, _)| party);

        let chosen = [Some(address(2, 1)), Some(address(2, 3)), None, None].map(&mut choose);

        let (two, three) = (Party::Server(id(2)), Party::Server(id(3)));
        assert_eq!(chosen, [Some(two), Some(three), Some(Party::Node(address(4, 1))), None]);
        assert_eq!(choose(Some(address(9, 1))), Some(Party::Node(address(9, 1))));
        round.end();
        assert_eq!(contacts.choose(None, &mut round).map(|(party, _)| party), Some(two));
    }

    #[test]
    fn server_of_the_previous_release_or_under_a_hold_shares_no_attachments() {
        let shares = |revision: u32| {
            let mut peer = peer(2, 1, Some(2));
            peer.facts.insert(facts::REVISION.to_owned(), revision.to_string());
            remote_node(&peer).unwrap().shares_attachments
        };

        assert_eq!([facts::PREVIOUS_REVISION, facts::CURRENT_REVISION].map(shares), [false, true]);
    }

    #[test]
    fn node_that_names_this_server_is_contacted_at_its_address() {
        let contacts = Contacts::of(&[peer(2, 1, Some(1))], id(1));

        let chosen = contacts.choose(Some(address(2, 1)), &mut Round::default());

        assert_eq!(chosen, Some((Party::Node(address(2, 1)), address(2, 1))));
    }
}
