//! The range planner, a worker that gives erasure-coded buckets enough metadata replicas and spreads
//! ranges over the cluster. It runs on the member that drives rebalances.
//!
//! The planner starts an ordinary plan with unchanged members, so the usual rules move one replica at
//! a time. It never replaces a plan, and it leaves the operator's staged changes as they are.
//!
//! # Failure handling
//! - *A node is down or its disk rejects writes.* The ranges that involve the node stay as they are,
//!   so that the plan can finish. A later plan moves them.
//! - *A node fails during the plan.* The plan waits. Self-healing or an operator may replace it,
//!   because every plan places all ranges.

use std::time::Duration;

use futures_util::FutureExt;

use quorate_base::env::{Monotonic, NextStep, Step, Worker, log, probe};
use quorate_base::reconfiguration::SplitBuilder;
use quorate_base::ring::{
    CommittedPlan, Layout, LayoutDraft, LayoutVersion, RANGES_MAX, Rebalance, ShardRange, Splits,
};
use quorate_cluster::tables::Level;
use quorate_registry::{BucketRecord, shards};

use super::plan::HISTORY_MAX;
use super::proposal::TopologyError;
use super::service::Topology;

/// The description of the planner's plans in the layout history.
pub const RANGE_PLAN_DESCRIPTION: &str = "place index ranges (automatic)";

/// The number of ranges beyond which no further bucket gets more metadata replicas. The remaining
/// ranges are reserved for buckets that grow.
pub const WIDENING_RANGES_MAX: usize = RANGES_MAX / 2;

/// The interval between two checks.
const INTERVAL: Duration = Duration::from_secs(2);

/// The delay before ranges that were left out of a plan are placed again.
const RETRY_DELAY: Duration = Duration::from_secs(20);

/// Returns the number of metadata replicas that a bucket needs.
///
/// A code with `m` parity fragments survives `m` failures, and `2m + 1` replicas keep a majority
/// through as many. A bucket whose consistency level names its quorum sizes keeps its replication
/// factor, because more replicas would make its requests less available.
#[must_use]
pub fn metadata_replicas_wanted(bucket: &BucketRecord) -> u8 {
    let parity = bucket.settings.codes.iter().map(|code| code.parity()).max().unwrap_or(0);
    match bucket.level {
        Level::All | Level::Numbers { .. } => bucket.n,
        Level::Eventual | Level::Quorum | Level::Strict | Level::Strong => {
            bucket.n.max(u8::try_from(2 * parity + 1).unwrap_or(u8::MAX))
        }
    }
}

/// Returns whether the plan in progress was started by the range planner.
#[must_use]
pub fn is_range_plan(layout: &Layout) -> bool {
    layout.course().goal.is_some() && layout.course().history.last().is_some_and(is_range_entry)
}

fn is_range_entry(plan: &CommittedPlan) -> bool {
    plan.what == [RANGE_PLAN_DESCRIPTION]
}

/// The time at which the planner last had to leave ranges out of a placement.
type Deferred = Option<Monotonic>;

impl Topology {
    pub(super) fn range_planner(&self) -> Worker {
        let step: Step<(Self, Deferred)> = |(topology, deferred)| {
            async move {
                let result = match topology.plan_ranges(deferred).await {
                    Err(TopologyError::Overtaken) => Ok(()),
                    result => result,
                };
                Some(NextStep::after(INTERVAL).with_error_of(&result))
            }
            .boxed()
        };
        Worker::new("range planner", NextStep::after(INTERVAL), (self.clone(), None), step)
    }

    async fn plan_ranges(&self, deferred: &mut Deferred) -> Result<(), TopologyError> {
        let Some(mut layout) = self.layout_for_splits() else { return Ok(()) };
        if self.driving_member(&layout) != Some(self.me()) || layout.course().goal.is_some() {
            return Ok(());
        }
        if let Some(next) = self.with_wanted_replicas(&layout) {
            layout = self.propose_layout(&layout, next).await?;
            probe::sometimes("a bucket gets another number of metadata replicas");
            *deferred = None;
        }
        let now = self.coordinator.context().clock.monotonic();
        let is_due = deferred.is_none_or(|since| now.since(since) >= RETRY_DELAY);
        if !layout.splits().needs_placement || !is_due || self.repair.progress().paused {
            return Ok(());
        }
        let placed = self.feasible_placement(&layout);
        *deferred = placed.needs_placement.then_some(now);
        let mut next = layout.successor();
        next.course.word = self.layout_nonce();
        next.course.splits.needs_placement = placed.needs_placement;
        if !placed.ranges().eq(layout.splits().ranges()) {
            self.start_range_plan(&layout, &mut next, placed)?;
        } else if placed.needs_placement {
            return Ok(());
        }
        self.propose_layout(&layout, next).await.map(drop)
    }

    /// Returns the next layout if a bucket needs another number of metadata replicas.
    fn with_wanted_replicas(&self, layout: &Layout) -> Option<LayoutDraft> {
        let mut changes = Vec::new();
        let mut ranges = layout.range_count();
        for bucket in self.registry.buckets() {
            let wanted = metadata_replicas_wanted(&bucket);
            if wanted == bucket.n && layout.range_count() == 0 {
                continue;
            }
            let mut shards = shards(&bucket);
            let split = |routing: &[u8]| layout.splits().shard(routing);
            shards.retain(|it| split(it).map_or(bucket.n, |shard| shard.wanted_replicas) != wanted);
            let added = shards.iter().filter(|routing| split(routing).is_none()).count();
            if added == 0 || ranges + added <= WIDENING_RANGES_MAX {
                ranges += added;
                changes.extend(shards.into_iter().map(|routing| (routing, bucket.n, wanted)));
            }
        }
        if changes.is_empty() {
            return None;
        }
        let mut builder = SplitBuilder::new(layout, self.layout_nonce()).ok()?;
        for (routing, n, wanted) in changes {
            if let Err(error) = builder.set_replicas(&routing, n, wanted) {
                log::debug!(%error, "deferred a change to the metadata replicas of a bucket");
            }
        }
        builder.finish()
    }

    /// Places the ranges, but leaves those unchanged that keep their replicas or that involve an
    /// unavailable node. In the latter case, the result still needs placement.
    fn feasible_placement(&self, layout: &Layout) -> Splits {
        let mut placed = layout.placed_splits();
        let is_available = |range: &ShardRange| {
            range.replica_nodes().iter().all(|node| self.is_up(*node) && self.takes_writes(*node))
        };
        let targets = placed.shards.iter_mut().flat_map(|shard| &mut shard.ranges);
        for (target, current) in targets.zip(layout.splits().ranges()) {
            if target.has_same_replicas(current) {
                target.clone_from(current);
            } else if !is_available(current) || !is_available(target) {
                target.clone_from(current);
                placed.needs_placement = true;
            }
        }
        placed
    }

    /// Makes `placed` the target of `next`, which is the successor of `layout`.
    fn start_range_plan(
        &self,
        layout: &Layout,
        next: &mut LayoutDraft,
        placed: Splits,
    ) -> Result<(), TopologyError> {
        let course = Rebalance { splits: placed, ..Rebalance::default() };
        let target = layout.succeeded(LayoutDraft { course, ..layout.successor() })?;
        let rebalance = &mut next.course;
        rebalance.goal = Some(Box::new(target));
        // Self-healing must be able to replace this plan if one of its nodes stays down.
        rebalance.automatic = true;
        rebalance.origin = layout.members().to_vec();
        // Only the latest automatic plan is listed, so that the operator's plans stay in the history.
        rebalance.history.retain(|plan| !is_range_entry(plan));
        let surplus = (rebalance.history.len() + 1).saturating_sub(HISTORY_MAX);
        rebalance.history.drain(..surplus);
        rebalance.history.push(CommittedPlan {
            version: LayoutVersion(layout.version().0.saturating_add(1)),
            at: self.coordinator.context().clock.wall().0,
            what: vec![RANGE_PLAN_DESCRIPTION.to_owned()],
        });
        probe::sometimes("a plan places ranges");
        Ok(())
    }
}
