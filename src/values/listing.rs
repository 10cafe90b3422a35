//! Ordered listings of keys, with or without their values, in ascending or descending order.
//!
//! The scan of the replicas returns small values together with their keys. A key is read separately
//! only if its values are large, or if it has expired and must be deleted before it is omitted.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};

use super::handle::KvStore;
use super::state::KvState;
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::stored::{KeyRecord, KvSummary};
use quorate_catalog::{CatalogError, ListVersions};
use quorate_cluster::membership::ConfirmedTime;
use quorate_cluster::tables::{
    Level, ReadDetail, ScanEntry, ScanGaps, ScanPage, ScanQuery, ScanVisibility, ServiceLevel,
    TableId,
};
use quorate_macros::boxed;
use quorate_registry::settings::KvMode;
use quorate_registry::{BucketRecord, RegistryError, shards};
use quorate_store::next_prefix;

use super::kv::KvScan;

/// The limit on the total size of the values in a page, in bytes.
pub const KV_PAGE_BYTES_MAX: usize = 4 << 20;
/// The maximum number of keys that a listing reads concurrently.
const READS_MAX: usize = 8;
/// The maximum number of scans that fill one page, unless the page is still empty.
const SCANS_MAX: usize = 9;
/// The number of records that background work reads at once.
const RECORDS_PER_PAGE: usize = 256;

/// A request for one page of keys.
#[derive(Clone, Debug, Default)]
pub struct KvListing {
    /// The prefix, the delimiter, the lower bound and the page size.
    pub scan: KvScan,
    /// The upper bound, exclusive.
    pub end: Option<Bytes>,
    /// Whether keys are listed in descending order.
    pub is_reversed: bool,
    /// Whether the entries include their values.
    pub has_values: bool,
    /// The record of omissions, if the client accepts a partial listing.
    pub gaps: Option<Arc<ScanGaps>>,
}

/// One entry of a listing.
#[derive(Clone, Debug)]
pub enum KvListed {
    /// A key, with its state if values were requested.
    Key(Key, KvSummary, Option<Box<KvState>>),
    /// A common prefix, including the delimiter.
    Prefix(Bytes),
}

/// One page of a listing.
#[derive(Clone, Debug)]
pub struct KvListedPage {
    /// The entries, in the order of the scan.
    pub entries: Vec<KvListed>,
    /// The bound for the next page, or `None` on the last page. It replaces the upper bound of a
    /// reversed listing, and the lower bound of any other listing.
    pub next: Option<Bytes>,
    /// The consistency level at which the page was read.
    pub served: ServiceLevel,
}

impl From<KvScan> for KvListing {
    /// Returns an ascending listing without values.
    fn from(scan: KvScan) -> Self {
        Self { scan, ..Self::default() }
    }
}

impl KvListing {
    const fn detail(&self) -> ReadDetail {
        if self.has_values { ReadDetail::RecordAndBytes } else { ReadDetail::Record }
    }

    /// Returns the bound with which a page would start at `entry`.
    fn resume_at(&self, entry: &ScanEntry) -> Bytes {
        match entry {
            _ if !self.is_reversed => entry.position().clone().max(self.scan.from.clone()),
            ScanEntry::Row { sort, .. } => [&sort[..], &[0]].concat().into(),
            ScanEntry::Prefix(prefix) => {
                let after = next_prefix(prefix).map(Bytes::from);
                after.into_iter().chain(self.end.clone()).min().unwrap_or_default()
            }
        }
    }
}

impl<'a> KvStore<'a> {
    /// Lists one page of keys. The page is empty only if it is the last one.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if an index shard has no quorum.
    #[boxed('a)]
    pub async fn list(
        self,
        bucket: &BucketRecord,
        level: Level,
        mut listing: KvListing,
    ) -> Result<KvListedPage, CatalogError> {
        let (table, level) = match bucket.settings.kv {
            KvMode::Siblings => (TableId::Kv, level),
            KvMode::Strong => (TableId::Registers, Level::Strong),
        };
        let served = ServiceLevel { level, degraded: false };
        let (mut page, mut bytes) = (KvListedPage { entries: Vec::new(), next: None, served }, 0);
        for scans in 1_usize.. {
            let KvScan { prefix, delimiter, from, max } = listing.scan.clone();
            let from = from.max(prefix.clone());
            if listing.end.as_ref().is_some_and(|end| *end <= from) {
                page.next = None;
                break;
            }
            let (slices, n, shown) = (shards(bucket), bucket.n.into(), ScanVisibility::Ordinary);
            let max = max - page.entries.len();
            let query = ScanQuery { table, slices, prefix, delimiter, from, max, n, level, shown };
            let scanned = match listing.is_reversed {
                true => Box::pin(self.scan_backward(bucket, query, &listing)).await?,
                false => self.scan_forward(&query, &listing).await?,
            };
            page.served.degraded |= scanned.served.degraded;
            page.next = scanned.next;
            let scope = (bucket, table, &listing);
            if let Some(next) = self.append(scope, scanned.entries, (&mut page, &mut bytes)).await?
            {
                page.next = Some(next);
                break;
            }
            let is_done = page.entries.len() >= listing.scan.max
                || (scans >= SCANS_MAX && !page.entries.is_empty());
            match page.next.clone().filter(|_| !is_done) {
                None => break,
                Some(next) if listing.is_reversed => listing.end = Some(next),
                Some(next) => listing.scan.from = next,
            }
        }
        Ok(page)
    }

    async fn scan_forward(
        self,
        query: &ScanQuery,
        listing: &KvListing,
    ) -> Result<ScanPage, CatalogError> {
        let extent = (listing.end.as_ref(), listing.detail());
        let page = self.coordinator.scan_range(query, extent, listing.gaps.as_deref()).await;
        page.map_err(|error| CatalogError::from(error).without_condition())
    }

    /// Returns the last entries of the range in descending order. It estimates where they start, and
    /// scans forward from there. A wrong estimate costs time, but never changes the entries.
    async fn scan_backward(
        self,
        bucket: &BucketRecord,
        mut query: ScanQuery,
        listing: &KvListing,
    ) -> Result<ScanPage, CatalogError> {
        let start = self.estimate_page_start(bucket, &query, listing).await?;
        let mut next = start.filter(|start| *start > query.from);
        query.from = next.clone().unwrap_or(query.from);
        let (mut entries, mut bytes) = (VecDeque::new(), 0);
        let mut served = ServiceLevel { level: query.level, degraded: false };
        let size = |entry: &ScanEntry| match entry {
            ScanEntry::Row { record, .. } => record.len(),
            ScanEntry::Prefix(_) => 0,
        };
        loop {
            let page = self.scan_forward(&query, listing).await?;
            served.degraded |= page.served.degraded;
            for entry in page.entries {
                bytes += size(&entry);
                entries.push_front(entry);
            }
            while entries.len() > query.max || (entries.len() > 1 && bytes > 2 * KV_PAGE_BYTES_MAX)
            {
                bytes -= entries.pop_back().as_ref().map_or(0, size);
                next = entries.back().map(|entry| entry.position().clone());
            }
            match page.next {
                Some(from) => query.from = from,
                None => break,
            }
        }
        // The estimate can lie inside a common prefix, which the next page must not repeat.
        let next =
            next.map(|next| entries.back().map_or(&next, ScanEntry::position).min(&next).clone());
        Ok(ScanPage { entries: entries.into(), next, served })
    }

    /// Adds scanned entries to a page whose values have `bytes` bytes. If the page fills up first,
    /// returns the bound for the next page.
    async fn append(
        self,
        (bucket, table, listing): (&BucketRecord, TableId, &KvListing),
        scanned: Vec<ScanEntry>,
        (page, bytes): (&mut KvListedPage, &mut u64),
    ) -> Result<Option<Bytes>, CatalogError> {
        let served = page.served;
        let resolve = |entry: ScanEntry| {
            async move {
                let listed = self.resolve_entry((bucket, table, listing), &entry, served).await;
                listed.map(|listed| (entry, listed))
            }
            .boxed()
        };
        let mut resolved = stream::iter(scanned).map(resolve).buffered(READS_MAX);
        while let Some(result) = resolved.next().await {
            let (entry, listed) = result?;
            if let Some(KvListed::Key(_, summary, Some(state))) = &listed {
                *bytes += summary.bytes;
                if *bytes > KV_PAGE_BYTES_MAX as u64 && !page.entries.is_empty() {
                    return Ok(Some(listing.resume_at(&entry)));
                }
                page.served.degraded |= state.served.degraded;
            }
            page.entries.extend(listed);
        }
        Ok(None)
    }

    /// Converts a scanned entry. Returns `None` if the key has expired or was deleted since the scan.
    async fn resolve_entry(
        self,
        (bucket, table, listing): (&BucketRecord, TableId, &KvListing),
        entry: &ScanEntry,
        mut served: ServiceLevel,
    ) -> Result<Option<KvListed>, CatalogError> {
        let (sort, record) = match entry {
            ScanEntry::Prefix(prefix) => return Ok(Some(KvListed::Prefix(prefix.clone()))),
            ScanEntry::Row { sort, record } => (sort, record),
        };
        let key = Key::new(sort.clone())
            .map_err(|error| CatalogError::Internal { reason: error.to_string() })?;
        let mut record = KeyRecord::decode(table, record)?;
        let expiry = || record.live(UnixMillis(0)).iter().filter_map(|it| it.expires).min();
        let time = self.coordinator.context().time_for_read(expiry).map(ConfirmedTime::get);
        let mut now = time.as_ref().copied().unwrap_or_default();
        let live = record.live(now);
        let lacks_values = listing.has_values && live.iter().any(|it| it.value.bytes.is_none());
        if time.is_err() || live.is_empty() || lacks_values {
            (record, (now, served)) =
                Box::pin(self.read_record((bucket, &key), served.level)).await?;
        }
        let Some(summary) = record.summary(now) else { return Ok(None) };
        let state = || self.state_of((bucket, &key), &record, (now, served)).map(Box::new);
        let state = listing.has_values.then(state).transpose()?;
        Ok(Some(KvListed::Key(key, summary, state)))
    }

    /// Deletes the expired counters and sets that reads only hide, if nothing else prevents the
    /// deletion of the bucket. They may have been renewed elsewhere.
    async fn delete_hidden_keys(self, bucket: &BucketRecord) -> Result<(), CatalogError> {
        let is_failed_over =
            bucket.settings.placement.as_ref().is_some_and(|it| !it.failed.is_empty());
        let first = ListVersions { max: 1, ..ListVersions::default() };
        if is_failed_over
            || !bucket.settings.is_home()
            || !self.catalog.list_versions(bucket, &first).await?.entries.is_empty()
        {
            return Ok(());
        }
        let mut from = Some(Bytes::new());
        while let Some(start) = from {
            let (records, next) = self.scan_records(bucket, "", start, Level::Strict).await?;
            for (key, record) in records {
                if let KeyRecord::Siblings(row) = &record
                    && record.live(self.expiry_time()).is_empty()
                {
                    self.delete_expired((bucket, &key), row, Level::Strict).await?;
                }
            }
            from = next;
        }
        Ok(())
    }

    /// Reads one page of the keys that store a value, without the bytes of the values. Also returns
    /// the start of the next page.
    pub(crate) async fn scan_records(
        self,
        bucket: &BucketRecord,
        prefix: &str,
        from: Bytes,
        sibling_level: Level,
    ) -> Result<(Vec<(Key, KeyRecord)>, Option<Bytes>), CatalogError> {
        let (table, level) = match bucket.settings.kv {
            KvMode::Siblings => (TableId::Kv, sibling_level),
            KvMode::Strong => (TableId::Registers, Level::Strong),
        };
        let prefix = Bytes::copy_from_slice(prefix.as_bytes());
        let (from, max) = (from.max(prefix.clone()), RECORDS_PER_PAGE);
        let (slices, n, shown) = (shards(bucket), bucket.n.into(), ScanVisibility::Ordinary);
        let query =
            ScanQuery { table, slices, prefix, delimiter: None, from, max, n, level, shown };
        let page = Box::pin(self.scan_forward(&query, &KvListing::default())).await?;
        let mut records = Vec::new();
        for entry in page.entries {
            let ScanEntry::Row { sort, record } = entry else { continue };
            let key = Key::new(sort)
                .map_err(|error| CatalogError::Internal { reason: error.to_string() })?;
            records.push((key, KeyRecord::decode(table, &record)?));
        }
        Ok((records, page.next))
    }

    /// Deletes a bucket like [`Registry::delete_bucket`](quorate_registry::Registry::delete_bucket).
    /// Expired keys do not prevent the deletion.
    ///
    /// # Errors
    /// Returns the registry's error. If the bucket has keys, the error comes with a message that
    /// explains how to delete them, because S3 tools do not show them.
    #[boxed('a)]
    pub async fn delete_bucket(
        self,
        bucket: &BucketRecord,
    ) -> Result<(), (RegistryError, Option<String>)> {
        // The listing deletes the expired keys that it passes.
        let scan = KvScan { max: 1, ..KvScan::default() };
        let listing = KvListing { scan, ..KvListing::default() };
        let page = self.list(bucket, Level::Strict, listing).await;
        let has_keys = page.as_ref().is_ok_and(|page| !page.entries.is_empty());
        if page.is_ok() && !has_keys && bucket.settings.kv == KvMode::Siblings {
            // After a failure, the registry finds that the bucket is not empty.
            drop(Box::pin(self.delete_hidden_keys(bucket)).await);
        }
        self.registry.delete_bucket(bucket).await.map_err(|error| {
            let message = (has_keys && error == RegistryError::BucketNotEmpty).then(|| {
                format!(
                    "the bucket is not empty: it has key-value entries, which S3 tools do not list \
                     or delete; delete them with 'quorate kv delete {} --all --force'",
                    bucket.name
                )
            });
            (error, message)
        })
    }
}
