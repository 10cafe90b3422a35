//! The emptiness check that the registry runs before it deletes a bucket.

use bytes::Bytes;

use quorate_base::codec::decode_format;
use quorate_cluster::tables::{
    Coordinator, Level, ReplicationError, ScanEntry, ScanQuery, ScanVisibility, TableId,
};
use quorate_macros::boxed;
use quorate_registry::settings::{EventKind, Purpose};
use quorate_registry::{BucketRecord, EmptinessCheck, shards};

use crate::changes::outbox_index::outbox_in;
use crate::rows::{Entry, ObjectRow};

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

    /// Returns whether a bucket has key-value entries.
    pub(crate) async fn has_values(&self, bucket: &BucketRecord) -> Result<bool, ReplicationError> {
        Ok(!self.is_table_empty(bucket, TableId::Kv, bucket.level).await?
            || !self.is_table_empty(bucket, TableId::Registers, Level::Strong).await?)
    }

    #[boxed]
    async fn is_table_empty(
        &self,
        bucket: &BucketRecord,
        table: TableId,
        level: Level,
    ) -> Result<bool, ReplicationError> {
        let is_key_value = matches!(table, TableId::Kv | TableId::Registers);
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
                shown: if is_key_value { ScanVisibility::Ordinary } else { ScanVisibility::All },
            };
            let page = self.0.scan(&query).await?;
            if page.entries.iter().any(|entry| is_key_value || is_content(bucket, table, entry)) {
                return Ok(false);
            }
            match page.next {
                Some(next) => from = next,
                None => return Ok(true),
            }
        }
    }
}

/// Returns whether a scanned row prevents the deletion of its bucket. A deleted key does so only
/// while a subscription still has to receive the deletion.
fn is_content(bucket: &BucketRecord, table: TableId, entry: &ScanEntry) -> bool {
    let ScanEntry::Row { record, .. } = entry else { return true };
    let Some(outbox) = outbox_in(table, record) else { return table != TableId::Versions };
    let is_live = |row: ObjectRow| row.object.is_some() || row.version_state.is_some();
    // The withdrawal of a version is not delivered once its key has no versions.
    let is_needed = |entry: &Entry| {
        table != TableId::Versions
            || entry.summary.as_ref().is_none_or(|it| it.kind != EventKind::Existing)
    };
    let mut subscriptions = bucket.settings.subscriptions.iter();
    subscriptions.any(|it| it.purpose() != Purpose::Import && outbox.pending(it.id).any(is_needed))
        || (table == TableId::Objects && decode_format(record).ok().is_none_or(is_live))
}

#[boxed]
impl EmptinessCheck for BucketContents {
    async fn is_empty(
        &self,
        bucket: &BucketRecord,
        level: Level,
    ) -> Result<bool, ReplicationError> {
        Ok(self.is_table_empty(bucket, TableId::Objects, level).await?
            && (bucket.settings.subscriptions.is_empty()
                || self.is_table_empty(bucket, TableId::Versions, level).await?)
            && self.is_table_empty(bucket, TableId::Kv, level).await?
            && self.is_table_empty(bucket, TableId::Registers, Level::Strong).await?)
    }
}
