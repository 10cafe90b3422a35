//! Deterministic object content derived from the object's key.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame, SizeHint};

use quorate_base::codec::Md5;

/// Size in bytes of each frame of a request body.
const FRAME_BYTES: u64 = 256 << 10;
/// Number of 64-bit words compared in one block.
const BLOCK_WORDS: usize = 256;

/// Scrambles a number so that adjacent inputs give unrelated outputs (the `SplitMix64` finalizer).
pub(super) fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Infinite byte stream derived from a key. An object's content is a prefix of its key's stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    seed: u64,
}

impl Content {
    /// Returns the stream for `key`.
    pub(super) fn for_key(key: &str) -> Self {
        let seed =
            key.bytes().fold(mix(key.len() as u64), |seed, byte| mix(seed ^ u64::from(byte)));
        Self { seed }
    }

    /// Returns an unrelated stream for each `version` of the same key.
    pub(super) fn version(self, version: u64) -> Self {
        Self { seed: mix(self.seed ^ version) }
    }

    /// Returns the S3 ETag of the first `size` bytes, which is their quoted MD5.
    pub(super) fn etag(self, size: u64) -> String {
        let (mut md5, mut position) = (Md5::default(), 0);
        let mut buffer = vec![0; FRAME_BYTES.min(size) as usize];
        while position < size {
            let length = FRAME_BYTES.min(size - position) as usize;
            let chunk = &mut buffer[..length];
            self.fill(position, chunk);
            md5.update(chunk);
            position += length as u64;
        }
        format!("\"{}\"", hex::encode(md5.finish()))
    }

    /// Returns the eight bytes at offset `8 * index`. Each word costs only one multiplication, so
    /// that the client stays much cheaper than the server that it measures.
    fn word(self, index: u64) -> u64 {
        let word = self.seed.wrapping_add(index).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        word ^ (word >> 29)
    }

    /// Fills `buffer` with the stream's bytes from offset `start`, which must be a multiple of 8.
    fn fill(self, start: u64, buffer: &mut [u8]) {
        let (words, rest) = buffer.as_chunks_mut::<8>();
        let after = start / 8 + words.len() as u64;
        for (index, word) in (start / 8..).zip(words) {
            *word = self.word(index).to_le_bytes();
        }
        rest.copy_from_slice(&self.word(after).to_le_bytes()[..rest.len()]);
    }

    /// Compares `bytes` with the stream at offset `start` and returns the offset of the first
    /// mismatch. `start` need not be aligned.
    pub(super) fn first_difference(self, start: u64, bytes: &[u8]) -> Option<u64> {
        let prefix_len = bytes.len().min(((8 - start % 8) % 8) as usize);
        let (unaligned, aligned) = bytes.split_at(prefix_len);
        let mut position = start + prefix_len as u64;
        let (words, rest) = aligned.as_chunks::<8>();
        let mut found = self.find_mismatch(start, unaligned);
        // Comparing a block at a time avoids a branch for each word.
        for block in words.chunks(BLOCK_WORDS) {
            let wrong = (position / 8..).zip(block).fold(0, |wrong, (index, word)| {
                wrong | (self.word(index) ^ u64::from_le_bytes(*word))
            });
            if wrong != 0 {
                found = found.or_else(|| self.find_mismatch(position, block.as_flattened()));
            }
            position += block.len() as u64 * 8;
        }
        found.or_else(|| self.find_mismatch(position, rest))
    }

    fn find_mismatch(self, start: u64, chunk: &[u8]) -> Option<u64> {
        let expected =
            |position: u64| self.word(position / 8).to_le_bytes()[(position % 8) as usize];
        (start..).zip(chunk).find(|(at, byte)| expected(*at) != **byte).map(|(at, _)| at)
    }
}

/// Request body that streams the first `size` bytes of a [`Content`]. The default body is empty.
#[derive(Default)]
pub(super) struct ContentBody {
    content: Content,
    position: u64,
    size: u64,
}

impl ContentBody {
    pub(super) fn new(content: Content, size: u64) -> Self {
        Self { content, position: 0, size }
    }
}

impl Body for ContentBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        let length = FRAME_BYTES.min(self.size - self.position) as usize;
        let mut chunk = BytesMut::zeroed(length);
        self.content.fill(self.position, &mut chunk);
        self.position += length as u64;
        Poll::Ready(Some(Ok(Frame::data(chunk.freeze()))))
    }

    fn is_end_stream(&self) -> bool {
        self.position == self.size
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.size - self.position)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use md5::{Digest as _, Md5};
    use proptest::prelude::*;

    use super::{Content, ContentBody};

    async fn body(content: Content, size: u64) -> Vec<u8> {
        ContentBody::new(content, size).collect().await.unwrap().to_bytes().to_vec()
    }

    #[tokio::test]
    async fn content_verifies_with_any_chunk_size() {
        let content = Content::for_key("a");
        let bytes = body(content, 600_001).await;

        for chunk_size in [1_usize, 3, 8, 13, 4_096, 262_144] {
            let mut start = 0;
            for chunk in bytes.chunks(chunk_size) {
                assert_eq!(content.first_difference(start, chunk), None, "{chunk_size} at {start}");
                start += chunk.len() as u64;
            }
        }
    }

    #[tokio::test]
    async fn content_of_another_key_or_offset_is_a_mismatch() {
        let bytes = body(Content::for_key("a"), 64).await;

        assert_eq!(Content::for_key("b").first_difference(0, &bytes), Some(0));
        assert_eq!(Content::for_key("a").first_difference(8, &bytes), Some(8));
    }

    #[tokio::test]
    async fn etag_is_the_md5_of_the_body() {
        let content = Content::for_key("a");

        for size in [0, 100, 600_001] {
            let sent = hex::encode(Md5::digest(body(content, size).await));
            assert_eq!(content.etag(size), format!("\"{sent}\""), "{size}");
        }
    }

    proptest! {
        #[test]
        fn flipped_bit_is_reported_at_its_offset(
            start in 0_u64..100, length in 1_usize..200, at in 0_usize..200, bit in 0_u8..8
        ) {
            let content = Content::for_key("key");
            let mut bytes = vec![0; 304];
            content.fill(0, &mut bytes);
            let chunk = &mut bytes[start as usize..start as usize + length];
            let at = at % length;
            chunk[at] ^= 1 << bit;

            prop_assert_eq!(content.first_difference(start, chunk), Some(start + at as u64));
        }
    }
}
