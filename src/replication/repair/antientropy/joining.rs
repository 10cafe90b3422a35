//! How a node that got a seat makes its copy whole for it: it merges what those hold without whom no majority of the
//! owners before could decide anything, and their promises ([`seats`](crate::seats)).

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::env::probe;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::message::ReplicaStanding;
use crate::ring::{Layout, Partition, Tenure};
use crate::seats::{Seat, Seats, has_merged_enough};
use crate::types::NodeId;

use super::message::{Ask, RepairReply};
use super::service::{Repair, unexpected};

impl Repair {
    /// Merges what the owners before hold of a partition, until that is enough for rows of all these numbers of
    /// copies; whether it is. To be tried again if not: an owner may be away, or a round has to settle a row first.
    ///
    /// # Errors
    /// If storage fails here.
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
        // Those that seem to be away are asked last: it takes long.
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
                    tracing::debug!(%partition, %source, %error, "it cannot tell what it holds");
                }
            }
        }
        // What only those had that were given up is lost: all others are enough then.
        let lost = &layout.course().lost;
        let is_had = |tenure: &Tenure| {
            let is_lost = lost.contains(&tenure.node) && !self.is_up(tenure.node);
            tenure.node == me || merged.contains(&tenure.node) || is_lost
        };
        let is_all = !lost.is_empty() && before.iter().all(is_had);
        Ok(is_enough(&seats, &merged, me) || is_all)
    }

    /// Merges what one owner holds, promises too; false if its copy does not count, or a row waits for a round.
    async fn merge_owner(
        &self,
        partition: Partition,
        source: NodeId,
    ) -> Result<bool, ReplicationError> {
        let met = self.meet(partition, source).await?;
        let counts = met.is_some_and(|met| met.standing == ReplicaStanding::Counted);
        Ok(counts && self.take_promises(partition, source).await?)
    }

    /// Takes over what a peer promised in a partition, or of what every member keeps. False if its copy does not
    /// count, or a row has to be written anew first.
    ///
    /// # Errors
    /// If it does not answer, or storage fails.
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
            probe::sometimes("a newcomer waits until a row is written anew");
        }
        Ok(agree)
    }
}

/// Whether who merged what these hold, besides its own, has all that was decided before.
fn is_enough(seats: &[Seats], merged: &BTreeSet<NodeId>, me: NodeId) -> bool {
    seats.iter().all(|seats| {
        let stayed = |seat: &&Seat| seat.node == me && seats.seat(me) == Some(*seat);
        let own = seats.before.iter().find(stayed).map(|seat| seat.node);
        seats.before.is_empty() || has_merged_enough(seats, merged, own)
    })
}
