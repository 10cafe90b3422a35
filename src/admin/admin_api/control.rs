//! The interface between the admin API and the node that serves it.

use std::sync::Arc;

use async_trait::async_trait;

use quorate_base::env::UnixMillis;
use quorate_registry::Registry;
use quorate_registry::settings::{AccessLogging, Website};
use quorate_sync::bucket_replication::Replicator;
use quorate_topology::{HealingReport, LayoutInfo, PlanPreview, StageRequest, Transfers};

use super::api::{
    BucketInfo, BytesReport, CreateBucketRequest, CreateKeyRequest, GrantRequest, HistoryQuery,
    HistoryReport, InitReport, InitRequest, KeyCreated, KeyInfo, LocateQuery, SetBucketRequest,
    SetKeyRequest,
};
use super::charts::TrafficReport;
use super::disks::{DiskChange, DisksReport};
use super::encryption::{
    EncryptionChange, EncryptionReport, KeyUsageQuery, KeyUsageReport, RetireReport, RetireRequest,
    RewrapReport, RewrapRequest,
};
use super::error::{AdminError, ErrorKind};
use super::iam_import::{IamImportReport, IamImportRequest};
use super::layout::LayoutChange;
use super::model::{ClusterStatus, HintsReport, Location, RingReport};
use super::nodes::MaintenanceRequest;
use super::object_health::{LossAction, LossReport, ObjectList, ObjectListQuery};
use super::ranges::{BucketRedundancy, PartitionMap};
use super::rate_limits::RateLimitControl;
use super::rebuild::RebuildApproval;
use super::repair::{RepairReport, RepairRequest};
use super::secret::{SecretChange, SecretReport};
use super::targets::TargetControl;
use super::workers::WorkersReport;

/// The administrative operations of a cluster. The backend implements this trait, and the HTTP
/// handlers call it.
///
/// Do not add methods to this trait. A handler that needs more of the node belongs in
/// `backend/routes.rs`, where it has direct access to the node.
#[async_trait]
pub trait ClusterControl: Send + Sync + 'static {
    /// Waits for the expected number of nodes and creates layout version 1. Returns once all of
    /// those nodes have stored the layout durably. If a layout with that many nodes already exists,
    /// returns the existing layout.
    async fn init(&self, request: InitRequest) -> Result<InitReport, AdminError>;

    /// Returns this node's view of the cluster. The call also works before `init` and never waits
    /// long.
    async fn status(&self) -> Result<ClusterStatus, AdminError>;

    /// Returns the reason why this node cannot serve requests, or `None` if it is ready.
    fn unready(&self) -> Option<String>;

    /// Returns each node's share of the ring.
    async fn ring(&self) -> Result<RingReport, AdminError>;

    /// Returns the replicas of each partition and range, and the time since they were verified in sync.
    async fn partitions(&self) -> Result<PartitionMap, AdminError>;

    /// Stages a doubling of the ring partitions.
    async fn stage_doubling(&self) -> Result<LayoutInfo, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this node cannot double the partitions"))
    }

    /// Returns the current redundancy of the bucket with this name.
    fn bucket_redundancy(&self, _name: &str) -> Option<BucketRedundancy> {
        None
    }

    /// Returns the usage of the key-value API in the bucket with this name.
    async fn bucket_values(
        &self,
        _name: &str,
    ) -> Option<quorate_registry::settings::StorageAmount> {
        None
    }

    /// Returns the operations on rate limits, or `None` if this node does not support them.
    fn rate_limits(&self) -> Option<&dyn RateLimitControl> {
        None
    }

    /// Returns the component that imports buckets, or `None` if this node has none.
    fn importer(&self) -> Option<std::sync::Arc<quorate_sync::bucket_import::Importer>> {
        None
    }

    /// Returns the replicator, or `None` if this node does not support bucket replication.
    fn replicator(&self) -> Option<&Arc<Replicator>> {
        None
    }

    /// Returns the operations on targets, or `None` if this node does not support them.
    fn targets(&self) -> Option<&dyn TargetControl> {
        None
    }

    /// Returns the server access logging setting of the bucket with this name.
    fn bucket_logging(&self, _name: &str) -> Option<AccessLogging> {
        None
    }

    /// Returns the website configuration of the bucket with this name.
    fn bucket_website(&self, _name: &str) -> Option<Website> {
        None
    }

    /// Returns client request statistics for the last hour.
    fn traffic(&self) -> TrafficReport;

    /// Returns the members, the staged changes and the recent plans.
    async fn layout(&self) -> Result<LayoutInfo, AdminError>;

    /// Stages, clears, commits or cancels membership changes.
    async fn change_layout(&self, change: LayoutChange) -> Result<LayoutInfo, AdminError>;

    /// Previews a commit of the staged changes and of `more`, or without `more` a cancellation.
    async fn plan(&self, more: Option<StageRequest>) -> Result<PlanPreview, AdminError>;

    /// Changes the maintenance period of the named member, if one is given, and returns the members
    /// with their self-healing state.
    async fn nodes(
        &self,
        _change: Option<(&str, MaintenanceRequest)>,
    ) -> Result<HealingReport, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this node does not support self-healing"))
    }

    /// Returns each node's progress on the running plan.
    async fn transfers(&self) -> Result<Transfers, AdminError>;

    /// Returns the hints that nodes store for replicas that were unreachable.
    async fn hints(&self) -> Result<HintsReport, AdminError>;

    /// Applies `change`, if given, and returns this node's disks.
    async fn disks(&self, change: Option<DiskChange>) -> Result<DisksReport, AdminError>;

    /// Returns the state of this node's background workers.
    fn workers(&self) -> WorkersReport;

    /// Returns the replicas of a key and the version that each one stores.
    async fn locate(&self, query: LocateQuery) -> Result<Location, AdminError>;

    /// Sends `request`, if given, to every node that is up, and returns the repair status.
    async fn repair(&self, request: Option<RepairRequest>) -> Result<RepairReport, AdminError>;

    /// Creates a bucket.
    async fn create_bucket(&self, request: CreateBucketRequest) -> Result<BucketInfo, AdminError>;

    /// Returns all buckets, sorted by name.
    async fn buckets(&self) -> Result<Vec<BucketInfo>, AdminError>;

    /// Returns the bucket with this name.
    async fn bucket(&self, name: &str) -> Result<BucketInfo, AdminError>;

    /// Changes a bucket's consistency level, default storage class or quota.
    async fn set_bucket(
        &self,
        name: &str,
        request: SetBucketRequest,
    ) -> Result<BucketInfo, AdminError>;

    /// Changes a credential's permissions on a bucket that it does not own.
    async fn change_grant(
        &self,
        name: &str,
        request: GrantRequest,
    ) -> Result<BucketInfo, AdminError>;

    /// Returns the encoding and location of an object's data.
    async fn bytes(&self, query: HistoryQuery) -> Result<BytesReport, AdminError>;

    /// Lists one page of the objects that are not at full redundancy.
    async fn objects_at_risk(&self, _query: ObjectListQuery) -> Result<ObjectList, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this server does not check object health"))
    }

    /// Reports or acknowledges lost data.
    async fn losses(&self, _action: LossAction) -> Result<LossReport, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this server does not record lost data"))
    }

    /// Returns the current write of a key and the writes that lost a conflict.
    async fn history(&self, query: HistoryQuery) -> Result<HistoryReport, AdminError>;

    /// Deletes an empty bucket.
    async fn delete_bucket(&self, name: &str) -> Result<(), AdminError>;

    /// Applies `change`, if given, and returns the encryption settings and keys.
    async fn encryption(
        &self,
        change: Option<EncryptionChange>,
    ) -> Result<EncryptionReport, AdminError>;

    /// Rewraps the data keys of one page of a bucket's records under the newest key generations.
    async fn rewrap(&self, request: RewrapRequest) -> Result<RewrapReport, AdminError>;

    /// Allows the member with this name or ID to be rebuilt if it starts with an empty data
    /// directory.
    ///
    /// # Errors
    /// Returns an error if the member does not exist or is running.
    fn approve_rebuild(&self, name: &str) -> Result<RebuildApproval, AdminError> {
        let message = format!("cannot rebuild {name}: this node does not support the operation");
        Err(AdminError::new(ErrorKind::NotFound, message))
    }

    /// Counts the records that depend on each key generation.
    async fn key_usage(&self, _query: KeyUsageQuery) -> Result<KeyUsageReport, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this server does not count key usage"))
    }

    /// Deletes a key generation, unless records depend on it.
    async fn retire(&self, _request: RetireRequest) -> Result<RetireReport, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this server does not retire key generations"))
    }

    /// Applies a step of a cluster secret rotation, if one is given, and reports the secrets of all
    /// members.
    async fn secret(&self, _change: Option<SecretChange>) -> Result<SecretReport, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this node does not support secret rotation"))
    }

    /// Returns the registry that stores the identities of all accounts, and the current time.
    ///
    /// # Errors
    /// Returns an error if this node cannot decrypt the registry.
    fn identity_registry(&self) -> Result<(Registry, UnixMillis), AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this node does not support users and roles"))
    }

    /// Returns the data plane of sites, or `None` if this node does not support them.
    fn placements(&self) -> Option<&std::sync::Arc<quorate_sync::sites::Placements>> {
        None
    }

    /// Returns the sites, or `None` if this node does not support them.
    fn sites(&self) -> Option<quorate_sync::sites::Sites> {
        None
    }

    /// Returns the URLs at which other sites can probably reach this cluster's S3 port.
    fn s3_endpoints(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the cipher for stored secrets that a cluster with this `cluster.secret` uses.
    fn cipher_of_secret(&self, _cluster_secret: &str) -> Option<quorate_registry::SecretBox> {
        None
    }

    /// Imports users, groups, policies and access keys into one account atomically.
    async fn import_iam(&self, _request: IamImportRequest) -> Result<IamImportReport, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this node cannot import identities"))
    }

    /// Creates a credential.
    async fn create_key(&self, request: CreateKeyRequest) -> Result<KeyCreated, AdminError>;

    /// Changes the combined quota of all buckets that a credential owns.
    async fn set_key(
        &self,
        access_key_id: &str,
        request: SetKeyRequest,
    ) -> Result<KeyInfo, AdminError>;

    /// Replaces a credential's secret access key and invalidates the old one. The credential keeps
    /// its buckets and grants.
    async fn rotate_key(&self, access_key_id: &str) -> Result<KeyCreated, AdminError>;

    /// Returns all credentials, sorted by name.
    async fn keys(&self) -> Result<Vec<KeyInfo>, AdminError>;

    /// Returns the credential with this access key ID.
    async fn key(&self, access_key_id: &str) -> Result<KeyInfo, AdminError>;

    /// Deletes a credential, but not its buckets.
    async fn delete_key(&self, access_key_id: &str) -> Result<(), AdminError>;
}
