//! The queue in which a lane collects the acknowledgements of delivered changes into batches.
//!
//! Each key is still acknowledged by its own Paxos round. The rounds of a batch start together, so
//! they share their messages and their commits.
//!
//! One watermark for a partition would skip a write that is decided late. Using the read before a
//! delivery as the prepare phase would add an fsync to every attempt, and preempt clients.
//!
//! # Invariants
//! 1. An acknowledgement becomes due between [`DELAY_MIN`] and [`DELAY_MAX`] after its delivery.
//! 2. The queue is bounded. A sweep finds the changes whose acknowledgement did not fit.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use quorate_base::env::Monotonic;
use quorate_base::types::invariant;
use quorate_blob::ObjectName;

/// The shortest delay, which lets one Paxos round cover consecutive writes of a key.
const DELAY_MIN: Duration = Duration::from_millis(100);
/// The longest delay. A delivered change counts as pending until it is acknowledged.
const DELAY_MAX: Duration = Duration::from_millis(200);
/// The maximum number of acknowledgements in one batch.
pub(super) const BATCH_KEYS: usize = 32;
/// The maximum number of acknowledgements in the queue.
const QUEUED_MAX: usize = 4096;

/// The removal of an object's delivered changes from its record.
pub(super) struct Acknowledgement {
    pub(super) object: ObjectName,
    /// The sequencer of the latest delivered change.
    pub(super) through: u64,
}

impl Acknowledgement {
    fn id(&self) -> (Bytes, u64) {
        (self.object.sort.clone(), self.through)
    }
}

/// The acknowledgements of one lane that have not started.
#[derive(Default)]
pub(super) struct AcknowledgementQueue {
    /// The batches, with the times at which they are due.
    batches: VecDeque<(Monotonic, Vec<Acknowledgement>)>,
    queued: BTreeSet<(Bytes, u64)>,
}

impl AcknowledgementQueue {
    /// Adds an acknowledgement, unless it is queued already. A sweep can reach a key again between
    /// its delivery and its acknowledgement.
    pub(super) fn push(&mut self, acknowledgement: Acknowledgement, now: Monotonic) {
        if self.queued.len() >= QUEUED_MAX || !self.queued.insert(acknowledgement.id()) {
            return;
        }
        match self.batches.back_mut() {
            Some((due, batch)) if now + DELAY_MIN <= *due && batch.len() < BATCH_KEYS => {
                batch.push(acknowledgement);
            }
            _ => self.batches.push_back((now + DELAY_MAX, vec![acknowledgement])),
        }
    }

    /// Returns the time at which the oldest batch is due.
    pub(super) fn next_due(&self) -> Option<Monotonic> {
        self.batches.front().map(|(due, _)| *due)
    }

    /// Removes the oldest batch if it is due.
    pub(super) fn pop_due(&mut self, now: Monotonic) -> Option<Vec<Acknowledgement>> {
        self.next_due().filter(|due| *due <= now)?;
        let (_, batch) = self.batches.pop_front()?;
        for acknowledgement in &batch {
            let was_queued = self.queued.remove(&acknowledgement.id());
            invariant!(was_queued, "an acknowledgement was in two batches");
        }
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Acknowledgement, AcknowledgementQueue, BATCH_KEYS, Duration, Monotonic, ObjectName,
        QUEUED_MAX,
    };

    fn at(millis: u64) -> Monotonic {
        Monotonic(Duration::from_millis(millis))
    }

    fn push(queue: &mut AcknowledgementQueue, through: u64, millis: u64) {
        let object = ObjectName { routing: "bucket".into(), sort: "key".into() };
        queue.push(Acknowledgement { object, through }, at(millis));
    }

    fn pop(queue: &mut AcknowledgementQueue, millis: u64) -> Option<Vec<u64>> {
        Some(queue.pop_due(at(millis))?.iter().map(|it| it.through).collect())
    }

    #[test]
    fn batch_respects_both_delays_of_each_acknowledgement() {
        let mut queue = AcknowledgementQueue::default();
        for millis in [0, 50, 100, 101] {
            push(&mut queue, millis, millis);
        }

        assert_eq!(
            [199, 200, 300, 301].map(|millis| pop(&mut queue, millis)),
            [None, Some(vec![0, 50, 100]), None, Some(vec![101])]
        );
    }

    #[test]
    fn acknowledgement_is_queued_once_but_can_be_retried() {
        let mut queue = AcknowledgementQueue::default();
        for start in [0, 1_000] {
            push(&mut queue, 7, start);
            push(&mut queue, 7, start + 150);

            assert_eq!(pop(&mut queue, start + 200), Some(vec![7]));
            assert!(queue.next_due().is_none());
        }
    }

    #[test]
    fn batches_and_queue_are_bounded() {
        let mut queue = AcknowledgementQueue::default();
        (0..5_000).for_each(|through| push(&mut queue, through, 0));

        let sizes: Vec<_> = std::iter::from_fn(|| Some(pop(&mut queue, 200)?.len())).collect();
        assert_eq!(sizes, [BATCH_KEYS; QUEUED_MAX / BATCH_KEYS]);
    }
}
