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

use quorate_base::env::{Clock, timeout_at};

/// Maximum number of bytes to drain.
const DRAIN_BYTES_MAX: u64 = 8 << 20;
/// Maximum time to spend draining.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The read progress of a request body.
#[derive(Default)]
struct ReadState {
    /// Whether the body has been polled. The first poll sends `100 Continue` to a client that
    /// expects it.
    is_started: bool,
    /// Whether the last byte was read.
    is_done: bool,
    /// The unread remainder of the body, if the service dropped the body early.
    unread: Option<Incoming>,
}

/// A handle that tracks one request body and drains its unread remainder.
pub(super) struct BodyDrain {
    reading: Arc<Mutex<ReadState>>,
    version: Version,
    /// Whether the client waits for `100 Continue` before it sends the body (RFC 9110 §10.1.1).
    expects_continue: bool,
}

impl BodyDrain {
    /// Wraps the body of `request`, and returns the request with a handle that tracks the body.
    pub(super) fn wrap(request: Request<Incoming>) -> (Request<Body>, Self) {
        let version = request.version();
        let expects_continue =
            version <= Version::HTTP_11 && request.headers().contains_key(header::EXPECT);
        let is_done = request.body().is_end_stream();
        let reading = Arc::new(Mutex::new(ReadState { is_done, ..ReadState::default() }));
        let body = |body| match is_done {
            true => Body::empty(),
            false => Body::new(RecoverableBody { body: Some(body), reading: Arc::clone(&reading) }),
        };
        let wrapped = request.map(body);
        (wrapped, Self { reading, version, expects_continue })
    }

    /// Drains the remainder of the body if it is short. Otherwise, adds `Connection: close` to an
    /// HTTP/1 response.
    pub(super) async fn finish(self, response: &mut Response<Body>, clock: &dyn Clock) {
        let ReadState { is_started, is_done, unread } = std::mem::take(&mut *self.reading.lock());
        // A client that is still waiting for `100 Continue` could mistake the next response for
        // permission to send its body, so the connection cannot be reused.
        let can_reuse = match unread {
            _ if self.expects_continue && !is_started => false,
            Some(unread) => discard(unread, clock).await,
            None => is_done,
        };
        if !can_reuse && self.version <= Version::HTTP_11 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Reads and discards the rest of `body`. Returns false if the read fails or exceeds the size or
/// time limit.
async fn discard(mut body: Incoming, clock: &dyn Clock) -> bool {
    if body.size_hint().lower() > DRAIN_BYTES_MAX {
        return false;
    }
    let reading = async {
        let mut read = 0;
        while let Some(frame) = body.frame().await {
            read += frame.ok()?.data_ref().map_or(0, Bytes::len) as u64;
            if read > DRAIN_BYTES_MAX {
                return None;
            }
        }
        Some(())
    };
    timeout_at(clock, clock.monotonic() + DRAIN_TIMEOUT, reading).await.flatten().is_some()
}

/// A request body that passes its unread remainder to the [`BodyDrain`] when the service drops it.
struct RecoverableBody {
    body: Option<Incoming>,
    reading: Arc<Mutex<ReadState>>,
}

impl http_body::Body for RecoverableBody {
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
        reading.is_started = true;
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

impl Drop for RecoverableBody {
    fn drop(&mut self) {
        let mut reading = self.reading.lock();
        if !reading.is_done {
            reading.unread = self.body.take();
        }
    }
}
