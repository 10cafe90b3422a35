//! GetBucketAcl and PutBucketAcl.

use http::StatusCode;

use crate::directory::settings::SettingsChange;
use crate::directory::{BucketRecord, OwnerId};
use crate::s3::body::{Unread, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::acl::{self, Wish};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;

/// A list of 100 grants is far smaller.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;

/// GetBucketAcl has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketAcl;

impl GetBucketAcl {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: Unread) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        let list = bucket.settings.acl.as_ref().filter(|_| bucket.settings.heeds_acls());
        Ok(reply::xml(acl::document(&bucket.owner, list, call.directory())))
    }
}

/// The parameters of PutBucketAcl.
#[derive(Debug)]
pub(crate) struct PutBucketAcl(Wish);

impl PutBucketAcl {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        Wish::of_headers(&request.headers).map(Self)
    }

    pub(crate) async fn run(self, call: Call, body: Unread) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        check_heeded(bucket)?;
        let wish = read_wish(self.0, body, &bucket.owner).await?;
        let list = wish.list(&bucket.owner, bucket, call.directory())?;
        call.directory().change_settings(bucket, SettingsChange::Acl(list)).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// Refuses to change lists that have no effect.
///
/// # Errors
/// AccessControlListNotSupported.
pub(super) fn check_heeded(bucket: &BucketRecord) -> Result<(), S3Error> {
    match bucket.settings.heeds_acls() {
        true => Ok(()),
        false => Err(Code::AclNotSupported.into()),
    }
}

/// The list that headers or else the body give to something of `owner`'s.
///
/// # Errors
/// MissingSecurityHeader if there is neither, InvalidRequest if there are both, and what is wrong
/// with the document.
pub(super) async fn read_wish(
    headers: Wish,
    body: Unread,
    owner: &OwnerId,
) -> Result<Wish, S3Error> {
    let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
    match (headers, document.is_empty()) {
        (Wish::Nothing, true) => Err(Code::MissingSecurityHeader.into()),
        (Wish::Nothing, false) => Wish::of_document(&document, owner),
        (wish, true) => Ok(wish),
        (_, false) => {
            let message = "An access control list is given in headers or in the body, not both.";
            Err(S3Error::with(Code::InvalidRequest, message))
        }
    }
}
