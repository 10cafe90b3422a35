//! The directory that receives an export.
//!
//! Tenants choose keys, so a path is never passed to the system as a whole. Each component is
//! checked and opened relative to its parent without following links, and no file is replaced.

use std::cell::Cell;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use rustix::fs::{Mode, OFlags, mkdirat, openat, renameat, syncfs};
use rustix::io::Errno;

use quorate_base::env::{Entropy as _, OsEntropy};

/// The file in an export that lists every item.
pub const REPORT_FILE: &str = "report.jsonl";
/// The file that is written last, so that its presence shows that the export has ended.
const SUMMARY_FILE: &str = "summary.json";
/// The name of a file until all its bytes are written.
const UNFINISHED_FILE: &str = ".unfinished";
/// The number of characters at the end of a key that a substitute name retains.
const SUBSTITUTE_CHARACTERS: usize = 100;

/// The preferred location of a file, which is `AREA/BUCKET/NAME`.
pub(super) struct Place {
    pub(super) area: &'static str,
    pub(super) name: String,
    /// Whether a directory needs the name.
    pub(super) is_reserved: bool,
}

/// A private directory that is removed when this value is dropped.
pub(super) struct ScratchDirectory(PathBuf);

fn create_private(path: &Path) -> anyhow::Result<()> {
    let created = DirBuilder::new().mode(0o700).create(path);
    created.with_context(|| format!("cannot create {}", path.display()))
}

impl ScratchDirectory {
    pub(super) fn create(parent: &Path) -> anyhow::Result<Self> {
        let path =
            parent.join(format!("quorate-salvage-{}.tmp", hex::encode(OsEntropy::new().next_id())));
        create_private(&path).map(|()| Self(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

pub(super) struct Destination {
    root: OwnedFd,
    substitutes: Cell<u64>,
}

/// Opens a file that only its owner can read, because the data is decrypted.
fn open_file(directory: &OwnedFd, name: &str, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW;
    Ok(openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}

impl Destination {
    /// Opens `path`, which must be new or empty.
    pub(super) fn create(path: &Path) -> anyhow::Result<Self> {
        if !path.exists() {
            create_private(path)?;
        }
        let failure = || format!("cannot export to {}", path.display());
        if fs::read_dir(path)
            .with_context(failure)?
            .flatten()
            .any(|it| it.file_name() != "lost+found")
        {
            bail!("{}: the directory is not empty; choose a new one", failure());
        }
        Ok(Self { root: File::open(path).with_context(failure)?.into(), substitutes: Cell::new(0) })
    }

    /// Creates the directories of `path`, and returns the last one with the name of the file.
    fn parent_of<'a>(&self, path: &'a str) -> io::Result<(OwnedFd, &'a str)> {
        if path.contains(char::is_control)
            || path.split('/').any(|it| matches!(it, "" | "." | ".."))
        {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        let (mut directory, mut components) = (self.root.try_clone()?, path.split('/'));
        let name = components.next_back().unwrap_or_default();
        for component in components {
            match mkdirat(&directory, component, Mode::RWXU) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
            directory =
                openat(&directory, component, OFlags::DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?;
        }
        Ok((directory, name))
    }

    pub(super) fn append_to(&self, path: &str) -> anyhow::Result<File> {
        let file = self
            .parent_of(path)
            .and_then(|(parent, name)| open_file(&parent, name, OFlags::APPEND));
        file.with_context(|| format!("cannot write {path} in the destination"))
    }

    /// Starts the next file, and discards the previous one unless it was placed.
    pub(super) fn begin_file(&self) -> anyhow::Result<File> {
        open_file(&self.root, UNFINISHED_FILE, OFlags::TRUNC)
            .context("cannot write to the destination")
    }

    fn move_file(&self, path: String) -> io::Result<String> {
        let (parent, name) = self.parent_of(&path)?;
        // Two keys can name one file if the file system ignores case. NFS has no exclusive rename.
        open_file(&parent, name, OFlags::EXCL)?;
        renameat(&self.root, UNFINISHED_FILE, &parent, name)?;
        Ok(path)
    }

    /// Moves the current file to its place, or gives it a substitute name. Returns its path.
    pub(super) fn place_file(&self, bucket: &str, place: &Place) -> io::Result<String> {
        let Place { area, name, is_reserved } = place;
        if !is_reserved && let Ok(path) = self.move_file(format!("{area}/{bucket}/{name}")) {
            return Ok(path);
        }
        self.substitutes.set(self.substitutes.get() + 1);
        let plain = name.replace(|it: char| !it.is_ascii_alphanumeric() && it != '.', "_");
        let end = plain[plain.len().saturating_sub(SUBSTITUTE_CHARACTERS)..].trim_end_matches('.');
        self.move_file(format!("renamed/{area}/{bucket}/{}-{end}", self.substitutes.get()))
    }

    /// Makes the export durable, and then adds its summary.
    pub(super) fn finish(&self, summary: &[u8]) -> anyhow::Result<()> {
        let mut file = self.begin_file()?;
        let mut store = || -> io::Result<()> {
            file.write_all(summary)?;
            syncfs(&self.root)?;
            self.move_file(SUMMARY_FILE.to_owned())?;
            Ok(rustix::fs::fsync(&self.root)?)
        };
        store().context("cannot write the export to its disk")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use super::{Destination, Place};

    #[test]
    fn no_key_leaves_the_destination_or_replaces_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("export");
        let destination = Destination::create(&root).unwrap();
        fs::create_dir_all(root.join("objects/b")).unwrap();
        std::os::unix::fs::symlink(directory.path(), root.join("objects/b/link")).unwrap();
        let long = "ü".repeat(400);
        let keys =
            ["a", "a", "a/b", "../../../x", "/x", "x//y", "x/", ".", "link/x", "link", "\0", &long];
        for (number, key) in keys.into_iter().enumerate() {
            write!(destination.begin_file().unwrap(), "{number}").unwrap();
            let place = Place { area: "objects", name: key.to_owned(), is_reserved: false };
            let path = destination.place_file("b", &place).unwrap();
            assert_eq!(path.starts_with("renamed/objects/b/"), number > 0, "{path}");
            assert_eq!(fs::read_to_string(root.join(path)).unwrap(), number.to_string());
        }
        assert_eq!(fs::read_to_string(root.join("objects/b/a")).unwrap(), "0");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        assert!(Destination::create(&root).is_err());
    }
}
