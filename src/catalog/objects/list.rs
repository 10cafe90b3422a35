//! Ordered object listings. The object record is also the listing entry, so every acknowledged PUT
//! is listed.

use bytes::Bytes;

use crate::error::CatalogError;
use crate::model::pagination::{page_start, scan_nonempty_page};
use crate::model::records::ObjectRecord;
use crate::origin::import_of;
use crate::rows::{ObjectRow, VersionId};
use crate::service::Catalog;
use quorate_base::types::Key;
use quorate_cluster::tables::{
    ScanEntry, ScanGaps, ScanPage, ScanQuery, ScanVisibility, ServiceLevel, TableId,
};
use quorate_macros::boxed;
use quorate_registry::{BucketRecord, shards};

/// A request for one page of a bucket's keys.
#[derive(Clone, Debug, Default)]
pub struct ListObjects {
    /// The prefix that listed keys must have.
    pub prefix: Bytes,
    /// The delimiter that groups keys into common prefixes. It must not be empty.
    pub delimiter: Option<Bytes>,
    /// The key or common prefix after which the listing starts. If empty, the listing starts at the
    /// first key.
    pub after: Bytes,
    /// The maximum number of entries.
    pub max: usize,
}

/// One entry of a listing.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all entries are objects")]
pub enum ListEntry {
    /// An object.
    Object(ObjectRecord),
    /// A common prefix, including the delimiter.
    CommonPrefix(Bytes),
}

/// One page of a listing, in key order.
#[derive(Clone, Debug)]
pub struct ListPage {
    /// The objects and common prefixes, in order.
    pub entries: Vec<ListEntry>,
    /// The [`ListObjects::after`] of the next page, or `None` on the last page.
    pub next: Option<Bytes>,
    /// The consistency level that the read achieved.
    pub served: ServiceLevel,
}

impl Catalog {
    /// Lists one page of keys.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if an index shard has no quorum.
    #[boxed]
    pub async fn list_objects(
        &self,
        bucket: &BucketRecord,
        request: &ListObjects,
    ) -> Result<ListPage, CatalogError> {
        if import_of(bucket).is_some() {
            return Box::pin(self.list_with_origin(bucket, request)).await;
        }
        self.list_own_objects(bucket, request, None).await
    }

    /// Lists one page of the keys that the bucket itself stores.
    ///
    /// # Errors
    /// Without `gaps`, returns [`CatalogError::Unavailable`] if an index shard has no quorum.
    #[boxed]
    pub async fn list_own_objects(
        &self,
        bucket: &BucketRecord,
        request: &ListObjects,
        gaps: Option<&ScanGaps>,
    ) -> Result<ListPage, CatalogError> {
        let query = || ScanQuery {
            table: TableId::Objects,
            slices: shards(bucket),
            prefix: request.prefix.clone(),
            delimiter: request.delimiter.clone(),
            from: page_start(&request.prefix, request.delimiter.as_ref(), &request.after),
            max: request.max,
            n: usize::from(bucket.n),
            level: bucket.level,
            shown: ScanVisibility::Ordinary,
        };
        let scanned = scan_nonempty_page(&self.coordinator, query(), gaps).await?;
        let page = ListPage::decode(&scanned)?;
        if bucket.is_versioned()
            && page.entries.iter().any(ListEntry::is_null_version)
            && Box::pin(self.fence_scanned(bucket, &scanned.entries)).await?
        {
            return ListPage::decode(
                &Box::pin(scan_nonempty_page(&self.coordinator, query(), gaps)).await?,
            );
        }
        Ok(page)
    }
}

impl ListEntry {
    fn is_null_version(&self) -> bool {
        matches!(self, Self::Object(it) if it.version.is_none_or(|id| id == VersionId::Null))
    }
}

impl ListPage {
    fn decode(ScanPage { entries, next, served }: &ScanPage) -> Result<Self, CatalogError> {
        // Continue after the last returned entry, because clients can use that as a marker.
        let last = entries.last().map(|entry| entry.position().clone());
        let mut listed = Vec::with_capacity(entries.len());
        for entry in entries {
            match entry {
                ScanEntry::Prefix(prefix) => listed.push(ListEntry::CommonPrefix(prefix.clone())),
                ScanEntry::Row { sort, record } => {
                    let key = Key::new(sort.clone())
                        .map_err(|error| CatalogError::Internal { reason: error.to_string() })?;
                    listed.extend(
                        ObjectRow::decode_listing_entry(record, key)?.map(ListEntry::Object),
                    );
                }
            }
        }
        Ok(Self { entries: listed, next: next.as_ref().and(last), served: *served })
    }
}
