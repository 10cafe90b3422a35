//! The running sums of a partition's Merkle leaves, from which a replica derives its *digest*
//! without reading its disk.
//!
//! Replicas apply a write at different moments, so their sums rarely agree under load. A digest
//! therefore omits the writes whose timestamps are at or after a cutoff that both replicas use.
//!
//! # Invariants
//! 1. A known total equals the sum of the stored leaves once all counted changes are committed.
//! 2. The recent writes take bounded memory, whatever their timestamps.

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::types::SortedMap;

/// The greatest distance in seconds between the local clock and a write that a digest can omit.
const RECENT_SECONDS: u64 = 8;

/// The amounts that one change adds to the leaves, each with its replication factor. An unused entry
/// has the amount 0.
pub(super) type LeafDeltas = [(u8, u128); 2];

/// The sum of the leaves of all tables, by replication factor.
pub(in crate::tables) type LeafTotals = SortedMap<u8, u128>;

/// The rows that a digest covers.
#[derive(Clone, Copy, Debug)]
pub(in crate::tables) struct DigestScope {
    /// The lowest replication factor.
    pub(in crate::tables) min_factor: u8,
    /// The first omitted second, counted from the Unix epoch.
    pub(in crate::tables) cutoff: u64,
}

/// The digest of one replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tables) struct PartitionDigest {
    pub(in crate::tables) sum: u128,
    /// Whether no write was omitted.
    pub(in crate::tables) is_complete: bool,
}

/// The sums of one partition.
#[derive(Default)]
pub(super) struct RunningSums {
    /// The totals, or `None` until the stored leaves have been read.
    pub(super) totals: Option<LeafTotals>,
    /// The share of the recent writes in the totals, by second and replication factor.
    recent: SortedMap<(u64, u8), u128>,
}

impl RunningSums {
    /// Adds a change. `written` is the timestamp of the write that caused it, if there is one.
    pub(super) fn add(&mut self, deltas: LeafDeltas, written: Option<HybridTime>, now: UnixMillis) {
        let is_recent = |second: u64| second.abs_diff(now.0 / 1_000) <= RECENT_SECONDS;
        let second = written.map(|time| time.millis() / 1_000).filter(|it| is_recent(*it));
        for (n, amount) in deltas.into_iter().filter(|(_, amount)| *amount != 0) {
            if let Some(totals) = &mut self.totals {
                let total = totals.entry(n).or_default();
                *total = total.wrapping_add(amount);
            }
            let Some(second) = second else { continue };
            if let Some(share) = self.recent.get_mut(&(second, n)) {
                *share = share.wrapping_add(amount);
            } else {
                self.recent.retain(|(second, _), _| is_recent(*second));
                self.recent.insert((second, n), amount);
            }
        }
    }

    /// Returns the digest, or `None` if the totals are unknown.
    pub(super) fn digest(&self, scope: DigestScope) -> Option<PartitionDigest> {
        let shared = self.totals.as_ref()?.iter().filter(|(n, _)| **n >= scope.min_factor);
        let sum = shared.fold(0_u128, |sum, (_, total)| sum.wrapping_add(*total));
        let mut digest = PartitionDigest { sum, is_complete: true };
        // The upper bound keeps a clock that was set back from hiding writes until it has caught up.
        let omitted = scope.cutoff..=scope.cutoff.saturating_add(2 * RECENT_SECONDS);
        for ((second, n), share) in self.recent.iter() {
            if omitted.contains(second) && *n >= scope.min_factor {
                digest =
                    PartitionDigest { sum: digest.sum.wrapping_sub(*share), is_complete: false };
            }
        }
        Some(digest)
    }
}

#[cfg(test)]
mod tests {
    use super::{DigestScope, LeafTotals, PartitionDigest, RunningSums};
    use quorate_base::causality::HybridTime;
    use quorate_base::env::UnixMillis;

    fn empty() -> RunningSums {
        RunningSums { totals: Some(LeafTotals::default()), ..RunningSums::default() }
    }

    fn write(sums: &mut RunningSums, delta: (u8, u128), second: u64, now: u64) {
        let written = HybridTime::from_millis(second * 1_000);
        sums.add([delta, (0, 0)], Some(written), UnixMillis(now * 1_000));
    }

    fn digest(sums: &RunningSums, min_factor: u8, cutoff: u64) -> (u128, bool) {
        let PartitionDigest { sum, is_complete } =
            sums.digest(DigestScope { min_factor, cutoff }).unwrap();
        (sum, is_complete)
    }

    #[test]
    fn digest_omits_unshared_trees_and_writes_from_the_cutoff_on() {
        let mut sums = empty();
        write(&mut sums, (3, 1), 100, 101);
        write(&mut sums, (5, 10), 100, 101);
        write(&mut sums, (3, 100), 101, 101);

        assert_eq!(digest(&sums, 1, 102), (111, true));
        assert_eq!(digest(&sums, 1, 101), (11, false));
        assert_eq!(digest(&sums, 4, 101), (10, true));
    }

    #[test]
    fn wrong_clock_hides_no_write_and_grows_no_memory() {
        let mut sums = empty();
        write(&mut sums, (3, 1), 5_000, 100);
        write(&mut sums, (3, 10), 5_000, 5_000);
        assert_eq!(digest(&sums, 1, 100), (11, true));

        (0..1_000).for_each(|second| write(&mut sums, (3, 1), second, second));

        assert!(sums.recent.iter().count() <= 17);
    }
}
