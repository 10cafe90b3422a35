//! How many requests are under way.

use std::future::Future;
use std::sync::{Arc, LazyLock};

use axum::body::Body;
use http::{HeaderValue, Response, StatusCode, header};
use prometheus::IntCounterVec;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::env::metrics;

/// An answer of up to so many bytes is small.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// So many small answers may wait for their clients, for each request that may be under way.
const SMALL_PER_REQUEST: usize = 8;

static REFUSED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "quorate_http_requests_refused_total",
        "Requests refused because too many were under way.",
        &["listener"],
    )
});

/// Which places a request takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    /// Those of small answers.
    Small,
    /// Those of requests under way.
    Any,
}

/// Counts the requests of one listener and refuses those too many: a queue would only make
/// every client wait for answers that it no longer wants.
#[derive(Clone)]
pub(super) struct Requests {
    listener: &'static str,
    slots: Arc<Semaphore>,
    /// For small answers: anybody gets one, so nobody may shut out others by not taking it. Health
    /// checks begin here, since theirs are small.
    small: Arc<Semaphore>,
}

impl Requests {
    /// Room for `requests_max`.
    pub(super) fn new(listener: &'static str, requests_max: usize) -> Self {
        let small = requests_max.saturating_mul(SMALL_PER_REQUEST).min(Semaphore::MAX_PERMITS);
        let (slots, small) = (Semaphore::new(requests_max), Semaphore::new(small));
        Self { listener, slots: Arc::new(slots), small: Arc::new(small) }
    }

    /// The answer of `service`, with the slot that it has until its last byte was written; or 503.
    /// Who begins in the small room waits for nobody's place.
    pub(super) async fn admit(
        &self,
        service: impl Future<Output = Response<Body>>,
        room: Room,
    ) -> (Response<Body>, Option<OwnedSemaphorePermit>) {
        let Some(slot) = self.slot(room) else { return self.refuse() };
        let answer = service.await;
        let fitting = if is_small(&answer) { Room::Small } else { Room::Any };
        if fitting == room {
            return (answer, Some(slot));
        }
        match self.slot(fitting) {
            // An object may be called as a health check is.
            None if room == Room::Small => self.refuse(),
            other => (answer, Some(other.unwrap_or(slot))),
        }
    }

    fn slot(&self, room: Room) -> Option<OwnedSemaphorePermit> {
        let slots = if room == Room::Small { &self.small } else { &self.slots };
        Arc::clone(slots).try_acquire_owned().ok()
    }

    fn refuse(&self) -> (Response<Body>, Option<OwnedSemaphorePermit>) {
        REFUSED.with_label_values(&[self.listener]).inc();
        (slow_down(), None)
    }
}

fn is_small(answer: &Response<Body>) -> bool {
    length_of(answer).is_some_and(|bytes| bytes <= SMALL_BYTES_MAX)
}

/// The bytes of an answer, if they are known beforehand.
pub(super) fn length_of(answer: &Response<Body>) -> Option<u64> {
    let told = answer.headers().get(header::CONTENT_LENGTH);
    let told = told.and_then(|length| length.to_str().ok()?.parse().ok());
    told.or_else(|| http_body::Body::size_hint(answer.body()).exact())
}

/// As the faces that speak JSON write their errors; who speaks XML goes by the status.
const SLOW_DOWN: &str = concat!(
    r#"{"code": "slow_down", "next": "", "request_id": "-", "#,
    r#""message": "too many requests are under way: nothing was done, try again"}"#
);

fn slow_down() -> Response<Body> {
    let mut response = Response::new(Body::from(SLOW_DOWN));
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}
