//! Repair of diverged replicas through hinted handoff, anti-entropy, and the recovery of corrupt
//! rows.

pub(super) mod anti_entropy;
mod contested;
mod corrupt_rows;
pub(super) mod hints;
mod scrub_progress;
