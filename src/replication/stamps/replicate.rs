//! Replication of a record to a single replica, and the classification of its response.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::env::{metrics, probe};
use crate::net::PeerError;
use crate::replication::copy::companion::Purpose;
use crate::replication::copy::error::{Outcome, ReplicationError};
use crate::replication::copy::keepers::Keepers;
use crate::replication::copy::message::{ReplicaReply, ReplicaRequest, ReplicaStanding, RowName};
use crate::replication::copy::table::RowKey;
use crate::replication::copy::version::Version;
use crate::types::{FailureCause, NodeId, ReplicaFailures};

use super::Stamps;
use super::plan::{PeerView, ReplicaPlan};
use super::spread::{Answered, Cargo, Refused};
use super::tally::WriteAnswer;
use super::write::NewWrite;

static STAND_INS: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_stand_ins_total",
        "Number of writes sent to a fallback node as hints for an unreachable replica.",
    )
});

/// Additional information in a replica's response to a write.
#[derive(Debug)]
pub(super) enum Remark {
    /// The replica merged the write, but already held this newer version.
    Newer(Box<Version>),
    /// The replica did not confirm the write.
    Refusal(Refusal),
}

/// The reason that a replica did not confirm a write.
#[derive(Debug)]
pub(super) enum Refusal {
    StaleBucket,
    Full(String),
    Busy(String),
    ClockSkew(String),
    Other(FailureCause),
}

/// A versioned record to be sent to the replicas of its row.
pub(super) struct MintedRow {
    pub(super) stamps: Stamps,
    pub(super) plan: ReplicaPlan,
    pub(super) row: RowKey,
    pub(super) write: NewWrite,
}

impl Cargo for MintedRow {
    type Remark = Remark;

    const HEARS_ALL: bool = true;

    fn bring(
        &self,
        node: NodeId,
        instead_of: Option<NodeId>,
    ) -> BoxFuture<'static, Answered<Remark>> {
        let begun = self.write.begun;
        let purpose = match instead_of {
            None => Purpose::Client { begun },
            Some(owner) => {
                STAND_INS.inc();
                probe::sometimes("a fallback node replaces a replica");
                Purpose::Hinted { owner, begun }
            }
        };
        let bytes =
            RowBytes { record: self.write.record.clone(), inline: self.write.inline.clone() };
        self.stamps.send_row(node, &self.plan, &self.row, bytes, purpose)
    }

    fn may_go_elsewhere(remark: &Remark) -> bool {
        !matches!(remark, Remark::Refusal(Refusal::StaleBucket | Refusal::ClockSkew(_)))
    }
}

/// A record and its inline bytes.
pub(super) struct RowBytes {
    pub(super) record: Bytes,
    pub(super) inline: Bytes,
}

impl Stamps {
    /// Sends a record to one node's replica.
    pub(super) fn send_row(
        &self,
        node: NodeId,
        plan: &ReplicaPlan,
        row: &RowKey,
        RowBytes { record, inline }: RowBytes,
        purpose: Purpose,
    ) -> BoxFuture<'static, Answered<Remark>> {
        let stamps = self.clone();
        let (layout, row, n) = (plan.keepers.epoch().0, RowName::of(row), plan.n);
        let request = ReplicaRequest::Write { layout, row, n, purpose, record };
        async move {
            let (answer, remark) = match stamps.ask(node, &request, inline).await {
                Ok((reply, _)) => told(reply),
                Err(error) => failed(error),
            };
            Answered { node, answer, remark }
        }
        .boxed()
    }

    /// Sends a versioned record to one peer and waits until it is durable there.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] with the peer's reason.
    pub async fn replicate(
        &self,
        peer: NodeId,
        row: &RowKey,
        n: u8,
        record: Bytes,
    ) -> Result<(), ReplicationError> {
        let layout = self.layout()?;
        let keepers = Keepers::of_rows(&layout, row.table, row.partition(&layout));
        let (layout, row, purpose) = (keepers.epoch().0, RowName::of(row), Purpose::Repair);
        let request = ReplicaRequest::Write { layout, row, n, purpose, record };
        let (outcome, reason) = match self.ask(peer, &request, Bytes::new()).await {
            Ok((ReplicaReply::Written { .. }, _)) => return Ok(()),
            Ok((other, _)) => (Outcome::None, other.reason()),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        let reason = format!("{}: {reason}", self.peers.name_of(peer));
        Err(ReplicationError::Unavailable { answered: 0, needed: 1, outcome, reason })
    }
}

/// Returns the remark for a replica that is being rebuilt. Such a replica has the write but does
/// not count toward the quorum.
pub(super) const fn rebuilding() -> Remark {
    Remark::Refusal(Refusal::Other(FailureCause::Rebuilding))
}

fn told(reply: ReplicaReply) -> (WriteAnswer, Option<Remark>) {
    let refusal = match reply {
        ReplicaReply::Written { standing: ReplicaStanding::Rebuilding, .. } => {
            return (WriteAnswer::Uncertain, Some(rebuilding()));
        }
        ReplicaReply::Written { newer, .. } => {
            return (WriteAnswer::Durable, newer.map(Remark::Newer));
        }
        ReplicaReply::StaleBucket => Refusal::StaleBucket,
        ReplicaReply::Full { reason } => Refusal::Full(reason),
        ReplicaReply::Busy { reason } => Refusal::Busy(reason),
        ReplicaReply::ClockSkew { reason } => Refusal::ClockSkew(reason),
        reply @ (ReplicaReply::StaleLayout { .. } | ReplicaReply::Refused { .. }) => {
            Refusal::Other(FailureCause::Rejected(reply.reason()))
        }
        other => {
            let refusal = Refusal::Other(FailureCause::Failed(other.reason()));
            return (WriteAnswer::Uncertain, Some(Remark::Refusal(refusal)));
        }
    };
    (WriteAnswer::NotDone, Some(Remark::Refusal(refusal)))
}

fn failed(error: PeerError) -> (WriteAnswer, Option<Remark>) {
    let answer =
        if error.certainly_not_done() { WriteAnswer::NotDone } else { WriteAnswer::Uncertain };
    (answer, Some(Remark::Refusal(Refusal::Other(error.into()))))
}

/// Returns the client's error for a write that did not reach its quorum.
pub(super) fn error_of(
    plan: &ReplicaPlan,
    peers: &dyn PeerView,
    refused: Refused<Remark>,
) -> ReplicationError {
    let Refused { outcome, answers } = refused;
    let answered = answers.iter().filter(|told| told.answer == WriteAnswer::Durable).count();
    let mut failures = ReplicaFailures::default();
    for Answered { node, remark, .. } in answers {
        let Some(Remark::Refusal(refusal)) = remark else { continue };
        let name = || peers.name_of(node);
        let cause = match (refusal, outcome) {
            (Refusal::StaleBucket, Outcome::None) => return ReplicationError::StaleBucket,
            (Refusal::Full(reason), Outcome::None) => return ReplicationError::Full(reason),
            (Refusal::Busy(reason), Outcome::None) => {
                return ReplicationError::Busy(reason).with_node_name(name);
            }
            (Refusal::ClockSkew(reason), Outcome::None) => {
                return ReplicationError::ClockSkew(reason).with_node_name(name);
            }
            (Refusal::StaleBucket, _) => {
                FailureCause::Rejected("the bucket was deleted or changed".to_owned())
            }
            (Refusal::Full(reason), _) => FailureCause::DiskFull(reason),
            (Refusal::Busy(reason) | Refusal::ClockSkew(reason), _) => {
                FailureCause::Rejected(reason)
            }
            (Refusal::Other(cause), _) => cause,
        };
        failures.push(node, cause);
    }
    plan.unwritten(answered, outcome, &failures.render(&peers.names()))
}
