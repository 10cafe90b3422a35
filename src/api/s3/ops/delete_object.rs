//! The DeleteObject operation.

use http::StatusCode;

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::conditions;
use quorate_base::types::Key;
use quorate_catalog::DeletionRequest;

use super::lock_headers;
use super::version::{self, VERSION_HEADER};

/// The parameters of DeleteObject.
#[derive(Debug)]
pub(crate) struct DeleteObject {
    key: Key,
    deletion: DeletionRequest,
}

impl DeleteObject {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let deletion = DeletionRequest {
            version: version::requested(request)?,
            condition: conditions::parse_delete(&request.headers)?,
            ..DeletionRequest::default()
        };
        Ok(Self { key: request.key()?, deletion })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let Self { key, deletion } = self;
        let (condition, version) = (&deletion.condition, deletion.version);
        call.access.check_condition(call.catalog(), &key, condition, version).await?;
        let bypass = lock_headers::bypass(&call, key.as_str(), deletion.version);
        let deletion = DeletionRequest { bypass, ..deletion };
        let removal = call.catalog().delete_object(call.bucket()?, &key, deletion).await?;
        call.announce_deletion(key.as_str(), version, &removal);
        let mut reply = reply::empty(StatusCode::NO_CONTENT);
        if let Some(version) = removal.version {
            reply::set(&mut reply, VERSION_HEADER, &version.shown());
        }
        if removal.is_marker {
            reply::set(&mut reply, "x-amz-delete-marker", "true");
        }
        reply::served(&mut reply, removal.served);
        Ok(reply)
    }
}
