//! The DELETE request for the replication setting, which cannot be configured. The request always
//! succeeds, because there is nothing to delete.

use http::StatusCode;

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;

/// The operation `DELETE /bucket?replication`, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucketSetting;

impl DeleteBucketSetting {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, _call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}
