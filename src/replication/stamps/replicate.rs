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
use crate::types::NodeId;

use super::Stamps;
use super::plan::ReplicaPlan;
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
    Other(String),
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
                Ok((reply, _)) => told(node, reply),
                Err(error) => failed(&error),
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
            Ok((other, _)) => (Outcome::None, format!("{other:?}")),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        Err(ReplicationError::Unavailable { answered: 0, needed: 1, outcome, reason })
    }
}

/// Returns the remark for a replica that is being rebuilt. Such a replica has the write but does
/// not count toward the quorum.
pub(super) fn rebuilding(node: NodeId) -> Remark {
    Remark::Refusal(Refusal::Other(format!("{} is being rebuilt", node.short())))
}

fn told(node: NodeId, reply: ReplicaReply) -> (WriteAnswer, Option<Remark>) {
    let refusal = match reply {
        ReplicaReply::Written { standing: ReplicaStanding::Rebuilding, .. } => {
            return (WriteAnswer::Uncertain, Some(rebuilding(node)));
        }
        ReplicaReply::Written { newer, .. } => {
            return (WriteAnswer::Durable, newer.map(Remark::Newer));
        }
        ReplicaReply::StaleBucket => Refusal::StaleBucket,
        ReplicaReply::Full { reason } => Refusal::Full(reason),
        ReplicaReply::Busy { reason } => Refusal::Busy(reason),
        ReplicaReply::ClockSkew { reason } => Refusal::ClockSkew(reason),
        reply @ (ReplicaReply::StaleLayout { .. } | ReplicaReply::Refused { .. }) => {
            Refusal::Other(reply.reason())
        }
        other => {
            let refusal = Refusal::Other(other.reason());
            return (WriteAnswer::Uncertain, Some(Remark::Refusal(refusal)));
        }
    };
    (WriteAnswer::NotDone, Some(Remark::Refusal(refusal)))
}

fn failed(error: &PeerError) -> (WriteAnswer, Option<Remark>) {
    let answer =
        if error.certainly_not_done() { WriteAnswer::NotDone } else { WriteAnswer::Uncertain };
    (answer, Some(Remark::Refusal(Refusal::Other(error.to_string()))))
}

/// Returns the client's error for a write that did not reach its quorum.
pub(super) fn error_of(plan: &ReplicaPlan, refused: Refused<Remark>) -> ReplicationError {
    let Refused { outcome, answers } = refused;
    let answered = answers.iter().filter(|told| told.answer == WriteAnswer::Durable).count();
    let mut reasons = Vec::new();
    for Answered { node, remark, .. } in answers {
        let Some(Remark::Refusal(refusal)) = remark else { continue };
        match (refusal, outcome) {
            (Refusal::StaleBucket, Outcome::None) => return ReplicationError::StaleBucket,
            (Refusal::Full(reason), Outcome::None) => return ReplicationError::Full(reason),
            (Refusal::Busy(reason), Outcome::None) => return ReplicationError::Busy(reason),
            (Refusal::ClockSkew(reason), Outcome::None) => {
                return ReplicationError::ClockSkew(reason);
            }
            (Refusal::StaleBucket, _) => {
                reasons.push(format!("{}: the bucket was deleted or changed", node.short()))
            }
            (Refusal::Full(reason), _) => {
                reasons.push(format!("{}: not enough free space: {reason}", node.short()));
            }
            (Refusal::Busy(reason) | Refusal::ClockSkew(reason) | Refusal::Other(reason), _) => {
                reasons.push(reason);
            }
        }
    }
    plan.unwritten(answered, outcome, &reasons.join("; "))
}
