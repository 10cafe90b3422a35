//! The zeroing of dead chunks, which bounds the time for which deleted data stays readable on disk.
//!
//! Compacting a mostly live segment would write 256 MiB to remove a few KiB. Zeroing overwrites only
//! the dead payloads. It retains their headers, so that the file can still be surveyed.
//!
//! Like an append, zeroing assumes that a power failure during a write does not damage the
//! unchanged bytes of the same sector.
//!
//! # Invariants
//! 1. A chunk is zeroed under the conditions for removing a segment: no row points to it, no row
//!    can point to it later, and the rows are durable.
//!
//! # Failure handling
//! - *A reader has looked up a dead chunk.* The checksum fails, and the reader reloads the row.
//! - *The node crashes.* The segment is still due, so the remaining chunks are zeroed later.
//! - *A write fails.* The segment is due again after the next scrub or the next deadline.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::SegmentNumber;
use super::index::ChunkLocation;
use super::log::Inner;
use super::record::HEADER_LENGTH;
use super::request::Work;
use super::scan::{ScanDepth, list_chunks};
use crate::disk::DiskFile;
use crate::error::StoreError;
use crate::metrics::BYTES_ZEROED;

/// The data of one write.
static ZEROS: [u8; 128 << 10] = [0; 128 << 10];

impl Inner {
    /// Zeroes the dead chunks of a segment, and returns the length of the file that it read. Returns
    /// `None` if the writer still needs the segment. The caller holds the compaction lock, because
    /// a copy looks dead until its row has been moved.
    pub(super) async fn zero_dead_chunks(
        self: &Arc<Self>,
        number: SegmentNumber,
    ) -> Result<Option<u64>, StoreError> {
        let segments = BTreeSet::from([number]);
        let settled = self.submit(0, |reply| Work::Checkpoint { segments, reply }).await?;
        let Some(before) = self.usage.segment(number).filter(|_| !settled.is_empty()) else {
            return Ok(None);
        };
        let inner = Arc::clone(self);
        let zeroed = self.blocking(move || inner.zero_settled(number)).await;
        self.usage.update(number, |segment| {
            segment.dead_since = None;
            if zeroed.is_err() || segment.live != before.live {
                segment.note_dead_chunk();
            }
        });
        zeroed.map(|()| Some(before.length))
    }

    fn zero_settled(&self, number: SegmentNumber) -> Result<(), StoreError> {
        let file = self.files.get_or_open(number)?;
        let (disk, length) = (self.usage.disk(), file.length()?);
        let listed = list_chunks(Arc::clone(&file), disk, number, length, ScanDepth::Payloads);
        let mut dead = Vec::new();
        for chunk in listed.chunks.iter().filter(|chunk| !chunk.is_blank) {
            if self.usage.runs(chunk.key)?.locate(chunk.number) != Some(chunk.location) {
                dead.push(chunk.location);
            }
        }
        // The rows that were just read may be newer than the checkpoint.
        self.reader.meta().sync()?;
        for location in dead {
            zero_payload(&*file, location)?;
        }
        file.sync().inspect_err(|error| self.stop(error))
    }
}

fn zero_payload(file: &dyn DiskFile, chunk: ChunkLocation) -> Result<(), StoreError> {
    let end = chunk.address.offset + chunk.bytes();
    for offset in (chunk.address.offset + HEADER_LENGTH..end).step_by(ZEROS.len()) {
        let length = usize::try_from(end - offset).unwrap_or(usize::MAX).min(ZEROS.len());
        file.write_at(offset, &[&ZEROS[..length]])?;
    }
    BYTES_ZEROED.inc_by(u64::from(chunk.length));
    Ok(())
}
