//! The progress of a Paxos operation while a replica is silent.
//!
//! A replica that has seen a later ballot, or that declines an offer, can vote in the next round.
//! That round is therefore faster than waiting for a replica that may have crashed. A long wait
//! also lets competing writes displace the evidence that R3 needs, which leaves the outcome unknown.
//! The same holds for a replica that is joining or uses another epoch, but only once it has caught up.
//!
//! If a write loses a race, the silent replica may be the only one that knows whether the write was
//! chosen. R13 does without that knowledge if nothing read the key during the race. R11 and R12 also
//! allow readers, but they need a prepare phase, which only the writes that are at risk pay for. After
//! a reassignment, only they can decide (R10).
//!
//! Safety does not depend on the timing, because any request may time out at any moment.

use crate::tables::replica::votes::value::Value;
use quorate_base::consensus::{
    AcceptorRejection, AcceptorResponse, RejectionReason, RetryMode, Step,
};
use quorate_base::env::{Monotonic, deadline_in};
use quorate_base::types::{FailureCause, NodeId};

use super::driver::ProposerDriver;
use super::operation::OperationKind;
use super::response::{VoteResponse, VoteResult};

/// The number of times that an operation with an unclear outcome asks the replicas again.
const INQUIRIES_MAX: u32 = 3;
/// The same number after a reassignment. The replica that adopts the new layout last is the one that
/// accepted the write under the old layout, and its promise may prove the outcome (R10).
const REASSIGNED_INQUIRIES_MAX: u32 = 10;
/// The number of rounds that an operation ends early for a replica that has caught up. A replica that
/// serves reads may still be unable to vote, and a slow replica must then be awaited.
const RESTARTS_MAX: u32 = 2;

impl ProposerDriver {
    pub(super) fn silent_replicas(&self) -> impl Iterator<Item = NodeId> {
        self.plan.owners.iter().copied().filter(|node| self.coordinator.is_silent(*node))
    }

    /// Returns whether the replicas that are not silent are too few for a quorum.
    pub(super) fn is_cut_off(&self) -> bool {
        self.silent_replicas().count() + self.plan.writes() > self.plan.owners.len()
    }

    /// Returns the result of not sending the current `Accept` to `replica`, if that replica is down
    /// and not needed. An unanswered `Accept` would rule out the proof that R2 requires.
    pub(super) fn skip_if_down(&self, replica: NodeId) -> Option<VoteResponse> {
        let is_skipped = !(self.is_preparing
            || self.coordinator.is_live(replica)
            || self.coordinator.peers.is_connected(replica)
            || self.voting.contains_key(&replica)
            || self.is_cut_off());
        let (request, result) = (self.request_number, VoteResult::NotDelivered(FailureCause::Down));
        is_skipped.then_some(VoteResponse { from: replica, request, result, unobserved: None })
    }

    /// Returns whether a replica is silent, and a blind write might lose a race that R13 cannot resolve.
    pub(super) fn risks_unclear_race(&self) -> bool {
        let coordinator = &self.coordinator;
        let spare = self.plan.owners.len().saturating_sub(self.plan.writes());
        let silent = self.silent_replicas().count();
        if silent == 0 || spare == 0 {
            return false;
        }
        let can_rely_on_r13 = spare == 1
            && self.plan.is_owner(coordinator.context.node)
            && !coordinator.replica.observers.is_recent(&self.row)
            && !coordinator.expects_races();
        // A majority that uses another epoch counts as silent, but soon votes again.
        coordinator.expects_reassignment() || (!can_rely_on_r13 && silent <= spare)
    }

    /// Returns whether a write should prepare again, because `response` shows a value with the time of
    /// its own ballot. R11 and R12 compare only times, so neither could decide a race with that value.
    pub(super) fn is_tied(&self, response: &VoteResponse) -> bool {
        self.sent.is_none()
            && matches!(self.operation.wanted, OperationKind::Write(..))
            && response.request == self.request_number
            && response.accepted_ballot().is_some_and(|it| it.time == self.last_ballot_time)
            && self.silent_replicas().next().is_some()
    }

    /// Informs the proposer if `response` is a promise to which R13 applies.
    pub(super) fn report_unobserved(&mut self, response: &VoteResponse) {
        if response.request == self.request_number
            && response.accepted_ballot().is_some()
            && response.unobserved.as_deref().is_some_and(|it| Some(*it) == self.blind_ballot)
        {
            self.proposer.record_unobserved(response.from);
        }
    }

    /// Returns whether a replica that has not voted may still resolve an unclear outcome.
    pub(super) fn may_inquire_again(&self, deadline: Monotonic) -> bool {
        let (context, timeouts) = (&self.coordinator.context, &self.coordinator.timeouts);
        let voters = self.voting.values().filter(|it| **it == self.request_number).count();
        let limit = if self.was_reassigned { REASSIGNED_INQUIRIES_MAX } else { INQUIRIES_MAX };
        (self.was_preempted || self.was_reassigned)
            && self.inquiries < limit
            && (self.plan.writes()..self.plan.owners.len()).contains(&voters)
            && !self.is_declined()
            && self.newer_config.is_none()
            && deadline_in(&*context.clock, timeouts.answer / 2) < deadline
    }

    /// Pauses, and then starts a prepare phase that collects the evidence again.
    pub(super) async fn inquire_again(&mut self) -> Step<Value> {
        self.inquiries += 1;
        let pause = self.coordinator.write_timeout(&self.plan.owners) * self.inquiries;
        self.coordinator.context.clock.sleep(pause).await;
        self.start_attempt(self.last_ballot_time, RetryMode::Prepared)
    }

    /// Watches the sender of `response` if a reassignment may have kept it from voting.
    pub(super) fn watch_if_behind(&mut self, response: &VoteResponse) {
        let is_behind = match &response.result {
            VoteResult::OtherEpoch(_) => true,
            VoteResult::Answer(answer, None) => matches!(
                &**answer,
                AcceptorResponse::Refused(AcceptorRejection { why: RejectionReason::Abstains, .. })
            ),
            _ => false,
        };
        // A read does not show whether a metadata voter has caught up.
        if is_behind
            && response.request == self.request_number
            && self.restarts < RESTARTS_MAX
            && !self.row.table.is_full_copy()
        {
            self.watch.add(self.coordinator.catch_up_of(response.from, &self.plan, &self.row));
        }
    }

    /// Ends the round if a replica that has caught up completes the majority of the next one. A write
    /// that was sent keeps waiting in an outdated epoch, whose evidence does not carry over (R10).
    pub(super) fn restart_after_catch_up(&mut self) -> Step<Value> {
        let voters = self.voting.values().filter(|it| **it == self.request_number).count();
        let needs_evidence =
            self.sent.is_some() && self.coordinator.is_outdated(&self.plan, &self.row);
        if voters + 1 != self.plan.writes() || needs_evidence {
            return Step::Wait;
        }
        self.restarts += 1;
        self.proposer.time_out()
    }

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
            VoteResult::NotDelivered(_) | VoteResult::OtherEpoch(_) | VoteResult::Unknown(_) => {
                false
            }
        };
        let is_current = response.request == self.request_number;
        if can_vote_again && is_current {
            let timeout = self.coordinator.write_timeout(&self.plan.owners);
            self.until = self.until.min(deadline_in(&*self.coordinator.context.clock, timeout));
        }
    }
}
