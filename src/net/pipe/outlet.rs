//! The sending end of a stream that was diverted into a pipe.

use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quinn::{SendStream, WriteError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::diversion::{DIVERSION_BYTES, PipeError, diversion_to};
use super::pool::{Pipe, Pipes};
use super::record::{SPARE_BYTES, TEXT_BYTES_MAX};
use crate::env::{Monotonic, deadline_in, timeout_at};
use crate::net::figures;
use crate::net::link::Link;
use crate::net::stream::code;

/// A write of so many bytes is worth a diversion.
const DIVERTED_FROM: usize = 128 << 10;
/// The kernels of both ends take less than this, also for a peer that is dead or stands still.
const BUFFERED_MAX: usize = 2 << 20;
/// A pipe that is given up after nothing has moved for so long, or whose end is not drained by then, may be one of many
/// through which nothing passes.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(4);
/// A stream that was finished is broken off if the peer has not drained it in this time. Nobody waits as long for what
/// comes of it.
const DRAINED_WITHIN: Duration = Duration::from_secs(60);

/// An idle pipe that a stream is about to be diverted to.
pub(in crate::net) struct Chosen(Pipe);

impl Chosen {
    /// What is to be written on the stream.
    pub(in crate::net) const fn diversion(&self) -> [u8; DIVERSION_BYTES] {
        diversion_to(self.0.number)
    }
}

/// The sending end. Dropping it breaks the stream off.
pub(in crate::net) struct PipeOutlet {
    pipe: Pipe,
    /// Quinn finishes it when it is dropped, which the peer takes for a break. After a reset quinn would remember
    /// for ever that `stopped` was awaited.
    _stream: SendStream,
    stopped: BoxFuture<'static, WriteError>,
    progress: Progress,
}

/// How far a stream has come in its pipe.
struct Progress {
    link: Arc<Link>,
    sent: usize,
    moved: Monotonic,
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.link.hub.clock.monotonic().since(self.moved) >= STALLED_AFTER {
            self.link.pipes.close_outward();
        }
    }
}

impl PipeOutlet {
    /// A pipe for `chunks`, if they are worth one and one is idle.
    pub(in crate::net) fn choose(link: &Arc<Link>, chunks: &[Bytes]) -> Option<Chosen> {
        let is_worth = chunks.iter().map(Bytes::len).sum::<usize>() >= DIVERTED_FROM;
        is_worth.then(|| Pipes::take_outward(link))?.map(Chosen)
    }

    /// Goes on with `stream`, on which the diversion was written.
    pub(in crate::net) fn new(
        link: Arc<Link>,
        stream: SendStream,
        Chosen(mut pipe): Chosen,
    ) -> Self {
        pipe.records.begin(stream.id().into());
        let stopped = stream.stopped().map(|stopped| match stopped {
            Ok(code) => code.map_or(WriteError::ClosedStream, WriteError::Stopped),
            Err(error) => error.into(),
        });
        let progress = Progress { moved: link.hub.clock.monotonic(), sent: 0, link };
        Self { pipe, _stream: stream, stopped: stopped.boxed(), progress }
    }

    /// Writes `chunks`; after an error, or a call that was dropped, nothing more may be written.
    pub(in crate::net) async fn write(&mut self, chunks: &[Bytes]) -> Result<(), PipeError> {
        let mut sealed = Vec::new();
        for chunk in chunks {
            for text in chunk.chunks(TEXT_BYTES_MAX) {
                // One long record at a time, so that it is in the processor's cache when the kernel copies it.
                if sealed.len() >= TEXT_BYTES_MAX {
                    self.send(&sealed).await?;
                    sealed.clear();
                }
                sealed.reserve_exact(text.len() + SPARE_BYTES);
                self.pipe.records.seal(text, &mut sealed)?;
                figures::piped_out(text.len());
            }
        }
        self.send(&sealed).await
    }

    async fn send(&mut self, sealed: &[u8]) -> Result<(), PipeError> {
        let (socket, progress) = (&mut self.pipe.socket, &mut self.progress);
        let writing = async {
            let taken = match socket.try_write(sealed) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                taken => taken?,
            };
            socket.write_all(&sealed[taken..]).await?;
            progress.sent = progress.sent.saturating_add(sealed.len());
            progress.moved = progress.link.hub.clock.monotonic();
            if taken < sealed.len() && progress.sent > BUFFERED_MAX {
                progress.link.peer.note_heard();
            }
            Ok(())
        };
        tokio::select! {
            biased;
            stopped = &mut self.stopped => Err(stopped.into()),
            written = writing => written,
        }
    }

    /// Ends the stream well, and keeps the pipe once the peer has drained it.
    pub(in crate::net) fn finish(self) {
        let link = Arc::clone(&self.progress.link);
        let ending = async move {
            let link = Arc::clone(&self.progress.link);
            let (clock, mut end) = (&*link.hub.clock, pin!(self.end()));
            if timeout_at(clock, deadline_in(clock, STALLED_AFTER), &mut end).await.is_none() {
                link.pipes.close_outward();
                timeout_at(clock, deadline_in(clock, DRAINED_WITHIN), end).await;
            }
        };
        link.spawn("pipe end", ending);
    }

    async fn end(mut self) -> Result<(), PipeError> {
        let mut sealed = Vec::new();
        self.pipe.records.seal(&[], &mut sealed)?;
        self.send(&sealed).await?;
        let stopped = tokio::select! {
            biased;
            stopped = &mut self.stopped => stopped,
            // The peer writes nothing, so the pipe is closed.
            _ = self.pipe.socket.read_u8() => return Err(PipeError::BrokenOff),
        };
        if stopped == WriteError::Stopped(code::DRAINED) {
            self.progress.moved = self.progress.link.hub.clock.monotonic();
            self.progress.link.pipes.keep_outward(self.pipe, self.progress.moved);
        }
        Ok(())
    }
}
