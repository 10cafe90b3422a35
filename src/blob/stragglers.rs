//! The policy for nodes that fall behind in transfers of object data. The module performs no I/O.
//!
//! A write stops waiting for a node that it does not need, and repair brings that node up to date.
//! Under full load, some node is always the slowest. Leaving it behind would only create a repair
//! backlog, so a node that keeps up with [`CHUNK_TIME_MAX`] still applies backpressure.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use quorate_base::env::Monotonic;
use quorate_base::types::{NodeId, SortedMap};

/// The time per chunk up to which a node counts as busy rather than slow. It equals about 32 MB/s.
pub(super) const CHUNK_TIME_MAX: Duration = Duration::from_millis(8);

/// The time after which a node that was slow or failed gets a new chance.
pub(super) const STRAGGLER_PERIOD: Duration = Duration::from_secs(10);

/// The ratio of a write's other time to the time that it may spend waiting for one spare node.
const DELAY_DIVISOR: u32 = 4;

/// Maximum number of chunks that lanes still hold after their extents have reached the quorum.
const LATE_CHUNKS_MAX: usize = 512;
/// The same limit for the lanes to one node, so that a slow node leaves room for the others.
const NODE_LATE_CHUNKS_MAX: usize = 384;

/// The right of a lane to hold its chunks after the quorum.
pub(super) type LatePermits = [OwnedSemaphorePermit; 2];

struct LateBudget<const CHUNKS: usize>(Arc<Semaphore>);

impl<const CHUNKS: usize> Default for LateBudget<CHUNKS> {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(CHUNKS)))
    }
}

impl<const CHUNKS: usize> LateBudget<CHUNKS> {
    fn take(&self, chunks: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_many_owned(u32::try_from(chunks).ok()?).ok()
    }
}

#[derive(Default)]
struct NodeState {
    chunks_taken: u32,
    slow_until: Option<Monotonic>,
    avoided_until: Option<Monotonic>,
    late_chunks: LateBudget<NODE_LATE_CHUNKS_MAX>,
}

/// One gateway's recent experience with each node.
#[derive(Default)]
pub(super) struct Stragglers {
    nodes: Mutex<SortedMap<NodeId, NodeState>>,
    late_chunks: LateBudget<LATE_CHUNKS_MAX>,
}

impl Stragglers {
    fn with<T>(&self, node: NodeId, act: impl FnOnce(&mut NodeState) -> T) -> T {
        act(self.nodes.lock().entry(node).or_default())
    }

    /// Lets a lane to `node` continue with `chunks` after the quorum, unless too many chunks are late.
    pub(super) fn admit_late(&self, node: NodeId, chunks: usize) -> Option<LatePermits> {
        Some([self.with(node, |it| it.late_chunks.take(chunks))?, self.late_chunks.take(chunks)?])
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

#[cfg(test)]
mod tests {
    use super::{LATE_CHUNKS_MAX, NodeId, Stragglers};

    #[test]
    fn slow_node_leaves_late_chunks_for_the_others() {
        let stragglers = Stragglers::default();
        let take_all = |node| -> Vec<_> {
            std::iter::from_fn(|| stragglers.admit_late(NodeId::from_bytes([node; 16]), 1))
                .collect()
        };

        let (slow, healthy) = (take_all(1), take_all(2));

        assert!(!healthy.is_empty());
        assert_eq!(slow.len() + healthy.len(), LATE_CHUNKS_MAX);
    }
}
