//! Healing of partitions that store rows with replication factor 1.
//!
//! Such rows have no source while their replica is down, so its replacement could never catch up.
//! The join is therefore done in two parts:
//!
//! 1. The layout records the member as a *sole holder*. The replacement then catches up for all
//!    other replication factors, and requests with replication factor 1 fail.
//! 2. When the member returns or is abandoned, the replacement joins once more, with that member
//!    as its predecessor. This is an ordinary join, which transfers the rows or records their loss.
//!
//! If the joining replica is the member that is out, its source becomes a sole holder as well,
//! because either of them may have the only copy of a row.
//!
//! # Invariants
//!
//! 1. Each part starts an epoch, so no coordinator can mistake the missing rows for absent keys.
//! 2. A sole holder stays a former replica, and neither copies nor hands off the partition. Its
//!    rows therefore still match its purge watermark when the second join reads them.

use quorate_base::env::probe;
use quorate_base::reconfiguration::ReplicaAssignments;
use quorate_base::ring::{Epoch, Layout, LayoutAssignment, LayoutVersion, Partition, Reassignment};
use quorate_base::types::NodeId;
use quorate_cluster::tables::ReplicaSet;

use crate::proposal::TopologyError;
use crate::service::Topology;

/// Returns the only previous replica of a partition, if a replica is joining in its place.
fn only_source(layout: &Layout, partition: Partition) -> Option<NodeId> {
    let assignments = ReplicaAssignments::of(layout, partition, 1);
    let [source] = assignments.before[..] else { return None };
    assignments.newcomers().next()?;
    Some(source.node)
}

/// Moves an unfinished join into `epoch`.
fn restart_join(state: &mut Reassignment, epoch: Epoch) {
    let former = std::mem::replace(&mut state.epoch, epoch);
    state.assignments.iter_mut().filter(|it| it.since == former).for_each(|it| it.since = epoch);
}

/// Returns the state in which the replicas for replication factor 1 take over from `holder`.
/// `widest` is the highest replication factor. At higher factors, `holder` stands in for the joining
/// replica as a source, which is safe because that replica retains its own rows and promises.
fn second_join(
    layout: &Layout,
    (partition, holder): (Partition, NodeId),
    widest: usize,
    epoch: Epoch,
) -> Reassignment {
    let mut state = layout.reassignment(partition).cloned().unwrap_or_default();
    let list = ReplicaSet::of(layout, partition);
    let mut before = vec![holder];
    if let Some((first, others)) = list.owners(widest).split_first()
        && !partition.is_range()
    {
        before.extend(others.iter().map(|node| if *node == holder { *first } else { *node }));
    }
    state.before = before
        .into_iter()
        .map(|node| LayoutAssignment { node, since: state.since(node) })
        .collect();
    for &node in list.owners(1).iter().filter(|node| **node != holder) {
        state.assignments.retain(|assignment| assignment.node != node);
        state.assignments.push(LayoutAssignment { node, since: epoch });
    }
    Reassignment { epoch, ..state }
}

impl Topology {
    /// Returns the next layout if a member becomes a sole holder or can stop being one. `responds`
    /// returns whether a member is up.
    pub(crate) fn with_updated_sole_holders(
        &self,
        layout: &Layout,
        responds: impl Fn(NodeId) -> bool,
    ) -> Result<Option<Layout>, TopologyError> {
        let rebalance = layout.rebalance();
        if rebalance.absences.sole_holders.is_empty() && rebalance.healing.out.is_empty() {
            return Ok(None);
        }
        let (mut next, factors) = (layout.successor(), self.replication_factors());
        next.rebalance.nonce = self.layout_nonce();
        let epoch =
            Epoch::of(LayoutVersion(layout.version().0.saturating_add(1)), next.rebalance.nonce);
        let is_absent = |node: &NodeId| rebalance.is_out(*node) && !responds(*node);
        let widest = factors.last().copied().unwrap_or(1);
        let absences = &mut next.rebalance.absences;
        for (&partition, state) in &mut next.rebalance.reassignments {
            if state.before.is_empty() {
                let mut holders = layout.absences().sole_holders_of(partition);
                if let Some(holder) =
                    holders.find(|it| responds(*it) || rebalance.lost.contains(it))
                {
                    absences.sole_holders.remove(&(partition, holder));
                    *state = second_join(layout, (partition, holder), widest, epoch);
                }
            } else if let Some(source) = only_source(layout, partition)
                && (partition.is_range() || factors.contains(&1))
                && (is_absent(&source)
                    || ReplicaSet::of(layout, partition).owners(1).iter().all(is_absent))
                && absences.sole_holders.insert((partition, source))
            {
                probe::sometimes("a member that is out becomes a sole holder");
                restart_join(state, epoch);
            }
        }
        if *absences == rebalance.absences {
            return Ok(None);
        }
        Ok(Some(layout.succeeded(next)?))
    }

    /// Forgets the sole holders if all buckets with replication factor 1 have been deleted.
    pub(super) async fn forget_sole_holders(&self, layout: &Layout) -> Result<(), TopologyError> {
        let mut absences = layout.absences().clone();
        let is_joining =
            |partition| layout.reassignment(partition).is_some_and(|it| !it.before.is_empty());
        absences.sole_holders.retain(|(partition, _)| is_joining(*partition));
        let is_needed = || self.registry.smallest_replication_factor() == Some(1);
        if absences == *layout.absences() || is_needed() {
            return Ok(());
        }
        if self.knows_all_buckets(layout).await && !is_needed() {
            let mut next = layout.successor();
            next.rebalance.absences = absences;
            self.propose(layout, layout.succeeded(next)?).await?;
        }
        Ok(())
    }
}
