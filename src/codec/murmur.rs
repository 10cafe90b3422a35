//! MurmurHash3 (x64, 128 bits, seed 0) of bytes in memory. Places, digests and trees are made of it, so it never changes.

use std::io::{self, Read};

/// What the crate reads at a time.
const BLOCK: usize = 16;

/// The hash of `bytes`.
#[must_use]
pub fn murmur128(bytes: &[u8]) -> u128 {
    // Reading from memory cannot fail.
    murmur3::murmur3_x64_128(&mut Blocks(bytes), 0).unwrap_or_default()
}

/// Reads as a slice does. Whole blocks are copied at a length that the compiler knows, which spares a call for each.
struct Blocks<'a>(&'a [u8]);

impl Read for Blocks<'_> {
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match (buffer.first_chunk_mut::<BLOCK>(), self.0.split_first_chunk()) {
            (Some(buffer), Some((block, rest))) => {
                (*buffer, self.0) = (*block, rest);
                Ok(BLOCK)
            }
            _ => self.0.read(buffer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_has_the_hash_that_the_crate_makes_of_a_slice() {
        let bytes: Vec<u8> = (0..100).collect();
        for text in (0..=bytes.len()).map(|length| &bytes[..length]) {
            assert_eq!(murmur128(text), murmur3::murmur3_x64_128(&mut &text[..], 0).unwrap());
        }
    }
}
