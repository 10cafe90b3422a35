//! Framed reader and writer for the two halves of a QUIC stream.

use std::mem::replace;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError};

use super::endpoint::Class;
use super::frame::{FRAME_BYTES_MAX, FrameError, HEADER_BYTES, Header};
use super::link::Link;
use super::pipe::{DIVERSION_BYTES, PipeError, PipeInlet, PipeOutlet, SPARE_BYTES, diverted_to};
use super::transport::Message;

/// Application error codes for streams and connections. They are part of the wire format.
pub(super) mod code {
    use quinn::VarInt;

    /// Normal closure: the node is stopping, or a newer connection replaced this one.
    pub(in crate::net) const CLOSED: VarInt = VarInt::from_u32(0);
    /// The transfer was aborted.
    pub(in crate::net) const BROKEN: VarInt = VarInt::from_u32(1);
    /// The request was rejected and had no effect.
    pub(in crate::net) const REFUSED: VarInt = VarInt::from_u32(2);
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
pub(super) fn over_bound(message: &Message) -> Option<usize> {
    let length = message.body.len().saturating_add(message.attachment.len());
    (length > FRAME_BYTES_MAX).then_some(length)
}

/// Maximum size of a part that is copied into a shared buffer, in bytes. Larger parts are sent
/// without copying.
const COPY_BYTES_MAX: usize = 4 << 10;

/// Buffer for one vectored write. It coalesces small parts to reduce the number of chunks.
#[derive(Default)]
pub(super) struct Packed {
    chunks: Vec<Bytes>,
    small: BytesMut,
}

impl Packed {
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

/// Encodes `frames` as chunks for one write.
pub(super) fn pack(frames: impl IntoIterator<Item = Frame>) -> Vec<Bytes> {
    let mut packed = Packed::default();
    for Frame { header, message } in frames {
        packed.copy(&header.encode());
        packed.add(message.body);
        packed.add(message.attachment);
    }
    packed.into_chunks()
}

/// Sending half of a stream. Dropping it before it is finished resets the stream, whereas dropping
/// quinn's `SendStream` would report a clean end.
pub(super) struct Outlet {
    way: WayOut,
    /// The connection whose TCP pool this stream may be redirected to.
    piping: Option<Arc<Link>>,
}

enum WayOut {
    Quic(SendStream),
    Pipe(Box<PipeOutlet>),
    Ended,
}

impl Outlet {
    /// Creates a writer that always uses QUIC.
    pub(super) const fn new(stream: SendStream) -> Self {
        Self { way: WayOut::Quic(stream), piping: None }
    }

    /// Writes `chunks`, which must contain complete frames or pieces, and waits while the peer's
    /// window is full. It is not cancel-safe: after a cancelled call, the writer must be dropped.
    pub(super) async fn write(&mut self, chunks: &mut [Bytes]) -> Result<(), PipeError> {
        if let WayOut::Quic(stream) = &mut self.way {
            let chosen = |link| Some((link, PipeOutlet::choose(link, chunks)?));
            let Some((link, chosen)) = self.piping.as_ref().and_then(chosen) else {
                return Ok(stream.write_all_chunks(chunks).await?);
            };
            stream.write_all(&chosen.diversion()).await?;
            if let WayOut::Quic(stream) = replace(&mut self.way, WayOut::Ended) {
                self.way =
                    WayOut::Pipe(Box::new(PipeOutlet::new(Arc::clone(link), stream, chosen)));
            }
        }
        let WayOut::Pipe(mut pipe) = replace(&mut self.way, WayOut::Ended) else {
            return Err(WriteError::ClosedStream.into());
        };
        pipe.write(chunks).await?;
        self.way = WayOut::Pipe(pipe);
        Ok(())
    }

    /// Gives this stream priority over the other streams of its connection.
    pub(super) fn prefer(&self) {
        if let WayOut::Quic(stream) = &self.way {
            // The call fails only if the stream is already closed.
            drop(stream.set_priority(1));
        }
    }

    /// Ends the stream cleanly.
    pub(super) fn finish(mut self) {
        match replace(&mut self.way, WayOut::Ended) {
            WayOut::Quic(mut stream) => drop(stream.finish()),
            WayOut::Pipe(pipe) => pipe.finish(),
            WayOut::Ended => {}
        }
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        if let WayOut::Quic(stream) = &mut self.way {
            drop(stream.reset(code::BROKEN));
        }
    }
}

/// Wraps both halves of a stream of `link`. On a bulk connection, either half may be redirected to
/// TCP.
pub(super) fn halves(link: &Arc<Link>, send: SendStream, receive: RecvStream) -> (Outlet, Inlet) {
    let piping = (link.class == Class::Bulk).then(|| Arc::clone(link));
    let outlet = Outlet { way: WayOut::Quic(send), piping: piping.clone() };
    (outlet, Inlet { piping, ..Inlet::new(receive) })
}

/// Error from reading a frame.
#[derive(Debug, thiserror::Error)]
pub(super) enum InletError {
    /// The frame is invalid, and the connection must be closed.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The stream ended in the middle of a frame.
    #[error("the stream ended in the middle of a frame")]
    Cut,
    /// The QUIC stream or connection failed.
    #[error(transparent)]
    Stream(#[from] ReadError),
    /// The TCP connection that the stream was redirected to failed.
    #[error(transparent)]
    Pipe(#[from] PipeError),
}

/// Receiving half of a stream.
pub(super) struct Inlet {
    way: WayIn,
    /// The connection whose TCP pool this stream may be redirected to.
    piping: Option<Arc<Link>>,
    chunk: Bytes,
    partial: BytesMut,
}

enum WayIn {
    Quic(RecvStream),
    Pipe(Box<PipeInlet>),
    Broken,
}

impl Inlet {
    /// Creates a reader that always uses QUIC.
    pub(super) fn new(stream: RecvStream) -> Self {
        Self {
            way: WayIn::Quic(stream),
            piping: None,
            chunk: Bytes::new(),
            partial: BytesMut::new(),
        }
    }

    /// Reads the next header. Returns `None` if the peer finished the stream.
    pub(super) async fn header(&mut self) -> Result<Option<Header>, InletError> {
        let Some(bytes) = self.begin(HEADER_BYTES).await? else {
            return Ok(None);
        };
        let mut fixed = [0; HEADER_BYTES];
        fixed.copy_from_slice(&bytes);
        Ok(Some(Header::decode(&fixed)?))
    }

    /// Reads the payload that follows `header`.
    pub(super) async fn message(&mut self, header: &Header) -> Result<Message, InletError> {
        // `decode` has already checked the length.
        let length = header.payload_length();
        if length == 0 {
            return Ok(Message::default());
        }
        let mut body = self.take(length).await?.ok_or(InletError::Cut)?;
        let attachment = body.split_off(header.body_length as usize);
        Ok(Message { body, attachment })
    }

    /// Reads the first bytes of a frame or piece. It works like [`Inlet::take`], but first follows
    /// a redirect marker if one is present.
    pub(super) async fn begin(&mut self, length: usize) -> Result<Option<Bytes>, InletError> {
        if let (WayIn::Quic(stream), Some(link)) = (&mut self.way, &self.piping)
            && self.partial.is_empty()
        {
            while self.chunk.len() < DIVERSION_BYTES
                && let Some(more) = stream.read_chunk(usize::MAX, true).await?
            {
                self.chunk = match self.chunk.is_empty() {
                    true => more.bytes,
                    false => [&self.chunk[..], &more.bytes].concat().into(),
                };
            }
            if let Some(number) = diverted_to(&self.chunk)
                && let WayIn::Quic(stream) = replace(&mut self.way, WayIn::Broken)
            {
                let rest = std::mem::take(&mut self.chunk).split_off(DIVERSION_BYTES);
                let inlet = PipeInlet::new(Arc::clone(link), stream, number, rest);
                self.way = WayIn::Pipe(Box::new(inlet));
            }
        }
        self.take(length).await
    }

    /// Reads exactly `length` bytes into a new buffer. Returns `None` if the stream ends before the
    /// first byte. It is cancel-safe as long as the next call uses the same length.
    pub(super) async fn take(&mut self, length: usize) -> Result<Option<Bytes>, InletError> {
        if self.partial.is_empty() {
            let spare = if matches!(self.way, WayIn::Pipe(_)) { SPARE_BYTES } else { 0 };
            self.partial = BytesMut::with_capacity(length + spare);
        }
        while self.partial.len() < length {
            if self.chunk.is_empty() && !self.read_more(length - self.partial.len()).await? {
                return if self.partial.is_empty() { Ok(None) } else { Err(InletError::Cut) };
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
    async fn read_more(&mut self, wanted: usize) -> Result<bool, InletError> {
        match &mut self.way {
            WayIn::Quic(stream) => match stream.read_chunk(usize::MAX, true).await? {
                Some(chunk) => self.chunk = chunk.bytes,
                None => return Ok(false),
            },
            WayIn::Pipe(pipe) => match pipe.next(&mut self.partial, wanted).await? {
                Some(text) if text.len() <= wanted => self.partial.unsplit(text),
                Some(text) => self.chunk = text.freeze(),
                None => return Ok(false),
            },
            WayIn::Broken => return Err(PipeError::BrokenOff.into()),
        }
        Ok(true)
    }

    /// Tells the peer to stop sending.
    pub(super) fn stop(self, code: VarInt) {
        match self.way {
            WayIn::Quic(mut stream) => drop(stream.stop(code)),
            WayIn::Pipe(pipe) => pipe.stop(code),
            WayIn::Broken => {}
        }
    }
}
