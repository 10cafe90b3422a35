//! The lookup of a scan range's bodies by form.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::service::Catalog;
use quorate_base::ring::ScanRange;
use quorate_cluster::tables::{RowKey, TableId};
use quorate_macros::boxed;
use quorate_store::{KeyRange, next_prefix};

use super::cursor::PAGE_ENTRIES;
use super::entries::bodies_prefix;
use super::form::RowForm;

/// A row that the index lists under a form.
pub struct IndexedBody {
    /// The row.
    pub row: RowKey,
    /// The key of the index entry.
    pub entry: Bytes,
    /// The time at which the body was written, in milliseconds since the Unix epoch.
    pub written: u64,
}

impl Catalog {
    /// Returns a page of the rows of `scan_range` that have one of `forms`, from the sort key
    /// `from` on. Also returns the sort key of the next page.
    #[boxed]
    pub async fn indexed_bodies(
        &self,
        scan_range: &ScanRange,
        forms: &[RowForm],
        (table, from): (TableId, &[u8]),
    ) -> Result<(Vec<IndexedBody>, Option<Bytes>), CatalogError> {
        let kind: &[u8] =
            if table == TableId::Uploads { &[crate::model::row_keys::PART_PREFIX] } else { &[] };
        let first = [kind, &scan_range.start].concat().max(from.to_vec());
        let mut found = BTreeMap::new();
        for form in forms {
            let prefix = bodies_prefix(*form, &scan_range.routing, table);
            let end = scan_range.end.as_ref().map(|end| [&prefix[..], kind, end].concat());
            let start = [&prefix[..], &first].concat();
            let range = KeyRange { start, end: end.or_else(|| next_prefix(&prefix)) };
            for (entry, value) in self.index_entries(range, PAGE_ENTRIES + 1).await? {
                let sort = entry.slice(prefix.len()..);
                let row = RowKey { table, routing: scan_range.routing.clone(), sort: sort.clone() };
                let written = value.first_chunk().copied().map_or(0, u64::from_be_bytes);
                found.insert(sort, IndexedBody { row, entry, written });
            }
        }
        let next = found.keys().nth(PAGE_ENTRIES).cloned();
        Ok((found.into_values().take(PAGE_ENTRIES).collect(), next))
    }
}
