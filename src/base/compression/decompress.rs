//! The streaming decoder, which turns one contiguous range of stored bytes into object data.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Buf as _, Bytes, BytesMut};
use zstd::zstd_safe::DCtx;

use super::sections::{CannotDecompress, Compression, FRAME_BYTES, HEADER_BYTES, frame_checksum};
use super::seek::RangeRead;

/// The first bytes of a Zstandard frame (RFC 8878, section 3.1.1).
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

thread_local! {
    static CONTEXT: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// A non-empty run of stored bytes.
pub(super) enum Run {
    /// This many bytes of unchanged data.
    Unchanged(u64),
    /// The frames that contain `wanted`, out of the `size` bytes that follow a section's prefix.
    Frames { wanted: Range<u64>, size: u64 },
    /// This many bytes of a seek table.
    Table(u64),
}

/// Streaming decoder for a range of an object.
pub struct Decompressor {
    runs: VecDeque<Run>,
    input: FrameBuffer,
}

impl Decompressor {
    pub(super) fn new(runs: VecDeque<Run>) -> Self {
        Self { runs, input: FrameBuffer::default() }
    }

    /// Creates a decoder for all stored bytes of an object of `size` bytes.
    ///
    /// # Errors
    /// Returns an error if the lengths contradict each other.
    pub fn whole(compression: &Compression, size: u64) -> Result<Self, CannotDecompress> {
        Ok(RangeRead::new(compression, size, 0..size)?.into_decompressor(&[])?.0)
    }

    /// Consumes some of `stored`, and returns the data that those bytes complete. Call this method
    /// repeatedly until `stored` is empty. Bytes after the end of the range are discarded.
    ///
    /// # Errors
    /// Returns an error if a frame is corrupt or misplaced.
    pub fn push(&mut self, stored: &mut Bytes) -> Result<Option<Bytes>, CannotDecompress> {
        let (data, is_finished) = match self.runs.front_mut() {
            None => {
                stored.clear();
                return Ok(None);
            }
            Some(Run::Unchanged(left)) => (Some(consume(stored, left)), *left == 0),
            Some(Run::Table(left)) => {
                consume(stored, left);
                (None, *left == 0)
            }
            Some(Run::Frames { wanted, size }) => {
                let number = wanted.start / FRAME_BYTES as u64;
                let start = number * FRAME_BYTES as u64;
                let length = (*size - start).min(FRAME_BYTES as u64);
                let Some(data) = self.input.decode_frame(stored, number, length as usize)? else {
                    return Ok(None);
                };
                let (from, to) = (wanted.start - start, length.min(wanted.end - start));
                wanted.start = start + to;
                (Some(data.slice(from as usize..to as usize)), wanted.start == wanted.end)
            }
        };
        if is_finished {
            self.runs.pop_front();
        }
        Ok(data)
    }

    /// Returns whether the entire range has been returned.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.runs.is_empty()
    }
}

/// Removes up to `left` bytes from `stored`, and subtracts their number from `left`.
fn consume(stored: &mut Bytes, left: &mut u64) -> Bytes {
    let length = (stored.len() as u64).min(*left);
    *left -= length;
    stored.split_to(length as usize)
}

#[derive(Clone, Copy)]
struct FrameHeader {
    length: usize,
    checksum: u32,
}

/// The partially received next frame.
#[derive(Default)]
struct FrameBuffer {
    header: Option<FrameHeader>,
    pending: BytesMut,
}

impl FrameBuffer {
    /// Returns the `size` bytes of data in the frame `number`, once that frame is complete.
    fn decode_frame(
        &mut self,
        stored: &mut Bytes,
        number: u64,
        size: usize,
    ) -> Result<Option<Bytes>, CannotDecompress> {
        if self.header.is_none() {
            self.header = self.gather(stored, HEADER_BYTES).map(|mut bytes| FrameHeader {
                length: bytes.get_u32_le() as usize,
                checksum: bytes.get_u32_le(),
            });
        }
        let Some(FrameHeader { length, checksum }) = self.header else { return Ok(None) };
        if length > size {
            return Err(CannotDecompress("a frame is longer than its data"));
        }
        let Some(payload) = self.gather(stored, length) else { return Ok(None) };
        self.header = None;
        let data = if length == size { payload } else { expand(&payload, size)? };
        if frame_checksum(number, &data) != checksum {
            return Err(CannotDecompress("a frame does not match its checksum"));
        }
        Ok(Some(data))
    }

    /// Returns the next `length` bytes, once they have all arrived.
    fn gather(&mut self, stored: &mut Bytes, length: usize) -> Option<Bytes> {
        let missing = length - self.pending.len();
        let piece = stored.split_to(missing.min(stored.len()));
        if piece.len() == length {
            return Some(piece);
        }
        self.pending.reserve(missing);
        self.pending.extend_from_slice(&piece);
        (piece.len() == missing).then(|| std::mem::take(&mut self.pending).freeze())
    }
}

/// Decodes a Zstandard frame of exactly `size` bytes. The single-pass decoder uses the output as its
/// window, so nothing that the frame declares causes an allocation.
fn expand(payload: &[u8], size: usize) -> Result<Bytes, CannotDecompress> {
    // The library would also accept several frames, and its obsolete formats.
    if !payload.starts_with(&MAGIC)
        || zstd::zstd_safe::find_frame_compressed_size(payload) != Ok(payload.len())
    {
        return Err(CannotDecompress("a payload is not one Zstandard frame"));
    }
    let mut data = Vec::<u8>::with_capacity(size);
    match CONTEXT.with_borrow_mut(|context| context.decompress(&mut data, payload)) {
        Ok(length) if length == size => Ok(data.into()),
        _ => Err(CannotDecompress("a frame does not decode to its size")),
    }
}
