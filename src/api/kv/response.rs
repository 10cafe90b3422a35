//! Builders for response bodies and for the headers that all operations share.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, header};
use serde::Serialize;

use quorate_access::audit;
use quorate_access::rate_limit::RATE_LIMIT_HEADER;
use quorate_base::causality::{Dot, Stamp};
use quorate_cluster::tables::{Outcome, ServiceLevel};

use super::documents::SiblingDocument;
use super::error::{Kind, KvError};
use super::headers::LEVEL;

/// An HTTP response of the key-value API.
pub(super) type KvResponse = Response<Bytes>;

/// The request and response header that carries a causal context.
pub(super) const CONTEXT: &str = "x-quorate-context";
/// The response header that carries the number of siblings, including tombstones.
pub(super) const SIBLINGS: &str = "x-quorate-siblings";

/// Builds a response without a body.
pub(super) fn empty(status: StatusCode) -> KvResponse {
    let mut reply = Response::new(Bytes::new());
    *reply.status_mut() = status;
    reply
}

/// Builds the 304 response that replaces `full`.
pub(super) fn not_modified(full: &KvResponse) -> KvResponse {
    let mut reply = empty(StatusCode::NOT_MODIFIED);
    for name in ["etag", "vary", CONTEXT, LEVEL, "x-quorate-degraded", "x-quorate-expires"] {
        if let Some(value) = full.headers().get(name) {
            reply.headers_mut().insert(HeaderName::from_static(name), value.clone());
        }
    }
    reply
}

/// Builds a response with a JSON body.
pub(super) fn json<T: Serialize>(status: StatusCode, document: &T) -> KvResponse {
    match serde_json::to_vec(document) {
        Ok(text) => with_content_type(status, "application/json", text),
        // A serialization failure is a bug and must not look like a successful empty response.
        Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

/// Builds a response with the given content type and body.
pub(super) fn with_content_type(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> KvResponse {
    let mut reply = Response::new(body.into());
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    reply
}

/// Sets a header, unless `value` is not a valid header value.
pub(super) fn set_header<B>(reply: &mut Response<B>, name: &'static str, value: &str) {
    let Ok(value) = HeaderValue::from_str(value) else { return };
    reply.headers_mut().insert(HeaderName::from_static(name), value);
}

/// Sets the headers that report the consistency level used and whether a replica was unavailable.
pub(super) fn served(reply: &mut KvResponse, served: ServiceLevel) {
    set_header(reply, LEVEL, &served.level.to_string());
    if served.degraded {
        set_header(reply, "x-quorate-degraded", "true");
    }
}

/// Formats a dot as `NODE.BOOT.STINT:COUNTER`, such as `2f1c….3.17:2`. A dot is the unique
/// identifier of one write. The part before the colon identifies the actor that issued the dot.
pub(super) fn format_dot(dot: Dot) -> String {
    let actor = dot.actor;
    format!("{}.{}.{}:{}", actor.node, actor.boot, actor.stint, dot.counter)
}

/// Formats an HLC timestamp as Unix milliseconds, logical counter and node, such as
/// `1700000000000.3-2f1c…`.
pub(super) fn format_timestamp(stamp: Stamp) -> String {
    format!("{}.{}-{}", stamp.time.millis(), stamp.time.0 & 0xffff, stamp.node)
}

/// Encodes bytes as standard Base64 for a JSON body.
pub(super) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// The JSON body of every error response.
#[derive(Serialize)]
#[serde(rename = "Error")]
pub(super) struct ErrorDocument<'a> {
    /// The machine-readable error code.
    code: &'static str,
    /// A description of the failure.
    message: &'a str,
    /// The request ID, which also appears in the `x-request-id` header and in logs.
    request_id: &'a str,
    /// The key's readable values. Only an `undecryptable` error has this field, and only if the key
    /// has such values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    siblings: Vec<SiblingDocument>,
}

/// Converts an error into a response. The response to a HEAD request has no body.
pub(super) fn error(error: &KvError, method: &Method, request_id: &str) -> KvResponse {
    audit::error(error.kind.text());
    audit::note(|event| {
        // Other messages can quote a header or a value.
        let is_harmless = matches!(error.message, std::borrow::Cow::Borrowed(_))
            || (event.principal.is_some()
                && matches!(error.kind.status().as_u16(), 403 | 500 | 503 | 507));
        if event.timeline.is_some() && is_harmless {
            event.reason.get_or_insert_with(|| audit::clipped(&error.message));
        }
    });
    let status = error.kind.status();
    let siblings = error.readable.iter().map(SiblingDocument::of).collect();
    let document =
        ErrorDocument { code: error.kind.text(), message: &error.message, request_id, siblings };
    let mut reply = match *method {
        Method::HEAD => empty(status),
        _ => json(status, &document),
    };
    if let Some(outcome) = error.outcome {
        set_header(&mut reply, "x-quorate-outcome", outcome.name());
    }
    if let Some(limit) = &error.rate_limit {
        set_header(&mut reply, RATE_LIMIT_HEADER, limit);
    }
    if let Some(context) = &error.context {
        set_header(&mut reply, CONTEXT, context);
    }
    // HTTP libraries retry automatically when they see `retry-after`. Omit the header if a write
    // may have taken effect. The retry could then fail its precondition, and the client would see
    // only that failure.
    let may_retry = method.is_safe() || error.outcome != Some(Outcome::Unknown);
    if status == StatusCode::SERVICE_UNAVAILABLE && may_retry {
        set_header(&mut reply, "retry-after", "1");
    }
    if error.kind == Kind::Unauthenticated {
        set_header(&mut reply, "www-authenticate", "Bearer realm=\"quorate\"");
    }
    reply
}

#[cfg(test)]
mod tests {
    use super::error;
    use http::Method;
    use quorate_catalog::CatalogError;
    use quorate_cluster::tables::Outcome;

    #[test]
    fn write_with_unknown_outcome_has_no_retry_after() {
        let has_retry_after = |method: Method, outcome| {
            let failed = CatalogError::Unavailable { outcome, reason: String::new() };
            error(&failed.into(), &method, "id").headers().contains_key("retry-after")
        };

        assert!(!has_retry_after(Method::PUT, Outcome::Unknown));
        assert!(
            has_retry_after(Method::PUT, Outcome::None)
                && has_retry_after(Method::GET, Outcome::Unknown)
        );
    }
}
