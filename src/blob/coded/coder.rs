//! Reed-Solomon codes over chunks: only this file and `kernel.rs` know the crate that computes them.
//!
//! Which parity belongs to which data is a stored format: the field is GF(2^8) with the polynomial 0x11d, the matrix
//! Vandermonde's, made systematic (Plank and Ding, "Note: Correction to the 1997 Tutorial on Reed-Solomon Coding").
//! The vectors in the tests below pin both.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::store::Scratch;
use crate::types::Code;

use super::kernel::Kernel;

/// Each has its matrices, which take longer to compute than a stripe.
static CODERS: LazyLock<Mutex<BTreeMap<Code, Arc<Kernel>>>> = LazyLock::new(Mutex::default);

/// Chunks that cannot be coded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("chunks cannot be coded {code}: {reason}")]
pub(super) struct Uncodable {
    code: Code,
    reason: String,
}

fn coder(code: Code) -> Result<Arc<Kernel>, Uncodable> {
    let mut coders = CODERS.lock();
    if let Some(coder) = coders.get(&code) {
        return Ok(Arc::clone(coder));
    }
    let coder = Kernel::new(code);
    let coder = Arc::new(coder.map_err(|error| uncodable(code, &error))?);
    coders.insert(code, Arc::clone(&coder));
    Ok(coder)
}

fn uncodable(code: Code, reason: &dyn std::fmt::Display) -> Uncodable {
    Uncodable { code, reason: reason.to_string() }
}

/// As many bytes as `length`, with zeros behind the chunk's own.
fn padded(chunk: &[u8], length: usize) -> Vec<u8> {
    let mut whole = Vec::with_capacity(length);
    whole.extend_from_slice(chunk);
    whole.resize(length, 0);
    whole
}

/// The parity of a stripe, in the order of its fragments, each as long as the longest chunk of `data`. Chunks that are
/// short or missing at the end count as if zeros followed.
pub(super) fn parity_of(code: Code, data: &[Bytes]) -> Result<Vec<Bytes>, Uncodable> {
    let length = data.iter().map(Bytes::len).max().unwrap_or_default();
    if length == 0 || data.len() > code.data() {
        return Err(uncodable(code, &format!("{} chunks of {length} bytes", data.len())));
    }
    // `encode_sep` writes all of them over.
    let mut parity: Vec<Scratch> = (0..code.parity()).map(|_| Scratch::new(length)).collect();
    let is_full = data.len() == code.data() && data.iter().all(|chunk| chunk.len() == length);
    let encoded = if is_full {
        coder(code)?.encode_sep(data, &mut parity)
    } else {
        let missing = (data.len()..code.data()).map(|_| padded(&[], length));
        let data: Vec<Vec<u8>> =
            data.iter().map(|chunk| padded(chunk, length)).chain(missing).collect();
        coder(code)?.encode_sep(&data, &mut parity)
    };
    encoded.map_err(|error| uncodable(code, &error))?;
    Ok(parity.into_iter().map(Bytes::from).collect())
}

/// All chunks of a stripe, data first: `lengths` says how long each is, and `chunks` has any [`Code::data`] of them,
/// counting those of no length.
pub(super) fn rebuilt(
    code: Code,
    chunks: &[Option<Bytes>],
    lengths: &[usize],
) -> Result<Vec<Bytes>, Uncodable> {
    let length = lengths.iter().copied().max().unwrap_or_default();
    if chunks.len() != code.fragments() || lengths.len() != chunks.len() || length == 0 {
        return Err(uncodable(code, &format!("{} chunks of {length} bytes", chunks.len())));
    }
    let known = |(chunk, own): (&Option<Bytes>, &usize)| match chunk {
        Some(chunk) => Some(padded(chunk, length)),
        None if *own == 0 => Some(padded(&[], length)),
        None => None,
    };
    let mut whole: Vec<Option<Vec<u8>>> = chunks.iter().zip(lengths).map(known).collect();
    coder(code)?.reconstruct(&mut whole).map_err(|error| uncodable(code, &error))?;
    let cut = |(chunk, own): (Option<Vec<u8>>, &usize)| {
        let mut chunk = chunk.unwrap_or_default();
        chunk.truncate(*own);
        Bytes::from(chunk)
    };
    Ok(whole.into_iter().zip(lengths).map(cut).collect())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{parity_of, rebuilt};
    use crate::types::Code;

    fn code(data: u8, parity: u8) -> Code {
        Code::new(data, parity).unwrap()
    }

    /// Bytes that are easy to compute again: of chunk i byte j is 31 i + 7 j + 1, modulo 256.
    fn chunk(number: usize, length: usize) -> Bytes {
        (0..length).map(|at| u8::try_from((31 * number + 7 * at + 1) % 256).unwrap()).collect()
    }

    fn hex_of(chunks: &[Bytes]) -> Vec<String> {
        chunks.iter().map(hex::encode).collect()
    }

    #[test]
    fn parity_is_what_was_stored_before() {
        let stripe = |data| (0..data).map(|number| chunk(number, 8)).collect::<Vec<_>>();

        assert_eq!(hex_of(&parity_of(code(2, 1), &stripe(2)).unwrap()), PARITY_2_1);
        assert_eq!(hex_of(&parity_of(code(4, 2), &stripe(4)).unwrap()), PARITY_4_2);
        assert_eq!(hex_of(&parity_of(code(10, 4), &stripe(10)).unwrap()), PARITY_10_4);
        assert_eq!(hex_of(&parity_of(code(16, 4), &stripe(16)).unwrap()), PARITY_16_4);
    }

    const PARITY_2_1: [&str; 1] = ["43564d505feae9f4"];
    const PARITY_4_2: [&str; 2] = ["f9248bd2813047e3", "4523aae9a06801ef"];
    const PARITY_10_4: [&str; 4] =
        ["0b174524e32a0ebc", "8cb464cec271ef8e", "8c3b832af68e5770", "8c4ba2a0d7c736ba"];
    const PARITY_16_4: [&str; 4] =
        ["cfcaea2479f0f130", "fe52cbd858971d84", "bf0ba81954106955", "8fb9899c751c22b0"];

    /// Multiplication in the field, by its definition.
    fn product(mut one: u8, mut other: u8) -> u8 {
        let mut sum = 0;
        while other > 0 {
            sum ^= if other & 1 == 1 { one } else { 0 };
            one = (one << 1) ^ if one & 0x80 != 0 { 0x1d } else { 0 };
            other >>= 1;
        }
        sum
    }

    /// The matrix is told by stripes of one 1 among zeros, and parity is linear in it.
    #[test]
    fn parity_is_a_product_with_a_matrix_over_the_field() {
        let code = code(4, 2);
        let column = |number: usize| {
            let unit =
                (0..4).map(|row| Bytes::from(vec![u8::from(row == number)])).collect::<Vec<_>>();
            parity_of(code, &unit).unwrap().iter().map(|chunk| chunk[0]).collect::<Vec<u8>>()
        };
        let matrix: Vec<Vec<u8>> = (0..4).map(column).collect();
        let data: Vec<Bytes> = (0..4).map(|number| chunk(number, 300)).collect();

        let parity = parity_of(code, &data).unwrap();

        for (row, parity) in parity.iter().enumerate() {
            for at in 0..300 {
                let terms = (0..4).map(|number| product(matrix[number][row], data[number][at]));
                assert_eq!(parity[at], terms.fold(0, |sum, term| sum ^ term));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_chunks_that_are_as_many_as_the_data_bring_all_back(
            data in 2_u8..=16,
            parity in 1_u8..=4,
            present in 1_usize..=16,
            last in 1_usize..=40,
            lost in proptest::collection::vec(any::<prop::sample::Index>(), 4),
        ) {
            let code = code(data, parity);
            let present = present.min(code.data());
            // The last stripe: some chunks are missing, the last that is there may be short.
            let length = |number: usize| if number + 1 < present || present == 1 { 40 } else { last };
            let chunks: Vec<Bytes> = (0..present).map(|it| chunk(it, length(it))).collect();
            let longest = chunks[0].len();
            let mut lengths: Vec<usize> = chunks.iter().map(Bytes::len).collect();
            lengths.resize(code.data(), 0);
            lengths.resize(code.fragments(), longest);
            let mut whole = chunks.clone();
            whole.resize(code.data(), Bytes::new());
            whole.extend(parity_of(code, &chunks).unwrap());

            let mut known: Vec<Option<Bytes>> = whole.iter().cloned().map(Some).collect();
            for index in &lost[..code.parity()] {
                known[index.index(code.fragments())] = None;
            }

            prop_assert_eq!(rebuilt(code, &known, &lengths).unwrap(), whole);
        }
    }

    #[test]
    fn too_few_chunks_are_an_error() {
        let code = code(4, 2);
        let known = [Some(chunk(0, 8)), None, None, None, Some(chunk(4, 8)), Some(chunk(5, 8))];

        assert!(rebuilt(code, &known, &[8; 6]).is_err());
        assert!(rebuilt(code, &known[..5], &[8; 5]).is_err());
        assert!(parity_of(code, &[]).is_err());
        assert!(
            parity_of(code, &[chunk(0, 8), chunk(1, 8), chunk(2, 8), chunk(3, 8), chunk(4, 8)])
                .is_err()
        );
    }
}
