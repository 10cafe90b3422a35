//! Tests for strong keys of the key-value API, which have a single value each.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_catalog::CatalogError;
use quorate_cluster::tables::{Level, Outcome};
use quorate_registry::settings::{BucketSettings, KvMode};
use quorate_registry::{BucketRecord, CreateBucket, OwnerId, RegistryError};
use quorate_values::{KvBase, KvRead, KvScan, Values};

use crate::strong::harness::{TestCluster, id, key, with_cluster};

/// Creates a bucket with sloppy objects and strong keys. The two settings are independent.
async fn bucket(harness: &TestCluster) -> Arc<BucketRecord> {
    let (name, owner) = ("registers".parse().unwrap(), OwnerId("o".to_owned()));
    let settings = Arc::new(BucketSettings { kv: KvMode::Strong, ..BucketSettings::default() });
    let request = CreateBucket { settings, ..CreateBucket::new(name, owner, Level::Eventual) };
    let bucket = harness.node(1).registry().create_bucket(request).await.unwrap();
    harness.sleep(2).await;
    bucket
}

fn text(read: &KvRead) -> Option<&str> {
    let [value] = read.values.as_slice() else { return None };
    Some(std::str::from_utf8(&value.value).unwrap())
}

async fn get(harness: &TestCluster, bucket: &BucketRecord, via: u8, name: &str) -> KvRead {
    harness.node(via).catalog.kv().get(bucket, &key(name), Level::Strong).await.unwrap()
}

#[test]
fn conditional_write_replaces_only_the_value_that_was_read() {
    with_cluster(20, Level::Strong, |harness| async move {
        let bucket = bucket(&harness).await;
        let put = async |via: u8, base: KvBase, value: &'static str| {
            let value = Bytes::from_static(value.as_bytes());
            harness
                .node(via)
                .catalog
                .kv()
                .put(&bucket, &key("k"), (Level::Strong, base), value)
                .await
        };

        let first = put(1, KvBase::Nothing, "first").await.unwrap();
        assert!(matches!(put(2, KvBase::Nothing, "x").await, Err(CatalogError::ConditionFailed)));
        let read = get(&harness, &bucket, 3, "k").await;
        assert_eq!(text(&read), Some("first"));
        // A write returns the same context as a read of that value.
        assert_eq!(read.context, first.context);

        let seen = KvBase::from(read.context);
        put(2, seen.clone(), "second").await.unwrap();
        assert!(matches!(put(3, seen.clone(), "x").await, Err(CatalogError::ConditionFailed)));
        put(1, KvBase::Anything, "third").await.unwrap();
        assert_eq!(text(&get(&harness, &bucket, 2, "k").await), Some("third"));

        let delete = async |base: KvBase| {
            harness.node(2).catalog.kv().delete(&bucket, &key("k"), (Level::Strong, base)).await
        };
        assert!(matches!(delete(seen).await, Err(CatalogError::ConditionFailed)));
        delete(KvBase::from(get(&harness, &bucket, 1, "k").await.context)).await.unwrap();
        let deleted = get(&harness, &bucket, 3, "k").await;
        assert_eq!((text(&deleted), &deleted.context), (None, &None));
        put(3, KvBase::Nothing, "anew").await.unwrap();
    });
}

/// Increments a counter `times` times, and returns the number of attempts with an unknown outcome.
async fn increment(harness: &TestCluster, bucket: &BucketRecord, via: u8, times: usize) -> usize {
    let (catalog, key) = (harness.node(via).catalog.clone(), key("number"));
    let (mut increments, mut uncertain) = (0, 0);
    while increments < times {
        let Ok(read) = catalog.kv().get(bucket, &key, Level::Strong).await else { continue };
        let number: u64 = text(&read).unwrap_or("0").parse().unwrap();
        let base = read.context.map_or(KvBase::Nothing, KvBase::Seen);
        let next = Bytes::from((number + 1).to_string());
        match catalog.kv().put(bucket, &key, (Level::Strong, base), next).await {
            Ok(_) => increments += 1,
            Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => uncertain += 1,
            Err(_) => {}
        }
    }
    uncertain
}

#[test]
fn concurrent_increments_survive_a_node_crash() {
    with_cluster(21, Level::Strong, |harness| async move {
        let bucket = bucket(&harness).await;
        let killed = async {
            harness.sleep(1).await;
            harness.cluster.crash(id(3));
            harness.sleep(5).await;
            harness.start(3).await;
            0
        };

        let clients = (0..6).map(|client: u8| increment(&harness, &bucket, client % 2 + 1, 30));
        let (uncertain, _) = futures_util::join!(join_all(clients), killed);

        let number: usize =
            text(&get(&harness, &bucket, 3, "number").await).unwrap().parse().unwrap();
        let max = 180 + uncertain.into_iter().sum::<usize>();
        assert!((180..=max).contains(&number), "the counter is {number}, expected 180 to {max}");
    });
}

#[test]
fn a_minority_neither_reads_nor_writes_strong_keys_whatever_the_objects_level() {
    with_cluster(22, Level::Strong, |harness| async move {
        let bucket = bucket(&harness).await;
        let (catalog, name) = (harness.node(1).catalog.clone(), key("k"));
        let options = || (Level::Strong, KvBase::Anything);
        catalog.kv().put(&bucket, &name, options(), Bytes::from_static(b"v")).await.unwrap();
        harness.isolate(1);

        harness.assert_unavailable(catalog.kv().get(&bucket, &name, Level::Strong)).await;
        harness.assert_unavailable(catalog.kv().put(&bucket, &name, options(), Bytes::new())).await;
        harness.assert_unavailable(catalog.kv().delete(&bucket, &name, options())).await;
        let scan = KvScan { max: 10, ..KvScan::default() };
        harness.assert_unavailable(catalog.kv().list(&bucket, Level::Strong, scan.into())).await;
    });
}

#[test]
fn a_bucket_with_strong_keys_is_not_empty_and_lists_them() {
    with_cluster(23, Level::Strong, |harness| async move {
        let bucket = bucket(&harness).await;
        let catalog = harness.node(2).catalog.clone();
        let options = (Level::Strong, KvBase::Anything);
        catalog.kv().put(&bucket, &key("k"), options, Bytes::from_static(b"v")).await.unwrap();

        let scan = KvScan { max: 10, ..KvScan::default() };
        let page = catalog.kv().list(&bucket, Level::Strong, scan.into()).await.unwrap();
        assert_eq!(page.entries.len(), 1);
        let rejected = catalog.registry().delete_bucket(&bucket).await;
        assert!(matches!(rejected, Err(RegistryError::BucketNotEmpty)), "{rejected:?}");

        let options = (Level::Strong, KvBase::Anything);
        catalog.kv().delete(&bucket, &key("k"), options).await.unwrap();
        catalog.registry().delete_bucket(&bucket).await.unwrap();
    });
}
