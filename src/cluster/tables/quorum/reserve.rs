//! The requests by which a gateway that is not a replica obtains the version of a write.
//!
//! A replica only *reserves* the version, and the gateway sends the record to all replicas. No write
//! therefore depends on a single node.
//!
//! # Failure handling
//! - *A replica is slow, frozen or dead.* The gateway also asks the next one, and uses the first
//!   response. It releases the other versions, which no node has stored, so the write is applied once.
//! - *No replica responds.* A fallback node reserves the version. It is asked last, because it lacks the
//!   row's earlier writes.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};

use quorate_base::env::{FutureSet, PerNode, deadline_in, metrics, probe, timeout_at};
use quorate_base::types::{FailureCause, NodeId, ReplicaFailures};
use quorate_macros::boxed;
use quorate_network::net::PeerError;

use super::QuorumCoordinator;
use super::plan::ReplicaPlan;
use super::response_times::RequestKind;
use super::write::NewWrite;
use crate::tables::replica::error::{Outcome, ReplicationError};
use crate::tables::replica::hooks::{RowWrite, WritePurpose};
use crate::tables::replica::message::{
    ReplicaReply, ReplicaRequest, ReserveRequest, Ticket, WireRowKey,
};
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::version::Version;

static HEDGES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_hedged_writes_total",
        "Number of requests for a write's version that were sent to an additional node because the \
         first was slow.",
    )
});

type Response = (NodeId, Result<ReplicaReply, PeerError>);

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

/// The requests for the version of one write. Dropping them releases the versions that still arrive.
struct Requests<'a> {
    coordinator: &'a QuorumCoordinator,
    request: ReserveRequest,
    pending: FutureSet<BoxFuture<'static, Response>>,
}

impl Requests<'_> {
    fn send(&mut self, node: NodeId) {
        let coordinator = self.coordinator.clone();
        let request = ReplicaRequest::Reserve(Box::new(self.request.clone()));
        self.pending.push(Box::pin(async move {
            // A reservation waits for no fsync, so it takes as long as a read.
            let timer = coordinator.time_request(node, RequestKind::Read);
            let reply = coordinator.call_replica(node, &request, Bytes::new()).await.map(|it| it.0);
            (node, timer.stop(reply, |reply| matches!(reply, Ok(ReplicaReply::Reserved { .. }))))
        }));
    }
}

impl Drop for Requests<'_> {
    fn drop(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let (coordinator, mut pending) =
            (self.coordinator.clone(), std::mem::take(&mut self.pending));
        let Ok(permit) = Arc::clone(&coordinator.background_permits).try_acquire_owned() else {
            return;
        };
        let (row, ticket) = (self.request.row.clone(), self.request.ticket);
        let release_all = async move {
            let release = ReplicaRequest::Release { row, ticket };
            while let Some((node, reply)) = pending.next().await {
                if matches!(reply, Ok(ReplicaReply::Reserved { .. })) {
                    probe::sometimes("a reserved version is released");
                    // Without the release, the reservation expires.
                    drop(coordinator.call_replica(node, &release, Bytes::new()).await);
                }
            }
            drop(permit);
        };
        self.coordinator.context.tasks.spawn("unused versions", release_all.boxed()).detach();
    }
}

impl QuorumCoordinator {
    /// Returns the record of `write` with a version above `above`, from the first of `candidates` that
    /// responds. After an error, the write has had no effect.
    #[boxed]
    pub(super) async fn obtain_version(
        &self,
        (plan, row): (&ReplicaPlan, &RowKey),
        write: &NewWrite,
        above: Option<&Version>,
        candidates: &[NodeId],
    ) -> Result<Bytes, ReplicationError> {
        let request = ReserveRequest {
            epoch: plan.replica_set.epoch().0,
            row: WireRowKey::of(row),
            n: plan.n,
            begun: write.begun,
            record: write.record.clone(),
            above: above.cloned(),
            ticket: Ticket(self.context.entropy.next_u64()),
        };
        let mut requests = Requests { coordinator: self, request, pending: FutureSet::new() };
        let mut unasked = candidates.iter().copied().peekable();
        let (clock, delay) =
            (&*self.context.clock, self.timeout_for(RequestKind::Read, &plan.owners));
        let fallbacks_at = self.unresponsive_at(clock.monotonic());
        let (mut declines, mut awaited) = (Declines::default(), Vec::new());
        let mut is_overdue = false;
        loop {
            if let Some(node) = unasked.next_if(|_| is_overdue || awaited.is_empty()) {
                HEDGES.inc_by(u64::from(is_overdue));
                awaited.push(node);
                requests.send(node);
            }
            let hedge_at = match unasked.peek().copied() {
                None if awaited.is_empty() => return Err(declines.into_error(self, plan)),
                None => self.deadline(),
                Some(next) if plan.is_owner(next) && self.is_live(next) => {
                    deadline_in(clock, delay)
                }
                Some(_) => deadline_in(clock, delay).max(fallbacks_at),
            };
            let response = timeout_at(clock, hedge_at, requests.pending.next()).await.flatten();
            is_overdue = response.is_none();
            let Some((node, reply)) = response else { continue };
            match classify(reply)? {
                Ok(record) => {
                    for overtaken in awaited.iter().take_while(|it| **it != node) {
                        self.record_lag(*overtaken, RequestKind::Read);
                    }
                    return Ok(record);
                }
                Err(declined) => declines.push(node, declined),
            }
            awaited.retain(|it| *it != node);
        }
    }

    /// Reserves a version for a gateway.
    #[boxed]
    pub(super) async fn serve_reservation(&self, request: ReserveRequest) -> ReplicaReply {
        let ReserveRequest { epoch, row, n, begun, record, above, ticket } = request;
        let (row, purpose, inline) = (&row.key(), WritePurpose::Client { begun }, &Bytes::new());
        let (partition, epoch) = match self.locate(epoch, row) {
            Ok((partition, replicas)) => (partition, Some(replicas.epoch())),
            Err(reply) => return reply,
        };
        let write = RowWrite { row, partition, n, purpose, record: &record, inline, epoch };
        // With a single replica, no other node has to accept this node's timestamps.
        let is_accepted = || if n > 1 { self.context.check_own_timestamps() } else { Ok(()) };
        let reserved = match self.context.check_clock().and_then(|()| is_accepted()) {
            Ok(()) => self.replica.reserve_version(write, above.as_ref(), ticket).await,
            Err(error) => Err(error),
        };
        match reserved {
            Ok(record) => ReplicaReply::Reserved { record },
            Err(ReplicationError::Moved) => self.stale_layout_reply(row.table, partition),
            Err(ReplicationError::StaleBucket) => ReplicaReply::StaleBucket,
            Err(ReplicationError::Full(reason)) => ReplicaReply::Full { reason },
            Err(ReplicationError::Busy(reason)) => ReplicaReply::Busy { reason },
            Err(ReplicationError::ClockSkew(reason)) => ReplicaReply::ClockSkew { reason },
            Err(ReplicationError::Rejected(reason)) => ReplicaReply::Rejected { reason },
            Err(ReplicationError::TooLate(reason)) => ReplicaReply::TooLate { reason },
            Err(error) => ReplicaReply::Refused { reason: error.to_string() },
        }
    }

    /// Releases a version that a gateway did not use.
    pub(super) fn serve_release(&self, row: &RowKey, ticket: Ticket) -> ReplicaReply {
        if let Some(layout) = self.layout.current() {
            self.replica.release_version(row.table, &row.stored(row.partition(&layout)), ticket);
        }
        ReplicaReply::Released
    }
}

/// Returns the versioned record, or the reason to ask another node. Fails if all nodes would decline.
fn classify(
    reply: Result<ReplicaReply, PeerError>,
) -> Result<Result<Bytes, Declined>, ReplicationError> {
    let error = match reply {
        Ok(ReplicaReply::Reserved { record }) => return Ok(Ok(record)),
        Ok(ReplicaReply::StaleBucket) => return Err(ReplicationError::StaleBucket),
        Ok(ReplicaReply::Rejected { reason }) => return Err(ReplicationError::Rejected(reason)),
        Ok(ReplicaReply::TooLate { reason }) => ReplicationError::TooLate(reason),
        Ok(ReplicaReply::Full { reason }) => ReplicationError::Full(reason),
        Ok(ReplicaReply::Busy { reason }) => ReplicationError::Busy(reason),
        Ok(ReplicaReply::ClockSkew { reason }) => ReplicationError::ClockSkew(reason),
        Ok(other) => return Ok(Err(Declined::NotAccepted(FailureCause::Rejected(other.reason())))),
        Err(error) => return Ok(Err(Declined::NotAccepted(error.into()))),
    };
    Ok(Err(Declined::Failed(error)))
}
