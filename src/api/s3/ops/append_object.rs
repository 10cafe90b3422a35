//! Appends, which are PutObject requests with the header `x-amz-write-offset-bytes` (S3 user guide,
//! "Appending data to objects in directory buckets").
//!
//! An append to an existing object also requires permission to read the object, because the ETag and
//! the checksums in the response depend on the existing data.

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::{acl, encryption};
use crate::s3::metrics;
use crate::s3::request::Request;
use crate::s3::request::headers::{CLASS_HEADER, WRITE_OFFSET_HEADER};
use quorate_catalog::{AppendError, NewObject, ObjectRecord, PutReceipt, WriteCondition};

use super::put_object::PutObject;
use quorate_network::headers::HeaderLookup as _;

/// The response header that reports the object's size, which is the offset of the next append.
pub(super) const OBJECT_SIZE_HEADER: &str = "x-amz-object-size";

/// Parses the write offset, if `request` has one.
///
/// # Errors
/// Returns `InvalidArgument` unless the value is a decimal number of bytes.
pub(super) fn write_offset(request: &Request) -> Result<Option<u64>, S3Error> {
    let Some(value) = request.headers.first(WRITE_OFFSET_HEADER) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    match text.parse() {
        Ok(offset) if !text.starts_with('+') => Ok(Some(offset)),
        _ => {
            let message = format!("{WRITE_OFFSET_HEADER} must be a non-negative number of bytes.");
            Err(S3Error::argument(WRITE_OFFSET_HEADER, text, message))
        }
    }
}

/// Appends the body at `offset`, or creates the object if it is missing and the offset is 0.
pub(super) async fn append(
    put: PutObject,
    offset: u64,
    call: &Call,
    body: UnreadBody,
) -> Result<PutReceipt, S3Error> {
    let result = Box::pin(try_append(put, offset, call, body)).await;
    let label = match &result {
        Ok(_) => "appended",
        Err(error) if error.code == Code::InvalidWriteOffset => "wrong_offset",
        Err(_) => "failed",
    };
    metrics::APPENDS.with_label_values(&[label]).inc();
    result
}

async fn try_append(
    put: PutObject,
    offset: u64,
    call: &Call,
    body: UnreadBody,
) -> Result<PutReceipt, S3Error> {
    let (catalog, bucket) = (call.catalog(), call.bucket()?);
    let Some(mut target) = catalog.append_target(bucket, &put.key).await? else {
        return create(put, offset, call, body).await;
    };
    let permit = call.access.read_permit(put.key.as_str(), None)?;
    permit.check_object(&target.head.settings)?;
    check_attributes(call, &put.object, &target.head)?;
    check_encryption(call, &target.head)?;
    let (found, key_headers) = ((&permit, &put.key), &encryption::OBJECT_KEY_HEADERS);
    encryption::unwrap_key(call, found, &mut target.head.encryption, key_headers).await?;
    let mut body = body.open();
    Ok(catalog.append_object(bucket, target, offset, &put.condition, &mut body).await?)
}

/// Handles an append to a key that has no object.
async fn create(
    put: PutObject,
    offset: u64,
    call: &Call,
    body: UnreadBody,
) -> Result<PutReceipt, S3Error> {
    if offset > 0 || matches!(put.condition, WriteCondition::Matches(_)) {
        return Err(call.access.read_permit(put.key.as_str(), None)?.missing_object_error());
    }
    let requires_absence = put.condition == WriteCondition::Absent;
    match (PutObject { condition: WriteCondition::Absent, ..put }).store(call, body).await {
        Err(error) if error.code == Code::PreconditionFailed && !requires_absence => {
            let message = "Cannot append at offset 0, because another request created the object.";
            Err(S3Error::with(Code::InvalidWriteOffset, message))
        }
        result => result,
    }
}

/// Rejects a request that specifies other attributes than the object has. A request may repeat
/// them, because clients send the same options with every append and policies may require them.
fn check_attributes(call: &Call, sent: &NewObject, stored: &ObjectRecord) -> Result<(), S3Error> {
    // Many clients add a `Content-Type` to every request that has a body.
    let mut headers = sent.headers.iter().filter(|(name, _)| name != "content-type");
    let header = headers.find(|header| !stored.headers.contains(header));
    let settings = &call.access.new_object;
    let mut names = call.request.headers.keys().map(http::HeaderName::as_str);
    let acl_header = names.find(|name| acl::is_header(name));
    let bucket = call.access.target()?.bucket_for_lookup();
    let [sent_acl, stored_acl] = [settings, &stored.settings]
        .map(|it| bucket.object_acl(it.owner.as_ref(), it.acl.as_ref()));
    let has_other_tags = !settings.tags.is_empty() && settings.tags != stored.settings.tags;
    let differences = [
        header.map(|(name, _)| name.as_str()),
        acl_header.filter(|_| sent_acl != stored_acl),
        has_other_tags.then_some("x-amz-tagging"),
        sent.class
            .filter(|class| class.reported() != stored.class.reported())
            .map(|_| CLASS_HEADER),
    ];
    let Some(name) = differences.into_iter().flatten().next() else { return Ok(()) };
    let message = format!(
        "Cannot specify both a write offset value and new object metadata for existing objects. \
         The header {name} differs from the object's value, so omit it."
    );
    Err(S3Error::with(Code::InvalidRequest, message))
}

/// Rejects a request if the new data would not be encrypted as the request or the bucket requires.
fn check_encryption(call: &Call, stored: &ObjectRecord) -> Result<(), S3Error> {
    let existing = stored.encryption.as_deref();
    encryption::check_not_blocked(call, existing)?;
    let message = match encryption::differing_header(&call.request, existing)? {
        Some(name) => format!(
            "Cannot append, because the header {name} differs from the encryption with which the \
             object was created. Omit it, or repeat its original value."
        ),
        None if existing.is_none() && encryption::bucket_default(call)?.is_some() => {
            "Cannot append, because the object is not encrypted and new data in this bucket must be. \
             Copy the object onto itself to encrypt it."
                .to_owned()
        }
        None => return Ok(()),
    };
    Err(S3Error::with(Code::EncryptionTypeMismatch, message))
}

impl From<AppendError> for S3Error {
    fn from(error: AppendError) -> Self {
        let message = error.to_string();
        match error {
            AppendError::WrongOffset { size, .. } => Self::with(Code::InvalidWriteOffset, message)
                .header(OBJECT_SIZE_HEADER, size.to_string()),
            AppendError::TooManyParts => Self::with(Code::TooManyParts, message),
            AppendError::Unsupported { .. } => Self::with(Code::NotImplemented, message),
            AppendError::Catalog(error) => error.into(),
        }
    }
}
