//! The compare-and-swap register workload. All clients read, write, create, conditionally replace
//! and delete a few objects in a `strong` bucket.

use super::hand::{Hand, Where};
use crate::content::Sizes;

/// The number of keys is small so that most conditional writes contend.
const KEYS: u64 = 5;

fn key(number: u64) -> String {
    format!("s{number}")
}

pub(super) async fn step(hand: &mut Hand, node: usize) {
    let key = key(hand.draw(KEYS));
    let at = Where { node, bucket: hand.bucket(), key: &key };
    match hand.draw(100) {
        0..35 => drop(hand.get(at, Sizes::Kept, None).await),
        35..48 => drop(hand.put(at, Sizes::Kept).await),
        48..78 => {
            let Some(found) = hand.get(at, Sizes::Kept, None).await else { return };
            // Use the ETag from one node as a precondition on another node.
            let nodes = hand.ground().nodes();
            let node = hand.pick(&nodes).unwrap_or(node);
            hand.swap(Where { node, ..at }, Sizes::Kept, &found).await;
        }
        78..88 => {
            hand.swap(at, Sizes::Kept, &(None, None)).await;
        }
        88..94 => {
            hand.delete(at).await;
        }
        _ => {
            if let Some(found) = hand.get(at, Sizes::Kept, None).await {
                hand.remove(at, &found).await;
            }
        }
    }
}

pub(super) async fn read_all(hand: &mut Hand, node: usize) {
    for number in 0..KEYS {
        let key = key(number);
        hand.get(Where { node, bucket: hand.bucket(), key: &key }, Sizes::Kept, None).await;
    }
}
