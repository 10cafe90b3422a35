//! Faults and operator actions on machines with multiple disks.

use std::time::Duration;

use anyhow::bail;
use quorate::node::Node;
use quorate::store::{DiskCondition, DiskDirectories, Family};
use quorate::types::NodeId;

use super::{Cluster, LOOK_AGAIN};
use crate::bays::Bays;
use crate::faults::{Fault, Kind};

/// The path of the data directory on every machine.
const HOME: &str = "/data";

/// The number of additional disks that faults can affect. A machine with at most this many also
/// stores blobs in its data directory, so that one disk always remains.
const BAYS_STRUCK: u8 = 2;

fn folder_of(fault: Fault) -> String {
    Bays::name(u8::try_from(fault.amount).unwrap_or_default() % BAYS_STRUCK)
}

impl Cluster {
    /// Returns the disk configuration for the nodes.
    pub(super) fn folders(&self) -> DiskDirectories {
        let mut named: Vec<String> = (0..self.options.bays).map(Bays::name).collect();
        named.extend((1..=BAYS_STRUCK).contains(&self.options.bays).then(|| HOME.to_owned()));
        DiskDirectories { home: HOME.to_owned(), named }
    }

    pub(super) fn strike_bay(&self, fault: Fault) {
        let folder = folder_of(fault);
        match fault.kind {
            Kind::BayFails => self.with_machine(fault.node, |machine| {
                if let Some(disk) = machine.bays.disk(&folder) {
                    disk.fail_syncs(1);
                }
            }),
            Kind::BayLost => self.with_machine(fault.node, |machine| {
                drop(machine.bays.pull(&folder, &machine.power));
            }),
            _ => self.as_operator(fault.node, folder, Order::Retire),
        }
    }

    /// Tries to return the disk to service, as an operator would. The node rejects this unless the
    /// disk is lost or retired.
    pub(super) fn relieve_bay(&self, fault: Fault) {
        self.as_operator(fault.node, folder_of(fault), Order::Replace);
    }

    fn as_operator(&self, node: NodeId, folder: String, order: Order) {
        let Some(node) = self.node(node) else { return };
        let disks = node.blobs.segments().clone();
        let work = async move {
            let _it_may_be_refused = match order {
                Order::Retire => disks.retire(&folder).await,
                Order::Replace => disks.replace(&folder).await,
            };
        };
        node.seams.tasks.spawn("operator", Box::pin(work)).detach();
    }

    /// Waits until all recoverable data has been moved off failed and retiring disks.
    ///
    /// # Errors
    /// Returns an error if data remains on such a disk after `patience`.
    pub async fn until_disks_are_emptied(&self, patience: Duration) -> anyhow::Result<()> {
        let until = self.world.time().elapsed() + patience;
        for node in self.all_up(patience).await? {
            let disks = node.blobs.segments();
            while !disks.to_empty().is_empty() {
                let is_late = self.world.time().elapsed() >= until;
                // Extents that no object record references are freed only after the purge lag.
                let may_keep_orphans = is_late && self.options.repair.purge_lag > patience;
                if may_keep_orphans && self.lacks_only_what_nobody_has(&node).await? {
                    break;
                }
                if is_late {
                    let mut left = disks.facts();
                    left.retain(|disk| disk.condition > DiskCondition::Retired);
                    bail!(
                        "after {patience:?}, {} has not drained these disks: {left:?}",
                        node.settings.name
                    );
                }
                self.world.time().sleep(LOOK_AGAIN * 10).await;
            }
        }
        Ok(())
    }

    /// Returns whether all extents left on a node's failed disks were requested from every peer
    /// without success. Such a disk may have held the only replica of a failed PUT. If an object
    /// record references the extent, the reads of the audit fail.
    async fn lacks_only_what_nobody_has(&self, node: &Node) -> anyhow::Result<bool> {
        for partition in node.coordinator.layout()?.partitions().iter() {
            if node.blobs.fetcher().has_recoverable_backlog(partition).await? {
                return Ok(false);
            }
        }
        let (disks, rows) = (node.blobs.segments(), self.rows(node.coordinator.site().node));
        let queued = rows.keys().filter(|(family, _)| *family == Family::Fetches).count();
        let left: u64 = disks.facts().iter().filter_map(|disk| disk.extents_left).sum();
        Ok(disks.to_empty().iter().all(|disk| disk.is_out) && (1..=queued as u64).contains(&left))
    }
}

#[derive(Clone, Copy)]
enum Order {
    Retire,
    Replace,
}
