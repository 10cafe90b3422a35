//! The records of backups: the plan at their source, and the arrivals at their destination.

mod arrival;
mod gaps;
mod plan;
mod restored;

pub use crate::identities::Withheld;
pub use arrival::Arrival;
pub use gaps::Gaps;
pub use plan::{
    ARCHIVE_BUCKET, BackupCopy, BackupPlan, BackupTest, COPY_PREFIX, CopyStage, EXACT_PREFIX,
    HISTORY_BUCKET, INVENTORY_BUCKET, TargetRole, backup_label,
};
pub use restored::{
    TRANSFERRED, close_unseen_buckets, denials_of_bucket, forget_copy, hand_over, pause_expiry,
    rename_bucket, withhold_bucket_access,
};
