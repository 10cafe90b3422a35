//! The check that a plain destination still is the bucket that acknowledged the earlier writes.
//!
//! Such a bucket reports no identity, so the check looks for a few of those writes. If one is absent,
//! the destination differs until a comparison has decided.

use bytes::Bytes;

use quorate_base::types::Key;
use quorate_catalog::{ListEntry, ListObjects, ObjectRecord, ReplicationStatus};
use quorate_macros::boxed;
use quorate_network::client::s3::S3Client;

use super::backfill::common_prefix;
use super::differences::KnownDifferences;
use super::plain::{PlainError, existing, is_irregular_key};

/// The number of the source's first objects among which witnesses are chosen.
const CANDIDATES: usize = 32;
/// The number of witnesses. A single one may have been written since the replacement.
const WITNESSES: usize = 3;

impl<'a> KnownDifferences<'a> {
    /// Returns the current object under `key`, if the destination has acknowledged it.
    async fn acknowledged(self, key: &Key) -> Result<Option<ObjectRecord>, PlainError> {
        let found =
            existing(Box::pin(self.catalog.head_with_delivery(self.bucket, key, None)).await)?;
        Ok(found.and_then(|(record, _, delivery)| {
            let rules = self.subscription.replication_rules().iter();
            let mut own = rules.filter(|rule| rule.matches(key.as_str(), &record.settings.tags));
            let is_sent = own.any(|rule| rule.backfills() || rule.since <= record.modified);
            let status = delivery.status(self.bucket, &record);
            (is_sent && status == Some(ReplicationStatus::Completed)).then_some(record)
        }))
    }

    /// Records a replacement if the destination lacks a write that it has acknowledged.
    #[boxed('a)]
    pub(super) async fn check_witnesses(self, client: &S3Client) -> Result<(), PlainError> {
        let prefix = Bytes::copy_from_slice(common_prefix(self.subscription).as_bytes());
        let request = ListObjects { prefix, delimiter: None, after: Bytes::new(), max: CANDIDATES };
        let (page, mut found) = (self.catalog.list_objects(self.bucket, &request).await?, 0);
        for entry in page.entries {
            let ListEntry::Object(ObjectRecord { key, .. }) = entry else { continue };
            if found == WITNESSES || is_irregular_key(key.as_str()) {
                continue;
            }
            let Some(before) = self.acknowledged(&key).await? else { continue };
            found += 1;
            if client.head_object(key.as_str(), None).await?.is_none()
                && self.acknowledged(&key).await?.is_some_and(|it| it.modified == before.modified)
            {
                return self.record_replacement().await.map_err(|it| PlainError::Source(it.into()));
            }
        }
        Ok(())
    }
}
