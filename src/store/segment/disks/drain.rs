//! Disk failure detection and draining. This module probes disks, moves extents off a retiring disk
//! and releases a disk once it is empty.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;

use quorate_macros::boxed;

use super::Disks;
use super::discovery::{LABEL_FILE, PROBE_FILE, read_label, remove_segments};
use super::roster::{self, Entry, Role};
use super::slot::Slot;
use super::write::Route;
use crate::disk::{Create, Disk};
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit};
use crate::segment::index::position_key;
use crate::segment::inventory::list_stored_extents;
use crate::segment::locations::Location;
use crate::segment::suspects::SUSPECTS_KEY;
use crate::segment::{FragmentKey, SealedExtent, SegmentLog, StoredExtent};
use quorate_base::env::{DiskWait, log};
use quorate_base::types::{DiskId, ExtentId};

/// Maximum number of chunks that a move holds in memory.
const MOVE_BATCH_CHUNKS: u32 = 4;

/// Number of consecutive checks that must find an online disk empty before it is released.
/// `EMPTY_CHECKS_MIN` gives in-flight seals time to complete. `EMPTY_CHECKS_MAX` applies instead
/// while any write to the disk is still unfinished.
const EMPTY_CHECKS_MIN: u32 = 2;
const EMPTY_CHECKS_MAX: u32 = 300;

/// A key in `Family::Local`. It exists while an offline disk has extents that are not yet flagged
/// as missing. Repair fetches an extent only after it has been flagged.
pub(super) const UNFLAGGED_KEY: &[u8] = b"disks|unflagged";

/// Returns whether this node may be missing extents that are not yet flagged as missing. They could
/// belong to any partition.
///
/// # Errors
/// Returns an error if the metadata store cannot be read.
pub fn has_unflagged_missing_extents(meta: &dyn MetaStore) -> Result<bool, StoreError> {
    Ok(meta.get(Family::Local, UNFLAGGED_KEY)?.is_some()
        || meta.get(Family::Local, SUSPECTS_KEY)?.is_some())
}

/// A disk whose extents must be transferred to the other disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DrainingDisk {
    /// The disk id.
    pub disk: DiskId,
    /// Whether the disk is offline, so that its extents must be fetched. Otherwise they can be
    /// [moved](Disks::relocate) locally.
    pub is_out: bool,
}

/// A guard that excludes other writers from an extent while it is being moved.
struct MoveGuard<'a> {
    disks: &'a Disks,
    key: FragmentKey,
    to: SegmentLog,
}

impl Drop for MoveGuard<'_> {
    fn drop(&mut self) {
        self.to.abandon(self.key.extent, self.key.fragment);
        self.disks.inner.routes.lock().remove(&self.key);
    }
}

impl Disks {
    /// Returns the online disks that have a label. The data directory needs no label file, because
    /// the metadata store fails if that directory is lost.
    #[must_use]
    pub fn to_probe(&self) -> Vec<DiskId> {
        let disks = self.online_logs().into_iter().map(|log| log.disk());
        disks.filter(|disk| *disk != self.inner.dependencies.home_id).collect()
    }

    /// Returns a signal that is notified when a write fails with an I/O error, so that the disks
    /// can be probed immediately.
    #[must_use]
    pub fn troubled(&self) -> Arc<Notify> {
        Arc::clone(&self.inner.troubled)
    }

    /// Probes a disk, and stops it unless it is still mounted, can sync and can create a file.
    /// Ordinary writes do not detect these failures, because writes to an open file succeed even
    /// after the file is removed or its disk is unmounted. This call does not return if the disk
    /// hangs. `wait` measures the probe.
    #[boxed]
    pub async fn probe(&self, disk: DiskId, wait: DiskWait) {
        let Ok(log) = self.online_log(disk) else { return };
        let work = move |disks: &Self| {
            // A file system that cannot report its free space is still usable.
            drop(log.measure_headroom());
            match disk == disks.inner.dependencies.home_id {
                true => probe_home(log.inner.files.disk()),
                false => probe(log.inner.files.disk(), disk),
            }
        };
        match self.blocking(move |disks| wait.measure(|| work(disks))).await {
            Ok(())
            | Err(
                StoreError::Full { .. } | StoreError::TooManyFiles { .. } | StoreError::Stopping,
            ) => {}
            Err(StoreError::Stopped { reason, .. }) => self.fail(disk, reason),
            Err(error) => self.fail(disk, error.to_string()),
        }
    }

    /// Stops a disk until the node restarts.
    pub fn fail(&self, disk: DiskId, reason: String) {
        let Ok(log) = self.online_log(disk) else { return };
        let directory =
            self.with_slot(disk, |slot| slot.entry.directory.clone()).unwrap_or_default();
        log::error!(directory, %disk, reason, "stopped a disk");
        log.inner.stop(&StoreError::Stopped { path: directory.into(), reason });
    }

    /// Returns the offline and retiring disks that have not yet been released.
    #[must_use]
    pub fn to_empty(&self) -> Vec<DrainingDisk> {
        let is_due = |slot: &&Slot| match slot.entry.role {
            Role::InUse if slot.online_log().is_some() => false,
            Role::InUse => {
                self.are_several() && (slot.log.is_some() || slot.extents_left != Some(0))
            }
            Role::Retiring => true,
            Role::Retired => false,
        };
        let due = |slot: &Slot| DrainingDisk { disk: slot.id, is_out: slot.online_log().is_none() };
        self.inner.slots.read().iter().filter(is_due).map(due).collect()
    }

    /// Records the number of offline disks that still have unflagged extents.
    /// [`has_unflagged_missing_extents`] is true while that number is nonzero. The write is not
    /// synced, because startup recomputes it.
    ///
    /// # Errors
    /// Returns an error if the metadata store fails.
    #[boxed]
    pub async fn note_unflagged(&self, disks: usize) -> Result<(), StoreError> {
        let has_unflagged = disks > 0;
        if self.meta().get(Family::Local, UNFLAGGED_KEY)?.is_some() == has_unflagged {
            return Ok(());
        }
        let mut batch = Batch::new();
        match has_unflagged {
            true => batch.put(Family::Local, UNFLAGGED_KEY, Bytes::new()),
            false => batch.delete(Family::Local, UNFLAGGED_KEY),
        }
        let written = self.blocking(move |disks| disks.meta().write(&[batch], Durability::Derived));
        written.await.inspect(|()| self.inner.log_group.activity.note())
    }

    /// Behaves like [`Disks::held`] for a single disk.
    ///
    /// # Errors
    /// Returns an error if the index cannot be read.
    pub async fn held_on(
        &self,
        disk: DiskId,
        after: Option<(ExtentId, u8)>,
        max: usize,
    ) -> Result<Vec<StoredExtent>, StoreError> {
        self.blocking(move |disks| list_stored_extents(disks.meta(), Some(disk), after, max)).await
    }

    /// Copies an extent to a writable disk and seals it there with `record`. Returns false if the
    /// extent is being written or no longer matches `found`.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if a chunk is corrupt, or any error of a seal. The extent
    /// then stays on its current disk.
    #[boxed]
    pub async fn relocate(
        &self,
        extent: ExtentId,
        fragment: u8,
        found: &SealedExtent,
        record: Bytes,
    ) -> Result<bool, StoreError> {
        let key = FragmentKey { extent, fragment };
        let to = self.for_repairs().choose_log(extent, found.length, None)?;
        to.check_headroom(0)?;
        let Some(guard) = self.begin_move(key, to) else { return Ok(false) };
        let mut next = 0;
        while next < found.chunks {
            let until = found.chunks.min(next.saturating_add(MOVE_BATCH_CHUNKS));
            let read = self.read_many(extent, fragment, next..until).await?.unwrap_or_default();
            if read.is_empty() {
                return Ok(false);
            }
            for chunk in read {
                let (crc, payload) = chunk?;
                guard.to.append(extent, fragment, next, crc, payload).await?;
                next += 1;
            }
        }
        // The record identifies the fragment, so it must still describe the bytes that were read.
        if self.find(extent, fragment)?.as_ref() != Some(found) {
            return Ok(false);
        }
        guard.to.seal(extent, fragment, found.chunks, record).await?;
        self.note_sealed(key, guard.to.disk());
        Ok(true)
    }

    fn begin_move(&self, key: FragmentKey, to: SegmentLog) -> Option<MoveGuard<'_>> {
        let mut routes = self.inner.routes.lock();
        if routes.contains_key(&key) {
            return None;
        }
        routes.insert(key, Route::Moving);
        Some(MoveGuard { disks: self, key, to })
    }

    /// Counts the extents left on a draining disk. If none are left, closes the disk's files. An
    /// empty disk that is retiring then becomes retired.
    ///
    /// # Errors
    /// Returns an error if the metadata store fails.
    #[boxed]
    pub async fn settle(&self, disk: DiskId) -> Result<(), StoreError> {
        let before = self.with_slot(disk, |slot| slot.extents_left).flatten().unwrap_or(u64::MAX);
        let remaining = match self.extents_on(disk) {
            // The stored total is an estimate, so it replaces the scan only while it keeps falling.
            Some(estimate) if (1..before).contains(&estimate) => estimate,
            _ => self.blocking(move |disks| disks.count_extents(disk)).await?,
        };
        let _roster_guard = self.inner.roster_lock.lock().await;
        let is_written_to = (self.inner.routes.lock().values())
            .any(|route| matches!(route, Route::To(to) if *to == disk));
        let required_checks = if is_written_to { EMPTY_CHECKS_MAX } else { EMPTY_CHECKS_MIN };
        let is_due = self.with_slot_mut(disk, |slot| {
            slot.extents_left = Some(remaining);
            slot.empty_checks =
                if remaining == 0 { slot.empty_checks.saturating_add(1) } else { 0 };
            let has_retired =
                slot.entry.role == Role::Retiring && slot.empty_checks >= required_checks;
            remaining == 0 && (slot.online_log().is_none() || has_retired)
        });
        match is_due {
            Some(true) => self.blocking(move |disks| disks.release_disk(disk)).await,
            _ => Ok(()),
        }
    }

    /// Counts the extents on `disk`. Blocks the calling thread.
    fn count_extents(&self, disk: DiskId) -> Result<u64, StoreError> {
        let mut extents = 0;
        self.meta().scan(Family::Chunks, &KeyRange::prefix([]), &mut |key, value| {
            extents += u64::from(Location::parse(key, value).is_some_and(|it| it.disk == disk));
            Visit::Next
        })?;
        Ok(extents)
    }

    /// Fences a disk. After this returns, no new row can point to the disk, but its log remains
    /// readable. Blocks the calling thread.
    pub(super) fn fence(&self, slot: &Slot) {
        if let Some(log) = &slot.log {
            let (path, reason) =
                (slot.entry.directory.clone().into(), "the disk was released".to_owned());
            log.inner.stop(&StoreError::Stopped { path, reason });
        }
        self.index().detach(slot.id);
    }

    /// Closes the files of a fenced disk, so that it can be unmounted.
    pub(super) fn close(&self, disk: DiskId) {
        let log = self.with_slot_mut(disk, |slot| {
            slot.fault = slot.current_fault();
            slot.log.take()
        });
        // The log is dropped outside the lock, because closing its files may block on the disk.
        drop(log);
    }

    /// Fences and closes an empty disk, and completes its retirement if it is retiring. Blocks the
    /// calling thread.
    fn release_disk(&self, disk: DiskId) -> Result<(), StoreError> {
        let Some(slot) = self.with_slot(disk, Slot::clone) else { return Ok(()) };
        let working = slot.online_log().cloned();
        self.fence(&slot);
        if self.count_extents(disk)? > 0 {
            // A seal completed before the fence. The disk is now offline, so repair fetches the
            // sealed extent. Repair reads it from this disk if the disk is still readable.
            return Ok(());
        }
        self.close(disk);
        if slot.entry.role != Role::Retiring {
            return Ok(());
        }
        let (entry, mut batch) = (Entry { role: Role::Retired, ..slot.entry }, Batch::new());
        roster::put(disk, &entry, &mut batch)?;
        batch.delete(Family::Local, position_key(disk));
        self.meta().write(&[batch], Durability::Synced)?;
        if let Some(Err(error)) = working.map(|log| remove_segments(log.inner.files.disk())) {
            log::warn!(%error, "failed to remove the segments of a retired disk");
        }
        drop(slot.log);
        log::info!(folder = entry.directory, %disk, "retired a disk");
        self.with_slot_mut(disk, |slot| *slot = Slot::closed(disk, entry));
        Ok(())
    }
}

/// Checks that `directory` holds `disk`, can sync and can create a file. Blocks the calling thread.
fn probe(directory: &dyn Disk, disk: DiskId) -> Result<(), StoreError> {
    if read_label(directory)?.disk != disk {
        let reason = "the directory now holds a different disk".to_owned();
        return Err(StoreError::Stopped { path: LABEL_FILE.into(), reason });
    }
    // The sync reaches the device even though there is nothing to write.
    directory.open(LABEL_FILE, Create::MustExist)?.sync()?;
    drop(directory.open(PROBE_FILE, Create::IfMissing)?);
    directory.remove(PROBE_FILE)
}

/// Syncs a temporary file among the data directory's segments. Only a failed sync is an error,
/// because this disk cannot be replaced. Blocks the calling thread.
fn probe_home(directory: &dyn Disk) -> Result<(), StoreError> {
    let synced = directory.open(PROBE_FILE, Create::IfMissing).and_then(|file| {
        directory.remove(PROBE_FILE)?;
        file.sync()
    });
    if matches!(synced, Err(StoreError::Stopped { .. })) { synced } else { Ok(()) }
}
