//! Replication of a record to a single replica, and the classification of its response.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use quorate_macros::boxed;

use crate::tables::replica::error::{Outcome, ReplicationError};
use crate::tables::replica::hooks::WritePurpose;
use crate::tables::replica::message::{QuorumStatus, ReplicaReply, ReplicaRequest, WireRowKey};
use crate::tables::replica::replica_set::ReplicaSet;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::version::Version;
use quorate_base::env::{PerNode, metrics, probe};
use quorate_base::types::{FailureCause, NodeId, ReplicaFailures};
use quorate_network::net::PeerError;

use super::QuorumCoordinator;
use super::fanout::{Payload, QuorumFailure, WriteResponse};
use super::plan::{PeerView, ReplicaPlan};
use super::response_times::RequestKind;
use super::tally::WriteAnswer;
use super::write::NewWrite;

static FALLBACK_WRITES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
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
    /// The replica stored exactly the written record.
    Exact,
    /// The replica did not confirm the write.
    Rejection(Rejection),
}

/// The reason that a replica did not confirm a write.
#[derive(Debug)]
pub(super) enum Rejection {
    StaleBucket,
    Full(String),
    Busy(String),
    ClockSkew(String),
    StaleLayout(String),
    Other(FailureCause),
}

/// A versioned record to be sent to the replicas of its row.
pub(super) struct VersionedRow {
    pub(super) coordinator: QuorumCoordinator,
    pub(super) plan: ReplicaPlan,
    pub(super) row: RowKey,
    pub(super) write: NewWrite,
}

impl Payload for VersionedRow {
    type Remark = Remark;

    const HEARS_ALL: bool = true;

    fn bring(
        &self,
        node: NodeId,
        instead_of: Option<NodeId>,
    ) -> BoxFuture<'static, WriteResponse<Remark>> {
        let begun = self.write.begun;
        let purpose = match instead_of {
            None => WritePurpose::Client { begun },
            Some(replica) => {
                FALLBACK_WRITES.inc();
                probe::sometimes("a fallback node replaces a replica");
                WritePurpose::Hinted { owner: replica, begun }
            }
        };
        let bytes =
            RowBytes { record: self.write.record.clone(), inline: self.write.inline.clone() };
        self.coordinator.send_row(node, &self.plan, &self.row, bytes, purpose)
    }

    fn may_go_elsewhere(remark: &Remark) -> bool {
        !matches!(remark, Remark::Rejection(Rejection::StaleBucket | Rejection::ClockSkew(_)))
    }

    fn catch_up_after(&self, response: &WriteResponse<Remark>) -> Option<BoxFuture<'static, ()>> {
        let is_behind = matches!(
            response.remark,
            Some(Remark::Rejection(
                Rejection::StaleLayout(_) | Rejection::Other(FailureCause::Rebuilding)
            ))
        );
        // A fallback node replaces a silent replica sooner.
        (is_behind && self.plan.fallbacks.is_empty())
            .then(|| self.coordinator.catch_up_of(response.node, &self.plan, &self.row))
    }
}

/// A record and its inline bytes.
pub(super) struct RowBytes {
    pub(super) record: Bytes,
    pub(super) inline: Bytes,
}

impl QuorumCoordinator {
    /// Sends a record to one node's replica.
    pub(super) fn send_row(
        &self,
        node: NodeId,
        plan: &ReplicaPlan,
        row: &RowKey,
        RowBytes { record, inline }: RowBytes,
        purpose: WritePurpose,
    ) -> BoxFuture<'static, WriteResponse<Remark>> {
        let coordinator = self.clone();
        let (layout, row, n) = (plan.replica_set.epoch().0, WireRowKey::of(row), plan.n);
        let request = ReplicaRequest::Write { layout, row, n, purpose, record };
        async move {
            let timer = coordinator.time_request(node, RequestKind::Write);
            let (answer, remark) = match coordinator.call_replica(node, &request, inline).await {
                Ok((reply, _)) => classify_reply(reply),
                Err(error) => classify_failure(error),
            };
            let answer = timer.stop(answer, |answer| *answer == WriteAnswer::Durable);
            WriteResponse { node, answer, remark }
        }
        .boxed()
    }

    /// Sends a versioned record to one peer and waits until it is durable there.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] with the peer's reason.
    #[boxed]
    pub async fn replicate(
        &self,
        peer: NodeId,
        row: &RowKey,
        n: u8,
        record: Bytes,
    ) -> Result<(), ReplicationError> {
        let layout = self.request_layout()?;
        let replica_set = ReplicaSet::of_rows(&layout, row.table, row.partition(&layout));
        let (layout, row, purpose) =
            (replica_set.epoch().0, WireRowKey::of(row), WritePurpose::Repair);
        let request = ReplicaRequest::Write { layout, row, n, purpose, record };
        let (outcome, reason) = match self.call_replica(peer, &request, Bytes::new()).await {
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
pub(super) const fn rebuilding_remark() -> Remark {
    Remark::Rejection(Rejection::Other(FailureCause::Rebuilding))
}

fn classify_reply(reply: ReplicaReply) -> (WriteAnswer, Option<Remark>) {
    let rejection = match reply {
        ReplicaReply::Written { quorum_status: QuorumStatus::Rebuilding, .. } => {
            return (WriteAnswer::Uncertain, Some(rebuilding_remark()));
        }
        ReplicaReply::Written { exact: true, .. } => {
            return (WriteAnswer::Durable, Some(Remark::Exact));
        }
        ReplicaReply::Written { newer, .. } => {
            return (WriteAnswer::Durable, newer.map(Remark::Newer));
        }
        ReplicaReply::StaleBucket => Rejection::StaleBucket,
        ReplicaReply::Full { reason } => Rejection::Full(reason),
        ReplicaReply::Busy { reason } => Rejection::Busy(reason),
        ReplicaReply::ClockSkew { reason } => Rejection::ClockSkew(reason),
        reply @ ReplicaReply::StaleLayout { .. } => Rejection::StaleLayout(reply.reason()),
        ReplicaReply::Refused { reason } => Rejection::Other(FailureCause::Rejected(reason)),
        other => {
            let rejection = Rejection::Other(FailureCause::Failed(other.reason()));
            return (WriteAnswer::Uncertain, Some(Remark::Rejection(rejection)));
        }
    };
    (WriteAnswer::NotDone, Some(Remark::Rejection(rejection)))
}

fn classify_failure(error: PeerError) -> (WriteAnswer, Option<Remark>) {
    let answer =
        if error.certainly_not_done() { WriteAnswer::NotDone } else { WriteAnswer::Uncertain };
    (answer, Some(Remark::Rejection(Rejection::Other(error.into()))))
}

/// Returns the client's error for a write that did not reach its quorum.
pub(super) fn quorum_error(
    plan: &ReplicaPlan,
    peers: &dyn PeerView,
    failure: QuorumFailure<Remark>,
) -> ReplicationError {
    let QuorumFailure { outcome, answers } = failure;
    let answered =
        answers.iter().filter(|response| response.answer == WriteAnswer::Durable).count();
    // The caller repeats the write with the changed bucket, so no other rejection may hide this one.
    let is_stale = |it: &WriteResponse<Remark>| {
        matches!(it.remark, Some(Remark::Rejection(Rejection::StaleBucket)))
    };
    if outcome == Outcome::None && answers.iter().any(is_stale) {
        return ReplicationError::StaleBucket;
    }
    let mut failures = ReplicaFailures::default();
    for WriteResponse { node, remark, .. } in answers {
        let Some(Remark::Rejection(rejection)) = remark else { continue };
        let name = || peers.name_of(node);
        let cause = match (rejection, outcome) {
            (Rejection::Full(reason), Outcome::None) => return ReplicationError::Full(reason),
            (Rejection::Busy(reason), Outcome::None) => {
                return ReplicationError::Busy(reason).with_node_name(name);
            }
            (Rejection::ClockSkew(reason), Outcome::None) => {
                return ReplicationError::ClockSkew(reason).with_node_name(name);
            }
            (Rejection::StaleBucket, _) => {
                FailureCause::Rejected("the bucket was deleted or changed".to_owned())
            }
            (Rejection::Full(reason), _) => FailureCause::DiskFull(reason),
            (
                Rejection::Busy(reason)
                | Rejection::ClockSkew(reason)
                | Rejection::StaleLayout(reason),
                _,
            ) => FailureCause::Rejected(reason),
            (Rejection::Other(cause), _) => cause,
        };
        failures.push(node, cause);
    }
    plan.write_error(answered, outcome, &failures.render(&peers.names()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_base::ring::{Capacity, Layout, Member, Partition, PartitionCount};
    use quorate_base::types::{ClusterId, NodeId, Zone};

    use super::{
        Outcome, PeerView, QuorumFailure, Rejection, Remark, ReplicaPlan, ReplicationError,
        WriteAnswer, WriteResponse, quorum_error,
    };
    use crate::membership::Liveness;
    use crate::tables::quorum::level::Level;

    struct HealthyPeers;

    impl PeerView for HealthyPeers {
        fn liveness(&self, _: NodeId) -> Liveness {
            Liveness::Up
        }
        fn takes_writes(&self, _: NodeId) -> bool {
            true
        }
        fn are_idle(&self) -> bool {
            false
        }
        fn names(&self) -> BTreeMap<NodeId, String> {
            BTreeMap::new()
        }
        fn round_trip_micros(&self, _: NodeId) -> u64 {
            0
        }
    }

    /// Returns the error of a write whose second rejection reports a changed bucket.
    fn error_after(first: Rejection, outcome: Outcome) -> ReplicationError {
        let nodes = [1, 2, 3].map(|number| NodeId::from_bytes([number; 16]));
        let member =
            |node| Member { node, zone: Zone::new("a"), capacity: Capacity(1), tags: Vec::new() };
        let (cluster, partitions) =
            (ClusterId::from_bytes([9; 16]), PartitionCount::new(16).unwrap());
        let layout = Layout::first(cluster, partitions, nodes.map(member).into()).unwrap();
        let plan = ReplicaPlan::for_partition(&layout, Partition(0), 3, Level::Strict).unwrap();
        let reject = |node, rejection| WriteResponse {
            node,
            answer: WriteAnswer::NotDone,
            remark: Some(Remark::Rejection(rejection)),
        };
        let answers = vec![reject(nodes[0], first), reject(nodes[1], Rejection::StaleBucket)];
        quorum_error(&plan, &HealthyPeers, QuorumFailure { outcome, answers })
    }

    #[test]
    fn changed_bucket_is_reported_before_an_earlier_rejection() {
        for rejection in [Rejection::Busy, Rejection::Full, Rejection::ClockSkew] {
            let error = error_after(rejection(String::new()), Outcome::None);

            assert!(matches!(error, ReplicationError::StaleBucket), "{error:?}");
        }
    }

    #[test]
    fn changed_bucket_does_not_hide_an_unknown_outcome() {
        let error = error_after(Rejection::Busy(String::new()), Outcome::Unknown);

        assert!(matches!(error, ReplicationError::Unavailable { outcome: Outcome::Unknown, .. }));
    }
}
