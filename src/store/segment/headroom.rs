//! The free space reserve of a disk.
//!
//! Compaction must copy data before it frees space, and the metadata store needs space to record a
//! deletion. If clients could fill the disk, no space could ever be freed again, so their writes
//! are rejected when only the reserve is left. Repair later fetches the writes that other replicas
//! accepted in the meantime. These repair writes could also exhaust the disk, so repair may use
//! only one segment of the reserve.
//!
//! # Why the reserve is sufficient
//! Client writes must leave enough free space for two segments plus the working space of the
//! metadata store (one flush, and a write-ahead log of the same size). Repair leaves one segment
//! plus the same working space. Compaction leaves space for one flush, and copies less than one
//! segment per victim (a segment selected for compaction), because a fully live segment is never
//! selected. Compaction can therefore process a victim even if deletions have since grown the
//! metadata store by one flush, and each victim frees more space than it uses.
//!
//! The reserve fits in an eighth of the disk, because small disks use smaller segments and write
//! buffers (`node/storage/sizes.rs`). It is 24 MiB on a 256 MiB disk, 96 MiB on 1 GiB, 384 MiB on 10 GiB,
//! and 576 MiB on 16 GiB or more.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::files::SegmentFiles;
use crate::disk::DiskSpace;
use crate::error::StoreError;
use quorate_base::env::{Tasks, blocking, log};

/// The reserve is capped at the disk size divided by this value, so that a small disk remains
/// usable.
const RESERVE_DISK_DIVISOR: u64 = 8;

/// Free space is measured again after this many written bytes, or after a quarter of the reserve if
/// that is less.
const MEASURE_INTERVAL_BYTES: u64 = 16 << 20;

/// The origin of a write, which determines how much of the reserve it may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteSource {
    /// A client request, which is rejected when only the reserve is left.
    Client,
    /// Repair of data that other nodes already store.
    Repair,
}

/// The components of the reserve, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reserve {
    /// The size of a segment.
    pub(super) segment: u64,
    /// The working space that the metadata store needs for any write.
    pub(super) metadata: u64,
}

impl Reserve {
    /// Returns the bytes that writes from `source` must leave free on a disk of `total` bytes.
    fn reserved_bytes(self, source: WriteSource, total: u64) -> u64 {
        let all = self.segment.saturating_mul(2).saturating_add(self.metadata);
        let all = all.min(total / RESERVE_DISK_DIVISOR);
        match source {
            WriteSource::Client => all,
            WriteSource::Repair => all.saturating_sub(self.segment).max(all / 2),
        }
    }
}

/// Returns the free bytes of a disk. If the file system reports no size, the space is treated as
/// unlimited and only failed writes reveal a full disk.
pub(super) fn free_bytes(space: DiskSpace) -> u64 {
    match space.total {
        0 => u64::MAX,
        _ => space.free,
    }
}

/// An estimate of a disk's free space. Async code uses only the estimate, because a measurement
/// blocks while the file system hangs.
pub(super) struct Headroom {
    files: Arc<SegmentFiles>,
    reserve: Reserve,
    estimate: Mutex<SpaceEstimate>,
    /// Whether a client's chunk was rejected since the last call of `take_rejection`.
    has_rejected: AtomicBool,
    tasks: Arc<dyn Tasks>,
    /// Held during a background measurement, so that a hung disk occupies only one thread.
    measuring: Arc<tokio::sync::Mutex<()>>,
}

struct SpaceEstimate {
    space: DiskSpace,
    /// Bytes written since the last measurement.
    written: u64,
    /// Whether the last check rejected client writes.
    is_rejecting: bool,
}

impl SpaceEstimate {
    fn free(&self) -> u64 {
        free_bytes(self.space).saturating_sub(self.written)
    }
}

impl Headroom {
    /// Creates the estimate from a first measurement of the disk. Blocks the calling thread.
    pub(super) fn open(
        files: Arc<SegmentFiles>,
        reserve: Reserve,
        tasks: Arc<dyn Tasks>,
    ) -> Result<Self, StoreError> {
        let space = files.disk().space()?;
        let estimate = Mutex::new(SpaceEstimate { space, written: 0, is_rejecting: false });
        Ok(Self {
            files,
            reserve,
            estimate,
            has_rejected: AtomicBool::new(false),
            tasks,
            measuring: Arc::default(),
        })
    }

    /// Measures the free space again, because other writers also use the disk. Blocks for one
    /// system call.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    pub(super) fn measure(&self) -> Result<(), StoreError> {
        let space = self.files.disk().space()?;
        let mut estimate = self.estimate.lock();
        (estimate.space, estimate.written) = (space, 0);
        Ok(())
    }

    /// Starts a measurement on a blocking thread, unless one is in progress.
    pub(super) fn refresh(self: &Arc<Self>) {
        if let Ok(guard) = Arc::clone(&self.measuring).try_lock_owned() {
            self.tasks.run_blocking(Box::new(Arc::clone(self).measurement(guard)));
        }
    }

    /// Waits for a new measurement, which never ends while the disk hangs.
    pub(super) async fn remeasure(self: &Arc<Self>) {
        let guard = Arc::clone(&self.measuring).lock_owned().await;
        blocking(&self.tasks, Arc::clone(self).measurement(guard)).await;
    }

    fn measurement(self: Arc<Self>, guard: OwnedMutexGuard<()>) -> impl FnOnce() + Send {
        // If even this call fails, the disk's probe will stop the disk.
        move || drop((self.measure(), guard))
    }

    /// Returns the size of the disk and its estimated free space, including the reserve.
    pub(super) fn space(&self) -> DiskSpace {
        let estimate = self.estimate.lock();
        DiskSpace { free: estimate.space.free.saturating_sub(estimate.written), ..estimate.space }
    }

    /// Records that `bytes` were written to the disk.
    pub(super) fn record_written(&self, bytes: u64) {
        let mut estimate = self.estimate.lock();
        estimate.written = estimate.written.saturating_add(bytes);
    }

    /// Returns the estimated bytes that `source` may still write.
    pub(super) fn available(&self, source: WriteSource) -> u64 {
        let estimate = self.estimate.lock();
        estimate.free().saturating_sub(self.reserve.reserved_bytes(source, estimate.space.total))
    }

    /// Runs [`Headroom::check`] for a chunk that is about to be written, and records whether a
    /// client was rejected. Blocks the calling thread.
    pub(super) fn admit(&self, source: WriteSource) -> Result<(), StoreError> {
        if self.needs_measurement(source) {
            self.measure()?;
        }
        self.check_estimate(source).inspect_err(|error| {
            if source == WriteSource::Client && matches!(error, StoreError::Full { .. }) {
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
    pub(super) fn check(self: &Arc<Self>, source: WriteSource) -> Result<(), StoreError> {
        if self.needs_measurement(source) {
            self.refresh();
        }
        self.check_estimate(source)
    }

    fn needs_measurement(&self, source: WriteSource) -> bool {
        let estimate = self.estimate.lock();
        let reserved = self.reserve.reserved_bytes(source, estimate.space.total);
        estimate.free() <= reserved || estimate.written > MEASURE_INTERVAL_BYTES.min(reserved / 4)
    }

    fn check_estimate(&self, source: WriteSource) -> Result<(), StoreError> {
        let mut estimate = self.estimate.lock();
        let reserved = self.reserve.reserved_bytes(source, estimate.space.total);
        let is_rejecting = estimate.free() <= reserved;
        if source == WriteSource::Client
            && is_rejecting != std::mem::replace(&mut estimate.is_rejecting, is_rejecting)
        {
            let free = estimate.free();
            match is_rejecting {
                true => {
                    log::warn!(
                        free,
                        reserved,
                        "started rejecting client writes other than deletes because a disk is \
                         nearly full"
                    )
                }
                false => log::info!(
                    free,
                    reserved,
                    "resumed accepting client writes because the disk has free space again"
                ),
            }
        }
        match is_rejecting {
            true => Err(StoreError::Full { path: self.files.disk().location() }),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Reserve, WriteSource};

    #[test]
    fn reserve_covers_a_compaction_and_metadata_growth() {
        // Each case lists, in MiB: disk size, segment size, write buffers, reserve for client
        // writes, reserve for repair.
        let cases = [
            (256, 4, 8, 24, 20),
            (1 << 10, 16, 32, 96, 80),
            (10 << 10, 160, 32, 384, 224),
            (10 << 20, 256, 32, 576, 320),
        ];
        for (disk, segment, buffers, client_reserve, repair_reserve) in cases {
            let reserve = Reserve { segment: segment << 20, metadata: buffers << 21 };
            let reserved = |source| reserve.reserved_bytes(source, disk << 20) >> 20;

            assert_eq!(
                (reserved(WriteSource::Client), reserved(WriteSource::Repair)),
                (client_reserve, repair_reserve)
            );
            assert!(repair_reserve >= segment + 2 * buffers);
        }
    }
}
