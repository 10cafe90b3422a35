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
//!    supersedes it. In a register, it is retained until any later write replaces it.

mod backlog;
mod body;
mod checksum;
mod classes;
mod companion;
mod compat;
mod condition;
mod contents;
mod counting;
mod encoding_policy;
mod encryption;
mod encryption_error;
mod error;
mod head;
mod key_generation;
mod key_messages;
mod keys;
mod kms_attributes;
mod locks;
mod lost_write_reporter;
mod lost_writes;
mod object_keys;
mod objects;
mod outer_keys;
mod pages;
mod quota_ledger;
mod quotas;
mod reclaim;
mod records;
mod reencode;
mod remote;
mod rotation;
mod rows;
mod service;
mod start;
mod uploads;
mod values;
mod version_name;
mod versions;

pub use body::{BodyError, BodyMd5, BodySource, VerifiedBody, is_small_body};
pub use checksum::{Checksum, ChecksumAlgorithm, ChecksumKind, Summing};
pub use classes::{ClassFault, ClassSettings, Classes, Keeping};
pub use companion::HeadCompanion;
pub use condition::{Likeness, WriteCondition};
pub use contents::BucketContents;
pub use encryption::{Encryption, KeptBy, NewEncryption};
pub use encryption_error::{EncryptionError, KeeperError};
pub use error::CatalogError;
pub use head::PutReceipt;
pub use key_generation::{KeyGeneration, KeySource};
pub use key_messages::Dependents;
pub use kms_attributes::KmsAttributes;
pub use locks::{Bypass, LegalHold, ObjectLock};
pub use lost_writes::LostWrite;
pub use objects::{
    ByteStream, KeptBody, KeptExtent, KeyLocation, ListEntry, ListObjects, ListPage, ObjectHistory,
    ObjectReader, ObjectSettingsChange, OwnerHolds, StandingWrite,
};
pub use objects::{
    InspectError, InspectedPage, ObjectAtRisk, PartHealth, ShardCursor, WeakestPart,
};
pub use outer_keys::OuterKeeper;
pub use reclaim::{CollectionSettings, GarbageCollector};
pub use records::{
    LateKey, NewObject, ObjectHead, ObjectSettings, PartFacts, PartSummary, UploadSummary,
};
pub use rotation::{KeyCensus, KeyRotation, RetireError, Rewrapped, WhenInUse};
pub use service::{Catalog, CatalogLimits};
pub use start::CatalogParts;
pub use uploads::{
    Completion, ListParts, ListUploads, NamedPart, NewPart, PartsPage, Uploads, UploadsPage,
    WholeChecksum,
};
pub use values::{
    KV_VALUE_MAX, KvBase, KvEntry, KvPage, KvPlace, KvRead, KvScan, KvStore, KvValueRead,
    KvWritten, kv_after_prefix, kv_context_scope,
};
pub use version_name::{InvalidVersionId, VersionId, VersionName};
pub use versions::{
    ChangeLock, Deletion, ListVersions, ListedVersion, Removal, VersionEntry, VersionsPage,
};

pub(crate) use key_generation::vault_key_version;
pub(crate) use values::PartialRead;

#[cfg(test)]
#[path = "../../tests/fuzz/catalog.rs"]
mod fuzz;
