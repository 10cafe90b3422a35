//! The lost-write reporter: sends each lost write to the first replica of its key, which counts it, and queries the
//! lists of other replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::directory::{ask, bucket_of};
use crate::env::{Monotonic, NextStep, Step, Worker};
use crate::replication::{ReplicaSet, ReplicationError, RowKey, TableId};
use crate::store::{Batch, Family};
use crate::types::NodeId;

use super::error::CatalogError;
use super::lost_writes::{AT_ONCE, LOST, LostWrite, Place, UNTOLD, Untold, after};
use super::remote::{CatalogReply, CatalogRequest};
use super::service::Catalog;

/// The interval at which entries are reported to the first replica of their row.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// The longest interval, used when many entries are waiting for unreachable replicas.
const TELL_EVERY_MAX: Duration = Duration::from_secs(600);

/// The interval at which expired entries are deleted.
const SWEEP_EVERY: Duration = Duration::from_secs(3_600);

impl Catalog {
    /// Returns the worker that reports lost writes to the first replica of each row and deletes
    /// expired entries.
    pub(super) fn loss_teller(&self) -> Worker {
        let step: Step<(Self, Monotonic)> =
            |(catalog, swept)| catalog.tell_and_sweep(swept).map(Some).boxed();
        let state = (self.clone(), self.coordinator.site().clock.monotonic());
        Worker::new("lost writes", NextStep::after(TELL_EVERY), state, step)
    }

    async fn tell_and_sweep(&self, swept: &mut Monotonic) -> NextStep {
        let told = self.tell_lost().await;
        if let Err(error) = &told {
            tracing::debug!(%error, "reporting lost writes failed and will be retried");
        }
        let now = self.coordinator.site().clock.monotonic();
        if now.since(*swept) >= SWEEP_EVERY {
            *swept = now;
            if let Err(error) = self.lost_writes.sweep().await {
                tracing::warn!(%error, "failed to delete expired lost-write entries");
            }
        }
        // Every pass rereads the pending entries, so the interval grows with their number.
        let left = told.as_ref().map_or(0, |left| *left);
        let pages = u32::try_from(1 + left / AT_ONCE).unwrap_or(u32::MAX);
        NextStep::after(TELL_EVERY.saturating_mul(pages).min(TELL_EVERY_MAX)).telling(&told)
    }

    /// Reports all pending entries. Returns the number that remain pending.
    async fn tell_lost(&self) -> Result<usize, CatalogError> {
        let (mut start, mut left, mut silent) = (vec![UNTOLD], 0, BTreeSet::new());
        loop {
            let page = self.lost_writes.untold(start).await.map_err(ReplicationError::from)?;
            let Some(last) = page.last() else { return Ok(left) };
            start = after(&last.key);
            let is_last = page.len() < AT_ONCE;
            let mut done = Batch::new();
            for Untold { key, listed, lost } in page {
                let told = self.tell_one(listed, lost, &mut silent).await;
                let is_done = told.unwrap_or_else(|error| {
                    tracing::debug!(%error, "reporting a lost write failed and will be retried");
                    false
                });
                match is_done {
                    true => done.delete(Family::Conflicts, key),
                    false => left += 1,
                }
            }
            self.lost_writes.rows.commit(done).await.map_err(ReplicationError::from)?;
            if is_last {
                return Ok(left);
            }
        }
    }

    /// Reports a lost write to the first replica of its row, and returns whether the entry is
    /// finished. Replicas in `silent` are skipped, and a replica that does not respond is added to
    /// that set.
    async fn tell_one(
        &self,
        key: Bytes,
        lost: Bytes,
        silent: &mut BTreeSet<NodeId>,
    ) -> Result<bool, CatalogError> {
        let Some(place) = Place::of(&key) else { return Ok(true) };
        let bucket = bucket_of(&place.row.routing).and_then(|id| self.directory.bucket_by_id(id));
        let Some(bucket) = bucket else { return Ok(true) };
        let layout = self.coordinator.layout()?;
        let keepers = ReplicaSet::of(&layout, place.partition);
        match keepers.owners(usize::from(bucket.n)).first() {
            Some(&first) if first == self.coordinator.site().node => {
                LOST.inc();
                Ok(true)
            }
            Some(first) if silent.contains(first) => Ok(false),
            Some(&first) => {
                let request = CatalogRequest::TakeLost { key, lost };
                let answer = ask(&self.coordinator, first, &request).await;
                if answer.is_err() {
                    silent.insert(first);
                }
                match answer? {
                    CatalogReply::Failed { error } => Err(error.into()),
                    _ => Ok(true),
                }
            }
            None => Ok(true),
        }
    }

    /// Returns the lost writes of an object as recorded by one replica.
    pub(super) async fn lost_at(
        &self,
        owner: NodeId,
        row: &RowKey,
    ) -> Result<Vec<LostWrite>, CatalogError> {
        let (routing, sort) = (row.routing.clone(), row.sort.clone());
        if owner == self.coordinator.site().node {
            return self.lost_here(routing, sort);
        }
        match ask(&self.coordinator, owner, &CatalogRequest::Lost { routing, sort }).await? {
            CatalogReply::Lost { lost } => Ok(lost),
            CatalogReply::Failed { error } => Err(error.into()),
            other => {
                Err(CatalogError::Internal { reason: format!("unexpected response: {other:?}") })
            }
        }
    }

    /// Returns the lost writes of an object as recorded by this node.
    pub(super) fn lost_here(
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
