//! Tests that known damage is reported until it is repaired, without help from the scrubber.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_catalog::WriteCondition;
use quorate_cluster::tables::{Level, ReadDetail, RowKey, TableId};
use quorate_simulation::cluster::{ClusterOptions, Speed, Volume};
use quorate_store::Family;

use crate::strong::harness::{TestCluster, id, with_options};

fn without_scrubber(bays: u8) -> ClusterOptions {
    let mut options = ClusterOptions { bays, partitions: 8, ..<_>::default() };
    options.upkeep.scrub_interval = Duration::ZERO;
    options
}

fn body() -> String {
    "0123456789".repeat(30_000)
}

async fn put_objects(harness: &TestCluster, numbers: std::ops::Range<u32>) {
    for number in numbers {
        harness.put(1, &number.to_string(), &body(), WriteCondition::Always).await.unwrap();
    }
    harness.sleep(35).await;
}

/// Counts the extents that a node cannot read, without reporting them to that node.
async fn damaged_extents(harness: &TestCluster, number: u8) -> usize {
    let (disks, mut damaged) = (harness.node(number).blobs.segments().clone(), 0);
    for stored in disks.held(None, usize::MAX).await.unwrap() {
        let verified = disks.verify(stored.extent, stored.fragment).await.unwrap();
        damaged += usize::from(verified.is_some_and(|it| !it.damaged.is_empty()));
    }
    damaged
}

async fn obstacles(harness: &TestCluster, number: u8) -> Vec<String> {
    let report = harness.node(number).ok_to_stop(&[id(number)].into(), &[]).await;
    report.unwrap().obstacles.into_iter().map(|it| it.code).collect()
}

async fn await_approval(harness: &TestCluster, number: u8) {
    for _ in 0..600 {
        if obstacles(harness, number).await.is_empty() {
            return;
        }
        harness.cluster.world().time().sleep(Duration::from_millis(200)).await;
    }
    panic!("node {number} may not stop: {:?}", obstacles(harness, number).await);
}

async fn findings(harness: &TestCluster) -> Vec<String> {
    let status = harness.node(1).status(Level::Strong).await;
    status.health.findings.into_iter().map(|it| it.code).collect()
}

async fn assert_reported(harness: &TestCluster) {
    let (findings, obstacles) = (findings(harness).await, obstacles(harness, 1).await);
    assert!(
        findings.contains(&"DATA_DAMAGED".into()) && obstacles.contains(&"BYTES_MISSING".into()),
        "I18: known damage is not reported: {findings:?} {obstacles:?}"
    );
}

#[test]
fn stale_copy_of_each_data_disk_in_turn_loses_nothing() {
    for (bays, volume, objects) in [(0, Volume::Segments, 4), (1, Volume::Bay(0), 16)] {
        with_options(without_scrubber(bays), 1, Level::Strong, |harness| async move {
            put_objects(&harness, 0..2).await;
            let copies = [1, 2, 3].map(|it| (it, harness.cluster.snapshot(id(it)).unwrap()));
            put_objects(&harness, 2..objects).await;

            for (number, copy) in copies {
                harness.cluster.roll_back_volume(id(number), volume, &copy);
                harness.start(number).await;
                assert!(damaged_extents(&harness, number).await > 0);
                harness.start(number).await;
                await_approval(&harness, number % 3 + 1).await;
                let damaged = damaged_extents(&harness, number).await;
                assert_eq!(damaged, 0, "I18: a stop was approved despite known damage");
            }

            for number in 0..objects {
                assert!(harness.text(1, &number.to_string()).await == Some(body()));
            }
        });
    }
}

#[test]
fn files_that_vanish_or_shrink_under_a_running_node_are_repaired() {
    with_options(without_scrubber(0), 2, Level::Strong, |harness| async move {
        put_objects(&harness, 0..12).await;
        let files = harness.cluster.segment_files(id(3));
        let [(disk, first), (_, second), .., (_, active)] = &files[..] else { panic!() };
        disk.lose(first);
        disk.cut(second, 100_000);
        disk.lose(active);

        put_objects(&harness, 12..13).await;

        harness.start(3).await;
        assert_eq!(damaged_extents(&harness, 3).await, 0);
        await_approval(&harness, 1).await;
        harness.sleep(5).await;
        assert!(!findings(&harness).await.contains(&"DATA_DAMAGED".into()));
    });
}

#[test]
fn no_node_may_stop_before_a_restarted_one_has_checked_its_oldest_file() {
    with_options(without_scrubber(0), 5, Level::Strong, |harness| async move {
        put_objects(&harness, 0..100).await;
        let (disk, oldest) = harness.cluster.segment_files(id(3)).remove(0);
        disk.cut(&oldest, 100_000);
        harness.cluster.set_speed(id(3), Volume::Segments, Speed::Slow(Duration::from_millis(250)));
        harness.start(3).await;

        await_approval(&harness, 1).await;

        harness.cluster.set_speed(id(3), Volume::Segments, Speed::Normal);
        assert_eq!(damaged_extents(&harness, 3).await, 0, "I18: a stop was approved too early");
    });
}

#[test]
fn extents_that_cannot_be_repaired_stay_reported_after_a_restart() {
    with_options(without_scrubber(0), 3, Level::Strong, |harness| async move {
        put_objects(&harness, 0..5).await;
        for number in 1..=3 {
            let (disk, name) = harness.cluster.segment_files(id(number)).remove(0);
            disk.cut(&name, 100_000);
        }

        for _ in 0..2 {
            harness.sleep(60).await;
            assert_reported(&harness).await;
            assert!(findings(&harness).await.contains(&"OBJECTS_LOST".into()));
            (1..=3).for_each(|number| harness.cluster.start(id(number)));
        }
    });
}

/// Corrupts all inline bodies of node 3, and reads each of them once on that node.
async fn corrupt_and_read_inline_bodies(harness: &TestCluster) {
    let (mut rows, mut keys) = (harness.cluster.rows(id(3)), Vec::new());
    for ((_, key), value) in rows.iter_mut().filter(|((family, _), _)| *family == Family::Inline) {
        *value = value.iter().map(|byte| byte ^ 1).collect();
        keys.extend(RowKey::parse(TableId::Objects, &key.slice(4..)));
    }
    harness.cluster.put_back(id(3), rows);
    harness.start(3).await;
    let coordinator = harness.node(3).coordinator.clone();
    for row in keys {
        let partition = row.partition(&coordinator.layout().unwrap());
        coordinator.replica().read(&row, partition, ReadDetail::RecordAndBytes).unwrap_err();
    }
}

fn intact_bodies(harness: &TestCluster) -> usize {
    let rows = harness.cluster.rows(id(3));
    rows.iter().filter(|((family, _), value)| *family == Family::Inline && *value == "v").count()
}

#[test]
fn corrupt_rows_are_reported_and_repaired_after_a_restart() {
    // The larger number exceeds the capacity of the repair queue.
    for count in [1, 4200] {
        with_options(without_scrubber(0), 4, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            let writer = &*harness;
            let put = |number: usize| async move {
                writer.put(1, &number.to_string(), "v", WriteCondition::Always).await.unwrap();
            };
            stream::iter(0..count).for_each_concurrent(32, put).await;
            await_approval(&harness, 1).await;
            harness.sleep(2).await;
            [1, 2].into_iter().for_each(|number| harness.cluster.crash(id(number)));
            corrupt_and_read_inline_bodies(&harness).await;
            harness.sleep(2).await;

            harness.start(3).await;

            let backlog = harness.node(3).repair.backlog(&[id(1)].into()).await.unwrap();
            assert!(backlog.lacking_data.contains(&id(3)), "I18: known damage is not reported");
            harness.start(1).await;
            harness.start(2).await;
            await_approval(&harness, 1).await;
            assert_eq!(intact_bodies(&harness), count);
        });
    }
}
