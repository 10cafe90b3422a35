//! The part of a bucket's emptiness check that finds values outside a majority of their replicas.
//! Keys with siblings use sloppy quorums even in a `strong` or `strict` bucket.
//!
//! # Failure handling
//! - *Members do not respond, or have missed the fence.* The check fails if they could form a write
//!   quorum. Otherwise, every write at the level `quorum` has reached a member that responds.
//! - *A hint is delivered during the check.* Its replica may have responded before the delivery, and
//!   its fallback node after it. All members are therefore asked twice.
//! - *A member runs an earlier release.* Any hint on any member then fails the check.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use quorate_base::consensus::majority;
use quorate_base::env::mutation::has_bug;
use quorate_base::ring::Layout;
use quorate_base::types::{BucketId, NodeId};
use quorate_cluster::membership::facts::VERIFIED_COPY_REVISION;
use quorate_cluster::tables::{Outcome, ReplicaSet, StoredValues};

use super::changes::{RegistryReply, RegistryRequest, call_peer};
use super::error::RegistryError;
use super::records::BucketRecord;
use super::service::Registry;
use super::settings::KvMode;
use super::shards::{partitions_of_bucket, shards};

/// Returns whether `nodes` alone could have acknowledged a write to `bucket`.
fn could_form_quorum(layout: &Layout, bucket: &BucketRecord, nodes: &BTreeSet<NodeId>) -> bool {
    let rebalance = layout.course();
    partitions_of_bucket(layout, bucket).into_iter().any(|partition| {
        let replicas = ReplicaSet::of(layout, partition);
        // A member keeps its hints when a plan removes it from the preference list.
        let may_hold = |node: &&NodeId| {
            replicas.all().contains(*node) || rebalance.goal.is_some() || rebalance.is_out(**node)
        };
        nodes.iter().filter(may_hold).count() >= majority(replicas.owners(bucket.n.into()).len())
    })
}

impl Registry {
    /// Fails if a member may hold an acknowledged value of `bucket`.
    pub(super) async fn require_no_sloppy_values(
        &self,
        bucket: &BucketRecord,
    ) -> Result<(), RegistryError> {
        if bucket.settings.kv == KvMode::Strong || has_bug("deletion-ignores-hinted-values") {
            return Ok(());
        }
        let unavailable =
            |reason| Err(RegistryError::Unavailable { outcome: Outcome::None, reason });
        let (layout, peers) = (self.coordinator.layout()?, self.coordinator.peers());
        let members: BTreeSet<NodeId> = layout.members().iter().map(|it| it.node).collect();
        let mut silent = BTreeSet::new();
        for _ in 0..2 {
            let asked = &members - &silent;
            let queries: Vec<_> =
                asked.iter().map(|node| self.holds_values(*node, bucket)).collect();
            for (node, holds) in asked.into_iter().zip(join_all(queries).await) {
                if holds == Some(true) {
                    return unavailable(format!(
                        "node {} may hold key-value entries of the bucket that their replicas lack; \
                         retry after hinted handoff and repair have delivered them",
                        peers.name_of(node)
                    ));
                }
                silent.extend(holds.is_none().then_some(node));
            }
        }
        if !could_form_quorum(&layout, bucket, &silent) {
            return Ok(());
        }
        let names: Vec<String> = silent.into_iter().map(|node| peers.name_of(node)).collect();
        unavailable(format!(
            "unreachable members may hold key-value entries of the bucket; start or remove {}",
            names.join(", ")
        ))
    }

    /// Returns whether `node` may hold a value that was not deleted, or `None` without a response.
    async fn holds_values(&self, node: NodeId, bucket: &BucketRecord) -> Option<bool> {
        let (coordinator, id, epoch) = (&self.coordinator, bucket.id, bucket.epoch);
        let values = if node == coordinator.context().node {
            self.local_values(id, epoch).await?
        } else if !coordinator.is_live(node) {
            return None;
        } else if coordinator.member_below(VERIFIED_COPY_REVISION).ok()?.is_some() {
            return Some(coordinator.kept_by(node).await?.values().any(|hints| hints.rows > 0));
        } else {
            match call_peer(coordinator, node, &RegistryRequest::StoredValues { id, epoch }).await {
                Ok(RegistryReply::StoredValues { values }) => values?,
                _ => return None,
            }
        };
        Some(!Box::pin(coordinator.are_deleted(values, bucket.n.into())).await.unwrap_or(false))
    }

    /// Returns this node's values in a bucket, unless it still accepts writes from before `epoch`.
    pub(super) async fn local_values(&self, id: BucketId, epoch: u64) -> Option<StoredValues> {
        let bucket = self.bucket_by_id(id).filter(|bucket| bucket.epoch >= epoch)?;
        self.coordinator.stored_values(shards(&bucket)).await.ok()
    }
}
