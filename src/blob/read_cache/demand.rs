//! The detection of popular bodies, whose bytes several requests want. The module performs no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_base::env::Monotonic;
use quorate_base::types::ExtentId;

/// The length from which a request is large. Such a request is popular as soon as it repeats a
/// download in progress.
const LARGE_BYTES_MIN: u64 = 4 << 20;

/// The number of repeated requests, and the period for them, that make a request popular.
const LARGE_REPEATS: (usize, Duration) = (2, Duration::from_secs(10));
const SMALL_REPEATS: (usize, Duration) = (7, Duration::from_secs(1));

/// Maximum number of tracked bodies, and of tracked requests for each body.
const BODIES_MAX: usize = 4_096;
const REQUESTS_MAX: usize = 32;

/// The recent requests for the bodies that this node or server serves.
#[derive(Default)]
pub(super) struct Demand {
    /// The bodies, by their first extent.
    bodies: BTreeMap<ExtentId, BodyDemand>,
    /// The bytes requested from all bodies, as a wrapping count.
    traffic: u64,
}

#[derive(Default)]
struct BodyDemand {
    /// The latest ranges, each with the flag of its download while that is in progress.
    requests: VecDeque<(Range<u64>, Weak<AtomicBool>)>,
    /// The times of the latest requests that repeated an earlier one.
    repeats: VecDeque<Monotonic>,
    requested_bytes: u64,
    /// The value of [`Demand::traffic`] before the last request.
    last_traffic: u64,
}

impl Demand {
    /// Counts a request for `range` of a body, which is given by its first extent and its length.
    /// Returns a flag that is set now or later if the download should use the cache.
    pub(super) fn count(
        &mut self,
        (id, length): (ExtentId, u64),
        range: &Range<u64>,
        now: Monotonic,
        cache_bytes: u64,
    ) -> Arc<AtomicBool> {
        if self.bodies.len() >= BODIES_MAX && !self.bodies.contains_key(&id) {
            // Ids are random, so this evicts a random body.
            let next = self.bodies.range(id..).chain(&self.bodies).next().map_or(id, |it| *it.0);
            self.bodies.remove(&next);
        }
        let body = self.bodies.entry(id).or_default();
        // The cache would have evicted the bytes of the last request by now. A working set that
        // exceeds the cache therefore bypasses it.
        if self.traffic.wrapping_sub(body.last_traffic) > cache_bytes {
            body.requests.retain(|(_, download)| download.strong_count() > 0);
            body.repeats.clear();
            body.requested_bytes = 0;
        }
        body.last_traffic = self.traffic;
        self.traffic = self.traffic.wrapping_add(length_of(range));
        body.count(length, range, now)
    }
}

impl BodyDemand {
    fn count(&mut self, length: u64, range: &Range<u64>, now: Monotonic) -> Arc<AtomicBool> {
        let mut repeated = self.requests.iter().filter(|(earlier, _)| overlaps(earlier, range));
        if self.requested_bytes >= length || repeated.clone().next().is_some() {
            self.repeats.truncate(SMALL_REPEATS.0 - 1);
            self.repeats.push_front(now);
        }
        let has = |(count, period): (usize, Duration)| {
            self.repeats.get(count - 1).is_some_and(|time| now.since(*time) < period)
        };
        let is_popular = match length_of(range) >= LARGE_BYTES_MIN {
            true => has(LARGE_REPEATS) || repeated.any(|(_, download)| download.strong_count() > 0),
            false => has(SMALL_REPEATS),
        };
        if is_popular {
            let downloads = self.requests.iter().filter_map(|(_, download)| download.upgrade());
            downloads.for_each(|flag| flag.store(true, Ordering::Relaxed));
        }
        let flag = Arc::new(AtomicBool::new(is_popular));
        self.requested_bytes = self.requested_bytes.saturating_add(length_of(range));
        self.requests.truncate(REQUESTS_MAX - 1);
        self.requests.push_front((range.clone(), Arc::downgrade(&flag)));
        flag
    }
}

const fn length_of(range: &Range<u64>) -> u64 {
    range.end.saturating_sub(range.start)
}

/// Returns whether the ranges share more than half of the shorter one. Adjacent ranges of an
/// encrypted body share a cipher block, which must not count.
fn overlaps(one: &Range<u64>, other: &Range<u64>) -> bool {
    let shared = one.start.max(other.start)..one.end.min(other.end);
    length_of(&shared) > length_of(one).min(length_of(other)) / 2
}

#[cfg(test)]
mod tests {
    use super::{
        Arc, AtomicBool, BODIES_MAX, Demand, Duration, ExtentId, Monotonic, Ordering, Range,
    };

    /// Requests a range, in MiB, of a body of 1 GiB. The cache has 64 MiB.
    fn request(demand: &mut Demand, body: u128, range: Range<u64>, second: u64) -> Arc<AtomicBool> {
        let body = (ExtentId::from_bytes(body.to_le_bytes()), 1 << 30);
        let now = Monotonic(Duration::from_secs(second));
        demand.count(body, &(range.start << 20..range.end << 20), now, 64 << 20)
    }

    #[test]
    fn small_range_is_popular_until_demand_drops() {
        let mut demand = Demand::default();
        let mut is_popular = |second| request(&mut demand, 1, 0..1, second).load(Ordering::Relaxed);

        assert_eq!((0..100).filter(|_| !is_popular(0)).count(), 7);
        assert!(!is_popular(2));
    }

    #[test]
    fn parts_of_one_download_are_not_popular_until_a_second_client_arrives() {
        let mut demand = Demand::default();
        let parts = [0..9, 8..17, 16..24].map(|range| request(&mut demand, 1, range, 0));
        assert!(parts.iter().all(|flag| !flag.load(Ordering::Relaxed)));

        request(&mut demand, 1, 0..1_024, 0);

        assert!(parts.iter().all(|flag| flag.load(Ordering::Relaxed)));
    }

    #[test]
    fn working_set_that_exceeds_the_cache_bypasses_it() {
        for bodies in [9, 5_000] {
            let mut demand = Demand::default();
            for number in 0..10_000 {
                assert!(!request(&mut demand, number % bodies, 0..8, 0).load(Ordering::Relaxed));
            }
            assert!(demand.bodies.len() <= BODIES_MAX);
        }
    }
}
