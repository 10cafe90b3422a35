//! Answers on their way out, and clients that take nothing of them.
//!
//! An HTTP/2 client says how much it takes of each answer. While it takes nothing no write waits,
//! so `stall` finds no fault, and answered pings show that the client lives. So each answer notes
//! whether it waits for the client or for the server. One whose client takes nothing for too long is
//! reset, and what else goes on over its connection goes on: a paused player must not end an upload.
//!
//! Only a stream that has not ended can be reset. So HTTP/2 hears of an answer's end when all of it was
//! written, and not while the most of it still waits for the client.
//!
//! Who takes a byte now and then never stops. Where places are scarce it must earn its own, as who
//! uploads must; elsewhere a slow reader harms nobody.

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

/// So many bytes buy a client another second of waiting for it, where places are scarce.
const BYTES_PER_SECOND_MIN: u64 = 1 << 10;
/// Places are scarce if fewer than these are free.
const FREE_PLACES_MIN: usize = 64;
/// While so many bytes of an answer wait for the client, no more are made: each piece keeps all its memory until its
/// last byte is written.
const UNSENT_MAX: usize = 16 << 10;

tokio::task_local! {
    /// Ends the stream of HTTP/2 that the running task serves.
    static STREAM: CancellationToken;
}

/// Runs what serves one stream of HTTP/2; it ends early if its client takes nothing of its answer.
pub(super) async fn serve_stream(stream: impl Future<Output = ()>) {
    let reset = CancellationToken::new();
    let served = STREAM.scope(reset.clone(), stream);
    tokio::select! {
        biased;
        () = served => (),
        () = reset.cancelled() => tracing::debug!("the client took nothing of an answer for too long"),
    }
}

/// The answers of one connection that are under way.
#[derive(Clone)]
pub(super) struct Answers {
    clock: Arc<dyn Clock>,
    under_way: Arc<Mutex<Vec<Weak<Progress>>>>,
    weight: Weight,
}

impl Answers {
    /// None yet.
    pub(super) fn new(clock: Arc<dyn Clock>, weight: Weight) -> Self {
        Self { clock, under_way: Arc::default(), weight }
    }

    /// The same answer, which is under way until its last byte was written, and has `slot` as long. With a
    /// large one the connection goes among bulk first.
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
            // The body cannot do this: hyper asks one that waits once more before it lets go of the thread.
            tokio::task::yield_now().await;
        }
        answer.map(|body| Answer { body, ended: false, progress })
    }

    /// Resets streams whose client has taken nothing of their answer for `stall_max`, or too little
    /// for a scarce place, for ever.
    /// Resolves if an answer is left so that has no stream of its own.
    pub(super) async fn stalled(&self, stall_max: Duration) {
        loop {
            let now = self.clock.monotonic();
            // What begins to wait from now on has its time from then on.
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

    /// Until when the client may leave what it could take of each answer, and what resets that.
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

/// How far an answer came.
struct Progress {
    clock: Arc<dyn Clock>,
    turn: Mutex<Turn>,
    /// Ends the answer's own stream, if it has one: that of HTTP/2.
    reset: Option<CancellationToken>,
    /// The request counts as long as this is held.
    slot: Option<OwnedSemaphorePermit>,
    heavy: Option<Heavy>,
}

/// Whether an answer waits for the client or for the server.
struct Turn {
    /// Bytes that the server has made and nobody has written yet.
    unsent: usize,
    /// Whether more was asked of the server, which has not made it yet.
    awaits_server: bool,
    /// When something was made or written last.
    moved: Monotonic,
    /// Bytes that were written.
    written: u64,
    /// How long bytes had waited for the client by then, in all.
    waited: Duration,
    /// Whoever waits until less is unsent.
    waker: Option<Waker>,
}

impl Turn {
    fn new(now: Monotonic) -> Self {
        let (unsent, awaits_server, written, waited) = (0, false, 0, Duration::ZERO);
        Self { unsent, awaits_server, moved: now, written, waited, waker: None }
    }

    /// Notes that something was made or written.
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

    /// Until when the client may take nothing, if the answer waits for it.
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

    /// Whether HTTP may hear that the answer is over: a stream that has ended cannot be reset.
    fn may_end(&self, turn: &Turn) -> bool {
        self.reset.is_none() || turn.unsent == 0
    }

    /// Ready once so much was written that `may_go_on`.
    fn poll_written(&self, context: &Context<'_>, may_go_on: impl Fn(&Turn) -> bool) -> Poll<()> {
        let mut turn = self.turn.lock();
        if may_go_on(&turn) {
            return Poll::Ready(());
        }
        turn.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// The body of an answer that is under way.
pub(super) struct Answer {
    body: Body,
    /// Whether the body has said that nothing more comes: then it is not asked again.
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
        // Nothing more is to be asked for. What was made may still wait for the client.
        self.progress.turn.lock().awaits_server = true;
    }
}

/// Bytes of an answer. It is under way until they were written, though its body may have ended:
/// HTTP/2 keeps what the client does not take.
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
