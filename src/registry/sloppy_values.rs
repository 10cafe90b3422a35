//! The part of a bucket's emptiness check that finds values outside a majority of their replicas.
//! Keys with siblings use sloppy quorums even in a `strong` or `strict` bucket.
//!
//! The bucket's row is marked before the first such write. Paxos orders the mark and the fence of a
//! deletion, so a bucket that is fenced without the mark needs no check.
//!
//! # Failure handling
//! - *The mark cannot be committed.* The write needs a majority of its replicas.
//! - *Members do not respond, or have missed the fence.* The check fails if one of them may hold a
//!   value. An unmarked bucket from an earlier release tolerates fewer than a write quorum.
//! - *A hint is delivered during the check.* Its replica may have responded before the delivery, and
//!   its fallback node after it. All members are therefore asked twice.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use quorate_base::consensus::majority;
use quorate_base::env::{deadline_in, log};
use quorate_base::ring::Layout;
use quorate_base::types::{BucketId, NodeId};
use quorate_cluster::tables::{Outcome, ReplicaSet, StoredValues, TableId};
use quorate_macros::boxed;

use super::buckets::CHANGE_POLL_INTERVAL;
use super::changes::call_peer;
use super::error::RegistryError;
use super::messages::{RegistryReply, RegistryRequest};
use super::records::{BucketName, BucketRecord};
use super::replicated_tables::Propagation;
use super::rows::BucketRow;
use super::service::Registry;
use super::settings::KvMode;
use super::shards::{partitions_of_bucket, shards};

/// The maximum time that a write waits for the mark.
const MARK_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether `nodes` alone could have acknowledged a write to `bucket`.
fn could_form_quorum(layout: &Layout, bucket: &BucketRow, nodes: &BTreeSet<NodeId>) -> bool {
    let rebalance = layout.rebalance();
    partitions_of_bucket(layout, &bucket.record()).into_iter().any(|partition| {
        let replicas = ReplicaSet::of(layout, partition);
        // A member keeps its hints when a plan removes it from the preference list.
        let may_hold = |node: &&NodeId| {
            replicas.all().contains(*node) || rebalance.goal.is_some() || rebalance.is_out(**node)
        };
        let quorum = match bucket.has_sloppy_values {
            Some(true) => 1,
            _ => majority(replicas.owners(bucket.n.into()).len()),
        };
        nodes.iter().filter(may_hold).count() >= quorum
    })
}

impl BucketRow {
    /// Returns whether only `nodes` may have a write that was acknowledged below the bucket's level.
    #[must_use]
    pub fn may_have_sloppy_writes_on(&self, layout: &Layout, nodes: &BTreeSet<NodeId>) -> bool {
        let has_values =
            self.has_sloppy_values != Some(false) && self.settings.kv != KvMode::Strong;
        (self.sloppy_until.is_some() && !nodes.is_empty())
            || (has_values && could_form_quorum(layout, self, nodes))
    }
}

impl Registry {
    /// Returns whether a value may be written to `bucket` with a sloppy quorum now. Starts to mark
    /// the bucket if it has no mark.
    #[must_use]
    pub fn admit_sloppy_values(&self, bucket: &BucketRecord) -> bool {
        // A sloppy bucket needs no mark, because its deletion requires all members until its
        // replicas have been verified at another level.
        let mark = self.cache.read_bucket(bucket.name.as_str(), |row| {
            if row.level.is_sloppy() { Some(true) } else { row.has_sloppy_values }
        });
        let mark = mark.flatten();
        if mark != Some(true) {
            let (registry, name, id) = (self.clone(), bucket.name.clone(), bucket.id);
            let work = async move {
                if let Err(error) = Box::pin(registry.mark_sloppy_values(&name, id)).await {
                    log::debug!(bucket = %name, %error, "failed to mark a bucket for sloppy writes");
                }
            };
            self.coordinator.context().tasks.spawn("catalogue change", work.boxed()).detach();
        }
        mark != Some(false)
    }

    /// Works like [`Registry::admit_sloppy_values`], but waits briefly for the mark.
    #[boxed]
    pub async fn await_sloppy_values(&self, bucket: &BucketRecord) -> bool {
        let clock = &self.coordinator.context().clock;
        let deadline = deadline_in(&**clock, MARK_TIMEOUT);
        while !self.admit_sloppy_values(bucket) {
            if clock.monotonic() >= deadline {
                return false;
            }
            clock.sleep(CHANGE_POLL_INTERVAL).await;
        }
        true
    }

    async fn mark_sloppy_values(
        &self,
        name: &BucketName,
        id: BucketId,
    ) -> Result<(), RegistryError> {
        // Every write starts an attempt, so the attempts must not queue.
        if self.is_changing(TableId::Buckets, name.as_str()) {
            return Ok(());
        }
        let _row_lock = self.lock_row(TableId::Buckets, name.as_str()).await;
        let row = self.active_bucket_row(name, id)?;
        if row.has_sloppy_values == Some(true) {
            return Ok(());
        }
        let marked = BucketRow { has_sloppy_values: Some(true), ..row.clone() };
        self.replace_locally(Some(&row), &marked, Propagation::Quorum).await.map(drop)
    }

    /// Fails if a member may hold an acknowledged value of a bucket.
    pub(super) async fn require_no_sloppy_values(
        &self,
        row: &BucketRow,
    ) -> Result<(), RegistryError> {
        let bucket = &row.record();
        if row.has_sloppy_values == Some(false) || bucket.settings.kv == KvMode::Strong {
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
        if !could_form_quorum(&layout, row, &silent) {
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
        } else {
            match call_peer(coordinator, node, &RegistryRequest::StoredValues { id, epoch }).await {
                Ok(RegistryReply::StoredValues { values }) => values?,
                _ => return None,
            }
        };
        Some(!coordinator.are_deleted(values, bucket.n.into()).await.unwrap_or(false))
    }

    /// Returns this node's values in a bucket, unless it still accepts writes from before `epoch`.
    pub(super) async fn local_values(&self, id: BucketId, epoch: u64) -> Option<StoredValues> {
        let bucket = self.bucket_by_id(id).filter(|bucket| bucket.epoch >= epoch)?;
        self.coordinator.stored_values(shards(&bucket)).await.ok()
    }
}
