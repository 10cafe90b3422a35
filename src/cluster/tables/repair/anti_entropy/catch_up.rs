//! Catch-up of a joining replica. The replica merges the rows and promises of enough previous
//! replicas to intersect every majority of the previous epoch (see
//! [`reconfiguration`](quorate_base::reconfiguration)).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;

use quorate_macros::boxed;

use crate::tables::ReplicaSet;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::QuorumStatus;
use crate::tables::replica::votes::promise_transfer::PromiseUse;
use quorate_base::env::deadline_in;
use quorate_base::env::probe;
use quorate_base::reconfiguration::{
    ReplicaAssignment, ReplicaAssignments, SourceRule, has_merged_enough,
};
use quorate_base::ring::{Layout, LayoutAssignment, Partition};
use quorate_base::types::NodeId;

use super::message::{RepairOperation, RepairReply};
use super::service::{Repair, unexpected};
use super::sources::HEDGE_DELAY;

impl Repair {
    /// Merges the data of a partition's previous replicas. Returns true once enough replicas are
    /// merged for `rule`. If the result is false, the caller should
    /// retry: a replica may be down, or a row may need a Paxos round first.
    ///
    /// # Errors
    /// Returns an error if local storage fails.
    #[boxed]
    pub async fn merge_owners(
        &self,
        layout: &Layout,
        partition: Partition,
        rule: &SourceRule,
    ) -> Result<bool, ReplicationError> {
        let me = self.me();
        // The rows of a sole holder are not served until a second join has merged them.
        let is_deferred = |it: &ReplicaAssignments| matches!(it.before[..], [only] if layout.absences().is_sole_holder(partition, only.node));
        let assignments_at = |factors: &BTreeSet<usize>| -> Vec<ReplicaAssignments> {
            let all = factors.iter().map(|n| ReplicaAssignments::of(layout, partition, *n));
            all.filter(|it| it.assignment(me).is_some() && !is_deferred(it)).collect()
        };
        let assignments = assignments_at(&rule.factors);
        let before = layout
            .reassignment(partition)
            .map(|reassignment| &reassignment.before[..])
            .unwrap_or_default();
        // A replica that is being rebuilt has lost the data for which it counted. An abandoned
        // replica that returns may have kept an assignment for which it never counted.
        let status = self.local_status();
        let is_joining = status.catch_up.joining(partition).is_some();
        let local = (status.rebuilt.has(partition) && !is_joining).then_some(me);
        let Some(this) = self.this.upgrade() else { return Ok(false) };
        let merge = |source| {
            let this = Arc::clone(&this);
            async move { this.merge_replica(partition, source).await }.boxed()
        };
        let is_enough = |merged: &BTreeSet<NodeId>| has_enough_sources(&assignments, merged, local);
        let sources = before.iter().map(|assignment| assignment.node).filter(|node| *node != me);
        // The rewrite of a contested row must not wait for a source that hangs.
        let clock = &*self.context().clock;
        let patient_until = deadline_in(clock, HEDGE_DELAY);
        let may_stop = |merged: &BTreeSet<NodeId>| {
            is_enough(merged)
                || (clock.monotonic() >= patient_until
                    && !self.coordinator.rows_blocking_join(partition).is_empty())
        };
        let merged = self.merge_sources(sources.collect(), &merge, &may_stop).await?;
        // This rule is weaker than the rule in the model checker. Data that only abandoned nodes
        // held is lost, so merging all other previous replicas is enough.
        let abandoned = &layout.rebalance().lost;
        let is_merged_or_lost = |assignment: &LayoutAssignment| {
            let is_lost = abandoned.contains(&assignment.node) && !self.is_up(assignment.node);
            assignment.node == me || merged.contains(&assignment.node) || is_lost
        };
        let has_all_available = !abandoned.is_empty() && before.iter().all(is_merged_or_lost);
        // A replica that moves up in the list joins again, but keeps its extents.
        let is_read =
            |node| merged.contains(&node) || (node == me && status.rebuilt.has(partition));
        let unread = before.iter().filter(|it| !is_read(it.node)).count();
        let nodes = ReplicaSet::of(layout, partition).all().len();
        let needed = assignments_at(rule.factors_for(partition, unread, nodes));
        let is_complete = has_enough_sources(&needed, &merged, local) || has_all_available;
        if !is_complete {
            self.coordinator.unblock_join(partition).await;
        }
        Ok(is_complete)
    }

    /// Merges one replica's rows, buckets and promises. Returns false if that replica does not
    /// count toward quorums, or if a row needs a Paxos round first.
    async fn merge_replica(
        &self,
        partition: Partition,
        source: NodeId,
    ) -> Result<bool, ReplicationError> {
        let Some(exchange) = self.meet(partition, source).await? else {
            // A promise of the source may have rejected a value, which this node must then rewrite.
            self.read_promises(partition, source, PromiseUse::FindConflicts).await?;
            return Ok(false);
        };
        let counts = exchange.standing == QuorumStatus::Counted;
        // A bucket change may have reached only a majority of the previous replicas. Without the
        // new bucket epoch, this node would accept writes that the change has fenced.
        if let Some(buckets) = self.buckets.get().filter(|_| counts)
            && !buckets.merge_buckets(source).await
        {
            return Ok(false);
        }
        Ok(counts && self.take_promises(partition, source).await?)
    }

    /// Merges a peer's promises for a partition, or for the tables that every member stores.
    /// Returns false if the peer's replica does not count toward quorums, or if a row must be
    /// rewritten first.
    ///
    /// # Errors
    /// Returns an error if the peer does not respond or local storage fails.
    #[boxed]
    pub async fn take_promises(
        &self,
        partition: Partition,
        peer: NodeId,
    ) -> Result<bool, ReplicationError> {
        self.read_promises(partition, peer, PromiseUse::Adopt).await
    }

    async fn read_promises(
        &self,
        partition: Partition,
        peer: NodeId,
        purpose: PromiseUse,
    ) -> Result<bool, ReplicationError> {
        let scope = self.scope(partition)?;
        let replica = self.coordinator.replica();
        let (mut from, mut are_compatible) = (Some(Bytes::new()), true);
        while let Some(start) = from {
            let request = RepairOperation::Promises { from: start };
            let (reply, _) = self.call(&scope, peer, request, Bytes::new()).await?;
            let RepairReply::Promises { page: promises, quorum_status } = reply else {
                return Err(unexpected(&reply));
            };
            if quorum_status != QuorumStatus::Counted {
                return Ok(false);
            }
            for vote in &promises.votes {
                are_compatible &= replica.receive_promise(partition, vote, purpose).await?;
            }
            from = promises.next;
        }
        if !are_compatible {
            probe::sometimes("a joining replica waited for a row to be rewritten");
        }
        Ok(are_compatible)
    }
}

/// Returns whether `merged` suffices for every replication factor. The replica on the node `local`
/// counts as a source if its assignment is unchanged.
fn has_enough_sources(
    assignments: &[ReplicaAssignments],
    merged: &BTreeSet<NodeId>,
    local: Option<NodeId>,
) -> bool {
    assignments.iter().all(|assignments| {
        let is_unchanged = |assignment: &&ReplicaAssignment| {
            Some(assignment.node) == local
                && assignments.assignment(assignment.node) == Some(*assignment)
        };
        let local = assignments.before.iter().find(is_unchanged).map(|assignment| assignment.node);
        assignments.before.is_empty() || has_merged_enough(assignments, merged, local)
    })
}
