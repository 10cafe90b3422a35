//! Fuzz target for byte-level deltas.

use super::{DeltaError, apply_delta, encode_delta};
use quorate_fuzz::{Target, fixture};

/// The limit on the length of a result, in bytes.
const LIMIT: usize = 1 << 16;

#[test]
fn deltas() {
    let base = fixture("format-1/layout.hex");
    let (front, back) = base.split_at(base.len() / 2);
    let targets = [base.clone(), [back, b"inserted", front].concat(), b"unrelated".to_vec()];
    let corpus = targets.map(|target| encode_delta(&base, &target));
    Target::binary("deltas", corpus).run(|input| {
        // The input also serves as a target, which exercises the encoder.
        let delta = encode_delta(&base, input);
        assert_eq!(apply_delta(&base, &delta, input.len()).as_deref(), Ok(input));
        match apply_delta(&base, input, LIMIT) {
            Ok(target) => {
                assert!(target.len() <= LIMIT);
                let delta = encode_delta(&base, &target);
                assert_eq!(apply_delta(&base, &delta, LIMIT), Ok(target));
                "accepted".to_owned()
            }
            Err(DeltaError::TooLong { .. }) => "too long".to_owned(),
            Err(error) => error.to_string(),
        }
    });
}
