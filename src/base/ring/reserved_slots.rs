//! Reserved slots, which let a cluster heal although an erasure code needs every storage node.
//!
//! A member that is out has no capacity, and normally leaves all preference lists. If the lists
//! would then be too short for a code, the member keeps a *reserved slot* at their end. Everything
//! that needs fewer nodes is healed. For the wide code, the member is a replica that is down, so no
//! fragment is moved, dropped or re-encoded.

use crate::types::NodeId;

use super::layout::Layout;
use super::replica_placement::BALANCED_SLOTS;

impl Layout {
    /// Returns the number of nodes over which the data of one partition can be spread, which
    /// includes the members in reserved slots.
    #[must_use]
    pub fn slots(&self) -> usize {
        self.storage_nodes().max(self.list_length())
    }

    /// Returns whether `node` has a reserved slot in this layout or in its target.
    #[must_use]
    pub fn has_reserved_slot(&self, node: NodeId) -> bool {
        [self, self.target()].into_iter().any(|layout| {
            layout.member(node).is_some_and(|member| !member.capacity.owns())
                && layout
                    .all_partitions()
                    .any(|it| layout.preference_list(it).all().contains(&node))
        })
    }

    /// Returns `target` with its lists filled up to `width` with members that are out. Returns
    /// `None` if that is unnecessary or impossible. A member that is down cannot join, so it must
    /// already be among the first `width` nodes in this layout.
    #[must_use]
    pub fn reserve_slots(
        &self,
        target: &Self,
        width: usize,
        is_out: impl Fn(NodeId) -> bool,
    ) -> Option<Self> {
        if !(BALANCED_SLOTS..width).contains(&target.storage_nodes()) {
            return None;
        }
        let mut next = target.successor();
        for (partition, list) in target.ring_partitions().zip(&mut next.lists) {
            let mut out = self.preference_list(partition).all().get(..width)?.to_vec();
            out.retain(|node| is_out(*node));
            let surplus = (list.len() + out.len()).checked_sub(width)?;
            list.extend(out.into_iter().skip(surplus));
        }
        target.succeeded(next).ok()
    }
}
