//! The backend of `quorate disk`: lists, retires and replaces the disks of this node, and reports
//! the usage of the cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::admin_api::{
    AdminError, ClassUsage, DiskChange, DiskInfo, DisksReport, ErrorKind, MediumUsage, UsageReport,
};
use crate::backend::LocalNode;
use crate::backend::published::PublishedMedia;
use quorate_base::types::{ByteCount, Medium};
use quorate_cluster::membership::{DiskSize, Liveness, facts};
use quorate_macros::boxed;
use quorate_registry::settings::StorageClass;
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

impl dyn LocalNode {
    fn disk_info(&self, disk: DiskDetails) -> DiskInfo {
        let latency = disk.id.and_then(|id| self.blobs.reader().disk_latencies().remove(&id));
        self.describe_slow_disk(DiskInfo {
            next: disk_problem(disk.condition, &disk.folder).map(|problem| problem.next),
            medium: self.blobs.segments().medium_in(&disk.folder),
            folder: disk.folder,
            id: disk.id,
            state: disk.condition,
            reason: disk.reason,
            total: disk.space.map(|space| ByteCount(space.total)),
            free: disk.space.map(|space| ByteCount(space.free)),
            held: disk.figures.map(|stats| ByteCount(stats.live_bytes)),
            extents_left: disk.extents_left,
            slow: latency.as_ref().is_some_and(|it| it.is_slow),
            read_millis: latency.and_then(|it| u64::try_from(it.mean.as_millis()).ok()),
        })
    }

    /// Returns the logical and raw bytes of the cluster.
    #[boxed]
    pub async fn usage_report(&self) -> UsageReport {
        let counts = self.catalog.cluster_counts().await;
        let classes = StorageClass::ALL.into_iter().map(|class| ClassUsage {
            class,
            medium: self.catalog.medium_of(class),
            logical: ByteCount(counts.class_bytes[class as usize]),
        });
        UsageReport {
            logical: ByteCount(counts.usage.charged().bytes),
            is_counted: counts.is_complete,
            classes: classes.filter(|it| it.logical.0 > 0 || it.medium == Medium::Fast).collect(),
            ..self.raw_usage()
        }
    }

    /// Returns a report with only the raw amounts, which come from gossip.
    pub fn raw_usage(&self) -> UsageReport {
        let mut media = Medium::ALL.map(|medium| MediumUsage { medium, ..MediumUsage::default() });
        let (peers, layout) = (self.peers(), self.membership.holder().current());
        let (mut metadata, mut unreported) = (0_u64, Vec::new());
        let mut file_systems = BTreeSet::new();
        for member in layout.iter().flat_map(|layout| layout.members()) {
            let peer =
                peers.iter().find(|it| it.node == member.node && it.liveness == Liveness::Up);
            let Some(mut published) = peer.and_then(PublishedMedia::of) else {
                unreported.push(self.coordinator.peers().name_of(member.node));
                continue;
            };
            let file_system = peer
                .and_then(|it| Some((it.facts.get(facts::SERVER)?, DiskSize::of(it)?.file_system)));
            if file_system.is_some_and(|it| !file_systems.insert(it)) {
                // Another node of the same server has reported this space.
                published.media = published.media.map(|it| MediumUsage {
                    total: ByteCount(0),
                    free: ByteCount(0),
                    ..it
                });
            }
            metadata = metadata.saturating_add(published.metadata);
            media.iter_mut().zip(&published.media).for_each(|(sum, usage)| sum.absorb(usage));
        }
        UsageReport {
            logical: ByteCount(0),
            is_counted: false,
            raw: ByteCount(media.iter().map(|it| it.raw.0).fold(metadata, u64::saturating_add)),
            metadata: ByteCount(metadata),
            unreported,
            media: media.into(),
            classes: Vec::new(),
        }
    }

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
            node: self.name.clone(),
            capacity: self.capacity(),
            capacity_is_limit: self.capacity_is_limit,
            total: ByteCount(disks.space().map_or(0, |space| space.total)),
            disks: disks.facts().into_iter().map(|disk| self.disk_info(disk)).collect(),
            media: self.media_usage().into(),
        })
    }
}

/// Returns the path as text, without repeated or trailing slashes.
pub fn normalized_path(directory: &Path) -> String {
    directory.components().collect::<PathBuf>().display().to_string()
}
