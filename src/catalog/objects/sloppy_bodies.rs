//! The queue of the bodies in sloppy buckets that have not been seen on a majority of their replicas.
//!
//! A request to a sloppy bucket may write a body to a single node. If that node fails, no other node
//! has the extent's row, so no fetch queue names the object. A record does not state the level of its
//! request, so each replica of the record queues every such body. The queue only directs object
//! health, and no data depends on it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::error::CatalogError;
use crate::rows::BodyLocation;
use crate::service::Catalog;
use quorate_base::env::log;
use quorate_base::types::BucketId;
use quorate_blob::ObjectName;
use quorate_cluster::tables::{Change, NodeContext, ReadDetail, RowKey, TableId};
use quorate_macros::boxed;
use quorate_registry::{BucketRecord, RegistryCache, bucket_of};
use quorate_store::{Batch, Family, KeyRange};

/// The key prefix in [`Family::Local`]. The HLC time, the routing key and the sort key follow it. The
/// time makes each key unique, so a check cannot remove the entry of a later write.
const PREFIX: &[u8] = b"health/sloppy/";

/// The number of entries in a page.
const PAGE_ENTRIES: usize = 256;

/// Adds an entry to `batch` if `body`, which `change` brings, may be on a minority of its replicas.
pub(crate) fn queue_sloppy_body(
    context: &NodeContext,
    registry: &RegistryCache,
    change: &Change<'_>,
    body: &BodyLocation,
    batch: &mut Batch,
) {
    let row = change.row;
    if matches!(body, BodyLocation::Inline { .. })
        || change.before == Some(change.after)
        || bucket_of(&row.routing).is_none_or(|id| registry.has_only_majority_writes(id))
    {
        return;
    }
    let time = context.now().0.to_be_bytes();
    let key = [PREFIX, &time[..], &row.routing[..], &row.sort[..]].concat();
    batch.put(Family::Local, key, Bytes::new());
}

fn row_of(entry: &[u8]) -> Option<RowKey> {
    let key = entry.get(PREFIX.len() + size_of::<u64>()..)?;
    RowKey::parse(TableId::Objects, &Bytes::copy_from_slice(key))
}

impl Catalog {
    /// Checks the page of the queue that starts at the position `from`, and removes the bodies that
    /// have reached a majority. Returns the objects whose data is unreadable, the number of entries
    /// that remain in the page, and the position of the next page.
    ///
    /// # Errors
    /// Returns an error if the queue cannot be read.
    #[boxed]
    pub async fn check_sloppy_bodies(
        &self,
        from: &[u8],
    ) -> Result<(Vec<ObjectName>, usize, Option<Bytes>), CatalogError> {
        let range = KeyRange { start: [PREFIX, from].concat(), ..KeyRange::prefix(PREFIX) };
        let mut entries = self.index_entries(range, PAGE_ENTRIES + 1).await?;
        let next = entries.get(PAGE_ENTRIES).map(|(key, _)| key.slice(PREFIX.len()..));
        entries.truncate(PAGE_ENTRIES);
        let mut by_bucket: BTreeMap<Option<BucketId>, BTreeSet<RowKey>> = BTreeMap::new();
        for row in entries.iter().filter_map(|(key, _)| row_of(key)) {
            by_bucket.entry(bucket_of(&row.routing)).or_default().insert(row);
        }
        let (mut pending, mut unreadable) = (BTreeSet::<RowKey>::new(), Vec::new());
        for (id, rows) in by_bucket {
            let Some(bucket) = id.and_then(|id| self.registry.bucket_by_id(id)) else { continue };
            let probed = Box::pin(self.probe_local_records(&bucket, &rows)).await;
            let found = probed.unwrap_or_else(|error| {
                log::debug!(bucket = %bucket.name, %error, "failed to check sloppy writes");
                pending.extend(rows.iter().cloned());
                BTreeMap::new()
            });
            for (row, is_readable) in found {
                if !is_readable {
                    unreadable
                        .push(ObjectName { routing: row.routing.clone(), sort: row.sort.clone() });
                }
                pending.insert(row);
            }
        }
        let mut batch = Batch::new();
        for (key, _) in entries {
            if row_of(&key).is_none_or(|row| !pending.contains(&row)) {
                batch.delete(Family::Local, key);
            }
        }
        // A node whose disk is full must still report its findings.
        if let Err(error) = self.commit_for_jobs(batch).await {
            log::debug!(%error, "failed to remove checked sloppy writes from their queue");
        }
        Ok((unreadable, pending.len(), next))
    }

    /// Applies [`Catalog::bodies_below_majority`] to this node's records of `rows`.
    async fn probe_local_records(
        &self,
        bucket: &BucketRecord,
        rows: &BTreeSet<RowKey>,
    ) -> Result<BTreeMap<RowKey, bool>, CatalogError> {
        let (layout, replica) = (self.coordinator.layout()?, self.coordinator.replica());
        let mut records = Vec::with_capacity(rows.len());
        for row in rows {
            let local = replica.fetch(row, row.partition(&layout), ReadDetail::Record).await?;
            records.extend(local.record.map(|record| (row.clone(), record)));
        }
        self.bodies_below_majority(bucket, records).await
    }
}
