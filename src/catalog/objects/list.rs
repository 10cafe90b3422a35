//! Ordered object listings. The object record is also the listing entry, so every acknowledged PUT
//! is listed.

use bytes::Bytes;

use crate::error::CatalogError;
use crate::origin::import_of;
use crate::pagination::{page_start, scan_nonempty_page};
use crate::records::ObjectRecord;
use crate::rows::ObjectRow;
use crate::service::Catalog;
use quorate_base::types::Key;
use quorate_cluster::tables::{
    ScanEntry, ScanPage, ScanQuery, ScanVisibility, ServiceLevel, TableId,
};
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
    pub async fn list_objects(
        &self,
        bucket: &BucketRecord,
        request: &ListObjects,
    ) -> Result<ListPage, CatalogError> {
        if import_of(bucket).is_some() {
            return Box::pin(self.list_with_origin(bucket, request)).await;
        }
        self.list_own_objects(bucket, request).await
    }

    /// Lists one page of the keys that the bucket itself stores.
    pub(super) async fn list_own_objects(
        &self,
        bucket: &BucketRecord,
        request: &ListObjects,
    ) -> Result<ListPage, CatalogError> {
        let query = ScanQuery {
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
        let ScanPage { entries, next, served } =
            scan_nonempty_page(&self.coordinator, query).await?;
        // Continue after the last returned entry, because clients can use that as a marker.
        let last = entries.last().map(|entry| entry.position().clone());
        let mut listed = Vec::with_capacity(entries.len());
        for entry in entries {
            match entry {
                ScanEntry::Prefix(prefix) => listed.push(ListEntry::CommonPrefix(prefix)),
                ScanEntry::Row { sort, record } => {
                    let key = Key::new(sort)
                        .map_err(|error| CatalogError::Internal { reason: error.to_string() })?;
                    listed.extend(
                        ObjectRow::decode_listing_entry(&record, key)?.map(ListEntry::Object),
                    );
                }
            }
        }
        Ok(ListPage { entries: listed, next: next.and(last), served })
    }
}
