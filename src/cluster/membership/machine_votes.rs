//! The readings of one round, by machine. The nodes of a server share its clock, so they have one vote
//! together (I20). This module performs no I/O.

use quorate_base::consensus::majority;
use quorate_base::ring::{FailureDomain, Layout, Member};
use quorate_base::types::{NodeId, SortedMap, SortedSet};

use super::time_agreement::Reading;

/// The size of a cluster in machines and in members.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClusterSize {
    pub(crate) machines: usize,
    pub(crate) members: usize,
}

impl ClusterSize {
    pub(crate) const SOLE_NODE: Self = Self { machines: 1, members: 1 };

    pub(super) fn of(layout: &Layout) -> Self {
        let machines: SortedSet<_> = layout.members().iter().map(Member::machine).collect();
        Self { machines: machines.len(), members: layout.members().len() }
    }
}

/// The readings that count in one round.
pub(super) struct MachineVotes {
    /// The readings of the other nodes on this machine.
    pub(super) siblings: Vec<Reading>,
    /// One reading of each other machine that responded.
    pub(super) others: Vec<Reading>,
    /// The size of the cluster, including this node. It is `None` without a layout.
    pub(super) size: Option<ClusterSize>,
}

impl MachineVotes {
    /// Groups the `readings` of the node `me`. `is_local` tells whether a node runs in its process.
    /// Without a layout, `servers` has the names that the nodes publish.
    pub(super) fn of(
        layout: Option<&Layout>,
        me: NodeId,
        readings: &[(NodeId, Reading)],
        is_local: &dyn Fn(NodeId) -> bool,
        servers: &SortedMap<NodeId, String>,
    ) -> Self {
        let machine_of = |node| layout?.member(node).map(Member::machine);
        // An adopted node may not name its server in the layout.
        let members = layout.into_iter().flat_map(Layout::members);
        let local = members.filter(|it| it.node == me || is_local(it.node));
        let own: SortedSet<_> = local.map(Member::machine).collect();
        let is_sibling =
            |node| is_local(node) || machine_of(node).is_some_and(|it| own.contains(&it));
        let (mut siblings, mut others) = (Vec::new(), SortedMap::new());
        for &(node, reading) in readings {
            if is_sibling(node) {
                siblings.push(reading);
                continue;
            }
            let rank = |it: &Reading| (it.agreed.is_none(), !it.is_reset, it.uncertainty);
            let published = || servers.get(&node).map(|name| FailureDomain::Server(name));
            let machine = machine_of(node).or_else(published).unwrap_or(FailureDomain::Node(node));
            let best = others.entry(machine).or_insert(reading);
            if rank(&reading) < rank(best) {
                *best = reading;
            }
        }
        // A node that has not joined yet adds its own vote to those of the members.
        let size = layout.map(|layout| {
            let remote = layout.members().iter().filter(|it| !is_sibling(it.node));
            let remote: SortedSet<_> = remote.map(Member::machine).collect();
            let members = layout.members().len() + usize::from(machine_of(me).is_none());
            ClusterSize { machines: remote.len() + 1, members }
        });
        Self { siblings, others: others.into_values().collect(), size }
    }

    /// Returns whether this server is cut off, but holds the quorums of some partitions, whose leases must end.
    pub(super) fn has_own_quorums(&self) -> bool {
        let Some(ClusterSize { machines, members }) = self.size else { return false };
        self.others.is_empty()
            && !self.siblings.is_empty()
            && (machines == 2 || self.siblings.len() + 1 >= majority(members))
    }
}
