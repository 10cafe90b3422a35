//! Erasure code placement checks: whether a code fits a layout and survives the loss of a zone.
//! In a cluster with one zone, named servers take the place of zones throughout this module.

use super::automatic_code::MemberSpace;
use super::domains::DomainLevel;
use super::layout::Layout;
use super::member::Member;
use super::token::Partition;
use crate::types::{Code, SortedMap};

/// The replication factor used as the baseline. If this many replicas of a partition would survive
/// the loss of a zone, a code must survive it too.
const BASELINE_REPLICATION_FACTOR: usize = 3;

/// A summary of how a layout spreads erasure-coded fragments over zones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FragmentPlacement {
    /// The highest zone load of any partition. A partition's zone load is the largest number of its
    /// fragments in one zone. Element `i` applies to a code with `i + 1` fragments. The vector is
    /// as long as the shortest preference list.
    zone_loads: Vec<usize>,
    pub(super) space: MemberSpace,
    /// The number of zones that store data.
    pub(super) domains: usize,
}

impl FragmentPlacement {
    /// Returns the placement of a layout that has one server, without visiting its partitions.
    pub(super) fn of_one_domain(layout: &Layout) -> Self {
        let space = MemberSpace::of(layout.members());
        Self { zone_loads: vec![0; layout.slots()], space, domains: 1 }
    }

    /// Returns whether every partition has a node for each fragment of `code`.
    #[must_use]
    pub const fn fits(&self, code: Code) -> bool {
        code.fragments() <= self.zone_loads.len()
    }

    /// Returns the highest [`Layout::zone_load`] of any partition, or `None` if `code` does not
    /// fit.
    #[must_use]
    pub fn zone_load(&self, code: Code) -> Option<usize> {
        self.zone_loads.get(code.fragments() - 1).copied()
    }

    /// Returns whether `code` fits, and survives the loss of a zone in every partition where three
    /// replicas would.
    #[must_use]
    pub fn is_zone_safe(&self, code: Code) -> bool {
        self.zone_load(code).is_some_and(|load| load <= code.parity())
    }

    /// Returns whether `replicas` keep a majority without a zone, if three replicas would.
    pub(super) fn keeps_majority(&self, replicas: usize) -> bool {
        let keeps = |replicas: usize| {
            let loads = &self.zone_loads[..replicas.min(self.zone_loads.len())];
            loads.last().is_none_or(|load| load * 2 < loads.len())
        };
        keeps(replicas) || !keeps(BASELINE_REPLICATION_FACTOR)
    }
}

impl Layout {
    /// Returns the target layout of the plan in progress, or this layout if there is no plan.
    #[must_use]
    pub fn target(&self) -> &Self {
        self.rebalance().goal.as_deref().unwrap_or(self)
    }

    /// Returns whether a plan in progress will make some preference list shorter than every current
    /// list.
    #[must_use]
    pub fn is_shrinking(&self) -> bool {
        self.rebalance()
            .goal
            .as_ref()
            .is_some_and(|target| target.shortest_list() < self.shortest_list())
    }

    /// Returns the largest number of fragments of `code` that one zone holds in `partition`.
    /// Returns zero if three replicas would all be in one zone, because replication would not
    /// survive the loss of that zone either.
    #[must_use]
    pub fn zone_load(&self, partition: Partition, code: Code) -> usize {
        self.zone_loads(partition).into_iter().take(code.fragments()).max().unwrap_or(0)
    }

    /// Computes how this layout spreads fragments. The computation visits every partition.
    #[must_use]
    pub fn fragment_placement(&self) -> FragmentPlacement {
        let worst = |one: Vec<usize>, other: Vec<usize>| {
            one.into_iter().zip(other).map(|(one, other)| one.max(other)).collect()
        };
        let loads = self.ring_partitions().map(|partition| self.zone_loads(partition));
        FragmentPlacement {
            zone_loads: loads.reduce(worst).unwrap_or_default(),
            space: MemberSpace::of(self.members()),
            domains: self.storage_domains(self.fragment_level()),
        }
    }

    fn shortest_list(&self) -> usize {
        let length = |partition| self.preference_list(partition).all().len();
        self.ring_partitions().map(length).min().unwrap_or(0)
    }

    /// Returns the zone load of each prefix of the preference list of `partition`.
    fn zone_loads(&self, partition: Partition) -> Vec<usize> {
        let list = self.preference_list(partition);
        let members: Vec<&Member> = list.all().iter().filter_map(|it| self.member(*it)).collect();
        let spans = |level: DomainLevel| {
            let mut replicas = members.iter().take(BASELINE_REPLICATION_FACTOR);
            replicas.any(|member| level.of(member) != level.of(members[0]))
        };
        let level = if spans(DomainLevel::Zone) {
            DomainLevel::Zone
        } else if members.iter().any(|it| it.server().is_some()) && spans(DomainLevel::Server) {
            DomainLevel::Server
        } else {
            return vec![0; members.len()];
        };
        let (mut counts, mut highest) = (SortedMap::<_, usize>::new(), 0);
        let mut loads = Vec::with_capacity(members.len());
        for member in members {
            let count = counts.entry(level.of(member)).or_default();
            *count += 1;
            highest = highest.max(*count);
            loads.push(highest);
        }
        loads
    }
}
