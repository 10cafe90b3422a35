//! Forwarding of a write to a node that can assign its version, during an upgrade from a release that
//! cannot [reserve](super::reserve) versions.
//!
//! # Failure handling
//! - *The target has just crashed, and the failure is not detected yet.* A forwarded write is never
//!   resent, because it could be versioned twice. A write to a crashed target would therefore make
//!   the client wait for seconds and then get an unknown outcome. To avoid this, a node that has
//!   not responded recently is probed first, and the other candidates are probed shortly after. The
//!   write goes to the first node that responds.
//! - *The target crashes while it handles the write.* The outcome of the write is reported as
//!   unknown.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::select_ok;
use parking_lot::Mutex;

use super::message::{COORDINATE_SERVICE, CoordinateReply, CoordinateRequest};
use crate::membership::Liveness;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::replica::error::{Outcome, ReplicationError};
use crate::tables::replica::message::{ReplicaRequest, WireRowKey};
use crate::tables::replica::row_key::RowKey;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Monotonic, deadline_in, timeout_at};
use quorate_base::ring::Epoch;
use quorate_base::types::{FailureCause, NodeId, ReplicaFailures, SortedMap};
use quorate_network::net::Message;

use super::QuorumCoordinator;
use super::read::HeldBy;
use super::response_times::RequestKind;
use super::write::{NewWrite, WriteReceipt};

/// The delay between probes to successive candidates.
const PROBE_STAGGER: Duration = Duration::from_millis(20);
/// The maximum time that a write waits for a probe response. After this time, the write goes to the
/// nearest candidate.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The time of each peer's last response.
#[derive(Default)]
pub(super) struct LastResponses {
    peers: Mutex<SortedMap<NodeId, Monotonic>>,
}

impl LastResponses {
    /// Records a response from `peer`.
    pub(super) fn record(&self, peer: NodeId, now: Monotonic) {
        self.peers.lock().insert(peer, now);
    }

    fn last(&self, peer: NodeId) -> Option<Monotonic> {
        self.peers.lock().get(&peer).copied()
    }
}

/// The result of asking one node to coordinate a write.
pub(super) enum WriteAttempt {
    /// The write succeeded.
    Done(WriteReceipt, HeldBy),
    /// The node changed nothing, so another node may be tried.
    Declined(Declined),
}

/// The reason why a node assigned no version.
pub(super) enum Declined {
    /// The node failed with an error that is specific to it.
    Failed(ReplicationError),
    /// The node was unreachable, or did not accept the request.
    NotAccepted(FailureCause),
}

/// The nodes that have declined a write.
#[derive(Default)]
pub(super) struct Declines {
    failures: ReplicaFailures,
    last: Option<Declined>,
}

impl Declines {
    pub(super) fn push(&mut self, node: NodeId, declined: Declined) {
        let cause = match &declined {
            Declined::Failed(error) => FailureCause::Failed(error.to_string()),
            Declined::NotAccepted(cause) => cause.clone(),
        };
        self.failures.push(node, cause);
        // A single node may have a higher fence than the others. Report the write as too late only if
        // every candidate does.
        let is_too_late = matches!(declined, Declined::Failed(ReplicationError::TooLate(_)));
        self.last = self.last.take().filter(|_| is_too_late).or(Some(declined));
    }

    /// Returns the error for a write that every candidate has declined.
    pub(super) fn into_error(self, of: &QuorumCoordinator, plan: &ReplicaPlan) -> ReplicationError {
        match self.last {
            Some(Declined::Failed(
                error @ (ReplicationError::Full(_)
                | ReplicationError::Busy(_)
                | ReplicationError::ClockSkew(_)
                | ReplicationError::TooLate(_)),
            )) => error,
            _ => plan.write_error(0, Outcome::None, &self.failures.render(&of.peers.names())),
        }
    }
}

impl QuorumCoordinator {
    /// Moves a responsive node to the front of `candidates`. No probe is sent if the first
    /// candidate has responded recently, and no response from it is overdue.
    pub(super) async fn prefer_responsive(&self, plan: &ReplicaPlan, candidates: &mut [NodeId]) {
        // A node that exits while it coordinates a write leaves the outcome unknown.
        let is_stopping =
            |node: &NodeId| *node != self.context.node && self.peers.is_restarting(*node);
        if candidates.first().is_some_and(is_stopping) {
            let replicas = candidates
                .iter()
                .take_while(|it| plan.is_owner(**it) && self.is_live(**it))
                .count();
            candidates[..replicas].sort_by_key(is_stopping);
        }
        let Some(&first) = candidates.first() else { return };
        let (me, now) = (self.context.node, self.context.clock.monotonic());
        let is_recent = |responded_at: Monotonic| now.since(responded_at) < self.timeouts.silent;
        let responds = || self.last_responses.last(first).is_some_and(is_recent);
        if first == me || (responds() && !self.is_silent(first)) {
            return;
        }
        // Never prefer a fallback node to a replica.
        let is_equivalent = |node: &NodeId| {
            let up = *node != me && self.peers.liveness(*node) == Liveness::Up;
            up && plan.is_owner(*node) == plan.is_owner(first)
        };
        let probed: Vec<NodeId> = candidates.iter().copied().filter(is_equivalent).collect();
        if probed.len() < 2 {
            return;
        }
        let responder = self.probe_nodes(probed).await;
        if let Some(index) = candidates.iter().position(|node| Some(*node) == responder) {
            candidates[..=index].rotate_right(1);
        }
    }

    /// Probes these nodes with staggered requests and returns the first that responds.
    async fn probe_nodes(&self, nodes: Vec<NodeId>) -> Option<NodeId> {
        let clock = &*self.context.clock;
        let probes = (0_u32..).zip(nodes).map(|(index, node)| {
            let probe = async move {
                if index > 0 {
                    clock.sleep(PROBE_STAGGER * index).await;
                }
                self.call_replica(node, &ReplicaRequest::HintStats, Bytes::new())
                    .await
                    .map(|_| node)
            };
            probe.boxed()
        });
        let responder =
            timeout_at(clock, deadline_in(clock, PROBE_TIMEOUT), select_ok(probes)).await;
        responder?.ok().map(|(node, _)| node)
    }

    /// Asks `node` to coordinate a write. That node never forwards the write again, so it is
    /// versioned there or not at all.
    pub(super) async fn forward_to(
        &self,
        node: NodeId,
        plan: &ReplicaPlan,
        row: &RowKey,
        write: &NewWrite,
    ) -> Result<WriteAttempt, ReplicationError> {
        let request = CoordinateRequest {
            layout: plan.keepers.epoch().0,
            row: WireRowKey::of(row),
            record: write.record.clone(),
            n: plan.n,
            level: write.level,
            begun: write.begun,
            sent: self.context.now(),
            timeout_millis: u64::try_from(self.timeouts.answer.as_millis()).unwrap_or(u64::MAX),
        };
        let body: Bytes = encode_message(&request)
            .map_err(|error| ReplicationError::Damaged(error.to_string()))?
            .into();
        let message = Message { body, attachment: write.inline.clone() };
        let timer = self.time_request(node, RequestKind::Write);
        let result = self.transport.call(node, COORDINATE_SERVICE, message, self.deadline()).await;
        match timer.stop(result, Result::is_ok) {
            Ok(response) => {
                self.last_responses.record(node, self.context.clock.monotonic());
                self.decode_forward_reply(plan, &response.body)
            }
            Err(error) if error.certainly_not_done() => {
                Ok(WriteAttempt::Declined(Declined::NotAccepted(error.into())))
            }
            Err(error) => {
                let reason = format!("{}: {error}", self.peers.name_of(node));
                Err(plan.write_error(0, Outcome::Unknown, &reason))
            }
        }
    }

    /// Decodes the response to a forwarded write.
    fn decode_forward_reply(
        &self,
        plan: &ReplicaPlan,
        body: &[u8],
    ) -> Result<WriteAttempt, ReplicationError> {
        let reply = decode_message::<CoordinateReply>(body)
            .map_err(|error| plan.write_error(0, Outcome::Unknown, &error))?;
        let failed = |error| Ok(WriteAttempt::Declined(Declined::Failed(error)));
        match reply {
            CoordinateReply::Written { record, served, exact } => {
                let held_by = if exact { HeldBy::Quorum } else { HeldBy::Minority };
                Ok(WriteAttempt::Done(WriteReceipt { record, served }, held_by))
            }
            CoordinateReply::Unavailable { answered, needed, outcome, reason } => {
                Err(ReplicationError::Unavailable { answered, needed, outcome, reason })
            }
            CoordinateReply::StaleBucket => Err(ReplicationError::StaleBucket),
            CoordinateReply::Rejected { reason } => Err(ReplicationError::Rejected(reason)),
            // The target rejected the write because of its fence, the time below which it accepts
            // no client writes. The target may have raised that fence to regain its vote, so other
            // nodes may have a lower one. A write that is really too late is rejected by every
            // candidate.
            CoordinateReply::TooLate { reason } => failed(ReplicationError::TooLate(reason)),
            CoordinateReply::Full { reason } => failed(ReplicationError::Full(reason)),
            CoordinateReply::Busy { reason } => failed(ReplicationError::Busy(reason)),
            CoordinateReply::ClockSkew { reason } => failed(ReplicationError::ClockSkew(reason)),
            CoordinateReply::StaleLayout { version } => {
                self.record_epoch_mismatch(Epoch(version));
                failed(ReplicationError::Moved)
            }
            CoordinateReply::Refused { reason } => {
                Ok(WriteAttempt::Declined(Declined::NotAccepted(FailureCause::Rejected(reason))))
            }
        }
    }
}
