//! The backlog of tombstones, and the cost of purging them and of listing past them.

use std::time::Duration;

use futures_util::future::{join_all, select};
use quorate_base::env::{Backlog, BacklogStatus, Monotonic};
use quorate_catalog::{ListEntry, ListObjects};
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_registry::BucketRecord;
use quorate_simulation::cluster::ClusterOptions;
use quorate_store::Family;

use super::{TestCluster, cost_of, key, options, run};

const FAST_PURGES: RepairSettings =
    RepairSettings { interval: Duration::from_secs(3), purge_lag: Duration::from_secs(10) };

fn backlog(harness: &TestCluster) -> BacklogStatus {
    let all = harness.node(0).coordinator.replica().pacer().backlogs();
    all.into_iter().find(|it| it.backlog == Backlog::Tombstones).unwrap()
}

fn stored_objects(harness: &TestCluster) -> u64 {
    let rows = harness.cluster.rows(harness.cluster.founders()[0]);
    rows.keys().filter(|(family, _)| *family == Family::Objects).count() as u64
}

fn observe_latency(harness: &TestCluster, millis: u64) {
    for node in [0, 1, 2].map(|index| harness.node(index)) {
        let Monotonic(now) = node.coordinator.context().clock.monotonic();
        let started = Monotonic(now.saturating_sub(Duration::from_millis(millis)));
        // The samples must outweigh those of the real writes.
        (0..32).for_each(|_| node.coordinator.replica().pacer().observe_write(started));
    }
}

#[test]
fn purges_keep_up_with_deletions_while_clients_are_overloaded() {
    const CLIENTS: u32 = 4;
    const DELETIONS_PER_SECOND_MAX: u64 = 40;
    run(ClusterOptions { partitions: 16, repair: FAST_PURGES, ..options() }, async |harness| {
        let bucket = &harness.bucket("churned", Level::Strong).await;
        observe_latency(harness, 1);
        let client = |first: u32| async move {
            for number in (first..u32::MAX).step_by(CLIENTS as usize) {
                harness.put(bucket, number..number + 1, 1).await;
                harness.delete(bucket, number..number + 1).await;
                // Simulated nodes never run out of CPU time, so the test supplies the symptom.
                observe_latency(harness, 900);
                harness.cluster.world().time().sleep(Duration::from_millis(100)).await;
            }
        };
        let watch = async {
            for _ in 0..10 {
                harness.sleep(5).await;
                let (status, stored) = (backlog(harness), stored_objects(harness));
                let oldest = FAST_PURGES.purge_lag + FAST_PURGES.fresh();
                assert!(harness.node(0).coordinator.replica().pause_millis() >= 500);
                assert!(status.age < FAST_PURGES.fresh(), "{status:?}");
                assert!(stored < DELETIONS_PER_SECOND_MAX * oldest.as_secs(), "{stored} rows");
                assert!(status.size.abs_diff(stored) < stored / 3, "{stored} rows, {status:?}");
            }
        };
        select(Box::pin(watch), join_all((0..CLIENTS).map(client))).await;
    });
}

#[test]
fn blocked_purge_is_reported_after_a_restart_and_slows_no_writer() {
    run(ClusterOptions { repair: FAST_PURGES, ..options() }, async |harness| {
        let bucket = harness.bucket("blocked", Level::Strong).await;
        harness.sleep(10).await;
        assert_eq!(backlog(harness).size, 0);
        harness.crash(2);
        for number in 0..30 {
            harness.delete(&bucket, number..number + 1).await;
            // The scheduler does not report while it spaces two rounds.
            harness.sleep(2).await;
            assert_eq!(backlog(harness).size, u64::from(number) + 1);
            assert_eq!(backlog(harness).write_delay, Duration::ZERO);
        }

        harness.crash(0);
        harness.start(0).await;
        harness.sleep(30).await;
        let status = backlog(harness);
        assert!(status.size == 30 && status.age.as_secs() >= 80, "{status:?}");

        harness.start(2).await;
        harness.sleep(30).await;
        let status = backlog(harness);
        assert_eq!((stored_objects(harness), status.size, status.age), (0, 0, Duration::ZERO));
    });
}

#[test]
fn purge_and_journal_expiry_write_six_keys_for_each_object() {
    let [few, many] = [100, 500].map(|count| {
        run(options(), async |harness| {
            let bucket = harness.bucket("purged", Level::Strong).await;
            harness.put(&bucket, 0..count, 1).await;
            harness.delete(&bucket, 0..count).await;
            harness.sleep(1).await;
            let costs = cost_of(harness.sleep(100)).await;
            assert_eq!(stored_objects(harness), 0);
            costs.total.rows_written
        })
    });
    // They are the row, its votes, its leaf, the counter, the index entry and the journal entry.
    let keys = (many - few) as f64 / (400.0 * 3.0);
    assert!(keys < 6.5, "{keys} keys on each replica");
}

#[test]
fn repeated_listing_skips_scattered_tombstones_but_sees_later_writes() {
    run(ClusterOptions { repair: RepairSettings::default(), ..options() }, async |harness| {
        let bucket = harness.bucket("sparse", Level::Strong).await;
        let bucket = &BucketRecord { index_shards: 1, ..BucketRecord::clone(&bucket) };
        let mut live: Vec<u32> = (0..900).step_by(10).collect();
        for &number in &live {
            harness.put(bucket, number..number + 1, 1).await;
            harness.delete(bucket, number + 1..number + 10).await;
        }
        let list = async |live: &[u32]| {
            let request = ListObjects { max: 80, ..ListObjects::default() };
            let page = harness.node(0).catalog.list_objects(bucket, &request).await.unwrap();
            assert_eq!(page.entries.len(), 80);
            for (entry, number) in page.entries.iter().zip(live) {
                assert!(
                    matches!(entry, ListEntry::Object(it) if it.key == key(*number)),
                    "{number}"
                );
            }
        };
        harness.sleep(1).await;

        let mut rows = Vec::new();
        for _ in 0..3 {
            rows.push(cost_of(list(&live)).await.total.rows_read);
        }
        assert!(rows[2] * 4 < rows[0], "{rows:?}");

        harness.delete(bucket, 400..401).await;
        harness.put(bucket, 605..606, 1).await;
        live[40] = 605;
        live.sort_unstable();
        list(&live).await;
    });
}
