//! Reads of an upload and its parts.
//!
//! Each request of an upload depends on the earlier ones, and clients retry neither `NoSuchUpload`
//! nor `InvalidPart`. A sloppy read can miss an acknowledged row, so a missing row is searched for on
//! all nodes that may have it. If the search is inconclusive, the request fails with an error that
//! clients retry.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::error::CatalogError;
use crate::row_keys::{after_part, part_number, part_row, parts_prefix, upload_row};
use crate::rows::{UploadKind, UploadRow};
use crate::service::ReplicationParams;
use quorate_base::codec::decode_format;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{
    Level, Outcome, ReadDetail, ReplicaPlan, RowKey, ScanEntry, ScanPage, ScanQuery,
    ScanVisibility, ServiceLevel, TableId,
};
use quorate_registry::{BucketRecord, routing_of};

use super::handle::Uploads;
use super::parts::{CompletedPart, StoredPart};

/// The ratio of the request timeout to the wait for more replicas than the bucket's level requires.
const WIDE_SCAN_DIVISOR: u32 = 8;
/// The number of parts whose later records are searched for at once.
const CONCURRENT_CHECKS: usize = 256;

impl Uploads<'_> {
    pub(super) async fn read_upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<(UploadRow, ServiceLevel), CatalogError> {
        let row = upload_row(bucket, key, upload);
        let mut read =
            self.catalog.read(&row, ReplicationParams::of(bucket), ReadDetail::Record).await?;
        if read.row.is_none() {
            let found = self.search(bucket, &row, &|_| true).await?;
            read.row = found.as_ref().map(|record| decode_format(record)).transpose()?;
        }
        Ok((read.row.ok_or(CatalogError::NoSuchUpload)?, read.served))
    }

    /// Searches for an acknowledged record that a read at the bucket's level has missed.
    async fn search(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        is_wanted: &(dyn Fn(&Bytes) -> bool + Sync),
    ) -> Result<Option<Bytes>, CatalogError> {
        // The request may use a stricter level than the one at which the row was written.
        let configured = self.catalog.registry.bucket_by_id(bucket.id).map(|it| it.level);
        let n = usize::from(bucket.n);
        let levels = configured.into_iter().chain([bucket.level]).filter(|it| it.is_sloppy());
        let weakest = levels.min_by_key(|level| level.writes(n));
        let Some(level) = weakest.filter(|_| !has_bug("upload-trusts-sloppy-read")) else {
            return Ok(None);
        };
        let found = Box::pin(self.catalog.coordinator.search(row, (n, level), is_wanted)).await?;
        if found.is_some() && !bucket.level.is_sloppy() {
            let reason = "the upload has not reached a majority of its replicas; retry the request";
            return Err(CatalogError::Unavailable {
                outcome: Outcome::None,
                reason: reason.into(),
            });
        }
        Ok(found)
    }

    /// Returns an upload's parts by number. They include each acknowledged part in `listed`, up to
    /// the first entry that is invalid.
    pub(super) async fn find_parts(
        &self,
        bucket: &BucketRecord,
        (key, upload): (&Key, UploadId),
        listed: &[CompletedPart],
    ) -> Result<BTreeMap<u16, StoredPart>, CatalogError> {
        let parts = self.scan_parts(bucket, key, upload, 0, usize::from(u16::MAX)).await?;
        let mut parts: BTreeMap<u16, StoredPart> =
            parts.into_iter().map(|part| (part.summary.number, part)).collect();
        let mut missed = Vec::new();
        for CompletedPart { number, etag, .. } in listed {
            let scanned = parts.get(number);
            if scanned.is_some_and(|part| part.summary.etag == *etag) {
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
            missed.push((row, part));
        }
        // A silent node delays each batch once.
        while !missed.is_empty() {
            let batch = missed.split_off(missed.len().saturating_sub(CONCURRENT_CHECKS));
            let checks: Vec<_> =
                batch.iter().map(|it| self.is_superseded(bucket, &it.0, &it.1)).collect();
            let are_superseded = join_all(checks).await;
            let valid = batch.into_iter().zip(are_superseded).filter(|it| !it.1);
            parts.extend(valid.map(|((_, part), _)| (part.summary.number, part)));
        }
        Ok(parts)
    }

    /// Returns whether a responsive node has deleted or replaced `part`. A scan omits tombstones, so
    /// a part that it lacks may be a stale copy whose extents have been freed.
    async fn is_superseded(&self, bucket: &BucketRecord, row: &RowKey, part: &StoredPart) -> bool {
        let is_later = |record: &Bytes| {
            decode_format::<UploadRow>(record).is_ok_and(|it| it.version.order() > part.order)
        };
        let coordinator = &self.catalog.coordinator;
        let clock = &*coordinator.context().clock;
        let until = deadline_in(clock, coordinator.patience().answer / WIDE_SCAN_DIVISOR);
        let found = timeout_at(clock, until, Box::pin(self.search(bucket, row, &is_later))).await;
        matches!(found, Some(Ok(Some(_)))) && !has_bug("deleted-part-completes")
    }

    /// Returns up to `max` parts with numbers greater than `after`.
    pub(crate) async fn scan_parts(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        after: u16,
        max: usize,
    ) -> Result<Vec<StoredPart>, CatalogError> {
        let mut parts = Vec::new();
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
            let page = self.scan_widely(&query, &mut wider).await?;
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
        Ok(parts)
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
    ) -> Result<ScanPage, CatalogError> {
        let coordinator = &self.catalog.coordinator;
        let clock = &*coordinator.context().clock;
        while let Some(&level) = wider.last() {
            let query = ScanQuery { level, ..query.clone() };
            let until = deadline_in(clock, coordinator.patience().answer / WIDE_SCAN_DIVISOR);
            if let Some(Ok(page)) =
                timeout_at(clock, until, Box::pin(coordinator.scan(&query))).await
            {
                return Ok(page);
            }
            wider.pop();
        }
        Ok(coordinator.scan(query).await?)
    }
}

fn stored_part(number: u16, row: UploadRow) -> Option<StoredPart> {
    let (summary, order) = (row.part(number)?, row.version.order());
    let UploadKind::Part { body, salt, late_generation, .. } = row.kind else { return None };
    Some(StoredPart { summary, body, salt, late_generation, order })
}
