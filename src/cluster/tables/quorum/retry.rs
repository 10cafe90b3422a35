//! Retries for requests that failed without effect during a reassignment. Such a request reached a
//! replica in a different partition epoch, or a joining replica that does not count toward quorums
//! yet.
//!
//! Replicas change one at a time, and nodes learn of each change at slightly different times. For a
//! short period, too few replicas may respond in the same epoch, so a retry soon succeeds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::tables::replica::message::{QuorumStatus, ReplicaReply};
use quorate_base::env::Monotonic;
use quorate_base::ring::Epoch;
use quorate_base::types::ExponentialBackoff;

use super::QuorumCoordinator;

/// The delay before the first retry. It doubles with each retry, for a total of 2.5 s.
const RETRY_DELAY: Duration = Duration::from_millis(10);
const RETRIES_MAX: u32 = 8;

/// The responses that came from a different partition epoch or from a replica that does not count
/// yet.
#[derive(Default)]
pub(super) struct EpochMismatches {
    count: AtomicU64,
    latest: Mutex<Option<Monotonic>>,
}

/// The retry state of one request.
pub(in crate::tables) struct ReassignmentRetry {
    mismatches_seen: u64,
    retries: u32,
}

impl QuorumCoordinator {
    /// Records a response that indicates a reassignment in progress.
    pub(super) fn observe_reply(&self, reply: &ReplicaReply) {
        match reply {
            ReplicaReply::StaleLayout { version } => self.record_epoch_mismatch(Epoch(*version)),
            ReplicaReply::Rebuilding
            | ReplicaReply::Written { quorum_status: QuorumStatus::Rebuilding, .. }
                if self
                    .layout
                    .current()
                    .is_some_and(|it| !it.rebalance().reassignments.is_empty()) =>
            {
                self.record_reassignment();
            }
            _ => {}
        }
    }

    /// Makes the current attempts of all requests worth retrying.
    pub(super) fn record_reassignment(&self) {
        self.epoch_mismatches.count.fetch_add(1, Ordering::Relaxed);
        *self.epoch_mismatches.latest.lock() = Some(self.context.clock.monotonic());
    }

    /// Returns whether a request that starts now is likely to end in another partition epoch.
    pub(in crate::tables) fn expects_reassignment(&self) -> bool {
        let latest = *self.epoch_mismatches.latest.lock();
        latest.is_some_and(|at| self.context.clock.monotonic().since(at) < self.timeouts.answer)
            || self.layout.for_requests().is_some_and(|it| it.rebalance().goal.is_some())
    }

    /// Records that a peer uses partition epoch `epoch` instead of the requested one.
    pub(super) fn record_epoch_mismatch(&self, epoch: Epoch) {
        self.record_reassignment();
        self.layout.hear(epoch.version());
    }

    /// Returns the retry state for a new request.
    pub(in crate::tables) fn new_retry_state(&self) -> ReassignmentRetry {
        ReassignmentRetry {
            mismatches_seen: self.epoch_mismatches.count.load(Ordering::Relaxed),
            retries: 0,
        }
    }

    /// Returns whether a request that had no effect should be retried, and sleeps for the backoff
    /// if so. A retry is worthwhile if any response since the last attempt indicated a
    /// reassignment.
    pub(in crate::tables) async fn should_retry(&self, retry: &mut ReassignmentRetry) -> bool {
        let mismatches = self.epoch_mismatches.count.load(Ordering::Relaxed);
        if mismatches == retry.mismatches_seen || retry.retries >= RETRIES_MAX {
            return false;
        }
        let delay = ExponentialBackoff::uncapped(RETRY_DELAY).delay(retry.retries);
        self.context.clock.sleep(delay).await;
        *retry = ReassignmentRetry { mismatches_seen: mismatches, retries: retry.retries + 1 };
        true
    }
}
