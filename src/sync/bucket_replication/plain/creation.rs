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
            let rejection = HeaderRejection::of(&error);
            if rejection.all_tags && headers.remove(TAGGING).is_some() {
                outcome = Err(PlainError::Incomplete(TAGS_LEFT_OUT));
            } else if rejection.simplify(&mut headers) {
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

/// Returns whether the condition of a write may have caused `error`. A server that rejects a large
/// upload early may close the connection before its response is read.
fn may_be_conditional(error: &RemoteError) -> bool {
    matches!(error.status(), Some(409 | 412 | 501))
        || error.is_missing_object()
        || matches!(error.code(), "InvalidArgument" | "InvalidRequest" | "NotImplemented")
        || matches!(error, RemoteError::Transport(TransportError::BrokenOff(_)))
}

/// The kinds of headers that may have caused a rejection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct HeaderRejection {
    /// Whether the destination rejects all tags. A destination that rejects only these tags may base
    /// its access control on tags, so it must not receive the object without them.
    all_tags: bool,
    /// Whether the signature was rejected. Garage computes a different signature than S3 for a value
    /// with repeated spaces.
    repeated_spaces: bool,
    /// Whether a value was rejected, which Garage does if the value is not ASCII.
    non_ascii: bool,
}

impl HeaderRejection {
    /// Classifies an error. The destinations have no error codes for these causes, so this function
    /// matches the fixed parts of their error documents.
    fn of(error: &RemoteError) -> Self {
        let RemoteError::Rejected { status, code, message } = error else { return Self::default() };
        let text = format!("{code} {message}").to_ascii_lowercase();
        Self {
            all_tags: text.contains(TAGGING)
                && (*status == 501 || text.contains("unsupported header")),
            repeated_spaces: text.contains("invalid signature"),
            non_ascii: text.contains("invalidheadervalue"),
        }
    }

    /// Changes the rejected header values, and returns whether there were any.
    fn simplify(self, all: &mut HeaderMap) -> bool {
        (self.repeated_spaces && headers::merge_spaces(all))
            || (self.non_ascii && headers::remove_non_ascii(all))
    }
}

#[cfg(test)]
mod tests {
    use super::{HeaderRejection, RemoteError};

    fn classify(status: u16, code: &str, message: &str) -> HeaderRejection {
        let (code, message) = (code.to_owned(), message.to_owned());
        HeaderRejection::of(&RemoteError::Rejected { status, code, message })
    }

    #[test]
    fn an_error_document_identifies_the_rejected_headers() {
        assert!(classify(501, "NotImplemented", "Header 'x-amz-tagging' not implemented").all_tags);
        assert!(classify(400, "InvalidArgument", "Unsupported header 'x-amz-tagging'").all_tags);
        assert!(!classify(400, "InvalidArgument", "Invalid x-amz-tagging value").all_tags);
        assert!(classify(403, "AccessDenied", "Forbidden: Invalid signature").repeated_spaces);
        assert!(classify(400, "InvalidHeaderValue", "").non_ascii);
    }

    #[test]
    fn an_error_without_a_rejection_never_changes_headers() {
        let error = RemoteError::Malformed("invalid signature".to_owned());

        assert_eq!(HeaderRejection::of(&error), HeaderRejection::default());
    }
}
