//! The notice that this node has restarted, which voids the verifications of its partitions.
//!
//! Gossip does not notice a quick restart, and equal digests cause no round. If the notice were lost
//! too, each partition would stay unverified until its routine round.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use quorate_base::env::log;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{ExponentialBackoff, NodeId};

use super::message::RepairOperation;
use super::service::{PartitionScope, Repair};

const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Retries the notice while `peer` is up, until it is acknowledged or `peer` leaves the cluster.
async fn announce_to(repair: Weak<Repair>, peer: NodeId) -> Option<()> {
    for retries in 0.. {
        let repair = repair.upgrade()?;
        let layout = repair.coordinator.layout().ok().filter(|it| it.member(peer).is_some())?;
        if retries == 0 || repair.is_up(peer) {
            let scope = PartitionScope { layout, partition: Partition(0) };
            let error =
                repair.call(&scope, peer, RepairOperation::Restarted, Bytes::new()).await.err()?;
            log::debug!(%peer, %error, "failed to announce this node's restart to a peer");
        }
        // The pause must not keep the service alive.
        let clock = Arc::clone(&repair.context().clock);
        drop(repair);
        clock.sleep(BACKOFF.delay(retries)).await;
    }
    None
}

impl Repair {
    /// Notifies all other members, and schedules the rounds that this node drives itself.
    pub(super) fn announce_restart(self: &Arc<Self>, layout: &Layout) {
        for member in layout.members().iter().filter(|member| member.node != self.me()) {
            let announce = announce_to(Arc::downgrade(self), member.node).map(drop);
            self.context().tasks.spawn("repair hello", announce.boxed()).detach();
        }
        self.expedite_shared_with(self.me());
    }
}
