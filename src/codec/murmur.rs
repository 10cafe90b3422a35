//! MurmurHash3 (x64, 128 bits, seed 0) of bytes in memory. Places, digests and trees are made of it, so it never changes.

/// The hash of `bytes`.
#[must_use]
pub fn murmur128(mut bytes: &[u8]) -> u128 {
    // Reading from memory cannot fail.
    murmur3::murmur3_x64_128(&mut bytes, 0).unwrap_or_default()
}
