//! Tests of the stored segment totals. They are exact after any crash, and wrong totals lose nothing.

use bytes::Bytes;
use quorate_base::types::ExtentId;
use quorate_simulation::costs;
use quorate_simulation::disk::SimDisk;
use quorate_simulation::meta::MemMeta;
use quorate_simulation::power::Power;
use quorate_store::{Batch, Durability, Family, MetaStore, SegmentLog, note_boot};

use super::{
    HEADER, bytes_on, chunks, compact_all, crash, forget_some, forgetting, limits, machine, open,
    put, record, run_until, verify, with_forgotten,
};

/// Asserts that the totals match the index rows and the files.
async fn assert_exact(log: &SegmentLog, disk: &SimDisk, context: &str) {
    let held = log.held(None, usize::MAX).await.unwrap();
    let sealed = held.iter().filter_map(|it| log.find(it.extent, 0).ok().flatten());
    let live: u64 = sealed.map(|it| it.length + HEADER * u64::from(it.chunks)).sum();
    assert_eq!((log.stats().live_bytes, log.stats().bytes), (live, bytes_on(disk)), "{context}");
}

/// Returns the rows of `now` with the totals of `then`, as an older release would leave them.
fn with_totals_of(now: &MemMeta, then: &MemMeta) -> MemMeta {
    let is_total =
        |key: &Bytes| key.starts_with(b"segment-") && !key.starts_with(b"segment-position");
    let others = now.rows().into_iter().filter(|((_, key), _)| !is_total(key));
    let totals = then.rows().into_iter().filter(|((_, key), _)| is_total(key));
    MemMeta::holding(others.chain(totals).collect(), Power::steady())
}

#[tokio::test]
async fn totals_are_exact_after_a_power_failure_at_any_step() {
    for (steps, seed) in (0..).flat_map(|steps| (0..4).map(move |seed| (steps, seed))) {
        let (disk, meta, _, at) = run_until(steps).await;
        let power = Power::cut_after(seed * 3);
        let (disk, meta) = crash(&disk, &meta, seed, &power);
        drop(open(&disk, &meta).await);
        let (disk, meta) = crash(&disk, &meta, steps, &Power::steady());

        let (log, _) = open(&disk, &meta).await.unwrap();

        assert_exact(&log, &disk, &format!("step {steps} ({at:?}), seed {seed}")).await;
        if at.is_none() {
            break;
        }
    }
}

#[tokio::test]
async fn totals_are_exact_if_a_seal_overtakes_a_deletion() {
    for (number, deletions) in [(3, 0), (3, 1), (3, 2), (77, 0), (77, 1)] {
        let (disk, meta, log, _) = with_forgotten(&[]).await;
        let batches = [forgetting(&log, number), forgetting(&log, number)];
        put(&log, number, 3).await.unwrap();
        log.checkpoint().await.unwrap();
        meta.write(&batches[..deletions], Durability::Synced).unwrap();

        let (disk, meta) = crash(&disk, &meta, 1, &Power::steady());
        let (log, _) = open(&disk, &meta).await.unwrap();

        assert_exact(&log, &disk, &format!("extent {number}, {deletions} deletions")).await;
        log.checkpoint().await.unwrap();
        assert!(!meta.rows().keys().any(|(_, key)| key.starts_with(b"segment-journal")));
    }
}

#[tokio::test]
async fn writes_and_deletions_of_an_older_release_are_detected() {
    for writes in [true, false] {
        let (disk, meta, log, mut expected) = with_forgotten(&[]).await;
        note_boot(&meta, 1).unwrap();
        put(&log, 11, 1).await.unwrap();
        let before = MemMeta::holding(meta.rows(), Power::steady());
        match writes {
            true => put(&log, 12, 9).await.unwrap(),
            false => forget_some(&log, &meta, &[1, 2], &mut expected).await,
        }
        let meta = with_totals_of(&meta, &before);

        // Writes move the log position, so they are detected even without a gap in the boot count.
        note_boot(&meta, if writes { 2 } else { 3 }).unwrap();
        let (log, _) = open(&disk, &meta).await.unwrap();

        assert_exact(&log, &disk, &format!("writes: {writes}")).await;
    }
}

#[tokio::test]
async fn segment_with_a_false_total_of_zero_is_retained_and_recounted() {
    for corrupt_headers in [0, 6] {
        let (disk, meta, log, expected) = with_forgotten(&[]).await;
        let intact = MemMeta::holding(meta.rows(), Power::steady());
        forget_some(&log, &meta, &[1, 2, 3, 4, 5], &mut expected.clone()).await;
        log.checkpoint().await.unwrap();
        let (log, _) = open(&disk, &with_totals_of(&intact, &meta)).await.unwrap();
        assert!(log.stats().live_bytes < 7000, "the totals must be wrong");
        disk.make_unreadable("0000000001.seg", 0..corrupt_headers * 1000);

        compact_all(&log).await.unwrap();
        compact_all(&log).await.unwrap();

        disk.make_readable("0000000001.seg");
        verify(&log, &expected, "the totals were wrong").await;
        assert_exact(&log, &disk, "recounted").await;
    }
}

#[tokio::test]
async fn recount_resumes_after_crashes_and_follows_concurrent_changes() {
    let id = |number: u32| ExtentId::from_bytes(u128::from(number).reverse_bits().to_be_bytes());
    let (mut disk, meta) = machine(&Power::steady());
    let (log, _) = open(&disk, &meta).await.unwrap();
    for number in 0..10_000 {
        let count = u32::from(number < 400);
        log.put_whole(id(number), 0, chunks(1, count), record(1)).await.unwrap();
    }
    let mut meta = with_totals_of(&meta, &MemMeta::new(Power::steady()));

    for boot in 0..2 {
        let (log, _) = open(&disk, &meta).await.unwrap();
        assert_eq!(log.stats().live_bytes, log.stats().bytes, "startup must not count all");
        for number in boot * 100..boot * 100 + 50 {
            let mut batch = Batch::new();
            log.forget(id(number), 0, &mut batch);
            batch.delete(Family::Extents, [&id(number).as_bytes()[..], &[0]].concat());
            meta.write(&[batch], Durability::Synced).unwrap();
            log.put_whole(id(number + 50), 0, chunks(1, 2), record(1)).await.unwrap();
            if number % 100 == 25 {
                log.checkpoint().await.unwrap();
            }
        }
        (disk, meta) = crash(&disk, &meta, 1, &Power::steady());
    }
    let _before = costs::take();
    let (log, _) = open(&disk, &meta).await.unwrap();
    log.compact(limits()).await.unwrap();
    log.compact(limits()).await.unwrap();

    let rows = costs::take().total.rows_read;
    assert!(rows < 3000, "the recount started again and read {rows} rows");
    assert_exact(&log, &disk, "recounted").await;
}
