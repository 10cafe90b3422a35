//! In-memory queues of local rows that need repair. A row is queued if its record or inline bytes
//! fail their checksum, or if a Paxos round must resolve its value.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use quorate_base::env::NextStep;
use quorate_base::ring::Partition;

use super::row_key::RowKey;

/// The maximum number of queued rows. Rows beyond it are only counted.
const QUEUE_LENGTH_MAX: usize = 4096;

/// A row that a Paxos round must resolve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContestedRow {
    pub(crate) partition: Partition,
    /// The replication factor of the row. If this node rejected the only record that it received,
    /// it has no stored row from which to read the factor. Without this field, it would contact the
    /// wrong replicas.
    pub(crate) n: u8,
    /// The tombstone to write if a majority of the replicas has no value.
    pub(crate) tombstone: Bytes,
}

/// A set of rows that await a repair worker, each with details of type `T`.
pub struct RepairQueue<T> {
    rows: Mutex<BTreeMap<RowKey, T>>,
    wakeup: Arc<Notify>,
    dropped: AtomicU64,
}

impl<T> Default for RepairQueue<T> {
    fn default() -> Self {
        Self { rows: Mutex::default(), wakeup: Arc::default(), dropped: AtomicU64::new(0) }
    }
}

impl<T: Clone> RepairQueue<T> {
    /// Queues a row and wakes the worker.
    pub fn enqueue(&self, row: &RowKey, details: T) {
        let mut rows = self.rows.lock();
        if rows.len() >= QUEUE_LENGTH_MAX {
            self.add_dropped(u64::from(!rows.contains_key(row)));
        } else if rows.insert(row.clone(), details).is_none() {
            self.wakeup.notify_one();
        }
    }

    /// Returns the number of rows that did not fit into the queue and must be found again.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub(super) fn add_dropped(&self, rows: u64) {
        self.dropped.fetch_add(rows, Ordering::Relaxed);
    }

    /// Records that a search has covered this many dropped rows.
    pub(crate) fn subtract_dropped(&self, rows: u64) {
        self.dropped.fetch_sub(rows, Ordering::Relaxed);
    }

    pub(crate) fn is_half_full(&self) -> bool {
        self.count() >= QUEUE_LENGTH_MAX / 2
    }

    /// Returns all queued rows.
    pub fn all(&self) -> Vec<(RowKey, T)> {
        let rows = self.rows.lock();
        rows.iter().map(|(row, details)| (row.clone(), details.clone())).collect()
    }

    /// Removes a row that has been handled.
    pub fn remove(&self, row: &RowKey) {
        self.rows.lock().remove(row);
    }

    /// Returns the number of queued rows.
    pub fn count(&self) -> usize {
        self.rows.lock().len()
    }

    /// Schedules the worker's next run: after `retry_delay` if rows remain, and otherwise when a
    /// row is queued.
    pub fn next(&self, retry_delay: Duration) -> NextStep {
        if self.count() > 0 { NextStep::after(retry_delay) } else { self.when_enqueued() }
    }

    /// Schedules the worker's next run for when a row is queued.
    pub(crate) fn when_enqueued(&self) -> NextStep {
        NextStep::called(&self.wakeup)
    }
}
