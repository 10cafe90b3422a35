//! The segment log. It stores the chunks of extents in append-only files, and lets many writers
//! share one sync.
//!
//! A PUT appends its chunks and then a *seal*, which is a record with the locations of all chunks
//! and the caller's extent record. After one `fdatasync` the extent is durable and acknowledged.
//! Two unsynced rows are derived from the seal: the chunk locations (`Family::Chunks`) and the
//! extent record (`Family::Extents`). The same batch stores the log's *position*, the offset up to
//! which all rows have been derived. A crash loses a suffix of RocksDB's write-ahead log, so it
//! loses rows and position together. Recovery replays the seals after the surviving position, and
//! therefore never undoes a later change to a row.
//!
//! A node has one log per disk, and `disks/` combines them.
//!
//! # Failure handling
//!
//! - *Power fails during a write.* The tail of the last segment may be any mix of old and new
//!   bytes, but nothing after the last sync was acknowledged. Recovery truncates bytes that fail
//!   their checksum and have no valid seal after them. Chunks without a seal become dead bytes.
//! - *Bytes are corrupted, or a file is truncated.* Bytes are known to have been synced if they are
//!   before the surviving position, before a valid seal or in an older segment. If such bytes fail
//!   their checksum, they are retained, reported and counted as corruption. The scan then resumes
//!   at the next valid header. An extent whose seal may have been in the corrupt range returns
//!   `Damaged` and is never reported as absent. Writing continues in a new segment. Startup does
//!   not check the bytes before the position; reads detect corruption there. A missing or truncated
//!   file becomes suspect (`suspects.rs`), which makes repair examine its extents.
//! - *A seal survives a crash but one of its chunks does not.* It is unknown whether the extent was
//!   acknowledged, so reads of that chunk return `Damaged`.
//! - *A read is misdirected*, or a client stores bytes that look like a record or a whole segment
//!   file. A header's checksum covers the disk's random id, the segment number and the offset, so a
//!   header is valid at only one location.
//! - *The disk is full.* The partial write is truncated, the extents in it fail with `Full`, and
//!   the log continues from its previous end.
//! - *Clients fill the disk.* Their writes are rejected with `Full` while compaction and the
//!   metadata store still have enough space to free more.
//! - *Too many files are open.* Only the operation that needs another file fails. An extent that
//!   needs a new segment is rejected. A chunk whose segment cannot be opened is not treated as
//!   corrupt. In both cases, a retry may succeed.
//! - *A sync fails.* The kernel may mark the pages as clean, so a second sync would falsely report
//!   success. The log stops and acknowledges nothing until the node restarts. Recovery rewrites the
//!   bytes that were not known to be durable (`tail_rewrite.rs`) before it relies on them.
//! - *The index cannot be written after the sync.* The seal returns that error. As with any failed
//!   write, the extent may or may not exist after a restart.
//! - *A writer is cancelled.* Its extent is abandoned, and the unsealed chunks become dead bytes.
//! - *An extent is sealed again*, after repair of a corrupt chunk or a move by compaction. The new
//!   row replaces the old row, whose bytes become dead. If the new seal survives a crash but one of
//!   its chunks does not, recovery retains the old row, whose bytes still exist.
//! - *The node crashes between creating a segment and using it.* The old segment is synced before a
//!   new one is created, and the directory is synced before the new one is used. Recovery removes a
//!   last segment that has no valid header and no seals.
//!
//! # Compaction
//!
//! Bytes become dead when an extent is deleted, sealed again or abandoned. Compaction copies the
//! live chunks of a segment to the end of the log, makes the copies durable with a `Moved` seal,
//! updates the index rows and removes the file. Races are resolved as follows:
//!
//! - *The extent is being deleted.* [`SegmentLog::forget`] only adds operations to a batch that the
//!   caller commits later. The batch pins the extent until it is committed, fails or is dropped,
//!   and compaction does not move a pinned row. The check and the move happen under the lock that
//!   `forget` also takes. If the batch fails, the row and its bytes are unchanged. A `Moved` seal
//!   whose row was not moved stays in the log, but recovery applies it only to an existing row, so
//!   it cannot resurrect the extent. (Resolving this race in the row committer would make every
//!   batch on the node depend on compaction.)
//! - *The extent is sealed again.* The seal and the move both go through the single writer, and a
//!   row is moved only if it is still the row whose chunks were copied.
//! - *The extent is still being written.* No row refers to its chunks yet, but the writer tracks
//!   them and their segments are retained.
//! - *A reader has looked up the old location.* That location never holds other data. If the
//!   file is gone, the chunk was zeroed or the read fails, the reader reloads the row. It returns
//!   `Damaged` only if the row still points to the same location.
//! - *A chunk is corrupt.* The chunk is not copied and its extent is not moved. Reads still return
//!   `Damaged`, and the segment is retained until the extent is rewritten or deleted. Compaction
//!   retries the segment periodically, because the disk error may have been transient.
//! - *The node crashes.* Until the file is removed, both copies exist and every row points to one
//!   of them. A removed file that reappears after a crash is dead, because no row points to it.
//!
//! # Invariants
//! 1. A seal is acknowledged only after the seal and all its chunks have been synced.
//! 2. Rows are derived from a seal only after that sync, so every extent in the index is durable.
//! 3. Recovery is idempotent.
//! 4. A segment is removed only when no row points to it and no row can point to it later. This
//!    requires two conditions. First, the durable position is past the segment, so that no replayed
//!    seal refers to the segment. Second, no unsealed extent has chunks in the segment. After both
//!    conditions hold, the rows of all extents that the segment's records name must point
//!    elsewhere. If a record is unreadable, all rows of the index must point elsewhere.
//! 5. Compaction never creates a row. It only replaces a row with one that points to identical
//!    bytes.
//! 6. An extent's row in `Family::Fresh` is written together with the rows of a seal, and never by
//!    compaction.

mod cache_eviction;
mod compaction;
mod conversion;
mod deferred;
mod disks;
mod extent_locks;
mod file_check;
mod files;
mod headroom;
mod index;
mod inventory;
mod locations;
mod log;
mod lost_files;
mod offline;
mod padding;
mod reader;
mod record;
mod recount;
mod recovery;
mod relocation;
mod request;
mod scan;
mod schedule;
mod scrub;
mod shared_index;
mod stored_totals;
mod summary;
mod survey;
mod suspects;
mod tail_rewrite;
mod totals;
mod unregistered;
mod usage;
mod writer;
mod zeroing;

use std::path::PathBuf;

pub use compaction::{CompactionBacklog, CompactionLimits, CompactionReport, CompactionStep};
pub use disks::{
    CapacityUse, DiskChangeError, DiskCondition, DiskDetails, DiskDirectories, Disks,
    DisksDependencies, DrainingDisk, has_unflagged_missing_extents,
};
pub use inventory::{StoredExtent, UnregisteredExtent, VerifiedExtent};
pub use log::SegmentLog;
pub use lost_files::LostSegments;
pub use offline::{FoundChunks, OfflineSegments};
pub use reader::{CachedExtent, CheckedChunk};
pub use recovery::{CorruptSpan, RecoveryReport, TornTail};
pub use schedule::SETTLED_DEAD_PERCENT;
pub use scrub::ScrubReport;
pub use stored_totals::note_boot;
pub use suspects::SuspectSegments;

use super::error::StoreError;
use bytes::Bytes;
use quorate_base::types::{ByteCount, DiskId, ExtentId};

/// The identifier of one fragment of an extent. A replicated extent has only fragment 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FragmentKey {
    extent: ExtentId,
    fragment: u8,
}

/// Configuration of one segment log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentOptions {
    /// The disk's id, which is included in every header checksum.
    pub disk: DiskId,
    /// Size at which the log starts a new segment. Default: 256 MiB.
    pub segment_size: ByteCount,
    /// Maximum bytes of chunks that are queued or being written. Further appends wait. Default: 32
    /// MiB.
    pub queue_bytes_max: ByteCount,
    /// Maximum number of unsealed extents. Appends to further extents are rejected. Default:
    /// 16,384.
    pub open_extents_max: usize,
}

impl SegmentOptions {
    /// Returns the default options for `disk`.
    #[must_use]
    pub const fn new(disk: DiskId) -> Self {
        Self {
            disk,
            segment_size: ByteCount::mib(256),
            queue_bytes_max: ByteCount::mib(32),
            open_extents_max: 16_384,
        }
    }
}

/// An extent or fragment that is durable on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedExtent {
    /// Total length of the chunks in bytes.
    pub length: u64,
    /// Number of chunks.
    pub chunks: u32,
    /// The current extent record: the record passed to the seal, or a later replacement.
    pub record: Bytes,
}

/// Size statistics of a segment log, for `/metrics`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentStats {
    /// Number of segment files.
    pub segments: u64,
    /// Total size of the segment files in bytes, including dead bytes.
    pub bytes: u64,
    /// Bytes of the chunks of sealed extents, including their headers.
    pub live_bytes: u64,
    /// Estimated bytes of deleted, replaced and abandoned chunks.
    pub dead_bytes: u64,
    /// Number of extents that are being written.
    pub open_extents: u64,
}

/// The sequence number of a segment. File names sort in the order of writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SegmentNumber(u32);

impl SegmentNumber {
    fn file_name(self) -> String {
        format!("{:010}.seg", self.0)
    }

    fn parse(name: &str) -> Option<Self> {
        let digits = name.strip_suffix(".seg")?;
        let number = digits.parse().ok().map(Self)?;
        (number.file_name() == name).then_some(number)
    }

    fn next(self) -> Self {
        // Overflow would take 2^32 segments of 256 MiB, which is an exabyte on one disk.
        Self(self.0.saturating_add(1))
    }

    fn corruption_error(self, reason: impl Into<String>) -> StoreError {
        StoreError::Damaged { path: PathBuf::from(self.file_name()), reason: reason.into() }
    }
}

fn rejection_error(
    action: &'static str,
    key: FragmentKey,
    reason: impl Into<String>,
) -> StoreError {
    let path = PathBuf::from(format!("extent {}, fragment {}", key.extent, key.fragment));
    StoreError::Io { action, path, reason: reason.into() }
}

fn saturating_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

#[cfg(test)]
#[path = "../../../tests/fuzz/store.rs"]
mod fuzz;
