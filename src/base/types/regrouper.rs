//! Regrouping of a body into the chunks in which it is stored. Only a chunk that spans several
//! pieces is copied, into a pooled buffer.
//!
//! The chunks of one replica or fragment are stored in sequence, each after a record header. Their
//! buffers have the same spacing modulo the page size, so one padding record aligns all of them for
//! a direct write (`store/segment/padding.rs`). A different spacing costs only a copy.

use bytes::Bytes;

use super::pooled_buffer::PooledBuffer;

/// The size in bytes of a segment's file header, and of each record header.
const HEADER_BYTES: usize = 40;

/// A buffer that turns pieces of any size into chunks of one size.
pub struct Regrouper {
    chunk_bytes: usize,
    /// The number of fragments among which the chunks are divided, which is 1 for a replica.
    stripe_chunks: usize,
    /// The number of chunks that have been returned.
    returned: usize,
    /// The next chunk, once its first bytes have arrived.
    chunk: Option<PooledBuffer>,
    /// The number of bytes of `chunk` that have been written.
    filled: usize,
    /// The part of the last piece that has not been copied yet.
    rest: Bytes,
}

impl Regrouper {
    /// Creates a buffer for chunks of `chunk_bytes` bytes.
    #[must_use]
    pub fn new(chunk_bytes: usize) -> Self {
        let (chunk_bytes, rest) = (chunk_bytes.max(1), Bytes::new());
        Self { chunk_bytes, stripe_chunks: 1, returned: 0, chunk: None, filled: 0, rest }
    }

    /// Announces that each stripe has `chunks` data chunks.
    pub fn set_stripe_chunks(&mut self, chunks: usize) {
        self.stripe_chunks = chunks.max(1);
    }

    /// Adds the next piece. Call this only after [`Regrouper::pop`] has returned `None`.
    pub fn push(&mut self, piece: Bytes) {
        self.rest = piece;
    }

    /// Returns the next chunk if it is complete.
    pub fn pop(&mut self) -> Option<Bytes> {
        let mut piece = std::mem::take(&mut self.rest);
        if piece.is_empty() {
            return None;
        }
        let missing = self.chunk_bytes - self.filled;
        if piece.len() > missing {
            self.rest = piece.split_off(missing);
        }
        if piece.len() == self.chunk_bytes {
            self.returned += 1;
            return Some(piece);
        }
        // The first chunk of a segment follows two headers, and then needs no padding.
        let offset = HEADER_BYTES * (2 + self.returned / self.stripe_chunks);
        let chunk =
            self.chunk.get_or_insert_with(|| PooledBuffer::take_at(self.chunk_bytes, offset));
        chunk[self.filled..][..piece.len()].copy_from_slice(&piece);
        self.filled += piece.len();
        if piece.len() == missing { self.flush() } else { None }
    }

    /// Returns the bytes that have been collected for the next chunk, if there are any.
    pub fn flush(&mut self) -> Option<Bytes> {
        let mut chunk = self.chunk.take()?;
        chunk.truncate(std::mem::take(&mut self.filled));
        self.returned += 1;
        Some(chunk.freeze())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::Regrouper;

    #[test]
    fn the_chunks_of_a_fragment_are_spaced_like_their_records() {
        for chunk_bytes in [4 << 10, 256 << 10] {
            let body: Bytes = (0..=250).cycle().take(5 * chunk_bytes + 9).collect();
            let (mut regrouper, mut chunks) = (Regrouper::new(chunk_bytes), Vec::new());
            regrouper.set_stripe_chunks(2);

            for piece in body.chunks(3_000) {
                regrouper.push(body.slice_ref(piece));
                chunks.extend(std::iter::from_fn(|| regrouper.pop()));
            }
            chunks.extend(regrouper.flush());

            let offsets: Vec<usize> = chunks.iter().map(|it| it.as_ptr().addr() % 4096).collect();
            assert_eq!(offsets, [80, 80, 120, 120, 160, 160]);
            assert!(chunks.concat() == body);
        }
    }
}
