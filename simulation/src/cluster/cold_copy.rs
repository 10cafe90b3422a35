//! Cold copies of all disks of a cluster, as an operator takes them for a backup.

use std::collections::BTreeMap;

use quorate_base::types::NodeId;

use super::{Cluster, Machine};
use crate::meta::MemMeta;
use crate::power::Power;

/// The disks of all machines at one moment.
pub struct ColdCopy(BTreeMap<NodeId, Machine>);

impl Cluster {
    /// Stops all nodes and copies their disks.
    #[must_use]
    pub fn cold_copy(&self) -> ColdCopy {
        self.world.nodes().into_iter().for_each(|node| self.crash(node));
        ColdCopy(self.machines.lock().iter().map(|(node, it)| (*node, it.duplicate())).collect())
    }

    /// Stops all nodes and replaces their disks with a copy.
    pub fn restore(&self, copy: ColdCopy) {
        self.world.nodes().into_iter().for_each(|node| self.crash(node));
        *self.machines.lock() = copy.0;
    }
}

impl Machine {
    pub(super) fn duplicate(&self) -> Self {
        let power = Power::steady();
        Self {
            disk: self.disk.duplicate(power.clone()),
            segments: self.segments.duplicate(power.clone()),
            extra_disks: self.extra_disks.after(|_, disk| disk.duplicate(power.clone())),
            meta: MemMeta::holding(self.meta.rows(), power.clone()),
            power,
            boots: self.boots,
            failing: false,
            node: None,
        }
    }
}
