//! The creation of a replica, with fallbacks for the features that a destination lacks.
//!
//! The data is worth storing even if its tags or one of its headers cannot be stored. Such a
//! delivery ends with [`PlainError::Incomplete`], so the object's status is `FAILED`.

use std::sync::atomic::Ordering;

use futures_util::FutureExt as _;
use http::HeaderMap;

use quorate_catalog::{DeliveryRequest, MasterKeyRef, ObjectReader, ObjectRecord};
use quorate_network::client::TransportError;
use quorate_network::client::s3::RemoteError;
use quorate_registry::settings::ReplicationRule;

use super::attributes::{HEADERS_CHANGED, TAGS_LEFT_OUT};
use super::evidence::{confirm_absence, confirmed_head, is_denied, is_unsupported};
use super::{PlainDelivery, PlainError, Remote, headers};
use crate::bucket_replication::replicator::{UNREADABLE, is_readable_by_owner};

const TAGGING: &str = "x-amz-tagging";

impl PlainDelivery<'_> {
    /// Uploads an object, on the condition that the destination is still in the state `remote`.
    pub(super) async fn send_object(
        &self,
        mut reader: ObjectReader,
        rule: &ReplicationRule,
        remote: &Remote,
    ) -> Result<(), PlainError> {
        let DeliveryRequest { bucket, key, change, .. } = self.request;
        let clock = &self.catalog.coordinator().context().clock;
        self.check_replicable(&reader.head)?;
        if let Some(reason) = self.experience.recent_rejection(key, clock.monotonic()) {
            return Err(PlainError::Paused(reason));
        }
        if key.as_str().ends_with('/')
            && reader.head.size > 0
            && self.is_product("SeaweedFS").await?
        {
            return Err(PlainError::Unreplicable(
                "SeaweedFS stores no data under a key that ends with a slash",
            ));
        }
        self.catalog.open_key(bucket, key, &mut reader.head.encryption, None).await?;
        let term = headers::term_of(bucket);
        let mut headers = headers::of_object(&reader.head, rule, change.sequencer, term.as_deref());
        headers.extend(self.lock_headers(&reader.head).boxed().await?);
        let may_be_rewritten = self.client.is_proxied() && headers.contains_key("cache-control");
        let mut result = self.require_encryption(&reader.head, &headers).boxed().await;
        if result.is_ok() {
            result = self.upload_with_tags(&reader, headers, remote).boxed().await;
        }
        if let Err(PlainError::Remote(error @ RemoteError::Rejected { .. })) = &result {
            self.experience.record_rejection(key, error.to_string(), clock.monotonic());
        }
        result?;
        if may_be_rewritten || self.doubts_encryption(&reader.head) {
            self.check_new_replica(&reader.head).boxed().await?;
        }
        Ok(())
    }

    /// Reads the headers of a new replica back, unless it has already been replaced.
    async fn check_new_replica(&self, record: &ObjectRecord) -> Result<(), PlainError> {
        let head = confirmed_head(self.client, record.key.as_str(), None).await?;
        if let Some(head) = head.filter(|head| headers::is_replica_of(head, record)) {
            self.check_encryption(record, &head)?;
            self.check_headers(record, &head)?;
            if record.encryption.is_some() {
                self.experience.trust_encryption();
            }
        }
        Ok(())
    }

    /// Uploads an object, and checks its tags until the destination has proved that it stores tags.
    /// Cloudflare R2 rejects an upload with tags, and Garage silently discards them.
    async fn upload_with_tags(
        &self,
        reader: &ObjectReader,
        mut headers: HeaderMap,
        remote: &Remote,
    ) -> Result<(), PlainError> {
        if !headers.contains_key(TAGGING) || self.experience.stores_tags.load(Ordering::Relaxed) {
            return self.upload_with_fallbacks(reader, headers, remote).boxed().await;
        }
        let key = self.request.key.as_str();
        if self.client.get_tags(key, None).await.is_err_and(|error| is_unsupported(&error)) {
            headers.remove(TAGGING);
            self.upload_with_fallbacks(reader, headers, remote).boxed().await?;
            return Err(PlainError::Incomplete(TAGS_LEFT_OUT));
        }
        self.upload_with_fallbacks(reader, headers, remote).boxed().await?;
        match self.client.get_tags(key, None).await {
            Ok(tags) if !tags.is_empty() => {
                self.experience.stores_tags.store(true, Ordering::Relaxed)
            }
            // Credentials that may write tags need not be allowed to read them.
            Err(error) if is_denied(&error) => {}
            _ => return self.complete_attributes(&reader.head).boxed().await,
        }
        Ok(())
    }

    /// Sends the attributes of `record` separately, unless its replica has already been replaced.
    async fn complete_attributes(&self, record: &ObjectRecord) -> Result<(), PlainError> {
        let remote = self.read_remote().await?;
        match remote.head().filter(|head| headers::is_replica_of(head, record)) {
            Some(head) => self.send_attributes(record, head, None).await,
            None if matches!(remote, Remote::Absent) => {
                confirm_absence(self.client, record.key.as_str(), None).await
            }
            None => Ok(()),
        }
    }

    /// Repeats an upload without each feature that the destination rejects.
    async fn upload_with_fallbacks(
        &self,
        reader: &ObjectReader,
        mut headers: HeaderMap,
        remote: &Remote,
    ) -> Result<(), PlainError> {
        let (mut condition, mut outcome) = (remote.condition(), Ok(()));
        loop {
            let error = match self.upload(reader, &headers, &condition).boxed().await {
                Err(PlainError::Remote(error)) => error,
                result => return result.and(outcome),
            };
            let text = error.to_string().to_ascii_lowercase();
            if rejects_tagging_header(&error, &text) && headers.remove(TAGGING).is_some() {
                outcome = Err(PlainError::Incomplete(TAGS_LEFT_OUT));
            } else if simplify_headers(&mut headers, &text) {
                outcome = Err(PlainError::Incomplete(HEADERS_CHANGED));
            } else if condition.is_empty() || !may_be_conditional(&error) {
                return Err(error.into());
            } else if self.read_remote().await?.condition() == condition {
                // Nothing changed, so the destination does not support the condition.
                condition.clear();
            } else {
                return Err(PlainError::Changed);
            }
        }
    }

    fn check_replicable(&self, record: &ObjectRecord) -> Result<(), PlainError> {
        if !is_readable_by_owner(self.request.bucket, record) {
            return Err(PlainError::Unreplicable(UNREADABLE));
        }
        match record.encryption.as_deref() {
            Some(it) if it.kept_by == MasterKeyRef::Client => Err(PlainError::Unreplicable(
                "the object is encrypted with a customer-provided key, which is not stored",
            )),
            Some(_) if !self.client.is_confidential() => Err(PlainError::Unreplicable(
                "cannot send an encrypted object over plain HTTP; give the target an https URL, \
                 and run 'quorate replication verify --repair'",
            )),
            _ => Ok(()),
        }
    }
}

/// Returns whether the destination rejects all tags. A destination that rejects only these tags may
/// base its access control on tags, so it must not receive the object without them.
fn rejects_tagging_header(error: &RemoteError, text: &str) -> bool {
    text.contains(TAGGING) && (error.status() == Some(501) || text.contains("unsupported header"))
}

/// Returns whether the condition of a write may have caused `error`. A server that rejects a large
/// upload early may close the connection before its response is read.
fn may_be_conditional(error: &RemoteError) -> bool {
    matches!(error.status(), Some(409 | 412 | 501))
        || error.is_missing_object()
        || matches!(error.code(), "InvalidArgument" | "InvalidRequest" | "NotImplemented")
        || matches!(error, RemoteError::Transport(TransportError::BrokenOff(_)))
}

/// Changes the headers that Garage rejects with the error `text`, and returns whether there were any.
/// Garage computes another signature than S3 for a value with repeated spaces.
fn simplify_headers(all: &mut HeaderMap, text: &str) -> bool {
    (text.contains("invalid signature") && headers::merge_spaces(all))
        || (text.contains("invalidheadervalue") && headers::remove_non_ascii(all))
}
