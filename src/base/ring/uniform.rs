//! Uniform protection in a cluster whose storage nodes are the disks of servers. A *sole server* is such a
//! cluster on one machine.
//!
//! These clusters promise that all data survives as many disks as the erasure code has parity
//! fragments (I21). Their buckets therefore start in wide [shared ranges](super::shared), so that none
//! has to wait for a widening.

use bytes::Bytes;

use super::fragments::FragmentPlacement;
use super::layout::Lists;
use super::range_placement::place_ranges;
use super::roster::Roster;
use super::shared::SharedInterval;
use super::{
    DomainLevel, Layout, LayoutError, METADATA_VOTERS_MAX, Member, RANGES_MAX, Rebalance,
    ShardRange, SharedPool, SplitShard, Splits, VoterSet,
};
use crate::types::{Code, NodeId, SortSmall, SortedMap};

impl Layout {
    /// Returns whether all members are disks of one server.
    #[must_use]
    pub fn is_sole_server(&self) -> bool {
        let mut servers = self.members().iter().map(Member::server);
        servers.next().flatten().is_some_and(|first| servers.all(|it| it == Some(first)))
    }

    /// Returns how many of `replicas` must survive for reads. Half of them intersect every majority, and
    /// only a sole server knows that the other half has failed.
    #[must_use]
    pub fn read_quorum(&self, replicas: usize) -> usize {
        if self.is_sole_server() { replicas.div_ceil(2) } else { replicas / 2 + 1 }
    }

    /// Returns whether all storage nodes are disks of servers.
    #[must_use]
    pub fn is_of_servers(&self) -> bool {
        self.members().iter().all(|it| it.server().is_some() || !it.capacity.owns())
    }

    /// Returns whether the cluster has, or can get, shared ranges that survive `parity` disks. Two small
    /// servers would gain nothing from them.
    #[must_use]
    pub fn can_be_uniform(&self, parity: usize) -> bool {
        let has_room = (self.ring_size().get() as usize) < RANGES_MAX;
        self.server_replicas().is_some()
            || (self.is_of_servers()
                && has_room
                && (self.storage_servers() != 2 || self.storage_nodes() > 2 * parity))
    }

    /// Returns the number of metadata replicas that every default bucket needs if the class `STANDARD`
    /// has this `parity`, or `None` without uniform protection. Placement caps the number at that of the
    /// disks. It falls only if a majority would otherwise depend on one server or zone.
    #[must_use]
    pub fn server_replicas_needed(&self, parity: usize) -> Option<u8> {
        if !self.can_be_uniform(parity) {
            return None;
        }
        let placement = self.server_placement();
        let automatic = automatic_parity(&placement).filter(|_| self.is_sole_server());
        let needed = [automatic.unwrap_or(0), parity].map(|it| 2 * it + 1);
        // A disk that is out unbalances the servers only until it is replaced.
        let is_kept =
            |it: &usize| placement.keeps_majority(*it) || !self.rebalance().healing.out.is_empty();
        let current = self.server_replicas().map(usize::from).filter(is_kept);
        let widths = needed.into_iter().filter(|it| placement.keeps_majority(*it)).chain(current);
        widths.max().filter(|it| *it > SharedPool::GENERAL.factor().into())?.try_into().ok()
    }

    /// Returns the number of parity fragments of the automatic code.
    #[must_use]
    pub fn automatic_parity(&self) -> Option<usize> {
        automatic_parity(&self.server_placement())
    }

    fn server_placement(&self) -> FragmentPlacement {
        match self.target().is_sole_server() {
            true => FragmentPlacement::of_one_domain(self.target()),
            false => self.target().fragment_placement(),
        }
    }

    /// Returns the number of metadata replicas that every default bucket is to have, or `None` until a
    /// cluster of servers has shared ranges.
    #[must_use]
    pub fn server_replicas(&self) -> Option<u8> {
        let shared = self.splits().shared_in(SharedPool::GENERAL).first()?;
        (self.has_servers() && self.is_of_servers()).then_some(shared.wanted_replicas)
    }

    /// Returns whether this cluster may have written [wide extents](crate::types::wide_extent). Shared ranges are never removed.
    #[must_use]
    pub fn may_have_wide_extents(&self) -> bool {
        !self.splits().shared_in(SharedPool::GENERAL).is_empty() && self.has_servers()
    }

    /// Gives a first layout the shared ranges for its automatic code, and as many voters. No row exists yet,
    /// so no replica has to catch up.
    ///
    /// # Errors
    /// Returns [`LayoutError`] if the ring leaves no room for the ranges, or the result is invalid.
    pub fn with_server_ranges(self) -> Result<Self, LayoutError> {
        let parity = self.is_of_servers().then(|| self.automatic_parity()).flatten();
        if parity.is_some() && self.ring_size().get() as usize >= RANGES_MAX {
            return Err(LayoutError::TooManyForServers(RANGES_MAX / 2));
        }
        let Some(wanted_replicas) = parity.and_then(|it| self.server_replicas_needed(it)) else {
            return Ok(self);
        };
        let mut splits = Splits::default();
        for ring in self.ring_partitions() {
            let interval = SharedInterval::of_ring(&splits, ring, SharedPool::GENERAL);
            let Some((interval, partition)) = interval.zip(splits.allocate_range(ring)) else {
                return Err(LayoutError::Unsound("a partition cannot have a shared range"));
            };
            let nodes = self.preference_list(ring).all().to_vec();
            let ranges = vec![ShardRange { partition, start: Bytes::new(), nodes, replicas: 1 }];
            splits.shards.push(SplitShard { routing: interval.key(), wanted_replicas, ranges });
        }
        let mut nodes = in_turns(self.members());
        nodes.truncate(METADATA_VOTERS_MAX.max(wanted_replicas.into()));
        let rebalance = Rebalance {
            splits: place_ranges(&Roster::of(self.members()), &splits),
            voters: Some(VoterSet { nodes, ..self.voters() }),
            ..Rebalance::default()
        };
        let (members, lists) =
            (self.members().to_vec(), Lists { cells: self.lists().to_vec(), rebalance });
        Self::from_parts(self.cluster(), self.version(), self.partitions(), members, lists)
    }
}

fn automatic_parity(placement: &FragmentPlacement) -> Option<usize> {
    placement.automatic_code(SharedPool::GENERAL.factor().into()).map(Code::parity)
}

/// Returns the members in an order in which the zones, and the servers of each zone, take turns.
fn in_turns(members: &[Member]) -> Vec<NodeId> {
    let mut members: Vec<&Member> = members.iter().collect();
    for level in [DomainLevel::Server, DomainLevel::Zone] {
        let mut turns = SortedMap::<_, usize>::new();
        let with_turn = |member| {
            let turn = turns.entry(level.of(member)).or_default();
            *turn += 1;
            (*turn, member)
        };
        let mut ranked: Vec<(usize, &Member)> = members.into_iter().map(with_turn).collect();
        ranked.sort_small_by_key(|it| it.0);
        members = ranked.into_iter().map(|it| it.1).collect();
    }
    members.iter().map(|it| it.node).collect()
}
