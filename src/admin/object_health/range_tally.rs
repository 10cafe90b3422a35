//! Object counts that distinguish the ranges of a split shard. This module performs no I/O.
//!
//! Different nodes scan the ranges of one shard, so their counts must be added. Two nodes may also
//! have scanned the same keys, before and after a split, and those keys must count only once.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::ring::ScanRange;
use quorate_registry::ShardId;

use super::tally::{ShardTally, Tally};

/// The keys of one range at the time of its scan.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ScannedRange {
    shard: ShardId,
    start: Bytes,
    end: Option<Bytes>,
}

impl ScannedRange {
    /// Returns whether `later`, which does not start before this range, overlaps it.
    fn reaches(&self, later: &Self) -> bool {
        self.shard == later.shard && self.end.as_ref().is_none_or(|end| later.start < *end)
    }
}

/// The unreadable and lost objects of each range that has any.
pub(super) type RangeCounts = BTreeMap<ScannedRange, ShardTally>;

/// A tally in which the ranges of split shards are not yet summed up.
#[derive(Clone, Debug, Default)]
pub(super) struct RangeTally {
    /// The totals, and the counts of the shards that were scanned as a whole.
    pub(super) base: Tally,
    pub(super) ranges: RangeCounts,
}

impl RangeTally {
    pub(super) fn unknown() -> Self {
        Self { base: Tally::unknown(), ranges: RangeCounts::new() }
    }

    pub(super) fn is_clean(&self) -> bool {
        self.base.is_clean() && self.ranges.is_empty()
    }

    /// Adds `counts` to a scan range of `shard`.
    pub(super) fn add(&mut self, shard: ShardId, scan_range: &ScanRange, counts: ShardTally) {
        if counts == ShardTally::default() {
            return;
        }
        let range =
            ScannedRange { shard, start: scan_range.start.clone(), end: scan_range.end.clone() };
        match scan_range.is_whole_shard() {
            true => self.base.shards.entry(shard).or_default().add(counts),
            false => self.ranges.entry(range).or_default().add(counts),
        }
    }

    /// Works like [`Tally::add_node`].
    pub(super) fn add_node(&mut self, other: &Self) {
        self.base.add_node(&other.base);
        self.raise_ranges(&other.ranges);
    }

    /// Works like [`Tally::raise_to`].
    pub(super) fn raise_to(&mut self, running: &Self) {
        self.base.raise_to(&running.base);
        self.raise_ranges(&running.ranges);
    }

    fn raise_ranges(&mut self, other: &RangeCounts) {
        for (range, counts) in other {
            self.ranges.entry(range.clone()).or_default().raise_to(*counts);
        }
    }

    /// Works like [`Tally::only_lost`].
    pub(super) fn only_lost(&self) -> Self {
        let lost = self.ranges.iter().filter_map(|(at, it)| Some((at.clone(), it.only_lost()?)));
        Self { base: self.base.only_lost(), ranges: lost.collect() }
    }

    /// Returns the counts by shard. Overlapping ranges contribute their highest count.
    pub(super) fn total(&self) -> Tally {
        let mut disjoint: Vec<(ScannedRange, ShardTally)> = Vec::new();
        for (range, counts) in &self.ranges {
            match disjoint.last_mut().filter(|(last, _)| last.reaches(range)) {
                Some((last, highest)) => {
                    last.end = last.end.take().zip(range.end.clone()).map(|(a, b)| a.max(b));
                    highest.raise_to(*counts);
                }
                None => disjoint.push((range.clone(), *counts)),
            }
        }
        let mut sums: BTreeMap<ShardId, ShardTally> = BTreeMap::new();
        for (range, counts) in disjoint {
            sums.entry(range.shard).or_default().add(counts);
        }
        let mut total = self.base.clone();
        for (shard, sum) in sums {
            total.shards.entry(shard).or_default().raise_to(sum);
        }
        total
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{RangeTally, ScanRange, ShardId, ShardTally};
    use quorate_base::ring::Partition;
    use quorate_base::types::BucketId;

    /// Returns the lost objects after merging the reports of several nodes.
    fn lost(reports: &[(&'static str, Option<&'static str>, u64)]) -> u64 {
        let shard = ShardId { bucket: BucketId::from_bytes([1; 16]), index: 0 };
        let mut total = RangeTally::default();
        for &(start, end, lost) in reports {
            let (start, end) = (Bytes::from(start), end.map(Bytes::from));
            let scan_range =
                ScanRange { partition: Partition(0), routing: Bytes::new(), start, end };
            let mut node = RangeTally::default();
            node.add(shard, &scan_range, ShardTally { lost, ..ShardTally::default() });
            total.add_node(&node);
        }
        total.total().lost()
    }

    #[test]
    fn ranges_are_summed_and_keys_that_two_nodes_scanned_count_once() {
        assert_eq!(lost(&[("", Some("g"), 1), ("g", Some("p"), 2), ("p", None, 4)]), 7);
        assert_eq!(lost(&[("", Some("g"), 1), ("", Some("g"), 1)]), 1);
        assert_eq!(lost(&[("", None, 7), ("", Some("g"), 1), ("g", None, 6)]), 7);
        let across_a_split =
            [("", Some("g"), 1), ("g", None, 6), ("g", Some("p"), 2), ("p", None, 4)];
        assert_eq!(lost(&across_a_split), 7);
    }
}
