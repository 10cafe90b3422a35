//! The removal of MinIO's files. Only files with MinIO's names are removed, and no link is followed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::drives::{Drives, FORMAT_FILE, Format, METADATA_DIRECTORY, path_of};
use crate::error::{DriveError, is_absence};
use crate::xl_meta::FILE_NAME;

fn unless_absent(path: &Path, result: io::Result<()>) -> Result<(), DriveError> {
    result.or_else(
        |error| if is_absence(&error) { Ok(()) } else { Err(DriveError::at(path, &error)) },
    )
}

fn is_uuid(name: &str) -> bool {
    name.parse::<uuid::fmt::Hyphenated>().is_ok()
}

/// The subdirectories that a removal enters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    /// Those that hold the parts of the key.
    Key,
    /// None, because the directory holds parts. It could also be another key, whose metadata stays.
    Parts,
    /// All.
    Tree,
}

/// Removes MinIO's files from `directory`, and then the directory if it is empty.
fn clear(directory: &Path, depth: Depth) -> io::Result<()> {
    let holds_parts = directory.file_name().and_then(|it| it.to_str()).is_some_and(is_uuid);
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name().to_string_lossy().into_owned(), entry.file_type()?);
        let is_part =
            holds_parts && name.strip_prefix("part.").is_some_and(|it| it.parse::<u32>().is_ok());
        let is_metadata =
            matches!(name.as_str(), "xl.meta.bkp") || (name == FILE_NAME && depth == Depth::Tree);
        match depth {
            _ if kind.is_file() && (is_part || is_metadata) => fs::remove_file(entry.path())?,
            Depth::Tree if kind.is_dir() => clear(&entry.path(), Depth::Tree)?,
            Depth::Key if kind.is_dir() && is_uuid(&name) => clear(&entry.path(), Depth::Parts)?,
            _ => {}
        }
    }
    // The directory stays if it has other keys or foreign files.
    drop(fs::remove_dir(directory));
    Ok(())
}

impl Drives {
    /// Removes all versions of a key from all drives.
    ///
    /// # Errors
    /// Returns an error if a file cannot be removed.
    pub fn remove(&self, bucket: &str, key: &str) -> Result<(), DriveError> {
        let Some(relative) = path_of(key) else { return Ok(()) };
        let relative = Path::new(bucket).join(relative);
        // The metadata goes first, so that an interruption leaves no version without its data.
        for file in self.paths().map(|drive| drive.join(&relative).join(FILE_NAME)) {
            unless_absent(&file, fs::remove_file(&file))?;
        }
        for directory in self.paths().map(|drive| drive.join(&relative)) {
            unless_absent(&directory, clear(&directory, Depth::Key))?;
        }
        self.note_removal(&relative);
        Ok(())
    }
}

/// Removes MinIO's own metadata from a drive. The file that identifies the drive goes last, so that
/// an interrupted removal can be repeated.
fn remove_metadata(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if entry.file_name() != FORMAT_FILE {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_dir_all(directory)
}

/// Removes `buckets` from those of `paths` that are drives of the installation `id`. Unless
/// some buckets are `kept`, MinIO's own metadata is removed too. The call can be repeated.
///
/// # Errors
/// Returns an error if a file cannot be removed.
pub fn remove_installation(
    paths: &[PathBuf],
    id: &str,
    buckets: &[String],
    kept: &[String],
) -> Result<(), DriveError> {
    let is_member = |path: &&PathBuf| Format::read(path).is_ok_and(|format| format.id == id);
    for drive in paths.iter().filter(is_member) {
        for directory in buckets.iter().map(|bucket| drive.join(bucket)) {
            unless_absent(&directory, clear(&directory, Depth::Tree))?;
        }
        let directory = drive.join(METADATA_DIRECTORY);
        if kept.is_empty() {
            unless_absent(&directory, remove_metadata(&directory))?;
        }
    }
    Ok(())
}
