//! Write path for the fully replicated tables, which hold buckets and credentials on every member.
//!
//! Each change is committed by a Paxos round. It is stored on every member that is up before it is
//! acknowledged, so any node can authorize requests from its local replica. Members that were down
//! receive the change through [`exchange`](super::exchange).

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::OwnedMutexGuard;

use quorate_base::codec::{decode_format, encode_format};
use quorate_base::consensus;
use quorate_base::env::log;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{NodeId, invariant};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{
    ChangeOutcome, NewRow, NodeContext, OperationKind, Outcome, PaxosOperation, Record,
    ReplicationError, Resolution, RowKey, RowToChange, RowWrite, TableId, WritePurpose,
};

use super::entries::PortableRow;
use super::error::RegistryError;
use super::fencing::missing_majority;
use super::rows::BucketRow;
use super::service::Registry;

/// The fully replicated tables of the registry.
pub(super) const TABLES: [TableId; 2] = [TableId::Buckets, TableId::Credentials];

/// Returns whether the layouts table is in use, which is the case once the layout has changed.
pub(super) fn has_layout_row(layout: &Layout) -> bool {
    layout.rebalance().voters.is_some() || layout.version().0 > 1
}

/// Returns the tables that two members keep identical: [`TABLES`], plus the layouts table if both
/// are metadata voters or were before the current voter change. Other members do not need that
/// table, and comparing it would send them the whole layout after every change.
pub(super) fn tables_between(
    layout: &Layout,
    pair: [NodeId; 2],
) -> impl Iterator<Item = TableId> + use<> {
    let voters = layout.voters();
    let is_voter = |node: &NodeId| {
        voters.nodes.contains(node) || voters.shift.before.iter().any(|former| former.node == *node)
    };
    let shares_layouts = has_layout_row(layout) && pair.iter().all(is_voter);
    TABLES.into_iter().chain(shares_layouts.then_some(TableId::Layouts))
}

/// Placeholder replication factor for rows of these tables. It is not used for counting replicas.
pub(super) const ALL_MEMBERS: u8 = 0;
/// Epoch of the Paxos rounds on these tables. Rows written before these tables used Paxos have an
/// earlier epoch.
const PAXOS_EPOCH: u32 = 1;

/// Row that is replicated to every member.
pub(super) trait FullyReplicated: Record {
    /// Returns the row's key within its table.
    fn key(&self) -> &str;

    /// Returns the tombstone for this row.
    fn to_tombstone(&self) -> Self;

    /// Returns whether some caller may lose access if this row replaces `_previous`.
    fn may_withdraw_access(&self, _previous: Option<&Self>) -> bool {
        true
    }
}

/// The effect of a change on what callers may do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AccessChange {
    Harmless,
    MayWithdraw,
}

fn row(table: TableId, key: &str) -> RowKey {
    RowKey { table, routing: Bytes::new(), sort: Bytes::copy_from_slice(key.as_bytes()) }
}

/// Empty inline data, because rows of these tables never have any.
static NO_BYTES: Bytes = Bytes::new();

/// Builds a replica write for a row of a fully replicated table. [`WritePurpose::Repair`] marks the
/// record as committed.
pub(super) fn registry_row_write<'a>(
    row: &'a RowKey,
    purpose: WritePurpose,
    record: &'a Bytes,
) -> RowWrite<'a> {
    let (partition, n) = (Partition(0), ALL_MEMBERS);
    RowWrite { row, partition, n, purpose, record, inline: &NO_BYTES, epoch: None }
}

/// Builds a Paxos read request for a row of these tables.
pub(super) fn paxos_read(context: &NodeContext, tombstone: Bytes) -> PaxosOperation {
    let (n, wanted) = (usize::from(ALL_MEMBERS), OperationKind::Read);
    PaxosOperation { n, era: PAXOS_EPOCH, begun: context.now(), wanted, tombstone }
}

/// Set of members that must store a change before it is acknowledged. Members that are up always
/// receive the change immediately, and the others receive it when they return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Propagation<'a> {
    /// The quorum that committed the change.
    Quorum,
    /// For every key of this bucket, a majority of its replicas. This is enough to fence earlier
    /// writes, unless the bucket uses sloppy quorums (see [`fencing`](super::fencing)).
    ReplicaQuorums(&'a BucketRow),
    /// All members.
    AllMembers,
}

impl<'a> Propagation<'a> {
    /// Returns the members that a change to this bucket must reach, so that no earlier write is
    /// acknowledged after the change.
    pub(super) fn fence(row: &'a BucketRow) -> Self {
        match row.may_take_sloppy_writes() {
            // With sloppy quorums, any member can act as a fallback node, so every member must know
            // of the change.
            true => Self::AllMembers,
            false => Self::ReplicaQuorums(row),
        }
    }

    /// Returns the number of members that may miss the change, whichever members they are.
    fn may_miss(self, members: usize) -> usize {
        match self {
            Self::Quorum => members,
            Self::AllMembers => 0,
            Self::ReplicaQuorums(row) => {
                consensus::tolerated_failures(usize::from(row.n).min(members))
            }
        }
    }
}

/// Members that have not received a change yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissedMembers {
    /// All members have the change.
    None,
    /// So few members missed the change that it does not matter which members they are.
    Few,
    /// More members missed the change, but they are a minority of each replica set that matters.
    Minorities,
}

impl Registry {
    /// Locks a row against other changes on this node. The lock is per row, because the emptiness
    /// check of a bucket with many tombstones can take a long time.
    pub(super) async fn lock_row(&self, table: TableId, key: &str) -> OwnedMutexGuard<()> {
        self.row_locks.wait(&row(table, key)).await
    }

    /// Returns whether this node is changing the row, or another row that shares its lock.
    pub(super) fn is_changing(&self, table: TableId, key: &str) -> bool {
        self.row_locks.is_taken(&row(table, key))
    }

    /// Returns the change coordinator, which is the first member that appears to be up and
    /// writable. It makes the changes of background work, and those that a gateway cannot make.
    pub(super) fn change_coordinator(&self) -> Result<NodeId, RegistryError> {
        let layout = self.coordinator.layout()?;
        let me = self.coordinator.context().node;
        let is_up = |node: &NodeId| match *node == me {
            true => self.is_writable(),
            false => {
                let peers = self.coordinator.peers();
                peers.liveness(*node) == Liveness::Up && peers.takes_writes(*node)
            }
        };
        let mut members = layout.members().iter().map(|member| member.node);
        Ok(members.find(is_up).unwrap_or(me))
    }

    /// Returns whether this node's metadata store accepts writes. After a failed fsync, it rejects
    /// writes until the node restarts.
    pub(super) fn is_writable(&self) -> bool {
        self.coordinator.replica().rows().stopped().is_none()
    }

    /// Replaces the row `expected` (or no row, if `None`) with `next` by compare-and-swap. Commits
    /// the change with a Paxos round and then sends it to all members.
    ///
    /// # Errors
    /// Returns [`RegistryError::Superseded`] if the current row is not `expected`. This node then
    /// has the current row, and the caller must recompute the change.
    #[inline(never)]
    pub(super) fn replace_locally<'a, R: PortableRow>(
        &'a self,
        expected: Option<&'a R>,
        next: &'a R,
        propagation: Propagation<'a>,
    ) -> BoxFuture<'a, Result<MissedMembers, RegistryError>> {
        Box::pin(async move {
            self.check_propagation(propagation)?;
            invariant!(
                expected.is_none_or(|it| it.key() == next.key()),
                "a swap must keep the key"
            );
            let row = row(R::TABLE, next.key());
            let access = match next.may_withdraw_access(expected) {
                true => AccessChange::MayWithdraw,
                false => AccessChange::Harmless,
            };
            let order = |row: &R| row.version().first_order();
            let (expected, record) = (expected.map(order), self.dated(expected, next));
            let make = move |current: Option<&R>, _: &Bytes| match current.map(order) == expected {
                true => Ok(NewRow { record: record.clone(), inline: Bytes::new() }),
                false => Err(()),
            };
            let subject = RowToChange {
                row: &row,
                n: usize::from(ALL_MEMBERS),
                era: PAXOS_EPOCH,
                begun: self.coordinator.context().now(),
                tombstone: next.to_tombstone(),
                keeps_base: false,
            };
            match self.coordinator.change_row(subject, make).await? {
                ChangeOutcome::Written { record, .. } => {
                    self.propagate(&row, record, (propagation, access)).await
                }
                ChangeOutcome::Refused { standing: current, .. } => {
                    // The node that committed the current row may have failed before it propagated the
                    // row.
                    if let Some(record) = current.record {
                        self.propagate(&row, record, (Propagation::Quorum, access)).await?;
                    }
                    Err(RegistryError::Superseded)
                }
            }
        })
    }

    /// Stores the committed value of the row that has the key of `example` in this node's replica.
    /// Returns that value, unless the row was never written.
    #[inline(never)]
    pub(super) fn refresh_row<'a, R: FullyReplicated>(
        &'a self,
        example: &'a R,
    ) -> BoxFuture<'a, Result<Option<R>, RegistryError>> {
        Box::pin(async move {
            let (coordinator, row) = (&self.coordinator, row(R::TABLE, example.key()));
            let tombstone = Bytes::from(encode_format(&example.to_tombstone())?);
            let resolved =
                coordinator.resolve(&row, paxos_read(coordinator.context(), tombstone)).await?;
            if let Resolution::Read(current) = resolved.resolution
                && let Some(record) = current.record
            {
                let committed = registry_row_write(&row, WritePurpose::Repair, &record);
                coordinator.replica().write(committed).await?;
                return Ok(Some(decode_format(&record).map_err(ReplicationError::from)?));
            }
            Ok(None)
        })
    }

    /// Describes the members that a change needs in addition to `reached`, or returns `None` if
    /// `reached` satisfies `propagation`.
    fn shortfall(
        &self,
        layout: &Layout,
        propagation: Propagation<'_>,
        reached: &BTreeSet<NodeId>,
    ) -> Result<Option<String>, RegistryError> {
        let members = layout.members().len();
        match propagation {
            _ if members.saturating_sub(reached.len()) <= propagation.may_miss(members) => Ok(None),
            Propagation::ReplicaQuorums(bucket) => Ok(missing_majority(layout, bucket, reached)),
            Propagation::Quorum | Propagation::AllMembers => {
                Ok(Some("all members, because the bucket may accept sloppy writes".to_owned()))
            }
        }
    }

    /// Fails early if too many members appear to be down for the change to satisfy `propagation`.
    /// The error names those members.
    pub(super) fn check_propagation(
        &self,
        propagation: Propagation<'_>,
    ) -> Result<(), RegistryError> {
        let (coordinator, layout) = (&self.coordinator, self.coordinator.layout()?);
        let members = layout.members().iter().map(|member| member.node);
        let is_down = |node: &NodeId| {
            *node != coordinator.context().node
                && coordinator.peers().liveness(*node) == Liveness::Down
        };
        let (down, others): (BTreeSet<NodeId>, BTreeSet<NodeId>) = members.partition(is_down);
        let Some(needed) = self.shortfall(&layout, propagation, &others)? else { return Ok(()) };
        let down: Vec<String> =
            down.into_iter().map(|node| coordinator.peers().name_of(node)).collect();
        let reason = format!(
            "too few members are up to fence writes that started before this change, which needs \
             {needed}; down: {}",
            down.join(", ")
        );
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }

    /// Sends a committed row to all members.
    fn propagate<'a>(
        &'a self,
        row: &'a RowKey,
        record: Bytes,
        (propagation, access): (Propagation<'a>, AccessChange),
    ) -> BoxFuture<'a, Result<MissedMembers, RegistryError>> {
        Box::pin(async move {
            let coordinator = &self.coordinator;
            let (me, layout) = (coordinator.context().node, coordinator.layout()?);
            let committed = registry_row_write(row, WritePurpose::Repair, &record);
            let local_result = coordinator.replica().write(committed).await;
            let members: BTreeSet<NodeId> =
                layout.members().iter().map(|member| member.node).collect();
            let is_up =
                |node: &NodeId| *node == me || coordinator.peers().liveness(*node) == Liveness::Up;
            // Members that appear to be down are contacted only if they are needed, because such a call
            // can take a full request timeout.
            let mut reached: BTreeSet<NodeId> = members.iter().copied().filter(is_up).collect();
            if self.shortfall(&layout, propagation, &reached)?.is_some() {
                reached.clone_from(&members);
            }
            let targets: Vec<NodeId> = reached.iter().copied().filter(|node| *node != me).collect();
            let calls = targets
                .iter()
                .map(|to| coordinator.replicate(*to, row, ALL_MEMBERS, record.clone()));
            let mut reasons = Vec::new();
            for (node, result) in targets.iter().zip(join_all(calls).await) {
                if let Err(error) = result {
                    reached.remove(node);
                    log::info!(%error, "a member will receive a registry change in its next exchange");
                    // Each error names its node, so the errors can be listed as they are.
                    reasons.push(error.to_string());
                }
            }
            // The row is committed and the other members use it, even if the local write failed.
            local_result.map_err(|error| RegistryError::from(error).with_unknown_outcome())?;
            if access == AccessChange::MayWithdraw {
                let missed = members.difference(&reached).copied().collect();
                self.outlast_leases(&layout, missed, (row, &record)).await;
            }
            let missed = members.len() - reached.len();
            if missed <= propagation.may_miss(members.len()) {
                return Ok(if missed == 0 { MissedMembers::None } else { MissedMembers::Few });
            }
            if let Propagation::ReplicaQuorums(bucket) = propagation {
                let shortfall = self.confirmed_fence_shortfall(bucket, &reached).await;
                match shortfall.map_err(RegistryError::with_unknown_outcome)? {
                    None => return Ok(MissedMembers::Minorities),
                    Some(needed) => reasons.insert(0, format!("it needs {needed}")),
                }
            }
            // The change is committed and will propagate. The caller may retry.
            let reasons = reasons.join("; ");
            let reason =
                format!("the change did not reach enough members ({missed} missed it): {reasons}");
            Err(RegistryError::Unavailable { outcome: Outcome::Unknown, reason })
        })
    }
}
