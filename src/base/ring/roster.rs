//! A dense numbering of a layout's storage nodes and zones, which placement uses as array indexes.

use std::collections::BTreeMap;

use super::member::Member;
use super::vnodes::VnodeRing;
use crate::types::{NodeId, Zone};

/// The index of a storage node among a layout's storage nodes, sorted by node ID.
pub(super) type Rank = u16;

/// The storage nodes of a layout, excluding gateways.
#[derive(Debug)]
pub(super) struct Roster {
    nodes: Vec<NodeId>,
    capacities: Vec<u32>,
    member_indexes: Vec<u16>,
    zones: Vec<u16>,
    zone_sizes: Vec<usize>,
}

impl Roster {
    /// Collects the storage nodes of `members`, which must be sorted by node ID and number at most
    /// `MEMBERS_MAX`.
    pub(super) fn of(members: &[Member]) -> Self {
        let mut roster = Self {
            nodes: Vec::new(),
            capacities: Vec::new(),
            member_indexes: Vec::new(),
            zones: Vec::new(),
            zone_sizes: Vec::new(),
        };
        let mut zone_numbers: BTreeMap<&Zone, u16> = BTreeMap::new();
        for (index, member) in (0..).zip(members) {
            if !member.capacity.owns() {
                continue;
            }
            let next_zone = zone_numbers.len() as u16;
            let zone = *zone_numbers.entry(&member.zone).or_insert(next_zone);
            if zone == next_zone {
                roster.zone_sizes.push(0);
            }
            roster.zone_sizes[usize::from(zone)] += 1;
            roster.nodes.push(member.node);
            roster.capacities.push(member.capacity.0);
            roster.member_indexes.push(index);
            roster.zones.push(zone);
        }
        roster
    }

    /// Returns the number of storage nodes.
    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Iterates over all ranks.
    pub(super) fn ranks(&self) -> impl Iterator<Item = Rank> + use<> {
        (0..).take(self.nodes.len())
    }

    /// Returns the number of zones that have storage nodes.
    pub(super) fn zone_count(&self) -> usize {
        self.zone_sizes.len()
    }

    /// Returns the number of storage nodes in a zone.
    pub(super) fn zone_size(&self, zone: usize) -> usize {
        self.zone_sizes[zone]
    }

    /// Returns the index of a node's zone, which is below [`Roster::zone_count`].
    pub(super) fn zone(&self, rank: Rank) -> usize {
        usize::from(self.zones[usize::from(rank)])
    }

    pub(super) fn capacity(&self, rank: Rank) -> u32 {
        self.capacities[usize::from(rank)]
    }

    /// Returns a node's index among all members, including gateways.
    pub(super) fn member_index(&self, rank: Rank) -> u16 {
        self.member_indexes[usize::from(rank)]
    }

    /// Returns the node with this rank.
    pub(super) fn node(&self, rank: Rank) -> Option<NodeId> {
        self.nodes.get(usize::from(rank)).copied()
    }

    /// Returns the rank of a node, or `None` if it is not a storage node of this roster.
    pub(super) fn rank_of(&self, node: NodeId) -> Option<Rank> {
        self.nodes.binary_search(&node).ok().map(|rank| rank as Rank)
    }

    /// Returns the maximum number of nodes per zone in a replica set of size `replicas`. This is
    /// the smallest limit at which the zones together can hold all replicas.
    pub(super) fn zone_limit(&self, replicas: usize) -> usize {
        let total_slots =
            |limit: usize| self.zone_sizes.iter().map(|size| limit.min(*size)).sum::<usize>();
        (1..replicas).find(|limit| total_slots(*limit) >= replicas).unwrap_or(replicas.max(1))
    }

    /// Builds the consistent-hashing ring of these nodes.
    pub(super) fn vnode_ring(&self) -> VnodeRing {
        VnodeRing::new(&self.nodes, &self.capacities)
    }

    /// Returns a node-specific permutation of the partitions, so that different nodes try to take
    /// over different partitions.
    pub(super) fn partition_order(
        &self,
        rank: Rank,
        partitions: u32,
    ) -> impl Iterator<Item = u32> + use<> {
        let seed = super::token::Token::of(self.nodes[usize::from(rank)].as_bytes()).0;
        // An odd stride visits every residue modulo a power of two.
        let (start, stride) = (seed as u32, (seed >> 32) as u32 | 1);
        let modulus = partitions.next_power_of_two();
        (0..modulus)
            .map(move |step| start.wrapping_add(step.wrapping_mul(stride)) & (modulus - 1))
            .filter(move |partition| *partition < partitions)
    }
}
