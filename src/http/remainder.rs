//! Draining of request bodies that are still unread when the response is ready.
//!
//! HTTP/1 cannot skip a body, because the next request follows its last byte. Hyper silently closes
//! a connection with unread body data, which would make the client's next request fail. A short
//! remainder is therefore read and discarded before the response is sent. Otherwise, the response
//! includes `Connection: close` (RFC 9112 §9.6).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, Version, header};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;

use crate::env::{Clock, timeout_at};

/// Maximum number of bytes to drain.
const BYTES_MAX: u64 = 8 << 20;
/// Maximum time to spend draining.
const TIME_MAX: Duration = Duration::from_secs(2);

/// The read progress of a request body.
#[derive(Default)]
struct Reading {
    /// Whether the body has been polled. The first poll sends `100 Continue` to a client that
    /// expects it.
    is_begun: bool,
    /// Whether the last byte was read.
    is_done: bool,
    /// The unread rest of the body, if the service dropped the body early.
    left: Option<Incoming>,
}

/// A handle that tracks one request body and drains its unread rest.
pub(super) struct Remainder {
    reading: Arc<Mutex<Reading>>,
    version: Version,
    /// Whether the client waits for `100 Continue` before it sends the body (RFC 9110 §10.1.1).
    waits: bool,
}

impl Remainder {
    /// Wraps the body of `request`, and returns the request with a handle that tracks the body.
    pub(super) fn of(request: Request<Incoming>) -> (Request<Body>, Self) {
        let version = request.version();
        let waits = version <= Version::HTTP_11 && request.headers().contains_key(header::EXPECT);
        let is_done = request.body().is_end_stream();
        let reading = Arc::new(Mutex::new(Reading { is_done, ..Reading::default() }));
        let body = |body| match is_done {
            true => Body::empty(),
            false => Body::new(Lent { body: Some(body), reading: Arc::clone(&reading) }),
        };
        let lent = request.map(body);
        (lent, Self { reading, version, waits })
    }

    /// Drains the rest of the body if it is short. Otherwise, it adds `Connection: close` to an
    /// HTTP/1 response.
    pub(super) async fn settle(self, answer: &mut Response<Body>, clock: &dyn Clock) {
        let Reading { is_begun, is_done, left } = std::mem::take(&mut *self.reading.lock());
        // A client that is still waiting for `100 Continue` could mistake the next response for it,
        // so the connection cannot be reused.
        let may_follow = match left {
            _ if self.waits && !is_begun => false,
            Some(left) => read_off(left, clock).await,
            None => is_done,
        };
        if !may_follow && self.version <= Version::HTTP_11 {
            answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Reads and discards the rest of `body`. Returns false if the read fails or exceeds the size or
/// time limit.
async fn read_off(mut body: Incoming, clock: &dyn Clock) -> bool {
    if body.size_hint().lower() > BYTES_MAX {
        return false;
    }
    let reading = async {
        let mut read = 0;
        while let Some(frame) = body.frame().await {
            read += frame.ok()?.data_ref().map_or(0, Bytes::len) as u64;
            if read > BYTES_MAX {
                return None;
            }
        }
        Some(())
    };
    timeout_at(clock, clock.monotonic() + TIME_MAX, reading).await.flatten().is_some()
}

/// A request body that hands its unread rest to the [`Remainder`] when the service drops it.
struct Lent {
    body: Option<Incoming>,
    reading: Arc<Mutex<Reading>>,
}

impl http_body::Body for Lent {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let polled = Pin::new(&mut *body).poll_frame(context);
        let is_done = matches!(polled, Poll::Ready(None)) || body.is_end_stream();
        let mut reading = self.reading.lock();
        reading.is_begun = true;
        reading.is_done = is_done;
        drop(reading);
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(http_body::Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(http_body::Body::size_hint).unwrap_or_default()
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let mut reading = self.reading.lock();
        if !reading.is_done {
            reading.left = self.body.take();
        }
    }
}
