//! The GetBucketPolicy, PutBucketPolicy, DeleteBucketPolicy and GetBucketPolicyStatus operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_network::xml::Xml;
use quorate_registry::settings::policy::{MAX_POLICY_BYTES, Policy};
use quorate_registry::settings::{Exposure, SettingsChange};

/// The GetBucketPolicy operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketPolicy;

impl GetBucketPolicy {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        let text = call.registry().policy_text(&bucket.settings);
        if let Some(text) = text {
            return Ok(reply::json(text.to_owned()));
        }
        // `mc` calls a bucket without a policy "private", and one with an empty policy "custom".
        if is_mc(&call.request) && call.catalog().exposure_of(bucket).await != Exposure::Private {
            return Ok(reply::json(r#"{"Version":"2012-10-17","Statement":[]}"#.to_owned()));
        }
        Err(S3Error::for_bucket(Code::NoSuchBucketPolicy, bucket))
    }
}

/// Returns whether MinIO's command sent the request. It appends its file name and its release to the
/// user agent of MinIO's library.
fn is_mc(request: &Request) -> bool {
    let agent = request.header("user-agent").filter(|it| it.starts_with("MinIO "));
    let program = agent.and_then(|it| it.rsplit(' ').next()?.split_once('/'));
    program.is_some_and(|(name, release)| name == "mc" || release.starts_with("RELEASE."))
}

/// The PutBucketPolicy operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutBucketPolicy;

impl PutBucketPolicy {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        // Read beyond the policy limit, so that a moderately oversized policy is reported as
        // `MalformedPolicy`.
        let text = read_document(&mut body.open(), 4 * MAX_POLICY_BYTES).await?;
        let bucket = call.bucket()?;
        let malformed = |reason: String| S3Error::with(Code::MalformedPolicy, reason);
        let text = std::str::from_utf8(&text).map_err(|error| malformed(error.to_string()))?;
        let policy = Policy::parse(text, bucket.name.as_str());
        let policy = policy.map_err(|error| malformed(error.to_string()))?;
        let is_public = policy.is_public();
        let change = call.registry().policy_change(policy, text, &bucket.owner);
        let change = change.map_err(|error| malformed(error.to_string()))?;
        if bucket.settings.blocked().block_public_policy && is_public {
            return Err(S3Error::denied("the policy is public, and BlockPublicPolicy is set"));
        }
        call.registry().change_settings(bucket, change).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// The DeleteBucketPolicy operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucketPolicy;

impl DeleteBucketPolicy {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        call.registry().change_settings(call.bucket()?, SettingsChange::Policy(None)).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// The GetBucketPolicyStatus operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketPolicyStatus;

impl GetBucketPolicyStatus {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    /// Reports a bucket as public if its policy or its ACL is public, or if the ACL of an object may be.
    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let mut xml = Xml::document("PolicyStatus");
        let bucket = call.bucket()?;
        let is_public = bucket.settings.is_public()
            || call.catalog().exposure_of(bucket).await == Exposure::PerObject;
        xml.value("IsPublic", is_public);
        Ok(reply::xml(xml))
    }
}
