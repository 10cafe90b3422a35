//! The delivery of the catalog's changes to other systems: the dispatcher that empties the outboxes,
//! and both sides of exact replication.

mod exact_replication;
mod handles;
mod outbox;

pub use exact_replication::{
    CheckDepth, DamagedBody, DataCursor, DataPage, DataQuery, DigestPage, DigestQuery, DigestScope,
    FETCHED_BYTES, INSPECTED_VERSIONS_MAX, Leaves, OutgoingReplica, ReadCheck, ReplicaChange,
    ReplicaData, ReplicaError, ReplicaOutcome, ReplicaReceiver, ReplicaRights, ReplicaSender,
    SourceEncryption, SourceObject, StagedReplica, VersionCoordinate, VersionDigest, VersionStatus,
    is_staging_upload,
};
pub use handles::{ChangeDelivery, ExactReplication, Outboxes};
pub use outbox::{BacklogLimit, BacklogReport, Delivery, DeliveryError, PendingKey};
