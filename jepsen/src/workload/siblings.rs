//! The siblings workload. Clients perform read-modify-writes, blind writes, and deletes with a
//! context.

use super::worker::{Target, Worker};

const KEYS: u64 = 8;

/// A writer that reads this many siblings merges them. The store rejects more than 16.
const MERGE_THRESHOLD: usize = 6;

fn key(number: u64) -> String {
    format!("s{number}")
}

pub(super) async fn step(worker: &mut Worker, node: usize) {
    let key = key(worker.draw(KEYS));
    let at = Target { node, bucket: worker.bucket(), key: &key };
    let Some(read) = worker.kv_get(at, None).await else { return };
    let roll = worker.draw(100);
    match read.context {
        Some(context) if roll < 15 => {
            worker.kv_delete(at, Some(&context)).await;
        }
        Some(context) if roll < 75 || read.numbers.len() >= MERGE_THRESHOLD => {
            worker.kv_put(at, Some(&context)).await;
        }
        _ if roll < 90 => {
            worker.kv_put(at, None).await;
        }
        _ => {}
    }
}

pub(super) async fn read_all(worker: &mut Worker, node: usize) {
    for number in 0..KEYS {
        let key = key(number);
        let at = Target { node, bucket: worker.bucket(), key: &key };
        worker.kv_get(at, Some("eventual")).await;
        worker.kv_get(at, Some("all")).await;
    }
}
