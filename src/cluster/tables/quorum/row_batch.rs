//! Batched requests, with which background work reads or writes many rows of one partition in one
//! message per replica.
//!
//! # Invariants
//! 1. A replica treats each row of a batch like a single request for that row.
//! 2. A batch neither retries nor repairs. If it fails, the caller uses single requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use crate::membership::facts::SUSTAINED_LOAD_REVISION;
use crate::tables::replica::hooks::{RowWrite, WritePurpose};
use crate::tables::replica::local::CallerWaiting;
use crate::tables::replica::message::{
    BatchAction, ReadDetail, ReplicaReply, ReplicaRequest, WireRowKey,
};
use crate::tables::replica::row_format::RowFlags;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::Presence;
use quorate_base::causality::HybridTime;
use quorate_base::consensus::majority;
use quorate_base::ring::{Epoch, Partition};
use quorate_base::types::NodeId;
use quorate_store::{KeyRange, MetaStore, StoreError, Visit, next_prefix};

use super::QuorumCoordinator;
use super::level::Level;
use super::plan::ReplicaPlan;

/// The maximum number of rows in one batch.
const ROWS_MAX: usize = 512;

/// Rows of one table that have the same replicas.
pub struct RowBatch<'a> {
    coordinator: &'a QuorumCoordinator,
    plan: ReplicaPlan,
    rows: Vec<RowKey>,
    /// The position of each row in the caller's list.
    pub positions: Vec<usize>,
}

/// The responses of all replicas to a batch.
pub struct BatchResponses<T> {
    /// For each replica, one result per row.
    pub replicas: Vec<Vec<T>>,
    /// Whether the last replica responded much later than the first.
    pub has_straggler: bool,
}

impl QuorumCoordinator {
    /// Groups rows, each with its replication factor, into batches. There are no batches while a
    /// member cannot serve them.
    #[doc(hidden)]
    #[must_use]
    pub fn batches(&self, rows: Vec<(RowKey, usize)>) -> Vec<RowBatch<'_>> {
        let (Ok(None), Ok(layout)) = (self.member_below(SUSTAINED_LOAD_REVISION), self.layout())
        else {
            return Vec::new();
        };
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (position, (row, n)) in rows.into_iter().enumerate() {
            groups.entry((row.table, row.partition(&layout), n)).or_default().push((position, row));
        }
        let mut batches = Vec::new();
        for ((_, _, n), group) in groups {
            for chunk in group.chunks(ROWS_MAX) {
                let (positions, rows): (Vec<_>, Vec<_>) = chunk.iter().cloned().unzip();
                if let Ok(plan) = ReplicaPlan::for_row(&self.layout, &rows[0], n, Level::Strict) {
                    batches.push(RowBatch { coordinator: self, plan, rows, positions });
                }
            }
        }
        // The plans must come from the layout that grouped the rows.
        let is_current = self.layout().is_ok_and(|it| it.version() == layout.version());
        if is_current { batches } else { Vec::new() }
    }

    /// Handles a batch on the local replica. The error is the reply that rejects it.
    pub(super) async fn serve_batch(
        &self,
        epoch: u64,
        rows: Vec<WireRowKey>,
        action: BatchAction,
    ) -> Result<ReplicaReply, ReplicaReply> {
        let rows: Vec<RowKey> = rows.into_iter().map(WireRowKey::key).collect();
        let invalid = || ReplicaReply::Refused { reason: "the batch is invalid".to_owned() };
        let first = rows.first().filter(|_| rows.len() <= ROWS_MAX).ok_or_else(invalid)?;
        let (partition, _) = self.locate(epoch, first)?;
        for row in &rows {
            if row.table != first.table || self.locate(epoch, row)?.0 != partition {
                return Err(invalid());
            }
        }
        if let BatchAction::Write { n, begun, records } = action {
            let (purpose, inline) = (WritePurpose::Client { begun }, &Bytes::new());
            let (mut writes, epoch) = (Vec::new(), Some(Epoch(epoch)));
            for (row, record) in rows.iter().zip(&records) {
                let write = RowWrite { row, partition, n, purpose, record, inline, epoch };
                writes.push(self.replica.write(write));
            }
            let written = join_all(writes).await;
            let counts = !self.is_rebuilding(partition);
            let durable = written.iter().map(|it| counts && it.is_ok()).collect();
            return Ok(ReplicaReply::Taken { durable, pause_millis: self.replica.pause_millis() });
        }
        if self.is_rebuilding(partition) {
            return Err(ReplicaReply::Rebuilding);
        }
        for row in &rows {
            let trusted = self.wait_until_trusted(row.table, &row.routing).await;
            trusted.map_err(|error| ReplicaReply::Busy { reason: error.to_string() })?;
        }
        let replica = Arc::clone(&self.replica);
        let reply = self.replica.rows().scan_with(move |meta| {
            if matches!(action, BatchAction::ProbePrefixes) {
                return Ok(ReplicaReply::Probed { found: probe(meta, &rows, partition)? });
            }
            let records = rows.iter().map(|row| {
                let _observation = replica.observers.observe(&row.sort);
                replica.read(row, partition, ReadDetail::Record).map(|it| it.record)
            });
            Ok(match records.collect() {
                Ok(records) => ReplicaReply::Records { records },
                Err(error) => ReplicaReply::Damaged { reason: error.to_string() },
            })
        });
        reply.await.map_err(|error| ReplicaReply::Refused { reason: error.to_string() })
    }
}

/// Returns for each prefix whether it starts a row that is not a tombstone. No prefix may start
/// another. One iterator serves all prefixes, so an empty table costs one seek.
fn probe(
    meta: &dyn MetaStore,
    prefixes: &[RowKey],
    partition: Partition,
) -> Result<Vec<bool>, StoreError> {
    let keys: Vec<Bytes> = prefixes.iter().map(|it| it.stored(partition)).collect();
    let mut found: BTreeMap<&[u8], bool> = keys.iter().map(|it| (&it[..], false)).collect();
    let (Some(row), Some(first), Some(last)) =
        (prefixes.first(), keys.iter().min(), keys.iter().max())
    else {
        return Ok(Vec::new());
    };
    let range = KeyRange { start: first.to_vec(), end: next_prefix(last) };
    let mut rest = found.iter_mut().peekable();
    meta.scan(row.table.family(), &range, &mut |key, value| {
        while let Some((prefix, is_found)) = rest.peek_mut() {
            if key < **prefix {
                return Visit::Seek(prefix.to_vec());
            }
            if key.starts_with(prefix) {
                if RowFlags::of(value).presence == Presence::Deleted {
                    return Visit::Next;
                }
                **is_found = true;
            }
            rest.next();
        }
        Visit::Stop
    })?;
    Ok(keys.iter().map(|key| found[&key[..]]).collect())
}

impl RowBatch<'_> {
    fn request(&self, action: BatchAction) -> ReplicaRequest {
        let rows = self.rows.iter().map(WireRowKey::of).collect();
        ReplicaRequest::Batch { layout: self.plan.keepers.epoch().0, rows, action }
    }

    /// Returns the records of all replicas, or `None` if a replica fails.
    pub async fn read_all(&self) -> Option<BatchResponses<Option<Bytes>>> {
        self.query_all(BatchAction::Read, |reply| match reply {
            ReplicaReply::Records { records } => Some(records),
            _ => None,
        })
        .await
    }

    /// Treats each sort key as a prefix, and returns whether each replica has a row with that prefix
    /// that is not a tombstone. All rows with one prefix must belong to one partition.
    pub async fn probe_all(&self) -> Option<BatchResponses<bool>> {
        self.query_all(BatchAction::ProbePrefixes, |reply| match reply {
            ReplicaReply::Probed { found } => Some(found),
            _ => None,
        })
        .await
    }

    async fn query_all<T>(
        &self,
        action: BatchAction,
        results_of: fn(ReplicaReply) -> Option<Vec<T>>,
    ) -> Option<BatchResponses<T>> {
        let (coordinator, request) = (self.coordinator, self.request(action));
        let mut calls = FuturesUnordered::new();
        for &node in &self.plan.owners {
            coordinator.is_live(node).then_some(())?;
            calls.push(coordinator.call_replica(node, &request, Bytes::new()));
        }
        let (clock, mut first_at, mut replicas) = (&coordinator.context.clock, None, Vec::new());
        while let Some(response) = calls.next().await {
            first_at.get_or_insert_with(|| clock.monotonic());
            replicas.push(results_of(response.ok()?.0).filter(|it| it.len() == self.rows.len())?);
        }
        let has_straggler = clock.monotonic().since(first_at?) > coordinator.timeouts.silent;
        Some(BatchResponses { replicas, has_straggler })
    }

    /// Writes one record to each row, and returns whether a majority of the replicas has all of
    /// them. This node must be a replica. No record may be able to lose a merge, because it is not
    /// assigned a second version.
    pub async fn write(&self, records: Vec<Bytes>) -> bool {
        let (coordinator, plan) = (self.coordinator, &self.plan);
        let (context, partition) = (&coordinator.context, plan.partition);
        if !plan.is_owner(context.node)
            || coordinator.is_rebuilding(partition)
            || context.check_clock().and_then(|()| context.check_own_timestamps()).is_err()
        {
            return false;
        }
        let (begun, mut local) = (context.now(), Vec::new());
        for (row, record) in self.rows.iter().zip(&records) {
            local.push(self.write_locally(row, record, begun));
        }
        let Some(records) = join_all(local).await.into_iter().collect() else {
            coordinator.diverged.mark(partition);
            return false;
        };
        let request = Arc::new(self.request(BatchAction::Write { n: plan.n, begun, records }));
        let mut calls = FuturesUnordered::new();
        for &node in plan.owners.iter().filter(|it| **it != context.node) {
            calls.push(replicate(coordinator.clone(), (node, partition), Arc::clone(&request)));
        }
        let mut durable = 1;
        while durable < majority(plan.owners.len()) {
            let Some(is_durable) = calls.next().await else { return false };
            durable += usize::from(is_durable);
        }
        // The slowest replica does not set the pace (I17).
        match Arc::clone(&coordinator.background_permits).try_acquire_owned() {
            Ok(permit) => {
                let rest = calls.count().map(|_| drop(permit));
                context.tasks.spawn("late batch", rest.boxed()).detach();
            }
            Err(_exhausted) => coordinator.diverged.mark(partition),
        }
        true
    }

    /// Assigns a version to a record, and returns that record once it is durable on this node.
    async fn write_locally(
        &self,
        row: &RowKey,
        record: &Bytes,
        begun: HybridTime,
    ) -> Option<Bytes> {
        let ReplicaPlan { partition, n, .. } = self.plan;
        let (purpose, epoch) = (WritePurpose::Client { begun }, Some(self.plan.keepers.epoch()));
        let write = RowWrite { row, partition, n, purpose, record, inline: &Bytes::new(), epoch };
        let mut versioned = None;
        let on_versioned = |record| {
            versioned = Some(record);
            CallerWaiting::Yes
        };
        self.coordinator.replica.mint(write, None, on_versioned).await.ok()?;
        versioned
    }
}

/// Sends a batch of writes to one replica, and returns whether all are durable there.
async fn replicate(
    coordinator: QuorumCoordinator,
    (node, partition): (NodeId, Partition),
    request: Arc<ReplicaRequest>,
) -> bool {
    let reply = coordinator.call_replica(node, &request, Bytes::new()).await;
    let is_durable =
        matches!(reply, Ok((ReplicaReply::Taken { durable, .. }, _)) if !durable.contains(&false));
    if !is_durable {
        coordinator.record_missed(partition, &[node]);
    }
    is_durable
}
