//! The writer's local copy of the head's items, which tells it what has changed without a request. It
//! contains no data, and is rebuilt from the archive whenever it does not match the head.

use bytes::Bytes;

use quorate_base::codec::{decode_message, encode_message};
use quorate_catalog::{Catalog, CatalogError};
use quorate_cluster::tables::ReplicationError;
use quorate_macros::boxed;
use quorate_store::{Batch, Family, KeyRange, StoreError, next_prefix};

use crate::archive::{ArchiveError, Cursor, Item, Provider, Row, Run};

const ITEMS: &[u8] = b"backup/item/";
/// The key of the runs whose items the index has. Without it, the index is worthless.
const RUNS: &[u8] = b"backup/runs";
pub(super) const PAGE_ROWS: usize = 1_000;

fn local(error: StoreError) -> ArchiveError {
    CatalogError::from(ReplicationError::from(error)).into()
}

#[derive(Clone, Copy)]
pub(super) struct Index<'a>(pub(super) &'a Catalog);

impl Index<'_> {
    async fn fetch(self, key: Bytes) -> Result<Option<Bytes>, ArchiveError> {
        self.0.coordinator().replica().rows().fetch(Family::Local, &key).await.map_err(local)
    }

    async fn commit(self, batch: Batch) -> Result<(), ArchiveError> {
        self.0.coordinator().replica().rows().commit(batch).await.map_err(local)
    }

    pub(super) async fn get(self, key: &[u8]) -> Result<Option<Item>, ArchiveError> {
        self.fetch([ITEMS, key].concat().into()).await?.map(|it| Item::decode(&it)).transpose()
    }

    /// Returns up to [`PAGE_ROWS`] keys and records from `from` on, and before `end`.
    pub(super) async fn page(
        self,
        from: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Vec<(Bytes, Bytes)>, ArchiveError> {
        let end = end.map(|end| [ITEMS, end].concat()).or_else(|| next_prefix(ITEMS));
        let page = self
            .0
            .index_entries(KeyRange { start: [ITEMS, from].concat(), end }, PAGE_ROWS)
            .await?;
        Ok(page.into_iter().map(|(key, record)| (key.slice(ITEMS.len()..), record)).collect())
    }

    /// Returns the next page of all rows, and advances `from`. The last page is empty.
    pub(super) async fn walk(
        self,
        from: &mut Vec<u8>,
    ) -> Result<Vec<(Bytes, Bytes)>, ArchiveError> {
        let page = self.page(from, None).await?;
        if let Some((last, _)) = page.last() {
            *from = [&last[..], &[0]].concat();
        }
        Ok(page)
    }

    pub(super) async fn apply(self, rows: &[Row]) -> Result<(), ArchiveError> {
        for rows in rows.chunks(PAGE_ROWS) {
            let mut batch = Batch::new();
            for Row(key, record) in rows {
                match record {
                    Some(record) => batch.put(Family::Local, [ITEMS, key].concat(), record.clone()),
                    None => batch.delete(Family::Local, [ITEMS, key].concat()),
                }
            }
            self.commit(batch).await?;
        }
        Ok(())
    }

    /// Records that the index has the items of `runs`.
    pub(super) async fn set_runs(self, runs: &[Run]) -> Result<(), ArchiveError> {
        let mut batch = Batch::new();
        match runs {
            [] => batch.delete(Family::Local, RUNS),
            _ => batch.put(Family::Local, RUNS, encode_message(&runs)?),
        }
        self.commit(batch).await
    }

    /// Makes the index equal to `runs`. A run replaces all that followed its predecessor, so only the runs
    /// after the common ones are read.
    #[boxed]
    pub(super) async fn load(&self, provider: &Provider, runs: &[Run]) -> Result<(), ArchiveError> {
        let stored = self.fetch(Bytes::from_static(RUNS)).await?;
        let known: Vec<Run> = stored.and_then(|it| decode_message(&it).ok()).unwrap_or_default();
        if known == runs && !runs.is_empty() {
            return Ok(());
        }
        let common = known.iter().zip(runs).take_while(|it| it.0 == it.1).count();
        let common = if common < runs.len() { common } else { 0 };
        if common == 0 {
            self.clear().await?;
        }
        let mut cursor =
            Cursor::of_runs(provider, &runs[common..], Bytes::new(), Bytes::new()).await?;
        let mut rows = Vec::new();
        while let Some(row) = cursor.next_row().await? {
            rows.push(row);
            if rows.len() >= PAGE_ROWS {
                self.apply(&std::mem::take(&mut rows)).await?;
            }
        }
        self.apply(&rows).await?;
        self.set_runs(runs).await
    }

    /// Removes the index. It writes nothing if there is none.
    #[boxed]
    pub(super) async fn clear(&self) -> Result<(), ArchiveError> {
        if self.fetch(Bytes::from_static(RUNS)).await?.is_some() {
            self.set_runs(&[]).await?;
        }
        let mut from = Vec::new();
        loop {
            let page = self.walk(&mut from).await?;
            if page.is_empty() {
                return Ok(());
            }
            self.apply(&Vec::from_iter(page.into_iter().map(|(key, _)| Row(key, None)))).await?;
        }
    }
}
