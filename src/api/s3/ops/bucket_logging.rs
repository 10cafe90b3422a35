//! The GetBucketLogging and PutBucketLogging operations.

use http::StatusCode;

use crate::s3::access_log::{self, PREFIX_BYTES_MAX};
use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Element, Schema};
use quorate_base::types::SortedSet;
use quorate_network::xml::Xml;
use quorate_registry::settings::{AccessLogging, LogKeyFormat, SettingsChange};
use quorate_registry::{BucketName, BucketRecord};

/// Size limit for the document, which contains a single rule.
const DOCUMENT_BYTES_MAX: usize = 16 << 10;

const SCHEMA: Schema = Schema::of(
    "BucketLoggingStatus",
    &[Schema::of(
        "LoggingEnabled",
        &[
            Schema::text("TargetBucket"),
            Schema::text("TargetPrefix"),
            // Some clients always send an empty list.
            Schema::of("TargetGrants", &[Schema::unsupported("Grant")]),
            Schema::of(
                "TargetObjectKeyFormat",
                &[
                    Schema::of("SimplePrefix", &[]),
                    Schema::of("PartitionedPrefix", &[Schema::text("PartitionDateSource")]),
                ],
            ),
        ],
    )],
);

/// The GetBucketLogging operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketLogging;

impl GetBucketLogging {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        Ok(reply::xml(render(call.bucket()?.settings.logging.as_ref())))
    }
}

fn render(logging: Option<&AccessLogging>) -> Xml {
    let mut xml = Xml::document("BucketLoggingStatus");
    let Some(logging) = logging else { return xml };
    xml.open("LoggingEnabled")
        .text("TargetBucket", logging.target_bucket.as_str())
        .text("TargetPrefix", &logging.target_prefix);
    if let Some(format) = logging.key_format {
        let date_source = match format {
            LogKeyFormat::Simple => None,
            LogKeyFormat::PartitionedByEventTime => Some("EventTime"),
            LogKeyFormat::PartitionedByDeliveryTime => Some("DeliveryTime"),
        };
        xml.open("TargetObjectKeyFormat");
        match date_source {
            None => xml.open("SimplePrefix").close(),
            Some(source) => {
                xml.open("PartitionedPrefix").text("PartitionDateSource", source).close()
            }
        };
        xml.close();
    }
    xml.close();
    xml
}

/// The PutBucketLogging operation, whose parameters are in the request body. A document without
/// `LoggingEnabled` disables logging.
#[derive(Debug)]
pub(crate) struct PutBucketLogging;

impl PutBucketLogging {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let logging = parse(&read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?)?;
        let source: &BucketRecord = call.bucket()?;
        if let Some(logging) = &logging {
            let target_of = |name: &BucketName| {
                let bucket = call.registry().bucket(name.as_str())?;
                Some(bucket.settings.logging.as_ref()?.target_bucket.clone())
            };
            // The account is checked first, so that the error for a loop reveals nothing about the
            // buckets of other accounts.
            let target = access_log::find_target(call.registry(), &source.owner, logging)?;
            check_no_loop(&source.name, &target.name, target_of)?;
            access_log::check_setting(&call, source, &target, logging)?;
        }
        call.registry().change_settings(source, SettingsChange::Logging(logging)).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// Checks that the chain of targets that starts at `target` does not return to `source`.
fn check_no_loop(
    source: &BucketName,
    target: &BucketName,
    target_of: impl Fn(&BucketName) -> Option<BucketName>,
) -> Result<(), S3Error> {
    let (mut visited, mut next) = (SortedSet::new(), Some(target.clone()));
    while let Some(name) = next.filter(|name| !visited.contains(name)) {
        if name == *source {
            let message = "The target bucket must not be the source bucket or log to it, directly \
                           or through other buckets. Choose a separate bucket for the logs.";
            return Err(S3Error::argument("TargetBucket", target.as_str(), message));
        }
        next = target_of(&name);
        visited.insert(name);
    }
    Ok(())
}

pub(super) fn parse(document: &[u8]) -> Result<Option<AccessLogging>, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    let Some(enabled) = root.all("LoggingEnabled").next() else { return Ok(None) };
    let target = enabled.child("TargetBucket").ok_or(Code::MalformedXml)?.trim();
    let target_bucket = target
        .parse::<BucketName>()
        .map_err(|_| S3Error::new(Code::InvalidLoggingTarget).detail("TargetBucket", target))?;
    let target_prefix = enabled.child("TargetPrefix").unwrap_or_default().to_owned();
    if target_prefix.len() > PREFIX_BYTES_MAX {
        let message = format!("TargetPrefix must not be longer than {PREFIX_BYTES_MAX} bytes.");
        return Err(S3Error::argument("TargetPrefix", &target_prefix, message));
    }
    let key_format = enabled.all("TargetObjectKeyFormat").next().map(key_format).transpose()?;
    Ok(Some(AccessLogging { target_bucket, target_prefix, key_format: key_format.flatten() }))
}

fn key_format(element: &Element) -> Result<Option<LogKeyFormat>, S3Error> {
    match element.children.as_slice() {
        [] => Ok(None),
        [only] if only.name == "SimplePrefix" => Ok(Some(LogKeyFormat::Simple)),
        [partitioned] => match partitioned.child("PartitionDateSource").map(str::trim) {
            Some("EventTime") => Ok(Some(LogKeyFormat::PartitionedByEventTime)),
            Some("DeliveryTime") | None => Ok(Some(LogKeyFormat::PartitionedByDeliveryTime)),
            Some(_) => Err(Code::MalformedXml.into()),
        },
        _ => Err(Code::MalformedXml.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::{AccessLogging, BucketName, Code, LogKeyFormat, check_no_loop, parse, render};

    fn name(text: &str) -> BucketName {
        text.parse().unwrap()
    }

    #[test]
    fn rendered_setting_parses_to_the_same_setting() {
        assert_eq!(parse(render(None).finish().as_bytes()).unwrap(), None);
        for key_format in [
            None,
            Some(LogKeyFormat::Simple),
            Some(LogKeyFormat::PartitionedByEventTime),
            Some(LogKeyFormat::PartitionedByDeliveryTime),
        ] {
            let target_prefix = " <a>&/".to_owned();
            let logging = AccessLogging { target_bucket: name("logs"), target_prefix, key_format };

            let document = render(Some(&logging)).finish();

            assert_eq!(parse(document.as_bytes()).unwrap(), Some(logging));
        }
    }

    #[test]
    fn invalid_settings_are_rejected() {
        let format =
            |inner: &str| format!("<TargetObjectKeyFormat>{inner}</TargetObjectKeyFormat>");
        let unknown_source = "<PartitionDateSource>Now</PartitionDateSource>";
        for (extra, code) in [
            ("<TargetGrants><Grant/></TargetGrants>".to_owned(), Code::NotImplemented),
            ("<LoggingType>Journal</LoggingType>".to_owned(), Code::MalformedXml),
            (format("<SimplePrefix/><PartitionedPrefix/>"), Code::MalformedXml),
            (
                format(&format!("<PartitionedPrefix>{unknown_source}</PartitionedPrefix>")),
                Code::MalformedXml,
            ),
            (format!("<TargetPrefix>{}</TargetPrefix>", "a".repeat(513)), Code::InvalidArgument),
        ] {
            let document = format!(
                "<BucketLoggingStatus><LoggingEnabled><TargetBucket>logs</TargetBucket>{extra}\
                 </LoggingEnabled></BucketLoggingStatus>"
            );
            assert_eq!(parse(document.as_bytes()).unwrap_err().code, code, "{extra}");
        }
    }

    #[test]
    fn only_a_chain_that_returns_to_the_source_is_a_loop() {
        // The buckets `ccc` and `ddd` already form a loop, which concurrent requests can create.
        let target_of = |bucket: &BucketName| match bucket.as_str() {
            "bbb" => Some(name("aaa")),
            "ccc" => Some(name("ddd")),
            "ddd" => Some(name("ccc")),
            _ => None,
        };
        let is_allowed = |target| check_no_loop(&name("aaa"), &name(target), target_of).is_ok();

        assert_eq!(["aaa", "bbb", "ccc", "eee"].map(is_allowed), [false, false, true, true]);
    }
}
