//! Tests of the pacer on a paused clock.

use std::sync::Arc;
use std::time::Duration;

use super::{Backlog, BacklogReport, Pacer};
use crate::env::OsClock;

const SECOND: Duration = Duration::from_secs(1);

fn pacer() -> Pacer {
    Pacer::new(Arc::new(OsClock::new()))
}

fn observe(pacer: &Pacer, millis: u64) {
    let (took, now) = (Duration::from_millis(millis), pacer.clock.monotonic());
    (0..1_000).for_each(|_| Pacer::observe(&pacer.writes, took, now));
}

#[derive(Clone, Copy)]
enum Worker {
    Saturated,
    Blocked,
}

fn report(pacer: &Pacer, size: u64, age_seconds: u64, worker: Worker) {
    let is_saturated = matches!(worker, Worker::Saturated);
    let (age, tolerated_age) = (Duration::from_secs(age_seconds), 10 * SECOND);
    pacer.report(Backlog::Garbage, BacklogReport { size, age, tolerated_age, is_saturated });
}

#[tokio::test(start_paused = true)]
async fn workers_pause_only_while_latency_exceeds_that_of_group_commit() {
    let pacer = pacer();
    observe(&pacer, 20);
    observe(&pacer, 40);
    assert_eq!(pacer.pause(), Duration::ZERO);
    observe(&pacer, 100);
    assert!((115..=120).contains(&pacer.pause().as_millis()), "{:?}", pacer.pause());
    pacer.clock.sleep(SECOND).await;
    assert_eq!(pacer.pause(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn the_pause_shrinks_as_a_backlog_ages() {
    let pacer = pacer();
    observe(&pacer, 1);
    observe(&pacer, 900);
    let pauses = [0, 5, 10, 99].map(|age| {
        report(&pacer, 1, age, Worker::Saturated);
        pacer.pause_for(Backlog::Garbage).as_millis()
    });
    assert_eq!(pauses, [500, 250, 0, 0]);
    assert_eq!(pacer.pause_for(Backlog::Packing).as_millis(), 500);
}

#[tokio::test(start_paused = true)]
async fn writers_are_slowed_to_the_rate_of_a_saturated_worker() {
    const WORKER_RATE: u64 = 1_000;
    let (pacer, mut size, mut written) = (pacer(), 0_u64, 0);
    for _ in 0..3_600 {
        // Without a delay, 128 clients write 6,400 objects per second.
        let rate = 128_000 / (20 + u64::try_from(pacer.write_delay().as_millis()).unwrap());
        (size, written) = ((size + rate).saturating_sub(WORKER_RATE), written + rate);
        pacer.clock.sleep(SECOND).await;
        report(&pacer, size, size / WORKER_RATE, Worker::Saturated);
        assert!(size < 60 * WORKER_RATE, "{size}");
    }
    assert!(written > 3_500 * WORKER_RATE, "{written}");
    pacer.clock.sleep(15 * SECOND).await;
    assert_eq!(pacer.write_delay(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_blocked_worker_is_reported_but_does_not_slow_writers() {
    let pacer = pacer();
    for second in 0..400 {
        report(&pacer, 100 * second, second, Worker::Blocked);
        assert_eq!(pacer.write_delay(), Duration::ZERO);
        assert_eq!(pacer.backlogs()[0].is_growing, second >= 310, "{second}");
        pacer.clock.sleep(SECOND).await;
    }
    report(&pacer, 0, 0, Worker::Blocked);
    assert!(!pacer.backlogs()[0].is_growing);
}

#[tokio::test(start_paused = true)]
async fn an_old_backlog_that_shrinks_is_harmless() {
    let pacer = pacer();
    for second in 0..1_000 {
        report(&pacer, 1_000_000 - second, 3_600, Worker::Saturated);
        assert_eq!((pacer.write_delay(), pacer.backlogs()[0].is_growing), (Duration::ZERO, false));
        pacer.clock.sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn slow_reads_cause_only_a_short_pause() {
    let pacer = pacer();
    for millis in [1, 900] {
        (0..100).for_each(|_| pacer.observe_read(Duration::from_millis(millis)));
    }
    assert_eq!(pacer.pause(), Duration::from_millis(50));
}
