//! The upkeep of the cluster clock: it collects the readings of each membership round, stores the
//! time for the next start, and reports a time that is not confirmed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntGauge;

use quorate_base::env::{
    Clock, Idleness, Monotonic, PerNode, UnixMillis, blocking, log, metrics, probe,
};
use quorate_base::types::NodeId;
use quorate_macros::boxed;
use quorate_store::{Batch, Durability, Family, MetaStore, StoreError};

use super::bootstrap::Membership;
use super::clocks::{PeerClocks, Sample};
use super::cluster_clock::{ClusterClock, TimeFault, TimeVote, millis};
use super::facts;
use super::layout_holder::LayoutHolder;
use super::machine_votes::{ClusterSize, MachineVotes};
use super::time_agreement::TOLERANCE_MS;

/// The local key of the last known time and the system clock's error.
const CHECKPOINT_KEY: &[u8] = b"cluster_time";
/// The interval between checkpoints while no clock jumps, in milliseconds.
const CHECKPOINT_INTERVAL_MS: u64 = 60_000;
/// The time after startup in which missing peers are not reported as a fault of the time.
const REPORT_DELAY: Duration = Duration::from_secs(30);

static CONFIRMED: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_time_confirmed",
        "1 if this node's time is confirmed, and 0 while the node has paused automatic deletions.",
    )
});
static OFFSET: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_time_offset_seconds",
        "Seconds by which this node's system clock is ahead of cluster time; negative if behind.",
    )
});

/// The cluster clock, with the state of its upkeep.
pub(super) struct Timekeeper {
    clock: Arc<ClusterClock>,
    meta: Arc<dyn MetaStore>,
    idleness: Arc<Idleness>,
    was_confirmed: AtomicBool,
    started: Monotonic,
    stored: Mutex<Option<(UnixMillis, i64)>>,
    /// The published value of [`facts::TIME_FAULT`].
    reported: Mutex<Option<TimeFault>>,
    /// The published start time.
    start_time: Mutex<UnixMillis>,
}

impl ClusterClock {
    /// Wraps the `system` clock of a starting node.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn open(
        system: Arc<dyn Clock>,
        meta: &dyn MetaStore,
        holder: &LayoutHolder,
    ) -> Result<Arc<Self>, StoreError> {
        let stored = meta.get(Family::Local, CHECKPOINT_KEY)?.and_then(|bytes| {
            let (time, error) = bytes.split_first_chunk()?;
            Some((UnixMillis(u64::from_le_bytes(*time)), i64::from_le_bytes(*error.first_chunk()?)))
        });
        Ok(Self::new(system, stored, holder.inspect(ClusterSize::of).unwrap_or_default()))
    }
}

impl Membership {
    /// Makes the membership rounds maintain `clock`. Only the first call has an effect.
    pub fn keep_time(
        &self,
        clock: &Arc<ClusterClock>,
        meta: &Arc<dyn MetaStore>,
        idleness: &Arc<Idleness>,
    ) {
        self.timekeeper.get_or_init(|| Timekeeper {
            clock: Arc::clone(clock),
            meta: Arc::clone(meta),
            idleness: Arc::clone(idleness),
            was_confirmed: AtomicBool::new(false),
            started: clock.monotonic(),
            stored: Mutex::default(),
            reported: Mutex::default(),
            start_time: Mutex::new(clock.wall()),
        });
    }

    /// Takes this node's system clock as the time, durably, because an operator vouches for it.
    ///
    /// # Errors
    /// Returns an error if the time cannot be stored. It still applies until the node restarts.
    #[boxed]
    pub async fn accept_system_clock(&self) -> Result<(), StoreError> {
        let Some(keeper) = self.timekeeper.get() else { return Ok(()) };
        keeper.clock.accept_system_clock();
        self.report_time(keeper);
        self.store_time(keeper, Durability::Synced).await
    }

    /// Returns the idleness of this node, or `None` if it maintains no clock and thus never rests.
    pub(super) fn idleness(&self) -> Option<&Idleness> {
        self.timekeeper.get().map(|keeper| &*keeper.idleness)
    }

    /// Returns whether this node has just started, and its time is not confirmed yet.
    pub(super) fn awaits_first_time(&self) -> bool {
        self.timekeeper.get().is_some_and(|keeper| keeper.clock.is_starting())
    }

    /// Returns this node's response to a request for its time.
    pub(super) fn time_vote(&self) -> TimeVote {
        let system_only =
            || TimeVote { system: self.env.clock.wall(), agreed: None, is_reset: false };
        self.timekeeper.get().map_or_else(system_only, |keeper| keeper.clock.vote())
    }

    /// Returns the readings of the cluster clock, or those of the state if no clock is maintained.
    pub(super) fn peer_clocks(&self) -> &PeerClocks {
        self.timekeeper.get().map_or(&self.state.clocks, |keeper| keeper.clock.peers())
    }

    /// Records the response of `peer` to a request that was sent at this system time and instant.
    /// Returns the milliseconds by which the peer's system clock is ahead.
    pub(super) fn note_time_vote(
        &self,
        peer: NodeId,
        vote: TimeVote,
        sent: (UnixMillis, Monotonic),
    ) -> i64 {
        let now = self.env.clock.monotonic();
        let mut sample = match self.env.transport.is_local(peer) {
            true => {
                probe::sometimes("a sibling responds with its time");
                Sample::of_sibling(vote, sent, (self.time_vote().system, now))
            }
            false => Sample::of_peer(vote, sent, now),
        };
        sample.is_vote &= self.timekeeper.get().is_some();
        self.peer_clocks().record(peer, sample);
        sample.ahead_ms
    }

    /// Uses the last vote of a peer in this process again, if it equals this node's own vote, because
    /// they share their clocks. Returns false if the peer must be asked.
    pub(super) fn renew_local_vote(&self, peer: NodeId) -> bool {
        let Some(keeper) = self.timekeeper.get() else { return false };
        self.env.transport.is_local(peer) && {
            let (vote, now) = (keeper.clock.vote(), keeper.clock.monotonic());
            keeper.clock.peers().renew(peer, vote.reading(now, 0), now)
        }
    }

    /// Updates the time from the readings of the round that began at `started`.
    pub(super) fn agree_on_time(&self, started: Monotonic) {
        let Some(keeper) = self.timekeeper.get() else { return };
        let (layout, me) = (self.holder.current(), self.identity().node);
        let mut readings = keeper.clock.peers().votes();
        readings.retain(|(peer, _)| layout.as_ref().is_none_or(|it| it.member(*peer).is_some()));
        let is_local = |node| self.env.transport.is_local(node);
        let peers = if layout.is_none() { self.env.gossip.peers() } else { Vec::new() };
        let servers =
            peers.iter().filter_map(|it| Some((it.node, it.facts.get(facts::SERVER)?.clone())));
        let votes =
            MachineVotes::of(layout.as_deref(), me, &readings, &is_local, &servers.collect());
        keeper.clock.apply_round(started, &votes);
        self.report_time(keeper);
    }

    /// Stores the time before a shutdown, because an idle node may have stored it many hours ago.
    #[boxed]
    pub async fn flush_time(&self) {
        let keeper = self.timekeeper.get().filter(|it| it.stored.lock().is_some());
        if let Some(keeper) = keeper
            && let Err(error) = self.store_time(keeper, Durability::Derived).await
        {
            log::warn!(%error, "failed to store the cluster time");
        }
    }

    /// Stores the time if it has advanced, or if the system clock has jumped. A node becomes idle
    /// later than one checkpoint after its last commit, so the stored time covers all its rows.
    pub(super) async fn checkpoint_time(&self) {
        let keeper = self.timekeeper.get().filter(|_| self.holder.current().is_some());
        let Some(keeper) = keeper else { return };
        let (time, error) = keeper.clock.checkpoint();
        let stored = *keeper.stored.lock();
        let durability = match stored {
            Some((_, before)) if (error - before).abs() > TOLERANCE_MS => Durability::Synced,
            Some((before, _)) if time.0.abs_diff(before.0) < CHECKPOINT_INTERVAL_MS => return,
            Some(_) if keeper.idleness.do_disks_rest() => return,
            // Losing this write only makes the next downtime look longer.
            _ => Durability::Derived,
        };
        if let Err(error) = self.store_time(keeper, durability).await {
            log::debug!(%error, "failed to store the cluster time");
        }
    }

    async fn store_time(
        &self,
        keeper: &Timekeeper,
        durability: Durability,
    ) -> Result<(), StoreError> {
        let (time, error) = keeper.clock.checkpoint();
        let (meta, mut batch) = (Arc::clone(&keeper.meta), Batch::new());
        let value = [time.0.to_le_bytes(), error.to_le_bytes()].concat();
        batch.put(Family::Local, CHECKPOINT_KEY, value);
        let write = blocking(&self.env.tasks, move || meta.write(&[batch], durability));
        write.await.unwrap_or(Err(StoreError::Stopping))?;
        *keeper.stored.lock() = Some((time, error));
        Ok(())
    }

    fn report_time(&self, keeper: &Timekeeper) {
        let (clock, gossip) = (&keeper.clock, &self.env.gossip);
        let (fault, uptime) = (clock.confirmed().err(), clock.monotonic().since(keeper.started));
        CONFIRMED.set(i64::from(fault.is_none()));
        if keeper.was_confirmed.swap(fault.is_none(), Ordering::Relaxed) != fault.is_none() {
            keeper.idleness.activity().note();
        }
        OFFSET.set(clock.system_error() / 1_000);
        let is_expected = self.holder.current().is_none()
            || clock.is_starting()
            || (fault == Some(TimeFault::Unconfirmed) && uptime < REPORT_DELAY);
        let fault = fault.filter(|_| !is_expected);
        let before = std::mem::replace(&mut *keeper.reported.lock(), fault);
        if fault != before {
            gossip.publish(facts::TIME_FAULT, fault.map(|it| it.to_string()).unwrap_or_default());
        }
        match (before, fault) {
            (None, Some(reason)) => log::warn!(%reason, "paused automatic deletions"),
            (Some(_), None) => log::info!("confirmed the time and resumed automatic deletions"),
            _ => {}
        }
        let start_time = UnixMillis(clock.wall().0.saturating_add_signed(-millis(uptime)));
        let before = std::mem::replace(&mut *keeper.start_time.lock(), start_time);
        if start_time.0.abs_diff(before.0) > TOLERANCE_MS.unsigned_abs() {
            gossip.publish("started", start_time.0.to_string());
            keeper.idleness.activity().note();
        }
    }
}
