//! Plans for membership changes: staging, previewing and committing them. A plan *abandons* a
//! leaving member that is down, which means that the plan does not wait for that member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::ring::{
    Capacity, CommittedPlan, Layout, LayoutDraft, LayoutVersion, Member, MemberChange, OutMember,
    Rebalance,
};
use quorate_base::types::{ByteCount, NodeId, SortSmall, Zone};
use quorate_cluster::membership::{Liveness, PeerState, facts};
use quorate_cluster::tables::Outcome;
use quorate_macros::boxed;

use super::doubling::doubling_advice;
use super::outlook::PlanPreview;
use super::proposal::TopologyError;
use super::range_planner::is_placement_plan;
use super::report::{LayoutInfo, MemberPlan, PlanReport};
use super::review::{check_nesting, check_size, may_store_data, range_moves, reduced_redundancy};
use super::service::{DEFAULT_REPLICATION_FACTOR, Topology};
use super::space::joining_member;

/// The maximum number of plans in the layout's history.
pub(super) const HISTORY_MAX: usize = 32;

/// A membership change to stage. Nodes are identified by name or by ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StagedChange {
    /// Adds a node.
    Add {
        /// The node to add.
        node: String,
    },
    /// Removes a member.
    Remove {
        /// The member to remove.
        node: String,
    },
    /// Replaces a member with a new node.
    Replace {
        /// The member to remove.
        node: String,
        /// The node to add.
        by: String,
    },
    /// Changes a member's zone or capacity.
    Set {
        /// The member to change.
        node: String,
        /// The new capacity, or `None` to keep it. Zero makes the member a gateway.
        capacity: Option<ByteCount>,
        /// The new zone, or `None` to keep it.
        zone: Option<Zone>,
    },
}

/// A request to stage several changes atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageRequest {
    /// The changes to stage, in order.
    pub wishes: Vec<StagedChange>,
}

/// The policy for a plan that puts data or redundancy at risk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DangerPolicy {
    /// Reject the plan if it has any danger.
    Refused,
    /// Commit the plan anyway, because the operator has accepted the dangers.
    Accepted,
}

/// A plan that is not committed yet.
pub(super) struct Plan {
    pub(super) members: Vec<Member>,
    pub(super) target: Layout,
    pub(super) abandoned: BTreeSet<NodeId>,
    /// Whether the plan restores the former members. If so, fewer nodes or zones are not a danger.
    pub(super) is_cancellation: bool,
    /// Whether the cluster starts the plan by itself, or the plan cancels such a plan.
    pub(super) is_automatic: bool,
    /// The members that are marked out once the plan is committed.
    pub(super) out: BTreeMap<NodeId, OutMember>,
}

/// Returns whether a node is up and has published its startup facts through gossip. The node
/// publishes its zone last.
pub(super) fn has_startup_facts(peer: &PeerState) -> bool {
    peer.liveness == Liveness::Up && peer.facts.contains_key(facts::ZONE)
}

/// Converts bytes to layout capacity, which is in GiB, rounding up.
fn capacity_of(bytes: ByteCount) -> Capacity {
    Capacity(u32::try_from(bytes.0.div_ceil(1 << 30)).unwrap_or(u32::MAX))
}

/// Returns the members after applying `changes`.
fn apply_changes(members: &[Member], changes: &[MemberChange]) -> Vec<Member> {
    let mut after: BTreeMap<NodeId, Member> =
        members.iter().map(|member| (member.node, member.clone())).collect();
    for change in changes {
        match change {
            MemberChange::Put(member) => drop(after.insert(member.node, member.clone())),
            MemberChange::Remove(node) => drop(after.remove(node)),
        }
    }
    after.into_values().collect()
}

impl Topology {
    /// Returns the members of the target layout, or the current members if no plan is running.
    fn target_members(layout: &Layout) -> &[Member] {
        layout.rebalance().goal.as_deref().unwrap_or(layout).members()
    }

    pub(super) fn peer(&self, name: &str) -> Result<PeerState, TopologyError> {
        let reject = |reason: String| TopologyError::Refused(reason);
        let peers = self.membership.gossip().peers();
        let is_named = |peer: &&PeerState| {
            peer.facts.get(facts::NAME).is_some_and(|own| own == name)
                || peer.node.to_string() == name
        };
        let mut found = peers.iter().filter(is_named).filter(|peer| has_startup_facts(peer));
        match (found.next(), found.next()) {
            (Some(peer), None) => Ok(peer.clone()),
            (Some(_), Some(_)) => Err(reject(format!(
                "more than one node is named {name}; specify the node by its ID, or rename one \
                 of them"
            ))),
            (None, _) => {
                self.check_release(name)?;
                Err(reject(format!(
                    "no running node is named {name}; start it with this cluster's cluster.peers \
                     and cluster.secret"
                )))
            }
        }
    }

    /// Finds a member by name or ID, even if it is down.
    pub(super) fn member<'a>(
        &self,
        members: &'a [Member],
        name: &str,
    ) -> Result<&'a Member, TopologyError> {
        let names = self.coordinator.peers().names();
        let is_named = |member: &&Member| {
            names.get(&member.node).is_some_and(|own| own == name)
                || member.node.to_string() == name
                || member.node.short() == name
        };
        let mut found = members.iter().filter(is_named);
        match (found.next(), found.next()) {
            (Some(member), None) => Ok(member),
            (Some(_), Some(_)) => Err(TopologyError::Refused(format!(
                "more than one member is named {name}; specify the member by its ID"
            ))),
            (None, _) => Err(TopologyError::Refused(format!("no member is named {name}"))),
        }
    }

    fn add_member(
        &self,
        layout: &Layout,
        members: &[Member],
        name: &str,
    ) -> Result<MemberChange, TopologyError> {
        let peer = self.peer(name)?;
        if layout.member(peer.node).is_some()
            && Self::target_members(layout).iter().any(|it| it.node == peer.node)
        {
            return Err(TopologyError::Refused(format!("{name} is already a member")));
        }
        let cluster = peer.facts.get(facts::CLUSTER).filter(|cluster| !cluster.is_empty());
        if cluster.is_some_and(|cluster| *cluster != layout.cluster().to_string()) {
            return Err(TopologyError::Refused(format!(
                "{name} belongs to another cluster; restart it with a new, empty data directory"
            )));
        }
        Ok(MemberChange::Put(joining_member(&peer, members, &self.membership.gossip().peers())))
    }

    fn remove_member(
        &self,
        layout: &Layout,
        members: &[Member],
        name: &str,
    ) -> Result<MemberChange, TopologyError> {
        let member = self.member(members, name);
        // A member that is already leaving may have died. Removing it again abandons it, so that
        // the plan stops waiting.
        let member = member.or_else(|_| self.member(layout.members(), name))?;
        Ok(MemberChange::Remove(member.node))
    }

    /// Resolves a requested change into member changes, taking the already staged changes into
    /// account.
    fn changes(
        &self,
        layout: &Layout,
        staged: &[MemberChange],
        requested: &StagedChange,
    ) -> Result<Vec<MemberChange>, TopologyError> {
        let members = apply_changes(Self::target_members(layout), staged);
        Ok(match requested {
            StagedChange::Add { node } => vec![self.add_member(layout, &members, node)?],
            StagedChange::Remove { node } => vec![self.remove_member(layout, &members, node)?],
            StagedChange::Replace { node, by } => {
                vec![
                    self.add_member(layout, &members, by)?,
                    self.remove_member(layout, &members, node)?,
                ]
            }
            StagedChange::Set { node, capacity, zone } => {
                let mut member = self.member(&members, node)?.clone();
                if *capacity == Some(ByteCount(0)) && layout.rebalance().is_out(member.node) {
                    return Err(TopologyError::Refused(format!(
                        "cannot make {node} a gateway while it is marked out; wait until it is \
                         taken back in, or remove it"
                    )));
                }
                member.capacity = capacity.map_or(member.capacity, capacity_of);
                member.zone = zone.clone().unwrap_or(member.zone);
                if let Ok(peer) = self.peer(&member.node.to_string())
                    && let Some(server) = peer.facts.get(facts::SERVER)
                {
                    member = member.with_server(server);
                }
                vec![MemberChange::Put(member)]
            }
        })
    }

    /// Stages the requested changes. No data moves until they are committed.
    ///
    /// # Errors
    /// Returns [`TopologyError::Refused`] if a node is unknown or a change is invalid.
    pub async fn stage(&self, request: &StageRequest) -> Result<LayoutInfo, TopologyError> {
        self.await_joining_nodes(request).await;
        let layout = self.change(&|layout| self.with_staged(layout, request)).await?;
        Ok(self.info(&layout))
    }

    /// Returns the next layout with the requested changes added to the staged ones.
    fn with_staged(
        &self,
        layout: &Layout,
        request: &StageRequest,
    ) -> Result<LayoutDraft, TopologyError> {
        let mut staged = layout.rebalance().staged.clone();
        let expanded = request.wishes.iter().map(|change| self.node_changes(layout, change));
        for requested in &expanded.collect::<Result<Vec<_>, _>>()?.concat() {
            for change in self.changes(layout, &staged, requested)? {
                staged.retain(|other| other.node() != change.node());
                staged.push(change);
            }
        }
        let (before, limit) = (Self::target_members(layout), self.membership.members_max());
        check_size(before.len(), apply_changes(before, &staged).len(), limit)?;
        Ok(with_rebalance_change(layout, |rebalance| rebalance.staged = staged))
    }

    /// Discards all staged changes.
    ///
    /// # Errors
    /// Returns an error if a majority of the metadata voters is unavailable.
    #[boxed]
    pub async fn clear_staged(&self) -> Result<LayoutInfo, TopologyError> {
        let clear = |layout: &Layout| {
            Ok(with_rebalance_change(layout, |rebalance| {
                (rebalance.staged, rebalance.is_doubling_staged) = (Vec::new(), false);
            }))
        };
        Ok(self.info(&*self.change(&clear).await?))
    }

    pub(super) fn staged_plan(&self, layout: &Layout) -> Result<Plan, TopologyError> {
        let members = apply_changes(Self::target_members(layout), &layout.rebalance().staged);
        check_size(
            Self::target_members(layout).len(),
            members.len(),
            self.membership.members_max(),
        )?;
        let plan =
            self.plan_for_members(layout, members, layout.rebalance().healing.out.clone())?;
        check_nesting(layout, &plan.target)?;
        Ok(plan)
    }

    /// Builds the plan whose target has these members. Leaving members that are down are abandoned.
    /// `out` lists the members that are out, or that the plan marks out.
    pub(super) fn plan_for_members(
        &self,
        layout: &Layout,
        members: Vec<Member>,
        mut out: BTreeMap<NodeId, OutMember>,
    ) -> Result<Plan, TopologyError> {
        let target = layout.next(members.clone()).map_err(|error| self.invalid_layout(&error))?;
        let is_leaving = |member: &&Member| target.member(member.node).is_none();
        let leaving_nodes = layout.members().iter().filter(is_leaving).map(|member| member.node);
        let abandoned = leaving_nodes.filter(|node| !self.is_up(*node)).collect();
        // A member stops being out when it is removed or is given a capacity.
        out.retain(|node, _| target.member(*node).is_some_and(|it| !it.capacity.owns()));
        let buckets = if out.is_empty() { Vec::new() } else { self.registry.buckets() };
        let widths: BTreeSet<usize> =
            buckets.iter().flat_map(|it| &it.settings.codes).map(|it| it.fragments()).collect();
        let reserve = |width| layout.reserve_slots(&target, width, |node| out.contains_key(&node));
        let target = widths.into_iter().rev().find_map(reserve).unwrap_or(target);
        Ok(Plan { members, target, abandoned, is_cancellation: false, is_automatic: false, out })
    }

    /// Reports the effects of a commit as if the requested changes were also staged.
    ///
    /// # Errors
    /// Returns the same errors as [`stage`](Self::stage) and [`plan`](Self::plan).
    pub fn preview_with(
        &self,
        layout: &Layout,
        request: &StageRequest,
    ) -> Result<PlanPreview, TopologyError> {
        self.preview(&layout.succeeded(self.with_staged(layout, request)?)?)
    }

    pub(super) fn plan_report(&self, layout: &Layout, plan: &Plan) -> PlanReport {
        let movement = layout.movement(&plan.target, DEFAULT_REPLICATION_FACTOR);
        let (before, after) = (layout.report(), plan.target.report());
        let partitions_of = |report: &quorate_base::ring::LayoutReport, node| {
            let of = report.nodes.iter().find(|it| it.node == node);
            u32::try_from(of.map_or(0, |it| it.partitions)).unwrap_or(u32::MAX)
        };
        let nodes = before.nodes.iter().chain(&after.nodes).map(|node| node.node);
        let nodes: BTreeSet<NodeId> = nodes.collect();
        let members = nodes.into_iter().filter_map(|node| {
            let (was, is) = (layout.member(node), plan.target.member(node));
            let member = is.or(was)?;
            Some(MemberPlan {
                name: self.name(node),
                node_id: node,
                zone: member.zone.clone(),
                capacity: ByteCount(u64::from(member.capacity.0) << 30),
                before: partitions_of(&before, node),
                after: partitions_of(&after, node),
                joins: was.is_none(),
                leaves: is.is_none(),
            })
        });
        let mut members: Vec<MemberPlan> = members.collect();
        members.sort_small_by(|a, b| a.name.cmp(&b.name));
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let gains = members.iter().map(|member| member.after.saturating_sub(member.before));
        let largest_gain = self.estimate_bytes(layout, gains.max().unwrap_or(0) as usize);
        PlanReport {
            staged: self.staged(layout),
            members,
            moved: count(movement.moved + range_moves(layout, &plan.target)),
            minimum: count(movement.minimum),
            bytes: self.estimate_bytes(layout, movement.moved),
            least_seconds: largest_gain
                .map(|bytes| self.blobs.fetcher().min_fetch_time(bytes).as_secs()),
            warnings: self.warnings(layout, plan),
            dangers: self.dangers(layout, plan),
        }
    }

    /// Estimates the size of `replica_count` partition replicas from the members' reported disk
    /// usage.
    fn estimate_bytes(&self, layout: &Layout, replica_count: usize) -> Option<ByteCount> {
        let peers = self.membership.gossip().peers();
        let of_members = peers.iter().filter(|peer| layout.member(peer.node).is_some());
        let used = of_members.map(|peer| peer.facts.get("used")?.parse::<u64>().ok());
        let used: u64 = used.sum::<Option<u64>>()?;
        let all: usize = layout.report().nodes.iter().map(|node| node.partitions).sum();
        let part = u128::from(used) * replica_count as u128 / (all.max(1) as u128);
        Some(ByteCount(u64::try_from(part).unwrap_or(u64::MAX)))
    }

    fn warnings(&self, layout: &Layout, plan: &Plan) -> Vec<String> {
        let mut warnings = self.all_reencoding_notes(layout, &plan.target);
        for node in &plan.abandoned {
            warnings.push(format!(
                "{} is down; the plan will not wait for it, and data stored only on that node \
                 will be lost. After you commit this plan, do not restart the node with its old \
                 data directory",
                self.name(*node)
            ));
        }
        for member in layout.members() {
            let (node, stays) = (member.node, plan.target.member(member.node).is_some());
            if stays && !self.is_up(node) && !plan.out.contains_key(&node) {
                let name = self.name(node);
                warnings.push(format!(
                    "{name} is down; moves that involve it will wait until it returns"
                ));
            }
            if !stays && self.is_up(node) && !self.takes_writes(node) {
                warnings.push(format!(
                    "{} cannot hand off its data because its disk rejects writes; stop that node \
                     first",
                    self.name(node)
                ));
            }
        }
        if plan.is_cancellation {
            warnings.extend(reduced_redundancy(layout, &plan.target));
        } else if layout.rebalance().goal.is_some() && !is_placement_plan(layout) {
            warnings.push("a plan is already in progress; this plan will replace it".to_owned());
        }
        warnings.extend(self.imbalance_warnings(layout, &plan.target));
        warnings.extend(self.narrowing_warning(layout, &plan.target));
        warnings.extend(self.protection_warning(layout, &plan.target));
        warnings.extend(doubling_advice(&plan.target).filter(|_| !plan.is_cancellation));
        warnings
    }

    pub(super) fn dangers(&self, layout: &Layout, plan: &Plan) -> Vec<String> {
        let mut dangers = self.losses(layout, &plan.abandoned);
        let (before, after) = (layout.storage_nodes(), plan.target.storage_nodes());
        if !plan.is_cancellation {
            dangers.extend(reduced_redundancy(layout, &plan.target));
        }
        if plan.abandoned.iter().filter(|node| may_store_data(layout, **node)).count() > 1 {
            dangers.push(
                "the plan abandons several nodes that are down; data stored only on those nodes \
                 will be lost"
                    .to_owned(),
            );
        }
        let used: Option<u64> = self.used_by_members(layout);
        let usable_capacity = |layout: &Layout, nodes: usize| {
            let gib = ByteCount::gib(1);
            layout.copies_report(DEFAULT_REPLICATION_FACTOR).usable_capacity
                * DEFAULT_REPLICATION_FACTOR.min(nodes) as f64
                * (self.actual_space(layout, gib).0 as f64 / gib.0 as f64)
        };
        let capacity = usable_capacity(&plan.target, after);
        // Never block a plan that adds capacity to a cluster that is already too full.
        if let Some(used) = used
            && (used >> 30) as f64 > capacity
            && capacity < usable_capacity(layout, before)
        {
            dangers.push(format!(
                "the cluster stores {}, but the remaining nodes can hold only \
                 {:.0} GiB",
                ByteCount(used),
                capacity
            ));
        } else {
            dangers.extend(used.and_then(|used| self.coded_space_danger(layout, plan, used)));
        }
        dangers
    }

    fn used_by_members(&self, layout: &Layout) -> Option<u64> {
        let peers = self.membership.gossip().peers();
        let of_members = peers.iter().filter(|peer| layout.member(peer.node).is_some());
        of_members.map(|peer| peer.facts.get("used")?.parse::<u64>().ok()).sum()
    }

    /// Commits the staged changes and starts the rebalance.
    ///
    /// # Errors
    /// Returns [`TopologyError::Dangerous`] if the plan has dangers that the caller did not accept,
    /// or [`TopologyError::Refused`] if nothing is staged.
    pub async fn commit(&self, policy: DangerPolicy) -> Result<LayoutInfo, TopologyError> {
        let layout = self.change(&|layout| self.with_staged_plan(layout, policy)).await?;
        Ok(self.info(&layout))
    }

    /// Returns the next layout, which has the plan as its target.
    pub(super) fn start_plan(
        &self,
        layout: &Layout,
        plan: Plan,
        descriptions: Vec<String>,
    ) -> Result<LayoutDraft, TopologyError> {
        self.check_nodes(layout, &plan)?;
        let mut members: BTreeMap<NodeId, Member> =
            layout.members().iter().map(|member| (member.node, member.clone())).collect();
        for member in &plan.members {
            let known = members.get(&member.node);
            // A member that becomes a gateway keeps its capacity until it has handed off its
            // partitions.
            let keeps_capacity =
                known.is_some_and(|known| known.capacity.owns()) && !member.capacity.owns();
            if !keeps_capacity {
                members.insert(member.node, member.clone());
            }
        }
        let at = self.coordinator.context().clock.wall().0;
        let version = LayoutVersion(layout.version().0.saturating_add(1));
        let mut next = with_rebalance_change(layout, |rebalance| {
            // Cancelling a plan that replaced an automatic plan must not undo the automatic plan.
            if rebalance.goal.is_none() || (rebalance.automatic && !plan.is_cancellation) {
                rebalance.origin = Self::target_members(layout).to_vec();
                rebalance.healing.origin_out = rebalance.healing.out.clone();
            }
            (rebalance.automatic, rebalance.healing.out) = (plan.is_automatic, plan.out);
            // If the new plan keeps a member that was abandoned, that member is no longer
            // abandoned.
            rebalance.lost.retain(|node| plan.target.member(*node).is_none());
            rebalance.goal = Some(Box::new(plan.target));
            rebalance.lost.extend(plan.abandoned);
            rebalance.staged.clear();
            rebalance.history.push(CommittedPlan { version, at, what: descriptions });
            let surplus = rebalance.history.len().saturating_sub(HISTORY_MAX);
            rebalance.history.drain(..surplus);
        });
        next.members = members.into_values().collect();
        next.rebalance.nonce = self.layout_nonce();
        Ok(next)
    }

    /// Rejects an operator's plan if gossip does not list one of its nodes, or if a new node runs an
    /// older release. Nodes that are abandoned or out are exempt.
    fn check_nodes(&self, layout: &Layout, plan: &Plan) -> Result<(), TopologyError> {
        let peers = self.membership.gossip().peers();
        let nodes = layout.members().iter().chain(&plan.members).map(|member| member.node);
        let is_exempt = |node: &NodeId| {
            plan.is_automatic || plan.abandoned.contains(node) || plan.out.contains_key(node)
        };
        let nodes: BTreeSet<NodeId> = nodes.filter(|node| !is_exempt(node)).collect();
        for node in nodes {
            let has_started =
                |it: &&PeerState| it.node == node && it.facts.contains_key(facts::ZONE);
            let Some(peer) = peers.iter().find(has_started) else {
                let name = self.name(node);
                let reason = format!("{name} is down; start it, or remove it in the same plan");
                return Err(TopologyError::Unavailable { outcome: Outcome::None, reason });
            };
            if layout.member(node).is_none() {
                self.check_release(&node.to_string())?;
                self.check_formats(peer)?;
            }
        }
        Ok(())
    }

    /// Fails if all members allow formats that `joining` cannot read, which may already be stored.
    fn check_formats(&self, joining: &PeerState) -> Result<(), TopologyError> {
        let next_revision = facts::revision(&joining.facts).saturating_add(1);
        match self.coordinator.member_below(next_revision)? {
            Some(_) => Ok(()),
            None => Err(TopologyError::Refused(format!(
                "{} runs a release that cannot read this cluster's data; upgrade it first",
                self.name(joining.node)
            ))),
        }
    }

    /// Fails if the node or server with this name or ID runs an older release.
    fn check_release(&self, name: &str) -> Result<(), TopologyError> {
        let older = self.membership.gossip().refused().into_iter().find(|it| {
            it.name == name || it.node.to_string() == name || it.server.as_deref() == Some(name)
        });
        older.map_or(Ok(()), |older| Err(TopologyError::Refused(older.to_string())))
    }

    /// Returns the active layout.
    ///
    /// # Errors
    /// Returns an error if the cluster is not initialized.
    pub fn layout(&self) -> Result<Arc<Layout>, TopologyError> {
        Ok(self.coordinator.layout()?)
    }
}

/// Returns the next layout with the same members and preference lists, and a modified rebalance
/// state.
pub(super) fn with_rebalance_change(
    layout: &Layout,
    change: impl FnOnce(&mut Rebalance),
) -> LayoutDraft {
    let mut next = layout.successor();
    change(&mut next.rebalance);
    // A zero nonce marks a first layout, so no later layout may use it.
    next.rebalance.nonce = next.rebalance.nonce.max(1);
    next
}
