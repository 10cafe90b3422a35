//! The rules that divide extents between the fast and the regular disks of a node.
//!
//! An extent goes to a disk of its [medium](Medium). If no such disk has space, the extent *spills*
//! to the other medium and is [misplaced](super::misplaced) until it has been moved back. The
//! thresholds are far enough apart that no extent moves back and forth.
//!
//! The medium is part of the extent ID, which is known before the first chunk arrives. Repair and
//! handoff therefore need no extra field, but an object changes its medium only by being copied.

use std::sync::Arc;

use super::Disks;
use super::misplaced::MisplacedIndex;
use crate::disk::DiskSpace;
use crate::segment::SegmentLog;
use crate::segment::headroom::{WriteSource, free_bytes};
use quorate_base::types::{DiskId, Medium, SortedSet};

/// The usage, in percent, up to which a fast disk accepts extents. The rest is left to the metadata
/// store, and keeps the node below the usage at which it counts as nearly full.
const SPILL_PERCENT: u64 = 85;

/// The usage, in percent, up to which misplaced extents return to a fast or a regular disk.
const FAST_RETURN_PERCENT: u64 = 75;
const REGULAR_RETURN_PERCENT: u64 = 90;

/// The usage, in percent, above which a fast disk gives up extents for a growing metadata store.
const EVICT_PERCENT: u64 = 88;

/// The usage without dead bytes, in percent, at which eviction waits for compaction.
const EVICTED_PERCENT: u64 = 70;

/// The media of a node that has fast disks.
pub(super) struct Media {
    fast_directories: SortedSet<String>,
    /// The misplaced extents, or `None` if the node is configured without regular disks.
    misplaced: Option<Arc<MisplacedIndex>>,
}

/// Returns whether a disk is at most `percent` full after `bytes` more have been written.
fn stays_below(space: DiskSpace, bytes: u64, percent: u64) -> bool {
    free_bytes(space).saturating_sub(bytes) >= space.total / 100 * (100 - percent)
}

/// Returns whether `log` can take `bytes` without exceeding `percent` or using its reserve.
fn fits(log: &SegmentLog, bytes: u64, percent: u64) -> bool {
    log.inner.headroom.available(WriteSource::Client) > bytes
        && stays_below(log.inner.headroom.space(), bytes, percent)
}

impl Disks {
    /// Declares which of the configured directories are fast disks. Call this once, before the
    /// first write. `boot` is the number of times that the node has started.
    pub fn set_fast_directories(&self, directories: &[String], boot: u64) {
        if directories.is_empty() {
            return;
        }
        let fast_directories: SortedSet<String> = directories.iter().cloned().collect();
        let named = &self.inner.dependencies.folders.named;
        let has_regular = named.iter().any(|name| !fast_directories.contains(name));
        let misplaced = has_regular
            .then(|| Arc::new(MisplacedIndex::open(self.meta(), &fast_directories, boot)));
        self.inner.media.get_or_init(|| Media { fast_directories, misplaced });
    }

    /// Returns whether the node is configured with both fast and regular disks.
    #[must_use]
    pub fn has_both_media(&self) -> bool {
        self.misplaced_index().is_some()
    }

    /// Returns the medium of the disk in `directory`.
    #[must_use]
    pub fn medium_in(&self, directory: &str) -> Medium {
        match self.inner.media.get() {
            Some(media) if media.fast_directories.contains(directory) => Medium::Fast,
            _ => Medium::Regular,
        }
    }

    /// Returns whether `bytes` of misplaced extents may be moved to `medium` now.
    #[must_use]
    pub fn has_room_on(&self, medium: Medium, bytes: u64) -> bool {
        let percent = match medium {
            Medium::Fast => FAST_RETURN_PERCENT,
            Medium::Regular => REGULAR_RETURN_PERCENT,
        };
        let logs = self.writable_logs();
        logs.iter().any(|log| self.medium_of(log.disk()) == medium && fits(log, bytes, percent))
    }

    /// Returns a fast disk that must give up extents, because the metadata store needs the space.
    #[must_use]
    pub fn crowded_fast_disk(&self) -> Option<DiskId> {
        let home = self.metadata_space();
        if stays_below(home, 0, EVICT_PERCENT) {
            return None;
        }
        let is_crowded = |log: &&SegmentLog| {
            let (space, stats) = (log.inner.headroom.space(), log.stats());
            let compacted =
                DiskSpace { free: space.free.saturating_add(stats.dead_bytes), ..space };
            // A different directory on the same file system reports the same size.
            space.total == home.total
                && stats.live_bytes > 0
                && !stays_below(space, 0, EVICT_PERCENT)
                && !stays_below(compacted, 0, EVICTED_PERCENT)
        };
        let logs = self.writable_logs();
        let mut fast = logs.iter().filter(|log| self.medium_of(log.disk()) == Medium::Fast);
        fast.find(is_crowded).map(SegmentLog::disk)
    }

    pub(super) fn misplaced_index(&self) -> Option<&Arc<MisplacedIndex>> {
        self.inner.media.get()?.misplaced.as_ref()
    }

    pub(super) fn medium_of(&self, disk: DiskId) -> Medium {
        self.with_slot(disk, |slot| self.medium_in(&slot.entry.directory)).unwrap_or_default()
    }

    /// Returns those of `logs` that should receive up to `bytes` that belong on `medium`.
    pub(super) fn preferred_logs(
        &self,
        logs: Vec<SegmentLog>,
        medium: Medium,
        bytes: u64,
    ) -> Vec<SegmentLog> {
        if !self.has_both_media() {
            return logs;
        }
        let (mut fast, regular): (Vec<_>, Vec<_>) =
            logs.into_iter().partition(|log| self.medium_of(log.disk()) == Medium::Fast);
        if regular.is_empty() {
            return fast;
        }
        let has_space = |log: &SegmentLog| log.inner.headroom.available(self.source) > bytes;
        if medium == Medium::Regular && regular.iter().any(has_space) {
            return regular;
        }
        fast.retain(|log| fits(log, bytes, SPILL_PERCENT));
        if fast.is_empty() { regular } else { fast }
    }
}
