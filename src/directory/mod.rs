//! Which buckets and credentials exist, and what owners set on their buckets: every node keeps all of it.
//!
//! # Invariants
//! 1. A bucket that is being deleted takes nothing in at any owner; one that is created again
//!    has another id, so no row of the old one belongs to it.
//! 2. A change of a bucket is acknowledged once no owner takes writes that were begun before it.
//! 3. Secrets are encrypted wherever they are stored.
//! 4. A node judges requests by its own copy, but by none that is older than the operator allows.

mod bucket_settings;
mod buckets;
mod changes;
mod credentials;
mod deletion;
mod error;
mod exchange;
mod freshness;
mod full_copy;
mod levels;
mod local_copy;
mod lock_rule;
mod losses;
mod named_keys;
mod records;
mod root;
mod rows;
mod secret_box;
mod secret_rotation;
mod service;
pub mod settings;
mod shards;

pub use buckets::CreateBucket;
pub use changes::DIRECTORY_SERVICE;
pub use credentials::check_credential;
pub use deletion::Contents;
pub use error::DirectoryError;
pub use local_copy::LocalCopy;
pub use lock_rule::{LockRule, ObjectLocking, Retention, RetentionMode, RetentionPeriod};
pub use losses::{LossRecords, ShardId};
pub use named_keys::{InvalidKeyName, KeyName, NamedKey};
pub use records::{
    BucketName, BucketRecord, COPIES_MAX, Credential, InvalidBucketName, LevelRefused, OwnerId,
    Versioning,
};
pub use root::RootChange;
pub use secret_box::{CannotOpen, SecretBox};
pub use secret_rotation::{SealedRows, SecretState};
pub use service::Directory;

pub(crate) use changes::ask;
pub(crate) use named_keys::is_key as is_named_key;
pub(crate) use shards::{bucket_of, routing_of, shards};

#[cfg(test)]
#[path = "../../tests/fuzz/directory.rs"]
mod fuzz;
