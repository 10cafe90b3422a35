//! An emptied data folder on its way back in: whether its name is that of a member, and what is to
//! be known of it.
//!
//! # What can go wrong, and what answers it
//! - *The machine was replaced and has another address.* The name is enough if one member has it.
//! - *Several members have one name.* The address tells them apart.
//! - *The name was given to a second node by mistake.* A member that seems alive is not replaced.
//! - *Its clock was once ahead, so peers remember a sign of life from the future.* The new folder's
//!   signs go on above the old ones, or a later start would take it for an outdated one.

use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::env::{Monotonic, UnixMillis};
use crate::net::Transport;
use crate::store::{MetaStore, StoreError};
use crate::types::{ClusterId, NodeId};

use super::address_book::{Acquaintance, OwnSigns};
use super::bootstrap::{Membership, MembershipReply, MembershipRequest, ask_member};
use super::facts;
use super::gossip::Liveness;

/// Starts that a re-entering node leaves out above the highest that any peer remembers, so that
/// no dot is minted twice even if that peer missed some.
pub(super) const BOOTS_LEFT_OUT: u32 = 1_000;
/// Milliseconds that its signs of life leave out above the greatest that any peer remembers: longer
/// than the last ones take to spread.
const SIGNS_LEFT_OUT: u64 = 60_000;

/// What one peer remembers of the member that a certain name and address belong to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerMember {
    /// The cluster.
    pub cluster: ClusterId,
    /// The member's id.
    pub node: NodeId,
    /// The highest boot that the peer remembers.
    pub boot: u32,
    /// The greatest sign of life that it remembers.
    pub alive: u64,
    /// Whether the member seems alive to the peer.
    pub liveness: Liveness,
}

impl FormerMember {
    /// Lets the signs of life of its new, empty folder go on above those of the lost one. To be
    /// done before the folder gets the member's identity. Blocks.
    ///
    /// # Errors
    /// If the disk refuses.
    pub fn continue_signs(
        &self,
        meta: Arc<dyn MetaStore>,
        now: UnixMillis,
    ) -> Result<(), StoreError> {
        let above = self.alive.saturating_add(SIGNS_LEFT_OUT);
        OwnSigns::open(meta)?.give(now.0.max(above)).map(drop)
    }
}

/// A peer's answer to who was at an address under a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recollection {
    /// The member, if the peer's layout has one of that name.
    pub member: Option<FormerMember>,
    /// Where other members are reached, to be asked too.
    pub others: Vec<SocketAddr>,
}

/// What an empty folder is to be taken for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Past {
    /// A node that nobody knows.
    New,
    /// A member that somebody still holds for alive: it is to be asked again in a moment.
    StillUp,
    /// A member that is down, and what is known of it: the highest of all answers.
    Member(FormerMember),
    /// Peers disagree about who was there: a person must look.
    Disputed(NodeId, NodeId),
}

/// The verdict over all answers.
#[must_use]
pub fn past_of(answers: &[Recollection]) -> Past {
    let mut known: Option<FormerMember> = None;
    for member in answers.iter().filter_map(|answer| answer.member.as_ref()) {
        match &mut known {
            None => known = Some(member.clone()),
            Some(known) if (known.node, known.cluster) != (member.node, member.cluster) => {
                return Past::Disputed(known.node, member.node);
            }
            Some(known) => {
                known.boot = known.boot.max(member.boot);
                known.alive = known.alive.max(member.alive);
                if member.liveness == Liveness::Up {
                    known.liveness = Liveness::Up;
                }
            }
        }
    }
    match known {
        None => Past::New,
        Some(known) if known.liveness == Liveness::Up => Past::StillUp,
        Some(known) => Past::Member(known),
    }
}

/// Which of these members a name belongs to; `address` matters only if several have it.
fn bearer<'a>(
    members: &'a [Acquaintance],
    name: &str,
    address: SocketAddr,
) -> Option<&'a Acquaintance> {
    let mut namesakes = members.iter().filter(|known| known.name == name);
    match (namesakes.next(), namesakes.next()) {
        (only, None) => only,
        _ => members.iter().find(|known| known.name == name && known.address == address),
    }
}

/// Asks `peer` which member that name and address belong to.
///
/// # Errors
/// A sentence, if it does not answer.
pub async fn who_was(
    transport: &dyn Transport,
    peer: NodeId,
    (name, address): (&str, SocketAddr),
    deadline: Monotonic,
) -> Result<Recollection, String> {
    let request = MembershipRequest::WhoWas { name: name.to_owned(), address };
    match ask_member(transport, peer, &request, deadline).await? {
        MembershipReply::Was { recollection } => Ok(recollection),
        MembershipReply::Refused { reason } => Err(reason),
        _ => Err("unexpected answer".to_owned()),
    }
}

impl Membership {
    /// What this node remembers of the member that a name and an address belong to.
    pub(super) fn recollect(&self, name: &str, address: SocketAddr) -> Recollection {
        let Some(layout) = self.holder().current() else { return Recollection::default() };
        let (me, peers) = (self.identity().node, self.gossip().peers());
        self.memory.book.note(me, &peers);
        let mut recollection = Recollection::default();
        let mut members = self.memory.book.all();
        members.retain(|known| layout.member(known.node).is_some());
        // This node is not in its own book, and may have that name too.
        let mut own = peers.iter().filter(|peer| peer.node == me);
        let is_shared = own.any(|peer| peer.facts.get(facts::NAME).is_some_and(|own| own == name));
        let meant = bearer(&members, name, address)
            .filter(|known| !is_shared || known.address == address)
            .map(|known| known.node);
        for known in &members {
            let peer = peers.iter().find(|peer| peer.node == known.node);
            if meant != Some(known.node) {
                recollection.others.push(known.address);
                continue;
            }
            recollection.member = Some(FormerMember {
                cluster: layout.cluster(),
                node: known.node,
                // A node that was never heard to give a sign may still be known by its boot.
                boot: known.lives.boot.max(peer.map_or(0, |peer| peer.boot)),
                alive: known.lives.last(),
                liveness: peer.map_or(Liveness::Down, |peer| peer.liveness),
            });
        }
        recollection
    }

    /// Notes in the identity file that this node holds again whatever it ever acknowledged.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub async fn note_rebuilt(&self) -> Result<(), StoreError> {
        self.change_identity(|identity| identity.rebuilding = false).await
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::{FormerMember, Past, Recollection, bearer, past_of};
    use crate::membership::{Acquaintance, Liveness, Remembered};
    use crate::types::{ClusterId, NodeId};

    fn remembers(node: u8, boot: u32, liveness: Liveness) -> Recollection {
        let member = FormerMember {
            cluster: ClusterId::from_bytes([1; 16]),
            node: NodeId::from_bytes([node; 16]),
            boot,
            alive: u64::from(boot) * 10,
            liveness,
        };
        Recollection { member: Some(member), others: Vec::new() }
    }

    #[test]
    fn the_highest_of_all_memories_counts() {
        let answers = [
            remembers(7, 3, Liveness::Down),
            Recollection::default(),
            remembers(7, 5, Liveness::Down),
        ];

        let Past::Member(member) = past_of(&answers) else { panic!("it was a member") };

        assert_eq!((member.boot, member.alive), (5, 50));
    }

    #[test]
    fn a_member_that_seems_alive_is_not_replaced() {
        let answers = [remembers(7, 3, Liveness::Down), remembers(7, 3, Liveness::Up)];

        assert_eq!(past_of(&answers), Past::StillUp);
    }

    fn at(host: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, host], 9002))
    }

    fn member(node: u8, name: &str) -> Acquaintance {
        let lives = Remembered::default();
        let node_id = NodeId::from_bytes([node; 16]);
        let (name, address) = (name.to_owned(), at(node));
        Acquaintance { node: node_id, name, address, lives, knows_kept: true, revision: 0 }
    }

    #[test]
    fn a_replaced_machine_is_known_by_its_name_wherever_it_is() {
        let members = [member(1, "one"), member(2, "two"), member(3, "two")];

        assert_eq!(bearer(&members, "one", at(9)), Some(&members[0]));
        assert_eq!(bearer(&members, "one", at(1)), Some(&members[0]));
        assert_eq!(bearer(&members, "three", at(1)), None);
    }

    #[test]
    fn members_of_one_name_are_told_apart_by_their_addresses() {
        let members = [member(1, "one"), member(2, "two"), member(3, "two")];

        assert_eq!(bearer(&members, "two", at(3)), Some(&members[2]));
        assert_eq!(bearer(&members, "two", at(9)), None);
    }

    #[test]
    fn nobody_and_somebody_else_are_told_apart() {
        let disputed = [remembers(7, 3, Liveness::Down), remembers(8, 3, Liveness::Down)];

        assert_eq!(past_of(&[Recollection::default()]), Past::New);
        assert!(matches!(past_of(&disputed), Past::Disputed(..)));
    }
}
