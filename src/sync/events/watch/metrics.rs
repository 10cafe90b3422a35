//! The metrics of the watch hub.

use prometheus::{IntCounter, IntGauge};

use quorate_base::env::{PerNode, metrics};

pub(super) static SUBSCRIBERS: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_watch_subscribers",
        "Number of event listeners and waiting key-value reads on this node.",
    )
});

pub(super) static FORWARDED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_watch_forwarded_total",
        "Number of changes that this node forwarded to nodes with listeners or waiting reads.",
    )
});

pub(super) static DROPPED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_watch_dropped_total",
        "Number of changes that this node did not forward, because the receiving node was \
         unreachable or too slow.",
    )
});
