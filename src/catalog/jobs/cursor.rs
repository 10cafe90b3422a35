//! The cursors with which jobs page through this node's rows and through the job index.

use bytes::Bytes;
use prometheus::IntCounterVec;
use serde::{Deserialize, Serialize};

use crate::error::CatalogError;
use crate::service::Catalog;
use quorate_base::env::{Monotonic, PerNode, metrics};
use quorate_cluster::tables::{LocalRow, ReadDetail, ReplicationError, RowKey, TableId};
use quorate_macros::boxed;
use quorate_store::{Family, KeyRange, Visit, next_prefix};

use super::pace::Pace;

pub(super) static ROWS_READ: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_job_rows_read_total",
        "Local rows that background jobs read. The label 'source' is index for entries of the job \
         index, lookup for the rows that those entries name, or scan for passes over whole tables.",
        &["source"],
    )
});

/// The number of index entries per page.
pub(super) const PAGE_ENTRIES: usize = 256;

/// The key and the value of an entry of the job index.
pub type IndexEntry = (Bytes, Bytes);

/// A position in a scan of one node's rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowCursor {
    /// The index into the list of tables that the scan visits.
    pub table: u8,
    /// The first stored key to visit.
    pub key: Bytes,
}

/// A paced pass over a range of the job index.
pub struct IndexCursor {
    rest: Option<KeyRange>,
    pace: Pace,
    page_started: Option<Monotonic>,
}

impl IndexCursor {
    /// Creates a cursor at the start of `range`.
    pub const fn new(range: KeyRange, pace: Pace) -> Self {
        Self { rest: Some(range), pace, page_started: None }
    }

    /// Pauses for the work on the previous page, and returns the next page. A page is never empty.
    #[boxed]
    pub async fn next_page(
        &mut self,
        catalog: &Catalog,
    ) -> Result<Option<Vec<IndexEntry>>, CatalogError> {
        if let Some(started) = self.page_started.take() {
            catalog.rest(self.pace, started).await;
        }
        let Some(range) = self.rest.take() else { return Ok(None) };
        self.page_started = Some(catalog.monotonic());
        let page = catalog.index_entries(range.clone(), PAGE_ENTRIES).await?;
        let last = page.get(PAGE_ENTRIES - 1);
        self.rest = last.map(|(key, _)| KeyRange { start: [&key[..], &[0]].concat(), ..range });
        Ok(Some(page).filter(|page| !page.is_empty()))
    }
}

impl Catalog {
    /// Returns a page of the local rows of `tables` whose routing key starts with `routing`, and the
    /// position of the next page.
    #[boxed]
    pub async fn local_rows_at(
        &self,
        tables: &[TableId],
        routing: &[u8],
        cursor: &RowCursor,
    ) -> Result<(Vec<LocalRow>, Option<RowCursor>), CatalogError> {
        let Some(&table) = tables.get(usize::from(cursor.table)) else {
            return Ok((Vec::new(), None));
        };
        let routing = Bytes::copy_from_slice(routing);
        let page = self.coordinator.replica().local_page(table, routing, &cursor.key).await?;
        ROWS_READ.with_label_values(&["scan"]).inc_by(page.rows.len() as u64);
        let next = match page.next {
            Some(key) => RowCursor { table: cursor.table, key },
            None => RowCursor { table: cursor.table.saturating_add(1), key: Bytes::new() },
        };
        Ok((page.rows, Some(next).filter(|next| usize::from(next.table) < tables.len())))
    }

    /// Returns the first `max` entries in a range of the job index.
    #[boxed]
    pub async fn index_entries(
        &self,
        range: KeyRange,
        max: usize,
    ) -> Result<Vec<IndexEntry>, CatalogError> {
        let page = self.coordinator.replica().rows().scan_with(move |meta| {
            let mut page = Vec::new();
            meta.scan(Family::Local, &range, &mut |key, value| {
                page.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                if page.len() < max { Visit::Next } else { Visit::Stop }
            })?;
            ROWS_READ.with_label_values(&["index"]).inc_by(page.len() as u64);
            Ok(page)
        });
        Ok(page.await.map_err(ReplicationError::from)?)
    }

    /// Returns the distinct values of the `length` bytes that follow `prefix` in the job index, each
    /// with the value of its first entry. The other entries are not read.
    #[boxed]
    pub async fn index_groups(
        &self,
        prefix: &[u8],
        length: usize,
    ) -> Result<Vec<IndexEntry>, CatalogError> {
        let (range, start) = (KeyRange::prefix(prefix), prefix.len());
        let groups = self.coordinator.replica().rows().scan_with(move |meta| {
            let mut groups = Vec::new();
            meta.scan(Family::Local, &range, &mut |key, value| {
                let Some(group) = key.get(..start + length) else { return Visit::Next };
                groups
                    .push((Bytes::copy_from_slice(&group[start..]), Bytes::copy_from_slice(value)));
                next_prefix(group).map_or(Visit::Stop, Visit::Seek)
            })?;
            ROWS_READ.with_label_values(&["index"]).inc_by(groups.len() as u64);
            Ok(groups)
        });
        Ok(groups.await.map_err(ReplicationError::from)?)
    }

    /// Returns the local record that the entry with the key `entry` names. If the entry does not
    /// belong to that record, the entry is removed and the result is `None`.
    #[boxed]
    pub async fn indexed_record(
        &self,
        row: &RowKey,
        entry: &Bytes,
    ) -> Result<Option<Bytes>, CatalogError> {
        ROWS_READ.with_label_values(&["lookup"]).inc();
        let partition = row.partition(&*self.coordinator.layout()?);
        let record =
            match self.coordinator.replica().fetch(row, partition, ReadDetail::Record).await {
                // The repair of a corrupt row announces its entries again.
                Err(ReplicationError::Damaged(_)) => return Ok(None),
                fetched => fetched?.record,
            };
        if self.jobs.derive(row, record.as_deref()).entries.iter().any(|it| it.has_key(entry)) {
            return Ok(record);
        }
        self.edit_entries(row, &|entries, batch| {
            if !entries.iter().any(|it| it.has_key(entry)) {
                batch.delete(Family::Local, entry.clone());
            }
        })
        .await?;
        Ok(None)
    }
}
