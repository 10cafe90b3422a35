//! The GetBucketVersioning and PutBucketVersioning operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Schema};
use quorate_network::xml::Xml;
use quorate_registry::Versioning;

/// Size limit for a `VersioningConfiguration`, which is normally a few lines.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// The alternative to MinIO's exceptions from versioning.
const EXCLUSION_REMEDY: &str = "Enable versioning for the whole bucket, and delete unwanted \
    versions with a lifecycle rule (mc ilm rule add --prefix PREFIX --noncurrent-expire-days 1).";
const SCHEMA: Schema = Schema::of(
    "VersioningConfiguration",
    // The S3 schema and the S3 API reference spell this element differently.
    &[
        Schema::text("Status"),
        Schema::text("MfaDelete"),
        Schema::text("MFADelete"),
        Schema::unsupported_with("ExcludedPrefixes", EXCLUSION_REMEDY),
        Schema::unsupported_with("ExcludeFolders", EXCLUSION_REMEDY),
        Schema::unsupported_with("PurgeOnDelete", EXCLUSION_REMEDY),
    ],
);

/// The GetBucketVersioning operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketVersioning;

impl GetBucketVersioning {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let mut xml = Xml::document("VersioningConfiguration");
        match call.bucket()?.versioning {
            Versioning::Never => {}
            Versioning::Enabled => drop(xml.text("Status", "Enabled")),
            Versioning::Suspended => drop(xml.text("Status", "Suspended")),
        }
        Ok(reply::xml(xml))
    }
}

/// The PutBucketVersioning operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutBucketVersioning;

impl PutBucketVersioning {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        match request.headers.contains_key("x-amz-mfa") {
            true => Err(S3Error::unsupported_header("x-amz-mfa")),
            false => Ok(Self),
        }
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let versioning = parse(&document)?;
        call.registry().set_versioning(call.bucket()?, versioning).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// Parses a `VersioningConfiguration`.
///
/// # Errors
/// Returns `MalformedXML` or `IllegalVersioningConfigurationException`, or `NotImplemented` for MFA
/// delete.
pub(super) fn parse(document: &[u8]) -> Result<Versioning, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    match root.child("MfaDelete").or_else(|| root.child("MFADelete")).map(str::trim) {
        None | Some("Disabled") => {}
        Some("Enabled") => {
            let message = "MFA delete is not supported.";
            return Err(S3Error::with(Code::NotImplemented, message));
        }
        Some(_) => return Err(Code::MalformedXml.into()),
    }
    match root.child("Status").map(str::trim) {
        Some("Enabled") => Ok(Versioning::Enabled),
        Some("Suspended") => Ok(Versioning::Suspended),
        Some(_) => Err(Code::MalformedXml.into()),
        None => Err(Code::IllegalVersioning.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::parse;
    use quorate_registry::Versioning;

    #[test]
    fn the_status_must_be_enabled_or_suspended() {
        let parse_inner = |inner: &str| {
            let text = format!("<VersioningConfiguration>{inner}</VersioningConfiguration>");
            parse(text.as_bytes()).ok()
        };

        assert_eq!(parse_inner("<Status>Enabled</Status>"), Some(Versioning::Enabled));
        let off = "<MFADelete>Disabled</MFADelete><Status>Suspended</Status>";
        assert_eq!(parse_inner(off), Some(Versioning::Suspended));
        for invalid in ["", "<Status/>", "<Status>On</Status>", "<MfaDelete>Enabled</MfaDelete>"] {
            assert_eq!(parse_inner(invalid), None, "{invalid}");
        }
    }
}
