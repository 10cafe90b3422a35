//! The interface between a node and the supervisor of a server, which runs one node for each disk.
//!
//! The supervisor serves no requests itself. The node that accepts the admin port checks the token,
//! writes the audit log, and calls the supervisor for anything that concerns the whole server.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Method, Request, header};
use serde::{Deserialize, Serialize};

use quorate_admin::admin_api::{AdminError, ErrorKind, ServerDiskChange, ServerReport};
use quorate_admin::console::Api;
use quorate_base::env::blocking;
use quorate_cluster::membership::{GossipConfig, Liveness, PeerState, facts};
use quorate_network::http::SharedPort;

use super::control::NodeProcess;
use crate::config::GeneratedSettings;

/// The number of disks for which a server's gossip interval grows by the default interval.
const DISKS_PER_GOSSIP_STEP: usize = 4;
const GOSSIP_STEPS_MAX: usize = 4;

/// The fitness of a node for clients, from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Fitness {
    /// Only the admin port is open.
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
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeCondition {
    /// The node's fitness.
    pub fitness: Fitness,
    /// The reason why the node is not ready, or an empty string.
    pub reason: String,
}

/// A page of metrics.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum MetricsPage {
    /// The page at `/metrics`.
    Node,
    /// The page at `/metrics/buckets`.
    Buckets,
}

/// A request from a node to its supervisor.
#[derive(Serialize, Deserialize)]
pub enum SupervisorCall {
    /// Returns this page, merged from all nodes.
    Metrics(MetricsPage),
    /// Changes the list of disks.
    ChangeDisk(ServerDiskChange),
    /// Stores these settings on all disks.
    StoreSettings(GeneratedSettings),
    /// Returns once the other stopping nodes have finished their requests, which need this node.
    AwaitOtherNodes,
}

/// The supervisor, as one of its nodes sees it.
pub trait Supervisor: Send + Sync {
    /// Returns the port of the listener with this name, such as `s3.tls`.
    fn port(&self, listener: &str) -> Option<SharedPort>;

    /// Returns the latest state of the disks, which includes the effects of all completed calls.
    fn report(&self) -> ServerReport;

    /// Returns whether the server is still waiting for the first start of its nodes.
    fn is_starting(&self) -> bool;

    /// Sets the function from which the supervisor learns the node's condition.
    fn follow(&self, condition: Box<dyn Fn() -> NodeCondition + Send + Sync>);

    /// Sends a request. The result is empty unless the request describes one.
    fn call(&self, call: SupervisorCall) -> BoxFuture<'_, Result<String, AdminError>>;
}

/// A node's supervisor, if it has one.
#[derive(Clone, Default)]
pub struct Supervision(pub Option<Arc<dyn Supervisor>>);

impl Supervision {
    pub(crate) fn port(&self, listener: &str) -> Option<SharedPort> {
        self.0.as_ref()?.port(listener)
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

    /// Returns the time between gossip rounds, which take most of an idle server's CPU time.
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

    pub(crate) async fn await_other_nodes(&self) {
        if let Some(supervisor) = &self.0 {
            drop(supervisor.call(SupervisorCall::AwaitOtherNodes).await);
        }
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
    /// Starts to report this node's condition. Call this once all listeners are open.
    pub(crate) fn report_to_supervisor(self: &Arc<Self>) {
        let Some(supervisor) = &self.supervision.0 else { return };
        let process = Arc::downgrade(self);
        supervisor.follow(Box::new(move || {
            process.upgrade().map(|process| process.supervised_condition()).unwrap_or_default()
        }));
    }

    fn supervised_condition(&self) -> NodeCondition {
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
        NodeCondition { fitness, reason: reason.unwrap_or_default() }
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
        let wanted = std::path::Path::new(path);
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
        let read = move || GeneratedSettings::read(&directory);
        let settings = blocking(&self.node.environment().tasks, read)
            .await
            .ok_or_else(|| AdminError::new(ErrorKind::Unavailable, "the node is stopping"))?
            .map_err(|error| AdminError::new(ErrorKind::Internal, error.to_string()))?;
        supervisor.call(SupervisorCall::StoreSettings(settings)).await.map(drop)
    }
}
