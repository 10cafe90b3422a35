//! The choice of metadata voters: how many there are, and how they are spread over failure domains.
//! The *domains* are zones, or servers if there are too few zones (`Layout::quorum_level`).
//!
//! # Invariants
//! 1. If the storage nodes span three domains, a majority of the voters survives the loss of any domain,
//!    even if that takes fewer voters. Without that majority, no bucket survives the loss either.
//! 2. That rule never leaves fewer voters than the widest range or bucket has replicas, because the
//!    voters must survive as many node failures as its metadata.
//! 3. A voter is moved only if the voters will survive the loss of more domains, or to even out the
//!    servers of its zone, so the set is stable.

use crate::consensus::majority;
use crate::ring::{
    DomainLevel, FailureDomain, Layout, METADATA_VOTERS_MAX, Member, domains_survived,
};
use crate::types::{NodeId, SortedMap};

/// The smallest number of domains in which a majority can survive the loss of any domain.
const DOMAINS_MIN: usize = 3;

/// The members that may be voters once the running plan has finished.
pub struct VoterCandidates<'a> {
    members: SortedMap<NodeId, &'a Member>,
    level: DomainLevel,
    storage_domains: usize,
    /// The number of voters that invariant 2 requires.
    widest: usize,
    /// Whether these are the disks of servers, and each range has a replica on all of them.
    needs_all: bool,
}

impl<'a> VoterCandidates<'a> {
    /// Collects the members of the target of `layout` that are not marked out. The voters will
    /// survive as many node failures as a majority quorum of `replicas` nodes does.
    #[must_use]
    pub fn of(layout: &'a Layout, replicas: usize) -> Self {
        let target = layout.target();
        let members = target.members().iter().filter(|it| !layout.rebalance().is_out(it.node));
        let storage = members.clone().filter(|it| it.capacity.owns());
        let level = target.quorum_level();
        let widths = target.splits().ranges().map(|range| usize::from(range.replicas));
        let widest = widths.fold(replicas, usize::max);
        Self {
            needs_all: target.server_replicas().is_some() && widest >= members.clone().count(),
            members: members.map(|member| (member.node, member)).collect(),
            level,
            storage_domains: level.loads(storage).len(),
            widest: odd_at_most(widest),
        }
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.members.contains_key(&node)
    }

    /// Returns the domain without which `voters` have no majority, although the replicas of the
    /// partitions would have one.
    #[must_use]
    pub fn indispensable_domain(&self, voters: &[NodeId]) -> Option<FailureDomain<'a>> {
        let is_unsafe = self.storage_domains >= DOMAINS_MIN && self.domains_survived(voters) == 0;
        let crowded = voters.iter().max_by_key(|node| self.domain_load(voters, **node))?;
        self.domain(self.level, *crowded).filter(|_| is_unsafe)
    }

    /// Returns whether other voters would survive the loss of more domains than `voters`.
    #[must_use]
    pub fn can_spread(&self, voters: &[NodeId]) -> bool {
        self.domains_survived(voters) < self.domains_survived_at_best(self.wanted_count())
    }

    /// Returns the voters after one step toward the wanted number and spread, or `None` if no step
    /// is needed or possible. All of `voters` must be candidates.
    #[must_use]
    pub fn step(&self, voters: &[NodeId], is_up: impl Fn(NodeId) -> bool) -> Option<Vec<NodeId>> {
        let (wanted, mut next) = (self.wanted_count(), voters.to_vec());
        if voters.len() < wanted {
            // An even number of voters tolerates no additional failure.
            for _ in 0..(1 + voters.len() % 2).min(wanted - voters.len()) {
                next.push(self.best_addition(&next, &is_up)?);
            }
            return Some(next);
        }
        if !self.can_spread(voters) {
            return self.even_out_servers(voters, &is_up);
        }
        // Among equals the last voter leaves, because the first one drives the rebalance.
        let crowding = |at: &usize| (self.domain_load(voters, voters[*at]), !is_up(voters[*at]));
        let leaving = next.remove((0..voters.len()).max_by_key(crowding)?);
        if voters.len() == wanted {
            let joining = self.best_addition(&next, &is_up)?;
            if self.domain_load(&next, joining) >= self.domain_load(&next, leaving) {
                return None;
            }
            next.push(joining);
        }
        // An optional change must not use up a margin that a failure has already reduced.
        next.iter().all(|node| is_up(*node)).then_some(next)
    }

    /// Returns the voters after one of them has moved to a server of its domain with fewer voters.
    fn even_out_servers(
        &self,
        voters: &[NodeId],
        is_up: impl Fn(NodeId) -> bool,
    ) -> Option<Vec<NodeId>> {
        let load = |node: NodeId| self.load(DomainLevel::Server, voters, node);
        let mut crowded = voters.iter().copied().rev().filter(|node| load(*node) > 1);
        let (leaving, joining) = crowded.find_map(|leaving| {
            let is_better = |node: NodeId| {
                self.domain(self.level, node) == self.domain(self.level, leaving)
                    && load(node) + 1 < load(leaving)
                    && is_up(node)
            };
            Some((leaving, self.best_addition(voters, is_better)?))
        })?;
        let staying = voters.iter().copied().filter(|node| *node != leaving);
        let next: Vec<NodeId> = staying.chain([joining]).collect();
        next.iter().all(|node| is_up(*node)).then_some(next)
    }

    /// Returns the voters that `voters` become after all steps, if every candidate is up.
    pub(super) fn settle(&self, mut voters: Vec<NodeId>) -> Vec<NodeId> {
        voters.retain(|node| self.contains(*node));
        while let Some(next) = self.step(&voters, |_| true) {
            voters = next;
        }
        voters
    }

    /// Returns a further voter from the domain with the fewest voters. A member that is down is not
    /// chosen, because the change would have to wait for it.
    pub(super) fn best_addition(
        &self,
        voters: &[NodeId],
        is_up: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let others = self.members.keys().copied().filter(|it| !voters.contains(it) && is_up(*it));
        let levels = [self.level, DomainLevel::Server, DomainLevel::Zone];
        others.min_by_key(|node| levels.map(|level| self.load(level, voters, *node)))
    }

    /// Returns the number of voters that invariants 1 and 2 call for. It is even only on small servers,
    /// where three acknowledgements of four survive two disks.
    fn wanted_count(&self) -> usize {
        let all = self.members.len();
        if self.needs_all
            && (self.storage_domains < DOMAINS_MIN || self.domains_survived_at_best(all) > 0)
        {
            return all;
        }
        let limit = self.members.len().min(METADATA_VOTERS_MAX.max(self.widest));
        let most = odd_at_most(limit);
        let mut counts = (self.widest.max(DOMAINS_MIN)..=most).rev().step_by(2);
        let is_safe = |count: &usize| {
            self.storage_domains >= DOMAINS_MIN && self.domains_survived_at_best(*count) > 0
        };
        counts.find(is_safe).unwrap_or(most)
    }

    /// Returns the number of `voters` in the domain of `node`.
    fn domain_load(&self, voters: &[NodeId], node: NodeId) -> usize {
        self.load(self.level, voters, node)
    }

    fn load(&self, level: DomainLevel, voters: &[NodeId], node: NodeId) -> usize {
        let domain = self.domain(level, node);
        voters.iter().filter(|voter| self.domain(level, **voter) == domain).count()
    }

    fn domain(&self, level: DomainLevel, node: NodeId) -> Option<FailureDomain<'a>> {
        self.members.get(&node).copied().map(|member| level.of(member))
    }

    fn domains_survived(&self, voters: &[NodeId]) -> usize {
        let members = voters.iter().filter_map(|node| self.members.get(node).copied());
        survived_by_majority(self.level.loads(members))
    }

    /// Returns how many domain losses `count` voters survive if they are spread evenly.
    fn domains_survived_at_best(&self, count: usize) -> usize {
        let sizes = self.level.loads(self.members.values().copied());
        let mut loads = vec![0; sizes.len()];
        for _ in 0..count {
            let open = (0..sizes.len()).filter(|domain| loads[*domain] < sizes[*domain]);
            let Some(domain) = open.min_by_key(|domain| loads[*domain]) else { break };
            loads[domain] += 1;
        }
        survived_by_majority(loads)
    }
}

/// Rounds down to an odd number, but not below 1.
const fn odd_at_most(count: usize) -> usize {
    count.saturating_sub(1) | 1
}

/// Returns how many domains can fail until no majority is left. `loads` has the number of voters in
/// each domain.
fn survived_by_majority(loads: Vec<usize>) -> usize {
    let total: usize = loads.iter().sum();
    domains_survived(loads, total.saturating_sub(majority(total)))
}
