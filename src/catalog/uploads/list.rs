//! Listings of open uploads and of an upload's parts.

use bytes::Bytes;

use crate::error::CatalogError;
use crate::jobs::scan_ranges::slices_of;
use crate::model::records::{PartSummary, UploadSummary};
use crate::model::row_keys::{after_upload, parse_upload_key, uploads_prefix};
use crate::rows::UploadRow;
use quorate_base::codec::decode_format;
use quorate_base::ring::ScanRange;
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{ScanEntry, ScanQuery, ScanVisibility, ServiceLevel, TableId};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::handle::Uploads;

/// The number of upload rows read per scan.
const UPLOADS_PER_SCAN: usize = 1000;

/// A request for one page of parts.
#[derive(Clone, Copy, Debug)]
pub struct ListParts {
    /// The part number after which the listing starts.
    pub after: u16,
    /// The maximum number of parts.
    pub max: usize,
}

/// One page of parts.
#[derive(Clone, Debug)]
pub struct PartsPage {
    /// The upload and the properties that it was created with.
    pub upload: UploadSummary,
    /// The parts, in ascending order.
    pub parts: Vec<PartSummary>,
    /// Whether more parts follow.
    pub truncated: bool,
    /// The consistency level that the read achieved.
    pub served: ServiceLevel,
}

/// A request for one page of open uploads.
#[derive(Clone, Debug, Default)]
pub struct ListUploads {
    /// The prefix that listed keys must have.
    pub prefix: Bytes,
    /// The delimiter that groups keys, as in [`ListObjects`](crate::ListObjects).
    pub delimiter: Option<Bytes>,
    /// The key after which the listing starts.
    pub after_key: Bytes,
    /// If set, the listing also includes the uploads of `after_key` that follow this upload.
    pub after_upload: Option<UploadId>,
    /// The maximum number of uploads and common prefixes.
    pub max: usize,
}

/// One page of open uploads.
#[derive(Clone, Debug)]
pub struct UploadsPage {
    /// The uploads, ordered by key and then by creation time.
    pub uploads: Vec<UploadSummary>,
    /// The common prefixes.
    pub prefixes: Vec<Bytes>,
    /// The key and upload after which the next page starts, or `None` on the last page.
    pub next: Option<(Bytes, Option<UploadId>)>,
    /// The consistency level that the read achieved.
    pub served: ServiceLevel,
}

impl<'a> Uploads<'a> {
    /// Lists one page of an upload's parts.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchUpload`] if the upload is not open.
    #[boxed('a)]
    pub async fn list_parts(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        request: ListParts,
    ) -> Result<PartsPage, CatalogError> {
        let (row, served) = self.read_upload(bucket, key, upload).await?;
        let summary = row.summary(key, upload).ok_or(CatalogError::NoSuchUpload)?;
        let max = request.max;
        let mut parts =
            self.scan_parts(bucket, key, upload, request.after, max.saturating_add(1)).await?;
        let truncated = parts.len() > max;
        parts.truncate(max);
        let parts = parts.into_iter().map(|part| part.summary).collect();
        Ok(PartsPage { upload: summary, parts, truncated, served })
    }

    /// Lists one page of a bucket's open uploads.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if an index shard has no quorum.
    pub async fn list(
        self,
        bucket: &BucketRecord,
        request: &ListUploads,
    ) -> Result<UploadsPage, CatalogError> {
        self.list_in(bucket, None, request).await
    }

    /// Works like [`Uploads::list`], but only for `scan_range` if one is given.
    #[boxed('a)]
    pub async fn list_in(
        self,
        bucket: &BucketRecord,
        scan_range: Option<&ScanRange>,
        request: &ListUploads,
    ) -> Result<UploadsPage, CatalogError> {
        let prefix = uploads_prefix(&request.prefix);
        let mut from = if request.after_key.is_empty() {
            prefix.clone()
        } else {
            after_upload(&request.after_key, request.after_upload)
        };
        let served = ServiceLevel { level: bucket.level, degraded: false };
        let mut page =
            UploadsPage { uploads: Vec::new(), prefixes: Vec::new(), next: None, served };
        let mut skipped = after_prefix(request);
        loop {
            let query = ScanQuery {
                table: TableId::Uploads,
                slices: slices_of(bucket, scan_range),
                prefix: prefix.clone(),
                delimiter: None,
                from,
                max: UPLOADS_PER_SCAN,
                n: usize::from(bucket.n),
                level: bucket.level,
                shown: ScanVisibility::Ordinary,
            };
            let scanned = self.catalog.coordinator.scan_indexed(&query, scan_range).await?;
            page.served.degraded |= scanned.served.degraded;
            for entry in scanned.entries {
                let Some(summary) = open_upload(&entry)? else {
                    continue;
                };
                if !add_to_page(request, &mut page, &mut skipped, summary) {
                    return Ok(page);
                }
            }
            match scanned.next {
                Some(next) => from = next,
                None => return Ok(page),
            }
        }
    }
}

fn open_upload(entry: &ScanEntry) -> Result<Option<UploadSummary>, CatalogError> {
    let ScanEntry::Row { sort, record } = entry else {
        return Ok(None);
    };
    let row = decode_format::<UploadRow>(record)?;
    Ok(parse_upload_key(sort).and_then(|(key, upload)| row.summary(&key, upload)))
}

/// Returns the common prefix with which the previous page ended, if any.
fn after_prefix(request: &ListUploads) -> Option<Bytes> {
    let after = &request.after_key;
    (request.after_upload.is_none() && common_prefix_of(request, after).as_ref() == Some(after))
        .then(|| after.clone())
}

fn common_prefix_of(request: &ListUploads, key: &[u8]) -> Option<Bytes> {
    let delimiter = request.delimiter.as_ref().filter(|delimiter| !delimiter.is_empty())?;
    let rest = key.strip_prefix(&request.prefix[..])?;
    let at = rest.windows(delimiter.len()).position(|window| window == &delimiter[..])?;
    Some(Bytes::copy_from_slice(&key[..request.prefix.len() + at + delimiter.len()]))
}

/// Adds an upload, or its common prefix, to the page. Returns `false` if the page is full.
fn add_to_page(
    request: &ListUploads,
    page: &mut UploadsPage,
    skipped: &mut Option<Bytes>,
    summary: UploadSummary,
) -> bool {
    let group = common_prefix_of(request, summary.key.as_bytes());
    if group.is_some() && (group == *skipped || group.as_ref() == page.prefixes.last()) {
        return true;
    }
    if page.uploads.len() + page.prefixes.len() >= request.max {
        let last_upload = page.uploads.last();
        let after = match (last_upload, page.prefixes.last()) {
            (Some(upload), Some(prefix)) if prefix[..] > *upload.key.as_bytes() => {
                (prefix.clone(), None)
            }
            (Some(upload), _) => (upload.key.to_bytes(), Some(upload.upload)),
            (None, Some(prefix)) => (prefix.clone(), None),
            (None, None) => return false,
        };
        page.next = Some(after);
        return false;
    }
    match group {
        Some(prefix) => page.prefixes.push(prefix),
        None => page.uploads.push(summary),
    }
    true
}
