//! Finds out that a disk has failed, moves extents off one that retires, and lets go of one that is empty.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;

use super::roster::{self, Entry, Role};
use super::slot::Slot;
use super::survey::{LABEL_FILE, PROBE_FILE, clear, read_label};
use super::writing::{Route, lot_of};
use super::{Disks, Spread};
use crate::store::disk::{Create, Disk};
use crate::store::error::StoreError;
use crate::store::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit};
use crate::store::segment::index::{disk_in_chunks_key, position_key};
use crate::store::segment::inventory::held_rows;
use crate::store::segment::{FragmentKey, HeldExtent, SealedExtent, SegmentLog};
use crate::types::{DiskId, ExtentId};

/// Chunks that a move holds in memory.
const MOVED_AT_ONCE: u32 = 4;

/// How often a disk that works is found empty before it is let go: at least, for seals may be on their way to it, and
/// at most, while writers that began there have not ended.
const EMPTY_LOOKS_MIN: u32 = 2;
const EMPTY_LOOKS_MAX: u32 = 300;

/// In `Family::Local` while a disk is out and not all rows say so whose bytes lay there.
pub(super) const UNFLAGGED_KEY: &[u8] = b"disks|unflagged";

/// Whether bytes may be lacking on this node of which no row says so yet. Any partition may have some.
///
/// # Errors
/// If the tables cannot be read.
pub fn lacks_unflagged(meta: &dyn MetaStore) -> Result<bool, StoreError> {
    Ok(meta.get(Family::Local, UNFLAGGED_KEY)?.is_some())
}

/// A disk whose extents are to go to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiskToEmpty {
    /// Its id.
    pub disk: DiskId,
    /// Whether they are to be fetched; else they can be [moved](Disks::relocate).
    pub is_out: bool,
}

/// Keeps other writers from an extent that is being moved.
struct Moving<'a> {
    disks: &'a Disks,
    key: FragmentKey,
    to: SegmentLog,
}

impl Drop for Moving<'_> {
    fn drop(&mut self) {
        self.to.abandon(self.key.extent, self.key.fragment);
        self.disks.inner.routes.lock().remove(&self.key);
    }
}

impl Disks {
    /// The disks that work and have a label. The data folder's has none: if it is gone, the tables fail.
    #[must_use]
    pub fn to_probe(&self) -> Vec<DiskId> {
        let disks = self.working().into_iter().map(|log| log.disk());
        disks.filter(|disk| *disk != self.inner.parts.home_id).collect()
    }

    /// Told when a write failed in a way that a probe may explain.
    #[must_use]
    pub fn troubled(&self) -> Arc<Notify> {
        Arc::clone(&self.inner.troubled)
    }

    /// Stops a disk unless it is where it was, syncs, and takes a new file. Writes do not tell that: they go on into
    /// files that are open, even if these were removed or unmounted. It does not return if the disk hangs.
    pub async fn probe(&self, disk: DiskId) {
        let Ok(log) = self.working_log(disk) else { return };
        match self.blocking(move |_| probe(log.inner.files.disk(), disk)).await {
            Ok(())
            | Err(
                StoreError::Full { .. } | StoreError::TooManyFiles { .. } | StoreError::Stopping,
            ) => {}
            Err(StoreError::Stopped { reason, .. }) => self.fail(disk, reason),
            Err(error) => self.fail(disk, error.to_string()),
        }
    }

    /// Stops a disk until the node is started again.
    pub fn fail(&self, disk: DiskId, reason: String) {
        let Ok(log) = self.working_log(disk) else { return };
        let folder = self.look(disk, |slot| slot.entry.folder.clone()).unwrap_or_default();
        tracing::error!(folder, %disk, reason, "a disk is stopped");
        log.inner.stop(&StoreError::Stopped { path: folder.into(), reason });
    }

    /// The disks that are out or retire, until they were let go.
    #[must_use]
    pub fn to_empty(&self) -> Vec<DiskToEmpty> {
        let is_due = |slot: &&Slot| match slot.entry.role {
            Role::InUse if slot.working().is_some() => false,
            Role::InUse => self.are_several() && (slot.log.is_some() || slot.left != Some(0)),
            Role::Retiring => true,
            Role::Retired => false,
        };
        let due = |slot: &Slot| DiskToEmpty { disk: slot.id, is_out: slot.working().is_none() };
        self.inner.slots.read().iter().filter(is_due).map(due).collect()
    }

    /// So many disks are out whose extents are not all flagged: [`lacks_unflagged`] says whether that is any. It
    /// need not be durable, for a start finds it out anew.
    ///
    /// # Errors
    /// If the tables fail.
    pub async fn note_unflagged(&self, disks: usize) -> Result<(), StoreError> {
        let are_some = disks > 0;
        if lacks_unflagged(self.meta())? == are_some {
            return Ok(());
        }
        let mut batch = Batch::new();
        match are_some {
            true => batch.put(Family::Local, UNFLAGGED_KEY, Bytes::new()),
            false => batch.delete(Family::Local, UNFLAGGED_KEY),
        }
        self.blocking(move |disks| disks.meta().write(&[batch], Durability::Derived)).await
    }

    /// As [`Disks::held`], of one disk.
    ///
    /// # Errors
    /// If rows cannot be read.
    pub async fn held_on(
        &self,
        disk: DiskId,
        after: Option<(ExtentId, u8)>,
        max: usize,
    ) -> Result<Vec<HeldExtent>, StoreError> {
        self.blocking(move |disks| held_rows(disks.meta(), Some(disk), after, max)).await
    }

    /// Copies an extent to a disk that takes bytes, and seals it there with `record`. False if it is being written, or
    /// is not as it was `found` any more.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if a chunk is; those of a seal. The extent stays where it is.
    pub async fn relocate(
        &self,
        extent: ExtentId,
        fragment: u8,
        found: &SealedExtent,
        record: Bytes,
    ) -> Result<bool, StoreError> {
        let key = FragmentKey { extent, fragment };
        let to = self.for_repairs().choose(lot_of(extent), None)?;
        to.check_headroom(0)?;
        let Some(moving) = self.begin_move(key, to) else { return Ok(false) };
        let mut next = 0;
        while next < found.chunks {
            let until = found.chunks.min(next.saturating_add(MOVED_AT_ONCE));
            let read = self.read_many(extent, fragment, next..until).await?.unwrap_or_default();
            if read.is_empty() {
                return Ok(false);
            }
            for chunk in read {
                let (crc, payload) = chunk?;
                moving.to.append(extent, fragment, next, crc, payload).await?;
                next += 1;
            }
        }
        // The record says which fragment the bytes are: they must be those that were read.
        if self.find(extent, fragment)?.as_ref() != Some(found) {
            return Ok(false);
        }
        moving.to.seal(extent, fragment, found.chunks, record).await?;
        Ok(true)
    }

    fn begin_move(&self, key: FragmentKey, to: SegmentLog) -> Option<Moving<'_>> {
        let mut routes = self.inner.routes.lock();
        if routes.contains_key(&key) {
            return None;
        }
        routes.insert(key, Route::Moving);
        Some(Moving { disks: self, key, to })
    }

    /// Counts what is left on a disk that is being emptied, which reads the whole index. If that is nothing, its
    /// files are closed, and one that retires is retired.
    ///
    /// # Errors
    /// If the tables fail.
    pub async fn settle(&self, disk: DiskId) -> Result<(), StoreError> {
        let left = self.blocking(move |disks| disks.count(disk)).await?;
        let _changing = self.inner.changing.lock().await;
        let is_written_to = (self.inner.routes.lock().values())
            .any(|route| matches!(route, Route::To(to) if *to == disk));
        let looks_due = if is_written_to { EMPTY_LOOKS_MAX } else { EMPTY_LOOKS_MIN };
        let is_due = self.change(disk, |slot| {
            slot.left = Some(left);
            slot.empty_looks = if left == 0 { slot.empty_looks.saturating_add(1) } else { 0 };
            let has_retired = slot.entry.role == Role::Retiring && slot.empty_looks >= looks_due;
            left == 0 && (slot.working().is_none() || has_retired)
        });
        match is_due {
            Some(true) => self.blocking(move |disks| disks.let_go(disk)).await,
            _ => Ok(()),
        }
    }

    /// Blocks.
    fn count(&self, disk: DiskId) -> Result<u64, StoreError> {
        let mut count = 0;
        self.meta().scan(Family::Chunks, &KeyRange::prefix([]), &mut |key, _| {
            count += u64::from(disk_in_chunks_key(key) == Some(disk));
            Visit::Next
        })?;
        Ok(count)
    }

    /// From the return on no row comes to name the disk. Its log can still be read. Blocks.
    pub(super) fn fence(&self, slot: &Slot) {
        if let Some(log) = &slot.log {
            let (path, reason) = (slot.entry.folder.clone().into(), "it is let go".to_owned());
            log.inner.stop(&StoreError::Stopped { path, reason });
        }
        if let Spread::Several(neighbours) = &self.inner.spread {
            neighbours.leave(slot.id);
        }
    }

    /// Closes the files of a disk that was fenced, so that it can be unmounted.
    pub(super) fn close(&self, disk: DiskId) {
        let log = self.change(disk, |slot| {
            slot.fault = slot.trouble();
            slot.log.take()
        });
        // Dropped outside the lock: closing may wait for the disk.
        drop(log);
    }

    /// Blocks.
    fn let_go(&self, disk: DiskId) -> Result<(), StoreError> {
        let Some(slot) = self.look(disk, Slot::clone) else { return Ok(()) };
        let working = slot.working().cloned();
        self.fence(&slot);
        if self.count(disk)? > 0 {
            // A seal came between. The disk is out now, so that extent is fetched, from here if it can be read.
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
        if let Some(Err(error)) = working.map(|log| clear(log.inner.files.disk())) {
            tracing::warn!(%error, "the segments of a retired disk were not removed");
        }
        drop(slot.log);
        tracing::info!(folder = entry.folder, %disk, "a disk is retired");
        self.change(disk, |slot| *slot = Slot::closed(disk, entry));
        Ok(())
    }
}

/// Blocks.
fn probe(folder: &dyn Disk, disk: DiskId) -> Result<(), StoreError> {
    if read_label(folder)?.disk != disk {
        let reason = "another disk is in its place".to_owned();
        return Err(StoreError::Stopped { path: LABEL_FILE.into(), reason });
    }
    // There is nothing to write, and the device is asked all the same.
    folder.open(LABEL_FILE, Create::MustExist)?.sync()?;
    drop(folder.open(PROBE_FILE, Create::IfMissing)?);
    folder.remove(PROBE_FILE)
}
