//! Large calls: RPCs whose request or response does not fit in one frame. They are sent as bulk
//! transfers and fully reassembled before delivery.
//!
//! Frames have a size limit so that the receiver can bound its memory. However, some values can
//! only be merged as a unit, and merging replicas that diverged during a network partition can
//! produce a value of any size.
//!
//! # Failure cases
//! - *A peer declares an excessive length, or sends a different amount than it declared.* The
//!   request is rejected before it reaches a handler. Memory is allocated as pieces arrive, not
//!   from the declared length.
//! - *Many large requests arrive at once.* A few are admitted and the rest are rejected, because
//!   unread streams would consume the flow control window that other transfers on the connection
//!   need.
//! - *A caller stops reading or sending.* Its permit is released at its deadline.
//! - *A response does not fit in a frame.* The handler returns an empty message, which is never a
//!   valid encoded value, and the caller repeats the request as a bulk transfer. Only read-only
//!   requests may therefore have large responses.
//! - *The peer runs a release without large calls.* It rejects the request, which then has no
//!   effect.

use std::sync::LazyLock;

use bytes::{Bytes, BytesMut};
use prometheus::IntCounter;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::bulk::PIECE_BYTES_MAX;
use super::stream::over_bound;
use super::transport::{
    BulkReceiver, BulkSender, BulkStream, HandlerError, Message, PeerError, RequestContext,
    ServiceId, Transport,
};
use crate::env::{Clock, Monotonic, metrics, timeout_at};
use crate::types::NodeId;

/// Maximum combined size of the body and attachment of a large request or response, in bytes.
pub const LONG_CALL_BYTES_MAX: usize = 64 << 20;

/// Maximum number of large calls that a node serves concurrently.
const TAKEN_IN_MAX: usize = 8;

static LONG_CALLS: LazyLock<IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "quorate_peer_long_calls_total",
        "Number of peer requests sent as bulk transfers because the request or its response did \
         not fit in one frame.",
    )
});

/// Sends `request` to `peer` and waits for the response until `deadline`. Either message may exceed
/// the frame size limit. If only the response exceeds it, the request is sent a second time: see
/// [`short_answer`].
///
/// # Errors
/// Returns the same errors as [`Transport::call`].
pub async fn call_at_length(
    transport: &dyn Transport,
    clock: &dyn Clock,
    (peer, service): (NodeId, ServiceId),
    request: Message,
    deadline: Monotonic,
) -> Result<Message, PeerError> {
    if over_bound(&request).is_none() {
        let answer = transport.call(peer, service, request.clone(), deadline).await?;
        if answer != Message::default() {
            return Ok(answer);
        }
    }
    LONG_CALLS.inc();
    let transfer = Box::pin(transfer(transport, (peer, service), request, deadline));
    let answer = timeout_at(clock, deadline, transfer).await;
    answer.unwrap_or(Err(PeerError::TimedOut { peer }))
}

/// Returns `answer` if it fits in a frame, and an empty message otherwise. Use it only in services
/// that are called with [`call_at_length`], and only if requests with large responses are
/// read-only.
#[must_use]
pub fn short_answer(answer: Message) -> Message {
    if over_bound(&answer).is_none() { answer } else { Message::default() }
}

async fn transfer(
    transport: &dyn Transport,
    (peer, service): (NodeId, ServiceId),
    request: Message,
    deadline: Monotonic,
) -> Result<Message, PeerError> {
    let Some(lengths) = lengths_of(&request) else {
        let reason = format!("the request exceeds {LONG_CALL_BYTES_MAX} bytes");
        return Err(PeerError::Unreachable { peer, reason });
    };
    let mut stream = transport.open(peer, service, lengths, deadline).await?;
    if let Err(error) = send(&mut *stream.sender, &request).await {
        // A peer that rejects the request stops reading and sends the reason.
        return Err(stream.receiver.next().await.err().unwrap_or(error));
    }
    let Some(lengths) = stream.receiver.next().await? else {
        let reason = "the transfer ended without a response".to_owned();
        return Err(PeerError::Lost { peer, reason });
    };
    receive(&mut *stream.receiver, peer, &lengths).await
}

/// Server side of large calls, which limits their concurrency.
pub struct LongCalls {
    room: Semaphore,
}

impl Default for LongCalls {
    fn default() -> Self {
        Self { room: Semaphore::new(TAKEN_IN_MAX) }
    }
}

/// Handle for sending the response to a large call.
pub struct LongCaller<'a> {
    clock: &'a dyn Clock,
    deadline: Monotonic,
    sender: Box<dyn BulkSender>,
    _place: SemaphorePermit<'a>,
}

impl LongCalls {
    /// Receives the request of a transfer that [`call_at_length`] opened with `header`.
    ///
    /// # Errors
    /// Returns [`HandlerError::Refused`] if too many large calls are in progress, or if the request
    /// is incomplete or misses its deadline.
    pub async fn take_in<'a>(
        &'a self,
        clock: &'a dyn Clock,
        context: RequestContext,
        header: &[u8],
        stream: BulkStream,
    ) -> Result<(Message, LongCaller<'a>), HandlerError> {
        let refused = |reason: &str| HandlerError::Refused(reason.to_owned());
        let place = self.room.try_acquire().map_err(|_| refused("busy"))?;
        let RequestContext { peer, deadline } = context;
        let BulkStream { sender, mut receiver } = stream;
        let arriving = receive(&mut *receiver, peer, header);
        let arrived = timeout_at(clock, deadline, arriving).await;
        let arrived = arrived.ok_or_else(|| refused("timed out receiving the request"))?;
        let request = arrived.map_err(|error| refused(&error.to_string()))?;
        Ok((request, LongCaller { clock, deadline, sender, _place: place }))
    }
}

impl LongCaller<'_> {
    /// Sends the response. A disconnected caller is not an error.
    ///
    /// # Errors
    /// Returns [`HandlerError::Failed`] if the response exceeds [`LONG_CALL_BYTES_MAX`].
    pub async fn answer(self, answer: Message) -> Result<(), HandlerError> {
        let Self { clock, deadline, mut sender, _place } = self;
        let Some(lengths) = lengths_of(&answer) else {
            let reason = format!("the response exceeds {LONG_CALL_BYTES_MAX} bytes");
            return Err(HandlerError::Failed(reason));
        };
        let sending = async {
            sender.send(lengths).await?;
            send(&mut *sender, &answer).await
        };
        if let Some(Err(error)) = timeout_at(clock, deadline, sending).await {
            tracing::debug!(%error, "failed to send a large response");
        }
        Ok(())
    }
}

/// Encodes the lengths of the body and attachment. Returns `None` if the message is too large.
fn lengths_of(message: &Message) -> Option<Bytes> {
    let length = message.body.len().checked_add(message.attachment.len())?;
    if length > LONG_CALL_BYTES_MAX {
        return None;
    }
    let body = u32::try_from(message.body.len()).ok()?.to_le_bytes();
    let attachment = u32::try_from(message.attachment.len()).ok()?.to_le_bytes();
    Some([body, attachment].concat().into())
}

/// Decodes the output of [`lengths_of`]. Returns `None` if the input is malformed or the lengths
/// are too large.
fn announced(lengths: &[u8]) -> Option<(usize, usize)> {
    let (body, attachment) = lengths.split_first_chunk::<4>()?;
    let body = u32::from_le_bytes(*body) as usize;
    let attachment = u32::from_le_bytes(attachment.try_into().ok()?) as usize;
    let length = body.checked_add(attachment)?;
    (length <= LONG_CALL_BYTES_MAX).then_some((body, attachment))
}

/// Sends a message in pieces and finishes the stream.
async fn send(sender: &mut dyn BulkSender, message: &Message) -> Result<(), PeerError> {
    for part in [&message.body, &message.attachment] {
        let mut rest = part.clone();
        while !rest.is_empty() {
            let piece = rest.split_to(rest.len().min(PIECE_BYTES_MAX));
            sender.send(piece).await?;
        }
    }
    sender.finish().await
}

/// Reassembles a message and checks it against the declared `lengths`.
async fn receive(
    receiver: &mut dyn BulkReceiver,
    peer: NodeId,
    lengths: &[u8],
) -> Result<Message, PeerError> {
    let failed = |reason: &str| PeerError::Failed { peer, reason: reason.to_owned() };
    let Some((body, attachment)) = announced(lengths) else {
        return Err(failed("the declared message length is invalid or too large"));
    };
    let mut bytes = BytesMut::new();
    while let Some(piece) = receiver.next().await? {
        if bytes.len() + piece.len() > body + attachment {
            return Err(failed("the message is longer than its declared length"));
        }
        bytes.extend_from_slice(&piece);
    }
    if bytes.len() < body + attachment {
        return Err(failed("the message is shorter than its declared length"));
    }
    let mut whole = bytes.freeze();
    let attachment = whole.split_off(body);
    Ok(Message { body: whole, attachment })
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use async_trait::async_trait;
    use bytes::Bytes;
    use futures_util::FutureExt;
    use parking_lot::Mutex;
    use proptest::prelude::*;

    use super::{LONG_CALL_BYTES_MAX, announced, lengths_of, receive, send, short_answer};
    use crate::net::{BulkReceiver, BulkSender, Message, PIECE_BYTES_MAX, PeerError};
    use crate::types::NodeId;

    const PEER: NodeId = NodeId::from_bytes([1; 16]);

    /// In-memory bulk stream that delivers pieces immediately.
    #[derive(Clone, Default)]
    struct Pipe(Arc<Mutex<VecDeque<Bytes>>>);

    #[async_trait]
    impl BulkSender for Pipe {
        async fn send(&mut self, piece: Bytes) -> Result<(), PeerError> {
            assert!(piece.len() <= PIECE_BYTES_MAX);
            self.0.lock().push_back(piece);
            Ok(())
        }

        async fn finish(&mut self) -> Result<(), PeerError> {
            Ok(())
        }
    }

    #[async_trait]
    impl BulkReceiver for Pipe {
        async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
            Ok(self.0.lock().pop_front())
        }
    }

    fn received(pipe: &Pipe, lengths: &[u8]) -> Result<Message, PeerError> {
        receive(&mut pipe.clone(), PEER, lengths).now_or_never().unwrap()
    }

    #[test]
    fn a_message_is_whole_again_after_its_transfer() {
        for (body, attachment) in [(0, 0), (7, 0), (0, 9), (PIECE_BYTES_MAX + 1, 5 << 20)] {
            let message =
                Message { body: vec![1; body].into(), attachment: vec![2; attachment].into() };
            let pipe = Pipe::default();

            send(&mut pipe.clone(), &message).now_or_never().unwrap().unwrap();

            assert_eq!(received(&pipe, &lengths_of(&message).unwrap()).unwrap(), message);
        }
    }

    #[test]
    fn more_or_less_than_was_announced_is_refused() {
        let lengths = lengths_of(&Message::from(vec![1_u8; 10])).unwrap();
        for length in [9, 11] {
            let pipe = Pipe::default();
            pipe.0.lock().push_back(vec![1; length].into());

            assert!(received(&pipe, &lengths).is_err(), "{length}");
        }
    }

    #[test]
    fn what_is_too_long_is_neither_sent_nor_taken_in() {
        let too_long = Message::from(vec![0_u8; LONG_CALL_BYTES_MAX + 1]);
        let length = u32::try_from(LONG_CALL_BYTES_MAX).unwrap().to_le_bytes();

        assert_eq!(lengths_of(&too_long), None);
        assert_eq!(announced(&[length, [1, 0, 0, 0]].concat()), None);
    }

    #[test]
    fn an_answer_that_no_frame_holds_is_nothing_by_frame() {
        let of = |length| Message::from(vec![1_u8; length]);
        let (short, long) = (of(4 << 20), of((4 << 20) + 1));

        assert_eq!(short_answer(short.clone()), short);
        assert_eq!(short_answer(long), Message::default());
    }

    proptest! {
        #[test]
        fn foreign_lengths_announce_nothing_too_long(lengths: Vec<u8>) {
            if let Some((body, attachment)) = announced(&lengths) {
                prop_assert!(lengths.len() == 8 && body + attachment <= LONG_CALL_BYTES_MAX);
            }
        }
    }
}
