//! The framing of an S2 or Snappy stream. The stream reader of `minlz` allocates the size that a
//! block claims, and recurses for each skipped chunk, so only its block decoder is used.

use crate::body::{Input, Pieces};
use crate::error::{DriveError, damaged};

/// The maximum size of a decompressed block, in bytes.
const BLOCK_BYTES_MAX: usize = 4 << 20;
const COMPRESSED: u8 = 0;
const UNCOMPRESSED: u8 = 1;
/// The first of the chunk types without data, which are identifiers, indexes and padding.
const SKIPPABLE: u8 = 0x80;

/// A stream of decompressed blocks.
pub(crate) struct Decompressed(Input);

impl Decompressed {
    pub(crate) fn new(stream: impl Pieces + 'static) -> Self {
        Self(Input::new(stream))
    }
}

/// Returns the block in the body of a chunk, if it matches its masked CRC-32C.
fn block_of(kind: u8, body: &[u8]) -> Option<Vec<u8>> {
    let (checksum, data) = body.split_first_chunk::<4>()?;
    let block = match kind {
        COMPRESSED if minlz::decode_len(data).ok()?.0 <= BLOCK_BYTES_MAX => {
            minlz::decode(data).ok()?
        }
        UNCOMPRESSED => data.to_vec(),
        _ => return None,
    };
    let crc = quorate_base::codec::Crc32c::of(&block).0;
    (crc.rotate_right(15).wrapping_add(0xa282_ead8) == u32::from_le_bytes(*checksum))
        .then_some(block)
}

impl Pieces for Decompressed {
    fn next_piece(&mut self) -> Result<Option<Vec<u8>>, DriveError> {
        while !self.0.is_empty()? {
            let header = self.0.take(4)?;
            let length =
                header[1..].iter().rfold(0, |length, byte| length << 8 | usize::from(*byte));
            let body = self.0.take(length)?;
            if header[0] < SKIPPABLE {
                let block = block_of(header[0], &body);
                return block.map(Some).ok_or_else(|| damaged("a compressed block is corrupt"));
            }
        }
        Ok(None)
    }
}
