//! The choice of metadata voters: how many there are, and how they are spread over zones.
//!
//! # Invariants
//! 1. If the storage nodes span three zones, a majority of the voters survives the loss of any zone,
//!    even if that takes fewer voters. Without that majority, no bucket survives the loss either.
//! 2. That rule never leaves fewer voters than the widest range or bucket has replicas, because the
//!    voters must survive as many node failures as its metadata.
//! 3. A voter is moved only if the voters will survive the loss of more zones, so the set is stable.

use std::collections::{BTreeMap, BTreeSet};

use crate::consensus::majority;
use crate::env::mutation::has_bug;
use crate::ring::{Layout, METADATA_VOTERS_MAX};
use crate::types::{NodeId, Zone};

/// The smallest number of zones in which a majority can survive the loss of any zone.
const ZONES_MIN: usize = 3;

/// The members that may be voters once the running plan has finished, with their zones.
pub struct VoterCandidates<'a> {
    zones: BTreeMap<NodeId, &'a Zone>,
    storage_zones: usize,
    /// The number of voters that invariant 2 requires.
    widest: usize,
}

impl<'a> VoterCandidates<'a> {
    /// Collects the members of the target of `layout` that are not marked out. The voters will
    /// survive as many node failures as a majority quorum of `replicas` nodes does.
    #[must_use]
    pub fn of(layout: &'a Layout, replicas: usize) -> Self {
        let target = layout.target();
        let members = target.members().iter().filter(|it| !layout.course().is_out(it.node));
        let storage = members.clone().filter(|it| it.capacity.owns());
        let widths = target.splits().ranges().map(|range| usize::from(range.replicas));
        Self {
            zones: members.map(|member| (member.node, &member.zone)).collect(),
            storage_zones: storage.map(|it| &it.zone).collect::<BTreeSet<_>>().len(),
            widest: odd_at_most(widths.fold(replicas, usize::max)),
        }
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.zones.contains_key(&node)
    }

    /// Returns the zone without which `voters` have no majority, although the replicas of the
    /// partitions would have one.
    #[must_use]
    pub fn indispensable_zone(&self, voters: &[NodeId]) -> Option<&'a Zone> {
        let is_unsafe = self.storage_zones >= ZONES_MIN && self.zones_survived(voters) == 0;
        let zone = voters.iter().max_by_key(|node| self.zone_load(voters, **node))?;
        self.zones.get(zone).copied().filter(|_| is_unsafe)
    }

    /// Returns whether other voters would survive the loss of more zones than `voters`.
    #[must_use]
    pub fn can_spread(&self, voters: &[NodeId]) -> bool {
        self.zones_survived(voters) < self.zones_survived_at_best(self.wanted_count())
            && !has_bug("voters-ignore-zones")
    }

    /// Returns the voters after one step toward the wanted number and spread, or `None` if no step
    /// is needed or possible. All of `voters` must be candidates.
    #[must_use]
    pub fn step(&self, voters: &[NodeId], is_up: impl Fn(NodeId) -> bool) -> Option<Vec<NodeId>> {
        let (wanted, mut next) = (self.wanted_count(), voters.to_vec());
        if voters.len() < wanted {
            // An even number of voters tolerates no additional failure.
            for _ in 0..=voters.len() % 2 {
                next.push(self.best_addition(&next, &is_up)?);
            }
            return Some(next);
        }
        if !self.can_spread(voters) {
            return None;
        }
        // Among equals the last voter leaves, because the first one drives the rebalance.
        let crowding = |at: &usize| (self.zone_load(voters, voters[*at]), !is_up(voters[*at]));
        let leaving = next.remove((0..voters.len()).max_by_key(crowding)?);
        if voters.len() == wanted {
            let joining = self.best_addition(&next, &is_up)?;
            if self.zone_load(&next, joining) >= self.zone_load(&next, leaving) {
                return None;
            }
            next.push(joining);
        }
        // An optional change must not use up a margin that a failure has already reduced.
        next.iter().all(|node| is_up(*node)).then_some(next)
    }

    /// Returns a further voter from the zone with the fewest voters. A member that is down is not
    /// chosen, because the change would have to wait for it.
    pub(super) fn best_addition(
        &self,
        voters: &[NodeId],
        is_up: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let others = self.zones.keys().copied().filter(|it| !voters.contains(it) && is_up(*it));
        others.min_by_key(|node| self.zone_load(voters, *node))
    }

    /// Returns the odd number of voters that invariants 1 and 2 call for.
    fn wanted_count(&self) -> usize {
        let limit = self.zones.len().min(METADATA_VOTERS_MAX.max(self.widest));
        let most = odd_at_most(limit);
        let mut counts = (self.widest.max(ZONES_MIN)..=most).rev().step_by(2);
        let is_safe = |count: &usize| {
            self.storage_zones >= ZONES_MIN && self.zones_survived_at_best(*count) > 0
        };
        counts.find(is_safe).unwrap_or(most)
    }

    /// Returns the number of `voters` in the zone of `node`.
    fn zone_load(&self, voters: &[NodeId], node: NodeId) -> usize {
        let zone = self.zones.get(&node);
        voters.iter().filter(|voter| self.zones.get(voter) == zone).count()
    }

    fn zones_survived(&self, voters: &[NodeId]) -> usize {
        zones_survived(counts(voters.iter().filter_map(|node| self.zones.get(node).copied())))
    }

    /// Returns how many zone losses `count` voters survive if they are spread evenly.
    fn zones_survived_at_best(&self, count: usize) -> usize {
        let sizes = counts(self.zones.values().copied());
        let mut loads = vec![0; sizes.len()];
        for _ in 0..count {
            let open = (0..sizes.len()).filter(|zone| loads[*zone] < sizes[*zone]);
            let Some(zone) = open.min_by_key(|zone| loads[*zone]) else { break };
            loads[zone] += 1;
        }
        zones_survived(loads)
    }
}

/// Rounds down to an odd number, but not below 1.
const fn odd_at_most(count: usize) -> usize {
    count.saturating_sub(1) | 1
}

/// Returns how often each distinct zone occurs.
fn counts<'a>(zones: impl Iterator<Item = &'a Zone>) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    zones.for_each(|zone| *counts.entry(zone).or_default() += 1);
    counts.into_values().collect()
}

/// Returns how many zones can fail, largest first, until no majority is left. `loads` has the number
/// of voters in each zone.
fn zones_survived(mut loads: Vec<usize>) -> usize {
    loads.sort_unstable();
    let total: usize = loads.iter().sum();
    let remaining = loads.iter().rev().scan(total, |left, load| {
        *left -= load;
        Some(*left)
    });
    remaining.take_while(|left| *left >= majority(total)).count()
}
