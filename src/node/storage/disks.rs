//! Capacity enforcement for this node, and publication of the state of each disk through gossip and
//! metrics.
//!
//! In earlier releases, a capacity was only a relative weight, so existing configurations may use
//! arbitrary numbers. The capacity is therefore enforced only if `node.capacity_is_limit` is set.
//! If the capacity exceeds the size of the disks, `quorate status` warns only when
//! `node.capacity_is_limit` or `node.disks` is set. Otherwise the mismatch appears only in the log
//! and in `quorate disk list`.

use std::path::Path;

use prometheus::IntGaugeVec;

use quorate_admin::backend::published::{
    CAPACITY_STATE, DISKS_RESTORED, EXCEEDS, REACHED, WORST_DISK,
};
use quorate_admin::backend::{normalized_path, worst_disk_gossip_value};
use quorate_base::env::metrics::gauges;
use quorate_base::env::{PerNode, leave_runtime, log};
use quorate_base::types::ByteCount;
use quorate_store::{DiskCondition, DiskDetails, DiskDirectories};

use crate::config::Node as NodeConfig;
use crate::start::Node;

static DISKS: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_disks",
        "Number of this node's disks in each state. The state label has the values that 'quorate \
         disk list' shows.",
        &["state"],
    )
});

static DISK_SPACE: PerNode<IntGaugeVec> = PerNode::new(|| {
    let help = "Space on each working disk, in bytes. The folder label is the disk's directory; kind is \
         free, total, or held (live extent data).";
    gauges("quorate_disk_room_bytes", help, &["folder", "kind"])
});

static CAPACITY_USAGE: PerNode<IntGaugeVec> = PerNode::new(|| {
    let help = "Capacity usage in bytes, reported only if node.capacity_is_limit is set. The kind label \
         is held (bytes stored) or most (the limit).";
    gauges("quorate_capacity_bytes", help, &["kind"])
});

/// Returns the configured disk directories. If an entry of `node.disks` is another path to the data
/// directory, that entry is also used as the path of the data directory.
pub(crate) fn disk_directories(configured: &NodeConfig) -> DiskDirectories {
    let canonical = |directory: &Path| leave_runtime(|| std::fs::canonicalize(directory)).ok();
    let named: Vec<String> = configured.disks.iter().map(|disk| normalized_path(disk)).collect();
    let home = canonical(&configured.data_dir);
    let is_home = |name: &&String| home.is_some() && canonical(Path::new(name)) == home;
    let home = named.iter().find(is_home).cloned();
    DiskDirectories { home: home.unwrap_or_else(|| normalized_path(&configured.data_dir)), named }
}

fn are_offline_disks_restored(disks: &[DiskDetails]) -> bool {
    let is_offline = |disk: &&DiskDetails| {
        matches!(disk.condition, DiskCondition::Failed | DiskCondition::Missing)
    };
    let mut offline = disks.iter().filter(is_offline).peekable();
    offline.peek().is_some() && offline.all(|disk| disk.extents_left == Some(0))
}

fn update_metrics(disks: &[DiskDetails]) {
    for condition in DiskCondition::ALL {
        let count = disks.iter().filter(|disk| disk.condition == condition).count();
        set(&DISKS, &[condition.name()], count as u64);
    }
    // Remove the series of disks that are no longer in use.
    DISK_SPACE.reset();
    for disk in disks {
        let Some(space) = disk.space else { continue };
        set(&DISK_SPACE, &[&disk.folder, "free"], space.free);
        set(&DISK_SPACE, &[&disk.folder, "total"], space.total);
        set(&DISK_SPACE, &[&disk.folder, "held"], disk.figures.map_or(0, |it| it.live_bytes));
    }
}

pub(crate) fn set(gauges: &IntGaugeVec, labels: &[&str], value: u64) {
    gauges.with_label_values(labels).set(i64::try_from(value).unwrap_or(i64::MAX));
}

impl Node {
    /// Returns this node's capacity according to the layout. The layout stores only whole GiB. If
    /// the configured capacity rounds up to the layout's value, the more precise configured
    /// capacity is returned.
    pub(crate) fn capacity(&self) -> ByteCount {
        let (layout, configured) = (self.membership.holder().current(), self.settings.capacity);
        let member = layout.as_ref().and_then(|it| it.member(self.coordinator.context().node));
        let layout_gib = member.map(|member| u64::from(member.capacity.0));
        layout_gib
            .filter(|gib| *gib != configured.0.div_ceil(1 << 30))
            .map_or(configured, ByteCount::gib)
    }

    /// Returns the total size of the data disks if it is known and smaller than the capacity.
    fn disks_below_capacity(&self) -> Option<ByteCount> {
        let total = ByteCount(self.blobs.segments().space().ok()?.total);
        // The size of some file systems, such as ZFS, varies slightly with their contents.
        (total.0 > 0 && total.0.saturating_add(total.0 / 32) < self.capacity().0).then_some(total)
    }

    /// Logs a warning if the capacity exceeds the size of the disks.
    pub(crate) fn warn_if_capacity_exceeds_disks(&self) {
        if let Some(total) = self.disks_below_capacity() {
            let capacity = self.capacity();
            log::warn!("the capacity of {capacity} exceeds the total disk size of {total}");
        }
    }

    /// Enforces the capacity if it is a limit, and publishes the state of the disks through gossip
    /// and metrics.
    pub(crate) fn refresh_disk_state(&self) {
        let (disks, settings) = (self.blobs.segments(), &self.settings);
        // A capacity of 0 is not enforced, because the node must accept writes until it has handed
        // off its data.
        let limit =
            Some(self.capacity().0).filter(|limit| *limit > 0 && settings.capacity_is_limit);
        disks.limit_to(limit);
        let (used, details) = (disks.capacity_use(), disks.facts());
        update_metrics(&details);
        if let Some(used) = used {
            set(&CAPACITY_USAGE, &["held"], used.held);
            set(&CAPACITY_USAGE, &["most"], used.most);
        }
        let is_capacity_absolute = settings.capacity_is_limit || !settings.disks.named.is_empty();
        let capacity_state = match used {
            Some(used) if used.held >= used.most => REACHED,
            _ if is_capacity_absolute && self.disks_below_capacity().is_some() => EXCEEDS,
            _ => "",
        };
        if is_capacity_absolute || disks.are_several() {
            self.membership.gossip().publish(CAPACITY_STATE, capacity_state.to_owned());
            let restored = if are_offline_disks_restored(&details) { "yes" } else { "" };
            self.membership.gossip().publish(DISKS_RESTORED, restored.to_owned());
            self.membership.gossip().publish(WORST_DISK, worst_disk_gossip_value(&details));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeConfig, disk_directories};

    #[test]
    fn data_directory_is_recognized_through_a_symlink() {
        let root = tempfile::tempdir().unwrap();
        let (data_dir, link) = (root.path().join("data"), root.path().join("link"));
        std::fs::create_dir(&data_dir).unwrap();
        std::os::unix::fs::symlink(&data_dir, &link).unwrap();
        let disks = vec!["/not//there/".into(), link.clone()];

        let directories =
            disk_directories(&NodeConfig { data_dir, disks, ..NodeConfig::default() });

        assert_eq!(directories.home, link.to_str().unwrap());
        assert_eq!(directories.named, ["/not/there", directories.home.as_str()]);
    }
}
