//! The UploadPart operation.

use http::StatusCode;

use crate::s3::body::{self, UnreadBody};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::types::{Key, UploadId};
use quorate_catalog::{ChecksumAlgorithm, NewPart};
use quorate_delivery::is_staging_upload;

use super::put_object::check_size;

/// The parameters of UploadPart.
#[derive(Debug)]
pub(crate) struct UploadPart {
    key: Key,
    upload: UploadId,
    part: u16,
}

impl UploadPart {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let (upload, part) = (upload_id(request)?, part_number(request)?);
        Ok(Self { key: request.key()?, upload, part })
    }

    pub(crate) async fn run(self, call: Call, mut body: UnreadBody) -> Result<Reply, S3Error> {
        check_size(&body)?;
        let Self { key, upload, part } = self;
        // Authorize the part and read the upload's checksum algorithm before polling the body.
        let (call, upload_summary) = call.authorize_upload(&key, upload).await?;
        let bucket = call.bucket()?;
        encryption::check_not_blocked(&call, upload_summary.object.encryption.as_deref())?;
        let declared = body.declared.compute.first().copied();
        if let Some((expected, _)) = upload_summary.object.begun_with() {
            check_algorithm(expected, declared)?;
            body.declared.compute = vec![expected];
        }
        let clients_key = encryption::OBJECT_KEY_HEADERS.parse(&call.request)?;
        let part = NewPart { number: part, clients_key };
        let mut body = body.open();
        let receipt =
            call.catalog().uploads().put_client_part(bucket, &key, upload, part, &mut body).await?;
        let mut reply = reply::empty(StatusCode::OK);
        reply::etag(&mut reply, &receipt.head.etag);
        for sum in &receipt.head.checksums {
            reply::set(&mut reply, body::header_name(sum.algorithm), &sum.value);
        }
        encryption::add_headers(&mut reply, receipt.head.encryption.as_deref(), &call.request);
        reply::served(&mut reply, receipt.served);
        Ok(reply)
    }
}

/// Checks that a part uses the checksum algorithm of its upload. A part may omit the checksum, and
/// the server then computes it.
fn check_algorithm(
    expected: ChecksumAlgorithm,
    given: Option<ChecksumAlgorithm>,
) -> Result<(), S3Error> {
    match given.filter(|given| *given != expected) {
        None => Ok(()),
        Some(given) => {
            let (expected, given) = (body::algorithm_name(expected), body::algorithm_name(given));
            let message = format!(
                "Checksum Type mismatch occurred, expected checksum Type: {}, actual checksum \
                 Type: {}",
                expected.to_ascii_lowercase(),
                given.to_ascii_lowercase()
            );
            Err(S3Error::with(Code::InvalidRequest, message))
        }
    }
}

/// Parses the `uploadId` parameter.
///
/// # Errors
/// Returns `NoSuchUpload` if the value is not a valid upload ID.
pub(crate) fn upload_id(request: &Request) -> Result<UploadId, S3Error> {
    let text = request.query.get("uploadId").unwrap_or_default();
    // A client must not alter the data of a replica that is being received.
    let is_allowed = |upload: &UploadId| {
        !is_staging_upload(*upload) || matches!(request.method.as_str(), "GET" | "DELETE")
    };
    let upload = text.parse().ok().filter(is_allowed);
    upload.ok_or_else(|| S3Error::new(Code::NoSuchUpload).detail("UploadId", text))
}

/// Parses the `partNumber` parameter.
///
/// # Errors
/// Returns `InvalidArgument` unless the value is between 1 and 10,000.
pub(super) fn part_number(request: &Request) -> Result<u16, S3Error> {
    let text = request.query.get("partNumber").unwrap_or_default();
    let number = text.parse::<u16>().ok().filter(|number| (1..=10_000).contains(number));
    number.ok_or_else(|| {
        let message = "Part number must be an integer between 1 and 10000, inclusive";
        S3Error::argument("partNumber", text, message)
    })
}
