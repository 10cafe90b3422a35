//! A record, outside the data, of the place at which each data directory last held a store.
//!
//! An erased or replaced disk leaves its directory at the same path inside a file system. If the
//! directory is empty and has another path inside another file system, its disk is not mounted. The
//! records are in the user's state directory, which a container keeps when it restarts. They are
//! optional, because that directory may be read-only.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::ensure;

use quorate_base::codec::Crc32c;

use super::mounts::{MountTable, resolve};

/// Returns the file for the absolute `path`, in the directory that the XDG specification names.
fn file_of(path: &Path) -> Option<PathBuf> {
    let chosen = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let default = || Some(std::env::home_dir()?.join(".local/state"));
    let state = chosen.filter(|it| it.is_absolute()).or_else(default)?;
    let Crc32c(name) = Crc32c::of(path.as_os_str().as_bytes());
    Some(state.join(format!("quorate/place-{name:08x}")))
}

/// Returns the names under which the absolute `path` is recorded. A link can vanish with its disk,
/// and the next start can spell the path differently.
fn spellings(path: &Path) -> [PathBuf; 2] {
    [path, &resolve(path)].map(|it| it.components().collect())
}

/// Records the place of the absolute `path`, on which a node is about to run.
pub(super) fn remember(path: &Path) {
    spellings(path).iter().for_each(|it| write(it));
}

fn write(path: &Path) {
    let mounts = MountTable::read();
    let Some((file, place)) = file_of(path).zip(mounts.place(&resolve(path))) else { return };
    // A record on the same file system would vanish with it, and temporary stores would leave many.
    if mounts.place(&resolve(&file)).is_some_and(|it| it.device == place.device)
        || path.starts_with(std::env::temp_dir())
    {
        return drop(fs::remove_file(file));
    }
    let text = format!("{}\n{}\n{}\n", path.display(), place.device, place.inner.display());
    if fs::read_to_string(&file).ok().as_ref() != Some(&text) {
        drop(file.parent().map(fs::create_dir_all));
        drop(fs::write(&file, text).and_then(|()| fs::File::open(&file)?.sync_all()));
    }
}

/// Fails if the absolute `path`, which holds no store, had one at another place.
pub(super) fn reject_displaced(path: &Path) -> anyhow::Result<()> {
    spellings(path).iter().try_for_each(|it| check(it))
}

fn check(path: &Path) -> anyhow::Result<()> {
    let Some(file) = file_of(path) else { return Ok(()) };
    let text = fs::read_to_string(&file).unwrap_or_default();
    let [directory, device, inner] = text.lines().collect::<Vec<_>>()[..] else { return Ok(()) };
    let Some(now) = MountTable::read().place(&resolve(path)) else { return Ok(()) };
    // The number of a device can change at a reboot, so it proves nothing alone.
    ensure!(
        Path::new(directory) != path || now.device == device || now.inner == Path::new(inner),
        "'{directory}' holds no data, but had data on another file system, so its disk is not \
         mounted; mount it. To create an empty store there, delete '{}' or recreate the container",
        file.display()
    );
    Ok(())
}
