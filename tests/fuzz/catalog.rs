//! Fuzz targets for stored catalog rows and catalog messages.

use bytes::Bytes;

use super::index::Referrers;
use super::index::{
    ExtentRole, GcEntry, GcEntryKey, GcEntryKind, extents_of_object, extents_of_upload,
    extents_of_version,
};
use super::lost_writes::LostWrite;
use super::messages::{CatalogReply, CatalogRequest};
use super::objects::decode_manifest;
use super::rows::{ObjectRow, UploadRow};
use super::rows::{VersionContents, VersionId, VersionName, VersionRow};
use super::value_rows::{KvRow, KvValue};
use quorate_base::causality::{Actor, CausalContext, Dot, HybridTime, Stamp};
use quorate_base::codec::{decode_format, encode_format, encode_message};
use quorate_base::env::UnixMillis;
use quorate_base::ring::Partition;
use quorate_base::types::{BucketId, ExtentId, Key, NodeId, UploadId};
use quorate_blob::{ExtentRef, ObjectName};
use quorate_cluster::tables::{Outcome, Record, Version};
use quorate_fuzz::{Target, fixtures, messages, outcome_of, stored_values};
use quorate_registry::RegistryError;

use self::rows::rows;

mod rows;

const TIME: HybridTime = HybridTime(1 << 56);

fn actor() -> Actor {
    Actor { node: NodeId::from_bytes([1; 16]), boot: 2, stint: 3 }
}

fn stamp(time: u64) -> Stamp {
    Stamp { time: HybridTime(time), node: NodeId::from_bytes([1; 16]) }
}

#[test]
fn object_records() {
    let names = [
        "object-tombstone",
        "object-inline",
        "object-attached",
        "object-extents",
        "object-manifest",
    ];
    let key = Key::new("key").unwrap();
    rows::<ObjectRow>("object records", fixtures(&names), |row| {
        let _seen = (row.to_record(&key), extents_of_object(row));
    });
    Target::binary("object records in listings", fixtures(&names)).run(|stored| {
        let listed = ObjectRow::decode_listing_entry(stored, key.clone());
        let decoded = decode_format::<ObjectRow>(stored).ok();
        assert!(
            decoded.is_some() || !matches!(listed, Ok(None)),
            "a corrupt record was reported as absent"
        );
        // Compare the two decoders only on canonical encodings, because serde accepts more inputs.
        if let Some(row) = decoded.filter(|row| encode_format(row).unwrap() == stored) {
            assert_eq!(
                format!("{:?}", listed.as_ref().unwrap()),
                format!("{:?}", row.to_record(&key))
            );
        }
        outcome_of(listed)
    });
}

#[test]
fn versions() {
    let version = Version::succeed(None, actor(), stamp(8), 0);
    let retained = VersionContents {
        object: None,
        is_null: true,
        written: TIME,
        inline: Bytes::new(),
        arrival: None,
        tail: None,
    };
    let row = VersionRow {
        outbox: None,
        source: version.order(),
        version,
        bucket: BucketId::from_bytes([1; 16]),
        bucket_epoch: 1,
        stored: Some(retained),
    };
    let corpus = [row.clone(), VersionRow { stored: None, ..row }];
    let corpus = corpus.iter().map(|row| encode_format(row).unwrap()).collect();
    rows::<VersionRow>("versions", corpus, |row| drop(extents_of_version(row)));
    let names = [String::from("null"), VersionId::Named(VersionName::FIRST).to_string()];
    Target::text("version ids", names, ["0", "f", "F", "-"]).run(
        |input| match std::str::from_utf8(input) {
            Ok(text) => outcome_of(text.parse::<VersionId>()),
            Err(_) => "invalid UTF-8".to_owned(),
        },
    );
}

#[test]
fn uploads() {
    let names = ["upload-open", "upload-aborted", "upload-completed", "upload-part"];
    let key = Key::new("key").unwrap();
    rows::<UploadRow>("uploads", fixtures(&names), |row| {
        let upload = UploadId::from_bytes([4; 16]);
        let _seen = (row.summary(&key, upload), row.part(1), extents_of_upload(row));
    });
}

#[test]
fn keys_and_values() {
    let context = CausalContext { time: TIME, ..CausalContext::default() };
    let value = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
    let request =
        |value| KvRow::from_request((BucketId::from_bytes([1; 16]), 1), context.clone(), value);
    let mut corpus = fixtures(&["kv"]);
    corpus.extend([value("value"), None].map(|value| {
        let row = request(value.map(KvValue::new))
            .minted(None, &mut |current| Version::succeed(current, actor(), stamp(8), 0));
        encode_format(&row).unwrap()
    }));
    rows::<KvRow>("keys and values", corpus, |row| {
        let _seen = (row.context(), row.values().count(), row.clone().abridged());
    });
}

fn lost() -> LostWrite {
    LostWrite {
        stamp: stamp(1),
        dot: Dot { actor: actor(), counter: 1 },
        size: Some(3),
        etag: Some("etag".to_owned()),
        lost_to: stamp(2),
        by: None,
        noted: UnixMillis(7),
    }
}

#[test]
fn lost_writes_and_gc_entries() {
    stored_values("lost writes", &[lost(), LostWrite { size: None, etag: None, ..lost() }]);
    let kinds = [
        GcEntryKind::Extent { length: 5, role: ExtentRole::Manifest, code: None },
        GcEntryKind::Parts,
        GcEntryKind::Completing,
        GcEntryKind::Upload,
        GcEntryKind::Version,
    ];
    let referrers = Some(Referrers::Since(TIME));
    stored_values(
        "gc entries",
        &kinds.map(|kinds| GcEntry { kind: kinds, n: 3, since: TIME, referrers }),
    );
    let object =
        ObjectName { routing: Bytes::from_static(b"routing"), sort: Bytes::from_static(b"key") };
    let name = GcEntryKey { partition: Partition(7), object, id: [9; 16] };
    Target::binary("gc entry keys", [name.key().to_vec()]).run(|input| {
        match GcEntryKey::parse(input) {
            None => "rejected".to_owned(),
            Some(name) => {
                assert_eq!(name.key(), input);
                "accepted".to_owned()
            }
        }
    });
}

#[test]
fn manifests() {
    let list: Vec<ExtentRef> = (1..4)
        .map(|id| ExtentRef { id: ExtentId::from_bytes([id; 16]), length: 1 << 26, code: None })
        .collect();
    Target::binary("manifests", [encode_message(&list).unwrap()])
        .run(|input| outcome_of(decode_manifest(input)));
}

#[test]
fn requests_and_responses() {
    let bytes = Bytes::from_static;
    messages(
        "catalog requests",
        &[
            CatalogRequest::Lost { routing: bytes(b"routing"), sort: bytes(b"sort") },
            CatalogRequest::TakeLost { key: bytes(b"key"), lost: bytes(b"lost") },
        ],
    );
    let (outcome, reason) = (Outcome::Unknown, "why".to_owned());
    messages(
        "catalog responses",
        &[
            CatalogReply::Done,
            CatalogReply::Lost { lost: vec![lost()] },
            CatalogReply::Failed { error: RegistryError::Unavailable { outcome, reason } },
        ],
    );
}
