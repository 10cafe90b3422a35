//! The catalog's support for sites: the write permission of the writes that do not pass through the
//! change recorder, the lookups that route requests, and the purge of a former copy.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::try_join_all;

use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{
    NewRow, ReadDetail, RowKey, RowToChange, ScanEntry, ScanQuery, ScanVisibility, TableId, era_of,
};
use quorate_macros::boxed;
use quorate_registry::settings::{ChangeSource, SiteAccess, SubscriptionId};
use quorate_registry::{BucketRecord, shards};

use super::error::CatalogError;
use super::model::row_keys::upload_row;
use super::rows::{Entry, ObjectRow, OutboxRow, PendingChange, UploadRow, VersionRow};
use super::service::{Catalog, ReplicationParams};
use super::usage::contents::BucketContents;

/// The number of rows that one step of a purge deletes concurrently.
const PURGE_PAGE_ROWS: usize = 64;
/// The tables that a purge empties, in that order. Key-value entries have no extents to free, so
/// repair erases them once the purge has retired the bucket's ID.
const PURGED_TABLES: [TableId; 2] = [TableId::Objects, TableId::Versions];

/// Rejects a client's write if the bucket is frozen or another site accepts its writes.
pub fn check_client_write(bucket: &BucketRecord) -> Result<(), CatalogError> {
    match bucket.settings.write_refusal(&ChangeSource::Client) {
        Some(reason) => Err(CatalogError::SlowDown { reason }),
        None => Ok(()),
    }
}

/// The position of a purge.
#[derive(Clone, Debug, Default)]
pub struct PurgeCursor {
    /// The number of completed scans, each of which covers one index shard of one table.
    scans: usize,
    from: Bytes,
}

impl Catalog {
    /// Returns whether a bucket has key-value entries.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub async fn has_values(&self, bucket: &BucketRecord) -> Result<bool, CatalogError> {
        Ok(BucketContents::new(self.coordinator.clone()).has_values(bucket).await?)
    }

    /// Returns whether this cluster has a multipart upload, which may be closed.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub async fn has_upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<bool, CatalogError> {
        let (row, replication) = (upload_row(bucket, key, upload), ReplicationParams::of(bucket));
        let read = self.read::<UploadRow>(&row, replication, ReadDetail::Record);
        Ok(Box::pin(read).await?.row.is_some())
    }

    /// Returns the changes in the object record of `key` that `subscription` has not acknowledged.
    /// Returns `None` if some of them are in overflow rows, which only the dispatcher reads.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub async fn pending_changes(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        subscription: SubscriptionId,
    ) -> Result<Option<Vec<PendingChange>>, CatalogError> {
        let row = Box::pin(self.read_object_row(bucket, key)).await?.row;
        let outbox = row.and_then(|row| row.outbox).unwrap_or_default();
        Ok(outbox.pending(subscription).map(Entry::change).collect())
    }

    /// Deletes one page of the objects and versions of a bucket that this site no longer stores,
    /// and returns whether the purge is complete. It ignores object locks, because another site has
    /// the objects, and no subscriber learns about the deletions.
    ///
    /// # Errors
    /// Returns an error if this site still stores the bucket, or too few replicas respond.
    #[boxed]
    pub async fn purge_page(
        &self,
        bucket: &BucketRecord,
        cursor: &mut PurgeCursor,
    ) -> Result<bool, CatalogError> {
        if bucket.settings.site_access != SiteAccess::Absent {
            return Err(CatalogError::BucketChanging);
        }
        let slices = shards(bucket);
        let scans =
            PURGED_TABLES.iter().flat_map(|table| slices.iter().map(move |it| (*table, it)));
        let scans: Vec<(TableId, &Bytes)> = scans.collect();
        let Some(&(table, routing)) = scans.get(cursor.scans) else { return Ok(true) };
        let query = ScanQuery {
            table,
            slices: vec![routing.clone()],
            prefix: Bytes::new(),
            delimiter: None,
            from: cursor.from.clone(),
            max: PURGE_PAGE_ROWS,
            n: usize::from(bucket.n),
            level: bucket.level,
            shown: ScanVisibility::All,
        };
        let page = self.coordinator.scan(&query).await?;
        let mut deletions = Vec::new();
        for entry in page.entries {
            let ScanEntry::Row { sort, .. } = entry else { continue };
            let row = RowKey { table, routing: routing.clone(), sort };
            deletions.push(match table {
                TableId::Objects => self.purge_row::<ObjectRow>(bucket, row).boxed(),
                _ => self.purge_row::<VersionRow>(bucket, row).boxed(),
            });
        }
        try_join_all(deletions).await?;
        cursor.scans += usize::from(page.next.is_none());
        cursor.from = page.next.unwrap_or_default();
        Ok(false)
    }

    /// Replaces a row with a tombstone, which queues its extents for garbage collection.
    async fn purge_row<R: OutboxRow>(
        &self,
        bucket: &BucketRecord,
        row: RowKey,
    ) -> Result<(), CatalogError> {
        let (n, era) = (usize::from(bucket.n), era_of(bucket.epoch));
        let (begun, blank) = (self.coordinator.context().now(), R::blank(bucket));
        let subject =
            RowToChange { row: &row, n, era, begun, tombstone: blank.clone(), keeps_base: false };
        let build = move |_: Option<&R>, _: &Bytes| {
            Ok(NewRow { record: blank.clone(), inline: Bytes::new() })
        };
        self.update_row(subject, build).await.map(drop)
    }
}
