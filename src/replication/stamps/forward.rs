//! Forwarding of a write to a node that can assign its version.
//!
//! # Failure handling
//! - *The target has just crashed, and the failure is not detected yet.* A forwarded write is never
//!   resent, because it could be versioned twice, so the client would wait for seconds and then get
//!   an unknown outcome. To avoid this, a node that has not responded recently is probed first, and
//!   the other candidates are probed shortly after. The write goes to the first node that responds.
//! - *The target crashes while it handles the write.* The outcome of the write is reported as
//!   unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::select_ok;
use parking_lot::Mutex;

use super::message::{COORDINATE_SERVICE, CoordinateReply, CoordinateRequest};
use crate::codec::{decode_message, encode_message};
use crate::env::{Monotonic, deadline_in, timeout_at};
use crate::membership::Liveness;
use crate::net::Message;
use crate::replication::copy::error::{Outcome, ReplicationError};
use crate::replication::copy::message::{ReplicaRequest, RowName};
use crate::replication::copy::table::RowKey;
use crate::replication::stamps::plan::ReplicaPlan;
use crate::ring::Epoch;
use crate::types::{FailureCause, NodeId};

use super::Stamps;
use super::write::{NewWrite, WriteReceipt};

/// The delay between probes to successive candidates.
const STAGGER: Duration = Duration::from_millis(20);
/// The maximum time that a write waits for a probe response. After it, the write goes to the
/// nearest candidate.
const SIGN_MAX: Duration = Duration::from_secs(1);

/// The time of each peer's last response.
#[derive(Default)]
pub(super) struct Heard {
    peers: Mutex<BTreeMap<NodeId, Monotonic>>,
}

impl Heard {
    /// Records a response from `peer`.
    pub(super) fn note(&self, peer: NodeId, now: Monotonic) {
        self.peers.lock().insert(peer, now);
    }

    fn last(&self, peer: NodeId) -> Option<Monotonic> {
        self.peers.lock().get(&peer).copied()
    }
}

/// The result of asking one node to coordinate a write.
pub(super) enum Attempt {
    /// The write succeeded.
    Done(WriteReceipt),
    /// The node changed nothing, so another node may be tried.
    AskAnother(ReplicationError),
    /// The node was unreachable or declined to coordinate the write, so another node may be tried.
    NotAccepted(FailureCause),
}

impl Stamps {
    /// Moves a responsive node to the front of `candidates`. No probe is sent if the first
    /// candidate has responded recently.
    pub(super) async fn put_living_first(&self, plan: &ReplicaPlan, candidates: &mut [NodeId]) {
        let Some(&first) = candidates.first() else { return };
        let (me, now) = (self.site.node, self.site.clock.monotonic());
        let lately = |heard: Monotonic| now.since(heard) < self.patience.silent;
        if first == me || self.heard.last(first).is_some_and(lately) {
            return;
        }
        // Never prefer a fallback node to a replica.
        let is_alike = |node: &NodeId| {
            let up = *node != me && self.peers.liveness(*node) == Liveness::Up;
            up && plan.is_owner(*node) == plan.is_owner(first)
        };
        let asked: Vec<NodeId> = candidates.iter().copied().filter(is_alike).collect();
        if asked.len() < 2 {
            return;
        }
        let answered = self.first_to_answer(asked).await;
        if let Some(place) = candidates.iter().position(|node| Some(*node) == answered) {
            candidates[..=place].rotate_right(1);
        }
    }

    /// Probes these nodes with staggered requests and returns the first that responds.
    async fn first_to_answer(&self, nodes: Vec<NodeId>) -> Option<NodeId> {
        let clock = &*self.site.clock;
        let asking = (0_u32..).zip(nodes).map(|(place, node)| {
            let asking = async move {
                if place > 0 {
                    clock.sleep(STAGGER * place).await;
                }
                self.ask(node, &ReplicaRequest::Kept, Bytes::new()).await.map(|_| node)
            };
            asking.boxed()
        });
        let answered = timeout_at(clock, deadline_in(clock, SIGN_MAX), select_ok(asking)).await;
        answered?.ok().map(|(node, _)| node)
    }

    /// Asks `node` to coordinate a write. That node never forwards the write again, so it is
    /// versioned there or not at all.
    pub(super) async fn forward_to(
        &self,
        node: NodeId,
        plan: &ReplicaPlan,
        row: &RowKey,
        write: &NewWrite,
    ) -> Result<Attempt, ReplicationError> {
        let request = CoordinateRequest {
            layout: plan.keepers.epoch().0,
            row: RowName::of(row),
            record: write.record.clone(),
            n: plan.n,
            level: write.level,
            begun: write.begun,
            sent: self.site.now(),
            patience_millis: u64::try_from(self.patience.answer.as_millis()).unwrap_or(u64::MAX),
        };
        let body: Bytes = encode_message(&request)
            .map_err(|error| ReplicationError::Damaged(error.to_string()))?
            .into();
        let message = Message { body, attachment: write.inline.clone() };
        let called = self.transport.call(node, COORDINATE_SERVICE, message, self.deadline()).await;
        match called {
            Ok(answer) => {
                self.heard.note(node, self.site.clock.monotonic());
                self.coordinated(plan, &answer.body)
            }
            Err(error) if error.certainly_not_done() => Ok(Attempt::NotAccepted(error.into())),
            Err(error) => {
                let reason = format!("{}: {error}", self.peers.name_of(node));
                Err(plan.unwritten(0, Outcome::Unknown, &reason))
            }
        }
    }

    /// Decodes the response to a forwarded write.
    fn coordinated(&self, plan: &ReplicaPlan, body: &[u8]) -> Result<Attempt, ReplicationError> {
        let reply = decode_message::<CoordinateReply>(body)
            .map_err(|error| plan.unwritten(0, Outcome::Unknown, &error))?;
        match reply {
            CoordinateReply::Written { record, served } => {
                Ok(Attempt::Done(WriteReceipt { record, served }))
            }
            CoordinateReply::Unavailable { answered, needed, outcome, reason } => {
                Err(ReplicationError::Unavailable { answered, needed, outcome, reason })
            }
            CoordinateReply::StaleBucket => Err(ReplicationError::StaleBucket),
            CoordinateReply::Rejected { reason } => Err(ReplicationError::Rejected(reason)),
            // That node may be the only one with such a high fence, raised to regain its vote. A
            // write that is really too late is rejected by every candidate.
            CoordinateReply::TooLate { reason } => {
                Ok(Attempt::AskAnother(ReplicationError::TooLate(reason)))
            }
            CoordinateReply::Full { reason } => {
                Ok(Attempt::AskAnother(ReplicationError::Full(reason)))
            }
            CoordinateReply::Busy { reason } => {
                Ok(Attempt::AskAnother(ReplicationError::Busy(reason)))
            }
            CoordinateReply::ClockSkew { reason } => {
                Ok(Attempt::AskAnother(ReplicationError::ClockSkew(reason)))
            }
            CoordinateReply::StaleLayout { version } => {
                self.note_stray(Epoch(version));
                Ok(Attempt::AskAnother(ReplicationError::Moved))
            }
            CoordinateReply::Refused { reason } => {
                Ok(Attempt::NotAccepted(FailureCause::Rejected(reason)))
            }
        }
    }
}
