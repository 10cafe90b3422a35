//! MD5 (RFC 1321), which S3 requires for the ETag of every request body.

mod rounds;
mod shared;

use rounds::{BLOCK, FIRST_WORDS, Words, compress};
pub use shared::SharedMd5;

/// Incremental MD5 hasher for a single input.
#[derive(Clone, Debug)]
pub struct Md5 {
    words: Words,
    /// Total number of input bytes.
    length: u64,
    /// Buffer for the incomplete last block.
    begun: [u8; BLOCK],
}

impl Default for Md5 {
    fn default() -> Self {
        Self { words: FIRST_WORDS, length: 0, begun: [0; BLOCK] }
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
        let filled = self.filled();
        let (first, rest) = bytes.split_at(self.lacking().min(bytes.len()));
        self.begun[filled..filled + first.len()].copy_from_slice(first);
        if filled + first.len() == BLOCK {
            compress(&mut self.words, &[self.begun]);
        }
        let (blocks, last) = rest.as_chunks();
        compress(&mut self.words, blocks);
        self.begun[..last.len()].copy_from_slice(last);
        self.length += bytes.len() as u64;
    }

    /// Returns the digest of the input.
    #[must_use]
    pub fn finish(mut self) -> [u8; 16] {
        let bits = self.length.wrapping_mul(8).to_le_bytes();
        self.update(&[0x80]);
        let zeros = (self.lacking() + BLOCK - bits.len()) % BLOCK;
        self.update(&[0; BLOCK][..zeros]);
        self.update(&bits);
        let mut digest = [0; 16];
        digest.copy_from_slice(self.words.map(u32::to_le_bytes).as_flattened());
        digest
    }

    /// Returns the number of bytes in the incomplete block.
    const fn filled(&self) -> usize {
        (self.length % BLOCK as u64) as usize
    }

    /// Returns the number of bytes needed to complete the block, or 0 at a block boundary.
    const fn lacking(&self) -> usize {
        (BLOCK - self.filled()) % BLOCK
    }
}

#[cfg(test)]
mod tests {
    use md5::Digest as _;
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::Md5;

    #[test]
    fn texts_of_every_length_around_a_block_have_the_digests_that_others_compute() {
        let text: Vec<u8> = (0..=255).collect();

        assert_eq!(hex::encode(Md5::of(b"abc")), "900150983cd24fb0d6963f7d28e17f72");
        for length in 0..text.len() {
            assert_eq!(Md5::of(&text[..length])[..], md5::Md5::digest(&text[..length])[..]);
        }
    }

    proptest! {
        #[test]
        fn it_is_no_matter_where_a_text_is_cut(pieces in vec(vec(any::<u8>(), 0..200), 0..8)) {
            let mut md5 = Md5::default();
            pieces.iter().for_each(|piece| md5.update(piece));

            prop_assert_eq!(&md5.finish()[..], &md5::Md5::digest(pieces.concat())[..]);
        }
    }
}
