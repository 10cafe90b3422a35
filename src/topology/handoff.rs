//! The handoff worker, which moves *non-owned rows*: rows of partitions for which this node is not
//! a replica. It sends each row to the row's replicas and then deletes the local copy.

use std::time::Duration;

use futures_util::FutureExt;

use quorate_base::env::{Monotonic, NextStep, Step, Worker, log};
use quorate_base::ring::{Epoch, Layout, LayoutVersion, Partition};
use quorate_cluster::tables::{ReplicaSet, ReplicationError};

use super::catch_up::is_rebalancing;
use super::service::Topology;

/// The time for which a request that started before a reassignment may still write bytes to this
/// node.
const LATE_WRITE_GRACE_PERIOD: Duration = Duration::from_secs(10);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The interval between sweeps for non-owned rows while no rebalance is running.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);

/// The state of a partition whose last handoff found no remaining rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct HandoffState {
    epoch: Epoch,
    since: Monotonic,
    is_done: bool,
}

impl HandoffState {
    /// Returns whether the handoff for `epoch` is final, because the grace period for late writes
    /// has passed.
    pub(super) fn is_done(&self, epoch: Epoch) -> bool {
        self.is_done && self.epoch == epoch
    }
}

/// A sweep that found no non-owned rows, with the last plan that was committed before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct CompletedSweep {
    plan: LayoutVersion,
    at: Monotonic,
}

/// A layout version and the time at which the worker first saw it.
type FirstSeenLayout = Option<(LayoutVersion, Monotonic)>;

/// Returns the layout version of the most recently committed plan.
fn last_plan(layout: &Layout) -> LayoutVersion {
    layout.rebalance().history.last().map_or(LayoutVersion(0), |commit| commit.version)
}

impl Topology {
    pub(super) fn handoff_worker(&self) -> Worker {
        let step: Step<(Self, FirstSeenLayout)> =
            |(topology, seen)| topology.run_handoff(seen).map(Some).boxed();
        Worker::new("copies to go", NextStep::now(), (self.clone(), None), step)
    }

    async fn run_handoff(&self, seen: &mut FirstSeenLayout) -> NextStep {
        let next = NextStep::called(&self.layout_changed[2]);
        let Ok(layout) = self.coordinator.layout() else { return next.within(SWEEP_INTERVAL) };
        let now = self.coordinator.context().clock.monotonic();
        let since = match *seen {
            Some((version, since)) if version == layout.version() => since,
            _ => now,
        };
        *seen = Some((layout.version(), since));
        let (mut is_done, mut result) = (true, Ok(()));
        for (partition, epoch) in self.partitions_to_hand_off(&layout) {
            match self.hand_off_partition(partition, epoch).await {
                Ok(is_cleared) => is_done &= is_cleared,
                Err(error) => {
                    log::debug!(%partition, %error, "failed to hand off a partition; will retry");
                    self.state.lock().wait_reasons.insert(partition, error.to_string());
                    (is_done, result) = (false, Err(error));
                }
            }
        }
        if is_done {
            match self.sweep(&layout, since).await {
                Ok(is_swept) => is_done = is_swept,
                Err(error) => (is_done, result) = (false, Err(error)),
            }
        }
        match is_done {
            true => next.within(SWEEP_INTERVAL).unless_idle(),
            false => next.within(RETRY_DELAY).with_error_of(&result),
        }
    }

    /// Returns the partitions that this node has left and whose new replicas have all caught up.
    pub(super) fn partitions_to_hand_off(&self, layout: &Layout) -> Vec<(Partition, Epoch)> {
        let me = self.me();
        let reassignments = layout.rebalance().reassignments.iter();
        let left = reassignments.filter(|(partition, reassignment)| {
            reassignment.leaving.contains(&me)
                && reassignment.before.is_empty()
                && !layout.absences().is_sole_holder(**partition, me)
        });
        left.map(|(partition, reassignment)| (*partition, reassignment.epoch)).collect()
    }

    async fn hand_off_partition(
        &self,
        partition: Partition,
        epoch: Epoch,
    ) -> Result<bool, ReplicationError> {
        let known = self.state.lock().handoffs.get(&partition).copied();
        let known = known.filter(|known| known.epoch == epoch);
        if known.is_some_and(|known| known.is_done) {
            return Ok(true);
        }
        if self.repair.progress().paused {
            return Ok(false);
        }
        let remaining = self.repair.hand_off(partition).await?;
        let now = self.coordinator.context().clock.monotonic();
        let mut state = self.state.lock();
        if remaining > 0 {
            state.handoffs.remove(&partition);
            state
                .wait_reasons
                .insert(partition, format!("rows not yet on all replicas: {remaining}"));
            return Ok(false);
        }
        let since = known.map_or(now, |known| known.since);
        let is_done = now.since(since) >= LATE_WRITE_GRACE_PERIOD;
        state.handoffs.insert(partition, HandoffState { epoch, since, is_done });
        state.wait_reasons.remove(&partition);
        Ok(is_done)
    }

    /// Returns true if this node stays in the cluster, or if `swept` shows that it has no non-owned
    /// rows since the last plan.
    pub(super) fn is_swept(&self, layout: &Layout, swept: Option<CompletedSweep>) -> bool {
        let is_leaving =
            layout.rebalance().goal.as_ref().is_some_and(|it| it.member(self.me()).is_none());
        !is_leaving || swept.is_some_and(|swept| swept.plan == last_plan(layout))
    }

    /// Runs a sweep for non-owned rows if one is due. For example, a sweep finds rows that were
    /// copied for a plan that was later cancelled. Returns false if work remains. `since` is the
    /// time at which this node first saw `layout`.
    async fn sweep(&self, layout: &Layout, since: Monotonic) -> Result<bool, ReplicationError> {
        let now = self.coordinator.context().clock.monotonic();
        if layout.absences().sole_holders.iter().any(|(_, holder)| *holder == self.me()) {
            return Ok(false);
        }
        if self.is_written_off(layout) {
            return Ok(self.remove_non_owned_rows(layout).await?
                && Box::pin(self.end_write_off()).await.is_ok());
        }
        let swept = self.state.lock().swept;
        let is_leaving = !self.is_swept(layout, None);
        if layout.member(self.me()).is_none() || (is_rebalancing(layout) && !is_leaving) {
            return Ok(true);
        }
        let is_fresh = |swept: CompletedSweep| now.since(swept.at) < SWEEP_INTERVAL;
        if swept.is_some_and(|it| it.plan == last_plan(layout) && is_fresh(it)) {
            return Ok(true);
        }
        if is_leaving && layout.all_partitions().any(|it| self.is_replica(layout, it)) {
            return Ok(false);
        }
        if !is_leaving && now.since(since) < LATE_WRITE_GRACE_PERIOD {
            return Ok(false);
        }
        let is_swept = self.remove_non_owned_rows(layout).await?;
        if is_swept {
            self.state.lock().swept = Some(CompletedSweep { plan: last_plan(layout), at: now });
        }
        Ok(is_swept)
    }

    /// Hands off the non-owned rows of all partitions. Returns whether none remain.
    async fn remove_non_owned_rows(&self, layout: &Layout) -> Result<bool, ReplicationError> {
        if self.repair.progress().paused {
            return Ok(false);
        }
        // Wait for in-flight copies, which may still deliver rows for an earlier plan.
        drop(self.copying.write().await);
        if self.repair.has_late_merges() || self.hand_off_all(layout).await? > 0 {
            return Ok(false);
        }
        // Create rows for bytes that were being fetched when their row was deleted, so that the
        // second pass hands them off.
        self.blobs.fetcher().finish_and_register().await?;
        Ok(self.hand_off_all(layout).await? == 0)
    }

    /// Hands off the rows that this node neither owns nor will gain. Returns the number of
    /// remaining rows.
    async fn hand_off_all(&self, layout: &Layout) -> Result<usize, ReplicationError> {
        let mut remaining = 0;
        for partition in layout.all_partitions().filter(|it| !self.keeps_all_rows(layout, *it)) {
            remaining += self.repair.hand_off(partition).await?;
        }
        Ok(remaining)
    }

    /// Returns whether this node owns all rows of the partition, or is a replica in the target
    /// layout. A replica for only the higher replication factors may have copied the other rows for
    /// a cancelled plan, and no deletion reaches those copies.
    fn keeps_all_rows(&self, layout: &Layout, partition: Partition) -> bool {
        // A node that is written off must not carry any row into its next assignment.
        let target = layout.rebalance().goal.as_deref().filter(|_| !self.is_written_off(layout));
        let replica_set = ReplicaSet::of(layout, partition);
        self.replication_factors().iter().all(|n| replica_set.is_owner(self.me(), *n))
            || target.is_some_and(|target| self.is_replica(target, partition))
    }

    fn is_replica(&self, layout: &Layout, partition: Partition) -> bool {
        let replica_set = ReplicaSet::of(layout, partition);
        self.replication_factors().iter().any(|n| replica_set.is_owner(self.me(), *n))
    }
}
