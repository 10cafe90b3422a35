//! The choice of the gateway for each request that a server receives.
//!
//! A request for a key goes to the key's first replica among the server's fittest nodes. That node
//! reads its own copy, can write with an offer, and sees all local writers of the key. The admin API
//! and the console stay with one node, which holds the console's sessions.
//!
//! A frontend parses the bucket and the key for the router, and leaves them with the request.

use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::body::Body;
use futures_util::future::Either;
use http::{Method, Request, Response};

use quorate_admin::console::Api;
use quorate_base::env::{Activity, Clock, deadline_in, timeout_at};
use quorate_base::types::Key;
use quorate_cluster::tables::ReplicaSet;
use quorate_network::http::HealthCheck;
use quorate_registry::routing_of;

use super::gateway::Gateway;
use crate::ports::listeners::{STARTUP_WAIT_MAX, Service, starting_response};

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
        Api::new(move |mut request| match router.choose(service, &mut request) {
            Some(Choice { gateway, needs_disk: false }) => {
                Either::Left(gateway.call(service, request))
            }
            choice => {
                Either::Right(Box::pin(Arc::clone(&router).await_gateway(service, request, choice)))
            }
        })
    }

    async fn await_gateway(
        self: Arc<Self>,
        service: Service,
        mut request: Request<Body>,
        mut choice: Option<Choice>,
    ) -> Response<Body> {
        let check = HealthCheck::of(request.method(), request.uri().path());
        let deadline = deadline_in(&*self.clock, STARTUP_WAIT_MAX);
        loop {
            let seen = self.changes.count();
            let chosen = choice.take().or_else(|| self.choose(service, &mut request));
            if let Some(Choice { mut gateway, needs_disk }) = chosen {
                if needs_disk {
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

    fn choose(&self, service: Service, request: &mut Request<Body>) -> Option<Choice> {
        let gateways = self.prompt.load();
        let first = gateways.first()?;
        if matches!(service, Service::Admin | Service::Console) {
            self.admin_requests.note();
            let gateway = self.gateways.load().first().cloned()?;
            return Some(Choice { gateway, needs_disk: false });
        }
        let is_change = matches!(*request.method(), Method::PUT | Method::DELETE);
        let (bucket, key) = first.handlers().locate(service, request).unwrap_or_default();
        let needs_disk = matches!(service, Service::S3) && is_change && key.is_empty();
        let replica = first_replica(&gateways, bucket, key);
        // The pages of a listing have one path, so they find the scans that their node has cached.
        let by_path = || {
            let hash = twox_hash::XxHash3_64::oneshot(request.uri().path().as_bytes());
            gateways.get((hash % gateways.len() as u64) as usize)
        };
        Some(Choice { gateway: Arc::clone(replica.or_else(by_path)?), needs_disk })
    }
}

/// The gateway for one request.
struct Choice {
    gateway: Arc<Gateway>,
    /// Whether the request creates, configures or deletes a bucket. Unlike a request for a key, it
    /// cannot finish without the disk of its gateway.
    needs_disk: bool,
}

/// Returns the first replica of a key among `gateways`.
fn first_replica<'a>(
    gateways: &'a [Arc<Gateway>],
    bucket: &str,
    key: &str,
) -> Option<&'a Arc<Gateway>> {
    let (node, key) = (gateways.first()?.node(), Key::new(key.to_owned()).ok()?);
    let (bucket, layout) = (node.registry().bucket(bucket)?, node.membership.holder().current()?);
    let partition = layout.partition_of_key(&routing_of(&bucket, &key), key.as_bytes());
    let replicas = ReplicaSet::of(&layout, partition);
    let local = |id| gateways.iter().find(|it| it.node().coordinator.context().node == id);
    replicas.owners(usize::from(bucket.n)).iter().copied().find_map(local)
}
