//! Deletion of a version that this cluster does not have, but that another cluster may have.
//!
//! The deletion writes a tombstone, which rejects the version when it arrives and is delivered like
//! any other deletion. A lock on the version makes that deletion void.

use std::sync::Arc;

use crate::changes::stamper::is_replicated;
use crate::error::CatalogError;
use crate::rows::{ObjectRow, OutboxRow, VersionId, VersionName, VersionRow, VersionState};
use crate::service::Catalog;
use quorate_base::causality::HybridTime;
use quorate_base::types::Key;
use quorate_registry::BucketRecord;

use super::remove::DeletionRequest;
use super::rows::{VersionChange, VersionUpdate, version_row};

/// The furthest that a version of another cluster is taken to be in the future, in milliseconds. It
/// is less than the lead at which receivers reject a change.
const LEAD_MILLIS_MAX: u64 = 10 * 60_000;

impl Catalog {
    /// Makes sure that a missing version stays deleted. `record` is the key's object record.
    ///
    /// # Errors
    /// Returns [`CatalogError::SlowDown`] if only a failed site can decide the deletion.
    pub(super) async fn remove_absent(
        &self,
        bucket: &BucketRecord,
        (key, id): (&Key, VersionId),
        record: Option<&ObjectRow>,
        deletion: &DeletionRequest,
    ) -> Result<(), CatalogError> {
        let started_at = self.coordinator.context().now();
        let null = record.and_then(VersionState::of).and_then(|state| state.null());
        let lead = |name: VersionName| {
            HybridTime(name.order()).millis().saturating_sub(started_at.millis())
        };
        let name = match id {
            VersionId::Null => VersionName::FIRST,
            VersionId::Named(name) if name == VersionName::FIRST || null == Some(name) => {
                return Ok(());
            }
            VersionId::Named(name) => name,
        };
        let may_exist =
            bucket.is_versioned() && is_replicated(bucket) && lead(name) <= LEAD_MILLIS_MAX;
        if !may_exist || deletion.seen.is_some() {
            return Ok(());
        }
        let row = self.read_row_of_version(bucket, &version_row(bucket, key, name)).await?;
        if row.and_then(|row| row.outbox).is_some_and(|outbox| outbox.deleted.is_some()) {
            return Ok(());
        }
        let can_record = id != VersionId::Null && deletion.condition.is_always();
        let failed = bucket.settings.placement.as_deref().and_then(|it| it.failed.keys().next());
        if let Some(site) = failed.filter(|_| !can_record || bucket.lock.is_some()) {
            let reason = format!(
                "cannot delete a version that only the failed site '{site}' may have; retry the \
                 request when that site has returned or was removed"
            );
            return Err(CatalogError::SlowDown { reason });
        }
        if !can_record {
            return Ok(());
        }
        let (deletion, now) = (deletion.clone(), self.time_for_locks()?);
        let update = move |row: Option<&VersionRow>| {
            // The version may have been received, but not linked yet.
            if let Some(stored) = row.and_then(|row| row.stored.as_ref()) {
                deletion.check_allowed(stored, now)?;
            }
            Ok(VersionUpdate { source: VersionRow::source_of(row), stored: None })
        };
        let blank = ObjectRow::blank(bucket);
        let change = VersionChange { key, name, record: record.unwrap_or(&blank), deleted: None };
        Box::pin(self.change_version_row(bucket, change, started_at, Arc::new(update))).await?;
        let finished = Box::pin(self.finish_current_deletion(bucket, key)).await;
        finished.map_err(CatalogError::after_durable_step)
    }
}
