//! The GetBucketAcl and PutBucketAcl operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::acl::{self, RequestedAcl};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_registry::settings::SettingsChange;
use quorate_registry::{BucketRecord, OwnerId};

/// Size limit for an ACL document. The maximum of 100 grants needs far less.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;

/// The GetBucketAcl operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketAcl;

impl GetBucketAcl {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        let stored_acl = bucket.settings.acl.as_ref().filter(|_| bucket.settings.heeds_acls());
        Ok(reply::xml(acl::document(&bucket.owner, stored_acl, call.registry())))
    }
}

/// The parameters of PutBucketAcl.
#[derive(Debug)]
pub(crate) struct PutBucketAcl(RequestedAcl);

impl PutBucketAcl {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        RequestedAcl::from_headers(&request.headers).map(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        check_acls_enabled(bucket)?;
        let requested = read_requested_acl(self.0, body, &bucket.owner).await?;
        let stored_acl = requested.resolve(&bucket.owner, bucket, call.registry())?;
        call.access.target()?.check_bucket_acl(stored_acl.as_ref())?;
        call.registry().change_settings(bucket, SettingsChange::Acl(stored_acl)).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// Checks that the bucket has ACLs enabled.
///
/// # Errors
/// Returns `AccessControlListNotSupported` if ACLs are disabled.
pub(super) fn check_acls_enabled(bucket: &BucketRecord) -> Result<(), S3Error> {
    match bucket.settings.heeds_acls() {
        true => Ok(()),
        false => Err(Code::AclNotSupported.into()),
    }
}

/// Returns the ACL from either the headers or the body, for a resource that belongs to `owner`.
///
/// # Errors
/// Returns `MissingSecurityHeader` if neither has an ACL, `InvalidRequest` if both do, or an error
/// from parsing the document.
pub(super) async fn read_requested_acl(
    headers: RequestedAcl,
    body: UnreadBody,
    owner: &OwnerId,
) -> Result<RequestedAcl, S3Error> {
    let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
    match (headers, document.is_empty()) {
        (RequestedAcl::Unspecified, true) => {
            Err(S3Error::new(Code::MissingSecurityHeader).detail("MissingHeaderName", "x-amz-acl"))
        }
        (RequestedAcl::Unspecified, false) => RequestedAcl::from_document(&document, owner),
        (requested, true) => Ok(requested),
        (_, false) => {
            let message = "Specify the access control list either in the headers or in the body, not in \
                 both.";
            Err(S3Error::with(Code::InvalidRequest, message))
        }
    }
}
