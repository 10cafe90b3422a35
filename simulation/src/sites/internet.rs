//! The HTTP network between clients, sites and targets.
//!
//! The host `east-2` is the second machine of the cluster `east`. A request runs as a task of the
//! receiving node, so it ends when that node crashes and continues when its sender does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use http::{HeaderValue, Request, Response, Uri, header};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use quorate_base::env::Tasks;
use quorate_macros::boxed;
use quorate_network::client::TransportError;
use quorate_network::client::outbound::{
    Connector, DEFAULT_STALL_TIMEOUT, InvalidCa, Outbound, OutboundBody, full_body, read_body,
};
use quorate_network::http::Caller;
use quorate_node::Services;

use crate::clock::WorldTime;
use crate::entropy::Seed;
use crate::tasks::SimTasks;

/// The host that accepts and records every request, as the receiver of event notifications.
pub const WEBHOOK: &str = "webhook";
/// The port of the admin API.
pub(crate) const ADMIN_PORT: u16 = 9001;
/// The port of the key-value API. Every other port is the S3 port.
pub(crate) const KV_PORT: u16 = 9003;
/// The time after which an attempt to connect over a cut link fails.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
struct State {
    hosts: BTreeMap<String, (Services, Arc<SimTasks>)>,
    /// The pairs of clusters of which the first cannot connect to the second.
    cuts: BTreeSet<(String, String)>,
    /// The share of responses between clusters that are lost, per 1,000.
    loss_permille: u16,
    /// The clusters whose requests to a path never arrive.
    blocked_paths: Vec<(&'static str, &'static str)>,
    requests: u64,
    webhook_bodies: Vec<Bytes>,
}

/// The network. It delays every request, and can cut links and lose responses.
pub struct Internet {
    seed: Seed,
    time: WorldTime,
    state: Mutex<State>,
}

impl Internet {
    pub(super) fn new(seed: Seed, time: WorldTime) -> Arc<Self> {
        Arc::new(Self { seed, time, state: Mutex::default() })
    }

    pub(super) fn listen(&self, host: String, services: Services, tasks: Arc<SimTasks>) {
        self.state.lock().hosts.insert(host, (services, tasks));
    }

    pub(super) fn clear(&self) {
        self.state.lock().hosts.clear();
    }

    /// Returns the services at `host`, if its node is running.
    #[must_use]
    pub fn services(&self, host: &str) -> Option<Services> {
        let state = self.state.lock();
        state.hosts.get(host).filter(|(_, tasks)| !tasks.stopped()).map(|it| it.0.clone())
    }

    /// Prevents the cluster `from` from connecting to `to`. The opposite direction is not affected.
    pub fn cut(&self, from: &str, to: &str) {
        self.state.lock().cuts.insert((from.to_owned(), to.to_owned()));
    }

    /// Drops the requests of the cluster `from` to `path`.
    pub fn block_path(&self, from: &'static str, path: &'static str) {
        self.state.lock().blocked_paths.push((from, path));
    }

    /// Loses this share of the responses between clusters, per 1,000.
    pub fn lose_responses(&self, permille: u16) {
        self.state.lock().loss_permille = permille;
    }

    /// Ends all cuts and losses.
    pub fn heal(&self) {
        self.state.lock().cuts.clear();
        self.state.lock().blocked_paths.clear();
        self.lose_responses(0);
    }

    /// Returns the bodies that [`WEBHOOK`] has received.
    #[must_use]
    pub fn webhook_bodies(&self) -> Vec<Bytes> {
        self.state.lock().webhook_bodies.clone()
    }

    fn is_cut(&self, from: Option<&str>, host: &str) -> bool {
        let to = host.split('-').next().unwrap_or(host);
        self.state.lock().cuts.iter().any(|cut| Some(cut.0.as_str()) == from && cut.1 == to)
    }

    async fn exchange(
        &self,
        from: Option<&str>,
        request: Request<OutboundBody>,
    ) -> Result<Response<Bytes>, TransportError> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let seed = {
            let mut state = self.state.lock();
            state.requests += 1;
            self.seed.with(state.requests)
        };
        let latency = Duration::from_millis(if from.is_some() { seed.between(5, 30) } else { 1 });
        self.time.sleep(latency).await;
        let is_blocked = self
            .state
            .lock()
            .blocked_paths
            .iter()
            .any(|it| Some(it.0) == from && it.1 == request.uri().path());
        if is_blocked || self.is_cut(from, &host) {
            self.time.sleep(CONNECT_TIMEOUT).await;
            return Err(TransportError::Unreached("the connection timed out".to_owned()));
        }
        let response = if host == WEBHOOK {
            let body = read_body(request.into_body(), usize::MAX).await?;
            self.state.lock().webhook_bodies.push(body);
            Response::default()
        } else {
            self.deliver(&host, request).await?
        };
        self.time.sleep(latency).await;
        let is_lost = from.is_some() && seed.of("loss").happens(self.state.lock().loss_permille);
        match is_lost || self.is_cut(from, &host) {
            true => Err(TransportError::BrokenOff("the response was lost".to_owned())),
            false => Ok(response),
        }
    }

    async fn deliver(
        &self,
        host: &str,
        request: Request<OutboundBody>,
    ) -> Result<Response<Bytes>, TransportError> {
        let refused = || TransportError::Unreached("the connection was refused".to_owned());
        let services = self.services(host).ok_or_else(refused)?;
        let port = request.uri().port_u16();
        let request = as_received(request).await?;
        let tasks: Arc<dyn Tasks> = Arc::clone(&services.node().environment().tasks);
        let (sender, receiver) = oneshot::channel();
        let serve = async move {
            let response = match port {
                Some(ADMIN_PORT) => services.handle_admin(request).boxed(),
                Some(KV_PORT) => services.handle_kv(request).boxed(),
                _ => services.handle_s3(request).boxed(),
            };
            let (head, body) = response.await.into_parts();
            let body = read_body(body, usize::MAX).await;
            drop(sender.send(body.map(|body| Response::from_parts(head, body))));
        };
        tasks.spawn("HTTP request", serve.boxed()).detach();
        match select(receiver, self.time.sleep(DEFAULT_STALL_TIMEOUT).boxed()).await {
            Either::Left((Ok(response), _)) => response,
            Either::Left(_) => Err(TransportError::BrokenOff("the node crashed".to_owned())),
            Either::Right(_) => Err(TransportError::TooLate(DEFAULT_STALL_TIMEOUT)),
        }
    }
}

/// Returns a request in the form in which an HTTPS listener passes it to a frontend.
pub(crate) async fn as_received(
    request: Request<OutboundBody>,
) -> Result<Request<OutboundBody>, TransportError> {
    let (mut head, body) = request.into_parts();
    let body = read_body(body, usize::MAX).await?;
    if let Some(Ok(host)) = head.uri.authority().map(|it| HeaderValue::try_from(it.as_str())) {
        head.headers.entry(header::HOST).or_insert(host);
    }
    if !body.is_empty() {
        head.headers.entry(header::CONTENT_LENGTH).or_insert(body.len().into());
    }
    head.uri = head.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    head.extensions.clear();
    head.extensions.insert(Caller { address: None, encrypted: true, is_relayed: false });
    Ok(Request::from_parts(head, full_body(body)))
}

/// The connection of a cluster or of a client to the network.
#[derive(Clone)]
pub(super) struct Uplink {
    pub(super) internet: Arc<Internet>,
    /// The cluster's name, or `None` for a client, which reaches every running node.
    pub(super) cluster: Option<&'static str>,
}

impl Connector for Uplink {
    fn outbound(&self, _: Option<&str>) -> Result<Arc<dyn Outbound>, InvalidCa> {
        Ok(Arc::new(self.clone()))
    }
}

#[boxed]
impl Outbound for Uplink {
    async fn send(
        &self,
        request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, TransportError> {
        Ok(self.internet.exchange(self.cluster, request).await?.map(full_body))
    }
}
