//! The totals of the local rows, by form. They serve usage, quotas, packing and object health.
//!
//! A total covers one *cell*, which is a whole index shard until the totals of one of its ranges are
//! needed. The node then cuts the shard at the bounds of that range, and counts the new cells once.
//! Cuts are local and permanent, so the write hook does not depend on the layout.
//!
//! # Invariants
//! 1. A count reads the rows and the totals from one snapshot, and adds the difference. Concurrent
//!    writes therefore need not wait.
//! 2. A count stamps the cell with its bounds and with the generation of the index. A later cut or
//!    rebuild invalidates the stamp, even if the node crashes before it counts again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_macros::boxed;
use quorate_registry::bucket_of;
use tokio::sync::MutexGuard;

use crate::error::CatalogError;
use crate::service::Catalog;
use quorate_base::codec::murmur128;
use quorate_base::ring::ScanRange;
use quorate_cluster::tables::{KeyIntervals, LocalRow, ReplicationError, RowKey, TableId};
use quorate_registry::settings::StorageAmount;
use quorate_store::{Batch, Family, KeyRange, MetaStore, StoreError, Visit, decode_sum};

use super::cursor::ROWS_READ;
use super::entries::{SHARD_BYTES, key_stem};
use super::form::{RowForm, RowKind};
use super::index::JobIndex;

/// The totals in [`Family::Leaves`], keyed by shard, first key of the cell, a zero byte and form.
/// The upper half of a sum counts rows, and the lower half bytes. The key without a form is the stamp.
const TOTALS: &[u8] = b"jobs/total/";
/// The cuts in [`Family::Local`], keyed by shard and key.
const CUTS: &[u8] = b"jobs/cut/";

/// The sums of one cell, by encoded form.
type Sums = BTreeMap<Vec<u8>, u128>;

/// The number and size of the rows of each form. A form can appear more than once.
pub struct Totals(Vec<(RowForm, StorageAmount)>);

impl Totals {
    /// Returns the total of the forms that `selects` accepts.
    pub fn of(&self, selects: impl Fn(RowForm) -> bool) -> StorageAmount {
        self.0.iter().filter(|(form, _)| selects(*form)).map(|(_, amount)| *amount).sum()
    }
}

fn sum_of_row(size: u64) -> u128 {
    (1 << 64) | u128::from(size)
}

fn cell_prefix(cell: &ScanRange) -> Vec<u8> {
    [TOTALS, &cell.routing, &cell.start, &[0]].concat()
}

/// The division of the local shards into cells.
#[derive(Default)]
pub(super) struct Cells {
    cuts: RwLock<BTreeMap<Bytes, BTreeSet<Bytes>>>,
    /// The locks of cuts and counts. A value is whether the next count must wait for pending commits.
    counting: [tokio::sync::Mutex<bool>; 32],
}

impl Cells {
    pub(super) fn load(&self, meta: &dyn MetaStore) -> Result<(), StoreError> {
        meta.scan(Family::Local, &KeyRange::prefix(CUTS), &mut |key, _| {
            if let Some((shard, cut)) = key[CUTS.len()..].split_at_checked(SHARD_BYTES) {
                self.insert(shard, cut);
            }
            Visit::Next
        })
    }

    fn insert(&self, shard: &[u8], cut: &[u8]) {
        let (shard, cut) = (Bytes::copy_from_slice(shard), Bytes::copy_from_slice(cut));
        self.cuts.write().entry(shard).or_default().insert(cut);
    }

    async fn lock(&self, shard: &[u8]) -> MutexGuard<'_, bool> {
        self.counting[murmur128(shard) as usize % self.counting.len()].lock().await
    }

    fn has_cut(&self, shard: &Bytes, cut: &Bytes) -> bool {
        cut.is_empty() || self.cuts.read().get(shard).is_some_and(|cuts| cuts.contains(cut))
    }

    /// Returns the cells of a scan range whose bounds are cuts.
    pub(super) fn within(&self, scan_range: &ScanRange) -> Vec<ScanRange> {
        let (cuts, mut cells, mut rest) = (self.cuts.read(), Vec::new(), scan_range.clone());
        let after = (Bound::Excluded(&scan_range.start[..]), Bound::Unbounded);
        let later =
            cuts.get(&scan_range.routing).into_iter().flat_map(|it| it.range::<[u8], _>(after));
        for cut in later.take_while(|cut| scan_range.contains(cut)) {
            cells.push(ScanRange { end: Some(cut.clone()), ..rest.clone() });
            rest.start = cut.clone();
        }
        cells.push(rest);
        cells
    }

    /// Adds the change of a row's form and size to `batch`.
    pub(super) fn replace_total(
        &self,
        row: &RowKey,
        before: Option<(RowForm, u64)>,
        after: Option<(RowForm, u64)>,
        batch: &mut Batch,
    ) {
        if before == after {
            return;
        }
        let cuts = self.cuts.read();
        let up_to = (Bound::Unbounded, Bound::Included(key_stem(row.table, &row.sort)));
        let start = cuts.get(&row.routing).and_then(|it| it.range::<[u8], _>(up_to).next_back());
        let start = start.map_or(&[][..], |start| &start[..]);
        let mut add = |form: RowForm, amount: u128| {
            batch.add(
                Family::Leaves,
                [TOTALS, &row.routing, start, &[0], &form.to_bytes()].concat(),
                amount,
            );
        };
        let mut added = after.map_or(0, |(_, size)| sum_of_row(size));
        match before {
            Some((form, size)) if after.is_some_and(|after| after.0 == form) => {
                added = added.wrapping_sub(sum_of_row(size));
            }
            Some((form, size)) => add(form, sum_of_row(size).wrapping_neg()),
            None => {}
        }
        if let Some((form, _)) = after {
            add(form, added);
        }
    }
}

impl JobIndex {
    fn stamp_of(&self, cell: &ScanRange) -> u128 {
        let generation = self.state.lock().generation.to_be_bytes();
        murmur128(&[&generation[..], cell.end.as_deref().unwrap_or_default()].concat())
    }

    /// Returns the stored sums of a cell and the sums of its rows, from one snapshot.
    fn count(&self, meta: &dyn MetaStore, cell: &ScanRange) -> Result<[Sums; 2], StoreError> {
        let (prefix, mut stored, mut counted) = (cell_prefix(cell), Sums::new(), Sums::new());
        let mut ranges = vec![(Family::Leaves, KeyRange::prefix(prefix.clone()))];
        for table in TableId::SHARDED {
            let rows = KeyIntervals::of_scan_range(cell, table).stored_ranges(b"");
            ranges.extend(rows.into_iter().map(|range| (table.family(), range)));
        }
        let rows_read = ROWS_READ.with_label_values(&["scan"]);
        meta.scan_together(&ranges, &mut |family, key, value| {
            let Some(table) = TableId::SHARDED.into_iter().find(|it| it.family() == family) else {
                stored.insert(key[prefix.len()..].to_vec(), decode_sum(value));
                return Visit::Next;
            };
            rows_read.inc();
            // A total does not depend on the row's key.
            let row = RowKey { table, routing: Bytes::new(), sort: Bytes::new() };
            let derived = self.derive(&row, LocalRow::live_record_in(value));
            for (form, size) in derived.total.into_iter().chain(derived.saved) {
                let sum = counted.entry(form.to_bytes().to_vec()).or_default();
                *sum = sum.wrapping_add(sum_of_row(size));
            }
            Visit::Next
        })?;
        Ok([stored, counted])
    }
}

impl Catalog {
    /// Returns the totals of this node's rows in `scan_range`. Rows are read only for the first
    /// call after a split or a rebuild of the index.
    #[boxed]
    pub async fn totals_of(&self, scan_range: &ScanRange) -> Result<Totals, CatalogError> {
        for bound in [Some(&scan_range.start), scan_range.end.as_ref()] {
            if let Some(bound) =
                bound.filter(|it| !self.jobs.cells.has_cut(&scan_range.routing, it))
            {
                Box::pin(self.cut_shard(&scan_range.routing, bound)).await?;
            }
        }
        let mut totals = Vec::new();
        for cell in self.jobs.cells.within(scan_range) {
            let sums = match self.valid_sums(&cell).await? {
                Some(sums) => sums,
                None => Box::pin(self.count_once(&cell)).await?,
            };
            for (form, sum) in sums {
                let amount = StorageAmount { objects: (sum >> 64) as u64, bytes: sum as u64 };
                totals.extend(RowForm::parse(&form).map(|form| (form, amount)));
            }
        }
        Ok(Totals(totals))
    }

    async fn cut_shard(&self, shard: &Bytes, cut: &Bytes) -> Result<(), CatalogError> {
        let (mut must_wait, mut batch) = (self.jobs.cells.lock(shard).await, Batch::new());
        batch.put(Family::Local, [CUTS, shard, cut].concat(), Bytes::new());
        self.commit_for_jobs(batch).await?;
        self.jobs.cells.insert(shard, cut);
        *must_wait = true;
        Ok(())
    }

    async fn read_sums(&self, prefix: Vec<u8>) -> Result<Sums, CatalogError> {
        let sums = self.coordinator.replica().rows().scan_with(move |meta| {
            let (mut sums, length) = (Sums::new(), prefix.len());
            meta.scan(Family::Leaves, &KeyRange::prefix(prefix), &mut |key, value| {
                sums.insert(key[length..].to_vec(), decode_sum(value));
                Visit::Next
            })?;
            Ok(sums)
        });
        Ok(sums.await.map_err(ReplicationError::from)?)
    }

    /// Returns the stored sums of a cell, or `None` if the cell must be counted.
    async fn valid_sums(&self, cell: &ScanRange) -> Result<Option<Sums>, CatalogError> {
        let needs_no_stamp = cell.is_whole_shard() && self.jobs.is_complete();
        let mut sums = self.read_sums(cell_prefix(cell)).await?;
        let is_stamped = sums.remove(&Vec::<u8>::new()) == Some(self.jobs.stamp_of(cell));
        // The repair of a corrupt row makes a sum negative, because the row's earlier form is unknown.
        let is_plausible = sums.values().all(|sum| sum.leading_zeros() > 0);
        let is_cell = self.jobs.cells.within(cell).len() == 1;
        Ok(((needs_no_stamp || is_stamped) && is_plausible && is_cell).then_some(sums))
    }

    /// Counts a cell, unless another task does so first.
    async fn count_once(&self, cell: &ScanRange) -> Result<Sums, CatalogError> {
        let mut must_wait = self.jobs.cells.lock(&cell.routing).await;
        match self.valid_sums(cell).await? {
            Some(sums) => Ok(sums),
            None => self.count_cell(cell, &mut must_wait).await,
        }
    }

    /// Counts a cell even if its totals appear to be valid.
    pub(super) async fn verify_cell(&self, cell: &ScanRange) -> Result<(), CatalogError> {
        let mut must_wait = self.jobs.cells.lock(&cell.routing).await;
        self.count_cell(cell, &mut must_wait).await.map(drop)
    }

    /// Removes the totals and the cuts of deleted buckets.
    pub(super) async fn drop_deleted_totals(&self) -> Result<(), CatalogError> {
        let is_deleted = |key: &[u8]| bucket_of(key).is_some_and(|it| self.registry.is_deleted(it));
        let (sums, mut batch) = (self.read_sums(TOTALS.to_vec()).await?, Batch::new());
        for key in sums.keys().filter(|key| is_deleted(key)) {
            batch.delete(Family::Leaves, [TOTALS, key].concat());
        }
        let mut cuts = self.jobs.cells.cuts.read().clone();
        cuts.retain(|shard, _| is_deleted(shard));
        for (shard, cuts) in cuts {
            self.jobs.cells.cuts.write().remove(&shard);
            cuts.iter().for_each(|cut| batch.delete(Family::Local, [CUTS, &shard, cut].concat()));
        }
        self.commit_for_jobs(batch).await
    }

    /// Counts the rows of a cell, corrects its totals and returns them. The caller holds its lock.
    async fn count_cell(
        &self,
        cell: &ScanRange,
        must_wait: &mut bool,
    ) -> Result<Sums, CatalogError> {
        let rows = self.coordinator.replica().rows();
        if *must_wait {
            self.await_announced().await;
        }
        let (jobs, bounds) = (Arc::clone(&self.jobs), cell.clone());
        let sums = rows.scan_with(move |meta| jobs.count(meta, &bounds)).await;
        let [mut excess, mut counted] = sums.map_err(ReplicationError::from)?;
        if self.jobs.cells.within(cell).len() > 1 {
            // Another task has cut the cell, so its totals now cover fewer rows.
            return Ok(counted);
        }
        if !counted.is_empty() || !cell.is_whole_shard() {
            counted.insert(Vec::new(), self.jobs.stamp_of(cell));
        }
        for (form, sum) in &counted {
            let excess = excess.entry(form.clone()).or_default();
            *excess = excess.wrapping_sub(*sum);
        }
        let mut batch = Batch::new();
        for (form, excess) in excess {
            batch.add(Family::Leaves, [cell_prefix(cell), form].concat(), excess.wrapping_neg());
        }
        // If this task is cancelled, the next count must not repeat the pending correction.
        *must_wait = true;
        self.commit_for_jobs(batch).await?;
        *must_wait = false;
        Ok(counted)
    }

    /// Returns the number of object versions of `scan_range` in this node's rows.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub async fn stored_versions(&self, scan_range: &ScanRange) -> Result<u64, CatalogError> {
        Ok(self.totals_of(scan_range).await?.of(|form| form.kind.is_version()).objects)
    }

    /// Returns the number of key-value entries of `scan_range` in this node's rows.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    #[boxed]
    pub async fn stored_entries(&self, scan_range: &ScanRange) -> Result<u64, CatalogError> {
        Ok(self.totals_of(scan_range).await?.of(|form| form.kind == RowKind::Value).objects)
    }

    /// Returns the index shards of which this node may store versions or entries, or `None` while the
    /// job index is incomplete.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    #[boxed]
    pub async fn stored_shards(&self) -> Result<Option<BTreeSet<Bytes>>, CatalogError> {
        if !self.jobs.is_complete() {
            return Ok(None);
        }
        let sums = self.read_sums(TOTALS.to_vec()).await?;
        let used = sums.iter().filter(|(_, sum)| **sum != 0);
        let shards = used.filter_map(|(key, _)| key.get(..SHARD_BYTES)).map(Bytes::copy_from_slice);
        Ok(Some(shards.collect()))
    }
}
