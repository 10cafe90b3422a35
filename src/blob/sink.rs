//! The destination and progress of a read, shared by replicated and erasure-coded reads.

use std::ops::Range;

use bytes::Bytes;

use quorate_base::codec::Crc32c;
use quorate_base::types::{ByteCount, ExtentId};
use quorate_store::{Disks, StoreError};

use super::extent::{CHUNK_BYTES, ExtentRef, LOCAL_SLOT, chunk_at};
use super::read_ahead::ChunkSender;

/// The destination of verified chunks.
pub(super) enum Sink<'a> {
    /// A client, which receives the chunks trimmed to its requested range.
    Client(&'a ChunkSender),
    /// The local segment log, which receives whole chunks with their checksums.
    Log { segments: &'a Disks, extent: ExtentId, failure: Option<StoreError> },
}

impl<'a> Sink<'a> {
    pub(super) const fn log(segments: &'a Disks, extent: ExtentId) -> Self {
        Self::Log { segments, extent, failure: None }
    }

    /// Returns the reason why the sink stopped accepting chunks.
    pub(super) fn failure(&self) -> String {
        match self {
            Self::Log { failure: Some(failure), .. } => failure.to_string(),
            Self::Log { .. } | Self::Client(_) => "the read was cancelled".to_owned(),
        }
    }

    /// Waits until the sink can accept `least` chunks, and returns the number that it can accept.
    /// The result may be smaller if a client is already waiting for data. The capacity is not
    /// reserved.
    pub(super) async fn capacity(&self, least: u32) -> u32 {
        match self {
            Self::Client(sender) => sender.credit(least).await,
            // The segment log applies its own backpressure at the speed of the disk.
            Self::Log { .. } => u32::MAX,
        }
    }

    /// Accepts a chunk. Returns false if the sink accepts no more.
    async fn accept(
        &mut self,
        number: u32,
        crc: Crc32c,
        payload: Bytes,
        slice: Range<usize>,
    ) -> bool {
        match self {
            Self::Client(sender) => {
                sender.send(payload.slice(slice)).await;
                true
            }
            Self::Log { segments, extent, failure } => {
                let appended = segments.append(*extent, LOCAL_SLOT, number, crc, payload).await;
                *failure = appended.err();
                failure.is_none()
            }
        }
    }
}

/// An extent with the routing key that determines its replicas.
#[derive(Clone, Debug)]
pub(crate) struct PlacedExtent {
    pub(crate) extent: ExtentRef,
    pub(crate) routing: Bytes,
}

/// The position of a read within one extent.
pub(super) struct ReadProgress {
    pub(super) extent: ExtentRef,
    range: Range<u64>,
    next_chunk: u32,
    pub(super) last: u32,
}

impl ReadProgress {
    /// Starts a read of `range`, which must be non-empty and within the extent.
    pub(super) fn new(extent: ExtentRef, range: Range<u64>) -> Self {
        let (next_chunk, last) = (chunk_at(range.start), chunk_at(range.end.saturating_sub(1)));
        Self { extent, range, next_chunk, last }
    }

    /// Returns the numbers of the remaining chunks.
    pub(super) fn chunks(&self) -> Range<u32> {
        self.next_chunk..self.last.saturating_add(1)
    }

    /// Returns the untrimmed size of the remaining chunks.
    pub(super) fn remaining_bytes(&self) -> ByteCount {
        let start_of = |chunk| (u64::from(chunk) * CHUNK_BYTES as u64).min(self.extent.length);
        ByteCount(start_of(self.chunks().end).saturating_sub(start_of(self.next_chunk)))
    }

    /// Returns the number of the next chunk, if any remain.
    pub(super) fn next(&self) -> Option<u32> {
        (self.next_chunk <= self.last).then_some(self.next_chunk)
    }

    /// Trims the next chunk to the range and sends it to `sink`. Returns false if the sink accepts
    /// no more.
    pub(super) async fn forward(
        &mut self,
        (crc, payload): (Crc32c, Bytes),
        sink: &mut Sink<'_>,
    ) -> Result<bool, String> {
        let number = self.next_chunk;
        let slice = self.advance(&payload)?;
        Ok(sink.accept(number, crc, payload, slice).await)
    }

    /// Checks that `payload` is as long as the next chunk must be.
    pub(super) fn check_length(&self, payload: &[u8]) -> Result<(), String> {
        let start = u64::from(self.next_chunk) * CHUNK_BYTES as u64;
        let expected_length = (self.extent.length - start).min(CHUNK_BYTES as u64);
        if payload.len() as u64 != expected_length {
            return Err(format!(
                "chunk {} has an unexpected length of {} bytes",
                self.next_chunk,
                payload.len()
            ));
        }
        Ok(())
    }

    /// Advances past the next chunk, and returns the part of it that is within the range.
    pub(super) fn advance(&mut self, payload: &[u8]) -> Result<Range<usize>, String> {
        self.check_length(payload)?;
        let start = u64::from(self.next_chunk) * CHUNK_BYTES as u64;
        let from = self.range.start.saturating_sub(start);
        let to = (self.range.end - start).min(payload.len() as u64);
        let (Ok(from), Ok(to)) = (usize::try_from(from), usize::try_from(to)) else {
            return Err("the chunk is too large to fit in memory".into());
        };
        self.next_chunk += 1;
        Ok(from..to)
    }
}
