//! The view of a node that the admin backend gets, and the reports that a node offers through it.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_access::audit::trace::{TraceQuery, TraceReport};
use quorate_admin::admin_api::{
    ApiResult, ClusterStatus, Finding, LinksReport, MediumUsage, MigrationPlan, ServerReport,
    SetupReport, SetupRequest, StartMigrationRequest, StopReport,
};
use quorate_admin::backend::{LocalNode, NodeParts, QueryError, SelfCheck};
use quorate_base::env::Workers;
use quorate_base::types::{ByteCount, DiskId, Medium, NodeId};
use quorate_cluster::membership::PeerState;
use quorate_cluster::tables::{Level, ReplicationError};
use quorate_macros::boxed;
use quorate_network::http::Tls;
use quorate_setup::Setup;
use quorate_sync::bucket_import::migration::LossKind;
use quorate_sync::bucket_import::{ImportError, Importer};
use quorate_sync::bucket_replication::Replicator;
use quorate_sync::events::Notifier;
use quorate_sync::sites::{Placements, Sites};

use super::links::service::LinkQuery;
use super::start::Node;

impl Node {
    /// Returns the reports and the health checks of this node.
    pub(crate) fn admin(&self) -> &dyn LocalNode {
        self
    }

    /// Returns a shared handle on the reports and the health checks, for a worker or a backend.
    pub(crate) fn shared_admin(self: &Arc<Self>) -> Arc<dyn LocalNode> {
        Arc::clone(self) as Arc<dyn LocalNode>
    }

    /// Returns the components with which setup files are applied.
    pub(crate) fn setup(&self) -> Setup<'_> {
        Setup { catalog: &self.catalog, placements: self.placements.get().map(|it| &**it) }
    }

    /// Returns all nodes that gossip lists. Nodes that are still starting are marked as down.
    pub(crate) fn peers(&self) -> Vec<PeerState> {
        self.admin().peers()
    }

    /// Returns the cluster status that `quorate status` shows.
    #[boxed]
    pub async fn status(&self, default_level: Level) -> ClusterStatus {
        self.admin().status(default_level).await
    }

    /// Returns the findings about storage classes and media.
    #[must_use]
    pub fn media_findings(&self, peers: &[PeerState]) -> Vec<Finding> {
        self.admin().media_findings(peers)
    }

    /// Checks whether all buckets except the `ignored` ones stay available if `nodes` stop now.
    ///
    /// # Errors
    /// Returns an error if the cluster is not initialized, or if local storage fails.
    #[boxed]
    pub async fn ok_to_stop(
        &self,
        nodes: &BTreeSet<NodeId>,
        ignored: &[String],
    ) -> Result<StopReport, ReplicationError> {
        self.admin().ok_to_stop(nodes, ignored).await
    }
}

#[boxed]
impl LocalNode for Node {
    fn parts(&self) -> &NodeParts {
        &self.parts
    }

    fn workers(&self) -> &Workers {
        &self.workers
    }

    fn certificate(&self) -> Option<&Tls> {
        self.certificate.get()
    }

    fn importer(&self) -> Option<&Arc<Importer>> {
        self.importer.get()
    }

    fn awaits_take_over(&self) -> bool {
        self.awaits_take_over.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn replicator(&self) -> Option<&Arc<Replicator>> {
        self.replicator.get()
    }

    fn notifier(&self) -> Option<&Notifier> {
        self.notifier.get()
    }

    fn started_sites(&self) -> Option<&Sites> {
        self.sites.get()
    }

    fn started_placements(&self) -> Option<&Arc<Placements>> {
        self.placements.get()
    }

    fn server_report(&self) -> Option<ServerReport> {
        self.supervision.get()?.report().ok()
    }

    fn announced_revision(&self) -> u32 {
        self.revision.announced()
    }

    fn hang_reason(&self) -> Option<String> {
        Self::hang_reason(self)
    }

    fn stall_of(&self, disk: DiskId) -> Option<String> {
        Self::stall_of(self, disk)
    }

    fn capacity(&self) -> ByteCount {
        Self::capacity(self)
    }

    fn media_usage(&self) -> [MediumUsage; Medium::ALL.len()] {
        Self::media_usage(self)
    }

    fn refresh_disk_state(&self) {
        Self::refresh_disk_state(self);
    }

    async fn check_member(&self, node: NodeId) -> Result<SelfCheck, QueryError> {
        self.query_links(node, LinkQuery::Check).await
    }

    async fn link_matrix(&self) -> LinksReport {
        self.links_report().await
    }

    async fn start_migration(
        &self,
        request: StartMigrationRequest,
    ) -> Result<MigrationPlan, ImportError> {
        self.migrator()?.migrate(request).await
    }

    async fn compare_migrated_settings(&self, accepted: &[LossKind]) -> Result<(), ImportError> {
        self.migrator()?.compare_settings(accepted).await
    }

    async fn apply_setup(
        &self,
        request: SetupRequest,
        default_level: Level,
    ) -> ApiResult<SetupReport> {
        Ok(self.setup().apply_request(request, default_level).await?)
    }

    fn skipped_setup(&self) -> Vec<String> {
        self.setup().skipped()
    }

    fn export_setup(&self, account: Option<&str>) -> ApiResult<String> {
        Ok(self.setup().export(account)?)
    }

    async fn poll_trace(&self, query: &TraceQuery) -> ApiResult<TraceReport> {
        self.trace(query).await
    }
}
