//! The fence of a `null` version against undecided writes from before versioning.
//!
//! A minority of the replicas may hold such a write, which would replace the version. A round in the
//! current epoch decides it before any read or listing shows the version. If the write takes effect,
//! clients therefore see it as having preceded the versioning.
//!
//! Full disks and read-only copies accept the round. If it fails anyway, for example on a node with an
//! unknown time, the read succeeds without it and the next read tries again.

use bytes::Bytes;
use futures_util::future::join_all;

use crate::changes::outbox_rows::row_to_change;
use crate::error::CatalogError;
use crate::model::row_keys::object_row;
use crate::rows::{ObjectRow, VersionState};
use crate::service::Catalog;
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::types::Key;
use quorate_cluster::tables::{Level, NewRow, ReplicationError, RowKey, ScanEntry, era_of};
use quorate_registry::BucketRecord;

/// The number of records that a listing fences concurrently.
const CONCURRENT_FENCES: usize = 64;

impl Catalog {
    /// Returns whether `record` has a `null` version, and no round has written it since versioning was
    /// enabled.
    pub(super) fn needs_fence(&self, bucket: &BucketRecord, record: &ObjectRow) -> bool {
        let era = record.version.ballot().era;
        bucket.is_versioned()
            && bucket.level == Level::Strong
            && era < era_of(bucket.epoch)
            && VersionState::of(record).is_some_and(|state| state.null().is_some())
            && era < era_of(self.registry.versioned_since(bucket))
    }

    /// Rewrites an object record in the current epoch, whose ballots outrank every earlier write.
    pub(super) async fn fence_record(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
    ) -> Result<(), CatalogError> {
        let subject = row_to_change::<ObjectRow>(bucket, row, self.coordinator.context().now());
        let unchanged = |current: Option<&ObjectRow>, inline: &Bytes| {
            current.map(|it| NewRow { record: it.clone(), inline: inline.clone() }).ok_or(())
        };
        match Box::pin(self.coordinator.annotate_row(subject, unchanged)).await {
            Err(ReplicationError::Overtaken | ReplicationError::StaleBucket) => {}
            outcome => return Ok(outcome.map(drop)?),
        }
        // This round survives races, but waits for slow replicas.
        let tombstone = encode_format(&ObjectRow::tombstone(bucket.id, bucket.epoch))?;
        Ok(self.coordinator.rewrite_latest(row, usize::from(bucket.n), tombstone.into()).await?)
    }

    /// Fences the scanned object records that need it. Returns whether the scan must be repeated.
    pub(crate) async fn fence_scanned(
        &self,
        bucket: &BucketRecord,
        entries: &[ScanEntry],
    ) -> Result<bool, CatalogError> {
        if !bucket.is_versioned() || self.registry.versioned_since(bucket) == 0 {
            return Ok(false);
        }
        let mut rows = Vec::new();
        for entry in entries {
            if let ScanEntry::Row { sort, record } = entry
                && self.needs_fence(bucket, &decode_format::<ObjectRow>(record)?)
                && let Ok(key) = Key::new(sort.clone())
            {
                rows.push(object_row(bucket, &key));
            }
        }
        for group in rows.chunks(CONCURRENT_FENCES) {
            let rounds: Vec<_> = group.iter().map(|row| self.fence_record(bucket, row)).collect();
            if join_all(rounds).await.iter().any(Result::is_err) {
                return Ok(false);
            }
        }
        Ok(!rows.is_empty())
    }
}
