//! The source's side of a backup, which keeps the buckets and the settings of a cluster in another store.
//!
//! Bucket replication moves all data. A worker gives each covered bucket a copy, a target and a rule,
//! and stores a manifest with the settings and the list of copies whenever either changes.
//!
//! # Invariants
//! 1. The source only adds to the backup. Its key cannot delete versions or set lifecycle rules, so a
//!    new copy keeps everything until the operator's next command.
//! 2. A manifest calls a copy complete only after a comparison, and only while its rule was in force.

mod enrollment;
mod manifest;
mod metrics;
mod setup;
mod status;
mod verification;
mod worker;

pub use manifest::{MANIFEST_KEY, Manifest, ManifestBucket, START_KEY};
pub use setup::{
    BackupError, ExistingCopy, RecordTestRequest, SetBackupRequest, record_test, set_up, stop,
};
pub use status::{BackupBucket, BackupState, BackupStatus, backup_status};
pub use worker::backup_worker;
