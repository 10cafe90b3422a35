//! The decision to mark members out or take them back in, as a pure function of one node's
//! observations.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::catch_up::is_rebalancing;
use crate::range_planner::is_placement_plan;
use quorate_base::consensus::majority;
use quorate_base::ring::{Capacity, Layout, Member};
use quorate_base::types::{NodeId, SortSmall, SortedMap, invariant};

use super::guards::{self, DiskUsage, Schemes};
use super::hold::Hold;
use super::timers::{HealingSettings, VoterView};

/// Everything that the decision depends on.
pub(super) struct Situation<'a> {
    pub(super) layout: &'a Layout,
    pub(super) settings: HealingSettings,
    /// The wall-clock time, in milliseconds since the Unix epoch.
    pub(super) now: u64,
    /// The members that this node cannot reach.
    pub(super) down: BTreeSet<NodeId>,
    /// The members that lost their data directory and are being rebuilt.
    pub(super) rebuilding: BTreeSet<NodeId>,
    /// The views of the metadata voters that responded.
    pub(super) views: SortedMap<NodeId, VoterView>,
    /// The disk space of the members that are up.
    pub(super) disks: SortedMap<NodeId, DiskUsage>,
    pub(super) schemes: Schemes,
    pub(super) is_repair_paused: bool,
}

/// A function that computes the target layout for a list of members. It returns the plan's dangers
/// instead if there are any.
pub(super) type Planner<'a> = &'a dyn Fn(Vec<Member>) -> Result<Layout, String>;

/// The changes to make now, and the reason for each change that is not made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) mark_out: BTreeSet<NodeId>,
    pub(super) take_in: BTreeSet<NodeId>,
    pub(super) holds: SortedMap<NodeId, Hold>,
}

impl Decision {
    /// Returns the members of the target layout that carries out this decision.
    pub(super) fn members(&self, layout: &Layout) -> Vec<Member> {
        let mut members = layout.target().members().to_vec();
        for member in &mut members {
            let out = layout.rebalance().healing.out.get(&member.node);
            if self.mark_out.contains(&member.node) {
                member.capacity = Capacity::GATEWAY;
            } else if let Some(out) = out.filter(|_| self.take_in.contains(&member.node)) {
                member.capacity = out.capacity;
            }
        }
        members
    }
}

/// Returns the members that store partitions and are down.
pub(super) fn failed_members(layout: &Layout, down: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let storage = layout.target().members().iter().filter(|member| member.capacity.owns());
    storage.map(|member| member.node).filter(|node| down.contains(node)).collect()
}

/// Returns the members that are out and up.
pub(super) fn returned_members(layout: &Layout, down: &BTreeSet<NodeId>) -> Vec<NodeId> {
    layout.rebalance().healing.out.keys().copied().filter(|node| !down.contains(node)).collect()
}

/// Decides which members to mark out and which to take back in. Returned members come first,
/// because a returned member can be the spare node for a failed one.
pub(super) fn decide(situation: &Situation<'_>, planner: Planner<'_>) -> Decision {
    let mut decision = Decision::default();
    for node in returned_members(situation.layout, &situation.down) {
        match situation.hold_on_taking_in(node) {
            Some(hold) => drop(decision.holds.insert(node, hold)),
            None => drop(decision.take_in.insert(node)),
        }
    }
    for nodes in situation.failures() {
        decision.mark_out.extend(&nodes);
        let members = decision.members(situation.layout);
        if let Some(hold) = situation.hold_on_marking_out(&nodes, members, planner) {
            decision.mark_out.retain(|node| !nodes.contains(node));
            decision.holds.extend(nodes.into_iter().map(|node| (node, hold.clone())));
        }
    }
    invariant!(decision.mark_out.is_subset(&situation.down), "a member that is up is marked out");
    invariant!(decision.take_in.is_disjoint(&situation.down), "a member that is down is taken in");
    decision
}

impl Situation<'_> {
    /// Returns the failed members by server. They are marked out together, because the data of one
    /// disk moves mostly to the other disks of its server. Members in maintenance are kept apart.
    fn failures(&self) -> Vec<Vec<NodeId>> {
        let mut servers = SortedMap::<_, Vec<NodeId>>::new();
        for node in failed_members(self.layout, &self.down) {
            let server = self.layout.target().member(node).map(Member::machine);
            let is_in_maintenance = self.layout.rebalance().healing.maintenance.contains_key(&node);
            servers.entry((server, is_in_maintenance)).or_default().push(node);
        }
        servers.into_values().collect()
    }

    /// Applies the guards to the failed `nodes`. `members` are the members with them marked out.
    fn hold_on_marking_out(
        &self,
        nodes: &[NodeId],
        members: Vec<Member>,
        planner: Planner<'_>,
    ) -> Option<Hold> {
        let hold = nodes.iter().find_map(|node| self.hold_on_failed(*node, &members));
        hold.or_else(|| self.hold_by_running_plan(nodes))
            .or_else(|| self.hold_on_placement(members, planner))
    }

    /// Checks lasting obstacles before the timers, so that operators learn of them early.
    fn hold_on_failed(&self, node: NodeId, members: &[Member]) -> Option<Hold> {
        if self.settings.out_after.is_zero() {
            return Some(Hold::Disabled("repair.out_after"));
        }
        let remaining = members.iter().filter(|member| member.capacity.owns()).count();
        let unavailable = &self.down | &self.rebuilding;
        let mut views = self.views.iter();
        let witness = views.find(|(_, view)| !view.down.contains(&node)).map(|(voter, _)| *voter);
        self.hold_on_any_change(node)
            .or_else(|| guards::lacks_spare_node(&self.schemes, remaining))
            .or_else(|| guards::lacks_spare_server(self.layout, members))
            .or_else(|| guards::lacks_sources(self.layout, &self.schemes, node, &unavailable))
            .or_else(|| self.hold_by_voters(|view| view.until_out.get(&node).copied()))
            .or_else(|| witness.map(Hold::Reachable))
    }

    fn hold_on_taking_in(&self, node: NodeId) -> Option<Hold> {
        if self.settings.in_after.is_zero() {
            return Some(Hold::Disabled("repair.in_after"));
        }
        let is_ready = !self.rebuilding.contains(&node)
            && self.disks.get(&node).is_some_and(|disk| disk.is_healthy);
        self.hold_on_any_change(node)
            .or_else(|| self.layout.absences().written_off.get(&node).map(|_| Hold::WrittenOff))
            .or_else(|| self.hold_by_voters(|view| view.until_in.get(&node).copied()))
            .or_else(|| (!is_ready).then_some(Hold::NotReady))
            .or_else(|| self.hold_by_running_plan(&[node]))
    }

    /// Applies the guards that marking out and taking in have in common.
    fn hold_on_any_change(&self, node: NodeId) -> Option<Hold> {
        let rebalance = self.layout.rebalance();
        let maintenance = rebalance.healing.maintenance.get(&node);
        let maintenance = maintenance
            .filter(|until| **until > self.now)
            .map(|until| Duration::from_millis(until - self.now));
        let operator = match rebalance.goal.is_some() && !rebalance.automatic {
            true => Some(Hold::OperatorPlan),
            false => (!rebalance.staged.is_empty() || rebalance.is_doubling_staged)
                .then_some(Hold::StagedChanges),
        };
        maintenance
            .map(Hold::Maintenance)
            .or_else(|| guards::widespread_outage(self.layout, &self.down))
            .or(operator)
            .or_else(|| self.is_repair_paused.then_some(Hold::RepairPaused))
    }

    /// Holds a change until a majority of the metadata voters agrees. `time_left` returns the time
    /// until one voter agrees, or `None` if that voter's timer is not running.
    fn hold_by_voters(&self, time_left: impl Fn(&VoterView) -> Option<Duration>) -> Option<Hold> {
        let needed = majority(self.layout.voters().nodes.len());
        let mut times: Vec<Duration> = self.views.values().filter_map(time_left).collect();
        times.sort_small();
        match times.get(needed.saturating_sub(1)) {
            None => Some(Hold::NoMajority),
            Some(left) => (!left.is_zero()).then_some(Hold::Waiting(*left)),
        }
    }

    /// Lets a running automatic plan finish first, unless that plan depends on `nodes`. A plan that
    /// only places ranges or voters is always replaced, because any client can cause such plans.
    fn hold_by_running_plan(&self, nodes: &[NodeId]) -> Option<Hold> {
        (is_rebalancing(self.layout)
            && !is_placement_plan(self.layout)
            && !nodes.iter().any(|node| guards::plan_involves(self.layout, *node)))
        .then_some(Hold::AutomaticPlan)
    }

    fn hold_on_placement(&self, members: Vec<Member>, planner: Planner<'_>) -> Option<Hold> {
        let target = match planner(members) {
            Ok(target) => target,
            Err(danger) => return Some(Hold::Danger(danger)),
        };
        guards::cuts_code(&target, &self.schemes).or_else(|| {
            guards::overfills_disk((self.layout, &target), &self.schemes, &self.disks, &self.down)
        })
    }
}
