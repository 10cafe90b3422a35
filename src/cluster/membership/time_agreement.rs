//! The rules by which a node derives cluster time from the clocks of the members. This module
//! performs no I/O.
//!
//! Each time is given as an *origin*: the Unix time in milliseconds at which this node's monotonic
//! clock was zero. The origin of a correct clock is constant, so readings need no aging.
//!
//! # Invariants
//! 1. Once a node with peers has agreed time, only a majority or an operator changes that time.
//! 2. A node with peers never confirms its time without a peer or an operator.
//! 3. A node trusts its system clock alone only if that clock plausibly continues the last known
//!    time. A time service makes a larger step plausible, but is no witness for a node with peers.
//! 4. A machine has one vote, however many nodes it runs (I20).
//! 5. A system clock that started long before the last known time has been reset, and has no vote.

use quorate_base::consensus::majority;
use quorate_base::types::SortSmall;

use super::clocks::CLOCK_OFFSET_MAX;

/// The largest difference between two clocks that agree, in milliseconds.
pub(super) const TOLERANCE_MS: i64 = CLOCK_OFFSET_MAX.as_secs().cast_signed() * 1_000;
/// The error of a reading that rounding causes, in milliseconds.
const ROUNDING_MS: i64 = 2;
/// The largest plausible step of a sole node's system clock, in milliseconds.
const SOLE_STEP_MAX_MS: i64 = 5 * 60_000;
/// The largest difference at which a peer's clock makes a downtime plausible, in milliseconds.
const DRIFT_MAX_MS: i64 = 5 * 60_000;
/// The longest downtime that a sole node believes without an operator, in milliseconds.
const SOLE_DOWNTIME_MAX_MS: i64 = 24 * 3_600_000;
/// The longest downtime that a member believes without a peer, in milliseconds.
const MEMBER_DOWNTIME_MAX_MS: i64 = 3_600_000;
/// The largest step for which a time service can vouch, in milliseconds. Such a service can be wrong
/// by decades, as after the rollover of a GPS receiver.
const SYNCHRONIZED_STEP_MAX_MS: i64 = 366 * 24 * 3_600_000;

/// The largest amount by which a clock may start before the last known time, in milliseconds.
const SETBACK_MAX_MS: i64 = 3_600_000;

/// The evidence on which a node's time rests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    /// The system clock is implausible, so the time is only a lower bound.
    Unknown,
    /// The system clock is plausible, but the members have not agreed with it.
    Assumed,
    /// The members agreed on the time, and the monotonic clock has carried it since.
    Agreed,
}

/// One member's clocks, as origins.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) system: i64,
    /// The member's agreed time, if it has one.
    pub(super) agreed: Option<i64>,
    /// Half of the round trip, in milliseconds.
    pub(super) uncertainty: i64,
    /// Whether the system clock has been reset (invariant 5).
    pub(super) is_reset: bool,
}

impl Reading {
    /// Returns the time that the member uses.
    fn effective(&self) -> i64 {
        self.agreed.unwrap_or(self.system)
    }
}

/// The result of a comparison with the peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Enough members agree with this node's time.
    Confirmed,
    /// Too few members agree, but none shows that this node's time is wrong.
    Unconfirmed,
    /// A peer has a different time, with at least equally good evidence.
    Disputed,
}

/// A node's estimate of cluster time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Estimate {
    pub(super) origin: i64,
    pub(super) basis: Basis,
    /// Whether all members run on this machine.
    pub(super) is_sole: bool,
    /// The milliseconds by which `origin` may be ahead, because the middle clocks differ.
    pub(super) lead: i64,
    /// The most downtime, in milliseconds, that `origin` may lack while the time is unknown.
    downtime_max: i64,
    /// The last known time of the previous run, until the system clock has had the agreed time.
    stored: Option<i64>,
    /// Whether the node has neither a previous run nor any time from another node or an operator.
    pub(super) is_blank: bool,
}

fn agree(one: i64, other: i64) -> bool {
    (one - other).abs() <= TOLERANCE_MS
}

/// Returns the largest group of readings whose times agree with each other.
fn largest_group(readings: &[Reading], time: fn(&Reading) -> i64) -> Vec<Reading> {
    let mut sorted = readings.to_vec();
    sorted.sort_small_by_key(time);
    let groups = sorted.iter().enumerate().map(|(start, first)| {
        &sorted[start..sorted.partition_point(|it| time(it) <= time(first) + TOLERANCE_MS)]
    });
    groups.max_by_key(|group| group.len()).unwrap_or_default().to_vec()
}

/// Returns the lower and the upper median, which are equal for an odd number of values.
fn medians(values: impl Iterator<Item = i64>) -> Option<(i64, i64)> {
    let mut values: Vec<i64> = values.collect();
    values.sort_small();
    Some((*values.get(values.len().checked_sub(1)? / 2)?, *values.get(values.len() / 2)?))
}

impl Estimate {
    /// Returns the estimate at startup. `stored` holds the last known time, and the error that the
    /// system clock had at that time.
    pub(super) fn at_start(system: i64, stored: Option<(i64, i64)>, machines: usize) -> Self {
        let ((origin, error), is_sole) = (stored.unwrap_or((system, 0)), machines == 1);
        let longest = if is_sole { SOLE_DOWNTIME_MAX_MS } else { MEMBER_DOWNTIME_MAX_MS };
        // A restart must not make a clock that is known to be ahead look like downtime.
        let downtime_max = if error > TOLERANCE_MS { longest.min(error / 2) } else { longest };
        let stored = stored.map(|(origin, _)| origin);
        let (basis, is_blank) = (Basis::Unknown, stored.is_none());
        let mut estimate = Self { origin, stored, basis, is_sole, lead: 0, downtime_max, is_blank };
        estimate.follow_system(system);
        estimate
    }

    /// Applies the rules that need no peer.
    pub(super) fn follow_system(&mut self, system: i64) {
        if !self.is_sole && self.basis != Basis::Unknown {
            return;
        }
        let step = if self.is_sole { SOLE_STEP_MAX_MS } else { TOLERANCE_MS };
        let is_plausible = (-step..=step.max(self.downtime_max)).contains(&(system - self.origin));
        match is_plausible {
            true => self.set(system, if self.is_sole { Basis::Agreed } else { Basis::Assumed }),
            false => self.basis = Basis::Unknown,
        }
    }

    /// Replaces an unknown time with a system clock that a time service has synchronized. A node with
    /// peers only moves forward, and still needs them to confirm its time.
    pub(super) fn follow_synchronized(&mut self, system: i64) {
        let earliest = if self.is_sole { -SYNCHRONIZED_STEP_MAX_MS } else { 0 };
        if (earliest..=SYNCHRONIZED_STEP_MAX_MS).contains(&(system - self.origin)) {
            self.set(system, if self.is_sole { Basis::Agreed } else { Basis::Assumed });
        }
    }

    /// Returns whether the node started with a clock that says nothing about its downtime.
    pub(super) fn lacks_downtime(&self, system: i64) -> bool {
        self.basis == Basis::Unknown && self.downtime_max > 0 && system < self.origin
    }

    /// Replaces the time.
    pub(super) const fn set(&mut self, origin: i64, basis: Basis) {
        *self = Self { origin, basis, lead: 0, downtime_max: 0, ..*self };
    }

    /// Returns whether the system clock has been reset (invariant 5).
    pub(super) fn is_reset(&self, system: i64) -> bool {
        self.stored.is_some_and(|stored| system < stored - SETBACK_MAX_MS)
    }

    /// Returns the vote to a system clock that has the agreed time.
    pub(super) fn rehabilitate(&mut self, system: i64) {
        if self.basis == Basis::Agreed && agree(self.origin, system) {
            self.stored = None;
        }
    }

    /// Adds the time for which the machine was suspended. The kernel may have measured that time with
    /// the hardware clock, so it gets no more trust than a downtime. Returns the time that was added.
    pub(super) fn resume(&mut self, suspended: i64) -> i64 {
        let believed = if suspended <= SOLE_DOWNTIME_MAX_MS { suspended } else { 0 };
        self.origin += believed;
        believed
    }

    /// Follows the other nodes of a sole server with this many `members`. They are no witnesses of the
    /// common system clock, but a new or returning disk has missed what they know about it.
    pub(super) fn follow_siblings(&mut self, system: i64, siblings: &[Reading], members: usize) {
        let carried = siblings.iter().filter_map(|it| it.agreed);
        let (alike, opposed): (Vec<i64>, Vec<i64>) =
            carried.partition(|time| agree(*time, system) == agree(self.origin, system));
        let is_outvoted = match self.is_blank {
            // A node without a past has no vote, and a tie must not vouch for the system clock.
            true => opposed.len() >= alike.len(),
            false => opposed.len() > alike.len() + 1 && 2 * opposed.len() >= members,
        };
        self.is_blank &= alike.is_empty() && opposed.is_empty();
        if let Some((_, time)) = medians(opposed.into_iter()).filter(|_| is_outvoted) {
            self.origin = time;
            self.follow_system(system);
        }
    }

    /// Gives a node without agreed time that of the other nodes on its machine.
    pub(super) fn start_from_siblings(&mut self, siblings: &[Reading]) {
        if let Some((origin, _)) =
            self.possible_agreement(siblings).filter(|_| self.basis != Basis::Agreed)
        {
            self.set(origin, Basis::Agreed);
        }
    }

    /// Returns the medians of the agreed times. A time before the last known one comes from a peer that
    /// was paused.
    fn possible_agreement(&self, readings: &[Reading]) -> Option<(i64, i64)> {
        medians(readings.iter().filter_map(|it| it.agreed).filter(|it| self.is_possible(*it)))
    }

    fn is_possible(&self, time: i64) -> bool {
        Some(time + TOLERANCE_MS) >= self.stored
    }

    /// Updates the estimate from one reading of each other machine that responded. The cluster has
    /// several `machines`.
    pub(super) fn compare(&mut self, system: i64, peers: &[Reading], machines: usize) -> Verdict {
        self.is_blank &= peers.is_empty();
        let agreed = (self.basis == Basis::Agreed).then_some(self.origin);
        let own = Reading { system, agreed, uncertainty: 0, is_reset: self.is_reset(system) };
        let has_time = |it: &Reading| !it.is_reset || it.agreed.is_some();
        let peers: &[Reading] = &peers.iter().copied().filter(has_time).collect::<Vec<_>>();
        let all: Vec<Reading> = peers.iter().copied().chain(Some(own).filter(has_time)).collect();
        let voting: Vec<Reading> = all.iter().copied().filter(|it| !it.is_reset).collect();
        // The system clocks come first, so that correcting them corrects the cluster. The agreed
        // times still form a majority if one of only two system clocks has jumped.
        let sources: [fn(&Reading) -> i64; 2] = [|it| it.system, Reading::effective];
        for (readings, time) in [&voting, &all].into_iter().zip(sources) {
            let group = largest_group(readings, time);
            if group.len() >= majority(machines) && self.join(system, &group, time).is_some() {
                return Verdict::Confirmed;
            }
        }
        if self.basis != Basis::Agreed {
            self.start_from_minority(system, peers, machines);
        }
        let witnesses = peers.iter().filter(|it| agree(it.effective(), self.origin)).count();
        // A monotonic clock stops while its virtual machine is paused, so an agreed time can fall behind.
        let is_later = |it: &Reading| it.agreed > Some(self.origin + TOLERANCE_MS);
        match self.basis {
            // Partitions can have a quorum although most members are down, and their leases must end.
            Basis::Agreed if witnesses > 0 && witnesses + 1 >= majority(peers.len() + 1) => {
                Verdict::Confirmed
            }
            Basis::Agreed if peers.iter().any(is_later) => Verdict::Disputed,
            Basis::Assumed if witnesses < peers.len() => Verdict::Disputed,
            _ => Verdict::Unconfirmed,
        }
    }

    /// Moves to the median of `group`, unless the uncertainty of the readings explains the
    /// difference. A slow link therefore does not disturb the time.
    fn join(&mut self, system: i64, group: &[Reading], time: fn(&Reading) -> i64) -> Option<()> {
        let (low, _) = medians(group.iter().map(|it| time(it) - it.uncertainty - ROUNDING_MS))?;
        let (safe, high) = medians(group.iter().map(|it| time(it) + it.uncertainty + ROUNDING_MS))?;
        let (median, _) = medians(group.iter().map(time))?;
        let fitting = [self.origin, system].into_iter().find(|it| (low..=high).contains(it));
        self.set(fitting.unwrap_or(median), Basis::Agreed);
        self.lead = (self.origin - safe).max(0);
        Some(())
    }

    /// Takes the first time after a start from peers that form no majority.
    fn start_from_minority(&mut self, system: i64, peers: &[Reading], machines: usize) {
        let is_near = |it: &Reading| (it.effective() - system).abs() <= DRIFT_MAX_MS;
        if let Some((origin, _)) = self.possible_agreement(peers) {
            self.set(origin, Basis::Agreed);
        } else if self.is_reset(system) {
            // A peer's clock is as good as a local one, if it plausibly continues the last known time.
            if let Some((time, _)) = medians(peers.iter().map(Reading::effective))
                && (-TOLERANCE_MS..=self.downtime_max).contains(&(time - self.origin))
            {
                self.set(time, Basis::Assumed);
            }
        } else if !peers.is_empty() && peers.iter().all(|it| agree(it.effective(), system)) {
            // No majority can disagree with half of the members.
            let is_half = 2 * (peers.len() + 1) >= machines;
            self.set(system, if is_half { Basis::Agreed } else { Basis::Assumed });
        } else if !peers.is_empty() && peers.iter().all(is_near) && self.is_possible(system) {
            // Clocks drift apart during a power failure, which must not stop all writes.
            self.set(system, Basis::Assumed);
        }
    }
}
