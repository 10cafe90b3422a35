//! The early timeout of a Paxos request that depends on a silent replica.
//!
//! A replica that has seen a later ballot, or that declines an offer, can vote in the next round.
//! That round is therefore faster than waiting for a replica that may have crashed. A long wait
//! also lets competing writes displace the evidence that R3 needs, which leaves the outcome unknown.
//!
//! Safety does not depend on this module, because any request may time out at any moment.

use quorate_base::consensus::{AcceptorRejection, AcceptorResponse, RejectionReason};
use quorate_base::env::deadline_in;
use quorate_base::env::mutation::has_bug;

use super::driver::ProposerDriver;
use super::response::{VoteResponse, VoteResult};

impl ProposerDriver {
    /// Limits the wait for the remaining replicas if `response` shows that another round can succeed.
    pub(super) fn shorten_timeout(&mut self, response: &VoteResponse) {
        let can_vote_again = match &response.result {
            VoteResult::Declined => true,
            // A ballot of a later bucket epoch ends a write, whose outcome then depends on the
            // remaining responses.
            VoteResult::Answer(answer, _) => matches!(
                &**answer,
                AcceptorResponse::Refused(AcceptorRejection {
                    why: RejectionReason::Overtaken { seen },
                    ..
                }) if seen.era <= self.operation.era
            ),
            VoteResult::NotDelivered(_) | VoteResult::Unknown(_) => false,
        };
        let is_current = response.request == self.request_number;
        if can_vote_again && is_current && !has_bug("round-waits-for-silent-replica") {
            let (context, timeouts) = (&self.coordinator.context, &self.coordinator.timeouts);
            self.until = self.until.min(deadline_in(&*context.clock, timeouts.silent));
        }
    }
}
