//! Replication of the attributes that can change without a new object: tags, retention and legal
//! hold.
//!
//! Locks are sent only if the destination bucket has Object Lock. A retention period at the
//! destination is extended but never shortened.

use futures_util::FutureExt as _;
use http::{HeaderMap, Method};

use quorate_catalog::{LegalHold, ObjectRecord};
use quorate_network::client::s3::{RemoteHead, S3Request};
use quorate_network::signature::dates;
use quorate_network::xml::Xml;
use quorate_registry::{Retention, RetentionMode};

use super::evidence::is_unsupported;
use super::headers::{has_other_cache_control, has_simplified_headers, set};
use super::{PlainDelivery, PlainError};

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";

/// The reasons for which a replica is incomplete.
pub(super) const TAGS_LEFT_OUT: &str = "the destination does not support tags";
pub(super) const HEADERS_CHANGED: &str =
    "the destination rejects repeated spaces or non-ASCII text in a header";
const CACHE_CONTROL_CHANGED: &str =
    "the proxy changed its Cache-Control header; give the target an https URL";

/// Returns whether `stored` has exactly the tags of `record`.
pub(super) fn has_tags_of(stored: &[(String, String)], record: &ObjectRecord) -> bool {
    let tags = &record.settings.tags;
    stored.len() == tags.iter().count()
        && stored.iter().all(|(name, value)| tags.get(name) == Some(value.as_str()))
}

const fn mode_name(mode: RetentionMode) -> &'static str {
    match mode {
        RetentionMode::Governance => "GOVERNANCE",
        RetentionMode::Compliance => "COMPLIANCE",
    }
}

impl PlainDelivery<'_> {
    /// Returns the headers that lock a new replica of `record`.
    pub(super) async fn lock_headers(
        &self,
        record: &ObjectRecord,
    ) -> Result<HeaderMap, PlainError> {
        let mut headers = HeaderMap::new();
        if let Some(retention) = self.active_retention(record) {
            set(&mut headers, MODE, mode_name(retention.mode));
            set(&mut headers, UNTIL, &dates::iso(retention.until));
        }
        if record.lock.hold == Some(LegalHold::On) {
            set(&mut headers, HOLD, "ON");
        }
        if !headers.is_empty() && !self.supports_locks().await? {
            headers.clear();
        }
        Ok(headers)
    }

    /// Updates the tags and locks of the replica `head`, whose version ID is `version`.
    pub(super) async fn send_attributes(
        &self,
        record: &ObjectRecord,
        head: &RemoteHead,
        version: Option<&str>,
    ) -> Result<(), PlainError> {
        // A destination without tags must still receive the locks, and the reverse.
        let tagged = self.send_tags(record, head, version).boxed().await;
        if tagged.as_ref().is_err_and(|error| !error.is_permanent()) {
            return tagged;
        }
        self.send_locks(record, head, version).boxed().await?;
        self.check_earlier_encryption(record, head).boxed().await?;
        self.check_headers(record, head).and(tagged)
    }

    /// Checks the attributes of the replica `head` that only another upload could change.
    pub(super) fn check_headers(
        &self,
        record: &ObjectRecord,
        head: &RemoteHead,
    ) -> Result<(), PlainError> {
        if has_simplified_headers(head, record) {
            return Err(PlainError::Incomplete(HEADERS_CHANGED));
        }
        if self.client.is_proxied() && has_other_cache_control(head, record) {
            return Err(PlainError::Incomplete(CACHE_CONTROL_CHANGED));
        }
        Ok(())
    }

    async fn send_tags(
        &self,
        record: &ObjectRecord,
        head: &RemoteHead,
        version: Option<&str>,
    ) -> Result<(), PlainError> {
        let (key, kind) = (record.key.as_str(), self.request.change.summary.kind);
        let tags: Vec<(String, String)> =
            record.settings.tags.iter().map(|(name, value)| (name.into(), value.into())).collect();
        if tags.is_empty()
            && head.header("x-amz-tagging-count").is_none()
            && !kind.is_metadata_change()
        {
            return Ok(());
        }
        let sent = match self.client.get_tags(key, version).await {
            // Writing unchanged tags would make a destination that replicates back send them again.
            Ok(stored) if has_tags_of(&stored, record) => Ok(()),
            Ok(_) => self.client.put_tags(key, version, &tags).await,
            Err(error) => Err(error),
        };
        match sent {
            Ok(()) => Ok(()),
            Err(error) if !is_unsupported(&error) => Err(error.into()),
            Err(_) if tags.is_empty() => Ok(()),
            Err(_) => Err(PlainError::Incomplete(TAGS_LEFT_OUT)),
        }
    }

    async fn send_locks(
        &self,
        record: &ObjectRecord,
        head: &RemoteHead,
        version: Option<&str>,
    ) -> Result<(), PlainError> {
        let (key, changes) = (record.key.as_str(), self.lock_changes(record, head));
        if changes.is_empty() || !self.supports_locks().await? {
            return Ok(());
        }
        for (resource, document) in changes {
            let request = S3Request::new(Method::PUT, key).query(resource, "");
            self.client
                .execute(request.optional_query("versionId", version).bytes(document))
                .await?;
        }
        Ok(())
    }

    /// Returns the subresources and documents that give `head` the locks of `record`.
    fn lock_changes(
        &self,
        record: &ObjectRecord,
        head: &RemoteHead,
    ) -> Vec<(&'static str, String)> {
        let mut changes = Vec::new();
        if let Some(Retention { mode, until }) = self.active_retention(record) {
            let theirs = head.header(UNTIL).and_then(dates::parse_iso).unwrap_or_default();
            let ours = dates::seconds(until);
            let is_compliance = head.header(MODE) == Some("COMPLIANCE");
            let is_stricter = mode == RetentionMode::Compliance && !is_compliance;
            if ours > theirs || (ours == theirs && is_stricter) {
                let mode = if is_compliance { "COMPLIANCE" } else { mode_name(mode) };
                let mut xml = Xml::default();
                xml.open("Retention")
                    .text("Mode", mode)
                    .text("RetainUntilDate", &dates::iso(until));
                changes.push(("retention", xml.finish()));
            }
        }
        let status = record.lock.hold.map(|hold| if hold == LegalHold::On { "ON" } else { "OFF" });
        if let Some(status) = status.filter(|it| head.header(HOLD).unwrap_or("OFF") != *it) {
            let mut xml = Xml::default();
            xml.open("LegalHold").text("Status", status);
            changes.push(("legal-hold", xml.finish()));
        }
        changes
    }

    /// Returns the retention of `record` unless it has ended. S3 rejects a date in the past.
    fn active_retention(&self, record: &ObjectRecord) -> Option<Retention> {
        let now = self.catalog.coordinator().context().clock.wall();
        record.lock.retention.filter(|retention| retention.until > now)
    }

    async fn supports_locks(&self) -> Result<bool, PlainError> {
        let request = S3Request::bucket(Method::GET).query("object-lock", "");
        match self.client.document(request, "ObjectLockConfiguration").await {
            Ok((_, document)) => Ok(document.text_of("ObjectLockEnabled") == Some("Enabled")),
            Err(error) if matches!(error.code(), "" | "NoSuchBucket") => Err(error.into()),
            Err(error) if matches!(error.status(), Some(404 | 405 | 501)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
