//! Tests for strong keys of the key-value API, which have a single value each.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate::catalog::{CatalogError, KvBase, KvRead, KvScan};
use quorate::registry::settings::{BucketSettings, KvMode};
use quorate::registry::{BucketRecord, CreateBucket, OwnerId, RegistryError};
use quorate::replication::{Level, Outcome};

use crate::lab::{Lab, id, key, with_lab};

/// Creates a bucket with sloppy objects and strong keys. The two settings are independent.
async fn bucket(lab: &Lab) -> Arc<BucketRecord> {
    let (name, owner) = ("registers".parse().unwrap(), OwnerId("o".to_owned()));
    let settings = Arc::new(BucketSettings { kv: KvMode::Strong, ..BucketSettings::default() });
    let request = CreateBucket { settings, ..CreateBucket::new(name, owner, Level::Eventual) };
    let bucket = lab.node(1).directory.create_bucket(request).await.unwrap();
    lab.pause(2).await;
    bucket
}

fn text(read: &KvRead) -> Option<&str> {
    let [value] = read.values.as_slice() else { return None };
    Some(std::str::from_utf8(&value.value).unwrap())
}

async fn get(lab: &Lab, bucket: &BucketRecord, via: u8, name: &str) -> KvRead {
    lab.node(via).catalog.kv().get(bucket, &key(name), Level::Strong).await.unwrap()
}

#[test]
fn a_write_replaces_what_its_writer_has_read_and_nothing_else() {
    with_lab(20, Level::Strong, |lab| async move {
        let bucket = bucket(&lab).await;
        let put = async |via: u8, base: KvBase, value: &'static str| {
            let value = Bytes::from_static(value.as_bytes());
            lab.node(via).catalog.kv().put(&bucket, &key("k"), (Level::Strong, base), value).await
        };

        let first = put(1, KvBase::Nothing, "first").await.unwrap();
        assert!(matches!(put(2, KvBase::Nothing, "x").await, Err(CatalogError::ConditionFailed)));
        let read = get(&lab, &bucket, 3, "k").await;
        assert_eq!(text(&read), Some("first"));
        // A write returns the same context as a read of that value.
        assert_eq!(read.context, first.context);

        let seen = KvBase::from(read.context);
        put(2, seen.clone(), "second").await.unwrap();
        assert!(matches!(put(3, seen.clone(), "x").await, Err(CatalogError::ConditionFailed)));
        put(1, KvBase::Anything, "third").await.unwrap();
        assert_eq!(text(&get(&lab, &bucket, 2, "k").await), Some("third"));

        let delete = async |base: KvBase| {
            lab.node(2).catalog.kv().delete(&bucket, &key("k"), (Level::Strong, base)).await
        };
        assert!(matches!(delete(seen).await, Err(CatalogError::ConditionFailed)));
        delete(KvBase::from(get(&lab, &bucket, 1, "k").await.context)).await.unwrap();
        let gone = get(&lab, &bucket, 3, "k").await;
        assert_eq!((text(&gone), &gone.context), (None, &None));
        put(3, KvBase::Nothing, "anew").await.unwrap();
    });
}

/// Increments a counter `times` times, and returns the number of attempts with an unknown outcome.
async fn raise(lab: &Lab, bucket: &BucketRecord, via: u8, times: usize) -> usize {
    let (catalog, key) = (lab.node(via).catalog.clone(), key("number"));
    let (mut raised, mut in_doubt) = (0, 0);
    while raised < times {
        let Ok(read) = catalog.kv().get(bucket, &key, Level::Strong).await else { continue };
        let number: u64 = text(&read).unwrap_or("0").parse().unwrap();
        let base = read.context.map_or(KvBase::Nothing, KvBase::Seen);
        let next = Bytes::from((number + 1).to_string());
        match catalog.kv().put(bucket, &key, (Level::Strong, base), next).await {
            Ok(_) => raised += 1,
            Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => in_doubt += 1,
            Err(_) => {}
        }
    }
    in_doubt
}

#[test]
fn a_number_that_many_raise_is_raised_by_each_of_them_while_a_node_dies() {
    with_lab(21, Level::Strong, |lab| async move {
        let bucket = bucket(&lab).await;
        let killed = async {
            lab.pause(1).await;
            lab.cluster.crash(id(3));
            lab.pause(5).await;
            lab.start(3).await;
            0
        };

        let clients = (0..6).map(|client: u8| raise(&lab, &bucket, client % 2 + 1, 30));
        let (in_doubt, _) = futures_util::join!(join_all(clients), killed);

        let number: usize = text(&get(&lab, &bucket, 3, "number").await).unwrap().parse().unwrap();
        let most = 180 + in_doubt.into_iter().sum::<usize>();
        assert!((180..=most).contains(&number), "the counter is {number}, expected 180 to {most}");
    });
}

#[test]
fn a_minority_neither_reads_nor_writes_strong_keys_whatever_the_objects_level() {
    with_lab(22, Level::Strong, |lab| async move {
        let bucket = bucket(&lab).await;
        let (catalog, name) = (lab.node(1).catalog.clone(), key("k"));
        let asked = || (Level::Strong, KvBase::Anything);
        catalog.kv().put(&bucket, &name, asked(), Bytes::from_static(b"v")).await.unwrap();
        lab.cut(1);

        lab.assert_unavailable(catalog.kv().get(&bucket, &name, Level::Strong)).await;
        lab.assert_unavailable(catalog.kv().put(&bucket, &name, asked(), Bytes::new())).await;
        lab.assert_unavailable(catalog.kv().delete(&bucket, &name, asked())).await;
        let scan = KvScan { max: 10, ..KvScan::default() };
        lab.assert_unavailable(catalog.kv().scan(&bucket, Level::Strong, &scan)).await;
    });
}

#[test]
fn a_bucket_with_strong_keys_is_not_empty_and_lists_them() {
    with_lab(23, Level::Strong, |lab| async move {
        let bucket = bucket(&lab).await;
        let catalog = lab.node(2).catalog.clone();
        let asked = (Level::Strong, KvBase::Anything);
        catalog.kv().put(&bucket, &key("k"), asked, Bytes::from_static(b"v")).await.unwrap();

        let scan = KvScan { max: 10, ..KvScan::default() };
        let page = catalog.kv().scan(&bucket, Level::Strong, &scan).await.unwrap();
        assert_eq!(page.entries.len(), 1);
        let refused = catalog.directory().delete_bucket(&bucket).await;
        assert!(matches!(refused, Err(RegistryError::BucketNotEmpty)), "{refused:?}");

        let asked = (Level::Strong, KvBase::Anything);
        catalog.kv().delete(&bucket, &key("k"), asked).await.unwrap();
        catalog.directory().delete_bucket(&bucket).await.unwrap();
    });
}
