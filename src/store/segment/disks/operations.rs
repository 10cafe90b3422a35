//! Operator commands for disks: retiring a disk, cancelling a retirement and replacing a disk.

use std::sync::Arc;

use quorate_macros::boxed;

use super::Disks;
use super::discovery::{
    DirectoryContents, DiscoveredDisk, examine, initialize_disk, read_label, remove_segments,
};
use super::one_per_file_system;
use super::roster::{self, Entry, Role};
use super::slot::Slot;
use crate::error::StoreError;
use crate::meta::{Batch, Durability};
use crate::segment::headroom::WriteSource;
use quorate_base::env::log;
use quorate_base::types::{ByteCount, DiskId};

/// The reason why a disk was not retired or replaced. A rejected command changes nothing, with two
/// exceptions. A storage failure may leave the command partly applied. The command may also have
/// closed an offline disk that is no longer in its directory.
#[derive(Debug, thiserror::Error)]
pub enum DiskChangeError {
    /// No disk has the given directory or id.
    #[error("disk {0} is not in use on this node")]
    NoSuchDisk(String),
    /// A new disk must be in a configured directory.
    #[error("directory {0} is not listed in node.disks")]
    NotNamed(String),
    /// The other disks do not have enough free space for the disk's data.
    #[error("disk {folder} holds {held}, but the other disks have only {room} of free space")]
    NoRoom {
        /// The disk's directory.
        folder: String,
        /// The live bytes on the disk.
        held: ByteCount,
        /// The free space on the other disks.
        room: ByteCount,
    },
    /// The disk is online, so its data can still be moved.
    #[error("disk {0} is in use")]
    InUse(String),
    /// There is no retirement that can be cancelled.
    #[error("disk {0} is not retiring, or is offline")]
    NotRetiring(String),
    /// The directory still holds an offline disk.
    #[error("directory {0} still holds one of this node's existing disks, not a new disk")]
    StillThere(String),
    /// The directory holds other data or cannot be opened.
    #[error("cannot use directory {folder}: {reason}")]
    Unusable {
        /// The directory.
        folder: String,
        /// The reason why the directory is unusable.
        reason: String,
    },
    /// The metadata store or the new disk failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Disks {
    /// Starts retiring a disk, so that it accepts no new extents and its data is moved to the other
    /// disks. Retiring an offline disk declares that it will not return. `name` is the disk's
    /// directory or id. The change is durable when this returns.
    ///
    /// # Errors
    /// Returns [`DiskChangeError::NoSuchDisk`], or [`DiskChangeError::NoRoom`] if the disk is
    /// online and its data does not fit on the other disks.
    #[boxed]
    pub async fn retire(&self, name: &str) -> Result<(), DiskChangeError> {
        let _roster_guard = self.inner.roster_lock.lock().await;
        let slot = self.find_slot(name)?;
        let live_bytes = slot.online_log().map(|log| log.stats().live_bytes);
        let others = self.writable_logs().into_iter().filter(|log| log.disk() != slot.id);
        let free_space = one_per_file_system(others)
            .map(|log| log.inner.headroom.available(WriteSource::Repair));
        let free_space = free_space.fold(0, u64::saturating_add);
        if !self.are_several() || live_bytes.is_some_and(|live_bytes| live_bytes >= free_space) {
            let (live_bytes, free_space) =
                (ByteCount(live_bytes.unwrap_or(0)), ByteCount(free_space));
            return Err(DiskChangeError::NoRoom {
                folder: slot.entry.directory,
                held: live_bytes,
                room: free_space,
            });
        }
        self.set_role(slot, Role::Retiring).await
    }

    /// Cancels the retirement of a disk, so that it accepts extents again. Extents that were
    /// already moved are not moved back.
    ///
    /// # Errors
    /// Returns [`DiskChangeError::NoSuchDisk`] or [`DiskChangeError::NotRetiring`].
    #[boxed]
    pub async fn keep(&self, name: &str) -> Result<(), DiskChangeError> {
        let _roster_guard = self.inner.roster_lock.lock().await;
        let slot = self.find_slot(name)?;
        if slot.entry.role != Role::Retiring || slot.online_log().is_none() {
            return Err(DiskChangeError::NotRetiring(slot.entry.directory));
        }
        self.set_role(slot, Role::InUse).await
    }

    /// Initializes the empty directory `folder` as a new disk, and retires the offline disk that
    /// was there before. The change is durable when this returns.
    ///
    /// # Errors
    /// Returns a [`DiskChangeError`] if the directory is not configured, or if it is neither empty
    /// nor a retired disk.
    #[boxed]
    pub async fn replace(&self, folder: &str) -> Result<(), DiskChangeError> {
        let _roster_guard = self.inner.roster_lock.lock().await;
        let (dependencies, name) = (&self.inner.dependencies, folder.to_owned());
        if !dependencies.folders.accepts_extents(folder) {
            return Err(DiskChangeError::NotNamed(name));
        }
        let new = self.blocking(move |disks| disks.install_replacement(&name)).await?;
        let slot = dependencies.open_slot(new, &self.inner.log_group).await?;
        self.inner.unused.lock().remove(folder);
        let mut slots = self.inner.slots.write();
        slots.retain(|old| old.id != slot.id);
        slots.push(slot);
        Ok(())
    }

    /// Finds a disk by id or directory. If several disks share the directory, returns the one that
    /// most needs an operator's attention.
    fn find_slot(&self, name: &str) -> Result<Slot, DiskChangeError> {
        let id = name.parse::<DiskId>().ok();
        let slots = self.inner.slots.read();
        let matching =
            slots.iter().filter(|slot| Some(slot.id) == id || slot.entry.directory == name);
        let matching = matching.filter(|slot| slot.entry.role != Role::Retired);
        let first = matching.min_by_key(|slot| (slot.entry.role, slot.online_log().is_some()));
        first.cloned().ok_or_else(|| DiskChangeError::NoSuchDisk(name.to_owned()))
    }

    async fn set_role(&self, slot: Slot, role: Role) -> Result<(), DiskChangeError> {
        let (disk, entry) = (slot.id, Entry { role, ..slot.entry });
        self.blocking(move |disks| {
            let mut batch = Batch::new();
            roster::put(disk, &entry, &mut batch)?;
            disks.meta().write(&[batch], Durability::Synced)?;
            log::info!(folder = entry.directory, %disk, ?role, "changed a disk's role at an operator's request");
            disks.with_slot_mut(disk, |slot| {
                slot.entry = entry;
                slot.empty_checks = 0;
                slot.extents_left = slot.extents_left.filter(|_| slot.online_log().is_none());
            });
            Ok(())
        })
        .await
    }

    /// Initializes the directory `name` as a new disk, and marks the disks that were previously in
    /// that directory as retiring in the same write. Blocks the calling thread.
    fn install_replacement(&self, name: &str) -> Result<DiscoveredDisk, DiskChangeError> {
        let (dependencies, mut changes) = (&self.inner.dependencies, Batch::new());
        let old = self.close_previous_disks(name)?;
        let new = if name == dependencies.folders.home {
            remove_segments(&*dependencies.home)?;
            roster::remove(dependencies.home_id, &mut changes);
            let entry = Entry { directory: name.to_owned(), role: Role::InUse };
            DiscoveredDisk {
                id: dependencies.home_id,
                entry,
                found: Ok(Arc::clone(&dependencies.home)),
            }
        } else {
            let roster = roster::read(self.meta())?;
            let is_retired = |id| roster.get(&id).is_some_and(|entry| entry.role == Role::Retired);
            let directory = match examine(dependencies, name, &roster) {
                DirectoryContents::Blank(directory) => directory,
                DirectoryContents::Known(id, directory) if is_retired(id) => {
                    remove_segments(&*directory).map(|()| directory)?
                }
                DirectoryContents::Known(..) => {
                    return Err(DiskChangeError::StillThere(name.to_owned()));
                }
                DirectoryContents::Unusable(reason) => {
                    return Err(DiskChangeError::Unusable { folder: name.to_owned(), reason });
                }
            };
            initialize_disk(dependencies, name, directory, &mut changes)?
        };
        let retiring = Entry { directory: name.to_owned(), role: Role::Retiring };
        for disk in &old {
            roster::put(*disk, &retiring, &mut changes)?;
        }
        self.meta().write(&[changes], Durability::Synced)?;
        for disk in old {
            self.with_slot_mut(disk, |slot| slot.entry = retiring.clone());
        }
        Ok(new)
    }

    /// Closes the disks that were previously in the directory `name`, and returns their ids.
    /// Closing them releases the directory's lock. Blocks the calling thread.
    fn close_previous_disks(&self, name: &str) -> Result<Vec<DiskId>, DiskChangeError> {
        let is_in_directory =
            |slot: &&Slot| slot.entry.directory == name && slot.entry.role != Role::Retired;
        let old: Vec<Slot> =
            self.inner.slots.read().iter().filter(is_in_directory).cloned().collect();
        for slot in &old {
            if slot.online_log().is_some() || slot.id == self.inner.dependencies.home_id {
                return Err(DiskChangeError::InUse(name.to_owned()));
            }
            let label = slot.log.as_ref().map(|log| read_label(log.inner.files.disk()));
            if matches!(label, Some(Ok(label)) if label.disk == slot.id) {
                return Err(DiskChangeError::StillThere(name.to_owned()));
            }
        }
        for slot in &old {
            self.fence(slot);
            self.close(slot.id);
        }
        Ok(old.iter().map(|slot| slot.id).collect())
    }
}
