//! Faults and operator actions on machines with multiple disks.

use std::time::Duration;

use anyhow::{bail, ensure};
use quorate_base::types::{Medium, NodeId};
use quorate_catalog::ClassMedia;
use quorate_node::{MediaSettings, Node};
use quorate_registry::settings::StorageClass;
use quorate_store::{DiskCondition, DiskDirectories, Family};

use super::{Cluster, POLL_INTERVAL};
use crate::disk::SimDisk;
use crate::faults::{Fault, Kind};
use crate::mounts::SimMounts;

/// The path of the data directory on every machine.
const DATA_DIRECTORY: &str = "/data";

/// The number of additional disks that faults can affect. If faults can affect all additional disks
/// of a machine, the machine also stores blobs in its data directory. One healthy disk therefore
/// always remains.
const FAULTY_DISKS_MAX: u8 = 2;

fn mount_path(fault: Fault) -> String {
    SimMounts::name(u8::try_from(fault.amount).unwrap_or_default() % FAULTY_DISKS_MAX)
}

impl Cluster {
    /// Returns the disk configuration for the nodes.
    pub(super) fn disk_directories(&self) -> DiskDirectories {
        let mut named: Vec<String> = (0..self.options.bays).map(SimMounts::name).collect();
        named.extend(
            (1..=FAULTY_DISKS_MAX).contains(&self.options.bays).then(|| DATA_DIRECTORY.to_owned()),
        );
        DiskDirectories { home: DATA_DIRECTORY.to_owned(), named }
    }

    /// Makes bay 0 of `node` a fast disk and assigns `STANDARD` to `medium`, from its next start on.
    pub fn set_media(&self, node: NodeId, medium: Medium) {
        let classes = ClassMedia([(StorageClass::Standard, medium)].into());
        self.media.lock().insert(
            node,
            MediaSettings { fast_disks: vec![SimMounts::name(0)], classes, ..<_>::default() },
        );
    }

    /// Makes `node` a disk of `server` from its next start on. The code of `STANDARD` is automatic,
    /// unless the options name one.
    pub fn set_server(&self, node: NodeId, server: &str) {
        let mut media = self.media.lock();
        let settings = media.entry(node).or_default();
        settings.server = Some(server.to_owned());
        settings.automatic.0.extend(self.options.code.is_none().then_some(StorageClass::Standard));
    }

    /// Returns the disk in a bay of `node`, as of the current boot.
    #[must_use]
    pub fn disk_in_bay(&self, node: NodeId, bay: u8) -> Option<SimDisk> {
        self.machines.lock().get(&node)?.extra_disks.disk(&SimMounts::name(bay))
    }

    /// Returns the disk of the data directory's segments, as of the current boot.
    #[must_use]
    pub fn home_disk(&self, node: NodeId) -> Option<SimDisk> {
        Some(self.machines.lock().get(&node)?.segments.clone())
    }

    /// Checks the chunk index and the reported totals of the running members for misplaced extents.
    ///
    /// # Errors
    /// Returns an error that names a node with a misplaced extent.
    pub async fn check_media(&self) -> anyhow::Result<()> {
        for node in self.members().into_iter().filter_map(|member| self.node(member)) {
            let (disks, name) = (node.blobs.segments(), &node.settings.name);
            for disk in disks.facts() {
                let (Some(id), medium) = (disk.id, disks.medium_in(&disk.folder)) else { continue };
                let stored = disks.held_on(id, None, usize::MAX).await?;
                // An empty extent has no data that could be moved.
                let wrong =
                    stored.iter().find(|it| it.length > Some(0) && Medium::of(it.extent) != medium);
                ensure!(wrong.is_none(), "{name} stores {wrong:?} on a {medium} disk");
            }
            let reported = Medium::ALL.map(|medium| disks.misplaced_bytes(medium));
            ensure!(reported == [0, 0], "{name} wrongly reports {reported:?} misplaced bytes");
        }
        Ok(())
    }

    pub(super) fn inject_disk_fault(&self, fault: Fault) {
        let path = mount_path(fault);
        match fault.kind {
            Kind::BayFails => self.with_machine(fault.node, |machine| {
                if let Some(disk) = machine.extra_disks.disk(&path) {
                    disk.fail_syncs(1);
                }
            }),
            Kind::BayLost => self.with_machine(fault.node, |machine| {
                drop(machine.extra_disks.pull(&path, &machine.power));
            }),
            _ => self.as_operator(fault.node, path, DiskCommand::Retire),
        }
    }

    /// Tries to return the disk to service, as an operator would. The node rejects this unless the
    /// disk is lost or retired.
    pub(super) fn recover_disk(&self, fault: Fault) {
        self.as_operator(fault.node, mount_path(fault), DiskCommand::Replace);
    }

    fn as_operator(&self, node: NodeId, path: String, command: DiskCommand) {
        let Some(node) = self.node(node) else { return };
        let disks = node.blobs.segments().clone();
        let work = async move {
            let _may_be_rejected = match command {
                DiskCommand::Retire => disks.retire(&path).await,
                DiskCommand::Replace => disks.replace(&path).await,
            };
        };
        node.environment().tasks.spawn("operator", Box::pin(work)).detach();
    }

    /// Waits until all recoverable data has been moved off failed and retiring disks.
    ///
    /// # Errors
    /// Returns an error if data remains on such a disk after `timeout`.
    pub async fn until_disks_are_emptied(&self, timeout: Duration) -> anyhow::Result<()> {
        let until = self.world.time().elapsed() + timeout;
        for node in self.all_up(timeout).await? {
            let disks = node.blobs.segments();
            while !disks.to_empty().is_empty() {
                let is_late = self.world.time().elapsed() >= until;
                // Extents that no object record references are freed only after the purge lag,
                // which is the age at which tombstones are purged.
                let may_keep_orphans = is_late && self.options.repair.purge_lag > timeout;
                if may_keep_orphans && self.only_unrecoverable_extents_remain(&node).await? {
                    break;
                }
                if is_late {
                    let mut left = disks.facts();
                    left.retain(|disk| disk.condition > DiskCondition::Retired);
                    bail!(
                        "after {timeout:?}, {} has not drained these disks: {left:?}",
                        node.settings.name
                    );
                }
                self.world.time().sleep(POLL_INTERVAL * 10).await;
            }
        }
        Ok(())
    }

    /// Returns whether every extent left on a node's failed disks is unrecoverable: the node
    /// requested it from all peers without success. This can happen if a disk held the only replica
    /// of a failed PUT. If an object record does reference such an extent, the audit detects the
    /// loss when it reads the object.
    async fn only_unrecoverable_extents_remain(&self, node: &Node) -> anyhow::Result<bool> {
        for partition in node.coordinator.layout()?.partitions().iter() {
            if node.blobs.fetcher().has_recoverable_backlog(partition).await? {
                return Ok(false);
            }
        }
        let (disks, rows) = (node.blobs.segments(), self.rows(node.coordinator.context().node));
        let queued = rows.keys().filter(|(family, _)| *family == Family::Fetches).count();
        let left: u64 = disks.facts().iter().filter_map(|disk| disk.extents_left).sum();
        Ok(disks.to_empty().iter().all(|disk| disk.is_out) && (1..=queued as u64).contains(&left))
    }
}

#[derive(Clone, Copy)]
enum DiskCommand {
    Retire,
    Replace,
}
