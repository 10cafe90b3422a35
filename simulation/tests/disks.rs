//! Tests for nodes with multiple disks. After a restart, each disk is either recognized or reported
//! as missing. A disk failure does not affect other disks. No data is lost if power fails while a
//! disk is being drained.

mod conversion;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_base::codec::Crc32c;
use quorate_base::env::{TaskHandle, Tasks, TokioTasks};
use quorate_base::types::{ByteCount, DiskId, ExtentId, Key};
use quorate_catalog::{NewObject, WriteCondition};
use quorate_cluster::tables::{Level, OperatorCommand};
use quorate_registry::{CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::disk::SimDisk;
use quorate_simulation::entropy::{Seed, SimEntropy};
use quorate_simulation::faults::{self, Fault, FaultTarget, Kind};
use quorate_simulation::meta::MemMeta;
use quorate_simulation::mounts::SimMounts;
use quorate_simulation::power::Power;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::{
    Batch, Disk, DiskChangeError, DiskCondition, DiskDirectories, Disks, DisksDependencies,
    Durability, Family, MetaStore, StoreError, has_unflagged_missing_extents,
};

const DATA_DIRECTORY: &str = "/data";
const A: &str = "/bay/0";
const B: &str = "/bay/1";
const C: &str = "/bay/2";

type BlockingWork = Box<dyn FnOnce() + Send>;

thread_local! {
    /// The blocking operations that are stalled while a disk hang is simulated.
    static HUNG: RefCell<Option<Vec<BlockingWork>>> = const { RefCell::new(None) };
}

/// A scheduler that runs tasks on this thread and blocking operations inline.
struct InlineTasks(TokioTasks);

impl Tasks for InlineTasks {
    fn spawn(
        &self,
        name: &'static str,
        task: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> TaskHandle {
        self.0.spawn(name, task)
    }

    fn run_blocking(&self, work: BlockingWork) {
        match HUNG.with_borrow(Option::is_some) {
            true => HUNG.with_borrow_mut(|hung| hung.as_mut().unwrap().push(work)),
            false => work(),
        }
    }
}

/// A machine with a data directory and three additional disks.
struct Machine {
    id: DiskId,
    home: SimDisk,
    mounts: SimMounts,
    meta: MemMeta,
    power: Power,
    boots: u64,
}

impl Machine {
    fn new() -> Self {
        let power = Power::steady();
        let (home, meta) = (SimDisk::new(power.clone()), MemMeta::new(power.clone()));
        let mounts = SimMounts::filled(3, &power);
        Self { id: DiskId::from_bytes([1; 16]), home, mounts, meta, power, boots: 0 }
    }

    /// Simulates a power failure and uses `power` for the next boot.
    fn crash(&mut self, seed: u64, power: Power) {
        self.home = self.home.crash(seed, power.clone());
        self.meta = self.meta.crash(seed, power.clone());
        self.mounts =
            self.mounts.after(|name, disk| disk.crash(Seed(seed).of(name).0, power.clone()));
        self.power = power;
    }

    async fn open(&mut self, named: &[&str]) -> Result<Disks, StoreError> {
        self.boots += 1;
        let named = named.iter().map(|name| (*name).to_owned()).collect();
        Disks::open(DisksDependencies {
            folders: DiskDirectories { home: DATA_DIRECTORY.to_owned(), named },
            home: Arc::new(self.home.clone()),
            home_id: self.id,
            mounts: Arc::new(self.mounts.clone()),
            meta: Arc::new(self.meta.clone()),
            tasks: Arc::new(InlineTasks(TokioTasks::current())),
            entropy: Arc::new(SimEntropy::new(Seed(self.boots))),
            segment_size: Box::new(|_| ByteCount(6_000)),
        })
        .await
    }

    /// Restarts the machine without losing any metadata rows.
    async fn restart(&mut self, named: &[&str]) -> Disks {
        self.meta.sync().unwrap();
        self.crash(0, Power::steady());
        self.open(named).await.unwrap()
    }

    fn detach(&self, name: &str) -> SimDisk {
        self.mounts.pull(name, &self.power).unwrap()
    }

    fn index_row_count(&self) -> usize {
        self.meta.rows().keys().filter(|(family, _)| *family == Family::Chunks).count()
    }
}

fn extent(number: u8) -> ExtentId {
    ExtentId::from_bytes([number; 16])
}

/// Stores an extent whose record identifies its content, as the record of a fragment does.
async fn put_filled(disks: &Disks, number: u8, fill_byte: u8) -> Result<(), StoreError> {
    let payload = Bytes::from(vec![fill_byte; 900]);
    let chunks = vec![(Crc32c::of(&payload), payload); 2];
    disks.put_whole(extent(number), 0, chunks, Bytes::from(vec![fill_byte])).await
}

async fn put_all(disks: &Disks, numbers: std::ops::Range<u8>) {
    for number in numbers {
        put_filled(disks, number, number).await.unwrap();
    }
}

/// Returns whether an extent is readable and matches its record. Panics if the extent is reported
/// as absent.
async fn is_intact(disks: &Disks, number: u8) -> bool {
    let found = match disks.find(extent(number), 0) {
        Err(StoreError::Damaged { .. }) => return false,
        found => found.unwrap().unwrap(),
    };
    let mut read = disks.read_many(extent(number), 0, 0..1).await.unwrap().unwrap();
    read.extend(disks.read_many(extent(number), 0, 1..2).await.unwrap().unwrap());
    read.len() == 2 && read.into_iter().all(|chunk| chunk.unwrap().1 == vec![found.record[0]; 900])
}

async fn count_intact(disks: &Disks, count: u8) -> usize {
    let mut intact = 0;
    for number in 0..count {
        intact += usize::from(is_intact(disks, number).await);
    }
    intact
}

fn conditions(disks: &Disks) -> BTreeMap<String, &'static str> {
    disks.facts().into_iter().map(|disk| (disk.folder, disk.condition.name())).collect()
}

fn id_of(disks: &Disks, directory: &str) -> DiskId {
    disks.facts().into_iter().find(|disk| disk.folder == directory).unwrap().id.unwrap()
}

async fn count_on(disks: &Disks, directory: &str) -> usize {
    disks.held_on(id_of(disks, directory), None, 999).await.unwrap().len()
}

/// Drains the retiring disks, as the background worker does.
async fn drain_retiring(disks: &Disks) -> Result<(), StoreError> {
    while let Some(of) = disks.to_empty().into_iter().find(|of| !of.is_out) {
        for held in disks.held_on(of.disk, None, 999).await? {
            let found = disks.find(held.extent, 0)?.unwrap();
            assert!(disks.relocate(held.extent, 0, &found, found.record.clone()).await?);
        }
        disks.settle(of.disk).await?;
    }
    Ok(())
}

#[tokio::test]
async fn hung_disk_blocks_a_bounded_number_of_threads() {
    let mut machine = Machine::new();
    let disks = machine.open(&[A]).await.unwrap();
    put_all(&disks, 0..1).await;
    machine.mounts.disk(A).unwrap().drop_cache();
    let read = || disks.read_many(extent(0), 0, 0..2).now_or_never();

    HUNG.set(Some(Vec::new()));
    for _ in 0..100 {
        assert!(read().is_none());
    }
    disks.fail(id_of(&disks, A), "it hangs".to_owned());

    assert!(
        matches!(read(), Some(Err(StoreError::Damaged { .. }))),
        "reads must not wait for a failed disk"
    );
    assert_eq!(HUNG.take().unwrap().len(), 32);
}

#[tokio::test]
async fn added_disks_are_recognized_after_their_mount_paths_change() {
    let mut machine = Machine::new();
    put_all(&machine.open(&[]).await.unwrap(), 0..10).await;

    let disks = machine.restart(&[A, B]).await;
    put_all(&disks, 10..50).await;
    let (on_a, on_b) = (count_on(&disks, A).await, count_on(&disks, B).await);
    assert_eq!((count_on(&disks, DATA_DIRECTORY).await, on_a + on_b), (10, 40));
    assert!(on_a >= 10 && on_b >= 10, "{on_a} and {on_b}");
    let (a, b) = (machine.detach(A), machine.detach(B));
    machine.mounts.mount(C, a);
    machine.mounts.mount(A, b);
    let disks = machine.restart(&[C, A]).await;

    assert_eq!(conditions(&disks).into_values().collect::<Vec<_>>(), ["ok", "ok", "tables"]);
    assert_eq!((count_on(&disks, C).await, count_intact(&disks, 50).await), (on_a, 50));
}

#[tokio::test]
async fn unmounted_disk_is_reported_missing_and_is_intact_when_remounted() {
    let mut machine = Machine::new();
    let disks = machine.open(&[A, B]).await.unwrap();
    put_all(&disks, 0..30).await;
    let on_b = count_on(&disks, B).await;
    let a = machine.detach(A);

    for named in [&[A, B, C][..], &[B, C], &[B, C, "/nowhere"]] {
        let disks = machine.restart(named).await;
        assert_eq!((conditions(&disks)[A], conditions(&disks)[C]), ("missing", "unused"));
        assert_eq!(count_intact(&disks, 30).await, on_b);
        assert!(has_unflagged_missing_extents(&machine.meta).unwrap());
        let is_untouched = |name| machine.mounts.disk(name).unwrap().list().unwrap().is_empty();
        assert!(is_untouched(A) && is_untouched(C));
    }
    machine.mounts.mount(A, a);
    let disks = machine.restart(&[A, B, C]).await;

    assert_eq!((conditions(&disks)[A], conditions(&disks)[C]), ("ok", "ok"));
    assert_eq!(count_intact(&disks, 30).await, 30);
    assert!(!has_unflagged_missing_extents(&machine.meta).unwrap());
}

#[tokio::test]
async fn foreign_disks_are_unused_and_duplicate_mounts_are_rejected() {
    let mut other = Machine { id: DiskId::from_bytes([2; 16]), ..Machine::new() };
    put_all(&other.open(&[A]).await.unwrap(), 0..3).await;
    let mut machine = Machine::new();
    machine.mounts.mount(A, other.detach(A));
    machine.mounts.disk(B).unwrap().restore("thesis.tex", b"mine".to_vec());

    let disks = machine.open(&[A, B, C]).await.unwrap();

    let reasons: Vec<String> = disks.facts().into_iter().filter_map(|disk| disk.reason).collect();
    assert!(
        reasons[0].contains("another node") && reasons[1].contains("thesis.tex"),
        "{reasons:?}"
    );
    assert!(matches!(disks.replace(A).await, Err(DiskChangeError::Unusable { .. })));
    assert!(matches!(disks.replace(C).await, Err(DiskChangeError::InUse(_))));
    assert!(matches!(disks.replace("/other").await, Err(DiskChangeError::NotNamed(_))));
    assert!(matches!(disks.retire(C).await, Err(DiskChangeError::NoRoom { .. })));
    machine.mounts.mount(B, machine.mounts.disk(C).unwrap());
    let error = machine.open(&[B, C]).await.map(drop).unwrap_err().to_string();
    assert!(error.contains(B) && error.contains(C), "{error}");
}

#[tokio::test]
async fn failed_disk_is_isolated_and_can_be_replaced() {
    let mut machine = Machine::new();
    let disks = machine.open(&[A, B]).await.unwrap();
    put_all(&disks, 0..20).await;
    let (on_a, old) = (count_on(&disks, A).await, id_of(&disks, A));

    machine.mounts.disk(A).unwrap().fail_syncs(1);
    put_all(&disks, 20..40).await;

    assert_eq!((conditions(&disks)[A], conditions(&disks)[B]), ("failed", "ok"));
    assert!(disks.stopped().is_none());
    assert_eq!(count_intact(&disks, 40).await, 40 - on_a);
    assert!(matches!(disks.replace(A).await, Err(DiskChangeError::StillThere(_))));
    machine.detach(A);
    disks.replace(A).await.unwrap();
    // Restores the lost extents, as the fetch worker would.
    for held in disks.held_on(old, None, 99).await.unwrap() {
        put_filled(&disks, held.extent.as_bytes()[0], 7).await.unwrap();
    }
    disks.settle(old).await.unwrap();
    assert_eq!((disks.facts().len(), conditions(&disks)[A]), (3, "ok"));
    let disks = machine.restart(&[A, B]).await;
    assert_eq!((disks.facts().len(), conditions(&disks)[A]), (3, "ok"));
    assert_eq!((count_intact(&disks, 40).await, machine.index_row_count()), (40, 40));
}

#[tokio::test]
async fn writes_avoid_a_full_disk_and_the_capacity_limit_rejects_clients() {
    let mut machine = Machine::new();
    let disks = machine.open(&[A, B]).await.unwrap();
    machine.mounts.disk(A).unwrap().set_capacity(20_000);
    machine.mounts.disk(B).unwrap().set_capacity(200_000);
    disks.measure_headroom().unwrap();
    put_all(&disks, 0..80).await;
    assert!((3..=10).contains(&count_on(&disks, A).await));

    disks.limit_to(Some(0));
    let held = disks.capacity_use().unwrap().held;
    disks.limit_to(Some(held + 1));
    put_all(&disks, 80..81).await;

    assert!(matches!(put_filled(&disks, 81, 1).await, Err(StoreError::Full { .. })));
    assert!(matches!(disks.check_room_for_rows(1), Err(StoreError::Full { .. })));
    put_filled(&disks.for_repairs(), 81, 1).await.unwrap();
}

#[tokio::test]
async fn extent_deleted_during_a_move_remains_on_no_disk() {
    for (converted_rows, crashes) in [0, 5, 10].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let mut machine = Machine::new();
        let mut disks = machine.open(&[A, B]).await.unwrap();
        put_all(&disks, 0..10).await;
        if converted_rows > 0 {
            disks.convert_index(converted_rows).await.unwrap();
        }
        let mut batch = Batch::new();
        (0..10).for_each(|number| disks.forget(extent(number), 0, &mut batch));

        disks.retire(A).await.unwrap();
        drain_retiring(&disks).await.unwrap();
        disks.checkpoint().await.unwrap();
        machine.meta.write(&[batch], Durability::Synced).unwrap();
        if crashes {
            disks = machine.restart(&[A, B]).await;
        }

        let left = (machine.index_row_count(), disks.stats().live_bytes);
        assert_eq!(left, (0, 0), "a deleted extent still counts");
    }
}

#[tokio::test]
async fn extent_sealed_on_two_disks_matches_its_record_after_a_crash() {
    for seed in 0..40 {
        let mut machine = Machine::new();
        let disks = machine.open(&[A, B]).await.unwrap();
        put_all(&disks, 0..12).await;
        if seed >= 20 {
            disks.convert_index(usize::try_from(seed - 20).unwrap()).await.unwrap();
        }
        for number in 0..12 {
            // One disk is full, so the extent is written to the other disk.
            machine.mounts.disk(if seed % 2 == 0 { A } else { B }).unwrap().fill_up();
            put_filled(&disks, number, 100 + number).await.unwrap();
        }

        machine.crash(seed, Power::steady());
        let disks = machine.open(&[A, B]).await.unwrap();

        assert_eq!(
            (count_intact(&disks, 12).await, machine.index_row_count()),
            (12, 12),
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn retiring_a_disk_survives_a_power_failure_at_every_step() {
    for directory in [A, DATA_DIRECTORY] {
        let named = [DATA_DIRECTORY, A, B];
        for steps in 0.. {
            let mut machine = Machine::new();
            put_all(&machine.open(&named).await.unwrap(), 0..15).await;
            machine.crash(steps, Power::cut_after(steps));
            let mut retire_acknowledged = false;
            if let Ok(disks) = machine.open(&named).await {
                retire_acknowledged = disks.retire(directory).await.is_ok();
                let _power_may_go_out = drain_retiring(&disks).await;
            }
            let was_cut = machine.power.is_off();
            machine.crash(steps, Power::steady());

            let disks = machine.open(&named).await.unwrap();
            assert_eq!(
                (count_intact(&disks, 15).await, machine.index_row_count()),
                (15, 15),
                "step {steps}"
            );
            assert_eq!(disks.stats().live_bytes, 15 * 2 * 940, "step {steps}");
            if !retire_acknowledged {
                disks.retire(directory).await.unwrap();
            }
            drain_retiring(&disks).await.unwrap();
            assert_eq!(conditions(&disks)[directory], "retired", "step {steps}");
            disks.replace(directory).await.unwrap();
            put_all(&disks, 15..30).await;
            let disks = machine.restart(&named).await;
            assert_eq!(
                (count_intact(&disks, 30).await, machine.index_row_count()),
                (30, 30),
                "step {steps}"
            );
            if !was_cut {
                assert!(steps > 20, "only {steps} steps were exercised");
                break;
            }
        }
    }
}

/// Starts three nodes with two additional disks each, and stores 20 objects of 600,000 bytes.
async fn filled_cluster(code: Option<&str>) -> Arc<Cluster> {
    let world = World::new(Seed(3), WorldOptions::default());
    let mut options = ClusterOptions { bays: 2, partitions: 8, ..ClusterOptions::default() };
    options.code = code.map(|code| code.parse().unwrap());
    // Scrubbing is disabled, so that only the disk loss can trigger a repair.
    options.upkeep.scrub_interval = Duration::ZERO;
    let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
    world.nodes().into_iter().for_each(|node| cluster.start(node));
    cluster.init().await.unwrap();
    let node = cluster.node(World::node_id(2)).unwrap();
    let request = CreateBucket::new("kept".parse().unwrap(), OwnerId("o".into()), Level::Strict);
    while node.registry().create_bucket(request.clone()).await.is_err() {
        world.time().sleep(Duration::from_secs(1)).await;
    }
    world.time().sleep(Duration::from_secs(5)).await;
    let bucket = node.registry().bucket("kept").unwrap();
    for number in 0..20 {
        let (key, object) = (Key::new(format!("k{number}")).unwrap(), NewObject::default());
        let mut body = ReadyBody::new(vec![number; 600_000]);
        let put = node.catalog.put_object(&bucket, key, object, WriteCondition::Always, &mut body);
        put.await.unwrap();
    }
    world.time().sleep(Duration::from_secs(5)).await;
    cluster
}

#[test]
fn extents_of_a_lost_disk_count_as_missing_until_restored() {
    for code in [None, Some("2+1")] {
        simulate(async {
            let cluster = filled_cluster(code).await;
            let (world, victim) = (Arc::clone(cluster.world()), World::node_id(1));
            let node = cluster.node(victim).unwrap();
            let lost = count_on(node.blobs.segments(), A).await;
            assert!(lost > 0);
            let missing = async || {
                let inventory = node.repair.inventory(OperatorCommand::Tell).await.unwrap();
                inventory.partitions.iter().map(|of| of.rows_missing).sum::<u64>()
            };

            node.blobs.segments().note_unflagged(1).await.unwrap();
            assert_eq!(
                missing().await,
                8,
                "every partition must count as incomplete until the lost extents are identified"
            );

            faults::isolate_nodes(&world, &[victim]);
            cluster.strike(Fault::at(Kind::BayLost, victim));
            world.time().sleep(Duration::from_secs(10)).await;
            assert_eq!(missing().await, lost as u64, "lost extents must count as missing");
            faults::heal(&world, &world.nodes(), &cluster);
            cluster.until_disks_are_emptied(Duration::from_secs(120)).await.unwrap();

            world.time().sleep(Duration::from_secs(1)).await;
            assert_eq!(missing().await, 0);
            let disks = node.blobs.segments();
            assert_eq!(conditions(disks)[A], DiskCondition::Failed.name());
            let held = disks.held(None, 99).await.unwrap();
            assert_eq!(held.len(), 20);
            for held in held {
                assert!(disks.verify(held.extent, 0).await.unwrap().unwrap().damaged.is_empty());
            }
            world.shut_down();
            assert_eq!(world.panics(), Vec::<String>::new());
            cluster.clear();
        })
        .unwrap();
    }
}
