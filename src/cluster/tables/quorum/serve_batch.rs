//! The replica's side of [batched requests](super::row_batch). Each row passes the same checks as a
//! single request, and fails alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::tables::replica::hooks::{RowWrite, WritePurpose};
use crate::tables::replica::local::CallerWaiting;
use crate::tables::replica::message::{
    BatchAction, BatchResult, BatchRow, ReadDetail, ReplicaReply,
};
use crate::tables::replica::row_format::RowFlags;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::Presence;
use quorate_base::ring::{Epoch, Partition};
use quorate_store::{Family, KeyRange, MetaStore, StoreError, Visit, next_prefix};

use super::QuorumCoordinator;

/// The maximum number of rows in one request.
pub(super) const ROWS_MAX: usize = 1_024;

impl QuorumCoordinator {
    /// Handles a batch on the local replica.
    pub(super) async fn serve_batch(
        &self,
        rows: Vec<BatchRow>,
        action: BatchAction,
    ) -> ReplicaReply {
        if rows.len() > ROWS_MAX || rows.iter().any(|it| it.row.table != rows[0].row.table) {
            let reason = "the batch is too large or mixes tables".to_owned();
            return ReplicaReply::Refused { reason };
        }
        let results = match action {
            BatchAction::Read | BatchAction::ProbePrefixes => self.read_batch(&rows, action).await,
            BatchAction::AssignVersions { begun } | BatchAction::Merge { begun } => {
                let purpose = WritePurpose::Client { begun };
                let writes: Vec<_> =
                    rows.iter().map(|it| self.write_one(it, action, purpose)).collect();
                Ok(join_all(writes).await)
            }
        };
        match results {
            Ok(results) => ReplicaReply::Batch { results },
            Err(error) => ReplicaReply::Refused { reason: error.to_string() },
        }
    }

    /// Returns the key and the partition of a row for which this node counts toward quorums.
    fn locate_counted(&self, row: &BatchRow) -> Option<(RowKey, Partition)> {
        let key = row.row.clone().key();
        let (partition, replicas) = self.locate(row.epoch, &key).ok()?;
        let is_replica = replicas.is_owner(self.context.node, usize::from(row.n));
        (is_replica && !self.is_rebuilding(partition)).then_some((key, partition))
    }

    async fn write_one(
        &self,
        item: &BatchRow,
        action: BatchAction,
        purpose: WritePurpose,
    ) -> Option<BatchResult> {
        let (row, partition) = self.locate_counted(item)?;
        let (n, record, epoch) = (item.n, &item.record, Some(Epoch(item.epoch)));
        let inline = &Bytes::new();
        let write = RowWrite { row: &row, partition, n, purpose, record, inline, epoch };
        if matches!(action, BatchAction::Merge { .. }) {
            return self.replica.write(write).await.ok().map(|_| BatchResult::Present);
        }
        self.context.check_clock().and_then(|()| self.context.check_own_timestamps()).ok()?;
        let mut versioned = None;
        let on_versioned = |record| {
            versioned = Some(record);
            CallerWaiting::Yes
        };
        self.replica.write_new_version(write, None, on_versioned).await.ok()?;
        versioned.map(BatchResult::Record)
    }

    async fn read_batch(
        &self,
        rows: &[BatchRow],
        action: BatchAction,
    ) -> Result<Vec<Option<BatchResult>>, StoreError> {
        for BatchRow { row, .. } in rows {
            if self.wait_until_trusted(row.table, &row.routing).await.is_err() {
                return Ok(vec![None; rows.len()]);
            }
        }
        let Some(family) = rows.first().map(|it| it.row.table.family()) else {
            return Ok(Vec::new());
        };
        let rows: Vec<_> = rows.iter().map(|it| self.locate_counted(it)).collect();
        let replica = Arc::clone(&self.replica);
        let results = self.replica.rows().scan_with(move |meta| {
            if matches!(action, BatchAction::ProbePrefixes) {
                let key = |(row, partition): &(RowKey, Partition)| row.stored(*partition);
                let found = probe(meta, family, rows.iter().flatten().map(key))?;
                return Ok(rows.iter().map(|it| found.get(&key(it.as_ref()?)).cloned()).collect());
            }
            let read = |(row, partition): (RowKey, Partition)| {
                let _observation = replica.observers.observe(&row.sort);
                let contents = replica.read(&row, partition, ReadDetail::Record).ok()?;
                Some(contents.record.map_or(BatchResult::Absent, BatchResult::Record))
            };
            Ok(rows.into_iter().map(|it| read(it?)).collect::<Vec<_>>())
        });
        results.await
    }
}

/// Returns for each prefix whether it starts a row that is not a tombstone. No prefix may start
/// another. One iterator serves all prefixes, so an empty table costs one seek.
fn probe(
    meta: &dyn MetaStore,
    family: Family,
    prefixes: impl Iterator<Item = Bytes>,
) -> Result<BTreeMap<Bytes, BatchResult>, StoreError> {
    let mut found: BTreeMap<_, _> = prefixes.map(|it| (it, BatchResult::Absent)).collect();
    let Some((first, last)) = found.keys().next().zip(found.keys().next_back()) else {
        return Ok(found);
    };
    let range = KeyRange { start: first.to_vec(), end: next_prefix(last) };
    let mut rest = found.iter_mut().peekable();
    meta.scan(family, &range, &mut |key, value| {
        while let Some((prefix, result)) = rest.peek_mut() {
            if key < &prefix[..] {
                return Visit::Seek(prefix.to_vec());
            }
            if key.starts_with(&prefix[..]) {
                if RowFlags::of(value).presence == Presence::Deleted {
                    return Visit::Next;
                }
                **result = BatchResult::Present;
            }
            rest.next();
        }
        Visit::Stop
    })?;
    Ok(found)
}
