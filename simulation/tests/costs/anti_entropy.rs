//! The cost of anti-entropy and purging, and their results if an index is missing or wrong.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, select};
use quorate_base::codec::murmur128;
use quorate_base::ring::Partition;
use quorate_base::types::ByteCount;
use quorate_catalog::{CatalogError, ObjectSettingsChange};
use quorate_cluster::tables::{Level, OperatorCommand, RepairSettings, RowKey, TableId};
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::costs::{Cost, Costs};
use quorate_store::{Batch, Family};
use quorate_topology::DangerPolicy;

use super::{TestCluster, assert_flat, cost_of, options, run};

/// The task that compares digests.
const COMPARISON: &str = "replica comparison";
const JOURNAL: &[u8] = b"journal|";
/// The prefix of the tombstone index for the table of objects.
const TOMBSTONES: &[u8] = b"tombstone|\x01";

type Rows = BTreeMap<Bytes, Bytes>;

/// Returns options with which rounds run only on request.
fn manual_rounds() -> ClusterOptions {
    ClusterOptions { repair: RepairSettings::default(), ..options() }
}

/// Returns what the tasks of repair, and the requests that they may cause, spend during `work`.
async fn repair_cost_of(work: impl Future) -> Costs {
    let tasks = [
        "repair",
        "repair round",
        COMPARISON,
        "count of leaves",
        "hints",
        "peer request",
        "peer transfer",
        "call",
    ];
    let mut costs = cost_of(work).await;
    costs.by_task.retain(|task, _| tasks.contains(task));
    costs.total = <_>::default();
    for cost in costs.by_task.values() {
        costs.total.rows_read += cost.rows_read;
        costs.total.index_seeks += cost.index_seeks;
        costs.total.messages += cost.messages;
    }
    costs
}

fn stored(harness: &TestCluster, index: usize, family: Family, prefix: &[u8]) -> Rows {
    let rows = harness.cluster.rows(harness.cluster.founders()[index]).into_iter();
    let rows = rows.filter(|((found, key), _)| *found == family && key.starts_with(prefix));
    rows.map(|((_, key), value)| (key, value)).collect()
}

fn objects(harness: &TestCluster, index: usize) -> Rows {
    stored(harness, index, Family::Objects, b"")
}

#[track_caller]
fn assert_replicas_hold(harness: &TestCluster, count: u32, symptom: &str) {
    let replicas = [0, 1, 2].map(|index| objects(harness, index));
    assert_eq!(replicas.each_ref().map(Rows::len), [count as usize; 3], "{symptom}");
    assert!(replicas.iter().all(|rows| *rows == replicas[0]), "{symptom}");
}

fn scans(harness: &TestCluster) -> u64 {
    harness
        .cluster
        .coverage()
        .passed()
        .get("an exchange scans a partition")
        .map_or(0, |count| *count)
}

/// Sets or removes node-local rows behind the node's back.
async fn tamper(
    harness: &TestCluster,
    index: usize,
    rows: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
) {
    let mut batch = Batch::new();
    for (key, value) in rows {
        match value {
            Some(value) => batch.put(Family::Local, key, value),
            None => batch.delete(Family::Local, key),
        }
    }
    assert!(!batch.is_empty());
    harness.node(index).coordinator.replica().rows().commit(batch).await.unwrap();
}

/// Requests one round for each partition, and waits until all of them are verified.
async fn verify(harness: &TestCluster) {
    let repair = &harness.node(0).repair;
    let since = repair.present();
    repair.inventory(OperatorCommand::Start { partition: None, since }).await.unwrap();
    for _ in 0..60 {
        harness.sleep(1).await;
        if repair.is_proven_since(since).await.unwrap() {
            return;
        }
    }
    panic!("not verified: {:?}", repair.inventory(OperatorCommand::Tell).await);
}

/// Writes 90 objects, and leaves each of them on only one replica.
async fn scatter_objects(harness: &TestCluster) {
    let bucket = harness.bucket("scattered", Level::Strict).await;
    // The second round is the last one with a purge, which may synchronize the replicas twice.
    verify(harness).await;
    verify(harness).await;
    harness.put(&bucket, 0..90, 1).await;
    harness.sleep(1).await;
    for (number, (key, value)) in objects(harness, 0).into_iter().enumerate() {
        let partition = Partition::from_be_bytes(*key.first_chunk().unwrap());
        let row = RowKey::parse(TableId::Objects, &key.slice(4..)).unwrap();
        let digest = Some(murmur128(&value[1..]).to_le_bytes());
        for node in [1, 2].map(|offset| harness.node((number + offset) % 3)) {
            assert!(node.coordinator.replica().erase(&row, partition, digest).await.unwrap());
        }
    }
}

/// Runs `work` while two clients overwrite one key each without a pause.
async fn under_writes(harness: &TestCluster, bucket: &BucketRecord, work: impl Future) {
    let writer = |number| async move {
        loop {
            harness.put(bucket, number..number + 1, 2).await;
        }
    };
    select(Box::pin(work), join_all([0, 1].map(writer))).await;
}

#[test]
fn repair_after_a_reboot_under_writes_reads_only_the_differences() {
    let [small, large] = [200, 2_000].map(|size| {
        run(options(), async |harness| {
            let bucket = harness.bucket("repaired", Level::Strict).await;
            harness.put(&bucket, 0..size, 1).await;
            harness.sleep(60).await;
            assert_eq!(
                stored(harness, 0, Family::Local, JOURNAL).len(),
                0,
                "the journal is not trimmed"
            );
            harness.crash(2);
            harness.put(&bucket, size - 3..size + 3, 2).await;
            harness.sleep(30).await;
            let scans_before = scans(harness);
            let costs = repair_cost_of(async {
                harness.start(2).await;
                for number in 0..100 {
                    harness.put(&bucket, number..number + 1, 2).await;
                    harness.cluster.world().time().sleep(Duration::from_millis(100)).await;
                }
            })
            .await;
            verify(harness).await;
            assert_replicas_hold(harness, size + 3, "the rebooted replica is behind");
            assert_eq!(scans(harness), scans_before);
            costs
        })
    });
    assert_flat("repair under writes", &small, &large);
}

#[test]
fn constantly_written_keys_cause_no_scan() {
    run(manual_rounds(), async |harness| {
        let bucket = harness.bucket("hot", Level::Strict).await;
        harness.put(&bucket, 0..200, 1).await;
        verify(harness).await;
        let scans_before = scans(harness);
        for _ in 0..3 {
            Box::pin(under_writes(harness, &bucket, verify(harness))).await;
        }
        assert_eq!(scans(harness), scans_before);
    });
}

#[test]
fn journal_of_several_pages_survives_a_restart() {
    run(manual_rounds(), async |harness| {
        let bucket = harness.bucket("paged", Level::Strict).await;
        let bucket = BucketRecord { index_shards: 1, ..BucketRecord::clone(&bucket) };
        harness.put(&bucket, 0..10, 1).await;
        verify(harness).await;
        harness.crash(2);
        harness.put(&bucket, 10..1_600, 1).await;
        let scans_before = scans(harness);
        (0..2).for_each(|index| harness.crash(index));
        join_all([0, 1, 2].map(|index| harness.start(index))).await;
        harness.sleep(10).await;
        verify(harness).await;
        assert_replicas_hold(harness, 1_600, "the rebooted replica is behind");
        assert_eq!(scans(harness), scans_before);
    });
}

#[test]
fn indexes_remain_valid_after_a_split() {
    run(options(), async |harness| {
        let bucket = harness.bucket("split", Level::Strict).await;
        let bucket = BucketRecord { index_shards: 1, ..BucketRecord::clone(&bucket) };
        harness.put(&bucket, 0..400, 1).await;
        harness.delete(&bucket, 150..250).await;
        harness.cluster.set_split_size(ByteCount::kib(32));
        harness.sleep(240).await;
        assert!(harness.node(0).coordinator.layout().unwrap().range_count() > 1);
        assert_replicas_hold(harness, 300, "tombstones remain");
        let scans_before = scans(harness);
        harness.crash(2);
        harness.put(&bucket, 0..3, 2).await;
        harness.delete(&bucket, 397..400).await;
        harness.start(2).await;
        harness.sleep(150).await;
        assert_replicas_hold(harness, 297, "tombstones remain");
        assert_eq!(scans(harness), scans_before);
        for prefix in [JOURNAL, TOMBSTONES] {
            assert_eq!(stored(harness, 0, Family::Local, prefix), Rows::new());
        }
    });
}

#[test]
fn purging_and_idling_read_no_live_rows_or_votes() {
    let [small, large] = [100, 1_000].map(|size| {
        run(options(), async |harness| {
            let bucket = harness.bucket("purged", Level::Strong).await;
            // An overwrite leaves acceptor state next to each row.
            harness.put(&bucket, 0..size, 1).await;
            harness.put(&bucket, 0..size, 2).await;
            harness.sleep(100).await;
            let idling = repair_cost_of(harness.sleep(60)).await;
            for task in ["repair round", COMPARISON, "count of leaves", "hints"] {
                assert_eq!(idling.of(task).rows_read, 0, "{task} reads rows while idle");
                assert_eq!(idling.of(task).leaves_read, 0, "{task} reads leaves while idle");
            }
            harness.delete(&bucket, 0..20).await;
            let purging = repair_cost_of(harness.sleep(100)).await;
            assert_replicas_hold(harness, size - 20, "tombstones remain");
            (idling, purging)
        })
    });
    assert_flat("idle repair rounds", &small.0, &large.0);
    assert_flat("purging", &small.1, &large.1);
}

#[test]
fn idle_repair_does_not_depend_on_the_number_of_buckets() {
    let [few, many] = [5, 50].map(|count| {
        run(options(), async |harness| {
            for number in 0..count {
                let bucket = harness.bucket(&format!("bucket-{number}"), Level::Strong).await;
                harness.put(&bucket, 0..8, 1).await;
            }
            harness.sleep(100).await;
            harness.bucket("one-more", Level::Strong).await;
            repair_cost_of(harness.sleep(80)).await
        })
    });
    assert_flat("idle repair rounds", &few, &many);
}

#[test]
fn round_of_seven_replicas_needs_six_exchanges() {
    run(ClusterOptions { nodes: 7, partitions: 64, ..manual_rounds() }, async |harness| {
        let request =
            CreateBucket::new("wide".parse().unwrap(), OwnerId("o".into()), Level::Strict);
        let request = CreateBucket { n: Some(7), ..request };
        harness.node(0).registry().create_bucket(request).await.unwrap();
        harness.sleep(5).await;
        verify(harness).await;
        verify(harness).await;
        let calls = cost_of(verify(harness)).await.total.messages / 2 / 64;
        // Each spoke gets a comparison and the verification. All pairs would need 42 calls.
        assert!((12..18).contains(&calls), "{calls} calls for each partition");
    });
}

#[test]
fn one_round_carries_rows_between_all_replicas() {
    run(manual_rounds(), async |harness| {
        scatter_objects(harness).await;
        verify(harness).await;
        assert_replicas_hold(harness, 90, "a verified replica lacks rows");
    });
}

#[test]
fn wrong_journal_hides_no_difference() {
    run(manual_rounds(), async |harness| {
        // All three journals still claim that their replica has every row.
        scatter_objects(harness).await;
        let entries = stored(harness, 1, Family::Local, JOURNAL).into_keys().step_by(4);
        let garbage = [None, Some(Bytes::from_static(b"garbage"))].into_iter().cycle();
        tamper(harness, 1, entries.zip(garbage)).await;
        verify(harness).await;
        assert_replicas_hold(harness, 90, "a verified replica lacks rows");
    });
}

#[test]
fn tombstones_of_an_older_release_are_indexed_and_purged() {
    run(options(), async |harness| {
        let bucket = harness.bucket("upgraded", Level::Strong).await;
        harness.put(&bucket, 0..60, 1).await;
        // The second iteration stands for a rollback after a complete backfill.
        for remaining in [40, 20] {
            harness.delete(&bucket, remaining..remaining + 20).await;
            harness.sleep(1).await;
            for index in 0..3 {
                let entries = stored(harness, index, Family::Local, TOMBSTONES).into_keys();
                tamper(harness, index, entries.map(|key| (key, None))).await;
            }
            harness.sleep(80).await;
            assert_replicas_hold(harness, remaining, "tombstones remain");
        }
    });
}

#[test]
fn wrong_tombstone_index_erases_no_live_row() {
    run(options(), async |harness| {
        let bucket = harness.bucket("misindexed", Level::Strict).await;
        let bucket = BucketRecord { index_shards: 1, ..BucketRecord::clone(&bucket) };
        harness.put(&bucket, 0..40, 1).await;
        harness.sleep(60).await;
        harness.delete(&bucket, 0..20).await;
        harness.sleep(1).await;
        // The index lists the live rows instead of the tombstones, so its size is still right.
        let swap = |(key, value): (Bytes, Bytes)| {
            let entry = (value[0] & 1 == 0).then(|| Bytes::from_static(&[0; 8]));
            (Bytes::from([TOMBSTONES, &key].concat()), entry)
        };
        for index in 0..3 {
            tamper(harness, index, objects(harness, index).into_iter().map(swap)).await;
        }
        harness.sleep(100).await;
        assert_replicas_hold(harness, 20, "the purge erased the wrong rows");
        assert!(objects(harness, 0).values().all(|value| value[0] & 1 == 0));
        assert_eq!(stored(harness, 0, Family::Local, TOMBSTONES), Rows::new());
    });
}

#[test]
fn periodic_check_resumes_at_its_cursor_and_corrects_the_index() {
    run(manual_rounds(), async |harness| {
        let bucket = harness.bucket("checked", Level::Strict).await;
        harness.delete(&bucket, 0..40).await;
        verify(harness).await;
        verify(harness).await;
        let right = stored(harness, 0, Family::Local, TOMBSTONES);
        let never = Bytes::from_static(&[0xff; 8]);
        tamper(harness, 0, right.keys().map(|key| (key.clone(), Some(never.clone())))).await;
        // The last partition with tombstones is next, and is overdue.
        let prefix = &right.keys().next_back().unwrap()[..TOMBSTONES.len() + 4];
        let cursor = Bytes::from([&prefix[TOMBSTONES.len()..], &[0; 8]].concat());
        tamper(harness, 0, [(Bytes::from_static(b"leaves|checked"), Some(cursor))]).await;
        harness.crash(0);
        harness.start(0).await;
        harness.sleep(40).await;
        let found = stored(harness, 0, Family::Local, TOMBSTONES);
        for (key, time) in &right {
            assert_eq!(&found[key], if key.starts_with(prefix) { time } else { &never });
        }
    });
}

#[test]
fn indexes_remain_valid_after_the_ring_doubles() {
    run(options(), async |harness| {
        let bucket = harness.bucket("doubled", Level::Strict).await;
        harness.put(&bucket, 0..120, 1).await;
        harness.delete(&bucket, 100..120).await;
        let node = harness.node(0);
        node.topology.stage_doubling().await.unwrap();
        Box::pin(node.topology.commit(DangerPolicy::Refused)).await.unwrap();
        for prefix in [JOURNAL, TOMBSTONES] {
            assert!(!stored(harness, 0, Family::Local, prefix).is_empty());
        }
        harness.cluster.settle(Duration::from_secs(300)).await.unwrap();
        harness.sleep(100).await;
        assert_eq!(node.coordinator.layout().unwrap().ring_size().get(), 16);
        assert_replicas_hold(harness, 100, "tombstones from before the doubling remain");

        let scans_before = scans(harness);
        harness.crash(2);
        harness.put(&bucket, 0..16, 2).await;
        harness.delete(&bucket, 90..100).await;
        // Until the writes to the node have timed out, they would still reach it.
        harness.sleep(60).await;
        harness.start(2).await;
        harness.sleep(120).await;
        assert_replicas_hold(harness, 90, "the rebooted replica is behind, or tombstones remain");
        assert_eq!(scans(harness), scans_before);
        for prefix in [JOURNAL, TOMBSTONES] {
            assert_eq!(stored(harness, 0, Family::Local, prefix), Rows::new());
        }
    });
}

#[test]
fn periodic_check_purges_the_promises_of_an_older_release() {
    const PROMISES: &[u8] = b"promise|\x01";
    run(options(), async |harness| {
        let bucket = harness.bucket("promised", Level::Strong).await;
        let keep: ObjectSettingsChange = Arc::new(|settings| Ok(settings.clone()));
        let (catalog, name) = (harness.node(0).catalog.clone(), super::key(0));
        let rejected = Box::pin(catalog.replace_headers(&bucket, &name, Vec::new(), keep)).await;
        assert!(matches!(rejected, Err(CatalogError::NoSuchKey)), "{rejected:?}");
        harness.sleep(1).await;
        let entry = stored(harness, 0, Family::Local, PROMISES).into_keys().next().unwrap();
        let home = entry.slice(PROMISES.len()..PROMISES.len() + 4);
        let prefix = [&home[..], &[1]].concat();
        let votes = || [0, 1, 2].map(|index| stored(harness, index, Family::Votes, &prefix).len());

        tamper(harness, 0, [(entry, None)]).await;
        harness.sleep(120).await;
        assert_eq!(votes(), [1, 0, 0], "a purge removes exactly the indexed promises");

        // The promise's partition is next, and is overdue.
        let cursor = Bytes::from([&home[..], &[0; 8]].concat());
        tamper(harness, 0, [(Bytes::from_static(b"leaves|checked"), Some(cursor))]).await;
        harness.crash(0);
        harness.start(0).await;
        harness.sleep(20).await;
        assert_eq!(votes(), [0; 3]);
    });
}

#[test]
fn journal_expires_while_a_replica_is_down() {
    let repair = RepairSettings { interval: Duration::from_secs(1), ..options().repair };
    run(ClusterOptions { repair, ..options() }, async |harness| {
        let bucket = harness.bucket("expired", Level::Strict).await;
        harness.put(&bucket, 0..40, 1).await;
        harness.crash(2);
        harness.put(&bucket, 20..60, 2).await;

        harness.sleep(60).await;
        assert!(stored(harness, 0, Family::Local, JOURNAL).len() >= 40);
        harness.sleep(90).await;
        assert_eq!(stored(harness, 0, Family::Local, JOURNAL), Rows::new());

        harness.start(2).await;
        verify(harness).await;
        assert_replicas_hold(harness, 60, "the returned replica is behind");
    });
}

/// Returns a bucket whose objects share one partition, once no round is due for several minutes.
async fn verified_bucket(harness: &TestCluster, level: Level) -> BucketRecord {
    let bucket = harness.bucket("loaded", level).await;
    harness.sleep(20).await;
    verify(harness).await;
    verify(harness).await;
    harness.sleep(10).await;
    BucketRecord { index_shards: 1, ..BucketRecord::clone(&bucket) }
}

/// Writes new objects with small extents for `seconds`. The pauses are shorter than the delay of the
/// registrar, so the replicas are hardly ever equal.
async fn write_steadily(harness: &TestCluster, bucket: &BucketRecord, seconds: u64) {
    let time = harness.cluster.world().time();
    let until = time.elapsed() + Duration::from_secs(seconds);
    for first in (1..).step_by(4).take_while(|_| time.elapsed() < until) {
        harness.put(bucket, first..first + 4, 600).await;
        time.sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn healthy_load_causes_no_round_and_an_idle_cluster_compares_nothing() {
    const SECONDS: u64 = 70;
    run(manual_rounds(), async |harness| {
        let bucket = verified_bucket(harness, Level::Strong).await;

        let loaded = cost_of(write_steadily(harness, &bucket, SECONDS)).await;
        let settling = cost_of(harness.sleep(10)).await;
        let idle = cost_of(harness.sleep(300)).await;

        let comparing = loaded.of(COMPARISON);
        // Each of three nodes calls each of two peers at most every 2 s.
        assert!((1..=6 * (SECONDS / 2 + 1)).contains(&comparing.calls), "{comparing:?}");
        assert_eq!((comparing.index_seeks, comparing.leaves_read), (0, 0), "{comparing:?}");
        assert_eq!([&loaded, &settling, &idle].map(|it| it.of("repair round").calls), [0; 3]);
        assert_eq!(idle.of(COMPARISON), Cost::default());
    });
}

#[test]
fn lost_row_of_a_busy_partition_is_repaired_within_seconds() {
    run(manual_rounds(), async |harness| {
        let bucket = verified_bucket(harness, Level::Strict).await;
        harness.put(&bucket, 0..1, 1).await;
        harness.sleep(10).await;
        let (key, value) = objects(harness, 2).pop_first().unwrap();
        let node = harness.node(2);
        let row = RowKey::parse(TableId::Objects, &key.slice(4..)).unwrap();
        let partition = row.partition(&node.coordinator.layout().unwrap());
        let digest = Some(murmur128(&value[1..]).to_le_bytes());
        assert!(node.coordinator.replica().erase(&row, partition, digest).await.unwrap());

        write_steadily(harness, &bucket, 15).await;

        assert_eq!(objects(harness, 2).get(&key), Some(&value));
    });
}
