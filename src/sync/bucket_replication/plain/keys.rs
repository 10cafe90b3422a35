//! Keys that a destination stores under another name.
//!
//! MinIO and Garage drop leading slashes. SeaweedFS also merges slashes, converts backslashes and
//! resolves dot segments. All of them acknowledge such a write.
//!
//! # Invariants
//! 1. A write or deletion of one key does not replace the replica of another key of the source.
//! 2. An object that is stored under another name is never reported as replicated.

use futures_util::FutureExt as _;
use http::Method;

use quorate_base::types::Key;
use quorate_catalog::ObjectRecord;
use quorate_network::client::s3::S3Request;

use super::evidence::{confirmed_head, is_denied, is_invalid_request};
use super::headers::{has_source_key, is_replica_of};
use super::{PlainDelivery, PlainError, existing};

const COLLISION: &str = "the destination would store the object under the key of another object";

fn has_dot_segment(key: &str) -> bool {
    key.split(['/', '\\']).any(|segment| matches!(segment, "." | ".."))
}

/// Returns whether a store that treats keys as paths may take `key` for another key.
pub(crate) fn is_irregular_key(key: &str) -> bool {
    key.starts_with('/') || key.contains("//") || key.contains('\\') || has_dot_segment(key)
}

/// Returns the separators of `key`. XML does not preserve every other character.
fn separators(key: &str) -> String {
    key.matches(['/', '\\']).collect()
}

impl PlainDelivery<'_> {
    /// Applies a change of an irregular key.
    pub(super) async fn run_irregular(&self) -> Result<(), PlainError> {
        let result = match self.other_name().boxed().await {
            Ok(None) => return self.run_rounds().await,
            Ok(Some(name)) => match self.run_renamed(&name).boxed().await {
                // The destination has rejected a change of an object that it does store.
                Err(error @ PlainError::Remote(_)) => return Err(error),
                result => result,
            },
            Err(error) => Err(error),
        };
        let is_deletion = self.request.change.summary.kind.is_deletion();
        match result {
            // An earlier release did not mark its replicas, so the deleted object may remain.
            Err(PlainError::UnknownOccupant) => result,
            // The destination has no object with this key.
            Err(error) if error.is_permanent() && is_deletion => Ok(()),
            result => result,
        }
    }

    /// Keeps a copy of the data under `name`, unless either side has another object with that key.
    async fn run_renamed(&self, name: &Key) -> Result<(), PlainError> {
        // The destination may have the only copy of an object that the source has deleted.
        let occupant = confirmed_head(self.client, name.as_str(), None).await?;
        let is_own = |head| has_source_key(head, self.request.key.as_str());
        match (&occupant, self.source_object(name).await?) {
            (None, None) => {}
            (Some(head), None) if is_own(head) => {}
            (Some(head), _) if is_own(head) && self.request.change.summary.kind.is_deletion() => {}
            (Some(head), other)
                if !is_own(head) && other.as_ref().is_none_or(|it| !is_replica_of(head, it)) =>
            {
                return Err(PlainError::UnknownOccupant);
            }
            _ => return Err(PlainError::Unreplicable(COLLISION)),
        }
        let result = self.run_rounds().await;
        // The other object may have been written and delivered in the meantime.
        if self.source_object(name).await?.is_some() {
            let (bucket, id) = (self.request.bucket, self.request.subscription.id);
            self.catalog.queue_existing(bucket, name, id, &[None]).boxed().await?;
        }
        result.and(Err(PlainError::Incomplete("the destination changed the slashes in its key")))
    }

    async fn source_object(&self, key: &Key) -> Result<Option<ObjectRecord>, PlainError> {
        let found = self.catalog.head_object(self.request.bucket, key, None).boxed().await;
        Ok(existing(found)?.map(|(record, _)| record))
    }

    /// Returns the name under which the destination stores the key, if it differs. The response to
    /// CreateMultipartUpload reveals that name without changing an object.
    async fn other_name(&self) -> Result<Option<Key>, PlainError> {
        let key = self.request.key.as_str();
        let unstorable = PlainError::Unreplicable("the destination cannot store this key");
        // SeaweedFS resolves dot segments only after it has responded with the key.
        if has_dot_segment(key) && self.is_product("SeaweedFS").await? {
            return Err(unstorable);
        }
        let request = S3Request::new(Method::POST, key).query("uploads", "");
        let started = match self.client.document(request, "InitiateMultipartUploadResult").await {
            // Without its leading slashes, this key addresses the bucket.
            Err(error) if is_invalid_request(&error) && separators(key) == key => {
                return Err(unstorable);
            }
            // A policy can demand headers that only the real upload has.
            Err(error) if is_denied(&error) => {
                if self.is_product("SeaweedFS").await? {
                    return Err(error.into());
                }
                let is_trimmed = key.starts_with('/') && self.is_product("MinIO").await?;
                let name = is_trimmed.then(|| Key::new(key.trim_start_matches('/').to_owned()));
                return name.transpose().map_err(|_| unstorable);
            }
            started => started?.1,
        };
        // The upload has no data, so a missing permission to abort it must not stop replication.
        drop(self.client.abort_upload(key, started.required("UploadId")?).await);
        match started.text_of("Key").filter(|name| separators(name) != separators(key)) {
            None => Ok(None),
            Some(_) if key.contains(char::is_control) => Err(unstorable),
            Some(name) => Key::new(name.to_owned()).map(Some).map_err(|_| unstorable),
        }
    }

    /// Returns whether the destination's `Server` header starts with `name`.
    pub(super) async fn is_product(&self, name: &str) -> Result<bool, PlainError> {
        let request = S3Request::bucket(Method::GET).query("list-type", "2").query("max-keys", "1");
        let response = self.client.send_unchecked(request).await?;
        let is_named = response
            .headers()
            .get("server")
            .is_some_and(|it| it.as_bytes().starts_with(name.as_bytes()));
        if response.status().is_success() {
            return Ok(is_named);
        }
        // The destination's own denial names the server too, but that of a proxy does not.
        let error = self.client.rejection(response).await;
        if is_denied(&error) { Ok(is_named) } else { Err(error.into()) }
    }
}
