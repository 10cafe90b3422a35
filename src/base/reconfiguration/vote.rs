//! The rule for merging another replica's Paxos state for one key into a joining replica.

use crate::consensus::Ballot;

/// One replica's accepted and promised ballots for a key. They may date from an earlier epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The ballot of the accepted value, if there is one.
    pub accepted: Option<Ballot>,
    /// The highest promised ballot.
    pub promised: Ballot,
}

impl Vote {
    /// Returns whether a joining replica may merge both states and then vote with the result.
    ///
    /// The merge is unsafe if one replica has not seen the other replica's accepted value and has
    /// promised a ballot later than that value's ballot. The promised round may have built on a
    /// different value, and some replica may have accepted the result of that round. The unseen
    /// value must therefore not gain a vote by being copied. The counting replicas first rewrite
    /// the key at a later ballot, which removes the conflict.
    #[must_use]
    pub fn agrees(self, other: Self) -> bool {
        let (older, newer) = match self.accepted < other.accepted {
            true => (self, other),
            false => (other, self),
        };
        older.accepted == newer.accepted || Some(older.promised) <= newer.accepted
    }
}

#[cfg(test)]
mod tests {
    use super::Vote;
    use crate::causality::HybridTime;
    use crate::consensus::Ballot;

    fn vote(accepted: u64, promised: u64) -> Vote {
        let at = |time| Ballot { time: HybridTime(time), ..Ballot::NONE };
        Vote { accepted: (accepted > 0).then(|| at(accepted)), promised: at(promised) }
    }

    #[test]
    fn value_below_an_unaware_promise_is_not_merged() {
        for (one, other, agree) in [
            (vote(3, 3), vote(1, 5), false),
            (vote(3, 3), vote(0, 5), false),
            (vote(3, 3), vote(1, 3), true),
            (vote(3, 5), vote(1, 1), true),
            (vote(3, 5), vote(3, 3), true),
            (vote(0, 5), vote(0, 0), true),
        ] {
            assert_eq!((one.agrees(other), other.agrees(one)), (agree, agree), "{one:?} {other:?}");
        }
    }
}
