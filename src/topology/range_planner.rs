//! The range planner, a worker that gives erasure-coded buckets enough metadata replicas and spreads
//! ranges over the cluster. It also spreads the metadata voters over zones, if no other plan has
//! done so. It runs on the member that drives rebalances.
//!
//! The planner starts an ordinary plan with unchanged members, so the usual rules move one replica at
//! a time. It never replaces a plan, and it leaves the operator's staged changes as they are.
//! If a plan is running, the planner adds the widening to its target instead of waiting for it.
//!
//! # Failure handling
//! - *A node is down or its disk rejects writes.* The ranges that involve the node stay as they are,
//!   so that the plan can finish. A later plan moves them.
//! - *A node fails during the plan.* The plan waits. Self-healing or an operator may replace it,
//!   because every plan places all ranges.

use std::time::Duration;

use futures_util::FutureExt;
use quorate_base::types::NodeId;

use quorate_base::env::{Monotonic, NextStep, Step, Worker, probe};
use quorate_base::ring::{
    CommittedPlan, Layout, LayoutDraft, LayoutVersion, Rebalance, ShardRange, Splits,
};

use quorate_cluster::membership::Feature;

use super::plan::HISTORY_MAX;
use super::proposal::TopologyError;
use super::service::Topology;
use super::widening::{Widening, default_sharing_threshold};

/// The description of the planner's plans in the layout history.
pub const RANGE_PLAN_DESCRIPTION: &str = "place index ranges (automatic)";

const VOTER_PLAN_DESCRIPTION: &str = "place metadata voters (automatic)";

/// The interval between two checks.
const INTERVAL: Duration = Duration::from_secs(2);

/// The delay before ranges that were left out of a plan are placed again.
const RETRY_DELAY: Duration = Duration::from_secs(20);

/// The subject of a plan that the planner has started.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PlacementKind {
    Ranges,
    Voters,
}

impl PlacementKind {
    /// Classifies a plan of the layout history. The history stores only descriptions, so these two
    /// texts are part of the stored format and must not change.
    fn of(description: &[String]) -> Option<Self> {
        match description {
            [only] if only == RANGE_PLAN_DESCRIPTION => Some(Self::Ranges),
            [only] if only == VOTER_PLAN_DESCRIPTION => Some(Self::Voters),
            _ => None,
        }
    }
}

/// Returns whether the plan in progress only places ranges.
#[must_use]
pub fn is_range_plan(layout: &Layout) -> bool {
    layout.rebalance().goal.is_some()
        && layout.rebalance().history.last().is_some_and(is_range_entry)
}

/// Returns whether the plan in progress is a [placement](is_placement).
pub(super) fn is_placement_plan(layout: &Layout) -> bool {
    let rebalance = layout.rebalance();
    rebalance.goal.is_some() && rebalance.history.last().is_some_and(|it| is_placement(&it.what))
}

/// Returns whether a plan with this description only places ranges or voters. Such a plan starts
/// after all other plans have finished, and any plan may replace it.
#[must_use]
pub fn is_placement(description: &[String]) -> bool {
    PlacementKind::of(description).is_some()
}

fn is_range_entry(plan: &CommittedPlan) -> bool {
    PlacementKind::of(&plan.what) == Some(PlacementKind::Ranges)
}

/// The state of the planner between checks.
#[derive(Default)]
struct PlannerState {
    /// The time at which the planner last had to leave ranges out of a placement.
    deferred: Option<Monotonic>,
    /// The time at which the planner last started a plan for the voters.
    voters_planned: Option<Monotonic>,
    /// The inputs for which no bucket needed a change.
    satisfied: Option<WideningInputs>,
}

/// Everything that the choice of ranges depends on.
#[derive(Clone, Copy, PartialEq, Eq)]
struct WideningInputs {
    layout: LayoutVersion,
    bucket_changes: u64,
    threshold: usize,
    /// The parity that every bucket is to survive, if the members are servers that allow that.
    parity: Option<usize>,
}

/// Returns whether the running plan leaves a range with fewer replicas than it could have.
fn has_narrow_target(layout: &Layout) -> bool {
    let (target, nodes) = (layout.target(), layout.target().storage_nodes());
    target.splits().shards.iter().any(|shard| {
        let wanted = usize::from(shard.wanted_replicas).min(nodes);
        shard.ranges.iter().any(|range| usize::from(range.replicas) < wanted)
    })
}

impl Topology {
    pub(super) fn range_planner(&self) -> Worker {
        let step: Step<(Self, PlannerState)> = |(topology, state)| {
            async move {
                Some(match topology.plan_ranges(state).await {
                    // A running plan changes the layout many times per second.
                    Err(TopologyError::Overtaken) => NextStep::after(INTERVAL / 20),
                    Ok(()) if topology.is_planned(state) => NextStep::after(INTERVAL).unless_idle(),
                    result => NextStep::after(INTERVAL).with_error_of(&result),
                })
            }
            .boxed()
        };
        Worker::new(
            "range planner",
            NextStep::after(INTERVAL),
            (self.clone(), <_>::default()),
            step,
        )
    }

    /// Sets the number of widened shards beyond which buckets share ranges, so that a test can
    /// share them with few buckets.
    pub fn set_sharing_threshold(&self, shards: usize) {
        self.state.lock().sharing_threshold = Some(shards);
    }

    fn can_gain_replicas(&self, node: NodeId) -> bool {
        self.is_up(node) && self.takes_writes(node)
    }

    /// Returns whether a plan would now let the voters survive the loss of more zones, or restore
    /// voters that the zones had cost and that a new bucket needs.
    pub(super) fn can_improve_voters(&self, layout: &Layout) -> bool {
        let (candidates, voters) = (self.voter_candidates(layout), layout.voters().nodes);
        candidates.step(&voters, |node| self.can_gain_replicas(node)).is_some()
    }

    /// Returns whether the planner has nothing to retry.
    fn is_planned(&self, state: &PlannerState) -> bool {
        let Some(layout) = self.layout_for_splits() else { return false };
        self.driving_member(&layout) != Some(self.me())
            || (state.satisfied == Some(self.widening_inputs(&layout))
                && layout.rebalance().goal.is_none()
                && !layout.splits().needs_placement
                && !self.can_improve_voters(&layout))
    }

    async fn plan_ranges(&self, state: &mut PlannerState) -> Result<(), TopologyError> {
        let Some(layout) = self.layout_for_splits() else { return Ok(()) };
        if self.driving_member(&layout) != Some(self.me()) {
            return Ok(());
        }
        Box::pin(self.set_wanted_replicas(&layout, state)).await?;
        let (layout, deferred) = (self.layout()?, &mut state.deferred);
        let now = self.coordinator.context().clock.monotonic();
        let is_due = deferred.is_none_or(|since| now.since(since) >= RETRY_DELAY);
        if layout.rebalance().goal.is_some() {
            if is_due && has_narrow_target(&layout) {
                Box::pin(self.propose_with_target(&layout, layout.successor())).await?;
                *deferred = Some(now);
            }
            return Ok(());
        }
        if state.voters_planned.is_none_or(|since| now.since(since) >= RETRY_DELAY)
            && self.can_improve_voters(&layout)
        {
            // Every plan spreads the voters, so this plan needs no other change.
            let mut next = layout.successor();
            next.rebalance.nonce = self.layout_nonce();
            self.start_own_plan(
                &layout,
                &mut next,
                layout.splits().clone(),
                VOTER_PLAN_DESCRIPTION,
            )?;
            Box::pin(self.propose_layout(&layout, next)).await?;
            state.voters_planned = Some(now);
            return Ok(());
        }
        if !layout.splits().needs_placement || !is_due || self.repair.progress().paused {
            return Ok(());
        }
        let placed = self.feasible_placement(&layout);
        *deferred = placed.needs_placement.then_some(now);
        let mut next = layout.successor();
        next.rebalance.nonce = self.layout_nonce();
        next.rebalance.splits.needs_placement = placed.needs_placement;
        if !placed.ranges().eq(layout.splits().ranges()) {
            self.start_own_plan(&layout, &mut next, placed, RANGE_PLAN_DESCRIPTION)?;
            probe::sometimes("a plan places ranges");
        } else if placed.needs_placement {
            return Ok(());
        }
        self.propose_layout(&layout, next).await.map(drop)
    }

    fn widening_inputs(&self, layout: &Layout) -> WideningInputs {
        let configured = self.state.lock().sharing_threshold;
        let threshold = configured.unwrap_or_else(|| default_sharing_threshold(layout));
        let is_allowed =
            layout.is_sole_server() || self.coordinator.supports(Feature::UniformProtection);
        let reencoder = self.reencoder.get().filter(|_| is_allowed && layout.is_of_servers());
        WideningInputs {
            layout: layout.version(),
            bucket_changes: self.registry.bucket_changes(),
            threshold,
            parity: reencoder.map(|it| it.standard_parity()),
        }
    }

    /// Creates the ranges that the buckets need, and records how many replicas each is to get.
    async fn set_wanted_replicas(
        &self,
        layout: &Layout,
        state: &mut PlannerState,
    ) -> Result<(), TopologyError> {
        let current @ WideningInputs { threshold, parity, .. } = self.widening_inputs(layout);
        let inputs = Some(current);
        if state.satisfied == inputs {
            return Ok(());
        }
        // A member of an unknown revision closes the gate again, which must not narrow the ranges.
        let server_replicas =
            parity.map_or_else(|| layout.server_replicas(), |it| layout.server_replicas_needed(it));
        let widening = Widening::of(layout, &self.registry.buckets(), threshold, server_replicas);
        if widening.is_empty() {
            state.satisfied = inputs;
            return Ok(());
        }
        // An earlier release may have created a bucket that must leave the ring partition first.
        let may_share = !widening.to_share.is_empty() && self.knows_all_buckets(layout).await;
        let layout = self.layout()?;
        let mut widening =
            Widening::of(&layout, &self.registry.buckets(), threshold, server_replicas);
        widening.to_share.retain(|_| may_share);
        if let Some(next) = widening.apply(&layout, self.layout_nonce()) {
            self.propose_with_target(&layout, next).await?;
            probe::sometimes("a bucket gets another number of metadata replicas");
            state.deferred = None;
        }
        Ok(())
    }

    /// Proposes `next` after extending the target of a running plan to its ranges, unless no range
    /// and no target would change.
    async fn propose_with_target(
        &self,
        layout: &Layout,
        mut next: LayoutDraft,
    ) -> Result<(), TopologyError> {
        if let Some(goal) = &mut next.rebalance.goal {
            let target =
                layout.target_with(&next.rebalance.splits, |node| self.can_gain_replicas(node))?;
            if next.rebalance.splits == *layout.splits()
                && target.splits().shards == goal.splits().shards
            {
                return Ok(());
            }
            **goal = target;
            next.rebalance.splits.needs_placement = true;
        }
        self.propose_layout(layout, next).await.map(drop)
    }

    /// Places the ranges, but leaves those unchanged that keep their replicas or that involve an
    /// unavailable node. In the latter case, the result still needs placement.
    fn feasible_placement(&self, layout: &Layout) -> Splits {
        let mut placed = layout.placed_splits();
        let is_available = |range: &ShardRange| {
            range.replica_nodes().iter().all(|node| self.can_gain_replicas(*node))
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
    fn start_own_plan(
        &self,
        layout: &Layout,
        next: &mut LayoutDraft,
        placed: Splits,
        description: &str,
    ) -> Result<(), TopologyError> {
        let rebalance = Rebalance { splits: placed, ..Rebalance::default() };
        let target = layout.succeeded(LayoutDraft { rebalance, ..layout.successor() })?;
        let rebalance = &mut next.rebalance;
        rebalance.goal = Some(Box::new(target));
        // Self-healing must be able to replace this plan if one of its nodes stays down.
        rebalance.automatic = true;
        rebalance.origin = layout.members().to_vec();
        // Only the latest automatic plan is listed, so that the operator's plans stay in the history.
        rebalance.history.retain(|plan| plan.what != [description]);
        let surplus = (rebalance.history.len() + 1).saturating_sub(HISTORY_MAX);
        rebalance.history.drain(..surplus);
        rebalance.history.push(CommittedPlan {
            version: LayoutVersion(layout.version().0.saturating_add(1)),
            at: self.coordinator.context().clock.wall().0,
            what: vec![description.to_owned()],
        });
        Ok(())
    }
}
