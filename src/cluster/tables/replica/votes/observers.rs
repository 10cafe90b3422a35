//! The evidence that this replica replaced an accepted value before any other operation saw it (R13).
//!
//! # Invariants
//! 1. Every read and scan holds an [`Observation`] while it accesses the replica, and every vote is
//!    recorded under the row lock.
//! 2. Rows share counters, ballots share slots, and a restart clears both. Each of these can only
//!    make a value appear observed when it was not.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU32, AtomicU64};

use parking_lot::Mutex;

use crate::tables::replica::message::ScanRequest;
use crate::tables::replica::row_key::RowKey;
use quorate_base::codec::Crc32c;
use quorate_base::consensus::Ballot;

use super::message::{PaxosRequest, PaxosResponse};

const STRIPES: usize = 2_048;

#[derive(Default)]
struct Stripe {
    started: AtomicU64,
    finished: AtomicU64,
    /// The hash of the key that was counted last.
    latest: AtomicU32,
    acceptance: Mutex<Option<Acceptance>>,
}

/// A recently accepted value that no promise has shown to another operation.
#[derive(Clone, Copy)]
struct Acceptance {
    ballot: Ballot,
    /// The number of the row's observations that had finished before the value became visible.
    finished_before: u64,
    is_replaced_unobserved: bool,
}

/// A read or scan that is in progress.
pub(in crate::tables) struct Observation<'a>(&'a Stripe);

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        self.0.finished.fetch_add(1, SeqCst);
    }
}

/// The evidence of one node. A read is counted under its sort key, and a scan under its routing keys.
pub(in crate::tables) struct Observers(Vec<Stripe>);

/// Returns the ballot of the first attempt that a `Prepare` inquires about.
fn first_attempt(request: &PaxosRequest) -> Option<Ballot> {
    let PaxosRequest::Prepare { inquiry: Some(inquiry), .. } = request else { return None };
    inquiry.earlier.first().copied()
}

impl Observers {
    pub(in crate::tables) fn new() -> Self {
        Self(std::iter::repeat_with(Stripe::default).take(STRIPES).collect())
    }

    fn stripe(&self, hash: Crc32c) -> &Stripe {
        &self.0[hash.0 as usize % STRIPES]
    }

    fn slot(&self, ballot: Ballot) -> &Mutex<Option<Acceptance>> {
        let node = Crc32c::of(ballot.node.as_bytes()).0;
        &self.stripe(Crc32c(node.wrapping_add(ballot.serial as u32))).acceptance
    }

    fn count(&self, row: &RowKey, counter: fn(&Stripe) -> &AtomicU64) -> u64 {
        let load = |key: &[u8]| counter(self.stripe(Crc32c::of(key))).load(SeqCst);
        load(&row.sort) + load(&row.routing)
    }

    pub(in crate::tables) fn observe(&self, key: &[u8]) -> Observation<'_> {
        let hash = Crc32c::of(key);
        let stripe = self.stripe(hash);
        stripe.started.fetch_add(1, SeqCst);
        stripe.latest.store(hash.0, Relaxed);
        Observation(stripe)
    }

    pub(in crate::tables) fn observe_scan(&self, scan: &ScanRequest) -> Vec<Observation<'_>> {
        let slices = scan.slices.iter().filter(|_| scan.table.has_rounds());
        slices.map(|slice| self.observe(&slice.routing)).collect()
    }

    /// Returns whether `row` is among the most recently read rows.
    pub(in crate::tables) fn is_recent(&self, row: &RowKey) -> bool {
        let hash = Crc32c::of(&row.sort);
        self.stripe(hash).latest.load(Relaxed) == hash.0
    }

    /// Records a vote, given the ballots of the row's value before and after it. Returns the ballot
    /// of the value that the vote replaces.
    pub(super) fn record_vote(
        &self,
        (row, request): (&RowKey, &PaxosRequest),
        response: &PaxosResponse,
        (before, after): (Option<Ballot>, Option<Ballot>),
    ) -> Option<Ballot> {
        let ballot = after?;
        if before != after {
            let finished_before = self.count(row, |it| &it.finished);
            let acceptance = Acceptance { ballot, finished_before, is_replaced_unobserved: false };
            *self.slot(ballot).lock() = Some(acceptance);
            return before;
        }
        if matches!(response, PaxosResponse::Promised { .. }) && first_attempt(request) != after {
            self.slot(ballot).lock().take_if(|it| it.ballot == ballot);
        }
        None
    }

    /// Records that no later read can return the value at `ballot`.
    pub(super) fn record_replacement(&self, row: &RowKey, ballot: Ballot) {
        if let Some(acceptance) = self.slot(ballot).lock().as_mut().filter(|it| it.ballot == ballot)
        {
            let started = self.count(row, |it| &it.started);
            acceptance.is_replaced_unobserved = started == acceptance.finished_before;
        }
    }

    /// Returns the first attempt that `request` inquires about, if it was replaced unobserved.
    pub(in crate::tables) fn unobserved_attempt(&self, request: &PaxosRequest) -> Option<Ballot> {
        first_attempt(request).filter(|ballot| {
            let acceptance = *self.slot(*ballot).lock();
            acceptance.is_some_and(|it| it.ballot == *ballot && it.is_replaced_unobserved)
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::consensus::AttemptQuery;
    use quorate_base::types::OperationId;

    use super::{Ballot, Observers, PaxosRequest, PaxosResponse, RowKey};
    use crate::tables::TableId;

    /// Plays the events of one row, and returns whether its first value counts as unobserved.
    fn is_unobserved(events: &str) -> bool {
        let row = RowKey { table: TableId::Objects, routing: "bucket".into(), sort: "key".into() };
        let [first, second, ballot] = [1, 2, 3].map(|serial| Ballot { serial, ..Ballot::NONE });
        let (observers, operation) = (Observers::new(), OperationId::from_bytes([1; 16]));
        let inquiry = Some(AttemptQuery { operation, earlier: vec![first] });
        let [own, foreign] =
            [inquiry, None].map(|inquiry| PaxosRequest::Prepare { ballot, inquiry });
        let accept = PaxosRequest::Accept { record: "".into(), next: None };
        let accepted = PaxosResponse::Accepted { ballot, next: None };
        let promised = PaxosResponse::Promised { ballot, record: None, testimony: None };
        let (mut held, mut reads) = (None, Vec::new());
        for event in events.split(' ') {
            let mut vote = |request, response, new: Option<Ballot>| {
                observers.record_vote((&row, request), response, (held, new.or(held)));
                held = new.or(held);
            };
            match event {
                "accept" => vote(&accept, &accepted, Some(first)),
                "replace" => vote(&accept, &accepted, Some(second)),
                "inquire" => vote(&own, &promised, None),
                "prepare" => vote(&foreign, &promised, None),
                "commit" => observers.record_replacement(&row, first),
                "read" => reads.push(observers.observe(&row.sort)),
                "scan" => reads.push(observers.observe(&row.routing)),
                _ => reads.clear(),
            }
        }
        observers.unobserved_attempt(&own) == Some(first)
    }

    #[test]
    fn only_requests_that_could_see_the_value_count() {
        assert!(is_unobserved("read end prepare accept inquire replace prepare commit read scan"));
        for events in [
            "accept replace",
            "replace commit",
            "read accept end replace commit",
            "accept scan end replace commit",
            "accept prepare replace commit",
            "accept read end accept replace commit",
            "accept replace read commit",
        ] {
            assert!(!is_unobserved(events), "{events}");
        }
    }
}
