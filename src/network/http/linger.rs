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

use quorate_base::env::{Clock, SocketPoller, timeout_at};

/// Maximum time for which input is read and discarded after the last response.
const LINGER_TIME_MAX: Duration = Duration::from_secs(5);

/// Number of bytes that the bulk threads read before they also poll the socket. For a shorter
/// upload, moving the socket there and back would cost more than it saves.
const MOVE_AFTER_BYTES: usize = 1280 << 10;

/// A socket wrapper that returns the open socket through a channel when it is dropped. During a
/// long upload, it also moves the socket to the bulk runtime.
pub(super) struct RecoverableSocket {
    stream: Option<TcpStream>,
    return_to: Option<oneshot::Sender<TcpStream>>,
    poller: SocketPoller,
    /// Number of bytes read since a main thread last used the socket.
    bulk_bytes: usize,
}

impl RecoverableSocket {
    /// Wraps `stream`, and also returns the receiver that gets the socket back.
    pub(super) fn new(stream: TcpStream) -> (Self, oneshot::Receiver<TcpStream>) {
        let (return_to, receiver) = oneshot::channel();
        let (stream, return_to) = (Some(stream), Some(return_to));
        (Self { stream, return_to, poller: SocketPoller::Main, bulk_bytes: 0 }, receiver)
    }

    fn with<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.follow_task(context)?;
        match &mut self.stream {
            Some(stream) => poll(Pin::new(stream), context),
            None => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    /// Moves the socket to the bulk runtime during a long upload. The socket returns together with
    /// its task, because a small request must not wait for the bulk threads.
    fn follow_task(&mut self, context: &Context<'_>) -> io::Result<()> {
        let current = SocketPoller::current();
        match current {
            SocketPoller::Main => self.bulk_bytes = 0,
            SocketPoller::Bulk if self.bulk_bytes <= MOVE_AFTER_BYTES => return Ok(()),
            SocketPoller::Bulk => {}
        }
        if self.poller != current
            && let Some(stream) = self.stream.take()
        {
            self.stream = Some(self.poller.move_here(stream)?);
            // The task may be waiting for the other direction, and the move discarded that waker.
            context.waker().wake_by_ref();
        }
        Ok(())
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
        let before = buffer.filled().len();
        let polled = self.with(context, |stream, context| stream.poll_read(context, buffer));
        self.bulk_bytes = self.bulk_bytes.saturating_add(buffer.filled().len() - before);
        polled
    }
}

impl AsyncWrite for RecoverableSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.with(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(context, |stream, context| stream.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(context, |stream, context| stream.poll_shutdown(context))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.with(context, |stream, context| stream.poll_write_vectored(context, buffers))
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

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;
    use quorate_base::env::{BulkThreads, Tasks};

    #[test]
    fn bulk_threads_poll_a_socket_only_during_a_long_upload() {
        let main = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let bulk = BulkThreads::start().unwrap();
        main.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut socket, _) = RecoverableSocket::new(listener.accept().await.unwrap().0);
            let (sender, receiver) = oneshot::channel();
            let upload = async move {
                let mut pollers = Vec::new();
                for length in [MOVE_AFTER_BYTES, 1, 1] {
                    socket.read_exact(&mut vec![0; length]).await.unwrap();
                    pollers.push(socket.poller);
                }
                drop(sender.send((pollers, socket)));
            };
            let _task = bulk.beside(main.handle()).spawn_bulk("upload", Box::pin(upload));

            client.write_all(&vec![7; MOVE_AFTER_BYTES + 3]).await.unwrap();

            let (pollers, mut socket) = receiver.await.unwrap();
            assert_eq!(pollers, [SocketPoller::Main, SocketPoller::Main, SocketPoller::Bulk]);
            assert_eq!((socket.read_u8().await.unwrap(), socket.poller), (7, SocketPoller::Main));
        });
    }
}
