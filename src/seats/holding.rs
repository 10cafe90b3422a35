//! What one node's copy of a partition is worth, and what it may do with it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ring::Epoch;
use crate::types::{DiskId, NodeId};

use super::record::Seats;
use super::rules::{
    Agreement, has_merged_enough, may_drop_replica, may_purge_tombstones, replica_counts,
};

/// What a copy is worth in the epoch that its node serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Worth {
    /// An owner's, complete: it counts in every quorum, and its node votes.
    Counts,
    /// A newcomer's: it takes what it is sent, and counts for nothing.
    Joins,
    /// Of a node without a seat: it takes nothing. What it has is for the owners.
    Spare,
}

/// What a node knows of its copy of one partition. Durable before anything is answered by it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Holding {
    node: NodeId,
    disk: DiskId,
    seats: Seats,
    /// The tenure that the copy is whole for.
    whole_since: Option<Epoch>,
    /// Those whose copies were merged into it in this epoch, all of each.
    merged: BTreeSet<NodeId>,
}

impl Holding {
    /// Of a node that holds nothing, and has just heard of these seats.
    #[must_use]
    pub const fn empty(node: NodeId, disk: DiskId, seats: Seats) -> Self {
        Self { node, disk, seats, whole_since: None, merged: BTreeSet::new() }
    }

    /// Of an owner of the first layout: there was nothing before.
    #[must_use]
    pub fn founding(node: NodeId, disk: DiskId, seats: Seats) -> Self {
        let whole_since = seats.seat(node).map(|seat| seat.since);
        Self { whole_since, ..Self::empty(node, disk, seats) }
    }

    /// Whose copy it is.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        self.node
    }

    /// On which disk.
    #[must_use]
    pub const fn disk(&self) -> DiskId {
        self.disk
    }

    /// Those whose copies it merged in this epoch.
    #[must_use]
    pub const fn merged(&self) -> &BTreeSet<NodeId> {
        &self.merged
    }

    /// The seats of the epoch that it serves.
    #[must_use]
    pub const fn seats(&self) -> &Seats {
        &self.seats
    }

    /// Takes in a decided record: from now on the node serves its epoch, unless it is an earlier one.
    pub fn follow(&mut self, decided: &Seats) {
        if decided.epoch > self.seats.epoch {
            self.seats = decided.clone();
            self.merged.clear();
        } else if decided.epoch == self.seats.epoch {
            self.seats.leaving.retain(|node| decided.leaving.contains(node));
        }
    }

    /// Whether a request of that epoch may be followed. If it is a later one, the node has to
    /// [follow](Self::follow) it first; if it is an earlier one, who asks has to.
    ///
    /// Judged under the lock of the row that is read or written.
    #[must_use]
    pub fn serves(&self, asked: Epoch) -> bool {
        asked == self.seats.epoch
    }

    /// What the copy is worth now.
    #[must_use]
    pub fn worth(&self) -> Worth {
        self.worth_in(&self.seats)
    }

    /// What the copy will be worth when its node follows these seats.
    #[must_use]
    pub fn worth_in(&self, seats: &Seats) -> Worth {
        match seats.seat(self.node) {
            None => Worth::Spare,
            Some(seat) if replica_counts(seat.since, self.whole_since) => Worth::Counts,
            Some(_) => Worth::Joins,
        }
    }

    /// Whether others may merge this copy as one of an owner before this epoch.
    #[must_use]
    pub fn counted_before(&self) -> bool {
        let mut before = self.seats.before.iter();
        before.any(|seat| seat.node == self.node && replica_counts(seat.since, self.whole_since))
    }

    /// Notes that all of another node's copy, promises too, was merged into this one. That node
    /// served this epoch when it began to tell, and had [counted before](Self::counted_before).
    pub fn merge(&mut self, from: NodeId) {
        self.merged.insert(from);
        let seat = self.seats.seat(self.node);
        // An emptied disk may have counted in this epoch: the owners before do not know of what.
        let given =
            seat.filter(|seat| seat.since == self.seats.epoch && seat.disk == Some(self.disk));
        if let Some(seat) = given
            && self.is_settled()
        {
            self.whole_since = Some(seat.since);
        }
    }

    /// Whether it holds all that was decided before this epoch.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        has_merged_enough(&self.seats, &self.merged, self.counted_before().then_some(self.node))
    }

    /// Whether the copy of a node without a seat may go. `counting` are the owners that count,
    /// `merged_by` those that merged this copy in this epoch.
    #[must_use]
    pub fn may_drop(&self, counting: &BTreeSet<NodeId>, merged_by: &BTreeSet<NodeId>) -> bool {
        may_drop_replica(&self.seats, self.node, counting, merged_by)
    }

    /// Whether this node may purge what the owners agreed on.
    #[must_use]
    pub fn may_purge(&self, agreed: &Agreement) -> bool {
        self.worth() == Worth::Counts && may_purge_tombstones(&self.seats, agreed)
    }
}
