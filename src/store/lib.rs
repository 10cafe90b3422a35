//! The local storage engine. It stores one node's rows and chunks durably and verifies their
//! checksums (Dynamo §5).
//!
//! # Invariants
//! 1. An acknowledged commit is on stable storage, because its batch of rows or its seal (the
//!    commit record of an extent) was synced first.
//! 2. In a synced column family, [`MetaStore::get`] and [`MetaStore::scan`] return only durable
//!    rows. A row that is queued but not yet durable is visible only to the merge that replaces it.
//! 3. A chunk is served only if its CRC-32C matches. Corruption is a distinct error and is never
//!    reported as absence.
//! 4. A failed sync stops the disk, and a stopped disk acknowledges no further writes.
//!
//! `simulation/tests/store_crash.rs` cuts the power at every step and corrupts every part of a
//! segment. `simulation/tests/store_conformance.rs` checks that the simulated disk and metadata
//! store behave like the real ones.
//!
//! This module does not interpret values, resolve conflicts or communicate with peers.

mod disk;
mod error;
mod meta;

mod descriptors;
mod direct_io;
mod file_system;
mod inline_reads;
mod offline_meta;
mod os_disk;
mod page_cache;
mod private_directory;
mod read_batches;
mod record_reads;
mod rocks;
mod rocks_erasure;
mod rocks_files;
mod rocks_messages;
mod rocks_opener;
mod rocks_options;
mod rocks_reclaim;
mod rocks_shared;
mod rocks_stats;
mod rocks_tuner;
mod row_changes;
mod row_expiry;
mod sync_record;
mod wal_markers;

mod agenda;
mod commit_history;
mod committer;
mod corrupt_reads;
mod driver;
mod metrics;
mod rows;
mod scan_cache;
mod segment;

pub use agenda::{Agenda, NEVER, PageSummary, earliest};
pub use commit_history::{CommitHistory, CommitId};
pub use committer::CommitLimits;
pub use corrupt_reads::CorruptRead;
pub use descriptors::{
    max_connections_for_limit, max_peer_connections, raise_descriptor_limit, share_descriptors,
};
pub use disk::{Create, Disk, DiskFile, DiskSpace, Mounts};
pub use error::StoreError;
pub use file_system::{FileSystem, SpaceSum, space_of};
pub use meta::{
    Batch, Cached, Durability, Family, FamilyVisitor, KeyRange, MetaStats, MetaStore, Operation,
    Visit, decode_sum, encode_sum, next_prefix,
};
pub use offline_meta::{OfflineMeta, RowPage};
pub use os_disk::{OsDisk, OsMounts, inherit_directory_locks};
pub use private_directory::{create_durable_directory, create_private_directory};
pub use rocks::RocksMeta;
pub use rocks_opener::REBUILD_ADVICE;
pub use rocks_options::{InlineStorage, MetaOptions};
pub use rocks_shared::SharedRocks;
pub use row_expiry::RowExpiry;
pub use rows::{FamilyVersion, RowUpdate, Rows};
pub use scan_cache::{ScanCache, ScanSummary};
pub use segment::{
    CachedExtent, CapacityUse, CheckedChunk, CompactionBacklog, CompactionLimits, CompactionReport,
    CompactionStep, CorruptSpan, DiskChangeError, DiskCondition, DiskDetails, DiskDirectories,
    Disks, DisksDependencies, DrainingDisk, RecoveryReport, SETTLED_DEAD_PERCENT, ScrubReport,
    SealedExtent, SegmentLog, SegmentOptions, SegmentStats, StoredExtent, SuspectSegments,
    TornTail, UnregisteredExtent, VerifiedExtent, has_unflagged_missing_extents, note_boot,
};
pub use segment::{FoundChunks, LostSegments, OfflineSegments};

#[cfg(test)]
mod rocks_erasure_tests;
#[cfg(test)]
mod rocks_options_tests;
#[cfg(test)]
mod rocks_reclaim_tests;
#[cfg(test)]
mod rows_tests;
mod test_support;
pub use test_support::ReadOnlyMeta;
