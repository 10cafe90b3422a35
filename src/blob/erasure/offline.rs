//! The reassembly of an extent from the replicas and fragments on the disks of stopped nodes. Each
//! chunk is recovered separately, so copies that are corrupt in different places still suffice.

use bytes::Bytes;

use crate::extent::{ErasureCoding, ExtentRecord, ExtentRef};
use quorate_base::codec::decode_format;
use quorate_store::FoundChunks;

use super::reed_solomon::reconstruct_chunks;
use super::stripes::Stripes;

/// A reader of one extent.
pub struct OfflineExtent {
    extent: ExtentRef,
    /// The stored copies, each with its fragment number if its seal is intact.
    copies: Vec<(Option<u8>, FoundChunks)>,
    coding: Option<ErasureCoding>,
    /// The chunks of the last read, by number. The members of a pack share chunks.
    recent: Vec<(u32, Bytes)>,
}

impl OfflineExtent {
    /// Creates a reader from everything that the segments hold of `extent`.
    #[must_use]
    pub fn new(extent: ExtentRef, found: Vec<FoundChunks>) -> Self {
        let (mut copies, mut coding) = (Vec::new(), None);
        for chunks in found {
            let record = decode_format::<ExtentRecord>(&chunks.record).ok();
            copies.push((record.as_ref().map(|record| record.fragment), chunks));
            coding = coding.or(record.and_then(|record| record.coded));
        }
        Self { extent, copies, coding, recent: Vec::new() }
    }

    /// Returns the extent that this reader reads.
    #[must_use]
    pub const fn extent(&self) -> ExtentRef {
        self.extent
    }

    /// Returns a verified data chunk, or `None` if too few of its copies are intact.
    pub fn chunk(&mut self, number: u32) -> Option<Bytes> {
        if self.recent.iter().all(|(recent, _)| *recent != number) {
            self.recent = match self.extent.code {
                None => vec![(number, self.copies.iter().find_map(|(_, it)| it.read(number))?)],
                Some(code) => self.decode(Stripes::new(code, self.extent.length), number)?,
            };
        }
        self.recent.iter().find(|(recent, _)| *recent == number).map(|(_, bytes)| bytes.clone())
    }

    fn is_data_chunk(&self, number: u32, bytes: &[u8]) -> bool {
        let checksum = self.coding.as_ref().and_then(|coding| coding.checksum(number));
        checksum.is_some_and(|checksum| checksum.matches(bytes))
    }

    /// Reads one chunk of a fragment. Its checksum identifies a data chunk even without a seal.
    fn stored_chunk(&self, stripes: Stripes, stripe: u32, fragment: u8) -> Option<Bytes> {
        let read = |wanted: Option<u8>| {
            let copies = self.copies.iter().filter(move |(number, _)| *number == wanted);
            copies.filter_map(move |(_, chunks)| chunks.read(stripe))
        };
        match stripes.chunk(stripe, fragment) {
            Some(number) => {
                read(Some(fragment)).chain(read(None)).find(|it| self.is_data_chunk(number, it))
            }
            None => read(Some(fragment)).next(),
        }
    }

    /// Returns the chunk `number`, with the other data chunks of its stripe if it had to be decoded.
    fn decode(&self, stripes: Stripes, number: u32) -> Option<Vec<(u32, Bytes)>> {
        let (stripe, fragment) = stripes.locate(number);
        if let Some(bytes) = self.stored_chunk(stripes, stripe, fragment) {
            return Some(vec![(number, bytes)]);
        }
        let stored =
            |it| (self.stored_chunk(stripes, stripe, it), stripes.chunk_length(stripe, it));
        let (chunks, lengths): (Vec<_>, Vec<_>) = stripes.fragments().map(stored).unzip();
        let data: Vec<usize> = (0..stripes.code.data()).collect();
        let decoded = reconstruct_chunks(stripes.code, &chunks, &lengths, &data).ok()?;
        let numbers = stripes.fragments().filter_map(|it| stripes.chunk(stripe, it));
        Some(numbers.zip(decoded).filter(|(number, it)| self.is_data_chunk(*number, it)).collect())
    }
}
