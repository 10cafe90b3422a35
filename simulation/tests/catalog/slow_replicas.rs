//! Tests that one slow, lagging, hung or dying replica neither delays nor fails large requests.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_base::env::Tasks as _;
use quorate_base::types::{ByteCount, Key};
use quorate_blob::STALL_MAX;
use quorate_catalog::ListObjects;
use quorate_cluster::tables::{Level, OperatorCommand};
use quorate_registry::BucketRecord;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::network::LinkQuality;
use quorate_simulation::world::World;
use quorate_store::Family;
use tokio::sync::oneshot;

use super::{TestCluster, assert_object_size, put, with_cluster, with_options};

const BYTES: usize = 12_000_000;

/// Returns the options for `replicas` storage nodes and one gateway, which is the last node.
fn with_gateway(replicas: u8, code: &str) -> ClusterOptions {
    ClusterOptions { nodes: replicas + 1, gateways: 1, code: code.parse().ok(), ..<_>::default() }
}

impl TestCluster {
    /// Limits each link of `nodes` to `megabits` per second.
    fn throttle(&self, nodes: &[u8], megabits: u64) {
        let all: Vec<u8> = (1..).take(self.world().nodes().len()).collect();
        let quality = LinkQuality { bytes_per_second: Some(megabits * 125_000), ..<_>::default() };
        self.links(nodes, &all, |from, to| self.world().network().set_quality(from, to, quality));
    }

    async fn timed_put(&self, via: u8, bucket: &BucketRecord, name: &str) -> Duration {
        let started = self.world().time().elapsed();
        Box::pin(put(&self.node(via), bucket, name, BYTES)).await.unwrap();
        self.world().time().elapsed() - started
    }

    async fn timed_get(&self, via: u8, bucket: &BucketRecord, name: &str) -> Duration {
        let (node, started) = (self.node(via), self.world().time().elapsed());
        node.catalog.blobs().reader().set_cache_size(ByteCount(0));
        assert_object_size(&node, bucket, &Key::new(name.to_owned()).unwrap(), BYTES).await;
        self.world().time().elapsed() - started
    }

    /// Lists the bucket 40 times, and checks that it has `count` objects.
    async fn timed_listings(&self, via: u8, bucket: &BucketRecord, count: usize) -> Duration {
        let (node, started) = (self.node(via), self.world().time().elapsed());
        let request = ListObjects { max: 1_000, ..ListObjects::default() };
        for _ in 0..40 {
            let page = node.catalog.list_objects(bucket, &request).await.unwrap();
            assert_eq!(page.entries.len(), count);
        }
        self.world().time().elapsed() - started
    }

    async fn put_keys(&self, bucket: &BucketRecord, prefix: &str) {
        let node = self.node(1);
        let write =
            async |number| put(&node, bucket, &format!("{prefix}{number}"), 10).await.unwrap();
        join_all((0..200).map(write)).await;
    }

    fn extents_on(&self, number: u8) -> usize {
        let rows = self.cluster.rows(World::node_id(number));
        rows.keys().filter(|(family, _)| *family == Family::Extents).count()
    }
}

#[track_caller]
fn assert_keeps_pace(healthy: Duration, degraded: Duration) {
    assert!(degraded < healthy * 3 / 2, "{degraded:?} instead of {healthy:?}");
}

#[test]
fn put_leaves_a_slow_replica_behind_and_repair_follows() {
    for megabits in [5, 20] {
        with_cluster(3, 1, |harness| async move {
            let bucket = harness.bucket(Level::Strong).await;
            harness.throttle(&[1, 2, 3], 60);
            let healthy = harness.timed_put(1, &bucket, "healthy").await;
            harness.sleep(5).await;
            harness.throttle(&[3], megabits);

            assert_keeps_pace(healthy, harness.timed_put(1, &bucket, "slow").await);

            harness.sleep(1).await;
            assert_eq!([1, 2, 3].map(|node| harness.extents_on(node)), [2, 2, 1]);
            // The transfer alone takes 19 s at the lower rate.
            harness.sleep(30).await;
            assert_eq!(harness.extents_on(3), 2);
        });
    }
}

#[test]
fn put_returns_to_a_slow_replica_when_a_fast_one_dies() {
    // The body takes about 530 ms, so the deaths fall before and after its last chunk is queued.
    const SIZE: usize = 4_000_000;
    for millis in [300, 400, 500] {
        with_cluster(3, 1, |harness| async move {
            let (bucket, node) = (harness.bucket(Level::Strong).await, harness.node(1));
            harness.throttle(&[1, 2, 3], 60);
            harness.throttle(&[3], 10);
            harness.timed_put(1, &bucket, "finds the slow replica").await;
            let crash = async {
                harness.world().time().sleep(Duration::from_millis(millis)).await;
                harness.crash(2);
            };

            join(Box::pin(put(&node, &bucket, "k", SIZE)), crash).await.0.unwrap();

            let key = Key::new("k".to_owned()).unwrap();
            assert_object_size(&harness.node(3), &bucket, &key, SIZE).await;
        });
    }
}

#[test]
fn put_waits_for_replicas_that_are_needed_or_equally_slow() {
    for (level, slow) in
        [(Level::All, &[3][..]), (Level::Strong, &[2, 3]), (Level::Eventual, &[2, 3])]
    {
        with_cluster(3, 2, |harness| async move {
            let bucket = harness.bucket(level).await;
            harness.throttle(slow, 10);

            harness.timed_put(1, &bucket, "k").await;

            harness.sleep(3).await;
            assert_eq!([1, 2, 3].map(|node| harness.extents_on(node)), [1, 1, 1], "{level}");
        });
    }
}

#[test]
fn hung_disk_delays_no_put_or_get() {
    for hung in [1, 2, 3] {
        with_cluster(3, 3, |harness| async move {
            let bucket = harness.bucket(Level::Strong).await;
            harness.throttle(&[1, 2, 3], 60);
            let healthy = harness.timed_put(1, &bucket, "healthy").await;
            harness.slow_down(hung, Duration::from_secs(3_600));

            // The later bodies find the queue of the hung disk full.
            for name in ["a", "b", "c", "d"] {
                assert_keeps_pace(healthy, harness.timed_put(1, &bucket, name).await);
            }
            assert_keeps_pace(healthy, harness.timed_get(1, &bucket, "a").await);
        });
    }
}

/// Throttles each storage node in turn, and downloads an object six times.
fn download_past_slow_nodes(replicas: u8, code: &str, megabits: u64) {
    with_options(with_gateway(replicas, code), 4, |harness| async move {
        let (bucket, gateway) = (harness.bucket(Level::Strong).await, replicas + 1);
        harness.timed_put(gateway, &bucket, "k").await;
        let download = async || {
            let mut total = Duration::ZERO;
            for _ in 0..6 {
                total += harness.timed_get(gateway, &bucket, "k").await;
            }
            total
        };
        let healthy = download().await;
        for slow in 1..=replicas {
            harness.throttle(&[slow], megabits);
            assert_keeps_pace(healthy, download().await);
            harness.throttle(&[slow], 100_000);
            harness.sleep(15).await;
        }
    });
}

#[test]
fn get_leaves_a_slow_replica() {
    download_past_slow_nodes(3, "", 5);
    // At this rate, no single chunk is late.
    download_past_slow_nodes(3, "", 80);
}

#[test]
fn coded_get_decodes_around_a_slow_node() {
    download_past_slow_nodes(4, "2+2", 5);
}

#[test]
fn coded_put_leaves_a_slow_node_behind() {
    with_options(with_gateway(4, "2+2"), 5, |harness| async move {
        let bucket = harness.bucket(Level::Strong).await;
        harness.throttle(&[5], 40);
        let healthy = harness.timed_put(5, &bucket, "healthy").await;
        harness.throttle(&[3], 5);

        assert_keeps_pace(healthy, harness.timed_put(5, &bucket, "slow").await);

        harness.throttle(&[3], 40);
        harness.sleep(20).await;
        assert_eq!(harness.extents_on(3), 2);
    });
}

#[test]
fn coded_puts_wait_while_no_node_gets_the_cpu() {
    with_options(with_gateway(4, "2+2"), 9, |harness| async move {
        let bucket = harness.bucket(Level::All).await;
        // The registration of the code would otherwise queue behind the first upload.
        let code = quorate_registry::settings::SettingsChange::Code("2+2".parse().unwrap());
        harness.node(5).registry().change_settings(&bucket, code).await.unwrap();
        harness.throttle(&[5], 20);
        let upload = |name: &'static str| {
            let (node, bucket) = (harness.node(5), Arc::clone(&bucket));
            let (sender, receiver) = oneshot::channel();
            let task = async move { drop(sender.send(put(&node, &bucket, name, BYTES).await)) };
            // The upload runs in a task of the gateway, so that it pauses with the gateway.
            harness.tasks.lock()[&World::node_id(5)].spawn("upload", Box::pin(task)).detach();
            receiver
        };
        let uploads = ["a", "b", "c", "d"].map(upload);

        harness.sleep(1).await;
        harness.tasks.lock().values().for_each(|tasks| tasks.pause());
        harness.world().time().sleep(STALL_MAX + Duration::from_secs(1)).await;
        harness.tasks.lock().values().for_each(|tasks| tasks.resume());

        for receipt in join_all(uploads).await {
            receipt.unwrap().unwrap();
        }
        harness.sleep(2).await;
        // An extent that lost a fragment would have been written again as replicas.
        assert_eq!([1, 2, 3, 4].map(|node| harness.extents_on(node)), [4; 4]);
    });
}

#[test]
fn coded_put_survives_the_death_of_a_node() {
    for (code, millis) in [("3+1", 0), ("3+1", 100), ("2+2", 0), ("2+2", 100)] {
        with_options(with_gateway(4, code), 6, |harness| async move {
            let bucket = harness.bucket(Level::Strong).await;
            harness.timed_put(5, &bucket, "first").await;
            harness.sleep(2).await;
            assert_eq!([1, 2, 3, 4].map(|node| harness.extents_on(node)), [1; 4]);
            let crash = async {
                harness.world().time().sleep(Duration::from_millis(millis)).await;
                harness.crash(2);
            };

            join(harness.timed_put(5, &bucket, "k"), crash).await;

            // The acknowledged body must survive the loss of another node.
            let key = Key::new("k".to_owned()).unwrap();
            let reader = harness.node(5).catalog.get_object(&bucket, &key, None).await.unwrap();
            harness.crash(3);
            let chunks: Vec<_> = futures_util::StreamExt::collect(reader.read(0..u64::MAX)).await;
            assert_eq!(chunks.into_iter().map(|it| it.unwrap().len()).sum::<usize>(), BYTES);
        });
    }
}

#[test]
fn listing_outvotes_a_replica_that_missed_writes() {
    with_cluster(3, 7, |harness| async move {
        let bucket = harness.bucket(Level::Strong).await;
        harness.put_keys(&bucket, "old").await;
        harness.sleep(1).await;
        let healthy = harness.timed_listings(3, &bucket, 200).await;
        harness.node(1).repair.inventory(OperatorCommand::Pause).await.unwrap();
        harness.world().network().set_deaf(World::node_id(3), 1_000);
        harness.put_keys(&bucket, "new").await;
        harness.sleep(1).await;
        harness.world().network().set_deaf(World::node_id(3), 0);

        for via in 1..=3 {
            assert_keeps_pace(healthy, harness.timed_listings(via, &bucket, 400).await);
        }
    });
}

#[test]
fn listing_avoids_a_slow_replica() {
    with_options(with_gateway(3, ""), 8, |harness| async move {
        let bucket = harness.bucket(Level::Strong).await;
        harness.put_keys(&bucket, "k").await;
        harness.sleep(1).await;
        let healthy = harness.timed_listings(4, &bucket, 200).await;

        for slow in 1..=3 {
            harness.slow_down(slow, Duration::from_millis(300));
            assert_keeps_pace(healthy, harness.timed_listings(4, &bucket, 200).await);
            harness.slow_down(slow, Duration::ZERO);
            harness.sleep(10).await;
        }
    });
}
