//! The source's side of a backup, which keeps the buckets and the settings of a cluster in another store.
//!
//! One worker writes the [archive](crate::archive), from the marks that all nodes collect. Another also gives
//! each versioned bucket an exact copy, if the store is a Quorate cluster. Only the first live member acts.
//!
//! # Invariants
//! 1. A mark is removed only after a commit has its change, or has queued it.
//! 2. A commit becomes the head by a compare-and-swap in the registry. Two writers therefore waste only files.
//! 3. A commit claims no time beyond the oldest change that it may lack.
//! 4. A manifest calls an exact copy complete only after a comparison, and only while its rule was in force.
//!
//! # Failure cases
//! - *The writer crashes.* The next one continues from the head, with its queue, scans and large upload.
//! - *An item cannot be read.* It stays in the queue, and its bucket reports the problem.
//! - *The provider loses a file.* The cleaning or a test notices, and the data is uploaded again.

mod archiver;
mod cleaning;
mod collection;
mod copier;
mod enrollment;
mod index;
mod manifest;
mod metrics;
mod protection;
mod round;
mod setup;
mod state;
mod status;
mod verification;
mod writer;

pub use archiver::archive_worker;
pub use copier::backup_worker;
pub use setup::{
    BackupError, ExistingCopy, RecordTestRequest, SaveBackupRequest, SetBackupRequest, record_test,
    request_save, set_up, stop,
};
pub use status::{BackupBucket, BackupState, BackupStatus, backup_status, detailed_backup_status};
