//! The copying phase of compaction. It verifies the live chunks of the victims, appends them to the
//! log and moves their index rows.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use super::compaction::{CompactionReport, CompactionRound};
use super::index::{ChunkLocation, IndexRow, Runs};
use super::log::Inner;
use super::reader::CheckedChunk;
use super::record::HEADER_BYTES;
use super::request::Work;
use super::totals::SegmentUsage;
use super::usage::Move;
use super::{FragmentKey, SegmentNumber, saturating_u64};
use crate::error::StoreError;
use crate::metrics::BYTES_COMPACTED;

/// Maximum number of moved extents that share one sync.
const MOVES_PER_SYNC: usize = 256;
const BYTES_PER_SYNC: u64 = 8 << 20;
/// Maximum bytes of the extents that are read and appended together.
const GROUP_BYTES_MAX: u64 = 4 << 20;

/// An extent with chunks in the victims.
pub(super) struct Candidate {
    pub(super) key: FragmentKey,
    pub(super) row: Bytes,
    pub(super) runs: Arc<Runs>,
}

impl Candidate {
    /// Returns the change that makes the index row point to `copies`, which are keyed by chunk number.
    fn moved_to(self, copies: &BTreeMap<u32, ChunkLocation>) -> Move {
        let mut moved = Runs::default();
        for (number, located) in (0..).zip(self.runs.iter()) {
            moved.push(copies.get(&number).copied().unwrap_or(located));
        }
        let chunks = moved.chunks();
        Move { key: self.key, expected: self.row, row: IndexRow::Sealed(moved).encode(), chunks }
    }
}

impl Inner {
    /// Moves every movable extent in `extents` out of the victims.
    pub(super) async fn move_all(
        &self,
        round: &mut CompactionRound,
        extents: Vec<Candidate>,
        report: &mut CompactionReport,
    ) -> Result<(), StoreError> {
        let end = || self.usage.state.lock().totals.active().map(|(at, it)| (at, it.length));
        let (before, expected) = (end(), report.moved_extents + saturating_u64(extents.len()));
        let outcome = Box::pin(self.move_in_groups(round, extents, report)).await;
        let is_complete = report.moved_extents == expected && report.damaged.is_empty();
        // No row has ever pointed to the copies of an extent that was not moved, for example because
        // it was deleted meanwhile. No change of a row will therefore schedule their zeroing.
        if !is_complete
            && let (Some(before), Some(after)) = (before, end())
            && before != after
        {
            let ((first, _), (last, _)) = (before, after);
            for number in (first.0..=last.0).map(SegmentNumber) {
                self.usage.update(number, SegmentUsage::note_dead_chunk);
            }
        }
        outcome
    }

    async fn move_in_groups(
        &self,
        round: &mut CompactionRound,
        extents: Vec<Candidate>,
        report: &mut CompactionReport,
    ) -> Result<(), StoreError> {
        let (mut group, mut group_bytes, mut others) = (Vec::new(), 0, Vec::new());
        let is_intact_victim = |(number, _): (SegmentNumber, u64)| {
            round.victims.contains(&number) && !round.previously_corrupt.contains(&number)
        };
        for extent in extents {
            let length = extent.runs.length();
            if length > GROUP_BYTES_MAX / 2 || !extent.runs.bytes_by_segment().all(is_intact_victim)
            {
                others.push(extent);
                continue;
            }
            if group.len() >= MOVES_PER_SYNC || group_bytes + length > GROUP_BYTES_MAX {
                others.extend(self.move_together(std::mem::take(&mut group), report).await?);
                group_bytes = 0;
            }
            group_bytes += length;
            group.push(extent);
        }
        others.extend(self.move_together(group, report).await?);
        self.move_singly(round, others, report).await
    }

    /// Moves whole extents with one write, and returns those that it could not read. Each write waits
    /// for the syncs of clients, so one write per extent could not keep up with many clients.
    async fn move_together(
        &self,
        group: Vec<Candidate>,
        report: &mut CompactionReport,
    ) -> Result<Vec<Candidate>, StoreError> {
        let (usage, reader) = (Arc::clone(&self.usage), Arc::clone(&self.reader));
        let read = move || {
            let (mut intact, mut unread) = (Vec::new(), Vec::new());
            for extent in group {
                if !usage.is_current(extent.key, &extent.row)? {
                    continue;
                }
                let numbers = 0..extent.runs.chunks();
                let read = reader.read_many(extent.key, &extent.runs, numbers.clone());
                match read.into_iter().collect::<Result<Vec<_>, _>>() {
                    Ok(chunks) if chunks.len() == numbers.len() => intact.push((extent, chunks)),
                    _ => unread.push(extent),
                }
            }
            Ok((intact, unread))
        };
        let (intact, unread) = self.blocking(read).await?;
        let (mut extents, mut copies) = (Vec::new(), Vec::new());
        for (extent, chunks) in intact {
            copies.push(self.copy(extent.key, 0..extent.runs.chunks(), chunks));
            extents.push(extent);
        }
        let (copies, mut moves, mut outcome) = (join_all(copies).await, Vec::new(), Ok(unread));
        for (extent, copied) in extents.into_iter().zip(copies) {
            match copied {
                Ok(locations) => {
                    report.copied_bytes += locations.iter().map(ChunkLocation::bytes).sum::<u64>();
                    moves.push(extent.moved_to(&(0..).zip(locations).collect()));
                }
                Err(error) => outcome = Err(error),
            }
        }
        report.moved_extents += self.move_rows(moves).await?;
        outcome
    }

    async fn move_singly(
        &self,
        round: &mut CompactionRound,
        extents: Vec<Candidate>,
        report: &mut CompactionReport,
    ) -> Result<(), StoreError> {
        let (mut moves, mut bytes) = (Vec::new(), 0);
        for extent in extents {
            match self.copy_out(round, extent, report).await {
                Ok(Some((copied, relocation))) => {
                    report.copied_bytes += copied;
                    bytes += copied;
                    moves.push(relocation);
                }
                Ok(None) => {}
                Err(error) => {
                    // Commit the copies made so far, so that they are not wasted.
                    report.moved_extents += self.move_rows(moves).await.unwrap_or_default();
                    return Err(error);
                }
            }
            if moves.len() >= MOVES_PER_SYNC || bytes >= BYTES_PER_SYNC {
                report.moved_extents += self.move_rows(std::mem::take(&mut moves)).await?;
                bytes = 0;
            }
        }
        report.moved_extents += self.move_rows(moves).await?;
        Ok(())
    }

    /// Copies an extent's chunks out of the victims. Returns `None` if the extent cannot be moved
    /// now.
    ///
    /// If a chunk in a victim fails verification, all of the extent's chunks in that victim stay in
    /// place. The victim is then retained until the extent is rewritten or deleted, or until a
    /// retry can read the chunk.
    async fn copy_out(
        &self,
        round: &mut CompactionRound,
        extent: Candidate,
        report: &mut CompactionReport,
    ) -> Result<Option<(u64, Move)>, StoreError> {
        let mut copies: BTreeMap<u32, ChunkLocation> = BTreeMap::new();
        let mut is_corrupt = false;
        for victim in &round.victims {
            // Verify first, so that each retry does not copy part of an extent that cannot be
            // moved.
            let checked = match round.previously_corrupt.contains(victim) {
                true => self.check(*victim, &extent).await,
                false => Ok(()),
            };
            let copied = match checked {
                Ok(()) => self.copy_from(*victim, &extent).await,
                Err(error) => Err(error),
            };
            match copied {
                Ok(Some(copied)) => copies.extend(copied),
                Ok(None) => return Ok(None),
                Err(StoreError::Damaged { .. }) => {
                    is_corrupt = true;
                    round.damaged.insert(*victim);
                }
                Err(error) => return Err(error),
            }
        }
        if is_corrupt {
            report.damaged.push((extent.key.extent, extent.key.fragment));
        }
        if copies.is_empty() {
            return Ok(None);
        }
        Ok(Some((copies.values().map(ChunkLocation::bytes).sum(), extent.moved_to(&copies))))
    }

    /// Reads and verifies all of an extent's chunks in `victim`.
    async fn check(&self, victim: SegmentNumber, extent: &Candidate) -> Result<(), StoreError> {
        for mut range in extent.runs.chunks_in(victim) {
            while range.start < range.end {
                let read = self.read_current(extent, range.clone()).await?;
                if read.is_empty() {
                    return Ok(());
                }
                let read = u32::try_from(read.len()).unwrap_or(u32::MAX);
                range.start = range.start.saturating_add(read);
            }
        }
        Ok(())
    }

    /// Copies an extent's chunks out of one segment and returns their new locations. Returns `None`
    /// if the extent cannot be moved now.
    async fn copy_from(
        &self,
        victim: SegmentNumber,
        extent: &Candidate,
    ) -> Result<Option<BTreeMap<u32, ChunkLocation>>, StoreError> {
        let mut copies: BTreeMap<u32, ChunkLocation> = BTreeMap::new();
        for mut range in extent.runs.chunks_in(victim) {
            while range.start < range.end {
                let read = self.read_current(extent, range.clone()).await?;
                if read.is_empty() {
                    return Ok(None);
                }
                let next =
                    range.start.saturating_add(u32::try_from(read.len()).unwrap_or(u32::MAX));
                let numbers = range.start..next;
                let locations = self.copy(extent.key, numbers.clone(), read).await?;
                copies.extend(numbers.zip(locations));
                range.start = next;
            }
        }
        Ok(Some(copies))
    }

    /// Reads some of an extent's chunks. Returns no chunks if the extent's index row has changed or
    /// is being deleted.
    async fn read_current(
        &self,
        extent: &Candidate,
        chunks: Range<u32>,
    ) -> Result<Vec<CheckedChunk>, StoreError> {
        let (usage, reader) = (Arc::clone(&self.usage), Arc::clone(&self.reader));
        let (key, row, runs) = (extent.key, extent.row.clone(), Arc::clone(&extent.runs));
        let read = move || -> Result<Vec<CheckedChunk>, StoreError> {
            if !usage.is_current(key, &row)? {
                return Ok(Vec::new());
            }
            reader.read_many(key, &runs, chunks).into_iter().collect()
        };
        self.blocking(read).await
    }

    /// Appends chunks to the end of the log.
    async fn copy(
        &self,
        key: FragmentKey,
        numbers: Range<u32>,
        read: Vec<CheckedChunk>,
    ) -> Result<Vec<ChunkLocation>, StoreError> {
        let bytes = read.iter().map(|(_, payload)| payload.len() + HEADER_BYTES).sum();
        let chunks: Vec<_> =
            numbers.zip(read).map(|(number, (crc, payload))| (number, crc, payload)).collect();
        BYTES_COMPACTED.inc_by(saturating_u64(bytes));
        self.submit(bytes, |reply| Work::Copy { key, chunks, reply }).await
    }

    async fn move_rows(&self, moves: Vec<Move>) -> Result<u64, StoreError> {
        if moves.is_empty() {
            return Ok(0);
        }
        let bytes = moves.iter().map(|relocation| relocation.row.len() + HEADER_BYTES).sum();
        self.submit(bytes, |reply| Work::Move { moves, reply }).await
    }
}
