//! Repair of corrupt local rows, and a scrubber that finds corrupt rows before a client reads them.
//!
//! # Failure handling
//! - *Another replica has the same record.* Its inline bytes replace the local ones.
//! - *Another replica has a newer record.* That record is merged together with its inline bytes.
//! - *A replica is unreachable.* It may be the only one with the data, so the local row stays
//!   unreadable and the repair is retried.
//! - *A replica is being rebuilt.* The repair does not wait for that rebuild, because the rebuild
//!   waits for this node. The data that the rebuilding replica already holds is valid, and no other
//!   node can supply what that replica lost.
//! - *All replicas respond, and none has this record or a newer one.* The write reached only this
//!   disk and is lost. No majority stored it. Its record would permanently shadow the readable
//!   value on every replica, so this node reports and erases the row. Anti-entropy then
//!   restores the row from the other replicas.
//! - *A Paxos round wrote the record very recently.* The record may still be in flight to the other
//!   replicas, so it is not erased until the maximum time in flight has passed.
//! - *All copies are corrupt, or there is no other replica.* The row remains, and reads report the
//!   corruption. Clients can delete the object or the version.
//! - *More rows are corrupt than the queue holds.* Once it has drained, an extra scrub finds the rest.
//! - *The record itself cannot be decoded.* Another replica's record replaces it if the replacement
//!   covers all writes in the corrupt record, or has the same or a higher ballot. Otherwise the
//!   corrupt record remains, because erasing it could lose unknown data.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use quorate_macros::boxed;

use crate::tables::quorum::level::Level;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::replica::digest::digest_of;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hooks::{RowWrite, WritePurpose};
use crate::tables::replica::message::{ReadDetail, ReplicaReply, ReplicaRequest, WireRowKey};
use crate::tables::replica::read::RowContents;
use crate::tables::replica::row_format::{RowFlags, record_of};
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::env::{Idleness, Monotonic, NextStep, PerNode, Step, Worker, log, metrics};
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;
use quorate_store::{Family, KeyRange, MetaStore, Visit, next_prefix};

use super::scrub_progress::ScrubProgress;
use crate::tables::paxos::Coordinator;

static REPAIRED_ROWS: PerNode<prometheus::IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_inline_mended_total",
        "Number of corrupt rows handled on this node. The outcome label is mended (repaired) or \
         lost (no other replica holds the write).",
        &["outcome"],
    )
});

static CORRUPT_ROWS: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_inline_damaged_rows",
        "Number of corrupt rows on this node that await repair.",
    )
});

/// The delay before a failed repair is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The pause before the reads of corrupt blocks are repeated.
const BLOCK_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The interval at which an idle node looks for reads that have hit a corrupt block.
const IDLE_BLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// An upper bound on the time for which an `Accept` can be in flight.
const ACCEPT_FLIGHT_TIME_MAX: Duration = Duration::from_secs(60);

/// The tables with client data that are scrubbed. Each entry gives the table, the column family
/// that holds the data, and the kind of read that verifies it.
const SCRUBBED_TABLES: [(TableId, Family, ReadDetail); 4] = [
    (TableId::Objects, Family::Inline, ReadDetail::RecordAndBytes),
    (TableId::Versions, Family::Versions, ReadDetail::Record),
    (TableId::Kv, Family::Kv, ReadDetail::Record),
    (TableId::Registers, Family::Registers, ReadDetail::Record),
];

/// The scrub interval divided by this number is the delay before a node's first scrub.
const FIRST_SCRUB_DIVISOR: u32 = 16;

/// The number of rows per scrub page. The scrubber sleeps for at least `PAGE_PAUSE` after each
/// page.
const PAGE_ROWS: usize = 256;
const PAGE_PAUSE: Duration = Duration::from_millis(20);

/// The number of pages after which the scrubber stores its progress.
const CHECKPOINT_PAGES: u64 = 64;

/// The outcome of an attempt to repair a row.
enum RepairOutcome {
    /// The row needed no repair, for example because it was overwritten.
    Intact,
    /// The row was restored from another replica.
    Repaired,
    /// The write was lost, and the row was erased.
    Lost,
    /// A replica that may have the data is unreachable, or there is no other replica.
    Deferred,
}

impl Coordinator {
    /// Returns the workers that maintain this node's rows. The scrubber checks all rows once per
    /// `interval`, and a zero interval disables it.
    #[must_use]
    pub fn workers(&self, interval: Duration) -> Vec<Worker> {
        let mut workers = vec![self.row_repair_worker(), self.contested_row_worker()];
        if !interval.is_zero() {
            workers.push(self.row_scrubber(interval));
        }
        workers
    }

    /// Offers the replicas of a strong row inline bytes from outside the cluster. A replica accepts
    /// them if they match its record and its own bytes are corrupt.
    ///
    /// # Errors
    /// Returns an error if the row is still unreadable.
    #[boxed]
    pub async fn refill_inline(
        &self,
        row: &RowKey,
        n: usize,
        inline: Bytes,
    ) -> Result<(), ReplicationError> {
        let record = match row.table.has_bytes_within() {
            true => Some(Bytes::new()),
            false => self.read(row, n, Level::Strong, ReadDetail::Record).await?.record,
        };
        let Some(record) = record else { return Ok(()) };
        let plan = ReplicaPlan::for_row(&self.layout, row, n, Level::All)?;
        let layout = plan.replica_set.epoch().0;
        let request = ReplicaRequest::Refill { layout, row: WireRowKey::of(row), record };
        let offers: Vec<_> =
            plan.owners.iter().map(|it| self.call_replica(*it, &request, inline.clone())).collect();
        // One replica is enough, because the others repair their rows from it.
        futures_util::future::join_all(offers).await;
        self.read(row, n, Level::Strong, ReadDetail::RecordAndBytes).await.map(drop)
    }

    /// Returns the worker that repairs corrupt local rows.
    fn row_repair_worker(&self) -> Worker {
        let step: Step<(Self, Monotonic)> =
            |(coordinator, blocks_due)| coordinator.repair_step(blocks_due).map(Some).boxed();
        let state = (self.clone(), self.context.clock.monotonic());
        Worker::new("mending", NextStep::now(), state, step)
            .counting("rows", || REPAIRED_ROWS.with_label_values(&["mended"]).get())
    }

    async fn repair_step(&self, blocks_due: &mut Monotonic) -> NextStep {
        let (queue, now) = (self.replica.corrupt_rows(), self.context.clock.monotonic());
        let mut result = self.repair_queued_rows().await;
        if queue.dropped() > 0 && !queue.is_half_full() {
            result = result.and(self.find_dropped_rows().await);
        }
        if now >= *blocks_due && !self.replica.corrupt_reads().is_empty() {
            *blocks_due = now + BLOCK_RETRY_DELAY;
            self.replica.repeat_corrupt_reads().await;
        }
        let next = queue.next(RETRY_DELAY).within(RETRY_DELAY).with_error_of(&result);
        if queue.count() > 0 || queue.dropped() > 0 || !self.replica.corrupt_reads().is_empty() {
            return next;
        }
        self.context.idleness().rest_for(next, IDLE_BLOCK_CHECK_INTERVAL)
    }

    async fn repair_queued_rows(&self) -> Result<(), ReplicationError> {
        let (queue, stored) = (self.replica.corrupt_rows(), self.replica.store_damage().await);
        for (row, partition) in queue.all() {
            self.repair_and_record(&row, partition).await;
        }
        CORRUPT_ROWS.set(i64::try_from(queue.count()).unwrap_or(i64::MAX));
        stored.and(self.replica.store_damage().await)
    }

    /// Scrubs all rows, and repairs them before the queue overflows again.
    async fn find_dropped_rows(&self) -> Result<(), ReplicationError> {
        let (queue, mut at) = (self.replica.corrupt_rows(), ScrubProgress::default());
        let dropped = queue.dropped();
        while self.scrub_next_page(&mut at).await? {
            if queue.is_half_full() {
                self.repair_queued_rows().await?;
            }
            if queue.is_half_full() {
                return Ok(());
            }
        }
        queue.subtract_dropped(dropped);
        Ok(())
    }

    async fn repair_and_record(&self, row: &RowKey, partition: Partition) {
        let outcome = match self.repair_row(row, partition).await {
            Ok(RepairOutcome::Intact) => return self.forget_damage(row),
            Ok(RepairOutcome::Repaired) => "mended",
            Ok(RepairOutcome::Lost) => "lost",
            Ok(RepairOutcome::Deferred) => return,
            Err(error) => {
                log::debug!(%error, "deferred the repair of a corrupt row");
                return;
            }
        };
        REPAIRED_ROWS.with_label_values(&[outcome]).inc();
        self.forget_damage(row);
    }

    fn forget_damage(&self, row: &RowKey) {
        self.replica.damage.beyond_repair.lock().remove(row);
        self.replica.corrupt_rows().remove(row);
    }

    async fn repair_row(
        &self,
        row: &RowKey,
        partition: Partition,
    ) -> Result<RepairOutcome, ReplicationError> {
        let key = row.stored(partition);
        let Some(value) = self.replica.rows().get(row.table.family(), &key)? else {
            return Ok(RepairOutcome::Intact);
        };
        if self.replica.fetch(row, partition, ReadDetail::RecordAndBytes).await.is_ok() {
            return Ok(RepairOutcome::Intact);
        }
        let (record, flags) = (record_of(&value), RowFlags::of(&value));
        let plan =
            ReplicaPlan::for_row_in(&*self.layout()?, row, usize::from(flags.n), Level::All)?;
        let others = plan.owners.iter().filter(|replica| **replica != self.context.node);
        let requests = others.map(|&replica| self.fetch_for_repair(replica, &plan, row));
        let responses = futures_util::future::join_all(requests).await;
        let (mut responded, all, mut failure) = (0, responses.len(), None);
        for remote in responses.into_iter().flatten() {
            responded += 1;
            // Continue after an error, because the next replica may have the data.
            failure = self.repair_from(row, &plan, &record, remote).await.err().or(failure);
        }
        if self.replica.fetch(row, partition, ReadDetail::RecordAndBytes).await.is_ok() {
            return Ok(RepairOutcome::Repaired);
        }
        if let Some(error) = failure {
            return Err(error);
        }
        if matches!(row.table, TableId::Objects | TableId::Versions)
            && (responded < all || all == 0)
            && let Some(copies) = self.copies_if_corrupt(row, flags.n.into()).await
            && copies.unknown == 0
            && !copies.intact.contains(&record)
        {
            self.replica.damage.beyond_repair.lock().insert(row.clone());
        } else {
            self.replica.damage.beyond_repair.lock().remove(row);
        }
        let is_in_flight = self.is_recent_decision(row, &record)?;
        if responded < all || all == 0 || !plan.is_owner(self.context.node) || is_in_flight {
            return Ok(RepairOutcome::Deferred);
        }
        log::error!(
            partition = partition.as_u32(),
            key = %String::from_utf8_lossy(&row.sort),
            "lost a write: its data is corrupt on this disk and no other replica holds it"
        );
        self.replica.record_discarded(row).await?;
        if !self.replica.erase(row, plan.partition, Some(digest_of(&record))).await? {
            return Ok(RepairOutcome::Deferred);
        }
        Ok(RepairOutcome::Lost)
    }

    /// Returns whether Paxos wrote the record so recently that it may still be in flight to other
    /// replicas. This node's accept may then still count toward a majority.
    fn is_recent_decision(&self, row: &RowKey, record: &Bytes) -> Result<bool, ReplicationError> {
        let facts = self.replica.schema(row.table)?.record_info(record)?;
        let age = self.context.now().millis().saturating_sub(facts.ballot.time.millis());
        Ok(facts.lineage.is_some() && u128::from(age) < ACCEPT_FLIGHT_TIME_MAX.as_millis())
    }

    /// Reads a row and its inline bytes from another replica. Returns `None` if the read fails.
    async fn fetch_for_repair(
        &self,
        replica: NodeId,
        plan: &ReplicaPlan,
        row: &RowKey,
    ) -> Option<RowContents> {
        let (layout, row) = (plan.replica_set.epoch().0, WireRowKey::of(row));
        let response =
            self.call_replica(replica, &ReplicaRequest::Rescue { layout, row }, Bytes::new()).await;
        match response {
            Ok((ReplicaReply::Row { record }, inline)) => Some(RowContents { record, inline }),
            Ok((other, _)) => {
                log::debug!(%replica, ?other, "replica could not supply a row for repair");
                None
            }
            Err(error) => {
                log::debug!(%replica, %error, "replica could not supply a row for repair");
                None
            }
        }
    }

    /// Restores the inline bytes from another replica's copy of the same record, or merges that
    /// replica's newer record.
    async fn repair_from(
        &self,
        row: &RowKey,
        plan: &ReplicaPlan,
        record: &Bytes,
        remote: RowContents,
    ) -> Result<(), ReplicationError> {
        let RowContents { record: Some(theirs), inline } = remote else { return Ok(()) };
        if theirs == *record {
            return self.replica.restore_inline(row, plan.partition, record, &inline).await;
        }
        let (partition, n, purpose) = (plan.partition, plan.n, WritePurpose::Repair);
        let write =
            RowWrite { row, partition, n, purpose, record: &theirs, inline: &inline, epoch: None };
        self.replica.write(write).await.map(drop)
    }

    /// Returns the worker that scrubs this node's small objects, object versions and KV values, with
    /// a pause of up to `interval` between two scrubs.
    fn row_scrubber(&self, interval: Duration) -> Worker {
        let step: Step<(Self, Duration, Option<ScrubProgress>)> =
            |(coordinator, interval, progress)| {
                coordinator.scrub_step(*interval, progress).map(Some).boxed()
            };
        Worker::new("row scrubber", NextStep::now(), (self.clone(), interval, None), step)
    }

    /// Loads the progress in the first step, and finishes a scrub in each later step.
    async fn scrub_step(
        &self,
        interval: Duration,
        progress: &mut Option<ScrubProgress>,
    ) -> NextStep {
        let (rows, clock) = (self.replica.rows(), &self.context.clock);
        let mut delay = interval / FIRST_SCRUB_DIVISOR;
        let mut result: Result<(), ReplicationError> = Ok(());
        if let Some(from) = progress.take() {
            // The next scrub is due early enough to wait for the maintenance window.
            let postponement = Idleness::postponement_max(interval);
            result = self.scrub_rows(from, clock.monotonic() + postponement).await;
            delay = interval.saturating_sub(postponement);
        } else if let Some(stored) = ScrubProgress::load(rows).await {
            // A longer delay comes from a clock that was ahead, or from an earlier setting.
            let remaining = stored.delay(clock.wall());
            if remaining <= interval {
                *progress = Some(stored);
                return NextStep::after(remaining);
            }
        }
        if let Err(error) = &result {
            log::error!(%error, "row scrub failed");
        }
        let next = ScrubProgress::starting_in(delay, clock.wall());
        next.store(rows).await;
        *progress = Some(next);
        NextStep::after(delay).with_error_of(&result)
    }

    /// Finishes a scrub, which pauses outside the maintenance window until `deadline`.
    async fn scrub_rows(
        &self,
        from: ScrubProgress,
        deadline: Monotonic,
    ) -> Result<(), ReplicationError> {
        let (mut at, mut pages) = (ScrubProgress { due: 0, ..from }, 0_u64);
        loop {
            self.context.idleness().await_maintenance(deadline).await;
            if !self.scrub_next_page(&mut at).await? {
                return Ok(());
            }
            pages += 1;
            if pages.is_multiple_of(CHECKPOINT_PAGES) {
                at.store(self.replica.rows()).await;
            }
        }
    }

    /// Verifies the page at `at` and advances it. Returns false if no page is left.
    async fn scrub_next_page(&self, at: &mut ScrubProgress) -> Result<bool, ReplicationError> {
        // The scrub visits stored keys, so it goes by home and ignores splits.
        if usize::from(at.table) >= SCRUBBED_TABLES.len() {
            (at.home, at.table) = (at.home + 1, 0);
        }
        // A node without a layout has no rows.
        if !self.layout().is_ok_and(|layout| at.home < layout.partitions().get()) {
            return Ok(false);
        }
        let table = SCRUBBED_TABLES[usize::from(at.table)];
        let next = self.scrub_page(Partition(at.home), table, &at.key).await?;
        at.table += u8::from(next.is_none());
        at.key = Bytes::from(next.unwrap_or_default());
        Ok(true)
    }

    /// Verifies the page that starts at the stored key `from`, and returns the start of the next one.
    async fn scrub_page(
        &self,
        partition: Partition,
        (table, family, want): (TableId, Family, ReadDetail),
        from: &[u8],
    ) -> Result<Option<Vec<u8>>, ReplicationError> {
        let start = partition.to_be_bytes().to_vec().max(from.to_vec());
        let scan =
            move |meta: &dyn MetaStore| Ok(read_key_page(meta, table, family, partition, start));
        let (rows, next) = self.replica.rows().scan_with(scan).await?;
        for row in rows {
            // The read itself queues a corrupt row for repair.
            let _read = self.replica.fetch_verified(&row, partition, want).await;
        }
        let backpressure = Duration::from_millis(u64::from(self.replica.pause_millis()));
        self.context.clock.sleep(backpressure.max(PAGE_PAUSE)).await;
        Ok(next)
    }
}

/// A page of row keys, and the key at which the next page starts.
type RowsPage = (Vec<RowKey>, Option<Vec<u8>>);

/// Returns a page of a partition's row keys and the start of the next page. If a metadata store
/// block is unreadable, the rest of the partition is skipped.
fn read_key_page(
    meta: &dyn MetaStore,
    table: TableId,
    family: Family,
    partition: Partition,
    start: Vec<u8>,
) -> RowsPage {
    let (mut rows, mut next) = (Vec::new(), None);
    let range = KeyRange { start, end: next_prefix(&partition.to_be_bytes()) };
    let scanned = meta.scan(family, &range, &mut |key, _| {
        if rows.len() >= PAGE_ROWS {
            next = Some(key.to_vec());
            return Visit::Stop;
        }
        let row = Bytes::copy_from_slice(key.get(4..).unwrap_or_default());
        rows.extend(RowKey::parse(table, &row));
        Visit::Next
    });
    if let Err(error) = scanned {
        log::error!(%partition, %error, "skipped the rest of a partition during a row scrub");
    }
    (rows, next)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;

    use super::read_key_page;
    use crate::tables::replica::row_key::RowKey;
    use crate::tables::replica::table::TableId;
    use quorate_base::ring::Partition;
    use quorate_store::{Family, ReadOnlyMeta, StoreError};

    #[test]
    fn corrupt_block_skips_only_the_rest_of_its_partition() {
        let key = |partition, sort: &'static str| {
            let routing = Bytes::from_static(&[7; 18]);
            let row = RowKey { table: TableId::Objects, routing, sort: sort.into() };
            (Family::Inline, row.stored(partition))
        };
        let partitions = [Partition(0), Partition(1), Partition(2)];
        let sorts = ["a", "b", "c"];
        let keys = partitions.iter().flat_map(|partition| sorts.map(|sort| key(*partition, sort)));
        let mut rows: BTreeMap<_, _> = keys.map(|key| (key, Ok(Bytes::from("bytes")))).collect();
        let reason = "its checksum does not match".to_owned();
        let corruption = StoreError::Damaged { path: "tables".into(), reason };
        rows.insert(key(Partition(1), "b"), Err(corruption));
        let tables = ReadOnlyMeta(rows);

        let found = partitions.map(|partition| {
            let start = partition.to_be_bytes().to_vec();
            let (rows, next) =
                read_key_page(&tables, TableId::Objects, Family::Inline, partition, start);
            assert_eq!(next, None);
            rows.len()
        });

        assert_eq!(found, [3, 1, 3]);
    }
}
