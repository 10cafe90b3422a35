//! The rules that decide whether a node is ready for clients.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::control::AdminBackend;

/// Maximum time after startup for which a node reports itself unready because it cannot vote yet.
const VOTE_WAIT_MAX: Duration = Duration::from_secs(5);

impl AdminBackend {
    /// Returns the reason why this node cannot serve requests, if there is one.
    pub(crate) fn unavailable_reason(&self) -> Option<String> {
        self.non_member_reason().or_else(|| {
            let stopped = self.node.stopped_disk().map(|error| error.to_string());
            let time =
                || self.node.coordinator.context().check_clock().err().map(|it| it.to_string());
            stopped
                .or_else(|| self.node.hang_reason())
                .or_else(time)
                .or_else(|| self.node.registry().unready())
        })
    }

    /// Returns a reason for being unready while a restarted node cannot vote yet.
    ///
    /// A rolling restart must not proceed to the next node until this node counts toward majorities
    /// again. The wait is bounded, so a node whose peers are down still serves the requests that it
    /// can.
    fn vote_wait_reason(&self) -> Option<String> {
        let since = self.peers.connected().unwrap_or(self.started);
        let is_starting = self.node.environment().clock.monotonic().since(since) < VOTE_WAIT_MAX;
        let is_waiting = is_starting && !*self.node.membership.confirmed().borrow();
        is_waiting.then(|| {
            "the other members have not confirmed yet that this node's data directory is current".to_owned()
        })
    }

    /// Returns the reason why this node is unready, regardless of the other disks of its server.
    pub(crate) fn own_unready_reason(&self) -> Option<String> {
        let is_provisioning = || !self.is_provisioned.load(Ordering::Relaxed);
        let has_sloppy_bucket =
            || self.node.registry().buckets().iter().any(|it| it.level.is_sloppy());
        let reason = "the root credential and the initial buckets are still being created";
        self.unavailable_reason()
            .or_else(|| self.drain.unready_reason())
            .or_else(|| {
                self.peers
                    .unready_reason(self.node.environment().clock.monotonic(), has_sloppy_bucket)
            })
            .or_else(|| is_provisioning().then(|| reason.to_owned()))
            .or_else(|| self.vote_wait_reason())
    }
}
