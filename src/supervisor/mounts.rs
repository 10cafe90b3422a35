//! Detection of a mount point whose disk is not mounted, before a new store is created there.
//!
//! The checks compare the *places* of directories: their file systems, and their paths inside them. A
//! container's volume is a bind mount, whose place is the host's directory. Four kinds of evidence show
//! that a place is a bare mount point, whatever its name:
//!
//! 1. The directory had another place when it last held a store (`place_record.rs`).
//! 2. `/etc/fstab` lists a mount point between the directory and its file system.
//! 3. The disks beside it are mounted at a level at which it is a plain directory.
//! 4. Most disks of a new server share one file system.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::bail;

/// One line of `/proc/self/mountinfo`.
struct Mount {
    id: String,
    parent: String,
    device: String,
    /// The directory of the device's file system that is mounted.
    root: PathBuf,
    point: PathBuf,
}

/// The mounts that this process sees, in the order in which they were made.
pub(super) struct MountTable(Vec<Mount>);

/// The place of a directory.
pub(super) struct Place {
    /// The major and minor number of its file system.
    pub(super) device: String,
    /// The path from the root of that file system.
    pub(super) inner: PathBuf,
    /// The mount point through which this process reaches it.
    point: PathBuf,
    /// The number of directories from that mount point.
    depth: usize,
}

impl Mount {
    /// Returns whether this mount shows only what `parent` has at the same place, as when a sandbox
    /// makes a directory writable.
    fn repeats(&self, parent: &Self) -> bool {
        let below = self.point.strip_prefix(&parent.point);
        self.device == parent.device && below.is_ok_and(|it| self.root == parent.root.join(it))
    }
}

impl Place {
    /// Returns whether Docker, Podman or Kubernetes has created the directory as a volume, so that no
    /// disk belongs there.
    fn is_managed_volume(&self) -> bool {
        let names: Vec<_> = self.inner.iter().map(|it| it.to_string_lossy()).collect();
        names.windows(3).any(|it| it[0] == "volumes" && it[2] == "_data")
            || names.iter().any(|it| it.contains("pvc-") || it == "kubernetes.io~empty-dir")
    }

    /// Returns whether `other` has a file system at a level at which this place has a plain directory.
    fn lacks_mount_of(&self, other: &Self) -> bool {
        let ending = other.inner.strip_prefix("/").unwrap_or(&other.inner);
        let is_nested = self.inner != other.inner && self.inner.ends_with(ending);
        self.depth > other.depth || (self.device != other.device && is_nested)
    }
}

impl MountTable {
    pub(super) fn read() -> Self {
        Self::parse(&read_table("/proc/self/mountinfo"))
    }

    /// Parses a table in the format of proc_pid_mountinfo(5).
    fn parse(table: &str) -> Self {
        let mounts = table.lines().filter_map(|line| {
            let mut fields = line.split(' ');
            let mut next = || fields.next().map(str::to_owned);
            let (id, parent, device) = (next()?, next()?, next()?);
            Some(Mount { id, parent, device, root: unescape(&next()?), point: unescape(&next()?) })
        });
        Self(mounts.collect())
    }

    /// Returns the place of an absolute path without symbolic links. Like the kernel, this follows the
    /// mounts from the root, and so skips those that a later mount has covered.
    pub(super) fn place(&self, path: &Path) -> Option<Place> {
        let is_first =
            |it: &Mount| it.parent == it.id || self.0.iter().all(|to| to.id != it.parent);
        let (mut top, mut origin): (Option<&Mount>, Option<&Mount>) = (None, None);
        for point in path.ancestors().collect::<Vec<_>>().into_iter().rev() {
            while let Some(mount) = self.0.iter().rfind(|it| {
                it.point == point
                    && top
                        .map_or_else(|| is_first(it), |top| it.parent == top.id && it.id != top.id)
            }) {
                top = Some(mount);
                origin = origin.filter(|it| mount.repeats(it)).or(top);
            }
        }
        let Mount { device, root, point, .. } = origin?;
        let below = path.strip_prefix(point).ok()?;
        let (inner, depth) = (root.iter().chain(below).collect(), below.iter().count());
        Some(Place { device: device.clone(), inner, point: point.clone(), depth })
    }

    /// Works like [`reject_unmounted`], with a table in the format of fstab(5).
    fn check(&self, path: &Path, disks: &[PathBuf], fstab: &str) -> anyhow::Result<()> {
        let resolved = resolve(path);
        let Some(place) = self.place(&resolved) else { return Ok(()) };
        for (point, may_repeat) in declared_points(fstab) {
            // The mount point of another disk may hang, so only its parent is resolved.
            let target = match point.parent().zip(point.file_name()) {
                _ if path.starts_with(&point) => resolve(&point),
                Some((parent, name)) => resolve(parent).join(name),
                None => continue,
            };
            let is_mounted = place.point.starts_with(&target)
                || (may_repeat && self.0.iter().any(|it| it.point == target));
            if resolved.starts_with(&target) && !is_mounted {
                bail!("/etc/fstab lists '{}', but it is not mounted; mount it", point.display());
            }
        }
        let siblings: Vec<_> = disks.iter().filter(|it| are_siblings(it, path)).collect();
        // The siblings are not resolved, because one of them may hang.
        let places = siblings.iter().filter_map(|it| self.place(it));
        let own = self.place(path).filter(|_| resolved == path || place.depth > 0);
        let count = own.map_or(0, |own| places.filter(|it| own.lacks_mount_of(it)).count());
        if count > 0 && count * 2 >= siblings.len() && !place.is_managed_volume() {
            bail!(
                "no disk is mounted for '{}', unlike for the directories beside it: it is '{}' of \
                 another file system; mount its disk, or name a subdirectory to use that file system",
                path.display(),
                place.inner.display()
            );
        }
        Ok(())
    }

    /// Returns the places of those `disks` that share a file system, if they are the majority.
    fn crowded(&self, disks: &[PathBuf]) -> Option<Vec<Place>> {
        let places = disks.iter().filter_map(|it| self.place(&resolve(it)));
        let mut places: Vec<Place> = places.filter(|it| !it.is_managed_volume()).collect();
        let count = |device: &str| places.iter().filter(|it| it.device == device).count();
        let device = places.iter().map(|it| &it.device).max_by_key(|it| count(it))?.clone();
        places.retain(|it| it.device == device);
        (places.len() > 1 && places.len() * 2 > disks.len()).then_some(places)
    }
}

/// Returns whether two paths differ in exactly one name, as the disks of one range do.
fn are_siblings(one: &Path, other: &Path) -> bool {
    one.iter().count() == other.iter().count()
        && one.iter().zip(other).filter(|(one, other)| one != other).count() == 1
}

/// Fails if the absolute `path` appears to be on a disk that is not mounted. `disks` lists the
/// server's disks.
pub(super) fn reject_unmounted(path: &Path, disks: &[PathBuf]) -> anyhow::Result<()> {
    MountTable::read().check(path, disks, &read_table("/etc/fstab"))
}

/// The way in which an operator has named the disks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Naming {
    Absolute,
    Relative,
}

/// Fails if most disks of a new server share a file system, as bare mount points do. Plain directories
/// are accepted if they are relative or temporary, so that a trial needs no setting.
pub(super) fn reject_shared_file_system(disks: &[PathBuf], naming: Naming) -> anyhow::Result<()> {
    let crowded = MountTable::read().crowded(disks).unwrap_or_default();
    let [first, second, ..] = &crowded[..] else { return Ok(()) };
    let is_temporary =
        |it: &PathBuf| it.starts_with("/tmp") || it.starts_with(std::env::temp_dir());
    let is_trial = naming == Naming::Relative || disks.iter().all(is_temporary);
    if is_trial && first.point == second.point {
        return Ok(());
    }
    bail!(
        "cannot start a new server: {} of its {} directories are on one file system (as '{}' and \
         '{}'), so its disks may not be mounted; mount them, or to try Quorate on plain directories, \
         start once with QUORATE_NODE__ACCEPT_NO_REDUNDANCY=true, which also hides the notice about \
         the shared device while it is set",
        crowded.len(),
        disks.len(),
        first.inner.display(),
        second.inner.display()
    )
}

/// Reads a table, whose comments may have any encoding. A missing table is empty.
fn read_table(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// Returns the mount points, and whether each mounts a subvolume or a directory, which its parent mount
/// may show as well.
fn declared_points(fstab: &str) -> impl Iterator<Item = (PathBuf, bool)> {
    let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = entries.filter_map(|line| {
        let mut fields = line.split_whitespace();
        let point = unescape(fields.nth(1)?);
        let mut options = fields.nth(1).unwrap_or_default().split(',');
        Some((point, options.any(|it| it.starts_with("subvol") || it.ends_with("bind"))))
    });
    // Swap entries have `none` or `swap` as their mount point.
    points.filter(|it| it.0.is_absolute())
}

/// Follows the symbolic links in the part of `path` that exists.
pub(super) fn resolve(path: &Path) -> PathBuf {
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

    /// Builds a table from the root file system and lines of a device, a root and a mount point. The
    /// mounts are made in this order.
    fn table(mounts: &[&str]) -> MountTable {
        let (mut lines, mut points) = (Vec::new(), Vec::<&Path>::new());
        for (id, mount) in ["8:1 / /"].iter().chain(mounts).enumerate() {
            let point = Path::new(mount.rsplit(' ').next().unwrap());
            let parent = points.iter().rposition(|it| point.starts_with(it)).unwrap_or(99);
            lines.push(format!("{id} {parent} {mount} rw,noatime master:1 - ext4 /dev/sda rw"));
            points.push(point);
        }
        MountTable::parse(&lines.join("\n"))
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
        for (third, is_disk) in [
            ("8:1 /srv/quorate/d3", false),
            ("8:2 /d3", false),
            ("8:1 /nowhere/c", false),
            ("8:48 /", true),
            ("8:1 /var/lib/docker/volumes/c/_data", true),
        ] {
            let mounts = [TWO[0], TWO[1], &format!("{third} /nowhere/c")];
            assert_eq!(accepts(&mounts, "/nowhere/c", ""), is_disk, "{third}");
        }
    }

    #[test]
    fn subdirectories_of_mount_points_are_compared_too() {
        let below = disks().map(|it| it.join("data"));
        assert!(table(&TWO).check(&below[0], &below, "").is_ok());
        assert!(table(&TWO).check(&below[2], &below, "").is_err());

        let volumes = |third| ["8:16 /data /nowhere/a", "8:32 /data /nowhere/b", third];
        assert!(accepts(&volumes("8:48 /data /nowhere/c"), "/nowhere/c", ""));
        assert!(!accepts(&volumes("8:1 /srv/d3/data /nowhere/c"), "/nowhere/c", ""));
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
        let nested = "LABEL=root /nowhere/a btrfs noatime,subvol=/@/nowhere/a 0 0";
        assert!(accepts(&["0:30 /@ /", "0:30 /@/nowhere/a /nowhere/a"], "/nowhere/a/data", nested));
        assert!(!accepts(&["0:30 /@ /"], "/nowhere/a/data", nested));
        // A btrfs subvolume may have the name of its mount point.
        assert!(accepts(&["0:30 /root /", "0:30 /nowhere/a /nowhere/a"], "/nowhere/a/data", fstab));
        assert!(!accepts(&[], "/nowhere/my disk", fstab));
        assert!(accepts(&["8:16 / /nowhere/my\\040disk"], "/nowhere/my disk", fstab));
    }

    #[test]
    fn only_the_nearest_mount_matters() {
        let fstab = "LABEL=p /nowhere xfs nofail\nLABEL=a /nowhere/a xfs nofail\n";

        assert!(accepts(&TWO, "/nowhere/a", fstab) && !accepts(&TWO, "/nowhere/x/y", fstab));
        // The parent was mounted last, and covers the disks.
        assert!(!accepts(&[TWO[0], TWO[1], "8:2 / /nowhere"], "/nowhere/a", fstab));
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
    fn volumes_on_one_file_system_may_be_bare_mount_points() {
        let share = |device: fn(u8) -> u8, root: &str| {
            let volume = |(number, name): (u8, &str)| {
                format!("8:{} {} /nowhere/{name}", device(number), root.replace('N', name))
            };
            let mounts = [(1, "a"), (2, "b"), (3, "c")].map(volume);
            table(&mounts.each_ref().map(String::as_str)).crowded(&disks()).is_some()
        };

        assert!(share(|_| 1, "/srv/quorate/N") && share(|_| 1, "/N"));
        assert!(!share(|number| number, "/mnt/N") && share(|number| number.min(2), "/mnt/N"));
        assert!(!share(|_| 1, "/var/lib/docker/volumes/N/_data") && !share(|_| 1, "/opt/pvc-N"));
        assert!(table(&[]).crowded(&disks()).is_some());
        assert!(table(&TWO).crowded(&disks()).is_none());
        assert!(table(&[]).crowded(&disks()[..1]).is_none());
    }
}
