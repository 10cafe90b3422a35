//! Quorum reads. A read fetches the record from one replica and digests from the others, hedges
//! slow requests, and triggers read repair.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::env::metrics;
use crate::replication::copy::digest::Digest;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::held::HeldRow;
use crate::replication::copy::message::{ReplicaReply, ReplicaRequest, RowName, Want};
use crate::replication::copy::table::RowKey;
use crate::types::{FailureCause, NodeId};

use super::Stamps;
use super::level::{Level, Served};
use super::plan::ReplicaPlan;
use super::reading::Reading;

static READS: std::sync::LazyLock<prometheus::IntCounterVec> = std::sync::LazyLock::new(|| {
    metrics::counters(
        "quorate_quorum_reads_total",
        "Number of replicated reads. The outcome label is reached (quorum reached) or unavailable.",
        &["outcome"],
    )
});

/// The successive delays for which a read of a strong row waits for in-flight writes to reach all
/// replicas.
const WRITES_UNDER_WAY: [Duration; 3] =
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
    pub served: Served,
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
pub(super) enum Told {
    Whole(HeldRow),
    Digest(Digest),
    /// The replica has the row, but it is corrupt.
    Damaged(FailureCause),
    Failed(FailureCause),
}

/// Counts a finished read in the metrics.
pub(in crate::replication) fn count_read(read: &Result<ReadReceipt, ReplicationError>) {
    let outcome = if read.is_ok() { "reached" } else { "unavailable" };
    READS.with_label_values(&[outcome]).inc();
}

impl Stamps {
    /// Reads `row` from a quorum of its replicas.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if too few replicas respond. The row is never
    /// reported as absent in that case. Returns [`ReplicationError::Contested`] if only a Paxos
    /// round can determine the current value.
    pub(in crate::replication) async fn read(
        &self,
        row: &RowKey,
        n: usize,
        level: Level,
        want: Want,
    ) -> Result<ReadReceipt, ReplicationError> {
        let mut anew = self.watch_owners();
        loop {
            let read = self.read_once(row, n, level, want).await;
            let is_unread = matches!(read, Err(ReplicationError::Unavailable { .. }));
            if !is_unread || !self.may_begin_anew(&mut anew).await {
                return read;
            }
        }
    }

    async fn read_once(
        &self,
        row: &RowKey,
        n: usize,
        level: Level,
        want: Want,
    ) -> Result<ReadReceipt, ReplicationError> {
        let plan = ReplicaPlan::for_row(&self.layout, row, n, level)?;
        let mut read = Reading::begin(self, &plan, row, want).decided().await;
        for pause in WRITES_UNDER_WAY {
            if !matches!(read, Err(ReplicationError::Contested)) {
                break;
            }
            // An in-flight write resolves the conflict when it reaches all replicas, and a Paxos
            // round would only compete with it.
            self.site.clock.sleep(pause).await;
            read = Reading::begin(self, &plan, row, want).decided().await;
        }
        if !matches!(read, Err(ReplicationError::Contested)) {
            count_read(&read);
        }
        read
    }

    /// Sends a read request to one replica.
    pub(super) fn ask_owner(
        &self,
        owner: NodeId,
        plan: &ReplicaPlan,
        row: &RowKey,
        want: Want,
    ) -> BoxFuture<'static, (NodeId, Told)> {
        let stamps = self.clone();
        let request =
            ReplicaRequest::Read { layout: plan.keepers.epoch().0, row: RowName::of(row), want };
        async move {
            let told = match stamps.ask(owner, &request, Bytes::new()).await {
                Ok((ReplicaReply::Row { record }, inline)) => {
                    Told::Whole(HeldRow { record, inline })
                }
                Ok((ReplicaReply::Digest { digest }, _)) => {
                    Told::Digest(digest.map(serde_bytes::ByteArray::into_array))
                }
                Ok((ReplicaReply::Damaged { reason }, _)) => {
                    Told::Damaged(FailureCause::Corrupt(reason))
                }
                Ok((other, _)) => Told::Failed(FailureCause::Rejected(other.reason())),
                Err(error) => Told::Failed(error.into()),
            };
            (owner, told)
        }
        .boxed()
    }

    /// Returns the local record of `row` if this node is a replica that counts toward quorums. The
    /// record may be stale, so it is only a guess at the current value.
    pub async fn own_copy(&self, row: &RowKey, n: usize) -> Option<HeldRow> {
        let plan = ReplicaPlan::for_row(&self.layout, row, n, Level::Strong).ok()?;
        if !plan.is_owner(self.site.node) || !self.replica.electorates().is_trusted() {
            return None;
        }
        match self.ask_owner(self.site.node, &plan, row, Want::Record).await {
            (_, Told::Whole(held)) => Some(held),
            (_, Told::Digest(_) | Told::Damaged(_) | Told::Failed(_)) => None,
        }
    }
}
