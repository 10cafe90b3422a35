//! Counters of the requests that may see a value of the local replica. They let a gateway prove that
//! no other operation observed its own acceptance of a blind write (R13).
//!
//! # Invariant
//! Every read, scan and foreign `Prepare` holds an [`Observation`] while it accesses the replica.
//! Rows share counters, which can only make a row appear observed when it was not.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use crate::tables::replica::message::ReplicaRequest;
use crate::tables::replica::votes::message::PaxosRequest;
use quorate_base::codec::Crc32c;
use quorate_base::types::NodeId;

const STRIPES: usize = 4_096;

#[derive(Default)]
struct Counter {
    started: AtomicU64,
    finished: AtomicU64,
}

impl Counter {
    fn begin(&self) -> Observation<'_> {
        self.started.fetch_add(1, SeqCst);
        Observation(self)
    }
}

/// A request that is in progress.
pub(super) struct Observation<'a>(&'a Counter);

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        self.0.finished.fetch_add(1, SeqCst);
    }
}

/// The counters of one node.
pub(in crate::tables) struct Observers {
    rows: Vec<Counter>,
    scans: Counter,
}

impl Observers {
    pub(super) fn new() -> Self {
        let rows = std::iter::repeat_with(Counter::default).take(STRIPES).collect();
        Self { rows, scans: Counter::default() }
    }

    fn of_row(&self, sort: &[u8]) -> &Counter {
        &self.rows[Crc32c::of(sort).0 as usize % STRIPES]
    }

    /// Counts a request for one row. The rounds of `me` are exempt, because a node runs only one
    /// operation on a row at a time.
    pub(super) fn begin(&self, request: &ReplicaRequest, me: NodeId) -> Option<Observation<'_>> {
        match request {
            ReplicaRequest::Read { row, .. } => Some(self.of_row(&row.sort).begin()),
            ReplicaRequest::Vote { row, ask: PaxosRequest::Prepare { ballot, .. }, .. } => {
                (ballot.node != me).then(|| self.of_row(&row.sort).begin())
            }
            _ => None,
        }
    }

    pub(super) fn begin_scan(&self) -> Observation<'_> {
        self.scans.begin()
    }

    /// Returns a mark for the present moment and the row with the sort key `sort`.
    pub(in crate::tables) fn mark(&self, sort: &[u8]) -> u64 {
        self.of_row(sort).finished.load(SeqCst) + self.scans.finished.load(SeqCst)
    }

    /// Returns whether a request for the row has been in progress at any time since `mark`.
    pub(in crate::tables) fn any_since(&self, sort: &[u8], mark: u64) -> bool {
        self.of_row(sort).started.load(SeqCst) + self.scans.started.load(SeqCst) != mark
    }
}
