//! Reader for a stream that was redirected to TCP and may resume over QUIC.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quinn::{RecvStream, VarInt};
use tokio::io::AsyncReadExt;

use super::diversion::{PipeError, RESUMPTION_BYTES, resumed_at};
use super::greeting::PipeNumber;
use super::pool::Pipe;
use super::record::{HEADER_BYTES, SPARE_BYTES, TAG_BYTES, length_in};
use crate::env::{Clock, deadline_in, timeout_at};
use crate::net::figures;
use crate::net::link::Link;
use crate::net::stream::code;

/// Time that a dropped reader waits for the final record, so that the TCP connection can be reused.
const END_AWAITED: Duration = Duration::from_secs(1);
/// Time that the reader waits for TCP data that was acknowledged before the sender resumed over
/// QUIC.
const BUFFERED_AWAITED: Duration = Duration::from_secs(2);

/// Receiving half of a redirected stream.
pub(in crate::net) struct PipeInlet {
    link: Arc<Link>,
    /// `None` after the stream has ended or failed.
    reading: Option<Reading>,
    has_ended_well: bool,
}

struct Reading {
    clock: Arc<dyn Clock>,
    quic: QuicRoute,
    /// `None` once the connection has failed or is no longer needed.
    tcp: Option<TcpRoute>,
    /// Number of plaintext bytes returned since the redirect.
    delivered: u64,
}

/// The QUIC stream after the redirect. It carries either nothing, or a resume marker and the
/// remaining plaintext.
struct QuicRoute {
    stream: RecvStream,
    /// Bytes that were read from the stream and not consumed yet.
    buffered: Bytes,
    /// Plaintext offset of the next byte. It is set once the resume marker has been read.
    offset: Option<u64>,
}

struct TcpRoute {
    pipe: Pipe,
    /// The bytes of the next record header received so far.
    header: Vec<u8>,
    /// The ciphertext received so far. It is set once the header is complete.
    sealed: Option<BytesMut>,
}

impl PipeInlet {
    /// Takes over `stream` after a redirect marker for TCP connection `to`. `buffered` holds the
    /// bytes read after the marker.
    pub(in crate::net) fn new(
        link: Arc<Link>,
        stream: RecvStream,
        to: PipeNumber,
        buffered: Bytes,
    ) -> Self {
        // If the TCP connection is already closed, the sender detects this and resumes over QUIC.
        let tcp = link.pipes.take_inward(to).map(|mut pipe| {
            pipe.records.begin(stream.id().into());
            TcpRoute { pipe, header: Vec::new(), sealed: None }
        });
        let quic = QuicRoute { stream, buffered, offset: None };
        let reading = Reading { clock: Arc::clone(&link.hub.clock), quic, tcp, delivered: 0 };
        Self { link, reading: Some(reading), has_ended_well: false }
    }

    /// Returns the plaintext of the next record, or `None` after the final record. It is
    /// cancel-safe.
    ///
    /// If the plaintext is at most `wanted` bytes and `buffer` has capacity for it plus
    /// [`SPARE_BYTES`], the result uses the spare capacity of `buffer`, so `unsplit` does not copy.
    pub(in crate::net) async fn next(
        &mut self,
        buffer: &mut BytesMut,
        wanted: usize,
    ) -> Result<Option<BytesMut>, PipeError> {
        let Some(reading) = &mut self.reading else {
            return self.has_ended_well.then_some(None).ok_or(PipeError::BrokenOff);
        };
        let text = reading.text(buffer, wanted).await.inspect_err(|error| {
            if matches!(error, PipeError::Record(_)) {
                figures::refused("record");
            }
            self.reading = None;
        })?;
        self.link.peer.note_heard();
        if !text.is_empty() {
            return Ok(Some(text));
        }
        self.has_ended_well = true;
        self.reading.take().into_iter().for_each(|reading| reading.drained(&self.link));
        Ok(None)
    }

    /// Tells the peer to stop sending.
    pub(in crate::net) fn stop(mut self, code: VarInt) {
        if let Some(mut reading) = self.reading.take() {
            let _ended_already = reading.quic.stream.stop(code);
        }
    }
}

impl Drop for PipeInlet {
    /// Reads the final record in the background. Most callers know the length of the data and never
    /// read to the end of the stream.
    fn drop(&mut self) {
        let Some(mut reading) = self.reading.take().filter(|it| it.tcp.is_some()) else { return };
        let link = Arc::clone(&self.link);
        let awaiting = async move {
            let (clock, mut none) = (&*link.hub.clock, BytesMut::new());
            let next =
                timeout_at(clock, deadline_in(clock, END_AWAITED), reading.text(&mut none, 0));
            if next.await.and_then(Result::ok).is_some_and(|text| text.is_empty()) {
                reading.drained(&link);
            }
        };
        self.link.spawn("pipe drain", awaiting);
    }
}

impl Reading {
    /// Returns the next plaintext from TCP or QUIC. An empty result marks a clean end.
    async fn text(&mut self, buffer: &mut BytesMut, wanted: usize) -> Result<BytesMut, PipeError> {
        loop {
            let is_resumed = self.quic.offset.is_some();
            if self.quic.offset.is_some_and(|offset| offset <= self.delivered) {
                self.tcp = None;
                let text = self.quic.text_from(self.delivered).await?;
                self.delivered += text.len() as u64;
                return Ok(text);
            }
            // The local kernel acknowledged every byte before the resume offset, so those bytes are
            // in the socket buffer.
            let record = match &mut self.tcp {
                None if is_resumed => return Err(PipeError::Closed),
                None => {
                    self.quic.read_resumption().await?;
                    continue;
                }
                Some(tcp) if is_resumed => tokio::select! {
                    biased;
                    record = tcp.record(buffer, wanted) => record?,
                    // A proxy may have acknowledged bytes that it never delivers.
                    () = self.clock.sleep(BUFFERED_AWAITED) => None,
                },
                Some(tcp) => tokio::select! {
                    biased;
                    record = tcp.record(buffer, wanted) => record?,
                    resumed = self.quic.read_resumption() => {
                        resumed?;
                        continue;
                    }
                },
            };
            let Some(text) = record else {
                self.tcp = None;
                continue;
            };
            figures::piped_in(text.len());
            self.delivered += text.len() as u64;
            return Ok(text);
        }
    }

    /// Returns the TCP connection to the pool and then notifies the peer. The order matters because
    /// the peer may reuse the connection immediately.
    fn drained(mut self, link: &Link) {
        let Some(tcp) = self.tcp else { return };
        link.pipes.keep_inward(tcp.pipe, link.hub.clock.monotonic());
        // If the stream has already ended, the peer has closed the TCP connection.
        drop(self.quic.stream.stop(code::DRAINED));
    }
}

impl QuicRoute {
    /// Waits for a resume marker. Any other event on the stream aborts the transfer.
    async fn read_resumption(&mut self) -> Result<(), PipeError> {
        while self.buffered.len() < RESUMPTION_BYTES {
            let more = self.read().await?.ok_or(PipeError::BrokenOff)?;
            self.buffered = [&self.buffered[..], &more].concat().into();
        }
        let resumption = self.buffered.split_to(RESUMPTION_BYTES);
        self.offset = Some(resumed_at(&resumption).ok_or(PipeError::BrokenOff)?);
        Ok(())
    }

    /// Returns the plaintext at offset `wanted`, skipping bytes that TCP already delivered. An
    /// empty result marks a clean end.
    async fn text_from(&mut self, wanted: u64) -> Result<BytesMut, PipeError> {
        loop {
            let start = self.offset.unwrap_or(wanted);
            let bytes = match std::mem::take(&mut self.buffered) {
                bytes if !bytes.is_empty() => bytes,
                _ => match self.read().await? {
                    Some(bytes) => bytes,
                    None if start == wanted => return Ok(BytesMut::new()),
                    None => return Err(PipeError::BrokenOff),
                },
            };
            self.offset = Some(start + bytes.len() as u64);
            let duplicates = usize::try_from(wanted.saturating_sub(start)).unwrap_or(usize::MAX);
            if duplicates < bytes.len() {
                return Ok(BytesMut::from(&bytes[duplicates..]));
            }
        }
    }

    async fn read(&mut self) -> Result<Option<Bytes>, PipeError> {
        let chunk = self.stream.read_chunk(usize::MAX, true).await;
        Ok(chunk.map_err(|_| PipeError::BrokenOff)?.map(|chunk| chunk.bytes))
    }
}

impl TcpRoute {
    /// Returns the plaintext of the next record, or `None` if the connection closed or failed.
    async fn record(
        &mut self,
        buffer: &mut BytesMut,
        wanted: usize,
    ) -> Result<Option<BytesMut>, PipeError> {
        let header = loop {
            if let Some(header) = self.header.first_chunk() {
                break *header;
            }
            let lacking = HEADER_BYTES - self.header.len();
            if !read(&mut self.pipe, (&mut self.header).limit(lacking)).await {
                return Ok(None);
            }
        };
        let length = length_in(header)?;
        let room = length + SPARE_BYTES;
        let sealed = self.sealed.get_or_insert_with(|| {
            match length <= wanted && buffer.capacity() - buffer.len() >= room {
                true => buffer.split_off(buffer.len()),
                false => BytesMut::with_capacity(room),
            }
        });
        while sealed.len() < length + TAG_BYTES {
            let lacking = room - sealed.len();
            if !read(&mut self.pipe, (&mut *sealed).limit(lacking)).await {
                return Ok(None);
            }
        }
        let mut text = self.sealed.take().unwrap_or_default();
        self.header.clear();
        self.header.extend_from_slice(&text[length + TAG_BYTES..]);
        self.pipe.records.open(&mut text[..length + TAG_BYTES])?;
        text.truncate(length);
        Ok(Some(text))
    }
}

/// Reads the available bytes. Returns false if the connection closed or failed.
async fn read(pipe: &mut Pipe, mut into: impl BufMut) -> bool {
    pipe.socket.read_buf(&mut into).await.is_ok_and(|length| length > 0)
}
