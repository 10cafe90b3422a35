//! Segment summaries. A summary lists the extents with chunks in one closed segment, so that
//! compaction need not read the segment's dead bytes to find them.
//!
//! The file consists of a magic number, the offset and the header of the segment's last record, the
//! extent keys in file order, and a CRC-32C. It holds no object data, so zeroing ignores it.
//!
//! # Failure handling
//! - *A summary is missing, torn or corrupt.* It is never synced, and the survey reads the segment
//!   instead. A segment that was active during a restart has no summary.
//! - *A summary is stale*, because an earlier release has extended or replaced the segment. The
//!   segment then no longer ends with the same record, so the summary is ignored.
//! - *An earlier release removes a segment.* It ignores the summary, which a later run removes.

use super::files::SegmentFiles;
use super::index::parse_extent_key;
use super::record::{HEADER_BYTES, RecordAddress, RecordHeader, RecordKind};
use super::{FragmentKey, SegmentNumber};
use crate::disk::{Create, Disk, DiskFile};
use crate::error::StoreError;
use quorate_base::codec::Crc32c;
use quorate_base::env::log;
use quorate_base::types::DiskId;

const MAGIC: [u8; 8] = *b"QUORSUM1";
const EXTENSION: &str = ".sum";
const KEY_BYTES: usize = 17;
/// The length in bytes up to which a segment has no summary, because one read lists its extents.
const UNSUMMARIZED_BYTES_MAX: u64 = 1 << 20;
/// The size of the largest summary in bytes, which bounds the writer's memory.
const SUMMARY_BYTES_MAX: usize = 4 << 20;
const KEYS_BYTES_MAX: usize = SUMMARY_BYTES_MAX - 1_024;

fn file_name(number: SegmentNumber) -> String {
    number.file_name() + EXTENSION
}

/// Returns the segment that the file `name` summarizes, if it is a summary.
pub(super) fn summarized_segment(name: &str) -> Option<SegmentNumber> {
    SegmentNumber::parse(name.strip_suffix(EXTENSION)?)
}

/// Returns whether a segment of `length` bytes can have a summary.
pub(super) const fn is_summarized(length: u64) -> bool {
    length > UNSUMMARIZED_BYTES_MAX
}

/// The summary of the active segment. It must see every record of that segment.
#[derive(Default)]
pub(super) struct SummaryBuilder {
    keys: Vec<u8>,
    last_key: Option<FragmentKey>,
    last_record: Option<(RecordAddress, RecordHeader)>,
}

impl SummaryBuilder {
    /// Adds a record. If its write fails, the summary merely names an extent too many.
    pub(super) fn add(&mut self, address: RecordAddress, header: RecordHeader) {
        self.last_record = Some((address, header));
        if header.kind == RecordKind::Chunk
            && self.keys.len() < KEYS_BYTES_MAX
            && self.last_key.replace(header.key) != Some(header.key)
        {
            self.keys.extend_from_slice(header.key.extent.as_bytes());
            self.keys.push(header.key.fragment);
        }
    }

    /// Writes the summary of a segment that has been closed, unless the segment is small or the
    /// keys are incomplete. Blocks the calling thread.
    pub(super) fn write(self, directory: &dyn Disk, disk: DiskId) {
        let Some((address, header)) = self.last_record else { return };
        if !is_summarized(address.offset + header.record_length())
            || self.keys.len() >= KEYS_BYTES_MAX
        {
            return;
        }
        let (offset, header) = (address.offset.to_le_bytes(), header.encode(disk, address));
        let body = [&MAGIC[..], &offset, &header, &self.keys].concat();
        let written =
            directory.open(&file_name(address.segment), Create::IfMissing).and_then(|file| {
                file.truncate(0)?;
                file.write_at(0, &[&body, &Crc32c::of(&body).0.to_le_bytes()])
            });
        if let Err(error) = written {
            log::debug!(%error, segment = address.segment.0, "failed to write a segment summary");
        }
    }
}

/// Returns the extents of the segment `file`, which has `length` bytes, if it has a valid summary.
/// An extent may occur more than once. Blocks the calling thread.
pub(super) fn read_summary(
    (directory, disk): (&dyn Disk, DiskId),
    segment: SegmentNumber,
    file: &dyn DiskFile,
    length: u64,
) -> Option<Vec<FragmentKey>> {
    if !is_summarized(length) {
        return None;
    }
    let summary = directory.open(&file_name(segment), Create::MustExist).ok()?;
    let size = usize::try_from(summary.length().ok()?).ok()?.min(SUMMARY_BYTES_MAX);
    let bytes = summary.read_new(0, size).ok()?;
    let (body, checksum) = bytes.split_last_chunk()?;
    let (offset, rest) = body.strip_prefix(&MAGIC)?.split_first_chunk()?;
    let (last, keys) = rest.split_first_chunk::<HEADER_BYTES>()?;
    let offset = u64::from_le_bytes(*offset);
    let header = RecordHeader::decode(last, disk, RecordAddress { segment, offset })?;
    let is_valid = Crc32c(u32::from_le_bytes(*checksum)).matches(body)
        && offset.checked_add(header.record_length()) == Some(length)
        && file.read_new(offset, HEADER_BYTES).ok()? == last;
    is_valid.then(|| keys.chunks(KEY_BYTES).map(parse_extent_key).collect())?
}

impl SegmentFiles {
    /// Removes the summary of a segment, if it has one. Blocks the calling thread.
    pub(super) fn remove_summary(&self, number: SegmentNumber) {
        drop(self.disk().remove(&file_name(number)));
    }

    /// Removes the summaries whose segment no longer exists. Blocks the calling thread.
    pub(super) fn remove_stray_summaries(&self) -> Result<(), StoreError> {
        let names = self.disk().list()?;
        let summarized = names.iter().filter_map(|name| summarized_segment(name));
        let strays = summarized.filter(|it| names.binary_search(&it.file_name()).is_err());
        strays.for_each(|number| self.remove_summary(number));
        Ok(())
    }
}
