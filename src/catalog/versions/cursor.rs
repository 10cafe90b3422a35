//! A cursor over the rows of noncurrent versions, ordered by key and then newest first.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::jobs::scan_ranges::slices_of;
use crate::rows::{VersionName, VersionRow, parse_version_key, versions_of_key, versions_prefix};
use crate::service::ReplicationParams;
use quorate_base::codec::decode_format;
use quorate_base::ring::ScanRange;
use quorate_blob::ObjectName;
use quorate_cluster::tables::{Coordinator, ScanEntry, ScanQuery, ScanVisibility, TableId};
use quorate_registry::BucketRecord;

/// The number of rows requested per scan of a single key.
const PAGE_ROWS: usize = 64;

/// A position in the table of noncurrent versions.
pub struct VersionCursor {
    query: ScanQuery,
    /// The scan range to which the cursor is restricted, if any.
    scan_range: Option<ScanRange>,
    /// The first sort key that has not been read, or `None` if the scan is finished.
    from: Option<Bytes>,
    buffered: VecDeque<(Bytes, VersionRow)>,
    /// Whether any scan was degraded because a replica did not respond.
    pub(crate) is_degraded: bool,
}

impl VersionCursor {
    /// Creates a cursor positioned before the newest version of one key.
    pub fn of_key(object: &ObjectName, replication: ReplicationParams) -> Self {
        let prefix = versions_of_key(&object.sort);
        Self::new(vec![object.routing.clone()], prefix, replication, PAGE_ROWS)
    }

    /// Creates a cursor over the keys that start with `prefix`, in `scan_range` or in the whole
    /// bucket.
    pub(super) fn of_keys(
        bucket: &BucketRecord,
        scan_range: Option<&ScanRange>,
        prefix: &[u8],
        page: usize,
    ) -> Self {
        let (slices, replication) = (slices_of(bucket, scan_range), ReplicationParams::of(bucket));
        let cursor = Self::new(slices, versions_prefix(prefix), replication, page);
        Self { scan_range: scan_range.cloned(), ..cursor }
    }

    fn new(slices: Vec<Bytes>, prefix: Bytes, replication: ReplicationParams, max: usize) -> Self {
        let query = ScanQuery {
            table: TableId::Versions,
            slices,
            prefix: prefix.clone(),
            delimiter: None,
            from: Bytes::new(),
            max,
            n: replication.n,
            level: replication.level,
            shown: ScanVisibility::Ordinary,
        };
        let (from, buffered) = (Some(prefix), VecDeque::new());
        Self { query, scan_range: None, from, buffered, is_degraded: false }
    }

    /// Returns the next version of `key`. Keys must be requested in ascending order.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub async fn next_of(
        &mut self,
        coordinator: &Coordinator,
        key: &[u8],
    ) -> Result<Option<(VersionName, VersionRow)>, CatalogError> {
        self.next_from(coordinator, key, &versions_of_key(key)).await
    }

    /// Works like [`VersionCursor::next_of`], but skips rows that sort before `start`.
    pub(super) async fn next_from(
        &mut self,
        coordinator: &Coordinator,
        key: &[u8],
        start: &Bytes,
    ) -> Result<Option<(VersionName, VersionRow)>, CatalogError> {
        loop {
            while self.buffered.front().is_some_and(|(sort, _)| sort < start) {
                self.buffered.pop_front();
            }
            if let Some((sort, _)) = self.buffered.front() {
                if !sort.starts_with(&versions_of_key(key)) {
                    return Ok(None);
                }
                let (sort, row) = self.buffered.pop_front().unzip();
                let named = sort.as_deref().and_then(parse_version_key).map(|(_, name)| name);
                let tail = row.as_ref().and_then(|row| row.stored.as_ref()?.tail);
                return Ok(named.map(|name| name.with_tail(tail)).zip(row));
            }
            // An empty page may already have passed the key. The following ranges are then not read
            // until a later key needs them.
            let prefix = versions_of_key(key);
            let has_not_passed = |from: &mut Bytes| *from < prefix || from.starts_with(&prefix);
            let Some(from) = self.from.take_if(has_not_passed) else { return Ok(None) };
            self.query.from = from.max(start.clone());
            let page = coordinator.scan_within(&self.query, self.scan_range.as_ref()).await?;
            self.is_degraded |= page.served.degraded;
            self.from = page.next;
            for entry in page.entries {
                if let ScanEntry::Row { sort, record } = entry {
                    self.buffered.push_back((sort, decode_format(&record)?));
                }
            }
        }
    }
}
