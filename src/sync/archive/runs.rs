//! The *runs*, which list the items of a commit. Each commit adds a run with its changes. Merges keep their
//! number logarithmic, and the oldest run is the checkpoint.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::codec::encode_message;
use quorate_macros::boxed;

use super::cipher::{Blob, FileId};
use super::commit::{Commit, Run};
use super::error::ArchiveError;
use super::item::{Item, split_item_key};
use super::packer::Packer;
use super::provider::Provider;

/// The size from which a block receives no further row, in bytes.
const BLOCK_BYTES: usize = 1 << 20;
const MERGED_RUNS_MIN: usize = 8;

/// The key of an item, and its encoded record unless it was deleted.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Row(pub(crate) Bytes, pub(crate) Option<Bytes>);

/// The first key of each block, and that block.
type Table = Vec<(Bytes, Blob)>;

/// Returns the index from which the runs should be merged. A run joins those after it only if they have at
/// least half its rows, so the work is proportional to the changes.
pub(crate) fn runs_to_merge(rows: &[Run]) -> Option<usize> {
    first_to_merge(&Vec::from_iter(rows.iter().map(|it| it.rows)))
}

fn first_to_merge(rows: &[u64]) -> Option<usize> {
    let (mut first, mut later) = (rows.len().checked_sub(1)?, *rows.last()?);
    while first > 0 && rows[first - 1] <= 2 * later {
        (first, later) = (first - 1, later + rows[first - 1]);
    }
    (rows.len() - first >= MERGED_RUNS_MIN).then_some(first)
}

/// A run that receives its rows in order.
#[derive(Default)]
pub(crate) struct RunWriter {
    table: Table,
    block: Vec<Row>,
    block_bytes: usize,
    rows: u64,
}

impl RunWriter {
    pub(crate) async fn push(&mut self, packer: &mut Packer, row: Row) -> Result<(), ArchiveError> {
        self.block_bytes += row.0.len() + row.1.as_ref().map_or(0, Bytes::len);
        self.rows += 1;
        self.block.push(row);
        if self.block_bytes >= BLOCK_BYTES { self.end_block(packer).await } else { Ok(()) }
    }

    async fn end_block(&mut self, packer: &mut Packer) -> Result<(), ArchiveError> {
        let (block, _) = (std::mem::take(&mut self.block), std::mem::take(&mut self.block_bytes));
        if let Some(Row(first, _)) = block.first() {
            self.table
                .push((first.clone(), packer.add(encode_message(&block)?.into(), None).await?));
        }
        Ok(())
    }

    /// Returns the run, unless it is empty.
    pub(crate) async fn finish(mut self, packer: &mut Packer) -> Result<Option<Run>, ArchiveError> {
        if self.rows == 0 {
            return Ok(None);
        }
        self.end_block(packer).await?;
        let table = packer.add(encode_message(&self.table)?.into(), None).await?;
        Ok(Some(Run { table, rows: self.rows }))
    }
}

struct RunReader {
    blocks: VecDeque<(Bytes, Blob)>,
    rows: VecDeque<Row>,
}

/// The merged rows of some runs whose keys have one prefix.
pub struct Cursor {
    provider: Provider,
    prefix: Bytes,
    from: Bytes,
    /// The runs, newest first.
    runs: Vec<RunReader>,
}

impl Cursor {
    /// Opens the items of `commit` whose keys start with `prefix`.
    ///
    /// # Errors
    /// Returns an error if a run cannot be read.
    pub async fn open(
        provider: &Provider,
        commit: &Commit,
        prefix: Bytes,
    ) -> Result<Self, ArchiveError> {
        Self::of_runs(provider, &commit.runs, prefix.clone(), prefix).await
    }

    /// Works like [`Cursor::open`], and starts at the key `from`.
    #[boxed]
    pub(crate) async fn of_runs(
        provider: &Provider,
        runs: &[Run],
        prefix: Bytes,
        from: Bytes,
    ) -> Result<Self, ArchiveError> {
        let mut readers = Vec::new();
        for run in runs.iter().rev() {
            let mut table: Table = provider.decode(&run.table).await?;
            table.drain(..table.partition_point(|it| it.0 <= from).saturating_sub(1));
            table.retain(|it| it.0 <= from || it.0.starts_with(&prefix));
            readers.push(RunReader { blocks: table.into(), rows: VecDeque::new() });
        }
        Ok(Self { provider: provider.clone(), prefix, from, runs: readers })
    }

    /// Returns the files of the blocks that were not read yet.
    pub(crate) fn files(&self) -> impl Iterator<Item = FileId> {
        self.runs.iter().flat_map(|run| run.blocks.iter().map(|it| it.1.file))
    }

    /// Returns the next row, which may be a deletion.
    #[boxed]
    pub(crate) async fn next_row(&mut self) -> Result<Option<Row>, ArchiveError> {
        for run in &mut self.runs {
            while let Some((_, blob)) = run.blocks.front().filter(|_| run.rows.is_empty()) {
                run.rows = self.provider.decode::<Vec<Row>>(blob).await?.into();
                run.rows.retain(|it| it.0 >= self.from && it.0.starts_with(&self.prefix));
                run.blocks.pop_front();
            }
        }
        let first =
            self.runs.iter().filter_map(|it| it.rows.front()).min_by_key(|it| &it.0).cloned();
        for run in &mut self.runs {
            if run.rows.front().map(|it| &it.0) == first.as_ref().map(|it| &it.0) {
                run.rows.pop_front();
            }
        }
        Ok(first)
    }

    /// Returns the next item, with its bucket's slot and its encoded position.
    ///
    /// # Errors
    /// Returns an error if a run cannot be read.
    #[boxed]
    pub async fn next(&mut self) -> Result<Option<(u32, Bytes, Item)>, ArchiveError> {
        while let Some(Row(key, record)) = self.next_row().await? {
            if let Some(record) = record {
                let (slot, position) = split_item_key(&key).ok_or(ArchiveError::Format)?;
                return Ok(Some((slot, position, Item::decode(&record)?)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::first_to_merge;

    #[test]
    fn merges_keep_few_runs_and_rewrite_each_row_a_few_times() {
        for size_of in [|_| 1, |it| 1 + it % 2 * 100, |it| 20_000 - it] as [fn(u64) -> u64; 3] {
            let (mut runs, mut added, mut rewritten) = (vec![1_000_000_000], 0, 0);
            for rows in (0..10_000).map(size_of) {
                runs.push(rows);
                added += rows;
                if let Some(first) = first_to_merge(&runs) {
                    let merged: u64 = runs.drain(first..).sum();
                    rewritten += merged;
                    runs.push(merged);
                }
                assert!(runs.len() < 30, "{runs:?}");
            }
            assert!(rewritten < 20 * added, "{rewritten} for {added}");
        }
    }
}
