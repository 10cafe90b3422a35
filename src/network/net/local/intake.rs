//! The admission of the streams from one server to one node of this server.
//!
//! All nodes share the streams and the receive window of a connection. A handler that waits for a hung
//! disk keeps its stream and the unread data, so a node that has stopped reading gets no more streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use quorate_base::env::Monotonic;
use quorate_macros::boxed;

use super::sibling::{Load, Share};
use crate::net::endpoint::STREAMS_PER_NODE_MAX;
use crate::net::transport::{BulkReceiver, BulkStream, PeerError};

/// The size in bytes from which a piece shows that its stream is an upload.
const UPLOAD_PIECE_BYTES_MIN: usize = 16 << 10;
/// The number of waiting uploads from which a node must show progress. Their windows are at most half
/// of a connection's window.
const WAITING_UPLOADS_MAX: usize = 64;
/// The time without progress after which such a node is refused. A slow disk makes progress sooner.
const STALL_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Intake {
    streams: Load,
    /// The number of uploads whose handlers are not reading.
    waiting: AtomicUsize,
    /// The number of such waits that have ended.
    progress: AtomicU64,
    /// The value of `progress` when too many uploads last waited, and the time since which it has held.
    sighting: Mutex<Option<(u64, Monotonic)>>,
}

impl Intake {
    /// Counts one more stream, unless the node has its share of them or has stopped reading.
    pub(super) fn admit(&self, now: Monotonic) -> Option<Share> {
        if self.waiting.load(Ordering::Relaxed) >= WAITING_UPLOADS_MAX {
            let (progress, mut sighting) =
                (self.progress.load(Ordering::Relaxed), self.sighting.lock());
            sighting.take_if(|(seen, _)| *seen != progress);
            if now.since(sighting.get_or_insert((progress, now)).1) >= STALL_TIME {
                return None;
            }
        }
        self.streams.add(1, STREAMS_PER_NODE_MAX as usize)
    }

    /// Returns `stream`, whose reads this value then observes.
    pub(super) fn observe(self: Arc<Self>, stream: BulkStream) -> BulkStream {
        let receiver = Observed { inner: stream.receiver, intake: self, is_waiting: false };
        BulkStream { sender: stream.sender, receiver: Box::new(receiver) }
    }
}

struct Observed {
    inner: Box<dyn BulkReceiver>,
    intake: Arc<Intake>,
    is_waiting: bool,
}

impl Observed {
    fn end_wait(&mut self) {
        if std::mem::take(&mut self.is_waiting) {
            self.intake.waiting.fetch_sub(1, Ordering::Relaxed);
            self.intake.progress.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        self.end_wait();
    }
}

#[boxed]
impl BulkReceiver for Observed {
    async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
        self.end_wait();
        let piece = self.inner.next().await?;
        if piece.as_ref().is_some_and(|piece| piece.len() >= UPLOAD_PIECE_BYTES_MIN) {
            self.is_waiting = true;
            self.intake.waiting.fetch_add(1, Ordering::Relaxed);
        }
        Ok(piece)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    struct Endless(usize);

    #[async_trait::async_trait]
    impl BulkReceiver for Endless {
        async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
            Ok(Some(vec![0; self.0].into()))
        }
    }

    fn read(stream: &mut Observed) {
        assert!(stream.next().now_or_never().is_some());
    }

    fn after_one_piece(intake: &Arc<Intake>, piece_bytes: usize) -> Vec<Observed> {
        let open = |_| {
            let (inner, intake) = (Box::new(Endless(piece_bytes)), Arc::clone(intake));
            let mut stream = Observed { inner, intake, is_waiting: false };
            read(&mut stream);
            stream
        };
        (0..WAITING_UPLOADS_MAX).map(open).collect()
    }

    #[test]
    fn only_many_uploads_without_any_progress_close_the_intake() {
        let intake = Arc::<Intake>::default();
        let admits = |stalls: u32| intake.admit(Monotonic(STALL_TIME * stalls)).is_some();
        let _downloads = after_one_piece(&intake, 8);
        assert!(admits(0) && admits(1));

        let mut uploads = after_one_piece(&intake, UPLOAD_PIECE_BYTES_MIN);
        assert!(admits(2));
        read(&mut uploads[0]);
        assert!(admits(3));
        assert!(!admits(4));

        uploads.pop();
        assert!(admits(5) && admits(6));
    }
}
