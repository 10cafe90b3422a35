//! The check that a destination encrypts replicas. Garage accepts a request for encryption and ignores it.
//!
//! # Invariants
//! 1. The data of an encrypted object is sent only after the destination has encrypted other data.

use std::sync::atomic::Ordering;

use futures_util::FutureExt as _;
use http::{HeaderMap, Method};

use quorate_catalog::ObjectRecord;
use quorate_network::client::s3::{RemoteError, RemoteHead, S3Request};

use super::evidence::is_denied;
use super::headers::set;
use super::{PlainDelivery, PlainError};

const ENCRYPTION: &str = "x-amz-server-side-encryption";
const UNENCRYPTED: &str = "the destination did not encrypt it";

impl PlainDelivery<'_> {
    /// Returns whether `record` is encrypted, and the destination has not encrypted a replica yet.
    pub(super) fn doubts_encryption(&self, record: &ObjectRecord) -> bool {
        record.encryption.is_some() && !self.experience.encrypts.load(Ordering::Relaxed)
    }

    /// Returns whether a response describes encrypted data. Cloudflare R2 and Google Cloud Storage
    /// encrypt every object, and need not report it. R2 shares its `Server` header with every server
    /// behind Cloudflare's proxy.
    pub(super) fn shows_encryption(&self, response: &HeaderMap) -> bool {
        response.contains_key(ENCRYPTION)
            || response.get("server").is_some_and(|it| it == "UploadServer")
            || self
                .client
                .endpoint()
                .to_string()
                .trim_end_matches(":443")
                .ends_with(".r2.cloudflarestorage.com")
    }

    /// Fails if `record` is encrypted and its replica `head` is not.
    pub(super) fn check_encryption(
        &self,
        record: &ObjectRecord,
        head: &RemoteHead,
    ) -> Result<(), PlainError> {
        let is_plaintext = record.encryption.is_some() && !self.shows_encryption(&head.headers);
        if is_plaintext { Err(PlainError::Incomplete(UNENCRYPTED)) } else { Ok(()) }
    }

    /// Checks a replica that another site may have sent. If only this site encrypts all objects, that
    /// site has not requested encryption, so a destination that can encrypt is not at fault.
    pub(super) async fn check_earlier_encryption(
        &self,
        record: &ObjectRecord,
        head: &RemoteHead,
    ) -> Result<(), PlainError> {
        let checked = self.check_encryption(record, head);
        if checked.is_ok() || self.request.bucket.settings.placement.is_none() {
            return checked;
        }
        let mut headers = HeaderMap::new();
        set(&mut headers, ENCRYPTION, "AES256");
        match self.require_encryption(record, &headers).await {
            Err(error) if error.is_permanent() => checked,
            result => result,
        }
    }

    /// Fails if the destination would store an upload of `record` with `headers` unencrypted.
    pub(super) async fn require_encryption(
        &self,
        record: &ObjectRecord,
        headers: &HeaderMap,
    ) -> Result<(), PlainError> {
        if !self.doubts_encryption(record) || record.size == 0 {
            return Ok(());
        }
        // Some destinations reject the other headers, but a policy can also demand them.
        let encrypts = match self.probe_encryption(encryption_headers(headers)).boxed().await {
            Err(error) if is_denied(&error) => self.probe_encryption(headers.clone()).boxed().await,
            result => result,
        };
        encrypts?.then_some(()).ok_or(PlainError::Unreplicable(
            "the object is encrypted and was not sent, because the destination does not encrypt",
        ))
    }

    /// Uploads a constant as a part, aborts the upload, and returns whether the part was encrypted.
    /// MinIO and SeaweedFS report the encryption only for the part.
    async fn probe_encryption(&self, headers: HeaderMap) -> Result<bool, RemoteError> {
        let key = self.request.key.as_str();
        let start = S3Request::new(Method::POST, key).query("uploads", "").headers(headers);
        let (started, upload) =
            self.client.document(start, "InitiateMultipartUploadResult").await?;
        let id = upload.required("UploadId")?;
        let part = S3Request::new(Method::PUT, key).query("partNumber", "1").query("uploadId", id);
        let stored = self.client.execute(part.bytes("probe")).await;
        // A missing permission to abort the upload must not stop replication.
        drop(self.client.abort_upload(key, id).await);
        Ok(self.shows_encryption(&started) || self.shows_encryption(&stored?))
    }
}

fn encryption_headers(all: &HeaderMap) -> HeaderMap {
    let selected = all.iter().filter(|(name, _)| name.as_str().starts_with(ENCRYPTION));
    selected.map(|(name, value)| (name.clone(), value.clone())).collect()
}
