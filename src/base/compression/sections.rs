//! The lengths that a record stores for a compressed object, and the constants of the format.

use serde::{Deserialize, Serialize};

use crate::codec::Crc32c;

/// The size of the data in every frame except the last, in bytes. It equals the size of a stored
/// chunk, so incompressible data passes through without a copy.
pub(super) const FRAME_BYTES: usize = 256 * 1024;
/// The size of a frame's length and checksum, in bytes.
pub(super) const HEADER_BYTES: usize = 8;
/// The size of an entry of the seek table, in bytes.
pub(super) const OFFSET_BYTES: u64 = 8;

/// Compressed data that is corrupt, or that does not match its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decompress the data: {0}")]
pub struct CannotDecompress(pub(super) &'static str);

pub(super) fn frame_checksum(number: u64, data: &[u8]) -> u32 {
    Crc32c::of(data).0 ^ number as u32
}

/// The lengths of one body, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Section {
    /// The uncompressed size.
    #[serde(rename = "z")]
    pub(super) size: u64,
    /// The length of the unchanged data before the first frame.
    #[serde(rename = "p")]
    pub(super) prefix: u64,
    /// The length of the prefix, the frames and the seek table.
    #[serde(rename = "l")]
    pub(super) stored: u64,
}

impl Section {
    const fn unchanged(size: u64) -> Self {
        Self { size, prefix: size, stored: size }
    }

    pub(super) const fn frame_count(self) -> u64 {
        self.size.saturating_sub(self.prefix).div_ceil(FRAME_BYTES as u64)
    }

    pub(super) const fn table_bytes(self) -> u64 {
        self.frame_count().saturating_sub(1) * OFFSET_BYTES
    }

    fn is_valid(self) -> bool {
        match self.frame_count() {
            0 => self == Self::unchanged(self.size),
            _ => self.stored.saturating_sub(self.prefix) > self.table_bytes(),
        }
    }
}

/// The sections of an object, up to the last one that has frames. All later data, such as appended
/// data, is stored unchanged. The default value describes an uncompressed object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Compression(Box<[Section]>);

impl Compression {
    pub(super) fn of_sections(mut sections: Vec<Section>) -> Self {
        while sections.pop_if(|last| last.frame_count() == 0).is_some() {}
        Self(sections.into())
    }

    /// Describes consecutive bodies, given the size of each and the result of its compressor.
    #[must_use]
    pub fn of_bodies<'a>(bodies: impl IntoIterator<Item = (u64, &'a Self)>) -> Self {
        let section = |(size, body): (u64, &Self)| {
            body.0.first().copied().unwrap_or(Section::unchanged(size))
        };
        Self::of_sections(bodies.into_iter().map(section).collect())
    }

    /// Returns whether all data is stored unchanged.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the compressed size of an object of `size` bytes.
    #[must_use]
    pub fn stored_size(&self, size: u64) -> u64 {
        self.0.iter().fold(size, |sum, it| sum.saturating_sub(it.size).saturating_add(it.stored))
    }

    /// Converts the size of each body of an object to its compressed size.
    #[must_use]
    pub fn stored_sizes(&self, mut sizes: Vec<u64>) -> Vec<u64> {
        for (size, section) in sizes.iter_mut().zip(&self.0) {
            *size = section.stored;
        }
        sizes
    }

    /// Returns valid sections that cover exactly `size` bytes, and whose offsets cannot overflow.
    pub(super) fn covering(&self, size: u64) -> Option<Vec<Section>> {
        let rest = self.0.iter().try_fold(size, |rest, it| rest.checked_sub(it.size))?;
        self.0.iter().try_fold(rest, |sum, it| sum.checked_add(it.stored))?;
        let all = self.0.iter().copied().chain([Section::unchanged(rest)]);
        all.map(|it| it.is_valid().then_some(it)).collect()
    }
}
