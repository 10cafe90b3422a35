//! The PutObject operation.

use http::StatusCode;

use crate::catalog::{NewObject, WriteCondition};
use crate::s3::body::{BODY_BYTES_MAX, UnreadBody};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::conditions;
use crate::s3::request::headers;
use crate::types::Key;

use super::bucket_lifecycle::{EXPIRATION_HEADER, expiration};
use super::lock_headers;
use super::version::{self, VERSION_HEADER};

/// The parameters of PutObject.
#[derive(Debug)]
pub(crate) struct PutObject {
    key: Key,
    object: NewObject,
    condition: WriteCondition,
}

impl PutObject {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        version::reject(request)?;
        let lock = lock_headers::from_headers(request)?;
        let object = NewObject { lock, ..headers::new_object(&request.headers)? };
        Ok(Self {
            key: request.key()?,
            object,
            condition: conditions::parse_write(&request.headers)?,
        })
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        check_size(&body)?;
        lock_headers::check(&call, &self.object)?;
        call.access.check_condition(call.catalog(), &self.key, &self.condition, None).await?;
        let encryption = encryption::for_new_object(&call, &self.key).await?;
        let mut body = body.open();
        let bucket = call.bucket()?;
        let Self { key, object, condition } = self;
        let settings = call.access.new_object.clone();
        let object = NewObject { settings, encryption, ..object };
        let put = call.catalog().put_object(bucket, key, object, condition, &mut body);
        let receipt = put.await?;
        let mut reply = reply::empty(StatusCode::OK);
        reply::etag(&mut reply, &receipt.head.etag);
        reply::checksums(&mut reply, &receipt.head.checksums);
        encryption::add_headers(&mut reply, receipt.head.encryption.as_deref(), &call.request);
        if let Some(expiration) = expiration(bucket, &receipt.head) {
            reply::set(&mut reply, EXPIRATION_HEADER, &expiration);
        }
        if let Some(id) = version::created_id(&receipt.head) {
            reply::set(&mut reply, VERSION_HEADER, &id);
        }
        reply::served(&mut reply, receipt.served);
        Ok(reply)
    }
}

/// Checks the declared length of a body against [`BODY_BYTES_MAX`].
///
/// # Errors
/// Returns `EntityTooLarge` if the length exceeds it.
pub(super) fn check_size(body: &UnreadBody) -> Result<(), S3Error> {
    let size = body.declared.length.unwrap_or_default();
    if size <= BODY_BYTES_MAX {
        return Ok(());
    }
    Err(S3Error::new(Code::EntityTooLarge)
        .detail("ProposedSize", size.to_string())
        .detail("MaxSizeAllowed", BODY_BYTES_MAX.to_string()))
}
