//! Batched requests, with which background work reads or writes many rows of one table in one message
//! per node.
//!
//! A batch neither retries nor repairs. The caller uses single requests for the rows that fail.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use quorate_macros::boxed;

use crate::tables::replica::message::{
    BatchAction, BatchResult, BatchRow, ReplicaReply, ReplicaRequest, WireRowKey,
};
use crate::tables::replica::row_key::RowKey;
use quorate_base::consensus::majority;
use quorate_base::types::{NodeId, SortedMap};

use super::QuorumCoordinator;
use super::level::Level;
use super::plan::ReplicaPlan;
use super::response_times::RequestKind;
use super::serve_batch::ROWS_MAX;

/// A node straggles if it takes this many times as long as the median node.
const STRAGGLER_FACTOR: u32 = 3;

/// Rows of one table. Each result has the position of its row.
pub struct RowBatch<'a> {
    coordinator: &'a QuorumCoordinator,
    rows: Vec<Option<PlannedRow>>,
    /// Whether a row has failed, or a node has responded much later than the others.
    pub is_delayed_by_peer: bool,
}

struct PlannedRow {
    plan: ReplicaPlan,
    item: BatchRow,
    /// The nodes that receive the row in the next request.
    targets: Vec<NodeId>,
}

/// The successful results of one node, each with the position of its row.
type NodeResults = Vec<(usize, BatchResult)>;

impl QuorumCoordinator {
    /// Plans a batch of rows, each with its replication factor.
    #[must_use]
    pub fn batch(&self, rows: Vec<(RowKey, usize)>) -> RowBatch<'_> {
        let plan = |(row, n): (RowKey, usize)| {
            let plan = ReplicaPlan::for_row(&self.layout, &row, n, Level::Strict).ok()?;
            let (epoch, row) = (plan.replica_set.epoch().0, WireRowKey::of(&row));
            let item = BatchRow { epoch, row, n: plan.n, record: Bytes::new() };
            Some(PlannedRow { targets: plan.owners.clone(), plan, item })
        };
        let rows = rows.into_iter().map(plan).collect();
        RowBatch { coordinator: self, rows, is_delayed_by_peer: false }
    }

    async fn call_batch(
        self,
        node: NodeId,
        action: BatchAction,
        rows: Vec<(usize, BatchRow)>,
    ) -> NodeResults {
        let (positions, rows): (Vec<usize>, Vec<BatchRow>) = rows.into_iter().unzip();
        let request = ReplicaRequest::Batch { rows, action };
        match self.call_replica(node, &request, Bytes::new()).await {
            Ok((ReplicaReply::Batch { results }, _)) => {
                let results = positions.into_iter().zip(results);
                results.filter_map(|(position, result)| Some((position, result?))).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl RowBatch<'_> {
    /// Sends each row to those of its targets that are up.
    fn send(&self, action: BatchAction) -> FuturesUnordered<BoxFuture<'static, NodeResults>> {
        let mut by_node = SortedMap::<NodeId, Vec<_>>::new();
        for (position, row) in self.rows.iter().enumerate() {
            let Some(PlannedRow { item, targets, .. }) = row else { continue };
            for node in targets {
                by_node.entry(*node).or_default().push((position, item.clone()));
            }
        }
        let calls = FuturesUnordered::new();
        for (node, mut rows) in by_node {
            while !rows.is_empty() && self.coordinator.is_live(node) {
                let part = rows.split_off(rows.len().saturating_sub(ROWS_MAX));
                calls.push(self.coordinator.clone().call_batch(node, action, part).boxed());
            }
        }
        calls
    }

    /// Returns the results of all targets of each row, or no result if one of them failed.
    #[boxed]
    async fn gather(&mut self, action: BatchAction) -> Vec<Vec<BatchResult>> {
        let (coordinator, mut calls) = (self.coordinator, self.send(action));
        let (started, mut times) = (coordinator.context.clock.monotonic(), Vec::new());
        let mut all: Vec<Vec<BatchResult>> = vec![Vec::new(); self.rows.len()];
        while let Some(results) = calls.next().await {
            times.push(coordinator.context.clock.monotonic().since(started));
            results.into_iter().for_each(|(position, result)| all[position].push(result));
        }
        if let Some(&last) = times.last() {
            let median = times[(times.len() - 1) / 2];
            self.is_delayed_by_peer |=
                last > median * STRAGGLER_FACTOR + coordinator.timeouts.silent;
        }
        for (results, row) in all.iter_mut().zip(&self.rows) {
            if row.as_ref().is_none_or(|row| results.len() < row.targets.len()) {
                results.clear();
                self.is_delayed_by_peer = true;
            }
        }
        all
    }

    fn target_best_replica(&mut self, kind: RequestKind) {
        for row in self.rows.iter_mut().flatten() {
            row.targets = self.coordinator.ranked_candidates(&row.plan, kind);
            row.targets.truncate(1);
        }
    }

    /// Returns the records of all replicas of each row, or an empty list if a replica failed.
    pub async fn read_all(&mut self) -> Vec<Vec<Option<Bytes>>> {
        let all = self.gather(BatchAction::Read).await;
        all.into_iter().map(|row| row.into_iter().map(BatchResult::into_record).collect()).collect()
    }

    /// Works like [`RowBatch::read_all`] with one replica of each row, which may be stale.
    pub async fn read_nearest(&mut self) -> Vec<Vec<Option<Bytes>>> {
        self.target_best_replica(RequestKind::Read);
        self.read_all().await
    }

    /// Treats each sort key as a prefix within one partition, and returns whether all replicas confirm
    /// that only tombstones have that prefix.
    pub async fn confirm_empty(&mut self) -> Vec<bool> {
        let all = self.gather(BatchAction::ProbePrefixes).await;
        let is_absent = |it: &BatchResult| matches!(it, BatchResult::Absent);
        all.iter().map(|row| !row.is_empty() && row.iter().all(is_absent)).collect()
    }

    /// Writes one record to each row, and returns whether a majority of the replicas has it. No
    /// record may be able to lose a merge, because it is not assigned a second version.
    #[boxed]
    pub async fn write(&mut self, records: Vec<Bytes>) -> Vec<bool> {
        let (coordinator, begun) = (self.coordinator, self.coordinator.context.now());
        for (row, record) in self.rows.iter_mut().zip(records) {
            let Some(row) = row else { continue };
            row.item.record = record;
        }
        self.target_best_replica(RequestKind::Write);
        let versioned = self.gather(BatchAction::AssignVersions { begun }).await;
        // For each row with a version, the number of further replicas that must store it.
        let mut lacking: Vec<Option<usize>> = Vec::with_capacity(versioned.len());
        for (slot, mut results) in self.rows.iter_mut().zip(versioned) {
            let record = results.pop().and_then(BatchResult::into_record);
            *slot = slot.take().zip(record).map(|(PlannedRow { plan, item, targets }, record)| {
                let targets =
                    plan.owners.iter().copied().filter(|it| !targets.contains(it)).collect();
                PlannedRow { plan, item: BatchRow { record, ..item }, targets }
            });
            lacking.push(slot.as_ref().map(|row| majority(row.plan.owners.len()) - 1));
        }
        let mut calls = self.send(BatchAction::Merge { begun });
        while lacking.iter().any(|count| *count > Some(0)) {
            let Some(results) = calls.next().await else { break };
            for (position, _) in results {
                lacking[position] = lacking[position].map(|count| count.saturating_sub(1));
            }
        }
        // The slowest replica does not set the pace (I17). Without a permit, repair reaches it.
        if let Ok(permit) = Arc::clone(&coordinator.background_permits).try_acquire_owned() {
            let rest = calls.count().map(|_| drop(permit));
            coordinator.context.tasks.spawn("late batch", rest.boxed()).detach();
        }
        lacking.into_iter().map(|count| count == Some(0)).collect()
    }
}
