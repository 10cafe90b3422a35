//! Whom the last room on the disk is for.
//!
//! A compaction copies before it gives room back, and the tables need some to write down that an
//! object was deleted. If clients could take all of it, nothing could ever be freed again. So they
//! are refused while there is still a reserve. What other owners take in meanwhile is brought here
//! later, and could use it up as well: it may take one segment of the reserve.
//!
//! # Why that is enough
//! Clients leave two segments and what the tables need (a flush, and a log that is as long); peers
//! leave one segment and the same. A compaction wants to leave a flush, and copies less than a
//! segment, for no other is worth it. So it finds a victim even if deletions made the tables grow by
//! a flush since then, and each victim gives back more than it took. An eighth of the disk holds
//! all that, for segments and write buffers are smaller on small disks (`node/sizes.rs`): 24 MiB of
//! 256 MiB, 96 MiB of 1 GiB, 384 MiB of 10 GiB, and 576 MiB of any disk from 16 GiB on.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::files::SegmentFiles;
use crate::store::disk::DiskSpace;
use crate::store::error::StoreError;

/// The reserve is at most this part of the disk, so that a small one is of use.
const PART_OF_DISK: u64 = 8;

/// Room is measured again after so many bytes, or a quarter of the reserve if that is less.
const MEASURED_EVERY: u64 = 16 << 20;

/// Who has the bytes that are to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A client, who is told that there is no room.
    Client,
    /// Other nodes, which keep them.
    Peers,
}

/// What the last room is for, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reserve {
    /// The size of a segment.
    pub(super) segment: u64,
    /// What the tables need to write anything.
    pub(super) tables: u64,
}

impl Reserve {
    /// Bytes that `source` leaves free on a disk of `total` bytes.
    fn kept_from(self, source: Source, total: u64) -> u64 {
        let all = self.segment.saturating_mul(2).saturating_add(self.tables);
        let all = all.min(total / PART_OF_DISK);
        match source {
            Source::Client => all,
            Source::Peers => all.saturating_sub(self.segment).max(all / 2),
        }
    }
}

/// The free bytes of a disk. Where the file system does not tell, there is no end of them: then
/// failed writes alone decide.
pub(super) fn free_on(space: DiskSpace) -> u64 {
    match space.total {
        0 => u64::MAX,
        _ => space.free,
    }
}

/// Free room, as far as it is known without asking the system for every write.
pub(super) struct Headroom {
    files: Arc<SegmentFiles>,
    reserve: Reserve,
    seen: Mutex<Seen>,
    /// Whether a client's chunk was rejected since the last call of `take_rejection`.
    has_rejected: AtomicBool,
}

struct Seen {
    space: DiskSpace,
    /// Bytes that were written since it was measured.
    written: u64,
    /// Whether clients were refused when it was asked last.
    refuses: bool,
}

impl Seen {
    fn free(&self) -> u64 {
        free_on(self.space).saturating_sub(self.written)
    }
}

impl Headroom {
    /// Measures the disk. Blocks.
    pub(super) fn open(files: Arc<SegmentFiles>, reserve: Reserve) -> Result<Self, StoreError> {
        let space = files.disk().space()?;
        let seen = Mutex::new(Seen { space, written: 0, refuses: false });
        Ok(Self { files, reserve, seen, has_rejected: AtomicBool::new(false) })
    }

    /// Measures the disk now: others fill it too. Blocks for a system call.
    ///
    /// # Errors
    /// If the system refuses.
    pub(super) fn measure(&self) -> Result<(), StoreError> {
        let space = self.files.disk().space()?;
        let mut seen = self.seen.lock();
        (seen.space, seen.written) = (space, 0);
        Ok(())
    }

    /// So many bytes went to the disk.
    pub(super) fn used(&self, bytes: u64) {
        let mut seen = self.seen.lock();
        seen.written = seen.written.saturating_add(bytes);
    }

    /// Bytes that `source` may still write, as far as is known.
    pub(super) fn room(&self, source: Source) -> u64 {
        let seen = self.seen.lock();
        seen.free().saturating_sub(self.reserve.kept_from(source, seen.space.total))
    }

    /// As [`Headroom::check`], for a chunk that is about to be written. Records the rejection of a client.
    pub(super) fn admit(&self, source: Source) -> Result<(), StoreError> {
        self.check(source).inspect_err(|error| {
            if source == Source::Client && matches!(error, StoreError::Full { .. }) {
                self.has_rejected.store(true, Ordering::Relaxed);
            }
        })
    }

    /// The disk's directory, if it has rejected a client's chunk since the last call.
    pub(super) fn take_rejection(&self) -> Option<PathBuf> {
        self.has_rejected.swap(false, Ordering::Relaxed).then(|| self.files.disk().location())
    }

    /// Whether bytes of `source` may be written now.
    ///
    /// # Errors
    /// [`StoreError::Full`] if what is left is kept for others.
    pub(super) fn check(&self, source: Source) -> Result<(), StoreError> {
        let mut seen = self.seen.lock();
        let kept = self.reserve.kept_from(source, seen.space.total);
        if seen.free() <= kept || seen.written > MEASURED_EVERY.min(kept / 4) {
            // The system knows this without asking the disk.
            seen.space = self.files.disk().space()?;
            seen.written = 0;
        }
        let kept = self.reserve.kept_from(source, seen.space.total);
        let refuses = seen.free() <= kept;
        if source == Source::Client && refuses != std::mem::replace(&mut seen.refuses, refuses) {
            let free = seen.free();
            match refuses {
                true => {
                    tracing::warn!(free, kept, "a disk is nearly full: clients may only delete")
                }
                false => tracing::info!(free, kept, "there is room for clients again"),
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
        // In MiB: the disk, a segment, the write buffers, and what clients and peers leave.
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
