//! The hedging policy for reads of replicated bodies. It decides when a second replica is asked for
//! a chunk, and which nodes are asked last. The module performs no I/O.
//!
//! # Failure handling
//!
//! - *One disk is slow.* Other replicas answer promptly. Such hedges are refunded, so the budget
//!   does not run out, regardless of the share of reads that reach the slow disk.
//! - *All disks are busy.* Hedges would add to the load. The delay grows, and the budget limits
//!   them to one for every [`HEDGE_COST`] reads.
//! - *The gateway lacks CPU time.* `read_load.rs` postpones its hedges.
//! - *A whole node is slow.* It loses several races in a row, and is then asked last for a while.
//! - *A peer delivers every chunk slowly, but within the delay.* Downloads move to a peer that was
//!   much faster, or whose pace is unknown.

use std::time::Duration;

use quorate_base::env::Monotonic;
use quorate_base::types::{NodeId, SortedMap};

use super::stragglers::{CHUNK_TIME_MAX, STRAGGLER_PERIOD};

/// The shortest hedge delay. A hard disk with a short queue answers within it.
pub(super) const DELAY_MIN: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_millis(300);

/// The changes of the delay after a slower and after a faster response. They balance when the delay
/// is the 95th percentile of the response times.
const DELAY_INCREASE: Duration = Duration::from_millis(19);
const DELAY_DECREASE: Duration = Duration::from_millis(1);

/// The number of reads that pay for one hedge.
const HEDGE_COST: u32 = 10;

/// The largest budget, which allows a burst of 32 hedges.
const BUDGET_MAX: u32 = 32 * HEDGE_COST;

/// The number of consecutive lost races after which a node is asked last for [`AVOIDANCE`].
const LOSSES_MAX: u32 = 3;
const AVOIDANCE: Duration = Duration::from_secs(5);

/// The hedge delay, the budget and the slow nodes, as one gateway sees them.
pub(super) struct HedgePolicy {
    delay: Duration,
    budget: u32,
    /// Each node's number of consecutive lost races, and the time of the last one.
    losses: SortedMap<NodeId, (u32, Monotonic)>,
    /// Each peer's latest mean wait per chunk, and the time of that measurement.
    paces: SortedMap<NodeId, (Duration, Monotonic)>,
}

impl Default for HedgePolicy {
    fn default() -> Self {
        Self {
            delay: DELAY_MIN,
            budget: BUDGET_MAX,
            losses: SortedMap::new(),
            paces: SortedMap::new(),
        }
    }
}

impl HedgePolicy {
    /// Returns how long a read waits for a chunk before it asks another replica.
    pub(super) const fn delay(&self) -> Duration {
        self.delay
    }

    /// Adds the share of one read to the budget.
    pub(super) fn count_read(&mut self) {
        self.budget = BUDGET_MAX.min(self.budget + 1);
    }

    /// Pays for a hedge. Returns false if the budget is used up.
    pub(super) fn try_hedge(&mut self) -> bool {
        let left = self.budget.checked_sub(HEDGE_COST);
        self.budget = left.unwrap_or(self.budget);
        left.is_some()
    }

    /// Refunds a winning hedge if its `latency` shows that its disk was not busy.
    pub(super) fn record_winning_hedge(&mut self, latency: Duration) {
        if latency <= self.delay {
            self.budget = BUDGET_MAX.min(self.budget + HEDGE_COST);
        }
    }

    /// Records that `node` delivered a chunk first, `latency` after it was asked.
    pub(super) fn record_response(&mut self, node: NodeId, latency: Duration) {
        self.losses.remove(&node);
        self.delay = match latency > self.delay {
            true => DELAY_MAX.min(self.delay + DELAY_INCREASE),
            false => DELAY_MIN.max(self.delay.saturating_sub(DELAY_DECREASE)),
        };
    }

    /// Records that `node` was overtaken by a node that was asked later.
    pub(super) fn record_loss(&mut self, node: NodeId, now: Monotonic) {
        let losses = self.losses.get(&node).map_or(0, |(losses, _)| *losses);
        self.losses.insert(node, (losses.saturating_add(1), now));
    }

    /// Records the mean wait for several consecutive chunks from `peer`.
    pub(super) fn record_pace(&mut self, peer: NodeId, pace: Duration, now: Monotonic) {
        self.paces.insert(peer, (pace, now));
    }

    /// Returns whether `peer` is slow, and one of `rivals` may be at least twice as fast.
    pub(super) fn is_outpaced(&self, peer: NodeId, rivals: &[NodeId], now: Monotonic) -> bool {
        let pace = |node: &NodeId| {
            let recent = self.paces.get(node).filter(|it| now.since(it.1) < STRAGGLER_PERIOD);
            recent.map_or(Duration::ZERO, |it| it.0)
        };
        pace(&peer) > CHUNK_TIME_MAX && rivals.iter().any(|rival| pace(rival) * 2 < pace(&peer))
    }

    /// Returns whether `node` should be asked after the other replicas.
    pub(super) fn avoids(&self, node: NodeId, now: Monotonic) -> bool {
        let losses = self.losses.get(&node);
        losses.is_some_and(|(losses, last)| *losses >= LOSSES_MAX && now.since(*last) < AVOIDANCE)
    }
}
