//! The identity of the file system whose space a directory uses.
//!
//! Bind mounts share a device number, but each btrfs subvolume and each ZFS dataset has its own,
//! although it takes its space from a pool. The mount table names that pool. Without `/proc`, only
//! the device number is used.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{major, minor, statvfs};

use crate::disk::DiskSpace;
use quorate_base::codec::Crc32c;
use quorate_base::types::SortedSet;

/// The bit that separates the IDs of pools from device numbers, of which Linux uses 32 bits.
const POOL_ID_BIT: u64 = 1 << 48;

/// A file system, or a pool of file systems that share their space.
#[derive(Debug)]
pub struct FileSystem {
    device: u64,
    pool: Option<Pool>,
}

#[derive(Debug)]
struct Pool {
    /// The path of a btrfs device, or the name of a ZFS pool.
    name: String,
    is_zfs: bool,
}

/// A line of `/proc/self/mountinfo`.
struct Mount<'a> {
    id: &'a str,
    kind: &'a str,
    source: &'a str,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, origin) = line.split_once(" - ")?;
        let (mut mount, mut origin) = (mount.split(' '), origin.split(' '));
        Some(Self { id: mount.next()?, kind: origin.next()?, source: origin.next()? })
    }

    fn pool_name(&self) -> Option<&'a str> {
        match self.kind {
            "btrfs" => Some(self.source),
            "zfs" => self.source.split('/').next(),
            _ => None,
        }
    }
}

impl Pool {
    fn of(directory: &File) -> Option<Self> {
        let details = fs::read_to_string(format!("/proc/self/fdinfo/{}", directory.as_raw_fd()));
        let (details, table) = (details.ok()?, fs::read("/proc/self/mountinfo").ok()?);
        let mount_id = details.lines().find_map(|line| line.strip_prefix("mnt_id:"))?;
        Self::find(&String::from_utf8_lossy(&table), mount_id.trim())
    }

    fn find(table: &str, mount_id: &str) -> Option<Self> {
        let own = table.lines().filter_map(Mount::parse).find(|mount| mount.id == mount_id)?;
        Some(Self { name: own.pool_name()?.to_owned(), is_zfs: own.kind == "zfs" })
    }
}

/// Returns the space of the file system at `path`, without the blocks that are reserved for root.
///
/// # Errors
/// Returns an error if the path cannot be reached.
pub fn space_of(path: &Path) -> std::io::Result<DiskSpace> {
    let stats = statvfs(path)?;
    let blocks = stats.f_blocks.saturating_sub(stats.f_bfree).saturating_add(stats.f_bavail);
    let [free, total] = [stats.f_bavail, blocks].map(|it| it.saturating_mul(stats.f_frsize));
    Ok(DiskSpace { free, total })
}

impl FileSystem {
    /// Identifies the file system of the directory `path`, unless the directory cannot be opened.
    #[must_use]
    pub fn of(path: &Path) -> Option<Self> {
        let directory = File::open(path).ok()?;
        Some(Self { device: directory.metadata().ok()?.dev(), pool: Pool::of(&directory) })
    }

    /// Returns a number that is equal for all directories of this machine that share their space.
    #[must_use]
    pub fn id(&self) -> u64 {
        let id_of = |pool: &Pool| POOL_ID_BIT | u64::from(Crc32c::of(pool.name.as_bytes()).0);
        self.pool.as_ref().map_or(self.device, id_of)
    }

    /// Returns the device number of a ZFS dataset, or `None` for another file system.
    #[must_use]
    pub fn dataset(&self) -> Option<u64> {
        self.pool.as_ref().is_some_and(|pool| pool.is_zfs).then_some(self.device)
    }

    /// Returns a name that all partitions of the drive share. A volume that spans or hides its
    /// drives counts as a drive of its own.
    #[must_use]
    pub fn drive(&self) -> String {
        let Some(Pool { name, .. }) = &self.pool else {
            let number = format!("{}:{}", major(self.device), minor(self.device));
            return drive_at(&format!("/sys/dev/block/{number}")).unwrap_or(number);
        };
        let entry = name.strip_prefix("/dev/").map(|device| format!("/sys/class/block/{device}"));
        entry.and_then(|entry| drive_at(&entry)).unwrap_or_else(|| name.clone())
    }
}

/// The combined space of directories that may share file systems.
#[derive(Default)]
pub struct SpaceSum {
    file_systems: SortedSet<u64>,
    datasets: SortedSet<u64>,
    free: u64,
    total: u64,
}

impl SpaceSum {
    /// Adds a directory, given its [`FileSystem::id`] and its [`FileSystem::dataset`].
    pub fn include(&mut self, file_system: Option<u64>, dataset: Option<u64>, space: DiskSpace) {
        let is_new_dataset = dataset.is_some_and(|it| self.datasets.insert(it));
        if file_system.is_none_or(|it| self.file_systems.insert(it)) {
            self.free = self.free.saturating_add(space.free);
            self.total = self.total.saturating_add(space.total);
        } else if is_new_dataset {
            // The size of a ZFS dataset is its own data plus the free space of the pool.
            self.total = self.total.saturating_add(space.total.saturating_sub(space.free));
        }
    }

    /// Returns the space of all added directories.
    #[must_use]
    pub const fn space(&self) -> DiskSpace {
        DiskSpace { free: self.free, total: self.total }
    }
}

/// Returns the name of the drive that holds the block device with this entry in sysfs.
fn drive_at(entry: &str) -> Option<String> {
    let mut entry = fs::canonicalize(entry).ok()?;
    if entry.join("partition").exists() {
        entry.pop();
    }
    Some(entry.file_name()?.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::{DiskSpace, FileSystem, Pool, SpaceSum};

    const MOUNTS: &str = r"1 0 0:31 /one /a rw shared:1 - btrfs /dev/first rw,subvol=/one
2 0 0:31 /two /b rw - btrfs /dev/first rw,subvol=/two
3 0 0:32 / /c rw - btrfs /dev/second rw
4 0 0:41 / /d rw - zfs tank/one rw
5 0 0:42 /inner /e rw - zfs tank/deep/two rw
6 0 0:42 / /with\040space rw - zfs tank/deep/two rw
7 0 0:43 / /f rw - zfs tank2 rw
8 0 0:51 / /g rw - tmpfs tmpfs rw
9 0 0:52 / /h rw - tmpfs tmpfs rw
10 4 0:44 / /d/.zfs/snapshot/old ro - zfs tank/one@old ro";

    fn mounted(id: u64) -> FileSystem {
        FileSystem { device: id, pool: Pool::find(MOUNTS, &id.to_string()) }
    }

    #[test]
    fn free_space_counts_once_per_pool_and_data_once_per_dataset() {
        for (mounts, free, total) in
            [([1, 2, 2], 60, 70), ([4, 5, 4], 60, 80), ([4, 7, 8], 180, 210)]
        {
            let mut sum = SpaceSum::default();

            for one in mounts.map(mounted) {
                sum.include(Some(one.id()), one.dataset(), DiskSpace { free: 60, total: 70 });
            }

            assert_eq!(sum.space(), DiskSpace { free, total }, "{mounts:?}");
        }
    }

    #[test]
    fn only_the_members_of_one_pool_share_their_space_and_their_drive() {
        for (one, other, is_shared) in
            [(1, 2, true), (1, 3, false), (4, 5, true), (4, 7, false), (8, 9, false)]
        {
            let (one, other) = (mounted(one), mounted(other));

            assert_eq!(one.id() == other.id(), is_shared, "{one:?} {other:?}");
            assert_eq!(one.drive() == other.drive(), is_shared, "{one:?} {other:?}");
        }
    }
}
