//! Write timeout that closes connections whose client stops reading.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use quorate_base::env::Clock;

/// A stream whose writes fail if the peer accepts no data for `stall_max`.
///
/// Reads have no timeout here. A client may be silent while it waits for a response, and the
/// service sets the minimum rate for request bodies.
pub(super) struct StallGuard<S> {
    stream: S,
    clock: Arc<dyn Clock>,
    stall_max: Duration,
    /// The timer for the write that is currently blocked.
    timer: Option<BoxFuture<'static, ()>>,
}

impl<S> StallGuard<S> {
    /// Wraps `stream` so that a write fails if it blocks for longer than `stall_max`.
    pub(super) fn new(stream: S, clock: Arc<dyn Clock>, stall_max: Duration) -> Self {
        Self { stream, clock, stall_max, timer: None }
    }

    fn apply_timeout<T>(
        &mut self,
        outcome: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.timer = None;
            return outcome;
        }
        let timer = self.timer.get_or_insert_with(|| self.clock.sleep(self.stall_max));
        ready!(timer.as_mut().poll(context));
        let reason = "write timed out because the client stopped reading";
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for StallGuard<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for StallGuard<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.apply_timeout(outcome, context)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.stream).poll_flush(context);
        self.apply_timeout(outcome, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.stream).poll_shutdown(context);
        self.apply_timeout(outcome, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(context, buffers);
        self.apply_timeout(outcome, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::StallGuard;
    use quorate_base::env::OsClock;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_times_out() {
        let (server, _client) = tokio::io::duplex(16);
        let clock = Arc::new(OsClock::new());
        let mut guarded = StallGuard::new(server, clock, Duration::from_secs(60));

        let error = guarded.write_all(&[7; 64]).await.unwrap_err();

        assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_does_not_time_out() {
        let (server, mut client) = tokio::io::duplex(16);
        let clock = Arc::new(OsClock::new());
        let mut guarded = StallGuard::new(server, clock, Duration::from_secs(60));

        let reader = async {
            let mut buffer = [0; 16];
            for _ in 0..4 {
                tokio::time::advance(Duration::from_secs(40)).await;
                client.read_exact(&mut buffer).await.unwrap();
            }
        };
        let (written, ()) = tokio::join!(guarded.write_all(&[7; 64]), reader);

        written.unwrap();
    }
}
