//! The commit of a version that comes from a backup.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::types::Key;
use quorate_macros::boxed;
use quorate_registry::{BucketRecord, Versioning};

use crate::error::CatalogError;
use crate::object_record::RecordUpdate;
use crate::origin::history::ImportPlace;
use crate::rows::{ObjectRow, VersionContents, VersionRow, VersionState};
use crate::service::Catalog;
use crate::versions::{VersionUpdate, version_row};

/// The place that a restored version gets.
#[derive(Clone, Copy, Debug)]
pub enum RestoredPlace {
    /// Its former place, in a key that clients have not written. The current version comes last.
    Former(ImportPlace),
    /// That of an ordinary write.
    New {
        /// Whether the write may replace an object.
        overwrites: bool,
    },
}

impl Catalog {
    /// Commits `new`, whose data was stored after `started_at`. Nothing changes if the place is taken.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed]
    pub async fn commit_restored(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        place: RestoredPlace,
        mut new: RecordUpdate,
        started_at: HybridTime,
    ) -> Result<(), CatalogError> {
        self.check_master_key_exists(new.object.as_ref().and_then(|it| it.encryption.as_deref()))?;
        if let RestoredPlace::Former(former @ ImportPlace::Current { version, .. }) = place {
            (new.version_state, new.written) = (former.version_state(), Some(version.written()));
        }
        let result = if let RestoredPlace::Former(ImportPlace::Noncurrent(version)) = place {
            let (RecordUpdate { object, inline, .. }, source) =
                (new, VersionRow::received_source());
            let (is_null, written, tail) =
                (version.is_null, version.written(), version.name.tail());
            let stored =
                Some(VersionContents { object, is_null, written, inline, arrival: None, tail });
            let update = move |row: Option<&VersionRow>| match row {
                Some(row) if row.source >= source => Err(CatalogError::ConditionFailed),
                _ => Ok(VersionUpdate { source, stored: stored.clone() }),
            };
            let row = version_row(bucket, key, version.name);
            self.update_version_row(bucket, &row, started_at, update).await
        } else {
            let is_suspended = bucket.versioning == Versioning::Suspended;
            let update = Arc::new(move |current: Option<&ObjectRow>, _: &Bytes| {
                let is_taken = current.is_some_and(|row| match place {
                    RestoredPlace::Former(_) => VersionState::of(row).is_some(),
                    RestoredPlace::New { overwrites } => {
                        // Without versioning, a write replaces the `null` version, even below a marker.
                        let hides_null = VersionState::of(row)
                            .is_some_and(|it| it.null().is_some_and(|null| null != it.name));
                        !overwrites && (row.object.is_some() || is_suspended && hides_null)
                    }
                });
                if is_taken { Err(CatalogError::ConditionFailed) } else { Ok(new.clone()) }
            });
            match place {
                RestoredPlace::Former(_) if bucket.is_versioned() => {
                    self.update_object_row(bucket, key, update, started_at).await.map(drop)
                }
                _ => self.update_object(bucket, key, update, started_at).await.map(drop),
            }
        };
        match result {
            Err(CatalogError::ConditionFailed) => Ok(()),
            result => result,
        }
    }
}
