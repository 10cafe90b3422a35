//! Resolution of contested rows. A row is contested if this node cannot accept the value that other
//! replicas hold, because of a Paxos promise or the partition's fence. A new Paxos round then
//! rewrites the row.

use std::time::Duration;

use futures_util::FutureExt;

use crate::tables::paxos::Voters;
use crate::tables::paxos::{CONFLICTS_RESOLVED, Coordinator};
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::mode::ReplicationMode;
use crate::tables::replica::repair_queue::ContestedRow;
use crate::tables::replica::row_key::RowKey;
use quorate_base::env::{NextStep, Step, Worker, log};
use quorate_base::ring::Partition;

/// The delay before a failed resolution is retried.
const RETRY_DELAY: Duration = Duration::from_secs(2);

impl Coordinator {
    /// Returns the worker that resolves the rows that anti-entropy could not repair.
    pub(super) fn contested_row_worker(&self) -> Worker {
        let step: Step<Self> = |coordinator| coordinator.resolve_contested_rows().map(Some).boxed();
        Worker::new("settling", self.replica.contested_rows.when_enqueued(), self.clone(), step)
            .counting("rows", || CONFLICTS_RESOLVED.get())
    }

    async fn resolve_contested_rows(&self) -> NextStep {
        let contested = &self.replica.contested_rows;
        let mut result = Ok(());
        for (row, details) in contested.all() {
            if self.blocks_own_join(&row, &details) {
                continue;
            }
            match self.resolve_contested_row(&row, details, Voters::WithoutSpare).await {
                Ok(()) => contested.remove(&row),
                Err(error) => {
                    log::debug!(%error, "deferred the resolution of a contested row");
                    result = Err(error);
                }
            }
        }
        contested.next(RETRY_DELAY).with_error_of(&result)
    }

    /// Returns whether the row is left to this node's catch-up, which needs fewer live replicas.
    fn blocks_own_join(&self, row: &RowKey, details: &ContestedRow) -> bool {
        self.plan_before_join(row, details.n.into()).is_some()
    }

    /// Returns the contested rows that the catch-up of `partition` must rewrite.
    pub(super) fn rows_blocking_join(&self, partition: Partition) -> Vec<(RowKey, ContestedRow)> {
        let mut rows = self.replica.contested_rows.all();
        rows.retain(|(row, it)| it.partition == partition && self.blocks_own_join(row, it));
        rows
    }

    /// Rewrites those rows among the previous replicas. Only the catch-up of `partition` may call this
    /// function, and it must then merge all its sources again. That merge finds any row that failed.
    pub(super) async fn unblock_join(&self, partition: Partition) {
        for (row, details) in self.rows_blocking_join(partition) {
            let rewritten = self.resolve_contested_row(&row, details, Voters::Previous).await;
            self.replica.contested_rows.remove(&row);
            if let Err(error) = rewritten {
                return log::debug!(%error, "failed to rewrite a row that blocks a join");
            }
        }
    }

    async fn resolve_contested_row(
        &self,
        row: &RowKey,
        details: ContestedRow,
        voters: Voters,
    ) -> Result<(), ReplicationError> {
        // If the bucket no longer uses Paxos, the next exchange repairs the row like any other.
        let mode = self.replica.replication_mode(row.table, &row.routing);
        if matches!(mode, ReplicationMode::Unknown | ReplicationMode::Rounds(_)) {
            self.rewrite_among(voters, row, usize::from(details.n), details.tombstone).await?;
        }
        Ok(())
    }
}
