//! Credit-based flow control for extent reads. A peer sends only the chunks that the reader can
//! buffer.
//!
//! All transfers from a peer share one connection, and unread data counts against that connection's
//! receive window. A download with a slow client may read nothing for a long time. If its chunks
//! waited in the stream, about thirty such clients would block all traffic from that peer. The
//! reader therefore announces how many chunks it can buffer, and reads every chunk as soon as it
//! arrives.

use std::ops::Range;

use crate::net::{BulkReceiver, BulkSender, HandlerError};

use super::sink::Sink;
use super::wire::RoomUpTo;

/// Minimum number of chunks granted at once, unless fewer remain. It equals the size of one disk
/// read.
const ASKED_MIN: u32 = 4;

/// Returns the exclusive end of the chunks to request, where `next` is the next expected chunk and
/// `left` holds the unrequested chunks. Returns `left.start` while the sink has little capacity.
/// Waits for capacity if `next` itself is unrequested.
pub(super) async fn ask_up_to(next: u32, left: &Range<u32>, sink: &Sink<'_>) -> u32 {
    let least = ASKED_MIN.min(left.end.saturating_sub(left.start));
    let is_idle = left.start <= next;
    let room = sink.room(if is_idle { least } else { 0 }).await;
    let until = next.saturating_add(room).min(left.end);
    if is_idle || until >= left.start.saturating_add(least) { until } else { left.start }
}

/// The reader's side of flow control.
pub(super) struct Asker {
    sender: Box<dyn BulkSender>,
    /// The chunks that have not been requested yet.
    left: Range<u32>,
}

impl Asker {
    /// Creates the reader's side on `sender`. All chunks before `left` have already been requested.
    pub(super) async fn new(mut sender: Box<dyn BulkSender>, left: Range<u32>) -> Self {
        if left.is_empty() {
            // If this fails, the error also appears on the receiving half of the stream.
            drop(sender.finish().await);
        }
        Self { sender, left }
    }

    /// Returns whether `sink` can accept more chunks, where `next` is the next expected chunk. If
    /// it can, the caller must call [`Asker::tell`].
    pub(super) async fn has_more_room(&mut self, next: u32, sink: &Sink<'_>) -> bool {
        if self.left.is_empty() {
            return false;
        }
        let until = ask_up_to(next, &self.left, sink).await;
        let has_more = until != self.left.start;
        self.left.start = until;
        has_more
    }

    /// Sends the new credit to the peer. This blocks for as long as the peer is not reading.
    pub(super) async fn tell(&mut self) {
        // If this fails, the error also appears on the receiving half of the stream.
        drop(match self.left.is_empty() {
            true => self.sender.finish().await,
            false => self.sender.send(RoomUpTo(self.left.start).encode()).await,
        });
    }
}

/// Waits, on the sending side, until the reader has granted credit for chunk `next`. Returns the
/// first chunk that has no credit.
pub(super) async fn room_for(
    next: u32,
    reader: &mut dyn BulkReceiver,
) -> Result<u32, HandlerError> {
    let failed = |reason: String| HandlerError::Failed(reason);
    while let Some(told) = reader.next().await.map_err(|error| failed(error.to_string()))? {
        match RoomUpTo::decode(&told) {
            Some(RoomUpTo(until)) if until > next => return Ok(until),
            Some(_) => {}
            None => return Err(failed("cannot decode the reader's flow control message".into())),
        }
    }
    // The reader closed its side, which grants credit for all remaining chunks.
    Ok(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use async_trait::async_trait;
    use bytes::Bytes;
    use futures_util::FutureExt;
    use parking_lot::Mutex;

    use super::{Asker, ask_up_to, room_for};
    use crate::blob::outbox::{Inbox, Outbox, ReadAhead, download};
    use crate::blob::sink::Sink;
    use crate::blob::wire::RoomUpTo;
    use crate::env::OsClock;
    use crate::net::{BulkReceiver, BulkSender, PeerError};

    /// The messages that a reader has sent, in order. `None` marks the end of the stream.
    #[derive(Clone, Default)]
    struct Told(Arc<Mutex<VecDeque<Option<Bytes>>>>);

    impl Told {
        fn take(&self) -> Vec<Option<u32>> {
            let told = std::mem::take(&mut *self.0.lock());
            let until = |piece: Bytes| RoomUpTo::decode(&piece).unwrap().0;
            told.into_iter().map(|piece| piece.map(until)).collect()
        }
    }

    #[async_trait]
    impl BulkSender for Told {
        async fn send(&mut self, piece: Bytes) -> Result<(), PeerError> {
            self.0.lock().push_back(Some(piece));
            Ok(())
        }

        async fn finish(&mut self) -> Result<(), PeerError> {
            self.0.lock().push_back(None);
            Ok(())
        }
    }

    #[async_trait]
    impl BulkReceiver for Told {
        async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
            Ok(self.0.lock().pop_front().flatten())
        }
    }

    /// Creates a download that may read `ahead` chunks ahead and whose client is waiting for the
    /// first chunk.
    fn awaited(ahead: u32) -> (Outbox, Inbox) {
        let (outbox, mut client) =
            download(&ReadAhead::new(ahead), Arc::new(OsClock::new()), u64::MAX);
        assert!(client.next().now_or_never().is_none());
        (outbox, client)
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_asks_for_no_more_than_its_client_leaves_room_for() {
        let (outbox, mut client) = awaited(9);
        let sink = Sink::Client(&outbox);
        let told = Told::default();
        assert_eq!(ask_up_to(0, &(0..18), &sink).now_or_never(), Some(10));
        let asker = Asker::new(Box::new(told.clone()), 10..18).now_or_never();
        let mut asker = asker.unwrap();
        let mut can_go_on = |next| {
            let has_more = asker.has_more_room(next, &sink).now_or_never();
            if has_more == Some(true) {
                asker.tell().now_or_never().unwrap();
            }
            has_more.is_some()
        };

        for next in 1..=10 {
            outbox.send(Bytes::new()).await;
            assert_eq!(
                can_go_on(next),
                next < 10,
                "the client has not read anything yet; next chunk: {next}"
            );
        }
        assert!(told.take().is_empty());

        for _ in 0..6 {
            client.next().await.unwrap().unwrap();
        }
        assert!(can_go_on(10));
        assert_eq!(told.take(), [Some(15)]);
        for _ in 0..4 {
            client.next().await.unwrap().unwrap();
        }
        assert!(can_go_on(12));
        assert_eq!(told.take(), [None], "all remaining chunks must be granted");
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_may_not_read_ahead_asks_for_one_chunk() {
        let (outbox, _client) = awaited(0);

        assert_eq!(ask_up_to(3, &(3..18), &Sink::Client(&outbox)).now_or_never(), Some(4));
    }

    #[test]
    fn a_reader_that_asked_for_all_ends_its_side() {
        let told = Told::default();

        assert!(Asker::new(Box::new(told.clone()), 7..7).now_or_never().is_some());

        assert_eq!(told.take(), [None]);
    }

    #[test]
    fn a_peer_sends_what_its_reader_has_room_for_and_the_rest_after_its_end() {
        let mut told = Told::default();
        let pieces = [Some(3), Some(4), Some(9), None].map(|room| Some(RoomUpTo(room?).encode()));
        told.0.lock().extend(pieces);

        assert_eq!(room_for(4, &mut told).now_or_never().unwrap().unwrap(), 9);
        assert_eq!(room_for(9, &mut told).now_or_never().unwrap().unwrap(), u32::MAX);

        told.0.lock().push_back(Some(Bytes::from_static(b"something else")));
        assert!(room_for(9, &mut told).now_or_never().unwrap().is_err());
    }
}
