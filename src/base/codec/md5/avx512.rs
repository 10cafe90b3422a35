//! MD5 compression function for sixteen inputs, with AVX-512.

use std::arch::x86_64::{
    __m512i, _mm512_add_epi32, _mm512_rol_epi32, _mm512_set1_epi32, _mm512_shuffle_i32x4,
    _mm512_ternarylogic_epi32, _mm512_unpackhi_epi32, _mm512_unpackhi_epi64, _mm512_unpacklo_epi32,
    _mm512_unpacklo_epi64,
};
use std::mem::transmute;

use super::compression::{
    BLOCK, CompressLanes, LaneInputs, State, WIDE_LANES, sines, steps, word_index,
};

/// Returns the compression function, if this CPU supports it.
pub(super) fn compressor() -> Option<CompressLanes<WIDE_LANES>> {
    // SAFETY: the function is returned only if the CPU supports AVX-512.
    let compressor: CompressLanes<WIDE_LANES> = |state, inputs| unsafe { compress(state, inputs) };
    is_x86_feature_detected!("avx512f").then_some(compressor)
}

#[target_feature(enable = "avx512f")]
fn compress(state: &mut [State; WIDE_LANES], inputs: LaneInputs<'_, WIDE_LANES>) {
    // SAFETY: every bit pattern is valid for both types.
    let gather = |index: usize| unsafe {
        transmute::<[u32; WIDE_LANES], __m512i>(state.map(|lane| lane[index]))
    };
    let [mut a, mut b, mut c, mut d] = [gather(0), gather(1), gather(2), gather(3)];
    let sines = sines();
    for block in 0..inputs[0].len() {
        let (before, input) = ([a, b, c, d], load_words(&inputs, block));
        macro_rules! step {
            ($a:ident, $b:ident, $c:ident, $d:ident, $round:literal, $step:expr, $shift:literal) => {
                let word = input[const { word_index($step) }];
                let sine = _mm512_set1_epi32(sines[$step].cast_signed());
                let early = _mm512_add_epi32($a, _mm512_add_epi32(word, sine));
                let mixed = _mm512_ternarylogic_epi32::<{ TRUTH_TABLES[$round] }>($b, $c, $d);
                let sum = _mm512_add_epi32(early, mixed);
                $a = _mm512_add_epi32(_mm512_rol_epi32::<$shift>(sum), $b);
            };
        }
        steps!(step, a, b, c, d);
        (a, b) = (_mm512_add_epi32(a, before[0]), _mm512_add_epi32(b, before[1]));
        (c, d) = (_mm512_add_epi32(c, before[2]), _mm512_add_epi32(d, before[3]));
    }
    // SAFETY: every bit pattern is valid for both types.
    let words = unsafe { transmute::<[__m512i; 4], [[u32; WIDE_LANES]; 4]>([a, b, c, d]) };
    *state = std::array::from_fn(|lane| words.map(|all| all[lane]));
}

/// The round functions F, G, H and I. Bit `4b + 2c + d` is the result for the bits `b`, `c` and `d`.
const TRUTH_TABLES: [i32; 4] = [0xca, 0xe4, 0x96, 0x39];

/// Loads the words of a block. Each vector holds the same word from all lanes.
#[inline]
#[target_feature(enable = "avx512f")]
fn load_words(inputs: &LaneInputs<'_, WIDE_LANES>, block: usize) -> [__m512i; 16] {
    let (a, b) = (load_four(inputs, 0, block), load_four(inputs, 4, block));
    let (c, d) = (load_four(inputs, 8, block), load_four(inputs, 12, block));
    let [w0, w4, w8, w12] = transpose_quarters([a[0], b[0], c[0], d[0]]);
    let [w1, w5, w9, w13] = transpose_quarters([a[1], b[1], c[1], d[1]]);
    let [w2, w6, w10, w14] = transpose_quarters([a[2], b[2], c[2], d[2]]);
    let [w3, w7, w11, w15] = transpose_quarters([a[3], b[3], c[3], d[3]]);
    [w0, w1, w2, w3, w4, w5, w6, w7, w8, w9, w10, w11, w12, w13, w14, w15]
}

/// Loads a block of four lanes, and transposes the 4x4 word matrix in each 128-bit quarter.
#[inline]
#[target_feature(enable = "avx512f")]
fn load_four(inputs: &LaneInputs<'_, WIDE_LANES>, first: usize, block: usize) -> [__m512i; 4] {
    let row = |lane: usize| inputs[first + lane][block];
    let rows = [row(0), row(1), row(2), row(3)];
    // SAFETY: every bit pattern is valid for both types.
    let [a, b, c, d] = unsafe { transmute::<[[u8; BLOCK]; 4], [__m512i; 4]>(rows) };
    let (front_ab, front_cd) = (_mm512_unpacklo_epi32(a, b), _mm512_unpacklo_epi32(c, d));
    let (back_ab, back_cd) = (_mm512_unpackhi_epi32(a, b), _mm512_unpackhi_epi32(c, d));
    [
        _mm512_unpacklo_epi64(front_ab, front_cd),
        _mm512_unpackhi_epi64(front_ab, front_cd),
        _mm512_unpacklo_epi64(back_ab, back_cd),
        _mm512_unpackhi_epi64(back_ab, back_cd),
    ]
}

/// Transposes the 4x4 matrix of 128-bit quarters.
#[inline]
#[target_feature(enable = "avx512f")]
fn transpose_quarters([a, b, c, d]: [__m512i; 4]) -> [__m512i; 4] {
    let (front_ab, back_ab) =
        (_mm512_shuffle_i32x4::<0x44>(a, b), _mm512_shuffle_i32x4::<0xee>(a, b));
    let (front_cd, back_cd) =
        (_mm512_shuffle_i32x4::<0x44>(c, d), _mm512_shuffle_i32x4::<0xee>(c, d));
    [
        _mm512_shuffle_i32x4::<0x88>(front_ab, front_cd),
        _mm512_shuffle_i32x4::<0xdd>(front_ab, front_cd),
        _mm512_shuffle_i32x4::<0x88>(back_ab, back_cd),
        _mm512_shuffle_i32x4::<0xdd>(back_ab, back_cd),
    ]
}
