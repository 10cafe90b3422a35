//! Tests for the merge laws and the stored formats of object and upload records.

use proptest::prelude::*;

use super::{
    AttemptProgress, BodyLocation, ObjectRow, StoredObject, UploadKind, UploadRow, UploadState,
    VersionState,
};
use crate::encryption::Encryption;
use crate::model::locks::ObjectLock;
use crate::model::records::{NewObject, ObjectSettings, PartMetadata};
use quorate_base::causality::{Actor, HybridTime, Stamp};
use quorate_base::codec::object_checksum::{
    Checksum, ChecksumAlgorithm, ChecksumKind, split_by_compatibility,
};
use quorate_base::codec::{
    Crc32c, Field, decode_format, decode_message, encode_format, encode_message,
};
use quorate_base::env::UnixMillis;
use quorate_base::types::{BucketId, ExtentId, Key, NodeId, OperationId, SortedMap, UploadId};
use quorate_blob::ExtentRef;
use quorate_cluster::tables::{Record, Version};

fn version(node: u8, time: u64) -> Version {
    let node = NodeId::from_bytes([node; 16]);
    let actor = Actor { node, boot: 1, stint: time };
    Version::succeed(None, actor, Stamp { time: HybridTime(time), node }, 0)
}

fn tombstone(node: u8, time: u64) -> ObjectRow {
    let bucket = BucketId::from_bytes([9; 16]);
    ObjectRow { version: version(node, time), ..ObjectRow::tombstone(bucket, 1) }
}

fn upload(node: u8, time: u64, state: UploadState) -> UploadRow {
    UploadRow {
        version: version(node, time),
        bucket: BucketId::from_bytes([9; 16]),
        bucket_epoch: 1,
        kind: UploadKind::Upload { initiated: UnixMillis(1), object: NewObject::default(), state },
        conditional: SortedMap::new(),
    }
}

/// Returns the record of one conditional completion attempt.
fn attempt(operation: u8, progress: AttemptProgress) -> SortedMap<OperationId, AttemptProgress> {
    SortedMap::from([(OperationId::from_bytes([operation; 16]), progress)])
}

/// Generates upload rows. A timestamp identifies one write, so rows with equal timestamps have
/// equal states.
fn uploads() -> impl Strategy<Value = UploadRow> {
    (0u8..3, 0u64..12).prop_map(|(node, time)| {
        let metadata = || {
            Box::new(StoredObject {
                size: time,
                ..stored_object(BodyLocation::Extents(Vec::new()))
            })
        };
        let state = match time % 4 {
            0 => UploadState::Open,
            1 => UploadState::Aborted,
            2 => UploadState::Completing { metadata: metadata(), base: None, aborted: time > 6 },
            _ => UploadState::Completed {
                metadata: metadata(),
                modified: UnixMillis(time),
                outcome_unknown: false,
            },
        };
        let conditional = match time % 5 {
            0 => attempt(node, AttemptProgress::InProgress),
            1 => attempt(0, AttemptProgress::Failed),
            _ => SortedMap::new(),
        };
        UploadRow { conditional, ..upload(node, time, state) }
    })
}

fn objects() -> impl Strategy<Value = ObjectRow> {
    (0u8..3, 0u64..6).prop_map(|(node, time)| tombstone(node, time))
}

fn check_merge_laws<R: Record + PartialEq + std::fmt::Debug>(
    a: R,
    b: R,
    c: R,
) -> Result<(), TestCaseError> {
    prop_assert_eq!(a.clone().merge(b.clone()), b.clone().merge(a.clone()));
    prop_assert_eq!(
        a.clone().merge(b.clone()).merge(c.clone()),
        a.clone().merge(b.clone().merge(c))
    );
    prop_assert_eq!(a.clone().merge(a.clone()), a.clone());
    prop_assert_eq!(a.clone().merge(b.clone()).merge(b.clone()), a.merge(b));
    Ok(())
}

proptest! {
    #[test]
    fn object_record_merge_obeys_the_laws(a in objects(), b in objects(), c in objects()) {
        check_merge_laws(a, b, c)?;
    }

    #[test]
    fn upload_merge_obeys_the_laws(a in uploads(), b in uploads(), c in uploads()) {
        check_merge_laws(a, b, c)?;
    }
}

#[test]
fn late_open_state_does_not_reopen_an_aborted_upload() {
    let aborted = upload(1, 5, UploadState::Aborted);
    let reopened = upload(2, 9, UploadState::Open);

    let merged = aborted.merge(reopened);

    assert!(matches!(merged.kind, UploadKind::Upload { state: UploadState::Aborted, .. }));
}

#[test]
fn merge_marks_a_completion_with_a_concurrent_abort() {
    let metadata = || Box::new(stored_object(BodyLocation::Extents(Vec::new())));
    let started =
        upload(1, 5, UploadState::Completing { metadata: metadata(), base: None, aborted: false });
    let aborted = upload(2, 9, UploadState::Aborted);

    let merged = started.clone().merge(aborted).merge(started);

    let UploadKind::Upload { state: UploadState::Completing { aborted, .. }, .. } = merged.kind
    else {
        panic!("{merged:?}")
    };
    assert!(aborted);
}

#[test]
fn aborted_upload_retains_conditional_attempts() {
    let open = |time, conditional| UploadRow { conditional, ..upload(1, time, UploadState::Open) };
    let started = open(5, attempt(1, AttemptProgress::InProgress))
        .merge(open(6, attempt(2, AttemptProgress::InProgress)));

    let merged = upload(2, 9, UploadState::Aborted)
        .merge(open(7, attempt(2, AttemptProgress::Failed)))
        .merge(started);

    assert!(matches!(merged.kind, UploadKind::Upload { state: UploadState::Aborted, .. }));
    let progress: Vec<AttemptProgress> = merged.conditional.into_values().collect();
    assert_eq!(progress, [AttemptProgress::InProgress, AttemptProgress::Failed]);
}

fn stored_object(body: BodyLocation) -> StoredObject {
    StoredObject {
        size: 300_000,
        etag: "9e107d9d372bb6826bd81d3542a419d6-2".into(),
        headers: vec![("content-type".into(), "text/plain".into())],
        checksums: vec![Checksum {
            algorithm: ChecksumAlgorithm::Crc64Nvme,
            kind: ChecksumKind::FullObject,
            value: "AAAAAAAAAAA=".into(),
        }],
        later_checksums: Vec::new(),
        parts: vec![PartMetadata::new(1, 300_000, Vec::new())],
        body,
        upload: Some(UploadId::from_bytes([5; 16])),
        lock: ObjectLock::default(),
        settings: ObjectSettings::default(),
        data_write: None,
        imported: None,
        stamps: None,
        compression: <_>::default(),
        class: quorate_registry::settings::StorageClass::Standard,
        encryption: None,
    }
}

/// A checksum as decoded by releases that support only the five original algorithms.
#[derive(serde::Deserialize)]
struct OldChecksum {
    #[serde(rename = "algorithm")]
    _algorithm: OldAlgorithm,
}

#[derive(serde::Deserialize)]
enum OldAlgorithm {
    #[serde(rename = "CRC32")]
    Crc32,
    #[serde(rename = "CRC32C")]
    Crc32c,
    #[serde(rename = "CRC64NVME")]
    Crc64Nvme,
    #[serde(rename = "SHA1")]
    Sha1,
    #[serde(rename = "SHA256")]
    Sha256,
}

/// Older releases would treat a record as corrupt if a checksum list contained an unknown
/// algorithm.
#[test]
fn releases_with_fewer_algorithms_read_every_list_of_checksums() {
    for algorithm in ChecksumAlgorithm::ALL {
        let sum = Checksum { algorithm, kind: ChecksumKind::FullObject, value: String::new() };
        let (first, later) = split_by_compatibility(vec![sum.clone()]);

        let read = decode_message::<Vec<OldChecksum>>(&encode_message(&first).unwrap());

        assert!(read.is_ok(), "{algorithm:?}");
        assert_eq!([first, later].concat(), [sum]);
    }
}

fn object_with_later_checksum() -> ObjectRow {
    let extent = ExtentRef { id: ExtentId::from_bytes([3; 16]), length: 300_000, code: None };
    let later = |kind| {
        let (algorithm, value) = (ChecksumAlgorithm::XxHash64, "70bbN1HY6Zk=".into());
        vec![Checksum { algorithm, kind, value }]
    };
    let summed = StoredObject {
        checksums: Vec::new(),
        later_checksums: later(ChecksumKind::Composite),
        parts: vec![PartMetadata::new(1, 300_000, later(ChecksumKind::FullObject))],
        ..stored_object(BodyLocation::Extents(vec![extent]))
    };
    ObjectRow { object: Some(summed), ..tombstone(1, 77) }
}

fn upload_with_later_checksum() -> UploadRow {
    let created_with = Some((ChecksumAlgorithm::XxHash64, ChecksumKind::Composite));
    let started = UploadKind::Upload {
        initiated: UnixMillis(1),
        object: NewObject { checksum: created_with, ..NewObject::default() }.into_stored(),
        state: UploadState::Open,
    };
    UploadRow { kind: started, ..upload(2, 78, UploadState::Open) }
}

/// Returns one encoded record of each kind.
fn samples() -> Vec<(&'static str, Vec<u8>)> {
    let extent = ExtentRef { id: ExtentId::from_bytes([3; 16]), length: 300_000, code: None };
    let object = |body| ObjectRow { object: Some(stored_object(body)), ..tombstone(1, 77) };
    let upload_of = |state| upload(2, 78, state);
    let part = UploadKind::Part {
        size: 9,
        etag: "9e107d9d372bb6826bd81d3542a419d6".into(),
        checksums: Vec::new(),
        later_checksums: Vec::new(),
        body: BodyLocation::Extents(vec![extent]),
        salt: None,
        late_generation: None,
        compression: <_>::default(),
    };
    let completed = UploadState::Completed {
        metadata: Box::new(stored_object(BodyLocation::Extents(vec![extent]))),
        modified: UnixMillis(80),
        outcome_unknown: false,
    };
    let inline = BodyLocation::Inline { crc: Crc32c(7), length: 12 };
    vec![
        ("object-tombstone", encode_format(&tombstone(1, 77)).unwrap()),
        ("object-inline", encode_format(&object(inline)).unwrap()),
        ("object-attached", encode_format(&object(BodyLocation::Attached(extent))).unwrap()),
        ("object-extents", encode_format(&object(BodyLocation::Extents(vec![extent]))).unwrap()),
        ("object-manifest", encode_format(&object(BodyLocation::Manifest(vec![extent]))).unwrap()),
        ("upload-open", encode_format(&upload_of(UploadState::Open)).unwrap()),
        ("upload-aborted", encode_format(&upload_of(UploadState::Aborted)).unwrap()),
        ("upload-completed", encode_format(&upload_of(completed)).unwrap()),
        (
            "upload-part",
            encode_format(&UploadRow { kind: part, ..upload_of(UploadState::Open) }).unwrap(),
        ),
        ("object-later-checksum", encode_format(&object_with_later_checksum()).unwrap()),
        ("upload-later-checksum", encode_format(&upload_with_later_checksum()).unwrap()),
    ]
}

macro_rules! kept {
    ($name:literal) => {
        ($name, include_str!(concat!("../../../tests/fixtures/format-1/", $name, ".hex")))
    };
}

/// The fixtures that `tests/formats.rs` retains permanently.
const FIXTURES: [(&str, &str); 11] = [
    kept!("object-tombstone"),
    kept!("object-inline"),
    kept!("object-attached"),
    kept!("object-extents"),
    kept!("object-manifest"),
    kept!("upload-open"),
    kept!("upload-aborted"),
    kept!("upload-completed"),
    kept!("upload-part"),
    kept!("object-later-checksum"),
    kept!("upload-later-checksum"),
];

/// If this test fails, a stored format has changed. Give the new format a new number and leave the
/// old fixtures unchanged.
#[test]
fn record_encodings_match_their_fixtures() {
    let written: Vec<(&str, String)> =
        samples().into_iter().map(|(name, bytes)| (name, hex::encode(bytes))).collect();

    let expected: Vec<(&str, String)> =
        FIXTURES.iter().map(|(name, text)| (*name, text.trim().to_owned())).collect();

    assert_eq!(written, expected);
}

#[test]
fn partial_decoding_matches_full_decoding() {
    let key = Key::new("key").unwrap();
    let object = Some(stored_object(BodyLocation::Inline { crc: Crc32c(7), length: 12 }));
    let at = |millis| HybridTime::from_millis(millis);
    let plain = ObjectRow { object, ..tombstone(1, at(5_000).0) };
    let origin = Some(version(2, at(3_000).0).ballot());
    let rows = [
        (Some(5_000), plain.clone()),
        (
            Some(3_000),
            ObjectRow { version: Version { origin, ..plain.version.clone() }, ..plain.clone() },
        ),
        (Some(2_000), ObjectRow { written: Some(at(2_000)), ..plain.clone() }),
        (Some(5_000), ObjectRow { version_state: VersionState::of(&plain), ..plain.clone() }),
        (None, tombstone(1, 77)),
    ];

    for (modified, row) in rows {
        let stored = encode_format(&row).unwrap();
        let listed = ObjectRow::decode_listing_entry(&stored, key.clone()).unwrap();

        assert_eq!(format!("{listed:?}"), format!("{:?}", row.to_record(&key)));
        assert_eq!(listed.map(|metadata| metadata.modified.0), modified);
        assert!(ObjectRow::decode_listing_entry(&stored[..stored.len() - 1], key.clone()).is_err());
        let with_one_field_fewer = [&stored[..2], &[stored[2] - 1], &stored[3..]].concat();
        assert!(ObjectRow::decode_listing_entry(&with_one_field_fewer, key.clone()).is_err());
    }
}

/// Releases without encryption support would serve the ciphertext and drop the key.
#[test]
fn encrypted_record_uses_a_format_that_old_releases_reject() {
    let extent = ExtentRef { id: ExtentId::from_bytes([3; 16]), length: 300_016, code: None };
    let body = BodyLocation::Extents(vec![extent]);
    let encrypted =
        StoredObject { encryption: Some(Box::new(Encryption::sample())), ..stored_object(body) };
    let row = ObjectRow { object: Some(encrypted), ..tombstone(1, 77) };

    let stored = encode_format(&row).unwrap();

    assert_eq!(stored[..2], [2, 0]);
    assert_eq!(decode_format::<ObjectRow>(&stored).unwrap(), row);
    assert!(Field::of::<ObjectRow>(&stored, "v").is_some(), "the version field must be readable");
}

/// Releases without compression would serve the frames as the object.
#[test]
fn compressed_records_use_formats_that_old_releases_reject() {
    let (_, compression) = quorate_base::compression::compress_body(vec![0; 300_000].into());
    let object = StoredObject { compression, ..stored_object(BodyLocation::Extents(Vec::new())) };
    let (metadata, outbox) = (Box::new(object.clone()), Some(Box::default()));
    let row = ObjectRow { object: Some(object), outbox, ..tombstone(1, 77) };
    let state = UploadState::Completing { metadata, base: None, aborted: false };
    let kind = UploadKind::Upload { initiated: UnixMillis(1), object: <_>::default(), state };
    let (version, bucket) = (row.version.clone(), row.bucket);
    let upload = UploadRow { version, bucket, bucket_epoch: 1, kind, conditional: <_>::default() };

    assert_eq!(encode_format(&row).unwrap()[..2], [5, 0]);
    assert_eq!(encode_format(&upload).unwrap()[..2], [3, 0]);
}

/// If this test fails, a stored format has changed.
#[test]
fn encryption_metadata_encoding_matches_its_vector() {
    let stored = encode_message(&Encryption::sample()).unwrap();

    let vector = "83a16b81a17381a16701a177c40777726170706564a17391c41007070707\
                  070707070707070707070707";
    assert_eq!(hex::encode(stored), vector);
}
