//! Crash tests for local storage: power fails at every step of a commit and of recovery, and
//! acknowledged writes must survive.

mod padding;

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use quorate_base::codec::Crc32c;
use quorate_base::env::{TaskHandle, Tasks, TokioTasks};
use quorate_base::types::{ByteCount, DiskId, ExtentId};
use quorate_simulation::chunks::ReadChunk;
use quorate_simulation::disk::SimDisk;
use quorate_simulation::meta::MemMeta;
use quorate_simulation::power::Power;
use quorate_store::{
    Batch, CommitLimits, Disk, Family, MetaStore, RecoveryReport, RowUpdate, Rows, SegmentLog,
    SegmentOptions, StoreError,
};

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

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

fn tasks() -> Arc<dyn Tasks> {
    Arc::new(InlineTasks(TokioTasks::current()))
}

const DISK: DiskId = DiskId::from_bytes([0xd1; 16]);
const SEGMENT: &str = "0000000001.seg";
const HEADER: usize = 40;

fn options() -> SegmentOptions {
    // Segments are small so that every run rolls over several times.
    SegmentOptions { segment_size: ByteCount(6000), ..SegmentOptions::new(DISK) }
}

async fn open(disk: &SimDisk, meta: &MemMeta) -> Result<(SegmentLog, RecoveryReport), StoreError> {
    SegmentLog::open(Arc::new(disk.clone()), Arc::new(meta.clone()), tasks(), options()).await
}

fn extent(number: u8) -> ExtentId {
    ExtentId::from_bytes([number; 16])
}

fn chunk(extent: u8, number: u32) -> (Crc32c, Bytes) {
    let length = 700 + usize::try_from(number).unwrap() * 13;
    let bytes = Bytes::from(vec![extent ^ u8::try_from(number).unwrap(); length]);
    (Crc32c::of(&bytes), bytes)
}

fn record(number: u8) -> Bytes {
    Bytes::from(format!("record of extent {number}"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Acknowledged,
    Unknown,
    NeverSealed,
}

type Outcomes = Vec<(u8, u32, Outcome)>;

async fn put_extent(log: &SegmentLog, number: u8, chunks: u32, outcomes: &mut Outcomes) {
    let bytes = (0..chunks).map(|index| chunk(number, index)).collect();
    let put = log.put_whole(extent(number), 0, bytes, record(number)).await;
    outcomes.push((number, chunks, outcome_of(&put)));
}

fn outcome_of(result: &Result<(), StoreError>) -> Outcome {
    if result.is_ok() { Outcome::Acknowledged } else { Outcome::Unknown }
}

async fn append(log: &SegmentLog, number: u8, index: u32) {
    let (crc, bytes) = chunk(number, index);
    // If the log has stopped, the later seal returns the error.
    drop(log.append(extent(number), 0, index, crc, bytes).await);
}

/// Runs a workload with small writes, interleaved streams, segment rollovers and a checkpoint. The
/// workload also abandons one extent and leaves another unsealed.
async fn scenario(log: &SegmentLog) -> Outcomes {
    let mut outcomes = Vec::new();
    put_extent(log, 1, 3, &mut outcomes).await;
    for index in 0..5 {
        append(log, 2, index).await;
        append(log, 3, index).await;
    }
    let (two, three) =
        tokio::join!(log.seal(extent(2), 0, 5, record(2)), log.seal(extent(3), 0, 5, record(3)));
    outcomes.extend([(2, 5, outcome_of(&two)), (3, 5, outcome_of(&three))]);
    drop(log.checkpoint().await);
    append(log, 4, 0).await;
    append(log, 5, 0).await;
    log.abandon(extent(5), 0);
    put_extent(log, 6, 6, &mut outcomes).await;
    put_extent(log, 7, 0, &mut outcomes).await;
    append(log, 4, 1).await;
    outcomes.extend([(4, 2, Outcome::NeverSealed), (5, 1, Outcome::NeverSealed)]);
    outcomes
}

async fn verify(log: &SegmentLog, report: &RecoveryReport, outcomes: &Outcomes, context: &str) {
    for (number, chunks, outcome) in outcomes {
        let found = log.find(extent(*number), 0);
        match (outcome, found) {
            (Outcome::Acknowledged, found) => {
                let found =
                    found.unwrap().unwrap_or_else(|| panic!("extent {number} is lost: {context}"));
                assert_eq!((found.chunks, found.record), (*chunks, record(*number)), "{context}");
                for index in 0..*chunks {
                    let read = log.read(extent(*number), 0, index).await.unwrap();
                    assert_eq!(read, Some(chunk(*number, index)), "{context}");
                }
            }
            (_, Ok(None)) => {}
            (Outcome::Unknown, Ok(Some(_))) => {
                for index in 0..*chunks {
                    match log.read(extent(*number), 0, index).await {
                        Ok(read) => assert_eq!(read, Some(chunk(*number, index)), "{context}"),
                        Err(StoreError::Damaged { .. }) => {
                            assert!(report.damage_count > 0, "{context}");
                            let incomplete = log.incomplete().unwrap();
                            assert!(incomplete.contains(&extent(*number)), "{context}");
                        }
                        Err(error) => panic!("{error}: {context}"),
                    }
                }
            }
            (Outcome::Unknown | Outcome::NeverSealed, Err(StoreError::Damaged { .. })) => {
                assert!(report.damage_count > 0, "{context}");
            }
            (_, found) => panic!("extent {number} was never sealed but is {found:?}: {context}"),
        }
    }
}

/// Runs the scenario with a power failure at step `steps`. The returned step name is `None` if the
/// scenario finished first.
async fn run_until(steps: u64) -> (SimDisk, MemMeta, Outcomes, Option<&'static str>) {
    let power = Power::cut_after(steps);
    let (disk, meta) = (SimDisk::new(power.clone()), MemMeta::new(power.clone()));
    let outcomes = match open(&disk, &meta).await {
        Ok((log, _)) => scenario(&log).await,
        Err(_) => Vec::new(),
    };
    (disk, meta, outcomes, power.cut_at())
}

fn crash(disk: &SimDisk, meta: &MemMeta, seed: u64, power: &Power) -> (SimDisk, MemMeta) {
    (disk.crash(seed, power.clone()), meta.crash(seed, power.clone()))
}

const SEEDS: u64 = 12;

#[tokio::test]
async fn acknowledged_extents_survive_a_power_failure_at_every_step() {
    let mut points = BTreeSet::new();
    for steps in 0.. {
        let mut cut = None;
        for seed in 0..SEEDS {
            let (disk, meta, outcomes, at) = run_until(steps).await;
            cut = at;
            let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
            let context = format!("power failed at step {steps} ({at:?}), seed {seed}");

            let (log, report) = open(&disk, &meta).await.unwrap();

            verify(&log, &report, &outcomes, &context).await;
            let mut again = Vec::new();
            put_extent(&log, 9, 4, &mut again).await;
            assert_eq!(again[0].2, Outcome::Acknowledged, "{context}");
            verify(&log, &report, &again, &context).await;
        }
        let Some(cut) = cut else { break };
        points.insert(cut);
    }

    let all = [
        "disk: create",
        "disk: sync",
        "disk: sync directory",
        "disk: truncate",
        "disk: write",
        "rows: derived write",
        "rows: sync",
    ];
    assert_eq!(points, BTreeSet::from(all), "every kind of step must be interrupted");
}

/// Interrupts the scenario at `steps`, and then interrupts its recovery at every step. Returns the
/// names of the interrupted steps.
async fn recover_with_cuts(
    steps: u64,
    seed: u64,
) -> (Option<&'static str>, BTreeSet<&'static str>) {
    let mut points = BTreeSet::new();
    for recovery_steps in 0.. {
        let (disk, meta, outcomes, at) = run_until(steps).await;
        let power = Power::cut_after(recovery_steps);
        let (disk, meta) = crash(&disk, &meta, seed, &power);
        let recovered = open(&disk, &meta).await.is_ok();
        points.extend(power.cut_at());

        let (disk, meta) = crash(&disk, &meta, seed + 1, &Power::steady());
        let (log, report) = open(&disk, &meta).await.unwrap();

        // The interrupted recovery may already have reported the corruption.
        let damaged = RecoveryReport { damage_count: 1, ..report };
        let context = format!(
            "power failed at step {steps} ({at:?}) and then at step {recovery_steps}, seed {seed}"
        );
        verify(&log, &damaged, &outcomes, &context).await;
        if recovered {
            return (at, points);
        }
    }
    (None, points)
}

#[tokio::test]
async fn interrupted_recovery_can_be_repeated() {
    let mut points = BTreeSet::new();
    for (steps, seed) in (0..).flat_map(|steps| (0..SEEDS).map(move |seed| (steps, seed))) {
        let (cut, recovery_points) = recover_with_cuts(steps, seed).await;
        points.extend(recovery_points);
        if cut.is_none() {
            break;
        }
    }

    let all = [
        "disk: remove",
        "disk: sync",
        "disk: sync directory",
        "disk: truncate",
        "disk: write",
        "rows: synced write",
    ];
    assert_eq!(points, BTreeSet::from(all), "every kind of step must be interrupted");
}

#[tokio::test]
async fn extents_visible_after_a_restart_survive_a_power_failure() {
    for (steps, seed) in (0..).flat_map(|steps| (0..SEEDS).map(move |seed| (steps, seed))) {
        let (disk, meta, outcomes, at) = run_until(steps).await;
        let (disk, meta) = (disk.kill(Power::steady()), meta.kill(Power::steady()));
        let (log, _) = open(&disk, &meta).await.unwrap();
        let visible = |(number, chunks, outcome)| match log.find(extent(number), 0) {
            Ok(Some(_)) => (number, chunks, Outcome::Acknowledged),
            _ => (number, chunks, outcome),
        };
        let visible: Outcomes = outcomes.into_iter().map(visible).collect();

        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let (log, report) = open(&disk, &meta).await.unwrap();

        verify(
            &log,
            &report,
            &visible,
            &format!("power failed at step {steps} ({at:?}), seed {seed}"),
        )
        .await;
        if at.is_none() {
            break;
        }
    }
}

#[tokio::test]
async fn recovery_is_idempotent() {
    for (steps, seed) in (0..).zip((0..SEEDS).cycle()) {
        let (disk, meta, _, at) = run_until(steps).await;
        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        drop(open(&disk, &meta).await.unwrap());
        let (rows, files) = (meta.rows(), disk.bytes(SEGMENT));

        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let (_, report) = open(&disk, &meta).await.unwrap();

        assert_eq!((meta.rows(), disk.bytes(SEGMENT)), (rows, files), "{at:?}");
        assert_eq!((report.replayed_seals, report.damage_count), (0, 0), "{at:?} {report:?}");
        if at.is_none() {
            break;
        }
    }
}

#[tokio::test]
async fn a_lost_index_is_derived_from_the_segments() {
    let (disk, meta) = (SimDisk::new(Power::steady()), MemMeta::new(Power::steady()));
    let (log, _) = open(&disk, &meta).await.unwrap();
    let outcomes = scenario(&log).await;

    let meta = MemMeta::new(Power::steady());
    let (log, report) = open(&disk.crash(1, Power::steady()), &meta).await.unwrap();

    assert_eq!(report.replayed_seals, 5);
    verify(&log, &report, &outcomes, "without an index").await;
}

async fn two_extents() -> (SimDisk, MemMeta) {
    let (disk, meta) = (SimDisk::new(Power::steady()), MemMeta::new(Power::steady()));
    let (log, _) = open(&disk, &meta).await.unwrap();
    put_extent(&log, 1, 2, &mut Vec::new()).await;
    put_extent(&log, 2, 2, &mut Vec::new()).await;
    (disk, meta)
}

#[tokio::test]
async fn flipped_byte_is_reported_as_corrupt_and_never_as_absent() {
    let length = two_extents().await.0.bytes(SEGMENT).len();

    for position in (0..length).step_by(7) {
        let (disk, meta) = two_extents().await;
        disk.flip_bit(SEGMENT, position, 3);
        let (log, _) = open(&disk, &meta).await.unwrap();

        let mut damaged = 0;
        for number in [1, 2] {
            for index in 0..2 {
                match log.read(extent(number), 0, index).await {
                    Ok(read) => assert_eq!(read, Some(chunk(number, index))),
                    Err(StoreError::Damaged { .. }) => damaged += 1,
                    Err(error) => panic!("{error}"),
                }
            }
        }
        assert!(damaged <= 1, "a flipped byte at offset {position} corrupted more than one chunk");
    }
}

#[tokio::test]
async fn a_flipped_byte_in_a_replay_without_index_is_reported() {
    let (disk, _) = two_extents().await;
    let header_of_second_chunk = HEADER + HEADER + 700;
    disk.flip_bit(SEGMENT, header_of_second_chunk + 9, 0);

    let meta = MemMeta::new(Power::steady());
    let (log, report) = open(&disk, &meta).await.unwrap();

    assert_eq!(report.damage_count, 1);
    assert_eq!(u64::try_from(header_of_second_chunk).unwrap(), report.damage[0].start);
    assert_eq!(log.read(extent(1), 0, 0).await.unwrap(), Some(chunk(1, 0)));
    assert!(matches!(log.read(extent(1), 0, 1).await, Err(StoreError::Damaged { .. })));
    assert_eq!(log.read(extent(2), 0, 1).await.unwrap(), Some(chunk(2, 1)));
}

#[tokio::test]
async fn extent_with_a_corrupt_seal_is_suspect_until_rewritten() {
    let (disk, _) = two_extents().await;
    let first_seal = HEADER + 2 * HEADER + 700 + 713;
    disk.flip_bit(SEGMENT, first_seal + 9, 0);

    let meta = MemMeta::new(Power::steady());
    let (log, report) = open(&disk, &meta).await.unwrap();

    assert_eq!(report.suspects, [(extent(1), 0)]);
    assert!(matches!(log.find(extent(1), 0), Err(StoreError::Damaged { .. })));
    let mut outcomes = Vec::new();
    put_extent(&log, 1, 2, &mut outcomes).await;
    verify(&log, &report, &outcomes, "written again").await;
}

#[tokio::test]
async fn a_segment_stored_inside_a_chunk_is_not_replayed() {
    let (disk, meta) = two_extents().await;
    let (log, _) = open(&disk, &meta).await.unwrap();
    let copy = Bytes::from(disk.bytes(SEGMENT));
    log.put_whole(extent(3), 0, vec![(Crc32c::of(&copy), copy)], record(3)).await.unwrap();
    let (first, second) = (disk.bytes(SEGMENT), "0000000002.seg");
    let name = if first.len() > 5000 { SEGMENT } else { second };
    let start = if name == second { HEADER } else { 3300 };
    for position in start..start + HEADER {
        disk.flip_bit(name, position, 1);
    }

    let (log, report) = open(&disk, &MemMeta::new(Power::steady())).await.unwrap();

    assert!(report.damage_count > 0);
    assert_eq!(report.replayed_seals, 3);
    assert_eq!(log.read(extent(1), 0, 0).await.unwrap(), Some(chunk(1, 0)));
}

#[tokio::test]
async fn truncated_segment_corrupts_only_the_later_extents() {
    let (disk, meta) = two_extents().await;
    let length = disk.bytes(SEGMENT).len();
    disk.cut(SEGMENT, length / 2);

    let (log, report) = open(&disk, &meta).await.unwrap();

    assert_eq!(report.damage_count, 1);
    assert_eq!(log.read(extent(1), 0, 1).await.unwrap(), Some(chunk(1, 1)));
    assert!(matches!(log.read(extent(2), 0, 1).await, Err(StoreError::Damaged { .. })));
    let mut outcomes = Vec::new();
    put_extent(&log, 2, 2, &mut outcomes).await;
    verify(&log, &report, &outcomes, "repaired").await;
}

#[tokio::test]
async fn unreadable_sector_affects_only_its_chunk() {
    let (disk, meta) = two_extents().await;
    let second = u64::try_from(HEADER + HEADER + 700).unwrap();
    disk.make_unreadable(SEGMENT, second + 100..second + 101);
    let (log, _) = open(&disk, &meta).await.unwrap();

    let read = log.read_many(extent(1), 0, 0..9).await.unwrap().unwrap();

    assert_eq!(read.len(), 2);
    assert_eq!(read[0].as_ref().unwrap(), &chunk(1, 0));
    assert!(matches!(read[1], Err(StoreError::Damaged { .. })));
}

#[tokio::test]
async fn full_disk_rejects_writes_until_space_is_available() {
    let (disk, meta) = two_extents().await;
    let (log, report) = open(&disk, &meta).await.unwrap();
    let used = disk.bytes(SEGMENT).len();
    for free_bytes in (0..4000).step_by(97) {
        disk.set_capacity(u64::try_from(used + free_bytes).unwrap());
        append(&log, 5, 0).await;
        let bytes = (0..6).map(|index| chunk(6, index)).collect();
        let whole_put = log.put_whole(extent(6), 0, bytes, record(6)).await;
        let sealed = log.seal(extent(5), 0, 9, record(5)).await;

        assert!(matches!(whole_put, Err(StoreError::Full { .. })), "{free_bytes} {whole_put:?}");
        assert!(sealed.is_err());
        assert_eq!(log.read(extent(1), 0, 0).await.unwrap(), Some(chunk(1, 0)));
    }

    disk.set_capacity(1 << 30);
    let mut outcomes = vec![(5, 1, Outcome::NeverSealed), (6, 6, Outcome::NeverSealed)];
    put_extent(&log, 7, 3, &mut outcomes).await;

    verify(&log, &report, &outcomes, "space is available again").await;
    let (log, report) =
        open(&disk.crash(3, Power::steady()), &MemMeta::new(Power::steady())).await.unwrap();
    assert_eq!(report.damage_count, 0);
    verify(&log, &report, &outcomes, "space is available again, after a crash").await;
}

#[tokio::test]
async fn seal_in_the_next_segment_fails_if_its_chunks_did_not_fit() {
    for length in (1500..3500).step_by(10) {
        let (disk, meta) = two_extents().await;
        let (log, _) = open(&disk, &meta).await.unwrap();
        disk.set_capacity(u64::try_from(disk.bytes(SEGMENT).len() + 600).unwrap());
        let bytes = Bytes::from(vec![1; length]);

        let put = log.put_whole(extent(5), 0, vec![(Crc32c::of(&bytes), bytes)], record(5)).await;

        assert!(matches!(put, Err(StoreError::Full { .. })), "{length}: {put:?}");
    }
}

#[tokio::test]
async fn partial_group_write_on_a_full_disk_is_discarded() {
    let (disk, meta) = two_extents().await;
    let (log, _) = open(&disk, &meta).await.unwrap();
    disk.set_capacity(u64::try_from(disk.bytes(SEGMENT).len() + 1200).unwrap());
    let small = log.put_whole(extent(5), 0, vec![chunk(5, 0)], record(5));
    let large = log.put_whole(extent(6), 0, vec![chunk(6, 0), chunk(6, 1)], record(6));
    let (small, large) = tokio::join!(small, large);
    assert!(
        small.is_err() && large.is_err(),
        "both extents share one write, so both must fail: {small:?} {large:?}"
    );
    disk.set_capacity(1 << 30);
    let mut outcomes = Vec::new();
    put_extent(&log, 7, 0, &mut outcomes).await;

    let rebuilt = MemMeta::new(Power::steady());
    let (log, report) = open(&disk.crash(1, Power::steady()), &rebuilt).await.unwrap();

    assert_eq!((report.damage_count, report.replayed_seals), (0, 3));
    assert_eq!(log.find(extent(5), 0).unwrap(), None);
    verify(&log, &report, &outcomes, "after the full disk").await;
}

#[tokio::test]
async fn deleted_extent_stays_deleted_after_a_crash() {
    for seed in 0..SEEDS {
        let (disk, meta) = two_extents().await;
        let (log, _) = open(&disk, &meta).await.unwrap();
        let rows = Rows::start(Arc::new(meta.clone()), tasks(), CommitLimits::default());
        let mut batch = Batch::new();
        log.forget(extent(1), 0, &mut batch);
        rows.commit(batch).await.unwrap();

        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();

        assert_eq!(log.find(extent(1), 0).unwrap(), None);
        assert_eq!(log.read(extent(2), 0, 0).await.unwrap(), Some(chunk(2, 0)));
    }
}

#[tokio::test]
async fn a_failed_sync_stops_the_log() {
    let (disk, meta) = two_extents().await;
    let (log, _) = open(&disk, &meta).await.unwrap();
    disk.fail_syncs(1);

    let mut outcomes = Vec::new();
    put_extent(&log, 7, 2, &mut outcomes).await;
    let later = log.put_whole(extent(8), 0, vec![chunk(8, 0)], record(8)).await;

    assert_eq!(outcomes[0].2, Outcome::Unknown);
    assert!(matches!(later, Err(StoreError::Stopped { .. })));
    assert_eq!(log.find(extent(7), 0).unwrap(), None);
    assert_eq!(log.read(extent(1), 0, 0).await.unwrap(), Some(chunk(1, 0)));
}

#[tokio::test]
async fn extents_recovered_after_a_failed_sync_survive_a_power_failure() {
    for seed in 0..SEEDS {
        let (disk, meta) = two_extents().await;
        let (log, _) = open(&disk, &meta).await.unwrap();
        disk.fail_syncs(1);
        let mut outcomes = Vec::new();
        put_extent(&log, 7, 2, &mut outcomes).await;
        assert_eq!(outcomes, [(7, 2, Outcome::Unknown)]);
        drop(log);

        let (disk, meta) = (disk.kill(Power::steady()), meta.kill(Power::steady()));
        let (log, report) = open(&disk, &meta).await.unwrap();
        assert_eq!(report.replayed_seals, 1, "the page cache must still hold the unsynced seal");
        put_extent(&log, 8, 2, &mut outcomes).await;

        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let (log, report) = open(&disk, &meta).await.unwrap();
        let visible = [1, 2, 7, 8].map(|number| (number, 2, Outcome::Acknowledged)).to_vec();
        assert_eq!(report.damage_count, 0, "seed {seed}: {report:?}");
        verify(&log, &report, &visible, &format!("seed {seed}")).await;
    }
}

#[tokio::test]
async fn recovery_rewrites_the_readable_data_around_a_bad_sector() {
    let (disk, _) = two_extents().await;
    let second = u64::try_from(HEADER + HEADER + 700).unwrap();
    disk.make_unreadable(SEGMENT, second + 100..second + 101);

    let meta = MemMeta::new(Power::steady());
    let (log, report) = open(&disk, &meta).await.unwrap();

    assert_eq!(report.damage_count, 1);
    assert_eq!(log.read(extent(1), 0, 0).await.unwrap(), Some(chunk(1, 0)));
    assert!(matches!(log.read(extent(1), 0, 1).await, Err(StoreError::Damaged { .. })));
    assert_eq!(log.read(extent(2), 0, 1).await.unwrap(), Some(chunk(2, 1)));
}

#[tokio::test]
async fn descriptor_exhaustion_fails_only_operations_that_open_files() {
    let (disk, meta) = two_extents().await;
    let (log, _) = open(&disk, &meta).await.unwrap();
    let put = async |number: u8, count: u32| {
        let chunks = (0..count).map(|index| chunk(number, index)).collect();
        log.put_whole(extent(number), 0, chunks, record(number)).await
    };
    disk.use_up_descriptors();

    let in_this_segment = put(3, 1).await;
    let in_the_next = put(4, 6).await;
    disk.free_descriptors();
    let later = put(5, 6).await;

    assert!(in_this_segment.is_ok(), "{in_this_segment:?}");
    assert!(matches!(in_the_next, Err(StoreError::TooManyFiles { .. })), "{in_the_next:?}");
    assert!(later.is_ok(), "{later:?}");
    assert_eq!(log.find(extent(4), 0).unwrap(), None);
    assert_eq!(log.read(extent(5), 0, 5).await.unwrap(), Some(chunk(5, 5)));
}

#[tokio::test]
async fn chunk_in_an_unopenable_file_is_not_reported_as_corrupt() {
    let (disk, meta) = (SimDisk::new(Power::steady()), MemMeta::new(Power::steady()));
    // Every record starts a new segment, so there are more segments than cached file handles.
    let options = SegmentOptions { segment_size: ByteCount(1), ..options() };
    let (log, _) =
        SegmentLog::open(Arc::new(disk.clone()), Arc::new(meta), tasks(), options).await.unwrap();
    for number in 0..200 {
        put_extent(&log, number, 2, &mut Vec::new()).await;
    }
    assert!(disk.list().unwrap().len() > 550);
    disk.use_up_descriptors();

    let read = log.read(extent(0), 0, 0).await;
    let read_many = log.read_many(extent(0), 0, 0..2).await.unwrap().unwrap();
    let verified = log.verify(extent(0), 0).await;
    disk.free_descriptors();

    assert!(matches!(read, Err(StoreError::TooManyFiles { .. })), "{read:?}");
    assert!(matches!(read_many[..], [Err(StoreError::TooManyFiles { .. }), _]), "{read_many:?}");
    assert!(matches!(verified, Err(StoreError::TooManyFiles { .. })), "{verified:?}");
    assert_eq!(log.read(extent(0), 0, 0).await.unwrap(), Some(chunk(0, 0)));
}

#[tokio::test]
async fn directory_of_another_disk_is_rejected() {
    let (disk, meta) = two_extents().await;
    let other = SegmentOptions::new(DiskId::from_bytes([0xee; 16]));

    let opened = SegmentLog::open(Arc::new(disk), Arc::new(meta), tasks(), other).await.map(|_| ());

    assert!(matches!(opened, Err(StoreError::Damaged { .. })), "{opened:?}");
}

fn increment(seen: Option<&[u8]>, key: &Bytes) -> Result<RowUpdate<u64>, ()> {
    let count = seen.map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap())) + 1;
    let mut batch = Batch::new();
    batch.put(Family::Objects, key.clone(), count.to_le_bytes().to_vec());
    Ok(RowUpdate { batch, outcome: count })
}

#[tokio::test]
async fn acknowledged_updates_survive_a_power_cut_at_every_step() {
    for steps in 0..40 {
        let power = Power::cut_after(steps);
        let meta = MemMeta::new(power.clone());
        let rows = Rows::start(Arc::new(meta.clone()), tasks(), CommitLimits::default());
        let key = Bytes::from_static(b"counter");
        let mut highest = 0;
        for _ in 0..20 {
            let step = || rows.update(Family::Objects, key.clone(), |seen| increment(seen, &key));
            let (a, b, c) = tokio::join!(step(), step(), step());
            let acknowledged = [a, b, c].into_iter().flatten().map(Result::unwrap);
            highest = acknowledged.fold(highest, u64::max);
        }

        let meta = meta.crash(steps, Power::steady());

        let found = meta.get(Family::Objects, &key).unwrap();
        let found = found.map_or(0, |bytes| u64::from_le_bytes(bytes[..].try_into().unwrap()));
        assert!(found >= highest, "{found} < {highest} at {steps}");
        assert!(found <= highest + 3);
        assert!(power.is_off() || highest == 60);
    }
}

#[tokio::test]
async fn update_that_read_a_pending_row_fails_if_that_write_fails() {
    let meta = MemMeta::new(Power::steady());
    let rows = Rows::start(Arc::new(meta.clone()), tasks(), CommitLimits::default());
    let key = Bytes::from_static(b"k");
    meta.fail_writes(Some(StoreError::Full { path: "meta".into() }));

    let (write, read) = tokio::join!(
        rows.update(Family::Objects, key.clone(), |seen| increment(seen, &key)),
        rows.update(Family::Objects, key.clone(), |seen| {
            assert!(seen.is_some(), "the pending value must be visible");
            Err::<RowUpdate<()>, &str>("condition failed")
        }),
    );
    assert!(matches!(write, Err(StoreError::Full { .. })));
    assert!(matches!(read, Err(StoreError::Full { .. })));

    meta.fail_writes(None);
    let after = rows.update(Family::Objects, key.clone(), |seen| increment(seen, &key)).await;
    assert_eq!(after.unwrap(), Ok(1), "the failed write must be rolled back");
    meta.fail_writes(Some(StoreError::Stopped { path: "meta".into(), reason: "sync".into() }));
    assert!(rows.commit(one_row()).await.is_err());
    meta.fail_writes(None);
    assert!(matches!(rows.commit(one_row()).await, Err(StoreError::Stopped { .. })));
}

fn one_row() -> Batch {
    let mut batch = Batch::new();
    batch.put(Family::Buckets, Bytes::from_static(b"b"), Bytes::new());
    batch
}

#[tokio::test]
async fn full_chunks_share_writes_and_never_block_other_requests() {
    const CHUNK: u64 = 256 << 10;
    let disk = Arc::new(SimDisk::new(Power::steady()));
    let meta = Arc::new(MemMeta::new(Power::steady()));
    // Two chunks may be deferred in a queue of this size.
    let options =
        SegmentOptions { queue_bytes_max: ByteCount(5 * CHUNK), ..SegmentOptions::new(DISK) };
    let (log, _) = SegmentLog::open(disk, meta, tasks(), options).await.unwrap();
    let bytes = Bytes::from(vec![7; 256 << 10]);
    let full = (Crc32c::of(&bytes), bytes);

    for (index, written) in (0..).zip([0, 0, 3, 3, 3, 6, 6]) {
        log.append(extent(1), 0, index, full.0, full.1.clone()).await.unwrap();
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        assert_eq!(log.stats().bytes / CHUNK, written, "after chunk {index}");
    }
    // This request is larger than the queue, in which the last chunk is still waiting.
    log.put_whole(extent(2), 0, vec![full.clone(); 69], record(2)).await.unwrap();
    log.append(extent(1), 0, 7, full.0, full.1.clone()).await.unwrap();
    log.seal(extent(1), 0, 8, record(1)).await.unwrap();

    for index in 0..8 {
        assert!(log.read(extent(1), 0, index).await.unwrap().as_ref() == Some(&full));
    }
}
