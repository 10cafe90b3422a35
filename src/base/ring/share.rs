//! Fair shares: the number of partitions that each node should store, given its capacity and the
//! node, server and zone constraints.

use super::roster::{Rank, Roster};

/// The lower and upper bounds on a node's load, as multiples of its fair share.
const BOUND_FACTORS: (f64, f64) = (0.95, 1.05);
/// The bounds for the disks of servers. The fullest disk limits the usable space, so a wider margin
/// would cost more than a new disk adds.
const DISK_BOUND_FACTORS: (f64, f64) = (0.99, 1.01);
/// The tolerance for floating-point error when a share is rounded to an integer.
const ROUNDING_TOLERANCE: f64 = 1e-6;

/// The fair share and the load bounds of each node in partitions, indexed by rank.
#[derive(Debug, Clone)]
pub(super) struct FairShares {
    fair: Vec<f64>,
    lower_bound: Vec<usize>,
    upper_bound: Vec<usize>,
}

impl FairShares {
    /// Computes the shares of all nodes for `partitions` partitions at replication factor
    /// `replicas`.
    ///
    /// This is a water-filling algorithm: shares grow in proportion to capacity until all replicas
    /// are placed. A node is capped at one replica of every partition, and a zone stays within the
    /// bounds of invariant 2 of the `ring` module.
    pub(super) fn new(roster: &Roster, partitions: u32, replicas: usize) -> Self {
        let zones = zones_of(roster, partitions, replicas);
        let target = f64::from(partitions) * replicas.min(roster.len()) as f64;
        let level = level_at(target, |level| zones.iter().map(|zone| zone.bounded(level)).sum());
        let mut fair = vec![0.0; roster.len()];
        for zone in &zones {
            let share = zone.bounded(level);
            let own_level = level_at(share, |level| zone.unbounded(level));
            for node in &zone.nodes {
                fair[usize::from(node.rank)] = node.at(own_level);
            }
        }
        let (lower_factor, upper_factor) =
            if roster.has_shared_servers() { DISK_BOUND_FACTORS } else { BOUND_FACTORS };
        let all_partitions = partitions as usize;
        let upper_bound =
            |fair: &f64| ((fair * upper_factor - ROUNDING_TOLERANCE).ceil() as usize).max(1);
        let lower_bound = |fair: &f64| (fair * lower_factor + ROUNDING_TOLERANCE).floor() as usize;
        Self {
            upper_bound: fair.iter().map(|fair| upper_bound(fair).min(all_partitions)).collect(),
            lower_bound: fair.iter().map(lower_bound).collect(),
            fair,
        }
    }

    /// Removes the upper margin of the disks with less than half the largest capacity. Rounding up
    /// would make such a disk the first to fill.
    pub(super) fn sparing_small_disks(mut self, roster: &Roster) -> Self {
        let largest = roster.ranks().map(|rank| roster.capacity(rank)).max().unwrap_or(0);
        let is_small =
            |rank: &Rank| roster.has_shared_servers() && roster.capacity(*rank) < largest / 2;
        for rank in roster.ranks().filter(is_small).map(usize::from) {
            self.upper_bound[rank] = (self.fair[rank] + ROUNDING_TOLERANCE) as usize;
        }
        self
    }

    /// Returns a node's fair share, in partitions.
    pub(super) fn fair(&self, rank: Rank) -> f64 {
        self.fair[usize::from(rank)]
    }

    /// Returns the minimum number of partitions that a node should store.
    pub(super) fn lower_bound(&self, rank: Rank) -> usize {
        self.lower_bound[usize::from(rank)]
    }

    /// Returns the maximum number of partitions that a node should store.
    pub(super) fn upper_bound(&self, rank: Rank) -> usize {
        self.upper_bound[usize::from(rank)]
    }
}

/// The water-filling state of one node.
struct NodeShare {
    rank: Rank,
    capacity: f64,
    at_least: f64,
    at_most: f64,
}

impl NodeShare {
    fn at(&self, level: f64) -> f64 {
        (level * self.capacity).max(self.at_least).min(self.at_most)
    }
}

/// Returns the nodes in rank order. The bounds of each server are divided among its nodes.
fn nodes_of(roster: &Roster, per_node: f64, replicas: usize) -> Vec<NodeShare> {
    let node = |rank| NodeShare {
        rank,
        capacity: f64::from(roster.capacity(rank)),
        at_least: 0.0,
        at_most: per_node,
    };
    let mut nodes: Vec<NodeShare> = roster.ranks().map(node).collect();
    if !roster.has_shared_servers() {
        return nodes;
    }
    for (server, bounds) in roster.servers().iter().zip(server_bounds(roster, replicas)) {
        let ranks = || server.ranks.iter().copied().map(usize::from);
        let [low, high] = bounds.map(|count| {
            level_at(per_node * count as f64, |level| ranks().map(|it| nodes[it].at(level)).sum())
        });
        for rank in ranks() {
            let node = &mut nodes[rank];
            (node.at_least, node.at_most) = (node.at(low), node.at(high));
        }
    }
    nodes
}

/// Returns the fewest and the most nodes that each server has in a replica set. A server must fill
/// the slots that the other servers cannot, in every prefix of the set.
fn server_bounds(roster: &Roster, replicas: usize) -> Vec<[usize; 2]> {
    let mut bounds = vec![[0_usize; 2]; roster.servers().len()];
    for size in 1..=replicas.min(roster.len()) {
        let limit = roster.server_limit(size);
        let slots = roster.servers().iter().map(|server| server.ranks.len().min(limit));
        let total: usize = slots.clone().sum();
        for (bound, own) in bounds.iter_mut().zip(slots) {
            *bound = [bound[0].max(size.saturating_sub(total - own)), own];
        }
    }
    bounds
}

/// The water-filling state of one zone.
struct ZoneShare {
    nodes: Vec<NodeShare>,
    at_least: f64,
    at_most: f64,
}

impl ZoneShare {
    /// Returns the total share of the zone's nodes at `level`, with each node within its bounds.
    fn unbounded(&self, level: f64) -> f64 {
        self.nodes.iter().map(|node| node.at(level)).sum()
    }

    /// Returns the total share at `level`, clamped to the zone's bounds.
    fn bounded(&self, level: f64) -> f64 {
        self.unbounded(level).clamp(self.at_least, self.at_most)
    }
}

fn zones_of(roster: &Roster, partitions: u32, replicas: usize) -> Vec<ZoneShare> {
    let per_node = f64::from(partitions);
    let limit = roster.zone_limit(replicas.min(roster.len()));
    let mut zones: Vec<ZoneShare> = (0..roster.zone_count())
        .map(|zone| ZoneShare {
            nodes: Vec::new(),
            at_least: per_node * roster.zone_size(zone).min(limit - 1) as f64,
            at_most: per_node * roster.zone_size(zone).min(limit) as f64,
        })
        .collect();
    for node in nodes_of(roster, per_node, replicas) {
        zones[roster.zone(node.rank)].nodes.push(node);
    }
    zones
}

/// Returns the lowest level at which the non-decreasing function `filled` reaches `target`.
fn level_at(target: f64, filled: impl Fn(f64) -> f64) -> f64 {
    let enough = |level: f64| filled(level) >= target * (1.0 - 1e-12);
    let mut high = 1e-9;
    // Shares are at most 65,536 and capacities are at least 1, so the loop ends long before this
    // limit.
    for _ in 0..128 {
        if enough(high) {
            break;
        }
        high *= 2.0;
    }
    let mut low = 0.0;
    for _ in 0..128 {
        let middle = f64::midpoint(low, high);
        if enough(middle) {
            high = middle;
        } else {
            low = middle;
        }
    }
    high
}

#[cfg(test)]
mod tests {
    use super::FairShares;
    use crate::ring::member::{Capacity, Member};
    use crate::ring::roster::Roster;
    use crate::types::{NodeId, Zone};

    fn roster(nodes: &[(&str, u32)]) -> Roster {
        let members: Vec<Member> = (1..)
            .zip(nodes)
            .map(|(byte, (zone, capacity))| Member {
                node: NodeId::from_bytes([byte; 16]),
                zone: Zone::new(*zone),
                capacity: Capacity(*capacity),
                tags: Vec::new(),
            })
            .collect();
        Roster::of(&members)
    }

    fn check(nodes: &[(&str, u32)], replicas: usize, expected: &[f64]) {
        let roster = roster(nodes);
        let shares = FairShares::new(&roster, 1024, replicas);
        for (rank, expected) in roster.ranks().zip(expected) {
            let fair = shares.fair(rank) / 1024.0;
            assert!((fair - expected).abs() < 1e-6, "{nodes:?}: rank {rank} has share {fair}");
        }
    }

    #[test]
    fn shares_follow_capacity() {
        check(&[("a", 1), ("a", 1), ("a", 2), ("a", 4)], 1, &[0.125, 0.125, 0.25, 0.5]);
        check(&[("a", 10), ("a", 10), ("a", 10), ("a", 10)], 3, &[0.75; 4]);
    }

    #[test]
    fn share_is_capped_at_one_replica_per_partition() {
        check(&[("a", 1), ("a", 1), ("a", 9)], 2, &[0.5, 0.5, 1.0]);
        check(&[("a", 1), ("a", 100), ("a", 9)], 3, &[1.0; 3]);
        check(&[("a", 1), ("a", 100)], 3, &[1.0; 2]);
    }

    #[test]
    fn zone_spread_takes_priority_over_capacity() {
        check(&[("a", 1), ("b", 100), ("b", 300), ("c", 100)], 3, &[1.0, 0.25, 0.75, 1.0]);
        check(&[("a", 1), ("a", 1), ("b", 1), ("b", 1), ("b", 98)], 3, &[0.5, 0.5, 0.5, 0.5, 1.0]);
    }

    #[test]
    fn extreme_capacity_ratios_give_valid_bounds() {
        let roster = roster(&[("a", 1), ("a", u32::MAX), ("a", u32::MAX), ("a", u32::MAX)]);
        let shares = FairShares::new(&roster, 65_536, 3);

        assert_eq!(shares.lower_bound(0), 0);
        assert!(shares.upper_bound(0) >= 1);
        assert_eq!(shares.upper_bound(1), 65_536);
    }
}
