//! The backend of `quorate disk`: lists, retires and replaces the disks of this node.

use std::path::Path;

use crate::disks::normalized_path;
use crate::start::Node;
use quorate_admin::admin_api::{AdminError, DiskChange, DiskInfo, DisksReport, ErrorKind};
use quorate_base::types::ByteCount;
use quorate_store::{DiskChangeError, DiskDetails};

use super::health::disks::disk_problem;

fn disk_error(error: &DiskChangeError) -> AdminError {
    let (kind, next) = match error {
        DiskChangeError::NoSuchDisk(_) => (ErrorKind::NotFound, "quorate disk list".to_owned()),
        DiskChangeError::NotRetiring(_) => (ErrorKind::Conflict, "quorate disk list".to_owned()),
        DiskChangeError::NotNamed(_) => {
            (ErrorKind::NotFound, "add the directory to node.disks and restart the node".to_owned())
        }
        DiskChangeError::NoRoom { .. } => (
            ErrorKind::Conflict,
            "add a disk to node.disks and restart the node, or delete objects".to_owned(),
        ),
        DiskChangeError::InUse(directory) => (
            ErrorKind::Conflict,
            format!("retire the disk first: quorate disk retire {directory} --wait"),
        ),
        DiskChangeError::StillThere(_) => (
            ErrorKind::Conflict,
            "mount a new disk at that path, or restart the node to try the old disk again"
                .to_owned(),
        ),
        DiskChangeError::Unusable { .. } => (
            ErrorKind::Conflict,
            "mount the correct disk at that path; it must be empty and owned by the user that \
             runs the node"
                .to_owned(),
        ),
        DiskChangeError::Store(_) => (ErrorKind::Unavailable, "check the node's log".to_owned()),
    };
    AdminError::new(kind, error.to_string()).next(next)
}

fn disk_info(disk: DiskDetails) -> DiskInfo {
    DiskInfo {
        next: disk_problem(disk.condition, &disk.folder).map(|problem| problem.next),
        folder: disk.folder,
        id: disk.id,
        state: disk.condition,
        reason: disk.reason,
        total: disk.space.map(|space| ByteCount(space.total)),
        free: disk.space.map(|space| ByteCount(space.free)),
        held: disk.figures.map(|stats| ByteCount(stats.live_bytes)),
        extents_left: disk.extents_left,
    }
}

impl Node {
    /// Applies `change`, if there is one, and returns the state of this node's disks.
    pub(super) async fn change_disks(
        &self,
        change: Option<DiskChange>,
    ) -> Result<DisksReport, AdminError> {
        let (disks, name) = (self.blobs.segments(), |name: &str| normalized_path(Path::new(name)));
        let changed = match change {
            None => Ok(()),
            Some(DiskChange::Retire(disk)) => disks.retire(&name(&disk)).await,
            Some(DiskChange::Keep(disk)) => disks.keep(&name(&disk)).await,
            Some(DiskChange::Replace(directory)) => disks.replace(&name(&directory)).await,
        };
        changed.map_err(|error| disk_error(&error))?;
        // Publish the new state now, so that `quorate status` agrees with this response.
        self.refresh_disk_state();
        Ok(DisksReport {
            node: self.settings.name.clone(),
            capacity: self.capacity(),
            capacity_is_limit: self.settings.capacity_is_limit,
            total: ByteCount(disks.space().map_or(0, |space| space.total)),
            disks: disks.facts().into_iter().map(disk_info).collect(),
        })
    }
}
