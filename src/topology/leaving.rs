//! The handoff worker, which sends non-owned rows to their replicas and then deletes them locally.

use std::time::Duration;

use futures_util::FutureExt;

use crate::env::{Monotonic, NextStep, Step, Worker};
use crate::replication::{Keepers, ReplicationError};
use crate::ring::{Epoch, Layout, LayoutVersion, Partition};

use super::seating::is_under_way;
use super::service::Topology;

/// The time for which a request that started before a reassignment may still write bytes to this
/// node.
const LATE: Duration = Duration::from_secs(10);

const AGAIN: Duration = Duration::from_secs(1);

/// The interval between sweeps for non-owned rows while no rebalance is running.
const SWEEP_EVERY: Duration = Duration::from_secs(600);

/// A record that a handoff found no remaining rows in a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cleared {
    epoch: Epoch,
    since: Monotonic,
    is_done: bool,
}

impl Cleared {
    /// Returns whether the handoff for `epoch` is final, because the grace period for late writes
    /// has passed.
    pub(super) fn is_done(&self, epoch: Epoch) -> bool {
        self.is_done && self.epoch == epoch
    }
}

/// A record that a sweep found no non-owned rows after the given plan was committed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Swept {
    plan: LayoutVersion,
    at: Monotonic,
}

/// A layout version and the time at which the worker first saw it.
type Seen = Option<(LayoutVersion, Monotonic)>;

/// Returns the layout version of the most recently committed plan.
fn last_plan(layout: &Layout) -> LayoutVersion {
    layout.course().history.last().map_or(LayoutVersion(0), |commit| commit.version)
}

impl Topology {
    pub(super) fn leaver(&self) -> Worker {
        let step: Step<(Self, Seen)> = |(topology, seen)| topology.leave(seen).map(Some).boxed();
        Worker::new("copies to go", NextStep::now(), (self.clone(), None), step)
    }

    async fn leave(&self, seen: &mut Seen) -> NextStep {
        let next = NextStep::called(&self.news[2]);
        let Ok(layout) = self.coordinator.layout() else { return next.within(SWEEP_EVERY) };
        let now = self.coordinator.site().clock.monotonic();
        let since = match *seen {
            Some((version, since)) if version == layout.version() => since,
            _ => now,
        };
        *seen = Some((layout.version(), since));
        let (mut is_done, mut left) = (true, Ok(()));
        for (partition, epoch) in self.to_leave(&layout) {
            match self.clear(partition, epoch).await {
                Ok(is_cleared) => is_done &= is_cleared,
                Err(error) => {
                    tracing::debug!(%partition, %error, "failed to hand off a partition; will retry");
                    self.way.lock().waits.insert(partition, error.to_string());
                    (is_done, left) = (false, Err(error));
                }
            }
        }
        if is_done {
            match self.sweep(&layout, since).await {
                Ok(is_swept) => is_done = is_swept,
                Err(error) => (is_done, left) = (false, Err(error)),
            }
        }
        next.within(if is_done { SWEEP_EVERY } else { AGAIN }).telling(&left)
    }

    /// Returns the partitions that this node has left and whose new replicas have all caught up.
    pub(super) fn to_leave(&self, layout: &Layout) -> Vec<(Partition, Epoch)> {
        let me = self.me();
        let shifts = layout.course().shifts.iter();
        let left =
            shifts.filter(|(_, shift)| shift.leaving.contains(&me) && shift.before.is_empty());
        left.map(|(partition, shift)| (*partition, shift.epoch)).collect()
    }

    async fn clear(&self, partition: Partition, epoch: Epoch) -> Result<bool, ReplicationError> {
        let known = self.way.lock().cleared.get(&partition).copied();
        let known = known.filter(|known| known.epoch == epoch);
        if known.is_some_and(|known| known.is_done) {
            return Ok(true);
        }
        if self.repair.progress().paused {
            return Ok(false);
        }
        let left = self.repair.hand_on(partition).await?;
        let now = self.coordinator.site().clock.monotonic();
        let mut way = self.way.lock();
        if left > 0 {
            way.cleared.remove(&partition);
            way.waits.insert(partition, format!("rows not yet on all replicas: {left}"));
            return Ok(false);
        }
        let since = known.map_or(now, |known| known.since);
        let is_done = now.since(since) >= LATE;
        way.cleared.insert(partition, Cleared { epoch, since, is_done });
        way.waits.remove(&partition);
        Ok(is_done)
    }

    /// Returns true if this node stays in the cluster, or if `swept` shows that it has no non-owned
    /// rows since the last plan.
    pub(super) fn is_swept(&self, layout: &Layout, swept: Option<Swept>) -> bool {
        let goes = layout.course().goal.as_ref().is_some_and(|it| it.member(self.me()).is_none());
        !goes || swept.is_some_and(|swept| swept.plan == last_plan(layout))
    }

    /// Runs a sweep for non-owned rows if one is due, such as rows copied for a plan that was later
    /// cancelled. Returns false if work remains. `since` is the time at which this node first saw
    /// `layout`.
    async fn sweep(&self, layout: &Layout, since: Monotonic) -> Result<bool, ReplicationError> {
        let now = self.coordinator.site().clock.monotonic();
        let swept = self.way.lock().swept;
        let goes = !self.is_swept(layout, None);
        if layout.member(self.me()).is_none() || (is_under_way(layout) && !goes) {
            return Ok(true);
        }
        let is_fresh = |swept: Swept| now.since(swept.at) < SWEEP_EVERY;
        if swept.is_some_and(|it| it.plan == last_plan(layout) && is_fresh(it)) {
            return Ok(true);
        }
        if goes && layout.partitions().iter().any(|it| self.owns(layout, it)) {
            return Ok(false);
        }
        if (!goes && now.since(since) < LATE) || self.repair.progress().paused {
            return Ok(false);
        }
        // Wait for in-flight copies, which may still deliver rows for an earlier plan.
        drop(self.copying.write().await);
        if self.hand_on_all(layout).await? > 0 {
            return Ok(false);
        }
        // Create rows for bytes that were being fetched when their row was deleted, so that the
        // second pass hands them off.
        self.blobs.fetcher().finish_and_register().await?;
        let is_swept = self.hand_on_all(layout).await? == 0;
        if is_swept {
            self.way.lock().swept = Some(Swept { plan: last_plan(layout), at: now });
        }
        Ok(is_swept)
    }

    /// Hands off all partitions that this node neither stores nor will gain. Returns the number of
    /// remaining rows.
    async fn hand_on_all(&self, layout: &Layout) -> Result<usize, ReplicationError> {
        let mut left = 0;
        for partition in layout.partitions().iter().filter(|it| !self.keeps(layout, *it)) {
            left += self.repair.hand_on(partition).await?;
        }
        Ok(left)
    }

    /// Returns whether this node is a replica of the partition in the current or the target layout.
    fn keeps(&self, layout: &Layout, partition: Partition) -> bool {
        let goal = layout.course().goal.as_deref();
        self.owns(layout, partition) || goal.is_some_and(|goal| self.owns(goal, partition))
    }

    fn owns(&self, layout: &Layout, partition: Partition) -> bool {
        let keepers = Keepers::of(layout, partition);
        self.copies().iter().any(|n| keepers.is_owner(self.me(), *n))
    }
}
