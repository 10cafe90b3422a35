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
//! 3. A sole holder stays a former replica of the partitions whose only copy it has.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_base::env::{log, probe};
use quorate_base::ring::{Layout, OutMember};
use quorate_base::types::NodeId;

use super::hold::rounded_up;
use super::worker::CHANGES;
use crate::loss::bucket_list;
use crate::proposal::TopologyError;
use crate::service::Topology;

/// The default time for which a member must be out before it is written off.
pub const DEFAULT_REBUILD_AFTER: Duration = Duration::from_secs(24 * 3_600);

impl Topology {
    /// Sets the time after which a member that is out is written off. Zero means never.
    #[doc(hidden)]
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
        if delay.is_zero() {
            return Err("repair.rebuild_after is 0s");
        }
        if !self.is_upgraded() {
            return Err("a member runs an earlier release");
        }
        let now = self.coordinator.context().time_of_day().0;
        let maintenance = layout.course().healing.maintenance.get(&node).copied().unwrap_or(0);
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
        let overdue = layout.course().healing.out.iter().filter(|(node, out)| {
            !self.is_up(**node) && self.until_write_off(layout, **node, out) == Ok(Duration::ZERO)
        });
        let overdue: BTreeSet<NodeId> = overdue.map(|(node, _)| *node).collect();
        if overdue.is_empty() {
            return Ok(());
        }
        let (mut next, mut absences) = (layout.successor(), layout.absences().clone());
        let added = &overdue - &absences.written_off;
        for (partition, state) in
            next.course.shifts.iter_mut().filter(|(_, it)| it.before.is_empty())
        {
            state.leaving.retain(|node| {
                !overdue.contains(node) || absences.is_sole_holder(*partition, *node)
            });
        }
        if added.is_empty() && next.course.shifts == layout.course().shifts {
            return Ok(());
        }
        absences.written_off.extend(overdue);
        self.propose(layout, layout.succeeded(next)?.with_absences(absences)).await?;
        for node in added {
            probe::sometimes("a member is written off");
            CHANGES.with_label_values(&["written_off"]).inc();
            log::warn!(name = self.name(node), "wrote off a member because it stayed out");
        }
        Ok(())
    }

    /// Records that this node, which was written off, holds no more rows.
    pub(crate) async fn end_write_off(&self) -> Result<(), TopologyError> {
        let layout = self.coordinator.layout()?;
        let mut absences = layout.absences().clone();
        if absences.written_off.remove(&self.me()) {
            self.propose(&layout, layout.succeeded(layout.successor())?.with_absences(absences))
                .await?;
            probe::sometimes("a member that was written off has emptied its disks");
            log::info!("deleted the outdated rows of this node, which can now gain replicas again");
        }
        Ok(())
    }

    /// Explains what still waits for a member that is out and down.
    pub(super) fn explain_absence(&self, layout: &Layout, node: NodeId) -> Option<String> {
        let out = layout.course().healing.out.get(&node)?;
        let buckets = self.registry.buckets();
        let mut text = if layout.absences().written_off.contains(&node) {
            let sloppy: Vec<&str> = buckets
                .iter()
                .filter(|it| it.level.is_sloppy())
                .map(|it| it.name.as_str())
                .collect();
            let waiting = match sloppy.is_empty() {
                true => String::new(),
                false => format!(
                    "; purges in the partitions of {} still wait, because it may hold the only \
                     copy of a sloppy write",
                    bucket_list(&sloppy)
                ),
            };
            format!(
                "it is written off, so space is freed without it, and it will be rebuilt if it \
                 returns{waiting}"
            )
        } else {
            let until = match self.until_write_off(layout, node, out) {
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
