//! The duration of restoring a failed disk, and the idle cost of the workers that fetch extents.

use std::time::Duration;

use quorate_base::types::{ByteCount, Medium};
use quorate_blob::{BlobWriteParams, ObjectName};
use quorate_cluster::tables::Level;
use quorate_node::config::Config;
use quorate_registry::routing_of;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::faults::{Fault, FaultTarget, Kind};

use super::reads::{Object, disks, objects};
use super::{TestCluster, cost_of, key, options, run, run_configured};

const CHUNK: u64 = 256 << 10;

/// Destroys a disk of node 1, and waits until its data is restored. Returns the lost bytes, and the
/// time from the first to the last restored extent.
async fn restore_disk(harness: &TestCluster) -> (u64, Duration) {
    let (time, node) = (harness.cluster.world().time(), harness.node(1));
    let stored = || node.blobs.segments().stats().live_bytes;
    let (complete, deadline) = (stored(), time.elapsed() + Duration::from_secs(300));
    harness.cluster.strike(Fault::at(Kind::BayLost, harness.cluster.founders()[1]));
    let (mut least, mut started) = (complete, time.elapsed());
    while least == complete || stored() < complete {
        assert!(time.elapsed() < deadline, "{} of {complete} bytes, at least {least}", stored());
        if stored() <= least {
            (least, started) = (stored(), time.elapsed());
        }
        time.sleep(Duration::from_millis(10)).await;
    }
    (complete - least, time.elapsed() - started)
}

/// Runs `test` on a cluster in which each node has one fragment of each of `count` objects.
fn with_fragments(
    (data, parity): (u8, u8),
    (count, bytes): (u32, u64),
    fetch_rate: Option<u64>,
    test: impl AsyncFnOnce(&TestCluster, &[Object]),
) {
    let code = Some(format!("{data}+{parity}").parse().unwrap());
    let mut options = ClusterOptions { nodes: data + parity, bays: 1, code, ..options() };
    options.upkeep.fetch_rate = fetch_rate.map(ByteCount);
    let mut config = Config::default();
    config.packing.enabled = false;
    run_configured(options, &config, async |harness| {
        let objects = objects(harness, 0, count, bytes).await;
        Box::pin(test(harness, &objects)).await;
    });
}

/// Stops `parity` other nodes, so that reading the objects needs the restored fragments.
async fn check_restored(harness: &TestCluster, objects: &[Object], parity: usize) {
    (2..2 + parity).for_each(|node| harness.crash(node));
    for object in objects {
        object.read(harness).await;
    }
}

#[test]
fn fragments_of_a_failed_disk_are_restored_at_the_full_fetch_rate() {
    with_fragments((10, 4), (30, 10 * CHUNK), Some(2 * CHUNK), async |harness, objects| {
        let (lost, took) = restore_disk(harness).await;

        let at_full_rate = Duration::from_millis(lost * 1_000 / (2 * CHUNK));
        assert!((10 * CHUNK..30 * CHUNK).contains(&lost), "{lost}");
        assert!(took > at_full_rate / 2 && took < at_full_rate, "{lost} bytes took {took:?}");
        check_restored(harness, objects, 4).await;
    });
}

#[test]
fn node_whose_peers_cannot_decode_does_so_itself_within_its_fetch_rate() {
    with_fragments((3, 1), (24, 3 * CHUNK), Some(2 * CHUNK), async |harness, objects| {
        let (network, nodes) = (harness.cluster.world().network(), harness.cluster.founders());
        let links = [(0, 2), (2, 0), (0, 3), (3, 0), (2, 3), (3, 2)];
        let links = links.map(|(from, to)| (nodes[from], nodes[to]));
        links.iter().for_each(|(from, to)| network.cut(*from, *to));

        let (lost, took) = restore_disk(harness).await;

        let at_full_rate = Duration::from_millis(lost * 1_000 / (2 * CHUNK));
        assert!(took > 2 * at_full_rate, "{lost} bytes took {took:?}");
        links.iter().for_each(|(from, to)| network.heal(*from, *to));
        harness.sleep(10).await;
        check_restored(harness, objects, 1).await;
    });
}

#[test]
fn fragments_are_restored_if_peers_fail_while_they_decode() {
    with_fragments((2, 1), (8, 19 * CHUNK + 5), None, async |harness, objects| {
        let (world, nodes) = (harness.cluster.world(), harness.cluster.founders());
        let network = world.network();
        // Each window takes a second, and the peers lose contact after their first window.
        network.set_quality(
            nodes[0],
            nodes[2],
            network.usual_quality().slow(Duration::from_millis(500)),
        );
        let separate = async {
            while !harness
                .cluster
                .coverage()
                .passed()
                .contains_key("a fragment is decoded from other fragments")
            {
                world.time().sleep(Duration::from_millis(10)).await;
            }
            network.cut(nodes[0], nodes[2]);
            network.cut(nodes[2], nodes[0]);
        };

        futures_util::future::join(restore_disk(harness), separate).await;

        check_restored(harness, objects, 1).await;
    });
}

#[test]
fn node_with_twelve_hard_disks_restores_enough_extents_at_once() {
    run(ClusterOptions { bays: 12, ..options() }, async |harness| {
        let bucket = harness.bucket("objects", Level::Strong).await;
        harness.put(&bucket, 0..1_000, 1_000).await;
        harness.sleep(2).await;
        let (network, nodes) = (harness.cluster.world().network(), harness.cluster.founders());
        for node in [0, 2] {
            network.set_quality(
                nodes[node],
                nodes[1],
                network.usual_quality().slow(Duration::from_millis(100)),
            );
        }
        for disk in (0..3).flat_map(|node| disks(harness, node)) {
            disk.drop_cache();
            disk.set_seek_time(Duration::from_millis(10));
        }

        let (lost, took) = restore_disk(harness).await;

        // With 10+4 and packs of 32 MiB, the default rate needs 80 fragments per second.
        assert!(u128::from(lost) > 80 * took.as_millis(), "{lost} bytes took {took:?}");
    });
}

#[test]
fn extent_workers_read_no_rows_while_idle_or_after_a_restart() {
    const WORKERS: [&str; 3] = ["extent fetcher", "extent registrar", "extent references"];
    for count in [20, 200] {
        run(options(), async |harness| {
            let bucket = harness.bucket("objects", Level::Strong).await;
            harness.put(&bucket, 0..count, 1_000).await;
            harness.sleep(30).await;

            let idle = cost_of(harness.sleep(60)).await;
            let restart = cost_of(async {
                harness.start(1).await;
                harness.sleep(60).await;
            })
            .await;

            for worker in WORKERS {
                let (idle, restart) = (idle.of(worker), restart.of(worker));
                assert_eq!((idle.index_seeks, idle.messages), (0, 0), "{worker}");
                assert!(
                    restart.rows_read == 0 && restart.index_seeks <= 2,
                    "{worker}: {restart:?}"
                );
            }
        });
    }
}

#[test]
fn fetcher_is_idle_after_a_rebuild_during_which_a_replica_was_down() {
    with_fragments((2, 2), (8, 2 * CHUNK), None, async |harness, _| {
        harness.crash(3);
        harness.sleep(15).await;
        restore_disk(harness).await;
        harness.sleep(30).await;

        let idle = cost_of(harness.sleep(30)).await.of("extent fetcher");

        assert_eq!((idle.index_seeks, idle.messages), (0, 0));
    });
}

#[test]
fn fetch_does_not_take_the_chunks_of_a_slow_put() {
    let mut options = ClusterOptions { nodes: 4, gateways: 1, ..options() };
    options.repair.interval = Duration::from_secs(1);
    run(options, async |harness| {
        let (bucket, gateway) = (harness.bucket("objects", Level::All).await, harness.node(3));
        let mut writer = gateway.blobs.writer(BlobWriteParams {
            disks_survived: 0,
            object: ObjectName {
                routing: routing_of(&bucket, &key(0)),
                sort: key(0).as_bytes().to_vec().into(),
            },
            begun: gateway.coordinator.context().now(),
            n: 3,
            level: Level::All,
            code: None,
            medium: Medium::default(),
        });
        let half = bytes::Bytes::from(vec![7; 2 * CHUNK as usize]);
        Box::pin(writer.push(half.clone())).await.unwrap();
        harness.sleep(1).await;
        let (network, nodes) = (harness.cluster.world().network(), harness.cluster.founders());
        let mut slow = network.usual_quality();
        slow.bytes_per_second = Some(CHUNK / 4);
        network.set_quality(nodes[3], nodes[2], slow);
        Box::pin(writer.push(half)).await.unwrap();

        let queued = async {
            harness.sleep(6).await;
            harness.node(2).blobs.prober().queued_objects(1).await.unwrap().0.len()
        };
        let (written, queued) = futures_util::future::join(Box::pin(writer.finish()), queued).await;

        written.unwrap();
        assert_eq!(queued, 1, "the row did not overtake the bytes");
    });
}
