//! Tests that a rolled-back node counts in no quorum while one witness is reachable, and that a
//! crash is never mistaken for a rollback.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use quorate_base::types::Medium;
use quorate_blob::{BlobWriteParams, ObjectName};
use quorate_catalog::{CatalogError, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_simulation::cluster::{PowerMode, Speed, Volume};
use quorate_store::{CommitId, Family};

use crate::strong::harness::{TestCluster, id, with_cluster, with_cluster_of};

async fn pause(harness: &TestCluster, millis: u64) {
    harness.cluster.world().time().sleep(Duration::from_millis(millis)).await;
}

fn is_stopped(harness: &TestCluster, number: u8) -> bool {
    harness.node(number).membership.verdict().borrow().is_some()
}

fn cut(harness: &TestCluster, one: u8, other: u8) {
    harness.cluster.world().network().cut(id(one), id(other));
    harness.cluster.world().network().cut(id(other), id(one));
}

/// Writes the key `lock` while node 2 is down, and reverts node 3 to the moment before. Only node 1
/// then runs, has the key, and is a witness.
async fn lose_one_write(harness: &TestCluster, via: u8) {
    harness.sleep(15).await;
    harness.cluster.crash(id(2));
    harness.sleep(5).await;
    let snapshot = harness.cluster.snapshot(id(3)).unwrap();
    harness.put(via, "lock", "first", WriteCondition::Always).await.unwrap();
    if via == 3 {
        pause(harness, 100).await;
    }
    harness.cluster.roll_back(id(3), &snapshot);
}

async fn assert_lock_is_held(harness: &TestCluster) {
    for via in [3, 2] {
        let second = harness.put(via, "lock", "second", WriteCondition::Absent).await;
        assert!(second.is_err(), "the rollback went unnoticed: the lock was won twice");
    }
    harness.sleep(5).await;
    assert!(is_stopped(harness, 3), "the rollback went unnoticed");
    assert!(!is_stopped(harness, 1) && !is_stopped(harness, 2));
}

#[test]
fn loss_of_one_acknowledged_write_is_detected() {
    for (seed, via) in [(1, 1), (2, 3), (3, 1), (4, 3)] {
        with_cluster(seed, Level::Strong, |harness| async move {
            lose_one_write(&harness, via).await;

            join(harness.start(2), harness.start(3)).await;

            assert_lock_is_held(&harness).await;
            assert_eq!(harness.text(2, "lock").await.as_deref(), Some("first"));
        });
    }
}

#[test]
fn coordinator_reports_a_commit_that_ended_after_its_last_request() {
    // Background messages also carry commit numbers, so the test tries several moments.
    for millis in [13_300, 15_700, 17_100] {
        with_cluster(11, Level::Strict, |harness| async move {
            harness.sleep(2).await;
            harness.cluster.crash(id(2));
            let slow = Speed::Slow(Duration::from_millis(30));
            harness.cluster.set_speed(id(3), Volume::Metadata, slow);
            pause(&harness, millis).await;
            let snapshot = harness.cluster.snapshot(id(3)).unwrap();
            harness.put(3, "k", "v", WriteCondition::Always).await.unwrap();
            pause(&harness, 100).await;

            harness.cluster.roll_back(id(3), &snapshot);
            harness.start(3).await;

            harness.sleep(5).await;
            assert!(is_stopped(&harness, 3), "the rollback went unnoticed");
        });
    }
}

#[test]
fn restarts_of_the_witness_and_of_the_isolated_node_hide_nothing() {
    with_cluster(5, Level::Strong, |harness| async move {
        lose_one_write(&harness, 1).await;
        harness.sleep(2).await;
        harness.cluster.crash(id(1));
        for _ in 0..3 {
            harness.start(3).await;
            harness.sleep(30).await;
            harness.node(3).coordinator.replica().rows().barrier().await.unwrap();
        }

        join(harness.start(1), harness.start(2)).await;

        assert_lock_is_held(&harness).await;
    });
}

#[test]
fn witness_that_reaches_only_the_third_node_is_enough() {
    with_cluster(6, Level::Strong, |harness| async move {
        lose_one_write(&harness, 1).await;
        cut(&harness, 1, 3);

        join(harness.start(2), harness.start(3)).await;
        harness.sleep(10).await;

        assert_lock_is_held(&harness).await;
    });
}

#[test]
fn restarted_node_waits_for_a_live_member_but_not_forever() {
    with_cluster(7, Level::Strong, |harness| async move {
        harness.sleep(15).await;
        cut(&harness, 1, 3);

        harness.start(3).await;

        let confirmed = harness.node(3).membership.confirmed();
        harness.sleep(5).await;
        assert!(!*confirmed.borrow(), "a possible witness was not awaited");
        harness.sleep(7).await;
        assert!(*confirmed.borrow());
    });
}

#[test]
fn rolled_back_node_does_not_count_in_a_strict_read() {
    for via in [1, 3] {
        with_cluster(8, Level::Strict, |harness| async move {
            lose_one_write(&harness, via).await;
            cut(&harness, 1, 2);
            harness.start(2).await;
            let network = harness.cluster.world().network();
            let slow = network.usual_quality().slow(Duration::from_millis(150));
            network.set_quality(id(1), id(3), slow);
            harness.sleep(5).await;

            harness.start(3).await;

            for _ in 0..20 {
                let read = harness.get(2, "lock").await;
                assert!(!matches!(read, Err(CatalogError::NoSuchKey)), "I9: the key is absent");
                pause(&harness, 50).await;
            }
            assert!(is_stopped(&harness, 3));
        });
    }
}

/// A process that is reverted with its memory keeps its incarnation, and continues to commit. Its
/// witness is left with a commit that the process never made.
#[test]
fn running_node_stops_if_a_witness_knows_a_commit_that_it_skipped() {
    for via in [1, 3] {
        with_cluster(9, Level::Strong, |harness| async move {
            harness.sleep(15).await;
            let (witness, reverted) = (harness.node(1), harness.node(3));
            let latest = reverted.membership.witness().unwrap().history().latest();
            reverted.coordinator.replica().rows().barrier().await.unwrap();
            let lost = CommitId { number: latest.number + 500, ..latest };
            witness.membership.witness().unwrap().observe(id(3), lost);
            harness.cluster.crash(id(2));

            harness.assert_unavailable(harness.put(via, "k", "v", WriteCondition::Absent)).await;

            harness.sleep(1).await;
            assert!(is_stopped(&harness, 3));
        });
    }
}

#[test]
fn power_failures_and_a_rebuild_under_load_are_not_rollbacks() {
    with_cluster(10, Level::Strong, |harness| async move {
        for round in 0..30_u8 {
            let (victim, via) = (round % 3 + 1, (round + 1) % 3 + 1);
            let crash = async {
                pause(&harness, u64::from(round)).await;
                harness.cluster.crash(id(victim));
            };
            drop(join(harness.put(via, "k", "v", WriteCondition::Always), crash).await);
            if round == 20 {
                harness.cluster.wipe(id(victim)).unwrap();
            }
            for mode in [PowerMode::Unsteady, PowerMode::Steady] {
                harness.cluster.set_mains(mode);
                harness.cluster.start(id(victim));
                harness.sleep(4).await;
            }
            assert!((1..=3).all(|node| !is_stopped(&harness, node)), "round {round}");
        }
    });
}

#[test]
fn rejected_copy_stores_nothing_and_does_not_condemn_the_intact_directory() {
    with_cluster(12, Level::Eventual, |harness| async move {
        harness.sleep(15).await;
        let stale = harness.cluster.snapshot(id(3)).unwrap();
        harness.put(1, "k", "v", WriteCondition::Always).await.unwrap();
        harness.sleep(2).await;
        harness.isolate(3);
        harness.sleep(2).await;
        let intact = harness.cluster.snapshot(id(3)).unwrap();
        harness.cluster.roll_back(id(3), &stale);
        harness.start(3).await;
        harness.node(3).coordinator.replica().rows().barrier().await.unwrap();
        [1, 2].into_iter().for_each(|peer| harness.heal(peer, 3));
        harness.sleep(10).await;
        assert!(is_stopped(&harness, 3));
        harness.isolate(3);
        harness.put(3, "k", "lost", WriteCondition::Always).await.unwrap_err();

        harness.cluster.roll_back(id(3), &intact);
        [1, 2].into_iter().for_each(|peer| harness.heal(peer, 3));
        harness.start(3).await;

        harness.sleep(10).await;
        assert!(!is_stopped(&harness, 3));
    });
}

/// Returns whether a small extent and a streamed extent reach their quorums.
async fn write_extents(harness: &TestCluster, via: u8) -> [bool; 2] {
    let (node, body) = (harness.node(via), Bytes::from(vec![7_u8; 50_000]));
    let params = BlobWriteParams {
        disks_survived: 0,
        object: ObjectName { routing: vec![1_u8; 18].into(), sort: Bytes::from_static(b"key") },
        begun: node.coordinator.context().now(),
        n: 3,
        level: Level::Strict,
        code: None,
        medium: Medium::default(),
    };
    let small = node.blobs.put_small(params.clone(), body.clone()).await.is_ok();
    let mut writer = node.blobs.writer(params);
    [small, writer.push(body).await.is_ok() && writer.finish().await.is_ok()]
}

#[test]
fn rolled_back_node_acknowledges_no_extent() {
    with_cluster(13, Level::Strict, |harness| async move {
        lose_one_write(&harness, 1).await;
        harness.start(3).await;
        harness.sleep(5).await;
        assert!(is_stopped(&harness, 3));

        for via in [1, 3] {
            let written = write_extents(&harness, via).await;
            assert_eq!(written, [false; 2], "I1: a discarded copy counted via node {via}");
        }

        harness.start(2).await;
        harness.sleep(5).await;
        assert_eq!(write_extents(&harness, 1).await, [true; 2]);
    });
}

#[test]
fn hints_for_a_rolled_back_node_are_kept() {
    with_cluster_of(4, 14, Level::Eventual, |harness| async move {
        let count = |node, family| {
            harness.cluster.rows(id(node)).keys().filter(|key| key.0 == family).count()
        };
        let hints = || [1, 2, 4].map(|node| count(node, Family::Hints));
        let put_all = async || {
            for number in 0..12 {
                harness.put(1, &number.to_string(), "v", WriteCondition::Always).await.unwrap();
            }
            harness.sleep(5).await;
        };
        harness.sleep(15).await;
        let snapshot = harness.cluster.snapshot(id(3)).unwrap();
        put_all().await;
        harness.cluster.roll_back(id(3), &snapshot);
        harness.sleep(20).await;
        put_all().await;
        let before = hints();
        assert_ne!(before, [0; 3]);

        harness.start(3).await;

        harness.sleep(15).await;
        assert!(is_stopped(&harness, 3));
        assert_eq!(hints(), before, "I2: hints were given up");
        assert!(count(3, Family::Objects) > 0, "the node must still accept repairs");
    });
}
