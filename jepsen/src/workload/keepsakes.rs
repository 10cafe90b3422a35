//! Write-once objects. They are written before and during the faults, and read through every node
//! at the end. They reveal lost or corrupt data that overwrites would hide on other keys.

use std::sync::Arc;

use futures_util::future::join_all;

use super::ground::Ground;
use super::hand::{Hand, Where};
use crate::content::Sizes;

/// Number of objects written before the first fault.
const FIRST: u64 = 48;

/// Maximum total number of objects.
const MOST: u64 = 160;

/// Number of concurrent writers for the initial objects.
const WRITERS: usize = 6;

fn key(number: u64) -> String {
    format!("once/{number:03}")
}

/// Writes the initial objects.
pub(super) async fn write_first(ground: &Arc<Ground>, seed: u64) {
    let writers = (0..WRITERS).map(|_| {
        let mut hand = ground.hand(seed);
        async move {
            let nodes = hand.ground().nodes();
            while let Some(number) = hand.ground().next_keepsake(FIRST) {
                let Some(node) = hand.pick(&nodes) else { return };
                write(&mut hand, node, number).await;
            }
        }
    });
    join_all(writers).await;
}

/// Writes one more object unless the maximum is reached.
pub(super) async fn write_one(hand: &mut Hand, node: usize) {
    if let Some(number) = hand.ground().next_keepsake(MOST) {
        write(hand, node, number).await;
    }
}

async fn write(hand: &mut Hand, node: usize, number: u64) {
    hand.put(Where { node, bucket: hand.bucket(), key: &key(number) }, Sizes::Kept).await;
}

/// Reads all objects through `node` at the bucket's level, and also at level `other` if it is set.
pub(super) async fn read_all(hand: &mut Hand, node: usize, other: Option<&str>) {
    for number in 0..hand.ground().keepsakes() {
        let at = Where { node, bucket: hand.bucket(), key: &key(number) };
        hand.get(at, Sizes::Kept, None).await;
        if other.is_some() {
            hand.get(at, Sizes::Kept, other).await;
        }
    }
}
