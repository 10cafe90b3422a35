//! The content of a simulated file, and the part of it that survives a power failure.

use std::ops::Range;

use rand::Rng;
use rand::rngs::StdRng;

use super::{SECTOR_BYTES, to_u64};

#[derive(Clone, Default)]
pub(super) struct FileState {
    /// The content that reads return.
    pub(super) bytes: Vec<u8>,
    /// The content that is guaranteed to survive a crash.
    pub(super) durable: Vec<u8>,
    /// Writes that the next sync makes durable, oldest first.
    pub(super) unsynced: Vec<Change>,
    pub(super) unreadable: Vec<Range<u64>>,
    /// The offset from which the file is in the page cache. Only data written since boot is cached.
    pub(super) cached_from: u64,
}

#[derive(Clone)]
pub(super) enum Change {
    Write { position: usize, bytes: Vec<u8> },
    Truncate { length: usize },
}

impl FileState {
    /// Creates a file whose entire content is durable.
    pub(super) fn with_durable_bytes(bytes: Vec<u8>, unreadable: &[Range<u64>]) -> Self {
        let unreadable = unreadable.to_vec();
        let cached_from = to_u64(bytes.len());
        Self { durable: bytes.clone(), bytes, unsynced: Vec::new(), unreadable, cached_from }
    }

    pub(super) fn write(&mut self, position: usize, bytes: Vec<u8>) {
        write_padded(&mut self.bytes, position, &bytes);
        self.unsynced.push(Change::Write { position, bytes });
    }

    pub(super) fn truncate(&mut self, length: usize) {
        self.bytes.resize(length, 0);
        self.unsynced.push(Change::Truncate { length });
    }

    pub(super) fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            change.apply(&mut self.durable, |_| true);
        }
    }

    pub(super) fn crashed(&self, rng: &mut StdRng) -> Self {
        let mut bytes = self.durable.clone();
        let style = rng.random_range(0..4);
        let surviving = rng.random_range(0..=self.unsynced.len());
        for (index, change) in self.unsynced.iter().enumerate() {
            match style {
                0 => {}
                1 => change.apply(&mut bytes, |_| true),
                2 if index > surviving => {}
                2 if index == surviving => {
                    let sectors = rng.random_range(0..64);
                    change.apply(&mut bytes, |sector| sector < sectors);
                }
                2 => change.apply(&mut bytes, |_| true),
                _ => change.apply(&mut bytes, |_| rng.random_bool(0.5)),
            }
        }
        Self::with_durable_bytes(bytes, &self.unreadable)
    }
}

impl Change {
    /// Applies the change to `file`. `survives` decides for each sector whether it reaches the
    /// disk.
    fn apply(&self, file: &mut Vec<u8>, mut survives: impl FnMut(usize) -> bool) {
        match self {
            Self::Write { position, bytes } => {
                for (sector, part) in bytes.chunks(SECTOR_BYTES).enumerate() {
                    if survives(sector) {
                        write_padded(file, position + sector * SECTOR_BYTES, part);
                    }
                }
            }
            Self::Truncate { length } if survives(0) => file.resize(*length, 0),
            Self::Truncate { .. } => {}
        }
    }
}

/// Writes `bytes` at `position`, and pads the file with zeros if it is shorter than `position`.
fn write_padded(file: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    if bytes.is_empty() {
        return;
    }
    let end = position + bytes.len();
    if file.len() < end {
        file.resize(end, 0);
    }
    file[position..end].copy_from_slice(bytes);
}
