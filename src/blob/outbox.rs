//! The read-ahead buffer between a body's reader task and its client.
//!
//! A download can always buffer the chunk that its client is waiting for. Further capacity is
//! borrowed from a node-wide budget, up to the amount that the client consumes within [`HORIZON`].
//! If the client stops reading, its buffered chunks are dropped and are read again when it resumes.
//! A slow client therefore costs only the chunk that is being sent to it, and no download ever
//! waits for the budget.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::env::{Clock, Monotonic, metrics};
use crate::replication::ReplicationError;
use crate::store::StoreError;

use super::error::BlobError;
use super::extent::CHUNK_BYTES;

/// Maximum number of chunks that one download may borrow. It is twice a stream's in-flight limit,
/// so that a peer always has chunks to send.
const LOAN_MAX: u32 = 16;

/// The read-ahead target, as time at the client's current rate.
const HORIZON: Duration = Duration::from_millis(250);

/// How long a client may take no chunk before its buffer is dropped.
const LYING_MAX: Duration = Duration::from_secs(1);

/// Number of chunks over which a client's rate is averaged, because sockets accept data in bursts.
const PACE_CHUNKS: u32 = 16;

static LENT_BYTES: LazyLock<prometheus::IntGauge> = LazyLock::new(|| {
    metrics::gauge(
        "quorate_read_ahead_bytes",
        "Bytes of memory currently reserved for reading ahead of download clients.",
    )
});

/// The read-ahead budget shared by all downloads on a node.
pub(super) struct ReadAhead {
    chunks: u32,
    lent: Mutex<Lent>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Lent {
    chunks: u32,
    /// Number of downloads that want to read ahead.
    wishing: u32,
}

impl ReadAhead {
    pub(super) fn new(chunks: u32) -> Arc<Self> {
        Arc::new(Self { chunks, lent: Mutex::default() })
    }
}

/// One download's share of the budget.
struct Loan {
    of: Arc<ReadAhead>,
    own: Lent,
}

impl Loan {
    /// Resizes the loan toward `wished` chunks, limited by the free budget and a fair share, but
    /// never below `promised`. Returns the new size.
    fn renew(&mut self, promised: u32, wished: u32) -> u32 {
        let mut all = self.of.lent.lock();
        let others =
            Lent { chunks: all.chunks - self.own.chunks, wishing: all.wishing - self.own.wishing };
        let (free, share) = (self.of.chunks - others.chunks, self.of.chunks / (others.wishing + 1));
        let chunks = wished.min(free).min(share).max(promised);
        LENT_BYTES.add((i64::from(chunks) - i64::from(self.own.chunks)) * CHUNK_BYTES as i64);
        self.own = Lent { chunks, wishing: u32::from(wished > 0) };
        *all = Lent { chunks: others.chunks + chunks, wishing: others.wishing + self.own.wishing };
        chunks
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.renew(0, 0);
    }
}

/// The state shared by the two ends of a download.
struct Download {
    clock: Arc<dyn Clock>,
    between: Mutex<Between>,
    to_reader: Notify,
    to_client: Notify,
}

struct Between {
    ready: VecDeque<Bytes>,
    /// Number of further chunks that the reader may send.
    room: u32,
    /// The loan, which covers all buffered and permitted chunks except the one that the client is
    /// waiting for.
    loan: Loan,
    /// Whether the client is waiting. In that case, the credit does not grow until the client
    /// receives a chunk.
    is_awaited: bool,
    /// Bytes delivered to the client.
    taken: u64,
    /// The reader's final result, which is delivered after the buffered chunks.
    end: Option<Result<(), BlobError>>,
}

/// The reader's end of a download. The reader task must be cancelled when the client's end is
/// dropped.
pub(super) struct Outbox(Arc<Download>);

/// The client's end of a download.
pub(super) struct Inbox {
    download: Arc<Download>,
    bytes: u64,
    /// The time at which the client received its last chunk.
    served: Option<Monotonic>,
    /// The moving average of the time until the client requests the next chunk.
    pace: Duration,
}

/// Creates the two ends of a download of length `bytes`.
pub(super) fn download(of: &Arc<ReadAhead>, clock: Arc<dyn Clock>, bytes: u64) -> (Outbox, Inbox) {
    let loan = Loan { of: Arc::clone(of), own: Lent::default() };
    let between =
        Between { ready: VecDeque::new(), room: 0, loan, is_awaited: false, taken: 0, end: None };
    let (between, to_reader, to_client) = (Mutex::new(between), Notify::new(), Notify::new());
    let download = Arc::new(Download { clock, between, to_reader, to_client });
    (
        Outbox(Arc::clone(&download)),
        Inbox { download, bytes, served: None, pace: HORIZON / LOAN_MAX },
    )
}

impl Outbox {
    /// Runs `read`, which sends the body from a given byte offset. Restarts it whenever the
    /// buffered chunks are dropped.
    pub(super) async fn fill<F>(&self, read: impl Fn(u64) -> F)
    where
        F: Future<Output = Result<(), BlobError>>,
    {
        let mut from = 0;
        loop {
            let reading = async {
                let ended = read(from).await;
                self.0.between.lock().end = Some(ended);
                self.0.to_client.notify_one();
                std::future::pending().await
            };
            from = tokio::select! {
                biased;
                never = reading => never,
                taken = self.drop_what_is_left_lying() => taken,
            };
        }
    }

    /// Waits until the client has taken no buffered chunk for [`LYING_MAX`], and then drops the
    /// buffer. Returns the offset at which reading must resume.
    async fn drop_what_is_left_lying(&self) -> u64 {
        let mut lay_behind = None;
        loop {
            self.0.clock.sleep(LYING_MAX).await;
            let mut between = self.0.between.lock();
            let lies_behind = (!between.ready.is_empty()).then_some(between.taken);
            if lies_behind.is_some() && lies_behind == lay_behind {
                between.ready.clear();
                (between.room, between.end) = (0, None);
                between.loan.renew(0, 0);
                self.0.to_client.notify_one();
                return between.taken;
            }
            lay_behind = lies_behind;
        }
    }

    /// Waits until the reader may send `least` chunks, or at least one chunk if the client is
    /// waiting. Returns the number that it may send.
    pub(super) async fn room(&self, least: u32) -> u32 {
        loop {
            {
                let between = self.0.between.lock();
                if between.room >= least || (between.is_awaited && between.room > 0) {
                    return between.room;
                }
            }
            self.0.to_reader.notified().await;
        }
    }

    /// Waits for credit and then buffers a chunk.
    pub(super) async fn send(&self, chunk: Bytes) {
        self.room(1).await;
        let mut between = self.0.between.lock();
        between.room -= 1;
        between.is_awaited = false;
        between.ready.push_back(chunk);
        self.0.to_client.notify_one();
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        let stopping = || Err(ReplicationError::from(StoreError::Stopping).into());
        self.0.between.lock().end.get_or_insert_with(stopping);
        self.0.to_client.notify_one();
    }
}

impl Inbox {
    /// Returns the next chunk, or `None` after the last chunk or an error.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, BlobError>> {
        if let Some(served) = self.served.take() {
            let away = self.download.clock.monotonic().since(served);
            self.pace = (self.pace * (PACE_CHUNKS - 1)).saturating_add(away) / PACE_CHUNKS;
        }
        loop {
            {
                let mut between = self.download.between.lock();
                self.make_room(&mut between);
                if let Some(chunk) = between.ready.pop_front() {
                    between.taken += chunk.len() as u64;
                    self.served = Some(self.download.clock.monotonic());
                    return Some(Ok(chunk));
                }
                if let Some(end) = &mut between.end {
                    return std::mem::replace(end, Ok(())).err().map(Err);
                }
            }
            self.download.to_client.notified().await;
        }
    }

    /// Grants the reader credit for the requested chunk, and for as many further chunks as can be
    /// borrowed.
    fn make_room(&self, between: &mut Between) {
        let taken_soon = HORIZON.as_micros() / self.pace.as_micros().max(1);
        let left = self.bytes.saturating_sub(between.taken).div_ceil(CHUNK_BYTES as u64);
        let wished = u32::try_from(taken_soon.min(left.into())).unwrap_or(u32::MAX).min(LOAN_MAX);
        let promised = u32::try_from(between.ready.len()).unwrap_or(LOAN_MAX) + between.room;
        let more = 1 + between.loan.renew(promised.saturating_sub(1), wished) - promised;
        between.room += more;
        between.is_awaited = between.ready.is_empty();
        self.download.to_reader.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use futures_util::FutureExt;

    use super::{
        BlobError, CHUNK_BYTES, Inbox, LOAN_MAX, LYING_MAX, Lent, Outbox, ReadAhead, download,
    };
    use crate::env::{Clock, OsClock};

    /// A download with an infinitely fast reader.
    struct Quick {
        outbox: Outbox,
        inbox: Inbox,
    }

    impl Quick {
        fn of(memory: &Arc<ReadAhead>, chunks: u64) -> Self {
            let (outbox, inbox) =
                download(memory, Arc::new(OsClock::new()), chunks * CHUNK_BYTES as u64);
            Self { outbox, inbox }
        }

        /// Takes one chunk as the client, and returns the number of chunks that are then buffered.
        fn take(&mut self) -> usize {
            let mut next = Box::pin(self.inbox.next());
            let early = next.as_mut().now_or_never();
            while self.outbox.send(Bytes::from_static(b"chunk")).now_or_never().is_some() {}
            early.or_else(|| next.as_mut().now_or_never()).unwrap().unwrap().unwrap();
            self.outbox.0.between.lock().ready.len()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_soon_has_nothing_read_ahead_and_a_quick_one_all() {
        let memory = ReadAhead::new(100);
        let mut download = Quick::of(&memory, 10_000);
        assert_eq!(download.take(), LOAN_MAX as usize);

        for _ in 0..LOAN_MAX {
            tokio::time::advance(Duration::from_secs(10)).await;
            download.take();
        }
        assert_eq!((download.take(), *memory.lent.lock()), (0, Lent::default()));

        let ahead: Vec<usize> = (0..120).map(|_| download.take()).collect();
        assert_eq!(ahead.last(), Some(&(LOAN_MAX as usize)));
    }

    #[tokio::test(start_paused = true)]
    async fn all_downloads_together_read_no_more_ahead_than_the_node_has_room_for_and_share_it() {
        let memory = ReadAhead::new(40);
        let mut downloads: Vec<Quick> = (0..10).map(|_| Quick::of(&memory, 10_000)).collect();

        let mut ahead = Vec::new();
        for _ in 0..2 * LOAN_MAX {
            ahead = downloads.iter_mut().map(Quick::take).collect();
            assert!(ahead.iter().sum::<usize>() <= 40, "{ahead:?}");
        }

        assert_eq!(ahead, [4; 10]);
        drop(downloads);
        assert_eq!(*memory.lent.lock(), Lent::default());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_pauses_gives_its_loan_back_and_gets_every_byte_once() {
        let (memory, begun) = (ReadAhead::new(100), RefCell::new(Vec::new()));
        let Quick { outbox, mut inbox } = Quick::of(&memory, 10_000);
        let read = async |from: u64| {
            begun.borrow_mut().push(from);
            for byte in u8::try_from(from).unwrap()..20 {
                outbox.send(Bytes::from(vec![byte])).await;
            }
            Err(BlobError::Full("end of test data".to_owned()))
        };
        let pause_after = async |bytes: usize| {
            if [2, 12].contains(&bytes) {
                OsClock::new().sleep(LYING_MAX * 3).await;
                assert_eq!(*memory.lent.lock(), Lent::default());
            }
        };
        let client = async {
            let mut got = Vec::new();
            while let Ok(chunk) = inbox.next().await.unwrap() {
                got.extend(chunk);
                pause_after(got.len()).await;
            }
            assert!(inbox.next().await.is_none());
            got
        };

        let got = tokio::select! {
            biased;
            () = outbox.fill(read) => panic!("the reader must not finish before its client"),
            got = client => got,
        };

        assert_eq!((got, begun.take()), ((0..20).collect(), vec![0, 2, 12]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_does_not_wait_for_more_room_than_a_waiting_client_can_give() {
        let Quick { outbox, mut inbox } = Quick::of(&ReadAhead::new(0), 10);
        assert_eq!(outbox.room(4).now_or_never(), None);

        assert!(inbox.next().now_or_never().is_none());

        assert_eq!(outbox.room(4).now_or_never(), Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_is_stopped_is_not_taken_for_one_that_has_brought_all() {
        let Quick { outbox, mut inbox } = Quick::of(&ReadAhead::new(0), 10);

        drop(outbox);

        assert!(inbox.next().await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_body_borrows_little() {
        assert_eq!(Quick::of(&ReadAhead::new(100), 2).take(), 2);
    }
}
