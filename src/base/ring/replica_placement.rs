//! Placement of the first three slots of each preference list, using consistent hashing with
//! bounded loads (Mirrokni, Thorup, Zadimoghaddam, 2018).
//!
//! # Invariants
//! 1. The nodes of a filled row (one partition's preference list) are distinct, and no zone or
//!    server exceeds the roster's limit.
//! 2. `loads` equals the number of filled slots of each node.

use super::move_chains;
use super::placement::{PlacementInput, PlacementTable, VACANT};
use super::roster::{Rank, Roster, SpreadLimits};
use super::share::FairShares;

/// The number of slots placed with bounded loads, which equals the default replication factor.
pub(super) const BALANCED_SLOTS: usize = 3;

/// Fills the first slots of every row of `table`.
pub(super) fn place(input: &PlacementInput<'_>, table: &mut PlacementTable) {
    let mut placement = ReplicaPlacement::new(input.roster, table.partitions(), table.width());
    placement.keep_previous(&input.previous);
    placement.fill(&input.walks);
    placement.balance();
    placement.spread_first_two();
    for partition in 0..table.partitions() {
        for (slot, rank) in placement.table.row(partition).iter().enumerate() {
            *table.slot_mut(partition, slot) = *rank;
        }
    }
}

/// The state of a replica placement in progress.
pub(super) struct ReplicaPlacement<'a> {
    pub(super) roster: &'a Roster,
    pub(super) shares: FairShares,
    pub(super) table: PlacementTable,
    pub(super) loads: Vec<usize>,
    limits: SpreadLimits,
}

impl<'a> ReplicaPlacement<'a> {
    fn new(roster: &'a Roster, partitions: u32, width: usize) -> Self {
        let replicas = BALANCED_SLOTS.min(width);
        Self {
            roster,
            shares: FairShares::new(roster, partitions, replicas),
            table: PlacementTable::vacant(partitions, replicas),
            loads: vec![0; roster.len()],
            limits: roster.limits(replicas),
        }
    }

    /// Returns the number of partitions assigned to a node.
    pub(super) fn load(&self, rank: Rank) -> usize {
        self.loads[usize::from(rank)]
    }

    /// Returns a node's load divided by its fair share.
    fn utilization(&self, rank: Rank) -> f64 {
        self.load(rank) as f64 / self.shares.fair(rank).max(f64::MIN_POSITIVE)
    }

    /// Returns whether `rank` may take `slot` of a row, ignoring the slot's current node.
    pub(super) fn admits(&self, partition: u32, slot: usize, rank: Rank) -> bool {
        let row = self.table.row(partition).iter().copied().enumerate();
        let others = row.filter(|&(at, other)| at != slot && other != VACANT);
        self.roster.admits(self.limits, others.map(|(_, other)| other), rank)
    }

    /// Assigns a slot to `rank`, replacing its current node. The caller must have checked `admits`.
    pub(super) fn assign(&mut self, partition: u32, slot: usize, rank: Rank) {
        let before = std::mem::replace(self.table.slot_mut(partition, slot), rank);
        if before != VACANT {
            self.loads[usize::from(before)] -= 1;
        }
        self.loads[usize::from(rank)] += 1;
    }

    /// Copies the assignments of the previous layout that still satisfy the node and zone
    /// constraints.
    fn keep_previous(&mut self, previous: &PlacementTable) {
        let slots = self.table.width().min(previous.width());
        for partition in 0..self.table.partitions() {
            for slot in 0..slots {
                let rank = previous.row(partition)[slot];
                if rank != VACANT && self.admits(partition, slot, rank) {
                    self.assign(partition, slot, rank);
                }
            }
        }
    }

    /// Fills the vacant slots, following each partition's ring walk.
    fn fill(&mut self, walks: &[Vec<Rank>]) {
        for (partition, walk) in (0..).zip(walks) {
            for slot in 0..self.table.width() {
                if self.table.row(partition)[slot] == VACANT {
                    self.fill_slot(partition, slot, walk);
                }
            }
        }
    }

    fn fill_slot(&mut self, partition: u32, slot: usize, walk: &[Rank]) {
        let admitted = |rank: &Rank| self.admits(partition, slot, *rank);
        // Prefer nodes below their lower bound. Otherwise, they would take partitions from other
        // nodes later, which causes a second move.
        let is_underloaded = |rank: &Rank| self.load(*rank) < self.shares.lower_bound(*rank);
        let has_capacity = |rank: &Rank| self.load(*rank) < self.shares.upper_bound(*rank);
        let first_on_walk = |fits: &dyn Fn(&Rank) -> bool| {
            walk.iter().copied().find(|rank| fits(rank) && admitted(rank))
        };
        let choice = first_on_walk(&is_underloaded)
            .or_else(|| first_on_walk(&has_capacity))
            .or_else(|| self.least_loaded(|rank| has_capacity(rank) && admitted(rank)));
        // If no eligible node has spare capacity, overload one node until `balance` runs. The fair
        // shares form a feasible flow, so a chain of moves exists that removes the overload.
        if let Some(rank) = choice.or_else(|| self.least_loaded(admitted)) {
            self.assign(partition, slot, rank);
        }
    }

    fn least_loaded(&self, fits: impl Fn(&Rank) -> bool) -> Option<Rank> {
        let by_utilization =
            |a: &Rank, b: &Rank| self.utilization(*a).total_cmp(&self.utilization(*b));
        self.roster.ranks().filter(fits).min_by(by_utilization)
    }

    /// Brings every node's load within its bounds, first with single moves and then with chains of
    /// moves.
    fn balance(&mut self) {
        for rank in self.roster.ranks() {
            self.fill_to_lower_bound(rank);
        }
        for rank in self.roster.ranks() {
            self.drain_to_upper_bound(rank);
        }
        move_chains::balance(self);
    }

    /// Fills a node that is below its lower bound, by taking partitions from nodes above their fair
    /// share.
    fn fill_to_lower_bound(&mut self, rank: Rank) {
        if self.load(rank) >= self.shares.lower_bound(rank) {
            return;
        }
        for partition in self.roster.partition_order(rank, self.table.partitions()) {
            if let Some(slot) = self.fullest_slot(partition, rank) {
                self.assign(partition, slot, rank);
                if self.load(rank) >= self.shares.lower_bound(rank) {
                    return;
                }
            }
        }
    }

    /// Among the nodes of a row that `recipient` may replace, finds the most overloaded one and
    /// returns its slot.
    fn fullest_slot(&self, partition: u32, recipient: Rank) -> Option<usize> {
        let row = self.table.row(partition);
        if row.contains(&recipient) {
            return None;
        }
        let above = |holder: Rank| self.load(holder) as f64 > self.shares.fair(holder);
        (0..row.len())
            .filter(|slot| above(row[*slot]) && self.admits(partition, *slot, recipient))
            .max_by(|a, b| self.utilization(row[*a]).total_cmp(&self.utilization(row[*b])))
    }

    /// Moves partitions from a node above its upper bound to nodes below their fair share.
    fn drain_to_upper_bound(&mut self, rank: Rank) {
        for partition in self.roster.partition_order(rank, self.table.partitions()) {
            if self.load(rank) <= self.shares.upper_bound(rank) {
                return;
            }
            let Some(slot) =
                self.table.row(partition).iter().position(|assigned| *assigned == rank)
            else {
                continue;
            };
            let below =
                |recipient: &Rank| (self.load(*recipient) as f64) < self.shares.fair(*recipient);
            let recipient = self.least_loaded(|recipient| {
                below(recipient) && self.admits(partition, slot, *recipient)
            });
            if let Some(recipient) = recipient
                .filter(|recipient| self.load(*recipient) < self.shares.upper_bound(*recipient))
            {
                self.assign(partition, slot, recipient);
            }
        }
    }

    /// Puts the first two replicas of each row in different zones, or else on different servers, so
    /// that buckets with replication factor 2 also span them.
    fn spread_first_two(&mut self) {
        for partition in 0..self.table.partitions() {
            let [first, second, third] = *self.table.row(partition) else { return };
            let roster = self.roster;
            let distance = |rank| {
                (
                    roster.zone(rank) != roster.zone(first),
                    roster.server(rank) != roster.server(first),
                )
            };
            if distance(second) < distance(third) {
                *self.table.slot_mut(partition, 1) = third;
                *self.table.slot_mut(partition, 2) = second;
            }
        }
    }
}
