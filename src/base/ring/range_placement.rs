//! Placement of shard ranges, which uses the same algorithm as the placement of ring partitions.
//!
//! Ranges are balanced by count, separately for each *class*. The ranges of a class have the same
//! number of replicas, and are either all *large* or all *small*. A range is large if its shard has
//! been divided because of its size. A small range exists only to give its shard more replicas, and
//! must not offset a large one.

use super::error::LayoutError;
use super::layout::Layout;
use super::placement::{self, PlacementTable, VACANT};
use super::preference::LIST_LENGTH_MAX;
use super::rebalance::{LayoutDraft, Rebalance};
use super::roster::Roster;
use super::shared::SharedInterval;
use super::splits::Splits;
use super::token::Token;
use crate::types::{NodeId, SortSmall, SortedMap};

/// The number of fallback nodes that placement gives a range.
const FALLBACKS: usize = 4;

/// The ranges that are balanced together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RangeClass {
    replicas: usize,
    is_large: bool,
    is_shared: bool,
}

impl Layout {
    /// Returns the splits with all ranges placed on the current members. Each range gets its wanted
    /// number of replicas, and keeps its nodes where the balance allows.
    #[must_use]
    pub fn placed_splits(&self) -> Splits {
        place_ranges(&Roster::of(self.members()), self.splits())
    }

    /// Returns the target of the running plan for a successor with `splits`, which may have new
    /// ranges and other replica counts. All other ranges keep their targets. A fallback node takes
    /// the place of an unavailable node until the next placement, so that widening need not wait.
    ///
    /// # Errors
    ///
    /// Returns [`LayoutError`] if `splits` is invalid.
    pub fn target_with(
        &self,
        splits: &Splits,
        is_available: impl Fn(NodeId) -> bool,
    ) -> Result<Self, LayoutError> {
        let (target, mut splits) = (self.target(), splits.clone());
        for range in splits.shards.iter_mut().flat_map(|shard| &mut shard.ranges) {
            if let Some(planned) = target.range(range.partition) {
                range.clone_from(planned);
            }
        }
        let placed = place_ranges(&Roster::of(target.members()), &splits);
        let stores = |node: &NodeId| target.member(*node).is_some_and(|it| it.capacity.owns());
        let ranges = splits.shards.iter_mut().flat_map(|shard| &mut shard.ranges);
        for (range, placed) in ranges.zip(placed.ranges()) {
            let is_valid = range.replica_nodes().iter().all(stores);
            if is_valid && range.replicas == placed.replicas {
                range.nodes.retain(stores);
                continue;
            }
            let mut placed = placed.clone();
            let is_usable =
                |node: &NodeId| is_available(*node) || range.replica_nodes().contains(node);
            placed.nodes.sort_small_by_key(|node| !is_usable(node));
            match !is_valid || placed.replica_nodes().iter().all(is_usable) {
                true => *range = placed,
                false => range.nodes.retain(stores),
            }
        }
        let rebalance = Rebalance { splits, ..Rebalance::default() };
        target.succeeded(LayoutDraft { rebalance, ..target.successor() })
    }
}

/// Returns `splits` with all ranges placed on the nodes of `roster`.
pub(super) fn place_ranges(roster: &Roster, splits: &Splits) -> Splits {
    let mut classes: SortedMap<RangeClass, Vec<(usize, usize)>> = SortedMap::new();
    for (shard_index, shard) in splits.shards.iter().enumerate() {
        let replicas = usize::from(shard.wanted_replicas).min(roster.len()).min(LIST_LENGTH_MAX);
        let is_shared = SharedInterval::of_shard(shard).is_some();
        let class = RangeClass { replicas, is_large: shard.ranges.len() > 1, is_shared };
        let positions = (0..shard.ranges.len()).map(|range_index| (shard_index, range_index));
        classes.entry(class).or_default().extend(positions);
    }
    let mut placed = Splits { needs_placement: false, ..splits.clone() };
    for (class, positions) in classes {
        place_class(roster, &mut placed, class, &positions);
    }
    placed
}

fn place_class(
    roster: &Roster,
    splits: &mut Splits,
    class: RangeClass,
    positions: &[(usize, usize)],
) {
    let mut previous = PlacementTable::vacant(positions.len() as u32, LIST_LENGTH_MAX);
    let mut tokens = Vec::with_capacity(positions.len());
    for (row, &(shard, range)) in (0..).zip(positions) {
        let range = &splits.shards[shard].ranges[range];
        for (slot, node) in range.nodes.iter().enumerate() {
            *previous.slot_mut(row, slot) = roster.rank_of(*node).unwrap_or(VACANT);
        }
        tokens.push(Token::of(&range.partition.to_be_bytes()));
    }
    let table = placement::place_rows(roster, &tokens, previous, class.replicas + FALLBACKS);
    for (row, &(shard, range)) in (0..).zip(positions) {
        let range = &mut splits.shards[shard].ranges[range];
        range.nodes = table.row(row).iter().filter_map(|rank| roster.node(*rank)).collect();
        range.replicas = class.replicas as u8;
    }
}
