//! Tracking of the open exchanges that peers have started with this node, with each peer's purge
//! watermark at the start. The watermark is stored per exchange, because a peer may run two
//! exchanges at once and may purge again before they end.

use std::collections::{BTreeMap, VecDeque};

use crate::causality::HybridTime;
use crate::ring::Partition;
use crate::types::NodeId;

/// The maximum number of open exchanges per partition and peer. Beyond it, the oldest exchange is
/// assumed to have been aborted.
const REMEMBERED_MAX: usize = 4;

/// The state of an exchange at its start.
#[derive(Clone, Copy, Debug)]
struct Opening {
    /// The ID that the peer gave the exchange.
    exchange: HybridTime,
    /// The peer's purge watermark.
    floor: HybridTime,
}

/// The exchanges that were opened since this node started and have not ended.
#[derive(Default)]
pub(super) struct Begun {
    openings: BTreeMap<(Partition, NodeId), VecDeque<Opening>>,
}

impl Begun {
    /// Records the start of an exchange with a peer whose purge watermark is `floor`.
    pub(super) fn note(
        &mut self,
        with: (Partition, NodeId),
        exchange: HybridTime,
        floor: HybridTime,
    ) {
        let openings = self.openings.entry(with).or_default();
        if openings.len() >= REMEMBERED_MAX {
            openings.pop_front();
        }
        openings.push_back(Opening { exchange, floor });
    }

    /// Ends an exchange and returns the watermark from its start, or `None` if the exchange is
    /// unknown. Peers on an older release send no exchange ID. Their oldest exchange is ended,
    /// which has the lowest watermark.
    pub(super) fn end(
        &mut self,
        with: (Partition, NodeId),
        exchange: HybridTime,
    ) -> Option<HybridTime> {
        let openings = self.openings.get_mut(&with)?;
        let place = openings.iter().position(|opening| opening.exchange == exchange)?;
        let ended = openings.remove(place)?;
        if openings.is_empty() {
            self.openings.remove(&with);
        }
        Some(ended.floor)
    }
}

#[cfg(test)]
mod tests {
    use super::{Begun, REMEMBERED_MAX};
    use crate::causality::HybridTime;
    use crate::ring::Partition;
    use crate::types::NodeId;

    const WITH: (Partition, NodeId) = (Partition(3), NodeId::from_bytes([1; 16]));

    #[test]
    fn an_exchange_ends_with_the_floor_that_it_began_with_though_another_began_since() {
        let (first, second) = (HybridTime(1), HybridTime(2));
        let mut begun = Begun::default();
        begun.note(WITH, first, HybridTime(10));
        begun.note(WITH, second, HybridTime(20));

        assert_eq!(begun.end(WITH, first), Some(HybridTime(10)));
        assert_eq!(begun.end(WITH, first), None, "the exchange has already ended");
        assert_eq!(begun.end(WITH, second), Some(HybridTime(20)));
        assert!(begun.openings.is_empty());
    }

    #[test]
    fn exchanges_that_are_broken_off_are_forgotten() {
        let mut begun = Begun::default();
        for exchange in 0..100 {
            begun.note(WITH, HybridTime(exchange), HybridTime(7));
        }

        assert_eq!(begun.openings[&WITH].len(), REMEMBERED_MAX);
        assert_eq!(begun.end(WITH, HybridTime(0)), None);
        assert_eq!(begun.end(WITH, HybridTime(99)), Some(HybridTime(7)));
    }
}
