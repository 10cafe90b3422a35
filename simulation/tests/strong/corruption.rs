//! Tests that corruption on one replica is detected and repaired, both in key-value entries and in
//! small noncurrent versions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_catalog::{DeletionRequest, ListVersions, VersionEntry, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_registry::settings::{BucketSettings, KvMode};
use quorate_registry::{BucketRecord, CreateBucket, OwnerId, Versioning};
use quorate_store::Family;
use quorate_values::{KvBase, Values};

use crate::strong::harness::{TestCluster, id, key, with_cluster, with_cluster_of};

/// The content that clients write and the tests corrupt.
const TEXT: &str = "a text that is found in its row";

/// A wait that is longer than the scrub interval in the simulation.
const SCRUB_WAIT_SECONDS: u64 = 90;

fn rows(harness: &TestCluster, number: u8, of: Family) -> BTreeMap<(Family, Bytes), Bytes> {
    let mut rows = harness.cluster.rows(id(number));
    rows.retain(|(family, _), _| *family == of);
    rows
}

/// Flips one bit of `TEXT` in each row of a family, and restarts the node. The bit depends on the node.
async fn corrupt_rows(harness: &TestCluster, number: u8, of: Family) {
    let mut rows = harness.cluster.rows(id(number));
    let mut corrupted = 0;
    for (_, row) in rows.iter_mut().filter(|((family, _), _)| *family == of) {
        let offset = row.windows(TEXT.len()).position(|bytes| bytes == TEXT.as_bytes());
        let mut corrupt = row.to_vec();
        corrupt[offset.unwrap()] ^= 1 << (number - 1);
        *row = corrupt.into();
        corrupted += 1;
    }
    assert!(corrupted > 0, "{of:?} has no rows to corrupt");
    harness.cluster.put_back(id(number), rows);
    harness.start(number).await;
}

/// Creates a bucket with one strong key that is stored on all three nodes.
async fn with_a_value(harness: &TestCluster) -> Arc<BucketRecord> {
    let (name, owner) = ("registers".parse().unwrap(), OwnerId("o".to_owned()));
    let settings = Arc::new(BucketSettings { kv: KvMode::Strong, ..BucketSettings::default() });
    let request = CreateBucket { settings, ..CreateBucket::new(name, owner, Level::Strong) };
    let bucket = harness.node(1).registry().create_bucket(request).await.unwrap();
    put(harness, &bucket, TEXT).await;
    harness.sleep(2).await;
    bucket
}

/// Enables versioning and writes two versions of a key. The older version contains `TEXT`.
async fn with_an_old_version(harness: &TestCluster) -> TestCluster {
    let registry = harness.node(1).registry().clone();
    let bucket = registry.set_versioning(&harness.bucket, Versioning::Enabled).await.unwrap();
    let harness = TestCluster { cluster: Arc::clone(&harness.cluster), bucket };
    for text in [TEXT, "the current one"] {
        harness.put(1, "k", text, WriteCondition::Always).await.unwrap();
    }
    harness.sleep(2).await;
    harness
}

async fn put(harness: &TestCluster, bucket: &BucketRecord, text: &'static str) {
    let (options, value) = ((Level::Strong, KvBase::Anything), Bytes::from_static(text.as_bytes()));
    harness.node(1).catalog.kv().put(bucket, &key("k"), options, value).await.unwrap();
}

async fn get(harness: &TestCluster, bucket: &BucketRecord, via: u8) -> Bytes {
    let read = harness.node(via).catalog.kv().get(bucket, &key("k"), Level::Strong).await.unwrap();
    read.values[0].value.clone()
}

#[test]
fn unread_corrupt_value_is_repaired_and_its_replica_votes_again() {
    with_cluster(40, Level::Strong, |harness| async move {
        let bucket = with_a_value(&harness).await;
        let intact = rows(&harness, 2, Family::Registers);

        corrupt_rows(&harness, 2, Family::Registers).await;
        harness.sleep(SCRUB_WAIT_SECONDS).await;

        assert_eq!(rows(&harness, 2, Family::Registers), intact);
        harness.cluster.crash(id(1));
        assert_eq!(get(&harness, &bucket, 2).await, TEXT);
    });
}

#[test]
fn node_with_a_corrupt_value_returns_the_correct_value() {
    with_cluster(41, Level::Strong, |harness| async move {
        let bucket = with_a_value(&harness).await;

        corrupt_rows(&harness, 2, Family::Registers).await;

        assert_eq!(get(&harness, &bucket, 2).await, TEXT);
    });
}

#[test]
fn corrupt_value_is_replaced_by_a_write_that_its_node_missed() {
    with_cluster(42, Level::Strong, |harness| async move {
        let bucket = with_a_value(&harness).await;
        harness.cluster.crash(id(2));
        put(&harness, &bucket, "later").await;

        corrupt_rows(&harness, 2, Family::Registers).await;
        harness.sleep(SCRUB_WAIT_SECONDS).await;

        assert_eq!(rows(&harness, 2, Family::Registers), rows(&harness, 1, Family::Registers));
        harness.cluster.crash(id(1));
        assert_eq!(get(&harness, &bucket, 2).await, "later");
    });
}

#[test]
fn unread_corrupt_noncurrent_version_is_repaired() {
    with_cluster(43, Level::Strong, |harness| async move {
        let harness = with_an_old_version(&harness).await;
        let intact = rows(&harness, 2, Family::Versions);

        corrupt_rows(&harness, 2, Family::Versions).await;
        harness.sleep(SCRUB_WAIT_SECONDS).await;

        assert_eq!(rows(&harness, 2, Family::Versions), intact);
    });
}

#[test]
fn corrupt_version_with_one_replica_is_still_listed() {
    with_cluster_of(1, 44, Level::Strong, |harness| async move {
        let harness = with_an_old_version(&harness).await;

        corrupt_rows(&harness, 1, Family::Versions).await;

        let all = ListVersions { max: 10, ..ListVersions::default() };
        let page = harness.node(1).catalog.list_versions(&harness.bucket, &all).await.unwrap();
        assert_eq!(page.entries.len(), 2);
    });
}

/// Waits for the scrubber, and returns the number of lost objects in the status.
async fn lost_objects(harness: &TestCluster) -> u64 {
    harness.sleep(SCRUB_WAIT_SECONDS).await;
    let status = harness.node(1).status(Level::Strong).await;
    println!("{:#?}", status.health);
    status.objects.unwrap().lost
}

#[test]
fn inline_object_without_an_intact_copy_is_lost_until_it_is_overwritten() {
    with_cluster(45, Level::Strong, |harness| async move {
        harness.put(1, "k", TEXT, WriteCondition::Always).await.unwrap();
        harness.sleep(5).await;
        (1..=3).for_each(|number| harness.cluster.crash(id(number)));

        for number in 1..=3 {
            corrupt_rows(&harness, number, Family::Inline).await;
        }

        assert_eq!(lost_objects(&harness).await, 1, "I11: a corrupt object is not reported");
        assert!(harness.get(1, "k").await.is_err());
        harness.put(1, "k", "restored", WriteCondition::Always).await.unwrap();
        assert_eq!(lost_objects(&harness).await, 0);
    });
}

#[test]
fn versions_without_an_intact_copy_are_lost_and_the_current_one_can_be_deleted() {
    with_cluster_of(1, 46, Level::Strong, |harness| async move {
        let harness = with_an_old_version(&harness).await;

        corrupt_rows(&harness, 1, Family::Versions).await;
        assert_eq!(lost_objects(&harness).await, 1);
        harness.put(1, "other", TEXT, WriteCondition::Always).await.unwrap();
        let mut rows = harness.cluster.rows(id(1));
        rows.retain(|(family, _), value| *family != Family::Inline || *value != TEXT);
        harness.cluster.put_back(id(1), rows);
        harness.start(1).await;
        assert_eq!(lost_objects(&harness).await, 2);
        // The status request has found the missing bytes, and their repair must fail first.
        harness.sleep(15).await;

        let (catalog, name) = (harness.node(1).catalog.clone(), key("other"));
        let version = catalog.head_object(&harness.bucket, &name, None).await.unwrap().0.version;
        let request = DeletionRequest { version, ..DeletionRequest::default() };
        catalog.delete_object(&harness.bucket, &name, request).await.unwrap();

        assert_eq!(lost_objects(&harness).await, 1);
    });
}

#[test]
fn noncurrent_version_without_an_intact_copy_can_only_be_listed_and_deleted() {
    with_cluster(47, Level::Strong, |harness| async move {
        let harness = with_an_old_version(&harness).await;
        (1..=3).for_each(|number| harness.cluster.crash(id(number)));
        for number in 1..=3 {
            corrupt_rows(&harness, number, Family::Versions).await;
        }
        assert_eq!(lost_objects(&harness).await, 1);
        harness.sleep(15).await;

        let (catalog, bucket, name) = (harness.node(1).catalog.clone(), &harness.bucket, key("k"));
        let all = ListVersions { max: 10, ..ListVersions::default() };
        let listed = catalog.list_versions(bucket, &all).await.unwrap().entries;
        let [_, VersionEntry::Version(lost)] = &listed[..] else { panic!("a version is missing") };
        assert!(catalog.get_object(bucket, &name, Some(lost.id)).await.is_err());
        let (coordinator, before) = (catalog.coordinator(), rows(&harness, 1, Family::Versions));
        let (row, _) = coordinator.replica().corrupt_rows().all().into_iter().next().unwrap();
        drop(Box::pin(coordinator.rewrite_latest(&row, 3, Bytes::new())).await);
        assert_eq!(rows(&harness, 1, Family::Versions), before, "I11: a rewrite hides the loss");

        let request = DeletionRequest { version: Some(lost.id), ..DeletionRequest::default() };
        catalog.delete_object(bucket, &name, request).await.unwrap();

        assert_eq!(lost_objects(&harness).await, 0);
        assert_eq!(catalog.list_versions(bucket, &all).await.unwrap().entries.len(), 1);
    });
}
