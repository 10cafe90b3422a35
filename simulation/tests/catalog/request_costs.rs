//! Request cost tests, measured in counted operations. They fail if a request becomes more
//! expensive or causes unnecessary network traffic.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};
use quorate_base::types::{ByteCount, Key};
use quorate_catalog::{CatalogLimits, DeletionRequest, ListEntry, ListObjects};
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::io_counters::{self, IoCounters};
use quorate_simulation::tasks::on_behalf_of;
use quorate_simulation::world::World;

use super::{TestCluster, assert_object_size, put, with_options};
use crate::costs::baseline::{Counts, assert_within, in_own_process, measure};

/// The rows of the baseline in `request_costs.txt`, in the order of their measurement.
const MEASUREMENTS: [&str; 8] = [
    "put 4 KiB",
    "put 64 KiB",
    "put 2 MiB",
    "get 4 KiB",
    "get 64 KiB",
    "get 2 MiB",
    "list 100",
    "delete",
];

/// The time for which the follow-up work of requests is counted.
const FOLLOW_UP: Duration = Duration::from_millis(400);

const REQUESTS: u32 = 100;

/// Returns options with the production size thresholds and background intervals.
fn production_options(nodes: u8, gateways: u8) -> ClusterOptions {
    let limits = CatalogLimits {
        inline_max: ByteCount::kib(16),
        attached_max: ByteCount::mib(1),
        bodies_max: 64,
    };
    let (upkeep, collection, segment_size) = (<_>::default(), <_>::default(), ByteCount::mib(16));
    ClusterOptions {
        nodes,
        gateways,
        limits,
        upkeep,
        collection,
        segment_size,
        ..ClusterOptions::default()
    }
}

fn key(name: &str) -> Key {
    Key::new(name.as_bytes().to_vec()).unwrap()
}

/// Returns the cost of `requests`, including their follow-up work.
async fn cost(harness: &TestCluster, requests: impl Future) -> IoCounters {
    let _before = io_counters::take();
    requests.await;
    harness.world().time().sleep(FOLLOW_UP).await;
    io_counters::take()
}

/// Returns the cost of [`REQUESTS`] sequential requests through node 1, and of their follow-up work.
async fn sequentially<F: Future<Output = ()>>(
    harness: &TestCluster,
    request: impl Fn(u32) -> F,
) -> Counts {
    let requests = async {
        for number in 0..REQUESTS {
            Box::pin(request(number)).await;
        }
        harness.world().time().sleep(FOLLOW_UP).await;
    };
    measure(on_behalf_of(World::node_id(1), requests)).await
}

async fn listed(
    node: &Node,
    bucket: &BucketRecord,
    prefix: &'static str,
    max: usize,
) -> Vec<String> {
    let request = ListObjects { prefix: prefix.into(), max, ..ListObjects::default() };
    let page = node.catalog.list_objects(bucket, &request).await.unwrap();
    let name = |entry| match entry {
        ListEntry::Object(record) => record.key.to_string(),
        ListEntry::CommonPrefix(prefix) => panic!("{prefix:?}"),
    };
    page.entries.into_iter().map(name).collect()
}

async fn delete(node: &Node, bucket: &BucketRecord, name: &str) {
    node.catalog.delete_object(bucket, &key(name), DeletionRequest::default()).await.unwrap();
}

/// Creates a bucket and waits until the nodes have finished their startup work.
async fn idle_bucket(harness: &TestCluster) -> Arc<BucketRecord> {
    let bucket = harness.bucket(Level::Strong).await;
    harness.sleep(120).await;
    bucket
}

#[test]
fn request_costs_stay_within_the_baseline() {
    in_own_process(
        "catalog::request_costs::request_costs_stay_within_the_baseline",
        compare_with_baseline,
    );
}

fn compare_with_baseline() {
    with_options(production_options(3, 0), 1, |harness| async move {
        let (bucket, node) = (&*idle_bucket(&harness).await, &*harness.node(1));
        let (sizes, mut costs) = ([4 << 10, 64 << 10, 2 << 20], Vec::new());

        for size in sizes {
            let one = |number| async move {
                drop(put(node, bucket, &format!("{size}/{number}"), size).await.unwrap())
            };
            costs.push(sequentially(&harness, one).await);
        }
        for size in sizes {
            let one = |number| async move {
                assert_object_size(node, bucket, &key(&format!("{size}/{number}")), size).await
            };
            costs.push(sequentially(&harness, one).await);
        }
        let list =
            |_| async move { assert_eq!(listed(node, bucket, "4096/", 1_000).await.len(), 100) };
        costs.push(sequentially(&harness, list).await);
        let one = |number| async move { delete(node, bucket, &format!("4096/{number}")).await };
        costs.push(sequentially(&harness, one).await);

        let measured: Vec<_> = MEASUREMENTS.into_iter().zip(costs).collect();
        assert_within("tests/catalog/request_costs.txt", &measured);
    });
}

#[test]
fn listing_does_not_transfer_tombstones_or_miss_live_keys() {
    with_options(production_options(3, 0), 2, |harness| async move {
        let (bucket, node) = (&*idle_bucket(&harness).await, &*harness.node(1));
        let name = |number: u32| format!("queue/{number:05}");
        for first in (0..4_000).step_by(50) {
            let put_and_delete = |number| async move {
                put(node, bucket, &name(number), 1).await.unwrap();
                delete(node, bucket, &name(number)).await;
            };
            join_all((first..first + 50).map(put_and_delete)).await;
        }
        put(node, bucket, &name(4_000), 1).await.unwrap();
        harness.sleep(1).await;

        let first = async { assert_eq!(listed(node, bucket, "queue/", 1).await, [name(4_000)]) };
        let spent = cost(&harness, first).await;
        assert!(spent.bytes_sent < 8_000, "{spent:?}");

        // The replica that is queried first misses one PUT and one DELETE. Both keys lie among the
        // tombstones.
        put(node, bucket, &name(2_500), 1).await.unwrap();
        harness.partition(&[1], &[2, 3]);
        put(&harness.node(2), bucket, &name(3_000), 1).await.unwrap();
        delete(&harness.node(2), bucket, &name(2_500)).await;
        harness.crash(2);
        harness.heal(&[1], &[2, 3]);
        assert_eq!(listed(node, bucket, "queue/", 9).await, [name(3_000), name(4_000)]);
    });
}

#[test]
fn listing_skips_known_tombstones_but_finds_later_puts() {
    with_options(production_options(3, 0), 5, |harness| async move {
        // With a single index shard, few keys are needed for a long run of tombstones.
        let bucket =
            &BucketRecord { index_shards: 1, ..BucketRecord::clone(&*idle_bucket(&harness).await) };
        let (node, name) = (&*harness.node(1), |number: u32| format!("queue/{number:05}"));
        for first in (0..1_600).step_by(50) {
            let delete_one = |number| async move { delete(node, bucket, &name(number)).await };
            join_all((first..first + 50).map(delete_one)).await;
        }
        put(node, bucket, &name(1_600), 1).await.unwrap();
        harness.sleep(1).await;
        let list = async || assert_eq!(listed(node, bucket, "queue/", 9).await, [name(1_600)]);

        let (first, again) = (cost(&harness, list()).await, cost(&harness, list()).await);

        assert!(first.rows_read > 3_200 && again.rows_read < 400, "{first:?}, then {again:?}");
        put(&harness.node(2), bucket, &name(700), 1).await.unwrap();
        assert_eq!(listed(node, bucket, "queue/", 9).await, [name(700), name(1_600)]);
        delete(node, bucket, &name(700)).await;
        list().await;
    });
}

#[test]
fn cached_read_needs_no_task_and_yields_periodically() {
    with_options(production_options(3, 0), 6, |harness| async move {
        let (bucket, node, size) = (&*idle_bucket(&harness).await, &*harness.node(1), 3 << 20);
        put(node, bucket, "cached", size).await.unwrap();
        harness.sleep(1).await;
        let object = node.catalog.get_object(bucket, &key("cached"), None).await.unwrap();
        let mut body = object.read(0..object.head.size);

        // No other task runs between these polls.
        let polls = (0..15).map(|_| match body.next().now_or_never() {
            Some(Some(chunk)) => chunk.map(|_| 'c').unwrap(),
            Some(None) => '.',
            None => ' ',
        });

        assert_eq!(polls.collect::<String>(), "cccc cccc cccc.");
    });
}

#[test]
fn concurrent_reads_of_a_hot_object_are_coalesced() {
    with_options(production_options(4, 1), 3, |harness| async move {
        let (bucket, gateway, size) = (&*idle_bucket(&harness).await, &*harness.node(4), 100 << 10);
        put(gateway, bucket, "hot", size).await.unwrap();
        harness.sleep(1).await;

        let hot = key("hot");
        let spent = cost(
            &harness,
            join_all((0..200).map(|_| assert_object_size(gateway, bucket, &hot, size))),
        )
        .await;
        assert!(spent.bytes_sent < 12 * size as u64, "{spent:?}");

        put(&harness.node(1), bucket, "hot", size + 1).await.unwrap();
        assert_object_size(gateway, bucket, &hot, size + 1).await;
    });
}

#[test]
fn creating_a_bucket_does_not_read_other_buckets() {
    with_options(production_options(3, 0), 4, |harness| async move {
        idle_bucket(&harness).await;
        let create = async |via: u8, number: u32| {
            let name = format!("bucket-{number}").parse().unwrap();
            let request = CreateBucket::new(name, OwnerId("o".to_owned()), Level::Strong);
            harness.node(via).registry().create_bucket(request).await.unwrap();
        };
        for number in 0..REQUESTS {
            create(1, number).await;
        }

        let _before = io_counters::take();
        create(3, REQUESTS).await;

        let spent = io_counters::take();
        assert!(spent.rows_read < u64::from(REQUESTS), "{spent:?}");
    });
}
