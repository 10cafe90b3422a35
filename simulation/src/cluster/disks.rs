//! Machines with several disks: what goes wrong with one of them, and what operators do then.

use std::time::Duration;

use anyhow::bail;
use quorate::store::{DiskCondition, DiskFolders};
use quorate::types::NodeId;

use super::{Cluster, LOOK_AGAIN};
use crate::bays::Bays;
use crate::faults::{Fault, Kind};

/// The name of every machine's data folder.
const HOME: &str = "/data";

/// Faults strike the first two bays. With no more than these the data folder takes bytes too, so that one disk is left.
const BAYS_STRUCK: u8 = 2;

fn folder_of(fault: Fault) -> String {
    Bays::name(u8::try_from(fault.amount).unwrap_or_default() % BAYS_STRUCK)
}

impl Cluster {
    /// What the nodes are told of their disks.
    pub(super) fn folders(&self) -> DiskFolders {
        let mut named: Vec<String> = (0..self.options.bays).map(Bays::name).collect();
        named.extend((1..=BAYS_STRUCK).contains(&self.options.bays).then(|| HOME.to_owned()));
        DiskFolders { home: HOME.to_owned(), named }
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

    /// An operator tries to put the bay to use again. It is refused unless its disk is lost or retired.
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

    /// Waits until nothing is left on disks that are out or retire.
    ///
    /// # Errors
    /// If something is after `patience`.
    pub async fn until_disks_are_emptied(&self, patience: Duration) -> anyhow::Result<()> {
        let until = self.world.time().elapsed() + patience;
        for node in self.all_up(patience).await? {
            let disks = node.blobs.segments();
            while !disks.to_empty().is_empty() {
                if self.world.time().elapsed() >= until {
                    let mut left = disks.facts();
                    left.retain(|disk| disk.condition > DiskCondition::Retired);
                    bail!("after {patience:?} {} has not emptied {left:?}", node.settings.name);
                }
                self.world.time().sleep(LOOK_AGAIN * 10).await;
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Order {
    Retire,
    Replace,
}
