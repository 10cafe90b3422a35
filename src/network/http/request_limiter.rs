//! The limit on the in-flight requests of a listener.

use std::future::Future;
use std::sync::Arc;

use axum::body::Body;
use http::{HeaderValue, Response, StatusCode, header};
use prometheus::IntCounterVec;

use quorate_base::env::{PerNode, metrics};

use super::health::is_health_check;
use super::limits::WAITING_PER_REQUEST;
use super::slots::{Slot, Slots};

/// Maximum size of a response that counts as small.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// Number of small-response slots per request slot.
const SMALL_PER_REQUEST: usize = 8;

static REJECTED_REQUESTS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_http_requests_refused_total",
        "Number of HTTP requests rejected because the limit on in-flight requests was reached. \
         The label listener identifies the port.",
        &["listener"],
    )
});

/// A response extension for a stream that is mostly idle and has a limit of its own. Such a response
/// counts as small, so that it does not hold a request slot.
#[derive(Clone, Copy, Debug)]
pub struct LongLived;

/// A response extension that is dropped together with the request slot, when the last byte of the
/// response has been written.
#[derive(Clone)]
pub struct HeldWithSlot(pub Arc<dyn Send + Sync>);

/// The pool from which a request takes its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlotClass {
    /// The pool for small responses.
    Small,
    /// The general pool for in-flight requests.
    General,
    /// The pool for key-value reads that wait for a change. Their frontend limits the memory of their
    /// responses.
    Waiting,
}

/// A limiter that rejects requests beyond the limit of one listener. It does not queue them,
/// because a queue would make every client wait until the response is no longer useful.
#[derive(Clone)]
pub(super) struct RequestLimiter {
    listener: &'static str,
    slots: Slots,
    /// Slots for small responses. Any client can obtain a small response and leave it unread. A
    /// separate pool keeps such responses from blocking other clients. Health checks start in this
    /// pool, because their responses are small.
    small: Slots,
    /// Slots for waiting reads, if this is a listener of the key-value API.
    waiting: Option<Slots>,
}

impl RequestLimiter {
    /// Creates a limiter that allows no requests until its limit is set.
    pub(super) fn new(listener: &'static str) -> Self {
        let waiting = matches!(listener, "kv" | "kv.tls").then(Slots::default);
        Self { listener, slots: Slots::default(), small: Slots::default(), waiting }
    }

    /// Allows `requests_max` in-flight requests.
    pub(super) fn set_limit(&self, requests_max: usize) {
        self.slots.set_limit(requests_max);
        self.small.set_limit(requests_max.saturating_mul(SMALL_PER_REQUEST));
        if let Some(waiting) = &self.waiting {
            waiting.set_limit(requests_max.saturating_mul(WAITING_PER_REQUEST));
        }
    }

    /// Returns the pool from which `request` takes its first slot.
    pub(super) fn class_of<B>(&self, request: &http::Request<B>) -> SlotClass {
        let waits = |query: &str| query.split('&').any(|pair| pair.starts_with("wait="));
        if is_health_check(request) {
            SlotClass::Small
        } else if self.waiting.is_some() && request.uri().query().is_some_and(waits) {
            SlotClass::Waiting
        } else {
            SlotClass::General
        }
    }

    /// Runs `service` with a slot from the pool `class`, or returns a 503 response if that pool is
    /// full. The caller must hold the returned slot until the last byte of the response has been
    /// written. A request that starts in the small pool needs no general slot unless its response
    /// is large.
    pub(super) async fn admit(
        &self,
        service: impl Future<Output = Response<Body>>,
        class: SlotClass,
    ) -> (Response<Body>, Option<Slot>) {
        let Some(slot) = self.slot(class) else { return self.reject() };
        let response = service.await;
        let needed_class =
            if keeps_request_slot(&response) { SlotClass::General } else { SlotClass::Small };
        if needed_class == class || class == SlotClass::Waiting {
            return (response, Some(slot));
        }
        match self.slot(needed_class) {
            // An object can have the same path as a health check, so the response may be large.
            None if class == SlotClass::Small => self.reject(),
            other => (response, Some(other.unwrap_or(slot))),
        }
    }

    fn slot(&self, class: SlotClass) -> Option<Slot> {
        let pool = match class {
            SlotClass::Small => &self.small,
            SlotClass::General => &self.slots,
            SlotClass::Waiting => self.waiting.as_ref()?,
        };
        pool.try_acquire()
    }

    fn reject(&self) -> (Response<Body>, Option<Slot>) {
        REJECTED_REQUESTS.with_label_values(&[self.listener]).inc();
        (slow_down(), None)
    }
}

/// Returns whether `response` occupies a request slot until the client has read it.
#[must_use]
pub fn keeps_request_slot(response: &Response<Body>) -> bool {
    response_length(response).is_none_or(|bytes| bytes > SMALL_BYTES_MAX)
        && response.extensions().get::<LongLived>().is_none()
}

/// Returns the length of a response body in bytes, if it is known in advance.
pub(super) fn response_length(response: &Response<Body>) -> Option<u64> {
    let declared = response.headers().get(header::CONTENT_LENGTH);
    let declared = declared.and_then(|length| length.to_str().ok()?.parse().ok());
    declared.or_else(|| http_body::Body::size_hint(response.body()).exact())
}

/// The body of the 503 response, in the error format of the JSON APIs. S3 clients rely on the
/// status code alone.
const SLOW_DOWN: &str = concat!(
    r#"{"code": "slow_down", "next": "", "request_id": "-", "#,
    r#""message": "too many requests in flight; nothing was changed, retry the request"}"#
);

fn slow_down() -> Response<Body> {
    let mut response = Response::new(Body::from(SLOW_DOWN));
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}
