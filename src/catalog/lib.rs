//! The catalog, which stores the metadata of objects, versions and multipart uploads, and the
//! values of the key-value API.
//!
//! [`Catalog`] provides the object operations and hands out the other components: [`Uploads`],
//! [`KvStore`], [`KeyRotation`] and [`GarbageCollector`].
//!
//! # Invariants
//! 1. An object exists from the moment its object record is durable on a quorum. No part of a PUT
//!    is visible before that point, and all of it is visible afterwards.
//! 2. A body that fails a digest, signature or length check is never committed.
//! 3. A key is reported as missing only if a quorum confirms it.
//! 4. A write that lost to a concurrent write is recorded.
//! 5. An acknowledged value of the key-value API is retained until a client that has seen it
//!    supersedes it. In a register (a key with a single value), the value is retained until any
//!    later write replaces it.
//! 6. In a bucket with subscriptions, a write and its outbox entry are decided together.

mod body;
mod change_recorder;
mod changes;
mod classes;
mod encryption;
mod error;
mod exact_replication;
mod gc;
mod jobs;
mod lost_writes;
mod messages;
mod model;
mod object_record;
mod objects;
mod origin;
mod outbox;
mod pack;
mod reencode;
mod rotation;
mod rows;
mod service;
mod site_access;
mod start;
mod uploads;
mod usage;
mod values;
mod versions;
mod write_hook;

pub use body::limiter::{STREAMED_BODY_KIB, SharedBodies};
pub use body::{BodyError, BodyMd5, BodySource, VerifiedBody, is_small_body};
pub use changes::delivery_state::{DeliveryState, ReplicationStatus};
pub use changes::outbox_state::{OverflowPolicy, SubscriptionBacklog, TargetBacklog};
pub use changes::write_context::{Requester, WriteContext};
pub use classes::media::ClassMedia;
pub use classes::pack_state::{PackSettings, PackingStatus};
pub use classes::{AutomaticClasses, ClassFault, ClassSettings, RedundancyScheme, StorageClasses};
pub use encryption::error::{EncryptionError, KmsError};
pub use encryption::key_generation::{KeyGeneration, KeySource};
pub use encryption::key_messages::Dependents;
pub use encryption::kms_attributes::KmsAttributes;
pub use encryption::kms_keys::KeyManagementService;
pub use encryption::{Encryption, MasterKeyRef, NewEncryption};
pub use error::CatalogError;
pub use exact_replication::{ReplicaRights, ReplicaSender};
pub use gc::{GarbageCollector, GcSettings};
pub use jobs::{Assignment, Pace};
pub use lost_writes::LostWrite;
pub use model::condition::{ExpectedAttributes, WriteCondition};
pub use model::locks::{Bypass, LegalHold, ObjectLock};
pub use model::records::{
    LateKey, NewObject, ObjectRecord, ObjectSettings, PartMetadata, PartSummary, UploadSummary,
};
pub use model::version_name::{InvalidVersionId, VersionId, VersionName};
pub use object_record::PutReceipt;
pub use objects::{
    AppendError, AppendTarget, BodyPlacement, ByteStream, CurrentWrite, ExtentPlacement,
    KeyLocation, ListEntry, ListObjects, ListPage, ObjectHistory, ObjectReader,
    ObjectSettingsChange, ReplicaContents,
};
pub use objects::{
    InspectError, InspectedPage, ObjectAtRisk, PartHealth, ShardCursor, WeakestPart,
};
pub use origin::history::{
    Histories, HistoryPage, ImportPlace, MIGRATION_TARGET, OriginVersion, VersionRead, is_migrating,
};
pub use origin::listing::{ImportComparison, ImportState};
pub use origin::{
    Origin, OriginEntry, OriginObject, OriginPage, OriginQuery, OriginRead, OriginReader, import_of,
};
pub use outbox::{
    BacklogLimit, BacklogReport, Delivery, DeliveryError, DeliveryRequest, PendingKey,
};
pub use quorate_base::codec::object_checksum::{
    Checksum, ChecksumAlgorithm, ChecksumHasher, ChecksumKind,
};
pub use rotation::{KeyCensus, KeyRotation, RetireError, RewrapResult, WhenInUse};
pub use rows::{ChangeSummary, PendingChange, Succession, Withdrawal};
pub use service::{Catalog, CatalogLimits};
pub use site_access::PurgeCursor;
pub use start::CatalogParts;
pub use uploads::{
    CompletedPart, CompletionRequest, ExpectedChecksum, ListParts, ListUploads, NewPart, PartsPage,
    PreparedCompletion, Uploads, UploadsPage,
};
pub use usage::bucket_metrics::{BucketTraffic, CountedBucket, export_bucket_usage};
pub use usage::contents::BucketContents;
pub use usage::known_damage::KnownDamage;
pub use usage::quotas::BucketCounts;
pub use values::{
    KV_MEMBER_BYTES_MAX, KV_SET_MEMBERS_MAX, KV_VALUE_MAX, KvBase, KvChange, KvConditions, KvData,
    KvItem, KvRead, KvScan, KvState, KvStore, KvTag, KvTags, KvType, KvValueRead, KvWrite,
    KvWriteError, KvWriteReceipt, kv_after_prefix, kv_context_scope,
};
pub use versions::{
    ChangeLock, DeletionRequest, DeletionResult, ListVersions, ListedVersion, VersionEntry,
    VersionsPage,
};
pub use write_hook::CatalogWriteHook;

pub use encryption::key_generation::vault_key_version;
pub use encryption::kms_attributes::{is_managed_key_id, key_name_of_id};
pub use exact_replication::{
    CheckDepth, DamagedBody, DataCursor, DataPage, DataQuery, DigestPage, DigestQuery, DigestScope,
    FETCHED_BYTES, INSPECTED_VERSIONS_MAX, Leaves, OutgoingReplica, ReadCheck, ReplicaChange,
    ReplicaData, ReplicaError, ReplicaOutcome, ReplicaReceiver, StagedReplica, VersionCoordinate,
    VersionDigest, VersionStatus, is_staging_upload,
};
pub use values::{
    ENTRY_BYTES_MAX, ENTRY_COVERAGE_PREFIX, EntryDelivery, EntryOutcome, KV_PAGE_BYTES_MAX,
    KvListed, KvListedPage, KvListing, LostEntry, OutgoingEntry, ReceivedEntry,
};

/// The stored records, for tools that read the directories of stopped nodes.
pub mod stored {
    pub use crate::model::version_name::{parse_version_key, version_row_of};
    pub use crate::pack::PackIndex;
    pub use crate::rows::{BodyLocation, ObjectRow, PackedBody, StoredObject};
    pub use crate::rows::{VersionContents, VersionLocation, VersionRow, VersionState};
    pub use crate::values::{KeyRecord, KvRow, RegisterRow};
}

#[cfg(test)]
#[path = "../../tests/fuzz/catalog.rs"]
mod fuzz;
