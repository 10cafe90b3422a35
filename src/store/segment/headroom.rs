//! The free space reserve of a disk.
//!
//! Compaction must copy data before it frees space, and the metadata store needs space to record a
//! deletion. If clients could fill the disk, no space could ever be freed again, so their writes
//! are rejected when only the reserve is left. Repair later fetches the writes that other replicas
//! accepted in the meantime. Those could also exhaust the disk, so repair may use only one segment
//! of the reserve.
//!
//! # Why the reserve is sufficient
//! Clients leave two segments plus the working space of the metadata store (one flush, and a
//! write-ahead log of the same size). Repair leaves one segment plus the same working space.
//! Compaction leaves space for one flush, and copies less than one segment per victim, because a
//! fully live segment is never selected. It can therefore process a victim even if deletions have
//! since grown the metadata store by one flush, and each victim frees more space than it uses.
//!
//! The reserve fits in an eighth of the disk, because small disks use smaller segments and write
//! buffers (`node/sizes.rs`). It is 24 MiB on a 256 MiB disk, 96 MiB on 1 GiB, 384 MiB on 10 GiB,
//! and 576 MiB on 16 GiB or more.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::files::SegmentFiles;
use crate::store::disk::DiskSpace;
use crate::store::error::StoreError;

/// The reserve is capped at the disk size divided by this value, so that a small disk remains
/// usable.
const PART_OF_DISK: u64 = 8;

/// Free space is measured again after this many written bytes, or after a quarter of the reserve if
/// that is less.
const MEASURED_EVERY: u64 = 16 << 20;

/// The origin of a write, which determines how much of the reserve it may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A client request, which is rejected when only the reserve is left.
    Client,
    /// Repair of data that other nodes already store.
    Peers,
}

/// The components of the reserve, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reserve {
    /// The size of a segment.
    pub(super) segment: u64,
    /// The working space that the metadata store needs for any write.
    pub(super) tables: u64,
}

impl Reserve {
    /// Returns the bytes that writes from `source` must leave free on a disk of `total` bytes.
    fn kept_from(self, source: Source, total: u64) -> u64 {
        let all = self.segment.saturating_mul(2).saturating_add(self.tables);
        let all = all.min(total / PART_OF_DISK);
        match source {
            Source::Client => all,
            Source::Peers => all.saturating_sub(self.segment).max(all / 2),
        }
    }
}

/// Returns the free bytes of a disk. If the file system reports no size, the space is treated as
/// unlimited and only failed writes reveal a full disk.
pub(super) fn free_on(space: DiskSpace) -> u64 {
    match space.total {
        0 => u64::MAX,
        _ => space.free,
    }
}

/// An estimate of a disk's free space, which avoids a system call for every write.
pub(super) struct Headroom {
    files: Arc<SegmentFiles>,
    reserve: Reserve,
    seen: Mutex<Seen>,
    /// Whether a client's chunk was rejected since the last call of `take_rejection`.
    has_rejected: AtomicBool,
}

struct Seen {
    space: DiskSpace,
    /// Bytes written since the last measurement.
    written: u64,
    /// Whether the last check rejected client writes.
    refuses: bool,
}

impl Seen {
    fn free(&self) -> u64 {
        free_on(self.space).saturating_sub(self.written)
    }
}

impl Headroom {
    /// Creates the estimate from a first measurement of the disk. Blocks.
    pub(super) fn open(files: Arc<SegmentFiles>, reserve: Reserve) -> Result<Self, StoreError> {
        let space = files.disk().space()?;
        let seen = Mutex::new(Seen { space, written: 0, refuses: false });
        Ok(Self { files, reserve, seen, has_rejected: AtomicBool::new(false) })
    }

    /// Measures the free space again, because other writers also use the disk. Blocks for one
    /// system call.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    pub(super) fn measure(&self) -> Result<(), StoreError> {
        let space = self.files.disk().space()?;
        let mut seen = self.seen.lock();
        (seen.space, seen.written) = (space, 0);
        Ok(())
    }

    /// Records that `bytes` were written to the disk.
    pub(super) fn used(&self, bytes: u64) {
        let mut seen = self.seen.lock();
        seen.written = seen.written.saturating_add(bytes);
    }

    /// Returns the estimated bytes that `source` may still write.
    pub(super) fn room(&self, source: Source) -> u64 {
        let seen = self.seen.lock();
        seen.free().saturating_sub(self.reserve.kept_from(source, seen.space.total))
    }

    /// Runs [`Headroom::check`] for a chunk that is about to be written, and records whether a
    /// client was rejected.
    pub(super) fn admit(&self, source: Source) -> Result<(), StoreError> {
        self.check(source).inspect_err(|error| {
            if source == Source::Client && matches!(error, StoreError::Full { .. }) {
                self.has_rejected.store(true, Ordering::Relaxed);
            }
        })
    }

    /// Returns the disk's directory if the disk has rejected a client's chunk since the last call.
    pub(super) fn take_rejection(&self) -> Option<PathBuf> {
        self.has_rejected.swap(false, Ordering::Relaxed).then(|| self.files.disk().location())
    }

    /// Checks that `source` may write now.
    ///
    /// # Errors
    /// Returns [`StoreError::Full`] if only reserved space is left.
    pub(super) fn check(&self, source: Source) -> Result<(), StoreError> {
        let mut seen = self.seen.lock();
        let kept = self.reserve.kept_from(source, seen.space.total);
        if seen.free() <= kept || seen.written > MEASURED_EVERY.min(kept / 4) {
            // This system call needs no disk I/O.
            seen.space = self.files.disk().space()?;
            seen.written = 0;
        }
        let kept = self.reserve.kept_from(source, seen.space.total);
        let refuses = seen.free() <= kept;
        if source == Source::Client && refuses != std::mem::replace(&mut seen.refuses, refuses) {
            let free = seen.free();
            match refuses {
                true => {
                    tracing::warn!(
                        free,
                        kept,
                        "started rejecting client writes other than deletes because a disk is \
                         nearly full"
                    )
                }
                false => tracing::info!(
                    free,
                    kept,
                    "resumed accepting client writes because the disk has free space again"
                ),
            }
        }
        match refuses {
            true => Err(StoreError::Full { path: self.files.disk().location() }),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Reserve, Source};

    #[test]
    fn what_is_kept_has_room_for_a_compaction_and_for_tables_that_grew() {
        // Each case lists, in MiB: disk size, segment size, write buffers, reserve for client
        // writes, reserve for repair.
        let cases = [
            (256, 4, 8, 24, 20),
            (1 << 10, 16, 32, 96, 80),
            (10 << 10, 160, 32, 384, 224),
            (10 << 20, 256, 32, 576, 320),
        ];
        for (disk, segment, buffers, of_clients, of_peers) in cases {
            let reserve = Reserve { segment: segment << 20, tables: buffers << 21 };
            let kept = |source| reserve.kept_from(source, disk << 20) >> 20;

            assert_eq!((kept(Source::Client), kept(Source::Peers)), (of_clients, of_peers));
            assert!(of_peers >= segment + 2 * buffers);
        }
    }
}
