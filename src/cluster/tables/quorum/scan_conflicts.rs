//! Resolution of the keys and common prefixes on which replicas disagree during a scan. Each one is
//! resolved with individual reads.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::{ReadDetail, ScanVisibility};
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::scan_codec::ScanItem;
use crate::tables::replica::slice_scan::WHOLE_BYTES_MAX;
use crate::tables::replica::table::Presence;

use super::scan::PageScan;
use super::scan_query::{ScanEntry, ScanQuery};

/// The number of keys in one slice that are read concurrently.
const CONCURRENT_READS: usize = 16;

impl PageScan<'_> {
    /// Reads the keys on which the replicas disagree. The reads run concurrently, because every key
    /// may differ after a replica has missed a bulk delete.
    pub(super) async fn read_differing(
        &self,
        routing: &Bytes,
        differing: &[Bytes],
    ) -> Result<BTreeMap<Bytes, Option<ScanEntry>>, ReplicationError> {
        let mut read = BTreeMap::new();
        for chunk in differing.chunks(CONCURRENT_READS) {
            let reads: Vec<_> = chunk.iter().map(|sort| self.read_one(routing, sort)).collect();
            for (sort, entry) in chunk.iter().zip(join_all(reads).await) {
                read.insert(sort.clone(), entry?);
            }
        }
        Ok(read)
    }

    /// Reads one key with an individual quorum read.
    async fn read_one(
        &self,
        routing: &Bytes,
        sort: &Bytes,
    ) -> Result<Option<ScanEntry>, ReplicationError> {
        let query = self.query;
        let row = RowKey { table: query.table, routing: routing.clone(), sort: sort.clone() };
        let record = match (self.rows.read_row(&row, query).await, self.rows.gaps()) {
            (Err(ReplicationError::Unavailable { .. }), Some(gaps)) => {
                gaps.record();
                None
            }
            (read, _) => read?,
        };
        let Some(record) = record else { return Ok(None) };
        let schema = self.coordinator.replica.schema(query.table)?;
        let live = match schema.record_info(&record)?.presence {
            Presence::Live => true,
            Presence::Hidden => query.shown == ScanVisibility::All,
            Presence::Deleted => false,
        };
        let is_whole = self.detail == ReadDetail::RecordAndBytes && record.len() <= WHOLE_BYTES_MAX;
        let abridged = if is_whole { None } else { schema.listed(&record) };
        let record = abridged.map_or(record.clone(), |it| it.into_owned().into());
        Ok(live.then(|| ScanEntry::Row { sort: sort.clone(), record }))
    }

    /// Determines whether any key under a common prefix is live. This is needed when the replicas
    /// report different witnesses for the prefix. A witness is a replica's first live row under the
    /// prefix.
    pub(super) async fn resolve_prefix(
        &self,
        routing: &Bytes,
        prefix: &Bytes,
        group: &[ScanItem],
    ) -> Result<Option<ScanEntry>, ReplicationError> {
        for item in group {
            if let ScanItem::Prefix { witness, .. } = item
                && self.read_one(routing, witness).await?.is_some()
            {
                return Ok(Some(ScanEntry::Prefix(prefix.clone())));
            }
        }
        let mut from = prefix.clone().max(self.query.from.clone());
        loop {
            let below = ScanQuery {
                slices: vec![routing.clone()],
                prefix: prefix.clone(),
                delimiter: None,
                from,
                max: 1,
                ..self.query.clone()
            };
            let page = PageScan { query: &below, ..*self }.page().await?;
            if !page.entries.is_empty() {
                return Ok(Some(ScanEntry::Prefix(prefix.clone())));
            }
            match page.next {
                Some(next) => from = next,
                None => return Ok(None),
            }
        }
    }
}
