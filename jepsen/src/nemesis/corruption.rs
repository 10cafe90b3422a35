//! Corruption of a node's segment files by bit flips and truncation.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions, metadata, read_dir};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::content::mix;

/// Maximum number of bytes to truncate from one file.
const TRUNCATE_BYTES_MAX: u64 = 64 * 1024;

/// A summary of the injected corruption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Corruption {
    /// Number of bits flipped or bytes removed.
    pub count: u64,
    /// Number of files affected.
    pub files: usize,
    /// Total size of all files before the corruption, in bytes.
    pub total_bytes: u64,
}

/// Flips up to `flips` bits at positions derived from the seed, with at most one flip per byte.
///
/// # Errors
/// Returns an error if a file cannot be read or written, or if a flip does not persist.
pub(super) fn flip_bits(directory: &Path, flips: u32, seed: u64) -> std::io::Result<Corruption> {
    let files = files(directory)?;
    let total_bytes: u64 = files.iter().map(|(_, length)| length).sum();
    if total_bytes == 0 {
        return Ok(Corruption::default());
    }
    let mut random = mix(seed);
    let mut done = BTreeSet::new();
    let mut affected = BTreeSet::new();
    for _ in 0..flips {
        random = mix(random);
        let mut offset = random % total_bytes;
        if !done.insert(offset) {
            continue;
        }
        for (path, length) in &files {
            if offset >= *length {
                offset -= length;
                continue;
            }
            flip(path, offset, 1 << (random >> 61))?;
            affected.insert(path);
            break;
        }
    }
    Ok(Corruption { count: done.len() as u64, files: affected.len(), total_bytes })
}

fn flip(path: &Path, offset: u64, bit: u8) -> std::io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut before = [0];
    file.read_exact_at(&mut before, offset)?;
    file.write_all_at(&[before[0] ^ bit], offset)?;
    file.sync_data()?;
    let mut after = [0];
    file.read_exact_at(&mut after, offset)?;
    match after[0] ^ before[0] == bit {
        true => Ok(()),
        false => Err(std::io::Error::other("the bit flip did not persist")),
    }
}

/// Truncates the longest file and about half of the other files by lengths derived from the seed.
///
/// # Errors
/// Returns an error if a file cannot be written.
pub(super) fn truncate(directory: &Path, seed: u64) -> std::io::Result<Corruption> {
    let files = files(directory)?;
    let total_bytes: u64 = files.iter().map(|(_, length)| length).sum();
    let longest = files.iter().map(|(_, length)| *length).max().unwrap_or_default();
    let mut random = mix(seed);
    let mut corruption = Corruption { total_bytes, ..Corruption::default() };
    for (path, length) in files {
        random = mix(random);
        if random.is_multiple_of(2) && length < longest {
            continue;
        }
        let cut = (random >> 8) % length.min(TRUNCATE_BYTES_MAX) + 1;
        let file = File::options().write(true).open(path)?;
        file.set_len(length - cut)?;
        file.sync_all()?;
        corruption.count += length - file.metadata()?.len();
        corruption.files += 1;
    }
    Ok(corruption)
}

/// Returns the total size in bytes and the number of the non-empty files under a directory.
///
/// # Errors
/// Returns an error if the directory cannot be read.
pub(super) fn measure(directory: &Path) -> std::io::Result<(u64, usize)> {
    let files = files(directory)?;
    Ok((files.iter().map(|(_, length)| length).sum(), files.len()))
}

/// Returns the sorted paths and lengths of all non-empty files under a directory.
fn files(directory: &Path) -> std::io::Result<Vec<(PathBuf, u64)>> {
    let mut found = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in read_dir(directory)? {
            let path = entry?.path();
            let info = metadata(&path)?;
            if info.is_dir() {
                directories.push(path);
            } else if info.len() > 0 {
                found.push((path, info.len()));
            }
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{flip_bits, measure, truncate};

    fn directory() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("inner")).unwrap();
        for name in ["a", "b", "inner/c", "inner/d"] {
            fs::write(directory.path().join(name), [0; 1_000]).unwrap();
        }
        fs::write(directory.path().join("empty"), []).unwrap();
        directory
    }

    fn bytes(directory: &tempfile::TempDir) -> Vec<u8> {
        let names = ["a", "b", "inner/c", "inner/d", "empty"];
        names.iter().flat_map(|name| fs::read(directory.path().join(name)).unwrap()).collect()
    }

    #[test]
    fn bit_flips_are_determined_by_the_seed() {
        let (one, other) = (directory(), directory());

        let corruption = flip_bits(one.path(), 5, 3).unwrap();
        flip_bits(other.path(), 5, 3).unwrap();

        let flipped: u32 = bytes(&one).iter().map(|byte| byte.count_ones()).sum();
        assert_eq!(u64::from(flipped), corruption.count);
        assert_eq!((corruption.count, corruption.total_bytes), (5, 4_000));
        assert_eq!(bytes(&one), bytes(&other));
    }

    #[test]
    fn truncation_shortens_files() {
        let directory = directory();

        let corruption = truncate(directory.path(), 3).unwrap();

        assert!(corruption.count > 0 && corruption.files > 0);
        assert_eq!(bytes(&directory).len() as u64, 4_000 - corruption.count);
        assert_eq!(measure(directory.path()).unwrap(), (4_000 - corruption.count, 4));
    }

    #[test]
    fn empty_directory_has_nothing_to_corrupt() {
        let directory = tempfile::tempdir().unwrap();

        assert_eq!(flip_bits(directory.path(), 5, 3).unwrap().count, 0);
        assert_eq!(truncate(directory.path(), 3).unwrap().count, 0);
    }
}
