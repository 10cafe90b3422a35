//! Reads and Paxos updates of the row of a noncurrent version.

use bytes::Bytes;

use crate::catalog::error::CatalogError;
use crate::catalog::keys::{object_name, object_row};
use crate::catalog::rows::{KeptVersion, VersionName, VersionRow, version_row_of};
use crate::catalog::service::{Catalog, Copies};
use crate::causality::HybridTime;
use crate::directory::BucketRecord;
use crate::replication::{NewRow, ReadDetail, RowKey, RowToChange, Version, VersionOrder, era_of};
use crate::types::Key;

/// The new contents of a version row.
#[derive(Clone, Debug)]
pub(in crate::catalog) struct NewVersion {
    /// The new value of [`VersionRow::source`].
    pub(in crate::catalog) source: VersionOrder,
    /// The new value of [`VersionRow::kept`].
    pub(in crate::catalog) kept: Option<KeptVersion>,
}

/// Returns the row key of a version of `key`.
pub(super) fn version_row(bucket: &BucketRecord, key: &Key, name: VersionName) -> RowKey {
    version_row_of(&object_name(&object_row(bucket, key)), name)
}

impl Catalog {
    /// Replaces a version's row with the result of `make` in a Paxos round. `make` may be called
    /// several times and must depend only on its argument.
    ///
    /// # Errors
    /// Returns the error of `make`, or an error if too few replicas respond.
    pub(in crate::catalog) async fn decide_version(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        begun: HybridTime,
        make: impl Fn(Option<&VersionRow>) -> Result<NewVersion, CatalogError> + Send + Sync + 'static,
    ) -> Result<(), CatalogError> {
        let version = Version::unminted();
        let source = version.order();
        let (id, bucket_epoch) = (bucket.id, bucket.epoch);
        let blank = VersionRow { version, bucket: id, bucket_epoch, source, kept: None };
        let subject = RowToChange {
            row,
            n: usize::from(bucket.n),
            era: era_of(bucket.epoch),
            begun,
            tombstone: blank.clone(),
            keeps_base: true,
        };
        let make = move |row: Option<&VersionRow>, _: &Bytes| {
            let NewVersion { source, kept } = make(row)?;
            Ok(NewRow {
                record: VersionRow { source, kept, ..blank.clone() },
                inline: Bytes::new(),
            })
        };
        self.decide(subject, make).await.map(drop)
    }

    /// Reads a version from its row. Returns `None` if the version was deleted or has no row.
    pub(super) async fn kept_version(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
    ) -> Result<Option<KeptVersion>, CatalogError> {
        let read = self.read::<VersionRow>(row, Copies::of(bucket), ReadDetail::Record).await?;
        Ok(read.row.and_then(|row| row.kept))
    }
}
