//! Regrouping of a body into the chunks in which it is stored. Only a chunk that spans several
//! pieces is copied, into a pooled buffer.

use bytes::Bytes;

use super::pooled_buffer::PooledBuffer;

/// A buffer that turns pieces of any size into chunks of one size.
pub struct Regrouper {
    chunk_bytes: usize,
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
        Self { chunk_bytes: chunk_bytes.max(1), chunk: None, filled: 0, rest: Bytes::new() }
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
            return Some(piece);
        }
        let chunk = self.chunk.get_or_insert_with(|| PooledBuffer::take(self.chunk_bytes));
        chunk[self.filled..][..piece.len()].copy_from_slice(&piece);
        self.filled += piece.len();
        if piece.len() == missing { self.flush() } else { None }
    }

    /// Returns the bytes that have been collected for the next chunk, if there are any.
    pub fn flush(&mut self) -> Option<Bytes> {
        let mut chunk = self.chunk.take()?;
        chunk.truncate(std::mem::take(&mut self.filled));
        Some(chunk.freeze())
    }
}
