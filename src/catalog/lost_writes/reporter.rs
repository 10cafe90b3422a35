//! The reporter of lost writes, which are writes that a concurrent write replaced. It sends each
//! lost write to the first replica of the key, and that replica counts the write. This module also
//! queries the lost writes that other replicas have recorded.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use quorate_base::env::{Monotonic, NextStep, Step, Worker, log};
use quorate_base::types::NodeId;
use quorate_cluster::tables::{ReplicaSet, ReplicationError, RowKey, TableId};
use quorate_registry::{bucket_of, call_peer};
use quorate_store::{Batch, Family, FamilyVersion};

use crate::error::CatalogError;
use crate::jobs::NEVER;
use crate::lost_writes::{
    BATCH_ROWS, ConflictRow, LOST_WRITES, LostWrite, REPORT_DELAY, UNREPORTED_PREFIX,
    UnreportedWrite, after,
};
use crate::messages::{CatalogReply, CatalogRequest};
use crate::service::Catalog;

/// The interval at which entries are reported to the first replica of their row.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The longest interval, used when many entries are waiting for unreachable replicas.
const REPORT_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The interval at which expired entries are deleted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);

/// The version of the entries, and the time at which the worker first saw it.
type LastChange = (Option<FamilyVersion>, Monotonic);

impl Catalog {
    /// Returns the worker that reports lost writes to the first replica of each row and deletes
    /// expired entries.
    pub fn lost_write_worker(&self) -> Worker {
        let step: Step<(Self, Monotonic, LastChange)> =
            |(catalog, swept_at, last)| catalog.report_and_sweep(swept_at, last).map(Some).boxed();
        let state = (self.clone(), self.monotonic(), (None, self.monotonic()));
        Worker::new("lost writes", NextStep::after(REPORT_INTERVAL), state, step)
    }

    async fn report_and_sweep(&self, swept_at: &mut Monotonic, last: &mut LastChange) -> NextStep {
        let version = self.lost_writes.rows.edition(Family::Conflicts);
        if version.is_none() || version != last.0 {
            *last = (version, self.monotonic());
        }
        let has_young = self.monotonic().since(last.1) < REPORT_DELAY * 2;
        let result = self.report_lost_writes().await;
        if let Err(error) = &result {
            log::debug!(%error, "reporting lost writes failed and will be retried");
        }
        let now = self.coordinator.context().clock.monotonic();
        if now.since(*swept_at) >= SWEEP_INTERVAL {
            *swept_at = now;
            if let Err(error) = self.lost_writes.sweep().await {
                log::warn!(%error, "failed to delete expired lost-write entries");
            }
        }
        // Every pass rereads the pending entries, so the interval grows with their number.
        let pending = result.as_ref().map_or(0, |pending| *pending);
        let pages = u32::try_from(1 + pending / BATCH_ROWS).unwrap_or(u32::MAX);
        NextStep::after(REPORT_INTERVAL.saturating_mul(pages).min(REPORT_INTERVAL_MAX))
            .unless_idle_for(self.time_until(if has_young || pending > 0 { 0 } else { NEVER }))
            .with_error_of(&result)
    }

    /// Reports all pending entries. Returns the number that remain pending.
    async fn report_lost_writes(&self) -> Result<usize, CatalogError> {
        let (mut start, mut pending, mut unresponsive) =
            (vec![UNREPORTED_PREFIX], 0, BTreeSet::new());
        loop {
            let page = self.lost_writes.unreported(start).await.map_err(ReplicationError::from)?;
            let Some(last) = page.last() else { return Ok(pending) };
            start = after(&last.key);
            let is_last = page.len() < BATCH_ROWS;
            let mut done = Batch::new();
            for UnreportedWrite { key, listed, lost } in page {
                let result = self.report_lost_write(listed, lost, &mut unresponsive).await;
                let is_done = result.unwrap_or_else(|error| {
                    log::debug!(%error, "reporting a lost write failed and will be retried");
                    false
                });
                match is_done {
                    true => done.delete(Family::Conflicts, key),
                    false => pending += 1,
                }
            }
            self.lost_writes.rows.commit(done).await.map_err(ReplicationError::from)?;
            if is_last {
                return Ok(pending);
            }
        }
    }

    /// Reports a lost write to the first replica of its row, and returns whether the entry is
    /// finished. Replicas in `unresponsive` are skipped, and a replica that does not respond is
    /// added to that set.
    async fn report_lost_write(
        &self,
        key: Bytes,
        lost: Bytes,
        unresponsive: &mut BTreeSet<NodeId>,
    ) -> Result<bool, CatalogError> {
        let Some(conflict_row) = ConflictRow::of(&key) else { return Ok(true) };
        let bucket =
            bucket_of(&conflict_row.row.routing).and_then(|id| self.registry.bucket_by_id(id));
        let Some(bucket) = bucket else { return Ok(true) };
        let layout = self.coordinator.layout()?;
        let replica_set = ReplicaSet::of(&layout, conflict_row.row.partition(&layout));
        match replica_set.owners(usize::from(bucket.n)).first() {
            Some(&first) if first == self.coordinator.context().node => {
                LOST_WRITES.inc();
                Ok(true)
            }
            Some(first) if unresponsive.contains(first) => Ok(false),
            Some(&first) => {
                let request = CatalogRequest::TakeLost { key, lost };
                let response = call_peer(&self.coordinator, first, &request).await;
                if response.is_err() {
                    unresponsive.insert(first);
                }
                match response? {
                    CatalogReply::Failed { error } => Err(error.into()),
                    _ => Ok(true),
                }
            }
            None => Ok(true),
        }
    }

    /// Returns the lost writes of an object as recorded by one replica.
    pub(crate) async fn lost_writes_on(
        &self,
        replica: NodeId,
        row: &RowKey,
    ) -> Result<Vec<LostWrite>, CatalogError> {
        let (routing, sort) = (row.routing.clone(), row.sort.clone());
        if replica == self.coordinator.context().node {
            return self.local_lost_writes(routing, sort);
        }
        match call_peer(&self.coordinator, replica, &CatalogRequest::Lost { routing, sort }).await?
        {
            CatalogReply::Lost { lost } => Ok(lost),
            CatalogReply::Failed { error } => Err(error.into()),
            other => {
                Err(CatalogError::Internal { reason: format!("unexpected response: {other:?}") })
            }
        }
    }

    /// Returns the lost writes of an object as recorded by this node.
    pub(crate) fn local_lost_writes(
        &self,
        routing: Bytes,
        sort: Bytes,
    ) -> Result<Vec<LostWrite>, CatalogError> {
        let row = RowKey { table: TableId::Objects, routing, sort };
        let layout = self.coordinator.layout()?;
        let lost = self.lost_writes.of_row(row.partition(&layout), &row);
        Ok(lost.map_err(ReplicationError::from)?)
    }
}
