//! Ordered listings: the head is the listing entry, so a put that was acknowledged is listed.

use bytes::Bytes;

use crate::catalog::error::CatalogError;
use crate::catalog::pages::{page_start, scan_to_something};
use crate::catalog::records::ObjectHead;
use crate::catalog::rows::ObjectRow;
use crate::catalog::service::Catalog;
use crate::directory::{BucketRecord, shards};
use crate::replication::{ScanEntry, ScanPage, ScanQuery, Served, Shown, TableId};
use crate::types::Key;

/// A page of a bucket's keys to be listed.
#[derive(Clone, Debug, Default)]
pub struct ListObjects {
    /// Only keys that begin so.
    pub prefix: Bytes,
    /// Groups keys that share what comes before this after the prefix; not empty if given.
    pub delimiter: Option<Bytes>,
    /// Only keys, and common prefixes, that come after this; empty: from the start.
    pub after: Bytes,
    /// At most so many entries.
    pub max: usize,
}

/// One line of a listing.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all lines are objects")]
pub enum ListEntry {
    /// An object.
    Object(ObjectHead),
    /// Keys that share this prefix, delimiter included.
    CommonPrefix(Bytes),
}

/// One page of a listing, in key order.
#[derive(Clone, Debug)]
pub struct ListPage {
    /// Objects and common prefixes, in order.
    pub entries: Vec<ListEntry>,
    /// Where the next page starts, as [`ListObjects::after`]; `None` at the end.
    pub next: Option<Bytes>,
    /// How the read was served.
    pub served: Served,
}

impl Catalog {
    /// Lists a page of keys.
    ///
    /// # Errors
    /// [`CatalogError::Unavailable`] if a shard has no quorum.
    pub async fn list_objects(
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
            shown: Shown::Ordinary,
        };
        let ScanPage { entries, next, served } =
            scan_to_something(&self.coordinator, query).await?;
        // The next page begins after the last entry shown, which clients can name.
        let last = entries.last().map(|entry| entry.position().clone());
        let mut listed = Vec::with_capacity(entries.len());
        for entry in entries {
            match entry {
                ScanEntry::Prefix(prefix) => listed.push(ListEntry::CommonPrefix(prefix)),
                ScanEntry::Row { sort, record } => {
                    let key = Key::new(sort)
                        .map_err(|error| CatalogError::Internal { reason: error.to_string() })?;
                    listed.extend(ObjectRow::head_in(&record, key)?.map(ListEntry::Object));
                }
            }
        }
        Ok(ListPage { entries: listed, next: next.and(last), served })
    }
}
