//! Which objects, uploads and values exist.
//!
//! # Invariants
//! 1. An object exists from the moment its head is durable on a quorum; before it nothing of a
//!    put is visible, after it everything is.
//! 2. A refused body (digest, signature, length) is never committed.
//! 3. "There is no such key" is said by a quorum only.
//! 4. A write that lost to a concurrent one is listed.
//! 5. A value of the key-value API that was acknowledged stands until a write supersedes it whose
//!    writer had seen it; where a key has one value, until a later write replaces it.

mod backlog;
mod body;
mod checksum;
mod classes;
mod companion;
mod condition;
mod contents;
mod counting;
mod encoding_policy;
mod encryption;
mod error;
mod head;
mod key_generation;
mod key_messages;
mod keys;
mod kms_attributes;
mod locks;
mod lost_writes;
mod objects;
mod outer_keys;
mod pages;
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
mod versions;

pub use body::{BodyError, BodyMd5, BodySource, ByteStream, VerifiedBody, is_small_body};
pub use checksum::{Checksum, ChecksumAlgorithm, ChecksumKind, Summing};
pub use classes::{ClassFault, ClassSettings, Classes, Keeping};
pub use companion::HeadCompanion;
pub use condition::{Likeness, WriteCondition};
pub use contents::BucketContents;
pub use encryption::{Encryption, EncryptionError, KeptBy, NewEncryption};
pub use error::CatalogError;
pub use head::PutReceipt;
pub use key_generation::{KeyGeneration, KeySource};
pub use key_messages::Dependents;
pub use kms_attributes::KmsAttributes;
pub use locks::{Bypass, LegalHold, ObjectLock};
pub use lost_writes::LostWrite;
pub use objects::{
    InspectError, InspectedPage, ObjectAtRisk, PartHealth, ShardCursor, WeakestPart,
};
pub use objects::{
    KeptBody, KeptExtent, KeyLocation, ListEntry, ListObjects, ListPage, ObjectHistory,
    ObjectReader, ObjectSettingsChange, OwnerHolds, StandingWrite,
};
pub use outer_keys::{KeeperError, OuterKeeper};
pub use reclaim::CollectionSettings;
pub use records::{
    LateKey, NewObject, ObjectHead, ObjectSettings, PartFacts, PartSummary, UploadSummary,
};
pub use rotation::{KeyCensus, RetireError, Rewrapped, WhenInUse};
pub use rows::{InvalidVersionId, VersionId, VersionName};
pub use service::{Catalog, CatalogLimits};
pub use start::CatalogParts;
pub use uploads::{
    Completion, ListParts, ListUploads, NamedPart, NewPart, PartsPage, UploadsPage, WholeChecksum,
};
pub use values::{
    KV_VALUE_MAX, KvBase, KvEntry, KvPage, KvPlace, KvRead, KvScan, KvValueRead, KvWritten,
    kv_after_prefix, kv_context_scope,
};
pub use versions::{
    ChangeLock, Deletion, ListVersions, ListedVersion, Removal, VersionEntry, VersionsPage,
};

pub(crate) use outer_keys::vault_key_version;
pub(crate) use values::PartialRead;

#[cfg(test)]
#[path = "../../tests/fuzz/catalog.rs"]
mod fuzz;
