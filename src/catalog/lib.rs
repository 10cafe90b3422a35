//! The catalog, which stores the metadata of objects, versions and multipart uploads, and the
//! records of the key-value API.
//!
//! [`Catalog`] provides the object operations, and hands out [`Uploads`]. The root of the crate is
//! the interface for the APIs. The public modules are the interface for the crates that extend the
//! catalog: `values`, `delivery` and `maintenance`.
//!
//! # Invariants
//! 1. An object exists from the moment its object record is durable on a quorum. No part of a PUT
//!    is visible before that point, and all of it is visible afterwards.
//! 2. A body that fails a digest, signature or length check is never committed.
//! 3. A key is reported as missing only if a quorum confirms it.
//! 4. A write that lost to a concurrent write is recorded.
//! 5. In a bucket with subscriptions, a write and its outbox entry are decided together.

mod body;
mod change_recorder;
mod changes;
mod classes;
mod encryption;
mod error;
mod garbage;
mod jobs;
mod lost_writes;
mod messages;
mod model;
mod object_record;
mod objects;
mod origin;
mod rows;
mod service;
mod site_access;
mod start;
mod uploads;
mod usage;
mod value_rows;
mod versions;
mod write_hook;

pub use body::limiter::{STREAMED_BODY_KIB, SharedBodies};
pub use body::{BodyError, BodyMd5, BodySource, VerifiedBody, is_small_body};
pub use changes::delivery_request::DeliveryRequest;
pub use changes::delivery_state::{DeliveryState, ReplicationStatus};
pub use changes::outbox_state::{OverflowPolicy, SubscriptionBacklog, TargetBacklog};
pub use changes::write_context::{Requester, WriteContext};
pub use classes::media::ClassMedia;
pub use classes::pack_state::{PackSettings, PackingStatus};
pub use classes::{AutomaticClasses, ClassFault, ClassSettings, RedundancyScheme, StorageClasses};
pub use encryption::error::{EncryptionError, KmsError};
pub use encryption::key_generation::{KeyGeneration, KeySource, vault_key_version};
pub use encryption::key_messages::Dependents;
pub use encryption::kms_attributes::{
    KmsAttributes, MANAGED_ALIAS, is_managed_key_id, key_name_of_id,
};
pub use encryption::kms_keys::KeyManagementService;
pub use encryption::{Encryption, MasterKeyRef, NewEncryption};
pub use error::CatalogError;
pub use jobs::marks::{MarkPage, MarkRequest, Marked, Position};
pub use jobs::{Assignment, Pace};
pub use lost_writes::LostWrite;
pub use model::condition::{ExpectedAttributes, WriteCondition};
pub use model::locks::{Bypass, LegalHold, ObjectLock};
pub use model::records::{
    LateKey, METADATA_PREFIXES, NewObject, ObjectRecord, ObjectSettings, PartMetadata, PartSummary,
    UploadSummary,
};
pub use model::version_name::{InvalidVersionId, VersionId, VersionName};
pub use object_record::PutReceipt;
pub use objects::{
    AppendError, AppendTarget, BodyPlacement, ByteStream, CurrentWrite, ExtentPlacement,
    InspectError, InspectedPage, KeyLocation, ListEntry, ListObjects, ListPage, ObjectAtRisk,
    ObjectHistory, ObjectReader, ObjectSettingsChange, PartHealth, ReplicaContents, RestoredPlace,
    ShardCursor, WeakestPart,
};
pub use origin::history::{
    Histories, HistoryPage, ImportPlace, MIGRATION_TARGET, OriginVersion, VersionRead, is_migrating,
};
pub use origin::listing::ImportState;
pub use origin::{
    Origin, OriginEntry, OriginObject, OriginPage, OriginQuery, OriginRead, OriginReader,
    attribute_digest, import_of,
};
pub use quorate_base::codec::object_checksum::{
    Checksum, ChecksumAlgorithm, ChecksumHasher, ChecksumKind,
};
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
pub use value_rows::{KV_SET_MEMBERS_MAX, KvTag, KvType};
pub use versions::{
    ChangeLock, DeletionRequest, DeletionResult, ListVersions, ListedVersion, VersionEntry,
    VersionsPage,
};
pub use write_hook::CatalogWriteHook;

/// The stored records and their row keys.
pub mod stored {
    pub use crate::model::row_keys::{
        kv_row, object_row, object_row_of, parse_upload_key, parse_upload_or_part_key,
        register_row, upload_row, uploads_of_key,
    };
    pub use crate::model::version_name::{parse_version_key, version_row_of, versions_prefix};
    pub use crate::rows::{
        BodyLocation, ChangeStamp, Entry, Failure, LockVector, ObjectRow, Outbox, OutboxRow,
        PackedBody, SourceStamps, Stamps, StoredObject, UploadKind, UploadRow, UploadState,
        VersionContents, VersionLocation, VersionRow, VersionState, without_data,
    };
    pub use crate::value_rows::{
        ATTRIBUTES_FORMAT, Attributes, CounterSum, KeyRecord, KvRow, KvSibling, KvSummary, KvValue,
        LiveValue, RegisterRow, RegisterStamp, SiblingUpdate, is_set_marker, later, tag_of,
        totals_by_actor,
    };
}

/// The indexes, queues and encoding rules from which background jobs take their work.
pub mod index {
    pub use crate::classes::encoding_policy::{
        EncodingPolicy, ExtentForm, Mismatch, manifest_code,
    };
    pub use crate::classes::reencode_backlog::{MismatchCounts, ShardStatus};
    pub use crate::garbage::{
        ExtentRole, GcEntry, GcEntryKey, GcEntryKind, NoteState, PackNote, Referrers,
        body_of_upload_row, extents_of_body, extents_of_object, extents_of_upload,
        extents_of_version, upload_id,
    };
    pub use crate::jobs::scan_ranges::scan_ranges_of;
    pub use crate::jobs::{
        CHANGED_KEYS, CHECKED_EXTENTS, DueKeys, Follower, FormWatch, IndexCursor, IndexEntry,
        RULES, RowCursor, RowForm, RowKind, SHARD_BYTES, Schedule, ShardWork, UNCHECKED_EXTENTS,
        UNCHECKED_MANIFESTS, WatchChanges, WatchedRules, is_efficient, key_stem, mixed_manifests,
        row_of_entry, stripe_bytes,
    };
    pub use crate::uploads::abort_time;
    pub use crate::value_rows::{EXPIRY_PREFIX, expiry_key, expiry_position, parse_expiry_key};
}

/// The recording of changes in outboxes, and the index of the pending changes.
pub mod recording {
    pub use crate::change_recorder::{Effect, Relay, ReplicaEffect, VersionNote};
    pub use crate::changes::delivery_marks::Mark;
    pub use crate::changes::outbox_index::{
        IndexEntry, LaneId, entries_of, outbox_in, read_page, whole_index,
    };
    pub use crate::changes::outbox_rows::{overflow_prefix, overflow_row, overflow_sequencer};
    pub use crate::changes::outbox_state::{FreshRow, LaneMailbox};
    pub use crate::changes::stamper::{is_replicated, settled_term, term_of};
}

/// The references to key generations, and the peer requests about them.
pub mod keys {
    pub use crate::encryption::key_messages::{
        CountPage, CountScope, KeyCallError, KeyReply, KeyRequest, RewrapPage, send_key_request,
        storage_members,
    };
    pub use crate::encryption::object_keys::cluster_key;
    pub use crate::encryption::references::{
        EncryptedRecord, TABLES, WrappedPart, client_key, references,
    };
}

/// The reads and updates of single rows and bodies.
pub mod operations {
    pub use crate::messages::encode_reply;
    pub use crate::object_record::RecordUpdate;
    pub use crate::objects::{BodySwap, SmallBodies, VersionTarget, load_manifest};
    pub use crate::service::{ReplicationParams, RowRead, read_row};
    pub use crate::site_access::check_client_write;
    pub use crate::uploads::{CHUNKS_MAX, StagedBody, is_import_upload};
    pub use crate::usage::quota_ledger::QuotaReservation;
    pub use crate::versions::{
        OutgoingVersion, VersionCursor, VersionUpdate, minus_clock_skew, version_row,
    };
}

#[cfg(test)]
#[path = "../../tests/fuzz/catalog.rs"]
mod fuzz;
