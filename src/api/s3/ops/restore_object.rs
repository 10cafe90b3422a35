//! The RestoreObject operation. Quorate archives no objects, so the operation always fails with the
//! error that AWS returns for an object that is not archived.

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::Reply;
use crate::s3::request::Request;
use quorate_base::types::Key;

use super::get_object::check_version;

/// The parameters of RestoreObject.
#[derive(Debug)]
pub(crate) struct RestoreObject {
    key: Key,
}

impl RestoreObject {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        check_version(request)?;
        Ok(Self { key: request.key()? })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let (record, _) = call.access.target()?.read_record(call.catalog(), &self.key).await?;
        let class = record.class.reported().name();
        Err(S3Error::new(Code::InvalidObjectState).detail("StorageClass", class))
    }
}
