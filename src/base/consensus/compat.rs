//! Hidden forwarders for renamed methods of the Paxos types. They exist only for API compatibility.

use crate::causality::HybridTime;

use super::acceptor::{Accepted, Acceptor, PartitionVoteState};
use super::ballot::{Ballot, BallotGenerator};
use super::cell::Content;
use super::operation::Change;
use super::proposer::Proposer;
use super::rules::Rules;
use super::voter_config::VoterConfig;

impl<V: Content> Acceptor<V> {
    #[doc(hidden)]
    pub fn standing(&self, partition_state: &PartitionVoteState) -> Option<&Accepted<V>> {
        self.current_value(partition_state)
    }
}

impl BallotGenerator {
    #[doc(hidden)]
    pub fn draw(&mut self, era: u32, now: HybridTime, above: HybridTime) -> Ballot {
        self.generate(era, now, above)
    }
}

impl<V: Clone + Eq, C: Change<V>, R: Rules> Proposer<V, C, R> {
    #[doc(hidden)]
    pub fn electorate(&self) -> &VoterConfig {
        self.voter_config()
    }
}
