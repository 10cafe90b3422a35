//! Reserved disk space that lets a node start on a full disk.
//!
//! Startup writes to the disk twice: it increments the boot count, and RocksDB flushes its
//! write-ahead log to table files before it deletes the log. The node therefore preallocates a few
//! reserve files while space is available. If too little space is free at startup, the node deletes
//! as many of them as it needs, so that it can start and serve its data.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::types::ByteCount;

/// Number of reserve files. Each allows one start on a full disk if the write-ahead log is short.
const FILES: usize = 4;
/// Maximum size of one reserve file.
const FILE_MAX: ByteCount = ByteCount::mib(8);
/// A reserve file takes at most the free space divided by this number.
const PART_OF_FREE: u64 = 256;
/// Bytes written at startup in addition to the contents of the write-ahead log.
const TIGHT: ByteCount = ByteCount::mib(4);

/// The change to make to the reserve files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Create each missing file with this size in bytes.
    Keep(u64),
    /// Delete files until this many bytes have been freed.
    GiveUp(u64),
    Nothing,
}

fn step(free: u64, needed: u64) -> Step {
    let size = (free / PART_OF_FREE).min(FILE_MAX.0);
    match free {
        free if free < needed => Step::GiveUp(needed - free),
        _ if size >= 1 << 20 => Step::Keep(size),
        _ => Step::Nothing,
    }
}

/// Returns an upper bound on the bytes that startup writes.
fn needed(folder: &Path) -> u64 {
    // The tables do not exist yet at the first start.
    let files = fs::read_dir(folder.join("meta")).into_iter().flatten().flatten();
    let logs = files.filter(|file| file.path().extension().is_some_and(|end| end == "log"));
    let rows = logs.filter_map(|log| log.metadata().ok()).map(|log| log.len());
    rows.fold(TIGHT.0, u64::saturating_add)
}

fn file(folder: &Path, number: usize) -> PathBuf {
    folder.join(format!("reserve-{number}"))
}

/// Frees reserved space in `folder` if startup needs it, and otherwise reserves space for later
/// starts.
///
/// # Errors
/// Returns an error if the directory cannot be inspected or modified. A failure to create a reserve
/// file is not an error.
pub(super) fn see_to(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let space = statvfs(folder)?;
    match step(space.f_bavail.saturating_mul(space.f_frsize), needed(folder)) {
        Step::Keep(size) => {
            for number in 0..FILES {
                keep(&file(folder, number), size);
            }
        }
        Step::GiveUp(lacking) => give_up(folder, lacking)?,
        Step::Nothing => {}
    }
    Ok(())
}

/// Deletes reserve files until `lacking` bytes have been freed or no file remains.
fn give_up(folder: &Path, mut lacking: u64) -> io::Result<()> {
    for kept in (0..FILES).map(|number| file(folder, number)) {
        let Ok(facts) = fs::metadata(&kept) else { continue };
        fs::remove_file(&kept)?;
        let file = kept.display();
        tracing::warn!(%file, "disk is full; deleted a reserve file to make startup possible");
        lacking = lacking.saturating_sub(facts.len());
        if lacking == 0 {
            break;
        }
    }
    Ok(())
}

/// Creates one reserve file, if the file system can allocate its space without writing it.
fn keep(path: &Path, size: u64) {
    let Ok(file) = OpenOptions::new().write(true).create_new(true).open(path) else { return };
    if let Err(error) = fallocate(&file, FallocateFlags::empty(), 0, size) {
        tracing::debug!(%error, "failed to reserve space for starting on a full disk");
        drop(fs::remove_file(path));
    }
}

#[cfg(test)]
mod tests {
    use super::{FILES, Step, TIGHT, file, give_up, needed, see_to, step};

    #[test]
    fn a_start_gives_room_up_only_where_there_is_none() {
        assert_eq!(step(0, TIGHT.0), Step::GiveUp(TIGHT.0));
        assert_eq!(step(10 << 20, 30 << 20), Step::GiveUp(20 << 20));
        assert_eq!(step(100 << 20, TIGHT.0), Step::Nothing);
        assert_eq!(step(512 << 20, TIGHT.0), Step::Keep(2 << 20));
        assert_eq!(step(1 << 40, TIGHT.0), Step::Keep(8 << 20));
    }

    #[test]
    fn a_start_gives_up_as_much_as_opening_the_tables_needs() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(needed(folder.path()), TIGHT.0);
        std::fs::create_dir(folder.path().join("meta")).unwrap();
        for (name, bytes) in [("000004.log", 700), ("000007.log", 300), ("000005.sst", 50)] {
            std::fs::write(folder.path().join("meta").join(name), vec![0; bytes]).unwrap();
        }
        for number in 0..FILES {
            std::fs::write(file(folder.path(), number), [0; 600]).unwrap();
        }
        let left = || (0..FILES).filter(|number| file(folder.path(), *number).exists()).count();

        assert_eq!(needed(folder.path()), TIGHT.0 + 1000);
        give_up(folder.path(), 1000).unwrap();
        assert_eq!(left(), FILES - 2);
        give_up(folder.path(), u64::MAX).unwrap();
        assert_eq!(left(), 0);
    }

    #[test]
    fn room_is_kept_once() {
        let folder = tempfile::tempdir().unwrap();
        see_to(folder.path()).unwrap();
        let size = || std::fs::metadata(file(folder.path(), FILES - 1)).unwrap().len();
        let before = size();

        see_to(folder.path()).unwrap();

        assert!(before >= 1 << 20);
        assert_eq!(size(), before);
    }
}
