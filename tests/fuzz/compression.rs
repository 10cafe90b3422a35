//! Fuzz targets for compressed bodies and for the lengths in their records.

use super::sections::FRAME_BYTES;
use super::tests::Stored;
use crate::codec::{decode_message, encode_message};
use quorate_fuzz::{Target, outcome_of};

/// Returns two bodies without a prefix, so that a checksum covers every byte.
fn bodies() -> [Vec<u8>; 2] {
    let numbers: Vec<String> = (0..200).map(|number| (number * number).to_string()).collect();
    [b"abc".repeat(2 * FRAME_BYTES / 3 + 2), numbers.join(" and ").into_bytes()]
}

#[test]
fn frames() {
    let (mut stored, data) = (Stored::of(&bodies()), bodies().concat());
    let length = stored.bytes.len();
    Target::binary("compressed frames", [stored.bytes.clone()]).run(|input| {
        stored.bytes = input.to_vec();
        stored.bytes.resize(length, 0);
        let ranges = [0..data.len(), FRAME_BYTES + 1..FRAME_BYTES + 9];
        let outcomes = ranges.map(|range| {
            let read = stored.read(range.start as u64..range.end as u64, 7);
            outcome_of(read.map(|found| assert!(found == data[range])))
        });
        outcomes.concat()
    });
}

#[test]
fn lengths() {
    let mut stored = Stored::of(&bodies());
    let record = (&stored.compression, stored.size, FRAME_BYTES + 1, stored.size - 1);
    let corpus = [encode_message(&record).unwrap()];
    Target::binary("compressed lengths", corpus).run(|input| {
        let Ok((compression, size, from, to)) = decode_message::<(_, u64, u64, u64)>(input) else {
            return "malformed".to_owned();
        };
        (stored.compression, stored.size) = (compression, size);
        let expected = to.min(size).saturating_sub(from);
        outcome_of(stored.read(from..to, 100).map(|it| assert_eq!(it.len() as u64, expected)))
    });
}
