//! Selection of the next partition to repair.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_base::causality::HybridTime;
use quorate_base::env::Monotonic;
use quorate_base::ring::Partition;
use quorate_base::types::{ExponentialBackoff, NodeId};

/// The delays after consecutive incomplete rounds.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(2), Duration::from_secs(120));

/// The verification state of a partition for which this node runs the repair rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Redundancy {
    /// The number of replicas that were last verified to be in sync.
    pub(super) replicas: usize,
    /// The age of the last verification, or `None` if there is none.
    pub(super) age: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    urgent: bool,
    /// Whether a replica has returned since the start of the last successful round.
    had_outage: bool,
    in_progress: bool,
    failures: u32,
    not_before: Option<Monotonic>,
}

/// The reason that a partition is due for repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// The partition was never verified, or an event requires a new verification.
    Now,
    /// The last verification is older than the repair interval.
    Routine,
}

/// The retry state and urgency of each partition. Verifications are stored elsewhere.
#[derive(Debug, Default)]
pub(super) struct RepairSchedule {
    entries: BTreeMap<Partition, Entry>,
    /// The members that were down when the scheduler last looked for returning replicas.
    pub(super) down: BTreeSet<NodeId>,
    /// The time at which the scheduler last saw each member return.
    pub(super) returned: BTreeMap<NodeId, HybridTime>,
}

impl RepairSchedule {
    /// Makes a partition due immediately, regardless of the age of its verification.
    pub(super) fn expedite(&mut self, partition: Partition) {
        let entry = self.entries.entry(partition).or_default();
        (entry.urgent, entry.failures, entry.not_before) = (true, 0, None);
    }

    /// Makes a partition due immediately because one of its replicas has returned.
    pub(super) fn record_outage(&mut self, partition: Partition) {
        self.expedite(partition);
        self.entries.entry(partition).or_default().had_outage = true;
    }

    pub(super) fn had_outage(&self, partition: Partition) -> bool {
        self.entries.get(&partition).is_some_and(|entry| entry.had_outage)
    }

    /// Returns the next partition to repair. Partitions with the fewest verified replicas come
    /// first, then those with the oldest verification. The partition counts as in progress until
    /// [`RepairSchedule::record_outcome`] is called.
    pub(super) fn next(
        &mut self,
        now: Monotonic,
        interval: Duration,
        driven: impl Iterator<Item = (Partition, Redundancy)>,
    ) -> Option<(Partition, Urgency)> {
        let most_urgent = driven
            .filter_map(|(partition, redundancy)| {
                let entry = self.entries.get(&partition).copied().unwrap_or_default();
                let early = entry.not_before.is_some_and(|moment| now < moment);
                if entry.in_progress || early {
                    return None;
                }
                let due = match redundancy.age {
                    _ if entry.urgent || entry.failures > 0 => Urgency::Now,
                    None => Urgency::Now,
                    Some(age) if age >= interval => Urgency::Routine,
                    Some(_) => return None,
                };
                let age = redundancy.age.unwrap_or(Duration::MAX);
                Some((due, redundancy.replicas, std::cmp::Reverse(age), partition))
            })
            .min()?;
        let (due, .., partition) = most_urgent;
        let entry = self.entries.entry(partition).or_default();
        (entry.in_progress, entry.urgent) = (true, false);
        Some((partition, due))
    }

    /// Records the end of a repair round. An incomplete round is retried after a backoff.
    pub(super) fn record_outcome(
        &mut self,
        partition: Partition,
        now: Monotonic,
        outcome: RoundOutcome,
    ) {
        let entry = self.entries.entry(partition).or_default();
        entry.in_progress = false;
        // An entry that is urgent again may have had another outage during the round.
        entry.had_outage &= entry.urgent || outcome == RoundOutcome::Incomplete;
        match outcome {
            RoundOutcome::Verified => (entry.failures, entry.not_before) = (0, None),
            RoundOutcome::Incomplete => {
                let delay = BACKOFF.delay(entry.failures);
                entry.failures = entry.failures.saturating_add(1);
                entry.not_before = Some(now + delay);
            }
        }
    }
}

/// The outcome of a repair round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoundOutcome {
    /// All reachable replicas are in sync.
    Verified,
    /// The replicas differ, or they could not be verified.
    Incomplete,
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Redundancy, RepairSchedule, RoundOutcome, Urgency};
    use quorate_base::env::Monotonic;
    use quorate_base::ring::Partition;

    const INTERVAL: Duration = Duration::from_secs(600);

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn state(number: u32, replicas: usize, age: Option<u64>) -> (Partition, Redundancy) {
        (Partition(number), Redundancy { replicas, age: age.map(Duration::from_secs) })
    }

    #[test]
    fn order_is_unverified_then_fewest_replicas_then_oldest() {
        let mut schedule = RepairSchedule::default();
        let states = [
            state(0, 3, Some(700)),
            state(1, 2, Some(650)),
            state(2, 3, Some(900)),
            state(3, 0, None),
            state(4, 3, Some(10)),
        ];

        let mut order = Vec::new();
        while let Some((partition, due)) = schedule.next(at(0), INTERVAL, states.iter().copied()) {
            order.push((partition.as_u32(), due));
        }

        let routine = [1, 2, 0].map(|number| (number, Urgency::Routine));
        assert_eq!(order, [&[(3, Urgency::Now)][..], &routine].concat());
    }

    #[test]
    fn expedited_partition_is_due_despite_a_recent_verification() {
        let mut schedule = RepairSchedule::default();
        let states = [state(0, 3, Some(1))];
        assert_eq!(schedule.next(at(0), INTERVAL, states.iter().copied()), None);

        schedule.expedite(Partition(0));

        let next = schedule.next(at(0), INTERVAL, states.iter().copied());
        assert_eq!(next, Some((Partition(0), Urgency::Now)));
        schedule.record_outcome(Partition(0), at(1), RoundOutcome::Verified);
        assert_eq!(schedule.next(at(1), INTERVAL, states.iter().copied()), None);
    }

    #[test]
    fn failed_rounds_are_retried_with_exponential_backoff() {
        let mut schedule = RepairSchedule::default();
        let states = [state(0, 3, Some(1))];
        schedule.expedite(Partition(0));
        let mut now = 0;
        let mut pauses = Vec::new();
        for _ in 0..9 {
            let began = now;
            while schedule.next(at(now), INTERVAL, states.iter().copied()).is_none() {
                now += 1;
            }
            pauses.push(now - began);
            schedule.record_outcome(Partition(0), at(now), RoundOutcome::Incomplete);
        }

        assert_eq!(pauses, [0, 2, 4, 8, 16, 32, 64, 120, 120]);
    }

    #[test]
    fn partition_has_one_repair_round_at_a_time() {
        let mut schedule = RepairSchedule::default();
        let states = [state(0, 0, None)];

        assert!(schedule.next(at(0), INTERVAL, states.iter().copied()).is_some());
        schedule.expedite(Partition(0));

        assert_eq!(schedule.next(at(0), INTERVAL, states.iter().copied()), None);
    }
}
