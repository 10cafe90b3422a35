//! Compaction tests: compaction reclaims space and loses no data under power failures, races,
//! corruption and full disks.

mod ageing;
mod summaries;
mod totals;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use quorate_base::codec::Crc32c;
use quorate_base::env::{TaskHandle, Tasks, TokioTasks};
use quorate_base::types::{ByteCount, DiskId, ExtentId};
use quorate_simulation::chunks::ReadChunk;
use quorate_simulation::disk::SimDisk;
use quorate_simulation::meta::MemMeta;
use quorate_simulation::power::Power;
use quorate_store::{
    Batch, CommitLimits, CompactionLimits, CompactionReport, CompactionStep, Create, Disk,
    DiskFile, DiskSpace, Durability, Family, FamilyVisitor, KeyRange, MetaStats, MetaStore,
    Operation, RecoveryReport, Rows, SegmentLog, SegmentOptions, SegmentStats, StoreError, Visit,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// A scheduler that runs tasks on this thread. Blocking operations run inline unless the test
/// defers them.
#[derive(Clone)]
struct TestTasks {
    tasks: Arc<TokioTasks>,
    deferred: Arc<Mutex<Option<Vec<BlockingWork>>>>,
}

type BlockingWork = Box<dyn FnOnce() + Send>;

impl TestTasks {
    fn new() -> Self {
        Self { tasks: Arc::new(TokioTasks::current()), deferred: Arc::default() }
    }

    fn defer_blocking(&self) {
        *self.deferred.lock() = Some(Vec::new());
    }

    fn take_deferred(&self) -> Vec<BlockingWork> {
        self.deferred.lock().take().unwrap()
    }
}

impl Tasks for TestTasks {
    fn spawn(
        &self,
        name: &'static str,
        task: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> TaskHandle {
        self.tasks.spawn(name, task)
    }

    fn run_blocking(&self, work: BlockingWork) {
        let mut deferred = self.deferred.lock();
        match &mut *deferred {
            Some(later) => later.push(work),
            None => {
                drop(deferred);
                work();
            }
        }
    }
}

pub(crate) fn tasks() -> Arc<dyn Tasks> {
    Arc::new(TestTasks::new())
}

const DISK: DiskId = DiskId::from_bytes([0xd1; 16]);
const SEGMENT_BYTES: u64 = 6000;
const HEADER: u64 = 40;

async fn open_with(
    disk: &SimDisk,
    meta: &MemMeta,
    tasks: Arc<dyn Tasks>,
) -> Result<(SegmentLog, RecoveryReport), StoreError> {
    let options =
        SegmentOptions { segment_size: ByteCount(SEGMENT_BYTES), ..SegmentOptions::new(DISK) };
    SegmentLog::open(Arc::new(disk.clone()), Arc::new(meta.clone()), tasks, options).await
}

async fn open(disk: &SimDisk, meta: &MemMeta) -> Result<(SegmentLog, RecoveryReport), StoreError> {
    open_with(disk, meta, tasks()).await
}

fn machine(power: &Power) -> (SimDisk, MemMeta) {
    (SimDisk::new(power.clone()), MemMeta::new(power.clone()))
}

fn crash(disk: &SimDisk, meta: &MemMeta, seed: u64, power: &Power) -> (SimDisk, MemMeta) {
    (disk.crash(seed, power.clone()), meta.crash(seed, power.clone()))
}

fn extent(number: u8) -> ExtentId {
    ExtentId::from_bytes([number; 16])
}

fn chunk(extent: u8, number: u32) -> (Crc32c, Bytes) {
    let length = 600 + usize::try_from(number % 3).unwrap() * 13;
    let bytes = Bytes::from(vec![extent ^ u8::try_from(number).unwrap(); length]);
    (Crc32c::of(&bytes), bytes)
}

fn chunks(number: u8, count: u32) -> Vec<(Crc32c, Bytes)> {
    (0..count).map(|index| chunk(number, index)).collect()
}

fn record(number: u8) -> Bytes {
    Bytes::from(format!("record of extent {number}"))
}

async fn put(log: &SegmentLog, number: u8, count: u32) -> Result<(), StoreError> {
    log.put_whole(extent(number), 0, chunks(number, count), record(number)).await
}

fn forgetting(log: &SegmentLog, number: u8) -> Batch {
    let mut batch = Batch::new();
    log.forget(extent(number), 0, &mut batch);
    batch.delete(Family::Extents, [[number; 16].as_slice(), &[0]].concat());
    batch
}

fn rows_of(meta: &MemMeta) -> Rows {
    Rows::start(Arc::new(meta.clone()), tasks(), CommitLimits::default())
}

async fn forget(log: &SegmentLog, meta: &MemMeta, number: u8) -> Result<(), StoreError> {
    rows_of(meta).commit(forgetting(log, number)).await
}

/// Returns limits with a low dead-space threshold. The test extents are small, so the estimated
/// size of a seal record is as large as the extent itself.
fn limits() -> CompactionLimits {
    CompactionLimits { dead_percent_min: 15, ..CompactionLimits::default() }
}

/// Compacts until no work remains and returns the combined report.
async fn compact_all(log: &SegmentLog) -> Result<CompactionReport, StoreError> {
    let mut all = CompactionReport::default();
    for _ in 0..100 {
        let report = log.compact(limits()).await?;
        all.segments.extend(report.segments);
        all.moved_extents += report.moved_extents;
        all.copied_bytes += report.copied_bytes;
        all.freed_bytes += report.freed_bytes;
        all.damaged.extend(report.damaged);
        if report.step == CompactionStep::Idle {
            return Ok(all);
        }
    }
    panic!("compaction did not terminate: {all:?}");
}

/// The expected state of an extent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Present(u32),
    Deleted,
    Uncertain(u32),
}

type Expectations = BTreeMap<u8, Expected>;

async fn verify(log: &SegmentLog, expected: &Expectations, context: &str) {
    for (number, expected) in expected {
        let count = match (expected, log.find(extent(*number), 0)) {
            (Expected::Deleted | Expected::Uncertain(_), Ok(None)) => continue,
            // Power failed during the operation on this extent.
            (Expected::Uncertain(_), Err(StoreError::Damaged { .. })) => continue,
            (Expected::Present(count) | Expected::Uncertain(count), Ok(Some(found))) => {
                assert_eq!((found.chunks, &found.record), (*count, &record(*number)), "{context}");
                *count
            }
            (expected, found) => {
                panic!("extent {number} is {found:?}, expected {expected:?}: {context}")
            }
        };
        let verified = log.verify(extent(*number), 0).await.unwrap().unwrap();
        assert_eq!(verified.chunks, count, "{context}");
        for index in 0..count {
            match log.read(extent(*number), 0, index).await {
                Ok(read) => assert_eq!(read, Some(chunk(*number, index)), "{context}"),
                Err(StoreError::Damaged { .. }) if matches!(expected, Expected::Uncertain(_)) => {
                    assert!(verified.damaged.contains(&index), "{context}");
                }
                Err(error) => {
                    panic!("cannot read chunk {index} of extent {number}: {error}: {context}")
                }
            }
        }
    }
}

fn bytes_on(disk: &SimDisk) -> u64 {
    let files = disk.list().unwrap();
    files.iter().map(|name| u64::try_from(disk.bytes(name).len()).unwrap()).sum()
}

/// Writes ten extents of two chunks each. About four fit in a segment.
async fn ten_extents(log: &SegmentLog) -> Expectations {
    let mut expected = Expectations::new();
    for number in 1..=10 {
        put(log, number, 2).await.unwrap();
        expected.insert(number, Expected::Present(2));
    }
    expected
}

async fn forget_some(
    log: &SegmentLog,
    meta: &MemMeta,
    numbers: &[u8],
    expected: &mut Expectations,
) {
    for number in numbers {
        forget(log, meta, *number).await.unwrap();
        expected.insert(*number, Expected::Deleted);
    }
}

async fn with_forgotten(numbers: &[u8]) -> (SimDisk, MemMeta, SegmentLog, Expectations) {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    let mut expected = ten_extents(&log).await;
    forget_some(&log, &meta, numbers, &mut expected).await;
    (disk, meta, log, expected)
}

#[tokio::test]
async fn space_of_deleted_extents_is_reclaimed() {
    let (disk, _meta, log, expected) = with_forgotten(&[1, 2, 3, 5, 6, 8]).await;
    let (before, metrics) = (bytes_on(&disk), log.stats());
    assert_eq!(metrics.bytes, before);

    let report = compact_all(&log).await.unwrap();

    assert_eq!(bytes_on(&disk), before - report.freed_bytes + growth(&metrics, &log, &report));
    assert!(bytes_on(&disk) < before * 2 / 3, "{before} {}", bytes_on(&disk));
    assert!(!disk.list().unwrap().contains(&"0000000001.seg".to_owned()));
    assert_eq!(log.stats().live_bytes, 4 * (600 + 613 + 2 * HEADER));
    assert_eq!(log.stats().bytes, bytes_on(&disk));
    verify(&log, &expected, "compacted").await;
}

/// Returns the number of bytes that the compaction wrote.
fn growth(before: &SegmentStats, log: &SegmentLog, report: &CompactionReport) -> u64 {
    log.stats().bytes + report.freed_bytes - before.bytes
}

#[tokio::test]
async fn dead_segment_is_removed_on_a_full_disk() {
    let (disk, _meta, log, expected) = with_forgotten(&[1, 2, 3, 4, 5]).await;
    disk.set_capacity(bytes_on(&disk));

    let report = compact_all(&log).await.unwrap();

    assert_eq!((report.segments, report.moved_extents), (vec![1], 0));
    assert!(report.freed_bytes > SEGMENT_BYTES / 2);
    verify(&log, &expected, "compacted").await;
}

#[tokio::test]
async fn mostly_live_segments_are_not_compacted() {
    let (disk, _meta, log, expected) = with_forgotten(&[1, 5, 9]).await;
    let before = bytes_on(&disk);

    let report = compact_all(&log).await.unwrap();

    assert_eq!((report, bytes_on(&disk)), (CompactionReport::default(), before));
    verify(&log, &expected, "compacted").await;
}

#[tokio::test]
async fn tiny_extents_are_not_copied_repeatedly() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    let byte = Bytes::from_static(b"x");
    for number in 1..=200 {
        let chunks = vec![(Crc32c::of(&byte), byte.clone())];
        log.put_whole(extent(number), 0, chunks, record(number)).await.unwrap();
    }
    assert!(disk.list().unwrap().len() > 3);

    assert_eq!(compact_all(&log).await.unwrap(), CompactionReport::default());

    for number in 1..=200 {
        forget(&log, &meta, number).await.unwrap();
    }
    compact_all(&log).await.unwrap();
    assert_eq!(disk.list().unwrap().len(), 1);
}

#[tokio::test]
async fn live_byte_accounting_matches_recovery() {
    for seed in 0..40 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (disk, meta) = machine(&Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();
        for _ in 0..60 {
            let number = rng.random_range(1..=12);
            match rng.random_range(0..8) {
                0..4 => drop(put(&log, number, rng.random_range(0..4)).await),
                4..6 => drop(forget(&log, &meta, number).await),
                6 => drop(forgetting(&log, number)),
                _ => drop(log.compact(limits()).await),
            }
        }
        let metrics = log.stats();

        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();

        assert_eq!(log.stats(), metrics, "seed {seed}");
        assert_eq!(metrics.bytes, bytes_on(&disk));
    }
}

/// Writes, deletes, rewrites and compacts extents while another extent is open for writing. Returns
/// the state that the callers can expect.
async fn scenario(log: &SegmentLog, meta: &MemMeta) -> Expectations {
    let mut expected = Expectations::new();
    let (crc, bytes) = chunk(30, 0);
    drop(log.append(extent(30), 0, 0, crc, bytes).await);
    for number in 1..=9 {
        put_expecting(log, number, 2, &mut expected).await;
    }
    for number in [1, 3, 5, 6] {
        let present = expected[&number];
        expected.insert(number, after_forget(&forget(log, meta, number).await, present));
    }
    // Rewrites an extent, as the repair of corrupt chunks would.
    put_expecting(log, 4, 2, &mut expected).await;
    for number in 10..=12 {
        let small = CompactionLimits { copied_max: ByteCount(1), ..limits() };
        drop(log.compact(small).await);
        put_expecting(log, number, 1, &mut expected).await;
    }
    drop(log.checkpoint().await);
    let present = expected[&7];
    expected.insert(7, after_forget(&forget(log, meta, 7).await, present));
    drop(compact_all(log).await);
    let (crc, bytes) = chunk(30, 1);
    drop(log.append(extent(30), 0, 1, crc, bytes).await);
    let sealed = log.seal(extent(30), 0, 2, record(30)).await;
    expected.insert(30, if sealed.is_ok() { Expected::Present(2) } else { Expected::Uncertain(2) });
    for number in [8, 9] {
        let present = expected[&number];
        expected.insert(number, after_forget(&forget(log, meta, number).await, present));
    }
    drop(compact_all(log).await);
    expected
}

async fn put_expecting(log: &SegmentLog, number: u8, count: u32, expected: &mut Expectations) {
    let put = put(log, number, count).await;
    if put.is_ok() {
        expected.insert(number, Expected::Present(count));
    } else {
        expected.entry(number).or_insert(Expected::Uncertain(count));
    }
}

fn after_forget(forgotten: &Result<(), StoreError>, before: Expected) -> Expected {
    match (forgotten, before) {
        (Ok(()), _) => Expected::Deleted,
        (Err(_), Expected::Present(count)) => Expected::Uncertain(count),
        (Err(_), before) => before,
    }
}

async fn run_until(steps: u64) -> (SimDisk, MemMeta, Expectations, Option<&'static str>) {
    let power = Power::cut_after(steps);
    let (disk, meta) = machine(&power);
    let expected = match open(&disk, &meta).await {
        Ok((log, _)) => scenario(&log, &meta).await,
        Err(_) => Expectations::new(),
    };
    (disk, meta, expected, power.cut_at())
}

/// Compacts a recovered log, verifies its content, and checks that the dead space was reclaimed.
async fn compact_and_verify(log: &SegmentLog, expected: &Expectations, context: &str) {
    let report = compact_all(log).await.unwrap_or_else(|error| panic!("{error}: {context}"));
    verify(log, expected, context).await;
    let metrics = log.stats();
    let pinned = u64::try_from(report.damaged.len()).unwrap();
    let bytes_max = 2 * metrics.live_bytes + (3 + pinned) * SEGMENT_BYTES;
    assert!(metrics.bytes <= bytes_max, "space was not reclaimed: {metrics:?} {context}");
}

const SEEDS: u64 = 12;

#[tokio::test]
async fn power_failure_at_any_step_loses_and_resurrects_nothing() {
    let mut points = BTreeSet::new();
    for steps in 0.. {
        let mut cut = None;
        for seed in 0..SEEDS {
            let (disk, meta, expected, at) = run_until(steps).await;
            cut = at;
            let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
            let context = format!("power failed at step {steps} ({at:?}), seed {seed}");

            let (log, _) = open(&disk, &meta).await.unwrap();

            verify(&log, &expected, &context).await;
            compact_and_verify(&log, &expected, &context).await;
            let (disk, meta) = crash(&disk, &meta, seed + 100, &Power::steady());
            let (log, _) = open(&disk, &meta).await.unwrap();
            verify(&log, &expected, &format!("{context}, after a second crash")).await;
            assert_eq!(log.stats().bytes, bytes_on(&disk), "{context}");
        }
        let Some(cut) = cut else { break };
        points.insert(cut);
    }

    let all = [
        "disk: create",
        "disk: remove",
        "disk: sync",
        "disk: sync directory",
        "disk: truncate",
        "disk: write",
        "rows: derived write",
        "rows: sync",
        "rows: synced write",
    ];
    assert_eq!(points, BTreeSet::from(all), "every kind of step must be interrupted");
}

#[tokio::test]
async fn power_failure_during_recovery_loses_and_resurrects_nothing() {
    for steps in (0..).step_by(3) {
        let mut cut = None;
        for again in 0.. {
            let seed = steps * 31 + again;
            let (disk, meta, expected, at) = run_until(steps).await;
            cut = at;
            let power = Power::cut_after(again);
            let (disk, meta) = crash(&disk, &meta, seed, &power);
            if let Ok((log, _)) = open(&disk, &meta).await {
                drop(compact_all(&log).await);
            }
            let (disk, meta) = crash(&disk, &meta, seed + 1, &Power::steady());
            let (log, _) = open(&disk, &meta).await.unwrap();

            let context = format!(
                "power failed at step {steps} ({at:?}) and then at step {again}, seed {seed}"
            );
            verify(&log, &expected, &context).await;
            compact_and_verify(&log, &expected, &context).await;
            if !power.is_off() {
                break;
            }
        }
        if cut.is_none() {
            break;
        }
    }
}

#[tokio::test]
async fn a_killed_process_loses_nothing_at_any_step() {
    for steps in 0.. {
        let (disk, meta, expected, at) = run_until(steps).await;
        let (disk, meta) = (disk.kill(Power::steady()), meta.kill(Power::steady()));
        let (log, _) = open(&disk, &meta).await.unwrap();

        let context = format!("killed at {steps} ({at:?})");
        verify(&log, &expected, &context).await;
        compact_and_verify(&log, &expected, &context).await;
        if at.is_none() {
            break;
        }
    }
}

async fn random_work(
    log: &SegmentLog,
    meta: &MemMeta,
    rng: &mut StdRng,
    expected: &mut Expectations,
) {
    let number = rng.random_range(1..=8);
    match (rng.random_range(0..9), expected.get(&number).copied()) {
        (0..4, before) => {
            let count = 1 + u32::from(number) % 3;
            put_expecting(log, number, count, expected).await;
            if before == Some(Expected::Deleted) && expected[&number] == Expected::Deleted {
                expected.insert(number, Expected::Uncertain(count));
            }
        }
        (4..6, Some(present)) => {
            let forgotten = forget(log, meta, number).await;
            expected.insert(number, after_forget(&forgotten, present));
        }
        (4..6, None) => {}
        _ => drop(log.compact(limits()).await),
    }
}

#[tokio::test]
async fn random_operations_and_crashes_preserve_acknowledged_writes() {
    for seed in 0..150 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut disk, mut meta) = machine(&Power::steady());
        let mut expected = Expectations::new();
        for boot in 0..5 {
            let power = Power::cut_after(rng.random_range(0..200));
            (disk, meta) = crash(&disk, &meta, rng.random(), &power);
            let Ok((log, _)) = open(&disk, &meta).await else { continue };
            for _ in 0..25 {
                random_work(&log, &meta, &mut rng, &mut expected).await;
            }
            if !power.is_off() {
                verify(&log, &expected, &format!("seed {seed}, boot {boot}")).await;
            }
        }
        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();
        verify(&log, &expected, &format!("seed {seed}, final check")).await;
        compact_and_verify(&log, &expected, &format!("seed {seed}, final check")).await;
    }
}

async fn yields(count: u64) {
    for _ in 0..count {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn concurrent_compaction_never_resurrects_a_deleted_extent() {
    for (start_yields, commit_yields) in (0..30)
        .flat_map(|start_yields| (0..30).map(move |commit_yields| (start_yields, commit_yields)))
    {
        let (disk, meta, log, mut expected) = with_forgotten(&[1, 2, 5, 6]).await;
        let rows = rows_of(&meta);
        let forgetting = async {
            yields(start_yields).await;
            let batch = forgetting(&log, 3);
            yields(commit_yields).await;
            rows.commit(batch).await.unwrap();
        };
        let (compacted, ()) = tokio::join!(compact_all(&log), forgetting);
        compacted.unwrap();
        expected.insert(3, Expected::Deleted);

        let context =
            format!("started after {start_yields} yields, committed {commit_yields} yields later");
        verify(&log, &expected, &context).await;
        compact_and_verify(&log, &expected, &context).await;
        let (disk, meta) = crash(&disk, &meta, start_yields, &Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();
        verify(&log, &expected, &format!("{context}, after a crash")).await;
    }
}

/// A metadata store that injects concurrent changes at critical points and counts reads of the
/// chunk index.
#[derive(Clone)]
struct RacingMeta {
    meta: MemMeta,
    /// The index key of the watched extent.
    key: Bytes,
    /// A batch that is committed just before compaction moves the watched row.
    batch: Arc<Mutex<Option<Batch>>>,
    /// A callback that runs just before the watched row is written.
    before_write: Arc<Mutex<Option<BlockingWork>>>,
    /// A stale value that the next read of the watched row returns.
    stale_row: Arc<Mutex<Option<Bytes>>>,
    gets: Arc<AtomicU32>,
    scans: Arc<AtomicU32>,
}

impl MetaStore for RacingMeta {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if family == Family::Chunks && *key == self.key {
            self.gets.fetch_add(1, Ordering::Relaxed);
            if let Some(stale_row) = self.stale_row.lock().take() {
                return Ok(Some(stale_row));
            }
        }
        self.meta.get(family, key)
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        self.scans.fetch_add(u32::from(family == Family::Chunks), Ordering::Relaxed);
        self.meta.scan(family, range, visit)
    }

    fn scan_together(
        &self,
        ranges: &[(Family, KeyRange)],
        visit: &mut FamilyVisitor<'_>,
    ) -> Result<(), StoreError> {
        self.meta.scan_together(ranges, visit)
    }

    fn write(&self, batches: &[Batch], durability: Durability) -> Result<(), StoreError> {
        let moves = |operation: &Operation| match operation {
            Operation::Put { family, key, .. } => *family == Family::Chunks && *key == self.key,
            _ => false,
        };
        if batches.iter().flat_map(Batch::operations).any(moves) {
            self.commit()?;
            let before_write = self.before_write.lock().take();
            if let Some(work) = before_write {
                work();
            }
        }
        self.meta.write(batches, durability)
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.meta.sync()
    }

    fn figures(&self) -> MetaStats {
        self.meta.figures()
    }
}

impl RacingMeta {
    fn watching(number: u8, meta: &MemMeta) -> Self {
        Self {
            meta: meta.clone(),
            key: [[number; 16].as_slice(), &[0], DISK.as_bytes()].concat().into(),
            batch: Arc::default(),
            before_write: Arc::default(),
            stale_row: Arc::default(),
            gets: Arc::default(),
            scans: Arc::default(),
        }
    }

    async fn open(&self, disk: &SimDisk, tasks: Arc<dyn Tasks>) -> SegmentLog {
        let options =
            SegmentOptions { segment_size: ByteCount(SEGMENT_BYTES), ..SegmentOptions::new(DISK) };
        let (disk, meta) = (Arc::new(disk.clone()), Arc::new(self.clone()));
        SegmentLog::open(disk, meta, tasks, options).await.unwrap().0
    }

    fn row(&self) -> Option<Bytes> {
        self.meta.get(Family::Chunks, &self.key).unwrap()
    }

    fn commit(&self) -> Result<(), StoreError> {
        let batch = self.batch.lock().take();
        batch.map_or(Ok(()), |batch| self.meta.write(&[batch], Durability::Synced))
    }
}

#[tokio::test]
async fn a_batch_that_is_written_while_rows_are_moved_is_not_undone() {
    let (disk, meta, log, mut expected) = with_forgotten(&[1, 2, 5, 6]).await;
    drop(log);
    let racing = RacingMeta::watching(3, &meta);
    let log = racing.open(&disk, tasks()).await;
    *racing.batch.lock() = Some(forgetting(&log, 3));

    compact_all(&log).await.unwrap();
    racing.commit().unwrap();

    expected.insert(3, Expected::Deleted);
    compact_and_verify(&log, &expected, "deleted during the move").await;
}

#[tokio::test]
async fn seals_from_a_failed_compaction_resurrect_nothing() {
    let (disk, meta, log, mut expected) = with_forgotten(&[1, 2]).await;
    for number in 3..=10 {
        register(&log, &meta, number).await.unwrap();
    }
    meta.fail_writes(Some(StoreError::Full { path: "rows".into() }));
    let failed = compact_all(&log).await;
    assert!(matches!(failed, Err(StoreError::Full { .. })), "{failed:?}");
    meta.fail_writes(None);
    verify(&log, &expected, "nothing was moved").await;
    forget_some(&log, &meta, &[3], &mut expected).await;

    let (disk, meta) = crash(&disk, &meta, 1, &Power::steady());
    let (log, report) = open(&disk, &meta).await.unwrap();

    assert_eq!(report.replayed_seals, 1, "only the other extent's row may be moved: {report:?}");
    verify(&log, &expected, "after a crash").await;
    assert_eq!(fresh(&log).await, [0; 0]);
    compact_and_verify(&log, &expected, "compacted").await;
    assert!(!disk.list().unwrap().contains(&"0000000001.seg".to_owned()));
}

#[tokio::test]
async fn an_extent_that_is_sealed_again_while_it_is_moved_keeps_the_newer_row() {
    for start_yields in 0..40 {
        let (disk, meta, log, mut expected) = with_forgotten(&[1, 2, 5, 6]).await;
        let again = async {
            yields(start_yields).await;
            put(&log, 3, 2).await.unwrap();
            forget(&log, &meta, 7).await.unwrap();
        };
        let (compacted, ()) = tokio::join!(compact_all(&log), again);
        compacted.unwrap();
        expected.insert(7, Expected::Deleted);

        let context = format!("rewritten after {start_yields} yields");
        verify(&log, &expected, &context).await;
        let metrics = log.stats();
        let (disk, meta) = crash(&disk, &meta, start_yields, &Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();
        verify(&log, &expected, &format!("{context}, after a crash")).await;
        assert_eq!(log.stats(), metrics, "{context}");
    }
}

#[tokio::test]
async fn a_restart_does_not_miss_a_segment_that_was_removed() {
    for seed in 0..SEEDS {
        let (disk, meta) = machine(&Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();
        let expected = ten_extents(&log).await;
        log.checkpoint().await.unwrap();
        for number in 1..=10 {
            put(&log, number, 2).await.unwrap();
        }
        assert!(compact_all(&log).await.unwrap().segments.len() > 2);

        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let (log, report) = open(&disk, &meta).await.unwrap();

        assert_eq!(report.damage_count, 0, "seed {seed}: {report:?}");
        verify(&log, &expected, &format!("seed {seed}")).await;
    }
}

#[tokio::test]
async fn extent_keeps_its_data_until_its_deletion_commits() {
    let (disk, meta, log, mut expected) = with_forgotten(&[1, 2, 3]).await;
    let batch = forgetting(&log, 4);
    let copy = batch.clone();

    compact_all(&log).await.unwrap();
    verify(&log, &expected, "the batch is not committed yet").await;
    drop(copy);
    compact_all(&log).await.unwrap();
    verify(&log, &expected, "one clone of the batch was dropped").await;
    assert!(
        disk.list().unwrap().contains(&"0000000001.seg".to_owned()),
        "the extent's segment must remain"
    );

    rows_of(&meta).commit(batch).await.unwrap();
    expected.insert(4, Expected::Deleted);
    let report = compact_all(&log).await.unwrap();

    assert!(report.freed_bytes > 0, "{report:?}");
    verify(&log, &expected, "written").await;
}

#[tokio::test]
async fn a_batch_that_fails_loses_no_bytes_and_pins_none() {
    let (_disk, meta, log, expected) = with_forgotten(&[1, 2, 3]).await;
    meta.fail_writes(Some(StoreError::Full { path: "rows".into() }));
    forget(&log, &meta, 4).await.unwrap_err();
    meta.fail_writes(None);
    drop(forgetting(&log, 4));

    let report = compact_all(&log).await.unwrap();

    assert_eq!(report.moved_extents, 1, "{report:?}");
    verify(&log, &expected, "compacted").await;
}

#[tokio::test]
async fn segment_is_removed_only_after_replacement_rows_are_durable() {
    for seed in 0..SEEDS {
        let (disk, meta) = machine(&Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();
        let expected = ten_extents(&log).await;
        log.checkpoint().await.unwrap();
        for number in 1..=5 {
            put(&log, number, 2).await.unwrap();
        }
        let report = log.compact(limits()).await.unwrap();
        assert_eq!((report.step, report.moved_extents), (CompactionStep::Removed, 0));

        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        // One rewritten chunk is corrupted while power is off. Recovery must not fall back to the
        // older chunks, because their segment was removed.
        let corrupt = chunk(1, 0).1;
        let locations = disk.list().unwrap().into_iter().filter_map(|name| {
            let at = disk.bytes(&name).windows(corrupt.len()).position(|bytes| bytes == corrupt)?;
            Some((name, at))
        });
        let (name, at) = locations.last().unwrap();
        disk.flip_bit(&name, at, 3);

        let (log, _) = open(&disk, &meta).await.unwrap();
        let intact =
            log.read(extent(1), 0, 1).await.unwrap_or_else(|error| panic!("{seed}: {error}"));
        assert_eq!(intact, Some(chunk(1, 1)), "seed {seed}");
        assert!(log.read(extent(1), 0, 0).await.is_err());
        let others = expected.into_iter().filter(|(number, _)| *number != 1).collect();
        verify(&log, &others, &format!("seed {seed}")).await;
    }
}

#[tokio::test]
async fn corrupt_chunk_stays_corrupt_until_the_extent_is_rewritten() {
    let (disk, meta, log, mut expected) = with_forgotten(&[1, 2]).await;
    let segment = "0000000001.seg";
    let third = usize::try_from(HEADER).unwrap() + 2 * (3 * 40 + 600 + 613 + 28 + 21 + 4) + 60;
    disk.flip_bit(segment, third, 3);
    let third = expected.remove(&3).unwrap();

    let report = compact_all(&log).await.unwrap();

    assert_eq!(report.damaged, [(extent(3), 0)]);
    assert!(matches!(log.read(extent(3), 0, 0).await, Err(StoreError::Damaged { .. })));
    assert_eq!(log.read(extent(3), 0, 1).await.unwrap(), Some(chunk(3, 1)));
    assert_eq!(log.verify(extent(3), 0).await.unwrap().unwrap().damaged, [0]);
    assert_eq!(
        compact_all(&log).await.unwrap(),
        CompactionReport::default(),
        "the segment must be skipped"
    );
    assert!(disk.list().unwrap().contains(&segment.to_owned()));
    verify(&log, &expected, "the other extents were moved").await;
    let (disk, meta) = crash(&disk, &meta, 1, &Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    assert!(matches!(log.read(extent(3), 0, 0).await, Err(StoreError::Damaged { .. })));

    put(&log, 3, 2).await.unwrap();
    expected.insert(3, third);
    compact_all(&log).await.unwrap();

    assert!(
        !disk.list().unwrap().contains(&segment.to_owned()),
        "the segment must be freed after the repair"
    );
    verify(&log, &expected, "repaired").await;
}

#[tokio::test]
async fn a_segment_that_could_not_be_read_for_a_moment_is_freed_later() {
    let (disk, _meta, log, expected) = with_forgotten(&[1, 2]).await;
    let segment = "0000000001.seg";
    disk.make_unreadable(segment, 0..SEGMENT_BYTES);
    let report = compact_all(&log).await.unwrap();
    assert!(!report.damaged.is_empty(), "{report:?}");
    assert!(disk.list().unwrap().contains(&segment.to_owned()));

    disk.make_readable(segment);
    for _ in 0..10 {
        compact_all(&log).await.unwrap();
    }

    assert!(!disk.list().unwrap().contains(&segment.to_owned()));
    verify(&log, &expected, "the segment is readable again").await;
}

#[tokio::test]
async fn compaction_backs_off_from_a_corrupt_segment() {
    let (disk, _meta, log, _) = with_forgotten(&[1, 2]).await;
    disk.make_unreadable("0000000001.seg", 0..SEGMENT_BYTES);

    let mut attempts = 0;
    for _ in 0..200 {
        let report = log.compact(limits()).await.unwrap();
        attempts += u32::from(report.step == CompactionStep::Kept);
    }

    assert!((3..=6).contains(&attempts), "{attempts}");
}

/// Builds a log in which the seal of the first extent is corrupt, so recovery marks that extent as
/// suspect.
async fn with_suspect() -> (SimDisk, MemMeta) {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    put(&log, 1, 2).await.unwrap();
    put(&log, 2, 2).await.unwrap();
    let seal = usize::try_from(HEADER).unwrap() * 3 + 600 + 613;
    disk.flip_bit("0000000001.seg", seal + 9, 0);
    let meta = MemMeta::new(Power::steady());
    let (_, report) = open(&disk, &meta).await.unwrap();
    assert_eq!(report.suspects, [(extent(1), 0)]);
    (disk, meta)
}

#[tokio::test]
async fn forget_unsealed_removes_only_unsealed_extents() {
    let (disk, meta) = with_suspect().await;
    let (log, _) = open(&disk, &meta).await.unwrap();
    assert!(matches!(log.find(extent(1), 0), Err(StoreError::Damaged { .. })));

    assert!(log.forget_unsealed(extent(1), 0).await.unwrap());
    assert!(!log.forget_unsealed(extent(2), 0).await.unwrap());

    let expected = Expectations::from([(1, Expected::Deleted), (2, Expected::Present(2))]);
    verify(&log, &expected, "the suspect extent was deleted").await;
}

#[tokio::test]
async fn extent_rewritten_during_forget_unsealed_is_preserved() {
    let (disk, meta) = with_suspect().await;
    let racing = RacingMeta::watching(1, &meta);
    let log = racing.open(&disk, tasks()).await;
    let forgotten = Arc::new(Mutex::new(None));
    let (scrubbed, shared) = (log.clone(), Arc::clone(&forgotten));
    *racing.before_write.lock() = Some(Box::new(move || {
        *shared.lock() = scrubbed.forget_unsealed(extent(1), 0).now_or_never();
    }));

    put(&log, 1, 2).await.unwrap();

    assert!(matches!(*forgotten.lock(), Some(Ok(false))));
    let expected = Expectations::from([(1, Expected::Present(2)), (2, Expected::Present(2))]);
    verify(&log, &expected, "the extent was written again").await;
}

#[tokio::test]
async fn undecodable_row_prevents_segment_removal() {
    let (disk, meta, log, _) = with_forgotten(&[1, 2, 3, 4, 5]).await;
    let mut batch = Batch::new();
    let key = [[3; 16].as_slice(), &[0], DISK.as_bytes()].concat();
    batch.put(Family::Chunks, key, Bytes::from_static(b"from a later release"));
    meta.write(&[batch], Durability::Synced).unwrap();
    let before = bytes_on(&disk);

    let rejected = compact_all(&log).await;

    assert!(matches!(rejected, Err(StoreError::Damaged { .. })), "{rejected:?}");
    assert_eq!(bytes_on(&disk), before);
    forget_some(&log, &meta, &[6, 7, 8], &mut Expectations::new()).await;
    assert_eq!(compact_all(&log).await.unwrap().segments, [2], "other segments must not wait");
    forget(&log, &meta, 3).await.unwrap();
    for _ in 0..10 {
        compact_all(&log).await.unwrap();
    }
    assert!(!disk.list().unwrap().contains(&"0000000001.seg".to_owned()));
}

#[tokio::test]
async fn reader_with_a_stale_location_gets_the_correct_bytes() {
    let (disk, meta, log, _) = with_forgotten(&[1, 2, 3]).await;
    drop(log);
    let racing = RacingMeta::watching(4, &meta);
    let log = racing.open(&disk, tasks()).await;
    let before = racing.row();
    let report = compact_all(&log).await.unwrap();
    assert_eq!(report.segments.first(), Some(&1), "{report:?}");
    assert!(!disk.list().unwrap().contains(&"0000000001.seg".to_owned()));

    *racing.stale_row.lock() = before.clone();
    assert_eq!(log.read(extent(4), 0, 1).await.unwrap(), Some(chunk(4, 1)));
    *racing.stale_row.lock() = before;
    let read = log.read_many(extent(4), 0, 0..2).await.unwrap().unwrap();

    assert_eq!(read.into_iter().map(Result::unwrap).collect::<Vec<_>>(), chunks(4, 2));
    assert_eq!(*racing.stale_row.lock(), None, "the reader must have received the stale location");
}

#[tokio::test]
async fn reader_of_a_concurrently_deleted_extent_finds_nothing() {
    let (disk, meta, log, mut expected) = with_forgotten(&[1, 2, 3]).await;
    drop(log);
    let racing = RacingMeta::watching(4, &meta);
    let log = racing.open(&disk, tasks()).await;
    let before = racing.row();
    forget_some(&log, &meta, &[4], &mut expected).await;
    compact_all(&log).await.unwrap();

    *racing.stale_row.lock() = before;
    assert_eq!(log.read(extent(4), 0, 1).await.unwrap(), None);
}

#[tokio::test]
async fn index_lookup_runs_on_a_blocking_thread() {
    let (disk, meta, log, _) = with_forgotten(&[]).await;
    drop(log);
    let (racing, tasks) = (RacingMeta::watching(4, &meta), TestTasks::new());
    let log = racing.open(&disk, Arc::new(tasks.clone())).await;
    let gets_before = racing.gets.load(Ordering::Relaxed);
    let mut read = Box::pin(log.read_many(extent(4), 0, 0..2));
    tasks.defer_blocking();

    assert!(futures_util::poll!(&mut read).is_pending());
    assert_eq!(racing.gets.load(Ordering::Relaxed), gets_before);
    tasks.take_deferred().into_iter().for_each(|work| work());
    assert_eq!(read.await.unwrap().unwrap().len(), 2);
}

#[tokio::test]
async fn several_segments_are_compacted_without_a_scan_of_the_index() {
    let (disk, meta, log, mut expected) = with_forgotten(&[1, 2, 5, 6]).await;
    drop(log);
    let racing = RacingMeta::watching(3, &meta);
    let log = racing.open(&disk, tasks()).await;
    let before = racing.scans.load(Ordering::Relaxed);

    let report = log.compact(limits()).await.unwrap();

    assert_eq!((report.step, report.segments), (CompactionStep::Removed, vec![1, 2]));
    assert_eq!(racing.scans.load(Ordering::Relaxed) - before, 0);
    forget_some(&log, &meta, &[7], &mut expected).await;
    compact_and_verify(&log, &expected, "compacted together").await;
}

#[tokio::test]
async fn corrupt_segment_does_not_pin_other_segments() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    // The second extent spans the first two segments.
    for (number, count) in [(1, 3), (2, 7), (3, 5), (4, 4)] {
        put(&log, number, count).await.unwrap();
    }
    let corrupt = chunk(2, 0).1;
    let bytes = disk.bytes("0000000001.seg");
    let at = bytes.windows(corrupt.len()).position(|bytes| bytes == corrupt).unwrap();
    disk.flip_bit("0000000001.seg", at, 3);
    for number in [1, 3] {
        forget(&log, &meta, number).await.unwrap();
    }

    let report = compact_all(&log).await.unwrap();

    assert_eq!(report.damaged, [(extent(2), 0)]);
    let left = disk.list().unwrap();
    assert!(left.contains(&"0000000001.seg".to_owned()), "{left:?}");
    assert!(!left.contains(&"0000000002.seg".to_owned()), "{left:?}");
}

#[tokio::test]
async fn an_extent_that_is_being_written_keeps_its_segments() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    let (crc, bytes) = chunk(20, 0);
    log.append(extent(20), 0, 0, crc, bytes).await.unwrap();
    let mut expected = ten_extents(&log).await;
    forget_some(&log, &meta, &[1, 2, 3, 4, 5], &mut expected).await;
    compact_all(&log).await.unwrap();
    assert!(disk.list().unwrap().contains(&"0000000001.seg".to_owned()));

    let (crc, bytes) = chunk(20, 1);
    log.append(extent(20), 0, 1, crc, bytes).await.unwrap();
    log.seal(extent(20), 0, 2, record(20)).await.unwrap();
    expected.insert(20, Expected::Present(2));

    compact_all(&log).await.unwrap();
    assert!(!disk.list().unwrap().contains(&"0000000001.seg".to_owned()));
    verify(&log, &expected, "sealed late").await;
}

#[tokio::test]
async fn chunks_of_an_abandoned_extent_are_freed() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    for number in 0..9 {
        let (crc, bytes) = chunk(20, number);
        log.append(extent(20), 0, number, crc, bytes).await.unwrap();
    }
    put(&log, 1, 1).await.unwrap();
    log.abandon(extent(20), 0);
    let expected = Expectations::from([(1, Expected::Present(1)), (20, Expected::Deleted)]);
    put(&log, 2, 1).await.unwrap();

    compact_all(&log).await.unwrap();

    assert_eq!(disk.list().unwrap().len(), 1);
    verify(&log, &expected, "compacted").await;
}

#[tokio::test]
async fn full_disk_during_compaction_loses_nothing() {
    for free_bytes in (0..9000).step_by(61) {
        let (disk, meta, log, expected) = with_forgotten(&[1, 2, 5, 6, 8]).await;
        // Compaction starts only if it can reserve 1 MiB of free space. The disk therefore reports
        // more free space than it has.
        let space = DiskSpace { free: 1 << 40, total: 1 << 40 };
        let liar = LyingDisk { disk: disk.clone(), space };
        drop(log);
        let options =
            SegmentOptions { segment_size: ByteCount(SEGMENT_BYTES), ..SegmentOptions::new(DISK) };
        let (log, _) = SegmentLog::open(Arc::new(liar), Arc::new(meta.clone()), tasks(), options)
            .await
            .unwrap();
        disk.set_capacity(bytes_on(&disk) + free_bytes);

        let compacted = compact_all(&log).await;

        let context = format!("{free_bytes} bytes free");
        assert!(matches!(compacted, Ok(_) | Err(StoreError::Full { .. })), "{compacted:?}");
        verify(&log, &expected, &context).await;
        disk.set_capacity(1 << 40);
        compact_and_verify(&log, &expected, &context).await;
        let (disk, meta) = crash(&disk, &meta, free_bytes, &Power::steady());
        let (log, report) = open(&disk, &meta).await.unwrap();
        assert_eq!(report.damage_count, 0);
        verify(&log, &expected, &format!("{context}, after a crash")).await;
    }
}

/// A disk that reports a fixed amount of free space.
struct LyingDisk {
    disk: SimDisk,
    space: DiskSpace,
}

impl Disk for LyingDisk {
    fn open(&self, name: &str, create: Create) -> Result<Arc<dyn DiskFile>, StoreError> {
        self.disk.open(name, create)
    }

    fn list(&self) -> Result<Vec<String>, StoreError> {
        self.disk.list()
    }

    fn remove(&self, name: &str) -> Result<(), StoreError> {
        self.disk.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StoreError> {
        self.disk.rename(from, to)
    }

    fn sync_folder(&self) -> Result<(), StoreError> {
        self.disk.sync_folder()
    }

    fn space(&self) -> Result<DiskSpace, StoreError> {
        Ok(self.space)
    }
}

#[tokio::test]
async fn disk_that_reports_no_capacity_is_writable_and_compacted() {
    let (disk, meta) = machine(&Power::steady());
    let silent = LyingDisk { disk: disk.clone(), space: DiskSpace { free: 0, total: 0 } };
    let options =
        SegmentOptions { segment_size: ByteCount(SEGMENT_BYTES), ..SegmentOptions::new(DISK) };
    let opened = SegmentLog::open(Arc::new(silent), Arc::new(meta.clone()), tasks(), options);
    let (log, _) = opened.await.unwrap();

    let mut expected = ten_extents(&log).await;
    forget_some(&log, &meta, &[1, 2, 3, 5, 6, 8], &mut expected).await;
    let report = compact_all(&log).await.unwrap();

    assert!(report.moved_extents > 0 && report.freed_bytes > 0, "{report:?}");
    verify(&log, &expected, "compacted").await;
}

/// Writes an extent of 256 KiB.
async fn put_large(log: &SegmentLog, number: u8) -> Result<(), StoreError> {
    let bytes = Bytes::from(vec![number; 256 << 10]);
    log.put_whole(extent(number), 0, vec![(Crc32c::of(&bytes), bytes)], record(number)).await
}

#[tokio::test]
async fn a_disk_that_clients_filled_can_be_emptied_again() {
    let (disk, meta) = machine(&Power::steady());
    disk.set_capacity(40 << 20);
    let options = SegmentOptions { segment_size: ByteCount::mib(1), ..SegmentOptions::new(DISK) };
    let opened =
        SegmentLog::open(Arc::new(disk.clone()), Arc::new(meta.clone()), tasks(), options).await;
    let (log, _) = opened.unwrap();
    let mut held = 0;
    let rejected = loop {
        match put_large(&log, held + 1).await {
            Ok(()) => held += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(rejected, StoreError::Full { .. }), "{rejected}");
    assert!(held > 140, "only {held} extents fit on a disk with space for 160");
    assert!(log.check_headroom(1).is_err(), "the headroom check must also fail");
    put_large(&log.for_repairs(), 255).await.unwrap();

    for number in (1..=held).step_by(2) {
        forget(&log, &meta, number).await.unwrap();
    }
    let report = compact_all(&log).await.unwrap();

    assert!(report.freed_bytes > 15 << 20, "{report:?}");
    put_large(&log, 1).await.unwrap();
    for number in [1, 2, 255] {
        let verified = log.verify(extent(number), 0).await.unwrap().unwrap();
        assert_eq!(verified.verified_bytes, 256 << 10);
    }
}

#[tokio::test]
async fn space_is_reclaimed_after_all_writers_exhaust_their_limits() {
    let (disk, meta) = machine(&Power::steady());
    disk.set_capacity(64 << 20);
    meta.set_working_room(4 << 20);
    let options = SegmentOptions { segment_size: ByteCount::mib(1), ..SegmentOptions::new(DISK) };
    let opened =
        SegmentLog::open(Arc::new(disk.clone()), Arc::new(meta.clone()), tasks(), options).await;
    let (log, _) = opened.unwrap();
    let mut held = 0;
    for source in [&log, &log.for_repairs()] {
        while put_large(source, held + 1).await.is_ok() {
            held += 1;
        }
    }

    for number in (1..=held).step_by(2) {
        forget(&log, &meta, number).await.unwrap();
    }
    // Simulates the space used by flushing the rows of these deletions.
    disk.set_capacity(62 << 20);
    let report = compact_all(&log).await.unwrap();

    assert!(report.freed_bytes > 25 << 20, "{held} extents were stored: {report:?}");
    put_large(&log, 1).await.unwrap();
}

#[tokio::test]
async fn compaction_reserves_space_for_a_metadata_flush() {
    let (disk, meta, log, expected) = with_forgotten(&[1, 2, 3]).await;
    meta.set_working_room(8 << 20);
    // A node limits its write buffers to an eighth of the disk that stores the metadata tables.
    disk.open("filler", Create::IfMissing).unwrap().write_at(0, &[&vec![0; 64 << 20]]).unwrap();
    disk.set_capacity(bytes_on(&disk) + (3 << 20));

    assert_eq!(compact_all(&log).await.unwrap(), CompactionReport::default());

    disk.set_capacity(bytes_on(&disk) + (5 << 20));
    assert!(compact_all(&log).await.unwrap().freed_bytes > 0);
    verify(&log, &expected, "compacted").await;
}

#[tokio::test]
async fn a_data_disk_that_is_smaller_than_a_flush_of_the_tables_is_compacted() {
    let (disk, meta, log, expected) = with_forgotten(&[1, 2, 3]).await;
    meta.set_working_room(8 << 20);
    disk.set_capacity(bytes_on(&disk) + (3 << 20));

    assert!(compact_all(&log).await.unwrap().freed_bytes > 0);
    verify(&log, &expected, "compacted").await;
}

#[tokio::test]
async fn compaction_copies_nothing_without_free_space() {
    let (disk, _meta, log, expected) = with_forgotten(&[1, 2, 3]).await;
    disk.set_capacity(bytes_on(&disk) + 5000);

    let report = compact_all(&log).await.unwrap();

    assert_eq!(report, CompactionReport::default());
    assert_eq!(log.space().await.unwrap().free, 5000);
    verify(&log, &expected, "nothing was done").await;
}

#[tokio::test]
async fn a_compaction_that_is_dropped_at_any_point_does_no_harm() {
    for polls in 0..60 {
        let (_disk, meta, log, mut expected) = with_forgotten(&[1, 2, 5, 6]).await;
        let mut step = Box::pin(log.compact(limits()));
        for _ in 0..polls {
            if futures_util::poll!(&mut step).is_ready() {
                break;
            }
            tokio::task::yield_now().await;
        }
        drop(step);
        forget_some(&log, &meta, &[3], &mut expected).await;
        compact_and_verify(&log, &expected, &format!("dropped after {polls}")).await;
    }
}

#[tokio::test]
async fn failed_directory_sync_stops_the_log() {
    let (disk, meta, log, expected) = with_forgotten(&[1, 2, 3, 4, 5]).await;
    // The first sync is for the active segment.
    disk.fail_folder_syncs(1);

    let failed = log.compact(limits()).await;

    assert!(matches!(failed, Err(StoreError::Stopped { .. })), "{failed:?}");
    assert!(matches!(put(&log, 11, 1).await, Err(StoreError::Stopped { .. })));
    verify(&log, &expected, "reads must still succeed").await;
    let (disk, meta) = crash(&disk, &meta, 3, &Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    verify(&log, &expected, "after a crash").await;
}

async fn fresh(log: &SegmentLog) -> Vec<u8> {
    let fresh = log.fresh(100).await.unwrap();
    for found in &fresh {
        assert_eq!(found.record, record(found.extent.as_bytes()[0]));
    }
    fresh.into_iter().map(|fresh| fresh.extent.as_bytes()[0]).collect()
}

async fn register(log: &SegmentLog, meta: &MemMeta, number: u8) -> Result<(), StoreError> {
    let mut batch = Batch::new();
    log.registered(extent(number), 0, &mut batch);
    rows_of(meta).commit(batch).await
}

#[tokio::test]
async fn an_extent_is_fresh_until_it_is_registered() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    log.freshened().notified().await;
    let notified = log.freshened();
    let mut notified = Box::pin(notified.notified());
    assert!(futures_util::poll!(&mut notified).is_pending());

    ten_extents(&log).await;

    assert!(futures_util::poll!(&mut notified).is_ready());
    assert_eq!(log.fresh(3).await.unwrap().len(), 3);
    for number in [1, 2, 4, 5, 6, 7, 8] {
        register(&log, &meta, number).await.unwrap();
    }
    forget(&log, &meta, 9).await.unwrap();
    assert_eq!(fresh(&log).await, [3, 10]);
    let rows = meta.rows().into_keys().filter(|(family, _)| *family == Family::Fresh);
    assert_eq!(rows.count(), 2, "a deleted extent must not be fresh");
    for number in [1, 2, 5] {
        forget(&log, &meta, number).await.unwrap();
    }
    assert!(compact_all(&log).await.unwrap().moved_extents > 0);
    assert_eq!(fresh(&log).await, [3, 10], "compaction must not mark extents as fresh");

    let (disk, meta) = crash(&disk, &meta, 5, &Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    log.freshened().notified().await;
    assert_eq!(fresh(&log).await, [3, 10], "a restart must not mark extents as fresh");
}

/// Writes eight extents and registers every third one.
async fn put_and_register(log: &SegmentLog, meta: &MemMeta) -> BTreeSet<u8> {
    let mut registered = BTreeSet::new();
    for number in 1..=8 {
        drop(put(log, number, 2).await);
        if number % 3 == 0 && register(log, meta, number).await.is_ok() {
            registered.insert(number);
        }
    }
    registered
}

#[tokio::test]
async fn sealed_unregistered_extents_are_fresh_after_a_crash() {
    for (steps, seed) in (0..).flat_map(|steps| (0..SEEDS).map(move |seed| (steps, seed))) {
        let power = Power::cut_after(steps);
        let (disk, meta) = machine(&power);
        let mut registered = BTreeSet::new();
        if let Ok((log, _)) = open(&disk, &meta).await {
            registered = put_and_register(&log, &meta).await;
        }
        let cut = power.is_off();
        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();

        let fresh = fresh(&log).await;

        for number in 1..=8 {
            let present = log.find(extent(number), 0).unwrap().is_some();
            let unknown = number % 3 == 0 && !registered.contains(&number);
            let is_fresh = fresh.contains(&number);
            assert!(
                is_fresh == (present && !registered.contains(&number)) || unknown,
                "extent {number}: present {present}, fresh {is_fresh}, power failed at step \
                 {steps}, seed {seed}"
            );
        }
        if !cut {
            break;
        }
    }
}

#[tokio::test]
async fn held_extents_are_listed_in_pages() {
    let (_disk, _meta, log, _) = with_forgotten(&[2, 7]).await;
    log.put_whole(extent(4), 3, chunks(4, 1), record(4)).await.unwrap();

    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = log.held(after, 2).await.unwrap();
        assert!(page.len() <= 2);
        let Some(last) = page.last() else { break };
        after = Some((last.extent, last.fragment));
        all.extend(page.iter().map(|held| (held.extent.as_bytes()[0], held.fragment, held.length)));
    }

    let two = Some(1213);
    let first =
        [(1, 0, two), (3, 0, two), (4, 0, two), (4, 3, Some(600)), (5, 0, two), (6, 0, two)];
    assert_eq!(all[..6], first);
    assert_eq!(all[6..], [(8, 0, two), (9, 0, two), (10, 0, two)]);
    assert_eq!(log.verify(extent(2), 0).await.unwrap(), None);
    assert_eq!(log.verify(extent(1), 0).await.unwrap().unwrap().verified_bytes, 1213);
}
