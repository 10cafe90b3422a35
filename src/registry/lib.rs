//! Registry of buckets, credentials and bucket settings. Every node holds a complete replica.
//!
//! # Invariants
//! 1. No replica accepts writes to a bucket that is being deleted. A re-created bucket gets a new
//!    ID, so it inherits no rows from the old bucket.
//! 2. A bucket change is acknowledged only after all writes that started before the change are
//!    fenced. A fenced write can no longer be acknowledged.
//! 3. Secrets are always stored encrypted.
//! 4. A node authorizes requests from its local replica, unless that replica is staler than the
//!    operator allows.

mod access_logging;
pub mod backup;
mod bucket_index;
mod bucket_owner;
mod bucket_renewal;
mod bucket_settings;
mod bucket_view;
mod buckets;
mod cache;
mod changes;
mod compression;
mod credentials;
mod default_cors;
mod deleted_credentials;
mod deletion;
mod documents;
mod entries;
mod entry_swap;
mod error;
mod exchange;
mod exchange_slots;
mod export;
mod fencing;
mod freshness;
pub mod identities;
pub mod ldap_names;
mod lease;
mod levels;
mod lock_rule;
mod losses;
mod messages;
mod named_keys;
mod rate_limits;
mod records;
mod replicated_tables;
mod replication_rules;
mod restart;
mod restore;
mod root;
mod rows;
mod secret_box;
mod secret_rotation;
mod service;
pub mod settings;
mod shards;
mod site_link;
mod site_rows;
mod sloppy_values;
mod subscriptions;
mod targets;
mod upgrade_hold;
mod write_count;

pub use buckets::CreateBucket;
pub use cache::RegistryCache;
pub use changes::REGISTRY_SERVICE;
pub use compression::CompressionMode;
pub use credentials::check_credential;
pub use default_cors::DefaultCors;
pub use deleted_credentials::DeletedCredentials;
pub use deletion::EmptinessCheck;
pub use entries::{
    BucketEntry, CredentialEntry, Entry, EntryDigest, EntryKey, Manifest, RowVersion, StoredEntry,
};
pub use error::RegistryError;
pub use export::{ExportError, ExportFile, ExportKey, ExportProtection};
pub use identities::Principal;
pub use lock_rule::{LockRule, ObjectLocking, Retention, RetentionMode, RetentionPeriod};
pub use losses::{LossRecords, ShardId};
pub use named_keys::{InvalidKeyName, KeyName, NamedKey};
pub use records::{
    BucketName, BucketRecord, Credential, InvalidBucketName, LevelNotAllowed,
    MAX_REPLICATION_FACTOR, OwnerId, Versioning,
};
pub use restore::{OnConflict, RestoreAction, RestorePlan, RestoredEntry};
pub use root::RootChange;
pub use rows::{BucketRow, CredentialRow};
pub use secret_box::{SecretBox, SecretDecryptionError};
pub use secret_rotation::{EncryptedRowSet, SecretState};
pub use service::Registry;
pub use site_link::{DecidingSite, DeletingSite, SiteLink};
pub use site_rows::{MEMBERSHIP_DOCUMENT, RESTORE_DOCUMENT};
pub use targets::{
    ALLOW_ACCOUNT_PREFIX, ConnectionSettings, DEFAULT_BACKLOG_LIMIT, InvalidTargetUrl,
    OverflowPolicy, PayloadFormat, Protocol, RemoteBucket, Target, TargetError, TargetKind,
    TargetUrl, parse_target_arn,
};
pub use upgrade_hold::UpgradeHold;

pub use changes::call_peer;
pub use named_keys::is_named_key_id as is_named_key;
pub use shards::{bucket_of, routing_of, shards};

#[cfg(test)]
#[path = "../../tests/fuzz/registry.rs"]
mod fuzz;
