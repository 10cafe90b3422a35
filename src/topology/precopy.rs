//! The pre-copy worker, which copies the partitions that this node will gain. The current replicas
//! still serve those partitions during the copy. When the node becomes a replica, it lacks only the
//! most recent writes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use quorate_base::env::{NextStep, Step, Worker};
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{NodeId, SortSmall};
use quorate_blob::RepairOrder;
use quorate_cluster::tables::{ReplicaSet, ReplicationError};

use super::service::Topology;

/// The number of partitions that are copied concurrently.
pub(super) const CONCURRENT_COPIES: usize = 4;

/// The number of ranges that are copied concurrently for a widening. Most of them are small, so
/// round trips dominate their copy.
const CONCURRENT_WIDENINGS: usize = 16;

/// The time for which the copies of a widening continue although the layout has changed. Each step
/// of a plan is a new layout, and restarting for each one would leave the next step few ranges.
const WIDENING_SLICE: Duration = Duration::from_secs(1);

/// The time after which a completed copy is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of rows that a pass may pull for the copy to count as complete. The node
/// merges the remaining rows once it is assigned.
const LAG_ROWS_MAX: u64 = 1_000;

/// The maximum number of extents whose bytes may still be missing after the first pass. These are
/// recent writes, or extents with no available source. A leaving replica keeps these extents until
/// they have arrived on this node.
const MISSING_EXTENTS_MAX: usize = 4;

const RETRY_DELAY: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// The result of one copy pass over a partition.
enum PrecopyResult {
    Complete,
    /// Rows or bytes are still missing, for the given reason.
    Incomplete(String),
}

impl Topology {
    pub(super) fn precopy_worker(&self) -> Worker {
        let step: Step<Self> = |topology| topology.run_precopy().map(Some).boxed();
        Worker::new("copies to come", NextStep::now(), self.clone(), step)
    }

    async fn run_precopy(&self) -> NextStep {
        let next = NextStep::called(&self.layout_changed[1]);
        let _copying = self.copying.read().await;
        let Ok(layout) = self.coordinator.layout() else { return next.within(IDLE_INTERVAL) };
        let wanted: BTreeMap<Partition, Option<NodeId>> = self
            .partitions_to_precopy(&layout)
            .filter(|(it, _)| self.may_copy(&layout, *it))
            .collect();
        self.state.lock().precopied.retain(|partition, _| wanted.contains_key(partition));
        self.state.lock().copied_once.retain(|partition| wanted.contains_key(partition));
        if wanted.is_empty() {
            return next.within(IDLE_INTERVAL).unless_idle();
        }
        if self.repair.progress().paused {
            return next.within(IDLE_INTERVAL);
        }
        if self.registry.unready().is_some() {
            // Wait for the registry, because a replica rejects writes to unknown buckets.
            return next.within(RETRY_DELAY);
        }
        let now = self.coordinator.context().clock.monotonic();
        let is_due = |partition: &Partition| {
            let since = self.state.lock().precopied.get(partition).copied();
            since.is_none_or(|since| now.since(since) >= REFRESH_INTERVAL)
        };
        let due = wanted.into_iter().filter(|(partition, _)| is_due(partition));
        let mut due: Vec<(Partition, Option<NodeId>)> = due.collect();
        let order = RepairOrder::of(&layout, |node| self.is_up(node));
        // Widening copies few bytes, and must not wait for the bodies that a plan moves.
        let widens = |partition| {
            let replicas = |layout: &Layout| layout.range(partition).map(|range| range.replicas);
            replicas(layout.target()) > replicas(&layout)
        };
        due.sort_small_by_key(|(it, _)| Reverse(order.urgency(*it)));
        let (widened, due): (Vec<_>, Vec<_>) = due
            .into_iter()
            .partition(|(it, _)| widens(*it) && !self.state.lock().precopied.contains_key(it));
        if !self.precopy_widened(&layout, &widened).await {
            return NextStep::now();
        }
        for batch in due.chunks(CONCURRENT_COPIES) {
            self.precopy_batch(batch).await;
            if self.is_superseded(&layout) {
                // The layout changed, so some of these partitions may now be assigned.
                return NextStep::now();
            }
        }
        next.within(RETRY_DELAY)
    }

    /// Makes the first copy of ranges that gain replicas. Returns false if the layout has changed
    /// meanwhile, in which case ranges may remain.
    async fn precopy_widened(
        &self,
        layout: &Arc<Layout>,
        ranges: &[(Partition, Option<NodeId>)],
    ) -> bool {
        let clock = &self.coordinator.context().clock;
        let started_at = clock.monotonic();
        for batch in ranges.chunks(CONCURRENT_WIDENINGS) {
            let Ok(current) = self.coordinator.layout() else { return false };
            // A copy resets the purge watermark, so it must not run once this node is a replica.
            let is_unassigned = |(it, _): &(Partition, _)| {
                current.range(*it).is_some_and(|range| !range.replica_nodes().contains(&self.me()))
            };
            let may_continue = clock.monotonic().since(started_at) < WIDENING_SLICE
                && current.rebalance().history == layout.rebalance().history
                && current.absences() == layout.absences()
                && batch.iter().all(is_unassigned);
            if !may_continue && !Arc::ptr_eq(&current, layout) {
                return false;
            }
            self.precopy_batch(batch).await;
        }
        ranges.is_empty() || !self.is_superseded(layout)
    }

    async fn precopy_batch(&self, batch: &[(Partition, Option<NodeId>)]) {
        let passes =
            batch.iter().map(|(partition, from)| self.precopy_partition(*partition, *from));
        let results = join_all(passes).await;
        for ((partition, _), result) in batch.iter().zip(results) {
            self.record_precopy(*partition, result);
        }
    }

    fn is_superseded(&self, layout: &Arc<Layout>) -> bool {
        self.coordinator.layout().is_ok_and(|current| !Arc::ptr_eq(&current, layout))
    }

    /// Returns false while this node has rows from before it was marked out that must be dealt with
    /// first.
    fn may_copy(&self, layout: &Layout, partition: Partition) -> bool {
        // The second join cannot start until a first replica that is out has been replaced.
        let is_replacing = || {
            ReplicaSet::of(layout, partition)
                .owners(1)
                .iter()
                .all(|it| layout.rebalance().is_out(*it))
        };
        !self.is_written_off(layout)
            && (!layout.absences().is_sole_holder(partition, self.me()) || is_replacing())
    }

    fn record_precopy(
        &self,
        partition: Partition,
        result: Result<PrecopyResult, ReplicationError>,
    ) {
        let now = self.coordinator.context().clock.monotonic();
        let mut state = self.state.lock();
        let reason = match result {
            Ok(PrecopyResult::Complete) => {
                state.precopied.insert(partition, now);
                state.wait_reasons.remove(&partition);
                return;
            }
            Ok(PrecopyResult::Incomplete(reason)) => reason,
            Err(error) => error.to_string(),
        };
        state.wait_reasons.insert(partition, reason);
    }

    /// Returns the partitions in which this node will gain rows, each with a live replica to copy
    /// from. The source is `None` if the plan has abandoned all replicas of those rows.
    pub(super) fn partitions_to_precopy<'a>(
        &'a self,
        layout: &'a Layout,
    ) -> impl Iterator<Item = (Partition, Option<NodeId>)> + 'a {
        let (me, replication_factors) = (self.me(), self.replication_factors());
        let target = layout.rebalance().goal.as_deref();
        target
            .into_iter()
            .flat_map(|target| target.all_partitions().map(move |it| (target, it)))
            .filter_map(move |(target, partition)| {
                let (current, future) =
                    (ReplicaSet::of(layout, partition), ReplicaSet::of(target, partition));
                let gains = |n: &&usize| future.is_owner(me, **n) && !current.is_owner(me, **n);
                // Rows whose replicas were all abandoned or are out have no source.
                let rebalance = layout.rebalance();
                let is_available = |node: &&NodeId| {
                    self.is_up(**node)
                        || !(rebalance.lost.contains(node) || rebalance.is_out(**node))
                };
                let available =
                    |n: &usize| current.owners(*n).iter().filter(is_available).copied().collect();
                let mut available =
                    replication_factors.iter().filter(gains).map(available).peekable();
                available.peek()?;
                let Some(mut sources) = available.find(|sources: &Vec<NodeId>| !sources.is_empty())
                else {
                    return Some((partition, None));
                };
                sources.retain(|node| self.is_up(*node));
                // A member that is out may appear to be up without ever finishing its startup.
                if sources.iter().any(|node| !layout.rebalance().is_out(*node)) {
                    sources.retain(|node| !layout.rebalance().is_out(*node));
                }
                // Vary the source by partition to spread the load over the replicas.
                let index = partition.as_u32() as usize % sources.len().max(1);
                Some((partition, Some(*sources.get(index)?)))
            })
    }

    async fn precopy_partition(
        &self,
        partition: Partition,
        from: Option<NodeId>,
    ) -> Result<PrecopyResult, ReplicationError> {
        // The rows are lost, or a sole holder delivers them later.
        // Waiting for a source would block the plan and these
        // keys forever.
        let Some(from) = from else { return Ok(PrecopyResult::Complete) };
        let waiting_for_bytes =
            || Ok(PrecopyResult::Incomplete("waiting for extent data to be fetched".to_owned()));
        let has_extents = !partition.is_range();
        if has_extents && self.blobs.fetcher().has_untried_fetches(partition).await? {
            return waiting_for_bytes();
        }
        let status = Arc::clone(self.coordinator.replica().local_status());
        status.watermarks.forget_purged(partition).await?;
        let Some(exchange) = self.repair.meet(partition, from).await? else {
            return Ok(PrecopyResult::Incomplete("some rows could not be copied yet".to_owned()));
        };
        // Allow no missing extents on the first pass, because a few extents per partition may be
        // the entire data set.
        let is_first = self.state.lock().copied_once.insert(partition);
        if has_extents
            && self
                .blobs
                .fetcher()
                .recoverable_backlog_exceeds(
                    partition,
                    if is_first { 0 } else { MISSING_EXTENTS_MAX },
                )
                .await?
        {
            return waiting_for_bytes();
        }
        if exchange.pulled > LAG_ROWS_MAX {
            return Ok(PrecopyResult::Incomplete("catching up with recent writes".to_owned()));
        }
        Ok(PrecopyResult::Complete)
    }
}
