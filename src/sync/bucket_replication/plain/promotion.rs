//! Changes that overtake the deletion of a newer version.
//!
//! The rows of a key's versions are delivered in any order, so the destination may still show a version
//! that the source has deleted. The delivery of that deletion uncovers the replica of the promoted
//! version, or uploads it. An upload for another row's change would only duplicate that replica.

use futures_util::FutureExt as _;

use quorate_catalog::{DeliveryRequest, ObjectRecord, VersionId};
use quorate_registry::settings::ReplicationRule;

use super::headers::Origin;
use super::{PlainDelivery, PlainError, Remote};

impl PlainDelivery<'_> {
    /// Updates the replicas of `current` that another deletion will uncover, and returns whether there
    /// are any.
    pub(super) async fn update_covered_replicas(
        &self,
        current: &ObjectRecord,
        rule: &ReplicationRule,
        remote: &Remote,
    ) -> Result<bool, PlainError> {
        let DeliveryRequest { bucket, change, version_row, .. } = self.request;
        let (Some(row), Some(VersionId::Named(name))) = (version_row, current.version) else {
            return Ok(false);
        };
        // The rule must have selected every newer version. A failed site may have sent a version that
        // no other site will ever delete.
        let receives_deletions = rule.version_deletions
            && rule.tags.is_empty()
            && rule.since <= current.modified
            && bucket.settings.placement.is_none();
        // This delivery's own upload may have arrived after the deletion.
        let origin = remote.head().and_then(Origin::of);
        let origin = origin.filter(|it| it.sequencer != change.sequencer);
        let shown = origin.and_then(|it| it.version.parse::<VersionId>().ok());
        let is_covered = matches!(shown, Some(VersionId::Named(it)) if it > name.max(row));
        if !(receives_deletions && is_covered) {
            return Ok(false);
        }
        let replicas = self.replicas_of(VersionId::Named(name)).boxed().await?;
        for (id, head) in &replicas {
            self.send_attributes(current, head, Some(id.as_str())).boxed().await?;
        }
        Ok(!replicas.is_empty())
    }
}
