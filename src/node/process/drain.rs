//! The first phase of a graceful shutdown, in which the node still serves but attracts no new work.
//!
//! The node fails its readiness check, asks HTTP/1 clients to reconnect, and tells its peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use http::{HeaderValue, Response, Version, header};
use prometheus::IntGauge;

use quorate_admin::backend::published::STOPPING;
use quorate_base::env::{PerNode, metrics};

use crate::start::Node;

static DRAINING: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge("quorate_draining", "1 if the node has been told to stop, and otherwise 0.")
});

/// A shared flag that is set when the drain begins.
#[derive(Clone)]
pub(crate) struct Drain(Arc<AtomicBool>);

impl Drain {
    pub(crate) fn new() -> Self {
        DRAINING.set(0);
        Self(Arc::default())
    }

    pub(crate) fn begin(&self, node: &Node) {
        self.0.store(true, Ordering::Relaxed);
        DRAINING.set(1);
        node.membership.gossip().publish(STOPPING, "yes".to_owned());
    }

    pub(crate) fn unready_reason(&self) -> Option<String> {
        self.0.load(Ordering::Relaxed).then(|| "the node is stopping".to_owned())
    }

    /// Makes `response` the last one on its connection during the drain. Closing an idle connection
    /// later would race with the client's next request. HTTP/2 has no such race.
    pub(crate) fn mark(&self, version: Version, mut response: Response<Body>) -> Response<Body> {
        if self.0.load(Ordering::Relaxed) && version <= Version::HTTP_11 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
