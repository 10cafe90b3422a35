//! Membership, and replicated tables with quorums, Paxos and repair.

pub mod membership;
pub mod tables;
