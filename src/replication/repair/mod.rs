//! Repair of diverged replicas through hinted handoff, anti-entropy, and the recovery of corrupt
//! rows.

pub(super) mod antientropy;
pub(super) mod hints;
mod mend;
mod settling;
