//! Tests of the part boundaries and the metadata of plain replicas.

use http::HeaderValue;

use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::{ObjectLock, ObjectRecord, ObjectSettings};
use quorate_network::client::s3::RemoteHead;
use quorate_registry::settings::{ReplicationRule, StorageClass};

use super::headers::{Origin, is_replica_of, of_object};
use super::upload::{original_parts, split_parts};

fn record(metadata: &str) -> ObjectRecord {
    ObjectRecord {
        key: Key::new("key").unwrap(),
        version: None,
        size: 3,
        modified: UnixMillis(1),
        etag: "abc".to_owned(),
        headers: vec![("x-amz-meta-note".to_owned(), metadata.to_owned())],
        checksums: Vec::new(),
        parts: Vec::new(),
        lock: ObjectLock::default(),
        settings: ObjectSettings::default(),
        class: StorageClass::default(),
        encryption: None,
    }
}

/// Returns the response of a destination that has stored `record` and reports `etag`.
fn replica(record: &ObjectRecord, etag: &'static str) -> RemoteHead {
    let mut headers = of_object(record, &ReplicationRule::default(), 7, None);
    headers.insert("content-length", record.size.into());
    headers.insert("etag", HeaderValue::from_static(etag));
    RemoteHead::of(headers).unwrap()
}

#[test]
fn a_replica_is_recognized_even_if_the_destination_computes_another_etag() {
    let original = record("a");
    let head = replica(&original, "other");

    assert!(is_replica_of(&head, &original));
    assert_eq!(Origin::of(&head).unwrap().sequencer, 7);
    assert!(!is_replica_of(&head, &ObjectRecord { modified: UnixMillis(2), ..original }));
}

#[test]
fn the_origin_is_omitted_if_the_users_metadata_leaves_no_space() {
    let original = record(&"x".repeat(2000));
    let head = replica(&original, "abc");

    assert!(Origin::of(&head).is_none());
    assert!(is_replica_of(&head, &original));
    assert!(!is_replica_of(&head, &record(&"y".repeat(2000))));
}

#[test]
fn split_parts_cover_the_object_within_the_limits_of_s3() {
    for size in [(16 << 20) + 1, 6 << 30, 5 << 40] {
        let parts = split_parts(size);

        assert_eq!(parts.iter().sum::<u64>(), size);
        assert!(parts.len() <= 10_000 && parts[0] >= 5 << 20 && !parts.contains(&0));
    }
    assert_eq!(original_parts(&ObjectRecord { size: 5 << 30, ..record("") }), None);
    assert!(original_parts(&ObjectRecord { size: (5 << 30) + 1, ..record("") }).is_some());
}
