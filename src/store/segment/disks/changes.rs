//! Operator commands for disks: retiring a disk, cancelling a retirement and replacing a disk.

use std::sync::Arc;

use super::Disks;
use super::roster::{self, Entry, Role};
use super::slot::Slot;
use super::survey::{Found, Surveyed, clear, examine, read_label, take_in};
use crate::store::error::StoreError;
use crate::store::meta::{Batch, Durability};
use crate::store::segment::headroom::Source;
use crate::types::{ByteCount, DiskId};

/// The reason why a disk was not retired or replaced. Nothing was changed unless storage failed,
/// except that an offline disk that is no longer in its directory may have been closed.
#[derive(Debug, thiserror::Error)]
pub enum DiskRefusal {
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
    /// Returns [`DiskRefusal::NoSuchDisk`], or [`DiskRefusal::NoRoom`] if the disk is online and
    /// its data does not fit on the other disks.
    pub async fn retire(&self, name: &str) -> Result<(), DiskRefusal> {
        let _changing = self.inner.changing.lock().await;
        let slot = self.named(name)?;
        let held = slot.working().map(|log| log.figures().live_bytes);
        let others = self.takers().into_iter().filter(|log| log.disk() != slot.id);
        let room = others.map(|log| log.inner.headroom.room(Source::Peers));
        let room = room.fold(0, u64::saturating_add);
        if !self.are_several() || held.is_some_and(|held| held >= room) {
            let (held, room) = (ByteCount(held.unwrap_or(0)), ByteCount(room));
            return Err(DiskRefusal::NoRoom { folder: slot.entry.folder, held, room });
        }
        self.set_role(slot, Role::Retiring).await
    }

    /// Cancels the retirement of a disk, so that it accepts extents again. Extents that were
    /// already moved are not moved back.
    ///
    /// # Errors
    /// Returns [`DiskRefusal::NoSuchDisk`] or [`DiskRefusal::NotRetiring`].
    pub async fn keep(&self, name: &str) -> Result<(), DiskRefusal> {
        let _changing = self.inner.changing.lock().await;
        let slot = self.named(name)?;
        if slot.entry.role != Role::Retiring || slot.working().is_none() {
            return Err(DiskRefusal::NotRetiring(slot.entry.folder));
        }
        self.set_role(slot, Role::InUse).await
    }

    /// Initializes the empty directory `folder` as a new disk, and retires the offline disk that
    /// was there before. The change is durable when this returns.
    ///
    /// # Errors
    /// Returns a [`DiskRefusal`] if the directory is not configured, or if it is neither empty nor
    /// a retired disk.
    pub async fn replace(&self, folder: &str) -> Result<(), DiskRefusal> {
        let _changing = self.inner.changing.lock().await;
        let (parts, name) = (&self.inner.parts, folder.to_owned());
        if !parts.folders.takes_bytes(folder) {
            return Err(DiskRefusal::NotNamed(name));
        }
        let new = self.blocking(move |disks| disks.put_in_place(&name)).await?;
        let slot = parts.open_slot(new, &self.inner.company).await?;
        self.inner.unused.lock().remove(folder);
        let mut slots = self.inner.slots.write();
        slots.retain(|old| old.id != slot.id);
        slots.push(slot);
        Ok(())
    }

    /// Finds a disk by id or directory. If several disks share the directory, returns the one that
    /// most needs an operator's attention.
    fn named(&self, name: &str) -> Result<Slot, DiskRefusal> {
        let id = name.parse::<DiskId>().ok();
        let slots = self.inner.slots.read();
        let meant = slots.iter().filter(|slot| Some(slot.id) == id || slot.entry.folder == name);
        let meant = meant.filter(|slot| slot.entry.role != Role::Retired);
        let first = meant.min_by_key(|slot| (slot.entry.role, slot.working().is_some()));
        first.cloned().ok_or_else(|| DiskRefusal::NoSuchDisk(name.to_owned()))
    }

    async fn set_role(&self, slot: Slot, role: Role) -> Result<(), DiskRefusal> {
        let (disk, entry) = (slot.id, Entry { role, ..slot.entry });
        self.blocking(move |disks| {
            let mut batch = Batch::new();
            roster::put(disk, &entry, &mut batch)?;
            disks.meta().write(&[batch], Durability::Synced)?;
            tracing::info!(folder = entry.folder, %disk, ?role, "changed a disk's role at an operator's request");
            disks.change(disk, |slot| {
                slot.entry = entry;
                slot.empty_looks = 0;
                slot.left = slot.left.filter(|_| slot.working().is_none());
            });
            Ok(())
        })
        .await
    }

    /// Initializes the directory `name` as a new disk, and marks its previous disks as retiring in
    /// the same write. Blocks.
    fn put_in_place(&self, name: &str) -> Result<Surveyed, DiskRefusal> {
        let (parts, mut changes) = (&self.inner.parts, Batch::new());
        let old = self.vacate(name)?;
        let new = if name == parts.folders.home {
            clear(&*parts.home)?;
            roster::strike(parts.home_id, &mut changes);
            let entry = Entry { folder: name.to_owned(), role: Role::InUse };
            Surveyed { id: parts.home_id, entry, found: Ok(Arc::clone(&parts.home)) }
        } else {
            let roster = roster::read(self.meta())?;
            let is_retired = |id| roster.get(&id).is_some_and(|entry| entry.role == Role::Retired);
            let folder = match examine(parts, name, &roster) {
                Found::Blank(folder) => folder,
                Found::Known(id, folder) if is_retired(id) => clear(&*folder).map(|()| folder)?,
                Found::Known(..) => return Err(DiskRefusal::StillThere(name.to_owned())),
                Found::Unusable(reason) => {
                    return Err(DiskRefusal::Unusable { folder: name.to_owned(), reason });
                }
            };
            take_in(parts, name, folder, &mut changes)?
        };
        let retiring = Entry { folder: name.to_owned(), role: Role::Retiring };
        for disk in &old {
            roster::put(*disk, &retiring, &mut changes)?;
        }
        self.meta().write(&[changes], Durability::Synced)?;
        for disk in old {
            self.change(disk, |slot| slot.entry = retiring.clone());
        }
        Ok(new)
    }

    /// Closes the previous disks of the directory `name`, which releases its lock, and returns
    /// their ids. Blocks.
    fn vacate(&self, name: &str) -> Result<Vec<DiskId>, DiskRefusal> {
        let is_there = |slot: &&Slot| slot.entry.folder == name && slot.entry.role != Role::Retired;
        let old: Vec<Slot> = self.inner.slots.read().iter().filter(is_there).cloned().collect();
        for slot in &old {
            if slot.working().is_some() || slot.id == self.inner.parts.home_id {
                return Err(DiskRefusal::InUse(name.to_owned()));
            }
            let label = slot.log.as_ref().map(|log| read_label(log.inner.files.disk()));
            if matches!(label, Some(Ok(label)) if label.disk == slot.id) {
                return Err(DiskRefusal::StillThere(name.to_owned()));
            }
        }
        for slot in &old {
            self.fence(slot);
            self.close(slot.id);
        }
        Ok(old.iter().map(|slot| slot.id).collect())
    }
}
