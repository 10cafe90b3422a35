//! The creators workload. All clients race to create the same new key through different nodes, and
//! at most one may win. Keys are never deleted. A key therefore violates linearizability if it has
//! two winners, or if it has a loser but no winner.

use quorate_base::env::Clock;

use super::worker::{Target, Worker};
use crate::content::BodySizes;

/// Duration of the race for one key in milliseconds.
const RACE_MILLIS: u128 = 300;

fn key(race: u128) -> String {
    format!("c{race:08}")
}

pub(super) async fn step(worker: &mut Worker, node: usize) {
    let race = worker.ground().clock.monotonic().0.as_millis() / RACE_MILLIS;
    if worker.draw(100) < 70 {
        let key = key(race);
        worker
            .swap(
                Target { node, bucket: worker.bucket(), key: &key },
                BodySizes::Small,
                &(None, None),
            )
            .await;
        return;
    }
    let key = key(race.saturating_sub(u128::from(worker.draw(3))));
    worker.get(Target { node, bucket: worker.bucket(), key: &key }, BodySizes::Small, None).await;
}

/// Lists and reads all created objects.
pub(super) async fn read_all(worker: &mut Worker, node: usize) {
    let keys =
        worker.list(Target { node, bucket: worker.bucket(), key: "c" }).await.unwrap_or_default();
    for key in &keys {
        worker.get(Target { node, bucket: worker.bucket(), key }, BodySizes::Small, None).await;
    }
}
