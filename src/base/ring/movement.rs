//! Data movement between two layouts, compared with the theoretical minimum.

use serde::Serialize;

use super::layout::Layout;
use super::roster::Roster;
use super::share::FairShares;

/// The number of partition replicas that a layout change moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Movement {
    /// The number of partition replicas assigned to a node that did not have them before.
    pub moved: usize,
    /// A lower bound on `moved` for any layout with the same members and the same load bounds. A
    /// node's bounds are 5 % around its fair share, widened to include its load in the new layout.
    /// New zones can force more movement, because replicas that share a zone must then be
    /// separated.
    pub minimum: usize,
}

impl Layout {
    /// Returns the data movement from this layout to `to` at replication factor `n`.
    ///
    /// Both layouts should belong to the same cluster. If their partition counts differ, every
    /// replica counts as moved.
    #[must_use]
    pub fn movement(&self, to: &Self, n: usize) -> Movement {
        if self.partitions() != to.partitions() || self.ring_size() != to.ring_size() {
            let replicas = to.loads(n).iter().sum();
            return Movement { moved: replicas, minimum: replicas };
        }
        let mut moved = 0;
        for partition in to.ring_partitions() {
            let (before, after) = (self.preference_list(partition), to.preference_list(partition));
            moved += after.owners(n).iter().filter(|node| !before.is_owner(**node, n)).count();
        }
        Movement { moved, minimum: self.movement_minimum(to, n) }
    }

    /// Returns the larger of two lower bounds on the movement. The first is the number of replicas
    /// that underloaded nodes must gain. The second is the number of replicas left over if each
    /// node keeps as many as its upper bound allows.
    fn movement_minimum(&self, to: &Self, n: usize) -> usize {
        let roster = Roster::of(to.members());
        let shares = FairShares::new(&roster, to.ring_size().get(), n);
        let (before, after) = (self.loads(n), to.loads(n));
        let total: usize = after.iter().sum();
        let load_before = |node| {
            let index = self.members().binary_search_by_key(&node, |member| member.node);
            index.map_or(0, |index| before[index])
        };
        let (mut gains, mut retained) = (0, 0);
        for (member, after) in to.members().iter().zip(&after) {
            let before = load_before(member.node);
            let rank_in_target = roster.rank_of(member.node);
            let lower_bound = rank_in_target.map_or(0, |rank| shares.lower_bound(rank)).min(*after);
            let upper_bound = rank_in_target.map_or(0, |rank| shares.upper_bound(rank)).max(*after);
            gains += lower_bound.saturating_sub(before);
            retained += before.min(upper_bound);
        }
        gains.max(total.saturating_sub(retained))
    }
}

#[cfg(test)]
mod tests {
    use super::Movement;
    use crate::ring::property_tests::{cluster_id, members};
    use crate::ring::{Layout, PartitionCount};

    #[test]
    fn a_layout_with_the_same_members_moves_nothing() {
        let layout = Layout::first(cluster_id(), PartitionCount::DEFAULT, members(7, 3)).unwrap();

        let next = layout.next(members(7, 3)).unwrap();

        for n in 1..=7 {
            assert_eq!(layout.movement(&next, n), Movement { moved: 0, minimum: 0 }, "{n}");
        }
    }

    #[test]
    fn replacing_all_nodes_moves_everything() {
        let layout = Layout::first(cluster_id(), PartitionCount::DEFAULT, members(6, 3)).unwrap();

        let next = layout.next(members(12, 3).split_off(6)).unwrap();

        assert_eq!(layout.movement(&next, 3), Movement { moved: 3_072, minimum: 3_072 });
    }
}
