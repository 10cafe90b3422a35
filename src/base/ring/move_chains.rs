//! Load balancing by chains of moves. A move reassigns one replica of a partition to another node.
//! Chains are used when no single move can bring a node's load within its bounds.
//!
//! Placement is a flow from partitions through zones to nodes. A chain found by breadth-first
//! search is a shortest augmenting path (Edmonds and Karp, 1972), so the search succeeds whenever
//! any sequence of moves would help. A chain is applied in reverse order, which keeps the
//! preference lists (rows) valid after every move.

use std::collections::VecDeque;

use super::placement::VACANT;
use super::replica_placement::ReplicaPlacement;
use super::roster::Rank;

/// The transfer of one slot from one node to another.
#[derive(Clone, Copy)]
struct Move {
    from: Rank,
    to: Rank,
    partition: u32,
    slot: usize,
}

/// The way in which the search reached a node.
#[derive(Clone, Copy)]
enum SearchOrigin {
    Unreached,
    Start,
    Move(Move),
}

/// The maximum number of passes over all nodes. A chain can push an already balanced node out of
/// its bounds, so one pass may not be enough.
const PASSES_MAX: usize = 3;

/// Brings every node's load within its bounds, as far as chains of moves allow.
pub(super) fn balance(placement: &mut ReplicaPlacement<'_>) {
    for _ in 0..PASSES_MAX {
        for rank in placement.roster.ranks() {
            drain_to_upper_bound(placement, rank);
            fill_to_lower_bound(placement, rank);
        }
        if placement.roster.ranks().all(|rank| is_within_bounds(placement, rank)) {
            return;
        }
    }
}

/// Moves partitions away from a node until its load is at most its upper bound.
fn drain_to_upper_bound(placement: &mut ReplicaPlacement<'_>, rank: Rank) {
    while placement.load(rank) > placement.shares.upper_bound(rank) {
        let chain =
            find_chain(placement, &[rank], &|placement, rank| has_capacity(placement, rank));
        let should_continue = |placement: &ReplicaPlacement<'_>, chain: &[Move]| {
            let end = chain.last().is_some_and(|step| has_capacity(placement, step.to));
            end && placement.load(rank) > placement.shares.upper_bound(rank)
        };
        if !chain.is_some_and(|chain| apply_repeatedly(placement, chain, &should_continue)) {
            break;
        }
    }
}

/// Moves partitions to a node until its load reaches its lower bound.
fn fill_to_lower_bound(placement: &mut ReplicaPlacement<'_>, rank: Rank) {
    while placement.load(rank) < placement.shares.lower_bound(rank) {
        let donors: Vec<Rank> = placement
            .roster
            .ranks()
            .filter(|donor| *donor != rank && can_give(placement, *donor))
            .collect();
        let chain = find_chain(placement, &donors, &|_, reached| reached == rank);
        let should_continue = |placement: &ReplicaPlacement<'_>, chain: &[Move]| {
            let start = chain.first().is_some_and(|step| can_give(placement, step.from));
            start && placement.load(rank) < placement.shares.lower_bound(rank)
        };
        if !chain.is_some_and(|chain| apply_repeatedly(placement, chain, &should_continue)) {
            break;
        }
    }
}

fn is_within_bounds(placement: &ReplicaPlacement<'_>, rank: Rank) -> bool {
    let load = placement.load(rank);
    load >= placement.shares.lower_bound(rank) && load <= placement.shares.upper_bound(rank)
}

fn can_give(placement: &ReplicaPlacement<'_>, rank: Rank) -> bool {
    placement.load(rank) > placement.shares.lower_bound(rank)
}

fn has_capacity(placement: &ReplicaPlacement<'_>, rank: Rank) -> bool {
    placement.load(rank) < placement.shares.upper_bound(rank)
}

/// Returns the shortest chain of moves from one of `starts` to a node that satisfies `is_target`.
fn find_chain(
    placement: &ReplicaPlacement<'_>,
    starts: &[Rank],
    is_target: &dyn Fn(&ReplicaPlacement<'_>, Rank) -> bool,
) -> Option<Vec<Move>> {
    let held = slots_by_node(placement);
    let mut reached = vec![SearchOrigin::Unreached; placement.roster.len()];
    let mut queue: VecDeque<Rank> = starts.iter().copied().collect();
    for start in starts {
        reached[usize::from(*start)] = SearchOrigin::Start;
    }
    let mut unreached: Vec<Rank> =
        placement.roster.ranks().filter(|rank| !starts.contains(rank)).collect();
    while let Some(from) = queue.pop_front() {
        for (partition, slot) in &held[usize::from(from)] {
            let (partition, slot) = (*partition, *slot);
            let next: Vec<Rank> = unreached
                .iter()
                .copied()
                .filter(|to| placement.admits(partition, slot, *to))
                .collect();
            unreached.retain(|rank| !next.contains(rank));
            for to in next {
                reached[usize::from(to)] = SearchOrigin::Move(Move { from, to, partition, slot });
                if is_target(placement, to) {
                    return Some(chain_to(&reached, to));
                }
                queue.push_back(to);
            }
        }
    }
    None
}

/// Returns the partition and slot of every assignment, grouped by node.
fn slots_by_node(placement: &ReplicaPlacement<'_>) -> Vec<Vec<(u32, usize)>> {
    let mut held = vec![Vec::new(); placement.roster.len()];
    for partition in 0..placement.table.partitions() {
        for (slot, rank) in placement.table.row(partition).iter().enumerate() {
            if *rank != VACANT {
                held[usize::from(*rank)].push((partition, slot));
            }
        }
    }
    held
}

fn chain_to(reached: &[SearchOrigin], end: Rank) -> Vec<Move> {
    let mut chain = Vec::new();
    let mut at = end;
    while let SearchOrigin::Move(step) = reached[usize::from(at)] {
        chain.push(step);
        at = step.from;
    }
    chain.reverse();
    chain
}

/// Applies a chain, and then reuses its sequence of nodes on other partitions while
/// `should_continue` returns true. One search thus serves many moves. Returns false if the first
/// application fails.
fn apply_repeatedly(
    placement: &mut ReplicaPlacement<'_>,
    mut chain: Vec<Move>,
    should_continue: &dyn Fn(&ReplicaPlacement<'_>, &[Move]) -> bool,
) -> bool {
    if !apply(placement, &chain) {
        return false;
    }
    for step in &mut chain {
        step.partition = 0;
    }
    while should_continue(placement, &chain) {
        let found = chain.iter_mut().all(|step| advance(placement, step));
        if !found || !apply(placement, &chain) {
            break;
        }
    }
    true
}

/// Advances `step` to the first partition, starting at its current one, in which the move is
/// allowed.
fn advance(placement: &ReplicaPlacement<'_>, step: &mut Move) -> bool {
    for partition in step.partition..placement.table.partitions() {
        let held = placement.table.row(partition).iter().position(|rank| *rank == step.from);
        if let Some(slot) = held.filter(|slot| placement.admits(partition, *slot, step.to)) {
            (step.partition, step.slot) = (partition, slot);
            return true;
        }
    }
    false
}

/// Applies a chain in reverse order. Returns false if a move is no longer allowed, without undoing
/// the earlier moves.
fn apply(placement: &mut ReplicaPlacement<'_>, chain: &[Move]) -> bool {
    for step in chain.iter().rev() {
        let held = placement.table.row(step.partition)[step.slot] == step.from;
        if !held || !placement.admits(step.partition, step.slot, step.to) {
            return false;
        }
        placement.assign(step.partition, step.slot, step.to);
    }
    true
}
