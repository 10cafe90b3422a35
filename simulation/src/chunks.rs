//! Test helper that reads single chunks from a segment log.

use quorate_base::types::ExtentId;
use quorate_store::{CheckedChunk, SegmentLog, StoreError};

/// Extension trait for reading one chunk. Production code only reads chunk ranges.
pub trait ReadChunk {
    /// Reads one chunk and verifies its checksum. Returns `None` only if the log definitely does
    /// not store the chunk.
    ///
    /// # Errors
    /// Returns the errors of [`SegmentLog::read_many`], for both the extent and the chunk.
    fn read(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunk: u32,
    ) -> impl Future<Output = Result<Option<CheckedChunk>, StoreError>>;
}

impl ReadChunk for SegmentLog {
    async fn read(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunk: u32,
    ) -> Result<Option<CheckedChunk>, StoreError> {
        let read = self.read_many(extent, fragment, chunk..chunk + 1).await?;
        read.and_then(|chunks| chunks.into_iter().next()).transpose()
    }
}
