//! An idle node uses no disk outside its maintenance window, and still does new work afterwards (I23).

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_admin::backend::LocalNode;
use quorate_base::ring::Partition;
use quorate_cluster::tables::{Level, OperatorCommand, RepairSettings};
use quorate_simulation::cluster::{ClusterOptions, Speed, Volume};
use quorate_simulation::costs::{Cost, Costs};
use quorate_simulation::io_counters;
use quorate_store::Family;

use super::{TestCluster, cost_of, options, run};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const REPAIR_INTERVAL: u64 = 2 * MINUTE;

/// The steps of one node in an idle hour. The registry lease alone takes 1,800.
const STEPS_MAX: u64 = 2 * HOUR;

/// Runs `test` once a workload has settled. The simulation starts at midnight, so more than an hour
/// is left until the maintenance window opens.
fn after_workload(nodes: u8, test: impl AsyncFnOnce(&TestCluster)) {
    let interval = Duration::from_secs(REPAIR_INTERVAL);
    let repair = RepairSettings { interval, purge_lag: interval };
    let mut options = ClusterOptions { nodes, repair, ..options() };
    // The last lifecycle pass follows a quarter of a day after the workload.
    options.collection.lifecycle_day = Duration::from_secs(20 * MINUTE);
    run(options, async |harness| {
        let bucket = harness.bucket("idle", Level::Strong).await;
        for (first, bytes) in [(0, 100), (10, 2_000), (20, 6_000)] {
            harness.put(&bucket, first..first + 10, bytes).await;
            harness.put(&bucket, first..first + 3, bytes).await;
            harness.delete(&bucket, first + 7..first + 10).await;
        }
        harness.sleep(45 * MINUTE).await;
        Box::pin(test(harness)).await;
    });
}

fn steps(harness: &TestCluster) -> BTreeMap<&'static str, u64> {
    harness.node(0).workers().states().into_iter().map(|it| (it.name, it.steps)).collect()
}

fn rows(harness: &TestCluster, family: Family) -> usize {
    harness.cluster.rows(harness.cluster.founders()[0]).keys().filter(|it| it.0 == family).count()
}

/// Describes the tasks and tables that used the storage.
fn storage_users(costs: &Costs) -> String {
    let counts = |it: &Cost| [it.rows_written, it.index_seeks, it.disk_seeks, it.file_bytes_read];
    let tasks = costs.by_task.iter().map(|(task, cost)| (task, counts(cost)));
    let tasks: Vec<_> = tasks.filter(|(_, counts)| *counts != [0; 4]).collect();
    format!("rows written, index seeks, disk seeks, bytes read: {tasks:?}\n{:?}", costs.by_family)
}

/// Asserts that the next hour has no disk operation. Lookups of single rows stay in the cache.
async fn assert_silent_hour(harness: &TestCluster) {
    let activity = || harness.node(0).coordinator.context().activity().count();
    let (before, events, _) = (steps(harness), activity(), io_counters::take());
    let costs = cost_of(harness.sleep(HOUR)).await;
    let (syncs, events) = (io_counters::take().syncs, activity() - events);
    let mut steps = steps(harness);
    steps.iter_mut().for_each(|(name, count)| *count -= before[name]);
    steps.retain(|_, count| *count > 0);
    let (all_steps, messages) = (steps.values().sum::<u64>(), costs.total.messages);
    let report = format!(
        "{events} events, {syncs} syncs, {messages} messages, {all_steps} steps: {steps:?}\n{}",
        storage_users(&costs)
    );
    println!("{report}");

    let scans = costs.by_family.values().map(|it| it.scans).sum();
    let Cost { rows_written, disk_seeks, file_bytes_read, .. } = costs.total;
    assert_eq!(
        [events, syncs, scans, rows_written, disk_seeks, file_bytes_read],
        [0; 6],
        "{report}"
    );
    assert!(all_steps <= STEPS_MAX, "{report}");
}

async fn assert_rests_and_resumes(harness: &TestCluster) {
    assert_silent_hour(harness).await;
    let node = harness.node(0);
    let inventory = node.repair.inventory(OperatorCommand::Tell).await.unwrap();
    let summary =
        inventory.summary(node.environment().clock.wall().0, node.repair.settings().fresh());
    assert_eq!(summary.proven, summary.partitions, "I14: {summary:?}");
    node.coordinator.context().time().confirmed().unwrap();
    assert_eq!([Family::Objects, Family::ExtentRows].map(|it| rows(harness, it)), [21, 14]);

    harness.delete(&node.registry().bucket("idle").unwrap(), 10..30).await;

    harness.sleep(15 * MINUTE).await;
    assert_eq!([Family::Objects, Family::ExtentRows].map(|it| rows(harness, it)), [7, 0]);
}

#[test]
fn idle_sole_node_uses_no_disk_and_then_purges_a_deletion() {
    after_workload(1, assert_rests_and_resumes);
}

#[test]
fn idle_cluster_uses_no_disk_and_then_purges_a_deletion() {
    after_workload(3, assert_rests_and_resumes);
}

#[test]
fn any_replica_of_a_settled_partition_can_request_a_purge() {
    after_workload(3, async |harness| {
        let watermarks = || [0, 1].map(|it| harness.node(0).repair.purged(Partition(it)));
        for index in 0..3 {
            let before = watermarks();

            harness.node(index).coordinator.replica().request_purge(Partition(0));

            harness.sleep(4 * REPAIR_INTERVAL).await;
            let after = watermarks();
            assert!(after[0] > before[0] && after[1] == before[1], "{before:?} {after:?}");
        }
    });
}

#[test]
fn rollback_to_an_idle_state_is_detected_only_if_it_loses_a_write() {
    after_workload(3, async |harness| {
        let (cluster, id) = (&harness.cluster, harness.cluster.founders()[2]);
        let is_stopped = || harness.node(2).membership.verdict().borrow().is_some();
        let snapshot = cluster.snapshot(id).unwrap();
        harness.sleep(5 * MINUTE).await;
        cluster.roll_back(id, &snapshot);
        harness.start(2).await;
        harness.sleep(20 * MINUTE).await;
        assert!(!is_stopped());

        let snapshot = cluster.snapshot(id).unwrap();
        harness.put(&harness.node(0).registry().bucket("idle").unwrap(), 40..41, 100).await;
        harness.sleep(1).await;
        cluster.roll_back(id, &snapshot);
        harness.start(2).await;

        harness.sleep(10).await;
        assert!(is_stopped());
    });
}

#[test]
fn request_after_a_rest_reveals_a_hung_disk_but_lets_a_disk_spin_up() {
    after_workload(1, async |harness| {
        let node = harness.node(0);
        let set_speed = |speed| {
            harness.cluster.set_speed(node.coordinator.context().node, Volume::Segments, speed)
        };
        set_speed(Speed::Hung);
        node.coordinator.context().activity().note_request();
        harness.sleep(25).await;
        assert_eq!(node.hang_reason(), None);
        harness.sleep(10).await;
        assert!(node.hang_reason().is_some());

        set_speed(Speed::Normal);
        harness.sleep(10).await;
        set_speed(Speed::Hung);
        harness.sleep(18).await;
        assert!(node.hang_reason().is_some(), "a disk in use needs no time to spin up");
        set_speed(Speed::Normal);
    });
}

#[test]
fn idle_node_probes_and_scrubs_in_its_window_only() {
    let mut options = ClusterOptions { nodes: 1, repair: RepairSettings::default(), ..options() };
    options.upkeep.scrub_interval = Duration::from_secs(48 * HOUR);
    run(options, async |harness| {
        // The first scrub of the rows is due at 03:00.
        let idleness = harness.node(0).coordinator.context().idleness().clone();
        idleness.set_window("04:00-04:30".parse().unwrap());
        let uses = |costs: Costs| {
            [costs.of("disk probe").rows_written, costs.of("row scrubber").index_seeks]
                .map(|it| it > 0)
        };
        harness.sleep(2 * HOUR).await;

        assert_eq!(uses(cost_of(harness.sleep(2 * HOUR - MINUTE)).await), [false; 2]);
        assert_eq!(uses(cost_of(harness.sleep(35 * MINUTE)).await), [true; 2]);
        assert_eq!(uses(cost_of(harness.sleep(30 * MINUTE)).await), [false; 2]);
    });
}
