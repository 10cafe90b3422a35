//! The repair scheduler. It runs continuously, spreads repair rounds over the repair interval, and
//! yields to client traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use quorate_macros::boxed;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::replica_set::ReplicaSet;
use quorate_base::causality::HybridTime;
use quorate_base::env::{Monotonic, NextStep, Step, Worker, log};
use quorate_base::ring::{Layout, LayoutVersion, Partition};
use quorate_base::types::{NodeId, SortedMap};

use super::inventory::{Inventory, NodeReport, PartitionRedundancy};
use super::message::{OperatorCommand, RepairOperation, RepairReply};
use super::metrics;
use super::priority::{Redundancy, RoundOutcome, Urgency};
use super::service::{PartitionScope, Repair, unexpected};
use super::verification::Verification;

/// The maximum number of repair rounds that one node drives concurrently.
const CONCURRENT_ROUNDS_MAX: u64 = 4;

/// That limit while only client load delays the purges. Such rounds transfer little, but wait for
/// dozens of commits in turn.
const CONCURRENT_LATE_ROUNDS_MAX: u64 = 16;

/// The interval at which the schedule is checked when nothing wakes the worker.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The number of checks per repair interval on an idle node, where only time makes a round due.
const IDLE_POLLS_PER_INTERVAL: u32 = 20;

/// The number of partitions for which the survey is postponed by one [`POLL_INTERVAL`]. This keeps
/// the cost of an idle scheduler independent of the number of partitions.
const PARTITIONS_PER_POLL: usize = 512;

/// The maximum pause between two routine repair rounds.
const ROUND_SPACING_MAX: Duration = Duration::from_secs(2);

/// The time for which a partial verification is accepted while all replicas are up.
const PARTIAL_VERIFICATION_MAX_AGE: Duration = Duration::from_secs(10);

/// The timeout for a peer's inventory report.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(1);

impl Repair {
    /// Returns the workers that schedule repair rounds, compare digests, and build or check the
    /// Merkle leaves. They stop when this service is dropped.
    pub fn workers(self: &Arc<Self>) -> [Worker; 3] {
        let rounds: Step<(Weak<Self>, ObservedState)> = |(repair, observed)| {
            async move { Some(repair.upgrade()?.start_due_rounds(observed)) }.boxed()
        };
        let state = (Arc::downgrade(self), ObservedState::default());
        [
            Worker::new("repair", NextStep::now(), state, rounds)
                .counting("rounds", || metrics::ROUNDS.with_label_values(&["proven"]).get()),
            self.comparison_worker(),
            self.maintenance_worker(),
        ]
    }

    fn start_due_rounds(self: &Arc<Self>, observed: &mut ObservedState) -> NextStep {
        self.observe_cluster(observed);
        self.survey_if_due(observed);
        if let Some(pause) = self.start_next_round(observed) {
            return NextStep::after(pause);
        }
        let next = NextStep::called(&self.wake).within(POLL_INTERVAL);
        self.context().idleness().rest_for(next, self.settings.interval / IDLE_POLLS_PER_INTERVAL)
    }

    /// Runs the survey, which is the part of the scheduler's work that visits every partition.
    fn survey_if_due(&self, observed: &mut ObservedState) {
        let now = self.context().clock.monotonic();
        let Ok(layout) = self.coordinator.layout() else { return };
        let polls = u32::try_from(layout.all_partitions().count() / PARTITIONS_PER_POLL)
            .unwrap_or(u32::MAX);
        // Each round wakes the worker twice, and a survey costs more than the round of an unchanged partition.
        let idle_pause = self
            .context()
            .idleness()
            .is_idle()
            .then(|| self.settings.interval / IDLE_POLLS_PER_INTERVAL);
        let pause = (POLL_INTERVAL * polls).max(idle_pause.unwrap_or_default());
        if observed.last_survey.is_some_and(|last| now.since(last) < pause) {
            return;
        }
        self.discard_future_timestamps();
        self.update_gauges();
        self.update_purge_gauge();
        observed.are_purges_late = self.report_tombstones(&layout) > self.settings.interval;
        observed.driven = self.driven_partitions(&layout).collect();
        observed.last_survey = Some(now);
    }

    /// Returns the partitions for which this node runs the repair rounds. A node runs the rounds of
    /// a partition if it is the first live replica.
    pub(super) fn driven_partitions<'a>(
        &'a self,
        layout: &'a Layout,
    ) -> impl Iterator<Item = Partition> + 'a {
        let replication_factor = self.max_replication_factor();
        layout.all_partitions().filter(move |partition| {
            let replica_set = ReplicaSet::of(layout, *partition);
            self.coordinator.first_live(replica_set.owners(replication_factor)) == Some(self.me())
        })
    }

    fn redundancy(&self, partition: Partition, now_millis: u64) -> Redundancy {
        let age = |at: HybridTime| Duration::from_millis(now_millis.saturating_sub(at.millis()));
        // Another replica may have run a round during a third node's outage, even if this node
        // never noticed the outage. No restart announcement reports that case.
        let is_outdated = |verification: &Verification| {
            !verification.is_full()
                && age(verification.at) >= PARTIAL_VERIFICATION_MAX_AGE
                && verification.owners.iter().all(|replica| self.is_up(*replica))
        };
        self.verifications.inspect(partition, |state| Redundancy {
            replicas: state.map_or(0, |state| state.last.copies.len()),
            age: state.filter(|it| !is_outdated(&it.last)).map(|state| age(state.last.at)),
        })
    }

    /// Returns the number of rounds that may run concurrently.
    fn rounds_max(&self, observed: &ObservedState) -> u64 {
        let schedule = self.schedule.lock();
        let is_only_loaded = observed.are_purges_late
            && observed.moving.is_empty()
            && schedule.down.is_empty()
            && !observed.driven.iter().any(|partition| schedule.had_outage(*partition));
        if is_only_loaded { CONCURRENT_LATE_ROUNDS_MAX } else { CONCURRENT_ROUNDS_MAX }
    }

    /// Starts the next repair round if one is due. Returns the delay before another round may
    /// start.
    fn start_next_round(self: &Arc<Self>, observed: &ObservedState) -> Option<Duration> {
        let (driven_partitions, rounds_max) = (&observed.driven, self.rounds_max(observed));
        let paused = self.paused.load(Ordering::Acquire) || !self.built.load(Ordering::Acquire);
        if paused || self.counters.rounds_in_progress.load(Ordering::Acquire) >= rounds_max {
            return None;
        }
        let clock = &self.context().clock;
        let (now, wall) = (clock.monotonic(), clock.wall().0);
        let states = driven_partitions
            .iter()
            .map(|partition| (*partition, self.redundancy(*partition, wall)));
        let (partition, due) = self.schedule.lock().next(now, self.settings.interval, states)?;
        self.counters.rounds_in_progress.fetch_add(1, Ordering::AcqRel);
        let repair = Arc::downgrade(self);
        let round = async move {
            let Some(repair) = repair.upgrade() else { return };
            let outcome = repair.run_round(partition).await.unwrap_or_else(|error| {
                log::debug!(%partition, %error, "repair round failed");
                RoundOutcome::Incomplete
            });
            let now = repair.context().clock.monotonic();
            repair.schedule.lock().record_outcome(partition, now, outcome);
            repair.counters.rounds_in_progress.fetch_sub(1, Ordering::AcqRel);
            repair.wake.notify_one();
        };
        self.context().tasks.spawn("repair round", round.boxed()).detach();
        let rounds = u32::try_from(driven_partitions.len()).unwrap_or(u32::MAX).max(1);
        let spread = (self.settings.interval / 2 / rounds).min(ROUND_SPACING_MAX);
        Some(if due == Urgency::Routine { spread } else { Duration::ZERO }.max(self.round_pause()))
    }

    /// Schedules an early repair of all partitions shared with `peer`.
    pub(super) fn expedite_shared_with(&self, peer: NodeId) {
        let Ok(layout) = self.coordinator.layout() else { return };
        let replication_factor = self.max_replication_factor();
        let shared = ReplicaSet::partitions_of(&layout, peer, replication_factor);
        let mut schedule = self.schedule.lock();
        for partition in shared {
            if ReplicaSet::of(&layout, partition).is_owner(self.me(), replication_factor) {
                schedule.record_outage(partition);
            }
        }
        drop(schedule);
        self.wake.notify_one();
    }

    /// Schedules an early repair of one partition.
    pub(super) fn expedite_partition(&self, partition: Partition) {
        self.schedule.lock().expedite(partition);
        self.wake.notify_one();
    }

    /// Schedules an early repair of one partition, or of all partitions if `partition` is `None`.
    pub(super) fn expedite(
        &self,
        partition: Option<Partition>,
        since: HybridTime,
    ) -> Result<(), ReplicationError> {
        let layout = self.coordinator.layout()?;
        let mut schedule = self.schedule.lock();
        match partition {
            Some(partition) => schedule.expedite(partition),
            None => layout.all_partitions().for_each(|partition| schedule.expedite(partition)),
        }
        *self.requested_at.lock() = Some(since);
        drop(schedule);
        self.wake.notify_one();
        Ok(())
    }

    /// Raises the local fence of these partitions to `fence`, so that older client writes and Paxos
    /// rounds are rejected.
    ///
    /// # Errors
    /// Returns an error if the fence cannot be stored.
    pub async fn fence_own(
        &self,
        partitions: &[Partition],
        fence: HybridTime,
    ) -> Result<(), ReplicationError> {
        let watermarks = &self.local_status().watermarks;
        let raised = partitions.iter().map(|partition| watermarks.raise_fence(*partition, fence));
        futures_util::future::try_join_all(raised).await.map(drop)
    }

    /// Updates the verification gauges for this node's partitions.
    fn update_gauges(&self) {
        let Ok(layout) = self.coordinator.layout() else { return };
        let replication_factor = self.max_replication_factor();
        let now = self.context().clock.wall().0;
        let fresh = u64::try_from(self.settings.fresh().as_millis()).unwrap_or(u64::MAX);
        let (mut verified, mut oldest) = (0, Some(0));
        for partition in ReplicaSet::partitions_of(&layout, self.me(), replication_factor) {
            let full =
                self.verifications.inspect(partition, |state| state.and_then(|state| state.full));
            let age = full.map(|at| now.saturating_sub(at.millis()));
            verified += i64::from(age.is_some_and(|age| age <= fresh));
            oldest = oldest.and_then(|oldest: u64| Some(oldest.max(age?)));
        }
        metrics::PARTITIONS_VERIFIED.set(verified);
        let seconds = oldest.map(|millis| i64::try_from(millis / 1_000).unwrap_or(i64::MAX));
        metrics::OLDEST_VERIFICATION.set(seconds.unwrap_or(-1));
    }

    /// Replaces a future timestamp in a command with the current time. Peers must produce
    /// verifications later than that timestamp, and this node's HLC may be far ahead of its wall
    /// clock.
    fn clamp_command_time(&self, command: OperatorCommand) -> OperatorCommand {
        match command {
            OperatorCommand::Start { partition, since } if self.is_in_future(since) => {
                OperatorCommand::Start { partition, since: self.present() }
            }
            command => command,
        }
    }

    /// Sends `command` to all live members and returns their combined inventory. Members that do
    /// not respond within one second are omitted.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`, or an error if local storage
    /// fails.
    #[boxed]
    pub async fn inventory(&self, command: OperatorCommand) -> Result<Inventory, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let command = self.clamp_command_time(command);
        self.apply_command(command).await?;
        let reports = self.gather_reports(&layout, command).await?;
        Ok(self.assemble_inventory(&layout, reports))
    }

    /// Sends `command` to the other live members, and returns their reports and this node's.
    pub(super) fn gather_reports<'a>(
        &'a self,
        layout: &'a Arc<Layout>,
        command: OperatorCommand,
    ) -> BoxFuture<'a, Result<BTreeMap<NodeId, NodeReport>, ReplicationError>> {
        Box::pin(async move {
            let scope = PartitionScope { layout: Arc::clone(layout), partition: Partition(0) };
            let others = layout.members().iter().map(|member| member.node);
            let others = others.filter(|node| *node != self.me() && self.is_up(*node));
            let requests = others.map(|peer| {
                let operation = match command {
                    OperatorCommand::Tell => RepairOperation::Inventory,
                    command => RepairOperation::Control { command },
                };
                let scope = &scope;
                async move {
                    let request = self.call_with_timeout(
                        scope,
                        peer,
                        operation,
                        Bytes::new(),
                        INVENTORY_TIMEOUT,
                    );
                    let report: Result<NodeReport, ReplicationError> = match request.await? {
                        (RepairReply::Inventory { report }, _) => Ok(report),
                        (other, _) => Err(unexpected(&other)),
                    };
                    report.map(|report| (peer, report))
                }
            });
            let reports = futures_util::future::join_all(requests).await;
            let mut reports: BTreeMap<NodeId, NodeReport> = reports.into_iter().flatten().collect();
            reports.insert(self.me(), self.build_report().await?);
            Ok(reports)
        })
    }

    pub(super) fn assemble_inventory(
        &self,
        layout: &Layout,
        reports: BTreeMap<NodeId, NodeReport>,
    ) -> Inventory {
        let factor = self.max_replication_factor();
        let expected = layout.all_partitions().map(|partition| {
            (partition, ReplicaSet::of(layout, partition).owners(factor).iter().copied().collect())
        });
        Inventory::assemble(expected, reports)
    }

    /// Returns whether the replicas of every partition were verified to hold the same rows after
    /// `time`. The object data of some rows may still be lost.
    ///
    /// # Errors
    /// Returns the errors of [`Repair::inventory`].
    #[boxed]
    pub async fn is_proven_since(&self, time: HybridTime) -> Result<bool, ReplicationError> {
        let report = self.inventory(OperatorCommand::Tell).await?;
        let is_verified = |partition: &PartitionRedundancy| {
            // A purge also verifies the rows up to its watermark, even if object data is lost.
            let purged = self.purged(partition.partition);
            partition.fully_proven_at.max(Some(purged)) > Some(time)
        };
        Ok(report.partitions.iter().all(is_verified))
    }
}

/// The cluster state that the scheduler observed on its previous run.
#[derive(Default)]
struct ObservedState {
    announced: bool,
    up: SortedMap<NodeId, bool>,
    /// The layout version and the highest replication factor for which the verifications were last
    /// checked.
    checked: Option<(LayoutVersion, usize)>,
    /// The partitions that were being reassigned in that layout version.
    moving: BTreeSet<Partition>,
    /// The partitions whose rounds this node drives, as of the last survey.
    driven: Vec<Partition>,
    /// Whether tombstones had been due for more than one repair interval at that survey.
    are_purges_late: bool,
    /// The time of the last survey, or `None` if the layout or the live members have changed.
    last_survey: Option<Monotonic>,
}

impl Repair {
    /// Reacts to the events that void a verification, even if the replicas are equal. Announces this
    /// node's start once, and schedules rounds for reassigned partitions and for returned peers.
    fn observe_cluster(self: &Arc<Self>, observed: &mut ObservedState) {
        let Ok(layout) = self.coordinator.layout() else { return };
        let has_returned = layout.is_of_servers() && self.take_own_return();
        if !std::mem::replace(&mut observed.announced, true) || has_returned {
            self.announce_restart(&layout);
        }
        self.expedite_reassigned(&layout, observed);
        for node in layout.members().iter().map(|member| member.node) {
            let now = self.is_up(node);
            let before = observed.up.insert(node, now);
            if before != Some(now) {
                observed.last_survey = None;
            }
            if before == Some(false) && now {
                let time = self.present();
                self.schedule.lock().returned.insert(node, time);
                self.expedite_shared_with(node);
            }
        }
        let down = observed.up.iter().filter(|(node, up)| !**up && layout.member(**node).is_some());
        self.schedule.lock().down = down.map(|(node, _)| *node).collect();
    }

    /// Schedules the partitions whose reassignment has just ended, or whose last verification is
    /// for a different replica set. They would otherwise stay unverified until the next routine
    /// round.
    fn expedite_reassigned(&self, layout: &Layout, observed: &mut ObservedState) {
        let replication_factor = self.max_replication_factor();
        if observed.checked.replace((layout.version(), replication_factor))
            == Some((layout.version(), replication_factor))
        {
            return;
        }
        observed.last_survey = None;
        let reassignments = layout
            .rebalance()
            .reassignments
            .iter()
            .filter(|(_, it)| layout.rebalance().waits_for(it));
        let moving = reassignments.map(|(partition, _)| *partition).collect();
        let moved = std::mem::replace(&mut observed.moving, moving);
        for partition in ReplicaSet::partitions_of(layout, self.me(), replication_factor) {
            let replica_set = ReplicaSet::of(layout, partition);
            let is_outdated = self.verifications.inspect(partition, |state| {
                state.is_some_and(|state| {
                    !state.last.matches_replicas(replica_set.owners(replication_factor))
                })
            });
            if (is_outdated || moved.contains(&partition)) && !observed.moving.contains(&partition)
            {
                self.schedule.lock().expedite(partition);
            }
        }
    }

    /// Drops verifications and repair requests that have future timestamps, which come from a clock
    /// that was ahead. They would otherwise count as the latest until that time arrives.
    fn discard_future_timestamps(&self) {
        self.verifications.forget(|at| self.is_in_future(at));
        self.requested_at.lock().take_if(|request| self.is_in_future(*request));
    }
}
