//! The search for segment files that have lost live bytes while the node was stopped. It runs before
//! recovery, which adapts the recorded lengths to the files.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::SegmentNumber;
use super::index::sealed_runs;
use super::locations::Location;
use super::stored_totals::StoredTotals;
use super::usage::read_position;
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit};
use quorate_base::types::DiskId;

/// The prefix of the rows in [`Family::Local`] for the files whose loss an operator has accepted.
const ACCEPTED_PREFIX: &[u8] = b"segment-lost|";
/// The number of files that a message names.
const NAMED_MAX: usize = 3;

/// The files of one disk that end before a chunk of a stored extent.
pub struct LostSegments {
    disk: DiskId,
    directory: PathBuf,
    /// The length of each file, which is 0 if it is missing.
    lengths: BTreeMap<SegmentNumber, u64>,
}

impl LostSegments {
    /// Measures the segments of `disk` in `directory`, and returns the losses that nobody has
    /// accepted. The index is read only if a file is shorter than recorded. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if the directory or the metadata store cannot be read.
    pub fn find(
        meta: &dyn MetaStore,
        disk: DiskId,
        directory: &Path,
    ) -> Result<Option<Self>, StoreError> {
        let mut short = BTreeMap::new();
        for (number, recorded) in recorded_lengths(meta, disk)? {
            let path = directory.join(number.file_name());
            let length = match std::fs::metadata(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => 0,
                found => found.map_err(|error| StoreError::io("read", path, &error))?.len(),
            };
            if length < recorded.max(1)
                && meta.get(Family::Local, &accepted_key(disk, number, length))?.is_none()
            {
                short.insert(number, length);
            }
        }
        if short.is_empty() {
            return Ok(None);
        }
        let mut lengths = BTreeMap::new();
        meta.scan(Family::Chunks, &KeyRange { start: Vec::new(), end: None }, &mut |key, row| {
            let location = Location::parse(key, row).filter(|it| it.disk == disk);
            let runs = location.and_then(|it| sealed_runs(it.row)).unwrap_or_default();
            lengths.extend(runs.iter().filter_map(|chunk| {
                let (segment, start) = (chunk.address.segment, chunk.address.offset);
                let length = *short.get(&segment)?;
                (start.saturating_add(chunk.bytes()) > length).then_some((segment, length))
            }));
            if lengths.len() == short.len() { Visit::Stop } else { Visit::Next }
        })?;
        Ok((!lengths.is_empty()).then(|| Self { disk, directory: directory.to_owned(), lengths }))
    }

    /// Makes later searches skip these files, unless they lose more. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if the metadata store fails.
    pub fn accept(&self, meta: &dyn MetaStore) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        for (number, length) in &self.lengths {
            batch.put(Family::Local, accepted_key(self.disk, *number, *length), Vec::<u8>::new());
        }
        meta.write(&[batch], Durability::Synced)
    }
}

impl fmt::Display for LostSegments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.lengths.keys().take(NAMED_MAX).map(|it| it.file_name()).collect();
        write!(f, "{}", names.join(", "))?;
        if self.lengths.len() > NAMED_MAX {
            write!(f, " and {} more", self.lengths.len() - NAMED_MAX)?;
        }
        write!(f, " in '{}'", self.directory.display())
    }
}

fn accepted_key(disk: DiskId, number: SegmentNumber, length: u64) -> Vec<u8> {
    let (number, length) = (number.0.to_be_bytes(), length.to_be_bytes());
    [ACCEPTED_PREFIX, &disk.as_bytes()[..], &number[..], &length[..]].concat()
}

fn recorded_lengths(
    meta: &dyn MetaStore,
    disk: DiskId,
) -> Result<BTreeMap<SegmentNumber, u64>, StoreError> {
    let position = read_position(meta, disk)?;
    let segments = match StoredTotals::new(disk, position).load(meta) {
        // Recovery recounts such totals.
        Err(StoreError::Damaged { .. }) => Vec::new(),
        loaded => loaded?.0.segments.iter().map(|(number, it)| (*number, it.length)).collect(),
    };
    Ok(segments.into_iter().chain(position.map(|it| (it.segment, it.offset))).collect())
}
