//! Catch-up of a joining replica. The replica merges the rows and promises of enough previous
//! replicas to intersect every majority of the previous epoch (see [`seats`](crate::seats)).

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::env::probe;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::message::ReplicaStanding;
use crate::ring::{Layout, LayoutAssignment, Partition};
use crate::seats::{Seat, Seats, has_merged_enough};
use crate::types::NodeId;

use super::message::{Ask, RepairReply};
use super::service::{Repair, unexpected};

impl Repair {
    /// Merges previous replicas of a partition until they suffice for every replication factor in
    /// `copies`, and returns whether they do. On false, the caller should retry: a replica may be
    /// down, or a row may need a Paxos round first.
    ///
    /// # Errors
    /// Returns an error if local storage fails.
    pub async fn merge_owners(
        &self,
        layout: &Layout,
        partition: Partition,
        copies: &BTreeSet<usize>,
    ) -> Result<bool, ReplicationError> {
        let me = self.me();
        let seats = copies.iter().map(|n| Seats::of(layout, partition, *n));
        let seats: Vec<Seats> = seats.filter(|seats| seats.seat(me).is_some()).collect();
        let before = layout.shift(partition).map(|shift| &shift.before[..]).unwrap_or_default();
        let (mut merged, mut sources) = (BTreeSet::new(), Vec::new());
        sources.extend(before.iter().map(|tenure| tenure.node).filter(|node| *node != me));
        // Try nodes that appear to be down last, because their requests are slow to fail.
        sources.sort_by_key(|source| !self.is_up(*source));
        for source in sources {
            if is_enough(&seats, &merged, me) {
                break;
            }
            match self.merge_owner(partition, source).await {
                Ok(true) => drop(merged.insert(source)),
                Ok(false) => {}
                Err(error @ ReplicationError::Store(_)) => return Err(error),
                Err(error) => {
                    tracing::debug!(%partition, %source, %error, "failed to merge a previous replica");
                }
            }
        }
        // Weaker than the model: data that only abandoned nodes held is lost, so merging all other
        // previous replicas is enough.
        let lost = &layout.course().lost;
        let is_had = |tenure: &LayoutAssignment| {
            let is_lost = lost.contains(&tenure.node) && !self.is_up(tenure.node);
            tenure.node == me || merged.contains(&tenure.node) || is_lost
        };
        let is_all = !lost.is_empty() && before.iter().all(is_had);
        Ok(is_enough(&seats, &merged, me) || is_all)
    }

    /// Merges one replica's rows and promises. Returns false if that replica does not count, or if
    /// a row needs a Paxos round first.
    async fn merge_owner(
        &self,
        partition: Partition,
        source: NodeId,
    ) -> Result<bool, ReplicationError> {
        let met = self.meet(partition, source).await?;
        let counts = met.is_some_and(|met| met.standing == ReplicaStanding::Counted);
        Ok(counts && self.take_promises(partition, source).await?)
    }

    /// Merges a peer's promises for a partition, or for the tables that every member stores.
    /// Returns false if the peer's replica does not count, or if a row must be rewritten first.
    ///
    /// # Errors
    /// Returns an error if the peer does not respond or local storage fails.
    pub async fn take_promises(
        &self,
        home: Partition,
        peer: NodeId,
    ) -> Result<bool, ReplicationError> {
        let scope = self.scope(home)?;
        let replica = self.coordinator.replica();
        let (mut from, mut agree) = (Some(Bytes::new()), true);
        while let Some(start) = from {
            let ask = Ask::Promises { from: start };
            let (reply, _) = self.ask(&scope, peer, ask, Bytes::new()).await?;
            let RepairReply::Promises { told, standing } = reply else {
                return Err(unexpected(&reply));
            };
            if standing != ReplicaStanding::Counted {
                return Ok(false);
            }
            for vote in &told.votes {
                agree &= replica.take_promise(home, vote).await?;
            }
            from = told.next;
        }
        if !agree {
            probe::sometimes("a joining replica waited for a row to be rewritten");
        }
        Ok(agree)
    }
}

/// Returns whether `merged` suffices for every replication factor. The local replica counts as a
/// source if its assignment is unchanged.
fn is_enough(seats: &[Seats], merged: &BTreeSet<NodeId>, me: NodeId) -> bool {
    seats.iter().all(|seats| {
        let stayed = |seat: &&Seat| seat.node == me && seats.seat(me) == Some(*seat);
        let own = seats.before.iter().find(stayed).map(|seat| seat.node);
        seats.before.is_empty() || has_merged_enough(seats, merged, own)
    })
}
