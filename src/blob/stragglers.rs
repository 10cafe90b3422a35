//! The policy for nodes that fall behind in transfers of object data. The module performs no I/O.
//!
//! A write stops waiting for a node that it does not need, and repair brings that node up to date.
//! Under full load, some node is always the slowest. Leaving it behind would only create a repair
//! backlog, so a node that keeps up with [`CHUNK_TIME_MAX`] still applies backpressure.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::Monotonic;
use quorate_base::types::NodeId;

/// The time per chunk up to which a node counts as busy rather than slow. It equals about 32 MB/s.
pub(super) const CHUNK_TIME_MAX: Duration = Duration::from_millis(8);

/// The time after which a node that was slow or failed gets a new chance.
pub(super) const STRAGGLER_PERIOD: Duration = Duration::from_secs(10);

/// The ratio of a write's other time to the time that it may spend waiting for one spare node.
const DELAY_DIVISOR: u32 = 4;

#[derive(Default)]
struct NodeState {
    chunks_taken: u32,
    slow_until: Option<Monotonic>,
    avoided_until: Option<Monotonic>,
}

/// One gateway's recent experience with each node.
#[derive(Default)]
pub(super) struct Stragglers(Mutex<BTreeMap<NodeId, NodeState>>);

impl Stragglers {
    fn with<T>(&self, node: NodeId, act: impl FnOnce(&mut NodeState) -> T) -> T {
        act(self.0.lock().entry(node).or_default())
    }

    /// Records that `node` took a chunk of any write.
    pub(super) fn count_chunk(&self, node: NodeId) {
        self.with(node, |state| state.chunks_taken = state.chunks_taken.wrapping_add(1));
    }

    /// Returns the number of those chunks, which wraps around.
    pub(super) fn chunks_taken(&self, node: NodeId) -> u32 {
        self.with(node, |state| state.chunks_taken)
    }

    /// Records that a write left `node` behind. A running period is not extended, because the node
    /// gets almost no grace during that period.
    pub(super) fn record_slow(&self, node: NodeId, now: Monotonic) {
        if !self.is_slow(node, now) {
            self.with(node, |state| state.slow_until = Some(now + STRAGGLER_PERIOD));
        }
    }

    pub(super) fn is_slow(&self, node: NodeId, now: Monotonic) -> bool {
        self.with(node, |state| state.slow_until > Some(now))
    }

    /// Makes transfers prefer other nodes to `node`.
    pub(super) fn avoid(&self, node: NodeId, now: Monotonic) {
        self.with(node, |state| state.avoided_until = Some(now + STRAGGLER_PERIOD));
    }

    pub(super) fn avoids(&self, node: NodeId, now: Monotonic) -> bool {
        self.with(node, |state| state.slow_until.max(state.avoided_until) > Some(now))
    }
}

/// The time for which one lane has held up a write, beyond the share that it is allowed.
pub(super) struct LaneDelay {
    excess: Duration,
    updated: Monotonic,
}

impl LaneDelay {
    pub(super) const fn new(now: Monotonic) -> Self {
        Self { excess: Duration::ZERO, updated: now }
    }

    /// Adds a wait during which the node took `chunks` from all writes, and returns the excess.
    pub(super) fn add(&mut self, (start, end): (Monotonic, Monotonic), chunks: u32) -> Duration {
        let before = self.excess.saturating_sub(start.since(self.updated) / DELAY_DIVISOR);
        self.excess = (before + end.since(start)).saturating_sub(CHUNK_TIME_MAX * chunks);
        self.updated = end;
        self.excess
    }
}
