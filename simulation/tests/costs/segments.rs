//! The costs of opening, compacting and scrubbing the segment logs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_admin::backend::LocalNode;
use quorate_base::codec::Crc32c;
use quorate_base::types::{ByteCount, ExtentId};
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_maintenance::GcSettings;
use quorate_node::config::Config;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::costs::Costs;
use quorate_simulation::entropy::{Seed, SimEntropy};
use quorate_simulation::{disk::SimDisk, meta::MemMeta, mounts::SimMounts, power::Power};
use quorate_store::{
    Batch, CompactionStep, Disk, DiskDirectories, Disks, DisksDependencies, Durability, MetaStore,
};

use super::{TestCluster, assert_flat, cost_of, options, run, run_configured};

fn extent(number: u32) -> ExtentId {
    ExtentId::from_bytes(u128::from(number).wrapping_mul(u128::MAX / 1009 * 623).to_be_bytes())
}

async fn open(mounts: &SimMounts, meta: &MemMeta) -> Disks {
    let named = (0..3).map(SimMounts::name).collect();
    let dependencies = DisksDependencies {
        folders: DiskDirectories { home: "/data".to_owned(), named },
        home: Arc::new(SimDisk::new(Power::steady())),
        home_id: quorate_base::types::DiskId::from_bytes([1; 16]),
        mounts: Arc::new(mounts.clone()),
        meta: Arc::new(meta.clone()),
        tasks: crate::store_compaction::tasks(),
        entropy: Arc::new(SimEntropy::new(Seed(1))),
        segment_size: Box::new(|_| ByteCount::kib(32)),
    };
    Disks::open(dependencies).await.unwrap()
}

/// Returns the costs of a start after a power failure, and of reclaiming 135 deleted extents.
async fn startup_and_compaction(extents: u32) -> (Costs, Costs) {
    let (mounts, meta) = (SimMounts::filled(3, &Power::steady()), MemMeta::new(Power::steady()));
    let mut disks = open(&mounts, &meta).await;
    let body = Bytes::from(vec![7; 2000]);
    for number in 0..extents {
        let chunks = vec![(Crc32c::of(&body), body.clone())];
        disks.put_whole(extent(number), 0, chunks, Bytes::new()).await.unwrap();
    }
    let mut batch = Batch::new();
    (0..150).filter(|it| it % 10 > 0).for_each(|it| disks.forget(extent(it), 0, &mut batch));
    meta.write(&[batch], Durability::Synced).unwrap();
    let before = disks.stats();
    let mounts = mounts.after(|_, disk| disk.crash(1, Power::steady()));
    let meta = meta.crash(1, Power::steady());

    let startup = cost_of(async { disks = open(&mounts, &meta).await }).await;
    assert_eq!(disks.stats(), before);
    let compaction = cost_of(async {
        for log in disks.logs() {
            while log.compact(<_>::default()).await.unwrap().step != CompactionStep::Idle {}
        }
    })
    .await;
    assert!(disks.stats().bytes < before.bytes - 200_000, "{before:?} {:?}", disks.stats());
    (startup, compaction)
}

#[tokio::test]
async fn startup_and_compaction_do_not_depend_on_the_number_of_extents() {
    let (small, large) = (startup_and_compaction(400).await, startup_and_compaction(4000).await);

    assert_flat("opening the disks", &small.0, &large.0);
    assert_flat("compaction", &small.1, &large.1);
}

#[test]
fn idle_node_erases_a_deleted_body_in_time_without_polling() {
    const REPACK_AFTER: u64 = 7_200;
    let (mut config, grace) = (Config::default(), Duration::from_secs(5));
    config.packing.repack_after = Duration::from_secs(REPACK_AFTER);
    let (interval, lifecycle_day) = (Duration::from_secs(120), Duration::from_secs(1_200));
    let collection =
        GcSettings { read_grace: grace, read_grace_min: grace, lifecycle_day, ..<_>::default() };
    let repair = RepairSettings { interval, purge_lag: interval };
    run_configured(
        ClusterOptions { nodes: 1, collection, repair, ..options() },
        &config,
        async |harness| {
            let bodies_on_disk = || {
                let disks = harness.cluster.segment_disks(harness.cluster.founders()[0]);
                let files = |disk: &SimDisk| -> Vec<u8> {
                    disk.list().unwrap().iter().flat_map(|name| disk.bytes(name)).collect()
                };
                let bytes: Vec<u8> = disks.iter().flat_map(files).collect();
                bytes.split(|byte| *byte != 7).filter(|run| run.len() >= 20_000).count()
            };
            let steps = || {
                let workers = LocalNode::workers(&*harness.node(0)).states();
                workers.iter().find(|worker| worker.name == "compaction").unwrap().steps
            };
            let bucket = harness.bucket("erased", Level::Strong).await;
            harness.put(&bucket, 0..30, 20_000).await;
            harness.delete(&bucket, 7..8).await;
            // The other workers finish with the deletion in this time.
            harness.sleep(REPACK_AFTER * 3 / 8).await;
            let before = steps();

            harness.sleep(REPACK_AFTER / 8).await;
            assert_eq!(bodies_on_disk(), 30);
            assert!(steps() - before < 10, "{} steps", steps() - before);

            harness.sleep(REPACK_AFTER / 8).await;
            assert_eq!(bodies_on_disk(), 29);
        },
    );
}

const SCRUB_SECONDS: u64 = 60;

/// Runs `test` on one node with four disks, from the start of a scrub round. `test` receives the
/// number of bytes in the segments.
fn with_scrubbed_node(test: impl AsyncFnOnce(&TestCluster, u64)) {
    let mut options =
        ClusterOptions { nodes: 1, bays: 4, segment_size: ByteCount::kib(16), ..options() };
    options.upkeep.scrub_interval = Duration::from_secs(SCRUB_SECONDS);
    run(options, async |harness| {
        let bucket = harness.bucket("scrubbed", Level::Strong).await;
        harness.put(&bucket, 0..600, 2000).await;
        while cost_of(harness.sleep(1)).await.of("scrubber").file_bytes_read == 0 {}
        harness.sleep(SCRUB_SECONDS - 2).await;
        let bytes = harness.node(0).blobs.segments().stats().bytes;
        Box::pin(test(harness, bytes)).await;
    });
}

#[test]
fn scrub_of_slow_disks_stays_on_schedule() {
    with_scrubbed_node(async |harness, bytes| {
        // One seek for each segment fits into the interval only if the disks work in parallel.
        for disk in harness.cluster.segment_disks(harness.cluster.founders()[0]) {
            disk.drop_cache();
            disk.set_seek_time(Duration::from_millis(750));
        }

        let cost = cost_of(harness.sleep(SCRUB_SECONDS)).await.of("scrubber");

        assert!(cost.file_bytes_read.abs_diff(bytes) < bytes / 50, "{bytes} bytes: {cost:?}");
        assert!(cost.disk_seeks < 200, "{cost:?}");
    });
}

#[test]
fn restarts_neither_repeat_nor_hasten_the_scrub() {
    with_scrubbed_node(async |harness, bytes| {
        let restarts = async {
            for _ in 0..3 {
                harness.sleep(4).await;
                harness.crash(0);
                harness.start(0).await;
            }
        };
        let half = futures_util::future::join(restarts, harness.sleep(SCRUB_SECONDS / 2));

        let first = cost_of(half).await.of("scrubber").file_bytes_read;
        let second = cost_of(harness.sleep(SCRUB_SECONDS / 2)).await.of("scrubber").file_bytes_read;

        assert!((bytes * 4 / 10..bytes * 7 / 10).contains(&first), "{first} of {bytes}");
        assert!((first + second).abs_diff(bytes) < bytes / 20, "{first} + {second} of {bytes}");
    });
}

#[test]
fn row_scrub_resumes_after_a_restart_and_is_not_repeated() {
    let mut options = ClusterOptions { nodes: 1, partitions: 64, ..options() };
    options.upkeep.scrub_interval = Duration::from_secs(320);
    run(options, async |harness| {
        // The first scrub starts after 20 seconds, and reads 256 empty pages in 5 seconds.
        while cost_of(harness.sleep(1)).await.of("row scrubber").index_seeks < 2 {}
        harness.sleep(2).await;

        for expected in [32..200_u64, 0..4] {
            let restart = cost_of(async {
                harness.crash(0);
                harness.start(0).await;
                harness.sleep(30).await;
            });
            let pages = restart.await.of("row scrubber").index_seeks;
            assert!(expected.contains(&pages), "{pages} pages instead of {expected:?}");
        }
    });
}
