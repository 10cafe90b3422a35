//! The packing workload. Clients read, overwrite and delete objects that the nodes pack and repack
//! in the background.

use std::sync::Arc;

use quorate_base::codec::murmur128;

use super::context::WorkloadContext;
use super::worker::{Target, Worker};
use crate::content::BodySizes;

/// The number of keys is large enough that most objects are packed before they are overwritten.
const KEYS: usize = 48;

/// Returns keys that belong to only two of the 16 index shards, because a pack holds objects of one
/// shard.
fn keys() -> Vec<String> {
    let names = (0_u32..).map(|number| format!("p{number}"));
    names.filter(|name| murmur128(name.as_bytes()) % 16 < 2).take(KEYS).collect()
}

/// Writes every key once.
pub(super) async fn write_initial(context: &Arc<WorkloadContext>, seed: u64) {
    let mut worker = context.hand(seed);
    for key in keys() {
        let Some(node) = worker.pick(&context.nodes()) else { return };
        worker.put(Target { node, bucket: worker.bucket(), key: &key }, BodySizes::Kept).await;
    }
}

pub(super) async fn step(worker: &mut Worker, node: usize) {
    let number = usize::try_from(worker.draw(KEYS as u64)).unwrap_or_default();
    let key = keys().swap_remove(number);
    let at = Target { node, bucket: worker.bucket(), key: &key };
    match worker.draw(100) {
        0..4 => drop(worker.put(at, BodySizes::Kept).await),
        4 => {
            worker.delete(at).await;
        }
        _ => drop(worker.get(at, BodySizes::Kept, None).await),
    }
}

pub(super) async fn read_all(worker: &mut Worker, node: usize) {
    for key in keys() {
        let at = Target { node, bucket: worker.bucket(), key: &key };
        worker.get(at, BodySizes::Kept, None).await;
    }
}
