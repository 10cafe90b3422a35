//! A virtual disk for one node. It is an ext4 file system in an image file, and it can simulate a
//! power failure.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Context;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use super::command::{path_str, run};
use super::kernel::shut_down_ext4;

/// Name of the file that fills the disk.
const BALLAST: &str = "ballast";

/// Name of a file that is written without a sync just before a power failure. The file must be gone
/// after the power failure.
const UNSYNCED: &str = "unsynced";

/// Name of the file that tests whether the disk accepts writes.
const PROBE: &str = "probe";

/// A mounted disk. Dropping it unmounts the file system but leaves the image file.
pub struct Disk {
    image: PathBuf,
    mount: PathBuf,
}

impl Disk {
    /// Creates a file system of `bytes` bytes in the file `image` and mounts it at `mount`.
    ///
    /// # Errors
    /// Returns an error if there is not enough free space or mounting is not permitted.
    pub fn make(image: PathBuf, mount: PathBuf, bytes: u64) -> anyhow::Result<Self> {
        let file = File::create(&image)
            .with_context(|| format!("cannot create disk image {}", image.display()))?;
        file.set_len(bytes)?;
        fs::create_dir_all(&mount)?;
        run("mkfs.ext4", &["-q", "-F", "-m", "0", path_str(&image)?])?;
        let disk = Self { image, mount };
        disk.mount()?;
        Ok(disk)
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// Simulates a power failure. Unsynced data is lost, and all I/O fails until
    /// [`Disk::power_on`]. Returns whether the disk now rejects writes.
    ///
    /// # Errors
    /// Returns an error if the disk is not mounted.
    pub fn power_off(&self) -> anyhow::Result<bool> {
        // This write fails on a full disk, in which case there is no marker to lose.
        drop(fs::write(self.mount.join(UNSYNCED), [7; 4_096]));
        shut_down_ext4(&self.mount).with_context(|| {
            format!("cannot shut down the file system at {}", self.mount.display())
        })?;
        Ok(fs::write(self.mount.join(PROBE), [7]).is_err())
    }

    /// Remounts the disk after a power failure. Returns whether the unsynced data was lost.
    ///
    /// # Errors
    /// Returns an error if a process has a file open on the disk or the file system cannot be
    /// mounted.
    pub fn power_on(&self) -> anyhow::Result<bool> {
        run("umount", &[path_str(&self.mount)?])?;
        self.mount()?;
        let unsynced = self.mount.join(UNSYNCED);
        let survived = fs::read(&unsynced).is_ok_and(|bytes| bytes == [7; 4_096]);
        remove(&unsynced)?;
        Ok(!survived)
    }

    /// Returns whether the disk has no free space for another block.
    ///
    /// # Errors
    /// Returns an error if the test write fails for another reason.
    pub fn is_full(&self) -> anyhow::Result<bool> {
        let probe = self.mount.join(PROBE);
        let written = fs::write(&probe, [7; 4_096]);
        remove(&probe)?;
        match written {
            Ok(()) => Ok(false),
            Err(error) if error.raw_os_error() == Some(Errno::NOSPC.raw_os_error()) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// Allocates all free space on the disk.
    ///
    /// # Errors
    /// Returns an error if the disk is powered off.
    pub fn fill(&self) -> anyhow::Result<()> {
        let path = self.mount.join(BALLAST);
        let file = File::create(&path).context("cannot create the ballast file")?;
        let mut step: u64 = statvfs(&self.mount)?.f_bavail * statvfs(&self.mount)?.f_frsize;
        let mut length = 0;
        // Halve the allocation size after each failure until not even one block fits.
        while step >= 4_096 {
            match fallocate(&file, FallocateFlags::empty(), length, step) {
                Ok(()) => length += step,
                Err(_) => step /= 2,
            }
        }
        Ok(())
    }

    /// Releases the space that [`Disk::fill`] allocated.
    ///
    /// # Errors
    /// Returns an error if the disk is powered off.
    pub fn empty_ballast(&self) -> anyhow::Result<()> {
        Ok(remove(&self.mount.join(BALLAST))?)
    }

    fn mount(&self) -> anyhow::Result<()> {
        run("mount", &["-o", "loop,data=ordered", path_str(&self.image)?, path_str(&self.mount)?])
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Ok(mount) = path_str(&self.mount) {
            // If this fails, the mount disappears with the sandbox.
            drop(run("umount", &[mount]));
        }
    }
}

/// Removes a file if it exists.
fn remove(path: &Path) -> std::io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
