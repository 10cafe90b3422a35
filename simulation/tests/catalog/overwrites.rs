//! Writes of the key-value API that replace all siblings without a context.

use std::time::Duration;

use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_values::{KvChange, KvWrite, Values};

use super::forwarding::key;
use super::with_cluster;

async fn overwrite(node: &Node, bucket: &BucketRecord, value: String, ttl: Option<Duration>) {
    let change = KvChange::Put { value: value.into(), content_type: None };
    let mut write = KvWrite::new(change, Level::Quorum);
    (write.overwrites, write.ttl) = (true, ttl);
    let written = node.catalog.kv().write(bucket, &key("key"), write).await.unwrap();
    assert!(written.context.is_none(), "a deletion with this context could miss a replaced value");
}

#[test]
fn overwrites_through_any_node_leave_one_value() {
    with_cluster(4, 1, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;

        for number in 1..=40 {
            overwrite(&harness.node(number % 4 + 1), &bucket, number.to_string(), None).await;
            harness.world().time().sleep(Duration::from_millis(100)).await;
        }

        let read =
            harness.node(1).catalog.kv().get(&bucket, &key("key"), Level::All).await.unwrap();
        assert_eq!(read.values.into_iter().map(|it| it.value).collect::<Vec<_>>(), ["40"]);
    });
}

#[test]
fn overwritten_value_does_not_return_after_an_expiry() {
    with_cluster(3, 2, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;
        harness.pause_repair().await;
        harness.partition(&[3], &[1, 2]);
        harness.sleep(10).await;
        overwrite(&harness.node(1), &bucket, "old".to_owned(), None).await;
        harness.sleep(15).await;
        harness.heal(&[3], &[1, 2]);
        harness.sleep(10).await;

        overwrite(&harness.node(3), &bucket, "new".to_owned(), Some(Duration::from_secs(5))).await;
        harness.sleep(10).await;

        let read =
            harness.node(1).catalog.kv().get(&bucket, &key("key"), Level::All).await.unwrap();
        assert_eq!(read.values, []);
    });
}

#[test]
fn read_repairs_a_missed_overwrite_but_not_one_in_flight() {
    with_cluster(3, 3, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;
        let (writer, key) = (harness.node(1), key("key"));
        let values = async |number, level| {
            let read = harness.node(number).catalog.kv().get(&bucket, &key, level).await.unwrap();
            read.values.into_iter().map(|it| it.value).collect::<Vec<_>>()
        };
        harness.pause_repair().await;
        for number in 0..20 {
            futures_util::join!(
                overwrite(&writer, &bucket, number.to_string(), None),
                values(2, Level::All)
            );
        }
        let probes = harness.cluster.coverage().passed();
        assert_eq!(probes.get("a read repairs a stale replica"), None);

        harness.partition(&[3], &[1, 2]);
        harness.sleep(10).await;
        overwrite(&writer, &bucket, "missed".to_owned(), None).await;
        harness.sleep(15).await;
        harness.heal(&[3], &[1, 2]);
        harness.sleep(10).await;
        assert_eq!(values(3, Level::Eventual).await, ["19"]);
        assert_eq!(values(2, Level::All).await, ["missed"]);
        harness.sleep(1).await;

        assert_eq!(values(3, Level::Eventual).await, ["missed"]);
    });
}
