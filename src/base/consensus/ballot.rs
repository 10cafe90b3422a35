//! Ballots, which uniquely identify and order the Paxos rounds of a key.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::causality::{HybridTime, Stamp};
use crate::types::NodeId;

/// The identifier of one Paxos round of one key.
///
/// A ballot must never be generated twice, because two values under one ballot break safety (rule
/// 1). The serial number counts the ballots of one process, independently of the clock. The boot
/// counter, which is fsynced at startup, distinguishes the processes of one node, and a node ID is
/// never reused on another disk. The triple (node, boot, serial) is therefore unique. The time only
/// makes the order follow the wall clock when clocks agree.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The bucket epoch, which tracks changes of the consistency level. A later epoch supersedes an
    /// earlier one regardless of the timestamps (rule 13).
    #[serde(rename = "e")]
    pub era: u32,
    /// The start time of the round, advanced past any ballot or fence that it must exceed.
    #[serde(rename = "t")]
    pub time: HybridTime,
    /// The proposing node.
    #[serde(rename = "n")]
    pub node: NodeId,
    /// The boot counter of the proposing node.
    #[serde(rename = "b")]
    pub boot: u32,
    /// The sequence number of the ballot within that boot, starting at 1.
    #[serde(rename = "s")]
    pub serial: u64,
}

impl Ballot {
    /// A ballot below all generated ballots. It is an acceptor's initial promise.
    pub const NONE: Self =
        Self { era: 0, time: HybridTime(0), node: NodeId::from_bytes([0; 16]), boot: 0, serial: 0 };

    /// Returns the ballot for a last-write-wins write from before its bucket became strong (rule
    /// 13). These ballots preserve the last-write-wins order within their bucket epoch, so the
    /// first Paxos round adopts the latest write. `boot` and `counter` come from the write's dot,
    /// and distinguish writes that got the same timestamp before and after a crash.
    #[must_use]
    pub const fn legacy(era: u32, stamp: Stamp, boot: u32, counter: u64) -> Self {
        Self { era, time: stamp.time, node: stamp.node, boot, serial: counter }
    }
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { era, time, node, boot, serial } = self;
        write!(f, "{era}/{time:?}/{}.{boot}.{serial}", node.short())
    }
}

/// The ballot generator. Each process has exactly one, which all of its rounds share.
#[derive(Debug)]
pub struct BallotGenerator {
    node: NodeId,
    boot: u32,
    serial: u64,
}

impl BallotGenerator {
    /// Creates the generator for one boot of a node. `boot` must already be on stable storage, or a
    /// ballot could be generated twice.
    #[must_use]
    pub const fn new(node: NodeId, boot: u32) -> Self {
        Self { node, boot, serial: 0 }
    }

    /// Generates a unique ballot in bucket epoch `era` with a time later than `above`. `above` is
    /// the highest time that acceptors reported when they rejected the operation's earlier
    /// attempts.
    ///
    /// `now` is the node's hybrid clock, whereas `above` comes from peers. Even if `above` is far
    /// in the future, it affects only this ballot and never advances the clock (rule 2).
    pub fn generate(&mut self, era: u32, now: HybridTime, above: HybridTime) -> Ballot {
        let time = now.max(HybridTime(above.0.saturating_add(1)));
        self.serial = self.serial.saturating_add(1);
        Ballot { era, time, node: self.node, boot: self.boot, serial: self.serial }
    }
}

#[cfg(test)]
impl Ballot {
    /// Returns a test ballot that is determined by `time` alone.
    pub(super) const fn at(time: u64) -> Self {
        Self { time: HybridTime(time), serial: time, ..Self::NONE }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::{Ballot, BallotGenerator};
    use crate::causality::{HybridTime, Stamp};
    use crate::types::NodeId;

    fn node(name: u8) -> NodeId {
        NodeId::from_bytes([name; 16])
    }

    proptest! {
        /// Ballots stay unique even if clocks stall, jump back or are pushed ahead.
        #[test]
        fn ballots_are_unique(
            steps in prop::collection::vec((0_u8..3, 0_u32..2, 0_u64..4, 0_u64..4, 0_u8..8), 1..200),
        ) {
            let mut boots = [0_u32; 3];
            let mut generators = [0_u8, 1, 2].map(|name| BallotGenerator::new(node(name), 0));
            let mut generated = BTreeSet::new();
            for (proposer, era, now, above, restart) in steps {
                let (generator, boot) = (&mut generators[usize::from(proposer)], &mut boots[usize::from(proposer)]);
                if restart == 0 {
                    *boot += 1;
                    *generator = BallotGenerator::new(node(proposer), *boot);
                }

                let ballot = generator.generate(era, HybridTime(now), HybridTime(above));

                prop_assert!(generated.insert(ballot));
                prop_assert!(ballot.time > HybridTime(above) && ballot.time >= HybridTime(now));
            }
        }

        #[test]
        fn ballots_order_by_bucket_epoch_then_time(
            a in (0_u32..3, 0_u64..3, 0_u8..3, 0_u32..3, 0_u64..3),
            b in (0_u32..3, 0_u64..3, 0_u8..3, 0_u32..3, 0_u64..3),
        ) {
            let ballot = |(era, time, name, boot, serial): (u32, u64, u8, u32, u64)| Ballot {
                era, time: HybridTime(time), node: node(name), boot, serial,
            };

            prop_assert_eq!(ballot(a).cmp(&ballot(b)), a.cmp(&b));
            prop_assert!(ballot(a) >= Ballot::NONE);
        }
    }

    #[test]
    fn later_bucket_epoch_supersedes_a_future_timestamp() {
        let stamp = Stamp { time: HybridTime(u64::MAX), node: node(9) };

        let old = Ballot::legacy(0, stamp, 4, 7);
        let round = BallotGenerator::new(node(1), 1).generate(1, HybridTime(5), HybridTime(0));

        assert!(round > old && old > Ballot::NONE);
    }

    #[test]
    fn different_boots_generate_different_ballots() {
        let [mut before, mut after] = [1, 2].map(|boot| BallotGenerator::new(node(1), boot));

        let first = before.generate(1, HybridTime(5), HybridTime(0));
        let again = after.generate(1, HybridTime(5), HybridTime(0));

        assert_ne!(first, again);
    }
}
