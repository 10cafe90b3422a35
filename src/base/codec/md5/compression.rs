//! MD5 compression function (RFC 1321, §3.4), in a scalar version and a SIMD version for eight
//! inputs.
//!
//! Each step depends on the previous one, so a single input leaves most of the CPU's execution
//! units idle. Hashing eight inputs in SIMD lanes takes only slightly longer than hashing one.

/// Size of a block, in bytes.
pub(super) const BLOCK: usize = 64;

/// Number of inputs that are compressed in parallel with AVX2, and with AVX-512.
pub(super) const LANES: usize = 8;
pub(super) const WIDE_LANES: usize = 16;

/// The four-word state that is carried between blocks.
pub(super) type State = [u32; 4];

/// The initial state (§3.3).
pub(super) const INITIAL_STATE: State = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];

/// The table T from §3.4.
#[rustfmt::skip]
const SINES: [u32; 64] = [
    0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee, 0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
    0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be, 0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa, 0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
    0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed, 0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c, 0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
    0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05, 0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039, 0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
    0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1, 0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
];

/// Returns the table of constants through an optimization barrier. The compiler would otherwise add
/// the constants last, which lengthens the dependency chain between steps.
pub(super) fn sines() -> &'static [u32; 64] {
    std::hint::black_box(&SINES)
}

/// Returns the index of the block word that `step` uses.
pub(super) const fn word_index(step: usize) -> usize {
    [step, 5 * step + 1, 3 * step + 5, 7 * step][step / 16] % 16
}

/// Expands to the 64 steps, each as `$step!(a, b, c, d, round, number, shift)`.
macro_rules! steps {
    ($step:ident, $a:ident, $b:ident, $c:ident, $d:ident) => {
        steps!($step, $a, $b, $c, $d; 0, [0, 4, 8, 12], [7, 12, 17, 22]);
        steps!($step, $a, $b, $c, $d; 1, [16, 20, 24, 28], [5, 9, 14, 20]);
        steps!($step, $a, $b, $c, $d; 2, [32, 36, 40, 44], [4, 11, 16, 23]);
        steps!($step, $a, $b, $c, $d; 3, [48, 52, 56, 60], [6, 10, 15, 21]);
    };
    ($step:ident, $a:ident, $b:ident, $c:ident, $d:ident;
     $round:literal, [$($first:literal),*], [$one:literal, $two:literal, $three:literal, $four:literal]) => {$(
        $step!($a, $b, $c, $d, $round, $first, $one);
        $step!($d, $a, $b, $c, $round, $first + 1, $two);
        $step!($c, $d, $a, $b, $round, $first + 2, $three);
        $step!($b, $c, $d, $a, $round, $first + 3, $four);
    )*};
}
#[cfg(target_arch = "x86_64")]
pub(super) use steps;

/// Compresses `blocks` of one input into its state.
pub(super) fn compress(state: &mut State, blocks: &[[u8; BLOCK]]) {
    let ([mut a, mut b, mut c, mut d], sines) = (*state, sines());
    for block in blocks {
        let (before, input) = ([a, b, c, d], block.as_chunks::<4>().0);
        // `b` is the result of the previous step, so each sum uses it as late as possible.
        macro_rules! step {
            ($a:ident, $b:ident, $c:ident, $d:ident, $round:literal, $step:expr, $shift:literal) => {
                let word = u32::from_le_bytes(input[const { word_index($step) }]);
                let early = $a.wrapping_add(word).wrapping_add(sines[$step]);
                let sum = match $round {
                    0 => early.wrapping_add($d ^ ($b & ($c ^ $d))),
                    1 => early.wrapping_add($c & !$d).wrapping_add($b & $d),
                    2 => early.wrapping_add($b ^ ($c ^ $d)),
                    _ => early.wrapping_add($c ^ ($b | !$d)),
                };
                $a = sum.rotate_left($shift).wrapping_add($b);
            };
        }
        steps!(step, a, b, c, d);
        (a, b) = (a.wrapping_add(before[0]), b.wrapping_add(before[1]));
        (c, d) = (c.wrapping_add(before[2]), d.wrapping_add(before[3]));
    }
    *state = [a, b, c, d];
}

/// The input blocks of each lane. All lanes must have the same number of blocks.
pub(super) type LaneInputs<'a, const N: usize = LANES> = [&'a [[u8; BLOCK]]; N];

/// Function that compresses the blocks of all lanes into their states.
pub(super) type CompressLanes<const N: usize = LANES> = fn(&mut [State; N], LaneInputs<'_, N>);

/// Returns the compression function for [`WIDE_LANES`] inputs, if this CPU supports one.
pub(super) fn wide_compressor() -> Option<CompressLanes<WIDE_LANES>> {
    #[cfg(target_arch = "x86_64")]
    return super::avx512::compressor();
    #[cfg(not(target_arch = "x86_64"))]
    None
}

/// Returns the SIMD compression function, if this CPU supports one.
#[cfg(not(target_arch = "x86_64"))]
pub(super) fn simd_compressor() -> Option<CompressLanes> {
    None
}

/// Returns the SIMD compression function, if this CPU supports one.
#[cfg(target_arch = "x86_64")]
#[expect(
    unsafe_code,
    reason = "calling a target_feature function is unsafe, and AVX2 hashes eight inputs in the time \
         of one"
)]
pub(super) fn simd_compressor() -> Option<CompressLanes> {
    // SAFETY: the function is returned only if the CPU supports AVX2.
    let compressor: CompressLanes = |state, inputs| unsafe { avx2::compress(state, inputs) };
    is_x86_feature_detected!("avx2").then_some(compressor)
}

#[cfg(target_arch = "x86_64")]
mod avx2 {
    use std::arch::x86_64::{
        __m256i, _mm256_add_epi32, _mm256_and_si256, _mm256_extract_epi32, _mm256_or_si256,
        _mm256_permute2x128_si256, _mm256_set1_epi32, _mm256_setr_epi32, _mm256_setr_epi64x,
        _mm256_slli_epi32, _mm256_srli_epi32, _mm256_unpackhi_epi32, _mm256_unpackhi_epi64,
        _mm256_unpacklo_epi32, _mm256_unpacklo_epi64, _mm256_xor_si256,
    };

    use super::{LANES, LaneInputs, State, sines, word_index};

    #[target_feature(enable = "avx2")]
    pub(super) fn compress(state: &mut [State; LANES], inputs: LaneInputs<'_>) {
        let (mut a, mut b) = (gather(state, 0), gather(state, 1));
        let (mut c, mut d) = (gather(state, 2), gather(state, 3));
        let sines = sines();
        for block in 0..inputs[0].len() {
            let before = [a, b, c, d];
            let input = [load_words(&inputs, block, 0), load_words(&inputs, block, 1)];
            macro_rules! step {
                ($a:ident, $b:ident, $c:ident, $d:ident, $round:literal, $step:expr, $shift:literal) => {
                    let word =
                        input[const { word_index($step) / 8 }][const { word_index($step) % 8 }];
                    let sine = _mm256_set1_epi32(sines[$step].cast_signed());
                    let early = _mm256_add_epi32($a, _mm256_add_epi32(word, sine));
                    let sum = _mm256_add_epi32(early, round_function::<$round>($b, $c, $d));
                    let high = _mm256_slli_epi32::<$shift>(sum);
                    let low = _mm256_srli_epi32::<{ 32 - $shift }>(sum);
                    $a = _mm256_add_epi32(_mm256_or_si256(high, low), $b);
                };
            }
            steps!(step, a, b, c, d);
            (a, b) = (_mm256_add_epi32(a, before[0]), _mm256_add_epi32(b, before[1]));
            (c, d) = (_mm256_add_epi32(c, before[2]), _mm256_add_epi32(d, before[3]));
        }
        for (index, all) in [a, b, c, d].into_iter().enumerate() {
            scatter(all, state, index);
        }
    }

    /// Computes the round function F, G, H or I.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn round_function<const ROUND: u8>(b: __m256i, c: __m256i, d: __m256i) -> __m256i {
        match ROUND {
            0 => _mm256_xor_si256(d, _mm256_and_si256(b, _mm256_xor_si256(c, d))),
            1 => _mm256_xor_si256(c, _mm256_and_si256(d, _mm256_xor_si256(b, c))),
            2 => _mm256_xor_si256(b, _mm256_xor_si256(c, d)),
            _ => {
                _mm256_xor_si256(c, _mm256_or_si256(b, _mm256_xor_si256(d, _mm256_set1_epi32(-1))))
            }
        }
    }

    /// Loads the eight words of one `half` of a block. Each vector holds the same word from all
    /// lanes.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn load_words(inputs: &LaneInputs<'_>, block: usize, half: usize) -> [__m256i; 8] {
        let row = |lane: usize| {
            let eights = &inputs[lane][block].as_chunks::<8>().0[4 * half..];
            let at = |index: usize| i64::from_le_bytes(eights[index]);
            _mm256_setr_epi64x(at(0), at(1), at(2), at(3))
        };
        let [one, other] = [[row(0), row(1), row(2), row(3)], [row(4), row(5), row(6), row(7)]];
        let (one, other) = (transpose(one), transpose(other));
        let low = |index: usize| _mm256_permute2x128_si256::<0x20>(one[index], other[index]);
        let high = |index: usize| _mm256_permute2x128_si256::<0x31>(one[index], other[index]);
        [low(0), low(1), low(2), low(3), high(0), high(1), high(2), high(3)]
    }

    /// Transposes the 4x4 word matrix in each 128-bit half.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn transpose([a, b, c, d]: [__m256i; 4]) -> [__m256i; 4] {
        let (front_ab, front_cd) = (_mm256_unpacklo_epi32(a, b), _mm256_unpacklo_epi32(c, d));
        let (back_ab, back_cd) = (_mm256_unpackhi_epi32(a, b), _mm256_unpackhi_epi32(c, d));
        [
            _mm256_unpacklo_epi64(front_ab, front_cd),
            _mm256_unpackhi_epi64(front_ab, front_cd),
            _mm256_unpacklo_epi64(back_ab, back_cd),
            _mm256_unpackhi_epi64(back_ab, back_cd),
        ]
    }

    #[target_feature(enable = "avx2")]
    fn gather(state: &[State; LANES], index: usize) -> __m256i {
        let [a, b, c, d, e, f, g, h] = state.map(|lane| lane[index].cast_signed());
        _mm256_setr_epi32(a, b, c, d, e, f, g, h)
    }

    #[target_feature(enable = "avx2")]
    fn scatter(all: __m256i, state: &mut [State; LANES], index: usize) {
        macro_rules! to {
            ($($lane:literal)*) => {$(
                state[$lane][index] = _mm256_extract_epi32::<$lane>(all).cast_unsigned();
            )*};
        }
        to!(0 1 2 3 4 5 6 7);
    }
}
