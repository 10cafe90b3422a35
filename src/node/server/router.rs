//! The choice of the gateway for each request that a server receives.
//!
//! A request for a key goes to the key's first replica among the server's fittest nodes. That node
//! reads its own copy, can write with an offer, and sees all local writers of the key. The admin API
//! and the console stay with one node, which holds the console's sessions.

use std::borrow::Cow;
use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::body::Body;
use futures_util::future::Either;
use http::{Method, Request, Response, header};

use quorate_admin::console::Api;
use quorate_base::env::{Activity, Clock, deadline_in, timeout_at};
use quorate_base::types::Key;
use quorate_cluster::tables::ReplicaSet;
use quorate_network::http::HealthCheck;
use quorate_network::signature::{bucket_of_host, percent};
use quorate_registry::routing_of;

use super::gateway::Gateway;
use crate::ports::listeners::{STARTUP_WAIT_MAX, Service, starting_response};

/// The start of every path of the key-value API.
const KV_PREFIX: &str = "/kv/v1";
/// The number of failed probes after which the whole server is taken to be slow.
const PROBED_GATEWAYS_MAX: usize = 3;

/// The front of a server, which all of its listeners call.
pub struct Router {
    clock: Arc<dyn Clock>,
    /// The fittest nodes. The first one serves the admin port.
    gateways: ArcSwap<Vec<Arc<Gateway>>>,
    /// Those of the fittest nodes that serve clients.
    prompt: ArcSwap<Vec<Arc<Gateway>>>,
    changes: Activity,
    admin_requests: Arc<Activity>,
}

impl Router {
    /// Creates a router without gateways, whose requests wait for the first one.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            clock,
            gateways: ArcSwap::default(),
            prompt: ArcSwap::default(),
            changes: Activity::default(),
            admin_requests: Arc::default(),
        })
    }

    /// Gives all further requests to `fittest`. Clients avoid the `lagging` ones among them, but the
    /// console does not give up its sessions for a slow disk.
    pub fn route_to(&self, mut fittest: Vec<Arc<Gateway>>, lagging: &[Arc<Gateway>]) {
        let before = self.gateways.load();
        let admin =
            before.first().and_then(|it| fittest.iter().position(|new| Arc::ptr_eq(it, new)));
        if let Some(position) = admin {
            fittest[..=position].rotate_right(1);
        }
        let mut prompt = fittest.clone();
        prompt.retain(|it| !lagging.iter().any(|other| Arc::ptr_eq(it, other)));
        if prompt.is_empty() {
            prompt.clone_from(&fittest);
        }
        for (list, new) in [(&self.gateways, fittest), (&self.prompt, prompt)] {
            if !list.load().iter().map(Arc::as_ptr).eq(new.iter().map(Arc::as_ptr)) {
                list.store(Arc::new(new));
                self.changes.note();
            }
        }
    }

    /// Returns the nodes that receive the requests.
    #[must_use]
    pub fn gateways(&self) -> Vec<Arc<Gateway>> {
        self.gateways.load().to_vec()
    }

    /// Returns the counter of the requests to the admin port, which are no activity of any node.
    #[must_use]
    pub fn admin_requests(&self) -> Arc<Activity> {
        Arc::clone(&self.admin_requests)
    }

    /// Returns the handler for the ports of `service`.
    #[must_use]
    pub fn handler(self: &Arc<Self>, service: Service) -> Api {
        let router = Arc::clone(self);
        Api::new(move |request| match router.choose(service, &request) {
            Some(gateway) if !changes_bucket(service, &request, &gateway) => {
                Either::Left(gateway.call(service, request))
            }
            _ => Either::Right(Box::pin(Arc::clone(&router).await_gateway(service, request))),
        })
    }

    async fn await_gateway(
        self: Arc<Self>,
        service: Service,
        request: Request<Body>,
    ) -> Response<Body> {
        let check = HealthCheck::of(request.method(), request.uri().path());
        let deadline = deadline_in(&*self.clock, STARTUP_WAIT_MAX);
        loop {
            let seen = self.changes.count();
            if let Some(mut gateway) = self.choose(service, &request) {
                if changes_bucket(service, &request, &gateway) {
                    gateway = self.with_working_disk(gateway).await;
                }
                return gateway.call(service, request).await;
            }
            let changed = self.changes.exceeds(seen);
            if check.is_some() || timeout_at(&*self.clock, deadline, changed).await.is_none() {
                return starting_response(check);
            }
        }
    }

    /// Returns `preferred`, unless its disk fails a probe that the disk of another gateway passes.
    async fn with_working_disk(&self, preferred: Arc<Gateway>) -> Arc<Gateway> {
        let mut candidates = self.prompt.load().to_vec();
        candidates.retain(|other| !Arc::ptr_eq(other, &preferred));
        candidates.insert(0, Arc::clone(&preferred));
        candidates.truncate(PROBED_GATEWAYS_MAX);
        for gateway in candidates {
            if gateway.node().coordinator.does_disk_commit().await {
                return gateway;
            }
        }
        preferred
    }

    fn choose(&self, service: Service, request: &Request<Body>) -> Option<Arc<Gateway>> {
        let (gateways, path) = (self.prompt.load(), request.uri().path());
        let first = gateways.first()?;
        let name = match service {
            Service::Admin | Service::Console => {
                self.admin_requests.note();
                return self.gateways.load().first().cloned();
            }
            Service::S3 => KeyName::of_s3(request, first),
            Service::Kv => path.strip_prefix(KV_PREFIX).and_then(KeyName::of_path),
            Service::Website => None,
        };
        // The pages of a listing have one path, so they find the scans that their node has cached.
        let by_path = || {
            let hash = twox_hash::XxHash3_64::oneshot(path.as_bytes());
            gateways.get((hash % gateways.len() as u64) as usize)
        };
        name.and_then(|name| name.first_replica(&gateways)).or_else(by_path).cloned()
    }
}

/// Returns whether a request creates, configures or deletes a bucket. Unlike a request for a key, it
/// cannot finish without the disk of its gateway.
fn changes_bucket(service: Service, request: &Request<Body>, gateway: &Gateway) -> bool {
    matches!(service, Service::S3)
        && matches!(*request.method(), Method::PUT | Method::DELETE)
        && KeyName::of_s3(request, gateway).is_none_or(|name| name.key.is_empty())
}

/// The bucket and the percent-encoded key that a request appears to address.
#[derive(Debug, PartialEq, Eq)]
struct KeyName<'a> {
    bucket: Cow<'a, str>,
    key: &'a str,
}

impl<'a> KeyName<'a> {
    fn of_path(path: &'a str) -> Option<Self> {
        let (bucket, key) = path.strip_prefix('/')?.split_once('/')?;
        Some(Self { bucket: bucket.into(), key })
    }

    fn of_s3(request: &'a Request<Body>, gateway: &Gateway) -> Option<Self> {
        let (uri, domains) = (request.uri(), gateway.root_domains());
        let host = || uri.host().or_else(|| request.headers().get(header::HOST)?.to_str().ok());
        let hosted = || bucket_of_host(host()?, domains, |_| false);
        match (!domains.is_empty()).then(hosted).flatten() {
            Some(bucket) => {
                Some(Self { bucket: bucket.into(), key: uri.path().strip_prefix('/')? })
            }
            None => Self::of_path(uri.path()),
        }
    }

    fn first_replica<'g>(&self, gateways: &'g [Arc<Gateway>]) -> Option<&'g Arc<Gateway>> {
        let node = gateways.first()?.node();
        let (bucket, layout) =
            (node.registry().bucket(&self.bucket)?, node.membership.holder().current()?);
        let key = Key::new(percent::decode(self.key).ok()?).ok()?;
        let partition = layout.partition_of_key(&routing_of(&bucket, &key), key.as_bytes());
        let replicas = ReplicaSet::of(&layout, partition);
        let local = |id| gateways.iter().find(|it| it.node().coordinator.context().node == id);
        replicas.owners(usize::from(bucket.n)).iter().copied().find_map(local)
    }
}
