//! A lane, which schedules the deliveries of one subscription of one bucket.
//!
//! The lane takes rows from two sources. The write hook announces fresh rows, which have priority.
//! A *sweep* of the outbox index finds all other rows, oldest first, including those that failed.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, pending, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::Semaphore;

use crate::handles::ChangeDelivery;
use quorate_base::env::{Clock, Monotonic, log};
use quorate_base::types::{ExponentialBackoff, Key, invariant};
use quorate_catalog::Catalog;
use quorate_catalog::recording::{FreshRow, IndexEntry, LaneId, LaneMailbox, read_page};
use quorate_catalog::stored::{ObjectRow, object_row_of};
use quorate_cluster::tables::RowKey;
use quorate_registry::BucketRecord;
use quorate_store::KeyRange;

use super::acknowledgements::{Acknowledgement, AcknowledgementQueue, BATCH_KEYS};
use super::census::{Responsibility, is_overdue};
use super::delivery::Delivery;
use super::drain::{DrainError, KeyDrain, object_of};

/// The maximum number of keys whose changes a lane delivers concurrently.
const CONCURRENT_KEYS: usize = 32;
/// The number of those keys that a sweep may use, so that failing keys cannot block fresh ones.
const SWEEP_KEYS: usize = 24;
/// The number of index entries that a sweep reads at once.
const SWEEP_PAGE_ROWS: usize = 512;
/// The maximum number of rows that wait in each of the lane's queues.
const QUEUED_MAX: usize = 4096;
/// The delay before a fresh row is read. An earlier read could interrupt the writer's Paxos round.
const SETTLE_DELAY: Duration = Duration::from_millis(15);
/// The shortest interval at which a lane takes fresh rows from its mailbox. The rows of one interval
/// are read together, and do not wake the lane. An idle lane takes a row immediately.
const MAIL_INTERVAL: Duration = Duration::from_millis(25);
/// The number of times that a fresh row is read again while its write is not decided.
const SETTLE_ATTEMPTS: u8 = 8;
/// The maximum number of acknowledgements in flight. They do not count as keys, because a batch
/// must start at once. Each takes as long as a client's write, so the lane keeps up with about this
/// many writers.
const CONCURRENT_ACKNOWLEDGEMENTS: usize = 8 * BATCH_KEYS;
/// The number of consecutive failures after which the lane pauses.
const FAILURES_PER_PAUSE: u32 = 32;
/// The lengths of consecutive pauses after failures.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// The minimum time for which the lane remembers a key's progress, and the number of keys that it
/// remembers at least.
const PROGRESS_RETENTION: Duration = Duration::from_secs(30);
const PROGRESS_KEYS: usize = 16_384;

/// A row whose changes must be delivered.
struct Job {
    row: RowKey,
    /// The sequencer that the row is expected to reach, or zero.
    expected: u64,
    attempts: u8,
    /// The index entry from which a sweep took the row.
    indexed: Option<Box<IndexEntry>>,
}

impl Job {
    const fn of(row: RowKey) -> Self {
        Self { row, expected: 0, attempts: 0, indexed: None }
    }
}

/// The result of one task of the lane.
enum Finished {
    Drain(Job, Box<KeyDrain>, Result<(), DrainError>),
    Acknowledgement,
}

/// The sequencers up to which keys were recently delivered. They prevent duplicates until the
/// acknowledgement is committed.
#[derive(Default)]
struct Progress {
    current: BTreeMap<Bytes, u64>,
    previous: BTreeMap<Bytes, u64>,
    expires: Option<Monotonic>,
}

impl Progress {
    fn of(&self, key: &Bytes) -> u64 {
        self.current.get(key).or_else(|| self.previous.get(key)).copied().unwrap_or(0)
    }

    fn record(&mut self, key: Bytes, sequencer: u64, now: Monotonic) {
        if self.current.len() >= PROGRESS_KEYS || self.expires.is_none_or(|time| time <= now) {
            self.previous = std::mem::take(&mut self.current);
            self.expires = Some(now + PROGRESS_RETENTION);
        }
        self.current.insert(key, sequencer);
    }
}

/// The dependencies of a lane.
pub(super) struct LaneParts {
    pub(super) catalog: Catalog,
    pub(super) delivery: Arc<dyn Delivery>,
    pub(super) id: LaneId,
    pub(super) mailbox: Arc<LaneMailbox>,
    /// The limit on concurrent deliveries that all lanes of the target share.
    pub(super) permits: Arc<Semaphore>,
}

/// The state of a running lane.
pub(super) struct Lane {
    parts: LaneParts,
    clock: Arc<dyn Clock>,
    /// The time until which the lane ignores its mailbox, if it has recently taken fresh rows.
    next_mail: Option<Monotonic>,
    /// Fresh rows, with the time at which they may be read.
    settling: VecDeque<(Monotonic, Job)>,
    /// The rows of the current sweep, and the part of the index that it has not read yet.
    swept: VecDeque<Job>,
    unswept: Option<KeyRange>,
    acknowledgements: AcknowledgementQueue,
    /// The acknowledgements in flight, and one drain for each key in `busy`.
    running: FuturesUnordered<BoxFuture<'static, Finished>>,
    /// The keys that are being drained, with the rows of each that arrived in the meantime.
    busy: BTreeMap<Bytes, Vec<Job>>,
    progress: Progress,
    consecutive_failures: u32,
    paused_until: Monotonic,
}

impl Lane {
    /// Runs a lane until its task is cancelled.
    pub(super) async fn run(parts: LaneParts) {
        let clock = Arc::clone(&parts.catalog.coordinator().context().clock);
        let mut lane = Self {
            paused_until: clock.monotonic(),
            parts,
            clock,
            next_mail: None,
            settling: VecDeque::new(),
            swept: VecDeque::new(),
            unswept: None,
            acknowledgements: AcknowledgementQueue::default(),
            running: FuturesUnordered::new(),
            busy: BTreeMap::new(),
            progress: Progress::default(),
            consecutive_failures: 0,
        };
        loop {
            let catalog = &lane.parts.catalog;
            match Responsibility::for_lane(catalog, lane.parts.id) {
                Some(mut responsibility) => {
                    lane.take_mail(&mut responsibility);
                    lane.continue_sweep(&mut responsibility).await;
                    lane.start_tasks(&responsibility.bucket);
                }
                None => lane.discard_work(),
            }
            if let Some(finished) = lane.wait().await {
                lane.finish(finished);
            }
            // The tasks of a batch finish together, and one pass of the loop serves them all.
            while let Some(Some(finished)) = lane.running.next().now_or_never() {
                lane.finish(finished);
            }
        }
    }

    /// Forgets the queued rows of a lane that cannot deliver now. A later sweep finds them again.
    fn discard_work(&mut self) {
        self.parts.mailbox.inbox.lock().fresh.clear();
        self.next_mail = None;
        self.settling.clear();
        self.swept.clear();
        self.acknowledgements = AcknowledgementQueue::default();
        self.unswept = None;
    }

    fn take_mail(&mut self, responsibility: &mut Responsibility) {
        let now = self.clock.monotonic();
        if self.next_mail.is_some_and(|time| now < time) {
            return;
        }
        let is_sweeping = self.unswept.is_some() || !self.swept.is_empty();
        let mut inbox = self.parts.mailbox.inbox.lock();
        let fresh = std::mem::take(&mut inbox.fresh);
        if !is_sweeping {
            self.swept.extend(inbox.reported.drain(..).map(Job::of));
            self.unswept = std::mem::take(&mut inbox.needs_sweep).then(|| self.parts.id.range());
        }
        drop(inbox);
        self.next_mail = (!fresh.is_empty()).then_some(now + MAIL_INTERVAL);
        for FreshRow { row, sequencer } in fresh {
            if responsibility.is_mine(&row) {
                self.settle(Job { expected: sequencer, ..Job::of(row) }, now);
            }
        }
    }

    fn settle(&mut self, job: Job, now: Monotonic) {
        if self.settling.len() < QUEUED_MAX {
            self.settling.push_back((now + SETTLE_DELAY, job));
        }
    }

    /// Reads the next page of the index once the previous one has been started.
    async fn continue_sweep(&mut self, responsibility: &mut Responsibility) {
        let Some(range) = self.unswept.take_if(|_| self.swept.is_empty()) else { return };
        let rows = self.parts.catalog.coordinator().replica().rows();
        // After an error, the next census requests another sweep.
        let Ok((entries, rest)) = read_page(rows, range, SWEEP_PAGE_ROWS).await else { return };
        let now = self.clock.wall();
        self.unswept = rest;
        for entry in entries {
            if is_overdue(entry.oldest, now) && responsibility.is_mine(&entry.row) {
                let row = entry.row.clone();
                self.swept.push_back(Job { indexed: Some(Box::new(entry)), ..Job::of(row) });
            }
        }
    }

    /// Returns whether a full batch of acknowledgements can start.
    fn can_acknowledge(&self) -> bool {
        self.running.len() - self.busy.len() + BATCH_KEYS <= CONCURRENT_ACKNOWLEDGEMENTS
    }

    /// Returns whether another key can be drained. ChangeDelivery wait for due acknowledgements, because
    /// the lane would otherwise forget its progress and send duplicates.
    fn can_drain(&self, now: Monotonic) -> bool {
        self.busy.len() < CONCURRENT_KEYS
            && self.acknowledgements.next_due().is_none_or(|due| now < due)
    }

    fn start_tasks(&mut self, bucket: &Arc<BucketRecord>) {
        let now = self.clock.monotonic();
        while self.can_acknowledge()
            && let Some(batch) = self.acknowledgements.pop_due(now)
        {
            batch.into_iter().for_each(|acknowledgement| self.acknowledge(acknowledgement));
        }
        while self.paused_until <= now && self.can_drain(now) {
            let job = match self.settling.front() {
                Some((time, _)) if *time <= now => self.settling.pop_front().map(|(_, job)| job),
                _ if self.busy.len() < SWEEP_KEYS => self.swept.pop_front(),
                _ => None,
            };
            let Some(job) = job else { return };
            self.start_drain(bucket, job);
        }
    }

    fn acknowledge(&mut self, Acknowledgement { object, through }: Acknowledgement) {
        // A later acknowledgement of the same key covers this one.
        if self.progress.of(&object.sort) > through {
            return;
        }
        let (catalog, lane) = (self.parts.catalog.clone(), self.parts.id);
        self.running.push(Box::pin(async move {
            let row = object_row_of(&object);
            let result =
                catalog.outboxes().acknowledge::<ObjectRow>(lane, &row, through, None).await;
            if let Err(error) = result {
                log::debug!(%error, "acknowledgement of a change failed and will be retried");
            }
            Finished::Acknowledgement
        }));
    }

    fn start_drain(&mut self, bucket: &Arc<BucketRecord>, job: Job) {
        let Some(object) = object_of(&job.row) else { return };
        let Ok(key) = Key::new(object.sort.clone()) else { return };
        if let Some(waiting) = self.busy.get_mut(&object.sort) {
            waiting.retain(|other| other.row != job.row);
            if waiting.len() < CONCURRENT_KEYS {
                waiting.push(job);
            }
            return;
        }
        self.busy.insert(object.sort.clone(), Vec::new());
        let mut drain = Box::new(KeyDrain {
            catalog: self.parts.catalog.clone(),
            delivery: Arc::clone(&self.parts.delivery),
            lane: self.parts.id,
            bucket: Arc::clone(bucket),
            delivered: self.progress.of(&object.sort),
            object,
            key,
            needs_acknowledgement: false,
            observed: 0,
            made_progress: false,
        });
        let permits = Arc::clone(&self.parts.permits);
        self.running.push(Box::pin(async move {
            let _permit = permits.acquire().await;
            let result = drain.run(&job.row).await;
            let found_nothing = !drain.made_progress && !drain.needs_acknowledgement;
            if let (Ok(()), true, Some(entry)) = (&result, found_nothing, &job.indexed) {
                // A failure only leaves the entry for the next sweep.
                drop(drain.catalog.outboxes().remove_stale_index_entry(entry).await);
            }
            Finished::Drain(job, drain, result)
        }));
    }

    /// Returns the time at which queued work can start, if the lane has capacity for it.
    fn next_start(&self) -> Option<Monotonic> {
        let can_drain = self.can_drain(self.clock.monotonic());
        let can_sweep =
            self.busy.len() < SWEEP_KEYS && (self.unswept.is_some() || !self.swept.is_empty());
        let times = [
            self.next_mail,
            self.acknowledgements.next_due().filter(|_| self.can_acknowledge()),
            self.settling
                .front()
                .filter(|_| can_drain)
                .map(|(time, _)| self.paused_until.max(*time)),
            (can_drain && can_sweep).then_some(self.paused_until),
        ];
        times.into_iter().flatten().min()
    }

    /// Waits for a task to finish, for mail, or for the time at which queued work can start.
    async fn wait(&mut self) -> Option<Finished> {
        let timer =
            self.next_start().map_or_else(|| pending().boxed(), |it| self.clock.sleep_until(it));
        let mail = pin!(match self.next_mail {
            None => Either::Left(self.parts.mailbox.wake.notified()),
            Some(_) => Either::Right(pending()),
        });
        let running = &mut self.running;
        let finished = pin!(async {
            match running.next().await {
                Some(finished) => finished,
                None => pending().await,
            }
        });
        match select(finished, select(mail, timer)).await {
            Either::Left((finished, _)) => Some(finished),
            Either::Right(_) => None,
        }
    }

    fn finish(&mut self, finished: Finished) {
        let Finished::Drain(job, drain, result) = finished else { return };
        let now = self.clock.monotonic();
        let KeyDrain { object, delivered, needs_acknowledgement, observed, made_progress, .. } =
            *drain;
        invariant!(self.busy.contains_key(&object.sort), "two drains of one key ran at once");
        for waiting in self.busy.remove(&object.sort).unwrap_or_default() {
            self.settle(waiting, now);
        }
        if delivered > 0 {
            self.progress.record(object.sort.clone(), delivered, now);
        }
        if needs_acknowledgement {
            self.acknowledgements.push(Acknowledgement { object, through: delivered }, now);
        }
        if made_progress {
            (self.consecutive_failures, self.paused_until) = (0, now);
            self.parts.mailbox.inbox.lock().error = None;
        }
        match result {
            Ok(()) if observed < job.expected && job.attempts < SETTLE_ATTEMPTS => {
                self.settle(Job { attempts: job.attempts + 1, ..job }, now);
            }
            Ok(()) => {}
            Err(error) => self.record_failure(&error, now),
        }
    }

    fn record_failure(&mut self, error: &DrainError, now: Monotonic) {
        log::debug!(%error, "delivery of a change failed and will be retried");
        self.parts.mailbox.inbox.lock().error = Some(error.to_string());
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        if self.consecutive_failures.is_multiple_of(FAILURES_PER_PAUSE) {
            let earlier_pauses = self.consecutive_failures / FAILURES_PER_PAUSE - 1;
            self.paused_until = now + BACKOFF.delay(earlier_pauses);
        }
    }
}
