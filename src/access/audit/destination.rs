//! A destination of the audit log: a bounded queue of lines, and the worker that passes the lines
//! to a sink in batches.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, IntGaugeVec};
use tokio::sync::Notify;

use quorate_base::env::{Clock, Monotonic, NextStep, PerNode, Step, Worker, log, metrics};
use quorate_base::types::{ExponentialBackoff, counted};
use quorate_macros::boxed;

/// Maximum size of a batch in bytes. A longer line forms a batch of its own.
const BATCH_BYTES_MAX: usize = 1_000_000;
/// Time for which an idle worker collects lines before it delivers them.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// Delays between attempts to deliver to an unavailable sink.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Time for which a sink must keep failing before that counts as a fault.
const FAILURE_GRACE: Duration = Duration::from_secs(30);
/// Time for which dropped lines count as a fault.
const DROP_MEMORY: Duration = Duration::from_secs(15 * 60);

static DELIVERED: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_audit_lines_total",
        "Number of audit log lines delivered. The destination label is file or webhook.",
        &["destination"],
    )
});

static DROPPED: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_audit_lines_dropped_total",
        "Number of audit log lines lost. The destination label is file or webhook; reason is \
         queue_full, or rejected if the webhook rejected the content of a batch.",
        &["destination", "reason"],
    )
});

static FAILURES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_audit_failures_total",
        "Number of failed attempts to deliver a batch of audit log lines. The destination label \
         is file or webhook.",
        &["destination"],
    )
});

static QUEUED: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_audit_queue_bytes",
        "Size of the audit log lines that await delivery, in bytes. The destination label is file \
         or webhook.",
        &["destination"],
    )
});

/// The reason why a sink did not store a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SinkError {
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The sink will never accept this batch.
    #[error("{0}")]
    Rejected(String),
}

/// A place that stores audit lines.
#[async_trait]
pub trait Sink: Send + Sync + 'static {
    /// Returns the kind of sink, for metrics and messages.
    fn label(&self) -> &'static str;

    /// Returns the maximum number of lines in a batch.
    fn batch_lines_max(&self) -> usize;

    /// Stores a batch of complete lines.
    async fn write(&self, batch: Bytes) -> Result<(), SinkError>;
}

#[derive(Default)]
struct State {
    /// The undelivered lines, including those of the batch in flight.
    lines: VecDeque<Bytes>,
    bytes: usize,
    /// The number of lines dropped since the node started, and the time of the last drop.
    dropped: Option<(u64, Monotonic)>,
    /// The time since which the sink has been failing, and its last error.
    failure: Option<(Monotonic, SinkError)>,
}

/// A sink with its queue.
pub struct Destination {
    sink: Box<dyn Sink>,
    queue_bytes_max: usize,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    has_lines: Arc<Notify>,
    /// A lock that is held during a delivery, because shutdown delivers lines as well.
    delivery: tokio::sync::Mutex<()>,
}

impl Destination {
    /// Creates a destination whose queue holds at most `queue_bytes_max` bytes.
    pub fn new(sink: Box<dyn Sink>, queue_bytes_max: usize, clock: Arc<dyn Clock>) -> Self {
        // An alert on the increase of a counter needs the series to exist before the first drop.
        for reason in ["queue_full", "rejected"] {
            DROPPED.with_label_values(&[sink.label(), reason]).inc_by(0);
        }
        FAILURES.with_label_values(&[sink.label()]).inc_by(0);
        let (state, has_lines, delivery) = Default::default();
        Self { sink, queue_bytes_max, clock, state, has_lines, delivery }
    }

    /// Queues `line`, or drops it if the queue is full. An empty queue accepts a line of any size.
    pub(super) fn push(&self, line: Bytes) {
        let mut state = self.state.lock();
        let was_empty = state.lines.is_empty();
        if !was_empty && state.bytes + line.len() > self.queue_bytes_max {
            return self.count_dropped(&mut state, 1, "queue_full");
        }
        state.bytes += line.len();
        state.lines.push_back(line);
        drop(state);
        if was_empty {
            self.has_lines.notify_one();
        }
    }

    fn count_dropped(&self, state: &mut State, lines: usize, reason: &'static str) {
        let (destination, now) = (self.sink.label(), self.clock.monotonic());
        if state.dropped.is_none_or(|(_, last)| now.since(last) > DROP_MEMORY) {
            log::error!(destination, reason, "began to drop audit log lines");
        }
        DROPPED.with_label_values(&[destination, reason]).inc_by(lines as u64);
        state.dropped = Some((state.dropped.map_or(0, |(total, _)| total) + lines as u64, now));
    }

    /// Returns the oldest lines that fit into one batch.
    fn next_batch(&self) -> Vec<Bytes> {
        let (state, mut bytes) = (self.state.lock(), 0);
        let lines = state.lines.iter().take(self.sink.batch_lines_max());
        let fitting = lines.take_while(|line| {
            let is_first = bytes == 0;
            bytes += line.len();
            is_first || bytes <= BATCH_BYTES_MAX
        });
        fitting.cloned().collect()
    }

    /// Delivers one batch, and returns the number of lines that are still queued.
    pub(super) async fn deliver(&self) -> Result<usize, SinkError> {
        let _delivery = self.delivery.lock().await;
        let batch = self.next_batch();
        if batch.is_empty() {
            return Ok(0);
        }
        let body = Bytes::from(batch.concat());
        let (destination, bytes) = (self.sink.label(), body.len());
        let result = self.sink.write(body).await;
        let mut state = self.state.lock();
        if !matches!(result, Err(SinkError::Unavailable(_))) {
            state.lines.drain(..batch.len());
            state.bytes -= bytes;
        }
        QUEUED.with_label_values(&[destination]).set(state.bytes.try_into().unwrap_or(i64::MAX));
        let Err(error) = result else {
            DELIVERED.with_label_values(&[destination]).inc_by(batch.len() as u64);
            if state.failure.take().is_some() {
                log::info!(destination, "resumed the delivery of the audit log");
            }
            return Ok(state.lines.len());
        };
        FAILURES.with_label_values(&[destination]).inc();
        if matches!(error, SinkError::Rejected(_)) {
            self.count_dropped(&mut state, batch.len(), "rejected");
        }
        if state.failure.is_none() {
            log::warn!(destination, %error, "failed to deliver the audit log");
        }
        let since = state.failure.as_ref().map_or_else(|| self.clock.monotonic(), |it| it.0);
        state.failure = Some((since, error.clone()));
        Err(error)
    }

    /// Delivers lines until the queue is empty. The caller must limit the time that this takes.
    #[boxed]
    pub async fn flush(&self) {
        loop {
            match self.deliver().await {
                Ok(0) => return,
                Ok(_) | Err(SinkError::Rejected(_)) => {}
                Err(SinkError::Unavailable(_)) => self.clock.sleep(BACKOFF.first()).await,
            }
        }
    }

    /// Returns the number of undelivered lines.
    pub fn queued_lines(&self) -> usize {
        self.state.lock().lines.len()
    }

    /// Describes the fault of this destination, if it recently dropped lines or keeps failing.
    pub fn fault(&self) -> Option<String> {
        let (state, now, label) = (self.state.lock(), self.clock.monotonic(), self.sink.label());
        let dropped = state.dropped.filter(|(_, last)| now.since(*last) <= DROP_MEMORY);
        let dropped = dropped.map(|(total, _)| counted(total, "line"));
        match (dropped, &state.failure) {
            (Some(lines), Some((_, error))) => Some(format!(
                "has dropped {lines} of its audit log because its {label} fails: {error}"
            )),
            (Some(lines), None) => {
                Some(format!("has dropped {lines} of its audit log, which its {label} lacks"))
            }
            (None, Some((since, error))) if now.since(*since) >= FAILURE_GRACE => {
                Some(format!("cannot deliver its audit log to its {label}: {error}"))
            }
            (None, _) => None,
        }
    }

    /// Returns the worker that delivers the lines.
    pub fn worker(self: &Arc<Self>, name: &'static str) -> Worker {
        let step: Step<(Arc<Self>, Duration)> = |(destination, retry_delay)| {
            async move {
                let result = destination.deliver().await;
                let delay = std::mem::replace(retry_delay, BACKOFF.first());
                let next = match &result {
                    Ok(0) => NextStep::called(&destination.has_lines).gathering(BATCH_DELAY),
                    Ok(lines) if destination.is_worth_waiting(*lines) => {
                        NextStep::after(BATCH_DELAY)
                    }
                    Ok(_) | Err(SinkError::Rejected(_)) => NextStep::now(),
                    Err(SinkError::Unavailable(_)) => {
                        *retry_delay = BACKOFF.after(delay);
                        NextStep::after(delay)
                    }
                };
                Some(next.with_error_of(&result))
            }
            .boxed()
        };
        Worker::new(name, NextStep::now(), (Arc::clone(self), BACKOFF.first()), step)
    }

    /// Returns whether a queue of `lines` lines is so short that the next batch should wait for
    /// more.
    fn is_worth_waiting(&self, lines: usize) -> bool {
        let bytes_max = BATCH_BYTES_MAX.min(self.queue_bytes_max / 4);
        lines < self.sink.batch_lines_max() && self.state.lock().bytes < bytes_max
    }
}
