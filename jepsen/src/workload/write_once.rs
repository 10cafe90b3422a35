//! Write-once objects. They are written before and during the faults, and read through every node
//! at the end. They reveal data loss and corruption. On other keys, a later overwrite would hide
//! the damage.

use std::sync::Arc;

use futures_util::future::join_all;

use super::context::WorkloadContext;
use super::worker::{Target, Worker};
use crate::content::BodySizes;

/// Number of objects written before the first fault.
const INITIAL_OBJECTS: u64 = 48;

/// Maximum total number of objects.
const OBJECTS_MAX: u64 = 160;

/// Number of concurrent writers for the initial objects.
const WRITERS: usize = 6;

fn key(number: u64) -> String {
    format!("once/{number:03}")
}

/// Writes the initial objects.
pub(super) async fn write_initial(context: &Arc<WorkloadContext>, seed: u64) {
    let writers = (0..WRITERS).map(|_| {
        let mut worker = context.hand(seed);
        async move {
            let nodes = worker.ground().nodes();
            while let Some(number) = worker.ground().next_write_once(INITIAL_OBJECTS) {
                let Some(node) = worker.pick(&nodes) else { return };
                write(&mut worker, node, number).await;
            }
        }
    });
    join_all(writers).await;
}

/// Writes one more object unless the maximum is reached.
pub(super) async fn write_one(worker: &mut Worker, node: usize) {
    if let Some(number) = worker.ground().next_write_once(OBJECTS_MAX) {
        write(worker, node, number).await;
    }
}

async fn write(worker: &mut Worker, node: usize, number: u64) {
    worker.put(Target { node, bucket: worker.bucket(), key: &key(number) }, BodySizes::Kept).await;
}

/// Reads all objects through `node` at the bucket's level, and also at level `extra_level` if it is
/// set.
pub(super) async fn read_all(worker: &mut Worker, node: usize, extra_level: Option<&str>) {
    for number in 0..worker.ground().write_once_count() {
        let at = Target { node, bucket: worker.bucket(), key: &key(number) };
        worker.get(at, BodySizes::Kept, None).await;
        if extra_level.is_some() {
            worker.get(at, BodySizes::Kept, extra_level).await;
        }
    }
}
