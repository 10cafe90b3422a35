//! Compatibility tests for stored formats. Every format that was ever written has a permanent
//! fixture and must remain readable.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};

use quorate_base::codec::{FormatError, decode_format, encode_format};
use quorate_base::ring::Layout;
use quorate_blob::ExtentRecord;
use quorate_catalog::Catalog;
use quorate_cluster::tables::TableId;

fn fixture(name: &str) -> Vec<u8> {
    fixture_of("format-1", name)
}

fn fixture_of(format: &str, name: &str) -> Vec<u8> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    let path: PathBuf = fixtures.join(format).join(name);
    hex::decode(fs::read_to_string(path.with_extension("hex")).unwrap().trim()).unwrap()
}

fn table_of(name: &str) -> TableId {
    match name.split('-').next().unwrap() {
        "object" => TableId::Objects,
        "upload" => TableId::Uploads,
        "kv" => TableId::Kv,
        "bucket" => TableId::Buckets,
        "credential" => TableId::Credentials,
        other => panic!("fixture {other} does not belong to a known table"),
    }
}

const RECORDS: [&str; 13] = [
    "object-tombstone",
    "object-inline",
    "object-attached",
    "object-extents",
    "object-manifest",
    "upload-open",
    "upload-aborted",
    "upload-completed",
    "upload-part",
    "object-later-checksum",
    "upload-later-checksum",
    "kv",
    "credential",
];

#[test]
fn records_of_format_1_are_read_and_written_again_unchanged() {
    let tables = Catalog::tables();

    for name in RECORDS {
        let stored = fixture(name);

        let upgraded = tables.upgraded(table_of(name), &stored).unwrap().unwrap();

        assert_eq!(hex::encode(upgraded), hex::encode(stored), "{name}");
    }
}

#[test]
fn a_record_with_a_field_of_a_newer_release_is_read() {
    for name in RECORDS {
        let stored = fixture(name);
        // The format number is followed by a fixmap marker, which contains the field count.
        let mut newer = stored.clone();
        newer[2] += 1;
        newer.extend_from_slice(b"\xa5later\x07");

        let read = Catalog::tables().upgraded(table_of(name), &newer).unwrap().unwrap();

        assert_eq!(hex::encode(read), hex::encode(stored), "{name}");
    }
}

/// In format 1, `quorum` did not allow fallback nodes. An upgraded bucket must keep that guarantee.
#[test]
fn a_bucket_of_format_1_keeps_the_guarantees_that_it_was_made_with() {
    let tables = Catalog::tables();
    let now = fixture_of("format-2", "bucket");

    for stored in [fixture("bucket"), now.clone()] {
        let upgraded = tables.upgraded(TableId::Buckets, &stored).unwrap().unwrap();

        assert_eq!(hex::encode(upgraded), hex::encode(&now));
    }
}

#[test]
fn newer_format_is_rejected_with_type_name() {
    let mut stored = fixture("object-inline");
    stored[0] = 0xff;

    let error = Catalog::tables().upgraded(TableId::Objects, &stored).unwrap().unwrap_err();

    assert!(matches!(error, FormatError::Unknown { .. }));
    assert!(error.to_string().contains("object record"), "{error}");
}

#[test]
fn truncated_record_is_rejected() {
    let stored = fixture("object-extents");

    for length in 0..stored.len() {
        assert!(Catalog::tables().upgraded(TableId::Objects, &stored[..length]).unwrap().is_err());
    }
}

#[test]
fn a_layout_of_format_1_is_read_and_written_again_unchanged() {
    let stored = fixture("layout");

    let layout: Layout = decode_format(&stored).unwrap();

    assert_eq!(layout.version().0, 1);
    assert_eq!(layout.members().len(), 3);
    assert_eq!(hex::encode(encode_format(&layout).unwrap()), hex::encode(stored));
}

#[test]
fn an_extent_record_of_format_1_is_read_and_written_again_unchanged() {
    let stored = fixture("extent");

    let extent: ExtentRecord = decode_format(&stored).unwrap();

    assert_eq!((extent.length, extent.n), (300_000, 3));
    assert_eq!(hex::encode(encode_format(&extent).unwrap()), hex::encode(stored));
}
