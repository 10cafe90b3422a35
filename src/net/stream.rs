//! The two halves of a QUIC stream, cut into frames.

use std::mem::replace;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError};

use super::endpoint::Class;
use super::frame::{FRAME_BYTES_MAX, FrameError, HEADER_BYTES, Header};
use super::link::Link;
use super::pipe::{DIVERSION_BYTES, PipeError, PipeInlet, PipeOutlet, SPARE_BYTES, diverted_to};
use super::transport::Message;

/// Error codes of streams and connections. Part of the wire format.
pub(super) mod code {
    use quinn::VarInt;

    /// Nothing is wrong: the node stops, or a newer connection took over.
    pub(in crate::net) const CLOSED: VarInt = VarInt::from_u32(0);
    /// The transfer was broken off.
    pub(in crate::net) const BROKEN: VarInt = VarInt::from_u32(1);
    /// Refused before anything was done.
    pub(in crate::net) const REFUSED: VarInt = VarInt::from_u32(2);
    /// What came is not the protocol.
    pub(in crate::net) const VIOLATION: VarInt = VarInt::from_u32(3);
    /// All of a diverted stream was read: its pipe is idle again.
    pub(in crate::net) const DRAINED: VarInt = VarInt::from_u32(4);
}

/// One frame on its way out.
pub(super) struct Frame {
    pub(super) header: Header,
    pub(super) message: Message,
}

/// Whether `message` may be sent at all; else how long it is.
pub(super) fn over_bound(message: &Message) -> Option<usize> {
    let length = message.body.len().saturating_add(message.attachment.len());
    (length > FRAME_BYTES_MAX).then_some(length)
}

/// Parts up to this size are copied together; longer ones travel as they are.
const COPY_BYTES_MAX: usize = 4 << 10;

/// Bytes for one write, in as few chunks as is cheap.
#[derive(Default)]
pub(super) struct Packed {
    chunks: Vec<Bytes>,
    small: BytesMut,
}

impl Packed {
    /// Adds a few bytes.
    pub(super) fn copy(&mut self, part: &[u8]) {
        self.small.extend_from_slice(part);
    }

    /// Adds any number of them.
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

/// The bytes of `frames`.
pub(super) fn pack(frames: impl IntoIterator<Item = Frame>) -> Vec<Bytes> {
    let mut packed = Packed::default();
    for Frame { header, message } in frames {
        packed.copy(&header.encode());
        packed.add(message.body);
        packed.add(message.attachment);
    }
    packed.into_chunks()
}

/// The sending half. Dropped before it was finished, it tells the peer that the stream was
/// broken off (quinn's own would say that it ended well).
pub(super) struct Outlet {
    way: WayOut,
    /// The connection whose pipes it may be diverted to.
    piping: Option<Arc<Link>>,
}

enum WayOut {
    Quic(SendStream),
    Pipe(Box<PipeOutlet>),
    Ended,
}

impl Outlet {
    /// One that stays with QUIC.
    pub(super) const fn new(stream: SendStream) -> Self {
        Self { way: WayOut::Quic(stream), piping: None }
    }

    /// Writes `chunks`, which are whole frames or pieces, waiting while the peer's window is full. A call that was
    /// dropped midway leaves the stream cut: it must then be dropped too.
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

    /// Prefers this stream over others of its connection.
    pub(super) fn prefer(&self) {
        if let WayOut::Quic(stream) = &self.way {
            // A stream that is closed already needs no preference.
            drop(stream.set_priority(1));
        }
    }

    /// Ends the stream well.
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

/// The halves of a stream of `link` for one exchange. Among bulk either may be diverted to a pipe.
pub(super) fn halves(link: &Arc<Link>, send: SendStream, receive: RecvStream) -> (Outlet, Inlet) {
    let piping = (link.class == Class::Bulk).then(|| Arc::clone(link));
    let outlet = Outlet { way: WayOut::Quic(send), piping: piping.clone() };
    (outlet, Inlet { piping, ..Inlet::new(receive) })
}

/// Why no frame could be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum InletError {
    /// The bytes are not the protocol: the connection must end.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The stream ended within a frame.
    #[error("the stream ended within a frame")]
    Cut,
    /// The stream or its connection broke.
    #[error(transparent)]
    Stream(#[from] ReadError),
    /// The pipe that it was diverted to broke.
    #[error(transparent)]
    Pipe(#[from] PipeError),
}

/// The receiving half.
pub(super) struct Inlet {
    way: WayIn,
    /// The connection whose pipes it may be diverted to.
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
    /// One that stays with QUIC.
    pub(super) fn new(stream: RecvStream) -> Self {
        Self {
            way: WayIn::Quic(stream),
            piping: None,
            chunk: Bytes::new(),
            partial: BytesMut::new(),
        }
    }

    /// The next header; `None` if the peer finished the stream.
    pub(super) async fn header(&mut self) -> Result<Option<Header>, InletError> {
        let Some(bytes) = self.begin(HEADER_BYTES).await? else {
            return Ok(None);
        };
        let mut fixed = [0; HEADER_BYTES];
        fixed.copy_from_slice(&bytes);
        Ok(Some(Header::decode(&fixed)?))
    }

    /// What follows `header`.
    pub(super) async fn message(&mut self, header: &Header) -> Result<Message, InletError> {
        // `decode` has bounded the length.
        let length = header.payload_length();
        if length == 0 {
            return Ok(Message::default());
        }
        let mut body = self.take(length).await?.ok_or(InletError::Cut)?;
        let attachment = body.split_off(header.body_length as usize);
        Ok(Message { body, attachment })
    }

    /// As [`Inlet::take`], for the first bytes of a frame or a piece: a diversion may stand before them.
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

    /// Exactly `length` bytes in a buffer of their own; `None` if the stream ended before the
    /// first. What was read is kept if the call is dropped: call again with the same length.
    pub(super) async fn take(&mut self, length: usize) -> Result<Option<Bytes>, InletError> {
        if self.partial.is_empty() {
            let spare = if matches!(self.way, WayIn::Pipe(_)) { SPARE_BYTES } else { 0 };
            self.partial = BytesMut::with_capacity(length + spare);
        }
        while self.partial.len() < length {
            if self.chunk.is_empty() && !self.read_more(length - self.partial.len()).await? {
                return if self.partial.is_empty() { Ok(None) } else { Err(InletError::Cut) };
            }
            // A copy, because a slice would keep whole datagrams alive as long as its value.
            let step = self.chunk.len().min(length - self.partial.len());
            self.partial.extend_from_slice(&self.chunk.split_to(step));
        }
        Ok(Some(std::mem::take(&mut self.partial).freeze()))
    }

    /// Reads the next chunk, or up to `wanted` bytes straight to where they are wanted; false at the end.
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

    /// Tells the peer that nothing more is read.
    pub(super) fn stop(self, code: VarInt) {
        match self.way {
            WayIn::Quic(mut stream) => drop(stream.stop(code)),
            WayIn::Pipe(pipe) => pipe.stop(code),
            WayIn::Broken => {}
        }
    }
}
