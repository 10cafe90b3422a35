//! The emptiness check that the registry runs before it deletes a bucket.

use async_trait::async_trait;
use bytes::Bytes;

use crate::registry::{BucketRecord, EmptinessCheck, shards};
use crate::replication::{
    Coordinator, Level, ReplicationError, ScanQuery, ScanVisibility, TableId,
};

/// The number of rows read per scan.
const PAGE_ROWS: usize = 8_000;

/// A cluster-wide check of whether a bucket has objects or values.
pub struct BucketContents(Coordinator);

impl BucketContents {
    /// Creates a check that scans the replicas through `coordinator`.
    #[must_use]
    pub const fn new(coordinator: Coordinator) -> Self {
        Self(coordinator)
    }

    async fn is_table_empty(
        &self,
        bucket: &BucketRecord,
        table: TableId,
        level: Level,
    ) -> Result<bool, ReplicationError> {
        let mut from = Bytes::new();
        loop {
            let query = ScanQuery {
                table,
                slices: shards(bucket),
                prefix: Bytes::new(),
                delimiter: None,
                from,
                // Use large pages, because the table may contain only tombstones.
                max: PAGE_ROWS,
                n: usize::from(bucket.n),
                level,
                // Include delete markers, because they may hide older versions.
                shown: ScanVisibility::All,
            };
            let page = self.0.scan(&query).await?;
            if !page.entries.is_empty() {
                return Ok(false);
            }
            match page.next {
                Some(next) => from = next,
                None => return Ok(true),
            }
        }
    }
}

#[async_trait]
impl EmptinessCheck for BucketContents {
    async fn is_empty(
        &self,
        bucket: &BucketRecord,
        level: Level,
    ) -> Result<bool, ReplicationError> {
        Ok(self.is_table_empty(bucket, TableId::Objects, level).await?
            && self.is_table_empty(bucket, TableId::Kv, level).await?
            && self.is_table_empty(bucket, TableId::Registers, Level::Strong).await?)
    }
}
