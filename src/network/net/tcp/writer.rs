//! Writer for a stream that was redirected to TCP. If TCP fails, the stream resumes over QUIC.

use std::cell::Cell;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quinn::{SendStream, WriteError};
use tokio::io::AsyncReadExt;
use tokio::sync::Mutex;

use super::backlog::Backlog;
use super::health::{PathState, path_state, unacknowledged};
use super::pool::{BulkTcpConnection, BulkTcpPool};
use super::record::{PLAINTEXT_BYTES_MAX, SPARE_BYTES};
use super::redirect::{BulkTcpError, REDIRECT_MARKER_BYTES, encode_redirect, encode_resume};
use crate::net::connection::PeerConnection;
use crate::net::metrics;
use crate::net::stream::code;
use quorate_base::env::{Clock, Monotonic, TaskHandle, deadline_in, timeout_at};

/// Minimum size of a write that triggers a redirect to TCP, in bytes.
const REDIRECT_BYTES_MIN: usize = 128 << 10;
/// Upper bound on the bytes that both kernels buffer. The kernels accept this much data even if the
/// peer process is dead or hung.
const BUFFERED_MAX: u64 = 2 << 20;
/// Time without progress after which a TCP connection counts as stalled. The idle connections are
/// closed in two cases, because they may be blocked too: a stalled connection is dropped, or the
/// peer does not read a final record within this time.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(4);
/// Time after which a finished stream is aborted if the peer has not read it to the end. This
/// timeout exceeds the deadline of every caller.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which a waiting or idle sender checks the TCP path.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    /// The empty ciphertext buffer of this thread's last write. Unlike a new allocation, it is
    /// likely to be in the CPU cache. Its capacity is at most two records.
    static IDLE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// An idle TCP connection reserved for a stream that is about to be redirected.
pub(in crate::net) struct ReservedConnection(BulkTcpConnection);

impl ReservedConnection {
    /// Returns the redirect marker to write on the QUIC stream.
    pub(in crate::net) const fn redirect_marker(&self) -> [u8; REDIRECT_MARKER_BYTES] {
        encode_redirect(self.0.id)
    }
}

/// Sending half of a redirected stream. Dropping it aborts the stream.
pub(in crate::net) struct BulkTcpWriter {
    link: Arc<PeerConnection>,
    sender: Arc<Mutex<Sender>>,
    /// Task that checks the path between writes, because the caller may be waiting for a response
    /// to data that never arrived.
    _watchdog: TaskHandle,
}

/// A redirected stream and its current route.
struct Sender {
    link: Arc<PeerConnection>,
    /// The QUIC stream. Quinn finishes it on drop. If no resume marker was sent, the peer treats
    /// that as an abort, so no reset is needed. A reset would also make quinn leak the state of the
    /// `stopped` future.
    stream: SendStream,
    /// `None` once the stream has resumed over QUIC or was drained.
    tcp: Option<TcpRoute>,
    /// Whether dropping the sender resets the stream. It is true from the time the resume marker is
    /// sent until the stream is finished. During that time, the peer would mistake a plain drop for
    /// a clean end.
    resets_on_drop: bool,
}

/// State of a stream while it uses a TCP connection.
struct TcpRoute {
    connection: BulkTcpConnection,
    stopped: BoxFuture<'static, WriteError>,
    backlog: Backlog,
    /// The acknowledged byte count at the previous check, if that check found the path silent.
    silent_at: Option<u64>,
    progress: Progress,
}

/// Reason why a stream cannot continue over TCP.
enum Interruption {
    /// The path drops packets. Other TCP connections to this peer are probably affected too.
    Silent,
    /// Only this TCP connection was closed.
    Closed,
    /// The transfer itself has failed, so QUIC cannot continue it.
    Fatal(BulkTcpError),
}

/// Send progress of a stream over TCP.
struct Progress {
    link: Arc<PeerConnection>,
    /// Number of bytes written to the socket.
    sent: u64,
    last_progress: Monotonic,
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.link.manager.clock.monotonic().since(self.last_progress) >= STALL_TIMEOUT {
            self.link.tcp_pool.close_outbound();
        }
    }
}

impl BulkTcpWriter {
    /// Reserves a TCP connection if `chunks` are large enough and a connection is idle.
    pub(in crate::net) fn try_reserve(
        link: &Arc<PeerConnection>,
        chunks: &[Bytes],
    ) -> Option<ReservedConnection> {
        let is_large = chunks.iter().map(Bytes::len).sum::<usize>() >= REDIRECT_BYTES_MIN;
        is_large.then(|| BulkTcpPool::take_outbound(link))??.polled_here().map(ReservedConnection)
    }

    /// Takes over `stream` after the redirect marker was written on it.
    pub(in crate::net) fn new(
        link: Arc<PeerConnection>,
        stream: SendStream,
        ReservedConnection(mut connection): ReservedConnection,
    ) -> Self {
        connection.cipher.begin_stream(stream.id().into());
        let stopped = stream.stopped().map(|stopped| match stopped {
            Ok(code) => code.map_or(WriteError::ClosedStream, WriteError::Stopped),
            Err(error) => error.into(),
        });
        let clock = Arc::clone(&link.manager.clock);
        let tcp = TcpRoute {
            connection,
            stopped: stopped.boxed(),
            backlog: Backlog::default(),
            silent_at: None,
            progress: Progress {
                last_progress: clock.monotonic(),
                sent: 0,
                link: Arc::clone(&link),
            },
        };
        let sender =
            Sender { link: Arc::clone(&link), stream, tcp: Some(tcp), resets_on_drop: false };
        let sender = Arc::new(Mutex::new(sender));
        let watching = watch_idle(Arc::downgrade(&sender), clock).boxed();
        Self { _watchdog: link.manager.tasks.spawn_bulk("pipe watchdog", watching), link, sender }
    }

    /// Writes `chunks`. The writer must not be used after an error or a cancelled call.
    pub(in crate::net) async fn write(&mut self, chunks: &mut [Bytes]) -> Result<(), BulkTcpError> {
        let mut guard = self.sender.lock().await;
        let sender = &mut *guard;
        let Some(tcp) = &mut sender.tcp else {
            return Ok(sender.stream.write_all_chunks(chunks).await?);
        };
        match tcp.write(chunks).await {
            Ok(()) => Ok(()),
            Err(interruption) => sender.resume(interruption).await,
        }
    }

    /// Ends the stream cleanly. The TCP connection returns to the pool after the peer has read all
    /// data.
    pub(in crate::net) fn finish(self) {
        let link = Arc::clone(&self.link);
        let ending = async move {
            // Move the entire writer into the task, because the watchdog may be resuming the stream
            // over QUIC.
            let writer = self;
            let clock = &*writer.link.manager.clock;
            let mut end = pin!(async { writer.sender.lock().await.end().await });
            if timeout_at(clock, deadline_in(clock, STALL_TIMEOUT), &mut end).await.is_none() {
                writer.link.tcp_pool.close_outbound();
                timeout_at(clock, deadline_in(clock, DRAIN_TIMEOUT), end).await;
            }
        };
        link.spawn("pipe end", ending);
    }
}

/// Resumes the stream over QUIC if its TCP connection fails between writes.
async fn watch_idle(sender: Weak<Mutex<Sender>>, clock: Arc<dyn Clock>) {
    loop {
        clock.sleep(CHECK_INTERVAL).await;
        let Some(shared) = sender.upgrade() else { return };
        // A write in progress checks the path itself.
        let Ok(mut idle) = shared.try_lock() else { continue };
        let Some(tcp) = &mut idle.tcp else { return };
        if let Err(interruption) = tcp.check() {
            // Errors of a QUIC stream are permanent, so an error that is ignored here is reported
            // by the next write.
            drop(idle.resume(interruption).await);
            return;
        }
    }
}

impl Sender {
    /// Closes the TCP connection and resends its unacknowledged bytes on the QUIC stream. All later
    /// data also uses QUIC.
    async fn resume(&mut self, interruption: Interruption) -> Result<(), BulkTcpError> {
        match interruption {
            Interruption::Fatal(error) => return Err(error),
            Interruption::Silent => BulkTcpPool::suspend(&self.link),
            Interruption::Closed => {}
        }
        let Some(backlog) = self.tcp.take().map(|tcp| tcp.backlog) else { return Ok(()) };
        self.resets_on_drop = true;
        let mut chunks = vec![Bytes::copy_from_slice(&encode_resume(backlog.offset()))];
        chunks.extend(backlog.into_records());
        Ok(self.stream.write_all_chunks(&mut chunks).await?)
    }

    async fn end(&mut self) -> Result<(), BulkTcpError> {
        if let Some(tcp) = &mut self.tcp {
            match tcp.end().await {
                Ok(()) => {
                    self.tcp.take().into_iter().for_each(TcpRoute::release);
                    return Ok(());
                }
                Err(interruption) => self.resume(interruption).await?,
            }
        }
        self.resets_on_drop = false;
        self.stream.finish().map_err(|_closed| WriteError::ClosedStream.into())
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if self.resets_on_drop {
            drop(self.stream.reset(code::ABORTED));
        }
    }
}

/// Splits chunks into the plaintexts of records.
fn split_records(chunks: &[Bytes]) -> impl Iterator<Item = Bytes> + Send + '_ {
    chunks.iter().flat_map(|chunk| {
        chunk.chunks(PLAINTEXT_BYTES_MAX).map(|plaintext| chunk.slice_ref(plaintext))
    })
}

impl TcpRoute {
    /// Writes `chunks`. They are added to the backlog before the first byte is sent, so that all of
    /// them can be resent over QUIC.
    async fn write(&mut self, chunks: &[Bytes]) -> Result<(), Interruption> {
        split_records(chunks).for_each(|plaintext| self.backlog.push(plaintext));
        let mut ciphertext = IDLE_BUFFER.take();
        for plaintext in split_records(chunks) {
            // Send one full record at a time, so that it is still in the CPU cache when the kernel
            // copies it.
            if ciphertext.len() >= PLAINTEXT_BYTES_MAX {
                self.send(&ciphertext).await?;
                ciphertext.clear();
            }
            ciphertext.reserve_exact(plaintext.len() + SPARE_BYTES);
            self.encrypt(&plaintext, &mut ciphertext)?;
            metrics::record_tcp_sent(plaintext.len());
        }
        self.send(&ciphertext).await?;
        ciphertext.clear();
        IDLE_BUFFER.set(ciphertext);
        self.trim_backlog();
        Ok(())
    }

    fn encrypt(&mut self, plaintext: &[u8], ciphertext: &mut Vec<u8>) -> Result<(), Interruption> {
        self.connection
            .cipher
            .encrypt(plaintext, ciphertext)
            .map_err(|error| Interruption::Fatal(error.into()))
    }

    async fn send(&mut self, mut ciphertext: &[u8]) -> Result<(), Interruption> {
        if let Some(stopped) = (&mut self.stopped).now_or_never() {
            return Err(Interruption::Fatal(stopped.into()));
        }
        let mut has_waited = false;
        while !ciphertext.is_empty() {
            match self.connection.socket.try_write(ciphertext) {
                Ok(written) => {
                    ciphertext = &ciphertext[written..];
                    self.progress.sent += written as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    has_waited = true;
                    self.wait_until_writable().await?;
                }
                Err(_) => return Err(Interruption::Closed),
            }
        }
        let progress = &mut self.progress;
        progress.last_progress = progress.link.manager.clock.monotonic();
        if has_waited && progress.sent > BUFFERED_MAX {
            progress.link.peer.record_tcp_activity();
        }
        Ok(())
    }

    /// Waits until the socket accepts more bytes, or for one check interval.
    async fn wait_until_writable(&mut self) -> Result<(), Interruption> {
        let interval = self.progress.link.manager.clock.sleep(CHECK_INTERVAL);
        tokio::select! {
            biased;
            stopped = &mut self.stopped => return Err(Interruption::Fatal(stopped.into())),
            ready = self.connection.socket.writable() => return ready.map_err(|_| Interruption::Closed),
            () = interval => {}
        }
        self.check()
    }

    /// Drops acknowledged records, and returns the acknowledged byte count.
    fn trim_backlog(&mut self) -> u64 {
        // If the kernel does not report the count, assume the maximum so that the backlog stays
        // bounded.
        let pending = unacknowledged(&self.connection.socket).unwrap_or(BUFFERED_MAX);
        let acknowledged = self.progress.sent.saturating_sub(pending);
        self.backlog.acknowledge(acknowledged);
        acknowledged
    }

    /// Returns an error if the connection is closed, or if two consecutive checks find the path
    /// silent and no new bytes were acknowledged between them.
    fn check(&mut self) -> Result<(), Interruption> {
        match path_state(&self.connection.socket) {
            PathState::Closed => return Err(Interruption::Closed),
            PathState::Working => {
                self.trim_backlog();
                self.silent_at = None;
            }
            PathState::Silent => {
                let acknowledged = self.trim_backlog();
                if self.silent_at.replace(acknowledged) == Some(acknowledged) {
                    return Err(Interruption::Silent);
                }
            }
        }
        Ok(())
    }

    /// Sends the final record and waits until the peer has read it.
    async fn end(&mut self) -> Result<(), Interruption> {
        let mut ciphertext = Vec::new();
        self.encrypt(&[], &mut ciphertext)?;
        self.send(&ciphertext).await?;
        loop {
            let interval = self.progress.link.manager.clock.sleep(CHECK_INTERVAL);
            tokio::select! {
                biased;
                stopped = &mut self.stopped => return match stopped {
                    WriteError::Stopped(code) if code == code::DRAINED => Ok(()),
                    other => Err(Interruption::Fatal(other.into())),
                },
                // The peer never writes on this connection, so a completed read means that it was
                // closed.
                _ = self.connection.socket.read_u8() => return Err(Interruption::Closed),
                () = interval => {}
            }
            self.check()?;
        }
    }

    /// Returns the TCP connection to the pool after the peer has read all data.
    fn release(mut self) {
        self.progress.last_progress = self.progress.link.manager.clock.monotonic();
        self.progress.link.tcp_pool.put_outbound(self.connection, self.progress.last_progress);
    }
}
