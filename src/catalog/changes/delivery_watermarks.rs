//! Delivery watermarks: for each subscription, a time before which every acknowledged write has been
//! delivered.
//!
//! An undelivered write is in the outbox index of a majority of its replicas. If a majority of every
//! scan range responds, no such write is older than the oldest reported entry. One request to each
//! member covers all buckets, and reads one index entry for each subscription that has a backlog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use quorate_base::consensus::majority;
use quorate_base::env::{UnixMillis, deadline_in, timeout_at};
use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{ReplicaSet, ReplicationError};
use quorate_macros::boxed;
use quorate_registry::settings::{Subscription, SubscriptionId};
use quorate_registry::{BucketRecord, call_peer};

use super::outbox_index::{LaneId, read_page, whole_index};
use crate::error::CatalogError;
use crate::jobs::scan_ranges::scan_ranges_of;
use crate::messages::{CatalogReply, CatalogRequest};
use crate::service::Catalog;

/// The time after which a member counts as silent.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The oldest pending changes of the members that responded.
pub struct DeliveryWatermarks {
    started: UnixMillis,
    layout: Arc<Layout>,
    responded: BTreeSet<NodeId>,
    oldest: BTreeMap<LaneId, UnixMillis>,
}

impl DeliveryWatermarks {
    /// Returns the watermark of a subscription, or `None` if too few replicas responded or the
    /// existing objects have not all been queued. `bucket` must be from before the query.
    #[must_use]
    pub fn of(&self, bucket: &BucketRecord, subscription: &Subscription) -> Option<UnixMillis> {
        let oldest = self.oldest.get(&LaneId { bucket: bucket.id, subscription: subscription.id });
        let is_known = subscription.covers_since.0 == 0 && self.is_covered(bucket);
        is_known.then(|| oldest.map_or(self.started, |oldest| self.started.min(*oldest)))
    }

    /// Returns whether every acknowledged write of `bucket` reached a member that responded.
    fn is_covered(&self, bucket: &BucketRecord) -> bool {
        self.responded.len() == self.layout.members().len()
            || scan_ranges_of(&self.layout, bucket).iter().all(|scan_range| {
                let replicas = ReplicaSet::of(&self.layout, scan_range.partition);
                let replicas = replicas.owners(usize::from(bucket.n));
                let count = replicas.iter().filter(|node| self.responded.contains(*node)).count();
                // While rows move, the new replicas may lack them.
                count >= majority(replicas.len())
                    && self.layout.reassignment(scan_range.partition).is_none()
            })
    }
}

impl Catalog {
    /// Queries the members for their oldest pending changes.
    ///
    /// # Errors
    /// Returns an error if the cluster has no layout yet.
    #[boxed]
    pub async fn delivery_watermarks(&self) -> Result<DeliveryWatermarks, CatalogError> {
        let (coordinator, context) = (&self.coordinator, self.coordinator.context());
        let (layout, started) = (coordinator.layout()?, context.clock.wall());
        let deadline = deadline_in(&*context.clock, TIMEOUT);
        let query = |node: NodeId| async move {
            if node == context.node {
                return Some((node, self.oldest_pending().await.ok()?));
            }
            let request = CatalogRequest::OldestPending;
            let call = call_peer::<CatalogReply>(coordinator, node, &request);
            Some((node, timeout_at(&*context.clock, deadline, call).await?.ok()?))
        };
        let is_up = |node: &NodeId| {
            *node == context.node || coordinator.peers().liveness(*node) == Liveness::Up
        };
        let queries: Vec<_> =
            layout.members().iter().map(|it| it.node).filter(is_up).map(query).collect();
        let (mut responded, mut oldest) = (BTreeSet::new(), BTreeMap::new());
        for (node, reply) in join_all(queries).await.into_iter().flatten() {
            let CatalogReply::OldestPending { lanes } = reply else { continue };
            responded.insert(node);
            for (lane, time) in lanes {
                let earliest = oldest.entry(lane).or_insert(time);
                *earliest = time.min(*earliest);
            }
        }
        if coordinator.layout()?.version() != layout.version() {
            responded.clear();
        }
        Ok(DeliveryWatermarks { started, layout, responded, oldest })
    }

    /// Returns the time of the first entry of each lane in this node's outbox index.
    pub(crate) async fn oldest_pending(&self) -> Result<CatalogReply, CatalogError> {
        let replica = self.coordinator.replica();
        // A node that lost data cannot vouch for the absence of a change.
        if replica.local_status().rebuilt.is_under_way() {
            return Err(CatalogError::SlowDown { reason: "the node is being rebuilt".to_owned() });
        }
        let (mut lanes, mut rest) = (Vec::new(), whole_index());
        loop {
            let page = read_page(replica.rows(), rest.clone(), 1).await;
            let Some(entry) = page.map_err(ReplicationError::from)?.0.pop() else {
                return Ok(CatalogReply::OldestPending { lanes });
            };
            lanes.push((entry.lane, entry.oldest));
            let subscription = SubscriptionId(entry.lane.subscription.0 + 1);
            rest.start = LaneId { subscription, ..entry.lane }.range().start;
        }
    }
}
