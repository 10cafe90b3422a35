//! The twin of a machine's mount points: bays for disks besides that of the data folder.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate::store::{Disk, Mounts, StoreError};

use crate::disk::SimDisk;
use crate::power::Power;

/// Disks by the names of their folders. Clones are one machine, for one boot.
#[derive(Clone, Default)]
pub struct Bays(Arc<Mutex<BTreeMap<String, SimDisk>>>);

impl Bays {
    /// The folder of the bay with that number.
    #[must_use]
    pub fn name(number: u8) -> String {
        format!("/bay/{number}")
    }

    /// So many bays, numbered from 0, with empty disks.
    #[must_use]
    pub fn filled(count: u8, power: &Power) -> Self {
        let disks = (0..count).map(|number| (Self::name(number), SimDisk::new(power.clone())));
        Self(Arc::new(Mutex::new(disks.collect())))
    }

    /// The bays of the next boot, with what `survive` leaves of each disk.
    #[must_use]
    pub fn after(&self, survive: impl Fn(&str, &SimDisk) -> SimDisk) -> Self {
        let disks = self.0.lock();
        let left = disks.iter().map(|(name, disk)| (name.clone(), survive(name, disk)));
        Self(Arc::new(Mutex::new(left.collect())))
    }

    /// The disk in a folder.
    #[must_use]
    pub fn disk(&self, name: &str) -> Option<SimDisk> {
        self.0.lock().get(name).cloned()
    }

    /// Puts a disk into a folder.
    pub fn mount(&self, name: &str, disk: SimDisk) {
        self.0.lock().insert(name.to_owned(), disk);
    }

    /// Pulls a disk out: its open files fail, and an empty folder is left. Gives the disk, for another boot.
    pub fn pull(&self, name: &str, power: &Power) -> Option<SimDisk> {
        let pulled = self.disk(name)?.kill(power.clone());
        self.mount(name, SimDisk::new(power.clone()));
        Some(pulled)
    }
}

impl Mounts for Bays {
    fn open(&self, name: &str) -> Result<Arc<dyn Disk>, StoreError> {
        let reason = "not there".to_owned();
        let absent = StoreError::Io { action: "open", path: name.into(), reason };
        Ok(Arc::new(self.disk(name).ok_or(absent)?))
    }
}
