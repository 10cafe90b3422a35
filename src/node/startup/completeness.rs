//! The checks that a data directory is either new or complete. They run before the node changes its
//! data, so a directory that they reject works again once its files are back.
//!
//! # Invariants
//! 1. The first start creates the metadata store, then the identity, and only then a layout or a
//!    segment. Each of these therefore proves that the earlier ones have existed.
//! 2. A node starts without some of its segments only if other disks can restore them, or if an
//!    operator has accepted the loss.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use anyhow::{bail, ensure};
use serde::Deserialize;

use quorate_base::ring::Layout;
use quorate_base::types::DiskId;
use quorate_cluster::membership::{IDENTITY_FILE, Identity, LAYOUT_KEY, LayoutHolder};
use quorate_store::{Family, LostSegments, MetaStore, OfflineMeta, REBUILD_ADVICE, StoreError};

use crate::config::Node;
use crate::server::SharedResources;

/// The treatment of lost segment files that no other disk can restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SegmentLoss {
    /// The node does not start.
    #[default]
    Reject,
    /// The node starts, and reports the objects in those files as lost.
    Accept,
}

fn has_file(directory: &Path, extension: &str) -> Result<bool, StoreError> {
    match fs::read_dir(directory) {
        Ok(files) => {
            let wanted = Some(OsStr::new(extension));
            Ok(files.flatten().any(|file| file.path().extension() == wanted))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(StoreError::io("read", directory, &error)),
    }
}

/// Fails if the data directory has lost its identity or its metadata store, which a start would replace
/// with new ones. Blocks the calling thread.
pub(crate) fn check_files(node: &Node) -> anyhow::Result<()> {
    let directory = &node.data_dir;
    let exists = |name: &str| {
        let path = directory.join(name);
        path.try_exists().map_err(|error| StoreError::io("read", path, &error))
    };
    let (meta, has_store) = (directory.join("meta"), exists("meta/CURRENT")?);
    let has_layout = || {
        let layout = OfflineMeta::open(&meta).and_then(|it| it.get(Family::Local, LAYOUT_KEY));
        // The creation of a store may have been interrupted before it had all column families.
        layout.map(|it| it.is_some()).or_else(|_| has_file(&meta, "sst"))
    };
    let lost = match exists(IDENTITY_FILE)? {
        true if !has_store => "meta/CURRENT",
        true if !has_file(&meta, "log")? => "its write-ahead log (meta/*.log)",
        true => return Ok(()),
        false if has_file(&directory.join("segments"), "seg")? => IDENTITY_FILE,
        false if has_store && has_layout()? => IDENTITY_FILE,
        false => return check_new(node),
    };
    bail!(
        "the data directory '{}' has lost {lost}, and nothing was changed. {REBUILD_ADVICE}",
        directory.display()
    )
}

/// Fails if the further disks or the backups of a node show that its empty data directory had a store.
fn check_new(node: &Node) -> anyhow::Result<()> {
    let disk = node.disks.iter().find(|disk| has_file(disk, "seg").unwrap_or_default()).cloned();
    // The new disks of a server share this setting with the node that it has adopted.
    let backups = node.metadata_backup_dir.as_ref().filter(|_| node.server.is_none());
    let backups = backups.map(|it| it.join("metadata-backups"));
    let has_entry = |path: &Path| fs::read_dir(path).is_ok_and(|mut it| it.next().is_some());
    match disk.or_else(|| backups.filter(|it| has_entry(it))) {
        Some(used) => bail!(
            "the data directory '{}' is empty, but '{}' holds data of a node; mount the data \
             directory. If it is lost, run 'quorate salvage' on a sole node, and then move that data \
             away",
            node.data_dir.display(),
            used.display()
        ),
        None => Ok(()),
    }
}

/// Returns the lost segments of a directory in `node.disks`. The node reports an absent or failing
/// disk itself, and runs without it.
fn lost_on_further_disk(meta: &dyn MetaStore, directory: &Path) -> Option<LostSegments> {
    #[derive(Deserialize)]
    struct Label {
        disk: DiskId,
    }
    let label: Label = serde_json::from_slice(&fs::read(directory.join("disk.json")).ok()?).ok()?;
    LostSegments::find(meta, label.disk, directory).ok()?
}

/// Fails if the only node or server of a cluster has lost segments that it cannot restore.
/// `server` is the node's server. Blocks the calling thread.
pub(crate) fn check_segments(
    node: &Node,
    identity: &Identity,
    meta: &Arc<dyn MetaStore>,
    server: Option<&SharedResources>,
    loss: SegmentLoss,
) -> anyhow::Result<()> {
    let layout = LayoutHolder::open(Arc::clone(meta))?.current();
    let Some(layout) = layout.filter(|it| it.storage_nodes() == 1 || it.is_sole_server()) else {
        return Ok(());
    };
    let home = LostSegments::find(&**meta, identity.disk, &node.data_dir.join("segments"))?;
    let further = node.disks.iter().filter_map(|disk| lost_on_further_disk(&**meta, disk));
    let found: Vec<LostSegments> = home.into_iter().chain(further).collect();
    let stores_data = layout.member(identity.node).is_some_and(|it| it.capacity.owns());
    let complete = server.map_or(0, |server| {
        let mut complete = server.complete_disks.lock();
        match found.is_empty() && stores_data && !identity.rebuilding {
            true => complete.insert(identity.node),
            false => complete.remove(&identity.node),
        };
        complete.len()
    });
    let Some(lost) = found.first().filter(|_| !can_restore(&layout, complete)) else {
        return Ok(());
    };
    ensure!(
        loss == SegmentLoss::Accept,
        "found missing or truncated files with stored objects, and too few intact disks to restore \
         them: {lost}. No data was discarded. Put the files back, or start once with --accept-loss \
         (or QUORATE_ACCEPT_LOSS=1) to serve the other objects, and run 'quorate object list --lost'"
    );
    Ok(found.iter().try_for_each(|lost| lost.accept(&**meta))?)
}

/// Returns whether `complete` disks of a sole server hold all its data. The server starts a rejected
/// node again, by when the other disks have been counted.
fn can_restore(layout: &Layout, complete: usize) -> bool {
    let tolerated = layout.automatic_parity().unwrap_or(1);
    complete > 0 && complete + tolerated >= layout.storage_nodes()
}
