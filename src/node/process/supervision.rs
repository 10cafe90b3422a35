//! The interface between a node and the server that runs it, with one node for each disk.
//!
//! The node that receives the requests of the admin port checks the token, writes the audit log, and
//! calls the server for anything that concerns all disks.

use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Method, Request, header};
use tokio::sync::watch;

use quorate_admin::admin_api::{AdminError, ErrorKind, ServerDiskChange, ServerReport};
use quorate_admin::console::Api;
use quorate_base::env::blocking;
use quorate_cluster::membership::{GossipConfig, Liveness, PeerState, facts};

use super::control::NodeProcess;
use crate::config::{Config, GeneratedSettings};
use crate::server::{Gateway, SharedResources};
use crate::storage::sizes::max_concurrent_bodies;

/// The number of disks for which a server's gossip interval grows by the default interval.
const DISKS_PER_GOSSIP_STEP: usize = 4;
const GOSSIP_STEPS_MAX: usize = 4;

/// The fitness of a node for clients, from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// The node serves no requests yet.
    #[default]
    Starting,
    /// The node is not a member.
    Waiting,
    /// The disk does not respond.
    Hung,
    /// The disk has stopped after an error.
    Failed,
    /// The node is unready for a reason other than its disk.
    Unready,
    /// The node is ready, but is being rebuilt or removed.
    Changing,
    /// The node is ready.
    Ready,
}

/// The state that a node reports to its supervisor.
#[derive(Clone, Debug, Default)]
pub struct NodeCondition {
    /// The node's fitness.
    pub fitness: Fitness,
    /// The reason why the node is not ready, or an empty string.
    pub reason: String,
    /// The number of the oldest commit that has not reached the disk.
    pub pending_commit: Option<u64>,
}

/// A page of metrics.
#[derive(Clone, Copy, Debug)]
pub enum MetricsPage {
    /// The page at `/metrics`.
    Node,
    /// The page at `/metrics/buckets`.
    Buckets,
}

/// A request from a node to its supervisor.
pub enum SupervisorCall {
    /// Returns this page, merged from all nodes.
    Metrics(MetricsPage),
    /// Changes the list of disks.
    ChangeDisk(ServerDiskChange),
    /// Stores these settings on all disks.
    StoreSettings(GeneratedSettings),
    /// Makes all nodes take the system clock as the time, because an operator vouches for it.
    AcceptSystemClock,
}

/// The steps in the life of a node, as it reports them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// The disk has not completed a write yet.
    #[default]
    Probing,
    /// The node recovers its state.
    Starting,
    /// The node has offered its gateway.
    Serving,
    /// The drain of a stopping node is over.
    Drained,
    /// The request logs of a stopping node have been delivered.
    Flushed,
    /// The node accepts no further requests, and ends after its last one.
    Withdrawn,
}

/// The steps of a server's shutdown, which all of its nodes take together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopStep {
    /// The server is not stopping.
    #[default]
    None,
    /// The nodes still serve, but report that they are unready.
    Drain,
    /// The drain ends early.
    EndDrain,
    /// The last request has ended.
    FlushLogs,
    /// No node needs the others any longer.
    Close,
}

/// The orders of a server to one of its nodes.
#[derive(Clone, Debug, Default)]
pub struct Orders {
    /// The step that the shutdown has reached.
    pub stop: StopStep,
    /// The reason why the node must give up its disk, and end after its last request.
    pub lost_disk: Option<String>,
    /// The number of reloads that were requested.
    pub reloads: u64,
}

/// The server, as one of its nodes sees it.
pub trait Supervisor: Send + Sync {
    /// Returns the resources that all nodes of the server share.
    fn shared(&self) -> &SharedResources;

    /// Returns the latest state of the disks, which includes the effects of all completed calls.
    fn report(&self) -> ServerReport;

    /// Returns whether the server is still waiting for the first start of its nodes.
    fn is_starting(&self) -> bool;

    /// Returns the orders for this node.
    fn orders(&self) -> watch::Receiver<Orders>;

    /// Reports that the node has started, and can serve requests through `gateway`.
    fn offer(&self, gateway: Weak<Gateway>);

    /// Reports any other step of the node.
    fn report_progress(&self, progress: Progress);

    /// Keeps a store of the node open until nothing else refers to it. The next node of the disk
    /// starts only after all stores have been closed.
    fn hold(&self, storage: Arc<dyn Send + Sync>);

    /// Sends a request. The result is empty unless the request describes one.
    fn call(&self, call: SupervisorCall) -> BoxFuture<'_, Result<String, AdminError>>;
}

/// A node's supervisor, if it has one.
#[derive(Clone, Default)]
pub struct Supervision(pub Option<Arc<dyn Supervisor>>);

impl Supervision {
    pub(crate) fn shared(&self) -> Option<&SharedResources> {
        Some(self.0.as_ref()?.shared())
    }

    /// Returns the number of streamed uploads that the whole process admits.
    pub(crate) fn bodies_max(&self, config: &Config) -> usize {
        self.shared().map_or_else(|| max_concurrent_bodies(config), |shared| shared.bodies_max)
    }

    /// Shares a store that the node has opened with its server, if it has one.
    pub(crate) fn hold<T: Send + Sync + 'static>(&self, storage: T) -> Arc<T> {
        let storage = Arc::new(storage);
        self.0.iter().for_each(|supervisor| supervisor.hold(Arc::clone(&storage) as _));
        storage
    }

    fn require(&self) -> Result<&dyn Supervisor, AdminError> {
        self.0.as_deref().ok_or_else(|| {
            let message = "this node was not started as a server with several disks";
            AdminError::new(ErrorKind::NotFound, message).next("quorate disk list")
        })
    }

    pub(crate) fn report(&self) -> Result<ServerReport, AdminError> {
        Ok(self.require()?.report())
    }

    /// Returns the time between gossip rounds, whose messages grow with the number of disks.
    pub(crate) fn gossip_interval(&self) -> Duration {
        let disks = self.report().map_or(1, |report| report.disks.len());
        let steps = disks.div_ceil(DISKS_PER_GOSSIP_STEP).clamp(1, GOSSIP_STEPS_MAX);
        GossipConfig::INTERVAL * steps as u32
    }

    /// Returns whether the supervisor runs the node called `name`.
    pub(crate) fn runs(&self, name: &str) -> bool {
        self.report().is_ok_and(|report| report.disks.iter().any(|disk| disk.node == name))
    }

    /// Returns whether a node that does not stop with this node is up. `peers` includes this node.
    pub(crate) fn has_live_peer(&self, peers: &[PeerState]) -> bool {
        let mut up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
        match self.0 {
            None => up.count() > 1,
            Some(_) => up.any(|it| it.facts.get(facts::NAME).is_some_and(|name| !self.runs(name))),
        }
    }

    pub(crate) fn unready_reason(&self) -> Option<String> {
        let is_starting = self.0.as_ref()?.is_starting();
        is_starting.then(|| "other disks of this server are still starting".to_owned())
    }

    /// Makes the metrics pages of `admin` cover the whole server.
    pub(crate) fn with_server_metrics(&self, admin: Api) -> Api {
        let Some(supervisor) = self.0.clone() else { return admin };
        // A scrape needs no token, so only one at a time may occupy the nodes.
        let turn = Arc::new(tokio::sync::Mutex::new(()));
        Api::new(move |request: Request<Body>| {
            let page = match request.uri().path() {
                "/metrics" if request.method() == Method::GET => MetricsPage::Node,
                "/metrics/buckets" if request.method() == Method::GET => MetricsPage::Buckets,
                _ => return admin.call(request),
            };
            let (own, supervisor, turn) =
                (admin.call(request), Arc::clone(&supervisor), Arc::clone(&turn));
            async move {
                let _turn = turn.lock().await;
                // The node's own handler checks the token and sets the headers.
                let mut response = own.await;
                if !response.status().is_success() {
                    return response;
                }
                response.headers_mut().remove(header::CONTENT_LENGTH);
                match supervisor.call(SupervisorCall::Metrics(page)).await {
                    Ok(text) => response.map(|_| Body::from(text)),
                    Err(error) => error.into_response(),
                }
            }
            .boxed()
        })
    }
}

impl NodeProcess {
    pub(crate) fn supervised_condition(&self) -> NodeCondition {
        let (node, reason) = (&self.node, self.own_unready_reason());
        let (layout, id) = (node.membership.holder().current(), node.coordinator.context().node);
        let is_changing = layout.is_some_and(|layout| layout.target().member(id).is_none())
            || node.coordinator.replica().local_status().rebuilt.is_under_way();
        let fitness = match &reason {
            None if is_changing => Fitness::Changing,
            None => Fitness::Ready,
            Some(_) if self.node.admin().non_member_reason().is_some() => Fitness::Waiting,
            Some(_) if node.admin().stopped_disk().is_some() => Fitness::Failed,
            Some(_) if node.hang_reason().is_some() => Fitness::Hung,
            Some(_) => Fitness::Unready,
        };
        let pending_commit = node.coordinator.replica().rows().oldest_pending();
        NodeCondition { fitness, reason: reason.unwrap_or_default(), pending_commit }
    }

    pub(crate) async fn change_supervised_disk(
        &self,
        change: ServerDiskChange,
    ) -> Result<ServerReport, AdminError> {
        let supervisor = self.supervision.require()?;
        if let ServerDiskChange::Forget(path) = &change {
            self.reject_member_disk(&supervisor.report(), path)?;
        }
        supervisor.call(SupervisorCall::ChangeDisk(change)).await?;
        Ok(supervisor.report())
    }

    /// Fails if the cluster may still count on the data of the disk at `path`.
    fn reject_member_disk(&self, report: &ServerReport, path: &str) -> Result<(), AdminError> {
        let wanted = crate::drive_of(std::path::Path::new(path));
        let disk = report.disks.iter().find(|disk| std::path::Path::new(&disk.path) == wanted);
        let Some(disk) = disk else { return Ok(()) };
        let (layout, names) = (self.node.admin().current_layout()?, self.node.admin().names());
        if layout.members().iter().all(|member| names.get(&member.node) != Some(&disk.node)) {
            return Ok(());
        }
        let message = format!("cannot forget '{path}': {} is a member of the cluster", disk.node);
        let next = format!("quorate disk retire {path} --wait");
        Err(AdminError::new(ErrorKind::Conflict, message).next(next))
    }

    /// Copies the generated secrets in this node's data directory to the server's other disks.
    pub(crate) async fn copy_generated_settings(&self) -> Result<(), AdminError> {
        let Some(supervisor) = &self.supervision.0 else { return Ok(()) };
        let directory = self.secrets.data_dir.clone();
        let read = move || GeneratedSettings::read_existing(&directory);
        let settings = blocking(&self.node.environment().tasks, read)
            .await
            .ok_or_else(|| AdminError::new(ErrorKind::Unavailable, "the node is stopping"))?
            .map_err(|error| AdminError::new(ErrorKind::Internal, error.to_string()))?;
        supervisor.call(SupervisorCall::StoreSettings(settings)).await.map(drop)
    }
}
