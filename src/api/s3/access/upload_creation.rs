//! The attributes of the request that created a multipart upload, for use in bucket policy
//! conditions.
//!
//! UploadPart and CompleteMultipartUpload require `s3:PutObject`, but only CreateMultipartUpload
//! specifies the object's encryption, ACL, storage class, tags and lock. Conditions on those
//! attributes are therefore evaluated against the creating request. All other conditions, such as
//! the caller's address, are evaluated against the current request.

use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::features::encryption::{self, CUSTOMER_ALGORITHM, METHOD};
use crate::s3::features::kms::{CONTEXT, KEY_ID};
use crate::s3::request::Request;
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, UploadId};
use quorate_catalog::{NewObject, ObjectLock, UploadSummary};
use quorate_registry::settings::Tags;

const STORAGE_CLASS: &str = "x-amz-storage-class";

/// The headers that describe the new object and have a condition key. None of them is secret.
pub(crate) const POLICY_HEADERS: [&str; 12] = [
    "x-amz-acl",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-website-redirect-location",
    METHOD,
    KEY_ID,
    CONTEXT,
    CUSTOMER_ALGORITHM,
    STORAGE_CLASS,
];

/// Returns the headers of a CreateMultipartUpload request that are stored with the upload.
pub(crate) fn policy_headers(request: &Request) -> Vec<(String, String)> {
    let pair = |name: &&str| Some(((*name).to_owned(), request.header(name)?.to_owned()));
    POLICY_HEADERS.iter().filter_map(pair).collect()
}

/// The attributes of the request that created an upload.
#[derive(Debug)]
pub(crate) struct UploadCreation {
    headers: Vec<(String, String)>,
    /// The tags that the request set.
    pub(crate) tags: Tags,
    /// The retention and legal hold that the request set.
    pub(crate) lock: ObjectLock,
    /// The time of the request. Remaining retention days are counted from this time, so the result
    /// does not depend on the duration of the upload.
    pub(crate) time: UnixMillis,
}

impl UploadCreation {
    fn from_summary(UploadSummary { object, initiated, .. }: &UploadSummary) -> Self {
        Self {
            headers: object.policy_headers.clone().unwrap_or_else(|| inferred_headers(object)),
            tags: object.settings.tags.clone(),
            lock: object.lock,
            time: *initiated,
        }
    }

    /// Returns the value of one of [`POLICY_HEADERS`], if the request had that header.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }
}

/// Infers the headers for an upload created by an older release, which did not store them.
fn inferred_headers(object: &NewObject) -> Vec<(String, String)> {
    let encryption = object.encryption.as_deref().map(encryption::selecting_headers);
    let class = object.class.filter(|class| !class.is_standard());
    let class = class.map(|class| (STORAGE_CLASS, class.name().to_owned()));
    let headers = encryption.into_iter().flatten().chain(class);
    headers.map(|(name, value)| (name.to_owned(), value)).collect()
}

impl Call {
    /// Reads the upload and completes the authorization of the request. Only the returned `Call`
    /// has access to the bucket. The upload may already be complete.
    ///
    /// # Errors
    /// Returns `NoSuchUpload`, `AccessDenied` or a catalog error.
    pub(crate) async fn authorize_upload(
        self,
        key: &Key,
        upload: UploadId,
    ) -> Result<(Self, UploadSummary), S3Error> {
        let bucket = self.access.target()?.bucket_for_lookup();
        let found = self.catalog().uploads().get_as_created(bucket, key, upload).await?;
        Ok((self.authorize_for(&found)?, found))
    }

    /// Completes the authorization of the request for an upload that the caller has read.
    ///
    /// # Errors
    /// Returns `AccessDenied` if the action is not allowed.
    pub(crate) fn authorize_for(self, upload: &UploadSummary) -> Result<Self, S3Error> {
        let access = self.access.with_upload(UploadCreation::from_summary(upload))?;
        Ok(Self { access, ..self })
    }

    /// Works like [`Call::authorize_upload`], but also accepts an aborted upload, because clients repeat
    /// an abort.
    ///
    /// # Errors
    /// Returns `NoSuchUpload`, `AccessDenied` or a catalog error.
    pub(crate) async fn authorize_abort(
        self,
        key: &Key,
        upload: UploadId,
    ) -> Result<Self, S3Error> {
        let bucket = self.access.target()?.bucket_for_lookup();
        let found = self.catalog().uploads().get_in_any_state(bucket, key, upload).await?;
        self.authorize_for(&found)
    }
}
