//! The context that every operation handler receives.

use std::sync::Arc;

use quorate_access::rate_limit::{RateLimiter, Share};
use quorate_base::env::{Clock, Entropy};
use quorate_catalog::Catalog;
use quorate_cluster::tables::Level;
use quorate_network::http::Caller as Peer;
use quorate_network::signature::Authenticator;
use quorate_registry::{BucketRecord, DefaultCors, Registry};
use quorate_sync::events::{Notifier, WatchHub};
use quorate_sync::sites::Placements;

use super::access::authorize::Access;
use super::access::caller::Caller;
use super::admission::Admission;
use super::endpoints::health::Health;
use super::endpoints::welcome::ConsolePorts;
use super::error::S3Error;
use super::reply::RequestIds;
use super::request::Request;
use super::request::ignored_headers::IgnoredHeader;

/// The number of keys that all DeleteObjects requests of a node may have in flight, beyond one each.
/// It is a quarter of the concurrent calls that a peer accepts by default.
pub(crate) const DELETION_SLOTS: usize = 256;

/// State shared by all requests of the frontend.
pub(crate) struct FrontendState {
    /// The catalog of buckets and objects.
    pub(crate) catalog: Catalog,
    /// The region that the cluster reports to clients.
    pub(crate) region: String,
    /// Whether signatures for any region are accepted.
    pub(crate) accepts_any_region: bool,
    /// Domain suffixes for virtual-hosted-style requests.
    pub(crate) root_domains: Vec<String>,
    /// The source of node and cluster health.
    pub(crate) health: Arc<dyn Health>,
    /// The console ports that the welcome page links to.
    pub(crate) console: ConsolePorts,
    /// The default consistency level for new buckets.
    pub(crate) default_level: Level,
    /// The signature verifier.
    pub(crate) authenticator: Authenticator,
    pub(crate) clock: Arc<dyn Clock>,
    /// The source of randomness for request IDs.
    pub(crate) entropy: Arc<dyn Entropy>,
    /// The per-caller limits of this node or server.
    pub(crate) admission: Arc<Admission>,
    /// The [`DELETION_SLOTS`].
    pub(crate) deletion_slots: tokio::sync::Semaphore,
    /// The rate limits of accounts and buckets.
    pub(crate) limiter: RateLimiter,
    /// The headers that are removed from a request after its signature has been verified.
    pub(crate) ignored_headers: Vec<IgnoredHeader>,
    /// The configured CORS rule of the buckets that have no CORS configuration.
    pub(crate) default_cors: Option<Arc<DefaultCors>>,
    /// The feed of changes.
    pub(crate) watch_hub: WatchHub,
    /// The sender of `s3:ObjectAccessed` events.
    pub(crate) notifier: Option<Notifier>,
    /// The data plane of sites.
    pub(crate) placements: Arc<Placements>,
}

/// The context of one authenticated and authorized request, without its body. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) shared: Arc<FrontendState>,
    /// The parsed request line and headers.
    pub(crate) request: Arc<Request>,
    /// The sender of the request.
    pub(crate) caller: Caller,
    /// The client's address and transport security.
    pub(crate) peer: Option<Peer>,
    /// The result of authorization.
    pub(crate) access: Access,
    /// The IDs that the response reports.
    pub(crate) ids: Arc<RequestIds>,
    /// The memory of a large upload, which is held until the response is complete.
    pub(crate) permit: Option<Arc<Share>>,
    /// The catalog with the request's write context, if the request needs one.
    pub(crate) catalog: Option<Arc<Catalog>>,
}

impl Call {
    pub(crate) fn catalog(&self) -> &Catalog {
        self.catalog.as_deref().unwrap_or(&self.shared.catalog)
    }

    /// Returns the registry, which stores buckets and credentials.
    pub(crate) fn registry(&self) -> &Registry {
        self.shared.catalog.registry()
    }

    /// Returns the bucket on which the request was authorized.
    ///
    /// # Errors
    /// Returns `AccessDenied` if no bucket was authorized.
    pub(crate) fn bucket(&self) -> Result<&Arc<BucketRecord>, S3Error> {
        self.access.bucket()
    }
}
