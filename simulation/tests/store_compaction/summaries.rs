//! Tests of the summaries from which compaction learns the extents of a segment.

use std::sync::Arc;

use bytes::Bytes;
use quorate_base::codec::Crc32c;
use quorate_base::types::ByteCount;
use quorate_simulation::costs;
use quorate_simulation::disk::SimDisk;
use quorate_simulation::meta::MemMeta;
use quorate_simulation::power::Power;
use quorate_store::{Create, Disk, SegmentLog, SegmentOptions};

use super::{DISK, compact_all, crash, extent, forget, machine, record, tasks};

const SEGMENT: &str = "0000000001.seg";
const SUMMARY: &str = "0000000001.seg.sum";
const BODY_BYTES: u64 = 64 << 10;
/// The number of extents that fill the first segment.
const EXTENTS: u8 = 31;

async fn open(disk: &SimDisk, meta: &MemMeta) -> SegmentLog {
    let options = SegmentOptions { segment_size: ByteCount::mib(2), ..SegmentOptions::new(DISK) };
    SegmentLog::open(Arc::new(disk.clone()), Arc::new(meta.clone()), tasks(), options)
        .await
        .unwrap()
        .0
}

/// Writes a closed segment of the extents from `first` on, and deletes three quarters of them.
async fn sparse_segment(first: u8) -> (SimDisk, MemMeta, SegmentLog) {
    let (disk, meta) = machine(&Power::steady());
    let log = open(&disk, &meta).await;
    for number in first..=first + EXTENTS {
        let bytes = Bytes::from(vec![number; usize::try_from(BODY_BYTES).unwrap()]);
        let chunks = vec![(Crc32c::of(&bytes), bytes)];
        log.put_whole(extent(number), 0, chunks, record(number)).await.unwrap();
    }
    for number in (first..first + EXTENTS).filter(|number| number % 4 > 0) {
        forget(&log, &meta, number).await.unwrap();
    }
    (disk, meta, log)
}

/// Compacts the segment from extent 100 on, and returns the bytes read in percent of those copied.
async fn percent_read(disk: &SimDisk, log: &SegmentLog) -> u64 {
    let _before = costs::take();
    let report = compact_all(log).await.unwrap();
    let read = costs::take().total.file_bytes_read;

    assert_eq!(report.moved_extents, 8);
    assert!(disk.list().unwrap().iter().all(|name| !name.starts_with(SEGMENT)));
    for number in (100..100 + EXTENTS).step_by(4) {
        let verified = log.verify(extent(number), 0).await.unwrap().unwrap();
        assert_eq!(verified.verified_bytes, BODY_BYTES);
    }
    100 * read / report.copied_bytes
}

fn replace_summary(disk: &SimDisk, name: &str, bytes: &[u8]) {
    let file = disk.open(name, Create::IfMissing).unwrap();
    file.truncate(0).unwrap();
    file.write_at(0, &[bytes]).unwrap();
}

#[tokio::test]
async fn compaction_reads_little_more_than_it_copies() {
    let (disk, _meta, log) = sparse_segment(100).await;

    let percent = percent_read(&disk, &log).await;

    assert!((99..110).contains(&percent), "{percent}%");
}

#[tokio::test]
async fn missing_corrupt_or_stale_summary_is_replaced_by_a_scan() {
    // This segment has the same number and length as the one under test, but other extents.
    let (other, ..) = sparse_segment(200).await;
    for fault in ["missing", "empty", "torn", "flipped", "stale"] {
        let (disk, _meta, log) = sparse_segment(100).await;
        assert_eq!(disk.bytes(SEGMENT).len(), other.bytes(SEGMENT).len());
        let intact = disk.bytes(SUMMARY);
        match fault {
            "missing" => disk.remove(SUMMARY).unwrap(),
            "empty" => replace_summary(&disk, SUMMARY, &[]),
            "torn" => replace_summary(&disk, SUMMARY, &intact[..intact.len() - 17]),
            "flipped" => disk.flip_bit(SUMMARY, 60, 0),
            _ => replace_summary(&disk, SUMMARY, &other.bytes(SUMMARY)),
        }

        let percent = percent_read(&disk, &log).await;

        assert!(percent > 400, "{fault}: {percent}%");
    }
}

#[tokio::test]
async fn compaction_after_a_power_failure_removes_every_obsolete_summary() {
    for seed in 0..8 {
        let (disk, meta, _log) = sparse_segment(100).await;
        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        // An earlier release has removed the segment of this summary.
        replace_summary(&disk, "0000000000.seg.sum", b"summary");

        percent_read(&disk, &open(&disk, &meta).await).await;

        assert_eq!(disk.list().unwrap(), ["0000000002.seg"], "seed {seed}");
    }
}
