//! Resolution of contested rows. When a promise or a fence blocks the value that other replicas
//! hold, a new Paxos round rewrites the row.

use std::time::Duration;

use futures_util::FutureExt;

use crate::env::mutation::{Mutation, is_planted};
use crate::env::{NextStep, Step, Worker};
use crate::replication::ballots::{Coordinator, SETTLED};
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::noted_rows::Contested;
use crate::replication::copy::regime::Regime;
use crate::replication::copy::table::RowKey;

/// The delay before a failed resolution is retried.
const TRY_AGAIN: Duration = Duration::from_secs(2);

impl Coordinator {
    /// Returns the worker that resolves the rows that anti-entropy could not repair.
    pub(super) fn settler(&self) -> Worker {
        let step: Step<Self> = |coordinator| coordinator.settle_all().map(Some).boxed();
        Worker::new("settling", self.replica.contested.once_noted(), self.clone(), step)
            .counting("rows", || SETTLED.get())
    }

    async fn settle_all(&self) -> NextStep {
        let contested = &self.replica.contested;
        let mut left = Ok(());
        for (row, about) in contested.all() {
            match self.settle(&row, about).await {
                Ok(()) => contested.forget(&row),
                Err(error) => {
                    tracing::debug!(%error, "deferred the resolution of a contested row");
                    left = Err(error);
                }
            }
        }
        contested.next(TRY_AGAIN).telling(&left)
    }

    async fn settle(&self, row: &RowKey, about: Contested) -> Result<(), ReplicationError> {
        if is_planted(Mutation::NeverSettled) {
            return Ok(());
        }
        // If the bucket no longer uses Paxos, the next exchange repairs the row like any other.
        let regime = self.replica.regime(row.table, &row.routing);
        if matches!(regime, Regime::Unknown | Regime::Rounds(_)) {
            self.renew(row, usize::from(about.n), about.tombstone).await?;
        }
        // The next exchange delivers the rewritten value to the remaining replicas.
        self.parted.note(about.partition);
        Ok(())
    }
}
