//! MurmurHash3 (x64, 128 bits, seed 0) for byte slices. Index shards, Merkle trees and digests
//! depend on it, so its output must never change.
//!
//! Ring tokens are computed with the `murmur3` crate. That crate reads its input through `Read`,
//! and is three to four times slower on an object record. That matters because one listing page
//! hashes thousands of records. The tests check this implementation against the crate.
//!
//! Source: Austin Appleby's `MurmurHash3_x64_128`, which is in the public domain.

const C1: u64 = 0x87c3_7b91_1142_53d5;
const C2: u64 = 0x4cf5_ad43_2745_937f;

/// Computes the 128-bit hash of `bytes`.
#[must_use]
pub fn murmur128(bytes: &[u8]) -> u128 {
    let (blocks, tail) = bytes.as_chunks::<16>();
    let (mut low, mut high) = (0_u64, 0_u64);
    for block in blocks {
        let [first, second] = mix_block(*block);
        low = mix_state((low ^ first).rotate_left(27), high).wrapping_add(0x52dc_e729);
        high = mix_state((high ^ second).rotate_left(31), low).wrapping_add(0x3849_5ab5);
    }
    let mut last = [0; 16];
    last[..tail.len()].copy_from_slice(tail);
    let ([first, second], length) = (mix_block(last), bytes.len() as u64);
    let [low, high] = cross_add([low ^ first ^ length, high ^ second ^ length]);
    let [low, high] = cross_add([avalanche(low), avalanche(high)]);
    (u128::from(high) << 64) | u128::from(low)
}

fn mix_block(block: [u8; 16]) -> [u64; 2] {
    let half = |at: usize| u64::from_le_bytes(block.as_chunks().0[at]);
    [
        half(0).wrapping_mul(C1).rotate_left(31).wrapping_mul(C2),
        half(1).wrapping_mul(C2).rotate_left(33).wrapping_mul(C1),
    ]
}

const fn mix_state(half: u64, other: u64) -> u64 {
    half.wrapping_add(other).wrapping_mul(5)
}

const fn cross_add([low, high]: [u64; 2]) -> [u64; 2] {
    let low = low.wrapping_add(high);
    [low, high.wrapping_add(low)]
}

const fn avalanche(mut half: u64) -> u64 {
    half = (half ^ (half >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    half = (half ^ (half >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    half ^ (half >> 33)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::murmur128;

    proptest! {
        #[test]
        fn matches_murmur3_crate_for_all_lengths(
            bytes in prop::collection::vec(any::<u8>(), 100),
        ) {
            for length in 0..=bytes.len() {
                let expected = murmur3::murmur3_x64_128(&mut &bytes[..length], 0).unwrap();

                prop_assert_eq!(murmur128(&bytes[..length]), expected);
            }
        }
    }
}
