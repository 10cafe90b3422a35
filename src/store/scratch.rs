//! A pool of buffers for chunks that the caller overwrites completely.
//!
//! A chunk is too large for the allocator's fast paths, and safe code must initialize new memory
//! before writing to it. The pool therefore retains the most recently released buffers, which are
//! also likely to be in the CPU cache.

use std::ops::RangeInclusive;

use bytes::Bytes;
use parking_lot::Mutex;

/// The buffer lengths that are pooled: one full chunk, with or without its record header.
const POOLED_LENGTHS: RangeInclusive<usize> = 256 << 10..=257 << 10;
/// Maximum number of pooled buffers in the process.
const POOL_SIZE_MAX: usize = 16;

static POOL: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// A buffer with unspecified contents. It may hold another client's data, so **overwrite every
/// byte** before exposing it.
pub struct Scratch(Vec<u8>);

impl Scratch {
    /// Returns a buffer of `length` bytes.
    #[must_use]
    pub fn new(length: usize) -> Self {
        let mut bytes = match POOLED_LENGTHS.contains(&length) {
            true => POOL.lock().pop().unwrap_or_else(|| Vec::with_capacity(*POOLED_LENGTHS.end())),
            // `black_box` stops the compiler from turning this into a zeroed allocation, which the
            // kernel would supply page by page.
            false => std::hint::black_box(Vec::with_capacity(length)),
        };
        bytes.resize(length, 0);
        Self(bytes)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if POOLED_LENGTHS.contains(&self.0.len()) {
            let mut pool = POOL.lock();
            if pool.len() < POOL_SIZE_MAX {
                pool.push(std::mem::take(&mut self.0));
            }
        }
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
        Self::from_owner(written)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{POOL, POOL_SIZE_MAX, POOLED_LENGTHS, Scratch};

    #[test]
    fn referenced_buffer_is_not_reused_and_pool_is_bounded() {
        let (chunk, record) = (*POOLED_LENGTHS.start(), POOLED_LENGTHS.start() + 48);
        let filled = |length, byte| {
            let mut scratch = Scratch::new(length);
            scratch.as_mut().fill(byte);
            Bytes::from(scratch)
        };
        let held = filled(record, 1).slice(48..);

        for length in [record, chunk, record, 7, 0, 3 * chunk] {
            let many: Vec<Bytes> = (0..2 * POOL_SIZE_MAX).map(|_| filled(length, 2)).collect();
            assert!(many.iter().all(|bytes| bytes.len() == length));
        }

        assert!(held == vec![1; chunk]);
        assert!(POOL.lock().len() <= POOL_SIZE_MAX);
    }
}
