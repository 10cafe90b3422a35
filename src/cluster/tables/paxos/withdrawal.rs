//! The withdrawal of a write that a bucket change has interrupted (R14).
//!
//! A minority may hold the write, so its outcome is unknown. A round in the new bucket epoch that does
//! without that minority supersedes it, and the caller can then repeat it with the new settings.

use bytes::Bytes;
use quorate_base::codec::FormatError;
use quorate_base::consensus::{AcceptorResponse, Ballot, RetryMode, Step};
use quorate_base::types::NodeId;

use super::driver::ProposerDriver;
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

    /// Gives a response to the proposer. A withdrawal does without the promises whose values are not older
    /// than the write, because a majority of older values proves in any epoch that it was never chosen.
    pub(super) fn pass_on(
        &mut self,
        (from, request): (NodeId, u32),
        response: AcceptorResponse<Value>,
    ) -> Step<Value> {
        match &response {
            AcceptorResponse::Promised { accepted: Some(held), .. }
                if self.is_withdrawn() && Some(held.ballot) >= self.first_sent =>
            {
                if request == self.request_number { self.proposer.silent(from) } else { Step::Wait }
            }
            _ => self.proposer.handle(from, response),
        }
    }

    /// Returns whether a withdrawal may move to the epoch of `seen`. Only a replica that knows that epoch
    /// to be `strong` rejects without a time. At another level, a ballot could outrank later writes.
    pub(super) fn may_withdraw_in(&self, seen: Ballot) -> bool {
        self.is_withdrawn() && seen == Ballot { era: seen.era, ..Ballot::NONE }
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
