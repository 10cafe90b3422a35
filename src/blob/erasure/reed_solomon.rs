//! Reed-Solomon encoding and decoding of chunks. Only this file, `kernel.rs` and `parity.rs` depend on
//! the Reed-Solomon crate.
//!
//! The parity computation is part of the stored format. The field is GF(2^8) with the polynomial
//! 0x11d, and the matrix is a Vandermonde matrix made systematic (Plank and Ding, "Note: Correction
//! to the 1997 Tutorial on Reed-Solomon Coding"). The test vectors below detect a change to the
//! field or the matrix.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use parking_lot::Mutex;

use quorate_base::types::{Code, PooledBuffer, SortedMap};

use super::kernel::Kernel;
use super::parity::ParityMatrix;

/// The cached coder for each code. Computing a coder's matrices takes longer than coding a stripe.
static CODERS: LazyLock<Mutex<SortedMap<Code, Arc<Kernel>>>> = LazyLock::new(Mutex::default);

/// An encoding or decoding failure.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot apply erasure code {code}: {reason}")]
pub(super) struct CodingError {
    code: Code,
    reason: String,
}

fn coder(code: Code) -> Result<Arc<Kernel>, CodingError> {
    let mut coders = CODERS.lock();
    if let Some(coder) = coders.get(&code) {
        return Ok(Arc::clone(coder));
    }
    let coder = Kernel::new(code);
    let coder = Arc::new(coder.map_err(|error| coding_error(code, &error))?);
    coders.insert(code, Arc::clone(&coder));
    Ok(coder)
}

fn coding_error(code: Code, reason: &dyn std::fmt::Display) -> CodingError {
    CodingError { code, reason: reason.to_string() }
}

/// Returns `chunk` padded with zeros to `length` bytes.
fn padded(chunk: &[u8], length: usize) -> Vec<u8> {
    let mut complete = Vec::with_capacity(length);
    complete.extend_from_slice(chunk);
    complete.resize(length, 0);
    complete
}

/// Computes the parity chunks of a stripe in fragment order. Each is as long as the longest chunk
/// of `data`. Short or missing chunks at the end are treated as zero-padded.
pub(super) fn encode_parity(code: Code, data: &[Bytes]) -> Result<Vec<Bytes>, CodingError> {
    let length = data.iter().map(Bytes::len).max().unwrap_or_default();
    if length == 0 || data.len() > code.data() {
        return Err(coding_error(
            code,
            &format!("invalid stripe (chunks: {}, chunk length: {length})", data.len()),
        ));
    }
    // The parity chunks are aligned like the data, so that they too are written without a copy.
    let offset = data.first().map_or(0, |chunk| chunk.as_ptr().addr());
    // Each encoder overwrites every byte of these buffers.
    let mut parity: Vec<_> =
        (0..code.parity()).map(|_| PooledBuffer::take_at(length, offset)).collect();
    let coder = coder(code)?;
    let is_full = data.len() == code.data() && data.iter().all(|chunk| chunk.len() == length);
    let encoded = if let Some(matrix) = coder.one_pass() {
        matrix.encode(data, &mut parity);
        Ok(())
    } else if is_full {
        coder.encode_sep(data, &mut parity)
    } else {
        let missing = (data.len()..code.data()).map(|_| padded(&[], length));
        let data: Vec<Vec<u8>> =
            data.iter().map(|chunk| padded(chunk, length)).chain(missing).collect();
        coder.encode_sep(&data, &mut parity)
    };
    encoded.map_err(|error| coding_error(code, &error))?;
    Ok(parity.into_iter().map(PooledBuffer::freeze).collect())
}

/// Returns the chunks of a stripe that have the `wanted` positions, and computes only those of them
/// that are missing. The data chunks come first in `chunks`, and `lengths` gives the length of each
/// chunk. At least [`Code::data`] chunks must be present, which includes those of length zero.
pub(super) fn reconstruct_chunks(
    code: Code,
    chunks: &[Option<Bytes>],
    lengths: &[usize],
    wanted: &[usize],
) -> Result<Vec<Bytes>, CodingError> {
    let length = lengths.iter().copied().max().unwrap_or_default();
    if chunks.len() != code.fragments() || lengths.len() != chunks.len() || length == 0 {
        return Err(coding_error(
            code,
            &format!("invalid stripe (chunks: {}, chunk length: {length})", chunks.len()),
        ));
    }
    let known = |(chunk, length): (&Option<Bytes>, &usize)| match chunk {
        Some(chunk) => Some(chunk.slice(..chunk.len().min(*length))),
        None => (*length == 0).then(Bytes::new),
    };
    let mut stripe: Vec<Option<Bytes>> = chunks.iter().zip(lengths).map(known).collect();
    let missing = (0..stripe.len()).filter(|at| stripe[*at].is_none() && wanted.contains(at));
    let missing: Vec<usize> = missing.collect();
    for (&at, mut chunk) in missing.iter().zip(compute_missing(code, &stripe, &missing, length)?) {
        chunk.truncate(lengths[at]);
        stripe[at] = Some(chunk.freeze());
    }
    let found: Option<Vec<Bytes>> = wanted.iter().map(|at| stripe.get(*at)?.clone()).collect();
    found.ok_or_else(|| coding_error(code, &"the stripe has no such chunk"))
}

/// Computes the `missing` chunks, padded to `length` bytes, from the first k chunks of `stripe`.
fn compute_missing(
    code: Code,
    stripe: &[Option<Bytes>],
    missing: &[usize],
    length: usize,
) -> Result<Vec<PooledBuffer>, CodingError> {
    if missing.is_empty() {
        return Ok(Vec::new());
    }
    // Each chunk is a linear combination of the inputs. Decoding a stripe whose inputs are the unit
    // vectors therefore yields the coefficients of every chunk.
    let (coder, mut inputs, mut rows) = (coder(code)?, Vec::new(), vec![None; stripe.len()]);
    let present =
        stripe.iter().zip(&mut rows).filter_map(|(chunk, row)| Some((chunk.clone()?, row)));
    for (chunk, row) in present.take(code.data()) {
        *row = Some((0..code.data()).map(|column| u8::from(column == inputs.len())).collect());
        inputs.push(chunk);
    }
    coder.reconstruct(&mut rows).map_err(|error| coding_error(code, &error))?;
    let rows: Vec<Vec<u8>> = missing.iter().filter_map(|at| rows[*at].take()).collect();
    // Both ways of multiplying overwrite every byte of these buffers.
    let mut outputs: Vec<_> = rows.iter().map(|_| PooledBuffer::take(length)).collect();
    match ParityMatrix::from_rows(&rows) {
        Some(matrix) => matrix.encode(&inputs, &mut outputs),
        None => {
            rows.iter().zip(&mut outputs).for_each(|(row, sum)| coder.combine(row, &inputs, sum))
        }
    }
    Ok(outputs)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{encode_parity, reconstruct_chunks};
    use quorate_base::types::Code;

    fn code(data: u8, parity: u8) -> Code {
        Code::new(data, parity).unwrap()
    }

    /// Returns a reproducible test chunk: byte j of chunk i is (31 i + 7 j + 1) mod 256.
    fn chunk(number: usize, length: usize) -> Bytes {
        (0..length).map(|at| u8::try_from((31 * number + 7 * at + 1) % 256).unwrap()).collect()
    }

    fn hex_of(chunks: &[Bytes]) -> Vec<String> {
        chunks.iter().map(hex::encode).collect()
    }

    #[test]
    fn parity_matches_the_stored_format_vectors() {
        let stripe = |data| (0..data).map(|number| chunk(number, 8)).collect::<Vec<_>>();

        assert_eq!(hex_of(&encode_parity(code(2, 1), &stripe(2)).unwrap()), PARITY_2_1);
        assert_eq!(hex_of(&encode_parity(code(4, 2), &stripe(4)).unwrap()), PARITY_4_2);
        assert_eq!(hex_of(&encode_parity(code(10, 4), &stripe(10)).unwrap()), PARITY_10_4);
        assert_eq!(hex_of(&encode_parity(code(16, 4), &stripe(16)).unwrap()), PARITY_16_4);
    }

    const PARITY_2_1: [&str; 1] = ["43564d505feae9f4"];
    const PARITY_4_2: [&str; 2] = ["f9248bd2813047e3", "4523aae9a06801ef"];
    const PARITY_10_4: [&str; 4] =
        ["0b174524e32a0ebc", "8cb464cec271ef8e", "8c3b832af68e5770", "8c4ba2a0d7c736ba"];
    const PARITY_16_4: [&str; 4] =
        ["cfcaea2479f0f130", "fe52cbd858971d84", "bf0ba81954106955", "8fb9899c751c22b0"];

    /// Multiplies two field elements from first principles.
    fn product(mut one: u8, mut other: u8) -> u8 {
        let mut sum = 0;
        while other > 0 {
            sum ^= if other & 1 == 1 { one } else { 0 };
            one = (one << 1) ^ if one & 0x80 != 0 { 0x1d } else { 0 };
            other >>= 1;
        }
        sum
    }

    /// Encoding unit vectors reveals the matrix, and parity must be linear in that matrix.
    #[test]
    fn parity_is_a_product_with_a_matrix_over_the_field() {
        let code = code(4, 2);
        let column = |number: usize| {
            let unit =
                (0..4).map(|row| Bytes::from(vec![u8::from(row == number)])).collect::<Vec<_>>();
            encode_parity(code, &unit).unwrap().iter().map(|chunk| chunk[0]).collect::<Vec<u8>>()
        };
        let matrix: Vec<Vec<u8>> = (0..4).map(column).collect();
        let data: Vec<Bytes> = (0..4).map(|number| chunk(number, 300)).collect();

        let parity = encode_parity(code, &data).unwrap();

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
        fn any_k_chunks_reconstruct_the_stripe(
            data in 2_u8..=16,
            parity in 1_u8..=4,
            present in 1_usize..=16,
            last in 1_usize..=40,
            lost in proptest::collection::vec(any::<prop::sample::Index>(), 4),
        ) {
            let code = code(data, parity);
            let present = present.min(code.data());
            // This models the last stripe, in which trailing chunks are missing and the last
            // present chunk may be short.
            let length = |number: usize| if number + 1 < present || present == 1 { 40 } else { last };
            let chunks: Vec<Bytes> = (0..present).map(|it| chunk(it, length(it))).collect();
            let longest = chunks[0].len();
            let mut lengths: Vec<usize> = chunks.iter().map(Bytes::len).collect();
            lengths.resize(code.data(), 0);
            lengths.resize(code.fragments(), longest);
            let mut complete = chunks.clone();
            complete.resize(code.data(), Bytes::new());
            complete.extend(encode_parity(code, &chunks).unwrap());

            let mut known: Vec<Option<Bytes>> = complete.iter().cloned().map(Some).collect();
            for index in &lost[..code.parity()] {
                known[index.index(code.fragments())] = None;
            }

            let all: Vec<usize> = (0..code.fragments()).collect();
            let one = lost[0].index(code.fragments());
            let alone = reconstruct_chunks(code, &known, &lengths, &[one]).unwrap();
            prop_assert_eq!(&alone[..], &complete[one..=one]);
            prop_assert_eq!(reconstruct_chunks(code, &known, &lengths, &all).unwrap(), complete);
        }
    }

    #[test]
    fn present_chunks_are_not_copied() {
        let (code, data) = (code(2, 2), [chunk(0, 300), chunk(1, 299)]);
        let parity = encode_parity(code, &data).unwrap();
        let known = [Some(data[0].clone()), None, None, Some(parity[1].clone())];

        let found = reconstruct_chunks(code, &known, &[300, 299, 300, 300], &[0, 1]).unwrap();

        assert_eq!(found, data);
        assert_eq!(found[0].as_ptr(), data[0].as_ptr());
    }

    #[test]
    fn too_few_chunks_are_an_error() {
        let code = code(4, 2);
        let known = [Some(chunk(0, 8)), None, None, None, Some(chunk(4, 8)), Some(chunk(5, 8))];

        assert!(reconstruct_chunks(code, &known, &[8; 6], &[1]).is_err());
        assert!(reconstruct_chunks(code, &known[..5], &[8; 5], &[1]).is_err());
        assert!(encode_parity(code, &[]).is_err());
        assert!(
            encode_parity(code, &[chunk(0, 8), chunk(1, 8), chunk(2, 8), chunk(3, 8), chunk(4, 8)])
                .is_err()
        );
    }
}
