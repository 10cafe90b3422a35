//! The file system abstraction for one data directory. Unless documented otherwise, every method
//! blocks and must be called through `env::blocking`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::error::StoreError;

/// The file that identifies a directory as an additional disk of a node.
pub(crate) const DISK_LABEL_FILE: &str = "disk.json";

/// One data directory, which holds named files and no subdirectories.
///
/// The real implementation is a directory. The simulated implementation can lose unsynced writes in
/// a crash, tear the tail of a file, flip bits, fill up and fail.
pub trait Disk: Send + Sync + 'static {
    /// Opens `name` for reading and appending, and creates it if `create` allows. The directory
    /// entry of a new file is durable once [`Disk::sync_folder`] returns.
    ///
    /// # Errors
    /// Returns an error if the file is missing and may not be created, or if the system call fails.
    /// [`StoreError::TooManyFiles`] means that a later attempt may succeed.
    fn open(&self, name: &str, create: Create) -> Result<Arc<dyn DiskFile>, StoreError>;

    /// Returns the names of all files, sorted.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    fn list(&self) -> Result<Vec<String>, StoreError>;

    /// Removes `name`. The removal is durable once [`Disk::sync_folder`] returns.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    fn remove(&self, name: &str) -> Result<(), StoreError>;

    /// Renames `from` to `to`, replacing any existing file. The rename is durable once
    /// [`Disk::sync_folder`] returns.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    fn rename(&self, from: &str, to: &str) -> Result<(), StoreError>;

    /// Syncs the directory, which makes creations, removals and renames durable.
    ///
    /// # Errors
    /// Returns [`StoreError::Stopped`] if the sync fails. Changes to the directory may then be
    /// lost.
    fn sync_folder(&self) -> Result<(), StoreError>;

    /// Returns the free space and the size of the file system.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    fn space(&self) -> Result<DiskSpace, StoreError>;

    /// Returns a number that all directories on the same file system share, if it is known.
    fn file_system(&self) -> Option<u64> {
        None
    }

    /// Returns a number that identifies the directory's ZFS dataset, if it is in one.
    fn dataset(&self) -> Option<u64> {
        None
    }

    /// Returns the age of the oldest unfinished read, write or sync, unless it is only waiting for a
    /// CPU. This method does not block.
    fn longest_wait(&self) -> Duration {
        Duration::ZERO
    }

    /// Makes every later use of the directory's path, and every later change to its open files, fail
    /// with [`StoreError::Stopped`]. Open files stay readable. This method does not block.
    fn stop_writes(&self, _reason: &str) {}

    /// Returns the path of this directory, for use in messages.
    fn location(&self) -> std::path::PathBuf {
        "the data directory".into()
    }
}

/// The directories of a machine that may hold disks.
pub trait Mounts: Send + Sync + 'static {
    /// Opens the existing directory `name`. A missing directory is never created, because its disk
    /// may be unmounted.
    ///
    /// # Errors
    /// Returns an error if the directory is missing, is not writable or is already locked.
    fn open(&self, name: &str) -> Result<Arc<dyn Disk>, StoreError>;
}

/// Whether [`Disk::open`] creates a missing file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Create {
    /// A missing file is an error.
    MustExist,
    /// A missing file is created empty.
    IfMissing,
}

/// The free space and size of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free space in bytes.
    pub free: u64,
    /// Used plus free bytes. Free blocks that the file system reserves for root are excluded.
    pub total: u64,
}

/// An open file. Positions are byte offsets from the start of the file.
pub trait DiskFile: Send + Sync + 'static {
    /// Writes all of `buffers` consecutively, starting at `position`. The bytes are not durable
    /// until the next sync.
    ///
    /// # Errors
    /// Returns [`StoreError::Full`] or [`StoreError::Io`]. Some of the bytes may have been written.
    fn write_at(&self, position: u64, buffers: &[&[u8]]) -> Result<(), StoreError>;

    /// Returns whether a large write avoids copying the buffers that have the same offset within a
    /// block of 4 KiB in memory as in the file. This method does not block.
    fn writes_directly(&self) -> bool {
        false
    }

    /// Reads into `buffer` from `position` and returns the number of bytes read. The read is short
    /// only at the end of the file.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> Result<usize, StoreError>;

    /// Reads `length` bytes from `position` into a new buffer. The result is shorter if the file
    /// ends first.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    fn read_new(&self, position: u64, length: usize) -> Result<Vec<u8>, StoreError> {
        let mut buffer = vec![0; length];
        let filled = self.read_at(position, &mut buffer)?;
        buffer.truncate(filled);
        Ok(buffer)
    }

    /// Reads consecutive parts of the given lengths from `position`. Parts are shorter if the file
    /// ends first. For a real file, each part has its own allocation, so holding one part does not
    /// retain the others.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    fn read_parts(&self, position: u64, lengths: &[usize]) -> Result<Vec<Bytes>, StoreError> {
        let mut rest = Bytes::from(self.read_new(position, lengths.iter().sum())?);
        Ok(lengths.iter().map(|length| rest.split_to(rest.len().min(*length))).collect())
    }

    /// Returns `length` bytes from `position` if all of them are in the page cache. This method
    /// starts no disk I/O, so async code may call it.
    fn read_cached(&self, _position: u64, _length: usize) -> Option<Bytes> {
        None
    }

    /// Makes all written bytes durable (fdatasync).
    ///
    /// # Errors
    /// Returns [`StoreError::Stopped`] if the sync fails. Writes since the last sync may be
    /// permanently lost. A retry would not detect the loss, because Linux clears the error after a
    /// failed fsync.
    fn sync(&self) -> Result<(), StoreError>;

    /// Advises the kernel to evict a range of synced bytes from the page cache. The file's contents
    /// do not change.
    fn uncache(&self, _bytes: Range<u64>) {}

    /// Returns the file length in bytes.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    fn length(&self) -> Result<u64, StoreError>;

    /// Truncates the file to `length` bytes.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    fn truncate(&self, length: u64) -> Result<(), StoreError>;
}
