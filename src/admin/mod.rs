//! The admin API: JSON over HTTP with a bearer token, plus the metrics and health check endpoints.
//!
//! # Invariants
//! 1. Every request under `/v1` requires the admin token, which is compared in constant time.
//! 2. The metrics and health endpoints require no token and reveal no secret, bucket or key.
//! 3. Every error body is `{code, message, next}`: a stable code, a description of the failure, and
//!    the remedy.
//! 4. The types in this module and the reports of [`topology`](crate::topology) define the API. The
//!    server serializes them, the CLI deserializes them, and their doc comments become the
//!    descriptions in `docs/openapi-admin.json`.

mod api;
mod control;
mod disks;
mod encryption;
mod error;
mod layout;
mod model;
mod object_health;
mod rebuild;
mod repair;
mod router;
mod secret;
mod survey;
mod workers;

#[cfg(test)]
mod tests;

pub use api::{
    BucketInfo, BytesReport, CreateBucketRequest, CreateKeyRequest, ExtentInfo, GrantInfo,
    GrantRequest, HistoryQuery, HistoryReport, InitReport, InitRequest, KeyCreated, KeyInfo,
    LocateQuery, NOBODY, SetBucketRequest, SetKeyRequest, ShareInfo, WriteInfo,
};
pub use control::ClusterControl;
pub use disks::{DiskChange, DiskInfo, DisksReport};
pub use encryption::{
    EncryptionChange, EncryptionKeyInfo, EncryptionReport, KeyUsage, KeyUsageQuery, KeyUsageReport,
    RetireReport, RetireRequest, RewrapReport, RewrapRequest,
};
pub use error::{AdminError, ErrorKind};
pub use layout::{CommitRequest, LayoutChange};
pub use model::{
    ClusterStatus, DiskState, Finding, Health, HealthLevel, HintsReport, Holding, KeptHints,
    Lacking, Location, MemberState, NodeStatus, READ_ONLY, Rebuilt, Replica, RingNode, RingReport,
    Role, WithoutQuorum,
};
pub use object_health::{
    BucketLoss, ListedObject, LossAction, LossReport, ObjectCounts, ObjectList, ObjectListQuery,
    ObjectPart, SkippedShard,
};
pub use rebuild::RebuildApproval;
pub use repair::{
    Redundancy, RepairAction, RepairNode, RepairReport, RepairRequest, RepairRun, Unproven,
};
pub use router::{AdminToken, routes};
pub use secret::{CREDENTIALS_SEALED, NodeSecret, RotationStage, SecretChange, SecretReport};
pub use survey::{PartitionInfo, PartitionsReport, TrafficReport, TrafficSample};
pub use workers::{LastStepInfo, WorkerActivity, WorkerInfo, WorkersReport};
