//! The temporary directory of a run.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;

/// Name prefix of all run directories.
const PREFIX: &str = "quorate-jepsen-";

/// Name of the file that is locked while the run is active.
const LOCK_FILE: &str = "lock";

/// Name of the marker file that protects the directory from cleanup.
const KEEP_MARKER: &str = "kept";

/// A temporary directory that is removed on drop unless [`RunDirectory::keep`] was called.
#[derive(Debug)]
pub struct RunDirectory {
    path: PathBuf,
    preserved: AtomicBool,
    /// The lock file. The kernel releases the lock when the process exits for any reason.
    _lock: File,
}

/// Removes the directories of aborted runs, except for preserved directories. Returns the number
/// removed.
#[must_use]
pub fn remove_abandoned() -> usize {
    remove_abandoned_in(&std::env::temp_dir())
}

fn remove_abandoned_in(parent: &Path) -> usize {
    let Ok(entries) = std::fs::read_dir(parent) else { return 0 };
    let is_ours = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX))
    };
    let paths = entries.flatten().map(|entry| entry.path()).filter(is_ours);
    paths.filter(|path| is_abandoned(path) && std::fs::remove_dir_all(path).is_ok()).count()
}

fn is_abandoned(path: &Path) -> bool {
    let lock = File::open(path.join(LOCK_FILE));
    !path.join(KEEP_MARKER).exists() && lock.is_ok_and(|lock| lock.try_lock().is_ok())
}

impl RunDirectory {
    /// Creates a run directory.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be created or locked.
    pub fn make() -> anyhow::Result<Arc<Self>> {
        Self::create_in(&std::env::temp_dir())
    }

    fn create_in(parent: &Path) -> anyhow::Result<Arc<Self>> {
        let path = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?.keep();
        // The file is locked before it gets its name, or a concurrent run could remove the directory.
        let unnamed = path.join("lock.new");
        let lock = File::create(&unnamed)?;
        lock.try_lock().context("cannot lock the new run directory")?;
        std::fs::rename(unnamed, path.join(LOCK_FILE))?;
        Ok(Arc::new(Self { path, preserved: AtomicBool::new(false), _lock: lock }))
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Preserves the directory for inspection.
    pub fn keep(&self) {
        self.preserved.store(true, Ordering::Relaxed);
        // If the marker cannot be created, the next run may remove the directory. That only loses
        // diagnostic data.
        drop(File::create(self.path.join(KEEP_MARKER)));
    }
}

impl Drop for RunDirectory {
    fn drop(&mut self) {
        if !self.preserved.load(Ordering::Relaxed) {
            // A leftover directory is harmless, so the error is ignored.
            drop(std::fs::remove_dir_all(&self.path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LOCK_FILE, PREFIX, RunDirectory, remove_abandoned_in};

    #[test]
    fn directory_is_removed_on_last_drop_unless_preserved() {
        let directory = RunDirectory::make().unwrap();
        let path = directory.path().to_owned();
        let other = std::sync::Arc::clone(&directory);

        drop(directory);
        assert!(path.is_dir());
        drop(other);
        assert!(!path.exists());

        let preserved = RunDirectory::make().unwrap();
        let path = preserved.path().to_owned();
        preserved.keep();
        drop(preserved);
        assert!(path.is_dir());
        std::fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn only_abandoned_directories_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let running = RunDirectory::create_in(parent.path()).unwrap();
        let preserved = RunDirectory::create_in(parent.path()).unwrap();
        preserved.keep();
        let preserved = preserved.path().to_owned();
        let dead = parent.path().join(format!("{PREFIX}dead"));
        std::fs::create_dir(&dead).unwrap();
        std::fs::write(dead.join(LOCK_FILE), []).unwrap();
        let foreign = parent.path().join(format!("{PREFIX}foreign"));
        std::fs::create_dir(&foreign).unwrap();

        assert_eq!(remove_abandoned_in(parent.path()), 1);

        assert!(!dead.exists());
        assert!(running.path().exists() && preserved.exists() && foreign.exists());
        assert_eq!(remove_abandoned_in(parent.path()), 0);
    }
}
