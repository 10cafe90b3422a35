//! The fetch throttle. It computes the pause after a fetch, which limits the impact of repair and
//! rebalancing on clients. The module performs no I/O.

use std::time::Duration;

use quorate_base::types::ByteCount;

/// Default limit on fetched bytes per second while the cluster is serving clients.
const DEFAULT_RATE_WITH_CLIENTS: ByteCount = ByteCount::mib(256);

/// The duration of an uncontended fetch, which waits only for round trips and one sync.
const UNCONTENDED_FETCH_TIME: Duration = Duration::from_millis(20);

/// Maximum pause after a slow fetch. A fetch that took much longer was probably waiting for an
/// unreachable node, not competing with clients.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The inputs that determine a node's fetch rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchThrottle {
    /// The operator's limit in bytes per second, if any.
    pub(super) limit: Option<ByteCount>,
    /// Whether any node has served a client recently.
    pub(super) has_clients: bool,
}

impl FetchThrottle {
    /// Returns the minimum time for fetching `bytes` at the applicable rate limit.
    pub(super) fn min_duration(self, bytes: ByteCount) -> Duration {
        let rate = self.limit.or(self.has_clients.then_some(DEFAULT_RATE_WITH_CLIENTS));
        let millis = rate.map_or(0, |rate| bytes.0.saturating_mul(1000) / rate.0.max(1));
        Duration::from_millis(millis)
    }

    /// Returns the pause after a fetch of `bytes` that lasted `elapsed`. A slow fetch was competing
    /// with clients for disk, network or CPU, so the fetcher pauses for as long as the fetch was
    /// delayed.
    pub(super) fn pause_after(self, bytes: ByteCount, elapsed: Duration) -> Duration {
        let waited = elapsed.saturating_sub(UNCONTENDED_FETCH_TIME).min(PAUSE_MAX);
        let for_clients = if self.has_clients { waited } else { Duration::ZERO };
        self.min_duration(bytes).saturating_sub(elapsed).max(for_clients)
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
