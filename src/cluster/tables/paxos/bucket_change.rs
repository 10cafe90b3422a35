//! The operations that a bucket change interrupts.
//!
//! A read continues in the new bucket epoch. A minority may hold a write, so its outcome is unknown. A
//! round in the new epoch that does without that minority supersedes the write, and the caller can then
//! repeat it with the new settings (R14).

use bytes::Bytes;
use quorate_base::codec::FormatError;
use quorate_base::consensus::{Ballot, RetryMode, Step};
use quorate_base::types::NodeId;

use super::driver::ProposerDriver;
use super::operation::OperationKind;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::mode::ReplicationMode;
use crate::tables::replica::table::TableId;
use crate::tables::replica::votes::message::Objection;
use crate::tables::replica::votes::value::Value;

/// The number of rounds. The first may only reveal the new epoch.
const ROUNDS_MAX: u32 = 3;

impl ProposerDriver {
    /// Starts a round of the withdrawal, unless the write is void or the bucket is not the cause.
    pub(super) fn withdraw(&mut self, retry_mode: RetryMode) -> Option<Step<Value>> {
        let is_due = self.is_bucket_stale() && retry_mode == RetryMode::Prepared;
        (is_due && self.withdrawal_rounds < ROUNDS_MAX).then(|| {
            self.withdrawal_rounds += 1;
            self.proposer.withdraw();
            self.start_attempt(self.last_ballot_time, RetryMode::Prepared)
        })
    }

    pub(super) const fn is_withdrawn(&self) -> bool {
        self.withdrawal_rounds > 0
    }

    /// Handles a ballot from a later bucket epoch, which means that the bucket was changed. A read
    /// moves to the new epoch, and a write records an objection.
    pub(super) fn observe_bucket_epoch(&mut self, of: (NodeId, u32), seen: Ballot) {
        // Only a replica that knows the epoch to be `strong` rejects without a time.
        let is_strong = seen == Ballot { era: seen.era, ..Ballot::NONE };
        if is_strong {
            self.strong_era = self.strong_era.max(seen.era);
        }
        if seen.era <= self.operation.era {
            return;
        }
        match self.is_read() || (self.is_withdrawn() && is_strong) {
            true => self.operation.era = seen.era,
            false => self.record_objection(of, Objection::StaleBucket),
        }
    }

    const fn is_read(&self) -> bool {
        matches!(self.operation.wanted, OperationKind::Read | OperationKind::Renewed)
    }

    /// Fails unless `value` may be written in the bucket epoch `era`. A read can have taken that epoch
    /// from a last-write-wins row, and its ballot would then outrank later writes (rule 17).
    pub(super) fn check_epoch(&self, era: u32, value: &Value) -> Result<(), ReplicationError> {
        let mode = || self.coordinator.replica.replication_mode(self.row.table, &self.row.routing);
        let is_strong = !self.is_read()
            || !matches!(self.row.table, TableId::Objects | TableId::Versions)
            || era <= self.strong_era
            || matches!(mode(), ReplicationMode::Rounds(known) if era <= known)
            || self
                .schema
                .version_of(&value.record)
                .is_some_and(|it| it.is_decided() && it.era == era);
        let changed = || ReplicationError::Busy("the level of the bucket has changed".to_owned());
        is_strong.then_some(()).ok_or_else(changed)
    }

    /// Returns the value that restates that the row is absent.
    pub(super) fn absent_value(&self) -> Result<Value, FormatError> {
        let tombstone = match &self.own_record {
            // An unconditional write brings no tombstone, because only a withdrawal needs one.
            Some(record) if self.operation.tombstone.is_empty() => self.schema.emptied(record)?,
            _ => self.operation.tombstone.clone(),
        };
        let value = Value::new(&*self.schema, tombstone, Bytes::new())?;
        // Replicas accept a rewrite regardless of the bucket's state.
        let origin = (self.is_rewrite() || self.is_withdrawn()).then_some(Ballot::NONE);
        Ok(Value { origin, ..value })
    }
}
