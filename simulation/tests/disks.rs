//! Tests for nodes with multiple disks. Each disk is recognized after a restart or reported as
//! missing, a disk failure does not affect other disks, and a power failure while a disk is being
//! drained loses no data.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate::catalog::{NewObject, WriteCondition};
use quorate::codec::Crc32c;
use quorate::env::{TaskHandle, Tasks, TokioTasks};
use quorate::registry::{CreateBucket, OwnerId};
use quorate::replication::{Level, OperatorCommand};
use quorate::store::{
    Batch, Disk, DiskChangeError, DiskCondition, DiskDirectories, Disks, DisksDependencies,
    Durability, Family, MetaStore, StoreError, has_unflagged_missing_extents,
};
use quorate::types::{ByteCount, DiskId, ExtentId, Key};
use quorate_simulation::bays::Bays;
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::disk::SimDisk;
use quorate_simulation::entropy::{Seed, SimEntropy};
use quorate_simulation::faults::{self, Fault, Kind, Machines};
use quorate_simulation::meta::MemMeta;
use quorate_simulation::power::Power;
use quorate_simulation::world::{World, WorldOptions, simulate};

const HOME: &str = "/data";
const A: &str = "/bay/0";
const B: &str = "/bay/1";
const C: &str = "/bay/2";

type Work = Box<dyn FnOnce() + Send>;

thread_local! {
    /// The blocking operations that are stalled while a disk hang is simulated.
    static HUNG: RefCell<Option<Vec<Work>>> = const { RefCell::new(None) };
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

    fn run_blocking(&self, work: Work) {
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
    bays: Bays,
    meta: MemMeta,
    power: Power,
    boots: u64,
}

impl Machine {
    fn new() -> Self {
        let power = Power::steady();
        let (home, meta) = (SimDisk::new(power.clone()), MemMeta::new(power.clone()));
        let bays = Bays::filled(3, &power);
        Self { id: DiskId::from_bytes([1; 16]), home, bays, meta, power, boots: 0 }
    }

    /// Simulates a power failure and uses `power` for the next boot.
    fn crash(&mut self, seed: u64, power: Power) {
        self.home = self.home.crash(seed, power.clone());
        self.meta = self.meta.crash(seed, power.clone());
        self.bays = self.bays.after(|name, disk| disk.crash(Seed(seed).of(name).0, power.clone()));
        self.power = power;
    }

    async fn open(&mut self, named: &[&str]) -> Result<Disks, StoreError> {
        self.boots += 1;
        let named = named.iter().map(|name| (*name).to_owned()).collect();
        Disks::open(DisksDependencies {
            folders: DiskDirectories { home: HOME.to_owned(), named },
            home: Arc::new(self.home.clone()),
            home_id: self.id,
            mounts: Arc::new(self.bays.clone()),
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

    fn pull(&self, name: &str) -> SimDisk {
        self.bays.pull(name, &self.power).unwrap()
    }

    fn places(&self) -> usize {
        self.meta.rows().keys().filter(|(family, _)| *family == Family::Chunks).count()
    }
}

fn extent(number: u8) -> ExtentId {
    ExtentId::from_bytes([number; 16])
}

/// Stores an extent whose record identifies its content, as the record of a fragment does.
async fn put_as(disks: &Disks, number: u8, filling: u8) -> Result<(), StoreError> {
    let payload = Bytes::from(vec![filling; 900]);
    let chunks = vec![(Crc32c::of(&payload), payload); 2];
    disks.put_whole(extent(number), 0, chunks, Bytes::from(vec![filling])).await
}

async fn put_all(disks: &Disks, numbers: std::ops::Range<u8>) {
    for number in numbers {
        put_as(disks, number, number).await.unwrap();
    }
}

/// Returns whether an extent is readable and matches its record. Panics if the extent is reported
/// as absent.
async fn is_whole(disks: &Disks, number: u8) -> bool {
    let found = match disks.find(extent(number), 0) {
        Err(StoreError::Damaged { .. }) => return false,
        found => found.unwrap().unwrap(),
    };
    let read = disks.read_many(extent(number), 0, 0..2).await.unwrap().unwrap();
    read.len() == 2 && read.into_iter().all(|chunk| chunk.unwrap().1 == vec![found.record[0]; 900])
}

async fn whole_of(disks: &Disks, count: u8) -> usize {
    let mut whole = 0;
    for number in 0..count {
        whole += usize::from(is_whole(disks, number).await);
    }
    whole
}

fn conditions(disks: &Disks) -> BTreeMap<String, &'static str> {
    disks.facts().into_iter().map(|disk| (disk.folder, disk.condition.name())).collect()
}

fn id_of(disks: &Disks, folder: &str) -> DiskId {
    disks.facts().into_iter().find(|disk| disk.folder == folder).unwrap().id.unwrap()
}

async fn count_on(disks: &Disks, folder: &str) -> usize {
    disks.held_on(id_of(disks, folder), None, 999).await.unwrap().len()
}

/// Drains the retiring disks, as the background worker does.
async fn empty(disks: &Disks) -> Result<(), StoreError> {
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
async fn a_disk_that_hangs_holds_few_threads_however_many_read_it() {
    let mut machine = Machine::new();
    let disks = machine.open(&[A]).await.unwrap();
    put_all(&disks, 0..1).await;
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
async fn disks_are_added_to_a_node_and_found_again_under_other_paths() {
    let mut machine = Machine::new();
    put_all(&machine.open(&[]).await.unwrap(), 0..10).await;

    let disks = machine.restart(&[A, B]).await;
    put_all(&disks, 10..50).await;
    let (on_a, on_b) = (count_on(&disks, A).await, count_on(&disks, B).await);
    assert_eq!((count_on(&disks, HOME).await, on_a + on_b), (10, 40));
    assert!(on_a >= 10 && on_b >= 10, "{on_a} and {on_b}");
    let (a, b) = (machine.pull(A), machine.pull(B));
    machine.bays.mount(C, a);
    machine.bays.mount(A, b);
    let disks = machine.restart(&[C, A]).await;

    assert_eq!(conditions(&disks).into_values().collect::<Vec<_>>(), ["ok", "ok", "tables"]);
    assert_eq!((count_on(&disks, C).await, whole_of(&disks, 50).await), (on_a, 50));
}

#[tokio::test]
async fn a_disk_that_is_not_mounted_is_missed_by_name_and_has_lost_nothing_when_it_is_back() {
    let mut machine = Machine::new();
    let disks = machine.open(&[A, B]).await.unwrap();
    put_all(&disks, 0..30).await;
    let on_b = count_on(&disks, B).await;
    let a = machine.pull(A);

    for named in [&[A, B, C][..], &[B, C], &[B, C, "/nowhere"]] {
        let disks = machine.restart(named).await;
        assert_eq!((conditions(&disks)[A], conditions(&disks)[C]), ("missing", "unused"));
        assert_eq!(whole_of(&disks, 30).await, on_b);
        assert!(has_unflagged_missing_extents(&machine.meta).unwrap());
        let is_untouched = |name| machine.bays.disk(name).unwrap().list().unwrap().is_empty();
        assert!(is_untouched(A) && is_untouched(C));
    }
    machine.bays.mount(A, a);
    let disks = machine.restart(&[A, B, C]).await;

    assert_eq!((conditions(&disks)[A], conditions(&disks)[C]), ("ok", "ok"));
    assert_eq!(whole_of(&disks, 30).await, 30);
    assert!(!has_unflagged_missing_extents(&machine.meta).unwrap());
}

#[tokio::test]
async fn what_is_not_this_nodes_is_not_used_and_a_disk_that_is_there_twice_is_refused() {
    let mut other = Machine { id: DiskId::from_bytes([2; 16]), ..Machine::new() };
    put_all(&other.open(&[A]).await.unwrap(), 0..3).await;
    let mut machine = Machine::new();
    machine.bays.mount(A, other.pull(A));
    machine.bays.disk(B).unwrap().restore("thesis.tex", b"mine".to_vec());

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
    machine.bays.mount(B, machine.bays.disk(C).unwrap());
    let refused = machine.open(&[B, C]).await.map(drop).unwrap_err().to_string();
    assert!(refused.contains(B) && refused.contains(C), "{refused}");
}

#[tokio::test]
async fn a_disk_that_fails_is_stopped_alone_and_replaced() {
    let mut machine = Machine::new();
    let disks = machine.open(&[A, B]).await.unwrap();
    put_all(&disks, 0..20).await;
    let (on_a, old) = (count_on(&disks, A).await, id_of(&disks, A));

    machine.bays.disk(A).unwrap().fail_syncs(1);
    put_all(&disks, 20..40).await;

    assert_eq!((conditions(&disks)[A], conditions(&disks)[B]), ("failed", "ok"));
    assert!(disks.stopped().is_none());
    assert_eq!(whole_of(&disks, 40).await, 40 - on_a);
    assert!(matches!(disks.replace(A).await, Err(DiskChangeError::StillThere(_))));
    machine.pull(A);
    disks.replace(A).await.unwrap();
    // Restores the lost extents, as the fetch worker would.
    for held in disks.held_on(old, None, 99).await.unwrap() {
        put_as(&disks, held.extent.as_bytes()[0], 7).await.unwrap();
    }
    disks.settle(old).await.unwrap();
    assert_eq!((disks.facts().len(), conditions(&disks)[A]), (3, "ok"));
    let disks = machine.restart(&[A, B]).await;
    assert_eq!((disks.facts().len(), conditions(&disks)[A]), (3, "ok"));
    assert_eq!((whole_of(&disks, 40).await, machine.places()), (40, 40));
}

#[tokio::test]
async fn a_full_disk_leaves_the_bytes_to_the_others_and_a_capacity_refuses_clients() {
    let mut machine = Machine::new();
    let disks = machine.open(&[A, B]).await.unwrap();
    machine.bays.disk(A).unwrap().set_capacity(20_000);
    machine.bays.disk(B).unwrap().set_capacity(200_000);
    disks.measure_headroom().unwrap();
    put_all(&disks, 0..80).await;
    assert!((3..=10).contains(&count_on(&disks, A).await));

    disks.limit_to(Some(0));
    let held = disks.capacity_use().unwrap().held;
    disks.limit_to(Some(held + 1));
    put_all(&disks, 80..81).await;

    assert!(matches!(put_as(&disks, 81, 1).await, Err(StoreError::Full { .. })));
    assert!(matches!(disks.check_room_for_rows(1), Err(StoreError::Full { .. })));
    put_as(&disks.for_repairs(), 81, 1).await.unwrap();
}

#[tokio::test]
async fn an_extent_that_is_forgotten_while_it_is_moved_stays_on_no_disk() {
    let mut machine = Machine::new();
    let disks = machine.open(&[A, B]).await.unwrap();
    put_all(&disks, 0..10).await;
    let mut batch = Batch::new();
    (0..10).for_each(|number| disks.forget(extent(number), 0, &mut batch));

    disks.retire(A).await.unwrap();
    empty(&disks).await.unwrap();
    machine.meta.write(&[batch], Durability::Synced).unwrap();

    assert_eq!((machine.places(), disks.figures().live_bytes), (0, 0));
}

#[tokio::test]
async fn an_extent_that_two_disks_sealed_before_a_crash_has_the_bytes_that_its_record_says() {
    for seed in 0..20 {
        let mut machine = Machine::new();
        let disks = machine.open(&[A, B]).await.unwrap();
        put_all(&disks, 0..12).await;
        for number in 0..12 {
            // One disk is full, so the extent is written to the other disk.
            machine.bays.disk(if seed % 2 == 0 { A } else { B }).unwrap().fill_up();
            put_as(&disks, number, 100 + number).await.unwrap();
        }

        machine.crash(seed, Power::steady());
        let disks = machine.open(&[A, B]).await.unwrap();

        assert_eq!((whole_of(&disks, 12).await, machine.places()), (12, 12), "seed {seed}");
    }
}

#[tokio::test]
async fn a_disk_is_retired_without_a_loss_whenever_power_goes_out() {
    for folder in [A, HOME] {
        let named = [HOME, A, B];
        for steps in 0.. {
            let mut machine = Machine::new();
            put_all(&machine.open(&named).await.unwrap(), 0..15).await;
            machine.crash(steps, Power::cut_after(steps));
            let mut was_told = false;
            if let Ok(disks) = machine.open(&named).await {
                was_told = disks.retire(folder).await.is_ok();
                let _power_may_go_out = empty(&disks).await;
            }
            let was_cut = machine.power.is_off();
            machine.crash(steps, Power::steady());

            let disks = machine.open(&named).await.unwrap();
            assert_eq!((whole_of(&disks, 15).await, machine.places()), (15, 15), "step {steps}");
            if !was_told {
                disks.retire(folder).await.unwrap();
            }
            empty(&disks).await.unwrap();
            assert_eq!(conditions(&disks)[folder], "retired", "step {steps}");
            disks.replace(folder).await.unwrap();
            put_all(&disks, 15..30).await;
            let disks = machine.restart(&named).await;
            assert_eq!((whole_of(&disks, 30).await, machine.places()), (30, 30), "step {steps}");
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
    while node.directory.create_bucket(request.clone()).await.is_err() {
        world.time().sleep(Duration::from_secs(1)).await;
    }
    world.time().sleep(Duration::from_secs(5)).await;
    let bucket = node.directory.bucket("kept").unwrap();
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
fn what_a_lost_disk_had_counts_as_missing_until_it_is_on_the_other_disks() {
    for code in [None, Some("2+1")] {
        simulate(async {
            let cluster = filled_cluster(code).await;
            let (world, unlucky) = (Arc::clone(cluster.world()), World::node_id(1));
            let node = cluster.node(unlucky).unwrap();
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

            faults::cut_off(&world, &[unlucky]);
            cluster.strike(Fault::at(Kind::BayLost, unlucky));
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
