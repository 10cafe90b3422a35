//! The keys of a bucket in byte order, from the directories of all drives.
//!
//! Unlike MinIO, the walk descends into the directory of an object, where it finds `report/page`
//! beside `report`.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;

use quorate_base::types::SortSmall as _;

use crate::drives::{DIRECTORY_SUFFIX, Drives, path_of};
use crate::error::{DriveError, is_absence};
use crate::quorum::Version;
use crate::xl_meta::{Contents, uuid};

/// The number of subdirectories from which a listing is cached. Each page of a listing would
/// otherwise read and sort the whole directory again.
const CACHED_NAMES_MIN: usize = 256;
const CACHED_DIRECTORIES_MAX: usize = 32;

/// The positions of a directory's keys relative to that directory, in ascending order. A position
/// with a final slash stands for the keys that start with it.
type Positions = Arc<Vec<String>>;

struct CachedDirectory {
    path: PathBuf,
    /// The modification time on each drive.
    times: Vec<Option<SystemTime>>,
    positions: Positions,
}

/// The large directories that were listed last.
#[derive(Default)]
pub(crate) struct DirectoryCache(Mutex<VecDeque<CachedDirectory>>);

fn add_subdirectories(directory: &Path, names: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // MinIO accepts only UTF-8, so another name is not its own.
        if let Ok(name) = entry.file_name().into_string()
            && (entry.file_type()?.is_dir()
                || (entry.file_type()?.is_symlink() && entry.path().is_dir()))
        {
            names.push(name);
        }
    }
    Ok(())
}

impl Drives {
    /// Returns the names of the subdirectories that any drive has, in ascending order.
    pub(crate) fn subdirectories(&self, relative: &Path) -> Result<Vec<String>, DriveError> {
        let mut names = Vec::new();
        for set in &self.sets {
            let mut unknown = set.size - set.drives.len();
            for drive in &set.drives {
                let directory = drive.path.join(relative);
                let result = add_subdirectories(&directory, &mut names);
                let fault = result.err().filter(|error| !is_absence(error));
                unknown += usize::from(fault.is_some());
                if let Some(error) = fault.filter(|_| unknown > set.size / 2) {
                    return Err(DriveError::at(&directory, &error));
                }
                names.sort_small();
                names.dedup();
            }
        }
        Ok(names)
    }

    fn positions(&self, path: PathBuf) -> Result<Positions, DriveError> {
        let times = || {
            let time = |drive: &Path| fs::metadata(drive.join(&path)).ok()?.modified().ok();
            self.paths().map(time).collect::<Vec<_>>()
        };
        let cache = &self.directories.0;
        let find = |it: &CachedDirectory| (it.times.clone(), Arc::clone(&it.positions));
        let cached = cache.lock().iter().find(|it| it.path == path).map(find);
        if let Some((_, positions)) = cached.filter(|(cached, _)| *cached == times()) {
            return Ok(positions);
        }
        let mut positions = Vec::new();
        for name in self.subdirectories(&path)? {
            positions.push(format!("{name}/"));
            let directory = name.strip_suffix(DIRECTORY_SUFFIX).filter(|it| path_of(it).is_some());
            positions.push(directory.map_or(name.clone(), |it| format!("{it}/")));
        }
        positions.sort_small();
        positions.dedup();
        let positions = Arc::new(positions);
        if positions.len() >= 2 * CACHED_NAMES_MIN {
            let (times, mut cache) = (times(), cache.lock());
            cache.retain(|it| it.path != path);
            cache.push_front(CachedDirectory { path, times, positions: Arc::clone(&positions) });
            cache.truncate(CACHED_DIRECTORIES_MAX);
        }
        Ok(positions)
    }

    /// Keeps the cached listings valid after this process has removed keys. A removed key merely has
    /// no versions.
    pub(crate) fn note_removal(&self, relative: &Path) {
        for cached in
            self.directories.0.lock().iter_mut().filter(|it| relative.starts_with(&it.path))
        {
            let time = |drive: &Path| fs::metadata(drive.join(&cached.path)).ok()?.modified().ok();
            cached.times = self.paths().map(time).collect();
        }
    }

    /// Iterates over the keys that start with `prefix` and are not less than `from`.
    #[must_use]
    pub fn walk<'a>(&'a self, bucket: &'a str, prefix: &str, from: &[u8]) -> Walk<'a> {
        let base = prefix.rfind('/').map_or("", |end| &prefix[..=end]);
        let is_possible = base.is_empty() || path_of(base).is_some();
        let top =
            Directory { key: String::new(), positions: Arc::new(vec![base.to_owned()]), next: 0 };
        Walk {
            drives: self,
            bucket,
            prefix: prefix.to_owned(),
            floor: from.max(prefix.as_bytes()).to_vec(),
            stack: is_possible.then_some(top).into_iter().collect(),
            data_directories: Vec::new(),
        }
    }
}

/// A directory that is being walked.
struct Directory {
    /// The common start of its keys.
    key: String,
    positions: Positions,
    next: usize,
}

/// An iterator over keys and their versions.
pub struct Walk<'a> {
    drives: &'a Drives,
    bucket: &'a str,
    prefix: String,
    /// The least key that is still wanted.
    floor: Vec<u8>,
    stack: Vec<Directory>,
    /// The directories with the parts of the latest key, which contain no keys.
    data_directories: Vec<String>,
}

impl Walk<'_> {
    /// Skips the remaining keys that start with `prefix`.
    pub fn skip_prefix(&mut self, prefix: &[u8]) {
        // UTF-8 never contains this byte.
        self.floor = [prefix, &[0xff]].concat();
    }

    fn enter(&mut self, key: &str) -> Result<(), DriveError> {
        let positions = self.drives.positions(Path::new(self.bucket).join(key))?;
        let floor = self.floor.strip_prefix(key.as_bytes()).unwrap_or_default();
        // The directory that contains the floor sorts before the floor.
        let first = floor.split_inclusive(|byte| *byte == b'/').next().unwrap_or_default();
        let next = positions.partition_point(|it| it.as_bytes() < first);
        self.stack.push(Directory { key: key.to_owned(), positions, next });
        Ok(())
    }

    fn next_position(&mut self) -> Option<String> {
        loop {
            let directory = self.stack.last_mut()?;
            let key = directory.positions.get(directory.next).map(|it| directory.key.clone() + it);
            directory.next += 1;
            let is_passed = |key: &str| {
                key.as_bytes() < &self.floor[..] && !self.floor.starts_with(key.as_bytes())
            };
            match key {
                Some(key) if key > self.prefix && !key.starts_with(&self.prefix) => return None,
                Some(key) if !is_passed(&key) && !self.data_directories.contains(&key) => {
                    return Some(key);
                }
                Some(_) if !is_passed(&directory.key) => {}
                _ => drop(self.stack.pop()),
            }
        }
    }
}

impl Iterator for Walk<'_> {
    /// A key with its versions or with the reason why they are unknown. The outer error concerns a
    /// whole directory.
    type Item = Result<(String, Result<Vec<Version>, DriveError>), DriveError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let key = self.next_position()?;
            if (key.is_empty() || key.ends_with('/'))
                && let Err(error) = self.enter(&key)
            {
                return Some(Err(error));
            }
            if key.as_bytes() < &self.floor[..] {
                continue;
            }
            let versions = self.drives.versions(self.bucket, &key);
            if versions.as_ref().is_ok_and(Vec::is_empty) {
                continue;
            }
            let directory = |version: &Version| match &version.record.contents {
                Contents::Object(layout) => Some(format!("{key}/{}/", uuid(layout.directory))),
                Contents::DeleteMarker | Contents::Legacy => None,
            };
            self.data_directories =
                versions.iter().flatten().take(16).filter_map(directory).collect();
            return Some(Ok((key, versions)));
        }
    }
}
