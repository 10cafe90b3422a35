//! The creators workload. All clients race to create the same new key through different nodes, and
//! at most one may win. Keys are never deleted, so two winners, or a loser without a winner,
//! violate linearizability.

use quorate::env::Clock;

use super::hand::{Hand, Where};
use crate::content::Sizes;

/// Duration of the race for one key in milliseconds.
const RACE_MILLIS: u128 = 300;

fn key(race: u128) -> String {
    format!("c{race:08}")
}

pub(super) async fn step(hand: &mut Hand, node: usize) {
    let race = hand.ground().clock.monotonic().0.as_millis() / RACE_MILLIS;
    if hand.draw(100) < 70 {
        let key = key(race);
        hand.swap(Where { node, bucket: hand.bucket(), key: &key }, Sizes::Small, &(None, None))
            .await;
        return;
    }
    let key = key(race.saturating_sub(u128::from(hand.draw(3))));
    hand.get(Where { node, bucket: hand.bucket(), key: &key }, Sizes::Small, None).await;
}

/// Lists and reads all created objects.
pub(super) async fn read_all(hand: &mut Hand, node: usize) {
    let shown =
        hand.list(Where { node, bucket: hand.bucket(), key: "c" }).await.unwrap_or_default();
    for key in &shown {
        hand.get(Where { node, bucket: hand.bucket(), key }, Sizes::Small, None).await;
    }
}
