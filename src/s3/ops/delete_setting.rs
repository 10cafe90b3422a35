//! DELETE requests for bucket settings that cannot be configured. They always succeed, because
//! there is nothing to delete.

use http::StatusCode;

use crate::s3::access::permission::Action;
use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::router::DELETABLE_SETTINGS;

/// The parameters of `DELETE /bucket?website` and `DELETE /bucket?replication`.
#[derive(Debug)]
pub(crate) struct DeleteBucketSetting {
    name: &'static str,
}

impl DeleteBucketSetting {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let name = DELETABLE_SETTINGS.into_iter().find(|name| request.query.has(name));
        Ok(Self { name: name.ok_or(Code::NotImplemented)? })
    }

    /// Returns the policy action that the request requires.
    pub(crate) fn action(&self) -> Action {
        match self.name {
            "replication" => Action::PutReplicationConfiguration,
            _ => Action::DeleteBucketWebsite,
        }
    }

    pub(crate) async fn run(self, _call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}
