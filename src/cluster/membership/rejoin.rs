//! Identity recovery for a node with an empty data directory. The node asks its peers whether its
//! name belongs to an existing member.
//!
//! # Failure handling
//! - *The machine was replaced and has a new address.* The name alone identifies the member, unless
//!   several members share it.
//! - *Several members have the same name.* The address selects among them.
//! - *A second node was given the name by mistake.* A member that appears to be up is never
//!   replaced.
//! - *The member's clock was once ahead, so peers hold a liveness marker from the future.* The new
//!   markers continue above the old ones. Otherwise, a later start would be mistaken for a
//!   rollback.

use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::env::{Monotonic, UnixMillis};
use quorate_base::types::{ClusterId, NodeId};
use quorate_macros::boxed;
use quorate_network::net::Transport;
use quorate_store::{MetaStore, StoreError};

use super::address_book::{LivenessMarkerStore, PeerRecord};
use super::bootstrap::{Membership, MembershipReply, MembershipRequest, call_member};
use super::facts;
use super::gossip::Liveness;

/// The amount that a rejoining node adds to the highest boot counter known to its peers. The gap
/// keeps dots (write identifiers) unique even if the peers missed some starts.
pub(super) const BOOT_COUNTER_GAP: u32 = 1_000;
/// The milliseconds that a rejoining node adds to the highest liveness marker known to its peers.
/// The gap exceeds the time that a marker needs to spread.
const MARKER_GAP_MILLIS: u64 = 60_000;

/// One peer's record of the member with a given name and address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerMember {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The member's node ID.
    pub node: NodeId,
    /// The highest boot counter that the peer has seen.
    pub boot: u32,
    /// The highest liveness marker that the peer has seen.
    pub alive: u64,
    /// Whether the member appears to be up to the peer.
    pub liveness: Liveness,
}

impl FormerMember {
    /// Stores a liveness marker in the new data directory. The marker is above all markers of the
    /// lost directory. Call this before writing the member's identity. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if the metadata store fails.
    pub fn continue_markers(
        &self,
        meta: Arc<dyn MetaStore>,
        now: UnixMillis,
    ) -> Result<(), StoreError> {
        let above = self.alive.saturating_add(MARKER_GAP_MILLIS);
        LivenessMarkerStore::open(meta)?.give(now.0.max(above)).map(drop)
    }
}

/// A peer's response to a lookup by name and address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberLookup {
    /// The matching member of the peer's layout, if there is one.
    pub member: Option<FormerMember>,
    /// The addresses of the other members, which the caller should also query.
    pub others: Vec<SocketAddr>,
}

/// The previous identity of a node with an empty data directory, according to its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreviousIdentity {
    /// No peer knows the node.
    New,
    /// The node is a member that a peer still considers up. The caller should retry shortly.
    StillUp,
    /// The node is a member that is down. The counters are the highest values in any response.
    Member(FormerMember),
    /// The peers named different members, so an operator must investigate.
    Disputed(NodeId, NodeId),
}

/// Combines the peers' responses into one result.
#[must_use]
pub fn resolve_previous_identity(responses: &[MemberLookup]) -> PreviousIdentity {
    let mut merged: Option<FormerMember> = None;
    for member in responses.iter().filter_map(|response| response.member.as_ref()) {
        match &mut merged {
            None => merged = Some(member.clone()),
            Some(merged) if (merged.node, merged.cluster) != (member.node, member.cluster) => {
                return PreviousIdentity::Disputed(merged.node, member.node);
            }
            Some(merged) => {
                merged.boot = merged.boot.max(member.boot);
                merged.alive = merged.alive.max(member.alive);
                if member.liveness == Liveness::Up {
                    merged.liveness = Liveness::Up;
                }
            }
        }
    }
    match merged {
        None => PreviousIdentity::New,
        Some(merged) if merged.liveness == Liveness::Up => PreviousIdentity::StillUp,
        Some(merged) => PreviousIdentity::Member(merged),
    }
}

/// Finds the member with this name. `address` is used only if several members have the name.
fn find_by_name<'a>(
    members: &'a [PeerRecord],
    name: &str,
    address: SocketAddr,
) -> Option<&'a PeerRecord> {
    let mut same_name = members.iter().filter(|record| record.name == name);
    match (same_name.next(), same_name.next()) {
        (only, None) => only,
        _ => members.iter().find(|record| record.name == name && record.address == address),
    }
}

/// Asks `peer` which member has this name and address.
///
/// # Errors
/// Returns an error message if the request fails or is rejected.
#[boxed]
pub async fn query_former_member(
    transport: &dyn Transport,
    peer: NodeId,
    (name, address): (&str, SocketAddr),
    deadline: Monotonic,
) -> Result<MemberLookup, String> {
    let request = MembershipRequest::WhoWas { name: name.to_owned(), address };
    match call_member(transport, peer, &request, deadline).await? {
        MembershipReply::Was { recollection: lookup } => Ok(lookup),
        MembershipReply::Refused { reason } => Err(reason),
        _ => Err("unexpected response".to_owned()),
    }
}

impl Membership {
    /// Looks up the member with this name and address in the local address book.
    pub(super) fn look_up_member(&self, name: &str, address: SocketAddr) -> MemberLookup {
        let Some(layout) = self.holder().current() else { return MemberLookup::default() };
        let (me, peers) = (self.identity().node, self.gossip().peers());
        self.state.book.note(me, &peers);
        let mut lookup = MemberLookup::default();
        let mut members = self.state.book.all();
        members.retain(|record| layout.member(record.node).is_some());
        // This node may have the requested name itself, and it is not in its own address book.
        let mut own = peers.iter().filter(|peer| peer.node == me);
        let is_shared = own.any(|peer| peer.facts.get(facts::NAME).is_some_and(|own| own == name));
        let matching = find_by_name(&members, name, address)
            .filter(|record| !is_shared || record.address == address)
            .map(|record| record.node);
        for record in &members {
            let peer = peers.iter().find(|peer| peer.node == record.node);
            if matching != Some(record.node) {
                lookup.others.push(record.address);
                continue;
            }
            let commits = self.witness().map(|it| it.testimony_for(record.node).witnessed);
            let boots = commits.unwrap_or_default().iter().map(|commit| commit.boot);
            lookup.member = Some(FormerMember {
                cluster: layout.cluster(),
                node: record.node,
                // A node may have committed or gossiped without publishing a liveness marker.
                boot: boots
                    .chain(peer.map(|peer| peer.boot))
                    .fold(record.incarnations.boot, u32::max),
                alive: record.incarnations.last(),
                liveness: peer.map_or(Liveness::Down, |peer| peer.liveness),
            });
        }
        lookup
    }

    /// Records in the identity file that the rebuild has recovered all acknowledged data.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub async fn note_rebuilt(&self) -> Result<(), StoreError> {
        self.change_identity(|identity| identity.rebuilding = false).await
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::{
        FormerMember, MemberLookup, PreviousIdentity, find_by_name, resolve_previous_identity,
    };
    use crate::membership::{IncarnationRecord, Liveness, PeerRecord};
    use quorate_base::types::{ClusterId, NodeId};

    fn lookup_response(node: u8, boot: u32, liveness: Liveness) -> MemberLookup {
        let member = FormerMember {
            cluster: ClusterId::from_bytes([1; 16]),
            node: NodeId::from_bytes([node; 16]),
            boot,
            alive: u64::from(boot) * 10,
            liveness,
        };
        MemberLookup { member: Some(member), others: Vec::new() }
    }

    #[test]
    fn highest_counters_of_all_responses_are_used() {
        let responses = [
            lookup_response(7, 3, Liveness::Down),
            MemberLookup::default(),
            lookup_response(7, 5, Liveness::Down),
        ];

        let PreviousIdentity::Member(member) = resolve_previous_identity(&responses) else {
            panic!("expected an existing member")
        };

        assert_eq!((member.boot, member.alive), (5, 50));
    }

    #[test]
    fn live_member_is_not_replaced() {
        let responses =
            [lookup_response(7, 3, Liveness::Down), lookup_response(7, 3, Liveness::Up)];

        assert_eq!(resolve_previous_identity(&responses), PreviousIdentity::StillUp);
    }

    fn at(host: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, host], 9002))
    }

    fn member(node: u8, name: &str) -> PeerRecord {
        let incarnations = IncarnationRecord::default();
        let node_id = NodeId::from_bytes([node; 16]);
        let (name, address) = (name.to_owned(), at(node));
        PeerRecord {
            node: node_id,
            name,
            address,
            incarnations,
            supports_storage_features: true,
            revision: 0,
        }
    }

    #[test]
    fn unique_name_matches_at_any_address() {
        let members = [member(1, "one"), member(2, "two"), member(3, "two")];

        assert_eq!(find_by_name(&members, "one", at(9)), Some(&members[0]));
        assert_eq!(find_by_name(&members, "one", at(1)), Some(&members[0]));
        assert_eq!(find_by_name(&members, "three", at(1)), None);
    }

    #[test]
    fn duplicate_names_are_resolved_by_address() {
        let members = [member(1, "one"), member(2, "two"), member(3, "two")];

        assert_eq!(find_by_name(&members, "two", at(3)), Some(&members[2]));
        assert_eq!(find_by_name(&members, "two", at(9)), None);
    }

    #[test]
    fn unknown_and_disputed_identities_are_distinguished() {
        let disputed =
            [lookup_response(7, 3, Liveness::Down), lookup_response(8, 3, Liveness::Down)];

        assert_eq!(resolve_previous_identity(&[MemberLookup::default()]), PreviousIdentity::New);
        assert!(matches!(resolve_previous_identity(&disputed), PreviousIdentity::Disputed(..)));
    }
}
