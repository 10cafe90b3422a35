//! Reserved disk space that lets a node start on a full disk.
//!
//! Startup writes to the disk twice. The node increments the boot count, and RocksDB flushes its
//! write-ahead log to table files before it deletes the log. Both writes would fail on a full disk,
//! so the node preallocates a few reserve files while space is available. If too little space is
//! free at startup, the node deletes as many reserve files as it needs to start and serve its data.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use quorate_base::env::log;
use quorate_base::types::ByteCount;

/// Number of reserve files. Each file allows one start on a full disk if the write-ahead log is
/// short.
const FILE_COUNT: usize = 4;
/// Maximum size of one reserve file.
const FILE_SIZE_MAX: ByteCount = ByteCount::mib(8);
/// Limit on the size of a reserve file, which is at most `free / FREE_SPACE_DIVISOR`.
const FREE_SPACE_DIVISOR: u64 = 256;
/// Bytes written at startup in addition to the contents of the write-ahead log.
const STARTUP_OVERHEAD: ByteCount = ByteCount::mib(4);

/// The change to make to the reserve files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReserveAction {
    /// Create each missing file with this size in bytes.
    Allocate(u64),
    /// Delete files until this many bytes have been freed.
    Release(u64),
    Nothing,
}

fn choose_action(free: u64, startup_bytes: u64) -> ReserveAction {
    let size = (free / FREE_SPACE_DIVISOR).min(FILE_SIZE_MAX.0);
    match free {
        free if free < startup_bytes => ReserveAction::Release(startup_bytes - free),
        _ if size >= 1 << 20 => ReserveAction::Allocate(size),
        _ => ReserveAction::Nothing,
    }
}

/// Returns an upper bound on the bytes that startup writes.
fn startup_bytes(directory: &Path) -> u64 {
    // The tables do not exist yet at the first start.
    let files = fs::read_dir(directory.join("meta")).into_iter().flatten().flatten();
    let logs = files.filter(|file| file.path().extension().is_some_and(|end| end == "log"));
    let log_sizes = logs.filter_map(|log| log.metadata().ok()).map(|log| log.len());
    log_sizes.fold(STARTUP_OVERHEAD.0, u64::saturating_add)
}

fn file(directory: &Path, number: usize) -> PathBuf {
    directory.join(format!("reserve-{number}"))
}

/// Frees reserved space in `directory` if startup needs it, and otherwise reserves space for later
/// starts.
///
/// # Errors
/// Returns an error if the directory cannot be inspected or modified. A failure to create a reserve
/// file is not an error.
pub(crate) fn adjust(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let space = statvfs(directory)?;
    match choose_action(space.f_bavail.saturating_mul(space.f_frsize), startup_bytes(directory)) {
        ReserveAction::Allocate(size) => {
            for number in 0..FILE_COUNT {
                allocate(&file(directory, number), size);
            }
        }
        ReserveAction::Release(shortfall) => release(directory, shortfall)?,
        ReserveAction::Nothing => {}
    }
    Ok(())
}

/// Deletes reserve files until `shortfall` bytes have been freed or no file remains.
fn release(directory: &Path, mut shortfall: u64) -> io::Result<()> {
    for path in (0..FILE_COUNT).map(|number| file(directory, number)) {
        let Ok(metadata) = fs::metadata(&path) else { continue };
        fs::remove_file(&path)?;
        let file = path.display();
        log::warn!(%file, "disk is full; deleted a reserve file to make startup possible");
        shortfall = shortfall.saturating_sub(metadata.len());
        if shortfall == 0 {
            break;
        }
    }
    Ok(())
}

/// Creates one reserve file, if the file system can allocate its space without writing it.
fn allocate(path: &Path, size: u64) {
    let Ok(file) = OpenOptions::new().write(true).create_new(true).open(path) else { return };
    if let Err(error) = fallocate(&file, FallocateFlags::empty(), 0, size) {
        log::debug!(%error, "failed to reserve space for starting on a full disk");
        drop(fs::remove_file(path));
    }
}

#[cfg(test)]
mod tests {
    use super::{
        FILE_COUNT, ReserveAction, STARTUP_OVERHEAD, adjust, choose_action, file, release,
        startup_bytes,
    };

    #[test]
    fn reserve_is_released_only_when_space_is_short() {
        assert_eq!(
            choose_action(0, STARTUP_OVERHEAD.0),
            ReserveAction::Release(STARTUP_OVERHEAD.0)
        );
        assert_eq!(choose_action(10 << 20, 30 << 20), ReserveAction::Release(20 << 20));
        assert_eq!(choose_action(100 << 20, STARTUP_OVERHEAD.0), ReserveAction::Nothing);
        assert_eq!(choose_action(512 << 20, STARTUP_OVERHEAD.0), ReserveAction::Allocate(2 << 20));
        assert_eq!(choose_action(1 << 40, STARTUP_OVERHEAD.0), ReserveAction::Allocate(8 << 20));
    }

    #[test]
    fn startup_releases_only_the_space_that_it_needs() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(startup_bytes(directory.path()), STARTUP_OVERHEAD.0);
        std::fs::create_dir(directory.path().join("meta")).unwrap();
        for (name, bytes) in [("000004.log", 700), ("000007.log", 300), ("000005.sst", 50)] {
            std::fs::write(directory.path().join("meta").join(name), vec![0; bytes]).unwrap();
        }
        for number in 0..FILE_COUNT {
            std::fs::write(file(directory.path(), number), [0; 600]).unwrap();
        }
        let left =
            || (0..FILE_COUNT).filter(|number| file(directory.path(), *number).exists()).count();

        assert_eq!(startup_bytes(directory.path()), STARTUP_OVERHEAD.0 + 1000);
        release(directory.path(), 1000).unwrap();
        assert_eq!(left(), FILE_COUNT - 2);
        release(directory.path(), u64::MAX).unwrap();
        assert_eq!(left(), 0);
    }

    #[test]
    fn reserve_is_allocated_only_once() {
        let directory = tempfile::tempdir().unwrap();
        adjust(directory.path()).unwrap();
        let size = || std::fs::metadata(file(directory.path(), FILE_COUNT - 1)).unwrap().len();
        let before = size();

        adjust(directory.path()).unwrap();

        assert!(before >= 1 << 20);
        assert_eq!(size(), before);
    }
}
