//! The search for metadata stores and segments in the given directories. It goes by the names of
//! files, so it works even if labels and identity files are lost.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use quorate_base::types::{DiskId, SortedSet};
use quorate_cluster::membership::{IDENTITY_FILE, Identity};
use quorate_store::OfflineSegments;

use super::ledger::Ledger;

/// The number of directory levels that are searched below a given directory.
const DEPTH_MAX: usize = 3;

/// The directory of a metadata store.
pub(super) struct StoreDirectory {
    pub(super) path: PathBuf,
    pub(super) identity: Option<Identity>,
    /// The random ID of the database, which its backups share.
    pub(super) id: Option<Vec<u8>>,
    pub(super) is_backup: bool,
    pub(super) has_log: bool,
}

/// A directory with segment files.
pub(super) struct SegmentDirectory {
    pub(super) path: PathBuf,
    pub(super) disk: Option<DiskId>,
    pub(super) files: Vec<String>,
}

/// The field that the label of a disk and the identity of a node share.
#[derive(Deserialize)]
struct DiskLabel {
    disk: DiskId,
}

/// The contents of the given directories, which stay locked until this value is dropped.
#[derive(Default)]
pub struct Inputs {
    pub(super) stores: Vec<StoreDirectory>,
    pub(super) segments: Vec<SegmentDirectory>,
    /// The canonical paths of all searched directories.
    pub(super) directories: SortedSet<PathBuf>,
    locks: Vec<File>,
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

fn names_in(path: &Path) -> std::io::Result<SortedSet<String>> {
    fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn is_store(names: &SortedSet<String>) -> bool {
    names.iter().any(|it| it == "CURRENT" || it.starts_with("MANIFEST-") || it.ends_with(".sst"))
}

impl Inputs {
    /// Searches and locks a directory. An unreadable one is skipped, because its disk may be dead.
    ///
    /// # Errors
    /// Returns an error if a node is running on the directory.
    pub fn include(&mut self, directory: &Path, ledger: &mut Ledger) -> anyhow::Result<()> {
        self.search(&std::path::absolute(directory)?, 0, ledger)
    }

    /// Returns whether the directories hold neither metadata nor segments.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.stores.is_empty() && self.segments.is_empty()
    }

    fn search(&mut self, path: &Path, depth: usize, ledger: &mut Ledger) -> anyhow::Result<()> {
        let (canonical, names) = match path.canonicalize().and_then(|it| Ok((it, names_in(path)?)))
        {
            Ok(listed) => listed,
            Err(error) => {
                ledger.warn(format!("cannot read {}: {error}", path.display()));
                return Ok(());
            }
        };
        if self.directories.insert(canonical) {
            self.add(path, &names)?;
        } else if depth > 0 {
            return Ok(());
        }
        // A store can contain the checkpoint of an interrupted backup.
        if depth == DEPTH_MAX || is_store(&names) {
            return Ok(());
        }
        // A backup has the suffix `.tmp` until it is complete.
        let is_searched = |name: &&String| *name != "lost+found" && !name.ends_with(".tmp");
        let children = names.iter().filter(is_searched).map(|name| path.join(name));
        children.filter(|it| it.is_dir()).try_for_each(|it| self.search(&it, depth + 1, ledger))
    }

    fn add(&mut self, path: &Path, names: &SortedSet<String>) -> anyhow::Result<()> {
        let parent = path.parent().unwrap_or(path);
        if is_store(names) {
            let is_backup = names.contains(IDENTITY_FILE) || !path.ends_with("meta");
            let owner = if is_backup { path } else { parent };
            self.lock(owner)?;
            let identity = read_json(&owner.join(IDENTITY_FILE));
            // A file system check can leave an empty log, which RocksDB accepts.
            let mut logs = names.iter().filter(|name| name.ends_with(".log"));
            let has_log = logs.any(|name| path.join(name).metadata().is_ok_and(|it| it.len() > 0));
            self.stores.push(StoreDirectory {
                path: path.to_owned(),
                identity,
                id: fs::read(path.join("IDENTITY")).ok(),
                is_backup,
                has_log,
            });
        }
        let files: Vec<_> =
            names.iter().filter(|it| OfflineSegments::is_segment(it)).cloned().collect();
        if !files.is_empty() {
            self.lock(path)?;
            let labels = [path.join("disk.json"), parent.join(IDENTITY_FILE)];
            let disk = labels.iter().find_map(|it| read_json::<DiskLabel>(it)).map(|it| it.disk);
            self.segments.push(SegmentDirectory { path: path.to_owned(), disk, files });
        }
        Ok(())
    }

    fn lock(&mut self, path: &Path) -> anyhow::Result<()> {
        let directory =
            File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        // No node can run on a file system that fails to lock for another reason.
        if flock(&directory, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK) {
            bail!(
                "cannot salvage {}: a node is running on it; stop that node first",
                path.display()
            );
        }
        self.locks.push(directory);
        Ok(())
    }

    /// Returns the canonical form of a directory for output, unless it is within an input.
    pub(super) fn outside(&self, path: &Path) -> anyhow::Result<PathBuf> {
        let path = std::path::absolute(path)?;
        let canonical = match (path.canonicalize(), path.parent().zip(path.file_name())) {
            (Err(_), Some((parent, name))) => parent.canonicalize().map(|it| it.join(name)),
            (canonical, _) => canonical,
        };
        let canonical = canonical.with_context(|| format!("cannot write to {}", path.display()))?;
        if let Some(input) = self.directories.iter().find(|it| canonical.starts_with(it)) {
            bail!(
                "cannot write to {}: it is within the input {}; choose a directory on another disk",
                path.display(),
                input.display()
            );
        }
        Ok(canonical)
    }
}
