//! Framed reader and writer for the two halves of a QUIC stream.

use std::mem::replace;
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::FutureExt;
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError};

use super::connection::PeerConnection;
use super::endpoint::ConnectionClass;
use super::frame::{FRAME_BYTES_MAX, FrameError, HEADER_BYTES, Header};
use super::metrics;
use super::tcp::{
    BulkTcpError, BulkTcpReader, BulkTcpWriter, REDIRECT_MARKER_BYTES, SPARE_BYTES, decode_redirect,
};
use super::transport::Message;

/// Application error codes for streams and connections. They are part of the wire format.
pub(super) mod code {
    use quinn::VarInt;

    /// Normal closure: the node is stopping, or a newer connection replaced this one.
    pub(in crate::net) const CLOSED: VarInt = VarInt::from_u32(0);
    /// The transfer was aborted.
    pub(in crate::net) const ABORTED: VarInt = VarInt::from_u32(1);
    /// The request was rejected and had no effect.
    pub(in crate::net) const REJECTED: VarInt = VarInt::from_u32(2);
    /// The peer violated the protocol.
    pub(in crate::net) const VIOLATION: VarInt = VarInt::from_u32(3);
    /// A redirected stream was read completely, and its TCP connection is idle again.
    pub(in crate::net) const DRAINED: VarInt = VarInt::from_u32(4);
}

/// An outgoing frame.
pub(super) struct Frame {
    pub(super) header: Header,
    pub(super) message: Message,
}

/// Returns the size of `message` if it exceeds the frame size limit, and `None` if it fits.
pub(super) fn oversized_length(message: &Message) -> Option<usize> {
    let length = message.body.len().saturating_add(message.attachment.len());
    (length > FRAME_BYTES_MAX).then_some(length)
}

/// Maximum size of a part that is copied into a shared buffer, in bytes. Larger parts are sent
/// without copying.
const COPY_BYTES_MAX: usize = 4 << 10;

/// Buffer for one vectored write. It coalesces small parts to reduce the number of chunks.
#[derive(Default)]
pub(super) struct WriteBuffer {
    chunks: Vec<Bytes>,
    small: BytesMut,
}

impl WriteBuffer {
    /// Appends a small part by copying it.
    pub(super) fn copy(&mut self, part: &[u8]) {
        self.small.extend_from_slice(part);
    }

    /// Appends a part of any size.
    pub(super) fn add(&mut self, part: Bytes) {
        if part.len() <= COPY_BYTES_MAX {
            return self.copy(&part);
        }
        self.chunks.extend([self.small.split().freeze(), part]);
    }

    pub(super) fn into_chunks(mut self) -> Vec<Bytes> {
        if !self.small.is_empty() {
            self.chunks.push(self.small.freeze());
        }
        self.chunks
    }
}

/// Encodes `frames` as chunks for one write, and counts them as sent.
pub(super) fn pack(frames: impl IntoIterator<Item = Frame>) -> Vec<Bytes> {
    let mut packed = WriteBuffer::default();
    for Frame { header, message } in frames {
        metrics::record_sent(header.payload_length());
        let parts = [message.body.len(), message.attachment.len()];
        let copied: usize = parts.into_iter().filter(|length| *length <= COPY_BYTES_MAX).sum();
        packed.small.reserve(HEADER_BYTES + copied);
        packed.copy(&header.encode());
        packed.add(message.body);
        packed.add(message.attachment);
    }
    packed.into_chunks()
}

/// Sending half of a stream. Dropping it before it is finished resets the stream, whereas dropping
/// quinn's `SendStream` would report a clean end.
pub(super) struct StreamWriter {
    transport: WriteTransport,
    /// The connection whose TCP pool this stream may be redirected to.
    redirect_via: Option<Arc<PeerConnection>>,
}

enum WriteTransport {
    Quic(SendStream),
    Tcp(Box<BulkTcpWriter>),
    Ended,
}

impl StreamWriter {
    /// Creates a writer that always uses QUIC.
    pub(super) const fn new(stream: SendStream) -> Self {
        Self { transport: WriteTransport::Quic(stream), redirect_via: None }
    }

    /// Writes `chunks`, which must contain complete frames or pieces, and waits while the peer's
    /// window is full. It is not cancel-safe: after a cancelled call, the writer must be dropped.
    pub(super) async fn write(&mut self, chunks: &mut [Bytes]) -> Result<(), BulkTcpError> {
        if let WriteTransport::Quic(stream) = &mut self.transport {
            let reserved = |link| Some((link, BulkTcpWriter::try_reserve(link, chunks)?));
            let Some((link, reserved)) = self.redirect_via.as_ref().and_then(reserved) else {
                return Ok(stream.write_all_chunks(chunks).await?);
            };
            stream.write_all(&reserved.redirect_marker()).await?;
            if let WriteTransport::Quic(stream) =
                replace(&mut self.transport, WriteTransport::Ended)
            {
                self.transport = WriteTransport::Tcp(Box::new(BulkTcpWriter::new(
                    Arc::clone(link),
                    stream,
                    reserved,
                )));
            }
        }
        let WriteTransport::Tcp(mut tcp) = replace(&mut self.transport, WriteTransport::Ended)
        else {
            return Err(WriteError::ClosedStream.into());
        };
        tcp.write(chunks).await?;
        self.transport = WriteTransport::Tcp(tcp);
        Ok(())
    }

    /// Gives this stream priority over the other streams of its connection.
    pub(super) fn prioritize(&self) {
        if let WriteTransport::Quic(stream) = &self.transport {
            // The call fails only if the stream is already closed.
            drop(stream.set_priority(1));
        }
    }

    /// Writes `frames` and ends the stream cleanly, unless the write fails.
    pub(super) async fn finish_with(mut self, frames: impl IntoIterator<Item = Frame>) {
        if self.write(&mut pack(frames)).await.is_ok() {
            self.finish();
        }
    }

    /// Ends the stream cleanly.
    pub(super) fn finish(mut self) {
        match replace(&mut self.transport, WriteTransport::Ended) {
            WriteTransport::Quic(mut stream) => drop(stream.finish()),
            WriteTransport::Tcp(tcp) => tcp.finish(),
            WriteTransport::Ended => {}
        }
    }
}

impl Drop for StreamWriter {
    fn drop(&mut self) {
        if let WriteTransport::Quic(stream) = &mut self.transport {
            drop(stream.reset(code::ABORTED));
        }
    }
}

/// Wraps both halves of a stream of `link`. On a bulk connection, either half may be redirected to
/// TCP.
pub(super) fn wrap_stream(
    link: &Arc<PeerConnection>,
    send: SendStream,
    receive: RecvStream,
) -> (StreamWriter, StreamReader) {
    let redirect_via = (link.class == ConnectionClass::Bulk).then(|| Arc::clone(link));
    let writer =
        StreamWriter { transport: WriteTransport::Quic(send), redirect_via: redirect_via.clone() };
    let mut reader = StreamReader::new(receive);
    reader.redirect_via = redirect_via;
    (writer, reader)
}

/// Error from reading a frame.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamReadError {
    /// The frame is invalid, and the connection must be closed.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The stream ended in the middle of a frame.
    #[error("the stream ended in the middle of a frame")]
    Truncated,
    /// The QUIC stream or connection failed.
    #[error(transparent)]
    Stream(#[from] ReadError),
    /// The TCP connection that the stream was redirected to failed.
    #[error(transparent)]
    Tcp(#[from] BulkTcpError),
}

/// Receiving half of a stream.
pub(super) struct StreamReader {
    transport: ReadTransport,
    /// The connection whose TCP pool this stream may be redirected to.
    redirect_via: Option<Arc<PeerConnection>>,
    chunk: Bytes,
    partial: BytesMut,
}

enum ReadTransport {
    Quic(RecvStream),
    Tcp(Box<BulkTcpReader>),
    Broken,
}

impl StreamReader {
    /// Creates a reader that always uses QUIC.
    pub(super) fn new(stream: RecvStream) -> Self {
        Self {
            transport: ReadTransport::Quic(stream),
            redirect_via: None,
            chunk: Bytes::new(),
            partial: BytesMut::new(),
        }
    }

    /// Reads the next header. Returns `None` if the peer finished the stream.
    pub(super) async fn header(&mut self) -> Result<Option<Header>, StreamReadError> {
        if self.redirect_via.is_none()
            && self.partial.is_empty()
            && let Some(&fixed) = self.chunk.first_chunk::<HEADER_BYTES>()
        {
            self.chunk.advance(HEADER_BYTES);
            return Ok(Some(Header::decode(&fixed)?));
        }
        let Some(bytes) = self.take_prefix(HEADER_BYTES).await? else {
            return Ok(None);
        };
        let mut fixed = [0; HEADER_BYTES];
        fixed.copy_from_slice(&bytes);
        Ok(Some(Header::decode(&fixed)?))
    }

    /// Reads the payload that follows `header`.
    pub(super) async fn message(&mut self, header: &Header) -> Result<Message, StreamReadError> {
        // `decode` has already checked the length.
        let length = header.payload_length();
        if length == 0 {
            return Ok(Message::default());
        }
        let mut body = self.take(length).await?.ok_or(StreamReadError::Truncated)?;
        let attachment = body.split_off(header.body_length as usize);
        Ok(Message { body, attachment })
    }

    /// Reads the first bytes of a frame or piece. It works like [`StreamReader::take`], but first
    /// follows a redirect marker if one is present.
    pub(super) async fn take_prefix(
        &mut self,
        length: usize,
    ) -> Result<Option<Bytes>, StreamReadError> {
        if let (ReadTransport::Quic(stream), Some(link)) = (&mut self.transport, &self.redirect_via)
            && self.partial.is_empty()
        {
            while self.chunk.len() < REDIRECT_MARKER_BYTES
                && let Some(more) = stream.read_chunk(usize::MAX, true).await?
            {
                self.chunk = match self.chunk.is_empty() {
                    true => more.bytes,
                    false => [&self.chunk[..], &more.bytes].concat().into(),
                };
            }
            if let Some(number) = decode_redirect(&self.chunk)
                && let ReadTransport::Quic(stream) =
                    replace(&mut self.transport, ReadTransport::Broken)
            {
                let rest = std::mem::take(&mut self.chunk).split_off(REDIRECT_MARKER_BYTES);
                let reader = BulkTcpReader::new(Arc::clone(link), stream, number, rest);
                self.transport = ReadTransport::Tcp(Box::new(reader));
            }
        }
        self.take(length).await
    }

    /// Reads exactly `length` bytes into a new buffer. Returns `None` if the stream ends before the
    /// first byte. It is cancel-safe as long as the next call uses the same length.
    pub(super) async fn take(&mut self, length: usize) -> Result<Option<Bytes>, StreamReadError> {
        if self.partial.is_empty() {
            let spare =
                if matches!(self.transport, ReadTransport::Tcp(_)) { SPARE_BYTES } else { 0 };
            self.partial = BytesMut::with_capacity(length + spare);
        }
        while self.partial.len() < length {
            if self.chunk.is_empty() && !self.read_more(length - self.partial.len()).await? {
                return if self.partial.is_empty() {
                    Ok(None)
                } else {
                    Err(StreamReadError::Truncated)
                };
            }
            // Copy the bytes, because a slice would retain entire datagrams for the lifetime of the
            // value.
            let step = self.chunk.len().min(length - self.partial.len());
            self.partial.extend_from_slice(&self.chunk.split_to(step));
        }
        Ok(Some(std::mem::take(&mut self.partial).freeze()))
    }

    /// Reads the next chunk, or up to `wanted` bytes directly into the destination buffer. Returns
    /// false at the end of the stream.
    async fn read_more(&mut self, wanted: usize) -> Result<bool, StreamReadError> {
        match &mut self.transport {
            ReadTransport::Quic(stream) => match stream.read_chunk(usize::MAX, true).await? {
                Some(chunk) => self.chunk = chunk.bytes,
                None => return Ok(false),
            },
            ReadTransport::Tcp(tcp) => match tcp.next(&mut self.partial, wanted).await? {
                Some(plaintext) if plaintext.len() <= wanted => self.partial.unsplit(plaintext),
                Some(plaintext) => self.chunk = plaintext.freeze(),
                None => return Ok(false),
            },
            ReadTransport::Broken => return Err(BulkTcpError::Aborted.into()),
        }
        Ok(true)
    }

    /// Tells the peer to stop sending.
    pub(super) fn stop(mut self, code: VarInt) {
        match replace(&mut self.transport, ReadTransport::Broken) {
            ReadTransport::Quic(mut stream) => drop(stream.stop(code)),
            ReadTransport::Tcp(tcp) => tcp.stop(code),
            ReadTransport::Broken => {}
        }
    }
}

impl Drop for StreamReader {
    /// Consumes the end of the stream if it has arrived. Most callers know the length of the data
    /// and never read that far, and quinn would then send a needless `STOP_SENDING` frame.
    fn drop(&mut self) {
        if let ReadTransport::Quic(stream) = &mut self.transport {
            drop(stream.read_chunk(usize::MAX, true).now_or_never());
        }
    }
}
