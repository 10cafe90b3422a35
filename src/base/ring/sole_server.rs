//! The layout of a *sole server*, which is a cluster whose members are the disks of one machine.
//!
//! Such a server promises that all data survives as many disks as its erasure code has parity
//! fragments (I21). Its buckets therefore start in wide [shared ranges](super::shared), so that none
//! has to wait for a widening.

use bytes::Bytes;

use super::fragments::FragmentPlacement;
use super::layout::Lists;
use super::range_placement::place_ranges;
use super::roster::Roster;
use super::shared::SharedInterval;
use super::{
    Layout, LayoutError, METADATA_VOTERS_MAX, Member, RANGES_MAX, Rebalance, ShardRange,
    SharedPool, SplitShard, Splits, VoterSet,
};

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

    /// Returns the number of metadata replicas that the automatic code of a sole server calls for, or
    /// `None` for any other cluster. Placement caps that number at the number of disks.
    #[must_use]
    pub fn server_replicas_needed(&self) -> Option<u8> {
        let placement =
            self.is_sole_server().then(|| FragmentPlacement::of_one_domain(self.target()))?;
        let code = placement.automatic_code(SharedPool::GENERAL.factor().into())?;
        u8::try_from(2 * code.parity() + 1).ok()
    }

    /// Returns the number of metadata replicas that a sole server gives to every default bucket, or
    /// `None` for any other cluster and until the server has shared ranges.
    #[must_use]
    pub fn server_replicas(&self) -> Option<u8> {
        let shared = self.splits().shared_in(SharedPool::GENERAL).first()?;
        self.is_sole_server().then_some(shared.wanted_replicas)
    }

    /// Returns whether this cluster may have been a sole server that wrote
    /// [wide extents](crate::types::wide_extent). Shared ranges are never removed.
    #[must_use]
    pub fn may_have_wide_extents(&self) -> bool {
        !self.splits().shared_in(SharedPool::GENERAL).is_empty() && self.has_servers()
    }

    /// Gives the first layout of a sole server its shared ranges and as many voters. No row exists yet,
    /// so no replica has to catch up.
    ///
    /// # Errors
    /// Returns [`LayoutError`] if the result is invalid.
    pub fn with_server_ranges(self) -> Result<Self, LayoutError> {
        let has_room = (self.ring_size().get() as usize) < RANGES_MAX;
        let Some(wanted_replicas) = self.server_replicas_needed().filter(|_| has_room) else {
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
        let voters = self.members().iter().take(METADATA_VOTERS_MAX.max(wanted_replicas.into()));
        let rebalance = Rebalance {
            splits: place_ranges(&Roster::of(self.members()), &splits),
            voters: Some(VoterSet { nodes: voters.map(|it| it.node).collect(), ..self.voters() }),
            ..Rebalance::default()
        };
        let (members, lists) =
            (self.members().to_vec(), Lists { cells: self.lists().to_vec(), rebalance });
        Self::from_parts(self.cluster(), self.version(), self.partitions(), members, lists)
    }
}
