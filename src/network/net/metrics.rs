//! Metrics of the peer transport.

use std::sync::OnceLock;
use std::time::Duration;

use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};

use super::purpose::ConnectionPurpose;
use super::transport::{Message, PeerError, ServiceId};
use quorate_base::env::{PerNode, metrics};

static CALLS: PerNode<HistogramVec> = PerNode::new(|| {
    metrics::latencies(
        "quorate_peer_call_seconds",
        "Latency of requests to peers in seconds, by service id and result (ok, unreachable, \
         timed_out, lost, refused or failed).",
        &["service", "result"],
    )
});

/// The series of `CALLS` for the result `ok`, by service id.
static SUCCESSFUL_CALLS: PerNode<Box<[OnceLock<Histogram>]>> =
    PerNode::new(|| (0..=u8::MAX).map(|_| OnceLock::new()).collect());

static BYTES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_peer_bytes_total",
        "Payload bytes exchanged with peers, measured before encryption, by direction (in or out).",
        &["direction"],
    )
});

static BYTES_OUT: PerNode<IntCounter> = PerNode::new(|| BYTES.with_label_values(&["out"]));
static BYTES_IN: PerNode<IntCounter> = PerNode::new(|| BYTES.with_label_values(&["in"]));

static BATCHES: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_peer_batches_total",
        "Number of batches of small requests or responses sent to peers.",
    )
});

static BATCHED_MESSAGES: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_peer_batched_messages_total",
        "Number of small requests and responses sent to peers. Divide it by the number of batches \
         to get the mean batch size.",
    )
});

static LOCAL_MESSAGES: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_peer_local_messages_total",
        "Number of requests and bulk transfers passed in memory to other nodes of this server.",
    )
});

static CONNECTIONS: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_peer_connections",
        "Number of open QUIC connections to peers, by class (control or bulk).",
        &["class"],
    )
});

static FAR_DIALS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_peer_far_dials_total",
        "Number of bulk connections dialled with the large flow control windows used for \
         high-latency peers.",
    )
});

static TCP_CONNECTIONS: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge("quorate_peer_tcp_connections", "Number of open bulk TCP connections to peers.")
});

static TCP_DIALS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_peer_tcp_dials_total",
        "Number of attempts to open a bulk TCP connection, by result (ok or failed). Bulk data \
         uses QUIC while the attempts fail.",
        &["result"],
    )
});

static TCP_FALLBACKS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_peer_tcp_fallbacks_total",
        "Number of transfers that resumed over QUIC because the peer stopped acknowledging TCP \
         segments.",
    )
});

static TCP_BYTES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_peer_tcp_bytes_total",
        "Bytes exchanged with peers over bulk TCP connections, measured before encryption, by \
         direction (in or out).",
        &["direction"],
    )
});

static TCP_BYTES_OUT: PerNode<IntCounter> = PerNode::new(|| TCP_BYTES.with_label_values(&["out"]));
static TCP_BYTES_IN: PerNode<IntCounter> = PerNode::new(|| TCP_BYTES.with_label_values(&["in"]));

static REJECTIONS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_peer_refusals_total",
        "Number of peer requests rejected before they reached a handler, and of failed \
         handshakes, by reason.",
        &["reason"],
    )
});

/// Records the latency and result of a completed call.
pub(super) fn record_call(
    service: ServiceId,
    result: &Result<Message, PeerError>,
    elapsed: Duration,
) {
    let label = match result {
        Ok(_) => "ok",
        Err(PeerError::Unreachable { .. }) => "unreachable",
        Err(PeerError::TimedOut { .. }) => "timed_out",
        Err(PeerError::Lost { .. }) => "lost",
        Err(PeerError::Refused { .. }) => "refused",
        Err(PeerError::Failed { .. }) => "failed",
    };
    let series = || CALLS.with_label_values(&[service.0.to_string().as_str(), label]);
    match result {
        Ok(_) => SUCCESSFUL_CALLS[usize::from(service.0)]
            .get_or_init(series)
            .observe(elapsed.as_secs_f64()),
        Err(_) => series().observe(elapsed.as_secs_f64()),
    }
}

pub(super) fn record_batch(messages: usize) {
    BATCHES.inc();
    BATCHED_MESSAGES.inc_by(messages as u64);
}

pub(super) fn record_local_request() {
    LOCAL_MESSAGES.inc();
}

pub(super) fn record_sent(bytes: usize) {
    BYTES_OUT.inc_by(bytes as u64);
}

pub(super) fn record_received(bytes: usize) {
    BYTES_IN.inc_by(bytes as u64);
}

pub(super) fn record_dial(purpose: ConnectionPurpose) {
    FAR_DIALS.inc_by(u64::from(purpose == ConnectionPurpose::FarBulk));
}

pub(super) fn record_tcp_dial(result: &'static str) {
    TCP_DIALS.with_label_values(&[result]).inc();
}

pub(super) fn record_tcp_fallback() {
    TCP_FALLBACKS.inc();
}

pub(super) fn record_tcp_sent(bytes: usize) {
    TCP_BYTES_OUT.inc_by(bytes as u64);
}

pub(super) fn record_tcp_received(bytes: usize) {
    TCP_BYTES_IN.inc_by(bytes as u64);
}

pub(super) fn record_rejection(reason: &'static str) {
    REJECTIONS.with_label_values(&[reason]).inc();
}

/// Guard that counts a connection as open until the guard is dropped.
pub(super) struct OpenConnectionGuard(IntGauge);

impl OpenConnectionGuard {
    /// Counts a QUIC connection of the given class.
    pub(super) fn new(class: &'static str) -> Self {
        Self::increment(CONNECTIONS.with_label_values(&[class]))
    }

    pub(super) fn tcp() -> Self {
        Self::increment(TCP_CONNECTIONS.clone())
    }

    fn increment(open: IntGauge) -> Self {
        open.inc();
        Self(open)
    }
}

impl Drop for OpenConnectionGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}
