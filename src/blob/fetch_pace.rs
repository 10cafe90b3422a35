//! How long a node rests after a fetch, so that clients do not feel repairs and moves (pure).

use std::time::Duration;

use crate::types::ByteCount;

/// Bytes that are fetched in a second at most while the cluster has clients, unless the operator says how many.
const RATE_BESIDE_CLIENTS: ByteCount = ByteCount::mib(256);

/// A fetch that takes no longer has waited for nothing but round trips and a sync.
const QUICK: Duration = Duration::from_millis(20);

/// A fetch that took much longer has waited for a node that is away.
const REST_MAX: Duration = Duration::from_secs(1);

/// What decides how fast a node fetches.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchPace {
    /// Bytes in a second, if the operator has set a limit.
    pub(super) limit: Option<ByteCount>,
    /// Whether any node has served a client of late.
    pub(super) has_clients: bool,
}

impl FetchPace {
    /// How long so many bytes take at least.
    pub(super) fn least_time(self, bytes: ByteCount) -> Duration {
        let rate = self.limit.or(self.has_clients.then_some(RATE_BESIDE_CLIENTS));
        let millis = rate.map_or(0, |rate| bytes.0.saturating_mul(1000) / rate.0.max(1));
        Duration::from_millis(millis)
    }

    /// The rest after so many bytes came in the time that it `took`. A slow fetch has waited for disks, links or processors
    /// that clients wait for too: these have them to themselves for as long again.
    pub(super) fn rest_after(self, bytes: ByteCount, took: Duration) -> Duration {
        let waited = took.saturating_sub(QUICK).min(REST_MAX);
        let for_clients = if self.has_clients { waited } else { Duration::ZERO };
        self.least_time(bytes).saturating_sub(took).max(for_clients)
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteCount, Duration, FetchPace};

    fn rest(pace: FetchPace, mebibytes: u64, millis: u64) -> u128 {
        pace.rest_after(ByteCount::mib(mebibytes), Duration::from_millis(millis)).as_millis()
    }

    #[test]
    fn without_clients_only_a_limit_that_is_set_holds_fetches_back() {
        let free = FetchPace { limit: None, has_clients: false };
        let limited = FetchPace { limit: Some(ByteCount::mib(64)), ..free };

        assert_eq!([rest(free, 64, 10), rest(free, 64, 900)], [0, 0]);
        assert_eq!([rest(limited, 64, 10), rest(limited, 64, 900)], [990, 100]);
    }

    #[test]
    fn beside_clients_a_node_rests_the_longer_the_slower_its_fetches_are() {
        let pace = FetchPace { limit: None, has_clients: true };

        assert_eq!([10, 100, 420, 30_000].map(|took| rest(pace, 64, took)), [240, 150, 400, 1_000]);
        assert_eq!(rest(pace, 0, 15), 0);
    }
}
