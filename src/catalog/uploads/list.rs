//! Listings of open uploads, and of the parts of one.

use bytes::Bytes;

use crate::catalog::error::CatalogError;
use crate::catalog::keys::{after_upload, upload_of, uploads_prefix};
use crate::catalog::records::{PartSummary, UploadSummary};
use crate::catalog::rows::UploadRow;
use crate::codec::decode_format;
use crate::directory::{BucketRecord, shards};
use crate::replication::{ScanEntry, ScanQuery, Served, Shown, TableId};
use crate::types::{Key, UploadId};

use super::handle::Uploads;

/// Rows of open uploads that are looked at in one request.
const UPLOADS_PER_SCAN: usize = 1000;

/// A page of parts to be listed.
#[derive(Clone, Copy, Debug)]
pub struct ListParts {
    /// Only parts with greater numbers.
    pub after: u16,
    /// At most so many.
    pub max: usize,
}

/// One page of parts.
#[derive(Clone, Debug)]
pub struct PartsPage {
    /// The upload, with all that it was started with.
    pub upload: UploadSummary,
    /// Its parts, ascending.
    pub parts: Vec<PartSummary>,
    /// Whether there are more.
    pub truncated: bool,
    /// How the read was served.
    pub served: Served,
}

/// A page of open uploads to be listed.
#[derive(Clone, Debug, Default)]
pub struct ListUploads {
    /// Only keys that begin so.
    pub prefix: Bytes,
    /// Groups keys as in [`ListObjects`](crate::catalog::ListObjects).
    pub delimiter: Option<Bytes>,
    /// Only keys after this; with `after_upload`, also its uploads after that one.
    pub after_key: Bytes,
    /// See `after_key`.
    pub after_upload: Option<UploadId>,
    /// At most so many.
    pub max: usize,
}

/// One page of open uploads.
#[derive(Clone, Debug)]
pub struct UploadsPage {
    /// Uploads, by key, then by time of initiation.
    pub uploads: Vec<UploadSummary>,
    /// Common prefixes.
    pub prefixes: Vec<Bytes>,
    /// Whether there are more, and after which key and upload.
    pub next: Option<(Bytes, Option<UploadId>)>,
    /// How the read was served.
    pub served: Served,
}

impl Uploads<'_> {
    /// Lists a page of an upload's parts.
    ///
    /// # Errors
    /// [`CatalogError::NoSuchUpload`] if it is not open.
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

    /// Lists a page of a bucket's open uploads.
    ///
    /// # Errors
    /// [`CatalogError::Unavailable`] if a shard has no quorum.
    pub async fn list(
        self,
        bucket: &BucketRecord,
        request: &ListUploads,
    ) -> Result<UploadsPage, CatalogError> {
        let prefix = uploads_prefix(&request.prefix);
        let mut from = if request.after_key.is_empty() {
            prefix.clone()
        } else {
            after_upload(&request.after_key, request.after_upload)
        };
        let served = Served { level: bucket.level, degraded: false };
        let mut page =
            UploadsPage { uploads: Vec::new(), prefixes: Vec::new(), next: None, served };
        let mut skipped = after_prefix(request);
        loop {
            let query = ScanQuery {
                table: TableId::Uploads,
                slices: shards(bucket),
                prefix: prefix.clone(),
                delimiter: None,
                from,
                max: UPLOADS_PER_SCAN,
                n: usize::from(bucket.n),
                level: bucket.level,
                shown: Shown::Ordinary,
            };
            let scanned = self.catalog.coordinator.scan(&query).await?;
            page.served.degraded |= scanned.served.degraded;
            for entry in scanned.entries {
                let Some(summary) = open_upload(&entry)? else {
                    continue;
                };
                if !take_upload(request, &mut page, &mut skipped, summary) {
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
    Ok(upload_of(sort).and_then(|(key, upload)| row.summary(&key, upload)))
}

/// The common prefix that the last page ended with, if it did.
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

/// Adds one upload, or the prefix that it is grouped under; false if the page is full.
fn take_upload(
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
