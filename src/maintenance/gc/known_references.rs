//! A cheap first check of possible orphans, which asks one replica of each object record.
//!
//! Nearly every extent is referenced by its object record, but the record is usually stored on
//! other nodes than the extent. One request to each of those nodes confirms a whole page of
//! extents, so that the orphan scanner needs quorum reads only for the few that remain.
//!
//! One replica is enough, even if its record is stale: the write that later removes the reference
//! from that replica queues the extent for collection in the same batch. A missing response
//! confirms nothing, so this check can never cause a deletion. An extent that the replica has already
//! queued is confirmed too, because the collector will check it.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use crate::handles::GarbageCollector;
use crate::messages::{JobReply, JobRequest, ReferenceQuery};
use quorate_base::codec::decode_format;
use quorate_base::types::{ExtentId, NodeId, SortedMap};
use quorate_blob::ObjectName;
use quorate_catalog::index::{GcEntryKey, extents_of_object};
use quorate_catalog::stored::{ObjectRow, object_row_of};
use quorate_cluster::tables::{Level, ReplicaPlan};
use quorate_registry::call_peer;
use quorate_store::Family;

/// The maximum number of objects that a node examines for one request. It ignores the rest.
pub(super) const QUERIES_MAX: usize = 256;

impl GarbageCollector {
    /// Returns the queried extents that the nearest replica of their object record references.
    pub(super) async fn known_references(
        &self,
        queries: Vec<ReferenceQuery>,
    ) -> BTreeSet<ExtentId> {
        let mut by_node: SortedMap<NodeId, Vec<ReferenceQuery>> = SortedMap::new();
        for query in queries {
            if let Some(node) = self.nearest_replica(&query) {
                by_node.entry(node).or_default().push(query);
            }
        }
        let calls = by_node.into_iter().map(|(node, queries)| self.references_on(node, queries));
        join_all(calls).await.into_iter().flatten().collect()
    }

    fn nearest_replica(&self, query: &ReferenceQuery) -> Option<NodeId> {
        let coordinator = self.catalog.coordinator();
        let (layout, partition) =
            (coordinator.layout().ok()?, self.partition_of(&query.object).ok()?);
        let plan = ReplicaPlan::for_partition(&layout, partition, query.n, Level::Strict).ok()?;
        plan.nearest_first(coordinator.context().node, &**coordinator.peers()).first().copied()
    }

    async fn references_on(&self, node: NodeId, queries: Vec<ReferenceQuery>) -> Vec<ExtentId> {
        let coordinator = self.catalog.coordinator();
        if node == coordinator.context().node {
            return self.local_references(queries).await;
        }
        match call_peer(coordinator, node, &JobRequest::References { queries }).await {
            Ok(JobReply::References { extents }) => extents,
            // The node is unavailable.
            _ => Vec::new(),
        }
    }

    /// Returns the queried extents that this node's replicas of the object records reference
    /// or have queued.
    pub(crate) async fn local_references(&self, queries: Vec<ReferenceQuery>) -> Vec<ExtentId> {
        let mut confirmed = Vec::new();
        for ReferenceQuery { object, n, extents } in queries.into_iter().take(QUERIES_MAX) {
            let stored = self.catalog.coordinator().own_copy(&object_row_of(&object), n).await;
            let row = stored.and_then(|stored| decode_format::<ObjectRow>(&stored.record?).ok());
            let referenced = row.as_ref().map(extents_of_object).unwrap_or_default();
            for extent in extents {
                if referenced.contains_key(&extent) || self.is_queued(&object, extent).await {
                    confirmed.push(extent);
                }
            }
        }
        confirmed
    }

    async fn is_queued(&self, object: &ObjectName, extent: ExtentId) -> bool {
        let Ok(partition) = self.partition_of(object) else { return false };
        let key = GcEntryKey { partition, object: object.clone(), id: *extent.as_bytes() }.key();
        let rows = self.catalog.coordinator().replica().rows();
        matches!(rows.fetch(Family::Unrefs, &key).await, Ok(Some(_)))
    }
}
