//! The rules that decide whether a node is ready for clients, and the probes that report them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_admin::backend::AdminBackend;
use quorate_api::s3::Health;
use quorate_macros::boxed;

use super::control::NodeProcess;

/// Maximum time after startup for which a node reports itself unready because it cannot vote yet.
const VOTE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The reason why a node serves no S3 request at the start of a takeover.
pub(crate) const TAKING_OVER: &str = "the buckets and identities of MinIO are not created yet, or have changed; see 'quorate migrate status'";

/// The probes need no token, so this reason does not quote the file.
const AWAITING_SETUP: &str =
    "the setup file has not been applied yet; the node's log names any error in it";

impl NodeProcess {
    /// Returns the reason why this node cannot serve requests, if there is one.
    pub(crate) fn unavailable_reason(&self) -> Option<String> {
        self.node.admin().non_member_reason().or_else(|| {
            let stopped = self.node.admin().stopped_disk().map(|error| error.to_string());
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
            .or_else(|| {
                self.node.awaits_take_over.load(Ordering::Relaxed).then(|| TAKING_OVER.to_owned())
            })
            .or_else(|| {
                self.awaits_setup.load(Ordering::Relaxed).then(|| AWAITING_SETUP.to_owned())
            })
            .or_else(|| is_provisioning().then(|| reason.to_owned()))
            .or_else(|| self.vote_wait_reason())
    }
}

/// The health probes of the S3 port.
pub(crate) struct HealthProbes(pub(crate) Arc<AdminBackend>);

#[boxed]
impl Health for HealthProbes {
    fn is_ready(&self) -> bool {
        self.0.process.unready_reason().is_none()
    }

    async fn is_cluster_fit(&self) -> bool {
        self.0.is_cluster_served().await
    }

    async fn is_ok_to_stop(&self) -> bool {
        self.0.check_own_stop().await
    }
}
