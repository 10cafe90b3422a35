//! What clients' requests are made of: reads, writes and scans at any level. Stamps serve them, but where rounds
//! of ballots decide.

use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::env::{metrics, probe};
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::message::Want;
use crate::replication::copy::regime::{Regime, era_of};
use crate::replication::copy::stored::record_in;
use crate::replication::copy::table::RowKey;
use crate::replication::stamps::level::Level;
use crate::replication::stamps::{
    CoordinatorParts, HeldBy, NewWrite, ReadReceipt, RowReader, ScanPage, ScanQuery, Stamps,
    WriteReceipt, count_read,
};

use super::operation::{Question, Resolution, Resolved, Wanted};
use super::rounds::Rounds;

pub(in crate::replication) static SETTLED: LazyLock<prometheus::IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "quorate_strong_settled_total",
        "Rows of strong buckets on which owners disagreed, settled by a round.",
    )
});

/// Coordinates requests of this node's clients. Cheap to clone.
///
/// It does all that [`Stamps`] do, and lets rounds of ballots decide besides.
#[derive(Clone)]
pub struct Coordinator {
    stamps: Stamps,
    /// What its rounds share.
    pub(super) rounds: Arc<Rounds>,
}

impl Deref for Coordinator {
    type Target = Stamps;

    fn deref(&self) -> &Stamps {
        &self.stamps
    }
}

impl Coordinator {
    /// The coordinator of these parts.
    #[must_use]
    pub fn new(parts: CoordinatorParts) -> Self {
        let stamps = Stamps::new(parts);
        let rounds = Rounds::new(stamps.site.node, stamps.site.boot);
        Self { stamps, rounds }
    }

    /// Writes a record to the owners of `row`, or, at sloppy levels, to those who stand in for
    /// owners that are away.
    ///
    /// # Errors
    /// [`ReplicationError::Unavailable`] with what is known of the outcome.
    pub async fn write(
        &self,
        row: &RowKey,
        write: NewWrite,
    ) -> Result<WriteReceipt, ReplicationError> {
        match write.level == Level::Strong && row.table.has_rounds() {
            true => self.write_by_round(row, write).await,
            false => self.stamps.write(row, write).await,
        }
    }

    /// Writes a record by rounds, whatever stands.
    async fn write_by_round(
        &self,
        row: &RowKey,
        write: NewWrite,
    ) -> Result<WriteReceipt, ReplicationError> {
        let epoch = self.replica.schema(row.table)?.facts(&write.record)?.bucket_epoch;
        let question = Question {
            n: write.n,
            era: era_of(epoch.unwrap_or_default()),
            begun: write.begun,
            wanted: Wanted::Write(write.record, write.inline),
            tombstone: Bytes::new(),
        };
        let Resolved { resolution, served } = self.resolve(row, question).await?;
        match resolution {
            Resolution::Written(record) => Ok(WriteReceipt { record, served }),
            Resolution::Mismatch(_) | Resolution::Read(_) => Err(ReplicationError::Contested),
        }
    }

    /// Reads `row` from a quorum of its owners. Where these differ in what rounds decide, one writes the latest
    /// value anew before anybody is told of it (R8).
    ///
    /// # Errors
    /// [`ReplicationError::Unavailable`] if too few answer: never "absent" for "cannot know".
    pub async fn read(
        &self,
        row: &RowKey,
        n: usize,
        level: Level,
        want: Want,
    ) -> Result<ReadReceipt, ReplicationError> {
        let read = self.stamps.read(row, n, level, want).await;
        if !matches!(read, Err(ReplicationError::Contested)) {
            return read;
        }
        let read = self.read_by_round(row, n, Wanted::Read, Bytes::new()).await;
        count_read(&read);
        read
    }

    /// Lets a round write the latest value of a row anew on all owners, or `tombstone` if there is none.
    pub(in crate::replication) async fn renew(
        &self,
        row: &RowKey,
        n: usize,
        tombstone: Bytes,
    ) -> Result<(), ReplicationError> {
        self.read_by_round(row, n, Wanted::Renewed, tombstone).await.map(drop)
    }

    /// Reads a row by a round: what is told is on a majority of the owners.
    async fn read_by_round(
        &self,
        row: &RowKey,
        n: usize,
        wanted: Wanted,
        tombstone: Bytes,
    ) -> Result<ReadReceipt, ReplicationError> {
        let era = match self.replica.regime(row.table, &row.routing) {
            // A plain write of before must not come between the question and the answer.
            Regime::Rounds(era) => era.max(self.era_here(row).await?),
            _ => self.era_here(row).await?,
        };
        let question = Question { n, era, begun: self.site.now(), wanted, tombstone };
        let Resolved { resolution, served } = self.resolve(row, question).await?;
        SETTLED.inc();
        probe::sometimes("a round settles what a read found");
        match resolution {
            Resolution::Read(held) => Ok(ReadReceipt {
                record: held.record,
                inline: held.inline,
                held_by: HeldBy::Quorum,
                served,
            }),
            Resolution::Written(_) | Resolution::Mismatch(_) => Err(ReplicationError::Contested),
        }
    }

    /// The era of what this node holds of a row: a round of an earlier one is refused. If it is too early
    /// the refusals tell.
    async fn era_here(&self, row: &RowKey) -> Result<u32, ReplicationError> {
        let stored = row.stored(row.partition(&*self.layout()?));
        let held = self.replica.rows.fetch(row.table.family(), &stored).await?;
        let schema = self.replica.schema(row.table)?;
        let version = held.and_then(|held| schema.version_of(record_in(&held)));
        Ok(version.map_or(0, |version| version.ballot().era))
    }

    /// Scans one page.
    ///
    /// # Errors
    /// [`ReplicationError::Unavailable`] if a slice has no quorum.
    pub async fn scan(&self, query: &ScanQuery) -> Result<ScanPage, ReplicationError> {
        self.stamps.scan(query, self).await
    }
}

impl RowReader for Coordinator {
    fn read_row<'a>(
        &'a self,
        row: &'a RowKey,
        query: &'a ScanQuery,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ReplicationError>> {
        let read = self.read(row, query.n, query.level, Want::Record);
        read.map(|read| read.map(|receipt| receipt.record)).boxed()
    }
}
