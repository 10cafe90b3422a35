//! Lingering close, which lets a client read its response while it is still sending.
//!
//! Closing a socket that has unread input resets the connection, and the client then loses any
//! response that it has not read yet (RFC 9112 §9.6). This affects error responses that are sent
//! before the request body has arrived.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use quorate_base::env::{Clock, timeout_at};

/// Maximum time for which input is read and discarded after the last response.
const LINGER_TIME_MAX: Duration = Duration::from_secs(5);

/// A socket wrapper that returns the open socket through a channel when it is dropped.
pub(super) struct RecoverableSocket {
    stream: Option<TcpStream>,
    return_to: Option<oneshot::Sender<TcpStream>>,
}

impl RecoverableSocket {
    /// Wraps `stream`, and also returns the receiver that gets the socket back.
    pub(super) fn new(stream: TcpStream) -> (Self, oneshot::Receiver<TcpStream>) {
        let (return_to, receiver) = oneshot::channel();
        (Self { stream: Some(stream), return_to: Some(return_to) }, receiver)
    }

    fn with<T>(
        &mut self,
        poll: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match &mut self.stream {
            Some(stream) => poll(Pin::new(stream)),
            None => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl Drop for RecoverableSocket {
    fn drop(&mut self) {
        if let (Some(stream), Some(return_to)) = (self.stream.take(), self.return_to.take()) {
            // If the receiver is gone, the socket is closed here.
            drop(return_to.send(stream));
        }
    }
}

impl AsyncRead for RecoverableSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for RecoverableSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_shutdown(context))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_write_vectored(context, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

/// Reads and discards input until the client closes the connection or [`LINGER_TIME_MAX`] has
/// passed.
pub(super) async fn linger(mut stream: TcpStream, clock: &dyn Clock) {
    let reading = async {
        let mut buffer = vec![0; 16 << 10];
        while !matches!(stream.read(&mut buffer).await, Ok(0) | Err(_)) {}
    };
    let deadline = clock.monotonic() + LINGER_TIME_MAX;
    // The socket is closed whether or not the timeout expired.
    let _ = timeout_at(clock, deadline, reading).await;
}
