//! The cost of all background jobs together, so that a new job cannot scan rows unnoticed.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use quorate_base::env::{Tasks, blocking};
use quorate_base::types::ByteCount;
use quorate_cluster::tables::Level;
use quorate_node::config::Config;
use quorate_simulation::clock::WorldTime;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::costs::Costs;
use quorate_simulation::disk::SimDisk;
use quorate_simulation::entropy::Seed;
use quorate_simulation::power::Power;
use quorate_simulation::tasks::SimTasks;
use quorate_store::{Create, Disk};

use super::{TestCluster, assert_flat, cost_of, options, run_configured};

/// The sizes of an inline body, a small extent and a streamed extent.
const SIZES: [usize; 3] = [100, 2_000, 6_000];

/// The time in which repair, purging and garbage collection finish their work on a change.
const SETTLING_SECONDS: u64 = 200;

/// The costs of the phases in the life of one cluster.
struct Phases {
    idle: Costs,
    writes: Costs,
    startup: Costs,
    reboot: Costs,
}

static PHASES: LazyLock<[Phases; 2]> = LazyLock::new(|| {
    let options = ClusterOptions {
        bays: 3,
        code: "2+1".parse().ok(),
        segment_size: ByteCount::mib(16),
        ..options()
    };
    let mut config = Config::default();
    config.packing.age = Duration::from_secs(20);
    [100, 1_000].map(|objects| {
        run_configured(options, &config, async |harness| measure(harness, objects).await)
    })
});

/// Stores `objects` objects of each size, and then measures the phases.
async fn measure(harness: &TestCluster, objects: u32) -> Phases {
    let bucket = harness.bucket("stored", Level::Strong).await;
    for (first, bytes) in (0..).step_by(10_000).zip(SIZES) {
        harness.put(&bucket, first..first + objects, bytes).await;
    }
    // Purges continue for ten minutes after packing has ended, which is later with more objects.
    harness.sleep(6 * SETTLING_SECONDS).await;
    let change = async |first: u32| {
        for (number, bytes) in (first..first + 6).zip(SIZES.into_iter().cycle()) {
            harness.put(&bucket, number..number + 1, bytes).await;
            harness.delete(&bucket, 10_000 + number..10_001 + number).await;
            harness.sleep(10).await;
        }
    };

    // The workers are kept from resting, which would hide the cost of their steps.
    let idle = cost_of(async {
        for _ in 0..700 {
            (0..3).for_each(|index| harness.node(index).coordinator.context().activity().note());
            harness.sleep(1).await;
        }
    })
    .await;
    let writes = cost_of(async {
        change(0).await;
        harness.sleep(SETTLING_SECONDS).await;
    })
    .await;
    harness.crash(1);
    let startup = cost_of(harness.start(1)).await;
    let reboot = cost_of(async {
        harness.sleep(30).await;
        harness.crash(2);
        change(10).await;
        harness.start(2).await;
        harness.sleep(SETTLING_SECONDS).await;
    })
    .await;
    Phases { idle, writes, startup, reboot }
}

#[test]
fn idling_does_not_depend_on_the_stored_objects() {
    assert_flat("idling", &PHASES[0].idle, &PHASES[1].idle);
}

#[test]
fn work_after_writes_does_not_depend_on_the_stored_objects() {
    assert_flat("a few writes", &PHASES[0].writes, &PHASES[1].writes);
}

#[test]
fn startup_does_not_depend_on_the_stored_objects() {
    assert_flat("startup", &PHASES[0].startup, &PHASES[1].startup);
}

#[test]
fn reboot_does_not_depend_on_the_stored_objects() {
    assert_flat("a reboot", &PHASES[0].reboot, &PHASES[1].reboot);
}

#[tokio::test(start_paused = true)]
async fn seeks_take_time_and_queue_on_one_disk() {
    let (time, disk) = (WorldTime::begin(), SimDisk::new(Power::steady()));
    let tasks: Arc<dyn Tasks> = Arc::new(SimTasks::new(Seed(1), Duration::ZERO));
    disk.restore("file", vec![0; 100]);
    let file = disk.open("file", Create::MustExist).unwrap();
    disk.set_seek_time(Duration::from_secs(1));
    let read = |position| {
        let file = Arc::clone(&file);
        blocking(&tasks, move || file.read_at(position, &mut [0; 10]).unwrap())
    };

    let spent = cost_of(futures_util::future::join_all([0, 10, 50, 30].map(read))).await;

    assert_eq!((spent.total.disk_seeks, time.elapsed().as_secs()), (3, 3));
}
