//! The entry point for reads, writes and scans at every consistency level. Requests take the quorum
//! path unless Paxos has to decide the row.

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
        "Number of Paxos rounds that resolved a row of a strong bucket on which the replicas \
         disagreed.",
    )
});

/// The coordinator for requests from this node's clients. It is cheap to clone.
///
/// It offers all operations of [`Stamps`] and adds the Paxos path.
#[derive(Clone)]
pub struct Coordinator {
    stamps: Stamps,
    /// The state shared by all Paxos rounds on this node.
    pub(super) rounds: Arc<Rounds>,
}

impl Deref for Coordinator {
    type Target = Stamps;

    fn deref(&self) -> &Stamps {
        &self.stamps
    }
}

impl Coordinator {
    /// Creates a coordinator.
    #[must_use]
    pub fn new(parts: CoordinatorParts) -> Self {
        let stamps = Stamps::new(parts);
        let rounds = Rounds::new(stamps.site.node, stamps.site.boot);
        Self { stamps, rounds }
    }

    /// Writes a record to the replicas of `row`. At sloppy consistency levels, fallback nodes take
    /// the place of unreachable replicas.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`], which states whether the write may have taken
    /// effect.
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

    /// Writes a record unconditionally through Paxos.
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

    /// Reads `row` from a quorum of its replicas. If the replicas disagree on a row that Paxos
    /// decides, a round writes the latest value back before it is returned (R8).
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if too few replicas respond. The row is never
    /// reported as absent in that case.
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

    /// Runs a Paxos round that rewrites the latest value of a row on all replicas. The round writes
    /// `tombstone` if the row has no value.
    pub(in crate::replication) async fn renew(
        &self,
        row: &RowKey,
        n: usize,
        tombstone: Bytes,
    ) -> Result<(), ReplicationError> {
        self.read_by_round(row, n, Wanted::Renewed, tombstone).await.map(drop)
    }

    /// Reads a row through a Paxos round. The returned value is stored on a majority of the
    /// replicas.
    async fn read_by_round(
        &self,
        row: &RowKey,
        n: usize,
        wanted: Wanted,
        tombstone: Bytes,
    ) -> Result<ReadReceipt, ReplicationError> {
        let era = match self.replica.regime(row.table, &row.routing) {
            // Use the current bucket epoch, so that a last-write-wins write from an earlier epoch
            // cannot take effect during the read.
            Regime::Rounds(era) => era.max(self.era_here(row).await?),
            _ => self.era_here(row).await?,
        };
        let question = Question { n, era, begun: self.site.now(), wanted, tombstone };
        let Resolved { resolution, served } = self.resolve(row, question).await?;
        SETTLED.inc();
        probe::sometimes("a Paxos round resolves a read conflict");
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

    /// Returns the bucket epoch of the local record of a row. Replicas reject rounds from earlier
    /// epochs. If the returned epoch is too old, their rejections report the newer epoch.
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
    /// Returns [`ReplicationError::Unavailable`] if a slice cannot be read from a quorum.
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
