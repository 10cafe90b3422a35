//! Helpers for declaring Prometheus metrics. Each module declares its metrics next to the code that
//! updates them.
//!
//! Metrics do not affect a node's behaviour, so they are statics instead of injected values. Each is
//! a [`PerNode`], so the nodes of a server have separate series and separate pages.

use crate::env::{NodeSlot, PerNode, log};
use prometheus::core::Collector;
use prometheus::{
    CounterVec, Encoder, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    IntGaugeVec, Opts, Registry, TextEncoder,
};

/// The registry of each node. Programs that embed a node read Prometheus's default registry.
static REGISTRY: PerNode<Registry> = PerNode::new(|| match NodeSlot::current() {
    NodeSlot::PROCESS => prometheus::default_registry().clone(),
    _ => Registry::new(),
});

/// Upper bounds of the latency histogram buckets, in seconds (0.25 ms to 30 s).
pub const LATENCY_BUCKETS: [f64; 16] = [
    0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
    30.0,
];

#[expect(
    clippy::expect_used,
    reason = "names and labels are literals, and tests register every metric"
)]
fn register_in<C: Collector + Clone + 'static>(
    registry: &Registry,
    result: prometheus::Result<C>,
) -> C {
    let collector = result.expect("metric name and labels must be valid");
    registry
        .register(Box::new(collector.clone()))
        .expect("each metric must be registered only once");
    collector
}

fn register<C: Collector + Clone + 'static>(result: prometheus::Result<C>) -> C {
    register_in(&REGISTRY, result)
}

/// Registers a counter. Call it once per name, from a [`PerNode`].
#[must_use]
pub fn counter(name: &str, help: &str) -> IntCounter {
    register(IntCounter::new(name, help))
}

/// Registers a counter with labels.
#[must_use]
pub fn counters(name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    register(IntCounterVec::new(Opts::new(name, help), labels))
}

/// Registers a floating-point counter of seconds, with labels.
#[must_use]
pub fn seconds(name: &str, help: &str, labels: &[&str]) -> CounterVec {
    register(CounterVec::new(Opts::new(name, help), labels))
}

/// Registers a gauge.
#[must_use]
pub fn gauge(name: &str, help: &str) -> IntGauge {
    register(IntGauge::new(name, help))
}

/// Registers a gauge with labels.
#[must_use]
pub fn gauges(name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    register(IntGaugeVec::new(Opts::new(name, help), labels))
}

/// Registers a latency histogram in seconds, with labels.
#[must_use]
pub fn latencies(name: &str, help: &str, labels: &[&str]) -> HistogramVec {
    let options = HistogramOpts::new(name, help).buckets(LATENCY_BUCKETS.to_vec());
    register(HistogramVec::new(options, labels))
}

/// Returns the current values of this node's metrics.
#[must_use]
pub fn gather() -> Vec<prometheus::proto::MetricFamily> {
    REGISTRY.gather()
}

/// Renders this node's metrics in the Prometheus text format.
#[must_use]
pub fn exposition() -> String {
    render(&REGISTRY)
}

fn render(registry: &Registry) -> String {
    let mut text = Vec::new();
    if let Err(error) = TextEncoder::new().encode(&registry.gather(), &mut text) {
        log::warn!(%error, "failed to encode metrics");
    }
    String::from_utf8(text).unwrap_or_default()
}

/// The metrics whose labels name tenants. They have a registry of their own, because `/metrics` needs
/// no token.
pub mod tenant {
    use parking_lot::RwLock;
    use prometheus::{IntCounterVec, IntGaugeVec, Opts, Registry};

    use crate::env::PerNode;

    static REGISTRY: PerNode<Registry> = PerNode::new(Registry::new);
    static REPLACING: RwLock<()> = RwLock::new(());

    /// Registers a counter with labels.
    #[must_use]
    pub fn counters(name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        super::register_in(&REGISTRY, IntCounterVec::new(Opts::new(name, help), labels))
    }

    /// Registers a gauge with labels.
    #[must_use]
    pub fn gauges(name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        super::register_in(&REGISTRY, IntGaugeVec::new(Opts::new(name, help), labels))
    }

    /// Removes all series of `families` and calls `fill`. No scrape sees the gap, which would reset
    /// a pending alert.
    pub fn replace(families: &[&IntGaugeVec], fill: impl FnOnce()) {
        let _replacing = REPLACING.write();
        families.iter().for_each(|family| family.reset());
        fill();
    }

    /// Renders these metrics in the Prometheus text format.
    #[must_use]
    pub fn exposition() -> String {
        let _stable = REPLACING.read();
        super::render(&REGISTRY)
    }
}
