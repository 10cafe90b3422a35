//! The HeadBucket operation.

use http::StatusCode;

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_sync::bucket_import::importer_agent;

/// The HeadBucket operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct HeadBucket;

impl HeadBucket {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        // An import from the bucket itself would make every miss recurse.
        if call.request.header("user-agent") == Some(importer_agent(call.bucket()?.id).as_str()) {
            return Err(Code::InvalidBucketState.into());
        }
        let mut reply = reply::empty(StatusCode::OK);
        reply::set(&mut reply, "x-amz-bucket-region", &call.shared.region);
        // Report the bucket's default consistency level.
        reply::set(&mut reply, "x-quorate-level", &call.bucket()?.level.to_string());
        // A bucket without ownership controls can have either setting.
        if !call.bucket()?.settings.heeds_object_acls() {
            reply::set(&mut reply, "x-quorate-object-acls", "off");
        }
        Ok(reply)
    }
}
