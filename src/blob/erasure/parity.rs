//! The computation of all parity chunks of a stripe in one pass over its data, with AVX2.
//!
//! The Reed-Solomon crate passes over a data chunk and a parity chunk for each element of its
//! matrix. This module takes the field and the matrix from that crate, so the bytes are the same.
//! It multiplies with one table for each half of a byte (Plank, Greenan and Miller, "Screaming Fast
//! Galois Field Arithmetic Using Intel SIMD Instructions").

use bytes::Bytes;
use reed_solomon_erasure::ReedSolomon;
use reed_solomon_erasure::galois_8::{Field, mul};

use quorate_base::types::PooledBuffer;

/// The bytes of each chunk that one step processes, which is one cache line.
const BLOCK: usize = 64;

/// The products of one matrix element with each low half and with each high half of a byte.
type Products = [[u8; 16]; 2];

/// A function that overwrites each whole block of the parity chunks with the sum for the data chunks
/// that contain the whole block. The elements are in the order of [`ParityMatrix::elements`].
type MultiplyBlocks = fn(&[Products], &[Bytes], &mut [PooledBuffer]);

/// The parity rows of a code's matrix.
pub(super) struct ParityMatrix {
    /// The elements by column: those for the first data chunk come first.
    elements: Vec<Products>,
    multiply_blocks: MultiplyBlocks,
}

impl ParityMatrix {
    /// Obtains the matrix of `coder` by encoding the unit vectors. Returns `None` if this CPU lacks
    /// AVX2.
    pub(super) fn of(coder: &ReedSolomon<Field>) -> Option<Self> {
        let (data, parity) = (coder.data_shard_count(), coder.parity_shard_count());
        let unit = |row| (0..data).map(|column| u8::from(row == column)).collect();
        let units: Vec<Vec<u8>> = (0..data).map(unit).collect();
        let mut rows = vec![vec![0; data]; parity];
        coder.encode_sep(&units, &mut rows).ok()?;
        Self::from_rows(&rows)
    }

    /// Creates a matrix from up to four rows of equal length. Returns `None` if this CPU lacks AVX2.
    pub(super) fn from_rows(rows: &[Vec<u8>]) -> Option<Self> {
        let (multiply_blocks, data) = (simd_multiplier(rows.len())?, rows.first()?.len());
        let by_column = (0..data).flat_map(|column| rows.iter().map(move |row| row[column]));
        Some(Self { elements: by_column.map(products).collect(), multiply_blocks })
    }

    /// Overwrites all parity chunks, which must be as long as the longest chunk of `data`. Short or
    /// missing data chunks are treated as zero-padded.
    pub(super) fn encode(&self, data: &[Bytes], parity: &mut [PooledBuffer]) {
        (self.multiply_blocks)(&self.elements, data, parity);
        for chunk in parity.iter_mut() {
            chunk.as_chunks_mut::<BLOCK>().1.fill(0);
        }
        for (chunk, column) in data.iter().zip(self.elements.chunks(parity.len())) {
            let rest = chunk.as_chunks::<BLOCK>().1;
            for (sums, [low, high]) in parity.iter_mut().zip(column) {
                for (sum, byte) in sums[chunk.len() - rest.len()..].iter_mut().zip(rest) {
                    *sum ^= low[usize::from(byte & 15)] ^ high[usize::from(byte >> 4)];
                }
            }
        }
    }
}

fn products(element: u8) -> Products {
    [0, 4].map(|shift| std::array::from_fn(|half| mul(element, (half as u8) << shift)))
}

#[cfg(not(target_arch = "x86_64"))]
const fn simd_multiplier(_rows: usize) -> Option<MultiplyBlocks> {
    None
}

/// Returns the function for `rows` parity chunks, if this CPU supports one.
#[cfg(target_arch = "x86_64")]
#[expect(unsafe_code, reason = "one pass computes 8+4 for 10 MiB in 1.8 ms instead of 5.8 ms")]
fn simd_multiplier(rows: usize) -> Option<MultiplyBlocks> {
    // SAFETY: a function is returned only if the CPU supports AVX2.
    let by_rows: [MultiplyBlocks; 4] = [
        |elements, data, parity| unsafe { avx2::multiply_blocks::<1>(elements, data, parity) },
        |elements, data, parity| unsafe { avx2::multiply_blocks::<2>(elements, data, parity) },
        |elements, data, parity| unsafe { avx2::multiply_blocks::<3>(elements, data, parity) },
        |elements, data, parity| unsafe { avx2::multiply_blocks::<4>(elements, data, parity) },
    ];
    by_rows.get(rows.checked_sub(1)?).copied().filter(|_| is_x86_feature_detected!("avx2"))
}

#[cfg(target_arch = "x86_64")]
#[expect(unsafe_code, reason = "one pass computes 8+4 for 10 MiB in 1.8 ms instead of 5.8 ms")]
mod avx2 {
    use std::arch::x86_64::{
        __m128i, __m256i, _mm256_and_si256, _mm256_broadcastsi128_si256, _mm256_set1_epi8,
        _mm256_setzero_si256, _mm256_shuffle_epi8, _mm256_srli_epi64, _mm256_xor_si256,
    };
    use std::mem::transmute;

    use super::{BLOCK, Bytes, PooledBuffer, Products};

    #[target_feature(enable = "avx2")]
    pub(super) fn multiply_blocks<const ROWS: usize>(
        elements: &[Products],
        data: &[Bytes],
        parity: &mut [PooledBuffer],
    ) {
        let inputs = data.iter().map(|chunk| chunk.as_chunks::<BLOCK>().0);
        let inputs: Vec<_> = inputs.zip(elements.as_chunks::<ROWS>().0).collect();
        let mut outputs: Vec<_> = parity.iter_mut().map(|it| it.as_chunks_mut().0).collect();
        for at in 0..outputs.first().map_or(0, |blocks| blocks.len()) {
            let mut sums = [[_mm256_setzero_si256(); 2]; ROWS];
            for (blocks, column) in &inputs {
                if let Some(block) = blocks.get(at) {
                    add_products(&mut sums, column, block);
                }
            }
            for (sum, blocks) in sums.iter().zip(&mut outputs) {
                // SAFETY: every bit pattern is valid for both types.
                blocks[at] = unsafe { transmute::<[__m256i; 2], [u8; BLOCK]>(*sum) };
            }
        }
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    fn add_products<const ROWS: usize>(
        sums: &mut [[__m256i; 2]; ROWS],
        column: &[Products; ROWS],
        block: &[u8; BLOCK],
    ) {
        // SAFETY: every bit pattern is valid for both types.
        let [front, back] = unsafe { transmute::<[u8; BLOCK], [__m256i; 2]>(*block) };
        let (front, back) = (halves(front), halves(back));
        for (sum, products) in sums.iter_mut().zip(column) {
            // SAFETY: as above.
            let [low, high] = unsafe { transmute::<Products, [__m128i; 2]>(*products) };
            let tables = [_mm256_broadcastsi128_si256(low), _mm256_broadcastsi128_si256(high)];
            sum[0] = _mm256_xor_si256(sum[0], look_up(tables, front));
            sum[1] = _mm256_xor_si256(sum[1], look_up(tables, back));
        }
    }

    /// Returns the low and the high half of each byte.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn halves(bytes: __m256i) -> [__m256i; 2] {
        let mask = _mm256_set1_epi8(15);
        [_mm256_and_si256(bytes, mask), _mm256_and_si256(_mm256_srli_epi64::<4>(bytes), mask)]
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    fn look_up(tables: [__m256i; 2], [low, high]: [__m256i; 2]) -> __m256i {
        _mm256_xor_si256(_mm256_shuffle_epi8(tables[0], low), _mm256_shuffle_epi8(tables[1], high))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{ProptestConfig, any, prop_assert_eq, proptest};

    use super::{Bytes, Field, ParityMatrix, PooledBuffer, ReedSolomon, simd_multiplier};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn one_pass_computes_the_same_bytes_as_the_crate(
            data in 2_usize..=16,
            rows in 1_usize..=4,
            chunks in vec(vec(any::<u8>(), 1..300), 1..=16),
        ) {
            let coder = ReedSolomon::<Field>::new(data, rows).unwrap();
            let chunks: Vec<Bytes> = chunks.into_iter().take(data).map(Bytes::from).collect();
            let length = chunks.iter().map(Bytes::len).max().unwrap();
            let mut padded = vec![vec![0; length]; data];
            for (padded, chunk) in padded.iter_mut().zip(&chunks) {
                padded[..chunk.len()].copy_from_slice(chunk);
            }
            let mut expected = vec![vec![0; length]; rows];
            coder.encode_sep(&padded, &mut expected).unwrap();
            let mut parity: Vec<_> = (0..rows).map(|_| PooledBuffer::take(length)).collect();
            parity.iter_mut().for_each(|chunk| chunk.fill(0xaa));

            let matrix = ParityMatrix::of(&coder);

            prop_assert_eq!(matrix.is_some(), simd_multiplier(rows).is_some());
            if let Some(matrix) = matrix {
                matrix.encode(&chunks, &mut parity);
                prop_assert_eq!(parity.iter().map(|it| it.to_vec()).collect::<Vec<_>>(), expected);
            }
        }
    }
}
