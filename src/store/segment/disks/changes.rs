//! What operators do with disks: retire one, and put a new one in the place of another.

use std::sync::Arc;

use super::Disks;
use super::roster::{self, Entry, Role};
use super::slot::Slot;
use super::survey::{Found, Surveyed, clear, examine, read_label, take_in};
use crate::store::error::StoreError;
use crate::store::meta::{Batch, Durability};
use crate::store::segment::headroom::Source;
use crate::types::{ByteCount, DiskId};

/// Why a disk was not retired or replaced. Nothing was changed, unless storage failed; but a disk that is out and has
/// left its folder may have been closed.
#[derive(Debug, thiserror::Error)]
pub enum DiskRefusal {
    /// No disk has that folder or id.
    #[error("this node has no disk {0} in use")]
    NoSuchDisk(String),
    /// A new disk must be in a folder of the configuration.
    #[error("node.disks does not name the folder {0}")]
    NotNamed(String),
    /// Its bytes would have nowhere to go.
    #[error("disk {folder} holds {held}, and the other disks have room for {room}")]
    NoRoom {
        /// The disk.
        folder: String,
        /// Its living bytes.
        held: ByteCount,
        /// What the others take.
        room: ByteCount,
    },
    /// It has bytes that can be moved.
    #[error("disk {0} is in use")]
    InUse(String),
    /// There is nothing to take back.
    #[error("disk {0} is not retiring, or does not work")]
    NotRetiring(String),
    /// The folder holds a disk that is out.
    #[error("the folder {0} holds one of this node's disks, and no new one")]
    StillThere(String),
    /// The folder holds something else, or cannot be opened.
    #[error("the folder {folder} cannot be used: {reason}")]
    Unusable {
        /// The folder.
        folder: String,
        /// Why not.
        reason: String,
    },
    /// The tables or the new disk failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Disks {
    /// Has a disk take no more bytes, and those that it has go to the others; durable when it returns. If it is out,
    /// this says that it will not come back. `name` is its folder or its id.
    ///
    /// # Errors
    /// [`DiskRefusal::NoSuchDisk`]; [`DiskRefusal::NoRoom`] if it works and the others cannot take its bytes.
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

    /// Has a disk that retires take bytes again. What was moved stays where it is.
    ///
    /// # Errors
    /// [`DiskRefusal::NoSuchDisk`], [`DiskRefusal::NotRetiring`].
    pub async fn keep(&self, name: &str) -> Result<(), DiskRefusal> {
        let _changing = self.inner.changing.lock().await;
        let slot = self.named(name)?;
        if slot.entry.role != Role::Retiring || slot.working().is_none() {
            return Err(DiskRefusal::NotRetiring(slot.entry.folder));
        }
        self.set_role(slot, Role::InUse).await
    }

    /// Takes the empty `folder` for a new disk, and retires the one that was there and is out; durable when it returns.
    ///
    /// # Errors
    /// [`DiskRefusal`] if the configuration does not name the folder, or it holds anything but a retired disk.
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

    /// The disk with that id; else of those in that folder the one that needs an operator most.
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
            tracing::info!(folder = entry.folder, %disk, ?role, "an operator changed a disk");
            disks.change(disk, |slot| {
                slot.entry = entry;
                slot.empty_looks = 0;
                slot.left = slot.left.filter(|_| slot.working().is_none());
            });
            Ok(())
        })
        .await
    }

    /// Makes a new disk of the folder `name`, in one write with the end of those that were there. Blocks.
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

    /// Closes the disks that were in the folder `name`, whose lock they hold, and names them. Blocks.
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
