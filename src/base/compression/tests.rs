//! Tests of the compressed format.

use std::ops::Range;

use bytes::Bytes;
use proptest::prelude::*;
use rand::rngs::StdRng;
use rand::{RngCore as _, SeedableRng as _};

use super::sections::{FRAME_BYTES, Section};
use super::{CannotDecompress, Compression, Compressor, RangeRead, compress_body};
use crate::codec::decode_message;

fn noise(length: usize) -> Vec<u8> {
    let mut data = vec![0; length];
    StdRng::seed_from_u64(length as u64).fill_bytes(&mut data);
    data
}

fn log_lines(length: usize) -> Vec<u8> {
    let (mut data, mut random) = (Vec::new(), StdRng::seed_from_u64(length as u64));
    while data.len() < length {
        let (time, item) = (data.len(), random.next_u32() % 5_000);
        data.extend(format!("{time} INFO GET /items/{item} status=200 agent=curl/8.5\n").bytes());
    }
    data.truncate(length);
    data
}

/// The stored form of an object.
pub(super) struct Stored {
    pub(super) compression: Compression,
    pub(super) size: u64,
    pub(super) bytes: Vec<u8>,
}

impl Stored {
    pub(super) fn of(bodies: &[Vec<u8>]) -> Self {
        let (stored, each): (Vec<Bytes>, Vec<Compression>) =
            bodies.iter().map(|body| compress_body(body.clone().into())).unzip();
        let sizes = bodies.iter().map(|body| body.len() as u64);
        let compression = Compression::of_bodies(sizes.clone().zip(&each));
        let lengths: Vec<u64> = stored.iter().map(|it| it.len() as u64).collect();
        assert_eq!(compression.stored_sizes(sizes.clone().collect()), lengths);
        Self { compression, size: sizes.sum(), bytes: stored.concat() }
    }

    fn slice(&self, range: Range<u64>) -> &[u8] {
        self.bytes.get(range.start as usize..range.end as usize).unwrap_or_default()
    }

    /// Reads `range`, with the stored bytes arriving in pieces of `piece` bytes.
    pub(super) fn read(
        &self,
        range: Range<u64>,
        piece: usize,
    ) -> Result<Vec<u8>, CannotDecompress> {
        let read = RangeRead::new(&self.compression, self.size, range)?;
        let tables: Vec<&[u8]> = read.table_ranges().into_iter().map(|it| self.slice(it)).collect();
        let (mut decompressor, wanted) = read.into_decompressor(&tables.concat())?;
        let mut data = Vec::new();
        for mut piece in self.slice(wanted).chunks(piece).map(Bytes::copy_from_slice) {
            while !piece.is_empty() {
                data.extend_from_slice(&decompressor.push(&mut piece)?.unwrap_or_default());
            }
        }
        decompressor.is_done().then_some(data).ok_or(CannotDecompress("it is truncated"))
    }
}

/// Generates the runs of a body: whether each is compressible, and its length.
fn runs() -> impl Strategy<Value = Vec<(bool, usize)>> {
    let length = prop_oneof![0..3_usize, 0..5_000_usize, FRAME_BYTES - 1..FRAME_BYTES + 2];
    prop::collection::vec((any::<bool>(), length), 0..6)
}

fn body_of(runs: &[(bool, usize)]) -> Vec<u8> {
    let runs = runs.iter().map(|run| if run.0 { log_lines(run.1) } else { noise(run.1) });
    runs.collect::<Vec<_>>().concat()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn any_range_round_trips(
        bodies in prop::collection::vec(runs(), 1..4),
        bounds in prop::collection::vec(any::<[prop::sample::Index; 2]>(), 8),
        piece in prop_oneof![100..200_usize, 50_000..600_000_usize],
    ) {
        let bodies: Vec<Vec<u8>> = bodies.iter().map(|runs| body_of(runs)).collect();
        let (stored, data) = (Stored::of(&bodies), bodies.concat());
        let (mut edges, mut start) = (vec![data.len(), data.len() / 3], 0_usize);
        for body in &bodies {
            let frames = (start..start + body.len()).step_by(FRAME_BYTES);
            edges.extend(frames.flat_map(|at| [at.saturating_sub(1), at, at + 1]));
            start += body.len();
        }

        prop_assert_eq!(stored.compression.stored_size(stored.size), stored.bytes.len() as u64);
        prop_assert!(stored.read(0..u64::MAX, piece).unwrap() == data);
        for pair in bounds {
            let [one, other] = pair.map(|index| edges[index.index(edges.len())]);
            let (from, to) = (one.min(other), one.max(other));
            prop_assert!(stored.read(from as u64..to as u64, piece).unwrap() == data[from..to]);
        }
    }

    #[test]
    fn streaming_matches_one_shot_compression(runs in runs(), piece in 1_000..600_000_usize) {
        let (data, mut compressor) = (body_of(&runs), Compressor::default());
        let mut stored = Vec::<Bytes>::new();
        for mut piece in data.chunks(piece).map(Bytes::copy_from_slice) {
            while !piece.is_empty() {
                stored.extend(compressor.push(&mut piece));
            }
        }
        let (rest, compression) = compressor.finish();
        stored.push(rest);

        prop_assert!((Bytes::from(stored.concat()), compression) == compress_body(data.into()));
    }
}

/// The vector was built with the `zstd` tool. If this test fails, existing data is unreadable.
#[test]
fn test_vector_decodes() {
    let vector = "3c250000008f56f25028b52ffda0000004005400001061620100fbffe50e0b4c000008\
                  610100fcff39100201000001000000c6a5e6ce3e2d00000000000000";
    let record = "9183a17ace00040002a17001a16c3f";
    let compression = decode_message(&hex::decode(record).unwrap()).unwrap();
    let data = format!("<{}>", "ab".repeat(FRAME_BYTES / 2)).into_bytes();
    let size = data.len() as u64;
    let stored = Stored { compression, size, bytes: hex::decode(vector).unwrap() };

    assert!(stored.read(0..size, 1).unwrap() == data);
    assert_eq!(stored.read(size - 1..size, 1).unwrap(), b">");
}

#[test]
fn logs_take_little_more_than_one_zstandard_frame() {
    let data = log_lines(4 << 20);
    let reference = zstd::bulk::compress(&data, 1).unwrap().len();

    let stored = compress_body(data.into()).0.len();

    assert!(stored * 10 <= reference * 12, "{stored} bytes instead of {reference}");
}

#[test]
fn random_data_is_neither_changed_nor_copied() {
    let data = Bytes::from(noise(2 * FRAME_BYTES + 5));

    let (stored, compression) = compress_body(data.clone());
    let streamed = Compressor::default().push(&mut data.clone()).unwrap();

    assert!(compression.is_empty());
    assert_eq!([stored.as_ptr(), streamed.as_ptr()], [data.as_ptr(); 2]);
}

#[test]
fn last_byte_of_a_gibibyte_needs_one_entry_and_one_frame() {
    let (size, frames_end) = (1 << 30, 4_096 * 1_000);
    let stored = frames_end + 4_095 * 8;
    let compression = Compression::of_sections(vec![Section { size, prefix: 0, stored }]);

    let read = RangeRead::new(&compression, size, size - 1..size).unwrap();

    assert_eq!(read.table_ranges(), Vec::from_iter(Some(stored - 8..stored)));
    let (_, wanted) = read.into_decompressor(&u64::to_le_bytes(frames_end - 1_000)).unwrap();
    assert_eq!(wanted, frames_end - 1_000..frames_end);
}

#[test]
fn frame_that_expands_beyond_its_size_is_rejected() {
    let payload = zstd::bulk::compress(&vec![0; 16 * FRAME_BYTES], 1).unwrap();
    let bytes = [&(payload.len() as u64).to_le_bytes()[..], &payload[..]].concat();
    let section = Section { size: 5_000, prefix: 0, stored: bytes.len() as u64 };
    let stored =
        Stored { compression: Compression::of_sections(vec![section]), size: 5_000, bytes };

    let error = stored.read(0..1, 100).unwrap_err();

    assert_eq!(error, CannotDecompress("a frame does not decode to its size"));
}

#[test]
fn offset_of_another_frame_is_rejected() {
    let mut stored = Stored::of(&[log_lines(2 * FRAME_BYTES)]);
    *stored.bytes.last_chunk_mut().unwrap() = [0_u8; 8];

    let error = stored.read(stored.size - 1..stored.size, 100).unwrap_err();

    assert_eq!(error, CannotDecompress("a frame does not match its checksum"));
}
