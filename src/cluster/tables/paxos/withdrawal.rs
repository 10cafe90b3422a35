//! The withdrawal of a write that a bucket change has interrupted (R14).
//!
//! A minority may hold the write, so its outcome is unknown. A round in the new bucket epoch that does
//! without that minority supersedes it, and the caller can then repeat it with the new settings.

use quorate_base::consensus::{AcceptorResponse, RetryMode, Step};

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

    /// Returns whether a promise would complete the withdrawn write. Any other majority is as valid.
    pub(super) fn revives_write(&self, response: &AcceptorResponse<Value>) -> bool {
        let AcceptorResponse::Promised { accepted: Some(held), .. } = response else {
            return false;
        };
        self.is_withdrawn() && held.cell.lineage.contains(self.proposer.operation())
    }
}
