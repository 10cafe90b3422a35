//! Quorum reads. A read fetches the record from one replica and digests from the others, hedges
//! slow requests, and triggers read repair.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use quorate_macros::boxed;

use crate::tables::replica::digest::Digest;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::{ReadDetail, ReplicaReply, ReplicaRequest, WireRowKey};
use crate::tables::replica::read::RowContents;
use crate::tables::replica::row_key::RowKey;
use quorate_base::env::{PerNode, metrics};
use quorate_base::types::{FailureCause, NodeId};

use super::QuorumCoordinator;
use super::level::{Level, ServiceLevel};
use super::plan::ReplicaPlan;
use super::read_state::QuorumRead;
use super::response_times::RequestKind;

static READS: PerNode<prometheus::IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_quorum_reads_total",
        "Number of replicated reads. The outcome label is reached (quorum reached) or unavailable.",
        &["outcome"],
    )
});

/// The delays between the attempts to read a row at consistency level `strong`. They give in-flight
/// writes time to reach all replicas.
const CONFLICT_RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(2), Duration::from_millis(8), Duration::from_millis(30)];

/// The result of a read that reached its quorum.
#[derive(Clone, Debug)]
pub struct ReadReceipt {
    /// The record merged from all responses, or `None` if a quorum reports that it does not exist.
    pub record: Option<Bytes>,
    /// The inline bytes, if they were requested.
    pub inline: Bytes,
    /// How widely the record is known to be replicated.
    pub held_by: HeldBy,
    /// The consistency level achieved, and whether service was degraded.
    pub served: ServiceLevel,
}

impl ReadReceipt {
    /// Marks the result of a read from only half of the replicas.
    pub(in crate::tables) fn of_half(self) -> Self {
        Self {
            held_by: HeldBy::Minority,
            served: ServiceLevel { degraded: true, ..self.served },
            ..self
        }
    }
}

/// How widely the result of a read is known to be replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldBy {
    /// A quorum of replicas holds the record, so it survives node failures.
    Quorum,
    /// The record is not known to be on a quorum, for example because it was merged from differing
    /// responses. It may exist on only one replica.
    Minority,
}

/// One replica's response to a read.
pub(super) enum ReadResponse {
    Full(RowContents),
    Digest(Digest),
    /// The replica has the row, but it is corrupt.
    Corrupt(FailureCause),
    Failed(FailureCause),
}

/// Counts a finished read in the metrics.
pub(in crate::tables) fn count_read(read: &Result<ReadReceipt, ReplicationError>) {
    static REACHED: PerNode<prometheus::IntCounter> =
        PerNode::new(|| READS.with_label_values(&["reached"]));
    match read {
        Ok(_) => REACHED.inc(),
        Err(_) => READS.with_label_values(&["unavailable"]).inc(),
    }
}

impl QuorumCoordinator {
    /// Reads `row` from a quorum of its replicas.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if too few replicas respond. The row is never
    /// reported as absent in that case. Returns [`ReplicationError::Contested`] if only a Paxos
    /// round can determine the current value.
    pub(in crate::tables) async fn read(
        &self,
        row: &RowKey,
        n: usize,
        level: Level,
        want: ReadDetail,
    ) -> Result<ReadReceipt, ReplicationError> {
        let mut retry = self.new_retry_state();
        loop {
            let read = self.read_once(row, n, level, want).await;
            let is_unavailable = matches!(read, Err(ReplicationError::Unavailable { .. }));
            if !is_unavailable || !self.should_retry(&mut retry).await {
                return read;
            }
        }
    }

    async fn read_once(
        &self,
        row: &RowKey,
        n: usize,
        level: Level,
        want: ReadDetail,
    ) -> Result<ReadReceipt, ReplicationError> {
        let plan = ReplicaPlan::for_row(&self.layout, row, n, level)?;
        let half = self.surviving_half(row.table, &plan);
        let (is_half, plan) = (half.is_some(), half.unwrap_or(plan));
        let mut read = QuorumRead::start(self, &plan, row, want).run().await;
        for pause in CONFLICT_RETRY_DELAYS {
            if !matches!(read, Err(ReplicationError::Contested)) {
                break;
            }
            // An in-flight write resolves the conflict when it reaches all replicas, and a Paxos
            // round would only compete with it.
            self.context.clock.sleep(pause).await;
            read = QuorumRead::start(self, &plan, row, want).run().await;
        }
        if !matches!(read, Err(ReplicationError::Contested)) {
            count_read(&read);
        }
        if is_half { read.map(ReadReceipt::of_half) } else { read }
    }

    /// Sends a read request to one replica.
    pub(super) fn read_replica(
        &self,
        replica: NodeId,
        plan: &ReplicaPlan,
        row: &RowKey,
        want: ReadDetail,
    ) -> BoxFuture<'static, (NodeId, ReadResponse)> {
        let coordinator = self.clone();
        let request = ReplicaRequest::Read {
            layout: plan.replica_set.epoch().0,
            row: WireRowKey::of(row),
            want,
        };
        async move {
            let timer = coordinator.time_request(replica, RequestKind::Read);
            let reply = coordinator.call_replica(replica, &request, Bytes::new()).await;
            let response = match timer.stop(reply, Result::is_ok) {
                Ok((ReplicaReply::Row { record }, inline)) => {
                    ReadResponse::Full(RowContents { record, inline })
                }
                Ok((ReplicaReply::Digest { digest }, _)) => {
                    ReadResponse::Digest(digest.map(serde_bytes::ByteArray::into_array))
                }
                Ok((ReplicaReply::Damaged { reason }, _)) => {
                    ReadResponse::Corrupt(FailureCause::Corrupt(reason))
                }
                Ok((other, _)) => ReadResponse::Failed(FailureCause::Rejected(other.reason())),
                Err(error) => ReadResponse::Failed(error.into()),
            };
            (replica, response)
        }
        .boxed()
    }

    /// Returns the local record of `row` if this node is a replica that counts toward quorums. The
    /// record may be stale, so it is only a guess at the current value.
    #[boxed]
    pub async fn own_copy(&self, row: &RowKey, n: usize) -> Option<RowContents> {
        let plan = ReplicaPlan::for_row(&self.layout, row, n, Level::Strong).ok()?;
        if !plan.is_owner(self.context.node) || !self.replica.voter_state().is_trusted() {
            return None;
        }
        match self.read_replica(self.context.node, &plan, row, ReadDetail::Record).await {
            (_, ReadResponse::Full(contents)) => Some(contents),
            (_, ReadResponse::Digest(_) | ReadResponse::Corrupt(_) | ReadResponse::Failed(_)) => {
                None
            }
        }
    }
}
