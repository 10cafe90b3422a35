//! The GetObjectLockConfiguration and PutObjectLockConfiguration operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Schema};
use quorate_network::xml::Xml;
use quorate_registry::{LockRule, RetentionPeriod};

use super::lock_headers;

/// Size limit for an `ObjectLockConfiguration`, which is normally a few lines.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
const SCHEMA: Schema = Schema::of(
    "ObjectLockConfiguration",
    &[
        Schema::text("ObjectLockEnabled"),
        Schema::of(
            "Rule",
            &[Schema::of(
                "DefaultRetention",
                &[
                    Schema::text("Mode"),
                    Schema::text("Days"),
                    Schema::text("Years"),
                    Schema::unsupported("DefaultEventHold"),
                ],
            )],
        ),
    ],
);

/// The GetObjectLockConfiguration operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetObjectLockConfiguration;

impl GetObjectLockConfiguration {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        let absent =
            || S3Error::new(Code::ObjectLockNotFound).detail("BucketName", bucket.name.as_str());
        let rule = bucket.lock.ok_or_else(absent)?;
        let mut xml = Xml::document("ObjectLockConfiguration");
        xml.text("ObjectLockEnabled", "Enabled");
        if let Some((mode, period)) = rule.default {
            xml.open("Rule").open("DefaultRetention").text("Mode", lock_headers::mode_name(mode));
            match period {
                RetentionPeriod::Days(days) => xml.value("Days", days),
                RetentionPeriod::Years(years) => xml.value("Years", years),
            };
            xml.close().close();
        }
        Ok(reply::xml(xml))
    }
}

/// The PutObjectLockConfiguration operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutObjectLockConfiguration;

impl PutObjectLockConfiguration {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        match request.headers.contains_key("x-amz-bucket-object-lock-token") {
            true => Err(S3Error::unsupported_header("x-amz-bucket-object-lock-token")),
            false => Ok(Self),
        }
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let rule = parse(&document)?;
        call.registry().set_lock(call.bucket()?, rule).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// Parses an `ObjectLockConfiguration`.
///
/// # Errors
/// Returns `MalformedXML` or `InvalidRetentionPeriod`, or `NotImplemented` for an event-based hold.
pub(super) fn parse(document: &[u8]) -> Result<LockRule, S3Error> {
    let malformed = || S3Error::new(Code::MalformedXml);
    let root = xml::parse(document, &SCHEMA)?;
    if root.child("ObjectLockEnabled").map(str::trim) != Some("Enabled") {
        return Err(malformed());
    }
    let Some(rule) = root.all("Rule").next() else { return Ok(LockRule::default()) };
    let default = rule.all("DefaultRetention").next().ok_or_else(malformed)?;
    let mode = default.child("Mode").and_then(|mode| lock_headers::parse_mode(mode.trim()));
    let mode = mode.ok_or_else(malformed)?;
    let count = |name| default.child(name).map(|text| text.trim().parse()).transpose();
    let [days, years] = ["Days", "Years"].map(|name| count(name).map_err(|_| malformed()));
    Ok(LockRule { default: Some((mode, RetentionPeriod::new(days?, years?)?)) })
}

#[cfg(test)]
mod tests {
    use super::parse;
    use crate::s3::error::Code;
    use quorate_registry::{LockRule, RetentionMode, RetentionPeriod};

    fn parse_inner(inner: &str) -> Result<LockRule, Code> {
        let text = format!("<ObjectLockConfiguration>{inner}</ObjectLockConfiguration>");
        parse(text.as_bytes()).map_err(|error| error.code)
    }

    #[test]
    fn a_default_retention_has_a_mode_and_one_period() {
        let on = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>";
        let rule = |inner: &str| {
            parse_inner(&format!("{on}<Rule><DefaultRetention>{inner}</DefaultRetention></Rule>"))
        };
        let governed = "<Mode>GOVERNANCE</Mode>";

        assert_eq!(parse_inner(on), Ok(LockRule::default()));
        let days = (RetentionMode::Governance, RetentionPeriod::Days(3));
        assert_eq!(
            rule(&format!("{governed}<Days>3</Days>")),
            Ok(LockRule { default: Some(days) })
        );
        for (invalid, code) in [
            (governed.to_owned(), Code::MalformedXml),
            (format!("{governed}<Days>1</Days><Years>1</Years>"), Code::MalformedXml),
            ("<Mode>governance</Mode><Days>1</Days>".to_owned(), Code::MalformedXml),
            (format!("{governed}<Days>0</Days>"), Code::InvalidRetentionPeriod),
            (format!("{governed}<Years>-1</Years>"), Code::InvalidRetentionPeriod),
        ] {
            assert_eq!(rule(&invalid), Err(code), "{invalid}");
        }
        assert_eq!(
            parse_inner("<ObjectLockEnabled>Off</ObjectLockEnabled>"),
            Err(Code::MalformedXml)
        );
    }
}
