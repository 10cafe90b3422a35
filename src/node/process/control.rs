//! The state of the process that runs a node, and the operations on it that the admin API offers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_admin::admin_api::{
    AdminError, ApiResult, ErrorKind, NodeReload, ReloadState, ServerDiskChange, ServerReport,
};
use quorate_admin::backend::{AdminBackend, ProcessControl, RedundancyRisk, TrafficHistory};
use quorate_base::env::{Monotonic, blocking};
use quorate_base::ring::PartitionCount;
use quorate_cluster::tables::Level;
use quorate_macros::boxed;

use super::drain::Drain;
use super::reloader::{Reloader, is_reloadable};
use super::secrets::Secrets;
use super::supervision::{Supervision, SupervisorCall};
use crate::cluster::peer_readiness::PeerReadiness;
use crate::config::{Config, GeneratedSettings, GeneratedSettingsError};
use crate::ports::certificates;
use crate::start::Node;

/// Returns whether the operator has accepted disks that provide no redundancy.
pub(crate) const fn redundancy_risk(config: &Config) -> RedundancyRisk {
    if config.node.accept_no_redundancy {
        RedundancyRisk::Accepted
    } else {
        RedundancyRisk::Reported
    }
}

/// A started node, with the state that only its process knows.
pub(crate) struct NodeProcess {
    pub(crate) node: Arc<Node>,
    pub(crate) partitions: PartitionCount,
    pub(crate) default_level: Level,
    /// Whether the node has finished creating the root credential and the initial buckets, or has
    /// stopped waiting for them.
    pub(crate) is_provisioned: AtomicBool,
    /// Whether the node has a setup file that it has not applied yet.
    pub(crate) awaits_setup: AtomicBool,
    pub(crate) started: Monotonic,
    pub(crate) secrets: Secrets,
    pub(crate) reloader: Arc<Reloader>,
    pub(crate) peers: Arc<PeerReadiness>,
    pub(crate) drain: Drain,
    pub(crate) supervision: Supervision,
}

impl NodeProcess {
    pub(crate) fn new(
        config: &Config,
        node: &Arc<Node>,
        secrets: Secrets,
        reloader: Arc<Reloader>,
        peers: Arc<PeerReadiness>,
        supervision: Supervision,
    ) -> anyhow::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            node: Arc::clone(node),
            partitions: PartitionCount::new(config.cluster.partitions)?,
            default_level: config.s3.default_level,
            is_provisioned: AtomicBool::new(false),
            awaits_setup: AtomicBool::new(false),
            started: node.environment().clock.monotonic(),
            secrets,
            reloader,
            peers,
            drain: Drain::new(),
            supervision,
        }))
    }

    /// Creates the backend of the admin API.
    pub(crate) fn admin_backend(
        self: &Arc<Self>,
        config: &Config,
        traffic: TrafficHistory,
    ) -> Arc<AdminBackend> {
        let own = config.peer.advertise.as_ref();
        Arc::new(AdminBackend {
            node: self.node.shared_admin(),
            process: Arc::clone(self) as Arc<dyn ProcessControl>,
            sites: self.node.sites().clone(),
            placements: Arc::clone(self.node.placements()),
            partitions: self.partitions,
            default_level: self.default_level,
            other_peer_count: config.cluster.peers.iter().filter(|it| Some(*it) != own).count(),
            redundancy_risk: redundancy_risk(config),
            traffic,
            stop_cache: <_>::default(),
        })
    }

    /// Runs `work`, which accesses the secrets in the data directory, on a blocking thread.
    async fn with_stored_secrets<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Secrets) -> Result<T, GeneratedSettingsError> + Send + 'static,
    ) -> Result<T, AdminError> {
        let secrets = self.secrets.clone();
        match blocking(&self.node.environment().tasks, move || work(&secrets)).await {
            Some(Ok(value)) => Ok(value),
            Some(Err(
                error @ (GeneratedSettingsError::File { .. }
                | GeneratedSettingsError::Damaged { .. }),
            )) => Err(AdminError::new(ErrorKind::Internal, error.to_string())),
            Some(Err(error)) => Err(AdminError::new(ErrorKind::Conflict, error.to_string())),
            None => Err(AdminError::new(ErrorKind::Unavailable, "the node is stopping")),
        }
    }
}

#[boxed]
impl ProcessControl for NodeProcess {
    fn unready_reason(&self) -> Option<String> {
        self.own_unready_reason().or_else(|| self.supervision.unready_reason())
    }

    fn effective_settings(&self) -> BTreeMap<String, String> {
        self.reloader.effective_values()
    }

    fn is_reloadable(&self, key: &str) -> bool {
        is_reloadable(key)
    }

    fn reload_state(&self) -> ReloadState {
        self.reloader.state(self.node.settings.name.clone())
    }

    fn check_configuration(&self) -> Result<(), String> {
        self.reloader.check()?;
        if self.node.certificate.get().is_some() {
            certificates::read(&self.reloader.initial).map_err(|error| format!("{error:#}"))?;
        }
        Ok(())
    }

    fn reload(&self) -> Result<NodeReload, String> {
        let (reloaded, certificate) = (self.reloader.reload()?, self.node.certificate.get());
        let certificate_changed =
            certificate.is_some_and(|it| certificates::renew(&self.reloader.initial, it));
        Ok(NodeReload { certificate_changed, ..reloaded })
    }

    fn previous_root_key(&self) -> Option<String> {
        self.secrets.previous_root.as_ref().map(|root| root.access_key_id.clone())
    }

    async fn stores_previous_secret(&self) -> ApiResult<bool> {
        self.with_stored_secrets(|secrets| match &secrets.previous {
            Some(previous) => GeneratedSettings::stores(&secrets.data_dir, previous),
            None => Ok(false),
        })
        .await
    }

    async fn generate_secret(&self) -> ApiResult<()> {
        let entropy = Arc::clone(&self.node.environment().entropy);
        let generate = move |it: &Secrets| {
            GeneratedSettings::replace_secret(&it.data_dir, &it.current, &*entropy)
        };
        self.with_stored_secrets(generate).await
    }

    async fn remove_previous_secret(&self) -> ApiResult<bool> {
        self.with_stored_secrets(|secrets| match &secrets.previous {
            Some(previous) => GeneratedSettings::remove_secret(&secrets.data_dir, previous),
            None => Ok(false),
        })
        .await
    }

    async fn share_generated_settings(&self) -> ApiResult<()> {
        self.copy_generated_settings().await
    }

    async fn share_time_confirmation(&self) -> ApiResult<()> {
        let Some(supervisor) = &self.supervision.0 else { return Ok(()) };
        supervisor.call(SupervisorCall::AcceptSystemClock).await.map(drop)
    }

    fn supervisor_runs(&self, name: &str) -> bool {
        self.supervision.runs(name)
    }

    fn server_report(&self) -> ApiResult<ServerReport> {
        self.supervision.report()
    }

    async fn change_server_disk(&self, change: ServerDiskChange) -> ApiResult<ServerReport> {
        self.change_supervised_disk(change).await
    }
}
