//! The PutObject operation.

use http::StatusCode;

use crate::s3::body::{BODY_BYTES_MAX, UnreadBody};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::conditions;
use crate::s3::request::headers;
use quorate_base::types::{Key, boxed_future};
use quorate_catalog::{NewObject, PutReceipt, WriteCondition};

use super::append_object::{self, OBJECT_SIZE_HEADER};
use super::bucket_lifecycle::{EXPIRATION_HEADER, expiration};
use super::lock_headers;
use super::version::{self, VERSION_HEADER};

/// The parameters of PutObject.
#[derive(Debug)]
pub(crate) struct PutObject {
    pub(super) key: Key,
    pub(super) object: NewObject,
    pub(super) condition: WriteCondition,
    /// The offset at which the body is appended, or `None` to replace the object.
    pub(super) write_offset: Option<u64>,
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
            write_offset: append_object::write_offset(request)?,
        })
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        check_size(&body)?;
        lock_headers::check(&call, &self.object)?;
        call.access.check_condition(call.catalog(), &self.key, &self.condition, None).await?;
        let (bucket, write_offset) = (call.bucket()?, self.write_offset);
        let receipt = match write_offset {
            None => self.store(&call, body).await?,
            Some(offset) => {
                boxed_future(|| append_object::append(self, offset, &call, body)).await?
            }
        };
        let name = if call.request.form.is_some() { "Post" } else { "Put" };
        call.announce_write(name, &receipt.head);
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
        if write_offset.is_some() {
            reply::set(&mut reply, OBJECT_SIZE_HEADER, &receipt.head.size.to_string());
        }
        reply::served(&mut reply, receipt.served);
        Ok(reply)
    }

    /// Stores the body as a new object.
    pub(super) async fn store(self, call: &Call, body: UnreadBody) -> Result<PutReceipt, S3Error> {
        let Self { key, object, condition, .. } = self;
        let encryption = encryption::for_new_object(call, &key).await?;
        let mut body = body.open();
        let object = NewObject { settings: call.access.new_object.clone(), encryption, ..object };
        Ok(call.catalog().put_object(call.bucket()?, key, object, condition, &mut body).await?)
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
