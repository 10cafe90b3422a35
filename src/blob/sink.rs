//! The destination and progress of a read, shared by replicated and erasure-coded reads.

use std::ops::Range;

use bytes::Bytes;

use crate::codec::Crc32c;
use crate::store::{Disks, StoreError};
use crate::types::{ByteCount, ExtentId};

use super::extent::{CHUNK_BYTES, ExtentRef, SHARE, chunk_at};
use super::outbox::Outbox;

/// Where checked chunks go.
pub(super) enum Sink<'a> {
    /// To a client, cut to the range that it asked for.
    Client(&'a Outbox),
    /// Into this node's log, whole and with their checksums.
    Log { segments: &'a Disks, extent: ExtentId, failure: Option<StoreError> },
}

impl<'a> Sink<'a> {
    pub(super) const fn log(segments: &'a Disks, extent: ExtentId) -> Self {
        Self::Log { segments, extent, failure: None }
    }

    /// Why nothing more is taken.
    pub(super) fn failure(&self) -> String {
        match self {
            Self::Log { failure: Some(failure), .. } => failure.to_string(),
            Self::Log { .. } | Self::Client(_) => "nobody wants it any more".to_owned(),
        }
    }

    /// For how many chunks there is room, once that is `least`, or as much as it will get. It stays free.
    pub(super) async fn room(&self, least: u32) -> u32 {
        match self {
            Self::Client(outbox) => outbox.room(least).await,
            // The log makes room at the pace of the disk.
            Self::Log { .. } => u32::MAX,
        }
    }

    /// Takes a chunk; false if it takes no more.
    async fn take(&mut self, number: u32, crc: Crc32c, payload: Bytes, cut: Range<usize>) -> bool {
        match self {
            Self::Client(outbox) => {
                outbox.send(payload.slice(cut)).await;
                true
            }
            Self::Log { segments, extent, failure } => {
                let appended = segments.append(*extent, SHARE, number, crc, payload).await;
                *failure = appended.err();
                failure.is_none()
            }
        }
    }
}

/// An extent and what was hashed to find its owners.
#[derive(Clone, Debug)]
pub(crate) struct Placed {
    pub(crate) extent: ExtentRef,
    pub(crate) routing: Bytes,
}

/// How much of an extent's range was delivered.
pub(super) struct Progress {
    pub(super) extent: ExtentRef,
    range: Range<u64>,
    upcoming: u32,
    pub(super) last: u32,
}

impl Progress {
    /// `range` is not empty and lies within the extent.
    pub(super) fn new(extent: ExtentRef, range: Range<u64>) -> Self {
        let (upcoming, last) = (chunk_at(range.start), chunk_at(range.end.saturating_sub(1)));
        Self { extent, range, upcoming, last }
    }

    /// The chunks that are still to come.
    pub(super) fn chunks(&self) -> Range<u32> {
        self.upcoming..self.last.saturating_add(1)
    }

    /// Of those chunks, whole.
    pub(super) fn bytes_to_come(&self) -> ByteCount {
        let start_of = |chunk| (u64::from(chunk) * CHUNK_BYTES as u64).min(self.extent.length);
        ByteCount(start_of(self.chunks().end).saturating_sub(start_of(self.upcoming)))
    }

    /// The next of them.
    pub(super) fn next(&self) -> Option<u32> {
        (self.upcoming <= self.last).then_some(self.upcoming)
    }

    /// Cuts the next chunk to the range and hands it on; false if nobody takes it.
    pub(super) async fn pass(
        &mut self,
        (crc, payload): (Crc32c, Bytes),
        sink: &mut Sink<'_>,
    ) -> Result<bool, String> {
        let number = self.upcoming;
        let cut = self.advance(&payload)?;
        Ok(sink.take(number, crc, payload, cut).await)
    }

    /// Goes past the next chunk, and says which of its bytes lie in the range.
    pub(super) fn advance(&mut self, payload: &[u8]) -> Result<Range<usize>, String> {
        let start = u64::from(self.upcoming) * CHUNK_BYTES as u64;
        let whole = (self.extent.length - start).min(CHUNK_BYTES as u64);
        if payload.len() as u64 != whole {
            return Err(format!("chunk {} has {} bytes", self.upcoming, payload.len()));
        }
        let from = self.range.start.saturating_sub(start);
        let to = (self.range.end - start).min(whole);
        let (Ok(from), Ok(to)) = (usize::try_from(from), usize::try_from(to)) else {
            return Err("a chunk too long for memory".into());
        };
        self.upcoming += 1;
        Ok(from..to)
    }
}
