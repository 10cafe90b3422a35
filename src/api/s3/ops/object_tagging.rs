//! The GetObjectTagging, PutObjectTagging and DeleteObjectTagging operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::features::tagging::{self, DOCUMENT_BYTES_MAX};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::types::Key;
use quorate_registry::settings::Tags;

use super::get_object::check_version;
use super::version;

/// The parameters of GetObjectTagging.
#[derive(Debug)]
pub(crate) struct GetObjectTagging(Key);

impl GetObjectTagging {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        check_version(request)?;
        request.key().map(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let (record, served) = call.access.target()?.read_record(call.catalog(), &self.0).await?;
        let mut reply = reply::xml(tagging::document(&record.settings.tags));
        version::add_header(&mut reply, &record);
        reply::served(&mut reply, served);
        Ok(reply)
    }
}

/// The parameters of PutObjectTagging.
#[derive(Debug)]
pub(crate) struct PutObjectTagging(Key);

impl PutObjectTagging {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        check_version(request)?;
        request.key().map(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let tags = tagging::from_document(&document, Tags::OBJECT_MAX)?;
        let permit = call.access.target()?.with_tags(tags.clone());
        let receipt = permit.set_tags(call.catalog(), &self.0, tags).await?;
        call.announce_write("PutTagging", &receipt.head);
        let mut reply = reply::empty(StatusCode::OK);
        version::add_header(&mut reply, &receipt.head);
        reply::served(&mut reply, receipt.served);
        Ok(reply)
    }
}

/// The parameters of DeleteObjectTagging.
#[derive(Debug)]
pub(crate) struct DeleteObjectTagging(Key);

impl DeleteObjectTagging {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        check_version(request)?;
        request.key().map(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let permit = call.access.target()?;
        let receipt = permit.set_tags(call.catalog(), &self.0, Tags::default()).await?;
        call.announce_write("DeleteTagging", &receipt.head);
        let mut reply = reply::empty(StatusCode::NO_CONTENT);
        version::add_header(&mut reply, &receipt.head);
        reply::served(&mut reply, receipt.served);
        Ok(reply)
    }
}
