//! The metrics of packing and repacking.

use prometheus::{IntCounter, IntGauge};

use quorate_base::env::{PerNode, metrics};

pub(super) static PACKS_WRITTEN: PerNode<IntCounter> =
    PerNode::new(|| metrics::counter("quorate_packs_written_total", "Packs that this node wrote."));
pub(super) static PACKED_OBJECTS: PerNode<IntCounter> = PerNode::new(|| {
    let help = "Object versions that this node moved into a pack, including by repacking.";
    metrics::counter("quorate_packed_objects_total", help)
});
pub(super) static PACKED_BYTES: PerNode<IntCounter> = PerNode::new(|| {
    let help = "Bytes that this node moved into a pack, including by repacking.";
    metrics::counter("quorate_packed_bytes_total", help)
});
pub(super) static PENDING_BYTES: PerNode<IntGauge> = PerNode::new(|| {
    let help = "Bytes of small objects that this node has yet to pack.";
    metrics::gauge("quorate_packing_pending_bytes", help)
});
pub(crate) static PACKING_FAILURES: PerNode<IntCounter> = PerNode::new(|| {
    let help = "Attempts to write or review a pack that failed and will be retried.";
    metrics::counter("quorate_packing_failures_total", help)
});
pub(crate) static PACKS_REPACKED: PerNode<IntCounter> = PerNode::new(|| {
    let help = "Packs whose remaining objects this node moved out to reclaim space.";
    metrics::counter("quorate_packs_repacked_total", help)
});
pub(crate) static PACKS_FREED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_packs_freed_total", "Unreferenced packs that this node freed.")
});
pub(crate) static DEAD_BYTES: PerNode<IntGauge> = PerNode::new(|| {
    let help = "Estimated bytes of deleted and overwritten objects in the packs that this node is \
         responsible for, without parity.";
    metrics::gauge("quorate_pack_dead_bytes", help)
});

/// Registers the counters, so that they are exported before their first increment.
pub(super) fn register() {
    let counters = [&PACKS_WRITTEN, &PACKED_OBJECTS, &PACKED_BYTES, &PACKING_FAILURES];
    for counter in counters.into_iter().chain([&PACKS_REPACKED, &PACKS_FREED]) {
        PerNode::force(counter);
    }
}
