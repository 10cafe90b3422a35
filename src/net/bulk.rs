//! Bulk transfers. Each transfer has its own stream, which carries length-prefixed pieces.
//!
//! A FIN completes the transfer and a reset aborts it, unless the stream was redirected to a bulk
//! TCP connection (`tcp/`). A length prefix with its top bit set introduces an error message
//! instead of a piece.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::{BufMut, Bytes, BytesMut};
use quinn::{ReadError, WriteError};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::figures;
use super::frame::Header;
use super::link::Link;
use super::pipe::PipeError;
use super::serve::{SMALL_BYTES_MAX, context_of, reason_of};
use super::stream::{Inlet, InletError, Outlet, Packed, code};
use super::transport::{BulkReceiver, BulkSender, BulkStream, HandlerError, PeerError};

/// Maximum size of one piece of a bulk transfer, in bytes.
pub const PIECE_BYTES_MAX: usize = 1 << 20;

/// Flag in a length prefix that marks an error: one code byte (1 rejected, 2 failed), followed by
/// the reason.
const FAILURE: u32 = 1 << 31;
const FAILURE_BYTES_MAX: usize = 4 << 10;
const REFUSED: u8 = 1;
const FAILED: u8 = 2;

/// Builds both directions of a transfer that this node opened. The receiver holds the `room` permit
/// until it is dropped.
pub(super) fn opened(
    link: &Arc<Link>,
    outlet: Outlet,
    inlet: Inlet,
    room: Option<OwnedSemaphorePermit>,
) -> BulkStream {
    stream(link, outlet, inlet, None, room)
}

fn stream(
    link: &Arc<Link>,
    outlet: Outlet,
    inlet: Inlet,
    give_back: Option<oneshot::Sender<Outlet>>,
    _room: Option<OwnedSemaphorePermit>,
) -> BulkStream {
    let sender = Sender { link: Arc::clone(link), outlet: Some(outlet), busy: false, give_back };
    let receiver = Receiver { link: Arc::clone(link), inlet, want: None, _room };
    BulkStream { sender: Box::new(sender), receiver: Box::new(receiver) }
}

/// Serves a transfer that a peer opened.
pub(super) async fn serve_bulk(
    link: &Arc<Link>,
    header: Header,
    outlet: Outlet,
    mut inlet: Inlet,
) -> Result<(), InletError> {
    if header.payload_length() > SMALL_BYTES_MAX {
        link.violated(&"bulk transfer header is too long");
        return Ok(());
    }
    let Ok(permit) = Arc::clone(&link.peer.bulk).try_acquire_owned() else {
        figures::refused("busy");
        inlet.stop(code::REFUSED);
        write_failure(outlet, REFUSED, "busy").await;
        return Ok(());
    };
    let opening = inlet.message(&header).await?;
    let Some(handler) = link.hub.handler.read().clone() else {
        inlet.stop(code::REFUSED);
        write_failure(outlet, REFUSED, "not serving yet").await;
        return Ok(());
    };
    let (give_back, given_back) = oneshot::channel();
    let stream = stream(link, outlet, inlet, Some(give_back), None);
    let context = context_of(link, &header);
    let result = handler.bulk(context, header.service, opening.body, stream).await;
    drop(permit);
    let (number, reason) = match result {
        // If the handler did not finish its stream, the writer is dropped here, which resets the
        // stream.
        Ok(()) => return Ok(()),
        Err(HandlerError::Refused(reason)) => (REFUSED, reason),
        Err(HandlerError::Failed(reason)) => (FAILED, reason),
    };
    // The writer is returned when the handler, or a task that it spawned, drops the sender.
    if let Ok(outlet) = given_back.await {
        write_failure(outlet, number, &reason).await;
    }
    Ok(())
}

async fn write_failure(mut outlet: Outlet, number: u8, reason: &str) {
    let reason = reason_of(reason).body;
    let mut bytes = BytesMut::with_capacity(5 + reason.len());
    // `reason_of` truncates the reason to well below the limit.
    bytes.put_u32_le(FAILURE | u32::try_from(reason.len() + 1).unwrap_or(1));
    bytes.put_u8(number);
    bytes.extend_from_slice(&reason);
    if outlet.write(&mut [bytes.freeze()]).await.is_ok() {
        outlet.finish();
    }
}

struct Sender {
    link: Arc<Link>,
    /// `None` after the stream has finished or failed.
    outlet: Option<Outlet>,
    /// Set while a piece is being written. If a later call finds it set, the earlier call was
    /// cancelled and left a partial piece on the stream.
    busy: bool,
    /// Channel that returns an unfinished writer to `serve_bulk`, so that the handler's error can
    /// still be sent.
    give_back: Option<oneshot::Sender<Outlet>>,
}

impl Sender {
    /// Sends several pieces in a single write.
    async fn send_all(&mut self, pieces: &[Bytes]) -> Result<(), PeerError> {
        if pieces.iter().any(|piece| piece.len() > PIECE_BYTES_MAX) || self.busy {
            self.outlet = None;
            return Err(self.link.lost("a piece exceeds 1 MiB, or an earlier write was cancelled"));
        }
        let Some(outlet) = &mut self.outlet else {
            return Err(self.link.lost("the transfer has already ended"));
        };
        let mut packed = Packed::default();
        for piece in pieces {
            packed.copy(&u32::try_from(piece.len()).unwrap_or(u32::MAX).to_le_bytes());
            packed.add(piece.clone());
        }
        self.busy = true;
        let result = outlet.write(&mut packed.into_chunks()).await;
        self.busy = false;
        match result {
            Ok(()) => {
                figures::sent(pieces.iter().map(Bytes::len).sum());
                Ok(())
            }
            Err(error) => {
                self.outlet = None;
                Err(write_failed(&self.link, &error))
            }
        }
    }
}

#[async_trait]
impl BulkSender for Sender {
    async fn send(&mut self, piece: Bytes) -> Result<(), PeerError> {
        self.send_all(&[piece]).await
    }

    async fn send_both(&mut self, first: Bytes, second: Bytes) -> Result<(), PeerError> {
        self.send_all(&[first, second]).await
    }

    async fn finish(&mut self) -> Result<(), PeerError> {
        match self.outlet.take() {
            Some(outlet) if !self.busy && self.link.is_alive() => {
                outlet.finish();
                Ok(())
            }
            _ => Err(self.link.lost("the transfer has already ended")),
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if let (Some(outlet), Some(give_back), false) =
            (self.outlet.take(), self.give_back.take(), self.busy)
        {
            // If the channel is closed, the writer is dropped, which resets the stream.
            drop(give_back.send(outlet));
        }
    }
}

fn write_failed(link: &Link, error: &PipeError) -> PeerError {
    match error {
        PipeError::Stopped(WriteError::Stopped(stopped)) if *stopped == code::REFUSED => {
            PeerError::Refused {
                peer: link.node(),
                reason: "it is not accepting bulk transfers at the moment".to_owned(),
            }
        }
        PipeError::Stopped(WriteError::Stopped(_)) => {
            link.lost("the peer stopped reading the transfer")
        }
        _ => link.lost(&error.to_string()),
    }
}

struct Receiver {
    link: Arc<Link>,
    inlet: Inlet,
    /// Length prefix of the piece being read. It is stored here to make `next` cancel-safe.
    want: Option<u32>,
    _room: Option<OwnedSemaphorePermit>,
}

#[async_trait]
impl BulkReceiver for Receiver {
    async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
        self.piece().await.map_err(|error| match &error {
            PieceError::Peer(error) => error.clone(),
            PieceError::Inlet(InletError::Stream(ReadError::Reset(_))) => {
                self.link.lost("the peer aborted the transfer")
            }
            PieceError::Inlet(error) => self.link.inlet_failed(error),
        })
    }
}

/// Error from reading the next piece.
enum PieceError {
    Inlet(InletError),
    Peer(PeerError),
}

impl From<InletError> for PieceError {
    fn from(error: InletError) -> Self {
        Self::Inlet(error)
    }
}

impl Receiver {
    async fn piece(&mut self) -> Result<Option<Bytes>, PieceError> {
        let word = match self.want {
            Some(word) => word,
            None => {
                let Some(bytes) = self.inlet.begin(4).await? else {
                    return Ok(None);
                };
                let mut word = [0; 4];
                word.copy_from_slice(&bytes);
                u32::from_le_bytes(word)
            }
        };
        self.want = Some(word);
        let length = (word & !FAILURE) as usize;
        let failed = word & FAILURE != 0;
        let bound = if failed { FAILURE_BYTES_MAX } else { PIECE_BYTES_MAX };
        if length > bound || (failed && length == 0) {
            self.link.violated(&format!("invalid piece length {length}"));
            return Err(PieceError::Peer(self.link.lost("")));
        }
        let bytes = match length {
            0 => Bytes::new(),
            _ => self.inlet.take(length).await?.ok_or(InletError::Cut)?,
        };
        self.want = None;
        figures::received(length);
        if failed {
            return Err(PieceError::Peer(self.failure(&bytes)));
        }
        Ok(Some(bytes))
    }

    fn failure(&self, bytes: &[u8]) -> PeerError {
        let peer = self.link.node();
        let reason = String::from_utf8_lossy(bytes.get(1..).unwrap_or_default()).into_owned();
        match bytes.first() {
            Some(&REFUSED) => PeerError::Refused { peer, reason },
            _ => PeerError::Failed { peer, reason },
        }
    }
}
