//! Wiring of the data plane of sites: the node's handle, and the entry point for
//! the requests that other sites send to the S3 port.

use std::sync::{Arc, Weak};

use axum::body::Body;
use http::{Request, Response};

use quorate_api::kv::KvFrontend;
use quorate_api::s3::S3Frontend;
use quorate_sync::sites::{ClientApi, Placements, SiteRequest};

use crate::ports::listeners::http_limits;
use crate::process::reloader::Reloader;
use crate::start::Node;

impl Node {
    /// Returns the data plane of sites. The first call lets it answer the queries of other sites.
    pub fn placements(self: &Arc<Self>) -> &Arc<Placements> {
        self.placements.get_or_init(|| {
            let node = Arc::downgrade(self);
            let usage = move || Weak::upgrade(&node)?.used_fraction();
            Placements::new(self.sites().clone(), self.catalog.clone(), Box::new(usage))
        })
    }

    /// Returns the used fraction of the disks of all nodes, as gossip reports them.
    #[expect(clippy::cast_precision_loss, reason = "the result is only compared with a threshold")]
    fn used_fraction(&self) -> Option<f64> {
        let peers = self.peers();
        let total = |fact: &str| -> f64 {
            let values = peers.iter().filter_map(|peer| peer.facts.get(fact)?.parse::<u64>().ok());
            values.map(|bytes| bytes as f64).sum()
        };
        let (used, free) = (total("used"), total("free"));
        (used + free > 0.0).then(|| used / (used + free))
    }
}

/// The frontends that serve the requests that other sites forward.
pub(crate) struct SiteFrontends {
    pub(crate) placements: Arc<Placements>,
    pub(crate) s3: S3Frontend,
    pub(crate) kv: KvFrontend,
}

impl SiteFrontends {
    /// Adapts the frontends to the request limit after each reload.
    pub(crate) fn follow_limits(self: &Arc<Self>, reloader: &Reloader) {
        // A strong reference would be a cycle, because the health checks refer to the reloader.
        let frontends = Arc::downgrade(self);
        reloader.subscribe(move |loaded| {
            let Some(frontends) = frontends.upgrade() else { return };
            let limits = http_limits(loaded);
            frontends.s3.set_requests_max(limits.requests_max);
            frontends.kv.set_limits(&limits);
        });
    }

    /// Handles a request that [`Placements::recognizes`].
    pub(crate) async fn handle_site(&self, request: Request<Body>) -> Response<Body> {
        match self.placements.accept(request).await {
            SiteRequest::Answered(response) => response,
            SiteRequest::Client(ClientApi::S3, request) => self.s3.handle(request).await,
            SiteRequest::Client(ClientApi::Kv, request) => self.kv.handle(request).await,
        }
    }
}
