//! The DeleteBucket operation.

use http::StatusCode;
use quorate_delivery::ChangeDelivery;
use quorate_values::Values;

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;

/// The DeleteBucket operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucket;

impl DeleteBucket {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        call.catalog().outboxes().await_deliveries(call.bucket()?).await?;
        call.catalog().kv().delete_bucket(call.bucket()?).await.map_err(|(error, reason)| {
            reason
                .map_or_else(|| error.into(), |reason| S3Error::with(Code::BucketNotEmpty, reason))
        })?;
        call.announce_bucket(super::listen::BUCKET_REMOVED, &call.bucket()?.owner);
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}
