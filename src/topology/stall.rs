//! Stall detection, which reports whether and why the running plan has stopped making progress.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_cluster::membership::facts;
use quorate_cluster::tables::ReplicaSet;

use super::precopy::CONCURRENT_COPIES;
use super::service::{DEFAULT_REPLICATION_FACTOR, Topology};
use super::uncounted::joins;

/// The shortest pause that can count as a stall. A handoff alone waits ten seconds for late writes.
const STALL_MIN: Duration = Duration::from_secs(30);

/// Returns the longest pause that is normal for a plan. The plan has moved `done` partitions during
/// the time `active`, and it moves `parallel` partitions at a time. Partitions finish in batches,
/// so the limit is the duration of two batches.
fn longest_pause(active: Duration, done: u64, parallel: u64) -> Duration {
    let batches = u32::try_from(done / parallel.max(1)).unwrap_or(u32::MAX).max(1);
    (active.saturating_mul(2) / batches).max(STALL_MIN)
}

impl Topology {
    /// Records when this node first saw this layout version. Each step of a plan is a new version.
    pub(super) fn record_layout_version(&self, layout: &Layout) {
        let now = self.coordinator.context().clock.monotonic();
        let mut state = self.state.lock();
        if state.last_step.is_none_or(|(version, _)| version != layout.version()) {
            state.last_step = Some((layout.version(), now));
        }
    }

    /// Returns the reason why the plan is stalled, if it is.
    pub(super) fn stall_reason(
        &self,
        layout: &Layout,
        elapsed: Duration,
        done: u64,
    ) -> Option<String> {
        let members = layout.members().iter().map(|member| member.node);
        let rebalance = layout.rebalance();
        let is_awaited = |node: &NodeId| {
            !self.is_up(*node) && !rebalance.lost.contains(node) && !rebalance.is_out(*node)
        };
        let down: BTreeSet<NodeId> = members.filter(is_awaited).collect();
        if !down.is_empty() {
            return Some(format!("waiting for {} to return", self.name_list(&down)));
        }
        if self.repair.progress().paused {
            return Some("repair is paused".to_owned());
        }
        let stuck = self.reencoding_nodes(facts::REENCODING_STUCK);
        if !stuck.is_empty() {
            return Some(format!("re-encoding cannot continue on {}", self.name_list(&stuck)));
        }
        if self.awaits_reencoding() {
            return None;
        }
        let (version, since) = self.state.lock().last_step?;
        let idle = self.coordinator.context().clock.monotonic().since(since);
        let parallel = (layout.members().len() * CONCURRENT_COPIES) as u64;
        if version != layout.version() || idle <= STALL_MIN {
            return None;
        }
        if let Some(node) = self.abandoned_joiner(layout) {
            let name = self.name(node);
            return Some(format!(
                "{name} was abandoned while it was joining, and no other node can replace it"
            ));
        }
        let is_stalled =
            done > 0 && idle > longest_pause(elapsed.saturating_sub(idle), done, parallel);
        is_stalled.then(|| format!("no partition has moved for {} s", idle.as_secs()))
    }

    /// Returns a node that was abandoned during a join, in a partition that gains no other node. If
    /// buckets have different replication factors, removing that node would change two replicas in
    /// one step, which is not allowed.
    fn abandoned_joiner(&self, layout: &Layout) -> Option<NodeId> {
        let target_layout = layout.rebalance().goal.as_deref()?;
        let widest =
            self.replication_factors().last().copied().unwrap_or(DEFAULT_REPLICATION_FACTOR);
        let mut abandoned =
            joins(layout).filter(|(.., node)| layout.rebalance().lost.contains(node));
        abandoned.find_map(|(partition, _, node)| {
            let (current, target) =
                (ReplicaSet::of(layout, partition), ReplicaSet::of(target_layout, partition));
            target.owners(widest).iter().all(|it| current.is_owner(*it, widest)).then_some(node)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{STALL_MIN, longest_pause};

    #[test]
    fn plan_may_pause_for_two_batches_of_partitions() {
        let minutes = |count: u64| Duration::from_secs(60 * count);

        assert_eq!(longest_pause(minutes(600), 960, 16), minutes(20));
        assert_eq!(longest_pause(minutes(10), 4, 16), minutes(20));
        assert_eq!(longest_pause(Duration::from_secs(5), 500, 16), STALL_MIN);
    }
}
