//! The catch-up worker. For each partition that is newly assigned to this node, it merges the rows
//! of the previous replicas, so that the local replica can count toward quorums.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use quorate_base::env::{NextStep, Step, Worker, log, probe};
use quorate_base::reconfiguration::{ReplicaAssignments, SourceRule, has_merged_enough};
use quorate_base::ring::{Epoch, Layout, Partition};
use quorate_base::types::NodeId;
use quorate_cluster::tables::{METADATA_PARTITION, ReplicationError};

use super::service::Topology;

/// The delay before retrying a partition whose merge was incomplete.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The polling interval while all replicas are caught up.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// The number of partitions that catch up concurrently.
const CONCURRENT_CATCH_UPS: usize = 8;

impl Topology {
    pub(super) fn catch_up_worker(&self) -> Worker {
        let step: Step<Self> = |topology| topology.run_catch_up().map(Some).boxed();
        Worker::new("seats", NextStep::now(), self.clone(), step)
    }

    async fn run_catch_up(&self) -> NextStep {
        let next = NextStep::called(&self.layout_changed[0]);
        let _copying = self.copying.read().await;
        let Ok(layout) = self.coordinator.layout() else { return next.within(IDLE_INTERVAL) };
        let result = self.catch_up_all(&layout).await;
        if let Err(error) = &result {
            log::warn!(%error, "failed to catch up newly assigned replicas; will retry");
        }
        match result {
            Ok(true) => next.within(IDLE_INTERVAL).unless_idle(),
            _ => next.within(RETRY_DELAY).with_error_of(&result),
        }
    }

    /// Catches up all of this node's assignments in `layout`. Returns whether all of them are
    /// complete.
    async fn catch_up_all(&self, layout: &Arc<Layout>) -> Result<bool, ReplicationError> {
        let status = Arc::clone(self.coordinator.replica().local_status());
        if status.rebuilt.is_under_way() {
            status.catch_up.note_return(layout.version()).await?;
        }
        if self.membership.has_arrived_late() {
            // A fence makes a node reject writes that started too long ago. This node joined after
            // the other members raised their fences, so it must raise its own fence.
            status.watermarks.record_rejoin().await?;
            self.membership.forget_arrival();
        }
        self.commit_earlier_writes(layout).await?;
        let mut is_done = self.catch_up_as_voter(layout).await?;
        let me = self.me();
        let reassignments = layout.rebalance().reassignments.iter();
        let reassigned = reassignments.filter(|(_, reassignment)| !reassignment.before.is_empty());
        let reassigned: Vec<(Partition, Epoch)> =
            reassigned.map(|(partition, reassignment)| (*partition, reassignment.epoch)).collect();
        let replication_factors = self.replication_factors();
        let assigned: Vec<(Partition, Epoch)> = reassigned
            .into_iter()
            .filter(|(partition, _)| {
                let is_replica = |n: &usize| {
                    ReplicaAssignments::of(layout, *partition, *n).assignment(me).is_some()
                };
                replication_factors.iter().any(is_replica)
            })
            .collect();
        let rule =
            if assigned.is_empty() { SourceRule::default() } else { self.source_rule(layout) };
        for batch in assigned.chunks(CONCURRENT_CATCH_UPS) {
            let catch_ups = batch.iter().map(|it| self.catch_up_partition(layout, *it, &rule));
            for result in join_all(catch_ups).await {
                is_done &= result?;
            }
        }
        Ok(is_done)
    }

    /// Waits until writes accepted under earlier layouts are committed, so that joining replicas
    /// can fetch them.
    async fn commit_earlier_writes(&self, layout: &Layout) -> Result<(), ReplicationError> {
        let status = self.coordinator.replica().local_status();
        if status.catch_up.has_settled(layout.version()) {
            return Ok(());
        }
        self.coordinator.replica().rows().barrier().await?;
        // Create the rows for extents that were sealed under the previous assignments.
        self.blobs.registrar().register_pending().await?;
        status.catch_up.note_settled(layout.version());
        Ok(())
    }

    /// Catches up the local replica of one partition. Returns whether it is caught up.
    async fn catch_up_partition(
        &self,
        layout: &Layout,
        (partition, epoch): (Partition, Epoch),
        rule: &SourceRule,
    ) -> Result<bool, ReplicationError> {
        let replication_factors = &rule.factors;
        let status = Arc::clone(self.coordinator.replica().local_status());
        let local_assignments = &status.catch_up;
        let since = local_assignments.joining(partition);
        let needs_settling = || {
            replication_factors
                .iter()
                .any(|n| ReplicaAssignments::of(layout, partition, *n).needs_settling())
        };
        let is_settled = self.state.lock().settled.get(&partition) == Some(&epoch);
        if since.is_none() && (is_settled || !needs_settling()) {
            return Ok(true);
        }
        if since.is_some() {
            status.watermarks.forget_purged(partition).await?;
        }
        if !self.repair.merge_owners(layout, partition, rule).await? {
            return Ok(false);
        }
        let destroyed = self.destroyed_members(layout, partition);
        self.registry.record_lost_majority(layout, partition, &destroyed).await?;
        if let Some(since) = since {
            let is_lost =
                |n| self.were_all_abandoned(layout, &ReplicaAssignments::of(layout, partition, n));
            if replication_factors.iter().any(|n| is_lost(*n)) {
                self.registry.record_lost_partition(layout, partition, is_lost).await?;
            }
            probe::crash_point("previous replicas merged, catch-up not recorded");
            local_assignments.note(partition, since).await?;
            probe::crash_point("catch-up recorded but not reported");
            probe::sometimes("a joining replica caught up");
        }
        self.state.lock().settled.insert(partition, epoch);
        // The rebalance driver may now take the next step.
        Ok(true)
    }

    /// Returns the abandoned members, and this node if it has yet to rebuild `partition`.
    #[must_use]
    pub fn destroyed_members(&self, layout: &Layout, partition: Partition) -> Vec<NodeId> {
        let is_wiped = !self.coordinator.replica().local_status().rebuilt.has(partition);
        let abandoned = layout.rebalance().lost.iter().copied().filter(|node| !self.is_up(*node));
        abandoned.chain(is_wiped.then(|| self.me())).collect()
    }

    /// Returns whether this node replaces replicas that were all abandoned, which means that their
    /// rows are lost.
    fn were_all_abandoned(&self, layout: &Layout, assignments: &ReplicaAssignments) -> bool {
        let is_abandoned = |node| layout.rebalance().lost.contains(&node) && !self.is_up(node);
        assignments.assignment(self.me()).is_some()
            && !assignments.before.is_empty()
            && assignments.before.iter().all(|assignment| is_abandoned(assignment.node))
    }

    /// Returns whether this node is a metadata voter that must still merge the rows of the previous
    /// voters. A voter that stays must do so if the set shrank to an even size, because a decided
    /// row may then be on only half of the voters.
    pub(super) fn is_voter_behind(&self, layout: &Layout) -> bool {
        let voters = layout.voters();
        self.coordinator.replica().local_status().catch_up.joining(METADATA_PARTITION).is_some()
            || (voters.nodes.contains(&self.me())
                && ReplicaAssignments::of_voters(&voters).needs_settling()
                && self.state.lock().settled.get(&METADATA_PARTITION) != Some(&voters.shift.epoch))
    }

    /// Catches up this node as a metadata voter. Returns false if the catch-up is still incomplete.
    async fn catch_up_as_voter(&self, layout: &Layout) -> Result<bool, ReplicationError> {
        if !self.is_voter_behind(layout) {
            return Ok(true);
        }
        let local_assignments = &self.coordinator.replica().local_status().catch_up;
        let since = local_assignments.joining(METADATA_PARTITION);
        let (voters, local) = (layout.voters(), since.is_none().then(|| self.me()));
        let assignments = ReplicaAssignments::of_voters(&voters);
        let merge = |source| self.clone().merge_voter(source).map(Ok).boxed();
        let is_enough = |merged: &BTreeSet<NodeId>| has_merged_enough(&assignments, merged, local);
        let before = voters.shift.before.iter().map(|assignment| assignment.node);
        let sources = before.filter(|node| *node != self.me()).collect();
        if !is_enough(&self.repair.merge_sources(sources, &merge, &is_enough).await?) {
            return Ok(false);
        }
        if let Some(since) = since {
            local_assignments.note(METADATA_PARTITION, since).await?;
            log::info!("this node became a metadata voter");
        }
        self.state.lock().settled.insert(METADATA_PARTITION, voters.shift.epoch);
        Ok(true)
    }

    /// Merges the rows and promises of a previous metadata voter. Returns whether that voter counts.
    async fn merge_voter(self, source: NodeId) -> bool {
        self.registry.agrees_with(source).await.unwrap_or(false)
            && self.repair.take_promises(METADATA_PARTITION, source).await.unwrap_or(false)
    }
}

/// Returns whether a rebalance or any reassignment is in progress. The handoff by a member
/// that is marked out does not count, because that member may never return.
pub(super) fn is_rebalancing(layout: &Layout) -> bool {
    let rebalance = layout.rebalance();
    rebalance.goal.is_some()
        || rebalance.reassignments.values().any(|reassignment| rebalance.waits_for(reassignment))
        || !layout.voters().shift.is_over()
}
