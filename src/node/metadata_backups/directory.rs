//! A directory of metadata backups. Every function blocks the calling thread.
//!
//! Each backup is a RocksDB directory that is named after its time, in Unix seconds.
//!
//! # Invariants
//! 1. A backup receives its name only after all its files are durable.
//! 2. The backups of another metadata store are never changed, because they may be all that is left
//!    of that store.
//! 3. No file is copied that would leave less than a tenth of the disk free.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_base::types::ByteCount;
use quorate_store::{DiskSpace, StoreError, space_of};

const DIRECTORY: &str = "metadata-backups";
/// The name of a backup while it is written or deleted.
const INCOMPLETE: &str = "incomplete.tmp";
/// The file in which RocksDB stores the random ID of a database.
pub(super) const STORE_ID_FILE: &str = "IDENTITY";
const FREE_SPACE_DIVISOR: u64 = 10;

/// The reason why a backup failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum BackupError {
    #[error("it needs {0}, which would leave less than 10% of the disk free")]
    NoSpace(ByteCount),
    #[error("it holds the backups of another metadata store; salvage them or move them away")]
    OtherStore,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The backups of one metadata store on one disk.
#[derive(Clone)]
pub(super) struct BackupDirectory {
    root: PathBuf,
    /// The times of the backups, in ascending order.
    times: Vec<u64>,
}

impl BackupDirectory {
    /// Lists the backups on `disk`, and deletes an incomplete one.
    pub(super) fn open(disk: &Path, store_id: &[u8]) -> Result<Self, BackupError> {
        let mut directory = Self { root: disk.join(DIRECTORY), times: Vec::new() };
        if !directory.root.try_exists()? {
            return Ok(directory);
        }
        for entry in fs::read_dir(&directory.root)? {
            let name = entry?.file_name();
            let Some(time) = name.to_str().and_then(|it| it.parse::<u64>().ok()) else { continue };
            if fs::read(directory.path_of(time).join(STORE_ID_FILE))? != store_id {
                return Err(BackupError::OtherStore);
            }
            directory.times.push(time);
        }
        directory.times.sort_unstable();
        directory.abandon()?;
        Ok(directory)
    }

    pub(super) fn times(&self) -> &[u64] {
        &self.times
    }

    fn path_of(&self, time: u64) -> PathBuf {
        self.root.join(time.to_string())
    }

    /// Starts a backup of `files`. Links the tables that the last backup has, and returns the files
    /// that remain to be copied.
    pub(super) fn begin(&self, mut files: Vec<PathBuf>) -> Result<Vec<PathBuf>, BackupError> {
        // The parent is never created, because its disk may not be mounted.
        if !self.root.try_exists()? {
            DirBuilder::new().mode(0o700).create(&self.root)?;
            File::open(self.root.join(".."))?.sync_all()?;
        }
        fs::create_dir(self.root.join(INCOMPLETE))?;
        files.retain(|file| self.link_unchanged(file).is_none());
        let sizes = files.iter().map(|file| fs::metadata(file).map(|it| it.len()));
        check_space(sizes.sum::<io::Result<u64>>()?, space_of(&self.root)?)?;
        Ok(files)
    }

    fn link_unchanged(&self, file: &Path) -> Option<()> {
        let name = file.file_name()?;
        let earlier = self.path_of(*self.times.last()?).join(name);
        // A data directory that was restored from a snapshot reuses the names of tables.
        let version = |path: &Path| {
            let metadata = fs::metadata(path).ok()?;
            Some((metadata.len(), metadata.modified().ok()?))
        };
        let is_table = file.extension().is_some_and(|it| it == "sst" || it == "blob");
        if !is_table || version(file)? != version(&earlier)? {
            return None;
        }
        fs::hard_link(earlier, self.root.join(INCOMPLETE).join(name)).ok()
    }

    /// Adds `file` to the incomplete backup.
    pub(super) fn copy(&self, file: &Path) -> Result<(), BackupError> {
        let metadata = fs::metadata(file)?;
        // Clients write to the same disk meanwhile.
        check_space(metadata.len(), space_of(&self.root)?)?;
        let target = self.root.join(INCOMPLETE).join(file.file_name().unwrap_or_default());
        fs::copy(file, &target)?;
        let copy = File::open(target)?;
        copy.set_modified(metadata.modified()?)?;
        Ok(copy.sync_all()?)
    }

    /// Completes the backup under the name `time`.
    pub(super) fn finish(&self, time: u64) -> Result<(), BackupError> {
        File::open(self.root.join(INCOMPLETE))?.sync_all()?;
        fs::rename(self.root.join(INCOMPLETE), self.path_of(time))?;
        Ok(File::open(&self.root)?.sync_all()?)
    }

    /// Deletes the incomplete backup, if there is one.
    pub(super) fn abandon(&self) -> Result<(), BackupError> {
        Ok(remove_if_present(&self.root.join(INCOMPLETE))?)
    }

    /// Deletes the backups for whose times `is_obsolete` returns true.
    pub(super) fn remove(&self, is_obsolete: impl Fn(u64) -> bool) -> Result<(), BackupError> {
        for &time in self.times.iter().filter(|time| is_obsolete(**time)) {
            fs::rename(self.path_of(time), self.root.join(INCOMPLETE))?;
            File::open(&self.root)?.sync_all()?;
            self.abandon()?;
        }
        Ok(())
    }
}

pub(super) fn remove_if_present(directory: &Path) -> io::Result<()> {
    if directory.try_exists()? { fs::remove_dir_all(directory) } else { Ok(()) }
}

fn check_space(bytes: u64, space: DiskSpace) -> Result<(), BackupError> {
    match space.free >= bytes.saturating_add(space.total / FREE_SPACE_DIVISOR) {
        true => Ok(()),
        false => Err(BackupError::NoSpace(ByteCount(bytes))),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{BackupDirectory, BackupError, DiskSpace, INCOMPLETE, STORE_ID_FILE, check_space};

    #[test]
    fn a_tenth_of_the_disk_stays_free() {
        let space = DiskSpace { free: 300, total: 1_000 };

        assert!(check_space(200, space).is_ok());
        assert!(matches!(check_space(201, space), Err(BackupError::NoSpace(_))));
    }

    #[test]
    fn only_the_own_incomplete_backup_is_deleted() {
        let disk = tempfile::tempdir().unwrap();
        let root = BackupDirectory::open(disk.path(), b"a").unwrap().root;
        for name in ["7", INCOMPLETE] {
            fs::create_dir_all(root.join(name)).unwrap();
            fs::write(root.join(name).join(STORE_ID_FILE), "a").unwrap();
        }

        assert!(matches!(BackupDirectory::open(disk.path(), b"b"), Err(BackupError::OtherStore)));
        assert!(root.join(INCOMPLETE).exists());
        assert_eq!(BackupDirectory::open(disk.path(), b"a").unwrap().times(), [7]);
        assert!(!root.join(INCOMPLETE).exists());
    }
}
