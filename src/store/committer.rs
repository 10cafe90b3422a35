//! Group commit. It combines many small batches into one synced write, and keeps an in-memory
//! overlay of the pending rows, which are queued but not yet durable.
//!
//! A commit starts as soon as a batch is queued, so groups grow only while the disk or the async
//! threads are busy. Delaying writes to share more syncs saves no measurable CPU time.
//!
//! # Invariants
//! 1. Batches reach the metadata store in the order in which their updates were decided.
//! 2. A pending row stays in the overlay until its value can be read from the metadata store.
//! 3. An update that read a pending row completes only after that row is durable, and fails if that
//!    row's commit fails. A failed group therefore also fails every batch queued behind it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use prometheus::IntGauge;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use super::commit_history::CommitHistory;
use super::driver::QueuedWriter;
use super::error::StoreError;
use super::meta::{Batch, Cached, Durability, Family, KeyRange, MetaStore, Operation};
use super::metrics::{COMMIT_GROUPS, COMMIT_LATENCY, COMMIT_QUEUE, COMMITS};
use super::scan_cache::{ScanCache, ScanNumber, ScanSummaries, ScanSummary};
use quorate_base::codec::Crc32c;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::timeline::{self, Resource};
use quorate_base::env::{LOCK_WAIT_MAX, leave_runtime, log};
use quorate_base::types::{SortedMap, invariant};

/// Number of striped key locks. Updates of two keys on the same stripe wait for each other.
const LOCK_STRIPES: usize = 256;

/// Limits of the group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitLimits {
    /// Maximum number of batches in one synced write. Default: 1,024.
    pub group_count_max: usize,
    /// Maximum bytes of keys and values in one synced write. A single batch may exceed it. Default:
    /// 4 MiB.
    pub group_bytes_max: usize,
    /// Maximum number of queued updates that are not yet durable. Further updates wait. Default:
    /// 8,192.
    pub queue_count_max: usize,
}

impl Default for CommitLimits {
    fn default() -> Self {
        Self { group_count_max: 1024, group_bytes_max: 4 << 20, queue_count_max: 8192 }
    }
}

type Reply = oneshot::Sender<Result<(), StoreError>>;

/// The commit that must finish before an update returns.
pub(super) enum CommitWait {
    /// Every value that the update read is already durable.
    Nothing,
    /// A commit is in progress.
    Commit(oneshot::Receiver<Result<(), StoreError>>),
}

impl CommitWait {
    pub(super) async fn done(self) -> Result<(), StoreError> {
        match self {
            Self::Nothing => Ok(()),
            Self::Commit(receiver) => {
                let _wait = timeline::wait(Resource::MetadataWrite);
                receiver.await.unwrap_or(Err(StoreError::Stopping))
            }
        }
    }
}

/// The newest value of a row, with the number of its batch if the value is still pending.
pub(super) struct ObservedRow {
    pub(super) value: Option<Bytes>,
    family: Family,
    pub(super) pending: Option<u64>,
    failures: u64,
}

struct PendingRow {
    number: u64,
    value: Option<Bytes>,
}

struct QueuedBatch {
    number: u64,
    batch: Batch,
    reply: Reply,
    /// The queue permit, released when the batch is durable or has failed.
    _permit: OwnedSemaphorePermit,
}

#[derive(Default)]
struct State {
    queue: VecDeque<QueuedBatch>,
    overlay: SortedMap<Family, BTreeMap<Bytes, PendingRow>>,
    /// For each column family, the number of the last batch that wrote to it or depended on one of
    /// its rows.
    touched: SortedMap<Family, u64>,
    scan_cache: ScanSummaries,
    watchers: Vec<(u64, Reply)>,
    /// The callers whose batches are durable, until they are woken.
    committed: Vec<(Reply, OwnedSemaphorePermit)>,
    enqueued: u64,
    durable: u64,
    failures: u64,
    failure: Option<StoreError>,
    stopped: Option<StoreError>,
    running: bool,
}

impl State {
    fn check_running(&self) -> Result<(), StoreError> {
        self.stopped.clone().map_or(Ok(()), Err)
    }

    /// Returns an error if `observed` is a pending value and a commit has failed since it was read.
    fn check_dependency(&self, observed: &ObservedRow) -> Result<(), StoreError> {
        if observed.pending.is_some() && observed.failures != self.failures {
            return Err(self.failure.clone().unwrap_or(StoreError::Stopping));
        }
        Ok(())
    }

    fn add_to_overlay(&mut self, number: u64, batch: &Batch) {
        for operation in batch.operations() {
            let (family, key, value) = match operation {
                Operation::Put { family, key, value } => (family, key, Some(value.clone())),
                Operation::Delete { family, key } => (family, key, None),
                // No update depends on a sum, so the overlay omits pending additions.
                Operation::Add { .. } => continue,
            };
            let rows = self.overlay.entry(*family).or_default();
            rows.insert(key.clone(), PendingRow { number, value });
            self.touched.insert(*family, number);
            self.scan_cache.record_write(*family, key);
        }
    }

    /// Removes the rows of a durable batch from the overlay, unless a newer batch has overwritten
    /// them.
    fn remove_from_overlay(&mut self, through: u64, batch: &Batch) {
        for operation in batch.operations() {
            let (Operation::Put { family, key, .. } | Operation::Delete { family, key }) =
                operation
            else {
                continue;
            };
            let Some(rows) = self.overlay.get_mut(family) else { continue };
            if rows.get(key).is_some_and(|row| row.number <= through) {
                rows.remove(key);
            }
        }
    }
}

/// The group commit state shared by callers and the commit task.
pub(super) struct Committer {
    meta: Arc<dyn MetaStore>,
    limits: CommitLimits,
    stripes: Vec<Mutex<()>>,
    state: Mutex<State>,
    queue_capacity: Arc<Semaphore>,
    wake: Arc<Notify>,
    /// The gauge of this committer's node. A caller may run on behalf of another node.
    queue_gauge: IntGauge,
    pub(super) history: OnceLock<Arc<CommitHistory>>,
}

impl Committer {
    pub(super) fn new(meta: Arc<dyn MetaStore>, limits: CommitLimits) -> Self {
        Self {
            meta,
            limits,
            stripes: (0..LOCK_STRIPES).map(|_| Mutex::new(())).collect(),
            state: Mutex::new(State::default()),
            queue_capacity: Arc::new(Semaphore::new(limits.queue_count_max.max(1))),
            wake: Arc::default(),
            queue_gauge: COMMIT_QUEUE.clone(),
            history: OnceLock::new(),
        }
    }

    pub(super) fn meta(&self) -> &Arc<dyn MetaStore> {
        &self.meta
    }

    /// Waits for a permit to queue one more batch.
    pub(super) async fn queue_capacity(&self) -> Result<OwnedSemaphorePermit, StoreError> {
        match Arc::clone(&self.queue_capacity).acquire_owned().await {
            Ok(permit) => Ok(permit),
            Err(_closed) => Err(self.state.lock().stopped.clone().unwrap_or(StoreError::Stopping)),
        }
    }

    /// Returns the error that stopped the committer, if any.
    pub(super) fn stopped(&self) -> Option<StoreError> {
        // Every vote asks, so a running committer answers without its lock.
        self.queue_capacity.is_closed().then(|| self.state.lock().stopped.clone())?
    }

    /// Fails all queued and future batches. The group that is being written is not acknowledged.
    pub(super) fn stop(&self, error: StoreError) {
        self.fail(Group::default(), error);
    }

    /// Returns the number of updates that hold a queue permit and are not yet durable.
    pub(super) fn waiting(&self) -> usize {
        self.limits.queue_count_max.saturating_sub(self.queue_capacity.available_permits())
    }

    pub(super) fn oldest_pending(&self) -> Option<u64> {
        (self.waiting() > 0).then(|| self.state.lock().durable + 1)
    }

    /// Returns the number of the last batch that touched `family`, or `None` if that batch is not
    /// yet durable.
    pub(super) fn last_durable_batch(&self, family: Family) -> Option<u64> {
        let state = self.state.lock();
        let touched = state.touched.get(&family).copied().unwrap_or_default();
        (touched <= state.durable).then_some(touched)
    }

    /// Returns the scan cache for a scan of `range`. The scan must start after this call.
    pub(super) fn scan_cache_for(
        &self,
        family: Family,
        range: &KeyRange,
    ) -> impl ScanCache + use<'_> {
        let State { overlay, scan_cache, .. } = &mut *self.state.lock();
        let from = (Bound::Included(&range.start[..]), Bound::Unbounded);
        let pending = overlay.get(&family).into_iter().flat_map(|rows| rows.range::<[u8], _>(from));
        let number = scan_cache.begin(family, range.clone(), pending.map(|(key, _)| key));
        ScanCacheHandle { state: &self.state, number }
    }

    fn stripe_of(&self, key: &[u8]) -> &Mutex<()> {
        &self.stripes[usize::try_from(Crc32c::of(key).0).unwrap_or_default() % LOCK_STRIPES]
    }

    /// Blocks other updates of `key` and of the other keys on its stripe. Returns `None` if the lock
    /// stays taken, because its holder may be waiting for the disk.
    pub(super) fn try_lock_key(&self, key: &[u8]) -> Option<MutexGuard<'_, ()>> {
        self.stripe_of(key).try_lock_for(LOCK_WAIT_MAX)
    }

    /// Waits until the lock of `key` has been released. Blocks the calling thread.
    pub(super) fn wait_for_key_lock(&self, key: &[u8]) {
        drop(self.stripe_of(key).lock());
    }

    /// Waits until every update that currently holds a key lock has queued its batch.
    pub(super) fn wait_for_key_locks(&self) {
        for stripe in &self.stripes {
            drop(stripe.try_lock().unwrap_or_else(|| leave_runtime(|| stripe.lock())));
        }
    }

    /// Returns the pending value of a row if there is one, and otherwise its durable value.
    pub(super) fn newest(&self, family: Family, key: &[u8]) -> Result<ObservedRow, StoreError> {
        match self.pending(family, key)? {
            observed @ ObservedRow { pending: Some(_), .. } => Ok(observed),
            observed => Ok(ObservedRow { value: self.meta.get(family, key)?, ..observed }),
        }
    }

    /// Behaves like [`Committer::newest`], but returns `None` if it would have to read from disk.
    pub(super) fn newest_cached(
        &self,
        family: Family,
        key: &[u8],
    ) -> Result<Option<ObservedRow>, StoreError> {
        let observed = self.pending(family, key)?;
        if observed.pending.is_some() {
            return Ok(Some(observed));
        }
        Ok(match self.meta.get_cached(family, key)? {
            Cached::Known(value) => Some(ObservedRow { value, ..observed }),
            Cached::Unknown => None,
        })
    }

    /// Looks a row up in the overlay. A row leaves the overlay only after the metadata store has
    /// it, so it is safe to check the overlay first and the store second.
    fn pending(&self, family: Family, key: &[u8]) -> Result<ObservedRow, StoreError> {
        let state = self.state.lock();
        state.check_running()?;
        let row = state.overlay.get(&family).and_then(|rows| rows.get(key));
        let (value, pending) = (row.and_then(|row| row.value.clone()), row.map(|row| row.number));
        Ok(ObservedRow { value, family, pending, failures: state.failures })
    }

    /// Queues a batch that was computed from the value `observed`.
    pub(super) fn enqueue(
        &self,
        batch: Batch,
        observed: Option<&ObservedRow>,
        permit: OwnedSemaphorePermit,
    ) -> Result<CommitWait, StoreError> {
        let (reply, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        state.check_running()?;
        if let Some(observed) = observed {
            state.check_dependency(observed)?;
        }
        state.enqueued += 1;
        let number = state.enqueued;
        state.add_to_overlay(number, &batch);
        if let Some(observed) = observed {
            state.touched.insert(observed.family, number);
        }
        state.queue.push_back(QueuedBatch { number, batch, reply, _permit: permit });
        self.queue_gauge.inc();
        let was_running = std::mem::replace(&mut state.running, true);
        drop(state);
        if !was_running {
            self.wake.notify_one();
        }
        Ok(CommitWait::Commit(receiver))
    }

    /// Returns the commit to wait for when an update writes nothing. If the update read a pending
    /// value, this is the commit of that value.
    pub(super) fn watch(&self, observed: &ObservedRow) -> Result<CommitWait, StoreError> {
        let Some(number) = observed.pending else { return Ok(CommitWait::Nothing) };
        let mut state = self.state.lock();
        state.check_dependency(observed)?;
        if number <= state.durable {
            return Ok(CommitWait::Nothing);
        }
        let (reply, receiver) = oneshot::channel();
        state.watchers.push((number, reply));
        Ok(CommitWait::Commit(receiver))
    }

    fn next_group(&self) -> Option<Group> {
        let mut state = self.state.lock();
        let count = state.queue.len().min(self.limits.group_count_max);
        let (batches, waiting) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let mut group = Group { batches, waiting, ..Group::default() };
        let mut bytes = 0;
        while let Some(next) = state.queue.front() {
            bytes += next.batch.weight();
            let full = group.batches.len() >= self.limits.group_count_max.max(1);
            if full || (bytes > self.limits.group_bytes_max && !group.batches.is_empty()) {
                break;
            }
            let Some(next) = state.queue.pop_front() else { break };
            invariant!(next.number > group.through, "batch {} is out of order", next.number);
            group.through = next.number;
            group.batches.push(next.batch);
            group.waiting.push((next.reply, next._permit));
        }
        group.is_full = !state.queue.is_empty();
        (!group.batches.is_empty()).then_some(group)
    }

    fn finish(&self, group: Group) {
        record_group_metrics(&group);
        self.count_departures(group.batches.len());
        let mut state = self.state.lock();
        invariant!(
            state.durable < group.through && group.through <= state.enqueued,
            "the group through batch {} was committed out of order",
            group.through
        );
        state.durable = group.through;
        for batch in &group.batches {
            state.remove_from_overlay(group.through, batch);
        }
        invariant!(
            state.durable < state.enqueued || state.overlay.values().all(BTreeMap::is_empty),
            "the overlay retains a row although every batch is durable"
        );
        state.committed = group.waiting;
    }

    /// Completes the updates that wait for batches which are now durable.
    fn wake_callers(&self) {
        let mut state = self.state.lock();
        let (durable, committed) = (state.durable, std::mem::take(&mut state.committed));
        let watchers = state.watchers.extract_if(.., |(number, _)| *number <= durable).collect();
        let result = state.check_running();
        drop(state);
        send_results(committed, watchers, &result);
    }

    fn count_departures(&self, batches: usize) {
        self.queue_gauge.sub(i64::try_from(batches).unwrap_or(i64::MAX));
    }

    /// Returns the number of groups that have failed.
    pub(super) fn failures(&self) -> u64 {
        self.state.lock().failures
    }

    /// Fails `group` and every batch queued behind it, because those batches may depend on rows
    /// that will never be durable.
    fn fail(&self, group: Group, error: StoreError) {
        let mut waiting = group.waiting;
        let watchers = {
            let mut state = self.state.lock();
            waiting.extend(state.queue.drain(..).map(|next| (next.reply, next._permit)));
            state.overlay.clear();
            state.failures += 1;
            state.failure = Some(error.clone());
            if !matches!(error, StoreError::Full { .. }) {
                state.stopped.get_or_insert_with(|| error.clone());
                self.queue_capacity.close();
            }
            std::mem::take(&mut state.watchers)
        };
        self.count_departures(waiting.len());
        send_results(waiting, watchers, &Err(error));
    }
}

impl Drop for Committer {
    /// Removes the queued batches from the gauge, which the node's next run in this process inherits.
    fn drop(&mut self) {
        let queued = self.state.get_mut().queue.len();
        self.count_departures(queued);
    }
}

/// The scan cache handle of a scan in progress.
struct ScanCacheHandle<'a> {
    state: &'a Mutex<State>,
    number: ScanNumber,
}

impl ScanCache for ScanCacheHandle<'_> {
    fn find(&self, first: &[u8]) -> Option<ScanSummary> {
        self.state.lock().scan_cache.find(self.number, first)
    }

    fn leave(&self, first: Bytes, summary: ScanSummary) {
        self.state.lock().scan_cache.leave(self.number, first, summary);
    }
}

impl Drop for ScanCacheHandle<'_> {
    fn drop(&mut self) {
        self.state.lock().scan_cache.end(self.number);
    }
}

impl QueuedWriter for Committer {
    fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.wake)
    }

    /// Commits groups until one is not full. The next run starts from an async thread, so groups
    /// grow while those threads are busy, and neither a lone write nor a backlog waits.
    fn run(&self) {
        while let Some(mut group) = self.next_group() {
            let is_full = group.is_full;
            let timer = COMMIT_LATENCY.start_timer();
            let durability = match has_bug("skip-row-sync") {
                true => Durability::Derived,
                false => Durability::Synced,
            };
            let written = match self.history.get().filter(|_| durability == Durability::Synced) {
                Some(history) => history.commit(&*self.meta, &mut group.batches),
                None => self.meta.write(&group.batches, durability),
            };
            timer.observe_duration();
            match written {
                Ok(()) => self.finish(group),
                Err(error) => {
                    log::error!(%error, batches = group.batches.len(), "row commits failed");
                    self.fail(group, error.into_stopped());
                }
            }
            if !is_full {
                return;
            }
            self.wake_callers();
        }
    }

    fn after_run(&self) {
        self.wake_callers();
        if let Some(history) = self.history.get() {
            history.activity.note();
        }
        let mut state = self.state.lock();
        state.running = !state.queue.is_empty();
        if state.running {
            self.wake.notify_one();
        }
    }

    fn reject_all(&self) {
        self.stop(StoreError::Stopping);
    }
}

#[derive(Default)]
struct Group {
    through: u64,
    /// Whether a limit kept queued batches out of the group.
    is_full: bool,
    batches: Vec<Batch>,
    waiting: Vec<(Reply, OwnedSemaphorePermit)>,
}

fn record_group_metrics(group: &Group) {
    let batches = group.batches.len();
    COMMITS.inc_by(u64::try_from(batches).unwrap_or(u64::MAX));
    COMMIT_GROUPS.inc();
}

fn send_results(
    waiting: Vec<(Reply, OwnedSemaphorePermit)>,
    watchers: Vec<(u64, Reply)>,
    result: &Result<(), StoreError>,
) {
    let replies = waiting.into_iter().map(|(reply, _permit)| reply);
    for reply in replies.chain(watchers.into_iter().map(|(_, reply)| reply)) {
        // The send fails if the caller was cancelled. That does not affect the caller's batch.
        drop(reply.send(result.clone()));
    }
}
