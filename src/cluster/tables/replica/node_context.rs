//! The node context, which holds this node's identity, hybrid logical clock (HLC) and actors, and
//! assigns versions to writes. An actor is the identity under which this node counts its writes in
//! a version vector. A retired actor is never used again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use quorate_macros::boxed;

use crate::membership::{ClusterClock, ClusterSize, ConfirmedTime, PeerClocks, TimeFault};
use quorate_base::causality::{Actor, ActorEpochs, HybridClock, HybridTime, Stamp, VersionVector};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{Activity, Clock, Entropy, Idleness, Tasks, UnixMillis, deadline_in, log};
use quorate_base::types::NodeId;
use quorate_network::net::FrameMetadata;

use super::error::ReplicationError;
use super::reservations::Reservations;
use super::table::TableId;
use super::version::Version;

/// The maximum amount by which a peer's clock may be ahead for this node's HLC to follow it.
pub const CLOCK_DRIFT_MAX: Duration = Duration::from_secs(5);
/// The lead over confirmed time at which the HLC is set back. Following a peer never causes it.
const HLC_LEAD_MAX: Duration = CLOCK_DRIFT_MAX.saturating_mul(2);
/// The longest wait for the next comparison of the clocks.
const TIME_CHECK_TIMEOUT: Duration = Duration::from_secs(6);
/// The interval at which that wait checks for the result.
const TIME_CHECK_INTERVAL: Duration = Duration::from_millis(20);

fn time_error(fault: TimeFault) -> ReplicationError {
    ReplicationError::ClockSkew(format!("this node {fault}; run 'quorate status' for the remedy"))
}

/// This node's identity and injected dependencies, shared by all coordinating components.
pub struct NodeContext {
    /// This node's ID.
    pub node: NodeId,
    /// The number of times that this node has started, including the current start.
    pub boot: u32,
    /// Cluster time and the monotonic clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub entropy: Arc<dyn Entropy>,
    /// The task spawner.
    pub tasks: Arc<dyn Tasks>,
    /// The cluster clock's readings of the peers' clocks.
    pub clocks: Arc<PeerClocks>,
    time: Arc<ClusterClock>,
    idleness: Arc<Idleness>,
    hybrid: Mutex<HybridClock>,
    /// The highest write fence on this node, or `None` until the fences are loaded.
    highest_fence: Mutex<Option<HybridTime>>,
    /// The actors for rows of [`TableId::Kv`]. KV version vectors are never trimmed, so each
    /// retired actor lengthens them permanently. These actors are separate so that the frequent row
    /// removals in other tables do not retire them.
    kv_actors: ActorEpochs,
    /// The actors for the rows of all other tables.
    actors: ActorEpochs,
    pub(super) reservations: Reservations,
    layout_version: AtomicU64,
    /// The count of failed commits when the actors were last retired because of a failure.
    failures: AtomicU64,
    /// The HLC time most recently received from a peer.
    peer_time: AtomicU64,
}

impl NodeContext {
    /// Creates a context whose HLC timestamps start above `lower_bound`.
    #[must_use]
    pub fn new(
        node: NodeId,
        boot: u32,
        lower_bound: HybridTime,
        environment: (Arc<dyn Clock>, Arc<dyn Entropy>, Arc<dyn Tasks>),
    ) -> Arc<Self> {
        let (clock, entropy, tasks) = environment;
        Self::with_time(
            node,
            boot,
            lower_bound,
            (ClusterClock::new(clock, None, ClusterSize::SOLE_NODE), entropy, tasks),
        )
    }

    /// Works like [`NodeContext::new`] for a node that takes its time from the cluster.
    #[must_use]
    pub fn with_time(
        node: NodeId,
        boot: u32,
        lower_bound: HybridTime,
        (time, entropy, tasks): (Arc<ClusterClock>, Arc<dyn Entropy>, Arc<dyn Tasks>),
    ) -> Arc<Self> {
        let clock = Arc::clone(&time) as Arc<dyn Clock>;
        // A restore from a cold copy repeats a boot counter whose dots other clusters remember.
        let first_epoch = clock.wall().0 << 12;
        Arc::new(Self {
            node,
            boot,
            idleness: Arc::new(Idleness::new(Arc::clone(&clock))),
            clock,
            entropy,
            tasks,
            clocks: Arc::clone(time.peers()),
            time,
            highest_fence: Mutex::default(),
            hybrid: Mutex::new(HybridClock::new(lower_bound, CLOCK_DRIFT_MAX)),
            kv_actors: ActorEpochs::new(node, boot).starting_at(first_epoch),
            actors: ActorEpochs::new(node, boot),
            reservations: Reservations::default(),
            layout_version: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            peer_time: AtomicU64::new(0),
        })
    }

    /// Assigns the version for a write to the row of `table` with the hash `row`. The version
    /// supersedes `current`, the local version, and `above`, a version known to exist on another
    /// replica. Its bucket epoch is at least `min_era`.
    ///
    /// Also returns this node's HLC time. A record with a future timestamp does not advance that
    /// time.
    pub(crate) fn assign_version(
        &self,
        (table, row): (TableId, u64),
        current: Option<&Version>,
        above: Option<&Version>,
        min_era: u32,
    ) -> (Version, HybridTime) {
        let wall = self.clock.wall().0;
        let time_of = |version: &Version| version.stamp.time;
        let seen = current.map_or(HybridTime::default(), time_of);
        let lower_bound = above.map_or(HybridTime::default(), time_of);
        let (time, clock) = {
            let mut hybrid = self.lock_hybrid(wall);
            let seen = seen.max(lower_bound);
            (hybrid.tick_above(wall, seen), hybrid.last())
        };
        let stamp = Stamp { time, node: self.node };
        let era_of = |version: Option<&Version>| version.map_or(0, |version| version.era);
        let era = era_of(current).max(era_of(above)).max(min_era);
        // The other replica's version was acknowledged before this write, so the two are not
        // concurrent.
        let base = match (current.cloned(), above) {
            (Some(mut current), Some(above)) => {
                current.absorb(above);
                Some(current)
            }
            (current, above) => current.or_else(|| above.cloned()),
        };
        let actor = match has_bug("reuse-actors") {
            true => Actor { node: self.node, boot: 0, stint: 0 },
            false => self.actor_for((table, row), current.map(|version| &version.seen)),
        };
        let mut version = Version::succeed(base.as_ref(), actor, stamp, era);
        // The coordinator of a write that is versioned again names the first attempt in `above`.
        version.repeats = above.and_then(|above| above.repeats);
        (version, clock)
    }

    /// Returns the actor for the next write to a row whose local record has the vector `seen`.
    fn actor_for(&self, (table, row): (TableId, u64), seen: Option<&VersionVector>) -> Actor {
        let usable = seen.and_then(|seen| self.reservations.usable_actors((table, row), seen));
        self.actors_for(table).actor(row, usable.as_ref().or(seen))
    }

    /// Locks the HLC, and sets it back if a wrong clock has left it far ahead of the time `wall`.
    ///
    /// The writes of a key stay ordered, because each one is raised above the version that it
    /// replaces. The HLC stays ahead while a fence does, because the fence would reject all writes.
    fn lock_hybrid(&self, wall: u64) -> MutexGuard<'_, HybridClock> {
        let mut hybrid = self.hybrid.lock();
        let last = hybrid.last().millis();
        let is_far_ahead = |of: u64| Duration::from_millis(last.saturating_sub(of)) > HLC_LEAD_MAX;
        let is_plausible = || matches!(self.time.confirmed(), Ok(_) | Err(TimeFault::Unconfirmed));
        if is_far_ahead(wall) && is_plausible() {
            // The caller may have been stopped since it read the time.
            let now = HybridTime::from_millis(self.clock.wall().0);
            let is_above_fences = self.highest_fence.lock().is_some_and(|fence| fence < now);
            if is_far_ahead(now.millis()) && is_above_fences {
                *hybrid = HybridClock::new(now, CLOCK_DRIFT_MAX);
            }
        }
        hybrid
    }

    /// Records a write fence, below which the HLC is never set back.
    pub(super) fn note_fence(&self, fence: HybridTime) {
        let mut highest = self.highest_fence.lock();
        *highest = Some(fence).max(*highest);
    }

    /// Returns the signal that everything which creates background work must give.
    pub fn activity(&self) -> &Arc<Activity> {
        self.idleness.activity()
    }

    /// Returns the judgment of whether this node is idle.
    pub const fn idleness(&self) -> &Arc<Idleness> {
        &self.idleness
    }

    /// Returns the cluster clock.
    pub const fn time(&self) -> &Arc<ClusterClock> {
        &self.time
    }

    /// Returns the time by which data may be deleted. While this node's time is not confirmed, the
    /// result is [`ConfirmedTime::EPOCH`], so that nothing is due.
    pub fn confirmed_time(&self) -> ConfirmedTime {
        self.time.confirmed().unwrap_or(ConfirmedTime::EPOCH)
    }

    /// Returns cluster time for a decision that cannot be corrected later.
    ///
    /// # Errors
    /// Returns [`ReplicationError::ClockSkew`] if the time was never agreed, or is disputed.
    pub fn agreed_time(&self) -> Result<UnixMillis, ReplicationError> {
        self.time.agreed().map_err(time_error)
    }

    /// Returns the time by which a read judges values whose first expiry time is `expiry`.
    ///
    /// # Errors
    /// Returns [`ReplicationError::ClockSkew`] if a value may have expired, and this node cannot tell.
    pub fn time_for_read(
        &self,
        expiry: impl FnOnce() -> Option<UnixMillis>,
    ) -> Result<ConfirmedTime, ReplicationError> {
        let (confirmed, expiry) = (self.time.confirmed(), expiry());
        let may_have_expired = || expiry.is_some_and(|it| it <= self.time.latest());
        match confirmed {
            // The time of a virtual machine that was paused is behind until the next round.
            Ok(now)
                if expiry > Some(now.get())
                    && self.time.has_unchecked_jump()
                    && may_have_expired() =>
            {
                self.activity().note();
                Err(time_error(TimeFault::Unconfirmed))
            }
            Ok(now) => Ok(now),
            Err(fault) if may_have_expired() => Err(time_error(fault)),
            Err(_) => Ok(ConfirmedTime::EPOCH),
        }
    }

    /// Returns the start of a retention period or a TTL. If this node has just started, or may have
    /// been suspended, it first waits for a comparison of the clocks.
    ///
    /// # Errors
    /// Returns [`ReplicationError::ClockSkew`] if the time is unknown or disputed.
    #[boxed]
    pub async fn period_start(&self) -> Result<UnixMillis, ReplicationError> {
        let deadline = deadline_in(&*self.clock, TIME_CHECK_TIMEOUT);
        while self.time.is_starting() || self.may_have_been_suspended() {
            if self.clock.monotonic() >= deadline {
                return Err(time_error(TimeFault::Unconfirmed));
            }
            // An idle node compares the clocks less often.
            self.activity().note();
            self.clock.sleep(TIME_CHECK_INTERVAL).await;
        }
        match self.time.confirmed() {
            Err(fault @ (TimeFault::Unknown(_) | TimeFault::Disputed)) => Err(time_error(fault)),
            _ => Ok(self.clock.wall()),
        }
    }

    /// Returns whether the system clock or the latest frame is unexpectedly far ahead. A frame from
    /// a peer with the same time ends the wait that one wrong peer causes.
    pub fn may_have_been_suspended(&self) -> bool {
        let peer_millis = HybridTime(self.peer_time.load(Ordering::Relaxed)).millis();
        let lead = Duration::from_millis(peer_millis.saturating_sub(self.clock.wall().0));
        let is_behind_peer = lead > CLOCK_DRIFT_MAX && self.time.has_unchecked_timestamp();
        is_behind_peer || self.time.has_unchecked_jump()
    }

    /// Checks that this node knows the time well enough to timestamp writes.
    ///
    /// # Errors
    /// Returns [`ReplicationError::ClockSkew`] if the node started with an implausible clock and
    /// has not learned the time since.
    pub fn check_clock(&self) -> Result<(), ReplicationError> {
        match self.time.is_unknown() {
            true => self.time.confirmed().map(drop).map_err(time_error),
            false => Ok(()),
        }
    }

    /// Returns cluster time for schedules and reports, erring early. Deletions use
    /// [`NodeContext::confirmed_time`].
    pub fn time_of_day(&self) -> UnixMillis {
        self.time.earliest()
    }

    /// Returns how many milliseconds a peer's system clock is ahead of this node's, if there is a
    /// recent measurement.
    pub(crate) fn peer_clock_lead(&self, peer: NodeId) -> Option<i64> {
        self.clocks.ahead(peer, self.clock.monotonic())
    }

    /// Returns whether this node's time is confirmed.
    pub(crate) fn is_clock_in_sync(&self) -> bool {
        self.time.confirmed().is_ok()
    }

    /// Checks that other nodes would accept this node's timestamps. The HLC can stay ahead of all
    /// peers for a while after the time is set back.
    ///
    /// # Errors
    /// Returns [`ReplicationError::ClockSkew`] if the HLC is too far ahead of the peers' clocks.
    pub(crate) fn check_own_timestamps(&self) -> Result<(), ReplicationError> {
        let wall = self.clock.wall().0;
        let last = self.lock_hybrid(wall).last().millis();
        let peer_millis = HybridTime(self.peer_time.load(Ordering::Relaxed)).millis();
        let ahead = last.saturating_sub(peer_millis.max(wall));
        if u128::from(ahead) <= CLOCK_DRIFT_MAX.as_millis() {
            return Ok(());
        }
        // A node without peer clocks to compare against proceeds.
        if !self.clocks.has_enough_readings(self.clock.monotonic()) {
            return Ok(());
        }
        Err(ReplicationError::ClockSkew(format!(
            "the node's clock was ahead, and its timestamps remain ahead for another {ahead} ms"
        )))
    }

    /// Checks the timestamp of a new write. The write is rejected if `time` is far ahead of both
    /// the wall clock and the HLC, unless this node's own time is in doubt.
    pub(crate) fn check_timestamp(&self, time: HybridTime) -> Result<(), ReplicationError> {
        let own = self.hybrid.lock().last().millis().max(self.clock.wall().0);
        let ahead = time.millis().saturating_sub(own);
        if u128::from(ahead) <= CLOCK_DRIFT_MAX.as_millis()
            || matches!(self.time.confirmed(), Err(TimeFault::Unknown(_) | TimeFault::Disputed))
        {
            return Ok(());
        }
        Err(ReplicationError::ClockSkew(format!(
            "the write's timestamp is {ahead} ms ahead of the node's clock"
        )))
    }

    /// Retires all actors, so that later writes use new ones. Call this when a dot was assigned but
    /// not stored locally.
    pub(crate) fn retire_actors(&self) {
        self.kv_actors.forget_all();
        self.actors.forget_all();
    }

    /// Calls [`NodeContext::retire_actors`] if more commits have failed since the last call. Call
    /// this after reading a row that is about to be overwritten, because the row may be older than
    /// a version assigned in a failed commit.
    pub(crate) fn observe_commit_failures(&self, failures: u64) {
        if self.failures.load(Ordering::Acquire) < failures {
            // Retire the actors first, because another task may assign a version as soon as it sees
            // the new count.
            self.retire_actors();
            self.failures.fetch_max(failures, Ordering::AcqRel);
        }
    }

    /// Retires the actor for the row of `table` with the hash `row`. Call this when the local
    /// record is removed.
    pub(crate) fn retire_row_actor(&self, (table, row): (TableId, u64)) {
        self.actors_for(table).forget(row);
    }

    fn actors_for(&self, table: TableId) -> &ActorEpochs {
        if table == TableId::Kv { &self.kv_actors } else { &self.actors }
    }

    /// Returns an HLC time that is later than that of every earlier write on this node, unless
    /// that write was timestamped far in the future.
    pub fn now(&self) -> HybridTime {
        let wall = self.clock.wall().0;
        self.lock_hybrid(wall).tick(wall)
    }

    /// Returns the current time for comparison with other nodes' wall clocks. This is the HLC time,
    /// unless a wall clock that was once fast has left the HLC far ahead.
    pub fn date(&self) -> HybridTime {
        // A node that does not know the time stores only the writes of peers that do.
        let peer_time = self.peer_time.load(Ordering::Relaxed);
        if peer_time > 0 && self.time.is_unknown() {
            return HybridTime(peer_time);
        }
        let (now, wall) = (self.now(), HybridTime::from_millis(self.clock.wall().0));
        let ahead = now.millis().saturating_sub(wall.millis());
        // Do not use a wall clock that is known to be wrong, because it may be behind.
        let is_hlc_ahead =
            u128::from(ahead) > CLOCK_DRIFT_MAX.as_millis() && self.check_clock().is_ok();
        if is_hlc_ahead { wall } else { now }
    }

    /// Returns the start time for an operation whose data other nodes may reference. This is
    /// [`NodeContext::date`], but no earlier than the peers' timestamps. The lower bound is needed
    /// because a fence that was raised while the clocks were ahead stays ahead. A node that has
    /// received no peer timestamp uses its HLC for the same reason.
    pub fn start_time(&self) -> HybridTime {
        match HybridTime(self.peer_time.load(Ordering::Relaxed)) {
            HybridTime(0) => self.now(),
            peer_time => self.date().max(peer_time.min(self.now())),
        }
    }

    /// Sets the layout version that is sent in frame headers.
    pub fn set_layout_version(&self, version: u64) {
        self.layout_version.store(version, Ordering::Release);
    }
}

impl FrameMetadata for NodeContext {
    fn outgoing(&self) -> (u64, u64) {
        let time = if self.time.is_unknown() { 0 } else { self.hybrid.lock().last().0 };
        (self.layout_version.load(Ordering::Acquire), time)
    }

    fn incoming(&self, peer: NodeId, _layout_version: u64, hybrid_time: u64) {
        let now = self.clock.wall().0;
        // The response of an idle node must carry the current time, by which a resumed peer notices
        // its suspension.
        let latest = HybridTime(hybrid_time).max(HybridTime::from_millis(now));
        self.peer_time.store(hybrid_time, Ordering::Relaxed);
        let observed = self.hybrid.lock().observe(now, latest);
        if let Err(error) = observed {
            self.time.note_future_timestamp(peer);
            log::debug!(%peer, %error, "ignored a peer's clock");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::NodeContext;
    use crate::tables::replica::table::TableId;
    use quorate_base::causality::HybridTime;
    use quorate_base::env::{Clock, OsClock, OsEntropy, TokioTasks};
    use quorate_base::types::NodeId;

    fn context() -> Arc<NodeContext> {
        let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
        let tasks = Arc::new(TokioTasks::current());
        let environment = (clock, Arc::new(OsEntropy::new()) as _, tasks as _);
        NodeContext::new(NodeId::from_bytes([1; 16]), 1, HybridTime::default(), environment)
    }

    #[tokio::test]
    async fn kv_key_keeps_its_actor_until_its_own_record_is_removed() {
        let context = context();
        let key = (TableId::Kv, 5);
        let (first, _) = context.assign_version(key, None, None, 0);

        for table in TableId::ALL.into_iter().filter(|table| *table != TableId::Kv) {
            context.retire_row_actor((table, 5));
        }
        let (second, _) = context.assign_version(key, Some(&first), None, 0);
        context.retire_row_actor(key);
        let (third, _) = context.assign_version(key, Some(&second), None, 0);

        assert_eq!(second.dot.actor, first.dot.actor);
        assert_ne!(third.dot.actor, first.dot.actor);
    }

    #[tokio::test]
    async fn lost_write_retires_the_actors_of_all_tables() {
        let context = context();

        for table in TableId::ALL {
            let (first, _) = context.assign_version((table, 5), None, None, 0);
            context.retire_actors();
            let (second, _) = context.assign_version((table, 5), Some(&first), None, 0);

            assert_ne!(second.dot.actor, first.dot.actor, "{table:?}");
        }
    }
}
