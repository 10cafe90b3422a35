//! Hidden forwarders for renamed methods of [`Layout`]. They exist only for API compatibility.

use bytes::Bytes;

use super::layout::Layout;
use super::rebalance::{Reassignment, Rebalance, VoterSet};
use super::splits::ScanRange;
use super::token::Partition;

impl Layout {
    #[doc(hidden)]
    pub const fn course(&self) -> &Rebalance {
        self.rebalance()
    }

    #[doc(hidden)]
    pub fn shift(&self, partition: Partition) -> Option<&Reassignment> {
        self.reassignment(partition)
    }

    #[doc(hidden)]
    pub fn deciders(&self) -> VoterSet {
        self.voters()
    }

    #[doc(hidden)]
    pub fn segment_of_key(&self, routing: &Bytes, key: &[u8]) -> ScanRange {
        self.scan_range_of_key(routing, key)
    }

    #[doc(hidden)]
    pub fn segments_of_shard(&self, routing: &Bytes) -> Vec<ScanRange> {
        self.scan_ranges_of_shard(routing)
    }
}
