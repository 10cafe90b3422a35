//! Requests at the level `eventual` to the only node that is left, which is not a replica of every key.

use std::sync::Arc;
use std::time::Duration;

use quorate_catalog::{CatalogError, ListEntry, ListObjects};
use quorate_cluster::tables::{Level, ScanGaps};
use quorate_registry::BucketRecord;
use quorate_values::{KvChange, KvListing, KvScan, KvWrite, Values};

use super::eventual_uploads::{PART_BYTES, upload_unlisted};
use super::forwarding::{assert_count, increment, key};
use super::{TestCluster, assert_object_size, put, with_cluster};

const KEYS: usize = 16;

fn names(prefix: &str) -> Vec<String> {
    (0..KEYS).map(|number| format!("{prefix}-{number:02}")).collect()
}

/// Creates a bucket, and crashes all nodes but the first of four.
async fn leave_one_node(harness: &TestCluster) -> Arc<BucketRecord> {
    let bucket = harness.bucket(Level::Eventual).await;
    increment(&harness.node(1), &bucket, "~first").await;
    harness.sleep(3).await;
    (2..=4).for_each(|number| harness.crash(number));
    harness.sleep(10).await;
    bucket
}

async fn start_others(harness: &TestCluster) {
    for number in 2..=4 {
        harness.start(number).await;
    }
    harness.sleep(60).await;
}

#[test]
fn multipart_uploads_complete() {
    with_cluster(4, 1, |harness| async move {
        let (bucket, mut keys) = (leave_one_node(&harness).await, Vec::new());

        for name in names("upload") {
            keys.push(upload_unlisted(&harness.node(1), &bucket, &name).await);
        }

        start_others(&harness).await;
        for key in keys {
            assert_object_size(&harness.node(2), &bucket, &key, PART_BYTES).await;
        }
    });
}

#[test]
fn overwrites_with_a_lifetime_succeed() {
    with_cluster(4, 4, |harness| async move {
        let (bucket, node) = (leave_one_node(&harness).await, harness.node(1));

        for name in names("value") {
            let change = KvChange::Put { value: "new".into(), content_type: None };
            let mut write = KvWrite::new(change, Level::Eventual);
            (write.overwrites, write.ttl) = (true, Some(Duration::from_secs(3_600)));
            node.catalog.kv().write(&bucket, &key(&name), write).await.unwrap();
        }

        start_others(&harness).await;
        for name in names("value") {
            let read = harness.node(2).catalog.kv().get(&bucket, &key(&name), Level::All).await;
            assert_eq!(read.unwrap().values[0].value, "new");
        }
    });
}

#[test]
fn increments_succeed_after_a_restart() {
    with_cluster(4, 2, |harness| async move {
        let bucket = leave_one_node(&harness).await;
        harness.crash(1);
        harness.start(1).await;
        harness.sleep(10).await;

        for name in [names("counter"), names("counter")].concat() {
            increment(&harness.node(1), &bucket, &name).await;
        }

        start_others(&harness).await;
        for name in names("counter") {
            assert_count(&harness.node(2), &bucket, &name, 2).await;
        }
    });
}

#[test]
fn listing_is_partial_only_on_request_and_says_so() {
    with_cluster(4, 3, |harness| async move {
        let (bucket, node) = (leave_one_node(&harness).await, harness.node(1));
        for name in names("key") {
            put(&node, &bucket, &name, 10).await.unwrap();
            increment(&node, &bucket, &name).await;
        }
        let request = ListObjects { max: 100, ..ListObjects::default() };
        let list = async || {
            let (gaps, value_gaps) = (ScanGaps::default(), Arc::new(ScanGaps::default()));
            let page = node.catalog.list_own_objects(&bucket, &request, Some(&gaps)).await.unwrap();
            let keys = page.entries.into_iter().filter_map(|entry| match entry {
                ListEntry::Object(it) => Some(it.key.as_str().to_owned()),
                ListEntry::CommonPrefix(_) => None,
            });
            assert_eq!(keys.collect::<Vec<_>>(), names("key"));
            let scan = KvScan { prefix: "key".into(), max: 100, ..KvScan::default() };
            let listing = KvListing { scan, gaps: Some(Arc::clone(&value_gaps)), ..<_>::default() };
            let values = node.catalog.kv().list(&bucket, Level::Eventual, listing).await.unwrap();
            assert_eq!(values.entries.len(), KEYS);
            [gaps.exist(), value_gaps.exist()]
        };

        let plain = node.catalog.list_objects(&bucket, &request).await;

        assert!(matches!(plain, Err(CatalogError::Unavailable { .. })), "{plain:?}");
        assert_eq!(list().await, [true; 2]);
        start_others(&harness).await;
        assert_eq!(list().await, [false; 2]);
    });
}
