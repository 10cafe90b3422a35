//! Reads and Paxos updates of the row of a noncurrent version.

use bytes::Bytes;

use crate::catalog::error::CatalogError;
use crate::catalog::row_keys::{object_name, object_row};
use crate::catalog::rows::{VersionContents, VersionName, VersionRow, version_row_of};
use crate::catalog::service::{Catalog, ReplicationParams};
use crate::causality::HybridTime;
use crate::registry::BucketRecord;
use crate::replication::{NewRow, ReadDetail, RowKey, RowToChange, Version, VersionOrder, era_of};
use crate::types::Key;

/// The new contents of a version row.
#[derive(Clone, Debug)]
pub(in crate::catalog) struct VersionUpdate {
    /// The new value of [`VersionRow::source`].
    pub(in crate::catalog) source: VersionOrder,
    /// The new value of [`VersionRow::stored`].
    pub(in crate::catalog) stored: Option<VersionContents>,
}

/// Returns the row key of a version of `key`.
pub(super) fn version_row(bucket: &BucketRecord, key: &Key, name: VersionName) -> RowKey {
    version_row_of(&object_name(&object_row(bucket, key)), name)
}

impl Catalog {
    /// Replaces a version's row with the result of `update` in a Paxos round. `update` may be
    /// called several times and must depend only on its argument.
    ///
    /// # Errors
    /// Returns the error of `update`, or an error if too few replicas respond.
    pub(in crate::catalog) async fn update_version_row(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        started_at: HybridTime,
        update: impl Fn(Option<&VersionRow>) -> Result<VersionUpdate, CatalogError>
        + Send
        + Sync
        + 'static,
    ) -> Result<(), CatalogError> {
        let version = Version::unminted();
        let source = version.order();
        let (id, bucket_epoch) = (bucket.id, bucket.epoch);
        let blank = VersionRow { version, bucket: id, bucket_epoch, source, stored: None };
        let subject = RowToChange {
            row,
            n: usize::from(bucket.n),
            era: era_of(bucket.epoch),
            begun: started_at,
            tombstone: blank.clone(),
            keeps_base: true,
        };
        let update = move |row: Option<&VersionRow>, _: &Bytes| {
            let VersionUpdate { source, stored } = update(row)?;
            Ok(NewRow {
                record: VersionRow { source, stored, ..blank.clone() },
                inline: Bytes::new(),
            })
        };
        self.update_row(subject, update).await.map(drop)
    }

    /// Reads a version from its row. Returns `None` if the version was deleted or has no row.
    pub(super) async fn read_version_row(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
    ) -> Result<Option<VersionContents>, CatalogError> {
        let read =
            self.read::<VersionRow>(row, ReplicationParams::of(bucket), ReadDetail::Record).await?;
        Ok(read.row.and_then(|row| row.stored))
    }
}
