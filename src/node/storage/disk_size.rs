//! The measurement of this node's disks at startup, which provides the default of `node.capacity`.

use std::path::{Path, PathBuf};

use quorate_base::env::blocking;
use quorate_base::types::ByteCount;
use quorate_cluster::membership::{DiskSize, Gossip};
use quorate_store::{DiskSpace, FileSystem, SpaceSum, space_of};

use crate::config::Config;
use crate::start::StoredState;

/// Returns a name that all partitions of the drive at `path` share.
pub(crate) fn drive_of(path: &Path) -> Option<String> {
    FileSystem::of(path).map(|it| it.drive())
}

fn measure(directories: &[PathBuf]) -> Option<DiskSize> {
    let inspect = |path: &PathBuf| FileSystem::of(path).zip(space_of(path).ok());
    let found: Vec<(FileSystem, DiskSpace)> = directories.iter().filter_map(inspect).collect();
    let mut sum = SpaceSum::default();
    for (file_system, space) in &found {
        sum.include(Some(file_system.id()), file_system.dataset(), *space);
    }
    let (first, _) = found.iter().min_by_key(|(file_system, _)| file_system.id())?;
    let (bytes, file_system, drive) = (sum.space().total, first.id(), first.drive());
    (bytes > 0).then_some(DiskSize { bytes, file_system, drive, is_capacity: false })
}

/// Publishes the size of the disks, and fills in an unset capacity. A member keeps the capacity that
/// it has in the layout.
pub(crate) async fn apply(config: &mut Config, state: &StoredState, gossip: &dyn Gossip) {
    let node = &mut config.node;
    let directories =
        if node.disks.is_empty() { vec![node.data_dir.clone()] } else { node.disks.clone() };
    let measured = blocking(&state.environment.tasks, move || measure(&directories)).await;
    let Some(mut size) = measured.flatten() else { return };
    size.is_capacity = config.unset.capacity;
    gossip.publish(DiskSize::FACT, serde_json::to_string(&size).unwrap_or_default());
    if size.is_capacity {
        let layout = state.holder.current();
        let member = layout.as_ref().and_then(|layout| layout.member(state.identity.node));
        let gib = member.map(|member| u64::from(member.capacity.0));
        let other = gib.filter(|gib| *gib != size.bytes.div_ceil(1 << 30));
        node.capacity = other.map_or(ByteCount(size.bytes), ByteCount::gib);
    }
}
