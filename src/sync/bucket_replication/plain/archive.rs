//! The rules by which the delivery to an archive differs from other plain deliveries.
//!
//! # Invariant
//! A stored version never changes. New tags or locks cause another upload, so that a restore finds the
//! earlier ones.

use quorate_catalog::{MasterKeyRef, ObjectRecord};
use quorate_network::client::s3::{KMS_KEY_METADATA, REDIRECT_METADATA, RemoteHead};

use super::attributes::has_tags_of;
use super::headers::has_content_of;
use super::{PlainDelivery, PlainError, Remote};

/// Returns the metadata for the properties of `record` that the archive would otherwise lose.
pub(super) fn archive_metadata(record: &ObjectRecord) -> [(&'static str, Option<String>); 2] {
    let kms_key = record.encryption.as_ref().and_then(|encryption| match &encryption.kept_by {
        MasterKeyRef::Named { name, .. } | MasterKeyRef::Outer { name, .. } => {
            let written = encryption.kms_attributes().and_then(|it| it.key_id.clone());
            written.or_else(|| Some(name.to_string()))
        }
        MasterKeyRef::Cluster { .. } | MasterKeyRef::Client => None,
    });
    let redirect = record.headers.iter().find(|it| it.0 == "x-amz-website-redirect-location");
    [(KMS_KEY_METADATA, kms_key), (REDIRECT_METADATA, redirect.map(|it| it.1.clone()))]
}

/// Returns whether an archived object equals `record`, although another write may have produced it.
pub(super) fn is_archived_as(head: &RemoteHead, record: &ObjectRecord) -> bool {
    has_content_of(head, record)
        && (record.encryption.is_none() || head.header("x-amz-server-side-encryption").is_some())
        && archive_metadata(record)
            .iter()
            .all(|(name, value)| head.header(name) == value.as_deref())
}

impl PlainDelivery<'_> {
    /// Returns whether the change can matter to an archive only through the key's current state.
    pub(super) fn archives_only_current(&self) -> bool {
        self.client.is_archive()
            && (self.request.withdrawn_version().is_some()
                || self.request.change.summary.kind.is_metadata_change())
    }

    /// Returns the archive's current object if it has the whole state of `record`. A restored object is
    /// another write with the same content, and needs no upload either.
    pub(super) async fn archived_replica<'r>(
        &self,
        remote: &'r Remote,
        record: &ObjectRecord,
    ) -> Result<Option<&'r RemoteHead>, PlainError> {
        let is_equal = |head: &&RemoteHead| {
            (self.keeps(head, record) || is_archived_as(head, record))
                && self.lock_changes(record, head).is_empty()
        };
        let Some(head) = remote.head().filter(is_equal) else { return Ok(None) };
        let is_untagged = head.header("x-amz-tagging-count").is_none_or(|it| it == "0");
        if is_untagged && record.settings.tags.is_empty() {
            return Ok(Some(head));
        }
        let tags = self.client.get_tags(record.key.as_str(), head.version_id.as_deref()).await?;
        Ok(has_tags_of(&tags, record).then_some(head))
    }
}
