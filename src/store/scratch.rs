//! The exported wrapper of a pooled buffer, for programs that were written against earlier releases.

use bytes::Bytes;

use quorate_base::types::PooledBuffer;

/// A buffer with unspecified contents. It may hold another client's data, so **overwrite every
/// byte** before exposing it.
pub struct Scratch(PooledBuffer);

impl Scratch {
    /// Returns a buffer of `length` bytes.
    #[must_use]
    pub fn new(length: usize) -> Self {
        Self(PooledBuffer::take(length))
    }
}

impl AsRef<[u8]> for Scratch {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl AsMut<[u8]> for Scratch {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

impl From<Scratch> for Bytes {
    fn from(written: Scratch) -> Self {
        written.0.freeze()
    }
}
