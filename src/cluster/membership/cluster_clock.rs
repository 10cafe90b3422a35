//! The cluster clock, which is the source of every time that a node stores or deletes by. It wraps
//! the system clock at startup, and carries the time of `time_agreement` on the monotonic clock.
//!
//! # Invariants
//! 1. Code that deletes by time uses a [`ConfirmedTime`], which only this module creates.
//!    `tests/architecture.rs` keeps other times out of that code.
//! 2. The system clock of a node with peers is only a vote.
//!
//! # Failure handling
//! - *The node is cut off.* Its time continues, and the confirmation lapses.
//! - *The node starts with a wrong date.* The stored time exposes the date, and the node timestamps
//!   nothing until a peer responds.
//! - *The node was off for days.* Its time is unknown until a peer, an operator or the kernel's report
//!   of a synchronized clock supports it.
//! - *The machine was suspended.* The kernel reports for how long, and the time advances by up to a day.
//! - *A virtual machine was paused.* Its time is behind until the next round, which only delays
//!   deletions. Retention periods and TTLs wait for that round once there is a sign of the gap.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::RwLock;

use quorate_base::env::mutation::has_bug;
use quorate_base::env::{Clock, Monotonic, UnixMillis, log};
use quorate_base::types::{NodeId, SortedMap, invariant};

use super::clocks::PeerClocks;
use super::machine_votes::{ClusterSize, MachineVotes};
use super::time_agreement::{Basis, Estimate, Reading, TOLERANCE_MS, Verdict};

/// The time for which a confirmation by the peers is valid.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(30);
/// The time after startup in which the first confirmation is expected.
const STARTUP_PERIOD: Duration = Duration::from_secs(3);
/// The largest difference at which the system clock stands for cluster time, in milliseconds.
/// Synchronized system clocks are more precise than the readings.
const PRECISION_MS: i64 = 20;
/// The latest time that an HLC timestamp can hold. Capping inputs at it prevents overflows.
const TIME_MAX_MS: i64 = (1 << 48) - 1;

/// A time that is known to have passed, so that data may be deleted by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfirmedTime(UnixMillis);

impl ConfirmedTime {
    /// The start of 1970, at which nothing has expired.
    pub const EPOCH: Self = Self(UnixMillis(0));

    /// Returns the time.
    #[must_use]
    pub const fn get(self) -> UnixMillis {
        self.0
    }
}

/// The reason why a node has no confirmed time, as a phrase that follows the node's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeFault {
    /// Too few members have agreed recently.
    #[error("reaches too few members that agree on the time")]
    Unconfirmed,
    /// A peer has another time.
    #[error("disagrees with a peer about the time, and no majority decides")]
    Disputed,
    /// A member's system clock is implausible by this many seconds.
    #[error("started with a clock that is {0:+} s from its last known time, and no peer agrees")]
    Unknown(i64),
    /// The system clock of a sole node or server is implausible by this many seconds.
    #[error("saw its clock jump by {0:+} s, and has no peer to check it against")]
    Jumped(i64),
}

/// The state that every reading of the clock needs.
#[derive(Clone, Copy)]
struct State {
    estimate: Estimate,
    confirmed_until: Option<Monotonic>,
    is_disputed: bool,
    /// Whether an operator has vouched for the time, and no peer has responded since.
    is_vouched: bool,
    /// The origin of the system clock in the last round.
    compared_system: i64,
    /// The start of the last round.
    compared_at: Monotonic,
    /// The machine's suspensions that the estimate includes, in milliseconds.
    suspended: i64,
    /// The instant at which the last suspension was noticed.
    resumed_at: Option<Monotonic>,
    /// The instant until which a node of a sole server waits for the first readings of the others.
    siblings_due: Option<Monotonic>,
}

impl State {
    /// Asks the kernel about a clock that is implausible. Its report survives a suspension, so only a
    /// later synchronization counts.
    fn consult_kernel(&mut self, clock: &dyn Clock, system: i64, now: Monotonic) {
        let is_recent = |age| self.resumed_at.is_none_or(|resumed| now.since(resumed) > age);
        if self.estimate.basis == Basis::Unknown && clock.sync_age().is_some_and(is_recent) {
            self.estimate.follow_synchronized(system);
        }
    }

    fn count_votes(&mut self, system: i64, votes: &MachineVotes) -> Verdict {
        let (MachineVotes { siblings, others, size }, estimate) = (votes, &mut self.estimate);
        let machines = match size {
            Some(size) if estimate.is_sole => {
                let mut followed = *estimate;
                followed.follow_siblings(system, siblings, size.members);
                // An operator's confirmation stands until it has reached most of the nodes.
                self.is_vouched &= followed.origin != estimate.origin;
                if !self.is_vouched {
                    *estimate = followed;
                }
                self.siblings_due.take_if(|_| !siblings.is_empty());
                return Verdict::Confirmed;
            }
            Some(size) => size.machines,
            None if others.is_empty() => {
                estimate.set(system, Basis::Assumed);
                self.confirmed_until = None;
                return Verdict::Unconfirmed;
            }
            None => others.len() + 1,
        };
        estimate.start_from_siblings(siblings);
        match estimate.compare(system, others, machines) {
            Verdict::Unconfirmed if estimate.basis == Basis::Agreed && votes.has_own_quorums() => {
                Verdict::Confirmed
            }
            verdict => verdict,
        }
    }
}

/// A node's response to a request for its time. Neither time may be stored.
#[derive(Clone, Copy, Debug)]
pub struct TimeVote {
    /// The time of the system clock.
    pub system: UnixMillis,
    /// The agreed time. A sole server reports the time that it carries, even after a jump.
    pub agreed: Option<UnixMillis>,
    /// Whether the system clock started long before the last known time, and has not caught up.
    pub is_reset: bool,
}

impl TimeVote {
    /// Converts a vote that was cast at the instant `at`.
    pub(super) fn reading(self, at: Monotonic, uncertainty: i64) -> Reading {
        let (system, agreed) =
            (origin_of(self.system, at), self.agreed.map(|it| origin_of(it, at)));
        Reading { system, agreed, uncertainty, is_reset: self.is_reset }
    }
}

/// The state and the local clocks at one instant.
struct Snapshot {
    state: State,
    now: Monotonic,
    /// The origin of the system clock.
    system: i64,
}

impl Snapshot {
    fn time_at(&self, origin: i64) -> UnixMillis {
        UnixMillis(u64::try_from(origin + millis(self.now.0)).unwrap_or(0))
    }

    fn system_error(&self) -> i64 {
        self.system - self.state.estimate.origin
    }

    /// Returns the origin of cluster time. An unknown time errs late, because a date that is too
    /// early would make data expire early.
    fn origin(&self) -> i64 {
        let Estimate { origin, basis, .. } = self.state.estimate;
        match basis {
            Basis::Unknown => origin.max(self.system),
            _ if self.system_error().abs() <= PRECISION_MS => self.system,
            _ => origin,
        }
    }

    fn earliest(&self) -> UnixMillis {
        let lead = self.state.estimate.lead;
        invariant!(lead >= 0, "the time for deletions is ahead of cluster time");
        self.time_at(self.origin() - lead)
    }

    fn has_unchecked_jump(&self) -> bool {
        !self.state.estimate.is_sole
            && self.system_error() > TOLERANCE_MS
            && self.system - self.state.compared_system > TOLERANCE_MS
    }

    fn awaits_siblings(&self) -> bool {
        self.state.siblings_due > Some(self.now)
    }

    fn fault(&self) -> Option<TimeFault> {
        let State { estimate, confirmed_until, is_disputed, .. } = self.state;
        let seconds = (self.system_error() + 500).div_euclid(1_000);
        match (estimate.basis, estimate.is_sole) {
            (Basis::Unknown, true) => Some(TimeFault::Jumped(seconds)),
            (Basis::Unknown, false) => Some(TimeFault::Unknown(seconds)),
            (_, true) => self.awaits_siblings().then_some(TimeFault::Unconfirmed),
            _ if self.state.is_vouched => None,
            _ if is_disputed => Some(TimeFault::Disputed),
            _ => (confirmed_until < Some(self.now)).then_some(TimeFault::Unconfirmed),
        }
    }
}

/// Returns a duration in milliseconds.
pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX).min(TIME_MAX_MS)
}

/// Returns the origin of a clock that showed `time` at the instant `at`.
pub(super) fn origin_of(time: UnixMillis, at: Monotonic) -> i64 {
    millis(Duration::from_millis(time.0)) - millis(at.0)
}

/// A [`Clock`] whose wall time is cluster time.
pub struct ClusterClock {
    system: Arc<dyn Clock>,
    started: Monotonic,
    state: RwLock<State>,
    /// The only readings of the peers' clocks on this node.
    peers: Arc<PeerClocks>,
    /// The first and the last instant at which each peer sent a timestamp from the future.
    future_timestamps: RwLock<SortedMap<NodeId, (Monotonic, Monotonic)>>,
}

impl ClusterClock {
    /// Creates the clock of a node in a cluster of this `size`. `stored` is the
    /// [`Self::checkpoint`] of the previous run.
    pub(crate) fn new(
        system: Arc<dyn Clock>,
        stored: Option<(UnixMillis, i64)>,
        size: ClusterSize,
    ) -> Arc<Self> {
        let started = system.monotonic();
        let compared_system = origin_of(system.wall(), started);
        let stored = stored.map(|(time, error)| (origin_of(time, started), error));
        let has_only_siblings = size.machines == 1 && size.members > 1;
        let suspended = millis(system.suspended());
        let mut state = State {
            estimate: Estimate::at_start(compared_system, stored, size.machines),
            confirmed_until: None,
            is_disputed: false,
            is_vouched: false,
            compared_system,
            compared_at: started,
            suspended,
            resumed_at: (suspended > PRECISION_MS).then_some(started),
            siblings_due: has_only_siblings.then_some(started + STARTUP_PERIOD),
        };
        state.consult_kernel(&*system, compared_system, started);
        let state = RwLock::new(state);
        let (peers, future_timestamps) = Default::default();
        Arc::new(Self { system, started, state, peers, future_timestamps })
    }

    fn snapshot(&self) -> Snapshot {
        self.snapshot_of(*self.state.read())
    }

    fn snapshot_of(&self, mut state: State) -> Snapshot {
        let now = self.system.monotonic();
        let system = origin_of(self.system.wall(), now);
        // A suspension always shows as a jump of the system clock, so the usual case reads no third clock.
        if (system - state.estimate.origin).abs() > PRECISION_MS {
            let slept = millis(self.system.suspended()) - state.suspended;
            if slept > PRECISION_MS {
                state.compared_system += state.estimate.resume(slept);
                state.suspended += slept;
                (state.confirmed_until, state.resumed_at) = (None, Some(now));
            }
        }
        state.estimate.follow_system(system);
        Snapshot { state, now, system }
    }

    /// Returns the time by which data may be deleted.
    ///
    /// # Errors
    /// Returns the reason why this node must not delete anything by time.
    pub fn confirmed(&self) -> Result<ConfirmedTime, TimeFault> {
        let snapshot = self.snapshot();
        let fault = snapshot.fault().filter(|_| !has_bug("believe-own-clock"));
        fault.map_or_else(|| Ok(ConfirmedTime(snapshot.earliest())), Err)
    }

    /// Returns cluster time if it stems from an agreement, even one whose confirmation has lapsed.
    ///
    /// # Errors
    /// Returns the fault if the time rests on the system clock alone, or is disputed.
    pub fn agreed(&self) -> Result<UnixMillis, TimeFault> {
        let snapshot = self.snapshot();
        match (snapshot.fault(), snapshot.state.estimate.basis) {
            (None, _) | (Some(TimeFault::Unconfirmed), Basis::Agreed) => {
                Ok(snapshot.time_at(snapshot.origin()))
            }
            (Some(fault), _) => Err(fault),
        }
    }

    /// Returns the earliest time that a majority may have, whether or not it is confirmed.
    pub(crate) fn earliest(&self) -> UnixMillis {
        self.snapshot().earliest()
    }

    /// Returns whether the node has just started and still expects its first confirmation.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        let snapshot = self.snapshot();
        if snapshot.state.estimate.is_sole {
            return snapshot.awaits_siblings();
        }
        snapshot.state.confirmed_until.is_none()
            && snapshot.now.since(self.started) < STARTUP_PERIOD
    }

    /// Returns whether this node has peers and does not know the time.
    pub(crate) fn is_unknown(&self) -> bool {
        // Every frame asks, so the usual case reads no clock.
        let basis = self.state.read().estimate.basis;
        basis == Basis::Unknown && matches!(self.snapshot().fault(), Some(TimeFault::Unknown(_)))
    }

    /// Returns whether the system clock has jumped ahead since the last round, as it does when a
    /// paused virtual machine resumes.
    pub(crate) fn has_unchecked_jump(&self) -> bool {
        self.snapshot().has_unchecked_jump()
    }

    /// Returns the latest time that may have come, by everything that this node knows.
    pub(crate) fn latest(&self) -> UnixMillis {
        let snapshot = self.snapshot();
        match snapshot.state.estimate.lacks_downtime(snapshot.system) {
            true => UnixMillis(u64::MAX),
            false if snapshot.has_unchecked_jump() => snapshot.time_at(snapshot.system),
            false => snapshot.time_at(snapshot.origin()),
        }
    }

    /// Records that `peer` has sent a timestamp from the future.
    pub(crate) fn note_future_timestamp(&self, peer: NodeId) {
        let now = self.monotonic();
        self.future_timestamps.write().entry(peer).or_insert((now, now)).1 = now;
    }

    /// Returns whether a peer has begun to send timestamps from the future since the last round.
    pub(crate) fn has_unchecked_timestamp(&self) -> bool {
        let compared_at = self.state.read().compared_at;
        self.future_timestamps.read().values().any(|(first, _)| *first >= compared_at)
    }

    /// Returns the readings of the peers' clocks.
    pub(crate) const fn peers(&self) -> &Arc<PeerClocks> {
        &self.peers
    }

    /// Returns the milliseconds by which the system clock was ahead in the last round, in which it
    /// was also compared with the clocks of the peers.
    #[must_use]
    pub fn system_error(&self) -> i64 {
        let state = self.state.read();
        state.compared_system - state.estimate.origin
    }

    /// Returns this node's clocks, as its peers see them.
    #[must_use]
    pub fn vote(&self) -> TimeVote {
        let snapshot = self.snapshot();
        let estimate = snapshot.state.estimate;
        let has_time = estimate.basis == Basis::Agreed || estimate.is_sole;
        TimeVote {
            system: snapshot.time_at(snapshot.system),
            agreed: has_time.then(|| snapshot.time_at(estimate.origin)),
            is_reset: estimate.is_reset(snapshot.system),
        }
    }

    /// Returns the carried time and the error of the system clock, for the next start.
    pub(super) fn checkpoint(&self) -> (UnixMillis, i64) {
        let snapshot = self.snapshot();
        (snapshot.time_at(snapshot.state.estimate.origin), snapshot.system_error())
    }

    /// Takes the system clock as agreed time, because an operator vouches for it. That time
    /// counts as confirmed until a peer responds.
    pub fn accept_system_clock(&self) {
        let system = self.snapshot().system;
        let mut state = self.state.write();
        state.estimate.set(system, Basis::Agreed);
        state.estimate.rehabilitate(system);
        state.estimate.is_blank = false;
        state.suspended = state.suspended.max(millis(self.system.suspended()));
        state.compared_system = system;
        state.is_vouched = true;
    }

    /// Applies the `votes` of a round that began at `started`.
    pub(super) fn apply_round(&self, started: Monotonic, votes: &MachineVotes) {
        let (peers, mut shared) = (&votes.others, self.state.write());
        let is_sole = votes.size.is_some_and(|size| size.machines == 1);
        let has_siblings = is_sole && votes.size.is_some_and(|size| size.members > 1);
        shared.estimate.is_blank &= has_siblings || !is_sole;
        if has_siblings && !shared.estimate.is_sole {
            shared.siblings_due = Some(self.monotonic() + STARTUP_PERIOD);
        }
        shared.estimate.is_sole = is_sole;
        let Snapshot { mut state, now, system } = self.snapshot_of(*shared);
        state.suspended = state.suspended.max(millis(self.system.suspended()));
        let verdict = state.count_votes(system, votes);
        state.consult_kernel(&*self.system, system, now);
        state.estimate.rehabilitate(system);
        invariant!(
            verdict != Verdict::Confirmed || is_sole || state.estimate.basis == Basis::Agreed,
            "the peers confirmed a time that was never agreed"
        );
        match verdict {
            Verdict::Confirmed if state.estimate.basis == Basis::Agreed => {
                state.confirmed_until = Some(now + CONFIRMATION_LIFETIME);
            }
            Verdict::Disputed => state.confirmed_until = None,
            Verdict::Confirmed | Verdict::Unconfirmed => {}
        }
        let (origin, is_disputed) = (state.estimate.origin, verdict == Verdict::Disputed);
        let step_ms = origin - shared.estimate.origin;
        let was_known = shared.estimate.basis != Basis::Unknown;
        state.is_vouched &= peers.is_empty();
        // A round without readings neither ends a dispute nor rules out a suspension.
        if !peers.is_empty() || state.estimate.is_sole || state.estimate.basis != Basis::Agreed {
            state = State { is_disputed, compared_system: system, compared_at: started, ..state };
        }
        *shared = state;
        drop(shared);
        self.peers.end_round();
        self.future_timestamps.write().retain(|_, (_, last)| *last >= started);
        if was_known && step_ms.abs() > TOLERANCE_MS {
            log::warn!(step_ms, "stepped the cluster time of this node");
        }
    }

    /// Returns the clock against which the signatures and tokens of clients are checked.
    #[must_use]
    pub fn for_clients(self: &Arc<Self>) -> Arc<dyn Clock> {
        Arc::new(ClientClock(Arc::clone(self)))
    }
}

impl Clock for ClusterClock {
    fn monotonic(&self) -> Monotonic {
        self.system.monotonic()
    }

    fn wall(&self) -> UnixMillis {
        let snapshot = self.snapshot();
        snapshot.time_at(snapshot.origin())
    }

    fn sleep_until(&self, deadline: Monotonic) -> BoxFuture<'static, ()> {
        self.system.sleep_until(deadline)
    }
}

/// Cluster time, except that a sole node always follows its system clock. A jump that was a
/// correction would otherwise lock out all clients. Presigned requests expire by cluster time.
struct ClientClock(Arc<ClusterClock>);

impl Clock for ClientClock {
    fn monotonic(&self) -> Monotonic {
        self.0.monotonic()
    }

    fn wall(&self) -> UnixMillis {
        let snapshot = self.0.snapshot();
        let is_sole = snapshot.state.estimate.is_sole;
        snapshot.time_at(if is_sole { snapshot.system } else { snapshot.origin() })
    }

    fn suspended(&self) -> Duration {
        self.0.system.suspended()
    }

    fn sleep_until(&self, deadline: Monotonic) -> BoxFuture<'static, ()> {
        self.0.sleep_until(deadline)
    }
}
