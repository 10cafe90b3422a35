//! The list workload. Clients write objects under new keys, delete a few of them, and list the
//! bucket.

use super::worker::{Target, Worker};
use crate::content::BodySizes;

/// Number of key prefixes. Each listing covers one prefix, because full listings would keep
/// growing.
const PREFIXES: u64 = 16;

pub(super) async fn step(worker: &mut Worker, node: usize) {
    let prefix_number = worker.draw(PREFIXES);
    if worker.draw(100) < 35 {
        let prefix = format!("l{prefix_number:02}/");
        let at = Target { node, bucket: worker.bucket(), key: &prefix };
        let keys = worker.list(at).await.unwrap_or_default();
        let index = usize::try_from(worker.draw(keys.len() as u64)).unwrap_or_default();
        if let Some(key) = keys.get(index) {
            worker.get(Target { key, ..at }, BodySizes::Small, None).await;
        }
        return;
    }
    let key = format!("l{prefix_number:02}/{:06}", worker.draw(1_000_000));
    let at = Target { node, bucket: worker.bucket(), key: &key };
    worker.put(at, BodySizes::Small).await;
    if worker.draw(5) == 0 {
        worker.delete(at).await;
    }
}

/// Lists the whole bucket through `node` and reads a share of the objects through that node.
pub(super) async fn read_all(worker: &mut Worker, node: usize) {
    let at = Target { node, bucket: worker.bucket(), key: "" };
    let keys = worker.list(at).await.unwrap_or_default();
    let nodes = worker.ground().nodes();
    let index = nodes.iter().position(|other| *other == node).unwrap_or_default();
    let own = keys.iter().filter(|key| key.starts_with('l'));
    for key in own.skip(index).step_by(nodes.len()) {
        worker.get(Target { key, ..at }, BodySizes::Small, None).await;
    }
}
