//! Bulk streams in memory. Each direction is a pipe, which is a queue of pieces with a window.
//!
//! As over QUIC, only `finish` ends a direction cleanly. Dropping its sender aborts it and discards
//! the unread pieces, unless the handler has failed, whose error then follows those pieces.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use quorate_base::types::NodeId;
use quorate_macros::boxed;

use super::sibling::{Share, Sibling, WAITING_BYTES_MAX, peer_error};
use crate::net::bulk::PIECE_BYTES_MAX;
use crate::net::transport::{BulkReceiver, BulkSender, BulkStream, HandlerError, PeerError};

/// The amount of unread data at which a sender waits, in bytes.
pub(super) const WINDOW_BYTES: usize = 1 << 20;
/// The size up to which data is copied, in bytes.
const COPY_BYTES_MAX: usize = 16 << 10;

/// Copies `bytes` if they are few. They may be a slice of a much larger buffer, which the other
/// node would otherwise retain for as long as it keeps them.
pub(super) fn unshared(bytes: Bytes) -> Bytes {
    if bytes.len() <= COPY_BYTES_MAX { Bytes::copy_from_slice(&bytes) } else { bytes }
}

/// Returns the part of the window that `piece` takes. Even an empty piece takes some.
fn cost(piece: &Bytes) -> usize {
    piece.len() + size_of::<Bytes>()
}

fn lost(peer: NodeId, reason: &str) -> PeerError {
    PeerError::Lost { peer, reason: reason.to_owned() }
}

enum End {
    Finished,
    Aborted,
    Failed(HandlerError),
}

#[derive(Default)]
struct State {
    pieces: VecDeque<Bytes>,
    unread: usize,
    end: Option<End>,
    /// The number of [`Writer`]s. The pipe ends with the last one.
    writers: u8,
    failure: Option<HandlerError>,
    has_no_reader: bool,
    reader: Option<Waker>,
    sender: Option<Waker>,
    /// The charge for the unread pieces, once their sender no longer waits for a response.
    charge: Option<Share>,
}

impl State {
    fn discard(&mut self) {
        self.pieces.clear();
        (self.unread, self.charge) = (0, None);
    }

    fn abort(&mut self) {
        self.discard();
        self.end = Some(End::Aborted);
    }
}

#[derive(Clone, Default)]
struct Pipe(Arc<Mutex<State>>);

impl Pipe {
    /// Changes the state, and wakes the reader.
    fn write<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock();
        let (result, reader) = (change(&mut state), state.reader.take());
        drop(state);
        reader.into_iter().for_each(Waker::wake);
        result
    }

    /// Changes the state, and wakes the sender.
    fn read<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock();
        let (result, sender) = (change(&mut state), state.sender.take());
        drop(state);
        sender.into_iter().for_each(Waker::wake);
        result
    }

    fn writer(&self) -> Writer {
        self.0.lock().writers += 1;
        Writer(self.clone())
    }
}

/// A party that keeps a pipe open: its sender, or the handler that may still report an error.
pub(super) struct Writer(Pipe);

impl Writer {
    /// Records the result of the handler.
    pub(super) fn report(self, result: Result<(), HandlerError>) {
        self.0.0.lock().failure = result.err();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.write(|state| {
            state.writers -= 1;
            if state.writers == 0 && state.end.is_none() {
                match state.failure.take() {
                    Some(error) => state.end = Some(End::Failed(error)),
                    None => state.abort(),
                }
            }
        });
    }
}

/// The caller's interest in a stream. Until it ends, the caller's own limits cover the pieces that
/// it has sent. Afterwards they count against the called node, or are discarded.
struct Interest {
    sent: Pipe,
    callee: Arc<Sibling>,
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.sent.write(|state| {
            if state.unread > 0 {
                state.charge = self.callee.waiting_bytes.add(state.unread, WAITING_BYTES_MAX);
                if state.charge.is_none() {
                    state.abort();
                }
            }
        });
    }
}

/// Returns the ends of a new stream for `caller` and for `callee`, and the handler's writer.
pub(super) fn connect(caller: NodeId, callee: &Arc<Sibling>) -> (BulkStream, BulkStream, Writer) {
    let (requests, responses) = (Pipe::default(), Pipe::default());
    let end = |peer, sent: &Pipe, received: &Pipe, interest: Option<Arc<Interest>>| BulkStream {
        sender: Box::new(Sender { peer, writer: sent.writer(), _interest: interest.clone() }),
        receiver: Box::new(Receiver { peer, pipe: received.clone(), _interest: interest }),
    };
    let interest = Arc::new(Interest { sent: requests.clone(), callee: Arc::clone(callee) });
    let opened = end(callee.node.id, &requests, &responses, Some(interest));
    (opened, end(caller, &responses, &requests, None), responses.writer())
}

struct Sender {
    peer: NodeId,
    writer: Writer,
    _interest: Option<Arc<Interest>>,
}

impl Sender {
    /// Queues all of `pieces`, or none if the call is cancelled.
    async fn send_all<const N: usize>(&self, pieces: [Bytes; N]) -> Result<(), PeerError> {
        let pipe = &self.writer.0;
        if pieces.iter().any(|piece| piece.len() > PIECE_BYTES_MAX) {
            pipe.write(|state| state.end.is_none().then(|| state.abort()));
            return Err(lost(self.peer, "a piece exceeds 1 MiB"));
        }
        poll_fn(|context| self.poll_window(context)).await?;
        let pieces = pieces.map(unshared);
        pipe.write(|state| {
            if !state.has_no_reader {
                state.unread += pieces.iter().map(cost).sum::<usize>();
                state.pieces.extend(pieces);
            }
        });
        Ok(())
    }

    fn poll_window(&self, context: &Context<'_>) -> Poll<Result<(), PeerError>> {
        let mut state = self.writer.0.0.lock();
        if state.end.is_some() {
            Poll::Ready(Err(lost(self.peer, "the transfer has already ended")))
        } else if state.has_no_reader {
            Poll::Ready(Err(lost(self.peer, "the peer stopped reading the transfer")))
        } else if state.unread < WINDOW_BYTES {
            Poll::Ready(Ok(()))
        } else {
            state.sender = Some(context.waker().clone());
            Poll::Pending
        }
    }
}

#[boxed]
impl BulkSender for Sender {
    async fn send(&mut self, piece: Bytes) -> Result<(), PeerError> {
        self.send_all([piece]).await
    }

    async fn send_both(&mut self, first: Bytes, second: Bytes) -> Result<(), PeerError> {
        self.send_all([first, second]).await
    }

    async fn finish(&mut self) -> Result<(), PeerError> {
        self.writer.0.write(|state| {
            if state.end.is_some() {
                return Err(lost(self.peer, "the transfer has already ended"));
            }
            state.end = Some(End::Finished);
            Ok(())
        })
    }
}

struct Receiver {
    peer: NodeId,
    pipe: Pipe,
    _interest: Option<Arc<Interest>>,
}

impl Receiver {
    fn poll_piece(&self, context: &Context<'_>) -> Poll<Result<Option<Bytes>, PeerError>> {
        self.pipe.read(|state| {
            if let Some(piece) = state.pieces.pop_front() {
                state.unread -= cost(&piece);
                return Poll::Ready(Ok(Some(piece)));
            }
            Poll::Ready(match &state.end {
                Some(End::Finished) => Ok(None),
                Some(End::Aborted) => Err(lost(self.peer, "the peer aborted the transfer")),
                Some(End::Failed(error)) => Err(peer_error(self.peer, error.clone())),
                None => {
                    state.reader = Some(context.waker().clone());
                    return Poll::Pending;
                }
            })
        })
    }
}

#[boxed]
impl BulkReceiver for Receiver {
    async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
        poll_fn(|context| self.poll_piece(context)).await
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.pipe.read(|state| {
            state.has_no_reader = true;
            state.discard();
        });
    }
}
