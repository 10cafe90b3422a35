//! What the admin API asks of the node behind it.

use async_trait::async_trait;

use crate::topology::{LayoutInfo, PlanReport, StageRequest, Transfers};

use super::api::{
    BucketInfo, BytesReport, CreateBucketRequest, CreateKeyRequest, GrantRequest, HistoryQuery,
    HistoryReport, InitReport, InitRequest, KeyCreated, KeyInfo, LocateQuery, SetBucketRequest,
    SetKeyRequest,
};
use super::disks::{DiskChange, DisksReport};
use super::encryption::{
    EncryptionChange, EncryptionReport, KeyUsageQuery, KeyUsageReport, RetireReport, RetireRequest,
    RewrapReport, RewrapRequest,
};
use super::error::{AdminError, ErrorKind};
use super::layout::LayoutChange;
use super::model::{ClusterStatus, HintsReport, Location, RingReport};
use super::object_health::{LossAction, LossReport, ObjectList, ObjectListQuery};
use super::rebuild::RebuildApproval;
use super::repair::{RepairReport, RepairRequest};
use super::secret::{SecretChange, SecretReport};
use super::survey::{PartitionsReport, TrafficReport};
use super::workers::WorkersReport;

/// The operator's hands: implemented by the node, called by the API.
#[async_trait]
pub trait ClusterControl: Send + Sync + 'static {
    /// Waits until as many nodes as expected are there, writes layout 1, and returns once all
    /// of them have it on stable storage. Where there is one of as many nodes already, says so.
    async fn init(&self, request: InitRequest) -> Result<InitReport, AdminError>;

    /// How the cluster looks from this node; answers before `init` too, and never waits long.
    async fn status(&self) -> Result<ClusterStatus, AdminError>;

    /// Why this node cannot serve requests now; `None` if it can.
    fn unready(&self) -> Option<String>;

    /// Who owns how much of the ring.
    async fn ring(&self) -> Result<RingReport, AdminError>;

    /// Who owns each partition, and when it was proven.
    async fn partitions(&self) -> Result<PartitionsReport, AdminError>;

    /// What clients asked of the cluster in the last hour.
    fn traffic(&self) -> TrafficReport;

    /// The members, and what is planned.
    async fn layout(&self) -> Result<LayoutInfo, AdminError>;

    /// Changes what is planned, or has it carried out.
    async fn change_layout(&self, change: LayoutChange) -> Result<LayoutInfo, AdminError>;

    /// What it would do to carry out what is staged, and these wishes.
    async fn plan(&self, more: StageRequest) -> Result<PlanReport, AdminError>;

    /// Reports what cancelling the running plan would do.
    async fn cancel_plan(&self) -> Result<PlanReport, AdminError> {
        Err(AdminError::new(super::ErrorKind::NotFound, "this node cannot preview a cancellation"))
    }

    /// How far every node is with the plan that is being carried out.
    async fn transfers(&self) -> Result<Transfers, AdminError>;

    /// What nodes keep for owners that were away.
    async fn hints(&self) -> Result<HintsReport, AdminError>;

    /// This node's disks; before that, has a change made.
    async fn disks(&self, change: Option<DiskChange>) -> Result<DisksReport, AdminError>;

    /// What this node does beside requests.
    fn workers(&self) -> WorkersReport;

    /// Where a key lies and what each replica has of it.
    async fn locate(&self, query: LocateQuery) -> Result<Location, AdminError>;

    /// How repair goes; before that, tells every node that is up what is asked for.
    async fn repair(&self, request: Option<RepairRequest>) -> Result<RepairReport, AdminError>;

    /// Creates a bucket.
    async fn create_bucket(&self, request: CreateBucketRequest) -> Result<BucketInfo, AdminError>;

    /// All buckets, by name.
    async fn buckets(&self) -> Result<Vec<BucketInfo>, AdminError>;

    /// The bucket of that name.
    async fn bucket(&self, name: &str) -> Result<BucketInfo, AdminError>;

    /// Changes a bucket.
    async fn set_bucket(
        &self,
        name: &str,
        request: SetBucketRequest,
    ) -> Result<BucketInfo, AdminError>;

    /// Changes what a credential may do in a bucket that is not its own.
    async fn change_grant(
        &self,
        name: &str,
        request: GrantRequest,
    ) -> Result<BucketInfo, AdminError>;

    /// How the bytes of an object are kept, and where.
    async fn bytes(&self, query: HistoryQuery) -> Result<BytesReport, AdminError>;

    /// Lists one page of the objects that are not at full redundancy.
    async fn objects_at_risk(&self, _query: ObjectListQuery) -> Result<ObjectList, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this server does not check object health"))
    }

    /// Reports or acknowledges lost data.
    async fn losses(&self, _action: LossAction) -> Result<LossReport, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this server does not record lost data"))
    }

    /// What stands under a key, and what lost to a concurrent write.
    async fn history(&self, query: HistoryQuery) -> Result<HistoryReport, AdminError>;

    /// Deletes an empty bucket.
    async fn delete_bucket(&self, name: &str) -> Result<(), AdminError>;

    /// How the cluster encrypts; before that, has a change made.
    async fn encryption(
        &self,
        change: Option<EncryptionChange>,
    ) -> Result<EncryptionReport, AdminError>;

    /// Wraps the keys of a page of a bucket's objects anew.
    async fn rewrap(&self, request: RewrapRequest) -> Result<RewrapReport, AdminError>;

    /// Allows the member with this name or id to be rebuilt if it starts with an empty data directory.
    ///
    /// # Errors
    /// If there is no such member, or if it is running.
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

    /// Applies a step of a cluster secret rotation, if one is given, and reports the secrets of all members.
    async fn secret(&self, _change: Option<SecretChange>) -> Result<SecretReport, AdminError> {
        Err(AdminError::new(ErrorKind::NotFound, "this node does not support secret rotation"))
    }

    /// Creates a credential.
    async fn create_key(&self, request: CreateKeyRequest) -> Result<KeyCreated, AdminError>;

    /// Changes how much all buckets of a credential's owner may hold.
    async fn set_key(
        &self,
        access_key_id: &str,
        request: SetKeyRequest,
    ) -> Result<KeyInfo, AdminError>;

    /// Gives a credential a new secret; the old one ends. Its buckets and grants stay.
    async fn rotate_key(&self, access_key_id: &str) -> Result<KeyCreated, AdminError>;

    /// All credentials, by name.
    async fn keys(&self) -> Result<Vec<KeyInfo>, AdminError>;

    /// The credential of that access key id.
    async fn key(&self, access_key_id: &str) -> Result<KeyInfo, AdminError>;

    /// Deletes a credential. Its buckets stay.
    async fn delete_key(&self, access_key_id: &str) -> Result<(), AdminError>;
}
