//! A lane that a write has left behind but can still resume.
//!
//! A node that has just died looks fast until the send buffers of its connection are full. A write
//! can therefore leave a slow replica behind and then find that it needs that replica for its quorum.

use super::context::BlobContext;
use super::lane::{Lane, Piece};
use super::patience::patiently;
use super::stragglers::LatePermits;
use super::wire::STALL_MAX;

/// The most pieces that a write retains for its reserve. They cover a part of 8 MiB.
const RESERVE_PIECES_MAX: usize = 32;

/// An open lane and every piece that it has missed, in order.
pub(super) struct ReserveLane {
    lane: Lane,
    missed: Vec<(Piece, LatePermits)>,
}

impl ReserveLane {
    pub(super) const fn new(lane: Lane) -> Self {
        Self { lane, missed: Vec::new() }
    }

    /// Retains the lane's next piece. Cancels the lane if that would need too much memory.
    pub(super) fn retain(
        mut self,
        context: &BlobContext,
        piece: impl Fn(&Lane) -> Option<Piece>,
    ) -> Option<Self> {
        if self.missed.len() == RESERVE_PIECES_MAX || self.lane.queue.is_closed() {
            return None;
        }
        self.missed.push((piece(&self.lane)?, context.stragglers.admit_late(self.lane.node, 1)?));
        Some(self)
    }

    /// Queues the missed pieces, and returns the lane unless it has failed.
    pub(super) async fn resume(self, context: &BlobContext) -> Option<Lane> {
        if context.coordinator.transport().is_silent(self.lane.node) {
            return None;
        }
        let clock = context.clock();
        for (piece, _permits) in self.missed {
            patiently(&*clock, STALL_MAX, self.lane.queue.send(piece)).await?.ok()?;
        }
        Some(self.lane)
    }
}
