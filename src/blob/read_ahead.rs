//! The read-ahead buffer between a body's reader task and its client.
//!
//! A download can always buffer the chunk that its client is waiting for. Further capacity is
//! borrowed from a server-wide budget, up to the amount that the client consumes within [`HORIZON`].
//! If the client stops reading, its buffered chunks are dropped and are read again when it resumes.
//! A slow client therefore holds only the chunk that is being sent to it in memory, and no download
//! ever waits for the budget.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use quorate_base::env::{Clock, Monotonic, PerNode, metrics};
use quorate_cluster::tables::ReplicationError;
use quorate_store::StoreError;

use super::error::BlobError;
use super::extent::CHUNK_BYTES;

/// Maximum number of chunks that a download from one peer may borrow. It is twice a stream's
/// in-flight limit, so that the peer always has chunks to send.
const LOAN_MAX: u32 = 16;

/// The least ratio of the free budget to a loan that exceeds [`LOAN_MAX`], so that a few downloads
/// cannot take the whole budget.
const WIDE_LOAN_DIVISOR: u32 = 3;

/// The read-ahead target: a download buffers as much data as its client consumes in this time.
const HORIZON: Duration = Duration::from_millis(250);

/// How long a client may go without reading a chunk before its buffer is dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of chunks over which a client's rate is averaged, because sockets accept data in bursts.
const RATE_WINDOW_CHUNKS: u32 = 16;

static LENT_BYTES: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_read_ahead_bytes",
        "Bytes of memory currently reserved for reading ahead of download clients.",
    )
});

/// The read-ahead budget shared by all downloads on a node or server.
pub(super) struct ReadAhead {
    chunks: AtomicU32,
    usage: Mutex<BudgetUsage>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct BudgetUsage {
    chunks: u32,
    /// Number of downloads that want to read ahead.
    borrowers: u32,
}

impl ReadAhead {
    pub(super) fn new(chunks: u32) -> Arc<Self> {
        Arc::new(Self { chunks: chunks.into(), usage: Mutex::default() })
    }

    pub(super) fn grow(&self, chunks: u32) {
        self.chunks.fetch_add(chunks, Ordering::Relaxed);
    }

    /// Reverts [`ReadAhead::grow`]. Existing loans shrink as their clients consume them.
    pub(super) fn shrink(&self, chunks: u32) {
        self.chunks.fetch_sub(chunks, Ordering::Relaxed);
    }
}

/// One download's share of the read-ahead budget, in chunks.
struct Loan {
    budget: Arc<ReadAhead>,
    own: BudgetUsage,
    /// The gauge of the node that began the download, which may end on behalf of another node.
    lent_bytes: prometheus::IntGauge,
}

impl Loan {
    /// Resizes the loan toward `desired` chunks. The free budget and the download's fair share
    /// limit the size, but it never falls below `promised`. Returns the new size.
    fn renew(&mut self, promised: u32, desired: u32) -> u32 {
        let mut all = self.budget.usage.lock();
        let others = BudgetUsage {
            chunks: all.chunks - self.own.chunks,
            borrowers: all.borrowers - self.own.borrowers,
        };
        let total = self.budget.chunks.load(Ordering::Relaxed);
        let (free, share) = (total.saturating_sub(others.chunks), total / (others.borrowers + 1));
        let share = share.min(LOAN_MAX.max(free / WIDE_LOAN_DIVISOR));
        let chunks = desired.min(free).min(share).max(promised);
        self.lent_bytes.add((i64::from(chunks) - i64::from(self.own.chunks)) * CHUNK_BYTES as i64);
        self.own = BudgetUsage { chunks, borrowers: u32::from(desired > 0) };
        *all = BudgetUsage {
            chunks: others.chunks + chunks,
            borrowers: others.borrowers + self.own.borrowers,
        };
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
    state: Mutex<DownloadState>,
    to_reader: Notify,
    to_client: Notify,
}

struct DownloadState {
    ready: VecDeque<Bytes>,
    /// Number of further chunks that the reader may send.
    credit: u32,
    /// The loan, which covers all buffered and permitted chunks except the one that the client is
    /// waiting for.
    loan: Loan,
    /// Whether the client is waiting. In that case, the credit does not grow until the client
    /// receives a chunk.
    is_client_waiting: bool,
    /// Bytes delivered to the client.
    delivered: u64,
    /// The reader's final result, which is delivered after the buffered chunks.
    end: Option<Result<(), BlobError>>,
}

/// The reader's end of a download. The reader task must be cancelled when the client's end is
/// dropped.
pub(super) struct ChunkSender(Arc<Download>);

/// The client's end of a download.
pub(super) struct ChunkReceiver {
    download: Arc<Download>,
    bytes: u64,
    /// The time at which the client received its last chunk.
    last_delivery: Option<Monotonic>,
    /// The moving average of the time until the client requests the next chunk.
    chunk_interval: Duration,
    loan_max: u32,
}

/// Creates the two ends of a download of length `bytes`.
pub(super) fn download_channel(
    budget: &Arc<ReadAhead>,
    clock: Arc<dyn Clock>,
    bytes: u64,
) -> (ChunkSender, ChunkReceiver) {
    let loan = Loan {
        budget: Arc::clone(budget),
        own: BudgetUsage::default(),
        lent_bytes: LENT_BYTES.clone(),
    };
    let state = DownloadState {
        ready: VecDeque::new(),
        credit: 0,
        loan,
        is_client_waiting: false,
        delivered: 0,
        end: None,
    };
    let (state, to_reader, to_client) = (Mutex::new(state), Notify::new(), Notify::new());
    let download = Arc::new(Download { clock, state, to_reader, to_client });
    (
        ChunkSender(Arc::clone(&download)),
        ChunkReceiver {
            download,
            bytes,
            last_delivery: None,
            chunk_interval: HORIZON / LOAN_MAX,
            loan_max: LOAN_MAX,
        },
    )
}

impl ChunkSender {
    /// Runs `read`, which sends the body from a given byte offset. Restarts `read` whenever the
    /// buffered chunks are dropped.
    pub(super) async fn fill<F>(&self, read: impl Fn(u64) -> F)
    where
        F: Future<Output = Result<(), BlobError>>,
    {
        let mut from = 0;
        loop {
            let reading = async {
                let ended = read(from).await;
                self.0.state.lock().end = Some(ended);
                self.0.to_client.notify_one();
                std::future::pending().await
            };
            from = tokio::select! {
                biased;
                never = reading => never,
                delivered = self.drop_idle_buffer() => delivered,
            };
        }
    }

    /// Waits until the client has taken no buffered chunk for [`IDLE_TIMEOUT`], and then drops the
    /// buffer. Returns the offset at which reading must resume.
    async fn drop_idle_buffer(&self) -> u64 {
        let mut previous_offset = None;
        loop {
            self.0.clock.sleep(IDLE_TIMEOUT).await;
            let mut state = self.0.state.lock();
            let idle_offset = (!state.ready.is_empty()).then_some(state.delivered);
            if idle_offset.is_some() && idle_offset == previous_offset {
                state.ready.clear();
                (state.credit, state.end) = (0, None);
                state.loan.renew(0, 0);
                self.0.to_client.notify_one();
                return state.delivered;
            }
            previous_offset = idle_offset;
        }
    }

    /// Waits until the reader may send `least` chunks, or at least one chunk if the client is
    /// waiting. Returns the number that it may send.
    pub(super) async fn credit(&self, least: u32) -> u32 {
        loop {
            {
                let state = self.0.state.lock();
                if state.credit >= least || (state.is_client_waiting && state.credit > 0) {
                    return state.credit;
                }
            }
            self.0.to_reader.notified().await;
        }
    }

    /// Waits for credit and then buffers a chunk.
    pub(super) async fn send(&self, chunk: Bytes) {
        self.credit(1).await;
        let mut state = self.0.state.lock();
        state.credit -= 1;
        state.is_client_waiting = false;
        state.ready.push_back(chunk);
        self.0.to_client.notify_one();
    }
}

impl Drop for ChunkSender {
    fn drop(&mut self) {
        let stopping = || Err(ReplicationError::from(StoreError::Stopping).into());
        self.0.state.lock().end.get_or_insert_with(stopping);
        self.0.to_client.notify_one();
    }
}

impl ChunkReceiver {
    /// Lets a new download that reads from many peers at once borrow up to `chunks`.
    pub(super) fn widen(&mut self, chunks: u32) {
        self.loan_max = chunks.max(LOAN_MAX);
        self.chunk_interval = HORIZON / self.loan_max;
    }

    /// Returns the next chunk, or `None` after the last chunk or an error.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, BlobError>> {
        if let Some(last_delivery) = self.last_delivery.take() {
            let elapsed = self.download.clock.monotonic().since(last_delivery);
            self.chunk_interval = (self.chunk_interval * (RATE_WINDOW_CHUNKS - 1))
                .saturating_add(elapsed)
                / RATE_WINDOW_CHUNKS;
        }
        loop {
            {
                let mut state = self.download.state.lock();
                self.grant_credit(&mut state);
                if let Some(chunk) = state.ready.pop_front() {
                    state.delivered += chunk.len() as u64;
                    self.last_delivery = Some(self.download.clock.monotonic());
                    return Some(Ok(chunk));
                }
                if let Some(end) = &mut state.end {
                    return std::mem::replace(end, Ok(())).err().map(Err);
                }
            }
            self.download.to_client.notified().await;
        }
    }

    /// Grants the reader credit for the requested chunk, and for as many further chunks as can be
    /// borrowed.
    fn grant_credit(&self, state: &mut DownloadState) {
        let horizon_chunks = HORIZON.as_micros() / self.chunk_interval.as_micros().max(1);
        let left = self.bytes.saturating_sub(state.delivered).div_ceil(CHUNK_BYTES as u64);
        let desired =
            u32::try_from(horizon_chunks.min(left.into())).unwrap_or(u32::MAX).min(self.loan_max);
        let promised = u32::try_from(state.ready.len()).unwrap_or(LOAN_MAX) + state.credit;
        let more = 1 + state.loan.renew(promised.saturating_sub(1), desired) - promised;
        state.credit += more;
        state.is_client_waiting = state.ready.is_empty();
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
        BlobError, BudgetUsage, CHUNK_BYTES, ChunkReceiver, ChunkSender, IDLE_TIMEOUT, LOAN_MAX,
        ReadAhead, download_channel,
    };
    use quorate_base::env::{Clock, OsClock};

    /// A download with an infinitely fast reader.
    struct FastDownload {
        sender: ChunkSender,
        receiver: ChunkReceiver,
    }

    impl FastDownload {
        fn from_budget(memory: &Arc<ReadAhead>, chunks: u64) -> Self {
            let (sender, receiver) =
                download_channel(memory, Arc::new(OsClock::new()), chunks * CHUNK_BYTES as u64);
            Self { sender, receiver }
        }

        /// Takes one chunk as the client, and returns the number of chunks that are then buffered.
        fn take(&mut self) -> usize {
            let mut next = Box::pin(self.receiver.next());
            let early = next.as_mut().now_or_never();
            while self.sender.send(Bytes::from_static(b"chunk")).now_or_never().is_some() {}
            early.or_else(|| next.as_mut().now_or_never()).unwrap().unwrap().unwrap();
            self.sender.0.state.lock().ready.len()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn read_ahead_follows_the_client_rate() {
        let memory = ReadAhead::new(100);
        let mut fast = FastDownload::from_budget(&memory, 10_000);
        assert_eq!(fast.take(), LOAN_MAX as usize);

        for _ in 0..LOAN_MAX {
            tokio::time::advance(Duration::from_secs(10)).await;
            fast.take();
        }
        assert_eq!((fast.take(), *memory.usage.lock()), (0, BudgetUsage::default()));

        let ahead: Vec<usize> = (0..120).map(|_| fast.take()).collect();
        assert_eq!(ahead.last(), Some(&(LOAN_MAX as usize)));
    }

    #[tokio::test(start_paused = true)]
    async fn downloads_share_the_budget_fairly() {
        let memory = ReadAhead::new(40);
        let mut downloads: Vec<FastDownload> =
            (0..10).map(|_| FastDownload::from_budget(&memory, 10_000)).collect();

        let mut ahead = Vec::new();
        for _ in 0..2 * LOAN_MAX {
            ahead = downloads.iter_mut().map(FastDownload::take).collect();
            assert!(ahead.iter().sum::<usize>() <= 40, "{ahead:?}");
        }

        assert_eq!(ahead, [4; 10]);
        drop(downloads);
        assert_eq!(*memory.usage.lock(), BudgetUsage::default());
    }

    #[tokio::test(start_paused = true)]
    async fn paused_client_releases_its_loan_and_gets_every_byte_once() {
        let (memory, starts) = (ReadAhead::new(100), RefCell::new(Vec::new()));
        let FastDownload { sender, mut receiver } = FastDownload::from_budget(&memory, 10_000);
        let read = async |from: u64| {
            starts.borrow_mut().push(from);
            for byte in u8::try_from(from).unwrap()..20 {
                sender.send(Bytes::from(vec![byte])).await;
            }
            Err(BlobError::Full("end of test data".to_owned()))
        };
        let pause_after = async |bytes: usize| {
            if [2, 12].contains(&bytes) {
                OsClock::new().sleep(IDLE_TIMEOUT * 3).await;
                assert_eq!(*memory.usage.lock(), BudgetUsage::default());
            }
        };
        let client = async {
            let mut got = Vec::new();
            while let Ok(chunk) = receiver.next().await.unwrap() {
                got.extend(chunk);
                pause_after(got.len()).await;
            }
            assert!(receiver.next().await.is_none());
            got
        };

        let got = tokio::select! {
            biased;
            () = sender.fill(read) => panic!("the reader must not finish before its client"),
            got = client => got,
        };

        assert_eq!((got, starts.take()), ((0..20).collect(), vec![0, 2, 12]));
    }

    #[tokio::test(start_paused = true)]
    async fn reader_accepts_less_credit_while_the_client_waits() {
        let FastDownload { sender, mut receiver } =
            FastDownload::from_budget(&ReadAhead::new(0), 10);
        assert_eq!(sender.credit(4).now_or_never(), None);

        assert!(receiver.next().now_or_never().is_none());

        assert_eq!(sender.credit(4).now_or_never(), Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_reader_is_reported_as_an_error() {
        let FastDownload { sender, mut receiver } =
            FastDownload::from_budget(&ReadAhead::new(0), 10);

        drop(sender);

        assert!(receiver.next().await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn wide_downloads_leave_room_for_others() {
        let memory = ReadAhead::new(256);
        let mut downloads = [(); 6].map(|()| FastDownload::from_budget(&memory, 10_000));
        downloads.iter_mut().for_each(|download| download.receiver.widen(64));

        assert_eq!(downloads.each_mut().map(FastDownload::take), [64, 64, 42, 28, 19, 16]);
    }

    #[tokio::test(start_paused = true)]
    async fn loans_follow_a_budget_that_grows_and_shrinks() {
        let memory = ReadAhead::new(2);
        let mut downloads = [(); 2].map(|()| FastDownload::from_budget(&memory, 10_000));
        memory.grow(30);
        assert_eq!(downloads.each_mut().map(FastDownload::take), [16, 16]);

        memory.shrink(30);
        let ahead: Vec<_> = (0..20).map(|_| downloads.each_mut().map(FastDownload::take)).collect();

        assert_eq!(ahead.last(), Some(&[1, 1]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_body_borrows_little() {
        assert_eq!(FastDownload::from_budget(&ReadAhead::new(100), 2).take(), 2);
    }
}
