//! The details that the S3 frontend adds to the audit event of a request.

use std::borrow::Cow;

use http::Method;

use quorate_access::audit::{self, Api, Event, clipped};

use super::error::{Code, S3Error};
use super::form;
use super::ops::bucket_settings::GetBucketSetting;
use super::reply::Reply;
use super::request::Request;
use super::request::router::{self, Route};

/// Notes the operation and its target. The request need not be valid or authenticated.
pub(super) fn request(request: &Request) {
    let (bucket, key) = (request.bucket.as_deref(), request.key.as_deref());
    audit::object(bucket.unwrap_or_default(), key.unwrap_or_default());
    audit::note(|event| {
        event.api = Api::S3;
        event.operation = operation_name(request);
        event.version_id = request.query.get("versionId").map(clipped);
        // A client may paste a presigned URL as the source, so only the version is kept of a query.
        event.copy_source = request.header("x-amz-copy-source").map(|source| {
            let (path, query) = source.split_once('?').unwrap_or((source, ""));
            let is_version = query.starts_with("versionId=") && !query.contains('&');
            clipped(if is_version { source } else { path })
        });
        let length = request.header("x-amz-decoded-content-length");
        event.object_size = length.and_then(|length| length.parse().ok());
    });
}

fn operation_name(request: &Request) -> Option<String> {
    if request.form.is_some() || form::decoder(request).is_some() {
        return Some("PostObject".to_owned());
    }
    match router::route(request) {
        _ if request.method == Method::OPTIONS => Some("Preflight".to_owned()),
        Route::Unsupported | Route::NotAllowed => None,
        Route::GetBucketSetting => {
            let action = GetBucketSetting::parse(request).ok()?.action();
            action.name().strip_prefix("s3:").map(str::to_owned)
        }
        // Each other route has the name of its operation.
        route => Some(format!("{route:?}")),
    }
}

/// Notes the version and the size of the object that `reply` describes. `name` is the operation
/// label of the request metrics.
pub(super) fn reply(name: &str, reply: &Reply) {
    match name {
        "HealthCheck" => return audit::omit(),
        "Welcome" => return audit::operation(Api::S3, name),
        _ => {}
    }
    let header = |name: &str| reply.headers().get(name).and_then(|value| value.to_str().ok());
    audit::note(|event| {
        if let Some(version) = header("x-amz-version-id") {
            event.version_id = Some(version.to_owned());
        }
        event.object_size = match name {
            _ if !reply.status().is_success() => None,
            "GetObject" | "HeadObject" => {
                let total = header("content-range").and_then(|range| range.rsplit('/').next());
                total.or_else(|| header("content-length")).and_then(|size| size.parse().ok())
            }
            // The body of a browser form also contains the fields.
            _ if event.method == Method::POST.as_str() => None,
            "PutObject" | "UploadPart" => event.object_size.or(Some(event.bytes_received)),
            _ => None,
        };
    });
}

/// Notes the code of `error`, and the access key for which a signature was wrong.
pub(super) fn error(error: &S3Error) {
    audit::error(error.code.text());
    audit::note(|event| {
        // The authorizer has already explained a plain denial.
        if event.timeline.is_some() && !error.is_plain_denial {
            event.reason = is_harmless(error, event).then(|| clipped(&error.message));
        }
    });
    let key = error.details.iter().find(|(name, _)| *name == "AWSAccessKeyId");
    if let Some((_, access_key_id)) = key.filter(|_| error.code == Code::SignatureDoesNotMatch) {
        audit::claimed_key(access_key_id);
    }
}

/// Returns whether a trace may show the message of `error`. Other messages can quote a header, a
/// parameter or a form field, which may be a secret.
fn is_harmless(error: &S3Error, event: &Event) -> bool {
    let is_signed = event.principal.is_some() && event.authentication.is_some();
    matches!(error.message, Cow::Borrowed(_))
        || matches!(error.status().as_u16(), 500 | 503 | 507)
        || error.code == Code::QuotaExceeded
        || (error.code == Code::AccessDenied && is_signed)
}

impl S3Error {
    /// Returns a plain `AccessDenied`, whose reason only a trace shows.
    pub(crate) fn denied(reason: &'static str) -> Self {
        audit::explain(|| reason.to_owned());
        Code::AccessDenied.into()
    }
}
