//! The writer of all lanes of one connection. A lane is a long-lived stream that many small
//! requests share.
//!
//! A sender queues its frame, and wakes the writer once the other ready tasks of its thread have
//! run. The writer then passes all queued requests and responses to QUIC together, so that they
//! share packets and one system call.
//!
//! A batch is only a sequence of ordinary frames, each with its own deadline and outcome. One
//! message with one response would make every request wait for the slowest. Successive batches take
//! turns on the lanes, so that one lost packet does not stall all requests. QUIC's ACK frequency
//! extension would save further packets, but no measurable CPU time.
//!
//! # Invariants
//! 1. A frame never waits for a timer, or for the response to another request.
//! 2. Every sender wakes the writer from its own thread, so a blocked thread does not hold back the
//!    frames of other threads.
//! 3. A lane that waits for its flow control window does not stop the other lanes.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::mpsc;
use tokio::task::{coop, yield_now};

use super::metrics;
use super::stream::{Frame, StreamWriter, pack};
use quorate_base::env::wake_deferred;

/// Capacity of a lane's queue, in frames. While it is full, callers wait until their deadline, and
/// handlers wait while holding their permits.
pub(super) const LANE_QUEUE_CAPACITY: usize = 128;

/// The future that writes the frames of one lane.
pub(super) type Lane = BoxFuture<'static, ()>;

/// Handle of a connection's writer task.
pub(super) struct LaneWriter {
    new_lanes: mpsc::Sender<Lane>,
    waker: RwLock<Waker>,
    passes: AtomicUsize,
}

impl LaneWriter {
    /// Creates a writer, and the receiver to pass to [`LaneWriter::run`].
    pub(super) fn new() -> (Self, mpsc::Receiver<Lane>) {
        let (new_lanes, receiver) = mpsc::channel(1);
        let waker = RwLock::new(Waker::noop().clone());
        (Self { new_lanes, waker, passes: AtomicUsize::new(0) }, receiver)
    }

    /// Adds the response half of a lane that the peer has opened, and returns its queue.
    pub(super) async fn add_lane(&self, stream: StreamWriter) -> mpsc::Sender<Frame> {
        let (frames, queue) = mpsc::channel(LANE_QUEUE_CAPACITY);
        // If the connection has closed, dropping the lane closes its queue.
        drop(self.new_lanes.send(write_frames(None, queue, stream, |_| ()).boxed()).await);
        frames
    }

    /// Schedules a pass over all lanes. A sender must call this method after it has queued a frame.
    pub(super) fn schedule(&self) {
        wake_deferred(&self.waker.read());
    }

    /// Returns the number of passes so far, which stays the same while a batch accumulates.
    pub(super) fn passes(&self) -> usize {
        self.passes.load(Ordering::Relaxed)
    }

    /// Writes `lanes` and all lanes that are added later, until the future is dropped.
    pub(super) async fn run(&self, mut lanes: Vec<Lane>, mut new_lanes: mpsc::Receiver<Lane>) {
        poll_fn(|context| {
            if !self.waker.read().will_wake(context.waker()) {
                self.waker.write().clone_from(context.waker());
            }
            self.passes.fetch_add(1, Ordering::Relaxed);
            while let Poll::Ready(Some(lane)) = new_lanes.poll_recv(context) {
                lanes.push(lane);
            }
            lanes.retain_mut(|lane| lane.poll_unpin(context).is_pending());
            Poll::<()>::Pending
        })
        .await;
    }
}

/// Writes queued frames until the queue closes or the stream fails. It must run within
/// [`LaneWriter::run`]. `shrink` may change each batch before it is written.
pub(super) async fn write_frames(
    first: Option<Frame>,
    mut queue: mpsc::Receiver<Frame>,
    mut stream: StreamWriter,
    shrink: impl Fn(&mut [Frame]),
) {
    let mut batch: Vec<Frame> = first.into_iter().collect();
    loop {
        poll_fn(|_| take_queued(&mut queue, &mut batch)).await;
        if batch.is_empty() {
            return stream.finish();
        }
        metrics::record_batch(batch.len());
        shrink(&mut batch);
        let mut chunks = pack(batch.drain(..));
        if stream.write(&mut chunks).await.is_err() {
            return;
        }
        if !queue.is_empty() {
            // A queue that other threads keep filling must not starve the other lanes.
            yield_now().await;
        }
    }
}

/// Moves the queued frames to `batch`, and is ready if there is a frame or the queue has closed.
/// It registers no waker, because the queue would wake the writer for the first frame of a batch.
fn take_queued(queue: &mut mpsc::Receiver<Frame>, batch: &mut Vec<Frame>) -> Poll<()> {
    // An exhausted task budget would otherwise look like an empty queue.
    let taken = coop::unconstrained(queue.recv_many(batch, LANE_QUEUE_CAPACITY)).now_or_never();
    if taken.is_none() && batch.is_empty() { Poll::Pending } else { Poll::Ready(()) }
}
