//! The load that downloads experience, which postpones their hedges. A response that is late because
//! the processors or all disks are busy would be no faster from another node.
//!
//! # Failure handling
//!
//! - *The process lacks CPU time, or was paused.* Its timers fire late. A response passes through
//!   several tasks, each of which waits about as long, so a hedge waits for a multiple of that lag.
//! - *All disks or peers are busy.* A node is late only in comparison with the other nodes.
//! - *One disk or peer is slow.* It changes neither measurement, and is bypassed without delay.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::{Clock, Monotonic, timeout_at};
use quorate_base::types::{NodeId, SortSmall, SortedMap};

/// The lateness that a timer may have on an idle machine.
const LAG_MIN: Duration = Duration::from_millis(5);
/// The number of times that the request for a chunk and its response wait for a thread.
const HANDOFFS: u32 = 8;
const LAG_LIFETIME: Duration = Duration::from_secs(2);

/// The wait for a node, as a multiple of the time that other nodes take to respond.
pub(crate) const HEDGE_FACTOR: u32 = 3;
const RESPONSE_LIFETIME: Duration = Duration::from_secs(10);

/// The divisors of the steps by which a node's response time follows a slower and a faster response.
/// The estimate therefore stays near the slower responses.
const RISE_DIVISOR: u32 = 2;
const FALL_DIVISOR: u32 = 16;

/// The longest time by which load postpones a hedge.
const POSTPONEMENT_MAX: Duration = Duration::from_secs(4);

/// A duration and the time of its measurement.
type Sample = (Duration, Monotonic);

/// The recent load of one node or server.
pub(crate) struct ReadLoad {
    clock: Arc<dyn Clock>,
    /// The largest recent lateness of a timer.
    lag: Mutex<Option<Sample>>,
    /// The time that each node takes to deliver its part of a window.
    responses: Mutex<SortedMap<NodeId, Sample>>,
}

impl ReadLoad {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, lag: Mutex::default(), responses: Mutex::default() }
    }

    /// Records that `node` delivered its part of a window `latency` after it was asked.
    pub(crate) fn record_response(&self, node: NodeId, latency: Duration) {
        let (mut responses, now) = (self.responses.lock(), self.clock.monotonic());
        let recent = responses.get(&node).filter(|(_, time)| now.since(*time) < RESPONSE_LIFETIME);
        let usual = recent.map_or(latency, |&(usual, _)| {
            usual + latency.saturating_sub(usual) / RISE_DIVISOR
                - usual.saturating_sub(latency) / FALL_DIVISOR
        });
        responses.insert(node, (usual, now));
    }

    /// Returns how long a window may wait for the `awaited` nodes, judging by the other nodes.
    pub(crate) fn tolerated_wait(&self, awaited: impl Fn(NodeId) -> bool) -> Duration {
        let (mut responses, now) = (self.responses.lock(), self.clock.monotonic());
        responses.retain(|_, (_, time)| now.since(*time) < RESPONSE_LIFETIME);
        let others = responses.iter().filter(|(node, _)| !awaited(**node));
        let mut usual: Vec<Duration> = others.map(|(_, (usual, _))| *usual).collect();
        usual.sort_small();
        let median = usual.get(usual.len().saturating_sub(1) / 2).copied().unwrap_or_default();
        median.saturating_mul(HEDGE_FACTOR)
    }

    /// Awaits `response`, and returns `None` once a hedge is due. That is the case after `delay` or
    /// after the time that `tolerated` returns, whichever is longer, plus an allowance for lag.
    pub(crate) async fn await_response<F: Future + Unpin>(
        &self,
        mut response: F,
        delay: Duration,
        tolerated: impl Fn() -> Duration,
    ) -> Option<F::Output> {
        let (mut due, mut postponed) = (self.clock.monotonic() + delay, Duration::ZERO);
        loop {
            if let Some(response) = timeout_at(&*self.clock, due, &mut response).await {
                return Some(response);
            }
            let now = self.clock.monotonic();
            let for_lag = self.record_lag(now.since(due), now).saturating_mul(HANDOFFS);
            let total = for_lag.saturating_add(tolerated().saturating_sub(delay));
            let more = total.min(POSTPONEMENT_MAX).saturating_sub(postponed);
            if more.is_zero() {
                return None;
            }
            (due, postponed) = (now + more, postponed + more);
        }
    }

    /// Records the lateness of a timer, and returns the largest recent one.
    fn record_lag(&self, lag: Duration, now: Monotonic) -> Duration {
        let mut largest = self.lag.lock();
        let recent = largest.filter(|(_, time)| now.since(*time) < LAG_LIFETIME);
        *largest = recent.max((lag >= LAG_MIN).then_some((lag, now)));
        largest.map_or(Duration::ZERO, |(lag, _)| lag)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::future::join;
    use tokio::time::advance;

    use super::{Arc, Duration, LAG_LIFETIME, NodeId, RESPONSE_LIFETIME, ReadLoad};
    use quorate_base::env::OsClock;

    const fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    const fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    /// Returns the simulated time until a read from the node `awaited` is hedged, in steps of 10 ms.
    async fn hedged_after(load: &ReadLoad, awaited: u8) -> u128 {
        let started = load.clock.monotonic();
        let tolerated = || load.tolerated_wait(|it| it == node(awaited));
        assert_eq!(load.await_response(pending::<()>(), millis(50), tolerated).await, None);
        load.clock.monotonic().since(started).as_millis() / 10 * 10
    }

    #[tokio::test(start_paused = true)]
    async fn hedges_wait_longer_while_timers_fire_late() {
        let load = ReadLoad::new(Arc::new(OsClock::new()));
        assert_eq!(hedged_after(&load, 1).await, 50);

        let (paused, ()) = join(hedged_after(&load, 1), advance(millis(80))).await;

        assert_eq!(paused, 80 + 8 * 30);
        assert_eq!(hedged_after(&load, 2).await, 50 + 8 * 30, "all reads know of the lag");
        advance(LAG_LIFETIME).await;
        assert_eq!(hedged_after(&load, 1).await, 50);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_slowness_of_most_other_nodes_postpones_a_hedge() {
        let load = ReadLoad::new(Arc::new(OsClock::new()));
        for (number, latency) in [(1, 900), (2, 5), (3, 5)] {
            load.record_response(node(number), millis(latency));
        }
        assert_eq!([hedged_after(&load, 1).await, hedged_after(&load, 2).await], [50, 50]);

        [2, 3].into_iter().for_each(|number| load.record_response(node(number), millis(395)));

        assert_eq!(hedged_after(&load, 1).await, 3 * 200);
        advance(RESPONSE_LIFETIME).await;
        assert_eq!(hedged_after(&load, 1).await, 50);
    }
}
