//! Regrouping of a body into the chunks in which it is stored.
//!
//! The MD5 hasher retains the last MiB of its input. If that input consists of the stored chunks,
//! the hasher shares their memory, and each socket buffer is released while it is in the CPU cache.

use bytes::{Bytes, BytesMut};

/// A buffer that turns pieces of any size into chunks of one size.
pub(super) struct Regrouper {
    chunk_bytes: usize,
    chunk: BytesMut,
    /// The part of the last piece that has not been copied yet.
    rest: Bytes,
}

impl Regrouper {
    pub(super) fn new(chunk_bytes: usize) -> Self {
        Self { chunk_bytes: chunk_bytes.max(1), chunk: BytesMut::new(), rest: Bytes::new() }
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
        let missing = self.chunk_bytes - self.chunk.len();
        if piece.len() > missing {
            self.rest = piece.split_off(missing);
        }
        if piece.len() == self.chunk_bytes {
            return Some(piece);
        }
        self.chunk.reserve(missing);
        self.chunk.extend_from_slice(&piece);
        if piece.len() == missing { self.flush() } else { None }
    }

    /// Returns the bytes that have been collected for the next chunk, if there are any.
    pub(super) fn flush(&mut self) -> Option<Bytes> {
        (!self.chunk.is_empty()).then(|| std::mem::take(&mut self.chunk).freeze())
    }
}
