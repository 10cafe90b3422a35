//! The batches of the garbage collector, and the report of its backlog.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{TryStreamExt, future};
use quorate_base::env::{Backlog, BacklogReport, BacklogStatus};
use quorate_catalog::{CompletedPart, NewObject};
use quorate_cluster::tables::Level;
use quorate_network::client::s3::S3Request;
use quorate_node::config::Config;
use quorate_registry::BucketRecord;
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::ClusterOptions;
use quorate_store::{Batch, Family};

use super::{Deployment, Duration, Seed, TestCluster, WorldOptions, cost_of, key, run, simulate};

const BYTES: usize = 600;
/// The time in which every replica has had its turn at an entry, in seconds.
const COLLECTION: u64 = 100;

/// Returns options with a grace period of one minute, and without purges.
fn options(nodes: u8) -> ClusterOptions {
    ClusterOptions { nodes, repair: <_>::default(), ..super::options() }
}

fn rows(harness: &TestCluster, node: usize, family: Family) -> Vec<(Vec<u8>, Bytes)> {
    let rows = harness.cluster.rows(harness.cluster.founders()[node]);
    let rows = rows.iter().filter(|((it, _), _)| *it == family);
    rows.map(|((_, key), value)| (key.to_vec(), Bytes::copy_from_slice(value))).collect()
}

fn count(harness: &TestCluster, family: Family) -> usize {
    (0..harness.cluster.founders().len()).map(|node| rows(harness, node, family).len()).sum()
}

fn garbage(harness: &TestCluster) -> BacklogStatus {
    let backlogs = harness.node(0).catalog.backlog_statuses();
    backlogs.into_iter().find(|it| it.backlog == Backlog::Garbage).unwrap()
}

async fn assert_readable(harness: &TestCluster, bucket: &BucketRecord, number: u32, size: usize) {
    let reader = harness.node(0).catalog.get_object(bucket, &key(number), None).await.unwrap();
    let read = reader.read(0..reader.head.size).try_fold(0, |sum, it| future::ok(sum + it.len()));
    assert_eq!(read.await.unwrap(), size);
}

/// Copies the only queue entry of each node for every extent, as if all had lost a reference.
async fn queue_all_extents(harness: &TestCluster) {
    harness.sleep(2).await;
    for node in 0..3 {
        let [(entry, value)] = rows(harness, node, Family::Unrefs).try_into().unwrap();
        let mut batch = Batch::new();
        for (extent, _) in rows(harness, node, Family::ExtentRows) {
            let key = [&entry[..entry.len() - 16], &extent[extent.len() - 16..]].concat();
            batch.put(Family::Unrefs, key, value.clone());
        }
        harness.node(node).coordinator.replica().rows().commit(batch).await.unwrap();
    }
    assert_eq!(count(harness, Family::Unrefs), 6);
    harness.sleep(COLLECTION).await;
    assert_eq!([Family::Unrefs, Family::Extents].map(|it| count(harness, it)), [0, 3]);
}

#[test]
fn many_extents_are_freed_with_few_messages() {
    const OBJECTS: u32 = 400;
    let [without, with] = [0, OBJECTS].map(|replaced| {
        run(ClusterOptions { partitions: 64, ..options(5) }, async |harness| {
            let bucket = harness.bucket("data", Level::Strong).await;
            harness.put(&bucket, 0..OBJECTS, BYTES).await;
            harness.put(&bucket, 0..replaced, BYTES).await;
            harness.sleep(10).await;
            let queued = rows(harness, 0, Family::Unrefs).len() as u64;
            assert_eq!((garbage(harness).size, garbage(harness).age), (queued, Duration::ZERO));
            assert_eq!(count(harness, Family::Unrefs), 3 * replaced as usize);

            let cost = cost_of(harness.sleep(COLLECTION)).await;

            let left = [Family::Unrefs, Family::Extents].map(|it| count(harness, it));
            assert_eq!((left, garbage(harness).size), ([0, 3 * OBJECTS as usize], 0));
            assert_readable(harness, &bucket, 0, BYTES).await;
            cost.total.messages
        })
    });
    // Single requests take at least twelve messages for each extent.
    assert!(with < without + 2 * u64::from(OBJECTS), "{with} messages instead of {without}");
}

#[test]
fn a_queued_extent_of_the_current_object_is_retained() {
    run(options(3), async |harness| {
        let bucket = harness.bucket("data", Level::Strong).await;
        harness.put(&bucket, 0..1, BYTES).await;
        harness.sleep(1).await;
        harness.put(&bucket, 0..1, BYTES).await;
        queue_all_extents(harness).await;
        assert_readable(harness, &bucket, 0, BYTES).await;
    });
}

#[test]
fn a_queued_extent_of_an_open_upload_is_retained() {
    run(options(3), async |harness| {
        let (bucket, node) = (harness.bucket("data", Level::Strong).await, harness.node(0));
        let (uploads, mut parts) = (node.catalog.uploads(), Vec::new());
        let id = uploads.create(&bucket, key(0), NewObject::default()).await.unwrap().0;
        for _ in 0..2 {
            let mut body = ReadyBody::new(vec![7; 30_000]);
            let part = uploads.put_part(&bucket, &key(0), id, 1, &mut body).await.unwrap();
            parts = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
            harness.sleep(1).await;
        }
        queue_all_extents(harness).await;
        uploads.complete(&bucket, &key(0), id, parts.into()).await.unwrap();
        assert_readable(harness, &bucket, 0, 30_000).await;
    });
}

#[test]
fn garbage_that_waits_for_a_replica_is_reported_but_does_not_slow_writers() {
    run(options(3), async |harness| {
        let findings = async || -> BTreeSet<String> {
            let status = harness.node(1).status(Level::Strong).await;
            status.health.findings.into_iter().map(|it| it.code).collect()
        };
        let bucket = harness.bucket("data", Level::Strong).await;
        harness.crash(2);
        for _ in 0..16 {
            harness.sleep(30).await;
            harness.put(&bucket, 0..4, BYTES).await;
        }
        let backlog = garbage(harness);
        assert!(backlog.age.as_secs() > 300 && backlog.write_delay.is_zero(), "{backlog:?}");
        assert!(findings().await.contains("BACKLOG_GROWING"));

        harness.start(2).await;
        harness.sleep(2 * COLLECTION).await;
        assert_eq!(garbage(harness).size, 0);
        assert!(!findings().await.contains("BACKLOG_GROWING"));
    });
}

#[test]
fn a_saturated_worker_delays_writes_but_neither_reads_nor_deletions() {
    let test = async {
        let settings = (&Config::default(), WorldOptions::default());
        let clusters = [("costs", options(3))];
        let deployment = Box::pin(Deployment::start(Seed(1), &clusters, settings)).await.unwrap();
        Box::pin(deployment.join(1)).await.unwrap();
        let (site, time) = (&deployment.clusters[0], deployment.time);
        let client = site.client(0);
        client.s3_ok("data", S3Request::bucket(http::Method::PUT)).await.unwrap();
        let node = site.cluster.node(site.cluster.founders()[0]).unwrap();
        for size in 0..20 {
            time.sleep(Duration::from_millis(1_100)).await;
            let age = Duration::from_secs(60);
            let report = BacklogReport { size, age, is_saturated: true, ..<_>::default() };
            // The registrar stays idle without extents, so it does not replace this report.
            node.catalog.pacer().report(Backlog::Registration, report);
        }
        for method in [http::Method::PUT, http::Method::GET, http::Method::DELETE] {
            let started = time.elapsed();
            let request = S3Request::new(method.clone(), "key");
            let request =
                if method == http::Method::PUT { request.bytes(vec![7]) } else { request };
            Box::pin(client.s3_ok("data", request)).await.unwrap();
            let is_delayed = time.elapsed() - started > Duration::from_millis(500);
            assert_eq!(is_delayed, method == http::Method::PUT, "{method}");
        }
        assert_eq!(deployment.shut_down(), Vec::<String>::new());
    };
    simulate(Box::pin(test)).unwrap();
}
