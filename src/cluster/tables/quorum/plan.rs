//! The replica plan, which lists the nodes that take part in one request. It is fixed when the
//! request starts and is never recomputed (Dynamo §4.3, §4.6).

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::membership::{LayoutHolder, Liveness};
use crate::tables::replica::table::TableId;
use quorate_base::env::mutation::has_bug;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{NodeId, invariant, name_of};

use super::level::Level;
use crate::tables::replica::error::{Outcome, ReplicationError};
use crate::tables::replica::replica_set::ReplicaSet;
use crate::tables::replica::row_key::RowKey;

/// The replicas and fallback nodes for one request.
#[derive(Clone, Debug)]
pub struct ReplicaPlan {
    /// The replica set of the partition.
    pub replica_set: ReplicaSet,
    /// The partition.
    pub partition: Partition,
    /// The replication factor.
    pub n: u8,
    /// The consistency level.
    pub level: Level,
    /// The replicas for the replication factor `n`, in preference order.
    pub owners: Vec<NodeId>,
    /// The fallback nodes in preference order. The list is empty unless the level is sloppy.
    pub fallbacks: Vec<NodeId>,
}

/// Fails if the only copy of these rows is on a member that is out. The current replica would report
/// them as absent. Extents are exempt, because they never change and are looked up on former replicas.
pub(super) fn check_sole_holders(
    layout: &Layout,
    table: TableId,
    partition: Partition,
    n: usize,
) -> Result<(), ReplicationError> {
    if n != 1 || !table.is_index() || layout.absences().sole_holders_of(partition).next().is_none()
    {
        return Ok(());
    }
    let reason = format!("partition {partition}: the only replica is on a node that is out");
    Err(ReplicationError::Unavailable { answered: 0, needed: 1, outcome: Outcome::None, reason })
}

impl ReplicaPlan {
    /// Returns the plan for one row with replication factor `n` at `level`.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn for_row(
        holder: &LayoutHolder,
        row: &RowKey,
        n: usize,
        level: Level,
    ) -> Result<Self, ReplicationError> {
        Self::for_row_in(&*holder.for_requests().ok_or(ReplicationError::NoLayout)?, row, n, level)
    }

    /// Works like [`Self::for_row`], for the given layout.
    pub(in crate::tables) fn for_row_in(
        layout: &Layout,
        row: &RowKey,
        n: usize,
        level: Level,
    ) -> Result<Self, ReplicationError> {
        let partition = row.partition(layout);
        check_sole_holders(layout, row.table, partition, n)?;
        Self::for_replica_set(
            ReplicaSet::of_rows(layout, row.table, partition),
            partition,
            n,
            level,
        )
    }

    /// Returns the plan for any row in `partition`.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] if no node has capacity.
    pub fn for_partition(
        layout: &Layout,
        partition: Partition,
        n: usize,
        level: Level,
    ) -> Result<Self, ReplicationError> {
        Self::for_replica_set(ReplicaSet::of(layout, partition), partition, n, level)
    }

    /// Returns the plan for any row in `partition`, using the given replica set.
    fn for_replica_set(
        replica_set: ReplicaSet,
        partition: Partition,
        n: usize,
        level: Level,
    ) -> Result<Self, ReplicationError> {
        let owners = replica_set.owners(n).to_vec();
        if owners.is_empty() {
            return Err(ReplicationError::NoLayout);
        }
        let sloppy = level.is_sloppy();
        let fallbacks = if sloppy { replica_set.fallbacks(n).to_vec() } else { Vec::new() };
        let level = if partition.is_range() { level.widened(n, owners.len()) } else { level };
        invariant!(
            level.is_sloppy() || level.overlaps(owners.len()),
            "the quorums of level {level} do not overlap"
        );
        let n = u8::try_from(n).unwrap_or(u8::MAX);
        Ok(Self { replica_set, partition, n, level, owners, fallbacks })
    }

    /// Returns the number of replicas that must respond to a read.
    #[must_use]
    pub fn reads(&self) -> usize {
        if has_bug("read-one") {
            return 1;
        }
        self.level.reads(self.owners.len())
    }

    /// Returns the number of replicas that must have a write on stable storage.
    #[must_use]
    pub fn writes(&self) -> usize {
        if has_bug("write-one") {
            return 1;
        }
        self.level.writes(self.owners.len())
    }

    /// Returns whether `node` is a replica.
    #[must_use]
    pub fn is_owner(&self, node: NodeId) -> bool {
        self.owners.contains(&node)
    }

    /// Returns the error for a read that did not reach its quorum. A read has no effect, so the
    /// outcome is always `None`.
    pub(in crate::tables) fn read_error(
        &self,
        answered: usize,
        reason: &dyn Display,
    ) -> ReplicationError {
        let (needed, outcome) = (self.reads(), Outcome::None);
        let reason = format!("partition {}: {reason}", self.partition.as_u32());
        ReplicationError::Unavailable { answered, needed, outcome, reason }
    }

    /// Returns the error for a write that did not reach its quorum.
    pub(in crate::tables) fn write_error(
        &self,
        answered: usize,
        outcome: Outcome,
        reason: &dyn Display,
    ) -> ReplicationError {
        let needed = self.writes();
        let reason = format!("partition {}: {reason}", self.partition.as_u32());
        ReplicationError::Unavailable { answered, needed, outcome, reason }
    }

    /// Returns the replicas in read order: this node, then the live replicas by increasing latency,
    /// then the rest.
    #[must_use]
    pub fn nearest_first(&self, me: NodeId, peers: &dyn PeerView) -> Vec<NodeId> {
        let mut owners = self.owners.clone();
        owners.sort_by_key(|&replica| {
            let down = replica != me && peers.liveness(replica) == Liveness::Down;
            (down, replica != me, peers.round_trip_micros(replica))
        });
        owners
    }

    /// Returns all nodes that may serve the request, in the order in which to try them. Live
    /// replicas come first, by increasing latency. Live fallback nodes follow in preference order,
    /// so that readers and writers pick the same ones. The remaining nodes come last.
    #[must_use]
    pub fn candidates(&self, me: NodeId, peers: &dyn PeerView) -> Vec<NodeId> {
        let up = |node: &NodeId| *node == me || peers.liveness(*node) == Liveness::Up;
        let owners = self.nearest_first(me, peers);
        if self.fallbacks.is_empty() {
            return owners;
        }
        let (live, down_replicas): (Vec<NodeId>, Vec<NodeId>) = owners.into_iter().partition(up);
        let (live_fallbacks, down_fallbacks): (Vec<NodeId>, Vec<NodeId>) =
            self.fallbacks.iter().copied().partition(up);
        [live, live_fallbacks, down_replicas, down_fallbacks].concat()
    }
}

/// Information about peers. Request plans use it only for performance, never for safety.
pub trait PeerView: Send + Sync {
    /// Returns whether `node` appears to be alive.
    fn liveness(&self, node: NodeId) -> Liveness;

    /// Returns false if this node is known to have no connection to the node.
    fn is_connected(&self, _node: NodeId) -> bool {
        true
    }

    /// Returns whether the node is about to stop, or has not finished starting.
    fn is_restarting(&self, _node: NodeId) -> bool {
        false
    }

    /// Returns whether the node reports corrupt rows that await repair.
    fn has_corrupt_rows(&self, _node: NodeId) -> bool {
        false
    }

    /// Returns false if the node is still starting, or has yet to recover its lost Paxos state.
    fn has_vote(&self, _node: NodeId) -> bool {
        true
    }

    /// Returns false if the disk of `node` is known to have failed.
    fn takes_writes(&self, node: NodeId) -> bool;

    /// Returns whether all live nodes report that they have had no recent client requests.
    fn are_idle(&self) -> bool;

    /// Returns the operator-assigned names of all known nodes, for use in messages.
    fn names(&self) -> BTreeMap<NodeId, String>;

    /// Returns the name of `node`, or its short ID if the name is unknown. The lookup copies all
    /// names, so it should be used only to build a message.
    fn name_of(&self, node: NodeId) -> String {
        name_of(&self.names(), node)
    }

    /// Returns the [feature revision](crate::membership::facts::REVISION) that `node` last
    /// reported. It is at least that of the previous release, because an older node is refused.
    fn revision(&self, _node: NodeId) -> u32 {
        crate::membership::facts::PREVIOUS_REVISION
    }

    /// Returns the round-trip time to `node` in microseconds, or a large number if it was never
    /// measured.
    fn round_trip_micros(&self, node: NodeId) -> u64;
}
