//! The routing of S3 requests between sites. A request is classified by its request line and
//! headers alone, and the site that serves it authenticates and authorizes it.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;
use http::request::Parts;
use parking_lot::Mutex;

use quorate_access::rate_limit::Sender;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_sync::sites::{ClientApi, Forwarded, PlacementError, RequestClass, RoutedRequest};

use super::call::Call;
use super::error::{Code, S3Error};
use super::form;
use super::frontend::S3Frontend;
use super::ops::upload_part::upload_id;
use super::reply::{self, Reply, RequestIds};
use super::request::Request;
use super::request::headers::WRITE_OFFSET_HEADER;
use super::request::router::{Route, route};

/// The response header that passes the error code to the site that forwarded a request. The website
/// endpoint chooses its page by this code.
const ERROR_CODE_HEADER: &str = "x-quorate-error-code";

/// Returns whether the result of a write depends on the current state of its key.
fn is_conditional(request: &Request) -> bool {
    let is_condition = |name: &str| {
        matches!(name, "if-match" | "if-none-match" | "if-unmodified-since" | WRITE_OFFSET_HEADER)
            || name.starts_with("x-amz-if-match-")
    };
    // A presigned URL carries headers in its query.
    request.headers.keys().any(|name| is_condition(name.as_str()))
        || request.query.pairs.iter().any(|(name, _)| is_condition(&name.to_ascii_lowercase()))
}

/// Returns the requirements of a request, or `None` if any site can serve it.
fn classify(request: &Request, bucket: Option<&BucketRecord>) -> Option<RequestClass> {
    let (key, is_read) = (request.key().ok(), request.method.is_safe());
    let is_plain = !is_conditional(request) && !request.query.has("versionId");
    Some(match route(request) {
        _ if request.method == Method::OPTIONS => return None,
        _ if form::decoder(request).is_some() => RequestClass::PlainWrite,
        Route::CreateBucket | Route::Unsupported | Route::NotAllowed => return None,
        _ if request.query.has("uploadId") => match (key, upload_id(request)) {
            (Some(key), Ok(upload)) => RequestClass::Upload(key, upload),
            _ => RequestClass::Home,
        },
        Route::ListenBucketNotification => RequestClass::Home,
        // An active copy has uploads of its own, and a follower has none.
        Route::ListMultipartUploads if !bucket.is_some_and(|it| it.settings.is_active_active()) => {
            RequestClass::Home
        }
        _ if is_read => RequestClass::Read,
        Route::PutObject
        | Route::CopyObject
        | Route::DeleteObject
        | Route::CreateMultipartUpload
            if is_plain =>
        {
            RequestClass::PlainWrite
        }
        // Only the body shows whether the request deletes versions.
        Route::DeleteObjects if bucket.is_some_and(BucketRecord::is_versioned) => {
            RequestClass::HomeWrite(None)
        }
        Route::DeleteObjects => RequestClass::PlainWrite,
        _ if key.is_some() => RequestClass::HomeWrite(key),
        _ => RequestClass::Home,
    })
}

/// Returns the error for a condition that reached an active copy, which cannot decide it.
pub(super) fn condition_needs_home(operation: &str) -> S3Error {
    let message = format!(
        "{operation} with a condition must be sent to the bucket's home site. Nothing was changed."
    );
    S3Error::with(Code::InvalidRequest, message)
}

/// Reads the fields of a browser form, and returns them with the complete body.
pub(super) async fn peek_form(
    decoder: form::Decoder,
    body: Body,
) -> Result<(form::Form, Body), S3Error> {
    let consumed = Arc::new(Mutex::new(Vec::new()));
    // The recording ends when `consumed` is dropped.
    let recording = Arc::downgrade(&consumed);
    let mut body = Body::from_stream(body.into_data_stream().inspect_ok(move |bytes| {
        if let Some(consumed) = recording.upgrade() {
            consumed.lock().extend_from_slice(bytes);
        }
    }));
    let form = form::Form::read(decoder, &mut body).await?;
    let start = Bytes::from(std::mem::take(&mut *consumed.lock()));
    Ok((form, Body::from_stream(stream::iter([Ok(start)]).chain(body.into_data_stream()))))
}

impl From<PlacementError> for S3Error {
    fn from(error: PlacementError) -> Self {
        match error {
            PlacementError::NotFound(name) => {
                S3Error::new(Code::NoSuchBucket).detail("BucketName", name.to_string())
            }
            PlacementError::Refused(reason) => Self::with(Code::InvalidRequest, reason),
            PlacementError::Unavailable { outcome, reason } => {
                Self { outcome: Some(outcome), ..Self::with(Code::ServiceUnavailable, reason) }
            }
        }
    }
}

impl Call {
    /// Rejects a copy whose source this site cannot read.
    pub(super) fn check_source_site(&self, source: &BucketRecord) -> Result<(), S3Error> {
        let placements = &self.shared.placements;
        if !placements.is_active() || placements.is_readable_here(source) {
            return Ok(());
        }
        let home = source.settings.placement.as_ref().map_or("", |placement| &placement.home);
        let message = format!(
            "The source bucket is stored at site '{home}', and the destination bucket is served by \
             another site. Download the object and upload it again, or move one of the buckets."
        );
        Err(S3Error::with(Code::InvalidRequest, message).detail("BucketName", source.name.as_str()))
    }
}

impl S3Frontend {
    /// Serves a request here, or forwards it to the site that must serve it.
    #[boxed]
    pub(super) async fn route_between_sites(&self, request: http::Request<Body>) -> Reply {
        let placements = &self.shared.placements;
        let (parts, body) = request.into_parts();
        let (method, resource) = (parts.method.clone(), parts.uri.path().to_owned());
        let routed = self.routed(&parts);
        let request = http::Request::from_parts(parts, body);
        let Some((routed, is_conditional)) = routed else { return self.serve_here(request).await };
        let is_at_copy = || {
            let bucket = self.shared.catalog.registry().bucket(&routed.bucket);
            bucket.is_some_and(|bucket| !bucket.settings.is_home())
        };
        let is_completion =
            matches!(routed.class, RequestClass::Upload(..)) && method == Method::POST;
        let result = match placements.route(&routed).await {
            Ok(None) if is_completion && is_conditional && is_at_copy() => {
                Err(condition_needs_home("A multipart upload that is completed"))
            }
            Ok(None) => {
                let reply = self.serve_here(request).await;
                if reply.status().is_success() {
                    placements.echo_write(&routed).await;
                }
                Ok(reply)
            }
            Ok(Some(site)) => {
                let forward = async {
                    // The other site decides, so this one may forward while it is isolated.
                    drop(self.shared.catalog.registry().confirm_current_unless(|| true).await);
                    let sender = Sender::forwarded(request.extensions().get().copied());
                    let slot = self.shared.limiter.request_slot(sender);
                    // The response to a write must not be rejected.
                    let slot = if method.is_safe() { slot } else { slot.count()? };
                    let request = self.authenticate_outgoing(request).await?;
                    Ok(slot.sending(placements.forward(&site, &routed, request).await?)?)
                };
                Box::pin(forward).await
            }
            Err(error) => Err(error.into()),
        };
        let mut reply = result.unwrap_or_else(|error| {
            let ids = RequestIds::generate(&*self.shared.entropy);
            let mut reply = reply::error(&error, &method, &resource, &ids);
            reply::set(&mut reply, "x-amz-request-id", &ids.request);
            reply
        });
        let received = reply.headers_mut().remove(ERROR_CODE_HEADER);
        if let Some(code) = received.and_then(|text| Code::from_text(text.to_str().ok()?)) {
            reply.extensions_mut().insert(code);
        }
        let code = reply.extensions().get::<Code>().copied();
        if let Some(code) = code.filter(|_| routed.forwarded.is_some()) {
            reply::set(&mut reply, ERROR_CODE_HEADER, code.text());
        }
        reply
    }

    /// Describes a request for routing, and returns whether it has a condition. Returns `None` if
    /// any site can serve the request, which includes rejecting a malformed one.
    fn routed(&self, parts: &Parts) -> Option<(RoutedRequest, bool)> {
        let request = self.parse(parts.clone()).ok()?;
        let name = request.bucket.clone()?;
        let class = classify(&request, self.shared.catalog.registry().bucket(&name).as_deref())?;
        let routed = RoutedRequest {
            api: ClientApi::S3,
            bucket: name,
            is_virtual_hosted: request.host_bucket.is_some(),
            class,
            forwarded: parts.extensions.get::<Arc<Forwarded>>().cloned(),
        };
        Some((routed, is_conditional(&request)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Request, RequestClass, classify};

    fn class(method: &str, target: &str, header: Option<&str>) -> Option<RequestClass> {
        let request = http::Request::builder().method(method).uri(target).header("host", "s3");
        let request = header.into_iter().fold(request, |request, name| request.header(name, "1"));
        classify(&Request::parse(request.body(()).unwrap().into_parts().0, &[]).unwrap(), None)
    }

    #[test]
    fn only_unconditional_puts_and_deletes_may_run_at_a_copy() {
        let at_home = Some(RequestClass::HomeWrite(Some(
            quorate_base::types::Key::new("k".to_owned()).unwrap(),
        )));

        assert_eq!(class("PUT", "/b/k", None), Some(RequestClass::PlainWrite));
        assert_eq!(class("DELETE", "/b/k", None), Some(RequestClass::PlainWrite));
        assert_eq!(class("PUT", "/b/k", Some("if-match")), at_home);
        assert_eq!(class("PUT", "/b/k?X-Amz-Write-Offset-Bytes=1", None), at_home);
        assert_eq!(class("DELETE", "/b/k?versionId=null", None), at_home);
        assert_eq!(class("PUT", "/b/k?tagging", None), at_home);
        assert_eq!(class("PUT", "/b?policy", None), Some(RequestClass::Home));
        assert_eq!(class("GET", "/b/k", Some("if-match")), Some(RequestClass::Read));
        assert_eq!(class("PUT", "/b", None), None);
    }
}
