//! Paxos updates of rows that have an outbox: subscribed writes, edits of the outbox alone, and the
//! move of a full outbox to an overflow row.
//!
//! An *overflow row* is a row of the versions table that holds no version. It has the routing key
//! of its object, so repair, splits and purging treat it like any other row.
//!
//! # Failure cases
//! - *A writer crashes after it stored an overflow row.* The object record still has the entries.
//!   They are delivered from there, and the dispatcher then discards the overflow row.
//! - *An acknowledgement overtakes a client's round.* The round changed nothing, and is repeated.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::env::probe;
use quorate_base::types::Key;
use quorate_blob::ObjectName;
use quorate_cluster::tables::{
    ChangeOutcome, NewRow, ReplicationError, RowKey, RowToChange, WriteReceipt, era_of,
};
use quorate_registry::BucketRecord;

use crate::change_recorder::RecordError;
use crate::error::CatalogError;
use crate::model::row_keys::{object_name, object_row};
use crate::object_record::{PutReceipt, UpdateRecordFn};
use crate::rows::{
    ObjectRow, Outbox, OutboxRow, VersionName, VersionRow, parse_version_key, version_row_of,
    versions_of_key,
};
use crate::service::Catalog;

/// The position of overflow rows among the versions of a key. No version can have it.
const OVERFLOW_ORDER: u64 = u64::MAX;

/// Returns the key of the overflow row whose last entry has this sequencer. The rows of one object
/// sort by sequencer.
pub fn overflow_row(object: &ObjectName, sequencer: u64) -> RowKey {
    version_row_of(object, VersionName::new(OVERFLOW_ORDER, !sequencer))
}

/// Returns the sort key prefix of an object's overflow rows.
pub fn overflow_prefix(key: &[u8]) -> Bytes {
    [&versions_of_key(key)[..], &(!OVERFLOW_ORDER).to_be_bytes()].concat().into()
}

/// Returns the last sequencer of the overflow row with this sort key, or `None` for another row.
pub fn overflow_sequencer(sort: &[u8]) -> Option<u64> {
    let (_, name) = parse_version_key(sort)?;
    (name.order() == OVERFLOW_ORDER).then_some(!name.salt())
}

pub(crate) fn row_to_change<'a, R: OutboxRow>(
    bucket: &BucketRecord,
    row: &'a RowKey,
    begun: HybridTime,
) -> RowToChange<'a, R> {
    let (n, era) = (usize::from(bucket.n), era_of(bucket.epoch));
    RowToChange { row, n, era, begun, tombstone: R::blank(bucket), keeps_base: false }
}

impl Catalog {
    /// Updates an object record in a Paxos round, in a bucket with subscriptions.
    pub async fn update_subscribed_row(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        update: Arc<UpdateRecordFn>,
        started_at: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let (row, deadline) = (object_row(bucket, key), self.retry_deadline());
        let recorder = self.change_recorder(bucket, key, started_at);
        let blank = ObjectRow::blank(bucket).requested_at(self.coordinator.context().clock.wall());
        let shared = Arc::clone(&recorder);
        let build = move |current: Option<&ObjectRow>, inline: &Bytes| {
            let update = update(current, inline)?;
            let effect = update.effect.clone();
            let NewRow { mut record, inline } = update.into_row(&blank);
            let outbox = shared.for_object(current, &mut record, &effect)?.stored();
            Ok::<_, RecordError>(NewRow { record: ObjectRow { outbox, ..record }, inline })
        };
        loop {
            let subject = RowToChange {
                keeps_base: bucket.is_versioned(),
                ..row_to_change(bucket, &row, started_at)
            };
            let outcome = self.coordinator.change_row(subject, build.clone()).await;
            let is_late = self.coordinator.context().clock.monotonic() >= deadline;
            match outcome {
                Ok(ChangeOutcome::Written { record, served }) => {
                    recorder.count_dropped();
                    return PutReceipt::of(&WriteReceipt { record, served }, key);
                }
                Ok(ChangeOutcome::Refused { why: RecordError::Rejected(error), .. }) => {
                    return Err(error);
                }
                Ok(ChangeOutcome::Refused { .. }) if is_late => {
                    return Err(CatalogError::Overtaken);
                }
                Ok(ChangeOutcome::Refused { why: RecordError::OutboxFull, .. }) => {
                    self.move_to_overflow(bucket, key).await.map_err(without_effect)?;
                }
                Err(ReplicationError::Overtaken) if !is_late => self.back_off().await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Applies `edit` to the outbox of a row, and writes the row if `edit` returns `true`. The row
    /// still counts as the same write afterwards, so clients and concurrent operations see no
    /// change.
    pub async fn edit_outbox<R: OutboxRow>(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        edit: Arc<dyn Fn(&mut Outbox) -> bool + Send + Sync>,
    ) -> Result<(), CatalogError> {
        let (blank, epoch, deadline) = (R::blank(bucket), bucket.epoch, self.retry_deadline());
        let build = move |current: Option<&R>, inline: &Bytes| {
            let mut outbox = current.and_then(R::outbox).cloned().unwrap_or_default();
            if !edit(&mut outbox) {
                return Err(());
            }
            let record = current.unwrap_or(&blank).clone().with_outbox(outbox, epoch);
            Ok(NewRow { record, inline: inline.clone() })
        };
        let context = self.coordinator.context();
        loop {
            let subject = row_to_change(bucket, row, context.now());
            match self.coordinator.annotate_row(subject, build.clone()).await {
                Err(ReplicationError::Overtaken) if context.clock.monotonic() < deadline => {
                    self.back_off().await;
                }
                outcome => return Ok(outcome.map(drop)?),
            }
        }
    }

    /// Moves the entries of a full outbox to an overflow row. Only entries that a strong read
    /// returned are moved, and the overflow row is durable before the object record drops them.
    pub(crate) async fn move_to_overflow(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<(), CatalogError> {
        let current = self.read_object_row(bucket, key).await?.row;
        let outbox = current.and_then(|row| row.outbox).filter(|outbox| outbox.is_full());
        let Some(Outbox { sequencer, mut entries, .. }) = outbox.map(|outbox| *outbox) else {
            return Ok(());
        };
        entries.retain(|entry| entry.summary.is_some());
        let row = object_row(bucket, key);
        let store = move |overflow: &mut Outbox| {
            // Another writer may have stored the row, and it may have been delivered since.
            let is_new = overflow.sequencer == 0;
            if is_new {
                (overflow.sequencer, overflow.entries) = (sequencer, entries.clone());
            }
            is_new
        };
        let overflow = overflow_row(&object_name(&row), sequencer);
        self.edit_outbox::<VersionRow>(bucket, &overflow, Arc::new(store)).await?;
        probe::crash_point("overflow row stored, object record not trimmed");
        let mark = move |outbox: &mut Outbox| outbox.mark_overflow(sequencer);
        self.edit_outbox::<ObjectRow>(bucket, &row, Arc::new(mark)).await
    }
}

/// Adapts the error of a preparatory step, after which the client's write has not been attempted.
fn without_effect(error: CatalogError) -> CatalogError {
    match error {
        CatalogError::Unavailable { reason, .. } => {
            CatalogError::Unavailable { outcome: quorate_cluster::tables::Outcome::None, reason }
        }
        other => other,
    }
}
