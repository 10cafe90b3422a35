//! The register workload. All clients read, write and delete a few objects.
//!
//! An indeterminate delete may take effect at any later time, so it would mask every later loss of
//! its key. Clients therefore switch to a new key after such a delete.

use super::hand::{Ended, Hand, Where};
use crate::content::Sizes;

/// The number of keys is small so that writes are frequent and concurrent.
const KEYS: u64 = 8;

fn key(number: u64, life: u64) -> String {
    format!("r{number}-{life}")
}

/// Performs one operation. `deletions` is the percentage of deletes.
pub(super) async fn step(hand: &mut Hand, node: usize, deletions: u64) {
    let number = hand.draw(KEYS);
    let life = hand.ground().life(number);
    let key = key(number, life);
    let at = Where { node, bucket: hand.bucket(), key: &key };
    let draw = hand.draw(100);
    if draw < 50 {
        hand.get(at, Sizes::Mixed, None).await;
    } else if draw < 50 + deletions {
        if hand.delete(at).await == Ended::Info {
            hand.ground().give_up(number, life);
        }
    } else {
        hand.put(at, Sizes::Mixed).await;
    }
}

pub(super) async fn read_all(hand: &mut Hand, node: usize) {
    for number in 0..KEYS {
        for life in 0..=hand.ground().life(number) {
            let key = key(number, life);
            let at = Where { node, bucket: hand.bucket(), key: &key };
            // Read at the bucket's level, and then from all replicas.
            hand.get(at, Sizes::Mixed, None).await;
            hand.get(at, Sizes::Mixed, Some("all")).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use quorate::env::OsClock;
    use tokio::net::TcpListener;

    use super::{KEYS, step};
    use crate::client::Client;
    use crate::history::History;
    use crate::place::Place;
    use crate::workload::Ground;

    #[tokio::test]
    async fn a_key_whose_deletion_is_in_doubt_is_left_for_a_new_one() {
        // This listener accepts connections but never responds.
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut places = Place::on_loopback(Path::new("/nowhere"), 1).unwrap();
        places[0].s3 = silent.local_addr().unwrap();
        let clock = Arc::new(OsClock::new());
        let client = Client::nobody(Arc::clone(&clock), Duration::from_millis(20)).unwrap();
        let history = History::new(Arc::clone(&clock), Box::new(std::io::sink()));
        let ground = Ground::new(client, clock, places, history);
        let mut hand = ground.hand(7);

        for _ in 0..40 {
            step(&mut hand, 1, 50).await;
        }

        let given_up: u64 = (0..KEYS).map(|number| ground.life(number)).sum();
        assert!((5..=40).contains(&given_up), "{given_up}");
        // Two clients may retire the same generation.
        let life = ground.life(0);
        ground.give_up(0, life);
        ground.give_up(0, life);
        assert_eq!(ground.life(0), life + 1);
    }
}
