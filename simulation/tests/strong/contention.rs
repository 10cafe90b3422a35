//! Tests for many clients that write one key through all nodes. While all nodes are healthy,
//! contention alone must not fail a request.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_catalog::{CatalogError, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_registry::settings::{BucketSettings, KvMode};
use quorate_registry::{CreateBucket, OwnerId};
use quorate_values::{KvBase, Values};

use crate::strong::harness::{key, with_cluster};

const CLIENTS: u8 = 32;

#[test]
fn contended_register_loses_no_increment_and_fails_no_request() {
    with_cluster(90, Level::Strong, |harness| async move {
        let (name, owner) = ("registers".parse().unwrap(), OwnerId("o".to_owned()));
        let settings = Arc::new(BucketSettings { kv: KvMode::Strong, ..BucketSettings::default() });
        let request = CreateBucket { settings, ..CreateBucket::new(name, owner, Level::Strong) };
        let bucket = harness.node(1).registry().create_bucket(request).await.unwrap();
        harness.sleep(2).await;
        let read = async |via: u8| {
            let (node, key) = (harness.node(via), key("counter"));
            let read = Box::pin(node.catalog.kv().get(&bucket, &key, Level::Strong)).await.unwrap();
            let count = read.values.first().map_or(0, |it| it.value.len());
            (count, read.context.filter(|_| count > 0).map_or(KvBase::Nothing, KvBase::Seen))
        };
        let write = async |via: u8, name: &str, base: KvBase, length: usize| {
            let (node, key, value) = (harness.node(via), key(name), Bytes::from(vec![0; length]));
            Box::pin(node.catalog.kv().put(&bucket, &key, (Level::Strong, base), value)).await
        };
        let client = async |number: u8| {
            let (via, mut increments) = (number % 3 + 1, 0);
            for _ in 0..12 {
                write(via, "blind", KvBase::Anything, 1).await.unwrap();
                let (count, base) = read(via).await;
                match write(via, "counter", base, count + 1).await {
                    Ok(_) => increments += 1,
                    Err(CatalogError::ConditionFailed) => {}
                    Err(error) => panic!("contention failed a request: {error}"),
                }
            }
            increments
        };

        let increments: usize = join_all((0..CLIENTS).map(client)).await.into_iter().sum();

        assert!(increments > 0);
        assert_eq!(read(2).await.0, increments);
        let passed = harness.cluster.coverage().passed();
        assert!(passed.contains_key("operations share a Paxos round"), "{passed:?}");
    });
}

#[test]
fn contended_object_fails_no_request() {
    with_cluster(91, Level::Strong, |harness| async move {
        let client = async |number: u8| {
            let via = number % 3 + 1;
            for round in 0..6 {
                let text = format!("{number} {round}");
                let etag = Box::pin(harness.put(via, "k", &text, WriteCondition::Always)).await;
                let condition = WriteCondition::Matches(vec![etag.unwrap()]);
                let swapped = Box::pin(harness.put(via, "k", "swapped", condition)).await;
                assert!(
                    matches!(swapped, Ok(_) | Err(CatalogError::ConditionFailed)),
                    "{swapped:?}"
                );
            }
        };

        join_all((0..CLIENTS).map(client)).await;

        assert!(harness.cluster.coverage().passed().contains_key("a gateway waits for its turn"));
    });
}
