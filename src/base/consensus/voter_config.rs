//! Voter configurations and majority arithmetic.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};

use crate::types::NodeId;

/// The sequence number of a partition's voter configuration. A node that lost its Paxos state may
/// vote again only in a later configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VoterConfigNumber(pub u64);

/// The replicas that vote in a Paxos round. The set is fixed for the duration of the round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterConfig {
    number: VoterConfigNumber,
    voters: BTreeSet<NodeId>,
    /// Whether half of the voters may serve a read (rule 16).
    allows_half_reads: bool,
}

impl Hash for VoterConfig {
    /// Hashes only the number, which identifies the configuration within its partition.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.number.hash(state);
    }
}

impl VoterConfig {
    /// Creates a configuration with the given number and voters.
    #[must_use]
    pub const fn new(number: VoterConfigNumber, voters: BTreeSet<NodeId>) -> Self {
        Self { number, voters, allows_half_reads: true }
    }

    /// Declares that every read needs a majority of these voters, because rule 16 never applies.
    #[must_use]
    pub const fn without_half_reads(mut self) -> Self {
        self.allows_half_reads = false;
        self
    }

    /// Returns the configuration number, which every request of its rounds carries.
    #[must_use]
    pub const fn number(&self) -> VoterConfigNumber {
        self.number
    }

    /// Returns all voters.
    #[must_use]
    pub const fn members(&self) -> &BTreeSet<NodeId> {
        &self.voters
    }

    /// Returns whether `nodes` include a majority of the voters.
    #[must_use]
    pub fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.voters.intersection(nodes).count() >= majority(self.voters.len())
    }

    /// Returns whether the voters outside `lost` still form a majority.
    #[must_use]
    pub fn can_do_without(&self, lost: &BTreeSet<NodeId>) -> bool {
        self.voters.difference(lost).count() >= majority(self.voters.len())
    }

    /// Returns whether fewer nodes than a majority can [block](Self::is_blocked_by) a value.
    pub(super) fn settles_ties(&self) -> bool {
        !self.allows_half_reads && self.voters.len().is_multiple_of(2)
    }

    /// Returns whether the voters outside `nodes` are too few to decide a value or to serve a read.
    #[must_use]
    pub fn is_blocked_by(&self, nodes: &BTreeSet<NodeId>) -> bool {
        if self.allows_half_reads { self.is_majority(nodes) } else { !self.can_do_without(nodes) }
    }

    /// Returns whether `nodes` include all voters.
    #[must_use]
    pub fn is_everybody(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.voters.is_subset(nodes)
    }
}

/// Returns the majority size for the given number of replicas. That number must include replicas
/// that currently cannot vote (rule 9).
#[must_use]
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns how many of the given number of replicas can fail while a majority remains.
#[must_use]
pub const fn tolerated_failures(voters: usize) -> usize {
    voters.saturating_sub(majority(voters))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::{VoterConfig, VoterConfigNumber};
    use crate::types::NodeId;

    const FIRST: VoterConfigNumber = VoterConfigNumber(1);

    fn subset(bits: u8) -> BTreeSet<NodeId> {
        let names = (0..8).filter(|name| bits & (1 << name) != 0);
        names.map(|name| NodeId::from_bytes([name; 16])).collect()
    }

    proptest! {
        #[test]
        fn any_two_majorities_share_a_voter(voters in 1_u8.., one: u8, two: u8) {
            let config = VoterConfig::new(FIRST, subset(voters));
            let shared = subset(one & two & voters);

            if config.is_majority(&subset(one)) && config.is_majority(&subset(two)) {
                prop_assert!(!shared.is_empty());
            }
            let has_quorum = config.can_do_without(&subset(!one));
            prop_assert_eq!(config.is_majority(&subset(one)), has_quorum);
        }
    }
}
