//! Reads of an upload and its parts.
//!
//! Each request of an upload depends on the earlier ones, and clients retry neither `NoSuchUpload`
//! nor `InvalidPart`. A sloppy read can miss an acknowledged row, so a missing row is searched for on
//! all nodes that may have it. If the search is inconclusive, the request fails with an error that
//! clients retry.
//!
//! A sloppy read can also return a part that the collector has deleted, and whose extents are freed.
//! The collector writes its tombstones to a majority, so silent replicas never confirm a part. A
//! minority suffices only for a recent part that the scan itself returned.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;

use crate::error::CatalogError;
use crate::model::row_keys::{after_part, part_number, part_row, parts_prefix, upload_row};
use crate::rows::{UploadKind, UploadRow};
use crate::service::ReplicationParams;
use quorate_base::codec::decode_format;
use quorate_base::consensus::majority;
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{
    HeldBy, Level, Outcome, ReadDetail, Record, ReplicaPlan, RowKey, ScanEntry, ScanGaps, ScanPage,
    ScanQuery, ScanVisibility, ServiceLevel, TableId, VersionOrder,
};
use quorate_macros::boxed;
use quorate_registry::{BucketRecord, routing_of};

use super::handle::Uploads;
use super::parts::{CompletedPart, StoredPart};
use super::transition::ObservedUpload;

/// The ratio of the request timeout to the wait for more replicas than the bucket's level requires.
const WIDE_SCAN_DIVISOR: u32 = 8;
/// The number of parts whose later records are searched for at once.
const CONCURRENT_CHECKS: usize = 256;
/// The age up to which a minority may complete a part, which keeps an isolated node writable. The
/// collector waits 24 grace periods for such a node, which by default last at least a minute each.
const RECENT_PART_AGE: Duration = Duration::from_secs(20 * 60);

/// The parts that a scan returned.
pub(super) struct ScannedParts {
    parts: Vec<StoredPart>,
    /// Whether the scan may have missed a write to a majority of the replicas.
    may_be_stale: bool,
}

/// The reason to check that a part still exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Doubt {
    /// The scan omitted the part, as it omits a tombstone.
    Omitted,
    /// The part is not recent, and the scan may be stale.
    Old,
}

impl Uploads<'_> {
    pub(super) async fn read_upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<(UploadRow, ServiceLevel), CatalogError> {
        self.observe_upload(bucket, key, upload).await.map(|it| (it.row, it.served))
    }

    #[boxed]
    pub(super) async fn observe_upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<ObservedUpload, CatalogError> {
        let row = upload_row(bucket, key, upload);
        let mut read =
            self.catalog.read(&row, ReplicationParams::of(bucket), ReadDetail::Record).await?;
        if read.row.is_none() {
            let found = self.search(bucket, &row, &|_| true).await?;
            read.row = found.as_ref().map(|record| decode_format(record)).transpose()?;
            read.held_by = HeldBy::Minority;
        }
        let row = read.row.ok_or(CatalogError::NoSuchUpload)?;
        Ok(ObservedUpload { row, served: read.served, held_by: read.held_by })
    }

    /// Returns the weakest sloppy level at which the bucket's rows may have been written, if any.
    pub(super) fn sloppy_level(&self, bucket: &BucketRecord) -> Option<Level> {
        // The request may use a stricter level than the one at which the row was written.
        let configured = self.catalog.registry.bucket_by_id(bucket.id).map(|it| it.level);
        let levels = configured.into_iter().chain([bucket.level]).filter(|it| it.is_sloppy());
        levels.min_by_key(|level| level.writes(usize::from(bucket.n)))
    }

    /// Searches for an acknowledged record that a read at the bucket's level has missed.
    async fn search(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        is_wanted: &(dyn Fn(&Bytes) -> bool + Sync),
    ) -> Result<Option<Bytes>, CatalogError> {
        let (n, weakest) = (usize::from(bucket.n), self.sloppy_level(bucket));
        let Some(level) = weakest else {
            return Ok(None);
        };
        let found = self.catalog.coordinator.search(row, (n, level), is_wanted).await?;
        if found.is_some() && !bucket.level.is_sloppy() {
            let reason = "the upload has not reached a majority of its replicas; retry the request";
            return Err(CatalogError::Unavailable {
                outcome: Outcome::None,
                reason: reason.into(),
            });
        }
        Ok(found)
    }

    /// Returns the `scanned` parts by number, corrected so that they include each acknowledged part in
    /// `listed`, up to the first entry that is invalid.
    pub(super) async fn find_parts(
        &self,
        bucket: &BucketRecord,
        (key, upload): (&Key, UploadId),
        scanned: ScannedParts,
        listed: &[CompletedPart],
    ) -> Result<BTreeMap<u16, StoredPart>, CatalogError> {
        let ScannedParts { parts, may_be_stale } = scanned;
        let mut parts: BTreeMap<u16, StoredPart> =
            parts.into_iter().map(|part| (part.summary.number, part)).collect();
        let (now, mut doubtful) = (self.catalog.coordinator.context().clock.wall(), Vec::new());
        for CompletedPart { number, etag, .. } in listed {
            let scanned = parts.get(number);
            if let Some(part) = scanned.filter(|part| part.summary.etag == *etag) {
                let age = Duration::from_millis(now.0.abs_diff(part.summary.modified.0));
                if may_be_stale && age > RECENT_PART_AGE {
                    doubtful.push((*number, part.order, Doubt::Old));
                }
                continue;
            }
            // The extents of a replaced part may have been freed, so only a newer record is valid.
            let order = scanned.map(|part| part.order);
            let decode = |record: &Bytes| stored_part(*number, decode_format(record).ok()?);
            let is_wanted = |record: &Bytes| {
                decode(record).is_some_and(|it| it.summary.etag == *etag && Some(it.order) > order)
            };
            let row = part_row(bucket, key, upload, *number);
            let found = self.search(bucket, &row, &is_wanted).await?;
            let Some(part) = found.as_ref().and_then(decode) else { break };
            doubtful.push((*number, part.order, Doubt::Omitted));
            parts.insert(*number, part);
        }
        // A silent node delays each batch once.
        for batch in doubtful.chunks(CONCURRENT_CHECKS) {
            let mut checks = Vec::new();
            for &(number, order, doubt) in batch {
                let row = part_row(bucket, key, upload, number);
                checks.push(self.is_superseded(bucket, row, order, doubt));
            }
            let are_superseded = try_join_all(checks).await?;
            for ((number, ..), is_superseded) in batch.iter().zip(are_superseded) {
                if is_superseded {
                    parts.remove(number);
                }
            }
        }
        Ok(parts)
    }

    /// Returns whether the part that was written at `order` has been deleted or replaced. Fails if too
    /// few replicas respond to rule out a deletion.
    async fn is_superseded(
        &self,
        bucket: &BucketRecord,
        row: RowKey,
        order: VersionOrder,
        doubt: Doubt,
    ) -> Result<bool, CatalogError> {
        let is_later = |record: &Bytes| {
            decode_format::<UploadRow>(record)
                .is_ok_and(|it| it.is_tombstone() || it.version.order() > order)
        };
        let coordinator = &self.catalog.coordinator;
        if doubt == Doubt::Omitted {
            // A replacement may be on a single node, so all nodes get some time to respond.
            let clock = &*coordinator.context().clock;
            let until = deadline_in(clock, coordinator.timeouts().answer / WIDE_SCAN_DIVISOR);
            let search = Box::pin(self.search(bucket, &row, &is_later));
            let is_found = matches!(timeout_at(clock, until, search).await, Some(Ok(Some(_))));
            if is_found {
                return Ok(is_found);
            }
        }
        let deletion = (usize::from(bucket.n), Level::Strict);
        Ok(coordinator.search(&row, deletion, &is_later).await?.is_some())
    }

    /// Scans the parts of an upload for its completion, which searches for any listed part that a sloppy
    /// scan omits.
    pub(super) async fn scan_all_parts(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<ScannedParts, CatalogError> {
        let gaps = bucket.level.is_sloppy().then(ScanGaps::default);
        Box::pin(self.scan_part_range(bucket, (key, upload), 0, u16::MAX.into(), gaps)).await
    }

    /// Returns up to `max` parts with numbers greater than `after`.
    #[boxed]
    pub async fn scan_parts(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        after: u16,
        max: usize,
    ) -> Result<Vec<StoredPart>, CatalogError> {
        Ok(self.scan_part_range(bucket, (key, upload), after, max, None).await?.parts)
    }

    async fn scan_part_range(
        &self,
        bucket: &BucketRecord,
        (key, upload): (&Key, UploadId),
        after: u16,
        max: usize,
        gaps: Option<ScanGaps>,
    ) -> Result<ScannedParts, CatalogError> {
        let (mut parts, mut may_be_stale) = (Vec::new(), false);
        let mut from = after_part(key, upload, after);
        let mut wider = self.wider_levels(bucket, &upload_row(bucket, key, upload))?;
        while parts.len() < max {
            let query = ScanQuery {
                table: TableId::Uploads,
                slices: vec![routing_of(bucket, key)],
                prefix: parts_prefix(key, upload),
                delimiter: None,
                from: from.clone(),
                max: (max - parts.len()).min(1000),
                n: usize::from(bucket.n),
                level: bucket.level,
                shown: ScanVisibility::Ordinary,
            };
            let page = self.scan_widely(&query, &mut wider, gaps.as_ref()).await?;
            let ServiceLevel { level, degraded } = page.served;
            may_be_stale |=
                level.is_sloppy() && (degraded || level.reads(query.n) < majority(query.n));
            for entry in page.entries {
                if let ScanEntry::Row { sort, record } = &entry
                    && let Some(number) = part_number(sort)
                {
                    parts.extend(stored_part(number, decode_format(record)?));
                }
            }
            match page.next {
                Some(next) => from = next,
                None => break,
            }
        }
        Ok(ScannedParts { parts, may_be_stale })
    }

    /// Returns the levels that read all live replicas of `row` but one, and all of them. The result
    /// is empty if the bucket's level cannot miss a write on a replica.
    fn wider_levels(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
    ) -> Result<Vec<Level>, CatalogError> {
        let (coordinator, n) = (&self.catalog.coordinator, usize::from(bucket.n));
        if bucket.level.overlaps(n) {
            return Ok(Vec::new());
        }
        let layout = coordinator.layout()?;
        let plan = ReplicaPlan::for_partition(&layout, row.partition(&layout), n, bucket.level)?;
        let down = plan.owners.iter().filter(|node| !coordinator.is_live(**node)).count();
        let level_without = |absent: usize| {
            let reads = n.min(plan.owners.len()).saturating_sub(absent);
            let level = bucket.level.with_reads(u8::try_from(reads).ok()?, n);
            (reads > bucket.level.reads(n)).then_some(if absent == 0 { Level::All } else { level })
        };
        Ok([down + 1, down].into_iter().filter_map(level_without).collect())
    }

    /// Scans at the last of the `wider` levels that succeeds promptly, and removes those that do not.
    /// The request stays available at the level of `query`.
    async fn scan_widely(
        &self,
        query: &ScanQuery,
        wider: &mut Vec<Level>,
        gaps: Option<&ScanGaps>,
    ) -> Result<ScanPage, CatalogError> {
        let coordinator = &self.catalog.coordinator;
        let clock = &*coordinator.context().clock;
        while let Some(&level) = wider.last() {
            let query = ScanQuery { level, ..query.clone() };
            let until = deadline_in(clock, coordinator.timeouts().answer / WIDE_SCAN_DIVISOR);
            if let Some(Ok(page)) = timeout_at(clock, until, coordinator.scan(&query)).await {
                return Ok(page);
            }
            wider.pop();
        }
        Ok(coordinator.scan_range(query, (None, ReadDetail::Record), gaps).await?)
    }
}

fn stored_part(number: u16, row: UploadRow) -> Option<StoredPart> {
    let (summary, order) = (row.part(number)?, row.version.order());
    let UploadKind::Part { body, salt, late_generation, compression, .. } = row.kind else {
        return None;
    };
    Some(StoredPart { summary, body, salt, late_generation, compression, order })
}
