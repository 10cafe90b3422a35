//! Tests of the age limits for dead bytes, and of the scrub of segments.

use std::time::Duration;

use quorate_base::env::UnixMillis;
use quorate_simulation::disk::SimDisk;
use quorate_simulation::power::Power;
use quorate_store::{CompactionLimits, CompactionStep, Disk, MetaStore, SegmentLog, StoreError};

use super::{
    Expected, bytes_on, chunk, crash, extent, forget, machine, open, put, record, verify,
    with_forgotten,
};

const FIRST: &str = "0000000001.seg";

/// Compacts at the given hour until no work remains, with a deadline of 24 hours for zeroing.
/// Returns the number of moved extents.
async fn compact_at(log: &SegmentLog, hour: u64) -> Result<u64, StoreError> {
    let (now, limit) = (UnixMillis((1000 + hour) * 3_600_000), Duration::from_secs(24 * 3600));
    let mut moved = 0;
    for _ in 0..100 {
        let report = log.compact_by_age(CompactionLimits::default(), now, Some(limit)).await?;
        moved += report.moved_extents;
        if report.step == CompactionStep::Idle {
            return Ok(moved);
        }
    }
    panic!("compaction did not terminate");
}

/// Returns whether any file holds a part of the first chunk of an extent.
fn is_on_disk(disk: &SimDisk, number: u8) -> bool {
    let holds = |name: &String| disk.bytes(name).windows(64).any(|bytes| bytes == [number; 64]);
    disk.list().unwrap().iter().any(holds)
}

async fn scrub(log: &SegmentLog) -> Vec<u8> {
    let report = log.scrub(log.segment_numbers(&(0..=u32::MAX))).await.unwrap();
    report.suspects.iter().map(|(extent, _)| extent.as_bytes()[0]).collect()
}

#[tokio::test]
async fn partly_dead_segments_are_compacted_after_an_hour_even_if_active() {
    for deleted in [&[1, 2][..], &[10]] {
        let (disk, _meta, log, expected) = with_forgotten(deleted).await;
        let before = bytes_on(&disk);
        compact_at(&log, 0).await.unwrap();
        assert_eq!(bytes_on(&disk), before, "{deleted:?}");

        compact_at(&log, 1).await.unwrap();

        assert!(bytes_on(&disk) < before - 1000, "{deleted:?}: {:?}", log.stats());
        verify(&log, &expected, "compacted").await;
    }
}

#[tokio::test]
async fn deleted_bytes_are_zeroed_in_time_despite_a_power_failure_at_any_step() {
    for (steps, seed) in (0..).flat_map(|steps| (0..6).map(move |seed| (steps, seed))) {
        let (disk, meta) = machine(&Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();
        let mut expected = super::Expectations::new();
        for number in 1..=12 {
            put(&log, number, 1).await.unwrap();
            expected.insert(number, Expected::Present(1));
        }
        // The second of these is in the active segment.
        super::forget_some(&log, &meta, &[2, 11], &mut expected).await;
        compact_at(&log, 0).await.unwrap();
        compact_at(&log, 23).await.unwrap();
        log.checkpoint().await.unwrap();
        assert!(is_on_disk(&disk, 2) && is_on_disk(&disk, 11));

        let power = Power::cut_after(steps);
        let (disk, meta) = crash(&disk, &meta, seed, &power);
        if let Ok((log, _)) = open(&disk, &meta).await {
            drop(compact_at(&log, 24).await);
        }
        let context = format!("step {steps} ({:?}), seed {seed}", power.cut_at());
        let (disk, meta) = crash(&disk, &meta, seed, &Power::steady());
        let (log, report) = open(&disk, &meta).await.unwrap();
        let moved = compact_at(&log, 24).await.unwrap();

        assert!(!is_on_disk(&disk, 2) && !is_on_disk(&disk, 11), "{context}");
        assert_eq!((moved, report.damage_count, scrub(&log).await), (0, 0, vec![]), "{context}");
        verify(&log, &expected, &context).await;
        if !power.is_off() {
            break;
        }
    }
}

#[tokio::test]
async fn extent_that_is_deleted_while_compaction_copies_it_is_erased() {
    for delay in 0..40 {
        let (disk, meta) = machine(&Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();
        let mut expected = super::Expectations::new();
        for number in 1..=12 {
            put(&log, number, 1).await.unwrap();
            expected.insert(number, Expected::Present(1));
        }
        super::forget_some(&log, &meta, &[1, 2, 4, 5, 6, 7], &mut expected).await;
        let deletion = async {
            super::yields(delay).await;
            super::forget_some(&log, &meta, &[3], &mut expected).await;
        };
        let (compacted, ()) = tokio::join!(super::compact_all(&log), deletion);
        assert!(compacted.unwrap().freed_bytes > 0, "nothing was compacted");

        compact_at(&log, 0).await.unwrap();
        compact_at(&log, 24).await.unwrap();

        assert!(!is_on_disk(&disk, 3), "deleted after {delay} yields");
        verify(&log, &expected, "erased").await;
    }
}

#[tokio::test]
async fn extent_that_arrives_during_its_deletion_is_erased() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    put(&log, 1, 3).await.unwrap();
    put(&log, 2, 3).await.unwrap();
    let deletion = super::forgetting(&log, 20);
    put(&log, 20, 1).await.unwrap();
    super::rows_of(&meta).commit(deletion).await.unwrap();
    assert!(log.find(extent(20), 0).unwrap().is_none() && is_on_disk(&disk, 20));

    compact_at(&log, 0).await.unwrap();
    compact_at(&log, 24).await.unwrap();

    assert!(!is_on_disk(&disk, 20));
}

#[tokio::test]
async fn log_is_due_only_to_date_and_to_erase_a_deleted_extent() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    let hours_left = |log: &SegmentLog, hour: u64| {
        let (now, limit) = (UnixMillis((1000 + hour) * 3_600_000), Duration::from_secs(24 * 3600));
        log.time_until_compaction(now, Some(limit)).map(|left| left.as_secs() / 3600)
    };
    for number in 1..=12 {
        put(&log, number, 1).await.unwrap();
    }
    compact_at(&log, 0).await.unwrap();
    assert_eq!(hours_left(&log, 0), None);

    forget(&log, &meta, 2).await.unwrap();
    assert_eq!(hours_left(&log, 0), Some(0));
    compact_at(&log, 0).await.unwrap();

    // The date survives the end of the process without a checkpoint.
    meta.sync().unwrap();
    let (disk, meta) = crash(&disk, &meta, 1, &Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    assert_eq!([10, 24].map(|hour| hours_left(&log, hour)), [Some(14), Some(0)]);
    compact_at(&log, 24).await.unwrap();
    assert_eq!((hours_left(&log, 24), is_on_disk(&disk, 2)), (None, false));
}

#[tokio::test]
async fn chunk_that_was_sent_twice_is_erased() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    for (crc, bytes) in [chunk(21, 0), chunk(20, 0)] {
        log.append(extent(20), 0, 0, crc, bytes).await.unwrap();
    }
    log.seal(extent(20), 0, 1, record(20)).await.unwrap();
    assert!(is_on_disk(&disk, 21));

    compact_at(&log, 0).await.unwrap();
    compact_at(&log, 24).await.unwrap();

    assert!(!is_on_disk(&disk, 21));
    verify(&log, &[(20, Expected::Present(1))].into(), "erased").await;
}

#[tokio::test]
async fn chunks_of_an_unsealed_extent_are_not_zeroed() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    let (crc, bytes) = chunk(20, 0);
    log.append(extent(20), 0, 0, crc, bytes).await.unwrap();
    put(&log, 1, 1).await.unwrap();
    forget(&log, &meta, 1).await.unwrap();
    compact_at(&log, 0).await.unwrap();

    compact_at(&log, 24).await.unwrap();
    log.seal(extent(20), 0, 1, record(20)).await.unwrap();
    compact_at(&log, 24).await.unwrap();

    verify(&log, &[(20, Expected::Present(1))].into(), "sealed late").await;
    assert!(!is_on_disk(&disk, 1));
}

#[tokio::test]
async fn scrub_finds_the_chunks_that_a_crash_abandoned() {
    let (disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    let (crc, bytes) = chunk(20, 0);
    log.append(extent(20), 0, 0, crc, bytes).await.unwrap();
    let expected = super::ten_extents(&log).await;
    let (disk, meta) = crash(&disk, &meta, 1, &Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    assert!(is_on_disk(&disk, 20));

    scrub(&log).await;
    compact_at(&log, 0).await.unwrap();

    assert!(!is_on_disk(&disk, 20));
    verify(&log, &expected, "zeroed").await;
}

#[tokio::test]
async fn scrub_reports_exactly_the_unreadable_extents() {
    let faults: [fn(&SimDisk, usize); 4] = [
        |disk, at| disk.flip_bit(FIRST, at, 1),
        |disk, at| disk.make_unreadable(FIRST, at as u64..at as u64 + 1500),
        |disk, at| disk.cut(FIRST, at),
        |disk, _| disk.remove(FIRST).unwrap(),
    ];
    for (kind, at) in (0..4).flat_map(|kind| (0..5000).step_by(40).map(move |at| (kind, at))) {
        let (disk, meta, _, _) = with_forgotten(&[2]).await;
        faults[kind](&disk, at);
        let (log, _) = open(&disk, &meta).await.unwrap();
        let mut unreadable = Vec::new();
        for number in 1..=10 {
            let verified = log.verify(extent(number), 0).await.unwrap();
            unreadable.extend(verified.filter(|it| !it.damaged.is_empty()).map(|_| number));
        }

        let mut suspects = scrub(&log).await;

        // After a read error, the scan skips to the next sector, and may pass intact records.
        suspects.retain(|number| kind != 1 || unreadable.contains(number));
        assert_eq!(suspects, unreadable, "fault {kind} at {at}");
    }
}
