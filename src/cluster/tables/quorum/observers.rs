//! Counters of the requests that may see a value of the local replica. They let a gateway prove that
//! no other operation observed its own acceptance of a blind write (R13).
//!
//! # Invariant
//! Every read, scan and foreign `Prepare` holds an [`Observation`] while it accesses the replica.
//! Rows share counters, which can only make a row appear observed when it was not.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU32, AtomicU64};

use crate::tables::replica::message::{ReplicaRequest, ScanRequest};
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::votes::message::PaxosRequest;
use quorate_base::codec::Crc32c;
use quorate_base::env::mutation::has_bug;
use quorate_base::types::NodeId;

const STRIPES: usize = 4_096;

#[derive(Default)]
struct Counter {
    started: AtomicU64,
    finished: AtomicU64,
    /// The hash of the key that was counted last.
    latest: AtomicU32,
}

/// A request that is in progress.
pub(super) struct Observation<'a>(&'a Counter);

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        self.0.finished.fetch_add(1, SeqCst);
    }
}

/// The counters of one node. A row is counted under its sort key, and a scan under its routing keys.
pub(in crate::tables) struct Observers(Vec<Counter>);

impl Observers {
    pub(super) fn new() -> Self {
        Self(std::iter::repeat_with(Counter::default).take(STRIPES).collect())
    }

    fn counter(&self, hash: Crc32c) -> &Counter {
        &self.0[hash.0 as usize % STRIPES]
    }

    fn counters(&self, row: &RowKey) -> [&Counter; 2] {
        [&row.sort, &row.routing].map(|key| self.counter(Crc32c::of(key)))
    }

    fn observe(&self, key: &[u8]) -> Observation<'_> {
        let hash = Crc32c::of(key);
        let counter = self.counter(hash);
        counter.started.fetch_add(1, SeqCst);
        counter.latest.store(hash.0, Relaxed);
        Observation(counter)
    }

    /// Counts a request for one row. The rounds of `me` are exempt, because a node runs only one
    /// operation on a row at a time.
    pub(super) fn begin(&self, request: &ReplicaRequest, me: NodeId) -> Option<Observation<'_>> {
        match request {
            ReplicaRequest::Read { row, .. } => Some(self.observe(&row.sort)),
            ReplicaRequest::Vote { row, ask: PaxosRequest::Prepare { ballot, .. }, .. } => {
                (ballot.node != me).then(|| self.observe(&row.sort))
            }
            _ => None,
        }
    }

    pub(super) fn begin_scan(&self, scan: &ScanRequest) -> Vec<Observation<'_>> {
        let slices = scan.slices.iter().filter(|_| scan.table.has_rounds());
        slices.map(|slice| self.observe(&slice.routing)).collect()
    }

    /// Returns whether `row` is among the most recently observed rows.
    pub(in crate::tables) fn is_recent(&self, row: &RowKey) -> bool {
        let hash = Crc32c::of(&row.sort);
        self.counter(hash).latest.load(Relaxed) == hash.0
    }

    /// Returns a mark for `row` and the present moment.
    pub(in crate::tables) fn mark(&self, row: &RowKey) -> u64 {
        self.counters(row).iter().map(|it| it.finished.load(SeqCst)).sum()
    }

    /// Returns whether a request for `row` has been in progress at any time since `mark`.
    pub(in crate::tables) fn any_since(&self, row: &RowKey, mark: u64) -> bool {
        let started: u64 = self.counters(row).iter().map(|it| it.started.load(SeqCst)).sum();
        started != mark && !has_bug("observed-write-repeated")
    }
}
