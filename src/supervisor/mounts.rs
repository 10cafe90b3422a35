//! Detection of a mount point whose disk is not mounted, before a new disk is labelled.
//!
//! In a container or a sandbox, every volume is a mount point. If the host has mounted no disk there,
//! the volume is a bind mount of the host's bare mount point, which the kernel names as its root.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::bail;

/// One line of `/proc/self/mountinfo`.
struct Mount {
    device: String,
    /// The directory of the device's file system that is mounted.
    root: PathBuf,
    point: PathBuf,
}

/// The mounts that this process sees, in the order in which they were made.
struct MountTable(Vec<Mount>);

impl Mount {
    /// Returns whether the mount shows a directory in which hosts usually mount a disk.
    fn shows_mount_point(&self) -> bool {
        let names: Vec<_> = self.root.iter().skip(1).map(|it| it.to_string_lossy()).collect();
        let is_parent = |name: &str| ["mnt", "media", "export", "disks"].contains(&name);
        names.iter().rev().skip(1).any(|name| is_parent(name))
    }

    /// Returns whether this mount shows only what `parent` has at the same place, as when a sandbox
    /// makes a directory writable.
    fn repeats(&self, parent: &Self) -> bool {
        let below = self.point.strip_prefix(&parent.point);
        self.device == parent.device && below.is_ok_and(|it| self.root == parent.root.join(it))
    }
}

impl MountTable {
    fn read() -> Self {
        Self::parse(&read_table("/proc/self/mountinfo"))
    }

    /// Parses a table in the format of proc_pid_mountinfo(5).
    fn parse(table: &str) -> Self {
        let mounts = table.lines().filter_map(|line| {
            let mut fields = line.split(' ').skip(2);
            let device = fields.next()?.to_owned();
            Some(Mount { device, root: unescape(fields.next()?), point: unescape(fields.next()?) })
        });
        Self(mounts.collect())
    }

    /// Returns the mount of a file system on exactly `path`.
    fn on(&self, path: &Path) -> Option<&Mount> {
        let top = |point: &Path| self.0.iter().rev().find(|it| it.point == point);
        let parent = path.ancestors().skip(1).find_map(top);
        top(path).filter(|mount| !parent.is_some_and(|parent| mount.repeats(parent)))
    }

    fn containing(&self, path: &Path) -> Option<&Mount> {
        resolve(path).ancestors().find_map(|it| self.on(it))
    }

    /// Works like [`reject_unmounted`], with a table in the format of fstab(5).
    fn check(&self, path: &Path, disks: &[PathBuf], fstab: &str) -> anyhow::Result<()> {
        let resolved = resolve(path);
        for point in declared_points(fstab) {
            // The mount point of another disk may hang, so only its parent is resolved.
            let parts = point.parent().zip(point.file_name());
            let target =
                parts.map_or_else(|| point.clone(), |(parent, name)| resolve(parent).join(name));
            let is_above = resolved.starts_with(&target) || path.starts_with(&point);
            if parts.is_some() && is_above && self.on(&resolve(&point)).is_none() {
                bail!("/etc/fstab lists '{}', but it is not mounted; mount it", point.display());
            }
        }
        let siblings =
            || disks.iter().filter(|it| it.as_path() != path && it.parent() == path.parent());
        // The siblings are not resolved, because one of them may hang.
        let is_disk = |it: &Path| self.on(it).is_some_and(|mount| !mount.shows_mount_point());
        let count = siblings().filter(|it| is_disk(it)).count();
        if count > 0 && count * 2 >= siblings().count() && !is_disk(&resolved) {
            let host = self.on(&resolved).map(|it| format!(" ({} on the host)", it.root.display()));
            bail!(
                "nothing is mounted on '{}'{}, unlike on the disks beside it; mount its disk, or name \
                 a subdirectory to use the file system below",
                path.display(),
                host.unwrap_or_default()
            );
        }
        Ok(())
    }

    /// Describes the one file system that holds all of several `disks`, if they may be bare mount points.
    fn common_mount(&self, disks: &[PathBuf]) -> Option<String> {
        let mounts: Vec<&Mount> =
            disks.iter().map(|it| self.containing(it)).collect::<Option<_>>()?;
        let [first, _, ..] = mounts[..] else { return None };
        if mounts.iter().all(|it| it.point == first.point) {
            return Some(format!("the file system at '{}'", first.point.display()));
        }
        let are_bare = mounts.iter().all(|it| it.device == first.device && it.shows_mount_point());
        are_bare.then(|| format!("the host's file system that contains '{}'", first.root.display()))
    }
}

/// Fails if `path` appears to be on a disk that is not mounted. `disks` lists the server's disks.
pub(super) fn reject_unmounted(path: &Path, disks: &[PathBuf]) -> anyhow::Result<()> {
    let mounts = MountTable::read();
    if mounts.0.is_empty() {
        return Ok(());
    }
    mounts.check(path, disks, &read_table("/etc/fstab"))
}

/// Fails if all disks of a new server are on one mount, as bare mount points are. Temporary
/// directories are accepted, so that a trial needs no setting.
pub(super) fn reject_single_mount(disks: &[PathBuf]) -> anyhow::Result<()> {
    let is_temporary =
        |it: &PathBuf| it.starts_with("/tmp") || it.starts_with(std::env::temp_dir());
    match MountTable::read().common_mount(disks) {
        Some(common) if !disks.iter().all(is_temporary) => bail!(
            "cannot start a new server: all its directories are on {common}, so its disks may not \
             be mounted; mount them, or to try Quorate on plain directories, use relative paths or \
             start once with QUORATE_NODE__ACCEPT_NO_REDUNDANCY=true, which also hides the notice \
             about the shared device while it is set"
        ),
        _ => Ok(()),
    }
}

/// Reads a table, whose comments may have any encoding. A missing table is empty.
fn read_table(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

fn declared_points(fstab: &str) -> impl Iterator<Item = PathBuf> {
    let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    // Swap entries have `none` or `swap` in this field.
    entries
        .filter_map(|line| line.split_whitespace().nth(1))
        .map(unescape)
        .filter(|it| it.is_absolute())
}

/// Follows the symbolic links in the part of `path` that exists.
fn resolve(path: &Path) -> PathBuf {
    let resolved = |it: &Path| Some(fs::canonicalize(it).ok()?.join(path.strip_prefix(it).ok()?));
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.to_owned())
}

fn unescape(field: &str) -> PathBuf {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(field.to_owned(), |text, (code, plain)| text.replace(code, plain)).into()
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::MountTable;

    /// Builds a table from the root file system and lines of a device, a root and a mount point.
    fn table(mounts: &[&str]) -> MountTable {
        let line = |mount: &&str| format!("36 35 {mount} rw,noatime master:1 - ext4 /dev/sda rw\n");
        MountTable::parse(&["8:1 / /"].iter().chain(mounts).map(line).collect::<String>())
    }

    fn disks() -> [PathBuf; 3] {
        ["/nowhere/a", "/nowhere/b", "/nowhere/c"].map(PathBuf::from)
    }

    fn accepts(mounts: &[&str], path: &str, fstab: &str) -> bool {
        table(mounts).check(Path::new(path), &disks(), fstab).is_ok()
    }

    const TWO: [&str; 2] = ["8:16 / /nowhere/a", "8:32 / /nowhere/b"];

    #[test]
    fn directory_beside_mounted_disks_needs_a_mount() {
        assert!(accepts(&TWO, "/nowhere/a", "") && accepts(&[], "/nowhere/a", ""));
        assert!(!accepts(&TWO, "/nowhere/c", "") && accepts(&TWO, "/nowhere/c/data", ""));
        for (third, is_disk) in
            [("8:1 /mnt/d3", false), ("8:1 /nowhere/c", false), ("8:48 /data", true)]
        {
            let mounts = [TWO[0], TWO[1], &format!("{third} /nowhere/c")];
            assert_eq!(accepts(&mounts, "/nowhere/c", ""), is_disk, "{third}");
        }
    }

    #[test]
    fn mount_points_in_fstab_must_be_mounted() {
        let fstab = "# <file system> <mount point> <type> <options>\r\n\
            UUID=0a3407de / ext4 errors=remount-ro 0 1\r\n\
            /swap.img\tnone\tswap\tsw\t0\t0\r\n\
            \t#LABEL=old /nowhere/old xfs defaults 0 2\r\n\
            LABEL=a  /nowhere/a/  xfs  nofail,x-systemd.device-timeout=5  0 2\r\n\
            LABEL=b /nowhere/my\\040disk xfs noauto\r\n";

        assert!(accepts(&[], "/nowhere/old", fstab) && accepts(&[], "/nowhere/ab", fstab));
        assert!(!accepts(&[], "/nowhere/a/data", fstab) && accepts(&TWO, "/nowhere/a/data", fstab));
        assert!(!accepts(&["8:1 /nowhere/a /nowhere/a"], "/nowhere/a/data", fstab));
        // A btrfs subvolume may have the name of its mount point.
        assert!(accepts(&["0:30 /root /", "0:30 /nowhere/a /nowhere/a"], "/nowhere/a/data", fstab));
        assert!(!accepts(&[], "/nowhere/my disk", fstab));
        assert!(accepts(&["8:16 / /nowhere/my\\040disk"], "/nowhere/my disk", fstab));
    }

    #[test]
    fn link_into_an_unmounted_mount_point_is_followed() {
        let root = tempfile::tempdir().unwrap();
        let (point, link) = (root.path().join("point"), root.path().join("link"));
        std::fs::create_dir(&point).unwrap();
        std::os::unix::fs::symlink(&point, &link).unwrap();

        let fstab = format!("LABEL=a {} xfs", point.display());

        assert!(!accepts(&[], &link.join("data").to_string_lossy(), &fstab));
    }

    #[test]
    fn volumes_of_bare_mount_points_count_as_one_mount() {
        let share = |device: fn(u8) -> u8, root: &str| {
            let volume =
                |(number, name)| format!("8:{} {root}{number} /nowhere/{name}", device(number));
            let mounts = [(1, "a"), (2, "b"), (3, "c")].map(volume);
            table(&mounts.each_ref().map(String::as_str)).common_mount(&disks()).is_some()
        };

        assert!(share(|_| 1, "/mnt/d") && share(|_| 1, "/@/media/ada/disk"));
        assert!(!share(|number| number, "/mnt/d") && !share(|_| 1, "/var/lib/docker/volumes/data"));
        assert!(table(&[]).common_mount(&disks()).is_some());
        assert!(table(&TWO).common_mount(&disks()).is_none());
        assert!(table(&[]).common_mount(&disks()[..1]).is_none());
    }
}
