//! Reader for a stream that was redirected to TCP and may resume over QUIC.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quinn::{RecvStream, VarInt};
use tokio::io::AsyncReadExt;

use super::handshake::TcpConnectionId;
use super::pool::BulkTcpConnection;
use super::record::{HEADER_BYTES, SPARE_BYTES, TAG_BYTES, decode_length};
use super::redirect::{BulkTcpError, RESUME_MARKER_BYTES, decode_resume};
use crate::net::connection::PeerConnection;
use crate::net::metrics;
use crate::net::stream::code;
use quorate_base::env::{Clock, deadline_in, timeout_at};

/// Time that a dropped reader waits for the final record, so that the TCP connection can be reused.
const FINAL_RECORD_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that the reader waits for the remaining TCP data after the sender has resumed over QUIC.
/// That data was already acknowledged.
const BUFFERED_DATA_TIMEOUT: Duration = Duration::from_secs(2);

/// Receiving half of a redirected stream.
pub(in crate::net) struct BulkTcpReader {
    link: Arc<PeerConnection>,
    /// `None` after the stream has ended or failed.
    state: Option<ReadState>,
    ended_cleanly: bool,
}

struct ReadState {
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
    connection: BulkTcpConnection,
    /// The bytes of the next record header received so far.
    header: Vec<u8>,
    /// The ciphertext received so far. It is set once the header is complete.
    ciphertext: Option<BytesMut>,
}

impl BulkTcpReader {
    /// Takes over `stream` after a redirect marker for TCP connection `to`. `buffered` holds the
    /// bytes read after the marker.
    pub(in crate::net) fn new(
        link: Arc<PeerConnection>,
        stream: RecvStream,
        to: TcpConnectionId,
        buffered: Bytes,
    ) -> Self {
        // If the TCP connection is already closed, the sender detects this and resumes over QUIC.
        let connection = link.tcp_pool.take_inbound(to).and_then(BulkTcpConnection::polled_here);
        let tcp = connection.map(|mut connection| {
            connection.cipher.begin_stream(stream.id().into());
            TcpRoute { connection, header: Vec::new(), ciphertext: None }
        });
        let quic = QuicRoute { stream, buffered, offset: None };
        let state = ReadState { clock: Arc::clone(&link.manager.clock), quic, tcp, delivered: 0 };
        Self { link, state: Some(state), ended_cleanly: false }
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
    ) -> Result<Option<BytesMut>, BulkTcpError> {
        let Some(state) = &mut self.state else {
            return self.ended_cleanly.then_some(None).ok_or(BulkTcpError::Aborted);
        };
        let plaintext = state.plaintext(buffer, wanted).await.inspect_err(|error| {
            if matches!(error, BulkTcpError::Record(_)) {
                metrics::record_rejection("record");
            }
            self.state = None;
        })?;
        self.link.peer.record_tcp_activity();
        if !plaintext.is_empty() {
            return Ok(Some(plaintext));
        }
        self.ended_cleanly = true;
        self.state.take().into_iter().for_each(|state| state.release(&self.link));
        Ok(None)
    }

    /// Tells the peer to stop sending.
    pub(in crate::net) fn stop(mut self, code: VarInt) {
        if let Some(mut state) = self.state.take() {
            let _ended_already = state.quic.stream.stop(code);
        }
    }
}

impl Drop for BulkTcpReader {
    /// Reads the final record in the background. Most callers know the length of the data and never
    /// read to the end of the stream.
    fn drop(&mut self) {
        let Some(mut state) = self.state.take().filter(|it| it.tcp.is_some()) else { return };
        let link = Arc::clone(&self.link);
        let drain = async move {
            let (clock, mut none) = (&*link.manager.clock, BytesMut::new());
            let next = timeout_at(
                clock,
                deadline_in(clock, FINAL_RECORD_TIMEOUT),
                state.plaintext(&mut none, 0),
            );
            if next.await.and_then(Result::ok).is_some_and(|plaintext| plaintext.is_empty()) {
                state.release(&link);
            }
        };
        self.link.spawn("pipe drain", drain);
    }
}

impl ReadState {
    /// Returns the next plaintext from TCP or QUIC. An empty result marks a clean end.
    async fn plaintext(
        &mut self,
        buffer: &mut BytesMut,
        wanted: usize,
    ) -> Result<BytesMut, BulkTcpError> {
        loop {
            let is_resumed = self.quic.offset.is_some();
            if self.quic.offset.is_some_and(|offset| offset <= self.delivered) {
                self.tcp = None;
                let plaintext = self.quic.plaintext_from(self.delivered).await?;
                self.delivered += plaintext.len() as u64;
                return Ok(plaintext);
            }
            // The local kernel acknowledged every byte before the resume offset, so those bytes are
            // in the socket buffer.
            let record = match &mut self.tcp {
                None if is_resumed => return Err(BulkTcpError::Closed),
                None => {
                    self.quic.read_resume_marker().await?;
                    continue;
                }
                Some(tcp) if is_resumed => tokio::select! {
                    biased;
                    record = tcp.record(buffer, wanted) => record?,
                    // A proxy may have acknowledged bytes that it never delivers.
                    () = self.clock.sleep(BUFFERED_DATA_TIMEOUT) => None,
                },
                Some(tcp) => tokio::select! {
                    biased;
                    record = tcp.record(buffer, wanted) => record?,
                    resumed = self.quic.read_resume_marker() => {
                        resumed?;
                        continue;
                    }
                },
            };
            let Some(plaintext) = record else {
                self.tcp = None;
                continue;
            };
            metrics::record_tcp_received(plaintext.len());
            self.delivered += plaintext.len() as u64;
            return Ok(plaintext);
        }
    }

    /// Returns the TCP connection to the pool and then notifies the peer. The order matters because
    /// the peer may reuse the connection immediately.
    fn release(mut self, link: &PeerConnection) {
        let Some(tcp) = self.tcp else { return };
        link.tcp_pool.put_inbound(tcp.connection, link.manager.clock.monotonic());
        // If the stream has already ended, the peer has closed the TCP connection.
        drop(self.quic.stream.stop(code::DRAINED));
    }
}

impl QuicRoute {
    /// Waits for a resume marker. Any other event on the stream aborts the transfer.
    async fn read_resume_marker(&mut self) -> Result<(), BulkTcpError> {
        while self.buffered.len() < RESUME_MARKER_BYTES {
            let more = self.read().await?.ok_or(BulkTcpError::Aborted)?;
            self.buffered = [&self.buffered[..], &more].concat().into();
        }
        let marker = self.buffered.split_to(RESUME_MARKER_BYTES);
        self.offset = Some(decode_resume(&marker).ok_or(BulkTcpError::Aborted)?);
        Ok(())
    }

    /// Returns the plaintext at offset `wanted`, skipping bytes that TCP already delivered. An
    /// empty result marks a clean end.
    async fn plaintext_from(&mut self, wanted: u64) -> Result<BytesMut, BulkTcpError> {
        loop {
            let start = self.offset.unwrap_or(wanted);
            let bytes = match std::mem::take(&mut self.buffered) {
                bytes if !bytes.is_empty() => bytes,
                _ => match self.read().await? {
                    Some(bytes) => bytes,
                    None if start == wanted => return Ok(BytesMut::new()),
                    None => return Err(BulkTcpError::Aborted),
                },
            };
            self.offset = Some(start + bytes.len() as u64);
            let duplicates = usize::try_from(wanted.saturating_sub(start)).unwrap_or(usize::MAX);
            if duplicates < bytes.len() {
                return Ok(BytesMut::from(&bytes[duplicates..]));
            }
        }
    }

    async fn read(&mut self) -> Result<Option<Bytes>, BulkTcpError> {
        let chunk = self.stream.read_chunk(usize::MAX, true).await;
        Ok(chunk.map_err(|_| BulkTcpError::Aborted)?.map(|chunk| chunk.bytes))
    }
}

impl TcpRoute {
    /// Returns the plaintext of the next record, or `None` if the connection closed or failed.
    async fn record(
        &mut self,
        buffer: &mut BytesMut,
        wanted: usize,
    ) -> Result<Option<BytesMut>, BulkTcpError> {
        let header = loop {
            if let Some(header) = self.header.first_chunk() {
                break *header;
            }
            let missing = HEADER_BYTES - self.header.len();
            if !read(&mut self.connection, (&mut self.header).limit(missing)).await {
                return Ok(None);
            }
        };
        let length = decode_length(header)?;
        let capacity = length + SPARE_BYTES;
        let ciphertext = self.ciphertext.get_or_insert_with(|| {
            match length <= wanted && buffer.capacity() - buffer.len() >= capacity {
                true => buffer.split_off(buffer.len()),
                false => BytesMut::with_capacity(capacity),
            }
        });
        while ciphertext.len() < length + TAG_BYTES {
            let missing = capacity - ciphertext.len();
            if !read(&mut self.connection, (&mut *ciphertext).limit(missing)).await {
                return Ok(None);
            }
        }
        let mut plaintext = self.ciphertext.take().unwrap_or_default();
        self.header.clear();
        self.header.extend_from_slice(&plaintext[length + TAG_BYTES..]);
        self.connection.cipher.decrypt(&mut plaintext[..length + TAG_BYTES])?;
        plaintext.truncate(length);
        Ok(Some(plaintext))
    }
}

/// Reads the available bytes. Returns false if the connection closed or failed.
async fn read(connection: &mut BulkTcpConnection, mut into: impl BufMut) -> bool {
    connection.socket.read_buf(&mut into).await.is_ok_and(|length| length > 0)
}
