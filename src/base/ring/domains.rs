//! Nested failure domains. A zone contains servers, and a server contains nodes. A member that names
//! no server is a server of its own.

use std::collections::BTreeSet;
use std::fmt;

use super::layout::Layout;
use super::member::Member;
use crate::types::{NodeId, SortSmall, SortedMap, Zone};

/// A set of members that can fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureDomain<'a> {
    /// The members of a zone.
    Zone(&'a Zone),
    /// The members that name this server.
    Server(&'a str),
    /// A member that names no server.
    Node(NodeId),
}

impl fmt::Display for FailureDomain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zone(zone) => write!(f, "zone {zone}"),
            Self::Server(name) => write!(f, "server {name}"),
            Self::Node(node) => write!(f, "node {}", node.short()),
        }
    }
}

/// A level of the failure domains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DomainLevel {
    /// The outer level.
    Zone,
    /// The inner level.
    Server,
}

impl DomainLevel {
    /// Returns the domain of `member` at this level.
    #[must_use]
    pub fn of(self, member: &Member) -> FailureDomain<'_> {
        match self {
            Self::Zone => FailureDomain::Zone(&member.zone),
            Self::Server => member.machine(),
        }
    }

    /// Returns the number of `members` in each domain that has any.
    pub fn loads<'a>(self, members: impl Iterator<Item = &'a Member>) -> Vec<usize> {
        let mut loads = SortedMap::new();
        members.for_each(|member| *loads.entry(self.of(member)).or_default() += 1);
        loads.into_values().collect()
    }
}

impl fmt::Display for DomainLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Zone => "zone",
            Self::Server => "server",
        })
    }
}

/// The number of failures that can happen at once, in the worst case. The figures are alternatives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailuresSurvived {
    /// The number of nodes. Each disk of a server is one node.
    pub disks: usize,
    /// The number of servers.
    pub servers: usize,
    /// The number of zones.
    pub zones: usize,
}

impl FailuresSurvived {
    /// Returns the failures after which `needed` of `members` remain, or `None` if there are fewer.
    #[must_use]
    pub fn of(members: &[&Member], needed: usize) -> Option<Self> {
        let disks = members.len().checked_sub(needed)?;
        let survived =
            |level: DomainLevel| domains_survived(level.loads(members.iter().copied()), disks);
        Some(Self {
            disks,
            servers: survived(DomainLevel::Server),
            zones: survived(DomainLevel::Zone),
        })
    }

    /// Returns the failures that both `self` and `other` survive.
    #[must_use]
    pub fn weaker(self, other: Self) -> Self {
        Self {
            disks: self.disks.min(other.disks),
            servers: self.servers.min(other.servers),
            zones: self.zones.min(other.zones),
        }
    }
}

/// Returns how many domains can fail, largest first, if `spare` nodes may be lost. `loads` has the
/// number of nodes in each domain.
pub(crate) fn domains_survived(mut loads: Vec<usize>, spare: usize) -> usize {
    loads.sort_small();
    let survived = loads.iter().rev().scan(spare, |left, load| {
        *left = left.checked_sub(*load)?;
        Some(())
    });
    survived.count()
}

impl Layout {
    /// Returns whether any member names its server.
    #[must_use]
    pub fn has_servers(&self) -> bool {
        self.members().iter().any(|member| member.server().is_some())
    }

    /// Returns the number of servers that store data.
    #[must_use]
    pub fn storage_servers(&self) -> usize {
        self.storage_domains(DomainLevel::Server)
    }

    /// Returns the number of domains at `level` that store data.
    #[must_use]
    pub fn storage_domains(&self, level: DomainLevel) -> usize {
        level.loads(self.members().iter().filter(|member| member.capacity.owns())).len()
    }

    /// Returns the level at which erasure codes are to survive the loss of a domain.
    #[must_use]
    pub fn fragment_level(&self) -> DomainLevel {
        self.outermost_level(2)
    }

    /// Returns the level at which majorities are to survive the loss of a domain.
    #[must_use]
    pub fn quorum_level(&self) -> DomainLevel {
        self.outermost_level(3)
    }

    /// Whatever survives a zone also survives a server, so servers matter only with too few zones.
    fn outermost_level(&self, zones_min: usize) -> DomainLevel {
        match self.has_servers() && self.storage_domains(DomainLevel::Zone) < zones_min {
            true => DomainLevel::Server,
            false => DomainLevel::Zone,
        }
    }

    /// Returns the failures after which every partition has `needed` of its first `width` nodes.
    pub(crate) fn failures_survived(&self, width: usize, needed: usize) -> FailuresSurvived {
        let partitions = self.rows().map(|row| {
            let members = row.iter().take(width).map(|at| &self.members()[usize::from(*at)]);
            // A member in a reserved slot has no capacity, and has already failed.
            let members: Vec<&Member> = members.filter(|it| it.capacity.owns()).collect();
            FailuresSurvived::of(&members, needed).unwrap_or_default()
        });
        partitions.reduce(FailuresSurvived::weaker).unwrap_or_default()
    }

    /// Returns the servers whose members name different zones.
    #[must_use]
    pub fn servers_across_zones(&self) -> BTreeSet<&str> {
        let mut zones = SortedMap::new();
        let named = self.members().iter().filter_map(|it| Some((it.server()?, &it.zone)));
        let divided = named.filter(|&(server, zone)| *zones.entry(server).or_insert(zone) != zone);
        divided.map(|(server, _)| server).collect()
    }
}
