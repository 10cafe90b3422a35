//! The interface through which the backend sees a running node and its process.
//!
//! The reports and the health checks are inherent methods of `dyn LocalNode`, which dereferences to
//! the node's components. A node thus needs no reference back to itself in order to offer them.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use async_trait::async_trait;

use quorate_access::audit::trace::{TraceQuery, TraceReport};
use quorate_base::env::{Clock, Tasks, Workers};
use quorate_base::types::{ByteCount, DiskId, Medium, NodeId};
use quorate_blob::Blobs;
use quorate_catalog::Catalog;
use quorate_cluster::membership::Membership;
use quorate_cluster::tables::{Coordinator, Level, Repair};
use quorate_network::http::Tls;
use quorate_registry::Registry;
use quorate_sync::bucket_import::migration::LossKind;
use quorate_sync::bucket_import::{ImportError, Importer};
use quorate_sync::bucket_replication::Replicator;
use quorate_sync::events::Notifier;
use quorate_sync::sites::{Placements, Sites};
use quorate_topology::Topology;

use super::stop_evidence::{QueryError, SelfCheck};
use crate::admin_api::{
    ApiResult, LinksReport, MediumUsage, MigrationPlan, NodeReload, ReloadState, ServerDiskChange,
    ServerReport, SetupReport, SetupRequest, StartMigrationRequest,
};
use crate::object_health::ObjectMonitor;

/// The components and settings that a node has from its start.
pub struct NodeParts {
    /// The node's name.
    pub name: String,
    /// Whether the node rejects new data once it reaches its capacity.
    pub capacity_is_limit: bool,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// The executor for background and blocking tasks.
    pub tasks: Arc<dyn Tasks>,
    /// Membership and the layout.
    pub membership: Arc<Membership>,
    /// The registry of buckets and credentials.
    pub registry: Registry,
    /// The catalog of objects and key-value entries.
    pub catalog: Catalog,
    /// The store for extents.
    pub blobs: Blobs,
    /// The coordinator of quorum requests.
    pub coordinator: Coordinator,
    /// Anti-entropy repair.
    pub repair: Arc<Repair>,
    /// Membership changes and rebalancing.
    pub topology: Topology,
    /// The monitor that counts degraded, unreadable and lost objects.
    pub object_monitor: Arc<ObjectMonitor>,
}

/// A running node: its components, the services that it starts later, and its own measurements.
#[async_trait]
pub trait LocalNode: Send + Sync + 'static {
    /// Returns the components.
    fn parts(&self) -> &NodeParts;

    /// Returns the background workers.
    fn workers(&self) -> &Workers;

    /// Returns the TLS certificate, once the HTTPS listeners are open.
    fn certificate(&self) -> Option<&Tls>;

    /// Returns the importer of buckets, once it has started.
    fn importer(&self) -> Option<&Arc<Importer>>;

    /// Returns whether a takeover keeps clients out.
    fn awaits_take_over(&self) -> bool;

    /// Returns the replicator of buckets, once it has started.
    fn replicator(&self) -> Option<&Arc<Replicator>>;

    /// Returns the sender of event notifications, once it has started.
    fn notifier(&self) -> Option<&Notifier>;

    /// Returns the handle on the sites, once it exists.
    fn started_sites(&self) -> Option<&Sites>;

    /// Returns the data plane of sites, once it exists.
    fn started_placements(&self) -> Option<&Arc<Placements>>;

    /// Returns the disks of this node's server, if the node has a supervisor.
    fn server_report(&self) -> Option<ServerReport>;

    /// Returns the feature revision that this node announces.
    fn announced_revision(&self) -> u32;

    /// Returns the reason why this node cannot store anything, if that reason is a hung disk.
    fn hang_reason(&self) -> Option<String>;

    /// Describes the problem of a data disk that is hung or slow.
    fn stall_of(&self, disk: DiskId) -> Option<String>;

    /// Returns this node's capacity.
    fn capacity(&self) -> ByteCount;

    /// Returns the usage of each medium on this node.
    fn media_usage(&self) -> [MediumUsage; Medium::ALL.len()];

    /// Publishes the current state of the disks.
    fn refresh_disk_state(&self);

    /// Makes `node` test its disks and links.
    async fn check_member(&self, node: NodeId) -> Result<SelfCheck, QueryError>;

    /// Collects the state of the links between all nodes.
    async fn link_matrix(&self) -> LinksReport;

    /// Starts or continues a migration, unless it would drop something without consent.
    async fn start_migration(
        &self,
        request: StartMigrationRequest,
    ) -> Result<MigrationPlan, ImportError>;

    /// Records the settings and identities that the source of the migration has changed.
    async fn compare_migrated_settings(&self, accepted: &[LossKind]) -> Result<(), ImportError>;

    /// Applies or previews a setup file. A new bucket that declares no level gets `default_level`.
    async fn apply_setup(
        &self,
        request: SetupRequest,
        default_level: Level,
    ) -> ApiResult<SetupReport>;

    /// Describes the values of setup files and variables that starting nodes have skipped, and that
    /// the cluster still lacks.
    fn skipped_setup(&self) -> Vec<String>;

    /// Returns the setup file that describes an account.
    fn export_setup(&self, account: Option<&str>) -> ApiResult<String>;

    /// Polls a trace session on all members.
    async fn poll_trace(&self, query: &TraceQuery) -> ApiResult<TraceReport>;
}

impl Deref for dyn LocalNode {
    type Target = NodeParts;

    fn deref(&self) -> &NodeParts {
        self.parts()
    }
}

/// The process that runs a node: its readiness, its configuration, its secrets and its supervisor.
#[async_trait]
pub trait ProcessControl: Send + Sync + 'static {
    /// Returns the reason why the node is not ready for clients, if there is one.
    fn unready_reason(&self) -> Option<String>;

    /// Returns the settings that are in effect, without secrets.
    fn effective_settings(&self) -> BTreeMap<String, String>;

    /// Returns whether a reload applies a change of `key`.
    fn is_reloadable(&self, key: &str) -> bool;

    /// Returns the state of reloading.
    fn reload_state(&self) -> ReloadState;

    /// Validates the configuration and the certificate without applying them. This method blocks.
    fn check_configuration(&self) -> Result<(), String>;

    /// Applies the configuration and the certificate. This method blocks.
    fn reload(&self) -> Result<NodeReload, String>;

    /// Returns the access key ID of the root credential that the previous secret yields.
    fn previous_root_key(&self) -> Option<String>;

    /// Returns whether the data directory stores the previous cluster secret.
    async fn stores_previous_secret(&self) -> ApiResult<bool>;

    /// Stores a new cluster secret in the data directory.
    async fn generate_secret(&self) -> ApiResult<()>;

    /// Removes the previous cluster secret from the data directory, and returns whether it was there.
    async fn remove_previous_secret(&self) -> ApiResult<bool>;

    /// Copies the generated secrets in the data directory to the server's other disks.
    async fn share_generated_settings(&self) -> ApiResult<()>;

    /// Makes all nodes of this node's server accept their common system clock.
    async fn share_time_confirmation(&self) -> ApiResult<()>;

    /// Returns whether this node's supervisor runs the node called `name`.
    fn supervisor_runs(&self, name: &str) -> bool;

    /// Returns the disks of this node's server, or an error if the node has no supervisor.
    fn server_report(&self) -> ApiResult<ServerReport>;

    /// Changes the list of the server's disks.
    async fn change_server_disk(&self, change: ServerDiskChange) -> ApiResult<ServerReport>;
}
