//! Best-effort placement of the slots after the first three in each preference list (row). These
//! slots hold fallback nodes and the additional fragments of wide erasure codes.

use super::placement::{PlacementInput, PlacementTable, VACANT};
use super::roster::{Rank, Roster, SpreadLimits};
use super::share::FairShares;

/// The number of rows that an underloaded node examines per missing partition.
const ROWS_PER_MISSING_PARTITION: usize = 32;

/// Fills `slot` in every row. All earlier slots must already be filled.
pub(super) fn place(input: &PlacementInput<'_>, table: &mut PlacementTable, slot: usize) {
    let mut column = Column::new(input.roster, table, slot);
    column.keep_previous(&input.previous);
    for (partition, walk) in (0..).zip(&input.walks) {
        if column.holder(partition) == VACANT {
            let choice = column.choose(partition, walk, &input.previous);
            column.assign(partition, choice);
        }
    }
    for rank in input.roster.ranks() {
        column.fill_to_lower_bound(rank);
    }
}

/// The placement state of one slot across all rows. `loads` also counts the earlier slots.
struct Column<'a> {
    roster: &'a Roster,
    table: &'a mut PlacementTable,
    slot: usize,
    shares: FairShares,
    loads: Vec<usize>,
    limits: SpreadLimits,
}

impl<'a> Column<'a> {
    fn new(roster: &'a Roster, table: &'a mut PlacementTable, slot: usize) -> Self {
        let mut loads = vec![0; roster.len()];
        for partition in 0..table.partitions() {
            for rank in &table.row(partition)[..slot] {
                loads[usize::from(*rank)] += 1;
            }
        }
        let shares =
            FairShares::new(roster, table.partitions(), slot + 1).sparing_small_disks(roster);
        Self { roster, slot, shares, loads, limits: roster.limits(slot + 1), table }
    }

    fn holder(&self, partition: u32) -> Rank {
        self.table.row(partition)[self.slot]
    }

    fn load(&self, rank: Rank) -> usize {
        self.loads[usize::from(rank)]
    }

    fn utilization(&self, rank: Rank) -> f64 {
        // One further partition can overfill a small disk, so disks are compared with it included.
        let load = self.load(rank) + usize::from(self.roster.has_shared_servers());
        load as f64 / self.shares.fair(rank).max(f64::MIN_POSITIVE)
    }

    fn assign(&mut self, partition: u32, rank: Rank) {
        let before = std::mem::replace(self.table.slot_mut(partition, self.slot), rank);
        if before != VACANT {
            self.loads[usize::from(before)] -= 1;
        }
        if rank != VACANT {
            self.loads[usize::from(rank)] += 1;
        }
    }

    /// Returns whether `rank` satisfies the spread limits, given the earlier slots of the row.
    fn admits(&self, partition: u32, rank: Rank) -> bool {
        let before = &self.table.row(partition)[..self.slot];
        self.roster.admits(self.limits, before.iter().copied(), rank)
    }

    /// Keeps the previous node of this slot where it still fits, because erasure-coded fragments
    /// are assigned by slot.
    fn keep_previous(&mut self, previous: &PlacementTable) {
        if previous.width() <= self.slot {
            return;
        }
        for partition in 0..self.table.partitions() {
            let rank = previous.row(partition)[self.slot];
            let fits = rank != VACANT
                && self.load(rank) < self.shares.upper_bound(rank)
                && self.admits(partition, rank);
            if fits {
                self.assign(partition, rank);
            }
        }
    }

    /// Chooses the node for a vacant slot. Prefers a node displaced from an earlier slot, and then
    /// follows the ring walk.
    fn choose(&self, partition: u32, walk: &[Rank], previous: &PlacementTable) -> Rank {
        let row = previous.row(partition);
        let (before, after) = row.split_at((self.slot + 1).min(row.len()));
        // Skip nodes that had a later slot in the previous layout, because moving such a node would
        // shift all following slots.
        let is_eligible =
            |rank: &Rank| *rank != VACANT && !after.contains(rank) && self.admits(partition, *rank);
        let is_underloaded = |rank: &Rank| self.load(*rank) < self.shares.lower_bound(*rank);
        let has_capacity = |rank: &Rank| self.load(*rank) < self.shares.upper_bound(*rank);
        let candidates = || before.iter().chain(walk).copied();
        let first_candidate = |fits: &dyn Fn(&Rank) -> bool| {
            candidates().find(|rank| is_eligible(rank) && fits(rank))
        };
        first_candidate(&is_underloaded)
            .or_else(|| first_candidate(&has_capacity))
            .unwrap_or_else(|| self.best_remaining(partition, after))
    }

    fn best_remaining(&self, partition: u32, after: &[Rank]) -> Rank {
        let cost = |rank: &Rank| (after.contains(rank), self.utilization(*rank));
        self.roster
            .ranks()
            .filter(|rank| self.admits(partition, *rank))
            .min_by(|a, b| {
                let ((a_later, a_full), (b_later, b_full)) = (cost(a), cost(b));
                a_later.cmp(&b_later).then(a_full.total_cmp(&b_full))
            })
            // A row is never longer than the roster, so an eligible node always exists.
            .unwrap_or(VACANT)
    }

    /// Fills a node that is below its lower bound, by taking slots from nodes above their fair
    /// share.
    fn fill_to_lower_bound(&mut self, rank: Rank) {
        let missing = self.shares.lower_bound(rank).saturating_sub(self.load(rank));
        let steps = missing * ROWS_PER_MISSING_PARTITION;
        for partition in self.roster.partition_order(rank, self.table.partitions()).take(steps) {
            if self.load(rank) >= self.shares.lower_bound(rank) {
                return;
            }
            let holder = self.holder(partition);
            if holder == VACANT || holder == rank {
                continue;
            }
            let above = self.load(holder) as f64 > self.shares.fair(holder);
            if above && self.admits(partition, rank) {
                self.assign(partition, rank);
            }
        }
    }
}
