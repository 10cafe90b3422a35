//! Readers of MinIO's formats: its drives, its IAM exports and the encrypted messages of its admin
//! API. `docs/internals/migration.md` describes the drives. Every call may block.
//!
//! # Invariants
//! 1. Only `removal.rs` changes a drive.
//! 2. Every byte of an object has matched its bit rot checksum.
//! 3. Damage is never taken for absence. A version that may have been acknowledged is reported, even
//!    if it cannot be read.
//! 4. Memory does not depend on the size of an object, nor on a length that a file claims.

pub mod admin_cipher;
pub mod iam_export;

mod attributes;
mod body;
mod config;
mod dare;
mod drives;
mod error;
mod identities;
mod kms;
mod message_pack;
mod own_files;
mod quorum;
mod removal;
mod s2;
mod settings;
mod shards;
mod walk;
mod xl_meta;

#[cfg(test)]
mod tests;

#[cfg(test)]
#[path = "../../tests/fuzz/minio_drives.rs"]
mod fuzz;

pub use attributes::{Attributes, Encryption};
pub use config::{ServerConfig, Setting};
pub use drives::{Drives, METADATA_DIRECTORY, RUSTFS_DIRECTORY, Secrets};
pub use error::DriveError;
pub use own_files::OwnFile;
pub use quorum::Version;
pub use removal::{Cleanup, Report, remove_installation};
pub use settings::BucketSettings;
pub use walk::Walk;
