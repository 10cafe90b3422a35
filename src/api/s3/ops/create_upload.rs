//! The CreateMultipartUpload operation.

use crate::s3::access::upload_creation;
use crate::s3::body::{self, UnreadBody};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::headers;
use quorate_base::types::Key;
use quorate_catalog::{ChecksumAlgorithm, ChecksumKind, NewObject};
use quorate_network::xml::Xml;

use super::bucket_lifecycle::add_abort_headers;
use super::lock_headers;

/// The parameters of CreateMultipartUpload.
#[derive(Debug)]
pub(crate) struct CreateMultipartUpload {
    key: Key,
    object: NewObject,
}

impl CreateMultipartUpload {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let mut object = headers::new_object(&request.headers)?;
        object.checksum = checksum(request)?;
        object.lock = lock_headers::from_headers(request)?;
        Ok(Self { key: request.key()?, object })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let Self { key, object } = self;
        lock_headers::check(&call, &object)?;
        let settings = call.access.new_object.clone();
        let encryption = encryption::for_new_object(&call, &key).await?;
        let encryption_headers = encryption::headers(encryption.as_deref(), &call.request);
        let policy_headers = Some(upload_creation::policy_headers(&call.request));
        let object = NewObject { settings, encryption, policy_headers, ..object };
        let bucket = call.bucket()?;
        let checksum = object.checksum;
        let initiated = call.shared.clock.wall();
        let (upload, served) = call.catalog().uploads().create(bucket, key.clone(), object).await?;
        let mut xml = Xml::document("InitiateMultipartUploadResult");
        xml.text("Bucket", bucket.name.as_str()).text("Key", key.as_str());
        xml.text("UploadId", &upload.to_string());
        let mut reply = reply::xml(xml);
        reply::served(&mut reply, served);
        for (name, value) in encryption_headers {
            reply::set(&mut reply, name, &value);
        }
        add_abort_headers(&mut reply, &call, bucket, (key.as_str(), initiated));
        if let Some((algorithm, kind)) = checksum {
            reply::set(&mut reply, "x-amz-checksum-algorithm", body::algorithm_name(algorithm));
            reply::set(&mut reply, "x-amz-checksum-type", reply::kind_name(kind));
        }
        Ok(reply)
    }
}

/// Parses `x-amz-checksum-type`.
///
/// # Errors
/// Returns `InvalidRequest` if the value is invalid.
pub(super) fn checksum_kind(request: &Request) -> Result<Option<ChecksumKind>, S3Error> {
    match request.header("x-amz-checksum-type") {
        None => Ok(None),
        Some("FULL_OBJECT") => Ok(Some(ChecksumKind::FullObject)),
        Some("COMPOSITE") => Ok(Some(ChecksumKind::Composite)),
        Some(_) => {
            let message = "Value for x-amz-checksum-type header is invalid.";
            Err(S3Error::with(Code::InvalidRequest, message))
        }
    }
}

/// Returns the checksum type that S3 uses for `algorithm` by default.
fn default_kind(algorithm: ChecksumAlgorithm) -> ChecksumKind {
    match algorithm.allows(ChecksumKind::Composite) {
        true => ChecksumKind::Composite,
        false => ChecksumKind::FullObject,
    }
}

fn checksum(request: &Request) -> Result<Option<(ChecksumAlgorithm, ChecksumKind)>, S3Error> {
    let invalid = |message: String| S3Error::with(Code::InvalidRequest, message);
    let kind = checksum_kind(request)?;
    let Some(text) = request.header("x-amz-checksum-algorithm") else {
        return match kind {
            None => Ok(None),
            Some(_) => Err(invalid(
                "The x-amz-checksum-type header can only be used with the \
                             x-amz-checksum-algorithm header."
                    .into(),
            )),
        };
    };
    let algorithm = body::parse_algorithm(text).ok_or_else(|| {
        let valid = ChecksumAlgorithm::ALL.map(body::algorithm_name).join(", ");
        invalid(format!(
            "Checksum algorithm provided is unsupported. Please try again with any of the valid \
             types: [{valid}]"
        ))
    })?;
    let kind = kind.unwrap_or(default_kind(algorithm));
    if !algorithm.allows(kind) {
        return Err(invalid(format!(
            "The {} checksum type cannot be used with the {} checksum algorithm.",
            reply::kind_name(kind),
            body::algorithm_name(algorithm).to_ascii_lowercase()
        )));
    }
    Ok(Some((algorithm, kind)))
}
