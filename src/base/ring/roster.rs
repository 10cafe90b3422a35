//! A dense numbering of a layout's storage nodes, servers and zones, which placement uses as array
//! indexes.

use super::member::Member;
use super::vnodes::VnodeRing;
use crate::types::{Code, NodeId, SortSmall, SortedMap, Zone};

/// The index of a storage node among a layout's storage nodes, sorted by node ID.
pub(super) type Rank = u16;

/// The storage nodes of one server.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) ranks: Vec<Rank>,
    zone: u16,
    capacity: u64,
}

/// The maximum number of nodes that a replica set may have in one failure domain.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpreadLimits {
    per_zone: usize,
    per_server: usize,
}

/// The storage nodes of a layout, excluding gateways.
#[derive(Debug)]
pub(super) struct Roster {
    nodes: Vec<NodeId>,
    capacities: Vec<u32>,
    member_indexes: Vec<u16>,
    zones: Vec<u16>,
    zone_sizes: Vec<usize>,
    server_indexes: Vec<usize>,
    servers: Vec<Server>,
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
            server_indexes: Vec::new(),
            servers: Vec::new(),
        };
        let mut zone_numbers: SortedMap<&Zone, u16> = SortedMap::new();
        let mut server_numbers = SortedMap::new();
        for (index, member) in (0..).zip(members) {
            if !member.capacity.owns() {
                continue;
            }
            let server = *server_numbers.entry(member.machine()).or_insert(roster.servers.len());
            if server == roster.servers.len() {
                // A server fails as a whole, so its first node determines its zone.
                let next_zone = zone_numbers.len() as u16;
                let zone = *zone_numbers.entry(&member.zone).or_insert(next_zone);
                roster.zone_sizes.resize(zone_numbers.len(), 0);
                roster.servers.push(Server { ranks: Vec::new(), zone, capacity: 0 });
            }
            roster.server_indexes.push(server);
            let server = &mut roster.servers[server];
            server.ranks.push(roster.nodes.len() as Rank);
            server.capacity += u64::from(member.capacity.0);
            let zone = server.zone;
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

    pub(super) fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// Returns the index of a node's server in [`Roster::servers`].
    pub(super) fn server(&self, rank: Rank) -> usize {
        self.server_indexes[usize::from(rank)]
    }

    /// Returns whether some server has several storage nodes.
    pub(super) fn has_shared_servers(&self) -> bool {
        self.servers.len() < self.nodes.len()
    }

    /// Returns the maximum number of nodes per server in a replica set of size `replicas`.
    ///
    /// The limit never falls as the set grows, so every valid set can be extended. It is as low as
    /// the zone limit allows, except that small servers do not lower it below the highest parity.
    /// A small fourth server would otherwise have to store a quarter of all fragments.
    pub(super) fn server_limit(&self, replicas: usize) -> usize {
        if !self.has_shared_servers() {
            return 1;
        }
        let even = self.full_servers().map_or(1, |servers| replicas.div_ceil(servers));
        let mut limit = even.clamp(1, usize::from(Code::PARITY_MAX));
        for size in 1..=replicas.min(self.len()) {
            let per_zone = self.zone_limit(size);
            while self.slots(SpreadLimits { per_zone, per_server: limit }) < size {
                limit += 1;
            }
        }
        limit
    }

    /// Returns the total capacity in units of the third largest server, which is at least 3. Three
    /// quarters of a unit count as a whole one.
    fn full_servers(&self) -> Option<usize> {
        let mut capacities: Vec<u64> = self.servers.iter().map(|it| it.capacity).collect();
        capacities.sort_small();
        let unit = *capacities.iter().nth_back(2)?;
        usize::try_from((capacities.iter().sum::<u64>() + unit / 4) / unit).ok()
    }

    /// Returns the size of the largest replica set within `limits`.
    fn slots(&self, limits: SpreadLimits) -> usize {
        let mut zones = vec![0_usize; self.zone_count()];
        for server in &self.servers {
            zones[usize::from(server.zone)] += server.ranks.len().min(limits.per_server);
        }
        zones.into_iter().map(|slots| slots.min(limits.per_zone)).sum()
    }

    /// Returns the limits for a replica set of size `replicas`.
    pub(super) fn limits(&self, replicas: usize) -> SpreadLimits {
        SpreadLimits {
            per_zone: self.zone_limit(replicas),
            per_server: self.server_limit(replicas),
        }
    }

    /// Returns whether `rank` may join the replica set `others`.
    pub(super) fn admits(
        &self,
        limits: SpreadLimits,
        others: impl Iterator<Item = Rank>,
        rank: Rank,
    ) -> bool {
        let (zone, server) = (self.zone(rank), self.server(rank));
        let (mut same_zone, mut same_server) = (0, 0);
        for other in others {
            if other == rank {
                return false;
            }
            same_zone += usize::from(self.zone(other) == zone);
            same_server += usize::from(self.server(other) == server);
        }
        same_zone < limits.per_zone && same_server < limits.per_server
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
