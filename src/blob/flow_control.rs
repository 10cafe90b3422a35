//! Credit-based flow control for extent reads. A peer sends only the chunks that the reader can
//! buffer.
//!
//! All transfers from a peer share one connection, and unread data counts against that connection's
//! receive window. A download with a slow client may read nothing for a long time. If the chunks of
//! such downloads waited in their streams, about thirty such clients would block all traffic from
//! that peer. The reader therefore announces how many chunks it can buffer, and reads every chunk
//! as soon as it arrives.

use std::ops::Range;

use quorate_network::net::{BulkReceiver, BulkSender, HandlerError};

use super::sink::Sink;
use super::wire::ChunkCredit;

/// Minimum number of chunks granted at once, unless fewer remain. It equals the size of one disk
/// read.
const CREDIT_BATCH_MIN: u32 = 4;

/// Returns the exclusive end of the range of chunks to request. `next` is the next expected chunk,
/// and `unrequested` is the range of chunks that have not been requested yet. If the sink has
/// little capacity, the result is `unrequested.start`, which requests nothing. If `next` itself has
/// not been requested, the call waits for capacity.
pub(super) async fn credit_limit(next: u32, unrequested: &Range<u32>, sink: &Sink<'_>) -> u32 {
    let least = CREDIT_BATCH_MIN.min(unrequested.end.saturating_sub(unrequested.start));
    let is_idle = unrequested.start <= next;
    let credit = sink.capacity(if is_idle { least } else { 0 }).await;
    let until = next.saturating_add(credit).min(unrequested.end);
    if is_idle || until >= unrequested.start.saturating_add(least) {
        until
    } else {
        unrequested.start
    }
}

/// The reader's side of flow control.
pub(super) struct CreditSender {
    sender: Box<dyn BulkSender>,
    /// The chunks that have not been requested yet.
    unrequested: Range<u32>,
}

impl CreditSender {
    /// Creates the reader's side on `sender`. All chunks before `unrequested` have already been
    /// requested.
    pub(super) async fn new(mut sender: Box<dyn BulkSender>, unrequested: Range<u32>) -> Self {
        if unrequested.is_empty() {
            // If this fails, the error also appears on the receiving half of the stream.
            drop(sender.finish().await);
        }
        Self { sender, unrequested }
    }

    /// Returns whether `sink` can accept more chunks, where `next` is the next expected chunk. If
    /// it can, the caller must call [`CreditSender::send_credit`].
    pub(super) async fn extend_credit(&mut self, next: u32, sink: &Sink<'_>) -> bool {
        if self.unrequested.is_empty() {
            return false;
        }
        let until = credit_limit(next, &self.unrequested, sink).await;
        let has_more = until != self.unrequested.start;
        self.unrequested.start = until;
        has_more
    }

    /// Grants credit for the chunks below `until`, unless they already have it.
    pub(super) async fn grant(&mut self, until: u32) {
        if until > self.unrequested.start {
            self.unrequested.start = until;
            self.send_credit().await;
        }
    }

    /// Sends the new credit to the peer. This blocks for as long as the peer is not reading.
    pub(super) async fn send_credit(&mut self) {
        // If this fails, the error also appears on the receiving half of the stream.
        drop(match self.unrequested.is_empty() {
            true => self.sender.finish().await,
            false => self.sender.send(ChunkCredit(self.unrequested.start).encode()).await,
        });
    }
}

/// Waits, on the sending side, until the reader has granted credit for chunk `next`. Returns the
/// first chunk that has no credit.
pub(super) async fn wait_for_credit(
    next: u32,
    reader: &mut dyn BulkReceiver,
) -> Result<u32, HandlerError> {
    let failed = |reason: String| HandlerError::Failed(reason);
    while let Some(sent) = reader.next().await.map_err(|error| failed(error.to_string()))? {
        match ChunkCredit::decode(&sent) {
            Some(ChunkCredit(until)) if until > next => return Ok(until),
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

    use bytes::Bytes;
    use futures_util::FutureExt;
    use parking_lot::Mutex;

    use quorate_macros::boxed;

    use super::{CreditSender, credit_limit, wait_for_credit};
    use crate::read_ahead::{ChunkReceiver, ChunkSender, ReadAhead, download_channel};
    use crate::sink::Sink;
    use crate::wire::ChunkCredit;
    use quorate_base::env::OsClock;
    use quorate_network::net::{BulkReceiver, BulkSender, PeerError};

    /// The messages that a reader has sent, in order. `None` marks the end of the stream.
    #[derive(Clone, Default)]
    struct SentMessages(Arc<Mutex<VecDeque<Option<Bytes>>>>);

    impl SentMessages {
        fn take(&self) -> Vec<Option<u32>> {
            let sent = std::mem::take(&mut *self.0.lock());
            let until = |piece: Bytes| ChunkCredit::decode(&piece).unwrap().0;
            sent.into_iter().map(|piece| piece.map(until)).collect()
        }
    }

    #[boxed]
    impl BulkSender for SentMessages {
        async fn send(&mut self, piece: Bytes) -> Result<(), PeerError> {
            self.0.lock().push_back(Some(piece));
            Ok(())
        }

        async fn finish(&mut self) -> Result<(), PeerError> {
            self.0.lock().push_back(None);
            Ok(())
        }
    }

    #[boxed]
    impl BulkReceiver for SentMessages {
        async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
            Ok(self.0.lock().pop_front().flatten())
        }
    }

    /// Creates a download that may read `ahead` chunks ahead and whose client is waiting for the
    /// first chunk.
    fn waiting_download(ahead: u32) -> (ChunkSender, ChunkReceiver) {
        let (chunk_sender, mut client) =
            download_channel(&ReadAhead::new(ahead), Arc::new(OsClock::new()), u64::MAX);
        assert!(client.next().now_or_never().is_none());
        (chunk_sender, client)
    }

    #[tokio::test(start_paused = true)]
    async fn reader_grants_only_what_it_can_buffer() {
        let (chunk_sender, mut client) = waiting_download(9);
        let sink = Sink::Client(&chunk_sender);
        let sent = SentMessages::default();
        assert_eq!(credit_limit(0, &(0..18), &sink).now_or_never(), Some(10));
        let credits = CreditSender::new(Box::new(sent.clone()), 10..18).now_or_never();
        let mut credits = credits.unwrap();
        let mut can_continue = |next| {
            let has_more = credits.extend_credit(next, &sink).now_or_never();
            if has_more == Some(true) {
                credits.send_credit().now_or_never().unwrap();
            }
            has_more.is_some()
        };

        for next in 1..=10 {
            chunk_sender.send(Bytes::new()).await;
            assert_eq!(
                can_continue(next),
                next < 10,
                "the client has not read anything yet; next chunk: {next}"
            );
        }
        assert!(sent.take().is_empty());

        for _ in 0..6 {
            client.next().await.unwrap().unwrap();
        }
        assert!(can_continue(10));
        assert_eq!(sent.take(), [Some(15)]);
        for _ in 0..4 {
            client.next().await.unwrap().unwrap();
        }
        assert!(can_continue(12));
        assert_eq!(sent.take(), [None], "all remaining chunks must be granted");
    }

    #[tokio::test(start_paused = true)]
    async fn reader_without_read_ahead_grants_one_chunk() {
        let (chunk_sender, _client) = waiting_download(0);

        assert_eq!(credit_limit(3, &(3..18), &Sink::Client(&chunk_sender)).now_or_never(), Some(4));
    }

    #[test]
    fn reader_closes_its_side_after_granting_all_chunks() {
        let sent = SentMessages::default();

        assert!(CreditSender::new(Box::new(sent.clone()), 7..7).now_or_never().is_some());

        assert_eq!(sent.take(), [None]);
    }

    #[test]
    fn peer_follows_credit_and_sends_the_rest_after_close() {
        let mut sent = SentMessages::default();
        let pieces =
            [Some(3), Some(4), Some(9), None].map(|credit| Some(ChunkCredit(credit?).encode()));
        sent.0.lock().extend(pieces);

        assert_eq!(wait_for_credit(4, &mut sent).now_or_never().unwrap().unwrap(), 9);
        assert_eq!(wait_for_credit(9, &mut sent).now_or_never().unwrap().unwrap(), u32::MAX);

        sent.0.lock().push_back(Some(Bytes::from_static(b"something else")));
        assert!(wait_for_credit(9, &mut sent).now_or_never().unwrap().is_err());
    }
}
