//! Tests for the detection of dropped references and for the keys of the garbage collection queue.

use proptest::prelude::*;

use crate::model::locks::ObjectLock;
use crate::model::records::NewObject;
use crate::model::records::ObjectSettings;
use crate::rows::{
    BodyLocation, ObjectRow, StoredObject, UploadKind, UploadRow, UploadState, VersionId,
    VersionState,
};
use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::ring::Partition;
use quorate_base::types::{BucketId, ExtentId, SortedMap};
use quorate_blob::{ExtentRef, ObjectName};
use quorate_cluster::tables::Version;

use super::{
    ExtentRole, GcEntryKey, ReferencedExtent, ReferencedExtents, dropped_references,
    earliest_referrer_time, extents_of_upload,
};

fn id(number: u8) -> ExtentId {
    ExtentId::from_bytes([number; 16])
}

fn referenced(ids: &[u8]) -> ReferencedExtents {
    let named = ReferencedExtent { length: 7, code: None, role: ExtentRole::Standalone };
    ids.iter().map(|number| (id(*number), named)).collect()
}

fn extents(ids: &[u8]) -> BodyLocation {
    BodyLocation::Extents(
        ids.iter().map(|number| ExtentRef { id: id(*number), length: 7, code: None }).collect(),
    )
}

fn upload(kind: UploadKind) -> UploadRow {
    let bucket = BucketId::from_bytes([1; 16]);
    let conditional = SortedMap::new();
    UploadRow { version: Version::unminted(), bucket, bucket_epoch: 1, kind, conditional }
}

fn stored_object(body: BodyLocation) -> Box<StoredObject> {
    Box::new(StoredObject {
        size: 7,
        etag: String::new(),
        headers: Vec::new(),
        checksums: Vec::new(),
        later_checksums: Vec::new(),
        parts: Vec::new(),
        body,
        upload: None,
        lock: ObjectLock::default(),
        settings: ObjectSettings::default(),
        data_write: None,
        imported: None,
        stamps: None,
        compression: <_>::default(),
        class: quorate_registry::settings::StorageClass::Standard,
        encryption: None,
    })
}

proptest! {
    #[test]
    fn queue_key_round_trips(
        partition: u16, routing: Vec<u8>, sort in prop::collection::vec(any::<u8>(), 0..1100),
        id: [u8; 16],
    ) {
        let object = ObjectName { routing: routing.into(), sort: sort.into() };
        let partition = Partition(partition.into());
        let name = GcEntryKey { partition, object, id };

        prop_assert_eq!(GcEntryKey::parse(&name.key()), Some(name));
    }

    #[test]
    fn parsing_arbitrary_keys_does_not_panic(key: Vec<u8>) {
        let _ = GcEntryKey::parse(&key);
    }

    #[test]
    fn every_reference_is_retained_or_dropped(
        before in prop::collection::vec(0_u8..9, 0..5),
        incoming in prop::collection::vec(0_u8..9, 0..5),
        after in prop::collection::vec(0_u8..9, 0..5),
    ) {
        let dropped = dropped_references(referenced(&before), referenced(&incoming), &referenced(&after));

        for number in 0..9_u8 {
            let named = before.contains(&number) || incoming.contains(&number);
            let expected = named && !after.contains(&number);
            prop_assert_eq!(dropped.contains_key(&id(number)), expected);
        }
    }
}

#[test]
fn losing_write_drops_its_extents() {
    // The stored record wins the merge.
    let dropped = dropped_references(referenced(&[1]), referenced(&[2]), &referenced(&[1]));

    assert_eq!(dropped, referenced(&[2]));
}

#[test]
fn referrer_bound_covers_all_possible_versions() {
    let unversioned = ObjectRow {
        object: Some(*stored_object(extents(&[1]))),
        ..ObjectRow::tombstone(BucketId::from_bytes([1; 16]), 1)
    };
    let version = |order: u64| {
        let VersionId::Named(name) = format!("{order:016x}{:016x}", 3).parse().unwrap() else {
            panic!("expected a named version")
        };
        let version_state = VersionState::of(&unversioned)
            .map(|version_state| VersionState { name, ..version_state });
        ObjectRow { version_state, ..unversioned.clone() }
    };
    let marker = ObjectRow { object: None, ..version(2) };

    // A write that lost a race was retried with a higher name.
    assert_eq!(earliest_referrer_time(Some(&version(9)), &version(12)), HybridTime(9));
    assert_eq!(earliest_referrer_time(Some(&version(9)), &version(5)), HybridTime(5));
    // The write may have started before versioning was enabled.
    assert_eq!(earliest_referrer_time(Some(&unversioned), &version(9)), HybridTime(0));
    assert_eq!(earliest_referrer_time(Some(&marker), &version(9)), HybridTime(9));
}

#[test]
fn upload_references_extents_only_while_completing() {
    let state = |state| UploadKind::Upload {
        initiated: UnixMillis(1),
        object: NewObject::default(),
        state,
    };

    let completing = upload(state(UploadState::Completing {
        metadata: stored_object(extents(&[1])),
        base: None,
        aborted: false,
    }));
    let modified = UnixMillis(2);
    let completed = upload(state(UploadState::Completed {
        metadata: stored_object(extents(&[1])),
        modified,
        outcome_unknown: false,
    }));

    assert_eq!(extents_of_upload(&completing), referenced(&[1]));
    assert_eq!(extents_of_upload(&completed), ReferencedExtents::new());
    assert_eq!(extents_of_upload(&upload(UploadKind::Tombstone)), ReferencedExtents::new());
}
