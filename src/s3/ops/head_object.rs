//! The HeadObject operation, which returns the headers of GetObject without the body.

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::features::encryption;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;

use super::get_object::GetObject;

/// The parameters of HeadObject.
#[derive(Debug)]
pub(crate) struct HeadObject(GetObject);

impl HeadObject {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        GetObject::parse(request).map(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let permit = call.access.target()?;
        let (mut head, served) = permit.head(call.catalog(), &self.0.key).await?;
        let found = (permit, &self.0.key);
        encryption::open(&call, found, &mut head.encryption, &encryption::OF_OBJECT).await?;
        let (mut reply, _) = self.0.head_reply(&call, &head)?;
        reply::served(&mut reply, served);
        Ok(reply)
    }
}
