//! The endpoints and JSON types of the admin API, which `backend` serves.
//!
//! # Invariants
//! 1. Every request under `/v1` requires the admin token, which is compared in constant time. The
//!    read-only token is accepted only for the endpoints that `read_only` lists.
//! 2. `/metrics` and the health endpoints require no token and reveal no secret, bucket or key.
//! 3. Every error body is `{code, message, next}`: a stable code, a description of the failure, and
//!    the remedy.
//! 4. The types in this module and the reports of [`topology`](quorate_topology) define the API. The
//!    server serializes them, the CLI deserializes them, and their doc comments become the
//!    descriptions in `docs/openapi-admin.json`.
//! 5. [`endpoints`] declares each endpoint once, for the router, the CLI and that document.

mod api;
mod bucket_owner;
mod charts;
mod compression;
mod disks;
mod encryption;
mod endpoint;
pub mod endpoints;
mod error;
mod export;
mod iam_import;
mod iam_plan;
mod identity;
mod imports;
mod layout;
mod links;
mod migration;
mod model;
mod nodes;
mod object_health;
mod ranges;
mod rate_limits;
pub(crate) mod read_only;
mod rebuild;
mod redaction;
mod repair;
mod secret;
mod server;
mod settings;
mod setup;
mod sites;
mod storage;
mod targets;
mod time;
mod upgrade;
mod workers;

pub use api::{
    BucketInfo, BytesReport, CreateBucketRequest, CreateKeyRequest, ExtentInfo, ExtentReplica,
    GrantInfo, GrantRequest, HistoryQuery, HistoryReport, InitReport, InitRequest, KeyCreated,
    KeyInfo, LocateQuery, OPERATOR_OWNER_ID, SetBucketRequest, SetKeyRequest, WriteInfo,
};
pub use bucket_owner::{OwnerReport, SetOwnerRequest};
pub use charts::{PartitionInfo, TrafficReport, TrafficSample};
pub use compression::{CompressionReport, SetCompressionRequest};
pub use disks::{ClassUsage, DiskChange, DiskInfo, DisksReport, MediumUsage, UsageReport};
pub use encryption::{
    EncryptionChange, EncryptionKeyInfo, EncryptionReport, KeyUsage, KeyUsageQuery, KeyUsageReport,
    RetireReport, RetireRequest, RewrapReport, RewrapRequest,
};
pub use endpoint::{Body, Endpoint, Input, InputKind, Operation, OptionalBody, Query};
pub(crate) use error::invalid;
pub use error::{AdminError, ApiResult, ErrorKind};
pub use export::{ExportRequest, RestoreReport, RestoreRequest, StartedRestore};
pub use iam_import::{
    IamImportReport, IamImportRequest, ImportedGroup, ImportedKey, ImportedKind, ImportedPolicy,
    ImportedUser, RejectedEntity,
};
pub use iam_plan::IamPlan;
pub use identity::{
    AccessKeyCreated, AccessKeyInfo, AccessKeyStatus, AccountInfo, CreateAccessKeyRequest,
    CreateGroupRequest, CreatePolicyRequest, CreateProviderRequest, CreateRoleRequest,
    CreateUserRequest, DEFAULT_ACCOUNT, DeleteQuery, GroupInfo, InlinePolicy, PoliciesInfo,
    PolicyChanges, PolicyInfo, PolicyVersionInfo, ProviderInfo, RevokeSessionsRequest, RoleInfo,
    SessionsRevoked, SetAccessKeyRequest, SetGroupRequest, SetPolicyRequest, SetProviderRequest,
    SetRoleRequest, SetUserRequest, UserInfo,
};
pub use imports::{
    BucketImportReport, CancelImportRequest, FinishImportQuery, StartImportReport,
    StartImportRequest,
};
pub use layout::{CommitRequest, LayoutChange};
pub use links::{LinkFault, LinkState, LinksReport, NodeLinks};
pub use migration::{
    ChangesQuery, CompareMigrationRequest, FinishMigrationRequest, LatestMigration, MigrationPlan,
    StartMigrationRequest,
};
pub use model::{
    ClusterStatus, DiskState, Finding, Health, HealthLevel, HintsReport, Location, MemberState,
    NodeStatus, QuorumShortfall, READ_ONLY, RebuildProgress, Replica, ReplicaContent, RingNode,
    RingReport, Role, StoredHints, WithoutQuorum,
};
pub use nodes::{MaintenanceRequest, StopObstacle, StopReport, StopRequest};
pub use object_health::{
    BucketLoss, ListedObject, LossAction, LossReport, ObjectCounts, ObjectList, ObjectListQuery,
    ObjectPart, PossibleLoss, SkippedShard,
};
pub use quorate_access::audit::trace;
pub use ranges::{
    BucketOverview, BucketPart, BucketRedundancy, PartitionMap, RangeInfo, Survival, Tolerance,
};
pub use rate_limits::{BucketSummary, KeyReport};
pub use rebuild::{RebuildApproval, RebuildState};
pub use redaction::{HIDDEN, redact_urls};
pub use repair::{
    Redundancy, RepairAction, RepairNode, RepairReport, RepairRequest, RepairRun,
    UnverifiedPartition,
};
pub use secret::{CREDENTIALS_SEALED, NodeSecret, RotationStage, SecretChange, SecretReport};
pub use server::{ServerDisk, ServerDiskChange, ServerDiskState, ServerReport};
pub use settings::{
    MissingResponse, NodeDiagnostics, NodeReload, ReloadReport, ReloadState, SettingInfo,
    SettingValue, SettingsReport,
};
pub use setup::{SetupAction, SetupChange, SetupExport, SetupQuery, SetupReport, SetupRequest};
pub use sites::{PromoteSiteRequest, RemoveSiteQuery, SetSiteRequest, SiteInvitation};
pub use storage::{
    BucketSurvival, CurrentProtection, PartSurvival, ServerProtection, StorageDisk, StorageReport,
    StorageServer, StorageSummary, ToleratedFailures,
};
pub use targets::{TargetInfo, TargetRequest, TargetTest, TargetUse};
pub use time::{ConfirmTimeRequest, TimeReport};
pub use upgrade::{FinalizeRequest, MemberRelease, UpgradeReport, UpgradeStage};
pub use workers::{
    BacklogInfo, BacklogsReport, LastStepInfo, WorkerActivity, WorkerInfo, WorkersReport,
};

#[cfg(test)]
#[path = "../../../tests/reference/admin_api.rs"]
mod reference;
