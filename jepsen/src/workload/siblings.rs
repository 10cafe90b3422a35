//! The siblings workload. Clients perform read-modify-writes, blind writes, and deletes with a
//! context.

use super::hand::{Hand, Where};

const KEYS: u64 = 8;

/// A writer that reads this many siblings merges them. The store rejects more than 16.
const MANY: usize = 6;

fn key(number: u64) -> String {
    format!("s{number}")
}

pub(super) async fn step(hand: &mut Hand, node: usize) {
    let key = key(hand.draw(KEYS));
    let at = Where { node, bucket: hand.bucket(), key: &key };
    let Some(read) = hand.kv_get(at, None).await else { return };
    let draw = hand.draw(100);
    match read.context {
        Some(context) if draw < 15 => {
            hand.kv_delete(at, Some(&context)).await;
        }
        Some(context) if draw < 75 || read.numbers.len() >= MANY => {
            hand.kv_put(at, Some(&context)).await;
        }
        _ if draw < 90 => {
            hand.kv_put(at, None).await;
        }
        _ => {}
    }
}

pub(super) async fn read_all(hand: &mut Hand, node: usize) {
    for number in 0..KEYS {
        let key = key(number);
        let at = Where { node, bucket: hand.bucket(), key: &key };
        hand.kv_get(at, Some("eventual")).await;
        hand.kv_get(at, Some("all")).await;
    }
}
