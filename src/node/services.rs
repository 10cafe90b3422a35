//! The services that run on top of a started node: its background jobs and its client frontends.
//! They need no socket, so the simulation runs the same wiring as production.

use std::sync::{Arc, OnceLock};

use anyhow::Context;
use axum::body::Body;
use http::{Request, Response};

use quorate_admin::backend::{AdminBackend, AdminToken, TrafficHistory};
use quorate_admin::console::Api;
use quorate_api::s3::Health;
use quorate_macros::boxed;
use quorate_network::client::outbound::{Connector, HyperConnector, OutboundBody, boxed_body};
use quorate_network::http::{Limits, router};
use quorate_sync::bucket_import::Importer;
use quorate_sync::bucket_replication::Replicator;

use super::cluster::peer_readiness::PeerReadiness;
use super::config::Config;
use super::ports::s3_port::S3Port;
use super::process::control::NodeProcess;
use super::process::reloader::Reloader;
use super::process::secrets::Secrets;
use super::start::Node;
use super::vault::VaultClient;

impl Node {
    /// Returns the source of the HTTP clients for targets, origins and other sites.
    pub(super) fn connector(&self) -> Arc<dyn Connector> {
        Arc::clone(
            self.connector.get_or_init(|| {
                Arc::new(HyperConnector::new(Arc::clone(&self.environment().clock)))
            }),
        )
    }
}

/// Applies the settings for healing and range splits, and starts the background jobs that depend on
/// the configuration or connect to other systems.
pub(super) fn start_background_work(config: &Config, node: &Arc<Node>) -> anyhow::Result<()> {
    node.coordinator.context().idleness().set_window(config.repair.maintenance_window);
    node.topology.configure_healing(config.repair.healing());
    node.admin().publish_s3_address(config.s3.listen);
    node.topology.set_split_size(config.index.split_size);
    config.packing.warn_if_too_short(config.store.read_grace, config.repair.purge_lag);
    node.start_packing(config.packing.settings());
    node.start_notifier(config);
    node.start_key_expiry();
    node.workers.start([node.usage_exporter(), node.upgrade_worker()]);
    node.start_importer();
    if let Some(vault) = VaultClient::of(&config.vault, node)? {
        node.workers.start([vault.watcher()]);
        node.catalog.set_kms(vault);
    }
    super::sync::sites::start(node);
    super::sync::deliveries::start(node);
    Ok(())
}

/// The services of a node that has no listeners. Clones share their state.
#[derive(Clone)]
pub struct Services {
    node: Arc<Node>,
    port: Arc<S3Port>,
    admin: Arc<AdminService>,
}

/// The admin API of a node that has no listeners.
struct AdminService {
    backend: Arc<AdminBackend>,
    token: AdminToken,
    /// The router, which the first request builds.
    api: OnceLock<Api>,
}

impl AdminService {
    fn new(node: &Arc<Node>, config: &Config) -> anyhow::Result<Self> {
        let token = config.admin.token.as_ref().context("admin.token is missing")?;
        let (secrets, reloader) = (Secrets::of(config, None)?, Reloader::fixed(config.clone()));
        let peers = Arc::new(PeerReadiness::new(&[], node.environment().clock.monotonic()));
        // Traffic is not sampled, because all nodes of a process share their metrics.
        let traffic = TrafficHistory::default();
        let process = NodeProcess::new(config, node, secrets, reloader, peers, <_>::default())?;
        let backend = process.admin_backend(config, traffic);
        node.peer_queries.answer_with(&backend);
        Ok(Self { backend, token: AdminToken::new(token.reveal()), api: OnceLock::new() })
    }

    fn api(&self) -> &Api {
        self.api
            .get_or_init(|| Api::new(router(Arc::clone(&self.backend).router(self.token.clone()))))
    }
}

impl Services {
    /// Starts the background jobs and the frontends, which reach other systems through `connector`.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid or the node already has a connector.
    pub fn start(
        node: &Arc<Node>,
        config: &Config,
        connector: Arc<dyn Connector>,
    ) -> anyhow::Result<Self> {
        anyhow::ensure!(node.connector.set(connector).is_ok(), "the services are already running");
        start_background_work(config, node)?;
        let federation = super::federation::start(config, node)?;
        let health = Arc::new(RegistryHealth(Arc::clone(node)));
        Ok(Self {
            node: Arc::clone(node),
            port: Arc::new(S3Port::new(node, config, &Limits::default(), health, federation)),
            admin: Arc::new(AdminService::new(node, config)?),
        })
    }

    /// Handles a request to the S3 port.
    pub async fn handle_s3(self, request: Request<OutboundBody>) -> Response<OutboundBody> {
        self.port.handle(request.map(Body::new)).await.map(boxed_body)
    }

    /// Handles a request to the key-value port.
    #[boxed]
    pub async fn handle_kv(self, request: Request<OutboundBody>) -> Response<OutboundBody> {
        self.port.frontends.kv.handle(request.map(Body::new)).await.map(boxed_body)
    }

    /// Handles a request to the admin port.
    pub async fn handle_admin(self, request: Request<OutboundBody>) -> Response<OutboundBody> {
        self.admin.api().call(request.map(Body::new)).await.map(boxed_body)
    }

    /// Returns the node.
    #[must_use]
    pub const fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns the replicator of buckets.
    #[must_use]
    pub fn replicator(&self) -> Option<&Arc<Replicator>> {
        self.node.replicator.get()
    }

    /// Returns the importer of buckets.
    #[must_use]
    pub fn importer(&self) -> Option<&Arc<Importer>> {
        self.node.importer.get()
    }
}

/// The health checks of a node without listeners, which consider only the registry.
struct RegistryHealth(Arc<Node>);

#[boxed]
impl Health for RegistryHealth {
    fn is_ready(&self) -> bool {
        self.0.registry().unready().is_none()
    }

    async fn is_cluster_fit(&self) -> bool {
        self.is_ready()
    }
}
