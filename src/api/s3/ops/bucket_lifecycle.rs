//! The GetBucketLifecycleConfiguration, PutBucketLifecycleConfiguration and DeleteBucketLifecycle
//! operations, and the lifecycle headers of other responses.

use std::collections::BTreeSet;

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::lifecycle;
use crate::s3::percent;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::env::UnixMillis;
use quorate_catalog::ObjectRecord;
use quorate_cluster::tables::Level;
use quorate_registry::BucketRecord;
use quorate_registry::settings::lifecycle::{LifecycleSubject, VersionPosition, expiry};
use quorate_registry::settings::{LifecycleRule, SettingsChange, SmallObjectRule};

/// Size limit for the document. It fits 1,000 rules with long prefixes and tags.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 4 << 20;

/// The header that selects which small objects are exempt from transitions. Terraform sends it and
/// waits until a read returns the same value.
const MINIMUM_SIZE_HEADER: &str = "x-amz-transition-default-minimum-object-size";

const fn minimum_size_name(small: SmallObjectRule) -> &'static str {
    match small {
        SmallObjectRule::AllClasses => "all_storage_classes_128K",
        SmallObjectRule::ByClass => "varies_by_storage_class",
    }
}

/// The GetBucketLifecycleConfiguration operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketLifecycleConfiguration;

impl GetBucketLifecycleConfiguration {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        match &bucket.settings.lifecycle[..] {
            [] => Err(S3Error::for_bucket(Code::NoSuchLifecycleConfiguration, bucket)),
            rules => {
                let mut reply = reply::xml(lifecycle::document(rules));
                reply::set(
                    &mut reply,
                    MINIMUM_SIZE_HEADER,
                    minimum_size_name(bucket.settings.small_objects),
                );
                Ok(reply)
            }
        }
    }
}

/// The header parameter of PutBucketLifecycleConfiguration. The rules are in the body.
#[derive(Debug)]
pub(crate) struct PutBucketLifecycleConfiguration(SmallObjectRule);

impl PutBucketLifecycleConfiguration {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let Some(text) = request.header(MINIMUM_SIZE_HEADER) else {
            return Ok(Self(<_>::default()));
        };
        let known = [SmallObjectRule::AllClasses, SmallObjectRule::ByClass];
        let named = known.into_iter().find(|small| minimum_size_name(*small) == text);
        let message = "Invalid value for the default minimum object size of transitions.";
        named.map(Self).ok_or_else(|| S3Error::argument(MINIMUM_SIZE_HEADER, text, message))
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let bucket = call.bucket()?;
        let mut rules = lifecycle::parse(&document)?;
        if bucket.level != Level::Strong {
            // At weaker consistency levels, expiration could delete a newly written object in place
            // of the expired one.
            let message = format!(
                "Lifecycle rules require the consistency level 'strong', but this bucket uses \
                 '{}'. To change the level, run 'quorate bucket set NAME --level strong'. \
                 Nothing was changed.",
                bucket.level
            );
            return Err(S3Error::with(Code::NotImplemented, message));
        }
        let mut names: BTreeSet<String> = rules.iter().map(|rule| rule.id.clone()).collect();
        for rule in rules.iter_mut().filter(|rule| rule.id.is_empty()) {
            while rule.id.is_empty() || !names.insert(rule.id.clone()) {
                rule.id = hex::encode(call.shared.entropy.next_id());
            }
        }
        let change = SettingsChange::Lifecycle(rules, self.0);
        call.registry().change_settings(bucket, change).await?;
        let mut reply = reply::empty(StatusCode::OK);
        reply::set(&mut reply, MINIMUM_SIZE_HEADER, minimum_size_name(self.0));
        Ok(reply)
    }
}

/// The DeleteBucketLifecycle operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucketLifecycle;

impl DeleteBucketLifecycle {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let none = SettingsChange::Lifecycle(Vec::new(), SmallObjectRule::default());
        call.registry().change_settings(call.bucket()?, none).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// Adds the headers that report when, and by which rule, an upload will be aborted. `upload` holds
/// the key and the creation time of the upload.
pub(super) fn add_abort_headers(
    reply: &mut Reply,
    call: &Call,
    bucket: &BucketRecord,
    upload: (&str, UnixMillis),
) {
    if let Some((end, rule)) = call.catalog().upload_abort_time(bucket, upload) {
        reply::set(reply, "x-amz-abort-date", &dates::http(end));
        reply::set(reply, "x-amz-abort-rule-id", rule);
    }
}

/// The header that carries the result of [`expiration`].
pub(super) const EXPIRATION_HEADER: &str = "x-amz-expiration";

/// Returns the expiry date and rule ID of a current object version as a header value, if a rule
/// applies.
pub(super) fn expiration(bucket: &BucketRecord, record: &ObjectRecord) -> Option<String> {
    let rules: &[LifecycleRule] = &bucket.settings.lifecycle;
    let subject = LifecycleSubject {
        key: record.key.as_str(),
        object: Some((record.size, &record.settings.tags)),
        written: record.modified,
        rank: VersionPosition::Current,
    };
    let (end, rule) = expiry(rules, &subject)?;
    let rule = percent::encode_path(rule);
    Some(format!("expiry-date=\"{}\", rule-id=\"{rule}\"", dates::http(end)))
}
