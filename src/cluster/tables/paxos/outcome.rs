//! The end of a Paxos operation: its result or error, and the wait for the remaining replicas.

use std::sync::Arc;

use futures_util::{FutureExt, StreamExt};

use crate::membership::Liveness;
use crate::tables::quorum::level::{Level, ServiceLevel};
use crate::tables::replica::error::{Outcome as Certainty, ReplicationError};
use crate::tables::replica::votes::value::Value;
use quorate_base::consensus::Outcome;
use quorate_base::env::probe;
use quorate_base::types::NodeId;

use super::driver::ProposerDriver;
use super::operation::{PaxosReceipt, Resolution, to_row};

impl ProposerDriver {
    /// Converts the outcome into a result. The remaining replicas receive the value in the
    /// background.
    pub(super) fn finish(
        mut self,
        outcome: Outcome<Value>,
    ) -> Result<PaxosReceipt, ReplicationError> {
        let peers = &self.coordinator.peers;
        let me = self.coordinator.context.node;
        let is_down =
            |replica: &NodeId| *replica != me && peers.liveness(*replica) == Liveness::Down;
        let had_failures = !self.reasons.is_empty() || !self.objections.is_empty();
        let degraded = had_failures || self.plan.owners.iter().any(is_down);
        let served = ServiceLevel { level: Level::Strong, degraded };
        let resolution = match outcome {
            Outcome::Applied => {
                probe::crash_point("Paxos round decided, response not sent");
                Resolution::Written(self.own_record.take().ok_or(ReplicationError::Contested)?)
            }
            Outcome::Mismatch(seen) => Resolution::Mismatch(to_row(seen.cell.content.as_ref())),
            Outcome::Read(seen) => Resolution::Read(to_row(seen.cell.content.as_ref())),
            Outcome::NotBegun => return Err(self.failure(Certainty::None)),
            Outcome::Unknown => {
                let failure = self.failure(Certainty::Unknown);
                self.finish_in_background();
                return Err(failure);
            }
        };
        if self.sent.is_some() {
            self.finish_in_background();
        }
        Ok(PaxosReceipt { resolution, served })
    }

    fn failure(&mut self, outcome: Certainty) -> ReplicationError {
        // An objection such as a full disk is the cause of the failure only if it prevented a
        // majority.
        let is_declined = self.is_declined();
        let why = self.objection.take().filter(|_| outcome == Certainty::None && is_declined);
        if let Some((node, objection)) = why
            && let Some(error) = objection.into_error()
        {
            return error.with_node_name(|| self.coordinator.peers.name_of(node));
        }
        if outcome == Certainty::Unknown || is_declined {
            self.reasons.append(&mut self.objections);
        }
        // The operation may have ended before the responses to its last request arrived.
        let voters = self.voting.values().filter(|it| **it + 1 >= self.request_number).count();
        let has_majority = voters >= self.plan.writes();
        let lost_race =
            self.was_preempted && has_majority && !is_declined && self.newer_config.is_none();
        // Requests that are still unanswered have left no reason, but they are not a race either.
        let has_no_other_cause = self.reasons.is_empty() && (has_majority || !self.is_cut_off());
        if outcome == Certainty::None && (has_no_other_cause || lost_race) {
            return ReplicationError::Overtaken;
        }
        self.reasons.append(&mut self.coordinator.abstentions(&self.plan.owners).1);
        let failures = self.reasons.render(&self.coordinator.peers.names());
        let race = "concurrent writes preempted this operation, possibly after it took effect";
        let reasons = match self.reasons.is_empty() {
            false if lost_race => format!("{race}; {failures}"),
            false => failures,
            true if self.was_preempted => race.to_owned(),
            true => "too few replicas voted before the deadline".to_owned(),
        };
        ReplicationError::Unavailable {
            // An operation that lacks a majority of promises never asks a replica to accept.
            answered: if lost_race || !has_majority { voters } else { self.accepted.len() },
            needed: self.plan.writes(),
            outcome,
            reason: format!("partition {}: {reasons}", self.plan.partition.as_u32()),
        }
    }

    /// Waits for the remaining replicas in the background. Anti-entropy repairs any replica that
    /// missed the value.
    fn finish_in_background(mut self) {
        // Responses often arrive together, and then need no task.
        while let Some(Some(response)) = self.responses.next().now_or_never() {
            drop(self.handle_response(response));
        }
        let acquire = || Arc::clone(&self.coordinator.background_permits).try_acquire_owned();
        let Some(Ok(permit)) = (!self.responses.is_empty()).then(acquire) else {
            return;
        };
        let tasks = Arc::clone(&self.coordinator.context.tasks);
        let late = async move {
            while let Some(response) = self.responses.next().await {
                drop(self.handle_response(response));
            }
            drop(permit);
        };
        tasks.spawn("late votes", late.boxed()).detach();
    }
}
