//! The entry point for reads, writes and scans at every consistency level. Requests take the quorum
//! path unless Paxos has to decide the row.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use quorate_macros::boxed;

use crate::tables::quorum::level::Level;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::quorum::{
    CoordinatorParts, HeldBy, NewWrite, QuorumCoordinator, ReadReceipt, RowReader, ScanGaps,
    ScanPage, ScanQuery, WriteReceipt, count_read,
};
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::ReadDetail;
use crate::tables::replica::mode::{ReplicationMode, era_of};
use crate::tables::replica::read::check_inline;
use crate::tables::replica::row_format::record_in;
use crate::tables::replica::row_key::RowKey;
use quorate_base::env::{PerNode, deadline_in, metrics, probe, timeout_at};
use quorate_base::ring::ScanRange;

use super::operation::{OperationKind, PaxosOperation, PaxosReceipt, Resolution};
use super::resolve::Voters;
use super::state::PaxosState;

pub(in crate::tables) static CONFLICTS_RESOLVED: PerNode<prometheus::IntCounter> =
    PerNode::new(|| {
        metrics::counter(
            "quorate_strong_settled_total",
            "Number of Paxos rounds that resolved a row of a strong bucket on which the replicas \
         disagreed.",
        )
    });

/// The coordinator for requests from this node's clients. It is cheap to clone.
///
/// It offers all operations of [`QuorumCoordinator`] and adds the Paxos path.
#[derive(Clone)]
pub struct Coordinator {
    quorum: QuorumCoordinator,
    /// The state shared by all Paxos rounds on this node.
    pub(super) paxos_state: Arc<PaxosState>,
}

impl Deref for Coordinator {
    type Target = QuorumCoordinator;

    fn deref(&self) -> &QuorumCoordinator {
        &self.quorum
    }
}

impl Coordinator {
    /// Creates a coordinator.
    #[must_use]
    pub fn new(parts: CoordinatorParts) -> Self {
        let quorum = QuorumCoordinator::new(parts);
        let paxos_state = PaxosState::new(quorum.context.node, quorum.context.boot);
        Self { quorum, paxos_state }
    }

    /// Writes a record to the replicas of `row`. At sloppy consistency levels, fallback nodes take
    /// the place of unreachable replicas.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`], which states whether the write may have taken
    /// effect.
    #[boxed]
    pub async fn write(
        &self,
        row: &RowKey,
        write: NewWrite,
    ) -> Result<WriteReceipt, ReplicationError> {
        match write.level == Level::Strong && row.table.has_rounds() {
            true => self.write_with_paxos(row, write).await,
            false => self.quorum.write(row, write).await.map(|(receipt, _)| receipt),
        }
    }

    /// Works like [`Coordinator::write`] for a row of the uploads table. [`HeldBy::Quorum`] means that
    /// a majority of the replicas had nothing to add when they merged the record.
    pub async fn write_and_compare(
        &self,
        row: &RowKey,
        write: NewWrite,
    ) -> Result<(WriteReceipt, HeldBy), ReplicationError> {
        self.quorum.write(row, write).await
    }

    /// Writes a record unconditionally through Paxos.
    async fn write_with_paxos(
        &self,
        row: &RowKey,
        write: NewWrite,
    ) -> Result<WriteReceipt, ReplicationError> {
        let epoch = self.replica.schema(row.table)?.record_info(&write.record)?.bucket_epoch;
        let operation = PaxosOperation {
            n: write.n,
            era: era_of(epoch.unwrap_or_default()),
            begun: write.begun,
            wanted: OperationKind::Write(write.record, write.inline),
            tombstone: Bytes::new(),
        };
        let PaxosReceipt { resolution, served } = self.resolve(row, operation).await?;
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
    #[boxed]
    pub async fn read(
        &self,
        row: &RowKey,
        n: usize,
        level: Level,
        want: ReadDetail,
    ) -> Result<ReadReceipt, ReplicationError> {
        let read = self.quorum.read(row, n, level, want).await;
        if !matches!(read, Err(ReplicationError::Contested)) {
            return read;
        }
        let is_half = ReplicaPlan::for_row(&self.layout, row, n, Level::Strong)
            .is_ok_and(|plan| self.surviving_half(row.table, &plan).is_some());
        let voters = if is_half { Voters::SurvivingHalf } else { Voters::All };
        let read = self.read_with_paxos(row, n, OperationKind::Read, Bytes::new(), voters).await;
        let read = if is_half { read.map(ReadReceipt::of_half) } else { read };
        count_read(&read);
        // A promise omits the inline bytes of a lost object.
        if want == ReadDetail::RecordAndBytes
            && let Ok(ReadReceipt { record: Some(record), inline, .. }) = &read
        {
            check_inline(self.replica.schema(row.table)?.record_info(record)?.inline, inline)?;
        }
        read
    }

    /// Runs a Paxos round that rewrites the latest value of a row on all replicas. The round writes
    /// `tombstone` if the row has no value.
    pub async fn rewrite_latest(
        &self,
        row: &RowKey,
        n: usize,
        tombstone: Bytes,
    ) -> Result<(), ReplicationError> {
        self.rewrite_among(Voters::All, row, n, tombstone).await
    }

    /// Works like [`Coordinator::rewrite_latest`], but succeeds once a majority of `voters` stores the
    /// value.
    pub(in crate::tables) async fn rewrite_among(
        &self,
        voters: Voters,
        row: &RowKey,
        n: usize,
        tombstone: Bytes,
    ) -> Result<(), ReplicationError> {
        self.read_with_paxos(row, n, OperationKind::Renewed, tombstone, voters).await.map(drop)
    }

    /// Reads a row through a Paxos round. The returned value is stored on a majority of `voters`.
    #[boxed]
    async fn read_with_paxos(
        &self,
        row: &RowKey,
        n: usize,
        kind: OperationKind,
        tombstone: Bytes,
        voters: Voters,
    ) -> Result<ReadReceipt, ReplicationError> {
        let era = match self.replica.replication_mode(row.table, &row.routing) {
            // Use the current bucket epoch, so that a last-write-wins write from an earlier epoch
            // cannot take effect during the read.
            ReplicationMode::Rounds(era) => era.max(self.local_bucket_epoch(row).await?),
            _ => self.local_bucket_epoch(row).await?,
        };
        let operation =
            PaxosOperation { n, era, begun: self.context.now(), wanted: kind, tombstone };
        let PaxosReceipt { resolution, served } =
            self.resolve_among(row, operation, voters).await?;
        CONFLICTS_RESOLVED.inc();
        probe::sometimes("a Paxos round resolves a read conflict");
        match resolution {
            Resolution::Read(contents) => Ok(ReadReceipt {
                record: contents.record,
                inline: contents.inline,
                held_by: HeldBy::Quorum,
                served,
            }),
            Resolution::Written(_) | Resolution::Mismatch(_) => Err(ReplicationError::Contested),
        }
    }

    /// Returns the bucket epoch of the local record of a row. Replicas reject rounds from earlier
    /// epochs. If the returned epoch is too old, their rejections report the newer epoch, so a
    /// failed or hung disk counts as one without the record.
    async fn local_bucket_epoch(&self, row: &RowKey) -> Result<u32, ReplicationError> {
        let stored = row.stored(row.partition(&*self.layout()?));
        let clock = &*self.context.clock;
        let until = deadline_in(clock, self.timeouts.silent);
        let fetched =
            timeout_at(clock, until, self.replica.rows.fetch(row.table.family(), &stored));
        let local = fetched.await.and_then(|local| local.ok()?);
        let schema = self.replica.schema(row.table)?;
        let version = local.and_then(|local| schema.version_of(record_in(&local)));
        Ok(version.map_or(0, |version| version.ballot().era))
    }

    /// Scans one page.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if a slice cannot be read from a quorum.
    pub async fn scan(&self, query: &ScanQuery) -> Result<ScanPage, ReplicationError> {
        self.quorum.scan(query, self).await
    }

    /// Works like [`Coordinator::scan`], but ends before the sort key `until`. With
    /// [`ReadDetail::RecordAndBytes`], a record includes its client data, unless it is large.
    /// With `gaps`, the scan returns the rows of the nodes that respond.
    #[boxed]
    pub async fn scan_range(
        &self,
        query: &ScanQuery,
        (until, detail): (Option<&Bytes>, ReadDetail),
        gaps: Option<&ScanGaps>,
    ) -> Result<ScanPage, ReplicationError> {
        let rows = PartialReader { coordinator: self, gaps };
        let mut page = self.quorum.scan_until(query, (until, detail), &rows).await?;
        // The end of a common prefix can lie beyond the range.
        page.next.take_if(|next| until.is_some_and(|until| *next >= *until));
        Ok(page)
    }

    /// Works like [`Coordinator::scan`], but returns only the rows in `scan_range` if one is given.
    /// The scan range must belong to the query's only slice.
    #[boxed]
    pub async fn scan_within(
        &self,
        query: &ScanQuery,
        scan_range: Option<&ScanRange>,
    ) -> Result<ScanPage, ReplicationError> {
        match scan_range {
            Some(scan_range) => self.quorum.scan_in_range(query, scan_range, self).await,
            None => self.scan(query).await,
        }
    }

    /// Works like [`Coordinator::scan_within`] for a query without a delimiter, but may omit the rows
    /// that the table's write hook does not select.
    #[boxed]
    pub async fn scan_indexed(
        &self,
        query: &ScanQuery,
        scan_range: Option<&ScanRange>,
    ) -> Result<ScanPage, ReplicationError> {
        let rows = &IndexedReader(self);
        match scan_range {
            Some(scan_range) => self.quorum.scan_in_range(query, scan_range, rows).await,
            None => self.quorum.scan(query, rows).await,
        }
    }
}

/// The reader of a scan that may accept gaps.
struct PartialReader<'a> {
    coordinator: &'a Coordinator,
    gaps: Option<&'a ScanGaps>,
}

impl RowReader for PartialReader<'_> {
    fn gaps(&self) -> Option<&ScanGaps> {
        self.gaps
    }

    fn read_row<'a>(
        &'a self,
        row: &'a RowKey,
        query: &'a ScanQuery,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ReplicationError>> {
        self.coordinator.read_row(row, query)
    }
}

/// The reader of an indexed scan.
struct IndexedReader<'a>(&'a Coordinator);

impl RowReader for IndexedReader<'_> {
    fn is_indexed(&self) -> bool {
        true
    }

    fn read_row<'a>(
        &'a self,
        row: &'a RowKey,
        query: &'a ScanQuery,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ReplicationError>> {
        self.0.read_row(row, query)
    }
}

impl RowReader for Coordinator {
    fn read_row<'a>(
        &'a self,
        row: &'a RowKey,
        query: &'a ScanQuery,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ReplicationError>> {
        let read = self.read(row, query.n, query.level, ReadDetail::Record);
        read.map(|read| read.map(|receipt| receipt.record)).boxed()
    }
}
