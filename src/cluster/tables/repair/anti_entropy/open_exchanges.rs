//! Tracking of the open anti-entropy exchanges that peers have started with this node. Each entry
//! holds the peer's purge watermark at the start of the exchange. The watermark is stored per
//! exchange, because a peer may run two exchanges at once and may purge again before they end.

use std::collections::{BTreeMap, VecDeque};

use crate::tables::replica::purge_watermarks::PurgeWatermarks;
use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;

/// The maximum number of open exchanges per partition and peer. Beyond it, the oldest exchange is
/// assumed to have been aborted.
const OPEN_EXCHANGES_MAX: usize = 4;

/// The state of an exchange at its start.
#[derive(Clone, Copy, Debug)]
struct ExchangeStart {
    /// The ID that the peer gave the exchange.
    exchange: HybridTime,
    /// The peer's purge watermark.
    watermark: PurgeWatermarks,
}

/// The exchanges that were opened since this node started and have not ended.
#[derive(Default)]
pub(super) struct OpenExchanges {
    openings: BTreeMap<(Partition, NodeId), VecDeque<ExchangeStart>>,
}

impl OpenExchanges {
    /// Records the start of an exchange with a peer whose purge watermark is `watermark`.
    pub(super) fn start(
        &mut self,
        key: (Partition, NodeId),
        exchange: HybridTime,
        watermark: PurgeWatermarks,
    ) {
        let openings = self.openings.entry(key).or_default();
        if openings.len() >= OPEN_EXCHANGES_MAX {
            openings.pop_front();
        }
        openings.push_back(ExchangeStart { exchange, watermark });
    }

    /// Ends an exchange and returns the watermark from its start, or `None` if the exchange is
    /// unknown.
    pub(super) fn end(
        &mut self,
        key: (Partition, NodeId),
        exchange: HybridTime,
    ) -> Option<PurgeWatermarks> {
        let openings = self.openings.get_mut(&key)?;
        let index = openings.iter().position(|opening| opening.exchange == exchange)?;
        let ended = openings.remove(index)?;
        if openings.is_empty() {
            self.openings.remove(&key);
        }
        Some(ended.watermark)
    }
}

#[cfg(test)]
mod tests {
    use super::{OPEN_EXCHANGES_MAX, OpenExchanges};
    use quorate_base::causality::HybridTime;
    use quorate_base::ring::Partition;
    use quorate_base::types::NodeId;

    const KEY: (Partition, NodeId) = (Partition(3), NodeId::from_bytes([1; 16]));

    #[test]
    fn overlapping_exchanges_keep_their_own_watermarks() {
        let (first, second) = (HybridTime(1), HybridTime(2));
        let mut exchanges = OpenExchanges::default();
        exchanges.start(KEY, first, HybridTime(10).into());
        exchanges.start(KEY, second, HybridTime(20).into());

        assert_eq!(exchanges.end(KEY, first), Some(HybridTime(10).into()));
        assert_eq!(exchanges.end(KEY, first), None, "the exchange has already ended");
        assert_eq!(exchanges.end(KEY, second), Some(HybridTime(20).into()));
        assert!(exchanges.openings.is_empty());
    }

    #[test]
    fn aborted_exchanges_are_evicted() {
        let mut exchanges = OpenExchanges::default();
        for exchange in 0..100 {
            exchanges.start(KEY, HybridTime(exchange), HybridTime(7).into());
        }

        assert_eq!(exchanges.openings[&KEY].len(), OPEN_EXCHANGES_MAX);
        assert_eq!(exchanges.end(KEY, HybridTime(0)), None);
        assert_eq!(exchanges.end(KEY, HybridTime(99)), Some(HybridTime(7).into()));
    }
}
