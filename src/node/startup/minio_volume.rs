//! Detection of the drives of MinIO and RustFS. Without a takeover, a node that started on such a
//! drive would appear empty to its clients, and would write its own files among the buckets.

use std::path::{Path, PathBuf};

use quorate_cluster::membership::IDENTITY_FILE;
use quorate_migration::{MIGRATION_GUIDE, OWN_DIRECTORY};
use quorate_minio::{METADATA_DIRECTORY as MINIO_METADATA, RUSTFS_DIRECTORY};

use crate::config::{Fault, Node};

/// The file that marks a directory in `node.disks` as already in use by a node.
const DISK_LABEL: &str = "disk.json";

/// Returns a fault for each directory of this node that overlaps a MinIO drive. A directory that
/// already holds this node's data is accepted, so that data written by earlier releases still
/// opens.
pub(crate) fn faults(node: &Node) -> Vec<Fault> {
    let data_dir = [("node.data_dir", &node.data_dir, IDENTITY_FILE)];
    let disks = node.disks.iter().map(|disk| ("node.disks", disk, DISK_LABEL));
    let unused = data_dir.into_iter().chain(disks).filter(|(_, it, mark)| !it.join(mark).exists());
    let fault = |(key, directory, _): (&'static str, &PathBuf, &str)| {
        Some(Fault { key, reason: minio_drive_fault(directory)? })
    };
    unused.filter_map(fault).collect()
}

/// Returns the drive on which the node in `directory` runs.
#[must_use]
pub fn drive_of(directory: &Path) -> &Path {
    directory.parent().filter(|_| directory.ends_with(OWN_DIRECTORY)).unwrap_or(directory)
}

/// Returns whether `directory` is on a drive that was taken over and still has MinIO's metadata.
pub(crate) fn is_beside_minio(directory: &Path) -> bool {
    directory.ends_with(OWN_DIRECTORY) && drive_of(directory).join(MINIO_METADATA).is_dir()
}

/// Returns the reason why `directory` cannot be used, if it overlaps a drive of MinIO or RustFS.
#[must_use]
pub fn minio_drive_fault(directory: &Path) -> Option<String> {
    if let Some(drive) = overlapping_drive(directory, RUSTFS_DIRECTORY) {
        return Some(format!(
            "cannot use '{}', because '{}' holds the data of RustFS ({RUSTFS_DIRECTORY}), which cannot \
             be taken over. Nothing was written. Start Quorate on other directories, and migrate from \
             the running server with 'quorate migrate start URL' (see {MIGRATION_GUIDE})",
            drive_of(directory).display(),
            drive.display()
        ));
    }
    let drive = overlapping_drive(directory, MINIO_METADATA)
        .filter(|_| !directory.ends_with(OWN_DIRECTORY))?;
    Some(format!(
        "cannot use '{}', because '{}' holds MinIO's data ({MINIO_METADATA}). Nothing was written. To \
         migrate on the same disks, stop MinIO, name its drives, and add --take-over or \
         QUORATE_TAKE_OVER=true (see {MIGRATION_GUIDE})",
        directory.display(),
        drive.display()
    ))
}

/// Finds a drive with the subdirectory `mark` that overlaps `directory`. It may be the directory
/// itself, an ancestor (MinIO would treat the directory as a bucket), or a direct child (the volume is
/// mounted at `/data`, and MinIO used `/data/minio`).
fn overlapping_drive(directory: &Path, mark: &str) -> Option<PathBuf> {
    let directory = std::path::absolute(directory).ok()?;
    let children = std::fs::read_dir(&directory).into_iter().flatten().flatten();
    let ancestors = directory.ancestors().map(Path::to_owned);
    ancestors.chain(children.map(|child| child.path())).find(|it| it.join(mark).is_dir())
}
