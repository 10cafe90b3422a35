//! The deadline after which the cluster stops waiting for a member that is out.
//!
//! A member that is *written off* is no longer a former replica of its partitions, so purges and
//! garbage collection resume there. Its rows are then outdated. If it returns, it is rebuilt: it
//! hands off what the replicas may still need, deletes all its rows, and only then gains replicas.
//!
//! # Invariants
//!
//! 1. No acknowledged write is lost (I2). The replicas have merged every write that a majority
//!    acknowledged. A sloppy write may exist only on the member, so the member never confirms a
//!    fence, and such a write stays above the purge watermark of its table.
//! 2. No deleted data returns (I4). The handoff omits the rows below a replica's purge watermark.
//! 3. The member stays a former replica of a partition while it is a sole holder, or while the
//!    replicas lack object data. Its removal therefore still shows what would be lost (I12).

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_base::env::{log, probe};
use quorate_base::ring::{Layout, OutMember, Partition};
use quorate_base::types::{NodeId, counted};
use quorate_cluster::tables::{OperatorCommand, ReplicaSet};

use super::hold::rounded_up;
use super::worker::CHANGES;
use crate::loss::bucket_list;
use crate::proposal::TopologyError;
use crate::service::Topology;

/// The default time for which a member must be out before it is written off.
pub const DEFAULT_REBUILD_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// The interval between checks of the partitions whose replicas lacked object data.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

impl Topology {
    /// Sets the time after which a member that is out is written off. Zero means never.
    pub fn set_rebuild_after(&self, delay: Duration) {
        self.healer.state.lock().rebuild_after = delay;
    }

    /// Returns whether this node is written off.
    pub(crate) fn is_written_off(&self, layout: &Layout) -> bool {
        layout.absences().written_off.contains(&self.me())
    }

    /// Returns the time until a member is written off, or the reason why that will not happen.
    fn until_write_off(
        &self,
        layout: &Layout,
        node: NodeId,
        out: &OutMember,
    ) -> Result<Duration, &'static str> {
        let delay = self.healer.state.lock().rebuild_after;
        // The member is still a replica, so it must receive every tombstone.
        if layout.has_reserved_slot(node) {
            return Err(
                "an erasure code needs more nodes than remain; objects with that code lack a \
                 fragment until the node returns or is replaced",
            );
        }
        if delay.is_zero() {
            return Err("repair.rebuild_after is 0s");
        }
        let now = self.coordinator.context().time().confirmed();
        let now = now.map_err(|_| "the time is not confirmed")?.get().0;
        let maintenance = layout.rebalance().healing.maintenance.get(&node).copied().unwrap_or(0);
        let left = delay.saturating_sub(Duration::from_millis(now.saturating_sub(out.since)));
        let left = left.max(Duration::from_millis(maintenance.saturating_sub(now)));
        // A member keeps its capacity until all its replicas have been replaced.
        match left.is_zero() && layout.member(node).is_some_and(|it| it.capacity.owns()) {
            true => Err("its replicas are still being replaced"),
            false => Ok(left),
        }
    }

    /// Writes off the members that are down and have been out for too long.
    pub(super) async fn write_off_overdue(&self, layout: &Layout) -> Result<(), TopologyError> {
        let overdue = layout.rebalance().healing.out.iter().filter(|(node, out)| {
            !self.is_up(**node) && self.until_write_off(layout, **node, out) == Ok(Duration::ZERO)
        });
        let overdue: BTreeSet<NodeId> = overdue.map(|(node, _)| *node).collect();
        if overdue.is_empty() {
            return Ok(());
        }
        let absences = layout.absences();
        let added = &overdue - &absences.written_off;
        let can_leave = |partition: Partition, node: &NodeId| {
            overdue.contains(node) && !absences.is_sole_holder(partition, *node)
        };
        let mut states = layout.rebalance().reassignments.iter();
        let is_awaited =
            states.any(|(it, state)| state.leaving.iter().any(|node| can_leave(*it, node)));
        let now = self.coordinator.context().clock.monotonic();
        let is_due =
            self.healer.state.lock().checked_at.is_none_or(|at| now.since(at) >= RECHECK_INTERVAL);
        if added.is_empty() && !(is_awaited && is_due) {
            return Ok(());
        }
        self.healer.state.lock().checked_at = Some(now);
        let (complete, mut next) = (self.complete_partitions(layout).await?, layout.successor());
        for (partition, state) in &mut next.rebalance.reassignments {
            if state.before.is_empty() && complete.contains(partition) {
                state.leaving.retain(|node| !can_leave(*partition, node));
            }
        }
        if added.is_empty() && next.rebalance.reassignments == layout.rebalance().reassignments {
            return Ok(());
        }
        next.rebalance.absences.written_off.extend(overdue);
        self.propose(layout, layout.succeeded(next)?).await?;
        for node in added {
            probe::sometimes("a member is written off");
            CHANGES.with_label_values(&["written_off"]).inc();
            log::warn!(name = self.name(node), "wrote off a member because it stayed out");
        }
        Ok(())
    }

    /// Returns the partitions whose replicas all report that they lack no object data.
    async fn complete_partitions(
        &self,
        layout: &Layout,
    ) -> Result<BTreeSet<Partition>, TopologyError> {
        let mut inventory = self.repair.inventory(OperatorCommand::Tell).await?;
        let rebuilding = self.rebuilding_nodes();
        let has_reported =
            |node: &NodeId| inventory.nodes.contains_key(node) && !rebuilding.contains(node);
        inventory.partitions.retain(|it| {
            it.rows_missing == 0
                && ReplicaSet::of(layout, it.partition)
                    .owners(it.wanted.into())
                    .iter()
                    .all(has_reported)
        });
        Ok(inventory.partitions.iter().map(|it| it.partition).collect())
    }

    /// Records that this node, which was written off, holds no more rows.
    pub(crate) async fn end_write_off(&self) -> Result<(), TopologyError> {
        let layout = self.coordinator.layout()?;
        let mut next = layout.successor();
        if next.rebalance.absences.written_off.remove(&self.me()) {
            self.propose(&layout, layout.succeeded(next)?).await?;
            probe::sometimes("a member that was written off has emptied its disks");
            log::info!("deleted the outdated rows of this node, which can now gain replicas again");
        }
        Ok(())
    }

    /// Explains what still waits for a member that is out and down.
    pub(super) fn explain_absence(&self, layout: &Layout, node: NodeId) -> Option<String> {
        let out = layout.rebalance().healing.out.get(&node)?;
        let buckets = self.registry.buckets();
        let mut text = if layout.absences().written_off.contains(&node) {
            let sloppy: Vec<&str> = buckets
                .iter()
                .filter(|it| it.level.is_sloppy())
                .map(|it| it.name.as_str())
                .collect();
            let sloppy = match sloppy.is_empty() {
                true => String::new(),
                false => format!(", of extents and of the partitions of {}", bucket_list(&sloppy)),
            };
            let needed =
                layout.rebalance().reassignments.values().filter(|it| it.leaving.contains(&node));
            let needed = match needed.count() as u64 {
                0 => String::new(),
                count => format!("; {} may still need its data", counted(count, "partition")),
            };
            format!(
                "it is written off, so space is freed without it, and it will be rebuilt if it \
                 returns; the tombstones of keys with siblings{sloppy} stay until it returns or is \
                 removed{needed}"
            )
        } else {
            let until = match self.until_write_off(layout, node, out) {
                Ok(left) if layout.member(node).is_some_and(|it| it.capacity.owns()) => format!(
                    "until the running plan has finished, and for at least {}",
                    rounded_up(left)
                ),
                Ok(left) => format!("for another {}", rounded_up(left)),
                Err(reason) => format!("because {reason}"),
            };
            format!("purges and garbage collection wait for it {until}")
        };
        let single: Vec<&str> =
            buckets.iter().filter(|it| it.n == 1).map(|it| it.name.as_str()).collect();
        if !single.is_empty() && layout.absences().sole_holders.iter().any(|it| it.1 == node) {
            text.push_str(&format!(
                "; it holds the only replica of a part of {}, so do not erase its disks",
                bucket_list(&single)
            ));
        }
        Some(text)
    }
}
