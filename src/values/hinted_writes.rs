//! The checks that no acknowledged write is stored only on a fallback node.
//!
//! A hint is removed only after a replica has its row. A read of all replicas that starts after a
//! successful check therefore sees every write that was acknowledged before the check.

use futures_util::future::join_all;

use super::handle::{KeyInBucket, KvStore};
use quorate_base::types::NodeId;
use quorate_catalog::stored::kv_row;
use quorate_cluster::tables::ReplicaSet;
use quorate_macros::boxed;

impl<'a> KvStore<'a> {
    /// Returns whether every member confirms that it has no hint to deliver.
    pub async fn are_all_hints_delivered(self) -> bool {
        let Ok(layout) = self.coordinator.request_layout() else { return false };
        let members: Vec<NodeId> = layout.members().iter().map(|it| it.node).collect();
        self.have_no_hints(members).await
    }

    /// Returns whether every fallback node of a key confirms that it has no hint to deliver.
    pub(crate) async fn are_hints_delivered(self, (bucket, key): KeyInBucket<'_>) -> bool {
        let Ok(layout) = self.coordinator.request_layout() else { return false };
        let partition = kv_row(bucket, key).partition(&layout);
        // A reassignment can remove a node with hints from the preference list.
        if layout.reassignment(partition).is_some() {
            return self.are_all_hints_delivered().await;
        }
        let fallbacks = ReplicaSet::of(&layout, partition).fallbacks(bucket.n.into()).to_vec();
        self.have_no_hints(fallbacks).await
    }

    #[boxed('a)]
    async fn have_no_hints(self, mut nodes: Vec<NodeId>) -> bool {
        let Ok(layout) = self.coordinator.request_layout() else { return false };
        nodes.retain(|node| !layout.rebalance().is_out(*node));
        if !nodes.iter().all(|node| self.coordinator.is_live(*node)) {
            return false;
        }
        let queries: Vec<_> =
            nodes.into_iter().map(|it| self.coordinator.hint_stats_of(it)).collect();
        let mut replies = join_all(queries).await.into_iter();
        replies
            .all(|reply| reply.is_some_and(|hints| hints.values().all(|it| it.rows <= it.damaged)))
    }
}
