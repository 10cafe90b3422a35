//! The compare-and-swap register workload. All clients read, write, create, conditionally replace
//! and delete a few objects in a `strong` bucket.

use super::worker::{Target, Worker};
use crate::content::BodySizes;

/// The number of keys is small so that most conditional writes contend.
const KEYS: u64 = 5;

/// The prefix of the keys. No other object of a run has it.
pub(crate) const KEY_PREFIX: &str = "s";

fn key(number: u64) -> String {
    format!("{KEY_PREFIX}{number}")
}

pub(super) async fn step(worker: &mut Worker, node: usize) {
    let key = key(worker.draw(KEYS));
    let at = Target { node, bucket: worker.bucket(), key: &key };
    match worker.draw(100) {
        0..35 => drop(worker.get(at, BodySizes::Kept, None).await),
        35..48 => drop(worker.put(at, BodySizes::Kept).await),
        48..78 => {
            let Some(found) = worker.get(at, BodySizes::Kept, None).await else { return };
            // Use the ETag from one node as a precondition on another node.
            let nodes = worker.ground().nodes();
            let node = worker.pick(&nodes).unwrap_or(node);
            worker.swap(Target { node, ..at }, BodySizes::Kept, &found).await;
        }
        78..88 => {
            worker.swap(at, BodySizes::Kept, &(None, None)).await;
        }
        88..94 => {
            worker.delete(at).await;
        }
        _ => {
            if let Some(found) = worker.get(at, BodySizes::Kept, None).await {
                worker.remove(at, &found).await;
            }
        }
    }
}

pub(super) async fn read_all(worker: &mut Worker, node: usize) {
    for number in 0..KEYS {
        let key = key(number);
        worker
            .get(Target { node, bucket: worker.bucket(), key: &key }, BodySizes::Kept, None)
            .await;
    }
}
