//! Tracking of in-flight responses, which detects clients that stop reading.
//!
//! An HTTP/2 client controls how much of each response it receives through flow control. If it
//! grants no window, no socket write blocks, so `stall` detects nothing, and the client keeps the
//! connection alive by acknowledging pings. Each response therefore records whether it is waiting
//! for the client or for the server. If a response waits too long for the client, only its stream
//! is reset. The other streams continue, because a paused media player must not abort an upload on
//! the same connection.
//!
//! A stream can be reset only until it has ended. The body therefore reports its end to HTTP/2 only
//! after all of its data has been written.
//!
//! A client that reads an occasional byte never triggers the stall timeout. When request slots are
//! scarce, the client must also sustain a minimum rate, as uploads must. At other times a slow
//! reader is harmless.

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
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use super::requests::length_of;
use super::weight::{Heavy, Weight};
use crate::env::{Clock, Monotonic};

/// Minimum read rate when request slots are scarce. Each multiple of this many bytes allows the
/// client one more second of waiting time.
const BYTES_PER_SECOND_MIN: u64 = 1 << 10;
/// Request slots count as scarce when fewer than this many are free.
const FREE_PLACES_MIN: usize = 64;
/// Amount of unsent data at which the body is no longer polled. A buffer holds all of its memory
/// until its last byte has been written.
const UNSENT_MAX: usize = 16 << 10;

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
        () = reset.cancelled() => tracing::debug!("reset stream because the client stopped reading the response"),
    }
}

/// The in-flight responses of one connection.
#[derive(Clone)]
pub(super) struct Answers {
    clock: Arc<dyn Clock>,
    under_way: Arc<Mutex<Vec<Weak<Progress>>>>,
    weight: Weight,
}

impl Answers {
    /// Creates an empty tracker.
    pub(super) fn new(clock: Arc<dyn Clock>, weight: Weight) -> Self {
        Self { clock, under_way: Arc::default(), weight }
    }

    /// Starts tracking a response. The response holds `slot` until its last byte has been written.
    /// If the response is large, the connection first moves to the bulk runtime.
    pub(super) async fn begin(
        &self,
        answer: Response<Body>,
        slot: Option<OwnedSemaphorePermit>,
    ) -> Response<Answer> {
        let turn = Turn::new(self.clock.monotonic());
        let clock = Arc::clone(&self.clock);
        let reset = STREAM.try_with(CancellationToken::clone).ok();
        let heavy = self.weight.add(length_of(&answer));
        let progress = Arc::new(Progress { clock, turn: Mutex::new(turn), reset, slot, heavy });
        self.under_way.lock().retain(|other| other.strong_count() > 0);
        self.under_way.lock().push(Arc::downgrade(&progress));
        if progress.heavy.is_some() {
            // Yield here so that the task can move. Yielding in the body would not work, because
            // hyper polls a pending body once more before it releases the thread.
            tokio::task::yield_now().await;
        }
        answer.map(|body| Answer { body, ended: false, progress })
    }

    /// Resets each stream whose client has read nothing for `stall_max`, or reads too slowly while
    /// request slots are scarce. Resolves only if a stalled response has no stream to reset
    /// (HTTP/1), in which case the caller must close the connection.
    pub(super) async fn stalled(&self, stall_max: Duration) {
        loop {
            let now = self.clock.monotonic();
            // A response that starts waiting after this point cannot time out earlier than this.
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
        let under_way = self.under_way.lock();
        let answers = under_way.iter().filter_map(Weak::upgrade);
        let waiting = answers.filter_map(|answer| {
            let was_reset = answer.reset.as_ref().is_some_and(CancellationToken::is_cancelled);
            let until = answer.waits_until(stall_max).filter(|_| !was_reset)?;
            Some((until, answer.reset.clone()))
        });
        waiting.collect()
    }
}

/// The shared state of one in-flight response.
struct Progress {
    clock: Arc<dyn Clock>,
    turn: Mutex<Turn>,
    /// Token that resets the response's HTTP/2 stream. It is `None` for HTTP/1.
    reset: Option<CancellationToken>,
    /// The request slot, which is released when the response is complete.
    slot: Option<OwnedSemaphorePermit>,
    heavy: Option<Heavy>,
}

/// Send state, which determines whether a response is waiting for the client or for the server.
struct Turn {
    /// Bytes that the body has produced but that have not been written yet.
    unsent: usize,
    /// Whether the body has been polled and has not produced more data yet.
    awaits_server: bool,
    /// The last time at which data was produced or written.
    moved: Monotonic,
    /// Total bytes written.
    written: u64,
    /// Total time that unsent data has waited for the client, up to `moved`.
    waited: Duration,
    /// The task to wake when `unsent` drops below [`UNSENT_MAX`].
    waker: Option<Waker>,
}

impl Turn {
    fn new(now: Monotonic) -> Self {
        let (unsent, awaits_server, written, waited) = (0, false, 0, Duration::ZERO);
        Self { unsent, awaits_server, moved: now, written, waited, waker: None }
    }

    /// Records that data was produced or written at `now`.
    fn moves(&mut self, now: Monotonic) {
        if self.unsent > 0 {
            self.waited += now.since(self.moved);
        }
        self.moved = now;
    }
}

impl Progress {
    fn made(&self, bytes: usize) {
        let mut turn = self.turn.lock();
        turn.moves(self.clock.monotonic());
        turn.unsent += bytes;
        turn.awaits_server = false;
    }

    fn wrote(&self, bytes: usize) {
        let mut turn = self.turn.lock();
        turn.moves(self.clock.monotonic());
        turn.unsent = turn.unsent.saturating_sub(bytes);
        turn.written += bytes as u64;
        let waker = if turn.unsent < UNSENT_MAX { turn.waker.take() } else { None };
        drop(turn);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns the time by which the client must read more data, or `None` if the response is
    /// waiting for the server.
    fn waits_until(&self, stall_max: Duration) -> Option<Monotonic> {
        let free = |slot: &OwnedSemaphorePermit| slot.semaphore().available_permits();
        let is_scarce = self.slot.as_ref().is_some_and(|slot| free(slot) < FREE_PLACES_MIN);
        let turn = self.turn.lock();
        let earned = stall_max + Duration::from_secs(turn.written / BYTES_PER_SECOND_MIN);
        let patience = match is_scarce {
            true => earned.saturating_sub(turn.waited).min(stall_max),
            false => stall_max,
        };
        let for_client = turn.unsent > 0 || !turn.awaits_server;
        for_client.then_some(turn.moved + patience)
    }

    /// Returns whether the body may report its end. An HTTP/2 body must wait until all data has
    /// been written, because an ended stream cannot be reset.
    fn may_end(&self, turn: &Turn) -> bool {
        self.reset.is_none() || turn.unsent == 0
    }

    /// Returns `Ready` if `may_go_on` holds. Otherwise, it registers the task to be woken by a
    /// later write.
    fn poll_written(&self, context: &Context<'_>, may_go_on: impl Fn(&Turn) -> bool) -> Poll<()> {
        let mut turn = self.turn.lock();
        if may_go_on(&turn) {
            return Poll::Ready(());
        }
        turn.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// The body of a tracked response.
pub(super) struct Answer {
    body: Body,
    /// Whether the inner body has ended. It must not be polled after that.
    ended: bool,
    progress: Arc<Progress>,
}

impl http_body::Body for Answer {
    type Data = Piece;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Piece>, axum::Error>>> {
        if !self.ended {
            ready!(self.progress.poll_written(context, |turn| turn.unsent < UNSENT_MAX));
            let Poll::Ready(next) = Pin::new(&mut self.body).poll_frame(context) else {
                self.progress.turn.lock().awaits_server = true;
                return Poll::Pending;
            };
            if let Some(made) = next {
                let piece = |bytes| Piece::new(bytes, Arc::clone(&self.progress));
                return Poll::Ready(Some(made.map(|frame| frame.map_data(piece))));
            }
            self.ended = true;
        }
        self.progress.poll_written(context, |turn| self.progress.may_end(turn)).map(|()| None)
    }

    fn is_end_stream(&self) -> bool {
        let is_over = self.ended || self.body.is_end_stream();
        is_over && self.progress.may_end(&self.progress.turn.lock())
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        // The body will not be polled again, but data that it produced may still be waiting for the
        // client.
        self.progress.turn.lock().awaits_server = true;
    }
}

/// A buffer of response data. It keeps the response in flight until it has been written, even after
/// the body has ended, because HTTP/2 queues data that the client has not accepted.
pub(super) struct Piece {
    bytes: Bytes,
    progress: Arc<Progress>,
}

impl Piece {
    fn new(bytes: Bytes, progress: Arc<Progress>) -> Self {
        progress.made(bytes.len());
        Self { bytes, progress }
    }
}

impl Buf for Piece {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.progress.wrote(count);
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.progress.wrote(self.bytes.len());
    }
}
