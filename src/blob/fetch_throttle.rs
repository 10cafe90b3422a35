//! The fetch throttle. It computes the pause after a fetch, which limits the impact of repair and
//! rebalancing on clients. The module performs no I/O.

use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::Monotonic;
use quorate_base::types::ByteCount;

/// Default limit on fetched bytes per second while the cluster is serving clients.
const DEFAULT_RATE_WITH_CLIENTS: ByteCount = ByteCount::mib(256);

/// The duration of an uncontended fetch, which waits only for round trips and one sync.
const UNCONTENDED_FETCH_TIME: Duration = Duration::from_millis(20);

/// Maximum pause after a slow fetch. A fetch that took much longer was probably waiting for an
/// unreachable node, not competing with clients.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Number of concurrent fetches for each disk, and at most. A fetch mostly waits for seeks and for
/// a sync, so few fetches would not reach the rate limit on hard disks.
const FETCHES_PER_DISK: usize = 8;
const FETCHES_MAX: usize = 128;

/// Number of concurrent fetches on a node with one disk, which also holds the metadata store.
const FETCHES_MIN: usize = 4;

/// The part of an operator's rate limit that justifies one concurrent fetch. A low limit indicates
/// a slow link, on which many concurrent fetches would time out.
const RATE_PER_FETCH: ByteCount = ByteCount::mib(2);

/// The inputs that determine a node's fetch rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchThrottle {
    /// The operator's limit in bytes per second, if any.
    pub(super) limit: Option<ByteCount>,
    /// Whether any node has served a client recently.
    pub(super) has_clients: bool,
}

impl FetchThrottle {
    /// Returns the number of concurrent fetches for a node with `disks` working disks.
    pub(super) fn concurrency(self, disks: usize) -> usize {
        let by_rate = self.limit.map_or(usize::MAX, |it| it.as_usize() / RATE_PER_FETCH.as_usize());
        let by_disks = if disks > 1 { disks.saturating_mul(FETCHES_PER_DISK) } else { 0 };
        by_disks.min(by_rate).clamp(FETCHES_MIN, FETCHES_MAX)
    }

    /// Returns the minimum time for fetching `bytes` at the applicable rate limit.
    pub(super) fn min_duration(self, bytes: ByteCount) -> Duration {
        let rate = self.limit.or(self.has_clients.then_some(DEFAULT_RATE_WITH_CLIENTS));
        let micros =
            rate.map_or(0, |rate| u128::from(bytes.0) * 1_000_000 / u128::from(rate.0.max(1)));
        Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    /// Returns the pause after a copy of `bytes` that lasted `elapsed` and ran alone.
    pub(super) fn pause_after(self, bytes: ByteCount, elapsed: Duration) -> Duration {
        self.min_duration(bytes).saturating_sub(elapsed).max(self.pause_for_clients(elapsed))
    }

    /// Returns the pause after a fetch that lasted `elapsed`. A slow fetch was competing with clients
    /// for disk, network or CPU, so the fetcher pauses for as long as the fetch was delayed.
    pub(super) fn pause_for_clients(self, elapsed: Duration) -> Duration {
        let waited = elapsed.saturating_sub(UNCONTENDED_FETCH_TIME).min(PAUSE_MAX);
        if self.has_clients { waited } else { Duration::ZERO }
    }
}

/// The schedule that divides a node's fetch rate among its concurrent transfers. The cost of a
/// transfer is its [`FetchThrottle::min_duration`].
#[derive(Default)]
pub(super) struct FetchPacer {
    /// The time by which the rate covers all transfers so far.
    busy_until: Mutex<Option<Monotonic>>,
}

impl FetchPacer {
    /// Counts a finished transfer, and returns the time before which its successor must not start.
    pub(super) fn charge(&self, started: Monotonic, cost: Duration) -> Monotonic {
        let mut busy_until = self.busy_until.lock();
        let start = busy_until.map_or(started, |until| until.max(started));
        *busy_until.insert(start + cost)
    }

    /// Counts a future transfer and returns its start, unless it cannot start within `period`.
    pub(super) fn reserve(&self, period: Range<Monotonic>, cost: Duration) -> Option<Monotonic> {
        let mut busy_until = self.busy_until.lock();
        let start = busy_until.map_or(period.start, |until| until.max(period.start));
        period.contains(&start).then(|| {
            *busy_until = Some(start + cost);
            start
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteCount, Duration, FetchThrottle};

    fn pause(throttle: FetchThrottle, mebibytes: u64, millis: u64) -> u128 {
        throttle.pause_after(ByteCount::mib(mebibytes), Duration::from_millis(millis)).as_millis()
    }

    #[test]
    fn idle_cluster_is_throttled_only_by_the_configured_limit() {
        let free = FetchThrottle { limit: None, has_clients: false };
        let limited = FetchThrottle { limit: Some(ByteCount::mib(64)), ..free };

        assert_eq!([pause(free, 64, 10), pause(free, 64, 900)], [0, 0]);
        assert_eq!([pause(limited, 64, 10), pause(limited, 64, 900)], [990, 100]);
    }

    #[test]
    fn slower_fetches_pause_longer_while_clients_are_active() {
        let throttle = FetchThrottle { limit: None, has_clients: true };

        assert_eq!(
            [10, 100, 420, 30_000].map(|elapsed| pause(throttle, 64, elapsed)),
            [240, 150, 400, 1_000]
        );
        assert_eq!(pause(throttle, 0, 15), 0);
    }
}
