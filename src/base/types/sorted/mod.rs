//! A map, a set and a sort for small collections, which generate little code for each element type.
//!
//! Each distinct `BTreeMap` type and each closure of `sort_by` costs 5 to 20 kB of machine code.
//! [`SortedMap`] and [`SortedSet`] are sorted vectors instead, and [`SortSmall`] shares one compiled
//! sort among all callers.
//!
//! An insertion or a removal takes O(n) time. Use these types if the number of nodes, zones, disks
//! or rules bounds the size, or if the collection is built once with `collect`. Each call of
//! `extend` sorts the whole collection.
//!
//! # Invariants
//! 1. Keys are unique and in ascending order.
//! 2. The order of iteration, the treatment of equal keys, the `Debug` output and the serialized
//!    form are those of `BTreeMap` and `BTreeSet`.

mod entry;
mod iter;
mod map;
mod set;
mod sort;

#[cfg(test)]
mod tests;

pub use entry::SortedEntry;
pub use map::SortedMap;
pub use set::SortedSet;
pub use sort::SortSmall;
