//! Bulk transfers. Each transfer has its own stream, which carries length-prefixed pieces.
//!
//! A FIN completes the transfer and a reset aborts it. A stream that was redirected to a bulk TCP
//! connection ends differently (see `tcp/`). A length prefix with its top bit set introduces an
//! error message instead of a piece.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use quinn::{ReadError, WriteError};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use quorate_macros::boxed;

use super::connection::PeerConnection;
use super::frame::Header;
use super::metrics;
use super::server::{SMALL_BYTES_MAX, error_payload, request_context};
use super::stream::{StreamReadError, StreamReader, StreamWriter, WriteBuffer, code};
use super::tcp::BulkTcpError;
use super::transport::{BulkReceiver, BulkSender, BulkStream, HandlerError, PeerError};

/// Maximum size of one piece of a bulk transfer, in bytes.
pub const PIECE_BYTES_MAX: usize = 1 << 20;

/// Flag in a length prefix that marks an error: one code byte (1 rejected, 2 failed), followed by
/// the reason.
const FAILURE_FLAG: u32 = 1 << 31;
const FAILURE_BYTES_MAX: usize = 4 << 10;
const REFUSED: u8 = 1;
const FAILED: u8 = 2;

/// Builds both directions of a transfer that this node opened. Dropping the receiver releases
/// `permit`.
pub(super) fn outbound_stream(
    link: &Arc<PeerConnection>,
    writer: StreamWriter,
    reader: StreamReader,
    permit: Option<OwnedSemaphorePermit>,
) -> BulkStream {
    stream(link, writer, reader, None, permit)
}

fn stream(
    link: &Arc<PeerConnection>,
    writer: StreamWriter,
    reader: StreamReader,
    return_writer: Option<oneshot::Sender<StreamWriter>>,
    _permit: Option<OwnedSemaphorePermit>,
) -> BulkStream {
    let sender = Sender {
        link: Arc::clone(link),
        writer: Some(writer),
        write_in_progress: false,
        return_writer,
        _transfer: Arc::clone(&link.transfers),
    };
    let (link, _transfer) = (Arc::clone(link), Arc::clone(&link.transfers));
    let receiver = Receiver { link, reader, pending_prefix: None, _permit, _transfer };
    BulkStream { sender: Box::new(sender), receiver: Box::new(receiver) }
}

/// Serves a transfer that a peer opened.
pub(super) async fn serve_bulk(
    link: &Arc<PeerConnection>,
    header: Header,
    writer: StreamWriter,
    mut reader: StreamReader,
) -> Result<(), StreamReadError> {
    if header.payload_length() > SMALL_BYTES_MAX {
        link.close_on_violation(&"bulk transfer header is too long");
        return Ok(());
    }
    let Ok(permit) = Arc::clone(&link.peer.bulk).try_acquire_owned() else {
        metrics::record_rejection("busy");
        reader.stop(code::REJECTED);
        write_failure(writer, REFUSED, "busy").await;
        return Ok(());
    };
    let opening = reader.message(&header).await?;
    let Some(handler) = link.manager.handler.read().clone() else {
        reader.stop(code::REJECTED);
        write_failure(writer, REFUSED, "not serving yet").await;
        return Ok(());
    };
    let (return_writer, returned_writer) = oneshot::channel();
    let stream = stream(link, writer, reader, Some(return_writer), None);
    let context = request_context(link, &header);
    let result = handler.bulk(context, header.service, opening.body, stream).await;
    drop(permit);
    let (failure_code, reason) = match result {
        // If the handler did not finish its stream, the writer is dropped here, which resets the
        // stream.
        Ok(()) => return Ok(()),
        Err(HandlerError::Refused(reason)) => (REFUSED, reason),
        Err(HandlerError::Failed(reason)) => (FAILED, reason),
    };
    // The writer is returned when the handler, or a task that it spawned, drops the sender.
    if let Ok(writer) = returned_writer.await {
        write_failure(writer, failure_code, &reason).await;
    }
    Ok(())
}

async fn write_failure(mut writer: StreamWriter, failure_code: u8, reason: &str) {
    let reason = error_payload(reason).body;
    let mut bytes = BytesMut::with_capacity(5 + reason.len());
    // `error_payload` truncates the reason to well below the limit.
    bytes.put_u32_le(FAILURE_FLAG | u32::try_from(reason.len() + 1).unwrap_or(1));
    bytes.put_u8(failure_code);
    bytes.extend_from_slice(&reason);
    if writer.write(&mut [bytes.freeze()]).await.is_ok() {
        writer.finish();
    }
}

struct Sender {
    link: Arc<PeerConnection>,
    /// `None` after the stream has finished or failed.
    writer: Option<StreamWriter>,
    /// Set while a piece is being written. If a later call finds this flag set, the earlier call
    /// was cancelled and left a partial piece on the stream.
    write_in_progress: bool,
    /// Channel that returns an unfinished writer to `serve_bulk`, so that the handler's error can
    /// still be sent.
    return_writer: Option<oneshot::Sender<StreamWriter>>,
    _transfer: Arc<()>,
}

impl Sender {
    /// Sends several pieces in a single write.
    async fn send_all(&mut self, pieces: &[Bytes]) -> Result<(), PeerError> {
        if pieces.iter().any(|piece| piece.len() > PIECE_BYTES_MAX) || self.write_in_progress {
            self.writer = None;
            return Err(self.link.lost("a piece exceeds 1 MiB, or an earlier write was cancelled"));
        }
        let Some(writer) = &mut self.writer else {
            return Err(self.link.lost("the transfer has already ended"));
        };
        let mut packed = WriteBuffer::default();
        for piece in pieces {
            packed.copy(&u32::try_from(piece.len()).unwrap_or(u32::MAX).to_le_bytes());
            packed.add(piece.clone());
        }
        self.write_in_progress = true;
        let result = writer.write(&mut packed.into_chunks()).await;
        self.write_in_progress = false;
        match result {
            Ok(()) => {
                metrics::record_sent(pieces.iter().map(Bytes::len).sum());
                Ok(())
            }
            Err(error) => {
                self.writer = None;
                Err(map_write_error(&self.link, &error))
            }
        }
    }
}

#[boxed]
impl BulkSender for Sender {
    async fn send(&mut self, piece: Bytes) -> Result<(), PeerError> {
        self.send_all(&[piece]).await
    }

    async fn send_both(&mut self, first: Bytes, second: Bytes) -> Result<(), PeerError> {
        self.send_all(&[first, second]).await
    }

    async fn finish(&mut self) -> Result<(), PeerError> {
        match self.writer.take() {
            Some(writer) if !self.write_in_progress && self.link.is_alive() => {
                writer.finish();
                Ok(())
            }
            _ => Err(self.link.lost("the transfer has already ended")),
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if let (Some(writer), Some(return_writer), false) =
            (self.writer.take(), self.return_writer.take(), self.write_in_progress)
        {
            // If the channel is closed, the writer is dropped, which resets the stream.
            drop(return_writer.send(writer));
        }
    }
}

fn map_write_error(link: &PeerConnection, error: &BulkTcpError) -> PeerError {
    match error {
        BulkTcpError::Stopped(WriteError::Stopped(stopped)) if *stopped == code::REJECTED => {
            PeerError::Refused {
                peer: link.node(),
                reason: "it is not accepting bulk transfers at the moment".to_owned(),
            }
        }
        BulkTcpError::Stopped(WriteError::Stopped(_)) => {
            link.lost("the peer stopped reading the transfer")
        }
        _ => link.lost(&error.to_string()),
    }
}

struct Receiver {
    link: Arc<PeerConnection>,
    reader: StreamReader,
    /// Length prefix of the piece being read. It is stored here to make `next` cancel-safe.
    pending_prefix: Option<u32>,
    _permit: Option<OwnedSemaphorePermit>,
    _transfer: Arc<()>,
}

#[boxed]
impl BulkReceiver for Receiver {
    async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
        self.piece().await.map_err(|error| match &error {
            PieceError::Peer(error) => error.clone(),
            PieceError::Read(StreamReadError::Stream(ReadError::Reset(_))) => {
                self.link.lost("the peer aborted the transfer")
            }
            PieceError::Read(error) => self.link.map_read_error(error),
        })
    }
}

/// Error from reading the next piece.
enum PieceError {
    Read(StreamReadError),
    Peer(PeerError),
}

impl From<StreamReadError> for PieceError {
    fn from(error: StreamReadError) -> Self {
        Self::Read(error)
    }
}

impl Receiver {
    async fn piece(&mut self) -> Result<Option<Bytes>, PieceError> {
        let prefix = match self.pending_prefix {
            Some(prefix) => prefix,
            None => {
                let Some(bytes) = self.reader.take_prefix(4).await? else {
                    return Ok(None);
                };
                let mut prefix = [0; 4];
                prefix.copy_from_slice(&bytes);
                u32::from_le_bytes(prefix)
            }
        };
        self.pending_prefix = Some(prefix);
        let length = (prefix & !FAILURE_FLAG) as usize;
        let failed = prefix & FAILURE_FLAG != 0;
        let bound = if failed { FAILURE_BYTES_MAX } else { PIECE_BYTES_MAX };
        if length > bound || (failed && length == 0) {
            self.link.close_on_violation(&format!("invalid piece length {length}"));
            return Err(PieceError::Peer(self.link.lost("")));
        }
        let bytes = match length {
            0 => Bytes::new(),
            _ => self.reader.take(length).await?.ok_or(StreamReadError::Truncated)?,
        };
        self.pending_prefix = None;
        metrics::record_received(length);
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
