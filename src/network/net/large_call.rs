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
//! - *A caller stops reading or sending.* The call stops counting against the concurrency limit at
//!   its deadline.
//! - *A response does not fit in a frame.* The handler returns an empty message, which is never a
//!   valid encoded value, and the caller repeats the request as a bulk transfer. Because the
//!   request runs twice, any other request with a large response needs [`call_in_bulk`].

use bytes::{Bytes, BytesMut};
use prometheus::IntCounter;
use tokio::sync::{Semaphore, SemaphorePermit};

use quorate_macros::boxed;

use super::bulk::PIECE_BYTES_MAX;
use super::stream::oversized_length;
use super::transport::{
    BulkReceiver, BulkSender, BulkStream, HandlerError, Message, PeerError, RequestContext,
    ServiceId, Transport,
};
use quorate_base::env::{Clock, Monotonic, PerNode, log, metrics, timeout_at};
use quorate_base::types::NodeId;

/// Maximum combined size of the body and attachment of a large request or response, in bytes.
pub const LARGE_CALL_BYTES_MAX: usize = 64 << 20;

/// Maximum number of large calls that a node serves concurrently.
const CONCURRENT_CALLS_MAX: usize = 8;

static LARGE_CALLS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_peer_long_calls_total",
        "Number of peer requests sent as bulk transfers because the request or its response did \
         not fit in one frame.",
    )
});

/// Sends `request` to `peer` and waits for the response until `deadline`. Either message may exceed
/// the frame size limit. If only the response exceeds it, the request is sent a second time: see
/// [`inline_response`].
///
/// # Errors
/// Returns the same errors as [`Transport::call`].
pub async fn call_large(
    transport: &dyn Transport,
    clock: &dyn Clock,
    (peer, service): (NodeId, ServiceId),
    request: Message,
    deadline: Monotonic,
) -> Result<Message, PeerError> {
    if oversized_length(&request).is_none() {
        let response = transport.call(peer, service, request.clone(), deadline).await?;
        if response != Message::default() {
            return Ok(response);
        }
    }
    call_in_bulk(transport, clock, (peer, service), request, deadline).await
}

/// Sends `request` exactly once, as a bulk transfer. Use this function for a request that is not
/// read-only and whose response may exceed the frame size limit.
///
/// # Errors
/// Returns the same errors as [`Transport::call`].
#[boxed]
pub async fn call_in_bulk(
    transport: &dyn Transport,
    clock: &dyn Clock,
    (peer, service): (NodeId, ServiceId),
    request: Message,
    deadline: Monotonic,
) -> Result<Message, PeerError> {
    LARGE_CALLS.inc();
    let transfer = Box::pin(transfer(transport, (peer, service), request, deadline));
    let response = timeout_at(clock, deadline, transfer).await;
    response.unwrap_or(Err(PeerError::TimedOut { peer }))
}

/// Returns `response` if it fits in a frame, and an empty message otherwise. Use this function only
/// in services that are called with [`call_large`], and only if requests with large responses are
/// read-only.
#[must_use]
pub fn inline_response(response: Message) -> Message {
    if oversized_length(&response).is_none() { response } else { Message::default() }
}

async fn transfer(
    transport: &dyn Transport,
    (peer, service): (NodeId, ServiceId),
    request: Message,
    deadline: Monotonic,
) -> Result<Message, PeerError> {
    let Some(lengths) = encode_lengths(&request) else {
        let reason = format!("the request exceeds {LARGE_CALL_BYTES_MAX} bytes");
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
pub struct LargeCallServer {
    permits: Semaphore,
}

impl Default for LargeCallServer {
    fn default() -> Self {
        Self { permits: Semaphore::new(CONCURRENT_CALLS_MAX) }
    }
}

/// Handle for sending the response to a large call.
pub struct LargeCallResponder<'a> {
    clock: &'a dyn Clock,
    deadline: Monotonic,
    sender: Box<dyn BulkSender>,
    _permit: SemaphorePermit<'a>,
}

impl LargeCallServer {
    /// Receives the request of a transfer that [`call_large`] opened with `header`.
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
    ) -> Result<(Message, LargeCallResponder<'a>), HandlerError> {
        let reject = |reason: &str| HandlerError::Refused(reason.to_owned());
        let permit = self.permits.try_acquire().map_err(|_| reject("busy"))?;
        let RequestContext { peer, deadline } = context;
        let BulkStream { sender, mut receiver } = stream;
        let arriving = receive(&mut *receiver, peer, header);
        let arrived = timeout_at(clock, deadline, arriving).await;
        let arrived = arrived.ok_or_else(|| reject("timed out receiving the request"))?;
        let request = arrived.map_err(|error| reject(&error.to_string()))?;
        Ok((request, LargeCallResponder { clock, deadline, sender, _permit: permit }))
    }
}

impl LargeCallResponder<'_> {
    /// Sends the response. A disconnected caller is not an error.
    ///
    /// # Errors
    /// Returns [`HandlerError::Failed`] if the response exceeds [`LARGE_CALL_BYTES_MAX`].
    pub async fn answer(self, response: Message) -> Result<(), HandlerError> {
        let Self { clock, deadline, mut sender, _permit } = self;
        let Some(lengths) = encode_lengths(&response) else {
            let reason = format!("the response exceeds {LARGE_CALL_BYTES_MAX} bytes");
            return Err(HandlerError::Failed(reason));
        };
        let sending = async {
            sender.send(lengths).await?;
            send(&mut *sender, &response).await
        };
        if let Some(Err(error)) = timeout_at(clock, deadline, sending).await {
            log::debug!(%error, "failed to send a large response");
        }
        Ok(())
    }
}

/// Encodes the lengths of the body and attachment. Returns `None` if the message is too large.
fn encode_lengths(message: &Message) -> Option<Bytes> {
    let length = message.body.len().checked_add(message.attachment.len())?;
    if length > LARGE_CALL_BYTES_MAX {
        return None;
    }
    let body = u32::try_from(message.body.len()).ok()?.to_le_bytes();
    let attachment = u32::try_from(message.attachment.len()).ok()?.to_le_bytes();
    Some([body, attachment].concat().into())
}

/// Decodes the output of [`encode_lengths`]. Returns `None` if the input is malformed or the
/// lengths are too large.
fn decode_lengths(lengths: &[u8]) -> Option<(usize, usize)> {
    let (body, attachment) = lengths.split_first_chunk::<4>()?;
    let body = u32::from_le_bytes(*body) as usize;
    let attachment = u32::from_le_bytes(attachment.try_into().ok()?) as usize;
    let length = body.checked_add(attachment)?;
    (length <= LARGE_CALL_BYTES_MAX).then_some((body, attachment))
}

/// Sends a message in pieces and finishes the stream.
#[boxed]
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
#[boxed]
async fn receive(
    receiver: &mut dyn BulkReceiver,
    peer: NodeId,
    lengths: &[u8],
) -> Result<Message, PeerError> {
    let failed = |reason: &str| PeerError::Failed { peer, reason: reason.to_owned() };
    let Some((body, attachment)) = decode_lengths(lengths) else {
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
    let mut payload = bytes.freeze();
    let attachment = payload.split_off(body);
    Ok(Message { body: payload, attachment })
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use bytes::Bytes;
    use futures_util::FutureExt;
    use parking_lot::Mutex;
    use proptest::prelude::*;

    use quorate_macros::boxed;

    use super::{
        LARGE_CALL_BYTES_MAX, decode_lengths, encode_lengths, inline_response, receive, send,
    };
    use crate::net::{BulkReceiver, BulkSender, Message, PIECE_BYTES_MAX, PeerError};
    use quorate_base::types::NodeId;

    const PEER: NodeId = NodeId::from_bytes([1; 16]);

    /// In-memory bulk stream that delivers pieces immediately.
    #[derive(Clone, Default)]
    struct MemoryStream(Arc<Mutex<VecDeque<Bytes>>>);

    #[boxed]
    impl BulkSender for MemoryStream {
        async fn send(&mut self, piece: Bytes) -> Result<(), PeerError> {
            assert!(piece.len() <= PIECE_BYTES_MAX);
            self.0.lock().push_back(piece);
            Ok(())
        }

        async fn finish(&mut self) -> Result<(), PeerError> {
            Ok(())
        }
    }

    #[boxed]
    impl BulkReceiver for MemoryStream {
        async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
            Ok(self.0.lock().pop_front())
        }
    }

    fn received(stream: &MemoryStream, lengths: &[u8]) -> Result<Message, PeerError> {
        receive(&mut stream.clone(), PEER, lengths).now_or_never().unwrap()
    }

    #[test]
    fn message_is_reassembled() {
        for (body, attachment) in [(0, 0), (7, 0), (0, 9), (PIECE_BYTES_MAX + 1, 5 << 20)] {
            let message =
                Message { body: vec![1; body].into(), attachment: vec![2; attachment].into() };
            let stream = MemoryStream::default();

            send(&mut stream.clone(), &message).now_or_never().unwrap().unwrap();

            assert_eq!(received(&stream, &encode_lengths(&message).unwrap()).unwrap(), message);
        }
    }

    #[test]
    fn length_mismatch_is_rejected() {
        let lengths = encode_lengths(&Message::from(vec![1_u8; 10])).unwrap();
        for length in [9, 11] {
            let stream = MemoryStream::default();
            stream.0.lock().push_back(vec![1; length].into());

            assert!(received(&stream, &lengths).is_err(), "{length}");
        }
    }

    #[test]
    fn oversized_message_is_rejected_by_both_sides() {
        let too_long = Message::from(vec![0_u8; LARGE_CALL_BYTES_MAX + 1]);
        let length = u32::try_from(LARGE_CALL_BYTES_MAX).unwrap().to_le_bytes();

        assert_eq!(encode_lengths(&too_long), None);
        assert_eq!(decode_lengths(&[length, [1, 0, 0, 0]].concat()), None);
    }

    #[test]
    fn oversized_response_becomes_empty_message() {
        let of = |length| Message::from(vec![1_u8; length]);
        let (short, long) = (of(4 << 20), of((4 << 20) + 1));

        assert_eq!(inline_response(short.clone()), short);
        assert_eq!(inline_response(long), Message::default());
    }

    proptest! {
        #[test]
        fn decoded_lengths_never_exceed_limit(lengths: Vec<u8>) {
            if let Some((body, attachment)) = decode_lengths(&lengths) {
                prop_assert!(lengths.len() == 8 && body + attachment <= LARGE_CALL_BYTES_MAX);
            }
        }
    }
}
