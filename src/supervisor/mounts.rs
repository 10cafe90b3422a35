//! Detection of a mount point whose disk is not mounted, before a new disk is labelled.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::bail;

/// Fails if `path` appears to be on a disk that is not mounted. `disks` lists the server's disks.
pub(super) fn reject_unmounted(path: &Path, disks: &[PathBuf]) -> anyhow::Result<()> {
    let Ok(mounted) = fs::read_to_string("/proc/self/mounts") else { return Ok(()) };
    check(path, disks, &mounted, &fs::read_to_string("/etc/fstab").unwrap_or_default())
}

/// Works like [`reject_unmounted`] with two tables in the format of fstab(5).
pub(super) fn check(
    path: &Path,
    disks: &[PathBuf],
    mounted: &str,
    declared: &str,
) -> anyhow::Result<()> {
    let mounted = mount_points(mounted);
    let is_mounted = |it: &Path| mounted.contains(&fs::canonicalize(it).unwrap_or(it.to_owned()));
    for point in mount_points(declared) {
        if point.parent().is_some() && path.starts_with(&point) && !is_mounted(&point) {
            bail!("/etc/fstab lists '{}', but it is not mounted; mount it", point.display());
        }
    }
    let siblings =
        || disks.iter().filter(|it| it.as_path() != path && it.parent() == path.parent());
    let count = siblings().filter(|it| mounted.contains(it)).count();
    if count > 0 && count * 2 >= siblings().count() && !is_mounted(path) {
        bail!(
            "nothing is mounted on '{}', unlike on the disks beside it; mount its disk, or name \
             a subdirectory to use the file system below",
            path.display()
        );
    }
    Ok(())
}

/// Fails if all disks of a new server are on one mount, as bare mount points are. Temporary
/// directories are accepted, so that a trial needs no setting.
pub(super) fn reject_single_mount(disks: &[PathBuf]) -> anyhow::Result<()> {
    let is_temporary =
        |it: &PathBuf| it.starts_with("/tmp") || it.starts_with(std::env::temp_dir());
    let mounted = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    match common_mount(disks, &mounted) {
        Some(point) if !disks.iter().all(is_temporary) => bail!(
            "cannot start a new server: all its directories are on the file system at '{}', so \
             its disks may not be mounted; mount them, or to try Quorate on plain directories, \
             use relative paths or start once with QUORATE_NODE__ACCEPT_NO_REDUNDANCY=true, which \
             also hides the notice about the shared device while it is set",
            point.display()
        ),
        _ => Ok(()),
    }
}

/// Returns the mount point of `disks` if there are several and they all have the same one.
pub(super) fn common_mount(disks: &[PathBuf], mounted: &str) -> Option<PathBuf> {
    let mounted = mount_points(mounted);
    let mut points = disks.iter().map(|disk| {
        let existing = disk.ancestors().find_map(|it| fs::canonicalize(it).ok())?;
        existing.ancestors().map(Path::to_path_buf).find(|it| mounted.contains(it))
    });
    let first = points.next()??;
    (disks.len() > 1 && points.all(|it| it.as_ref() == Some(&first))).then_some(first)
}

fn mount_points(table: &str) -> Vec<PathBuf> {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = entries.filter_map(|line| line.split_whitespace().nth(1));
    points.map(|point| point.replace("\\040", " ").into()).collect()
}
