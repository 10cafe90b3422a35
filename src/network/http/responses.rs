//! Tracking of in-flight responses, which detects clients that stop reading.
//!
//! An HTTP/2 client controls how much of each response it receives through flow control. If the
//! client grants no flow-control window, no socket write blocks, so the write timeout in `stall`
//! never fires. The client can also keep the connection alive by acknowledging pings. Each response
//! therefore records whether it is waiting for the client or for the server. If a response waits
//! too long for the client, only its stream is reset. The other streams continue, because a paused
//! media player must not abort an upload on the same connection.
//!
//! A stream can be reset only until it has ended. The body therefore reports its end to HTTP/2 only
//! after all of its data has been written.
//!
//! A client that reads an occasional byte never triggers the stall timeout. When the listener is
//! close to its limit on in-flight requests, the client must therefore also read at a minimum rate,
//! like the rate required of uploads. At other times a slow reader is harmless.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf, Bytes};
use http::Response;
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::bulk::{BulkGuard, BulkState};
use super::request_limiter::{HeldWithSlot, response_length};
use super::slots::Slot;
use quorate_base::env::{Clock, Monotonic, log};

/// Minimum read rate in bytes per second when request slots are scarce. Each time the client reads
/// this many bytes, the server is willing to wait one second longer.
const BYTES_PER_SECOND_MIN: u64 = 1 << 10;
/// Request slots count as scarce when fewer than this many are free.
const FREE_SLOTS_MIN: usize = 64;
/// Amount of unsent data at which the body is no longer polled. A buffer holds all of its memory
/// until its last byte has been written.
const UNSENT_BYTES_MAX: usize = 16 << 10;

tokio::task_local! {
    /// Token that resets the HTTP/2 stream served by the current task.
    static STREAM: CancellationToken;
}

/// Runs the task of one HTTP/2 stream, and aborts it if the client stops reading the response.
pub(super) async fn serve_stream(stream: impl Future<Output = ()>) {
    let reset = CancellationToken::new();
    let served = STREAM.scope(reset.clone(), stream);
    tokio::select! {
        biased;
        () = served => (),
        () = reset.cancelled() => log::debug!("reset stream because the client stopped reading the response"),
    }
}

/// The in-flight responses of one connection.
#[derive(Clone)]
pub(super) struct ResponseTracker {
    clock: Arc<dyn Clock>,
    in_flight: Arc<Mutex<Vec<Weak<ResponseProgress>>>>,
    bulk_state: BulkState,
}

impl ResponseTracker {
    /// Creates an empty tracker.
    pub(super) fn new(clock: Arc<dyn Clock>, bulk_state: BulkState) -> Self {
        Self { clock, in_flight: Arc::default(), bulk_state }
    }

    /// Starts tracking a response. The response holds `slot` until its last byte has been written.
    /// If the response is large, the connection first moves to the bulk runtime.
    pub(super) async fn track(
        &self,
        mut response: Response<Body>,
        slot: Option<Slot>,
    ) -> Response<TrackedBody> {
        let state = SendState::new(self.clock.monotonic());
        let clock = Arc::clone(&self.clock);
        let reset = STREAM.try_with(CancellationToken::clone).ok();
        let bulk_guard = self.bulk_state.add(response_length(&response));
        let (state, _held) = (Mutex::new(state), response.extensions_mut().remove());
        let progress = Arc::new(ResponseProgress { clock, state, reset, slot, _held, bulk_guard });
        self.in_flight.lock().retain(|other| other.strong_count() > 0);
        self.in_flight.lock().push(Arc::downgrade(&progress));
        if progress.bulk_guard.is_some() {
            // Yield here so that the task can move. Yielding in the body would not work, because
            // hyper polls a pending body once more before it releases the thread.
            tokio::task::yield_now().await;
        }
        response.map(|body| TrackedBody { body, ended: false, progress })
    }

    /// Resets each stream whose client has read nothing for `stall_max`, or reads too slowly while
    /// request slots are scarce. Resolves only if a stalled response has no stream to reset
    /// (HTTP/1), in which case the caller must close the connection.
    pub(super) async fn stalled(&self, stall_max: Duration) {
        loop {
            let now = self.clock.monotonic();
            // A response that starts waiting after `now` cannot time out before `now + stall_max`.
            let mut next = now + stall_max;
            for (until, reset) in self.waiting(stall_max) {
                match reset {
                    _ if now < until => next = next.min(until),
                    Some(reset) => reset.cancel(),
                    None => return,
                }
            }
            self.clock.sleep_until(next).await;
        }
    }

    /// Returns the deadline and the reset token of each response that is waiting for the client.
    fn waiting(&self, stall_max: Duration) -> Vec<(Monotonic, Option<CancellationToken>)> {
        let in_flight = self.in_flight.lock();
        let responses = in_flight.iter().filter_map(Weak::upgrade);
        let waiting = responses.filter_map(|response| {
            let was_reset = response.reset.as_ref().is_some_and(CancellationToken::is_cancelled);
            let until = response.deadline(stall_max).filter(|_| !was_reset)?;
            Some((until, response.reset.clone()))
        });
        waiting.collect()
    }
}

/// The shared state of one in-flight response.
struct ResponseProgress {
    clock: Arc<dyn Clock>,
    state: Mutex<SendState>,
    /// Token that resets the response's HTTP/2 stream. It is `None` for HTTP/1.
    reset: Option<CancellationToken>,
    /// The request slot, which is released when the response is complete.
    slot: Option<Slot>,
    _held: Option<HeldWithSlot>,
    bulk_guard: Option<BulkGuard>,
}

/// Send state, which determines whether a response is waiting for the client or for the server.
struct SendState {
    /// Bytes that the body has produced but that have not been written yet.
    unsent: usize,
    /// Whether the body has been polled and has not produced more data yet.
    awaits_server: bool,
    /// The last time at which data was produced or written.
    last_progress: Monotonic,
    /// Total bytes written.
    written: u64,
    /// Total time that unsent data has waited for the client, up to `last_progress`.
    waited: Duration,
    /// The task to wake when `unsent` drops below [`UNSENT_BYTES_MAX`].
    waker: Option<Waker>,
}

impl SendState {
    fn new(now: Monotonic) -> Self {
        let (unsent, awaits_server, written, waited) = (0, false, 0, Duration::ZERO);
        Self { unsent, awaits_server, last_progress: now, written, waited, waker: None }
    }

    /// Records that data was produced or written at `now`.
    fn record_progress(&mut self, now: Monotonic) {
        if self.unsent > 0 {
            self.waited += now.since(self.last_progress);
        }
        self.last_progress = now;
    }
}

impl ResponseProgress {
    fn record_produced(&self, bytes: usize) {
        let mut state = self.state.lock();
        state.record_progress(self.clock.monotonic());
        state.unsent += bytes;
        state.awaits_server = false;
    }

    fn record_written(&self, bytes: usize) {
        let mut state = self.state.lock();
        state.record_progress(self.clock.monotonic());
        state.unsent = state.unsent.saturating_sub(bytes);
        state.written += bytes as u64;
        let waker = if state.unsent < UNSENT_BYTES_MAX { state.waker.take() } else { None };
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns the time by which the client must read more data, or `None` if the response is
    /// waiting for the server.
    fn deadline(&self, stall_max: Duration) -> Option<Monotonic> {
        let is_scarce = self.slot.as_ref().is_some_and(|slot| slot.free_in_pool() < FREE_SLOTS_MIN);
        let state = self.state.lock();
        let allowance = stall_max + Duration::from_secs(state.written / BYTES_PER_SECOND_MIN);
        let timeout = match is_scarce {
            true => allowance.saturating_sub(state.waited).min(stall_max),
            false => stall_max,
        };
        let waits_for_client = state.unsent > 0 || !state.awaits_server;
        waits_for_client.then_some(state.last_progress + timeout)
    }

    /// Returns whether the body may report its end. An HTTP/2 body must wait until all data has
    /// been written, because an ended stream cannot be reset.
    fn may_end(&self, state: &SendState) -> bool {
        self.reset.is_none() || state.unsent == 0
    }

    /// Returns `Ready` if `can_continue` holds. Otherwise, it registers the task to be woken by a
    /// later write.
    fn poll_written(
        &self,
        context: &Context<'_>,
        can_continue: impl Fn(&SendState) -> bool,
    ) -> Poll<()> {
        let mut state = self.state.lock();
        if can_continue(&state) {
            return Poll::Ready(());
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// The body of a tracked response.
pub(super) struct TrackedBody {
    body: Body,
    /// Whether the inner body has ended. It must not be polled after that.
    ended: bool,
    progress: Arc<ResponseProgress>,
}

impl http_body::Body for TrackedBody {
    type Data = TrackedBuffer;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<TrackedBuffer>, axum::Error>>> {
        if !self.ended {
            ready!(self.progress.poll_written(context, |state| state.unsent < UNSENT_BYTES_MAX));
            let Poll::Ready(next) = Pin::new(&mut self.body).poll_frame(context) else {
                self.progress.state.lock().awaits_server = true;
                return Poll::Pending;
            };
            if let Some(result) = next {
                let track_buffer = |bytes| TrackedBuffer::new(bytes, Arc::clone(&self.progress));
                return Poll::Ready(Some(result.map(|frame| frame.map_data(track_buffer))));
            }
            self.ended = true;
        }
        self.progress.poll_written(context, |state| self.progress.may_end(state)).map(|()| None)
    }

    fn is_end_stream(&self) -> bool {
        let has_ended = self.ended || self.body.is_end_stream();
        has_ended && self.progress.may_end(&self.progress.state.lock())
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        // The body will not be polled again, but data that it produced may still be waiting for the
        // client.
        self.progress.state.lock().awaits_server = true;
    }
}

/// A buffer of response data. The response counts as in flight until this buffer has been written.
/// The buffer can outlive the body, because HTTP/2 queues data that the client has not accepted.
pub(super) struct TrackedBuffer {
    bytes: Bytes,
    progress: Arc<ResponseProgress>,
}

impl TrackedBuffer {
    fn new(bytes: Bytes, progress: Arc<ResponseProgress>) -> Self {
        progress.record_produced(bytes.len());
        Self { bytes, progress }
    }
}

impl Buf for TrackedBuffer {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.progress.record_written(count);
    }
}

impl Drop for TrackedBuffer {
    fn drop(&mut self) {
        self.progress.record_written(self.bytes.len());
    }
}
