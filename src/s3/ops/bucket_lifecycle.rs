//! GetBucketLifecycleConfiguration, PutBucketLifecycleConfiguration, DeleteBucketLifecycle.

use std::collections::BTreeSet;

use http::StatusCode;

use crate::catalog::ObjectHead;
use crate::directory::BucketRecord;
use crate::directory::settings::lifecycle::{Aging, DAY, Rank, expiry, upload_expiry};
use crate::directory::settings::{LifecycleRule, SettingsChange, SmallObjects};
use crate::env::UnixMillis;
use crate::replication::Level;
use crate::s3::body::{Unread, read_document};
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::lifecycle;
use crate::s3::percent;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;

/// A thousand rules with long prefixes and tags.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 4 << 20;

/// Says which small objects transitions leave alone. Terraform sends it, and waits until it comes back.
const SMALL_OBJECTS: &str = "x-amz-transition-default-minimum-object-size";

const fn small_name(small: SmallObjects) -> &'static str {
    match small {
        SmallObjects::AllClasses => "all_storage_classes_128K",
        SmallObjects::ByClass => "varies_by_storage_class",
    }
}

/// GetBucketLifecycleConfiguration has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketLifecycleConfiguration;

impl GetBucketLifecycleConfiguration {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: Unread) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        match &bucket.settings.lifecycle[..] {
            [] => Err(S3Error::of_bucket(Code::NoSuchLifecycleConfiguration, bucket)),
            rules => {
                let mut reply = reply::xml(lifecycle::document(rules));
                reply::set(&mut reply, SMALL_OBJECTS, small_name(bucket.settings.small_objects));
                Ok(reply)
            }
        }
    }
}

/// PutBucketLifecycleConfiguration has its other parameters in the body.
#[derive(Debug)]
pub(crate) struct PutBucketLifecycleConfiguration(SmallObjects);

impl PutBucketLifecycleConfiguration {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let Some(text) = request.header(SMALL_OBJECTS) else { return Ok(Self(<_>::default())) };
        let known = [SmallObjects::AllClasses, SmallObjects::ByClass];
        let named = known.into_iter().find(|small| small_name(*small) == text);
        let message = "Invalid value for the default minimum object size of transitions.";
        named.map(Self).ok_or_else(|| S3Error::argument(SMALL_OBJECTS, text, message))
    }

    pub(crate) async fn run(self, call: Call, body: Unread) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let bucket = call.bucket()?;
        let mut rules = lifecycle::parse(&document)?;
        if bucket.level != Level::Strong {
            // Elsewhere an object that was written anew could be taken for the one that expired.
            let message = format!(
                "Lifecycle rules need a bucket of level 'strong'; this one is '{}': 'quorate bucket \
                 set NAME --level strong' changes it. Nothing was done.",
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
        call.directory().change_settings(bucket, change).await?;
        let mut reply = reply::empty(StatusCode::OK);
        reply::set(&mut reply, SMALL_OBJECTS, small_name(self.0));
        Ok(reply)
    }
}

/// DeleteBucketLifecycle has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucketLifecycle;

impl DeleteBucketLifecycle {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: Unread) -> Result<Reply, S3Error> {
        let none = SettingsChange::Lifecycle(Vec::new(), SmallObjects::default());
        call.directory().change_settings(call.bucket()?, none).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// Says when an upload of that key that began then will be aborted, and by which rule.
pub(super) fn tell_abortion(reply: &mut Reply, bucket: &BucketRecord, upload: (&str, UnixMillis)) {
    if let Some((end, rule)) = upload_expiry(&bucket.settings.lifecycle, upload, DAY) {
        reply::set(reply, "x-amz-abort-date", &dates::http(end));
        reply::set(reply, "x-amz-abort-rule-id", rule);
    }
}

/// Tells what [`expiration`] finds.
pub(super) const EXPIRATION_HEADER: &str = "x-amz-expiration";

/// When a current object will expire, and by which rule.
pub(super) fn expiration(bucket: &BucketRecord, head: &ObjectHead) -> Option<String> {
    let rules: &[LifecycleRule] = &bucket.settings.lifecycle;
    let aging = Aging {
        key: head.key.as_str(),
        object: Some((head.size, &head.settings.tags)),
        written: head.modified,
        rank: Rank::Current,
    };
    let (end, rule) = expiry(rules, &aging)?;
    let rule = percent::encode_path(rule);
    Some(format!("expiry-date=\"{}\", rule-id=\"{rule}\"", dates::http(end)))
}
