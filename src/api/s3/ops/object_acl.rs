//! The GetObjectAcl and PutObjectAcl operations.

use http::StatusCode;

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::acl::{self, RequestedAcl};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::types::Key;
use quorate_catalog::ObjectSettings;
use quorate_registry::settings::{Grant, Grantee};

use super::bucket_acl::{check_acls_enabled, read_requested_acl};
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
        let (record, served) = permit.read_record(call.catalog(), &self.0).await?;
        let owner = permit.owner_of(&record.settings);
        let ObjectSettings { owner: stored_owner, acl, .. } = &record.settings;
        let acl = permit.bucket_for_lookup().object_acl(stored_owner.as_ref(), acl.as_ref());
        let mut reply = reply::xml(acl::document(&owner, acl.as_deref(), call.registry()));
        reply::served(&mut reply, served);
        Ok(reply)
    }
}

/// The parameters of PutObjectAcl.
#[derive(Debug)]
pub(crate) struct PutObjectAcl {
    key: Key,
    requested_acl: RequestedAcl,
}

impl PutObjectAcl {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        check_version(request)?;
        Ok(Self {
            key: request.key()?,
            requested_acl: RequestedAcl::from_headers(&request.headers)?,
        })
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let permit = call.access.target()?;
        let bucket = permit.bucket_for_lookup();
        check_acls_enabled(bucket)?;
        // Read the object first, because the ACL may refer to its owner. The update below fails if
        // the owner has changed in the meantime.
        let (record, _) = permit.read_record(call.catalog(), &self.key).await?;
        let owner = permit.owner_of(&record.settings).into_owned();
        let requested_acl = read_requested_acl(self.requested_acl, body, &owner).await?;
        let acl = requested_acl.resolve(&owner, bucket, call.registry())?;
        let is_on = bucket.settings.heeds_object_acls();
        let is_other = |it: &Grant| !matches!(&it.0, Grantee::User(id) if *id == owner);
        if !is_on && acl.iter().flat_map(|it| &it.0).any(is_other) {
            let message = format!(
                "The object ACLs of this bucket are off, so the ACL would have no effect. To turn \
                 them on, run 'quorate bucket set {} --acls on'.",
                bucket.name
            );
            return Err(S3Error::with(Code::NotImplemented, message));
        }
        let acl = acl.filter(|_| is_on);
        permit.check_acl(&owner, acl.as_ref())?;
        let stored_acl = acl.map(|it| bucket.acl_to_store(&owner, it));
        let previous_owner = record.settings.owner;
        let change = move |old: &ObjectSettings| match old.owner == previous_owner {
            true => Ok(ObjectSettings { acl: stored_acl.clone(), ..old.clone() }),
            false => Err(Code::OperationAborted.into()),
        };
        let receipt = permit.change_settings(call.catalog(), &self.key, change).await?;
        let mut reply = reply::empty(StatusCode::OK);
        reply::served(&mut reply, receipt.served);
        Ok(reply)
    }
}
