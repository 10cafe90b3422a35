//! Placement of small bodies, which spread over all nodes although their object records occupy only
//! 16 partitions.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::types::{ByteCount, Key};
use quorate_catalog::{CatalogLimits, NewObject};
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_simulation::cluster::ClusterOptions;

use super::{ReadyBody, TestCluster, assert_object_size, put, with_options};

const BODY_BYTES: usize = 2_000;

fn stored_bytes(harness: &TestCluster, number: u8) -> u64 {
    harness.node(number).blobs.segments().stats().live_bytes
}

#[test]
fn one_bucket_of_small_objects_fills_twelve_nodes_evenly() {
    const NODES: u8 = 12;
    let options = ClusterOptions { nodes: NODES, partitions: 256, ..ClusterOptions::default() };
    with_options(options, 1, |harness| async move {
        let (bucket, node) = (&*harness.bucket(Level::Strong).await, &*harness.node(1));
        for first in (0..4_000).step_by(20) {
            let one = |number| async move {
                put(node, bucket, &format!("{number}"), BODY_BYTES).await.unwrap();
            };
            join_all((first..first + 20).map(one)).await;
        }
        harness.sleep(1).await;

        let stored: Vec<u64> = (1..=NODES).map(|number| stored_bytes(&harness, number)).collect();
        let (fullest, total) = (*stored.iter().max().unwrap(), stored.iter().sum::<u64>());
        assert!(total >= 3 * 4_000 * BODY_BYTES as u64, "{stored:?}");
        assert!(fullest * u64::from(NODES) <= total + total / 10, "{stored:?}");
    });
}

#[test]
fn small_bodies_avoid_a_node_that_is_down() {
    let limits = CatalogLimits {
        inline_max: ByteCount(100),
        attached_max: ByteCount::kib(4),
        bodies_max: 64,
    };
    let options = ClusterOptions { nodes: 6, partitions: 64, limits, ..ClusterOptions::default() };
    with_options(options, 2, |harness| async move {
        let (bucket, node) = (&*harness.bucket(Level::Strong).await, &*harness.node(1));
        harness.crash(6);
        harness.sleep(10).await;

        for number in 0..50 {
            put(node, bucket, &format!("{number}"), BODY_BYTES).await.unwrap();
        }
        harness.sleep(1).await;

        let total: u64 = (1..=5).map(|number| stored_bytes(&harness, number)).sum();
        assert!(total >= 3 * 50 * BODY_BYTES as u64, "only {total} bytes for three replicas");
        for number in 0..50 {
            let key = Key::new(format!("{number}")).unwrap();
            assert_object_size(&harness.node(2), bucket, &key, BODY_BYTES).await;
        }
    });
}

#[test]
fn the_orphan_scan_confirms_referenced_bodies_without_quorum_reads() {
    const QUORUM_CHECK: &str = "a possible orphan is checked against a quorum";
    let repair =
        RepairSettings { interval: Duration::from_secs(20), purge_lag: Duration::from_secs(30) };
    let options = ClusterOptions { nodes: 6, repair, ..ClusterOptions::default() };
    with_options(options, 3, |harness| async move {
        let (bucket, node) = (&*harness.bucket(Level::Strong).await, &*harness.node(1));
        for number in 0..50 {
            put(node, bucket, &format!("{number}"), BODY_BYTES).await.unwrap();
        }
        // The object record does not reference a part, so only a quorum check can confirm it.
        let key = Key::new("upload".to_owned()).unwrap();
        let uploads = node.catalog.uploads();
        let upload = uploads.create(bucket, key.clone(), NewObject::default()).await.unwrap().0;
        let mut body = ReadyBody::new(vec![7; 30_000]);
        uploads.put_part(bucket, &key, upload, 1, &mut body).await.unwrap();
        harness.sleep(300).await;

        let checks = harness.cluster.coverage().passed().get(QUORUM_CHECK).copied();
        assert_eq!(checks, Some(3), "only the three replicas of the part need a quorum");
    });
}
