//! MD5 (RFC 1321), which S3 requires for the ETag of every request body.

#[cfg(target_arch = "x86_64")]
#[expect(unsafe_code, reason = "sixteen lanes hash 10 MiB in 2.1 ms, and eight in 3.7 ms")]
mod avx512;
mod compression;
mod multi_buffer;

use compression::{BLOCK, INITIAL_STATE, State, compress};
pub use multi_buffer::{LaneUsage, SharedMd5};

/// Incremental MD5 hasher for a single input.
#[derive(Clone, Debug)]
pub struct Md5 {
    state: State,
    /// Total number of input bytes.
    length: u64,
    /// Buffer for the incomplete last block.
    buffer: [u8; BLOCK],
}

impl Default for Md5 {
    fn default() -> Self {
        Self { state: INITIAL_STATE, length: 0, buffer: [0; BLOCK] }
    }
}

impl Md5 {
    /// Computes the digest of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> [u8; 16] {
        let mut md5 = Self::default();
        md5.update(bytes);
        md5.finish()
    }

    /// Appends `bytes` to the input.
    pub fn update(&mut self, bytes: &[u8]) {
        let buffered = self.buffered();
        let (first, rest) = bytes.split_at(self.bytes_to_boundary().min(bytes.len()));
        self.buffer[buffered..buffered + first.len()].copy_from_slice(first);
        if buffered + first.len() == BLOCK {
            compress(&mut self.state, &[self.buffer]);
        }
        let (blocks, last) = rest.as_chunks();
        compress(&mut self.state, blocks);
        self.buffer[..last.len()].copy_from_slice(last);
        self.length += bytes.len() as u64;
    }

    /// Returns the digest of the input.
    #[must_use]
    pub fn finish(mut self) -> [u8; 16] {
        let bits = self.length.wrapping_mul(8).to_le_bytes();
        self.update(&[0x80]);
        let zeros = (self.bytes_to_boundary() + BLOCK - bits.len()) % BLOCK;
        self.update(&[0; BLOCK][..zeros]);
        self.update(&bits);
        let mut digest = [0; 16];
        digest.copy_from_slice(self.state.map(u32::to_le_bytes).as_flattened());
        digest
    }

    /// Returns the number of bytes in the incomplete block.
    const fn buffered(&self) -> usize {
        (self.length % BLOCK as u64) as usize
    }

    /// Returns the number of bytes needed to complete the block, or 0 at a block boundary.
    const fn bytes_to_boundary(&self) -> usize {
        (BLOCK - self.buffered()) % BLOCK
    }
}

#[cfg(test)]
mod tests {
    use md5::Digest as _;
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::Md5;

    #[test]
    fn matches_reference_around_block_boundaries() {
        let input: Vec<u8> = (0..=255).collect();

        assert_eq!(hex::encode(Md5::of(b"abc")), "900150983cd24fb0d6963f7d28e17f72");
        for length in 0..input.len() {
            assert_eq!(Md5::of(&input[..length])[..], md5::Md5::digest(&input[..length])[..]);
        }
    }

    proptest! {
        #[test]
        fn digest_is_independent_of_chunking(pieces in vec(vec(any::<u8>(), 0..200), 0..8)) {
            let mut md5 = Md5::default();
            pieces.iter().for_each(|piece| md5.update(piece));

            prop_assert_eq!(&md5.finish()[..], &md5::Md5::digest(pieces.concat())[..]);
        }
    }
}
