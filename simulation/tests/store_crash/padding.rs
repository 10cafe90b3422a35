//! Tests of a log that pads its chunks for direct writes: crashes, corruption and maintenance.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use quorate_base::codec::Crc32c;
use quorate_base::env::UnixMillis;
use quorate_base::types::{ByteCount, Regrouper};
use quorate_simulation::chunks::ReadChunk;
use quorate_simulation::disk::SimDisk;
use quorate_simulation::meta::MemMeta;
use quorate_simulation::power::Power;
use quorate_store::{
    Batch, CommitLimits, CompactionLimits, CompactionStep, OfflineSegments, OsDisk, RecoveryReport,
    Rows, SegmentLog, SegmentOptions, StoreError,
};

use super::{DISK, HEADER, SEGMENT, crash, extent, record, tasks};

const CHUNK: usize = 256 << 10;
/// The extents of the workload, with their numbers of chunks. The third spans two segments.
const EXTENTS: [(u8, usize); 4] = [(1, 2), (2, 3), (3, 5), (4, 2)];

/// The chunks of a body in the buffers of an upload. An extent consists of the first of them.
static CHUNKS: LazyLock<Vec<(Crc32c, Bytes)>> = LazyLock::new(|| {
    let body = Bytes::from(b"twenty-three characters".repeat(CHUNK / 4));
    let (mut regrouper, mut chunks) = (Regrouper::new(CHUNK), Vec::new());
    for piece in body.chunks(CHUNK / 2) {
        regrouper.push(body.slice_ref(piece));
        chunks.extend(regrouper.pop().map(|chunk| (Crc32c::of(&chunk), chunk)));
    }
    chunks
});

fn options() -> SegmentOptions {
    SegmentOptions { segment_size: ByteCount::mib(2), ..SegmentOptions::new(DISK) }
}

async fn open(disk: &SimDisk, meta: &MemMeta) -> Result<(SegmentLog, RecoveryReport), StoreError> {
    SegmentLog::open(Arc::new(disk.clone()), Arc::new(meta.clone()), tasks(), options()).await
}

async fn upload(log: &SegmentLog, (number, chunks): (u8, usize)) -> Result<(), StoreError> {
    for (index, (crc, payload)) in (0..).zip(&CHUNKS[..chunks]) {
        log.append(extent(number), 0, index, *crc, payload.clone()).await?;
    }
    log.seal(extent(number), 0, chunks.try_into().unwrap(), record(number)).await
}

/// Runs the workload, and returns the number of acknowledged extents.
async fn run(power: &Power) -> (SimDisk, MemMeta, usize) {
    let (disk, meta) = (SimDisk::new(power.clone()), MemMeta::new(power.clone()));
    disk.write_directly();
    let mut acknowledged = 0;
    if let Ok((log, _)) = open(&disk, &meta).await {
        while acknowledged < EXTENTS.len() && upload(&log, EXTENTS[acknowledged]).await.is_ok() {
            acknowledged += 1;
        }
    }
    (disk, meta, acknowledged)
}

async fn assert_intact(log: &SegmentLog, extents: &[(u8, usize)], context: &str) {
    for (number, chunks) in extents {
        let read = log.read_many(extent(*number), 0, 0..9).await.unwrap().unwrap();
        let read: Vec<_> = read.into_iter().map(Result::unwrap).collect();
        assert!(read == CHUNKS[..*chunks], "extent {number}: {context}");
    }
}

/// Returns the offset, chunk number and payload length of each chunk record in a segment.
fn chunk_records(segment: &[u8]) -> Vec<(usize, u32, usize)> {
    let field = |at: usize| u32::from_le_bytes(segment[at..at + 4].try_into().unwrap());
    let (mut records, mut at) = (Vec::new(), HEADER);
    while at < segment.len() {
        let length = field(at + 28) as usize;
        records.extend((segment[at + 4] == 1).then_some((at, field(at + 24), length)));
        at += HEADER + length;
    }
    records
}

#[tokio::test]
async fn one_padding_record_aligns_a_whole_run() {
    let (disk, ..) = run(&Power::steady()).await;

    let [first, second] = [SEGMENT, "0000000002.seg"].map(|it| chunk_records(&disk.bytes(it)));

    let numbers = |records: &[(usize, u32, usize)]| Vec::from_iter(records.iter().map(|it| it.1));
    assert_eq!(numbers(&first), [0, 1, u32::MAX, 0, 1, 2, u32::MAX, 0, 1]);
    assert_eq!(numbers(&second), [2, u32::MAX, 3, 4, u32::MAX, 0, 1]);
    for (at, number, _) in first.iter().chain(&second[1..]).filter(|it| it.1 != u32::MAX) {
        assert_eq!((at + HEADER) % 4096, CHUNKS[*number as usize].1.as_ptr().addr() % 4096);
    }
}

#[tokio::test]
async fn padded_extents_survive_a_power_failure_at_every_step() {
    let mut torn_tails = 0;
    for (steps, seed) in (0..).flat_map(|steps| (0..6).map(move |seed| (steps, 6 * steps + seed))) {
        let power = Power::cut_after(steps);
        let (disk, meta, acknowledged) = run(&power).await;
        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let context = format!("power failed at step {steps} ({:?}), seed {seed}", power.cut_at());

        let (log, report) = open(&disk, &meta).await.unwrap();

        torn_tails += usize::from(report.torn.is_some());
        for (number, chunks) in &EXTENTS[acknowledged..] {
            for (index, chunk) in (0..).zip(&CHUNKS[..*chunks]) {
                match log.read(extent(*number), 0, index).await {
                    Ok(read) => assert!(read.is_none_or(|read| read == *chunk), "{context}"),
                    Err(error) => assert!(report.damage_count > 0, "{error}: {context}"),
                }
            }
        }
        upload(&log, (9, 2)).await.unwrap();
        assert_intact(&log, &[&EXTENTS[..acknowledged], &[(9, 2)]].concat(), &context).await;
        if power.cut_at().is_none() {
            break;
        }
    }
    assert!(torn_tails > 0, "some crash must tear a write");
}

#[tokio::test]
async fn a_write_that_ends_within_or_after_its_padding_is_discarded() {
    let (disk, ..) = run(&Power::steady()).await;
    let (at, number, length) = chunk_records(&disk.bytes(SEGMENT))[2];
    assert_eq!(number, u32::MAX);

    for kept in [1, HEADER, HEADER + length - 1, HEADER + length, HEADER + length + 1] {
        let disk = disk.duplicate(Power::steady());
        disk.lose("0000000002.seg");
        disk.cut(SEGMENT, at + kept);

        let (log, report) = open(&disk, &MemMeta::new(Power::steady())).await.unwrap();

        assert_eq!((report.damage_count, report.replayed_seals), (0, 1), "{kept}");
        assert_eq!(log.find(extent(2), 0).unwrap(), None, "{kept}");
        upload(&log, EXTENTS[1]).await.unwrap();
        assert_intact(&log, &EXTENTS[..2], &format!("{kept} bytes were kept")).await;
    }
}

#[tokio::test]
async fn corrupt_padding_costs_no_extent_when_the_index_is_rebuilt() {
    let (disk, ..) = run(&Power::steady()).await;
    let (at, ..) = chunk_records(&disk.bytes(SEGMENT))[2];

    for position in [None, Some(at + 9), Some(at + HEADER + 9)] {
        let disk = disk.duplicate(Power::steady());
        position.inspect(|position| disk.flip_bit(SEGMENT, *position, 0));

        let (log, report) = open(&disk, &MemMeta::new(Power::steady())).await.unwrap();

        assert_eq!(report.damage_count, u64::from(position.is_some()));
        assert!(report.suspects.is_empty() && log.incomplete().unwrap().is_empty());
        assert_intact(&log, &EXTENTS, &format!("{position:?}")).await;
    }
}

#[tokio::test]
async fn padding_causes_no_maintenance_and_is_freed_with_its_segment() {
    let (disk, meta) = (SimDisk::new(Power::steady()), MemMeta::new(Power::steady()));
    disk.write_directly();
    let (log, _) = open(&disk, &meta).await.unwrap();
    for shape in EXTENTS {
        upload(&log, shape).await.unwrap();
    }

    let scrubbed = log.scrub(vec![1, 2]).await.unwrap();

    assert!(scrubbed.suspects.is_empty() && !scrubbed.used_index);
    assert_eq!(scrubbed.verified_bytes, 12 * CHUNK as u64);
    let zero_after = Some(std::time::Duration::ZERO);
    assert_eq!(log.time_until_compaction(UnixMillis(1 << 40), zero_after), None);

    let (rows, mut batch) =
        (Rows::start(Arc::new(meta.clone()), tasks(), CommitLimits::default()), Batch::new());
    log.forget(extent(1), 0, &mut batch);
    log.forget(extent(2), 0, &mut batch);
    rows.commit(batch).await.unwrap();
    while log.compact(CompactionLimits::default()).await.unwrap().step != CompactionStep::Idle {}

    assert!(log.segment_numbers(&(1..=1)).is_empty());
    assert_intact(&log, &EXTENTS[2..], "after compaction").await;
}

#[tokio::test]
async fn real_files_with_padding_are_salvaged_without_an_index() {
    let (directory, meta) = (tempfile::tempdir().unwrap(), MemMeta::new(Power::steady()));
    let disk = Arc::new(OsDisk::open(directory.path()).unwrap());
    let (log, _) = SegmentLog::open(disk, Arc::new(meta), tasks(), options()).await.unwrap();
    for shape in EXTENTS {
        upload(&log, shape).await.unwrap();
    }

    let mut segments = OfflineSegments { directory: directory.path().to_owned(), disk: None };
    let found = [SEGMENT, "0000000002.seg"].map(|name| segments.scan(name).unwrap()).concat();

    assert_intact(&log, &EXTENTS, "real files").await;
    // The third extent is also found without its seal, which is in the next segment.
    assert_eq!(found.len(), EXTENTS.len() + 1);
    for (sealed, (number, chunks)) in found.iter().filter(|it| !it.record.is_empty()).zip(EXTENTS) {
        let read: Vec<Bytes> = (0..).map_while(|index| sealed.read(index)).collect();
        assert_eq!(sealed.extent, extent(number));
        assert!(read.iter().eq(CHUNKS[..chunks].iter().map(|chunk| &chunk.1)));
    }
}
