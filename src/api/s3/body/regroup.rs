//! Regrouping of a body into the chunks in which it is stored.
//!
//! The MD5 hasher retains the last MiB of its input. If that input consists of the stored chunks,
//! the hasher shares their memory, and each socket buffer is released while it is in the CPU cache.

use bytes::Bytes;

use quorate_base::types::PooledBuffer;

/// A buffer that turns pieces of any size into chunks of one size.
pub(super) struct Regrouper {
    chunk_bytes: usize,
    /// The next chunk, once its first bytes have arrived.
    chunk: Option<PooledBuffer>,
    /// The number of bytes of `chunk` that have been written.
    filled: usize,
    /// The part of the last piece that has not been copied yet.
    rest: Bytes,
}

impl Regrouper {
    pub(super) fn new(chunk_bytes: usize) -> Self {
        Self { chunk_bytes: chunk_bytes.max(1), chunk: None, filled: 0, rest: Bytes::new() }
    }

    /// Adds the next piece. Call this only after [`Regrouper::pop`] has returned `None`.
    pub(super) fn push(&mut self, piece: Bytes) {
        self.rest = piece;
    }

    /// Returns the next chunk if it is complete.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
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
    pub(super) fn flush(&mut self) -> Option<Bytes> {
        let mut chunk = self.chunk.take()?;
        chunk.truncate(std::mem::take(&mut self.filled));
        Some(chunk.freeze())
    }
}
