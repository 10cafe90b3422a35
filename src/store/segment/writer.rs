//! The single writer of a segment log. It turns a group of requests into one write and at most one
//! sync.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use crate::disk::DiskFile;
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, MetaStore};
use crate::metrics::{BYTES_APPENDED, SEALS, SEGMENT_SYNCS};
use quorate_base::codec::Crc32c;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{leave_runtime, log, probe};

use super::cache_eviction::{range_to_evict, remaining_range_to_evict};
use super::files::SegmentFiles;
use super::headroom::{Headroom, WriteSource};
use super::index::{ChunkLocation, IndexRow, Runs, extent_key, runs_of};
use super::padding::{PADDING_CHUNK, Placement, padding_before, placements};
use super::record::{
    HEADER_BYTES, HEADER_LENGTH, RecordAddress, RecordHeader, RecordKind, encode_file_header,
    seal_payload,
};
use super::recovery::RecoveredLog;
use super::request::{Action, Reply, Request, Work};
use super::shared_index::{LogGroup, NewRow};
use super::summary::SummaryBuilder;
use super::usage::{Move, UsageTracker};
use super::{FragmentKey, SegmentNumber, SegmentOptions, saturating_u64};

/// An extent that has been appended to but not yet sealed.
#[derive(Default)]
struct OpenExtent {
    chunks: BTreeMap<u32, ChunkLocation>,
    failed: Option<StoreError>,
}

struct ActiveSegment {
    number: SegmentNumber,
    file: Arc<dyn DiskFile>,
    /// The end of the file, where the next record is written.
    end: u64,
    /// The previous active segment, if the writer has rolled over since startup.
    previous: Option<SegmentNumber>,
    /// The summary, unless an earlier run has written a part of the segment.
    summary: Option<SummaryBuilder>,
}

pub(super) struct Writer {
    options: SegmentOptions,
    meta: Arc<dyn MetaStore>,
    files: Arc<SegmentFiles>,
    active: Option<ActiveSegment>,
    next: SegmentNumber,
    open: BTreeMap<FragmentKey, OpenExtent>,
    stopped: Option<StoreError>,
    usage: Arc<UsageTracker>,
    log_group: LogGroup,
    headroom: Arc<Headroom>,
}

/// Requests that share a sync.
#[derive(Default)]
struct Group {
    /// Records that have not yet been written to the file.
    records: Vec<([u8; HEADER_BYTES], Bytes)>,
    length: u64,
    /// The part of `length` that consists of payloads other than padding.
    payload_length: u64,
    keys: Vec<FragmentKey>,
    seals: Vec<PendingSeal>,
    /// Number of entries in `seals` that have been written to the file.
    seals_written: usize,
    copies: Vec<(Vec<ChunkLocation>, Reply<Vec<ChunkLocation>>)>,
    permits: Vec<OwnedSemaphorePermit>,
}

struct PendingSeal {
    key: FragmentKey,
    runs: Runs,
    row: Bytes,
    record: Bytes,
    reply: Reply,
}

impl Drop for Writer {
    fn drop(&mut self) {
        // Closing a file can wait for the disk, and a cancelled task may drop the writer.
        if let Some(active) = self.active.take() {
            leave_runtime(|| drop(active));
        }
    }
}

impl Writer {
    pub(super) fn new(
        options: SegmentOptions,
        meta: Arc<dyn MetaStore>,
        files: Arc<SegmentFiles>,
        recovered: &RecoveredLog,
        usage: Arc<UsageTracker>,
        log_group: LogGroup,
        headroom: Arc<Headroom>,
    ) -> Result<Self, StoreError> {
        let active = match recovered.active {
            None => None,
            Some(RecordAddress { segment, offset }) => Some(ActiveSegment {
                number: segment,
                file: files.get_or_open(segment)?,
                end: offset,
                previous: None,
                summary: None,
            }),
        };
        Ok(Self {
            options,
            meta,
            files,
            active,
            next: recovered.next,
            open: BTreeMap::new(),
            stopped: None,
            usage,
            log_group,
            headroom,
        })
    }

    /// Returns the error that stopped the writer, if any.
    pub(super) fn stopped(&self) -> Option<&StoreError> {
        self.stopped.as_ref()
    }

    /// Writes a group of requests and replies to its seals. Blocks the calling thread.
    pub(super) fn write(&mut self, requests: Vec<Request>) {
        let (mut group, placements) = (Group::default(), placements(&requests));
        for (Request { work, permit }, placement) in requests.into_iter().zip(placements) {
            group.permits.extend(permit);
            match work {
                Work::Extent(key, source, action) => {
                    self.extent(&mut group, key, source, action, placement);
                }
                Work::Copy { key, chunks, reply } => self.copy(&mut group, key, chunks, reply),
                // These requests read index rows, so the rows of all earlier requests are derived
                // first.
                Work::Move { moves, reply } => {
                    self.finish(&mut group);
                    drop(reply.send(self.relocate(&mut group, moves)));
                }
                Work::Roll { reply } => {
                    self.finish(&mut group);
                    drop(reply.send(self.roll(&mut group)));
                }
                Work::Checkpoint { segments, reply } => {
                    self.finish(&mut group);
                    drop(reply.send(self.checkpoint(segments)));
                }
            }
        }
        self.finish(&mut group);
        self.usage.set_open_extents(saturating_u64(self.open.len()));
    }

    fn extent(
        &mut self,
        group: &mut Group,
        key: FragmentKey,
        source: WriteSource,
        action: Action,
        placement: Placement,
    ) {
        match action {
            Action::Chunk { number, crc, payload } => {
                self.append(group, key, source, number, (crc, payload), placement);
            }
            Action::Seal { chunks, record, reply } => {
                self.seal(group, key, chunks, record, reply);
            }
            Action::Whole { chunks, record, reply } => {
                self.abandon(key);
                let count = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
                for (number, chunk) in (0..count).zip(chunks) {
                    self.append(group, key, source, number, chunk, placement);
                }
                self.seal(group, key, count, record, reply);
            }
            Action::Abandon => self.abandon(key),
        }
    }

    fn abandon(&mut self, key: FragmentKey) {
        let extent = self.open.remove(&key).unwrap_or_default();
        self.usage.abandon_chunks(extent.chunks.into_values());
    }

    /// Writes and commits the buffered records.
    fn finish(&mut self, group: &mut Group) {
        // `flush` has already reported any error to the affected extents. The other extents
        // continue.
        drop(self.flush(group));
        // Release the permits, so that new requests can queue while this group is synced.
        group.permits.clear();
        self.commit(group);
    }

    fn append(
        &mut self,
        group: &mut Group,
        key: FragmentKey,
        source: WriteSource,
        number: u32,
        (crc, payload): (Crc32c, Bytes),
        placement: Placement,
    ) {
        if self.open.get(&key).is_some_and(|extent| extent.failed.is_some()) {
            return;
        }
        if !self.open.contains_key(&key) && self.open.len() >= self.options.open_extents_max {
            // The writer does not track this extent, so sealing it later fails because its chunks
            // are missing.
            log::warn!(extent = %key.extent, "rejected an extent because too many extents are being written");
            return;
        }
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        let header =
            RecordHeader { kind: RecordKind::Chunk, key, chunk: number, length, payload: crc };
        let pushed = self.headroom.admit(source).and_then(|()| {
            if let Some((padding, zeros)) = self.padding(group, &header, &payload, placement) {
                self.push(group, padding, zeros)?;
            }
            self.push(group, header, payload)
        });
        match pushed {
            Ok(address) => {
                let location = ChunkLocation { address, length };
                let chunks = &mut self.open.entry(key).or_default().chunks;
                self.usage.add_open_chunk(location);
                self.usage.abandon_chunks(chunks.insert(number, location));
            }
            Err(error) => self.open.entry(key).or_default().failed = Some(error),
        }
    }

    /// Returns the padding for a chunk, if the file gains from it and has room for both records.
    fn padding(
        &self,
        group: &Group,
        chunk: &RecordHeader,
        payload: &[u8],
        placement: Placement,
    ) -> Option<(RecordHeader, Bytes)> {
        let is_useful =
            |it: &&ActiveSegment| placement == Placement::Aligned && it.file.writes_directly();
        let end = self.active.as_ref().filter(is_useful)?.end + group.length;
        let room = self.options.segment_size.0.saturating_sub(end + chunk.record_length());
        padding_before(chunk.key, payload, end).filter(|(it, _)| it.record_length() <= room)
    }

    fn seal(
        &mut self,
        group: &mut Group,
        key: FragmentKey,
        chunks: u32,
        record: Bytes,
        reply: Reply,
    ) {
        let extent = self.open.remove(&key).unwrap_or_default();
        let sealed = extent
            .failed
            .map_or(Ok(()), Err)
            .and_then(|()| runs_of(key, &extent.chunks, chunks))
            .and_then(|runs| {
                let row = IndexRow::Sealed(runs.clone()).encode();
                self.push_seal(group, RecordKind::Seal, key, chunks, &row, &record)?;
                Ok((runs, row))
            });
        match sealed {
            Ok((runs, row)) => group.seals.push(PendingSeal { key, runs, row, record, reply }),
            Err(error) => {
                self.usage.abandon_chunks(extent.chunks.into_values());
                // The send fails only if the caller was cancelled.
                drop(reply.send(Err(error)));
            }
        }
    }

    fn push_seal(
        &mut self,
        group: &mut Group,
        kind: RecordKind,
        key: FragmentKey,
        chunks: u32,
        row: &Bytes,
        record: &Bytes,
    ) -> Result<(), StoreError> {
        let payload = seal_payload(row, record);
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        let sum = Crc32c::of(&payload);
        let header = RecordHeader { kind, key, chunk: chunks, length, payload: sum };
        self.push(group, header, payload).map(|_| ())
    }

    /// Appends copies of a sealed extent's chunks.
    fn copy(
        &mut self,
        group: &mut Group,
        key: FragmentKey,
        chunks: Vec<(u32, Crc32c, Bytes)>,
        reply: Reply<Vec<ChunkLocation>>,
    ) {
        let mut locations = Vec::with_capacity(chunks.len());
        for (chunk, payload_sum, payload) in chunks {
            let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
            let header =
                RecordHeader { kind: RecordKind::Chunk, key, chunk, length, payload: payload_sum };
            match self.push(group, header, payload) {
                Ok(address) => locations.push(ChunkLocation { address, length }),
                Err(error) => {
                    drop(reply.send(Err(error)));
                    return;
                }
            }
        }
        group.copies.push((locations, reply));
    }

    /// Seals the copies and replaces the index rows of their extents. `group` must be empty.
    fn relocate(&mut self, group: &mut Group, moves: Vec<Move>) -> Result<u64, StoreError> {
        let mut sealed = Vec::new();
        for relocation in moves {
            if !self.usage.is_current(relocation.key, &relocation.expected)? {
                continue;
            }
            let record =
                self.meta.get(Family::Extents, &extent_key(relocation.key))?.unwrap_or_default();
            self.push_seal(
                group,
                RecordKind::Moved,
                relocation.key,
                relocation.chunks,
                &relocation.row,
                &record,
            )?;
            sealed.push(relocation);
        }
        self.flush(group)?;
        if sealed.is_empty() {
            return Ok(0);
        }
        let end = self.sync_active()?;
        probe::crash_point("compaction copies synced but index rows not yet moved");
        let rows: Vec<_> = sealed
            .iter()
            .map(|it| NewRow { key: it.key, row: &it.row, expected: Some(&it.expected) })
            .collect();
        self.log_group.shared_index.write_rows(&self.usage, end, &rows, Batch::new())
    }

    /// Implements [`Work::Checkpoint`].
    fn checkpoint(
        &mut self,
        mut segments: BTreeSet<SegmentNumber>,
    ) -> Result<BTreeSet<SegmentNumber>, StoreError> {
        self.stopped.clone().map_or(Ok(()), Err)?;
        if self.active.is_some() {
            // Recovery never replays a seal before this position, regardless of the segments that
            // the seal points to.
            let end = self.sync_active()?;
            self.usage.advance(end, &[], Batch::new(), Durability::Synced)?;
        } else {
            self.meta.sync()?;
        }
        let position = self.usage.position();
        segments.retain(|number| position.is_some_and(|position| *number < position.segment));
        for extent in self.open.values() {
            for chunk in extent.chunks.values() {
                segments.remove(&chunk.address.segment);
            }
        }
        Ok(segments)
    }

    /// Buffers one record for the next write. Starts a new segment first if the record does not
    /// fit.
    fn push(
        &mut self,
        group: &mut Group,
        header: RecordHeader,
        payload: Bytes,
    ) -> Result<RecordAddress, StoreError> {
        let length = header.record_length();
        let fits = self.active.as_ref().is_some_and(|active| {
            let end = active.end + group.length;
            end == HEADER_LENGTH || end + length <= self.options.segment_size.0
        });
        if !fits {
            self.roll(group)?;
        }
        if let Some(stopped) = &self.stopped {
            return Err(stopped.clone());
        }
        let Some(active) = &mut self.active else { return Err(StoreError::Stopping) };
        let address = RecordAddress { segment: active.number, offset: active.end + group.length };
        if let Some(summary) = &mut active.summary {
            summary.add(address, header);
        }
        group.records.push((header.encode(self.options.disk, address), payload));
        group.length += length;
        if header.chunk != PADDING_CHUNK {
            group.payload_length += u64::from(header.length);
        }
        group.keys.push(header.key);
        Ok(address)
    }

    /// Finishes the active segment and starts a new one. The old segment is synced first, so that
    /// only the last segment can have a torn tail.
    fn roll(&mut self, group: &mut Group) -> Result<(), StoreError> {
        // The caller's extent may have chunks in this write, so a failure must also fail the
        // caller.
        self.flush(group)?;
        if let Some(active) = &self.active {
            active.file.sync().map_err(|error| stop(&mut self.stopped, error))?;
        }
        let number = self.next;
        // A failure to create the file loses no data, so the log keeps running and the next write
        // retries.
        let file = self.files.create(number).inspect_err(|error| {
            log::error!(%error, segment = number.0, "failed to create a segment");
        })?;
        match self.initialize_segment(&*file, number) {
            Ok(()) => {}
            Err(error @ StoreError::Full { .. }) => return Err(error),
            Err(error) => return Err(stop(&mut self.stopped, error)),
        }
        if let Some(ActiveSegment { end, previous: Some(previous), .. }) = self.active {
            self.files
                .uncache(previous, remaining_range_to_evict(end, self.options.segment_size.0));
        }
        let previous = self.active.as_ref().map(|active| active.number);
        if let Some(summary) = self.active.take().and_then(|closed| closed.summary) {
            summary.write(self.files.disk(), self.options.disk);
        }
        let summary = Some(SummaryBuilder::default());
        self.active = Some(ActiveSegment { number, file, end: HEADER_LENGTH, previous, summary });
        self.next = number.next();
        self.usage.set_length(number, HEADER_LENGTH);
        Ok(())
    }

    /// Initializes a new file as a durable, empty segment.
    fn initialize_segment(
        &self,
        file: &dyn DiskFile,
        number: SegmentNumber,
    ) -> Result<(), StoreError> {
        // An earlier attempt may have failed partway because the disk was full.
        file.truncate(0)?;
        file.write_at(0, &[&encode_file_header(self.options.disk, number)])?;
        file.sync()?;
        self.files.disk().sync_folder()
    }

    /// Writes the buffered records to the file. If the disk is full, the partial write is
    /// truncated.
    fn flush(&mut self, group: &mut Group) -> Result<(), StoreError> {
        let records = std::mem::take(&mut group.records);
        let length = std::mem::take(&mut group.length);
        let payload_length = std::mem::take(&mut group.payload_length);
        let keys = std::mem::take(&mut group.keys);
        let copies = std::mem::take(&mut group.copies);
        if let Some(stopped) = &self.stopped {
            reply_to_copies(copies, &Err(stopped.clone()));
            return Err(stopped.clone());
        }
        let Some(active) = self.active.as_mut().filter(|_| !records.is_empty()) else {
            reply_to_copies(copies, &Ok(()));
            return Ok(());
        };
        let buffers: Vec<&[u8]> =
            records.iter().flat_map(|(header, payload)| [header.as_slice(), payload]).collect();
        let written = active.file.write_at(active.end, &buffers);
        let Err(error) = written else {
            if let Some(previous) = active.previous {
                self.files.uncache(previous, range_to_evict(active.end..active.end + length));
            }
            active.end += length;
            self.headroom.record_written(length);
            self.usage.set_length(active.number, active.end);
            group.seals_written = group.seals.len();
            BYTES_APPENDED.inc_by(payload_length);
            reply_to_copies(copies, &Ok(()));
            return Ok(());
        };
        // Without the truncation, recovery would treat complete records in the partial write as
        // acknowledged.
        let truncated = active.file.truncate(active.end);
        let error = match (error, truncated) {
            (error @ StoreError::Full { .. }, Ok(())) => error,
            (StoreError::Full { .. }, Err(error)) | (error, _) => stop(&mut self.stopped, error),
        };
        log::error!(%error, bytes = length, "failed to write chunks");
        for key in keys {
            if let Some(extent) = self.open.get_mut(&key) {
                extent.failed = Some(error.clone());
            }
        }
        for seal in group.seals.drain(group.seals_written..) {
            self.usage.abandon_chunks(seal.runs.iter());
            drop(seal.reply.send(Err(error.clone())));
        }
        reply_to_copies(copies, &Err(error.clone()));
        Err(error)
    }

    /// Syncs the written records, derives their rows and replies to the seals.
    fn commit(&mut self, group: &mut Group) {
        group.seals_written = 0;
        let seals = std::mem::take(&mut group.seals);
        if seals.is_empty() {
            return;
        }
        let committed = self.sync_and_derive(&seals);
        for seal in seals {
            match committed {
                Ok(()) => self.usage.remove_open_chunks(seal.runs.iter()),
                Err(_) => self.usage.abandon_chunks(seal.runs.iter()),
            }
            drop(seal.reply.send(committed.clone()));
        }
    }

    fn sync_and_derive(&mut self, seals: &[PendingSeal]) -> Result<(), StoreError> {
        let end = self.sync_active()?;
        probe::crash_point("segment synced but rows not yet derived");
        let (mut rows, mut sealed) = (Batch::new(), Vec::with_capacity(seals.len()));
        for seal in seals {
            sealed.push(NewRow { key: seal.key, row: &seal.row, expected: None });
            rows.put(Family::Extents, extent_key(seal.key), seal.record.clone());
            rows.put(Family::Fresh, extent_key(seal.key), Bytes::new());
        }
        self.log_group.shared_index.write_rows(&self.usage, end, &sealed, rows)?;
        SEALS.inc_by(saturating_u64(seals.len()));
        self.log_group.unregistered.add(seals.iter().map(|seal| seal.key));
        Ok(())
    }

    /// Syncs the active segment and returns its end.
    fn sync_active(&mut self) -> Result<RecordAddress, StoreError> {
        self.stopped.clone().map_or(Ok(()), Err)?;
        let Some(active) = &self.active else { return Err(StoreError::Stopping) };
        SEGMENT_SYNCS.inc();
        if has_bug("skip-segment-sync") {
            return Ok(RecordAddress { segment: active.number, offset: active.end });
        }
        active.file.sync().map_err(|error| stop(&mut self.stopped, error))?;
        Ok(RecordAddress { segment: active.number, offset: active.end })
    }
}

fn reply_to_copies(
    copies: Vec<(Vec<ChunkLocation>, Reply<Vec<ChunkLocation>>)>,
    written: &Result<(), StoreError>,
) {
    for (locations, reply) in copies {
        drop(reply.send(written.clone().map(|()| locations)));
    }
}

/// Stops the writer, because the contents of the disk are now unknown.
fn stop(stopped: &mut Option<StoreError>, error: StoreError) -> StoreError {
    let error = error.into_stopped();
    log::error!(%error, "segment log stopped");
    stopped.get_or_insert(error).clone()
}
