//! The GetBucketTagging, PutBucketTagging and DeleteBucketTagging operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::tagging::{self, BUCKET_TAGS_MAX, DOCUMENT_BYTES_MAX};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_registry::settings::{SettingsChange, Tags};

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
        let tags = tagging::from_document(&document, BUCKET_TAGS_MAX)?;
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
