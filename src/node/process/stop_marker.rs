//! The row that a stopping node writes after its last acknowledged write.
//!
//! A write-ahead log that was cut between two records looks intact. `quorate salvage` knows that a
//! log is complete only if the store has the marker of the node's latest run.

use std::sync::Arc;

use quorate_admin::backend::published::HUNG_AFTER;
use quorate_base::env::{blocking, deadline_in, log, timeout_at};
use quorate_store::{Batch, Durability, Family, OfflineMeta};

use crate::start::Node;

/// The key of the marker, whose value is the boot counter in big-endian order.
const KEY: &[u8] = b"stopped";

/// Writes the marker. The node must no longer respond to clients or peers.
pub(crate) async fn write(node: &Node) {
    let (environment, mut batch) = (node.environment(), Batch::new());
    batch.put(Family::Local, KEY, node.membership.identity().boot.to_be_bytes().to_vec());
    let (meta, clock) = (Arc::clone(&environment.meta), &*environment.clock);
    // The sync also records the final length of the store's logs.
    let write = move || meta.write(&[batch], Durability::Synced).and_then(|()| meta.sync());
    let written = blocking(&environment.tasks, write);
    if let Some(Some(Err(error))) = timeout_at(clock, deadline_in(clock, HUNG_AFTER), written).await
    {
        log::warn!(%error, "failed to record the clean shutdown");
    }
}

/// Returns whether `meta` has the marker of the run with the boot counter `boot`.
#[must_use]
pub fn has_stop_marker(meta: &OfflineMeta, boot: u32) -> bool {
    matches!(meta.get(Family::Local, KEY), Ok(Some(value)) if value[..] == boot.to_be_bytes())
}
