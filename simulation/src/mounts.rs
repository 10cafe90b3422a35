//! Simulated mount points for the additional disks of a machine. The disk of the data directory is
//! managed separately.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_store::{Disk, Mounts, StoreError};

use crate::disk::SimDisk;
use crate::power::Power;

/// The additional disks of one machine during one boot, by mount path. Clones share the same disks.
#[derive(Clone, Default)]
pub struct SimMounts(Arc<Mutex<BTreeMap<String, SimDisk>>>);

impl SimMounts {
    /// Returns the path of the mount point with this number.
    #[must_use]
    pub fn name(number: u8) -> String {
        format!("/bay/{number}")
    }

    /// Creates `count` mount points, numbered from 0, each with an empty disk.
    #[must_use]
    pub fn filled(count: u8, power: &Power) -> Self {
        let disks = (0..count).map(|number| (Self::name(number), SimDisk::new(power.clone())));
        Self(Arc::new(Mutex::new(disks.collect())))
    }

    /// Returns the mount points for the next boot. `survive` computes the state of each disk after
    /// the restart.
    #[must_use]
    pub fn after(&self, survive: impl Fn(&str, &SimDisk) -> SimDisk) -> Self {
        let disks = self.0.lock();
        let survivors = disks.iter().map(|(name, disk)| (name.clone(), survive(name, disk)));
        Self(Arc::new(Mutex::new(survivors.collect())))
    }

    /// Returns the disk that is mounted at `name`.
    #[must_use]
    pub fn disk(&self, name: &str) -> Option<SimDisk> {
        self.0.lock().get(name).cloned()
    }

    /// Mounts `disk` at `name`.
    pub fn mount(&self, name: &str, disk: SimDisk) {
        self.0.lock().insert(name.to_owned(), disk);
    }

    /// Detaches a disk, so that its open files fail and an empty directory remains. Returns the
    /// disk for use in a later boot.
    pub fn pull(&self, name: &str, power: &Power) -> Option<SimDisk> {
        let detached = self.disk(name)?.kill(power.clone());
        self.mount(name, SimDisk::new(power.clone()));
        Some(detached)
    }
}

impl Mounts for SimMounts {
    fn open(&self, name: &str) -> Result<Arc<dyn Disk>, StoreError> {
        let reason = "not there".to_owned();
        let absent = StoreError::Io { action: "open", path: name.into(), reason };
        Ok(Arc::new(self.disk(name).ok_or(absent)?))
    }
}
