//! A reader for the segments of a stopped node. It needs no chunk index, because the index may be
//! corrupt, and because compaction invalidates the index of a metadata backup.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::SegmentNumber;
use super::index::{IndexRow, Runs, sealed_runs};
use super::padding::PADDING_CHUNK;
use super::record::{
    FileHeader, HEADER_BYTES, RecordHeader, RecordKind, claimed_disk, decode_file_header,
};
use super::scan::{FoundRecord, visit_records};
use crate::error::StoreError;
use crate::os_disk::open_read_only;
use quorate_base::types::{DiskId, ExtentId};

/// The segment files in one directory.
pub struct OfflineSegments {
    /// The directory.
    pub directory: PathBuf,
    /// The id of the disk, if it is known. It is needed for a segment with a corrupt file header.
    pub disk: Option<DiskId>,
}

/// The locations of consecutive chunks of one replica or fragment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundChunks {
    /// The extent that the chunks belong to.
    pub extent: ExtentId,
    /// The extent record in their seal. It is empty for chunks that were found without a seal.
    pub record: Bytes,
    directory: Bytes,
    disk: DiskId,
    first: u32,
    runs: Bytes,
}

impl OfflineSegments {
    /// Returns whether a file with this name is a segment.
    #[must_use]
    pub fn is_segment(name: &str) -> bool {
        SegmentNumber::parse(name).is_some()
    }

    /// Returns the seals in the segment `name`, and the chunks that those seals do not cover.
    ///
    /// # Errors
    /// Returns an error if the file cannot be opened. Corrupt ranges are skipped.
    pub fn scan(&mut self, name: &str) -> Result<Vec<FoundChunks>, StoreError> {
        let Some(segment) = SegmentNumber::parse(name) else { return Ok(Vec::new()) };
        let file = open_read_only(self.directory.join(name))?;
        let header = file.read_new(0, HEADER_BYTES).unwrap_or_default();
        let claimed = claimed_disk(&header);
        let is_valid = |it: &DiskId| decode_file_header(&header, *it, segment) == FileHeader::Valid;
        self.disk = claimed.filter(is_valid).or(self.disk);
        let Some(disk) = self.disk.or(claimed) else { return Ok(Vec::new()) };
        let directory = Bytes::copy_from_slice(self.directory.as_os_str().as_bytes());
        let describe = |extent, first, runs, record| FoundChunks {
            extent,
            record,
            directory: directory.clone(),
            disk,
            first,
            runs,
        };
        let without_seal = |extent, (first, runs): (u32, Runs)| {
            describe(extent, first, IndexRow::Sealed(runs).encode(), Bytes::new())
        };
        let (mut found, mut open) = (Vec::new(), BTreeMap::<ExtentId, (u32, Runs)>::new());
        visit_records(file, disk, segment, &mut |record| match record {
            FoundRecord::Chunk(chunk) if chunk.number == PADDING_CHUNK => {}
            FoundRecord::Chunk(chunk) => {
                let (extent, new) = (chunk.key.extent, (chunk.number, Runs::default()));
                let series = open.entry(extent).or_insert_with(|| new.clone());
                if series.0.checked_add(series.1.chunks()) != Some(chunk.number) {
                    found.push(without_seal(extent, std::mem::replace(series, new)));
                }
                series.1.push(chunk.location);
            }
            FoundRecord::Seal(seal) => {
                open.remove(&seal.key.extent);
                found.push(describe(seal.key.extent, 0, seal.row, seal.record));
            }
        })?;
        found.extend(open.into_iter().map(|(extent, series)| without_seal(extent, series)));
        Ok(found)
    }
}

impl FoundChunks {
    /// Returns a chunk, if it is among these chunks and matches its checksum.
    #[must_use]
    pub fn read(&self, chunk: u32) -> Option<Bytes> {
        let location = sealed_runs(&self.runs)?.locate(chunk.checked_sub(self.first)?)?;
        let (directory, address) =
            (Path::new(OsStr::from_bytes(&self.directory)), location.address);
        let file = open_read_only(directory.join(address.segment.file_name())).ok()?;
        let bytes = file.read_new(address.offset, usize::try_from(location.bytes()).ok()?).ok()?;
        let header = RecordHeader::decode(&bytes, self.disk, address)?;
        let payload = Bytes::from(bytes).slice(HEADER_BYTES..);
        let is_expected = (header.kind, header.key.extent, header.chunk)
            == (RecordKind::Chunk, self.extent, chunk);
        (is_expected && header.payload.matches(&payload)).then_some(payload)
    }
}
