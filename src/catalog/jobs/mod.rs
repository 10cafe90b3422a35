//! The mechanism that background jobs share, so that their work follows the changes.
//!
//! The write hook derives the *job index* from each local row, in the row's own batch. The index
//! lists bodies by [form], lists the extents and keys that await a check, and keeps
//! [totals]. Every replica has it, so another node can take over a job without a scan. The
//! [assignment] selects the node that acts, [cursors](cursor) page through the work, and
//! a [pace] limits its speed.
//!
//! # Invariants
//! 1. The index only finds work and open uploads. Its users read the row before they act, so a wrong
//!    entry never changes data.
//! 2. The index counts as complete only if it was maintained in every run of the node.
//!
//! # Failure cases
//! - *An earlier release has written rows.* It leaves a gap in the recorded boot counter, and the
//!   [indexer] then visits all rows. Its position survives a restart.
//! - *An entry is missing, or a total is wrong.* The indexer's periodic verification corrects it.
//! - *An entry outlives its row.* The job that finds the entry removes it.
//! - *A job learns of a change before the change is durable.* The job waits for a commit barrier.

mod assignment;
mod bodies;
mod cursor;
mod due;
mod entries;
mod form;
mod index;
mod indexer;
pub(crate) mod marks;
mod pace;
pub(crate) mod scan_ranges;
mod totals;
mod watch;

pub use assignment::Assignment;
pub use cursor::{IndexCursor, IndexEntry, RowCursor};
pub use due::{DueKeys, Schedule};
pub use entries::{
    CHANGED_KEYS, CHECKED_EXTENTS, SHARD_BYTES, UNCHECKED_EXTENTS, UNCHECKED_MANIFESTS, key_stem,
    mixed_manifests, row_of_entry,
};
pub use form::{RowForm, RowKind, is_efficient, stripe_bytes};
pub use index::{Follower, RULES, WatchedRules};
pub use pace::Pace;
pub use watch::{FormWatch, ShardWork, WatchChanges};

pub(super) use index::JobIndex;
pub(super) use quorate_store::NEVER;
