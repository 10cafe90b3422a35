//! The placement algorithm, which computes preference lists from the members.
//!
//! The first three slots of each list are placed with bounded loads (`replica_placement`) and then
//! balanced (`move_chains`). The remaining slots are filled on a best-effort basis (`tail`).
//! Assignments from the previous layout keep their slots where possible, so a change moves little
//! data.
//!
//! Loads also have a lower bound. Otherwise, twenty nodes could each stay 5% above their share and
//! leave nothing for a new node.
//!
//! # Rejected alternatives
//! - A plain ring with virtual nodes, random slicing and rendezvous hashing do not bound the
//!   imbalance when zones and capacities are combined.
//! - Greedy bounded loads alone fail with few nodes in three zones, because the last partitions
//!   find no third zone with spare capacity.
//! - A minimum-cost flow is exact, but consecutive solutions may have nothing in common.

use super::preference::LIST_LENGTH_MAX;
use super::replica_placement::{self, BALANCED_SLOTS};
use super::roster::{Rank, Roster};
use super::tail;
use super::token::{PartitionCount, Token};
use crate::types::invariant;

/// The marker for an unassigned slot. `MEMBERS_MAX` keeps every real rank (index of a storage node)
/// below this value.
pub(super) const VACANT: Rank = Rank::MAX;

/// The number of nodes retained from each partition's ring walk.
const WALK_LENGTH: usize = 32;

/// A table of node ranks with one fixed-width row per partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PlacementTable {
    width: usize,
    cells: Vec<Rank>,
}

impl PlacementTable {
    /// Creates a table in which all slots are vacant.
    pub(super) fn vacant(partitions: u32, width: usize) -> Self {
        Self { width, cells: vec![VACANT; partitions as usize * width] }
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    pub(super) fn partitions(&self) -> u32 {
        (self.cells.len() / self.width) as u32
    }

    /// Returns the slots of one partition.
    pub(super) fn row(&self, partition: u32) -> &[Rank] {
        let start = partition as usize * self.width;
        &self.cells[start..start + self.width]
    }

    pub(super) fn slot_mut(&mut self, partition: u32, slot: usize) -> &mut Rank {
        &mut self.cells[partition as usize * self.width + slot]
    }

    /// Returns all slots in row-major order.
    pub(super) fn into_cells(self) -> Vec<Rank> {
        self.cells
    }
}

/// The input of the placement algorithm.
pub(super) struct PlacementInput<'a> {
    /// The storage nodes.
    pub(super) roster: &'a Roster,
    /// For each partition, the nodes found by walking the ring from its first token.
    pub(super) walks: Vec<Vec<Rank>>,
    /// The previous preference lists, as ranks of `roster`. Slots of removed nodes are vacant.
    pub(super) previous: PlacementTable,
}

/// Places all partitions on the nodes of `roster`, changing `previous` as little as possible.
///
/// `previous` has one row per partition, may have any width, and contains ranks of `roster`.
pub(super) fn place(
    roster: &Roster,
    partitions: PartitionCount,
    previous: Option<PlacementTable>,
) -> PlacementTable {
    let tokens: Vec<Token> = partitions.iter().map(|it| partitions.start_of(it)).collect();
    let previous = previous.unwrap_or_else(|| PlacementTable::vacant(partitions.get(), 1));
    let table = place_rows(roster, &tokens, previous, LIST_LENGTH_MAX);
    invariant!(
        (0..partitions.get()).all(|partition| has_distinct_nodes(table.row(partition))),
        "a preference list names a node twice"
    );
    table
}

fn has_distinct_nodes(row: &[Rank]) -> bool {
    row.iter().enumerate().all(|(slot, rank)| *rank == VACANT || !row[..slot].contains(rank))
}

/// Places one row of up to `width` nodes for each token, changing `previous` as little as possible.
/// A row prefers the nodes that follow its token on the ring.
pub(super) fn place_rows(
    roster: &Roster,
    tokens: &[Token],
    previous: PlacementTable,
    width: usize,
) -> PlacementTable {
    let ring = roster.vnode_ring();
    let walks = tokens.iter().map(|token| ring.walk(*token, WALK_LENGTH)).collect();
    let input = PlacementInput { roster, walks, previous };
    let width = width.min(roster.len()).min(LIST_LENGTH_MAX);
    let mut table = PlacementTable::vacant(tokens.len() as u32, width);
    replica_placement::place(&input, &mut table);
    for slot in BALANCED_SLOTS.min(width)..width {
        tail::place(&input, &mut table, slot);
    }
    table
}
