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
mod body_limiter;
mod bucket_metrics;
mod change_recorder;
mod change_stamper;
mod checksum;
mod class_media;
mod classes;
mod compat;
mod condition;
mod contents;
mod delivery_marks;
mod delivery_request;
mod delivery_state;
mod delivery_watermarks;
mod encoding_policy;
mod encryption;
mod encryption_error;
mod error;
mod exact_replication;
mod gc;
mod jobs;
mod key_generation;
mod key_messages;
mod kms_attributes;
mod kms_keys;
mod known_damage;
mod locks;
mod lost_write_reporter;
mod lost_writes;
mod messages;
mod object_keys;
mod object_record;
mod objects;
mod origin;
mod origin_listing;
mod outbox;
mod outbox_index;
mod outbox_rows;
mod outbox_state;
mod pack;
mod pack_state;
mod pagination;
mod quota_ledger;
mod quotas;
mod records;
mod reencode;
mod reencode_backlog;
mod rotation;
mod row_keys;
mod rows;
mod scan_ranges;
mod service;
mod site_access;
mod start;
mod uploads;
mod usage;
mod values;
mod version_name;
mod versions;
mod write_context;
mod write_hook;

pub use body::{BodyError, BodyMd5, BodySource, VerifiedBody, is_small_body};
pub use body_limiter::STREAMED_BODY_KIB;
pub use bucket_metrics::{BucketTraffic, CountedBucket, export_bucket_usage};
pub use checksum::{Checksum, ChecksumAlgorithm, ChecksumHasher, ChecksumKind};
pub use class_media::ClassMedia;
pub use classes::{ClassFault, ClassSettings, RedundancyScheme, StorageClasses};
pub use condition::{ExpectedAttributes, WriteCondition};
pub use contents::BucketContents;
pub use delivery_state::{DeliveryState, ReplicationStatus};
pub use encryption::{Encryption, MasterKeyRef, NewEncryption};
pub use encryption_error::{EncryptionError, KmsError};
pub use error::CatalogError;
pub use exact_replication::{ReplicaRights, ReplicaSender};
pub use gc::{GarbageCollector, GcSettings};
pub use jobs::{Assignment, Pace};
pub use key_generation::{KeyGeneration, KeySource};
pub use key_messages::Dependents;
pub use kms_attributes::KmsAttributes;
pub use kms_keys::KeyManagementService;
pub use known_damage::KnownDamage;
pub use locks::{Bypass, LegalHold, ObjectLock};
pub use lost_writes::LostWrite;
pub use object_record::PutReceipt;
pub use objects::{
    AppendError, AppendTarget, BodyPlacement, ByteStream, CurrentWrite, ExtentPlacement,
    KeyLocation, ListEntry, ListObjects, ListPage, ObjectHistory, ObjectReader,
    ObjectSettingsChange, ReplicaContents,
};
pub use objects::{
    InspectError, InspectedPage, ObjectAtRisk, PartHealth, ShardCursor, WeakestPart,
};
pub use origin::{
    Origin, OriginEntry, OriginObject, OriginPage, OriginQuery, OriginRead, OriginReader, import_of,
};
pub use origin_listing::{ImportComparison, ImportState};
pub use outbox::{
    BacklogLimit, BacklogReport, Delivery, DeliveryError, DeliveryRequest, PendingKey,
};
pub use outbox_state::{OverflowPolicy, SubscriptionBacklog, TargetBacklog};
pub use pack_state::{PackSettings, PackingStatus};
pub use quotas::BucketCounts;
pub use records::{
    LateKey, NewObject, ObjectRecord, ObjectSettings, PartMetadata, PartSummary, UploadSummary,
};
pub use rotation::{KeyCensus, KeyRotation, RetireError, RewrapResult, WhenInUse};
pub use rows::{ChangeSummary, PendingChange};
pub use service::{Catalog, CatalogLimits};
pub use site_access::PurgeCursor;
pub use start::CatalogParts;
pub use uploads::{
    CompletedPart, CompletionRequest, ExpectedChecksum, ListParts, ListUploads, NewPart, PartsPage,
    PreparedCompletion, Uploads, UploadsPage,
};
pub use values::{
    KV_MEMBER_BYTES_MAX, KV_SET_MEMBERS_MAX, KV_VALUE_MAX, KvBase, KvBodyPermit, KvChange,
    KvConditions, KvData, KvEntry, KvItem, KvPage, KvRead, KvScan, KvState, KvStore, KvTag, KvTags,
    KvType, KvValueRead, KvWrite, KvWriteError, KvWriteReceipt, kv_after_prefix, kv_context_scope,
};
pub use version_name::{InvalidVersionId, VersionId, VersionName};
pub use versions::{
    ChangeLock, DeletionRequest, DeletionResult, ListVersions, ListedVersion, VersionEntry,
    VersionsPage,
};
pub use write_context::{Requester, WriteContext};
pub use write_hook::CatalogWriteHook;

pub use exact_replication::{
    CheckDepth, DamagedBody, DataCursor, DataPage, DataQuery, DigestPage, DigestQuery, DigestScope,
    FETCHED_BYTES, INSPECTED_VERSIONS_MAX, Leaves, OutgoingReplica, ReadCheck, ReplicaChange,
    ReplicaData, ReplicaError, ReplicaOutcome, ReplicaReceiver, StagedReplica, VersionCoordinate,
    VersionDigest, VersionStatus, is_staging_upload,
};
pub use key_generation::vault_key_version;
pub use kms_attributes::{is_managed_key_id, key_name_of_id};
pub use values::{
    ENTRY_BYTES_MAX, ENTRY_COVERAGE_PREFIX, EntryDelivery, EntryOutcome, KV_PAGE_BYTES_MAX,
    KvListed, KvListedPage, KvListing, LostEntry, OutgoingEntry, ReceivedEntry,
};

#[cfg(test)]
#[path = "../../tests/fuzz/catalog.rs"]
mod fuzz;
