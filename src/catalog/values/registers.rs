//! Linearizable reads, writes and deletions of registers, which are keys with a single value.
//!
//! # Invariants
//! 1. A write's precondition is evaluated in the Paxos round that commits it. Of two writers that
//!    read the same value, only one replaces it.
//! 2. A key's causal context identifies the write that stored its value, no matter how often later
//!    rounds rewrite that value.

use bytes::Bytes;

use crate::catalog::error::CatalogError;
use crate::catalog::row_keys::register_row;
use crate::causality::CausalContext;
use crate::codec::{decode_format, encode_format};
use crate::env::probe;
use crate::registry::BucketRecord;
use crate::replication::{
    ChangeOutcome, Level, NewRow, OperationKind, PaxosOperation, PaxosReceipt, ReadDetail,
    ReplicationError, Resolution, RowToChange, era_of,
};
use crate::types::Key;

use super::handle::KvStore;
use super::kv::{KvBase, KvWriteReceipt, PartialRead};
use super::kv_row::KvValue;
use super::register_row::RegisterRow;

/// Checks that the current value matches the write's precondition.
fn check_precondition(base: &KvBase, current: Option<&RegisterRow>) -> Result<(), CatalogError> {
    let seen = current.and_then(RegisterRow::context);
    match base {
        KvBase::Anything => Ok(()),
        KvBase::Nothing if seen.is_none() => Ok(()),
        KvBase::Seen(context) if seen.as_ref() == Some(context) => Ok(()),
        KvBase::Nothing | KvBase::Seen(_) => Err(CatalogError::ConditionFailed),
    }
}

/// Maps a lost race to `SlowDown`. The precondition was never evaluated, so the client can simply
/// retry.
fn slow_down_if_preempted(error: ReplicationError) -> CatalogError {
    match error {
        ReplicationError::Overtaken => CatalogError::SlowDown { reason: error.to_string() },
        other => other.into(),
    }
}

impl KvStore<'_> {
    pub(super) async fn read_register(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<PartialRead, CatalogError> {
        let (row, n) = (register_row(bucket, key), usize::from(bucket.n));
        let receipt = self.coordinator.read(&row, n, Level::Strong, ReadDetail::Record).await;
        let receipt = receipt.map_err(slow_down_if_preempted)?;
        let current = receipt.record.as_ref().map(|record| decode_format(record)).transpose()?;
        let context: Option<CausalContext> = current.as_ref().and_then(RegisterRow::context);
        let mut read = PartialRead::empty(context, receipt.served);
        if let Some(row) = &current
            && let Some(value) = &row.value
        {
            read.add_value((row.dot(), row.stamp()), self.decrypt_value(bucket, key, value))?;
        }
        Ok(read)
    }

    /// Replaces the register's value, or deletes it if `value` is `None`, provided that it matches
    /// `base`. Retries once if the bucket changed concurrently.
    pub(super) async fn write_register(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        base: KvBase,
        value: Option<Bytes>,
    ) -> Result<KvWriteReceipt, CatalogError> {
        let value = match value {
            Some(value) => Some(self.encrypt_value(bucket, key, value).await?),
            None => None,
        };
        match self.commit_register(bucket, key, base.clone(), value.clone()).await {
            Err(CatalogError::BucketChanging) => {
                probe::sometimes("a register write finds that the bucket changed");
                let fresh = self.registry.refresh_bucket(bucket).await?;
                self.commit_register(&fresh, key, base, value).await
            }
            written => written,
        }
    }

    async fn commit_register(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        base: KvBase,
        value: Option<KvValue>,
    ) -> Result<KvWriteReceipt, CatalogError> {
        let bucket_version = (bucket.id, bucket.epoch);
        let (new, empty) = (
            RegisterRow::from_request(bucket_version, value),
            RegisterRow::from_request(bucket_version, None),
        );
        let (row, n) = (register_row(bucket, key), usize::from(bucket.n));
        let (era, started_at) = (era_of(bucket.epoch), self.coordinator.site().now());
        let (record, served) = if base == KvBase::Anything {
            let kind = OperationKind::Write(encode_format(&new)?.into(), Bytes::new());
            let tombstone = encode_format(&empty)?.into();
            let operation = PaxosOperation { n, era, begun: started_at, wanted: kind, tombstone };
            let resolved = self.coordinator.resolve(&row, operation).await;
            match resolved.map_err(slow_down_if_preempted)? {
                PaxosReceipt { resolution: Resolution::Written(record), served } => {
                    (record, served)
                }
                PaxosReceipt { .. } => return Err(ReplicationError::Contested.into()),
            }
        } else {
            let tombstone = empty;
            let subject =
                RowToChange { row: &row, n, era, begun: started_at, tombstone, keeps_base: false };
            let update = move |current: Option<&RegisterRow>, _: &Bytes| {
                check_precondition(&base, current)?;
                Ok(NewRow { record: new.clone(), inline: Bytes::new() })
            };
            let changed = self.coordinator.change_row(subject, update).await;
            match changed.map_err(slow_down_if_preempted)? {
                ChangeOutcome::Written { record, served } => (record, served),
                ChangeOutcome::Refused { why, .. } => return Err(why),
            }
        };
        let context = decode_format::<RegisterRow>(&record)?.context();
        Ok(KvWriteReceipt { siblings: usize::from(context.is_some()), context, served })
    }
}
