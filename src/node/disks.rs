//! Each of a node's disks, and its capacity, for its operators and its peers.
//!
//! A capacity was a share and no limit in earlier releases, and may be any number in proportion to the others. So it is
//! a limit only where `node.capacity_is_limit` says so, and `status` warns that it exceeds the disks only there and
//! where `node.disks` is set. Elsewhere the log and `quorate disk list` tell.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use prometheus::IntGaugeVec;

use crate::env::metrics::gauges;
use crate::store::{DiskCondition, DiskFacts, DiskFolders};
use crate::types::ByteCount;

use super::admin::health::disks::worst;
use super::config::Node as Configured;
use super::start::Node;

/// Gossip's fact of the disk that needs an operator most: its condition, how many need one, its folder.
pub(super) const WORST_DISK: &str = "worst_disk";

/// Gossip's fact of how the capacity stands: one of these, or nothing.
pub(super) const ROOM: &str = "room";
pub(super) const REACHED: &str = "reached";
pub(super) const EXCEEDS: &str = "exceeds";

static DISKS: LazyLock<IntGaugeVec> =
    LazyLock::new(|| gauges("quorate_disks", "This node's disks, by how they stand.", &["state"]));

static ROOMS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Of each disk that works: bytes free, in all, and held by extents.";
    gauges("quorate_disk_room_bytes", help, &["folder", "kind"])
});

static LIMIT: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "What this node holds and may hold, if its capacity is a limit.";
    gauges("quorate_capacity_bytes", help, &["kind"])
});

/// The name of a folder, the same however its slashes are written.
pub(super) fn folder_name(folder: &Path) -> String {
    folder.components().collect::<PathBuf>().display().to_string()
}

/// The folders that a configuration names. The data folder has one name, even if `node.disks` has another for it.
pub(super) fn folders(configured: &Configured) -> DiskFolders {
    let real = |folder: &Path| std::fs::canonicalize(folder).ok();
    let named: Vec<String> = configured.disks.iter().map(|disk| folder_name(disk)).collect();
    let home = real(&configured.data_dir);
    let is_home = |name: &&String| home.is_some() && real(Path::new(name)) == home;
    let home = named.iter().find(is_home).cloned();
    DiskFolders { home: home.unwrap_or_else(|| folder_name(&configured.data_dir)), named }
}

fn show(disks: &[DiskFacts]) {
    for condition in DiskCondition::ALL {
        let count = disks.iter().filter(|disk| disk.condition == condition).count();
        set(&DISKS, &[condition.name()], count as u64);
    }
    // A disk that was let go has no room any more.
    ROOMS.reset();
    for disk in disks {
        let Some(space) = disk.space else { continue };
        set(&ROOMS, &[&disk.folder, "free"], space.free);
        set(&ROOMS, &[&disk.folder, "total"], space.total);
        set(&ROOMS, &[&disk.folder, "held"], disk.figures.map_or(0, |it| it.live_bytes));
    }
}

fn set(gauges: &IntGaugeVec, labels: &[&str], value: u64) {
    gauges.with_label_values(labels).set(i64::try_from(value).unwrap_or(i64::MAX));
}

impl Node {
    /// What the layout says. It counts whole GiB, so the configuration tells more if it agrees.
    pub(super) fn capacity(&self) -> ByteCount {
        let (layout, configured) = (self.membership.holder().current(), self.settings.capacity);
        let member = layout.as_ref().and_then(|it| it.member(self.coordinator.site().node));
        let in_force = member.map(|member| u64::from(member.capacity.0));
        in_force
            .filter(|gib| *gib != configured.0.div_ceil(1 << 30))
            .map_or(configured, ByteCount::gib)
    }

    /// The size of the disks that take bytes, if it is known and the capacity is more.
    fn disks_below_capacity(&self) -> Option<ByteCount> {
        let total = ByteCount(self.blobs.segments().space().ok()?.total);
        (total.0 > 0 && total < self.capacity()).then_some(total)
    }

    /// Says in the log if the capacity is more than the disks have.
    pub(super) fn warn_of_capacity(&self) {
        if let Some(total) = self.disks_below_capacity() {
            let capacity = self.capacity();
            tracing::warn!(
                "the capacity of {capacity} is more than the {total} that the disks have"
            );
        }
    }

    /// Holds the node to its capacity if that is a limit, and tells peers and metrics how its disks stand.
    pub(super) fn look_at_disks(&self) {
        let (disks, settings) = (self.blobs.segments(), &self.settings);
        // A node that is to own nothing still has to take writes until it has handed on what it has.
        let most = Some(self.capacity().0).filter(|most| *most > 0 && settings.capacity_is_limit);
        disks.limit_to(most);
        let (used, facts) = (disks.capacity_use(), disks.facts());
        show(&facts);
        if let Some(used) = used {
            set(&LIMIT, &["held"], used.held);
            set(&LIMIT, &["most"], used.most);
        }
        let is_meant = settings.capacity_is_limit || !settings.disks.named.is_empty();
        let room = match used {
            Some(used) if used.held >= used.most => REACHED,
            _ if is_meant && self.disks_below_capacity().is_some() => EXCEEDS,
            _ => "",
        };
        if is_meant || disks.are_several() {
            self.membership.gossip().publish(ROOM, room.to_owned());
            self.membership.gossip().publish(WORST_DISK, worst(&facts));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Configured, folders};

    #[test]
    fn the_data_folder_is_known_among_the_disks_by_any_of_its_paths() {
        let root = tempfile::tempdir().unwrap();
        let (data_dir, link) = (root.path().join("data"), root.path().join("link"));
        std::fs::create_dir(&data_dir).unwrap();
        std::os::unix::fs::symlink(&data_dir, &link).unwrap();
        let disks = vec!["/not//there/".into(), link.clone()];

        let folders = folders(&Configured { data_dir, disks, ..Configured::default() });

        assert_eq!(folders.home, link.to_str().unwrap());
        assert_eq!(folders.named, ["/not/there", folders.home.as_str()]);
    }
}
