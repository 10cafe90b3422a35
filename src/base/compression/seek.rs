//! The translation of a range of an object to the stored bytes that contain it.

use std::collections::VecDeque;
use std::ops::Range;

use super::decompress::{Decompressor, Run};
use super::sections::{CannotDecompress, Compression, FRAME_BYTES, OFFSET_BYTES, Section};

const FRAME: u64 = FRAME_BYTES as u64;

/// An offset in the stored bytes of an object.
enum Position {
    Known(u64),
    /// An offset within `frames`, which the seek table stores at the offset `entry`.
    Listed {
        entry: u64,
        frames: Range<u64>,
    },
}

impl Position {
    /// Returns the start of the frame `number`, in a section that is stored at `base`.
    fn of_frame(section: Section, base: u64, number: u64) -> Self {
        let frames = base + section.prefix..base + section.stored - section.table_bytes();
        match number {
            0 => Self::Known(frames.start),
            _ if number == section.frame_count() => Self::Known(frames.end),
            _ => Self::Listed { entry: frames.end + (number - 1) * OFFSET_BYTES, frames },
        }
    }

    fn table_range(&self) -> Option<Range<u64>> {
        match self {
            Self::Known(_) => None,
            Self::Listed { entry, .. } => Some(*entry..*entry + OFFSET_BYTES),
        }
    }

    fn offset(&self, entry: Option<&[u8; 8]>) -> Option<u64> {
        match self {
            Self::Known(offset) => Some(*offset),
            Self::Listed { frames, .. } => {
                let offset = frames.start.checked_add(u64::from_le_bytes(*entry?))?;
                frames.contains(&offset).then_some(offset)
            }
        }
    }
}

/// The plan for reading a range of an object. A read of whole bodies needs no seek table.
pub struct RangeRead {
    start: Position,
    end: Position,
    runs: VecDeque<Run>,
}

impl RangeRead {
    /// Plans the read of `range`, clamped to the object's `size`.
    ///
    /// # Errors
    /// Returns an error if the lengths contradict each other.
    pub fn new(
        compression: &Compression,
        size: u64,
        range: Range<u64>,
    ) -> Result<Self, CannotDecompress> {
        let sections =
            compression.covering(size).ok_or(CannotDecompress("its record has invalid lengths"))?;
        let mut read =
            Self { start: Position::Known(0), end: Position::Known(0), runs: VecDeque::new() };
        let (mut logical, mut base) = (0, 0);
        for section in sections {
            let within = |offset: u64| offset.saturating_sub(logical).min(section.size);
            let wanted = within(range.start)..within(range.end);
            logical += section.size;
            if !wanted.is_empty() {
                read.add_section(section, base, wanted);
                if logical < range.end.min(size) && section.table_bytes() > 0 {
                    read.runs.push_back(Run::Table(section.table_bytes()));
                }
            }
            base += section.stored;
        }
        Ok(read)
    }

    /// Extends the read by the range `wanted` of a section that is stored at `base`.
    fn add_section(&mut self, section: Section, base: u64, wanted: Range<u64>) {
        let Section { size, prefix, .. } = section;
        if self.runs.is_empty() {
            self.start = match wanted.start.checked_sub(prefix) {
                Some(offset) => Position::of_frame(section, base, offset / FRAME),
                None => Position::Known(base + wanted.start),
            };
        }
        if wanted.start < prefix {
            let end = wanted.end.min(prefix);
            self.end = Position::Known(base + end);
            self.runs.push_back(Run::Unchanged(end - wanted.start));
        }
        if wanted.end > prefix {
            let wanted = wanted.start.saturating_sub(prefix)..wanted.end - prefix;
            self.end = Position::of_frame(section, base, wanted.end.div_ceil(FRAME));
            self.runs.push_back(Run::Frames { wanted, size: size - prefix });
        }
    }

    /// Returns up to two stored ranges with entries of seek tables. They total at most 256 KiB.
    #[must_use]
    pub fn table_ranges(&self) -> Vec<Range<u64>> {
        let (first, last) = match (self.start.table_range(), self.end.table_range()) {
            (Some(first), Some(last)) if last.end - first.start <= FRAME => {
                (Some(first.start..last.end), None)
            }
            apart => apart,
        };
        first.into_iter().chain(last).collect()
    }

    /// Returns the decoder, and the range of stored bytes that the caller must supply to it. `tables`
    /// holds the concatenated bytes of [`RangeRead::table_ranges`].
    ///
    /// # Errors
    /// Returns an error if an entry is missing or points outside its frames.
    pub fn into_decompressor(
        self,
        tables: &[u8],
    ) -> Result<(Decompressor, Range<u64>), CannotDecompress> {
        match (self.start.offset(tables.first_chunk()), self.end.offset(tables.last_chunk())) {
            (Some(start), Some(end)) if start < end || self.runs.is_empty() => {
                Ok((Decompressor::new(self.runs), start..end))
            }
            _ => Err(CannotDecompress("its seek table is invalid")),
        }
    }
}
