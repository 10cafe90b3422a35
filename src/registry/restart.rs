//! The synchronization with which a restarted node fetches the changes that it has missed, such as
//! revoked keys. The node authorizes no request until the synchronization ends.
//!
//! # Failure handling
//! - *No majority of the metadata voters responds.* The node merges the rows of the peers that do,
//!   and then serves requests like any other isolated node.
//! - *One voter hangs.* The node proceeds as soon as it has the rows of a majority.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};

use quorate_base::env::{deadline_in, log};
use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_cluster::membership::Liveness;
use quorate_macros::boxed;

use super::exchange::established_voters;
use super::service::Registry;

/// The time within which a running peer is expected to connect.
const CONTACT_WAIT: Duration = Duration::from_secs(3);
/// The time limit for the comparisons with the voters that have connected.
const SYNC_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

impl Registry {
    /// Waits for a limited time until a restarted node has fetched the changes that it has missed.
    #[boxed]
    pub async fn await_restart_sync(&self) {
        let clock = &*self.coordinator.context().clock;
        let deadline = deadline_in(clock, SYNC_WAIT);
        while self.freshness.is_restarting() && clock.monotonic() < deadline {
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn sync_after_restart(&self) {
        let layout = self.coordinator.layout().ok();
        let Some(layout) = layout else { return self.freshness.finish_restart() };
        let voters = established_voters(&layout);
        self.coordinator.set_registry_voters(&voters);
        let comparisons: Vec<_> = voters.iter().map(|it| self.compare_once(*it)).collect();
        let wait = async {
            Box::pin(self.await_majority(&layout, &voters)).await;
            self.freshness.finish_restart();
        };
        join(join_all(comparisons), wait).await;
    }

    fn has_rows_of(&self, node: NodeId) -> bool {
        node == self.coordinator.context().node || self.freshness.has_compared(node)
    }

    /// Returns whether `node` appears to be running, and has not been compared yet.
    fn is_comparable(&self, node: NodeId) -> bool {
        let peers = self.coordinator.peers();
        !self.has_rows_of(node)
            && (peers.liveness(node) == Liveness::Up || peers.is_connected(node))
    }

    async fn compare_once(&self, voter: NodeId) {
        while self.freshness.is_restarting() && !self.has_rows_of(voter) {
            if self.is_comparable(voter) {
                Box::pin(self.compare_with(voter)).await;
            }
            self.coordinator.context().clock.sleep(POLL_INTERVAL).await;
        }
    }

    async fn await_majority(&self, layout: &Layout, voters: &[NodeId]) {
        let clock = &self.coordinator.context().clock;
        let started = clock.monotonic();
        while voters.iter().filter(|it| self.has_rows_of(**it)).count()
            < layout.read_quorum(voters.len())
        {
            let is_expected = voters.iter().any(|it| self.is_comparable(*it));
            let limit = if is_expected { SYNC_WAIT } else { CONTACT_WAIT };
            if clock.monotonic().since(started) >= limit {
                log::info!("started without the registry of a majority of the metadata voters");
                let members: Vec<NodeId> = layout.members().iter().map(|it| it.node).collect();
                let other =
                    members.into_iter().find(|it| !voters.contains(it) && self.is_comparable(*it));
                if let Some(peer) = other {
                    Box::pin(self.compare_with(peer)).await;
                }
                return;
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        // This node may have accepted a change, and crashed before it learned of the commit.
        let accepted = Box::pin(self.resolve_uncommitted(BTreeSet::new())).await;
        Box::pin(self.resolve_uncommitted(accepted)).await;
    }
}
