//! Membership tracking for a simulated cluster, and simulated operators that change the membership.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use parking_lot::Mutex;
use quorate_base::ring::Layout;
use quorate_base::types::{ByteCount, Code, NodeId};
use quorate_node::Node;
use quorate_registry::settings::SettingsChange;
use quorate_topology::{DangerPolicy, HealingSettings, StageRequest, StagedChange, TopologyError};

use super::{Cluster, POLL_INTERVAL};
use crate::faults::{Fault, Kind};
use crate::trace::Event;

/// The time for which the layout must stay unchanged to count as final. A proposer may crash just
/// after it commits a layout plan, and the members discover such a plan within this time.
const STABLE_PERIOD: Duration = Duration::from_secs(12);

/// The membership observed so far. It persists across node restarts.
#[derive(Default)]
pub(super) struct MemberTracker {
    latest: Mutex<Option<Arc<Layout>>>,
    /// Nodes that were removed while they appeared to be down, so the rebalance did not wait for
    /// them.
    abandoned: Mutex<BTreeSet<NodeId>>,
    /// The number of operator actions so far.
    operator_actions: Mutex<u64>,
    /// The delays of self-healing. It is disabled by default, so that outages can be of any length.
    healing: Mutex<Option<HealingSettings>>,
    /// The time after which a member that is out is written off. Zero means never.
    rebuild_after: Mutex<Duration>,
}

impl Cluster {
    /// Returns the initial members of the cluster.
    #[must_use]
    pub fn founders(&self) -> Vec<NodeId> {
        self.world.nodes().into_iter().take(usize::from(self.options.nodes)).collect()
    }

    /// Returns the members in the latest layout observed on any node.
    #[must_use]
    pub fn members(&self) -> Vec<NodeId> {
        self.refresh_members();
        let latest = self.member_tracker.latest.lock().clone();
        let member_ids = |layout: Arc<Layout>| layout.members().iter().map(|it| it.node).collect();
        latest.map_or_else(|| self.founders(), member_ids)
    }

    /// Returns the number of members that store partitions. Gateways are excluded because they are
    /// in no partition's quorum.
    #[must_use]
    pub fn storage_nodes(&self) -> usize {
        self.refresh_members();
        let initial = usize::from(self.options.nodes - self.options.gateways);
        self.member_tracker.latest.lock().as_ref().map_or(initial, |layout| layout.storage_nodes())
    }

    /// Returns the nodes that were removed while they appeared to be down. Their data is not
    /// checked.
    #[must_use]
    pub fn given_up(&self) -> BTreeSet<NodeId> {
        self.member_tracker.abandoned.lock().clone()
    }

    /// Returns the machines whose data is checked: all machines except those that were removed
    /// while down.
    #[must_use]
    pub fn remaining(&self) -> Vec<NodeId> {
        let (members, abandoned) = (self.members(), self.given_up());
        let remains = |node: &NodeId| members.contains(node) || !abandoned.contains(node);
        self.world.nodes().into_iter().filter(remains).collect()
    }

    /// Sets the delays of self-healing on all running nodes, and on nodes that start later.
    pub fn configure_healing(&self, settings: HealingSettings) {
        *self.member_tracker.healing.lock() = Some(settings);
        let running = self.world.nodes().into_iter().filter_map(|node| self.node(node));
        running.for_each(|node| self.apply_healing(&node));
    }

    /// Sets `repair.rebuild_after` on all running nodes, and on nodes that start later.
    pub fn set_rebuild_after(&self, delay: Duration) {
        *self.member_tracker.rebuild_after.lock() = delay;
        let running = self.world.nodes().into_iter().filter_map(|node| self.node(node));
        running.for_each(|node| self.apply_healing(&node));
    }

    pub(super) fn apply_healing(&self, node: &Node) {
        node.topology.set_rebuild_after(*self.member_tracker.rebuild_after.lock());
        if let Some(settings) = *self.member_tracker.healing.lock() {
            node.topology.configure_healing(settings);
        }
    }

    /// Sets the size at which the running nodes split index shards and ranges. A node that restarts
    /// uses the default again.
    pub fn set_split_size(&self, size: ByteCount) {
        let running = self.world.nodes().into_iter().filter_map(|node| self.node(node));
        running.for_each(|node| node.topology.set_split_size(size));
    }

    /// Waits until no member is marked out. It lifts the holds that simulated operators have left
    /// behind: staged changes, and the maintenance periods that follow a cancellation.
    ///
    /// # Errors
    /// Returns an error that lists the members' states if this takes longer than `timeout`.
    pub async fn take_all_in(&self, timeout: Duration) -> anyhow::Result<()> {
        let until = self.world.time().elapsed() + timeout;
        loop {
            self.settle(timeout).await?;
            let node = self.members().into_iter().find_map(|member| self.node(member));
            let topology = node.context("no member is running")?.topology.clone();
            let layout = topology.layout()?;
            if layout.rebalance().healing.out.is_empty() {
                return Ok(());
            }
            if self.world.time().elapsed() >= until {
                let report = serde_json::to_string(&topology.healing_report(&layout))?;
                bail!("a member is still out {timeout:?} after healing: {report}");
            }
            if !layout.rebalance().staged.is_empty() {
                topology.clear_staged().await?;
            }
            for member in layout.rebalance().healing.maintenance.keys() {
                topology.set_maintenance(&member.to_string(), Duration::ZERO).await?;
            }
        }
    }

    /// Updates the tracked membership from the layouts of the running nodes.
    pub(super) fn refresh_members(&self) {
        if self.options.spares == 0 {
            return;
        }
        for layout in self.layouts() {
            self.member_tracker.abandoned.lock().extend(&layout.rebalance().lost);
            let mut latest = self.member_tracker.latest.lock();
            if latest.as_ref().is_none_or(|latest| latest.version() < layout.version()) {
                *latest = Some(layout);
            }
        }
    }

    /// Returns the current layout of each running node that has one.
    fn layouts(&self) -> Vec<Arc<Layout>> {
        let machines = self.machines.lock();
        let nodes = machines.values().filter_map(|machine| machine.node.as_ref());
        nodes.filter_map(|node| node.membership.holder().current()).collect()
    }

    /// Runs the membership change in `fault` on a random running member, and records the outcome in
    /// the trace.
    pub(super) fn change_members(&self, fault: Fault) {
        let number = {
            let mut operator_actions = self.member_tracker.operator_actions.lock();
            *operator_actions += 1;
            *operator_actions
        };
        let running: Vec<Arc<Node>> =
            self.members().into_iter().filter_map(|member| self.node(member)).collect();
        if running.is_empty() {
            return;
        }
        if fault.kind == Kind::Widen && self.seed.of("shared ranges").happens(500) {
            running.iter().for_each(|node| node.topology.set_sharing_threshold(0));
        }
        let index = self.seed.of("operator").with(number).between(0, running.len() as u64 - 1);
        let node = Arc::clone(&running[usize::try_from(index).unwrap_or_default()]);
        let (tasks, trace) =
            (Arc::clone(&node.environment().tasks), Arc::clone(self.world.trace()));
        let fault = self.retarget(fault);
        let operator = async move {
            let outcome = match apply_change(&node, fault).await {
                Ok(()) => "members changed",
                Err(TopologyError::Refused(_)) => "change of members refused",
                Err(TopologyError::Dangerous(_)) => "change of members endangers",
                Err(_) => "change of members unknown",
            };
            trace.record(Event::at(node.coordinator.context().node, "fault", number, outcome));
        };
        tasks.spawn("operator", Box::pin(operator)).detach();
    }

    /// Changes the target nodes of `fault` to nodes for which the membership change is currently
    /// valid, if there are any.
    fn retarget(&self, fault: Fault) -> Fault {
        let (members, abandoned) = (self.members(), self.given_up());
        let all = self.world.nodes();
        let next = |from: NodeId, is_candidate: &dyn Fn(&NodeId) -> bool| {
            let (before, after) = all.split_at(all.partition_point(|node| *node < from));
            after.iter().chain(before).copied().find(is_candidate).unwrap_or(from)
        };
        let is_new = |node: &NodeId| !members.contains(node) && !abandoned.contains(node);
        let is_member = |node: &NodeId| members.contains(node);
        match fault.kind {
            Kind::Join => Fault { node: next(fault.node, &is_new), ..fault },
            Kind::Replace => {
                let (node, other) = (next(fault.node, &is_member), next(fault.other, &is_new));
                Fault { node, other, ..fault }
            }
            _ => Fault { node: next(fault.node, &is_member), ..fault },
        }
    }

    /// Waits until the last rebalance has finished and no other rebalance appears.
    ///
    /// # Errors
    /// Returns an error that lists the pending transfers if this takes longer than `timeout`.
    pub async fn settle(&self, timeout: Duration) -> anyhow::Result<()> {
        let time = self.world.time();
        let (until, mut stable_since) = (time.elapsed() + timeout, None);
        loop {
            let now = time.elapsed();
            stable_since = if self.is_stable() { stable_since.or(Some(now)) } else { None };
            if stable_since.is_some_and(|since| now - since >= STABLE_PERIOD) {
                return Ok(());
            }
            if now >= until {
                let mut members = self.members().into_iter();
                let node =
                    members.find_map(|member| self.node(member)).context("no member is running")?;
                let transfers = node.topology.transfers(&*node.coordinator.layout()?).await;
                let details = serde_json::to_string(&transfers)?;
                bail!("the rebalance is still running {timeout:?} after healing: {details}");
            }
            time.sleep(POLL_INTERVAL * 4).await;
        }
    }

    /// Returns whether all nodes have the same layout, no rebalance is in progress, and all ranges
    /// are placed.
    fn is_stable(&self) -> bool {
        let layouts = self.layouts();
        let mut members = self.members().into_iter();
        let (Some(node), Some(first)) = (members.find_map(|it| self.node(it)), layouts.first())
        else {
            return false;
        };
        layouts.iter().all(|layout| layout.version() == first.version())
            && !node.topology.info(first).is_moving
            && !first.splits().needs_placement
    }
}

/// Stages and commits the change in `fault`, or cancels the rebalance in progress.
async fn apply_change(node: &Node, fault: Fault) -> Result<(), TopologyError> {
    let (topology, name) = (&node.topology, fault.node.to_string());
    let gib = |amount: i64| ByteCount::gib(amount.unsigned_abs());
    let change = match fault.kind {
        Kind::Cancel => return topology.cancel(DangerPolicy::Refused).await.map(drop),
        Kind::Widen => return register_code(node, fault).await,
        Kind::DoubleRing => {
            topology.stage_doubling().await?;
            return commit_staged(node).await;
        }
        Kind::Join => StagedChange::Add { node: name },
        Kind::Leave => StagedChange::Remove { node: name },
        Kind::Replace => StagedChange::Replace { node: name, by: fault.other.to_string() },
        _ => StagedChange::Set { node: name, capacity: Some(gib(fault.amount)), zone: None },
    };
    topology.stage(&StageRequest { wishes: vec![change] }).await?;
    commit_staged(node).await
}

/// Registers an erasure code for every bucket, as the first erasure-coded object would.
async fn register_code(node: &Node, fault: Fault) -> Result<(), TopologyError> {
    let code = format!("2+{}", fault.amount).parse::<Code>();
    let code = code.map_err(|error| TopologyError::Refused(error.to_string()))?;
    for bucket in node.registry().buckets() {
        let changed = node.registry().change_settings(&bucket, SettingsChange::Code(code)).await;
        changed.map_err(|error| TopologyError::Refused(error.to_string()))?;
    }
    Ok(())
}

/// Commits the staged changes, or discards them if the cluster rejects them.
async fn commit_staged(node: &Node) -> Result<(), TopologyError> {
    let topology = &node.topology;
    let committed = topology.commit(DangerPolicy::Refused).await;
    if let Err(TopologyError::Dangerous(_) | TopologyError::Refused(_)) = committed {
        topology.clear_staged().await?;
    }
    committed.map(drop)
}
