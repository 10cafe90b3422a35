//! Request cost tests, measured in counted operations. They fail if a request becomes more than 10%
//! more expensive or causes unnecessary network traffic.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};
use quorate::catalog::{CatalogLimits, DeletionRequest, ListEntry, ListObjects};
use quorate::node::Node;
use quorate::registry::{BucketRecord, CreateBucket, OwnerId};
use quorate::replication::Level;
use quorate::types::{ByteCount, Key};
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::work::{self, Work};

use super::{Rig, gets_all, put, with_options};

/// The baseline cost of 100 sequential requests on three nodes: rows read, rows written, syncs,
/// messages and bytes sent. Lower an entry when you make that request cheaper.
const COSTS: [(&str, [u64; 5]); 8] = [
    ("put 4 KiB", [900, 900, 300, 412, 904_744]),
    ("put 64 KiB", [4_500, 3_000, 645, 812, 13_229_810]),
    ("put 2 MiB", [4_503, 3_009, 905, 4_884, 419_566_852]),
    ("get 4 KiB", [300, 0, 0, 200, 10_890]),
    ("get 64 KiB", [300, 0, 0, 212, 11_344]),
    ("get 2 MiB", [400, 0, 0, 212, 11_754]),
    ("list 100", [20_000, 0, 0, 212, 413_554]),
    ("delete", [900, 1_500, 300, 412, 70_744]),
];

/// The allowance for background activity during each measurement.
const BESIDE: [u64; 5] = [20, 10, 10, 12, 1_000];

const REQUESTS: u32 = 100;

/// Returns options with the production size thresholds and background intervals.
fn as_shipped(nodes: u8, gateways: u8) -> ClusterOptions {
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

/// Returns the cost of `requests`, including the follow-up work in the next 400 ms.
async fn cost(rig: &Rig, requests: impl Future) -> Work {
    let _before = work::take();
    requests.await;
    rig.world().time().sleep(Duration::from_millis(400)).await;
    work::take()
}

async fn in_turn<F: Future<Output = ()>>(request: impl Fn(u32) -> F) {
    for number in 0..REQUESTS {
        Box::pin(request(number)).await;
    }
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
        ListEntry::Object(head) => head.key.to_string(),
        ListEntry::CommonPrefix(prefix) => panic!("{prefix:?}"),
    };
    page.entries.into_iter().map(name).collect()
}

async fn delete(node: &Node, bucket: &BucketRecord, name: &str) {
    node.catalog.delete_object(bucket, &key(name), DeletionRequest::default()).await.unwrap();
}

/// Creates a bucket and waits until the nodes have finished their startup work.
async fn at_rest(rig: &Rig) -> Arc<BucketRecord> {
    let bucket = rig.bucket(Level::Strong).await;
    rig.pause(120).await;
    bucket
}

#[test]
fn no_request_costs_a_tenth_more_than_it_did() {
    with_options(as_shipped(3, 0), 1, |rig| async move {
        let (bucket, node) = (&*at_rest(&rig).await, &*rig.node(1));
        let (sizes, mut costs) = ([4 << 10, 64 << 10, 2 << 20], Vec::new());

        for size in sizes {
            let one = |number| async move {
                drop(put(node, bucket, &format!("{size}/{number}"), size).await.unwrap())
            };
            costs.push(cost(&rig, in_turn(one)).await);
        }
        for size in sizes {
            let one = |number| async move {
                gets_all(node, bucket, &key(&format!("{size}/{number}")), size).await
            };
            costs.push(cost(&rig, in_turn(one)).await);
        }
        let list =
            |_| async move { assert_eq!(listed(node, bucket, "4096/", 1_000).await.len(), 100) };
        costs.push(cost(&rig, in_turn(list)).await);
        let one = |number| async move { delete(node, bucket, &format!("4096/{number}")).await };
        costs.push(cost(&rig, in_turn(one)).await);

        let counts =
            |it: Work| [it.rows_read, it.rows_written, it.syncs, it.messages, it.bytes_sent];
        let now: Vec<(&str, [u64; 5])> =
            COSTS.iter().map(|it| it.0).zip(costs.into_iter().map(counts)).collect();
        for ((request, before), (_, counts)) in COSTS.iter().zip(&now) {
            let is_held =
                |place: usize| counts[place] <= before[place] + before[place] / 10 + BESIDE[place];
            assert!((0..5).all(is_held), "{request} exceeds its baseline {before:?}: {now:?}");
        }
    });
}

#[test]
fn deleted_keys_in_the_way_of_a_listing_are_not_sent_and_hide_nothing() {
    with_options(as_shipped(3, 0), 2, |rig| async move {
        let (bucket, node) = (&*at_rest(&rig).await, &*rig.node(1));
        let name = |number: u32| format!("queue/{number:05}");
        for first in (0..4_000).step_by(50) {
            let come_and_go = |number| async move {
                put(node, bucket, &name(number), 1).await.unwrap();
                delete(node, bucket, &name(number)).await;
            };
            join_all((first..first + 50).map(come_and_go)).await;
        }
        put(node, bucket, &name(4_000), 1).await.unwrap();
        rig.pause(1).await;

        let first = async { assert_eq!(listed(node, bucket, "queue/", 1).await, [name(4_000)]) };
        let spent = cost(&rig, first).await;
        assert!(spent.bytes_sent < 8_000, "{spent:?}");

        // Among the tombstones, the replica that is queried first misses one PUT and one DELETE.
        put(node, bucket, &name(2_500), 1).await.unwrap();
        rig.split(&[1], &[2, 3]);
        put(&rig.node(2), bucket, &name(3_000), 1).await.unwrap();
        delete(&rig.node(2), bucket, &name(2_500)).await;
        rig.crash(2);
        rig.heal(&[1], &[2, 3]);
        assert_eq!(listed(node, bucket, "queue/", 9).await, [name(3_000), name(4_000)]);
    });
}

#[test]
fn deleted_keys_that_a_listing_has_passed_are_not_read_again_and_hide_no_later_put() {
    with_options(as_shipped(3, 0), 5, |rig| async move {
        // With a single index shard, few keys are needed for a long run of tombstones.
        let bucket =
            &BucketRecord { index_shards: 1, ..BucketRecord::clone(&*at_rest(&rig).await) };
        let (node, name) = (&*rig.node(1), |number: u32| format!("queue/{number:05}"));
        for first in (0..1_600).step_by(50) {
            let gone = |number| async move { delete(node, bucket, &name(number)).await };
            join_all((first..first + 50).map(gone)).await;
        }
        put(node, bucket, &name(1_600), 1).await.unwrap();
        rig.pause(1).await;
        let list = async || assert_eq!(listed(node, bucket, "queue/", 9).await, [name(1_600)]);

        let (first, again) = (cost(&rig, list()).await, cost(&rig, list()).await);

        assert!(first.rows_read > 3_200 && again.rows_read < 400, "{first:?}, then {again:?}");
        put(&rig.node(2), bucket, &name(700), 1).await.unwrap();
        assert_eq!(listed(node, bucket, "queue/", 9).await, [name(700), name(1_600)]);
        delete(node, bucket, &name(700)).await;
        list().await;
    });
}

#[test]
fn a_cached_body_waits_for_no_task_and_leaves_its_thread_to_others_in_turns() {
    with_options(as_shipped(3, 0), 6, |rig| async move {
        let (bucket, node, size) = (&*at_rest(&rig).await, &*rig.node(1), 3 << 20);
        put(node, bucket, "cached", size).await.unwrap();
        rig.pause(1).await;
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
fn a_body_that_hundreds_ask_for_comes_to_their_gateway_a_few_times() {
    with_options(as_shipped(4, 1), 3, |rig| async move {
        let (bucket, gateway, size) = (&*at_rest(&rig).await, &*rig.node(4), 100 << 10);
        put(gateway, bucket, "hot", size).await.unwrap();
        rig.pause(1).await;

        let hot = key("hot");
        let spent =
            cost(&rig, join_all((0..200).map(|_| gets_all(gateway, bucket, &hot, size)))).await;
        assert!(spent.bytes_sent < 12 * size as u64, "{spent:?}");

        put(&rig.node(1), bucket, "hot", size + 1).await.unwrap();
        gets_all(gateway, bucket, &hot, size + 1).await;
    });
}

#[test]
fn a_new_bucket_has_no_other_one_read() {
    with_options(as_shipped(3, 0), 4, |rig| async move {
        at_rest(&rig).await;
        let create = async |via: u8, number: u32| {
            let name = format!("bucket-{number}").parse().unwrap();
            let request = CreateBucket::new(name, OwnerId("o".to_owned()), Level::Strong);
            rig.node(via).directory.create_bucket(request).await.unwrap();
        };
        for number in 0..REQUESTS {
            create(1, number).await;
        }

        let _before = work::take();
        create(3, REQUESTS).await;

        let spent = work::take();
        assert!(spent.rows_read < u64::from(REQUESTS), "{spent:?}");
    });
}
