//! Frame-wise compression of a body.
//!
//! A frame is stored compressed only if it shrinks by an eighth. A small sample is tested first, so
//! incompressible data needs no exclusion rules.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};
use zstd::zstd_safe::{CCtx, compress_bound};

use super::sections::{Compression, FRAME_BYTES, HEADER_BYTES, Section, frame_checksum};

/// The Zstandard compression level.
const LEVEL: i32 = 1;
/// The number of evenly spaced runs in the sample of a frame, and the length of each.
const SAMPLE_RUNS: usize = 8;
const SAMPLE_RUN_BYTES: usize = 256;
/// The interval, in frames, at which compression is tried regardless of the sample. A sample misses
/// long repetitions of random data.
const FULL_ATTEMPT_INTERVAL: u64 = 64;

thread_local! {
    /// A context is larger than a frame, so the requests of a thread share one.
    static CONTEXT: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
}

/// Returns `data` as a Zstandard frame, if that saves at least `saving_min` bytes.
fn shrunk(data: &[u8], saving_min: usize) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(compress_bound(data.len()));
    CONTEXT.with_borrow_mut(|context| context.compress(&mut output, data, LEVEL)).ok()?;
    (output.len() + saving_min <= data.len()).then_some(output)
}

/// Returns whether a sample of `data` shrinks, which costs a small fraction of a full attempt.
fn looks_compressible(data: &[u8]) -> bool {
    let stride = data.len() / SAMPLE_RUNS;
    if stride <= SAMPLE_RUN_BYTES {
        return true;
    }
    let runs: [&[u8]; SAMPLE_RUNS] =
        std::array::from_fn(|run| &data[run * stride..][..SAMPLE_RUN_BYTES]);
    let sample = runs.concat();
    shrunk(&sample, sample.len() / 16).is_some()
}

/// Streaming compressor for one body.
#[derive(Default)]
pub struct Compressor {
    /// The lengths so far, without the pending data and the seek table.
    section: Section,
    table: Vec<u8>,
    has_last_frame_shrunk: bool,
    pending: BytesMut,
}

impl Compressor {
    /// Consumes up to one frame from `data`, and returns its stored form once the frame is complete.
    /// Call this method repeatedly until `data` is empty.
    pub fn push(&mut self, data: &mut Bytes) -> Option<Bytes> {
        let missing = FRAME_BYTES - self.pending.len();
        let mut frame = data.split_to(missing.min(data.len()));
        if frame.len() < FRAME_BYTES {
            self.pending.reserve(missing);
            self.pending.extend_from_slice(&frame);
            if frame.len() < missing {
                return None;
            }
            frame = std::mem::take(&mut self.pending).freeze();
        }
        Some(self.encode_frame(frame))
    }

    /// Returns the remaining stored bytes, and the lengths for the record.
    #[must_use]
    pub fn finish(mut self) -> (Bytes, Compression) {
        let mut rest = std::mem::take(&mut self.pending).freeze();
        if !rest.is_empty() {
            rest = self.encode_frame(rest);
        }
        if !self.table.is_empty() {
            rest = [&rest[..], &self.table[..]].concat().into();
            self.section.stored += self.table.len() as u64;
        }
        (rest, Compression::of_sections(vec![self.section]))
    }

    fn encode_frame(&mut self, data: Bytes) -> Bytes {
        let position = self.section.size / FRAME_BYTES as u64 + 1;
        let is_promising = self.has_last_frame_shrunk
            || position.is_multiple_of(FULL_ATTEMPT_INTERVAL)
            || looks_compressible(&data);
        let saving_min = data.len() / 8 + HEADER_BYTES;
        let compressed = if is_promising { shrunk(&data, saving_min) } else { None };
        self.has_last_frame_shrunk = compressed.is_some();
        let number = self.section.frame_count();
        self.section.size += data.len() as u64;
        if number > 0 {
            self.table.extend((self.section.stored - self.section.prefix).to_le_bytes());
        } else if compressed.is_none() {
            (self.section.prefix, self.section.stored) = (self.section.size, self.section.size);
            return data;
        }
        let payload = compressed.as_deref().unwrap_or(&data[..]);
        let length = (payload.len() as u32).to_le_bytes();
        let checksum = frame_checksum(number, &data).to_le_bytes();
        self.section.stored += (HEADER_BYTES + payload.len()) as u64;
        [&length[..], &checksum[..], payload].concat().into()
    }
}

/// Compresses a body that is entirely in memory. Incompressible data is not copied.
#[must_use]
pub fn compress_body(data: Bytes) -> (Bytes, Compression) {
    let mut compressor = Compressor::default();
    let frames = data.chunks(FRAME_BYTES).map(|it| compressor.encode_frame(data.slice_ref(it)));
    let mut pieces: Vec<Bytes> = frames.collect();
    let (table, compression) = compressor.finish();
    if compression.is_empty() {
        return (data, compression);
    }
    pieces.push(table);
    (pieces.concat().into(), compression)
}
