//! The real [`Disk`] implementation: a flat directory of files that this process has locked.

use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::buffer::spare_capacity;
use rustix::fs::{Access, Advice, FlockOperation};

use super::direct_io::{DirectFile, DirectHandle, total_length, write_all};
use super::disk::{Create, DISK_LABEL_FILE, Disk, DiskFile, DiskSpace, Mounts};
use super::error::StoreError;
use super::file_system::FileSystem;
use super::metrics::BYTES_STAGED;
use super::page_cache::{self, DiskActivity};
use super::private_directory::{close_to_others, create_durable_directory};
use super::record_reads::{Misses, RecordReads, are_large};
use quorate_base::env::note_disk_call;
use quorate_base::types::SortSmall;

/// Minimum size in bytes of a write that bypasses the page cache. Smaller writes gain nothing from
/// direct I/O.
const DIRECT_BYTES_MIN: usize = 256 << 10;
/// Number of retries for a lock that another process holds.
const LOCK_ATTEMPTS: u32 = 10;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The error with which a directory and its files reject changes, once it is set.
#[derive(Clone, Default)]
struct WriteStop(Arc<OnceLock<StoreError>>);

impl WriteStop {
    fn check(&self) -> Result<(), StoreError> {
        self.0.get().cloned().map_or(Ok(()), Err)
    }
}

/// A [`Disk`] backed by a directory. The directory stays locked until the last handle is dropped.
pub struct OsDisk {
    path: PathBuf,
    directory: File,
    file_system: Option<FileSystem>,
    activity: Arc<DiskActivity>,
    misses: Arc<Mutex<Misses>>,
    stop: WriteStop,
}

impl OsDisk {
    /// Opens the directory `path`, creating it if it is missing.
    ///
    /// # Errors
    /// Returns [`StoreError::Io`] if the directory cannot be created, is not writable or is locked
    /// by another process.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        create_durable_directory(path).map_err(|error| StoreError::io("create", path, &error))?;
        Self::open_existing(path)
    }

    fn open_existing(path: &Path) -> Result<Self, StoreError> {
        let directory = File::open(path).map_err(|error| StoreError::io("open", path, &error))?;
        rustix::fs::access(path, Access::WRITE_OK | Access::EXEC_OK)
            .map_err(|error| StoreError::io("write to the data directory", path, &error.into()))?;
        retry_while_locked(|| lock(&directory, path))?;
        let file_system = FileSystem::of(path);
        let (activity, stop) = (Arc::default(), WriteStop::default());
        Ok(Self {
            path: path.to_owned(),
            directory,
            file_system,
            activity,
            misses: Arc::default(),
            stop,
        })
    }

    fn file_path(&self, name: &str) -> Result<PathBuf, StoreError> {
        // The path of a stopped directory may now lead to another disk.
        self.stop.check()?;
        if name.is_empty() || name == "." || name == ".." || name.contains(['/', '\0']) {
            return Err(StoreError::Io {
                action: "use",
                path: self.path.join(name),
                reason: "a file name in a data directory must be a single path component"
                    .to_owned(),
            });
        }
        Ok(self.path.join(name))
    }

    fn file_names(&self) -> std::io::Result<Vec<String>> {
        let mut file_names = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let entry = entry?;
            if !entry.file_type()?.is_file() {
                continue;
            }
            // The store creates only ASCII names, so a name that is not UTF-8 belongs to another
            // program.
            file_names.extend(entry.file_name().into_string().ok());
        }
        file_names.sort_small();
        Ok(file_names)
    }
}

impl Disk for OsDisk {
    fn location(&self) -> PathBuf {
        self.path.clone()
    }

    fn open(&self, name: &str, create: Create) -> Result<Arc<dyn DiskFile>, StoreError> {
        note_disk_call("open");
        let path = self.file_path(name)?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(create == Create::IfMissing)
            .truncate(false)
            .mode(0o600)
            .open(&path)
            .map_err(|error| StoreError::io("open", &path, &error))?;
        page_cache::disable_implicit_io(&file);
        let (activity, stop) = (Arc::clone(&self.activity), self.stop.clone());
        let direct = DirectHandle::of(&file);
        let reads = RecordReads::new(&direct, name, Arc::clone(&self.misses));
        Ok(Arc::new(OsFile { file, direct, path, reads, activity, stop }))
    }

    fn list(&self) -> Result<Vec<String>, StoreError> {
        note_disk_call("list");
        self.stop.check()?;
        self.file_names().map_err(|error| StoreError::io("list", &self.path, &error))
    }

    fn remove(&self, name: &str) -> Result<(), StoreError> {
        note_disk_call("remove");
        let path = self.file_path(name)?;
        std::fs::remove_file(&path).map_err(|error| StoreError::io("remove", &path, &error))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StoreError> {
        note_disk_call("rename");
        let path = self.file_path(from)?;
        std::fs::rename(&path, self.file_path(to)?)
            .map_err(|error| StoreError::io("rename", &path, &error))
    }

    fn sync_folder(&self) -> Result<(), StoreError> {
        note_disk_call("sync_folder");
        self.stop.check()?;
        self.directory.sync_all().map_err(|error| stopped(&self.path, &error))
    }

    fn stop_writes(&self, reason: &str) {
        let error = || StoreError::Stopped { path: self.path.clone(), reason: reason.to_owned() };
        self.stop.0.get_or_init(error);
    }

    fn longest_wait(&self) -> Duration {
        self.activity.longest_wait()
    }

    fn file_system(&self) -> Option<u64> {
        self.file_system.as_ref().map(FileSystem::id)
    }

    fn dataset(&self) -> Option<u64> {
        self.file_system.as_ref()?.dataset()
    }

    fn space(&self) -> Result<DiskSpace, StoreError> {
        note_disk_call("space");
        let stats = rustix::fs::fstatvfs(&self.directory)
            .map_err(|error| StoreError::io("measure", &self.path, &error.into()))?;
        let blocks = usable_blocks(stats.f_blocks, stats.f_bfree, stats.f_bavail);
        Ok(DiskSpace {
            free: stats.f_bavail.saturating_mul(stats.f_frsize),
            total: blocks.saturating_mul(stats.f_frsize),
        })
    }
}

/// Returns the number of blocks that are used or available, which is the base of the `Use%` column
/// of `df`. It excludes free blocks that the file system reserves for root.
const fn usable_blocks(total: u64, free: u64, available: u64) -> u64 {
    total.saturating_sub(free).saturating_add(available)
}

/// The [`Mounts`] implementation that opens local directories by path.
pub struct OsMounts;

impl Mounts for OsMounts {
    fn open(&self, name: &str) -> Result<Arc<dyn Disk>, StoreError> {
        note_disk_call("open");
        let disk = OsDisk::open_existing(Path::new(name))?;
        // A directory without a label may belong to somebody else. New segments are private anyway.
        if disk.path.join(DISK_LABEL_FILE).exists() {
            close_to_others(&disk.path);
        }
        Ok(Arc::new(disk))
    }
}

/// Opens a file for reading only, so that it may be on a read-only mount.
pub(super) fn open_read_only(path: PathBuf) -> Result<Arc<dyn DiskFile>, StoreError> {
    let file = File::open(&path).map_err(|error| StoreError::io("open", &path, &error))?;
    let direct = DirectHandle::of(&file);
    let reads = RecordReads::new(&direct, "", Arc::default());
    let (activity, stop) = (Arc::default(), WriteStop::default());
    Ok(Arc::new(OsFile { file, direct, path, reads, activity, stop }))
}

struct OsFile {
    file: File,
    direct: DirectHandle,
    path: PathBuf,
    reads: RecordReads,
    activity: Arc<DiskActivity>,
    stop: WriteStop,
}

impl OsFile {
    fn read_some(&self, position: u64, buffer: &mut [u8]) -> std::io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            let at = position + u64::try_from(filled).unwrap_or_default();
            match self.file.read_at(&mut buffer[filled..], at) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
}

impl DiskFile for OsFile {
    fn write_at(&self, position: u64, buffers: &[&[u8]]) -> Result<(), StoreError> {
        self.stop.check()?;
        let _operation = self.activity.begin();
        let is_large = total_length(buffers) >= DIRECT_BYTES_MIN;
        let written = match is_large.then(|| self.direct.get(&self.file)).flatten() {
            Some(direct) => DirectFile { cached: &self.file, direct }
                .write_at(position, buffers)
                .map(|staged| BYTES_STAGED.inc_by(staged as u64)),
            None => write_all(&self.file, position, buffers),
        };
        written.map_err(|error| StoreError::io("write to", &self.path, &error))
    }

    fn writes_directly(&self) -> bool {
        self.direct.is_supported
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> Result<usize, StoreError> {
        let _operation = self.activity.begin();
        page_cache::read_ahead_of_scan(&self.file, position, buffer.len());
        self.read_some(position, buffer).map_err(|error| StoreError::io("read", &self.path, &error))
    }

    /// Reads into uninitialized memory, because zeroing the buffer first would touch every page
    /// twice.
    fn read_new(&self, position: u64, length: usize) -> Result<Vec<u8>, StoreError> {
        let _operation = self.activity.begin();
        let mut buffer = Vec::with_capacity(length);
        while buffer.len() < length {
            let at = position + u64::try_from(buffer.len()).unwrap_or_default();
            match rustix::io::pread(&self.file, spare_capacity(&mut buffer), at) {
                Ok(0) => break,
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(StoreError::io("read", &self.path, &error.into())),
            }
        }
        // The buffer's capacity may exceed the requested length.
        buffer.truncate(length);
        Ok(buffer)
    }

    fn read_parts(&self, mut position: u64, lengths: &[usize]) -> Result<Vec<Bytes>, StoreError> {
        if are_large(lengths) {
            let _operation = self.activity.begin();
            let read = self.reads.read_large(&self.file, &self.direct, position, lengths);
            return read.map_err(|error| StoreError::io("read", &self.path, &error));
        }
        if lengths.len() > 1 {
            let _operation = self.activity.begin();
            page_cache::request_parts(&self.file, position, lengths);
        }
        let read = |length: &usize| {
            let part = self.read_new(position, *length);
            position += *length as u64;
            part.map(Bytes::from)
        };
        lengths.iter().map(read).collect()
    }

    fn read_cached(&self, position: u64, length: usize) -> Option<Bytes> {
        let _operation = self.activity.begin_cached()?;
        self.reads.read_cached(&self.file, position, length)
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.stop.check()?;
        let _operation = self.activity.begin();
        self.file.sync_data().map_err(|error| stopped(&self.path, &error))
    }

    fn uncache(&self, bytes: Range<u64>) {
        note_disk_call("uncache");
        let Some(length) = NonZeroU64::new(bytes.end.saturating_sub(bytes.start)) else { return };
        // If the file system ignores the advice, the pages stay cached.
        self.reads.exclude_cached_reads(|| {
            let _advised =
                rustix::fs::fadvise(&self.file, bytes.start, Some(length), Advice::DontNeed);
        });
    }

    fn length(&self) -> Result<u64, StoreError> {
        note_disk_call("length");
        let metadata =
            self.file.metadata().map_err(|error| StoreError::io("measure", &self.path, &error))?;
        Ok(metadata.len())
    }

    fn truncate(&self, length: u64) -> Result<(), StoreError> {
        note_disk_call("truncate");
        self.stop.check()?;
        self.file.set_len(length).map_err(|error| StoreError::io("truncate", &self.path, &error))
    }
}

fn stopped(path: &Path, error: &std::io::Error) -> StoreError {
    StoreError::Stopped { path: path.to_owned(), reason: error.to_string() }
}

fn lock(directory: &File, path: &Path) -> Result<(), StoreError> {
    let is_inherited = || INHERITED.lock().iter().any(|root| path.starts_with(root));
    match rustix::fs::flock(directory, FlockOperation::NonBlockingLockExclusive) {
        Err(rustix::io::Errno::WOULDBLOCK) if is_inherited() => Ok(()),
        locked => locked.map_err(|error| lock_error(path, error)),
    }
}

/// The data directories whose locks a killed process still holds.
static INHERITED: parking_lot::Mutex<Vec<PathBuf>> = parking_lot::Mutex::new(Vec::new());

/// Lets this process open `root` and its subdirectories although they are locked. The caller must
/// know that the holder can no longer write there. RocksDB's lock still excludes other processes.
pub fn inherit_directory_locks(root: &Path) {
    let mut inherited = INHERITED.lock();
    if !inherited.iter().any(|it| it == root) {
        inherited.push(root.to_owned());
    }
}

/// Retries `attempt` while it fails to take a lock, because a stopping process needs a moment to
/// release its locks.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the real disk implementation, and the node has not started yet"
)]
pub(super) fn retry_while_locked<T>(
    mut attempt: impl FnMut() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    for _ in 0..LOCK_ATTEMPTS {
        match attempt() {
            Err(StoreError::Io { action: "lock", .. }) => std::thread::sleep(LOCK_RETRY_DELAY),
            other => return other,
        }
    }
    attempt()
}

fn lock_error(path: &Path, error: rustix::io::Errno) -> StoreError {
    if error == rustix::io::Errno::WOULDBLOCK {
        let reason = "another process holds the lock; stop that node first, or give this node its own \
             directory";
        return StoreError::Io { action: "lock", path: path.to_owned(), reason: reason.to_owned() };
    }
    StoreError::io("lock", path, &error.into())
}

#[cfg(test)]
mod tests {
    use super::{Create, Disk, OsDisk, StoreError, usable_blocks};

    #[test]
    fn reserved_blocks_count_as_neither_used_nor_available() {
        // 66 blocks are used and 24 are available, so the disk is 73% full and not 90% full.
        assert_eq!(usable_blocks(252, 186, 24), 90);
        assert_eq!(usable_blocks(100, 40, 40), 100);
    }

    #[test]
    fn stopped_directory_rejects_every_change_and_keeps_open_files_readable() {
        let directory = tempfile::tempdir().unwrap();
        let disk = OsDisk::open(directory.path()).unwrap();
        let file = disk.open("a", Create::IfMissing).unwrap();
        file.write_at(0, &[b"old"]).unwrap();

        disk.stop_writes("the disk has vanished");

        for result in [
            file.write_at(0, &[b"new"]),
            file.truncate(0),
            file.sync(),
            disk.open("b", Create::IfMissing).map(drop),
            disk.rename("a", "b"),
            disk.remove("a"),
            disk.sync_folder(),
        ] {
            assert!(matches!(result, Err(StoreError::Stopped { .. })), "{result:?}");
        }
        assert_eq!(file.read_new(0, 9).unwrap(), b"old");
    }

    #[test]
    fn read_stops_at_the_requested_length_or_end_of_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = OsDisk::open(directory.path()).unwrap().open("a", Create::IfMissing).unwrap();
        file.write_at(0, &[b"0123456789"]).unwrap();

        assert_eq!(file.read_new(2, 3).unwrap(), b"234");
        assert_eq!(file.read_new(7, 9).unwrap(), b"789");
        assert_eq!(file.read_new(10, 9).unwrap(), b"");
        assert_eq!(file.read_new(0, 0).unwrap(), b"");
        let parts = file.read_parts(1, &[2, 4, 5, 1]).unwrap();
        assert_eq!(parts, ["12", "3456", "789", ""]);
        assert!(
            parts[..3].iter().all(bytes::Bytes::is_unique),
            "each part must have its own allocation"
        );
    }

    #[test]
    fn cached_read_returns_all_bytes_or_none() {
        let directory = tempfile::tempdir().unwrap();
        let file = OsDisk::open(directory.path()).unwrap().open("a", Create::IfMissing).unwrap();
        file.write_at(0, &[b"0123456789"]).unwrap();

        // Some file systems do not support cached reads. `tests/e2e/test_disks.py` checks that they
        // are used where supported.
        assert!(file.read_cached(2, 3).is_none_or(|bytes| bytes == "234"));
        assert_eq!(file.read_cached(7, 4), None);
    }
}
