//! Batches, in which the queued operations on one register share a Paxos round.
//!
//! A batch is a single [`RowChange`] that applies its operations in the order of their arrival. All
//! of them are in progress at the moment of the round, so any order is linearizable. Only the last
//! write is stored, and the earlier ones count as overwritten at once.
//!
//! # Invariants
//! 1. The operations of a batch share one outcome: all take effect, none does, or it is unknown.
//! 2. Each overwritten write gets a ballot of its own, so no later condition can match it.
//! 3. A batch runs in a detached task, so that a client that disconnects affects no other client.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::tables::quorum::level::ServiceLevel;
use crate::tables::replica::error::{Outcome, ReplicationError};
use crate::tables::replica::read::RowContents;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::Schema;
use crate::tables::replica::version::Version;
use quorate_base::consensus::{Ballot, Lineage};
use quorate_base::env::{Monotonic, PerNode, metrics, probe};
use quorate_base::types::invariant;

use super::Coordinator;
use super::operation::{
    OperationKind, PaxosOperation, PaxosReceipt, Resolution, RowChange, RowDecision,
};
use super::resolve::{LockedRun, Voters, busy_error};
use super::turns::Turn;

/// The maximum number of operations in one batch, and in the queue of one row.
const BATCH_OPERATIONS_MAX: usize = 128;
const QUEUED_OPERATIONS_MAX: usize = 4_096;

static SHARED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_strong_shared_rounds_total",
        "Number of key-value operations that shared a Paxos round with an earlier operation.",
    )
});

type OperationResult = Result<PaxosReceipt, ReplicationError>;

/// An operation that waits for a round.
struct Queued {
    operation: PaxosOperation,
    deadline: Monotonic,
    result: oneshot::Sender<OperationResult>,
}

/// The queues of the rows that have waiting operations. A task serves each queue until it is empty.
#[derive(Default)]
pub(super) struct BatchQueues(Mutex<BTreeMap<RowKey, VecDeque<Queued>>>);

impl BatchQueues {
    /// Removes the next batch from the queue of a row. Removes the queue if it is empty.
    fn take_batch(&self, row: &RowKey, too_late: Monotonic) -> Vec<Queued> {
        let (mut queues, mut batch) = (self.0.lock(), Vec::<Queued>::new());
        let Some(queue) = queues.get_mut(row) else { return batch };
        while batch.len() < BATCH_OPERATIONS_MAX {
            let Some(next) = queue.pop_front() else { break };
            let parameters = |it: &Queued| (it.operation.n, it.operation.era);
            if batch.first().is_some_and(|first| parameters(first) != parameters(&next)) {
                queue.push_front(next);
                break;
            }
            if next.deadline < too_late {
                drop(next.result.send(Err(busy_error())));
            } else if !next.result.is_closed() {
                batch.push(next);
            }
        }
        if batch.is_empty() {
            queues.remove(row);
        }
        batch
    }
}

/// Returns whether an operation can share a round.
pub(super) fn is_batchable(kind: &OperationKind) -> bool {
    match kind {
        OperationKind::Read | OperationKind::Write(..) => true,
        OperationKind::Change(change) => !change.keeps_base() && !change.keeps_origin(),
        OperationKind::Renewed => false,
    }
}

/// The operations of a batch as one change.
struct BatchChange {
    schema: Arc<dyn Schema>,
    /// Each operation, with the ballot that identifies its write if a later one overwrites it.
    operations: Vec<(OperationKind, Ballot)>,
    /// The result of each operation in the latest evaluation.
    results: Mutex<Vec<Resolution>>,
}

impl RowChange for BatchChange {
    fn apply(&self, current: &RowContents) -> RowDecision {
        let (mut state, mut results) = (current.clone(), Vec::new());
        let mut decision = RowDecision::Mismatch;
        for (kind, ballot) in &self.operations {
            let own = match kind {
                OperationKind::Read | OperationKind::Renewed => {
                    results.push(Resolution::Read(state.clone()));
                    continue;
                }
                OperationKind::Write(record, inline) => {
                    RowDecision::Write(record.clone(), inline.clone())
                }
                OperationKind::Change(change) => change.apply(&state),
            };
            let Some(written) = self.versioned(&own, *ballot) else {
                results.push(Resolution::Mismatch(state.clone()));
                continue;
            };
            results.push(Resolution::Written(written.record.clone().unwrap_or_default()));
            (state, decision) = (written, own);
        }
        invariant!(results.len() == self.operations.len(), "an operation of a batch has no result");
        *self.results.lock() = results;
        decision
    }
}

impl BatchChange {
    /// Returns the row that `decision` writes, with the version for `ballot`.
    fn versioned(&self, decision: &RowDecision, ballot: Ballot) -> Option<RowContents> {
        let RowDecision::Write(record, inline) = decision else { return None };
        let version = Version::decided(ballot, Lineage::EMPTY, None);
        let record = Some(self.schema.versioned(record, version).ok()?);
        Some(RowContents { record, inline: inline.clone() })
    }

    /// Returns the result of each operation, given the result of the whole batch.
    fn resolutions(&self, shared: &Resolution) -> Vec<Resolution> {
        let mut results = std::mem::take(&mut *self.results.lock());
        // The stored record has the version of the round. The operations from the last write on
        // must report that version. If nothing was written, they all saw the decided value.
        let last_write = results.iter().rposition(|it| matches!(it, Resolution::Written(_)));
        let record = match shared {
            Resolution::Written(record) => Some(record.clone()),
            Resolution::Mismatch(row) | Resolution::Read(row) => row.record.clone(),
        };
        for result in results.iter_mut().skip(last_write.unwrap_or(0)) {
            match result {
                Resolution::Written(own) => *own = record.clone().unwrap_or_default(),
                Resolution::Mismatch(row) | Resolution::Read(row) => row.record.clone_from(&record),
            }
        }
        results
    }
}

impl Coordinator {
    /// Queues an operation, and waits until a batch has run it.
    pub(super) async fn resolve_in_batch(
        &self,
        row: &RowKey,
        operation: PaxosOperation,
    ) -> OperationResult {
        invariant!(is_batchable(&operation.wanted), "the operation cannot share a round");
        let (result, receiver) = oneshot::channel();
        let is_first = {
            let mut queues = self.paxos_state.batches.0.lock();
            let is_first = !queues.contains_key(row);
            let queue = queues.entry(row.clone()).or_default();
            if queue.len() >= QUEUED_OPERATIONS_MAX {
                return Err(busy_error());
            }
            queue.push_back(Queued { operation, deadline: self.deadline(), result });
            is_first
        };
        if is_first {
            self.spawn_queue(row);
        }
        receiver.await.unwrap_or_else(|_| {
            let (outcome, reason) = (Outcome::Unknown, "this node is shutting down".to_owned());
            Err(ReplicationError::Unavailable { answered: 0, needed: 1, outcome, reason })
        })
    }

    /// Spawns the task outside an async body, so that the calling crates do not compile it again.
    fn spawn_queue(&self, row: &RowKey) {
        let serve = self.clone().serve_queue(row.clone());
        self.context.tasks.spawn("Paxos batches", serve.boxed()).detach();
    }

    async fn serve_queue(self, row: RowKey) {
        let queues = &self.paxos_state.batches;
        loop {
            let _row_guard = self.paxos_state.row_lock(&row).lock_owned().await;
            let n = queues.0.lock().get(&row).and_then(|queue| Some(queue.front()?.operation.n));
            // The batch is taken after the wait for a turn, so that it is as large as possible.
            let turn = match n {
                Some(n) if self.is_contended(&row) => self.acquire_turn(&row, n).await,
                _ => None,
            };
            // An operation without time for a round would give the whole batch an unknown outcome.
            let too_late = self.context.clock.monotonic() + self.timeouts.answer / 2;
            let batch = queues.take_batch(&row, too_late);
            let Some(deadline) = batch.first().map(|first| first.deadline) else { return };
            let (operations, senders): (Vec<_>, Vec<_>) =
                batch.into_iter().map(|queued| (queued.operation, queued.result)).unzip();
            let results = Box::pin(self.run_batch(&row, operations, (deadline, turn))).await;
            for (index, sender) in senders.into_iter().enumerate() {
                let own = results.as_ref().map_err(Clone::clone).and_then(|(all, served)| {
                    let resolution = all.get(index).cloned().ok_or(ReplicationError::Contested)?;
                    Ok(PaxosReceipt { resolution, served: *served })
                });
                drop(sender.send(own));
            }
        }
    }

    async fn run_batch(
        &self,
        row: &RowKey,
        operations: Vec<PaxosOperation>,
        (deadline, turn): (Monotonic, Option<Turn>),
    ) -> Result<(Vec<Resolution>, ServiceLevel), ReplicationError> {
        let run = LockedRun { deadline, turn, voters: Voters::All };
        let mut shared = operations.first().cloned().ok_or(ReplicationError::Contested)?;
        let is_read = |it: &PaxosOperation| matches!(it.wanted, OperationKind::Read);
        if operations.len() > 1 {
            probe::sometimes("operations share a Paxos round");
            SHARED.inc_by(operations.len() as u64 - 1);
        }
        if operations.len() == 1 || operations.iter().all(is_read) {
            let PaxosReceipt { resolution, served } = self.run_locked(row, shared, run).await?;
            return Ok((vec![resolution; operations.len()], served));
        }
        let mut kinds = Vec::with_capacity(operations.len());
        for PaxosOperation { era, begun, wanted, tombstone, .. } in operations {
            shared.begun = shared.begun.min(begun);
            if shared.tombstone.is_empty() {
                shared.tombstone = tombstone;
            }
            let now = self.context.now();
            kinds
                .push((wanted, self.paxos_state.ballot_generator.lock().generate(era, now, begun)));
        }
        let schema = Arc::clone(self.replica.schema(row.table)?);
        let change = Arc::new(BatchChange { schema, operations: kinds, results: Mutex::default() });
        // Unconditional writes do not depend on the current value, so they need no prepare phase.
        let is_blind =
            change.operations.iter().all(|(it, _)| matches!(it, OperationKind::Write(..)));
        shared.wanted = match is_blind.then(|| change.apply(&RowContents::default())) {
            Some(RowDecision::Write(record, inline)) => OperationKind::Write(record, inline),
            _ => OperationKind::Change(Arc::clone(&change) as Arc<dyn RowChange>),
        };
        let PaxosReceipt { resolution, served } = self.run_locked(row, shared, run).await?;
        Ok((change.resolutions(&resolution), served))
    }
}
