//! The creation and the permissions of directories with stored data. RocksDB's files are readable by
//! everybody under the usual umask, so their directory must keep other users out.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;

use quorate_base::env::log;

const OWNER: u32 = 0o700;
const GROUP: u32 = 0o070;
const GROUP_WRITE: u32 = 0o020;
const OTHERS: u32 = 0o007;

/// Creates a directory with its ancestors, and syncs the path to it, without which a power failure
/// could drop the directory with all its synced files. An empty directory counts as new, because a crash
/// may have interrupted this function.
///
/// # Errors
/// Returns an error if the directory cannot be created or synced.
pub fn create_durable_directory(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};

    fs::create_dir_all(path)?;
    if fs::read_dir(path)?.next().is_some() {
        return Ok(());
    }
    let (path, device) = (fs::canonicalize(path)?, fs::metadata(path)?.dev());
    let is_on_device = |it: &&Path| fs::metadata(it).is_ok_and(|it| it.dev() == device);
    for parent in path.ancestors().skip(1).take_while(is_on_device) {
        // A sandbox may hide or protect an ancestor, and some file systems cannot sync a directory.
        let excuses = [InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported];
        match File::open(parent).and_then(|it| it.sync_all()) {
            Err(error) if !excuses.contains(&error.kind()) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Creates a directory that only its owner can enter, or closes an existing one to other users.
///
/// # Errors
/// Returns an error if the directory cannot be created.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(OWNER).create(path)?;
    close_to_others(path);
    Ok(())
}

/// Removes the permissions of other users from a directory, or logs why they remain. An operator has
/// chosen the group if it has rights that other users lack, so the group then keeps them.
pub(super) fn close_to_others(path: &Path) {
    let Ok(mode) = fs::metadata(path).map(|it| it.permissions().mode() & 0o7777) else { return };
    if mode & OTHERS == 0 {
        return;
    }
    let removed = if mode & GROUP_WRITE == 0 { GROUP | OTHERS } else { OTHERS };
    let directory = path.display();
    match fs::set_permissions(path, Permissions::from_mode(mode & !removed)) {
        Ok(()) => log::info!(%directory, "closed a data directory to other users"),
        Err(error) => log::warn!(
            %directory, %error,
            "found a data directory that other users can read; run 'chmod o-rwx' on it"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{Permissions, PermissionsExt, create_private_directory, fs};

    #[test]
    fn other_users_lose_their_access_and_a_chosen_group_keeps_it() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("data/meta");
        let open = || {
            create_private_directory(&path).unwrap();
            fs::metadata(&path).unwrap().permissions().mode() & 0o777
        };
        assert_eq!(open(), 0o700);

        for (before, after) in [(0o755, 0o700), (0o750, 0o750), (0o775, 0o770)] {
            fs::set_permissions(&path, Permissions::from_mode(before)).unwrap();
            assert_eq!(open(), after, "{before:o}");
        }
    }
}
