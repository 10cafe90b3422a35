//! Offers, which run both phases of a round in one exchange with each peer (rule 15).
//!
//! A coordinator that is one of three voters first obtains its own promise, and computes the new
//! value from its own accepted value, the *base*. An offer asks a peer to promise the ballot and to
//! accept the new value in one step, provided that the peer holds the same base. That peer and the
//! coordinator are then a majority that has promised the ballot and reported the base. An ordinary
//! round would have proposed the same value.
//!
//! # Invariants
//! 1. The coordinator's promise is durable before the offer is sent.
//! 2. Until a voter that holds the base has accepted the offer, no other node stores the value.
//!    This includes the coordinator.

use crate::types::NodeId;

use super::ballot::Ballot;
use super::message::AcceptorResponse;
use super::rules::Rules;

/// The coordinator's state of one offer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Offer {
    ballot: Ballot,
    base: Option<Ballot>,
    /// The voters that need an ordinary accept: the coordinator, and the peers that declined.
    withheld: Vec<NodeId>,
    acceptances: usize,
}

impl Offer {
    pub(super) const fn new(ballot: Ballot, base: Option<Ballot>, withheld: Vec<NodeId>) -> Self {
        Self { ballot, base, withheld, acceptances: 0 }
    }

    /// Returns the ballot of the base value, or `None` if the key has no value.
    #[must_use]
    pub const fn base(&self) -> Option<Ballot> {
        self.base
    }

    /// Records that a peer declined the offer, and therefore stored nothing.
    pub fn record_decline(&mut self, peer: NodeId) {
        if !self.withheld.contains(&peer) {
            self.withheld.push(peer);
        }
    }

    /// Records a voter's response.
    pub fn record_response<V>(&mut self, response: &AcceptorResponse<V>) {
        if matches!(response, AcceptorResponse::Accepted { ballot } if *ballot == self.ballot) {
            // Further acceptances prove nothing new.
            self.acceptances = 1;
        }
    }

    /// Returns the voters to which the driver must now send the value as an ordinary accept. Each
    /// voter is returned once.
    pub fn release(&mut self, rules: &impl Rules) -> Vec<NodeId> {
        match rules.is_offer_confirmed(self.acceptances) {
            true => std::mem::take(&mut self.withheld),
            false => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::consensus::rules::{ProductionRules, Rules};
    use crate::consensus::{VoterConfig, VoterConfigNumber};
    use crate::types::NodeId;

    fn nodes(count: u8) -> BTreeSet<NodeId> {
        (0..count).map(|name| NodeId::from_bytes([name; 16])).collect()
    }

    #[test]
    fn offer_needs_all_but_one_promise_of_a_majority() {
        for (voters, promises, expected) in
            [(3, 0, false), (3, 1, true), (4, 1, false), (5, 1, false)]
        {
            let config = VoterConfig::new(VoterConfigNumber(1), nodes(voters));
            let may_offer = ProductionRules.may_offer(&config, &nodes(promises));
            assert_eq!(may_offer, expected, "{promises} of {voters}");
        }
    }
}
