//! The self-healing worker. It observes the members, collects the views of the metadata voters, and
//! commits the automatic plans that `decision` calls for.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use prometheus::IntCounterVec;
use tokio::sync::Notify;

use crate::plan::{Plan, has_startup_facts};
use crate::proposal::TopologyError;
use crate::service::Topology;
use quorate_base::env::{Monotonic, NextStep, PerNode, Step, Worker, log, metrics, probe};
use quorate_base::ring::{Layout, LayoutVersion, Member, OutMember};
use quorate_base::types::{NodeId, SortedMap};
use quorate_cluster::membership::{PeerState, facts};

use super::decision::{Decision, Situation, decide, failed_members, returned_members};
use super::guards::{DiskUsage, Schemes};
use super::hold::Hold;
use super::timers::{HealingSettings, Timers, VoterView};

pub(super) static CHANGES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_healing_changes_total",
        "Number of members that this node marked out, wrote off or took back in. The change label \
         is out, written_off or in.",
        &["change"],
    )
});

/// The number of observations for which a hold that needed a placement is not evaluated again,
/// unless the layout or the set of members that are down changes.
const PLACEMENT_RETRY_TICKS: u32 = 12;

/// This node's in-memory self-healing state.
#[derive(Default)]
pub(crate) struct Healer {
    pub(super) state: Mutex<HealerState>,
    wake: Arc<Notify>,
}

pub(super) struct HealerState {
    pub(super) settings: HealingSettings,
    /// The time for which a member must be out before it is written off. Zero means never.
    pub(super) rebuild_after: Duration,
    /// The time at which the replicas were last queried for a write-off.
    pub(super) checked_at: Option<Monotonic>,
    pub(super) timers: Timers,
    /// The holds of the last decision.
    pub(super) holds: SortedMap<NodeId, Hold>,
    /// The published value of [`facts::OUT_REVISIONS`].
    out_revisions: String,
}

impl Default for HealerState {
    fn default() -> Self {
        let (rebuild_after, checked_at, timers, holds, out_revisions) = <_>::default();
        Self {
            settings: HealingSettings::DISABLED,
            rebuild_after,
            checked_at,
            timers,
            holds,
            out_revisions,
        }
    }
}

/// The inputs of the last decision, and the number of observations for which it is still reused.
#[derive(Default)]
struct LastDecision {
    inputs: (LayoutVersion, BTreeSet<NodeId>),
    ticks_left: u32,
}

fn disk_usage(peer: &PeerState) -> Option<DiskUsage> {
    let number = |fact: &str| peer.facts.get(fact)?.parse::<u64>().ok();
    let is_healthy = peer.facts.get(facts::DISK).is_none_or(|state| state == "ok");
    Some(DiskUsage { used: number("used")?, free: number("free")?, is_healthy })
}

impl Topology {
    /// Sets the delays of self-healing. It is disabled on a node until this method is called.
    pub fn configure_healing(&self, settings: HealingSettings) {
        self.healer.state.lock().settings = settings;
        self.healer.wake.notify_one();
    }

    /// Returns the worker that marks members out and takes them back in.
    #[must_use]
    pub fn healing_worker(&self) -> Worker {
        let step: Step<(Self, LastDecision)> =
            |(topology, last)| topology.run_healing(last).map(Some).boxed();
        let first = NextStep::called(&self.healer.wake);
        Worker::new("self-healing", first, (self.clone(), LastDecision::default()), step)
    }

    /// Makes the worker evaluate the members now.
    pub(super) fn wake_healer(&self) {
        self.healer.wake.notify_one();
    }

    async fn run_healing(&self, last: &mut LastDecision) -> NextStep {
        let settings = self.healer.state.lock().settings;
        let next = NextStep::called(&self.healer.wake).within(settings.tick());
        let Ok(layout) = self.coordinator.layout() else { return next };
        let (now, down) =
            (self.coordinator.context().clock.monotonic(), self.down_members(&layout));
        self.healer.state.lock().timers.observe(now, &layout, &down);
        self.update_healing_metrics(&layout);
        self.publish_out_revisions(&layout, &down);
        let has_no_timers = down.is_empty()
            && layout.rebalance().healing.is_empty()
            && layout.absences().is_empty();
        let next = if has_no_timers { next.unless_idle() } else { next };
        let inputs = (layout.version(), down.clone());
        if last.inputs == inputs && last.ticks_left > 0 {
            last.ticks_left -= 1;
            return next;
        }
        let decision = self.evaluate(&layout, settings, down).await;
        let is_expensive = decision.holds.values().any(Hold::needs_placement);
        let ticks_left = if is_expensive { PLACEMENT_RETRY_TICKS } else { 0 };
        *last = LastDecision { inputs, ticks_left };
        self.healer.state.lock().holds.clone_from(&decision.holds);
        if self.driving_member(&layout) != Some(self.me()) {
            return next;
        }
        let result = match decision.mark_out.is_empty() && decision.take_in.is_empty() {
            true => self.end_waits().await,
            false => self.commit_decision(&layout, &decision).await,
        };
        if let Err(error) = &result {
            log::debug!(%error, "failed to commit a self-healing change; will retry");
        }
        next.with_error_of(&result)
    }

    /// Publishes the revisions of the members that are out or forgotten, for nodes that never saw them.
    fn publish_out_revisions(&self, layout: &Layout, down: &BTreeSet<NodeId>) {
        let with_revision = |node: &NodeId| (*node, self.coordinator.peers().revision(*node));
        let mut forgotten = down.clone();
        forgotten.retain(|node| !layout.rebalance().is_out(*node));
        if !forgotten.is_empty() {
            for peer in self.membership.gossip().peers() {
                forgotten.remove(&peer.node);
            }
        }
        // The previous revision also stands for an unknown one, which must not overrule other nodes.
        let known =
            forgotten.iter().map(with_revision).filter(|it| it.1 > facts::PREVIOUS_REVISION);
        let revisions = layout.rebalance().healing.out.keys().map(with_revision).chain(known);
        let value = facts::encode_out_revisions(revisions);
        let published =
            std::mem::replace(&mut self.healer.state.lock().out_revisions, value.clone());
        if published != value {
            self.membership.gossip().publish(facts::OUT_REVISIONS, value);
        }
    }

    /// Removes from the layout whatever the cluster no longer has to wait for.
    async fn end_waits(&self) -> Result<(), TopologyError> {
        self.forget_ended_maintenance(&*self.layout()?).await?;
        Box::pin(self.forget_sole_holders(&*self.layout()?)).await?;
        Box::pin(self.write_off_overdue(&*self.layout()?)).await
    }

    /// Returns the members that are not serving. A node that never finishes starting is down.
    pub(super) fn down_members(&self, layout: &Layout) -> BTreeSet<NodeId> {
        let peers = self.membership.gossip().peers();
        let up = peers.iter().filter(|peer| has_startup_facts(peer)).map(|peer| peer.node);
        let up: BTreeSet<NodeId> = up.chain([self.me()]).collect();
        let members = layout.members().iter().map(|member| member.node);
        members.filter(|node| !up.contains(node)).collect()
    }

    /// Returns this node's view as a metadata voter.
    pub(crate) fn own_view(&self, layout: &Layout) -> VoterView {
        let down = self.down_members(layout);
        let replaced = self.replaced_disks(layout);
        let state = self.healer.state.lock();
        let mut view = state.timers.view(state.settings, layout, down);
        for node in replaced {
            if let Some(left) = view.until_in.get_mut(&node) {
                *left = Duration::ZERO;
            }
        }
        view
    }

    async fn evaluate(
        &self,
        layout: &Layout,
        settings: HealingSettings,
        down: BTreeSet<NodeId>,
    ) -> Decision {
        let has_candidates = !failed_members(layout, &down).is_empty()
            || !returned_members(layout, &down).is_empty();
        // The guards need to know all buckets.
        if !has_candidates || self.registry.unready().is_some() {
            return Decision::default();
        }
        let voters = layout.voters().nodes.into_iter().filter(|node| !down.contains(node));
        let queries =
            voters.map(|node| async move { Some((node, self.query_view(node, layout).await?)) });
        let views = join_all(queries).await.into_iter().flatten().collect();
        let mut peers = self.membership.gossip().peers();
        peers.retain(|peer| layout.member(peer.node).is_some() && !down.contains(&peer.node));
        let situation = Situation {
            layout,
            settings,
            now: self.coordinator.context().time_of_day().0,
            down,
            rebuilding: self.rebuilding_nodes(),
            views,
            disks: peers.iter().filter_map(|peer| Some((peer.node, disk_usage(peer)?))).collect(),
            schemes: self.schemes(layout),
            is_repair_paused: self.repair.progress().paused,
        };
        decide(&situation, &|members| {
            let plan = self.automatic_plan(layout, members).map_err(|it| it.to_string())?;
            match self.dangers(layout, &plan).into_iter().next() {
                Some(danger) => Err(danger),
                None => Ok(plan.target),
            }
        })
    }

    /// Returns the plan for `members`, which marks out those that lose their capacity.
    fn automatic_plan(&self, layout: &Layout, members: Vec<Member>) -> Result<Plan, TopologyError> {
        let since = self.coordinator.context().time_of_day().0;
        let mut out = layout.rebalance().healing.out.clone();
        let emptied = members.iter().filter(|it| !it.capacity.owns());
        let before = emptied.filter_map(|it| layout.target().member(it.node));
        for member in before.filter(|it| it.capacity.owns()) {
            out.insert(member.node, OutMember { capacity: member.capacity, since });
        }
        Ok(Plan { is_automatic: true, ..self.plan_for_members(layout, members, out)? })
    }

    fn schemes(&self, layout: &Layout) -> Schemes {
        let (buckets, nodes) = (self.registry.buckets(), layout.slots());
        let codes = buckets.iter().flat_map(|bucket| bucket.settings.codes.iter().copied());
        Schemes {
            sources: self.source_rule(layout),
            replicas_max: buckets.iter().map(|bucket| usize::from(bucket.n)).max().unwrap_or(0),
            codes: codes.filter(|code| code.fragments() <= nodes).collect(),
        }
    }

    /// Commits the plan for `decision` as the direct successor of `layout`. The proposal fails if
    /// the layout has changed since the guards were checked.
    async fn commit_decision(
        &self,
        layout: &Layout,
        decision: &Decision,
    ) -> Result<(), TopologyError> {
        let plan = self.automatic_plan(layout, decision.members(layout))?;
        let marked = decision.mark_out.iter().map(|node| format!("mark {} out", self.name(*node)));
        let taken = decision.take_in.iter().map(|node| format!("take {} in", self.name(*node)));
        let next = self.start_plan(layout, plan, marked.chain(taken).collect())?;
        self.propose_layout(layout, next).await?;
        for node in &decision.mark_out {
            probe::sometimes("a member is marked out");
            CHANGES.with_label_values(&["out"]).inc();
            log::warn!(name = self.name(*node), "marked a member out because it stayed down");
        }
        for node in &decision.take_in {
            probe::sometimes("a member is taken back in");
            CHANGES.with_label_values(&["in"]).inc();
            log::info!(name = self.name(*node), "took a returned member back in");
        }
        Ok(())
    }

    /// Returns whether a member that is out has returned and has partitions left to hand off.
    pub(crate) fn has_returned_leaver(&self, layout: &Layout) -> bool {
        let rebalance = layout.rebalance();
        let mut returned = rebalance.healing.out.keys().filter(|node| self.is_up(**node));
        returned.any(|node| rebalance.reassignments.values().any(|it| it.leaving.contains(node)))
    }
}
