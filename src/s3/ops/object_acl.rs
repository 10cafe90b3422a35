//! The GetObjectAcl and PutObjectAcl operations.

use http::StatusCode;

use crate::catalog::ObjectSettings;
use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::acl::{self, Wish};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::types::Key;

use super::bucket_acl::{check_heeded, read_wish};
use super::get_object::check_version;

/// The parameters of GetObjectAcl.
#[derive(Debug)]
pub(crate) struct GetObjectAcl(Key);

impl GetObjectAcl {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        check_version(request)?;
        request.key().map(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let permit = call.access.target()?;
        let (head, served) = permit.head(call.catalog(), &self.0).await?;
        let owner = permit.owner_of(&head.settings);
        let heeded = permit.bucket_to_search().settings.heeds_acls();
        let list = head.settings.acl.as_ref().filter(|_| heeded);
        let mut reply = reply::xml(acl::document(owner, list, call.directory()));
        reply::served(&mut reply, served);
        Ok(reply)
    }
}

/// The parameters of PutObjectAcl.
#[derive(Debug)]
pub(crate) struct PutObjectAcl {
    key: Key,
    wish: Wish,
}

impl PutObjectAcl {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        check_version(request)?;
        Ok(Self { key: request.key()?, wish: Wish::of_headers(&request.headers)? })
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let permit = call.access.target()?;
        let bucket = permit.bucket_to_search();
        check_heeded(bucket)?;
        // Read the object first, because the ACL may refer to its owner. The update below fails if
        // the owner has changed in the meantime.
        let (head, _) = permit.head(call.catalog(), &self.key).await?;
        let owner = permit.owner_of(&head.settings).clone();
        let wish = read_wish(self.wish, body, &owner).await?;
        let list = wish.list(&owner, bucket, call.directory())?;
        let before = head.settings.owner;
        let change = move |old: &ObjectSettings| match old.owner == before {
            true => Ok(ObjectSettings { acl: list.clone(), ..old.clone() }),
            false => Err(Code::OperationAborted.into()),
        };
        let receipt = permit.change(call.catalog(), &self.key, change).await?;
        let mut reply = reply::empty(StatusCode::OK);
        reply::served(&mut reply, receipt.served);
        Ok(reply)
    }
}
