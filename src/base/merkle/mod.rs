//! Per-partition Merkle trees, which replicas compare to find differing rows (Dynamo §4.7). The
//! module performs no I/O.
//!
//! Only the leaves are stored, because inner nodes would add several rows to each write.
//!
//! # Invariants
//! 1. A leaf is the sum of the hashes of its rows. It is therefore independent of write order, and
//!    an update costs one addition.
//! 2. Replicas with the same rows have the same leaves. A differing row changes its leaf, except
//!    with probability 2^-128.

mod leaf;
mod tree;

pub use leaf::{Leaf, RowHash};
pub use tree::{Fingerprint, LeafSet, LeafSums, Root};

#[cfg(test)]
#[path = "../../../tests/fuzz/merkle.rs"]
mod fuzz;
