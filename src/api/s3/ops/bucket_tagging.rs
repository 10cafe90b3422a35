//! The GetBucketTagging, PutBucketTagging and DeleteBucketTagging operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::tagging::{self, DOCUMENT_BYTES_MAX};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{SettingsChange, Tags};
use quorate_sync::bucket_replication::exact::ENTRY_HISTORY_TAG;

/// Lets only the owner's own keys choose the history bucket of `bucket`, or of a new bucket, because
/// S3 permissions suffice to read the key-value entries in it.
///
/// # Errors
/// Returns `AccessDenied` if `tags` would let another caller choose it.
pub(super) fn check_history_tag(
    call: &Call,
    bucket: Option<&BucketRecord>,
    tags: &Tags,
) -> Result<(), S3Error> {
    let (old, new) = (
        bucket.and_then(|it| it.settings.tags.get(ENTRY_HISTORY_TAG)),
        tags.get(ENTRY_HISTORY_TAG),
    );
    let is_owner = call.caller.principal().is_some_and(|caller| caller.has_all_rights())
        && bucket.is_none_or(|it| call.caller.owner() == Some(&it.owner));
    if new.is_none() || new == old || is_owner {
        return Ok(());
    }
    let message = format!("Only the bucket owner's own key may set the tag {ENTRY_HISTORY_TAG}.");
    Err(S3Error::with(Code::AccessDenied, message))
}

/// The GetBucketTagging operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketTagging;

impl GetBucketTagging {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        match bucket.settings.tags.is_empty() {
            true => Err(S3Error::for_bucket(Code::NoSuchTagSet, bucket)),
            false => Ok(reply::xml(tagging::document(&bucket.settings.tags))),
        }
    }
}

/// The PutBucketTagging operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutBucketTagging;

impl PutBucketTagging {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let tags = tagging::from_document(&document, Tags::BUCKET_MAX)?;
        check_history_tag(&call, Some(call.bucket()?), &tags)?;
        call.registry().change_settings(call.bucket()?, SettingsChange::Tags(tags)).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// The DeleteBucketTagging operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucketTagging;

impl DeleteBucketTagging {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let none = SettingsChange::Tags(Tags::default());
        call.registry().change_settings(call.bucket()?, none).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}
